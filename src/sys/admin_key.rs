//! The admin key, with which a program on a server's host proves to the admin port that it can read the data directory.
//!
//! The owner of a socket cannot prove that, because a browser, a proxy or a port forwarder may run as root too.
//!
//! The file is one HTTP header, so that `curl -H @FILE` can send it: `Ringkeeper-Key: ADDRESS SECRET`. ADDRESS is the
//! admin port's. Each start makes a new secret, so a program that takes the port while the server is down learns
//! nothing of value.

use std::fs::{OpenOptions, Permissions};
use std::io::{self, Read, Write};
use std::net::SocketAddr;
use std::os::unix::fs::{OpenOptionsExt, PermissionsExt};
use std::path::Path;

use crate::durable::{self, Draft};
use crate::random;

/// Beside the snapshots.
pub const FILE: &str = "admin-key";
pub const HEADER: &str = "Ringkeeper-Key";

const BYTES_MAX: u64 = 256;

/// Stores a new key for the admin port at `address`, and returns the header's value.
pub fn create(file: &Path, address: SocketAddr) -> io::Result<String> {
    let key = format!("{address} {}", hex::encode(random::secret()));
    let line = format!("{HEADER}: {key}\n");
    match overwrite(file, line.as_bytes()) {
        // The earlier key belongs to another user, so only a new file can be private to this one.
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {
            Draft::fresh(file)?.finish_with(line.as_bytes())?
        }
        written => written?,
    }
    Ok(key)
}

/// Unlike a new file, this needs no free space.
fn overwrite(file: &Path, bytes: &[u8]) -> io::Result<()> {
    let mut file = durable::private().truncate(false).custom_flags(libc::O_NOFOLLOW).open(file)?;
    file.set_permissions(Permissions::from_mode(0o600))?;
    file.write_all(bytes)?;
    file.set_len(bytes.len() as u64)
}

/// The header's value, if this user can read `file`, and if its key belongs to the local port `connected_to`.
///
/// The port itself names the file. So any other file, and the key of any other port, must stay unsent.
pub fn read(file: &Path, connected_to: SocketAddr) -> Option<String> {
    let mut line = String::new();
    let file = Some(file).filter(|it| it.ends_with(FILE))?;
    // Opening a pipe would otherwise block.
    let file = OpenOptions::new().read(true).custom_flags(libc::O_NONBLOCK).open(file).ok()?;
    file.take(BYTES_MAX).read_to_string(&mut line).ok()?;
    let key = line.strip_prefix(HEADER)?.strip_prefix(": ")?.strip_suffix('\n')?;
    let bound: SocketAddr = key.split_once(' ')?.0.parse().ok()?;
    let covers_ip = bound.ip().to_canonical() == connected_to.ip().to_canonical()
        || bound.ip().is_unspecified() && (bound.is_ipv6() || connected_to.is_ipv4());
    (covers_ip && bound.port() == connected_to.port()).then(|| key.to_owned())
}

/// Whether the connection between these two addresses stays on this host. A key is used only on such a connection, so a
/// copy of the data directory is of no use elsewhere.
pub fn is_local(own: SocketAddr, peer: SocketAddr) -> bool {
    let peer = peer.ip().to_canonical();
    peer.is_loopback() || peer == own.ip().to_canonical()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_is_read_only_for_its_own_port() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join(FILE);
        for (bound, connected_to, is_read) in [
            ("[::]:8080", "127.0.0.1:8080", true),
            ("[::]:8080", "127.0.0.1:8081", false),
            ("0.0.0.0:8080", "[::1]:8080", false),
            ("127.0.0.1:8080", "127.0.0.1:8080", true),
            ("127.0.0.1:8080", "127.0.0.2:8080", false),
            ("[::1]:80", "[::1]:80", true),
        ] {
            let key = create(&file, bound.parse().unwrap()).unwrap();
            assert_eq!(read(&file, connected_to.parse().unwrap()), is_read.then_some(key), "{bound} {connected_to}");
        }
    }

    #[test]
    fn each_key_is_new_and_private() {
        let (folder, address) = (tempfile::tempdir().unwrap(), "127.0.0.1:8080".parse().unwrap());
        let file = folder.path().join(FILE);
        let first = create(&file, address).unwrap();
        std::fs::set_permissions(&file, Permissions::from_mode(0o644)).unwrap();
        assert_ne!(create(&file, address).unwrap(), first);
        assert_eq!(file.metadata().unwrap().permissions().mode() & 0o777, 0o600);
    }

    #[test]
    fn no_other_file_is_read() {
        let (folder, address) = (tempfile::tempdir().unwrap(), "127.0.0.1:8080".parse().unwrap());
        let file = folder.path().join(FILE);
        std::fs::write(&file, "127.0.0.1:8080 a password\n").unwrap();
        assert_eq!(read(&file, address), None);
    }
}
