"""Lists what the binary and the image are made of, in the format CycloneDX 1.6 (an SBOM).

The list has each crate that is compiled into the binary or runs while it is built, with its licence and the checksum in Cargo.lock, and the
Debian packages whose libraries the image has.
"""

import json
import tomllib
from typing import Any
from urllib.parse import quote

from material import ROOT, VERSION, Material, put, run

# What lies in src/console/assets/vendor. The file of htm contains Preact.
VENDORED = [("htm", "3.1.1", "Apache-2.0 AND MIT"), ("uplot", "1.6.32", "MIT")]


def resolve(material: Material) -> tuple[dict[str, Any], dict[str, set[str]], str]:
    """The crates of the binary by their ids, the dependencies of each, and the id of the binary's own crate."""
    target = f"{material.machine}-unknown-linux-gnu"
    facts = json.loads(run("cargo", "metadata", "--locked", "--format-version", "1", "--filter-platform", target, cwd=ROOT))
    packages = {package["id"]: package for package in facts["packages"]}
    needs = {node["id"]: needed(node) for node in facts["resolve"]["nodes"]}

    server = facts["resolve"]["root"]
    reached, left = {server}, [server]
    while left:
        new = needs[left.pop()] - reached
        reached |= new
        left += new
    return {it: packages[it] for it in reached}, needs, server


def write(material, out):
    packages, needs, server = resolve(material)
    locked = tomllib.loads((ROOT / "Cargo.lock").read_text())["package"]
    checksums = {(entry["name"], entry["version"]): entry.get("checksum") for entry in locked}

    def component(package):
        name, version = package["name"], package["version"]
        # Some old crates write MIT/Apache-2.0 for a choice.
        licence = (package["license"] or "NOASSERTION").replace("/", " OR ")
        found = {"type": "library", "bom-ref": url(package), "name": name, "version": version,
                 "licenses": [{"expression": licence}], "purl": url(package)}
        if checksum := checksums[name, version]:
            found["hashes"] = [{"alg": "SHA-256", "content": checksum}]
        return found

    crates = sorted(packages.values(), key=url)
    libraries = [{"type": "library", "name": name, "version": version, "purl": f"pkg:deb/debian/{name}@{quote(version)}"}
                 for name, version in material.library_packages.items()]
    libraries += [{"type": "library", "name": name, "version": version, "licenses": [{"expression": licence}],
                   "purl": f"pkg:npm/{name}@{version}"} for name, version, licence in VENDORED]
    put(out / f"ringkeeper-{VERSION}-{material.machine}.cdx.json", json.dumps({
        "bomFormat": "CycloneDX",
        "specVersion": "1.6",
        "version": 1,
        "metadata": {"component": component(packages[server]) | {"type": "application"}},
        "components": [component(package) for package in crates if package["id"] != server] + libraries,
        "dependencies": [{"ref": url(package), "dependsOn": sorted(url(packages[it]) for it in needs[package["id"]])}
                         for package in crates],
    }, indent=1) + "\n")


def needed(node):
    """What a crate needs to be built and to run; what its tests need is left out."""
    return {need["pkg"] for need in node["deps"] if any(kind["kind"] != "dev" for kind in need["dep_kinds"])}


def url(package):
    return f"pkg:cargo/{package['name']}@{package['version']}"
