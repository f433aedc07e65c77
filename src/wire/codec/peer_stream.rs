//! Reads packets from the bytes of a link between members. A packet's data shares the memory of the received bytes.

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::{Buf, Bytes, BytesMut};

use super::Malformed;
use super::jute::decode_utf8;
use super::partial::{Lack, Partial};
use super::peer::{Packet, PacketKind};
use crate::base::{AuthIds, Id, Zxid, limits};

/// The received bytes of a link that are not a complete packet yet.
#[derive(Debug, Default)]
pub struct PacketStream {
    bytes: BytesMut,
    /// The first packet, once the bytes before its identities are complete.
    front: Option<Front>,
    identities: Identities,
}

impl PacketStream {
    pub fn push(&mut self, bytes: &[u8]) {
        self.bytes.extend_from_slice(bytes);
    }

    /// How many bytes are left.
    pub fn len(&self) -> usize {
        self.bytes.len()
    }

    pub fn is_empty(&self) -> bool {
        self.bytes.is_empty()
    }

    /// Takes all bytes that are left. For bytes behind the packets that are no packet, such as a snapshot.
    pub fn take_rest(&mut self) -> Bytes {
        self.bytes.split().freeze()
    }

    /// The next packet; `None` while it is incomplete.
    ///
    /// `field_bytes_max` (jute.maxbuffer and its extra size) bounds the data. It also bounds the sum of the client's
    /// identities, and [`limits::PEER_IDENTITIES_MAX`] bounds their number. Identities beyond these limits are dropped:
    /// the client has fewer permissions then, but the link to its member goes on. An unknown type is no error: see
    /// [`PacketKind::Unknown`].
    pub fn next(&mut self, field_bytes_max: usize) -> Result<Option<Packet>, Malformed> {
        let mut front = match self.front.take().map_or_else(|| Front::find(&self.bytes, field_bytes_max), Ok) {
            Ok(front) => front,
            Err(lack) => return lack.to_be_awaited(),
        };
        if let Err(lack) = front.read_identities(&mut self.bytes, field_bytes_max) {
            self.front = Some(front);
            return lack.to_be_awaited();
        }
        let Front { kind, zxid, data, auth, end, kept, .. } = front;
        let whole = kept.as_deref().unwrap_or(&self.bytes[..]);
        let auth = auth.map(|start| self.identities.of(&whole[start..end]));
        let data = match (kept, data) {
            (Some(kept), data) => data.map(|range| kept.slice(range)),
            (None, Some(range)) => Some(self.bytes.split_to(end).freeze().slice(range)),
            (None, None) => {
                self.bytes.advance(end);
                None
            }
        };
        Ok(Some(Packet { kind, zxid, data, auth }))
    }
}

/// A packet whose identities are still incomplete. It remembers how far they have been read. Otherwise a packet that
/// arrives byte by byte would be read from the start for each byte.
#[derive(Debug)]
struct Front {
    kind: PacketKind,
    zxid: Zxid,
    data: Option<Range<usize>>,
    /// The offset of the vector of identities, which begins with its count; `None` if the vector is null.
    auth: Option<usize>,
    /// The offset behind the last byte that has been read.
    end: usize,
    /// How many identities have been read, and how many follow.
    count: usize,
    left: i32,
    /// The packet up to the last identity within the limits. All later identities are skipped.
    kept: Option<Bytes>,
}

impl Front {
    /// Reads everything before the identities. The cost does not depend on the length of the data.
    fn find(bytes: &[u8], field_bytes_max: usize) -> Result<Front, Lack> {
        let mut partial = Partial::new(bytes, field_bytes_max);
        let kind = PacketKind::from_code(partial.i32()?);
        let zxid = Zxid(partial.i64()?);
        let data_length = partial.buffer()?.map(<[u8]>::len);
        let start = partial.taken();
        let data = data_length.map(|length| start - length..start);
        // As in every vector, -1 is null and other negative counts are an empty vector (parity J-08).
        let left = partial.i32()?;
        let auth = (left != -1).then_some(start);
        Ok(Front { kind, zxid, data, auth, end: partial.taken(), count: 0, left, kept: None })
    }

    fn read_identities(&mut self, bytes: &mut BytesMut, field_bytes_max: usize) -> Result<(), Lack> {
        while self.left > 0 {
            let at = if self.kept.is_some() { 0 } else { self.end };
            let mut partial = Partial::new(&bytes[at..], field_bytes_max);
            partial.text()?;
            partial.text()?;
            let length = partial.taken();
            let vector_bytes = self.end - self.auth.unwrap_or_default() + length;
            if self.kept.is_none() && (vector_bytes > field_bytes_max || self.count == limits::PEER_IDENTITIES_MAX) {
                self.kept = Some(bytes.split_to(self.end).freeze());
            }
            match self.kept {
                Some(_) => bytes.advance(length),
                None => self.end += length,
            }
            self.count += 1;
            self.left -= 1;
        }
        Ok(())
    }
}

/// Decoded identities of clients, by their bytes. Every request carries identities, and most of them are the same few.
#[derive(Debug, Default)]
struct Identities(BTreeMap<Box<[u8]>, AuthIds>);

/// How many vectors of identities are kept, and the longest that is kept, in bytes.
const KEPT_MAX: usize = 256;
const KEPT_BYTES_MAX: usize = 256;

impl Identities {
    /// Decodes a vector, or takes it from those that are kept. `vector` ends with a complete identity.
    fn of(&mut self, vector: &[u8]) -> AuthIds {
        if let Some(known) = self.0.get(vector) {
            return known.clone();
        }
        let ids = decode_ids(vector);
        if vector.len() <= KEPT_BYTES_MAX {
            if self.0.len() >= KEPT_MAX {
                self.0.clear();
            }
            self.0.insert(vector.into(), ids.clone());
        }
        ids
    }
}

/// Decodes a vector of identities. Its count may be higher than the number of identities in it, because the last may
/// have been dropped.
fn decode_ids(vector: &[u8]) -> AuthIds {
    let mut partial = Partial::new(vector, vector.len());
    let mut ids = Vec::new();
    for _ in 0..partial.i32().map_or(0, |count| count.max(0)) {
        let (Ok(scheme), Ok(id)) = (partial.text(), partial.text()) else { break };
        ids.push(Id::new(&decode_utf8(scheme), &decode_utf8(id)));
    }
    ids.into()
}

/// The first packet in `bytes`, and its size; see [`PacketStream::next`].
pub fn cut(bytes: &[u8], field_bytes_max: usize) -> Result<Option<(Packet, usize)>, Malformed> {
    let mut stream = PacketStream::default();
    stream.push(bytes);
    let packet = stream.next(field_bytes_max)?;
    Ok(packet.map(|packet| (packet, bytes.len() - stream.len())))
}

#[cfg(test)]
mod tests {
    use super::*;

    const MAX: usize = 1 << 16;

    fn request(id: &str, data: &'static [u8]) -> Packet {
        let auth: AuthIds = [Id::new("ip", id)].into();
        Packet { auth: Some(auth), ..Packet::with(PacketKind::Request, Zxid::NONE, Bytes::from_static(data)) }
    }

    #[test]
    fn packets_come_out_as_they_went_in_however_they_are_split() {
        let packets = [
            request("::1", b"one"),
            Packet::bare(PacketKind::Ack, Zxid(7)),
            request("::1", b""),
            request("10.0.0.1", b"three"),
            Packet::with(PacketKind::Proposal, Zxid(8), Bytes::from(vec![3; 5000])),
        ];
        let mut bytes = Vec::new();
        packets.iter().for_each(|packet| packet.encode(&mut bytes));
        for step in [1, 3, 64, bytes.len()] {
            let mut stream = PacketStream::default();
            let mut found = Vec::new();
            for piece in bytes.chunks(step) {
                stream.push(piece);
                while let Some(packet) = stream.next(MAX).unwrap() {
                    found.push(packet);
                }
            }
            assert_eq!(found, packets, "{step} bytes at a time");
            assert!(stream.is_empty());
        }
    }

    #[test]
    fn what_follows_the_packets_can_be_taken_as_it_is() {
        let mut stream = PacketStream::default();
        stream.push(&Packet::bare(PacketKind::Snap, Zxid(7)).to_bytes());
        stream.push(b"raw bytes");
        assert_eq!(stream.next(MAX).unwrap().unwrap().kind, PacketKind::Snap);
        assert_eq!(stream.take_rest(), "raw bytes");
        assert!(stream.is_empty());
    }

    /// Identities that arrive byte by byte are not read from the start again.
    #[test]
    fn a_packet_that_comes_in_drops_is_read_once() {
        let auth: AuthIds = vec![Id::new("ip", "::1"); 200].into();
        let packet =
            Packet { auth: Some(auth), ..Packet::with(PacketKind::Request, Zxid::NONE, Bytes::from_static(b"x")) };
        let bytes = packet.to_bytes();
        let mut stream = PacketStream::default();
        let mut read = 0;
        for (at, byte) in bytes.iter().enumerate() {
            stream.push(&[*byte]);
            match stream.next(MAX).unwrap() {
                Some(found) => assert_eq!((found, at + 1), (packet.clone(), bytes.len())),
                None => {
                    let end = stream.front.as_ref().map_or(0, |front| front.end);
                    assert!(end >= read && at < end.max(21) + 13, "{at} bytes came, {end} are done with");
                    read = end;
                }
            }
        }
    }

    /// Some versions of ZooKeeper pass on all identities of a client, however many. Their links must not end for that.
    #[test]
    fn identities_beyond_the_limits_go_by() {
        let few: Vec<Id> = (0..limits::PEER_IDENTITIES_MAX).map(|id| Id::new("ip", &id.to_string())).collect();
        let many: Vec<Id> = few.iter().cloned().chain((0..5000).map(|id| Id::new("x", &id.to_string()))).collect();
        let long: Vec<Id> = (0..5).map(|id| Id::new("digest", &format!("{id}{}", "x".repeat(MAX / 3)))).collect();
        let next = Packet::bare(PacketKind::Ack, Zxid(7));
        for (sent, received) in [(&many, &few[..]), (&long, &long[..2])] {
            let packet = Packet { auth: Some(sent[..].into()), ..request("", b"data") };
            for step in [7, 1000, usize::MAX] {
                let mut stream = PacketStream::default();
                let mut found = Vec::new();
                for piece in [packet.to_bytes(), next.to_bytes()].concat().chunks(step) {
                    stream.push(piece);
                    while let Some(packet) = stream.next(MAX).unwrap() {
                        found.push(packet);
                    }
                }
                assert_eq!(found, [Packet { auth: Some(received.into()), ..packet.clone() }, next.clone()]);
                assert!(stream.is_empty());
            }
        }
    }

    #[test]
    fn the_same_identities_are_in_memory_once_and_a_hostile_peer_cannot_fill_it() {
        let mut identities = Identities::default();
        let vector = |id: usize| request(&id.to_string(), b"").to_bytes().slice(16..);
        let [one, again] = [1, 1].map(|id| identities.of(&vector(id)));
        assert!(std::sync::Arc::ptr_eq(&one, &again));
        for id in 0..3 * KEPT_MAX {
            assert_eq!(*identities.of(&vector(id)), [Id::new("ip", &id.to_string())]);
            assert!(identities.0.len() <= KEPT_MAX);
        }
        let long = request(&"x".repeat(KEPT_BYTES_MAX), b"").to_bytes().slice(16..);
        let before = identities.0.len();
        assert_eq!(identities.of(&long).len(), 1);
        assert_eq!(identities.0.len(), before);
    }
}
