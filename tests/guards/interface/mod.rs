//! The names and exit codes of the last release are still there: commands, flags, settings, routes, words and metrics.
//!
//! A failure here means that a script or a dashboard written for that release would break. Bring back what it names. If users gain
//! from the break, delete the row and put the upgrade step into the release notes. `record.py` replaces the lists at a release.

mod commands;
mod exit_codes;
mod help;
mod json_errors;
mod served;
mod settings;
mod status_fields;
#[path = "../../blackbox/support/mod.rs"]
mod support;

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use self::support::TIMEOUT;

/// The rows of a list. Cells that a row lacks are empty.
fn recorded<const CELLS: usize>(list: &str) -> Vec<[String; CELLS]> {
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("tests/guards/interface/v0_8_0/{list}.tsv"));
    let row = |line: &str| {
        let mut cells = line.split('\t');
        std::array::from_fn(|_| cells.next().unwrap_or("").to_owned())
    };
    let rows: Vec<_> = fs::read_to_string(file).unwrap().lines().map(row).collect();
    assert!(!rows.is_empty(), "the list of {list} is empty");
    rows
}

/// The binary, without the variables of whoever runs the tests.
fn ringkeeper() -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_ringkeeper"));
    command.env_clear().env("PATH", "/usr/bin:/bin");
    command
}

/// The exit code of a command, and all that it has printed.
fn outcome(command: &mut Command) -> (Option<i32>, String) {
    let output = command.output().expect("the binary starts");
    (output.status.code(), String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned())
}

#[track_caller]
fn assert_kept(broken: &[String]) {
    assert!(broken.is_empty(), "the last release had what this build lacks:\n{}", broken.join("\n"));
}

/// The same for what a server shows only after a while.
#[track_caller]
fn assert_kept_soon(mut broken: impl FnMut() -> Vec<String>) {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        let found = broken();
        if found.is_empty() || Instant::now() > deadline {
            return assert_kept(&found);
        }
        std::thread::sleep(Duration::from_millis(100));
    }
}
