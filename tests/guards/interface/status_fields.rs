//! The manual lists exactly the fields that `status --json` prints.

use std::collections::BTreeSet;

use serde_json::Value;

use super::ringkeeper;
use super::support::free_port;

const PAGE: &str = include_str!("../../../deploy/manual/status.md");

/// The names in the first column of the table that has this title.
fn documented(title: &str) -> BTreeSet<&'static str> {
    let rows = PAGE.lines().skip_while(|line| !line.starts_with(&format!("| {title} |"))).skip(2);
    let first_cells = rows.map_while(|row| row.split('|').nth(1));
    first_cells.flat_map(|cell| cell.split('`').skip(1).step_by(2)).collect()
}

#[test]
fn the_manual_has_every_field_of_status() {
    // Unknown values are `null`, so a server that is down gives all fields, and also a finding.
    let closed = format!("127.0.0.1:{}", free_port());
    let output = ringkeeper().args(["status", "--json", "--server", &closed, "--admin", &closed]).output().unwrap();
    let status: Value = serde_json::from_slice(&output.stdout).unwrap();
    for (title, object) in [
        ("field", &status),
        ("field of a member", &status["members"][0]),
        ("field of a finding", &status["findings"][0]),
    ] {
        let printed = BTreeSet::from_iter(object.as_object().expect(title).keys().map(String::as_str));
        assert_eq!(documented(title), printed, "{title}");
    }
}
