//! Elections during a reconfiguration.
//!
//! Every notification carries the sender's active view, and a LOOKING server adopts a newer one. A server that knows
//! of a next view needs a quorum of both views, for the election as for leading.
//!
//! A server that votes only in the next view is a *joiner*. If the leader fails during a reconfiguration, a joiner may
//! have a longer log than every old voter. The elected server then needs the joiner for its quorum, but must refuse it
//! for being ahead. Apache ZooKeeper is stuck there for ever. In ringkeeper, such a joiner becomes a candidate in the
//! next election.
//!
//! The old voters may not know the joiner, so it sends its own `server.N` line as a comment in its view. That line has
//! the quorum ports on which the joiner listens now. It switches to the ports of the next view only when that view is
//! active.

use std::sync::Arc;

use bytes::Bytes;
use ringkeeper_wire::base::{Epoch, Instant, ServerId, Zxid, limits};
use ringkeeper_wire::codec::comments::VoteText;
use ringkeeper_wire::codec::vote::{Notification, PeerState};
use ringkeeper_wire::marks::mark;

use super::Election;
use crate::{Member, View, Views, Vote};

/// A voter's differing view is compared with ours at most this often.
const COMPARE_INTERVAL_MS: u64 = 60_000;

/// How many characters of such a view are logged.
const CONFIG_LOGGED_CHARS_MAX: usize = 2_000;

/// Joiners are admitted only while there are fewer candidates than this.
const CANDIDATES_MAX: usize = 256;

/// What this server knows of itself beyond the view: whether it should be a candidate as a joiner, and its host.
#[derive(Debug, Default)]
pub(super) struct OwnState {
    /// Epoch and last zxid on this server's disk.
    pub log_position: (Epoch, Zxid),
    /// A server with a shorter log than this one was elected, and no epoch has begun since.
    pub is_ahead_of_elected: bool,
    /// A voter has named this server as a joiner, and no epoch has begun since.
    pub is_awaited: bool,
    /// Our view with the hosts from another voter's view, where ours has wildcard addresses.
    view_with_hosts: Option<View>,
    /// The `server.N` line with the ports on which this server listens now.
    line: Option<Member>,
}

/// A copy of `member` with the quorum ports taken from `source`.
fn with_quorum_ports(member: &Member, source: &Member) -> Member {
    let mut member = member.clone();
    member.addresses.iter_mut().zip(&source.addresses).for_each(|(at, other)| at.quorum_port = other.quorum_port);
    member
}

impl Election {
    /// Enables reconfiguration, and sets the current views.
    pub fn set_views(&mut self, views: &Views) {
        self.is_reconfig_enabled = true;
        (self.view, self.next_view) = (views.active.clone(), views.next.clone());
        self.config = self.view.to_text();
        self.candidates = self.view.clone();
        views.newest().members.values().filter(|member| !member.observer).for_each(|voter| self.add_candidate(voter));
    }

    /// Sets the `server.N` line with the ports on which this server listens now.
    pub fn set_own_line(&mut self, line: &Member) {
        self.own.line = Some(line.clone());
    }

    /// The active view, with the joiners as voters.
    pub fn candidates(&self) -> &Arc<View> {
        &self.candidates
    }

    /// Makes a joiner eligible as leader.
    fn add_candidate(&mut self, joiner: &Member) {
        if !self.candidates.is_voter(joiner.id) && self.candidates.members.len() < CANDIDATES_MAX {
            Arc::make_mut(&mut self.candidates).members.insert(joiner.id, joiner.clone());
        }
    }

    /// The sender's view, if it is newer than ours and this server is LOOKING. An unknown sender is believed only if
    /// its view lists both of us.
    pub fn newer_view(&self, from: ServerId, notification: &Notification) -> Option<View> {
        let text = self.differing_view_text(notification).filter(|_| self.state == PeerState::Looking)?;
        let view = View::parse(&text.list).ok().filter(|view| self.is_superseded_by(view) && view.check().is_ok())?;
        let has_both = [from, self.me].iter().all(|id| view.members.contains_key(id));
        (has_both || self.candidates.members.contains_key(&from)).then_some(view)
    }

    /// Release 0.8.0 has stored each view without its TLS ports. The complete text of that view replaces such a copy.
    fn is_superseded_by(&self, view: &View) -> bool {
        let has_lost_ports = || view.has_tls_ports() && !self.view.has_tls_ports() && view.same_members(&self.view);
        let is_same = view.version > 0 && view.version == self.view.version;
        view.version > self.view.version || is_same && has_lost_ports() && mark("a list gets its TLS ports back")
    }

    /// The sender's view as text, if reconfiguration is enabled and the text differs from ours and is not too long.
    fn differing_view_text<'a>(&self, notification: &'a Notification) -> Option<&'a VoteText> {
        let is_other =
            |text: &&VoteText| !text.is_only(&self.config) && text.parsed_bytes() <= 2 * limits::VIEW_BYTES_MAX;
        notification.config.as_ref().filter(|_| self.is_reconfig_enabled).filter(is_other)
    }

    /// Whether this server votes for itself.
    pub(super) fn is_candidate(&self) -> bool {
        self.view.is_voter(self.me) || self.own.is_ahead_of_elected && self.candidates.is_voter(self.me)
    }

    /// The view's text for our notifications. A joiner that is a candidate puts its own `server.N` line in front.
    pub(super) fn config_to_send(&self) -> VoteText {
        let plain = VoteText::of_list(&self.config);
        match self.candidates.members.get(&self.me).filter(|_| self.is_candidate() && !self.view.is_voter(self.me)) {
            Some(listed) => {
                let own = with_quorum_ports(listed, self.own.line.as_ref().unwrap_or(listed));
                VoteText { stands: Some(own.to_text()), ..plain }
            }
            None => {
                let joiners =
                    self.next_view.iter().flat_map(|next| next.voters()).filter(|id| !self.view.is_voter(*id));
                VoteText { awaits: joiners.collect(), ..plain }
            }
        }
    }

    pub(super) fn note_if_awaited(&mut self, notification: &Notification) {
        self.own.is_awaited |=
            self.differing_view_text(notification).is_some_and(|text| text.awaits.contains(&self.me));
    }

    /// Whether the next leader may need this server for a quorum of a pending view.
    pub fn is_awaited(&self) -> bool {
        self.own.is_awaited
    }

    /// Admits the sender as a candidate if it is a joiner that announces itself.
    pub(super) fn admit_announced_joiner(&mut self, from: ServerId, notification: &Notification) {
        if let Some(VoteText { stands: Some(line), list, .. }) = self.differing_view_text(notification)
            && *list == self.config
            && let Ok(joiner) = Member::parse(line)
            && joiner.id == from
        {
            self.add_candidate(&joiner);
            // We may already know the joiner with its ports from the next view. It does not listen there yet, so use
            // the ports that it has announced.
            if let Some(listed) = self.candidates.members.get(&from).filter(|_| !self.view.is_voter(from))
                && let with_current_ports = with_quorum_ports(listed, &joiner)
                && with_current_ports != *listed
                && mark("a joiner is dialled where it listens")
            {
                Arc::make_mut(&mut self.candidates).members.insert(from, with_current_ports);
            }
        }
    }

    /// Encodes this server's current vote, for sending without being asked. A leader uses it to pass the lines of the
    /// `invited` voters to the other members.
    pub fn word(&self, invited: &[Member]) -> Bytes {
        let invites = invited.iter().map(Member::to_text).collect();
        self.vote().encode(self.state, VoteText { invites, ..VoteText::of_list(&self.config) })
    }

    /// The servers that a `reconfig` waits for, as named in this notification. Empty unless the sender is our leader.
    pub fn invited_voters(&self, from: ServerId, notification: &Notification) -> Vec<Member> {
        let is_leader = self.state != PeerState::Looking && from == self.elected.leader;
        let lines =
            self.differing_view_text(notification).filter(|_| is_leader).into_iter().flat_map(|text| &text.invites);
        lines.map_while(|line| Member::parse(line).ok()).take(CANDIDATES_MAX).collect()
    }

    /// The active view in the form that may be shared: each wildcard address is replaced by the host that the other
    /// voters know for that server.
    pub fn named_view(&self) -> View {
        self.view.with_hosts_of(self.own.view_with_hosts.as_ref().unwrap_or(&self.view))
    }

    /// Takes the successor that the last leader has designated, without an election.
    pub fn appoint(&mut self, leader: ServerId) {
        (self.state, self.has_resigned) = (self.role_under_leader(leader), false);
        self.elected = Vote { leader, ..self.elected };
        self.attempts.is_under_way = true;
        self.votes.clear();
    }

    /// Our role under `leader`. A server that is in no view follows without a vote, so that it can be made a voter.
    pub(super) fn role_under_leader(&self, leader: ServerId) -> PeerState {
        if leader == self.me {
            PeerState::Leading
        } else if self.view.is_observer(self.me) {
            PeerState::Observing
        } else {
            PeerState::Following
        }
    }

    /// Compares the sender's view with ours, at a limited rate. Learns hosts from it, or logs that the two differ.
    pub(super) fn compare_views(&mut self, from: ServerId, notification: &Notification, now: Instant) {
        let Some(text) = notification.config.as_ref().filter(|text| !text.is_only(&self.config)) else { return };
        if self.views_compared_at.get(&from).is_some_and(|at| now < at.plus_ms(COMPARE_INTERVAL_MS)) {
            return;
        }
        self.views_compared_at.insert(from, now);
        match View::parse(&text.list) {
            // Our view has a wildcard address, for which the sender may know the host.
            Ok(sender_view)
                if self.is_reconfig_enabled
                    && self.named_view().unlocatable_member().is_some()
                    && sender_view.check().is_ok() =>
            {
                self.own.view_with_hosts = Some(self.named_view().with_hosts_of(&sender_view));
            }
            // With reconfiguration enabled, views may differ for a time. Without it, a difference is a configuration
            // error.
            Ok(sender_view) if self.is_reconfig_enabled || sender_view.same_members(&self.view) => {}
            Ok(_) => {
                let config: String = text.to_string().chars().take(CONFIG_LOGGED_CHARS_MAX).collect();
                tracing::error!(code = "RK3103", server = from.0, config, "a member has a different member list");
            }
            Err(fault) => {
                tracing::warn!(
                    code = "RK3103",
                    server = from.0,
                    fault,
                    "cannot parse the member list in a member's vote"
                )
            }
        }
    }
}
