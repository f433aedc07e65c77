//! Ends a benchmark run early, so that it still reports what it has measured and deletes its znodes.

use std::sync::atomic::{AtomicBool, Ordering};

/// The error of a step that was cut short before it had a result.
pub const INTERRUPTED: &str = "interrupted";

static IS_REQUESTED: AtomicBool = AtomicBool::new(false);

pub fn request() {
    IS_REQUESTED.store(true, Ordering::Relaxed);
}

#[inline]
pub(crate) fn is_requested() -> bool {
    IS_REQUESTED.load(Ordering::Relaxed)
}

pub(crate) fn check() -> Result<(), String> {
    if is_requested() { Err(INTERRUPTED.into()) } else { Ok(()) }
}
