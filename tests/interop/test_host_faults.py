"""A running server needs only its data directories. If another file fails, it keeps serving and says what is wrong."""

import re
import shutil
import subprocess
from fnmatch import fnmatch
from pathlib import Path

import pytest
from fixture import wait_for
from kerberos_site import HBASE, OTHER_REALM, REALM, SERVICE, KerberosClient, run, user_at
from root_disk import AUDIT_LOG, KEYTAB, admits, rooted_members

from client import Refused

pytestmark = pytest.mark.isolated
BROKEN = "[libdefaults\n} = {\n"
# The clients' tickets use AES-256. The keytab also has a key of this type, so the configuration is still usable.
ONLY_AES128 = "[libdefaults]\npermitted_enctypes = aes128-cts-hmac-sha1-96\n"

# What a server may touch after its start. Before you add a file, add a test in which that file fails.
MAY_WRITE = ["/data", "/data/*", f"{AUDIT_LOG}*", "/var/log/ringkeeper", "/etc/ringkeeper/zoo.cfg*"]
MAY_READ = [
    "/", "/proc/*", "/sys", "/sys/*",
    "/etc/hosts", "/etc/nsswitch.conf", "/etc/resolv.conf",
    "/etc/krb5.conf", "/etc/krb5.conf.d", "/etc/krb5.conf.d/site", KEYTAB, "/usr/lib/*/krb5/plugins/*",
    "/etc/ringkeeper", *(f"/etc/ringkeeper/{name}" for name in (
        "java.env", "zookeeper-env.sh", "jaas.conf", "access.toml", "session-secret",
        "server.pem", "client-ca.pem", "member.pem", "member-ca.pem")),
]
READING_CALLS = {"open", "openat", "access", "faccessat", "faccessat2", "stat", "lstat", "newfstatat", "statx", "statfs",
                 "readlink", "readlinkat"}


def status():
    return " ".join(subprocess.run(["ringkeeper", "status"], capture_output=True, text=True, timeout=180).stdout.split())


def status_matches(pattern):
    said = []

    def matches():
        said[:] = [status()]
        return re.search(pattern, said[0])

    try:
        wait_for(f"status matches {pattern}", matches, 20, 0.5)
    finally:
        print(*said)


def status_is_clean():
    status_matches(r"^GOOD(?!.*(Files on disk|keytab|Problem))")


def start(made):
    made.launch()
    wait_for("the members serve", lambda: all(it.serves() for it in made.members), 60)
    made.settle()
    if len(made.members) > 1:
        wait_for("the members have their tickets", lambda: all(it.metric("kerberos_ticket_expires_in_s") > 0 for it in made.members), 30)
        wait_for("the list of members is saved", lambda: all("dynamicConfigFile" in it.cfg.read_text() for it in made.members), 30)
    return made


def all_admit(site, made):
    site.kinit(HBASE)
    for member in made.awake():
        admits(member)


def hand_over(made):
    """The followers log in at a new leader."""
    leader = made.leader()
    run("ringkeeper", "handover")
    made.settle()
    assert made.leader() is not leader


def replace_leader(made):
    made.leader().kill()
    made.settle()


def reload(server, *error):
    """`error`: words that one line of the log must have. A fault in krb5.conf does not keep the other settings from being reloaded."""
    since = len(server.words)
    server.reload()
    server.logs("settings reloaded", since=since)
    if error:
        server.logs(*error, since=since)


def await_renewals(site, made):
    """Until each member has logged in at the KDC again."""
    def logins():
        lines = (site.realms[0].directory / "kdc.log").read_text()
        return [len(re.findall(rf"AS_REQ.* ISSUE: .* zookeeper/{it.host}@{REALM} for", lines)) for it in made.members]

    before = logins()
    wait_for("the members renew their tickets", lambda: all(new > old for new, old in zip(logins(), before, strict=True)), 30, 0.2)


def rotate_audit_log(member):
    """Writes more than the 1 MiB of one file. That is also enough for a snapshot."""
    with member.connect() as client:
        path, _ = client.create("/" + "x" * 4000, flags=2)
        client.pipeline([("set", path, b"")] * 300)


def test_members_serve_admit_and_elect_with_full_root_disks_and_a_broken_krb5_conf(site):
    made = start(rooted_members(site, life="20s"))
    with made.followers()[0].connect(60_000) as earlier:
        earlier.create("/held", flags=1)
        for member in made.members:
            member.write("/etc/krb5.conf", BROKEN)
            member.fill_root_disk()
            member.reload()
        await_renewals(site, made)
        # A replay cache on the disk would need new blocks for so many tickets.
        for _ in range(10):
            all_admit(site, made)
        replace_leader(made)
        all_admit(site, made)
        earlier.connect(made.leader().address)
        assert earlier.exists("/held").owner == earlier.session
    for member in made.awake():
        assert shutil.disk_usage(member.root).free == 0
        assert member.metric("kerberos_renewals_failing") == 0
    # The log has no room to say any of this.
    for warning in "Files on disk.*krb5.conf", r"\d+ audit lines were lost", r"\d+ log lines were lost", "/etc/ringkeeper is full":
        status_matches(warning)


def test_members_elect_with_a_read_only_etc_and_warn_that_they_could_not_save_a_new_list(site):
    made = start(rooted_members(site))
    for member in made.members:
        run("mount", "--bind", "-o", "ro", member.path("/etc"), member.path("/etc"))
    status_matches("servers 1, 2 and 3: List of members: /etc/ringkeeper cannot be written")
    replace_leader(made)
    all_admit(site, made)


def test_each_file_of_the_configuration_fails_in_turn(site):
    made = start(rooted_members(site))
    text = made[1].cfg.read_text()
    dynamic = re.search("^dynamicConfigFile=(.*)", text, re.M)[1]

    def at_line(key):
        return f"zoo.cfg:{len(text[:text.index(key)].splitlines()) + 1} has an error"

    def break_it(member, name):
        member.write(name, BROKEN)

    def delete(member, name):
        member.path(name).unlink()

    def forbid(member, name):
        member.path(name).chmod(0)

    # Neighbours differ in their reports, so a report that lingers cannot pass for the next one.
    for damage, names, in_log, in_status in [
        (delete, ["/etc/hosts"], "cannot be resolved", at_line("clientPortAddress")),
        (break_it, ["/etc/ringkeeper/jaas.conf"], "jaas.conf", r"jaas.conf:\d+ has an error"),
        (forbid, ["/etc/ringkeeper/access.toml"], "access.toml", "access.toml cannot be read"),
        (break_it, ["/etc/ringkeeper/server.pem", "/etc/ringkeeper/member-ca.pem"], "RK1202", r"files of ssl\.\*.*files of ssl\.quorum"),
        (delete, ["/etc/ringkeeper/session-secret"], "session-secret", "session-secret cannot be read"),
        (delete, [dynamic], "dynamicConfigFile", f"{dynamic} (has an error|cannot be read)"),
        (break_it, ["/etc/ringkeeper/zoo.cfg"], "dataDir is not set", "zoo.cfg has an error"),
    ]:
        print(damage.__name__, names)
        saved = {(member, name): member.path(name).read_bytes() for member in made.members for name in names}
        since = len(made[1].words)
        for member, name in saved:
            damage(member, name)
        for member in made.members:
            member.reload()
        made[1].logs("ERROR", in_log, since=since)
        status_matches(in_status)
        hand_over(made)
        all_admit(site, made)
        with made[1].connect() as anonymous, pytest.raises(Refused):
            anonymous.get("/hbase")
        for (member, name), content in saved.items():
            member.write(name, content)
    status_is_clean()


def test_members_need_no_program_library_or_temporary_directory(site):
    made = start(rooted_members(site, life="20s"))
    for member in made.members:
        (libraries,) = (it.parent for it in member.path("/usr/lib").glob("*/libkrb5.so.3"))
        for pattern in "lib*krb5*", "libk5*", "libnss*", "libresolv*", "libgcc_s*":
            for library in libraries.glob(pattern):
                library.unlink()
        for name in "/tmp", "/var/tmp", "/etc/krb5.conf.d":
            shutil.rmtree(member.path(name))
        for name in member.binary, "/etc/passwd":
            member.path(name).unlink()
        plugins = [f"/{libraries.relative_to(member.root)}/krb5/plugins/{it}.so" for it in ("authdata/a", "libkrb5/a", "preauth/pkinit")]
        for name in *plugins, "/etc/gss/mech", "/etc/gss/mech.d/a.conf", "/etc/resolv.conf":
            member.write(name, BROKEN)
        member.write("/etc/nsswitch.conf", "hosts: missing\n")
    await_renewals(site, made)
    all_admit(site, made)
    replace_leader(made)
    all_admit(site, made)


def test_the_last_good_keys_stay_in_use_when_the_keytab_fails(site):
    made = start(rooted_members(site, life="20s"))
    realm = site.realms[0]
    made[1].path(KEYTAB).unlink()
    made[2].path(KEYTAB).chmod(0)
    made[3].write(KEYTAB, realm.keytab(HBASE).read_bytes())
    await_renewals(site, made)
    all_admit(site, made)
    hand_over(made)
    for member in made.members:
        member.logs("RK6022", KEYTAB)
        assert member.metric("kerberos_renewals_failing") == 0
        status_matches(rf"{member.sid}[\d, and]*: Files on disk: [^:]*: {KEYTAB}: ")

    good = {member: realm.keytab(f"zookeeper/{member.host}").read_bytes() for member in made.members}
    for member, content in zip(made.members, [b"", BROKEN, good[made[3]][:40]], strict=True):
        member.write(KEYTAB, content)
    all_admit(site, made)
    hand_over(made)

    # The kept keys must not hide a later rotation.
    rotated = site.folder / "rotated.keytab"
    rotated.write_bytes(good[made[1]])
    realm.admin(f"ktadd -k {rotated} {SERVICE}")
    for member, content in (good | {made[1]: rotated.read_bytes()}).items():
        member.write(KEYTAB, content)
    status_is_clean()
    all_admit(site, made)


def test_an_edit_of_krb5_conf_counts_after_sighup_and_only_if_it_is_valid(site):
    made = rooted_members(site, 1)
    server, policy = made[1], "/etc/policies/deeper/types.conf"
    # The default realm comes from the end of a chain of includes, so the user's short name shows that the chain was followed.
    server.write("/etc/krb5.conf.d/site", "include /etc/policies/all\n")
    server.write("/etc/policies/all", "includedir /etc/policies/deeper\n")
    server.write("/etc/policies/deeper/realm", site.krb5_conf.read_text())
    server.write("/etc/policies/deeper/ignored.rpmsave", BROKEN)
    start(made)
    assert user_at(server) == "hbase"

    server.write(policy, ONLY_AES128)
    status_matches("Files on disk.*the Kerberos configuration has changed, and waits for a reload")
    assert user_at(server) == "hbase"
    reload(server)
    assert user_at(server) is None
    server.path(policy).unlink()
    assert user_at(server) is None
    reload(server)
    assert user_at(server) == "hbase"
    status_is_clean()

    # The valid part of an invalid edit must not count either.
    server.write(policy, ONLY_AES128)
    for name, content in [
        ("/etc/krb5.conf", "includedir /etc/krb5.conf.d\n" + BROKEN),
        ("/etc/policies/deeper/realm", BROKEN),
        ("/etc/policies/all", "includedir /etc/policies/deeper\ninclude /etc/policies/missing\n"),
        ("/etc/policies/all", "includedir /etc/policies/deeper\ninclude /etc/krb5.conf\n"),
        # These parse, but would rename every user, or lock all out.
        ("/etc/policies/deeper/realm", site.krb5_conf.read_text().replace(REALM, OTHER_REALM)),
        (policy, ONLY_AES128.replace("aes128-cts-hmac-sha1-96", "camellia128-cts-cmac")),
    ]:
        saved = server.path(name).read_text()
        server.write(name, content)
        reload(server, "RK6020")
        assert user_at(server) == "hbase", content
        server.write(name, saved)
    server.path(policy).unlink()
    reload(server)
    status_is_clean()

    shutil.rmtree(server.path("/etc/krb5.conf.d"))
    assert user_at(server) == "hbase"
    reload(server, "RK6020", "/etc/krb5.conf.d")
    status_matches("Files on disk.*krb5.conf")
    server.path("/etc/krb5.conf").unlink()
    reload(server, "RK6020", "/etc/krb5.conf")
    admits(server)


def test_sighup_gives_a_member_the_new_address_of_the_kdc(site):
    server = rooted_members(site)[1]
    right = site.krb5_conf.read_text()
    server.write("/etc/krb5.conf.d/site", right.replace(":88\n", ":89\n"))
    server.launch().logs("RK3011")
    server.write("/etc/krb5.conf.d/site", right)
    reload(server)
    server.logs("has been renewed")


def test_a_replay_is_refused_and_only_a_configured_cache_is_a_file(site):
    made = rooted_members(site, 1)
    server = made[1]

    def new_ticket():
        with KerberosClient(server) as client:
            assert client.log_in() == "hbase"
            return client.ticket

    def refuses(ticket):
        since = len(server.words)
        with KerberosClient(server) as client, pytest.raises(Refused):
            client.send_token(ticket)
        server.logs("is a replay", since=since)

    start(made)
    ticket = new_ticket()
    server.write("/etc/krb5.conf.d/more", "[libdefaults]\nclockskew = 400\n")
    reload(server)
    refuses(ticket)
    assert [*server.path("/var/tmp").iterdir(), *server.path("/tmp").iterdir()] == []

    # Unlike the cache in memory, a file outlives a restart.
    for folder, variables, text in [
        ("/var/a", {"KRB5RCACHEDIR": "/var/a"}, ""),
        ("/var/b", {"KRB5RCACHENAME": "file2:/var/b/replays"}, ""),
        ("/var/tmp", {"KRB5RCACHETYPE": "dfl"}, ""),
        ("/var/c", {}, "[libdefaults]\ndefault_rcache_name = file2:/var/c/replays\n"),
    ]:
        server.path(folder).mkdir(exist_ok=True)
        server.write("/etc/krb5.conf.d/more", text)
        server.variables = variables
        server.restart()
        ticket = new_ticket()
        assert any(server.path(folder).iterdir()), folder
        server.restart()
        refuses(ticket)

    server.write("/etc/krb5.conf.d/more", "")
    server.variables = {"KRB5RCACHEDIR": "/var/missing"}
    server.restart()
    refuses(new_ticket())


def test_the_audit_log_continues_after_its_file_or_directory_is_deleted(site):
    server = start(rooted_members(site, 1))[1]
    log = server.path(AUDIT_LOG)
    for marker, remove in ("/after-file", log.unlink), ("/after-directory", lambda: shutil.rmtree(log.parent)):
        remove()
        with server.connect() as client:
            client.create(marker)
        wait_for(f"{marker} is logged", lambda marker=marker: log.exists() and f"znode={marker}" in log.read_text(), 10)
    rotate_audit_log(server)
    wait_for("the new file is rotated", server.path(f"{AUDIT_LOG}.1").exists, 10)
    assert server.metric("audit_lost") == 0


def touched(trace, root):
    """The files in strace's output, each with whether the call may change it."""
    for call, arguments in re.findall(r"^\d+ +(\w+)\((.*)", trace, re.M):
        writes = call not in READING_CALLS or bool(re.search("O_WRONLY|O_RDWR|O_CREAT", arguments))
        names = re.findall(r'(?:<([^>]*)>, )?"([^"]*)"', arguments)
        # The second text of readlink is its result, and an empty name stands for a file that is open already.
        for folder, name in names[:1] if call in READING_CALLS else names:
            if name:
                yield str(Path(folder.removeprefix(str(root)) or "/", name)), writes


def test_a_running_member_touches_only_the_listed_files(site):
    made = rooted_members(site, life="20s")
    traces = {member: site.folder / f"trace{member.sid}" for member in made.members}
    for member, trace in traces.items():
        member.before = "strace", "-D", "-f", "--seccomp-bpf", "-qq", "-y", "-e", "trace=%file", "-o", trace
    start(made)
    started = {member: len(trace.read_text()) for member, trace in traces.items()}

    all_admit(site, made)
    await_renewals(site, made)
    rotate_audit_log(made[1])
    backup = site.folder / "backup"
    for words in ["status"], ["backup", "save", backup], ["backup", "restore", backup, "--yes"], ["history", "/hbase"]:
        run("ringkeeper", *words)
        made.settle()
    for member in made.members:
        reload(member)
        assert all(member.word(word) for word in ("mntr", "conf", "envi", "dirs", "stat"))
    hand_over(made)
    leader = made.leader()
    replace_leader(made)
    run("ringkeeper", "member", "remove", str(leader.sid))
    all_admit(site, made)

    used = {it for member, trace in traces.items() for it in touched(trace.read_text()[started[member]:], member.root)}
    assert {("/etc/hosts", False), (f"{AUDIT_LOG}.1", True), ("/etc/ringkeeper/zoo.cfg", True)} <= used, "the trace misses calls"
    # The library takes its files in memory by the names of their descriptors.
    allowed = {True: [*MAY_WRITE, "/proc/self/fd/*"], False: MAY_WRITE + MAY_READ}
    assert sorted((name, writes) for name, writes in used if not any(fnmatch(name, it) for it in allowed[writes])) == []
