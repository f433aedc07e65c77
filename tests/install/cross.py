"""The image for aarch64 serves under qemu-user, with its own libraries. $RINGKEEPER_AARCH64_BIN is the binary for it."""

import json
import os
import subprocess

import release
from clients import connected
from common import REPOSITORY, NotRun, expect, named, run, scratch, servers


def the_image_for_aarch64_serves_and_comes_back_after_a_kill():
    binary, folder, port = os.environ.get("RINGKEEPER_AARCH64_BIN"), scratch(), servers.unused_ports(1)[0]
    if not binary:
        raise NotRun("there is no binary for aarch64")
    run(REPOSITORY / "deploy/release/build.py", "--machine=aarch64", "--binary", binary, "--out", folder, "image", "sbom")
    run("tar", "-xf", release.only("*.oci.tar", folder), cwd=folder)
    [manifest] = json.loads((folder / "manifest.json").read_text())
    expect(json.loads((folder / manifest["Config"]).read_text())["architecture"] == "arm64", "the image names another machine")
    run("tar", "-xf", *manifest["Layers"], cwd=folder)
    command = ["qemu-aarch64", "-L", folder, folder / "usr/bin/ringkeeper", "--log-level=error", "serve", str(port), scratch()]
    for version in 0, 1:
        with subprocess.Popen(command) as server:
            try:
                with connected(f"127.0.0.1:{port}") as client:
                    client.set("/", b"arm", version)
            finally:
                server.kill()


def checks():
    return named(the_image_for_aarch64_serves_and_comes_back_after_a_kill)
