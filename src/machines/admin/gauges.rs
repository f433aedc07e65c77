//! The tables of gauges: each with its name, one line of help, and how it is read from a report.

use std::collections::BTreeMap;
use std::fmt;

use ringkeeper_state::mail::metrics::counted_as;
use ringkeeper_state::mail::{
    LeadingReport, LearnerState, MemberReport, QuotaReport, ReplicaReport, Report, Service, ShardReport,
};
use ringkeeper_wire::base::{ServerId, path};
use ringkeeper_zab::View;

use super::render::{Totals, or_minus_one};

/// The value of a metric. It is printed as Java prints it.
#[derive(Clone, Copy, PartialEq, Debug)]
pub enum Value<'a> {
    Whole(i64),
    Real(f64),
    Text(&'a str),
}

impl fmt::Display for Value<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Value::Whole(number) => number.fmt(f),
            Value::Real(number) => write!(f, "{number:?}"),
            Value::Text(text) => f.write_str(text),
        }
    }
}

impl From<u64> for Value<'_> {
    fn from(number: u64) -> Self {
        Value::Whole(i64::try_from(number).unwrap_or(i64::MAX))
    }
}

/// `None`: this server does not have the gauge at the moment.
type Reading = Option<Value<'static>>;

/// A row of a table.
pub(super) struct Gauge {
    pub name: &'static str,
    pub read: fn(&GaugeInputs<'_>) -> Reading,
    pub help: &'static str,
}

const fn gauge(name: &'static str, read: fn(&GaugeInputs<'_>) -> Reading, help: &'static str) -> Gauge {
    Gauge { name, read, help }
}

fn whole(number: impl TryInto<i64>) -> Reading {
    Some(Value::Whole(number.try_into().unwrap_or(i64::MAX)))
}

fn real(number: f64) -> Reading {
    Some(Value::Real(number))
}

/// A report, with the parts and sums that several gauges need.
pub(super) struct GaugeInputs<'a> {
    shards: &'a [ShardReport],
    replica: &'a ReplicaReport,
    pub totals: Totals<'a>,
    /// A read-only server belongs to no quorum, so it has no gauges of a member.
    pub member: Option<&'a MemberReport>,
    leading: Option<&'a LeadingReport>,
}

impl<'a> GaugeInputs<'a> {
    pub fn of(report: &'a Report) -> GaugeInputs<'a> {
        let replica = &report.replica;
        let member = replica.member.as_ref().filter(|_| replica.service != Service::ReadOnly);
        let leading = member.and_then(|member| member.leading.as_ref());
        GaugeInputs { shards: &report.shards, replica, totals: Totals::of(report), member, leading }
    }

    fn sum(&self, part: fn(&ShardReport) -> u64) -> Reading {
        whole(self.shards.iter().map(part).sum::<u64>())
    }

    fn of_host(&self, name: &str) -> Reading {
        whole(self.replica.host.gauges.iter().find(|(other, _)| *other == name)?.1)
    }

    fn synced(&self, counts: fn(&LearnerState) -> bool) -> Reading {
        whole(self.leading?.learners.iter().filter(|learner| learner.synced && counts(learner)).count())
    }

    /// Whether there is a voter without which the others that are up to date are no quorum. Groups and weights count.
    fn is_at_risk(&self) -> Option<bool> {
        let (member, leading) = (self.member?, self.leading?);
        let view = View::parse(&member.view).ok()?;
        let is_up = |id: ServerId| id == member.me || leading.learners.iter().any(|it| it.server == id && it.synced);
        Some(view.voters().any(|lost| !view.has_quorum_of(|id| id != lost && is_up(id))))
    }
}

/// The gauges of `mntr` and of Prometheus (parity FL-52 to FL-54).
#[rustfmt::skip]
pub(super) static GAUGES: &[Gauge] = &[
    gauge("avg_latency", |it| real(it.totals.latency_ms.average()), "mean time from a request to its reply since the start or srst, ms"),
    gauge("max_latency", |it| whole(it.totals.latency_ms.max()), "longest time from a request to its reply, ms"),
    gauge("min_latency", |it| whole(it.totals.latency_ms.min()), "shortest time from a request to its reply, ms"),
    gauge("packets_received", |it| whole(it.totals.received), "handshakes, requests and four-letter words of clients"),
    gauge("packets_sent", |it| whole(it.totals.sent), "replies, watch events and answers to four-letter words"),
    gauge("num_alive_connections", |it| whole(it.totals.connections), "connections of clients"),
    gauge("outstanding_requests", |it| whole(it.totals.outstanding), "requests that are not answered yet"),
    gauge("uptime", |it| whole(it.replica.uptime_ms), "time since the start, ms"),
    gauge("znode_count", |it| whole(it.totals.tree.znode_count), "znodes"),
    gauge("watch_count", |it| it.sum(|shard| shard.watch_count), "watches of this server's clients"),
    gauge("ephemerals_count", |it| whole(it.totals.tree.ephemeral_count), "ephemeral znodes"),
    gauge("approximate_data_size", |it| whole(it.totals.tree.approximate_data_size_bytes), "bytes of all paths and data"),
    gauge("global_sessions", |it| whole(it.replica.session_count), "sessions that the whole ensemble knows"),
    gauge("local_sessions", |it| whole(it.replica.local_session_count), "sessions that only this server knows"),
    gauge("open_file_descriptor_count", |it| whole(it.replica.host.open_file_descriptor_count), "open file descriptors"),
    gauge("max_file_descriptor_count", |it| whole(it.replica.host.max_file_descriptor_count), "file descriptors that the process may have"),
    gauge("certificate_expires_in_s", |it| it.of_host("certificate_expires_in_s"), "with TLS: seconds until the certificate for clients expires"),
    gauge("quorum_certificate_expires_in_s", |it| it.of_host("quorum_certificate_expires_in_s"), "with TLS: seconds until the certificate for members expires"),
    gauge("audit_lost", |it| it.of_host("audit_lost"), "with an audit log: lines that could not be written"),
    gauge("connection_drop_probability", |it| real(it.shards.iter().map(|shard| shard.connection_drop_probability).fold(0.0, f64::max)), "chance that the connection throttle refuses a client"),
    gauge("last_client_response_size", |it| whole(or_minus_one(&it.totals.response_sizes)[0]), "bytes of the last reply; -1 before the first"),
    gauge("max_client_response_size", |it| whole(or_minus_one(&it.totals.response_sizes)[2]), "bytes of the longest reply"),
    gauge("min_client_response_size", |it| whole(or_minus_one(&it.totals.response_sizes)[1]), "bytes of the shortest reply"),
    gauge("outstanding_tls_handshake", |it| it.sum(|shard| shard.tls_handshakes), "clients in the middle of a TLS handshake"),
    gauge("auth_failed_count", |it| it.sum(|shard| shard.auth_failed), "refused certificates and failed TLS handshakes; not wrong passwords"),
    gauge("non_mtls_remote_conn_count", |_| whole(0), "always 0: Apache counts it only with Netty"),
    gauge("non_mtls_local_conn_count", |_| whole(0), "always 0: Apache counts it only with Netty"),
    gauge("client_memory", |it| it.sum(|shard| shard.client_memory_bytes), "bytes that clients' buffers, requests, watches, identities and answers to words take"),
    gauge("tree_memory", |it| it.of_host("tree_memory"), "bytes that the tree takes, with the indexes of all shards"),
    gauge("tree_memory_limit", |it| it.of_host("tree_memory_limit"), "bytes that the tree may take; 0 = unlimited"),
    gauge("tree_writes_refused", |it| it.of_host("tree_writes_refused"), "writes that this server has refused for a full tree, since the start"),
    gauge("max_client_turn_us", |it| whole(it.shards.iter().map(|shard| shard.client_turn_nanos_max).max().unwrap_or(0) / 1000), "most work that a shard has done for clients at a stretch, us"),
    gauge("quorum_size", |it| whole(it.member?.quorum_size), "voters of the ensemble"),
    gauge("learners", |it| whole(it.leading?.learners.len()), "leader: followers and observers that are connected"),
    gauge("synced_followers", |it| it.synced(|learner| !learner.observes), "leader: followers that are in step"),
    gauge("synced_non_voting_followers", |it| it.synced(|learner| !learner.observes && !learner.votes), "leader: followers without a vote that are up to date"),
    gauge("synced_observers", |it| it.synced(|learner| learner.observes).or_else(|| whole(it.member?.observers?)), "leader, observer master: its observers that are up to date"),
    gauge("pending_syncs", |it| whole(it.leading?.pending_syncs), "leader: sync requests of learners' clients that wait"),
    gauge("leader_uptime", |it| whole(it.leading?.uptime_ms), "leader: time since its epoch began, ms"),
    gauge("last_proposal_size", |it| whole(or_minus_one(&it.leading?.proposal_sizes)[0]), "leader: bytes of the last proposal; -1 before the first"),
    gauge("max_proposal_size", |it| whole(or_minus_one(&it.leading?.proposal_sizes)[2]), "leader: bytes of the longest proposal"),
    gauge("min_proposal_size", |it| whole(or_minus_one(&it.leading?.proposal_sizes)[1]), "leader: bytes of the shortest proposal"),
];

/// The gauges that alerts need and Apache lacks. Only Prometheus gets them.
#[rustfmt::skip]
pub(super) static OWN_GAUGES: &[Gauge] = &[
    gauge("ringkeeper_has_leader", |it| whole(it.replica.member.as_ref().is_none_or(MemberReport::is_in_quorum)), "1 if the server is standalone, or in a quorum and caught up"),
    gauge("ringkeeper_is_leader", |it| whole(it.leading.is_some() && it.member?.is_in_quorum()), "1 if a quorum follows this server"),
    gauge("ringkeeper_quorum_at_risk", |it| whole(it.is_at_risk()?), "leader: 1 if the failure of one more voter can stop writes"),
    gauge("ringkeeper_zxid", |it| whole(it.replica.last_zxid.0), "the last committed zxid"),
    gauge("ringkeeper_epoch", |it| whole(it.replica.last_zxid.epoch()), "the epoch of the last committed zxid"),
    gauge("ringkeeper_clock_seconds", |it| real(it.replica.now_wall.0 as f64 / 1000.0), "the server's time of day, in seconds since 1970"),
    gauge("ringkeeper_log_lines_dropped", |it| it.of_host("log_lines_dropped"), "log lines that standard error has not taken, since the start"),
    gauge("ringkeeper_disk_low", |it| it.of_host("disk_low"), "1 if dataDir or dataLogDir is running out of room"),
    gauge("ringkeeper_disk_full", |it| it.of_host("disk_full"), "1 while the server waits for room on its disk"),
    gauge("ringkeeper_disk_purges", |it| it.of_host("disk_purges"), "how often files were deleted for lack of room, since the start"),
    gauge("ringkeeper_backup_age_seconds", |it| it.of_host("backup_age_seconds"), "age of the newest backup that this server has sent; -1 if none"),
    gauge("ringkeeper_followed_backup_age_seconds", |it| it.of_host("followed_backup_age_seconds"), "time since a following backup last had all transactions of this server; -1 if never"),
    gauge("ringkeeper_history_reach_seconds", |it| it.of_host("history_reach_seconds"), "age of the oldest state in this server's history; -1 if there is no history"),
    gauge("ringkeeper_data_dir_bytes", |it| whole(it.replica.host.data_dir_size_bytes), "size of this server's files in dataDir"),
    gauge("ringkeeper_log_dir_bytes", |it| whole(it.replica.host.log_dir_size_bytes), "size of this server's files in dataLogDir"),
    gauge("ringkeeper_data_dir_free_bytes", |it| whole(it.replica.host.data_dir_free_bytes?), "free space on the file system of dataDir"),
    gauge("ringkeeper_log_dir_free_bytes", |it| whole(it.replica.host.log_dir_free_bytes?), "free space on the file system of dataLogDir"),
];

type QuotaField = fn(&QuotaReport) -> i64;

/// The gauges that each namespace with a quota has (parity FL-55): name, field, help.
#[rustfmt::skip]
pub(super) static QUOTA_GAUGES: [(&str, QuotaField, &str); 4] = [
    ("quota_count_limit_per_namespace", |quota| quota.count_limit, "znodes that the quotas below a top-level znode allow"),
    ("quota_bytes_limit_per_namespace", |quota| quota.bytes_limit, "bytes that the quotas below a top-level znode allow"),
    ("quota_count_usage_per_namespace", |quota| quota.count_usage, "znodes that count against the quotas below a top-level znode"),
    ("quota_bytes_usage_per_namespace", |quota| quota.bytes_usage, "bytes that count against the quotas below a top-level znode"),
];

/// A field of the quotas, added up by the first component of their paths. ZK: QuotaMetricsUtils.
pub(super) fn by_namespace(quotas: &[QuotaReport], field: QuotaField) -> BTreeMap<&str, i64> {
    let mut sums: BTreeMap<&str, i64> = BTreeMap::new();
    for quota in quotas {
        let namespace = path::namespace(&quota.path);
        let is_known = sums.contains_key(namespace);
        let name = if is_known { namespace } else { counted_as(namespace, sums.len()) };
        // Clients choose the limits, so a sum might overflow.
        let sum = sums.entry(name).or_default();
        *sum = sum.saturating_add(field(quota));
    }
    sums
}
