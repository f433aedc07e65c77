"""Three clients contend for kazoo's lock. Prints the lines that applications.py describes, and ends with its standard input."""

import os
import sys
import threading
import time

from kazoo.client import KazooClient, KazooState
from kazoo.exceptions import KazooException


def contend(client):
    changes = []

    def listen(state):
        changes.append(state)
        if state == KazooState.LOST and not ending.is_set():
            os.write(1, b"expired\n")

    client.add_listener(listen)
    client.start(120)
    lock = client.Lock("/app/locks/kazoo")
    while True:
        try:
            time.sleep(0.1)
            before = len(changes)
            lock.acquire()
            since = until = time.monotonic()
            while (now := time.monotonic()) < since + 1 and len(changes) == before:
                until = now
                time.sleep(0.05)
            if until > since:
                os.write(1, f"held {since} {until}\n".encode())
            client.retry(lock.release)
        except KazooException as error:
            print(repr(error), file=sys.stderr)


ending, retry = threading.Event(), {"max_tries": -1, "max_delay": 1}
clients = [KazooClient(sys.argv[1], timeout=30, use_ssl=True, ca="deployed/authority.pem", certfile="deployed/app.pem",
                       keyfile="deployed/app.pem", connection_retry=retry, command_retry=retry) for _ in range(3)]
for client in clients:
    threading.Thread(target=contend, args=[client], daemon=True).start()
sys.stdin.read()
ending.set()
for client in clients:
    client.stop()
os._exit(0)
