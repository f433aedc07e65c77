//! Asks the kernel whether a file is open for writing. Unlike /proc, the answer covers every container and every user.

use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;
use std::path::Path;

use rustix::io::Errno;

/// The file systems that refuse a read lease only because of a writer. NFS and SMB also refuse it for other reasons.
const LOCAL_FILE_SYSTEMS: [u32; 7] = [
    0xef53,      // ext2, ext3, ext4
    0x5846_5342, // XFS
    0x9123_683e, // Btrfs
    0x2fc1_2fc1, // ZFS
    0xf2f5_2010, // F2FS
    0x0102_1994, // tmpfs
    0x794c_7630, // OverlayFS
];

/// The crate `libc` lacks this constant for glibc.
const F_SETSIG: libc::c_int = 10;

/// Whether a process on this host has `path` open for writing. False also if the kernel does not tell: it answers only
/// the file's owner and root, and only for a local file system.
pub fn has_writer(path: &Path) -> bool {
    let Ok(file) = File::open(path) else { return false };
    if !rustix::fs::fstatfs(&file).is_ok_and(|it| LOCAL_FILE_SYSTEMS.contains(&(it.f_type as u32))) {
        return false;
    }
    // SAFETY: both commands take an integer and touch no memory, and `file` keeps the descriptor open.
    let control = |command, argument: libc::c_int| unsafe { libc::fcntl(file.as_raw_fd(), command, argument) } == 0;
    // The lease lasts until `file` is closed. If a writer opens the file meanwhile, the kernel sends a signal. SIGIO
    // would end this process, whereas SIGURG is ignored.
    control(F_SETSIG, libc::SIGURG)
        && !control(libc::F_SETLEASE, libc::F_RDLCK)
        && Errno::from_io_error(&io::Error::last_os_error()) == Some(Errno::AGAIN)
}
