//! Loads the generated session secret at startup. A standalone server creates it here, and members create theirs
//! together (`zab/sessions.md`, "Session passwords").

use std::io::{self, ErrorKind};
use std::path::Path;

use ringkeeper_config::Config;
use ringkeeper_machines::replica::Replica;
use ringkeeper_state::session::{IdRanges, Passwords, Secret};
use ringkeeper_sys::layout::{MIGRATING, SESSION_SECRET};
use ringkeeper_sys::{durable, random};

use crate::disk::advice::error_with_advice;
use crate::disk::files::DataDirs;

/// The passwords with which this process starts. Blocks.
pub(super) fn passwords(config: &Config, dirs: &DataDirs, replica: &mut Replica) -> Passwords {
    let (path, configured) = (dirs.snapshot_folder().join(SESSION_SECRET), config.auth.passwords.clone());
    let stored = read(&path).inspect_err(|error| match error.kind() {
        ErrorKind::NotFound => {}
        _ if config.ensemble.is_some() => warn(&path, error, "the other members will send the secret again"),
        _ => warn(&path, error, "clients whose passwords came from this secret lose their sessions"),
    });
    let random = random::secret();
    let fresh = std::array::from_fn(|at| random[at]);
    if config.ensemble.is_some() && !configured.has_secret() {
        let secret = stored.unwrap_or_default();
        let passwords = Passwords::of_member(&secret);
        replica.share_secret(secret, fresh, configured.is_chosen(), dirs.snapshot_folder().join(MIGRATING).exists());
        return passwords;
    }
    // `is_chosen`: the operator has configured how passwords are made.
    if configured.is_chosen() {
        // The generated secret is no longer used, and clients get new passwords when they reconnect. Delete the file,
        // or a later start would assume that their passwords still come from it.
        let _ = durable::remove(&path);
        return stored.map_or(configured.clone(), |secret| configured.after(&secret));
    }
    let mut live = IdRanges::default();
    live.add(replica.live_sessions().into_iter().map(|(id, _)| id));
    let fresh_but_for = |older| Secret { bytes: Some(fresh), older_sessions: Some(older), version: 0 };
    let secret = match stored {
        Ok(secret) if secret.is_in_force() => return Passwords::of_standalone(&secret),
        // A former member, whose ensemble had suspended the secret.
        Ok(secret) => Secret { bytes: secret.bytes.or(Some(fresh)), ..fresh_but_for(live) },
        Err(error) if error.kind() == ErrorKind::NotFound => fresh_but_for(live),
        // Existing sessions had passwords from the lost secret, so do not accept ZooKeeper's passwords for them.
        Err(error) if error.kind() == ErrorKind::InvalidData => fresh_but_for(IdRanges::default()),
        // The error may be temporary, so keep the file and use a secret for this process only.
        Err(_) => return Passwords::of_standalone(&fresh_but_for(IdRanges::default())),
    };
    store(dirs.snapshot_folder(), &secret);
    Passwords::of_standalone(&secret)
}

/// Writes the secret into the directory of the snapshots. A failure does not stop the server. Blocks.
pub(crate) fn store(folder: &Path, secret: &Secret) {
    let path = folder.join(SESSION_SECRET);
    if let Err(error) = durable::replace(&path, secret.to_text().as_bytes()) {
        warn(&path, &error, "the secret is kept in memory, so a restart can end sessions");
    }
}

fn warn(path: &Path, error: &io::Error, result: &str) {
    tracing::warn!(code = "RK2014", "{}: {}; {result}", path.display(), error_with_advice(path, error));
}

fn read(path: &Path) -> io::Result<Secret> {
    Secret::parse(&std::fs::read_to_string(path)?)
        .ok_or_else(|| io::Error::new(ErrorKind::InvalidData, "the file is damaged"))
}
