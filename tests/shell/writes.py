"""For every command that writes: no value gets unexpected readers, and a command of many steps checks first and can be finished."""

import json
import re
import signal
import subprocess
from dataclasses import dataclass
from itertools import count

from kazoo.security import OPEN_ACL_UNSAFE, make_acl, make_digest_acl
from past import mark, own_server
from relay import Relay
from rig import expect, has, same

OWNER, OWNED = {"RINGKEEPER_USER": "owner", "RINGKEEPER_PASSWORD": "word"}, [make_digest_acl("owner", "word", all=True)]
FROZEN = [make_acl("world", "anyone", read=True)]
LOCAL = "ip:127.0.0.1:cdrwa"
# A deletion in a multi, and a setACL for version 0.
DELETION, NEW_ACL = b"\0\0\0\2\0\xff\xff\xff\xff", b"127.0.0.1\0\0\0\0"
NUMBERS = count()


@dataclass
class Writer:
    """In each line, @ is the root of a tree that the check makes for that line."""

    refused: tuple = ()
    """Lines that would let strangers read the word `secret`."""
    private: tuple = ()
    """Lines that write it, and succeed."""
    large: str = ""
    """A line of several transactions."""
    stops: tuple = ()
    """For each stage of that line, bytes of its first write."""


COMMANDS = {
    "create": Writer(["create @/vault/a secret", "create -S @/vault/ secret", "create -p @/vault/a/b secret", "create -e @/vault/a secret",
                      "create --if-absent @/vault/a secret", "create --if-absent @/open secret --acl auth::cdrwa",
                      "-s SERVER@/vault/a create / secret"],
                     ["create @/vault/a secret --acl auth::cdrwa", "create -p @/vault/a/b secret --acl auth::r"]),
    "put": Writer(["put @/vault/a secret", "put -p @/vault/a/b secret", "put @/open secret --acl auth::cdrwa"],
                  ["put @/open secret --acl auth::cdrwa -y", "put @/open secret --acl auth::r -y", "put @/vault/key secret",
                   "put @/vault/key secret --acl auth::cdrwa"]),
    "touch": Writer(["touch @/vault/secret", "touch -p @/vault/a/secret"]),
    "txn": Writer(["txn 'create @/vault/a secret'", "txn 'create @/new --acl auth::cdrwa' 'create @/new/a secret'",
                   "txn 'rm @/alone' 'create @/alone secret'"], ["txn 'create @/vault/a secret --acl auth::cdrwa'"]),
    "set": Writer(private=["set @/vault/key secret"]),
    "edit": Writer(private=["edit -y @/vault/key"]),
    "cp": Writer(["cp dir:secret @/vault/a", "cp json:plain @/vault/a", "cp dir:secret @/vault/a/b", "cp -y json:owned @/open",
                  "cp json:password @/new"], ["cp json:owned @/new"], "cp -ry @/from @/to", [b"value"]),
    "sync": Writer(["sync -y dir:secret @/vault/a"], ["sync -y json:owned @/open"], "sync -y @/from @/to", [b"value"]),
    "mv": Writer(["mv @/open @/vault/a/secret"], ["mv @/hoard @/new"], "mv -y @/from @/to", [b"value", DELETION]),
    "acl": Writer(["acl -y @/open digest:owner:secret:cdrwa"], large=f"acl -ry @/from {LOCAL}", stops=[NEW_ACL]),
    "rm": Writer(large="rm -ry @/from", stops=[DELETION]),
    # Their values are for all clients: the limits, and the name of a contender.
    "quota": Writer(), "lock": Writer(), "elect": Writer(),
}
READERS = "ls tree find grep du cat stat diff watch tail who owner watchers whoami top word help".split()  # noqa: SIM905


def run(rig, line, root, **options):
    line = line.replace("@", root).replace("SERVER", rig.address)
    return rig.run("bash", "-c", f"ringkeeper shell {line}", **OWNER, VISUAL="sed -i s/old/secret/", **options)


def every_command_is_judged(rig):
    listed = re.findall(r"^  (\S+)", rig.shell("help").out.split("Commands:")[1].split("\n\n")[0], re.M)
    same(sorted(listed), sorted([*COMMANDS, *READERS]))
    for name in "put", "quota set":
        same(rig.shell("help", *name.split()).out, rig.shell(*name.split(), "--help").out)
    rig.shell("help", "nonsense", code=2)


def vault(rig):
    root = f"/rule{next(NUMBERS)}"
    rig.put({f"{root}/open": b"old"})
    for name, value in {"vault": b"", "vault/key": b"old", "alone": b"old", "hoard": b"secret"}.items():
        rig.zk.create(f"{root}/{name}", value, OWNED)
    return root


def no_value_gets_unexpected_readers(rig):
    (rig.folder / "secret").write_text("secret")
    for name, acl in {"plain": [], "owned": ["auth::cdrwa"], "password": ["digest:owner:secret:cdrwa"]}.items():
        (rig.folder / name).write_text(json.dumps({"path": "/", "value": "secret", "acl": acl}))
    root = vault(rig)
    before = rig.dump(root)
    for line in (line for writer in COMMANDS.values() for line in writer.refused):
        done = run(rig, line, root, code=4 if "if-absent @/open" in line else 2)
        expect("owner:secret" not in done.err, f"{line} shows the password")
        same((line, rig.dump(root)), (line, before))
    for line in (line for writer in COMMANDS.values() for line in writer.private):
        run(rig, line, root := vault(rig))
        written = [acl for path, (value, acl) in rig.dump(root).items() if value == b"secret" and path != "/hoard"]
        same((line, [[entry.id for entry in acl] for acl in written]), (line, [[OWNED[0].id]]))
    for line in "create --no-acl @/vault/a x", "touch --no-acl @/vault/b", "txn 'create --no-acl @/vault/c'":
        run(rig, line, root)
    same([rig.zk.get_acls(f"{root}/vault/{name}")[0] for name in "abc"], [OPEN_ACL_UNSAFE] * 3)
    run(rig, "create --if-absent @/vault/dropped x --acl world:anyone:w", root)
    run(rig, "create @/vault/key x", root, code=4)
    run(rig, "create @/vault/none/a x", root, code=3)


def large(rig):
    """More znodes than one transaction takes. /from/a is deleted last, and /from/z is created last."""
    root = f"/rule{next(NUMBERS)}"
    rig.put({f"{root}/from/a/child": b"value", f"{root}/from/z/child": b"value"})
    fill = rig.zk.transaction()
    for number in range(1100):
        fill.create(f"{root}/from/k{number}", b"value")
    fill.commit()
    return root


def state(rig, root):
    """The export is quicker than kazoo."""
    return rig.shell("cp", "-r", root, "json:-", RINGKEEPER_USER="super", RINGKEEPER_PASSWORD="secret").out


class Trigger(Relay):
    """Calls `act` before it passes on the first request that has the bytes `marker`."""

    def __init__(self, rig, marker, act):
        self.marker, self.act = marker, act
        super().__init__(rig.port)

    def on_request(self, data):
        if self.marker and self.marker in data:
            self.marker = None
            self.act()


def heed_interrupts():
    """A test run in the background inherits an ignored SIGINT."""
    signal.signal(signal.SIGINT, signal.SIG_DFL)


def disturbed(rig, line, root, marker, act):
    """Runs the line, and calls `act` with its process at the first request with `marker`. Returns the exit code and the messages."""
    way = Trigger(rig, marker, lambda: act(process))
    process = subprocess.Popen(["ringkeeper", "shell", "-s", way.address, *line.replace("@", root).split()], env=rig.env | OWNER,
                               stderr=subprocess.PIPE, text=True, preexec_fn=heed_interrupts)
    said = process.communicate(timeout=120)[1]
    return process.returncode, said


def finish(rig, said):
    """Only the printed command names the server and the user."""
    rig.run("bash", "-c", re.search("To finish: (.*)", said)[1], RINGKEEPER_PASSWORD="word", RINGKEEPER_SERVER="127.0.0.1:1")


def a_refusal_comes_before_the_first_change(rig):
    root = large(rig)
    for name in "az":
        rig.zk.set_acls(f"{root}/from/{name}", FROZEN)
    before = state(rig, root)
    for writer in (writer for writer in COMMANDS.values() if writer.large):
        has(run(rig, writer.large, root, code=6).err, "/[az].*nothing was changed")
        same((writer.large, state(rig, root)), (writer.large, before))
    has(run(rig, "rm -ry @/from/k0 @/none", root, code=3).err, "/none")
    lines = [{"path": "/"}, *({"path": f"/k{number}"} for number in range(1100))]
    for last, code in ({"value": "x" * 1_100_000}, 7), ({"acl": ["ip:nowhere:r"]}, 9):
        (rig.folder / "lines").write_text("\n".join(map(json.dumps, [*lines, {"path": "/z", **last}])))
        has(run(rig, "cp -r json:lines @/to", root, code=code).err, "/to/z.*nothing was changed")
    same(state(rig, root), before)


def an_interrupted_command_is_finished(rig):
    for writer in (writer for writer in COMMANDS.values() if writer.large):
        run(rig, writer.large, undisturbed := large(rig))
        for marker in writer.stops:
            code, said = disturbed(rig, writer.large, root := large(rig), marker, lambda process: process.send_signal(signal.SIGINT))
            same((writer.large, code), (writer.large, 130))
            has(said, r"interrupted; 1000 of 1105 changes are made, and the next is")
            has(said, "To finish: .* --user owner")
            finish(rig, said)
            same((writer.large, state(rig, root)), (writer.large, state(rig, undisturbed)))


def an_acl_that_shuts_its_author_out_is_finished(rig):
    code, said = disturbed(rig, "acl -ry @/from ip:127.0.0.1:c", root := large(rig), NEW_ACL, lambda it: it.send_signal(signal.SIGINT))
    same(code, 130)
    finish(rig, said)
    rig.shell("acl", "-ry", "--resume", f"{root}/from", LOCAL, code=6)
    same({tuple(json.loads(line)["acl"]) for line in state(rig, f"{root}/from").splitlines()}, {("ip:127.0.0.1:c",)})


def a_move_keeps_the_writes_of_other_clients(rig):
    move = COMMANDS["mv"].large
    for marker in COMMANDS["mv"].stops:
        root = large(rig)

        def write(_, root=root):
            rig.zk.set(f"{root}/from/a", b"late")
            rig.zk.create(f"{root}/from/a/new", b"late")

        same(disturbed(rig, move, root, marker, write)[0], 0)
        same([rig.zk.get(f"{root}/to/{name}")[0] for name in ("a", "a/new", "k0")], [b"late", b"late", b"value"])
        same(rig.zk.exists(f"{root}/from"), None)
    code, said = disturbed(rig, move, root := large(rig), b"value", lambda _: rig.zk.delete(f"{root}/from/k0"))
    has(f"{code} {said}", "^5 .*deleted 1 znode during the move")
    has(run(rig, move, root, code=4).err, "(?s)only copy.*mv --resume")
    rig.zk.set(f"{root}/to/k1", b"newer")
    has(run(rig, "mv -y --resume @/from @/to", root, code=5).err, "/to/k1 differs from")
    rig.zk.set(f"{root}/from/k1", b"newer")
    finish(rig, said)
    same((rig.zk.exists(f"{root}/from"), rig.zk.exists(f"{root}/to").numChildren), (None, 1102))


def a_resumed_move_overwrites_only_its_own_copies(rig):
    for marker, name, writes in (DELETION, "z/child", ["from"]), (b"value", "k999", ["from", "to"]):
        _, said = disturbed(rig, COMMANDS["mv"].large, root := large(rig), marker, lambda it: it.send_signal(signal.SIGINT))
        for side in writes:
            rig.shell("put", "-p", f"{root}/{side}/{name}", side)
        before = rig.zk.get(f"{root}/to/{name}")
        has(run(rig, "mv -y --resume @/from @/to", root, code=5).err, f"/to/{name} differs from")
        same(rig.zk.get(f"{root}/to/{name}"), before)
    _, said = disturbed(rig, COMMANDS["mv"].large, root := large(rig), b"value", lambda it: it.send_signal(signal.SIGINT))
    rig.zk.set(f"{root}/from/k0", b"late")
    finish(rig, said)
    same(rig.zk.get(f"{root}/to/k0")[0], b"late")


def a_change_of_the_password_is_finished(rig):
    run(rig, "acl -ry @/from auth::cdrwa", root := large(rig))
    entry = f"digest:{make_digest_acl('owner', 'new').id.id}:cdrwa"
    first_write = entry[7:-6].encode() + b"\0\0\0\1"
    code, said = disturbed(rig, f"acl -ry @/from {entry}", root, first_write, lambda it: it.send_signal(signal.SIGINT))
    same(code, 130)
    finish(rig, said)
    same({tuple(json.loads(line)["acl"]) for line in state(rig, f"{root}/from").splitlines()}, {(entry,)})


def a_move_overwrites_no_unrelated_target(rig):
    root = f"/rule{next(NUMBERS)}"
    rig.put({f"{root}/{name}/value": name.encode() for name in ("older", "from", "younger")})
    before = rig.dump(root)
    run(rig, "mv -y --resume @/from @/older", root, code=4)
    run(rig, "mv -y --resume @/from @/younger", root, code=5)
    same(rig.dump(root), before)


def a_password_that_looks_like_a_hash_is_refused(rig):
    root, password = vault(rig), "A" * 42 + "Q="
    for line in f"acl -y {root}/open", f"create {root}/new --acl":
        done = rig.shell(*line.split(), f"digest:owner:{password}:r", code=2, **OWNER | {"RINGKEEPER_PASSWORD": password})
        has(done.err, "your password")


def a_quota_is_foreseen(rig):
    root = large(rig)
    run(rig, "quota set @ --znodes 2150", root)
    before = state(rig, root)
    for name in "cp", "mv":
        has(run(rig, COMMANDS[name].large, root, code=9).err, "quota.*nothing was changed")
    same(state(rig, root), before)
    run(rig, "quota rm @", root)


def a_hard_quota_needs_enforcement(rig):
    with own_server("") as server:
        rig.shell("create", "/app", **server.env)
        has(rig.shell("quota", "set", "/app", "--znodes", 3, code=9, **server.env).err, "enforceQuota=true")
        same(rig.shell("quota", "list", **server.env).out, "")
        rig.shell("quota", "set", "/app", "--znodes", 3, "--soft", **server.env)


def an_interrupted_undo_is_finished(rig):
    root = f"/rule{next(NUMBERS)}"
    rig.put({f"{root}/{number}": b"value" * 120_000 for number in range(3)})
    before, zxid = rig.dump(root), mark(rig)
    for choice in ["--to", zxid], ["--session", hex(rig.zk.client_id[0]), "--since", zxid]:
        for number in range(3):
            rig.zk.delete(f"{root}/{number}")
        way = Relay(rig.port, loses=f"{root}/1".encode() + (600_000).to_bytes(4, "big"))
        place = ["-s", way.address, "--admin", f"127.0.0.1:{rig.admin_port}"]
        finish(rig, rig.run("ringkeeper", "undo", root, *choice, "-y", *place, code=7).err)
        same(rig.dump(root), before)


CHECKS = [every_command_is_judged, no_value_gets_unexpected_readers, a_refusal_comes_before_the_first_change,
          an_interrupted_command_is_finished, an_acl_that_shuts_its_author_out_is_finished, a_move_keeps_the_writes_of_other_clients]
OWN_CHECKS = [a_resumed_move_overwrites_only_its_own_copies, a_change_of_the_password_is_finished,
              a_move_overwrites_no_unrelated_target, a_password_that_looks_like_a_hash_is_refused,
              a_quota_is_foreseen, a_hard_quota_needs_enforcement, an_interrupted_undo_is_finished]
