//! `container check`: the Helm chart runs this before an upgrade, to reject settings with which the new pods would
//! fail.

use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::path::Path;

use crate::error::{CommandError, Outcome};
use ringkeeper_config::assemble::assemble_all;
use ringkeeper_config::environment::{Places, Written};
use ringkeeper_config::{ConfigError, ConfigErrorKind, Machine, Outside, Request, access};
use ringkeeper_state::tree::auth::DigestAlg;

const ZOO_CFG: &str = "/conf/zoo.cfg";

/// A fake host whose only file is zoo.cfg. Holds that file's contents.
struct FakeHost(Vec<u8>);

impl Outside for FakeHost {
    fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        if path == Path::new(ZOO_CFG) {
            return Ok(self.0.clone());
        }
        Err(io::ErrorKind::NotFound.into())
    }
    fn resolve(&self, host: &str) -> Option<IpAddr> {
        Some(host.parse().unwrap_or(Ipv4Addr::LOCALHOST.into()))
    }
    fn variable(&self, name: &str) -> Option<String> {
        Machine.variable(name)
    }
}

/// Checks the new access file, which lists digest users and permissions for subtrees. The chart passes its text in a
/// variable, with placeholders for the password hashes.
fn check_access_rules(algorithm: DigestAlg) -> Result<(), ConfigError> {
    use DigestAlg::{Sha224, Sha256, Sha384, Sha512};
    let Ok(text) = std::env::var("NEW_ACCESS_RULES") else { return Ok(()) };
    let parse = |algorithm| access::parse(Path::new("access.toml"), text.as_bytes(), algorithm).map(drop);
    // The servers may get their hash algorithm from a source that this checking pod cannot see. The chart then sets
    // this variable, and the file passes if it is valid for any algorithm.
    let is_unknown = std::env::var_os("DIGEST_ALGORITHM_IS_UNKNOWN").is_some();
    match is_unknown && [Sha224, Sha256, Sha384, Sha512].into_iter().any(|it| parse(it).is_ok()) {
        true => Ok(()),
        false => parse(algorithm),
    }
}

/// Checks the variables, and that new pods can join the running ones.
///
/// The chart summarizes how members connect to each other (TLS, SASL, names and ports) in a string.
/// `links[0]` is that string for the new pods, and the other items are the strings that are compatible with it.
/// `RUNNING_LINKS` is the string of the running pods, and must match one item.
pub(super) fn check(links: &[String]) -> Outcome {
    let running = std::env::var("RUNNING_LINKS").unwrap_or_default();
    // Compare prefixes, because the chart omits the client port from the string if scaling is off.
    if let Some(new) =
        links.first().filter(|_| !links.iter().any(|it| it.starts_with(&running) || running.starts_with(it)))
    {
        let text = format!(
            "the new pods ({new}) would be unable to join the running pods ({running}). Change tls.quorum and auth.quorum one \
             step at a time: off, accept, use, require. To change ports or names, set replicaCount=0 first. If this is a \
             rollback that changes the number of members, use `helm upgrade` instead"
        );
        return Err(CommandError::new("RK1508", text).with_exit_code(2));
    }
    let places = Places { data: "/data".into(), journal: "/data".into(), secrets: "/secrets".into() };
    let written = Written::of(&mut super::environment(), &places)?;
    let host = FakeHost(written.zoo_cfg(b""));
    let (config, errors) = assemble_all(&Request::file(ZOO_CFG), &host);
    check_access_rules(config.auth.rules.digest_alg)?;
    // This pod lacks the servers' volumes and Secrets. So ignore errors that name a missing file, and report only
    // invalid or unsupported values.
    let mut errors = errors.into_iter().chain(config.refusals).filter(|it| it.unreadable_file.is_none());
    errors
        .find(|it| matches!(it.kind, ConfigErrorKind::Value | ConfigErrorKind::Unsupported))
        .map_or(Ok(()), |it| Err(it.into()))
}
