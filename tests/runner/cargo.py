"""Builds the server, and the Rust tests that steps run.

They are built at once and then run directly: `cargo test` would wait for the lock of a linter that runs beside it.
"""

import json
import subprocess
from collections.abc import Iterable
from dataclasses import dataclass
from pathlib import Path


@dataclass(frozen=True)
class Built:
    tests: dict[str, list[str]]
    """The programs of each test."""
    programs: dict[str, str]
    """The server and the examples."""


def target_directory() -> Path:
    return Path(json.loads(subprocess.check_output(["cargo", "metadata", "--no-deps", "--format-version", "1"]))["target_directory"])


def command(verb: str, *words: str) -> list[str]:
    return ["cargo", verb, "--profile", "test", "--locked", "--workspace", *words]


def second_tier(*selection: str, filters: Iterable[str] = ()) -> list[str]:
    return command("test", "--config", "tests/runner/checked.toml", *selection, "--", "--include-ignored", *filters)


def build_command(tests: Iterable[str]) -> list[str]:
    """The example makes cargo choose the features that tests need, so that no package is built in two ways."""
    words = ["--keep-going", "--message-format=json-render-diagnostics", "--bins", "--examples"]
    for test in sorted(tests):
        words += ["--test", test]
    return command("build", *words, "--config", "tests/runner/optimized.toml")


def lto_command() -> list[str]:
    return ["cargo", "build", "--profile", "lto", "--locked", "--package", "ringkeeper",
            "--message-format=json-render-diagnostics"]


def set_aside(program: Path) -> str:
    """`cargo test` would replace the program with an unoptimized one."""
    kept = program.parent / "tested" / program.name
    kept.parent.mkdir(exist_ok=True)
    kept.unlink(missing_ok=True)
    kept.hardlink_to(program)
    return str(kept)


def built(output: str) -> Built:
    """What a build has made, even if a part of it failed."""
    found = Built({}, {})
    for line in output.splitlines():
        if line.startswith('{"reason":"compiler-artifact"') and (artifact := json.loads(line))["executable"]:
            target, program = artifact["target"], artifact["executable"]
            if target["kind"] == ["test"]:
                found.tests.setdefault(target["name"], []).append(program)
            else:
                found.programs[target["name"]] = set_aside(Path(program))
    return found
