"""Data that a restore has replaced stays on the disk until the operator asks for its removal."""

import os
import pty
import re
import subprocess
from pathlib import Path

import pytest
from desk import SUPER, Desk
from fixture import servers, wait_for


def directories(member):
    return sorted(member.data.glob("ringkeeper/replaced.*"))


def holds(directory: Path, value: bytes) -> bool:
    return any(value in file.read_bytes() for file in directory.glob("ringkeeper/*"))


def purge_at_terminal(member, answer: bytes) -> int:
    keyboard, terminal = pty.openpty()
    with open(keyboard, "wb", buffering=0) as typed, open(terminal, "rb") as read:
        typed.write(answer)
        return subprocess.run([servers.ringkeeper_binary(), "purge", member.cfg, "--set-aside"], stdin=read, check=False).returncode


@pytest.mark.parametrize("count", [1, 3])
def test_replaced_data_stays_until_it_is_purged_on_request(ensemble, tmp_path, count):
    settings = "autopurge.purgeInterval=1s\nringkeeper.historyHours=0\nsnapCount=10\nadmin.rateLimiterIntervalInMS=0\n"
    desk = Desk(made := ensemble(count, start=False, settings=settings))
    member = made.__enter__()[1]
    desk.run("backup", "save", tmp_path / "backup", env=SUPER)
    values = [os.urandom(16) for _ in range(3)]
    for number, value in enumerate(values, 1):
        with member.connect() as client:
            client.create("/only-copy", value)
        desk.run("backup", "restore", tmp_path / "backup", "--yes", env=SUPER)
        wait_for("the data is set aside", lambda number=number: member.words.count("RK2008") == number, 60)
        made.wait_serving()
    with member.connect() as client:
        oldest = min(member.data.glob("ringkeeper/snapshot.*"))
        wait_for("a periodic purge", lambda: client.set("/", b"") and not oldest.exists(), 60)
    kept = directories(member)
    assert [holds(directory, value) for directory, value in zip(kept, values, strict=True)] == [True] * 3

    wait_for("status names them", lambda: all(str(it) in desk.run("status", env=SUPER) for it in kept), 60)
    without_admin_port = desk.run("status", "--admin", f"127.0.0.1:{member.client_port}", "--connect-timeout", "1s")
    assert all(it.name in without_admin_port for it in kept)

    member.stop()
    assert all(f"Keeping {it}" in desk.run("purge", member.cfg) for it in kept)
    member.launch()
    made.wait_serving()
    assert directories(member) == kept
    refusal = desk.run("purge", member.cfg, "--set-aside", code=1)
    assert "add --yes" in refusal and all(str(it) in refusal for it in kept)
    assert "Would remove" in desk.run("purge", member.cfg, "--set-aside", "--dry-run")
    assert purge_at_terminal(member, b"\n") == 1 and directories(member) == kept
    if count == 1:
        assert purge_at_terminal(member, b"y\n") == 0
    else:
        assert "is running" in desk.run("purge", member.cfg, "--set-aside", "--yes")
    assert not directories(member)
    with member.connect() as client:
        client.create("/after")


def test_data_that_cannot_be_set_aside_is_not_replaced(ensemble, tmp_path):
    desk = Desk(one := ensemble(1, start=False))
    server = one.__enter__()[1]
    desk.run("backup", "save", tmp_path / "backup", env=SUPER)
    with server.connect() as client:
        client.create("/only-copy")
    # No name is left for the directory.
    for name in "replaced.fffffffffffffffe", "replaced.ffffffffffffffff":
        (server.data / "ringkeeper" / name).touch()
    desk.run("backup", "restore", tmp_path / "backup", "--yes", code=None, env=SUPER)
    wait_for("the server stops", lambda: not server.running, 60)
    assert "RK2003" in server.words
    wait_for("it serves", server.launch().serves, 60)
    with server.connect() as client:
        assert client.exists("/only-copy")


def test_a_repair_keeps_the_damaged_files_of_earlier_repairs(ensemble):
    three = ensemble(3)
    member, marks = three.followers()[0], [b"first damage", b"second damage", b"third damage"]
    for mark in marks:
        member.stop()
        for file in (member.data / "ringkeeper").glob("*.????????????????"):
            file.write_bytes(mark)
        wait_for("it is repaired", member.launch().serves, 60)
        wait_for("the files are renamed", lambda: "RK2108" in member.words, 60)
    assert {file.read_bytes() for file in member.data.glob("ringkeeper/snapshot.*.damaged")} == set(marks)
    wait_for("srvr names them", lambda: "Set aside: *.damaged" in member.word("srvr"), 60)
    # The leader has the same history, so nothing is asked.
    subprocess.run([servers.ringkeeper_binary(), "purge", member.cfg, "--set-aside"], stdin=subprocess.DEVNULL, check=True)
    assert not list(member.data.glob("ringkeeper/*.damaged"))


def test_without_hard_links_the_damaged_files_are_copied_before_the_repair(ensemble):
    three = ensemble(3)
    member = three.followers()[0]
    member.stop()
    files = list((member.data / "ringkeeper").glob("*.????????????????"))
    for file in files:
        file.write_bytes(b"damage")
    trace = member.directory / "trace"
    member.launch(["strace", "-fDqo", trace, "--seccomp-bpf", "-e", "trace=/link,/rename", "-e", "inject=linkat:error=EPERM"])
    wait_for("it is repaired", member.serves, 60)
    wait_for("the old names are gone", lambda: member.words.count("RK2108") == len(files), 60)
    assert set(member.data.glob("ringkeeper/*.damaged")) == {Path(f"{file}.damaged") for file in files}
    renamed_to = re.findall(r'rename\w*\(.*"[^"]*/([^"]*)"', trace.read_text())
    repair = next(at for at, name in enumerate(renamed_to) if re.fullmatch(r"snapshot\.\w+", name))
    assert {f"{file.name}.damaged" for file in files} <= set(renamed_to[:repair])


def test_replaced_data_is_not_exported_without_its_journal(ensemble, tmp_path):
    desk = Desk(one := ensemble(1, start=False))
    one[1].data_log = tmp_path / "log"
    server = one.__enter__()[1]
    desk.run("backup", "save", tmp_path / "backup", env=SUPER)
    with server.connect() as client:
        client.create("/only-copy")
    desk.run("backup", "restore", tmp_path / "backup", "--yes", env=SUPER)
    [aside] = directories(server)
    for words, code in (("export", "--data-dir", aside, tmp_path / "out"), 3), (("inspect", aside), 1):
        assert "--data-log-dir" in desk.run(*words, code=code)
    desk.run("export", "--data-dir", aside, "--data-log-dir", server.data_log / "ringkeeper" / aside.name, tmp_path / "out")
    assert "/only-copy" in desk.run("inspect", tmp_path / "out", "--znodes", "/")
