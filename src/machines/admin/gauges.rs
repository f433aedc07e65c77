//! The gauges that `mntr` and Prometheus export. Each has a name, a help text, and a function that reads it from a
//! report.

use std::collections::BTreeMap;
use std::fmt;

use ringkeeper_state::mail::metrics::counted_as;
use ringkeeper_state::mail::{
    LeadingReport, LearnerState, MemberReport, QuotaReport, ReplicaReport, Report, Service, ShardReport,
};
use ringkeeper_wire::base::{ServerId, path};
use ringkeeper_zab::View;

use super::render::{Totals, last_min_max};

/// The value of a metric. It is printed as Java prints it.
#[derive(Clone, Copy, PartialEq, Debug)]
pub(super) enum Value<'a> {
    Integer(i64),
    Float(f64),
    Text(&'a str),
}

impl fmt::Display for Value<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Value::Integer(number) => number.fmt(f),
            Value::Float(number) => write!(f, "{number:?}"),
            Value::Text(text) => f.write_str(text),
        }
    }
}

impl From<u64> for Value<'_> {
    fn from(number: u64) -> Self {
        Value::Integer(i64::try_from(number).unwrap_or(i64::MAX))
    }
}

/// `None`: this server does not have the gauge at the moment.
type GaugeValue = Option<Value<'static>>;

/// A row of a table.
pub(super) struct Gauge {
    pub name: &'static str,
    pub read: fn(&GaugeInputs<'_>) -> GaugeValue,
    pub help: &'static str,
}

const fn gauge(name: &'static str, read: fn(&GaugeInputs<'_>) -> GaugeValue, help: &'static str) -> Gauge {
    Gauge { name, read, help }
}

fn integer(number: impl TryInto<i64>) -> GaugeValue {
    Some(Value::Integer(number.try_into().unwrap_or(i64::MAX)))
}

fn float(number: f64) -> GaugeValue {
    Some(Value::Float(number))
}

/// A report, with the parts and sums that several gauges need.
pub(super) struct GaugeInputs<'a> {
    shards: &'a [ShardReport],
    replica: &'a ReplicaReport,
    pub totals: Totals<'a>,
    /// Also `None` in read-only mode. Such a server is in no quorum, so the quorum gauges are omitted.
    pub member: Option<&'a MemberReport>,
    leading: Option<&'a LeadingReport>,
}

impl<'a> GaugeInputs<'a> {
    pub(super) fn of(report: &'a Report) -> GaugeInputs<'a> {
        let replica = &report.replica;
        let member = replica.member.as_ref().filter(|_| replica.service != Service::ReadOnly);
        let leading = member.and_then(|member| member.leading.as_ref());
        GaugeInputs { shards: &report.shards, replica, totals: Totals::of(report), member, leading }
    }

    fn sum_over_shards(&self, part: fn(&ShardReport) -> u64) -> GaugeValue {
        integer(self.shards.iter().map(part).sum::<u64>())
    }

    /// A gauge that the process measures outside the state machines.
    fn host_gauge(&self, name: &str) -> GaugeValue {
        integer(self.replica.host.gauges.iter().find(|(other, _)| *other == name)?.1)
    }

    fn setting(&self, key: &str) -> Option<f64> {
        self.replica.host.configuration.iter().find(|(name, _)| name == key)?.1.parse().ok()
    }

    /// On the leader: the number of up-to-date learners that `is_selected` selects.
    fn count_synced_learners(&self, is_selected: fn(&LearnerState) -> bool) -> GaugeValue {
        integer(self.leading?.learners.iter().filter(|learner| learner.synced && is_selected(learner)).count())
    }

    /// Whether losing one more voter could leave the up-to-date voters without a quorum. Groups and weights count.
    fn is_quorum_at_risk(&self) -> Option<bool> {
        let (member, leading) = (self.member?, self.leading?);
        let view = View::parse(&member.view).ok()?;
        let is_up = |id: ServerId| id == member.me || leading.learners.iter().any(|it| it.server == id && it.synced);
        Some(view.voters().any(|lost| !view.has_quorum_of(|id| id != lost && is_up(id))))
    }
}

/// The gauges of `mntr` and of Prometheus (parity FL-52 to FL-54).
#[rustfmt::skip]
pub(super) static GAUGES: &[Gauge] = &[
    gauge("avg_latency", |it| float(it.totals.latency_ms.average()), "mean request latency since startup or srst, ms"),
    gauge("max_latency", |it| integer(it.totals.latency_ms.max()), "highest request latency since startup or srst, ms"),
    gauge("min_latency", |it| integer(it.totals.latency_ms.min()), "lowest request latency since startup or srst, ms"),
    gauge("packets_received", |it| integer(it.totals.received), "handshakes, requests and four-letter words received from clients"),
    gauge("packets_sent", |it| integer(it.totals.sent), "replies, watch events and answers to four-letter words sent to clients"),
    gauge("num_alive_connections", |it| integer(it.totals.connections), "open client connections"),
    gauge("outstanding_requests", |it| integer(it.totals.outstanding), "requests received and not yet answered"),
    gauge("uptime", |it| integer(it.replica.uptime_ms), "time since startup, ms"),
    gauge("znode_count", |it| integer(it.totals.tree.znode_count), "number of znodes"),
    gauge("watch_count", |it| it.sum_over_shards(|shard| shard.watch_count), "watches set by this server's clients"),
    gauge("ephemerals_count", |it| integer(it.totals.tree.ephemeral_count), "number of ephemeral znodes"),
    gauge("approximate_data_size", |it| integer(it.totals.tree.approximate_data_size_bytes), "total bytes of all znode paths and values"),
    gauge("global_sessions", |it| integer(it.replica.session_count), "sessions replicated to the whole ensemble"),
    gauge("local_sessions", |it| integer(it.replica.local_session_count), "sessions that exist only on this server"),
    gauge("open_file_descriptor_count", |it| integer(it.replica.host.open_file_descriptor_count), "open file descriptors"),
    gauge("max_file_descriptor_count", |it| integer(it.replica.host.max_file_descriptor_count), "the process's limit of open file descriptors"),
    gauge("certificate_expires_in_s", |it| it.host_gauge("certificate_expires_in_s"), "with TLS: seconds until the earliest expiry in the certificate chain for clients"),
    gauge("quorum_certificate_expires_in_s", |it| it.host_gauge("quorum_certificate_expires_in_s"), "with TLS: seconds until the earliest expiry in the certificate chain for members"),
    gauge("certificate_problems", |it| it.host_gauge("certificate_problems"), "with TLS: failed test handshakes with other members, plus key stores and trust stores that cannot be reloaded"),
    gauge("sasl_failed_logins_in_a_row", |it| it.host_gauge("sasl_failed_logins_in_a_row"), "with SASL: clients' logins that have failed since the last successful one; an address is forgotten five minutes after its last failure"),
    gauge("sasl_failing_addresses", |it| it.host_gauge("sasl_failing_addresses"), "with SASL: the number of addresses that those failed logins came from, at most 100"),
    gauge("kerberos_renewals_failing", |it| it.host_gauge("kerberos_renewals_failing"), "with Kerberos between members: tickets whose renewal has been failing for ten seconds or more"),
    gauge("kerberos_ticket_expires_in_s", |it| it.host_gauge("kerberos_ticket_expires_in_s"), "with Kerberos between members: seconds until the first ticket for another member expires; 0 if one is missing, -1 if none is needed"),
    gauge("audit_lost", |it| it.host_gauge("audit_lost"), "with an audit log: lines that could not be written"),
    gauge("connection_drop_probability", |it| float(it.shards.iter().map(|shard| shard.connection_drop_probability).fold(0.0, f64::max)), "probability that the connection throttle rejects a client"),
    gauge("last_client_response_size", |it| integer(last_min_max(&it.totals.response_sizes)[0]), "bytes of the last reply; -1 before the first reply"),
    gauge("max_client_response_size", |it| integer(last_min_max(&it.totals.response_sizes)[2]), "bytes of the longest reply"),
    gauge("min_client_response_size", |it| integer(last_min_max(&it.totals.response_sizes)[1]), "bytes of the shortest reply"),
    gauge("outstanding_tls_handshake", |it| it.sum_over_shards(|shard| shard.tls_handshakes), "client TLS handshakes in progress"),
    gauge("auth_failed_count", |it| it.sum_over_shards(|shard| shard.auth_failed), "rejected certificates and failed TLS handshakes; excludes wrong passwords"),
    gauge("non_mtls_remote_conn_count", |_| integer(0), "always 0: Apache counts it only with Netty"),
    gauge("non_mtls_local_conn_count", |_| integer(0), "always 0: Apache counts it only with Netty"),
    gauge("client_memory", |it| it.sum_over_shards(|shard| shard.client_memory_bytes), "bytes used for client buffers, requests, watches, identities and answers to four-letter words"),
    gauge("tree_memory", |it| it.host_gauge("tree_memory"), "bytes of memory used by znodes, including the indexes of all shards"),
    gauge("tree_memory_limit", |it| it.host_gauge("tree_memory_limit"), "the limit for tree_memory, bytes; 0 = unlimited"),
    gauge("tree_writes_refused", |it| it.host_gauge("tree_writes_refused"), "writes rejected at tree_memory_limit since startup"),
    gauge("max_client_turn_us", |it| integer(it.shards.iter().map(|shard| shard.client_turn_nanos_max).max().unwrap_or(0) / 1000), "estimated cost of a shard's longest uninterrupted run of client work, us; computed from request sizes, not timed"),
    gauge("quorum_size", |it| integer(it.member?.quorum_size), "number of voting members"),
    gauge("learners", |it| integer(it.leading?.learners.len()), "leader: followers and observers that are connected"),
    gauge("synced_followers", |it| it.count_synced_learners(|learner| !learner.observes), "leader: followers that are up to date"),
    gauge("synced_non_voting_followers", |it| it.count_synced_learners(|learner| !learner.observes && !learner.votes), "leader: followers without a vote that are up to date"),
    gauge("synced_observers", |it| it.count_synced_learners(|learner| learner.observes).or_else(|| integer(it.member?.observers?)), "leader or observer master: connected observers that are up to date"),
    gauge("pending_syncs", |it| integer(it.leading?.pending_syncs), "leader: pending sync requests from clients of followers and observers"),
    gauge("leader_uptime", |it| integer(it.leading?.uptime_ms), "leader: time since its epoch began, ms"),
    gauge("last_proposal_size", |it| integer(last_min_max(&it.leading?.proposal_sizes)[0]), "leader: bytes of the last proposal; -1 before the first proposal"),
    gauge("max_proposal_size", |it| integer(last_min_max(&it.leading?.proposal_sizes)[2]), "leader: bytes of the longest proposal"),
    gauge("min_proposal_size", |it| integer(last_min_max(&it.leading?.proposal_sizes)[1]), "leader: bytes of the shortest proposal"),
];

/// The gauges that alerts need and Apache lacks. Only Prometheus gets them.
#[rustfmt::skip]
pub(super) static PROMETHEUS_ONLY_GAUGES: &[Gauge] = &[
    gauge("ringkeeper_has_leader", |it| integer(it.replica.member.as_ref().is_none_or(MemberReport::is_in_quorum)), "1 if the server is standalone, or in a quorum and caught up"),
    gauge("ringkeeper_is_leader", |it| integer(it.leading.is_some() && it.member?.is_in_quorum()), "1 if this server is the leader of a quorum"),
    gauge("ringkeeper_quorum_at_risk", |it| integer(it.is_quorum_at_risk()?), "leader: 1 if the failure of one more voter can stop writes"),
    gauge("ringkeeper_writes_missing", |it| integer(it.replica.member.as_ref()?.missing_writes.is_some()), "1 while this member refuses its leader, because the leader lacks acknowledged writes that this member has"),
    gauge("ringkeeper_configuration_not_in_force", |it| integer(!it.replica.host.configuration_differences.is_empty()), "1 if zoo.cfg or an access file has an error, or a change that waits for a reload or a restart"),
    gauge("ringkeeper_last_access_refusal_seconds", |it| integer(it.shards.iter().filter_map(|shard| shard.recent_refusals.last_second()).max().unwrap_or(0)), "when the enforced access rules last refused a client, as Unix time; 0 if they have not"),
    gauge("ringkeeper_zxid", |it| integer(it.replica.last_zxid.0), "the last committed zxid"),
    gauge("ringkeeper_epoch", |it| integer(it.replica.last_zxid.epoch()), "the epoch of the last committed zxid"),
    gauge("ringkeeper_tick_seconds", |it| float(it.setting("tickTime")? / 1000.0), "the setting tickTime"),
    gauge("ringkeeper_max_client_connections", |it| float(it.setting("maxClientCnxns")?), "the setting maxClientCnxns; 0 = unlimited"),
    gauge("ringkeeper_clock_seconds", |it| float(it.replica.now_wall.0 as f64 / 1000.0), "the server's wall clock, as Unix time"),
    gauge("ringkeeper_log_lines_dropped", |it| it.host_gauge("log_lines_dropped"), "log lines dropped since startup because stderr did not accept them"),
    gauge("ringkeeper_disk_low", |it| it.host_gauge("disk_low"), "1 if dataDir or dataLogDir is low on free space"),
    gauge("ringkeeper_disk_full", |it| it.host_gauge("disk_full"), "1 while the server accepts no writes because its disk is full"),
    gauge("ringkeeper_disk_purges", |it| it.host_gauge("disk_purges"), "purges of old files caused by low free space, since startup"),
    gauge("ringkeeper_backup_age_seconds", |it| it.host_gauge("backup_age_seconds"), "age of the newest backup that this server has sent; -1 if none"),
    gauge("ringkeeper_followed_backup_age_seconds", |it| it.host_gauge("followed_backup_age_seconds"), "time since backup save --follow last caught up with this server; -1 if never"),
    gauge("ringkeeper_history_reach_seconds", |it| it.host_gauge("history_reach_seconds"), "age of the oldest state in this server's history; -1 if there is no history"),
    gauge("ringkeeper_data_dir_bytes", |it| integer(it.replica.host.data_dir_size_bytes), "size of this server's files in dataDir"),
    gauge("ringkeeper_log_dir_bytes", |it| integer(it.replica.host.log_dir_size_bytes), "size of this server's files in dataLogDir"),
    gauge("ringkeeper_data_dir_free_bytes", |it| integer(it.replica.host.data_dir_free_bytes?), "free space on the file system of dataDir"),
    gauge("ringkeeper_log_dir_free_bytes", |it| integer(it.replica.host.log_dir_free_bytes?), "free space on the file system of dataLogDir"),
];

type QuotaField = fn(&QuotaReport) -> i64;

/// The gauges that each namespace with a quota has (parity FL-55): name, field, help.
#[rustfmt::skip]
pub(super) static QUOTA_GAUGES: [(&str, QuotaField, &str); 4] = [
    ("quota_count_limit_per_namespace", |quota| quota.count_limit, "sum of the znode count quotas, by top-level znode"),
    ("quota_bytes_limit_per_namespace", |quota| quota.bytes_limit, "sum of the byte quotas, by top-level znode"),
    ("quota_count_usage_per_namespace", |quota| quota.count_usage, "znodes counted against quotas, by top-level znode"),
    ("quota_bytes_usage_per_namespace", |quota| quota.bytes_usage, "bytes counted against quotas, by top-level znode"),
];

/// A field of the quotas, added up by the first component of their paths. ZK: QuotaMetricsUtils.
pub(super) fn sum_by_namespace(quotas: &[QuotaReport], field: QuotaField) -> BTreeMap<&str, i64> {
    let mut sums: BTreeMap<&str, i64> = BTreeMap::new();
    for quota in quotas {
        let namespace = path::namespace(&quota.path);
        let is_known = sums.contains_key(namespace);
        // The number of namespaces is limited. `counted_as` gives the excess ones a common name.
        let name = if is_known { namespace } else { counted_as(namespace, sums.len()) };
        // Clients choose the limits, so a sum might overflow.
        let sum = sums.entry(name).or_default();
        *sum = sum.saturating_add(field(quota));
    }
    sums
}
