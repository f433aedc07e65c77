"""What clouds do to one host. A hiccup must cost no connection. A lasting trouble must show in `status` and fire its alert."""

import contextlib
import os
import signal
import subprocess
import threading
import time

import alerts
from disk import device_of
from findings import background, check, say, within
from residents import Mortal, Session

from machines import excused, shell, status


@contextlib.contextmanager
def repeating(action):
    def repeat():
        while not is_over.is_set():
            action()

    is_over = threading.Event()
    thread = background(repeat)
    try:
        yield
    finally:
        is_over.set()
        thread.join()


@contextlib.contextmanager
def pause(world, host):
    def send(number):
        with contextlib.suppress(ProcessLookupError):
            if pid:
                os.kill(pid, number)

    pid = host.pid()
    send(signal.SIGSTOP)
    try:
        yield
    finally:
        send(signal.SIGCONT)


@contextlib.contextmanager
def cut(world, host):
    """Packets between the host and the other members go to a hardware address that nobody has. Clients still reach the host."""
    def for_each_link(command):
        for one, targets in [(host, others), *((other, [host]) for other in others)]:
            batch = "".join(f"neighbour {command} to {target.address} dev eth0\n" for target in targets)
            subprocess.run(["nsenter", f"--net=/run/netns/{one}", "ip", "-batch", "-"], input=batch, text=True, check=True)

    others = [it for it in [*world.members, world.spare] if it is not host]
    for_each_link("replace lladdr 02:00:00:00:00:01 nud permanent")
    try:
        yield
    finally:
        for_each_link("delete")


@contextlib.contextmanager
def slow_disk(world, host):
    device = device_of(host.data)
    host.limits.throttle(device, 5)
    try:
        yield
    finally:
        host.limits.throttle(device, 0)


@contextlib.contextmanager
def full_disk(world, host):
    """Another program takes all space, also what the server frees. Large writes use up the prepared journal segments."""
    def take_space():
        free = os.statvfs(host.data)
        with contextlib.suppress(OSError):
            os.posix_fallocate(ballast.fileno(), os.fstat(ballast.fileno()).st_size, free.f_bavail * free.f_frsize)
        time.sleep(0.02)

    def has_left():
        for _ in range(10):
            client.set("/app/large", bytes(500_000))
        return "Mode" not in host.srvr()

    path = host.data / "ballast"
    try:
        with path.open("wb") as ballast, repeating(take_space):
            with Session(world.healthy()) as client:
                check(within(120, has_left), f"{host} goes on without disk space")
            yield
    finally:
        path.unlink()


@contextlib.contextmanager
def crash_loop(world, host):
    def crash():
        shell(f"ssh {host} 'systemctl kill ringkeeper; systemctl start ringkeeper'")
        within(20, lambda: "Mode" in host.srvr())
        time.sleep(1)

    with repeating(crash):
        time.sleep(Mortal.BOUND + Mortal.TIMEOUT)
        yield


ALERTS = {pause: "MemberDown", cut: "MemberBehind", slow_disk: "SlowDisk", full_disk: "DiskFull", crash_loop: "MemberRestarts"}


def lasting(world, trouble, host, delay):
    what, alert = f"{trouble.__name__} of {host}", ALERTS[trouble]
    with excused([host]):
        time.sleep(delay)
        say(f"{what}, the {host.srvr().get('Mode')}")
        began = time.monotonic()
        with trouble(world, host):
            check(within(alerts.LAG_SECONDS, lambda: alert in alerts.firing(host)), f"{what} does not fire {alert}")
            # `status` needs half a minute to tell a slow disk from a hiccup.
            time.sleep(max(0, began + 45 * (trouble is slow_disk) - time.monotonic()))
            for _ in range(3):
                report = status()
                check(report["condition"] != "good", f"`status` says GOOD during {what}: {report['findings']}")
                time.sleep(1.5)
        say(f"{what} ends")
        check(within(90, lambda: "Mode" in (told := host.srvr()) and "Trouble" not in told), f"{host} does not recover from {what}")
    world.expect_cleared(alert)


def hiccup(world, dice):
    time.sleep(dice.uniform(3, 6))
    trouble, seconds, host = dice.choice([pause, cut, slow_disk]), dice.choice([0.2, 0.5, 1, 2]), world.victim(dice)
    say(f"{trouble.__name__} of {host} for {seconds} s")
    with trouble(world, host):
        time.sleep(seconds)
