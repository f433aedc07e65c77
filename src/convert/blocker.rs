//! The *blocker*: a file in `version-2` that keeps Apache ZooKeeper from starting while ringkeeper has the newest data.
//!
//! It has the name of the newest possible log, and holds a text. In the directory of its logs, Apache fails to read it.
//! In a separate directory of snapshots, Apache refuses any log. So one blocker in either directory is enough.

use std::fs;
use std::path::Path;

use ringkeeper_sys::durable;

use super::{ConvertError, files, io_error};

pub const NAME: &str = "log.7fffffffffffffff";

const TEXT: &str = "ringkeeper has replaced this server. This file keeps Apache from starting with outdated data.\n\
                    Do not delete it. One of these commands brings the newest data here, and removes the file:\n\
                    - after `ringkeeper adopt`, the step `back` of its script\n\
                    - on a container's volume, `ringkeeper container give-back`\n\
                    - otherwise, `ringkeeper export --data-dir DIR --data-log-dir LOG_DIR DIR`\n";

/// The blocker's text once the directory has a complete export, and ringkeeper's files are about to be set aside.
/// A later release must recognize it, to finish an interrupted `give-back`.
const EXPORTED_TEXT: &str = "`ringkeeper container give-back` has written the newest data into this directory.\n";

/// `folder` is a `version-2`, here and below.
pub fn exists(folder: &Path) -> bool {
    folder.join(NAME).exists()
}

/// Creates the blocker durably. An existing one is not rewritten, so that this succeeds on a full disk.
pub fn place(folder: &Path) -> Result<(), ConvertError> {
    if exists(folder) && !is_beside_export(folder) { Ok(()) } else { write(folder, TEXT) }
}

/// Deletes the blocker durably, if it exists.
pub fn remove(folder: &Path) -> Result<(), ConvertError> {
    durable::remove(&folder.join(NAME)).map_err(io_error(folder))
}

/// Records that the files beside the blocker are a complete export. Apache stays blocked.
pub(super) fn note_export(folder: &Path) -> Result<(), ConvertError> {
    write(folder, EXPORTED_TEXT)
}

pub(super) fn is_beside_export(folder: &Path) -> bool {
    fs::read(folder.join(NAME)).is_ok_and(|text| text == EXPORTED_TEXT.as_bytes())
}

/// Fails if Apache's files in `folder` are blocked, because they then lack the writes that ringkeeper has accepted.
pub(super) fn refuse_outdated(folder: &Path) -> Result<(), ConvertError> {
    if exists(folder) { Err(ConvertError::Outdated { blocker: folder.join(NAME) }) } else { Ok(()) }
}

fn write(folder: &Path, text: &str) -> Result<(), ConvertError> {
    files::publish(&folder.join(NAME), text.as_bytes())
}
