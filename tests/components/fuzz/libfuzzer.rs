//! The program of `tests/soak/fuzz.sh`, whose `main` is libFuzzer's. It is an example and no test, because for a test cargo
//! would also build the server with the hooks for coverage, and without libFuzzer they cannot be linked.

#![cfg_attr(fuzzing, no_main, allow(dead_code))]

#[cfg(fuzzing)]
#[path = "main.rs"]
mod fuzz;

#[cfg(not(fuzzing))]
fn main() -> Result<(), &'static str> {
    Err("tests/soak/fuzz.sh builds and runs this")
}
