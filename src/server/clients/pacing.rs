//! Limits how fast a shard admits new connections during a connection storm.
//!
//! A reconnecting client sets its watches and reads its data. If a core serves too many such clients at once, all of
//! them time out before any is done. When many clients give up, pacing starts and admits only a few at a time.

use ringkeeper_wire::base::Instant;

/// Pacing starts when this many clients disconnect with unfinished work within a second. It lasts for `PACED_MS`.
const ABANDONED_PER_SECOND_MAX: usize = 32;
const PACED_MS: u64 = 8_000;
/// The number of *slots*: at most this many newly admitted clients may have pending work.
const BUSY_MAX: usize = 32;
/// A new client counts as busy for this long, until its first requests can arrive. After `TRACKED_MS` it is no longer
/// tracked.
const ASSUMED_BUSY_MS: u64 = 10;
const TRACKED_MS: u64 = 1_000;
/// At least one client is admitted in each such interval, so that an address that holds all slots cannot block the
/// others.
const ADMISSION_GAP_MS_MAX: u64 = 50;
/// Above this many tracked clients, the oldest idle clients are forgotten.
const TRACKED_MAX: usize = 256;

pub(super) struct Pacing<Client> {
    /// How many clients have disconnected with unfinished work since `window_start`.
    abandoned_count: usize,
    window_start: Instant,
    /// When pacing ends. `None` while it is off.
    active_until: Option<Instant>,
    /// Recently admitted clients and their times of admission, oldest first.
    recently_admitted: Vec<(Client, Instant)>,
}

impl<Client: Copy> Pacing<Client> {
    pub(super) fn new() -> Self {
        Pacing {
            abandoned_count: 0,
            window_start: Instant::default(),
            active_until: None,
            recently_admitted: Vec::new(),
        }
    }

    pub(super) fn is_on(&self) -> bool {
        self.active_until.is_some()
    }

    pub(super) fn on_abandoned_work(&mut self) {
        self.abandoned_count += 1;
    }

    pub(super) fn on_tick(&mut self, now: Instant) {
        self.active_until.take_if(|active_until| *active_until <= now);
        if self.abandoned_count >= ABANDONED_PER_SECOND_MAX {
            self.active_until = Some(now.plus_ms(PACED_MS));
        }
        if now.millis_since(self.window_start) >= 1_000 {
            (self.abandoned_count, self.window_start) = (0, now);
        }
    }

    pub(super) fn on_admitted(&mut self, client: Client, now: Instant) {
        if self.is_on() {
            self.recently_admitted.push((client, now));
        }
    }

    /// How many clients may be admitted now. Unlimited while pacing is off.
    pub(super) fn free_slots(&mut self, now: Instant, mut has_work: impl FnMut(Client) -> bool) -> usize {
        let (mut busy_count, mut excess_count) = (0, self.recently_admitted.len().saturating_sub(TRACKED_MAX));
        // Count the busy clients and keep them. An idle client may become busy again, so it is kept too, unless it is
        // too old or the list is too long.
        self.recently_admitted.retain(|(client, since)| {
            let age_ms = now.millis_since(*since);
            let is_busy = age_ms < ASSUMED_BUSY_MS || age_ms < TRACKED_MS && has_work(*client);
            (busy_count, excess_count) = (busy_count + usize::from(is_busy), excess_count.saturating_sub(1));
            is_busy || age_ms < TRACKED_MS && excess_count == 0
        });
        let is_due =
            self.recently_admitted.last().is_none_or(|(_, since)| now.millis_since(*since) >= ADMISSION_GAP_MS_MAX);
        if self.is_on() { BUSY_MAX.saturating_sub(busy_count).max(is_due.into()) } else { usize::MAX }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_wasted_work_starts_the_pacing_and_it_ends_by_itself() {
        let (mut pacing, at) = (Pacing::new(), |ms| Instant::default().plus_ms(ms));
        (0..100).for_each(|client| pacing.on_admitted(client, at(0)));
        assert_eq!(pacing.free_slots(at(0), |_| true), usize::MAX);
        (0..ABANDONED_PER_SECOND_MAX).for_each(|_| pacing.on_abandoned_work());
        pacing.on_tick(at(1_000));
        (0..30).for_each(|client| pacing.on_admitted(client, at(1_000)));
        assert_eq!([1_005, 1_500, 2_000].map(|ms| pacing.free_slots(at(ms), |client| client < 12)), [2, 20, 32]);
        pacing.on_tick(at(1_000 + PACED_MS));
        assert!(!pacing.is_on());
    }
}
