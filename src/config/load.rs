//! The only part of the configuration that touches the machine: reads files and variables, resolves names.

use std::io;
use std::net::{IpAddr, ToSocketAddrs};
use std::path::Path;

use super::assemble::{Outside, Request, assemble};
use super::{Config, ConfigError};

/// This machine.
pub struct Machine;

impl Outside for Machine {
    fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        std::fs::read(path)
    }

    fn resolve(&self, host: &str) -> Option<IpAddr> {
        host.parse().ok().or_else(|| (host, 0).to_socket_addrs().ok()?.next().map(|found| found.ip()))
    }

    fn variable(&self, name: &str) -> Option<String> {
        std::env::var_os(name).map(|value| value.to_string_lossy().into_owned())
    }
}

impl Config {
    /// Reads what `request` asks for, and refuses what this server may not start with.
    ///
    /// Errors: the first problem of the texts, then the first of [`Config::refusals`].
    pub fn load(request: &Request) -> Result<Config, ConfigError> {
        let config = Config::inspect(request)?;
        config.startable()?;
        Ok(config)
    }

    /// Reads without refusing, for `check-config`: call [`Config::startable`] before serving from it.
    pub fn inspect(request: &Request) -> Result<Config, ConfigError> {
        assemble(request, &Machine)
    }

    /// Looks up the names of members, which may take long: a warning if the others could not reach this one.
    #[doc(hidden)]
    pub fn out_of_reach(&self) -> Option<String> {
        let ensemble = self.ensemble.as_ref().filter(|_| !self.quorum.quorum_listen_on_all_ips)?;
        let own: Vec<&str> = ensemble.own.addresses.iter().map(|at| &*at.host).collect();
        let all: Vec<&str> = ensemble.members.values().flat_map(|it| &it.addresses).map(|at| &*at.host).collect();
        super::ensemble::out_of_reach(&own, &all, |host| Machine.resolve(host))
    }
}
