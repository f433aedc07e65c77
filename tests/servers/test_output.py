"""Commands whose output cannot be written: the reader of a pipe has gone, or the disk is full."""

import os
import re
import subprocess
from pathlib import Path

import pytest
from desk import SUPER, Desk
from fixture import servers

SIGPIPE = 141


@pytest.fixture
def desk(ensemble):
    desk = Desk(made := ensemble(1, start=False))
    made.__enter__()
    desk.variables |= SUPER
    desk.run("shell", "create", "-p", "/app/a", "first")
    return desk


def run(desk, line, **streams):
    return subprocess.run([servers.ringkeeper_binary(), *line.split()], env=os.environ | desk.variables, cwd=desk.ensemble.directory,
                          text=True, timeout=60, preexec_fn=servers.die_with_parent, **streams)


def unread(desk, line, script=""):
    """The exit code of a command whose standard output and standard error are a pipe without a reader."""
    reader, writer = os.pipe()
    os.close(reader)
    with os.fdopen(writer, "wb") as pipe:
        return run(desk, line, input=script, stdout=pipe, stderr=pipe).returncode


def test_every_command_ends_with_its_own_code_in_a_closed_pipe(ensemble):
    desk = Desk(three := ensemble(3, start=False))
    server = three.__enter__()[1]
    desk.variables |= SUPER
    with server.connect() as client:
        session = client.create("/owned", flags=1)[1].owner
        assert unread(desk, f"end-session {session:#x} --now") == 0
    running = {
        "--help": 0, "help start": 0, "explain": 0, "completions bash": 0, "cert tls localhost": 0, "super-user password": 0,
        f"profile set one --server {server.where}": 0, "profile list": 0, f"check-config {server.cfg}": 0, f"tune {server.cfg}": 0,
        "status --wait 30s": 0, f"health {server.cfg}": 0, "slow": 0, "member list": 0, "ok-to-stop 1": 0, "rejoin 1": 0,
        "shell touch /a": 0, "shell rm /a": 0, "undo /a --yes": 0, "backup save saved": 0, "backup verify saved": 0,
        f"bench --server {server.where} --duration 100ms --warmup 0s": 0, "handover": 0,
        "shell ls /": SIGPIPE, "shell cp -r /a json:-": SIGPIPE, "history /a": SIGPIPE, "access refusals": SIGPIPE,
        "backup save -": 1, "backup cat saved": 1, f"serve {server.cfg}": 3,
        # Without --help these two would act on the host.
        "adopt --help": 0, "container --help": 0,
    }
    stopped = [f"inspect {server.cfg}", f"purge {server.cfg}", f"recover {server.cfg} --lost 2,3",
               f"export --data-dir {server.data} apache", "import --data-dir imported apache", f"detach {server.cfg}"]
    assert {line: unread(desk, line) for line in running} == running
    for member in three.members:
        member.stop()
    assert {line: unread(desk, line) for line in stopped} == dict.fromkeys(stopped, 0)
    assert "/a" in desk.run("inspect", three.directory / "imported", "--znodes", "/a")
    commands = set(re.findall(r"^  ([a-z][a-z-]+)  ", desk.run("--help"), re.M))
    assert commands == {line.split()[0] for line in [*running, *stopped, "end-session"]} - {"--help"}


def test_changes_are_finished_without_a_reader(desk):
    assert unread(desk, "backup save saved") == 0
    assert unread(desk, "shell cp -r /app json:copy") == 0
    for line in "undo /app", "backup restore saved --path /app", "shell cp -r json:copy /app", "backup restore saved":
        assert unread(desk, "shell rm -r /app --yes") == 0
        desk.run("shell", "stat", "/app", code=3)
        assert unread(desk, f"{line} --yes") == 0, line
        assert desk.run("shell", "cat", "/app/a") == "first", line


def test_a_script_runs_to_its_end_without_a_reader(desk):
    assert unread(desk, "shell", "create /one\nls /\nhelp\ncreate /two last\n") == 0
    assert desk.run("shell", "cat", "/two") == "last"


def test_streams_end_without_a_reader(desk):
    assert unread(desk, "shell tail /app/a") == SIGPIPE
    assert unread(desk, "shell", "ls /\nacl /\n" * 100) == SIGPIPE
    assert unread(desk, "shell", "tail /app/a\n") == SIGPIPE
    assert unread(desk, "shell", "cp -r /app json:-\nrm -r /app --yes\n") == SIGPIPE
    assert desk.run("shell", "cat", "/app/a") == "first"


def test_a_full_disk_is_reported_once(desk):
    cfg = desk.ensemble[1].cfg
    failing = ["--help", "help start", "completions bash", f"check-config {cfg}", f"inspect {cfg}", "status", "backup save -"]
    with Path("/dev/full").open("wb") as full:
        for line, code in (dict.fromkeys(failing, 1) | {"shell ls /": 9}).items():
            done = run(desk, line, stdout=full, stderr=subprocess.PIPE)
            assert (done.returncode, done.stderr.count("No space left")) == (code, 1), f"{line}: {done.stderr}"
        desk.ensemble[1].stop()
        assert run(desk, f"purge {cfg}", stdout=full).returncode == 0, "a purge is the remedy for a full disk"
