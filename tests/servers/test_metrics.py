"""Every metric in the manual gets a value on real servers, in `mntr` and in `/metrics`, with both spellings of counters.

To cover a new metric, provoke its event in one of these tests, and pass it to `shows` as a keyword.
"""

import ast
import contextlib
import os
import resource
import shutil
import signal
import socket
import ssl
import subprocess
import time
from pathlib import Path

import keeper
import pytest
import wire
from desk import Desk, http
from fixture import servers
from member import wait_for
from scrapes import ALWAYS_ZERO, ANY, KINDS, MANUAL, OBSERVED, POSITIVE, Between, Totals, has, monitor, reset, scrape, shows

from client import Refused

QUOTA_EXCEEDED, THROTTLED = -125, -127
CERTIFICATES = servers.REPOSITORY / "tests/certificates"
# These need root, a KDC or a long wait. Each has the file of the test that covers it, and that test's check.
ELSEWHERE = {
    "kerberos_renewals_failing": ("interop/test_kerberos_servers.py", 'metric("kerberos_renewals_failing") == 2'),
    "kerberos_ticket_expires_in_s": ("interop/test_kerberos_servers.py", 'metric("kerberos_ticket_expires_in_s") > 0'),
    "quit_leading_due_to_disloyal_voter": ("ensemble/learners.py", '["zk_quit_leading_due_to_disloyal_voter"]) > 0'),
    "ringkeeper_cpu_quota": ("servers/test_live_placement.py", 'metric(server, "ringkeeper_cpu_quota") == 0.05'),
    "ringkeeper_cpu_throttled_seconds_total": ("servers/test_live_placement.py", '"ringkeeper_cpu_throttled_seconds_total") > 0'),
    "ringkeeper_disk_full": ("ensemble/test_space.py", 'gauge(member, "full")'),
    "ringkeeper_disk_low": ("ensemble/test_space.py", 'gauge(server, "low") == 1'),
    "ringkeeper_disk_purges": ("ensemble/test_space.py", 'gauge(server, "purges") > 0'),
    "ringkeeper_log_lines_dropped": ("blackbox/log.rs", "assert!(counted > 0)"),
    "ringkeeper_pinned": ("servers/test_live_placement.py", 'metric(server, "ringkeeper_pinned") == (expected[0] != ALL)'),
    "ringkeeper_writes_missing": ("servers/test_missing_writes.py", '"ringkeeper_writes_missing") for it in three.members] == [1, 0, 0]'),
}


def test_every_documented_metric_has_a_test():
    assert len(KINDS) == MANUAL.count("\n| `") > 0
    calls = [node for node in ast.walk(ast.parse(Path(__file__).read_text())) if isinstance(node, ast.Call)]
    shown = {keyword.arg for call in calls if ast.unparse(call.func) == "shows" for keyword in call.keywords}
    assert KINDS.keys() - ALWAYS_ZERO == shown | ELSEWHERE.keys()
    for file, check in ELSEWHERE.values():
        assert check in (servers.REPOSITORY / "tests" / file).read_text()


@pytest.fixture(params=["plain", "total"])
def make(request, ensemble):
    """Makes servers with admin ports and two shards each."""
    def make(voters=1, settings="", start=True, **options):
        ends_with_total = request.param == "total"
        common = f"ringkeeper.shards=2\nringkeeper.leaderTimeoutMs=60000\nringkeeper.countersEndWithTotal={str(ends_with_total).lower()}\n"
        made = ensemble(voters, start=False, settings=common + settings, **options)
        made.desk = Desk(made)
        for member in made.members:
            member.counters_end_with_total = ends_with_total
        return made.__enter__() if start else made

    return make


def send(client, *requests):
    """Sends (opcode, record) pairs in one piece, and returns their xids without waiting for the replies."""
    xids = range(client.xid + 1, client.xid + 1 + len(requests))
    client.xid = xids[-1]
    client.link.sendall(b"".join(wire.frame(wire.header(xid, op) + record) for xid, (op, record) in zip(xids, requests, strict=True)))
    return xids


def errors(client, xids):
    return [client._reply(xid)[1] for xid in xids]


def is_closed(link):
    with contextlib.suppress(ConnectionError):
        while link.recv(4096):
            pass
    return True


def call(member, said=b""):
    link = socket.create_connection(member.address, 60)
    link.sendall(said)
    return link


def test_requests(make):
    server = make()[1]
    with server.connect() as client:
        def repeat(times, op, record):
            for _ in range(times):
                client.ask(op, "", record)

        # The counts differ, so that a request that is counted under another name is found.
        for path in "/app", "/app/a", "/app/b", "/app/c":
            client.create(path, b"12345")
        client.delete("/app/c")
        repeat(2, wire.SET_DATA, wire.set_data("/app/a", b"123"))
        repeat(3, wire.SET_ACL, wire.set_acl("/app"))
        repeat(5, wire.GET_DATA, wire.path_watch("/app"))
        repeat(6, wire.EXISTS, wire.path_watch("/"))
        repeat(7, wire.GET_ACL, wire.string("/"))
        repeat(8, wire.GET_CHILDREN, wire.path_watch("/"))
        repeat(9, wire.GET_ALL_CHILDREN_NUMBER, wire.string("/"))
        repeat(10, wire.GET_EPHEMERALS, wire.string("/"))
        repeat(11, wire.SYNC, wire.string("/"))
        repeat(12, wire.WHO_AM_I, b"")
        repeat(13, wire.ADD_WATCH, wire.path_type("/w", 0))
        repeat(14, wire.CHECK_WATCHES, wire.path_type("/w", 3))
        repeat(1, wire.REMOVE_WATCHES, wire.path_type("/w", 3))
        repeat(15, wire.SET_WATCHES, wire.set_watches(0))
        repeat(16, wire.MULTI, wire.multi())
        repeat(17, wire.MULTI_READ, wire.multi())
        for _ in range(18):
            client.ping()
    requests = sum(range(1, 19)) + 1 + 2
    shows(server, op_count_create=4, op_count_delete=1, op_count_set_data=2, op_count_set_acl=3, op_count_get_data=5, op_count_exists=6,
          op_count_get_acl=7, op_count_get_children=8, op_count_get_all_children_number=9, op_count_get_ephemerals=10, op_count_sync=11,
          op_count_who_am_i=12, op_count_add_watch=13, op_count_check_watches=14, op_count_remove_watches=1, op_count_set_watches=15,
          op_count_multi=16, op_count_multi_read=17, op_count_ping=18, op_count_create_session=1,
          op_count_close_session=1, op_count_total=requests, connection_request_count=1,
          packets_received=Between(requests), packets_sent=Between(requests))
    writes = 4 + 1 + 2 + 3 + 16 + 2
    shows(server, updatelatency=Totals(writes), readlatency=Totals(requests - writes),
          # As in Apache, a write counts its path and value, and a read also counts the 68 bytes of the stat.
          write_per_namespace={"app": Totals(7, 9 + 3 * 11 + 6 + 2 * 9)}, read_per_namespace={"app": Totals(5, 5 * (4 + 5 + 68))},
          znode_count=5 + 3, approximate_data_size=44 + 9 + 9 + 11)


def test_sizes_and_the_path_of_a_write(make):
    server = make()[1]
    with server.connect() as client:
        client.create("/app", bytes(1000))
        reset(server)
        received = scrape(server)["bytes_received_count"]
        client.get("/app")
        client.ping()
        client.exists("/app")
        # A reply has a header of 16 bytes, and a stat has 68.
        shows(server, max_client_response_size=16 + 4 + 1000 + 68, min_client_response_size=16, last_client_response_size=16 + 68,
              response_bytes=1088 + 16 + 84, bytes_received_count=Between(received + 21 + 12 + 21))
        for _ in range(3):
            assert errors(client, send(client, (wire.SET_DATA, wire.set_data("/app")), (wire.GET_DATA, wire.path_watch("/app")))) == [0, 0]
        shows(server, prep_processor_request_queued=3, request_commit_queued=3, sync_processor_request_queued=3,
              sync_processor_batch_size=Totals(3, 3), sync_processor_queue_size=Totals(3, 3), sync_processor_queue_time_ms=Totals(3),
              sync_processor_queue_and_flush_time_ms=Totals(3), propagation_latency=Totals(3), fsynctime=Totals(Between(3)),
              sync_process_time=Totals(Between(3)), sync_processor_queue_flush_time_ms=Totals(Between(3)),
              write_commitproc_time_ms=Totals(3), local_write_committed_time_ms=Totals(3), read_commitproc_time_ms=Totals(3),
              reads_after_write_in_session_queue=Totals(3))


def test_operations_beyond_zookeeper(make):
    server = make()[1]
    with server.connect() as client:
        client.create("/app")
        operations = [keeper.listing("/app"), (keeper.NOT_EXISTS, wire.path_version("/absent")),
                      (keeper.IF_NOT_EXISTS, wire.create("/app")), keeper.limited(keeper.REMOVE_TREE, "/absent", 10),
                      keeper.check_stat("/app"), (keeper.TRY_REMOVE, wire.path_version("/absent")),
                      keeper.listing("/app", details=(1, 1)), keeper.limited(keeper.LIST_TREE, "/app", 10), keeper.options("/app"),
                      keeper.page("/app")]
        for times, operation in enumerate(operations, 1):
            assert errors(client, send(client, *[operation] * times)) == [0] * times
    # ClickHouse's handshake announces the usual length, but has one more byte after the version.
    handshake = wire.frame(wire.connect_request(version=11))
    with call(server, handshake[:8] + b"\0" + handshake[8:]) as link:
        assert link.recv(1)
    shows(server, op_count_filtered_list=1, op_count_check_not_exists=2, op_count_create_if_not_exists=3, op_count_remove_recursive=4,
          op_count_check_stat=5, op_count_try_remove=6, op_count_list_with_data=7, op_count_list_recursive=8,
          op_count_list_with_options=9, op_count_children_page=10, xid64_connection_count=1)


def test_watches_and_znodes_that_end(make):
    server = make(jvm=["-Dznode.container.checkIntervalMs=100"])[1]
    with server.connect() as one, server.connect() as two, server.connect() as three:
        for client in one, two, three:
            client.exists("/a", watch=True)
        one.children("/", watch=True)
        shows(server, watch_count=4, global_sessions=3, num_alive_connections=Between(3, 4))
        one.create("/a", flags=wire.EPHEMERAL)
        for client in one, two:
            client.sync()
            client.get("/a", watch=True)
        one.set("/a", b"")
        one.get("/a", watch=True)
        shows(server, ephemerals_count=1)
        one.delete("/a")
        # Each shard that has watchers of an event records them separately.
        shows(server, node_created_watch_count=Totals(Between(1, 2), 3), node_changed_watch_count=Totals(Between(1, 2), 2),
              node_deleted_watch_count=Totals(1, 1), node_children_watch_count=Totals(1, 1), watch_bytes=6 * 30 + 29)
        for path, ttl_ms in ("/brief", 1), ("/lasting", 3_600_000):
            one.ask(wire.CREATE_TTL, path, wire.create_ttl(path, ttl=ttl_ms))
        shows(server, ttl_node_created_count=2, ttl_node_deleted_count=1)


def test_connections_and_sessions(make):
    server = make(tick=100, settings="maxSessionTimeout=60000\nnio.sessionlessCnxnTimeout=1000\n")[1]
    with server.connect(60_000) as client:
        client.connect(server.address)
        server.connect(200).drop()
        with call(server, wire.frame(b"short")) as garbled, call(server) as silent:
            assert is_closed(garbled) and is_closed(silent)
        shows(server, connection_revalidate_count=1, connection_drop_count=Between(2), stale_sessions_expired=1, unsuccessful_handshake=1,
              sessionless_connections_expired=Between(1, 2))


def test_the_connection_throttle(make):
    server = make(settings="connection_throttle_tokens=2\nconnection_throttle_fill_time=3600000\nconnection_throttle_freeze_time=0\n"
                           "connection_throttle_drop_increase=0.25\n")[1]
    with server.connect(), server.connect():
        # The probability changes at most once in a millisecond.
        time.sleep(0.01)
        with call(server, wire.frame(wire.connect_request())) as refused:
            assert is_closed(refused)
        shows(server, connection_rejected=1, connection_token_deficit=Totals(3, 1 + 2 + 2), connection_drop_probability=0.25)


def test_a_weighted_throttle_counts_its_tokens_in_new_sessions(make):
    server = make(settings="connection_throttle_tokens=2\nconnection_throttle_fill_time=3600000\n"
                           "connection_throttle_weight_enabled=true\n")[1]
    with server.connect(), server.connect():
        with call(server, wire.frame(wire.connect_request())) as refused:
            assert is_closed(refused)
        shows(server, connection_rejected=1)


def test_logins(make, tmp_path):
    began = time.time()
    (rules := tmp_path / "access.toml").write_text('[subtrees]\n"/closed" = []\n')
    server = make(settings=f"ensembleAuthName=ours\nringkeeper.maxClientIdentities=2\nringkeeper.accessFile={rules}\n"
                           "authProvider.1=org.apache.zookeeper.server.auth.SASLAuthenticationProvider\n"
                           "authProvider.2=org.apache.zookeeper.server.auth.EnsembleAuthenticationProvider\n",
                  jvm=[f"-Djava.security.auth.login.config={servers.REPOSITORY}/tests/logins/server.conf"])[1]
    with server.connect() as client:
        for name in b"ours", b"ours", b"", b"", b"":
            keeper.log_in(client, "ensemble", name)
        assert keeper.call(client, wire.CREATE, wire.create("/closed")) == keeper.NO_AUTH
        send(client, (wire.AUTH, wire.auth("ensemble", b"theirs")))
        assert is_closed(client.link)
    with keeper.log_in(server.connect(), "digest", b"first:word") as client:
        send(client, (wire.AUTH, wire.auth("digest", b"second:word")))
        assert is_closed(client.link)
    for _ in range(2):
        with server.connect() as client:
            send(client, (wire.SASL, wire.buffer(b"")), (wire.SASL, wire.buffer(b'username="me",response=wrong')))
            assert is_closed(client.link)
    shows(server, ensemble_auth_success=2, ensemble_auth_skip=3, ensemble_auth_fail=1, access_refusal_count=1, limit_identities=1,
          sasl_failed_logins_in_a_row=2, sasl_failing_addresses=1,
          ringkeeper_last_access_refusal_seconds=Between(began - 5, time.time() + 5))


@pytest.mark.parametrize(("mode", "path"), [("enforce", "/zookeeper/config"), ("report", "/closed")])
def test_a_harmless_refusal_feeds_no_alert(make, tmp_path, mode, path):
    (rules := tmp_path / "access.toml").write_text('[subtrees]\n"/" = []\n')
    server = make(settings=f"ringkeeper.accessFile={rules}\nringkeeper.accessMode={mode}\n")[1]
    with server.connect() as client:
        keeper.call(client, wire.GET_DATA, wire.path_watch(path))
    has(server, access_refusal_count=1, ringkeeper_last_access_refusal_seconds=0)


def test_limits_of_requests(make):
    server = make(settings="ringkeeper.maxMultiOperations=2\nringkeeper.maxClientWatches=1\nringkeeper.treeMemoryMb=4\n"
                           "largeRequestThreshold=200000\nlargeRequestMaxBytes=300000\n")[1]
    with server.connect() as client:
        assert keeper.multi(client, *[(wire.CHECK, wire.path_version("/"))] * 3) != [None] * 3
        client.exists("/a", watch=True)
        with pytest.raises(Refused):
            client.exists("/b", watch=True)
        with pytest.raises(Refused):
            for number in range(100):
                client.create(f"/{number}", bytes(100_000))
        client.link.sendall(wire.int32(400_000))
        assert is_closed(client.link)
    with server.connect() as client, pytest.raises(ConnectionError):
        client.create("/beyond-maxbuffer", bytes(1 << 20))
    shows(server, limit_multi=1, limit_watches=1, large_requests_rejected=2, tree_writes_refused=1, tree_memory_limit=4 << 20,
          tree_memory=Between(3 << 20, 5 << 20))


def test_limits_of_memory_and_time(make):
    server = make(settings="ringkeeper.clientMemoryMb=16\n")[1]
    with server.connect() as client:
        client.create("/large", bytes(100_000))
        keeper.multi(client, *[(wire.GET_DATA, wire.path_watch("/large"))] * 200, op=wire.MULTI_READ)
        assert errors(client, send(client, *[(wire.GET_CHILDREN, wire.path_watch("/"))] * 2000)) == [0] * 2000
        shows(server, limit_multi_read=1, limit_turn=POSITIVE, max_client_turn_us=POSITIVE, client_memory=Between(1, 16 << 20))
        with pytest.raises(ConnectionError):
            for number in range(1000):
                client.exists(f"/{number}{'x' * 50_000}", watch=True)
    with contextlib.ExitStack() as stack:
        assert all(map(is_closed, [stack.enter_context(call(server, b"mntr")) for _ in range(50)]))
        host, port = server.admin.split(":")
        for _ in range(70):
            stack.enter_context(socket.create_connection((host, int(port)), 60, ("127.0.0.2", 0)))
        shows(server, limit_client_memory=1, limit_surveys=POSITIVE, limit_http_connections=Between(70 - 64))


def test_the_process_and_its_settings(make):
    before = time.time()
    made = make(tick=3000, settings="maxClientCnxns=77\n")
    server, cpus = made[1], os.cpu_count()
    descriptors = Between(10, 1000)
    limit = resource.prlimit(server.process.pid, resource.RLIMIT_NOFILE)[0]
    with server.connect() as client:
        client.create("/large", bytes(900_000))
        for _ in range(300):
            client.set("/", b"")
            client.sync()
            client.exists("/")
        zxid, soon = client.last_zxid, Between(before - 2, before + 600)
        disk = Between(1, shutil.disk_usage(server.data).total)
        shows(server, uptime=Between(1, 600_000), ringkeeper_clock_seconds=soon, process_start_time_seconds=soon,
              process_cpu_seconds_total=Between(0.01, 600 * cpus), process_resident_memory_bytes=Between(1 << 20, 1 << 32),
              process_virtual_memory_bytes=Between(1 << 20), open_file_descriptor_count=descriptors, process_open_fds=descriptors,
              max_file_descriptor_count=limit, process_max_fds=limit, ringkeeper_tick_seconds=3, ringkeeper_max_client_connections=77,
              ringkeeper_zxid=zxid, ringkeeper_has_leader=1, ringkeeper_data_dir_free_bytes=disk, ringkeeper_log_dir_free_bytes=disk,
              ringkeeper_data_dir_bytes=POSITIVE, ringkeeper_log_dir_bytes=Between(900_000))
        timed = Totals(POSITIVE, POSITIVE)
        executors = scrape(server)["ringkeeper_executor_connections"]
        assert len(executors) >= 2
        wait_for("the client is counted", lambda: sum(scrape(server)["ringkeeper_executor_connections"].values()) == 1, 10, 0.1)
        shows(server, ringkeeper_request_seconds=dict.fromkeys(["read", "write", "sync"], timed),
              ringkeeper_write_stage_seconds=dict.fromkeys(["queue", "judge", "disk", "quorum", "apply", "send"], OBSERVED),
              ringkeeper_cpus=len(os.sched_getaffinity(0)),
              ringkeeper_executor_connections=dict.fromkeys(executors, Between(0, 2)),
              ringkeeper_executor_busy_seconds_total=dict.fromkeys(executors, POSITIVE),
              ringkeeper_executor_cpu_wait_seconds_total=dict.fromkeys(executors, ANY),
              ringkeeper_executor_turn_seconds=dict.fromkeys(executors, timed),
              ringkeeper_executor_mailbox_wait_seconds=dict.fromkeys(executors, Totals(ANY)))
    has(server, ringkeeper_configuration_not_in_force=0)
    server.settings += "ringkeeper.shards=3\n"
    server.write_configuration()
    server.process.send_signal(signal.SIGHUP)
    shows(server, ringkeeper_configuration_not_in_force=1)


def test_a_restart(make):
    server = make()[1]
    with server.connect() as client:
        client.create("/large", bytes(900_000))
    server.kill()
    server.restart()
    shows(server, dbinittime=Totals(1), startup_snap_load_time=Totals(1), startup_txns_load_time=Totals(1),
          startup_txns_loaded=Totals(1, 3),
          ringkeeper_znode_limit_ratio={"value /large": Between(0.85, 0.86)}
          | dict.fromkeys(["value", "listing", "sequence", "version", "acl_version"], Between(0, 0.01)))


def test_backups(make):
    made = make(2, start=False)
    one, other = made.members
    one.listed = other.listed = []
    one.settings += "ringkeeper.adminOpenToWorld=true\n"
    made.launch()
    made.wait_serving()
    # The admin key is exempt from the rate limit.
    (one.data / "ringkeeper/admin-key").unlink()
    with one.connect() as client:
        client.create("/app")
    has(one, ringkeeper_backup_age_seconds=-1, ringkeeper_followed_backup_age_seconds=-1)
    status, backup = http(one, "/commands/snapshot")
    assert (status, http(one, "/commands/snapshot")[0]) == (200, 429)
    assert http(one, f"/backup/transactions?after={one.status()[1]:#x}")[0] == 200
    age = Between(1, 600)
    shows(one, snapshottime=OBSERVED, snapshot_rate_limited_count=1, ringkeeper_backup_age_seconds=age,
          ringkeeper_followed_backup_age_seconds=age, ringkeeper_history_reach_seconds=age)
    assert [http(one, "/commands/restore", backup)[0] for _ in range(3)] == [200, 429, 429]
    shows(one, restore_time=Totals(1), restore_rate_limited_count=2)
    assert http(other, "/commands/restore", backup[:-20])[0] != 200
    shows(other, restore_error_count=1)


def test_files_that_cannot_be_written(make, tmp_path):
    (audit := tmp_path / "audit.log").symlink_to("/dev/full")
    server = make(settings=f"audit.enable=true\nringkeeper.auditFile={audit}\n")[1]
    with server.connect() as client:
        zxid = client.create("/app")[1].czxid
        # The finished snapshot cannot be renamed to this.
        (server.data / f"ringkeeper/snapshot.{zxid:016x}").mkdir()
        assert http(server, "/commands/snapshot")[0] == 500
        # The server's start, the create and the snapshot command have a line each.
        shows(server, snapshot_error_count=1, audit_lost=3)


def test_tls(make, tmp_path):
    store = Path(shutil.copy(CERTIFICATES / "server.pem", tmp_path))
    stores = "".join(f"{it}.keyStore.location={store}\n{it}.trustStore.location={CERTIFICATES}/authority.pem\n"
                     for it in ("ssl", "ssl.quorum"))
    made = make(2, start=False, settings=f"{stores}sslQuorum=true\nadmin.portUnification=true\nnetty.server.outstandingHandshake.limit=1\n"
                                         "netty.server.earlyDropSecureConnectionHandshakes=true\nnio.sessionlessCnxnTimeout=600000\n")
    server, [port] = made[1], servers.unused_ports(1)
    server.settings += f"secureClientPort={port}\nsecureClientPortAddress=127.0.0.1\n"
    context = ssl.create_default_context(cafile=CERTIFICATES / "authority.pem")
    context.check_hostname = False

    def begin_handshake():
        hello = ssl.MemoryBIO()
        with pytest.raises(ssl.SSLWantReadError):
            context.wrap_bio(ssl.MemoryBIO(), hello).do_handshake()
        link = socket.create_connection(("127.0.0.1", port), 60)
        link.sendall(hello.read())
        return link

    server.launch()
    wait_for("it listens", lambda: server.word("ruok") == "imok", 20)
    with begin_handshake() as early:
        assert is_closed(early)
    made.__enter__()
    with begin_handshake() as first:
        assert first.recv(1)
        with begin_handshake() as second:
            assert is_closed(second)
        shows(server, cnxn_closed_without_zk_server_running=1, outstanding_tls_handshake=1, tls_handshake_exceeded=1)
        first.sendall(b"This is no TLS record.")
        assert is_closed(first)
    end = subprocess.check_output(["openssl", "x509", "-noout", "-enddate", "-in", store], text=True)
    lifetime = ssl.cert_time_to_seconds(end.strip().removeprefix("notAfter=")) - time.time()
    shows(server, auth_failed_count=1, insecure_admin_count=POSITIVE, certificate_expires_in_s=Between(lifetime - 600, lifetime + 600),
          quorum_certificate_expires_in_s=Between(lifetime - 600, lifetime + 600))
    store.write_text("no key")
    problem = "problem server 1 cannot load the changed files of {}.*, so it would not start again; see RK1202 in its log"
    texts = ["expiry CN=server,O=Tests (the certificate in ssl.keyStore)", problem.format("ssl"), problem.format("ssl.quorum")]
    shows(server, certificate_problems=2, ringkeeper_certificate_info=dict.fromkeys(texts, 1))


def test_an_ensemble(make):
    made = make(3, observers=["ringkeeper"], settings="localSessionsEnabled=true\nlocalSessionsUpgradingEnabled=true\n")
    leader, (follower, other), observer = made.leader(), made.followers(), made[4]
    for member in made.members:
        shows(member, quorum_size=3, looking_count=POSITIVE, election_time=OBSERVED, ringkeeper_epoch=leader.status()[1] >> 32)
    followers = [str(follower.sid), str(other.sid)]
    version = leader.monitor()["zk_version"].split(",")[0]
    shows(leader, learners=3, synced_followers=2, synced_observers=1, ringkeeper_is_leader=1, leader_uptime=Between(1, 600_000),
          leader_unavailable_time=OBSERVED, ringkeeper_voter_connected=dict.fromkeys(followers, 1),
          ringkeeper_round_trip_seconds=dict.fromkeys([*followers, "4"], POSITIVE), ringkeeper_info={f"{leader.sid} leader {version}": 1})
    shows(follower, follower_sync_time=OBSERVED, unavailable_time=OBSERVED)
    shows(observer, observer_sync_time=OBSERVED)
    with follower.connect() as client:
        shows(follower, local_sessions=1)
        client.create("/mine", flags=wire.EPHEMERAL)
        made.settle()
        for member in made.members:
            reset(member)
        for size in 100, 1000, 500:
            # The leader times one proposal in 50 ms.
            time.sleep(0.06)
            client.set("/mine", bytes(size))
        smallest = scrape(leader)["min_proposal_size"]
        shows(leader, proposal_count=3, commit_count=3, min_proposal_size=Between(100, 200), max_proposal_size=smallest + 900,
              last_proposal_size=smallest + 400, quorum_ack_latency=OBSERVED, ack_latency=dict.fromkeys(followers, OBSERVED),
              learner_handler_qp_size=dict.fromkeys(followers, OBSERVED))
        shows(other, learner_proposal_received_count=3, learner_commit_received_count=3)
        client.connect(other.address)
        keeper.log_in(client, "linearizable").get("/mine")
        shows(other, read_barrier_count=1)
        shows(leader, revalidate_count=1)

        has(leader, ringkeeper_quorum_at_risk=0)
        follower.kill()
        shows(leader, ringkeeper_quorum_at_risk=1, ringkeeper_voter_connected={str(follower.sid): 0, str(other.sid): 1})
        client.set("/mine", b"missed")
        follower.restart()
        shows(leader, diff_count=1, inflight_diff_count=Totals(1))
        leader.kill()
        made.leader()
        client.get("/mine")
        shows(other, elections_held_count=1)


def test_a_member_joins(make):
    made = make(3, start=False, settings="reconfigEnabled=true\nforceSnapshotSync=true\n")
    *old, new = made.members
    for member in old:
        member.listed = old
        member.launch()
    made.wait_serving()
    leader = made.leader()
    reset(leader)
    new.restart()
    shows(leader, synced_non_voting_followers=1, snap_count=1, inflight_snap_count=Totals(1))
    with keeper.log_in(leader.connect(), "digest", b"super:secret") as client:
        client.ask(wire.RECONFIG, "", wire.reconfig(joining=f"{new.line().strip()};{new.where}"))
    shows(leader, op_count_reconfig=1, quorum_size=3)
    has(leader, synced_non_voting_followers=0)


def test_requests_that_wait_for_a_quorum(make):
    made = make(2, observers=["ringkeeper"], settings="ringkeeper.shards=1\nrequest_throttle_max_requests=2\nthrottled_op_wait_time=1\n")
    leader, [follower], observer = made.leader(), made.followers(), made[3]
    write = wire.SET_DATA, wire.set_data("/")
    with leader.connect() as staying, leader.connect() as leaving, observer.connect() as syncing:
        reset(leader)
        follower.pause()
        send(leaving, write)
        shows(leader, outstanding_requests=1)
        leaving.drop()
        has(leader, outstanding_requests=0)
        writes, sync = send(staying, write, write, write), send(syncing, (wire.SYNC, wire.string("/")))
        shows(leader, outstanding_requests=Between(2, 3), pending_syncs=1, request_throttle_wait_count=1)
        time.sleep(0.05)
        follower.resume()
        assert errors(staying, writes) == [0, 0, THROTTLED] and errors(syncing, sync) == [0]
        waited = Between(50)
        shows(leader, stale_replies=1, throttled_ops=1, request_throttle_queue_time_ms=Totals(1, waited), max_latency=waited,
              avg_latency=POSITIVE)
        reset(leader)
        follower.pause()
        writes = send(staying, write)
        has(leader, outstanding_requests=1)
        time.sleep(0.05)
        follower.resume()
        assert errors(staying, writes) == [0]
        shows(leader, min_latency=waited)


def test_a_tree_that_differs(make):
    made = make(2, observers=["ringkeeper"], start=False)
    source, observer = made[1], made[3]
    # Two standalone servers reach the same zxid with different trees.
    for member in source, observer:
        member.listed, member.observer = [], False
        member.restart()
        with member.connect() as client:
            client.create(f"/from-{member.sid}")
        member.stop()
        made.desk.run("export", "--data-dir", member.data, member.directory / "exported")
        member.empty()
    source.listed, observer.listed, observer.observer = None, None, True
    for member in made.members:
        made.desk.run("import", (observer if member is observer else source).directory / "exported", "--data-dir", member.data)
    made.__enter__()
    shows(observer, digest_mismatches_count=POSITIVE)


QUOTAS = {"/app/a": "count=10,bytes=1000", "/app/b/deep": "count=20,bytes=2000,countHardLimit=3,byteHardLimit=3000",
          "/hard": "count=-1,bytes=-1,countHardLimit=7,byteHardLimit=70", "/counted": "count=5,bytes=-1"}


def set_quotas(client):
    """Like `setquota`, on znodes that have data already. More is written afterwards."""
    for path in "/app", "/app/a", "/app/a/x", "/app/b", "/app/b/deep", "/app/free", "/hard", "/counted":
        client.create(path, b"12345")
    for path in "/app", "/app/b":
        client.create(f"/zookeeper/quota{path}")
    for path, limits in QUOTAS.items():
        client.create(f"/zookeeper/quota{path}")
        client.create(f"/zookeeper/quota{path}/zookeeper_limits", limits.encode())
        client.create(f"/zookeeper/quota{path}/zookeeper_stats", b"count=0,bytes=0")
    for path in "/app/a/x/y", "/app/b/deep/1", "/app/b/deep/2", "/hard/gone":
        client.create(path, b"123")
    client.delete("/hard/gone")
    client.set("/counted", b"1234567")


def change_quotas(client):
    for path in "/app/a", "/hard":
        for name in "/zookeeper_limits", "/zookeeper_stats", "":
            client.delete(f"/zookeeper/quota{path}{name}")
    client.set("/zookeeper/quota/counted/zookeeper_limits", b"count=6,bytes=60")
    client.create("/counted/more", b"1")


# Limit and usage of znodes, then of bytes. A hard limit takes the place of a soft one, and -1 stands for no limit.
AFTER_SETTING = [{"app": 10 + 3, "hard": 7, "counted": 5}, {"app": 3 + 3, "hard": 1, "counted": 1},
                 {"app": 1000 + 3000, "hard": 70, "counted": -1}, {"app": 13 + 11, "hard": 5, "counted": 7}]
AFTER_CHANGING = [{"app": 3, "counted": 6}, {"app": 3, "counted": 2}, {"app": 3000, "counted": 60}, {"app": 11, "counted": 8}]


def start_all(made):
    """Starts or restarts every member."""
    for member in made.members:
        member.kill()
    made.launch()
    # A starting Apache may accept a connection and never answer it, so each attempt is brief.
    wait_for("all serve", lambda: all("Mode:" in member.word("srvr", 0.3) for member in made.members), 60)
    made.settle()
    return made


def quota_steps(made):
    """Yields the expected gauges after each step."""
    with made[1].connect() as client:
        set_quotas(client)
    yield AFTER_SETTING
    start_all(made)
    yield AFTER_SETTING
    with made[1].connect() as client:
        change_quotas(client)
    yield AFTER_CHANGING
    start_all(made)
    yield AFTER_CHANGING


def test_apache_has_the_expected_quota_gauges(ensemble):
    made = start_all(ensemble(["apache39"], start=False, jvm=["-Dzookeeper.enforceQuota=true"]))
    for expected in quota_steps(made):
        found = monitor(made[1])
        assert [found[f"quota_{it}_per_namespace"] for it in ("count_limit", "count_usage", "bytes_limit", "bytes_usage")] == expected


# Members restart from their journals, from their own snapshots, or from the leader's.
@pytest.mark.parametrize("voters, settings", [(1, ""), (1, "snapCount=2\n"), (3, "forceSnapshotSync=true\n")],
                         ids=["journal", "snapshot", "ensemble"])
def test_quota_gauges(make, voters, settings):
    made = make(voters, observers=["ringkeeper"] * (voters > 1), settings=f"enforceQuota=true\n{settings}")
    for count_limit, count_usage, bytes_limit, bytes_usage in quota_steps(made):
        for member in made.members:
            shows(member, quota_count_limit_per_namespace=count_limit, quota_count_usage_per_namespace=count_usage,
                  quota_bytes_limit_per_namespace=bytes_limit, quota_bytes_usage_per_namespace=bytes_usage)


def exceed_quotas(member):
    """Returns the expected counts of rejected writes."""
    with member.connect() as client:
        set_quotas(client)
        too_long = wire.SET_DATA, wire.set_data("/hard", bytes(71))
        assert keeper.call(client, wire.CREATE, wire.create("/app/b/deep/3")) == keeper.call(client, *too_long) == QUOTA_EXCEEDED
        assert keeper.multi(client, too_long) == [QUOTA_EXCEEDED]
        # A soft limit rejects nothing.
        client.set("/app/a", bytes(2000))
    return {"app": 1, "hard": 2}


def test_apache_has_the_expected_counts_of_writes_beyond_a_quota(ensemble):
    server = start_all(ensemble(["apache39"], start=False, jvm=["-Dzookeeper.enforceQuota=true"]))[1]
    assert exceed_quotas(server) == monitor(server)["quota_exceeded_error_per_namespace"]


@pytest.mark.parametrize("voters", [1, 3])
def test_writes_beyond_a_quota(make, voters):
    made = make(voters, settings="enforceQuota=true\n")
    # The leader checks the quotas for the clients of all members.
    judge, entry = (made.leader(), made.followers()[0]) if voters > 1 else (made[1], made[1])
    shows(judge, quota_exceeded_error_per_namespace=exceed_quotas(entry))
