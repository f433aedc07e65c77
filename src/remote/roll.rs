//! A roll call: sends `srvr` to every member, to find out which members are in sync with the leader.
//!
//! Commands use the result to check that a quorum remains before they stop or remove a member.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::{Duration, Instant};

use ringkeeper_wire::base::{PeerAddress, ServerId, Zxid};
use ringkeeper_zab::{Member, View};

use ringkeeper_client::{Answer, at_once};

/// A learner is in sync if it reaches the leader's zxid within this time.
const LAG_MAX: Duration = Duration::from_secs(1);

#[derive(Clone, Debug)]
pub struct Roll {
    /// The ensemble's configuration: its members and its quorum rule.
    pub view: View,
    /// The answer of each member, and of a server that is about to join.
    pub answers: BTreeMap<ServerId, Answer>,
}

impl Roll {
    /// Asks every server once, through `srvr`. Learners that are behind are asked again for up to `LAG_MAX`. The leader
    /// is not asked again, so the zxid that they must reach stays fixed while writes continue.
    pub fn call(view: View, servers: &[ServerId], srvr: impl Fn(ServerId) -> Answer + Sync) -> Roll {
        let mut roll = Roll { answers: at_once(servers, |id| (*id, srvr(*id))), view };
        let since = Instant::now();
        loop {
            let behind: Vec<_> = servers.iter().filter(|id| roll.is_learner(**id) && !roll.is_in_step(**id)).collect();
            if behind.is_empty() || roll.leader().is_none() || since.elapsed() > LAG_MAX {
                return roll;
            }
            std::thread::sleep(since.elapsed().clamp(LAG_MAX / 200, LAG_MAX / 10));
            roll.answers.append(&mut at_once(&behind, |id| (**id, srvr(**id))));
        }
    }

    /// The leader's last zxid and id. A deposed leader may still claim to lead, so the highest zxid wins.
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

    fn is_learner(&self, id: ServerId) -> bool {
        matches!(self.mode(id), Some("follower" | "observer"))
    }

    /// Whether `id` is the leader, or a follower or observer that has reached the leader's zxid.
    pub fn is_in_step(&self, id: ServerId) -> bool {
        let (Some((leader_zxid, leader)), Some(zxid)) = (self.leader(), self.zxid(id)) else { return false };
        // A counter of 0 means that the leader's epoch has no write yet. An Apache learner then still shows the last
        // zxid of the previous epoch, although it is in sync. A learner in a later epoch follows another leader.
        id == leader
            || self.is_learner(id)
                && zxid.epoch() <= leader_zxid.epoch()
                && (zxid >= leader_zxid || leader_zxid.counter() == 0)
    }

    /// How many transactions the member lags behind the leader. Zxids of different epochs cannot be subtracted.
    pub fn behind(&self, id: ServerId) -> Option<i64> {
        let (leader_zxid, zxid) = (self.leader()?.0, self.zxid(id)?);
        if self.is_in_step(id) {
            Some(0)
        } else {
            (zxid.epoch() == leader_zxid.epoch()).then(|| leader_zxid.0 - zxid.0)
        }
    }

    /// Whether this server would acknowledge a proposal now.
    pub fn acknowledges(&self, id: ServerId) -> bool {
        self.is_in_step(id) && self.mode(id) != Some("observer")
    }

    /// Describes the server's state. The text continues a sentence that starts with "server N".
    pub fn state(&self, id: ServerId) -> String {
        match (&self.answers[&id], self.leader()) {
            _ if self.is_in_step(id) => "is in sync".into(),
            (Answer::Silent(why), _) => format!("is silent ({why})"),
            (Answer::NotServing, _) => "looks for a leader or catches up".into(),
            (Answer::Serving { zxid, .. }, Some((leader_zxid, _)))
                if self.is_learner(id) && zxid.epoch() == leader_zxid.epoch() =>
            {
                format!("is {} transactions behind", leader_zxid.0 - zxid.0)
            }
            (Answer::Serving { mode, .. }, Some(_)) => format!("is {mode}, but not with this leader"),
            (Answer::Serving { mode, .. }, None) => format!("is {mode}, but no leader answers"),
        }
    }

    /// Checks that the in-sync voters of `view` still form a quorum without the `stopped` members.
    pub fn has_quorum(&self, view: &View, stopped: &[ServerId]) -> Result<(), String> {
        let counts = |id: ServerId| self.acknowledges(id) && !stopped.contains(&id);
        if view.has_quorum_of(counts) {
            return Ok(());
        }
        let absent = view.voters().filter(|id| !self.is_in_step(*id));
        let absent: String = absent.map(|id| format!("; server {id} {}", self.state(id))).collect();
        let (in_sync_count, voter_count) = (view.voters().filter(|id| counts(*id)).count(), view.voters().count());
        let in_sync = if in_sync_count == 0 { "none".to_owned() } else { format!("only {in_sync_count}") };
        Err(format!("{in_sync} of {voter_count} voters would be in sync, which is not a quorum{absent}"))
    }

    /// The voters whose failure alone would end the quorum. Empty if there is no quorum.
    pub fn critical_voters(&self) -> Vec<ServerId> {
        let has_quorum = |stopped: &[ServerId]| self.has_quorum(&self.view, stopped).is_ok();
        self.view.voters().filter(|id| has_quorum(&[]) && !has_quorum(&[*id])).collect()
    }
}

/// Extracts the certificate problems from an answer to `srvr`.
pub fn certificate_problems(srvr: &str) -> impl Iterator<Item = &str> {
    srvr.lines().filter_map(|line| line.strip_prefix("Certificate problem: "))
}

/// Derives a member's client address from its `server.N` line.
///
/// `usual_port` is used if the line has no port for this protocol. If the line has no client host, or `0.0.0.0`, the
/// host of the quorum address is used.
pub fn client_address(member: &Member, usual_port: u16, is_tls: bool) -> PeerAddress {
    let listed = member.client_for(is_tls);
    let port = listed.map_or(usual_port, |address| address.port);
    let host = listed.or(member.client.as_ref()).map(|it| it.host.clone());
    let host = host.filter(|host| !host.parse::<IpAddr>().is_ok_and(|ip| ip.is_unspecified()));
    PeerAddress { host: host.unwrap_or_else(|| member.addresses[0].host.clone()), port }
}
