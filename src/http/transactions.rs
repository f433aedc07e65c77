//! `GET /backup/transactions?after=ZXID`: returns the committed transactions after a zxid, for a continuous backup.
//!
//! The body holds each transaction's length (u32, big-endian) and record. The headers are:
//!
//! - `ensemble`: the id of this ensemble.
//! - `time`: this server's clock. Sent only if the body reaches the last committed transaction.
//! - `digest`: the digest of the tree at that transaction. Sent with `time`, unless uncommitted proposals exist.
//!
//! Status 409 means that this server has not reached `after`. Status 410 means that it cannot continue from there.
//! The replica only reports how far the journal may be read. The files are read on another thread.
//!
//! The journal may hold old values that the operator has hidden with `ringkeeper.historyHours` or
//! `ringkeeper.historyForget`. A caller gets those only if it received everything up to `after` in the last ten
//! minutes.
//!
//! Each member remembers what it has sent to each caller, but does not tell the other members. So a backup that
//! switches members must prove how far it has come. If it has reached zxid 0x20, it asks for `after=0x1f&has=CHECKSUM`,
//! with the checksum of transaction 0x20. A backup that has only a snapshot at 0x20 cannot compute that checksum. It
//! first asks the member that sent the snapshot, with `after=0x1f&checksum=true`.

use std::collections::VecDeque;
use std::fs::File;
use std::io;
use std::net::IpAddr;
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use axum::extract::{Query, State};
use axum::http::StatusCode;
use axum::http::request::Parts;
use axum::response::{AppendHeaders, IntoResponse, Response};
use bytes::Bytes;
use ringkeeper_machines::replica::Replica;
use ringkeeper_state::access::Action;
use ringkeeper_state::journal::packed;
use ringkeeper_state::journal::{ReadSegment, SegmentId, Walk};
use ringkeeper_state::mail::Outcome;
use ringkeeper_sys::cached_file::CachedFile;
use ringkeeper_wire::base::{Id, WallMs, Zxid, limits};
use ringkeeper_wire::codec;
use rustix::fs::{Advice, fadvise};
use tokio::sync::Semaphore;
use tokio::time::timeout;

use super::access::Recording;
use super::commands::{LongAnswer, reject_cross_site};
use super::{Caller, Control, Failure, aside, backup, forgetting, unavailable};
use crate::locked;

/// An answer ends with the record that makes it longer than this.
const ANSWER_BYTES: usize = 4 << 20;
/// The maximum number of answers that are being read or sent at once.
const ANSWERS_MAX: usize = 2;
const BOOKMARKS_MAX: usize = 16;
/// The name of this request in the audit log.
const AUDIT_OPERATION: &str = "transactions";

pub(crate) struct Readers {
    permits: Arc<Semaphore>,
    /// Where the last answers ended, so that the next ones need not read their segment from its beginning.
    bookmarks: Mutex<VecDeque<(Reader, BatchPosition)>>,
}

impl Default for Readers {
    fn default() -> Readers {
        Readers { permits: Arc::new(Semaphore::new(ANSWERS_MAX)), bookmarks: Mutex::default() }
    }
}

/// Identifies a bookmark: the caller, the id of the journal, and the last zxid sent.
#[derive(PartialEq)]
struct Reader {
    address: IpAddr,
    ids: Vec<Id>,
    journal: u64,
    after: Zxid,
}

/// The position of a batch in the journal.
#[derive(Clone, Copy)]
struct BatchPosition {
    segment: SegmentId,
    offset: u64,
}

/// The part of the journal that may be handed out.
struct Readable {
    /// The id of the journal.
    journal: u64,
    segments: Vec<SegmentId>,
    /// The last zxid that is both committed and on this server's disk.
    through: Zxid,
    last_committed_txn: Zxid,
    digest: Option<i64>,
    time: WallMs,
    ensemble: Option<String>,
}

impl Readable {
    /// Finds the segments that hold the transactions after `after`. Fails unless this server knows `after` to be
    /// committed.
    fn after(after: Zxid, replica: &Replica, time: WallMs) -> Result<Readable, Failure> {
        let committed = replica.last_committed();
        // A member without a leader may still serve in read-only mode, but does not know what is committed.
        // `list_version` is `None` on a standalone server, which needs no leader.
        if !replica.is_serving() || replica.list_version().is_some() && replica.leader().is_none() {
            return Err(unavailable("this server is not in a quorum"));
        }
        if after > committed {
            return Err(Failure::new(StatusCode::CONFLICT, format!("this server has only reached zxid {committed}")));
        }
        let (journal, mut segments) = replica.journal_from(Zxid::NONE);
        // Keep the segments from the one that contains `after`. A zxid with counter 0 only marks the start of an epoch,
        // and has no record. In that case keep one earlier segment too, so that `collect` can see that there is no gap.
        let segment_count = replica.journal_from(after).1.len() + usize::from(after.counter() == 0);
        segments.drain(..segments.len().saturating_sub(segment_count));
        Ok(Readable {
            journal,
            segments,
            through: committed.min(replica.last_durable()),
            // At the start of an epoch, the last real transaction is the last one in the journal.
            last_committed_txn: if committed.counter() == 0 { committed.min(replica.last_logged()) } else { committed },
            // The tree includes uncommitted proposals, so its digest is usable only if there are none.
            digest: (replica.last_proposed() <= committed).then(|| replica.tree().digest()),
            time,
            ensemble: replica.ensemble_id().map(|id| id.to_string()),
        })
    }
}

#[derive(serde::Deserialize)]
struct After {
    after: String,
    /// The CRC-32C of the next record, if the caller already has it. If it matches, the record is omitted, and the
    /// header `checksum` confirms that.
    has: Option<u32>,
    /// Asks only for the header `checksum`, with the CRC-32C of the next record. The header is sent only if this member
    /// has recently given the caller a snapshot or transactions that end at that record.
    #[serde(default)]
    checksum: bool,
}

pub(crate) async fn list(State(control): State<Control>, request: Parts) -> Result<Response, Failure> {
    let address = match admit(&request, &control).await {
        Ok(address) => address,
        Err(failure) => {
            control.audit(&request, AUDIT_OPERATION, Outcome::Failure).await;
            return Err(failure);
        }
    };
    let after = Query::<After>::try_from_uri(&request.uri).ok();
    let claimed_checksum = after.as_ref().and_then(|it| it.has);
    let wants_checksum = after.as_ref().is_some_and(|it| it.checksum);
    let after = after.and_then(|it| i64::from_str_radix(it.after.strip_prefix("0x")?, 16).ok()).filter(|it| *it >= 0);
    let after = Zxid(after.ok_or_else(|| Failure::new(StatusCode::BAD_REQUEST, "name a zxid: ?after=0x1f"))?);
    let readable = control.machines.replica(move |replica, now, _| Readable::after(after, replica, now.wall)).await??;
    let Readable { journal, through, last_committed_txn, digest, time, .. } = readable;
    let ensemble = readable.ensemble.clone().map(|id| ("ensemble", id));
    let (body, last) = match through > after {
        true => {
            let reader = Reader { address, ids: control.identify(&request).unwrap_or_default(), journal, after };
            read_next_records(reader, readable, &request, &control).await?
        }
        false => (Bytes::new(), after),
    };
    let first = codec::Reader::new(&body).buffer().ok().flatten();
    let first_checksum = || first.map(|record| ("checksum", crc32c::crc32c(record).to_string()));
    if wants_checksum {
        // The checksum serves as proof, so give it only to a caller whose data already includes that transaction.
        let has_next_record = control.has_backup_position(&request, Zxid(after.0.saturating_add(1)));
        return Ok(AppendHeaders(first_checksum().filter(|_| has_next_record)).into_response());
    }
    // A backup that switches from another member proves its position with the checksum of a record that it already has.
    let has_first = claimed_checksum.is_some_and(|it| forgetting::proves_position(&body, it, time));
    let (body, omitted_checksum) = match first {
        Some(record) if has_first => (body.slice(size_of::<u32>() + record.len()..), first_checksum()),
        _ => (body.clone(), None),
    };
    let is_continuing = control.take_backup_position(&request, after) || has_first;
    let bounds = control.history_bounds();
    let records = body.clone();
    if !is_continuing && aside(move || forgetting::reveals_hidden_values(&records, &bounds, time)).await {
        let why = format!(
            "ringkeeper.historyHours, historyMb or historyForget hides transactions after zxid {after} [RK2130]"
        );
        return Err(Failure::new(StatusCode::GONE, why));
    }
    // A caller that has caught up may receive hidden values from now on.
    if is_continuing || last >= through {
        control.remember_backup_position(&request, last);
    }
    if is_continuing && last >= through {
        // Update the metric that shows when a continuous backup was last up to date.
        control.machines.replica(move |replica, _, _| replica.recovery_points().followed = Some(time)).await?;
    }
    let current = [("time", Some(time.0)), ("digest", digest)].into_iter().filter(|_| last >= last_committed_txn);
    let headers = current.filter_map(|(name, value)| Some((name, value?.to_string()))).chain(ensemble);
    Ok((AppendHeaders(headers.chain(omitted_checksum)), body).into_response())
}

async fn admit(request: &Parts, control: &Control) -> Result<IpAddr, Failure> {
    reject_cross_site(request)?;
    control.require_operator(request, &[Action::Read], Recording::On).await?;
    if !control.config.http.snapshot_enabled {
        return Err(backup::disabled_error("admin.snapshot.enabled"));
    }
    Ok(Caller::of(request).address.ip())
}

/// Reads the next transactions from the journal, starting at the caller's bookmark if there is one. Returns the
/// response body and its last zxid, and leaves a new bookmark.
async fn read_next_records(
    reader: Reader,
    readable: Readable,
    request: &Parts,
    control: &Control,
) -> Result<(Bytes, Zxid), Failure> {
    let Readers { permits, bookmarks } = &*control.readers;
    let Ok(Ok(permit)) = timeout(Duration::from_millis(limits::MACHINE_CALL_MS), permits.clone().acquire_owned()).await
    else {
        return Err(unavailable("other callers are reading the journal; try again"));
    };
    let bookmark = {
        let mut bookmarks = locked(bookmarks);
        bookmarks.iter().position(|(other, _)| *other == reader).and_then(|at| bookmarks.remove(at)).map(|it| it.1)
    };
    let (dir, after) = (control.config.journal.data_log_dir.join(ringkeeper_convert::files::OURS), reader.after);
    let (found, permit) = aside(move || {
        let mut read = |segment, offset, length, into: &mut Vec<u8>| read_segment(&dir, segment, offset, length, into);
        (collect(&readable, after, bookmark, &mut read), permit)
    })
    .await;
    let (text, last, batch_position) = found.map_err(|why| Failure::new(StatusCode::GONE, why))?;
    // Audit only the first request of a caller, not each continuation.
    if bookmark.is_none() {
        control.audit(request, AUDIT_OPERATION, Outcome::Success).await;
    }
    let mut bookmarks = locked(bookmarks);
    bookmarks.push_front((Reader { after: last, ..reader }, batch_position));
    bookmarks.truncate(BOOKMARKS_MAX);
    Ok((Bytes::from_owner(LongAnswer { text, _permit: permit }), last))
}

/// Returns the records after `after`, the zxid of the last record, and the position of its batch.
///
/// Fails unless the journal proves that they follow `after` without a gap.
fn collect(
    readable: &Readable,
    after: Zxid,
    bookmark: Option<BatchPosition>,
    read: &mut ReadSegment<'_>,
) -> Result<(Vec<u8>, Zxid, BatchPosition), String> {
    let gap = || format!("this server's journal does not continue from zxid {after}");
    let first = BatchPosition { segment: *readable.segments.first().ok_or_else(gap)?, offset: 0 };
    let start = bookmark.filter(|batch_position| readable.segments.contains(&batch_position.segment)).unwrap_or(first);
    let segments = readable.segments.iter().copied().filter(|segment| *segment >= start.segment);
    let mut walk = Walk::new(readable.journal, segments.collect());
    let (mut body, mut last, mut next) = (Vec::new(), after, start);
    // Becomes true once the journal is known to continue from `after` without a gap.
    let mut is_contiguous = false;
    loop {
        // `Walk` reads batch after batch, and starts each segment at offset 0. To resume at a bookmark, add its offset
        // to all reads of the first segment. `next` tracks the real position, for the next bookmark.
        let mut read_from_bookmark = |segment, offset, length, into: &mut Vec<u8>| {
            if segment != next.segment {
                next = BatchPosition { segment, offset: 0 };
            }
            read(segment, offset + if segment == start.segment { start.offset } else { 0 }, length, into)
        };
        let batch = walk.next(&mut read_from_bookmark)?.ok_or_else(gap)?;
        let batch_position = next;
        next.offset += batch.disk_bytes() as u64;
        // There is no gap if this batch directly follows `after`, or if the loop below finds the record `after`.
        // The start of an epoch (counter 0) has no record. For such a zxid, a batch that starts before it is enough.
        is_contiguous |= batch.starts_after() == after || batch.starts_after() < after && after.counter() == 0;
        for (zxid, record) in batch.records().take_while(|(zxid, _)| *zxid <= readable.through) {
            is_contiguous |= zxid == after;
            if zxid > after {
                if !is_contiguous {
                    return Err(gap());
                }
                body.extend_from_slice(&(record.len() as u32).to_be_bytes());
                body.extend_from_slice(record);
                last = zxid;
                if body.len() >= ANSWER_BYTES {
                    return Ok((body, last, batch_position));
                }
            }
        }
        if batch.through() >= readable.through {
            return if last > after { Ok((body, last, batch_position)) } else { Err(gap()) };
        }
    }
}

/// Reads a part of a segment, which may be packed. Readahead is turned off and the pages are dropped afterwards. The
/// journal is written with direct I/O, and those writes would otherwise have to evict the cached pages.
fn read_segment(dir: &Path, segment: SegmentId, offset: u64, length: usize, into: &mut Vec<u8>) -> io::Result<()> {
    let file = CachedFile(File::open(dir.join(segment.file_name()))?);
    let _ = fadvise(&file.0, 0, None, Advice::Random);
    let read = packed::read(segment, &file, offset, length, into);
    let _ = fadvise(&file.0, offset, None, Advice::DontNeed);
    read
}

#[cfg(test)]
mod tests {
    use ringkeeper_state::journal::packed::Stored;
    use ringkeeper_state::journal::written::Written;

    use super::*;

    const EPOCH: i64 = 1 << 32;

    /// Three records in a batch, and several segments.
    fn journal(start: i64, zxids: &[i64], bytes: usize) -> Written {
        let mut written = Written::behind(Zxid(start), 4 * bytes as u64 + 8192);
        for batch in zxids.chunks(3) {
            batch.iter().for_each(|zxid| written.append(*zxid, bytes));
            written.flush();
        }
        written
    }

    fn ask(
        written: &Written,
        after: i64,
        through: i64,
        bookmark: Option<BatchPosition>,
    ) -> Option<(Vec<i64>, BatchPosition)> {
        let (journal, segments) = (written.journal.id(), written.files.keys().copied().collect());
        let through = Zxid(through);
        let readable = Readable {
            journal,
            segments,
            through,
            last_committed_txn: through,
            digest: None,
            time: WallMs(0),
            ensemble: None,
        };
        let mut read =
            |segment, offset, length, into: &mut Vec<u8>| written.files[&segment].read_at(offset, length, into);
        let (body, last, batch_position) = collect(&readable, Zxid(after), bookmark, &mut read).ok()?;
        let (mut records, mut zxids) = (ringkeeper_wire::codec::Reader::new(&body), Vec::new());
        while !records.is_empty() {
            zxids.push(ringkeeper_state::journal::record_zxid(records.buffer().unwrap().unwrap()).unwrap().0);
        }
        assert_eq!(zxids.last(), Some(&last.0));
        Some((zxids, batch_position))
    }

    #[test]
    fn every_range_is_read_exactly_with_a_bookmark_and_without() {
        let zxids: Vec<i64> = (1..=14).map(|n| EPOCH + n).chain((1..=14).map(|n| 3 * EPOCH + n)).collect();
        let written = journal(EPOCH, &zxids, 100);
        assert!(written.files.len() > 2);
        for (from, after) in zxids.iter().enumerate() {
            let (_, batch_position) = ask(&written, EPOCH, *after, None).unwrap();
            for (to, through) in zxids.iter().enumerate().skip(from + 1) {
                for bookmark in [None, Some(batch_position)] {
                    assert_eq!(ask(&written, *after, *through, bookmark).unwrap().0, zxids[from + 1..=to]);
                }
            }
        }
        assert_eq!(ask(&written, 2 * EPOCH, zxids[27], None).unwrap().0, zxids[14..], "from an epoch without a write");
    }

    #[test]
    fn a_gap_and_another_history_are_refused() {
        let mut written = journal(10, &(11..=40).chain([EPOCH + 1]).collect::<Vec<_>>(), 100);
        assert!(ask(&written, 10, 40, None).is_some());
        assert!(ask(&written, 9, 40, None).is_none(), "as behind a restore");
        assert!(ask(&written, 41, EPOCH + 1, None).is_none(), "a zxid that was never committed here");
        assert!(ask(&journal(10, &[], 100), 9, 10, None).is_none(), "behind a restore, before its first write");
        written.files.remove(written.files.clone().keys().nth(1).unwrap());
        assert!(ask(&written, 10, 40, None).is_none(), "a segment is missing");
    }

    #[test]
    fn a_long_range_comes_in_parts() {
        let written = journal(0, &(1..=9).collect::<Vec<_>>(), 1 << 20);
        let (first, batch_position) = ask(&written, 0, 9, None).unwrap();
        assert_eq!((first, ask(&written, 4, 9, Some(batch_position)).unwrap().0), (vec![1, 2, 3, 4], vec![5, 6, 7, 8]));
    }
}
