//! Reads Apache's transaction logs, with stricter rules than Apache (disk formats 2.4).
//!
//! Apache treats most damage as the end of the file, and goes on with the next one: transactions are lost. This reader
//! requires contiguous zxids, also across files. A bad record is a torn tail only if no good one follows it.

use std::fs::File;
use std::io::{self, Read};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use ringkeeper_wire::base::{Epoch, Zxid};
use ringkeeper_wire::codec::txn::{self, Entry};
use rustix::fs::SeekFrom;
use rustix::io::Errno;

use super::apache_snapshot::FIELD_BYTES_MAX;
use super::{ConvertError, io_error};

const MAGIC: u32 = 0x5a4b_4c47;
const VERSION: u32 = 2;
const FILE_HEADER_BYTES: usize = 16;
const RECORD_HEADER_BYTES: usize = 12;
const RECORD_END: u8 = b'B';

/// The result of a replay.
pub(super) struct Replayed {
    pub count: u64,
    pub last_zxid: Zxid,
    /// A crash interrupted the write of the newest log's last record.
    pub has_torn_tail: bool,
    /// Remarks for the operator about empty files and torn records.
    pub remarks: Vec<String>,
}

/// A log without the zeros that Apache has preallocated at its end, which can be far larger than the memory.
struct Written {
    /// The file up to its last byte that is not zero, but at least its header. A record never ends with a zero.
    bytes: Vec<u8>,
    /// The offset of data that follows more zeros than a record can hold. `bytes` then ends before those zeros.
    stray: Option<u64>,
}

impl Written {
    fn read(path: &Path) -> io::Result<Written> {
        const CHUNK_BYTES: usize = 1 << 16;
        static ZEROS: [u8; CHUNK_BYTES] = [0; CHUNK_BYTES];
        let (file, mut buffer) = (File::open(path)?, vec![0; CHUNK_BYTES]);
        let (mut offset, mut end, mut stray) = (0, FILE_HEADER_BYTES as u64, None);
        while stray.is_none() {
            // Skip the holes of a sparse file. A file system that cannot find them is read to its end.
            offset = match rustix::fs::seek(&file, SeekFrom::Data(offset)) {
                Err(Errno::NXIO) => break,
                found => found.unwrap_or(offset),
            };
            let length = file.read_at(&mut buffer, offset)?;
            let chunk = &buffer[..length];
            match chunk {
                [] => break,
                _ if chunk == &ZEROS[..length] => {}
                _ if offset.saturating_sub(end) > FIELD_BYTES_MAX as u64 => {
                    stray = chunk.iter().position(|byte| *byte != 0).map(|first| offset + first as u64);
                }
                _ => {
                    end = end.max(offset + chunk.iter().rposition(|byte| *byte != 0).map_or(0, |last| last as u64 + 1))
                }
            }
            offset += length as u64;
        }
        rustix::fs::seek(&file, SeekFrom::Start(0))?;
        let mut bytes = Vec::new();
        bytes.try_reserve_exact(end as usize)?;
        file.take(end).read_to_end(&mut bytes)?;
        Ok(Written { bytes, stray })
    }
}

/// Calls `apply` for every record newer than `snapshot`, in order. `files` lists the logs, oldest first, each with the
/// zxid in its file name.
pub(super) fn replay<E: std::fmt::Display>(
    files: &[(i64, PathBuf)],
    snapshot: Zxid,
    mut apply: impl FnMut(&Entry<'_>) -> Result<(), E>,
) -> Result<Replayed, ConvertError> {
    // Among the logs that start at or before the snapshot, only the newest can contain later transactions.
    let first = files.iter().rposition(|(zxid, _)| *zxid <= snapshot.0.saturating_add(1)).unwrap_or(0);
    let mut replayed = Replayed { count: 0, last_zxid: snapshot, has_torn_tail: false, remarks: Vec::new() };
    let mut previous: Option<(Zxid, Vec<u8>)> = None;
    for (index, (_, path)) in files.iter().enumerate().skip(first) {
        let is_newest = index + 1 == files.len();
        let Written { bytes, stray } = Written::read(path).map_err(io_error(path))?;
        if is_newest && stray.is_none() && (bytes.len() < FILE_HEADER_BYTES || bytes.iter().all(|byte| *byte == 0)) {
            replayed
                .remarks
                .push(format!("{} is empty, probably because of a crash just after its creation", path.display()));
            continue;
        }
        check_header(path, &bytes)?;
        let mut offset = FILE_HEADER_BYTES;
        while let Some((payload, end)) = record_at(&bytes, offset) {
            let damage = |what: String| ConvertError::Bad { path: path.clone(), offset: offset as u64, what };
            let entry = txn::decode(payload).map_err(|error| damage(error.to_string()))?;
            let zxid = entry.header.zxid;
            match &previous {
                // Apache writes a record twice after some restarts.
                Some((last, last_payload)) if *last == zxid && last_payload == payload => {
                    offset = end;
                    continue;
                }
                Some((last, _)) if !last.is_logged_before(zxid) => {
                    return Err(damage(format!("zxid {zxid} follows {last}: transactions are missing or damaged")));
                }
                None if zxid > snapshot && !continues_snapshot(snapshot, zxid) => {
                    return Err(damage(format!("the log begins at zxid {zxid}, the snapshot ends at {snapshot}")));
                }
                _ => {}
            }
            if zxid > snapshot {
                apply(&entry).map_err(|what| damage(format!("transaction {zxid}: {what}")))?;
                replayed.count += 1;
                replayed.last_zxid = zxid;
            }
            previous = Some((zxid, payload.to_vec()));
            offset = end;
        }
        if let Some(remark) = check_tail(path, &bytes, offset, stray)? {
            replayed.has_torn_tail = is_newest;
            replayed.remarks.push(remark);
        }
    }
    Ok(replayed)
}

/// Calls `visit` for every transaction of one file, up to its end or the first damaged record.
pub fn each_apache_transaction(path: &Path, mut visit: impl FnMut(&Entry<'_>)) -> Result<(), ConvertError> {
    let Written { bytes, stray } = Written::read(path).map_err(io_error(path))?;
    if bytes.is_empty() {
        return Ok(());
    }
    check_header(path, &bytes)?;
    let mut offset = FILE_HEADER_BYTES;
    while let Some((payload, end)) = record_at(&bytes, offset) {
        let damage = |what| ConvertError::Bad { path: path.into(), offset: offset as u64, what };
        visit(&txn::decode(payload).map_err(|error| damage(error.to_string()))?);
        offset = end;
    }
    check_tail(path, &bytes, offset, stray).map(drop)
}

fn check_header(path: &Path, bytes: &[u8]) -> Result<(), ConvertError> {
    let u32_at = |offset: usize| bytes.get(offset..)?.first_chunk().map(|bytes| u32::from_be_bytes(*bytes));
    if bytes.len() < FILE_HEADER_BYTES || u32_at(0) != Some(MAGIC) || u32_at(4) != Some(VERSION) {
        return Err(ConvertError::Bad {
            path: path.into(),
            offset: 0,
            what: "this does not begin like a transaction log".into(),
        });
    }
    Ok(())
}

/// The payload of the record at `offset`, and the offset of the next record; `None` if there is no good record.
fn record_at(bytes: &[u8], offset: usize) -> Option<(&[u8], usize)> {
    let (head, rest) = bytes.get(offset..)?.split_first_chunk::<RECORD_HEADER_BYTES>()?;
    let checksum = u64::from_be_bytes(*head.first_chunk()?);
    let length = u32::from_be_bytes(*head.last_chunk()?) as usize;
    if length == 0 || rest.get(length) != Some(&RECORD_END) {
        return None;
    }
    let payload = &rest[..length];
    (u64::from(simd_adler32::adler32(&payload)) == checksum)
        .then_some((payload, offset + RECORD_HEADER_BYTES + length + 1))
}

/// Checks the rest of a file, when there is no good record at `offset`. There are three cases:
///
/// - Only zeros follow. This is Apache's preallocated space, and the result is `None`.
/// - A good record follows later, or [`Written::stray`] data. The file is damaged, which is an error.
/// - Otherwise the last record is torn, and the result is a remark for the operator. [`replay`] still checks that the
///   next file continues the zxids.
fn check_tail(path: &Path, bytes: &[u8], offset: usize, stray: Option<u64>) -> Result<Option<String>, ConvertError> {
    if let Some(stray) = stray {
        let what = format!("the records end here, though more data follows at {stray}");
        return Err(ConvertError::Bad { path: path.into(), offset: offset as u64, what });
    }
    let tail = &bytes[offset..];
    if tail.iter().all(|byte| *byte == 0) {
        return Ok(None);
    }
    // A record begins with a checksum, whose first four bytes are zeros. This excludes most offsets.
    let good_offset = (offset + 1..bytes.len().saturating_sub(RECORD_HEADER_BYTES))
        .find(|good_offset| bytes[*good_offset..][..4] == [0; 4] && record_at(bytes, *good_offset).is_some());
    match good_offset {
        Some(good_offset) => Err(ConvertError::Bad {
            path: path.into(),
            offset: offset as u64,
            what: format!("the record here is damaged, though a good one follows at {good_offset}"),
        }),
        None => Ok(Some(format!("{} ends in a torn record at offset {offset}, which is left out", path.display()))),
    }
}

/// Whether a log that starts at `first` continues the snapshot without a gap: in the same epoch, or at the start of a
/// later epoch.
fn continues_snapshot(snapshot: Zxid, first: Zxid) -> bool {
    snapshot.is_right_before(first) || Epoch::of(first) > Epoch::of(snapshot) && first.counter() <= 1
}

#[cfg(test)]
mod tests {
    use ringkeeper_state::tree::{Tree, TreeRules};

    use super::*;

    /// Records that Apache 3.8.0 has accepted (spec: disk formats 9).
    const HEADER: &str = "5a4b4c47000000020000000000000000";
    const CREATE_SESSION: &str = "00000000e8440b60000000301000abcd12340000000000000000000100000001\
        0000018bcfe56800fffffff600007530000000020000000051c6d66042";
    const ERROR: &str = "000000007ec60c0a000000241000abcd123400000000000200000001000000030000018bcfe56802\
        ffffffffffffff9242";

    fn bytes(hex: &str) -> Vec<u8> {
        (0..hex.len()).step_by(2).map(|at| u8::from_str_radix(&hex[at..at + 2], 16).unwrap()).collect()
    }

    /// Replays files with these contents. Returns the zxids and the number of remarks, or the error.
    fn replayed(contents: &[Vec<u8>], snapshot: Zxid) -> Result<(Vec<i64>, usize), String> {
        let dir = tempfile::tempdir().unwrap();
        let files: Vec<(i64, PathBuf)> = (1..)
            .zip(contents)
            .map(|(n, bytes)| {
                let path = dir.path().join(format!("log.{n}"));
                std::fs::write(&path, bytes).unwrap();
                (n, path)
            })
            .collect();
        let mut zxids = Vec::new();
        let result = replay(&files, snapshot, |entry| {
            zxids.push(entry.header.zxid.0);
            Ok::<(), std::convert::Infallible>(())
        });

        result.map(|replayed| (zxids, replayed.remarks.len())).map_err(|error| error.to_string())
    }

    #[test]
    fn apaches_own_records_are_read() {
        let file = bytes(&(HEADER.to_owned() + CREATE_SESSION));
        let (payload, end) = record_at(&file, FILE_HEADER_BYTES).unwrap();
        assert_eq!(end, file.len());
        let entry = txn::decode(payload).unwrap();
        assert_eq!(entry.digest.unwrap().tree, Tree::new(TreeRules::default()).digest());
        let mut zeros = file.clone();
        zeros.resize(5000, 0);
        assert_eq!(replayed(&[zeros], Zxid::ZERO), Ok((vec![0x1_0000_0001], 0)));
    }

    #[test]
    fn a_zero_tail_is_not_loaded_but_data_behind_it_is_damage() {
        const TAIL_BYTES: u64 = 64 << 30;
        let (log, records) = (tempfile::NamedTempFile::new().unwrap(), bytes(&(HEADER.to_owned() + CREATE_SESSION)));
        let read = || {
            let mut count = 0;
            let result = each_apache_transaction(log.path(), |_| count += 1);
            (count, result.map_err(|error| error.to_string()))
        };
        // Apache extends a log by writing one zero at its new end. A copy can have real zeros instead of a hole.
        log.as_file().write_all_at(&[records.clone(), vec![0; 200_000]].concat(), 0).unwrap();
        log.as_file().write_all_at(&[0], TAIL_BYTES).unwrap();
        assert_eq!(Written::read(log.path()).unwrap().bytes, records);
        assert_eq!(read(), (1, Ok(())));
        for offset in [TAIL_BYTES / 2, 100_000] {
            log.as_file().write_all_at(&records[FILE_HEADER_BYTES..], offset).unwrap();
            let (count, result) = read();
            assert!(count == 1 && result.as_ref().is_err_and(|why| why.contains("follows at")), "{result:?}");
            log.as_file().set_len(offset).unwrap();
        }
    }

    #[test]
    fn holes_damage_and_torn_tails_are_told_apart() {
        let first = bytes(&(HEADER.to_owned() + CREATE_SESSION));
        let both = bytes(&(HEADER.to_owned() + CREATE_SESSION + ERROR));
        assert!(
            replayed(std::slice::from_ref(&both), Zxid::ZERO).unwrap_err().contains("missing"),
            "zxid 2 is not there"
        );
        // After a snapshot at zxid 2, the record with zxid 3 is the next one.
        let third = bytes(&(HEADER.to_owned() + ERROR));
        assert_eq!(replayed(std::slice::from_ref(&third), Zxid(0x1_0000_0002)), Ok((vec![0x1_0000_0003], 0)));
        assert!(replayed(&[third], Zxid(0x1_0000_0001)).unwrap_err().contains("the snapshot ends at"));
        let twice = bytes(&(HEADER.to_owned() + CREATE_SESSION + CREATE_SESSION));
        assert_eq!(replayed(std::slice::from_ref(&twice), Zxid::ZERO), Ok((vec![0x1_0000_0001], 0)));
        let second_record = first.len();
        for at in FILE_HEADER_BYTES..second_record {
            let mut bad = twice.clone();
            bad[at] ^= 1;
            assert!(replayed(&[bad], Zxid::ZERO).is_err(), "flip at {at} of an inner record");
        }
        for at in second_record + 1..twice.len() {
            // The first four bytes of a record are zeros, so they look like padding.
            let remarks = usize::from(at > second_record + 4);
            let expected = Ok((vec![0x1_0000_0001], remarks));
            assert_eq!(replayed(&[twice[..at].to_vec()], Zxid::ZERO), expected, "truncated at {at}");
        }
    }
}
