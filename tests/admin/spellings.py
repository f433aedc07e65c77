"""The alerts, the dashboard and the recording rules work with both values of ringkeeper.countersEndWithTotal."""

import functools
import json
import re
import shutil
import tempfile
from pathlib import Path

from lib import servers
from monitoring import DASHBOARD, HERE, JMX_NAMES, RULES, TOTAL_NAMES, names_in, promtool
from rig import CERTIFICATES, STORES, ensemble, serving, until

ALERT_TESTS = HERE / "alerts_test.yaml"
# Prometheus adds these labels to a target's samples. `env` stands for a label of the operator's.
TARGET_LABELS = {"job", "instance", "namespace", "pod", "env"}
# Queries select on the values of these labels. The values of the others are data, such as paths and server ids.
FIXED_LABELS = {"kind", "quantile", "role"}
# Prometheus makes `up`. The other is a gauge that needs a KDC, and tests/interop/test_kerberos_servers.py scrapes it.
NOT_SCRAPED_HERE = {"up", "kerberos_renewals_failing"}


def parse(series):
    """The name, and the labels that a server provides. A label that holds data has the value None."""
    labels = re.findall(r'(\w+)="((?:[^"\\]|\\.)*)"', series)
    return re.match(r"\w+", series)[0], {(key, value if key in FIXED_LABELS else None) for key, value in labels if key not in TARGET_LABELS}


@functools.cache
def exported(ends_with_total):
    """The series of a real leader that has TLS, SASL, a key store that it cannot reload, and a few requests behind it."""
    with tempfile.TemporaryDirectory() as folder:
        store = Path(shutil.copy(CERTIFICATES / "server.pem", folder))
        config = (f"ringkeeper.countersEndWithTotal={str(ends_with_total).lower()}\nsslQuorum=true\nclient.portUnification=true\n"
                  f"{STORES.format('ssl.quorum.')}{STORES.format('ssl.').replace(str(CERTIFICATES / 'server.pem'), str(store))}"
                  "authProvider.1=org.apache.zookeeper.server.auth.SASLAuthenticationProvider\n"
                  f"java.security.auth.login.config={servers.REPOSITORY}/tests/logins/server.conf\n")
        with ensemble(2, config=config) as members:
            leader, _ = serving(members)
            store.write_text("no key")
            with leader.client() as client:
                client.create("/app")
                client.get("/app")
            until("the key store is reported", lambda: leader.scrape()["certificate_problems"])
            until("the tree is scanned", lambda: any(it.startswith("ringkeeper_znode_limit_ratio") for it in leader.scrape()))
            return [parse(series) for series in leader.scrape()]


def names(ends_with_total):
    return {name for name, _ in exported(ends_with_total)}


def other_spellings():
    """Each name that depends on the setting, with the name that the other value gives it."""
    plain = names(False) - names(True)
    assert {f"{name}_total" for name in plain} == names(True) - names(False) and plain
    return {name: f"{name}_total" for name in plain} | {f"{name}_total": name for name in plain}


def input_series(text):
    return re.findall(r"series: '(.*?)'", text)


def test_every_alert_fires_with_both_spellings():
    other, text = other_spellings(), ALERT_TESTS.read_text()
    alerts = set(re.findall(r"- alert: (\w+)", RULES.read_text()))
    firing = set(re.findall(r"alertname: (\w+)\n +eval_time: \w+\n +exp_alerts:\n +- exp_labels:", text))
    assert alerts == firing, f"no test expects these alerts to fire: {alerts - firing}"
    swapped = re.sub(r"(?<=series: ')\w+", lambda name: other.get(name[0], name[0]), text)
    assert swapped != text
    with tempfile.TemporaryDirectory() as folder:
        (copy := Path(folder, ALERT_TESTS.name)).write_text(re.sub(r"rule_files: .*", f"rule_files: ['{RULES}']", swapped))
        for file in ALERT_TESTS, copy:
            code, said = promtool("test", "rules", file)
            assert code == 0, said
    return f"{len(alerts)} alerts"


def test_a_real_server_exports_the_series_that_the_rules_are_tested_with():
    other = other_spellings()
    inputs = input_series(ALERT_TESTS.read_text() + "".join(file.read_text() for file in HERE.glob("*_names_test.yaml")))
    for ends_with_total in False, True:
        real = exported(ends_with_total)
        for name, labels in map(parse, inputs):
            spellings = name, other.get(name)
            assert name in NOT_SCRAPED_HERE or any(it in spellings and labels <= its_labels for it, its_labels in real), (name, labels)
    return f"{len(inputs)} series"


def test_the_rules_record_what_the_setting_renames():
    rules = dict(re.findall(r"record: (\w+), expr: '(\w+) ", TOTAL_NAMES.read_text()))
    # This counter has no sample before a quota has refused a write.
    assert rules.pop("quota_exceeded_error_per_namespace_total") == "quota_exceeded_error_per_namespace"
    assert "digest_mismatches_count_total" in rules and rules.items() <= other_spellings().items(), rules
    return f"{len(rules)} counters"


def test_every_query_names_both_spellings_of_its_counters():
    other, rules = other_spellings(), RULES.read_text() + JMX_NAMES.read_text()
    # An expression ends before the next line that is indented no deeper than its key.
    queries = [re.sub(r"^[|>]-?", "", it).strip() for it in re.findall(r"^ {8}expr: (.*(?:\n {9,}.*)*)", rules, re.M)]
    queries += re.findall(r", expr: (.*)\}$", rules, re.M)
    assert len(queries) == rules.count("expr:")
    queries += [target["expr"] for panel in json.loads(DASHBOARD.read_text())["panels"] for target in panel.get("targets", [])]
    recorded = set(re.findall(r"record: (\w+)", rules.replace("ringkeeper:", "ringkeeper_")))
    for query in queries:
        used = names_in(query.replace("ringkeeper:", "ringkeeper_").replace("\n", " ")) - recorded - NOT_SCRAPED_HERE
        assert "__name__" not in query and used <= names(False) | names(True), (used - names(False) - names(True), query)
        assert {other[name] for name in used & other.keys()} <= used, f"blind with one spelling: {query}"
    return f"{len(queries)} queries"
