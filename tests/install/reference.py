"""The manual is whole: it names all that a server has, its links lead somewhere, and `man` reads it."""

import re
from functools import cache

from common import REPOSITORY, VERSION, expect, named, run, scratch


@cache
def written():
    run("ringkeeper", "help", "--write", folder := scratch())
    return folder


def links_lead_somewhere_and_the_contents_have_every_page():
    pages = {page.name: page.read_text() for page in (written() / "html").iterdir()}
    for name, text in pages.items():
        expect(f'href="{name}"' in pages["index.html"] + pages["alerts.html"], f"index.md lacks {name}")
        for target, anchor in re.findall(r'href="(?!http)([^"#]*)#?([^"]*)"', text):
            found = pages.get(target or name)
            expect(found and (not anchor or f'id="{anchor}"' in found), f"{name} links to {target}#{anchor}")
    return f"{len(pages)} pages"


def mandoc_reads_the_man_pages():
    pages = sorted(written().glob("man?/*"))
    run("mandoc", "-Tlint", "-Werror", *pages)
    expect("ringkeeper-tls - TLS" in run("mandoc", "-Tascii", written() / "man7/ringkeeper-tls.7"), "a page lacks its name")
    return f"{len(pages)} pages"


def every_word_and_setting_is_there():
    words = re.findall(r'Word::\w+ => "(\w{4})"', (REPOSITORY / "src/state/words/mod.rs").read_text())
    settings = re.findall(r"^([^#=]+)=", run("ringkeeper", "check-config"), re.M)
    for topic, names in ("words", words), ("settings", settings):
        missing = set(names) - set(run("ringkeeper", "help", topic).split())
        expect(len(names) > 10 and not missing, f"{topic} lacks {missing}")
    return f"{len(words)} words, {len(settings)} settings"


def every_topic_that_a_message_or_an_alert_names_is_there():
    topics = set(run("grep", "-rhoP", r"ringkeeper help \K[a-zA-Z][a-z][\w-]+", "src", "deploy", "-I", cwd=REPOSITORY).split())
    topics |= set(re.findall(r"- alert: (\w+)", (REPOSITORY / "deploy/chart/files/alerts.yaml").read_text()))
    topics |= set(re.findall(r'"(Ringkeeper\w+)"', (REPOSITORY / "src/console/health.rs").read_text()))
    for topic in topics | {VERSION, "zk_znode_count", "/readyz"}:
        run("ringkeeper", "help", topic)
    return f"{len(topics)} topics"


def failing_commands_give_a_code_that_is_explained():
    nobody = "--server 127.0.0.1:1 --connect-timeout 1"
    for command in ["serve /none", "check-config /none", "adopt /none", "health /none", "import /none --data-dir /none",
                    "export --data-dir /none /none", "cert /dev/null/keys", "inspect /none", "recover /none", "help nonsense", "explain 1",
                    f"member list {nobody}", f"ok-to-stop {nobody}", f"handover {nobody}", f"slow {nobody}",
                    f"end-session 0x1 {nobody}", f"shell {nobody} ls /"]:
        said = run("ringkeeper", *command.split(), fails=True)
        expect(code := re.search(r"\[(RK\d{4})]", said), f"ringkeeper {command} gives no code: {said}")
        run("ringkeeper", "explain", code[1])


def checks():
    return named(links_lead_somewhere_and_the_contents_have_every_page, mandoc_reads_the_man_pages, every_word_and_setting_is_there,
                 every_topic_that_a_message_or_an_alert_names_is_there, failing_commands_give_a_code_that_is_explained)
