#!/usr/bin/env tests/python
"""Times the commands, and the HTTP routes that change nothing, on a small and a large subtree, near and 40 ms away. Prints a table."""

import argparse
import re
import subprocess
import tempfile
import time
import types
from pathlib import Path

import subtrees
from desk import SUPER, Desk, http
from fixture import Ensemble, servers
from relay import Relay

COMMANDS = [
    "shell ls /t", "shell ls -l /t", "shell cat /t", "shell stat /t", "shell put /t value", "shell touch /t", "shell tree /t",
    "shell find /t --name *7", "shell grep -l x /t", "shell du /t", "shell acl -r /t", "shell acl -r -y /t world:anyone:cdrwa",
    "shell quota set /t --znodes 9000000", "shell quota list", "shell quota rm /t", "shell watchers -r /t", "shell whoami",
    "shell word mntr", "shell lock /lock -- true", "shell cp -r /t json:{0}/t.json", "shell cp -r json:{0}/t.json /u", "shell diff /t /u",
    "shell sync -y /t /u", "shell cp -r /t /v", "shell mv -y /v /w", "shell rm -r -y /w", "shell rm -r -y /u", "history -r /u",
    "undo /u --to {1} --yes", "shell diff /t --at {1}", "shell rm -r -y /u", "status", "slow", "backup save {0}/b.snap",
    "backup verify {0}/b.snap", "backup restore {0}/b.snap --path /t --yes", "backup restore {0}/b.snap --yes",
]
# These routes change something, or answer only after a wait.
SKIPPED_ROUTES = re.compile("reset|set_trace|shed|restore|follow")


def routes(member):
    source = "".join(it.read_text() for crate in ("http", "console") for it in (servers.REPOSITORY / "src" / crate).rglob("*.rs"))
    found = re.findall(r'(?:\.route\(|on_every_port\(|admin\(\s*"\w+",)\s*"(/[^"{]*)"', source)
    found += re.findall('href="(.*?)"', http(member, "/commands")[1].decode())
    return sorted(it for it in set(found) if not SKIPPED_ROUTES.search(it))


def last_zxid(member):
    return re.search(r"Zxid: (\w+)", servers.four_letter_word(member.client_port, "srvr").decode())[1]


def timed(work, *arguments, **options):
    began = time.monotonic()
    result = work(*arguments, **options)
    return result, (time.monotonic() - began) * 1000


def measure(shape, count, delay):
    """Milliseconds, by command or route."""
    desk, rows = Desk(one := Ensemble(1, tick=2000, prealloc=65536, settings="enforceQuota=true\n")), {}
    with one, tempfile.TemporaryDirectory() as folder:
        member = one[1]
        with member.connect() as client:
            subtrees.fill(client, subtrees.paths(shape, count))
        ports = member.client_port, int(member.admin.partition(":")[2])
        server, admin = (Relay(port, delay=delay).address if delay else f"127.0.0.1:{port}" for port in ports)
        variables = SUPER | {"RINGKEEPER_SERVER": server, "RINGKEEPER_ADMIN": admin}
        caller = types.SimpleNamespace(admin=admin, data=Path(member.data))
        for route in routes(member):
            (status, _), ms = timed(http, caller, f"{route}?path=/t&text=absent&subtree=true&at={last_zxid(member)}")
            rows |= {f"GET {route}": ms} if status == 200 else {}
        moment = None
        for command in COMMANDS:
            moment = last_zxid(member) if command.startswith("shell mv") else moment
            process = desk.spawn(*command.format(folder, moment).split(), env=variables)
            said, rows[command.format("DIR", "ZXID")] = timed(subprocess.Popen.communicate, process)
            assert process.returncode in (0, 1), f"{command}: {said[0][-500:]}"
    return rows


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--shape", choices=subtrees.SHAPES, default="bushy")
    parser.add_argument("--znodes", type=int, default=20_000, help="the large size; the small one is a hundredth of it")
    options = parser.parse_args()
    columns = {f"{count:,} znodes, {name}": measure(options.shape, count, delay)
               for count in (options.znodes // 100, options.znodes) for name, delay in (("near", 0), ("40 ms", 0.04))}
    print(f"| ms | {' | '.join(columns)} |\n|---|{'--:|' * len(columns)}")
    last = list(columns.values())[-1]
    for name in sorted(last, key=last.get, reverse=True):
        print(f"| `{name}` | {' | '.join(format(rows.get(name, 0), ',.0f') for rows in columns.values())} |")


main()
