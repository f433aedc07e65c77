//! The file format of the append-only transaction log that follows each snapshot in a continuous backup.
//!
//! ```text
//!   file  = "RKBACKUP" | version u32 | frame with the start | frame | frame | ...
//!   frame = length u32 | crc32c of the length u32 | crc32c of the rest u32 | kind u8 | content
//!
//!   The content of each kind of frame:
//!   start   = zxid i64 | time i64 | previous i64 | continues u8 (the fields of `LogHeader`)
//!   records = for each transaction: length u32 | the transaction, encoded as on the server's disk
//!   time    = milliseconds since 1970 i64; the earlier frames hold all that was committed up to this time
//! ```
//!
//! Numbers are big-endian. The length has a checksum of its own, so that damage is not taken for an unfinished write.

use std::io::{self, Read};

use ringkeeper_wire::base::{WallMs, Zxid};
use ringkeeper_wire::codec::txn::{self, Entry};
use ringkeeper_wire::codec::{Malformed, Reader, Writer};

const MAGIC: &[u8; 8] = b"RKBACKUP";
const VERSION: u32 = 1;
const HEAD_BYTES: usize = 12;

const START: u8 = 1;
const RECORDS: u8 = 2;
const TIME: u8 = 3;

/// The header of a log. It describes the snapshot that the log continues.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct LogHeader {
    pub zxid: Zxid,
    pub time: WallMs,
    /// The last zxid of the previous log, or [`Zxid::NONE`] if there was no readable log.
    pub previous_end_zxid: Zxid,
    /// The snapshot is exactly the state at which the previous log ends. Otherwise transactions are missing between
    /// them.
    pub continues_previous: bool,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Frame {
    Records(Vec<u8>),
    Time(WallMs),
}

/// Why a log ends before its file does.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum LogError {
    /// The last frame is still being written, or its write was interrupted.
    Unfinished,
    Damaged(String),
}

impl LogHeader {
    /// The beginning of a file.
    pub(super) fn encode(&self) -> Vec<u8> {
        let mut content = Vec::new();
        let w = &mut Writer(&mut content);
        [self.zxid.0, self.time.0, self.previous_end_zxid.0].into_iter().for_each(|number| w.i64(number));
        w.bool(self.continues_previous);
        [MAGIC, &VERSION.to_be_bytes()[..], &frame(START, &content)].concat()
    }

    fn decode(content: &[u8]) -> Result<LogHeader, Malformed> {
        let r = &mut Reader::new(content);
        Ok(LogHeader {
            zxid: r.zxid()?,
            time: WallMs(r.i64()?),
            previous_end_zxid: r.zxid()?,
            continues_previous: r.bool()?,
        })
    }
}

impl Frame {
    pub(super) fn encode(&self) -> Vec<u8> {
        match self {
            Frame::Records(records) => frame(RECORDS, records),
            Frame::Time(time) => frame(TIME, &time.0.to_be_bytes()),
        }
    }
}

fn frame(kind: u8, content: &[u8]) -> Vec<u8> {
    let length = (1 + content.len() as u32).to_be_bytes();
    let checksum = crc32c::crc32c_append(crc32c::crc32c(&[kind]), content);
    [&length, &crc32c::crc32c(&length).to_be_bytes(), &checksum.to_be_bytes(), &[kind][..], content].concat()
}

/// The transactions of a frame, or of an answer of `/backup/transactions`.
pub(super) fn entries(records: &[u8]) -> impl Iterator<Item = Result<Entry<'_>, String>> {
    let mut r = Reader::new(records);
    std::iter::from_fn(move || {
        let entry = (!r.is_empty()).then(|| txn::decode(r.buffer()?.unwrap_or_default()))?;
        Some(entry.map_err(|why| format!("a transaction cannot be read: {why}")))
    })
}

pub(super) struct LogReader<R> {
    source: R,
    pub start: LogHeader,
    /// The file offset of the next frame.
    pub offset: u64,
}

impl<R: Read> LogReader<R> {
    pub(super) fn open(mut source: R) -> Result<LogReader<R>, String> {
        let front = read_at_most(&mut source, MAGIC.len() + 4).map_err(|why| why.to_string())?;
        match front.strip_prefix(MAGIC) {
            Some(version) if version == VERSION.to_be_bytes() => {}
            Some([0, 0, 0, version]) => return Err(format!("it has format {version}, which this release cannot read")),
            _ => return Err("it does not begin like the log of a backup".to_owned()),
        }
        let mut offset = front.len() as u64;
        let start = match read_frame(&mut source, &mut offset) {
            Ok(Some((START, content))) => LogHeader::decode(&content).ok(),
            _ => None,
        };
        Ok(LogReader { source, start: start.ok_or("its beginning is truncated or damaged")?, offset })
    }

    pub(super) fn next(&mut self) -> Result<Option<Frame>, LogError> {
        let offset = self.offset;
        let Some((kind, content)) = read_frame(&mut self.source, &mut self.offset)? else { return Ok(None) };
        match (kind, content.first_chunk()) {
            (RECORDS, _) => Ok(Some(Frame::Records(content))),
            (TIME, Some(time)) => Ok(Some(Frame::Time(WallMs(i64::from_be_bytes(*time))))),
            _ => Err(LogError::Damaged(format!("the frame at offset {offset} has the unknown kind {kind}"))),
        }
    }
}

fn read_frame(source: &mut impl Read, offset: &mut u64) -> Result<Option<(u8, Vec<u8>)>, LogError> {
    let at = *offset;
    let unreadable = |why: io::Error| LogError::Damaged(format!("offset {at} cannot be read: {why}"));
    let damaged = || LogError::Damaged(format!("the checksum at offset {at} is wrong"));
    let head = read_at_most(source, HEAD_BYTES).map_err(unreadable)?;
    let [length, length_checksum, checksum] = *head.as_chunks::<4>().0 else {
        return if head.is_empty() { Ok(None) } else { Err(LogError::Unfinished) };
    };
    if crc32c::crc32c(&length).to_be_bytes() != length_checksum {
        return Err(damaged());
    }
    let length = u32::from_be_bytes(length) as usize;
    let mut content = read_at_most(source, length).map_err(unreadable)?;
    if content.len() < length {
        return Err(LogError::Unfinished);
    }
    if content.is_empty() || crc32c::crc32c(&content).to_be_bytes() != checksum {
        return Err(damaged());
    }
    *offset += (HEAD_BYTES + length) as u64;
    Ok(Some((content.remove(0), content)))
}

/// Reads up to `length` bytes. Allocates only for the bytes that exist, so a wrong length cannot exhaust memory.
fn read_at_most(source: &mut impl Read, length: usize) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    source.take(length as u64).read_to_end(&mut bytes)?;
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(file: &[u8]) -> Option<(LogHeader, Vec<Frame>, Option<LogError>)> {
        let (mut log, mut frames) = (LogReader::open(file).ok()?, Vec::new());
        loop {
            match log.next() {
                Ok(Some(frame)) => frames.push(frame),
                end => return Some((log.start, frames, end.err())),
            }
        }
    }

    #[test]
    fn a_truncation_is_unfinished_and_a_flip_is_damage() {
        let start =
            LogHeader { zxid: Zxid(5), time: WallMs(6), previous_end_zxid: Zxid::NONE, continues_previous: true };
        let frames = vec![Frame::Records(b"records".to_vec()), Frame::Time(WallMs(9))];
        let parts = [start.encode(), frames[0].encode(), frames[1].encode()];
        let (file, ends) = (parts.concat(), [parts[0].len(), parts[0].len() + parts[1].len()]);
        assert_eq!(read(&file), Some((start, frames.clone(), None)));
        for at in 0..file.len() {
            let whole = (at >= ends[0]).then(|| frames[..usize::from(at >= ends[1])].to_vec());
            let log_error = (!ends.contains(&at)).then_some(LogError::Unfinished);
            assert_eq!(read(&file[..at]), whole.clone().map(|whole| (start, whole, log_error)), "truncated at {at}");
            let mut bad = file.clone();
            bad[at] ^= 4;
            let found =
                read(&bad).map(|(_, frames, log_error)| (frames, matches!(log_error, Some(LogError::Damaged(_)))));
            assert_eq!(found, whole.map(|whole| (whole, true)), "flip at {at}");
        }
    }
}
