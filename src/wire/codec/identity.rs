//! Encodes a member's identity trailer, with which peers detect data from another ensemble. The trailer is appended to
//! election notifications, to FOLLOWERINFO, and to the REVALIDATE packets of `lease.rs`. Apache ZooKeeper ignores these
//! trailing bytes.

use std::fmt;
use std::num::NonZeroU64;

use super::{Reader, Writer};
use crate::base::Zxid;
use crate::marks::mark;

/// Distinguishes one ensemble's data from that of all others. Random, but not secret.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct EnsembleId(pub NonZeroU64);

impl EnsembleId {
    pub fn from_random(chance: u64) -> EnsembleId {
        EnsembleId(NonZeroU64::MIN | chance)
    }
}

impl fmt::Display for EnsembleId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

/// The ensemble that a member's data belongs to.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Identity {
    /// All voters have adopted this id. Until then, a leader may replace it. So a peer is refused as foreign only if
    /// both its id and this server's id are agreed.
    pub is_agreed: bool,
    pub id: EnsembleId,
}

impl Identity {
    pub fn agreed(self) -> Option<EnsembleId> {
        self.is_agreed.then_some(self.id)
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct IdentityTrailer {
    pub identity: Option<Identity>,
    /// Set by a learner that rejoins a leader after a digest mismatch: the zxid at which their trees differed. The
    /// leader's tree may be the wrong one, so the leader refuses this learner until a quorum has committed that zxid
    /// without it.
    pub disputed: Option<Zxid>,
}

const MAGIC: &[u8] = b"rkid";

/// Follows the trailer in FOLLOWERINFO if the learner has kept its clients from its previous link to a leader.
pub const HOLDS_CLIENTS: &[u8] = b"held";

/// The offset, in a notification, of the length field of the list of servers.
const LIST_AT: usize = 40;

/// The length of FOLLOWERINFO without an identity trailer.
const INFO_BYTES: usize = 20;

/// The bytes that follow the list of servers in a notification.
fn behind_list(payload: &[u8]) -> Option<&[u8]> {
    let (length, rest) = payload.get(LIST_AT..)?.split_first_chunk()?;
    rest.get(u32::from_be_bytes(*length) as usize..)
}

impl IdentityTrailer {
    pub fn of(identity: Option<Identity>) -> IdentityTrailer {
        IdentityTrailer { identity, disputed: None }
    }

    /// Writes nothing for an empty trailer.
    pub fn put(self, out: &mut Vec<u8>) {
        if self != IdentityTrailer::default() {
            self.put_even_if_empty(out);
        }
    }

    fn put_even_if_empty(self, out: &mut Vec<u8>) {
        out.extend_from_slice(MAGIC);
        let w = &mut Writer(out);
        w.i64(self.identity.map_or(0, |it| it.id.0.get() as i64));
        w.bool(self.identity.is_some_and(|it| it.is_agreed));
        w.i64(self.disputed.unwrap_or(Zxid::ZERO).0);
    }

    /// The trailer at the front of `bytes`, or an empty one, and what follows.
    pub fn split(bytes: &[u8]) -> (IdentityTrailer, &[u8]) {
        let read = || {
            let r = &mut Reader::new(bytes.strip_prefix(MAGIC)?);
            let (id, is_agreed, disputed) = (r.i64().ok()?, r.bool().ok()?, Zxid(r.i64().ok()?));
            let identity = NonZeroU64::new(id as u64).map(|id| Identity { id: EnsembleId(id), is_agreed });
            Some((IdentityTrailer { identity, disputed: Some(disputed).filter(|zxid| *zxid > Zxid::ZERO) }, r.rest()))
        };
        read().unwrap_or((IdentityTrailer::default(), bytes))
    }

    /// The trailer in the data of FOLLOWERINFO. Empty if there is none.
    pub fn of_info(data: &[u8]) -> IdentityTrailer {
        IdentityTrailer::split(data.get(INFO_BYTES..).unwrap_or_default()).0
    }

    /// Returns the trailer of an election notification, and the bytes after the trailer. `payload` excludes the frame's
    /// length field. The trailer follows the list of servers.
    pub fn of_notification(payload: &[u8]) -> (IdentityTrailer, &[u8]) {
        IdentityTrailer::split(behind_list(payload).unwrap_or_default())
    }

    /// Whether an election notification has ringkeeper's fields, even if its identity trailer is empty.
    pub fn is_in_notification(payload: &[u8]) -> bool {
        behind_list(payload).is_some_and(|rest| !rest.is_empty())
    }

    /// Appends this trailer to a framed notification, and updates the frame's length. An empty trailer is appended too,
    /// because it shows that the sender is not Apache.
    pub fn on_notification(self, notification: &[u8]) -> Vec<u8> {
        let mut with_trailer = notification.to_vec();
        if self != IdentityTrailer::default() || mark("every vote has an identity trailer") {
            self.put_even_if_empty(&mut with_trailer);
        }
        let length = (with_trailer.len() - super::frame::LENGTH_BYTES) as u32;
        with_trailer[..super::frame::LENGTH_BYTES].copy_from_slice(&length.to_be_bytes());
        with_trailer
    }

    /// The sender's ensemble, if it is known to be another one than `own`.
    pub fn foreign_to(self, own: Option<Identity>) -> Option<EnsembleId> {
        let own = own?.agreed()?;
        self.identity?.agreed().filter(|theirs| *theirs != own)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::ServerId;
    use crate::codec::peer::LearnerInfo;
    use crate::codec::vote::{self, Notification, PeerState};

    fn agreed(id: u64) -> Option<Identity> {
        Some(Identity { id: EnsembleId::from_random(id), is_agreed: true })
    }

    #[test]
    fn a_reader_without_trailers_sees_the_plain_message() {
        let trailer = IdentityTrailer { identity: agreed(u64::MAX), disputed: Some(Zxid(9)) };
        let (state, leader, config) = (PeerState::Looking, ServerId(4), Some("server.4=d:1:2".into()));
        let plain = Notification { state, leader, zxid: Zxid(9), election_epoch: 1, peer_epoch: 1, version: 2, config };
        let with_trailer = trailer.on_notification(&plain.encode());
        let payload = vote::cut(&with_trailer).unwrap().unwrap().0;
        assert_eq!(
            (Notification::decode(payload), IdentityTrailer::of_notification(payload).0),
            (Ok(plain.clone()), trailer)
        );
        let (bare, empty) = (plain.encode(), IdentityTrailer::default().on_notification(&plain.encode()));
        let [bare, empty] = [&bare[..], &empty[..]].map(|framed| vote::cut(framed).unwrap().unwrap().0);
        assert_eq!(IdentityTrailer::of_notification(empty), (IdentityTrailer::default(), &[][..]));
        assert!(IdentityTrailer::is_in_notification(empty) && !IdentityTrailer::is_in_notification(bare));
        assert!(
            (0..payload.len())
                .all(|length| IdentityTrailer::of_notification(&payload[..length]).0 == IdentityTrailer::default())
        );

        let info = LearnerInfo { server: ServerId(3), protocol_version: 0x10000, config_version: 7 };
        let mut data = info.encode().to_vec();
        trailer.put(&mut data);
        assert_eq!((LearnerInfo::decode(Some(&data)), IdentityTrailer::of_info(&data)), (Ok(Some(info)), trailer));
    }

    #[test]
    fn only_two_agreed_identities_can_differ() {
        let is_foreign = |theirs, own| IdentityTrailer::of(theirs).foreign_to(own).is_some();
        assert!(is_foreign(agreed(3), agreed(5)));
        for other in [None, agreed(5).map(|it| Identity { is_agreed: false, ..it }), agreed(3)] {
            assert!(!is_foreign(agreed(3), other) && !is_foreign(other, agreed(3)));
        }
    }
}
