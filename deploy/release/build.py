#!/usr/bin/env python3
"""Makes what a release consists of, without root and without a container daemon. The same commit and tools give the same bytes.

    image   an OCI archive, for `docker load`, `podman load` or skopeo
    deb     ringkeeper and ringkeeper-zk-compat for Debian and Ubuntu
    rpm     the same as RPM packages
    archive the same as a plain archive
    chart   the Helm chart
    manual  the manual as web pages
    sbom    the crates and libraries in the binary and the image (CycloneDX)
    root    the files of the image in a folder, for the Dockerfile; made only if it is named

SHA256SUMS lists the files in the folder. It runs on Debian 12 with binutils and rpm; `ringkeeper help building` tells more.
"""

import argparse
import gzip
import hashlib
import os
import platform
import shutil
import sys
import tempfile
from pathlib import Path

import components
import image
import packages
from material import ARCHITECTURES, DEPLOY, ROOT, VERSION, Material, archive, run


def compiled(machine):
    target = f"{machine}-unknown-linux-gnu"
    # The binary must not depend on where the sources and the crates lie.
    places = {Path(os.environ.get("CARGO_HOME", Path.home() / ".cargo")): "/cargo", ROOT: "/ringkeeper"}
    flags = "\x1f".join(f"--remap-path-prefix={path}={name}" for path, name in places.items())
    run("cargo", "build", "--profile", "lto", "--locked", "--bin", "ringkeeper", "--target", target, "--target-dir", ROOT / "target",
        "--config", f'target.{target}.linker="{machine}-linux-gnu-gcc"', cwd=ROOT, env=os.environ | {"CARGO_ENCODED_RUSTFLAGS": flags})
    return ROOT / "target" / target / "lto/ringkeeper"


def chart(material, out):
    shutil.copytree(DEPLOY / "chart", material.work / "chart/ringkeeper", copy_function=shutil.copyfile)
    (out / f"ringkeeper-{VERSION}.tgz").write_bytes(gzip.compress(archive(material.work / "chart", has_folders=False), mtime=0))


def manual(material, out):
    (out / f"ringkeeper-{VERSION}-manual.tar.gz").write_bytes(gzip.compress(archive(material.manual / "html"), mtime=0))


PARTS = {"image": image.write, "deb": packages.deb, "rpm": packages.rpm, "chart": chart, "manual": manual, "sbom": components.write,
         "archive": packages.plain, "root": image.root}


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("parts", nargs="*", default=[part for part in PARTS if part != "root"])
    parser.add_argument("--machine", choices=ARCHITECTURES, default=platform.machine())
    parser.add_argument("--binary", type=Path, help="a binary for that machine, in place of a new build")
    parser.add_argument("--revision", type=int, default=1, help="of the packages")
    parser.add_argument("--out", type=Path, default=ROOT / "target/dist")
    options = parser.parse_args()
    if unknown := set(options.parts) - set(PARTS):
        parser.error(f"there is no part {', '.join(unknown)}")
    os.umask(0o022)
    out = options.out.resolve()
    out.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory() as work:
        material = Material(options.binary or compiled(options.machine), options.machine, options.revision, Path(work))
        for part in options.parts:
            print(f"making the {part} in {out}", file=sys.stderr)
            PARTS[part](material, out)
    files = sorted(file for file in out.iterdir() if file.is_file() and file.name != "SHA256SUMS")
    sums = "".join(f"{hashlib.sha256(file.read_bytes()).hexdigest()}  {file.name}\n" for file in files)
    (out / "SHA256SUMS").write_text(sums)
    print(sums, end="")


main()
