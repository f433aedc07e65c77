"""Servers with HTTP ports, alone or as an ensemble, and the means to ask them."""

import collections
import contextlib
import http.client
import json
import re
import time

from kazoo.client import KazooClient
from lib import servers

COMMON = "tickTime=2000\ninitLimit=20\nsyncLimit=20\npreAllocSize=8192\nadmin.serverAddress=127.0.0.1\n4lw.commands.whitelist=*\n"
PROVIDER = "metricsProvider.className=org.apache.zookeeper.metrics.prometheus.PrometheusMetricsProvider\nmetricsProvider.httpHost=127.0.0.1\n"
NO_RATE_LIMIT = "admin.rateLimiterIntervalInMS=0\n"
APACHES_RULE = "ringkeeper.adminOpenToWorld=true\n"
CERTIFICATES = servers.REPOSITORY / "tests/certificates"
STORES = f"{{0}}keyStore.location={CERTIFICATES}/server.pem\n{{0}}trustStore.location={CERTIFICATES}/authority.pem\n"
PATIENCE = 90


class Answer(collections.namedtuple("Answer", "status headers body")):
    @property
    def json(self):
        return json.loads(self.body)


def ask(port, path, body=None, auth=None, tls=None, method=None, headers=()):
    """One request on a connection of its own. With a body it is a POST."""
    kind, more = (http.client.HTTPSConnection, {"context": tls}) if tls else (http.client.HTTPConnection, {})
    with contextlib.closing(kind("127.0.0.1", port, timeout=PATIENCE, **more)) as link:
        headers = dict(headers, **({"Authorization": auth} if auth else {}))
        link.request(method or ("GET" if body is None else "POST"), path, body, headers)
        answer = link.getresponse()
        return Answer(answer.status, answer.headers, answer.read())


def until(what, condition):
    """Waits for a true result of `condition`, and returns it. A port that does not answer yet is no failure."""
    deadline = time.monotonic() + PATIENCE
    while time.monotonic() < deadline:
        with contextlib.suppress(OSError):
            if result := condition():
                return result
        time.sleep(0.1)
    raise AssertionError(f"waited in vain: {what}")


def samples(text):
    """Prometheus' text as {name with labels: number}."""
    return {name: float(value) for name, value in re.findall(r"^([^#].*) (\S+)$", text.decode(), re.M)}


class Server(servers.Server):
    """`admin` and `metrics` are its HTTP ports. `{metrics}` in the configuration stands for the second."""

    jars = ["/usr/share/java/servlet-api.jar",
            *(f"/usr/share/java/jetty9-{part}.jar" for part in "server servlet util util-ajax http io security".split())]

    def __init__(self, config="", target="ringkeeper", myid=None, ports=None):
        port, self.admin, self.metrics = ports or servers.unused_ports(3)
        self.myid = myid
        config = f"{COMMON}admin.serverPort={self.admin}\n{config}".replace("{metrics}", str(self.metrics))
        super().__init__(target, config, name="admin", port=port)

    def launch(self):
        if self.myid:
            (self.directory / "data/myid").write_text(str(self.myid))
        super().launch()

    @property
    def key_file(self):
        return self.directory / "data/ringkeeper/admin-key"

    def ask(self, path, body=None, auth=None, *arguments, headers=(), has_key=True, **options):
        """`auth="ip"` is a local operator: Apache goes by the address, and ringkeeper by its admin key."""
        key = [self.key_file.read_text().strip().split(": ")] if auth == "ip" and has_key and self.key_file.exists() else []
        return ask(self.admin, path, body, auth, *arguments, headers=dict(key) | dict(headers), **options)

    def command(self, name, *arguments, **options):
        return self.ask(f"/commands/{name}", *arguments, **options)

    def scrape(self):
        return samples(self.ask("/metrics").body)

    def role(self):
        return self.srvr(5.0).get("Mode")

    @contextlib.contextmanager
    def client(self, **options):
        client = KazooClient(f"127.0.0.1:{self.port}", timeout=40, **options)
        client.start(PATIENCE)
        try:
            yield client
        finally:
            client.stop()
            client.close()


@contextlib.contextmanager
def ensemble(voters=3, observers=0, config="", target="ringkeeper"):
    """Its members by id, when all of them serve. `{admins}` in the configuration stands for the list of their admin ports."""
    count = voters + observers
    free = servers.unused_ports(5 * count)
    ports = [free[at::count] for at in range(count)]
    lines = "".join(f"server.{at + 1}=127.0.0.1:{own[3]}:{own[4]}:{'participant' if at < voters else 'observer'};127.0.0.1:{own[0]}\n"
                    for at, own in enumerate(ports))
    config = config.replace("{admins}", ",".join(f"{at + 1}=127.0.0.1:{own[1]}" for at, own in enumerate(ports)))
    with contextlib.ExitStack() as stack:
        members = []
        for at, own in enumerate(ports):
            members.append(Server(config + lines, target, at + 1, own[:3]))
            stack.callback(members[-1].stop)
        serving(members)
        yield members


def serving(members):
    """The members by role, once each has one: the leader, then followers, then observers."""
    def roles():
        found = [member.role() for member in members]
        return all(found) and found.count("leader") == 1 and dict(zip(members, found))
    found = until("every member serves", roles)
    return sorted(members, key=lambda member: ["leader", "follower", "observer"].index(found[member]))
