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
BLOCKER = "log.7fffffffffffffff"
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
def container(volumes, variables, command=""):
    """In a new root. Gives a client, or None after a refusal, and the log."""
    need_own_machine()
    root, (port,) = scratch(), servers.unused_ports(1)
    run("cp", "-alT", programs(), root)
    mounts = [f"mount --mkdir --bind {outside} {root}{inside}" for inside, outside in sorted(volumes.items())]
    steps = [f"mkdir -p {root}/dev/shm", f"mount --mkdir -t proc proc {root}/proc", *mounts]
    words = ["unshare", "-m", "sh", "-ec", "; ".join([*steps, f"exec chroot {root} /ringkeeper container {command}"])]
    settings = "preAllocSize=64 admin.enableServer=false extendedTypesEnabled=true"
    variables = variables | {"PATH": os.environ["PATH"], "ZOO_PORT_NUMBER": str(port), "ZOO_CFG_EXTRA": settings}
    try:
        with open(log := root / "log", "w") as output, served(words, port, output, variables) as client:
            yield client, log.read_text
    finally:
        shutil.rmtree(root)


@contextlib.contextmanager
def served(words, port, output, variables=None):
    """Gives a client, or None if the program has ended."""
    process = subprocess.Popen(words, stdout=output, stderr=output, env=variables)
    try:
        until("a start or a refusal", lambda: process.poll() is not None or b"Mode" in servers.four_letter_word(port, "srvr"))
        yield None if process.returncode is not None else Client(("127.0.0.1", port))
    finally:
        process.terminate()
        process.wait()


def files(volumes):
    return {file: file.read_bytes() for volume in volumes.values() for file in volume.rglob("*")
            if file.name.startswith(("snapshot.", "log.", "journal.")) and file.name != BLOCKER}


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


def temporary(kind):
    """A new volume at the path that this runtime would choose."""
    name = os.urandom(32).hex()
    path = {"Docker": f"docker/volumes/{name}/_data", "containerd": f"containers/{name}/volumes/{name}",
            "emptyDir": "pods/1/volumes/kubernetes.io~empty-dir/log"}[kind]
    (folder := scratch() / path).mkdir(parents=True)
    return folder


def has_journal(volume):
    return bool(list(volume.glob("ringkeeper/journal.*")))


def a_new_journal_avoids_a_temporary_volume():
    for kind, writer in itertools.product(("Docker", "containerd", "emptyDir"), (None, "Apache")):
        volumes = {"/data": scratch(), "/datalog": temporary(kind)}
        if writer:
            fill(volumes, "official", writer)
        for is_second in False, True:
            with container(volumes, {}) as (client, log):
                expect(client and [bool(client.exists(it)) for it in (NEWEST, "/new")] == [bool(writer), is_second], log())
                expect("RK1506" not in log() and not list(volumes["/datalog"].glob("version-2/*")), log())
                client.ensure("/new")
            volumes["/datalog"] = temporary(kind)
    # An emptyDir outlasts a restart of the container, and an image's volume does not.
    data = temporary("emptyDir")
    keeps_writes({"/data": data, "/datalog": temporary("containerd")}, {}, has_data=False)
    expect(has_journal(data), "the journal is not in the emptyDir")


def a_real_log_volume_is_used():
    keeps_writes(volumes := {"/data": scratch(), "/datalog": scratch()}, {}, has_data=False)
    expect(has_journal(volumes["/datalog"]) and not has_journal(volumes["/data"]), "the journal is not on its volume")


def a_journal_on_an_anonymous_volume_is_found():
    for writer in WRITERS[1:]:
        fill(volumes := {"/data": scratch(), "/datalog": temporary("Docker")}, "official", writer)
        keeps_writes(volumes, {}, has_data=True)
        with container(volumes, {}) as (_, log):
            until("the warning", lambda: "RK1506" in log())
        is_refused(volumes | {"/datalog": temporary("Docker")}, {}, "RK2002")


def give_back(volumes, variables):
    with container(volumes, variables, "give-back --extended-types-enabled") as (_, log):
        expect("Apache can start" in log(), log())


def apache_on(volumes, image):
    """Gives a client, or None after a refusal."""
    data, journal = (volumes[volume] / directory for volume, directory in IMAGES[image][:2])
    (port,), cfg = servers.unused_ports(1), scratch() / "zoo.cfg"
    cfg.write_text(f"clientPort={port}\ndataDir={data}\ndataLogDir={journal}\npreAllocSize=64\nadmin.enableServer=false\n")
    return served(servers.command("apache39", cfg, []), port, subprocess.DEVNULL)


def is_rolled_back(image):
    (data, _), (journal, _), variables = IMAGES[image]
    fill(volumes := {volume: scratch() for volume in (data, journal)}, image, "Apache")
    volumes = {volume: temporary("Docker") for volume in ("/data", "/datalog")} | volumes
    keeps_writes(volumes, variables, has_data=True)
    with apache_on(volumes, image) as client:
        expect(not client, "Apache has started on the converted volume")
    # The command needs only the volumes, as an init container has them.
    give_back(volumes, {})
    with apache_on(volumes, image) as client:
        expect(client and client.exists(NEWEST) and client.exists("/new"), "Apache lacks writes")
        client.create("/back")
    with container(volumes, variables) as (client, log):
        expect(client and all(client.exists(it) for it in (NEWEST, "/new", "/back")), log())


def only_the_data_volume_is_given_back():
    data = scratch()

    def volumes():
        return {"/data": data, "/datalog": temporary("Docker")}

    for _ in range(2):
        with container(volumes(), {}) as (client, log):
            expect(client, log())
            client.create("/n", flags=2)
        with apache_on(volumes(), "official") as client:
            expect(not client, "Apache has started on the converted volume")
        give_back(volumes(), {})
    with apache_on(kept := volumes(), "official") as client:
        expect(client and len(client.children("/")) == 3, "Apache lacks writes")
        client.create("/back")
    is_refused(volumes(), {}, "has no logs")
    with container(kept, {}) as (client, log):
        expect(client and client.exists("/back"), log())


def checks():
    for image, writer in itertools.product(IMAGES, WRITERS):
        yield f"{image}, data of {writer}", functools.partial(each_subset, image, writer)
    for image in IMAGES:
        yield f"{image}, rolled back", functools.partial(is_rolled_back, image)
    yield from named(a_new_journal_avoids_a_temporary_volume, a_real_log_volume_is_used, a_journal_on_an_anonymous_volume_is_found,
                     only_the_data_volume_is_given_back)
    yield from named(a_refused_take_over_succeeds_with_the_missing_volume, two_candidates_are_named,
                     an_empty_volume_of_another_image_hides_no_data, a_new_server_keeps_its_journal_on_its_only_volume)
