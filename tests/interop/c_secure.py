"""The C client with TLS or SASL: builds and runs c_secure.c. Part of secure.py and sasl.py."""

import subprocess
import tempfile
from pathlib import Path

import servers

LIBRARY = servers.CACHE / "csecure"


class Program:
    def __init__(self):
        self.directory = tempfile.TemporaryDirectory(prefix="ringkeeper-c-")
        self.path = Path(self.directory.name) / "c_secure"
        subprocess.run(["gcc", "-Wall", "-Wextra", "-DTHREADED", "-DHAVE_OPENSSL_H", "-DHAVE_CYRUS_SASL_H", "-isystem", LIBRARY / "include",
                        "-o", self.path, Path(__file__).with_suffix(".c"), LIBRARY / "libzookeeper.a",
                        "-lssl", "-lcrypto", "-lsasl2", "-lpthread", "-lm"], check=True)

    def answers(self, who, port, *words):
        done = subprocess.run([self.path, f"127.0.0.1:{port}", f"/{who}", *words], stdin=subprocess.DEVNULL, capture_output=True, text=True,
                              timeout=90, preexec_fn=servers.die_with_parent)
        return named(who, dict(line.partition(": ")[::2] for line in done.stdout.splitlines()))


def named(who, answers):
    return {f"C, {who}, {what}": answer for what, answer in answers.items()}


def let_in(who, identity):
    """The answers of a client that is known by this identity."""
    return named(who, {"starts": "ok", "creates": "ok", "owner": identity, "reads": "ok", "event and answer": "2", "answers to many at once": "50"})


def refused(who, error):
    return named(who, {"starts": error})
