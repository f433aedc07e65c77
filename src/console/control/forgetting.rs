//! Keeps what the history hides, by path or by age, out of `/backup/transactions`.
//!
//! A record cannot be left out or blanked, because digests chain them. So only a caller that follows gets such records: it
//! has just had the state before them, and sees each value as it is written. Any other caller must take a new snapshot.
//! A caller that comes from another member shows the checksum of the last record that it got there. If it has only a
//! snapshot, it is told that checksum, but never the record.

use std::collections::VecDeque;
use std::net::IpAddr;
use std::sync::{Mutex, OnceLock};
use std::time::{Duration, Instant};

use axum::http::request::Parts;
use ringkeeper_history::{Bounds, writes_any};
use ringkeeper_wire::base::{Id, WallMs, Zxid};
use ringkeeper_wire::codec::{Reader, txn};

use super::{Caller, Control};
use crate::{HistoryBounds, locked};

const FOLLOWERS_MAX: usize = 64;
/// Long enough to download and load a snapshot.
const PAUSE_MAX: Duration = Duration::from_secs(600);

/// A caller, and the state that it has.
type Follower = (IpAddr, Vec<Id>, Zxid);

#[derive(Default)]
pub(crate) struct Forgetting {
    bounds: OnceLock<HistoryBounds>,
    followers: Mutex<VecDeque<(Follower, Instant)>>,
}

/// Where `caller` is noted, unless it has paused for too long.
fn position(followers: &VecDeque<(Follower, Instant)>, caller: &Follower) -> Option<usize> {
    followers.iter().position(|(it, since)| it == caller && since.elapsed() < PAUSE_MAX)
}

impl Control {
    fn follower(&self, request: &Parts, zxid: Zxid) -> Follower {
        (Caller::of(request).address.ip(), self.identify(request).unwrap_or_default(), zxid)
    }

    /// The caller may go on from `zxid`, once.
    pub(super) fn note_follower(&self, request: &Parts, zxid: Zxid) {
        let mut followers = locked(&self.forgetting.followers);
        followers.push_front((self.follower(request, zxid), Instant::now()));
        followers.truncate(FOLLOWERS_MAX);
    }

    /// Whether the caller has followed up to `zxid`.
    pub(super) fn is_follower(&self, request: &Parts, zxid: Zxid) -> bool {
        let caller = self.follower(request, zxid);
        position(&locked(&self.forgetting.followers), &caller).is_some()
    }

    /// As [`Control::is_follower`], for a caller that goes on from there.
    pub(super) fn take_follower(&self, request: &Parts, zxid: Zxid) -> bool {
        let (mut followers, caller) = (locked(&self.forgetting.followers), self.follower(request, zxid));
        position(&followers, &caller).and_then(|at| followers.remove(at)).is_some()
    }

    /// Without this call, the bounds stay as they were at the start.
    pub fn follow_history_bounds(&self, bounds: HistoryBounds) {
        self.forgetting.bounds.get_or_init(|| bounds);
    }

    pub(crate) fn history_bounds(&self) -> Bounds {
        self.forgetting.bounds.get().map_or_else(|| self.config.server.history.clone(), |it| locked(it).clone())
    }
}

/// Whether the caller has the answer's first record, and has not missed the second for long.
pub(super) fn continues(answer: &[u8], checksum: u32, now: WallMs) -> bool {
    let mut reader = Reader::new(answer);
    let mut next = || reader.buffer().ok().flatten();
    let is_recent = |record| {
        txn::decode(record).is_ok_and(|it| now.0.saturating_sub(it.header.time.0) < PAUSE_MAX.as_millis() as i64)
    };
    next().is_some_and(|first| crc32c::crc32c(first) == checksum && is_recent(next().unwrap_or(first)))
}

pub(super) fn shows_forgotten(answer: &[u8], bounds: &Bounds, now: WallMs) -> bool {
    let mut reader = Reader::new(answer);
    let is_hidden = |time, path: &str| !bounds.is_on() || time < bounds.horizon(now) || bounds.forgets(path);
    let is_harmless =
        |record| txn::decode(record).is_ok_and(|it| !writes_any(&it.txn, |path| is_hidden(it.header.time, path)));
    !std::iter::from_fn(|| reader.buffer().ok()?).all(is_harmless)
}
