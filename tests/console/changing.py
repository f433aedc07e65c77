"""Stories of somebody who changes the tree, or must not."""

import contextlib
import http.server
import re
import shutil
import signal
import ssl
import threading

from stage import api, button, client, ensemble, expect, go, servers, standalone
from kazoo.security import CREATOR_ALL_ACL, READ_ACL_UNSAFE, make_acl
from member import wait_for
from shop import queue_up


def creation(path):
    return {"path": path, "value": "", "access": "open"}


def saved(page, action="Save"):
    button(page.locator("dialog"), action).click()
    expect(page.locator("dialog")).to_have_count(0)


def two_browsers_edit_one_znode_at_once(shop, browser):
    shop.zk.create("/shared", b"first")
    one, other = (browser.open(shop.cluster[sid], "tree/shared") for sid in (1, 2))
    for page, text in (one, "one's"), (other, "the other's é"):
        button(page, "Edit").click()
        page.get_by_label("Your value").fill(text)
    saved(one)
    # The page behind the dialog knows the new version. The dialog must not use it.
    expect(other.locator(".value")).to_have_text("one's")
    button(other, "Save").click()
    expect(other.get_by_label("Theirs is version 1")).to_have_value("one's")
    expect(other.get_by_label("You read version 0")).to_have_value("first")
    expect(button(other, "Save")).to_be_disabled()
    assert shop.zk.get("/shared")[0] == b"one's"
    other.get_by_label("Replace version 1").check()
    saved(other)
    shop.zk.sync("/")
    assert shop.zk.get("/shared")[0].decode() == "the other's é"


def a_save_keeps_bytes_and_spares_a_new_znode_of_the_same_name(shop, browser):
    shop.zk.create("/bytes", b"a\r\nb")
    read = api(shop.cluster[1], "node", path="/bytes")[1]
    page = browser.open(shop.cluster[1], "tree/bytes")
    button(page, "Edit").click()
    expect(page.get_by_label("Your value")).to_have_value("a\nb")
    saved(page)
    assert shop.zk.get("/bytes")[0] == b"a\r\nb"
    assert api(shop.cluster[1], "set", read | {"version": 1, "value": "AAAA" * 300_000})[0] == 200
    assert api(shop.cluster[1], "set", read | {"version": 2, "value": "AAAA" * 400_000})[0] == 400
    assert api(shop.cluster[1], "set", read | {"version": -1})[0] == 400
    shop.zk.delete("/bytes")
    shop.zk.create("/bytes")
    assert api(shop.cluster[1], "set", read)[0] == 409


def a_delete_says_first_whom_it_hits(shop, browser):
    told = set()
    shop.zk.create("/old/app/a/b", ephemeral=True, makepath=True)
    shop.zk.create("/old/apple")
    for at, (how, path) in enumerate([("get", "/old/app"), ("get", "/old/app/a/b"), ("get_children", "/old"), ("get", "/old"),
                                      ("get", "/old/apple")]):
        shop.clients[at].sync("/")
        getattr(shop.clients[at], how)(path, lambda _, at=at: told.add(f"127.0.1.{11 + at}"))
    page, hosts = browser.open(shop.cluster[1], "tree/old/app"), ["127.0.1.11", "127.0.1.12", "127.0.1.13"]
    button(page, "Delete").click()
    dialog = page.locator("dialog")
    expect(dialog.locator("dd")).to_have_text(["2", "1", "0 B"])
    expect(dialog.locator("td:first-child")).to_have_text(hosts)
    expect(button(dialog, "Delete")).to_be_disabled()
    shop.zk.create("/old/app/a/unseen")
    page.get_by_label("Type the path").fill("/old/app")
    button(dialog, "Delete").click()
    expect(dialog.get_by_role("alert")).to_contain_text("Somebody else has changed")
    expect(dialog.locator("dd").first).to_have_text("3")
    page.get_by_label("Type the path").fill("/old/app")
    saved(page, "Delete")
    assert shop.zk.get_children("/old") == ["apple"]
    wait_for("just these hosts are told", lambda: sorted(told) == hosts, 40)


def everything_by_keyboard(shop, browser):
    page = browser.open(shop.cluster[1], "ensemble")
    press, write = page.keyboard.press, page.keyboard.type

    def then(keys, place, text):
        for key in keys.split():
            press(key)
        expect(page.locator(place)).to_contain_text(text)

    def tab_to(name, key="Tab"):
        wait_for(f"{key} reaches {name}", lambda: press(key) or page.evaluate("document.activeElement.textContent") == name, 40, 0)
        press("Enter")

    for key, title in zip("3456712", ("Locks", "Clients", "Activity", "Metrics", "Health", "Ensemble", "Tree")):
        then(key, "h1", title)
    then("", ".list", "config")
    then("f c o n f", ".children h2", re.compile("^1 child$"))
    then("Enter Enter", ".list", "basket")
    then("ArrowDown ArrowRight", ".znode h2", "billing")
    then("n", "dialog", "New child")
    write("typed")
    then("Tab a Control+Enter", ".znode h2", "typed")
    then("e End b Control+Enter", ".value", "ab")
    tab_to("ACL")
    then("e Tab Tab Tab Tab Space Control+Enter", ".znode tbody", "read create")
    assert shop.zk.get("/config/billing/typed")[0] == b"ab" and shop.zk.get_acls("/config/billing/typed")[0][0].perms == 29
    press("d")
    expect(page.locator("dialog .primary")).to_be_enabled()
    then("Control+Enter", ".list", "basket")
    assert not shop.zk.exists("/config/billing/typed")
    then("ArrowLeft", ".znode h2", "config")
    then("/ w e s t Enter", "td a", "eu-west")
    tab_to("/config/regions/eu-west")
    then("", ".value", "open")
    then("t ?", "[data-theme=dark] dialog", "Go to a page")
    press("Escape")
    tab_to("Log in", "Shift+Tab")
    then("m e Tab p w Enter", ".own", "Log out me")


def acls_judge_all_that_is_shown_and_changed(shop, browser):
    server, zk, owner = shop.cluster[1], shop.zk, {"Authorization": "digest checkout:secret"}
    zk.create("/vault", b"hidden value", acl=CREATOR_ALL_ACL)
    zk.create("/vault/open/hidden", b"hidden", makepath=True)
    queue_up(zk, "/vault/open/hidden", "hidden")
    zk.create("/notice", acl=CREATOR_ALL_ACL + READ_ACL_UNSAFE)
    zk.create("/notice/kept")

    def is_active():
        zk.set("/vault/open/hidden", zk.get("/vault/open/hidden")[0])
        return all("hidden" in str(api(server, "activity", headers=owner)[1][part]) for part in ("changes", "hot", "slow"))

    wait_for("the owner sees the activity", is_active, 40)
    for name, values in ("activity", ""), ("locks", ""), ("search", "true"), ("search", "false"):
        query = {"path": "/", "text": "hidden", "values": values}
        wait_for(f"the owner sees it in {name}", lambda: "hidden" in str(api(server, name, headers=owner, **query)), 40)
        status, answer = api(server, name, **query)
        assert status == 200 and "hidden" not in str(answer), name
    for name in ("node", "children", "search", "watchers", "own/watchers", "effect"):
        assert api(server, name, path="/vault", headers={"Authorization": "digest checkout:wrong"})[0] == 403, name
    notice = api(server, "node", path="/notice")[1]
    assert notice["acl"][0]["id"] == "checkout:x" and "checkout:" not in str(api(server, "clients"))
    kept = api(server, "effect", path="/notice/kept")[1] | {"path": "/notice/kept"}
    for name, body in ("set", notice), ("acl", notice), ("create", creation("/notice/new")), ("delete", kept):
        assert api(server, name, body)[0] == 403, name

    page = browser.open(server, "tree/vault")
    expect(page.get_by_role("alert")).to_contain_text("does not let you read")
    button(page, "Log in").click()
    page.get_by_label("User").fill("checkout")
    page.get_by_label("Password").fill("secret")
    saved(page, "Log in")
    button(page, "Edit").click()
    saved(page)
    assert zk.exists("/vault").version == 1
    token = page.evaluate("sessionStorage.token")
    button(page, "Log out checkout").click()
    expect(page.get_by_role("alert")).to_contain_text("does not let you read")
    assert api(server, "me", headers={"Authorization": f"Bearer {token}"})[0] == 401


def the_login_form_takes_no_password_over_plain_http_from_another_host(_, browser):
    with standalone("ringkeeper.consoleHosts=zk.example\n") as server:
        page = browser.open(server, "tree")
        page.goto("about:blank")
        page.origin = f"http://zk.example:{server.admin}/"
        button(go(page, "tree"), "Log in").click()
        expect(page.locator("dialog")).to_contain_text("unencrypted")
        expect(page.get_by_label("Password")).to_have_count(0)


ATTACK = """async url => {
    const body = '{"path": "/forged", "value": "", "access": "open"}', json = { 'Content-Type': 'application/json' };
    const status = (...request) => fetch(...request).then(it => it.status, () => 0);
    navigator.sendBeacon(`${url}api/create`, body);
    return [await status(`${url}api/create`, { method: 'POST', body, headers: json }),
            await status(`${url}api/create`, { method: 'POST', body, mode: 'no-cors' }), await status(`${url}api/node?path=/`)];
}"""


def a_foreign_page_can_change_nothing(shop, browser):
    server = shop.cluster[1]
    console = f"http://127.0.0.1:{server.admin}/"

    class Foreign(http.server.BaseHTTPRequestHandler):
        def do_GET(self):
            self.wfile.write(f"""HTTP/1.0 200 OK\r\nContent-Type: text/html\r\n\r\n<iframe src="{console}"></iframe>
                <form method=post enctype=text/plain action="{console}api/create"><button>Win</button>
                <input name='{{"path": "/forged", "value": "", "access": "open", "x": "' value='"}}'></form>""".encode())

    foreign = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Foreign)
    threading.Thread(target=foreign.serve_forever, daemon=True).start()
    page = browser.chromium.new_page()
    for host in ("evil.example", "127.0.0.1"):
        page.goto(f"http://{host}:{foreign.server_port}/")
        assert page.frames[1].locator("#app").count() == 0
        assert page.evaluate(ATTACK, console) == [0, 0, 0]
        button(page, "Win").click()
        expect(page.locator("body")).to_contain_text("not this console")
    # The stranger's name now points at the server.
    page.goto(f"http://evil.example:{server.admin}/livez")
    assert page.evaluate(ATTACK, "/") == [403, 403, 403]
    for origin in ("http://evil.example", "null", "http://127.0.0.1:1"):
        assert api(server, "create", creation("/forged"), {"Origin": origin})[0] == 403
    for name in ("create", "set", "acl", "delete", "login", "logout"):
        assert api(server, name, **creation("/forged"))[0] == 405
    assert not shop.zk.exists("/forged")
    # The same script works on the console's own page.
    assert browser.open(server, "ensemble").evaluate(ATTACK, console) == [200, 415, 200] and shop.zk.exists("/forged")


def settings_say_who_may_do_what(_, browser):
    with standalone("ringkeeper.console=off\n") as server:
        assert api(server, "me")[0] == 404
    with standalone("ringkeeper.consoleName=Lab\nringkeeper.consoleColour=#ff0000\nssl.keyStore.password=hidden\n") as server:
        page = browser.open(server, "tree")
        expect(page.locator(".where")).to_have_text("LabStandalone read-only console")
        expect(page.locator(".side")).to_have_css("--ensemble", "#ff0000")
        expect(button(page, "Edit")).to_have_count(0)
        expect(go(page, "ensemble").locator(".hero")).to_contain_text("One server, serving")
        expect(go(page, "settings").locator("tr", has_text="consoleName")).to_contain_text("zoo.cfg")
        server.cfg.write_text(server.cfg.read_text() + "maxClientCnxns=4711\n")
        server.process.send_signal(signal.SIGHUP)
        expect(page.locator("tr", has_text="maxClientCnxns")).to_contain_text("4711")
        assert all(it["value"] != "hidden" for it in api(server, "health")[1]["settings"])
        assert api(server, "create", creation("/a"))[0] == 403
        assert api(server, "me", headers={"X-Forwarded-For": "10.1.1.1"})[0] == 403
    with standalone("enforce.auth.enabled=true\nenforce.auth.schemes=digest\n") as server:
        for name in ("node", "children", "search", "watchers", "locks", "clients", "own/clients", "own/reads", "activity", "health", "effect",
                     "findings", "session", "own/watches"):
            assert [api(server, name, path="/", session="0x1", headers=it)[0] for it in ({}, {"Authorization": "digest a:b"})] == [403, 200], name
    with standalone("ringkeeper.console=write\nringkeeper.consoleAddresses=127.0.0.1,10.0.0.0/8\nringkeeper.consoleHosts=zk.example\n"
                    "IPAuthenticationProvider.usexforwardedfor=true\naudit.enable=true\n") as server:
        zk = client(server)
        zk.create("/ours", acl=[make_acl("ip", "10.1.1.1", all=True), make_acl("ip", "127.0.0.1", all=True), *READ_ACL_UNSAFE])
        zk.stop()
        assert api(server, "me", headers={"X-Forwarded-For": "11.1.1.1"})[0] == 403
        for address, status in ("10.2.2.2", 403), ("10.1.1.1", 200):
            assert api(server, "create", creation("/ours/a"), {"X-Forwarded-For": address, "Host": "zk.example"})[0] == status
        audit = server.directory / "data/zookeeper_audit.log"
        wait_for("the audit log names the visitor", lambda: "ip=10.1.1.1\toperation=create\tznode=/ours/a" in audit.read_text(), 40)
        wait_for("the writes leave no session", lambda: api(server, "ensemble")[1]["sessions"] == 0, 40)


def a_user_of_the_login_file_sees_all_members_and_writes(_, browser):
    cluster = ensemble(f"java.security.auth.login.config={servers.REPOSITORY}/tests/logins/server.conf\n"
                       "authProvider.1=org.apache.zookeeper.server.auth.SASLAuthenticationProvider\n")
    with cluster:
        server, zk = cluster[1], client(cluster[2])
        zk.set_acls("/", [make_acl("sasl", "me", all=True)])
        wait_for("the ACL is there", lambda: api(server, "node", path="/")[0] == 403, 40)
        for claim in ("sasl me:wrong", "sasl me:", "sasl me", "sasl nobody:", "sasl root:r00t", "digest me:my secret"):
            assert api(server, "node", path="/", headers={"Authorization": claim})[0] == 403, claim
        assert "RK4004" in server.words
        page = browser.open(server, "clients")
        button(page, "Log in").click()
        page.get_by_label("User", exact=True).fill("me")
        page.get_by_label("Password").fill("wrong")
        button(page.locator("dialog"), "Log in").click()
        expect(page.locator("dialog")).to_contain_text("no such user with this password")
        page.get_by_label("Password").fill("my secret")
        saved(page, "Log in")
        # Only member 2 knows this client, and it judges the visitor itself.
        expect(page.locator("main")).to_contain_text(zk.session)
        me = {"Authorization": "sasl me:my secret"}
        assert api(server, "create", creation("/mine") | {"access": "creator"}, me)[0] == 200
        assert [(it["scheme"], it["id"]) for it in api(server, "node", path="/mine", headers=me)[1]["acl"]] == [("sasl", "me")]
        zk.stop()


def members_that_speak_only_tls_ask_each_other_and_demand_certificates(*_):
    keys = servers.REPOSITORY / "tests/certificates"
    stores = "".join(f"{it}.keyStore.location={keys}/server.pem\n{it}.trustStore.location={keys}/authority.pem\n"
                     for it in ("ssl", "ssl.quorum"))
    tls = ssl.create_default_context(cafile=keys / "authority.pem")
    tls.load_cert_chain(keys / "client.pem")
    with contextlib.closing(ensemble(f"{stores}admin.forceHttps=true\n")) as cluster:
        for member in cluster.members:
            del member.line
            member.settings += f"secureClientPort={member.client_port}\nadmin.needClientAuth={str(member.sid < 3).lower()}\n"
            if member.sid == 2:
                member.settings += f"ssl.trustStore.location={shutil.copy(keys / 'authority.pem', member.directory)}\n"
            member.write_configuration()
            member.cfg.write_text(re.sub(r"(?m)^clientPort.*", "", member.cfg.read_text()))
            member.write_configuration = lambda: None
        cluster.launch()

        def all_serve():
            with contextlib.suppress(OSError, KeyError):
                return [it["serves"] for it in api(cluster[1], "ensemble", tls=tls)[1]["members"]] == [True] * 3

        wait_for("the console sees all members serve", all_serve, 60)
        assert api(cluster[1], "create", creation("/mine") | {"access": "creator"}, tls=tls)[0] == 200
        assert "CN=client" in api(cluster[1], "node", path="/mine", tls=tls)[1]["acl"][0]["id"]
        # Member 2 has another trust store for clients.
        assert api(cluster[2], "node", path="/", tls=tls)[0] == 403
        # The admin port of member 3 asks for no certificate, but its client port does.
        assert api(cluster[3], "node", path="/", tls=tls)[0] == 403
        assert [it["member"] for it in api(cluster[1], "clients", tls=tls)[1]["missing"]] == ["3"]
