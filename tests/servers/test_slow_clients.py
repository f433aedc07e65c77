"""Clients that take their replies slowly, or only after they have written."""

import socket
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
from fixture import wait_for
from kazoo.client import KazooClient

from client import Client, wire

TIMEOUT_S = 6
SHORT_SESSIONS = {"tick": 2000, "sync": 40}


class Downloader(Client):
    """Holds /lock, and asks for 20 MB or less. Its own receive buffer is small, so the replies wait on the server's host."""

    def __init__(self, member, count=1000):
        super().__init__(member.address, TIMEOUT_S * 1000, patience=60)
        self.create("/lock", bytes(20_000), wire.EPHEMERAL)
        self.send(wire.GET_DATA, wire.path_watch("/lock", False), count)

    def open_socket(self, address):
        link = socket.socket()
        link.settimeout(self.patience)
        link.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 8192)
        link.connect(address)
        return link

    def send(self, op, body=b"", count=1):
        self.link.sendall(wire.frame(wire.int32(1) + wire.int32(op) + body) * count)


@pytest.mark.parametrize(("voters", "count", "only"), [(1, 1000, "pings"), (3, 1000, "reads"), (1, 50, "reads")])
def test_a_client_that_only_sends_or_only_takes_bytes_keeps_its_session(ensemble, voters, count, only):
    member = ensemble(voters, **SHORT_SESSIONS)[1]
    holder = Downloader(member, count)
    for _ in range(4 * TIMEOUT_S):
        holder.send(wire.PING) if only == "pings" else holder.frame()
        time.sleep(0.5)
    with member.connect() as rival:
        assert rival.exists("/lock")


@pytest.mark.parametrize(("voters", "count"), [(1, 10), (3, 1000)])
def test_no_reply_leaves_after_the_session_has_expired(ensemble, voters, count):
    member = ensemble(voters, **SHORT_SESSIONS)[1]
    holder = Downloader(member, count)
    with member.connect() as rival:
        wait_for("the lock is free", lambda: not rival.exists("/lock"), 30)
    with pytest.raises(ConnectionResetError):
        # The client's own buffer holds less than that.
        for _ in range(5):
            holder.frame()


def test_kazoo_reads_and_writes_large_values_from_many_threads(ensemble):
    client, states = KazooClient(ensemble(1)[1].where, timeout=60), []
    client.start(60)
    client.add_listener(states.append)
    paths = [client.create(f"/v{number}", bytes([number]) * 900_000) for number in range(64)]
    with ThreadPoolExecutor(len(paths)) as pool:
        for _ in range(3):
            list(pool.map(lambda path: client.set(path, client.get(path)[0]), paths))
    assert [client.get(path)[0] == bytes([number]) * 900_000 for number, path in enumerate(paths)] == [True] * 64
    assert not states
    client.stop()
