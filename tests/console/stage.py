"""What the console's tests stand on: servers with a console, clients on several addresses, and Debian's Chromium."""

import contextlib
import http.client
import json
import logging
import socket
import sys
from pathlib import Path
from urllib.parse import quote, urlencode

sys.path.insert(0, str(Path(__file__).resolve().parent.parent / "ensemble"))

from cluster import Cluster, servers  # noqa: E402
import namespaces  # noqa: E402
import skips  # noqa: E402

skips.need_for_step("console", "browser", "debian", "jars39")
servers.use_venv()
# Chromium ends all its requests when an address of the machine changes (ERR_NETWORK_CHANGED), and other tests make networks.
namespaces.enter()
servers.exit_on_signal()

from kazoo.client import KazooClient  # noqa: E402
from kazoo.handlers.threading import SequentialThreadingHandler  # noqa: E402
from playwright.sync_api import expect, sync_playwright  # noqa: E402

PAGES = ("ensemble", "tree", "locks", "clients", "activity", "metrics", "health", "history", "settings", "manual", "takeover")
UNDER = {"member": "ensemble", "session": "clients"}
# Its password is "test".
SUPER = "DigestAuthenticationProvider.superDigest=super:D/InIHSb7yEEbrWz8b9l71RjZJU=\n"
PATIENCE_MS = 40_000
expect.set_options(timeout=PATIENCE_MS)
logging.getLogger("kazoo").setLevel(logging.CRITICAL)


def ensemble(settings=""):
    """Three members whose consoles may write and know each other. Each member gets the attribute `admin`: its port."""
    cluster, ports = Cluster(["ringkeeper"] * 3), servers.unused_ports(3)
    members = ",".join(f"{sid}=127.0.0.1:{port}" for sid, port in enumerate(ports, 1))
    cluster.settings = cluster.settings.replace("admin.enableServer=false\n", "")
    for member, port in zip(cluster.members, ports):
        member.admin = port
        member.line = lambda _, line=f"{member.line().strip()};{member.where}\n": line
        member.settings = (f"admin.serverAddress=127.0.0.1\nadmin.serverPort={port}\nringkeeper.console=write\n"
                           f"ringkeeper.consoleMembers={members}\nringkeeper.shards=2\nringkeeper.pin=false\n{settings}")
    return cluster


def hand_to_apache(cluster, member):
    member.settings = "admin.enableServer=false\n"
    cluster.replace(member, "apache39", "network")
    cluster.wait_serving(seconds=90)


def standalone(settings=""):
    port, admin = servers.unused_ports(2)
    server = servers.Server("ringkeeper", f"admin.serverAddress=127.0.0.1\nadmin.serverPort={admin}\n{settings}", port=port)
    server.admin, server.where = admin, f"127.0.0.1:{port}"
    return server


def client(server, host="127.0.0.1", login=None):
    """A session of kazoo that comes from the address `host`."""
    class FromHost(SequentialThreadingHandler):
        def create_connection(self, address, timeout, **_):
            return socket.create_connection(address, timeout, (host, 0))

    zk = KazooClient(server.where, timeout=40, handler=FromHost(), auth_data=login and [("digest", login)])
    zk.start(40)
    zk.session = hex(zk.client_id[0])
    return zk


def api(server, name, body=None, headers=None, tls=None, **query):
    """The status and the JSON of an answer. A `body` is posted."""
    with contextlib.closing(http.client.HTTPConnection("127.0.0.1", server.admin, timeout=40)) as link:
        if tls:
            link.connect()
            link.sock = tls.wrap_socket(link.sock, server_hostname="127.0.0.1")
        link.request("POST" if body else "GET", f"/api/{name}?{urlencode(query)}", body and json.dumps(body),
                     {"Content-Type": "application/json"} | (headers or {}))
        answer = link.getresponse()
        text = answer.read()
        return answer.status, json.loads(text) if text.startswith((b"{", b"[")) else text


class Browser:
    """`faults` collects what no page may do: a script error, an alert, a breach of the policy, a request to another origin.

    `unanswered` collects the requests that the browser gave up. They explain a failure, but are none.
    """

    def __enter__(self):
        self.faults, self.unanswered = [], []
        self.driver = sync_playwright().start()
        flags = ["--host-resolver-rules=MAP *.example 127.0.0.1", "--no-proxy-server", "--disable-gpu", "--disable-lcd-text"]
        self.chromium = self.driver.chromium.launch(executable_path="/usr/bin/chromium-headless-shell", args=flags)
        return self

    def __exit__(self, *_):
        self.chromium.close()
        self.driver.stop()

    def open(self, server, where, scheme="http", **options):
        """A page with a storage of its own. `page.answers` are the answers to the next questions; any other question is a fault."""
        page = self.chromium.new_page(viewport={"width": 1280, "height": 800}, **options)
        page.set_default_timeout(PATIENCE_MS)
        page.origin = f"{scheme}://127.0.0.1:{server.admin}/"
        page.answers = []
        page.on("pageerror", lambda error: self.faults.append(error.stack))

        def answer(dialog):
            if not page.answers:
                self.faults.append(f"alert: {dialog.message}")
            dialog.accept() if page.answers and page.answers.pop(0) else dialog.dismiss()

        page.on("dialog", answer)
        page.on("console", lambda line: "Content Security" in line.text and self.faults.append(line.text))
        page.on("request", lambda request: request.url.startswith(page.origin) or self.faults.append(request.url))
        page.on("requestfailed", lambda request: self.unanswered.append(f"{request.url}: {request.failure}"))
        return go(page, where)

    def close_pages(self):
        for context in self.chromium.contexts:
            context.close()


def go(page, where):
    """Shows a page of the console, and waits for its data."""
    page.goto(f"{page.origin}#/{quote(where)}")
    name = where.split("/")[0]
    page.wait_for_selector(f'#app:has([aria-current][href="#/{UNDER.get(name, name)}"]) main:has(h1):not(:has(.loading))')
    return page


def button(place, name):
    return place.get_by_role("button", name=name, exact=True)
