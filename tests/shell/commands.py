"""Single commands. kazoo prepares what they read, and judges what they write."""

import gzip
import re
from base64 import b64decode
from pathlib import Path

from kazoo.security import OPEN_ACL_UNSAFE, READ_ACL_UNSAFE, make_acl, make_digest_acl
from relay import Relay
from rig import has, same, servers

BYTES = bytes(range(256))
OWNER, OWNED = {"RINGKEEPER_USER": "owner", "RINGKEEPER_PASSWORD": "word"}, [make_digest_acl("owner", "word", all=True)]


def exit_codes(rig):
    rig.put({"/e/a/b": b"1"})
    rig.zk.create("/e/closed", acl=[make_digest_acl("a", "b", all=True)])
    before = rig.dump("/e")
    cases = {1: ["grep nothing /e/a", "owner /e", "who /e/a"],
             2: ["nonsense", "set /e", "rm -r /e/a", "rm -ry /", "rm -ry /zookeeper", "cp /e/a /e/c", "mv /e /e/a/c", "acl /e world:anyone:r"],
             3: ["cat /none", "create /e/x/y", "sync -y /none /e/a", "sync -y dir:none /e/a", "sync -y json:- /e/a"],
             4: ["create /e", "rm /e", "mv /e/a/b /e/closed"], 5: ["set /e x -v 7", "rm /e/a/b -v 7"],
             6: ["cat /e/closed", "rm -ry /e", "cp -r /e /e2", "--read-only touch /e/x"],
             7: [f"-s 127.0.0.1:{servers.unused_ports(1)[0]} ls"], 9: ["set /e -f none", "top paths -i 0"]}
    for code, lines in cases.items():
        for line in lines:
            same(rig.shell(*line.split(), code=code).out, "")
    rig.shell("rm", "-ry", "", code=2)
    has(rig.shell("txn", "set /e x", "check /e/a 7", code=5).err, "operation 2, check /e/a")
    has(rig.shell(input=b"cd /e\ncat none\ntouch x\n", code=3).err, "line 2: /e/none")
    same(rig.shell("find", "/e", code=6).out.split(), ["/e", "/e/a", "/e/a/b"])
    for line in ("create -p /e/x/y", "set /e x", "touch /e/x", "rm /e/a/b", "rm -r /e/a", "mv /e/a /e/x", "cp -r /e/a /e/x", "sync /e/a /e/x",
                 "acl /e world:anyone:r", "edit /e", "lock /e/x -- false", "txn"):
        has(rig.shell("--dry-run", *line.split(), input=b"set /e x").out, "\t/e")
    same(rig.dump("/e"), before)


def values(rig):
    rig.shell("create", "/v", "-f", "-", input=BYTES * 3900)
    same(rig.zk.get("/v")[0], BYTES * 3900)
    same(rig.shell("cat", "/v").stdout, BYTES * 3900)
    same(b64decode(rig.json("cat", "/v")[0]["base64"]), BYTES * 3900)
    same(rig.run("bash", "-c", "ringkeeper shell cat /v | true; exit $PIPESTATUS", code=141).err, "")
    has(rig.shell("set", "/v", "-f", "-", input=BYTES * 5000, code=7).err, "jute.maxbuffer")
    rig.put({"/v/zip": gzip.compress(b"packed"), "/v/evil": "a\x1b[2J\x9b\rb".encode()})
    same(rig.shell("-s", f"{rig.address}/v", "cat", "-z", "zip").out, "packed")
    same(rig.shell("grep", "-l", "^packed$", "/v").out, "/v/zip\n")
    for line in "cat /v/evil", "tree -v /v", "grep a /v/evil", "tail -n 1 /v/evil":
        for form in "table", "json":
            same(re.findall("[\x1b\x9b\r]|2J", rig.shell("-o", form, *line.split()).out), ["2J"])
    stat = rig.zk.create("/v/mine", ephemeral=True, include_data=True)[1]
    [ours] = rig.json("stat", "/v/mine")
    same((ours["owner"], ours["czxid"], ours["created"]), (hex(stat.ephemeralOwner), hex(stat.czxid), stat.ctime))
    same(rig.shell("find", "/v", "--owner", ours["owner"]).out, "/v/mine\n")
    same(rig.shell("find", "/v", "--larger", "1k").out, "/v\n")
    same(rig.shell("ls", "-t", "-n", "2", "/v").out, "mine\nevil\n")
    rig.shell("txn", "create /v/ttl --ttl 1h", "create /v/box --container", "create -e /v/gone")
    same(sorted(rig.zk.get_children("/v")), ["box", "evil", "mine", "ttl", "zip"])


def copies(rig):
    rig.put({"/c": b"top", "/c/a b/ü": BYTES, "/c/a": b"inner", "/c/a/x": b"", "/c/null": None})
    rig.zk.set_acls("/c/a/x", [make_acl("ip", "127.0.0.1", all=True)])
    original = rig.dump("/c")
    rig.zk.create("/c/mine", ephemeral=True)
    for source, target in ("/c", "json:c.jsonl"), ("json:c.jsonl", "/c1"):
        rig.shell("cp", "-r", source, target)
    rig.shell("cp", "-r", "--no-acl", "/c", "dir:c")
    rig.shell("cp", "-r", "dir:c", "/c2")
    same(rig.dump("/c1"), original)
    same({path: it[0] for path, it in rig.dump("/c2").items()}, {path: it[0] or b"" for path, it in original.items()})
    rig.shell("diff", "/c", "/c1")
    has(rig.shell("diff", "/c", "/c2", code=1).out, "^acl\t/a/x\n")
    lines = (rig.folder / "c.jsonl").read_bytes().splitlines(keepends=True)
    rig.shell("sync", "-y", "json:-", "/c1", input=b"".join(lines[:-1]), code=9)
    rig.shell("cp", "-r", "json:-", "dir:out", input=b'{"path":"/"}\n{"path":"/.."}\n', code=9)
    rig.put({"/c2/extra/deep": b""})
    rig.zk.create("/c2/live/one", ephemeral=True, makepath=True)
    rig.zk.delete("/c2/null")
    rig.zk.set("/c2/a", b"other")
    rig.shell("sync", "/c", "/c2", code=2)
    rig.shell("sync", "-y", "/c", "/c2")
    rig.zk.delete("/c2/live/one")
    rig.zk.delete("/c2/live")
    rig.shell("mv", "/c2", "/c1/")
    same((rig.dump("/c1/c2"), rig.zk.exists("/c2")), (original, None))
    (rig.folder / "c/.git").mkdir()
    rig.shell("sync", "-y", "--no-acl", "/c/a", "dir:c")
    same(sorted(file.name for file in (rig.folder / "c").iterdir()), [".git", ".znode", "x"])
    rig.zk.create("/c/hidden", acl=[make_digest_acl("a", "b", all=True), make_acl("world", "anyone", read=True)])
    rig.shell("cp", "/c/hidden", "/c3", code=6)
    has(rig.shell("cp", "-y", "/c/a/x", "/c/null", code=2).err, "another ACL")
    for target in "/c/a/x", "/c/a/x/new/deep":
        has(rig.shell("cp", "-ry", "dir:c", target, code=2).err, "open to all")
    rig.shell("cp", "-ry", "--no-acl", "dir:c", "/c/a/x")
    rig.zk.create("/queue/item-", sequence=True, makepath=True)
    for command in ["mv"], ["cp", "-r"]:
        has(rig.shell(*command, "/queue", "/c3", code=2).err, "looks sequential")


def copies_that_would_do_harm(rig):
    rig.put({"/h": b"top", "/h/in": b"1", "/h/in/x": b"2", "/g": b"parent"})
    rig.zk.create("/g/x", b"mine", ephemeral=True)
    rig.zk.create("/guarded", acl=[make_acl("ip", "127.0.0.1", all=True)])
    rig.shell("cp", "-r", "/h/in", "dir:harm")
    rig.shell("cp", "-r", "/h/in", "json:harm.jsonl")
    before = [rig.dump(root) for root in ("/h", "/g", "/guarded")]
    for line, why in {"sync /h/in /h": "its own source", f"sync zk://{rig.address}/h/in /h": "its own source",
                      "sync json:harm.jsonl dir:.": "its own source", "cp -r json:harm.jsonl /g/": "have no name",
                      "cp -r /h/in /g": "belongs to its session", "sync /h /g/x": "belongs to its session", "diff /h /g/x": "is ephemeral",
                      "mv /h /guarded/new/h": "create it first", "cp -r /h /guarded/new/h": "create it first"}.items():
        has(rig.shell("-y", *line.split(), code=2).err, why)
    same([rig.dump(root) for root in ("/h", "/g", "/guarded")], before)
    has(rig.shell("diff", "/h/in", "/g", code=1).out, "removed\t/x")
    rig.shell("cp", "-r", "dir:harm", "/g/")
    same((rig.zk.get("/g")[0], rig.zk.get("/g/harm/x")[0]), (b"parent", b"2"))
    (rig.folder / "harm/sub/.git").mkdir(parents=True)
    rig.shell("sync", "-y", "/h/in/x", "dir:harm")
    same(sorted(file.name for file in (rig.folder / "harm").rglob("*")), [".git", ".znode", "sub"])


def files_keep_values_protected(rig):
    rig.put({"/saved": b"", "/saved/public": b"1"})
    rig.zk.set_acls("/saved/public", [*OWNED, *READ_ACL_UNSAFE])
    rig.shell("cp", "-r", "/saved", "dir:readable")
    rig.zk.create("/saved/key", b"secret", OWNED)
    (rig.folder / "shared").touch()
    (rig.folder / "shared").chmod(0o644)
    (rig.folder / "link").symlink_to("shared")
    rig.shell("cp", "-ry", "/saved", "json:link", **OWNER)
    same((rig.folder / "shared").stat().st_mode & 0o777, 0o600)
    for line in "cp -r /saved dir:saved", "cp /saved/key dir:saved", "sync /saved dir:saved", "cp -r json:shared dir:saved":
        has(rig.shell("-y", *line.split(), code=2, **OWNER).err, "keeps no ACLs")
    same((rig.folder / "saved").exists(), False)
    rig.shell("cp", "-r", "--no-acl", "/saved", "dir:saved", **OWNER)
    rig.shell("diff", "/saved", "dir:saved", **OWNER)
    mixed = b'{"path":"/","acl":["auth::cdrwa"]}\n{"path":"/new","value":"secret"}\n'
    for line in "cp -r json:- /mixed", "sync json:- /saved":
        has(rig.shell("-y", *line.split(), input=mixed, code=2, **OWNER).err, "open to all")


def sync_protects_a_value_before_it_writes_it(rig):
    """The sync is cut off right after the write of the value. The second source's ACL does not even let its owner write."""
    for root, acl in ("/early", OWNED), ("/frozen", [make_digest_acl("owner", "word", read=True, admin=True)]):
        rig.put({f"{root}/to": b"old"})
        rig.zk.create(f"{root}/from", b"planted", acl)
        line = Relay(rig.port, loses=b"planted")
        has(rig.shell("sync", "-y", f"{root}/from", f"zk://{line.address}{root}/to", code=7, **OWNER).err, "temporary ACL")
        same(rig.zk.get(f"{root}/to")[0], b"planted")
        rig.shell("cat", f"{root}/to", code=6)
        rig.shell("sync", "-y", f"{root}/from", f"{root}/to", **OWNER)
        same(rig.dump(f"{root}/to"), rig.dump(f"{root}/from"))
        rig.put({f"{root}/whole": b"old"})
        rig.shell("sync", "-y", f"{root}/from", f"{root}/whole", **OWNER)
        same(rig.dump(f"{root}/whole"), rig.dump(f"{root}/from"))


def nothing_open_is_made_below_a_protected_znode(rig):
    rig.zk.create("/safe", acl=OWNED)
    rig.zk.create("/dropbox", acl=[make_acl("world", "anyone", create=True)])
    rig.zk.create("/notices", acl=[*OWNED, *READ_ACL_UNSAFE])
    for line in ("create -p /safe/a/key 1", "create -p /safe/key 1", "create -p --if-absent /safe/key 1", "create -pS /safe/ 1", "touch -p /safe/a/key",
                 "create -p /dropbox/a/key 1"):
        has(rig.shell(*line.split(), code=2, **OWNER).err, "open to all")
    same(rig.zk.get_children("/safe") + rig.zk.get_children("/dropbox"), [])
    for line in ("create -p /safe/a/key 1 --acl auth::r", "create -p --if-absent /safe/a/key 2", "create -p --no-acl /safe/b/key 1",
                 "touch -p --no-acl /safe/c/key", "create -p /notices/a/key 1"):
        rig.shell(*line.split(), **OWNER)
    same([rig.zk.get_acls(path)[0] for path in ("/safe/a", "/safe/a/key", "/safe/b", "/safe/b/key", "/notices/a")],
         [OWNED, [make_digest_acl("owner", "word", read=True)], OPEN_ACL_UNSAFE, OPEN_ACL_UNSAFE, OPEN_ACL_UNSAFE])


def many_znodes(rig):
    names = [f"n{number:04}" for number in range(1200)]
    rig.shell("txn", input="\n".join(["create /m", *(f"create /m/{name} 123" for name in names)]).encode())
    rig.shell("mv", "/m", "/m2", code=2)
    rig.shell("mv", "-y", "/m", "/m2")
    same(sorted(rig.zk.get_children("/m2")), names)
    same(rig.json("du", "-d", "0", "/m2"), [{"size": 3600, "znodes": 1201, "path": "/m2"}])
    rig.shell("rm", "-ry", "/m2")
    same((rig.zk.exists("/m"), rig.zk.exists("/m2")), (None, None))


def an_edit_meets_another(rig):
    rig.put({"/edited": b"old"})
    done = rig.shell("edit", "-y", "/edited", code=5, VISUAL="""sh -c 'echo mine >$0; ringkeeper shell set /edited theirs'""")
    same((rig.zk.get("/edited")[0], Path(re.search(r"kept in (\S+)", done.err)[1]).read_text()), (b"theirs", "mine\n"))


CHECKS = [exit_codes, values, copies, copies_that_would_do_harm, files_keep_values_protected, sync_protects_a_value_before_it_writes_it,
          nothing_open_is_made_below_a_protected_znode, many_znodes, an_edit_meets_another]
