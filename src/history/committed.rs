//! The file `committed` records up to which zxid a member's journal is committed.
//! History queries use it while the member is stopped or has no leader.
//!
//! ```text
//!   "rkcomm" 0 1 | the journal's id u64 | zxid i64 | crc32c of all before it u32        little-endian
//! ```
//!
//! A committed transaction stays committed. So an outdated file hides recent changes, but never shows a wrong one.

use ringkeeper_state::journal::Reach;
use ringkeeper_wire::base::Zxid;

use crate::files::Files;

const NAME: &str = "committed";
const MAGIC: &[u8; 8] = b"rkcomm\0\x01";

fn encode(journal: u64, zxid: Zxid) -> Vec<u8> {
    let mut bytes = [*MAGIC, journal.to_le_bytes(), zxid.0.to_le_bytes()].concat();
    bytes.extend(crc32c::crc32c(&bytes).to_le_bytes());
    bytes
}

/// Records that the journal is committed up to `committed_range.through`.
pub fn write(files: &dyn Files, committed_range: Reach) {
    files.put(NAME, &encode(committed_range.journal, committed_range.through));
}

/// Limits the journal range `durable` to its committed part. If `committed` is `None`, the zxid comes from the file.
/// Returns `None` if there is no valid file either.
pub fn part_of(files: &dyn Files, durable: Reach, committed: Option<Zxid>) -> Option<Reach> {
    let committed = committed.or_else(|| read(files, durable.journal))?;
    Some(Reach { through: durable.through.min(committed), ..durable })
}

/// The recorded zxid, if the file is valid and belongs to this journal.
pub fn read(files: &dyn Files, journal: u64) -> Option<Zxid> {
    let bytes = files.read_history_file(NAME).ok()?;
    let zxid = Zxid(i64::from_le_bytes(*bytes.get(16..)?.first_chunk()?));
    (bytes == encode(journal, zxid)).then_some(zxid)
}
