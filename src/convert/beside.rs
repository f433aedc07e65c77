//! Decides whether Apache ZooKeeper's files in a data directory are leftovers, or hold writes that ringkeeper's files
//! lack.
//!
//! Once the files are known to be leftovers, their last zxid is saved in the file `ringkeeper/apache-zxid`. They
//! then count as leftovers until Apache writes again, whatever happens to ringkeeper's data. Without that file, the
//! two transaction logs are compared.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::{fs, io};

use ringkeeper_machines::replica::{BootMedia, Inventory, rebuild};
use ringkeeper_sys::durable;
use ringkeeper_sys::layout::{APACHE, Contents, OURS};
use ringkeeper_wire::base::{Epoch, Zxid};

use super::{ConvertError, each_apache_transaction, files, tree_rules};

const ZXID_FILE: &str = "apache-zxid";

/// How Apache's files relate to ringkeeper's. The zxid is the last in Apache's files, except that [`Beside::Older`]
/// holds the saved zxid if that is higher.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Beside {
    /// There are no files of Apache.
    Nothing,
    /// Only Apache's files hold data.
    Alone(Zxid),
    /// Apache's files are leftovers.
    Older(Zxid),
    /// Apache's files have writes that ringkeeper's lack.
    Newer(Zxid),
    /// ringkeeper's data cannot be read, so it is used neither for clients nor in an election.
    Unknown,
}

struct LastApacheTxn {
    zxid: Zxid,
    /// When Apache logged this transaction, in Unix milliseconds. There are two sources: the log file's modification
    /// time, and the timestamp in the transaction. Copying the file makes the first too late, and a wrong clock on the
    /// leader can make the second too late. So the earlier time is used. `None` if `zxid` comes from a file name.
    logged_at_ms: Option<i64>,
}

/// Compares Apache's files (in `version-2`) with ringkeeper's files (in `ringkeeper`).
///
/// File names, file times and the saved zxid usually decide. If they do not, ringkeeper's journal is replayed through
/// `media`. Without `media`, the result in that case is [`Beside::Unknown`].
pub fn compare_histories(data_dir: &Path, data_log_dir: &Path, media: Option<&dyn BootMedia>) -> Beside {
    compare(data_dir, data_log_dir, data_log_dir, media)
}

/// As [`compare_histories`], for an Apache whose `dataLogDir` may differ from ringkeeper's.
pub(super) fn compare(
    data_dir: &Path,
    data_log_dir: &Path,
    apache_log_dir: &Path,
    media: Option<&dyn BootMedia>,
) -> Beside {
    let Some(apache_last) = LastApacheTxn::find(data_dir, apache_log_dir) else { return Beside::Nothing };
    let dirs = [data_dir.join(OURS), data_log_dir.join(OURS)];
    let Ok(snapshots) = files::numbered(&dirs[0], "snapshot") else { return Beside::Unknown };
    let has_journal = Contents::of(&dirs[1]).journal;
    // This is slow, so it is the last resort.
    let replay_own_journal = || {
        let media = media?;
        Some(rebuild(media, &Inventory::take(media).ok()?, tree_rules(), None, 1, |_, _| {}).ok()?.state.zxid)
    };
    // ringkeeper's data reaches at least this zxid.
    let own_zxid_min = match snapshots.iter().rfind(|(_, path)| path.extension().is_none_or(|end| end != "damaged")) {
        Some((zxid, _)) => Zxid(*zxid),
        None if !has_journal => return Beside::Alone(apache_last.zxid),
        None => match replay_own_journal() {
            Some(Zxid::ZERO) => return Beside::Alone(apache_last.zxid),
            Some(last) => last,
            None => return Beside::Unknown,
        },
    };
    let saved_zxid = read_saved_zxid(data_dir);
    // Apache has written nothing since its last zxid was saved.
    if saved_zxid == Some(apache_last.zxid) {
        return Beside::Older(apache_last.zxid);
    }
    // Both servers may have continued from the same state, so the higher zxid does not show which data is newer. Check
    // whether Apache wrote after the zxid was saved, or after ringkeeper's last write.
    if apache_last.logged_at_ms.is_some_and(|at| {
        saved_zxid.is_some_and(|saved_zxid| saved_zxid < apache_last.zxid) || at > own_last_write_ms(&dirs)
    }) {
        return Beside::Newer(apache_last.zxid);
    }
    let epoch = fs::read_to_string(dirs[0].join("currentEpoch")).ok().and_then(|text| text.trim().parse().ok());
    // Apache's files are leftovers in each of these cases:
    // - They end before the saved zxid.
    // - ringkeeper's data reaches their last zxid.
    // - ringkeeper has joined a later epoch. That epoch's leader has kept or discarded Apache's last transactions.
    if let Some(saved_zxid) = saved_zxid.filter(|saved_zxid| *saved_zxid > apache_last.zxid) {
        return Beside::Older(saved_zxid);
    } else if own_zxid_min >= apache_last.zxid || epoch.map(Epoch) > Some(Epoch::of(apache_last.zxid)) {
        return Beside::Older(apache_last.zxid);
    }
    // ringkeeper's snapshot is older than Apache's data, but its journal may reach further.
    match if has_journal { replay_own_journal() } else { Some(own_zxid_min) } {
        Some(last) if last >= apache_last.zxid => Beside::Older(apache_last.zxid),
        Some(_) => Beside::Newer(apache_last.zxid),
        None => Beside::Unknown,
    }
}

/// The code that the manual explains for [`Beside::Newer`].
pub const NEWER_CODE: &str = "RK1604";

/// The operator's text for [`Beside::Newer`].
pub fn newer_text(data_dir: &Path, zxid: Zxid) -> String {
    format!(
        "Apache ZooKeeper's data in {} goes up to zxid {zxid}, and has writes that this server's data lacks. To keep \
         Apache's, move the directory {OURS} away. To keep this server's, move {APACHE} away. Do the same in dataLogDir",
        data_dir.display()
    )
}

/// Records that Apache's files up to `zxid` are left over.
pub fn note_as_old(data_dir: &Path, zxid: Zxid) -> io::Result<()> {
    if read_saved_zxid(data_dir) == Some(zxid) {
        return Ok(());
    }
    durable::replace(&zxid_file_path(data_dir), format!("{:016x}\n", zxid.0).as_bytes())
}

pub(super) fn zxid_file_path(data_dir: &Path) -> PathBuf {
    data_dir.join(OURS).join(ZXID_FILE)
}

fn read_saved_zxid(data_dir: &Path) -> Option<Zxid> {
    let text = fs::read_to_string(zxid_file_path(data_dir)).ok()?;
    i64::from_str_radix(text.strip_suffix('\n')?, 16).ok().map(Zxid)
}

/// When a ringkeeper snapshot or journal file was last changed, in Unix milliseconds. If that is unknown, returns
/// `i64::MAX`, so that no write of Apache counts as later.
fn own_last_write_ms(dirs: &[PathBuf; 2]) -> i64 {
    let all = dirs.iter().zip(["snapshot", "journal"]).flat_map(|(dir, kind)| files::numbered(dir, kind));
    all.flatten().filter_map(|(_, file)| modified_ms(&file)).max().unwrap_or(i64::MAX)
}

fn modified_ms(file: &Path) -> Option<i64> {
    file.metadata().ok().map(|found| found.mtime().saturating_mul(1000).saturating_add(found.mtime_nsec() / 1_000_000))
}

impl LastApacheTxn {
    /// Finds Apache's last transaction. `None` if Apache has no files here. Both directories are searched for snapshots
    /// and for logs, because the operator may have swapped them.
    fn find(data_dir: &Path, data_log_dir: &Path) -> Option<LastApacheTxn> {
        let dirs = [data_dir.join(APACHE), data_log_dir.join(APACHE)];
        let list = |kind| {
            let found = dirs.iter().flat_map(|dir| files::numbered(dir, kind));
            let mut found: Vec<_> = found.flatten().collect();
            found.sort();
            found
        };
        let (snapshots, logs) = (list("snapshot"), list("log"));
        // Without snapshots and logs, a directory still counts as used if it has epoch files, or cannot be listed.
        let is_used = |dir: &PathBuf| dir.is_dir() && (dir.read_dir().is_err() || Contents::of(dir).epochs);
        if snapshots.is_empty() && logs.is_empty() && !dirs.iter().any(is_used) {
            return None;
        }
        let snapshot_zxid = snapshots.last().map_or(Zxid::ZERO, |(zxid, _)| Zxid(*zxid));
        let logged = logs.iter().rev().find_map(|(first, log)| LastApacheTxn::of_log(Zxid(*first), log));
        Some(
            logged
                .filter(|end| end.zxid >= snapshot_zxid)
                .unwrap_or(LastApacheTxn { zxid: snapshot_zxid, logged_at_ms: None }),
        )
    }

    /// The last transaction of one log. An unreadable log is assumed to reach `first`, the zxid in its name.
    fn of_log(first: Zxid, log: &Path) -> Option<LastApacheTxn> {
        let mut last = None;
        let read = each_apache_transaction(log, |entry| last = Some((entry.header.zxid, entry.header.time.0)));
        match (last, read) {
            (Some((zxid, time)), _) => {
                Some(LastApacheTxn { zxid, logged_at_ms: modified_ms(log).map(|at| at.min(time)) })
            }
            (None, Err(ConvertError::Io { .. })) => Some(LastApacheTxn { zxid: first, logged_at_ms: None }),
            (None, _) => None,
        }
    }
}
