//! A roll call by `srvr`: which members are in step with the leader, and whether they are a quorum.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::{Duration, Instant};

use ringkeeper_wire::base::{PeerAddress, ServerId, Zxid};
use ringkeeper_zab::{Member, View};

use super::{Error, field, parse_address};

/// A learner is in step if it has, within this time, all that its leader had.
const LAG_MAX: Duration = Duration::from_secs(1);

/// A server's state, by its answer to `srvr`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Answer {
    /// The server gave no usable answer, for this reason.
    Silent(String),
    /// The server runs, and looks for a leader or catches up.
    NotServing,
    Serving {
        mode: String,
        zxid: Zxid,
    },
}

impl Answer {
    /// Parses the answer of the server at `address` to `srvr`.
    pub fn of(address: &PeerAddress, response: Result<String, Error>) -> Answer {
        let text = match response {
            Ok(text) => text,
            Err(error) => return Answer::Silent(error.to_string()),
        };
        if let Some(trouble) = field(&text, "Trouble") {
            return Answer::Silent(trouble.to_owned());
        }
        let zxid = field(&text, "Zxid").and_then(|zxid| i64::from_str_radix(zxid.strip_prefix("0x")?, 16).ok());
        match field(&text, "Mode").zip(zxid) {
            Some((mode, zxid)) if mode != "read-only" => Answer::Serving { mode: mode.into(), zxid: Zxid(zxid) },
            None if !text.contains("not currently serving") => {
                Answer::Silent(format!("{address} does not know `srvr`"))
            }
            _ => Answer::NotServing,
        }
    }
}

#[derive(Clone, Debug)]
pub struct Roll {
    pub view: View,
    /// Of each member, and of the server that wants to become one.
    pub answers: BTreeMap<ServerId, Answer>,
}

impl Roll {
    /// Asks all servers, and repeats the question to lagging learners for up to `LAG_MAX`.
    pub fn call(view: View, everybody: &[ServerId], srvr: impl Fn(ServerId) -> Answer + Sync) -> Roll {
        let mut roll = Roll { answers: at_once(everybody, |id| (*id, srvr(*id))), view };
        let since = Instant::now();
        loop {
            let behind: Vec<_> = everybody.iter().filter(|id| roll.learns(**id) && !roll.is_in_step(**id)).collect();
            if behind.is_empty() || roll.leader().is_none() || since.elapsed() > LAG_MAX {
                return roll;
            }
            std::thread::sleep(since.elapsed().clamp(LAG_MAX / 200, LAG_MAX / 10));
            roll.answers.append(&mut at_once(&behind, |id| (**id, srvr(**id))));
        }
    }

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

    /// Errors: why these members must keep running. Any stop can cause an election, which needs new handshakes. So with
    /// a certificate problem only a member that says it is not serving may stop. A silent one may just reject this client.
    #[doc(hidden)]
    pub fn may_stop(&self, ids: &[ServerId], certificate_problem: Option<&str>) -> Result<(), String> {
        self.has_quorum(&self.view, ids)?;
        match certificate_problem.filter(|_| ids.iter().any(|id| self.answers.get(id) != Some(&Answer::NotServing))) {
            Some(problem) => Err(format!("the ensemble may not recover, because {problem}")),
            None => Ok(()),
        }
    }
}

/// From an answer to `srvr`.
#[doc(hidden)]
pub fn certificate_problems(srvr: &str) -> impl Iterator<Item = &str> {
    srvr.lines().filter_map(|line| line.strip_prefix("Certificate problem: "))
}

/// Where a member's line says that its clients connect. A line has no port for TLS, and may have none at all.
pub fn client_address(member: &Member, usual_port: u16, is_tls: bool) -> PeerAddress {
    let written = member.client.as_deref().and_then(|text| parse_address(text, usual_port).ok());
    let port = written.as_ref().filter(|_| !is_tls).map_or(usual_port, |address| address.port);
    let host = written.map(|it| it.host).filter(|host| !host.parse::<IpAddr>().is_ok_and(|ip| ip.is_unspecified()));
    PeerAddress { host: host.unwrap_or_else(|| member.addresses[0].host.clone()), port }
}

/// Asks in parallel, so that silent servers cost their time once.
pub fn at_once<T: Sync, A: Send, All: FromIterator<A>>(items: &[T], ask: impl Fn(&T) -> A + Sync) -> All {
    let ask = &ask;
    std::thread::scope(|scope| {
        let start = |item| std::thread::Builder::new().spawn_scoped(scope, move || ask(item)).map_err(|_| item);
        let threads: Vec<_> = items.iter().map(start).collect();
        // An item that gets no thread is handled on this one.
        threads
            .into_iter()
            .map(|it| it.map_or_else(ask, |thread| thread.join().expect("asking does not panic")))
            .collect()
    })
}
