//! The member as leader: starts the role, accepts learners, and carries out the effects of the Zab leader. An observer
//! master uses the same code for its observers. `write_path.rs` handles the writes.
//!
//! Source: ZK: Leader, LearnerHandler, LeaderZooKeeperServer.

pub(super) mod dial_checks;
mod feeding;
pub(super) mod learner_sync;
pub(super) mod rejoins;
pub(super) mod sessions;

use std::iter::{from_fn, once};
use std::net::IpAddr;

use ringkeeper_state::mail::metrics::Counter;
use ringkeeper_state::mail::{AnswerKind, Service, Sizes};
use ringkeeper_wire::base::{Epoch, LinkId, Origin, SessionId, Xid, Zxid};
use ringkeeper_wire::codec::opcode::OpCode;
use ringkeeper_wire::marks::mark;
use ringkeeper_zab::{Elected, Leader, LeaderEffect, LearnerLimits, MasterEffect};

use super::Member;
use super::clients::Clients;
use super::clients::expiry::Expiry;
use super::clients::leases::LEASE_REQUEST;
use super::clients::queue::Queued;
use super::clients::requests::Requester;
use super::epoch_change::plan::PLAN_MS_MAX;
use super::events::Context;
use super::keeper;
use super::links::LinkKind;
use super::role::{Master, Role, RoleExit};
use super::write_path::commit_on_leader;
use crate::replica::restored_epoch::epoch_after_prepared;
use crate::replica::{EpochFile, PeerEffect};

/// Answers a client of this leader after its earlier requests, once a quorum confirms that this server still leads.
pub(super) fn answer_when_confirmed(leader: &mut Leader, origin: Origin, kind: AnswerKind, cx: &mut Context<'_>) {
    let entry = cx.core.answer_entry(origin, kind);
    cx.core.release_queue_mut().push_unconfirmed(entry);
    cx.steps.leader(|out| leader.sync_own(out));
}

impl Member {
    /// Takes the leader's role, after this server was elected or appointed.
    pub(super) fn lead(&mut self, cx: &mut Context<'_>) {
        self.ensemble.commits.on_leading(cx.now.wall);
        let settings = &self.ensemble.settings;
        let last = cx.core.proposed();
        // If the data was just restored from a backup, its new zxids should exceed all that the old ensemble used. The
        // backup does not show those, so the first epoch is taken from the wall clock (`restored_epoch.rs`).
        let mut accepted = self.data.epochs.accepted().0;
        if let Some(first_epoch) = epoch_after_prepared(last, cx.now.wall)
            && self.data.epochs.current() == Epoch::of(last)
        {
            // The Zab leader will propose `accepted + 1`, so subtract 1 to get `first_epoch`.
            accepted = accepted.max(first_epoch.0 - 1);
        }
        let elected = Elected {
            me: settings.me,
            by: self.ensemble.voting.election().electors(),
            epoch_wait_ms_max: settings.epoch_wait_ms_max,
            gather_ms_max: self.ensemble.voting.election().gather_ms(),
            accepted,
            announced: self.epoch_change.announced().map(|epoch| epoch.0),
            current: self.data.epochs.current().0,
            last: cx.core.durable().expect("nobody votes for a server that has not said what is on its disk"),
            has_oracle: settings.election.has_oracle,
        };
        let backlog_bytes_max = self.ensemble.tuning.backlog_bytes_max;
        let limits = LearnerLimits { backlog_bytes_max, ..settings.learner_limits() };
        let views = self.ensemble.views();
        let mut leader = cx.steps.leader(|out| Leader::new(elected, views, limits, cx.now.mono, out));
        leader.set_peers(self.ensemble.peers.clone());
        leader.learners_mut().set_identity(self.ensemble.identity());
        self.role = Role::Leading(Box::new(leader));
        self.epoch_change.on_term_begun();
        // A handover may have made this member waive its `ringkeeper.leaderPriority`. The priority applies again.
        self.priority.is_waived = false;
        self.clients.expiry = Expiry::default();
        cx.core.telemetry_mut().proposal_sizes = Sizes::default();
    }

    pub(super) fn on_leader_effect(&mut self, effect: LeaderEffect, cx: &mut Context<'_>) {
        let Role::Leading(leader) = &mut self.role else { return };
        match effect {
            LeaderEffect::Learner(effect) => self.on_master_effect(effect, cx),
            LeaderEffect::Promise { epoch } => self.data.epochs.write(EpochFile::Accepted, Epoch(epoch), cx.out),
            LeaderEffect::Adopt { epoch } => {
                let is_new_list = self.ensemble.assign_first_view_version(leader, Epoch(epoch), cx);
                self.ensemble.voting.credentials.ensure_shared_key(is_new_list);
                self.data.epochs.write(EpochFile::Current, Epoch(epoch), cx.out);
            }
            // A reconfig is committed. `designated` is the leader under the new list.
            LeaderEffect::Activated { designated } => {
                let any_version = Zxid(i64::MAX); // The list that has been committed is the newest one.
                self.ensemble.activate_through(any_version, designated, None, cx);
                cx.core.send_commits_to_shards(cx.out); // The answer leaves before the role may end.
            }
            // A follower has agreed to take over the leadership.
            LeaderEffect::Prepared { successor } => self.epoch_change.on_successor_prepared(successor, cx.now.mono),
            LeaderEffect::TreeCompared { voter, answer } => self.on_tree_compared(voter, &answer, cx),
            LeaderEffect::Established { epoch } => self.on_established(Epoch(epoch), cx),
            LeaderEffect::Commit { zxid, record } => {
                for (zxid, record) in once((zxid, record)).chain(from_fn(|| cx.steps.pop_leaders_commit())) {
                    commit_on_leader(zxid, record, &mut self.learner_sync, cx.core);
                }
            }
            // A quorum has confirmed this leader, so the oldest answer of `answer_when_confirmed` may leave.
            LeaderEffect::Confirmed => cx.core.release_queue_mut().confirm(),
            LeaderEffect::AskOracle => cx.out.peer.push(PeerEffect::AskOracle),
            LeaderEffect::Disloyal => cx.core.count(Counter::QuitLeadingDueToDisloyalVoter),
            LeaderEffect::Abdicate { why } => {
                if leader.was_unattended() {
                    tracing::info!(
                        "no quorum has connected to this server's quorum port, so this server lets other \
                         candidates go first in the next election; check that the port is reachable"
                    );
                    self.priority.suspend(cx.now.mono);
                }
                self.leave_role(RoleExit::holding_clients(why), cx);
            }
        }
    }

    /// Starts to serve once a quorum has acknowledged NEWLEADER. Everything logged so far is then committed.
    fn on_established(&mut self, epoch: Epoch, cx: &mut Context<'_>) {
        tracing::info!(epoch = epoch.0, "leading: a quorum has this server's data");
        self.priority.on_leading();
        if cx.core.proposed() == Zxid::ZERO {
            self.await_first_secret(cx.now.mono);
        }
        self.clients.leases.touches.begin_term(cx.now.mono);
        cx.core.begin_leading(epoch, cx.now);
        self.begin_epoch(epoch, cx);
        end_orphaned_sessions(cx);
        self.review_secret(cx);
        // A lease is extended only if a quorum knows this server's touches. Mark the touches so far as sent to the
        // voters, so that the answers to the ping below count for them.
        self.clients.leases.on_relayed(cx.now.mono);
        // Ping now, so that the first lease does not date from before the synchronization.
        let Role::Leading(leader) = &mut self.role else { return };
        cx.steps.leader(|out| leader.start_ping_round(cx.now.mono, out));
        self.clients.renew_lease_as_leader(leader, cx);
        let serves = self.ensemble.settings.leader_serves || self.ensemble.settings.view.voters().count() == 1;
        if !serves && self.clients.service() == Service::Everybody {
            self.clients.give_up_grace_period("this server leads, and leaderServes is off", &mut self.epoch_change, cx);
        }
        let is_tree_wrong = self.ensemble.trust.better_voter().is_some();
        if is_tree_wrong {
            self.clients.give_up_grace_period("this server's tree is wrong", &mut self.epoch_change, cx);
        }
        self.ensemble.review_ttl_creates(leader, self.shared_secret.as_ref(), cx.core);
        // Decide whether to advertise ClickHouse Keeper's write operations, before clients connect.
        keeper::tick(leader, &mut self.clients, &mut self.epoch_change, cx);
        self.clients.serve(if serves && !is_tree_wrong { Service::Everybody } else { Service::Nobody }, cx);
        self.end_grace_period(epoch, cx);
    }

    /// Handles a new connection on the quorum port.
    pub(super) fn accept_learner(&mut self, link: LinkId, from: IpAddr, cx: &mut Context<'_>) {
        match &mut self.role {
            Role::Leading(leader) => {
                self.links.set(link, LinkKind::Learner);
                cx.steps.leader(|out| leader.on_link(link, from, cx.now.mono, out));
            }
            // A follower refuses learners, unless it has just been asked to lead.
            Role::Following(_) if !self.epoch_change.was_successor_asked_within(PLAN_MS_MAX, cx.now.mono) => {
                cx.out.peer.push(PeerEffect::Close { link });
            }
            // A server between two roles is waiting for its disk, which may hang. So it refuses learners too. The
            // exception is that the next leader is already chosen, because that may be this server.
            Role::AwaitingDisk if !self.epoch_change.is_planned() && !self.ensemble.voting.has_appointed_leader() => {
                cx.out.peer.push(PeerEffect::Close { link });
            }
            // The learner may already know that this server leads next. Keep the link until this server knows its role.
            _ => {
                if let Some(evicted) = self.links.add_early(link, from, cx.now.mono) {
                    self.close_link(evicted, cx.out);
                }
            }
        }
    }

    /// Carries out an effect that concerns a learner's link, on the leader or on an observer master.
    pub(super) fn on_master_effect(&mut self, effect: MasterEffect, cx: &mut Context<'_>) {
        match effect {
            MasterEffect::Send { link, bytes } => cx.out.peer.push(PeerEffect::Send { link, bytes }),
            MasterEffect::TellDrained { link } => cx.out.peer.push(PeerEffect::TellDrained { link }),
            MasterEffect::Close { link } => self.close_link(link, cx.out),
            // `Sync` asks to synchronize a joining learner. It is not a client's `sync`.
            MasterEffect::Sync { link, .. } if cx.core.restore_stage().is_writing() => {
                if let Some(learners) = self.role.learners() {
                    cx.steps.master(|out| learners.drop_link(link, "a backup is being restored", out));
                }
            }
            MasterEffect::Sync { link, server, peer: learner_last } => {
                if !self.admit_beside_ttl_znodes(link, server, learner_last, cx) {
                    return;
                }
                if self.ensemble.settings.view.members.contains_key(&server) {
                    self.diagnostics.rejoins.on_joined(server, cx.now.mono);
                }
                self.review_secret(cx); // The answer to the learner's first notice must be ready.
                let is_disk_stalled = self.stalls.is_stalled();
                if let Some(mut handler) = self.sync_handler() {
                    handler.synchronize(link, server, learner_last, is_disk_stalled, cx);
                }
            }
            // The learner is ready for the next chunk from the journal.
            MasterEffect::ReadOn { link } => self.learner_sync.read_next_chunk(link, cx.out),
            // The link has closed since this request was read, perhaps because of a later packet in the same read. Drop
            // the request. The learner sends it again on its next link.
            MasterEffect::Request { link, .. } | MasterEffect::Revalidate { link, .. }
                if self.role.learners().is_some_and(|learners| !learners.has(link))
                    && mark("a request of a dropped learner is lost") => {}
            // A request is dropped if the epoch is ending, or this leader has just resigned. Its learner asks again in
            // the next epoch.
            MasterEffect::Request { .. } | MasterEffect::Revalidate { .. }
                if self.role.leads() && (self.epoch_change.is_planned() || !self.role.orders_writes()) => {}
            MasterEffect::Request { link, .. } | MasterEffect::Revalidate { link, .. }
                if self.role.leads() && self.must_queue_requests(cx.now.mono) =>
            {
                self.enqueue(Queued::Forwarded(link, effect), cx);
            }
            MasterEffect::Request { link, request, ids } => {
                // A waiting `reconfig` of this session must be ordered first.
                self.order_parked_reconfig_of(request.session, cx);
                if request.op == OpCode::CreateSession as i32 && self.ensemble.settings.local_sessions_upgrading {
                    self.keep_upgraded_password(link, request.session, cx);
                }
                if let Some(mut handler) = self.lead_handler() {
                    handler.on_forwarded(link, request, ids, cx);
                } else if let Some(mut handler) = self.follow_handler() {
                    handler.relay(link, request, ids, cx);
                }
            }
            MasterEffect::Revalidate { link, session, timeout_ms } => {
                self.order_parked_reconfig_of(session, cx);
                if let Some(mut handler) = self.lead_handler() {
                    handler.on_revalidate(link, session, timeout_ms, cx);
                } else if let Some(mut handler) = self.follow_handler() {
                    match session {
                        LEASE_REQUEST => handler.request_lease(Some(link), cx),
                        _ => handler.send(Requester::Observer(link).handshake(session, timeout_ms), cx),
                    }
                }
            }
            MasterEffect::Heard { sessions } => self.clients.on_learner_touches(sessions, &mut self.role, cx),
        }
    }
}

impl Master<'_> {
    /// Bytes from a learner.
    pub(crate) fn on_bytes(&mut self, link: LinkId, bytes: &[u8], clients: &mut Clients, cx: &mut Context<'_>) {
        let now = cx.now.mono;
        match self {
            Master::Leader(leader) => {
                clients.expiry.reporter = Some(link);
                cx.steps.leader(|out| leader.on_bytes(link, bytes, now, out));
                // A summary tells a new leader when each session was last touched under earlier leaders.
                for (from, summary) in leader.take_summaries() {
                    clients.leases.touches.on_summary(from, &summary, now);
                }
                cx.steps.count_acks();
            }
            Master::OfObservers(master) => cx.steps.master(|out| master.on_bytes(link, bytes, now, out)),
        }
    }
}

/// Deletes the ephemerals whose sessions do not exist, which would otherwise stay forever. Apache deletes them on the
/// leader only (quorum 11). ringkeeper logs a transaction instead, which keeps all replicas equal.
fn end_orphaned_sessions(cx: &mut Context<'_>) {
    let core = &mut *cx.core;
    let orphans: Vec<SessionId> =
        core.tree().sessions_with_ephemerals().filter(|owner| !core.has_session(*owner)).collect();
    for session in orphans {
        tracing::warn!(code = "RK3204", %session, "deleting the ephemeral znodes of a session that does not exist");
        core.end_session(session, Xid::default(), AnswerKind::Hangup, cx.now);
    }
}
