"""A session that asks one thing after the other, on a socket with or without TLS."""

import wire


class Session:
    def __init__(self, link):
        self.link = link
        self.ask(wire.connect_request(40000))

    def ask(self, payload):
        self.link.sendall(wire.frame(payload))
        return self.take(int.from_bytes(self.take(4), "big"))

    def take(self, size):
        found = b""
        while len(found) < size:
            if not (chunk := self.link.recv(size - len(found))):
                raise ConnectionError("the server closed the connection")
            found += chunk
        return found

    def identities(self):
        reader = wire.Reader(self.ask(wire.header(1, wire.WHO_AM_I)), 16)
        return sorted((reader.string(), reader.string()) for _ in range(reader.int32()))
