//! Exports our data to Apache's format. It reads our snapshot and journal, and writes one exact snapshot, which needs
//! no log.

use super::{ConvertError, Progress, Report, apache_snapshot, files, io_error, tree_rules};
use crate::base::{SessionId, Zxid};
use crate::codec::txn;
use crate::journal::{Recovery, SegmentId};
use crate::snapshot::{self, Loaded, SnapshotError};
use crate::tree::{Change, Tree};
use std::collections::BTreeMap;
use std::fs::File;
use std::path::{Path, PathBuf};

/// Exports `data_dir` to `apache_dir/version-2`, which must not contain data yet. `data_log_dir` is the journal's
/// directory, if it has its own. The server must be stopped. `say` gets a line of progress every two seconds.
///
/// Errors: [`ConvertError`]. Then nothing was written.
pub fn export(
    data_dir: &Path,
    data_log_dir: Option<&Path>,
    apache_dir: &Path,
    say: &mut dyn FnMut(&str),
) -> Result<Report, ConvertError> {
    let progress = &mut Progress::new(say);
    let ours = data_dir.join(files::OURS);
    let target = apache_dir.join(files::APACHE);
    for kind in ["snapshot", "log"] {
        if let Some((_, path)) = files::numbered(&target, kind)?.first() {
            return Err(ConvertError::Refused(format!(
                "{} is there already: export to an empty directory",
                path.display()
            )));
        }
    }
    if !ours.is_dir() {
        return Err(ConvertError::Refused(format!("{}: no data of ringkeeper's", data_dir.display())));
    }
    let _lock = files::lock(&ours)?;
    let mut notes = Vec::new();
    let (source, loaded) = newest(&ours, &mut notes)?;
    let snapshot_zxid = loaded.zxid;
    let (mut tree, mut sessions) = (loaded.tree, loaded.sessions.into_iter().collect::<BTreeMap<_, _>>());
    if tree.digest() != loaded.digest {
        return Err(ConvertError::Bad {
            path: source,
            offset: 0,
            what: format!("the tree's digest is {:x}, the snapshot says {:x}", tree.digest(), loaded.digest),
        });
    }
    let journal_dir = data_log_dir.unwrap_or(data_dir).join(files::OURS);
    let mut recovery = Recovery::new(snapshot_zxid, 0);
    for (id, path) in segments(&journal_dir)? {
        let bytes = std::fs::read(&path).map_err(io_error(&path))?;
        recovery
            .segment(id, &bytes, |zxid, body| {
                progress.step(|| format!("replayed up to zxid {zxid}"));
                apply(&mut tree, &mut sessions, body)
            })
            .map_err(|damage| damaged(&journal_dir, damage))?;
    }
    let position = recovery.finish().map_err(|damage| damaged(&journal_dir, damage))?;
    if let Some((segment, offset)) = position.torn {
        notes.push(format!("{} ends in a torn batch at offset {offset}, left out", segment.file_name()));
    }
    files::create_dir(&target)?;
    let mut file = files::NewFile::create(&target, &format!("snapshot.{:x}", position.last_zxid.0))?;
    apache_snapshot::write(&tree, position.last_zxid, &sessions, progress, &mut |bytes| file.write(bytes))?;
    let written = file.finish()?;
    Ok(Report {
        source_snapshot: source,
        snapshot_zxid,
        replayed: position.replayed,
        last_zxid: position.last_zxid,
        znodes: tree.znode_count(),
        sessions: sessions.len(),
        digest: tree.digest(),
        written,
        notes,
    })
}

fn newest(dir: &Path, notes: &mut Vec<String>) -> Result<(PathBuf, Loaded), ConvertError> {
    let mut zxids: Vec<Zxid> = files::names(dir)?.iter().filter_map(|name| snapshot::zxid_of_file_name(name)).collect();
    zxids.sort();
    for zxid in zxids.iter().rev() {
        let path = dir.join(snapshot::file_name(*zxid));
        let file = File::open(&path).map_err(io_error(&path))?;
        match snapshot::load(std::io::BufReader::with_capacity(1 << 20, file), tree_rules(), 0) {
            Ok(loaded) if loaded.zxid == *zxid => return Ok((path, loaded)),
            Ok(loaded) => notes.push(format!("{}: this is the snapshot of zxid {}", path.display(), loaded.zxid)),
            Err(SnapshotError::Io(error)) => return Err(ConvertError::Io { path, error }),
            Err(error) => notes.push(format!("{}: {error}; trying an older snapshot", path.display())),
        }
    }
    Err(ConvertError::Refused(match notes.is_empty() {
        true => format!("{}: no snapshot", dir.display()),
        false => format!("no snapshot is readable:\n  {}", notes.join("\n  ")),
    }))
}

fn segments(dir: &Path) -> Result<Vec<(SegmentId, PathBuf)>, ConvertError> {
    let names = files::names(dir)?;
    // The numbers are padded with zeros, so the order of the names is the order of the segments.
    Ok(names.iter().filter_map(|name| Some((SegmentId::from_file_name(name)?, dir.join(name)))).collect())
}

fn damaged(dir: &Path, damage: crate::journal::Damage) -> ConvertError {
    ConvertError::Bad {
        path: dir.join(damage.segment.file_name()),
        offset: damage.offset,
        what: format!("{}; {}", damage.what, damage.advice),
    }
}

fn apply(tree: &mut Tree, sessions: &mut BTreeMap<SessionId, i32>, body: &[u8]) -> Result<(), String> {
    let entry = txn::decode(body).map_err(|error| error.to_string())?;
    let mut changes = Default::default();
    // Our snapshots are exact, so a transaction that does not apply is an error.
    tree.apply(&entry.header, &entry.txn, &mut changes).map_err(|code| format!("does not apply: {code:?}"))?;
    for change in changes {
        match change {
            Change::SessionOpened { session, timeout_ms } => {
                sessions.insert(session, timeout_ms);
            }
            Change::SessionClosed { session } => {
                sessions.remove(&session);
            }
            _ => {}
        }
    }
    Ok(())
}
