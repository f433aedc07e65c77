//! The packets with which a learner renews its lease (quorum 11).
//!
//! The learner's request is a REVALIDATE for session 0. Every leader answers it after processing the learner's earlier
//! PINGs, which report touches. ringkeeper appends [`RequestTerms`] to the request and [`AnswerTerms`] to the answer.
//! Apache ZooKeeper ignores them.
//!
//! ```text
//!   request = REVALIDATE data (12 bytes) | age i32 | 2 flags | identity, if any | 5 flags | 3 bytes
//!   answer  = REVALIDATE data (9 bytes)  | age i32 | 2 flags | identity, if any | 5 flags | ids of expiring sessions
//! ```
//!
//! Each flag is one byte. The fields are in the order of their struct. Of a request's seven flags, the second is
//! unused, and the fourth and the last are always set. An answer cannot get another flag, because readers expect
//! session ids directly after the last.

use super::identity::{Identity, IdentityTrailer};
use super::peer::{Packet, PacketKind, Revalidate, Revalidated};
use super::{Reader, Writer};
use crate::base::{SessionId, Zxid};

/// Lets a follower commit without waiting for COMMIT: the leader's disk has all transactions up to the packet's zxid,
/// and the leader and this follower form a quorum. The data is the delay for replies, in microseconds (8 bytes).
pub const DURABLE: PacketKind = PacketKind::Unknown(1006);

/// The state of the session secret, in both directions (`machines/replica/member/passwords.rs`).
pub const SECRET_NOTICE: PacketKind = PacketKind::Unknown(1007);

/// A learner's answer to the digest of an unconfirmed tree in NEWLEADER (`machines/replica/member/wrong_trees.rs`).
pub const TREE_COMPARED: PacketKind = PacketKind::Unknown(1008);

/// The fields that ringkeeper adds to a lease request.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct RequestTerms {
    /// The age of the learner's last complete report of touches.
    pub age_ms: u64,
    /// One of the learner's own observers may be serving clients without lease support.
    pub is_mixed: bool,
    pub identity: Option<Identity>,
    /// The learner commits on [`DURABLE`], and answers a `sync` at the zxid that SYNC names.
    pub commits_early: bool,
    /// The operator wants this learner to lead.
    pub asks_to_lead: bool,
    /// The learner itself delays a client's handshake until the session's move is committed.
    pub awaits_moves: bool,
    /// How strongly the operator prefers this learner as leader (`ringkeeper.leaderPriority`).
    pub priority: u8,
    /// With a nonzero priority: how many other voters the learner can reach. The leader ignores the priority of a
    /// learner that reaches fewer voters than the leader does.
    pub reached_voters: u8,
    /// The learner, and each observer that it feeds, keeps the TLS ports of a list of servers.
    pub keeps_tls_ports: bool,
}

/// The fields that ringkeeper adds to the answer.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct AnswerTerms {
    /// The age of the leader's last quorum confirmation.
    pub age_ms: u64,
    /// Some member of the ensemble may be serving clients without lease support.
    pub is_mixed: bool,
    /// The leader has expired sessions, and has not yet sent those commits to this learner. The lease does not cover
    /// those sessions. The answer lists their ids if it can list them all.
    pub is_behind_expiry: bool,
    pub identity: Option<Identity>,
    /// The leader logs each move of a session, and has a quorum confirm each `sync`.
    pub logs_moves: bool,
    /// Every voter supports ClickHouse Keeper's additional writes.
    pub has_keeper_writes: bool,
    /// When the operator ends a session that may hold a lock, the leader lets it expire.
    pub evicts: bool,
    /// The leader sends its table of each session's last touch to the voters (`touches.rs`).
    pub shares_touches: bool,
    /// A learner may rejoin this epoch without disconnecting its clients.
    pub takes_back: bool,
}

// The lengths of ZooKeeper's own REVALIDATE data.
const REQUEST_BYTES: usize = 12;
const ANSWER_BYTES: usize = 9;

/// The layout that both directions share.
struct Fields<'a> {
    age_ms: u64,
    head: [bool; 2],
    identity: Option<Identity>,
    flags: [bool; 5],
    tail: &'a [u8],
}

impl Fields<'_> {
    fn append_to(self, usual: &[u8]) -> Packet {
        let mut data = usual.to_vec();
        Writer(&mut data).i32(i32::try_from(self.age_ms).unwrap_or(i32::MAX));
        data.extend(self.head.map(u8::from));
        IdentityTrailer::of(self.identity).put(&mut data);
        data.extend(self.flags.map(u8::from));
        data.extend(self.tail);
        Packet::with(PacketKind::Revalidate, Zxid::NONE, data.into())
    }

    fn read(data: &[u8], usual_bytes: usize) -> Option<Fields<'_>> {
        // The first eight bytes are the session id, which must be 0. Flags that an older release omits read as false.
        let r = &mut Reader::new(data.get(usual_bytes..).filter(|_| data.starts_with(&[0; 8]))?);
        let (age_ms, head) = (u64::try_from(r.i32().ok()?).ok()?, [r.bool().ok()?, r.bool().ok()?]);
        let (IdentityTrailer { identity, .. }, rest) = IdentityTrailer::split(r.rest());
        let flags: [bool; 5] = std::array::from_fn(|at| rest.get(at) == Some(&1));
        Some(Fields { age_ms, head, identity, flags, tail: rest.get(flags.len()..).unwrap_or_default() })
    }
}

impl RequestTerms {
    pub fn packet(self) -> Packet {
        // The constant flags announce ClickHouse Keeper's writes and the table of touches. Release 0.8.0 reads them.
        let flags = [self.commits_early, true, self.asks_to_lead, self.awaits_moves, true];
        let tail = &[self.priority, self.reached_voters, self.keeps_tls_ports.into()];
        Fields { age_ms: self.age_ms, head: [self.is_mixed, false], identity: self.identity, flags, tail }
            .append_to(&Revalidate { session: SessionId::NONE, timeout_ms: 0 }.encode())
    }

    /// `None`: this REVALIDATE is about a session, or does not come from a member that supports leases.
    pub fn decode(data: &[u8]) -> Option<RequestTerms> {
        let Fields { age_ms, head: [is_mixed, _], identity, flags, tail } = Fields::read(data, REQUEST_BYTES)?;
        let [commits_early, _, asks_to_lead, awaits_moves, _] = flags;
        let [priority, reached_voters, tls] = std::array::from_fn(|at| tail.get(at).copied().unwrap_or(0));
        Some(RequestTerms {
            age_ms,
            is_mixed,
            identity,
            commits_early,
            asks_to_lead,
            awaits_moves,
            priority,
            reached_voters,
            keeps_tls_ports: tls == 1,
        })
    }
}

impl AnswerTerms {
    /// `expiring` has all sessions to which `is_behind_expiry` applies, or none.
    pub fn packet(self, expiring: impl IntoIterator<Item = SessionId>) -> Packet {
        let flags = [self.logs_moves, self.has_keeper_writes, self.evicts, self.shares_touches, self.takes_back];
        let tail = &Vec::from_iter(expiring.into_iter().flat_map(|session| session.0.to_be_bytes()));
        Fields {
            age_ms: self.age_ms,
            head: [self.is_mixed, self.is_behind_expiry],
            identity: self.identity,
            flags,
            tail,
        }
        .append_to(&Revalidated { session: SessionId::NONE, valid: false }.encode())
    }

    /// `None` in the same cases as for [`RequestTerms::decode`].
    pub fn decode(data: &[u8]) -> Option<AnswerTerms> {
        let Fields { age_ms, head: [is_mixed, is_behind_expiry], identity, flags, .. } =
            Fields::read(data, ANSWER_BYTES)?;
        let [logs_moves, has_keeper_writes, evicts, shares_touches, takes_back] = flags;
        Some(AnswerTerms {
            age_ms,
            is_mixed,
            is_behind_expiry,
            identity,
            logs_moves,
            has_keeper_writes,
            evicts,
            shares_touches,
            takes_back,
        })
    }

    /// The expiring sessions that an answer names.
    pub fn expiring_in(data: &[u8]) -> Vec<SessionId> {
        let (ids, _) = Fields::read(data, ANSWER_BYTES).map(|fields| fields.tail).unwrap_or_default().as_chunks();
        ids.iter().map(|id| SessionId(i64::from_be_bytes(*id))).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec::hex;
    use crate::codec::identity::EnsembleId;

    #[test]
    fn each_field_has_its_bytes() {
        let identity = Some(Identity { id: EnsembleId::from_random(7), is_agreed: true });
        let id = "726b6964 0000000000000007 01 0000000000000000";
        let request =
            RequestTerms { age_ms: 70, is_mixed: true, identity, priority: 3, reached_voters: 2, ..Default::default() };
        let answer = AnswerTerms { age_ms: 70, is_behind_expiry: true, identity, ..Default::default() };
        for (flags, request) in [
            ("0101000001", RequestTerms { commits_early: true, ..request }),
            ("0001010001", RequestTerms { asks_to_lead: true, ..request }),
            ("0001000101", RequestTerms { awaits_moves: true, ..request }),
        ] {
            let bytes = hex(&format!("0000000000000000 00000000 00000046 0100 {id} {flags} 030200"));
            assert_eq!(request.packet().data.unwrap(), bytes);
            assert_eq!(RequestTerms::decode(&bytes), Some(request));
        }
        for (flags, answer) in [
            ("0100000000", AnswerTerms { logs_moves: true, ..answer }),
            ("0001000000", AnswerTerms { has_keeper_writes: true, ..answer }),
            ("0000010000", AnswerTerms { evicts: true, ..answer }),
            ("0000000100", AnswerTerms { shares_touches: true, ..answer }),
            ("0000000001", AnswerTerms { takes_back: true, ..answer }),
        ] {
            let bytes = hex(&format!("0000000000000000 00 00000046 0001 {id} {flags} 0000000000000009"));
            assert_eq!(answer.packet([SessionId(9)]).data.unwrap(), bytes);
            assert_eq!(AnswerTerms::decode(&bytes), Some(answer));
            assert_eq!(AnswerTerms::expiring_in(&bytes), [SessionId(9)]);
        }
    }

    #[test]
    fn others_read_a_request_about_a_session_that_does_not_exist() {
        let request = RequestTerms::default().packet().data.unwrap();
        assert_eq!(Revalidate::decode(&request).unwrap().session, SessionId::NONE);
        let plain = Revalidated::decode(&AnswerTerms::default().packet([]).data.unwrap()).unwrap();
        assert_eq!((plain.valid, AnswerTerms::decode(&plain.encode())), (false, None));
        assert_eq!(RequestTerms::decode(&[&[1], &request[1..]].concat()), None);
    }

    #[test]
    fn a_request_of_release_0_8_0_does_not_promise_to_keep_tls_ports() {
        let terms = RequestTerms { priority: 1, reached_voters: 1, keeps_tls_ports: true, ..Default::default() };
        let request = terms.packet().data.unwrap();
        assert_eq!(RequestTerms::decode(&request), Some(terms));
        // That release omits the last byte, and all three if it has no priority.
        let without = |bytes: usize| RequestTerms::decode(&request[..request.len() - bytes]);
        assert_eq!(without(1), Some(RequestTerms { keeps_tls_ports: false, ..terms }));
        assert_eq!(without(3), Some(RequestTerms::default()));
    }
}
