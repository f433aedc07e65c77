//! The member as leader: it orders everybody's requests.
//!
//! Source: ZK: Leader, LearnerHandler, LeaderZooKeeperServer.

use std::net::IpAddr;

use bytes::Bytes;
use ringkeeper_state::mail::metrics::Counter;
use ringkeeper_state::mail::{AnswerKind, Entry, Service, Sizes, Submit};
use ringkeeper_state::session::Owner;
use ringkeeper_wire::base::{AuthIds, ErrorCode, LinkId, Origin, SessionId, Xid, Zxid};
use ringkeeper_wire::codec::Reader;
use ringkeeper_wire::codec::opcode::OpCode;
use ringkeeper_wire::codec::peer::{Forwarded, Revalidated};
use ringkeeper_zab::{Elected, Leader, LeaderEffect};

use super::links::Use;
use super::{Member, Role, Turn};
use crate::replica::core::{Admitted, Core};
use crate::replica::{EpochFile, PeerEffect};

/// How long an elected server waits for a quorum to come: its voters may have found a better one since. Twice as long each
/// time that nobody is established, for members that are slow.
const GATHER_MS_MAX: u64 = 1_000;

impl Member {
    /// This server was elected.
    pub fn lead(&mut self, turn: &mut Turn<'_>) {
        let settings = &self.settings;
        let elected = Elected {
            me: settings.me,
            by: self.voting.election.electors(),
            epoch_wait_ms_max: settings.epoch_wait_ms_max,
            gather_ms_max: GATHER_MS_MAX.saturating_mul(1 << self.vain_terms.min(16)),
            accepted: self.epochs.accepted,
            announced: self.hand_over.as_ref().and_then(|hand_over| hand_over.next),
            current: self.epochs.current,
            last: turn.core.durable().expect("nobody votes for a server that has not said what is on its disk"),
            has_oracle: settings.election.has_oracle,
        };
        let (views, limits) = (self.views(), settings.learner_limits());
        let mut leader = self.steps.leader(|out| Leader::new(elected, views, limits, turn.now.mono, out));
        leader.set_after_mixed(!self.leases.all_lease);
        leader.learners_mut().set_identity(self.identity());
        self.role = Role::Leading(Box::new(leader));
        self.vain_terms += 1;
        self.rollover.used_up_since = None;
        turn.core.watch.proposal_sizes = Sizes::default();
    }

    /// Somebody connected to the quorum port.
    pub fn on_learner(&mut self, link: LinkId, from: IpAddr, turn: &mut Turn<'_>) {
        match &mut self.role {
            Role::Leading(leader) => {
                self.links.set(link, Use::Learner);
                self.steps.leader(|out| leader.on_link(link, from, turn.now.mono, out));
            }
            // Learners may hear before this server does that it leads next.
            Role::Following(_) if self.hand_over.as_ref().is_none_or(|it| it.next.is_some()) => {
                turn.out.peer.push(PeerEffect::Close { link });
            }
            // Nobody may wait here for a disk that may never come to rest.
            Role::Resting if self.hand_over.is_none() && self.voting.appointed.is_none() => {
                turn.out.peer.push(PeerEffect::Close { link });
            }
            _ => {
                if let Some(gone) = self.links.add_early(link, from, turn.now.mono) {
                    self.close_link(gone, turn.out);
                }
            }
        }
    }

    /// Sends the followers everything that was ordered in this turn.
    pub fn send_proposals(&mut self, core: &mut Core) {
        let Core { proposals, watch, .. } = core;
        if proposals.unsent.is_empty() {
            return;
        }
        watch.metrics.count_by(Counter::ProposalCount, proposals.unsent.len() as u64);
        let leader = self.role.leader();
        proposals.unsent.iter().for_each(|(_, record)| watch.proposal_sizes.add(record.len()));
        self.steps.leader(|out| leader.propose(proposals.unsent.drain(..), out));
    }

    /// Carries out what the leader's machine asks for.
    pub fn on_leader(&mut self, effect: LeaderEffect, turn: &mut Turn<'_>) {
        match effect {
            LeaderEffect::Learner(effect) => self.on_master(effect, turn),
            LeaderEffect::Promise { epoch } => self.epochs.write(EpochFile::Accepted, epoch, turn.out),
            LeaderEffect::Adopt { epoch } => {
                let is_new_list = self.number_view(epoch, turn);
                self.make_key(is_new_list);
                self.epochs.write(EpochFile::Current, epoch, turn.out);
            }
            LeaderEffect::Activated { designated } => {
                self.activate_through(Zxid(i64::MAX), designated, turn);
                turn.core.release(turn.out); // The answer leaves before the role may end.
            }
            LeaderEffect::Prepared { successor } => self.on_prepared(successor, turn),
            LeaderEffect::Established { epoch } => self.on_established(epoch, turn),
            LeaderEffect::Commit { zxid, record } => self.on_quorum(zxid, record, turn.core),
            LeaderEffect::Confirmed => turn.core.waiting.confirm(),
            LeaderEffect::AskOracle => turn.out.peer.push(PeerEffect::AskOracle),
            LeaderEffect::Disloyal => turn.core.watch.metrics.count(Counter::QuitLeadingDueToDisloyalVoter),
            LeaderEffect::Abdicate { why } => self.leave_role(&why, turn),
        }
    }

    /// A quorum has everything up to `zxid` on disk: it is committed.
    pub fn on_quorum(&mut self, zxid: Zxid, record: Bytes, core: &mut Core) {
        core.watch.metrics.count(Counter::CommitCount);
        core.last_committed = zxid;
        self.history.push(zxid, record);
    }

    /// A quorum has our history: the epoch is ours, and everything logged so far is committed.
    fn on_established(&mut self, epoch: i64, turn: &mut Turn<'_>) {
        tracing::info!(epoch, "leading: a quorum has this server's history");
        self.voting.election.on_established(epoch);
        self.note_available(epoch, turn);
        let core = &mut turn.core;
        // Parity SE-15.
        core.sessions.restart(core.hearing.now());
        core.last_proposed = Zxid::begin_of(epoch);
        self.release_epoch(epoch, turn);
        // An ephemeral without a session would stay for ever. ZK drops it silently on the leader; a transaction
        // keeps the replicas alike (spec: quorum 11).
        let core = &mut turn.core;
        let orphans: Vec<SessionId> =
            core.tree.sessions_with_ephemerals().filter(|owner| !core.sessions.contains(*owner)).collect();
        for session in orphans {
            tracing::warn!(code = "RK3204", %session, "ephemerals of a session that does not exist: closing it");
            core.end_session(session, Xid::default(), AnswerKind::Hangup, turn.now);
        }
        self.check_announced(epoch, turn);
        // The first lease should not be as old as the synchronization was long.
        let leader = self.role.leader();
        self.steps.leader(|out| leader.ask_who_follows(turn.now.mono, out));
        self.renew_own_lease(turn);
        let serves = self.settings.leader_serves || self.settings.view.voters().count() == 1;
        self.serve_clients(if serves { Service::Everybody } else { Service::Nobody }, turn);
    }

    /// A request of a learner's client, in the order the learner sent it.
    pub fn on_forwarded(&mut self, link: LinkId, request: Forwarded, ids: AuthIds, turn: &mut Turn<'_>) {
        self.end_wait_of(request.session, turn);
        let (core, now) = (&mut turn.core, turn.now);
        let Forwarded { session, cxid, op, body } = request;
        let Some(op) = OpCode::from_i32(op) else {
            tracing::warn!(code = "RK3106", %session, op, "a learner forwarded an unknown operation: refused");
            let submit = submit(session, cxid, OpCode::Error, body, ids);
            return core.refuse(&submit, ErrorCode::Unimplemented, now);
        };
        let lives = core.sessions.contains(session) && !core.sessions.is_closing(session);
        if op == OpCode::Error {
            // A follower says this of a client of one of its observers. It may not know yet that the session has ended.
            let code = if lives { ErrorCode::SessionMoved } else { ErrorCode::SessionExpired };
            return core.refuse(&submit(session, cxid, op, body, ids), code, now);
        }
        if op == OpCode::CreateSession && self.is_id_taken(session, core) {
            // No learner asks twice: what it asks again in a new epoch was never ordered. Its client is hung up on.
            if let Some(left_out) = core.watch.session_lines.allow(now.mono) {
                tracing::warn!(code = "RK3206", %session, left_out, "a member has given a session id that is taken: refused");
            }
            return core.refuse(&submit(session, cxid, op, body, ids), ErrorCode::SessionMoved, now);
        }
        // The reference waits for the learner's next ping to know that the session lives, and may be too late.
        core.sessions.vouch(session, core.hearing.now(), None);
        if op == OpCode::Sync {
            self.send_proposals(core); // The answer must come behind the proposals before it.
            let leader = self.role.leader();
            return self.steps.leader(|out| leader.sync(link, out));
        }
        if op == OpCode::CreateSession {
            let timeout_ms = Reader::new(&body).i32().unwrap_or(core.settings.tick_ms as i32 * 2);
            core.session_ids.note_new(session);
            core.sessions.open(session, timeout_ms, core.hearing.now());
            core.sessions.set_owner(session, Some(Owner::Learner(link)));
            let (zxid, changes) = core.propose(session, cxid, &Admitted::create_session(timeout_ms), now);
            return core.waiting.push(Entry { zxid, changes, answer: None });
        }
        if op == OpCode::CloseSession && lives {
            // The end may be a client's wish or an expiry at the learner: both look the same. If a connection of this server
            // has the session by now, it did not ask for the end.
            return core.end_session(session, cxid, AnswerKind::Hangup, now);
        }
        let submit = submit(session, cxid, op, body, ids);
        let owner = core.sessions.owner(session);
        if owner.is_none() && op != OpCode::CloseSession && self.may_be_local_elsewhere(session, core) {
            return self.order(&submit, turn);
        }
        if !lives {
            return core.refuse(&submit, ErrorCode::SessionExpired, now);
        }
        match owner {
            None => core.sessions.set_owner(session, Some(Owner::Learner(link))),
            Some(owner) if owner == Owner::Learner(link) => {}
            Some(_) if self.is_back(session, link, core) => {}
            Some(_) => return core.refuse(&submit, ErrorCode::SessionMoved, now),
        }
        self.order(&submit, turn);
    }

    /// A learner's client says it has this session.
    pub fn on_revalidate(&mut self, link: LinkId, session: SessionId, timeout_ms: i32, core: &mut Core) {
        core.watch.metrics.count(Counter::RevalidateCount);
        let valid = core.sessions.renew(session, core.hearing.now(), timeout_ms);
        if valid {
            core.give_session(session, Owner::Learner(link));
        }
        // Requests that the session sent through its former member are ordered before the move is confirmed.
        self.send_proposals(core);
        let (leader, answer) = (self.role.leader(), Revalidated { session, valid }.packet());
        // An end may not be committed yet, and a leader that has been replaced does not know the newest sessions.
        self.steps.leader(|out| match valid {
            true => leader.answer_in_turn(link, &answer, out),
            false => leader.confirm(link, &answer, out),
        });
    }
}

/// The origin of a request that no connection of this server waits for.
fn submit(session: SessionId, xid: Xid, op: OpCode, body: Bytes, ids: AuthIds) -> Submit {
    Submit { origin: Origin::ELSEWHERE, session, xid, op, body, ids }
}
