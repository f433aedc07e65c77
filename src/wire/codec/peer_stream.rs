//! Reads packets from the bytes of a link between members. A packet's data shares the memory of the received bytes.
//!
//! A packet is ZooKeeper's `QuorumPacket`: type, zxid, data, and a vector of *identities* (the scheme and id of each
//! login of the client whose request is forwarded). It has no length prefix, so only parsing it shows where it ends.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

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
    /// The progress on the first packet, if its data has arrived but some of its identities have not.
    front: Option<Front>,
    /// A cache of decoded identities.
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

    /// Takes all remaining bytes. Used when the packets are followed by other data, such as a snapshot.
    pub fn take_rest(&mut self) -> Bytes {
        self.bytes.split().freeze()
    }

    /// The next packet; `None` while it is incomplete.
    ///
    /// `field_bytes_max` (jute.maxbuffer and its extra size) bounds the data. It also bounds the sum of the client's
    /// identities, and [`limits::PEER_IDENTITIES_MAX`] bounds their number. Identities beyond these limits are dropped:
    /// the client may lose permissions, but the link between the members stays open. An unknown type is not an error: see
    /// [`PacketKind::Unknown`].
    #[inline(always)]
    pub fn next(&mut self, field_bytes_max: usize) -> Result<Option<Packet>, Malformed> {
        if self.front.is_some() {
            return self.continue_front(field_bytes_max);
        }
        let mut front = match Front::find(&self.bytes, field_bytes_max) {
            Ok(front) => front,
            Err(lack) => return lack.to_be_awaited(),
        };
        let auth = match front.auth {
            None => None,
            Some(start) => {
                // Fast path: the packet has the same identities as the last one that was looked up.
                let Some((ids, length)) = self.identities.known_at(&self.bytes[start..], field_bytes_max) else {
                    self.front = Some(front);
                    return self.continue_front(field_bytes_max);
                };
                front.end = start + length;
                Some(ids)
            }
        };
        Ok(Some(Packet { kind: front.kind, zxid: front.zxid, data: self.take(front.end, front.data), auth }))
    }

    /// Reads the identities of the first packet as far as they have come.
    #[inline(never)]
    fn continue_front(&mut self, field_bytes_max: usize) -> Result<Option<Packet>, Malformed> {
        let Some(mut front) = self.front.take() else { return Ok(None) };
        if let Err(lack) = front.read_identities(&mut self.bytes, field_bytes_max) {
            self.front = Some(front);
            return lack.to_be_awaited();
        }
        let Front { kind, zxid, data, auth, end, accepted, .. } = front;
        let whole = accepted.as_deref().unwrap_or(&self.bytes[..]);
        let auth = auth.map(|start| self.identities.of(&whole[start..end]));
        let data = match accepted {
            Some(accepted) => data.map(|range| accepted.slice(range)),
            None => self.take(end, data),
        };
        Ok(Some(Packet { kind, zxid, data, auth }))
    }

    /// Removes a packet of `length` bytes, and returns its data.
    #[inline(always)]
    fn take(&mut self, length: usize, data: Option<Range<usize>>) -> Option<Bytes> {
        let Some(range) = data else {
            self.bytes.advance(length);
            return None;
        };
        let mut packet = self.bytes.split_to(length).freeze();
        packet.truncate(range.end);
        packet.advance(range.start);
        Some(packet)
    }

    /// Takes the next packets for as long as they are of this kind and have neither data nor identities, and gives
    /// their zxids to `sink`. A batch of writes brings such a series of ACKs, and one of COMMITs.
    #[inline]
    pub fn take_run(&mut self, kind: PacketKind, mut sink: impl FnMut(Zxid)) {
        if self.front.is_some() {
            return;
        }
        let mut length = 0;
        for record in self.bytes.as_chunks::<{ Packet::BARE_BYTES }>().0 {
            let zxid = Zxid(i64::from_be_bytes(*record[4..].first_chunk().expect("a record has a zxid")));
            if *record != Packet::bare_record(kind, zxid) {
                break;
            }
            sink(zxid);
            length += Packet::BARE_BYTES;
        }
        self.bytes.advance(length);
    }
}

/// A packet whose identities are still incomplete. It remembers how far they have been read. Otherwise a packet that
/// arrives byte by byte would be read from the start for each byte.
#[derive(Debug)]
struct Front {
    kind: PacketKind,
    zxid: Zxid,
    /// The position of the data in the packet. `None` if the data is null.
    data: Option<Range<usize>>,
    /// The offset of the vector of identities, which begins with its count; `None` if the vector is null.
    auth: Option<usize>,
    /// The offset after the last byte that has been read.
    end: usize,
    /// How many identities have been read, and how many follow.
    count: usize,
    left: i32,
    /// `None` until the identities exceed a limit. Then the accepted part of the packet moves here, out of the stream's
    /// buffer, so that the remaining identities can be discarded as they arrive.
    accepted: Option<Bytes>,
}

impl Front {
    /// Reads everything before the identities. The cost does not depend on the length of the data.
    #[inline(always)]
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
        Ok(Front { kind, zxid, data, auth, end: partial.taken(), count: 0, left, accepted: None })
    }

    fn read_identities(&mut self, bytes: &mut BytesMut, field_bytes_max: usize) -> Result<(), Lack> {
        while self.left > 0 {
            // Once a limit is exceeded, the packet has been split off into `accepted`, and the buffer starts at the next
            // identity to discard.
            let at = if self.accepted.is_some() { 0 } else { self.end };
            let mut partial = Partial::new(&bytes[at..], field_bytes_max);
            partial.text()?;
            partial.text()?;
            let length = partial.taken();
            let vector_bytes = self.end - self.auth.unwrap_or_default() + length;
            if self.accepted.is_none() && (vector_bytes > field_bytes_max || self.count == limits::PEER_IDENTITIES_MAX)
            {
                self.accepted = Some(bytes.split_to(self.end).freeze());
            }
            match self.accepted {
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
struct Identities {
    cache: BTreeMap<Arc<[u8]>, AuthIds>,
    /// The cached vector that was used last. A client's pipelined requests follow each other.
    last: Option<(Arc<[u8]>, AuthIds)>,
}

/// How many vectors of identities are cached, and the longest that is cached, in bytes.
const CACHED_MAX: usize = 256;
const CACHED_BYTES_MAX: usize = 256;

impl Identities {
    /// The identities and the length of the vector that `bytes` begin with, if it is the same as the last one.
    #[inline(always)]
    fn known_at(&self, bytes: &[u8], bytes_max: usize) -> Option<(AuthIds, usize)> {
        let (vector, ids) = self.last.as_ref()?;
        (vector.len() <= bytes_max && bytes.starts_with(vector)).then(|| (ids.clone(), vector.len()))
    }

    /// Decodes a vector, or takes it from those that are cached. `vector` ends with a complete identity.
    fn of(&mut self, vector: &[u8]) -> AuthIds {
        if let Some((known, ids)) = self.cache.get_key_value(vector) {
            return self.last.insert((known.clone(), ids.clone())).1.clone();
        }
        let ids = decode_ids(vector);
        // Cache only a vector that has as many identities as its count says. `known_at` takes a cached vector's length
        // as the end of the packet, which would be wrong if identities had been dropped.
        let is_whole = vector.starts_with(&(ids.len() as i32).to_be_bytes());
        if is_whole && vector.len() <= CACHED_BYTES_MAX {
            if self.cache.len() >= CACHED_MAX {
                self.cache.clear();
            }
            self.cache.insert(vector.into(), ids.clone());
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

    /// The packets in `bytes`, which arrive `step` at a time.
    fn read_in_pieces(bytes: &[u8], step: usize) -> Vec<Packet> {
        let (mut stream, mut found) = (PacketStream::default(), Vec::new());
        for piece in bytes.chunks(step) {
            stream.push(piece);
            found.extend(std::iter::from_fn(|| stream.next(MAX).unwrap()));
        }
        assert!(stream.is_empty());
        found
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
            assert_eq!(read_in_pieces(&bytes, step), packets, "{step} bytes at a time");
        }
    }

    #[test]
    fn a_run_ends_before_any_other_packet_and_before_an_incomplete_one() {
        let ack = |zxid| Packet::bare(PacketKind::Ack, Zxid(zxid));
        let with_identities = Packet { auth: Some([].into()), ..ack(3) };
        let with_data = Packet::with(PacketKind::Ack, Zxid(3), Bytes::new());
        for other in [Packet::bare(PacketKind::Commit, Zxid(3)), with_data, with_identities] {
            let (mut stream, mut zxids) = (PacketStream::default(), Vec::new());
            [ack(1), ack(-2), other.clone(), ack(4)].iter().for_each(|packet| stream.push(&packet.to_bytes()));
            stream.push(&ack(5).to_bytes()[..19]);
            stream.take_run(PacketKind::Ack, |zxid| zxids.push(zxid.0));
            assert_eq!((&zxids[..], stream.next(MAX)), (&[1, -2][..], Ok(Some(other))));
            stream.take_run(PacketKind::Ack, |zxid| zxids.push(zxid.0));
            assert_eq!((&zxids[..], stream.len()), (&[1, -2, 4][..], 19));
        }
    }

    /// With a low limit, even a short vector loses identities.
    #[test]
    fn the_same_identities_again_give_the_same_packet() {
        let ids: AuthIds = ["::1", "::2", "::3"].map(|ip| Id::new("ip", ip)).into();
        let packet = Packet { auth: Some(ids.clone()), ..request("", b"data") };
        let mut stream = PacketStream::default();
        for (limit, count) in [[(MAX, 3); 4], [(20, 1); 4], [(MAX, 3); 4]].concat() {
            stream.push(&packet.to_bytes());
            assert_eq!(stream.next(limit), Ok(Some(Packet { auth: Some(ids[..count].into()), ..packet.clone() })));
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
                let found = read_in_pieces(&[packet.to_bytes(), next.to_bytes()].concat(), step);
                assert_eq!(found, [Packet { auth: Some(received.into()), ..packet.clone() }, next.clone()]);
            }
        }
    }

    #[test]
    fn the_same_identities_are_in_memory_once_and_a_hostile_peer_cannot_fill_it() {
        let mut identities = Identities::default();
        let vector = |id: usize| request(&id.to_string(), b"").to_bytes().slice(16..);
        let [one, again] = [1, 1].map(|id| identities.of(&vector(id)));
        assert!(std::sync::Arc::ptr_eq(&one, &again));
        for id in 0..3 * CACHED_MAX {
            assert_eq!(*identities.of(&vector(id)), [Id::new("ip", &id.to_string())]);
            assert!(identities.cache.len() <= CACHED_MAX);
        }
        let long = request(&"x".repeat(CACHED_BYTES_MAX), b"").to_bytes().slice(16..);
        let before = identities.cache.len();
        assert_eq!(identities.of(&long).len(), 1);
        assert_eq!(identities.cache.len(), before);
    }
}
