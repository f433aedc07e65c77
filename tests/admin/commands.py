"""The commands of the AdminServer beside those of Apache ZooKeeper 3.9.5, after the same requests of a client.

Every field must be in both answers, with the same type and, unless it is a measurement, the same value. Ports, directories and
session ids are replaced by their meaning first. deploy/manual/differences.md has the exceptions.
"""

import contextlib
import json
import re
from fnmatch import fnmatchcase

from kazoo.security import make_acl, make_digest_acl
from lib import servers
from rig import APACHES_RULE, NO_RATE_LIMIT, Server, ensemble, serving, until

SUPER = "DigestAuthenticationProvider.superDigest=super:D/InIHSb7yEEbrWz8b9l71RjZJU=\n"
ALIASES = "conf config crst cons env envi gtmk icfg isro lsnp lead mntr orst obsr srvr stmk snap srst stat sysp wchs wchc wchp".split()
ODD = ["nonsense", "ruok/more", "stmk?traceMask=x", "stmk?traceMask=-7&traceMask=8", "gtmk"]
# They depend on the time, on the machine, or on when a ping has come. Digests have the times of znodes in them.
MEASURED = """*latency *.uptime *.established *.timestamp *.last_response_time *dir_size *.os.memory.* *.packets_* *.queued_packets*
    *.last_buffer_size *.client_response*.min_buffer_size *.last_operation *.digest *.fsync_threshold_exceed_count monitor.*""".split()
EXACT = [f"monitor.{name}" for name in """command error server_state peer_state znode_count ephemerals_count watch_count global_sessions
    local_sessions num_alive_connections approximate_data_size quorum_size learners synced_followers synced_observers pending_syncs
    synced_non_voting_followers observer_master_id max_proposal_size min_proposal_size sum_app_read_per_namespace""".split()]
ROWS = re.findall(r"^\| J-0\d \|([^|]*)", (servers.REPOSITORY / "deploy/manual/differences.md").read_text(), re.M)
DECLARED = re.findall("`(.*?)`", "".join(ROWS))


def fits(field, patterns):
    return any(fnmatchcase(field, pattern) for pattern in patterns)


def leaves(value, path):
    if isinstance(value, (dict, list)) and value:
        for key, inner in value.items() if isinstance(value, dict) else enumerate(value):
            yield from leaves(inner, f"{path}.{key}")
    else:
        yield path, value


def fields(server, client, command):
    """The answer as {path: (type, value)}."""
    answer = server.command(command)
    data = answer.json
    if expiry := data.get("expiry_time_to_session_ids"):
        data["expiry_time_to_session_ids"] = [sessions for at, sessions in expiry.items() if int(at) and sessions]
    if text := data.get("initial_configuration"):
        data["initial_configuration"] = re.sub("superDigest=.*", "", text)
    ports = re.findall(r"\b\d{5}\b", server.cfg.read_text())

    def meaning(value):
        text = str(value).replace(str(server.directory), "DIRECTORY").replace(str(client and client.client_id[0]), "SESSION")
        text = re.sub(r"\b\d{5}\b", lambda number: f"PORT{ports.index(number[0])}" if number[0] in ports else number[0], text)
        return re.sub(r"(?<=127\.0\.0\.1:)\d+", "ANY", text)

    found = {meaning(path): (type(value).__name__, None if fits(path, MEASURED) and path not in EXACT else meaning(value))
             for path, value in leaves(data, data["command"])}
    if data["command"] not in ("monitor", "environment", "system_properties"):
        found[f"{command} order"] = list(data)
    return found | {f"{command} status": (answer.status, answer.headers["Content-Type"])}


def compare(pair, clients, commands):
    count, wrong = 0, []
    for command in commands:
        theirs, ours = (fields(server, client, command) for server, client in zip(pair, clients))
        count += len(theirs)
        wrong += [f"{path}: Apache {theirs.get(path)}, ringkeeper {ours.get(path)}" for path in sorted(theirs.keys() | ours.keys())
                  if theirs.get(path) != ours.get(path) and not fits(path, DECLARED)]
    assert not wrong, f"as {pair[0].role()}:\n" + "\n".join(wrong)
    return count


def listed(server):
    """The commands for GET that a server names, those that clear something last."""
    names = re.findall(r">(\w+)</a>", server.ask("/commands").body.decode())
    assert len(names) >= 28, names
    return sorted(set(names) - {"restore"}, key=lambda name: ("reset" in name, name))


@contextlib.contextmanager
def busy(pair):
    """A client of each server, with an ephemeral znode and a watch."""
    with pair[0].client() as one, pair[1].client() as other:
        for client in one, other:
            client.ensure_path("/app")
            client.create("/app/mine", b"data", ephemeral=True)
            for written in [client.set_async("/app", b"x") for _ in range(130)]:
                written.get()
            client.get("/app/mine", watch=lambda _: None)
        yield one, other


def test_a_lone_server_answers_as_apache():
    with Server(SUPER + NO_RATE_LIMIT, "apache39") as theirs, Server(SUPER + NO_RATE_LIMIT) as ours, busy((theirs, ours)) as clients:
        pair = theirs, ours
        count = compare(pair, clients, listed(theirs) + ALIASES + ODD)
        assert re.sub(b".*shed_connections.*\n<br/>\n", b"", ours.ask("/commands/").body) == theirs.ask("/commands/").body
        for command in "ruok", "hash", "voting_view", "observers", "watches":
            assert len({re.sub(rb"\d+", b"0", server.command(command).body) for server in pair}) == 1, f"the layout of {command}"
    with Server(SUPER + NO_RATE_LIMIT, "apache39") as theirs, Server(SUPER + NO_RATE_LIMIT + APACHES_RULE) as ours, busy((theirs, ours)) as clients:
        pair = theirs, ours
        for client in clients:
            client.set_acls("/", [make_digest_acl("boss", "word", all=True), make_digest_acl("clerk", "word", read=True, admin=True),
                                  make_acl("ip", "10.0.0.1", all=True)])
        ours.key_file.unlink()
        for auth, status in {None: 401, "digest": 401, "digest a b": 401, "basic abc": 401, "x509": 401, "ip": 403, "digest boss:wrong": 403,
                             "digest clerk:word": 403, "digest boss:word": 200, "digest super:test": 200}.items():
            answers = [server.command("snap?streaming=false", auth=auth, headers={"X-Forwarded-For": "10.0.0.1"}) for server in pair]
            told = [(answer.status, answer.body, answer.headers["last_zxid"]) for answer in answers]
            assert told[0] == told[1] and told[0][0] == status, (auth, told)
            for command in ("restore", "shed") if status != 200 else ():
                assert ours.command(command, b"{}", auth).status == status
        count += compare(pair, clients, ["last_snapshot"])
    return f"{count} fields"


def test_members_answer_as_apache_in_every_role():
    # With two voters the higher id leads, whichever starts first.
    with ensemble(2, 1, target="apache39") as theirs, ensemble(2, 1) as ours:
        leaders, followers, observers = zip(serving(theirs), serving(ours))
        count, commands = 0, listed(theirs[0])
        commands.remove("initial_configuration")  # J-28
        assert [leader.command("icfg").json["initial_configuration"] for leader in leaders] == [None, leaders[1].cfg.read_text()]
        for pair in leaders, followers, observers:
            with busy(pair) as clients:
                for member in pair:  # Otherwise the last snapshot depends on when the member has joined.
                    assert member.command("snapshot?streaming=false", auth="ip").status == 200
                count += compare(pair, clients, commands)
        requests = lambda: [leader.command("observers").json["observers"][0]["requests"] for leader in leaders]
        assert requests()[0] == requests()[1] > 130, requests()
        compare(leaders, (None, None), ["orst"])
        assert requests() == [0, 0]
        for leader, follower in zip(leaders, followers):
            leader.stop()
            until("the follower is alone", lambda: not follower.role() and not follower.command("zabstate").json["zabstate"])
        count += compare(followers, (None, None), [command for command in commands if command != "monitor"])
    return f"{count} fields"


def test_secrets_are_not_shown():
    secrets = "ssl.keyStore.password : hush1\\\n  hush2\n#ssl.trustStore.password=hush3\nssl.quorum.keyStore.pass\\\nword hush4\r\n"
    with Server(f"{secrets}{SUPER}maxClientCnxns=77\n") as server:
        shown = server.command("icfg").body + server.command("sysp").body
        assert b"hush" not in shown and b"InIHSb7" not in shown and b"maxClientCnxns=77" in shown, shown


def test_comments_are_not_shown():
    comments = "# until March: hush1\n  ! hush2\n// a.password=hush3\nsuperUser=admin # hush4\nmaxCnxns=5 # hush5\n4lw.commands.whitelist=*, # a, hush6\n"
    with Server(comments) as server:
        commands = [server.command(name).body for name in ("icfg", "sysp", "conf", "envi")]
        shown = b"".join([*commands, server.ask("/api/health").body])
        assert b"hush" not in shown and b"superUser=admin # (hidden)" in shown and b"a line of its own" in shown, shown


def test_connections_are_shed_and_sessions_stay():
    with Server("ringkeeper.shards=2\n") as server, contextlib.ExitStack() as stack:
        clients = [stack.enter_context(server.client()) for _ in range(24)]
        shed = lambda body: server.command("shed_connections", json.dumps(body), "ip")
        listing = lambda: server.command("cons").json["connections"]
        connections = lambda: {it["session_id"]: it["remote_socket_address"] for it in listing() if it["session_id"]}
        assert [shed(body).status for body in ({}, [], {"percentage": 101}, {"percentage": -1}, "x" * 70000)] == [400] * 5
        assert server.command("shed", auth="ip").status == 405
        for percentage, expected in (0, [0]), (50, range(1, 24)), (100, [24]):
            before = connections()
            closed = shed({"percentage": percentage}).json["connections_shed"]
            until("all are back", lambda: connections().keys() == before.keys() and all(client.connected for client in clients))
            assert closed in expected and closed == len(before.items() - connections().items())
