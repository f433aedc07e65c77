"""The way to start servers in a test. Under pytest it is the fixture `ensemble` of tests/conftest.py.

    with Ensemble(3, data="real") as ensemble, ensemble.leader().connect() as client: ...

An ensemble of one is a standalone server. `Cluster` and `Member` in tests/ensemble have the methods that ask, stop and compare servers.
"""

import datasets
from cluster import CALM_TICK, Cluster, servers  # noqa: F401  tests take `servers` from here
from member import Member, wait_for


class Server(Member):
    """A member that runs in the test's working directory, not in its own."""

    def launch(self, before=(), words=None, cwd=None, **options):
        return super().launch(before, words, cwd=cwd, **options)


class Ensemble(Cluster):
    """`voters`: so many ringkeepers, or a list of kinds. `data`: a size of datasets.py. The default tick lets no busy machine cause an
    election."""

    def __init__(self, voters=3, data="empty", server=Server, tick=CALM_TICK, heap=None, **options):
        self.member_class = server
        super().__init__(["ringkeeper"] * voters if isinstance(voters, int) else voters, tick=tick, heap=heap, **options)
        for member in self.members:
            member.listed = [] if len(self.members) == 1 else None
            datasets.copy(data, member.kind, member.data)

    def settle(self, seconds=40):
        return super().settle(seconds) if len(self.members) > 1 else wait_for("it serves", self[1].serves, seconds)[1]
