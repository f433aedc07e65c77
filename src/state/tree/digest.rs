//! Maintains the tree digest that leader and followers compare (spec: disk formats 5). The digest is the sum of its
//! summands, one CRC per znode.

use std::collections::BTreeMap;

use crc32fast::Hasher;
use ringkeeper_wire::base::Zxid;
use zerocopy::big_endian::{I32, I64};
use zerocopy::{Immutable, IntoBytes, Unaligned};

use super::znode::{Meta, Znode};

/// The number of summands in one allocation. With chunks, growing never copies existing summands.
const CHUNK: u32 = 4096;

/// From this size of path plus data, a parent's partial checksum is cached.
const LARGE_ZNODE_BYTES: usize = 256;

/// The tree's digest, and each slot's summand, so that removing a znode subtracts its summand without hashing it again.
#[derive(Default)]
pub(super) struct Digests {
    sum: i64,
    /// The summand of each slot, in chunks. 0 for a free slot.
    summands: Vec<Box<[u32]>>,
    /// The checksum over path and data of large parents, by slot. Without it, a multi that creates thousands of
    /// children would hash the parent's data thousands of times.
    content_hashers: BTreeMap<u32, Hasher>,
    /// An empty hasher to clone. Creating a new hasher repeats the CPU feature detection.
    empty_hasher: Hasher,
    buffer: HashBuffer,
}

/// A reusable buffer for the path, data and stat of a small znode.
struct HashBuffer([u8; LARGE_ZNODE_BYTES + size_of::<HashedStat>()]);

impl Default for HashBuffer {
    fn default() -> HashBuffer {
        HashBuffer([0; _])
    }
}

impl Digests {
    pub(super) fn sum(&self) -> i64 {
        self.sum
    }

    /// The slot's summand in the digest. Always 0 in a shard's tree.
    #[inline]
    pub(super) fn summand(&self, slot: u32) -> u32 {
        self.summands.get((slot / CHUNK) as usize).map_or(0, |chunk| chunk[(slot % CHUNK) as usize])
    }

    /// Replaces the slot's summand, and updates the sum.
    #[inline(always)]
    pub(super) fn put(&mut self, slot: u32, summand: u32) {
        let (chunk, at) = ((slot / CHUNK) as usize, (slot % CHUNK) as usize);
        if self.summands.len() <= chunk {
            self.grow(chunk + 1);
        }
        let old = std::mem::replace(&mut self.summands[chunk][at], summand);
        self.sum = self.sum.wrapping_add(i64::from(summand) - i64::from(old));
    }

    #[cold]
    fn grow(&mut self, chunks: usize) {
        self.summands.resize_with(chunks, || vec![0; CHUNK as usize].into());
    }

    /// Recomputes the summand for a new znode, or a new version of a znode.
    #[inline(always)]
    pub(super) fn update_znode(&mut self, slot: u32, node: &Znode, pzxid: Zxid, cversion: i32) {
        if !self.content_hashers.is_empty() {
            self.content_hashers.remove(&slot);
        }
        let summand = summand_of(self.empty_hasher.clone(), &mut self.buffer, node, pzxid, cversion);
        self.put(slot, summand);
    }

    /// Recomputes the summand after only pzxid and cversion have changed.
    pub(super) fn update_stat(&mut self, slot: u32, node: &Znode, pzxid: Zxid, cversion: i32) {
        let summand = if node.content().len() < LARGE_ZNODE_BYTES || !is_in_digest(node) {
            summand_of(self.empty_hasher.clone(), &mut self.buffer, node, pzxid, cversion)
        } else {
            let mut hasher = self.content_hashers.entry(slot).or_insert_with(|| hash_content(node)).clone();
            hasher.update(tail(node, pzxid, cversion).as_bytes());
            hasher.finalize()
        };
        self.put(slot, summand);
    }

    /// Removes the summand of a deleted znode.
    pub(super) fn remove_znode(&mut self, slot: u32) {
        if !self.content_hashers.is_empty() {
            self.content_hashers.remove(&slot);
        }
        self.put(slot, 0);
    }

    /// Memory taken, in bytes.
    #[cfg(test)]
    pub(super) fn memory(&self) -> usize {
        self.summands.iter().map(|chunk| size_of_val(&**chunk)).sum()
    }
}

/// A znode's summand in the digest. Znodes below /zookeeper do not count. The root's path is hashed as "".
#[inline]
pub fn of(node: &Znode, pzxid: Zxid, cversion: i32) -> u32 {
    summand_of(Hasher::new(), &mut HashBuffer::default(), node, pzxid, cversion)
}

#[inline(always)]
fn summand_of(
    mut hasher: Hasher,
    HashBuffer(buffer): &mut HashBuffer,
    node: &Znode,
    pzxid: Zxid,
    cversion: i32,
) -> u32 {
    if !is_in_digest(node) {
        return 0;
    }
    let (content, tail) = (hashed_content(node), tail(node, pzxid, cversion));
    if content.len() < LARGE_ZNODE_BYTES {
        // Copying the bytes together is cheaper than a second call of `update`.
        buffer[..content.len()].copy_from_slice(content);
        buffer[content.len()..][..size_of::<HashedStat>()].copy_from_slice(tail.as_bytes());
        hasher.update(&buffer[..content.len() + size_of::<HashedStat>()]);
    } else {
        hasher.update(content);
        hasher.update(tail.as_bytes());
    }
    hasher.finalize()
}

fn is_in_digest(node: &Znode) -> bool {
    !node.path_bytes().starts_with(b"/zookeeper/")
}

#[inline]
fn hashed_content(node: &Znode) -> &[u8] {
    if node.path_bytes() == b"/" { &node.content()[1..] } else { node.content() }
}

/// The checksum over path and data.
fn hash_content(node: &Znode) -> Hasher {
    let mut hasher = Hasher::new();
    hasher.update(hashed_content(node));
    hasher
}

#[inline]
fn tail(node: &Znode, pzxid: Zxid, cversion: i32) -> HashedStat {
    let Meta { czxid, mzxid, ctime, mtime, owner, version, aversion, .. } = node.meta();
    HashedStat {
        czxid: czxid.0.into(),
        mzxid: mzxid.0.into(),
        pzxid: pzxid.0.into(),
        ctime: ctime.0.into(),
        mtime: mtime.0.into(),
        version: version.into(),
        cversion: cversion.into(),
        aversion: aversion.into(),
        owner: owner.into(),
    }
}

/// The stat as it is hashed, after path and data.
#[derive(IntoBytes, Immutable, Unaligned)]
#[repr(C)]
struct HashedStat {
    czxid: I64,
    mzxid: I64,
    pzxid: I64,
    ctime: I64,
    mtime: I64,
    version: I32,
    cversion: I32,
    aversion: I32,
    owner: I64,
}

const _: () = assert!(size_of::<HashedStat>() == 60);
