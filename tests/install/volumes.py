"""`ringkeeper container` on what another image has left: three images, each subset of their volumes, data of Apache and of each release.

The container serves all the data or names a cause. It starts empty only where no volume has any.
"""

import contextlib
import functools
import itertools
import os
import re
import shutil
import subprocess

from common import BINARY, HERE, expect, named, need_own_machine, run, scratch, servers, until
from directories import Client

# For the snapshots and for the journal: the volume, and the directory in it. Then the variables.
IMAGES = {
    "official": (("/data", ""), ("/datalog", ""), {}),
    "official with ZOO_DATA_DIR": (("/var/lib/zookeeper/data", ""), ("/datalog", ""), {"ZOO_DATA_DIR": "/var/lib/zookeeper/data"}),
    "Confluent": (("/var/lib/zookeeper/data", ""), ("/var/lib/zookeeper/log", ""), {}),
    "Bitnami": (("/bitnami/zookeeper", "data"), ("/bitnami/zookeeper", "data"), {}),
    "Bitnami with a log volume": (("/bitnami/zookeeper", "data"), ("/bitnami/zookeeper/dataLog", ""),
                                  {"ZOO_DATA_LOG_DIR": "/bitnami/zookeeper/dataLog"}),
}
WRITERS = "Apache", "0.1.0-20175c0", "0.2.0-82e9a5e3"
NEWEST = "/in-journal"


@functools.cache
def written_by(writer):
    """A server's own folder, whose snapshots lack NEWEST."""
    folder = scratch()
    if writer != "Apache":
        run("tar", "-xf", HERE / f"releases/{writer}.tar.xz", "-C", folder)
        return folder / "standalone-stopped/data/ringkeeper"
    with servers.Server("apache39", f"dataDir={folder}\npreAllocSize=64\nadmin.enableServer=false\n") as server:
        Client(("127.0.0.1", server.port)).create(NEWEST)
    return folder / "version-2"


def fill(volumes, image, writer):
    for file in (folder := written_by(writer)).iterdir():
        volume, directory = IMAGES[image][file.name.startswith(("log.", "journal."))]
        if file.is_file() and volume in volumes:
            (target := volumes[volume] / directory / folder.name).mkdir(parents=True, exist_ok=True)
            shutil.copy(file, target)


@functools.cache
def programs():
    root = scratch()
    run("cp", "--parents", "-L", *re.findall(r"(/\S+) \(0x", run("ldd", BINARY)), root)
    shutil.copy(BINARY, root / "ringkeeper")
    return root


@contextlib.contextmanager
def container(volumes, variables):
    """In a new root. Gives a client, or None after a refusal, and the log."""
    need_own_machine()
    root, (port,) = scratch(), servers.unused_ports(1)
    run("cp", "-alT", programs(), root)
    mounts = [f"mount --mkdir --bind {outside} {root}{inside}" for inside, outside in sorted(volumes.items())]
    steps = [f"mkdir -p {root}/dev/shm", f"mount --mkdir -t proc proc {root}/proc", *mounts, f"exec chroot {root} /ringkeeper container"]
    settings = "preAllocSize=64 admin.enableServer=false extendedTypesEnabled=true"
    with open(log := root / "log", "w") as output:
        process = subprocess.Popen(["unshare", "-m", "sh", "-ec", "; ".join(steps)], stdout=output, stderr=output,
                                   env=variables | {"PATH": os.environ["PATH"], "ZOO_PORT_NUMBER": str(port), "ZOO_CFG_EXTRA": settings})
    try:
        until("a start or a refusal", lambda: process.poll() is not None or b"Mode" in servers.four_letter_word(port, "srvr"))
        yield None if process.returncode else Client(("127.0.0.1", port)), log.read_text
    finally:
        process.terminate()
        process.wait()
        shutil.rmtree(root)


def files(volumes):
    return {file: file.read_bytes() for volume in volumes.values() for file in volume.rglob("*")
            if file.name.startswith(("snapshot.", "log.", "journal."))}


def is_refused(volumes, variables, cause):
    before = files(volumes)
    with container(volumes, variables) as (client, log):
        expect(not client and re.search(cause, log()) and "may be deleted" not in log(), f"{list(volumes)}: {log()}")
    expect(files(volumes) == before, f"{list(volumes)}: a refusal has changed the data")


def keeps_writes(volumes, variables, has_data):
    for is_second in False, True:
        with container(volumes, variables) as (client, log):
            expect(client and [bool(client.exists(it)) for it in (NEWEST, "/new")] == [has_data, is_second], f"{list(volumes)}: {log()}")
            client.ensure("/new")


def each_subset(image, writer):
    (data, _), (journal, _), variables = IMAGES[image]
    for size, has_anonymous in itertools.product(range(3), (False, True)):
        for subset in itertools.combinations(sorted({data, journal}), size):
            fill(volumes := {volume: scratch() for volume in subset}, image, writer)
            # Docker gives the volumes that an image declares an empty folder. Kubernetes may not.
            volumes = {volume: scratch() for volume in ("/data", "/datalog") if has_anonymous} | volumes
            # These journals of ringkeeper's begin at the first write, so they need no snapshot.
            if journal in subset and (data in subset or writer != "Apache"):
                keeps_writes(volumes, variables, has_data=True)
            elif subset:
                is_refused(volumes, variables, r"RK2\d{3}")
            else:
                with container(volumes, variables) as (client, log):
                    expect(client and client.children("/") == ["zookeeper"], log())


def a_refused_take_over_succeeds_with_the_missing_volume():
    fill(volumes := {"/var/lib/zookeeper/data": scratch(), "/var/lib/zookeeper/log": scratch()}, "Confluent", "Apache")
    for volume, folder in volumes.items():
        is_refused({volume: folder}, {}, "RK2")
    keeps_writes(volumes, {}, has_data=True)


def two_candidates_are_named():
    volumes = {volume: scratch() for volume in ("/data", "/datalog", "/bitnami/zookeeper")}
    for image in "official", "Bitnami":
        fill(volumes, image, "Apache")
    is_refused(volumes, {}, "both /bitnami/zookeeper/data and /data")
    keeps_writes(volumes, {"ZOO_DATA_DIR": "/data"}, has_data=True)


def an_empty_volume_of_another_image_hides_no_data():
    for writer, other in itertools.product(WRITERS, ("/bitnami", "/var/lib/zookeeper")):
        fill(volumes := {volume: scratch() for volume in ("/data", "/datalog", other)}, "official", writer)
        keeps_writes(volumes, {}, has_data=True)


def a_new_server_keeps_its_journal_on_its_only_volume():
    for volume in "/data", "/var/lib/zookeeper/data", "/var/lib/zookeeper", "/bitnami":
        keeps_writes({volume: scratch()}, {}, has_data=False)
    with container({"/data": scratch()}, {"ZOO_DATA_LOG_DIR": "/datalog"}) as (client, log):
        expect(client, log())
        until("the warning", lambda: "RK1506" in log())


def checks():
    for image, writer in itertools.product(IMAGES, WRITERS):
        yield f"{image}, data of {writer}", functools.partial(each_subset, image, writer)
    yield from named(a_refused_take_over_succeeds_with_the_missing_volume, two_candidates_are_named,
                     an_empty_volume_of_another_image_hides_no_data, a_new_server_keeps_its_journal_on_its_only_volume)
