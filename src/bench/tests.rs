//! Runs the generator against the `Mirror`. Every workload must run, and every injected fault must be detected.

use std::time::Duration;

use clap::{Parser, ValueEnum};

use super::mirror::{Fault, Mirror};
use super::*;
use ringkeeper_wire::base::duration::flag as parse_duration;

const ROOT: &str = "/bench-test";

#[derive(Parser)]
struct Cli {
    #[command(flatten)]
    bench: BenchCommand,
}

fn args(mirror: &Mirror, extra_args: &[&str]) -> BenchCommand {
    let server = mirror.address().to_string();
    let common = ["bench", "--server", &server, "--quiet", "--warmup", "50ms", "--duration", "200ms"];
    let mut args = Cli::parse_from(common.into_iter().chain(extra_args.iter().copied())).bench;
    args.connections = Some(4);
    args
}

/// Whether to check the tight timing bounds, which hold only on an idle machine.
fn checks_speed() -> bool {
    std::env::var("RINGKEEPER_FIGURES").is_ok_and(|value| value == "1")
}

/// Arguments for a benchmark run that is long enough to make progress even on a busy machine.
fn long_args(mirror: &Mirror, extra_args: &[&str]) -> BenchCommand {
    let mut args = args(mirror, extra_args);
    if !checks_speed() {
        args.duration = Some(Duration::from_millis(1500));
    }
    args
}

fn outcome(fault: Fault, extra_args: &[&str]) -> Result<load::Outcome, String> {
    let mirror = Mirror::start(None, 100, fault)?;
    let args = long_args(&mirror, extra_args);
    args.check()?;
    run_load(args)
}

fn run_load(args: BenchCommand) -> Result<load::Outcome, String> {
    let plan = Plan::Templates(Templates::new(&args, ROOT));
    load::run(&Run { args, login: None, mix: None, round: 0 }, ROOT, plan)
}

#[test]
#[ignore = "long"]
fn every_workload_runs_without_an_error() {
    for workload in Workload::value_variants() {
        let workload = &workload.to_possible_value().unwrap().get_name().to_string();
        let mirror = Mirror::start(None, 100, Fault::None).unwrap();
        run_whole(args(&mirror, &["--workload", workload, "--keys", "10", "-k", "7", "--json"])).unwrap();
    }
}

#[test]
fn reads_and_writes_come_in_the_ratio_asked_for() {
    let tally = outcome(Fault::None, &["--workload", "mixed", "--read-ratio", "4", "-k", "16"]).unwrap().tally;
    let [reads, writes] = tally.count;
    assert!(writes > 500, "{writes}");
    let ratio = reads as f64 / writes as f64;
    assert!((3.0..5.0).contains(&ratio), "{ratio}");
    assert_eq!(tally.latency[0].len(), reads);
    assert_eq!(tally.latency[1].len(), writes);
}

#[test]
#[ignore = "long"]
fn two_threads_share_the_connections() {
    let tally = outcome(Fault::None, &["--threads", "2", "--workload", "churn"]).unwrap().tally;
    assert!(tally.count[1] > 100);
    assert_eq!(tally.error_count(), 0);
}

#[test]
#[ignore = "long"]
fn an_error_is_counted_and_fails_the_run() {
    let tally = outcome(Fault::Error(20), &["--workload", "read"]).unwrap().tally;
    assert_eq!(tally.errors.get(&-101), Some(&4), "one on each connection");
    let mirror = Mirror::start(None, 100, Fault::Error(40)).unwrap();
    // With ten targets, setup and cleanup send under forty requests per connection, so only the load meets the fault.
    let message = run_whole(long_args(&mirror, &["--workload", "read", "--keys", "10", "--json"])).unwrap_err();
    assert_eq!(message, "4 requests were answered with an error");
}

#[test]
fn a_failed_multi_is_an_error_though_its_header_is_good() {
    let tally = outcome(Fault::FailedMulti(5), &["--workload", "multi"]).unwrap().tally;
    assert_eq!(tally.errors.get(&-101), Some(&4));
}

#[test]
fn a_wrong_xid_ends_the_run() {
    let message = outcome(Fault::WrongXid(9), &["-k", "3"]).err().unwrap();
    assert!(message.contains("out of order"), "{message}");
}

#[test]
fn a_lost_connection_ends_the_run() {
    let message = outcome(Fault::Close(9), &[]).err().unwrap();
    assert!(message.contains("clos") || message.contains("lost"), "{message}");
}

#[test]
#[ignore = "long"]
fn an_open_loop_keeps_its_rate() {
    let tally = outcome(Fault::None, &["--workload", "read", "--rate", "2000"]).unwrap().tally;
    // 400 are due in 200 ms and 3000 in 1500 ms; a busy machine shifts some over the borders of the period.
    let expected = if checks_speed() { 300..=500 } else { 1000..=5000 };
    assert!(expected.contains(&tally.count[0]), "{}", tally.count[0]);
}

#[test]
fn an_open_loop_charges_a_stall_to_every_request_that_was_due() {
    let mirror = Mirror::start(None, 100, Fault::Stall(30, 400)).unwrap();
    let mut args = args(&mirror, &["--workload", "read", "--rate", "1000"]);
    args.connections = Some(1);
    args.duration = Some(Duration::from_millis(1500));
    let tally = run_load(args).unwrap().tally;
    // One request was slow, but about 400 were due meanwhile and waited 200 ms on average.
    assert!(tally.latency[0].value_at_quantile(0.9) > 100_000_000, "{}", tally.latency[0].value_at_quantile(0.9));
    let longest = if checks_speed() { 500_000_000 } else { 30_000_000_000 };
    assert!(tally.latency[0].count_between(50_000_000, longest) > 250);
}

#[test]
#[ignore = "long"]
fn every_disturbance_takes_its_turn_and_is_reported() {
    let mirror = Mirror::start(None, 100, Fault::None).unwrap();
    for beside in Beside::value_variants() {
        let mut args = long_args(&mirror, &["--workload", "mixed", "--rate", "1000"]);
        args.beside = Some(*beside);
        let done = run_load(args).unwrap().beside.unwrap();
        assert!(done.times >= 1, "{}", done.what);
        assert!(done.slowest > Duration::ZERO);
    }
}

/// The first request of a connection.
fn first_request(mirror: &Mirror, extra_args: &[&str]) -> Vec<u8> {
    let plan = Plan::Templates(Templates::new(&args(mirror, extra_args), ROOT));
    let mut out = Vec::new();
    plan.next(&mut ringkeeper_wire::base::SplitMix64(1), &mut plan.new_conn_state(0), 1, &mut out);
    out
}

#[test]
fn a_multi_checks_the_target_after_the_one_that_it_sets() {
    let mirror = Mirror::start(None, 100, Fault::None).unwrap();
    let sent = first_request(&mirror, &["--workload", "multi", "--keys", "5"]);
    let encoded = |target: usize| {
        let mut out = Vec::new();
        wire::multi(
            &mut out,
            1,
            &plan::target_path(ROOT, (target + 1) % 5),
            &plan::target_path(ROOT, target),
            &plan::value(100),
        );
        out
    };
    assert!((0..5).any(|target| encoded(target) == sent));
}

#[test]
fn runs_on_prepared_targets_create_different_znodes() {
    let mirror = Mirror::start(None, 100, Fault::None).unwrap();
    let first = |extra_args: &[&str]| first_request(&mirror, &[&["--workload", "create"], extra_args].concat());
    assert_eq!(first(&[]), first(&[]));
    assert_ne!(first(&["--prepared", "--root", ROOT]), first(&[]));
}

#[test]
fn targets_are_created_in_multis_or_not_at_all() {
    let run = |fault, extra_args: &[&str]| {
        let mirror = Mirror::start(None, 100, fault).unwrap();
        run_whole(args(&mirror, &[&["--workload", "read", "--keys", "25", "--keep"], extra_args].concat()))
    };
    let in_multis = &["--keys-per-multi", "10", "--zipfian"];
    assert_eq!(run(Fault::None, in_multis), Ok(()));
    let message = run(Fault::FailedMulti(4), in_multis).unwrap_err();
    assert!(message.ends_with("k0000020 and the others of its multi: NoNode"), "{message}");
    // The first request of the preparation would fail with another message.
    let message = run(Fault::Error(1), &["--prepared", "--root", ROOT]).unwrap_err();
    assert_eq!(message, "4 requests were answered with an error");
}

#[test]
fn options_of_targets_are_refused_where_there_are_none() {
    let mirror = Mirror::start(None, 100, Fault::None).unwrap();
    for [flag, value] in [["--workload", "clickhouse-read"], ["--measure", "load-znodes"]] {
        assert!(run_whole(args(&mirror, &[flag, value, "--zipfian"])).unwrap_err().contains("--zipfian"));
    }
}

#[test]
fn a_connection_that_ends_before_the_reply_is_named_as_the_cause() {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let socket = std::net::TcpStream::connect(listener.local_addr().unwrap()).unwrap();
    let (server_side, _) = listener.accept().unwrap();
    server_side.shutdown(std::net::Shutdown::Write).unwrap();
    let opened = session::Opened {
        stream: ringkeeper_client::Stream::new(socket, None),
        timeout_ms: 30_000,
        ticket: Default::default(),
    };
    let outcome = session::Session::from_opened(opened).close();
    assert_eq!(outcome, Err("closeSession: the server closed the connection".into()));
}

#[test]
fn a_connection_that_is_closed_while_connecting_shows_the_limit() {
    let address = ([127, 0, 0, 1], 1).into();
    let server = endpoint::Endpoint { address, host: "localhost".into(), tls: None, login: None };
    // Linux's ECONNRESET, EPIPE and ECONNREFUSED.
    let is_at_limit = |code| server.connect_error(&std::io::Error::from_raw_os_error(code)).contains("maxClientCnxns");
    assert_eq!([104, 32, 111].map(is_at_limit), [true, true, false]);
}

#[test]
fn durations() {
    assert_eq!(parse_duration("250ms"), Ok(Duration::from_millis(250)));
    assert_eq!(parse_duration("3"), Ok(Duration::from_secs(3)));
    assert_eq!(parse_duration("2m"), Ok(Duration::from_secs(120)));
    assert!(parse_duration("fast").is_err());
    assert!(parse_duration("-1s").is_err());
}

fn run_whole(args: BenchCommand) -> Result<(), String> {
    run_command(args, drop)
}
