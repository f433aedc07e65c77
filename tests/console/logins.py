"""A story of three consoles over TLS, with each kind of login."""

import re
import tempfile

from stage import SUPER, button, client, ensemble, expect, go, servers

# isort: split
from changing import saved
from kazoo.security import make_digest_acl_credential
from looking import strip

KEYS = servers.REPOSITORY / "tests/certificates"
SETTINGS = "".join(f"{it}.keyStore.location={KEYS}/server.pem\n{it}.trustStore.location={KEYS}/authority.pem\n"
                   for it in ("ssl", "ssl.quorum")) + f"""{SUPER}admin.forceHttps=true
admin.needClientAuth=true
maxSessionTimeout=15000
java.security.auth.login.config={servers.REPOSITORY}/tests/logins/server.conf
authProvider.1=org.apache.zookeeper.server.auth.SASLAuthenticationProvider
"""
SUBJECT = r"CN=client,O=Tests\, Inc.,C=DE"
RULES = f"""[users]
billing = "{make_digest_acl_credential("billing", "right").split(":")[1]}"
[subtrees]
"/" = ["world:anyone:cdrwa"]
"/digest" = ["digest:billing:cdrwa"]
"/sasl" = ["sasl:me:cdrwa"]
"/x509" = ['x509:{SUBJECT}:cdrwa']
"""


def fill_login(page, scheme, user, password):
    button(page, scheme).click()
    page.get_by_label("User", exact=True).fill(user)
    page.get_by_label("Password").fill(password)


def each_kind_of_login_works_over_tls_and_a_session_ends_on_another_member(_, browser):
    with tempfile.NamedTemporaryFile("w", suffix=".toml") as rules:
        print(RULES, file=rules, flush=True)
        cluster = ensemble(f"{SETTINGS}ringkeeper.accessFile={rules.name}\n")
        for member, port in zip(cluster.members, servers.unused_ports(3), strict=True):
            member.settings += f"secureClientPort={port}\n"
        with cluster:
            zk = client(cluster[3], login="super:test")
            for path in "/digest", "/sasl", "/x509":
                zk.create(path, b"old")
                zk.get(path, lambda _: None)
            zk.create("/held", ephemeral=True)
            cluster.settle()

            def open_(member, where):
                pem = KEYS / "client.pem"
                certificate = {"origin": f"https://127.0.0.1:{member.admin}", "certPath": pem, "keyPath": pem}
                return browser.open(member, where, "https", ignore_https_errors=True, client_certificates=[certificate])

            for member in cluster.members:
                page = open_(member, "ensemble")
                expect(strip(page)).to_contain_text("3 of 3 members serve")
                expect(page.locator(".timeline strong", has_text="started")).to_have_count(3)
                page.close()

            for path, login in ("x509", None), ("digest", ("Digest", "billing", "right")), ("sasl", ("SASL", "me", "my secret")):
                page = open_(cluster[1], f"tree/{path}")
                if login:
                    expect(page.locator(".znode").get_by_role("alert")).to_contain_text("access rules do not let you")
                    button(page, "Log in").click()
                    fill_login(page, *login[:2], "wrong")
                    button(page.locator("dialog"), "Log in").click()
                    expect(page.locator("dialog").get_by_role("alert")).to_contain_text("password")
                    fill_login(page, *login)
                    saved(page, "Log in")
                    # Member 3 knows the watcher, and gets the login over TLS.
                    button(page, "Watchers").click()
                    expect(page.locator(".znode tbody")).to_contain_text(zk.session)
                button(page, "Edit").click()
                page.get_by_label("Your value").fill(path)
                saved(page)
                zk.sync("/")
                assert zk.get(f"/{path}")[0] == path.encode()
                page.close()

            page, watcher = open_(cluster[1], f"session/{zk.session}"), client(cluster[2])
            expect(page.locator(".facts")).to_contain_text(re.compile("member 3"))
            expect(button(page, "End session")).to_be_disabled()
            button(page, "Log in").click()
            fill_login(page, "Digest", "super", "test")
            saved(page, "Log in")
            button(page, "End session").click()
            button(page.locator("dialog"), "End session").click()
            expect(page.locator("main")).to_contain_text("The session has ended", timeout=120_000)
            watcher.sync("/")
            assert not watcher.exists("/held")
            expect(go(page, "clients").locator("main")).to_contain_text(watcher.session)
            for it in zk, watcher:
                it.stop()
