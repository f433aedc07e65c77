//! Formats the reply to a four-letter word from a report, as Apache does (parity 7.2, 7.3). Lines end with "\n".

use std::fmt::Write;

use ringkeeper_state::access::RecentRefusals;
use ringkeeper_state::mail::metrics::Summary;
use ringkeeper_state::mail::{QuotaReport, Report, Service, Sizes, TreeReport};
use ringkeeper_wire::phrases::{
    CANNOT_DIAL, LOGIN_PROBLEM, NAMES_UNVERIFIED, NOT_IN_FORCE, QUOTAS_ENFORCED, REFUSING, SET_ASIDE, SNAPSHOT_REFUSED,
    WOULD_NOT_START,
};

use super::Word;
use super::lists::Detail;
use super::{lists, monitor};

pub(crate) const NOT_SERVING: &str = "This ZooKeeper instance is not currently serving requests";

/// The answer to a word that is not in the whitelist (parity FL-05).
pub(crate) fn not_whitelisted(word: Word) -> String {
    format!("{} is not executed because it is not in the whitelist.\n", word.name())
}

/// The answer to a word. The report must be of the kind [`Word::survey`] names.
pub fn render(word: Word, report: &Report) -> String {
    let replica = &report.replica;
    if replica.service == Service::Nobody && word.needs_serving() {
        // As in Apache, only `hash` sends this message without a line break.
        let end = if word == Word::Hash { "" } else { "\n" };
        return format!("{NOT_SERVING}{end}");
    }
    match word {
        Word::Ruok => "imok".to_owned(),
        Word::Isro => match replica.service {
            Service::Nobody => "null",
            Service::ReadOnly => "ro",
            Service::Everybody => "rw",
        }
        .to_owned(),
        Word::Gtmk | Word::Stmk => replica.trace_mask.to_string(),
        Word::Envi => environment(report),
        Word::Dirs => {
            let host = &replica.host;
            format!("datadir_size: {}\nlogdir_size: {}\n", host.data_dir_size_bytes, host.log_dir_size_bytes)
        }
        Word::Crst => "Connection stats reset.\n".to_owned(),
        Word::Srst => "Server stats reset.\n".to_owned(),
        Word::Conf => configuration(report),
        Word::Srvr | Word::Stat => server_status(word, report),
        Word::Cons => lists::connections(report),
        Word::Dump => lists::dump(report),
        Word::Mntr => monitor::monitor(report),
        Word::Wchs | Word::Wchc | Word::Wchp if report.is_too_long() => {
            format!("{} is not executed because its list does not fit into ringkeeper.clientMemoryMb.\n", word.name())
        }
        Word::Wchs => lists::watch_summary(report),
        Word::Wchc => lists::watches_by_session(report),
        Word::Wchp => lists::watches_by_path(report),
        Word::Hash => replica.digests.iter().map(|(zxid, digest)| format!("{:x}: {digest}\n", zxid.0)).collect(),
        // Telnet's interrupt sequence, which ZooKeeper treats as a four-letter word. This arm is not reached, because
        // the connection is closed without a reply.
        Word::TelnetClose => String::new(),
    }
}

fn environment(report: &Report) -> String {
    let host = &report.replica.host;
    let mut text = format!("Environment:\nzookeeper.version={}\n", host.version);
    for (key, value) in &host.environment {
        let value = if value.is_empty() { "<NA>" } else { value };
        writeln!(text, "{key}={value}").expect("a String takes everything");
    }
    text
}

fn configuration(report: &Report) -> String {
    let host = &report.replica.host;
    let mut text = String::new();
    for (key, value) in &host.configuration {
        writeln!(text, "{key}={value}").expect("a String takes everything");
        let size = match &**key {
            "dataDir" => Some(("dataDirSize", host.data_dir_size_bytes)),
            "dataLogDir" => Some(("dataLogSize", host.log_dir_size_bytes)),
            _ => None,
        };
        if let Some((key, bytes)) = size {
            writeln!(text, "{key}={bytes}").expect("a String takes everything");
        }
    }
    // A read-only server does not list the members (parity FL-40).
    if let Some(membership) = host.membership.as_ref().filter(|_| report.replica.service != Service::ReadOnly) {
        write!(text, "membership: \n{membership}").expect("a String takes everything"); // No end of line (FL-09).
    }
    text
}

/// The answer to srvr, or to stat, which also lists the clients (parity FL-41).
fn server_status(word: Word, report: &Report) -> String {
    // A member that is about to stop reports that it is not serving, so that no tool relies on it.
    if report.replica.member.as_ref().is_some_and(|member| member.is_leaving) {
        return format!("{NOT_SERVING}\n");
    }
    let totals = Totals::of(report);
    let replica = &report.replica;
    let mut text = format!("Zookeeper version: {}\n", replica.host.version);
    if replica.service == Service::ReadOnly {
        text.push_str("READ-ONLY mode; serving only read-only clients\n");
    }
    if word == Word::Stat {
        text.push_str("Clients:\n");
        for conn in report.shards.iter().flat_map(|shard| &shard.connections) {
            lists::connection(&mut text, conn, Detail::Brief);
        }
        text.push('\n');
    }
    let latency = &totals.latency_ms;
    writeln!(
        text,
        "Latency min/avg/max: {}/{:?}/{}\nReceived: {}\nSent: {}\nConnections: {}\nOutstanding: {}\nZxid: {}\n\
         Mode: {}\nNode count: {}",
        latency.min(),
        latency.average(),
        latency.max(),
        totals.received,
        totals.sent,
        totals.connections,
        totals.outstanding,
        // Tools treat a follower that shows the leader's zxid as caught up. So if the disk lags, show the disk's zxid.
        replica.member.as_ref().and_then(|member| member.disk_lags_at).unwrap_or(replica.last_zxid),
        replica.server_state,
        totals.tree.znode_count,
    )
    .expect("a String takes everything");
    if let Some(leading) = replica.member.as_ref().and_then(|member| member.leading.as_ref()) {
        let [last, min, max] = last_min_max(&leading.proposal_sizes);
        writeln!(text, "Proposal sizes last/min/max: {last}/{min}/{max}").expect("a String takes everything");
    }
    // The remaining lines are ringkeeper's own. A healthy server with default settings has none of them.
    text.extend(replica.enforces_quotas.then(|| format!("{QUOTAS_ENFORCED}\n")));
    if let Some(trouble) = replica.member.as_ref().and_then(|member| member.trouble) {
        writeln!(text, "Trouble: {trouble}").expect("a String takes everything");
    }
    // On a leader: the voters that follow it, but to which it cannot open a new connection.
    let undialable = replica.member.iter().flat_map(|member| &member.undialable_voters);
    text.extend(undialable.map(|(voter, address)| format!("{CANNOT_DIAL}{voter} at {address}\n")));
    text.extend(replica.host.certificate_problems.iter().map(|it| format!("Certificate problem: {it}\n")));
    text.extend(replica.host.unnamed_members.iter().map(|it| format!("{NAMES_UNVERIFIED}{it}\n")));
    text.extend(super::logins::problems(&replica.host).map(|it| format!("{LOGIN_PROBLEM}{it}\n")));
    text.extend(replica.host.configuration_differences.first().map(|_| format!("{NOT_IN_FORCE}\n")));
    text.extend(replica.host.would_not_start.then(|| format!("{WOULD_NOT_START}\n")));
    let is_refusing = RecentRefusals::continue_in(report.shards.iter().map(|it| it.recent_refusals), replica.now_wall);
    text.extend(is_refusing.then(|| format!("{REFUSING}\n")));
    text.extend(replica.has_refused_snapshot.then(|| format!("{SNAPSHOT_REFUSED}\n")));
    let set_aside = Vec::from_iter(replica.host.set_aside.iter().map(|it| it.name.escape_debug().to_string()));
    text.extend(set_aside.first().map(|_| format!("{SET_ASIDE}{}\n", set_aside.join(", "))));
    text
}

/// The last, smallest and largest size; -1 if there was none yet (ZK: BufferStats).
pub(super) fn last_min_max(sizes: &Sizes) -> [i64; 3] {
    [sizes.last, sizes.min, sizes.max].map(|size| size.unwrap_or(-1))
}

/// The sums over all shards.
pub(super) struct Totals<'a> {
    pub latency_ms: Summary,
    pub response_sizes: Sizes,
    pub received: u64,
    pub sent: u64,
    pub connections: u64,
    pub outstanding: u64,
    pub tree: &'a TreeReport,
    pub quotas: &'a [QuotaReport],
}

impl<'a> Totals<'a> {
    pub(super) fn of(report: &'a Report) -> Totals<'a> {
        static NO_TREE: TreeReport =
            TreeReport { znode_count: 0, ephemeral_count: 0, approximate_data_size_bytes: 0, ephemerals: Vec::new() };
        let mut latency_ms = Summary::default();
        report.shards.iter().for_each(|shard| latency_ms.merge(&shard.latency_ms));
        let mut response_sizes = Sizes::default();
        report.shards.iter().for_each(|shard| response_sizes.merge(&shard.response_sizes));
        let sum = |field: fn(&ringkeeper_state::mail::ShardReport) -> u64| report.shards.iter().map(field).sum::<u64>();
        Totals {
            latency_ms,
            response_sizes,
            received: sum(|shard| shard.packets_received),
            sent: sum(|shard| shard.packets_sent),
            connections: sum(|shard| shard.connection_count),
            outstanding: sum(|shard| shard.outstanding_count) + report.replica.outstanding_count,
            tree: report.shards.iter().find_map(|shard| shard.tree.as_ref()).unwrap_or(&NO_TREE),
            quotas: &report.replica.quotas,
        }
    }
}

#[cfg(test)]
mod tests {
    use ringkeeper_state::mail::{HostFacts, LeadingReport, MemberReport, ReplicaReport};

    use super::*;

    fn member(leading: Option<LeadingReport>) -> Report {
        let configuration = [("dataDir", "/d/version-2"), ("serverId", "2"), ("peerType", "0")];
        let host = HostFacts {
            configuration: configuration.map(|(key, value)| (key.to_owned(), value.to_owned())).into(),
            membership: Some("server.2=a:1:2:participant\nversion=0".to_owned()),
            ..HostFacts::default()
        };
        let server_state = if leading.is_some() { "leader" } else { "follower" };
        let member = Some(MemberReport { leading, ..MemberReport::default() });
        Report {
            shards: Vec::new(),
            replica: ReplicaReport { host: host.into(), member, server_state, ..Default::default() },
        }
    }

    #[test]
    fn only_a_leader_shows_the_sizes_of_proposals() {
        let mut leading = LeadingReport::default();
        let ends_with = |leading: &LeadingReport, end: &str| {
            let text = render(Word::Srvr, &member(Some(leading.clone())));
            assert!(text.ends_with(end), "{text}");
        };
        ends_with(&leading, "Mode: leader\nNode count: 0\nProposal sizes last/min/max: -1/-1/-1\n");
        leading.proposal_sizes.add(80);
        leading.proposal_sizes.add(48);
        ends_with(&leading, "Proposal sizes last/min/max: 48/48/80\n");
        assert!(render(Word::Srvr, &member(None)).ends_with("Mode: follower\nNode count: 0\n"));
    }

    #[test]
    fn a_read_only_server_says_so_and_speaks_of_no_leader_or_quorum() {
        let mut report = member(None);
        report.replica.service = Service::ReadOnly;
        report.replica.server_state = "read-only";
        assert_eq!(render(Word::Isro, &report), "ro");
        let header = "Zookeeper version: \nREAD-ONLY mode; serving only read-only clients\n";
        assert!(render(Word::Srvr, &report).starts_with(&format!("{header}Latency")));
        assert!(render(Word::Srvr, &report).ends_with("Mode: read-only\nNode count: 0\n"));
        assert!(render(Word::Stat, &report).starts_with(&format!("{header}Clients:\n\nLatency")));
        assert!(render(Word::Conf, &report).ends_with("serverId=2\npeerType=0\n"));
        let monitored = render(Word::Mntr, &report);
        assert!(monitored.contains("\nzk_server_state\tread-only\nzk_avg_latency\t"), "{monitored}");
        assert!(!monitored.contains("quorum_size"), "{monitored}");
    }

    #[test]
    fn conf_of_a_member_ends_with_the_members() {
        let expected = "dataDir=/d/version-2\ndataDirSize=0\nserverId=2\npeerType=0\nmembership: \n\
                        server.2=a:1:2:participant\nversion=0";
        assert_eq!(render(Word::Conf, &member(None)), expected);
    }

    #[test]
    fn a_server_without_a_leader_is_neither_read_write_nor_read_only() {
        let mut report = member(None);
        assert_eq!(render(Word::Isro, &report), "rw");
        report.replica.service = Service::Nobody;
        assert_eq!(render(Word::Isro, &report), "null");
        assert!(render(Word::Srvr, &report).starts_with("This ZooKeeper instance is not currently serving"));
    }
}
