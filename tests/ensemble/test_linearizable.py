"""Linearizable reads on real members, under a leader of ours and under Apache's."""

import keeper
import pytest
from cluster import CALM_TICK, LONG_SESSIONS, Cluster
from member import expect

from client import wire


def ask(client, xid):
    client.link.sendall(wire.frame(wire.header(xid, wire.GET_DATA) + wire.path_watch("/value")))


def never_stale(cluster, member, reader):
    """The read is in the member's socket before it has heard of the write."""
    with cluster.leader().connect() as writer:
        for number in range(20):
            member.pause()
            writer.set("/value", b"%d" % number)
            ask(reader, 1000 + number)
            member.resume()
            seen = reader._reply(1000 + number)[2].buffer()
            expect(seen == b"%d" % number, f"{member} shows {seen} after {number} was acknowledged")


def waits_for_a_quorum(cluster, member, reader, plain):
    """`plain` shows that the member still serves meanwhile."""
    others = [other for other in cluster.members if other is not member]
    for other in others:
        other.pause()
    ask(reader, 7)
    plain.get("/value")
    reader.link.settimeout(0.2)
    try:
        expect(False, f"{member} says {reader.link.recv(100)} without a quorum")
    except TimeoutError:
        reader.link.settimeout(20)
    for other in others:
        other.resume()
    expect(reader._reply(7)[1] == 0, "the read is answered when the quorum is back")


@pytest.mark.parametrize(("leading", "settings"),
                         [("ringkeeper", ""), ("ringkeeper", "ringkeeper.linearizableReads=true\n"), ("apache39", "")],
                         ids=["asked_for", "for_all", "under_apache"])
def test_reads_are_linearizable(leading, settings):
    kinds = ["ringkeeper", "ringkeeper", leading]
    with Cluster(kinds, tick=CALM_TICK, settings=LONG_SESSIONS + settings) as cluster:
        cluster.lead(leading)
        member = next(member for member in cluster.followers() if member.kind == "ringkeeper")
        with member.connect() as plain, member.connect() as reader:
            plain.create("/value")
            if not settings:
                keeper.log_in(reader, "linearizable")
            never_stale(cluster, member, reader)
            zxid, rounds = member.status()[1], int(member.monitor()["zk_read_barrier_count"])
            for xid in range(100):
                ask(reader, xid)
            for xid in range(100):
                reader._reply(xid)
            logged, rounds = member.status()[1] - zxid, int(member.monitor()["zk_read_barrier_count"]) - rounds
            expect(rounds > 0 and logged == (0 if leading == "ringkeeper" else rounds), f"{rounds} rounds, {logged} logged")
            if not settings:
                waits_for_a_quorum(cluster, member, reader, plain)
