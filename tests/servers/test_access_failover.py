"""The output of `access suggest` is enforced without an edit, and then a client starts again or takes over."""

import contextlib
import json
import urllib.request

import keeper
import pytest
import wire
from desk import SUPER, http
from observation import ask, enforce, observe, start, too_narrow

from client import Client, Refused

EPHEMERAL, SEQUENTIAL, RECURSIVE_WATCH = 1, 2, 1


class Instance(Client):
    """A client at 127.0.0.HOST."""

    def __init__(self, member, host, user):
        self.source, self.server = f"127.0.0.{host}", ("127.0.0.1", int(member.where.split(":")[1]))
        super().__init__(self.server, timeout_ms=40000, patience=60)
        if user:
            keeper.log_in(self, "digest", f"{user}:secret".encode())

    def create_all(self, *paths, flags=0):
        for path in paths:
            self.create(path, flags=flags)


@pytest.fixture
def connect(ensemble):
    """Depends on `ensemble`, so that the sessions end before the servers do."""
    with contextlib.ExitStack() as stack:
        yield lambda member, host, user=None: stack.enter_context(Instance(member, host, user))


def is_refused(request, *arguments):
    with pytest.raises(Refused) as refusal:
        request(*arguments)
    return refusal.value.error == keeper.NO_AUTH


@pytest.mark.parametrize("users", [(None, None), ("one", "two")], ids=["addresses", "logins"])
def test_a_standby_writes_the_state_after_it_has_taken_over(ensemble, connect, users):
    observe(desk := start(ensemble, 1))
    server = desk.ensemble.members[0]
    active, standby = connect(server, 21, users[0]), connect(server, 22, users[1])
    active.create_all("/spark", "/spark/leader_election", "/spark/master_status", "/spark/master_status/worker_a")
    for master in active, standby:
        master.create("/spark/leader_election/latch-", flags=EPHEMERAL | SEQUENTIAL)
        master.children("/spark/leader_election")
    rules = ask(desk, "suggest")
    assert too_narrow(rules) == ""
    enforce(desk, rules)
    active.close()
    standby.create("/spark/master_status/app_1")
    standby.delete("/spark/master_status/worker_a")
    assert is_refused(connect(server, 23).children, "/spark/master_status")


def test_running_clients_on_different_members_create_their_ephemerals_again(ensemble, connect):
    desk = start(ensemble)
    one, two, three = desk.ensemble.members
    primary, replica, service, silent = connect(one, 11), connect(two, 12), connect(three, 13, "pay"), connect(three, 14)
    primary.create_all("/service", "/service/orders", "/service/orders/members", "/service/orders/status", "/pay")
    primary.create_all("/service/orders/leader", "/service/orders/members/n1", flags=EPHEMERAL)
    replica.create("/service/orders/members/n2", flags=EPHEMERAL)
    service.create("/pay/instance", flags=EPHEMERAL)
    observe(desk)
    primary.set("/service/orders/status", b"")
    rules = ask(desk, "suggest")
    assert 'reconnected since: "digest:pay", "ip:127.0.0.11", "ip:127.0.0.12".' in too_narrow(rules)
    assert f'get no entry: "ip:{silent.source}".' in too_narrow(rules)
    enforce(desk, rules)
    primary.close()
    service.close()
    replica.create("/service/orders/leader", flags=EPHEMERAL)
    replica.set("/service/orders/status", b"")
    replica.delete("/service/orders/leader")
    connect(two, 11).create_all("/service/orders/leader", "/service/orders/members/n1", flags=EPHEMERAL)
    (service := connect(one, 15, "pay")).create("/pay/instance", flags=EPHEMERAL)
    assert is_refused(service.get, "/service/orders/status") and is_refused(replica.get, "/pay/instance")


def test_watches_from_before_the_observation_still_fire(ensemble, connect):
    desk = start(ensemble, 1)
    server = desk.ensemble.members[0]
    root, single, recursive, everything = connect(server, 1, "super"), connect(server, 11), connect(server, 12), connect(server, 13)
    root.create_all("/flags", "/flags/a", "/flags/b", "/app", "/app/one", "/app/two")
    single.get("/flags/a", watch=True)
    recursive.ask(wire.ADD_WATCH, "/app", wire.path_type("/app", RECURSIVE_WATCH))
    everything.ask(wire.ADD_WATCH, "/", wire.path_type("/", RECURSIVE_WATCH))
    observe(desk)
    rules = ask(desk, "suggest")
    assert '"/" = []' in rules and 'Some paths of "ip:127.0.0.13" are left out' in too_narrow(rules)
    enforce(desk, rules)
    for client, path in (single, "/flags/a"), (recursive, "/app/two"):
        root.set(path, b"")
        assert [changed for _, changed in client.wait_events(1)] == [path]
    assert is_refused(single.get, "/flags/b") and is_refused(recursive.set, "/app/two", b"")


def test_a_start_is_seen_only_with_a_new_session(ensemble, connect):
    desk = start(ensemble, 1)
    server = desk.ensemble.members[0]
    client = connect(server, 11)
    client.create("/app", flags=EPHEMERAL)
    observe(desk)
    client.connect(client.server)
    assert "have not seen the start" in too_narrow(ask(desk, "suggest"))
    client.close()
    connect(server, 11).create("/app", flags=EPHEMERAL)
    assert too_narrow(ask(desk, "suggest")) == ""


def test_the_evidence_is_bounded_and_hides_what_the_caller_may_not_see(ensemble, connect):
    desk = start(ensemble, 1, "ringkeeper.adminOpenToWorld=true\n")
    server = desk.ensemble.members[0]
    owner = connect(server, 11)
    owner.create("/many")
    for n in range(100):
        owner.multi((wire.CREATE, wire.create(f"/many/{n}")),
                    *((wire.CREATE, wire.create(f"/many/{n}/{child}", flags=EPHEMERAL)) for child in range(20)))
    keeper_of_secrets = connect(server, 12)
    keeper_of_secrets.ask(wire.CREATE, "/closed", wire.create("/closed", acl=[(31, "ip", "127.0.0.12")]))
    keeper_of_secrets.create("/closed/hidden-ephemeral", flags=EPHEMERAL)
    keeper_of_secrets.exists("/closed/hidden-watch", watch=True)
    observe(desk)

    status, evidence = http(server, "/access/evidence")
    assert status == 200 and b"hidden-ephemeral" in evidence and b"hidden-watch" in evidence
    live = json.loads(evidence)["live"]
    assert live["is_incomplete"] and sorted(len(it["ephemerals"]) for it in live["clients"]) == [1, 64]
    assert max(len(it["paths"]) for it in live["ephemerals"]) <= 64
    assert "that it may be too narrow" in (said := desk.run("access", "suggest", env=SUPER)) and "there are too many" in too_narrow(said)
    stranger = urllib.request.Request(f"http://{server.admin}/access/evidence", headers={"Authorization": "ip"})
    with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(stranger, timeout=60) as answer:
        assert b"/many" in (evidence := answer.read()) and b"hidden" not in evidence

    # A login's hash is for the super user alone, even if its client has sent no request.
    connect(server, 13, "silent")
    assert http(server, "/access/evidence")[0] == 403
