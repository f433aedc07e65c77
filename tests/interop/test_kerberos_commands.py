"""Commands, curl and zkCli.sh act as the Kerberos user. A command that cannot use its login says so."""

import json
import re

import manual
import pytest
import wire
from fixture import wait_for
from kerberos_site import HBASE, HOSTS, REALM, SERVICE, KerberosClient, run, section, without_kerberos_variables

pytestmark = pytest.mark.isolated
ADMIN = f"{HOSTS[1]}:8080"
# The same port. Only a caller that uses this address counts as local.
LOCAL_ADMIN = "127.0.0.11:8080"
PRIVATE = [(31, "sasl", "hbase")]
PUBLIC = [*PRIVATE, (1, "world", "anyone")]
TREE = {"/hbase": PUBLIC, "/hbase/master": PUBLIC, "/hbase/table": PRIVATE, "/hbase/table/orders": PRIVATE}


def with_kerberos(*words, admin=ADMIN, **options):
    return run("ringkeeper", *words, "--login", "kerberos", "--admin", admin, **options)


def delete_hbase(site, server):
    """Starts the server. HBase creates its znodes and deletes them. Returns its session."""
    server.restart()
    site.kinit(HBASE)
    owner = site.enter_context(KerberosClient(server))
    assert owner.log_in() == "hbase"
    for path, acl in TREE.items():
        owner.ask(wire.CREATE, path, wire.create(path, path.encode(), acl))
    for path in reversed(TREE):
        owner.delete(path)
    wait_for("the history has the deletions", lambda: "\tdelete\t" in with_kerberos("history", "/hbase"), 30, 0.2)
    return owner


def remove_admin_key(server):
    """The tests run as root on the server's host, so the key would make any login an operator."""
    [key] = server.directory.rglob("admin-key")
    key.unlink()


def assert_restored(owner):
    for path, acl in TREE.items():
        assert owner.get(path)[0] == path.encode()
        assert owner.ask(wire.GET_ACL, path, wire.string(path))[1].rest().startswith(wire.acl_vector(acl))


def test_history_undo_and_backup_act_as_the_kerberos_user(site):
    realm = site.add_realm([SERVICE, HBASE, "alice"])
    server = site.standalone("admin.rateLimiterIntervalInMS=0\n")
    owner = delete_hbase(site, server)
    owner.ask(wire.SET_ACL, "/", wire.set_acl("/", PUBLIC))
    remove_admin_key(server)
    backup = site.folder / "backup"
    assert "/hbase/table/orders" in with_kerberos("history", "-r", "/hbase")

    site.kinit("alice")
    assert "/hbase/table/orders" not in with_kerberos("history", "-r", "/hbase")
    with_kerberos("backup", "save", backup, code=None)
    assert not backup.exists()

    with_kerberos("undo", "/hbase", "--yes", "--user", HBASE, "--keytab", realm.keytab(HBASE), admin=LOCAL_ADMIN)
    assert_restored(owner)

    site.kinit(HBASE)
    assert "Not authorized" in with_kerberos("backup", "save", backup, code=None), "all permissions on / make an operator"
    server.cluster.settings += "superUser=hbase\n"
    server.restart()
    remove_admin_key(server)
    with_kerberos("backup", "save", backup)
    with KerberosClient(server) as client:
        client.log_in()
        client.delete("/hbase/table/orders")
    with_kerberos("backup", "restore", backup, "--yes")
    with KerberosClient(server) as client:
        client.log_in()
        assert_restored(client)


def test_a_login_that_cannot_be_used_changes_nothing(site):
    site.add_realm([SERVICE, HBASE])
    server = site.standalone()
    owner = delete_hbase(site, server)
    # With the admin key, an anonymous command on this host could save and restore.
    backup = site.folder / "backup"
    run("ringkeeper", "backup", "save", backup, "--admin", LOCAL_ADMIN)
    owner.create("/later")
    changes = ("undo", "/hbase", "--yes"), ("backup", "restore", backup, "--yes")

    run("kdestroy")
    for words in *changes, ("history", "/hbase"):
        assert "there is no ticket" in with_kerberos(*words, admin=LOCAL_ADMIN, code=None)
    assert "--keytab needs --login kerberos" in run("ringkeeper", *changes[0], "--keytab", site.realms[0].keytab(HBASE), code=None)

    site.kinit(HBASE)
    server.flags = []
    server.restart()
    for words in *changes, ("history", "/hbase"):
        assert re.search("Kerberos|login", with_kerberos(*words, admin=LOCAL_ADMIN, code=None))
    assert "cannot take a Kerberos login" in with_kerberos("history", "/hbase", code=None)
    with server.connect() as client:
        assert client.exists("/later") and not client.exists("/hbase")
    assert f"the ticket cache belongs to {HBASE}" in with_kerberos(*changes[0], "--user", "alice", code=None)


def test_backup_acts_as_a_sasl_user(site, monkeypatch):
    site.add_realm([])
    server = site.standalone("superUser=hbase\n")
    server.jaas.write_text('Server { org.apache.zookeeper.server.auth.DigestLoginModule required user_hbase="right"; };')
    server.restart()
    remove_admin_key(server)
    backup, login = site.folder / "backup", ("--admin", f"http://{ADMIN}", "--login", "sasl", "--user", "hbase")
    monkeypatch.delenv("RINGKEEPER_SERVER")
    monkeypatch.setenv("RINGKEEPER_PASSWORD", "wrong")
    run("ringkeeper", "backup", "save", backup, *login, code=None)
    assert not backup.exists()
    monkeypatch.setenv("RINGKEEPER_PASSWORD", "right")
    run("ringkeeper", "backup", "save", backup, *login)
    assert "Restored" in run("ringkeeper", "backup", "restore", backup, "--yes", *login)


def test_curl_logs_in_by_negotiate(site):
    realm = site.add_realm([SERVICE, HBASE])
    realm.add(f"HTTP/{HOSTS[1]}", realm.keytab(SERVICE))
    site.standalone().restart()
    site.kinit(HBASE)
    manual.follow(manual.of_test("kerberos", __file__))

    def curl(*words):
        body, code = run("curl", "-s", "-w", "\n%{http_code}", *words, f"http://{ADMIN}/api/me").rsplit("\n", 1)
        return json.loads(body)["user"] if code == "200" else int(code)

    trace = site.folder / "trace"
    assert curl() is None
    assert curl("--negotiate", "-u", ":", "--service-name", "zookeeper", "-v", "--stderr", trace) == "hbase"
    assert curl("-H", re.search(r"Authorization: Negotiate \S+", trace.read_text())[0]) == 401, "a token counts twice"
    assert curl("--negotiate", "-u", ":") == 401, "a ticket for the service HTTP counts"
    assert curl("-H", "Authorization: Negotiate garbage") == 401


def test_zkcli_logs_in_where_javas_does_and_goes_on_without_a_ticket(site):
    realm = site.add_realm([SERVICE, HBASE, "alice"])
    site.standalone().restart()
    site.kinit("alice")
    jaas = site.folder / "client.conf"

    def zkcli(options, *words, host=HOSTS[1], cache=site.folder / "none"):
        jaas.write_text(section("Client", options))
        flags = f"-Djava.security.auth.login.config={jaas} -Djava.security.krb5.conf={site.krb5_conf}"
        variables = without_kerberos_variables() | {"JVMFLAGS": flags, "KRB5CCNAME": str(cache)}
        return run("zkCli.sh", "-server", f"{host}:2181", *words, env=variables)

    keytab = f'useKeyTab=true keyTab="{realm.keytab(HBASE)}" principal="{HBASE}@{REALM}"'
    for host in HOSTS[1], "zk1", "alias1.example.com", "127.0.0.11", HOSTS[1].upper():
        assert "sasl: hbase" in zkcli(keytab, "whoami", host=host), host
    ambari = "useKeyTab=false useTicketCache=true"
    assert "sasl: alice" in zkcli(ambari, "whoami", cache=site.cache)
    assert "sasl: alice" in zkcli(f'{ambari} ticketCache="{site.cache}"', "whoami")
    assert "sasl: hbase" in zkcli(f"{keytab} useTicketCache=true", "whoami", cache=site.cache), "another user's cache counts"
    for options in ambari, "useKeyTab=false":
        said = zkcli(options, "ls", "/")
        assert "[zookeeper]" in said and "this session is anonymous" in said


def test_the_manuals_commands_for_a_hadoop_site(site):
    site.add_realm([SERVICE, HBASE])
    page = (manual.MANUAL / "sasl.md").read_text()
    server = site.standalone()
    server.cluster.settings = re.search(r"## A Hadoop site.*?```properties\n(.*?)```", page, re.S)[1] + "maxSessionTimeout=300000\n"
    owner = delete_hbase(site, server)
    run("kdestroy")
    (server.directory / "java.env").write_text(f'export SERVER_JVMFLAGS="{" ".join(server.flags)}"\n')
    (server.directory / "hbase.keytab").symlink_to(site.realms[0].keytab(HBASE))
    exports = ""
    for step in manual.of_test("sasl", __file__):
        manual.compare(step, run("bash", "-eo", "pipefail", "-c", exports + step.text, cwd=server.directory))
        if step.text.startswith("export "):
            exports += step.text + "\n"
    assert_restored(owner)
