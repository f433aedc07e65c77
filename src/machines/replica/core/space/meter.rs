//! Measures the free disk space, and infers quotas that the file system does not report.
//!
//! ```text
//!   fresh --(interval, deletion, new file)--> requested --(the driver takes it)--> measuring --(result)--> fresh
//! ```
//!
//! A request during a measurement makes that result out of date, so another measurement follows.

use ringkeeper_wire::base::Instant;

use ringkeeper_state::room::{DATA, JOURNAL, Room, RoomOrder};

/// How long an inferred quota is assumed to hold. The operator may have raised it since.
const QUOTA_VALID_MS: u64 = 600_000;

#[derive(Default)]
pub(crate) struct Meter {
    /// The last result. `None` with a driver that measures nothing.
    last: Option<Room>,
    measured_at: Instant,
    request: Option<RoomOrder>,
    is_measuring: bool,
    /// Indexed by `DATA` and `JOURNAL`.
    quotas: [Quota; 2],
}

/// An inferred quota: writes fail for lack of space although the file system reports free space.
#[derive(Clone, Copy, Default)]
struct Quota {
    /// The length of a file that could not be written since the last measurement.
    failed: Option<u64>,
    /// When a write last failed despite enough measured space. A single failure does not prove a quota, because another
    /// program may have freed space before the measurement.
    suspected_at: Option<Instant>,
    /// The inferred limit on the total size of this server's files, and when it was inferred.
    limit: Option<(u64, Instant)>,
}

impl Meter {
    pub(super) fn last(&self) -> Option<Room> {
        self.last
    }

    /// The last result, with the free space reduced to what the inferred quotas allow.
    pub(super) fn last_within_quotas(&self) -> Option<Room> {
        let mut room = self.last?;
        for (quota, volume) in self.quotas.iter().zip(&mut room.volumes) {
            volume.free = quota.limit.map_or(volume.free, |(bytes, _)| volume.free.min(bytes - volume.own));
        }
        Some(room)
    }

    /// Whether the last result reflects all deletions.
    pub(super) fn is_fresh(&self) -> bool {
        !self.is_measuring && !self.is_requested()
    }

    pub(super) fn is_requested(&self) -> bool {
        self.request.is_some()
    }

    /// Requests a measurement. The caller can set flags in the returned order, to have the driver delete files first.
    pub(crate) fn request(&mut self) -> &mut RoomOrder {
        self.request.get_or_insert_default()
    }

    pub(super) fn request_if_older_than(&mut self, ms: u64, now: Instant) {
        if !self.is_measuring && now.millis_since(self.measured_at) >= ms {
            self.request();
        }
    }

    /// Returns the pending request for the driver, unless a measurement is in progress.
    pub(crate) fn take_request(&mut self) -> Option<RoomOrder> {
        let request = self.request.take_if(|_| !self.is_measuring)?;
        self.is_measuring = true;
        Some(request)
    }

    /// Stores a result, and updates the inferred quotas. `volume.own` is the size of this server's files.
    pub(super) fn on_measured(&mut self, room: Room, now: Instant) {
        (self.last, self.is_measuring, self.measured_at) = (Some(room), false, now);
        for (quota, volume) in self.quotas.iter_mut().zip(room.volumes) {
            let is_recent = |since| now.millis_since(since) < QUOTA_VALID_MS;
            quota.limit = quota.limit.filter(|(bytes, since)| volume.own <= *bytes && is_recent(*since));
            let Some(bytes) = quota.failed.take() else { continue };
            // The write failed although more than twice its length is free. Two such failures imply a quota.
            let is_unexplained = volume.holds(2 * bytes + 1);
            if is_unexplained && quota.suspected_at.is_some_and(is_recent) {
                quota.limit = Some((volume.own + bytes, now));
            }
            quota.suspected_at = is_unexplained.then_some(now);
        }
    }

    /// Records that a file of `bytes` did not fit on `volume`. If both directories share a file system, both are
    /// affected.
    pub(super) fn on_write_failed(&mut self, volume: usize, bytes: u64) {
        for index in [DATA, JOURNAL] {
            if index == volume || self.last.is_some_and(|room| room.is_shared) {
                self.quotas[index].failed = Some(bytes);
            }
        }
    }

    /// Whether a file did not fit on this volume since the last measurement.
    pub(super) fn has_write_failed(&self, volume: usize) -> bool {
        self.quotas[volume].failed.is_some()
    }

    pub(super) fn suspects_quota(&self) -> bool {
        self.quotas.iter().any(|quota| quota.suspected_at.is_some())
    }
}
