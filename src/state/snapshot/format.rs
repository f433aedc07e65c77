//! The layout of a snapshot file: a header, then chunks of ACLs, sessions and znodes, then a trailer chunk. All numbers
//! are little-endian.

use zerocopy::little_endian::{I32, I64, U32, U64};
use zerocopy::{FromBytes, FromZeros, Immutable, IntoBytes, KnownLayout, Unaligned};

pub(super) const MAGIC: [u8; 8] = *b"rksnapsh";
/// Changes with the layout; a reader refuses formats that it does not know. Format 1 had no `floor` and no `journal`.
pub(super) const FORMAT: u32 = 2;

/// A chunk is closed when its payload has reached this size. One large znode may make it much longer.
pub(super) const CHUNK_BYTES: usize = 256 << 10;

/// The header of the file.
#[derive(FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned, Clone, Copy, Debug)]
#[repr(C)]
pub(super) struct FileHeader {
    pub magic: [u8; 8],
    pub format: U32,
    pub reserved: U32,
    pub zxid: I64,
    /// When the snapshot was begun.
    pub wall_ms: I64,
    pub digest: I64,
    /// The highest session id that this server has issued, including closed sessions. 0 if there is none.
    pub max_session: I64,
    pub session_count: U64,
    pub acl_count: U64,
    /// The number of the first segment that may be replayed on this snapshot. Lower numbers date from before the
    /// server's data was replaced, for example by a leader's snapshot.
    pub floor: U64,
    /// The id of the journal that continues this snapshot. 0 accepts any journal.
    pub journal: U64,
    /// The epoch of the leader that this state is synchronized with. 0 if it is unknown.
    pub epoch: U32,
    /// The checksum of all fields before it.
    pub crc: U32,
}

#[derive(FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned, Clone, Copy, Debug)]
#[repr(C)]
pub(super) struct ChunkHeader {
    pub kind: U32,
    /// Chunks are numbered from 0, without gaps.
    pub number: U32,
    pub item_count: U32,
    pub payload_bytes: U32,
    pub payload_crc: U32,
    /// The checksum of all fields before it. It continues the checksum of the file header, so a chunk of another
    /// snapshot is refused.
    pub crc: U32,
}

pub(super) const KIND_ACLS: u32 = 1;
pub(super) const KIND_SESSIONS: u32 = 2;
pub(super) const KIND_NODES: u32 = 3;
pub(super) const KIND_TRAILER: u32 = 4;

/// Followed by `entry_count` of [`AclEntry`].
#[derive(FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned, Clone, Copy, Debug)]
#[repr(C)]
pub(super) struct AclHeader {
    pub id: U32,
    pub entry_count: U32,
}

/// Followed by scheme and id, in UTF-8.
#[derive(FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned, Clone, Copy, Debug)]
#[repr(C)]
pub(super) struct AclEntry {
    pub perms: I32,
    pub scheme_bytes: U32,
    pub id_bytes: U32,
}

#[derive(FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned, Clone, Copy, Debug)]
#[repr(C)]
pub(super) struct SessionRecord {
    pub id: I64,
    pub timeout_ms: I32,
}

/// Followed by path and data.
#[derive(FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned, Clone, Copy, Debug)]
#[repr(C)]
pub(super) struct NodeHeader {
    pub czxid: I64,
    pub mzxid: I64,
    pub pzxid: I64,
    pub ctime: I64,
    pub mtime: I64,
    pub owner: I64,
    pub version: I32,
    /// The stored cversion: a counter of creations, not the value in a `Stat`.
    pub cversion: I32,
    pub aversion: I32,
    pub acl: U32,
    pub path_bytes: U32,
    /// [`NO_DATA`] if the data is null.
    pub data_bytes: U32,
}

pub(super) const NO_DATA: u32 = u32::MAX;

#[derive(FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned, Clone, Copy, Debug)]
#[repr(C)]
pub(super) struct Trailer {
    pub node_count: U64,
    pub data_bytes: U64,
    /// Bytes of the file before the trailer's chunk.
    pub file_bytes: U64,
}

// Snapshots on disk depend on these sizes.
const _: () = assert!(size_of::<FileHeader>() == 88);
const _: () = assert!(FORMAT_1_HEADER_BYTES + 2 * size_of::<U64>() == size_of::<FileHeader>());
const _: () = assert!(size_of::<ChunkHeader>() == 24);
const _: () = assert!(size_of::<NodeHeader>() == 72);

/// The size of the header in format 1, which had no `floor` and no `journal`.
pub(super) const FORMAT_1_HEADER_BYTES: usize = 72;

/// Format 2 inserted its fields between the first `COMMON_BYTES` and the last `TAIL_BYTES` of a format 1 header.
const COMMON_BYTES: usize = FORMAT_1_HEADER_BYTES - TAIL_BYTES;
const TAIL_BYTES: usize = 8;

impl FileHeader {
    pub(super) fn compute_crc(&self) -> u32 {
        crc32c::crc32c(&self.as_bytes()[..size_of::<FileHeader>() - 4])
    }

    /// Reads a header of format 1. Returns it, and whether its checksum is right.
    pub(super) fn from_format_1(bytes: &[u8; FORMAT_1_HEADER_BYTES]) -> (FileHeader, bool) {
        let mut header = FileHeader::new_zeroed();
        let all = header.as_mut_bytes();
        all[..COMMON_BYTES].copy_from_slice(&bytes[..COMMON_BYTES]);
        let end = all.len();
        all[end - TAIL_BYTES..].copy_from_slice(&bytes[COMMON_BYTES..]);
        let is_intact = crc32c::crc32c(&bytes[..FORMAT_1_HEADER_BYTES - 4]) == header.crc.get();
        (header, is_intact)
    }
}

impl ChunkHeader {
    pub(super) fn compute_crc(&self, file_crc: u32) -> u32 {
        crc32c::crc32c_append(file_crc, &self.as_bytes()[..size_of::<ChunkHeader>() - 4])
    }
}
