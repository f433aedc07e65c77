"""`inspect` and `recover`."""

import contextlib
import json
import os
import re
import shutil
import subprocess

from common import LONG, Changing, Failed, command, expect, servers, wait_for, wire
from client import SessionLost


def summary(member):
    """Its file for `recover`."""
    file = member.directory / "survivor.json"
    file.write_text(command("inspect", member.cfg, "--json"))
    return file


def listing(*words, fails=None):
    return [json.loads(line) for line in command("inspect", *words, "--json", fails=fails).splitlines()]


def plan_name(shown):
    return re.search(r"--confirm (\w+)", shown)[1]


def recover(member, *words):
    shown = command("recover", member.cfg, *words)
    command("recover", member.cfg, *words, "--confirm", plan_name(shown))
    return shown


def files_of(member):
    return {path: (path.stat().st_size, path.stat().st_mtime_ns) for path in member.directory.rglob("*") if path.is_file() and path.name != "lock"}


def write(cluster, path, data=b""):
    """Returns when every awake member has it on its disk."""
    with cluster.leader(LONG).connect() as client:
        client.create(path, data)
    cluster.settle()
    for member in cluster.awake():
        words = [servers.ringkeeper_binary(), "inspect", member.cfg, "--transactions"]
        wait_for(f"{member} logs {path}", lambda: f" {path} ".encode() in subprocess.run(words, capture_output=True).stdout, LONG)


def kill(*members):
    for member in members:
        member.kill()


def names(member):
    with member.connect() as client:
        client.sync()
        return set(client.children("/")) - {"zookeeper"}


def two_of_five():
    """The better survivor goes on, the other joins it, and clients of the lost ensemble are told the truth."""
    with Changing("rk,rk,rk,rk,rk") as cluster:
        leader, (better, worse, *_) = cluster.leader(), cluster.followers()
        gone = [member for member in cluster.members if member not in (better, worse)]
        holder = leader.connect(40000)
        holder.create("/lock", flags=wire.EPHEMERAL)
        write(cluster, "/both")
        early = summary(worse)
        worse.kill()
        write(cluster, "/one")
        lost = ("--lost", ",".join(str(member.sid) for member in gone))
        command("recover", better.cfg, *lost, fails="a server is running on this directory")
        better.kill()
        holder.create("/neither")
        command("recover", better.cfg, early, *lost, fails="was running")
        words = (summary(better), summary(worse), *lost)
        command("recover", better.cfg, *words, fails=f"server {gone[0].sid} is running")
        kill(*gone)

        before = files_of(better)
        command("recover", better.cfg, *lost, fails=f"nothing is known of server {worse.sid}")
        command("recover", better.cfg, words[1], summary(gone[0]), fails="the survivors are a quorum")
        command("recover", better.cfg, better.cfg, fails="not the output of")
        command("recover", better.cfg, *words, "--confirm", "yes", fails="RK6005")
        shown = command("recover", better.cfg, *words)
        expect(files_of(better) == before, "files have changed without a confirmation")
        expect(f"Server {better.sid} has the newest" in shown and "Every write after" in shown, shown)
        confirmed = (*words, "--confirm", plan_name(shown))
        expect("is the new ensemble" in command("recover", better.cfg, *confirmed), "the better one does not go on")
        command("recover", better.cfg, *confirmed, fails="RK6004")
        cluster.members = [better]
        better.launch()
        cluster.agree()
        expect("add this server" in command("recover", worse.cfg, *confirmed), "there are two new ensembles")
        command("recover", worse.cfg, "--lost", f"{lost[1]},{better.sid}", fails="no survivor has any data")
        expect(listing(next(worse.data.glob("before-recovery.*")), "--znodes", "/both"), "its old data is not kept")

        expect(names(better) == {"both", "one"}, names(better))
        try:
            holder.connect(better.address)
            raise Failed("a session goes on whose write is lost")
        except SessionLost:
            holder.session, holder.password = 0, bytes(16)
        seen = holder.last_zxid
        holder.connect(better.address)
        expect(holder.create("/after")[1].czxid > seen, "a zxid is given twice")
        holder.close()
        # Between the steps of `member add`, a joiner's files list one voter.
        worse.observer = True
        cluster.members.append(worse)
        worse.launch()
        cluster.change("add", worse.entry)
        cluster.change("remove", worse.sid)
        wait_for("the joiner has the list of one", lambda: worse.stored()[:-1] == [better.entry], LONG)
        cluster.dismiss(worse)
        worse.observer = False
        # It goes on as a learner. The old leader breaks the rule and brings the lost write along.
        for member in worse, leader:
            cluster.members.append(member)
            member.launch()
            cluster.change("add", member.entry)
        cluster.agree()
        better.kill()
        cluster.settle()
        expect(names(leader) == names(worse) == {"both", "one", "after"}, names(leader))
        cluster.check_same()


def old_members_return():
    """As a quorum they serve again, which nothing can prevent. But they get neither the founder nor its clients."""
    cluster = Changing("rk,rk,rk", settings="")
    founder, *old = cluster.members
    founder.settings = f"dataLogDir={founder.directory}/journal\n"
    with cluster:
        write(cluster, "/old")
        kill(*cluster.members)
        owner = os.geteuid() or 65534
        os.chown(founder.data, owner, -1)
        recover(founder, "--lost", "2,3")
        expect({file.stat().st_uid for file in founder.data.glob("ringkeeper/*")} == {owner}, "the server's user cannot read its files")
        cluster.launch()
        cluster.wait_serving(seconds=LONG)
        with founder.connect() as new, old[0].connect() as stale:
            new.create("/new")
            stale.create("/stale")
            try:
                new.connect(old[0].address, retry=False)
                raise Failed("an old member serves a client of the new ensemble")
            except OSError:
                pass
        # Somebody puts the old list back. The old leader refuses the founder, which wins the next election.
        founder.stop()
        founder.cfg.unlink()
        founder.launch()
        leader = cluster.leader(LONG, among=old)
        wait_for("the founder is refused", lambda: "far beyond" in leader.words, LONG)
        leader.kill()
        expect(cluster.leader(LONG) is founder, "an old member leads")
        leader.launch()
        cluster.settle()
        expect(all(names(member) == {"old", "new"} for member in cluster.members), "the new history is not everybody's")


def disagreement():
    """Two disks that have different transactions under the same zxids."""
    with contextlib.closing(Changing("rk,rk,rk,rk,rk")) as cluster:
        for member in cluster[1], cluster[2]:
            member.write_configuration()
            with servers.Server("ringkeeper", "admin.enableServer=false\npreAllocSize=1024\n", port=member.client_port) as server:
                with member.connect() as client:
                    client.create(f"/of{member.sid}")
                server.kill()
                shutil.copytree(server.directory / "data/ringkeeper", member.data / "ringkeeper")
        command("recover", cluster[1].cfg, summary(cluster[2]), "--lost", "3,4,5", fails="different ensembles")
        for member in cluster[1], cluster[2]:  # Data of 0.1 has no identity.
            (member.data / "ringkeeper/identity").unlink()
        command("recover", cluster[1].cfg, summary(cluster[2]), "--lost", "3,4,5", fails="servers 1 and 2 disagree")


def damage():
    """The only survivor has a bad byte in its journal."""
    with Changing("rk,rk,rk", settings="") as cluster:
        for name in "first", "second", "third":
            write(cluster, f"/{name}", b"\xff\x1b" + name.encode())
        kill(*cluster.members)
        survivor = cluster[1]
        expect(listing(survivor.data, "--znodes", "/first", "--values")[0]["data_base64"] == "/xtmaXJzdA==", "other data")
        expect("base64" not in command("inspect", survivor.data, "--transactions"), "data is shown unasked")
        journal = next(file for file in survivor.data.glob("ringkeeper/journal.*") if b"/second" in file.read_bytes())
        journal.write_bytes(journal.read_bytes().replace(b"/second", b"/secomd"))
        expect("DAMAGED" in command("inspect", survivor.cfg, fails="damaged"), "the summary hides the damage")
        expect([it["path"] for it in listing(journal, fails="damaged") if it["op"] == "create2"] == ["/first"], "not up to the damage")
        command("inspect", survivor.directory, fails="no snapshot and no journal")
        expect("DAMAGED" in recover(survivor, "--lost", "2,3"), "the plan hides the damage")
        survivor.launch()
        expect(names(survivor) == {"first"}, names(survivor))
        # Without reconfiguration, the ensemble grows by copies.
        survivor.stop()
        survivor.cfg.unlink()
        for member in cluster.members[1:]:
            shutil.rmtree(member.data / "ringkeeper")
            shutil.copytree(survivor.data / "ringkeeper", member.data / "ringkeeper")
        cluster.launch()
        cluster.settle()
        expect(set(cluster.check_trees()) == {"/", "/first"}, "the copies have another tree")


def apache_survivor():
    """Apache's files tell what ours tell, and what Apache's own tool reads. Apache's server joins the recovered ensemble."""
    with Changing("a39,rk,rk") as cluster:
        apache = cluster[1]
        with apache.connect() as client:
            client.multi((wire.CREATE, wire.create("/m", b"x")), (wire.SET_DATA, wire.set_data("/m", "\u00e9".encode())))
        write(cluster, "/kept")
        tree = cluster.check_trees()
        command("recover", apache.cfg, "--lost", "2,3", fails="a server is running on this directory")
        copy = shutil.copytree(apache.data, apache.directory / "copy")
        (copy / "zoo.cfg").write_text(apache.cfg.read_text().replace(str(apache.data), str(copy)))
        command("recover", copy / "zoo.cfg", "--lost", "2,3", fails="server 1 is running")
        kill(*cluster.members)
        theirs, ours = ({it["zxid"]: it for it in listing(member.cfg, "--transactions", "--values")} for member in cluster.members[:2])
        shared = theirs.keys() & ours.keys()
        expect(all(theirs[zxid] == ours[zxid] for zxid in shared) and any(ours[zxid]["op"] == "multi" for zxid in shared), (theirs, ours))
        log = max(apache.data.glob("version-2/log.*"))
        tool = [*servers.JAVA_CLIENT, "-cp", servers.classpath("apache39"), "org.apache.zookeeper.server.persistence.TxnLogToolkit", log]
        told = re.findall(r"session (\w+) cxid \w+ zxid (\w+) (\w+)", subprocess.run(tool, capture_output=True, text=True, errors="replace").stdout)
        expect(told and told == [(it["session"], it["zxid"], it["op"]) for it in listing(log)], told)
        for member in cluster.members[:2]:
            expect(listing(max(member.data.glob("*/snapshot.*")))[0]["path"] == "/", "a snapshot cannot be listed")
            expect({it["path"] for it in listing(member.cfg, "--znodes", "/")} > tree.keys(), "znodes are missing")
        recover(apache, "--lost", "2,3")
        apache.kind, cluster.members = "ringkeeper", [apache]
        apache.launch()
        cluster.agree()
        cluster.settings += "standaloneEnabled=false\n"
        cluster.add("a39")
        cluster.agree()
        expect(cluster.check_trees() == tree, "the recovered tree is another")
