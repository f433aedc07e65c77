"""Runs secure.md, replace-disk.md and replace-ca.md on four hosts."""

import os
import subprocess
from pathlib import Path

import namespaces
import pytest
from fixture import servers
from manual import Command, compare, of_test

CURL = "curl -fsS --noproxy '*' --cacert clients/authority.pem"


def access_checks(host: str) -> list[Command]:
    """Without the super user's password, the operator's certificate is just another one of the client CA."""
    shell = f"env -u RINGKEEPER_PROFILE ringkeeper shell --server {host}:2281 --trust-store clients/authority.pem --key-store"
    app, other, path = f"{shell} clients/app.pem", f"{shell} clients/operator.pem", f"/app/password-{host}"
    refused = f"{other} get {path}", f"{other} set {path} changed", f"{app} create /zookeeper/quota/app"
    return [
        Command(f"{app} create {path} secret; {app} acl {path}", ["anyone"]),
        *(Command(f"{command} || echo exit code $?", ["exit code 6"]) for command in refused),
    ]


def steps() -> list[Command]:
    stop, *start = of_test("replace-disk", __file__)
    return [
        *of_test("secure", __file__),
        *(check for host in ("zk1", "zk2", "zk3") for check in access_checks(host)),
        Command("ssh zk1 ringkeeper health --wait 60 /etc/ringkeeper/zoo.cfg", ["serving"]),
        Command("ringkeeper status --wait 60 --json | jq -c '[.findings[] | select(.level == \"note\")]'", ["[]"]),
        Command(f"{CURL} --cert clients/operator.pem https://zk1:8080/api/ensemble | jq -c '[.members[].console]'",
                ['[null,"zk2:8080","zk3:8080"]']),
        Command(f"{CURL} https://zk1:8080/member", fails=True),
        Command(f"{CURL} --cert $HOSTS/zk2/etc/member.pem https://zk1:8080/member", fails=True),
        Command(f"{CURL} --cert clients/app.pem -H 'Authorization: x509' https://zk1:8080/commands/snapshot", ["403"], fails=True),
        stop,
        Command("ringkeeper backup save while-down.snapshot; rm -r $HOSTS/zk2/data; mkdir $HOSTS/zk2/data"),
        *start,
        Command("ringkeeper shell get /app/mode --server zk2:2281", ["fast"]),
        *of_test("replace-ca", __file__),
        Command("ringkeeper shell top clients --once"),
        Command("ringkeeper shell top --once", ["members zk3:2281"]),
        Command("ringkeeper shell ls / --key-store $retired/clients/operator.pem --connect-timeout 2", ["rejects the certificate"],
                fails=True),
        Command("for n in 1 2 3; do ringkeeper ok-to-stop --wait $n; ssh zk$n systemctl restart ringkeeper; done"),
        Command("ringkeeper status --wait 60; ringkeeper member remove 3; ringkeeper member add server.3=zk3:2888:3888", ["GOOD"]),
        Command("grep 'handshake would fail' $HOSTS/*/log", fails=True),
        # One host is back at the old CAs. It rejects the operator, but still serves and votes.
        Command("put zk3 member-ca.pem < $retired/members/authority.pem; put zk3 client-ca.pem < $retired/clients/authority.pem"),
        Command("until { ringkeeper status || true; } > seen; grep 'Correct its ssl' seen && grep 'certificate of server' seen; "
                "do sleep 1; done"),
        Command("ringkeeper ok-to-stop 3", ["may not recover"], fails=True),
    ]


def run_on_hosts(commands: list[Command], tmp_path: Path) -> None:
    if os.geteuid() or not namespaces.are_allowed():
        pytest.skip("it needs root, and a machine that allows namespaces")
    script = ["set -eo pipefail", "umask 022", f". {servers.LIB}/hosts.sh"]
    for number, step in enumerate(commands):
        text = f"if {step.text}; then exit 1; fi" if step.fails else step.text
        script.append(f"{{ {text}\n}} >{tmp_path}/{number}.out 2>&1\n: >{tmp_path}/{number}.done")
    variables = {"PATH": os.environ["PATH"], "BINARY": str(Path(servers.ringkeeper_binary()).resolve())}
    subprocess.run(namespaces.around("timeout", "400", "bash", "-c", "\n".join(script)), cwd=tmp_path, env=variables,
                   stdin=subprocess.DEVNULL)
    for log in tmp_path.glob("hosts/*/log"):
        print(log, log.read_text()[-2000:])
    for number, step in enumerate(commands):
        output = (tmp_path / f"{number}.out").read_text(errors="replace")
        assert (tmp_path / f"{number}.done").exists(), f"$ {step.text}\n{output}"
        compare(step, output)


@pytest.mark.system
def test_the_pages_work_from_the_operators_host(tmp_path: Path) -> None:
    run_on_hosts(steps(), tmp_path)
