"""The plans of `ringkeeper adopt` are carried out on real Apache servers. A folder stands for each host, and a script for its systemd."""

import os
import shlex
from dataclasses import replace

import manual
from clients import connected, writing
from common import expect, named, need_own_machine, run, scratch, servers, until

SYSTEMCTL = """#!/bin/bash
cd "$(dirname "$0")"
case $1 in
enable) sh $3.unit >>$3.log 2>&1 & echo $! >$3.pid ;;
disable) kill $(<$3.pid) && tail -s0.05 --pid $(<$3.pid) -f /dev/null && rm $3.pid ;;
is-active) [ -e $3.pid ] ;;
esac
"""


class Host:
    def __init__(self, number, settings):
        need_own_machine()
        self.folder, self.port = (folder := scratch()), 2200 + number
        self.shell = {"cwd": folder, "env": os.environ | {"PATH": f"{folder}:{os.environ['PATH']}"}}
        files = {
            "apache/zoo.cfg": f"dataDir={folder}/old\ndataLogDir={folder}/old-log\nadmin.enableServer=false\npreAllocSize=64\n{settings}",
            "old/myid": f"{number}\n",
            "systemctl": SYSTEMCTL,
            "zookeeper.unit": "exec " + shlex.join(servers.command("apache39", folder / "apache/zoo.cfg", [])),
            "ringkeeper.unit": f"exec setpriv --reuid=nobody --regid=nogroup --clear-groups ringkeeper serve {folder}/ours/zoo.cfg",
        }
        for name, text in files.items():
            (folder / name).parent.mkdir(exist_ok=True)
            (folder / name).write_text(text)
        (folder / "systemctl").chmod(0o755)
        self.run("systemctl enable --now zookeeper")

    def run(self, command, **options):
        return run("sh", "-ec", command, **self.shell, **options)

    def follow(self, steps):
        here = "apache --config-dir ours --data-dir new --owner nobody"
        manual.follow([replace(step, text=step.text.replace("/etc/zookeeper/conf", here),
                               shown=[line.replace("/etc/ringkeeper", f"{self.folder}/ours") for line in step.shown]) for step in steps], **self.shell)

    def mode(self):
        return until(f"the server at {self.port}", lambda: servers.four_letter_word(self.port, "srvr").partition(b"Mode: ")[2].split())[0]


def an_ensemble_under_load():
    members = "".join(f"server.{n}=127.0.0.1:290{n}:390{n};220{n}\n" for n in (1, 2, 3))
    hosts = [Host(n, f"initLimit=20\nsyncLimit=10\nreconfigEnabled=true\n{members}") for n in (1, 2, 3)]
    hosts.sort(key=Host.mode)
    *preparing, moving = manual.of_test("from-zookeeper", __file__)
    with writing(",".join(f"127.0.0.1:{host.port}" for host in hosts)) as written:
        for steps in preparing, [moving]:
            for host in hosts:
                host.follow(steps)
        hosts[0].run("sh plan.sh back")
        hosts[0].mode()
    for host, unit in zip(hosts, ["zookeeper", "ringkeeper", "ringkeeper"]):
        host.run(f"systemctl disable --now {unit}")
    return f"{len(written)} writes and the session kept"


def a_standalone_server_and_back():
    host = Host(4, "clientPort=2204\n")

    def write(version):
        host.mode()
        with connected("127.0.0.1:2204") as client:
            client.set("/", b"", version)

    write(0)
    refused = host.run("JVMFLAGS=-Dzookeeper.authProvider.1=com.example.Own ringkeeper adopt apache", fails=True)
    expect("com.example.Own" in refused and "systemctl" not in refused, f"a plan in spite of an obstacle: {refused}")
    *planning, preparing, _ = manual.of_test("from-zookeeper", __file__)
    host.follow(planning)
    packaged = "mkdir ours new; echo dataDir=$PWD/new >ours/zoo.cfg"
    expect("prepare first" in host.run(f"{packaged}; sh plan.sh stop", fails=True), "it moves to the package's zoo.cfg")
    host.follow([preparing])
    expect("Apache still runs" in host.run("sh plan.sh start", fails=True), "it imports from a running server")
    host.run("sh plan.sh stop; sh plan.sh start")
    write(1)
    expect("Apache has run" in host.run("touch old/version-2/new; sh plan.sh back", fails=True), "it replaces newer data")
    host.run("rm old/version-2/new; sh plan.sh back")
    write(2)
    host.run("systemctl disable --now zookeeper")


def checks():
    return named(an_ensemble_under_load, a_standalone_server_and_back)
