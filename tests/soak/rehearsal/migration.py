"""Sets the ensemble up on its first server, and moves it to this build."""

import os
import shlex
from pathlib import Path

import pages
import servers
from findings import say, within
from member import expect
from operations import ALL_HOSTS, deploy_stores, rolling_restart, write_myid
from pages import follow

from machines import excused, leader, shell

# What the first server does not know. The session secret cannot be introduced under clients.
NEWER = {"apache": ("ringkeeper.", "metricsProvider."), "release": (), "build": ()}
APACHE = "serverCnxnFactory=org.apache.zookeeper.server.NettyServerCnxnFactory\n"


def set_up(world, first):
    follow("secure", "cert clients", "super-user", ALL_HOSTS | {"secureClient": "server.4=zk4:2888:3888:observer\nsecureClient"})
    settings = Path("zoo.cfg").read_text().splitlines(keepends=True)
    if first == "apache":
        settings = [line for line in settings if "sessionSecret" not in line]
        Path("zoo.cfg").write_text("".join(settings))
    known = "".join(line for line in settings if not line.startswith(NEWER[first]))
    Path("newer.cfg").write_text("".join(line for line in settings if line.startswith(NEWER[first])))
    follow("secure", "put zk$n zoo.cfg", replace={"1 2 3": "1 2 3 4", "ssh zk$n sudo systemctl enable --now ringkeeper": ""})
    follow("secure", "put zk$n zoo.cfg", replace={"1 2 3": "5", "ssh zk$n sudo systemctl": ": ", "ssh zk$n sudo ringkeeper": "echo '#'"})
    follow("secure", "profile set", replace={"zk3:2281": "zk3:2281,zk4:2281"})
    os.environ["RINGKEEPER_PROFILE"] = "prod"
    deploy_stores(world, "clients/authority.pem", "clients")
    for host in world.members:
        if first == "apache":
            start_apache(host, known)
        else:
            start_ringkeeper(host, known, Path.cwd().parent if first == "release" else "/etc/bin")
    expect(within(300, lambda: all("Mode" in host.srvr() for host in world.members), 2), "the first servers do not serve")
    follow("secure", "shell create /app", "acl / world")


def start_ringkeeper(host, settings, folder):
    host.install(folder)
    write_myid(host)
    (host.directory / "etc/zoo.cfg").write_text(settings)
    shell(f"{folder}/ringkeeper import ../tree --data-dir {host.data}; chown -R ringkeeper {host.data}")
    host.ssh("systemctl start ringkeeper")


def start_apache(host, settings):
    home = host.directory / "apache"
    shell(f"cp -r ../tree {home}; echo {host.sid} > {home}/myid")
    (home / "zoo.cfg").write_text(settings.replace("/var/lib/ringkeeper", str(home)) + APACHE)
    java = servers.command("apache39", home / "zoo.cfg", ["-Xms2g", "-Xmx2g", "-Dzookeeper.admin.enableServer=false"])
    (host.directory / "zookeeper.unit").write_text(f"{host.limits.entering}exec {shlex.join(java)}\n")
    host.ssh("systemctl start zookeeper")


def add_newer_settings(host):
    shell(f"ssh {host} sudo tee -a /etc/ringkeeper/zoo.cfg < newer.cfg")


def from_apache(world):
    def on(host, *selection, **options):
        stores = f"export RINGKEEPER_TRUST_STORE={Path.cwd()}/clients/authority.pem RINGKEEPER_KEY_STORE={Path.cwd()}/clients/operator.pem"
        script = f"cd {host.directory}; {stores}; {pages.lines('from-zookeeper', *selection, **options)}"
        shell(f"ssh {host} {shlex.quote(script)}")

    for host in world.members:
        on(host, "adopt", "plan.sh prepare", replace={"/etc/zookeeper/conf": f"{host.directory}/apache --data-dir /var/lib/ringkeeper"})
        add_newer_settings(host)
        # The plan carries Apache's flag over, and advises this line.
        shell(f"echo admin.enableServer=true | ssh {host} sudo tee -a /etc/ringkeeper/zoo.cfg")
    last = leader(world.members)
    for host in [*(it for it in world.members if it is not last), last]:
        # All clients reconnect when an Apache leader is lost.
        with excused(world.members if host is last else [host]):
            say(f"{host} moves")
            on(host, "plan.sh move")
    world.runs_apache = False


def from_release(world):
    for host in world.members:
        host.install("/etc/bin")
        add_newer_settings(host)
        host.ssh("ringkeeper check-config /etc/ringkeeper/zoo.cfg")
    rolling_restart(world, None)
