"""A migration keeps the host's layout and protections, and survives the removal of Apache. Runs under a real systemd."""

import contextlib
import shutil
import zlib
from functools import partial

import manual
from clients import connected, writing
from common import expect, named, servers, until
from hosts import LAYOUTS, MAIN, PASSWORD, QUICK, Host, debians_package, kafkas_with_flags_in_the_unit
from interrupted import interrupt
from moving import BROKERS, LOGIN, refuses, start_brokers, three_hosts, write

JAVA = f"/usr/bin/java {QUICK} -cp /usr/share/java/zookeeper.jar"
MOVE = "sh plan prepare; sh plan stop; sh plan start"
PURGE = "dpkg --no-triggers --force-depends --purge zookeeperd zookeeper; rm -rf /etc/zookeeper"
REMOVE = f"""{PURGE}; gpasswd -M '' kafka; userdel -r kafka
    rm -rf /opt/zk /opt/keys /var/zk /var/zk-log /etc/systemd/system/zk.service /etc/systemd/system/confluent-zookeeper.service"""


def start_apache(host, name="zookeeper", data="/var/zk", settings=""):
    host.configure(f"/opt/zk/{name}.cfg", data, "kafka", settings)
    host.enable(name, f"User=kafka\nExecStart={JAVA} {MAIN} {host.zoo_cfg}")
    host.server()


def remove_apache_and_reboot(host):
    brokers = host.run(BROKERS)
    host.run(REMOVE)
    expect(host.run(BROKERS) == brokers, "the removal has disturbed a broker")
    host.reboot()
    expect(host.server()[0] == "ringkeeper", "ringkeeper does not serve")
    expect(host.run(BROKERS).count("=active") == brokers.count("=active"), "a broker has not come back")
    orphans = host.run("find /etc/ringkeeper /var/lib/ringkeeper -nouser -o -nogroup").strip()
    expect(not orphans, f"files without an owner: {orphans}")


def apache_is_removed(layout):
    with Host(4) as host:
        start_brokers(host, layout(host, ""))
        write(host, "Apache", 0)
        refuses(host, f"ringkeeper adopt {host.zoo_cfg} >plan; sh plan finish", "has not moved")
        host.run(MOVE)
        write(host, "ringkeeper", 1)
        kills = interrupt(host, "finish")
        remove_apache_and_reboot(host)
        refuses(host, "sh plan back", "Apache has been removed")
        host.run("sh plan finish; [ $(ls /etc/ringkeeper | grep -c jaas) = 1 ]")
        write(host, "ringkeeper", 2)
    return f"{kills} kills"


def the_stand_in_inherits_nothing():
    with Host(4) as host:
        host.run("install -d -o kafka /opt/zk/logs")
        host.put("/etc/systemd/system/zookeeper.service.d/log.conf", "[Service]\nStandardOutput=append:/opt/zk/logs/out\n")
        start_apache(host)
        start_brokers(host, "zookeeper")
        host.run(f"ringkeeper adopt {host.zoo_cfg} >plan; {MOVE}; sh plan finish")
        remove_apache_and_reboot(host)


def back_works_after_finish(layout):
    with Host(4) as host:
        start_brokers(host, unit := layout(host, ""))
        write(host, "Apache", 0)
        host.run(f"ringkeeper adopt {host.zoo_cfg} >plan; {MOVE}; sh plan finish")
        write(host, "ringkeeper", 1)
        host.run("sh plan back")
        write(host, "Apache", 2)
        host.reboot()
        if unit:
            write(host, "Apache", 3)
        expect(not host.succeeds("systemctl start ringkeeper && pgrep -x ringkeeper"), "both servers can start")


def every_kind_of_file_is_copied():
    with Host(4) as host:
        start_apache(host)
        host.put("/opt/keys/jaas.conf", 'Server { com.sun.security.auth.module.Krb5LoginModule required useKeyTab=true storeKey=true\n'
                                        'keyTab="${keys}/zk.keytab" principal="zookeeper/zk@A.TEST"; };\n')
        host.put("/opt/keys/krb5.conf", "includedir /opt/keys/krb5.d\n")
        host.put("/opt/keys/krb5.d/realm.conf", "[libdefaults]\ndefault_realm = A.TEST\n")
        host.put("/opt/keys/env", "JVMFLAGS='-Dkeys=/opt/keys -Djava.security.auth.login.config=/opt/keys/jaas.conf'\n")
        host.put("/root/more", "secureClientPort=2281\nssl.keyStore.location=/etc/ringkeeper/link.p12\n"
                               "ssl.keyStore.passwordPath=/opt/keys/secret\nssl.trustStore.location=/etc/ssl/authority.pem\n"
                               "java.security.krb5.conf=/opt/keys/krb5.conf\nringkeeper.sessionSecretFile=/opt/zk/secret\n")
        host.run(f"""ringkeeper adopt {host.zoo_cfg} >plan; sh plan prepare; cat more >>/etc/ringkeeper/zoo.cfg
            echo . /opt/keys/env >>/etc/ringkeeper/java.env
            ringkeeper cert certs 127.0.0.1; install -m644 certs/authority.pem /etc/ssl
            echo {PASSWORD} >/opt/keys/secret; openssl rand -hex 32 >/opt/zk/secret
            openssl pkcs12 -export -in certs/127.0.0.1.pem -out /opt/keys/zk.p12 -passout file:/opt/keys/secret
            ln -s /opt/keys/zk.p12 /etc/ringkeeper/link.p12
            printf 'addent -password -p zookeeper/zk@A.TEST -k 1 -e aes256-cts\\nx\\nwkt /opt/keys/zk.keytab\\n' | ktutil
            install -m640 -g kafka certs/authority.pem /etc/ringkeeper/members.pem; usermod -aG kafka ringkeeper
            echo ssl.quorum.trustStore.location=/etc/ringkeeper/members.pem >>/etc/ringkeeper/zoo.cfg
            chown -R kafka: /opt/keys; {MOVE}""")
        broker = "/var/lib/ringkeeper/broker"
        host.run(f"""install -d -o kafka {broker}; echo SERVER_JVMFLAGS=-Dof.root=sesame >/root/env; chmod 600 /root/env
            echo . /root/env >>/etc/ringkeeper/java.env""")
        said = host.run("sh plan finish")
        expect(host.run(f"stat -c %U {broker}; rmdir {broker}").strip() == "kafka", "another program's directory was taken")
        expect(not host.succeeds("grep -r of.root /etc/ringkeeper"), "the service got a secret of root")
        expect(said.count("Copied ") == 7 and "Keep /etc/ssl/authority.pem" in said and PASSWORD not in said, said)
        remove_apache_and_reboot(host)
        host.run("ringkeeper shell create /tls -s 127.0.0.1:2281 --trust-store certs/authority.pem --key-store certs/127.0.0.1.pem")
        expect('realm is "A.TEST"' in host.run("ringkeeper check-config /etc/ringkeeper/zoo.cfg"), "the included file is lost")


def data_stays_on_its_volumes():
    with Host(4) as host:
        host.run("for it in /var/lib/zookeeper /ssd; do mkdir -p $it; mount -t tmpfs -o mode=755 none $it; done")
        host.run("install -d -o zookeeper /ssd/log")
        debians_package(host, "dataLogDir=/ssd/log\n")
        write(host, "Apache", 0)
        adopt = f"ringkeeper adopt {host.zoo_cfg}"
        expect("another file system" in host.run(f"{adopt} --data-dir /var/lib/ringkeeper"), "a change of disk is not named")
        expect("is deleted when Apache is removed" in host.run(f"{adopt} >plan; cat plan; {MOVE}"), "the plan does not warn")
        host.run(f"ls /ssd/ringkeeper/ringkeeper /var/lib/zookeeper/ringkeeper-data/ringkeeper; {adopt} >plan")
        refuses(host, "sh plan finish", "do not remove Apache yet")
        host.run("""systemctl stop --job-mode=ignore-dependencies ringkeeper
            mkdir /data; mount --bind /var/lib/zookeeper /data; umount /var/lib/zookeeper; chmod 700 /data
            sed -i s,/var/lib/zookeeper,/data, /etc/ringkeeper/zoo.cfg""")
        refuses(host, "sh plan finish", "chmod o+x /data")
        host.run(f"chmod o+x /data; sh plan finish; {PURGE}; systemctl restart ringkeeper")
        write(host, "ringkeeper", 1)


def back_after_finish_follows_moved_data_and_can_be_given_up():
    with Host(4) as host:
        host.run("mkdir /var/zk; mount -t tmpfs -o size=200m none /var/zk")
        start_apache(host)
        host.run(f"""ringkeeper adopt {host.zoo_cfg} --data-dir /srv/first >plan; {MOVE}; ringkeeper shell create /new
            systemctl stop --job-mode=ignore-dependencies ringkeeper; mv /srv/first /srv/second
            sed -i s,/srv/first,/srv/second, /etc/ringkeeper/zoo.cfg; sh plan finish
            cat /dev/zero >/var/zk/filler || true""")
        refuses(host, "sh plan back", "sh plan start")
        host.run("cd /srv/second/ringkeeper; touch migrating; sh /root/plan finish; test ! -e migrating")
        host.run("sh plan start; ringkeeper shell stat /new; rm /var/zk/filler; sh plan back; ringkeeper shell stat /new")
        expect(host.server()[0] == "Apache", "Apache does not serve")


def nothing_foreign_is_taken_over():
    with Host(4) as host:
        start_apache(host, "one")
        start_apache(host, "two", "/var/two", "clientPort=2182\n")
        until("the second server", lambda: host.succeeds("ringkeeper shell create /two -s localhost:2182"))
        for flag in "--config-dir", "--data-dir", "--data-log-dir":
            refuses(host, f"mkdir -p /ssd/broker; ringkeeper adopt /opt/zk/one.cfg {flag} /ssd", "has other contents")
        host.run("mkdir -p /srv/used; touch /srv/used/host-names-verified; ringkeeper adopt /opt/zk/one.cfg --data-dir /srv/used")
        second = "ringkeeper adopt /opt/zk/two.cfg --config-dir /etc/two --data-dir /var/lib/two"
        host.run(f"{second} >second; sh second prepare; ringkeeper adopt /opt/zk/one.cfg >plan; {MOVE}")
        for script in second, "sh second prepare", "sh second stop", "sh second back":
            refuses(host, script, "already serves /etc/ringkeeper/zoo.cfg")
        refuses(host, "ringkeeper adopt /opt/zk/two.cfg", "is in use for /opt/zk/one.cfg")
        expect(host.server()[0] == "ringkeeper" and host.succeeds("ringkeeper shell stat /two -s localhost:2182"), "a server has ended")


def spoil_last_digest(log):
    """A record has a checksum, a length, the transaction with the digest at its end, and one more byte."""
    data, at, start, end = bytearray(log.read_bytes()), 16, 0, 0
    while length := int.from_bytes(data[at + 8:at + 12], "big"):
        start, end, at = at, at + 12 + length, at + 13 + length
    data[end - 1] ^= 1
    data[start:start + 8] = zlib.adler32(data[start + 12:end]).to_bytes(8, "big")
    log.write_bytes(data)


def the_import_is_rehearsed():
    with Host(4) as host:
        kafkas_with_flags_in_the_unit(host, "")
        write(host, "Apache", 0)
        adopt = f"ringkeeper adopt {host.zoo_cfg}"
        host.run("mkdir /small; mount -t tmpfs -o size=1m none /small")
        refuses(host, f"{adopt} --data-dir /small | sh -s prepare", "MiB free")
        host.run(f"{adopt} >plan; sh plan prepare; echo ringkeeper.treeMemoryMb=2 >>/etc/ringkeeper/zoo.cfg; sh plan prepare")
        with connected(host.address, **LOGIN) as client:
            for number in range(3):
                client.create(f"/large-{number}", bytes(900_000))
        refuses(host, "sh plan stop", "refuses writes above 2 MiB")
        host.run("sed -i /treeMemoryMb/d /etc/ringkeeper/zoo.cfg; systemctl restart confluent-zookeeper")
        write(host, "Apache", 1)
        spoil_last_digest(max(host.root.glob("var/zk/version-2/log.*"), key=lambda it: int(it.suffix[1:], 16)))
        refuses(host, "sh plan prepare", "adopt --ignore-digest")
        host.run(f"{adopt} --ignore-digest >plan; {MOVE}")
        write(host, "ringkeeper", 2)


def the_protections_of_the_running_version_count():
    with Host(4) as host:
        host.run("ringkeeper cert /opt/keys 127.0.0.1 other.test; cp /opt/keys/other.test.pem /opt/keys/own.pem; chmod -R a+rX /opt/keys")
        start_apache(host, settings="initLimit=5\nsyncLimit=5\nstandaloneEnabled=false\nserver.4=127.0.0.1:2888:3888\nsslQuorum=true\n"
                                    "ssl.quorum.keyStore.location=/opt/keys/own.pem\nadmin.enableServer=true\n"
                                    "ssl.quorum.trustStore.location=/opt/keys/authority.pem\n")
        said = host.run(f"ringkeeper adopt {host.zoo_cfg} >plan; cat plan")
        expect("Apache 3.8.0" in said and "admin.snapshot.enabled=false" in said, said)
        refuses(host, "sh plan prepare", "would reject this server")
        host.run(f"cp /opt/keys/127.0.0.1.pem /opt/keys/own.pem; {MOVE}")
        host.run("grep -x ssl.quorum.hostnameVerification=true /etc/ringkeeper/zoo.cfg")


def back_returns_apache_to_supervisord():
    with Host(4) as host:
        host.configure("/opt/zk/zoo.cfg", "/var/zk", "kafka", "")
        host.put("/etc/supervisor/conf.d/zk.conf", f"[program:zk]\nuser=kafka\nautorestart=true\ncommand={JAVA} {MAIN} {host.zoo_cfg}\n")
        shutil.copy(max(servers.CACHE.glob("supervisor_*.deb")), host.root / "root")
        host.run("dpkg --no-triggers -i supervisor_*.deb; systemctl start supervisor")
        host.server()
        host.run(f"ringkeeper adopt {host.zoo_cfg} >plan; {MOVE}; ringkeeper shell create /new")
        expect("STOPPED" in host.run("supervisorctl status zk || true"), "supervisord starts Apache again")
        refuses(host, "supervisorctl remove zk; sh plan back", "start it in supervisord")
        host.run("echo autostart=false >>/etc/supervisor/conf.d/zk.conf; supervisorctl update; sh plan back; ringkeeper shell stat /new")
        expect(host.run("supervisorctl pid zk") == host.run("pgrep -x java"), "Apache runs outside its supervisor")


def stop_spares_the_rest_of_a_supervised_program():
    for rest in "exec sleep 1d", "sleep 1d & wait; wait":
        with Host(4) as host:
            host.configure("/opt/zk/zoo.cfg", "/var/zk", "kafka", "")
            host.put("/opt/zk/both", f"{JAVA} {MAIN} {host.zoo_cfg} &\n{rest}\n")
            host.put("/etc/supervisor/conf.d/both.conf", "[program:both]\nuser=kafka\ncommand=/bin/sh /opt/zk/both\n")
            shutil.copy(max(servers.CACHE.glob("supervisor_*.deb")), host.root / "root")
            host.run("dpkg --no-triggers -i supervisor_*.deb; systemctl start supervisor")
            host.server()
            host.run(f"ringkeeper adopt {host.zoo_cfg} >plan; {MOVE}; supervisorctl status both")


def an_ensemble_finishes_under_load():
    with three_hosts([partial(debians_package, login="-Djava.security.auth.login.config={}")] * 3, "reconfigEnabled=true\n") as hosts:
        with writing(",".join(host.address for host in hosts)) as written:
            for host in hosts:
                host.run(f"ringkeeper adopt {host.zoo_cfg} >plan.sh; sh plan.sh prepare; sh plan.sh move")
            for host in hosts:
                manual.follow(manual.of_test("from-zookeeper", __file__), *host.there)
                remove_apache_and_reboot(host)
        return f"{len(written)} writes and the session kept"


def an_ensemble_goes_back_after_finish():
    with three_hosts([partial(debians_package, login="")] * 3, "") as hosts, contextlib.ExitStack() as clients:
        for step in "ringkeeper adopt {} >plan; sh plan prepare; sh plan move", "sh plan finish":
            for host in hosts:
                host.run(step.format(host.zoo_cfg))
        secret = "/var/lib/ringkeeper/ringkeeper/session-secret"
        until("the session secret", lambda: all(host.succeeds(f"test -s {secret} && ! grep suspended {secret}") for host in hosts))
        # Each client stays with its member until that goes back, and then finds only Apache.
        for host in hosts:
            clients.enter_context(writing(host.address))
        for host in hosts:
            host.run("sh plan back")
        expect([host.server()[0] for host in hosts] == ["Apache"] * 3, "other servers run")


def the_unit_tells_local_users_apart():
    """Server 2 changes its user, as it does on the way back to Apache."""
    settings = "tickTime=500\ninitLimit=20\nsyncLimit=10\nserver.1=127.0.0.1:2881:3881\nserver.2=127.0.0.1:2882:3882\n"
    with Host(1) as host:
        def start_second(user):
            host.run(f"systemctl stop second || true; chown -R {user}: /var/second")
            host.enable("second", f"User={user}\nExecStart=/usr/bin/ringkeeper serve /var/second/zoo.cfg")
            host.run("systemctl daemon-reload; systemctl restart second")

        host.put("/etc/ringkeeper/zoo.cfg", f"dataDir=/var/lib/ringkeeper\nclientPort=2181\n{settings}")
        host.put("/var/second/zoo.cfg", f"dataDir=/var/second\nclientPort=2182\nadmin.enableServer=false\n{settings}")
        host.run("""id zookeeper || useradd -r zookeeper; install -d -o ringkeeper -g ringkeeper /var/lib/ringkeeper
            echo 1 >/var/lib/ringkeeper/myid; echo 2 >/var/second/myid; systemctl restart --no-block ringkeeper""")
        for user in "ringkeeper", "zookeeper":
            start_second(user)
            until(f"a member of the user {user}", partial(host.succeeds, "ringkeeper shell stat / -s localhost:2182"))
        start_second("kafka")
        refusal = "journalctl -u ringkeeper | grep -E 'who runs (a|no) member'"
        until("the refusal of another user", partial(host.succeeds, refusal))


def checks():
    removals = [(f"removal of {name}", partial(apache_is_removed, layout)) for name, layout in named(*LAYOUTS)]
    returns = [(f"back to {name} after finish", partial(back_works_after_finish, layout)) for name, layout in named(*LAYOUTS)]
    return removals + returns + named(
        the_stand_in_inherits_nothing, back_after_finish_follows_moved_data_and_can_be_given_up,
        stop_spares_the_rest_of_a_supervised_program,
        every_kind_of_file_is_copied, data_stays_on_its_volumes, nothing_foreign_is_taken_over, the_import_is_rehearsed,
        the_protections_of_the_running_version_count, back_returns_apache_to_supervisord, an_ensemble_finishes_under_load,
        an_ensemble_goes_back_after_finish, the_unit_tells_local_users_apart,
    )
