//! Reads a data directory: rebuilds the state, checks the epoch files, and reads journal records for lagging learners.
//! `lost_quorum.rs` plans `ringkeeper recover`.
//!
//! This module only reads, at startup or beside a running server, and keeps no state.

mod commits;
mod epochs;
mod lost_quorum;
mod media;
mod old_purges;
mod prefetch;
mod proof;
mod range;
mod rebuild;

pub(super) use commits::CommitsOnDisk;

pub(crate) use epochs::check_epochs;
pub use epochs::{CheckedEpochs, EpochError, Epochs, REPAIR};
pub use lost_quorum::{BackupFacts, NewEnsemble, NoRecovery, Survivor, plan_recovery};
pub use media::{BootError, BootMedia, NoMedia};
pub(super) use old_purges::may_lack_overlap_segment;
pub use old_purges::{OldPurge, check_old_purge};
pub(super) use proof::{EpochDamage, highest_known_epochs};
pub use proof::{verify_epochs, verify_journal};
pub(super) use range::put_committed;
pub use range::{JournalRange, RangeEffect, RangeNews, RangeOrder};
pub use rebuild::{Inventory, Rebuilt, ReloadOrder, ReloadResult, State, rebuild, reload, tree_rules};
