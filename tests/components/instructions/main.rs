//! Instructions per operation, counted by valgrind, which no other process on the machine can disturb.
//!
//! `tests/run instructions` builds it as a release is built. It runs itself a second time under callgrind, prints a table and
//! compares it with `expected.txt`. What takes more than [`TOLERANCE`] and [`SLACK`] above what is recorded there fails, if the same compiler, C
//! library and valgrind counted then and now. The last line of a good run is for machines: `instructions: N passed, 0 failed; all within T %`.
//!
//! | variable | meaning |
//! |---|---|
//! | `RINGKEEPER_RECORD` | writes what is counted to `expected.txt`, to be committed |
//! | `RINGKEEPER_MISSES` | also shows the misses of a simulated cache of 1 MiB, which these trees exceed as large ones exceed real caches |
//!
//! A count depends on the compiler and a little on the C library; `expected.txt` says which ones it is of. An incremental
//! build (CARGO_INCREMENTAL=1) divides the code otherwise and takes about a tenth more.

mod calls;
mod expected;
mod grown;
mod hop;
mod members;
mod meter;
mod parts;
mod reads;
mod rig;
mod watches;
#[path = "../../blackbox/support/wire.rs"]
mod wire;
mod writes;

use std::process::ExitCode;

use calls::Count;
use expected::Recorded;
use ringkeeper_sys::recycler::Recycler;

/// How much more than recorded an operation may take: above what the compiler makes of the same code when something elsewhere in the
/// crate changes (4 % was seen), and well above what a tree of another shape or a stack at another address makes, a hundredth.
const TOLERANCE: f64 = 0.05;
/// The same in instructions, for what has few.
const SLACK: f64 = 50.0;

/// As in the binary.
#[global_allocator]
static ALLOCATOR: Recycler = Recycler;

fn main() -> ExitCode {
    if meter::is_counted() {
        reads::count();
        writes::count();
        watches::count();
        parts::count();
        hop::count();
        grown::count();
        members::count();
        return ExitCode::SUCCESS;
    }
    match judge() {
        Ok(verdict) => {
            println!("{verdict}");
            ExitCode::SUCCESS
        }
        Err(why) => {
            eprintln!("{why}");
            ExitCode::FAILURE
        }
    }
}

/// Counts, shows the table, and compares.
///
/// Errors: what went wrong, or which operations take more than they did, and what to do.
fn judge() -> Result<String, String> {
    let counts = calls::count_with_callgrind()?;
    if std::env::var_os("RINGKEEPER_RECORD").is_some() {
        expected::record(&counts)?;
    }
    let recorded = Recorded::read()?;
    let (mut slower, mut faster) = (Vec::new(), 0);
    println!("{:<58}{:>13}{:>13}{:>9}{:>14}", "instructions per operation", "counted", "recorded", "", "cache misses");
    for Count { name, instructions: counted, misses } in &counts {
        let expected = recorded.of(name)?;
        let more = counted / expected - 1.0;
        let misses = if calls::simulates_caches() { format!("{misses:.1}") } else { "-".into() };
        println!("{name:<58}{counted:>13.1}{expected:>13.1}{:>+8.1}%{misses:>14}", more * 100.0);
        if counted - expected > SLACK.max(TOLERANCE * expected) {
            slower.push(format!("  {name}: {counted:.1} instead of {expected:.1}, {:+.1} %", more * 100.0));
        }
        faster += usize::from(more < -TOLERANCE);
    }
    recorded.has_no_other(&counts)?;
    let percent = TOLERANCE * 100.0;
    if !recorded.is_of_these_tools() {
        println!("SKIPPED: instructions: other tools have counted than were recorded. {}", recorded.origin());
        return Ok(format!("instructions: 0 passed, 0 failed, {} skipped", counts.len()));
    }
    if !slower.is_empty() {
        return Err(format!(
            "{} of {} operations take over {percent} % more instructions than recorded:\n{}\n{}\nMake them cheaper; or, if \
             the price is meant, record it and say why in the commit: RINGKEEPER_RECORD=1 tests/run instructions",
            slower.len(),
            counts.len(),
            slower.join("\n"),
            recorded.origin()
        ));
    }
    if faster > 0 {
        println!(
            "{faster} operations got cheaper by over {percent} %: keep that with RINGKEEPER_RECORD=1 tests/run instructions"
        );
    }
    Ok(format!("instructions: {} passed, 0 failed; all within {percent} %", counts.len()))
}
