//! Wraps the election algorithm and the mesh, and decides when and for whom this member votes.
//!
//! In a dispute, either this member's tree or the leader's may be wrong, so the majority decides. This member reloads
//! its state from disk, and votes for any server but that leader. If a quorum still follows that leader and has
//! committed the disputed transaction, this member was wrong. It then fetches the leader's snapshot, and sets its own
//! files aside.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use ringkeeper_state::journal::Durable;
use ringkeeper_state::mail::metrics::Basic;
use ringkeeper_wire::base::{Epoch, Instant, LinkId, ServerId, Zxid};
use ringkeeper_wire::codec::identity::Identity;
use ringkeeper_wire::codec::vote::{Notification, PeerState};
use ringkeeper_wire::marks::mark;
use ringkeeper_zab::{Election, Learners, LinkIds, Mesh, View, Views};

use super::credentials::Credentials;
use super::data::Eligibility;
use crate::replica::member::events::Context;
use crate::replica::{EmptyDisk, EnsembleSettings};

/// The pause before the next election after a dispute. It gives other followers with the same mismatch time to leave
/// the leader too. Without it, this member would find an Apache leader still in office, and rejoin it at once.
const DIGEST_MISMATCH_PAUSE_MS: u64 = 250;

/// A member that fails to join its leader finds the same leader again at once, and could retry in a tight loop. So
/// after a burst of `ATTEMPT_BURST` attempts, each further attempt waits for this long.
const ATTEMPT_INTERVAL_MS: u64 = 100;
const ATTEMPT_BURST: u64 = 20;

pub(crate) struct Voting {
    /// The identity that is appended to votes, and the key that signs their hosts.
    pub credentials: Credentials,
    /// The state of fast leader election. It outlives roles, and answers other servers' votes meanwhile.
    election: Election,
    /// The connections between the election ports.
    mesh: Mesh,
    /// The leader for the next role, which then needs no election. Set after a reconfiguration, an announced epoch or a
    /// failed TRUNC, and when the leader is alive but its link is silent (rule S3). Used at most once.
    appointed_leader: Option<ServerId>,
    /// When this server last began to vote.
    looking_since: Instant,
    /// This server does not look for a leader before this.
    paused_until: Instant,
    /// The rate limit for attempts to take a role. Each lost role adds [`ATTEMPT_INTERVAL_MS`] to this time. Attempts
    /// are delayed while it is more than 2 s (20 attempts) ahead of the clock.
    rate_limit_horizon: Instant,
    /// For each disputed leader, the zxid at which the digests differed. Cleared when this member joins an epoch.
    digest_mismatches: BTreeMap<ServerId, Zxid>,
    /// The tree in memory is damaged, or contains a disputed transaction that is not on disk. The member stays
    /// `AwaitingDisk` until the tree has been reloaded.
    has_digest_mismatch: bool,
    /// The leaders that lacked writes which this member knows to be committed. Cleared when it joins an epoch.
    outdated_leaders: BTreeSet<ServerId>,
}

// The election.
impl Voting {
    pub(crate) fn new(settings: &EnsembleSettings, now: Instant) -> Voting {
        Voting {
            credentials: Credentials::default(),
            election: Election::new(settings.me, settings.view.clone(), settings.election, now),
            mesh: Mesh::new(settings.me, settings.view.clone(), settings.mesh()),
            appointed_leader: None,
            looking_since: now,
            paused_until: now,
            rate_limit_horizon: now,
            digest_mismatches: BTreeMap::new(),
            has_digest_mismatch: false,
            outdated_leaders: BTreeSet::new(),
        }
    }

    pub(crate) fn election(&self) -> &Election {
        &self.election
    }

    pub(super) fn election_mut(&mut self) -> &mut Election {
        &mut self.election
    }

    /// The server that this one votes for, or has elected.
    pub(crate) fn leader(&self) -> ServerId {
        self.election.vote().leader
    }

    /// The time since this server last began to vote.
    pub(crate) fn looking_ms(&self, now: Instant) -> u64 {
        now.millis_since(self.looking_since)
    }

    /// Begins to vote. `last` proves the last zxid on disk, which is 0 for an empty disk. It is `None` if the disk
    /// proves none.
    pub(crate) fn look(
        &mut self,
        last: Option<&Durable>,
        current: Epoch,
        eligibility: Eligibility,
        settings: &EnsembleSettings,
        cx: &mut Context<'_>,
    ) {
        let (now, last) = (cx.now.mono, last.filter(|_| eligibility != Eligibility::No));
        self.looking_since = now;
        self.mesh.set_looking(true);
        // Voters that all report "no data in epoch 0" start a new, empty ensemble. A server that has lost its data must
        // not help with that, so it reports at least epoch 1.
        let has_lost_data = last.is_none() && settings.empty_disk == EmptyDisk::IsNotNew;
        let current = if has_lost_data { current.max(Epoch(1)) } else { current };
        if let (Some(last), Eligibility::IfAllRestored) = (last, eligibility) {
            tracing::info!(
                "the data is prepared from a backup: this server votes only once all other voters have answered, \
                 and none has served clients. To start without a voter, see `ringkeeper help disaster`. \
                 To replace a single member's disk, start that member with an empty data directory instead"
            );
            let is_declared_new = settings.empty_disk == EmptyDisk::IsNew;
            cx.steps.election(|out| self.election.look_as_prepared(last, is_declared_new, now, out));
        } else if last.is_some() && eligibility == Eligibility::IfAllEmpty {
            tracing::info!(
                "the disk is empty: this server may have lost its data, so it votes only if all voters report empty \
                 disks. If it is joining an existing ensemble, do nothing: it copies the leader's data. Only to start \
                 a new ensemble without all voters, or to expand a standalone server, create the file `initialize` in \
                 each empty server's dataDir and restart"
            );
            cx.steps.election(|out| self.election.look_as_newcomer(now, out));
        } else {
            cx.steps.election(|out| self.election.look(last, current.0, now, out));
        }
        self.check_former_leader(cx);
    }

    /// Tells the election if the former leader has closed its connection, so that it does not wait for that vote.
    fn check_former_leader(&mut self, cx: &mut Context<'_>) {
        if self.election.former_leader().is_some_and(|leader| self.mesh.has_lost(leader)) {
            cx.steps.election(|out| self.election.on_leader_lost(cx.now.mono, out));
        }
    }

    pub(crate) fn tick_election(&mut self, cx: &mut Context<'_>) {
        self.election.distance_ms = self.mesh.distance_ms();
        cx.steps.election(|out| self.election.on_tick(cx.now.mono, out));
    }

    pub(crate) fn on_oracle(&mut self, yes: bool, cx: &mut Context<'_>) {
        cx.steps.election(|out| self.election.on_oracle(yes, out));
    }

    #[cfg(test)]
    pub(crate) fn elect(&mut self, leader: ServerId, cx: &mut Context<'_>) {
        cx.steps.election(|out| self.election.elect(leader, out));
    }

    pub(crate) fn on_decided(&mut self, leader: ServerId, cx: &mut Context<'_>) {
        let took_ms = self.looking_ms(cx.now.mono);
        cx.core.metrics().add(Basic::ElectionTime, took_ms);
        self.mesh.set_looking(false);
        tracing::info!(leader = %leader, took_ms, "elected");
    }

    pub(crate) fn on_epoch_begun(&mut self, epoch: Epoch) {
        self.election.on_established(epoch.0);
        self.digest_mismatches.clear();
        self.forget_outdated_leaders();
    }

    /// Call when leaving a silent leader. That server may be able to send but not to receive. Its votes would still
    /// arrive on the old election connection, and it would win again. So replace that connection, because a new one is
    /// established only if both directions work.
    pub(crate) fn on_leader_silent(&mut self, cx: &mut Context<'_>) {
        let leader = self.leader();
        if mark("a silent leader is dialled anew") {
            cx.steps.mesh(|out| self.mesh.dial_anew(leader, cx.now.mono, out));
        }
        self.election.note_silent_leader();
    }

    /// The role has ended.
    pub(crate) fn resign(&mut self) {
        self.election.resign();
        self.mesh.set_looking(false);
    }

    pub(crate) fn pause_until(&mut self, until: Instant) {
        self.paused_until = until;
    }

    pub(crate) fn is_paused(&self, now: Instant) -> bool {
        now < self.paused_until
    }

    /// The next role is taken under `leader` without an election. `None` means that an election is held.
    pub(crate) fn appoint(&mut self, leader: Option<ServerId>) {
        self.appointed_leader = leader;
    }

    /// The next role is taken under the present leader.
    pub(crate) fn reappoint_leader(&mut self) {
        self.appointed_leader = Some(self.leader());
    }

    pub(crate) fn has_appointed_leader(&self) -> bool {
        self.appointed_leader.is_some()
    }

    pub(crate) fn take_appointed_leader(&mut self) -> Option<ServerId> {
        self.appointed_leader.take()
    }

    /// Takes `leader` as the result of an election that is not held.
    pub(crate) fn skip_election(&mut self, leader: ServerId) {
        self.election.appoint(leader);
    }

    /// Tells the election who the members are, and the mesh whom it may connect to.
    pub(crate) fn set_views(&mut self, views: &Views, invited: &[ringkeeper_zab::Member], settings: &EnsembleSettings) {
        self.election.set_views(views);
        self.election.set_own_line(settings.own());
        // Invited voters have no vote yet. The mesh treats them as observers.
        let mut reachable = View::clone(self.election.candidates());
        for voter in invited {
            let as_observer = || ringkeeper_zab::Member { observer: true, ..voter.clone() };
            reachable.members.entry(voter.id).or_insert_with(as_observer);
        }
        self.mesh.set_view(&reachable, settings.own());
    }
}

// The connections between election ports.
impl Voting {
    pub(crate) fn mesh(&self) -> &Mesh {
        &self.mesh
    }

    pub(crate) fn link_ids(&mut self) -> &mut LinkIds {
        &mut self.mesh.link_ids
    }

    pub(crate) fn on_accepted(&mut self, link: LinkId, from: SocketAddr, cx: &mut Context<'_>) {
        cx.steps.mesh(|out| self.mesh.on_accepted(link, from, cx.now.mono, out));
    }

    pub(crate) fn on_connected(&mut self, link: LinkId, cx: &mut Context<'_>) {
        cx.steps.mesh(|out| self.mesh.on_connected(link, cx.now.mono, out));
    }

    pub(crate) fn on_bytes(&mut self, link: LinkId, bytes: &[u8], cx: &mut Context<'_>) {
        cx.steps.mesh(|out| self.mesh.on_bytes(link, bytes, cx.now.mono, out));
    }

    pub(crate) fn on_closed(&mut self, link: LinkId, cx: &mut Context<'_>) {
        cx.steps.mesh(|out| self.mesh.on_closed(link, cx.now.mono, out));
        self.check_former_leader(cx);
    }

    pub(crate) fn on_dial_failed(&mut self, link: LinkId, why: &str) {
        self.mesh.on_dial_failed(link, why);
    }

    /// Records a round-trip time to `server`.
    pub(crate) fn on_answer(&mut self, server: ServerId, took_us: u64) {
        self.mesh.on_answer(server, took_us);
    }

    pub(crate) fn tick_election_links(&mut self, cx: &mut Context<'_>) {
        cx.steps.mesh(|out| self.mesh.on_tick(cx.now.mono, out));
    }

    pub(crate) fn connect_all(&mut self, cx: &mut Context<'_>) {
        cx.steps.mesh(|out| self.mesh.connect_all(cx.now.mono, out));
    }

    /// Call when the leader falls silent. Makes the mesh forget earlier connection failures, silences and queued
    /// messages, so that only new observations decide which voters are reachable.
    pub(crate) fn reset_mesh_evidence(&mut self) {
        // `set_looking` is called only for its side effect: every call clears that state.
        self.mesh.set_looking(false);
    }

    /// Starts another connection attempt beside each attempt that hangs, to notice a recovered network sooner.
    pub(crate) fn redial_hanging(&mut self, cx: &mut Context<'_>) {
        cx.steps.mesh(|out| self.mesh.redial_hanging(cx.now.mono, out));
    }

    /// Asks the voters that have been silent whom they follow, to find out whether they are reachable.
    pub(crate) fn ask_silent_voters(&mut self, cx: &mut Context<'_>) {
        let question = self.credentials.identify(&self.election.question());
        cx.steps.mesh(|out| self.mesh.probe_silent_voters(&question, cx.now.mono, out));
    }

    /// Sends a notification, with the ensemble identity and this server's signed hosts appended.
    pub(crate) fn notify(
        &mut self,
        to: ServerId,
        notification: &[u8],
        settings: &EnsembleSettings,
        cx: &mut Context<'_>,
    ) {
        let signed = self.credentials.identify_and_sign(notification, settings);
        cx.steps.mesh(|out| self.mesh.send(to, signed, cx.now.mono, out));
    }

    /// Tells these servers who leads.
    pub(crate) fn announce_leader(&mut self, to: Vec<ServerId>, settings: &EnsembleSettings, cx: &mut Context<'_>) {
        for server in to {
            let nobody_invited = [];
            let own_vote = self.election.word(&nobody_invited);
            self.notify(server, &own_vote, settings, cx);
        }
    }

    /// Shows this identity from now on, to voters and to learners.
    pub(crate) fn set_identity(&mut self, identity: Identity, learners: Option<&mut Learners>) {
        self.credentials.set_identity(identity);
        self.mesh.set_identity(identity, self.credentials.identify(&self.election.question()));
        if let Some(learners) = learners {
            learners.set_identity(Some(identity));
        }
    }

    /// Like [`Voting::set_identity`], but only if the identity has changed and the driver can store it.
    pub(crate) fn change_identity(&mut self, identity: Identity, learners: Option<&mut Learners>) {
        if !self.credentials.stores_identity() || self.credentials.identity() == Some(identity) {
            return;
        }
        if identity.is_agreed {
            tracing::info!(identity = %identity.id, "adopted the ensemble's identity");
        }
        self.set_identity(identity, learners);
    }
}

// Disputes.
impl Voting {
    /// Records that the leader's transaction `zxid` gave a different digest here.
    pub(crate) fn record_digest_mismatch(&mut self, zxid: Zxid) {
        self.digest_mismatches.insert(self.leader(), zxid);
        self.distrust_tree();
    }

    /// The leader lacks committed writes. As in a dispute, this member votes for any other server.
    pub(crate) fn reject_outdated_leader(&mut self, now: Instant) {
        self.outdated_leaders.insert(self.leader());
        self.paused_until = now.plus_ms(DIGEST_MISMATCH_PAUSE_MS);
    }

    pub(crate) fn forget_outdated_leaders(&mut self) {
        self.outdated_leaders.clear();
    }

    /// The tree is reloaded from disk before the next role.
    pub(crate) fn distrust_tree(&mut self) {
        self.has_digest_mismatch = true;
    }

    pub(crate) fn digest_mismatch_with(&self, leader: ServerId) -> Option<Zxid> {
        self.digest_mismatches.get(&leader).copied()
    }

    /// Delays the next election after a dispute, or after a burst of lost roles.
    pub(crate) fn pause_after_lost_role(&mut self, now: Instant) {
        self.rate_limit_horizon = self.rate_limit_horizon.max(now).plus_ms(ATTEMPT_INTERVAL_MS);
        let is_over_rate_limit = self.rate_limit_horizon.millis_since(now) > ATTEMPT_BURST * ATTEMPT_INTERVAL_MS;
        let pause_ms = if !self.digest_mismatches.is_empty() {
            DIGEST_MISMATCH_PAUSE_MS
        } else if is_over_rate_limit && mark("attempts at a role are paced") {
            ATTEMPT_INTERVAL_MS
        } else {
            0
        };
        self.paused_until = self.paused_until.max(now.plus_ms(pause_ms));
    }

    /// Whether this is a vote for a disputed or outdated leader, or for a server of another ensemble.
    pub(crate) fn is_for_rejected_candidate(&self, vote: &Notification) -> bool {
        let is_rejected = self.digest_mismatches.contains_key(&vote.leader)
            || self.outdated_leaders.contains(&vote.leader)
            || self.mesh.is_foreign(vote.leader);
        // Accept reports from servers that already follow or lead: they show what the majority has decided. A
        // notification without a zxid is not a vote.
        vote.state == PeerState::Looking && vote.zxid != Zxid::NONE && is_rejected
    }

    pub(crate) fn has_digest_mismatch(&self) -> bool {
        self.has_digest_mismatch
    }

    pub(crate) fn on_tree_replaced(&mut self) {
        self.has_digest_mismatch = false;
    }
}
