//! Lets a unit test report that this machine lacks a feature that the test needs.

use std::io::{self, Write};

/// Reports the running test as skipped. libtest has no such result and captures `eprintln!`, so this writes directly to
/// standard error. Continuous integration fails on these lines.
pub(crate) fn skip(reason: &str) {
    let line = format!("\nSKIPPED: {}: {reason}\n", std::thread::current().name().unwrap_or("a test"));
    io::stderr().write_all(line.as_bytes()).expect("stderr takes a line");
}
