//! Finds the admin ports for a command. They come from `--admin`, or are guessed from the hosts in `--server`.
//!
//! A request without a login gives the [`Identity`] of the server behind a port.

pub(crate) mod ask;
mod identity;
pub(crate) mod observe;
pub(crate) mod requests;
pub(crate) mod roll;
mod same_ensemble;

use std::time::Duration;

pub(crate) use identity::{AdminAddress, Identity, missing_writes, replace_wildcard_host};
use ringkeeper_client::at_once;
use ringkeeper_client::{Error, Options};
use ringkeeper_remote::http;
use ringkeeper_wire::base::PeerAddress;
pub(crate) use same_ensemble::{check_same_ensemble, check_without_session};

/// The time that a port gets to identify itself. A member gets the same time to learn of a new session.
const IDENTIFY_TIMEOUT: Duration = Duration::from_secs(3);
/// The same time for a guessed local port, which may belong to another program.
const LOCAL_IDENTIFY_TIMEOUT: Duration = Duration::from_secs(1);

/// The options for identifying a port: no login, and a short timeout.
pub(crate) fn anonymous_options(options: &Options) -> Options {
    Options { login: None, connect_timeout: options.connect_timeout.min(IDENTIFY_TIMEOUT), ..options.clone() }
}

/// Tries one of ringkeeper's own HTTP routes, and falls back to ZooKeeper's AdminServer `commands`.
/// Apache ZooKeeper or a proxy may lack the route.
///
/// A single garbled response gives the same error as a missing route. So after the commands have succeeded, the route
/// gets a second try. The result of the commands is used only if that try fails too.
pub(crate) fn route_or_commands<T>(
    route: impl Fn() -> Result<T, Error>,
    commands: impl FnOnce() -> Result<T, Error>,
) -> Result<T, Error> {
    let fallback = match route() {
        Err(Error::Protocol(_)) => commands()?,
        answer => return answer,
    };
    match route() {
        Err(Error::Protocol(_) | Error::Unreachable(_)) => Ok(fallback),
        answer => answer,
    }
}

/// Members that share a machine cannot all use port 8080. By convention, client port 218N has admin port 808N there.
fn local_808n_address(server: &PeerAddress) -> Option<AdminAddress> {
    let number = server.port.checked_sub(2180).filter(|it| (1..=9).contains(it) && http::is_on_this_host(server))?;
    Some(AdminAddress { scheme: "", at: PeerAddress { port: http::ADMIN_PORT + number, ..server.clone() } })
}

/// Guesses the admin port of `server`, for a command without `--admin`. The guess is normally port 8080.
///
/// For a local server such as `localhost:2182`, port 8082 is considered too. It is chosen if its server has the client
/// port 2182, and the server at port 8080 does not.
pub(crate) fn guess(options: &Options, server: &PeerAddress) -> AdminAddress {
    let usual = AdminAddress::with_default_port(&server.host);
    let options =
        Options { connect_timeout: options.connect_timeout.min(LOCAL_IDENTIFY_TIMEOUT), ..anonymous_options(options) };
    let has_client_port =
        |admin: &AdminAddress| Identity::ask(&options, admin).is_ok_and(|it| it.client_ports.contains(&server.port));
    local_808n_address(server).filter(|numbered| !has_client_port(&usual) && has_client_port(numbered)).unwrap_or(usual)
}

pub(crate) struct AdminPorts {
    pub addresses: Vec<AdminAddress>,
    /// True without `--admin`. A guessed port may belong to another program or server, which must not get the password.
    pub is_guess: bool,
}

impl AdminPorts {
    /// `list`: the value of `--admin`.
    pub(crate) fn new(options: &Options, list: Option<&str>) -> Result<AdminPorts, String> {
        let usual = || Ok(options.servers.iter().map(|server| guess(options, server)).collect());
        let mut addresses = list.map_or_else(usual, AdminAddress::parse_list)?;
        addresses.dedup();
        Ok(AdminPorts { addresses, is_guess: list.is_none() })
    }

    /// Identifies the server at `address`. Fails if it does not answer, or if a guessed port does not show that it
    /// belongs to a server in `--server`.
    pub(crate) fn identify(&self, options: &Options, address: &AdminAddress) -> Result<Identity, Error> {
        let identity = Identity::ask(&anonymous_options(options), address)?;
        match &identity.client_ports[..] {
            ports if !self.is_guess || options.servers.iter().any(|it| ports.contains(&it.port)) => Ok(identity),
            [port, ..] => Err(Error::Protocol(format!(
                "{address} belongs to the server with the client port {port}, which --server does not name"
            ))),
            // Apache ZooKeeper reports no client port while it has no leader, and never a TLS port.
            [] if options.login.is_none() => Ok(identity),
            [] => Err(Error::Protocol(format!(
                "{address} does not show that it belongs to a server in --server, so it gets no login"
            ))),
        }
    }

    /// Chooses the port to use. Prefers a ringkeeper server that is ready, then any ringkeeper server, then any server.
    pub(crate) fn choose(&self, options: &Options) -> Result<AdminAddress, String> {
        if let Some(only) = self.single_explicit_address() {
            return Ok(only.clone());
        }
        self.identify_best(options).map(|(address, _)| address)
    }

    /// As [`AdminPorts::choose`], with the port's identity. A single named port is chosen even if it gives none.
    pub(crate) fn choose_and_identify(&self, options: &Options) -> Result<(AdminAddress, Option<Identity>), String> {
        match (self.identify_best(options), self.single_explicit_address()) {
            (Ok((address, identity)), _) => Ok((address, Some(identity))),
            (Err(_), Some(only)) => Ok((only.clone(), None)),
            (Err(why), None) => Err(why),
        }
    }

    fn single_explicit_address(&self) -> Option<&AdminAddress> {
        self.addresses.first().filter(|_| self.addresses.len() == 1 && !self.is_guess)
    }

    /// Asks the ports with the preferences of [`AdminPorts::choose`]. `is_list_current` identifies ringkeeper.
    pub(crate) fn identify_best(&self, options: &Options) -> Result<(AdminAddress, Identity), String> {
        let (mut others, mut errors) = (Vec::new(), Vec::new());
        for address in &self.addresses {
            match self.identify(options, address) {
                Ok(identity) if identity.is_list_current && identity.not_ready_reason.is_none() => {
                    return Ok((address.clone(), identity));
                }
                Ok(identity) => others.push((address.clone(), identity)),
                Err(why) => errors.push(why.to_string()),
            }
        }
        others.into_iter().min_by_key(|(_, identity)| !identity.is_list_current).ok_or_else(|| errors.join("; "))
    }

    /// Finds the reachable admin ports of the other members in the ensemble of `first`. Ready members come first.
    pub(crate) fn others(&self, options: &Options, first: &AdminAddress) -> Vec<AdminAddress> {
        let identity = Identity::ask(&anonymous_options(options), first).unwrap_or_default();
        self.others_than(options, first, identity)
    }

    /// Like [`AdminPorts::others`], but uses an earlier answer of `first`, so it works even if `first` has failed
    /// since.
    pub(crate) fn others_than(&self, options: &Options, first: &AdminAddress, identity: Identity) -> Vec<AdminAddress> {
        self.identify_others(options, first, identity).into_iter().map(|(address, _)| address).collect()
    }

    /// As [`AdminPorts::others_than`], with each port's identity.
    pub(crate) fn identify_others(
        &self,
        options: &Options,
        first: &AdminAddress,
        identity: Identity,
    ) -> Vec<(AdminAddress, Identity)> {
        let options = &anonymous_options(options);
        let Identity { id, list: Some(list), admin_ports, ensemble, .. } = identity else { return Vec::new() };
        // Use the admin address that `first` reports for a member, or else the port of `first` on that member's host.
        let named = list.members.values().filter(|member| Some(member.id) != id).map(|member| {
            first.resolve_reported(
                admin_ports.get(&member.id).cloned().unwrap_or_else(|| first.with_host(&member.addresses[0].host).at),
            )
        });
        let addresses = Vec::from_iter(self.addresses.iter().cloned().chain(named));
        let answers: Vec<_> =
            at_once(&addresses, |address| Some((address.clone(), Identity::ask(options, address).ok()?)));
        // Keep only the ports that turn out to belong to another member of the same ensemble.
        let mut found = Vec::from_iter(answers.into_iter().flatten().filter(|(_, it)| {
            it.id != id
                && !it.ensemble.differs_from(&ensemble)
                && list.members.values().any(|member| it.is_member(member))
        }));
        found.sort_by_key(|(_, it)| (it.not_ready_reason.is_some(), it.id));
        found.dedup_by_key(|(_, it)| it.id);
        found
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// This happens behind a proxy that forwards only `/commands`.
    #[test]
    fn the_commands_serve_while_the_route_keeps_failing() {
        assert_eq!(route_or_commands(|| Err(Error::Protocol("status 502".to_owned())), || Ok(7)), Ok(7));
    }
}
