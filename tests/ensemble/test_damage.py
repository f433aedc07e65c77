"""A disk is believed only with proof: wrong files, wrong volumes and wrong modes, and the manual's advice for each.

Needs no root.
"""

import json
import os
import re
import shutil
import subprocess
import urllib.request
from collections.abc import Callable, Iterator
from pathlib import Path

import servers
from bounds import generous
from fixture import Ensemble, Server
from member import expect, wait_for

RK = "ringkeeper"
SEGMENT_KB = 8192
Damage = Callable[[Path, Path], object]


class Host(Server):
    """A server with two directories."""

    @property
    def disk(self) -> Path:
        return self.directory / "disk"

    def identity(self) -> str | None:
        found = {re.sub(r" member=.*", "", file.read_text(), flags=re.S) for file in self.disk.glob("*/ringkeeper/identity")}
        agreed = re.fullmatch(r"ensemble=(\w+) agreed=true", found.pop()) if len(found) == 1 else None
        return agreed[1] if agreed and len(list(self.disk.glob("*/ringkeeper/identity"))) == 2 else None

    def keep(self, name: str) -> Path:
        return Path(shutil.copytree(self.disk, self.directory / name, ignore=shutil.ignore_patterns("lock", ".tmp-*")))

    def mount(self, disk: Path) -> None:
        shutil.rmtree(self.disk, ignore_errors=True)
        shutil.copytree(disk, self.disk)

    def write(self, *names: str) -> None:
        with self.connect() as client:
            for name in names:
                client.create(f"/{name}")

    def fill(self) -> None:
        """Writes more than a segment, and leaves the tree small."""
        with self.connect() as client:
            for size in [950_000] * 9 + [0]:
                client.set("/", os.urandom(size))

    def names(self) -> set[str]:
        with self.connect() as client:
            client.sync()
            return set(client.children("/")) - {"zookeeper"}

    def starts(self) -> bool:
        """A standalone server serves, or ends."""
        self.launch()
        wait_for(f"{self} serves or ends", lambda: not self.running or self.status(), 30, pause=0.01)
        return bool(self.running)

    def refuses(self, code: str) -> None:
        before = data_files(self.disk)
        self.launch()
        expect(self.process.wait(generous(30)) == 3 and code in self.words, f"no refusal with {code}: {self.last_words}")
        expect(data_files(self.disk) == before, "a start that was refused has changed the data")


class Hosts(Ensemble):
    def __init__(self, count: int, settings: str = "") -> None:
        super().__init__(count, server=Host, tick=2000, calm=True, settings=settings, prealloc=SEGMENT_KB)
        for host in self.members:
            host.data, host.data_log = host.disk / "data", host.disk / "log"

    def __enter__(self) -> "Hosts":
        return self

    def up(self, *sids: int) -> None:
        hosts = [self[sid] for sid in sids] or self.members
        for host in hosts:
            if not host.running:
                host.launch()
        self.wait_serving(hosts)

    def down(self) -> None:
        for host in self.members:
            host.kill()

    def agree(self) -> str:
        def one() -> str | None:
            identities = {host.identity() for host in self.awake()}
            return identities.pop() if len(identities) == 1 else None
        return str(wait_for("one identity in all directories", one, 30))

    def have(self, names: set[str], why: str = "") -> None:
        for host in self.awake():
            expect((found := host.names()) == names, f"{why}: {host} lacks {sorted(names - found)}, and has {sorted(found - names)}")


def ringkeeper(*arguments: object, code: int = 0) -> str:
    done = subprocess.run([servers.command(RK, "", [])[0], *map(str, arguments)], capture_output=True, text=True, timeout=generous(60))
    expect(done.returncode == code, f"{arguments}: exit {done.returncode}, {done.stdout}{done.stderr}")
    return done.stdout + done.stderr


def data_files(disk: Path) -> dict[str, bytes]:
    return {file.name: file.read_bytes() for kind in ("snapshot", "journal") for file in disk.glob(f"*/ringkeeper/{kind}.*")}


def older(file: Path, old: Path) -> None:
    """An earlier copy of the file, or of the one before it."""
    copies = [old] if old.exists() else sorted(old.parent.glob(file.name.partition(".")[0] + ".*"))
    shutil.copy(copies[-1], file)


DAMAGES: dict[str, Damage] = {
    "emptied": lambda file, _: os.truncate(file, 0),
    "zeroed": lambda file, _: file.write_bytes(bytes(file.stat().st_size)),
    "cut": lambda file, _: os.truncate(file, file.stat().st_size // 2),
    "missing": lambda file, _: file.unlink(),
    "older": older,
}


def each_damage(host: Host, whole: Path, old: Path) -> Iterator[str]:
    """Gives the stopped host its disk with one damage after the other."""
    files = sorted(file.relative_to(whole) for file in whole.glob("*/ringkeeper/*") if file.is_file())
    kinds = [file.name.partition(".")[0] for file in files]
    expect(min(kinds.count(kind) for kind in ("snapshot", "journal", "identity", "has-journal")) >= 2, f"too few files: {files}")
    for file in files:
        for name, damage in DAMAGES.items():
            host.mount(whole)
            damage(host.disk / file, old / file)
            yield f"{file} {name}"
    for directory in ("data", "log"):
        for name in ("older", "missing"):
            host.mount(whole)
            shutil.rmtree(host.disk / directory)
            if name == "older":
                shutil.copytree(old / directory, host.disk / directory)
            yield f"{directory} {name}"


def numbered(prefix: str, count: int) -> list[str]:
    return [f"{prefix}{number}" for number in range(count)]


def is_noted(host: Host) -> bool:
    reached = f"reached={host.status()[1]:016x}"
    notes = [host.disk / folder / "ringkeeper/has-journal" for folder in ("data", "log")]
    return all(note.exists() and reached in note.read_text() for note in notes)


def test_a_standalone_server_has_all_or_refuses() -> None:
    with Hosts(1, "snapCount=30\n") as hosts:
        host, early, late = hosts[1], numbered("a", 4), numbered("b", 22)
        hosts.up()
        host.write(*early)
        host.stop()
        old = host.keep("old")
        hosts.up()
        host.write(*late)
        host.fill()
        host.write("last")
        wait_for("the note", lambda: is_noted(host), 10)
        host.kill()
        refused = []
        for what in each_damage(host, host.keep("whole"), old):
            before = data_files(host.disk)
            if host.starts():
                hosts.have({*early, *late, "last"}, what)
                host.kill()
                continue
            expect(host.process.returncode == 3 and "[RK2002]" in host.words, f"{what}: {host.last_words}")
            expect(data_files(host.disk) == before, f"{what}: a start that was refused has changed the data")
            refused.append(what)
        expect({"log older", "log missing"} <= set(refused) and not any("identity" in it for it in refused), f"refused: {refused}")


def test_a_member_votes_with_all_or_is_healed() -> None:
    """Only 1 and 2 have the late writes. 2 meets 3 first."""
    with Hosts(3, "snapCount=30\n") as hosts:
        early, late = numbered("a", 4), numbered("b", 22)
        hosts.up()
        identity = hosts.agree()
        hosts[2].write(*early)
        hosts.have(set(early))
        hosts.down()
        old = hosts[2].keep("old")
        hosts.up(1, 2)
        hosts[2].write(*late)
        hosts[2].fill()
        hosts[2].write("last")
        wait_for("the note", lambda: is_noted(hosts[2]), 10)
        hosts.down()
        whole = {host: host.keep("whole") for host in hosts.members}
        healed = []
        for what in each_damage(hosts[2], whole[hosts[2]], old):
            before = data_files(hosts[2].disk)
            hosts[3].mount(whole[hosts[3]])
            hosts[3].launch()
            hosts[2].launch()
            wait_for(f"{what}: a vote or none", lambda: "RK2004" in hosts[2].words or hosts[2].status(), 30, pause=0.01)
            if "RK2004" in hosts[2].words:
                healed.append(what)
                wait_for("it looks for a leader", lambda: "looking for a leader" in hosts[2].words, 30, pause=0.01)
                expect(before.items() <= data_files(hosts[2].disk).items(), f"{what}: a file has changed")
                hosts[1].mount(whole[hosts[1]])
                hosts.up()
            hosts.up(2, 3)
            hosts.have({*early, *late, "last"}, what)
            expect(hosts.agree() == identity, f"{what}: another identity")
            hosts.down()
        due = {"log older", "log missing", "data older", "data/ringkeeper/acceptedEpoch older"}
        expect(due <= set(healed) and not any("has-journal" in it for it in healed), f"healed: {healed}")


def test_the_advice_for_a_journal_works() -> None:
    with Hosts(1) as hosts:
        host = hosts[1]
        hosts.up()
        host.write("early")
        host.stop()
        old = host.keep("old")
        hosts.up()
        host.write("late")
        host.stop()
        whole = host.keep("whole")
        # The disk is not mounted, and then it is.
        (host.disk / "log").rename(host.disk / "elsewhere")
        host.refuses("the journal is missing")
        for file in host.disk.glob("elsewhere/ringkeeper/journal.*"):
            file.rename(host.disk / "log/ringkeeper" / file.name)
        expect(host.starts() and host.names() == {"early", "late"}, "the journal was moved")
        host.kill()
        # A file that was never written is empty.
        host.mount(whole)
        (empty := host.disk / "log/ringkeeper/journal.0000000000000002").touch()
        host.refuses("too short for a segment")
        empty.unlink()
        expect(host.starts() and host.names() == {"early", "late"}, "the empty file was deleted")
        host.kill()
        # The writes are lost, and the operator accepts that.
        host.mount(whole)
        shutil.copy(old / "log/ringkeeper/journal.0000000000000001", host.disk / "log/ringkeeper")
        host.refuses("has-journal")
        expect("DAMAGED" in ringkeeper("inspect", host.cfg, code=1), "inspect does not show the loss")
        ringkeeper("export", "--data-dir", host.data, "--data-log-dir", host.disk / "log", host.directory / "apache", code=3)
        for note in host.disk.glob("*/ringkeeper/has-journal"):
            note.unlink()
        expect(host.starts() and host.names() == {"early"}, "the notes were deleted")


def test_an_ensemble_without_a_good_quorum_waits_for_recover() -> None:
    with Hosts(3) as hosts:
        hosts.up()
        identity = hosts.agree()
        hosts[1].write("kept")
        hosts.have({"kept"})
        hosts.down()
        for sid in (2, 3):
            os.truncate(hosts[sid].disk / "log/ringkeeper/journal.0000000000000001", 0)
        before = [data_files(host.disk) for host in hosts.members[1:]]
        hosts.launch()
        wait_for("the roll call", lambda: hosts[1].words.count("no data to vote with") >= 2, 30)
        expect(not any(host.status() for host in hosts.members), "one good disk of three serves")
        hosts.down()
        expect(all(was.items() <= data_files(host.disk).items() for was, host in zip(before, hosts.members[1:], strict=True)), "files")
        plan = ringkeeper("recover", hosts[1].cfg, "--lost", "2,3").split()[-1]
        expect("keeps the old one's identity" in ringkeeper("recover", hosts[1].cfg, "--lost", "2,3", "--confirm", plan), "it is not said")
        hosts[1].listed, hosts[1].settings = [hosts[1]], "standaloneEnabled=false\n"
        hosts.up(1)
        hosts.have({"kept"})
        expect(hosts.agree() == identity, "another identity")


def test_an_epoch_alone_is_no_history() -> None:
    with Hosts(3) as hosts:
        hosts.up()
        hosts[1].write("kept")
        hosts.have({"kept"})
        hosts.down()
        hosts.up(1, 2)
        hosts.down()
        for file in hosts[2].disk.glob("*/ringkeeper/*"):
            if file.is_file() and not file.name.endswith("Epoch"):
                file.unlink()
        hosts[3].launch()
        for _ in range(2):
            hosts[2].kill()
            hosts[2].launch()
            wait_for("it has no vote", lambda: re.search("RK2004.*looking for a leader", hosts[2].words, re.S), 30)
        hosts.up()
        hosts.have({"kept"})


def test_a_volume_of_a_former_ensemble_is_refused() -> None:
    with Hosts(3) as hosts:
        for _ in range(3):
            hosts.down()
            hosts.up()
        hosts[3].write("former")
        former = hosts.agree()
        hosts.down()
        volume = hosts[3].keep("former")
        for host in hosts.members:
            shutil.rmtree(host.disk)
        hosts.up()
        hosts[1].write("present")
        hosts.have({"present"})
        identity = hosts.agree()
        hosts.down()

        # One directory of each.
        own = hosts[3].keep("own")
        shutil.rmtree(hosts[3].disk / "log")
        shutil.copytree(volume / "log", hosts[3].disk / "log")
        hosts[3].refuses("[RK2005]")
        hosts[3].mount(own)
        hosts.up()
        hosts.down()

        hosts[3].mount(volume)
        hosts[3].launch()
        hosts.up(1, 2)
        line = f"RK3207.*({former}.*{identity}|{identity}.*{former})"
        wait_for("all say why", lambda: all(re.search(line, host.words) for host in hosts.members), 30)
        expect(hosts[1].names() == {"present"} and not hosts[3].status(), "the former data counts")
        hosts[3].kill()
        expect("/former" in ringkeeper("inspect", hosts[3].cfg), "the former data is gone")
        shutil.rmtree(hosts[3].disk)
        hosts.up()
        hosts.have({"present"})
        expect(hosts.agree() == identity, "another identity")


def test_a_neighbour_with_a_wrong_line_does_not_displace_a_member() -> None:
    """The neighbour's server 3 calls these, and so claims the place of the leader, whom a member has to find."""
    with Hosts(3) as hosts, Hosts(3) as neighbours:
        for ensemble, name in (hosts, "ours"), (neighbours, "theirs"):
            ensemble.up()
            ensemble[1].write(name)
            ensemble.agree()
        neighbours.down()
        neighbours[3].listed = [hosts[1], hosts[2], neighbours[3]]
        neighbours[3].launch()
        wait_for("it is turned away", lambda: "RK3207" in hosts[1].words and "RK3207" in hosts[2].words, 30)
        for down in 1, 2, 3:
            hosts[down].kill()
            hosts.wait_serving()
            others = [host for host in hosts.members if host.sid != down]
            others[0].kill()
            hosts.up(*(host.sid for host in others))
            hosts.have({"ours"})
            hosts.up()


def test_a_member_is_standalone_only_by_command() -> None:
    with Hosts(3) as hosts:
        host = hosts[1]
        hosts.up()
        host.write("before")
        identity = hosts.agree()
        expect("RK6002" in ringkeeper("detach", host.cfg, code=1), "a running server was detached")
        host.kill()
        host.listed = []
        host.refuses("[RK2006]")
        host.listed = None
        hosts.up()
        host.kill()
        host.listed = []
        host.write_configuration()
        expect(identity in ringkeeper("detach", host.cfg), "the old identity is not told")
        for name in "alone", "again":
            expect(host.starts(), "a detached server does not start")
            host.write(name)
            host.kill()
        host.listed = None
        host.launch()
        wait_for("it is turned away", lambda: "RK3207" in host.words, 30)
        hosts.up(2, 3)
        expect(hosts[2].names() == {"before"} and not host.status(), "the detached data counts")


def test_a_standalone_server_grows_with_its_identity() -> None:
    """2 was started alone once, too, and never used."""
    with Hosts(3) as hosts:
        hosts[1].listed = hosts[2].listed = []
        hosts.up(1, 2)
        hosts[1].write("grown")
        identity = hosts[1].identity()
        expect(identity not in (None, hosts[2].identity()), "standalone servers have identities of their own")
        hosts.down()
        hosts[1].listed = hosts[2].listed = None
        hosts.up()
        hosts.have({"grown"})
        expect(hosts.agree() == identity, "another identity")


def test_a_list_of_servers_is_disowned_only_by_command() -> None:
    with Hosts(4, "reconfigEnabled=true\nskipACL=yes\n") as hosts:
        first, second = hosts.members[:2], hosts.members[2:]
        hosts.up()
        hosts[1].write("before")
        identity = hosts.agree()
        ringkeeper("member", "remove", 1, "--server", hosts.hosts)
        ringkeeper("member", "remove", 2, "--server", hosts.hosts)
        for host in first:
            wait_for("it has the list", lambda host=host: "server.2" not in host.word("conf") and host.status(), 30)
            host.kill()
            host.listed = first
            host.refuses("[RK2007]")
            ringkeeper("detach", host.cfg)
        for host in second:
            host.kill()
        # Each start is from the same template.
        for _ in range(2):
            hosts.up(1, 2)
            hosts.have({"before"})
            expect(hosts.agree() != identity, "two ensembles have one identity")
            hosts.down()


def test_the_majority_judges_a_tree_that_differs() -> None:
    """As after importing from members of which one had drifted. The odd one has the highest id, and is elected."""
    with Hosts(3) as hosts:
        for host in hosts.members[1:]:
            host.listed = []
            expect(host.starts(), "no source")
            host.write("odd" if host.sid == 3 else "good")
            host.stop()
            ringkeeper("export", "--data-dir", host.data, "--data-log-dir", host.disk / "log", host.directory / "apache")
            shutil.rmtree(host.disk)
            host.listed = None
        for host in hosts.members:
            source = hosts[max(host.sid, 2)].directory / "apache"
            ringkeeper("import", source, "--data-dir", host.disk / "data", "--data-log-dir", host.disk / "log")
        hosts.up(3, 2)
        hosts.up()

        def is_healed() -> bool:
            try:
                return all(host.names() == {"good"} for host in hosts.members)
            except OSError:
                return False
        wait_for("all have the majority's tree", is_healed, 60)
        expect(not [*hosts[1].disk.glob("*/*/replaced.*"), *hosts[2].disk.glob("*/*/replaced.*")], "a good disk was replaced")
        expect("/odd" in set_aside(hosts[3]), "the odd history is gone")


def set_aside(host: Host) -> str:
    """The znodes of the history that was replaced last."""
    name = max(folder.name for folder in host.disk.glob("data/ringkeeper/replaced.*"))
    expect(re.search(f"RK2008.*{name}", host.words), "the log does not name the folder")
    data, log = (host.disk / directory / "ringkeeper" / name for directory in ("data", "log"))
    apache = host.directory / name
    ringkeeper("export", "--data-dir", data, "--data-log-dir", log, apache)
    return next(apache.glob("version-2/snapshot.*")).read_bytes().decode(errors="replace")


def restored(count: int) -> None:
    access = "admin.enableServer=true\nadmin.serverAddress=127.0.0.1\nskipACL=yes\n"
    with Hosts(count) as hosts:
        hosts.settings = hosts.settings.replace("admin.enableServer=false\n", access)
        ports = dict(zip(hosts.members, servers.unused_ports(count), strict=True))
        for host, port in ports.items():
            host.settings = f"admin.serverPort={port}\nringkeeper.adminOpenToWorld=true\n"
        hosts.up()
        leader = hosts[1] if count == 1 else hosts.leader()
        identity = hosts.agree()

        def command(name: str, body: bytes | None = None) -> bytes:
            request = urllib.request.Request(f"http://127.0.0.1:{ports[leader]}/commands/{name}", body, {"Authorization": "ip"})
            with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request, timeout=generous(60)) as answer:
                return bytes(answer.read())
        leader.write("early")
        backup = command("snapshot")
        leader.write("late")
        hosts.have({"early", "late"})
        expect(json.loads(command("restore", backup))["error"] is None, "the restore has failed")
        hosts.wait_serving()
        hosts.have({"early"})
        leader.fill()
        expect(all("/late" in set_aside(host) for host in hosts.members), "what the backup has replaced is gone")
        expect(hosts.agree() == identity, "another identity")


def test_restore_sets_the_data_aside() -> None:
    restored(1)
    restored(3)


def test_a_member_that_only_lags_sets_nothing_aside() -> None:
    with Hosts(3, "forceSnapshotSync=true\n") as hosts:
        hosts.up()
        hosts[1].write("early", "gone")
        hosts.have({"early", "gone"})
        hosts[1].stop()
        with hosts.leader().connect() as client:
            client.delete("/gone")
            client.set("/early", b"changed")
            client.create("/late")
        hosts.up()
        hosts.have({"early", "late"})
        expect("snapshot received" in hosts[1].words and not list(hosts[1].disk.glob("*/*/replaced.*")), "it has set its past aside")
