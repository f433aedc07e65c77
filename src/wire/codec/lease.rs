//! The packets with which a learner renews its lease (quorum 11).
//!
//! The learner's request is a REVALIDATE for session 0. Every leader answers it after processing the learner's earlier
//! PINGs, which report touches. ringkeeper appends extra fields, the [`Terms`], to both request and answer. Apache
//! ZooKeeper ignores them.
//!
//! ```text
//!   request = REVALIDATE data (12 bytes) | age i32 | 2 flags | identity, if any | 5 flags | 3 bytes
//!   answer   = REVALIDATE data (9 bytes)  | age i32 | 2 flags | identity, if any | 5 flags | ids of expiring sessions
//! ```
//!
//! Each flag is one byte. The first two are `is_mixed` and `is_behind_expiry`. The other five are `logs_moves`,
//! `has_keeper_writes`, `asks_to_lead`, `awaits_moves` and `takes_back`. `shares_touches` replaces `takes_back` in a
//! request, and `awaits_moves` in an answer. `evicts` replaces `asks_to_lead` in an answer, and `commits_early`
//! replaces `logs_moves` in a request. A request ends with `priority`, `reached_voters` and `keeps_tls_ports`.

use super::peer::{Packet, PacketKind, Revalidate, Revalidated};
use super::stamp::{Identity, Stamp};
use super::{Reader, Writer};
use crate::base::{SessionId, Zxid};

/// Lets a follower commit without waiting for COMMIT: the leader's disk has all transactions up to the packet's zxid,
/// and the leader and this follower form a quorum. The data is the delay for replies, in microseconds (8 bytes).
pub const DURABLE: PacketKind = PacketKind::Unknown(1006);

/// The state of the session secret, in both directions (`machines/replica/member/passwords.rs`).
pub const SECRET_NOTICE: PacketKind = PacketKind::Unknown(1007);

/// A learner's answer to the digest of an unconfirmed tree in NEWLEADER (`machines/replica/member/wrong_trees.rs`).
pub const TREE_COMPARED: PacketKind = PacketKind::Unknown(1008);

/// The fields that ringkeeper adds to a lease request and to its answer.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Terms {
    /// In a request: the age of the learner's last complete report of touches. In an answer: the age of the leader's
    /// last quorum confirmation.
    pub age_ms: u64,
    /// A member without lease support may be serving clients. In a request, this refers to the learner's own
    /// observers. In an answer, it refers to the whole ensemble.
    pub is_mixed: bool,
    /// In an answer: the leader has expired sessions, and has not yet sent those commits to this learner. The lease
    /// does not cover those sessions. The answer lists their ids if it can list them all.
    pub is_behind_expiry: bool,
    /// The random id that distinguishes the sender's ensemble from all others.
    pub identity: Option<Identity>,
    /// In an answer: the leader logs each move of a session, and has a quorum confirm each `sync`.
    pub logs_moves: bool,
    /// In a request: the learner commits on [`DURABLE`], and answers a `sync` at the zxid that SYNC names.
    pub commits_early: bool,
    /// In a request: the learner supports ClickHouse Keeper's additional writes. In an answer: every voter does.
    pub has_keeper_writes: bool,
    /// In a request: the operator wants this learner to lead.
    pub asks_to_lead: bool,
    /// In an answer: when the operator ends a session that may hold a lock, the leader lets it expire.
    pub evicts: bool,
    /// In a request: the learner itself delays a client's handshake until the session's move is committed.
    pub awaits_moves: bool,
    /// In an answer: a learner may rejoin this epoch without disconnecting its clients.
    pub takes_back: bool,
    /// In a request: the learner keeps a table of each session's last touch, for use after an election. In an answer:
    /// the leader sends its own table to the voters (`touches.rs`).
    pub shares_touches: bool,
    /// In a request: how strongly the operator prefers this learner as leader (`ringkeeper.leaderPriority`).
    pub priority: u8,
    /// In a request with a nonzero priority: how many other voters the learner can reach. The leader ignores the
    /// priority of a learner that reaches fewer voters than the leader does.
    pub reached_voters: u8,
    /// In a request: the learner, and each observer that it feeds, keeps the TLS ports of a list of servers.
    pub keeps_tls_ports: bool,
}

// The lengths of ZooKeeper's own REVALIDATE data, called `usual` below. The length also shows the direction.
const REQUEST_BYTES: usize = 12;
const ANSWER_BYTES: usize = 9;
/// The age and two flags come before the ensemble identity ([`Stamp`]). The other flags come after it.
const HEAD_BYTES: usize = 6;
const FLAGS: usize = 5;

/// The position of `shares_touches` among the five flags.
///
/// A sixth flag cannot be added, because readers expect session ids directly after the fifth. So this flag takes a
/// position that is unused in its direction: that of `takes_back` in a request, and of `awaits_moves` in an answer.
fn shares_touches_index(usual_bytes: usize) -> usize {
    if usual_bytes == REQUEST_BYTES { 4 } else { 3 }
}

impl Terms {
    pub fn request(self) -> Packet {
        self.append_to(&Revalidate { session: SessionId::NONE, timeout_ms: 0 }.encode())
    }

    pub fn answer(self) -> Packet {
        self.append_to(&Revalidated { session: SessionId::NONE, valid: false }.encode())
    }

    /// An answer that names all sessions to which `is_behind_expiry` applies.
    pub fn answer_naming(self, expiring: impl Iterator<Item = SessionId>) -> Packet {
        let mut data = self.answer().data.unwrap_or_default().to_vec();
        data.extend(expiring.flat_map(|session| session.0.to_be_bytes()));
        Packet::with(PacketKind::Revalidate, Zxid::NONE, data.into())
    }

    /// The sessions of [`Terms::answer_naming`].
    pub fn expiring_in(answer: &[u8]) -> Vec<SessionId> {
        let (_, flags) = Stamp::split(answer.get(ANSWER_BYTES + HEAD_BYTES..).unwrap_or_default());
        let (ids, _) = flags.get(FLAGS..).unwrap_or_default().as_chunks();
        ids.iter().map(|id| SessionId(i64::from_be_bytes(*id))).collect()
    }

    fn append_to(self, usual: &[u8]) -> Packet {
        let mut data = usual.to_vec();
        let w = &mut Writer(&mut data);
        w.i32(i32::try_from(self.age_ms).unwrap_or(i32::MAX));
        w.bool(self.is_mixed);
        w.bool(self.is_behind_expiry);
        Stamp::of(self.identity).put(&mut data);
        let third = if usual.len() == REQUEST_BYTES { self.asks_to_lead } else { self.evicts };
        let first = if usual.len() == REQUEST_BYTES { self.commits_early } else { self.logs_moves };
        let mut flags = [first, self.has_keeper_writes, third, self.awaits_moves, self.takes_back];
        flags[shares_touches_index(usual.len())] = self.shares_touches;
        data.extend(flags.map(u8::from));
        if usual.len() == REQUEST_BYTES {
            data.extend([self.priority, self.reached_voters, self.keeps_tls_ports.into()]);
        }
        Packet::with(PacketKind::Revalidate, Zxid::NONE, data.into())
    }

    /// `None`: this REVALIDATE is about a session, or does not come from a member that supports leases.
    pub fn of_request(data: &[u8]) -> Option<Terms> {
        Terms::read(data, REQUEST_BYTES)
    }

    pub fn of_answer(data: &[u8]) -> Option<Terms> {
        Terms::read(data, ANSWER_BYTES)
    }

    fn read(data: &[u8], usual: usize) -> Option<Terms> {
        // The first eight bytes are the session id, which must be 0. Flags that an older release omits read as false.
        let r = &mut Reader::new(data.get(usual..).filter(|_| data.starts_with(&[0; 8]))?);
        let (age_ms, is_mixed, is_behind_expiry) = (u64::try_from(r.i32().ok()?).ok()?, r.bool().ok()?, r.bool().ok()?);
        let (Stamp { identity, .. }, flags) = Stamp::split(r.rest());
        let [priority, reached_voters, keeps_tls_ports] = [FLAGS, FLAGS + 1, FLAGS + 2]
            .map(|at| flags.get(at).copied().filter(|_| usual == REQUEST_BYTES).unwrap_or(0));
        let mut flags: [bool; FLAGS] = std::array::from_fn(|at| flags.get(at) == Some(&1));
        let shares_touches = std::mem::take(&mut flags[shares_touches_index(usual)]);
        let [first, has_keeper_writes, third, awaits_moves, takes_back] = flags;
        Some(Terms {
            age_ms,
            is_mixed,
            is_behind_expiry,
            identity,
            logs_moves: first && usual == ANSWER_BYTES,
            commits_early: first && usual == REQUEST_BYTES,
            has_keeper_writes,
            asks_to_lead: third && usual == REQUEST_BYTES,
            evicts: third && usual == ANSWER_BYTES,
            awaits_moves,
            takes_back,
            shares_touches,
            priority,
            reached_voters,
            keeps_tls_ports: keeps_tls_ports == 1,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn others_read_a_request_about_a_session_that_does_not_exist() {
        let terms =
            Terms { age_ms: 70, is_mixed: true, has_keeper_writes: true, shares_touches: true, ..Terms::default() };
        let (request, answer) = (terms.request().data.unwrap(), terms.answer().data.unwrap());
        assert_eq!((Terms::of_request(&request), Terms::of_answer(&answer)), (Some(terms), Some(terms)));
        assert_eq!(Revalidate::decode(&request).unwrap().session, SessionId::NONE);
        let plain = Revalidated::decode(&answer).unwrap();
        assert_eq!((plain.valid, Terms::of_answer(&plain.encode())), (false, None));
        assert_eq!(Terms::of_request(&[&[1], &request[1..]].concat()), None);
    }

    #[test]
    fn a_request_of_release_0_8_0_does_not_promise_to_keep_tls_ports() {
        let terms = Terms { priority: 1, reached_voters: 1, keeps_tls_ports: true, ..Terms::default() };
        let request = terms.request().data.unwrap();
        assert_eq!(Terms::of_request(&request), Some(terms));
        // That release omits the last byte, and all three if it has no priority.
        let without = |bytes: usize| Terms::of_request(&request[..request.len() - bytes]);
        assert_eq!(without(1), Some(Terms { keeps_tls_ports: false, ..terms }));
        assert_eq!(without(3), Some(Terms::default()));
    }
}
