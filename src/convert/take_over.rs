//! Takes over a data directory that an Apache server has left, in its place.

use std::fs;
use std::io::ErrorKind;
use std::path::Path;

use super::import::refuse_if_used;
use super::{ConvertError, ImportOptions, Report, files, import, io_error};
use crate::storage::durable;

/// Whose data a server's directories hold.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Holdings {
    pub apache: bool,
    pub ours: bool,
}

impl Holdings {
    /// Errors: a directory exists and cannot be listed.
    pub fn of(data_dir: &Path, data_log_dir: &Path) -> Result<Holdings, ConvertError> {
        let has = |dir: &Path, kind| files::numbered(&dir.join(files::APACHE), kind).map(|found| !found.is_empty());
        let ours = match refuse_if_used(&data_dir.join(files::OURS), &data_log_dir.join(files::OURS)) {
            Ok(()) => false,
            Err(ConvertError::Refused(_)) => true,
            Err(error) => return Err(error),
        };
        Ok(Holdings { apache: has(data_dir, "snapshot")? || has(data_log_dir, "log")?, ours })
    }
}

/// Imports Apache's data and epochs, if there are any. Its folders are then renamed, so that no server ever starts on this old state.
///
/// Errors: those of [`import()`]; both servers have data here, and only the operator knows which are the newer ones.
pub fn take_over(
    data_dir: &Path,
    data_log_dir: &Path,
    say: &mut dyn FnMut(&str),
) -> Result<Option<Report>, ConvertError> {
    match Holdings::of(data_dir, data_log_dir)? {
        Holdings { apache: false, .. } => return Ok(None),
        Holdings { ours: false, .. } => {}
        Holdings { ours: true, .. } => {
            return Err(ConvertError::Refused(format!(
                "{} has data of Apache ZooKeeper (version-2) and of this server (ringkeeper): keep the folder of the \
                 server that served last, and move the other one away, in dataLogDir too",
                data_dir.display()
            )));
        }
    }
    let mut report =
        import(data_dir, Some(data_log_dir), data_dir, Some(data_log_dir), &ImportOptions::default(), say)?;
    for name in ["acceptedEpoch", "currentEpoch"] {
        let path = data_dir.join(files::APACHE).join(name);
        let epoch = match fs::read(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => continue,
            read => read.map_err(io_error(&path))?,
        };
        let path = data_dir.join(files::OURS).join(name);
        durable::replace(&path, &epoch).map_err(io_error(&path))?;
    }
    for dir in [data_dir, data_log_dir] {
        let old = dir.join(files::APACHE);
        if old.is_dir() {
            let aside = old.with_added_extension(format!("imported-{:x}", report.last_zxid.0));
            durable::rename(&old, &aside).map_err(io_error(&old))?;
            report.notes.push(format!("Apache's files are now in {}, which may be deleted", aside.display()));
        }
    }
    Ok(Some(report))
}
