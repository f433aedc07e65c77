//! The console's Ensemble page: the state of every member, and whether each may be stopped.
//!
//! It sends `srvr` to all members, and evaluates the answers as `ringkeeper ok-to-stop` does. It also
//! fetches a short status (a `Pulse`) from each member's console. No session is needed.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::sync::{Arc, Mutex};

use axum::Json;
use ringkeeper_client::Options;
use ringkeeper_machines::admin::{self, Word};
use ringkeeper_remote::findings::{self, Finding, Subject, Told};
use ringkeeper_remote::roll::{self, Roll};
use ringkeeper_remote::stopping::Obstacles;
use ringkeeper_state::mail::{ElectionKind, ElectionReport, Report, SurveyKind};
use ringkeeper_wire::base::{PeerAddress, ServerId};
use ringkeeper_zab::View;
use serde::Serialize;
use serde_json::{Value, json};

use super::charts::{Executor, Pulse, clock};
use super::timeline::{self, Since, Story};
use super::user::User;
use super::{Answer, Console, aside, locked};
use ringkeeper_http::{Failure, readiness};

#[derive(Default)]
pub(super) struct Ensemble {
    /// This server's own statistics. `replica.member` is `None` on a standalone server.
    pub report: Arc<Report>,
    pub members: Vec<Row>,
    /// The largest clock offset from another member, as a lower bound. `None` if no member has reported its time.
    pub clock_offset_ms: Option<i64>,
    /// What `ringkeeper status` finds in the same answers.
    pub findings: Vec<(Subject, Finding)>,
    pub story: Story,
}

/// The state of one member, as shown on the page.
#[derive(Default, Serialize)]
pub(super) struct Row {
    pub id: String,
    /// `None`: its client port is not known.
    pub address: Option<String>,
    pub role: String,
    pub serves: bool,
    /// Neither its client port nor its console answers.
    pub is_down: bool,
    /// Why it is not in sync, as the rest of a sentence that starts with "member N".
    pub trouble: Option<String>,
    /// Why it must not be stopped now.
    pub must_stay: Option<String>,
    /// Without it, too few voters are in sync for a quorum.
    pub is_critical: bool,
    /// Its configuration on disk has an error.
    would_not_start: bool,
    down_since: Option<Since>,
    pub is_voter: bool,
    /// Its `server.N` line.
    line: Option<String>,
    /// Its admin port, if a console has answered there.
    console: Option<String>,
    uptime_ms: Option<u64>,
    is_apache: bool,
    version: Option<String>,
    zxid: Option<String>,
    /// How many transactions it is behind the leader. `None` if that is unknown, or it is in another epoch.
    behind: Option<i64>,
    /// Its recent mean fsync time.
    sync_ms: Option<f64>,
    latency_ms: Option<f64>,
    connections: Option<u64>,
    /// The load of each of its event-loop threads.
    executors: Vec<Executor>,
}

impl Row {
    /// `srvr` is the member's answer to that command, or empty if it has not answered.
    fn of(id: ServerId, address: Option<&PeerAddress>, srvr: &str, pulse: Option<&Pulse>) -> Row {
        let field = |name| ringkeeper_client::field(srvr, name);
        let version = field("Zookeeper version");
        let ringkeeper_version = version.and_then(|it| it.split("ringkeeper-").nth(1));
        let fallback_role = match address {
            None => "unknown",
            Some(_) if srvr.is_empty() => "silent",
            Some(_) => "looking",
        };
        Row {
            id: id.to_string(),
            address: address.map(PeerAddress::to_string),
            role: field("Mode").unwrap_or(fallback_role).to_owned(),
            serves: field("Mode").is_some_and(|mode| mode != "read-only"),
            is_down: address.is_some() && srvr.is_empty() && pulse.is_none(),
            is_apache: version.is_some() && ringkeeper_version.is_none(),
            version: ringkeeper_version.or(version).and_then(|it| it.split(['-', ',']).next()).map(str::to_owned),
            zxid: field("Zxid").map(str::to_owned).or_else(|| pulse?.zxid.clone()),
            uptime_ms: pulse.and_then(|it| it.uptime_ms),
            executors: pulse.map(|it| it.executors.clone()).unwrap_or_default(),
            sync_ms: pulse.and_then(|it| it.sync_ms),
            latency_ms: field("Latency min/avg/max").and_then(|it| it.split('/').nth(1)?.parse().ok()),
            connections: field("Connections").and_then(|it| it.parse().ok()),
            ..Row::default()
        }
    }
}

pub(super) async fn current(console: &Console) -> Result<Arc<Ensemble>, Failure> {
    console.state.ensemble.get((), ask(console)).await
}

async fn ask(console: &Console) -> Result<Ensemble, Failure> {
    let report = console.control.machines.survey(SurveyKind::Totals).await?;
    let own = Pulse::of(console, &report.replica);
    let Some(member) = &report.replica.member else {
        // A standalone server.
        let ports = &console.control.config.client;
        let host = ports.client_addr.or(ports.secure.addr).map_or(Ipv4Addr::UNSPECIFIED.into(), |it| it.ip());
        let address = PeerAddress { host: host.to_string(), port: own.client_port };
        let srvr = admin::render(Word::Srvr, &report);
        let members = vec![Row {
            is_voter: true,
            must_stay: Some("it is the only server".to_owned()),
            would_not_start: report.replica.host.would_not_start,
            ..Row::of(ServerId(1), Some(&address), &srvr, Some(&own))
        }];
        let told = Told { server: address.to_string(), srvr: &srvr, has_health_page: true, ..Told::default() };
        return Ok(Ensemble { members, findings: findings::of_members(None, &[told]), report, ..Ensemble::default() });
    };
    let (peer_options, view) = (console.peer_options().await?, View::parse(&member.view).unwrap_or_default());
    let mut pulses = timeline::exchange(console, false).await?;
    let after = clock();
    // The other member read its clock at some time between `own.clock` and `after`. If these are 100 and 130, a reading
    // of 120 proves no offset, and a reading of 150 proves an offset of at least 20 ms.
    let min_clock_offset = |it: &Pulse| own.clock.saturating_sub(it.clock).max(it.clock.saturating_sub(after)).max(0);
    let clock_offset_ms = pulses.values().map(min_clock_offset).max();
    let (me, port, consoles) = (member.me, own.client_port, console.admin_ports().await?);
    let consoles: BTreeMap<_, _> = consoles.into_iter().filter(|(id, _)| pulses.contains_key(id)).collect();
    // The exchange may have waited for a silent member, so this member's own records are read again.
    let newest = console.control.machines.survey(SurveyKind::Host).await?;
    let story = console.state.timeline.story(&newest.replica, &view, &pulses);
    pulses.insert(me, own);
    // The cause names files, which not every user of the console may see.
    let without_stores = peer_options.lacks_stores.then(|| Finding {
        level: findings::Level::Warning,
        servers: vec![me.to_string()],
        what: "its console cannot open the TLS stores for calling, so members may look silent".to_owned(),
        next: "Run `ringkeeper check-config` on its zoo.cfg. More: `ringkeeper help tls`".to_owned(),
    });
    let (mut members, mut findings) =
        aside(move || poll_members(me, view, &pulses, &consoles, port, &peer_options.client)).await;
    findings.extend(without_stores.map(|it| (Subject::CertificateTrust, it)));
    for row in members.iter_mut().filter(|it| it.is_down) {
        row.down_since = story.down.iter().find(|(id, _)| id.to_string() == row.id).map(|(_, since)| *since);
    }
    Ok(Ensemble { report, members, clock_offset_ms, findings, story })
}

/// The client address of each member. If neither a member's `server.N` line nor its pulse gives the port, this server's
/// own port (`default_port`) is assumed. With several members on one host, that guess could reach the wrong member. So
/// a member without a pulse is left out if its address is not unique.
fn client_ports(
    view: &View,
    pulses: &BTreeMap<ServerId, Pulse>,
    default_port: u16,
    is_tls: bool,
) -> BTreeMap<ServerId, PeerAddress> {
    let port = |id| pulses.get(id).map_or(default_port, |pulse| pulse.client_port);
    let all: Vec<_> = view.members.iter().map(|(id, it)| (*id, roll::client_address(it, port(id), is_tls))).collect();
    let is_unique = |address| all.iter().filter(|(_, other)| other == address).count() == 1;
    all.iter().filter(|(id, address)| pulses.contains_key(id) || is_unique(address)).cloned().collect()
}

/// Sends `srvr` to every member, and builds the rows. Blocks until all have answered or timed out.
fn poll_members(
    me: ServerId,
    view: View,
    pulses: &BTreeMap<ServerId, Pulse>,
    consoles: &BTreeMap<ServerId, PeerAddress>,
    default_port: u16,
    options: &Options,
) -> (Vec<Row>, Vec<(Subject, Finding)>) {
    let addresses = client_ports(&view, pulses, default_port, options.tls.is_some());
    let (ids, srvr_replies) = (Vec::from_iter(view.members.keys().copied()), Mutex::new(BTreeMap::new()));
    let roll = Roll::call(view, &ids, |id| {
        let Some(address) = addresses.get(&id) else {
            return ringkeeper_client::Answer::Silent(format!(
                "its client port is not known; append ;PORT to the line server.{id}"
            ));
        };
        let reply = ringkeeper_client::ask(options, address, "srvr");
        locked(&srvr_replies).insert(id, reply.clone().unwrap_or_default());
        ringkeeper_client::Answer::of(address, reply)
    });
    let srvr_replies: BTreeMap<ServerId, String> = std::mem::take(&mut locked(&srvr_replies));
    let answers = || srvr_replies.iter().map(|(id, srvr)| (*id, srvr.as_str()));
    let obstacles = Obstacles::of(&roll, answers());
    let row = |id| Row {
        trouble: (!roll.is_in_step(id)).then(|| roll.state(id)),
        must_stay: obstacles.may_stop(&roll, &[id]).err(),
        is_critical: roll.has_quorum(&roll.view, &[id]).is_err(),
        would_not_start: obstacles.unstartable.contains(&id),
        behind: roll.behind(id),
        is_voter: roll.view.is_voter(id),
        line: roll.view.members.get(&id).map(|it| it.to_text()),
        console: consoles.get(&id).map(PeerAddress::to_string),
        ..Row::of(id, addresses.get(&id), srvr_replies.get(&id).map_or("", String::as_str), pulses.get(&id))
    };
    let told =
        |(id, srvr)| Told { server: ServerId::to_string(&id), srvr, has_health_page: id == me, ..Told::default() };
    (ids.into_iter().map(row).collect(), findings::of_members(Some(&roll), &Vec::from_iter(answers().map(told))))
}

fn election(it: &ElectionReport) -> Value {
    json!({
        "began": it.began.0, "cause": it.cause, "former": it.former.map(|id| id.to_string()),
        "leader": it.elected.map(|it| it.leader.to_string()),
        "epoch": it.elected.map(|it| it.epoch), "took_ms": it.elected.map(|it| it.took_ms),
        "is_restore": it.kind == ElectionKind::Restore,
    })
}

pub(super) async fn show(user: User) -> Answer {
    let ensemble = current(&user.console).await?;
    let Report { shards, replica } = &*ensemble.report;
    let tree = shards.iter().find_map(|shard| shard.tree.clone()).unwrap_or_default();
    let (is_ready, reason) = readiness(replica);
    let has_access_rules = user.console.control.enforcer().await?.is_some();
    Ok(Json(json!({
        "has_access_rules": has_access_rules,
        "is_ready": is_ready, "readiness": reason,
        "is_in_quorum": replica.member.as_ref().is_none_or(|it| it.is_in_quorum()),
        "timeline": ensemble.story, "clock_offset_ms": ensemble.clock_offset_ms,
        "is_standalone": replica.member.is_none(),
        "epoch": replica.last_zxid.epoch(),
        "members": ensemble.members,
        "elections": replica.member.iter().flat_map(|it| it.elections.iter().rev()).map(election).collect::<Value>(),
        "znodes": tree.znode_count, "ephemerals": tree.ephemeral_count, "data_bytes": tree.approximate_data_size_bytes,
        "sessions": replica.session_count + replica.local_session_count, "uptime_ms": replica.uptime_ms,
    })))
}
