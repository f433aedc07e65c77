//! The in-memory form of a znode. Each version is one immutable allocation, which the trees of all cores share.

use ringkeeper_wire::base::{HashSecret, SessionId, WallMs, Zxid};
use triomphe::ThinArc;

/// An interned ACL list. 0 is `world:anyone` with every permission and is never in the table.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct AclId(pub u32);

impl AclId {
    pub const OPEN: AclId = AclId(0);
}

/// The fields that change only with a new version of the znode. Children, pzxid and cversion are kept by the index:
/// they change without a new version.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Meta {
    pub czxid: Zxid,
    pub mzxid: Zxid,
    pub ctime: WallMs,
    pub mtime: WallMs,
    /// As stored: session id, 0, or the encodings of container and TTL (parity ZN-12, ZN-13).
    pub owner: i64,
    pub version: i32,
    pub aversion: i32,
    pub acl: AclId,
}

/// The fields that every znode has. The bytes after this header are, in order:
///
/// 1. The owner, only with the flag [`HAS_OWNER`].
/// 2. The [`Modified`] fields, only with the flag [`IS_MODIFIED`].
/// 3. The path, and then the data.
///
/// So a persistent znode that was never changed saves 32 bytes.
#[derive(Clone, Copy)]
struct ZnodeHeader {
    czxid: Zxid,
    ctime: WallMs,
    acl: AclId,
    /// The path's length, combined with the flags [`NO_DATA`], [`HAS_OWNER`] and [`IS_MODIFIED`].
    path_len_and_flags: u32,
}

const _: () = assert!(size_of::<ZnodeHeader>() == 24);

/// There is no data at all, which is not the same as empty data.
const NO_DATA: u32 = 1 << 29;
/// The owner is not 0.
const HAS_OWNER: u32 = 1 << 30;
/// mzxid, mtime, version or aversion differs from its value at creation.
const IS_MODIFIED: u32 = 1 << 31;
/// The mask for the length, below the flags.
const PATH_LENGTH_MASK: u32 = NO_DATA - 1;

/// The longest path there can be. No request is as long; code that reads paths from a file must check it.
pub const PATH_BYTES_MAX: usize = PATH_LENGTH_MASK as usize;

/// The fields of [`Meta`] that setData and setACL change.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Modified {
    mzxid: Zxid,
    mtime: WallMs,
    version: i32,
    aversion: i32,
}

const OWNER_BYTES: usize = size_of::<i64>();
const MODIFIED_BYTES: usize = 24;

/// Up to this total size, a new znode's fields, path and data are joined in a buffer on the stack.
const STACK_BUFFER_BYTES: usize = 256;

impl Modified {
    fn of_a_creation(czxid: Zxid, ctime: WallMs) -> Modified {
        Modified { mzxid: czxid, mtime: ctime, version: 0, aversion: 0 }
    }

    fn to_bytes(self) -> [u8; MODIFIED_BYTES] {
        let mut bytes = [0; MODIFIED_BYTES];
        bytes[..8].copy_from_slice(&self.mzxid.0.to_ne_bytes());
        bytes[8..16].copy_from_slice(&self.mtime.0.to_ne_bytes());
        bytes[16..20].copy_from_slice(&self.version.to_ne_bytes());
        bytes[20..].copy_from_slice(&self.aversion.to_ne_bytes());
        bytes
    }

    #[inline]
    fn of_bytes(bytes: &[u8; MODIFIED_BYTES]) -> Modified {
        let eight = |at: usize| i64::from_ne_bytes(*bytes[at..].first_chunk().expect("eight bytes"));
        let four = |at: usize| i32::from_ne_bytes(*bytes[at..].first_chunk().expect("four bytes"));
        Modified { mzxid: Zxid(eight(0)), mtime: WallMs(eight(8)), version: four(16), aversion: four(20) }
    }
}

/// A handle on the payload: cheap to clone (one atomic increment), free to borrow.
#[derive(Clone)]
pub struct Znode(ThinArc<ZnodeHeader, u8>);

/// The meaning of the stored owner (spec: disk formats 7).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ZnodeKind {
    Persistent,
    Ephemeral(SessionId),
    Container,
    /// Milliseconds.
    Ttl(i64),
}

/// The settings of a tree. Two system properties decide how stored owners are read (parity ZN-13, ZN-15).
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct TreeRules {
    /// `zookeeper.extendedTypesEnabled`: TTL nodes exist.
    pub extended_types: bool,
    /// `zookeeper.emulate353TTLNodes`: any negative owner but the container's is a TTL.
    pub emulate_353: bool,
    /// The key for hashing paths and ACLs, so that clients cannot cause collisions.
    pub secret: HashSecret,
}

/// The stored owner of a container.
pub const CONTAINER_OWNER: i64 = i64::MIN;
/// The top 24 bits of a TTL znode's owner. The low `TTL_BITS` hold the TTL.
const TTL_TAG: i64 = 0xff_0000;
const TTL_BITS: u32 = 40;
const LEGACY_TTL_MASK: i64 = 0x0fff_ffff_ffff_ffff;

/// The longest TTL, in milliseconds (parity ZN-48).
pub(crate) const TTL_MAX_MS: i64 = (1 << TTL_BITS) - 1;

/// The stored owner of a TTL node.
pub fn ttl_owner(ttl_ms: i64) -> i64 {
    TTL_TAG << TTL_BITS | (ttl_ms & TTL_MAX_MS)
}

/// Whether `owner` has the encoding of [`ttl_owner`], even if TTL znodes are disabled.
pub fn looks_like_ttl(owner: i64) -> bool {
    (owner >> TTL_BITS) & 0xff_ffff == TTL_TAG
}

impl TreeRules {
    /// The kind of a znode with this stored owner. ZK: EphemeralType.get.
    pub fn kind(self, owner: i64) -> ZnodeKind {
        match owner {
            0 => ZnodeKind::Persistent,
            CONTAINER_OWNER => ZnodeKind::Container,
            _ if self.extended_types && looks_like_ttl(owner) => ZnodeKind::Ttl(owner & TTL_MAX_MS),
            _ if self.extended_types && self.emulate_353 && owner < 0 => ZnodeKind::Ttl(owner & LEGACY_TTL_MASK),
            _ => ZnodeKind::Ephemeral(SessionId(owner)),
        }
    }
}

impl Znode {
    /// Allocates a znode. The root's path may be "" or "/", and is stored as "/".
    ///
    /// # Panics
    /// On a path of 512 MiB or more, which no frame can carry.
    pub fn new(meta: &Meta, path: &str, data: Option<&[u8]>) -> Znode {
        let path = if path.is_empty() { "/" } else { path };
        Znode::build(meta, path.len(), data.is_none(), [path.as_bytes(), data.unwrap_or_default()])
    }

    /// As [`Znode::new`], where `content` is the path followed by the data. `no_data` makes the data null.
    ///
    /// # Panics
    /// If `content` does not start with `path`, or on a path of 512 MiB or more.
    pub(crate) fn of_content(meta: &Meta, path: &str, no_data: bool, content: &[u8]) -> Znode {
        assert!(content.starts_with(path.as_bytes()), "another path in front of the data");
        if path.is_empty() {
            return Znode::new(meta, path, (!no_data).then_some(content));
        }
        Znode::build(meta, path.len(), no_data, [content, &[]])
    }

    /// The two slices of `content`, concatenated, are the path followed by the data. `path_bytes` is the path's length.
    #[inline(always)]
    fn build(meta: &Meta, path_bytes: usize, no_data: bool, content: [&[u8]; 2]) -> Znode {
        assert!(path_bytes <= PATH_LENGTH_MASK as usize, "path of {path_bytes} bytes");
        let modified =
            Modified { mzxid: meta.mzxid, mtime: meta.mtime, version: meta.version, aversion: meta.aversion };
        let owned = meta.owner != 0;
        let changed = modified != Modified::of_a_creation(meta.czxid, meta.ctime);
        let flag = |set: bool, flag: u32| if set { flag } else { 0 };
        let flags = flag(no_data, NO_DATA) | flag(owned, HAS_OWNER) | flag(changed, IS_MODIFIED);
        let header = ZnodeHeader {
            czxid: meta.czxid,
            ctime: meta.ctime,
            acl: meta.acl,
            path_len_and_flags: path_bytes as u32 | flags,
        };
        // Without optional fields, and with path and data already in one slice, nothing needs to be joined.
        if let ([whole, []], false, false) = (content, owned, changed) {
            return Znode(ThinArc::from_header_and_slice(header, whole));
        }
        let owner_bytes = usize::from(owned) * OWNER_BYTES;
        let extra_bytes = owner_bytes + usize::from(changed) * MODIFIED_BYTES;
        let bytes = extra_bytes + content[0].len() + content[1].len();
        // Safe code can only copy into a new allocation from one slice, so the parts are joined first.
        let (mut small, mut large) = ([0; STACK_BUFFER_BYTES], Vec::new());
        let joined = small.get_mut(..bytes).unwrap_or_else(|| {
            large = vec![0; bytes];
            &mut large
        });
        let (extra, rest) = joined.split_at_mut(extra_bytes);
        if owned {
            extra[..OWNER_BYTES].copy_from_slice(&meta.owner.to_ne_bytes());
        }
        if changed {
            extra[owner_bytes..][..MODIFIED_BYTES].copy_from_slice(&modified.to_bytes());
        }
        let (first, second) = rest.split_at_mut(content[0].len());
        first.copy_from_slice(content[0]);
        second.copy_from_slice(content[1]);
        Znode(ThinArc::from_header_and_slice(header, joined))
    }

    /// The same path and data under another `meta`.
    #[must_use]
    pub(crate) fn with_meta(&self, meta: &Meta) -> Znode {
        Znode::build(meta, self.path_len(), self.has_no_data(), [self.content(), &[]])
    }

    /// The same path with other data and `meta`.
    #[must_use]
    #[inline(always)]
    pub(crate) fn with_data(&self, meta: &Meta, data: Option<&[u8]>) -> Znode {
        Znode::build(meta, self.path_len(), data.is_none(), [self.path_bytes(), data.unwrap_or_default()])
    }

    /// Equal for two handles on the same payload.
    #[inline]
    pub(super) fn address(&self) -> usize {
        self.0.heap_ptr().addr()
    }

    /// Reads a byte of each cache line of a small znode, so that all of them come from memory together.
    #[inline]
    pub(super) fn prefetch(&self) {
        let bytes = &self.0.slice;
        let last = bytes.len() - 1; // There is always a path.
        std::hint::black_box(bytes[last.min(32)] | bytes[last.min(96)] | bytes[last.min(160)]);
    }

    #[inline]
    fn header(&self) -> &ZnodeHeader {
        &self.0.header.header
    }

    #[inline]
    fn has_flag(&self, flag: u32) -> bool {
        self.header().path_len_and_flags & flag != 0
    }

    #[inline]
    fn path_len(&self) -> usize {
        (self.header().path_len_and_flags & PATH_LENGTH_MASK) as usize
    }

    #[inline]
    fn has_no_data(&self) -> bool {
        self.has_flag(NO_DATA)
    }

    /// Bytes in front of the path.
    #[inline]
    fn optional_fields_len(&self) -> usize {
        // Every access to the path or the data needs this, so it is a table lookup. Dividing by `HAS_OWNER` leaves the
        // top two bits: 1 for `HAS_OWNER`, plus 2 for `IS_MODIFIED`.
        static BYTES: [usize; 4] = [0, OWNER_BYTES, MODIFIED_BYTES, OWNER_BYTES + MODIFIED_BYTES];
        BYTES[(self.header().path_len_and_flags / HAS_OWNER) as usize]
    }

    #[inline]
    fn modified(&self) -> Modified {
        if !self.has_flag(IS_MODIFIED) {
            return Modified::of_a_creation(self.czxid(), self.ctime());
        }
        let start = if self.has_flag(HAS_OWNER) { OWNER_BYTES } else { 0 };
        Modified::of_bytes(self.0.slice[start..].first_chunk().expect("the flag says that it is there"))
    }

    #[inline]
    pub fn path(&self) -> &str {
        text(self.path_bytes())
    }

    #[inline]
    pub fn path_bytes(&self) -> &[u8] {
        &self.content()[..self.path_len()]
    }

    /// Compares the end of the path first, because siblings differ there. For common lengths, two overlapping
    /// fixed-size comparisons are faster than calling `memcmp`.
    #[inline(always)]
    pub(super) fn has_path(&self, path: &[u8]) -> bool {
        if self.path_len() != path.len() {
            return false;
        }
        let own = &self.content()[..path.len()];
        match path.len() {
            8..16 => own.last_chunk::<8>() == path.last_chunk() && own.first_chunk::<8>() == path.first_chunk(),
            16..32 => own.last_chunk::<16>() == path.last_chunk() && own.first_chunk::<16>() == path.first_chunk(),
            32..=64 => own.last_chunk::<32>() == path.last_chunk() && own.first_chunk::<32>() == path.first_chunk(),
            _ => own == path,
        }
    }

    /// `None` is null data, which clients distinguish from empty data (parity ZN-18).
    #[inline(always)]
    pub fn data(&self) -> Option<&[u8]> {
        if self.has_no_data() { None } else { Some(&self.content()[self.path_len()..]) }
    }

    /// Bytes of data; 0 for null.
    #[inline]
    pub fn data_len(&self) -> usize {
        self.content().len() - self.path_len()
    }

    /// Whether path, data and optional fields together are shorter than `bytes`. Cheaper than computing the data's
    /// length.
    #[inline(always)]
    pub fn is_smaller_than(&self, bytes: usize) -> bool {
        self.0.slice.len() < bytes
    }

    /// Path and data in one piece, as they lie in memory.
    #[inline(always)]
    pub(super) fn content(&self) -> &[u8] {
        &self.0.slice[self.optional_fields_len()..]
    }

    #[inline]
    pub fn meta(&self) -> Meta {
        let ZnodeHeader { czxid, ctime, acl, .. } = *self.header();
        let Modified { mzxid, mtime, version, aversion } = self.modified();
        Meta { czxid, mzxid, ctime, mtime, owner: self.owner(), version, aversion, acl }
    }

    #[inline]
    pub fn czxid(&self) -> Zxid {
        self.header().czxid
    }

    pub fn mzxid(&self) -> Zxid {
        self.modified().mzxid
    }

    pub fn ctime(&self) -> WallMs {
        self.header().ctime
    }

    pub fn mtime(&self) -> WallMs {
        self.modified().mtime
    }

    /// The stored owner. Unlike `ephemeralOwner` in a stat, it also encodes containers and TTLs.
    #[inline]
    pub fn owner(&self) -> i64 {
        if !self.has_flag(HAS_OWNER) {
            return 0;
        }
        i64::from_ne_bytes(*self.0.slice.first_chunk().expect("the flag says that it is there"))
    }

    pub fn version(&self) -> i32 {
        self.modified().version
    }

    pub fn aversion(&self) -> i32 {
        self.modified().aversion
    }

    #[inline]
    pub fn acl_id(&self) -> AclId {
        self.header().acl
    }

    #[inline]
    pub fn kind(&self, rules: TreeRules) -> ZnodeKind {
        rules.kind(self.owner())
    }
}

/// Converts a path, or a part of it that was split at a slash, back to a string.
pub(super) fn text(bytes: &[u8]) -> &str {
    std::str::from_utf8(bytes).expect("paths are made from text")
}

impl std::fmt::Debug for Znode {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Znode")
            .field("path", &self.path())
            .field("data_bytes", &self.data().map(<[u8]>::len))
            .field("meta", &self.meta())
            .finish()
    }
}

/// Compares the content, not the address.
impl PartialEq for Znode {
    fn eq(&self, other: &Znode) -> bool {
        self.meta() == other.meta() && self.path_bytes() == other.path_bytes() && self.data() == other.data()
    }
}

impl Eq for Znode {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_that_differs_in_any_byte_is_another() {
        for length in 1..80 {
            let path = format!("/{}", "a".repeat(length));
            let node = Znode::new(&Meta { version: 1, ..Meta::default() }, &path, Some(b"a"));
            assert!(node.has_path(path.as_bytes()) && !node.has_path(format!("{path}a").as_bytes()));
            for at in 0..=length {
                let mut other = path.clone().into_bytes();
                other[at] = b'b';
                assert!(!node.has_path(&other), "{length} {at}");
            }
        }
    }

    #[test]
    fn null_and_empty_data_stay_apart() {
        let meta = Meta { version: 3, acl: AclId(7), ..Meta::default() };
        let null = Znode::new(&meta, "/a", None);
        let empty = Znode::new(&meta, "/a", Some(b""));
        assert_eq!((null.data(), empty.data()), (None, Some(&b""[..])));
        assert_ne!(null, empty);
        let later = null.with_meta(&Meta { aversion: 1, ..meta });
        assert_eq!((later.data(), later.path(), later.aversion(), later.version()), (None, "/a", 1, 3));
        assert_eq!(later.with_data(&meta, Some(b"xy")).data(), Some(&b"xy"[..]));
        assert_eq!(Znode::new(&meta, "", None).path(), "/");
        assert_eq!(Znode::of_content(&meta, "/a", true, b"/a"), null);
        assert_eq!(Znode::of_content(&meta, "/a", false, b"/axy").data(), Some(&b"xy"[..]));
        assert_eq!(Znode::of_content(&meta, "", false, b"xy"), Znode::new(&meta, "/", Some(b"xy")));
    }

    #[test]
    fn what_a_znode_does_not_have_takes_no_room() {
        let meta = Meta { czxid: Zxid(7), mzxid: Zxid(7), ctime: WallMs(9), mtime: WallMs(9), ..Meta::default() };
        let owned = Meta { owner: -5, ..meta };
        let changed = Meta { mzxid: Zxid(8), mtime: WallMs(-1), version: 2, aversion: -3, ..meta };
        let both = Meta { owner: i64::MIN, acl: AclId(4), ..changed };
        for (meta, extra) in [(meta, 0), (owned, 8), (changed, 24), (both, 32), (Meta { mtime: WallMs(8), ..meta }, 24)]
        {
            for node in [Znode::new(&meta, "/a", Some(b"xyz")), Znode::of_content(&meta, "/a", false, b"/axyz")] {
                assert_eq!((node.meta(), node.path(), node.data()), (meta, "/a", Some(&b"xyz"[..])));
                assert_eq!((node.content(), node.0.slice.len()), (&b"/axyz"[..], 5 + extra));
            }
        }
    }

    #[test]
    fn a_handle_is_one_word() {
        assert_eq!(size_of::<Option<Znode>>(), 8);
    }

    #[test]
    fn owners_are_read_as_the_rules_say() {
        let off = TreeRules::default();
        let on = TreeRules { extended_types: true, ..off };
        let old = TreeRules { emulate_353: true, ..on };
        let ttl = ttl_owner(1000);
        assert_eq!(ttl as u64, 0xff00_0000_0000_03e8);
        assert_eq!(off.kind(0), ZnodeKind::Persistent);
        assert_eq!(off.kind(i64::MIN), ZnodeKind::Container);
        assert_eq!(off.kind(ttl), ZnodeKind::Ephemeral(SessionId(ttl)));
        assert_eq!(on.kind(ttl), ZnodeKind::Ttl(1000));
        assert_eq!(old.kind(ttl), ZnodeKind::Ttl(1000));
        let legacy = i64::MIN | 5000;
        assert_eq!(on.kind(legacy), ZnodeKind::Ephemeral(SessionId(legacy)));
        assert_eq!(old.kind(legacy), ZnodeKind::Ttl(5000));
        assert_eq!(old.kind(77), ZnodeKind::Ephemeral(SessionId(77)));
    }
}
