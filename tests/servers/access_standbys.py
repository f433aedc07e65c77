"""Patroni and Spark are already running when the observation begins, and then fail over under the unedited output of `access suggest`.

The nightly step `access-standbys` runs this file.
"""

import tomllib

import pytest
from applications.standbys import Patroni, Spark
from member import wait_for
from observation import ask, enforce, observe, refusals, start, too_narrow

ADDRESSES = ["127.0.0.11", "127.0.0.12"]


def fail_over_in_both_directions(desk, application, subtree):
    print(rules := ask(desk, "suggest"))
    assert tomllib.loads(rules)["subtrees"][subtree] == [f"ip:{it}:cdrwa" for it in ADDRESSES]
    assert "have not seen the start" in too_narrow(rules)
    enforce(desk, rules)
    for _ in range(2):
        application.fail_over()
        application.work()
    assert refusals(desk) == []


@pytest.mark.timeout(1200)
def test_patroni(ensemble, tmp_path):
    desk = start(ensemble)
    with Patroni(tmp_path, desk.ensemble.members, ADDRESSES) as patroni:
        patroni.start()
        patroni.work()
        observe(desk)
        fail_over_in_both_directions(desk, patroni, "/service/orders")


@pytest.mark.timeout(1200)
def test_spark(ensemble, tmp_path):
    desk = start(ensemble)
    with Spark(tmp_path, desk.ensemble.members, ADDRESSES) as spark:
        spark.start()
        observe(desk)
        # An idle master does not show where it keeps its state.
        wait_for("suggest asks about the state", lambda: '"/spark/master_status"' in too_narrow(ask(desk, "suggest")), 60, pause=1)
        print(ask(desk, "suggest"))
        spark.work()
        fail_over_in_both_directions(desk, spark, "/spark")
