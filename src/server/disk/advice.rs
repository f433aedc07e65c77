//! Turns the error of a file operation into text that names its cause, and what the operator can do.
//!
//! A sandbox causes the same errors as a damaged disk or a wrong owner. The process's mounts tell them apart.

use std::env;
use std::io::{Error, ErrorKind};
use std::path::Path;

use ringkeeper_sys::mounts::{self, Mount};

/// `path` is the file or directory that was to be written. The advice is about the directory that contains it.
pub(crate) fn error_with_advice(path: &Path, error: &Error) -> String {
    let path = std::path::absolute(path).unwrap_or_else(|_| path.into());
    let barrier = || {
        let existing = path.ancestors().find_map(|it| it.canonicalize().ok())?;
        barrier(&mounts::table(), &existing)
    };
    let is_refusal = matches!(error.kind(), ErrorKind::ReadOnlyFilesystem | ErrorKind::PermissionDenied);
    // systemd sets this variable for each process of a unit.
    let is_in_unit = env::var_os("INVOCATION_ID").is_some();
    advice(path.parent().unwrap_or(&path), error, is_refusal.then(barrier).flatten(), is_in_unit)
}

/// What keeps this process from a directory that other processes can write to.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Barrier {
    ReadOnlyMount,
    HiddenBySystemd,
}

fn advice(dir: &Path, error: &Error, barrier: Option<Barrier>, is_in_unit: bool) -> String {
    let dir = dir.display();
    match (error.kind(), barrier) {
        (_, Some(Barrier::HiddenBySystemd)) => format!(
            "the systemd unit hides {dir} from the server ({error}): choose another directory, or lift the unit's \
             ProtectHome= or InaccessiblePaths=, and add ReadWritePaths={dir}"
        ),
        (ErrorKind::ReadOnlyFilesystem, Some(Barrier::ReadOnlyMount)) if is_in_unit => format!(
            "the systemd unit does not let the server write there ({error}): make sure that {dir} exists, run \
             `systemctl edit` for the unit, and add ReadWritePaths={dir} under [Service]"
        ),
        (ErrorKind::ReadOnlyFilesystem, Some(Barrier::ReadOnlyMount)) => format!(
            "the directory is mounted read-only for this process ({error}): in a container, mount a writable volume \
             at {dir}; in a systemd unit, add ReadWritePaths={dir}"
        ),
        (ErrorKind::ReadOnlyFilesystem, None) => {
            format!("the file system is read-only ({error}): remount it writable; the kernel log says why it changed")
        }
        (ErrorKind::StorageFull, _) => {
            format!("the disk is full ({error}): free some space and start the server again")
        }
        (ErrorKind::QuotaExceeded, _) => {
            format!("the disk quota is used up ({error}): raise it or free some space and start the server again")
        }
        (ErrorKind::PermissionDenied, _) => format!("{error}: give the server's user the right to write there"),
        _ => error.to_string(),
    }
}

/// Looks `path` up in the text of /proc/self/mountinfo. The path must be free of symbolic links.
fn barrier(table: &str, path: &Path) -> Option<Barrier> {
    let Mount { root, options, file_system_options, .. } = mounts::holding(table, path)?;
    // After an error, ext4 since Linux 6.15 sets `emergency_ro` in place of `ro`.
    let is_read_only = |options: &str| options.split(',').any(|it| it == "ro" || it == "emergency_ro");
    if root.contains("/systemd/inaccessible/") {
        return Some(Barrier::HiddenBySystemd);
    }
    (is_read_only(options) && !is_read_only(file_system_options)).then_some(Barrier::ReadOnlyMount)
}

#[cfg(test)]
mod tests {
    use super::*;

    const MOUNTS: &str = "\
        20 1 254:0 / / ro,relatime shared:1 - ext4 /dev/vda rw\n\
        21 20 254:0 /var/lib/ringkeeper /var/lib/ringkeeper rw,relatime - ext4 /dev/vda rw\n\
        22 20 254:16 / /broken rw,relatime - ext4 /dev/vdb ro,errors=remount-ro\n\
        23 20 254:32 / /new\\040disk ro - ext4 /dev/vdc rw,errors=remount-ro\n\
        24 23 254:32 / /new\\040disk rw - ext4 /dev/vdc rw,errors=remount-ro\n\
        25 20 0:25 /systemd/inaccessible/dir /home ro - tmpfs tmpfs rw\n\
        26 20 11:0 / /cdrom ro - iso9660 /dev/sr0 ro\n";

    #[test]
    fn only_a_mount_that_is_stricter_than_its_file_system_is_a_barrier() {
        for (path, expected) in [
            ("/var/lib/ringkeeper-log", Some(Barrier::ReadOnlyMount)),
            ("/var/lib/ringkeeper/ringkeeper", None),
            ("/broken/log", None),
            ("/new disk/log", None),
            ("/home", Some(Barrier::HiddenBySystemd)),
            ("/cdrom", None),
        ] {
            assert_eq!(barrier(MOUNTS, Path::new(path)), expected, "{path}");
        }
    }

    #[test]
    fn the_advice_blames_the_unit_or_the_disk_but_never_both() {
        let text = |barrier| advice(Path::new("/log"), &ErrorKind::ReadOnlyFilesystem.into(), barrier, true);
        let (unit, disk) = (text(Some(Barrier::ReadOnlyMount)), text(None));
        assert!(unit.contains("ReadWritePaths=/log ") && !unit.contains("remount"), "{unit}");
        assert!(disk.contains("remount") && !disk.contains("ReadWritePaths"), "{disk}");
    }
}
