//! The packets for a handover of leadership between ringkeeper members. They are never sent to Apache ZooKeeper.
//!
//! ```text
//!   follower  -> leader      ACK of UPTODATE, data MARK        "I know these packets"
//!   leader    -> successor   PREPARE                           "you are to lead next"
//!   successor -> leader      PREPARE                           "I can"
//!   leader    -> successor   LOCATIONS, any number             where the client of each session is
//!   leader    -> learners    PING of the next epoch, data: the successor's id
//! ```

use bytes::Bytes;

use super::peer::PacketKind;
use super::{Malformed, Reader, Writer};
use crate::base::{ServerId, SessionId};

/// A follower sends this as the data of an ACK to announce that it supports handovers.
pub const MARK: &[u8] = b"ringkeeper";
pub const PREPARE: PacketKind = PacketKind::Unknown(1001);
pub const LOCATIONS: PacketKind = PacketKind::Unknown(1002);

/// The member that a session's client is connected to, and the timeout of that connection.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SessionLocation {
    pub session: SessionId,
    pub server: ServerId,
    pub timeout_ms: i32,
}

impl SessionLocation {
    pub const BYTES: usize = 20;

    pub fn encode_all(locations: &[SessionLocation]) -> Bytes {
        let mut out = Vec::with_capacity(locations.len() * SessionLocation::BYTES);
        let w = &mut Writer(&mut out);
        for location in locations {
            w.i64(location.session.0);
            w.i64(location.server.0);
            w.i32(location.timeout_ms);
        }
        out.into()
    }

    pub fn decode_all(data: &[u8]) -> Result<Vec<SessionLocation>, Malformed> {
        let decode = |bytes| {
            let mut r = Reader::new(bytes);
            Ok(SessionLocation { session: SessionId(r.i64()?), server: ServerId(r.i64()?), timeout_ms: r.i32()? })
        };
        data.chunks(SessionLocation::BYTES).map(decode).collect()
    }
}
