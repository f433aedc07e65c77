"""Judges one attack: a place of its own, honest clients beside it, and afterwards a stop, a start and ten seconds of life."""

import contextlib
import fcntl
import json
import multiprocessing
import subprocess
import sys
import time
import traceback
from pathlib import Path

import caller
from caller import turned_away
from place import FIGURES, Place, generous, servers

from client import Client  # place.py says where it is

HERE = Path(__file__).resolve().parent

# The rules. Seconds an honest client may wait for one answer: of one server, of an ensemble. The generous bound is still below
# syncLimit, so an ensemble that stands still until it gives a member up is found out.
WAIT_MAX = {1: 1.0, 3: 3.0} if FIGURES else {1: 9.0, 3: 9.0}
MEMORY_MORE = 1 << 30
LOG_MORE = 50 << 20
STOP_SECONDS = START_SECONDS = generous(10)
LIFE_SECONDS = 10
# Clients beside each attack: as many on each server, so that all its cores are looked at.
HONEST = 3
KEPT = {f"/kept/{number}": b"kept %d" % number for number in range(50)}


class Verdict:
    """The harm that was seen, in sentences."""

    def __init__(self):
        self.harm, self.numbers = [], {}

    def add(self, sentences):
        self.harm += sentences

    def told(self):
        return {"harm": self.harm, "numbers": self.numbers}


def judge(attack, target, lock):
    """Everything that happens around one attack; the verdict as a dictionary."""
    verdict = Verdict()
    place = Place(target, attack.servers, attack.settings, attack.jvm, attack.descriptors)
    place.launch()
    if place.wait_until_serving(generous(40)) is None:
        raise RuntimeError(f"the servers did not start: {[member.last_words() for member in place.members]}")
    with Client(("127.0.0.1", place.ports[0])) as client:
        client.create("/kept")
        for path, data in KEPT.items():
            client.create(path, data)
    with alone(lock if attack.heavy or FIGURES else None):
        if attack.prepare:
            prepare(attack, place)
        log = sum(member.log.stat().st_size for member in place.members)
        words = [sys.executable, str(HERE / "witness.py"), str(place.waiting / "client"), *map(str, place.ports * (HONEST // attack.servers))]
        witness = subprocess.Popen(words, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, start_new_session=True,
                                   preexec_fn=servers.die_with_parent)
        if witness.stdout.readline() != "ready\n":
            raise RuntimeError("the honest clients could not begin")
        verdict.add(under_attack(attack, place, verdict.numbers))
        witnessed = json.loads(witness.communicate()[0])
    judge_witnessed(verdict, witnessed, WAIT_MAX[attack.servers])
    judge_processes(verdict, place)
    written = sum(member.log.stat().st_size for member in place.members) - log
    verdict.numbers["log MB"] = round(written / 1e6, 1)
    if written > LOG_MORE:
        verdict.harm.append(f"{written >> 20} MB of log")
    judge_restart(verdict, place, witnessed["written"])
    if attack.afterwards:
        verdict.add(attack.afterwards(place))
    for member in place.members:
        # What the tree needs is what a server has that was started with it.
        more = member.peak - member.memory()
        verdict.numbers["MB more"] = max(verdict.numbers.get("MB more", 0), more >> 20)
        if member.running and more > MEMORY_MORE:
            verdict.harm.append(f"{member} took {more >> 20} MB more than its tree needs")
    place.close()
    return verdict.told()


@contextlib.contextmanager
def alone(lock):
    """While no other heavy attack goes on."""
    if lock is None:
        yield
        return
    with open(lock, "w") as file:
        fcntl.flock(file, fcntl.LOCK_EX)
        yield


def under_attack(attack, place, numbers):
    """Sends it from another process, which gets a little more time than it should take; the harm that it reports."""
    caller.goes_on = place.somebody_waits
    child = Child(attack.send, place, attack.seconds)
    harm = []
    if attack.meanwhile:
        (place.waiting / "operator").touch()
        harm = attack.meanwhile(place)
        (place.waiting / "operator").unlink()

    def lasts_until(end):
        """A wait that has begun is seen to its end, or until it is too long."""
        now = time.monotonic()
        return now < end or (place.somebody_waits() and now < end + WAIT_MAX[attack.servers])

    deadline = time.monotonic() + attack.seconds + 2
    while not child.ended() and lasts_until(deadline):
        place.look()
        time.sleep(0.02)
    seen, away = child.result()
    if away:
        numbers["turned away"] = f"{sum(count for _, count in away)} ({away[0][0]})"
    # A session that nobody holds any more is closed by the server: that may hurt, too.
    end = time.monotonic() + 1
    while lasts_until(end):
        place.look()
        time.sleep(0.02)
    return harm + seen


def judge_witnessed(verdict, witnessed, wait_max):
    for kind in ("read", "write"):
        verdict.numbers[f"{kind} s"] = round(witnessed[kind], 2)
        if witnessed[kind] > wait_max:
            verdict.harm.append(f"an honest client waited {witnessed[kind]:.1f} s for a {kind}")
    if witnessed["lost"]:
        verdict.harm.append(f"{witnessed['lost']} honest sessions were lost")
    verdict.add(witnessed["wrong"])


def judge_processes(verdict, place):
    for member in place.members:
        if member.ended_for:
            verdict.harm.append(f"{member} {member.ended_for}")
        elif not member.running:
            verdict.harm.append(f"{member} ended, {member.last_words()}")


def judge_restart(verdict, place, written):
    """Stops all, starts all, looks for what was written, and sees whether they still live after a while."""
    for member in [member for member in place.members if member.running]:
        took = member.stop(STOP_SECONDS)
        if took is None:
            verdict.harm.append(f"{member} did not stop within {STOP_SECONDS} s")
        else:
            verdict.numbers["stop s"] = round(max(verdict.numbers.get("stop s", 0), took), 2)
    place.launch()
    took = place.wait_until_serving(START_SECONDS)
    if took is None:
        silent = [member for member in place.members if not member.mode()]
        ended = [f"{member} ended, {member.last_words()}" for member in silent if not member.running]
        if ended:
            verdict.harm.append(f"after a restart {'; '.join(ended)}")
        else:
            verdict.harm.append(f"{silent} did not serve again within {START_SECONDS} s")
        return
    verdict.numbers["start s"] = round(took, 2)
    time.sleep(LIFE_SECONDS)
    for member in place.members:
        if not member.running:
            verdict.harm.append(f"{member} ended after the restart, {member.last_words()}")
            continue
        try:
            with Client(("127.0.0.1", member.client_port), patience=generous(5.0), connect=False) as client:
                client.connect(("127.0.0.1", member.client_port), seconds=generous(5))
                client.sync()
                lost = [path for path, data in KEPT.items() if client.get(path)[0] != data]
                lost += [path for path, number in written.items() if number and int(client.get(path)[0]) < number]
                if lost:
                    verdict.harm.append(f"{member} lost {lost[:3]}")
        except Exception as reason:
            verdict.harm.append(f"{member} does not answer after the restart: {reason!r}")


# ---- other processes

class Child:
    """A function of an attack in a process of its own; it ends with this one."""

    def __init__(self, function, *arguments):
        self.answers, answer = multiprocessing.Pipe(duplex=False)
        self.process = multiprocessing.get_context("fork").Process(target=self.run, args=(function, arguments, answer), daemon=True)
        self.process.start()
        answer.close()
        self.answer = None

    @staticmethod
    def run(function, arguments, answer):
        servers.die_with_parent()
        harm, broken = [], None
        try:
            with turned_away:
                harm = function(*arguments) or []
        except BaseException:
            broken = traceback.format_exc()
        answer.send((harm, turned_away.reasons.most_common(), broken))

    def ended(self):
        """Whether it has come to its end; takes its answer, too."""
        if self.answer is None and self.answers.poll():
            with contextlib.suppress(EOFError):
                self.answer = self.answers.recv()
        return not self.process.is_alive()

    def result(self):
        """The harm it reports and how often it was turned away, by reason; nothing of both when its time was over before its end. An attack
        that is itself broken is an error of the test."""
        self.ended()
        self.process.kill()
        self.process.join()
        harm, away, broken = self.answer or ([], [], None)
        if broken:
            raise RuntimeError(f"the attack itself failed:\n{broken}")
        return harm, away


def prepare(attack, place):
    """Fills the place with what the attack needs; that must succeed, and in time."""
    child = Child(attack.prepare, place)
    child.process.join(generous(60))
    _, away = child.result()
    if child.answer is None or away:
        raise RuntimeError(f"the place could not be prepared: {away or 'it took too long'}")
