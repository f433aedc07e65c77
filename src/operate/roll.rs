//! A roll call of a running ensemble: who the members are, and which of them are in step with the leader.
//!
//! It needs a session and the word `srvr`, which no server can switch off. So members may be Apache's.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::{Duration, Instant};

use crate::base::{PeerAddress, ServerId, Zxid};
use crate::client::{self, Client, Error, Options};
use crate::zab::{Member, View};

/// How long a member has to answer.
const PATIENCE: Duration = Duration::from_secs(3);
/// A learner is in step if it has, within this time, all that its leader had.
const LAG_MAX: Duration = Duration::from_secs(1);

/// What a server says of itself.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Answer {
    /// Nothing, for this reason.
    Silent(String),
    /// It runs, and looks for a leader or catches up.
    NotServing,
    Serving {
        mode: String,
        zxid: Zxid,
    },
}

#[derive(Clone, Debug)]
pub struct Roll {
    pub view: View,
    /// Of each member, and of the server that wants to become one.
    pub answers: BTreeMap<ServerId, Answer>,
}

impl Roll {
    /// A deposed leader may not know it yet, so the newest counts.
    pub fn leader(&self) -> Option<(Zxid, ServerId)> {
        let leaders = self.view.voters().filter(|id| self.mode(*id) == Some("leader"));
        leaders.filter_map(|id| Some((self.zxid(id)?, id))).max()
    }

    pub fn mode(&self, id: ServerId) -> Option<&str> {
        if let Answer::Serving { mode, .. } = self.answers.get(&id)? { Some(mode) } else { None }
    }

    pub fn zxid(&self, id: ServerId) -> Option<Zxid> {
        if let Answer::Serving { zxid, .. } = self.answers.get(&id)? { Some(*zxid) } else { None }
    }

    fn learns(&self, id: ServerId) -> bool {
        matches!(self.mode(id), Some("follower" | "observer"))
    }

    pub fn is_in_step(&self, id: ServerId) -> bool {
        let (Some((goal, leader)), Some(zxid)) = (self.leader(), self.zxid(id)) else { return false };
        // Until the first write of an epoch, Apache's learners show the last zxid of the one before.
        id == leader || self.learns(id) && zxid.epoch() <= goal.epoch() && (zxid >= goal || goal.counter() == 0)
    }

    /// Whether it would acknowledge a proposal now.
    pub fn acknowledges(&self, id: ServerId) -> bool {
        self.is_in_step(id) && self.mode(id) != Some("observer")
    }

    /// In words that follow "server N".
    pub fn state(&self, id: ServerId) -> String {
        match (&self.answers[&id], self.leader()) {
            _ if self.is_in_step(id) => "is in step".into(),
            (Answer::Silent(why), _) => format!("is silent ({why})"),
            (Answer::NotServing, _) => "looks for a leader or catches up".into(),
            (Answer::Serving { zxid, .. }, Some((goal, _))) if self.learns(id) && zxid.epoch() == goal.epoch() => {
                format!("is {} transactions behind", goal.0 - zxid.0)
            }
            (Answer::Serving { mode, .. }, Some(_)) => format!("is {mode}, but not with this leader"),
            (Answer::Serving { mode, .. }, None) => format!("is {mode}, but no leader answers"),
        }
    }

    /// Errors: the voters of `view` that are in step are no quorum of it without `stopped`.
    pub fn has_quorum(&self, view: &View, stopped: &[ServerId]) -> Result<(), String> {
        let counts = |id: ServerId| self.acknowledges(id) && !stopped.contains(&id);
        if view.has_quorum_of(counts) {
            return Ok(());
        }
        let absent = view.voters().filter(|id| !self.is_in_step(*id));
        let absent: String = absent.map(|id| format!("; server {id} {}", self.state(id))).collect();
        let (left, all) = (view.voters().filter(|id| counts(*id)).count(), view.voters().count());
        Err(format!("{left} of {all} voters would be in step, which is no quorum{absent}"))
    }
}

/// The way to an ensemble.
pub struct Caller {
    /// As the operator gave them.
    options: Options,
    /// For those of its servers that have given a session: the low byte of their id.
    ids: BTreeMap<PeerAddress, u8>,
    /// The client ports of the last call.
    pub addresses: BTreeMap<ServerId, PeerAddress>,
    session: Option<Client>,
}

impl Caller {
    pub fn new(options: Options) -> Caller {
        Caller { options, ids: BTreeMap::new(), addresses: BTreeMap::new(), session: None }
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
            [] => Some(ServerId(i64::from(*byte))), // It follows without being listed.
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
        let mut roll = Roll { answers: at_once(&everybody, |id| (*id, self.srvr(*id))), view };
        let since = Instant::now();
        loop {
            let behind: Vec<_> = everybody.iter().filter(|id| roll.learns(**id) && !roll.is_in_step(**id)).collect();
            if behind.is_empty() || roll.leader().is_none() || since.elapsed() > LAG_MAX {
                return Ok(roll);
            }
            std::thread::sleep(LAG_MAX / 10);
            roll.answers.append(&mut at_once(&behind, |id| (**id, self.srvr(**id))));
        }
    }

    fn briefly(&self, server: &PeerAddress) -> Options {
        Options { connect_timeout: PATIENCE, ..self.options.at(server) }
    }

    /// Finds the client ports. No address stands for two members, so no server is counted twice.
    fn find(&mut self, members: &[&Member]) {
        let (usual_port, is_tls) = (self.options.servers[0].port, self.options.tls.is_some());
        let listed: BTreeMap<_, _> = members.iter().map(|it| (it.id, client_address(it, usual_port, is_tls))).collect();
        let is_unique = |address: &PeerAddress| listed.values().filter(|other| *other == address).count() == 1;
        let unknown = self.options.servers.iter().filter(|server| !is_unique(server) && !self.ids.contains_key(server));
        // A session's id begins with that of the server that has given it.
        let found: Vec<_> = at_once(&unknown.collect::<Vec<_>>(), |server| {
            Some(((*server).clone(), Client::connect(&self.briefly(server)).ok()?.status().session.server()))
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
        let text = match client::ask(&self.briefly(address), address, "srvr") {
            Ok(text) => text,
            Err(error) => return Answer::Silent(error.to_string()),
        };
        let zxid = client::field(&text, "Zxid").and_then(|zxid| i64::from_str_radix(zxid.strip_prefix("0x")?, 16).ok());
        match client::field(&text, "Mode").zip(zxid) {
            Some((mode, zxid)) if mode != "read-only" => Answer::Serving { mode: mode.into(), zxid: Zxid(zxid) },
            None if !text.contains("not currently serving") => {
                Answer::Silent(format!("{address} does not know `srvr`"))
            }
            _ => Answer::NotServing,
        }
    }
}

/// Where a member's line says that its clients connect. A line has no port for TLS, and may have none at all.
fn client_address(member: &Member, usual_port: u16, is_tls: bool) -> PeerAddress {
    let written = member.client.as_deref().and_then(|text| client::parse_address(text, usual_port).ok());
    let port = written.as_ref().filter(|_| !is_tls).map_or(usual_port, |address| address.port);
    let host = written.map(|it| it.host).filter(|host| !host.parse::<IpAddr>().is_ok_and(|ip| ip.is_unspecified()));
    PeerAddress { host: host.unwrap_or_else(|| member.addresses[0].host.clone()), port }
}

/// Asks in parallel, so that silent servers cost their time once.
fn at_once<T: Sync, A: Send, All: FromIterator<A>>(items: &[T], ask: impl Fn(&T) -> A + Sync) -> All {
    std::thread::scope(|scope| {
        let threads: Vec<_> = items.iter().map(|item| scope.spawn(|| ask(item))).collect();
        threads.into_iter().map(|thread| thread.join().expect("asking does not panic")).collect()
    })
}
