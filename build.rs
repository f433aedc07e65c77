//! Tells the version text (srvr, envi, mntr) which commit this is built from, and of what date.
//!
//! Reproducible: the date is the commit's, not the clock's. Packagers who build without the repository set
//! RINGKEEPER_COMMIT and RINGKEEPER_DATE; without both, "unknown" is said. Builds for tests say it too: they would
//! be compiled anew after every commit otherwise.
//!
//! It also lists the pages of the manual, which the binary carries.

use std::env;
use std::fs;
use std::path::Path;
use std::process::Command;

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    println!("cargo::rerun-if-env-changed=RINGKEEPER_COMMIT");
    println!("cargo::rerun-if-env-changed=RINGKEEPER_DATE");
    // A copy of the sources within somebody else's repository has no commit of its own.
    let ours = git(&["rev-parse", "--show-toplevel"]).is_some_and(|top| env::var("CARGO_MANIFEST_DIR") == Ok(top));
    // Cargo says "release" for `checked`, too. Only the folder tells them apart.
    let for_tests = env::var("OUT_DIR").is_ok_and(|out| out.contains("/checked/build/"));
    let tell = ours && !for_tests && env::var("PROFILE").is_ok_and(|profile| profile == "release");
    // The log of HEAD changes with every commit, checkout and merge, whatever branch it is on.
    if tell
        && let Some(log) = git(&["rev-parse", "--git-path", "logs/HEAD"])
        && Path::new(&log).exists()
    {
        println!("cargo::rerun-if-changed={log}");
    }
    let fact = |variable: &str, format: &str| {
        let given = env::var(variable).ok().filter(|value| !value.is_empty());
        let value =
            given.or_else(|| git(&["log", "-1", "--date=format-local:%Y-%m-%d %H:%M UTC", format]).filter(|_| tell));
        println!("cargo::rustc-env={variable}={}", value.unwrap_or_else(|| "unknown".to_owned()));
    };
    fact("RINGKEEPER_COMMIT", "--format=%H");
    fact("RINGKEEPER_DATE", "--format=%cd");
    println!("cargo::rerun-if-changed=deploy/manual");
    list_pages("deploy/manual", "pages.rs");
    list_pages("deploy/manual/codes", "codes.rs");
    list_pages("deploy/manual/alerts", "alerts.rs");
}

/// Writes an array with the name and the text of each Markdown file in `folder`.
fn list_pages(folder: &str, file: &str) {
    let entries = fs::read_dir(folder).expect("the manual is part of the sources");
    let mut names: Vec<String> =
        entries.filter_map(|entry| Some(entry.ok()?.file_name().to_str()?.strip_suffix(".md")?.to_owned())).collect();
    names.sort();
    let row = |name| format!(r#"("{name}", include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/{folder}/{name}.md")))"#);
    let rows: Vec<String> = names.iter().map(row).collect();
    let out = env::var_os("OUT_DIR").expect("cargo sets it");
    fs::write(Path::new(&out).join(file), format!("[{}]", rows.join(",\n"))).expect("cargo's folder can be written");
}

/// What git prints, if it is there and this is a repository.
fn git(arguments: &[&str]) -> Option<String> {
    let output = Command::new("git").args(arguments).env("TZ", "UTC").output().ok()?;
    let text = String::from_utf8(output.stdout).ok()?.trim().to_owned();
    (output.status.success() && !text.is_empty()).then_some(text)
}
