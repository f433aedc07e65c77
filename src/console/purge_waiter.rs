//! Pauses a history query while a purge on a nearly full disk needs that disk.
//!
//! A query reads as fast as it can, so it could delay the purge until the journal has no space left.

use std::cell::Cell;
use std::time::{Duration, Instant};

use ringkeeper_history::answers::Known;
use ringkeeper_history::caveats::Caveat;
use tokio::runtime::Handle;

use crate::control::{CodedFailure, Machines};

/// How often a running query asks the replica about a purge.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

const PAUSE_NOTE: &str = "This query paused while the server deleted old files from a nearly full disk. That can cause a \
                          timeout, or make deleted files look damaged. Run the query again after the purge";

/// Created on the control thread, and used on the query's thread.
pub(super) struct PurgeWaiter {
    machines: Machines,
    runtime: Handle,
    next_poll: Cell<Instant>,
    has_paused: Cell<bool>,
}

impl PurgeWaiter {
    pub fn new(machines: &Machines) -> PurgeWaiter {
        PurgeWaiter {
            machines: machines.clone(),
            runtime: Handle::current(),
            next_poll: Cell::new(Instant::now()),
            has_paused: Cell::new(false),
        }
    }

    /// Wraps `is_over`, which a query polls between its reads, so that each call also waits for a purge. If a purge is
    /// already under way, this call waits too. The query then lists only the files that the purge has left.
    pub fn pausing(&self, is_over: impl Fn() -> bool) -> impl Fn() -> bool {
        self.wait(&is_over);
        move || {
            self.wait(&is_over);
            is_over()
        }
    }

    /// Names the purge in a result that it may have spoiled.
    pub fn explain<T: AsMut<Known>>(&self, mut found: Result<T, CodedFailure>) -> Result<T, CodedFailure> {
        if self.has_paused.get() {
            match &mut found {
                Ok(found) => note_pause_in_answer(found.as_mut()),
                Err(coded) => note_pause_in_failure(coded),
            }
        }
        found
    }

    fn wait(&self, is_over: &impl Fn() -> bool) {
        if Instant::now() < self.next_poll.get() {
            return;
        }
        let mut was_urgent = false;
        while !is_over() {
            let asked = self.machines.replica(|replica, _, _| replica.is_purge_urgent());
            let is_urgent = self.runtime.block_on(asked).unwrap_or(false);
            // Ask twice before resuming, because the deletions begin only a moment after the snapshot's check.
            if !std::mem::replace(&mut was_urgent, is_urgent) && !is_urgent {
                break;
            }
            self.has_paused.set(true);
            std::thread::sleep(POLL_INTERVAL);
        }
        self.next_poll.set(Instant::now() + POLL_INTERVAL);
    }
}

fn note_pause_in_answer(known: &mut Known) {
    if !known.gaps.is_empty() {
        known.caveats.push(Caveat::other(format!("{PAUSE_NOTE}.")));
    }
}

/// Timeouts and missing files are server errors. The original text stays last, because it ends with the RK code.
fn note_pause_in_failure(CodedFailure { failure, .. }: &mut CodedFailure) {
    if failure.status.is_server_error() {
        failure.error = format!("{PAUSE_NOTE}. The error was: {}", failure.error);
    }
}

#[cfg(test)]
mod tests {
    use axum::http::StatusCode;
    use ringkeeper_client::codes::Code;
    use ringkeeper_history::answers::Stretch;
    use ringkeeper_wire::base::Zxid;

    use super::*;
    use crate::control::Failure;

    #[test]
    fn only_an_answer_with_a_gap_names_the_purge() {
        let mut known = Known { from: None, caveats: Vec::new(), gaps: Vec::new() };
        note_pause_in_answer(&mut known);
        assert_eq!(known.caveats, []);
        known.gaps.push(Stretch { after: Zxid(1), through: Zxid(5) });
        note_pause_in_answer(&mut known);
        assert!(known.caveats[0].text.contains("nearly full disk"));
    }

    #[test]
    fn only_a_server_error_names_the_purge() {
        for (status, is_named) in [(503, true), (500, true), (403, false), (410, false)] {
            let mut coded = Failure::new(StatusCode::from_u16(status).unwrap(), "why [RK2133]").with_code(Code::Other);
            note_pause_in_failure(&mut coded);
            assert_eq!(coded.failure.error.contains("nearly full disk"), is_named, "{status}");
            assert!(coded.failure.error.ends_with("why [RK2133]"));
        }
    }
}
