#!/usr/bin/env tests/python
"""Lists the names that a release offers, from its binary and its sources. The tests in this folder hold later builds to the lists.

    RINGKEEPER_BIN=BINARY tests/guards/interface/record.py CHECKOUT tests/guards/interface/v0_8_0

The new folder replaces that of the release before. Name it in mod.rs.
"""

import contextlib
import html
import http.client
import re
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path

import servers

# As served.rs has them.
SETTINGS = "tickTime=500\n4lw.commands.whitelist=*\nadmin.serverAddress=127.0.0.1\n"


def printed(*words: str) -> str:
    return subprocess.run([servers.ringkeeper_binary(), *words], capture_output=True, text=True, check=True).stdout


def commands(path: list[str]) -> Iterator[str]:
    """A command with the arguments that it takes, then each of its flags, then the commands below it."""
    text = printed(*path, "-h")
    entries = re.split(r"\n(?= {2,6}[-<\[])|\n\n", text)
    arguments = [entry for entry in entries if re.match(r"  [<\[]", entry)]
    shapes = [("required" if entry[2] == "<" else "optional") + "..." * bool(re.match(r"  [<\[][^ ]*\.\.\.", entry)) for entry in arguments]
    yield f"{' '.join(path)}\t\t{' '.join([*shapes, *choices(' '.join(arguments))])}"
    for entry in entries:
        if flag := re.match(r" +(?:(-\w),? ?)?(--[\w-]+)?( \[?<)?", entry) if entry.lstrip().startswith("-") else None:
            variables = [f"${name}" for name in re.findall(r"\[env: (\w+)=", entry)]
            short = [flag[1]] if flag[1] and flag[2] else []
            traits = ["value" if flag[3] else "switch", *short, *variables, *choices(entry)]
            yield f"{' '.join(path)}\t{flag[2] or flag[1]}\t{' '.join(traits)}"
    listed = text.partition("\nCommands:\n")[2].partition("\n\n")[0] if path else text.partition("\nOptions:\n")[0]
    for line in re.findall(r"^  \w.*", listed, re.M):
        for name in [line.split()[0], *re.findall(r"\[alias(?:es)?: (\w+)]", line)]:
            if name != "help" or not path:
                yield from commands([*path, name])


def choices(entry: str) -> list[str]:
    return [f"={name}" for names in re.findall(r"\[possible values: ([^]]*)]", entry) for name in names.split(", ")]


def rows(page: str) -> Iterator[list[str]]:
    for row in re.findall(r"<tr>(<td>.*)</tr>", page):
        yield [html.unescape(re.sub("<[^>]*>", "", cell)) for cell in re.findall("<td>(.*?)</td>", row)]


def settings(page: str) -> Iterator[str]:
    for effect, chapter in zip(["honoured", "honoured", "accepted", "refused"], page.split("<h2")[1:], strict=True):
        yield from (f"{name}\t{effect}\t{flag}" for name, _, _, flag in rows(chapter))


def ask(port: int, method: str, path: str) -> tuple[int, str]:
    with contextlib.closing(http.client.HTTPConnection("127.0.0.1", port, timeout=60)) as link:
        link.request(method, path)
        answer = link.getresponse()
        return answer.status, answer.read().decode(errors="replace")


def routes(page: str, source: Path, port: int) -> Iterator[str]:
    """With the status that a standalone server gives to a request without arguments, body or login."""
    found = [(method.split(",")[0], path) for paths, _, method in rows(page) for path in paths.split(", ")]
    console = re.findall(r'\.route\("([^"]+)", (get|post)\(', (source / "src/console/lib.rs").read_text())
    found += [("GET", "/commands"), *((method.upper(), path.replace("{*name}", "app.js")) for path, method in console)]
    yield from (f"{method}\t{path}\t{ask(port, method, path)[0]}" for method, path in found)


def measures(server: servers.Server, admin: int) -> dict[str, set[str]]:
    """The names that the word `mntr` and Prometheus' page have, under the server's role."""
    role = servers.four_letter_word(server.port, "srvr").decode().split("Mode: ")[1].split()[0]
    names = {line.split("\t")[0] for line in servers.four_letter_word(server.port, "mntr").decode().splitlines()}
    return {role: names | set(re.findall(r"^# TYPE (\S+)", ask(admin, "GET", "/metrics")[1], re.M))}


def measures_of_members() -> dict[str, set[str]]:
    ports, admins = servers.unused_ports(4), servers.unused_ports(2)
    members = f"server.1=127.0.0.1:{ports[0]}:{ports[1]}\nserver.2=127.0.0.1:{ports[2]}:{ports[3]}\n"
    with tempfile.TemporaryDirectory() as one, tempfile.TemporaryDirectory() as two:
        started = []
        for sid, folder in enumerate([one, two], 1):
            Path(folder, "myid").write_text(f"{sid}\n")
            more = f"dataDir={folder}\ninitLimit=240\nsyncLimit=120\nringkeeper.console=off\nadmin.serverPort={admins[sid - 1]}\n"
            started.append(servers.Server("ringkeeper", SETTINGS + more + members))
        with started[0], started[1]:
            return measures(started[0], admins[0]) | measures(started[1], admins[1])


def roles(name: str, told: dict[str, set[str]]) -> str:
    """Those that tell a name when idle. Some metrics need TLS, a quota or a client."""
    return " ".join(role for role in sorted(told) if name in told[role])


def scripts(source: Path) -> Iterator[str]:
    """The commands that the binary has under the names of Apache's scripts."""
    shell = source / "src/tools/shell"
    yield from (f"zkCli.sh\t{name}" for name in re.findall(r'^    row\("(\w+)"', (shell / "zkcli/commands.rs").read_text(), re.M))
    yield from (f"zkServer.sh\t{name}" for name in re.findall(r'^        "([\w-]+)" =>', (shell / "zkserver.rs").read_text(), re.M))


def main(source: Path, folder: Path) -> None:
    with tempfile.TemporaryDirectory() as manual:
        printed("help", "--write", manual)
        pages = {page.stem: page.read_text() for page in Path(manual, "html").iterdir()}
    (port,) = servers.unused_ports(1)
    with servers.Server("ringkeeper", f"{SETTINGS}admin.serverPort={port}\n") as server:
        while ask(port, "GET", "/readyz")[0] != 200:
            time.sleep(0.1)
        told = measures(server, port) | measures_of_members()
        lists = {
            "commands": list(commands([])),
            "scripts": list(scripts(source)),
            "settings": list(settings(pages["settings"])),
            "variables": [f"{name}\t{setting}" for names, setting, _ in rows(pages["variables"]) for name in names.split(", ")],
            "words": re.findall(r'Word::\w+ => "(\w{4})"', (source / "src/state/words/mod.rs").read_text())
            + re.findall(r'KeeperWord::\w+, "(\w{4})"', (source / "src/state/words/keeper.rs").read_text()),
            "metrics": [f"{name}\t{kind}\t{roles(name, told)}" for name, _, kind in rows(pages["metrics"])],
            "mntr": [f"{name}\t{roles(name, told)}" for name in sorted(set().union(*told.values())) if name.startswith("zk_")],
            "routes": list(routes(pages["paths"], source, port)),
        }
    folder.mkdir()
    for name, lines in lists.items():
        (folder / f"{name}.tsv").write_text("".join(f"{line.rstrip()}\n" for line in lines))
        print(f"{name}: {len(lines)}")


if __name__ == "__main__":
    if len(sys.argv) != 3:
        sys.exit(__doc__)
    main(Path(sys.argv[1]), Path(sys.argv[2]))
