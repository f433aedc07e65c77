"""Real applications run under the unedited output of `access suggest`. The nightly step `access-suggestions` runs this file."""

import contextlib
import tomllib

import pytest
from applications import deployments
from applications.billing import FromAddress
from applications.deployments import BILLING_ADDRESS, PASSWORD
from desk import SUPER
from kazoo.client import KazooClient
from kazoo.exceptions import NoAuthError, NoNodeError
from member import wait_for
from observation import ask, enforce, observe, refusals, start

# The subtree that each identity may read. The consumer `shop` reads the registrations of `pay`.
SUBTREES = {"billing": "/apps/billing", "pay": "/services/pay", "shop": "/services/pay", "hdfs": "/hadoop-ha/warehouse",
            "flink": "/flink/ticks"}
# The data of applications that do not run while the others are observed.
NEIGHBOURS = ["/apps/search", "/services/mail", "/hadoop-ha/archive", "/flink/reports"]


@pytest.fixture(scope="module")
def class_paths(tmp_path_factory):
    return deployments.build(tmp_path_factory.mktemp("classes"))


@contextlib.contextmanager
def session(hosts, user):
    """A session with the same identity as that application."""
    options = {
        "super": {"auth_data": [("digest", "super:" + SUPER["RINGKEEPER_PASSWORD"])]},
        "billing": {"handler": FromAddress(BILLING_ADDRESS)},
        "flink": {"sasl_options": {"mechanism": "DIGEST-MD5", "username": user, "password": PASSWORD}},
    }
    client = KazooClient(hosts, timeout=40, **options.get(user, {"auth_data": [("digest", f"{user}:{PASSWORD}")]}))
    client.start(60)
    try:
        yield client
    finally:
        client.stop()
        client.close()


@contextlib.contextmanager
def running(desk, folder, class_paths, root):
    """Starts all applications, and stops them at the end of the block."""
    folder.mkdir()
    kinds = deployments.Billing, deployments.Discovery, deployments.Hadoop, deployments.Flink
    with contextlib.ExitStack() as stack:
        stack.callback(lambda: print(f"Refusals after {folder.name}:", desk.run("access", "refusals", env=SUPER, code=None)))
        applications = [stack.enter_context(contextlib.closing(kind(folder, desk.server, class_paths, root))) for kind in kinds]
        for application in applications:
            application.start()
        yield applications
        for application in applications:
            application.stop()


def walk(client, path):
    """A running application may delete a znode at any time."""
    with contextlib.suppress(NoNodeError):
        names = client.get_children(path)
        yield path
        for name in names:
            yield from walk(client, f"{path}/{name}")


def can_read(client, path):
    try:
        client.get(path)
    except NoAuthError:
        return False
    except NoNodeError:
        pass
    return True


def check_isolation(hosts, root, neighbours):
    znodes = {top: list(walk(root, top)) for top in {*SUBTREES.values(), *neighbours}}
    assert all(len(paths) > 1 for paths in znodes.values()), znodes
    for user in *SUBTREES, "stranger":
        with session(hosts, user) as client:
            readable = {path for paths in znodes.values() for path in paths if can_read(client, path)}
        assert readable == set(znodes.get(SUBTREES.get(user), [])), user


@pytest.mark.parametrize("neighbours", [[], NEIGHBOURS], ids=["empty", "shared"])
def test_applications_work_under_the_suggested_rules(ensemble, class_paths, tmp_path, neighbours):
    """On the empty ensemble, the applications create their parents themselves. On the shared one, the parents hold others' data."""
    observe(desk := start(ensemble))
    with session(desk.server, "super") as root:
        for path in neighbours:
            root.create(f"{path}/state", b"private", makepath=True)
        with running(desk, tmp_path / "observing", class_paths, root):
            pass
        wait_for("the server has deleted the empty container", lambda: not root.exists("/services/pay"), 30)
        rules = ask(desk, "suggest")
        print(rules)
        enforce(desk, rules)

        with running(desk, tmp_path / "enforcing", class_paths, root) as applications:
            for application in applications:
                application.fail_over()
            assert refusals(desk) == []
            check_isolation(desk.server, root, neighbours)
            of_the_check = refusals(desk)
        assert refusals(desk) == of_the_check

    subtrees = tomllib.loads(rules)["subtrees"]
    assert subtrees["/"] == []
    assert not [path for path in subtrees if path.count("/") > 2], "a rule is below an application's top znode"
    assert not [path for path, entries in subtrees.items() if path != "/zookeeper/config" and "world:" in str(entries)]
