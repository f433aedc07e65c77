#!/usr/bin/env python3
"""A real ClickHouse on three members: it takes up the flags, and the members count its use of Keeper's operations.

    tests/soak/clickhouse.py

ClickHouse comes from PyPI's `chdb-core` (900 MB) into $RINGKEEPER_CACHE, unless CHDB_PYTHON names a Python that has it.
"""

import json
import os
import subprocess
import sys
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parent.parent / "ensemble"))

from cluster import CALM_TICK, Cluster, servers  # noqa: E402
from member import expect, wait_for  # noqa: E402
from skips import tell  # noqa: E402

VERSION = "26.11.1"
SESSION = """
import sys
from chdb.session import Session
session = Session(sys.argv[1])
for query in sys.stdin:
    try:
        print(repr(str(session.query(query, "TSV")).strip()), flush=True)
    except Exception as error:
        print(repr(f"failed: {error}"), flush=True)
"""


def python() -> str:
    if given := os.environ.get("CHDB_PYTHON"):
        return given
    if not (venv := servers.CACHE / f"chdb-{VERSION}").exists():
        subprocess.run([sys.executable, "-m", "venv", venv], check=True)
    subprocess.run([venv / "bin/pip", "install", "-q", f"chdb-core=={VERSION}"], check=True)
    return str(venv / "bin/python")


def counted(cluster: Cluster) -> dict[str, int]:
    names = ("filtered_list check_not_exists create_if_not_exists remove_recursive check_stat try_remove "
             "list_with_data list_recursive multi_read")
    told = [member.monitor() for member in cluster.awake()]
    keys = [*(f"op_count_{name}" for name in names.split()), "xid64_connection_count"]
    return {key: sum(int(it[f"zk_{key}"]) for it in told) for key in keys}


def visit(cluster: Cluster, name: str, settings: str) -> None:
    nodes = "".join(f"<node><host>{it.host}</host><port>{it.client_port}</port></node>" for it in cluster.followers())
    (config := cluster.directory / f"{name}.xml").write_text(
        f"<clickhouse><zookeeper>{nodes}{settings}<sessions_path>/sessions/{name}</sessions_path></zookeeper>"
        "<keeper_map_path_prefix>/maps</keeper_map_path_prefix><allow_zookeeper_write>1</allow_zookeeper_write></clickhouse>")
    command = [python(), "-c", SESSION, f"file:{cluster.directory}/{name}?config-file={config}"]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as clickhouse:
        def ask(query: str, due: str | None = None) -> str:
            print(query, file=clickhouse.stdin, flush=True)
            told = clickhouse.stdout.readline().strip()[1:-1]
            expect(told == due if due is not None else not told.startswith("failed"), f"{query}: {told}")
            return told

        print(f"{name}: ClickHouse {ask('SELECT version()')}")
        if ask("EXISTS TABLE system.zookeeper") == "1":
            for value in "first", "second":
                ask(f"INSERT INTO system.zookeeper (name, path, value) VALUES ('leaf', '/{name}/a/b', '{value}')")
                ask(f"SELECT value FROM system.zookeeper WHERE path = '/{name}/a/b'", value)
            print(" ", ask("SELECT enabled_feature_flags FROM system.zookeeper_connection"))
        else:
            tell("INSERT INTO system.zookeeper", "this build of ClickHouse does not attach the table")
        ask(f"CREATE TABLE map (key UInt32, value String) ENGINE = KeeperMap('/{name}') PRIMARY KEY key")
        ask("INSERT INTO map SELECT number, toString(number) FROM numbers(1000)")
        leader = cluster.leader()
        leader.kill()
        ask("ALTER TABLE map DELETE WHERE key >= 100")
        ask("SELECT count(), sum(key) FROM map", r"100\t4950")
        ask("SELECT value FROM system.events WHERE event = 'ZooKeeperInit'", "1")
        ask(f"SELECT max(generateSerialID('{name}')) FROM numbers(5)", "4")
        ask("DROP TABLE map SYNC")
        ask(f"CREATE TABLE parts (key UInt32) ENGINE = ReplicatedMergeTree('/tables/{name}', 'one') ORDER BY key")
        ask("SELECT total_replicas FROM system.replicas", "1")
        ask("DROP TABLE parts SYNC")
        clickhouse.stdin.close()
    counts = counted(cluster)
    print(" ", json.dumps(counts))
    expect(all(counts[f"op_count_{op}"] for op in ("create_if_not_exists", "remove_recursive", "multi_read")), "it uses what is announced")
    expect(counts["xid64_connection_count"] or not settings, "it has 64-bit xids")
    leader.launch()
    cluster.check_same()


def main() -> None:
    servers.exit_on_signal()
    with Cluster(["ringkeeper"] * 3, tick=CALM_TICK) as cluster:
        wait_for("the flags", lambda: all("try_remove\t1" in member.word("ftfl") for member in cluster.members), 10)
        visit(cluster, "plain", "")
        visit(cluster, "wide", "<use_xid_64>true</use_xid_64>")
    print("clickhouse: 2 passed, 0 failed")


if __name__ == "__main__":
    main()
