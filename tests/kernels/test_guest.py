"""Linux 5.10 with 8 CPUs on two nodes: where the threads run, what `tune` says, the system calls of sends, and power cuts."""

import itertools
import random
import re
import threading

import pytest
from guest import Guest, wait_for

from client import Client

CONFIGURATION = "dataDir=/data/zk clientPort=2181 tickTime=20000 maxClientCnxns=0 preAllocSize=1024 snapCount=300"


def configure(guest, more=""):
    guest.run(f"printf '%s\\n' {CONFIGURATION} {more} >/zoo.cfg")


def serve(guest, before=""):
    guest.run(f": >/log; {before} ringkeeper serve /zoo.cfg >>/log 2>&1 &")
    return guest.run("until grep -q 'serving clients' /log || ! kill -0 $!; do sleep 0.2; done; sleep 0.5; cat /log")


def threads_and_stop(guest):
    """The CPUs of the executors and of the journal, and those that the other threads have."""
    text = guest.run("grep -hE '^(Name|Cpus_allowed_list)' /proc/$!/task/*/status; kill $!; wait $!")
    cpus = dict(re.findall(r"Name:\t([^@\n]+).*\n.*\t(.*)", text))
    return {name: cpus.pop(name) for name in list(cpus) if re.fullmatch(r"replica.*|shard\d|journal", name)}, set(cpus.values())


def test_threads_stay_on_one_node_and_tune_moves_them_to_the_card(tmp_path):
    with Guest(tmp_path) as guest:
        configure(guest)
        serve(guest)
        assert threads_and_stop(guest) == ({"replica": "0", "shard0": "1", "shard1": "2", "shard2": "3", "journal": "0-3"}, {"1-3"})
        print(advice := guest.run("ringkeeper tune /zoo.cfg | tee /advice; cat /advice >>/zoo.cfg"))
        serve(guest)
        assert threads_and_stop(guest) == ({"replica": "4", "shard0": "5", "shard1": "6", "shard2": "7", "journal": "4-7"}, {"5-7"})

        # The guest has no systemd, so the test runs what the printed unit and sysctl.d file contain.
        commands = re.compile(r"#     (?:ExecStart=-/bin/sh -c '(.*)'|((?:kernel|net)\..*))")
        assert "Linux 5.10" in advice and "smp_affinity_list" in advice and "numa_balancing=0" in advice
        for script, setting in commands.findall(advice):
            guest.run(script.replace("$$", "$") or f"sysctl -w {setting}")
        assert not commands.findall(guest.run("ringkeeper tune /zoo.cfg"))

        guest.run("cd /sys/fs/cgroup; echo +cpu >cgroup.subtree_control; mkdir a; echo 150000 100000 >a/cpu.max; echo $$ >a/cgroup.procs")
        configure(guest)
        serve(guest)
        assert threads_and_stop(guest) == ({"replica+shard0": "0-7", "shard1": "0-7", "journal": "0-7"}, {"0-7"})


def test_a_search_tries_both_nodes_and_returns(tmp_path):
    with Guest(tmp_path) as guest:
        configure(guest)
        serve(guest)
        said = guest.run("ringkeeper tune --search --yes --duration 50ms --admin 127.0.0.1:8080 --connect-timeout 60s 2>&1")
        assert re.search(r"round \d+ of .* replica on CPU 4, 3 shards on CPUs 5-7", said) and "RK1301" not in guest.run("cat /log")
        assert threads_and_stop(guest) == ({"replica": "0", "shard0": "1", "shard1": "2", "shard2": "3", "journal": "0-3"}, {"1-3"})


def test_the_journal_keeps_off_the_cpus_that_isolation_leaves_to_interrupts(tmp_path):
    with Guest(tmp_path, boot="isolcpus=1-3") as guest:
        configure(guest, "ringkeeper.replicationCpu=1 ringkeeper.shardCpus=2-3")
        serve(guest, "taskset 0xf")
        assert threads_and_stop(guest) == ({"replica": "1", "shard0": "2", "shard1": "3", "journal": "1"}, {"0"})


def test_the_replies_of_a_turn_are_sent_with_one_call(tmp_path):
    calls = {}
    with Guest(tmp_path) as guest:
        for engine in "epoll", "auto":
            configure(guest, f"ringkeeper.engine={engine} ringkeeper.shards=1")
            assert ("only sends the replies" in serve(guest)) == (engine == "auto")
            guest.run("server=$!; strace -q -f -c -o /calls -p $server &")
            guest.run("ringkeeper bench -q --cpu 7 --workload read -c 64 --keys 10 --warmup 0 --duration 5s --beside silent-reader"
                      " || { cat /log; false; }")
            table = guest.run("kill -INT $!; wait $!; kill $server; wait $server; cat /calls")
            counts = {row[-1]: int(row[3]) for row in map(str.split, table.splitlines()) if len(row) > 4 and row[3].isdigit()}
            calls[engine] = (counts.get("sendto", 0) + counts.get("io_uring_enter", 0)) / counts["recvfrom"]
    print(f"calls that send, for each that receives: {calls}")
    assert calls["auto"] < calls["epoll"] / 3


def write_until_cut(guest, acknowledged):
    wanted = len(acknowledged) + random.randint(100, 500)

    def cut():
        wait_for("enough writes", lambda: len(acknowledged) >= wanted, 600)
        guest.cut_power()

    client = Client(guest.address, 400_000, patience=200)
    threading.Thread(target=cut, daemon=True).start()
    with pytest.raises(ConnectionError):
        for path in (f"/{wanted}-{number}" for number in itertools.count()):
            client.create(path, path.encode())
            acknowledged.append(path)
    assert len(acknowledged) >= wanted


# Without syncs writes must be lost. Otherwise the cut would prove nothing.
@pytest.mark.parametrize(("syncs", "cuts"), [("yes", 3), ("no", 2)])
def test_a_power_cut_loses_no_synced_write(tmp_path, syncs, cuts):
    acknowledged, is_whole = [], True
    for cut in range(cuts + 1):
        with Guest(tmp_path) as guest:
            configure(guest, f"forceSync={syncs}")
            if is_whole := "serving clients" in (log := serve(guest)):
                with Client(guest.address, 400_000, patience=200) as client:
                    is_whole = all(client.exists(path) and client.get(path)[0] == path.encode() for path in acknowledged)
            if not is_whole or cut == cuts:
                break
            write_until_cut(guest, acknowledged)
    print(f"{len(acknowledged)} acknowledged writes, {cut} cuts, all there: {is_whole}")
    assert acknowledged and is_whole == (syncs == "yes"), log
