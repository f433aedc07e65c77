//! What the log says while a member has no leader: who is missing, and how many clients it could not take.

use ringkeeper_wire::base::{Instant, LinkId, PeerAddress};

use super::links::Use;
use super::{Member, Role};

const EVERY_MS: u64 = 5_000;

/// Within this time of an election every voter that is well has been heard.
const ANSWER_MS: u64 = 1_000;

#[derive(Default)]
pub struct Absences {
    /// Since when this member is in no epoch.
    since: Option<Instant>,
    said: Instant,
    /// Why its last role has ended, and why the last dial to a leader has failed.
    pub last_end: String,
    last_dial: Option<String>,
    /// Clients since the last line about them.
    pub turned_away: u64,
    counted_since: Option<Instant>,
}

impl Member {
    pub fn on_dial_failed(&mut self, link: LinkId, why: &str) {
        match self.links.get(link) {
            Some(Use::Leader) => self.voting.absences.last_dial = Some(why.to_owned()),
            _ => self.voting.mesh.on_dial_failed(link, why),
        }
    }

    pub fn tick_absences(&mut self, now: Instant) {
        let (is_in_epoch, absences) = (self.is_in_epoch(), &mut self.voting.absences);
        if absences.turned_away > 0 && now.millis_since(*absences.counted_since.get_or_insert(now)) >= EVERY_MS {
            let clients = std::mem::take(&mut absences.turned_away);
            absences.counted_since = None;
            tracing::warn!(
                code = "RK4020",
                clients,
                "clients were turned away in the last 5 s: this server could not serve them"
            );
        }
        if is_in_epoch {
            (absences.since, absences.last_dial) = (None, None);
            return;
        }
        let since = *absences.since.get_or_insert(now);
        if now.millis_since(absences.said.max(since)) >= EVERY_MS
            && let Some(why) = self.lack(now)
        {
            self.voting.absences.said = now;
            tracing::warn!(code = "RK3110", "no quorum for {} s: {why}", now.millis_since(since) / 1000);
        }
    }

    /// `None`: it is too early to say, or this server catches up.
    fn lack(&self, now: Instant) -> Option<String> {
        let (voting, view) = (&self.voting, &self.settings.view);
        let before = Some(&voting.absences.last_end).filter(|it| !it.is_empty());
        let before = before.map(|why| format!("; the last role has ended because {why}")).unwrap_or_default();
        match &self.role {
            Role::Looking if now.millis_since(voting.since) >= ANSWER_MS => Some(self.roll_call(now)),
            Role::Resting if self.stalls.stands_still() => Some("this server waits for its own disk".to_owned()),
            Role::Following(following) if following.epoch() < 0 => {
                let why = voting.absences.last_dial.as_deref().unwrap_or("no answer");
                let (leader, at) = (following.leader(), listed(following.dialling.addresses()));
                Some(format!(
                    "an election has succeeded, but server {leader} ({at}) does not take this one: {why}{before}"
                ))
            }
            Role::Leading(leader) if !leader.is_synchronizing() => {
                let at = listed(&self.settings.own().quorum_addresses());
                let others: Vec<String> =
                    view.voters().filter(|id| *id != self.settings.me).map(|id| id.to_string()).collect();
                Some(format!(
                    "this server is elected, but of the servers {} none comes to {at}{before}",
                    others.join(", ")
                ))
            }
            Role::Leading(leader) => {
                let come: Vec<String> = leader.learners().servers().map(|(_, id)| id.to_string()).collect();
                Some(format!(
                    "this server is elected, and waits for the servers {} to take over its history",
                    come.join(", ")
                ))
            }
            _ => None,
        }
    }

    fn roll_call(&self, now: Instant) -> String {
        let (voting, view) = (&self.voting, &self.settings.view);
        let (mut answering, mut notes) = (0, String::new());
        for member in view.members.values().filter(|member| view.is_voter(member.id)) {
            let absence = voting.mesh.absence(member.id, now);
            answering += usize::from(absence.is_none());
            let has_no_vote = voting.election.is_without_history(member.id);
            if let Some(why) = absence.or(has_no_vote.then_some("it has no history to vote with")) {
                notes += &format!("; server {} ({}): {why}", member.id, listed(&member.election_addresses()));
            }
        }
        format!("{answering} of {} voters answer{notes}", view.voters().count())
    }
}

fn listed(addresses: &[PeerAddress]) -> String {
    addresses.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
}
