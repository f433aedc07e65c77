"""A real Prometheus with the shipped alert rules, in which each minute takes a second."""

import json
import re
import subprocess
import urllib.request
from pathlib import Path

import servers

# Quantiles cover up to two minutes of the servers' time.
LAG_SECONDS = 150
MINUTES = {"m": 1, "h": 60, "d": 1440}
# These forecast or look back in seconds of the servers, whose clocks keep their pace.
UNSCALED = ("RingkeeperDiskFillsUp", "RingkeeperHistoryIsShort")


def hastened(rule):
    if rule.startswith(UNSCALED):
        return rule
    return re.sub(r"(for: |offset |\[)(\d+)([mhd])\b", lambda it: f"{it[1]}{max(2, int(it[2]) * MINUTES[it[3]])}s", rule)


def start(hosts):
    rules = (servers.REPOSITORY / "deploy/chart/files/alerts.yaml").read_text()
    Path("alerts.yaml").write_text("- alert: ".join(map(hastened, rules.split("- alert: "))))
    Path("prometheus.yaml").write_text(json.dumps({
        "global": {"scrape_interval": "1s", "evaluation_interval": "1s"},
        "rule_files": ["alerts.yaml"],
        "scrape_configs": [{"job_name": "ringkeeper", "static_configs": [{"targets": [f"{host}:7000" for host in hosts]}]}]}))
    with open("prometheus.log", "w") as log:
        subprocess.Popen(["prometheus", "--config.file=prometheus.yaml", "--storage.tsdb.path=prometheus",
                          "--web.listen-address=127.0.0.1:9090"], stdout=log, stderr=log)


def firing(host=None):
    """The names of the alerts, without their common prefix."""
    with urllib.request.urlopen("http://127.0.0.1:9090/api/v1/alerts", timeout=30) as answer:
        labels = [alert["labels"] for alert in json.load(answer)["data"]["alerts"] if alert["state"] == "firing"]
    return {it["alertname"].removeprefix("Ringkeeper") for it in labels if host is None or it.get("instance") == f"{host}:7000"}
