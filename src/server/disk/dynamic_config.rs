//! Saves a dynamic reconfiguration in Apache's file formats (disk formats 6). Also stores the membership key that the
//! leader sends, beside zoo.cfg.
//!
//! The dynamic file is written first, then zoo.cfg is changed to point to it. The `.dynamic.next` file is written or
//! removed last. After a power failure between these steps, the server may require quorums of both the old and the new
//! configuration, but never omits a required quorum.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use ringkeeper_config::kept_lists::{self, KeptLists};
use ringkeeper_config::rewrite::{beside, dynamic_file, listening_everywhere, next_file, static_file};
use ringkeeper_machines::replica::Lists;
use ringkeeper_sys::durable::{self, Draft};
use ringkeeper_wire::codec::comments::{Key, key_in, key_line};

use super::advice::error_with_advice;

/// The file that a server was started with.
#[derive(Clone)]
pub(crate) struct ZooCfg {
    pub path: PathBuf,
    /// The server's own line had a wildcard for its host.
    pub had_wildcard: bool,
}

pub(crate) fn key_file(zoo_cfg: &Path) -> PathBuf {
    beside(zoo_cfg, "key")
}

/// The membership key, if one was kept. Blocks.
pub(crate) fn read_key(zoo_cfg: &ZooCfg) -> Option<Key> {
    let path = key_file(&zoo_cfg.path);
    let key = fs::read_to_string(&path).and_then(|text| key_in(&text).ok_or(io::ErrorKind::InvalidData.into()));
    key.inspect_err(|error| {
        if error.kind() != io::ErrorKind::NotFound {
            tracing::warn!(
                code = "RK3009",
                %error,
                "cannot read {}, the secret with which members prove their addresses; the leader will resend it",
                path.display()
            );
        }
    })
    .ok()
}

/// Blocks. A member can do without its key, so a failure does not stop it.
pub(crate) fn write_key(zoo_cfg: &ZooCfg, key: &Key) {
    let (path, temporary) = (key_file(&zoo_cfg.path), beside(&zoo_cfg.path, "key.tmp"));
    let write = || {
        remove(&temporary)?;
        Draft::open(&path, temporary, File::options().write(true).create_new(true).mode(0o600))?
            .finish_with(key_line(key).as_bytes())
    };
    if let Err(error) = write() {
        tracing::warn!(code = "RK3009", "cannot write {}: {}", path.display(), error_with_advice(&path, &error));
    }
}

/// Saves the active list of servers, and the pending list if there is one. If that fails beside zoo.cfg, they go into
/// `folder`, the directory of the snapshots. Blocks. An error has advice for the operator.
pub(crate) fn write(ZooCfg { path: zoo_cfg, had_wildcard }: &ZooCfg, folder: &Path, lists: &Lists) -> io::Result<()> {
    let kept_file = kept_lists::path(folder);
    let Err(error) = std::path::absolute(zoo_cfg).and_then(|zoo_cfg| write_files(&zoo_cfg, *had_wildcard, lists))
    else {
        return durable::remove(&kept_file);
    };
    let why = format!(
        "the list of servers cannot be written beside {}: {}",
        zoo_cfg.display(),
        error_with_advice(zoo_cfg, &error)
    );
    let kept = KeptLists { lists: lists.clone(), had_wildcard: *had_wildcard };
    fs::read(zoo_cfg).and_then(|text| durable::replace(&kept_file, kept.to_text(&text).as_bytes())).map_err(
        |error| {
            let text = format!("{why}; nor to {}: {}", kept_file.display(), error_with_advice(&kept_file, &error));
            io::Error::new(error.kind(), text)
        },
    )?;
    tracing::info!(file = %kept_file.display(), "{why}; it is kept in the data directory instead");
    Ok(())
}

fn write_files(zoo_cfg: &Path, had_wildcard: bool, lists: &Lists) -> io::Result<()> {
    // zoo.cfg may hold passwords, so every file written here gets its permissions.
    let permissions = fs::metadata(zoo_cfg)?.permissions();
    let replace = |path: &Path, bytes: &[u8]| {
        let temporary = beside(path, "tmp");
        remove(&temporary)?;
        let draft = Draft::open(path, temporary, &durable::private())?;
        draft.file().set_permissions(permissions.clone())?;
        match draft.finish_with(bytes) {
            Err(error) if error.kind() == io::ErrorKind::ResourceBusy => overwrite(path, bytes),
            finished => finished,
        }
    };
    // Version 0 is the static list from zoo.cfg, which needs no dynamic file.
    if lists.views.active.version > 0 {
        let (old_text, backup) = (fs::read(zoo_cfg)?, beside(zoo_cfg, "bak"));
        if !backup.exists() {
            replace(&backup, &old_text)?;
        }
        let (dynamic, text) = dynamic_file(zoo_cfg, &lists.views.active);
        replace(&dynamic, text.as_bytes())?;
        // If a host name replaces the wildcard in this server's line, add `quorumListenOnAllIPs=true` to keep its
        // effect.
        let old_text =
            if had_wildcard && !lists.own.has_wildcard() { listening_everywhere(&old_text) } else { old_text };
        replace(zoo_cfg, &static_file(&old_text, &dynamic, lists))?;
    }
    match &lists.views.next {
        Some(next) => replace(&next_file(zoo_cfg), next.to_text().as_bytes()),
        None => durable::remove(&next_file(zoo_cfg)),
    }
}

/// A file that is mounted into a container cannot be replaced. It is overwritten with one write, and is never empty.
fn overwrite(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let mut file = File::options().write(true).open(path)?;
    let mut padded = bytes.to_vec();
    padded.resize(bytes.len().max(file.metadata()?.len() as usize), b'\n');
    // The newlines cover the rest of the old text, so the file is valid even before it is truncated.
    file.write_all(&padded).and_then(|()| file.sync_all())?;
    file.set_len(bytes.len() as u64)
}

fn remove(path: &Path) -> io::Result<()> {
    fs::remove_file(path).or_else(|error| if error.kind() == io::ErrorKind::NotFound { Ok(()) } else { Err(error) })
}
