//! Tests of the saved format, the options, the output files and the plot. No test here depends on a measured time.

use std::fs;
use std::os::unix::fs::PermissionsExt;

use clap::Parser;
use serde_json::json;

use super::plot::{Curve, Point};
use super::rounds::{Figure, Figures, Percentiles, Reports, alternating};
use super::*;
use crate::mirror::{Fault, Mirror};
use crate::run_command;

/// Written by `bench --connections 8 --rounds 5 --save` of the first release with this format. Never edit it.
const FORMAT_1: &str = include_str!("samples/format-1.json");

#[derive(Parser)]
struct Cli {
    #[command(flatten)]
    bench: BenchCommand,
}

fn parse(words: &str) -> Result<BenchCommand, String> {
    let words = ["bench", "--quiet"].into_iter().chain(words.split_whitespace());
    Cli::try_parse_from(words).map(|cli| cli.bench).map_err(|error| error.to_string())
}

fn identity_of(words: &str) -> identity::Identity {
    let mut args = parse(words).unwrap();
    args.duration = Some(args.compare.round_duration(&args));
    identity::of(&Run { mix: args.read_mix().unwrap(), args, login: None, round: 0 }).unwrap()
}

#[test]
fn the_first_format_is_still_read_and_matches_its_command() {
    let saved = Saved::parse(FORMAT_1).unwrap();
    let written: serde_json::Value = serde_json::from_str(FORMAT_1).unwrap();
    assert_eq!((saved.rounds.len(), json!(saved.rounds)), (5, written["rounds"].clone()));
    assert_eq!(saved.check_load(&identity_of("--connections 8")), Ok(()));
    assert_eq!(Saved::parse(&saved.to_text()).unwrap().rounds, saved.rounds);
}

#[test]
fn a_damaged_or_later_file_is_refused_with_its_cause() {
    let changed = |pointer: &str, new: serde_json::Value| {
        let mut value: serde_json::Value = serde_json::from_str(FORMAT_1).unwrap();
        *value.pointer_mut(pointer).unwrap() = new;
        value.to_string()
    };
    for (text, cause) in [
        (FORMAT_1[..FORMAT_1.len() / 2].to_owned(), "EOF while parsing"),
        (r#"{"ops_per_s": 1000}"#.into(), "no valid `format`"),
        (r#"{"format": 2, "rounds": "other"}"#.into(), "has format 2"),
        (changed("/rounds", json!([])), "fewer than two rounds"),
        (changed("/rounds/2/p99_us", json!(0)), "round 3 has an impossible figure"),
        (changed("/rounds/2/p99_us", json!("fast")), "invalid type"),
    ] {
        let message = Saved::parse(&text).unwrap_err();
        assert!(message.contains(cause), "{message}");
    }
}

#[test]
fn each_option_that_shapes_the_load_is_named_and_no_other() {
    let differences = |then, now| identity::differences(&identity_of(then), &identity_of(now)).join("; ");
    assert_eq!(differences("", "--read-ratio 2.5"), "--read-ratio was 10, and is now 2.5");
    assert_eq!(differences("--zipfian", ""), "--zipfian was set, and is now unset");
    let options = "--workload=write --connections=3 --outstanding=2 --threads=2 --duration=2s --rate=5 --keys=5 \
        --value-bytes=5 --linearizable --extension=try-remove --beside=big-list --application=lock";
    for option in options.split(' ') {
        let flag = option.split('=').next().unwrap();
        assert!(differences("", option).contains(&format!("{flag} was")), "{option}");
    }
    assert!(differences("--application lock", "--application lock --scale 2").contains("--scale was 1, and is now 2"));
    assert_eq!(differences("", "-s other:1 --rounds 4 --warmup 9s --cpu 0 --root /a --keep --children 4 -k 1"), "");
    assert_eq!(differences("--application tables", "--application tables -k 16"), "");
}

#[test]
fn a_baseline_supplies_each_option_that_the_command_line_lacks() {
    let adopted = |words: &str, load: &identity::Identity| {
        let mut args = parse(words).unwrap();
        identity::adopt(&mut args, load).unwrap();
        identity::of(&Run { mix: args.read_mix().unwrap(), args, login: None, round: 0 }).unwrap()
    };
    for words in [
        "-c 3 -k 2 --threads 2 --duration 2s --rate 5.5 --keys 5 --value-bytes 0 --read-ratio 2.5 --zipfian --linearizable",
        "--workload list --children 7 --extension children-page --beside big-list",
        "--application tables --scale 2 -c 9",
        "--workload clickhouse-prod-mix",
    ] {
        assert_eq!(adopted("", &identity_of(words)), identity_of(words), "{words}");
    }
    let load = identity_of("--read-ratio 3 --keys 5");
    assert_eq!(identity::differences(&load, &adopted("--read-ratio 10", &load)), ["--read-ratio was 3, and is now 10"]);
}

#[test]
fn a_late_generator_spoils_the_figures_that_it_makes_up() {
    let late = |mean: f64, p99: f64| {
        let part = |p50: f64| json!({ "p50_us": p50, "p99_us": 10.0 * p50, "mean_us": 2.0 * p50 });
        let report = json!({
            "seconds": 1, "ops_per_s": 100, "is_mixed": true, "all": part(100.0), "reads": part(100.0), "writes": part(1e4),
            "generator_delay_us": mean, "generator_delay": { "p50_us": 1, "p99_us": p99 },
        });
        doubts::late_figures(&[Figures::of(&report); 2], &Reports(vec![Some(report)]))
    };
    assert_eq!([late(2.0, 9.0), late(9.0, 900.0)], [vec![], vec![Figure::P99, Figure::ReadsP99]]);
    assert_eq!(late(150.0, 900.0), Figure::ALL);
}

#[test]
fn a_keeper_bench_file_is_known_by_its_requests() {
    let folder = tempfile::tempdir().unwrap();
    let identity = |name: &str, comment: &str, weight: u32| {
        let (file, path) = (folder.path().join(name), "path: /a");
        let requests = format!("    get:\n      {path}\n      weight: {weight}\n    list:\n      {path}\n");
        fs::write(&file, format!("# {comment}\ngenerator:\n  requests:\n{requests}")).unwrap();
        identity_of(&format!("--keeper-bench {}", file.display()))
    };
    assert_eq!(identity("a.yaml", "one", 2), identity("b.yaml", "two", 2));
    assert_ne!(identity("a.yaml", "one", 2), identity("a.yaml", "one", 3));
}

#[test]
fn options_that_do_not_fit_together_are_refused_before_any_connection() {
    for (words, named) in [
        ("--against b:1 --baseline f", "--baseline"),
        ("--against b:1 --measure watchers", "--measure"),
        ("--save f --server-pid 1", "--server-pid"),
        ("--sweep --save f", "--save"),
        ("--sweep --rate 5", "--rate"),
        ("--sweep --application lock", "--application"),
        ("--plot f", "--sweep"),
        ("--plot f --rate 5", "--sweep"),
        ("--plot f --measure watchers", "--measure"),
        ("--noise 3", "--against"),
        ("--noise 3 --measure watchers", "--measure"),
        ("--against b:1 --noise NaN", "0 to 100"),
        ("--against b:1 --rounds 1", "at least 2"),
        ("--against b:port", "--against: `b:port`"),
        ("--sweep --plot f.PNG", "only SVG"),
        ("--save f -n a -n b", "more --name"),
        ("--compare f g --save h", "--save"),
        ("--against b:1 --application cleanup --root /a --prepared", "--prepared"),
        ("--save /", "not a regular file"),
        ("--baseline /", "cannot read the baseline"),
    ] {
        // This server cannot even be resolved, so a command that gets that far has another error.
        let message = parse(&format!("-s none {words}")).and_then(|args| run_command(args, drop)).unwrap_err();
        assert!(message.contains(named), "{words}: {message}");
    }
}

#[test]
fn a_sweep_has_few_rounds_unless_they_are_given() {
    let rounds = |words| parse(words).unwrap().rounds;
    assert_eq!(["--sweep", "--sweep --rounds 21", "--save f"].map(rounds), [3, 21, 21]);
}

#[test]
fn an_error_names_its_side_and_leaves_the_old_file() {
    let [good, bad] = [Fault::None, Fault::Error(1)].map(|fault| Mirror::start(None, 100, fault).unwrap());
    let (folder, bad) = (tempfile::tempdir().unwrap(), bad.address());
    let file = folder.path().join("run.json");
    fs::write(&file, "old").unwrap();
    let words = format!("-s {} --against {bad} -c 2 --keys 5 --warmup 0 --save {}", good.address(), file.display());
    let message = parse(&words).and_then(|args| run_command(args, drop)).unwrap_err();
    assert!(message.starts_with(&format!("{bad}: create")), "{message}");
    assert_eq!((fs::read_to_string(file).unwrap().as_str(), fs::read_dir(&folder).unwrap().count()), ("old", 1));
}

#[test]
fn a_destination_keeps_links_and_modes_and_refuses_what_is_no_file() {
    let folder = tempfile::tempdir().unwrap();
    let [file, link, pipe] = ["file", "link", "pipe"].map(|name| folder.path().join(name));
    fs::write(&file, "old").unwrap();
    fs::set_permissions(&file, fs::Permissions::from_mode(0o640)).unwrap();
    std::os::unix::fs::symlink(&file, &link).unwrap();
    Destination::check(&link).unwrap().write("new").unwrap();
    assert_eq!((fs::read_to_string(&file).unwrap().as_str(), link.is_symlink()), ("new", true));
    assert_eq!(fs::metadata(&file).unwrap().permissions().mode() & 0o777, 0o640);
    rustix::fs::mkfifoat(rustix::fs::CWD, &pipe, rustix::fs::Mode::RWXU).unwrap();
    for name in ["pipe", "", "absent/", "absent/file", "file/below"] {
        assert!(Destination::check(&folder.path().join(name)).is_err(), "{name}");
    }
    assert_eq!(fs::read_dir(&folder).unwrap().count(), 3);
}

#[test]
fn a_measurement_survives_the_loss_of_its_directory() {
    let folder = tempfile::tempdir().unwrap();
    let destination = Destination::check(&folder.path().join("run.json")).unwrap();
    drop(folder);
    let message = destination.write("figures").unwrap_err();
    assert!(message.ends_with("its contents follow\nfigures"), "{message}");
}

#[test]
fn the_order_of_rounds_is_balanced() {
    assert_eq!(Vec::from_iter(alternating(3, 2)), [(1, 0), (1, 1), (2, 1), (2, 0), (3, 0), (3, 1)]);
}

#[test]
fn a_round_without_a_reply_counts_as_very_slow() {
    let figures = Figures::of(&json!({ "seconds": 0.5, "ops_per_s": 0.0, "all": { "count": 0 } }));
    assert_eq!(figures, Figures::pooled(2.0, Percentiles { p50_us: 5e5, p99_us: 5e5 }));
}

#[test]
fn a_rising_speed_prolongs_the_warm_up_and_is_warned_of() {
    let speeds = |gain: f64| Vec::from_iter((0..21).map(|at| (1000.0 + f64::from(at % 3) * 10.0) * gain.powi(at)));
    assert!(warm_up::has_settled(&speeds(1.0)) && !warm_up::has_settled(&speeds(1.0)[..3]));
    assert!(!warm_up::has_settled(&speeds(1.01)));
    let warning = |gain, is_open_loop| {
        let round = |speed| match is_open_loop {
            true => Figures::pooled(1000.0, Percentiles { p50_us: 1e6 / speed, p99_us: 1.0 }),
            false => Figures::pooled(speed, Percentiles { p50_us: 1.0, p99_us: 1.0 }),
        };
        warm_up::trend_warning("a:1", &Vec::from_iter(speeds(gain).into_iter().map(round)), is_open_loop)
    };
    for is_open_loop in [false, true] {
        assert!(warning(1.02, is_open_loop).unwrap().starts_with("a:1 was still getting faster"));
        assert_eq!([warning(1.0, is_open_loop), warning(0.98, is_open_loop)], [None, None]);
    }
}

#[test]
fn the_faster_servers_get_the_slower_ones_rates_and_then_their_own() {
    let shares = &[0.1, 0.5, 0.95][..];
    let rates = steps::rates(20.4, &[(1234.0, shares), (10_000.0, shares)]);
    assert_eq!(rates, [(20.0, 0), (120.0, 0), (620.0, 0), (1200.0, 0), (5000.0, 1), (9500.0, 1)]);
    assert_eq!(steps::rates(0.06, &[(3.0, shares)]), [(1.0, 0), (2.0, 0), (3.0, 0)]);
}

#[test]
fn an_overload_and_a_limiting_generator_are_told_apart() {
    let reports = |unsent: u32, delay: f64, cpu: f64| {
        let all = json!({ "p50_us": 250, "mean_us": 300 });
        let report =
            json!({ "seconds": 2, "unsent": unsent, "all": all, "generator_delay_us": delay, "generator_cpu": cpu });
        Reports(vec![None, Some(report)])
    };
    let (overloaded, late) = (reports(21, 5.0, 0.5), reports(20, 150.0, 0.99));
    assert_eq!([&overloaded, &late].map(|it| steps::is_held(it, 1000.0)), [Some(false), Some(true)]);
    let slow = |unsent| Reports(vec![Some(json!({ "seconds": 2, "unsent": unsent, "all": { "p50_us": 400_000 } }))]);
    assert_eq!(
        [0, 1].map(|unsent| steps::is_held(&slow(unsent), 1000.0)),
        [Some(true), Some(false)],
        "distance is no overload"
    );
    assert_eq!([&overloaded, &late].map(Reports::has_late_generator), [false, true]);
    assert_eq!([1, 2].map(|threads| late.has_busy_generator(threads)), [true, false]);
}

#[test]
fn a_plot_has_a_panel_for_each_kind_of_request_and_escapes_names() {
    let point = |rate, held| Point { rate, held, p50_us: [None, Some(200.0)], p99_us: [None, Some(900.0)] };
    let curves = [Curve { name: "<a>".into(), points: vec![point(100.0, true), point(5000.0, false)] }];
    let svg = plot::svg("this & that", &curves).unwrap();
    assert!(svg.contains(">writes<") && !svg.contains(">reads<") && !svg.contains("NaN"), "{svg}");
    assert!(svg.contains("<title>this &amp; that<") && svg.contains(">&lt;a&gt;<"), "{svg}");
    // Two for each point, and one in the legend.
    assert_eq!(svg.matches("<circle").count(), 5);
    assert!(plot::svg("", &[]).is_err());
}
