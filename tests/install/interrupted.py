"""Three hosts of different layouts, with SASL, move and return under a writer. Every step is killed on its way, and hosts reboot."""

import itertools

from clients import writing
from common import expect, named
from hosts import LAYOUTS
from moving import BROKERS, LOGIN, OPERATOR, three_hosts

MEMBERS_LOG_IN = "".join(f"quorum.auth.{key}=true\n" for key in ("enableSasl", "learnerRequireSasl", "serverRequireSasl"))
# Apache 3.9 has no DIGEST-MD5 in FIPS mode, which is its default.
MEMBERS_LOG_IN += "fips-mode=false\n"


def interrupt(host, step):
    """Kills the step later and later, until it ends by itself. Returns the number of kills."""
    brokers = host.run(BROKERS)
    for kills in itertools.count():
        said = host.run(f"{OPERATOR}; timeout -s KILL {0.02 * 1.4 ** kills} sh plan {step} || {{ [ $? = 137 ]; echo was killed; }}")
        if "was killed" not in said:
            expect(kills > 0 and host.run(BROKERS) == brokers, f"{step} was not interrupted, or has disturbed a broker")
            return kills


def every_step_is_killed_and_repeated():
    with three_hosts(LAYOUTS[:3], MEMBERS_LOG_IN) as hosts, writing(",".join(host.address for host in hosts), **LOGIN) as written:
        for host in hosts:
            host.run(f"ringkeeper adopt {host.zoo_cfg} >plan")
        kills = sum(interrupt(host, "prepare") for host in hosts) + interrupt(hosts[0], "stop")
        hosts[0].reboot()
        kills += interrupt(hosts[0], "start")
        for step, some, server in ("move", hosts[1:], "ringkeeper"), ("back", hosts, "Apache"):
            kills += sum(interrupt(host, step) for host in some)
            hosts[1].reboot()
            expect([host.server()[0] for host in hosts] == [server] * 3, f"not every host runs {server}")
            expect(hosts[1].run(BROKERS).count("=active") == 2, "a broker has not come back")
    return f"{kills} kills; {len(written)} writes and the session kept"


def checks():
    return named(every_step_is_killed_and_repeated)
