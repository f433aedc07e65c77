//! Prints the results of `ringkeeper bench`, as text or as JSON.

use hdrhistogram::Histogram;
use serde_json::{Value, json};

use ringkeeper_sys::{out, outln};

use super::compare::rounds::{GENERATOR_LIMIT, is_generators_share};
use super::load::Outcome;
use super::{BenchCommand, wire};

const QUANTILES: [(&str, f64); 4] = [("p50", 0.5), ("p90", 0.9), ("p99", 0.99), ("p99.9", 0.999)];

/// Latencies in microseconds.
pub(crate) fn latency_json(latency: &Histogram<u64>, count: u64, seconds: f64) -> Value {
    let mut value = json!({ "count": count, "per_s": count as f64 / seconds });
    if !latency.is_empty() {
        for (name, quantile) in QUANTILES {
            value[format!("{name}_us")] = (latency.value_at_quantile(quantile) as f64 / 1e3).into();
        }
        value["max_us"] = (latency.max() as f64 / 1e3).into();
        value["mean_us"] = (latency.mean() / 1e3).into();
    }
    value
}

pub(crate) fn load_json(args: &BenchCommand, outcome: &Outcome) -> Value {
    let tally = &outcome.tally;
    let count: u64 = tally.count.iter().sum();
    let per_s = count as f64 / outcome.seconds;
    // Index 0 is for reads, and 1 for writes.
    let mut all = tally.latency[0].clone();
    all.add(&tally.latency[1]).expect("the same bounds");
    let errors: serde_json::Map<String, Value> =
        tally.errors.iter().map(|(code, n)| (format!("{} ({code})", wire::error_name(*code)), (*n).into())).collect();
    // `--keys` and `--value-bytes` do not apply to the mixes of keeper-bench.
    let plain = !args.is_mix();
    let mut value = json!({
        "server": args.server(),
        "tls": args.stores.client.is_some(),
        "workload": args.workload_name(),
        "connections": args.connections(),
        "outstanding": args.outstanding(),
        "threads": args.threads,
        "keys": plain.then_some(args.keys),
        "zipfian": args.requests.zipfian,
        "value_bytes": plain.then_some(args.value_bytes),
        "rate": args.rate,
        "seconds": outcome.seconds,
        "ops": count,
        "ops_per_s": per_s,
        "all": latency_json(&all, count, outcome.seconds),
        "reads": latency_json(&tally.latency[0], tally.count[0], outcome.seconds),
        "writes": latency_json(&tally.latency[1], tally.count[1], outcome.seconds),
        "errors": errors,
        "error_count": tally.error_count(),
        "unsent": tally.unsent,
        "is_mixed": tally.is_mixed() || args.is_mixed(),
        "generator_cpu": outcome.generator_cpu,
    });
    if args.rate.is_some() && count > 0 {
        let delay = latency_json(&tally.send_delay, tally.send_delay.len(), outcome.seconds);
        value["generator_delay_us"] = delay["mean_us"].clone();
        value["generator_delay"] = delay;
        value["generator_was_late"] = (!late_figures(&value).is_empty()).into();
    }
    if args.rate.is_none() {
        value["slowest_kind_us"] = (tally.slowest_kind_ns() as f64 / 1e3).into();
    }
    if let Some(beside) = &outcome.beside {
        value["beside"] = json!({
            "what": beside.what,
            "times": beside.times,
            "slowest_ms": beside.slowest.as_secs_f64() * 1e3,
            "cpu": beside.cpu,
        });
    }
    if let Some((cpu, resident)) = outcome.server {
        value["server_cpu"] = cpu.into();
        value["server_cpu_s_per_million"] = (cpu / per_s * 1e6).into();
        value["server_rss"] = resident.into();
    }
    value
}

/// The latencies of an open loop's report of which the generator's own delay is a large part.
fn late_figures(report: &Value) -> Vec<&'static str> {
    let is_late = |name: &&str| {
        let figure = |part: &str| report[part][format!("{name}_us")].as_f64();
        let lowest = ["reads", "writes"].into_iter().filter_map(figure).reduce(f64::min);
        figure("generator_delay").zip(lowest).is_some_and(|(delay, latency)| is_generators_share(delay, latency))
    };
    ["mean", "p50", "p90", "p99", "p99.9", "max"].into_iter().filter(is_late).collect()
}

fn print_latency(name: &str, part: &Value) {
    out!("  {name:<7}{:>10.0}/s ", part["per_s"].as_f64().unwrap_or_default());
    for quantile in ["p50", "p90", "p99", "p99.9", "max"] {
        let micros = part[format!("{quantile}_us")].as_f64().unwrap_or_default();
        out!("  {quantile} {}", human_micros(micros));
    }
    outln!();
}

fn print_cpu(args: &BenchCommand, value: &Value) {
    let number = |name: &str| value[name].as_f64().unwrap_or_default();
    if value.get("server_cpu").is_some() {
        outln!(
            "  server  {:.2} CPU-s per million operations, {:.0} % of a CPU, {:.1} MB resident",
            number("server_cpu_s_per_million"),
            number("server_cpu") * 100.0,
            number("server_rss") / 1e6
        );
    }
    outln!("  generator {:.0} % of a CPU", number("generator_cpu") * 100.0);
    if number("generator_cpu") > GENERATOR_LIMIT * args.threads as f64 {
        outln!("  the generator was busy all the time: the server may be faster than this");
    }
}

/// Prints the report of a workload or an application.
pub(crate) fn print(args: &BenchCommand, value: &Value) {
    match value["application"].as_str() {
        _ if args.output.json => outln!("{value}"),
        Some(name) => print_application(args, name, value),
        None => print_load(args, value),
    }
}

fn print_application(args: &BenchCommand, name: &str, value: &Value) {
    let scale = &value["scale"];
    let number = |name: &str| value[name].as_f64().unwrap_or_default();
    outln!("{name} x {scale} on {}: {} connections, {:.1} s", args.server(), args.connections(), number("seconds"));
    outln!(
        "  {:>12.1} operations/s, {:.0} bytes received for each",
        number("ops_per_s"),
        number("received_bytes_per_op")
    );
    print_latency("all", &value["all"]);
    print_cpu(args, value);
}

fn print_load(args: &BenchCommand, value: &Value) {
    let number = |name: &str| value[name].as_f64().unwrap_or_default();
    outln!(
        "{} on {}: {} connections x {} outstanding, {:.1} s",
        value["workload"].as_str().unwrap_or_default(),
        args.server(),
        args.connections(),
        args.outstanding(),
        number("seconds")
    );
    outln!("  {:>12.0} operations/s", number("ops_per_s"));
    for name in ["reads", "writes", "all"] {
        let part = &value[name];
        // With only reads or only writes, "all" would repeat that line.
        let one_sided = value["reads"]["count"] == 0 || value["writes"]["count"] == 0;
        if part["count"].as_u64() == Some(0) || (name == "all" && one_sided) {
            continue;
        }
        print_latency(name, part);
    }
    print_cpu(args, value);
    if let Some(beside) = value.get("beside") {
        outln!(
            "  beside  {}, {} times, the slowest {}, {:.0} % of a CPU",
            beside["what"].as_str().unwrap_or_default(),
            beside["times"],
            human_micros(beside["slowest_ms"].as_f64().unwrap_or_default() * 1e3),
            beside["cpu"].as_f64().unwrap_or_default() * 100.0
        );
    }
    let late = late_figures(value);
    if !late.is_empty() {
        let longest = human_micros(value["generator_delay"]["max_us"].as_f64().unwrap_or_default());
        outln!("  the generator was late by up to {longest}, so these latencies are inconclusive: {}", late.join(", "));
    }
    if value["unsent"] != 0 {
        let cause = if late.contains(&"mean") { "the generator" } else { "the server" };
        outln!("  {cause} did not keep up: {} requests were due and could not be sent", value["unsent"]);
    }
    for (name, count) in value["errors"].as_object().into_iter().flatten() {
        outln!("  error   {name}: {count}");
    }
}

/// Prints the result of a one-shot measurement.
pub(crate) fn print_measure(args: &BenchCommand, value: Value) {
    if args.output.json {
        outln!("{value}");
        return;
    }
    for (name, value) in value.as_object().into_iter().flatten() {
        match value.as_f64() {
            Some(number) if number.fract() != 0.0 => outln!("  {name:<18} {number:.1}"),
            Some(number) => outln!("  {name:<18} {number:.0}"),
            None => outln!("  {name:<18} {}", value.as_str().unwrap_or_default()),
        }
    }
}

/// Formats microseconds as us, ms or s, depending on their size.
pub(crate) fn human_micros(micros: f64) -> String {
    match micros {
        m if m < 1e3 => format!("{m:.0} us"),
        m if m < 1e6 => format!("{:.2} ms", m / 1e3),
        m => format!("{:.2} s", m / 1e6),
    }
}
