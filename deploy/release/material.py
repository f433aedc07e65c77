"""What all parts of a release are made of: the binary, the libraries that it needs, the manual, and one time for every file."""

import io
import os
import platform
import re
import subprocess
import sys
import tarfile
import tomllib
from functools import cached_property
from pathlib import Path

DEPLOY = Path(__file__).resolve().parent.parent
ROOT = DEPLOY.parent
MANIFEST = tomllib.loads((ROOT / "Cargo.toml").read_text())
PACKAGE = MANIFEST["package"] | MANIFEST["workspace"]["package"]
VERSION = PACKAGE["version"]
# The kernel's names, and those of Debian and OCI.
ARCHITECTURES = {"x86_64": "amd64", "aarch64": "arm64"}
# The binary acts as these scripts when it is called by their names.
SCRIPTS = ("zkCleanup.sh", "zkCli.sh", "zkServer.sh")


def run(*words, **options):
    try:
        return subprocess.run([str(word) for word in words], check=True, stdout=subprocess.PIPE, text=True, **options).stdout
    except (OSError, subprocess.CalledProcessError) as error:
        sys.exit(f"{error}\ndeploy/manual/building.md lists what a release needs")


os.environ["LC_ALL"] = "C.UTF-8"
if "SOURCE_DATE_EPOCH" not in os.environ:
    os.environ["SOURCE_DATE_EPOCH"] = run("git", "log", "-1", "--format=%ct", cwd=ROOT).strip()
TIME = int(os.environ["SOURCE_DATE_EPOCH"])


class Material:
    def __init__(self, binary, machine, revision, work):
        self.machine, self.architecture, self.revision, self.work = machine, ARCHITECTURES[machine], revision, work
        self.binary = work / "ringkeeper"
        self.tool("strip", "--remove-section=.comment", "-o", self.binary, binary)
        self.headers = self.tool("readelf", "--program-headers", "--dynamic", "--version-info", self.binary)

    def tool(self, name, *words):
        return run(f"{self.machine}-linux-gnu-{name}", *words)

    def ask(self, *words):
        """Runs the binary."""
        root = f"/usr/{self.machine}-linux-gnu"
        emulator = [] if self.machine == platform.machine() else [f"qemu-{self.machine}", "-L", root, "-E", f"LD_LIBRARY_PATH={root}/lib"]
        return run(*emulator, self.binary, *words)

    @cached_property
    def manual(self):
        self.ask("help", "--write", self.work / "manual")
        return self.work / "manual"

    @cached_property
    def libraries(self):
        """The loader and the libraries: each one's path in the image, and here. glibc has the resolver inside since 2.34."""
        loader = Path(re.search(r"interpreter: /(.*)]", self.headers)[1])
        names = set(re.findall(r"Shared library: \[(.*)]", self.headers)) - {loader.name}
        paths = [loader, *(Path("lib", name) for name in sorted(names))]
        return {path: self.library(path.name).resolve() for path in paths}

    def library(self, name: str) -> Path:
        """Debian's own for that machine if it is installed: the cross compiler's copy gets no security updates."""
        own = Path(f"/lib/{self.machine}-linux-gnu", name)
        return own if own.exists() else Path(self.tool("gcc", f"-print-file-name={name}").strip())

    @cached_property
    def library_owners(self) -> list[str]:
        """Their packages as dpkg tells them apart, such as libc6:arm64."""
        patterns = ["*" + str(file).removeprefix("/usr") for file in self.libraries.values()]
        return sorted({line.split(": ")[0] for line in run("dpkg-query", "--search", *patterns).splitlines()})

    @cached_property
    def library_packages(self):
        """The Debian packages that they come from, with their versions."""
        return dict(line.split() for line in run("dpkg-query", "-W", "-f", "${Package} ${Version}\n", *self.library_owners).splitlines())

    @property
    def glibc(self):
        """The oldest version that has all that the binary asks for."""
        return f"2.{max(map(int, re.findall(r'GLIBC_2[.]([0-9]+)', self.headers)))}"


def put(file, content, mode=0o644):
    """Writes text, bytes, or the content of another file."""
    if isinstance(content, Path):
        content = content.read_bytes()
    file.parent.mkdir(parents=True, exist_ok=True)
    file.write_bytes(content.encode() if isinstance(content, str) else content)
    file.chmod(mode)


def link(file, target):
    file.parent.mkdir(parents=True, exist_ok=True)
    file.symlink_to(target)


def archive(folder, owners=None, has_folders=True):
    """A tar file that tells nothing of who made it, or when. `owners`: the users of the paths that are not root's."""
    def plain(entry):
        entry.uid, entry.gid, entry.uname, entry.gname, entry.mtime = (owners or {}).get(entry.name, 0), 0, "", "", TIME
        return entry

    with tarfile.open(fileobj=(made := io.BytesIO()), mode="w", format=tarfile.GNU_FORMAT) as tar:
        for path in sorted(folder.rglob("*")):
            if has_folders or not path.is_dir():
                tar.add(path, str(path.relative_to(folder)), recursive=False, filter=plain)
    return made.getvalue()
