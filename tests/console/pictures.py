#!/usr/bin/env python3
"""Makes the manual's pictures of the console: every page, light and dark, of a real ensemble under a little load.

    tests/console/pictures.py [DIRECTORY]
"""

import contextlib
import io
import json
import math
import random
import sys
import threading
import time
from pathlib import Path

from stage import SUPER, Browser, button, ensemble, go, hand_to_apache, servers
from kazoo.exceptions import KazooException
from PIL import Image
from shop import CHECKOUT, SETTINGS, Shop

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
    page.wait_for_selector("main:not(:has(.loading))")
    page.mouse.move(0, 0)
    page.evaluate("document.activeElement.blur()")
    for theme in ("light", "dark"):
        page.emulate_media(color_scheme=theme)
        page.wait_for_timeout(500)
        file = directory / f"{name}-{theme}.webp"
        Image.open(io.BytesIO(page.screenshot())).save(file, lossless=True)
        print(f"{file}: {file.stat().st_size // 1000} kB", flush=True)


def both(page, size):
    """The page in light and in dark."""
    page.set_viewport_size(dict(zip(("width", "height"), size)))
    for theme in ("light", "dark"):
        page.emulate_media(color_scheme=theme)
        page.wait_for_timeout(500)
        yield Image.open(io.BytesIO(page.screenshot()))


def day(page, text):
    """The ensemble, once the status says `text`: light and dark on a desk, and on a phone."""
    go(page, "ensemble").wait_for_selector(f".strip :text('{text}')")
    page.wait_for_timeout(3000)
    phones = list(both(page, (390, 800)))
    return [*both(page, (1280, 800)), *phones]


def side_by_side(days, file):
    gap = 40
    sheet = Image.new("RGB", (len(days) * (1280 + gap) - gap, 3 * (800 + gap) - gap), "#808080")
    for column, pictures in enumerate(days):
        for picture, (x, row) in zip(pictures, [(0, 0), (0, 1), (230, 2), (660, 2)]):
            sheet.paste(picture, (column * (1280 + gap) + x, row * (800 + gap)))
    sheet.reduce(2).save(file, quality=85)


def main():
    directory = Path(sys.argv[1]) if sys.argv[1:] else servers.REPOSITORY / "deploy/manual/pictures"
    directory.mkdir(exist_ok=True)
    with ensemble(f"{SUPER}ringkeeper.consoleName=Shop, staging\nringkeeper.slowRequestMs=20\n") as cluster, Browser() as browser:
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
            for where in ("metrics", "ensemble", "locks", "clients", f"session/{shop.clients[2].session}", "member/2", "tree/config/checkout"):
                take(go(page, where), directory, where.split("/")[0])
            button(go(page, "tree/config"), "Delete").click()
            page.wait_for_selector("dialog table")
            take(page, directory, "delete")
            go(page, "activity").wait_for_timeout(4000)
            take(page, directory, "activity")
            closed.set()
            shop.clients[3].set("/config/checkout", json.dumps(CHECKOUT | {"express": False}).encode())
            shop.clients[8].delete("/config/regions", recursive=True)
            take(go(page, "history/config/regions"), directory, "history")
            button(go(page, "history/config/checkout").locator("tr", has_text="setData"), "Undo").click()
            page.wait_for_selector("dialog ins")
            take(page, directory, "undo")
            days = [day(page, "3 of 3")]
            cluster[3].kill()
            cluster.leader()
            days.append(day(page, "is down"))
            go(page, "health").wait_for_selector("text=one more failure")
            take(page, directory, "health")
            hand_to_apache(cluster, cluster[3])
            go(page, "takeover").wait_for_selector("text=may be stopped now")
            take(page, directory, "takeover")
        cluster[2].kill()
        cluster[3].kill()
        side_by_side([*days, day(page, "No quorum")], directory / "days.webp")
        assert not browser.faults, browser.faults


main()
