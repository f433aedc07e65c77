"""The plans of `ringkeeper adopt` are carried out on real Apache servers, under a real systemd."""

import contextlib
from functools import partial

import manual
from clients import connected, writing
from common import expect, named, until
from hosts import JAAS, LAYOUTS, MAIN, PASSWORD, QUICK, WITH_LOGIN, Host, debians_package, kafkas_with_flags_in_the_unit

LOGIN = {"sasl_options": {"mechanism": "DIGEST-MD5", "username": "app", "password": PASSWORD}}
UNIT_FILES = "find /etc/systemd/system ! -name ringkeeper.service.d ! -name zz-adopting.conf | sort"
OPERATOR = f"export RINGKEEPER_LOGIN=sasl RINGKEEPER_USER=app RINGKEEPER_PASSWORD={PASSWORD}"
BROKERS = "systemctl show -p MainPID -p ActiveState broker bound-broker"


def write(host, server, version):
    """The root's version counts the writes."""
    expect(host.server()[0] == server, f"{server} does not serve")
    expect(not host.succeeds("ringkeeper shell create /anonymous"), f"{server} lets an anonymous client write")
    with connected(host.address, **LOGIN) as client:
        client.set("/", b"", version)


def refuses(host, script, reason):
    said = host.run(script, fails=True)
    expect(reason in said, f"`{script}` does not say {reason!r}: {said}")


def start_brokers(host, unit):
    for name, dependency in ("broker", "Requires"), ("bound-broker", "BindsTo"):
        host.enable(name, "ExecStart=/bin/sleep infinity", f"{dependency}={unit}.service\nAfter={unit}.service" if unit else "")


def there_and_back(layout):
    with Host(4) as host:
        unit = layout(host, "")
        start_brokers(host, unit)
        write(host, "Apache", 0)
        files, brokers = host.run(UNIT_FILES), host.run(BROKERS)
        said = host.run(f"ringkeeper adopt {host.zoo_cfg} >plan; cat plan; for it in prepare stop start; do sh plan $it; sh plan $it; done")
        expect(PASSWORD not in said and "admin.serverAddress=127.0.0.1" in said and ("broker.service" in said) == bool(unit), said)
        expect(said.count("backup jobs") > 1, "the plan or its steps do not speak of backups")
        write(host, "ringkeeper", 1)
        expect(host.run(BROKERS) == brokers, "the move has disturbed a broker")
        host.reboot()
        write(host, "ringkeeper", 2)
        host.run(f"systemctl stop ringkeeper; timeout 60 {host.start_by_hand} || [ $? != 124 ]")
        host.run(f"systemctl start broker bound-broker {'' if unit else 'ringkeeper'}")
        write(host, "ringkeeper", 3)
        brokers = host.run(BROKERS)
        host.run("sh plan back; sh plan back")
        write(host, "Apache", 4)
        expect(host.run(BROKERS) == brokers and host.run(UNIT_FILES) == files, "the way back has left a change")


def steps_that_must_refuse():
    with Host(4) as host:
        kafkas_with_flags_in_the_unit(host, "")
        write(host, "Apache", 0)
        host.run("tar cf old.tar -C /var/zk version-2")
        refuses(host, "ringkeeper import /var/zk --data-dir copy", "Apache still runs")
        refuses(host, f"echo authProvider.2=com.example.Own >>{host.zoo_cfg}; ringkeeper adopt {host.zoo_cfg} >plan", "com.example.Own")
        host.run(f"if sh plan prepare; then exit 1; fi; sed -i '$d' {host.zoo_cfg}; ringkeeper adopt {host.zoo_cfg} >plan")
        refuses(host, "sh plan stop", "prepare first")
        refuses(host, f"ringkeeper adopt {host.zoo_cfg} --owner ringkeeper | sh -s prepare", "jaas.conf")
        refuses(host, "sh plan prepare; sh plan start", "Apache still runs")
        refuses(host, "echo sessionRequireClientSASLAuth=false >>/etc/ringkeeper/zoo.cfg; sh plan stop", "anonymous")
        refuses(host, f"echo maxClientCnxns=7 >>{host.zoo_cfg}; sh plan stop", "prepare again")
        write(host, "Apache", 1)
        host.run("sh plan prepare; printf 'admin.enableServer=true\\nadmin.serverPort=2181\\n' >broken; sh plan stop")
        refuses(host, "cat broken >>/etc/ringkeeper/zoo.cfg; sh plan start", "sh plan back")
        host.run("sh plan back")
        write(host, "Apache", 2)
        host.run("sed -i /admin.serverPort/d /etc/ringkeeper/zoo.cfg; sh plan stop; sh plan start")
        expect("=2147483648" in host.run("systemctl show -p MemoryMax ringkeeper"), "Apache's memory limit is lost")
        refuses(host, f"{OPERATOR}; ringkeeper shell create /ttl --ttl 1h; sh plan back", "RK2320")
        host.run(f"{OPERATOR}; systemctl is-active ringkeeper; ringkeeper shell rm /ttl")
        refuses(host, "touch /var/zk/version-2/new; sh plan back", "Apache has run")
        write(host, "ringkeeper", 3)
        # A restore keeps the files' times.
        data, theirs = "/var/lib/ringkeeper/ringkeeper", "/var/zk/version-2"
        refuses(host, f"rm {theirs}/new; cp -a {theirs} left; rm -r {theirs}; tar xf old.tar -C /var/zk; sh plan start", "restored")
        refuses(host, "sh plan finish", "restored")
        # After a restore that fails, the present data can be put back.
        host.run(f"systemctl stop ringkeeper; mv {data} away; for it in {theirs}/snapshot.*; do echo damaged >$it; done")
        refuses(host, "sh plan start", "RK2303")
        host.run(f"rm -rf {theirs} {data}; cp -a left {theirs}; mv away {data}; sh plan start")
        write(host, "ringkeeper", 4)
        host.run(f"systemctl stop ringkeeper; mv {data} away; rm -r {theirs}; tar xf old.tar -C /var/zk")
        host.run(f"sh plan start; test -e {data}/migrating")
        write(host, "ringkeeper", 1)
        host.run("sh plan back")
        write(host, "Apache", 2)


def a_host_that_changes_between_the_steps():
    with Host(4) as host:
        host.put("/opt/zk/jaas.conf", JAAS)
        host.configure("/opt/zk/zoo.cfg", "/tmp/zk", "kafka", "")
        command = f'java {QUICK} $KAFKA_OPTS -cp "/opt/jars/*" {MAIN} {host.zoo_cfg} | tee /tmp/log'
        host.enable("zk", f"User=kafka\nStateDirectory=kafka\nRestart=always\nExecStart=/bin/sh -c '{command}'")
        host.server()
        adopt = f"ringkeeper adopt {host.zoo_cfg} --data-dir /home/rk/data"
        refuses(host, adopt, "--unit zk.service")
        host.run(f"{adopt} --unit zk --data-log-dir /var/journal >plan; sh plan prepare; systemctl stop zk")
        host.put("/etc/systemd/system/zk.service.d/login.conf", f'[Service]\nEnvironment="KAFKA_OPTS={WITH_LOGIN.format("/opt/zk/jaas.conf")}"\n')
        refuses(host, "systemctl daemon-reload; sh plan stop", "-Dzookeeper.sessionRequireClientSASLAuth")
        host.run("systemctl start zk")
        write(host, "Apache", 0)
        host.run("sh plan prepare; sh plan stop; sh plan start; [ $(stat -c %U /var/lib/kafka) = kafka ]")
        refuses(host, f"{adopt} | sh -s back", "--data-log-dir")
        refuses(host, "mv /etc/systemd/system/zk.service .; systemctl daemon-reload; sh plan back", "zk.service is missing")
        write(host, "ringkeeper", 1)
        start_brokers(host, "ringkeeper")
        said = host.run("mv zk.service /etc/systemd/system; systemctl daemon-reload; rm -r /tmp/zk; sh plan back")
        expect("broker.service still depends" in said, said)
        write(host, "Apache", 2)
        host.run("systemctl stop zk; systemctl restart broker")
        expect(not host.succeeds("systemctl is-active ringkeeper"), "ringkeeper serves an empty tree")


@contextlib.contextmanager
def three_hosts(layouts, settings):
    """The leader is the last."""
    with Host(1) as one, Host(2) as two, Host(3) as three:
        hosts = [one, two, three]
        members = "".join(f"server.{number}={host.address}:2888:3888;2181\n" for number, host in enumerate(hosts, 1))
        for host, layout in zip(hosts, layouts, strict=True):
            start_brokers(host, layout(host, f"initLimit=20\nsyncLimit=10\n{settings}{members}"))
        yield sorted(hosts, key=Host.server)


def an_ensemble_under_load():
    *preparing, moving = manual.of_test("from-zookeeper", __file__)
    with three_hosts([partial(debians_package, login="")] * 3, "reconfigEnabled=true\n") as hosts:
        with writing(",".join(host.address for host in hosts)) as written:
            for steps in preparing, [moving]:
                for host in hosts:
                    manual.follow(steps, *host.there)
            hosts[0].run("sh plan.sh back")
        expect([host.server()[0] for host in hosts] == ["Apache", "ringkeeper", "ringkeeper"], "other servers run")
        back_without_a_quorum(*hosts)
    return f"{len(written)} writes and the session kept"


def back_without_a_quorum(apache, other, last):
    apache.run("systemctl stop zookeeper")
    other.run("systemctl stop ringkeeper")
    until("the quorum is lost", lambda: not last.succeeds("ringkeeper health /etc/ringkeeper/zoo.cfg"))
    last.run("sh plan.sh back >said 2>&1 & until grep waiting said; do sleep 0.1; done; kill $!; systemctl is-active ringkeeper")
    last.run("systemctl stop ringkeeper")
    apache.run("systemctl start zookeeper")
    last.run("sh plan.sh back")
    expect(last.server()[0] == "Apache", "a stopped member does not go back")


def checks():
    alone = [(name, partial(there_and_back, layout)) for name, layout in named(*LAYOUTS)]
    return alone + named(steps_that_must_refuse, a_host_that_changes_between_the_steps, an_ensemble_under_load)
