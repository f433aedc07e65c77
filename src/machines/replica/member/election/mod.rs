//! From one role to the next: the election, its result, and the reasons for which a member gives its role up.

pub mod credentials;
pub mod diagnostics;
pub mod epochs;
pub mod false_alarms;
pub mod stalls;
pub mod voting;

use ringkeeper_state::mail::Service;
use ringkeeper_state::mail::metrics::Counter;
use ringkeeper_wire::base::{Epoch, LinkId, ServerId, Zxid, limits};
use ringkeeper_wire::codec::stamp::{EnsembleId, Identity};
use ringkeeper_wire::codec::vote::{Notification, PeerState};
use ringkeeper_wire::marks::mark;
use ringkeeper_zab::card::Key;
use ringkeeper_zab::sessions::Hold;
use ringkeeper_zab::{ElectionEffect, MeshEffect};
use voting::DataOrigin;

use super::Member;
use super::events::{Context, LastStep};
use super::leader::dial_checks::DialChecks;
use super::links::LinkKind;
use super::role::Role;
use crate::replica::core::SpacePolicy;
use crate::replica::room::RoomNews;
use crate::replica::{Effects, EpochFile, PeerEffect, Reload};

pub const DISK_FULL: &str = "the server's disk is full";

const JOURNAL_PURGED: &str =
    "this server is short of disk space, and has purged the journal that the learner was reading";

/// How a member has come to its leader.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum LeaderChoice {
    Elected,
    /// Nobody has voted: the last leader stays, or has named this one.
    Appointed,
}

// The election.
impl Member {
    /// Begins to vote once nothing is on its way to the disk: then memory, disk and vote agree.
    pub(super) fn look_when_at_rest(&mut self, cx: &mut Context<'_>) {
        let core = &mut *cx.core;
        let at_rest = core.storage.journal.is_idle()
            && self.epochs.are_written()
            && core.storage.files_before_next_batch == 0
            && !core.storage.failed;
        // Even an empty lineage gets a batch first: the next start would take an epoch without one for damage.
        let at_rest = at_rest && (core.storage.has_landed || core.storage.is_damaged());
        if !matches!(self.role, Role::Resting) || !at_rest || self.voting.is_paused(cx.now.mono) {
            return;
        }
        if !core.storage.lineage.is_same() {
            return core.storage.reload_if_apart(cx.out);
        }
        if self.voting.is_tree_tainted() {
            return core.storage.request_reload(Reload::All, cx.out);
        }
        if core.storage.snapshots.space.prevents_role() {
            return;
        }
        // An observer that does not log goes on from what it has in memory. If a leader without a quorum has put
        // something there that was never committed, the next one truncates it, and the observer asks for a snapshot.
        let logs = self.settings.logs();
        let last = if logs { core.storage.journal.last_durable() } else { core.zxids.proposed };
        let current = self.epochs.current();
        if Epoch::of(last) > current && self.may_vote && logs {
            // A synchronization did not get as far as its epoch, so nothing of it was acknowledged. Without it, this
            // server is the voter that it was before (spec: quorum 1, 25 E-1).
            tracing::warn!(
                code = "RK3202",
                %last,
                epoch = current.0,
                "truncating the transactions of an unfinished synchronization"
            );
            return core.storage.request_reload(Reload::Below(Zxid(current.next().begin().0 - 1)), cx.out);
        }
        core.zxids.proposed = last;
        self.learner_sync.keep_uncommitted();
        let announced = self.epoch_change.next_leader(self.voting.leader());
        if let Some(leader) = announced.or(self.voting.take_appointment().filter(|_| self.may_vote)) {
            self.voting.skip_election(leader);
            return self.take_role(leader, LeaderChoice::Appointed, cx);
        }
        self.role = Role::Looking;
        self.hold.iter_mut().for_each(Hold::on_plan_failed);
        core.telemetry.metrics.count(Counter::LookingCount);
        let durable = core.storage.durable().filter(|_| self.may_vote);
        let on_disk = durable.as_ref().map(|it| tracing::field::display(it.through()));
        tracing::info!(on_disk, epoch = current.0, "looking for a leader");
        self.begin_next_round(cx);
    }

    pub(super) fn tick_election(&mut self, cx: &mut Context<'_>) {
        // The candidate is back with another ensemble's disk. Nobody counts votes for it, so this round could never
        // end.
        let is_in_vain = matches!(self.role, Role::Looking) && self.voting.mesh().is_foreign(self.voting.leader());
        if is_in_vain
            && cx.core.storage.files_before_next_batch == 0
            && mark("a vote for a foreign server is withdrawn")
        {
            self.begin_next_round(cx);
        }
        self.voting.tick_election(cx);
    }

    fn begin_next_round(&mut self, cx: &mut Context<'_>) {
        let durable = cx.core.storage.durable().filter(|_| self.may_vote);
        let origin = if self.is_newcomer {
            DataOrigin::EmptyDisk
        } else if self.is_prepared(cx.core) {
            DataOrigin::Prepared
        } else {
            DataOrigin::Ensemble
        };
        self.voting.look(durable.as_ref(), self.epochs.current(), origin, &self.settings, cx);
    }

    pub(super) fn on_mesh_effect(&mut self, effect: MeshEffect, cx: &mut Context<'_>) {
        match effect {
            MeshEffect::Dial { link, to, timeout_ms } => {
                self.links.set(link, LinkKind::Election);
                cx.out.peer.push(PeerEffect::Dial { link, to, timeout_ms });
            }
            MeshEffect::Send { link, bytes } => cx.out.peer.push(PeerEffect::Send { link, bytes }),
            MeshEffect::Close { link } => self.close_link(link, cx.out),
            MeshEffect::Notification { from, notification } => self.on_notification(from, notification, cx),
            MeshEffect::Gone { voters } => {
                cx.steps.election(|out| self.voting.election_mut().on_unreachable(voters, cx.now.mono, out))
            }
        }
    }

    fn on_notification(&mut self, from: ServerId, notification: Notification, cx: &mut Context<'_>) {
        self.weigh_word(from, &notification, cx);
        let is_looking = matches!(self.role, Role::Looking);
        self.false_alarms.on_notification(from, cx.now.mono);
        if let Role::Following(following) = &mut self.role
            && notification.leader == following.leader()
            && notification.state != PeerState::Looking
        {
            following.sync.on_supporter(from);
        }
        let newer = self.voting.election_mut().newer_view(from, &notification);
        if let Some(view) = newer.filter(|_| is_looking && cx.core.storage.files_before_next_batch == 0) {
            self.activate(&view, cx);
            self.begin_next_round(cx);
        }
        let expected = if from == self.voting.leader() { PeerState::Leading } else { PeerState::Following };
        if let Role::Following(following) = &mut self.role
            && (following.leader(), notification.state) == (from, expected)
        {
            following.connection.on_leader_alive();
        }
        self.admit_guests(self.voting.election().guests(from, &notification), cx);
        if !is_looking || !self.voting.is_for_an_opponent(&notification) {
            cx.steps.election(|out| self.voting.election_mut().on_notification(from, notification, cx.now.mono, out));
        }
    }

    pub(super) fn on_election_effect(&mut self, effect: ElectionEffect, cx: &mut Context<'_>) {
        match effect {
            ElectionEffect::Send { to, bytes } => self.voting.notify(to, &bytes, &self.settings, cx),
            ElectionEffect::ConnectAll => self.voting.connect_all(cx),
            ElectionEffect::Decided { leader, .. } => self.on_decided(leader, cx),
            ElectionEffect::AskOracle => cx.out.peer.push(PeerEffect::AskOracle),
            ElectionEffect::VoterLooks { voter, has_better } => self.on_voter_looks(voter, has_better, cx),
        }
    }

    fn on_decided(&mut self, leader: ServerId, cx: &mut Context<'_>) {
        if !matches!(self.role, Role::Looking) {
            return; // A server with a role decides again when it learns of a better leader, and keeps its role.
        }
        self.voting.on_decided(leader, cx);
        if self.hold.is_none() {
            self.serve_clients(Service::Nobody, cx); // Read-only clients now look for a server that has a leader.
        }
        self.take_role(leader, LeaderChoice::Elected, cx);
    }

    /// A voter looks for a leader while this server has a role.
    fn on_voter_looks(&mut self, voter: ServerId, has_better: bool, cx: &mut Context<'_>) {
        tracing::debug!(server = %voter, has_better, "a voter looks for a leader");
        match &mut self.role {
            Role::Leading(leader) => {
                cx.steps.leader(|out| leader.on_voter_looks(voter, has_better, cx.now.mono, out));
            }
            // A leader that begins a new epoch does not vote. If it does, it has restarted.
            Role::Following(following)
                if (has_better || following.connection.is_appointed())
                    && following.leader() == voter
                    && !following.knows_epoch() =>
            {
                if following.learner.is_dialling()
                    && following.connection.has_missed_a_probe()
                    && mark("an elected server votes and answers no probe")
                {
                    self.voting.on_leader_silent(cx);
                }
                self.lose_leader("the server that was elected does not lead: it is in an election", cx);
            }
            _ => {}
        }
    }

    pub fn on_dial_failed(&mut self, link: LinkId, why: &str) {
        match self.links.get(link) {
            Some(LinkKind::Leader) => self.diagnostics.on_dial_failed(why),
            _ => self.voting.on_dial_failed(link, why),
        }
    }
}

// The beginning and the end of a role.
impl Member {
    fn take_role(&mut self, leader: ServerId, choice: LeaderChoice, cx: &mut Context<'_>) {
        let early = self.links.early();
        if leader != self.settings.me {
            early.into_iter().for_each(|link| self.close_link(link, cx.out));
            return self.follow(leader, choice, cx);
        }
        self.lead(cx);
        for link in early {
            if let Some(LinkKind::Early { received, from, .. }) = self.links.remove(link) {
                self.accept_learner(link, from, cx);
                self.on_learner_bytes(link, &received, cx);
            }
        }
    }

    /// An epoch is on disk: a promise may be given, or the epoch's lineage acknowledged.
    pub(super) fn on_epoch_written(&mut self, file: EpochFile, epoch: Epoch, cx: &mut Context<'_>) {
        let now = cx.now.mono;
        self.epochs.on_written(file, epoch);
        self.stalls.on_file_written();
        if self.is_newcomer && file == EpochFile::Current && epoch > Epoch::ZERO {
            // This disk must never look empty again, even if nobody writes anything in this epoch.
            self.is_newcomer = false;
            cx.core.disk().start_first_snapshot(epoch.0, cx.now, cx.out);
        }
        match (&mut self.role, file) {
            (Role::Leading(leader), EpochFile::Accepted) => cx.steps.leader(|out| leader.on_promised(now, out)),
            (Role::Leading(leader), EpochFile::Current) => cx.steps.leader(|out| leader.on_adopted(now, out)),
            (Role::Following(following), EpochFile::Accepted) => {
                cx.steps.learner(|out| following.learner.on_promised(now, out));
            }
            (Role::Following(following), EpochFile::Current) => {
                cx.steps.learner(|out| following.learner.on_adopted(now, out));
            }
            (Role::Resting | Role::Looking, _) => {} // The role that it was for is over.
        }
    }

    /// The epoch has begun for this server, so its elections were a success.
    pub(super) fn on_epoch_begun(&mut self, epoch: Epoch, cx: &mut Context<'_>) {
        self.epoch_change.end_plan();
        self.voting.on_epoch_begun(epoch);
        self.dialler.on_epoch_begun();
        self.stalls.on_epoch_begun();
        self.learner_sync.on_epoch_begun();
        self.diagnostics.on_epoch_begun(epoch, self.voting.leader(), &self.role, cx);
    }

    /// Shows clients the epoch's first zxid, as Apache's leader does, unless they have seen more of the epoch already.
    /// That zxid carries no transaction.
    pub(super) fn release_epoch(&mut self, epoch: Epoch, cx: &mut Context<'_>) {
        self.check_hold(epoch, cx);
        let (core, begin) = (&mut cx.core, epoch.begin());
        if begin > core.zxids.released {
            core.waiting.begin_epoch(begin);
        }
        core.zxids.committed = core.zxids.committed.max(begin);
        self.activate_through(cx.core.zxids.committed, None, cx);
        self.membership.release_view(&self.settings, cx);
        cx.core.release(cx.out);
    }

    pub(super) fn tick_role(&mut self, cx: &mut Context<'_>) {
        // While a new lineage gets its name on disk, the journal writes nothing. A long queue is then no fault of the
        // disk.
        if cx.core.storage.journal.queued_batches() > limits::JOURNAL_BATCHES_MAX
            && !cx.core.storage.lineage.is_publishing()
        {
            self.leave_role("this server's disk is too far behind: more waits for it than may", cx);
        }
        self.false_alarms.tick(self.orders(), cx.now.mono);
        if self.is_in_epoch() {
            self.clients.grants.tick(self.leases.quorum_confirmed_at(), &self.requests, cx);
        }
        self.tick_touches(cx);
        self.drop_costly_learners(cx);
        match &mut self.role {
            Role::Leading(leader) => {
                leader.set_timeout(self.false_alarms.timeout_ms());
                cx.steps.leader(|out| leader.on_tick(cx.now.mono, out));
                self.dial_checks.tick(leader, &self.settings.view, &mut self.voting, &mut self.links, cx);
            }
            Role::Following(_) => self.tick_following(cx),
            Role::Looking => self.voting.ask_silent_voters(cx),
            Role::Resting => {}
        }
    }

    /// Gives the role up: its clients and links are closed, and the search for a leader begins.
    pub(super) fn leave_role(&mut self, why: &str, cx: &mut Context<'_>) {
        if !matches!(self.role, Role::Resting | Role::Looking) {
            self.hold = None;
            self.look_again(why, cx);
        }
    }

    /// As [`Member::leave_role`], where the cause is not in this server: its clients may wait for the next leader.
    pub(super) fn lose_leader(&mut self, why: &str, cx: &mut Context<'_>) {
        if !matches!(self.role, Role::Resting | Role::Looking) {
            let is_new = self.hold.is_none();
            let mut hold = self.take_hold(cx);
            hold.on_plan_failed();
            self.hold = (!is_new || !hold.is_over(cx.now.mono)).then_some(hold);
            if is_new && (self.hold.is_some() || !self.leads() && self.is_in_epoch()) {
                cx.core.sessions.table.forget_remote_owners();
            }
            self.look_again(why, cx);
        }
    }

    fn look_again(&mut self, why: &str, cx: &mut Context<'_>) {
        tracing::warn!(
            code = "RK3101",
            why,
            state = self.state_name(),
            "stopped leading or following; looking for a leader"
        );
        if self.settings.observer {
            // Observers wait a random time, so that they do not disturb the voters' election all at once.
            let delay_ms = self.dialler.random_delay_ms(self.settings.observer_election_delay_ms);
            self.voting.pause_until(cx.now.mono.plus_ms(delay_ms));
        }
        self.voting.pause_after_lost_role(cx.now.mono);
        self.diagnostics.on_role_lost(why, cx.now);
        self.end_role(cx);
        if self.hold.is_some() {
            self.epoch_change.abandon();
            self.keep_requests(cx);
        } else {
            self.disconnect_all(cx);
        }
        cx.core.disk().give_up_publishing(cx.out);
        self.look_when_at_rest(cx);
    }

    /// Ends the role and closes its links. Clients stay.
    pub(super) fn end_role(&mut self, cx: &mut Context<'_>) {
        if self.role.has_learners() {
            cx.steps.master(|out| self.role.learners().flush(out));
        }
        for step in cx.steps.end_role() {
            match step {
                LastStep::SendToLearner { link, bytes } => cx.out.peer.push(PeerEffect::Send { link, bytes }),
                LastStep::SendToLeader { bytes } => self.role.following().connection.send(bytes, cx.out),
                LastStep::Commit { zxid, record } => self.on_quorum(zxid, record, cx.core),
            }
        }
        self.note_contacts(cx.now.mono);
        self.leases.on_role_ended();
        if let Role::Leading(leader) = std::mem::replace(&mut self.role, Role::Resting) {
            self.learner_sync.set_uncommitted(leader.into_outstanding());
        }
        // These proposals have reached no follower, but they are in this server's journal.
        for (zxid, record) in cx.core.proposals.unsent.drain(..) {
            self.learner_sync.on_logged(zxid, record);
        }
        cx.core.writers.end(cx.core.zxids.proposed);
        self.diagnostics.on_role_ended(cx.now.mono);
        self.epoch_change.on_role_ended();
        self.dial_checks = DialChecks::default();
        self.voting.resign();
        self.links.of_role().into_iter().for_each(|link| self.close_link(link, cx.out));
    }

    pub(super) fn close_link(&mut self, link: LinkId, out: &mut Effects) {
        self.learner_sync.forget_stretch(link, out);
        self.links.remove(link);
        out.peer.push(PeerEffect::Close { link });
    }
}

// A member whose disk is stalled or full leaves its role to the others.
impl Member {
    pub(super) fn tick_stalls(&mut self, cx: &mut Context<'_>) {
        let elapsed_ms = self.stalls.tick(&self.epochs, self.state_name(), cx);
        self.learner_sync.tick(elapsed_ms);
        // Followers commit without their leader's disk. But they cannot begin an epoch without it, nor catch up from
        // it, and a new list of servers may need it.
        let Role::Leading(leader) = &self.role else { return };
        if !leader.is_established()
            && let Some(pause_ms) = self.stalls.give_up_term(leader, &self.settings)
        {
            self.voting.pause_until(cx.now.mono.plus_ms(pause_ms));
            return self.lose_leader("this server's disk does not take the new epoch", cx);
        }
        if self.stalls.is_stalled() && leader.holds_up_next_view() && mark("a stalled leader holds up a new list") {
            return self.leave_role("this server's disk does not take the new list of servers", cx);
        }
        if !leader.is_established() || self.stalls.is_stalled() {
            for link in self.learner_sync.stop_slow_reads() {
                self.give_up_stretch(link, "this server's disk does not answer", cx);
            }
        }
    }

    pub(super) fn on_space_news(&mut self, news: RoomNews, cx: &mut Context<'_>) {
        cx.core.disk().on_room(news, cx.now);
        cx.core.disk().on_room_for_lineage(news, cx.now, cx.out);
        if cx.core.storage.has_lost_its_snapshot() {
            // The old lineage still counts. The new one is fetched again when there is room for it.
            self.leave_role(DISK_FULL, cx);
            cx.core.disk().give_up_publishing(cx.out);
        }
        self.manage_space(cx);
    }

    /// Tells the core what it may delete to make room (`core/space.rs`), and gives the role up if the disk is full.
    pub(super) fn manage_space(&mut self, cx: &mut Context<'_>) {
        let core = &mut *cx.core;
        core.storage.snapshots.space.lack.file &=
            !self.epochs.are_written() || core.storage.files_before_next_batch > 0;
        // A member that may not vote with its files deletes none.
        let has_lineage = self.may_vote && !self.is_newcomer;
        // After a start the whole log counts as committed, though its end may not be. So the last snapshot but one
        // stays outside an epoch, unless no epoch can be reached without its room. Then the newest one counts, because
        // only a leader could tell of its commit. A truncation that then fails is healed by the leader's snapshot.
        let committed = match (self.is_in_epoch(), core.storage.snapshots.space.is_full()) {
            (true, _) => core.zxids.committed,
            (false, true) if mark("a full member without a leader keeps one snapshot") => core.zxids.proposed,
            (false, _) => core.zxids.committed.min(core.storage.snapshots.newest_but_one()),
        };
        let is_unadopted = has_lineage && self.is_unadopted(core);
        // Proposals do not wait for the epoch file, and would take the room of this member's next snapshot.
        let gets_lineage = !has_lineage && !self.epochs.are_written() && self.is_unadopted(core);
        let may_purge = !self.learner_sync.reads_journal()
            || core.storage.snapshots.space.is_short() && mark("no learner keeps a full disk's journal");
        let leeway = SpacePolicy {
            committed: (has_lineage && may_purge).then_some(committed),
            may_snapshot: has_lineage && self.settings.logs() && !is_unadopted,
            is_unadopted: is_unadopted || gets_lineage && mark("a newcomer keeps the reserve"),
        };
        core.disk().manage_space(leeway, cx.now, cx.out);
        for link in self.learner_sync.purged_stretches(cx.core) {
            self.give_up_stretch(link, JOURNAL_PURGED, cx);
        }
        if cx.core.storage.snapshots.space.is_full() {
            self.leave_role(DISK_FULL, cx);
            if matches!(self.role, Role::Resting)
                && cx.core.disk().fall_back_to_disk(is_unadopted, cx.out)
                && is_unadopted
            {
                // The same transactions would not fit the next time either. The leader's snapshot may.
                self.dialler.ask_for_snapshot();
            }
        }
    }
}

// The ensemble's identity and the members' key; see `credentials.rs`.
impl Member {
    pub fn on_keys(&mut self, kept: Option<Key>, fresh: Key) {
        self.voting.credentials.set_keys(kept, fresh);
    }

    pub fn on_own_address(&mut self, address: std::net::IpAddr) {
        self.voting.credentials.own_address = Some(address);
    }

    pub fn key(&self) -> Option<&Key> {
        self.voting.credentials.key()
    }

    pub fn on_identity(&mut self, kept: Option<Identity>, fresh: EnsembleId) {
        self.voting.credentials.set_fresh_id(fresh);
        kept.into_iter().for_each(|kept| self.voting.set_identity(kept, &mut self.role));
    }

    pub fn identity(&self) -> Option<Identity> {
        self.voting.credentials.identity()
    }

    pub(super) fn agree_on_identity(&mut self) {
        if let Role::Leading(leader) = &self.role
            && let Some(next) = self.voting.credentials.next_identity(leader, self.settings.me, || self.views())
        {
            self.voting.change_identity(next, &mut self.role);
        }
    }
}
