"""The access file as an operator handles it: `access add-user`, `check-config`, the start and SIGHUP."""

import base64
import hashlib
import os
import pty
import signal
import subprocess
import termios
import tomllib
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from pathlib import Path

import pytest
from fixture import servers, wait_for
from kazoo.client import KazooClient
from kazoo.exceptions import NoAuthError


def digest(user: str, password: str = "sesame", algorithm: str = "sha1") -> str:
    return base64.b64encode(hashlib.new(algorithm, f"{user}:{password}".encode()).digest()).decode()


USERS = f'[users]\nann = "{digest("ann")}"\n'
RULES = f'{USERS}[subtrees]\n"/a" = ["digest:ann:cdrwa"]\n'


def run(*words: object, code: int = 0, typed: str = "", **variables: str) -> str:
    done = subprocess.run(
        [servers.ringkeeper_binary(), *map(str, words)],
        input=typed,
        env=variables,
        text=True,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        timeout=120,
        check=False,
    )
    assert done.returncode == code, done.stdout
    assert "sesame" not in done.stdout
    assert digest("ann") not in done.stdout
    return done.stdout


@pytest.fixture
def file(tmp_path: Path) -> Path:
    return tmp_path / "access.toml"


def zoo_cfg(file: Path, more: str = "") -> Path:
    cfg = file.with_name("zoo.cfg")
    cfg.write_text(f"dataDir={file.parent}/data\nclientPort={servers.unused_ports(1)[0]}\nringkeeper.accessFile={file}\n{more}")
    return cfg


@contextmanager
def connected(port: int) -> Iterator[KazooClient]:
    client = KazooClient(f"127.0.0.1:{port}", timeout=40)
    client.start(60)
    try:
        yield client
    finally:
        client.stop()
        client.close()


def is_refused(client: KazooClient, path: str = "/a") -> bool:
    try:
        client.exists(path)
    except NoAuthError:
        return True
    return False


def reload(server: servers.Server) -> str:
    """Sends SIGHUP, and returns what the server logs about it."""
    start = len(server.log.read_text())
    server.process.send_signal(signal.SIGHUP)
    wait_for("the reload ends", lambda: any(it in server.log.read_text()[start:] for it in ("settings reloaded", "stay as they are")), 60)
    return server.log.read_text()[start:]


def test_sighup_takes_the_key_the_file_and_the_mode_on_all_shards(file: Path) -> None:
    with servers.Server("ringkeeper", "ringkeeper.shards=2\nringkeeper.pin=false\npreAllocSize=64\n") as server, ExitStack() as stack:
        clients = [stack.enter_context(connected(server.port)) for _ in range(6)]
        base, key = server.cfg.read_text(), f"ringkeeper.accessFile={file}\n"
        for settings, text, logged, closed in [
            (key, RULES, "subtrees=1 (was 0)", ["/a"]),
            (key, RULES + '"/b" = []\n', "subtrees=2 (was 1)", ["/a", "/b"]),
            (key, RULES, "no longer list subtree /b", ["/a"]),
            (key, RULES, "nothing new", ["/a"]),
            (key, "", "is empty", ["/a"]),
            (key, USERS, "may be incomplete", ["/a"]),
            (key + "ringkeeper.accessMode=report", RULES + '"/b" = ["ip:x:r"]\n', f"{file}:5: ", ["/a"]),
            (key + "ringkeeper.accessMode=reprot", RULES, "is not a mode", ["/a"]),
            (key.replace(".toml", ".missing"), RULES, "cannot be read", ["/a"]),
            (key + "ringkeeper.accessMode=report", RULES, "accessMode=report", []),
            (key, RULES, "accessMode=enforce", ["/a"]),
            ("", RULES, "RK4011", []),
        ]:
            server.cfg.write_text(base + settings)
            file.write_text(text)
            assert logged in reload(server)
            for client in clients:
                assert [path for path in ("/a", "/b") if is_refused(client, path)] == closed, logged
        assert digest("ann") not in server.log.read_text()


def test_a_changed_secret_is_reported_until_the_edit_is_reverted(tmp_path: Path) -> None:
    secret, jaas, password = (tmp_path / name for name in ("secret", "jaas", "password"))
    module = 'Server {{ org.apache.zookeeper.server.auth.DigestLoginModule required user_ann="{}"; }};'
    first = {secret: "a" * 20, jaas: module.format("first"), password: "secret"}
    for path, text in first.items():
        path.write_text(text)
    (admin,), key = servers.unused_ports(1), "DigestAuthenticationProvider.superDigest"
    # Only the admin port has TLS, so no other port reports its store.
    settings = (
        f"{key}=super:{digest('super', 'first')}\nringkeeper.sessionSecretFile={secret}\njava.security.auth.login.config={jaas}\n"
        f"admin.enableServer=true\nadmin.serverAddress=127.0.0.1\nadmin.serverPort={admin}\nadmin.portUnification=true\npreAllocSize=64\n"
        f"ssl.quorum.keyStore.location={servers.REPOSITORY}/tests/certificates/server.p12\nssl.quorum.keyStore.passwordPath={password}\n"
    )
    with servers.Server("ringkeeper", settings) as server:
        first[server.cfg] = server.cfg.read_text()
        waiting = f"a restart: {key}, java.security.auth.login.config, ringkeeper.sessionSecretFile"
        reports = waiting, "cannot load the changed files of ssl.quorum.*"

        def status() -> str:
            words = [servers.ringkeeper_binary(), "status", "-s", f"127.0.0.1:{server.port}", "--admin", f"http://127.0.0.1:{admin}"]
            return " ".join(subprocess.run(words, capture_output=True, text=True, timeout=120, check=False).stdout.split())

        server.cfg.write_text(first[server.cfg].replace(digest("super", "first"), digest("super")))
        for path, text in (secret, "sesame" * 4), (jaas, module.format("sesame")), (password, "sesame"):
            path.write_text(text)
        said = reload(server)
        assert waiting in said
        assert "nothing new" not in said
        wait_for("status reports all changes", lambda: all(map(status().__contains__, reports)), 60)
        assert not any(it in status() + server.log.read_text() for it in ("sesame", digest("super")))
        for path, text in first.items():
            path.write_text(text)
        assert "nothing new" in reload(server)
        wait_for("status reports none", lambda: (said := status()) and not any(it in said for it in ("a restart", reports[1])), 60)


def test_a_broken_file_stops_the_server_but_no_other_command(file: Path) -> None:
    file.write_text(RULES)
    with servers.Server("ringkeeper", f"ringkeeper.accessFile={file}\npreAllocSize=64\n") as server:
        file.write_text(RULES.replace("cdrwa", "sesame"))
        assert "serving" in run("health", server.cfg)
        server.kill()
        for command in "serve", "check-config":
            assert f"{file}:4: " in run(command, server.cfg, code=2)
        os.truncate(file, 1 << 40)
        assert "larger than 4 MiB" in run("serve", server.cfg, code=2)
        file.unlink()
        os.mkfifo(file)
        assert "not a regular file" in run("serve", server.cfg, code=2)
        for command in "inspect", "purge", "tune":
            run(command, server.cfg)


def test_check_config_prints_the_rules_and_warns(file: Path) -> None:
    file.write_text(RULES + '"/" = []\n')
    said = run("check-config", "--strict", zoo_cfg(file), code=2)
    assert '# access rule: "/a" = ["digest:ann:cdrwa"]' in said
    assert f"Warning: {file}:5: the rule of / locks clients out of /zookeeper/config" in said


def test_a_mounted_zoo_cfg_must_not_contradict_the_variables(file: Path) -> None:
    file.write_text(RULES)
    for setting, name, value in (
        ("accessFile=", "RINGKEEPER_ACCESS_FILE", str(file)),
        ("accessMode=enforce", "RINGKEEPER_ACCESS_MODE", "report"),
    ):
        zoo_cfg(file, f"ringkeeper.{setting}\n")
        assert name in run("container", code=2, ZOO_CONF_DIR=str(file.parent), **{name: value})


def test_add_user_takes_the_password_from_each_source(file: Path) -> None:
    (secret := file.with_name("password")).write_bytes(b"\xef\xbb\xbfsesame\r\n")
    run("access", "add-user", file, "ann", "--password-file", secret, RINGKEEPER_PASSWORD="other")
    run("access", "add-user", file, 'b."ü\\', typed="other", RINGKEEPER_PASSWORD="sesame")
    names = [f"user{number}" for number in range(8)]
    with ThreadPoolExecutor(8) as pool:
        list(pool.map(lambda name: run("access", "add-user", file, name, typed="sesame\n"), names))
    assert tomllib.loads(file.read_text()) == {"users": {name: digest(name) for name in ["ann", 'b."ü\\', *names]}}
    assert file.stat().st_mode & 0o777 == 0o600


@pytest.mark.parametrize(("again", "code"), [(b"sesame\n", 0), (b"sesamo\n", 1)])
def test_add_user_asks_twice_without_an_echo(file: Path, again: bytes, code: int) -> None:
    keyboard, terminal = pty.openpty()
    with subprocess.Popen(
        [servers.ringkeeper_binary(), "access", "add-user", file, "ann"], stdin=terminal, stderr=subprocess.PIPE, env={}
    ) as command:
        prompt = command.stderr.read(10)
        echo = termios.tcgetattr(terminal)[3] & termios.ECHO
        os.write(keyboard, b"sesame\n" + again)
        assert (prompt, echo, command.wait(60)) == (b"Password: ", 0, code)
    assert termios.tcgetattr(terminal)[3] & termios.ECHO
    assert not file.exists() if code else file.read_text() == USERS
    os.close(keyboard)
    os.close(terminal)


def test_add_user_keeps_comments_owner_mode_and_links(file: Path) -> None:
    text = f'# Rules\n{RULES}"/b" = ["digest:bob:r"]  # soon\n'
    file.write_text(text)
    file.chmod(0o640)
    if os.geteuid() == 0:
        os.chown(file, 1234, 5678)
    before = file.stat()
    (link := file.with_name("link")).symlink_to(file)
    assert "bob, who is not in [users]" in run("access", "add-user", link, "ann", typed="new")
    after = file.stat()
    assert file.read_text() == text.replace(digest("ann"), digest("ann", "new"))
    assert (after.st_mode, after.st_uid, after.st_gid) == (before.st_mode, before.st_uid, before.st_gid)
    assert after.st_ino != before.st_ino
    assert sorted(file.parent.iterdir()) == [file, link]


def test_add_user_follows_the_algorithm_and_changes_nothing_after_an_error(file: Path) -> None:
    cfg = zoo_cfg(file, "DigestAuthenticationProvider.digestAlg=SHA-256\n")
    run("access", "add-user", file, "ann", "--config", cfg, typed="sesame")
    for words, typed, reason in [
        ([file, "bob"], "sesame", "--config"),
        ([file, "bob:sesame"], "a", "colon"),
        ([file, "bob"], "\n", "empty"),
        ([file, "bob"], "a\nb", "one line"),
        ([file, "bob", "--password-file=sesame"], "", "No such file"),
        ([file, "bob", f"--config={cfg}.missing"], "a", "cannot be read"),
        ([cfg, "bob"], "a", "invalid TOML"),
    ]:
        assert reason in run("access", "add-user", *words, typed=typed, code=1)
    assert tomllib.loads(file.read_text()) == {"users": {"ann": digest("ann", algorithm="sha256")}}
