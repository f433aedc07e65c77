"""The limit on the tree's memory, at a real size. tests/blackbox/memory.rs has the other cases."""

import pytest
from clients import connected
from kazoo.exceptions import BadArgumentsError


def test_a_real_tree_starts_whole_under_a_limit_that_it_exceeds(ensemble):
    alone = ensemble(1, data="real", settings="ringkeeper.treeMemoryMb=32\n")[1]
    assert int(alone.monitor()["zk_znode_count"]) > 310_000
    with connected(alone.where) as client:
        pytest.raises(BadArgumentsError, client.create, "/more", bytes(1000))
        client.delete("/values/v0")
