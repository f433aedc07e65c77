//! Slows listings of the history while a purge on a nearly full disk needs that disk.
//!
//! A query reads as fast as it can, so it could delay the purge until the journal has no space left. Queries that
//! recover data are never slowed, because they may need the files that the purge is about to delete.

use std::cell::Cell;
use std::sync::Mutex;
use std::time::{Duration, Instant};

use ringkeeper_history::answers::Known;
use ringkeeper_history::caveats::Caveat;
use tokio::runtime::Handle;

use ringkeeper_http::{Failure, Machines};

/// How often a running query asks the replica about a purge.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// During a purge, listings may run for one second in this many.
const SLOWDOWN: u32 = 4;
/// How long listings run at full speed first, so that an occasional short one does not wait.
const BURST: Duration = Duration::from_secs(3);
/// The most time that is charged at once. It bounds each wait, also if the query was blocked by a slow client.
const CHARGE_MAX: Duration = Duration::from_secs(3);

const PURGE_REMARK: &str = "The server was purging a nearly full disk during this query. A purge can cause a timeout, \
                          and the files that it deletes can look damaged. Another member or a backup may still have \
                          the deleted part of the history";

/// All listings share one budget, so that many short ones cannot take more of the disk than one long one.
static BUDGET: Mutex<Budget> = Mutex::new(Budget { full_at: None });

/// A token bucket for the running time of queries.
struct Budget {
    /// When the bucket will be full again. `None` until the first charge.
    full_at: Option<Instant>,
}

impl Budget {
    /// Records that a query ran for `ran` until `now`. Returns how long the query must wait before it continues.
    fn charge(&mut self, ran: Duration, now: Instant) -> Duration {
        let ran = ran.min(CHARGE_MAX);
        let started_at = now - ran;
        let full_at = self.full_at.map_or(started_at, |full_at| full_at.max(started_at)) + ran * SLOWDOWN;
        self.full_at = Some(full_at);
        // The bucket also refills during the burst, so its size is less than `BURST * SLOWDOWN`.
        full_at.saturating_duration_since(now + BURST * (SLOWDOWN - 1))
    }
}

/// What a query is for.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Purpose {
    /// It lists changes, and yields to a purge.
    Listing,
    /// It reads a past state or prepares an undo. It neither waits nor uses up the budget.
    Recovery,
}

/// The throttle of one query. It is created on the control thread, and used on the query's thread.
pub(super) struct PurgeThrottle {
    machines: Machines,
    runtime: Handle,
    purpose: Purpose,
    /// When the query last continued after a poll. `None` until its first poll.
    running_since: Cell<Option<Instant>>,
    has_seen_purge: Cell<bool>,
}

impl PurgeThrottle {
    pub(crate) fn new(machines: &Machines, purpose: Purpose) -> PurgeThrottle {
        PurgeThrottle {
            machines: machines.clone(),
            runtime: Handle::current(),
            purpose,
            running_since: Cell::new(None),
            has_seen_purge: Cell::new(false),
        }
    }

    /// Wraps `is_over`, which a query calls between its reads, so that a call also waits if the budget is used up.
    pub(crate) fn wrap(&self, is_over: impl Fn() -> bool) -> impl Fn() -> bool {
        move || {
            if self.running_since.get().is_none_or(|since| since.elapsed() >= POLL_INTERVAL) {
                self.poll(&is_over);
            }
            is_over()
        }
    }

    /// Charges the query's last reads. If the query has seen a purge, mentions that in an error or incomplete answer.
    pub(crate) fn finish<T: AsMut<Known>>(&self, mut found: Result<T, Failure>) -> Result<T, Failure> {
        if self.has_seen_purge.get() {
            self.charge();
            match &mut found {
                Ok(found) => note_purge_in_answer(found.as_mut()),
                Err(coded) => note_purge_in_failure(coded),
            }
        }
        found
    }

    fn poll(&self, is_over: &impl Fn() -> bool) {
        if self.is_purge_urgent() {
            self.has_seen_purge.set(true);
            let resume_at = self.charge();
            while Instant::now() < resume_at && !is_over() && self.is_purge_urgent() {
                std::thread::sleep(POLL_INTERVAL);
            }
        }
        self.running_since.set(Some(Instant::now()));
    }

    /// Charges the time since the last poll. Returns when the query may continue.
    fn charge(&self) -> Instant {
        let now = Instant::now();
        if self.purpose == Purpose::Recovery {
            return now;
        }
        let ran = self.running_since.get().map_or(Duration::ZERO, |since| now - since);
        now + BUDGET.lock().expect("no holder panics").charge(ran, now)
    }

    fn is_purge_urgent(&self) -> bool {
        self.runtime.block_on(self.machines.replica(|replica, _, _| replica.is_purge_urgent())).unwrap_or(false)
    }
}

fn note_purge_in_answer(known: &mut Known) {
    if !known.gaps.is_empty() {
        known.caveats.push(Caveat::other(format!("{PURGE_REMARK}.")));
    }
}

/// Mentions the purge in a server error, such as a timeout or a missing file. The original text stays last, because it
/// ends with the RK code.
fn note_purge_in_failure(failure: &mut Failure) {
    if failure.status.is_server_error() {
        failure.error = format!("{PURGE_REMARK}. The error was: {}", failure.error);
    }
}

#[cfg(test)]
mod tests {
    use axum::http::StatusCode;
    use ringkeeper_history::answers::ZxidSpan;
    use ringkeeper_wire::base::Zxid;

    use super::*;
    use ringkeeper_http::Failure;

    /// Runs queries one after another for `duration`. Each reads for `step`. Returns their total reading time.
    fn reading_time(budget: &mut Budget, start: Instant, duration: Duration, step: Duration) -> Duration {
        let (mut now, mut total) = (start, Duration::ZERO);
        while now < start + duration {
            total += step;
            now += step;
            now += budget.charge(step, now);
        }
        total
    }

    #[test]
    fn queries_run_at_full_speed_for_three_seconds_and_then_for_a_quarter_of_the_time() {
        for step_ms in [1, 100, 1000] {
            let (start, step) = (Instant::now(), Duration::from_millis(step_ms));
            let budget = &mut Budget { full_at: None };
            let mut read = |from, seconds| {
                reading_time(budget, start + Duration::from_secs(from), Duration::from_secs(seconds), step).as_secs()
            };
            assert_eq!(read(0, 3), 3, "{step_ms}");
            assert_eq!(read(3, 100), 25, "{step_ms}");
            // A long idle time restores the three seconds, and no more.
            assert_eq!(read(1000, 103), 28, "{step_ms}");
        }
    }

    #[test]
    fn a_query_that_was_blocked_by_its_client_delays_others_only_briefly() {
        let (budget, blocked) = (&mut Budget { full_at: None }, Duration::from_secs(600));
        let now = Instant::now() + blocked;
        assert_eq!(budget.charge(blocked, now), Duration::ZERO);
        assert_eq!(budget.charge(Duration::ZERO, now), Duration::ZERO);
    }

    #[test]
    fn only_an_answer_with_a_gap_names_the_purge() {
        let mut known = Known { from: None, caveats: Vec::new(), gaps: Vec::new() };
        note_purge_in_answer(&mut known);
        assert_eq!(known.caveats, []);
        known.gaps.push(ZxidSpan { after: Zxid(1), through: Zxid(5) });
        note_purge_in_answer(&mut known);
        assert!(known.caveats[0].text.contains("nearly full disk"));
    }

    #[test]
    fn only_a_server_error_names_the_purge() {
        for (status, is_named) in [(503, true), (500, true), (403, false), (410, false)] {
            let mut failure = Failure::new(StatusCode::from_u16(status).unwrap(), "why [RK2133]");
            note_purge_in_failure(&mut failure);
            assert_eq!(failure.error.contains("nearly full disk"), is_named, "{status}");
            assert!(failure.error.ends_with("why [RK2133]"));
        }
    }
}
