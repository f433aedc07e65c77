//! The role of a member, with the protocol machine that belongs to it.

use ringkeeper_wire::base::Zxid;
use ringkeeper_zab::{Leader, Learners, ObserverMaster};

use super::events::Context;
use super::learner::following::Following;
use crate::replica::EpochFile;

pub(crate) enum Role {
    /// The last role is over. The server waits until everything that it has logged is on disk.
    AwaitingDisk,
    Looking,
    Leading(Box<Leader>),
    /// As follower or observer.
    Following(Box<Following>),
}

impl Role {
    /// Whether this server has the leader's role, even if no quorum has synchronized with it yet.
    pub(crate) fn leads(&self) -> bool {
        matches!(self, Role::Leading(_))
    }

    /// Whether this server is an established leader, and so may order requests.
    pub(crate) fn orders_writes(&self) -> bool {
        matches!(self, Role::Leading(leader) if leader.is_established())
    }

    /// Whether this server is a leader with a synchronized quorum, or a learner that has received UPTODATE.
    pub(crate) fn is_in_epoch(&self) -> bool {
        match self {
            Role::Leading(leader) => leader.is_established(),
            Role::Following(following) => following.is_up_to_date(),
            Role::AwaitingDisk | Role::Looking => false,
        }
    }

    pub(crate) fn is_observer_master(&self) -> bool {
        matches!(self, Role::Following(following) if following.observers().is_some())
    }

    /// Whether this learner's leader has been silent for too long, and the learner is asking the voters about it.
    #[inline]
    pub(crate) fn suspects_leader(&self) -> bool {
        matches!(self, Role::Following(following) if following.suspicion.since().is_some())
    }

    /// The leader's machine, if this server orders requests.
    #[inline]
    pub(crate) fn established_leader(&mut self) -> Option<&mut Leader> {
        match self {
            Role::Leading(leader) if leader.is_established() => Some(leader),
            _ => None,
        }
    }

    #[inline]
    pub(crate) fn following(&mut self) -> Option<&mut Following> {
        match self {
            Role::Following(following) => Some(following),
            _ => None,
        }
    }

    /// `None` if no learner may connect to this server.
    #[inline]
    pub(crate) fn master(&mut self) -> Option<Master<'_>> {
        match self {
            Role::Leading(leader) => Some(Master::Leader(leader)),
            Role::Following(following) => following.master().map(Master::OfObservers),
            Role::AwaitingDisk | Role::Looking => None,
        }
    }

    /// The learners of this leader or observer master.
    #[inline(always)]
    pub(crate) fn learners(&mut self) -> Option<&mut Learners> {
        match self.master()? {
            Master::Leader(leader) => Some(leader.learners_mut()),
            Master::OfObservers(master) => Some(master.learners_mut()),
        }
    }

    /// Reports a durable epoch file to the Zab machine, which may then send ACKEPOCH or acknowledge NEWLEADER.
    pub(crate) fn on_epoch_written(&mut self, file: EpochFile, cx: &mut Context<'_>) {
        let now = cx.now.mono;
        match (self, file) {
            (Role::Leading(leader), EpochFile::Accepted) => cx.steps.leader(|out| leader.on_promised(now, out)),
            (Role::Leading(leader), EpochFile::Current) => cx.steps.leader(|out| leader.on_adopted(now, out)),
            (Role::Following(following), EpochFile::Accepted) => {
                cx.steps.learner(|out| following.learner.on_promised(now, out));
            }
            (Role::Following(following), EpochFile::Current) => {
                cx.steps.learner(|out| following.learner.on_adopted(now, out));
            }
            (Role::AwaitingDisk | Role::Looking, _) => {} // The role that wrote the file has ended.
        }
    }
}

/// A machine that has learners (ZK: LearnerMaster).
pub(crate) enum Master<'a> {
    Leader(&'a mut Leader),
    OfObservers(&'a mut ObserverMaster),
}

impl Master<'_> {
    pub(crate) fn learners(&mut self) -> &mut Learners {
        match self {
            Master::Leader(leader) => leader.learners_mut(),
            Master::OfObservers(master) => master.learners_mut(),
        }
    }

    /// The last committed zxid that the learners may be told of.
    pub(crate) fn last_committed(&self) -> Zxid {
        match self {
            Master::Leader(leader) => leader.last_committed(),
            Master::OfObservers(master) => master.last_committed(),
        }
    }
}

/// Why a role must end. A handler cannot end the role that it has borrowed, so it returns this.
pub(crate) struct RoleExit {
    /// For the log.
    pub why: String,
    pub may_hold_clients: bool,
}

impl RoleExit {
    /// The clients may wait here for the next leader, as when a leader or a link has failed.
    pub(crate) fn holding_clients(why: impl Into<String>) -> RoleExit {
        RoleExit { why: why.into(), may_hold_clients: true }
    }

    /// The clients should try another member, as when this server's data is in doubt.
    pub(crate) fn dropping_clients(why: impl Into<String>) -> RoleExit {
        RoleExit { why: why.into(), may_hold_clients: false }
    }
}
