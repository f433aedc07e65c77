"""Stories of somebody who looks."""

import gzip
import re
from urllib.parse import quote

from stage import PAGES, api, button, client, expect, go, hand_to_apache, servers, standalone
from kazoo.security import OPEN_ACL_UNSAFE, make_digest_acl
from member import wait_for
from shop import queue_up

HOSTILE = "<img src=x onerror=alert(1)>"


def strip(page):
    return page.get_by_role("region", name="Status")


def traces(cluster):
    """What looking must not change."""
    keys = ("watch_count", "global_sessions", "local_sessions", "connection_request_count")
    told = [member.word("mntr", 30) + member.word("srvr", 30) for member in cluster.members]
    return [[re.search(rf"^{key}\s(.*)", text, re.M)[1] for key in (*(f"zk_{key}" for key in keys), "Zxid:")] for text in told]


def browse(page, dwell_ms=0):
    for where in (*PAGES, "member/2", "tree/config/checkout"):
        go(page, where).wait_for_timeout(dwell_ms)
    button(page, "Watchers").click()
    expect(page.locator(".znode tbody tr")).to_have_count(7)
    button(page, "Delete").click()
    expect(page.locator("dialog")).to_contain_text("7 watching sessions")
    page.keyboard.press("Escape")
    search(page, "WALLET", "Values")
    expect(page.locator("td a")).to_have_text(["/config/checkout"])


def search(page, text, where):
    page.get_by_label("Search, or go").fill(text)
    button(page, where).click()
    button(page, "Search").click()


def looking_leaves_no_watch_session_or_zxid(shop, browser):
    shop.cluster.settle()
    before = traces(shop.cluster)
    browse(browser.open(shop.cluster[1], "ensemble"))
    assert traces(shop.cluster) == before


def locks_of_curator_and_kazoo_have_their_holders(shop, browser):
    page = browser.open(shop.cluster[1], "locks")
    for path, kind, session, host in [("/locks/schema-migration", "Curator lock", shop.curator_session, "127.0.0.1"),
                                      ("/locks/price-list", "Curator lock", shop.curator_session, "127.0.0.1"),
                                      ("/services/scheduler", "Curator election", shop.curator_session, "127.0.0.1"),
                                      ("/locks/invoice-run", "kazoo lock", shop.clients[2].session, "127.0.1.13")]:
        recipe = page.locator(".recipe", has_text=path)
        expect(recipe).to_contain_text(kind)
        expect(recipe.locator(".holder a")).to_have_text([session])
        expect(recipe.locator(".holder")).to_contain_text([host])
    expect(recipe.locator(".waiter a")).to_have_text([shop.clients[3].session, shop.clients[8].session])
    expect(page.locator(".notice")).to_have_count(0)
    for _ in range(5):
        shop.zk.create("/registry/instance-", ephemeral=True, sequence=True, makepath=True)
    expect(page.locator(".recipe").last).to_contain_text(re.compile("/registry.*5 members"))
    queue_up(shop.clients[2], "/locks/reindex", "one")
    queue_up(shop.clients[4], "/locks/invoice-run", "other")
    expect(page.locator(".notice")).to_contain_text(f"{shop.clients[2].session} holds /locks/invoice-run and waits for /locks/reindex")


def session_ids_and_numbers_above_2_to_the_53_are_right(shop, browser):
    zk = next(zk for zk in shop.clients if int(float(zk.client_id[0])) != zk.client_id[0])
    zk.create("/owned", ephemeral=True)
    page = browser.open(shop.cluster[1], "tree/owned")
    page.get_by_role("link", name=zk.session).click()
    expect(page.locator("h1")).to_have_text(f"Session {zk.session}")
    expect(page.get_by_role("group", name="Ephemerals")).to_contain_text("/owned")
    expect(go(page, "tree/config/checkout").locator(".value")).to_contain_text('"merchant": 9007199254740993')


def values_are_shown_as_what_they_are(shop, browser):
    shop.zk.create("/bomb", gzip.compress(bytes(20_000_000)))
    page = browser.open(shop.cluster[1], "tree/config/catalogue.gz")
    expect(page.locator(".value.json")).to_contain_text('"packed": "in gzip"')
    expect(go(page, "tree/bomb").locator(".znode")).to_contain_text("holds more than 4 MB")
    expect(page.locator(".value")).to_contain_text("000000  1f 8b 08")


def encoded_names_and_xml_are_readable_and_a_phone_shows_the_children_first(_, browser):
    with standalone() as server:
        zk = client(server)
        urls = [f"dubbo://10.0.0.{n}:20880/com.example.Orders?side=provider" for n in (1, 2)]
        for name in (*(quote(url, safe="") for url in urls), "100%", "a%0Ab"):
            zk.create(f"/providers/{name}", makepath=True)
        zk.create("/xml", b'<?xml version="1.0"?><a b="1>2"><!-- <c> --><d> 9 </d> <f> </f><e/><img src="x" onerror="alert(1)"></img></a>')
        zk.create("/crossed", b"<a><b></a></b>")
        zk.create("/broken", b"<a><b></a>" + b"<!--x>" * 15_000)
        page = browser.open(server, "tree/providers")
        expect(page.locator(".list .name")).to_have_text(["100%", "a%0Ab", *urls])
        expect(page.locator(".list .decoded")).to_have_count(2)
        for text in "10.0.0.2:20880", "10.0.0.2%3A20880":
            page.get_by_label("Filter the children").fill(text)
            expect(page.locator(".list .name")).to_have_text([urls[1]])
            assert len(api(server, "search", path="/providers", text=text)[1]["found"]) == 1
        page.set_viewport_size({"width": 390, "height": 800})
        assert page.locator(".children").bounding_box()["y"] < page.locator(".znode").bounding_box()["y"]
        page.get_by_role("option", name=urls[1]).click()
        expect(page.locator(".decoded-name")).to_have_text(urls[1])
        assert page.locator(".znode").bounding_box()["y"] < page.locator(".children").bounding_box()["y"]
        assert go(page, "tree/xml").locator(".value.xml").inner_text().splitlines() == [
            '<?xml version="1.0"?>', '<a b="1>2">', "  <!-- <c> -->", "  <d> 9 </d>", "  <f> </f>", "  <e/>",
            '  <img src="x" onerror="alert(1)"></img>', "</a>"]
        assert page.locator("main img").count() == 0
        expect(go(page, "tree/crossed").locator(".value.text")).to_have_text("<a><b></a></b>")
        expect(go(page, "tree/broken").locator(".value.text")).to_contain_text("<a><b></a>")
        zk.stop()


def a_hostile_name_stays_text_in_every_place(shop, browser):
    zk, path = client(shop.cluster[1], login=f"{HOSTILE}:x"), f"/{HOSTILE}"
    zk.create(path, f'{{"{HOSTILE}": "{HOSTILE}"}}'.encode(), acl=[make_digest_acl(HOSTILE, "x", all=True), *OPEN_ACL_UNSAFE])
    zk.create(f"{path}/#?%2e\u202egpj.exe", b"reached")
    queue_up(zk, path, HOSTILE)
    page = browser.open(shop.cluster[1], "activity")

    def is_text(*places):
        for place in places:
            expect(page.locator(place, has_text=HOSTILE).first).to_be_visible()
        assert page.locator("main img").count() == 0

    def is_busy():
        zk.set(path, zk.get(path)[0])
        return page.locator(".card", has_text=HOSTILE).count() == 3

    wait_for("changes, hot paths and slow requests show it", is_busy, 40)
    is_text()
    for where, *places in [("locks", ".path", ".holder"), ("clients", "td"), (f"session/{zk.session}", ".facts", "td"),
                           (f"tree{path}/absent", ".notice"), ("tree", ".list"),
                           (f"tree{path}", ".crumbs", ".znode h2", ".key", ".string")]:
        go(page, where)
        is_text(*places)
    for name, place in [("Text", ".value"), ("Edit", "dialog"), ("New child", "dialog"), ("Delete", "dialog"), ("ACL", "td"),
                        ("Edit ACL", "dialog")]:
        button(page, name).click()
        is_text(place)
        page.keyboard.press("Escape")
    page.get_by_role("option", name="#?%2e\\u{202e}gpj.exe").click()
    expect(page.locator(".value")).to_have_text("reached")
    expect(go(page, "tree").locator(".list")).to_contain_text("zookeeper")
    search(page, "onerror", "Names")
    is_text("td a", "td span")
    shop.clients.append(zk)


def three_hundred_thousand_children(_, browser):
    with standalone() as server:
        zk = client(server)
        zk.create("/big")
        for first in range(100):
            many = zk.transaction()
            for number in range(first, 300_000, 100):
                many.create(f"/big/n{number:06}")
            many.commit()
        page = browser.open(server, "tree/big")
        rows = page.get_by_role("option")
        expect(page.locator(".children h2")).to_have_text("300,000 children")
        expect(rows.first).to_contain_text("n000000")
        page.keyboard.press("End")
        expect(page.get_by_role("option", name="n299999")).to_be_in_viewport(ratio=0.9)
        page.locator(".list").evaluate("list => list.scrollTop = (list.scrollHeight - list.clientHeight) / 2")
        expect(page.get_by_role("option", name="n150000")).to_be_in_viewport()
        assert rows.count() < 40
        for change, total in (zk.create, "300,120 children"), (zk.delete, "300,000 children"):
            for number in range(120):
                change(f"/big/a{number}")
            expect(page.locator(".children h2")).to_have_text(total)
            expect(page.get_by_role("option", name="n150000")).to_be_in_viewport()
        page.get_by_label("Filter the children").fill("n12345")
        expect(rows.locator(".name")).to_have_text([f"n12345{digit}" for digit in range(10)])
        zk.delete("/big/n123450")
        expect(rows).to_have_count(9)
        for reverse, first, total in ("false", "n123451", 176_549), ("true", "n123449", 123_450):
            told = api(server, "children", path="/big", after="n123450", reverse=reverse)[1]
            assert (told["rows"][0]["name"], told["total"]) == (first, total)
        search(page, "n299999", "Names")
        expect(page.get_by_role("status")).to_have_text("Searched 299,999 znodes")
        expect(page.locator("td a")).to_have_text(["/big/n299999"])
        assert "rm -r" in api(server, "effect", path="/big")[1]["error"]
        zk.stop()


def judge_access(page):
    """axe, light on a desk and dark on a phone; and nothing is wider than the screen, nor a table wider than its card."""
    if not page.evaluate("'axe' in window"):
        page.evaluate((servers.CACHE / "axe/axe.min.js").read_text())
    for theme, width in ("dark", 360), ("light", 1280):
        page.emulate_media(color_scheme=theme)
        page.set_viewport_size({"width": width, "height": 800})
        page.wait_for_selector(f"[data-theme={theme}]")
        found = page.evaluate("""async () => (await axe.run({ resultTypes: ['violations'] })).violations
            .map(it => [it.id, it.nodes[0].html, it.nodes[0].failureSummary])""")
        assert not found, (page.url, theme, found)
        assert page.evaluate("document.documentElement.scrollWidth") <= width, (page.url, width)
        if width == 360:
            cut = page.evaluate("[...document.querySelectorAll('.card .scroll')].filter(it => it.scrollWidth > it.clientWidth).map(it => it.ariaLabel)")
            assert not cut or "#/manual" in page.url, (page.url, cut)


def axe_finds_nothing_and_360_pixels_are_enough(shop, browser):
    page = browser.open(shop.cluster[1], "ensemble")
    for where in PAGES[:-1]:
        judge_access(go(page, where.replace("tree", "tree/config/checkout")))
    go(page, "tree/config")
    for name in ("Edit", "Delete", "ACL", "Edit ACL", "Log in"):
        button(page, name).click()
        expect(page.locator(".loading")).to_have_count(0)
        judge_access(page)
        page.keyboard.press("Escape")


def a_killed_leader_appears_in_the_timeline(shop, browser):
    old, witness = shop.cluster.leader(), shop.cluster.followers()[0]
    page = browser.open(witness, "ensemble")
    expect(page.locator("td .status")).to_have_text(["Yes"] * 3)
    expect(strip(page)).to_have_attribute("data-tone", "good")
    old.kill()
    expect(page.locator(".timeline")).to_contain_text(f"Member {shop.cluster.leader().sid} took over from member {old.sid}")
    expect(page.locator(".timeline")).to_contain_text("the connection to the leader is gone")
    expect(strip(page)).to_contain_text(re.compile(f"Member {old.sid} is down.*One more failure stops all writes"))
    expect(strip(page)).to_have_attribute("data-tone", "warning")
    expect(page.locator(".timeline strong")).to_contain_text([f"took over from member {old.sid}", f"Member {old.sid} went down"])
    expect(page.locator("td .status", has_text="Yes")).to_have_count(0)
    expect(page.locator("td .status", has_text="No")).to_have_count(2)
    expect(go(page, "health").locator(".notice", has_text="Quorum")).to_contain_text("one more failure")
    expect(page.locator(".alarms")).to_have_text(re.compile("^[2-9]$"))
    page.locator(".notice", has_text="Members:").get_by_role("link").click()
    expect(page.locator("h1")).to_have_text("RingkeeperMemberDown")
    expect(go(page, "clients").locator(".notice")).to_contain_text(f"The clients of member {old.sid} are missing")


def take_over_is_offered_while_apache_is_a_member(shop, browser):
    member = min(shop.cluster.members, key=lambda it: it.running)
    page = browser.open(next(it for it in shop.cluster.members if it is not member), "ensemble")
    expect(page.get_by_role("link", name="Take over")).to_have_count(0)
    hand_to_apache(shop.cluster, member)
    page.get_by_role("link", name="Take over").click()
    expect(page.locator("main")).to_contain_text("2 of 3 members run ringkeeper")
    expect(page.locator("main")).to_contain_text(f"Member {member.sid} may be stopped now")
    judge_access(page)
    member.kill()
    expect(page.locator("main")).to_contain_text(f"Wait for member {member.sid}")
    shop.cluster.replace(member, "ringkeeper", "convert")
    expect(page.locator("main")).to_contain_text("3 of 3 members run ringkeeper")


def a_member_without_a_quorum_says_so_and_writes_nothing(shop, browser):
    shop.cluster[2].kill()
    shop.cluster[3].kill()
    page = browser.open(shop.cluster[1], "ensemble")
    expect(page.locator(".timeline")).to_contain_text("Member 1 has had no quorum")
    expect(go(page, "tree").get_by_role("status")).to_contain_text("may be out of date")
    button(page, "Edit").click()
    button(page, "Save").click()
    expect(page.get_by_role("alert")).to_contain_text("nothing was changed")
    expect(go(page, "health").get_by_role("alert")).to_contain_text("looks for a leader")
    expect(strip(page)).to_contain_text(re.compile("No quorum: reads and writes have stopped.*1 of 3 voters.*Start members 2 and 3"))
    expect(page).to_have_title(re.compile("^No quorum"))
    expect(go(page, "ensemble").locator("tr", has_text="looking")).to_contain_text("0x")
    judge_access(page)
    shop.cluster[1].kill()
    expect(strip(page)).to_contain_text("This server does not answer")
    judge_access(page)
