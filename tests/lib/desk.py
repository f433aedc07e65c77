"""An operator's commands against an `Ensemble` with admin ports."""

import os
import subprocess

import wire
from cluster import with_admin_ports
from fixture import servers

SUPER = {"RINGKEEPER_USER": "super", "RINGKEEPER_PASSWORD": "secret"}
SUPER_DIGEST = "super:" + wire.digest("super:secret")


class Desk:
    """Gives the members, which have not started yet, admin ports and a super user."""

    def __init__(self, ensemble):
        self.ensemble = ensemble
        for member in with_admin_ports(ensemble).members:
            member.settings += f"DigestAuthenticationProvider.superDigest={SUPER_DIGEST}\n"
        self.server = ",".join(it.where for it in ensemble.members)
        self.admin = ",".join(it.admin for it in ensemble.members)
        self.variables = {"RINGKEEPER_SERVER": self.server, "RINGKEEPER_ADMIN": self.admin, "XDG_CONFIG_HOME": str(ensemble.directory)}

    def spawn(self, *words, env=None):
        return subprocess.Popen([servers.ringkeeper_binary(), *map(str, words)], env=os.environ | self.variables | (env or {}), text=True,
                                stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT,
                                preexec_fn=servers.die_with_parent)

    def run(self, *words, code=0, env=None):
        """What the command prints. `code`: None takes any."""
        said = (process := self.spawn(*words, env=env)).communicate()[0]
        assert code in (None, process.returncode), f"{words} ended with {process.returncode}: {said[-2000:]}"
        return said


def admin_key(data):
    """The header of a local operator. Apache has no key."""
    file = data / "ringkeeper/admin-key"
    return {"Authorization": "ip"} | dict([file.read_text().strip().split(": ")] if file.exists() else [])


def http(member, target, body=None):
    return servers.http_request(f"http://{member.admin}{target}", body, admin_key(member.data))


def metric(member, name):
    lines = http(member, "/metrics")[1].decode().splitlines()
    return next(float(line.split()[1]) for line in lines if line.startswith(f"{name} "))
