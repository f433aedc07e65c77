"""What a case is, and the server configurations cases run under."""

import re
from dataclasses import dataclass
from pathlib import Path
from typing import Callable

from servers import figure

CASES = []

BASE = """tickTime=2000
maxClientCnxns=0
admin.enableServer=false
forceSync=no
preAllocSize=1024
snapCount=1000000
"""
WORDS = "4lw.commands.whitelist=*\n"
SUPER = "DigestAuthenticationProvider.superDigest=super:D/InIHSb7yEEbrWz8b9l71RjZJU=\n"
SASL = "authProvider.1=org.apache.zookeeper.server.auth.SASLAuthenticationProvider\n"
LOGIN = (f"-Djava.security.auth.login.config={Path(__file__).resolve().parent.parent}/logins/server.conf",
         "-Dzookeeper.superUser.a=root", "-Dzookeeper.letAnySaslUserDoX=anybody", "-Dzookeeper.fips-mode=false")
ENSEMBLE = "authProvider.1=org.apache.zookeeper.server.auth.EnsembleAuthenticationProvider\nensembleAuthName=one, two\n"
QUICK_TICKS = BASE.replace("tickTime=2000", "tickTime=200") + "maxSessionTimeout=60000\n"
# The life of a session, a TTL node or an unused container that a case sees end. The case must do its first steps within that time.
SHORT_MS = figure(600, 3000)


@dataclass(frozen=True)
class Group:
    """One server configuration: zoo.cfg text and -D definitions."""

    config: str
    jvm: tuple = ()


GROUPS = {
    # No reaper of containers: on a slow machine it would come in the middle of a sequence, and take a zxid there.
    "main": Group(BASE + WORDS + "extendedTypesEnabled=true\n", ("-Dznode.container.checkIntervalMs=3600000",)),
    "fresh": Group(BASE + WORDS),
    "untyped": Group(BASE),
    "short-ticks": Group(QUICK_TICKS + WORDS + "extendedTypesEnabled=true\n",
                         ("-Dznode.container.checkIntervalMs=300", f"-Dznode.container.maxNeverUsedIntervalMs={SHORT_MS}")),
    "long-ticks": Group(BASE.replace("tickTime=2000", "tickTime=5000")),
    "session-bounds": Group(BASE + WORDS + "minSessionTimeout=9000\nmaxSessionTimeout=50000\n"),
    "super": Group(BASE + WORDS + SUPER + ENSEMBLE),
    "quota": Group(BASE + WORDS + "enforceQuota=true\n"),
    "skip-acl": Group(BASE + WORDS + "skipACL=yes\n"),
    "eager-acl": Group(BASE + WORDS + "enableEagerACLCheck=true\n"),
    "enforce-auth": Group(BASE + WORDS + "enforce.auth.enabled=true\nenforce.auth.schemes=digest\n"),
    "require-sasl": Group(BASE + WORDS + "sessionRequireClientSASLAuth=true\n" + SASL),
    "sasl": Group(BASE + WORDS + SASL, LOGIN),
    "sasl-lenient": Group(BASE + WORDS + SASL + "allowSaslFailedClients=true\n", LOGIN),
    "sasl-required": Group(BASE + WORDS + SASL + "enforce.auth.enabled=true\nenforce.auth.schemes=sasl\n", LOGIN),
    "digest-sha256": Group(BASE + "DigestAuthenticationProvider.digestAlg=SHA-256\n4lw.commands.whitelist=ruok, conf\n"),
    "digest-off": Group(BASE + "DigestAuthenticationProvider.enabled=false\n4lw.commands.whitelist=stat,nope\n"),
    "few-connections": Group(BASE.replace("maxClientCnxns=0", "maxClientCnxns=3") + WORDS),
    "small-frames": Group(BASE + WORDS, ("-Djute.maxbuffer=4096",)),
    "read-only-flag": Group(BASE, ("-Dreadonlymode.enabled=true",)),
    "reconfig-on": Group(BASE + WORDS + "reconfigEnabled=true\n" + SUPER),
    "restart": Group(BASE + WORDS + "extendedTypesEnabled=true\n"),
    "restart-snapshots": Group(QUICK_TICKS.replace("snapCount=1000000", "snapCount=20") + WORDS + "extendedTypesEnabled=true\n",
                               ("-Dznode.container.checkIntervalMs=300",)),
}


# Their cases mostly wait for the server's clock, so they run beside the others.
TIMED = ("short-ticks", "restart-snapshots")


@dataclass(frozen=True)
class Case:
    """A named function that plays on a Stage; `rows` are the ids of the facts it checks."""

    name: str
    rows: tuple
    group: str
    play: Callable

    @property
    def id(self):
        return re.sub(r"[^a-z0-9]+", "-", self.name.lower()).strip("-")


def case(name, rows="", group="main"):
    """Registers a case: a sentence, the ids of the facts it checks, and the configuration it needs."""
    assert group in GROUPS, group

    def register(play):
        made = Case(name, tuple(rows.split()), group, play)
        assert all(other.id != made.id for other in CASES), f"two cases named {name}"
        CASES.append(made)
        return play

    return register
