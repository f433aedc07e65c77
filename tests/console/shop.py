"""The clients of a small shop, so that every page has something to show."""

import contextlib
import gzip
import json
import subprocess
import threading
from pathlib import Path

from stage import client, servers
from kazoo.exceptions import KazooException
from member import wait_for

CHECKOUT = {"currency": "EUR", "merchant": 9007199254740993, "retry": {"attempts": 5, "backoff_ms": 250},
            "providers": ["card", "invoice", "wallet"], "express": True, "maintenance": None}
SETTINGS = ("basket", "billing", "checkout", "feature-flags", "gateway", "mail", "rate-limits", "search", "shipping")
USERS = ("checkout", "checkout", "billing", "billing", "search", "search", "gateway", "gateway", "reports")


def queue_up(zk, path, name):
    """Asks for a lock of kazoo, and returns when the request stands in the queue."""
    def acquire():
        with contextlib.suppress(KazooException):
            lock.acquire()
    lock = zk.Lock(path, name)
    threading.Thread(target=acquire, daemon=True).start()
    wait_for(f"{name} asks for {path}", lambda: name in lock.contenders(), 40)


class Shop:
    """Client N comes from 127.0.1.(11 + N) and is connected to member N % 3 + 1. Curator is connected to member 2."""

    def __init__(self, cluster):
        java = [*servers.JAVA_CLIENT, "-cp", servers.classpath("apache39"), Path(__file__).with_name("Holder.java"), cluster[2].where]
        self.curator = subprocess.Popen(java, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        self.cluster = cluster
        self.clients = [client(cluster[at % 3 + 1], f"127.0.1.{11 + at}", f"{user}:secret") for at, user in enumerate(USERS)]
        zk = self.zk = self.clients[0]
        for at, name in enumerate(SETTINGS):
            value = CHECKOUT if name == "checkout" else {"service": name, "shards": list(range(at * at * 3))}
            zk.create(f"/config/{name}", json.dumps(value).encode(), makepath=True)
        zk.create("/config/catalogue.gz", gzip.compress(b'{"packed": "in gzip"}'))
        for region in ("eu-north", "eu-west", "us-east"):
            zk.create(f"/config/regions/{region}", b"open", makepath=True)
        for at, other in enumerate(self.clients):
            other.Party(f"/services/{USERS[at]}", f"{USERS[at]}-{at % 2}").join()
            for name in SETTINGS[:9 - at]:
                other.get(f"/config/{name}", lambda _: None)
        for path, contenders in ("/locks/invoice-run", (2, 3, 8)), ("/locks/reindex", (4, 5, 1)):
            for at in contenders:
                queue_up(self.clients[at], path, f"{USERS[at]}-{at % 2}")
        self.curator_session = self.curator.stdout.readline().strip()
        assert self.curator_session.startswith("0x"), "Curator has not got its locks"

    def close(self):
        self.curator.kill()
        for zk in self.clients:
            zk.stop()
