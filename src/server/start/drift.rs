//! Notices when the files on disk are not the configuration in force: after a failed or forgotten reload, or while a
//! setting waits for a restart.
//!
//! It loads the files as SIGHUP would, and applies nothing. Loading may ask DNS and parse megabytes, so it is repeated
//! only when one of the files has changed.

use std::cell::RefCell;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::io;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use ringkeeper_auth::tls::Context;
use ringkeeper_config::memory::meminfo;
use ringkeeper_config::{Config, Machine, Outside, Reloaded, Request, assemble};
use ringkeeper_console::Effective;

/// A load can fail for a cause outside the files, such as DNS. It is then repeated after this time.
const RETRY_AFTER: Duration = Duration::from_secs(30);

/// Larger than any valid configuration file.
const FILE_BYTES_MAX: usize = 16 << 20;

/// How files on disk differ from what the server uses.
#[derive(Clone, Default)]
pub(super) struct Differences {
    /// One for each kind of difference. They name files and keys but no value, because a value may be a secret.
    pub sentences: Vec<String>,
    pub would_not_start: bool,
}

#[derive(Default)]
pub(super) struct Drift {
    /// The files of the last load, each with a hash of its content. `None` before the first load.
    files: Option<Vec<(PathBuf, Option<u64>)>>,
    retry_at: Option<Instant>,
}

impl Drift {
    /// `None` if nothing has changed since the last call. Also tells the console's `settings` what the files say now.
    pub(super) fn check(
        &mut self,
        request: &Request,
        settings: &Effective,
        has_clients_keys: bool,
        reloaded: impl FnOnce(&Config) -> Result<Reloaded, String>,
    ) -> Option<Differences> {
        let is_unchanged = |(path, hash): &(PathBuf, Option<u64>)| hash_of(path, &read(path)) == *hash;
        let is_current = self.files.as_ref().is_some_and(|files| files.iter().all(is_unchanged));
        // A configuration that came through a pipe cannot be read again.
        let is_pipe = |file: &PathBuf| file.metadata().map_or(file.starts_with("/dev"), |it| !it.is_file());
        if is_current && self.retry_at.is_none_or(|at| Instant::now() < at) || request.config_file.iter().any(is_pipe) {
            return None;
        }
        let machine = NotingMachine::default();
        let loaded = assemble(request, &machine).and_then(|new| new.startable().map(|()| new));
        let keyless = loaded.as_ref().ok().filter(|_| !has_clients_keys);
        let lists_closed_port =
            keyless.and_then(|new| new.ensemble.as_ref()).is_some_and(|it| it.own.secure_client.is_some());
        let has_unusable_stores = (keyless.map(|new| &new.client.secure))
            .is_some_and(|new| new.is_on() && Context::open(&new.tls, &|path| machine.read(path)).is_err());
        self.files = Some(machine.files.into_inner());
        self.retry_at = loaded.is_err().then(|| Instant::now() + RETRY_AFTER);
        let would_not_start = loaded.is_err() || has_unusable_stores;
        let mut sentences = match loaded.map(|new| (reloaded(&new), new)) {
            Err(error) => {
                let place = error.place.map_or("the configuration".to_owned(), |place| place.to_string());
                let cause = match error.unreadable_file {
                    Some(path) => format!("{} cannot be read", path.display()),
                    None => format!("{place} has an error"),
                };
                vec![format!("{cause}, so a reload fails and the server would not start again")]
            }
            Ok((Err(_), new)) => {
                settings.compare_with(&new, &[], &[]);
                vec!["a reload fails, because the files have a change that a running server refuses".to_owned()]
            }
            Ok((Ok(Reloaded { taken, waiting, .. }), new)) => {
                let taken =
                    Vec::from_iter(taken.iter().filter_map(|it| it.split([':', '=']).next().map(str::to_owned)));
                settings.compare_with(&new, &taken, &waiting);
                let kinds = [("a reload", taken), ("a restart", waiting)].into_iter().filter(|it| !it.1.is_empty());
                kinds.map(|(step, keys)| format!("these changes wait for {step}: {}", keys.join(", "))).collect()
            }
        };
        if lists_closed_port {
            sentences.push("the TLS port of this server's line is closed; see RK3209 in its log".to_owned());
        }
        if has_unusable_stores {
            sentences.push("the files of ssl.* cannot be loaded, so the server would not start again".to_owned());
        }
        Some(Differences { sentences, would_not_start })
    }
}

/// Never blocks on a pipe.
fn read(path: &Path) -> io::Result<Vec<u8>> {
    // `/dev/null` stands for an empty file.
    if path == Path::new("/dev/null") { Ok(Vec::new()) } else { Machine.read_start(path, FILE_BYTES_MAX) }
}

fn hash_of(path: &Path, content: &io::Result<Vec<u8>>) -> Option<u64> {
    let (mut hasher, content) = (DefaultHasher::new(), content.as_ref().ok()?);
    if path == Path::new("/proc/meminfo") {
        // Its other lines change all the time, and the configuration does not depend on them.
        meminfo(&String::from_utf8_lossy(content), "MemTotal").hash(&mut hasher);
    } else {
        content.hash(&mut hasher);
    }
    Some(hasher.finish())
}

/// Wraps the real `Machine`, and records which files are read.
#[derive(Default)]
struct NotingMachine {
    files: RefCell<Vec<(PathBuf, Option<u64>)>>,
}

impl Outside for NotingMachine {
    fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        let content = read(path);
        self.files.borrow_mut().push((path.to_owned(), hash_of(path, &content)));
        content
    }

    fn resolve(&self, host: &str) -> Option<IpAddr> {
        Machine.resolve(host)
    }

    fn variable(&self, name: &str) -> Option<String> {
        Machine.variable(name)
    }
}
