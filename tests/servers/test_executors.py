"""Which executors a write wakes, and which pages they get."""

import re
import time
from pathlib import Path

SHARDS, WRITES, TICKS_A_SECOND = 8, 400, 20


def sleeps(server):
    shards = [status for name, _, status in server.threads().values() if name.startswith("shard")]
    return sum(int(re.search(r"\nvoluntary\S+\s+(\d+)", status)[1]) for status in shards)


def test_idle_shards_sleep_through_a_write_and_show_it_at_once(ensemble):
    server = ensemble(1, settings=f"ringkeeper.shards={SHARDS}\nringkeeper.pin=false\n")[1]
    with server.connect() as writer, server.connect() as reader:
        began, before = time.monotonic(), sleeps(server)
        for number in range(WRITES):
            writer.create(f"/{number}")
            assert reader.exists(f"/{number}")
        wakes = sleeps(server) - before - (time.monotonic() - began) * TICKS_A_SECOND * SHARDS
    assert wakes < 5 * WRITES  # Two requests and one answer; the other shards would add seven.


def test_the_heap_may_have_huge_pages_or_the_log_says_why_not(ensemble):
    server = ensemble(1, settings="ringkeeper.hugePages=true\n")[1]
    mappings = Path(f"/proc/{server.process.pid}/smaps").read_text()
    is_eligible = re.search(r"(?s)\[heap\].*?THPeligible:\s+(\d)", mappings)[1] == "1"
    assert is_eligible != ("RK1306" in server.words)
