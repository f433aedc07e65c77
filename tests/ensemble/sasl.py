"""Members that prove to each other who they are (quorum.auth.*), Apache's and ringkeeper's with the same login file.

    tests/ensemble/sasl.py [rk,rk,a39] [--observers rk] [--kerberos]

A plain ensemble takes it up in the three rounds of ZooKeeper's documentation, member by member, and no client notices. Then each kind leads
in turn, and everybody else must find it. At last a member with a wrong password, and one without any, must stay out until they are put right.
With Kerberos, in a realm on loopback, the ensemble requires proofs from its start, and the stranger has the key of another host.
Ends with a line `sasl: ... passed`.
"""

import argparse
import contextlib
import sys
import time
from pathlib import Path

TESTS = Path(__file__).resolve().parent.parent
sys.path.insert(0, str(TESTS / "lib"))

import realm  # noqa: E402
import servers  # noqa: E402
import skips  # noqa: E402

if __name__ == "__main__":
    servers.use_venv()

from audience import Audience  # noqa: E402
from cluster import Cluster, kinds, limit_seconds  # noqa: E402
from learners import Writing  # noqa: E402
from member import expect, wait_for  # noqa: E402

# Apache speaks DIGEST-MD5 only outside its FIPS mode.
FLAGS = (f"-Djava.security.auth.login.config={TESTS}/logins/members.conf", "-Dzookeeper.fips-mode=false")
ROUNDS = ("quorum.auth.enableSasl=true\n", "quorum.auth.learnerRequireSasl=true\n", "quorum.auth.serverRequireSasl=true\n")
# Long enough for a member that is let in to be there.
OUTSIDE_SECONDS = 8
PRINCIPALS = {"QuorumServer": "member/localhost", "QuorumLearner": "member/localhost", "Stranger": "member/elsewhere"}


@contextlib.contextmanager
def by_password(options):
    """An ensemble that has taken up DIGEST-MD5."""
    with Cluster(options.voters, options.observers, tick=1000, jvm=FLAGS) as cluster:
        take_up(cluster)
        yield cluster


@contextlib.contextmanager
def by_kerberos(options):
    """An ensemble with Kerberos. Both kinds of server find the realm by Java's flag alone."""
    with realm.Realm(set(PRINCIPALS.values())) as kerberos:
        login = kerberos.directory / "members.conf"
        login.write_text("".join(kerberos.section(name, principal) for name, principal in PRINCIPALS.items()))
        cluster = Cluster(options.voters, options.observers, tick=1000, jvm=(*kerberos.flags, f"-Djava.security.auth.login.config={login}"),
                          settings="quorum.auth.kerberos.servicePrincipal=member/_HOST\n")
        for member in cluster.members:
            member.host, member.settings = "localhost", "".join(ROUNDS)
        with cluster:
            yield cluster


def take_up(cluster):
    """Each setting at every member before the next at any; the leader last."""
    audience = Audience(cluster, seed=1, clients=2)
    for lines in ROUNDS:
        for member in sorted(cluster.members, key=lambda member: member.mode == "leader"):
            member.settings += lines
            audience.restart(member)
        print(f"  everybody has {lines.strip()}", flush=True)
    print(f"  {audience.judge()}", flush=True)


def stays_out(cluster, member, settings, why):
    """A member restarted with these settings finds nobody, and is back when they are put right."""
    right, member.settings = member.settings, settings
    member.stop()
    member.launch()
    time.sleep(OUTSIDE_SECONDS)
    expect(member.running and not member.status(), f"{member} is let in {why}")
    expect(cluster.leader() is not member, f"{member} leads {why}")
    member.stop()
    member.settings = right
    member.launch()
    cluster.settle()
    print(f"  {member} stays out {why}", flush=True)


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("voters", type=kinds, nargs="?", default=kinds("rk,rk,a39"))
    parser.add_argument("--observers", type=kinds, default=[])
    parser.add_argument("--kerberos", action="store_true")
    options = parser.parse_args()
    servers.exit_on_signal()
    limit_seconds(400)
    started, checks = time.monotonic(), 0
    with (by_kerberos if options.kerberos else by_password)(options) as cluster:
        with cluster.leader().connect() as client:
            client.create("/written")
        for kind in dict.fromkeys(options.voters):
            leader = cluster.lead(kind)
            with Writing(leader, "/written"):
                time.sleep(1)
            cluster.check_same()
            checks += 1
            print(f"  {leader} leads, and all are the same", flush=True)
        for kind in dict.fromkeys(options.voters):
            if all(member.kind != kind for member in cluster.followers()):
                cluster.lead(next(other for other in options.voters if other != kind))
            member = next(member for member in cluster.followers() if member.kind == kind)
            stranger = member.settings + "quorum.auth.learner.saslLoginContext=Stranger\n"
            stays_out(cluster, member, stranger, "with the account of a stranger")
            stays_out(cluster, member, ROUNDS[0], "without a proof")
            checks += 2
        wait_for("every member serves", lambda: all(member.status() for member in cluster.members), 20)
        cluster.check_same()
    print(f"sasl: {'+'.join(options.voters)}, {checks} checks passed in {time.monotonic() - started:.0f} s")


if __name__ == "__main__":
    try:
        main()
    except skips.Skipped as reason:
        skips.tell(f"sasl {' '.join(sys.argv[1:])}", reason)
