"""Leadership moves and members restart, while clients on every member write.

    tests/ensemble/leaving.py rk,rk,rk [--parts handover,rolling,drain] [--times 6] [--figures]

  handover  `ringkeeper handover`, again and again: no connection to a ringkeeper member may end
  rolling   the script of the manual restarts every member: only the connections of the member that stops may end
  drain     a member with 200 sessions stops: they are sent away a few at a time, and all go on elsewhere

No session may be lost. Every write is conditional on the one before, so one that is lost or done twice is an error. The longest pause
between two writes of one client is printed. With --figures, for a quiet machine, it must be below 50 ms (handover) and 100 ms (rolling).
RINGKEEPER_FIGURES=1 does the same where all members are ringkeeper.
"""

import argparse
import contextlib
import os
import re
import select
import signal
import subprocess
import threading
import time

from cluster import CALM_TICK, Cluster, kinds, limit_seconds, servers
from member import expect, wait_for
from bounds import FIGURES

BINARY = servers.command("ringkeeper", "zoo.cfg", [])[0]


class Writer(threading.Thread):
    """Writes without a pause. When its connection ends, it takes its session to the next member."""

    def __init__(self, member, number, ending):
        super().__init__(daemon=True)
        self.member, self.path, self.ending = member, f"/leaving-{member.sid}-{number}", ending
        self.client = member.connect()
        self.client.ensure(self.path)
        self.left, self.longest, self.done, self.failure = [], 0.0, 0, None

    def run(self):
        try:
            version, last = self.client.get(self.path)[1].version, time.monotonic()
            while not self.ending.is_set():
                try:
                    version = self.client.set(self.path, b"x" * 100, version).version
                except OSError:
                    self.left.append((self.member, self.member.is_stopping))
                    before, version = version, wait_for("another member takes the session", self.move, 20, 0.001).version
                    expect(before <= version <= before + 1, f"{self.path} is at version {version} after {before}")
                    continue
                now = time.monotonic()
                self.longest, last, self.done = max(self.longest, now - last), now, self.done + 1
        except BaseException as reason:
            self.failure = f"{type(reason).__name__}: {reason}"

    def move(self):
        members = self.member.cluster.members
        self.member = members[self.member.sid % len(members)]
        with contextlib.suppress(OSError):
            self.client.connect(self.member.address, retry=False)
            self.client.sync()
            return self.client.get(self.path)[1]


@contextlib.contextmanager
def load(cluster):
    ending = threading.Event()
    writers = [Writer(member, number, ending) for member in cluster.members for number in range(2)]
    for writer in writers:
        writer.start()
    try:
        yield writers
        progress(writers)
    finally:
        ending.set()
        for writer in writers:
            writer.join(30)
    for writer in writers:
        expect(not writer.failure, f"a client of {writer.member}: {writer.failure}")
        writer.client.close()


def progress(writers):
    before = [writer.done for writer in writers]
    wait_for("every client writes", lambda: all(it.failure or it.done > done + 100 for it, done in zip(writers, before)), 60)


def verdict(what, writers, options, limit_ms):
    longest = max(writer.longest for writer in writers) * 1000
    wrong = [member for writer in writers for member, stops in writer.left if member.kind == "ringkeeper" and not stops]
    text = (f"{what}, {sum(writer.done for writer in writers)} writes, 0 sessions lost, {len(wrong)} connections lost on ringkeeper "
            f"members that stayed, longest pause {longest:.0f} ms")
    expect(not wrong and (longest < limit_ms or not options.figures), text)
    return text


def handover(cluster, options):
    cluster.lead("ringkeeper")
    with load(cluster) as writers:
        for _ in range(options.times):
            cluster.wait_serving()
            progress(writers)
            leader = cluster.leader()
            admin = re.search(r"AdminServer speaks HTTP on (\S+:\d+)", leader.words)[1]
            said = subprocess.run([BINARY, "handover", "--admin", admin], capture_output=True, text=True)
            expect(cluster.leader() is not leader and f"Server {cluster.leader().sid} leads now" in said.stdout, f"handover: {said}")
    return verdict(f"{options.times} hand-overs", writers, options, 50)


def rolling(cluster, options):
    script = re.search(r"```sh\n(.*?)```", (servers.REPOSITORY / "deploy/manual/restart.md").read_text(), re.S)[1]
    # This test stands in for ssh and systemd.
    stand_in = 'ringkeeper() { "$BINARY" "$@" </dev/null >&2; }; ssh() { echo "$server"; read -r; }\n'
    by_address, count = {member.where: member for member in cluster.members}, 0
    with load(cluster) as writers:
        progress(writers)
        with subprocess.Popen(["bash", "-ec", stand_in + script, "roll", *by_address], env=os.environ | {"BINARY": str(BINARY)},
                              stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as shell:
            for line in shell.stdout:
                member, count = by_address[line.strip()], count + 1
                member.is_stopping = True
                member.stop()
                expect(member.process.returncode == 0, f"{member}: {member.last_words}")
                progress(writers)
                member.is_stopping = False
                member.launch()
                print(file=shell.stdin, flush=True)
        expect(shell.returncode == 0 and count == len(by_address), "the script of the manual has failed")
    return verdict(f"{count} restarts", writers, options, 100)


def drain(cluster, _):
    member, other = cluster.followers()[:2]
    clients = [member.connect(40000) for _ in range(200)]
    began, waiting = time.monotonic(), {client.link: client for client in clients}
    member.process.send_signal(signal.SIGTERM)
    while waiting:
        ended = select.select(list(waiting), [], [], 20)[0]
        expect(ended, f"{len(waiting)} clients are not sent away")
        for link in ended:
            del waiting[link]
    took = time.monotonic() - began
    expect(took > 0.8, f"200 clients at 200 a second were gone after {took:.2f} s")
    for client in clients:
        client.connect(other.address)
        client.close()
    member.process.wait(60)
    member.launch()
    return f"200 sessions drained in {took:.1f} s"


PARTS = {"handover": handover, "rolling": rolling, "drain": drain}


def main():
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("voters", type=kinds)
    parser.add_argument("--parts", type=lambda text: [PARTS[name] for name in text.split(",")], default=list(PARTS.values()))
    parser.add_argument("--times", type=int, default=6)
    parser.add_argument("--figures", action="store_true")
    options = parser.parse_args()
    options.figures |= FIGURES and set(options.voters) == {"ringkeeper"}
    servers.exit_on_signal()
    limit_seconds(600)
    # Segments of the default size: a hand-over may meet the filling of the next one.
    cluster, told = Cluster(options.voters, tick=2000 if options.figures else CALM_TICK, prealloc=65536), []
    for member in cluster.members:
        member.is_stopping = False
        if member.kind == "ringkeeper":
            member.settings = "admin.enableServer=true\nadmin.serverAddress=127.0.0.1\nadmin.serverPort=0\nringkeeper.drainPerSecond=200\n"
    with cluster:
        for part in options.parts:
            told.append(part(cluster, options))
            print(f"  {told[-1]}", flush=True)
            cluster.settle()
        cluster.check_trees()
    print(f"leaving: {'+'.join(options.voters)}: {'; '.join(told)}: passed")


if __name__ == "__main__":
    main()
