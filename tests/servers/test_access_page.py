"""Follows access.md on three hosts, while the page's two applications run on hosts of their own."""

import sys
from pathlib import Path

import pytest
from manual import Command, of_test
from tenancy import SOURCES
from test_secure_hosts import run_on_hosts

OPEN_ENSEMBLE = """
printf '%s\\n' dataDir=/var/lib/ringkeeper tickTime=2000 initLimit=30 syncLimit=30 clientPort=2181 preAllocSize=1024 \\
    server.1=zk1:2888:3888 server.2=zk2:2888:3888 server.3=zk3:2888:3888 admin.enableServer=true \\
    ringkeeper.consoleAddresses=10.0.0.0/24 ringkeeper.shards=2 ringkeeper.pin=false ringkeeper.leaderTimeoutMs=20000 \\
    ringkeeper.sessionSecret=a-secret-for-tests-that-is-long-enough > zoo.cfg
ringkeeper super-user super.password zoo.cfg
for n in 1 2 3; do
    install -o ringkeeper zoo.cfg $HOSTS/zk$n/etc
    echo $n > $HOSTS/zk$n/data/myid
    ssh zk$n systemctl start ringkeeper
done
ringkeeper profile set prod --server zk1:2181,zk2:2181,zk3:2181 --admin http://zk1:8080,http://zk2:8080,http://zk3:8080 \\
    --user super --password-file super.password
export RINGKEEPER_PROFILE=prod
ringkeeper status --wait 60
"""

APPLICATIONS = f"""
echo for-tests > billing.password
start_application() {{
    add_host $2 $1
    touch $2.rounds
    (ssh $2 {sys.executable} {SOURCES}/steady.py "${{@:2}}" >>$2.rounds || echo "$2 has ended" >&2) 2>>errors &
}}
await_work() {{
    for name in billing search; do
        : >$name.rounds
        until [[ -s errors ]] || (($(wc -l <$name.rounds) >= 2)); do sleep 0.1; done
    done
    ! grep . errors
}}
start_application 10.0.0.11 billing /apps/billing/lock billing:for-tests
start_application 10.0.0.12 search /locks/search
await_work
"""


def steps() -> list[Command]:
    found, reloads = [Command(OPEN_ENSEMBLE), Command(APPLICATIONS)], 0
    for command in of_test("access", __file__):
        found.append(command)
        if command.text.startswith("apply "):
            reloads += 1
            found.append(Command(f"until (($(cat $HOSTS/zk?/log | grep -c 'settings reloaded') >= {3 * reloads})); do sleep 0.1; done"))
            found.append(Command("await_work"))
    assert reloads == 3
    return [
        *found,
        Command("ringkeeper shell get /apps/billing/state --user billing --password-file billing.password", ["billing"]),
        *(Command(f"ssh search ringkeeper shell get /apps/billing/state --server zk{n}:2181", ["access rule"], fails=True)
          for n in (1, 2, 3)),
        Command("ringkeeper access refusals", ["digest:billing 10.0.0.4 /apps/search read", "anonymous 10.0.0.12 /apps/billing read"]),
        Command("await_work"),
    ]


@pytest.mark.system
def test_no_application_sees_an_error_on_the_way_from_open_to_enforced(tmp_path: Path) -> None:
    run_on_hosts(steps(), tmp_path)
