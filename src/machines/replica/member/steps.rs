//! The Zab state machines (election, leader, learner and others) return effects instead of acting. This file queues
//! those effects as *steps*, and `events.rs` carries them out in order.

use std::collections::VecDeque;

use bytes::Bytes;
use ringkeeper_state::tree::{PREFETCHED, Tree};
use ringkeeper_wire::base::{Id, LinkId, Zxid};
use ringkeeper_wire::codec::peer::Forwarded;
use ringkeeper_wire::codec::{request, txn};
use ringkeeper_zab::{ElectionEffect, LeaderEffect, LearnerEffect, MasterEffect, MeshEffect};

/// An effect of a protocol machine that has not been carried out yet.
#[derive(Debug)]
pub(crate) enum Step {
    /// From the connections between election ports.
    Mesh(MeshEffect),
    Election(ElectionEffect),
    Leader(LeaderEffect),
    Learner(LearnerEffect),
    /// From the machine that has the learners: the leader, or the observer master.
    Master(MasterEffect),
    /// Count the learners' acknowledgements; see [`Leader::commit`](ringkeeper_zab::Leader::commit).
    CountAcks,
    /// A learner has joined, or has sent a notice about the session secret.
    ReviewSecret,
}

// Every write moves several steps through the queue, so a rare effect with large contents must box them.
const _: () = assert!(size_of::<Step>() <= 96);

impl Step {
    /// The znode that the step will probably look up.
    fn path(&self) -> Option<&[u8]> {
        match self {
            Step::Learner(LearnerEffect::Proposal { record, .. } | LearnerEffect::Inform { record, .. }) => {
                txn::first_path(record)
            }
            Step::Leader(LeaderEffect::Learner(MasterEffect::Request { request, .. })) => {
                request::first_path(&request.body)
            }
            _ => None,
        }
    }

    /// Whether the step means nothing once the present role is over.
    fn is_of_role(&self) -> bool {
        !matches!(self, Step::Mesh(_) | Step::Election(_))
    }
}

/// A step of a role that is carried out even though the role has ended.
pub(crate) enum LastStep {
    SendToLearner { link: LinkId, bytes: Bytes },
    SendToLeader { bytes: Bytes },
    Commit { zxid: Zxid, record: Bytes },
}

/// Keeps the empty step queue between two events. Has `None` while an event is handled.
pub(super) struct IdleSteps(pub Option<Box<Steps>>);

impl Default for IdleSteps {
    fn default() -> IdleSteps {
        IdleSteps(Some(Box::default()))
    }
}

/// Znodes are prefetched once the queue has this many steps, which indicates several writes.
const PREFETCH_STEPS_MIN: usize = 8;

/// Forwarded requests are collected in one buffer, which is sent when it reaches this size. A link sends queued data in
/// portions of up to 256 KiB, with pings and acknowledgements in between (rule L8). This size is well below that.
const REQUEST_BYTES_MAX: usize = 32 << 10;

/// First in, first out: a step that follows from another one comes after everything that was queued before it.
#[derive(Default)]
pub(crate) struct Steps {
    /// Empty between events.
    queue: VecDeque<Step>,
    /// The number of upcoming steps whose znodes have been prefetched. Only a hint.
    prefetched: usize,
    /// The encoded requests forwarded since the learner's last effect. They are kept between events, so that a turn's
    /// requests are sent together. Always shorter than `REQUEST_BYTES_MAX`.
    requests: Vec<u8>,
    /// The length of `requests` when it was last sent. Used to size the next buffer.
    last_request_bytes: usize,
    /// Buffers, empty between two calls, kept for their capacity.
    leader_effects: Vec<LeaderEffect>,
    learner_effects: Vec<LearnerEffect>,
}

impl Steps {
    /// Calls the leader's machine, and queues its effects. The next four do the same for the other machines.
    pub(crate) fn leader<R>(&mut self, call: impl FnOnce(&mut Vec<LeaderEffect>) -> R) -> R {
        let result = call(&mut self.leader_effects);
        self.queue.extend(self.leader_effects.drain(..).map(Step::Leader));
        result
    }

    pub(crate) fn learner<R>(&mut self, call: impl FnOnce(&mut Vec<LearnerEffect>) -> R) -> R {
        let result = call(&mut self.learner_effects);
        if !self.learner_effects.is_empty() {
            // Requests that were forwarded earlier must reach the leader before this effect's packets.
            self.send_requests();
            self.queue.extend(self.learner_effects.drain(..).map(Step::Learner));
        }
        result
    }

    /// Forwards a request to the leader, before all later effects of the learner and at the latest when the turn ends.
    #[inline]
    pub(crate) fn forward(&mut self, request: &Forwarded, ids: &[Id]) {
        debug_assert!(self.requests.len() < REQUEST_BYTES_MAX, "a full buffer is sent at once");
        if self.requests.is_empty() {
            self.requests.reserve(2 * self.last_request_bytes.min(REQUEST_BYTES_MAX));
        }
        request.write_packet(&mut self.requests, ids);
        if self.requests.len() >= REQUEST_BYTES_MAX {
            self.send_requests();
        }
    }

    /// Queues a step that sends the collected requests to the leader.
    pub(crate) fn send_requests(&mut self) {
        if !self.requests.is_empty() {
            self.last_request_bytes = self.requests.len();
            let bytes = std::mem::take(&mut self.requests).into();
            self.queue.push_back(Step::Learner(LearnerEffect::Send { bytes }));
        }
    }

    pub(crate) fn master<R>(&mut self, call: impl FnOnce(&mut Vec<MasterEffect>) -> R) -> R {
        self.collect(call, Step::Master)
    }

    pub(crate) fn mesh<R>(&mut self, call: impl FnOnce(&mut Vec<MeshEffect>) -> R) -> R {
        self.collect(call, Step::Mesh)
    }

    pub(crate) fn election<R>(&mut self, call: impl FnOnce(&mut Vec<ElectionEffect>) -> R) -> R {
        self.collect(call, Step::Election)
    }

    fn collect<E, R>(&mut self, call: impl FnOnce(&mut Vec<E>) -> R, step: impl Fn(E) -> Step) -> R {
        let mut effects = Vec::new();
        let result = call(&mut effects);
        self.queue.extend(effects.into_iter().map(step));
        result
    }

    pub(crate) fn review_secret(&mut self) {
        self.queue.push_back(Step::ReviewSecret);
    }

    pub(crate) fn count_acks(&mut self) {
        self.queue.push_back(Step::CountAcks);
    }

    /// Removes the steps of the role that is ending. Returns its sends and commits, oldest first, which must still be
    /// carried out.
    pub(crate) fn end_role(&mut self) -> impl Iterator<Item = LastStep> + use<> {
        self.send_requests();
        let (of_role, others): (VecDeque<Step>, _) = self.queue.drain(..).partition(Step::is_of_role);
        self.queue = others;
        of_role.into_iter().filter_map(|step| match step {
            Step::Leader(LeaderEffect::Learner(MasterEffect::Send { link, bytes }))
            | Step::Master(MasterEffect::Send { link, bytes }) => Some(LastStep::SendToLearner { link, bytes }),
            Step::Learner(LearnerEffect::Send { bytes }) => Some(LastStep::SendToLeader { bytes }),
            Step::Leader(LeaderEffect::Commit { zxid, record }) => Some(LastStep::Commit { zxid, record }),
            _ => None,
        })
    }

    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.queue.is_empty()
    }

    /// Whether a commit is among the steps.
    pub(crate) fn has_commits(&self) -> bool {
        self.queue.iter().any(|step| matches!(step, Step::Leader(LeaderEffect::Commit { .. })))
    }

    /// Takes the next step if it is a leader's commit. Commits often come in a row, and the caller handles them in one
    /// loop.
    #[inline]
    pub(crate) fn pop_leaders_commit(&mut self) -> Option<(Zxid, Bytes)> {
        let Step::Leader(LeaderEffect::Commit { zxid, record }) = self.queue.front_mut()? else { return None };
        let commit = (*zxid, std::mem::take(record));
        // The step owns no memory now, so its destructor is saved.
        std::mem::forget(self.queue.pop_front());
        self.prefetched = self.prefetched.saturating_sub(1);
        Some(commit)
    }

    /// Takes the next step. If the queue is long, first prefetches the znodes that the upcoming steps will look up.
    #[inline]
    pub(crate) fn pop(&mut self, tree: &Tree) -> Option<Step> {
        if self.prefetched == 0 && self.queue.len() >= PREFETCH_STEPS_MIN {
            self.prefetched = self.queue.len().min(PREFETCHED);
            tree.prefetch(self.queue.range(..self.prefetched).filter_map(Step::path));
        }
        self.prefetched = self.prefetched.saturating_sub(1);
        self.queue.pop_front()
    }
}
