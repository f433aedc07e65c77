"""A member for aarch64 under qemu-user, beside native ones. The emulator keeps the host's memory order, and has no io_uring."""

import os
import re
import subprocess

import pytest
from fixture import Server, servers, wait_for

LIBRARIES = "/usr/aarch64-linux-gnu"
EMULATOR = ["qemu-aarch64", "-L", LIBRARIES, "-E", f"LD_LIBRARY_PATH={LIBRARIES}/lib"]
# The first test may wait for the compiler.
pytestmark = pytest.mark.timeout(600, func_only=True)


@pytest.fixture(scope="module")
def either_machine():
    binary = subprocess.check_output([servers.LIB / "aarch64.sh"], text=True).strip()

    class EitherMachine(Server):
        is_emulated = False

        def launch(self):
            return super().launch(words=[*EMULATOR, binary, "serve", self.cfg] if self.is_emulated else None)

    return EitherMachine


def start(cluster, emulated):
    for member in cluster.members:
        member.is_emulated = member.sid in emulated
    cluster.launch()
    cluster.settle(120)
    assert {it.sid for it in cluster.members if "qemu" in os.readlink(f"/proc/{it.process.pid}/exe")} == emulated


def elect(cluster, is_emulated):
    """Kills leaders until one of this machine leads."""
    for _ in range(12):
        leader = cluster.leader()
        if leader.is_emulated == is_emulated:
            return leader
        leader.kill()
        cluster.leader()
        leader.launch()
        cluster.settle(120)
    pytest.fail("the other machine won every election")


def write(member, parent):
    """Names beyond ASCII, since C's char is unsigned on aarch64. Values of many lengths, since each machine has its own checksum code."""
    values = {f"{parent}/größe-{number}": os.urandom(number * 7) for number in range(150)}
    values[f"{parent}/large"] = os.urandom(500_000)
    with member.connect(patience=120) as client:
        client.create(parent)
        for path, value in values.items():
            client.create(path, value)
    return values


def assert_has(member, values):
    with member.connect(patience=120) as client:
        client.sync("/")
        assert [path for path, value in values.items() if client.get(path)[0] != value] == []


def test_it_follows_and_leads_two_native_members_and_all_change_machines(ensemble, either_machine):
    cluster = ensemble(3, server=either_machine, start=False, settings="snapCount=100\n")
    start(cluster, emulated={3})
    values = {}
    for is_emulated in True, False:
        leader = elect(cluster, is_emulated)
        follower = next(it for it in cluster.members if it.is_emulated != is_emulated)
        values |= write(follower, f"/led-by-{leader.sid}")
        # The follower gets the whole tree from the other machine.
        follower.kill()
        follower.empty()
        follower.launch()
        cluster.check_same()
        assert cluster.leader() is leader
        assert_has(follower, values)

    tree = cluster.check_trees()
    for member in cluster.members:
        member.kill()
    start(cluster, emulated={1, 2})
    assert cluster.check_trees() == tree
    cluster.check_digests()


@pytest.mark.parametrize("writer, reader", [({1}, set()), (set(), {1})], ids=["from aarch64", "to aarch64"])
@pytest.mark.parametrize("has_snapshots", [False, True], ids=["journal", "snapshots"])
def test_data_open_on_the_other_machine_with_no_peer_to_repair_them(ensemble, either_machine, writer, reader, has_snapshots):
    cluster = ensemble(1, server=either_machine, start=False, settings="snapCount=50\n" * has_snapshots)
    server = cluster[1]
    start(cluster, emulated=writer)
    values = write(server, "/written")
    tree = cluster.check_trees()
    if has_snapshots:
        wait_for("a snapshot of some writes", lambda: re.search(r"snapshot written zxid=0x[1-9a-f]", server.words), 60)
    server.kill()
    start(cluster, emulated=reader)
    # An unreadable snapshot would be made up for by the journal.
    replayed = re.search(r"journal replayed transactions=(\d+)", server.words)
    assert (replayed is None or int(replayed[1]) < len(values)) == has_snapshots
    assert_has(server, values)
    assert cluster.check_trees() == tree
