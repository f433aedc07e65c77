"""Finds and builds the programs of the Rust tests.

They are built at once and then run directly: `cargo test` would wait for the lock of a linter that runs beside it.
"""

import json
import os
import subprocess
from collections.abc import Iterable
from dataclasses import dataclass
from pathlib import Path

PROFILE = os.environ.get("RINGKEEPER_PROFILE", "checked")
# The tests inside the crates and the binary.
UNIT = "unit"


@dataclass(frozen=True)
class Workspace:
    target: Path
    tests: list[str]
    """The names of all tests/NAME.rs and tests/NAME/main.rs."""


@dataclass(frozen=True)
class Built:
    tests: dict[str, list[str]]
    """The programs of each test, and of UNIT."""
    programs: dict[str, str]
    """The server and the examples."""


def workspace() -> Workspace:
    metadata = json.loads(subprocess.check_output(["cargo", "metadata", "--no-deps", "--format-version", "1"]))
    targets = [target for package in metadata["packages"] for target in package["targets"]]
    return Workspace(Path(metadata["target_directory"]), sorted({target["name"] for target in targets if target["kind"] == ["test"]}))


def command(verb: str, *words: str) -> list[str]:
    return ["cargo", verb, "--profile", PROFILE, "--locked", "--workspace", *words]


def build_command(tests: Iterable[str], *, optimized: bool) -> list[str]:
    """The example makes cargo choose the features that tests need, so that no package is built in two ways."""
    words = ["--keep-going", "--message-format=json-render-diagnostics", "--bins", "--examples"]
    for test in sorted(tests):
        words += ["--tests"] if test == UNIT else ["--test", test]
    return command("build", *words, *(["--config", "tests/runner/optimized.toml"] if optimized else []))


def lto_command() -> list[str]:
    return ["cargo", "build", "--profile", "lto", "--locked", "--no-default-features", "--message-format=json-render-diagnostics"]


def built(output: str) -> Built:
    """What a build has made, even if a part of it failed."""
    found = Built({}, {})
    for line in output.splitlines():
        if line.startswith('{"reason":"compiler-artifact"') and (artifact := json.loads(line))["executable"]:
            target, program = artifact["target"], artifact["executable"]
            if target["kind"] == ["test"]:
                found.tests.setdefault(target["name"], []).append(program)
            elif artifact["profile"]["test"]:
                found.tests.setdefault(UNIT, []).append(program)
            else:
                found.programs[target["name"]] = program
    return found
