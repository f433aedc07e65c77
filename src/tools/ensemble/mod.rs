//! How every command finds the members of an ensemble: through [`Ensemble`], which holds `--server` and `--admin`.
//!
//! Without `--admin`, admin ports are guessed from the hosts in `--server`. A request without a login gives the
//! [`Identity`] of the server behind a port, and with it the other members.
//!
//! | a command needs | it uses | which works |
//! |---|---|---|
//! | any one admin port, and perhaps the others | [`Ensemble::choose`], [`Ensemble::others`] | without a quorum |
//! | an answer of some or all admin ports | `requests.rs` | without a quorum |
//! | all that can be known of each member | `observe.rs` | without a quorum, and with either port alone |
//! | who is in sync, to change or stop members | `roll.rs` | only with a quorum, but without any admin port |
//!
//! `ask.rs` has single requests with a hard timeout. `same_ensemble.rs` checks that both flags mean one ensemble.

pub(crate) mod ask;
mod identity;
pub(crate) mod observe;
pub(crate) mod requests;
pub(crate) mod roll;
mod same_ensemble;

use std::sync::OnceLock;
use std::time::Duration;

pub(crate) use identity::{AdminAddress, Identity, missing_writes, replace_wildcard_host};
use ringkeeper_client::{Error, Options, at_once};
use ringkeeper_remote::{AdminArg, ConnectArgs, http};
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
fn guess(options: &Options, server: &PeerAddress) -> AdminAddress {
    let usual = AdminAddress::with_default_port(&server.host);
    let options =
        Options { connect_timeout: options.connect_timeout.min(LOCAL_IDENTIFY_TIMEOUT), ..anonymous_options(options) };
    let has_client_port =
        |admin: &AdminAddress| Identity::ask(&options, admin).is_ok_and(|it| it.client_ports.contains(&server.port));
    local_808n_address(server).filter(|numbered| !has_client_port(&usual) && has_client_port(numbered)).unwrap_or(usual)
}

#[derive(Clone, Debug, clap::Args)]
pub(crate) struct EnsembleArgs {
    #[command(flatten)]
    pub admin: AdminArg,
    #[command(flatten)]
    pub connect: ConnectArgs,
}

impl EnsembleArgs {
    /// Reads the stores and the password, but contacts no server.
    pub(crate) fn open(&self) -> Result<Ensemble, String> {
        Ensemble::new(self.connect.options()?, self.admin.list.as_deref())
    }
}

pub(crate) struct Ensemble {
    pub options: Options,
    /// The ports in `--admin`.
    pub named: Vec<AdminAddress>,
    /// Without `--admin`, a port for each server in `--server`. They are guessed when they are first needed.
    guessed: OnceLock<Vec<AdminAddress>>,
}

impl Ensemble {
    /// `admin` is the value of `--admin`.
    pub(crate) fn new(options: Options, admin: Option<&str>) -> Result<Ensemble, String> {
        let named = admin.map_or(Ok(Vec::new()), AdminAddress::parse_list)?;
        Ok(Ensemble { options, named, guessed: OnceLock::new() })
    }

    /// True without `--admin`. A guessed port may belong to another program or server, which must not get the password.
    pub(crate) fn is_guess(&self) -> bool {
        self.named.is_empty()
    }

    /// The admin ports at which the search starts.
    pub(crate) fn ports(&self) -> &[AdminAddress] {
        if self.is_guess() { self.guessed.get_or_init(|| self.guess_ports()) } else { &self.named }
    }

    fn guess_ports(&self) -> Vec<AdminAddress> {
        let mut ports: Vec<_> = at_once(&self.options.servers, |server| guess(&self.options, server));
        ports.dedup();
        ports
    }

    /// Asks who is at `address`, without a login. The answer may be from any server.
    pub(crate) fn identity_at(&self, address: &AdminAddress) -> Result<Identity, Error> {
        Identity::ask(&anonymous_options(&self.options), address)
    }

    /// Identifies the server at `address`. Fails if it does not answer, or if a guessed port does not show that it
    /// belongs to a server in `--server`.
    pub(crate) fn identify(&self, address: &AdminAddress) -> Result<Identity, Error> {
        let (identity, options) = (self.identity_at(address)?, &self.options);
        match &identity.client_ports[..] {
            ports if !self.is_guess() || options.servers.iter().any(|it| ports.contains(&it.port)) => Ok(identity),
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

    /// Chooses the port to use. A single named port is chosen without being asked.
    pub(crate) fn choose(&self) -> Result<AdminAddress, String> {
        match &self.named[..] {
            [only] => Ok(only.clone()),
            _ => self.identify_best().map(|(address, _)| address),
        }
    }

    /// Prefers a ringkeeper server that is ready, then any ringkeeper server, then any server. `is_list_current`
    /// identifies ringkeeper.
    pub(crate) fn identify_best(&self) -> Result<(AdminAddress, Identity), String> {
        let (mut others, mut errors) = (Vec::new(), Vec::new());
        for address in self.ports() {
            match self.identify(address) {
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
    /// With an `earlier` answer of `first`, this works even if `first` has failed since.
    pub(crate) fn others(&self, first: &AdminAddress, earlier: Option<Identity>) -> Vec<(AdminAddress, Identity)> {
        let identity = earlier.unwrap_or_else(|| self.identity_at(first).unwrap_or_default());
        let Identity { id, list: Some(list), admin_ports, ensemble, .. } = identity else { return Vec::new() };
        // Use the admin address that `first` reports for a member, or else the port of `first` on that member's host.
        let reported = list.members.values().filter(|member| Some(member.id) != id).map(|member| {
            first.resolve_reported(
                admin_ports.get(&member.id).cloned().unwrap_or_else(|| first.with_host(&member.addresses[0].host).at),
            )
        });
        let addresses = Vec::from_iter(self.ports().iter().cloned().chain(reported));
        let answers: Vec<_> = at_once(&addresses, |address| Some((address.clone(), self.identity_at(address).ok()?)));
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
