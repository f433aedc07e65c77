"""A stock ClickHouse on three members. It must get the same results with Keeper's flags and without them.

ClickHouse comes from PyPI's `chdb-core` (900 MB) into $RINGKEEPER_CACHE, unless CHDB_PYTHON names a Python that has it.
"""

import contextlib
import json
import os
import subprocess

import pytest
import servers
import wire
from member import expect, wait_for

ROWS, ROW_BYTES = 200_000, 500
SESSION = """
import json, sys
from chdb.session import Session
session = Session(sys.argv[1])
for query in sys.stdin:
    try:
        print(json.dumps(str(session.query(query, "TSV")).strip()), flush=True)
    except Exception as error:
        print(json.dumps(f"failed: {error}"), flush=True)
"""


def python():
    if given := os.environ.get("CHDB_PYTHON"):
        return given
    servers.install("chdb")
    return servers.CACHE / "chdb/bin/python"


@contextlib.contextmanager
def clickhouse(cluster, settings):
    """A function that runs a query and checks its result."""
    nodes = "".join(f"<node><host>{it.host}</host><port>{it.client_port}</port></node>" for it in cluster.followers())
    (config := cluster.directory / "clickhouse.xml").write_text(
        f"<clickhouse><zookeeper>{nodes}{settings}<operation_timeout_ms>120000</operation_timeout_ms></zookeeper>"
        "<keeper_map_path_prefix>/clickhouse/maps</keeper_map_path_prefix></clickhouse>")
    command = [python(), "-c", SESSION, f"file:{cluster.directory}/clickhouse?config-file={config}"]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, preexec_fn=servers.die_with_parent) as process:
        def ask(query, *due):
            print(query, file=process.stdin, flush=True)
            told = json.loads(process.stdout.readline())
            expect(told.split() == [str(it) for it in due], f"{query}: {told}")

        yield ask


def counted(cluster, key):
    return sum(int(member.monitor()[f"zk_{key}"]) for member in cluster.awake())


def large_map(ask):
    ask("CREATE TABLE map (key UInt32, value String) ENGINE = KeeperMap('/map') PRIMARY KEY key")
    # An insert is one multi, which must fit into jute.maxbuffer, as on ZooKeeper.
    for first in range(0, ROWS, 1000):
        ask(f"INSERT INTO map SELECT number, leftPad(toString(number), {ROW_BYTES}, '0') FROM numbers({first}, 1000)")
    for settings in "max_threads=4", "max_threads=1", f"max_threads=1, max_block_size={ROWS}":
        ask("SELECT uniqExact(key), sum(length(value)), countIf(toUInt32(value) != key) FROM map "
            f"SETTINGS keeper_max_retries=0, {settings}", ROWS, ROWS * ROW_BYTES, 0)
    ask(f"SELECT count() FROM map WHERE key IN (SELECT number FROM numbers({ROWS - 50_000}, 100000))", 50_000)


@pytest.mark.system
@pytest.mark.parametrize(("has_flags", "has_wide_xids"), [(True, False), (True, True), (False, False)])
def test_it_works_below_a_locked_root(ensemble, has_flags, has_wide_xids):
    cluster = ensemble(3, settings="" if has_flags else "ringkeeper.withholdKeeperFlags=all\n")
    wait_for("the flags", lambda: all(f"try_remove\t{has_flags:d}" in member.word("ftfl") for member in cluster.members), 10)
    with cluster[1].connect() as client:
        client.create("/clickhouse")
        client.create("/digest-probe")  # For check_same.
        client.ask(wire.SET_ACL, "/", wire.set_acl("/", [(wire.READ, "world", "anyone")]))
    with clickhouse(cluster, "<use_xid_64>true</use_xid_64>" * has_wide_xids) as ask:
        large_map(ask)
        (leader := cluster.leader()).kill()
        ask("ALTER TABLE map DELETE WHERE key < 900")
        ask("SELECT count(), min(key) FROM map", ROWS - 900, 900)
        ask("SELECT value FROM system.events WHERE event = 'ZooKeeperInit'", 1)
        # Without flags this function creates each ancestor of its znode, which a locked root refuses.
        if has_flags:
            ask("SELECT max(generateSerialID('serial')) FROM numbers(5)", 4)
        ask("DROP TABLE map SYNC")
        ask("CREATE TABLE parts (key UInt32) ENGINE = ReplicatedMergeTree('/clickhouse/tables/parts', 'one') ORDER BY key")
        ask("SELECT total_replicas FROM system.replicas", 1)
        ask("DROP TABLE parts SYNC")
    for op in "create_if_not_exists", "remove_recursive", "multi_read":
        expect(bool(counted(cluster, f"op_count_{op}")) == has_flags, f"ClickHouse uses {op} just if it is announced")
    expect(bool(counted(cluster, "xid64_connection_count")) == has_wide_xids, "64-bit xids")
    with cluster.leader().connect() as client:
        expect(not client.exists("/clickhouse/maps/map/data") and not client.exists("/clickhouse/tables/parts"), "the tables are gone")
    leader.launch()
    cluster.check_same()
