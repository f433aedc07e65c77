//! Generates and stores the secret from which a standalone server derives session passwords, if none is configured.
//!
//! The file is `session-secret`, beside the snapshots. Its first line is the secret. The other lines are the
//! hexadecimal ids of sessions that predate the secret, and so still have ZooKeeper's predictable passwords.

use std::collections::BTreeSet;
use std::io::{self, ErrorKind};
use std::path::Path;

use base64::prelude::{BASE64_STANDARD, Engine};
use ringkeeper_config::Config;
use ringkeeper_state::session::Passwords;
use ringkeeper_sys::durable;
use ringkeeper_sys::layout::SESSION_SECRET;
use ringkeeper_wire::base::SessionId;

use crate::disk::advice::error_with_advice;
use crate::disk::files::DataDirs;

const SECRET_BYTES: usize = 24;

/// The passwords for this process. `sessions` are those that exist. Blocks.
pub(super) fn passwords(config: &Config, dirs: &DataDirs, sessions: impl Iterator<Item = SessionId>) -> Passwords {
    let (path, configured) = (dirs.snapshot_folder().join(SESSION_SECRET), config.auth.passwords.clone());
    let stored = read(&path).inspect_err(|error| {
        if error.kind() != ErrorKind::NotFound {
            warn(&path, error, "clients whose passwords came from this secret lose their sessions");
        }
    });
    // `is_chosen`: the operator has configured how passwords are made. Members cannot use a local secret.
    if configured.is_chosen() || config.ensemble.is_some() {
        // The generated secret is no longer used, and clients get new passwords when they reconnect. Delete the file,
        // or a later start would assume that their passwords still come from it.
        let _ = durable::remove(&path);
        // In this process, still accept passwords from the old secret (`after`), and ZooKeeper's passwords for the
        // sessions that predate it (`but_for`).
        return stored.map_or(configured.clone(), |(secret, predating_sessions)| {
            configured.after(&secret).but_for(predating_sessions)
        });
    }
    let secret_and_sessions = stored.or_else(|error| match error.kind() {
        ErrorKind::NotFound => generate_and_store(&path, sessions.collect()),
        // Existing sessions had passwords from the lost secret, so do not accept ZooKeeper's predictable passwords for
        // them.
        ErrorKind::InvalidData => generate_and_store(&path, BTreeSet::new()),
        // The error may be temporary, so keep the file and use a secret for this process only.
        _ => random_secret().map(|secret| (secret, BTreeSet::new())),
    });
    match secret_and_sessions {
        Ok((secret, predating_sessions)) => Passwords::with_secret(&secret).but_for(predating_sessions),
        Err(error) => {
            warn(&path, &error, "until the next start clients can work out each other's session passwords");
            configured
        }
    }
}

fn warn(path: &Path, error: &io::Error, result: &str) {
    tracing::warn!(code = "RK2014", "{}: {}; {result}", path.display(), error_with_advice(path, error));
}

fn read(path: &Path) -> io::Result<(String, BTreeSet<SessionId>)> {
    let text = std::fs::read_to_string(path)?;
    let mut lines = text.lines();
    let secret = lines.next().filter(|line| BASE64_STANDARD.decode(line).is_ok_and(|it| it.len() == SECRET_BYTES));
    let predating_sessions = lines.filter_map(|line| u64::from_str_radix(line, 16).ok()).map(|id| SessionId(id as i64));
    Ok((
        secret.ok_or_else(|| io::Error::new(ErrorKind::InvalidData, "the file is damaged"))?.to_owned(),
        predating_sessions.collect(),
    ))
}

fn random_secret() -> io::Result<String> {
    let mut random = [0; SECRET_BYTES];
    getrandom::fill(&mut random).map_err(|error| io::Error::other(error.to_string()))?;
    Ok(BASE64_STANDARD.encode(random))
}

fn generate_and_store(
    path: &Path,
    predating_sessions: BTreeSet<SessionId>,
) -> io::Result<(String, BTreeSet<SessionId>)> {
    let secret = random_secret()?;
    let ids: String = predating_sessions.iter().map(|id| format!("{:x}\n", id.0)).collect();
    durable::replace(path, format!("{secret}\n{ids}").as_bytes()).map(|()| (secret, predating_sessions))
}
