"""Hosts with a real systemd, the built package, and Apache in one of the usual ways. Each is a container on this machine's /usr."""

import shutil
import subprocess
from functools import cache

from common import BINARY, REPOSITORY, run, scratch, servers, until
from podman import podman

PASSWORD = "not-to-be-shown"
QUICK = "-Xmx256m -XX:+UseSerialGC -XX:TieredStopAtLevel=1"
MAIN = "org.apache.zookeeper.server.quorum.QuorumPeerMain"
JAAS = "".join(f"{section} {{ org.apache.zookeeper.server.auth.DigestLoginModule required {options}; }};\n" for section, options in [
    ("Server", f'user_app="{PASSWORD}"'),
    ("QuorumServer", f'user_member="{PASSWORD}"'),
    ("QuorumLearner", f'username="member" password="{PASSWORD}"'),
])
WITH_LOGIN = ("-Djava.security.auth.login.config={} -Dzookeeper.sessionRequireClientSASLAuth=true "
              "-Dzookeeper.authProvider.1=org.apache.zookeeper.server.auth.SASLAuthenticationProvider "
              f"-Dzookeeper.SASLAuthenticationProvider.superPassword={PASSWORD}")


@cache
def package():
    run(REPOSITORY / "deploy/release/build.py", "--binary", BINARY, "--out", folder := scratch(), "deb")
    [file] = folder.glob("ringkeeper_*.deb")
    return file


class Host:
    """`zoo_cfg` and `start_by_hand` are set by a layout."""

    zoo_cfg = start_by_hand = None

    def __init__(self, number):
        podman("version")
        self.name, self.address = f"host{number}", f"10.89.0.{100 + number}"
        self.folder = scratch()
        self.root = self.folder / "root"
        self.there = "podman", "exec", "-w/root", self.name
        self.overlays = [self.root / name for name in ("usr", "etc", "var/lib/dpkg")]

    def __enter__(self):
        for number, target in enumerate(self.overlays):
            upper, work = self.folder / f"upper{number}", self.folder / f"work{number}"
            run("mkdir", "-p", target, upper, work)
            run("mount", "-toverlay", f"-olowerdir=/{target.relative_to(self.root)},upperdir={upper},workdir={work}", "overlay", target)
        # None of this machine's services starts there.
        run("sh", "-ec", """mkdir -p root home opt var/log; mkdir -m1777 tmp var/tmp
            ln -s usr/bin usr/sbin usr/lib usr/lib64 .; ln -s /run var/run
            rm -rf etc/systemd/system/* etc/rc?.d/* etc/init.d/* etc/fstab etc/resolv.conf usr/sbin/policy-rc.d
            rm -rf usr/lib/systemd/system/*.wants/*
            ln -s ../systemd-journald.service usr/lib/systemd/system/sysinit.target.wants""", cwd=self.root)
        for file in package(), *servers.CACHE.glob("zookeeperd_*.deb"):
            shutil.copy(file, self.root / "root")
        podman("run", "-d", "--name", self.name, "--systemd=always", "--cap-add=SYS_ADMIN,SYS_PTRACE", "--network=ensemble",
               f"--ip={self.address}", f"-v{servers.CACHE}/apache39:/opt/jars:ro", "--rootfs", self.root, "/lib/systemd/systemd")
        self.await_boot()
        self.run("dpkg --no-triggers -i ringkeeper_*.deb; useradd -m kafka")
        return self

    def __exit__(self, kind, *_):
        if kind:
            print(self.run("journalctl -n30 --no-pager"))
        podman("rm", "-f", "-t0", self.name)
        run("umount", "--lazy", *self.overlays)

    def await_boot(self):
        until("systemd", lambda: self.succeeds("systemctl is-active multi-user.target"))

    def reboot(self):
        podman("restart", "-t30", self.name)
        self.await_boot()

    def run(self, script, **options):
        return run(*self.there, "sh", "-ec", f"exec 2>&1\n{script}", **options)

    def succeeds(self, script):
        return subprocess.run([*self.there, "sh", "-ec", script], capture_output=True).returncode == 0

    def put(self, path, text):
        run("podman", "exec", "-i", self.name, "sh", "-ec", 'mkdir -p "${0%/*}"; cat >"$0"', path, input=text)

    def enable(self, name, service, unit=""):
        self.put(f"/etc/systemd/system/{name}.service", f"[Unit]\n{unit}\n[Service]\n{service}\n[Install]\nWantedBy=multi-user.target\n")
        self.run(f"systemctl enable --now {name}")

    def server(self):
        """Which one serves, and its mode."""
        def answer():
            text = servers.four_letter_word(2181, "srvr", host=self.address).decode()
            return "Mode: " in text and ("ringkeeper" if "ringkeeper" in text else "Apache", text.split("Mode: ")[1].split()[0])
        return until(f"a server on {self.name}", answer)

    def configure(self, zoo_cfg, data, user, settings):
        self.zoo_cfg = zoo_cfg
        self.put(zoo_cfg, f"dataDir={data}\nclientPort=2181\ntickTime=2000\npreAllocSize=64\nadmin.enableServer=false\n{settings}")
        self.run(f"cd {zoo_cfg.rpartition('/')[0]}; mkdir -p {data}; echo {self.name[4:]} >{data}/myid; chown -R {user}: {data} .")


# The layouts. Each starts Apache with these settings and with a required login, and returns its unit.

def debians_package(host, settings, login=WITH_LOGIN):
    """Apache 3.8.0, as users run it: without the tests' Java agent."""
    host.configure("/etc/zookeeper/conf/zoo.cfg", "/var/lib/zookeeper", "zookeeper", settings)
    host.put("/etc/zookeeper/jaas.conf", JAAS)
    host.put("/etc/default/zookeeper", f'JAVA_OPTS="{QUICK} {login.format("/etc/zookeeper/jaas.conf")}"\n')
    host.run("dpkg --no-triggers --force-confold --force-depends -i zookeeperd_*.deb; systemctl start zookeeper")
    host.start_by_hand = f"java {QUICK} -cp /usr/share/java/zookeeper.jar {MAIN} {host.zoo_cfg}"
    return "zookeeper"


def tarball_with_a_forking_unit(host, settings):
    host.run("install -D -t /opt/zk/bin /usr/share/zookeeper/bin/zkServer.sh; install -d -o kafka /var/zk-log /opt/zk/logs")
    host.put("/opt/zk/bin/zkEnv.sh", "ZOOCFGDIR=/opt/zk/conf ZOOCFG=/opt/zk/conf/zoo.cfg ZOO_LOG_DIR=/opt/zk/logs JAVA=java\n"
                                     "CLASSPATH='/opt/jars/*'\n. $ZOOCFGDIR/java.env\n")
    host.put("/opt/zk/conf/java.env", f'SERVER_JVMFLAGS="{QUICK} {WITH_LOGIN.format("$ZOOCFGDIR/jaas.conf")}"\n')
    host.put("/opt/zk/conf/jaas.conf", JAAS)
    host.configure("/opt/zk/conf/zoo.cfg", "/var/zk", "kafka", f"dataLogDir=/var/zk-log\n{settings}")
    host.enable("zk", "Type=forking\nUser=kafka\nExecStart=/opt/zk/bin/zkServer.sh start\n"
                      "ExecStop=/opt/zk/bin/zkServer.sh stop\nRestart=always")
    host.start_by_hand = "/opt/zk/bin/zkServer.sh start-foreground"
    return "zk"


def kafkas_with_flags_in_the_unit(host, settings):
    """Only Kafka's user can read the JAAS file."""
    host.put("/home/kafka/jaas.conf", JAAS)
    host.configure("/home/kafka/zookeeper.properties", "/var/zk", "kafka", settings)
    host.run("chmod 700 /home/kafka")
    host.start_by_hand = f'java {QUICK} $KAFKA_OPTS -cp "/opt/jars/*" {MAIN} {host.zoo_cfg}'
    host.enable("confluent-zookeeper", f'User=kafka\nEnvironment="KAFKA_OPTS={WITH_LOGIN.format("/home/kafka/jaas.conf")}"\n'
                                       f"ExecStart=/bin/sh -c '{host.start_by_hand} >/tmp/log 2>&1; exit'\nMemoryMax=2G")
    return "confluent-zookeeper"


def started_by_hand(host, settings):
    """With relative paths, and flags in a variable and in a file."""
    host.put("/opt/zk/jaas.conf", JAAS)
    host.put("/opt/zk/flags", WITH_LOGIN.format("jaas.conf").replace(" ", "\n"))
    host.configure("/opt/zk/zoo.cfg", "data", "kafka", settings)
    host.start_by_hand = f"""env -C /opt/zk CLASSPATH='/opt/jars/*' \
        JAVA_TOOL_OPTIONS='{QUICK} -Dzookeeper.X509AuthenticationProvider.superUser="CN=a b"' java @flags {MAIN} zoo.cfg"""
    host.run(f"setsid -f setpriv --reuid=kafka --regid=kafka --clear-groups {host.start_by_hand} >/dev/null 2>&1")


LAYOUTS = [debians_package, tarball_with_a_forking_unit, kafkas_with_flags_in_the_unit, started_by_hand]
