"""`member` and `ok-to-stop`, on good days and on bad ones."""

import json
import time

from common import LONG, RECONFIG, Changing, Cluster, command, connect_as_super, expect, finish, servers, start, wait_for, wire
from audience import Audience


def send_reconfig(member, **change):
    """Asks, and does not wait for the answer."""
    client = connect_as_super(member)
    client.link.sendall(wire.frame(wire.header(1, wire.RECONFIG) + wire.reconfig(**change)))
    return client


def watched(cluster, audience):
    """All have the new list, the clients know it, and they write."""
    cluster.agree()
    for person in audience.crowd.people:
        person.addresses = [member.address for member in cluster.members]
    for worker in audience.workers:
        worker.kazoo.set_hosts(cluster.hosts)
    audience.wait_connected()
    before = audience.history.acknowledged
    wait_for("clients write", lambda: audience.history.acknowledged > before + 10, LONG)


def remove_leader(cluster, audience):
    leader = cluster.leader()
    cluster.change("remove", leader.sid)
    cluster.dismiss(leader)
    watched(cluster, audience)
    return leader


def grow_and_shrink(three, two):
    """From three to five and back under load. The kind of the third member leads at first."""
    # The manual's step before Apache joins an ensemble of ringkeeper. Apache cannot check passwords from the session secret.
    brings_in_apache = set(three.split(",")) == {"rk"} != set(two.split(","))
    with Changing(three, RECONFIG + ("ringkeeper.sessionSecret=none\n" if brings_in_apache else "")) as cluster:
        cluster.lead(cluster[3].kind)
        audience, (fourth, fifth) = Audience(cluster, 17, sessions=12, clients=2), two.split(",")
        cluster.add(fourth)
        watched(cluster, audience)
        last = cluster.add(fifth, observer=True)
        watched(cluster, audience)
        last.observer = False
        cluster.change("add", last.entry)
        watched(cluster, audience)
        leaders = [remove_leader(cluster, audience)]
        for member in (*{it.kind: it for it in cluster.followers()}.values(), cluster.leader()):
            asked = next(other for other in cluster.members if other is not member)
            member.client_port, member.quorum_port, member.election_port = servers.unused_ports(3)
            asking = send_reconfig(asked, joining=member.entry)
            watched(cluster, audience)
            asking.drop()
        leaders.append(remove_leader(cluster, audience))
        # The three that are left elect a leader at their new ports, and one starts from the files that it has written.
        killed = cluster.leader()
        killed.kill()
        cluster.leader(LONG)
        killed.launch()
        watched(cluster, audience)
        killed.note_replay()
        return f"leaders {leaders} removed; {audience.judge()}"


def bad_input():
    with Changing("rk,rk,rk") as cluster:
        version, hosts = cluster.agree(), ("--server", cluster.hosts)
        absent = cluster.enrol("rk")
        cluster.dismiss(absent)
        command("member", "add", absent.entry, *hosts, "--timeout", 5, fails="Nothing was changed")
        cluster.change("add", "server.9=a:1:2", fails="the client port is missing")
        cluster.change("add", "nonsense", fails="server.N=")
        cluster.change("add", "server.2=elsewhere:1:2;3", fails="already")
        command("member", "remove", 2, *hosts, user=None, fails="--user")
        cluster.change("add", cluster[2].entry)
        cluster.change("remove", 77)
        dead, needed = cluster.followers()
        dead.kill()
        cluster.change("remove", needed.sid, fails="not a quorum")
        command("member", "remove", needed.sid, "--force", *hosts, "--timeout", 5, fails="too few of the new members")
        shown = json.loads(cluster.change("list", "--json"))
        expect([it["id"] for it in shown["members"] if not it["in_step"]] == [dead.sid], shown)
        expect(cluster.agree() == version == int(shown["version"], 16), "a refused command has changed the members")

        # The command is given before the new server runs, and twice.
        new = cluster.enrol("rk")
        both = [cluster.begin("replace", dead.sid, new.entry) for _ in range(2)]
        expect(any("waiting" in line for line in both[0].stderr), "it does not wait for the new server")
        new.launch()
        list(map(finish, both))
        cluster.dismiss(dead)
        version = cluster.agree()

        # Of clients that start from the same version, one wins.
        askers = [send_reconfig(member, joining=new.entry, config=version) for member in cluster.members]
        errors = sorted(asker._reply(1)[1] for asker in askers)
        expect(errors[-1] == 0 and set(errors[:-1]) <= {-103, -14}, errors)

        # Two operators want different things at once. Both get them.
        joiners = [cluster.enrol("rk") for _ in range(2)]
        cluster.launch()
        list(map(finish, [cluster.begin("add", joiner.entry) for joiner in joiners]))
        cluster.agree()
        cluster.check_same()


def leader_dies():
    """At each step of a change. The command, or the same command again, brings it to its end."""
    with Changing("rk,rk,rk") as cluster:
        audience = Audience(cluster, 18, sessions=6, clients=2)
        for step in "waiting", "proposed", "committed":
            for verb in "add", "remove":
                leader = cluster.leader()
                subject = cluster.enrol("rk") if verb == "add" else leader if step != "waiting" else cluster.followers()[0]
                words = (verb, subject.entry if verb == "add" else subject.sid)
                held = []
                if step == "waiting":
                    running = cluster.begin(*words)
                    time.sleep(0.05)
                else:
                    cluster.launch()
                    cluster.wait_serving(seconds=LONG)
                    sign = "servers is proposed" if step == "proposed" else "servers is active"
                    before, client = leader.words.count(sign), connect_as_super(leader)
                    held = cluster.followers() if step == "proposed" else []
                    for member in held:
                        member.pause()
                    change = wire.reconfig(subject.entry) if verb == "add" else wire.reconfig(leaving=str(subject.sid))
                    client.link.sendall(wire.frame(wire.header(1, wire.RECONFIG) + change))
                    wait_for(f"the change is {step}", lambda: leader.words.count(sign) > before, LONG, 0.001)
                leader.kill()
                # With its followers goes what they had not read: a removal is then on the leader's disk alone.
                for member in held:
                    member.resume() if verb == "add" else (member.process.kill(), member.process.wait())
                cluster.launch()
                finish(running if step == "waiting" else cluster.begin(*words))
                if verb == "remove":
                    cluster.dismiss(subject)
                watched(cluster, audience)
        return audience.judge()


def ok_to_stop():
    """Without reconfiguration, with no client port in any line, and with `srvr` as the only word."""
    with Cluster(["apache39", "ringkeeper", "ringkeeper"], ["ringkeeper"], settings="4lw.commands.whitelist=srvr\n") as cluster:
        ask, wait = ("ok-to-stop", "--server", cluster.hosts), ("--wait", "--timeout", LONG)
        expect("server 1: a quorum stays in sync (servers 2 and 3)" in command(*ask, *wait), "the first server is the one that is meant")
        command(*ask, 2, 4, *wait)
        expect("ok to stop server 2:" in command(*ask, 2, 2, *wait), "a server that is named twice counts once")
        command(*ask, 2, 3, fails="not a quorum")
        command(*ask, 9, fails="not a member")
        command("ok-to-stop", "--server", cluster[2].where, fails="name it in --server")
        command("member", "remove", 4, "--server", cluster.hosts, fails="reconfigEnabled")
        cluster[2].kill()
        command(*ask, 2, *wait)
        command(*ask, 3, fails="server 2 is silent")
        waiting = start(*ask, 3, *wait)
        expect(any("waiting" in line for line in waiting.stderr), "it does not wait")
        cluster[2].launch()
        finish(waiting)
        expect(cluster[2].mode, "it said yes before the member was back")
