//! What the log says while a member has no leader: who is missing, and how many clients it could not take.

use super::{Member, Role};
use crate::base::Instant;

const EVERY_MS: u64 = 5_000;

/// Within this time of an election every voter that is well has been heard.
const ANSWER_MS: u64 = 1_000;

#[derive(Default)]
pub struct Absences {
    /// Since when this member is in no epoch.
    since: Option<Instant>,
    said: Instant,
    /// Clients since the last line about them.
    pub turned_away: u64,
    counted_since: Option<Instant>,
}

impl Member {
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
            absences.since = None;
            return;
        }
        let since = *absences.since.get_or_insert(now);
        let has_asked_all = matches!(self.role, Role::Looking) && now.millis_since(self.voting.since) >= ANSWER_MS;
        if has_asked_all && now.millis_since(absences.said.max(since)) >= EVERY_MS {
            absences.said = now;
            tracing::warn!(
                code = "RK3110",
                "no quorum for {} s: {}",
                now.millis_since(since) / 1000,
                self.roll_call(now)
            );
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
                let addresses: Vec<String> = member.election_addresses().iter().map(ToString::to_string).collect();
                notes += &format!("; server {} ({}): {why}", member.id, addresses.join(", "));
            }
        }
        format!("{answering} of {} voters answer{notes}", view.voters().count())
    }
}
