"""Reads a server's metrics from `/metrics` and from `mntr`, and compares both with the manual and with expected values."""

import math
import re
from collections import defaultdict
from dataclasses import dataclass

from desk import http
from fixture import servers
from member import Failed, wait_for

MANUAL = (servers.REPOSITORY / "deploy/manual/reference/metrics.md").read_text()
ROWS = re.findall(r"^\| `(\w+)` \| (.*) \| (\w+) \|$", MANUAL, re.M)
KINDS = {name: kind for name, _, kind in ROWS}
ALWAYS_ZERO = {name for name, meaning, _ in ROWS if meaning.startswith("always 0")}
NOT_IN_MNTR = re.compile(r"ringkeeper_\w+|process_\w+|ack_latency|learner_handler_qp_size")
# The counters of each process at its last `reset`.
AT_RESET = {}


@dataclass(frozen=True)
class Between:
    """Equal to every number from `low` to `high`."""

    low: float
    high: float = math.inf

    def __eq__(self, number):
        return isinstance(number, float) and self.low <= number <= self.high


POSITIVE = Between(math.ulp(0))
ANY = Between(0)


@dataclass(frozen=True)
class Totals:
    """The value of a summary or a histogram."""

    count: float | Between
    sum: float | Between = ANY


# For times in whole milliseconds, whose sum is 0 on a fast machine.
OBSERVED = Totals(POSITIVE)


def exported_name(name, ends_with_total):
    return f"{name}_total" if ends_with_total and KINDS[name] == "counter" and not name.endswith("_total") else name


def is_nonzero(value):
    if isinstance(value, dict):
        return any(map(is_nonzero, value.values()))
    return (value.count if isinstance(value, Totals) else value) > 0


def value_of(kind, name, series):
    """`series`: {sample name: {label values: number}}. A metric with labels gives a dictionary, and one without samples gives None."""
    if kind in ("summary", "histogram"):
        values = {labels: Totals(count, series[f"{name}_sum"][labels]) for labels, count in series[f"{name}_count"].items()}
    else:
        values = series[name]
    return values.get("", values or None)


def scrape(member):
    """Every documented metric in `/metrics`. The values of a sample's labels are joined with spaces."""
    text = http(member, "/metrics")[1].decode()
    names = {name: exported_name(name, member.counters_end_with_total) for name in KINDS}
    documented = {(names[name], kind) for name, kind in KINDS.items()}
    assert set(re.findall(r"^# TYPE (\w+) (\w+)$", text, re.M)) - documented == set(), "exported, but not so in the manual"
    series = defaultdict(dict)
    for name, labels, number in re.findall(r"^(\w+)(\{.*\})? (\S+)$", text, re.M):
        series[name][" ".join(re.findall(r'="((?:[^"\\]|\\.)*)"', labels)).strip()] = float(number)
    before = AT_RESET.get(member.process.pid, {})
    return {name: minus(value_of(kind, names[name], series), before.get(name)) for name, kind in KINDS.items()}


def minus(value, before):
    if value is None or before is None:
        return value
    if isinstance(value, dict):
        return {labels: minus(it, before.get(labels)) for labels, it in value.items()}
    return Totals(value.count - before.count, value.sum - before.sum) if isinstance(value, Totals) else value - before


def reset(member):
    """Sends `srst`, which `/metrics` must ignore. From now on `scrape` counts from this moment, as `mntr` does."""
    AT_RESET.pop(member.process.pid, None)
    before = scrape(member)
    member.word("srst")
    assert scrape(member)["op_count_total"] >= before["op_count_total"]
    AT_RESET[member.process.pid] = {name: value for name, value in before.items() if KINDS[name] != "gauge"}


def monitor(member):
    """Every documented metric that belongs in `mntr`, in the form of `scrape`."""
    series = defaultdict(dict)
    by_namespace = "|".join(name for name in KINDS if name.endswith("_per_namespace"))
    for key, number in member.monitor().items():
        if re.fullmatch(r"-?[\d.]+(E-?\d+)?", number):
            total, rest = re.fullmatch(r"zk_(cnt_|sum_)?(.*)", key).groups()
            namespace, name = match.groups() if (match := re.fullmatch(f"(.+)_({by_namespace})", rest)) else ("", rest)
            series[name + {"cnt_": "_count", "sum_": "_sum", None: ""}[total]][namespace] = float(number)
    return {name: value_of(kind, name, series) for name, kind in KINDS.items() if not NOT_IN_MNTR.fullmatch(name)}


def has(member, **expected):
    """Waits until the member has these values, in `/metrics` and in `mntr`. The metrics that are always 0 are checked too."""
    expected |= {name: Totals(0, 0) if KINDS[name] == "summary" else 0 for name in ALWAYS_ZERO}
    assert expected.keys() <= KINDS.keys()
    wrong, found = [], {}

    def matches():
        wrong.clear()
        for read in monitor, scrape:
            found.update(values := read(member))
            wrong.extend(f"{read.__name__}: {name} is {values[name]}, not {value}"
                         for name, value in expected.items() if name in values and value != values[name])
        return not wrong

    try:
        wait_for("the expected metrics", matches, 10, 0.1)
    except Failed:
        raise Failed("\n".join([f"server {member}:", *wrong])) from None
    return found


def shows(member, **expected):
    """Like `has`, but no value may be zero. Only this function proves that the server feeds a metric."""
    found = has(member, **expected)
    assert [name for name in expected if not is_nonzero(found[name])] == []
