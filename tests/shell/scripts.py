"""zkCli.sh beside ZooKeeper 3.9.5's own shell, and zkServer.sh beside Debian's. deploy/manual/zkcli.md declares what may differ."""

import difflib
import re
import subprocess
from pathlib import Path

from rig import LOGINS, Running, expect, has, same, scratch, servers, until
from standins import Refuser

EVENTS = r"\nWATCHER::\n|\nWatchedEvent .*\n"
DECLARED = r"(?m)^[\d:,]{12} ERROR .*\n|^\tat .*\n|^Caused by: .*\n|^\t\.\.\. \d+ more\n|^ringkeeper: .*\n|^ZooKeeper JMX .*\n|(?<=CLI version: 3\.)\d+\.\d+-.*|^\texit \n"
# Two runs make their znodes one after the other. `zkcli_arguments` compares these fields, on the same znode.
OF_THE_RUN = r"(?m)(?<=Zxid = 0x)\w+|(?<=time = ).*|(?<=Owner = 0x)\w\w+|(?<=zxid: )\d+|(?<=^version=)\w+|^\w{9}(?= 127)"


def programs(*flags):
    return [*servers.JAVA_CLIENT, *flags, "-cp", servers.classpath("apache39"), "org.apache.zookeeper.ZooKeeperMain"], ["zkCli.sh"]


def transcript(code, out, err):
    """Java prints events from another thread, at any place."""
    return re.sub(DECLARED, "", f"exit {code}\nstdout:\n{re.sub(EVENTS, '', out)}stderr:\n{err}")


def compare(apache, ours):
    expect(apache == ours, "\n" + "".join(difflib.unified_diff(apache.splitlines(True), ours.splitlines(True), "Apache", "ringkeeper")))


def type_into_both(rig, server, lines):
    found = []
    for program in programs():
        cli = Running(rig, [*program, "-server", server])
        for line in lines:
            cli.says(line[2:]) if line.startswith("@ ") else cli.send(line + "\n")
        whole = transcript(cli.process.wait(120), cli.text(), cli.text("err"))
        found.append(re.sub(OF_THE_RUN, "", whole) + "".join(sorted(re.findall(EVENTS, re.sub(OF_THE_RUN, "", cli.text())))))
    compare(*found)
    return found[0]


def zkcli_transcript(rig):
    (rig.folder / "members").write_text(rig.member)
    text = Path(__file__).with_name("zkcli.txt").read_text().replace("MEMBER", rig.member).replace("SERVER", rig.address)
    text = text.replace("NUL", "\0").replace("BEL", "\a").replace("SPACES", "  ")
    lines = [line for line in text.splitlines() if not line.startswith("#")]
    whole = type_into_both(rig, rig.address, lines)
    same(set(re.findall(r"^\t(\w+) ", whole, re.M)) - {line.split(" ")[0] for line in lines}, set())
    return f"{sum(not line.startswith('@') for line in lines)} commands, {len(whole.splitlines())} lines"


def zkcli_refusals(rig):
    """Each command meets each error that a server can send, a lost connection, and the end of its session."""
    asking = ["addWatch /w", "config", "create /z", "create -e /z", "delete /z", "deleteall /z", "delquota /z", "get /z", "getAcl /z",
              "getAllChildrenNumber /z", "getEphemerals /z", "listquota /z", "ls /z", "ls -R /z", "reconfig -remove 2", "removewatches /z",
              "set /z x", "setAcl /z world:anyone:r", "setAcl -R /z world:anyone:r", "setquota -n 1 /z", "stat /z", "sync /z", "whoami"]
    codes = [-2, -4, -5, -6, -8, -13, -14, -101, -102, -103, -108, -110, -111, -114, -118, -119, -120, -121, -123, -124, -125, -127]
    lines = ["@ SyncConnected", *(line for code in codes for line in [f"addauth error {-code}", *asking])]
    lines += ["addauth error last", "set /z x", "@ Expired", "ls /z", "quit"]
    type_into_both(rig, Refuser().address, lines)
    return f"{len(asking)} commands, {len(codes)} errors"


def zkcli_ends(rig):
    """What Apache's shell does not catch. The command behind it shows whether the shell has ended."""
    rig.put({"/ends": b""})
    lines = ["redo x", "redo 0xg", "redo 08", "redo 0x+1", "redo #a", 'redo ""', "set -v x /ends x", "setAcl -v x z x", "delete -v x z", "delete -v 2147483648 /ends",
             *(f"set -b /ends {text}" for text in ["a", "a=", "=", "YQ=", "YQ=a", "YQ==a", "YWJj=", "YQü", "YR"])]
    cases = [(f"-server {rig.address} -waitforconnection", f"{line}\nget /ends\n") for line in lines]
    for name, limits in ("word", b"count=x"), ("bare", b"count"):
        rig.put({f"/{name}": b"", f"/zookeeper/quota/{name}/zookeeper_limits": limits})
        cases += [(cases[0][0], f"{command} /{name}\nget /ends\n") for command in ("listquota", "setquota -n 1", "delquota -n")]
    nobody = f"-server 127.0.0.1:{servers.unused_ports(1)[0]}"
    cases += [(f"{nobody} -timeout x", ""), (f"{nobody} -timeout 500 -waitforconnection", "")]
    found = [[], []]
    for words, text in cases:
        for runs, program in zip(found, programs()):
            done = rig.run(*program, *words.split(), input=text.encode(), code=None)
            runs.append(f"{words}\n{text}{transcript(done.returncode, done.out, done.err)}")
    for name in "word", "bare":
        rig.zk.delete(f"/zookeeper/quota/{name}", recursive=True)
    compare(*map("".join, found))
    return f"{len(cases)} runs"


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


def zkcli_of_3_10(rig):
    """3.9.5 has neither `exit` nor dns-srv://."""
    def ended_by(word):
        done = rig.run("zkCli.sh", "-server", rig.address, input=f"create -e /{word}\nget /none\n{word}\ncreate /after\n".encode(), code=1)
        same([rig.zk.exists(path) for path in (f"/{word}", "/after")], [None, None])
        return transcript(done.returncode, done.out, done.err).replace(f"/{word}", "")

    compare(ended_by("quit"), ended_by("exit"))
    has(rig.run("zkCli.sh", "-server", "dns-srv://zk.invalid/app", "ls", "/", code=2).err, "DNS SRV")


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
    has(script("version"), r"^Apache ZooKeeper, version 3\.9\.7-ringkeeper")
    has(script("print-cmd"), f'"serve" "{home}/zoo.cfg"')


COMPARISONS = [zkcli_transcript, zkcli_refusals, zkcli_ends, zkcli_arguments, zkcli_of_3_10, zkserver_status]
