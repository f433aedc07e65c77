"""What stands between a server and those who call it.

A `Relay` passes TCP connections on, and can delay, lose or cut what they carry. `far` makes a member's links long and thin:

    with far(cluster, round_trip_ms=80, mbit=100): ...

It needs root and /dev/net/tun. A process in the member's namespace takes its IP packets to the others from a TUN device, and sends them on
later. So TCP sees the delay, the cuts of `network.py` still work, and clients stay near.
"""

import collections
import contextlib
import fcntl
import os
import queue
import select
import socket
import struct
import subprocess
import sys
import threading
import time
from pathlib import Path

TUN, TUNSETIFF, IFF_TUN, IFF_NO_PI = Path("/dev/net/tun"), 0x400454CA, 0x1, 0x1000
CERTIFICATES = Path(__file__).resolve().parent.parent / "certificates"
# The certificate names no address of these networks.
TLS = (f"sslQuorum=true\nssl.quorum.hostnameVerification=false\nfips-mode=false\nssl.quorum.keyStore.location={CERTIFICATES}/server.p12\n"
       f"ssl.quorum.trustStore.location={CERTIFICATES}/trust.jks\nssl.quorum.keyStore.password=secret\nssl.quorum.trustStore.password=secret\n")
# A full link drops what would wait longer.
QUEUE_SECONDS = 0.1


class Listener:
    """A free port on loopback. A subclass has `serve(link)`, which gets a thread for each connection. An OSError ends the connection."""

    def __init__(self):
        self.listener = socket.create_server(("127.0.0.1", 0))
        self.address, self.is_closed = f"127.0.0.1:{self.listener.getsockname()[1]}", False
        threading.Thread(target=self.accept, daemon=True).start()

    def accept(self):
        with self.listener, contextlib.suppress(OSError):
            while True:
                threading.Thread(target=self.attend, args=[self.listener.accept()[0]], daemon=True).start()

    def attend(self, link):
        with link, contextlib.suppress(OSError):
            link.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            self.serve(link)

    def close(self):
        """Refuses new connections."""
        self.is_closed = True
        hang_up(self.listener)


class Relay(Listener):
    """A way to a port on loopback, from the address `source`. While `is_silent` it carries nothing.

    It loses the answer to the first request that has the bytes `loses`, and ends that connection. It delays each request by `delay`
    seconds. `round_trips` is the longest chain of requests in which each left after an answer to the one before. Machine load can only
    lower it.
    """

    def __init__(self, port, loses=None, *, delay=0, source=""):
        self.target, self.loses, self.delay, self.source = port, loses, delay, source
        self.is_silent, self.doomed, self.sockets, self.round_trips = False, None, [], 0
        super().__init__()

    def on_request(self, data):
        """Sees a client's bytes before they are passed on. An OSError ends the connection instead."""

    def serve(self, client):
        with socket.create_connection(("127.0.0.1", self.target), source_address=(self.source, 0)) as server:
            server.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            self.sockets += client, server
            (answering := threading.Thread(target=self.carry, args=[self.answers(server), client], daemon=True)).start()
            requests = self.requests(client, server)
            self.carry(self.delayed(requests) if self.delay else requests, server)
            answering.join()

    def requests(self, client, server):
        # A delayed request is read at once if possible, so that it counts as one round trip.
        while data := client.recv(1 << 20 if self.delay else 1 << 16):
            self.on_request(data)
            if self.loses and self.loses in data:
                self.loses, self.doomed = None, server
            yield data

    def answers(self, server):
        while (data := server.recv(1 << 16)) and server is not self.doomed:
            yield data

    def delayed(self, requests):
        def take():
            with contextlib.suppress(OSError):
                for data in requests:
                    flying.put((time.monotonic() + self.delay, self.round_trips + 1, data))
            flying.put(None)

        flying = queue.SimpleQueue()
        threading.Thread(target=take, daemon=True).start()
        for due, trip, data in iter(flying.get, None):
            time.sleep(max(0, due - time.monotonic()))
            self.round_trips = max(self.round_trips, trip)
            yield data

    def carry(self, pieces, target):
        with contextlib.suppress(OSError):
            for data in pieces:
                if not self.is_silent:
                    target.sendall(data)
        if not self.is_silent:
            hang_up(target)

    def cut(self, is_silent=False):
        """Ends all connections."""
        ends, self.sockets, self.is_silent = self.sockets, [], is_silent
        for end in ends:
            hang_up(end)


def hang_up(link):
    """Unlike `close`, it also wakes a thread that waits on the socket."""
    with contextlib.suppress(OSError):
        link.shutdown(socket.SHUT_RDWR)


@contextlib.contextmanager
def far(cluster, round_trip_ms, mbit=0, member=None):
    """For the links of one member, or for all."""
    with contextlib.ExitStack() as stack:
        for sender in cluster.members:
            others = [it.host for it in cluster.others(sender) if member in (None, sender, it)]
            stack.enter_context(relay(cluster.network.space(sender.sid), sender.host, others, round_trip_ms / 2, mbit))
        yield


@contextlib.contextmanager
def relay(space, own, others, delay_ms, mbit=0):
    """One direction: from the address `own` in that namespace to the `others`."""
    words = [f"--net=/run/netns/{space}", sys.executable, __file__, delay_ms, mbit, own, *others]
    with subprocess.Popen(["nsenter", *map(str, words)], stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        if not process.stdout.readline():
            raise RuntimeError(f"the relay in {space} does not start")
        yield


def divert(own, others):
    """The device and its routes end with this process."""
    device = os.open(TUN, os.O_RDWR)
    fcntl.ioctl(device, TUNSETIFF, struct.pack("16sH22x", b"far", IFF_TUN | IFF_NO_PI))
    for name in "all", "eth0":
        Path(f"/proc/sys/net/ipv4/conf/{name}/rp_filter").write_text("0")
    commands = ["link set far txqueuelen 5000 up", *(f"route add {other} dev far src {own}" for other in others)]
    subprocess.run(["ip", "-batch", "-"], input="\n".join(commands), text=True, check=True)
    return device


def carry(device, delay, bytes_per_second):
    """Until the input ends, which it does with the parent."""
    wire = socket.socket(socket.AF_INET, socket.SOCK_RAW | socket.SOCK_NONBLOCK, socket.IPPROTO_RAW)
    wire.setsockopt(socket.SOL_SOCKET, socket.SO_BINDTODEVICE, b"eth0")
    flying, free_at = collections.deque(), 0
    print("ready", flush=True)
    while True:
        ready = select.select([device, 0], [], [], max(0, flying[0][0] - time.monotonic()) if flying else None)[0]
        now = time.monotonic()
        if 0 in ready:
            return
        if ready and (packet := os.read(device, 65536))[0] >> 4 == 4 and free_at < now + QUEUE_SECONDS:
            free_at = max(free_at, now) + len(packet) / bytes_per_second
            flying.append((free_at + delay, packet))
        while flying and flying[0][0] <= now:
            packet = flying.popleft()[1]
            with contextlib.suppress(OSError):
                wire.sendto(packet, (socket.inet_ntoa(packet[16:20]), 0))


if __name__ == "__main__":
    carry(divert(sys.argv[3], sys.argv[4:]), float(sys.argv[1]) / 1000, float(sys.argv[2]) * 125_000 or float("inf"))
