"""Attacks thought up from outside, from what the protocol allows: tests/soak/hostile.sh sends them."""

import itertools
import random
import socket
import time
from functools import partial

import wire
from attack import attack as attack_of
from caller import (ACK_EPOCH, Caller, Learner, at_once, callers, connect, greeting, hold, learner_info, notification, packet, sources, tree,
                    turned_away, until)
from place import generous, servers

attack = partial(attack_of, "further", seconds=6)
MEGABYTE = 1_000_000


def batches(caller, operations, size=4000, window=4):
    """Many operations in multis of `size`, a few of these under way."""
    waiting = 0
    operations = iter(operations)
    while batch := list(itertools.islice(operations, size)):
        caller.push((wire.MULTI, wire.multi(*batch)))
        waiting += 1
        if waiting > window:
            caller.replies(1)
            waiting -= 1
    caller.replies(waiting)


def wide(port):
    """300,000 children of one znode."""
    with Caller(port, patience=30.0) as caller:
        caller.call(wire.CREATE, wire.create("/wide"))
        batches(caller, ((wire.CREATE, wire.create(f"/wide/child-number-{at}", None)) for at in range(300_000)))


def storm(connections, send):
    """`send(caller)` on each connection, whatever became of the others."""
    for caller in connections:
        with turned_away:
            send(caller)


# ---- connections and sessions

@attack(heavy=True, seconds=10)
def sessions_without_end(place, seconds):
    """New sessions with the longest timeout, as fast as they come, each left at once."""
    def open_sessions():
        for source in sources(100_000):
            with turned_away:
                Caller(place.ports[0], source, timeout=2**31 - 1).link.close()
            if time.monotonic() > end:
                return

    end = time.monotonic() + seconds
    at_once([open_sessions] * 4)


@attack()
def frames_without_end(place, seconds):
    """A thousand sessions that announce a request of 1 MB, send half of it, and then a byte now and then."""
    crowd = callers(place.ports[0], 1000)
    storm(crowd, lambda caller: (caller.link.settimeout(0.05), caller.link.sendall(wire.int32(1_048_575) + bytes(500_000))))
    for _ in until(seconds - 2):
        storm(crowd, lambda caller: caller.link.sendall(b"\0"))
        time.sleep(0.2)


@attack()
def connections_without_a_word(place, seconds):
    """Connections from one address, far more than it may have, each closed and replaced at once."""
    def come_and_go():
        links = []
        for _ in until(seconds):
            with turned_away:
                links.append(connect(place.ports[0], patience=0.2))
            if len(links) > 100:
                links.pop(0).close()

    at_once([come_and_go] * 3)


@attack()
def lengths_that_cannot_be(place, seconds):
    """First words that are negative, zero or huge, and opcodes that nobody knows, each on a connection of its own."""
    lengths = [-1, -2**31, 0, 1, 7, 2**31 - 1, 1_048_576]
    source = sources(10**9)

    def shout():
        for number, _ in enumerate(until(seconds)):
            with turned_away:
                if number % 2:
                    with connect(place.ports[0], next(source), patience=0.5) as link:
                        link.sendall(wire.int32(lengths[number // 2 % len(lengths)]) + b"x" * 64)
                else:
                    with Caller(place.ports[0], next(source), patience=0.5) as caller:
                        caller.call(1000 + number)

    shout()


@attack()
def passwords_of_nobody(place, seconds):
    """The ids of others with wrong passwords, again and again: a session must not notice."""
    with Caller(place.ports[0]) as caller:
        neighbours = range(caller.session - 10, caller.session)

    def guess(seed):
        dice = random.Random(seed)
        for _ in until(seconds):
            with turned_away, Caller(place.ports[0], next(source), session=dice.choice(neighbours), password=dice.randbytes(16)):
                pass

    source = sources(10**9)
    at_once([partial(guess, seed) for seed in range(1)])


@attack(servers=3)
def session_on_three_servers(place, seconds):
    """One session that comes back to another server every millisecond, with requests under way on the one before."""
    with turned_away, Caller(place.ports[0]) as first:
        first.call(wire.CREATE, wire.create("/moving", flags=wire.EPHEMERAL))
        left = []
        for number, _ in enumerate(until(seconds)):
            with turned_away:
                left.append(Caller(place.ports[number % 3], session=first.session, password=first.password, patience=0.5))
                left[-1].push(*[(wire.SET_DATA, wire.set_data("/moving", b"%d" % number))] * 20, (wire.SYNC, wire.string("/")))
            if len(left) > 20:
                left.pop(0).link.close()


def ephemerals_left(place):
    """Names under /raced: every session that made one is closed."""
    with Caller(place.ports[0]) as caller:
        error, reader = caller.call(wire.GET_CHILDREN, wire.path_watch("/raced"))
        names = [] if error else reader.vector(reader.string)
    return [f"{len(names)} ephemerals outlived their sessions, {names[0]} for example"] if names else []


@attack(servers=3, afterwards=ephemerals_left)
def requests_behind_a_close(place, seconds):
    """Sessions that are closed on one server while another one takes ephemerals for them, and more requests behind the close."""
    with Caller(place.ports[0]) as caller:
        caller.call(wire.CREATE, wire.create("/raced"))

    def race(ports, name):
        for number, _ in enumerate(until(seconds - 1)):
            create = [(wire.CREATE, wire.create(f"/raced/{name}-{number}-{at}", flags=wire.EPHEMERAL)) for at in range(20)]
            with turned_away, Caller(ports[0], patience=0.5) as one:
                with turned_away, Caller(ports[1], session=one.session, password=one.password, patience=0.5) as two:
                    one.push(*create[:10])
                    two.push(*create[10:15], (wire.CLOSE_SESSION, b""), *create[15:])
                    two.replies(6)

    at_once([partial(race, (place.ports[at], place.ports[at - 1]), at) for at in range(3)])


# ---- watches

@attack(heavy=True, seconds=10)
def watches_by_the_million(place, seconds):
    """setWatches with 50,000 short paths each, a hundred times on each of ten connections."""
    def arm(caller, first):
        for batch in range(100):
            names = [f"/{first}.{batch}.{at}" for at in range(50_000)]
            with turned_away:
                caller.push((wire.SET_WATCHES, wire.set_watches(2**62, exist=names)))

    for at, caller in enumerate(callers(place.ports[0], 10)):
        arm(caller, at)


@attack(heavy=True, prepare=lambda place: tree(place.ports[0], "/old", 50_000, b""))
def watches_from_long_ago(place, seconds):
    """setWatches with a zxid of long ago for 40,000 znodes, each of which answers with an event that nobody reads."""
    names = [f"/old/{at // 1000}/{at % 1000}" for at in range(40_000)]
    request = wire.set_watches(0, data=names, child=names[:1000])
    crowd = callers(place.ports[0], 40)
    for _ in until(seconds):
        for caller in crowd:
            caller.link.settimeout(0.02)
            with turned_away:
                caller.push((wire.SET_WATCHES, request))


@attack(heavy=True)
def events_nobody_reads(place, seconds):
    """500 connections watch everything below the root and read nothing, while somebody writes on long names."""
    crowd = callers(place.ports[0], 500)
    storm(crowd, lambda caller: caller.call(wire.ADD_WATCH, wire.path_type("/", 1)))
    name = "/" + "e" * 5000
    with turned_away, Caller(place.ports[0]) as writer:
        writer.call(wire.CREATE, wire.create(name))
        for _ in until(seconds):
            writer.push(*[(wire.SET_DATA, wire.set_data(name))] * 20)
            writer.replies(20)


@attack(heavy=True)
def watches_on_every_level(place, seconds):
    """A path of 2,000 levels with a recursive watch and a quota on each, and writes at its end."""
    levels = [""]
    with turned_away, Caller(place.ports[0], patience=seconds) as caller:
        for _ in range(2000):
            levels.append(levels[-1] + "/d")
        batches(caller, ((wire.CREATE, wire.create(level)) for level in levels[1:]), size=150)
        quota = "/zookeeper/quota"
        batches(caller, ((wire.CREATE, wire.create(quota + level)) for level in levels[1:]), size=150)
        for node in ("zookeeper_limits", "zookeeper_stats"):
            batches(caller, ((wire.CREATE, wire.create(f"{quota}{level}/{node}", b"count=-1,bytes=-1")) for level in levels[1:]), size=150)
        for other in callers(place.ports[0], 20):
            with turned_away:
                other.push(*((wire.ADD_WATCH, wire.path_type(level, 1)) for level in levels[1:]))
        for _ in until(seconds):
            caller.push(*[(wire.SET_DATA, wire.set_data(levels[-1], b"x"))] * 200)
            caller.replies(200)


# ---- writes

@attack(heavy=True)
def lists_of_access_thrown_away(place, seconds):
    """setACL on one znode with another list of 400 kB each time: nothing of the old ones is needed any more."""
    with turned_away, Caller(place.ports[0], patience=seconds) as caller:
        caller.call(wire.CREATE, wire.create("/acl"))
        for number, _ in enumerate(until(seconds)):
            caller.push((wire.SET_ACL, wire.set_acl("/acl", [(31, "world", "anyone"), (1, "digest", f"{number}:{'a' * 400_000}")])))
            if number > 4:
                caller.replies(1)


@attack(heavy=True)
def thirty_thousand_operations(place, seconds):
    """Multis with creates and deletes by the ten thousand, the last of which fails, so that all is taken back."""
    pair = (wire.CREATE, wire.create("/m")), (wire.DELETE, wire.path_version("/m"))
    request = wire.multi(*pair * 8000, (wire.DELETE, wire.path_version("/never")))
    checks = wire.multi(*[(wire.CHECK, wire.path_version("/"))] * 45_000)

    def send(caller):
        for _ in until(seconds):
            caller.push((wire.MULTI, request), (wire.MULTI, checks))
            caller.replies(2)

    at_once([partial(storm, [caller], send) for caller in callers(place.ports[0], 4, patience=seconds)])


@attack(heavy=True, seconds=12, jvm=("-Dznode.container.checkIntervalMs=1000", "-Dzookeeper.extendedTypesEnabled=true"))
def all_at_once_too_old(place, seconds):
    """100,000 znodes that live for one millisecond, below one parent, and containers that lose their only child."""
    with turned_away, Caller(place.ports[0], patience=seconds) as caller:
        caller.call(wire.CREATE, wire.create("/short"))
        batches(caller, ((wire.CREATE_TTL, wire.create_ttl(f"/short/{at}", ttl=1)) for at in range(100_000)))
        batches(caller, (operation for at in range(20_000) for operation in (
            (wire.CREATE_CONTAINER, wire.create(f"/box{at}", flags=wire.CONTAINER)), (wire.CREATE, wire.create(f"/box{at}/in")),
            (wire.DELETE, wire.path_version(f"/box{at}/in")))))
    hold(seconds / 2)


@attack(servers=3)
def largest_frames(place, seconds):
    """Requests of exactly the longest length, each of another kind, through every member: with a sequence number they are longer still."""
    room = 1_048_575 - 8
    create = room - len(wire.create("", b""))
    kinds = [
        lambda at: (wire.CREATE, wire.create(f"/{at}".ljust(create, "l"), flags=wire.SEQUENTIAL)),
        lambda at: (wire.SET_DATA, wire.set_data("/large", b"l" * (room - 18))),
        lambda at: (wire.CREATE2, wire.create(f"/l{at}-", b"l" * (create - len(f"/l{at}-")), flags=wire.EPHEMERAL_SEQUENTIAL)),
        lambda at: (wire.SYNC, wire.string("/" + "l" * (room - 5))),
        lambda at: (wire.MULTI, wire.multi((wire.SET_DATA, wire.set_data("/large", b"l" * (room - 18 - 18))))),
    ]

    def send(port):
        with turned_away, Caller(port, patience=3.0) as caller:
            caller.call(wire.CREATE, wire.create("/large"))
            for number, _ in enumerate(until(seconds)):
                caller.call(*kinds[number % len(kinds)](f"{port}.{number}"))

    at_once([partial(send, port) for port in place.ports])


@attack(heavy=True)
def writes_without_waiting(place, seconds):
    """A hundred connections that send small writes without end and read no answer."""
    request = b"".join(wire.frame(wire.header(at, wire.SET_DATA) + wire.set_data("/w", b"w" * 50)) for at in range(1, 1000))
    with Caller(place.ports[0]) as caller:
        caller.call(wire.CREATE, wire.create("/w"))
    crowd = callers(place.ports[0], 100)
    for caller in crowd:
        caller.link.setblocking(False)
    for _ in until(seconds):
        storm(crowd, lambda caller: caller.link.send(request))


@attack(servers=3, heavy=True)
def large_writes_without_waiting(place, seconds):
    """Values of 1 MB through every member, twenty connections each, and no answer is read."""
    request = wire.frame(wire.header(1, wire.SET_DATA) + wire.set_data("/w", b"w" * MEGABYTE))
    with Caller(place.ports[0]) as caller:
        caller.call(wire.CREATE, wire.create("/w"))
    crowd = [(caller, bytearray()) for port in place.ports for caller in callers(port, 20)]
    for caller, _ in crowd:
        caller.link.setblocking(False)
    for _ in until(seconds):
        for caller, unsent in crowd:
            unsent += b"" if unsent else request
            with turned_away:
                del unsent[:caller.link.send(unsent)]
        time.sleep(0.001)


@attack(heavy=True, seconds=10)
def ephemerals_by_the_hundred_thousand(place, seconds):
    """A session with 300,000 ephemerals ends, and everybody who watches everything is told."""
    watchers = callers(place.ports[0], 10)
    storm(watchers, lambda caller: caller.call(wire.ADD_WATCH, wire.path_type("/e", 1)))
    with turned_away, Caller(place.ports[0], patience=seconds) as caller:
        caller.call(wire.CREATE, wire.create("/e"))
        batches(caller, ((wire.CREATE, wire.create(f"/e/{at}", None, flags=wire.EPHEMERAL)) for at in range(300_000)))
        caller.call(wire.CLOSE_SESSION)


@attack(servers=3)
def syncs_without_waiting(place, seconds):
    """sync by the thousand through every member, beside writes."""
    def send(port):
        with turned_away, Caller(port, patience=seconds) as caller:
            for _ in until(seconds):
                caller.push(*[(wire.SYNC, wire.string("/"))] * 500)
                caller.replies(500)

    at_once([partial(send, port) for port in place.ports * 2])


# ---- reads

@attack(heavy=True, prepare=lambda place: wide(place.ports[0]))
def list_of_a_wide_parent(place, seconds):
    """getChildren of 300,000 names, 200 times on each of twenty connections that read nothing."""
    crowd = callers(place.ports[0], 20)
    storm(crowd, lambda caller: caller.push(*[(wire.GET_CHILDREN2, wire.path_watch("/wide"))] * 200))
    hold(seconds - 1)


@attack(heavy=True, prepare=lambda place: wide(place.ports[0]))
def wide_lists_in_one(place, seconds):
    """multiRead that asks a thousand times for 300,000 names."""
    for _ in until(seconds):
        with turned_away, Caller(place.ports[0]) as caller:
            caller.push((wire.MULTI_READ, wire.multi(*[(wire.GET_CHILDREN, wire.path_watch("/wide"))] * 1000)))
            caller.replies(1)
        time.sleep(0.2)


@attack()
def slow_readers(place, seconds):
    """300 connections that ask for 1 MB again and again and take a hundred bytes at a time."""
    with Caller(place.ports[0]) as caller:
        caller.call(wire.CREATE, wire.create("/slow", b"s" * MEGABYTE))
    crowd = callers(place.ports[0], 300)
    storm(crowd, lambda caller: caller.push(*[(wire.GET_DATA, wire.path_watch("/slow"))] * 20))
    for _ in until(seconds - 1):
        storm(crowd, lambda caller: caller.link.recv(100))
        time.sleep(0.1)


@attack()
def half_closed(place, seconds):
    """Connections that ask for 20 MB, say that they have finished, and read nothing."""
    with Caller(place.ports[0]) as caller:
        caller.call(wire.CREATE, wire.create("/half", b"h" * MEGABYTE))
    left = []
    for source in sources(2000, each=20):
        with turned_away:
            left.append(Caller(place.ports[0], source, patience=0.5))
            left[-1].push(*[(wire.GET_DATA, wire.path_watch("/half"))] * 20)
            left[-1].link.shutdown(socket.SHUT_WR)
    time.sleep(1)


@attack(settings="4lw.commands.whitelist=*\n", heavy=True)
def long_answers_to_words(place, seconds):
    """Words that list 50,000 watches, on 500 connections that read nothing, where the operator allows all words."""
    with turned_away, Caller(place.ports[0]) as caller:
        caller.call(wire.SET_WATCHES, wire.set_watches(2**62, exist=[f"/watched-{at}" for at in range(50_000)]))
        links = []
        for number, source in enumerate(sources(500)):
            with turned_away:
                links.append(connect(place.ports[0], source, patience=0.2))
                links[-1].sendall((b"wchp", b"wchc", b"dump", b"cons")[number % 4])
        time.sleep(2)


@attack()
def words_in_a_loop(place, seconds):
    """The allowed word, as often as it is answered."""
    def ask():
        for _ in until(seconds):
            servers.four_letter_word(place.ports[0], "srvr", timeout=1.0)

    at_once([ask] * 4)


@attack()
def records_that_lie(place, seconds):
    """Each kind of request with lengths and counts that are negative, huge or beyond its end."""
    dice = random.Random(4)
    bodies = {
        wire.CREATE: wire.create("/lie", b"d"), wire.SET_DATA: wire.set_data("/lie", b"d"), wire.SET_ACL: wire.set_acl("/lie"),
        wire.DELETE: wire.path_version("/lie"), wire.EXISTS: wire.path_watch("/lie", True),
        wire.MULTI_READ: wire.multi((wire.GET_DATA, wire.path_watch("/"))),
        wire.MULTI: wire.multi((wire.CREATE, wire.create("/lie")), (wire.DELETE, wire.path_version("/lie"))),
        wire.CREATE_TTL: wire.create_ttl("/lie"), wire.SET_WATCHES2: wire.set_watches2(0, ["/a"], ["/b"], ["/c"], ["/d"], ["/e"]),
        wire.ADD_WATCH: wire.path_type("/lie", 1), wire.REMOVE_WATCHES: wire.path_type("/lie", 3), wire.AUTH: wire.auth("digest", b"a:b"),
        wire.RECONFIG: wire.reconfig("server.1=x"), wire.GET_EPHEMERALS: wire.string("/"), wire.SASL: wire.buffer(b"t"),
    }
    for _ in until(seconds):
        with turned_away, Caller(place.ports[0], patience=0.5) as caller:
            for _ in range(200):
                op, body = dice.choice(list(bodies.items()))
                body = bytearray(body)
                at = dice.randrange(max(1, len(body) - 4))
                body[at:at + 4] = wire.int32(dice.choice((-1, -2, -2**31, 2**31 - 1, 65_536, 0, len(body))))
                caller.call(op, bytes(body[:dice.randint(0, len(body))] if dice.random() < 0.3 else body))


# ---- the members' own ports

@attack(servers=3, heavy=True, seconds=10, prepare=lambda place: tree(place.ports[0], "/big", 100_000))
def learners_that_read_slowly(place, seconds):
    """Twenty learners ask for the tree and read ten bytes at a time, while others write 1 MB values that are kept back for them."""
    learners = []
    for member in place.members:
        for at in range(20):
            with turned_away:
                learners.append(Learner(member.quorum_port, 100 + at))
    with turned_away, Caller(place.ports[0], patience=seconds) as caller:
        caller.call(wire.CREATE, wire.create("/kept-back"))
        for _ in until(seconds - 2):
            caller.push(*[(wire.SET_DATA, wire.set_data("/kept-back", b"k" * MEGABYTE))] * 8)
            caller.replies(8)
            for learner in learners:
                with turned_away:
                    learner.link.recv(10)


@attack(servers=3)
def greetings_of_members(place, seconds):
    """Calls on the election ports with the ids of real members, each of which replaces the real one's connection."""
    def greet(member):
        for number, _ in enumerate(until(seconds)):
            with turned_away, connect(member.election_port, "127.66.0.1", patience=0.2) as link:
                claimed = number % 3 + 1
                link.sendall(greeting(claimed, f"127.0.0.1:{place.members[claimed - 1].election_port}")
                             + notification(claimed, 2**62, b"version=0", epoch=2**62))
                time.sleep(0.002)

    at_once([partial(greet, member) for member in place.members])


def restart_leader_once(place):
    """An election in the middle of it."""
    time.sleep(1)
    leader = place.leader()
    if leader is None:
        return ["nobody leads"]
    leader.stop(generous(10))
    time.sleep(1)
    leader.launch()
    return [] if place.wait_until_serving(generous(8)) is not None else [f"the members elected nobody within {generous(8)} s"]


@attack(servers=3, seconds=10, meanwhile=restart_leader_once)
def votes_for_nobody(place, seconds):
    """During an election, votes from an address of no member for a server that does not exist, and for a real one with the longest log."""
    def vote(member):
        for number, _ in enumerate(until(seconds)):
            with turned_away, connect(member.election_port, "127.66.0.1", patience=0.2) as link:
                claimed = (3, 99, 2)[number % 3]
                link.sendall(greeting(claimed, "127.0.0.1:1"))
                for epoch in (1, 2, 2**40):
                    link.sendall(notification(claimed, 2**62, b"version=0", epoch=epoch) * 3)
                time.sleep(0.01)

    at_once([partial(vote, member) for member in place.members])


@attack(servers=3)
def packets_that_lie(place, seconds):
    """Learners' packets with lengths that are negative or huge, of unknown kinds, or cut off, before and after the greeting."""
    dice = random.Random(5)
    for number, _ in enumerate(until(seconds)):
        member = place.members[number % 3]
        lie = packet(dice.randint(-1, 25), dice.choice((-1, 0, 2**62)), dice.randbytes(dice.randint(0, 60)), [("ip", "1")])
        lie = bytearray(lie)
        at = dice.randrange(len(lie) - 4)
        lie[at:at + 4] = wire.int32(dice.choice((-1, -2, -2**31, 2**31 - 1, 0)))
        with turned_away, connect(member.quorum_port, "127.0.0.1", patience=0.02) as link:
            if dice.random() < 0.7:
                link.sendall(learner_info(77))
                link.recv(1000)
            if dice.random() < 0.5:
                link.sendall(packet(ACK_EPOCH, 0, wire.int32(-1)))
            link.sendall(bytes(lie) * dice.randint(1, 50))
            link.recv(1000)
