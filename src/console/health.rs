//! The console's Health page, which `ringkeeper status` also reads. It reports readiness and configuration warnings. It
//! also evaluates the conditions of the Prometheus alerts on this member's last hour of samples.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::path::Path;

use axum::Json;
use axum::extract::Query;
use ringkeeper_config::NoticeLevel;
use ringkeeper_config::ensemble::size_warning;
use ringkeeper_machines::admin::logins;
use ringkeeper_machines::replica::Stance;
use ringkeeper_machines::shard::OversizedRequest;
use ringkeeper_remote::console::{Health, HealthFinding, HealthLevel as Level};
use ringkeeper_remote::findings::{self as shared, Subject};
use ringkeeper_state::access::Action;
use ringkeeper_state::mail::metrics::Counter;
use ringkeeper_state::mail::{ElectionKind, Report, SurveyKind};
use ringkeeper_state::tree::Quantity;
use ringkeeper_wire::phrases::SET_ASIDE_ADVICE;
use rustix::fs::Access;
use serde::Deserialize;
use serde_json::json;

use super::charts::{HOUR_MS, Point, lost_lines, refused, total};
use super::ensemble::{self, Ensemble};
use super::user::User;
use super::{Answer, compute, locked};
use ringkeeper_http::znode_limits::{LimitUsage, LimitUsages};
use ringkeeper_http::{Failure, readiness};

struct Finding {
    level: Level,
    title: &'static str,
    detail: String,
    advice: String,
    topic: &'static str,
}

/// The inputs of the checks.
struct Observations<'a> {
    /// This server's current statistics. `replica.member` is `None` on a standalone server.
    report: &'a Report,
    /// The state of all members, from their answers to `srvr`.
    ensemble: &'a Ensemble,
    /// This server's metric samples of the last hour, oldest first.
    points: &'a [Point],
    /// Some of the addresses that were refused in the last minute, and why.
    refusals: &'a [(IpAddr, String)],
}

/// (whether the check has failed, details). `None` leaves the check off the page: it does not apply here, has no data
/// yet, or is shown only when it fails.
type CheckResult = Option<(bool, String)>;

/// The title, the level on failure, the function, the name of the matching alert, and the advice.
type Check = (&'static str, Level, fn(&Observations<'_>) -> CheckResult, &'static str, &'static str);

#[rustfmt::skip]
const CHECKS: &[Check] = &[
    ("Readiness", Level::Bad, ready, "RingkeeperNoLeader", "Fix the cause that is shown. If there is no leader, start the voters that are down, and check the network between them."),
    ("Quorum", Level::Warning, quorum, "RingkeeperQuorumAtRisk", "Do not stop any member. Bring back the missing member, or add a voter."),
    ("Members", Level::Warning, members, "RingkeeperMemberBehind", "Look at that member's log, its disk and its network."),
    ("Flapping", Level::Bad, flapping, "RingkeeperMemberRestarts", "Look for crashes in that member's log, and check its network."),
    ("Elections", Level::Warning, elections, "RingkeeperFrequentElections", "The console's Ensemble page shows the cause of each election."),
    ("Disk sync", Level::Warning, sync, "RingkeeperSlowDisk", "Every write waits for the disk. Give dataLogDir a disk of its own."),
    ("Slow disk", Level::Bad, slow_disk, "RingkeeperSlowDisk", "Check what else writes to the disk of dataLogDir."),
    ("Disk space", Level::Bad, disk_space, "RingkeeperDiskFillsUp", "Set autopurge.purgeInterval, or free disk space."),
    ("Memory", Level::Warning, memory, "RingkeeperTreeFillsUp", "Delete znodes, or give every member more memory."),
    ("Full tree", Level::Bad, full_tree, "RingkeeperTreeIsFull", "Delete znodes, or raise ringkeeper.treeMemoryMb."),
    ("Sessions", Level::Warning, sessions, "RingkeeperSessionsExpiring", "Look for pauses of the clients, and at their network."),
    ("Connection storm", Level::Warning, connection_storm, "RingkeeperConnectionStorm", "Do not restart any member. The storm ends by itself."),
    ("Refused sessions", Level::Warning, refusals, "RingkeeperConnectionStorm", "Look for a client that leaks connections, or raise that limit. A storm (RK4025 in the log) ends by itself."),
    ("Digests", Level::Bad, digests, "RingkeeperDigestsDiffer", "Keep a copy of the data, and find the member that differs."),
    ("Missing writes", Level::Bad, missing_writes, "RingkeeperWritesMissing", "Do not empty this member's disk. Let it rejoin with `ringkeeper rejoin`, and restore the writes from the files that it sets aside."),
    ("Certificates", Level::Warning, certificates, "RingkeeperCertificateExpires", "Renew that certificate."),
    ("Certificate trust", Level::Bad, certificate_trust, "RingkeeperCertificateRejected", "Do not restart any member. Correct the key store or the trust store."),
    ("Logins", Level::Bad, |it| Some((true, logins::failing_logins(&it.report.replica.host)?)), "RingkeeperLoginsFail", "The log gives the reason for each failed login."),
    ("Kerberos tickets", Level::Bad, |it| Some((true, logins::failing_renewal(&it.report.replica.host)?)), "RingkeeperTicketRenewalFails", "Do not restart any member. Check the KDC and the keytab."),
    ("Files on disk", Level::Warning, files_on_disk, "RingkeeperConfigurationNotInForce", "Run `ringkeeper check-config` on the zoo.cfg of that server, and correct any error. Then send SIGHUP, or restart the server."),
    ("Clocks", Level::Warning, clocks, "RingkeeperClocksDiffer", "Check the time service on each host."),
];

/// Indexes into the counts of refusals.
const TLS_HANDSHAKES: usize = 0;
const SESSIONS: usize = 1;

const SLOW_SYNC_MS: f64 = 100.0;

const MEMBER_DOWN: (&str, &str) =
    ("RingkeeperMemberDown", "Start that member. If it has exited by itself, the last line of its log says why.");

impl Observations<'_> {
    fn gauge(&self, name: &str) -> Option<i64> {
        self.report.replica.host.gauges.iter().find(|it| it.0 == name).map(|it| it.1)
    }

    /// How many TLS handshakes or sessions were refused in the last minute. `None` if none were.
    fn refused(&self, kind: usize) -> Option<u64> {
        // The counter at the newest point that is more than a minute old.
        let before = self.points.iter().rev().nth(self.last_minutes(1).len()).map_or(0, |it| it.refused[kind]);
        refused(self.report)[kind].checked_sub(before).filter(|count| *count > 0)
    }

    fn last_minutes(&self, minutes: i64) -> &[Point] {
        &self.points[self.points.partition_point(|it| it.at < self.report.replica.now_wall.0 - minutes * 60_000)..]
    }
}

fn ready(observed: &Observations<'_>) -> CheckResult {
    let (is_ready, reason) = readiness(&observed.report.replica);
    let cause = observed.report.replica.member.as_ref().and_then(|it| it.no_quorum_reason.as_ref());
    Some((!is_ready, cause.map_or(reason.to_owned(), |cause| format!("{reason}: {cause}"))))
}

/// Applies only to an ensemble that has a leader, and whose members could all be asked.
fn quorum(observed: &Observations<'_>) -> CheckResult {
    let members = &observed.ensemble.members;
    let is_known = members.len() > 1 && members.iter().all(|it| it.address.is_some());
    let is_at_risk = members.iter().any(|it| it.is_critical);
    let detail =
        if is_at_risk { "one more failure can stop all writes" } else { "writes go on if any one voter fails" };
    (is_known && members.iter().any(|it| it.role == "leader")).then(|| (is_at_risk, detail.to_owned()))
}

fn members(observed: &Observations<'_>) -> CheckResult {
    // Does not apply to a standalone server.
    observed.report.replica.member.as_ref()?;
    let troubles =
        observed.ensemble.members.iter().filter_map(|it| Some(format!("member {} {}", it.id, it.trouble.as_ref()?)));
    let troubles = troubles.collect::<Vec<_>>().join("; ");
    Some(if troubles.is_empty() { (false, "all are in sync with the leader".to_owned()) } else { (true, troubles) })
}

fn flapping(observed: &Observations<'_>) -> CheckResult {
    let members = &observed.report.replica.member.as_ref()?.flapping_learners;
    let each = Vec::from_iter(members.iter().map(|id| format!("member {id} keeps leaving and rejoining")));
    (!each.is_empty()).then(|| (true, each.join("; ")))
}

/// Warns of more than four unplanned elections in an hour.
fn elections(observed: &Observations<'_>) -> CheckResult {
    let replica = &observed.report.replica;
    let unplanned = replica.member.as_ref()?.elections.iter().filter(|it| it.kind != ElectionKind::Handover);
    let count = unplanned.filter(|it| it.began.0 > replica.now_wall.0 - HOUR_MS).count();
    Some((count > 4, format!("{count} in the last hour")))
}

fn sync(observed: &Observations<'_>) -> CheckResult {
    let worst = observed.last_minutes(10).iter().filter_map(|it| it.sync_ms).max_by(f64::total_cmp)?;
    Some((worst > SLOW_SYNC_MS, format!("worst mean in ten minutes: {worst:.0} ms")))
}

/// Reports syncs that have been slow for 20 s. Unlike [`sync`], this clears with the first fast sample.
fn slow_disk(observed: &Observations<'_>) -> CheckResult {
    let syncs = observed.last_minutes(1).iter().rev().filter_map(|it| Some((it.at, it.sync_ms?)));
    let mut slow = syncs.take_while(|(_, ms)| *ms > SLOW_SYNC_MS);
    let (last, ms) = slow.next()?;
    slow.any(|(at, _)| last - at >= 20_000).then(|| (true, format!("syncs keep taking about {ms:.0} ms")))
}

/// Fails if the disk will be full within a day at the current rate. Needs half an hour of samples, because the journal
/// grows by whole segments, and one such step would distort a shorter trend.
fn disk_space(observed: &Observations<'_>) -> CheckResult {
    let (first, last) = (observed.points.first()?, observed.points.last()?);
    let (free, hours) = (last.free_bytes? as f64, (last.at - first.at) as f64 / HOUR_MS as f64);
    let fills_up = hours >= 0.5 && (first.free_bytes? as f64 - free) / hours * 24.0 >= free;
    Some((
        fills_up,
        format!(
            "{:.1} GB are free{}",
            free / 1e9,
            if fills_up { ", and at this rate the disk will be full within a day" } else { "" }
        ),
    ))
}

/// Warns if more than ten sessions, and more than a tenth of all, have expired in five minutes. Only a leader or a
/// standalone server counts expired sessions.
fn sessions(observed: &Observations<'_>) -> CheckResult {
    let points = observed.last_minutes(5);
    let (expired, initial_sessions) = (points.iter().map(|it| it.expired).sum::<u64>(), points.first()?.sessions);
    let counts_expiries = observed.report.replica.member.as_ref().is_none_or(|it| it.leading.is_some());
    counts_expiries
        .then(|| (expired > (initial_sessions / 10).max(10), format!("{expired} have expired in five minutes")))
}

fn connection_storm(observed: &Observations<'_>) -> CheckResult {
    Some((
        true,
        format!(
            "{} TLS handshakes were refused or abandoned in the last minute",
            observed.refused(TLS_HANDSHAKES).filter(|count| *count >= 10)?
        ),
    ))
}

fn refusals(observed: &Observations<'_>) -> CheckResult {
    const NAMED_MAX: usize = 4;
    let mut details = vec![format!("{} in the last minute", observed.refused(SESSIONS)?)];
    let by_address = BTreeMap::from_iter(observed.refusals.iter().cloned());
    details.extend(by_address.iter().take(NAMED_MAX).map(|(address, reason)| format!("from {address}: {reason}")));
    Some((true, details.join("; ")))
}

/// Warns if the tree takes more than 80% of its memory limit.
fn memory(observed: &Observations<'_>) -> CheckResult {
    let (bytes, limit) =
        (observed.gauge("tree_memory")?, observed.gauge("tree_memory_limit").filter(|limit| *limit > 0)?);
    Some((bytes > limit / 5 * 4, format!("the tree takes {} of {} MiB", bytes >> 20, limit >> 20)))
}

/// Fails while the tree is at its memory limit. The count of rejected writes never goes down, so it is not enough by
/// itself. The tree must also be nearly full now, with less than 1 MiB free (the default `jute.maxbuffer`).
fn full_tree(observed: &Observations<'_>) -> CheckResult {
    let (is_nearly_full, detail) = memory(observed)?;
    let free = observed.gauge("tree_memory_limit")? - observed.gauge("tree_memory")?;
    (is_nearly_full && free < 1 << 20 && observed.gauge("tree_writes_refused")? > 0)
        .then(|| (true, format!("{detail}, and writes that grow it are rejected")))
}

fn digests(observed: &Observations<'_>) -> CheckResult {
    let count = total(observed.report, |it| it.counter(Counter::DigestMismatchesCount));
    Some((count > 0, format!("{count} mismatches since the start")))
}

fn missing_writes(observed: &Observations<'_>) -> CheckResult {
    let missing = observed.report.replica.member.as_ref()?.missing_writes?;
    Some((true, format!("the ensemble lacks {missing}, which were acknowledged; this member has them")))
}

fn certificates(observed: &Observations<'_>) -> CheckResult {
    let gauges = observed.report.replica.host.gauges.iter();
    let days =
        gauges.filter(|it| it.0.ends_with("certificate_expires_in_s")).map(|it| it.1.div_euclid(86_400)).min()?;
    let name = observed.report.replica.host.first_expiring_certificate.as_deref().unwrap_or("a certificate");
    Some((days < 14, if days < 0 { format!("{name} has expired") } else { format!("{name} expires in {days} days") }))
}

fn certificate_trust(observed: &Observations<'_>) -> CheckResult {
    let host = &observed.report.replica.host;
    host.gauges.iter().any(|it| it.0 == "certificate_problems").then(|| match &host.certificate_problems[..] {
        [] => (false, "no handshake between members is known to fail".to_owned()),
        problems => (true, problems.join("; ")),
    })
}

fn files_on_disk(observed: &Observations<'_>) -> CheckResult {
    Some(match &observed.report.replica.host.configuration_differences[..] {
        [] => (false, "they are the configuration in force".to_owned()),
        differences => (true, format!("they are not the configuration in force: {}", differences.join("; "))),
    })
}

fn clocks(observed: &Observations<'_>) -> CheckResult {
    observed
        .ensemble
        .clock_offset_ms
        .map(|ms| (ms > 2000, format!("{:.1} s apart from the other members", ms as f64 / 1000.0)))
}

fn findings(observed: &Observations<'_>) -> Vec<Finding> {
    let finding = |&(title, level, evaluate, alert, advice): &Check| {
        let (has_failed, detail) = evaluate(observed)?;
        // One check covers members that lag and members that are down, but the two have different alerts and advice.
        let is_down = alert == "RingkeeperMemberBehind" && observed.ensemble.members.iter().any(|it| it.is_down);
        let (topic, advice) = if is_down { MEMBER_DOWN } else { (alert, advice) };
        let advice = format!("{advice} More: `ringkeeper help {topic}`");
        Some(Finding { level: if has_failed { level } else { Level::Good }, title, detail, advice, topic })
    };
    CHECKS.iter().filter_map(finding).chain(lost_log_lines(observed)).chain(set_aside(observed)).collect()
}

fn set_aside(observed: &Observations<'_>) -> Option<Finding> {
    let all = observed.report.replica.host.set_aside.iter();
    let each =
        Vec::from_iter(all.map(|it| format!("{} ({} MiB)", it.places.join(" and "), it.bytes.div_ceil(1 << 20))));
    (!each.is_empty()).then(|| Finding {
        level: Level::Warning,
        title: "Old data is set aside",
        detail: each.join("; "),
        advice: format!("{SET_ASIDE_ADVICE} More: `ringkeeper help RK2008`"),
        topic: "RK2008",
    })
}

/// Warns of log lines that were lost in the last ten minutes. A log on a full disk cannot report the loss itself.
fn lost_log_lines(observed: &Observations<'_>) -> impl Iterator<Item = Finding> {
    let before = observed.points.iter().rev().nth(observed.last_minutes(10).len()).map_or([0; 2], |it| it.lost_lines);
    let now = lost_lines(observed.report);
    let logs = [("Audit log", "audit lines", "RK2201"), ("Server log", "log lines", "RK1305")];
    logs.into_iter().enumerate().filter(move |(log, _)| now[*log] > before[*log]).map(
        move |(log, (title, lines, topic))| Finding {
            level: Level::Warning,
            title,
            detail: format!("{} {lines} were lost in the last ten minutes", now[log] - before[log]),
            advice: format!("Check whether the disk of that log is full or slow. More: `ringkeeper help {topic}`"),
            topic,
        },
    )
}

async fn all_findings(user: &User) -> Result<Vec<HealthFinding>, Failure> {
    user.require_administrator().await?;
    let (console, control) = (&user.console, &user.console.control);
    let ensemble = ensemble::current(console).await?;
    let report =
        console.state.report.get((), async { Ok(control.machines.survey(SurveyKind::Metrics).await?) }).await?;
    let usages = control.limit_usages().await?;
    let refusals = control.machines.shards(|shard, now, _| shard.refused_within(60_000, now)).await?.concat();
    let obstacles = control.machines.replica(|replica, _, _| replica.obstacles_to_secret().to_vec()).await?;
    let oversized = oversized_requests(user).await?;
    let is_dynamic = control.config.quorum.reconfig_enabled && control.config.ensemble.is_some();
    let obstacle = match control.config.config_file.clone().filter(|_| is_dynamic) {
        Some(zoo_cfg) => compute(move || obstacle_to_reconfig(&zoo_cfg)).await,
        None => None,
    };
    let mut points = locked(&console.state.samples.points);
    let mut findings = findings(&Observations {
        report: &report,
        ensemble: &ensemble,
        points: points.make_contiguous(),
        refusals: &refusals,
    });
    findings.extend(znode_limits(user, &usages));
    findings.extend(oversized);
    findings.extend(obstacle);
    let warning = |detail| Finding {
        level: Level::Warning,
        title: "Configuration",
        detail,
        advice: String::new(),
        topic: "configuration",
    };
    let voter_count = ensemble.members.iter().filter(|it| it.is_voter).count();
    let about_size = control.config.ensemble.as_ref().and(size_warning(voter_count)).map(str::to_owned);
    findings.extend(console.effective.notices(NoticeLevel::Warning).into_iter().chain(about_size).map(warning));
    findings.extend(guessable_passwords(&obstacles));
    // This member's own checks have reported its certificates and logins already.
    let me = console.member();
    let is_repeated = |(subject, it): &&(Subject, shared::Finding)| match subject {
        Subject::CertificateTrust => report.replica.host.certificate_problems.contains(&it.what),
        Subject::Logins => it.servers.iter().all(|it| me.as_ref().is_none_or(|me| me == it)),
        _ => false,
    };
    let from_roll_call =
        Vec::from_iter(ensemble.findings.iter().filter(|it| !is_repeated(it)).filter_map(of_roll_call));
    // A check that passes here does not pass for the ensemble if another member fails it.
    findings.retain(|own| own.level != Level::Good || from_roll_call.iter().all(|it| it.title != own.title));
    let mark = |is_from_roll_call| {
        move |Finding { level, title, detail, advice, topic }| HealthFinding {
            level,
            title: title.to_owned(),
            detail,
            advice,
            topic: topic.to_owned(),
            is_from_roll_call,
        }
    };
    Ok(findings.into_iter().map(mark(false)).chain(from_roll_call.into_iter().map(mark(true))).collect())
}

/// `None` for a note.
fn of_roll_call((subject, it): &(Subject, shared::Finding)) -> Option<Finding> {
    let level = match it.level {
        shared::Level::Problem => Level::Bad,
        shared::Level::Warning => Level::Warning,
        shared::Level::Note => return None,
    };
    let (title, topic) = match subject {
        Subject::BlockedPorts => ("Blocked ports", "network"),
        Subject::CertificateTrust => ("Certificate trust", "RingkeeperCertificateRejected"),
        Subject::HostNames => ("Host names", "tls"),
        Subject::Logins => ("Logins", "RingkeeperLoginsFail"),
        Subject::AccessRules => ("Access rules", "access"),
        Subject::Refusals => ("Refused requests", "access"),
        Subject::RefusedSnapshot => ("Refused backup", "RK5005"),
        Subject::FilesOnDisk => ("Files of another member", "RingkeeperConfigurationNotInForce"),
        Subject::SetAside => ("Old data is set aside", "RK2008"),
    };
    Some(Finding { level, title, detail: it.sentence(), advice: it.next.clone(), topic })
}

/// Names the members for whose sake session passwords are Apache's.
fn guessable_passwords(obstacles: &[(ringkeeper_wire::base::ServerId, Stance)]) -> Option<Finding> {
    let worst = obstacles.iter().map(|(_, stance)| *stance).max()?;
    let (reason, advice) = match worst {
        Stance::Ready | Stance::Waiting => return None,
        Stance::Absent => ("absent, and may run Apache", "Start every member, or remove it from the list of servers"),
        Stance::Migrating => (
            "migration from Apache not finished",
            "When you no longer need a rollback, run adopt's step `finish` or `ringkeeper container finish` there",
        ),
        Stance::Declining => ("ringkeeper.sessionSecret=none", "Remove that setting"),
        Stance::Unable => (
            "runs Apache, or has its own ringkeeper.sessionSecret",
            "Migrate every member to ringkeeper. A configured secret must be the same on all of them",
        ),
    };
    let servers = BTreeSet::from_iter(obstacles.iter().filter(|it| it.1 == worst).map(|it| it.0));
    let servers = Vec::from_iter(servers.iter().map(|id| format!("server {id}"))).join(", ");
    Some(Finding {
        level: Level::Warning,
        title: "Session passwords",
        detail: format!(
            "they stay compatible with Apache, so a client can work them out and close others' sessions ({servers}: {reason})"
        ),
        advice: format!("{advice}. More: `ringkeeper help sasl`"),
        topic: "sasl",
    })
}

/// Warns if a new list of members could not be saved beside `zoo_cfg`, where other tools look for it. Blocks.
fn obstacle_to_reconfig(zoo_cfg: &Path) -> Option<Finding> {
    let zoo_cfg = std::path::absolute(zoo_cfg).ok()?;
    let folder = zoo_cfg.parent()?;
    let cause = match rustix::fs::access(folder, Access::WRITE_OK).and_then(|()| rustix::fs::statvfs(folder)) {
        Err(error) => format!("cannot be written: {error}"),
        Ok(space) if space.f_blocks > 0 && space.f_bavail == 0 => "is full".to_owned(),
        Ok(_) => return None,
    };
    Some(Finding {
        level: Level::Warning,
        title: "List of members",
        detail: format!("{} {cause}", folder.display()),
        advice: "This member keeps its list in its data directory instead, where Apache does not find it. More: `ringkeeper help member`".to_owned(),
        topic: "member",
    })
}

/// Warns of the requests above `jute.maxbuffer` in the last ten minutes, and names the newest.
async fn oversized_requests(user: &User) -> Result<Option<Finding>, Failure> {
    const NAMED_MAX: usize = 3;
    let control = &user.console.control;
    let mut requests = control.machines.shards(|shard, now, _| shard.oversized_within(600_000, now)).await?.concat();
    requests.sort_by_key(|it| Reverse(it.at));
    let mut seen = BTreeSet::new();
    requests.retain(|it| seen.insert((it.peer.ip(), it.path.clone())));
    let mut details = Vec::new();
    for OversizedRequest { peer, bytes, path, .. } in requests.into_iter().take(NAMED_MAX) {
        let target = match path {
            Some(path) if user.may_see_path(&path).await? => format!(" for {}", path.escape_debug()),
            Some(_) => " for a path that access rules or ACLs hide from you".to_owned(),
            None => String::new(),
        };
        details.push(format!("{peer} sent {bytes} bytes{target}"));
    }
    let limit = control.config.client.jute_max_buffer_bytes;
    Ok((!details.is_empty()).then(|| Finding {
        level: Level::Warning,
        title: "Oversized requests",
        detail: format!("in the last ten minutes, {}; jute.maxbuffer is {limit}", details.join("; ")),
        advice: "Make the client write less, or raise jute.maxbuffer on all members and clients. More: `ringkeeper help RK4006`".to_owned(),
        topic: "RK4006",
    }))
}

/// Warns of znodes that are close to `jute.maxbuffer` or to a counter overflow. Each kind of limit gets one warning,
/// which names the closest znodes.
fn znode_limits(user: &User, found: &LimitUsages) -> Vec<Finding> {
    const NAMED_MAX: usize = 3;
    const SIZE_ALERT: &str = "RingkeeperZnodeNearMaxBuffer";
    const COUNTER_ALERT: &str = "RingkeeperCounterNearOverflow";
    let limit = user.console.control.config.client.jute_max_buffer_bytes;
    let describe = |usage: &LimitUsage| {
        let path = usage.path_for(|path, list| user.may_read(path, list));
        let (path, percent) = (
            path.as_deref().unwrap_or("a znode that access rules or ACLs hide from you"),
            (100.0 * usage.ratio) as u64,
        );
        match usage.quantity {
            Quantity::Value => format!("{path} has {} bytes, and jute.maxbuffer is {limit}", usage.amount),
            Quantity::Listing => format!("listing {path} takes {percent} % of jute.maxbuffer"),
            Quantity::Sequence if usage.amount >= i32::MAX as u64 => {
                format!("{path} has no sequence numbers left, so it can have only one new sequential child at a time")
            }
            _ if usage.ratio >= 1.0 => format!("{path} has overflowed to negative numbers"),
            _ => format!("{path} is at {percent} % of 2^31"),
        }
    };
    let warning = |quantity| {
        let recreate = "Stop the znode's clients, then delete it and create it again.";
        let (title, topic, advice) = match quantity {
            Quantity::Value => {
                ("Long values", SIZE_ALERT, "Shorten the value, or raise jute.maxbuffer on all members and clients.")
            }
            Quantity::Listing => {
                ("Long listings", SIZE_ALERT, "Delete children, or raise jute.maxbuffer on all members and clients.")
            }
            Quantity::Sequence => ("Sequence counters", COUNTER_ALERT, recreate),
            Quantity::Version => ("Data versions", COUNTER_ALERT, recreate),
            Quantity::AclVersion => ("ACL versions", COUNTER_ALERT, recreate),
        };
        let mut near = found.usages.iter().filter(|it| it.quantity == quantity && it.is_near());
        let mut details = Vec::from_iter(near.by_ref().take(NAMED_MAX).map(describe));
        details.extend(near.next().map(|_| "there are more".to_owned()));
        let advice = format!("{advice} More: `ringkeeper help {topic}`");
        (!details.is_empty()).then(|| Finding {
            level: Level::Warning,
            title,
            detail: details.join("; "),
            advice,
            topic,
        })
    };
    let mut findings = Vec::from_iter(Quantity::ALL.into_iter().filter_map(warning));
    if findings.is_empty() && found.is_complete {
        let detail = "no znode is near jute.maxbuffer, and no counter near 2^31".to_owned();
        findings.push(Finding {
            level: Level::Good,
            title: "Znode limits",
            detail,
            advice: String::new(),
            topic: SIZE_ALERT,
        });
    }
    findings
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Wanted {
    settings: bool,
}

/// For the console's own pages, which ask without the user's doing. So a refusal is not recorded.
pub(super) async fn show_findings(user: User, Query(wanted): Query<Wanted>) -> Answer {
    if wanted.settings { everything(user).await } else { Ok(Json(json!({ "findings": all_findings(&user).await? }))) }
}

pub(super) async fn show(user: User) -> Answer {
    // In report mode, only `require` records what the access rules would refuse, so it is called in addition to
    // `require_administrator`. The record warns the operator that enforcing the rules would lock out a health monitor.
    for action in [Action::Read, Action::SetAcl] {
        user.require(action, "/").await?;
    }
    everything(user).await
}

async fn everything(user: User) -> Answer {
    let findings = all_findings(&user).await?;
    let survey = async { Ok(user.console.control.machines.survey(SurveyKind::Metrics).await?) };
    let report = user.console.state.report.get((), survey).await?;
    let round_trips = report.replica.member.iter().flat_map(|member| &member.round_trips_us);
    Ok(Json(json!(Health {
        findings,
        round_trips_ms: round_trips.map(|(id, micros)| (id.to_string(), (*micros as f64 / 1e3).into())).collect(),
        settings: user.console.effective.rows(),
        notes: user.console.effective.notices(NoticeLevel::Info),
    })))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use ringkeeper_wire::base::WallMs;

    use super::*;

    fn titles(ensemble: &Ensemble, points: &[Point], is_wanted: fn(Level) -> bool) -> Vec<&'static str> {
        let found = findings(&Observations { report: &ensemble.report, ensemble, points, refusals: &[] });
        found.iter().filter(|it| is_wanted(it.level)).map(|it| it.title).collect()
    }

    #[test]
    fn every_check_names_an_alert() {
        let rules = include_str!("../../deploy/chart/files/alerts.yaml");
        for (.., alert, _) in CHECKS {
            assert!(rules.contains(&format!("alert: {alert}\n")), "{alert}");
        }
    }

    #[test]
    fn a_trouble_is_bad_only_while_it_lasts() {
        let bad = |syncs_ms: [f64; 4], tree_kib: i64, refused| {
            let mut points = [Point::default(); 4];
            for (step, point) in points.iter_mut().enumerate() {
                (point.at, point.sync_ms) = (10_000 * step as i64, Some(syncs_ms[step]));
            }
            let mut report = Report::default();
            report.replica.now_wall = WallMs(30_000);
            let gauges = [
                ("tree_memory", tree_kib << 10),
                ("tree_memory_limit", 100_000 << 10),
                ("tree_writes_refused", refused),
            ];
            Arc::make_mut(&mut report.replica.host).gauges.extend(gauges);
            let ensemble = Ensemble { report: Arc::new(report), ..Ensemble::default() };
            titles(&ensemble, &points, |level| level == Level::Bad)
        };
        assert_eq!(bad([1.0, 900.0, 900.0, 900.0], 99_900, 1), ["Slow disk", "Full tree"]);
        assert!(bad([1.0, 1.0, 900.0, 900.0], 99_900, 0).is_empty(), "not yet");
        assert!(bad([900.0, 900.0, 900.0, 1.0], 95_000, 1).is_empty(), "no longer");
    }

    #[test]
    fn a_bad_hour_is_told_from_a_good_one() {
        let wrong = |free_bytes, sync_ms, expired, days: i64, apart_ms| {
            let mut points = [Point::default(); 2];
            let [first, last] = &mut points;
            (first.free_bytes, last.free_bytes) = (Some(1000), Some(free_bytes));
            (last.at, last.sync_ms, last.expired) = (HOUR_MS, Some(sync_ms), expired);
            let mut report = Report::default();
            report.replica.now_wall = WallMs(HOUR_MS);
            Arc::make_mut(&mut report.replica.host).gauges.push(("quorum_certificate_expires_in_s", days * 86_400));
            Arc::make_mut(&mut report.replica.host)
                .gauges
                .extend([("tree_memory", 94 - days), ("tree_memory_limit", 100)]);
            let ensemble =
                Ensemble { report: Arc::new(report), clock_offset_ms: Some(apart_ms), ..Ensemble::default() };
            titles(&ensemble, &points, |level| level != Level::Good)
        };
        assert!(wrong(970, 100.0, 10, 14, 2000).is_empty());
        assert_eq!(
            wrong(950, 101.0, 11, 13, 2001),
            ["Disk sync", "Disk space", "Memory", "Sessions", "Certificates", "Clocks"]
        );
    }
}
