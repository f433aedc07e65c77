"""Clients that must not notice what an operator does to their ensemble: some write and read, others hold an ephemeral and a watch each."""

import time

import workers as load
from cluster import Failed, wait_for
from crowd import Crowd
from history import History
from recorder import Recorder


class Audience:
    """Begins at once. `clients` of kazoo and `crate_clients` of the Rust crate make the load; `sessions` only hold."""

    def __init__(self, cluster, seed, sessions=30, clients=4, crate_clients=0):
        self.cluster, self.history = cluster, History()
        timeout_ms = 20 * cluster.tick
        with cluster.leader().connect() as client:
            Crowd.prepare(client, sessions)
            load.prepare(client)
        self.crowd = Crowd([member.address for member in cluster.members], sessions, timeout_ms)
        self.crowd.start()
        self.workers = [load.Worker(number, cluster.hosts, self.history, seed, timeout=timeout_ms / 1000, pause=0.01)
                        for number in range(clients)]
        if crate_clients:
            self.workers.append(Recorder(cluster.hosts, crate_clients, self.history, seed, timeout=timeout_ms / 1000))
        for worker in self.workers:
            worker.begin()
        self.wait_connected()

    def wait_connected(self):
        wait_for("every session is connected", lambda: self.crowd.ready == len(self.crowd.people), 40)
        if self.crowd.lost:
            raise Failed(f"{self.crowd.lost} sessions lost")

    def restart(self, member):
        """Restarts a member with its new settings, and waits until every client is back."""
        member.stop()
        member.launch()
        self.cluster.wait_serving(self.cluster.members, 60)
        self.wait_connected()

    def judge(self):
        """Ends the load. No session, watch, ephemeral or acknowledged write may be lost. Returns words for the verdict."""
        self.wait_connected()
        for worker in self.workers:
            worker.stop()
        lost = sum(worker.lost for worker in self.workers) + self.crowd.lost
        if lost:
            raise Failed(f"{lost} sessions lost")
        check_watches(self.cluster, self.crowd)
        check_held(self.cluster, self.crowd)
        told = load.judge(self.cluster, self.workers, self.history, strict_sync=True)
        self.crowd.stop()
        return f"{len(self.crowd.people)} holding sessions, {told}"


def check_watches(cluster, crowd):
    """Every watch was registered before the first restart and taken along: a change fires it once."""
    early = [person.number for person in crowd.people if person.fired]
    if early:
        raise Failed(f"watches fired though nothing changed: {early[:5]}")
    with cluster.leader().connect() as client:
        client.pipeline([("set", person.watched, b"1") for person in crowd.people])
        client.pipeline([("set", person.watched, b"2") for person in crowd.people])
    wait_for("every watch fires", lambda: all(person.fired for person in crowd.people), 20)
    time.sleep(0.3)
    wrong = [person.fired for person in crowd.people if person.fired != [(3, person.watched)]]
    if wrong:
        raise Failed(f"{len(wrong)} watches fired wrongly, first {wrong[0]}")


def check_held(cluster, crowd):
    """All of the crowd's ephemerals at every member, each its session's own."""
    for member in cluster.members:
        with member.connect() as client:
            client.sync("/")
            for person in crowd.people:
                stat = client.exists(person.ephemeral)
                if stat is None or stat.owner != person.session:
                    raise Failed(f"{person.ephemeral} of {person.session:#x} at {member}: {stat and hex(stat.owner)}")
