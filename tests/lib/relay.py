"""Makes a member's links long and thin. Needs root and /dev/net/tun.

    with far(cluster, round_trip_ms=80, mbit=100): ...

A process in the member's namespace takes its IP packets to the others from a TUN device, and sends them on later. So TCP sees the
delay, the cuts of `network.py` still work, and clients stay near.
"""

import collections
import contextlib
import fcntl
import os
import select
import socket
import struct
import subprocess
import sys
import time
from pathlib import Path

TUN, TUNSETIFF, IFF_TUN, IFF_NO_PI = Path("/dev/net/tun"), 0x400454CA, 0x1, 0x1000
CERTIFICATES = Path(__file__).resolve().parent.parent / "certificates"
# The certificate names no address of these networks.
TLS = (f"sslQuorum=true\nssl.quorum.hostnameVerification=false\nfips-mode=false\nssl.quorum.keyStore.location={CERTIFICATES}/server.p12\n"
       f"ssl.quorum.trustStore.location={CERTIFICATES}/trust.jks\nssl.quorum.keyStore.password=secret\nssl.quorum.trustStore.password=secret\n")
# A full link drops what would wait longer.
QUEUE_SECONDS = 0.1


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
