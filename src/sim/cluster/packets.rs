//! Decodes the stream of jute `QuorumPacket` records between a leader and a learner (spec: quorum 6).
//!
//! The simulator's checks use this decoder, so that they are independent of the server's. It skips the snapshot that
//! follows a SNAP packet.

use ringkeeper_wire::codec::{Malformed, Reader};

pub(super) const REQUEST: i32 = 1;
pub(super) const PROPOSAL: i32 = 2;
pub(super) const ACK: i32 = 3;
pub(super) const COMMIT: i32 = 4;
pub(super) const PING: i32 = 5;
pub(super) const REVALIDATE: i32 = 6;
pub(super) const SYNC: i32 = 7;
pub(super) const INFORM: i32 = 8;
const COMMIT_AND_ACTIVATE: i32 = 9;
pub(super) const NEW_LEADER: i32 = 10;
pub(super) const FOLLOWER_INFO: i32 = 11;
pub(super) const UP_TO_DATE: i32 = 12;
pub(super) const DIFF: i32 = 13;
pub(super) const TRUNC: i32 = 14;
pub(super) const SNAP: i32 = 15;
pub(super) const OBSERVER_INFO: i32 = 16;
pub(super) const LEADER_INFO: i32 = 17;
pub(super) const ACK_EPOCH: i32 = 18;
const INFORM_AND_ACTIVATE: i32 = 19;
/// This and the following types are ringkeeper's extensions. The checks do not decode their bodies.
pub(super) const PREPARE: i32 = 1001;
pub(super) const LOCATIONS: i32 = 1002;
pub(super) const ASK_FOR_NOTES: i32 = 1003;
pub(super) const NOTES: i32 = 1004;
pub(super) const TOUCHES: i32 = 1005;
pub(super) const DURABLE: i32 = 1006;
pub(super) const SECRET_NOTICE: i32 = 1007;
pub(super) const TREE_COMPARED: i32 = 1008;

/// The end of the snapshot in the stream: a string with its length in front.
const SNAPSHOT_END: &[u8] = b"\0\0\0\x0aBenWasHere";

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Packet {
    pub kind: i32,
    pub zxid: i64,
    pub data: Option<Vec<u8>>,
}

impl Packet {
    pub(super) fn body(&self) -> &[u8] {
        self.data.as_deref().unwrap_or_default()
    }

    /// The sessions in a learner's PING or REVALIDATE, with their timeouts in milliseconds.
    pub(super) fn touches(&self) -> Vec<(i64, i32)> {
        let touch = |bytes: &[u8]| {
            let (id, timeout) = (bytes.first_chunk()?, bytes.last_chunk()?);
            Some((i64::from_be_bytes(*id), i32::from_be_bytes(*timeout)))
        };
        // Each entry is a session id (8 bytes) and a timeout (4 bytes).
        self.body().chunks_exact(12).filter_map(touch).collect()
    }
}

/// Splits a stream into packets.
#[derive(Default)]
pub(super) struct PacketReader {
    buffer: Vec<u8>,
    in_snapshot: bool,
}

impl PacketReader {
    pub(super) fn push(&mut self, bytes: &[u8]) {
        self.buffer.extend_from_slice(bytes);
    }

    /// The next whole packet.
    pub(super) fn next(&mut self) -> Option<Packet> {
        if self.in_snapshot {
            let found = self.buffer.windows(SNAPSHOT_END.len()).position(|window| window == SNAPSHOT_END);
            // Keep the last bytes, because they may be the start of `SNAPSHOT_END`.
            let gone = match found {
                Some(at) => at + SNAPSHOT_END.len(),
                None => self.buffer.len().saturating_sub(SNAPSHOT_END.len() - 1),
            };
            self.buffer.drain(..gone);
            found?;
            self.in_snapshot = false;
        }
        let mut reader = Reader::new(&self.buffer);
        // An incomplete and a malformed record look the same here. This is enough: a leader that sends malformed
        // records cannot synchronize its learners, and a later check fails.
        let packet = read(&mut reader).ok()?;
        let taken = self.buffer.len() - reader.rest().len();
        self.buffer.drain(..taken);
        self.in_snapshot = packet.kind == SNAP;
        Some(packet)
    }
}

/// The same packets, but without the sessions in PINGs. The bytes must be complete packets.
/// A test uses this to inject the bug that a leader misses the activity of sessions.
pub(super) fn without_touches(bytes: &[u8]) -> Vec<u8> {
    let mut rewritten = Vec::new();
    let mut reader = Reader::new(bytes);
    while !reader.is_empty() {
        let before = reader.rest();
        let Ok(packet) = read(&mut reader) else { return bytes.to_vec() };
        let raw = &before[..before.len() - reader.rest().len()];
        if packet.kind == PING && packet.data.is_some() {
            // Keep the type and zxid. Then write empty data, and a null list of identities.
            rewritten.extend_from_slice(&raw[..12]);
            rewritten.extend_from_slice(&[0, 0, 0, 0, 0xff, 0xff, 0xff, 0xff]);
        } else {
            rewritten.extend_from_slice(raw);
        }
    }
    rewritten
}

fn read(r: &mut Reader<'_>) -> Result<Packet, Malformed> {
    let (kind, zxid) = (r.i32()?, r.i64()?);
    let data = r.buffer()?.map(<[u8]>::to_vec);
    // Skip the identities: (scheme, id) pairs.
    for _ in 0..r.count()?.unwrap_or(0) {
        r.string()?;
        r.string()?;
    }
    // The commit of a list of servers is checked like any other. Its data begins with the next leader's id.
    Ok(match kind {
        COMMIT_AND_ACTIVATE => Packet { kind: COMMIT, zxid, data: None },
        INFORM_AND_ACTIVATE => Packet { kind: INFORM, zxid, data: data.map(|data| data.into_iter().skip(8).collect()) },
        _ => Packet { kind, zxid, data },
    })
}

#[cfg(test)]
pub(super) mod tests {
    use ringkeeper_wire::codec::Writer;

    use super::*;

    pub(crate) fn packet(kind: i32, zxid: i64, data: Option<&[u8]>) -> Vec<u8> {
        let mut bytes = Vec::new();
        let mut w = Writer(&mut bytes);
        w.i32(kind);
        w.i64(zxid);
        w.buffer(data);
        w.i32(-1);
        bytes
    }

    #[test]
    fn a_stream_is_split_wherever_it_is_torn() {
        let mut stream = packet(PROPOSAL, 7, Some(b"txn"));
        stream.extend(packet(SNAP, 8, None));
        stream.extend(b"nodes and BenWasHer and\0\0\0\x0aBenWasHere");
        stream.extend(packet(NEW_LEADER, 1 << 32, None));
        for step in [1, 3, 7, stream.len()] {
            let mut reader = PacketReader::default();
            let mut kinds = Vec::new();
            for piece in stream.chunks(step) {
                reader.push(piece);
                while let Some(packet) = reader.next() {
                    kinds.push(packet.kind);
                }
            }
            assert_eq!(kinds, [PROPOSAL, SNAP, NEW_LEADER]);
            assert!(reader.buffer.is_empty());
        }
    }
}
