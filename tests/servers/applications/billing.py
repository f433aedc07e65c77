"""A kazoo worker without a login. Only the elected instance works.

The arguments are `HOSTS OWN_ADDRESS NAME`. It stops at the end of its input.
"""

import socket
import sys
import threading

from kazoo.client import KazooClient
from kazoo.handlers.threading import SequentialThreadingHandler


class FromAddress(SequentialThreadingHandler):
    """Connects from the given address, as a client on a host of its own would."""

    def __init__(self, source):
        super().__init__()
        self.source = source

    def create_connection(self, address, timeout=None, **_):
        return socket.create_connection(address, timeout, (self.source, 0))


def main(hosts, address, name):
    client = KazooClient(hosts, timeout=10, handler=FromAddress(address))
    client.start(60)
    lock, stopping = client.Lock("/apps/billing/leader", name), threading.Event()

    def stop_at_end_of_input():
        sys.stdin.read()
        stopping.set()

    threading.Thread(target=stop_at_end_of_input, daemon=True).start()
    print("started", flush=True)
    with lock:
        # Only a successor finds unfinished work, so the first instance never uses this path.
        if client.exists("/apps/billing/unfinished"):
            client.create(f"/apps/billing/recovered/{name}", client.get("/apps/billing/unfinished")[0], makepath=True)
            client.delete("/apps/billing/unfinished")
            print("recovered", flush=True)
        client.create("/apps/billing/unfinished", name.encode())
        queue = client.Queue("/apps/billing/invoices")
        queue.put(b"invoice")
        assert queue.get() == b"invoice"
        print("leading", flush=True)
        stopping.wait()
        client.delete("/apps/billing/unfinished")
    client.stop()


if __name__ == "__main__":
    main(*sys.argv[1:])
