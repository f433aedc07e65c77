#!/usr/bin/env python3
"""Lints the Python, shell, JavaScript and workflow files that exempt.txt does not name, and checks the types of those that are no tests.

    tests/runner/lint.py [python] [shell] [javascript] [workflows]
"""

import os
import re
import subprocess
import sys
from collections.abc import Callable, Iterator
from pathlib import Path

HERE = Path(__file__).resolve().parent
CACHE = Path(os.environ.get("RINGKEEPER_CACHE", Path.home() / ".cache/ringkeeper"))
INSTALLER = HERE.parent / "lib/apache.sh"
# The installer's exit code if it would need root.
NEEDS_ROOT = 3
ESLINT_CONFIG = HERE / "eslint.config.cjs"

SUFFIXES = {".py": "python", ".pyi": "python", ".sh": "shell", ".bash": "shell",
            ".js": "javascript", ".mjs": "javascript", ".cjs": "javascript"}
INTERPRETERS = {rb"python[\d.]*": "python", rb"(ba|da)?sh": "shell", rb"node": "javascript"}

Check = tuple[str, bool]


def language(file: Path) -> str | None:
    if file.parent == Path(".github/workflows") and file.suffix in (".yml", ".yaml"):
        return "workflows"
    if file.suffix in SUFFIXES:
        return SUFFIXES[file.suffix]
    with file.open("rb") as content:
        first = content.readline(200)
    return next((name for program, name in INTERPRETERS.items() if re.match(rb"#!.*[/ ]" + program + rb"\s", first)), None)


def new_files() -> list[Path]:
    """Of the repository in the current folder, also those that are not added yet."""
    exempt = set((HERE / "exempt.txt").read_text().splitlines())
    listed = subprocess.run(["git", "ls-files", "-z", "--cached", "--others", "--exclude-standard"], check=True, stdout=subprocess.PIPE)
    names = {os.fsdecode(name) for name in listed.stdout.split(b"\0")}
    return [Path(name) for name in sorted(names - exempt) if Path(name).is_file()]


def is_source(file: Path) -> bool:
    """Tests are what lies in tests/ and benches/, apart from the runner and the programs that record a release."""
    if file.parts[0] not in ("tests", "benches"):
        return True
    return file.parts[1] in ("runner", "guards") and not file.name.startswith("test_")


def passes(*words: str | Path) -> bool:
    places = {"NODE_PATH": str(CACHE / "node/node_modules"), "MYPYPATH": str(HERE.parent / "lib")}
    return subprocess.run(words, env=os.environ | places).returncode == 0


def python(files: list[Path]) -> Iterator[Check]:
    programs = CACHE / "venv/bin"
    yield "ruff", passes(programs / "ruff", "check", "--no-cache", "--config", HERE.parent.parent / ".ruff.toml", *files)
    # Scripts find their neighbours by name, and two folders may each have a run.py.
    sources = list(filter(is_source, files))
    for folder in sorted({file.parent for file in sources}):
        yield f"mypy {folder}", passes(programs / "mypy", "--strict", "--allow-untyped-calls", "--follow-imports=silent",
                                       "--scripts-are-modules", "--cache-dir", CACHE / "mypy",
                                       *(file for file in sources if file.parent == folder))


def shell(files: list[Path]) -> Iterator[Check]:
    yield "shellcheck", passes("shellcheck", "--external-sources", *files)


def javascript(files: list[Path]) -> Iterator[Check]:
    programs = CACHE / "node/node_modules/.bin"
    yield "eslint", passes(programs / "eslint", "--max-warnings", "0", "--config", ESLINT_CONFIG, *files)
    if sources := [str(file) for file in files if is_source(file)]:
        done = subprocess.run([programs / "tsc", "--allowJs", "--checkJs", "--strict", "--noEmit", "--pretty", "false", "--skipLibCheck",
                               "--target", "es2022", "--module", "preserve", "--typeRoots", CACHE / "node/node_modules/@types",
                               "--types", "node", *sources], stdout=subprocess.PIPE, text=True)
        # tsc follows imports into exempt files, and cannot be told to keep quiet about those.
        found = re.findall(r"^((?:(\S.*?)\(\d+,\d+\): )?error TS.*(?:\n .*)*)", done.stdout, re.M)
        errors = [error for error, file in found if not file or file in sources]
        print(*errors, sep="\n", flush=True)
        yield "tsc", not errors and (done.returncode == 0 or bool(found))


def workflows(files: list[Path]) -> Iterator[Check]:
    yield "actionlint", passes(CACHE / "actionlint/bin/actionlint", *files)


LINTERS: dict[str, Callable[[list[Path]], Iterator[Check]]] = {
    "python": python, "shell": shell, "javascript": javascript, "workflows": workflows}


def main(asked: list[str]) -> int:
    if unknown := set(asked) - set(LINTERS):
        sys.exit(f"there is no language {', '.join(unknown)}\n{__doc__}")
    if not Path(".git").exists():
        print("SKIPPED: linters: only a checkout of git tells which files are the project's")
        return 0
    new = {file: language(file) for file in new_files()}
    verdicts: list[bool] = []
    skipped = 0
    for name in asked or LINTERS:
        files = [file for file in new if new[file] == name]
        # Node is a large install. For its own configuration alone ESLint runs only if it is asked for.
        if not files or (not asked and [file.resolve() for file in files] == [ESLINT_CONFIG]):
            continue
        installed = subprocess.run([INSTALLER, f"lint_{name}"]).returncode
        if installed == NEEDS_ROOT:
            reason = "actionlint needs micromamba" if name == "workflows" else "only root on Debian 12 installs them"
            print(f"SKIPPED: linters of {name}: {reason}")
            skipped += 1
            continue
        for check, is_clean in LINTERS[name](files) if installed == 0 else [(f"installing the linters of {name}", False)]:
            print(f"{'ok' if is_clean else 'FAILED'}: {check}", flush=True)
            verdicts.append(is_clean)
    print(f"linters: {verdicts.count(True)} passed, {verdicts.count(False)} failed, {skipped} skipped")
    return int(False in verdicts)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
