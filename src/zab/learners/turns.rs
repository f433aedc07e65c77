//! What a learner may say, and when: the one place that decides it, for a leader and for an observer master.
//!
//! | how far it is | what it may say |
//! |---|---|
//! | connected | FOLLOWERINFO or OBSERVERINFO, once |
//! | waits for the epoch | nothing |
//! | LEADERINFO sent | ACKEPOCH |
//! | waits for a quorum of those | nothing |
//! | is sent what it lacks | ACK |
//! | has acknowledged NEWLEADER | ACK, PING |
//! | UPTODATE sent | ACK, PING, REQUEST, REVALIDATE |
//!
//! From the synchronization on, kinds that nobody knows yet are ignored, as Apache does. Anything else costs the link.

use ringkeeper_wire::codec::peer::PacketKind;

use super::{LearnerFault, LinkStage};

impl LinkStage {
    /// Checks that a learner may send this kind of packet now. Leader and observer master both ask here.
    ///
    /// | stage | may send |
    /// |---|---|
    /// | `Unidentified` | FOLLOWERINFO or OBSERVERINFO, once |
    /// | `Waiting` | nothing |
    /// | `Informed` | ACKEPOCH |
    /// | `Promised` | nothing |
    /// | `Syncing` | ACK |
    /// | `Acked` | ACK, PING |
    /// | `Live` | ACK, PING, REQUEST, REVALIDATE |
    ///
    /// From `Syncing` on, unknown kinds are ignored, as Apache does. Anything else costs the link.
    pub fn admits(self, kind: PacketKind) -> Result<(), LearnerFault> {
        match (self, kind) {
            (LinkStage::Unidentified, PacketKind::FollowerInfo | PacketKind::ObserverInfo)
            | (LinkStage::Informed, PacketKind::AckEpoch)
            | (LinkStage::Syncing | LinkStage::Acked | LinkStage::Live, PacketKind::Ack | PacketKind::Unknown(_))
            | (LinkStage::Acked | LinkStage::Live, PacketKind::Ping)
            | (LinkStage::Live, PacketKind::Request | PacketKind::Revalidate) => Ok(()),
            (LinkStage::Unidentified, _) => Err(LearnerFault::NoLearnerInfo),
            _ => Err(LearnerFault::OutOfTurn),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The table of [`LinkStage::admits`] row by row, for all known kinds.
    #[test]
    fn each_packet_has_its_turn() {
        use PacketKind::{Ack, AckEpoch, FollowerInfo, ObserverInfo, Ping, Request, Revalidate};
        let table: [(LinkStage, &[PacketKind]); 7] = [
            (LinkStage::Unidentified, &[FollowerInfo, ObserverInfo]),
            (LinkStage::Waiting, &[]),
            (LinkStage::Informed, &[AckEpoch]),
            (LinkStage::Promised, &[]),
            (LinkStage::Syncing, &[Ack]),
            (LinkStage::Acked, &[Ack, Ping]),
            (LinkStage::Live, &[Ack, Ping, Request, Revalidate]),
        ];
        for (stage, may_say) in table {
            for kind in (1..=19).map(PacketKind::from_code) {
                assert_eq!(stage.admits(kind).is_ok(), may_say.contains(&kind), "{kind:?} while {stage:?}");
            }
            assert_eq!(stage.admits(PacketKind::Unknown(99)).is_ok(), stage >= LinkStage::Syncing);
        }
    }
}
