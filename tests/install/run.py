#!/usr/bin/env python3
"""Judges what an operator installs: the manual, the release's files, the image, the chart, and the way from Apache.

    tests/install/run.py [PART[:WORDS] ...]

A part is a file of this folder; WORDS choose among its checks. `packages`, `kubernetes`, `publishing`, `interrupted`, `finishing`,
`runbooks` and `cross` run only if they are named, as tests/soak/install.sh and `nightly` do.
All runs in namespaces of its own, so that nothing is left behind.
"""

import contextlib
import importlib
import os
import sys

import released
from common import REPOSITORY, judge, namespaces, run, servers, skips, with_tools

PARTS = ["reference", "manual", "transcripts", "chart", "chart_access", "chart_placement", "release", "image", "volumes", "moving"]


def checks():
    for argument in sys.argv[1:] or PARTS:
        part, _, words = argument.partition(":")
        yield from ((f"{part}: {name}", check) for name, check in importlib.import_module(part).checks() if words in name)


servers.use_venv()
if namespaces.are_entered():
    run("mount", "-t", "tmpfs", "tmpfs", "/run")
    os.environ["TMPDIR"] = "/run"  # Images and roots are copied often, and nothing here judges a disk.
else:
    skips.need_for_step("install", "installing", "debian", "jars39", "sasl")
    run("cargo", "fetch", "--locked", cwd=REPOSITORY)
    if any(argument.startswith("kubernetes") for argument in sys.argv[1:]):
        skips.need_for_step("install", "kubernetes")
        os.environ["RINGKEEPER_OLD_BIN"] = released.binary(released.LAST)
    if any(argument.startswith("publishing") for argument in sys.argv[1:]):
        skips.need_for_step("install", "kubernetes", "publishing", "aarch64")
    if any(argument.startswith(("cross", "publishing")) for argument in sys.argv[1:]):
        with contextlib.suppress(skips.Skipped):  # Each check that needs the binary tells its own skip.
            skips.need("aarch64")
            os.environ["RINGKEEPER_AARCH64_BIN"] = run(servers.LIB / "aarch64.sh", timeout=7200).strip()
    namespaces.enter()
with_tools()
judge("install", checks())
