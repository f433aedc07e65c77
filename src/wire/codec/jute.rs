//! Jute primitives (parity J-01..J-23): big-endian numbers, length-prefixed strings and buffers, vectors.

use std::borrow::Cow;

use zerocopy::big_endian::{I32, I64};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use crate::base::{Acl, Id, SessionId, Stat, WallMs, Zxid};

/// [`OPEN_ACL`](crate::base::OPEN_ACL) as a vector.
pub(super) const OPEN_ACL_BYTES: &[u8; 27] = b"\0\0\0\x01\0\0\0\x1f\0\0\0\x05world\0\0\0\x06anyone";

/// The bytes are not a valid record. The text names the rule that they break.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{0}")]
pub struct Malformed(pub &'static str);

impl Malformed {
    /// A required string is null.
    ///
    /// Callers distinguish this fault and the next two from all others, to match ZooKeeper on whether a bad write uses
    /// up a zxid. ZooKeeper notices a null string only after it has assigned the zxid.
    pub const NULL_STRING: Malformed = Malformed("null string");
    /// An ACL entry has a scheme but no id. Such a write also uses up a zxid.
    pub(crate) const NULL_ACL_ID: Malformed = Malformed("ACL entry without an id");
    /// The ACL list of a create in a multi is null. Such a multi is refused without a zxid.
    pub const NULL_ACL: Malformed = Malformed("null ACL in a multi");
}

/// Reads jute values from the front of a byte slice.
#[derive(Clone, Debug)]
pub struct Reader<'a> {
    rest: &'a [u8],
    field_bytes_max: usize,
}

impl<'a> Reader<'a> {
    /// A reader without a limit of its own: a field may be as long as the rest of the slice.
    #[inline]
    pub fn new(bytes: &'a [u8]) -> Reader<'a> {
        Reader::with_limit(bytes, usize::MAX)
    }

    /// As [`Reader::new`], but strings and buffers longer than `field_bytes_max` are malformed (parity J-11).
    #[inline]
    pub fn with_limit(bytes: &'a [u8], field_bytes_max: usize) -> Reader<'a> {
        Reader { rest: bytes, field_bytes_max }
    }

    /// The bytes that have not been read yet.
    #[inline]
    pub fn rest(&self) -> &'a [u8] {
        self.rest
    }

    pub fn is_empty(&self) -> bool {
        self.rest.is_empty()
    }

    /// Reads exactly `count` bytes.
    #[inline]
    pub fn take(&mut self, count: usize) -> Result<&'a [u8], Malformed> {
        let (head, tail) = self.rest.split_at_checked(count).ok_or(Malformed("record ends early"))?;
        self.rest = tail;
        Ok(head)
    }

    /// If `bytes` come next, steps over them and returns true.
    #[inline]
    fn skip(&mut self, bytes: &[u8]) -> bool {
        let tail = self.rest.strip_prefix(bytes);
        self.rest = tail.unwrap_or(self.rest);
        tail.is_some()
    }

    #[inline]
    fn array<const N: usize>(&mut self) -> Result<[u8; N], Malformed> {
        let (head, tail) = self.rest.split_first_chunk::<N>().ok_or(Malformed("record ends early"))?;
        self.rest = tail;
        Ok(*head)
    }

    /// Any byte but 0 is true (parity J-02).
    #[inline]
    pub fn bool(&mut self) -> Result<bool, Malformed> {
        Ok(self.array::<1>()?[0] != 0)
    }

    #[inline]
    pub fn i32(&mut self) -> Result<i32, Malformed> {
        Ok(i32::from_be_bytes(self.array()?))
    }

    #[inline]
    pub fn i64(&mut self) -> Result<i64, Malformed> {
        Ok(i64::from_be_bytes(self.array()?))
    }

    /// A buffer. `None` is null, which differs from an empty buffer (parity J-07).
    #[inline]
    pub fn buffer(&mut self) -> Result<Option<&'a [u8]>, Malformed> {
        match self.i32()? {
            -1 => Ok(None),
            length => {
                let length = usize::try_from(length).map_err(|_| Malformed("negative length"))?;
                if length > self.field_bytes_max {
                    return Err(Malformed("field longer than jute.maxbuffer allows"));
                }
                self.take(length).map(Some)
            }
        }
    }

    /// A string. Malformed UTF-8 becomes U+FFFD, as in Java's decoder (parity J-13).
    #[inline]
    pub fn string_or_null(&mut self) -> Result<Option<Cow<'a, str>>, Malformed> {
        Ok(self.buffer()?.map(decode_utf8))
    }

    /// A string that must not be null.
    #[inline(always)]
    pub fn string(&mut self) -> Result<Cow<'a, str>, Malformed> {
        self.string_or_null()?.ok_or(Malformed::NULL_STRING)
    }

    /// The number of elements in a vector. `None` is a null vector; any other negative count is an empty one (parity
    /// J-08).
    #[inline]
    pub fn count(&mut self) -> Result<Option<usize>, Malformed> {
        match self.i32()? {
            -1 => Ok(None),
            count => Ok(Some(usize::try_from(count).unwrap_or(0))),
        }
    }

    /// A vector of strings. Neither the vector nor an element may be null.
    pub fn strings(&mut self) -> Result<Vec<Cow<'a, str>>, Malformed> {
        let count = self.count()?.ok_or(Malformed("null vector"))?;
        // The count may be false, so memory is taken for no more strings than the rest can hold (at least 4 bytes
        // each).
        let mut strings = Vec::with_capacity(count.min(self.rest.len() / 4));
        for _ in 0..count {
            strings.push(self.string()?);
        }
        Ok(strings)
    }

    /// If [`OPEN_ACL`](crate::base::OPEN_ACL) comes next, steps over it and returns true. Most ACL lists are this one.
    /// Its bytes are compared, so no list is allocated.
    #[inline]
    pub fn open_acl(&mut self) -> bool {
        self.skip(OPEN_ACL_BYTES)
    }

    /// Reads an ACL vector. Returns `None` if the vector is null. Null fields in an entry are treated as in ZooKeeper:
    ///
    /// - A null id with the scheme `auth` is valid, because that scheme ignores its id.
    /// - A null id with the scheme `world`, `digest` or `ip` is the error [`Malformed::NULL_ACL_ID`].
    /// - Any other null id, or a null scheme, makes the entry `None`. The client later gets InvalidACL.
    pub fn acl(&mut self) -> Result<Option<Vec<Option<Acl>>>, Malformed> {
        let Some(count) = self.count()? else { return Ok(None) };
        // The count may be false. An entry takes at least 12 bytes.
        let mut list = Vec::with_capacity(count.min(self.rest.len() / 12));
        for _ in 0..count {
            let perms = self.i32()?;
            let scheme = self.string_or_null()?;
            let id = self.string_or_null()?;
            list.push(match (scheme, id) {
                (None, _) => None,
                (Some(scheme), Some(id)) => Some(Acl { perms, id: Id::new(&scheme, &id) }),
                (Some(scheme), None) if scheme == "auth" => Some(Acl { perms, id: Id::new(&scheme, "") }),
                // ZK: PrepRequestProcessor.fixupACL reads the ids of these schemes and of no others.
                (Some(scheme), None) if matches!(&*scheme, "world" | "digest" | "ip") => {
                    return Err(Malformed::NULL_ACL_ID);
                }
                (Some(_), None) => None,
            });
        }
        Ok(Some(list))
    }

    #[inline]
    pub fn zxid(&mut self) -> Result<Zxid, Malformed> {
        self.i64().map(Zxid)
    }
}

/// Decodes UTF-8 as Java does: each malformed sequence becomes one U+FFFD. The three bytes of a surrogate are one
/// malformed sequence in Java, and three in Rust (parity J-13).
#[inline]
pub fn decode_utf8(bytes: &[u8]) -> Cow<'_, str> {
    match std::str::from_utf8(bytes) {
        Ok(text) => Cow::Borrowed(text),
        Err(_) => Cow::Owned(repair_utf8(bytes)),
    }
}

#[cold]
fn repair_utf8(bytes: &[u8]) -> String {
    let (mut text, mut rest) = (String::with_capacity(bytes.len()), bytes);
    while let Err(fault) = std::str::from_utf8(rest) {
        let (good, bad) = rest.split_at(fault.valid_up_to());
        text.push_str(std::str::from_utf8(good).unwrap_or_default());
        text.push(char::REPLACEMENT_CHARACTER);
        let skipped = match bad {
            [0xed, 0xa0..=0xbf, 0x80..=0xbf, ..] => 3,
            _ => fault.error_len().unwrap_or(bad.len()),
        };
        rest = &bad[skipped..];
    }
    text.push_str(std::str::from_utf8(rest).unwrap_or_default());
    text
}

/// Appends jute values to a byte vector.
pub struct Writer<'a>(pub &'a mut Vec<u8>);

impl Writer<'_> {
    #[inline]
    pub fn bool(&mut self, value: bool) {
        self.0.push(u8::from(value));
    }

    #[inline]
    pub fn i32(&mut self, value: i32) {
        self.0.extend_from_slice(&value.to_be_bytes());
    }

    #[inline]
    pub fn i64(&mut self, value: i64) {
        self.0.extend_from_slice(&value.to_be_bytes());
    }

    #[inline]
    pub fn buffer(&mut self, value: Option<&[u8]>) {
        match value {
            None => self.i32(-1),
            Some(bytes) => {
                self.i32(bytes.len() as i32);
                self.0.extend_from_slice(bytes);
            }
        }
    }

    /// A string in plain UTF-8, for records that must be read back unchanged: transactions, snapshots, packets between
    /// members. Java's encoder writes characters beyond U+FFFF in a form (parity J-12) that Java's decoder cannot read
    /// (J-13).
    #[inline]
    pub fn text(&mut self, value: &str) {
        self.buffer(Some(value.as_bytes()));
    }

    /// A string as Java's encoder writes it: each UTF-16 unit by itself. So a character beyond U+FFFF becomes two
    /// sequences of three bytes (parity J-12).
    pub fn string(&mut self, value: &str) {
        // In UTF-8, only characters beyond U+FFFF have a byte of 0xf0 or more.
        if value.is_ascii() || value.bytes().all(|byte| byte < 0xf0) {
            return self.buffer(Some(value.as_bytes()));
        }
        let mut encoded = Vec::with_capacity(value.len() + value.len() / 2);
        for c in value.chars() {
            if u32::from(c) < 0x1_0000 {
                encoded.extend_from_slice(c.encode_utf8(&mut [0; 4]).as_bytes());
            } else {
                for unit in c.encode_utf16(&mut [0; 2]) {
                    encoded.extend_from_slice(&[
                        0xe0 | (*unit >> 12) as u8,
                        0x80 | (*unit >> 6 & 0x3f) as u8,
                        0x80 | (*unit & 0x3f) as u8,
                    ]);
                }
            }
        }
        self.buffer(Some(&encoded));
    }

    pub fn acl(&mut self, list: &[Acl]) {
        self.i32(list.len() as i32);
        for acl in list {
            self.i32(acl.perms);
            self.string(&acl.id.scheme);
            self.string(&acl.id.id);
        }
    }

    #[inline]
    pub fn stat(&mut self, stat: &Stat) {
        self.0.extend_from_slice(StatRecord::from(stat).as_bytes());
    }
}

/// A `Stat` on the wire.
#[derive(FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned)]
#[repr(C)]
struct StatRecord {
    czxid: I64,
    mzxid: I64,
    ctime: I64,
    mtime: I64,
    version: I32,
    cversion: I32,
    aversion: I32,
    ephemeral_owner: I64,
    data_length: I32,
    num_children: I32,
    pzxid: I64,
}

/// The size of a `Stat` on the wire.
pub const STAT_BYTES: usize = size_of::<StatRecord>();

const _: () = assert!(STAT_BYTES == 68);

impl From<&Stat> for StatRecord {
    #[inline]
    fn from(stat: &Stat) -> StatRecord {
        StatRecord {
            czxid: stat.czxid.0.into(),
            mzxid: stat.mzxid.0.into(),
            ctime: stat.ctime.0.into(),
            mtime: stat.mtime.0.into(),
            version: stat.version.into(),
            cversion: stat.cversion.into(),
            aversion: stat.aversion.into(),
            ephemeral_owner: stat.ephemeral_owner.0.into(),
            data_length: stat.data_length.into(),
            num_children: stat.num_children.into(),
            pzxid: stat.pzxid.0.into(),
        }
    }
}

impl Reader<'_> {
    pub fn stat(&mut self) -> Result<Stat, Malformed> {
        let bytes = self.array::<STAT_BYTES>()?;
        let record: StatRecord = zerocopy::transmute!(bytes);
        Ok(Stat {
            czxid: Zxid(record.czxid.get()),
            mzxid: Zxid(record.mzxid.get()),
            ctime: WallMs(record.ctime.get()),
            mtime: WallMs(record.mtime.get()),
            version: record.version.get(),
            cversion: record.cversion.get(),
            aversion: record.aversion.get(),
            ephemeral_owner: SessionId(record.ephemeral_owner.get()),
            data_length: record.data_length.get(),
            num_children: record.num_children.get(),
            pzxid: Zxid(record.pzxid.get()),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::OPEN_ACL;

    #[test]
    fn null_and_empty_stay_apart() {
        let mut bytes = Vec::new();
        let mut writer = Writer(&mut bytes);
        writer.buffer(None);
        writer.buffer(Some(b""));
        writer.string("é");
        let mut reader = Reader::new(&bytes);
        assert_eq!(reader.buffer(), Ok(None));
        assert_eq!(reader.buffer(), Ok(Some(&b""[..])));
        assert_eq!(reader.string().unwrap(), "é");
        assert!(reader.is_empty());
    }

    #[test]
    fn an_open_list_is_known_by_its_bytes() {
        let mut bytes = Vec::new();
        Writer(&mut bytes).acl(&OPEN_ACL);
        assert_eq!(Reader::new(&bytes).acl().unwrap().unwrap(), [Some(OPEN_ACL[0].clone())]);
        let mut reader = Reader::new(&bytes);
        assert!(reader.open_acl() && reader.is_empty());
        bytes[7] = 1;
        assert!(!Reader::new(&bytes).open_acl());
    }

    #[test]
    fn supplementary_characters_are_written_as_surrogates() {
        let mut bytes = Vec::new();
        Writer(&mut bytes).string("a😀");
        assert_eq!(bytes, [0, 0, 0, 7, b'a', 0xed, 0xa0, 0xbd, 0xed, 0xb8, 0x80]);
    }

    #[test]
    fn malformed_utf8_is_replaced_as_java_replaces_it() {
        assert_eq!(decode_utf8(b"x\xed\xa0\x80y"), "x\u{fffd}y");
        assert_eq!(decode_utf8(b"\xed\xa0\xbd\xed\xb8\x80"), "\u{fffd}\u{fffd}");
        assert_eq!(decode_utf8(b"a\xff\xc3"), "a\u{fffd}\u{fffd}");
        assert_eq!(decode_utf8("é😀".as_bytes()), "é😀");
    }

    #[test]
    fn a_claimed_count_takes_no_memory_by_itself() {
        assert_eq!(Reader::new(&[0x7f, 0xff, 0xff, 0xff]).strings(), Err(Malformed("record ends early")));
        assert_eq!(Reader::new(&[0xff, 0xff, 0xff, 0xfe]).strings(), Ok(vec![]));
        assert!(Reader::new(&[0xff, 0xff, 0xff, 0xfe]).buffer().is_err());
    }

    #[test]
    fn a_stat_survives_the_round_trip() {
        let stat = Stat { czxid: Zxid(1), version: -3, pzxid: Zxid(9), data_length: 5, ..Stat::default() };
        let mut bytes = Vec::new();
        Writer(&mut bytes).stat(&stat);
        assert_eq!(bytes.len(), STAT_BYTES);
        assert_eq!(Reader::new(&bytes).stat(), Ok(stat));
    }
}
