"""kazoo as the witness of what an installation does to its clients."""

import contextlib
import logging
import threading

from kazoo.client import KazooClient
from kazoo.exceptions import ConnectionLoss

from common import expect, until

logging.getLogger("kazoo").setLevel(logging.CRITICAL)


@contextlib.contextmanager
def connected(hosts, timeout=40, **options):
    client = KazooClient(hosts, timeout=timeout, connection_retry={"max_tries": -1, "max_delay": 0.2}, **options)
    client.start(90)
    try:
        yield client
    finally:
        client.stop()
        client.close()


@contextlib.contextmanager
def writing(hosts, **options):
    """A client writes all the time. At the end it must have its first session, and every write that was acknowledged."""
    with connected(hosts, **options) as client:
        session, written, done = client.client_id[0], [], threading.Event()
        folder = client.create("/writes-", sequence=True)

        def write():
            while not done.wait(0.05):
                with contextlib.suppress(ConnectionLoss):
                    written.append(client.create(f"{folder}/", sequence=True))

        writer = threading.Thread(target=write, daemon=True)
        writer.start()
        try:
            yield written
            count = len(written)
            until("one more write", lambda: len(written) > count)
        finally:
            done.set()
        writer.join(90)
        found = {f"{folder}/{name}" for name in client.retry(client.get_children, folder)}
        expect(client.client_id[0] == session, "the session was lost")
        expect(len(set(written)) == len(written) and found >= set(written), "acknowledged writes were lost")
