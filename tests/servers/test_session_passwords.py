"""Members generate a session secret, and use it while none of them needs Apache's passwords. No session is lost on the way."""

import json
import os
import shutil
import subprocess
import sys
import urllib.request

import pytest
import wire
from cluster import with_admin_ports
from fixture import Server, servers, wait_for

# isort: split
from client import Client, SessionLost

sys.path.append(str(servers.REPOSITORY / "tests/install"))


def is_protected(member):
    """Whether a new session there has a password other than Apache's."""
    with member.connect() as client:
        return client.password != wire.derived_password(client.session)


def await_protection(cluster):
    wait_for("the secret is in force", lambda: all(is_protected(it) for it in cluster.members), 60)


class Sessions:
    """Sessions that must survive. `grow` adds one at each member, and `tour` takes all of them to each member."""

    def __init__(self, cluster):
        self.cluster, self.clients = cluster, []

    def grow(self):
        self.clients += [it.connect(timeout_ms=120_000) for it in self.cluster.members]

    def tour(self, members=None):
        for member in members or self.cluster.members:
            for client in self.clients:
                client.connect(member.address)

    def step(self):
        self.cluster.wait_serving(seconds=90)
        self.grow()
        self.tour()


class Pod(Server):
    """Runs Apache, or the command `container` of `binary`."""

    binary = None

    def launch(self):
        if self.kind != "ringkeeper":
            return super().launch()
        return super().launch(words=[self.binary or servers.ringkeeper_binary(), "container"], env=self.variables)

    @property
    def variables(self):
        return os.environ | {"ZOO_CONF_DIR": str(self.directory)}

    def container(self, task):
        subprocess.run([servers.ringkeeper_binary(), "container", task], env=self.variables, check=True)

    def become(self, kind):
        self.stop()
        if kind != "ringkeeper":
            self.container("give-back")
        self.kind = kind
        self.launch()


def await_finding(member, text):
    def finding():
        with urllib.request.urlopen(f"http://{member.admin}/api/health", timeout=30) as answer:
            return "".join(it["detail"] for it in json.load(answer)["findings"] if it["title"] == "Session passwords")

    wait_for(f"{member} reports {text!r}", lambda: text in finding() if text else not finding(), 60)


LONG = "maxSessionTimeout=120000\n"


@pytest.mark.parametrize("settings", ["", "reconfigEnabled=true\n", "observerMasterPort"])
def test_a_stranger_cannot_resume_a_session(ensemble, settings):
    cluster = ensemble(3, observers=["ringkeeper"], start=False, settings=LONG + settings * ("=" in settings))
    if settings == "observerMasterPort":
        # Two voters cannot bind one port on one host, so only server 1 is a master. It must not lead.
        (port,) = servers.unused_ports(1)
        for member in cluster[1], cluster[4]:
            member.settings += f"observerMasterPort={port}\n"
        cluster[3].settings += "ringkeeper.leaderPriority=1\n"
    cluster.__enter__()
    await_protection(cluster)
    sessions = Sessions(cluster)
    sessions.step()
    secret = cluster[1].data / "ringkeeper/session-secret"
    wait_for("every member has stored it", lambda: all((it.data / "ringkeeper/session-secret").exists() for it in cluster.members), 30)
    assert secret.stat().st_mode & 0o077 == 0
    phrase = secret.read_text().split()[0]
    assert phrase.encode() not in sessions.clients[0].get("/zookeeper/config")[0]
    for member in cluster.members:
        assert phrase not in member.words + member.word("conf") + member.word("envi") + member.word("mntr")
        assert [it for it in member.directory.rglob("*") if it.is_file() and phrase.encode() in it.read_bytes()] \
            == [member.data / "ringkeeper/session-secret"]
        stranger = Client(None, connect=False)
        stranger.session = sessions.clients[0].session
        stranger.password = wire.derived_password(stranger.session)
        with pytest.raises(SessionLost):
            stranger.connect(member.address)
    sessions.tour()


def test_sessions_outlive_restarts_and_lost_files(ensemble):
    cluster = ensemble(3, settings=LONG)
    await_protection(cluster)
    sessions = Sessions(cluster)
    sessions.step()
    cluster[1].stop()
    cluster[1].empty()
    cluster[1].launch()
    sessions.step()
    for member in cluster.members:
        member.stop()
    (cluster[3].data / "ringkeeper/session-secret").write_text("damaged")
    for member in cluster[2], cluster[3]:
        member.launch()
    cluster.wait_serving()
    sessions.tour([cluster[2], cluster[3]])
    assert is_protected(cluster[2]) and is_protected(cluster[3]), "an absent member suspends the secret"


@pytest.mark.parametrize("count", [1, 3])
def test_a_secret_that_cannot_be_stored_is_used_from_memory(ensemble, count):
    cluster = ensemble(count, start=False)
    for member in cluster.members:
        (member.data / "ringkeeper/session-secret").mkdir(parents=True)
    cluster.__enter__()
    await_protection(cluster)
    assert "RK2014" in cluster[1].words


@pytest.mark.parametrize("local", ["", "localSessionsEnabled=true\nlocalSessionsUpgradingEnabled=true\n"])
def test_the_secret_waits_for_an_absent_member(ensemble, local):
    cluster = with_admin_ports(ensemble(3, observers=["ringkeeper"], start=False, settings=LONG + local))
    for member in cluster.voters:
        member.launch()
    cluster.wait_serving()
    clients = [it.connect(timeout_ms=120_000) for it in cluster.voters]
    await_finding(cluster[1], "server 4: absent")
    cluster[4].restart()
    await_protection(cluster)
    await_finding(cluster[1], "")
    for client in clients:
        client.create(f"/{client.session}", flags=1)
        for member in cluster.members:
            client.connect(member.address)


def test_none_suspends_the_secret_and_a_configured_one_replaces_it(ensemble):
    cluster = with_admin_ports(ensemble(3, start=False, settings=LONG)).__enter__()
    await_protection(cluster)
    sessions, usual = Sessions(cluster), cluster[1].settings
    sessions.step()
    cluster[1].settings += "ringkeeper.sessionSecret=none\n"
    cluster[1].restart()
    await_finding(cluster[2], "server 1: ringkeeper.sessionSecret=none")
    sessions.step()
    assert all(it.password == wire.derived_password(it.session) for it in sessions.clients)
    cluster[1].settings = usual
    cluster[1].restart()
    await_protection(cluster)
    sessions.step()
    for member in cluster.members:
        member.stop()
    cluster.settings += "ringkeeper.sessionSecret=the same secret at all members\n"
    cluster.launch()
    sessions.step()
    await_protection(cluster)
    await_finding(cluster[1], "")


def test_none_on_one_member_prepares_all_clients_for_apache(ensemble, tmp_path):
    cluster = ensemble(3, settings=LONG)
    await_protection(cluster)
    first, *others = sorted(cluster.members, key=lambda it: it.mode == "leader")
    clients = [it.connect(timeout_ms=120_000) for it in others]
    cluster.wait_serving()

    def export(name):
        first.stop()
        words = [servers.ringkeeper_binary(), "export", "--data-dir", first.data, tmp_path / name]
        return subprocess.run(words, capture_output=True, text=True, check=True).stdout

    with first.connect() as witness:
        witness.create("/the-sessions-have-arrived")
    assert "as expired" in export("early")
    first.settings += "ringkeeper.sessionSecret=none\n"
    first.restart()
    for member, client in zip(others, clients, strict=True):
        wait_for(f"{member} closes the connection", lambda: f"{client.session:x}" not in member.word("cons"), 30)  # noqa: B023
        client.connect(member.address)
        assert client.password == wire.derived_password(client.session)
    assert "as expired" not in export("prepared")


def test_a_migration_keeps_its_way_back_until_it_is_finished(ensemble):
    servers.install("debian", "jars39")
    # Apache can elect itself with outdated votes, and then waits for followers until initLimit. So keep that short.
    cluster = ensemble(["apache39"] * 3, server=Pod, start=False, settings=LONG, tick=1000, init=15, sync=60, calm=True)
    with_admin_ports(cluster).__enter__()
    sessions = Sessions(cluster)
    sessions.step()
    for kind in "ringkeeper", "apache39", "ringkeeper":
        for member in cluster.members:
            member.become(kind)
            sessions.step()
            if kind == "ringkeeper" and member.sid == 1:
                await_finding(member, "runs Apache")
    for member in cluster.members:
        await_finding(cluster[1], f"server {member.sid}")
        assert not any(is_protected(it) for it in cluster.members)
        member.container("finish")
    await_protection(cluster)
    await_finding(cluster[1], "")
    sessions.step()


def test_a_rolling_upgrade_from_the_last_release_and_back(ensemble, tmp_path):
    import released

    old = shutil.copy(released.binary(released.LAST), tmp_path / "ringkeeper")
    cluster = ensemble(3, server=Pod, start=False, settings=LONG)
    for member in cluster.members:
        member.binary = old
    sessions = Sessions(cluster.__enter__())
    await_protection(cluster)
    for binary in None, old, None:
        for member in cluster.members:
            sessions.step()
            member.binary = binary
            member.restart()
        sessions.step()
    assert all(it.password != wire.derived_password(it.session) for it in sessions.clients)
