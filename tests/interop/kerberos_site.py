"""A site with Kerberos: three host names, realms, servers and clients. It changes the mounts and variables of an isolated test."""

import contextlib
import os
import re
import socket
import subprocess
import urllib.request

import isolated
import kerberos_errors
import wire
from fixture import Server, servers
from realm import Realm

from client import Client, Refused

REALM, OTHER_REALM = "EXAMPLE.COM", "CORP.EXAMPLE"
HOSTS = {n: f"zk{n}.example.com" for n in (1, 2, 3)}
SERVICES = [f"zookeeper/{host}" for host in HOSTS.values()]
SERVICE = SERVICES[0]
HBASE = "hbase/node1.example.com"
SETTINGS = """authProvider.1=org.apache.zookeeper.server.auth.SASLAuthenticationProvider
kerberos.removeHostFromPrincipal=true
kerberos.removeRealmFromPrincipal=true
"""
BETWEEN_MEMBERS = """quorum.auth.enableSasl=true
quorum.auth.learnerRequireSasl=true
quorum.auth.serverRequireSasl=true
quorum.auth.kerberos.servicePrincipal=zookeeper/_HOST
"""
# Vendors prescribe such a rule for HBase replication between realms.
VENDORS_RULE = rf"-Dzookeeper.security.auth_to_local=RULE:[2:$1@$0](.*@\Q{OTHER_REALM}\E$)s/@\Q{OTHER_REALM}\E$//DEFAULT"


def section(name, options):
    return f"{name} {{ com.sun.security.auth.module.Krb5LoginModule required {options}; }};\n"


def without_kerberos_variables():
    """Programs that are configured as for Java must find everything through their flags."""
    return {name: value for name, value in os.environ.items() if not name.startswith("KRB5")}


class Host(Server):
    """A server with a host name, the usual ports, and a JAAS file and flags of its own."""

    def __init__(self, *arguments):
        super().__init__(*arguments)
        self.host, self.client_port = HOSTS[self.sid], 2181
        self.jaas = self.directory / "jaas.conf"
        self.flags = [f"-Djava.security.auth.login.config={self.jaas}"]

    def write_configuration(self):
        text = super().write_configuration().read_text()
        if self.kind == "ringkeeper":
            self.cfg.write_text(text.replace("admin.enableServer=false\n", "")
                                + f"admin.serverAddress={self.host}\nadmin.serverPort=8080\nringkeeper.consoleHosts={self.host}\n")
        return self.cfg

    def environment(self):
        return without_kerberos_variables() | {"SERVER_JVMFLAGS": " ".join(self.flags)}

    def launch(self):
        return super().launch(words=servers.command(self.kind, self.cfg, self.flags), env=self.environment())

    def check_config(self, *words, code=0):
        return run("ringkeeper", "check-config", self.write_configuration(), *words, code=code, env=self.environment())

    def metric(self, name):
        with urllib.request.urlopen(f"http://{self.host}:8080/metrics", timeout=60) as answer:
            return float(re.search(rf"^{name} (\S+)", answer.read().decode(), re.M)[1])


def run(*words, code=0, **options):
    """The output and errors of a command. With `code=None` it may end with any code but 0."""
    done = subprocess.run(words, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, timeout=180, **{"input": ""} | options)
    assert done.returncode != 0 if code is None else done.returncode == code, f"exit code {done.returncode}: {done.stdout}"
    return done.stdout


class KerberosClient(Client):
    """A session that logs in through the system's library, with the ticket of the last `Site.kinit`."""

    def __init__(self, server, source="127.0.0.1"):
        self.source = source
        super().__init__(server.address, 300_000)

    def send_token(self, token):
        return self.ask(wire.SASL, "", wire.buffer(token))[1].buffer()

    def log_in(self, service=SERVICE):
        """The user name, or None if the server refuses the ticket."""
        login = kerberos_errors.Login(*service.split("/"))
        self.ticket = login.step(b"")
        try:
            self.send_token(login.step(self.send_token(self.ticket)))
            self.send_token(login.choice())
        except Refused:
            return None
        reader = self.ask(wire.WHO_AM_I, "", b"")[1]
        return dict((reader.string(), reader.string()) for _ in range(reader.int32()))["sasl"]


def user_at(server, service=SERVICE, **options):
    with KerberosClient(server, **options) as client:
        return client.log_in(service)


class Site(contextlib.ExitStack):
    def __init__(self, ensemble, folder):
        super().__init__()
        assert isolated.is_inside()
        self.ensemble, self.folder, self.realms = ensemble, folder, []
        self.krb5_conf, self.cache = folder / "krb5.conf", folder / "tickets"
        (folder / "hosts").write_text(f"127.0.0.1 localhost {socket.gethostname()}\n"
                                      + "".join(f"127.0.0.1{n} {host} zk{n} alias{n}.example.com\n" for n, host in HOSTS.items()))
        run("mount", "--bind", folder / "hosts", "/etc/hosts")
        for name in "ringkeeper", "zkCli.sh":
            (folder / name).symlink_to(os.path.abspath(servers.ringkeeper_binary()))
        os.environ.update(KRB5_CONFIG=str(self.krb5_conf), KRB5CCNAME=str(self.cache), TMPDIR=str(folder), no_proxy="*",
                          HOME=str(folder), RINGKEEPER_CACHE=str(servers.CACHE), PATH=f"{folder}:{os.environ['PATH']}",
                          RINGKEEPER_SERVER=f"{HOSTS[1]}:2181")

    def add_realm(self, principals, name=REALM, **options):
        """The first realm is the servers', and has the usual port. It and a later one trust each other."""
        realm = self.enter_context(Realm(principals, name, port=88 + len(self.realms), **options))
        for first in self.realms[:1]:
            for database in first, realm:
                database.admin(f"addprinc -pw trust krbtgt/{first.name}@{name}")
                database.admin(f"addprinc -pw trust krbtgt/{name}@{first.name}")
        self.realms.append(realm)
        self.krb5_conf.write_text(
            f"[libdefaults]\ndefault_realm = {REALM}\ndns_lookup_kdc = false\ndns_lookup_realm = false\nrdns = false\n"
            f"udp_preference_limit = 1\n[domain_realm]\n.example.com = {REALM}\n[realms]\n"
            + "".join(f"{it.name} = {{\nkdc = 127.0.0.1:{it.port}\n}}\n" for it in self.realms))
        return realm

    def kinit(self, principal, realm=None):
        realm = realm or self.realms[0]
        run("kinit", "-kt", realm.keytab(principal), f"{principal}@{realm.name}")

    def members(self, voters=3, settings=BETWEEN_MEMBERS, flags=(), **options):
        """An ensemble that is not started yet."""
        made = self.ensemble(voters, server=Host, settings=SETTINGS + settings, start=False, **options)
        for member in made.members:
            names = "Server", "QuorumServer", "QuorumLearner"
            member.jaas.write_text("".join(self.realms[0].section(name, f"zookeeper/{member.host}") for name in names))
            member.flags += [f"-Djava.security.krb5.conf={self.krb5_conf}", *flags]
        return made

    def standalone(self, settings="", flags=()):
        """A server that is not started yet."""
        return self.members(1, settings, flags, tick=15000)[1]
