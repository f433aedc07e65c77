"""Clients that log in by SASL with DIGEST-MD5, and every way to fail."""

import hashlib
import re
import struct

import wire
from harness import case

NAMES = ("charset", "username", "realm", "nonce", "nc", "cnonce", "digest-uri", "maxbuf", "response", "qop", "authzid")
BARE = ("charset", "nc", "maxbuf", "response", "qop")


def step(link, token, label):
    """Sends a token and notes the answer, without what chance decides in it. Returns the answer's token."""
    link.xid += 1
    link.send_raw(wire.frame(wire.header(link.xid, wire.SASL) + wire.buffer(token)))
    answer = link.read_frame()
    if isinstance(answer, str):
        link.stage.note(f"{link.name} {label}", answer)
        return b""
    xid, zxid, error = struct.unpack_from(">iqi", answer)
    reader = wire.Reader(answer, 16)
    found, rest = reader.buffer(), reader.rest()
    shown = re.sub(rb'(nonce="|rspauth=)[^",]+', rb"\1...", found) if found is not None else None
    link.stage.note(f"{link.name} {label}", f"{error} xid off by {xid - link.xid} zxid {zxid} {shown} rest {rest.hex()}")
    return found or b""


def respond(challenge, user, password, method="AUTHENTICATE", **changes):
    """The token of a client that knows the password, its values then changed; and what the server should say."""
    def md5(*parts):
        return hashlib.md5(b":".join(part if isinstance(part, bytes) else part.encode("latin-1") for part in parts))
    nonce = re.search(rb'nonce="([^"]*)"', challenge)
    values = dict(zip(NAMES, ("utf-8", user, "zk-sasl-md5", nonce[1].decode() if nonce else "", "00000001", "by chance",
                              "zookeeper/zk-sasl-md5", "65536", "", "auth", None)))
    values.update({name.replace("_", "-"): value for name, value in changes.items() if name != "response"})
    session = [md5(user, "zk-sasl-md5", password).digest(), values["nonce"] or "", values["cnonce"] or ""]
    if values["authzid"] is not None:
        session.append(values["authzid"])

    def proof(method):
        return md5(md5(*session).hexdigest(), values["nonce"] or "", "00000001", values["cnonce"] or "", values["qop"] or "auth",
                   md5(method, values["digest-uri"] or "").hexdigest()).hexdigest()
    values["response"] = changes.get("response", proof(method))
    shown = [f"{name}={value}" if name in BARE else f'{name}="{value}"' for name, value in values.items() if value is not None]
    return ",".join(shown).encode(), f"rspauth={proof('')}".encode()


def log_in(link, user, password, label="logs in", **changes):
    """The whole exchange; notes whether the server knows the password too."""
    token, expected = respond(step(link, b"", f"{label}, asks"), user, password, **changes)
    answer = step(link, token, label)
    link.stage.note(f"{link.name} {label}, is convinced", str(answer == expected))


@case("users have identities", "A-31 A-34 A-38 A-40 OP-26", "sasl")
def users(s):
    a, b, c = s.connect("a"), s.connect("b"), s.connect("c")
    log_in(a, "me", "my secret")
    a.who_am_i()
    a.create("~/mine", b"", [(31, "auth", "")])
    a.get_acl("~/mine")
    a.create("~/yours", b"", [(31, "sasl", "you")])
    a.create("~/all", b"", [(1, "sasl", "anybody"), (16, "sasl", "me")])
    a.get("~/yours")
    b.get("~/mine")
    b.get("~/all")
    log_in(b, "you", 'your "secret"')
    b.get("~/mine")
    b.get("~/yours")
    b.get("~/all")
    log_in(c, "root", "r00t")
    c.who_am_i()
    c.get("~/mine")
    d = s.connect("d")
    log_in(d, "super", "above all")
    d.who_am_i()
    d.get("~/mine")
    d.create("~/digest", b"", [(31, "digest", "a:b")])
    d.get("~/digest")


@case("which names an ACL may have", "A-40", "sasl")
def names(s):
    a = s.connect("a")
    for name in ("", "a", "a/b/c", "a@R", "a/b@R", "a/b/c@R", "a@b@c", "a@R/b", "@"):
        a.create("~/x", b"", [(31, "sasl", name), (31, "world", "anyone")])
        a.delete("~/x")


@case("a login is over when it is over", "A-32 OPE-20 ER-23", "sasl")
def again(s):
    for number, token in enumerate((b"", b"x")):
        a = s.connect(f"a{number}")
        log_in(a, "me", "my secret")
        step(a, token, "one more token")
        a.note_fate("afterwards")


WRONG = {
    "password": {"password": "wrong"},
    "user": {"user": "nobody"},
    "response": {"response": "0" * 32},
    "no response": {"response": None},
    "charset": {"charset": "utf-16"},
    "no charset": {"charset": None},
    "realm": {"realm": "elsewhere"},
    "no realm": {"realm": None},
    "nonce": {"nonce": "made up"},
    "no nonce": {"nonce": None},
    "count": {"nc": "00000002"},
    "no count": {"nc": None},
    "no user": {"username": None},
    "no cnonce": {"cnonce": None},
    "protection": {"qop": "auth-conf"},
    "no protection": {"qop": None},
    "service": {"digest_uri": "zookeeper-quorum/zk-sasl-md5"},
    "service in capitals": {"digest_uri": "ZooKeeper/ZK-SASL-MD5"},
    "no service": {"digest_uri": None},
    "another's rights": {"authzid": "root"},
    "length": {"authzid": "x" * 4096},
}


def replay(s):
    """A good token is sent again: by others who overheard it, and by its owner. And a challenge is sent back."""
    owner = s.connect("owner")
    token, _ = respond(step(owner, b"", "asks"), "me", "my secret")
    step(owner, token, "logs in")
    thief, hasty, mirror = s.connect("thief"), s.connect("hasty"), s.connect("mirror")
    step(thief, b"", "asks")
    challenge = step(mirror, b"", "asks")
    for link, sent in ((thief, token), (hasty, token), (mirror, challenge), (owner, token)):
        step(link, sent, "replays")
        link.who_am_i()
        link.alive()


def try_all(s, may_stay=False):
    """Each thing that can be wrong, on a connection of its own."""
    a = s.connect("early")
    step(a, b"x", "first token is not empty")
    step(a, b"", "and then it is")
    a.note_fate("afterwards", 0.3, may_stay)
    for number, (what, changes) in enumerate(WRONG.items()):
        a = s.connect(f"a{number}")
        changes = {"user": "me", "password": "my secret"} | changes
        log_in(a, changes.pop("user"), changes.pop("password"), f"with another {what}", **changes)
        a.who_am_i()
        a.alive()
    for number, token in enumerate((b"", b"=", b"a", b'username="me', b"username=me,username=me", b",,,", b"\0\xff\x80=\xfe")):
        a = s.connect(f"b{number}")
        step(a, b"", "asks")
        step(a, token, f"answers {token!r}")
        a.alive()
    replay(s)
    a = s.connect("null")
    a.call(wire.SASL, wire.buffer(None))
    a.note_fate("afterwards", 0.3)


@case("whoever fails is closed", "A-32 A-34 OPE-20 ER-23", "sasl")
def wrong(s):
    try_all(s)


@case("whoever fails may stay", "A-53 OPE-20", "sasl-lenient")
def lenient(s):
    try_all(s, may_stay=True)


@case("whoever fails is closed where SASL is required", "A-50 A-51 A-52 ER-30", "sasl-required")
def required(s):
    try_all(s)
    a = s.connect("plain")
    a.exists("/")
    a.note_fate("afterwards")
