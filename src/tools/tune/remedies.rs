//! Puts a finding into words: the evidence, the change that addresses it, and the price of that change.
//!
//! Settings are printed commented out, because each suits only some servers, and has a price to be weighed.

use super::diagnosis::{Cause, EARLY_COMMIT_KEY, Finding, Quorum};
use super::fragment::Fragment;
use super::journal_move::{self, Journal};
use super::lines::{SPIN_KEY, SPIN_US};
use super::member::{Executor, Member, Role};

const PRIORITY_KEY: &str = "ringkeeper.leaderPriority";

pub(super) fn time(ms: f64) -> String {
    format!("{ms:.*} ms", if ms < 1.0 { 3 } else { usize::from(ms < 100.0) })
}

pub(super) fn percent(fraction: f64) -> String {
    format!("{:.0} %", 100.0 * fraction)
}

/// As in `server 1` or `servers 1, 3`.
pub(super) fn named(servers: &[&Member]) -> String {
    let names = Vec::from_iter(servers.iter().map(|it| &*it.name)).join(", ");
    format!("server{} {names}", if servers.len() == 1 { "" } else { "s" })
}

pub(super) fn describe(text: &mut Fragment, finding: &Finding<'_>, members: &[Member]) {
    let (servers, quorum) = (&finding.servers[..], Quorum::of(members));
    let (who, trip) = (named(servers), time(quorum.trip()));
    match finding.cause {
        Cause::SlowDisk => slow_disk(text, servers),
        Cause::LateCommit => {
            text.paragraph(format!("Distant members: a follower's write waits {trip} more for the leader's quorum."));
            text.sentence(format!(
                "Change: let the followers commit early. Set this on {who}, and restart one at a time."
            ));
            text.item(format!("{EARLY_COMMIT_KEY}=true"));
            text.sentence("Price: a restart. Every member must run ringkeeper; see `ringkeeper help layout`.");
        }
        Cause::LeaderFarFromWriters => move_leader(text, servers[0], members, &quorum),
        Cause::FarQuorum => {
            text.paragraph(format!("Distant members: the leader, {who}, needs {trip} to reach a quorum."));
            text.sentence("Only the leader's round trips are measured, so compare the other voters with ping.");
            text.sentence(
                "Change: if some of them form a closer quorum, let one of those lead. Otherwise move voters closer.",
            );
            text.sentence("Price: voters that are close together may fail together; see `ringkeeper help layout`.");
        }
        Cause::FarMember => {
            text.paragraph(format!("Distant members: each write through {who} travels to the leader and back."));
            for server in servers {
                let trip = time(quorum.round_trip(server).unwrap_or(0.0));
                text.item(format!("server {}: a round trip takes {trip}", server.name));
            }
            text.sentence("The leader's quorum is near it, so neither early commit nor another leader would help.");
            text.sentence(
                "Change: run the clients that write near the leader, or let them batch their writes in multis.",
            );
            text.sentence("Price: a change to where or how those clients run.");
        }
        Cause::Throttled => throttled(text, servers),
        Cause::SharedCpu => shared_cpu(text, servers),
        Cause::BusyShards => busy_shards(text, servers),
        Cause::UnevenShards => {
            text.paragraph(format!("Uneven shards: on {who}, one shard is busy while another has time."));
            executors(text, servers, |it| it.has_shard().then(|| format!("works {}", percent(it.busy))));
            text.sentence("A connection stays on its shard, so more shards would not help.");
            text.sentence("Change: spread the busiest clients' requests over more connections.");
            text.sentence("Price: more sessions, and requests keep their order only within one session.");
        }
        Cause::BusyReplica => {
            text.paragraph(format!(
                "Busy replication: on {who}, the thread that handles every write is near its limit."
            ));
            executors(text, servers, |it| it.has_replica().then(|| format!("works {}", percent(it.busy))));
            text.sentence("More shards or members would not help.");
            text.sentence("Change: use a faster core, or divide the writers between two ensembles.");
            text.sentence("Price: hardware, and no order between the writes of two ensembles.");
        }
        Cause::SlowWakeUps => {
            text.paragraph(format!("Slow wake-ups: on {who}, messages wait for threads that are mostly idle."));
            executors(text, servers, |it| Some(format!("lets messages wait {}", time(it.mailbox_wait))));
            text.sentence("Change: let idle threads poll before they sleep. Set this there, and send SIGHUP.");
            text.item(format!("{SPIN_KEY}={SPIN_US}"));
            text.sentence("Price: CPU time and power. It does harm if other threads need the same CPUs.");
        }
        Cause::LargeWrites => {
            text.paragraph(format!("Large writes: on {who}, validating and applying a batch takes long."));
            text.sentence(
                "Change: split large multis, and sessions with many ephemeral znodes. `ringkeeper slow` lists them.",
            );
            text.sentence("Price: the parts of a split multi are no longer atomic.");
        }
        Cause::SlowClients => {
            text.paragraph(format!("Slow clients: on {who}, replies wait until a socket accepts them."));
            text.sentence(
                "Change: let the clients read sooner, or keep fewer requests in flight. `ringkeeper slow` names them.",
            );
            text.sentence("Price: a change to those clients. No setting of the server helps.");
        }
    }
}

fn executors(text: &mut Fragment, servers: &[&Member], fact: impl Fn(&Executor) -> Option<String>) {
    for server in servers {
        let facts = server.executors.iter().filter_map(|it| Some(format!("{} {}", it.name, fact(it)?)));
        text.item(format!("server {}: {}", server.name, Vec::from_iter(facts).join(", ")));
    }
}

fn slow_disk(text: &mut Fragment, servers: &[&Member]) {
    text.paragraph(format!("Slow disk: writes wait for the journal of {}.", named(servers)));
    for server in servers {
        let sync = server.sync.filter(|it| *it >= 1.0).map_or("up to about 1 ms".to_owned(), time);
        let place = match journal_dir(server) {
            None => String::new(),
            Some(dir) if Some(dir) == server.setting("dataDir") => format!(" in {dir}, which also takes the snapshots"),
            Some(dir) => format!(" in {dir}"),
        };
        text.item(format!("server {}: an fsync takes {sync}{place}", server.name));
    }
    text.sentence(
        "First look for another program that writes to that disk, with `pidstat -d 1`, and for a cloud volume's limit.",
    );
    let is_apart = |it: &&Member| journal_dir(it) != it.setting("dataDir");
    text.sentence(match servers.iter().all(is_apart) {
        true => "Change: dataLogDir is already separate, so move it to a faster disk, such as NVMe with power-loss protection.",
        false => "Change: give dataLogDir a fast disk of its own, such as NVMe with power-loss protection.",
    });
    text.sentence("Price: a disk and a restart for each of these servers.");
    let first = servers[0];
    if servers.len() > 1 {
        text.sentence(format!("Move one journal at a time. These steps are for server {}.", first.name));
    }
    let member = (first.role != Role::Standalone).then_some(&*first.name);
    let Some(dir) = journal_dir(first) else {
        return text.sentence("For the steps, run `ringkeeper tune ZOO_CFG` on that host.");
    };
    journal_move::steps(text, &Journal { dir, zoo_cfg: None, user: None, member });
}

fn journal_dir(server: &Member) -> Option<&str> {
    server.setting("dataLogDir").or(server.setting("dataDir"))
}

fn move_leader(text: &mut Fragment, server: &Member, members: &[Member], quorum: &Quorum<'_>) {
    let (name, trip) = (&server.name, time(quorum.round_trip(server).unwrap_or(0.0)));
    text.paragraph(format!("Distant leader: server {name} takes the most writes, and is {trip} from the leader."));
    let rivals = members.iter().filter(|it| it.is_voter() && it.name != *name);
    let highest = rivals.map(|it| it.number(PRIORITY_KEY)).max().unwrap_or(0);
    if server.number(PRIORITY_KEY) > highest {
        text.sentence("Change: it already has the highest priority, but does not lead. Hand leadership over to it.");
        text.step(format!("ringkeeper handover --to {name}"));
    } else {
        text.sentence(format!("Change: let it lead. Set this on server {name}, and restart it."));
        let priority = highest.saturating_add(1).min(u8::MAX.into());
        text.item(format!("{PRIORITY_KEY}={priority}"));
        if priority <= highest {
            text.sentence("Lower the priority of the other voters too.");
        }
    }
    text.sentence(
        "Price: writes through the present leader take a round trip more, and a handover pauses writes briefly.",
    );
}

fn throttled(text: &mut Fragment, servers: &[&Member]) {
    text.paragraph(format!("CPU quota: the kernel stops {}, because the quota is used up.", named(servers)));
    for Member { name, quota, throttled, .. } in servers {
        let quota = quota.map_or("not known".to_owned(), |cpus| format!("{cpus:.2} CPUs"));
        text.item(format!("server {name}: throttled {} of the time; its quota is {quota}", percent(*throttled)));
    }
    text.sentence("Change: raise or remove the quota, such as CPUQuota= of the unit, or limits.cpu of the pod.");
    text.sentence("Price: more CPU time. No setting of the server helps.");
}

fn shared_cpu(text: &mut Fragment, servers: &[&Member]) {
    text.paragraph(format!("Shared CPU: on {}, threads are ready to run, but have no CPU.", named(servers)));
    executors(text, servers, |it| Some(format!("waits {} of the time", percent(it.without_cpu))));
    text.sentence("Change: keep other programs, other servers and load generators off these CPUs.");
    text.sentence("Price: CPUs that nothing else may use.");
    let pinned = Vec::from_iter(servers.iter().copied().filter(|it| it.is_pinned && it.cpus != Some(1.0)));
    if !pinned.is_empty() {
        text.sentence(format!(
            "If the CPUs must stay shared, try other placements for {}, one at a time.",
            named(&pinned)
        ));
        text.step("ringkeeper tune --search --admin HOST:PORT");
        text.sentence(
            "Or let the kernel move the threads: remove the settings that name CPUs, set this, and send SIGHUP.",
        );
        text.item("ringkeeper.pin=false");
    }
}

fn busy_shards(text: &mut Fragment, servers: &[&Member]) {
    text.paragraph(format!(
        "Busy shards: on {}, requests wait for the threads that serve the clients.",
        named(servers)
    ));
    executors(text, servers, |it| it.has_shard().then(|| format!("works {}", percent(it.busy))));
    text.sentence("Change: add shards, each on a free CPU, and restart one server at a time.");
    for server in servers {
        let shards = server.executors.iter().filter(|it| it.has_shard()).count();
        let wanted = shards + shards.div_ceil(2);
        let cpus = match server.setting("ringkeeper.shardCpus") {
            Some(cpus) => format!(", and add CPUs to ringkeeper.shardCpus, now {cpus}"),
            None => String::new(),
        };
        text.item(match server.cpus.into_iter().chain(server.quota).reduce(f64::min) {
            Some(limit) if limit <= server.executors.len() as f64 => {
                format!("server {}: it may use only {limit} CPUs, so it has no free CPU", server.name)
            }
            _ => format!("server {}: set ringkeeper.shards={wanted}{cpus}", server.name),
        });
    }
    text.sentence("Without a free CPU, use a larger host, or add an observer for the readers.");
    text.sentence("Price: each shard takes a CPU, keeps its own index of the tree, and applies every write.");
}
