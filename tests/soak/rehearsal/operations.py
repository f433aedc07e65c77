"""What operators do, with the manual's commands. Each checks that the commands did all that was asked."""

import contextlib
import itertools
import shutil
import subprocess
import time
from pathlib import Path

import alerts
import pages
from findings import check, say, within
from member import expect
from pages import follow
from residents import TREE_IS_FULL, Session, verify_tree

from client import Refused
from machines import excused, shell, status

ALL_HOSTS = {"zk1 zk2 zk3": "zk1 zk2 zk3 zk4 zk5"}
# A continuous backup fetches twice a second.
BACKUP_LAG_SECONDS = 3


def write_myid(host):
    follow("replace-disk", "chown", "myid", {"zk2": host.name, "echo 2": f"echo {host.sid}"})


def deploy_stores(world, authority, keys):
    """To the applications and the backup job."""
    Path("deployed").mkdir(exist_ok=True)
    for name, source in ("authority", authority), ("app", f"{keys}/app.pem"), ("operator", f"{keys}/operator.pem"):
        Path(shutil.copy(source, "deployed/next")).rename(f"deployed/{name}.pem")
    for application in world.applications:
        application.restart()


def start_backup(world, folder):
    stores = "--trust-store deployed/authority.pem --key-store deployed/operator.pem"
    command = pages.lines("backup", "--follow", replace={"current": f"{folder} {stores}", "follow.log &": f"{folder}.log"})
    world.backup = subprocess.Popen(["bash", "-c", f"exec {command}"])
    log = Path(f"{folder}.log")
    within(180, lambda: world.backup.poll() is not None or (log.exists() and "following" in log.read_text()))
    expect("following" in log.read_text(), f"the backup does not begin: {log.read_text()[-1000:]}")


def rolling_restart(world, _):
    before = {host: host.pid() for host in world.members}
    shell(f"set -- {' '.join(f'{host}:2281' for host in world.members)}\n{pages.script('restart')}")
    check(all(host.pid() != pid for host, pid in before.items()), "the rolling restart left a member out")


def replaced_disk(world, dice):
    host = world.victim(dice)
    say(f"{host} gets a new disk")
    follow("replace-disk", "ok-to-stop", replace={"ok-to-stop 2": f"ok-to-stop {host.sid}", "zk2": host.name})
    host.new_disk()
    write_myid(host)
    follow("replace-disk", "systemctl start", "status", {"zk2": host.name})
    verify_tree(host, "/data/dubbo")


def added_member(world, _):
    def is_listed():
        with Session(world.healthy()) as client:
            client.sync()
            return f"{line}:participant".encode() in client.get("/zookeeper/config")[0]

    host = world.spare
    line = f"server.{host.sid}={host}:2888:3888"
    shell(f"{{ grep -v '^server[.]' zoo.cfg; echo {line}; }} > 5.cfg")
    follow("member", "member list --json", replace={"4.cfg": f"5.cfg; put {host} zoo.cfg < 5.cfg"})
    write_myid(host)
    host.ssh("systemctl start ringkeeper")
    follow("member", "member add", replace={"$new": line})
    check(is_listed(), "`member add` ended with 0, but the server is no voter")
    verify_tree(host, "/data/states")
    # member.md advises this, because all clients reconnect when the leader is removed.
    follow("restart", "handover", replace={"127.0.0.1:8083": f"{host}:8080"})
    follow("member", "member remove", replace={"4": str(host.sid)})
    check(not is_listed(), "`member remove` ended with 0, but the server is still a voter")
    host.ssh("systemctl stop ringkeeper")


def new_authority(world, _):
    follow("replace-ca", "cert new-members", "status", ALL_HOSTS)
    deploy_stores(world, "both-clients.pem", "clients")
    follow("replace-ca", "put $host member.pem", "status", ALL_HOSTS)
    deploy_stores(world, "both-clients.pem", "new-clients")
    follow("replace-ca", "member-ca.pem < new-members", "--key-store clients/", ALL_HOSTS)
    deploy_stores(world, "clients/authority.pem", "clients")
    answer = shell("! ringkeeper shell ls / --key-store retired.*/clients/operator.pem --connect-timeout 2")
    check("rejects the certificate" in answer, f"a certificate of the old CA is not rejected: {answer}")


def delete(world, root):
    follow("deleted", "shell rm -r", replace={"/app/config": f"{root} --server {world.healthy()}:2281"})
    with Session(world.healthy()) as client:
        client.sync()
        check(not client.exists(root), f"`rm -r` ended with 0, but {root} exists")
    say(f"{root} is deleted")


def mass_deletion(world, dice):
    root = f"/data/clickhouse-{dice.randrange(8)}"
    delete(world, root)
    check("delete" in follow("deleted", "history -r", replace={"/app/config": root}), "the history does not show the deletion")
    find_session = pages.lines("deleted", "undo /app/config --dry-run", "read -r session", {"/app/config": root})
    undo = pages.lines("deleted", "undo /app/config --session $session --yes", replace={"/app/config": root}).strip()
    # If the command's member fails, the operator resumes the undo as RK8022 says.
    resumed = f"{undo.replace(' --session $session', '')} --only-missing --to $(grep -aoPm1 'Back to \\K0x\\w+' undo.log)"
    shell(f"{find_session}{undo} &> undo.log || {{ tail -n 3 undo.log; grep -aq RK8022 undo.log; {resumed} > /dev/null; }}")
    verify_tree(world.healthy(), root)


def runaway_client(world, _):
    """From an address of its own, it leaks connections, and creates znodes until the tree is full."""
    source, host, leaked = "10.0.0.99", world.healthy(), []
    shell(f"ip address replace {source}/24 dev switch")
    world.tree_may_be_full = True
    with Session(host, source=source) as client:
        for _ in range(200):
            with contextlib.suppress(OSError):
                leaked.append(host.dial(2, source))
        check(len(leaked) < 200, "connections from one address are not limited")
        client.create("/app/runaway")
        names = itertools.count()

        def is_refused():
            try:
                client.create(f"/app/runaway/{next(names)}", bytes(100_000))
            except Refused as refused:
                expect(refused.error == TREE_IS_FULL, str(refused))
                return True

        expect(within(300, is_refused, 0), "the tree has no limit")
        say("the tree is full")
        check(within(30, lambda: is_refused() and {"TreeIsFull", "TreeFillsUp"} <= alerts.firing()), "a full tree fires no alert")
        check(status()["condition"] != "good", "`status` says GOOD while the tree is full")
    delete(world, "/app/runaway")
    world.tree_may_be_full = False
    world.expect_cleared("TreeIsFull", "TreeFillsUp")


def disaster(world):
    with excused(world.members):
        world.is_lost, lost_at = True, time.monotonic()
        shell("".join(f"ssh {host} systemctl kill ringkeeper & " for host in world.members) + "wait")
    for application in world.applications:
        application.process.kill()
    check(within(30, lambda: "MemberDown" in alerts.firing()), "the loss of all machines fires no alert")
    check(status()["condition"] == "nobody answers", "`status` does not report the loss of all machines")
    world.backup.terminate()
    world.backup.wait(60)
    follow("disaster", "backup verify")
    for host in world.members:
        host.new_disk()
        write_myid(host)
        # A new machine also lacks the flags that a migration has carried over from Apache.
        (host.directory / "etc/java.env").unlink(missing_ok=True)
        shell(f"rm {host.directory}/etc/zoo.cfg*; {pages.lines('secure', 'put()')} put {host} zoo.cfg < zoo.cfg")
    follow("disaster", "backup restore", replace={"do ringkeeper": "do ssh zk$n sudo ringkeeper", "$n.cfg": "/etc/ringkeeper/zoo.cfg",
                                                  'current --at "before $zxid"': "$PWD/current"})
    for host in world.members:
        host.ssh("systemctl start ringkeeper")
    follow("disaster", "status")
    verify_tree(world.members[-1], "/data")
    with Session(world.members[0]) as client:
        check(not client.children("/app/herd"), "ephemeral znodes have outlived their ensemble")
        for writer in world.writers:
            least = max(version for at, version in writer.acknowledged if at < lost_at - BACKUP_LAG_SECONDS)
            value, stat = client.get(writer.path)
            check(least <= stat.version <= writer.version + 1 and value == writer.value(stat.version),
                  f"{writer.name} had written version {writer.version}, and the backup has {stat.version}")
        client.create("/app/restored")
    start_backup(world, "after")
