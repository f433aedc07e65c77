"""`status` on good days and on bad ones, and its bundle."""

import json
import subprocess
import tarfile
from functools import partial

from common import LONG, RECONFIG, Changing, Cluster, Failed, command, connect_as_super, expect, kinds, servers, start, wait_for

from tuning import with_admin_ports

# Apache's AdminServer needs them.
JETTY = ["/usr/share/java/servlet-api.jar",
         *(f"/usr/share/java/jetty9-{part}.jar" for part in ("server", "servlet", "util", "util-ajax", "http", "io", "security"))]
PATIENT = "--connect-timeout", 30
CODES = {"good": 0, "degraded": 3, "no quorum": 4, "nobody answers": 5}


def status(*words, user="super"):
    """The exit code, standard output and standard error."""
    process = start("status", *words, user=user)
    out, err = process.communicate(timeout=2 * LONG)
    return process.returncode, out, err


def at(member):
    return "--server", member.where, "--admin", member.admin


def until(condition, states, *words, says=(), user="super"):
    """Asks until the ensemble is in this condition, its members have these states, and the findings have these texts.

    It takes two such answers in a row, since one answer may mix the states before and after a change."""
    last = None

    def is_so():
        nonlocal last
        code, out, err = status("--json", *words, user=user)
        expect(out, f"status {words}: exit code {code}, {err}")
        last = json.loads(out)
        expect(code == CODES[last["condition"]], f"exit code {code} for {out}")
        found = sorted(it["state"] for it in last["members"])
        return last["condition"] == condition and found == sorted(states.split()) and all(text in out for text in says)

    try:
        wait_for(f"status {words} is {condition} with {states} and {says}", lambda: is_so() and is_so(), LONG, 0.2)
    except Failed as reason:
        raise Failed(f"{reason}; it is {json.dumps(last, indent=1)}") from None
    return last


def bad_days():
    """From one address: all well, a member paused, a member down, one survivor, nobody."""
    cluster = with_admin_ports(Changing("rk,rk,rk"))
    (cluster.directory / "secret").write_text("the same secret at all members\n")
    cluster.settings += f"ringkeeper.sessionSecretFile={cluster.directory}/secret\n"
    with cluster:
        leader, (asked, other) = cluster.leader(), cluster.followers()
        good = until("good", "leader follower follower", *at(asked))
        expect([(it["id"], it["address"]) for it in good["members"]] == [(it.sid, it.where) for it in cluster.members], good)
        expect(all(it["may_stop"] and it["product"] == "ringkeeper" for it in good["members"]), good)
        expect("Session passwords" not in str(good["findings"]), f"the file with the session secret has no effect: {good}")

        other.pause()
        paused = until("degraded", "leader follower silent", *at(asked), "--connect-timeout", 1, says=[f"{other.where} does not answer"])
        expect([it["id"] for it in paused["members"] if it["may_stop"]] == [other.sid], paused)
        other.kill()
        dead_first = "--server", f"{other.where},{asked.where}", "--admin", other.admin
        until("degraded", "leader follower silent", *dead_first, says=["nothing listens", "Do not stop any of servers"])

        leader.kill()
        missing = " and ".join(str(sid) for sid in sorted([leader.sid, other.sid]))
        alone = until("no quorum", "looking silent silent", *at(asked), says=[f"at least 1 of servers {missing}", "help recover"])
        expect(alone["members"][asked.sid - 1]["zxid"], f"the survivor's zxid is missing: {alone}")
        listed = f"{leader.admin}, {asked.admin},{other.admin}"
        until("no quorum", "looking silent silent", "--server", asked.where, "--admin", listed)
        code, out, _ = status(*at(asked), *PATIENT)
        expect(code == 4 and out.startswith("NO QUORUM: 1 of 3 voters answer") and "\x1b" not in out, out)
        until("no quorum", "looking", "--server", asked.where, "--admin", other.admin, says=["the list of members is not known"])

        asked.kill()
        until("nobody answers", "silent", *at(asked), says=["Check --server"])


def with_apache():
    """No line has a client port, and `srvr` is the only word. The survivor is Apache's."""
    servers.install("monitoring")
    servers.command = partial(servers.command, jars=JETTY)
    cluster = with_admin_ports(Cluster(kinds("rk,rk,a39"), heap="96m", settings="ringkeeper.shards=1\nringkeeper.pin=false\n"))
    first, second, apache = cluster.members
    ports = ",".join(f"{it.sid}={it.admin}" for it in cluster.members)
    for member in cluster.members:
        member.settings += f"ringkeeper.consoleMembers={ports}\n"
    for member in (first, second):
        member.settings += "4lw.commands.whitelist=srvr\n"
    apache.settings += "ssl.keyStore.password=planted-in-apache\n"
    try:
        cluster.launch()
        good = until("good", "leader follower follower", "--server", cluster.hosts, "--admin", first.admin, says=["different releases"])
        expect([it["product"] for it in good["members"]] == ["ringkeeper", "ringkeeper", "Apache"], good)
        expect(good["members"][2]["version"].startswith("3.9."), good)
        until("good", "leader follower follower", *at(first))
        bundle = cluster.directory / "mixed.tar.gz"
        files = wait_for("a bundle has Apache's metrics", lambda: bundled(bundle, "server-3/metrics.json", *at(first)), LONG)
        expect("planted" not in "".join(files.values()) and "server-3/slow-requests.json: " in files["missing.txt"], files["missing.txt"])

        second.kill()
        found = until("degraded", "leader follower silent", "--server", cluster.hosts, "--admin", second.admin)
        expect([it["address"] for it in found["members"]] == [it.where for it in cluster.members], found)
        first.kill()
        alone = until("no quorum", "looking silent silent", "--server", cluster.hosts, "--admin", apache.admin, says=["1 of 3 voters"])
        expect([it["address"] for it in alone["members"] if it["state"] == "looking"] == [apache.where], alone)
    finally:
        cluster.close()


def other_ports():
    """Each member has its own host and client port, and no line has that port. The survivor is Apache's."""
    servers.command = partial(servers.command, jars=JETTY)
    cluster = with_admin_ports(Cluster(kinds("rk,rk,a39"), heap="96m"))
    for member in cluster.members:
        member.host = f"127.0.0.{4 - member.sid}"
    try:
        cluster[3].launch()
        found = until("no quorum", "looking silent silent", "--server", cluster.hosts, "--admin", cluster[3].admin,
                      says=["1 of 3 voters", "at least 1 of servers 1 and 2."])
        expect([(it["id"], it["address"]) for it in found["members"]] == [(it.sid, it.where) for it in cluster.members], found)
    finally:
        cluster.close()


def bundled(file, wanted, *words):
    """The files of a new bundle, if `wanted` is among them."""
    file.unlink(missing_ok=True)
    code, out, err = status("--bundle", file, *words, *PATIENT)
    expect(code in CODES.values() and file.stat().st_mode & 0o077 == 0, f"exit code {code}: {out}{err}")
    subprocess.run(["tar", "-tzf", file], check=True, stdout=subprocess.DEVNULL)
    with tarfile.open(file) as archive:
        files = {it.name.removeprefix("ringkeeper-status/"): archive.extractfile(it).read().decode() for it in archive}
    return wanted in files and files | {"(the screen)": out + err}


def bundle():
    """Secrets stand wherever people put them, rightly or by mistake, and none gets into the bundle of a standalone server."""
    planted = ("ssl.keyStore.password=planted-1\nssl.trustStore.pasword=planted-2\nplanted-3\n# ssl.trustStore.password=planted-4\n"
               "ssl.quorum.keyStore.passwordPath=planted-5\nringkeeper.slowRequestMs=1\n")
    cluster = with_admin_ports(Cluster(kinds("rk"), settings=RECONFIG.replace("reconfigEnabled=true\n", "") + planted))
    server, file = cluster[1], cluster.directory / "report.tar.gz"
    server.line = lambda _: ""
    try:
        cluster.launch()
        until("good", "standalone", *at(server))
        with connect_as_super(server) as client:
            client.create("/app", b"planted-6")
            command("shell", "--yes", "acl", "/app", "digest:planted-7:planted8AAAAAAAAAAAAAAAAAAA=:r", *at(server))

            def with_slow_request():
                client.set("/app", b"planted-9" * 100_000)
                files = bundled(file, "address-1/slow-requests.json", *at(server))
                return files and '"/app"' in files["address-1/slow-requests.json"] and files

            files = wait_for("a bundle has a slow write", with_slow_request, LONG)
        for name, text in files.items():
            # "cGxhbnRl" is how base64 begins for them, and "D/InIHSb" is the super user's digest.
            expect(not any(secret in text for secret in ("planted", "cGxhbnRl", "D/InIHSb", "super:test")), f"{name} has a secret:\n{text}")
        for name, words in [("status.txt", "standalone"), ("address-1/settings.json", "ssl.keyStore.password"), ("README.txt", "no ACLs"),
                            ("address-1/metrics.json", "znode_count"), ("address-1/health.json", "Configuration")]:
            expect(words in files[name], f"{name} lacks {words}: {files[name]}")

        before = file.read_bytes()
        for target, words in [(file, "exists already"), ("-", "name of a file"), (cluster.directory / "no/such.tar.gz", "cannot write")]:
            code, _, err = status("--bundle", target, *at(server))
            expect(code == 1 and words in err and "RK6041" in err and file.read_bytes() == before, f"{code}: {err}")
        expect(status("--server", "a:b", "--admin", server.admin)[0] == 2, "a wrong address is no wrong usage")
        wrong_port = "--server", server.admin, "--admin", server.admin
        until("nobody answers", "silent", *wrong_port, says=["is an admin port"])

        server.kill()
        files = bundled(file, "missing.txt", *at(server))
        expect("nothing listens" in files["missing.txt"], files)
    finally:
        cluster.close()
