//! Whether a learner may be given this server's history, and what the voters say of the ensemble's identity.

use ringkeeper_wire::base::{ServerId, Zxid};
use ringkeeper_wire::codec::peer::Packet;
use ringkeeper_wire::codec::stamp::{Identity, Stamp};

use super::{Learners, LinkStage};

/// What a synchronized learner has shown.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Carries {
    /// It is Apache's, or of a release without identities.
    Never,
    Now(Option<Identity>),
}

impl Learners {
    #[doc(hidden)]
    pub fn set_identity(&mut self, identity: Option<Identity>) {
        self.identity = identity;
    }

    pub(crate) fn identity(&self) -> Option<Identity> {
        self.identity
    }

    /// Judges FOLLOWERINFO. `committed`: `None` before the epoch is established.
    pub(crate) fn vet(&self, info: &Packet, committed: Option<Zxid>) -> Result<(), &'static str> {
        let stamp = Stamp::of_info(info.data.as_deref().unwrap_or_default());
        if stamp.foreign_to(self.identity).is_some() {
            return Err("it has the data of another ensemble");
        }
        // With a snapshot it would agree to anything, and make a quorum for the tree that is wrong.
        if stamp.disputed > committed {
            return Err("its tree differs from this server's, and no quorum has sided with this one yet");
        }
        Ok(())
    }

    /// `None`: it is not synchronized, or has said nothing since.
    #[doc(hidden)]
    pub fn carried_by(&self, server: ServerId) -> Option<Carries> {
        let link = self.links.values().find(|link| link.server == server && link.stage == LinkStage::Live)?;
        match link.reports.terms {
            Some(terms) => Some(Carries::Now(terms.identity)),
            None => link.reports.is_foreign().then_some(Carries::Never),
        }
    }
}
