//! Keeps `/backup/transactions` from revealing old znode values that the operator wants hidden.
//!
//! The operator can limit the history by age (`ringkeeper.historyHours`), and exclude paths such as those of secrets
//! (`ringkeeper.historyForget`). The journal may still contain those values, and `/backup/transactions` serves the
//! journal to continuous backups.
//!
//! Hidden records cannot be omitted or blanked, because the backup's tree digest would then be wrong. So they are sent
//! only to a caller that received the preceding snapshot or transactions in the last ten minutes. That caller sees only
//! values written since its backup began. Any other caller must start with a new snapshot.
//!
//! Each member knows only its own callers. A backup that switches members therefore proves its position with the
//! checksum of its last transaction. A backup that has only a snapshot has no transaction yet. It asks the member
//! that sent the snapshot for the checksum of the last transaction that the snapshot includes.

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

const POSITIONS_MAX: usize = 64;
/// A position expires after this long without a request. It is enough to download and load a snapshot.
const POSITION_LIFETIME: Duration = Duration::from_secs(600);

/// A caller's address and identities, and the zxid up to which it has the data.
type BackupPosition = (IpAddr, Vec<Id>, Zxid);

#[derive(Default)]
pub struct Forgetting {
    /// The current history settings, which a reload updates.
    bounds: OnceLock<HistoryBounds>,
    /// Each position with the time when it was noted, newest first.
    positions: Mutex<VecDeque<(BackupPosition, Instant)>>,
}

/// The index of `caller` in the list, unless it has paused for too long.
fn position(positions: &VecDeque<(BackupPosition, Instant)>, caller: &BackupPosition) -> Option<usize> {
    positions.iter().position(|(it, since)| it == caller && since.elapsed() < POSITION_LIFETIME)
}

impl Control {
    fn backup_position(&self, request: &Parts, zxid: Zxid) -> BackupPosition {
        (Caller::of(request).address.ip(), self.identify(request).unwrap_or_default(), zxid)
    }

    /// Allows the caller to continue from `zxid`, once.
    pub(crate) fn remember_backup_position(&self, request: &Parts, zxid: Zxid) {
        let mut positions = locked(&self.forgetting.positions);
        positions.push_front((self.backup_position(request, zxid), Instant::now()));
        positions.truncate(POSITIONS_MAX);
    }

    /// Whether the caller has followed up to `zxid`.
    pub(crate) fn has_backup_position(&self, request: &Parts, zxid: Zxid) -> bool {
        let caller = self.backup_position(request, zxid);
        position(&locked(&self.forgetting.positions), &caller).is_some()
    }

    /// Like [`Control::has_backup_position`], but uses up the permission.
    pub(crate) fn take_backup_position(&self, request: &Parts, zxid: Zxid) -> bool {
        let (mut positions, caller) = (locked(&self.forgetting.positions), self.backup_position(request, zxid));
        position(&positions, &caller).and_then(|at| positions.remove(at)).is_some()
    }

    /// Makes reloads of the history settings take effect here. Without this call, the settings from startup apply.
    pub fn follow_history_bounds(&self, bounds: HistoryBounds) {
        self.forgetting.bounds.get_or_init(|| bounds);
    }

    pub fn history_bounds(&self) -> Bounds {
        self.forgetting.bounds.get().map_or_else(|| self.config.history.clone(), |it| locked(it).clone())
    }
}

/// Whether a backup that comes from another member may continue here. `answer` holds length-prefixed transactions.
///
/// `checksum` must match the first transaction, which shows that the backup already has it. The second transaction (or
/// the first, if there is no second) must be younger than `POSITION_LIFETIME`, so that an old checksum unlocks no old
/// values.
pub(crate) fn proves_position(answer: &[u8], checksum: u32, now: WallMs) -> bool {
    let mut reader = Reader::new(answer);
    let mut next = || reader.buffer().ok().flatten();
    let is_recent = |record| {
        txn::decode(record)
            .is_ok_and(|it| now.0.saturating_sub(it.header.time.0) < POSITION_LIFETIME.as_millis() as i64)
    };
    next().is_some_and(|first| crc32c::crc32c(first) == checksum && is_recent(next().unwrap_or(first)))
}

/// Whether any record in `answer` writes a value that the history hides: the history is off, the record is too old, or
/// its path is in `ringkeeper.historyForget`. A record that cannot be decoded counts as hidden.
pub(crate) fn reveals_hidden_values(answer: &[u8], bounds: &Bounds, now: WallMs) -> bool {
    let mut reader = Reader::new(answer);
    let is_hidden = |time, path: &str| !bounds.is_on() || time < bounds.horizon(now) || bounds.forgets(path);
    let is_harmless =
        |record| txn::decode(record).is_ok_and(|it| !writes_any(&it.txn, |path| is_hidden(it.header.time, path)));
    !std::iter::from_fn(|| reader.buffer().ok()?).all(is_harmless)
}
