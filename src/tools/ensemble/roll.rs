//! Finds the members of a running ensemble and their client ports, and asks each member for its state (a *roll call*).
//!
//! This needs only a session and the four-letter word `srvr`, which cannot be disabled. So it also works with Apache
//! ZooKeeper.
//!
//! A `server.N` line may lack the client port, and `srvr` does not report a server's id. To find out which member is
//! behind an address in `--server`, this file opens a session there. The first byte of a session id is the low byte of
//! the id of the server that issued it.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Duration;

use ringkeeper_client::{Answer, Client, Error, Options, at_once};
use ringkeeper_remote::http::is_on_this_host;
use ringkeeper_remote::roll::{Roll, client_address};
use ringkeeper_remote::stopping::Obstacles;
use ringkeeper_wire::base::{PeerAddress, ServerId};
use ringkeeper_zab::{Member, View};

/// How long a member has to answer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(3);

pub(crate) const PORT_UNKNOWN: &str = "its client port is not known; name it in --server";

pub(crate) const LIST_REFUSED: &str =
    "an access rule or the ACL does not allow reading the list of members in /zookeeper/config";

/// A client of a whole ensemble: a session, and the client ports of its members.
pub(crate) struct EnsembleClient {
    /// The connection options from the command line.
    pub options: Options,
    /// For addresses in `--server`, the low byte of that server's id. It is taken from a session id that the server
    /// issued.
    id_low_bytes: BTreeMap<PeerAddress, u8>,
    /// The client ports that the last roll call used.
    pub addresses: BTreeMap<ServerId, PeerAddress>,
    /// The version that each member last reported.
    versions: Mutex<BTreeMap<ServerId, String>>,
    /// The members' answers to `srvr` in the last call.
    answers: Mutex<BTreeMap<ServerId, String>>,
    session: Option<Client>,
}

impl EnsembleClient {
    pub(crate) fn new(options: Options) -> EnsembleClient {
        EnsembleClient {
            options,
            id_low_bytes: BTreeMap::new(),
            addresses: BTreeMap::new(),
            versions: Mutex::default(),
            answers: Mutex::default(),
            session: None,
        }
    }

    /// One more client port, as if it had been on the command line.
    pub(crate) fn add_address(&mut self, server: PeerAddress) {
        if !self.options.servers.contains(&server) {
            self.options.servers.push(server);
        }
    }

    /// The member's version, if it runs Apache ZooKeeper.
    pub(crate) fn apache_version(&self, id: ServerId) -> Option<String> {
        let versions = self.versions.lock().expect("no holder panics");
        let (product, number) = release(versions.get(&id)?);
        (product == APACHE).then(|| number.to_owned())
    }

    /// Whether the member runs ringkeeper 0.8. Release 0.10.0 deletes this.
    pub(crate) fn drops_tls_ports(&self, id: ServerId) -> bool {
        let versions = self.versions.lock().expect("no holder panics");
        versions.get(&id).map(|it| release(it)).is_some_and(|(it, number)| it != APACHE && number.starts_with("0.8."))
    }

    /// The state of the server at an address, by `srvr`. It needs no session, and so no quorum.
    pub(crate) fn answer_at(&self, address: &PeerAddress) -> Answer {
        Answer::of(address, ringkeeper_client::ask(&self.options_for(address), address, "srvr"))
    }

    /// Runs a request in the session. After a connection failure, the next request opens a session with any known
    /// member.
    pub(crate) fn with_session<T>(&mut self, request: impl FnOnce(&Client) -> Result<T, Error>) -> Result<T, Error> {
        let servers = self.options.servers.iter().chain(self.addresses.values()).cloned().collect();
        let options = Options { servers, ..self.options.clone() };
        let session = self.session.take().map_or_else(|| Client::connect_in_order(&options), Ok)?;
        let answer = request(&session);
        self.session = matches!(answer, Ok(_) | Err(Error::Refused(_))).then_some(session);
        answer
    }

    /// The id of the first server in `--server`. `None` if it is unknown, or if several members' ids share its low
    /// byte.
    pub(crate) fn first_server_id(&self, view: &View) -> Option<ServerId> {
        let first = &self.options.servers[0];
        let Some(byte) = self.id_low_bytes.get(first) else {
            return self.addresses.iter().find(|(_, address)| *address == first).map(|(id, _)| *id);
        };
        match view.members.keys().filter(|id| id.0 as u8 == *byte).collect::<Vec<_>>()[..] {
            [] => Some(ServerId(i64::from(*byte))), // The server follows without being listed.
            [id] => Some(*id),
            _ => None,
        }
    }

    /// Takes a roll call of all members, and of `joiner` if it is not a member yet.
    pub(crate) fn roll_call(&mut self, joiner: Option<&Member>) -> Result<Roll, Error> {
        let standalone_error = || {
            Error::Protocol(
                "this is a standalone server: stopping it stops the service, and it cannot have other members".into(),
            )
        };
        let view = self.with_session(read_member_list)?.ok_or_else(standalone_error)?;
        let joiner = joiner.filter(|joiner| !view.members.contains_key(&joiner.id));
        let members: Vec<&Member> = view.members.values().chain(joiner).collect();
        self.find(&members);
        self.answers = Mutex::default();
        let server_ids: Vec<ServerId> = members.iter().map(|member| member.id).collect();
        let mut roll = Roll::call(view, &server_ids, |id| self.srvr(id));
        let forwarded = forwarded_ports(&roll, &self.id_low_bytes);
        if !forwarded.is_empty() {
            self.addresses.extend(forwarded);
            roll = Roll::call(roll.view, &server_ids, |id| self.srvr(id));
        }
        // If the new server's address is unknown, assume that it is the unidentified server that seeks a leader.
        if let Some(joiner) =
            joiner.filter(|it| !self.addresses.contains_key(&it.id) && self.has_unknown_looking_server())
        {
            roll.answers.insert(joiner.id, Answer::NotServing);
        }
        Ok(roll)
    }

    /// Whether an unidentified server in `--server` is looking for a leader. Such a server grants no session, so its id
    /// cannot be found out.
    fn has_unknown_looking_server(&self) -> bool {
        let is_known = |server: &PeerAddress| {
            self.id_low_bytes.contains_key(server) || self.addresses.values().any(|it| it == server)
        };
        self.options.servers.iter().any(|server| !is_known(server) && self.answer_at(server) == Answer::NotServing)
    }

    fn options_for(&self, server: &PeerAddress) -> Options {
        Options { connect_timeout: ANSWER_TIMEOUT, ..self.options.at(server) }
    }

    /// Fills `addresses`. An address in `--server` needs a session to identify it, unless it matches exactly one
    /// `server.N` line.
    fn find(&mut self, members: &[&Member]) {
        let listed = listed_ports(members, &self.options);
        let unknown =
            self.options.servers.iter().filter(|it| !is_unique(&listed, it) && !self.id_low_bytes.contains_key(it));
        let found: Vec<_> = at_once(&unknown.collect::<Vec<_>>(), |server| {
            Some((
                (*server).clone(),
                Client::connect_in_order(&self.options_for(server)).ok()?.status().session.server(),
            ))
        });
        self.id_low_bytes.extend(found.into_iter().flatten());
        self.addresses = client_ports(members, &self.options, &self.id_low_bytes);
    }

    fn srvr(&self, id: ServerId) -> Answer {
        let Some(address) = self.addresses.get(&id) else {
            return Answer::Silent(PORT_UNKNOWN.into());
        };
        let response = ringkeeper_client::ask(&self.options_for(address), address, "srvr");
        if let Some(version) =
            response.as_deref().ok().and_then(|text| ringkeeper_client::field(text, "Zookeeper version"))
        {
            self.versions.lock().expect("no holder panics").insert(id, version.to_owned());
        }
        if let Ok(text) = &response {
            self.answers.lock().expect("no holder panics").insert(id, text.clone());
        }
        Answer::of(address, response)
    }

    /// What the members reported in the last roll call, whose result is `roll`.
    pub(crate) fn obstacles(&self, roll: &Roll) -> Obstacles {
        Obstacles::of(roll, self.answers.lock().expect("no holder panics").iter().map(|(id, srvr)| (*id, &**srvr)))
    }
}

pub(crate) const APACHE: &str = "Apache";

/// The product and its number, from the version that a server reports.
pub(crate) fn release(version: &str) -> (&'static str, &str) {
    let (product, rest) = version.split_once("ringkeeper-").map_or((APACHE, version), |(_, rest)| ("ringkeeper", rest));
    (product, rest.split(['-', ',']).next().unwrap_or_default())
}

/// The current list of members. `None` on a standalone server.
pub(crate) fn read_member_list(session: &Client) -> Result<Option<View>, Error> {
    let config = session.sync("/").wait().and_then(|()| session.config(false).wait())?;
    let view = (!config.bytes().is_empty()).then(|| View::parse(&String::from_utf8_lossy(config.bytes())));
    view.transpose().map_err(|fault| Error::Protocol(format!("the list of members cannot be read: {fault}")))
}

/// The client address that each `server.N` line suggests. If a line lacks the needed port, the port of the first
/// `--server` is assumed. Members on one host may then get the same address.
fn listed_ports(members: &[&Member], options: &Options) -> BTreeMap<ServerId, PeerAddress> {
    members.iter().map(|it| (it.id, client_address(it, options.servers[0].port, options.tls.is_some()))).collect()
}

fn is_unique(listed: &BTreeMap<ServerId, PeerAddress>, address: &PeerAddress) -> bool {
    listed.values().filter(|other| *other == address).count() == 1
}

/// Whether the member's `server.N` line has the port that this command needs.
pub(crate) fn has_exact_port(member: &Member, options: &Options) -> bool {
    member.client_for(options.tls.is_some()).is_some()
}

/// Finds local ports that lead to members whose listed addresses do not answer, as with `kubectl port-forward`.
pub(crate) fn forwarded_ports(roll: &Roll, id_low_bytes: &BTreeMap<PeerAddress, u8>) -> Vec<(ServerId, PeerAddress)> {
    // The id's low byte must match exactly one member. A member on this host needs no forwarding.
    let member = |byte: u8| match Vec::from_iter(roll.answers.iter().filter(|(id, _)| id.0 as u8 == byte))[..] {
        [(id, Answer::Silent(_))] if !roll.view.members.get(id)?.hosts().any(is_loopback) => Some(*id),
        _ => None,
    };
    let local = id_low_bytes.iter().filter(|(address, _)| is_on_this_host(address));
    local.filter_map(|(address, byte)| Some((member(*byte)?, address.clone()))).collect()
}

fn is_loopback(host: &str) -> bool {
    is_on_this_host(&PeerAddress { host: host.to_owned(), port: 0 })
}

/// Chooses a client address for each member. `id_low_bytes` maps addresses in `--server` to the low byte of their
/// server's id.
/// No address is used for two members, so no server is counted twice.
pub(crate) fn client_ports(
    members: &[&Member],
    options: &Options,
    id_low_bytes: &BTreeMap<PeerAddress, u8>,
) -> BTreeMap<ServerId, PeerAddress> {
    let listed = listed_ports(members, options);
    let address = |member: &&Member| {
        let byte = member.id.0 as u8;
        let has_unique_low_byte = listed.keys().filter(|other| other.0 as u8 == byte).count() == 1;
        let given = options.servers.iter().find(|it| has_unique_low_byte && id_low_bytes.get(it) == Some(&byte));
        let listed_at = listed.get(&member.id).filter(|address| is_unique(&listed, address));
        // An address in `--server` may be a load balancer, so prefer the port in the member's own line.
        let found = if has_exact_port(member, options) { listed_at.or(given) } else { given.or(listed_at) };
        Some((member.id, found?.clone()))
    };
    members.iter().filter_map(address).collect()
}
