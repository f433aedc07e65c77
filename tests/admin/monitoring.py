"""Metrics, alerts and the dashboard, judged by Prometheus and promtool."""

import contextlib
import json
import re
import signal
import subprocess
import tempfile
import urllib.parse
from pathlib import Path

from lib import servers
from rig import PROVIDER, STORES, Server, ask, ensemble, serving, until

HERE = Path(__file__).resolve().parent
RULES = servers.REPOSITORY / "deploy/chart/files/alerts.yaml"
JMX_NAMES = RULES.with_name("jmx-names.yaml")
TOTAL_NAMES = RULES.with_name("total-names.yaml")
DASHBOARD = RULES.with_name("dashboard.json")
# tests/interop/test_kerberos_servers.py scrapes these.
ONLY_WITH_SASL = {"sasl_failed_logins_in_a_row", "sasl_failing_addresses", "kerberos_renewals_failing"}


def promtool(*arguments, text=None):
    done = subprocess.run(["promtool", *arguments], input=text, stdout=subprocess.PIPE, stderr=subprocess.STDOUT)
    return done.returncode, done.stdout.decode()


@contextlib.contextmanager
def prometheus(members):
    """Scrapes the members. Gives a function that asks its API."""
    port, = servers.unused_ports(1)
    job = {"job_name": "zk", "static_configs": [{"targets": [f"127.0.0.1:{member.metrics}" for member in members]}]}
    config = {"global": {"scrape_interval": "1s", "evaluation_interval": "1s"}, "rule_files": [*map(str, (RULES, JMX_NAMES, TOTAL_NAMES))],
              "scrape_configs": [job]}

    def api(path, **query):
        answer = ask(port, f"/api/v1/{path}?{urllib.parse.urlencode(query)}")
        assert answer.status == 200, (query, answer)
        return answer.json["data"]

    with tempfile.TemporaryDirectory() as folder:
        Path(folder, "config").write_text(json.dumps(config))
        process = subprocess.Popen(["prometheus", f"--config.file={folder}/config", f"--storage.tsdb.path={folder}/data", "--log.level=error",
                                    f"--web.listen-address=127.0.0.1:{port}"], preexec_fn=servers.die_with_parent)
        try:
            until("Prometheus is ready", lambda: ask(port, "/-/ready").status == 200)
            yield api
        finally:
            process.kill()
            process.wait()


def names_in(query):
    bare = re.sub(r"\{.*?\}|\".*?\"|\[.*?\]|\b(by|on|group_left) ?\(.*?\)", "", query)
    return set(re.findall(r"\b[a-z_]\w*\b(?! *\()", bare)) - {"and", "or", "offset", "group_left"}


def test_every_alert_has_a_page():
    code, said = promtool("check", "rules", "--lint-fatal", RULES)
    assert code == 0, said
    alerts = set(re.findall(r"- alert: (\w+)", RULES.read_text()))
    assert alerts == {page.stem for page in (servers.REPOSITORY / "deploy/manual/alerts").iterdir()}
    for alert in alerts:
        assert b"what to do" in subprocess.check_output([servers.ringkeeper_binary(), "help", alert]).lower()
    return f"{len(alerts)} alerts"


def test_the_recording_rules_pass_their_tests():
    for rules, tests in (JMX_NAMES, "jmx_names_test.yaml"), (TOTAL_NAMES, "total_names_test.yaml"):
        for arguments in ("check", "rules", "--lint-fatal", rules), ("test", "rules", HERE / tests):
            code, said = promtool(*arguments)
            assert code == 0, said


def test_counters_have_the_names_of_either_release():
    for setting, ending in ("false", ""), ("true", "_total"):
        with Server(f"ringkeeper.countersEndWithTotal={setting}\n") as server, server.client() as client:
            client.create('/a"b\\c', b"12345")
            found = server.scrape()
            assert found[f"op_count_create{ending}"] == 1 and "op_count_total" in found and found["znode_count"] == 6
            assert found[r'write_per_namespace_sum{key="a\"b\\c"}'] == 11
            # promtool dislikes the style of ZooKeeper's names, and must find nothing else.
            style = 'abbreviated units|should not have "_count" suffix' + ("" if ending else '|should have "_total" suffix')
            code, said = promtool("check", "metrics", text=server.ask("/metrics").body)
            faults = [line for line in said.splitlines() if line.startswith("ringkeeper_") or not re.search(style, line)]
            assert code == 3 and not faults, faults


def test_prometheus_and_probes_follow_three_members_into_a_lost_quorum():
    secure = f"sslQuorum=true\nclient.portUnification=true\n{STORES.format('ssl.')}{STORES.format('ssl.quorum.')}"
    with ensemble(3, config=f"{PROVIDER}metricsProvider.httpPort={{metrics}}\n{secure}") as members, prometheus(members) as api:
        leader, one, other = serving(members)
        values = lambda query: sorted(float(it["value"][1]) for it in api("query", query=query)["result"])
        alerts = lambda: {it["labels"]["alertname"] for it in api("alerts")["alerts"]} - {"RingkeeperSlowDisk"}
        probes = lambda member: [ask(member.metrics, path).status for path in ("/livez", "/readyz", "/ready")]
        with one.client() as client:
            client.create("/app", b"data")
            client.get("/app")
        until("all three are scraped", lambda: values("znode_count") == [6, 6, 6])
        assert values("ringkeeper_is_leader") == [0, 0, 1] and values("synced_followers") == [2]
        for name in re.findall(r"record: (zookeeper_\w+)", JMX_NAMES.read_text()):
            until(f"each member has {name}", lambda: len(values(name)) == 3)
        until("each member has the name of 3.10 once", lambda: len(values("rate(looking_count_total[1m])")) == 3)
        panels = [panel for panel in json.loads(DASHBOARD.read_text())["panels"] if panel["type"] != "row"]
        assert all(panel["description"] for panel in panels) and len({panel["title"] for panel in panels}) == len(panels)
        queries = [target["expr"] for panel in panels for target in panel["targets"]]
        filled = lambda query: query.replace("$job", "zk").replace("$namespace", ".*").replace("$__rate_interval", "1m")
        for query in queries:
            until(query, lambda: values(filled(query)))
        leads, is_at_risk = map(filled, queries[:2])
        named = lambda: [it["metric"].get("instance", it["metric"]["id"]) for it in api("query", query=leads)["result"]]
        until("the dashboard names the leader", lambda: named() == [f"127.0.0.1:{leader.metrics}"] and values(is_at_risk) == [0])
        rules = api("rules")["groups"][0]["rules"]
        own = set().union(*map(names_in, queries + [rule["query"] for rule in rules]))
        foreign = set(re.sub("#.*", "", (HERE / "foreign_names.txt").read_text()).split())
        exported = set(api("label/__name__/values"))
        # spellings.py compares the names that end with _total with a server that exports them.
        missing = (own - {f"{name}_total" for name in exported} | foreign) - exported - ONLY_WITH_SASL
        assert all(name.startswith("jvm_") for name in missing) and all(rule["health"] == "ok" for rule in rules), (missing, rules)

        until("no alert is pending", lambda: not alerts())
        assert [probes(member) for member in members] == [[200] * 3] * 3
        assert one.ask("/ready").json == {"status": "ok", "details": {"role": "follower", "hasLeader": True}}
        one.kill(signal.SIGKILL)
        until("the quorum is at risk", lambda: alerts() == {"RingkeeperMemberDown", "RingkeeperQuorumAtRisk", "RingkeeperVoterMissing"})
        leader.kill(signal.SIGKILL)
        until("there is no leader", lambda: alerts() == {"RingkeeperMemberDown", "RingkeeperNoLeader"})
        until("the dashboard says so", lambda: named() == ["none"] and values(is_at_risk) == [1])
        assert probes(other) == [200, 503, 503] and "looks for a leader" in other.ask("/readyz").json["reason"]
        one.launch()
        until("the survivor is ready again", lambda: probes(other) == [200] * 3)
    return f"{len(queries)} queries, {len(own)} own names, {len(foreign)} foreign ones of which {len(missing)} are the JVM's"
