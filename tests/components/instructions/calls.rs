//! Runs this program under callgrind and reads what it counted.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use super::meter;

const CACHES: [&str; 4] = ["--cache-sim=yes", "--I1=32768,8,64", "--D1=32768,8,64", "--LL=1048576,16,64"];

pub(crate) fn simulates_caches() -> bool {
    std::env::var_os("RINGKEEPER_MISSES").is_some()
}

/// What one operation takes.
pub(crate) struct Count {
    pub name: String,
    pub instructions: f64,
    /// Of data, in the last-level cache.
    pub misses: f64,
}

/// The operations, in the order in which they were first counted.
///
/// Errors: valgrind is missing, or did not do what is expected of it.
pub(crate) fn count_with_callgrind() -> Result<Vec<Count>, String> {
    let this = std::env::current_exe().map_err(|error| format!("this program does not find itself: {error}"))?;
    let profile = PathBuf::from(env!("CARGO_TARGET_TMPDIR")).join("callgrind.out");
    let output = Command::new("valgrind")
        .args(["--tool=callgrind", "--collect-atstart=no", "--combine-dumps=yes"])
        .args(CACHES.iter().filter(|_| simulates_caches()))
        .arg(format!("--toggle-collect={}", meter::SYMBOL))
        .arg(format!("--dump-after={}", meter::SYMBOL))
        .arg(format!("--callgrind-out-file={}", profile.display()))
        .arg(&this)
        .env(meter::ENVIRONMENT.0, meter::ENVIRONMENT.1)
        .output()
        .map_err(|error| format!("valgrind cannot be run: {error}; install it (apt-get install valgrind)"))?;
    if !output.status.success() {
        return Err(format!("the counted run failed, {}:\n{}", output.status, String::from_utf8_lossy(&output.stderr)));
    }
    let text = fs::read_to_string(&profile).map_err(|error| format!("cannot read {}: {error}", profile.display()))?;
    let totals = totals(&text)?;
    let told = String::from_utf8_lossy(&output.stdout);
    let calls: Vec<(&str, f64)> = told.lines().filter_map(call).collect();
    // The last part is what was counted after the last call: nothing.
    if totals.len() != calls.len() + 1 || totals.last() != Some(&(0.0, 0.0)) {
        return Err(format!(
            "{} calls of {} and {} parts in {}: callgrind did not see every call begin and end",
            calls.len(),
            meter::SYMBOL,
            totals.len(),
            profile.display()
        ));
    }
    let mut counts: Vec<Count> = Vec::new();
    for (name, _) in &calls {
        if counts.iter().all(|known| known.name != *name) {
            let parts = calls.iter().zip(&totals).filter(|((other, _), _)| other == name);
            let (operations, instructions, misses) =
                parts.fold((0.0, 0.0, 0.0), |sum, (call, total)| (sum.0 + call.1, sum.1 + total.0, sum.2 + total.1));
            counts.push(Count {
                name: name.to_string(),
                instructions: instructions / operations,
                misses: misses / operations,
            });
        }
    }
    Ok(counts)
}

fn call(line: &str) -> Option<(&str, f64)> {
    let (name, operations) = line.split_once('\t')?;
    Some((name, operations.parse().ok()?))
}

/// Instructions and misses of each part, in order.
fn totals(profile: &str) -> Result<Vec<(f64, f64)>, String> {
    let total = |line: &str| {
        // Ir Dr Dw I1mr D1mr D1mw ILmr DLmr DLmw, without zeros at the end.
        let events: Vec<f64> = line.split_whitespace().map(|count| count.parse().ok()).collect::<Option<_>>()?;
        Some((*events.first()?, events.iter().skip(7).sum()))
    };
    let lines = profile.lines().filter_map(|line| line.strip_prefix("totals: "));
    lines.map(|line| total(line).ok_or_else(|| format!("not a total of callgrind's: {line:?}"))).collect()
}
