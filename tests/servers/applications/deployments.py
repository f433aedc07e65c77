"""Starts, fails over and stops the applications in this directory.

Each class has `start`, `fail_over` and `stop`. An object is used for one start.
"""

import json
import re
import struct
import subprocess
import sys
import zipfile
from pathlib import Path

import servers
from member import wait_for

SOURCES = Path(__file__).resolve().parent
PASSWORD = "for-tests"
BILLING_ADDRESS = "127.0.0.12"
JAVA = [*servers.JAVA_CLIENT, "-XX:+UseSerialGC"]
FLINK = servers.CACHE / "flink/pyflink"


def without_relocation(code):
    """A class file whose references to Hadoop's relocated ZooKeeper client name the ordinary client."""
    sizes = {3: 4, 4: 4, 5: 8, 6: 8, 7: 2, 8: 2, 9: 4, 10: 4, 11: 4, 12: 4, 15: 3, 16: 2, 17: 4, 18: 4, 19: 2, 20: 2}
    parts, at, left = [code[:10]], 10, int.from_bytes(code[8:10]) - 1
    while left:
        tag = code[at]
        if tag == 1:
            end = at + 3 + int.from_bytes(code[at + 1:at + 3])
            text = re.sub(rb"org.apache.hadoop.shaded.(?=org.apache.(zookeeper|jute))", b"", code[at + 3:end])
            parts.append(struct.pack(">BH", tag, len(text)) + text)
        else:
            end = at + 1 + sizes[tag]
            parts.append(code[at:end])
        # A long or a double takes two entries of the constant pool.
        at, left = end, left - (2 if tag in (5, 6) else 1)
    return b"".join(parts) + code[at:]


def build(folder):
    """Compiles the Java programs, and returns the class path of each."""
    hadoop = sorted((servers.CACHE / "hadoop").glob("*.jar"))
    # Hadoop's client jars refer to a relocated ZooKeeper client, but do not contain it.
    with zipfile.ZipFile(folder / "hadoop.jar", "w") as patched:
        for jar in hadoop:
            with zipfile.ZipFile(jar) as original:
                for name in filter(re.compile(r"org/apache/hadoop/(ha|util|security|shaded/org/apache/curator)/.*\.class").fullmatch,
                                   original.namelist()):
                    if b"shaded/org/apache/zookeeper" in (code := original.read(name)):
                        patched.writestr(name, without_relocation(code))
    libraries = {
        "Discovery": [servers.classpath("apache39"), "/usr/share/java/curator-x-discovery.jar"],
        "Controller": [folder / "hadoop.jar", *hadoop, servers.classpath("apache39")],
        "Job": [servers.LIB / "java", *FLINK.glob("lib/log4j-*.jar"), *FLINK.glob("lib/flink-dist-*.jar")],
    }
    paths = {name: ":".join(map(str, [folder, *jars])) for name, jars in libraries.items()}
    for name, path in paths.items():
        subprocess.run(["javac", "-J-XX:TieredStopAtLevel=1", "-proc:none", "-cp", path, "-d", folder, SOURCES / f"{name}.java"],
                       check=True)
    return paths


class Program:
    """A process whose output goes to a file."""

    def __init__(self, log, command, **options):
        self.log = log
        with log.open("w") as output:
            self.process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=output, stderr=output, cwd=log.parent,
                                            preexec_fn=servers.die_with_parent, **options)

    def failure(self, what):
        return f"{self.log.stem} {what}:\n{self.log.read_text()[-6000:]}"

    def check_log(self):
        errors = re.findall(r"^.*(?:NoAuth|\bERROR\b|\bFATAL\b).*", self.log.read_text(), re.M)
        assert not errors, self.failure(f"has logged {errors[:3]}")

    def expect(self, text):
        def has_printed():
            has_ended = self.process.poll() is not None
            self.check_log()
            is_found = text in self.log.read_text()
            assert is_found or not has_ended, self.failure(f"ended before it printed {text!r}")
            return is_found

        wait_for(f"{self.log.stem} prints {text!r}", has_printed, 60, pause=0.2)
        return self

    def finish(self, code=0):
        """Ends its input, and waits until it has exited."""
        self.process.communicate(timeout=120)
        assert self.process.returncode == code, self.failure(f"exited with {self.process.returncode}")
        self.check_log()

    def kill(self):
        self.process.kill()
        self.process.wait()
        self.process.stdin.close()


class Deployment:
    def __init__(self, folder, hosts, class_paths, root):
        """`root` is a session of the super user."""
        self.folder, self.hosts, self.class_paths, self.root = folder, hosts, class_paths, root
        self.programs = []

    def run(self, name, *command):
        self.programs.append(Program(self.folder / f"{name}.log", command))
        return self.programs[-1]

    def close(self):
        for program in self.programs:
            program.kill()


class Billing(Deployment):
    """kazoo, known by its address."""

    def worker(self, name):
        return self.run(f"billing-{name}", sys.executable, SOURCES / "billing.py", self.hosts, BILLING_ADDRESS, name)

    def start(self):
        self.active = self.worker("one").expect("leading")

    def fail_over(self):
        successor = self.worker("two").expect("started")
        self.active.kill()
        self.active = successor.expect("recovered").expect("leading")

    def stop(self):
        self.active.finish()


class Discovery(Deployment):
    """Curator's service discovery. The provider has the digest login `pay`, and the consumer `shop`."""

    def client(self, user, *instance):
        return self.run("-".join([user, *instance]), *JAVA, "-cp", self.class_paths["Discovery"], "Discovery", self.hosts,
                        f"{user}:{PASSWORD}", *instance)

    def start(self):
        self.provider = self.client("pay", "one").expect("registered")
        self.consumer = self.client("shop").expect("instances [one]")

    def fail_over(self):
        """The service has no instance for a while, so the server deletes its container. A consumer starts during that time."""
        self.provider.kill()
        self.consumer.expect("instances []")
        wait_for("the container is deleted", lambda: not self.root.exists("/services/pay"), 30)
        late = self.run("shop-late", *self.consumer.process.args).expect("instances []")
        self.provider = self.client("pay", "two").expect("registered")
        self.consumer.expect("instances [two]")
        late.expect("instances [two]").finish()

    def stop(self):
        self.consumer.finish()
        assert re.search(r"^services \[.*\bpay\b", self.consumer.log.read_text(), re.M)
        self.provider.finish()


class Hadoop(Deployment):
    """Two failover controllers with the digest login `hdfs`."""

    def controller(self, name, *options):
        return self.run(f"hdfs-{name}", *JAVA, "-cp", self.class_paths["Controller"], "Controller", self.hosts, f"hdfs:{PASSWORD}", name,
                        str(*servers.unused_ports(1)), *options)

    def start(self):
        self.controller("format", "-formatZK", "-force").finish()
        self.running = [self.controller("one").expect("became active"), self.controller("two").expect("became standby")]

    def fail_over(self):
        self.running.pop(0).kill()
        self.running[0].expect("fenced one").expect("became active")

    def stop(self):
        # The standby stops first, so that a stop causes no failover.
        for controller in reversed(self.running):
            controller.finish()


class Flink(Deployment):
    """An application cluster with the SASL login `flink`. It deletes its znodes when its job has finished."""

    def process(self, name, main, *arguments):
        rpc, blob, rest, data, metrics = servers.unused_ports(5)
        settings = {
            "high-availability.type": "zookeeper",
            "high-availability.cluster-id": "/ticks",
            "high-availability.storageDir": (self.folder / "flink-state").as_uri(),
            "high-availability.zookeeper.quorum": self.hosts,
            "high-availability.zookeeper.client.session-timeout": "15 s",
            "execution.checkpointing.dir": (self.folder / "flink-checkpoints").as_uri(),
            "io.tmp.dirs": str(self.folder),
            "web.tmpdir": str(self.folder),
            **dict.fromkeys(["jobmanager.rpc.address", "jobmanager.bind-host", "rest.address", "rest.bind-address", "taskmanager.host",
                             "taskmanager.bind-host"], "127.0.0.1"),
            **dict.fromkeys(["high-availability.jobmanager.port", "taskmanager.rpc.port"], rpc),
            "blob.server.port": blob,
            "rest.port": rest,
            "taskmanager.data.port": data,
            "metrics.internal.query-service.port": metrics,
            # Flink's start scripts would calculate these.
            "taskmanager.cpu.cores": 1,
            **{f"taskmanager.memory.{part}": "32m" for part in (
                "task.heap.size", "task.off-heap.size", "framework.heap.size", "framework.off-heap.size", "managed.size", "network.min",
                "network.max", "jvm-metaspace.size", "jvm-overhead.min", "jvm-overhead.max")},
        }
        (folder := self.folder / name).mkdir()
        (folder / "config.yaml").write_text("".join(f"{key}: {json.dumps(value)}\n" for key, value in settings.items()))
        (folder / "login.conf").write_text("Client { org.apache.flink.shaded.zookeeper3.org.apache.zookeeper.server.auth.DigestLoginModule "
                                           f'required username="flink" password="{PASSWORD}"; }};\n')
        opened = [f"--add-opens=java.base/java.{it}=ALL-UNNAMED" for it in ("lang", "util", "io", "net", "nio", "util.concurrent")]
        return self.run(name, *JAVA, *opened, "-Dreference.log=info", f"-Djava.security.auth.login.config={folder}/login.conf",
                        f"-Djava.io.tmpdir={folder}", "-cp", self.class_paths["Job"], f"org.apache.flink.{main}", "--configDir", folder,
                        *arguments)

    def job_manager(self, name):
        return self.process(f"flink-{name}", "container.entrypoint.StandaloneApplicationClusterEntryPoint", "--job-classname", "Job",
                            self.folder / "flink-end")

    def start(self):
        self.manager = self.job_manager("one")
        self.worker = self.process("flink-worker", "runtime.taskexecutor.TaskManagerRunner")
        self.manager.expect("Completed checkpoint")

    def fail_over(self):
        successor = self.job_manager("two").expect("Rest endpoint listening")
        self.manager.kill()
        self.manager = successor.expect("Restoring job").expect("Completed checkpoint")

    def stop(self):
        (self.folder / "flink-end").touch()
        self.manager.expect("to FINISHED").finish()
        self.worker.process.terminate()
        self.worker.finish(143)
