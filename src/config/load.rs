//! Loads a configuration from the real machine: reads files and environment variables, and resolves host names.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, Read};
use std::net::{IpAddr, ToSocketAddrs};
use std::path::{Path, PathBuf};
use std::time::Duration;

use super::assemble::{Outside, Request, assemble};
use super::{Config, ConfigError};

/// This machine.
pub struct Machine;

impl Outside for Machine {
    fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        std::fs::read(path)
    }

    fn read_start(&self, path: &Path, limit: usize) -> io::Result<Vec<u8>> {
        // Opening a pipe would wait for a writer.
        if !path.metadata()?.is_file() {
            return Err(io::Error::other("it is not a regular file"));
        }
        let mut bytes = Vec::new();
        File::open(path)?.take(limit as u64).read_to_end(&mut bytes)?;
        Ok(bytes)
    }

    fn resolve(&self, host: &str) -> Option<IpAddr> {
        look_up(host).ok()?
    }

    fn why_unresolved(&self, host: &str) -> &'static str {
        match look_up(host) {
            Err(error) if is_temporary(&error) => {
                "cannot be resolved now, because no name server answers (a starting server would wait for DNS)"
            }
            _ => "cannot be resolved",
        }
    }

    fn variable(&self, name: &str) -> Option<String> {
        std::env::var_os(name).map(|value| value.to_string_lossy().into_owned())
    }
}

fn look_up(host: &str) -> io::Result<Option<IpAddr>> {
    Ok((host, 0).to_socket_addrs()?.next().map(|found| found.ip()))
}

/// Detects EAI_AGAIN by the message of glibc or musl, because the standard library drops the error code.
fn is_temporary(error: &io::Error) -> bool {
    ["Temporary failure", "Try again"].iter().any(|text| error.to_string().contains(text))
}

/// Like [`Machine`], but records the files that it reads. It also retries DNS lookups, because the name server may be
/// starting at the same time.
#[derive(Default)]
struct StartingMachine {
    files_read: RefCell<BTreeSet<PathBuf>>,
}

impl Outside for StartingMachine {
    fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        Machine.read(path).inspect(|_| _ = self.files_read.borrow_mut().insert(path.into()))
    }

    fn read_start(&self, path: &Path, limit: usize) -> io::Result<Vec<u8>> {
        Machine.read_start(path, limit).inspect(|_| _ = self.files_read.borrow_mut().insert(path.into()))
    }

    fn resolve(&self, host: &str) -> Option<IpAddr> {
        for attempt in 0_u64.. {
            match look_up(host) {
                Err(error) if is_temporary(&error) && attempt.is_multiple_of(10) => {
                    tracing::warn!(code = "RK1011", host, "startup is waiting for DNS: no name server answers");
                }
                Err(error) if is_temporary(&error) => {}
                found => return found.ok()?,
            }
            std::thread::sleep(Duration::from_millis(500));
        }
        None
    }

    fn variable(&self, name: &str) -> Option<String> {
        Machine.variable(name)
    }
}

impl Config {
    /// As [`Config::load`], but waits for a name server that does not answer.
    pub fn load_to_start(request: &Request) -> Result<Config, ConfigError> {
        let machine = StartingMachine::default();
        let mut config = assemble(request, &machine)?;
        config.files_read = Vec::from_iter(machine.files_read.into_inner());
        config.startable().map(|()| config)
    }

    /// Loads a configuration for a server. Returns the first parse error, or else the first of [`Config::refusals`].
    pub fn load(request: &Request) -> Result<Config, ConfigError> {
        let config = Config::inspect(request)?;
        config.startable()?;
        Ok(config)
    }

    /// Loads a configuration even if a server could not start with it. Call [`Config::startable`] before serving from
    /// it.
    pub fn inspect(request: &Request) -> Result<Config, ConfigError> {
        assemble(request, &Machine)
    }

    /// Warns if this member listens on loopback while others are remote. Resolves host names, so it may block for long.
    pub fn out_of_reach(&self) -> Option<String> {
        let ensemble = self.ensemble.as_ref().filter(|_| !self.quorum.quorum_listen_on_all_ips)?;
        let own: Vec<&str> = ensemble.own.addresses.iter().map(|at| &*at.host).collect();
        let all: Vec<&str> = ensemble.members.values().flat_map(|it| &it.addresses).map(|at| &*at.host).collect();
        super::ensemble::out_of_reach(&own, &all, |host| Machine.resolve(host))
    }
}
