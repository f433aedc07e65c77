#!/usr/bin/env python3
"""Makes the manual's pictures of the console: every page, light and dark, of a real ensemble under a little load.

    tests/console/pictures.py [DIRECTORY]
"""

import contextlib
import io
import math
import random
import sys
import threading
import time
from pathlib import Path

from stage import Browser, button, ensemble, go, hand_to_apache, servers
from kazoo.exceptions import KazooException
from PIL import Image
from shop import SETTINGS, Shop

LOAD_SECONDS = 60


def trade(shop, closed):
    """Reads and orders that come in waves."""
    dice, orders = random.Random(1), []
    with contextlib.suppress(KazooException):
        while not closed.wait(0.1):
            wave = 1.3 + math.sin(time.monotonic() / 6)
            for zk in dice.choices(shop.clients, range(9, 0, -1), k=int(6 + 8 * wave)):
                zk.get_async(f"/config/{dice.choices(SETTINGS, (9, 3, 20, 14, 6, 1, 4, 2, 1))[0]}")
            if orders and dice.random() > wave / 2:
                shop.zk.delete(orders.pop(0))
            else:
                orders.append(shop.zk.create("/orders/o-", bytes(200), sequence=True, makepath=True))
                shop.zk.exists(orders[-1], lambda _: None)
            if dice.random() < 0.4:
                shop.zk.set("/config/rate-limits", b"%d" % dice.randrange(1000))


def take(page, directory, name):
    page.mouse.move(0, 0)
    page.evaluate("document.activeElement.blur()")
    for theme in ("light", "dark"):
        page.emulate_media(color_scheme=theme)
        page.wait_for_timeout(500)
        file = directory / f"{name}-{theme}.webp"
        Image.open(io.BytesIO(page.screenshot())).save(file, lossless=True)
        print(f"{file}: {file.stat().st_size // 1000} kB", flush=True)


def main():
    directory = Path(sys.argv[1]) if sys.argv[1:] else servers.REPOSITORY / "deploy/manual/pictures"
    directory.mkdir(exist_ok=True)
    with ensemble("ringkeeper.consoleName=Shop, staging\nringkeeper.slowRequestMs=20\n") as cluster, Browser() as browser:
        old = cluster.leader()
        old.kill()
        cluster.leader()
        old.launch()
        cluster.wait_serving()
        with contextlib.closing(Shop(cluster)) as shop:
            closed = threading.Event()
            threading.Thread(target=trade, args=[shop, closed], daemon=True).start()
            page = browser.open(cluster[1], "metrics")
            print(f"{LOAD_SECONDS} s of load for the plots", flush=True)
            page.wait_for_timeout(LOAD_SECONDS * 1000)
            for where in ("metrics", "ensemble", "locks", "clients", "tree/config/checkout"):
                take(go(page, where), directory, where.split("/")[0])
            button(go(page, "tree/config"), "Delete").click()
            page.wait_for_selector("dialog table")
            take(page, directory, "delete")
            go(page, "activity").wait_for_timeout(4000)
            take(page, directory, "activity")
            closed.set()
            cluster[3].kill()
            cluster.leader()
            go(page, "health").wait_for_selector("text=one more failure")
            page.get_by_label("Find a setting").fill("limit")
            take(page, directory, "health")
            hand_to_apache(cluster, cluster[3])
            go(page, "takeover").wait_for_selector("text=may be stopped now")
            take(page, directory, "takeover")
        assert not browser.faults, browser.faults


main()
