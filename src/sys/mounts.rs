//! Reads the table of mounts.

use std::path::{Path, PathBuf};

/// One line of /proc/self/mountinfo.
pub struct Mount<'a> {
    /// The directory of the file system that is mounted. It is `/` unless this is a bind mount.
    pub root: &'a str,
    pub point: PathBuf,
    pub options: &'a str,
    pub file_system_type: &'a str,
    /// The device, or the server's export.
    pub source: &'a str,
    pub file_system_options: &'a str,
}

/// The text of /proc/self/mountinfo; empty if it cannot be read.
pub fn table() -> String {
    String::from_utf8_lossy(&std::fs::read("/proc/self/mountinfo").unwrap_or_default()).into_owned()
}

/// The mounts in the text of /proc/self/mountinfo.
pub fn parse(table: &str) -> impl Iterator<Item = Mount<'_>> {
    table.lines().filter_map(|line| {
        let (mount, file_system) = line.split_once(" - ")?;
        let [_, _, _, root, point, options, ..] = Vec::from_iter(mount.split(' '))[..] else { return None };
        let point = point.replace("\\040", " ").replace("\\011", "\t").replace("\\012", "\n").replace("\\134", "\\");
        let (file_system_type, file_system_options) = (file_system.split(' ').next()?, file_system.rsplit(' ').next()?);
        let source = file_system.split(' ').nth(1)?;
        Some(Mount { root, point: point.into(), options, file_system_type, source, file_system_options })
    })
}

/// The mount that holds `path`, which must be absolute and free of symbolic links.
pub fn holding<'a>(table: &'a str, path: &Path) -> Option<Mount<'a>> {
    // Of several mounts on one point, the last hides the others.
    parse(table).filter(|it| path.starts_with(&it.point)).max_by_key(|it| it.point.as_os_str().len())
}
