//! The member as follower or observer: connects to the leader, synchronizes, and carries out the effects of the Zab
//! learner. `write_path.rs` handles proposals and commits.
//!
//! Clients see none of the synchronized data before UPTODATE, because that data is committed only once a quorum follows
//! the leader.
//!
//! `truncation.rs` and `rejoin.rs` have TRUNC, and `replacement.rs` has SNAP. `known_commits.rs` checks both first.
//!
//! Source: ZK: Learner.syncWithLeader, Follower, Observer, FollowerZooKeeperServer.

pub(super) mod dialling;
pub(super) mod digests;
mod early_commit;
pub(super) mod following;
pub(super) mod forwarding;
mod liveness;
mod matching;
mod rejoin;
pub(super) mod replacement;
mod sessions;
pub(super) mod sync;
mod truncation;

use ringkeeper_state::mail::Service;
use ringkeeper_state::mail::metrics::Counter;
use ringkeeper_state::writers::Source;
use ringkeeper_wire::base::{Epoch, ServerId, Zxid};
use ringkeeper_wire::codec::comments::SyncText;
use ringkeeper_wire::codec::identity::IdentityTrailer;
use ringkeeper_wire::codec::peer::Revalidated;
use ringkeeper_zab::sessions::Ability;
use ringkeeper_zab::{Learner, LearnerEffect, Summary};

use self::dialling::{LeaderConnection, Route};
use self::following::Following;
use super::Member;
use super::clients::leases::LEASE_REQUEST;
use super::election::LeaderChoice;
use super::election::data::Eligibility;
use super::election::epochs::EpochFiles;
use super::epoch_change::locations::take_session_locations;
use super::events::Context;
use super::handlers::{FollowHandler, LivenessHandler};
use super::role::{Role, RoleExit};
use super::writers;
use crate::replica::EpochFile;

impl FollowHandler<'_> {
    fn on_diff(&mut self, text: &[u8], cx: &mut Context<'_>) -> Result<(), RoleExit> {
        self.check_diff(text, cx)?;
        tracing::info!(mode = "Diff", after = %cx.core.proposed(), "synchronizing");
        self.following.continue_from(cx.core.proposed());
        self.following.on_committed_by_leader(cx.core.proposed());
        Ok(())
    }

    fn on_trunc_packet(&mut self, to: Zxid, text: &[u8], cx: &mut Context<'_>) -> Result<(), RoleExit> {
        self.check_truncation(to, text, cx)?;
        self.following.on_committed_by_leader(to);
        self.on_truncate(to, cx);
        Ok(())
    }

    fn on_snap_packet(&mut self, zxid: Zxid, cx: &mut Context<'_>) -> Result<(), RoleExit> {
        self.check_leaders_zxid(zxid, cx)?;
        self.following.on_committed_by_leader(zxid);
        self.following.sync.await_snapshot(zxid, cx.core);
        Ok(())
    }

    fn on_new_leader(&mut self, text: &SyncText, cx: &mut Context<'_>) {
        // Mark this member's record of touches as incomplete, until the new leader has sent its own record.
        self.clients.leases.touches.on_joining();
        self.ensemble.on_leaders_server_list(text, cx);
        self.following.sync.on_new_leader(&mut self.following.learner, cx);
    }
}

impl Member {
    /// Starts to follow or observe `leader`.
    pub(super) fn follow(&mut self, leader: ServerId, choice: LeaderChoice, cx: &mut Context<'_>) {
        let settings = &self.ensemble.settings;
        let now = cx.now.mono;
        let disputed = self.ensemble.voting.digest_mismatch_with(leader);
        // Rule R1: a member with an empty disk or a freshly restored backup may have forgotten what it acknowledged. It
        // reports no data (`Zxid::NONE`), so that the leader does not count it for a quorum. The exception is that the
        // election let it vote, as when all voters are empty or all were restored.
        let has_voted = self.ensemble.voting.election().has_vote() && settings.view.is_voter(settings.me);
        let has_votable_data = disputed.is_none()
            && match self.data.eligibility(settings, cx.core) {
                Eligibility::Yes => true,
                Eligibility::IfAllEmpty | Eligibility::IfAllRestored => has_voted,
                Eligibility::No => false,
            };
        let summary = Summary {
            accepted: self.data.epochs.accepted().0,
            current: self.data.epochs.current().0,
            last: if has_votable_data { cx.core.proposed() } else { Zxid::NONE },
            // Ask for a snapshot if TRUNC or DIFF has failed before, or if the digests keep differing.
            cannot_cut: self.ensemble.connector.take_snapshot_request(),
            config_version: settings.view.version,
        };
        let Route { server, attempts, is_new_master } =
            self.ensemble.connector.route(leader, self.ensemble.voting.election(), settings, now);
        let timeouts = (settings.init_ms(), settings.sync_ms());
        let mut learner = Learner::new(settings.me, server, settings.observer, summary, timeouts, now);
        // The learner sends this trailer to the leader when it registers.
        learner.trailer = IdentityTrailer { identity: self.ensemble.identity(), disputed };
        learner.holds_clients = self.clients.grace_period.is_some();
        let mut connection = LeaderConnection::new(attempts, choice);
        connection.connect_when_due(&mut self.links, self.ensemble.voting.link_ids(), cx);
        self.forget_masters_request();
        let mut following = Following::new(learner, connection, now);
        following.lease_requests.commits_early = self.ensemble.tuning.early_commit_from_us.is_some();
        self.role = Role::Following(Box::new(following));
        if is_new_master && self.epoch_change.is_planned() {
            // The leader expects these clients' requests through the old observer master, so they cannot stay.
            self.clients.disconnect_all(&mut self.epoch_change, cx);
        }
    }

    #[inline]
    pub(super) fn on_learner_effect(&mut self, effect: LearnerEffect, cx: &mut Context<'_>) -> Result<(), RoleExit> {
        let Member { role: Role::Following(following), ensemble, clients, learner_sync, .. } = self else {
            return Ok(());
        };
        let mut handler = FollowHandler { following, ensemble, clients, learner_sync };
        match effect {
            LearnerEffect::Send { bytes } => following.connection.send(bytes, cx.out),

            // Discovery and synchronization.
            LearnerEffect::Promise { epoch } => self.data.epochs.write(EpochFile::Accepted, Epoch(epoch), cx.out),
            LearnerEffect::Diff { text } => handler.on_diff(&text, cx)?,
            LearnerEffect::Truncate { to, text } => handler.on_trunc_packet(to, &text, cx)?,
            // During a rejoin, the same leader repeats proposals that this follower has logged already.
            LearnerEffect::Proposal { zxid, record } if handler.following.rejoin.is_some() => {
                handler.on_repeated_proposal(zxid, record, cx)
            }
            // The synchronization ends before the leader has repeated all proposals (`rejoin.rs`).
            LearnerEffect::Settle { .. } | LearnerEffect::Inform { .. } if handler.following.rejoin.is_some() => {
                return Err(RoleExit::dropping_clients("the leader lacks proposals of its own epoch"));
            }
            LearnerEffect::Snapshot { zxid } => handler.on_snap_packet(zxid, cx)?,
            LearnerEffect::Stream { bytes } => handler.on_snapshot_bytes(
                &bytes,
                self.data.epochs.current(),
                &mut self.epoch_change,
                &mut self.diagnostics,
                cx,
            )?,
            LearnerEffect::Settle { config } => self.on_new_leader(&config, cx)?,
            LearnerEffect::Adopt { epoch } => handler.adopt_epoch(Epoch(epoch), &mut self.data.epochs, cx),
            LearnerEffect::Live { epoch } => {
                handler.on_up_to_date(Epoch(epoch), cx);
                self.serve_as_learner(Epoch(epoch), cx);
            }

            // Broadcast.
            LearnerEffect::Proposal { zxid, record } => {
                cx.core.count(Counter::LearnerProposalReceivedCount);
                // If the proposal makes a local session global, that session's waiting reconnections can continue.
                if let Some(upgraded) = handler.on_proposal(zxid, record, cx)? {
                    self.resume_handshakes(upgraded, cx);
                }
            }
            LearnerEffect::Commit { first, last } => handler.on_commit_packets(first, last, cx)?,
            LearnerEffect::Inform { zxid, record } => {
                let upgraded = handler.on_proposal(zxid, record, cx)?;
                handler.on_commit(zxid, cx)?;
                handler.following.on_committed_by_leader(zxid);
                if let Some(upgraded) = upgraded {
                    self.resume_handshakes(upgraded, cx);
                }
            }
            // COMMITANDACTIVATE names the leader under a new list of servers.
            LearnerEffect::Designated { leader } => following.set_designated_leader(leader),
            LearnerEffect::Ping { zxid } => handler.on_ping(zxid, cx),
            LearnerEffect::Revalidated { session: LEASE_REQUEST, .. } => handler.on_lease_granted(cx)?,
            LearnerEffect::Revalidated { session, valid } => handler.on_revalidated(Revalidated { session, valid }, cx),
            LearnerEffect::Notice(notice) => self.on_masters_notice(&notice, cx),
            LearnerEffect::Synced { after } => handler.on_synced(after, cx),

            // The end of the epoch. `Prepare` asks this server to lead the next one.
            LearnerEffect::Prepare if handler.clients.is_shutting_down() => {}
            LearnerEffect::Prepare => self.epoch_change.agree_to_lead(ensemble.settings.me, &following.learner, cx),
            // In a handover, the successor learns which member each session's client is connected to.
            LearnerEffect::SessionLocations(list) => take_session_locations(&list, ensemble.settings.me, cx.core),
            LearnerEffect::Announced { epoch, successor } => {
                handler.on_announced(Epoch(epoch), successor)?;
                self.restart_role(Epoch(epoch), successor, cx);
            }
            LearnerEffect::Leave { why, is_silent: true } => {
                let mut handler = LivenessHandler { following, ensemble, false_alarms: &mut self.false_alarms };
                return Err(handler.leave_silent_leader(why, cx));
            }
            LearnerEffect::Leave { why, .. } => {
                handler.check_leaders_epoch(cx)?;
                return Err(RoleExit::holding_clients(why));
            }
        }
        Ok(())
    }

    fn on_new_leader(&mut self, config: &[u8], cx: &mut Context<'_>) -> Result<(), RoleExit> {
        let text = SyncText::decode(config);
        if let Some(mut handler) = self.follow_handler() {
            handler.check_epoch_ends(&text, cx)?;
            handler.compare_trees(&text, cx)?;
            handler.on_new_leader(&text, cx);
        }
        self.greet_with_secret(&text, cx);
        Ok(())
    }

    /// After UPTODATE, starts to serve clients and observers, and resumes the waiting clients.
    fn serve_as_learner(&mut self, epoch: Epoch, cx: &mut Context<'_>) {
        self.begin_epoch(epoch, cx);
        self.clients.serve(Service::Everybody, cx);
        if let Some(following) = self.role.following() {
            following.serve_observers(&self.ensemble, cx);
        }
        self.end_grace_period(epoch, cx);
        if let Some(mut handler) = self.follow_handler() {
            let for_observer = None;
            handler.request_lease(for_observer, cx);
        }
    }

    pub(super) fn tick_following(&mut self, cx: &mut Context<'_>) -> Result<(), RoleExit> {
        let Member { role: Role::Following(following), ensemble, clients, learner_sync, false_alarms, .. } = self
        else {
            return Ok(());
        };
        following.connection.connect_when_due(&mut self.links, ensemble.voting.link_ids(), cx);
        following.tick(cx);
        // Put this member's `ringkeeper.leaderPriority` into its lease requests.
        self.priority.claim(&mut following.lease_requests, ensemble, cx);
        FollowHandler { following, ensemble, clients, learner_sync }.request_lease_when_due(cx);
        LivenessHandler { following, ensemble, false_alarms }.tick(cx)
    }
}

impl FollowHandler<'_> {
    /// Handles bytes from the leader. Beside Zab's packets, they may carry the author of each transaction, and the
    /// sessions' touches, which this member needs if it leads next.
    pub(super) fn on_bytes(&mut self, bytes: &[u8], cx: &mut Context<'_>) {
        cx.steps.learner(|out| self.following.learner.on_bytes(bytes, cx.now.mono, out));
        writers::receive_authors(self.following, cx);
        let leases = &mut self.clients.leases;
        for relay in self.following.learner.take_relays() {
            leases.touches.on_relay(&relay, leases.quorum_confirmed_at(), cx.now.mono);
        }
    }

    /// Writes currentEpoch, now that the synchronized data is durable. An observer without a journal writes the file
    /// only after a snapshot. Otherwise, if it became a voter, its epoch would claim data that was never on its disk.
    fn adopt_epoch(&mut self, epoch: Epoch, files: &mut EpochFiles, cx: &mut Context<'_>) {
        if self.ensemble.settings.writes_journal() || self.following.sync.is_replacement_durable() {
            files.write(EpochFile::Current, epoch, cx.out);
        } else {
            cx.steps.learner(|out| self.following.learner.on_adopted(cx.now.mono, out));
        }
    }

    /// Handles UPTODATE: a quorum follows the leader, so the synchronized data is committed.
    fn on_up_to_date(&mut self, epoch: Epoch, cx: &mut Context<'_>) {
        let committed = self.following.on_up_to_date(epoch, &self.ensemble.settings, cx);
        self.following.digests.on_up_to_date();
        self.learner_sync.commit_through(epoch, committed);
        cx.core.commit(cx.core.committed().max(committed));
        // Start recording who made each transaction, for `ringkeeper history`. This server knows that only for its own
        // clients, until the leader starts to send the other authors.
        cx.core.begin_writer_notes(Source::OwnClients, cx.now.mono);
    }

    fn on_ping(&mut self, zxid: Zxid, cx: &mut Context<'_>) {
        // `sweep` drops the recorded touches of sessions that are not in the session table. But pings and touches can
        // overtake queued proposals, so a session's createSession may still be on its way. A follower skips the sweep
        // if the ping's zxid shows that proposals are missing.
        let has_overtaken_proposals = zxid > cx.core.proposed().max(cx.core.committed());
        if self.ensemble.settings.observer || !has_overtaken_proposals {
            self.clients.leases.touches.sweep(cx.core.session_table(), cx.now.mono);
        }
        self.following.suspicion.end();
        if self.following.learner.leader_ability() > Ability::PlainZab {
            // A ringkeeper leader allows acknowledgements to overtake queued client requests.
            self.following.connection.queue_requests(self.ensemble.tuning.backlog_bytes_max);
        }
        self.following.on_ping(zxid, &self.ensemble.settings, cx);
    }
}
