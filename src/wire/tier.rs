//! The two tiers of the Rust tests.
//!
//! Plain `cargo test` is the first tier. `cargo test -- --include-ignored` is the second. It adds the exhaustive and long
//! tests, which are marked `#[ignore]`, and tries more generated cases.

pub fn is_second() -> bool {
    std::env::args().any(|argument| argument == "--include-ignored" || argument == "--ignored")
}

/// How many generated cases a test tries: `full` in the second tier, and a tenth of it in the first.
pub fn cases(full: u64) -> u64 {
    if is_second() { full } else { full.div_ceil(10) }
}

/// As [`cases`], for a test whose seeds `RINGKEEPER_SEEDS` can multiply.
pub fn seeds(full: u64) -> u64 {
    std::env::var("RINGKEEPER_SEEDS").map_or(cases(full), |count| count.parse().expect("a number of seeds"))
}
