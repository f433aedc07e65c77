//! The role of a member, with the protocol machine that belongs to it.

use ringkeeper_wire::base::Zxid;
use ringkeeper_zab::{Leader, Learner, Learners};

use super::learner::following::Following;

pub enum Role {
    /// The last role is over. The server waits until everything that it has logged is on disk.
    Resting,
    Looking,
    Leading(Box<Leader>),
    /// As follower or observer.
    Following(Box<Following>),
}

impl Role {
    /// Whether this server leads, or is about to. Then the followers' acknowledgements may commit a transaction before
    /// its own disk has it.
    pub fn leads(&self) -> bool {
        matches!(self, Role::Leading(_))
    }

    /// Whether this server orders requests itself.
    pub fn orders(&self) -> bool {
        matches!(self, Role::Leading(leader) if leader.is_established())
    }

    /// Whether this server leads or follows in an epoch that has begun: all its lineage up to there is committed.
    pub fn is_in_epoch(&self) -> bool {
        match self {
            Role::Leading(leader) => leader.is_established(),
            Role::Following(following) => following.is_live(),
            Role::Resting | Role::Looking => false,
        }
    }

    pub fn is_observer_master(&self) -> bool {
        matches!(self, Role::Following(following) if following.observers().is_some())
    }

    /// Whether learners may connect to this server.
    pub fn has_learners(&self) -> bool {
        self.leads() || self.is_observer_master()
    }

    /// # Panics
    /// If this server does not lead. Nothing that concerns a leader outlives its role.
    pub fn leader(&mut self) -> &mut Leader {
        match self {
            Role::Leading(leader) => leader,
            _ => panic!("this server does not lead"),
        }
    }

    /// # Panics
    /// If this server does not follow; see [`Role::leader`].
    pub fn following(&mut self) -> &mut Following {
        match self {
            Role::Following(following) => following,
            _ => panic!("this server does not follow"),
        }
    }

    /// # Panics
    /// As [`Role::following`].
    pub fn learner(&mut self) -> &mut Learner {
        &mut self.following().learner
    }

    /// The learners of this server.
    ///
    /// # Panics
    /// If this server can have none: links of learners end together with its role.
    pub fn learners(&mut self) -> &mut Learners {
        match self {
            Role::Leading(leader) => leader.learners_mut(),
            Role::Following(following) => following.master().learners_mut(),
            Role::Resting | Role::Looking => panic!("nobody learns from a server without a leader"),
        }
    }

    /// The last committed zxid that learners of this server may be told of.
    pub fn last_committed(&mut self) -> Zxid {
        match self {
            Role::Leading(leader) => leader.last_committed(),
            role => role.following().master().last_committed(),
        }
    }
}
