"""What an operator keeps outside a server: a backup file, a followed directory and a profile. How a release's are written, and judged."""

import contextlib
import json
import os
import re
import signal
import subprocess

from common import BINARY, expect, run, scratch, servers, until
from directories import PARTS, serving, session, tree, wire, write_every_kind

OWNER = 1 + wire.Stat.__slots__.index("owner")
VERSION = 1 + wire.Stat.__slots__.index("version")
PROFILE = {
    "server": "zk1:2281,zk2:2281", "admin": "zk1:8080,zk2:8080", "user": "é #1", "password-file": "/etc/passwd",
    "trust-store": "/etc/group", "key-store": "/etc/group", "key-store-password-file": "/etc/passwd",
}


@contextlib.contextmanager
def empty_server():
    """With the options that lead a command to it."""
    (port,) = servers.unused_ports(1)
    admin = f"admin.enableServer=true\nadmin.serverAddress=127.0.0.1\nadmin.serverPort={port}\nadmin.rateLimiterIntervalInMS=0\n"
    with serving({1: scratch()}, False, admin) as (server,):
        yield server, ["--server", f"127.0.0.1:{server.port}", "--admin", f"127.0.0.1:{port}"]


def lasting(server):
    """What a restore keeps: the value, zxids, times, version and ACL of each znode that no session owns."""
    with session(server) as client:
        return {path: [*it[:VERSION + 1], it[-1]] for path, it in tree(client).items() if not it[OWNER] and path.startswith(tuple(PARTS))}


def follow(folder, options, write):
    """Follows a server until the directory has the zxid that `write` returns."""
    with open(log := scratch() / "log", "w") as errors:
        follower = subprocess.Popen([BINARY, "backup", "save", "--follow", folder, *options], stderr=errors)
    try:
        until("the follower", lambda: "following" in log.read_text())
        check = [BINARY, "backup", "restore", folder, "--at", hex(write()), "--dry-run", *options]
        until("the last write", lambda: subprocess.run(check, capture_output=True).returncode == 0)
    finally:
        follower.send_signal(signal.SIGTERM)
        follower.wait()


def profile(folder, *words):
    return run(BINARY, "profile", *words, env=os.environ | {"XDG_CONFIG_HOME": str(folder / "config")}).replace(str(folder), "")


def record(file):
    expect(not file.exists(), f"{file} exists, and a release's data never change")
    folder = scratch()
    with empty_server() as (server, options):
        write_every_kind(server, PARTS[0])
        run(BINARY, "backup", "save", folder / "file", *options)
        facts = {"file": lasting(server), "label": re.search(r"identity=(\w+)", server.log.read_text())[1]}
        follow(folder / "followed", options, lambda: write_every_kind(server, PARTS[1]).set(PARTS[1], b"last").mzxid)
        facts["followed"] = lasting(server)
    profile(folder, "set", "prod", *(f"--{key}={value}" for key, value in PROFILE.items()))
    profile(folder, "use", "prod")
    (folder / "facts.json").write_text(json.dumps(facts | {"profile": profile(folder, "show")}))
    run("tar", "-cJf", file, "-C", folder, *sorted(os.listdir(folder)))


def unpacked(file):
    run("tar", "-xf", file, "-C", folder := scratch())
    return folder, json.loads((folder / "facts.json").read_text())


def restores_whole(file, kind):
    folder, facts = unpacked(file)
    verified = run(BINARY, "backup", "verify", folder / kind)
    expect(facts.get("label", "") in verified, f"the backup has lost its label: {verified}")
    with empty_server() as (server, options):
        run(BINARY, "backup", "restore", folder / kind, "--yes", *options)
        expect((found := lasting(server)) == facts[kind] and found, f"the tree was {facts[kind]} and is {found}")
    return f"{len(found)} znodes"


def profile_is_read(file):
    folder, facts = unpacked(file)
    shown = profile(folder, "show")
    expect(set(facts["profile"].splitlines()) <= set(shown.splitlines()) and all(it in shown for it in PROFILE.values()), shown)
