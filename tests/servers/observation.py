"""The steps of access.md on the fixture's ensemble: observe, suggest and enforce."""

import json
import os
import re
import signal
import subprocess

import servers
from applications.deployments import PASSWORD
from desk import SUPER, Desk
from member import wait_for


def start(ensemble, count=3, settings=""):
    """The members have no rules yet, so the requests that the fixture sends while they start are not recorded."""
    desk = Desk(cluster := ensemble(count, start=False, tick=2000, calm=True))
    folder = cluster.directory
    (folder / "secret").write_text(os.urandom(32).hex())
    (folder / "login.conf").write_text(
        f'Server {{ org.apache.zookeeper.server.auth.DigestLoginModule required user_flink="{PASSWORD}"; }};\n')
    cluster.jvm += [f"-Djava.security.auth.login.config={folder}/login.conf", "-Dznode.container.checkIntervalMs=500"]
    cluster.settings += (f"ringkeeper.sessionSecretFile={folder}/secret\n"
                         "authProvider.1=org.apache.zookeeper.server.auth.SASLAuthenticationProvider\n"
                         f"ringkeeper.shards=2\nringkeeper.pin=false\n{settings}")
    cluster.__enter__()
    return desk


def observe(desk):
    (file := desk.ensemble.directory / "candidate.toml").write_text('[subtrees]\n"/" = []\n')
    desk.ensemble.settings += f"ringkeeper.accessCandidateFile={file}\n"
    reload(desk, "candidate")


def reload(desk, field):
    """Sends SIGHUP, and waits until every member has a value in this field of `access refusals`."""
    for member in desk.ensemble.members:
        member.write_configuration()
        member.process.send_signal(signal.SIGHUP)

    def is_reloaded():
        said = desk.run("access", "refusals", "--json", env=SUPER, code=None)
        return all(it[field] for it in json.loads(re.search(r"^\{.*", said, re.M)[0])["members"])

    wait_for("all members have reloaded", is_reloaded, 30, pause=0.5)


def ask(desk, *words):
    """The standard output of an `access` command."""
    return subprocess.run([servers.ringkeeper_binary(), "access", *words], env=os.environ | desk.variables | SUPER, text=True,
                          stdout=subprocess.PIPE, check=True).stdout


def too_narrow(rules):
    """The warnings of a suggestion that its rules may be too narrow."""
    return "\n".join(re.findall(r"^# WARNING: May be too narrow\. (.*)", rules, re.M))


def refusals(desk):
    table = json.loads(ask(desk, "refusals", "--json"))
    assert table["is_complete"] and not table["unlisted"], table
    return table["refusals"]


def enforce(desk, rules):
    cluster = desk.ensemble
    (file := cluster.directory / "access.toml").write_text(rules)
    cluster.settings = re.sub("ringkeeper.accessCandidateFile=.*", f"ringkeeper.accessFile={file}", cluster.settings)
    reload(desk, "mode")
