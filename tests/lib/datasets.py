"""Named sizes of data for tests. Each is made once, in $RINGKEEPER_CACHE, and copied.

    empty   no files
    small   the shape of `real`, with a hundredth of each count
    real    /tables/tN/part-N: 200,000 znodes, grown side by side; /queue: 100,000 children; /values: 100 of 1 MB;
            /acls: 10,000 znodes, each with its own ACL
    million the znodes of `million()`: ClickHouse's parts, wide queues, Dubbo's providers, and the large states of Pinot and Solr

The znodes are in the journal, so a ringkeeper creates them in the order in which they grew.
"""

import fcntl
import hashlib
import itertools
import random
import shutil
import subprocess
from pathlib import Path

import servers

DIVISORS = {"small": 100, "real": 1}
SIZES = [*DIVISORS, "million"]


def million():
    """Path and value of each znode, parents first. No path begins with that of a sibling."""
    dice = random.Random(1)
    yield "/data", b""
    for database in range(8):
        yield (parent := f"/data/clickhouse-{database}"), b""
        tables = [f"{parent}/{dice.randbytes(18).hex()}-replica-parts" for _ in range(100)]
        yield from ((table, b"") for table in tables)
        for part, table in itertools.product(range(1000), tables):
            yield f"{table}/20260101_{part:014}_{part:014}_00", dice.randbytes(97 * (dice.random() > 0.43))
    for queue in range(3):
        yield f"/data/queue-{queue}", b""
        yield from ((f"/data/queue-{queue}/e{number:010}", b"entry") for number in range(50_000))
    yield "/data/dubbo", b""
    for service in range(1000):
        yield (parent := f"/data/dubbo/service-{service:04}"), b""
        yield from ((f"{parent}/dubbo%3A%2F%2F{dice.randbytes(dice.randrange(143, 218)).hex()}", b"") for _ in range(48))
    yield "/data/states", b""
    yield from ((f"/data/states/{number:03}.json", dice.randbytes(700_000 if number < 10 else 10_000)) for number in range(200))


def batches(znodes):
    """Each fits into one request."""
    batch, size = [], 0
    for path, value in znodes:
        batch.append((path, value))
        if (size := size + len(path) + len(value) + 100) > 250_000:
            yield batch
            batch, size = [], 0
    if batch:
        yield batch


def grow(client, size):
    from client import wire

    if size == "million":
        for batch in batches(million()):
            client.multi(*((wire.CREATE, wire.create(*znode)) for znode in batch))
        return
    divisor = DIVISORS[size]
    dice, tables = random.Random(1), 200 // divisor
    znodes = itertools.chain(
        ((f"/{name}",) for name in ("tables", "queue", "values", "acls")),
        ((f"/tables/t{table}",) for table in range(tables)),
        ((f"/tables/t{table}/part-{part}", dice.randbytes(dice.randrange(200))) for part in range(1000) for table in range(tables)),
        ((f"/queue/entry-{number:010}", b"entry") for number in range(100_000 // divisor)),
        ((f"/acls/a{number}", b"", [*wire.OPEN, (wire.READ, "digest", f"user{number}:hash")]) for number in range(10_000 // divisor)))
    while batch := list(itertools.islice(znodes, 1000)):
        client.multi(*((wire.CREATE, wire.create(*znode)) for znode in batch))
    for number in range(100 // divisor):
        client.create(f"/values/v{number}", dice.randbytes(1_000_000))


def make(size, folder):
    from fixture import Ensemble

    with Ensemble(1, prealloc=8192) as ensemble:
        server = ensemble[1]
        with server.connect(patience=120) as client:
            grow(client, size)
        server.stop()
        subprocess.run([servers.ringkeeper_binary(), "export", "--data-dir", server.data, folder], check=True, stdout=subprocess.DEVNULL)
        shutil.move(server.data / "ringkeeper", folder)


def copy(size, kind, data):
    """Gives the data directory of a server of this kind the files of this size."""
    if size == "empty":
        return
    if size not in SIZES:
        raise ValueError(f"there is no size {size}: choose empty, {', '.join(SIZES)}")
    recipe = Path(__file__).read_bytes() + subprocess.check_output([servers.ringkeeper_binary(), "--version"])
    folder = servers.CACHE / "datasets" / f"{size}-{hashlib.sha256(recipe).hexdigest()[:12]}"
    folder.parent.mkdir(parents=True, exist_ok=True)
    with folder.with_suffix(".lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not folder.exists():
            shutil.rmtree(draft := folder.with_suffix(".draft"), ignore_errors=True)
            make(size, draft)
            draft.rename(folder)
    name = "ringkeeper" if kind == "ringkeeper" else "version-2"
    shutil.copytree(folder / name, data / name)
