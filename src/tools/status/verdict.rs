//! Turns the members' answers into the verdict of `ringkeeper status`: the ensemble's condition, and a list of
//! findings.
//! Each finding says what is wrong and what to do next. This file does no I/O.
//!
//! `Answer::Silent` covers a server that did not answer, and also one that reported a fault of its own. In the first
//! case, `srvr.text` is empty.

use std::collections::{BTreeMap, BTreeSet};

use ringkeeper_client::{Answer, Error};
use ringkeeper_remote::console::{Health, HealthLevel};
use ringkeeper_remote::findings::{self, Told};
pub(super) use ringkeeper_remote::findings::{Finding, Level};
use ringkeeper_remote::roll::Roll;
use ringkeeper_wire::base::ServerId;

use super::backups::Ages;
use crate::ensemble::observe::{Observed, Server};
use crate::ensemble::roll::{APACHE, LIST_REFUSED, release};
use crate::operate::server_list;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Condition {
    Good,
    Degraded,
    NoQuorum,
    NobodyAnswers,
}

impl Condition {
    pub(super) fn name(self) -> &'static str {
        ["good", "degraded", "no quorum", "nobody answers"][self as usize]
    }

    pub(super) fn exit_code(self) -> u8 {
        [0, 3, 4, 5][self as usize]
    }
}

#[derive(Debug)]
pub(super) struct Verdict {
    pub condition: Condition,
    pub summary: String,
    /// The most urgent is first.
    pub findings: Vec<Finding>,
}

#[derive(Default)]
struct Findings(Vec<Finding>);

impl Findings {
    /// Adds a finding. Identical findings about several servers are merged.
    fn add(&mut self, level: Level, server: Option<&Server>, what: impl Into<String>, next: impl Into<String>) {
        let (what, next, servers) = (what.into(), next.into(), Vec::from_iter(server.map(Server::name)));
        match self.0.iter_mut().find(|it| (it.level, &it.what, &it.next) == (level, &what, &next)) {
            Some(same) => same.servers.extend(servers),
            None => self.0.push(Finding { level, servers, what, next }),
        }
    }
}

const START_THE_REST: &str = "Start the members that are down, and check the network between them.";
const RECOVER: &str = "If that is impossible: `ringkeeper help recover`";

const CHOOSE_DATA: &str = "No data was changed; `ringkeeper inspect` shows each member's data. Stop the members whose data is \
    not wanted, move the directory `ringkeeper` out of their dataDir and dataLogDir, and start them. More: `ringkeeper explain RK3207`";

pub(super) fn evaluate(observed: &Observed) -> Verdict {
    let mut found = Findings::default();
    let all_servers = || observed.servers.iter().chain(&observed.unmatched_addresses);
    let (worst, summary) = match &observed.roll {
        _ if all_servers().all(|it| it.srvr.text.is_empty()) => report_no_answers(observed, &mut found),
        Some(roll) => check_ensemble(observed, roll, &mut found),
        None => check_without_member_list(observed, &mut found),
    };
    if worst != Some(Condition::NobodyAnswers) {
        check_missing_writes(observed, &mut found);
        check_answers(observed, &mut found);
        check_elections(observed, &mut found);
        check_sessions(observed, &mut found);
        check_connection_balance(observed, &mut found);
        check_jute_maxbuffer(observed, &mut found);
        check_health(observed, &mut found);
        check_backups(observed, &mut found);
    }
    found.0.sort_by_key(|it| it.level);
    let has_problem = found.0.iter().any(|it| it.level == Level::Problem);
    let condition = worst.unwrap_or(if has_problem { Condition::Degraded } else { Condition::Good });
    Verdict { condition, summary, findings: found.0 }
}

/// The condition if it is worse than degraded, and the summary.
type Headline = (Option<Condition>, String);

fn report_no_answers(observed: &Observed, found: &mut Findings) -> Headline {
    for server in observed.servers.iter().chain(&observed.unmatched_addresses) {
        if let Answer::Silent(why) = &server.srvr.answer {
            found.add(Level::Problem, Some(server), format!("is unreachable: {why}"), "");
        }
    }
    let next = "Check --server or the profile, the network from this host, and that the servers are running.";
    found.add(Level::Problem, None, "no client port has answered", next);
    (Some(Condition::NobodyAnswers), "the state of the ensemble is not known".to_owned())
}

fn check_ensemble(observed: &Observed, roll: &Roll, found: &mut Findings) -> Headline {
    let has_quorum = has_quorum(observed, roll);
    if !has_quorum {
        found.add(Level::Problem, None, "clients cannot read, write or open sessions", quorum_advice(observed, roll));
    }
    for server in observed.servers.iter().filter(|it| it.id.is_none_or(|id| !roll.is_in_step(id))) {
        match conflicts_of(server, observed) {
            _ if server.id.is_some_and(|id| observed.unresolved_pods.contains(&id)) => {
                report_unresolved_pod(server, observed, found)
            }
            others if others.is_empty() => report_out_of_sync(server, Some(roll), has_quorum, found),
            others => {
                let what = format!("has the data of another ensemble than {} (RK3207)", server_list(others));
                found.add(Level::Problem, Some(server), what, CHOOSE_DATA);
            }
        }
    }
    for server in &observed.unmatched_addresses {
        let (level, what) = match server.srvr.is_serving() {
            true => (Level::Problem, format!("serves as {}, but is not a member of this ensemble", server.state())),
            false => (Level::Note, format!("is {}, and cannot be matched with a member", server.state())),
        };
        found.add(level, Some(server), what, "Check --server, and the list of members in that server's zoo.cfg.");
    }
    let unmatched = unmatched(observed, roll);
    if !unmatched.is_empty() {
        let what = format!("it is unknown which addresses belong to {}", server_list(&unmatched));
        found.add(Level::Note, None, what, "Add the client ports to the server.N lines in zoo.cfg.");
    }
    if observed.is_list_from_startup {
        found.add(
            Level::Note,
            None,
            "the list of members dates from a server's start; a reconfig may have changed it",
            "",
        );
    }
    let voters = Vec::from_iter(roll.view.voters());
    let critical_voters = roll.critical_voters();
    if !critical_voters.is_empty() && !observed.servers.iter().any(|it| it.is_port_unknown) {
        let what = "one more failure can stop all writes";
        let any_of = if critical_voters.len() > 1 { "any of " } else { "" };
        found.add(Level::Warning, None, what, format!("Do not stop {any_of}{}.", server_list(critical_voters)));
    }
    let releases = BTreeSet::from_iter(observed.servers.iter().filter_map(Server::version).map(release));
    if releases.len() > 1 {
        found.add(Level::Note, None, "the members run different releases", "");
    }
    let in_sync_count = voters.iter().filter(|id| roll.acknowledges(**id)).count();
    let answering = count_answers(observed, roll);
    let summary = match roll.leader() {
        _ if !has_quorum => answering,
        Some((_, leader)) => {
            format!("{in_sync_count} of {} voters are in sync, and server {leader} leads", voters.len())
        }
        None => format!("{answering}; the leader is not among them"),
    };
    ((!has_quorum).then_some(Condition::NoQuorum), summary)
}

/// The ids in the member list that could not be matched with an address. The table shows those servers without an id.
fn unmatched(observed: &Observed, roll: &Roll) -> Vec<ServerId> {
    roll.view.members.keys().copied().filter(|id| observed.servers.iter().all(|it| it.id != Some(*id))).collect()
}

/// Returns a text such as "2 of 3 voters answer". If an observer could not be matched with an address, it is unclear
/// which answers come from voters. The text then counts all members instead.
fn count_answers(observed: &Observed, roll: &Roll) -> String {
    let are_voters_known = unmatched(observed, roll).iter().all(|id| roll.view.is_voter(*id));
    let counts = |it: &&Server| !are_voters_known || it.id.is_none_or(|id| roll.view.is_voter(id));
    let counted = Vec::from_iter(observed.servers.iter().filter(counts));
    let answering = counted.iter().filter(|it| !it.srvr.text.is_empty()).count();
    format!("{answering} of {} {} answer", counted.len(), if are_voters_known { "voters" } else { "members" })
}

/// Whether the ensemble has a quorum, as far as this host can see. That takes a leader and enough voters.
///
/// A lagging follower counts as a voter, and so does a voter that was not asked. If some voter was not asked and
/// another server is serving, the leader is assumed to be among those not asked.
fn has_quorum(observed: &Observed, roll: &Roll) -> bool {
    let is_port_unknown = |id: ServerId| observed.servers.iter().any(|it| it.id == Some(id) && it.is_port_unknown);
    let votes = |id| matches!(roll.mode(id), Some("leader" | "follower")) || is_port_unknown(id);
    let has_leader = roll.leader().is_some()
        || roll.view.voters().any(is_port_unknown) && observed.servers.iter().any(|it| it.srvr.is_serving());
    // Opening a session takes a quorum, so it is proof of one.
    observed.has_session || has_leader && roll.view.has_quorum_of(votes)
}

fn quorum_advice(observed: &Observed, roll: &Roll) -> String {
    let is_up = |id| {
        let is_well = |it: &Server| !matches!(it.srvr.answer, Answer::Silent(_));
        observed.servers.iter().any(|it| it.id == Some(id) && is_well(it))
    };
    let (all, missing) = (roll.view.voters().count(), Vec::from_iter(roll.view.voters().filter(|id| !is_up(*id))));
    let without_data = voters_without_data(observed);
    let can_vote = |id| is_up(id) && !without_data.contains(&id);
    if roll.view.has_quorum_of(is_up) && !observed.certificate_problems().is_empty() {
        return "Correct the certificate problems below.".to_owned();
    }
    if missing.is_empty() && observed.servers.iter().any(|it| !conflicts_of(it, observed).is_empty()) {
        return "Too few voters have the data of one ensemble. More: `ringkeeper explain RK3207`".to_owned();
    }
    if observed.servers.iter().any(has_missing_writes) {
        return "Start any voter that is down. Otherwise decide about the missing writes below.".to_owned();
    }
    if roll.view.has_quorum_of(can_vote) {
        let next = match observed.servers.iter().any(|it| it.admin.is_ok()) {
            true => "check the network between their quorum and election ports, and read their logs",
            false => "give --admin to see the members' own reasons, such as an empty disk or a rejected certificate",
        };
        return format!("Enough voters answer, so an election may be under way. If this persists, {next}.");
    }
    if unmatched(observed, roll).iter().any(|id| roll.view.is_voter(*id)) {
        return format!("{START_THE_REST} {RECOVER}");
    }
    if missing.is_empty() {
        return "Too few voters have data. Mount the right disks. If the data is lost: `ringkeeper help recover`"
            .into();
    }
    if !without_data.is_empty() && !roll.view.voters().any(can_vote) {
        return format!(
            "Start {}. A new ensemble needs all voters for its first election. More: `ringkeeper help network`",
            server_list(missing)
        );
    }
    match roll.view.is_hierarchical() {
        true => format!("Bring back {}. {RECOVER}", server_list(missing)),
        false => {
            let needed = (all / 2 + 1).saturating_sub(roll.view.voters().filter(|id| can_vote(*id)).count());
            if needed >= missing.len() {
                return format!("Bring back {}. {RECOVER}", server_list(missing));
            }
            format!("Bring back at least {needed} of {}. {RECOVER}", server_list(missing))
        }
    }
}

/// Returns the members whose data belongs to another ensemble than the data of `server`. Either side may have reported
/// the conflict. The result is empty unless `server` is running but not serving.
fn conflicts_of(server: &Server, observed: &Observed) -> BTreeSet<ServerId> {
    let (Answer::NotServing, Some(id)) = (&server.srvr.answer, server.id) else { return BTreeSet::new() };
    let reporters = observed.servers.iter().filter_map(Server::identity).filter(|it| it.foreign_members.contains(&id));
    let reported = server.identity().into_iter().flat_map(|it| it.foreign_members.iter().copied());
    reporters.filter_map(|it| it.id).chain(reported).collect()
}

fn voters_without_data(observed: &Observed) -> BTreeSet<ServerId> {
    observed.servers.iter().filter_map(Server::identity).flat_map(|it| it.voters_without_data.clone()).collect()
}

/// Adds the reasons that members give for having no leader.
fn check_elections(observed: &Observed, found: &mut Findings) {
    let without_data = voters_without_data(observed);
    for server in observed.servers.iter().filter(|it| !it.srvr.is_serving()) {
        if server.id.is_some_and(|id| without_data.contains(&id)) {
            let next = "A member votes again after a leader has sent it the data. More: `ringkeeper help replace-disk`";
            found.add(
                Level::Problem,
                Some(server),
                "has no data (an empty or damaged disk, or one prepared from a backup) and cannot vote",
                next,
            );
        }
        if let Some(why) = server.identity().and_then(|it| it.no_quorum_reason.as_ref()) {
            found.add(Level::Note, Some(server), format!("reports: {why}"), "");
        }
    }
}

fn has_missing_writes(server: &Server) -> bool {
    server.identity().is_some_and(|it| it.missing_writes.is_some())
}

fn check_missing_writes(observed: &Observed, found: &mut Findings) {
    for server in &observed.servers {
        let Some((id, missing)) = server.identity().and_then(|it| it.id.zip(it.missing_writes)) else { continue };
        let what = format!("has acknowledged writes that are missing from the ensemble: {missing} (RK3120)");
        let next = format!(
            "Do not empty its disk: it may have the only copy, and `ringkeeper inspect ZOO_CFG --transactions` lists \
             them there. `ringkeeper rejoin {id}` sets its files aside and lets it back in. Then `ringkeeper export` \
             and `ringkeeper backup restore` get the writes back. More: `ringkeeper help RingkeeperWritesMissing`"
        );
        found.add(Level::Problem, Some(server), what, next);
    }
}

/// Adds the findings that the console shows too.
fn check_answers(observed: &Observed, found: &mut Findings) {
    let told = Vec::from_iter(observed.servers.iter().map(|server| Told {
        server: server.name(),
        srvr: &server.srvr.text,
        certificate_problems: server.identity().map_or(&[], |it| &it.certificate_problems),
        login_problems: server.identity().map_or(&[], |it| &it.login_problems),
        has_health_page: server.admin.as_ref().is_ok_and(|it| it.health.is_ok()),
    }));
    found.0.extend(findings::of_members(observed.roll.as_ref(), &told).into_iter().map(|(_, finding)| finding));
}

fn report_unresolved_pod(server: &Server, observed: &Observed, found: &mut Findings) {
    let (what, next) = match observed.servers.iter().any(|it| it.is_pod() && !it.srvr.text.is_empty()) {
        true => (
            "has no pod: its name does not resolve",
            "Look at `kubectl get pods`. More: `ringkeeper help RingkeeperVoterMissing`",
        ),
        false => (
            "was not asked: this host cannot resolve the names of pods",
            "Forward a port of each member and name all in --server, or run this command with `kubectl exec`.",
        ),
    };
    found.add(Level::Problem, Some(server), what, next);
}

fn report_out_of_sync(server: &Server, roll: Option<&Roll>, has_quorum: bool, found: &mut Findings) {
    let (what, next) = match &server.srvr.answer {
        Answer::Silent(_) if server.is_port_unknown => (
            format!(
                "was not asked: the client port is unknown ({})",
                server
                    .admin
                    .as_ref()
                    .err()
                    .map_or("the admin port reports no matching plain or TLS port", String::as_str)
            ),
            "Name the client ports of all members in --server.",
        ),
        Answer::Silent(why) if server.srvr.is_tls_rejected => (
            format!("is unreachable: {why}"),
            "The server is running. Correct its ssl.* key store and trust store, or those of this command. More: `ringkeeper help tls`",
        ),
        Answer::Silent(why) if server.srvr.text.is_empty() => (
            format!("is unreachable: {why}"),
            "Start the server. If it is running, check its host and its log. More: `ringkeeper help RingkeeperMemberDown`",
        ),
        Answer::Silent(trouble) => {
            (format!("is unhealthy: {trouble}"), "Read its log; `ringkeeper explain CODE` explains each warning.")
        }
        // The finding about the missing quorum or the missing writes already covers this server.
        Answer::NotServing if !has_quorum || has_missing_writes(server) => return,
        Answer::NotServing => (
            "is looking for a leader or catching up".to_owned(),
            "This is normal after a start. Otherwise read its log, and check the network to the other members.",
        ),
        // Lag can be measured only against a leader.
        Answer::Serving { .. } => match server.id.zip(roll.filter(|it| it.leader().is_some())) {
            Some((id, roll)) => (
                roll.state(id),
                "Look at its log, its disk and its network. More: `ringkeeper help RingkeeperMemberBehind`",
            ),
            None if has_quorum && roll.is_some_and(|it| it.view.voters().all(|id| it.mode(id).is_some())) => {
                (format!("is {}, but no leader answers", server.state()), "An election may be under way: ask again.")
            }
            None => return,
        },
    };
    found.add(Level::Problem, Some(server), what, next);
}

fn check_without_member_list(observed: &Observed, found: &mut Findings) -> Headline {
    let (all, serving) = (observed.servers.len(), observed.servers.iter().filter(|it| it.srvr.is_serving()).count());
    let standalone = observed.servers.iter().filter(|it| it.state() == "standalone").count();
    let answering = observed.servers.iter().filter(|it| !it.srvr.text.is_empty()).count();
    let has_quorum = serving + standalone > 0;
    if !has_quorum {
        let next = format!("{START_THE_REST} {RECOVER}");
        found.add(Level::Problem, None, "no server that answers has a leader", next);
    }
    observed.servers.iter().for_each(|it| report_out_of_sync(it, None, has_quorum, found));
    if standalone > 0 && answering > 1 {
        let what = "one of these servers is standalone, so they do not share their data";
        found.add(Level::Problem, None, what, "Check --server, and the server.N lines in each zoo.cfg.");
    } else if standalone > 0 {
        return (None, "a standalone server, without redundancy".to_owned());
    } else {
        let (level, next) = match has_quorum {
            true => (Level::Problem, "Give a login that the servers accept, or the admin port of a member in --admin."),
            false => (Level::Note, "Give the admin port of a running member in --admin, or all members in --server."),
        };
        found.add(level, None, "the list of members is not known, so only the given addresses were asked", next);
        if observed.is_list_refused {
            found.add(
                Level::Note,
                None,
                LIST_REFUSED,
                "Log in as a user who may read that znode, or let everyone read it.",
            );
        }
    }
    ((!has_quorum).then_some(Condition::NoQuorum), format!("{serving} of the {all} given addresses serve"))
}

fn check_sessions(observed: &Observed, found: &mut Findings) {
    for refusal in &observed.refusals {
        match refusal {
            Error::Unreachable(why) => found.add(Level::Problem, None, why.to_string(), "Read that server's log."),
            other => found.add(Level::Note, None, format!("no session could be used: {other}"), "Check the login."),
        }
    }
}

/// Warns if one voter has far more connections than the others. Clients do not rebalance themselves, and they all
/// reconnect at once if that member fails.
fn check_connection_balance(observed: &Observed, found: &mut Findings) {
    const EXCESS_MIN: u64 = 200;
    let voters = observed.servers.iter().filter(|it| matches!(it.state(), "leader" | "follower"));
    let counts = Vec::from_iter(voters.filter_map(|it| Some((it, it.srvr.field("Connections")?.parse::<u64>().ok()?))));
    let all: u64 = counts.iter().map(|(_, count)| count).sum();
    for &(server, count) in &counts {
        let even_share = all / counts.len() as u64;
        // With three voters and 3,000 connections, the even share is 1,000, and the warning starts above 1,666. A
        // normal restart of one voter leaves 1,500 on each of the others, which must not cause a warning.
        if count > even_share + EXCESS_MIN.max(even_share * 2 / 3) {
            let (percentage, port) =
                (100 * (count - even_share) / count, server.admin.as_ref().map_or(8080, |it| it.address.at.port));
            let key_file = server.admin.as_ref().ok().and_then(|it| it.identity.key_file.as_ref());
            let header = format!("@{}", key_file.map_or("DATA_DIR/ringkeeper/admin-key", |file| file));
            let next = format!(
                "To move {percentage} % of these clients to other members, run this as root on that server's host: `curl -H '{header}' -d \
                 '{{\"percentage\":{percentage}}}' localhost:{port}/commands/shed_connections`. Their sessions survive. \
                 If you use TLS or admin.serverAddress, see `ringkeeper help storms`"
            );
            found.add(Level::Warning, Some(server), format!("holds {count} of {all} connections: an imbalance"), next);
        }
    }
}

fn check_backups(observed: &Observed, found: &mut Findings) {
    if let Some(ages) = Ages::of(observed)
        && let Some(what) = ages.warning()
    {
        let (level, next) = match ages.all_members_reported {
            true => {
                (Level::Warning, "Read the log of the backup command. More: `ringkeeper help RingkeeperBackupStopped`")
            }
            false => (Level::Note, "The backup may use another member: name all admin ports in --admin."),
        };
        found.add(level, None, what, next);
    }
}

fn check_jute_maxbuffer(observed: &Observed, found: &mut Findings) {
    let mut servers = BTreeMap::<u64, Vec<String>>::new();
    for (limit, name) in observed.servers.iter().filter_map(|it| Some((it.jute_maxbuffer()?, it.name()))) {
        servers.entry(limit).or_default().push(name);
    }
    if servers.len() > 1 {
        let each = Vec::from_iter(servers.iter().map(|(limit, names)| format!("{limit} on {}", server_list(names))));
        let next =
            "Set the same value on all members. Until then, a large write can succeed on one and fail on another.";
        found.add(Level::Warning, None, format!("jute.maxbuffer differs: {}", each.join("; ")), next);
    }
}

/// Adds the findings from each member's health page, except those that this file already derives itself.
fn check_health(observed: &Observed, found: &mut Findings) {
    let runs_ringkeeper = |it: &&Server| it.version().is_some_and(|version| release(version).0 != APACHE);
    let mut unchecked: Option<Finding> = None;
    for server in observed.servers.iter().filter(runs_ringkeeper).filter(|it| !it.srvr.text.is_empty()) {
        if let Some(why) =
            server.identity().and_then(|it| it.not_ready_reason.as_ref()).filter(|_| server.srvr.is_serving())
        {
            found.add(Level::Problem, Some(server), format!("is not ready: {why}"), "Read its log.");
        }
        match server.admin.as_ref().and_then(|admin| admin.health.as_ref()) {
            Ok(health) => report_health_page(server, health, found),
            Err(why) => {
                let what = format!("disk, memory, certificates and clock are not checked ({why})");
                let next =
                    "That needs --admin, and a login with the ADMIN permission on /. More: `ringkeeper help status`";
                let first = || Finding { level: Level::Note, servers: Vec::new(), what, next: next.to_owned() };
                unchecked.get_or_insert_with(first).servers.push(server.name());
            }
        }
    }
    found.0.extend(unchecked);
}

fn report_health_page(server: &Server, health: &Health, found: &mut Findings) {
    for finding in health.findings.iter().filter(|it| it.level != HealthLevel::Good && !it.is_from_roll_call) {
        let level = if finding.level == HealthLevel::Bad { Level::Problem } else { Level::Warning };
        match &*finding.topic {
            // Other functions in this file report these topics.
            "RingkeeperNoLeader"
            | "RingkeeperQuorumAtRisk"
            | "RingkeeperMemberBehind"
            | "RingkeeperMemberDown"
            | "RingkeeperCertificateRejected"
            | "RingkeeperLoginsFail"
            | "RingkeeperWritesMissing"
            | "RingkeeperTicketRenewalFails" => {}
            // A configuration warning may quote a secret from zoo.cfg, and findings are copied into support bundles. So
            // report only that there are warnings, once per server.
            "configuration" => {
                let finding = found.0.iter().find(|it| it.what == CONFIGURATION);
                if finding.is_none_or(|it| !it.servers.contains(&server.name())) {
                    found.add(
                        level,
                        Some(server),
                        CONFIGURATION,
                        "Run `ringkeeper check-config` on the zoo.cfg of that server.",
                    );
                }
            }
            _ => found.add(level, Some(server), format!("{}: {}", finding.title, finding.detail), &finding.advice),
        }
    }
}

const CONFIGURATION: &str = "Configuration: there are warnings";

#[cfg(test)]
mod tests;
