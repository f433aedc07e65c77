//! `ringkeeper backup restore --data-dir`: writes a backup into an empty data directory, without a running server.
//!
//! The members that are prepared from the same backup form a new ensemble. It gets a new identity.
//!
//! New zxids should be higher than all zxids of the old ensemble, but a backup does not show how far that ensemble got.
//! So the first leader takes its epoch from the clock: the number of seconds since the start of 2026.

use std::path::Path;

use ringkeeper_config::{Config, Request};
use ringkeeper_convert::files;
use ringkeeper_machines::replica::{RestoreLimits, State, prepared_zxid, restored_epoch};
use ringkeeper_server::Label;
use ringkeeper_state::journal::SegmentId;
use ringkeeper_state::mail::Changes;
use ringkeeper_state::snapshot::SnapshotHead;
use ringkeeper_sys::{clock, layout};
use ringkeeper_wire::base::{SessionId, SplitMix64, WallMs, Xid, Zxid, path};
use ringkeeper_wire::codec::identity::{EnsembleId, Identity};
use ringkeeper_wire::codec::txn::{Txn, TxnHeader};

use super::contents::Contents;
use super::{print_stderr, print_stdout, with_path};
use crate::error::Outcome;
use crate::operate::disk::{Disk, Format};
use crate::operate::records::utc;
use crate::operate::refound::{chown_to_server, lock};
use crate::service::start_advice;

pub(super) fn run(config_or_dir: &Path, load: impl FnOnce() -> Outcome<Contents>, is_dry_run: bool) -> Outcome {
    let is_config = config_or_dir.is_file() || config_or_dir.extension().is_some_and(|it| it == "cfg");
    let config =
        is_config.then(|| Config::inspect(&Request::file(config_or_dir))).transpose().map_err(|it| it.to_string())?;
    let (data_dir, log_dir) =
        config.as_ref().map_or((config_or_dir, config_or_dir), |it| (&it.journal.data_dir, &it.journal.data_log_dir));
    // Reject a swapped dataDir and dataLogDir, and a path to the `ringkeeper` or `version-2` subdirectory.
    layout::check_roles(data_dir, log_dir)?;
    layout::refuse_inner_folder(data_dir, "--data-dir")?;
    let disk = Disk { format: Format::Ringkeeper, data_dir: data_dir.into(), log_dir: log_dir.into() };
    check_empty(&disk)?;
    let contents = load()?;
    check_fit(&contents, data_dir, config.as_ref())?;
    let what = format!("{} with {contents}, from {}", data_dir.display(), contents.ensemble);
    warn_of_epoch(&contents);
    let identity = new_identity(&contents);
    let mut state = first_state(contents)?;
    if is_dry_run {
        print_stdout(&format!("Would prepare {what}."));
        return Ok(());
    }
    // No journal exists yet, so the fields that refer to one are 0.
    let head = SnapshotHead {
        zxid: state.zxid,
        wall: clock::now().wall,
        digest: state.tree.digest(),
        max_session: SessionId::NONE,
        floor: SegmentId(0),
        journal: 0,
        epoch: 0,
    };
    let _lock = lock(&disk)?;
    check_empty(&disk)?;
    // This file would let the member start without the other voters. One that predates the restore does not mean that.
    disk.dirs().take_initialize()?;
    // Write the identity before the snapshot. After a crash in between, data without an identity could otherwise win an
    // election in any ensemble, and overwrite that ensemble's data. `disowned: 0` means that the data contains no
    // outdated member list.
    let label = Label { identity: Some(identity), is_member: true, disowned: 0 };
    disk.dirs().write_label(&label).map_err(with_path(data_dir))?;
    if let Err(error) =
        ringkeeper_convert::write_snapshot(&data_dir.join(files::OURS), &head, &mut state, &mut print_stderr)
    {
        // Remove the label again, so that a second attempt finds an empty directory.
        if layout::Contents::of(&data_dir.join(files::OURS)).is_empty() {
            let _ = disk.dirs().forget_label();
        }
        return Err(error.to_string().into());
    }
    chown_to_server(&disk)?;
    // The epoch will be the clock's second at the first start. Wait one second, so that it cannot equal the epoch of a
    // restore that was started just before.
    std::thread::sleep(std::time::Duration::from_secs(1));
    print_stdout(&format!(
        "Prepared {what}.\nThe prepared members are a new ensemble, with the identity {}, and do not join members of \
         the old one.\nBefore starting any member, prepare every voter from the same backup and moment. The \
         ensemble serves once all voters are running. {}",
        identity.id,
        start_advice(config_or_dir, data_dir, log_dir)
    ));
    Ok(())
}

/// Warns of side effects when a restore derives its new epoch from the clock.
pub(super) fn warn_of_epoch(contents: &Contents) {
    let now = clock::now().wall;
    for warning in epoch_warnings(contents.zxid, contents.last_write().unwrap_or(now), now) {
        print_stderr(&format!("warning: {warning}"));
    }
}

fn epoch_warnings(backup: Zxid, last_write: WallMs, now: WallMs) -> Vec<String> {
    const CLOCK_SKEW_MAX_MS: i64 = 60_000;
    let mut warnings = Vec::new();
    if restored_epoch(backup, now.max(last_write)).begin().0 >= 1 << 53 {
        warnings.push(
            "zxids will exceed 2^53 from now on. A program that stores zxids as doubles, as JavaScript does, will \
             round different fencing tokens to the same value."
                .to_owned(),
        );
    }
    if now.0.saturating_add(CLOCK_SKEW_MAX_MS) < last_write.0 {
        warnings.push(format!(
            "this host's clock says {}, which is earlier than the backup's last write at {}. Check the members' \
             clocks, because new zxids are derived from the clock. The new zxids are always higher than the backup's. \
             But if the clock is wrong, they may repeat the zxids of an earlier restore.",
            utc(now),
            utc(last_write)
        ));
    }
    warnings
}

/// Derives the new ensemble identity. The same backup state must give the same result on every host and in every
/// release.
fn new_identity(Contents { ensemble, zxid, tree, .. }: &Contents) -> Identity {
    let old = ensemble.identity.as_deref().and_then(|id| u64::from_str_radix(id, 16).ok()).unwrap_or(0);
    let mixed =
        [old, zxid.0 as u64, tree.digest() as u64].into_iter().fold(0, |all, part| SplitMix64(all ^ part).next_u64());
    // `is_agreed` makes the identity final, so that no leader replaces it.
    Identity { id: EnsembleId::from_random(mixed), is_agreed: true }
}

fn check_empty(disk: &Disk) -> Result<(), String> {
    let mut directories =
        [&disk.data_dir, &disk.log_dir].into_iter().flat_map(|it| [it.join(files::OURS), it.join(files::APACHE)]);
    match directories
        .find(|directory| !layout::Contents::of(directory).is_empty() || directory.join("identity").exists())
    {
        Some(used) => Err(with_path(&used)(
            "a server has used this directory; stop the server and move the directory away, or restore without --data-dir",
        )),
        None => Ok(()),
    }
}

fn check_fit(contents: &Contents, data_dir: &Path, config: Option<&Config>) -> Result<(), String> {
    let data_dir = std::path::absolute(data_dir).map_err(with_path(data_dir))?;
    let volume = data_dir.ancestors().find_map(|it| rustix::fs::statvfs(it).ok()).filter(|it| it.f_blocks > 0);
    let limits = RestoreLimits {
        tree_bytes: config.map(|it| it.znode.tree_memory_bytes).filter(|it| *it > 0).unwrap_or(u64::MAX),
        // A server keeps one lookup table of the tree for writes, and one for each thread that serves clients. Assume
        // the minimum.
        indexes: 2,
        disk_bytes: volume.map_or(u64::MAX, |it| it.f_bavail.saturating_mul(it.f_frsize)),
    };
    limits.check_memory(contents.tree.weight(limits.indexes)).and(limits.check_disk(contents.bytes()))
}

/// Builds the initial state, deterministically. Clears the member list in `/zookeeper/config`, so that zoo.cfg applies.
fn first_state(Contents { tree, zxid, .. }: Contents) -> Result<State, String> {
    let mut state = State::of_backup(tree, zxid)?;
    let header = TxnHeader { session: SessionId::NONE, cxid: Xid(0), zxid: Zxid::ZERO, time: WallMs(0) };
    let no_members = Txn::Reconfig { path: path::CONFIG.into(), data: Some(Vec::new().into()), version: -1 };
    // This fails only on a tree from before ZooKeeper 3.5, which names no members.
    let _ = state.tree.apply(&header, &no_members, &mut Changes::new());
    // This special zxid makes the first leader derive a new epoch from its clock.
    state.zxid = prepared_zxid(state.zxid);
    Ok(state)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_clock_before_the_backup_is_named_and_the_epoch_still_rises() {
        const DAY_MS: i64 = 86_400_000;
        let last_write = WallMs(1_800_000_000_000);
        for backup in [Zxid::begin_of(7), restored_epoch(Zxid::ZERO, last_write).begin()] {
            for early_ms in [0, DAY_MS, 1000 * DAY_MS] {
                let now = WallMs(last_write.0 - early_ms);
                let warnings = epoch_warnings(backup, last_write, now).concat();
                assert_eq!(warnings.contains("earlier than the backup's last write"), early_ms > 0, "{warnings}");
                assert!(restored_epoch(backup, now).begin() > backup);
            }
        }
    }
}
