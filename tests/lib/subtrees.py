"""Subtrees of three shapes, and a relay that makes a server seem far away."""

import contextlib
import queue
import socket
import threading
import time

import wire

SHAPES = ["wide", "bushy", "deep"]


def paths(shape, count, root="/t"):
    """Parents come first. A bushy subtree has 49 znodes below each parent, and a deep one has chains of 50."""
    yield root
    for number in range(count):
        group, place = divmod(number, 50)
        if shape == "wide":
            yield f"{root}/item-{number:08}"
        elif shape == "bushy":
            yield f"{root}/service-{group}" + (f"/instance-{place}" if place else "")
        else:
            yield f"{root}/service-{group}" + "/level" * place


def fill(client, all_paths, value=b"x" * 100):
    all_paths = list(all_paths)
    step = max(1, 100_000 // (len(value) + 400))
    for at in range(0, len(all_paths), step):
        client.multi(*((wire.CREATE, wire.create(path, value)) for path in all_paths[at : at + step]))


class Relay:
    """Delays each request by `seconds`.

    `round_trips` is the longest chain of requests in which each left after an answer to the one before. Machine load can only lower it.
    """

    def __init__(self, port, seconds):
        self.listener, self.seconds, self.round_trips = socket.create_server(("127.0.0.1", 0)), seconds, 0
        self.address = f"127.0.0.1:{self.listener.getsockname()[1]}"
        threading.Thread(target=self.accept, args=[port], daemon=True).start()

    def accept(self, port):
        while True:
            ends, flying = (self.listener.accept()[0], socket.create_connection(("127.0.0.1", port))), queue.SimpleQueue()
            for end in ends:
                end.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            for work, *arguments in (self.take, ends[0], flying), (self.deliver, flying, ends[1]), (self.answer, *ends):
                threading.Thread(target=work, args=arguments, daemon=True).start()

    def take(self, client, flying):
        with contextlib.suppress(OSError):
            while data := client.recv(1 << 20):
                flying.put((time.monotonic() + self.seconds, self.round_trips + 1, data))
        flying.put(None)

    def deliver(self, flying, server):
        with contextlib.suppress(OSError):
            for due, trip, data in iter(flying.get, None):
                time.sleep(max(0, due - time.monotonic()))
                self.round_trips = max(self.round_trips, trip)
                server.sendall(data)
            server.shutdown(socket.SHUT_WR)

    def answer(self, client, server):
        with contextlib.suppress(OSError):
            while data := server.recv(1 << 20):
                client.sendall(data)
            client.shutdown(socket.SHUT_WR)
