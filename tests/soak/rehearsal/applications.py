"""Real clients in processes of their own: Curator, kazoo and ClickHouse.

Each prints `held FROM UNTIL` when it gives up a lock, or `worked AT`, with times of the monotonic clock. Any other line is a finding.
"""

import subprocess
from pathlib import Path

import servers
from findings import background, check

HERE = Path(__file__).resolve().parent
JAVA_TLS = ["client.secure=true", "clientCnxnSocket=org.apache.zookeeper.ClientCnxnSocketNetty", "ssl.keyStore.location=deployed/app.pem",
            "ssl.trustStore.location=deployed/authority.pem"]


def commands():
    return {
        "Curator": [*servers.JAVA_CLIENT, *(f"-Dzookeeper.{it}" for it in JAVA_TLS), "-cp", f"..:{servers.classpath('apache39')}",
                    "Holder"],
        "kazoo": [servers.CACHE / "venv/bin/python", HERE / "kazoo_holder.py"],
        "ClickHouse": [servers.CACHE / "chdb/bin/python", HERE / "clickhouse_rows.py"],
    }


class Application:
    def __init__(self, world, name):
        self.world, self.name, self.progressed, self.holds = world, name, 0.0, []

    def start(self):
        with open(f"{self.name}.log", "a") as log:
            self.process = subprocess.Popen([*commands()[self.name], ",".join(f"{it}:2281" for it in self.world.members)],
                                            stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=log, text=True)
        background(self.listen, self.process)
        return self

    def restart(self):
        self.process.stdin.close()
        self.process.wait(90)
        self.start()

    def listen(self, process):
        for line in process.stdout:
            match line.split():
                case _ if process.stdin.closed:
                    pass  # It closes its sessions under the holders.
                case "held", since, until:
                    self.hold(float(since), float(until))
                case "worked", at:
                    self.progressed = float(at)
                case _:
                    check(self.world.is_lost, f"{self.name}: {line.strip()}")

    def hold(self, since, until):
        others = [it for it in self.holds if it[0] < until and since < it[1]]
        check(not others, f"{self.name}'s lock had two holders: {(since, until)} and {others}")
        self.holds.append((since, until))
        self.progressed = since
