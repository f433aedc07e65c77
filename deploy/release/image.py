"""The container image: one layer with the binary and its libraries, in an archive that Docker and OCI tools both read."""

import gzip
import hashlib
import json
import re
import time
from pathlib import Path

import notices
from material import DEPLOY, PACKAGE, ROOT, SCRIPTS, TIME, VERSION, Material, archive, link, put, run

# A new volume takes its owner from the image. Group 0 may write, too, so any user will do.
WRITABLE = dict.fromkeys(["data", "datalog", "conf", "bitnami/zookeeper", "bitnami/zookeeper/data",
                          "var/lib/zookeeper", "var/lib/zookeeper/data", "var/lib/zookeeper/log"], 1000)
SOURCES = """The system libraries in this image are unchanged files of the Debian packages below. Their copyright notices are in
/usr/share/doc/PACKAGE/copyright, and the licence texts are in /usr/share/common-licenses.
To get the source code, run `apt-get source SOURCE=VERSION` on Debian, or open https://snapshot.debian.org/package/SOURCE/VERSION/.

"""


def library_licences(material: Material, folder: Path) -> None:
    """Debian's copyright files only refer to the common licences. The LGPL demands its text, and a way to the source code."""
    for owner in material.library_owners:
        notice = Path("usr/share/doc", owner.partition(":")[0], "copyright")
        put(folder / notice, "/" / notice)
        for text in re.findall(r"/(usr/share/common-licenses/[\w.+-]*\w)", (folder / notice).read_text()):
            put(folder / text, Path("/", text))
    line = "${Package} ${Version}: source ${source:Package}=${source:Version}\n"
    put(folder / "usr/share/doc/ringkeeper/SYSTEM-LIBRARIES", SOURCES + run("dpkg-query", "-W", "-f", line, *material.library_owners))


def root(material, out):
    folder = out / "root"
    put(folder / "usr/bin/ringkeeper", material.binary, 0o755)
    for name in SCRIPTS:
        link(folder / "usr/bin" / name, "ringkeeper")
    for path, file in material.libraries.items():
        put(folder / path, file, 0o755)
    put(folder / "usr/share/doc/ringkeeper/LICENSE", ROOT / "LICENSE")
    notices.write(material, folder / "usr/share/doc/ringkeeper")
    library_licences(material, folder)
    for owner in material.library_owners:
        package = owner.partition(":")[0]
        # Scanners for known faults look here, and at os-release.
        put(folder / f"var/lib/dpkg/status.d/{package}", run("dpkg-query", "--status", owner))
    put(folder / "etc/os-release", Path("/etc/os-release"))
    put(folder / "etc/passwd", "root:x:0:0::/:/sbin/nologin\nzookeeper:x:1000:0::/:/sbin/nologin\n")
    put(folder / "etc/group", "root:x:0:\nzookeeper:x:1000:\n")
    put(folder / "etc/nsswitch.conf", "passwd: files\ngroup: files\nhosts: files dns\n")
    for name in WRITABLE:
        (folder / name).mkdir(parents=True)
        (folder / name).chmod(0o775)
    return folder


def settings():
    """What the Dockerfile says of how the image runs."""
    readers = {
        "USER": ("User", str),
        "ENV": ("Env", str.split),
        "VOLUME": ("Volumes", lambda text: {path: {} for path in json.loads(text)}),
        "EXPOSE": ("ExposedPorts", lambda text: {f"{port}/tcp": {} for port in text.split()}),
        "HEALTHCHECK": ("Healthcheck", lambda text: {"Test": ["CMD", *json.loads(text.removeprefix("CMD"))]}),
        "CMD": ("Cmd", json.loads),
    }
    lines = (DEPLOY / "Dockerfile").read_text().rsplit("\nCOPY ", 1)[1].splitlines()[1:]
    instructions = (line.split(" ", 1) for line in lines if not line.startswith("#"))
    return {readers[word][0]: readers[word][1](text) for word, text in instructions}


def digest(content):
    return f"sha256:{hashlib.sha256(content).hexdigest()}"


def write(material, out):
    layout = material.work / "image"

    def path(descriptor):
        return "blobs/" + descriptor["digest"].replace(":", "/")

    def blob(kind, content):
        content = content if isinstance(content, bytes) else json.dumps(content).encode()
        descriptor = {"mediaType": f"application/vnd.oci.image.{kind}", "digest": digest(content), "size": len(content)}
        put(layout / path(descriptor), content)
        return descriptor

    files = archive(root(material, material.work), WRITABLE)
    created = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(TIME))
    machine = {"architecture": material.architecture, "os": "linux"}
    about = {"title": "ringkeeper", "version": VERSION, "description": PACKAGE["description"], "licenses": PACKAGE["license"]}
    labels = {f"org.opencontainers.image.{key}": value for key, value in about.items()}
    layer = blob("layer.v1.tar+gzip", gzip.compress(files, 9, mtime=0))
    config = blob("config.v1+json", machine | {"created": created, "config": settings() | {"Labels": labels}, "history": [{"created": created}],
                                               "rootfs": {"type": "layers", "diff_ids": [digest(files)]}})
    manifest = blob("manifest.v1+json",
                    {"schemaVersion": 2, "mediaType": "application/vnd.oci.image.manifest.v1+json", "config": config, "layers": [layer]})
    name = f"ringkeeper:{VERSION}"
    names = {"org.opencontainers.image.ref.name": name, "io.containerd.image.name": f"docker.io/library/{name}"}
    put(layout / "oci-layout", json.dumps({"imageLayoutVersion": "1.0.0"}))
    put(layout / "index.json", json.dumps({"schemaVersion": 2, "manifests": [manifest | {"platform": machine, "annotations": names}]}))
    put(layout / "manifest.json", json.dumps([{"Config": path(config), "RepoTags": [name], "Layers": [path(layer)]}]))
    put(out / f"ringkeeper-{VERSION}-{material.machine}.oci.tar", archive(layout))
