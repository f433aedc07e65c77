"""`member set` succeeds only on an answer."""

import socket
import subprocess

import servers


def member_set(server, ids, *flags):
    lines = " ".join(f"server.{it}=localhost:{it}:1{it};2{it}" for it in ids)
    words = [servers.ringkeeper_binary(), "member", "set", lines, f"--server={server}", "--timeout=1s", "--connect-timeout=3s", *flags]
    done = subprocess.run(words, capture_output=True, text=True, timeout=60, check=False)
    return done.returncode, done.stdout + done.stderr


def test_silence_is_no_outage_and_a_hook_asks_only_if_pods_go():
    with socket.create_server(("127.0.0.1", 0)) as silent:
        server = f"127.0.0.1:{silent.getsockname()[1]}"
        code, said = member_set(server, [1], "--if-serving", "--remove-only", "--running-pods=3")
        assert code == 1
        assert "RK6032" in said
        for pods in "1", "$(PODS)":
            assert member_set(server, [1], "--remove-only", f"--running-pods={pods}")[0] == 0


def test_a_refused_login_is_no_outage_and_matters_only_for_a_change(ensemble):
    three = ensemble(3)
    first = three[1]
    [port] = servers.unused_ports(1)
    first.settings = f"enforce.auth.enabled=true\nenforce.auth.schemes=digest\nadmin.enableServer=true\nadmin.serverPort={port}\n"
    first.restart()
    server = f"{first.host}:{first.client_port}"
    verify = f"--verify-at={first.host}:{port}"
    for ids, flags in ([1, 2, 3], ["--if-serving"]), ([1], [verify, "--remove-only"]), ([1, 2, 3, 4], [verify]):
        code, said = member_set(server, ids, *flags)
        assert code == 1
        assert "the login is refused" in said
    for ids, flags in ([1, 2, 3], [verify]), ([1, 2, 3, 4], [verify, "--remove-only"]):
        code, said = member_set(server, ids, *flags)
        assert code == 0, said
    for stopped in three.members[1:], [first]:
        for member in stopped:
            member.kill()
        code, said = member_set(server, [1], "--if-serving")
        assert code == 0
        assert "does not serve" in said
        with socket.create_server(("127.0.0.1", 0)) as silent:
            assert member_set(f"{server},127.0.0.1:{silent.getsockname()[1]}", [1], "--if-serving")[0] == 1
