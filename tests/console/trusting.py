"""Stories of somebody who believes what a page says, and expects it to keep what was typed."""

import contextlib
import gzip
import re
import signal
import subprocess
import tempfile
import threading
import time

from stage import SUPER, api, button, client, ensemble, expect, go, servers, standalone

# isort: split
from changing import saved
from cluster import CALM_LEADER_TIMEOUT
from investigating import log_in
from kazoo.exceptions import KazooException, NoAuthError
from kazoo.security import CREATOR_ALL_ACL, READ_ACL_UNSAFE, make_acl
from looking import judge_access, search, strip
from member import wait_for

WRITABLE = "ringkeeper.console=write\n"


def command(server, *words):
    return subprocess.run([servers.ringkeeper_binary(), *words, "--server", server.where], capture_output=True, text=True, timeout=120)


def create_many(zk, paths):
    many = zk.transaction()
    for path in paths:
        many.create(path)
    many.commit()


def semaphores_have_their_holders_and_waiters(_, browser):
    def acquire(semaphore):
        with contextlib.suppress(KazooException):
            semaphore.acquire()

    with standalone() as server:
        clients = [client(server) for _ in range(4)]
        for at, zk in enumerate(clients):
            threading.Thread(target=acquire, args=[zk.Semaphore("/sem", f"worker-{at}", max_leases=2)], daemon=True).start()
            path, count = ("/sem", at + 1) if at < 2 else ("/sem-__lock__", at - 1)
            wait_for("it has its place", lambda zk=zk, path=path, count=count: getattr(zk.exists(path), "numChildren", 0) == count, 40)
        # As Curator's InterProcessSemaphoreV2 leaves them: the first in the queue has created its lease, and waits.
        for at, name in (0, "leases/lease-"), (1, "locks/lock-"), (1, "leases/lease-"), (2, "locks/lock-"):
            clients[at].create(f"/pool/{name}", f"worker-{at}".encode(), ephemeral=True, sequence=True, makepath=True)
        clients[0].create(f"/registry/{'a' * 32}", ephemeral=True, makepath=True)
        page = browser.open(server, "locks")
        expect(page.locator(".recipe .path")).to_have_text(["/sem", "/pool/leases"])
        for path, holders, waiters in ("/sem", (0, 1), (2, 3)), ("/pool", (0,), (1, 2)):
            for place, expected in (".holder", holders), (".waiter", waiters):
                names = page.locator(".recipe", has_text=path).locator(f"{place} strong")
                expect(names).to_have_text([re.compile(f"worker-{it}") for it in expected])
        for zk in clients:
            zk.stop()


def gzip_values_are_searched_and_compared_and_a_search_has_an_address(_, browser):
    with standalone() as server:
        zk = client(server)
        zk.create("/app/packed", gzip.compress(b"host=orders-db-6"), makepath=True)
        zk.set("/app/packed", gzip.compress(b"host=orders-db-7"))
        zk.create("/app/bomb", gzip.compress(bytes(20_000_000)))
        page = browser.open(server, "tree/app")
        expect(page.locator(".list")).to_contain_text("packed")
        search(page, "ORDERS-db", "Values")
        expect(page.locator("td")).to_have_text(["/app/packed", "host=orders-db-7"])
        expect(page.locator(".foot")).to_contain_text("1 gzip value is too large")
        page.locator("td a").click()
        expect(page.locator(".value")).to_have_text("host=orders-db-7")
        page.go_back()
        expect(page.locator("td a")).to_have_text(["/app/packed"])
        button(go(page, "history/app").locator("tr", has_text="setData"), "Difference").click()
        expect(page.locator("dialog .difference > *")).to_have_text(["- host=orders-db-6", "+ host=orders-db-7"])
        zk.stop()


def every_member_shows_a_broken_file_and_that_member_must_not_stop(_, browser):
    with ensemble(f"{CALM_LEADER_TIMEOUT}maxClientCnxs=5\n") as cluster:
        broken, other = cluster[1], cluster[2]
        text, page = broken.cfg.read_text(), browser.open(other, "ensemble")
        broken.cfg.write_text(text + "maxClientCnxns=lots\n")
        expect(strip(page)).to_contain_text("Member 1 would not start again")
        expect(strip(page)).to_have_attribute("data-tone", "warning")
        expect(page.locator("td .status")).to_have_text(["No", "Yes", "Yes"])
        refused = command(other, "ok-to-stop", "1")
        assert refused.returncode == 1 and "server 1 would not start again" in refused.stderr, refused
        assert command(other, "ok-to-stop", "--wait", "2").returncode == 0
        expect(go(page, "health").locator(".notice", has_text="server 1")).to_contain_text("it would not start again")
        expect(page.locator(".checks")).to_contain_text("Writes go on if any one voter fails")

        page = browser.open(broken, "health")
        expect(page.locator(".notice", has_text="maxClientCnxs")).to_have_count(1)
        broken.cfg.write_text("\n\n" + text.replace("maxClientCnxs=5", "snapCuont=5").replace("initLimit=10", "initLimit=11"))
        broken.process.send_signal(signal.SIGHUP)
        expect(page.locator(".notice", has_text="snapCuont")).to_have_count(1)
        expect(page.locator(".notice", has_text="maxClientCnxs")).to_have_count(0)
        expect(go(page, "settings").locator("tr", has_text="a change waits for a restart")).to_contain_text("initLimit")
        line = broken.cfg.read_text().splitlines().index("syncLimit=5") + 1
        expect(page.locator("tr", has=page.get_by_text("syncLimit", exact=True))).to_contain_text(f"zoo.cfg:{line}")
        assert command(other, "ok-to-stop", "--wait", "1").returncode == 0


def a_deletion_names_its_znodes_and_promises_no_undo(_, browser):
    with standalone(WRITABLE) as server:
        zk = client(server, login="owner:pw")
        zk.create("/old/owned", acl=CREATOR_ALL_ACL + READ_ACL_UNSAFE, makepath=True)
        zk.create("/old/closed/child", makepath=True)
        zk.set_acls("/old/closed", [make_acl("world", "anyone", read=True, delete=True)])
        page = browser.open(server, "tree/old")
        button(page, "Delete").click()
        dialog = page.locator("dialog")
        expect(dialog.locator(".doomed")).to_have_text(["/old", "/old/owned", "/old/closed", "/old/closed/child"])
        expect(dialog.locator(".notice")).to_contain_text(re.compile("may not read their full ACL.*may not create children"))
        judge_access(page)
        zk.set_acls("/old/closed/child", READ_ACL_UNSAFE)
        page.get_by_label("Type the path").fill("/old")
        button(dialog, "Delete").click()
        expect(dialog.get_by_role("alert")).to_contain_text("Somebody else has changed")
        assert zk.exists("/old")
        page.keyboard.press("Escape")
        expect(button(go(page, "tree/zookeeper").locator(".znode", has_text="zookeeper"), "Delete")).to_be_disabled()
        zk.stop()


def continuing_refusals_are_a_warning_and_the_console_causes_none(_, browser):
    with tempfile.NamedTemporaryFile("w", suffix=".toml") as rules:
        print('[subtrees]\n"/" = ["world:anyone:r"]', file=rules, flush=True)
        with standalone(f"{SUPER}ringkeeper.accessFile={rules.name}\n") as server:
            zk, page = client(server), browser.open(server, "settings")
            expect(go(page, "health").get_by_role("alert")).to_contain_text("needs the permission admin")
            assert api(server, "refusals", headers={"Authorization": "digest super:test"})[1]["refusals"] == []

            def warns_after_a_refusal():
                with contextlib.suppress(NoAuthError):
                    zk.create("/app")
                return "keep refusing clients" in command(server, "status").stdout

            assert not warns_after_a_refusal()
            wait_for("status warns", warns_after_a_refusal, 60, 0.5)
            log_in(page, "super:test")
            warning = page.locator(".notice", has_text="keep refusing clients")
            expect(warning).to_contain_text("ringkeeper access refusals")
            print('"/app" = ["world:anyone:cdrwa"]', file=rules, flush=True)
            server.process.send_signal(signal.SIGHUP)
            expect(warning).to_have_count(0)
            zk.stop()


def status_does_not_warn_of_its_own_refused_read(*_):
    with tempfile.NamedTemporaryFile("w", suffix=".toml") as rules:
        print('[subtrees]\n"/" = ["ip:127.0.0.9:cdrwa"]', file=rules, flush=True)
        with standalone(f"ringkeeper.accessFile={rules.name}\n") as server:
            zk = client(server)
            for _ in range(4):
                with contextlib.suppress(NoAuthError):
                    assert not zk.get("/zookeeper/config")
                time.sleep(1.1)
            assert "keep refusing clients" not in command(server, "status").stdout
            zk.stop()


def activity_finds_an_older_change_and_a_long_transaction_is_drawn_in_parts(_, browser):
    with standalone() as server:
        zk = client(server)
        zk.create("/needle")
        zk.create("/many")
        create_many(zk, (f"/many/n{at:04}" for at in range(5000)))
        page = browser.open(server, "activity")
        page.get_by_label("Filter by path").fill("needle")
        expect(page.locator(".card", has_text="Changes")).to_contain_text(re.compile(r"No matching change since \d.*only by a full /path"))
        page.get_by_label("Filter by path").fill("/needle")
        expect(page.get_by_role("group", name="Changes").locator(".path")).to_have_text(["/needle"])
        rows = go(page, "history/many").locator("tbody tr")
        expect(rows).to_have_count(50)
        button(page, "Show more").click()
        expect(rows).to_have_count(100)
        expect(go(page, "tree/many/n4321").get_by_role("option", name="n4321")).to_be_in_viewport()
        page.get_by_label("Filter the children").fill("N001")
        expect(page.get_by_role("option")).to_have_count(10)
        zk.stop()


def no_draft_is_lost_without_a_question(_, browser):
    with standalone(WRITABLE) as server:
        zk = client(server, login="owner:pw")
        zk.create("/mine", b"old", acl=CREATOR_ALL_ACL)
        page = go(browser.open(server, "ensemble"), "tree/mine")
        log_in(page, "owner:pw")
        button(page, "Edit").click()
        draft = page.get_by_label("Your value")
        draft.fill("an hour of work")
        expect(page.locator("dialog[data-draft]")).to_be_visible()
        for leave in (*[lambda: page.keyboard.press("Escape")] * 3, button(page, "Cancel").click, lambda: page.evaluate("history.back()")):
            page.answers.append(False)
            leave()
            wait_for("the page asks", lambda: page.evaluate("location.hash") == "#/tree/mine" and not page.answers, 40)
            expect(draft).to_have_value("an hour of work")

        # The login ends, as it does when the server restarts.
        assert api(server, "logout", {"": ""}, {"Authorization": f"Bearer {page.evaluate('sessionStorage.token')}"})[0] == 200
        button(page, "Log in again").click()
        page.get_by_label("User", exact=True).fill("owner")
        page.get_by_label("Password").fill("pw")
        button(page.get_by_role("dialog", name="Log in"), "Log in").click()
        expect(page.locator("dialog")).to_have_count(1)
        saved(page)
        assert zk.get("/mine")[0] == b"an hour of work"

        button(page, "New child").click()
        page.get_by_label("Name").fill("unwanted")
        expect(page.locator("dialog[data-draft]")).to_be_visible()
        page.answers.append(True)
        page.evaluate("history.back()")
        expect(page.locator("h1")).to_have_text("Ensemble")
        assert not page.answers
        zk.stop()


def an_acl_locks_nobody_out_without_a_warning(_, browser):
    with standalone(WRITABLE) as server:
        zk = client(server)
        zk.create("/open")
        page = browser.open(server, "tree/open")
        button(page, "ACL").click()
        button(page, "Edit ACL").click()
        dialog = page.locator("dialog")

        def save(scheme, name, answer):
            dialog.get_by_label("Scheme").fill(scheme)
            dialog.get_by_label("Id", exact=True).fill(name)
            button(dialog, "Save").click()
            expect(dialog.get_by_role("alert").last).to_contain_text(answer)
            assert zk.get_acls("/open")[0][0].id.scheme == "world"

        save("digest", "alice:her-password", "must be USER:HASH")
        save("auth", "", "log in first")
        zk.set_acls("/open", [make_acl("world", "anyone", read=True, admin=True)])
        save("ip", "127.0.0.1", "Somebody else has changed this ACL")
        expect(dialog).to_contain_text("world:anyone may read, admin")
        dialog.get_by_label("Replace their ACL").check()
        save("ip", "10.0.0.1", "This ACL locks you out")
        expect(button(dialog, "Save")).to_be_disabled()
        judge_access(page)
        dialog.get_by_label("Lock me out").check()
        saved(page)
        expect(page.locator(".znode").get_by_role("alert")).to_contain_text("does not let you read")
        zk.stop()
