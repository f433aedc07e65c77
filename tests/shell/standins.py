"""Stand-ins for servers that are hard to get: one that refuses everything, and one with the limits of ClickHouse Keeper."""

import socket
import struct
import threading
from contextlib import suppress

from rig import servers

PING, AUTH, CLOSE = 11, 100, -11


def frames(link):
    with suppress(OSError), link.makefile("rb") as stream:
        while length := stream.read(4):
            yield stream.read(int.from_bytes(length, "big"))


def send(link, payload):
    link.sendall(len(payload).to_bytes(4, "big") + payload)


def grant(version=0, timeout=30000, session=1):
    return struct.pack(">iiqi16x", version, timeout, session, 16)


class StandIn:
    def __init__(self):
        self.listener = socket.create_server(("127.0.0.1", 0))
        self.address = f"127.0.0.1:{self.listener.getsockname()[1]}"
        threading.Thread(target=self.accept, daemon=True).start()

    def accept(self):
        while True:
            threading.Thread(target=self.attend, args=[self.listener.accept()[0]], daemon=True).start()

    def attend(self, link):
        with link, suppress(OSError, StopIteration):
            link.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            self.serve(link)


class Refuser(StandIn):
    """After `addauth error N` it answers with the error -N. After `addauth error last` the next request ends the session."""

    def serve(self, link):
        requests, error = frames(link), b"0"
        if any(next(requests)[16:24]):
            return send(link, grant(timeout=0, session=0))
        send(link, grant())
        for request in requests:
            xid, op = struct.unpack_from(">ii", request)
            if op == AUTH:
                error = request[25:]
            elif op != PING and error == b"last":
                return
            send(link, struct.pack(">iqi", xid, 0, 0 if op in (PING, AUTH, CLOSE) else -int(error)))


class Keeper(StandIn):
    """The server of `rig`, narrowed to what the source of ClickHouse Keeper serves. It is a model, and proves nothing about Keeper itself.

    Each connection gets a new session. An unknown operation, or a word outside the default list, ends the connection without an answer.
    Without a leader the answer to the handshake has the protocol version 42.
    """

    OPERATIONS = {*range(1, 10), PING, 12, 13, 14, 16, 22, AUTH, CLOSE}
    WORDS = b"conf cons crst envi ruok srst srvr stat wchs dirs mntr isro".split()

    def __init__(self, rig, has_leader=True):
        self.port, self.has_leader = rig.port, has_leader
        super().__init__()

    def serve(self, link):
        word = link.recv(4, socket.MSG_PEEK | socket.MSG_WAITALL)
        if word.isalpha():
            return link.sendall(servers.four_letter_word(self.port, word) if link.recv(4) in self.WORDS else b"")
        requests = frames(link)
        hello = next(requests)
        if not self.has_leader:
            return send(link, grant(version=42, session=-1))
        with socket.create_connection(("127.0.0.1", self.port)) as server:
            answers = frames(server)
            send(server, hello[:16] + struct.pack(">qi17x", 0, 16))
            send(link, next(answers)[:36])
            threading.Thread(target=self.answer, args=[answers, link], daemon=True).start()
            for request in requests:
                op = struct.unpack_from(">ii", request)[1]
                if op in self.OPERATIONS:
                    send(server, request)
                if op not in self.OPERATIONS or op == CLOSE:
                    break
            link.shutdown(socket.SHUT_RDWR)
            server.shutdown(socket.SHUT_WR)

    @staticmethod
    def answer(answers, link):
        with suppress(OSError):
            for answer in answers:
                send(link, answer)
