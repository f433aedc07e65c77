"""Apache's data goes through `ringkeeper import` and `ringkeeper export`; Apache judges what comes out.

For each container of a snapshot (plain, gz, snappy when its jar is there): start Apache, fill it with every kind of
znode, kill it, import, export, start Apache on the export, compare every znode (data, stat, ACL) and resume the
session that owned the ephemerals. Then: exporting twice gives the same bytes, a damaged log is refused, a torn one cut.
"""

import shutil
import subprocess
import sys
import tempfile
import time
import traceback
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parent.parent / "lib"))

import servers  # noqa: E402
import wire  # noqa: E402
from client import Client  # noqa: E402

STARTED = time.monotonic()


def connect(server, earlier=None):
    """A new session, or that of the client `earlier`."""
    client = Client(None, 40000, patience=120, connect=False)
    if earlier:
        client.session, client.password = earlier.session, earlier.password
    client.connect(server.address, retry=False)
    return client


class Apache(servers.Server):
    jars = [f"/usr/share/java/{name}.jar" for name in ("snappy-java", "snappy")]

    def __init__(self, directory, compression=""):
        config = f"dataDir={directory}\ntickTime=2000\nadmin.enableServer=false\nsnapCount=120\npreAllocSize=64\n"
        flags = ["-Dzookeeper.extendedTypesEnabled=true", f"-Dzookeeper.snapshot.compression.method={compression}"]
        super().__init__("apache38", config, flags, name="convert")


def fill(client):
    """Every kind of transaction; several snapshots' worth."""
    def create(path, data, acl=wire.OPEN, flags=0, op=wire.CREATE):
        client.ask(op, path, wire.create(path, data, acl, flags))

    create("/plain", b"hello")
    create("/null", None)
    create("/empty", b"")
    create("/uni\u00e9", "\u00e9".encode())
    create("/big", bytes(range(256)) * 1000)
    create("/acl", b"a", [(31, "digest", "u:x"), (1, "world", "anyone")])
    create("/acl2", b"a", [(9, "world", "anyone"), (31, "ip", "127.0.0.1")])
    create("/container", b"c", flags=wire.CONTAINER, op=wire.CREATE_CONTAINER)
    create("/container/child", b"c")
    client.ask(wire.CREATE_TTL, "/ttl", wire.create_ttl("/ttl", b"t", ttl=3_600_000))
    create("/seq", b"")
    for number in range(300):
        create("/seq/n-", b"%d" % number, flags=2 if number % 4 else 3, op=wire.CREATE if number % 2 else wire.CREATE2)
        if number % 3 == 0:
            client.set("/plain", b"v%d" % number)
        if number % 5 == 0:
            client.call(wire.DELETE, wire.path_version("/nowhere"))
    for number in (1, 9, 17):
        client.delete("/seq/n-%010d" % number)
    client.ask(wire.SET_ACL, "/plain", wire.set_acl("/plain", [(15, "world", "anyone")]))
    create("/zookeeper/quota/seq", b"")
    create("/zookeeper/quota/seq/zookeeper_limits", b"count=1000,bytes=-1")
    create("/zookeeper/quota/seq/zookeeper_stats", b"count=0,bytes=0")
    client.multi((wire.CREATE, wire.create("/multi", b"m")), (wire.SET_DATA, wire.set_data("/empty", b"set")))
    client.call(wire.MULTI, wire.multi((wire.DELETE, wire.path_version("/multi")), (wire.CHECK, wire.path_version("/plain", 77))))


def run(binary, *arguments):
    return subprocess.run([binary, *map(str, arguments)], capture_output=True, text=True, timeout=120)


def must_run(binary, *arguments):
    done = run(binary, *arguments)
    assert done.returncode == 0, (arguments, done.stdout, done.stderr)
    return done.stdout + done.stderr


def compare(before, after):
    assert before.keys() == after.keys(), before.keys() ^ after.keys()
    # A quota's usage is counted anew by whoever loads it; its text is not kept by transactions.
    wrong = [path for path in before if before[path] != after[path] and not path.endswith("zookeeper_stats")]
    assert not wrong, [(path, before[path], after[path]) for path in wrong[:3]]


def exported(directory):
    files = sorted((directory / "version-2").iterdir())
    assert len(files) == 1, files
    return files[0]


def round_trip(binary, base, compression):
    apache, data, out = base / "apache", base / "data", base / "out"
    for directory in (apache, out):
        directory.mkdir(parents=True)
    with Apache(apache, compression) as server:
        other = connect(server)
        other.create("/gone", b"", flags=1)
        other.ask(wire.CLOSE_SESSION, "", b"")
        client = connect(server)
        fill(client)
        before = client.walk(skip=())
    assert "/gone" not in before and len(before) > 300
    suffix = f".{compression}" if compression else ""
    names = [path.name for path in (apache / "version-2").iterdir()]
    assert sum(name.startswith("snapshot.") and name.endswith(suffix) for name in names) >= 2, names
    must_run(binary, "import", apache, "--data-dir", data)
    again = run(binary, "import", apache, "--data-dir", data)
    assert again.returncode != 0 and "holds data already" in again.stderr + again.stdout, again
    must_run(binary, "export", "--extended-types-enabled", "--data-dir", data, out)
    with Apache(out) as server:
        resumed = connect(server, client)
        compare(before, resumed.walk(skip=()))
        # A log to damage: several records, all behind the snapshot, and fewer than the half of snapCount at which the next may begin.
        for number in range(10):
            resumed.create(f"/tail{number}", b"x")
    return apache, data, out, len(before)


def stable(binary, base, apache, data):
    """Two exports agree to the byte, also through another import; snapshots need their logs."""
    one, two, again = base / "one", base / "two", base / "again"
    must_run(binary, "export", "--extended-types-enabled", "--data-dir", data, one)
    must_run(binary, "import", one, "--data-dir", again)
    must_run(binary, "export", "--extended-types-enabled", "--data-dir", again, two)
    assert exported(one).name == exported(two).name
    assert exported(one).read_bytes() == exported(two).read_bytes(), "an export changes what it carries"
    shutil.copytree(apache, base / "snapshots", ignore=shutil.ignore_patterns("log.*"))
    for named, why in ([], "--apache-log-dir"), (["--apache-log-dir", base / "typo"], "typo"):
        done = run(binary, "import", base / "snapshots", *named, "--data-dir", base / "apart")
        assert done.returncode != 0 and why in done.stderr, done
    must_run(binary, "import", base / "snapshots", "--apache-log-dir", apache, "--data-dir", base / "apart")


def strict(binary, base, apache):
    """Damage is refused, a torn tail cut. The newest log must have two records or more, and no snapshot may reach its last."""
    logs = sorted((apache / "version-2").glob("log.*"), key=lambda path: int(path.suffix[1:], 16))
    log = logs[-1]
    content = log.read_bytes()
    end = len(content.rstrip(b"\0"))
    damaged = bytearray(content)
    damaged[16 + 12 + 40] ^= 1
    log.write_bytes(damaged)
    done = run(binary, "import", apache, "--data-dir", base / "damaged")
    assert done.returncode != 0 and str(log) in done.stdout + done.stderr, done
    assert "offset" in done.stdout + done.stderr, done
    log.write_bytes(content[:end - 7] + b"\0" * 7 + content[end:])
    note = must_run(binary, "import", apache, "--data-dir", base / "torn")
    assert "torn record" in note, note
    log.write_bytes(content)


def main():
    binary = sys.argv[1]
    base = Path(tempfile.mkdtemp(prefix="ringkeeper-convert-"))
    kinds = ["", "gz"]
    passed = failed = skipped = 0
    if any(Path(jar).exists() for jar in Apache.jars):
        kinds.append("snappy")
    else:
        skipped += 1
        print("SKIPPED: convert snappy: Debian's libsnappy-java is not installed")
    try:
        for kind in kinds:
            apache, data, out, count = round_trip(binary, base / (kind or "plain"), kind)
            print(f"{kind or 'plain'}: {count} znodes came back as they went", flush=True)
            passed += 1
            if not kind:
                stable(binary, base, apache, data)
                passed += 1
                strict(binary, base, out)
                passed += 1
    except (Exception, SystemExit):
        traceback.print_exc()
        failed += 1
    finally:
        shutil.rmtree(base, ignore_errors=True)
    print(f"convert: {passed} passed, {failed} failed, {skipped} skipped; {time.monotonic() - STARTED:.0f} s")
    return failed


sys.exit(main())
