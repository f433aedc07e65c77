//! The metrics in Prometheus' text format, under the names of Apache's provider (parity 9.1).
//!
//! We use no exporter library for two reasons. The values are counted on each core and arrive as a report. Also, the
//! names of ZooKeeper 3.9 break the convention that counters end with `_total`.

use std::collections::{BTreeMap, VecDeque};
use std::fmt::{Display, Write};
use std::time::Duration;

use ringkeeper_state::mail::metrics::{Advanced, Basic, Metrics, Summary};
use ringkeeper_state::mail::{Histogram, HostFacts, Latencies, Report, RequestKind, STAGES, Spread};
use ringkeeper_wire::base::{Instant, ServerId};

use super::executors::{CpuLimits, ExecutorLoad, Work};
use super::gauges::{GAUGES, GaugeInputs, PROMETHEUS_ONLY_GAUGES, QUOTA_GAUGES, sum_by_namespace};
use super::monitor::{MetricSources, PER_NAMESPACE};

/// Quantiles should describe recent values, but the histograms count since startup. So the exporter saves a copy of
/// them at a scrape, at most every `SAVE_INTERVAL_MS`. A later scrape subtracts the newest copy that is at least this
/// old.
const QUANTILE_WINDOW_MS: u64 = 60_000;
const SAVE_INTERVAL_MS: u64 = 15_000;

/// ZooKeeper 3.9 exports the quantile 0.9, and 3.10 exports 0.95 instead. Both are exported here.
const QUANTILES: &[f64] = &[0.5, 0.9, 0.95, 0.99];
const MEDIAN: &[f64] = &[0.5];

/// A family of metrics, for the manual.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Metric {
    pub name: &'static str,
    /// `gauge`, `counter`, `summary` or `histogram`.
    pub kind: &'static str,
    pub help: &'static str,
}

/// Every family that a server may export. Formatting an empty report registers them all.
pub fn catalogue() -> Vec<Metric> {
    let page = Exporter::new(false).page(&Report::default(), Some(&Process::default()), Instant(0));
    [page.families, executors(&[], &CpuLimits::default()).families, znode_limits(&ZnodeRatios::new()).families].concat()
}

/// Formats the metrics of the executor threads, which are not part of a [`Report`].
pub fn scrape_executors(loads: &[ExecutorLoad], limits: &CpuLimits) -> String {
    executors(loads, limits).text
}

fn executors(loads: &[ExecutorLoad], limits: &CpuLimits) -> Page {
    let mut page = Page::default();
    page.single("ringkeeper_cpus", "gauge", "CPUs in the server's affinity mask at its start", limits.cpus);
    let help = "CPU quota of the server's control group, in CPUs; 0 without a quota";
    page.single("ringkeeper_cpu_quota", "gauge", help, limits.quota.unwrap_or(0.0));
    let help = "time for which the kernel has stopped the server's control group, because its CPU quota was used up";
    page.single("ringkeeper_cpu_throttled_seconds_total", "counter", help, limits.throttled.as_secs_f64());
    page.single("ringkeeper_pinned", "gauge", "1 if the threads are pinned to CPUs", u8::from(limits.is_pinned));
    let help = "time that an executor thread worked, excluding sleep and busy polling; its rate is the utilization";
    page.family("ringkeeper_executor_busy_seconds_total", "counter", help);
    loads.iter().for_each(|it| page.sample("", &[("executor", &it.name)], it.total.busy.as_secs_f64()));
    let help = "time that an executor thread was ready to run but had no CPU; a high rate means that its CPU is shared";
    page.family("ringkeeper_executor_cpu_wait_seconds_total", "counter", help);
    for ExecutorLoad { name, cpu_wait, .. } in loads {
        cpu_wait.iter().for_each(|time| page.sample("", &[("executor", name)], time.as_secs_f64()));
    }
    page.family("ringkeeper_executor_connections", "gauge", "client connections of an executor");
    loads.iter().for_each(|it| page.sample("", &[("executor", &it.name)], it.connections));
    let help = "time that a batch of messages waited in this executor's mailbox";
    page.family("ringkeeper_executor_mailbox_wait_seconds", "summary", help);
    for ExecutorLoad { name, total, .. } in loads {
        page.sample("_count", &[("executor", name)], total.mail_batches);
        page.sample("_sum", &[("executor", name)], total.mail_wait.as_secs_f64());
    }
    let help = "length of one turn of an executor's event loop; new requests wait for its end";
    page.family("ringkeeper_executor_turn_seconds", "histogram", help);
    for ExecutorLoad { name, total, .. } in loads {
        page.histogram(("executor", name), &Work::TURN_MICROS, &total.turns, total.busy);
    }
    page
}

fn latencies(page: &mut Page, latencies: &Latencies) {
    let write = |page: &mut Page, label, it: &Histogram| {
        page.histogram(label, &Histogram::BOUNDS_MICROS, &it.buckets, Duration::from_micros(it.sum_micros));
    };
    let help =
        "time from reading a request until the socket has taken its reply, by kind (read, write or sync); sampled";
    page.family("ringkeeper_request_seconds", "histogram", help);
    RequestKind::ALL.iter().zip(&latencies.requests).for_each(|(kind, it)| write(page, ("kind", kind.name()), it));
    let help = "time that a write spent in each stage (queue, judge, disk, quorum, apply and send); sampled";
    page.family("ringkeeper_write_stage_seconds", "histogram", help);
    STAGES.into_iter().zip(&latencies.write_stages).for_each(|(stage, it)| write(page, ("stage", stage), it));
}

/// The used fraction of a limit, by its kind and a znode's path.
pub type ZnodeRatios = BTreeMap<(&'static str, String), f64>;

pub fn scrape_znode_limits(ratios: &ZnodeRatios) -> String {
    znode_limits(ratios).text
}

fn znode_limits(ratios: &ZnodeRatios) -> Page {
    let mut page = Page::default();
    let help = "a znode's value or child listing as a fraction of jute.maxbuffer, or its sequence counter or version as a \
                fraction of 2^31; an empty path stands for the highest value among the znodes whose paths are not shown";
    page.family("ringkeeper_znode_limit_ratio", "gauge", help);
    ratios.iter().for_each(|((kind, path), ratio)| page.sample("", &[("kind", kind), ("path", path)], ratio));
    page
}

/// Exports certificate details as labels, so that alerts can quote them.
fn certificates(page: &mut Page, host: &HostFacts) {
    let help = "always 1; the label text names the certificate that expires first (kind expiry), or one certificate \
                problem (kind problem)";
    page.family("ringkeeper_certificate_info", "gauge", help);
    host.first_expiring_certificate.iter().for_each(|it| page.sample("", &[("kind", "expiry"), ("text", it)], 1));
    host.certificate_problems.iter().for_each(|it| page.sample("", &[("kind", "problem"), ("text", it)], 1));
}

/// The operating system's numbers for the process.
#[derive(Clone, Copy, Debug, Default)]
pub struct Process {
    pub cpu_seconds: f64,
    pub resident_bytes: u64,
    pub virtual_bytes: u64,
    /// The start time, as Unix time.
    pub start_seconds: f64,
}

/// The summaries at one scrape, by metric name. The server id is set for metrics that a leader keeps per follower.
type Summaries = BTreeMap<(&'static str, Option<ServerId>), (Summary, Spread)>;

/// Answers Prometheus scrapes. Runs on the control thread.
pub struct Exporter {
    counters_end_with_total: bool,
    /// The saved scrapes with their times, oldest first.
    saved_scrapes: VecDeque<(Instant, Summaries)>,
}

impl Exporter {
    pub fn new(counters_end_with_total: bool) -> Exporter {
        Exporter { counters_end_with_total, saved_scrapes: VecDeque::new() }
    }

    /// `report` must be of the kind `Metrics`.
    pub fn scrape(&mut self, report: &Report, process: Option<&Process>, now: Instant) -> String {
        self.page(report, process, now).text
    }

    fn page(&mut self, report: &Report, process: Option<&Process>, now: Instant) -> Page {
        let (mut page, sources) = (Page::default(), MetricSources::since_start(report));
        gauges(&mut page, report);
        certificates(&mut page, &report.replica.host);
        for (name, count, help) in sources.counters() {
            page.counter(name, self.counters_end_with_total, help).sample("", &[], count);
        }
        let help = "writes rejected by a quota, by top-level znode";
        page.counter("quota_exceeded_error_per_namespace", self.counters_end_with_total, help);
        sources.quota_exceeded().into_iter().for_each(|(key, count)| page.sample("", &[("key", key)], count));
        self.summaries(&mut page, &sources, now);
        latencies(&mut page, report.replica.metrics.as_ref().map_or(&Latencies::default(), |it| &it.latencies));
        for (name, field, help) in PER_NAMESPACE {
            page.family(name, "summary", help);
            sources.namespaces(field).into_iter().for_each(|(key, combined)| page.totals(&[("key", key)], &combined));
        }
        if let Some(process) = process {
            let host = &report.replica.host;
            page.single("process_cpu_seconds_total", "counter", "CPU time of all threads", process.cpu_seconds);
            let mut gauge = |name, help, value: &dyn Display| page.single(name, "gauge", help, value);
            gauge("process_resident_memory_bytes", "resident memory (RSS)", &process.resident_bytes);
            gauge("process_virtual_memory_bytes", "virtual memory size", &process.virtual_bytes);
            gauge("process_start_time_seconds", "the process's start, as Unix time", &process.start_seconds);
            gauge("process_open_fds", "open file descriptors", &host.open_file_descriptor_count);
            gauge("process_max_fds", "the process's limit of open file descriptors", &host.max_file_descriptor_count);
        }
        page
    }

    /// Writes all summaries, and saves them as the baseline for the quantiles of a later scrape.
    fn summaries(&mut self, page: &mut Page, sources: &MetricSources<'_>, now: Instant) {
        // The baseline is the newest saved scrape that is at least `QUANTILE_WINDOW_MS` old. Without a baseline, all
        // values count.
        let predates_window = |(at, _): &(Instant, Summaries)| now.millis_since(*at) >= QUANTILE_WINDOW_MS;
        while self.saved_scrapes.get(1).is_some_and(predates_window) {
            self.saved_scrapes.pop_front();
        }
        let baseline = self.saved_scrapes.front().filter(|first| predates_window(first)).map(|(_, baseline)| baseline);
        let (mut this_scrape, empty_baseline) = (Summaries::new(), Default::default());
        let mut write_summary =
            |page: &mut Page, key: (&'static str, Option<ServerId>), quantiles, combined: (Summary, Spread)| {
                page.summary(
                    key.1,
                    quantiles,
                    &combined,
                    baseline.and_then(|baseline| baseline.get(&key)).unwrap_or(&empty_baseline),
                );
                this_scrape.insert(key, combined);
            };
        let merged_histogram = |part: &dyn Fn(&Metrics) -> &Spread| {
            let mut combined = Spread::default();
            sources.0.iter().for_each(|source| combined.merge(part(source)));
            combined
        };
        for &it in Basic::ALL {
            let combined =
                (sources.merged(|source| source.basic(it)), merged_histogram(&|source| source.basic_spread(it)));
            write_summary(page.family(it.name(), "summary", it.help()), (it.name(), None), MEDIAN, combined);
        }
        for &it in Advanced::ALL {
            let combined = (
                sources.merged(|source| &source.advanced(it).summary),
                merged_histogram(&|source| &source.advanced(it).spread),
            );
            write_summary(page.family(it.name(), "summary", it.help()), (it.name(), None), QUANTILES, combined);
        }
        let followers = || sources.0.iter().flat_map(|source| &source.followers);
        let name = "ack_latency";
        page.family(name, "summary", "leader: time until a follower acknowledges a proposal, ms; sampled");
        followers().for_each(|(id, it)| write_summary(page, (name, Some(*id)), QUANTILES, it.ack_ms.clone()));
        let name = "learner_handler_qp_size";
        page.family(name, "summary", "leader: proposals that a follower has not yet acknowledged; sampled");
        followers().for_each(|(id, it)| write_summary(page, (name, Some(*id)), MEDIAN, it.behind.clone()));
        if self.saved_scrapes.back().is_none_or(|(at, _)| now.millis_since(*at) >= SAVE_INTERVAL_MS) {
            self.saved_scrapes.push_back((now, this_scrape));
        }
    }
}

fn gauges(page: &mut Page, report: &Report) {
    let (inputs, replica) = (GaugeInputs::of(report), &report.replica);
    let id = replica.member.as_ref().map_or(0, |member| member.me.0).to_string();
    let version = replica.host.version.split(',').next().unwrap_or_default();
    page.family("ringkeeper_info", "gauge", "always 1; the labels give the server's id, role and version");
    page.sample("", &[("id", &id), ("role", replica.server_state), ("version", version)], 1);
    page.family(
        "ringkeeper_round_trip_seconds",
        "gauge",
        "leader: the round trip of a ping to each follower and observer",
    );
    for (id, micros) in replica.member.iter().flat_map(|member| &member.round_trips_us) {
        page.sample("", &[("server", &id.to_string())], *micros as f64 / 1e6);
    }
    page.family("ringkeeper_voter_connected", "gauge", "leader: for each other voter, 1 if it is connected");
    if let Some(member) = &replica.member
        && let (Some(leading), Ok(view)) = (&member.leading, ringkeeper_zab::View::parse(&member.view))
    {
        for id in view.voters().filter(|id| *id != member.me) {
            let is_connected = leading.learners.iter().any(|learner| learner.server == id);
            page.sample("", &[("server", &id.to_string())], u8::from(is_connected));
        }
    }
    for gauge in PROMETHEUS_ONLY_GAUGES.iter().chain(GAUGES) {
        page.family(gauge.name, "gauge", gauge.help);
        if let Some(value) = (gauge.read)(&inputs) {
            page.sample("", &[], value);
        }
    }
    for (name, field, help) in QUOTA_GAUGES {
        page.family(name, "gauge", help);
        sum_by_namespace(inputs.totals.quotas, field)
            .into_iter()
            .for_each(|(key, sum)| page.sample("", &[("key", key)], sum));
    }
}

/// Builds the text of a scrape. A family without samples is left out of the text.
#[derive(Default)]
struct Page {
    text: String,
    families: Vec<Metric>,
    /// The suffix of the last family's name: `_total`, or nothing.
    name_suffix: &'static str,
    /// Whether the last family's HELP and TYPE lines are written.
    has_header: bool,
}

type Labels<'a> = &'a [(&'a str, &'a str)];

impl Page {
    fn family(&mut self, name: &'static str, kind: &'static str, help: &'static str) -> &mut Page {
        self.families.push(Metric { name, kind, help });
        (self.name_suffix, self.has_header) = ("", false);
        self
    }

    /// A family with one sample and no labels.
    fn single(&mut self, name: &'static str, kind: &'static str, help: &'static str, value: impl Display) {
        self.family(name, kind, help).sample("", &[], value);
    }

    fn counter(&mut self, name: &'static str, ends_with_total: bool, help: &'static str) -> &mut Page {
        self.family(name, "counter", help);
        if ends_with_total && !name.ends_with("_total") {
            self.name_suffix = "_total";
        }
        self
    }

    /// One line of the last family.
    fn sample(&mut self, suffix: &str, labels: Labels<'_>, value: impl Display) {
        let &Metric { name, kind, help } = self.families.last().expect("a sample follows its family");
        let (text, name_suffix) = (&mut self.text, self.name_suffix);
        if !std::mem::replace(&mut self.has_header, true) {
            text.extend(["# HELP ", name, name_suffix, " ", help, "\n# TYPE ", name, name_suffix, " ", kind, "\n"]);
        }
        text.extend([name, name_suffix, suffix]);
        for (at, &(label, value)) in labels.iter().enumerate() {
            text.extend([if at == 0 { "{" } else { "," }, label, "=\""]);
            // Label values need escaping, because clients choose the names of namespaces.
            for c in value.chars() {
                match c {
                    '\\' | '"' | '\n' => text.extend(c.escape_default()),
                    _ => text.push(c),
                }
            }
            text.push_str(if at + 1 == labels.len() { "\"}" } else { "\"" });
        }
        writeln!(text, " {value}").expect("a String takes everything");
    }

    /// `buckets` has one more element than `bounds_micros`, for the values above all bounds.
    fn histogram(&mut self, label: (&str, &str), bounds_micros: &[u64], buckets: &[u64], sum: Duration) {
        let bounds = bounds_micros.iter().map(|micros| (*micros as f64 / 1e6).to_string());
        let mut count = 0;
        for (bound, in_bucket) in bounds.chain(["+Inf".to_owned()]).zip(buckets) {
            count += in_bucket;
            self.sample("_bucket", &[label, ("le", &bound)], count);
        }
        self.sample("_count", &[label], count);
        self.sample("_sum", &[label], sum.as_secs_f64());
    }

    fn totals(&mut self, labels: Labels<'_>, summary: &Summary) {
        self.sample("_count", labels, summary.count);
        self.sample("_sum", labels, summary.sum);
    }

    /// Writes the quantiles of the values added between `baseline` and `current`, and the totals of `current`.
    /// Quantiles are estimated from buckets, so they are capped at the real maximum.
    fn summary(
        &mut self,
        follower: Option<ServerId>,
        quantiles: &[f64],
        current: &(Summary, Spread),
        baseline: &(Summary, Spread),
    ) {
        let follower = follower.map(|id| id.to_string());
        let key = follower.as_deref().map(|id| ("key", id));
        let count = current.0.count.saturating_sub(baseline.0.count);
        for quantile in quantiles {
            let quantile_label = quantile.to_string();
            let labels = [key.as_slice(), &[("quantile", &quantile_label)]].concat();
            match count {
                0 => self.sample("", &labels, "NaN"),
                _ => self.sample(
                    "",
                    &labels,
                    current.1.quantile_since(&baseline.1, count, *quantile).min(current.0.max()),
                ),
            }
        }
        self.totals(key.as_slice(), &current.0);
    }
}

#[cfg(test)]
mod tests {
    use ringkeeper_state::mail::metrics::{Counter, Extra, Limit};

    use super::*;

    #[test]
    fn quantiles_forget_what_is_older_than_a_minute() {
        let (mut exporter, mut metrics) = (Exporter::new(false), Metrics::default());
        let mut median = |metrics: &Metrics, seconds: u64| {
            let mut report = Report::default();
            report.replica.metrics = Some(Box::new(metrics.clone()));
            let text = exporter.scrape(&report, None, Instant(0).plus_ms(seconds * 1000));
            text.lines().find_map(|line| line.strip_prefix("fsynctime{quantile=\"0.5\"} ")).unwrap().to_owned()
        };
        assert_eq!(median(&metrics, 0), "NaN");
        (0..1000).for_each(|_| metrics.add(Basic::Fsynctime, 2));
        assert_eq!(median(&metrics, 30), "2");
        metrics.add(Basic::Fsynctime, 900);
        assert_eq!([60, 90, 120].map(|seconds| median(&metrics, seconds)), ["2", "900", "NaN"]);
        metrics.reset();
        (0..2000).for_each(|at| metrics.add(Basic::Fsynctime, if at == 0 { 5000 } else { 1 }));
        assert_eq!(median(&metrics, 121), "1");
    }

    #[test]
    fn srst_changes_no_counter_and_no_summary() {
        let mut metrics = Metrics::default();
        let page = |metrics: &Metrics| {
            let mut report = Report::default();
            report.replica.metrics = Some(Box::new(metrics.clone()));
            Exporter::new(false).scrape(&report, None, Instant(0))
        };
        for round in 1..4 {
            Counter::ALL.iter().for_each(|it| metrics.count(*it));
            Limit::ALL.iter().for_each(|it| metrics.meet(*it));
            Extra::ALL.iter().for_each(|it| metrics.count_extra(*it));
            Basic::ALL.iter().for_each(|it| metrics.add(*it, round));
            Advanced::ALL.iter().for_each(|it| metrics.sample(*it, round));
            metrics.acknowledged(ServerId(2), round, round);
            metrics.latencies.requests[0].add(round, 1);
            metrics.read_per_namespace.add(b"/a/b", round);
            metrics.write_per_namespace.add(b"/c", round);
            metrics.quota_exceeded("a");
            let before = page(&metrics);
            metrics.reset();
            assert_eq!((page(&metrics), metrics.counter(Counter::CommitCount)), (before, 0));
        }
    }

    #[test]
    fn the_catalogue_has_each_name_once() {
        let names: std::collections::BTreeSet<&str> = catalogue().iter().map(|metric| metric.name).collect();
        assert_eq!(names.len(), catalogue().len());
        assert!(["learners", "ack_latency", "quota_count_limit_per_namespace"].iter().all(|name| names.contains(name)));
    }
}
