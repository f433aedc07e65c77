//! Finds the members of a running ensemble and their client ports, for a roll call.
//!
//! This needs only a session and the word `srvr`, which no server can switch off. So members may be Apache's.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Duration;

use ringkeeper_client::roll::{Answer, Roll, at_once, client_address};
use ringkeeper_client::{Client, Error, Options};
use ringkeeper_wire::base::{PeerAddress, ServerId};
use ringkeeper_zab::{Member, View};

/// How long a member has to answer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(3);

/// A client of a whole ensemble: a session, and the client ports of its members.
pub struct EnsembleClient {
    /// As the operator gave them.
    options: Options,
    /// For those of its servers that have given a session: the low byte of their id.
    ids: BTreeMap<PeerAddress, u8>,
    /// The client ports of the last call.
    pub addresses: BTreeMap<ServerId, PeerAddress>,
    /// The version that each member last reported.
    versions: Mutex<BTreeMap<ServerId, String>>,
    session: Option<Client>,
}

impl EnsembleClient {
    pub fn new(options: Options) -> EnsembleClient {
        EnsembleClient {
            options,
            ids: BTreeMap::new(),
            addresses: BTreeMap::new(),
            versions: Mutex::default(),
            session: None,
        }
    }

    pub fn options(&self) -> &Options {
        &self.options
    }

    /// One more client port, as if it had been on the command line.
    pub fn include(&mut self, server: PeerAddress) {
        if !self.options.servers.contains(&server) {
            self.options.servers.push(server);
        }
    }

    /// The version of a member that is not a ringkeeper.
    pub fn foreign_version(&self, id: ServerId) -> Option<String> {
        let version = self.versions.lock().expect("no holder panics").get(&id)?.clone();
        (!version.contains("ringkeeper")).then(|| version.split(['-', ',']).next().unwrap_or_default().to_owned())
    }

    /// The state of the server at an address, by `srvr`. It needs no session, and so no quorum.
    pub fn answer_at(&self, address: &PeerAddress) -> Answer {
        Answer::of(address, ringkeeper_client::ask(&self.options_for(address), address, "srvr"))
    }

    /// Uses the session. After a failure the next one is made with any member that is known by then.
    pub fn ask<T>(&mut self, request: impl FnOnce(&Client) -> Result<T, Error>) -> Result<T, Error> {
        let servers = self.options.servers.iter().chain(self.addresses.values()).cloned().collect();
        let options = Options { servers, ..self.options.clone() };
        let session = self.session.take().map_or_else(|| Client::connect(&options), Ok)?;
        let answer = request(&session);
        self.session = matches!(answer, Ok(_) | Err(Error::Refused(_))).then_some(session);
        answer
    }

    /// Which member the first server of the command line is.
    pub fn first(&self, view: &View) -> Option<ServerId> {
        let first = &self.options.servers[0];
        let Some(byte) = self.ids.get(first) else {
            return self.addresses.iter().find(|(_, address)| *address == first).map(|(id, _)| *id);
        };
        match view.members.keys().filter(|id| id.0 as u8 == *byte).collect::<Vec<_>>()[..] {
            [] => Some(ServerId(i64::from(*byte))), // The server follows without being listed.
            [id] => Some(*id),
            _ => None,
        }
    }

    /// Asks all members, and `joiner` if it is none yet.
    pub fn call(&mut self, joiner: Option<&Member>) -> Result<Roll, Error> {
        let config = self.ask(|session| session.sync("/").wait().and_then(|()| session.config(false).wait()))?;
        if config.bytes().is_empty() {
            return Err(Error::Protocol(
                "this is a lone server: nobody serves without it, and nobody can join it".into(),
            ));
        }
        let view = View::parse(&String::from_utf8_lossy(config.bytes()))
            .map_err(|fault| Error::Protocol(format!("the list of members cannot be read: {fault}")))?;
        let joiner = joiner.filter(|joiner| !view.members.contains_key(&joiner.id));
        let members: Vec<&Member> = view.members.values().chain(joiner).collect();
        self.find(&members);
        let everybody: Vec<ServerId> = members.iter().map(|member| member.id).collect();
        let mut roll = Roll::call(view, &everybody, |id| self.srvr(id));
        if let Some(joiner) =
            joiner.filter(|it| !self.addresses.contains_key(&it.id) && self.has_unknown_looking_server())
        {
            roll.answers.insert(joiner.id, Answer::NotServing);
        }
        Ok(roll)
    }

    /// A server without a leader gives no session, which would tell its id.
    fn has_unknown_looking_server(&self) -> bool {
        let is_known =
            |server: &PeerAddress| self.ids.contains_key(server) || self.addresses.values().any(|it| it == server);
        self.options.servers.iter().any(|server| !is_known(server) && self.answer_at(server) == Answer::NotServing)
    }

    fn options_for(&self, server: &PeerAddress) -> Options {
        Options { connect_timeout: ANSWER_TIMEOUT, ..self.options.at(server) }
    }

    /// Finds the client ports. No address stands for two members, so no server is counted twice.
    fn find(&mut self, members: &[&Member]) {
        let (usual_port, is_tls) = (self.options.servers[0].port, self.options.tls.is_some());
        let listed: BTreeMap<_, _> = members.iter().map(|it| (it.id, client_address(it, usual_port, is_tls))).collect();
        let is_unique = |address: &PeerAddress| listed.values().filter(|other| *other == address).count() == 1;
        let unknown = self.options.servers.iter().filter(|server| !is_unique(server) && !self.ids.contains_key(server));
        // A session's id begins with that of the server that has given it.
        let found: Vec<_> = at_once(&unknown.collect::<Vec<_>>(), |server| {
            Some(((*server).clone(), Client::connect(&self.options_for(server)).ok()?.status().session.server()))
        });
        self.ids.extend(found.into_iter().flatten());
        let address = |(id, listed_at): (&ServerId, &PeerAddress)| {
            let is_told_apart = listed.keys().filter(|other| other.0 as u8 == id.0 as u8).count() == 1;
            let given = self.options.servers.iter().find(|it| is_told_apart && self.ids.get(it) == Some(&(id.0 as u8)));
            // A name on the command line may be a balancer's, so a port in the member's own line goes first.
            let is_exact = !is_tls && members.iter().any(|it| it.id == *id && it.client.is_some());
            let listed_at = Some(listed_at).filter(|address| is_unique(address));
            Some((*id, if is_exact { listed_at.or(given) } else { given.or(listed_at) }?.clone()))
        };
        self.addresses = listed.iter().filter_map(address).collect();
    }

    fn srvr(&self, id: ServerId) -> Answer {
        let Some(address) = self.addresses.get(&id) else {
            return Answer::Silent("its client port is not known; name it in --server".into());
        };
        let response = ringkeeper_client::ask(&self.options_for(address), address, "srvr");
        if let Some(version) =
            response.as_deref().ok().and_then(|text| ringkeeper_client::field(text, "Zookeeper version"))
        {
            self.versions.lock().expect("no holder panics").insert(id, version.to_owned());
        }
        Answer::of(address, response)
    }
}
