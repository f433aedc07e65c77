"""Stand-ins for servers that are hard to get: one that refuses everything, and one with the limits of ClickHouse Keeper."""

import socket
import struct
import threading
from contextlib import suppress

import wire
from client import Connection
from relay import Listener
from rig import servers

PING, AUTH, CLOSE = 11, 100, -11


def send(link, payload):
    link.sendall(wire.frame(payload))


def grant(version=0, timeout=30000, session=1):
    return struct.pack(">iiqi16x", version, timeout, session, 16)


class Refuser(Listener):
    """After `addauth error N` it answers with the error -N. After `addauth error last` the next request ends the session."""

    def serve(self, link):
        caller, error = Connection(link), b"0"
        if any(caller.frame()[16:24]):
            return send(link, grant(timeout=0, session=0))
        send(link, grant())
        while request := caller.frame():
            xid, op = struct.unpack_from(">ii", request)
            if op == AUTH:
                error = request[25:]
            elif op != PING and error == b"last":
                return
            send(link, struct.pack(">iqi", xid, 0, 0 if op in (PING, AUTH, CLOSE) else -int(error)))


class Keeper(Listener):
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
        caller = Connection(link)
        hello = caller.frame()
        if not self.has_leader:
            return send(link, grant(version=42, session=-1))
        with socket.create_connection(("127.0.0.1", self.port)) as server:
            answers = Connection(server)
            send(link, answers.exchange(hello[:16] + struct.pack(">qi17x", 0, 16))[:36])
            threading.Thread(target=self.answer, args=[answers, link], daemon=True).start()
            with suppress(OSError):
                while request := caller.frame():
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
            while True:
                send(link, answers.frame())
