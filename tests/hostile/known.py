"""Attacks that once did harm, to this server or to Apache's: each sends the bytes that did."""

import socket
import time
from functools import partial

import wire
from attack import MONITORED, attack as attack_of
from caller import (ACK, NEW_LEADER, REQUEST, UP_TO_DATE, Caller, Learner, at_once, callers, connect, greeting, hold, is_closed,
                    learner_info, notification, packet, sources, tree, turned_away, until)
from collisions import colliding_paths
from place import generous, servers

attack = partial(attack_of, "known")
BAD = b"\xff"  # No UTF-8: each such byte is three in what is logged.


# ---- what may enter the log

@attack(servers=3)
def record_grows(place, seconds):
    """A create whose ACL has 700,000 bytes that are no UTF-8, three times as long in the log, again and again."""
    def grow(port):
        for _ in until(seconds):
            with turned_away, Caller(port, patience=0.3) as caller:
                caller.call(wire.CREATE, wire.create("/grown", None, [(31, "digest", b":" + BAD * 700_000)]))
            time.sleep(0.1)

    at_once([partial(grow, port) for port in place.ports])


@attack()
def identities_become_acl(place, seconds):
    """An ACL entry `auth` that stands for two identities of 600,000 bytes that are no UTF-8."""
    for _ in until(seconds):
        with turned_away, Caller(place.ports[0]) as caller:
            for first in (b"a", b"b"):
                caller.call(wire.AUTH, wire.auth("digest", first + BAD * 600_000))
            caller.call(wire.CREATE, wire.create("/expanded", None, [(31, "auth", "")]))
        time.sleep(0.1)


@attack(servers=3, seconds=8)
def names_of_ephemerals(place, seconds):
    """Sessions with three and with four ephemerals whose names have 800,000 bytes; one is closed, the other one expires."""
    def pile_up(port, count, timeout):
        caller = Caller(port, timeout=timeout)
        for at in range(count):
            caller.call(wire.CREATE, wire.create(f"/{at}{count}{caller.session}" + "n" * 800_000, flags=wire.EPHEMERAL))
        return caller

    def leave(port, count):
        with turned_away:
            pile_up(port, count, 4000).link.close()
        with turned_away, pile_up(port, count, 10000) as caller:
            caller.call(wire.CLOSE_SESSION)

    at_once([partial(leave, place.ports[0], 4), partial(leave, place.ports[1], 3)])
    time.sleep(5)


@attack(servers=3, heavy=True, seconds=6)
def many_ephemerals(place, seconds):
    """A lawful session with 60,000 ephemerals closes itself."""
    with turned_away, Caller(place.ports[0], patience=seconds) as caller:
        names = [f"/lock{at:06}-{'c' * 80}" for at in range(60_000)]
        batches = range(0, len(names), 4000)
        for at in batches:
            caller.push((wire.MULTI, wire.multi(*((wire.CREATE, wire.create(name, flags=wire.EPHEMERAL)) for name in names[at:at + 4000]))))
        caller.replies(len(batches))
        caller.call(wire.CLOSE_SESSION)


@attack(jvm=("-Djute.maxbuffer=50000000",))
def large_values_allowed(place, seconds):
    """Values of 3.2 MB and of 40 MB where the operator allows 50 MB; nobody is hostile."""
    harm = []
    with turned_away, Caller(place.ports[0], patience=10.0) as caller:
        caller.call(wire.CREATE, wire.create("/large"))
        for size in (3_200_000, 40_000_000):
            error, _ = caller.call(wire.SET_DATA, wire.set_data("/large", b"v" * size))
            if error:
                harm.append(f"a value of {size} bytes was refused with {error}, though jute.maxbuffer allows it")
        caller.call(wire.DELETE, wire.path_version("/large"))
        return harm
    return [*harm, "the connection was closed, though jute.maxbuffer allows the value"]


# ---- what a request may cost

@attack(heavy=True)
def many_large_reads_in_one(place, seconds):
    """multiRead of 16 kB that asks two thousand times for a value of 1 MB."""
    with turned_away, Caller(place.ports[0]) as caller:
        caller.call(wire.CREATE, wire.create("/x", b"v" * 1_000_000))
    for _ in until(seconds):
        with turned_away, Caller(place.ports[0]) as caller:
            caller.push((wire.MULTI_READ, wire.multi(*[(wire.GET_DATA, wire.path_watch("/x"))] * 2000)))
            caller.replies(1)
        time.sleep(0.2)


@attack(heavy=True)
def text_of_a_quota(place, seconds):
    """A quota whose usage node holds 209,000 keys, and writes below it."""
    keys = [a + b + c for a in LETTERS for b in LETTERS for c in LETTERS][:209_000]
    quota = "/zookeeper/quota/limited"
    with turned_away, Caller(place.ports[0]) as caller:
        caller.call(wire.CREATE, wire.create("/limited"))
        caller.call(wire.CREATE, wire.create(quota))
        caller.call(wire.CREATE, wire.create(f"{quota}/zookeeper_limits", b"count=-1,bytes=-1"))
        caller.call(wire.CREATE, wire.create(f"{quota}/zookeeper_stats"))
        caller.call(wire.SET_DATA, wire.set_data(f"{quota}/zookeeper_stats", "=,".join(keys).encode() + b"="))
        for number in range(200):
            caller.push((wire.CREATE, wire.create(f"/limited/{number}")))
        caller.link.settimeout(seconds)
        caller.replies(200)


LETTERS = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789"


@attack(heavy=True)
def names_with_one_hash(place, seconds):
    """Names made to collide in a hash table whose seed is in the source."""
    paths = colliding_paths(b"/c/")
    with turned_away, Caller(place.ports[0], patience=seconds) as caller:
        caller.call(wire.CREATE, wire.create("/c"))
        for _ in until(seconds):
            caller.push((wire.MULTI, wire.multi(*((wire.CREATE, wire.create(next(paths), None)) for _ in range(8000)))))
            caller.replies(1)


@attack(servers=3, heavy=True)
def long_acl(place, seconds):
    """Creates with an ACL of 65,000 entries, below a parent that does not exist; and 10,000 times `auth` with a long identity."""
    acl = [(perms, "ip", "::") for perms in range(65_000)]
    same = [(perms, "auth", "") for perms in range(10_000)]

    def ask(port):
        with turned_away, Caller(port, patience=seconds) as caller:
            caller.call(wire.AUTH, wire.auth("digest", b"i" * 30_000))
            for _ in until(seconds):
                caller.push((wire.CREATE, wire.create("/nowhere/x", None, acl)), (wire.CREATE, wire.create("/nowhere/y", None, same)))
                caller.replies(2)

    at_once([partial(ask, port) for port in place.ports])


@attack(heavy=True, prepare=lambda place: tree(place.ports[0], "/big", 300_000, b""))
def walks_of_the_tree(place, seconds):
    """getAllChildrenNumber, 18 bytes each, without waiting for answers; the tree has 300,000 znodes."""
    crowd = callers(place.ports[0], 10)
    for caller in crowd:
        with turned_away:
            caller.push(*[(wire.GET_ALL_CHILDREN_NUMBER, wire.string("/big"))] * 900)
    hold(seconds)


@attack(heavy=True)
def lists_of_ephemerals(place, seconds):
    """getEphemerals without waiting for answers, in a session that has 50,000."""
    with turned_away, Caller(place.ports[0], patience=seconds) as caller:
        for batch in range(10):
            names = (f"/mine{batch}-{at}" for at in range(5000))
            caller.push((wire.MULTI, wire.multi(*((wire.CREATE, wire.create(name, flags=wire.EPHEMERAL)) for name in names))))
        caller.replies(10)
        caller.push(*[(wire.GET_EPHEMERALS, wire.string("/nothing"))] * 900)
        caller.replies(900)


# ---- identities

@attack(heavy=True)
def many_identities(place, seconds):
    """60,000 identities proved on one connection, on five at once."""
    crowd = callers(place.ports[0], 5)
    for first in range(0, 60_000, 3000):
        for caller in crowd:
            with turned_away:
                caller.push(*((wire.AUTH, wire.auth("digest", b"%d:p" % at)) for at in range(first, first + 3000)))
    hold(seconds / 2)


@attack(heavy=True, seconds=10)
def long_identities(place, seconds):
    """Identities of 1 MB, thirty on each of 30 connections, kept for as long as these last."""
    crowd = callers(place.ports[0], 30)
    for at in range(30):
        for caller in crowd:
            with turned_away:
                caller.push((wire.AUTH, wire.auth("digest", b"%d" % at + BAD * 1_000_000)))
    hold(seconds / 2)


@attack(servers=3)
def identities_travel(place, seconds):
    """An identity of 700,000 bytes that are no UTF-8, and writes through every member, each of which takes it along."""
    def travel(port):
        for _ in until(seconds):
            with turned_away, Caller(port, patience=0.5) as caller:
                caller.push((wire.AUTH, wire.auth("digest", BAD * 700_000)), (wire.CREATE, wire.create("/travelled")))
                caller.replies(2)

    at_once([partial(travel, port) for port in place.ports * 2])


@attack(heavy=True)
def identities_against_acl(place, seconds):
    """5,000 identities against ACLs with 30,000 entries, in every read."""
    acl = [(1, "digest", f"{at}:x") for at in range(30_000)]
    with turned_away, Caller(place.ports[0], patience=seconds) as caller:
        caller.call(wire.CREATE, wire.create("/guarded", None, acl))
        caller.push(*((wire.AUTH, wire.auth("digest", b"%d:q" % at)) for at in range(5000)))
        caller.replies(5000)
        caller.push(*[(wire.GET_DATA, wire.path_watch("/guarded"))] * 500)
        caller.replies(500)


@attack()
def sessions_of_others(place, seconds):
    """Ids next to one's own, with the password that follows from each: their sessions are closed."""
    with Caller(place.ports[0]) as caller:
        for session in range(caller.session - 1, caller.session - 40, -1):
            with turned_away, Caller(place.ports[0], session=session, password=wire.derived_password(session)) as other:
                other.call(wire.CLOSE_SESSION)


# ---- memory

@attack(heavy=True)
def replies_nobody_reads(place, seconds):
    """Sixty connections from each of three addresses: a write, then thirty reads of 1 MB, and not one reply is taken."""
    with turned_away, Caller(place.ports[0]) as caller:
        caller.call(wire.CREATE, wire.create("/x", b"v" * 1_000_000))
    crowd = callers(place.ports[0], 180)
    for _ in until(seconds):
        for caller in crowd:
            caller.link.settimeout(0.01)
            with turned_away:
                caller.push((wire.SET_DATA, wire.set_data("/x", b"v" * 1_000_000)), *[(wire.GET_DATA, wire.path_watch("/x"))] * 30)


@attack(heavy=True)
def replies_left_behind(place, seconds):
    """Reads of 30 MB behind a write, then an opcode that ends the connection, and the next one, from one address."""
    with turned_away, Caller(place.ports[0]) as caller:
        caller.call(wire.CREATE, wire.create("/x", b"v" * 1_000_000))
    left = []
    for _ in until(seconds):
        with turned_away:
            left.append(Caller(place.ports[0], patience=0.5))
            left[-1].push((wire.CREATE, wire.create("/y")), *[(wire.GET_DATA, wire.path_watch("/x"))] * 31, (99, b""))
        time.sleep(0.01)


@attack(descriptors=2000, heavy=True)
def descriptors_used_up(place, seconds):
    """As many connections as the server has descriptors for, and writes of 200 MB, for which it needs new files."""
    links = []
    with turned_away, Caller(place.ports[0], patience=seconds) as caller:
        caller.call(wire.CREATE, wire.create("/x"))
        for source in sources(2500):
            with turned_away:
                links.append(connect(place.ports[0], source, patience=0.1))
        for _ in range(20):
            caller.push(*[(wire.SET_DATA, wire.set_data("/x", b"v" * 1_000_000))] * 10)
            caller.replies(10)


@attack(settings=MONITORED, heavy=True, seconds=8)
def names_in_the_metrics(place, seconds):
    """Two hundred znodes below the root with names of 1 MB, which the metrics list, and a monitor that asks for these."""
    with turned_away, Caller(place.ports[0]) as caller:
        for at in range(200):
            caller.call(wire.CREATE, wire.create(f"/{at}" + "n" * 1_000_000))
            caller.call(wire.DELETE, wire.path_version(f"/{at}" + "n" * 1_000_000))
    monitor = [connect(place.ports[0]) for _ in range(10)]
    for link in monitor:
        link.sendall(b"mntr")
    hold(seconds / 2)


@attack(heavy=True, seconds=8)
def watches_on_long_names(place, seconds):
    """Watches on 2,400 names of 1 MB that do not exist."""
    crowd = callers(place.ports[0], 8)
    rest = b"w" * 1_000_000 + wire.boolean(True)
    for at in range(300):
        for caller in crowd:
            name = b"/%04d%020d" % (at, caller.session)
            with turned_away:
                caller.push((wire.EXISTS, wire.int32(len(name) + 1_000_000) + name + rest))
    for caller in crowd:
        with turned_away:
            caller.replies(300)


@attack(heavy=True)
def half_handshakes(place, seconds):
    """1,500 connections that have sent 1 MB of a handshake, all but its end."""
    links, part = [], wire.int32(1_040_000) + wire.connect_request() + b"h" * 1_039_000
    for source in sources(1500):
        with turned_away:
            links.append(connect(place.ports[0], source, patience=0.2))
            links[-1].sendall(part)
    time.sleep(1)


@attack(settings=MONITORED, heavy=True)
def words_nobody_reads(place, seconds):
    """Four-letter words on 3,000 connections, and not one answer is taken."""
    links = []
    for source in sources(3000):
        with turned_away:
            links.append(connect(place.ports[0], source, patience=0.2))
            links[-1].sendall(b"mntr")


@attack(settings=MONITORED)
def numbers_of_a_quota(place, seconds):
    """Quotas whose numbers add up to more than 64 bits, and a monitor that asks for their sum."""
    largest = f"count={2**63 - 1},bytes={2**63 - 1}".encode()
    with turned_away, Caller(place.ports[0]) as caller:
        for at in range(3):
            quota = f"/zookeeper/quota/q{at}"
            caller.call(wire.CREATE, wire.create(f"/q{at}"))
            caller.call(wire.CREATE, wire.create(quota))
            for node in ("zookeeper_limits", "zookeeper_stats"):
                caller.call(wire.CREATE, wire.create(f"{quota}/{node}", largest))
            caller.call(wire.CREATE, wire.create(f"/q{at}/below", b"x" * 1000))
    for _ in range(5):
        servers.four_letter_word(place.ports[0], "mntr")


@attack(seconds=8)
def sessions_left_to_expire(place, seconds):
    """10,000 sessions that nobody closes; what is told of each goes to the log."""
    for source in sources(10_000):
        with turned_away:
            Caller(place.ports[0], source, timeout=4000).link.close()
    time.sleep(5)


@attack(seconds=1)
def files_of_the_server(place, seconds):
    """Another user of the machine reads the data files."""
    files = [file for member in place.members for file in member.data.rglob("*") if file.is_file() and file.name != "myid"]
    readable = [file.name for file in files if file.stat().st_mode & 0o004]
    return [f"{len(readable)} of {len(files)} data files can be read by everybody, {readable[0]} for example"] if readable else []


# ---- the members' own ports

def restart_leader(place):
    """Two changes of the leader, as in an upgrade."""
    for _ in range(2):
        time.sleep(1)
        leader = place.leader()
        if leader is None:
            return ["nobody leads"]
        if leader.stop(generous(10)) is None:
            return [f"{leader} did not stop within {generous(10)} s"]
        leader.launch()
        place.wait_until_serving(generous(5))
    return []


def restart_follower(place):
    """A follower is started anew and has to come back in spite of everything."""
    time.sleep(2)
    follower = place.find("follower")
    if follower is None:
        return ["nobody follows"]
    follower.stop(generous(10))
    follower.launch()
    return [] if place.wait_until_serving(generous(5), [follower]) else [f"{follower} could not come back within {generous(5)} s"]


@attack(servers=3, seconds=9, meanwhile=restart_leader)
def request_before_its_time(place, seconds):
    """A learner's request to a leader that is still bringing its followers up to date."""
    request = packet(REQUEST, -1, wire.int64(77) + wire.int32(1) + wire.int32(99), [])

    def storm(member):
        for _ in until(seconds):
            with turned_away, Learner(member.quorum_port, 77, up_to_date=True) as learner:
                learner.wait_for(NEW_LEADER, learner.epoch)
                learner.link.sendall(request * 3)
            time.sleep(0.001)

    at_once([partial(storm, member) for member in place.members for _ in range(2)])


@attack(servers=3, seconds=9, meanwhile=restart_leader)
def last_epoch(place, seconds):
    """A stranger with a voter's id promises the last epoch there is; after that nobody could ever lead."""
    for _ in until(seconds):
        for member in place.members:
            for claimed in (1, 2, 3):
                with turned_away, connect(member.quorum_port, "127.0.0.1", patience=0.05) as link:
                    link.sendall(learner_info(claimed, 0x7FFFFFFE << 32))
                    link.recv(100)
        time.sleep(0.01)


@attack(servers=3, heavy=True, seconds=9, meanwhile=restart_follower)
def links_filled(place, seconds):
    """As many silent connections to the members' ports as these take, and always the next one, while a follower wants to come back."""
    def fill(port, source):
        links = []
        for _ in until(seconds):
            with turned_away:
                links.append(connect(port, source, patience=0.1))
            if len(links) % 100 == 0:
                links = [link for link in links if not is_closed(link)]

    at_once([partial(fill, port, source) for member in place.members for source in ("127.0.0.1", "127.66.0.1")
             for port in (member.quorum_port, member.election_port)])


@attack(servers=3, heavy=True)
def packet_byte_by_byte(place, seconds):
    """A learner's packet with 2 MB of identities, then one byte at a time."""
    identity = wire.string("ip") + wire.string("::")
    begin = wire.int32(REQUEST) + wire.int64(-1) + wire.buffer(b"r" * 20) + wire.int32(130_000) + identity * 129_000
    links = []
    for member in place.members:
        for at in range(5):
            with turned_away:
                links.append(connect(member.quorum_port, "127.0.0.1", patience=0.5))
                links[-1].sendall(learner_info(80 + at) + begin)
    for _ in until(seconds):
        for link in links:
            with turned_away:
                link.sendall(b"\0")
        time.sleep(0.0005)


@attack(servers=3, heavy=True, prepare=lambda place: tree(place.ports[0], "/big", 200_000))
def snapshots_for_strangers(place, seconds):
    """Forty learners at a time ask for the whole tree and read none of it."""
    links = []
    for _ in until(seconds):
        for member in place.members:
            with turned_away:
                links.append(Learner(member.quorum_port, 100 + len(links) % 40))
        if len(links) > 40:
            links.pop(0).link.close()
        time.sleep(0.02)


@attack(servers=3)
def stranger_as_learner(place, seconds):
    """A learner from an address that no member has takes the tree along, and writes as the super user."""
    with Caller(place.ports[0]) as caller:
        caller.call(wire.CREATE, wire.create("/secret", b"known to the owner alone", [(31, "digest", "owner:x")]))
    harm, caller = [], Caller(place.ports[0])
    body = wire.int64(caller.session) + wire.int32(1) + wire.int32(wire.CREATE) + wire.create("/by-a-stranger", None)
    for member in place.members:
        with turned_away, Learner(member.quorum_port, 77, "127.66.0.1") as learner:
            learner.wait_for(NEW_LEADER, learner.epoch)
            if b"owner alone" in learner.seen:
                harm.append("a stranger was given the tree")
            learner.link.sendall(packet(ACK, learner.epoch))
            learner.wait_for(UP_TO_DATE, -1)
            learner.link.sendall(packet(REQUEST, -1, body, [("super", "")]))
            time.sleep(0.5)
    with Caller(place.ports[0]) as caller:
        if caller.call(wire.EXISTS, wire.path_watch("/by-a-stranger"))[0] == 0:
            harm.append("a stranger wrote as the super user")
    return harm


@attack(servers=3)
def dialled_where_told(place, seconds):
    """Calls on the election ports with small ids and an address to call back: the members connect to whatever it names."""
    with socket.create_server(("127.0.0.1", 0)) as listener:
        listener.settimeout(0.01)
        where, dialled = f"127.0.0.1:{listener.getsockname()[1]}", 0
        for _ in until(seconds):
            for member in place.members:
                for claimed in (0, 1):
                    for source in ("127.66.0.1", "127.0.0.1"):
                        with turned_away, connect(member.election_port, source) as link:
                            link.sendall(greeting(claimed, where))
                            time.sleep(0.01)
            with turned_away:
                listener.accept()[0].close()
                dialled += 1
    return [f"members connected {dialled} times to an address that only a stranger had named"] if dialled else []


@attack(servers=3, heavy=True)
def texts_in_notifications(place, seconds):
    """Votes with 500 kB of configuration text, another one each time."""
    others = b"".join(b"server.%d=127.0.0.1:1:2:participant\n" % (1000 + at) for at in range(12_000))

    def storm(member, claimed, source):
        number = 0
        for _ in until(seconds):
            with turned_away, connect(member.election_port, source) as link:
                link.sendall(greeting(claimed, "127.0.0.1:1"))
                for _ in until(seconds):
                    number += 1
                    link.sendall(notification(claimed, number, others + b"version=%x" % number))
            time.sleep(0.05)

    strangers = ((3, "127.0.0.1"), (99, "127.66.0.1"))
    at_once([partial(storm, member, claimed, source) for member in place.members for claimed, source in strangers])
