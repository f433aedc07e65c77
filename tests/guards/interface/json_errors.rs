//! With `--json`, every command reports a failure as JSON of one shape.

use std::collections::BTreeSet;
use std::fs;

use serde_json::Value;

use super::support::{free_port, scratch};
use super::{recorded, ringkeeper};

/// The exit code, the error's code, the command and its arguments. No server runs.
const FAILURES: &[(i32, &str, &str, &str)] = &[
    (1, "RK1505", "health", "none"),
    (1, "RK6030", "ok-to-stop", "--trust-store none"),
    (1, "RK7011", "backup verify", "none"),
    (2, "RK8002", "shell", "ls / --trust-store none"),
    (2, "RK8002", "history", "/a --since banana"),
    (9, "RK2132", "history", "/a --data-dir none"),
    (2, "RK8002", "undo", "/a --trust-store none"),
    (1, "RK6030", "member list", "--trust-store none"),
    (1, "RK6001", "inspect", "none"),
    (1, "RK6011", "slow", ""),
    (2, "RK6040", "status", "--trust-store none"),
    (1, "RK4031", "end-session", "0x1"),
    (2, "RK6060", "access refusals", "--trust-store none"),
    (1, "RK1401", "bench", "--keeper-bench none"),
];
/// These print the object on standard output, and the text on standard error.
const ANSWERS: [&str; 3] = ["health", "ok-to-stop", "backup verify"];

fn assert_fails_with(exit_code: i32, code: &str, command: &str, arguments: &str) {
    let (folder, closed) = (scratch("interface-json"), format!("127.0.0.1:{}", free_port()));
    let line = format!("{command} {arguments} --json");
    let mut program = ringkeeper();
    program.args(line.split_whitespace()).current_dir(&folder);
    let done = program.env("RINGKEEPER_SERVER", &closed).env("RINGKEEPER_ADMIN", &closed).output().unwrap();
    fs::remove_dir_all(folder).unwrap();
    let [stdout, stderr] = [done.stdout, done.stderr].map(|it| String::from_utf8(it).unwrap());
    let is_answer = ANSWERS.contains(&command);
    let object: Value = serde_json::from_str(if is_answer { &stdout } else { &stderr })
        .unwrap_or_else(|_| panic!("{line}: {stdout:?}, {stderr:?}"));
    assert_eq!((done.status.code(), object["code"].as_str()), (Some(exit_code), Some(code)), "{line}: {object}");
    let error = object["error"].as_str().unwrap();
    assert!(!error.contains("[RK"), "{line}: {error}");
    let keys = BTreeSet::from_iter(object.as_object().unwrap().keys().map(String::as_str).filter(|key| *key != "hint"));
    assert_eq!(keys, BTreeSet::from(["code", "error", "ok"]), "{line}");
    match is_answer {
        true => assert_eq!(stderr, format!("ringkeeper: {error} [{code}]\n")),
        false => assert_eq!(stdout, "", "{line}"),
    }
}

#[test]
fn every_command_with_json_reports_its_failures_in_json() {
    let commands = BTreeSet::from_iter(FAILURES.iter().map(|it| it.2));
    for [command, flag] in recorded("commands") {
        assert!(flag != "--json" || command.starts_with("shell") || commands.contains(&*command), "{command}");
    }
    for (exit_code, code, command, arguments) in FAILURES {
        assert_fails_with(*exit_code, code, command, arguments);
    }
    for command in commands {
        assert_fails_with(2, "RK1007", command, "--nonsense");
    }
    assert_fails_with(2, "RK6050", "status", "--profile none");
}
