"""Porcupine, a third party's checker, judges histories of real members from times, requests and replies alone.

    tests/run porcupine

RINGKEEPER_PORCUPINE_SEED seeds the order of the faults and the clients' choices, but not the timing.
RINGKEEPER_PORCUPINE_BIN names the program in porcupine/, if it was built elsewhere than the step builds it.
"""

import contextlib
import json
import os
import random
import shutil
import subprocess
import time
from collections import Counter
from pathlib import Path

import pytest
import relay
from cluster import CALM_TICK, LONG_SESSIONS, servers
from isolated import Isolated
from member import Member
from porcupine_load import Load, Workload

SEED = int(os.environ.get("RINGKEEPER_PORCUPINE_SEED", "1"))
CHECKER = Path(os.environ.get("RINGKEEPER_PORCUPINE_BIN", servers.REPOSITORY / "target/porcupine/release/ringkeeper-porcupine"))
LOGS = servers.REPOSITORY / "target/test-logs"
THREE = ["ringkeeper"] * 3
SETTINGS = f"ringkeeper.shards=3\n{LONG_SESSIONS}"

LINEARIZABLE = [Workload(reads, znodes) for reads in ("sync", "linearizable") for znodes in (1, 3)]
PLAIN = [Workload("plain", znodes) for znodes in (1, 3)]
FAULTS = {
    "kill": lambda _, member: member.kill(),
    "stop": lambda _, member: member.stop(),
    "pause": lambda _, member: member.pause(),
    "partition": lambda cluster, member: cluster.cut_off(member),
    "cut-incoming": lambda cluster, member: cluster.cut_off(member, sends=True),
    "cut-outgoing": lambda cluster, member: cluster.cut_off(member, hears=True),
}
# For each history, in each phase: before, during and after the fault.
WRITES_PER_PHASE = 15
# For each workload, over all faults.
MINIMUM = Counter(read=1000, applied=500, bad_version=100, unknown=20, unknown_seen=5)

pytestmark = pytest.mark.isolated


@pytest.fixture(autouse=True)
def checker_is_built():
    assert CHECKER.exists(), f"{CHECKER} is missing; `tests/run porcupine` builds it"
    print(f"RINGKEEPER_PORCUPINE_SEED={SEED}")


def wait_for_writes(load: Load) -> None:
    """Until each workload has had enough writes that were sent from now on."""
    since, workloads = time.monotonic_ns(), {it.workload for it in load.sessions}

    def are_enough():
        applied = Counter(session.workload for session in load.sessions for it in session.records
                          if it.kind == "applied" and it.sent > since)
        return all(applied[workload] >= WRITES_PER_PHASE for workload in workloads)

    load.wait("every workload writes", are_enough)


def record(cluster: Isolated, load: Load, fault: str, victim: Member) -> None:
    """Runs the load before, during and after one fault."""
    # A read that was sent before the others went on may legally return the old value. So the victim's readers keep their
    # connections idle until it has certainly missed writes.
    late = [it for it in load.sessions if it.member is victim and not it.writes]
    with load.running():
        load.start([it for it in load.sessions if it not in late])
        wait_for_writes(load)
        FAULTS[fault](cluster, victim)
        began = time.monotonic_ns()
        wait_for_writes(load)
        load.start(late)
        load.wait("the victim answers plain reads", lambda: all(it.has("read", began) for it in late if it.workload in PLAIN))
        # Gives the victim time to answer the other reads too early.
        time.sleep(0.2)
        assert not any(it.has("applied", began) for it in load.sessions if it.member is victim), f"{victim} writes despite the {fault}"
        cluster.mend()
        if fault in ("kill", "stop"):
            victim.launch()
        mended = time.monotonic_ns()
        load.wait("every session reads again", lambda: all(it.has("read", mended) for it in load.sessions))
        wait_for_writes(load)
    assert all(member.running for member in cluster.members)


def expect_verdict(expected: str, load: Load, workload: Workload, directory: Path, name: str) -> None:
    """A search that times out is `undecided`, which no test expects."""
    path = directory / f"porcupine-{name}-{workload}.json"
    path.write_text(json.dumps(load.history(workload)))
    done = subprocess.run([CHECKER, path], capture_output=True, text=True)
    if done.stdout.strip() != expected:
        LOGS.mkdir(parents=True, exist_ok=True)
        kept = [shutil.copy(it, LOGS) for it in directory.glob(f"{path.stem}.*")]
        pytest.fail(f"{name}, {workload}: {(done.stdout + done.stderr).strip()}, not {expected}; see {kept}", pytrace=False)


def epoch(cluster: Isolated) -> int:
    return cluster.settle() >> 32


@pytest.mark.parametrize("early_commit", [False, True], ids=["without_early_commit", "early_commit"])
def test_histories_are_linearizable_through_faults(early_commit, tmp_path):
    if early_commit and not relay.TUN.exists():
        pytest.skip("this machine has no TUN device")
    choices = random.Random(f"{SEED} {early_commit}")
    rounds = [(fault, role) for fault in FAULTS for role in ("leader", "follower")]
    choices.shuffle(rounds)
    counts = {workload: Counter() for workload in LINEARIZABLE}
    settings = f"{SETTINGS}ringkeeper.leaderTimeoutMs=1000\nringkeeper.earlyCommit={str(early_commit).lower()}\n"
    # A follower commits early only if its leader is far enough.
    with (Isolated(THREE, tick=1000, init=30, sync=15, settings=settings) as cluster,
          relay.far(cluster, 2) if early_commit else contextlib.nullcontext()):
        for fault, role in rounds:
            name = f"{fault}-{role}{'-early' * early_commit}"
            load = Load(cluster, f"/{name}", LINEARIZABLE, choices)
            before = epoch(cluster)
            record(cluster, load, fault, cluster.leader() if role == "leader" else choices.choice(cluster.followers()))
            for workload in LINEARIZABLE:
                expect_verdict("linearizable", load, workload, tmp_path, name)
                counts[workload] += load.count(workload)
            after = epoch(cluster)
            assert role == "follower" or after > before, f"{name} caused no election"
            print(f"{name}: {sum(len(it.records) for it in load.sessions)} operations, epoch {before} to {after}")
    for workload, count in counts.items():
        print(f"{workload}: {dict(count)}")
        assert count >= MINIMUM, f"{workload} lacks {dict(MINIMUM - count)}"


def test_plain_reads_of_a_lagging_follower_are_rejected(tmp_path):
    """The follower answers while it is cut off, after writes that it cannot have. The long timeouts keep it serving meanwhile."""
    with Isolated(THREE, tick=CALM_TICK, settings=f"{SETTINGS}ringkeeper.leaderTimeoutMs=60000\n") as cluster:
        load = Load(cluster, "/control", [*PLAIN, *LINEARIZABLE], random.Random(SEED))
        record(cluster, load, "partition", cluster.followers()[0])
    for workload in PLAIN:
        expect_verdict("rejected", load, workload, tmp_path, "control")
    for workload in LINEARIZABLE:
        expect_verdict("linearizable", load, workload, tmp_path, "control")
