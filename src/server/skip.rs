//! For unit tests that need what a machine may lack.

use std::io::{self, Write};

/// Says that the running test cannot check what it is for. libtest has no such verdict and captures `eprintln!`, so
/// this writes to the stream itself; these lines fail continuous integration.
pub fn skip(reason: &str) {
    let line = format!("\nSKIPPED: {}: {reason}\n", std::thread::current().name().unwrap_or("a test"));
    io::stderr().write_all(line.as_bytes()).expect("stderr takes a line");
}
