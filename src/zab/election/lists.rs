//! Elections while the list of servers changes.
//!
//! Every notification carries the sender's active list, and a server that looks for a leader takes a newer one. A quorum of the
//! active list elects. Whether a quorum of the next list agrees is seen when the leader gathers its followers.
//!
//! A server that votes in the next list only is a *joiner*. Joiners may have a longer history than every old voter: then they
//! cannot follow the elected server, and it cannot lead without them. The reference stays there for ever. Here such a joiner
//! stands in the next election itself. It says so with its own line as a comment in its list, because the old voters may
//! never have heard of it.

use std::sync::Arc;

use bytes::Bytes;
use ringkeeper_wire::base::{Instant, ServerId, Zxid, limits};
use ringkeeper_wire::codec::vote::{Notification, PeerState};

use super::Election;
use crate::{Member, View, Views, Vote};

/// The same voter's other list of servers is not looked at sooner, and so many characters of it are written to the log.
const COMPARE_AGAIN_MS: u64 = 60_000;
const CONFIG_SAID_MAX: usize = 2_000;

/// In front of the line of a joiner that stands.
const STANDS: &str = "#stands ";

/// In front of the line of a server that a `reconfig` waits for.
const INVITES: &str = "#invites ";

/// No more servers are candidates.
const CANDIDATES_MAX: usize = 256;

/// What decides whether a joiner stands.
#[derive(Debug, Default)]
pub struct OwnHistory {
    /// Epoch and last zxid on this server's disk.
    pub last: (i64, Zxid),
    /// A server with a shorter history was elected, and no epoch has begun since.
    pub has_outrun: bool,
    /// The list of another voter, while this server's own has a wildcard in the place of a host.
    names: Option<View>,
}

impl Election {
    /// The list of servers may change at run time, and is this now.
    pub fn set_views(&mut self, views: &Views) {
        self.is_dynamic = true;
        self.view = views.active.clone();
        self.config = self.view.to_text();
        self.candidates = self.view.clone();
        views.newest().members.values().filter(|member| !member.observer).for_each(|voter| self.admit(voter));
    }

    /// The active list, with the joiners as voters.
    pub fn candidates(&self) -> &Arc<View> {
        &self.candidates
    }

    fn admit(&mut self, joiner: &Member) {
        if !self.candidates.is_voter(joiner.id) && self.candidates.members.len() < CANDIDATES_MAX {
            Arc::make_mut(&mut self.candidates).members.insert(joiner.id, joiner.clone());
        }
    }

    /// The sender's list, if it is newer than ours and this server looks for a leader. A sender that is not known here is believed
    /// only if its list has both of us.
    pub fn newer_view(&self, from: ServerId, said: &Notification) -> Option<View> {
        let text = self.other_config(said).filter(|_| self.state == PeerState::Looking)?;
        let view = View::parse(text).ok().filter(|view| view.version > self.view.version && view.check().is_ok())?;
        let has_both = [from, self.me].iter().all(|id| view.members.contains_key(id));
        (has_both || self.candidates.members.contains_key(&from)).then_some(view)
    }

    fn other_config<'a>(&self, said: &'a Notification) -> Option<&'a str> {
        let is_other = |text: &&str| *text != self.config && text.len() <= 2 * limits::VIEW_BYTES_MAX;
        said.config.as_deref().filter(|_| self.is_dynamic).filter(is_other)
    }

    /// Whether this server votes for itself.
    pub(super) fn stands(&self) -> bool {
        self.view.is_voter(self.me) || self.own.has_outrun && self.candidates.is_voter(self.me)
    }

    /// The list for a notification.
    pub(super) fn config_said(&self) -> String {
        match self.candidates.members.get(&self.me).filter(|_| self.stands() && !self.view.is_voter(self.me)) {
            Some(own) => format!("{STANDS}{}\n{}", own.to_text(), self.config),
            None => self.config.clone(),
        }
    }

    /// Notes a joiner that stands.
    pub(super) fn hear_joiner(&mut self, from: ServerId, said: &Notification) {
        let parts = self.other_config(said).and_then(|text| text.strip_prefix(STANDS)?.split_once('\n'));
        if let Some((line, config)) = parts
            && config == self.config
            && let Ok(joiner) = Member::parse(line)
            && joiner.id == from
        {
            self.admit(&joiner);
        }
    }

    /// This server's vote, for somebody who has not asked. A leader names its `guests` in it.
    #[doc(hidden)]
    pub fn word(&self, guests: &[Member]) -> Bytes {
        let Vote { leader, zxid, election_epoch, peer_epoch } = self.vote();
        let lines = guests.iter().map(|guest| format!("{INVITES}{}\n", guest.to_text()));
        let config = Some(lines.chain([self.config.clone()]).collect());
        let (state, version) = (self.state, Notification::VERSION);
        Notification { state, leader, zxid, election_epoch, peer_epoch, version, config }.encode()
    }

    /// The guests that this server's leader names.
    #[doc(hidden)]
    pub fn guests(&self, from: ServerId, said: &Notification) -> Vec<Member> {
        let is_leader = self.state != PeerState::Looking && from == self.elected.leader;
        let lines = self.other_config(said).filter(|_| is_leader).unwrap_or_default().lines();
        lines.map_while(|line| Member::parse(line.strip_prefix(INVITES)?).ok()).take(CANDIDATES_MAX).collect()
    }

    /// The active list as it may be shared: a server that calls itself by a wildcard has the host that the voters know it by.
    #[doc(hidden)]
    pub fn named_view(&self) -> View {
        self.view.with_hosts_of(self.own.names.as_ref().unwrap_or(&self.view))
    }

    /// The last leader has named the next one. Nobody votes.
    pub fn appoint(&mut self, leader: ServerId) {
        (self.state, self.is_absent) = (self.state_under(leader), false);
        self.elected = Vote { leader, ..self.elected };
        self.votes.clear();
    }

    /// A server that is in no list follows without a vote, so that it can be made a voter.
    pub(super) fn state_under(&self, leader: ServerId) -> PeerState {
        if leader == self.me {
            PeerState::Leading
        } else if self.view.is_observer(self.me) {
            PeerState::Observing
        } else {
            PeerState::Following
        }
    }

    /// A list of servers that is not ours is looked at, and said, now and then.
    pub(super) fn compare_config(&mut self, from: ServerId, notification: &Notification, now: Instant) {
        let Some(text) = notification.config.as_deref().filter(|text| *text != self.config) else { return };
        if self.compared.get(&from).is_some_and(|at| now < at.plus_ms(COMPARE_AGAIN_MS)) {
            return;
        }
        self.compared.insert(from, now);
        match View::parse(text) {
            Ok(theirs) if self.is_dynamic && self.named_view().nameless().is_some() && theirs.check().is_ok() => {
                self.own.names = Some(self.named_view().with_hosts_of(&theirs));
            }
            Ok(theirs) if self.is_dynamic || theirs.same_members(&self.view) => {}
            Ok(_) => {
                let config: String = text.chars().take(CONFIG_SAID_MAX).collect();
                tracing::error!(code = "RK3103", server = from.0, config, "a member has another list of members");
            }
            Err(fault) => {
                tracing::warn!(code = "RK3103", server = from.0, fault, "a member's configuration cannot be read")
            }
        }
    }
}
