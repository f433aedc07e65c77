#!/usr/bin/env python3
"""Clients that log in by SASL, against Apache ZooKeeper 3.9 and ringkeeper with the same zoo.cfg and login file.

    tests/interop/sasl.py [--reference apache39] [--candidate ringkeeper] [-v]

With DIGEST-MD5: the Java client 3.9 and kazoo, each with the right password, with a wrong one, and without any. With Kerberos, in a realm on
loopback: the Java client as a user and as a service, and the errors of kerberos_errors.py. The C client tries both ways, with what is right
and what is wrong. What each is told, as whom it is known, and what it may read is compared; the last line is for machines:

    sasl: N passed, M failed
"""

import os
import re
import subprocess
import sys
import time
from pathlib import Path

HERE = Path(__file__).resolve().parent
sys.path.insert(0, str(HERE.parent / "lib"))

import c_secure  # noqa: E402
import comparison  # noqa: E402
import kazoo_login  # noqa: E402
import kerberos_errors  # noqa: E402
import realm  # noqa: E402
import servers  # noqa: E402

LOGINS = HERE.parent / "logins"
CONFIG = """tickTime=2000
maxClientCnxns=0
admin.enableServer=false
4lw.commands.whitelist=*
authProvider.1=org.apache.zookeeper.server.auth.SASLAuthenticationProvider
"""
FLAGS = (f"-Djava.security.auth.login.config={LOGINS}/server.conf", "-Dzookeeper.superUser=root")
# The owner makes what others then try to read.
CLIENTS = {"right": "client", "wrong": "wrong", "none": None}
SCRIPT = ("whoami\ncreate /java data\ncreate /java/mine secret\nsetAcl /java/mine auth::cdrwa\ngetAcl /java/mine\n"
          "get /java/mine\nsetAcl /java sasl:me:cdrwa,sasl:you:r\nget /java\n")
PASSWORDS = {"right": "my secret", "wrong": "not my secret"}
EXPECTED = {
    "kazoo, password right, reads": b"secret",
    "kazoo, password wrong, creates": "AuthFailedError",
    "kazoo, password wrong, reads": "ConnectionClosedError",
    "Kerberos, nothing wrong": "0 0 0 ['alice']",
    **c_secure.let_in("password right", "sasl:me"),
    **c_secure.refused("password wrong", "authentication failed"),
    **c_secure.let_in("ticket for localhost", "sasl:alice"),
    **c_secure.refused("ticket for elsewhere.test", "authentication failed"),
}


def java(port, kind):
    """zkCli 3.9 with a login file of its own."""
    login = f"{LOGINS}/{CLIENTS[kind]}.conf" if CLIENTS[kind] else None
    return zkcli(port, f"password {kind}", login, "-Dzookeeper.fips-mode=false")


def zkcli(port, kind, login, *settings):
    """What zkCli prints, line by line."""
    if login:
        settings = [*settings, f"-Djava.security.auth.login.config={login}"]
    command = [*servers.JAVA_CLIENT, *settings, "-cp", servers.classpath("apache39"),
               "org.apache.zookeeper.ZooKeeperMain", "-server", f"localhost:{port}"]
    done = subprocess.run(command, input=SCRIPT, capture_output=True, text=True, timeout=180, preexec_fn=servers.die_with_parent)
    noise = re.compile(r"\d\d|WATCHER|SLF4J|JLine|Connecting|\s+at ")
    lines = [line for line in (done.stdout + done.stderr).splitlines() if line and not noise.match(line)]
    # Java has no order for the identities that whoami lists, and events come when they like.
    for number, line in enumerate(sorted(set(lines))):
        yield f"zkCli, {kind}, line {number + 1}", line
    yield f"zkCli, {kind}, exit code", done.returncode


def kazoo(port, kind):
    """kazoo with its library for SASL."""
    from kazoo.client import KazooClient
    from kazoo.security import make_acl
    options = {"mechanism": "DIGEST-MD5", "username": "me", "password": PASSWORDS.get(kind)}
    client = KazooClient(hosts=f"127.0.0.1:{port}", timeout=40, sasl_options=None if kind == "none" else options)

    def ask(what, question):
        try:
            answer = question()
        except Exception as error:  # whatever a client is told
            answer = type(error).__name__
        return f"kazoo, password {kind}, {what}", answer
    yield ask("starts", lambda: client.start(60))
    if client.connected:
        yield ask("creates", lambda: client.create("/kazoo", b"secret", acl=[make_acl("sasl", "me", all=True)]))
        while client.client_state == "AUTH_FAILED":  # it is about to close
            time.sleep(0.01)
        yield ask("creates for itself", lambda: client.create("/kazoo/mine", b"", acl=[make_acl("auth", "", all=True)]))
        yield ask("reads", lambda: client.get("/kazoo")[0])
        yield ask("reads the ACL", lambda: str(client.get_acls("/kazoo/mine")[0]))
    client.stop()
    client.close()


def with_kerberos(target, kerberos, program):
    """The same with Kerberos: what, and the answer."""
    def login(section, principal):
        path = kerberos.directory / f"{target}-{principal.replace('/', '-')}.conf"
        path.write_text(kerberos.section(section, principal))
        return path
    found = {}
    for names in ("false", "true"):
        flags = (*kerberos.flags, f"-Djava.security.auth.login.config={login('Server', 'zookeeper/localhost')}",
                 f"-Dzookeeper.kerberos.removeRealmFromPrincipal={names}", f"-Dzookeeper.kerberos.removeHostFromPrincipal={names}")
        with servers.Server(target, CONFIG, jvm=flags, name="kerberos") as server:
            for who in ("alice", "service/host"):
                asked = zkcli(server.port, f"Kerberos as {who}, short names {names}", login("Client", who), *kerberos.flags,
                              "-Dzookeeper.server.principal=zookeeper/localhost@TEST.LOCAL")
                found |= dict(asked)
            if names == "true":
                for host in ("localhost", "elsewhere.test"):
                    found |= program.answers(f"ticket for {host}", server.port, "GSSAPI", host)
                found.update(kerberos_errors.errors(server.port))
    return found


def answers(target, program):
    """All that is asked of one server: what, and the answer."""
    with servers.Server(target, CONFIG, jvm=FLAGS, name="sasl") as server:
        found = {what: answer for kind in CLIENTS for part in (java, kazoo) for what, answer in part(server.port, kind)}
        for kind, password in PASSWORDS.items():
            file = server.directory / "password"
            file.write_text(password)
            found |= program.answers(f"password {kind}", server.port, "DIGEST-MD5", "zk-sasl-md5", "me", file)
        return found


def main():
    both = comparison.Comparison(comparison.parser(__doc__).parse_args())
    comparison.prepare(15, "sasl", "kerberos", "pykerberos", "csecure")
    kazoo_login.wait_for_first_request()
    program = c_secure.Program()
    both.ask(answers, program)
    with realm.Realm(["alice", "service/host", "zookeeper/localhost", "zookeeper/elsewhere.test", "other/localhost"]) as kerberos:
        os.environ |= dict(kerberos.environment, KRB5CCNAME=str(kerberos.directory / "tickets"))
        subprocess.run(["kinit", "-kt", kerberos.keytab("alice"), "alice"], check=True)
        both.ask(with_kerberos, kerberos, program)
    both.expect(EXPECTED)
    return both.verdict("sasl", at_least=100)


if __name__ == "__main__":
    sys.exit(main())
