"""Where a running server's threads are, the metrics of its executors, and `tune` on this host."""

import os
import re
import subprocess
import urllib.request

import pytest
from fixture import servers
from member import wait_for

FIRST, LAST = min(os.sched_getaffinity(0)), max(os.sched_getaffinity(0))


def threads(server):
    """The workers that the kernel starts for a ring are left out."""
    return [(name, cpus) for name, cpus, _ in server.threads().values() if not name.startswith("iou-")]


def test_every_thread_of_a_member_has_its_cpus(ensemble):
    cpus = {"replicationCpu": FIRST, "shardCpus": FIRST, "journalCpus": FIRST, "backgroundCpus": LAST}
    three = ensemble(3, settings="".join(f"ringkeeper.{key}={cpu}\n" for key, cpu in cpus.items()))
    with three.leader().connect() as client:
        client.create("/written")
    found = threads(three.leader())
    assert dict(found).keys() >= {"log", "journal"}
    assert found == [(name, {FIRST if re.match(r"replica|journal$", name) else LAST}) for name, _ in found]


def test_each_executor_shows_its_work(ensemble):
    port, = servers.unused_ports(1)
    settings = f"admin.enableServer=true\nadmin.serverPort={port}\nringkeeper.shards=2\n"
    server = ensemble(1, settings=settings)[1]

    def scrape(name):
        with urllib.request.urlopen(f"http://127.0.0.1:{port}/metrics") as answer:
            rows = re.findall(rf'^ringkeeper_executor_{name}{{executor=".*(shard\d)"}} (.*)', answer.read().decode(), re.M)
        return [float(value) for _, value in sorted(rows)]

    with server.connect() as one, server.connect() as other:
        for client in [one, other] * 50:
            client.set("/", b"x")
        wait_for("the batches are counted", lambda: scrape("mailbox_wait_seconds_count")[1] >= 50, 30)
        wait_for("the connections are counted", lambda: sum(scrape("connections")) == 2, 30)
        assert scrape("busy_seconds_total")[1] > 0 and scrape("mailbox_wait_seconds_sum")[1] > 0
        assert scrape("turn_seconds_count")[1] >= 50
    wait_for("they are gone", lambda: scrape("connections") == [0, 0], 30)


def test_tune_changes_nothing_and_a_server_starts_with_its_lines(ensemble, ringkeeper):
    server = ensemble(1, start=False)[1]
    server.data_log = server.data / "not/yet"
    cfg = server.write_configuration()
    before = sorted(server.directory.rglob("*"))
    server.settings = ringkeeper("tune", cfg)
    assert sorted(server.directory.rglob("*")) == before and re.search(r"an fsync takes [\d.]+ ms", server.settings)
    server.data_log = None
    wait_for("it serves", server.launch().serves, 60)
    again = ringkeeper("tune", cfg)
    assert "\nringkeeper." not in again and "No setting in zoo.cfg needs to change" in again


@pytest.mark.system
@pytest.mark.parametrize("setting", ["dataLogDir={}", "audit.enable=true\nringkeeper.auditFile={}/audit.log"])
def test_a_directory_that_the_unit_keeps_read_only_is_not_blamed_on_the_disk(ensemble, tmp_path, setting):
    if subprocess.run(["unshare", "--mount", "true"], capture_output=True).returncode != 0:
        pytest.skip("this machine allows no namespace for mounts")
    server = ensemble(1, start=False, settings=setting.format(tmp_path) + "\n")[1]
    for mount, blamed, spared in (f"--bind -o ro {tmp_path}", f"ReadWritePaths={tmp_path} ", "remount"), \
                                 ("-t tmpfs -o ro none", "remount it writable", "ReadWritePaths"):
        # As ProtectSystem=strict does, the first mount makes only this process's view read-only.
        inside = ["unshare", "--mount", "sh", "-ec", f'mount {mount} {tmp_path}; exec env INVOCATION_ID=1 "$@"', "-"]
        assert server.launch(before=inside).process.wait(60) != 0
        assert blamed in server.words and spared not in server.words


def test_tune_names_what_it_cannot_use(tmp_path):
    (cfg := tmp_path / "zoo.cfg").write_text("clientPort=2181\ndataDir=/proc/none\n")
    for words, code, said in [([cfg], 1, "cannot measure fsyncs in /proc"), ([tmp_path / "none"], 2, "none"),
                              ([cfg, "--interface", "../x"], 1, 'no interface "../x"')]:
        done = subprocess.run([servers.ringkeeper_binary(), "tune", *words], capture_output=True, text=True)
        assert done.returncode == code and said in done.stderr, done


def test_only_a_tune_that_measures_reads_the_variables_of_a_login():
    variables = os.environ | {"RINGKEEPER_LOGIN": "?"}
    for words, code in ([], 0), (["--measure"], 2):
        done = subprocess.run([servers.ringkeeper_binary(), "tune", *words], capture_output=True, env=variables)
        assert done.returncode == code, done


def test_a_thread_that_has_lost_its_cpu_gets_it_back(ensemble):
    server = ensemble(1, settings=f"ringkeeper.pin=true\nringkeeper.replicationCpu={LAST}\n")[1]
    replica = next(number for number, (name, *_) in server.threads().items() if name.startswith("replica"))
    os.sched_setaffinity(replica, {FIRST, LAST})
    wait_for("it is bound again", lambda: os.sched_getaffinity(replica) == {LAST}, 20)
