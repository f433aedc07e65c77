//! Exports ringkeeper's data to Apache's format. It reads the snapshot and the journal, and writes one snapshot. That
//! snapshot is not fuzzy, so it needs no log.

use std::path::Path;

use ringkeeper_machines::replica::{BootError, BootMedia, Inventory, Rebuilt, rebuild, verify_journal};
use ringkeeper_state::session::Secret;
use ringkeeper_state::snapshot;
use ringkeeper_state::tree::Tree;
use ringkeeper_wire::base::Zxid;

use super::{ConvertError, Progress, Report, apache_snapshot, files, tree_rules};

/// What is known about the Apache that will load an export.
#[derive(Clone, Copy, Debug, Default)]
pub struct ExportOptions {
    /// Apache runs with `extendedTypesEnabled=true`. Otherwise it takes a TTL znode for an ephemeral of a session that
    /// has ended, and deletes it at startup.
    pub apache_keeps_ttl_znodes: bool,
}

impl ExportOptions {
    /// Fails if Apache would not keep all of `tree`.
    fn check(self, tree: &Tree) -> Result<(), ConvertError> {
        match tree.ttl_znodes().next().filter(|_| !self.apache_keeps_ttl_znodes) {
            Some(first) => Err(ConvertError::TtlZnodes { count: tree.ttl_count(), example: first.path().to_owned() }),
            None => Ok(()),
        }
    }
}

/// Fails if [`export`] would refuse the present tree. The server may be running, so that a caller can check before it
/// stops the server.
///
/// Files that cannot be read pass, because a running server deletes old files. [`export`] checks everything again.
pub fn check_export(media: &dyn BootMedia, options: ExportOptions) -> Result<(), ConvertError> {
    if options.apache_keeps_ttl_znodes {
        return Ok(());
    }
    let read = || rebuild(media, &Inventory::take(media)?, tree_rules(), None, 1, |_, _| {});
    read().or_else(|_| read()).map_or(Ok(()), |rebuilt| options.check(&rebuilt.state.tree))
}

/// The generated session secret of the server in `data_dir`, if new sessions get their passwords from it.
pub fn secret_in_force(data_dir: &Path) -> Option<Secret> {
    let file = data_dir.join(files::OURS).join(ringkeeper_sys::layout::SESSION_SECRET);
    Secret::parse(&std::fs::read_to_string(file).ok()?).filter(Secret::is_in_force)
}

/// Exports `data_dir` to `apache_dir/version-2`, which must not contain data yet. The server must be stopped. `media`
/// gives access to the server's snapshots and journal. `report_progress` gets a line of progress every two seconds.
///
/// Errors: [`ConvertError`]. Then nothing was written.
pub fn export(
    data_dir: &Path,
    media: &dyn BootMedia,
    apache_dir: &Path,
    options: ExportOptions,
    report_progress: &mut dyn FnMut(&str),
) -> Result<Report, ConvertError> {
    let progress = &mut Progress::new(report_progress);
    let ringkeeper_dir = data_dir.join(files::OURS);
    let target = apache_dir.join(files::APACHE);
    for kind in ["snapshot", "log"] {
        if let Some((_, path)) = files::numbered(&target, kind)?.first() {
            return Err(ConvertError::Refused(format!(
                "{} is there already: export to an empty directory",
                path.display()
            )));
        }
    }
    if !ringkeeper_dir.is_dir() {
        return Err(ConvertError::Refused(format!("{}: no data of ringkeeper found", data_dir.display())));
    }
    let _lock = files::lock(&ringkeeper_dir)?;
    // The progress files record how far the journal once reached. `verify_journal` uses them to detect a lost end.
    let progress_files = media.progress_files().map_err(BootError::io).map_err(unreadable)?;
    let inventory = Inventory::take(media).map_err(unreadable)?;
    let on_record = |zxid, _: &[u8]| progress.step(|| format!("replayed up to zxid {zxid}"));
    // Load the newest readable snapshot and replay the journal to its end (`None`), as a server does at startup. The 1
    // is a placeholder for the journal's identity, in case no journal exists.
    let Rebuilt { state, snapshot, position } =
        rebuild(media, &inventory, tree_rules(), None, 1, on_record).map_err(unreadable)?;
    verify_journal(media, &progress_files, &inventory, &position).map_err(unreadable)?;
    // A member of a new ensemble has no snapshot at first. Its journal then begins with the first write.
    if snapshot.is_none() && inventory.segments.is_empty() {
        return Err(ConvertError::Refused(format!("{}: no snapshot", ringkeeper_dir.display())));
    }
    let snapshot_zxid = snapshot.unwrap_or(Zxid::ZERO);
    options.check(&state.tree)?;
    let skipped = inventory.snapshots.iter().filter(|zxid| **zxid > snapshot_zxid);
    let mut remarks: Vec<_> =
        skipped.map(|zxid| format!("{} cannot be read, left out", snapshot::file_name(*zxid))).collect();
    if let Some((segment, offset)) = position.torn {
        remarks.push(format!(
            "{} ends in a torn write at offset {offset}; that write is not exported",
            segment.file_name()
        ));
    }
    if let Some(older) = secret_in_force(data_dir).and_then(|secret| secret.older_sessions)
        && state.sessions.keys().any(|id| !older.contains(*id))
    {
        remarks.push(
            "Apache will report the sessions whose passwords come from the session secret as expired. To keep them, first \
             run this server with ringkeeper.sessionSecret=none, and convert its data again"
                .to_owned(),
        );
    }
    let written = files::in_new_dir(&target, || {
        let mut file = files::NewFile::create(&target, &format!("snapshot.{:x}", state.zxid.0))?;
        apache_snapshot::write(&state.tree, &state.sessions, progress, &mut |bytes| file.write(bytes))?;
        file.finish()
    })?;
    Ok(Report {
        source_snapshot: snapshot.map(|zxid| ringkeeper_dir.join(snapshot::file_name(zxid))).unwrap_or(ringkeeper_dir),
        snapshot_zxid,
        replayed: position.replayed,
        last_zxid: state.zxid,
        znodes: state.tree.znode_count(),
        sessions: state.sessions.len(),
        digest: state.tree.digest(),
        written,
        notes: remarks,
    })
}

fn unreadable(error: BootError) -> ConvertError {
    match error {
        BootError::Damage(damage) => ConvertError::Bad {
            path: damage.segment.file_name().into(),
            offset: damage.offset,
            what: format!("{}; {}", damage.what, damage.advice),
        },
        other => ConvertError::Refused(other.to_string()),
    }
}
