#!/usr/bin/env python3
"""What open browsers cost the clients: p99 of ten reads to a write at 128 x 1, without and with ten browsers, in turns.

    benches/scripts/console_cost.py [--rounds 9] [--seconds 10] [--replay]

The server has the first CPU and the load the second. The browsers have the others. With only two CPUs they would take the load's,
so use --replay there: it records what the ten browsers ask, closes them, and sends the same requests at the same times.
Also tells how long the first page takes.
"""

import argparse
import contextlib
import http.client
import json
import os
import subprocess
import sys
import threading
import time
from pathlib import Path
from statistics import median

sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "tests/console"))

from stage import PAGES, Browser, servers, standalone
from pairs import p99_change

SHOWN = (*PAGES[:7], "ensemble", "activity", "tree/zookeeper")
FIRST_PAGE = """new MutationObserver(() => { if (document.querySelector('.hero, body > pre')) window.shownAt ??= performance.now(); })
    .observe(document, { childList: true, subtree: true })"""


def shown_ms(browser, server, path):
    """From the navigation until the ensemble, or a text, is in the document: in a new browser with an empty cache, and once more."""
    with contextlib.closing(browser.chromium.new_page()) as page:
        page.add_init_script(FIRST_PAGE)
        for _ in range(2):
            page.goto(f"http://127.0.0.1:{server.admin}/{path}")
            page.wait_for_timeout(1000)
            yield page.evaluate("shownAt")


@contextlib.contextmanager
def browsing(browser, server):
    yield [browser.open(server, where) for where in SHOWN]
    browser.close_pages()


def record(browser, server, seconds):
    """For each browser its requests: seconds from the start, and target."""
    with browsing(browser, server) as pages:
        began, scripts = time.monotonic(), {page: [] for page in pages}
        for page in pages:
            page.on("request", lambda it: scripts[it.frame.page].append((time.monotonic() - began, "/" + it.url.split("/", 3)[3])))
        pages[0].wait_for_timeout(seconds * 1000)
    return list(scripts.values())


@contextlib.contextmanager
def replaying(scripts, server):
    def replay(script):
        link = http.client.HTTPConnection("127.0.0.1", server.admin)
        for at, target in script:
            time.sleep(max(0, began + at - time.monotonic()))
            link.request("GET", target)
            answer = link.getresponse()
            answer.read()
            statuses.append(answer.status)

    began, statuses = time.monotonic(), []
    threads = [threading.Thread(target=replay, args=[script]) for script in scripts]
    for thread in threads:
        thread.start()
    yield
    for thread in threads:
        thread.join()
    assert statuses and statuses == [200] * sum(map(len, scripts)), statuses


def p99_us(server, cpu, seconds):
    load = f"bench --server {server.where} --workload mixed -c 128 -k 1 --warmup 1s --duration {seconds}s --json --quiet"
    done = subprocess.run(["taskset", "-c", str(cpu), servers.ringkeeper_binary(), *load.split()], stdout=subprocess.PIPE, check=True)
    return json.loads(done.stdout)["all"]["p99_us"]


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--rounds", type=int, default=9)
    parser.add_argument("--seconds", type=int, default=10)
    parser.add_argument("--replay", action="store_true")
    args = parser.parse_args()
    cpus, none, ten = sorted(os.sched_getaffinity(0)), [], []
    os.sched_setaffinity(0, cpus[:1])
    server = standalone("maxClientCnxns=0\n")
    os.sched_setaffinity(0, cpus[2:] or cpus)
    with server, Browser() as browser:
        for what, path in ("first page", ""), ("a file of plain text", "assets/vendor/licences.txt"):
            new, again = map(median, zip(*[list(shown_ms(browser, server, path)) for _ in range(5)]))
            print(f"{what}: {new:.0f} ms in a new browser, {again:.0f} ms once more", flush=True)
        scripts = args.replay and record(browser, server, args.seconds + 2)
        for _ in range(args.rounds):
            # The server goes on sampling for some seconds after the last request.
            time.sleep(6)
            none.append(p99_us(server, cpus[1], args.seconds))
            with replaying(scripts, server) if args.replay else browsing(browser, server):
                ten.append(p99_us(server, cpus[1], args.seconds))
            print(f"p99 with none {none[-1]:.0f} us, with ten {ten[-1]:.0f} us", flush=True)
    print("ten browsers:", p99_change(none, ten))


main()
