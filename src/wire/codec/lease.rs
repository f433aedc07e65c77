//! How a learner renews its lease (spec: quorum 11). The question is a REVALIDATE of the session 0, which every leader
//! answers, in order with the PINGs before it. ringkeeper appends its terms behind the usual fields, which Apache
//! ignores.

use super::peer::{Packet, PacketKind, Revalidate, Revalidated};
use super::stamp::{Identity, Stamp};
use super::{Reader, Writer};
use crate::base::{SessionId, Zxid};

/// Each side tells the other how old its knowledge is.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Terms {
    /// In a question: the learner has reported all that its clients had sent so long ago. In an answer: a quorum
    /// followed the leader so long ago.
    pub age_ms: u64,
    /// A member that knows no leases may be serving clients: behind the learner, or anywhere in the ensemble.
    pub is_mixed: bool,
    /// In an answer: a session has expired that the learner does not know of yet, so its reports may have come too
    /// late.
    pub is_behind_expiry: bool,
    /// The learner's, or the leader's.
    pub identity: Option<Identity>,
}

const QUESTION_BYTES: usize = 12;
const ANSWER_BYTES: usize = 9;

impl Terms {
    pub fn question(self) -> Packet {
        self.behind(&Revalidate { session: SessionId::NONE, timeout_ms: 0 }.encode())
    }

    pub fn answer(self) -> Packet {
        self.behind(&Revalidated { session: SessionId::NONE, valid: false }.encode())
    }

    fn behind(self, usual: &[u8]) -> Packet {
        let mut data = usual.to_vec();
        let w = &mut Writer(&mut data);
        w.i32(i32::try_from(self.age_ms).unwrap_or(i32::MAX));
        w.bool(self.is_mixed);
        w.bool(self.is_behind_expiry);
        Stamp::of(self.identity).put(&mut data);
        Packet::with(PacketKind::Revalidate, Zxid::NONE, data.into())
    }

    /// `None`: this REVALIDATE is about a session, or does not come from a member that knows leases.
    pub fn of_question(data: &[u8]) -> Option<Terms> {
        Terms::read(data, QUESTION_BYTES)
    }

    pub fn of_answer(data: &[u8]) -> Option<Terms> {
        Terms::read(data, ANSWER_BYTES)
    }

    fn read(data: &[u8], usual: usize) -> Option<Terms> {
        let r = &mut Reader::new(data.get(usual..).filter(|_| data.starts_with(&[0; 8]))?);
        Some(Terms {
            age_ms: u64::try_from(r.i32().ok()?).ok()?,
            is_mixed: r.bool().ok()?,
            is_behind_expiry: r.bool().ok()?,
            identity: Stamp::cut(r.rest()).0.identity,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn others_read_a_question_about_a_session_that_does_not_exist() {
        let terms = Terms { age_ms: 70, is_mixed: true, ..Terms::default() };
        let (question, answer) = (terms.question().data.unwrap(), terms.answer().data.unwrap());
        assert_eq!((Terms::of_question(&question), Terms::of_answer(&answer)), (Some(terms), Some(terms)));
        assert_eq!(Revalidate::decode(&question).unwrap().session, SessionId::NONE);
        let plain = Revalidated::decode(&answer).unwrap();
        assert_eq!((plain.valid, Terms::of_answer(&plain.encode())), (false, None));
        assert_eq!(Terms::of_question(&[&[1], &question[1..]].concat()), None);
    }
}
