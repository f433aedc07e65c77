"""A story of somebody who reads the manual in the console."""

import re

from stage import expect, go, servers, standalone

# What the page has drawn: its links, its sections, and the names of files that stand in for links.
DRAWN = """() => [[...document.querySelectorAll('.manual a[href^="#"]')].map(it => it.hash.replace('#/manual/', '')),
    [...document.querySelectorAll('.manual [id]')].map(it => it.id.replace('section-', '')),
    [...document.querySelectorAll('.manual span')].map(it => it.textContent)]"""


def links_of_the_console():
    """The topics that its other pages and its findings name."""
    sources = servers.REPOSITORY / "src/console"
    scripts = "".join(it.read_text() for it in sources.glob("assets/**/*.js") if it.parent.name != "vendor")
    health = (sources / "health.rs").read_text().split("#[cfg(test)]")[0]
    return {*re.findall(r"""topic(?:=|: )["']([\w/-]+)["']""", scripts + health), *re.findall(r'"(RK\d+|Ringkeeper\w+)"', health)}


def every_link_of_the_manual_leads_to_its_section(_, browser):
    with standalone() as server:
        page, links, sections = browser.open(server, "manual"), {"index", *links_of_the_console()}, {}
        while topics := {it.split("/")[0] for it in links} - sections.keys():
            for topic in topics:
                # A missing page comes in between, so that the previous one is not taken for this one.
                page.goto(f"{page.origin}#/manual/none")
                page.wait_for_selector("main .notice")
                go(page, f"manual/{topic}").wait_for_selector(".manual")
                found, sections[topic], unlinked = page.evaluate(DRAWN)
                assert not unlinked, (topic, unlinked)
                links.update(found)
        deep = [it.split("/") for it in links if "/" in it]
        dead = [(topic, anchor) for topic, anchor in deep if anchor not in sections[topic]]
        assert len(deep) > 100 and not dead, dead
        written = {it.stem for it in (servers.REPOSITORY / "deploy/manual").glob("*.md")}
        assert written <= sections.keys(), written - sections.keys()

        expect(go(page, "manual/RK4006").get_by_role("heading", name="RK4006")).to_be_in_viewport()
        # Within one page, and to another one.
        for name, heading in ("Settings", "Settings"), ("the audit log", None), ("HTTPS", "HTTPS"):
            link = go(page, "manual/console").locator(".manual").get_by_role("link", name=name, exact=True).last
            link.click()
            target = page.get_by_role("heading", name=heading, exact=True) if heading else page.locator("h1", has_text="udit")
            expect(target).to_be_in_viewport()
            page.go_back()
            expect(link).to_be_in_viewport()
