"""Closed segments of the journal are packed: on real servers, with kill -9 meanwhile, and with damage."""

import os
import shutil
import signal
import time
from collections.abc import Callable
from pathlib import Path

import pytest
from common import BINARY, expect, run, scratch, servers, until

from client import Client

SEGMENT_BYTES = 8 << 20
CLOSED = 3
OFF = "ringkeeper.packJournal=false\n"
# Of a create of 100 bytes at such a path as here: checksum and length 12, header 32, body 152, digest 12, end 1.
APACHE_BYTES = 209
# What the server has written without packing, and has packed; the values that it has acknowledged.
PLAIN, PACKED = scratch(), scratch()
VALUES: dict[str, bytes] = {}


def start(data: Path, more: str = "") -> servers.Server:
    return servers.Server("ringkeeper", f"dataDir={data}\npreAllocSize={SEGMENT_BYTES >> 10}\nadmin.enableServer=false\n{more}")


def connect(server: servers.Server) -> Client:
    return Client(("127.0.0.1", server.port), 40000, patience=120)


def segment(data: Path, number: int) -> Path:
    return data / f"ringkeeper/journal.{number:016x}"


def is_packed(data: Path, number: int) -> bool:
    return segment(data, number).stat().st_size < SEGMENT_BYTES


def is_written(data: Path, number: int) -> bool:
    if not segment(data, number).exists():
        return False
    with segment(data, number).open("rb") as file:
        return any(file.read(8))


def copy(data: Path) -> Path:
    return Path(shutil.copytree(data, scratch(), dirs_exist_ok=True))


def fill(client: Client, data: Path, closed: int) -> dict[str, bytes]:
    """Lone writes of values that no compression would help, until so many segments are closed."""
    values = {}
    while not is_written(data, closed + 1):
        for value in (os.urandom(100) for _ in range(20)):
            values[client.create("/n", value, flags=2)[0]] = value
    return values


def has_all(server: servers.Server, values: dict[str, bytes]) -> None:
    with connect(server) as client:
        found = client.walk("/", ["/zookeeper"])
    lost = [path for path, value in values.items() if path not in found or found[path][0] != value]
    expect(values and not lost, f"{len(lost)} of {len(values)} acknowledged writes are lost")


def wait_until_packed(data: Path, numbers: range = range(1, CLOSED + 1)) -> None:
    until("packed segments", lambda: all(is_packed(data, number) for number in numbers))


def refusal(data: Path) -> str:
    server = start(data)
    code, log = server.process.wait(120), server.log.read_text()
    server.stop()
    expect(code == 3 and "the journal is damaged" in log, f"exit code {code}:\n{log}")
    return str(log)


def flip(file: Path, at: int) -> None:
    content = bytearray(file.read_bytes())
    content[at] ^= 1
    file.write_bytes(content)


@pytest.fixture(scope="module", autouse=True)
def journals() -> None:
    with start(PLAIN, f"{OFF}forceSync=no\n") as server, connect(server) as client:
        VALUES.update(fill(client, PLAIN, CLOSED))
    shutil.copytree(PLAIN, PACKED, dirs_exist_ok=True)
    with start(PACKED):
        wait_until_packed(PACKED)


def test_segments_of_earlier_runs_are_packed() -> None:
    expect(not any(is_packed(PLAIN, number) for number in range(1, CLOSED + 1)), "it packs though it is told not to")
    expect(not is_packed(PACKED, CLOSED + 1), "the open segment is packed")
    listed = [run(BINARY, "inspect", "--values", segment(data, 2)) for data in (PLAIN, PACKED)]
    expect(listed[0] == listed[1], "inspect shows other transactions")
    each = segment(PACKED, 2).stat().st_size / len(listed[1].splitlines())
    expect(100 < each <= 2 * APACHE_BYTES, f"a write takes {each:.0f} bytes")
    run(BINARY, "export", "--data-dir", PACKED, exported := scratch())
    expect(list(VALUES.values())[0] in next(exported.glob("version-2/snapshot.*")).read_bytes(), "export has not read the journal")
    print(f"{each:.0f} bytes a write")


def test_a_kill_while_packing_loses_nothing() -> None:
    """Each kill comes a little later after the packer has begun a file."""
    data, interrupted = copy(PLAIN), 0
    unfinished = [data / f"ringkeeper/.tmp-{segment(data, number).name}" for number in range(1, CLOSED + 1)]
    for delay_ms in (0, 0, 1, 2, 4, 8, 16, 32):
        # The oldest is the last to be packed.
        if is_packed(data, 1):
            shutil.copy(segment(PLAIN, 1), segment(data, 1))
        server, began = start(data), time.time_ns()
        while not is_packed(data, 1) and not any(has_changed(file, began) for file in unfinished):
            expect(server.process.poll() is None and time.time_ns() < began + 120e9, server.log.read_text())
            time.sleep(0.0005)
        time.sleep(delay_ms / 1000)
        server.kill(signal.SIGKILL)
        server.stop()
        interrupted += any(has_changed(file, began) for file in unfinished)
        run(BINARY, "inspect", data)
    expect(interrupted, "no kill has met the packer at work")
    with start(data) as server:
        has_all(server, VALUES)
        wait_until_packed(data)
    expect(not any(file.exists() for file in unfinished), "an unfinished file is left")
    print(f"{interrupted} of 8 kills left an unfinished file")


def has_changed(file: Path, since_ns: int) -> bool:
    try:
        return file.stat().st_ctime_ns >= since_ns
    except FileNotFoundError:
        return False


def test_a_segment_is_packed_while_clients_write() -> None:
    data = copy(PACKED)
    with start(data) as server, connect(server) as client:
        values = VALUES | fill(client, data, CLOSED + 1)
        wait_until_packed(data, range(CLOSED + 1, CLOSED + 2))
    with start(data) as server:
        has_all(server, values)


def test_the_file_that_packing_frees_is_written_again() -> None:
    """The kill comes while the rest of that file still has the batches of its former life."""
    data, values = scratch(), {}
    with start(data) as server, connect(server) as client:
        values |= fill(client, data, 0)
        # It keeps the number of the inode from being given to a new file, and does not count as a reader.
        first = os.open(segment(data, 1), os.O_PATH)
        values |= fill(client, data, 1)
        wait_until_packed(data, range(1, 2))
        until("the spare", lambda: list(data.glob("ringkeeper/.tmp-spare.*")))
        while not segment(data, 4).exists():
            value = os.urandom(100)
            values[client.create("/n", value, flags=2)[0]] = value
        expect(os.fstat(first).st_ino == segment(data, 3).stat().st_ino, "the third segment is a new file")
        os.close(first)
        server.kill(signal.SIGKILL)
    run(BINARY, "inspect", data)
    with start(data) as server:
        has_all(server, values)


def test_a_damaged_packed_segment_stops_the_start() -> None:
    harms: list[tuple[Callable[[Path], object], str]] = [
        (lambda file: flip(file, 20), "no valid header"),
        (lambda file: flip(file, 100_000), "in the frame"),
        (lambda file: flip(file, -3), "an index that fails"),
        (lambda file: os.truncate(file, 8192), "has 8192 of its"),
        (lambda file: os.truncate(file, 0), "has 0 bytes"),
    ]
    data = copy(PACKED)
    for harm, words in harms:
        harm(file := segment(data, 2))
        expect(words in (log := refusal(data)) and file.name in log, log)
        expect(words in (said := run(BINARY, "inspect", data, fails=True)), said)
        expect(words in (said := run(BINARY, "inspect", file, fails=True)), said)
        shutil.copy(segment(PACKED, 2), file)


def test_a_damaged_segment_is_left_as_it_is() -> None:
    data = copy(PLAIN)
    # A start does not read what a snapshot has.
    with start(data, f"{OFF}snapCount=2\n") as server, connect(server) as client:
        until("a snapshot", lambda: client.create("/s", flags=2) and len(list(data.glob("ringkeeper/snapshot.*"))) > 1)
    flip(segment(data, 2), 5 * 4096 + 30)
    damaged = segment(data, 2).read_bytes()
    with start(data) as server:
        wait_until_packed(data, range(1, CLOSED + 1, 2))
        until("the warning", lambda: "RK2121" in server.log.read_text())
        has_all(server, VALUES)
    expect(segment(data, 2).read_bytes() == damaged, "the damaged file has changed")


def test_a_journal_that_ends_in_a_packed_segment_goes_on() -> None:
    """The operator has given up the lost end, as the message about has-journal advises."""
    data = copy(PACKED)
    for file in (data / "ringkeeper/has-journal", segment(data, CLOSED + 1), segment(data, CLOSED + 2)):
        file.unlink(missing_ok=True)
    with start(data) as server, connect(server) as client:
        client.create("/later", b"later")
    with start(data) as server:
        has_all(server, dict(list(VALUES.items())[:2000]) | {"/later": b"later"})


def test_packed_segments_are_read_when_packing_is_off() -> None:
    with start(copy(PACKED), OFF) as server:
        has_all(server, VALUES)
