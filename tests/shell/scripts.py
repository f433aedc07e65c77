"""zkCli.sh beside ZooKeeper 3.9.5's own shell, and zkServer.sh beside Debian's. deploy/manual/zkcli.md declares what may differ."""

import difflib
import re
import subprocess
from pathlib import Path

from rig import LOGINS, Running, expect, has, same, scratch, servers, until

EVENTS = r"\nWATCHER::\n|\nWatchedEvent .*\n"
DECLARED = r"(?m)^[\d:,]{12} ERROR .*\n|^\tat .*\n|^ringkeeper: .*\n|^ZooKeeper JMX .*\n|(?<=CLI version: 3\.9\.5-).*"
# Two runs make their znodes one after the other. `zkcli_arguments` compares these fields, on the same znode.
OF_THE_RUN = r"(?m)(?<=Zxid = 0x)\w+|(?<=time = ).*|(?<=Owner = 0x)\w\w+|(?<=zxid: )\d+|(?<=^version=)\w+|^\w{9}(?= 127)"


def programs(*flags):
    return [*servers.JAVA_CLIENT, *flags, "-cp", servers.classpath("apache39"), "org.apache.zookeeper.ZooKeeperMain"], ["zkCli.sh"]


def transcript(code, out, err):
    """Java prints events from another thread, at any place."""
    return re.sub(DECLARED, "", f"exit {code}\nstdout:\n{re.sub(EVENTS, '', out)}stderr:\n{err}")


def compare(apache, ours):
    expect(apache == ours, "\n" + "".join(difflib.unified_diff(apache.splitlines(True), ours.splitlines(True), "Apache", "ringkeeper")))


def zkcli_transcript(rig):
    (rig.folder / "members").write_text(rig.member)
    text = Path(__file__).with_name("zkcli.txt").read_text().replace("MEMBER", rig.member).replace("SERVER", rig.address)
    lines, found = [line for line in text.splitlines() if not line.startswith("#")], []
    for program in programs():
        cli = Running(rig, [*program, "-server", rig.address])
        for line in lines:
            cli.says(line[2:]) if line.startswith("@ ") else cli.send(line + "\n")
        whole = transcript(cli.process.wait(120), cli.text(), cli.text("err"))
        found.append(re.sub(OF_THE_RUN, "", whole) + "".join(sorted(re.findall(EVENTS, re.sub(OF_THE_RUN, "", cli.text())))))
    compare(*found)
    same(set(re.findall(r"^\t(\w+) ", found[0], re.M)) - {line.split(" ")[0] for line in lines}, set())
    return f"{sum(not line.startswith('@') for line in lines)} commands, {len(found[0].splitlines())} lines"


def zkcli_arguments(rig):
    rig.zk.create("/fixed", b"\xff\xed\xa0\x80 text", ephemeral=True)
    login = f"-Djava.security.auth.login.config={LOGINS}/client.conf"
    nobody = Running(rig, ["zkCli.sh", "-server", f"127.0.0.1:{servers.unused_ports(1)[0]}", "ls", "/"])
    cases = [("-r -timeout 20000 -waitforconnection get -s /fixed", ""), ("get /none", ""), ("nonsense", ""), ("set -b /fixed a!bc", ""),
             ("addWatch relative", ""), ("-timeout", "create /own x auth::r\ngetAcl /own\ndelete /own\ndelete -v x /fixed\nls /\n")]
    for words, text in cases:
        runs = [rig.run(*program, "-server", rig.address, *words.split(), input=text.encode(), code=None, TZ="UTC", CLIENT_JVMFLAGS=login)
                for program in programs(login, "-Dzookeeper.fips-mode=false")]
        compare(*(transcript(done.returncode, done.out, done.err) for done in runs))
    done = rig.run(*programs()[0], *nobody.process.args[1:], code=None)
    compare(transcript(done.returncode, done.out, done.err), transcript(nobody.process.wait(60), nobody.text(), nobody.text("err")))


def zkserver_status(rig):
    (rig.folder / "dynamic").write_text(rig.member + "\n")
    cases = [("status", f"clientPort={rig.port}\nclientPortAddress=127.0.0.1"), ("status", f"dynamicConfigFile={rig.folder}/dynamic"),
             ("status", f"clientPort={servers.unused_ports(1)[0]}"), ("status", "dynamicConfigFile=/dev/null"), ("stop", "")]
    for command, text in cases:
        (rig.folder / "status.cfg").write_text(f"dataDir={rig.folder}\n{text}\n")
        runs = [rig.run(program, command, rig.folder / "status.cfg", code=None) for program in ("/usr/share/zookeeper/bin/zkServer.sh", "zkServer.sh")]
        compare(*(transcript(done.returncode, done.out, done.err) for done in runs))


def zkserver_life(rig):
    home, [port] = scratch(), servers.unused_ports(1)
    pid_file = home / "data/zookeeper_server.pid"
    (home / "zoo.cfg").write_text(f"dataDir={home}/data\nclientPort={port}\nadmin.enableServer=false\nringkeeper.pin=false\npreAllocSize=1024\n")

    def script(command, code=0):
        return rig.run("zkServer.sh", "--config", home, command, code=code).out

    def serves():
        until("the server", lambda: "Mode: standalone" in script("status", None))

    try:
        same(script("start"), "Starting zookeeper ... STARTED\n")
        same(script("start", 1), f"Starting zookeeper ... already running as process {pid_file.read_text()}.\n")
        serves()
        same(script("restart"), "Stopping zookeeper ... STOPPED\nStarting zookeeper ... STARTED\n")
        serves()
    finally:
        script("stop")
    script("status", 1)
    with subprocess.Popen(["cat"], stdin=subprocess.PIPE) as stranger:
        pid_file.write_text(str(stranger.pid))
        script("stop")
    same(stranger.returncode, 0)
    server = Running(rig, ["zkServer.sh", "start-foreground"], ZOOCFGDIR=str(home))
    serves()
    server.process.terminate()
    server.ends()
    has(script("version"), r"^Apache ZooKeeper, version 3\.9\.5-ringkeeper")
    has(script("print-cmd"), f'"serve" "{home}/zoo.cfg"')


COMPARISONS = [zkcli_transcript, zkcli_arguments, zkserver_status]
