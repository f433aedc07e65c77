"""Locks, elections and watches: beside other libraries, and over a line that fails."""

import json
import signal
from pathlib import Path

from relay import Relay
from rig import Running, has, same, servers, until

HOLD = ["--", "sh", "-c", "echo held $$; read line"]


def is_dead(pid):
    try:
        return "zombie" in Path(f"/proc/{pid}/status").read_text()
    except OSError:
        return True


def locks_exclude(rig):
    # The program itself ends at once, and leaves the work to its child.
    work = "mkdir inside && echo $RINGKEEPER_FENCE >>fences && { (sleep 0.1; rmdir inside) & }"
    for contender in [rig.start("lock", "/l/many", "--", "sh", "-c", work) for _ in range(8)]:
        contender.ends()
    fences = list(map(int, (rig.folder / "fences").read_text().split()))
    same((len(set(fences)), fences), (8, sorted(fences)))
    rig.shell("lock", "/l/many", "--", "sh", "-c", "exit 42", code=42)
    rig.shell("lock", "/l/many", "--", "no-such-program", code=127)
    same(rig.zk.get_children("/l/many"), [])
    for words, script, exit_code, code in [(["--json", "lock", "/l/many", "--", "no-such-program"], b"", 127, "RK8009"),
                                           (["--json"], b"banana\n", 2, "RK8002"), ([], b"cat /no --json\n", 3, "RK8003")]:
        same(json.loads(rig.shell(*words, input=script, code=exit_code).err.splitlines()[-1])["code"], code)


def locks_with_kazoo(rig):
    with rig.zk.Lock("/l/kazoo", "python"):
        has(rig.shell("lock", "-w", "0", "/l/kazoo", "--", "true", code=8).err, "held by python")
        has(rig.shell("lock", "/l/kazoo", "--like", "curator", "--", "true", code=2).err, "would not see this one")
        ours = rig.start("lock", "/l/kazoo", "--id", "rust", *HOLD)
        ours.says("Waiting", "err")
        same([(it["role"], it["value"], it["host"]) for it in rig.json("who", "/l/kazoo")],
             [("holds", "python", "127.0.0.1"), ("waits", "rust", "127.0.0.1")])
        same(ours.text(), "")
    ours.says("held")
    same(rig.zk.Lock("/l/kazoo").acquire(blocking=False), False)
    ours.process.send_signal(signal.SIGTSTP)
    ours.process.terminate()
    ours.ends(143)
    same(rig.zk.get_children("/l/kazoo"), [])


def an_empty_path_is_safe_from_kazoo(rig):
    for command in "lock", "elect":
        for like in [], ["--like", "kazoo"]:
            ours = rig.start(command, "/l/empty", *like, *HOLD)
            ours.says("held")
            same([recipe("/l/empty").acquire(blocking=False) for recipe in (rig.zk.Lock, rig.zk.ReadLock, rig.zk.WriteLock)], [False] * 3)
            same(len(rig.zk.Election("/l/empty").contenders()), 1)
            ours.send("\n")
            ours.ends()


def an_empty_path_is_safe_from_the_plain_recipe(rig):
    """ZooKeeper's own recipe, like deploy/examples/lock.rs, sees only names that end with `lock-` and a number."""
    path = "/l/plain"

    def seen():
        return sorted((name for name in rig.zk.get_children(path) if name[:-10].endswith("lock-")), key=lambda name: name[-10:])

    first = rig.start("lock", path, "--id", "first", *HOLD)
    first.says("held")
    second = rig.start("lock", path, "--id", "second", *HOLD)
    second.says("Waiting", "err")
    plain = rig.zk.create(f"{path}/lock-", b"plain", ephemeral=True, sequence=True)
    same([rig.zk.get(f"{path}/{name}")[0] for name in seen()], [b"first", b"second", b"plain"])
    same([(it["role"], it["value"]) for it in rig.json("who", path)], [("holds", "first"), ("waits", "second"), ("waits", "plain")])
    # A waiter that has lost its alias queues again, and a holder stops.
    rig.zk.delete(f"{path}/{seen()[1]}")
    rig.zk.delete(f"{path}/{seen()[0]}")
    first.ends(8)
    until("a new place", lambda: [rig.zk.get(f"{path}/{name}")[0] for name in seen()] == [b"plain", b"second"])
    same(second.text(), "")
    rig.zk.delete(plain)
    second.says("held")
    second.send("\n")
    second.ends()
    same(rig.zk.get_children(path), [])


def other_contenders_decide_the_name(rig):
    go = rig.zk.create("/l/go/_c_0123456789abcdef0123456789abcdef-lock-", ephemeral=True, sequence=True, makepath=True)
    ours = rig.start("lock", "/l/go", "--", "sh", "-c", "echo $RINGKEEPER_PATH")
    ours.says("Waiting", "err")
    rig.zk.delete(go)
    ours.says("-lock-0000000001")
    ours.ends()
    rig.zk.create("/l/unknown/n_", ephemeral=True, sequence=True, makepath=True)
    has(rig.shell("elect", "/l/unknown", "--", "true", code=2).err, "n_0000000000 comes from an unknown library")
    rig.shell("lock", "-w", "0", "/l/unknown", "--like", "curator", "--", "true", code=8)
    rig.zk.create("/l/copied/a__lock__0000500000", makepath=True)
    has(rig.shell("lock", "/l/copied", "--", "true", code=9).err, "is not ephemeral")


def locks_with_curator(rig):
    """The shell, Curator and the shell again take their turns in the order in which they have queued."""
    for command, recipe in ("lock", "mutex"), ("lock", "read"), ("lock", "write"), ("elect", "latch"), ("elect", "selector"):
        path = f"/l/curator-{recipe}"
        first = rig.start(command, path, *HOLD)
        first.says("held")
        java = Running(rig, [*servers.JAVA_CLIENT, "-cp", servers.classpath("apache39"), Path(__file__).with_name("Contend.java"), rig.address, path, recipe])
        java.says("waits")
        last = rig.start(command, path, *HOLD)
        last.says("Waiting", "err")
        same(("held" in java.text(), len(rig.json("who", path))), (False, 3))
        first.send("\n")
        java.says("held")
        same(last.text(), "")
        java.send("\n")
        java.ends()
        last.says("held")
        last.send("\n")
        last.ends()


def a_lock_outlasts_lost_answers(rig):
    line = Relay(rig.port, loses=b"__lock__")
    names = rig.shell("-s", line.address, "lock", "/l/lost", "--", "ringkeeper", "shell", "ls", "/l/lost").out
    same((line.loses, [name[-10:] for name in names.split()]), (None, ["0000000000", "0000000001"]))


def a_deposed_leader_stands_again(rig):
    leader = rig.start("elect", "/l/leader", *HOLD)
    first = leader.says(r"held (\d+)")[1]
    rig.zk.delete("/l/leader/" + rig.zk.get_children("/l/leader")[0])
    second = leader.says(r"held (\d+)")[1]
    same(is_dead(first), True)
    leader.process.kill()
    until("the end of the program", lambda: is_dead(second))


def watches_move_to_the_next_server(rig):
    first, second = Relay(rig.port), Relay(rig.port)
    one, below = (rig.start("-s", f"{first.address},{second.address}", *words, "/w") for words in (["tail"], ["watch", "-r"]))
    one.says("start\t/w\t-")
    below.says("Watching", "err")
    rig.zk.create("/w", b"1")
    one.says("created\t/w\t1")
    below.says("created\t/w\n")
    first.is_silent = True
    rig.zk.set("/w", b"2")
    first.cut(is_silent=True)
    one.says("changed\t/w\t2")
    below.says("gap\t/w\n")
    rig.zk.create("/w/x")
    rig.zk.delete("/w", recursive=True)
    below.says("created\t/w/x\n.*deleted\t/w/x\n.*deleted\t/w\n")
    one.says("deleted\t/w")
    for watcher in one, below:
        watcher.process.terminate()
        watcher.ends(143)


def a_holder_that_is_cut_off_stops_first(rig):
    line = Relay(rig.port)
    tail = rig.start("-s", line.address, "--session-timeout", "8", "tail", "/after")
    holder = rig.start("-s", line.address, "--session-timeout", "16", "lock", "/l/cut", "--", "sh", "-c", "trap '' TERM; sleep 300 & echo $!; wait")
    grandchild = holder.says(r"(\d+)\n")[1]
    tail.says("start")
    line.is_silent = True
    with rig.zk.Lock("/l/cut"):
        same(is_dead(grandchild), True)
    holder.ends(8)
    # The shorter session has expired, too.
    line.cut()
    tail.says("gap")
    rig.zk.create("/after", b"new")
    tail.says("/after\tnew")
    tail.process.terminate()


def top_counts(rig):
    top, session = rig.start("top", "-o", "json", "-i", "500ms"), hex(rig.zk.client_id[0])
    while top.process.poll() is None:
        rig.zk.get("/")
    for pattern in '"members".*"requests_per_second":[1-9]', '"operations".*"reads_per_second":[1-9]', f'"{session}","requests_per_second":[1-9]':
        has(top.text(), pattern)


def the_console(rig):
    admin, path = ("--admin", f"127.0.0.1:{rig.admin_port}"), "/seen/a&b c"
    rig.zk.create(f"{path}/mine", ephemeral=True, makepath=True)
    rig.zk.get_children(path, watch=lambda event: None)
    same([(it["session"], it["kinds"]) for it in rig.json(*admin, "watchers", path)], [(hex(rig.zk.client_id[0]), "children")])
    same(rig.json(*admin, "owner", f"{path}/mine")[0]["user"], "super")
    has(rig.shell(*admin, "rm", "-r", "/seen", code=2).err, "3 znodes.*1 of them ephemeral. The servers are 127.0.0.1:[0-9]+.\n  1 watcher on 127.0.0.1")
    until("a hot path", lambda: [rig.zk.get(path) for _ in range(100)] and path in rig.shell(*admin, "top", "paths", "-i", "0").out)


CHECKS = [locks_exclude, locks_with_kazoo, an_empty_path_is_safe_from_kazoo, an_empty_path_is_safe_from_the_plain_recipe,
          other_contenders_decide_the_name, a_lock_outlasts_lost_answers, a_deposed_leader_stands_again, watches_move_to_the_next_server,
          top_counts]
OUTAGES = [a_holder_that_is_cut_off_stops_first]
