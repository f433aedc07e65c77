"""ClickHouse Keeper's operations, znodes and words, and children in pages, on real servers and beside Apache's."""

import contextlib
import json
import random
import re
import socket
import struct
import subprocess
import threading

import keeper as k
from cluster import CALM_TICK, Cluster, servers
from keeper import call, multi
from member import expect, wait_for

from client import Connection, wire

BINARY = servers.ringkeeper_binary()
CREATED, DELETED, CHANGED, CHILDREN = 1, 2, 3, 4
ALL_FLAGS, READ_FLAGS = bytes([0xff, 0x72]), bytes([0xc5, 0x32])
CLOSED = [(wire.ALL, "digest", "nobody:x")]
SETTINGS = "ringkeeper.maxMultiOperations=3000\nringkeeper.pin=false\naudit.enable=true\n4lw.commands.whitelist=*,csnp,rqld,ydld\n"
# `bench` writes as much as the machine can. The audit log must not rotate before it is read.
SETTINGS += "ringkeeper.auditFileMb=1024\n"


def same(actual, due):
    expect(actual == due, f"{actual!r}, due was {due!r}"[:2000])


def flags(member):
    with member.connect() as client:
        return client.get("/keeper/feature_flags")[0]


def writes(client, root):
    def create(path, **more):
        return k.IF_NOT_EXISTS, wire.create(path, b"new", **more)

    a, b = f"{root}/a", f"{root}/b"
    client.create(root)
    same([call(client, *create(a)), client.set(a, b"mine").version, call(client, *create(a)), client.get(a)[0]], [a, 1, a, b"mine"])
    same([call(client, *create(f"{b}/x")), call(client, *create(b, flags=wire.SEQUENTIAL))], [k.NO_NODE, k.BAD_ARGUMENTS])
    same([call(client, k.NOT_EXISTS, wire.path_version(*it)) for it in ((a, -1), (a, 1), (a, 0), (b, -1))],
         [k.NODE_EXISTS] * 2 + [None] * 2)
    checks = k.check_stat(a), k.check_stat(a, 1, length=4, owner=0), k.check_stat(a, length=5), k.check_stat(a, 0), k.check_stat(b)
    same([call(client, *it) for it in checks], [None, None, k.BAD_VERSION, k.BAD_VERSION, k.NO_NODE])
    same([call(client, k.TRY_REMOVE, wire.path_version(*it)) for it in ((root, -1), (a, 0), (b, -1))], [None] * 3)
    same([client.children(root), call(client, k.TRY_REMOVE, wire.path_version(a, 1)), client.children(root)], [["a"], None, []])
    same(call(client, k.TRY_REMOVE, b"\0\0"), k.MARSHALLING)

    tree = [create(a), create(f"{a}/1"), create(f"{a}/1/e", flags=wire.EPHEMERAL), (wire.CREATE, wire.create(f"{a}/2"))]
    same(multi(client, *tree, create(a), (k.NOT_EXISTS, wire.path_version(b))), [a, f"{a}/1", f"{a}/1/e", f"{a}/2", a, None])
    same([call(client, *k.limited(k.REMOVE_TREE, a, limit)) for limit in (0, 3)], [k.NOT_EMPTY] * 2)
    same([call(client, *k.limited(k.REMOVE_TREE, path, 9)) for path in ("/", "/zookeeper", f"{a}/", f"{b}/x")],
         [k.BAD_ARGUMENTS] * 3 + [None])
    same(multi(client, k.limited(k.REMOVE_TREE, a, -1), k.check_stat(a), create(b)), [0, k.NO_NODE, -2])
    client.exists(f"{a}/1/e", watch=True), client.exists(a, watch=True)
    done = multi(client, k.limited(k.REMOVE_TREE, a, 2**31), (wire.CREATE, wire.create(b)), k.limited(k.REMOVE_TREE, a, 1),
                 (k.TRY_REMOVE, wire.path_version(b)), (wire.SET_DATA, wire.set_data(root, b"x")))
    same([done[:4], done[4].children, client.wait_events(2)], [[None, b, None, None], 0, [(DELETED, f"{a}/1/e"), (DELETED, a)]])

    # The rights are those that ZooKeeper's own operations would need.
    multi(client, create(b), create(f"{b}/leaf", acl=CLOSED))
    same([call(client, *k.limited(k.REMOVE_TREE, b, 9)), client.exists(b)], [None, None])
    multi(client, create(a), create(f"{a}/open"), create(f"{a}/closed"), create(below := f"{a}/closed/below"))
    client.ask(wire.SET_ACL, "", wire.set_acl(f"{a}/closed", CLOSED))
    same([call(client, *it) for it in (create(below), create(f"{below}2"), k.limited(k.REMOVE_TREE, f"{below}2", 9))],
         [below, k.NO_AUTH, None])
    same([call(client, *k.limited(k.REMOVE_TREE, a, 9)), len(client.children(a))], [k.NO_AUTH, 2])
    for path, names in ((f"{root}/many", [str(n) for n in range(3000)]), (f"{root}/long", [f"{n}{'x' * 400} " for n in range(1500)])):
        k.fill(client, path, names)
        if "long" in path:
            k.fill(client, f"{path}/more", [f"{n}{'x' * 300_000}" for n in range(3)])
            for name in "abc":
                client.create(f"{path}/more/{name * 300_000}")
        before = len(client.children(path))
        same([call(client, *k.limited(k.REMOVE_TREE, path, -1)), len(client.children(path))], [k.NOT_EMPTY, before])


def reads(client, root):
    k.fill(client, root, ["p", "p/deep", "q"], b"value")
    client.create(f"{root}/e", flags=wire.EPHEMERAL)
    same([sorted(call(client, *k.listing(root, kind))) for kind in (k.ALL, k.PERSISTENT, k.EPHEMERAL)],
         [["e", "p", "q"], ["p", "q"], ["e"]])
    stat, data = call(client, *k.listing(root, details=(1, 1)))["p"]
    same([stat.children, data, call(client, *k.listing(root, details=(0, 0)))["p"]], [1, b"value", (None, None)])
    same([call(client, *k.listing(root, 3)), call(client, *k.listing(f"{root}/no"))], [k.BAD_ARGUMENTS, k.NO_NODE])
    trees = [list(call(client, *k.limited(k.LIST_TREE, root, limit))) for limit in (0, 2, -1, 2**31)]
    same([[len(it) for it in trees], trees[2][-1]], [[0, 2, 4, 4], f"{root}/p/deep"])
    lists = [call(client, *k.options(root, limit)) for limit in (0, 2, 3, -1)]
    same([(len(children), more) for children, more in lists], [(3, False), (2, True), (3, False), (3, False)])
    odd = k.options(root, version=2), *(k.options(root, flags=it) for it in ((0, 0, 0, 0, 1), (2, 0, 0, 0, 0), (1, 0, 0, 0, 1)))
    same([call(client, *it) for it in odd], [k.UNIMPLEMENTED] * 2 + [k.BAD_ARGUMENTS] * 2)

    client.events.clear()
    found = multi(client, (wire.EXISTS, wire.path_watch(f"{root}/z", True)), (wire.GET_DATA, wire.path_watch(f"{root}/q", True)),
                  (wire.GET_CHILDREN2, wire.path_watch(f"{root}/p")), k.listing(root, k.EPHEMERAL, watch=True), k.page(root),
                  op=wire.MULTI_READ)
    same([found[0], found[1][0], list(found[2]), list(found[3]), found[4]], [k.NO_NODE, b"value", ["deep"], ["e"], k.BAD_ARGUMENTS])
    client.create(f"{root}/z", b"secret")
    client.set(f"{root}/q", b"")
    same(client.wait_events(3), [(CREATED, f"{root}/z"), (CHILDREN, root), (CHANGED, f"{root}/q")])
    client.create(f"{root}/z/below")
    client.ask(wire.SET_ACL, "z", wire.set_acl(f"{root}/z", CLOSED))
    same([len(call(client, *k.listing(root))), call(client, *k.listing(root, k.PERSISTENT))], [4, k.NO_AUTH])
    same([call(client, *k.listing(root, details=(0, 1))), len(call(client, *k.limited(k.LIST_TREE, root, 99)))], [k.NO_AUTH, 4])
    children, _ = call(client, *k.page(root, details=(1, 1)))
    same([list(children), children["z"][0].czxid, children["z"][1], children["p"][1]], [["e", "p", "q", "z"], -1, None, b"value"])
    same([call(client, *k.page(root, limit=limit)) for limit in (-1, 0, 2**31)], [k.BAD_ARGUMENTS] * 3)
    same([list(call(client, *k.page(root, after, 2))[0]) for after in ("e", "f", "z")], [["p", "q"], ["p", "q"], []])


def announced(member):
    zookeepers, keepers = wire.multi_header(-1, err=k.NO_NODE) + wire.int32(k.NO_NODE), wire.multi_header(4, err=k.NO_NODE)
    for reads_flags, due in (False, zookeepers), (True, keepers):
        with member.connect() as client:
            client.get("/keeper/feature_flags" if reads_flags else "/")
            _, reader = client.ask(wire.MULTI_READ, "", wire.multi((wire.GET_DATA, wire.path_watch("/none"))))
            same(reader.rest(), due + wire.multi_header(-1, True))
    with member.connect() as client:
        client.create("/watched")
        for due in [], [(CHANGED, "/watched")]:
            multi(client, (wire.GET_DATA, wire.path_watch("/watched", True)), op=wire.MULTI_READ)
            client.set("/watched", b"")
            client.get("/keeper/feature_flags")
            same(client.wait_events(len(due)), due)
    with member.connect() as client:
        same([client.children("/").count("keeper"), client.exists("/keeper"), client.get("/keeper/api_version")[0]], [0, None, b"2"])
        same(call(client, wire.GET_CHILDREN2, wire.path_watch("/keeper")), k.NO_NODE)
        client.get("/keeper/feature_flags")
        same(sorted(client.children("/keeper")), ["api_version", "feature_flags", "max_request_size", "ringkeeper_features"])
        client.create("/keeper"), client.create("/keeper/mine")
        refused = (wire.CREATE, wire.create("/keeper/feature_flags")), (wire.SET_DATA, wire.set_data("/keeper/api_version"))
        same([call(client, *it) for it in refused], [k.BAD_ARGUMENTS] * 2)
        same([client.children("/keeper"), client.get("/keeper/max_request_size")[0]], [["mine"], b"0"])
    wait_for("all flags", lambda: flags(member) == ALL_FLAGS, 10)
    same([member.word("apiv"), "create_if_not_exists\t1\n" in member.word("ftfl")], ["2", True])
    zxid = member.word("csnp")
    wait_for("the snapshot", lambda: int(member.word("lgif").split("last_snapshot_idx\t")[1]) >= int(zxid), 20)


def wide_xids(member):
    def exchange(xid, op, record):
        return connection.exchange(struct.pack(">qi", xid, op) + record)

    hello = wire.frame(wire.connect_request(version=11))
    with socket.create_connection(member.address) as link:
        link.sendall(hello[:8] + b"\0" + hello[8:])
        connection = Connection(link)
        same(connection.frame()[:4], wire.int32(11))
        for xid, op, record, due in ((2**40 + 1, wire.EXISTS, wire.path_watch("/wide", True), (2**40 + 1, k.NO_NODE)),
                                     (2**31, k.IF_NOT_EXISTS, wire.create("/wide"), (-1, 0))):
            same(struct.unpack_from(">qqi", exchange(xid, op, record))[::2], due)
        same([struct.unpack_from(">q", it)[0] for it in (connection.frame(), exchange(-2, 11, b""), exchange(2**63 - 1, -11, b""))],
             [2**31, -2, 2**63 - 1])
    with socket.create_connection(member.address) as link:
        link.sendall(hello[:8] + b"\1" + hello[8:])
        same(link.recv(1), b"")
    wait_for("the log says why", lambda: "use_compression" in member.words, 10)


def paging(member, other):
    """Names come and go meanwhile, also while the index is built."""
    names = [f"n{number}é" for number in random.sample(range(2**40), 30_000)]
    is_over = threading.Event()

    def churn():
        with other.connect() as writer:
            while not is_over.is_set():
                fresh = [f"/paged/n{random.getrandbits(40)}" for _ in range(50)]
                multi(writer, *[(wire.CREATE, wire.create(path)) for path in fresh])
                multi(writer, *[(wire.DELETE, wire.path_version(path)) for path in fresh])

    with member.connect() as client:
        k.fill(client, "/paged", names, bytes(200))
        (thread := threading.Thread(target=churn)).start()
        try:
            for limit, details in (500, (0, 0)), (2**31 - 1, (1, 1)):
                listed = [name for page in k.pages(client, "/paged", limit, details) for name in page]
                same(listed, sorted(set(listed), key=str.encode))
                same([name for name in listed if name.endswith("é")], sorted(names, key=str.encode))
        finally:
            is_over.set()
            thread.join()
        client.sync()
    due = sorted(names, key=str.encode)
    page = (servers.REPOSITORY / "deploy/manual/operations.md").read_text()
    for language, file, command in (("python", "pages.py", [servers.CACHE / "venv/bin/python"]),
                                    ("java", "Pages.java",
                                     [*servers.JAVA_CLIENT, "-Dfile.encoding=UTF-8", "-cp", servers.classpath("apache39")])):
        (path := member.directory / file).write_text(re.search(f"```{language}\n(.*?)```", page, re.S)[1])
        printed = subprocess.run([*command, path, member.where, "/paged"], capture_output=True, text=True, check=True).stdout
        same([line for line in printed.splitlines() if line.endswith("é")], due)
    before = int(member.monitor()["zk_op_count_children_page"])
    same(shell(member, "ls", "/paged").stdout.split(), due)
    expect(int(member.monitor()["zk_op_count_children_page"]) > before, "the shell asks for pages")
    same(shell(member, "ls", "/paged", "--after", due[7], "-n", "3").stdout.split(), due[8:11])


def shell(member, *words, code=0):
    done = subprocess.run([BINARY, "shell", "--server", member.where, *words], capture_output=True, text=True)
    expect(done.returncode == code, f"{words}: {done}")
    return done


def commands(member):
    for value in "first", "second":
        shell(member, "create", "-p", "--if-absent", "/made/below", value)
    same(shell(member, "cat", "/made/below").stdout.strip(), "first")
    shell(member, "rm", "-r", "--atomic", "--yes", "/made")
    shell(member, "ls", "/made", code=3)
    lists, changes = ["filtered-list", "list-with-data", "list-recursive", "children-page"], ["check-not-exists", "create-if-not-exists"]
    for name in [*lists, *changes, "remove-recursive", "check-stat", "try-remove"]:
        counter = f"zk_op_count_{name.replace('-', '_')}"
        before = int(member.monitor()[counter])
        bench = f"bench -s {member.where} -c2 --keys=5 --warmup 0ms --duration 100ms --json -q --linearizable --extension {name} --workload"
        told = json.loads(subprocess.check_output([BINARY, *bench.split(), "list" if name in lists else "write"]))
        expect(told["ops_per_s"] > 0 and int(member.monitor()[counter]) > before, f"{name}: {told}")


def everything(member, other):
    with member.connect() as client:
        writes(client, "/writes")
        reads(client, "/reads")
    announced(member)
    wide_xids(member)
    paging(member, other)
    commands(member)
    audit = "".join(file.read_text() for file in member.directory.rglob("*audit*.log")) + member.words
    for line in ("operation=deleteRecursive\tznode=/writes/a\tresult=success",
                 "operation=deleteRecursive\tznode=/zookeeper\tresult=failure",
                 "operation=create\tznode=/writes/a/1/e\tznode_type=ephemeral"):
        expect(audit.count(line) == 1, f"the audit log has {line!r} once")


def test_alone():
    with contextlib.closing(Cluster(["ringkeeper"], settings=SETTINGS)) as cluster:
        cluster.launch()
        cluster.wait_serving()
        everything(cluster[1], cluster[1])


def test_ours():
    with Cluster(["ringkeeper"] * 3, tick=CALM_TICK, settings=SETTINGS) as cluster:
        follower = cluster.followers()[0]
        everything(follower, cluster.leader())
        follower.word("rqld")
        wait_for("it leads", lambda: follower.mode == "leader", 20)
        cluster.wait_serving()
        wait_for("it yields", lambda: follower.word("ydld").startswith("Sent"), 20)
        wait_for("it follows", lambda: follower.mode == "follower", 20)
        cluster.leader().kill()
        survivor = cluster.leader()
        same(flags(survivor), ALL_FLAGS)


def test_beside_apache():
    """Apache's follower applies what the writes have become. Its leader refuses them, and nobody announces them."""
    with Cluster(["ringkeeper", "ringkeeper", "apache39"], calm=True, settings="ringkeeper.maxMultiOperations=3000\n") as cluster:
        cluster.lead("ringkeeper")
        with cluster[1].connect() as client:
            writes(client, "/writes")
        cluster.not_walked += ("/writes/long", "/writes/many", "/writes/a")
        cluster.check_same()
        same([flags(cluster[1]), flags(cluster[2]), cluster[1].word("ydld")[:20]], [READ_FLAGS, READ_FLAGS, "ydld is not executed"])
        shell(cluster[1], "rm", "-r", "--atomic", "--yes", "/writes", code=2)
        cluster.lead("apache39")
        with cluster[1].connect() as client:
            same([call(client, k.IF_NOT_EXISTS, wire.create("/no")), client.exists("/no")], [k.MARSHALLING, None])
            reads(client, "/reads")
        for member in cluster[1], cluster[3], cluster[3]:
            shell(member, "create", "--if-absent", "/either")
        same(shell(cluster[3], "ls", "/writes", "--after", "a").stdout.split(), ["long", "many"])
        cluster.replace(cluster[3], "ringkeeper", "network")
        cluster.wait_serving()
        wait_for("all flags", lambda: [flags(member) for member in cluster.members] == [ALL_FLAGS] * 3, 20)
