//! The member as leader, and what it shares with an observer master: having learners. `write_path.rs` has the way of
//! their writes.
//!
//! Source: ZK: Leader, LearnerHandler, LeaderZooKeeperServer.

pub mod dial_checks;
pub mod learner_sync;
pub mod rejoins;

use std::net::IpAddr;

use learner_sync::send_snapshot;
use ringkeeper_state::mail::metrics::Counter;
use ringkeeper_state::mail::{AnswerKind, Service, Sizes};
use ringkeeper_state::session::Owner;
use ringkeeper_state::writers::Source;
use ringkeeper_wire::base::{Epoch, LinkId, Origin, SessionId, Xid, Zxid};
use ringkeeper_wire::codec::peer::Revalidated;
use ringkeeper_wire::marks::mark;
use ringkeeper_zab::{Elected, Leader, LeaderEffect, LearnerLimits, MasterEffect};

use super::Member;
use super::clients::expiry::Expiry;
use super::clients::hold::Held;
use super::clients::requests::Requester;
use super::epoch_change::plan::PLAN_MS_MAX;
use super::events::Context;
use super::links::LinkKind;
use super::role::Role;
use crate::replica::restored_epoch::epoch_after_prepared;
use crate::replica::{EpochFile, PeerEffect};

/// Answers a client of this leader behind its earlier requests, once a quorum confirms that this server still leads.
pub(super) fn answer_when_confirmed(leader: &mut Leader, origin: Origin, kind: AnswerKind, cx: &mut Context<'_>) {
    let entry = cx.core.answer_entry(origin, kind);
    cx.core.waiting.push_unconfirmed(entry);
    cx.steps.leader(|out| leader.sync_own(out));
}

impl Member {
    /// This server was elected or appointed.
    pub(super) fn lead(&mut self, cx: &mut Context<'_>) {
        let (settings, last) = (&self.settings, cx.core.zxids.proposed);
        let restored = epoch_after_prepared(last, cx.now.wall).filter(|_| self.epochs.current() == Epoch::of(last));
        let elected = Elected {
            me: settings.me,
            by: self.voting.election().electors(),
            epoch_wait_ms_max: settings.epoch_wait_ms_max,
            gather_ms_max: self.voting.begin_term(),
            accepted: self.epochs.accepted().0.max(restored.map_or(0, |first| first.0 - 1)),
            announced: self.epoch_change.announced().map(|epoch| epoch.0),
            current: self.epochs.current().0,
            last: cx.core.storage.durable().expect("nobody votes for a server that has not said what is on its disk"),
            has_oracle: settings.election.has_oracle,
        };
        let (views, limits) =
            (self.views(), LearnerLimits { backlog_bytes_max: self.backlog_bytes_max, ..settings.learner_limits() });
        let mut leader = cx.steps.leader(|out| Leader::new(elected, views, limits, cx.now.mono, out));
        leader.set_peers(self.peers.clone());
        leader.learners_mut().set_identity(self.identity());
        self.role = Role::Leading(Box::new(leader));
        self.epoch_change.on_term_begun();
        self.priority.is_waived = false;
        self.expiry = Expiry::default();
        cx.core.telemetry.proposal_sizes = Sizes::default();
    }

    pub(super) fn on_leader_effect(&mut self, effect: LeaderEffect, cx: &mut Context<'_>) {
        match effect {
            LeaderEffect::Learner(effect) => self.on_master_effect(effect, cx),
            LeaderEffect::Promise { epoch } => self.epochs.write(EpochFile::Accepted, Epoch(epoch), cx.out),
            LeaderEffect::Adopt { epoch } => {
                let is_new_list = self.number_view(Epoch(epoch), cx);
                self.voting.credentials.make_key(is_new_list);
                self.epochs.write(EpochFile::Current, Epoch(epoch), cx.out);
            }
            LeaderEffect::Activated { designated } => {
                self.activate_through(Zxid(i64::MAX), designated, cx);
                cx.core.release(cx.out); // The answer leaves before the role may end.
            }
            LeaderEffect::Prepared { successor } => self.epoch_change.on_successor_prepared(successor, cx.now.mono),
            LeaderEffect::Established { epoch } => self.on_established(Epoch(epoch), cx),
            LeaderEffect::Commit { zxid, record } => self.on_quorum(zxid, record, cx.core),
            LeaderEffect::Confirmed => cx.core.waiting.confirm(),
            LeaderEffect::AskOracle => cx.out.peer.push(PeerEffect::AskOracle),
            LeaderEffect::Disloyal => cx.core.telemetry.metrics.count(Counter::QuitLeadingDueToDisloyalVoter),
            LeaderEffect::Abdicate { why } => {
                if self.role.leader().was_unattended() && mark("a leader without followers steps back") {
                    self.voting.step_back();
                    self.priority.step_back(cx.now.mono);
                }
                self.lose_leader(&why, cx);
            }
        }
    }

    /// A quorum has our lineage: the epoch is ours, and everything logged so far is committed.
    fn on_established(&mut self, epoch: Epoch, cx: &mut Context<'_>) {
        tracing::info!(epoch = epoch.0, "leading: a quorum has this server's data");
        self.on_epoch_begun(epoch, cx);
        self.priority.on_leading();
        let core = &mut cx.core;
        self.leases.touches.begin_term(cx.now.mono);
        // Parity SE-15.
        core.sessions.table.restart(core.sessions.clock.now());
        core.zxids.proposed = epoch.begin();
        core.writers.begin(Source::Ordering, core.zxids.proposed, cx.now.mono);
        self.release_epoch(epoch, cx);
        // An ephemeral without a session would stay for ever. ZooKeeper drops it silently on the leader; a transaction
        // keeps the replicas alike (spec: quorum 11).
        let core = &mut cx.core;
        let orphans: Vec<SessionId> =
            core.tree.sessions_with_ephemerals().filter(|owner| !core.sessions.table.contains(*owner)).collect();
        for session in orphans {
            tracing::warn!(code = "RK3204", %session, "deleting the ephemeral znodes of a session that does not exist");
            core.end_session(session, Xid::default(), AnswerKind::Hangup, cx.now);
        }
        self.leases.on_relayed(cx.now.mono);
        // The first lease should not be as old as the synchronization was long.
        let leader = self.role.leader();
        cx.steps.leader(|out| leader.start_ping_round(cx.now.mono, out));
        self.leases.renew_as_leader(&self.role, self.service(), cx);
        let serves = self.settings.leader_serves || self.settings.view.voters().count() == 1;
        if !serves && self.service() == Service::Everybody {
            self.give_up_hold("this server leads, and leaderServes is off", cx);
        }
        self.tick_keeper(cx);
        self.serve_clients(if serves { Service::Everybody } else { Service::Nobody }, cx);
        self.end_hold(epoch, cx);
    }

    /// A learner asks whether the session that its client claims is alive.
    fn on_revalidate(&mut self, link: LinkId, session: SessionId, timeout_ms: i32, cx: &mut Context<'_>) {
        self.resume_reconfig_of(session, cx);
        let core = &mut *cx.core;
        core.telemetry.metrics.count(Counter::RevalidateCount);
        let valid = core.sessions.table.renew(session, core.sessions.clock.now(), timeout_ms);
        if valid {
            core.give_session(session, Owner::Learner(link));
            core.log_move(session, cx.now);
            self.share_handshake(session, timeout_ms, cx);
        }
        // Requests that the session sent through its former member are ordered before the move is confirmed.
        self.send_proposals(cx);
        let (leader, answer) = (self.role.leader(), Revalidated { session, valid }.packet());
        // An end may not be committed yet, and a leader that has been replaced does not know the newest sessions.
        cx.steps.leader(|out| match valid {
            true => leader.answer_when_committed(link, &answer, out),
            false => leader.confirm(link, &answer, out),
        });
    }

    /// Somebody connected to the quorum port.
    pub(super) fn accept_learner(&mut self, link: LinkId, from: IpAddr, cx: &mut Context<'_>) {
        match &mut self.role {
            Role::Leading(leader) => {
                self.links.set(link, LinkKind::Learner);
                cx.steps.leader(|out| leader.on_link(link, from, cx.now.mono, out));
            }
            // Learners may learn before this server does that it leads next.
            Role::Following(_) if !self.epoch_change.is_asked(PLAN_MS_MAX, cx.now.mono) => {
                cx.out.peer.push(PeerEffect::Close { link });
            }
            // Nobody may wait here for a disk that may never come to rest.
            Role::Resting if !self.epoch_change.is_planned() && !self.voting.has_appointment() => {
                cx.out.peer.push(PeerEffect::Close { link });
            }
            _ => {
                if let Some(gone) = self.links.add_early(link, from, cx.now.mono) {
                    self.close_link(gone, cx.out);
                }
            }
        }
    }
}

// For the leader and for an observer master.
impl Member {
    pub(super) fn on_learner_bytes(&mut self, link: LinkId, bytes: &[u8], cx: &mut Context<'_>) {
        let now = cx.now.mono;
        match &mut self.role {
            Role::Leading(leader) => {
                self.expiry.reporter = Some(link);
                cx.steps.leader(|out| leader.on_bytes(link, bytes, now, out));
                for (from, voter, summary) in leader.take_summaries() {
                    self.leases.touches.on_summary(from, voter, &summary, now);
                }
                cx.steps.count_acks();
            }
            role => {
                let master = role.following().master();
                cx.steps.master(|out| master.on_bytes(link, bytes, now, out));
            }
        }
    }

    pub(super) fn on_master_effect(&mut self, effect: MasterEffect, cx: &mut Context<'_>) {
        let leads = self.leads();
        match effect {
            MasterEffect::Send { link, bytes } => cx.out.peer.push(PeerEffect::Send { link, bytes }),
            MasterEffect::TellDrained { link } => cx.out.peer.push(PeerEffect::TellDrained { link }),
            MasterEffect::Close { link } => self.close_link(link, cx.out),
            MasterEffect::Sync { link, .. } if cx.core.restore.is_writing() => {
                cx.steps.master(|out| self.role.learners().drop_link(link, "a backup is being restored", out));
            }
            MasterEffect::Sync { link, server, peer: learner_last } => {
                tracing::info!(%server, zxid = %learner_last, "learner synchronizes");
                if self.settings.view.members.contains_key(&server) {
                    self.diagnostics.rejoins.on_joined(server, cx.now.mono);
                }
                if self.orders() && self.role.learners().holds_clients(link) {
                    let homes = self.role.learners().homes();
                    cx.core.sessions.table.unlink(|old| homes.get(&old).copied().filter(|home| *home == server));
                }
                self.synchronize(link, learner_last, cx);
            }
            MasterEffect::ReadOn { link } => self.learner_sync.read_on(link, cx.out),
            MasterEffect::Revalidate { link, session: SessionId::NONE, .. } if !leads => {
                self.request_lease(Some(link), cx);
            }
            // The epoch ends, and the learner asks again in the next one. Or this leader has just resigned.
            MasterEffect::Request { .. } | MasterEffect::Revalidate { .. }
                if leads && (self.epoch_change.is_planned() || !self.orders()) => {}
            MasterEffect::Request { link, .. } | MasterEffect::Revalidate { link, .. }
                if leads && self.holds_requests(cx.now.mono) =>
            {
                self.held.push(Held::Forwarded(link, effect));
            }
            MasterEffect::Request { link, request, ids } if leads => self.on_forwarded(link, request, ids, cx),
            MasterEffect::Request { link, request, ids } => self.relay(link, request, ids, cx),
            MasterEffect::Revalidate { link, session, timeout_ms } if leads => {
                self.on_revalidate(link, session, timeout_ms, cx);
            }
            MasterEffect::Revalidate { link, session, timeout_ms } => {
                self.requests.send(Requester::Observer(link).handshake(session, timeout_ms), self.role.learner(), cx);
            }
            MasterEffect::Heard { sessions } => {
                for &(session, timeout_ms) in sessions.iter().filter(|(it, _)| cx.core.sessions.table.contains(*it)) {
                    self.leases.touches.touch(session, timeout_ms, cx.now.mono);
                }
                match &mut self.role {
                    Role::Leading(leader) => self.expiry.on_reported(sessions, leader, cx.core),
                    role => role.following().touch(sessions),
                }
            }
        }
    }

    /// Sends a learner everything behind `learner_last`, its last transaction.
    fn synchronize(&mut self, link: LinkId, learner_last: Zxid, cx: &mut Context<'_>) {
        assert!(!cx.steps.has_commits(), "what is committed by now must be in the lineage that is sent");
        self.send_proposals(cx);
        let catch_up = &self.settings.catch_up;
        if let Some(through) = self.learner_sync.begin(link, learner_last, catch_up, &self.stalls, &mut self.role, cx) {
            self.start_live_stream(link, through, cx);
        }
    }

    /// No learner may take this server's memory (`zab/links.md`, "What a learner may cost").
    pub(super) fn drop_costly_learners(&mut self, cx: &mut Context<'_>) {
        if !self.role.has_learners() {
            return;
        }
        // The reserve for old values is as large as the tree's limit.
        let (reserve, indexes) = cx.core.capacity.limit();
        let old_trees_max = (reserve / cx.core.tree.weight(indexes).max(1)).max(1) as usize;
        cx.steps.master(|out| self.role.learners().drop_costly(2 * self.backlog_bytes_max, old_trees_max, out));
    }

    pub(super) fn give_up_stretch(&mut self, link: LinkId, why: &str, cx: &mut Context<'_>) {
        if let Some(link) = self.learner_sync.give_up_stretch(link, why, &mut self.role, cx) {
            self.fall_back_to_snapshot(link, cx);
        }
    }

    /// The journal on disk does not give this learner what it lacks.
    pub(super) fn fall_back_to_snapshot(&mut self, link: LinkId, cx: &mut Context<'_>) {
        self.send_proposals(cx);
        if let Some(through) = send_snapshot(link, &mut self.role, cx) {
            self.start_live_stream(link, through, cx);
        }
    }

    /// Everything up to `through` is queued for the learner. From here on it gets the live stream.
    fn start_live_stream(&mut self, link: LinkId, through: Zxid, cx: &mut Context<'_>) {
        // An observer master passes on only what is committed.
        let views = self.views();
        let is_sent = self.leads() || views.newest().version <= through.0;
        let config = self.voting.credentials.list_with_key(if is_sent { views.newest() } else { &views.active });
        match &mut self.role {
            Role::Leading(leader) => cx.steps.leader(|out| leader.follow(link, through, through, &config, out)),
            role => {
                let master = role.following().master();
                cx.steps.master(|out| master.follow(link, through, &config, out));
            }
        }
    }
}
