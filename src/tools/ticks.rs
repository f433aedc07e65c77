//! Repeats a small job on a second thread while a command works.

use std::sync::mpsc::{RecvTimeoutError, channel};
use std::time::Duration;

/// Runs `work`, and calls `tick` after each `interval` until it returns.
pub(crate) fn with_ticks<T>(interval: Duration, tick: &mut (dyn FnMut() + Send), work: impl FnOnce() -> T) -> T {
    let (mut work, mut result) = (Some(work), None);
    run(interval, tick, &mut || result = work.take().map(|work| work()));
    result.expect("the work has run")
}

/// This is not generic, so that the code for a thread is compiled once, and not for each caller.
fn run(interval: Duration, tick: &mut (dyn FnMut() + Send), work: &mut dyn FnMut()) {
    std::thread::scope(|scope| {
        // The sender is dropped when `work` returns, which ends the thread's loop.
        let (_working, ended) = channel::<()>();
        scope.spawn(move || {
            while ended.recv_timeout(interval) == Err(RecvTimeoutError::Timeout) {
                tick();
            }
        });
        work();
    });
}
