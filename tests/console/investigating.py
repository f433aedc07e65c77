"""Stories of somebody who wants to know what has happened, and to mend it."""

import http.client
import json
import re
import subprocess
import tempfile

from stage import SUPER, api, button, client, ensemble, expect, go, servers, standalone

# isort: split
from changing import saved
from kazoo.security import CREATOR_ALL_ACL, READ_ACL_UNSAFE, make_acl
from looking import HOSTILE, judge_access, strip
from member import wait_for
from outages import kill
from shop import queue_up

STAGES = ("queue", "judge", "disk", "quorum", "apply", "send")


def log_in(page, login):
    button(page, "Log in").click()
    for label, text in zip(("User", "Password"), login.split(":"), strict=True):
        page.get_by_label(label, exact=True).fill(text)
    saved(page, "Log in")


def somebody_deleted_a_znode(shop, browser):
    zk, culprit = shop.zk, client(shop.cluster[2], "127.0.1.77", "deploy:pw")
    zk.create("/app/config", b'{"pool": 10, "host": "db1"}', makepath=True)
    zk.create("/app/config/key", b"for the owner", acl=CREATOR_ALL_ACL + READ_ACL_UNSAFE)
    zk.set("/app/config", b'{"pool": 20, "host": "db1"}')
    acl = zk.get_acls("/app/config/key")[0]
    culprit.sync("/")
    culprit.delete("/app/config", recursive=True)
    culprit.stop()

    page = browser.open(shop.cluster[3], "tree/app/config")
    log_in(page, "checkout:secret")
    page.get_by_role("link", name="See who did it").click()
    who = rf"deploy \(claimed\) from 127.0.1.77.*{culprit.session}"
    expect(page.locator(".deleted")).to_contain_text(re.compile(f"/app/config was deleted.*{who}"))
    expect(page.locator("td .badge")).to_have_text(["delete", "delete", "setData", "create", "create"])
    judge_access(page)
    button(page.locator("tr", has_text="setData"), "Difference").click()
    expect(page.locator("dialog del")).to_have_text(['-   "pool": 10,'])
    expect(page.locator("dialog ins")).to_have_text(['+   "pool": 20,'])
    page.keyboard.press("Escape")

    button(page, "Bring it back").click()
    dialog = page.locator("dialog")
    expect(dialog.locator("summary")).to_have_text(["/app/config comes back", "/app/config/key comes back"])
    expect(dialog).to_contain_text("+ for the owner")
    judge_access(page)
    # The plan that was shown is no longer the one that would be carried out.
    zk.create("/app/config", b"in a hurry")
    button(dialog, "Undo").click()
    expect(dialog.get_by_role("alert")).to_be_visible()
    expect(dialog).to_contain_text("/app/config is left out: it was written since")
    expect(dialog).to_contain_text("--overwrite=/app/config")
    dialog.get_by_label("Overwrite what was written since").check()
    expect(dialog).to_contain_text("- in a hurry")
    assert zk.get("/app/config")[0] == b"in a hurry"
    saved(page, "Undo")
    expect(page.locator(".value")).to_contain_text('"pool": 20')
    zk.sync("/")
    assert zk.get("/app/config/key")[0] == b"for the owner" and zk.get_acls("/app/config/key")[0] == acl
    expect(go(page, "activity").locator(".who", has_text="127.0.1.77").first).to_contain_text("deploy")


def the_accident_is_picked_from_a_list(_, browser):
    with standalone("ringkeeper.console=write\n") as server:
        zk = client(server)
        for name in "gone", "set":
            zk.create(f"/app/{name}", b"old", makepath=True)
        zk.delete("/app/gone")
        zk.set("/app/set", b"new")
        page = browser.open(server, "history/app")
        button(page, "Find the accident").click()
        runs = page.locator("dialog ol li")
        expect(runs.locator("p strong")).to_have_text(["changed 1 value", "deleted 1 znode"])
        expect(page.locator("dialog ul li p strong")).to_have_text(["created 3 znodes"])
        judge_access(page)
        button(runs.last, "Preview").click()
        expect(page.locator("dialog summary")).to_have_text(["/app/gone comes back"])
        saved(page, "Undo")
        zk.sync("/")
        assert [zk.get(f"/app/{name}")[0] for name in ("gone", "set")] == [b"old", b"new"]
        other = client(server)
        other.create("/app/flag")
        other.set("/app/set", b"newer")
        other.stop()
        page = browser.open(server, "history/app")
        button(page, "Find the accident").click()
        expect(page.locator("dialog")).to_contain_text("To undo everything that session")
        button(page.locator("dialog ol li", has_text="/app/flag"), "Preview").click()
        expect(page.locator("dialog summary")).to_have_text(["/app/flag is deleted"])
        zk.stop()


def a_phone_shows_the_name_health_and_the_buttons_of_a_long_undo(_, browser):
    with standalone("ringkeeper.console=write\nringkeeper.consoleName=Production Frankfurt\n") as server:
        zk = client(server)
        zk.create("/large", bytes(900_000))
        for number in range(120):
            zk.create(f"/many/n{number}", makepath=True)
        zk.delete("/many", recursive=True)
        zk.stop()
        page = browser.open(server, "health")
        page.set_viewport_size({"width": 360, "height": 640})
        expect(page.locator(".notice", has_text="Long values")).to_contain_text("/large")
        expect(page.locator(".alarms")).to_be_in_viewport(ratio=1)
        assert page.locator(".where strong").evaluate("it => it.scrollWidth <= it.clientWidth")
        button(go(page, "history/many"), "Bring it back").click()
        expect(page.locator("dialog")).to_contain_text("121 znodes differ")
        for width in 360, 1280:
            page.set_viewport_size({"width": width, "height": 640})
            expect(button(page.locator("dialog"), "Undo")).to_be_in_viewport(ratio=1)


def the_past_keeps_to_acls_and_stays_text(shop, browser):
    zk, path = client(shop.cluster[1], login=f"{HOSTILE}:x"), f"/gone{HOSTILE}"
    zk.create(path, HOSTILE.encode())
    zk.create(f"{path}/private", b"hidden value", acl=CREATOR_ALL_ACL)
    zk.delete(f"{path}/private")
    zk.delete(path)
    zk.stop()
    page = browser.open(shop.cluster[1], f"history{path}")
    expect(page.locator(".deleted")).to_contain_text(f"By {HOSTILE} (claimed)")
    for name in ("Difference", "Bring it back"):
        button(page, name).first.click()
        expect(page.locator("dialog .difference").first).to_contain_text(HOSTILE)
        assert page.locator("main img").count() == 0 and "hidden value" not in page.content()
        page.keyboard.press("Escape")


def the_super_user_frees_a_stuck_lock(shop, browser):
    stuck, waiter = client(shop.cluster[2], "127.0.1.78", "nightly:pw"), shop.clients[0]
    stuck.Lock("/locks/stuck", "nightly-0").acquire()
    stuck.create("/closed", acl=CREATOR_ALL_ACL)
    stuck.create("/closed/unlisted", ephemeral=True)
    for path in ("/config/mail", "/closed/unlisted"):
        stuck.get(path, lambda _: None)
    queue_up(waiter, "/locks/stuck", "next")

    page = browser.open(shop.cluster[1], "locks")
    page.locator(".recipe", has_text="/locks/stuck").get_by_role("link", name=stuck.session).click()

    def paths(title):
        return page.get_by_role("group", name=title, exact=True).get_by_role("link")

    expect(page.locator(".facts")).to_contain_text(re.compile("127.0.1.78.*nightly.*member 2"))
    expect(page.get_by_role("group", name="Locks and elections").locator("td")).to_have_text(["/locks/stuck", "holds", "1"])
    expect(paths("Watches")).to_have_text(["/config/mail"])
    expect(paths("Ephemerals")).to_have_text([re.compile("/locks/stuck/.*__lock__")])
    expect(button(page, "End session")).to_be_disabled()
    for server, name in (shop.cluster[1], "session"), (shop.cluster[2], "own/watches"):
        told = str(api(server, name, session=stuck.session))
        assert "/config/mail" in told and "unlisted" not in told, told
        assert api(server, name, session="nonsense")[0] == 400
    judge_access(page)

    log_in(page, "super:test")
    expect(paths("Watches")).to_have_text(["/closed/unlisted", "/config/mail"])
    button(page, "End session").click()
    expect(page.locator("dialog")).to_contain_text("2 ephemerals will be deleted")
    button(page.locator("dialog"), "End session").click()
    expect(page.locator("dialog")).to_have_count(0, timeout=120_000)  # The session has to expire.
    expect(page.locator("main")).to_contain_text("The session has ended")
    expect(go(page, "locks").locator(".recipe", has_text="/locks/stuck").locator(".holder strong")).to_have_text(["next"])
    stuck.stop()


def the_busy_come_first_and_all_members_are_measured(shop, browser):
    server, idle, busy = shop.cluster[1], shop.clients[6], shop.clients[7]
    for answer in [idle.exists_async("/") for _ in range(1000)]:
        answer.get()

    def works_until(what, condition):
        wait_for(what, lambda: busy.create("/jobs/job-", sequence=True, makepath=True) and condition(), 60)

    works_until("it has the highest rate", lambda: api(server, "clients", order="rate")[1]["clients"][0]["session"] == busy.session)
    works_until("numbered names are one hot path", lambda: [
        (it["path"], it["is_family"]) for it in api(server, "activity", filter="/job-")[1]["hot"]] == [("/jobs", True)])
    works_until("member 2 tells its percentile", lambda: any(
        it["write_p99_ms"] is not None and it["resident_bytes"] for it in api(server, "metrics", all="true")[1]["others"][0]["points"]))
    page = browser.open(server, "metrics")
    expect(page.locator(".card", has_text="Writes, 99th percentile").locator(".legend")).to_have_text(re.compile("on 1.*on 2.*on 3"))
    stages = page.locator(".card", has_text="Stages of a write on 2").locator(".legend")
    works_until("the stages are shown", lambda: re.fullmatch("".join(rf"[\d.]+ [µm]?s{it}" for it in STAGES), stages.text_content()))
    button(page, "Member 2").click()
    reads = page.locator(".card", has_text="Latency of reads").locator(".legend")
    works_until("reads have a latency", lambda: busy.exists("/") and re.match(r"[1-9][\d.]* [µm]smean", reads.text_content()))
    expect(page.locator(".card", has_text="Memory").locator(".legend")).to_have_text(re.compile("Bprocess"))


def a_subtree_is_outlined_reversed_and_exported(_, browser):
    with standalone() as server:
        zk = client(server)
        values = {"/log": None, "/log/deep": b"\xff\0", "/log/deep/er": "é\r\n".encode()} | {f"/log/e-{at:03}": b"x" for at in range(205)}
        for path, value in values.items():
            zk.create(path, value)
        acl = [make_acl("ip", "127.0.0.1", read=True, delete=True), make_acl("ip", "::1", write=True, admin=True)]
        zk.set_acls("/log/deep/er", acl)
        page = browser.open(server, "tree/log")
        expect(page).to_have_title(re.compile("^/log · Tree"))
        button(page, "Last first").click()
        expect(page.get_by_role("option").first).to_have_attribute("href", "#/tree/log/e-204")
        button(page, "Export").click()
        with page.expect_download() as download:
            button(page.locator("dialog"), "Export").click()
        copy = [servers.ringkeeper_binary(), "shell", "--server", server.where, "cp", "-r", f"json:{download.value.path()}", "/copy"]
        subprocess.run(copy, check=True, capture_output=True)
        assert {path: zk.get(path.replace("log", "copy"))[0] for path in values} == values
        assert zk.get_acls("/copy/deep/er")[0] == acl
        button(go(page, "tree/log/deep/er"), "Outline").click()
        expect(page.locator(".outline [aria-current]")).to_have_text(re.compile("^er"))
        button(page, "Children of zookeeper").click()
        expect(page.locator(".outline")).to_contain_text("quota")
        button(page, "Children of log").click()
        judge_access(page)
        zk.stop()


def restore_own_backup(server):
    link, login = http.client.HTTPConnection("127.0.0.1", server.admin, timeout=40), {"Authorization": "digest super:test"}
    link.request("GET", "/commands/snapshot", headers=login)
    link.request("POST", "/commands/restore", link.getresponse().read(), login)
    assert json.load(link.getresponse())["error"] is None
    link.close()


def the_timeline_has_what_happened_while_nobody_looked(_, browser):
    with ensemble(f"{SUPER}reconfigEnabled=true\n") as cluster:
        leader, (witness, victim) = cluster.leader(), cluster.followers()
        kill(victim, leader)
        page = browser.open(witness, "tree")
        expect(strip(page)).to_contain_text(re.compile(rf"Member {victim.sid} is down.*Down for \d"))
        strip(page).get_by_role("link", name=f"Member {victim.sid}: down").click()
        expect(page.locator(".timeline")).to_contain_text(f"Member {leader.sid} lost contact")
        judge_access(page)
        victim.launch()
        expect(strip(page)).to_have_attribute("data-tone", "good")
        its_own = f"http://127.0.0.1:{victim.admin}/#/member/{victim.sid}"
        expect(page.get_by_role("link", name="Open its console")).to_have_attribute("href", its_own)
        expect(page.get_by_role("group", name="Executors").locator("tbody tr").first).to_contain_text("%")
        restore_own_backup(cluster.leader())
        cluster.wait_serving()
        expect(go(page, "ensemble").locator(".timeline")).to_contain_text("A backup was restored")
        zk = client(cluster.leader(), login="super:test")
        zk.reconfig(None, str(victim.sid), None)
        zk.stop()
        entries = [f"Member {victim.sid} {it}" for it in ("was taken off the list", "joined", "went down")]
        expect(page.locator(".timeline strong")).to_contain_text(entries)


def an_administrator_sees_who_was_refused(_, browser):
    with tempfile.NamedTemporaryFile("w", suffix=".toml") as rules:
        print('[subtrees]\n"/" = []\n"/apps/billing" = []', file=rules, flush=True)
        with standalone(f"{SUPER}ringkeeper.accessFile={rules.name}\n") as server:
            for user, path in (HOSTILE, "/apps/billing"), (HOSTILE, "/apps/billing/key"), ("reports", "/other"):
                assert api(server, "node", headers={"Authorization": f"digest {user}:x"}, path=path)[0] == 403
            page = browser.open(server, "access")
            expect(page.get_by_role("alert")).to_contain_text("access rules do not let you")
            log_in(page, "super:test")
            rows = page.get_by_role("group", name="Refusals").locator("tbody tr")
            requests, time = re.compile(r"^\s*read /apps/billing\s*read /apps/billing/key\s*$"), re.compile(r"\d:\d\d:\d\d")
            cells = [f"digest:{HOSTILE}", "127.0.0.1", "/apps/billing", "read", "2", requests, time, time]
            expect(rows.first.locator("td")).to_have_text(cells)
            judge_access(page)
            page.get_by_role("searchbox").fill("reports")
            expect(rows).to_have_count(1)
