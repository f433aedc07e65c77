"""ClickHouse overwrites the rows of a KeeperMap, and reads them back. Prints the lines that applications.py describes."""

import os
import select
import sys
import tempfile
import time
from pathlib import Path

from chdb.session import Session

ROWS = 100
folder = Path(tempfile.mkdtemp(prefix="clickhouse-", dir=Path.cwd()))
nodes = "".join("<node><host>{}</host><port>{}</port><secure>1</secure></node>".format(*it.split(":")) for it in sys.argv[1].split(","))
(folder / "config.xml").write_text(
    f"<clickhouse><zookeeper>{nodes}<root>/app</root><identity>clickhouse:rehearsal</identity></zookeeper>"
    "<keeper_map_path_prefix>/maps</keeper_map_path_prefix><openSSL><client><certificateFile>deployed/app.pem</certificateFile>"
    "<privateKeyFile>deployed/app.pem</privateKeyFile><caConfig>deployed/authority.pem</caConfig>"
    "<loadDefaultCAFile>false</loadDefaultCAFile></client></openSSL></clickhouse>")
session = Session(f"file:{folder}/data?config-file={folder}/config.xml")

while not select.select([sys.stdin], [], [], 1)[0]:
    stamp = time.monotonic_ns()
    try:
        session.query("CREATE TABLE IF NOT EXISTS map (key UInt32, stamp UInt64) ENGINE = KeeperMap('/rows') PRIMARY KEY key")
        session.query(f"INSERT INTO map SELECT number, {stamp} FROM numbers({ROWS})")
        count = int(str(session.query(f"SELECT count() FROM map WHERE stamp = {stamp}", "TSV")))
        print(f"worked {stamp / 1e9}" if count == ROWS else f"read {count} of the {ROWS} rows that it wrote", flush=True)
    except RuntimeError as error:
        # Each lost connection costs ClickHouse its session and can fail a query.
        print(error, file=sys.stderr)
os._exit(0)
