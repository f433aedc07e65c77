"""The named sizes of data are served whole."""

import pytest


def counts(member):
    with member.connect(patience=120) as client:
        return [client.exists(path).children for path in ("/tables", "/tables/t1", "/queue", "/values", "/acls")]


@pytest.mark.parametrize("kind", ["ringkeeper", "apache39"])
def test_a_standalone_server_has_the_small_size(ensemble, kind):
    assert counts(ensemble([kind], data="small")[1]) == [2, 1000, 1000, 1, 100]


def test_the_real_size_survives_a_rolling_restart_and_a_lost_disk(ensemble):
    three = ensemble(3, data="real")
    for member in three.members:
        member.restart()
        three.settle()
    (lost := three.followers()[0]).stop()
    lost.empty()
    lost.restart()
    three.check_digests()
    assert [counts(member) for member in three.members] == [[200, 1000, 100_000, 100, 10_000]] * 3
