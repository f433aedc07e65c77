"""kazoo calls itself connected before it logs in. Which error a refused login raises then depends on a race between its threads."""

import time


def wait_for_first_request():
    """From now on kazoo logs in when its first request waits, as it would with a distant server. That request gets the verdict."""
    from kazoo.protocol.connection import ConnectionHandler
    log_in = ConnectionHandler._authenticate_with_sasl

    def later(self, *arguments):
        deadline = time.monotonic() + 30
        while not self.client._queue and time.monotonic() < deadline:
            time.sleep(0.01)
        log_in(self, *arguments)
    ConnectionHandler._authenticate_with_sasl = later
