//! Checks that a learner belongs to this ensemble before it is synchronized. The ensemble identity reveals a server
//! that has the data of another ensemble.

use ringkeeper_wire::base::{ServerId, Zxid};
use ringkeeper_wire::codec::identity::{Identity, IdentityTrailer};
use ringkeeper_wire::codec::peer::Packet;

use super::{LearnerFault, Learners, LinkStage};
use crate::sessions::Ability;

/// The ensemble identity that a synchronized learner reports.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum LearnerIdentity {
    /// The learner is Apache, or a release without identities.
    Unsupported,
    /// The identity in the learner's last report. `None` if it has none yet.
    Reported(Option<Identity>),
}

impl Learners {
    pub fn set_identity(&mut self, identity: Option<Identity>) {
        self.identity = identity;
    }

    pub(crate) fn identity(&self) -> Option<Identity> {
        self.identity
    }

    /// Checks the fields that ringkeeper appends to FOLLOWERINFO. `committed` is `None` before the epoch is
    /// established.
    pub(crate) fn check_identity(&self, info: &Packet, committed: Option<Zxid>) -> Result<(), LearnerFault> {
        let trailer = IdentityTrailer::of_info(info.data.as_deref().unwrap_or_default());
        if trailer.foreign_to(self.identity).is_some() {
            return Err(LearnerFault::ForeignEnsemble);
        }
        // `disputed` is the zxid at which the learner found that its tree digest differs from the leader's. Either tree
        // may be wrong. A snapshot would overwrite the learner's tree, and could so give the wrong tree a quorum. So
        // the learner is refused until a quorum has committed that zxid without it.
        //
        // `None` is less than any `Some`. So a learner without a dispute always passes, and a learner with a dispute
        // never passes before the epoch is established.
        if trailer.disputed > committed {
            return Err(LearnerFault::DigestMismatch);
        }
        Ok(())
    }

    /// The identity that `server` reports; `None` if it is not synchronized, or has reported nothing since.
    pub fn reported_identity(&self, server: ServerId) -> Option<LearnerIdentity> {
        let link = self.links.values().find(|link| link.server == server && link.stage == LinkStage::Live)?;
        match link.reports.terms {
            Some(terms) => Some(LearnerIdentity::Reported(terms.identity)),
            None => (link.reports.ability() == Ability::PlainZab).then_some(LearnerIdentity::Unsupported),
        }
    }
}
