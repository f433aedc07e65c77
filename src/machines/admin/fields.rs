//! Builds the JSON responses of the AdminServer's commands from a report, with Apache's field names (parity 8.2).

use std::collections::{BTreeMap, BTreeSet};

use ringkeeper_state::mail::{ConnReport, MemberReport, Report, Service, Sizes};
use ringkeeper_wire::base::{PeerAddress, SessionId};
use ringkeeper_wire::codec::txn::DIGEST_VERSION;
use ringkeeper_zab::View;
use serde_json::{Map, Value, json};

use super::lists::{Detail, java_socket};
use super::render::{Totals, last_min_max};
use super::{gauges, monitor};

pub fn nothing(_: &Report) -> Value {
    json!({})
}

pub fn configuration(report: &Report) -> Value {
    let text = |key| report.replica.host.setting(key);
    let number = |key| text(key).parse::<i64>().ok();
    json!({
        "client_port": number("clientPort"),
        "data_dir": text("dataDir"),
        "data_log_dir": text("dataLogDir"),
        "tick_time": number("tickTime"),
        "max_client_cnxns": number("maxClientCnxns"),
        "min_session_timeout": number("minSessionTimeout"),
        "max_session_timeout": number("maxSessionTimeout"),
        "server_id": number("serverId"),
        "client_port_listen_backlog": number("clientPortListenBacklog"),
    })
}

pub fn connections(report: &Report) -> Value {
    with_connections(json!({}), report, Detail::Full)
}

pub fn stats(report: &Report) -> Value {
    with_connections(server_stats(report), report, Detail::Brief)
}

fn with_connections(mut fields: Value, report: &Report, detail: Detail) -> Value {
    for (name, is_secure) in [("connections", false), ("secure_connections", true)] {
        let conns =
            report.shards.iter().flat_map(|shard| &shard.connections).filter(|conn| conn.is_secure == is_secure);
        fields[name] = conns.map(|conn| connection(conn, detail)).collect();
    }
    fields
}

fn connection(conn: &ConnReport, detail: Detail) -> Value {
    let mut fields = json!({
        "remote_socket_address": java_socket(conn.peer),
        "interest_ops": conn.interest_ops,
        "outstanding_requests": conn.queued_count,
        "packets_received": conn.received_count,
        "packets_sent": conn.sent_count,
    });
    if detail == Detail::Full {
        let latency = &conn.latency_ms;
        fields["session_id"] = conn.session.map_or(0, |session| session.0).into();
        fields["last_operation"] = conn.last_op.into();
        fields["established"] = conn.established.0.into();
        fields["session_timeout"] = conn.timeout_ms.into();
        fields["last_cxid"] = conn.last_cxid.into();
        fields["last_zxid"] = conn.last_zxid.into();
        fields["last_response_time"] = conn.last_response_ms.into();
        fields["last_latency"] = conn.last_latency_ms.into();
        fields["min_latency"] = latency.min().into();
        fields["avg_latency"] = latency.sum.checked_div(latency.count).unwrap_or(0).into();
        fields["max_latency"] = latency.max().into();
    }
    fields
}

pub fn server_stats(report: &Report) -> Value {
    let (replica, totals) = (&report.replica, Totals::of(report));
    let mut fields = json!({
        "version": replica.host.version,
        "read_only": replica.service == Service::ReadOnly,
        "server_stats": {
            "packets_sent": totals.sent,
            "packets_received": totals.received,
            "fsync_threshold_exceed_count": replica.fsync_threshold_exceed_count,
            "client_response_stats": buffer_stats_json(&totals.response_sizes),
            "provider_null": false,
            "server_state": replica.server_state,
            "outstanding_requests": totals.outstanding,
            "min_latency": totals.latency_ms.min(),
            "avg_latency": totals.latency_ms.average(),
            "max_latency": totals.latency_ms.max(),
            "data_dir_size": replica.host.data_dir_size_bytes,
            "log_dir_size": replica.host.log_dir_size_bytes,
            "last_processed_zxid": replica.last_zxid.0,
            "num_alive_client_connections": totals.connections,
            "auth_failed_count": report.shards.iter().map(|shard| shard.auth_failed).sum::<u64>(),
            // Apache counts these two only with Netty.
            "non_mtlsremote_conn_count": 0,
            "non_mtlslocal_conn_count": 0,
            "uptime": replica.uptime_ms,
        },
        "client_response": buffer_stats_json(&totals.response_sizes),
    });
    if let Some(leading) = replica.member.as_ref().and_then(|member| member.leading.as_ref()) {
        fields["proposal_stats"] = buffer_stats_json(&leading.proposal_sizes);
    }
    fields["node_count"] = totals.tree.znode_count.into();
    fields
}

fn buffer_stats_json(sizes: &Sizes) -> Value {
    let [last, min, max] = last_min_max(sizes);
    json!({ "last_buffer_size": last, "min_buffer_size": min, "max_buffer_size": max })
}

pub fn hash(report: &Report) -> Value {
    let digests = report.replica.digests.iter();
    let digests =
        digests.map(|(zxid, digest)| json!({ "zxid": zxid.0, "digest": digest, "digest_version": DIGEST_VERSION }));
    Value::from_iter([("digests", Value::from_iter(digests))])
}

pub fn dirs(report: &Report) -> Value {
    let host = &report.replica.host;
    json!({ "datadir_size": host.data_dir_size_bytes, "logdir_size": host.log_dir_size_bytes })
}

/// All paths that [`dump`], [`watches`] and [`watches_by_path`] can show.
pub fn listed_paths(report: &Report) -> impl Iterator<Item = &str> {
    let ephemerals = report.shards.iter().flat_map(|shard| &shard.tree).flat_map(|tree| &tree.ephemerals);
    let watches = report.shards.iter().flat_map(|shard| &shard.watches);
    ephemerals.chain(watches).flat_map(|(_, paths)| paths).map(|path| &**path)
}

fn paths_by_session<'a>(
    sessions: impl Iterator<Item = &'a (SessionId, Vec<Box<str>>)>,
    shows: &dyn Fn(&str) -> bool,
) -> BTreeMap<i64, Vec<&'a str>> {
    let shown = |paths: &'a [Box<str>]| paths.iter().map(|path| &**path).filter(|path| shows(path)).collect();
    sessions.map(|(session, paths)| (session.0, shown(paths))).collect()
}

pub fn dump(report: &Report, shows: &dyn Fn(&str) -> bool) -> Value {
    let replica = &report.replica;
    let mut expiry: BTreeMap<u64, Vec<i64>> = BTreeMap::new();
    // Only the leader knows when a session expires.
    if replica.member.as_ref().is_none_or(|member| member.leading.is_some()) {
        for (at, sessions) in replica.session_buckets.iter().chain(replica.local_session_buckets.iter().flatten()) {
            expiry.entry(*at).or_default().extend(sessions.iter().map(|session| session.0));
        }
    }
    let ephemerals = paths_by_session(Totals::of(report).tree.ephemerals.iter(), shows);
    json!({ "expiry_time_to_session_ids": expiry, "session_id_to_ephemeral_paths": ephemerals })
}

pub fn environment(report: &Report) -> Value {
    let host = &report.replica.host;
    let lines = host.environment.iter().map(|(key, value)| (&**key, if value.is_empty() { "<NA>" } else { value }));
    [("zookeeper.version", &*host.version)].into_iter().chain(lines).collect()
}

pub fn trace_mask(report: &Report) -> Value {
    json!({ "tracemask": report.replica.trace_mask })
}

pub fn is_read_only(report: &Report) -> Value {
    json!({ "read_only": report.replica.service == Service::ReadOnly })
}

pub fn monitor(report: &Report) -> Value {
    let mut fields = Map::with_capacity(1024);
    monitor::for_each_metric(report, &mut |key, value| {
        let value = match value {
            gauges::Value::Integer(number) => number.into(),
            gauges::Value::Float(number) => number.into(),
            gauges::Value::Text(text) => text.into(),
        };
        fields.insert(key.to_string(), value);
    });
    fields.into()
}

pub fn watches(report: &Report, shows: &dyn Fn(&str) -> bool) -> Value {
    let by_session = paths_by_session(report.shards.iter().flat_map(|shard| &shard.watches), shows);
    json!({ "session_id_to_watched_paths": by_session })
}

pub fn watches_by_path(report: &Report, shows: &dyn Fn(&str) -> bool) -> Value {
    let mut by_path: BTreeMap<&str, Vec<i64>> = BTreeMap::new();
    for (session, paths) in report.shards.iter().flat_map(|shard| &shard.watches) {
        paths.iter().filter(|path| shows(path)).for_each(|path| by_path.entry(path).or_default().push(session.0));
    }
    json!({ "path_to_session_ids": by_path })
}

pub fn watch_summary(report: &Report) -> Value {
    let paths: BTreeSet<_> = report.shards.iter().flat_map(|shard| &shard.watched_paths).collect();
    json!({
        "num_connections": report.shards.iter().map(|shard| shard.watching_connections).sum::<u64>(),
        "num_paths": paths.len(),
        "num_total_watches": report.shards.iter().map(|shard| shard.watch_pairs).sum::<u64>(),
    })
}

/// This member's report and the current membership. `None` on a standalone server, or without a leader.
fn member_and_view(report: &Report) -> Option<(&MemberReport, View)> {
    let member = report.replica.member.as_ref().filter(|member| member.leading.is_some() || member.leader.is_some())?;
    Some((member, View::parse(&member.view).ok()?))
}

pub fn leader(report: &Report) -> Value {
    let Some((member, view)) = member_and_view(report) else { return json!({ "error": "server is not initialized" }) };
    let leader = member.leader.unwrap_or(member.me);
    let hosts: Vec<&str> =
        view.members.get(&leader).into_iter().flat_map(|it| &it.addresses).map(|at| &*at.host).collect();
    json!({ "is_leader": member.leading.is_some(), "leader_id": leader.0, "leader_ip": hosts.join("|") })
}

pub fn voting_view(report: &Report) -> Value {
    let view = member_and_view(report).map(|(_, view)| view).unwrap_or_default();
    let voters = view.members.values().filter(|member| !member.observer).map(|voter| {
        let fields = json!({
            "server_addresses": address_strings(&voter.quorum_addresses()),
            "election_addresses": address_strings(&voter.election_addresses()),
            "client_address": voter.client.as_ref().map(PeerAddress::to_string).unwrap_or_default(),
            "learner_type": "participant",
        });
        (voter.id.to_string(), fields)
    });
    json!({ "current_config": Value::from_iter(voters) })
}

pub fn zab_state(report: &Report) -> Value {
    let Some((member, view)) = member_and_view(report) else { return json!({ "voting": false, "zabstate": "" }) };
    let (own, zxid) = (view.members.get(&member.me), report.replica.last_zxid);
    json!({
        "myid": member.me.0,
        "is_leader": member.leading.is_some(),
        "quorum_address": own.map(|own| multiple_addresses_json(&own.quorum_addresses())),
        "election_address": own.map(|own| multiple_addresses_json(&own.election_addresses())),
        "client_address": own.and_then(|own| own.client.as_ref()).map(PeerAddress::to_string),
        "voting": view.is_voter(member.me),
        "last_zxid": zxid.to_string(),
        "zab_epoch": zxid.epoch(),
        "zab_counter": zxid.counter(),
        // The last word of a state such as "leading - broadcast".
        "zabstate": member.peer_state.rsplit(' ').next(),
    })
}

fn address_strings(addresses: &[PeerAddress]) -> Vec<String> {
    addresses.iter().map(PeerAddress::to_string).collect()
}

/// Apache prints every getter of its class MultipleAddresses. These are the server's own addresses, so all count as
/// reachable.
fn multiple_addresses_json(own: &[PeerAddress]) -> Value {
    let (all, ports) = (address_strings(own), own.iter().map(|at| at.port).collect::<BTreeSet<_>>());
    json!({
        "empty": all.is_empty(),
        "all_addresses": all,
        "wildcard_addresses": ports.iter().map(|port| format!("0.0.0.0:{port}")).collect::<Vec<_>>(),
        "all_ports": ports,
        "all_host_strings": own.iter().map(|at| &at.host).collect::<BTreeSet<_>>(),
        "reachable_address": all.first(),
        "all_reachable_addresses": all,
        "all_reachable_addresses_or_all": all,
        "reachable_or_one": all.first(),
        "one": all.first(),
    })
}

pub fn observers(report: &Report) -> Value {
    let observers = report.replica.member.iter().flat_map(|member| &member.observer_links).map(|link| {
        json!({
            "remote_socket_address": format!("/{}", java_socket(link.peer)),
            "sid": link.server.0,
            "established": link.established.0,
            "queued_packets": link.queued_count,
            "queued_packets_size": link.queued_bytes,
            "packets_received": link.received_count,
            "packets_sent": link.sent_count,
            "requests": link.request_count,
            // Each transaction is sent to the observers when it commits, so the last zxid sent is this server's own.
            "last_zxid": if link.sent_count == 0 { -1 } else { report.replica.last_zxid.0 },
        })
    });
    let observers: Vec<Value> = observers.collect();
    json!({ "synced_observers": observers.len(), "observers": observers })
}
