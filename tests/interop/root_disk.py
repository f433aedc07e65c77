"""Members that each have a small root disk of their own, which a test may damage or fill. For tests that are marked `isolated`.

The disk is a tmpfs with an /etc, a /var and a /tmp. The machine's /usr and the server's binary are overlays on it, so a test can
delete a library. The data directory is on another disk. The members use every feature that needs a file.
"""

import errno
import json
import os
import signal
import socket
import ssl
import tempfile
from pathlib import Path

import isolated
from fixture import Server, servers, wait_for
from kerberos_site import BETWEEN_MEMBERS, HBASE, HOSTS, SERVICES, SETTINGS, Host, KerberosClient, run

TLS_PORT = 2281
KEYTAB = "/etc/security/keytabs/zookeeper.keytab"
AUDIT_LOG = "/var/log/ringkeeper/audit.log"
EVERY_FEATURE = f"""secureClientPort={TLS_PORT}
ssl.keyStore.location=/etc/ringkeeper/server.pem
ssl.trustStore.location=/etc/ringkeeper/client-ca.pem
sslQuorum=true
ssl.quorum.keyStore.location=/etc/ringkeeper/member.pem
ssl.quorum.trustStore.location=/etc/ringkeeper/member-ca.pem
ringkeeper.sessionSecretFile=/etc/ringkeeper/session-secret
ringkeeper.accessFile=/etc/ringkeeper/access.toml
ringkeeper.consoleAddresses=127.0.0.0/8
audit.enable=true
ringkeeper.auditFile={AUDIT_LOG}
ringkeeper.auditFileMb=1
reconfigEnabled=true
snapCount=200
"""
RULES = '[subtrees]\n"/" = ["world:anyone:cdrwa"]\n"/hbase" = ["sasl:hbase:cdrwa"]\n'


class RootedHost(Host):
    """`before` is a command that runs the server, such as strace."""

    before = ()

    def path(self, name):
        """Where the test finds a file of this host."""
        path = self.root / name.lstrip("/")
        assert path.resolve().is_relative_to(self.root), f"{name} leads out of the host's root disk"
        return path

    def write(self, name, content):
        """Replaces a file by renaming, as configuration management does."""
        path = self.path(name)
        path.parent.mkdir(parents=True, exist_ok=True)
        draft = path.with_name(".draft")
        draft.write_bytes(content.encode() if isinstance(content, str) else content)
        draft.replace(path)

    def make_root(self, site):
        assert isolated.is_inside()
        # The test's /run is private and is never cleaned, so no cleanup can walk into the mounts.
        disk = Path(tempfile.mkdtemp(dir="/run"))
        run("mount", "-t", "tmpfs", "-o", "size=16m", "tmpfs", disk)
        site.callback(run, "umount", "--lazy", disk)
        self.root = disk / "root"
        for name in "usr", "opt/ringkeeper", "proc", "sys", "dev", "data", "tmp", "var/tmp", "var/log/ringkeeper", "etc/gss/mech.d":
            self.path(name).mkdir(parents=True)
        for name in "bin", "lib", "lib64":
            (self.root / name).symlink_to(f"usr/{name}")
        binary = Path(servers.ringkeeper_binary()).resolve()
        for number, (lower, name) in enumerate([("/usr", "usr"), (binary.parent, "opt/ringkeeper")]):
            upper, work = disk / f"upper{number}", disk / f"work{number}"
            upper.mkdir()
            work.mkdir()
            run("mount", "-t", "overlay", "-o", f"lowerdir={lower},upperdir={upper},workdir={work}", "overlay", self.path(name))
        self.binary = f"/opt/ringkeeper/{binary.name}"
        self.write_id()
        for source, name in ("/proc", "proc"), ("/sys", "sys"), ("/dev", "dev"), (self.data, "data"):
            run("mount", "--bind", source, self.path(name))
        self.cfg, self.log = self.path("/etc/ringkeeper/zoo.cfg"), self.path("/var/log/server.log")

    def install(self, site):
        realm, principal = site.realms[0], f"zookeeper/{self.host}"
        sections = "".join(realm.section(name, principal) for name in ("Server", "QuorumServer", "QuorumLearner"))
        for name, content in {
            "/etc/hosts": Path("/etc/hosts").read_text(),
            "/etc/nsswitch.conf": "passwd: files\ngroup: files\nhosts: files dns\n",
            "/etc/resolv.conf": "nameserver 127.0.0.1\n",
            "/etc/passwd": "root:x:0:0::/root:/bin/sh\n",
            "/etc/krb5.conf": "includedir /etc/krb5.conf.d\n",
            "/etc/krb5.conf.d/site": site.krb5_conf.read_text(),
            KEYTAB: realm.keytab(principal).read_bytes(),
            "/etc/ringkeeper/jaas.conf": sections.replace(str(realm.keytab(principal)), KEYTAB),
            "/etc/ringkeeper/access.toml": RULES,
            "/etc/ringkeeper/server.pem": (site.folder / f"clients/{self.host}.pem").read_text(),
            "/etc/ringkeeper/client-ca.pem": (site.folder / "clients/authority.pem").read_text(),
            "/etc/ringkeeper/member.pem": (site.folder / f"members/{self.host}.pem").read_text(),
            "/etc/ringkeeper/member-ca.pem": (site.folder / "members/authority.pem").read_text(),
            "/etc/ringkeeper/session-secret": (site.folder / "members/session-secret").read_text(),
        }.items():
            self.write(name, content)
        self.settings += f"secureClientPortAddress={self.host}\n"
        self.cfg.write_text(super().write_configuration().read_text().replace(str(self.data), "/data"))
        self.variables = {}

    def write_configuration(self):
        """After `install`, the file belongs to the server, which rewrites it at a reconfiguration."""
        return self.cfg

    def launch(self):
        # Without these two capabilities, file modes apply to root too.
        confined = "chroot", self.root, "setpriv", "--bounding-set=-dac_override,-dac_read_search", "--inh-caps=-all"
        flags = f"{os.environ.get('JVMFLAGS', '')} -Djava.security.auth.login.config=/etc/ringkeeper/jaas.conf"
        return Server.launch(self, [*self.before, *confined], [self.binary, "serve", "/etc/ringkeeper/zoo.cfg"],
                             env={"PATH": "/usr/sbin:/usr/bin", "JVMFLAGS": flags} | self.variables)

    def fill_root_disk(self):
        """The logs take the last bytes, so that none of their lines fits into a block that they already have."""
        for name in "/var/log/filler", "/var/log/server.log", AUDIT_LOG:
            with self.path(name).open("ab", buffering=0) as file:
                try:
                    while True:
                        file.write(b"\n" * 65536)
                except OSError as error:
                    if error.errno != errno.ENOSPC:
                        raise

    def reload(self):
        self.process.send_signal(signal.SIGHUP)

    def logs(self, *words, since=0):
        """Waits for a line of the log that has all these words. `since` is an earlier length of `self.words`."""
        def line():
            return next((it for it in self.words[since:].splitlines() if all(word in it for word in words)), None)

        return wait_for(f"{self} logs {words}", line, 20)


class SecureClient(KerberosClient):
    """Uses the TLS port."""

    def __init__(self, server):
        self.tls = ssl.create_default_context(cafile=server.cluster.keys / "clients/authority.pem")
        self.tls.load_cert_chain(server.cluster.keys / "clients/app.pem")
        super().__init__(server)

    def open_socket(self, address):
        return self.tls.wrap_socket(socket.create_connection((address[0], TLS_PORT), self.patience), server_hostname=address[0])


def rooted_members(site, voters=3, **realm_options):
    """An ensemble that is not started yet. Commands that the test runs log in as the super user."""
    site.add_realm([*SERVICES[:voters], HBASE], **realm_options)
    run("ringkeeper", "cert", site.folder / "clients", *HOSTS.values(), "--client", "app")
    run("ringkeeper", "cert", site.folder / "members", *HOSTS.values())
    (site.folder / "super.cfg").touch()
    run("ringkeeper", "super-user", site.folder / "super.password", site.folder / "super.cfg")
    settings = SETTINGS + BETWEEN_MEMBERS * (voters > 1) + EVERY_FEATURE + (site.folder / "super.cfg").read_text()
    made = site.ensemble(voters, server=RootedHost, settings=settings, start=False)
    made.keys = site.folder
    site.callback(made.close)
    site.callback(made.report)
    for member in made.members:
        member.make_root(site)
        member.install(site)
    run("ringkeeper", "profile", "set", "own", "--server", made.hosts, "--admin", ",".join(f"http://{it.host}:8080" for it in made.members),
        "--user", "super", "--password-file", site.folder / "super.password")
    del os.environ["RINGKEEPER_SERVER"]
    os.environ["RINGKEEPER_PROFILE"] = "own"
    site.kinit(HBASE)
    return made


def admits(member):
    """A new client logs in over TLS and writes where only its user may, and the admin port accepts a ticket."""
    with SecureClient(member) as client:
        assert client.log_in(f"zookeeper/{member.host}") == "hbase", member
        client.ensure("/hbase")
        client.create("/hbase/n", flags=2)
    answer = run("curl", "-s", "--negotiate", "--user", ":", "--service-name", "zookeeper", f"http://{member.host}:8080/api/me")
    assert json.loads(answer).get("user") == "hbase", answer
