"""The hosts and their clients, and what must hold between two events."""

import time

import alerts
from applications import Application, commands
from findings import background, check, within
from residents import HERD, Consumer, Mortal, Provider, Session, Writer

from machines import Host, leader, shell


class World:
    def __init__(self, runs_apache):
        *self.members, self.spare = hosts = [Host(sid) for sid in range(1, 6)]
        self.runs_apache, self.tree_may_be_full, self.is_lost = runs_apache, False, False
        self.is_mixed = True
        self.writers, self.residents, self.applications, self.clearings = [], [], [], []
        self.backup = None
        for host in hosts:
            background(host.supervise)

    def start_clients(self):
        first = self.members[0]
        with Session(first) as client:
            client.create(HERD)
            client.create("/app/large", bytes(500_000))
        self.writers = [Writer(self, f"writer-{host}-{ms}", host, ms) for host in self.members for ms in (10_000, 30_000)]
        herd = [Consumer(self, f"consumer-{host}-{number}", host) for host in self.members for number in range(8)]
        self.residents = [it.start() for it in (*self.writers, *herd, Provider(self, "provider", first), Mortal(self, "mortal", first))]
        self.applications = [Application(self, name).start() for name in commands()]

    def victim(self, dice):
        """The leader about half of the time."""
        host, is_leader = dice.choice(self.members), dice.random() < 0.4
        return leader([*self.members, self.spare]) if is_leader else host

    def healthy(self):
        return next(host for host in self.members if not host.is_excused())

    def settle(self):
        """The ensemble is good, each client makes progress, and each is back on its home member."""
        def stuck():
            return [client.name for client in [*self.residents, *self.applications] if client.progressed < now]

        shell("ringkeeper status --wait 180")
        now = time.monotonic()
        for resident in self.residents:
            resident.wants_home = True
        check(within(90, lambda: not stuck()), f"no progress: {', '.join(stuck())}")
        check(not self.backup or self.backup.poll() is None, "the continuous backup has ended")

    def expect_cleared(self, *names):
        def clears():
            check(within(alerts.LAG_SECONDS, lambda: not alerts.firing() & set(names), 1), f"an alert stays on: {' or '.join(names)}")

        self.clearings.append(background(clears))

    def expect_no_alert(self):
        check(within(alerts.LAG_SECONDS, lambda: not alerts.firing(), 1), f"alerts stay on: {alerts.firing()}")
        for clearing in self.clearings:
            clearing.join()
