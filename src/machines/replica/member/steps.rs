//! The queue of everything that the protocol's machines have asked for and that is not carried out yet.

use std::collections::VecDeque;

use ringkeeper_state::tree::{PREFETCHED, Tree};
use ringkeeper_wire::codec::{request, txn};
use ringkeeper_zab::{ElectionEffect, LeaderEffect, LearnerEffect, MasterEffect, MeshEffect};

#[derive(Debug)]
pub enum Step {
    Mesh(MeshEffect),
    Election(ElectionEffect),
    Leader(LeaderEffect),
    Learner(LearnerEffect),
    /// Asked by the machine that has the learners: the leader, or the observer master.
    Master(MasterEffect),
    /// Count the learners' acknowledgements; see [`Leader::commit`](ringkeeper_zab::Leader::commit).
    Commit,
}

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

impl From<MeshEffect> for Step {
    fn from(effect: MeshEffect) -> Step {
        Step::Mesh(effect)
    }
}

impl From<ElectionEffect> for Step {
    fn from(effect: ElectionEffect) -> Step {
        Step::Election(effect)
    }
}

impl From<MasterEffect> for Step {
    fn from(effect: MasterEffect) -> Step {
        Step::Master(effect)
    }
}

/// A queue of so many steps comes from several writes.
const LONG: usize = 8;

/// First in, first out: a step that follows from another one comes behind everything that was queued before it.
#[derive(Default)]
pub struct Steps {
    queue: VecDeque<Step>,
    /// For so many of the next steps the znodes have been fetched.
    fetched: usize,
    /// Buffers, empty between two calls, kept for their capacity.
    leader_says: Vec<LeaderEffect>,
    learner_says: Vec<LearnerEffect>,
}

impl Steps {
    pub fn push(&mut self, step: Step) {
        self.queue.push_back(step);
    }

    /// Tells a machine a piece of news, and queues what it asks for.
    pub fn hear<E: Into<Step>, R>(&mut self, tell: impl FnOnce(&mut Vec<E>) -> R) -> R {
        let mut says = Vec::new();
        let result = tell(&mut says);
        self.queue.extend(says.into_iter().map(Into::into));
        result
    }

    /// As [`Steps::hear`], for the leader.
    pub fn leader<R>(&mut self, tell: impl FnOnce(&mut Vec<LeaderEffect>) -> R) -> R {
        let result = tell(&mut self.leader_says);
        self.queue.extend(self.leader_says.drain(..).map(Step::Leader));
        result
    }

    /// As [`Steps::hear`], for the learner.
    pub fn learner<R>(&mut self, tell: impl FnOnce(&mut Vec<LearnerEffect>) -> R) -> R {
        let result = tell(&mut self.learner_says);
        self.queue.extend(self.learner_says.drain(..).map(Step::Learner));
        result
    }

    pub fn is_empty(&self) -> bool {
        self.queue.is_empty()
    }

    /// The next step. The znodes of a long queue's steps are fetched from `tree` together.
    pub fn pop(&mut self, tree: &Tree) -> Option<Step> {
        if self.fetched == 0 && self.queue.len() >= LONG {
            self.fetched = self.queue.len().min(PREFETCHED);
            tree.prefetch(self.queue.range(..self.fetched).filter_map(Step::path));
        }
        self.fetched = self.fetched.saturating_sub(1);
        self.queue.pop_front()
    }

    /// The role is over. Returns the steps that were left, oldest first.
    pub fn end_role(&mut self) -> VecDeque<Step> {
        let (of_role, others) = self.queue.drain(..).partition(Step::is_of_role);
        self.queue = others;
        of_role
    }

    /// Whether a commit is among the steps.
    pub fn has_commits(&self) -> bool {
        self.queue.iter().any(|step| matches!(step, Step::Leader(LeaderEffect::Commit { .. })))
    }
}
