"""The files of a release: made as the manual says, twice, with the same bytes."""

import json
import os
from functools import cache

import manual
from common import BINARY, REPOSITORY, VERSION, expect, named, run, scratch


def build():
    folder = scratch()
    (folder / "deploy").symlink_to(REPOSITORY / "deploy")
    manual.follow(manual.of_test("building", __file__), cwd=folder)
    return folder / "dist"


dist = cache(build)


def only(pattern, folder=None):
    [file] = (folder or dist()).glob(pattern)
    return file


@cache
def image():
    if dist.cache_info().currsize:
        return only("*.oci.tar")
    run(REPOSITORY / "deploy/release/build.py", "--binary", BINARY, "--out", folder := scratch(), "image")
    return only("*.oci.tar", folder)


def a_second_build_has_the_same_bytes():
    first = (dist() / "SHA256SUMS").read_text()
    before = os.umask(0o077)
    try:
        second = (build() / "SHA256SUMS").read_text()
    finally:
        os.umask(before)
    expect(first == second, f"{first}\n{second}")
    return f"{len(first.splitlines())} files"


def their_own_tools_read_the_files():
    for listing in (run("dpkg-deb", "-c", only("ringkeeper_*.deb")), run("rpm", "-qlp", only(f"ringkeeper-{VERSION}-*.rpm")),
                    run("tar", "-tf", only("*-linux.tar.gz"))):
        for name in "bin/ringkeeper", "ringkeeper.service", "zoo.cfg", "man1/ringkeeper-serve.1.gz", "man7/ringkeeper-start.7.gz", "_ringkeeper":
            expect(name in listing, f"a package lacks {name}")
    chart = run("helm", "show", "chart", only("*.tgz")).splitlines()
    expect({f"version: {VERSION}", f"appVersion: {VERSION}"} <= set(chart), f"the chart is not of {VERSION}")
    names = {component["name"] for component in json.loads(only("*.cdx.json").read_text())["components"]}
    expect({"rustls", "libc6"} <= names and "criterion" not in names, f"the components are {names}")
    return f"{len(names)} components"


def checks():
    return named(a_second_build_has_the_same_bytes, their_own_tools_read_the_files)
