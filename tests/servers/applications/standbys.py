"""Patroni and Spark, each as an active instance and a standby. The servers see each instance at an address of its own."""

import contextlib
import glob
import json
import os
import pwd
import signal
import subprocess
import tempfile
from pathlib import Path

import servers
from applications.deployments import JAVA, SOURCES, Program
from member import wait_for
from relay import Relay

SPARK = servers.CACHE / "spark"
PATIENCE_SECONDS = 240


class Pair(contextlib.ExitStack):
    """Instance 0 is active at first. A subclass has `launch`, `await_active`, `await_standby` and `work`."""

    def __init__(self, folder, members, addresses):
        super().__init__()
        self.folder, self.active, self.programs, self.runs = folder, 0, {}, 0
        # These applications cannot choose the address from which they call.
        self.relays = [self.enter_context(contextlib.closing(Relay(member.client_port, source=address)))
                       for member, address in zip(members, addresses, strict=False)]

    def run(self, name, *command, **options):
        self.runs += 1
        program = Program(self.folder / f"{name}-{self.runs}.log", command, **options)
        self.callback(program.kill)
        return program

    def start(self):
        self.programs[0] = self.launch(0)
        self.await_active(0)
        self.programs[1] = self.launch(1)
        self.await_standby(1)

    def crash(self, number):
        self.programs[number].kill()

    def fail_over(self):
        """The active instance crashes, and returns as the standby."""
        old, self.active = self.active, 1 - self.active
        self.crash(old)
        self.await_active(self.active)
        self.programs[old] = self.launch(old)
        self.await_standby(old)

    @staticmethod
    def await_text(program, text):
        def has_printed():
            has_ended, log = program.process.poll() is not None, program.log.read_text()
            assert "NoAuth" not in log and (text in log or not has_ended), program.failure(f"does not print {text!r}")
            return text in log

        wait_for(f"{program.log} has {text!r}", has_printed, PATIENCE_SECONDS, pause=0.5)


class Patroni(Pair):
    def __init__(self, *arguments):
        super().__init__(*arguments)
        self.ports, self.rows = servers.unused_ports(4), 0
        self.programs_of_postgres = Path(max(glob.glob("/usr/lib/postgresql/*/bin")))
        # PostgreSQL does not run as root, and its user cannot enter pytest's folders.
        self.user = pwd.getpwuid(os.getuid()) if os.getuid() else pwd.getpwnam("postgres")
        self.data = Path(self.enter_context(tempfile.TemporaryDirectory()))
        os.chown(self.data, self.user.pw_uid, self.user.pw_gid)

    def launch(self, number):
        api, database = (f"127.0.0.1:{port}" for port in self.ports[number::2])
        (file := self.data / f"n{number}.yaml").write_text(json.dumps({
            "scope": "orders", "name": f"n{number}", "zookeeper": {"hosts": [self.relays[number].address]},
            "restapi": {"listen": api, "connect_address": api},
            "bootstrap": {"dcs": {"ttl": 20, "loop_wait": 2, "retry_timeout": 8, "postgresql": {"use_pg_rewind": True}},
                          "initdb": ["data-checksums", "no-sync", {"auth": "trust"}]},
            "postgresql": {"listen": database, "connect_address": database, "data_dir": str(self.data / f"n{number}"),
                           "bin_dir": str(self.programs_of_postgres), "pgpass": str(self.data / f"pgpass{number}"),
                           "authentication": {"superuser": {"username": "postgres"}, "replication": {"username": "replicator"}},
                           "parameters": {"unix_socket_directories": "", "fsync": "off"}}}))
        self.callback(self.stop_postgres, number)
        return self.run(f"patroni{number}", "/usr/bin/env", "-C", self.data, "/usr/bin/patroni", file, user=self.user.pw_uid,
                        env={"PATH": "/usr/bin:/bin", "HOME": str(self.data)})

    def stop_postgres(self, number):
        file = self.data / f"n{number}/postmaster.pid"
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):
            os.kill(int(file.read_text().split()[0]), signal.SIGQUIT)
            wait_for("PostgreSQL has stopped", lambda: not file.exists(), PATIENCE_SECONDS)

    def crash(self, number):
        super().crash(number)
        self.stop_postgres(number)

    def query(self, number, statement):
        """The result, or None after an error."""
        done = subprocess.run([self.programs_of_postgres / "psql", "-XAtq", "-h", "127.0.0.1", "-p", str(self.ports[2 + number]),
                               "-U", "postgres", "-c", statement], capture_output=True, text=True, check=False)
        return None if done.returncode else done.stdout.strip()

    def await_active(self, number):
        self.await_text(self.programs[number], "the leader with the lock")
        wait_for("the primary takes writes", lambda: self.query(number, "select pg_is_in_recovery()") == "f", PATIENCE_SECONDS, pause=0.5)

    def await_standby(self, number):
        self.await_text(self.programs[number], "a secondary, and following a leader")

    def work(self):
        self.rows += 1
        assert self.query(self.active, "create table if not exists orders (n int); insert into orders values (1)") == ""
        wait_for("the replica has every row", lambda: self.query(1 - self.active, "select count(*) from orders") == str(self.rows),
                 PATIENCE_SECONDS, pause=0.5)


class Spark(Pair):
    def __init__(self, *arguments):
        super().__init__(*arguments)
        self.ports = servers.unused_ports(2)
        self.url = "spark://" + ",".join(f"127.0.0.1:{port}" for port in self.ports)
        subprocess.run(["javac", "-J-XX:TieredStopAtLevel=1", "-proc:none", "-cp", f"{SPARK}/jars/*", "-d", self.folder,
                        SOURCES / "Count.java"], check=True)

    def java(self, name, main, *arguments, settings=None):
        settings = {"master.rest.enabled": "false", "ui.enabled": "false", "log.level": "INFO", **(settings or {})}
        variables = {"SPARK_HOME": str(SPARK), "SPARK_SCALA_VERSION": "2.13", "SPARK_LOCAL_IP": "127.0.0.1",
                     "SPARK_LOCAL_DIRS": str(self.folder)}
        return self.run(name, *JAVA, "-Xmx600m", "--add-opens=java.base/sun.nio.ch=ALL-UNNAMED", "-cp", f"{self.folder}:{SPARK}/jars/*",
                        *(f"-Dspark.{key}={value}" for key, value in settings.items()), main, *arguments, env=os.environ | variables)

    def launch(self, number):
        return self.java(f"master{number}", "org.apache.spark.deploy.master.Master", "--host", "127.0.0.1", "--webui-port", "0",
                         "--port", str(self.ports[number]),
                         settings={"deploy.recoveryMode": "ZOOKEEPER", "deploy.zookeeper.url": self.relays[number].address})

    def start(self):
        super().start()
        worker = self.java("worker", "org.apache.spark.deploy.worker.Worker", "--host", "127.0.0.1", "--webui-port", "0", "--cores", "1",
                           "--memory", "1g", "--work-dir", self.folder / "work", self.url)
        self.await_text(worker, "Successfully registered with master")

    def await_active(self, number):
        self.await_text(self.programs[number], "I have been elected leader")
        if "New state: RECOVERING" in self.programs[number].log.read_text():
            self.await_text(self.programs[number], "Recovery complete")

    def await_standby(self, number):
        self.await_text(self.programs[number], "State change: CONNECTED")

    def work(self):
        settings = {"executor.memory": "512m", "executor.extraJavaOptions": "-XX:TieredStopAtLevel=1"}
        job = self.java("job", "Count", self.url, settings=settings)
        self.await_text(job, "counted 3")
        assert job.process.wait(PATIENCE_SECONDS) == 0
