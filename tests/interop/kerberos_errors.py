"""Ways to get a login by Kerberos wrong: the error of each token, and who the client is afterwards. Part of sasl.py."""

import base64
import socket

import wire
from client import Connection


class Login:
    """The client's side of GSSAPI, with the ticket that the environment names."""

    def __init__(self, service="zookeeper", host="localhost"):
        import kerberos
        self.library = kerberos
        _, self.context = kerberos.authGSSClientInit(f"{service}@{host}", gssflags=kerberos.GSS_C_MUTUAL_FLAG | kerberos.GSS_C_SEQUENCE_FLAG)
        self.sent = []

    def call(self, function, token):
        function(self.context, base64.b64encode(token).decode())
        self.sent.append(base64.b64decode(self.library.authGSSClientResponse(self.context) or ""))
        return self.sent[-1]

    def step(self, challenge):
        return self.call(self.library.authGSSClientStep, challenge)

    def choice(self, protection=1):
        """The last token. 1 asks for no protection of what follows."""
        return self.call(self.library.authGSSClientWrap, bytes([protection, 0, 0, 0]))


def damaged(token):
    return token[:-1] + bytes([token[-1] ^ 1])


def play(port, login, steps):
    """A step is a token, or makes one of the login and the server's last token."""
    told, challenge = [], b""
    with socket.create_connection(("127.0.0.1", port), 30) as link:
        session = Connection(link)
        session.handshake(40000)
        try:
            for step in steps:
                token = step(login, challenge) if callable(step) else step
                error, reader = session.call(wire.SASL, wire.buffer(token))
                told.append(error)
                challenge = reader.buffer()
            if told[-1]:
                session.frame()
            told.append([name for scheme, name in session.identities() if scheme == "sasl"])
        except ConnectionError:
            told.append("closed")
    return " ".join(map(str, told))


def errors(port):
    begun = [Login.step, Login.step]
    whole = [*begun, lambda login, _: login.choice()]
    overheard = Login()
    yield "Kerberos, nothing wrong", play(port, overheard, whole)
    yield "Kerberos, ticket for another service", play(port, Login("other"), [Login.step])
    for what, steps in {
        "empty token": [b""],
        "garbage": [b"garbage"],
        "much garbage": [b"\x60" * 100_000],
        "half a ticket": [lambda login, _: login.step(b"")[:300]],
        "damaged ticket": [lambda login, _: damaged(login.step(b""))],
        "replayed ticket": [overheard.sent[0]],
        "ticket twice": [Login.step, lambda login, _: login.sent[0]],
        "garbage after the ticket": [Login.step, b"garbage"],
        "no last token": begun,
        "empty last token": [*begun, b""],
        "garbage as last token": [*begun, b"garbage" * 10],
        "damaged last token": [*begun, lambda login, _: damaged(login.choice())],
        "replayed last token": [*begun, overheard.sent[-1]],
        "protection that was not offered": [*begun, lambda login, _: login.choice(4)],
        "last token twice": [*whole, lambda login, _: login.sent[-1]],
    }.items():
        yield f"Kerberos, {what}", play(port, Login(), steps)
