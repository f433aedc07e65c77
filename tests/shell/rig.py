"""A server with kazoo as the witness, and running programs."""

import atexit
import os
import re
import subprocess
import sys
from json import loads
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parent.parent / "install"))

from common import BINARY, REPOSITORY, Failed, expect, scratch, servers, until  # noqa: E402
from kazoo.client import KazooClient  # noqa: E402
from kazoo.security import make_digest_acl_credential  # noqa: E402

CERTIFICATES, LOGINS = REPOSITORY / "tests/certificates", REPOSITORY / "tests/logins"
SASL = "authProvider.1=org.apache.zookeeper.server.auth.SASLAuthenticationProvider\n"
LINKS = scratch()
for name in "ringkeeper", "zkCli.sh", "zkServer.sh":
    (LINKS / name).symlink_to(BINARY)


def same(found, expected):
    expect(found == expected, f"found {found!r:.2000}, expected {expected!r:.2000}")


def has(text, pattern):
    expect(re.search(pattern, text), f"no {pattern!r} in:\n{text[-2000:]}")


class Rig:
    def __init__(self, target):
        self.target, self.folder = target, scratch()
        self.port, self.secure_port, self.admin_port, *peers = servers.unused_ports(5)
        self.address = f"127.0.0.1:{self.port}"
        self.env = os.environ | {"RINGKEEPER_SERVER": self.address, "PATH": f"{LINKS}:{os.environ['PATH']}", "TMPDIR": str(self.folder),
                                 "XDG_STATE_HOME": str(self.folder), "LC_ALL": "C.UTF-8"}
        config = (f"tickTime=1000\nmaxSessionTimeout=60000\n4lw.commands.whitelist=*\nforceSync=no\npreAllocSize=1024\n{SASL}"
                  f"admin.enableServer={str(target == 'ringkeeper').lower()}\nadmin.serverAddress=127.0.0.1\nadmin.serverPort={self.admin_port}\n"
                  f"extendedTypesEnabled=true\nenforceQuota=true\nringkeeper.pin=false\n"
                  f"DigestAuthenticationProvider.superDigest={make_digest_acl_credential('super', 'secret')}\n")
        if target != "apache38":
            config += (f"secureClientPort={self.secure_port}\nserverCnxnFactory=org.apache.zookeeper.server.NettyServerCnxnFactory\n"
                       f"ssl.keyStore.location={CERTIFICATES}/server.p12\nssl.keyStore.password=secret\n"
                       f"ssl.trustStore.location={CERTIFICATES}/trust.p12\nssl.trustStore.password=secret\n")
        if target == "apache39":  # An ensemble of one, for reconfig.
            self.member = f"server.1=127.0.0.1:{peers[0]}:{peers[1]}:participant;{self.address}"
            (self.folder / "myid").write_text("1")
            config += f"dataDir={self.folder}\nstandaloneEnabled=false\nreconfigEnabled=true\ninitLimit=30\nsyncLimit=30\n{self.member}\n"
        flags = [f"-Djava.security.auth.login.config={LOGINS}/server.conf", "-Dzookeeper.fips-mode=false"]
        self.server = servers.Server(target, config, flags, port=self.port)
        self.zk = KazooClient(self.address, timeout=60, auth_data=[("digest", "super:secret")])

    def wait(self):
        self.server.wait_until_serving()
        self.zk.start(60)
        atexit.register(self.zk.stop)

    def run(self, *words, code=0, input=b"", **env):
        done = subprocess.run(list(map(str, words)), input=input, capture_output=True, env=self.env | env, cwd=self.folder, timeout=120)
        done.out, done.err = done.stdout.decode(errors="replace"), done.stderr.decode()
        expect(code in (None, done.returncode), f"{words} ended with {done.returncode}, not {code}:\n{done.out[-1000:]}{done.err[-1000:]}")
        return done

    def shell(self, *words, **options):
        return self.run("ringkeeper", "shell", *words, **options)

    def json(self, *words):
        return [loads(line) for line in self.shell("-o", "json", *words).out.splitlines()]

    def start(self, *words):
        return Running(self, ["ringkeeper", "shell", *words])

    def put(self, tree):
        for path, value in tree.items():
            self.zk.create(path, value, makepath=True)

    def dump(self, root, below=""):
        """Values and ACLs of a subtree, as kazoo reads them."""
        found = {below: (self.zk.get(root + below)[0], self.zk.get_acls(root + below)[0])}
        for name in self.zk.get_children(root + below):
            found |= self.dump(root, f"{below}/{name}")
        return found


class Running:
    """A program in the background, whose output is waited for."""

    def __init__(self, rig, words, **env):
        folder = scratch()
        self.files, self.seen = {name: folder / name for name in ("out", "err")}, {"out": 0, "err": 0}
        with open(self.files["out"], "w") as out, open(self.files["err"], "w") as err:
            self.process = subprocess.Popen(list(map(str, words)), stdin=subprocess.PIPE, stdout=out, stderr=err, env=rig.env | env,
                                            cwd=rig.folder, bufsize=0, preexec_fn=servers.die_with_parent)

    def text(self, stream="out"):
        return self.files[stream].read_text(errors="replace")

    def send(self, text):
        self.process.stdin.write(text.encode())

    def says(self, pattern, stream="out"):
        """The next match after the last one."""
        try:
            found = until(repr(pattern), lambda: re.compile(pattern).search(self.text(stream), self.seen[stream]), 60)
        except Failed as why:
            raise Failed(f"{why}:\n" + "\n".join(self.text(name)[-1500:] for name in self.seen)) from None
        self.seen[stream] = found.end()
        return found

    def ends(self, code=0):
        same(self.process.wait(120), code)
