//! Formats the reply to `mntr`: one `zk_<key>TAB<value>` line for every gauge, counter and summary (parity 7.4).

use std::collections::BTreeMap;
use std::fmt::{Arguments, Write};

use ringkeeper_state::mail::Report;
use ringkeeper_state::mail::metrics::{Advanced, Basic, Counter, Extra, Limit, Metrics, Namespaces, Sampled, Summary};

use super::gauges::{GAUGES, GaugeInputs, QUOTA_GAUGES, Value, sum_by_namespace};

/// A callback that receives a metric's key, without `zk_`, and its value.
type MetricSink<'a> = &'a mut dyn FnMut(Arguments<'_>, Value<'_>);

pub(super) fn monitor(report: &Report) -> String {
    let mut text = String::new();
    for_each_metric(report, &mut |key, value| writeln!(text, "zk_{key}\t{value}").expect("a String takes everything"));
    text
}

/// Passes to `emit` every metric that `mntr` and the AdminServer's `monitor` command show.
pub(super) fn for_each_metric(report: &Report, emit: MetricSink<'_>) {
    let (inputs, sources) = (GaugeInputs::of(report), MetricSources::of(report));
    emit(format_args!("version"), Value::Text(&report.replica.host.version));
    emit(format_args!("server_state"), Value::Text(report.replica.server_state));
    if let Some(member) = inputs.member {
        emit(format_args!("peer_state"), Value::Text(member.peer_state));
        // For an observer, `leader` is the server that it is connected to.
        if let Some(leader) = member.leader.filter(|_| member.observes) {
            emit(format_args!("observer_master_id"), Value::Integer(leader.0));
        }
    }
    for gauge in GAUGES {
        if let Some(value) = (gauge.read)(&inputs) {
            emit(format_args!("{}", gauge.name), value);
        }
    }
    for (name, field, _) in QUOTA_GAUGES {
        for (namespace, sum) in sum_by_namespace(inputs.totals.quotas, field) {
            emit(format_args!("{namespace}_{name}"), Value::Integer(sum));
        }
    }
    sources.counters().for_each(|(name, count, _)| emit(format_args!("{name}"), count.into()));
    for (namespace, count) in sources.quota_exceeded() {
        emit(format_args!("{namespace}_quota_exceeded_error_per_namespace"), count.into());
    }
    for basic in Basic::ALL {
        emit_summary(emit, basic.name(), &sources.merged(|source| source.basic(*basic)));
    }
    for advanced in Advanced::ALL {
        emit_summary(emit, advanced.name(), &sources.merged(|source| &source.advanced(*advanced).summary));
        let parts: Vec<&Sampled> = sources.0.iter().map(|source| source.advanced(*advanced)).collect();
        let [p50, p95, p99, p999] = Sampled::quantiles(&parts, [0.5, 0.95, 0.99, 0.999]);
        for (quantile, value) in [("p50", p50), ("p95", p95), ("p99", p99), ("p999", p999)] {
            emit(format_args!("{quantile}_{}", advanced.name()), value.into());
        }
    }
    for (name, field, _) in PER_NAMESPACE {
        for (namespace, combined) in sources.namespaces(field) {
            emit_summary(emit, &format!("{namespace}_{name}"), &combined);
        }
    }
}

/// Average, min, max, count and sum (parity FL-57).
fn emit_summary(emit: MetricSink<'_>, name: &str, summary: &Summary) {
    emit(format_args!("avg_{name}"), Value::Float(summary.average()));
    emit(format_args!("min_{name}"), summary.min().into());
    emit(format_args!("max_{name}"), summary.max().into());
    emit(format_args!("cnt_{name}"), summary.count.into());
    emit(format_args!("sum_{name}"), summary.sum.into());
}

type NamespaceField = fn(&Metrics) -> &Namespaces;

/// The summaries that each namespace has: name, field, help.
pub(super) static PER_NAMESPACE: [(&str, NamespaceField, &str); 2] = [
    ("write_per_namespace", |source| &source.write_per_namespace, "bytes per write, by top-level znode"),
    ("read_per_namespace", |source| &source.read_per_namespace, "bytes per read, by top-level znode"),
];

/// The metrics of each shard and of the replica. They count separately, and the methods add
/// their numbers up.
pub(super) struct MetricSources<'a>(pub Vec<&'a Metrics>);

impl<'a> MetricSources<'a> {
    pub(super) fn of(report: &'a Report) -> MetricSources<'a> {
        let shards = report.shards.iter().filter_map(|shard| shard.metrics.as_deref());
        MetricSources(shards.chain(report.replica.metrics.as_deref()).collect())
    }

    /// Also has what `srst` has cleared.
    pub(super) fn since_start(report: &'a Report) -> MetricSources<'a> {
        let present = MetricSources::of(report).0.into_iter();
        MetricSources(present.flat_map(|it| [it].into_iter().chain(it.cleared.as_deref())).collect())
    }

    /// The name, count and help text of every counter. `Counter` has ZooKeeper's counters. `Limit` counts how often
    /// clients hit one of ringkeeper's own limits, and `Extra` counts uses of features that ZooKeeper lacks.
    pub(super) fn counters(&self) -> impl Iterator<Item = (&'static str, u64, &'static str)> {
        let counter = |it: &Counter| (it.name(), self.0.iter().map(|source| source.counter(*it)).sum(), it.help());
        let limit = |it: &Limit| (it.name(), self.0.iter().map(|source| source.met(*it)).sum(), it.help());
        let extra = |it: &Extra| (it.name(), self.0.iter().map(|source| source.extra(*it)).sum(), it.help());
        Counter::ALL.iter().map(counter).chain(Limit::ALL.iter().map(limit)).chain(Extra::ALL.iter().map(extra))
    }

    pub(super) fn quota_exceeded(&self) -> BTreeMap<&'a str, u64> {
        let mut refused: BTreeMap<&str, u64> = BTreeMap::new();
        for (namespace, count) in self.0.iter().flat_map(|source| &source.quota_exceeded) {
            *refused.entry(namespace).or_default() += count;
        }
        refused
    }

    pub(super) fn merged(&self, part: impl Fn(&Metrics) -> &Summary) -> Summary {
        let mut combined = Summary::default();
        self.0.iter().for_each(|source| combined.merge(part(source)));
        combined
    }

    pub(super) fn namespaces(&self, field: NamespaceField) -> BTreeMap<&'a str, Summary> {
        let mut combined: BTreeMap<&str, Summary> = BTreeMap::new();
        for (namespace, summary) in self.0.iter().flat_map(|source| field(source).iter()) {
            combined.entry(namespace).or_default().merge(summary);
        }
        combined
    }
}

#[cfg(test)]
mod tests {
    use ringkeeper_state::mail::{LeadingReport, LearnerState, MemberReport, ReplicaReport, ShardReport, TreeReport};
    use ringkeeper_wire::base::ServerId;

    use super::*;

    fn report() -> Report {
        let mut metrics = Metrics::default();
        metrics.count_by(Counter::OpCountTotal, 5);
        metrics.sample(Advanced::Readlatency, 3);
        metrics.read_per_namespace.add(b"app", 10);
        let tree = TreeReport { znode_count: 5, approximate_data_size_bytes: 44, ..TreeReport::default() };
        let shard = ShardReport { tree: Some(tree), metrics: Some(Box::new(metrics)), ..ShardReport::default() };
        let other = ShardReport { tree: None, ..shard.clone() };
        let replica = ReplicaReport { server_state: "standalone", ..ReplicaReport::default() };
        Report { shards: vec![shard, other], replica }
    }

    #[test]
    fn every_family_is_printed_once_and_cores_are_added_up() {
        let text = monitor(&report());
        let mut keys: Vec<&str> = text.lines().map(|line| line.split('\t').next().unwrap()).collect();
        // Version, state, 24 gauges, Apache 3.9's families, our limits with the two gauges beside them, our
        // further counters, and one summary of one namespace.
        let count = 2 + 24 + 77 + 42 * 5 + 23 * 9 + (2 + Limit::COUNT) + Extra::ALL.len() + 5;
        assert_eq!(keys.len(), count);
        keys.sort_unstable();
        keys.dedup();
        assert_eq!(keys.len(), count);
        for line in [
            "zk_server_state\tstandalone",
            "zk_znode_count\t5",
            "zk_op_count_total\t10",
            "zk_avg_readlatency\t3.0",
            "zk_cnt_readlatency\t2",
            "zk_p999_readlatency\t3",
            "zk_sum_app_read_per_namespace\t20",
            "zk_connection_drop_probability\t0.0",
            "zk_min_client_response_size\t-1",
            "zk_avg_latency\t0.0",
        ] {
            assert!(text.contains(&format!("{line}\n")), "{line}");
        }
        assert!(text.starts_with("zk_version\t"));
    }

    #[test]
    fn a_leader_shows_its_learners_and_a_follower_only_the_size_of_the_quorum() {
        let learner =
            |number, votes, observes, synced| LearnerState { server: ServerId(number), votes, observes, synced };
        let learners = vec![
            learner(1, true, false, true),
            learner(2, true, false, false),
            learner(3, false, false, true),
            learner(4, false, true, true),
        ];
        let leading = LeadingReport { learners, pending_syncs: 7, uptime_ms: 9, ..LeadingReport::default() };
        let mut report = report();
        let state = "leading - broadcast";
        let leader = MemberReport { peer_state: state, quorum_size: 3, leading: Some(leading), ..Default::default() };
        report.replica.member = Some(leader.clone());
        let text = monitor(&report);
        assert!(text.contains("zk_server_state\tstandalone\nzk_peer_state\tleading - broadcast\nzk_avg_latency\t"));
        let expected = "zk_quorum_size\t3\nzk_learners\t4\nzk_synced_followers\t2\nzk_synced_non_voting_followers\t1\n\
                        zk_synced_observers\t1\nzk_pending_syncs\t7\nzk_leader_uptime\t9\nzk_last_proposal_size\t-1\n\
                        zk_max_proposal_size\t-1\nzk_min_proposal_size\t-1\n";
        assert!(text.contains(expected), "{text}");
        let follower = MemberReport { observers: Some(3), leading: None, ..leader.clone() };
        report.replica.member = Some(follower);
        assert!(monitor(&report).contains("\nzk_quorum_size\t3\nzk_synced_observers\t3\n"));
        let observer = MemberReport { leader: Some(ServerId(2)), observes: true, leading: None, ..leader };
        report.replica.member = Some(observer);
        let text = monitor(&report);
        assert!(text.contains("\nzk_observer_master_id\t2\n") && text.contains("\nzk_quorum_size\t3\n"));
        assert!(!text.contains("zk_learners") && !text.contains("zk_leader_uptime"));
    }
}
