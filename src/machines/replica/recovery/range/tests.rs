//! Tests reading a range for a DIFF: when it is refused, and that it has exactly the missing records.

use std::io::{self, Read};

use ringkeeper_state::journal::SegmentId;
use ringkeeper_state::journal::written::Written;
use ringkeeper_wire::base::{LinkId, Zxid};
use ringkeeper_wire::codec::peer::PacketKind;
use ringkeeper_wire::codec::peer_stream::cut;

use super::{JournalRange, RangeNews, RangeOrder};
use crate::replica::{BootMedia, NoMedia};

/// A disk with nothing but a journal on it, written by the real writer.
pub(crate) struct Disk(pub Written);

impl BootMedia for Disk {
    fn snapshots(&self) -> io::Result<Vec<Zxid>> {
        NoMedia.snapshots()
    }
    fn read_snapshot(&self, zxid: Zxid) -> io::Result<Box<dyn Read>> {
        NoMedia.read_snapshot(zxid)
    }
    fn segments(&self) -> io::Result<Vec<SegmentId>> {
        Ok(self.0.files.keys().copied().collect())
    }
    fn read_segment(&self, segment: SegmentId, bytes: &mut Vec<u8>) -> io::Result<()> {
        bytes.clone_from(self.0.files.get(&segment).ok_or(io::ErrorKind::NotFound)?);
        Ok(())
    }
}

/// The length of each record.
const RECORD_BYTES: usize = 700;

impl Disk {
    /// A journal that starts after `start`, with the records `zxids`, four per batch.
    pub(crate) fn with(start: Zxid, zxids: impl IntoIterator<Item = i64>) -> Disk {
        let mut written = Written::behind(start, 16 << 10);
        written.flush();
        for (count, zxid) in zxids.into_iter().enumerate() {
            written.append(zxid, RECORD_BYTES);
            if count % 4 == 3 {
                written.flush();
            }
        }
        written.flush();
        Disk(written)
    }

    fn order(&self, after: i64, through: i64, bytes_max: u64) -> RangeOrder {
        RangeOrder {
            link: LinkId(3),
            journal: self.0.journal.id(),
            segments: self.0.journal.segments_from(Zxid(after)),
            after: Zxid(after),
            through: Zxid(through),
            bytes_max,
        }
    }

    /// The zxids a learner at `after` is sent, or why not.
    fn range(&self, after: i64, through: i64, bytes_max: u64) -> Result<Vec<i64>, String> {
        let mut range = JournalRange::new(self.order(after, through, bytes_max));
        match step(&mut range, self) {
            RangeNews::Proven { .. } => Ok(read(&mut range, self)),
            RangeNews::Refused { why, .. } => Err(why),
            other => panic!("{other:?}"),
        }
    }
}

fn step(range: &mut JournalRange, disk: &Disk) -> RangeNews {
    loop {
        assert!(range.is_busy());
        if let Some(news) = range.step(disk) {
            return news;
        }
    }
}

fn read(range: &mut JournalRange, disk: &Disk) -> Vec<i64> {
    let mut found = Vec::new();
    loop {
        assert!(!range.is_busy() && range.step(disk).is_none(), "nothing is read ahead");
        range.read_on();
        let RangeNews::Chunk { bytes, is_last, link } = step(range, disk) else { panic!("a chunk was due") };
        assert_eq!(link, LinkId(3));
        let mut rest = &bytes[..];
        while let Some((packet, length)) = cut(rest, 1 << 20).unwrap() {
            rest = &rest[length..];
            match packet.kind {
                PacketKind::Proposal => {
                    assert_eq!(packet.data.unwrap().len(), RECORD_BYTES);
                    found.push(packet.zxid.0);
                }
                kind => assert_eq!((kind, packet.zxid.0), (PacketKind::Commit, *found.last().unwrap())),
            }
        }
        assert!(rest.is_empty());
        assert_eq!(is_last, range.is_over());
        if is_last {
            return found;
        }
    }
}

const ONE: i64 = 1 << 32;
const TWO: i64 = 2 << 32;
const FOUR: i64 = 4 << 32;

/// Epochs 1, 2 and 4; nobody wrote anything in 3.
fn epochs() -> Disk {
    Disk::with(Zxid::ZERO, (1..=9).map(|n| ONE + n).chain((1..=20).map(|n| TWO + n)).chain([FOUR + 1, FOUR + 2]))
}

const ENOUGH: u64 = 1 << 40;

#[test]
fn a_learner_in_the_lineage_gets_all_that_follows_across_epochs() {
    let disk = epochs();
    let all: Vec<i64> = (3..=9).map(|n| ONE + n).chain((1..=20).map(|n| TWO + n)).chain([FOUR + 1]).collect();
    assert_eq!(disk.range(ONE + 2, FOUR + 1, ENOUGH), Ok(all));
    assert_eq!(disk.range(ONE + 9, TWO + 2, ENOUGH), Ok(vec![TWO + 1, TWO + 2]));
    assert_eq!(disk.range(TWO + 20, FOUR + 1, ENOUGH), Ok(vec![FOUR + 1]));
    assert_eq!(disk.range(TWO + 5, TWO + 5, 0), Ok(vec![]));
}

#[test]
fn a_transaction_of_another_lineage_is_not_in_this_one() {
    let disk = epochs();
    for after in [ONE + 10, TWO + 21, 3 * ONE + 1, FOUR + 3, 5] {
        assert!(disk.range(after, FOUR + 2, ENOUGH).is_err(), "{after:#x}");
    }
}

/// The start of an epoch is not a transaction. As in Apache, the journal must then have a record before that zxid.
#[test]
fn an_epoch_that_was_begun_and_not_written_in_counts_as_all_before_it() {
    let disk = epochs();
    let second: Vec<i64> = (1..=20).map(|n| TWO + n).collect();
    assert_eq!(disk.range(TWO, TWO + 20, ENOUGH), Ok(second));
    assert_eq!(disk.range(3 * ONE, FOUR + 2, ENOUGH), Ok(vec![FOUR + 1, FOUR + 2]));
    assert!(disk.range(ONE, TWO + 20, ENOUGH).is_err(), "nothing is known of what was before epoch 1");
    assert!(disk.range(0, TWO + 20, ENOUGH).is_err());
}

#[test]
fn a_lineage_that_begins_with_a_snapshot_leads_on_from_it() {
    let disk = Disk::with(Zxid(ONE + 4), (5..=9).map(|n| ONE + n));
    assert_eq!(disk.range(ONE + 4, ONE + 6, ENOUGH), Ok(vec![ONE + 5, ONE + 6]));
    assert_eq!(disk.range(ONE + 4, ONE + 4, ENOUGH), Ok(vec![]));
    assert!(disk.range(ONE + 3, ONE + 6, ENOUGH).is_err());
}

#[test]
fn a_range_that_is_worth_more_than_a_snapshot_is_refused() {
    let disk = epochs();
    let bytes = 4 * RECORD_BYTES as u64;
    assert_eq!(disk.range(TWO + 1, TWO + 5, bytes).unwrap().len(), 4);
    assert!(disk.range(TWO + 1, TWO + 5, bytes - 1).unwrap_err().contains("more than"));
}

#[test]
fn a_journal_that_does_not_lead_to_what_is_in_memory_is_refused() {
    let disk = epochs();
    assert!(disk.range(TWO + 1, FOUR + 3, ENOUGH).is_err(), "it ends before");
    assert!(disk.range(TWO + 1, 3 * ONE + 1, ENOUGH).is_err(), "it goes past");
    let mut holey = epochs();
    let segments: Vec<SegmentId> = holey.0.files.keys().copied().collect();
    holey.0.files.remove(&segments[1]);
    assert!(holey.range(ONE + 1, FOUR + 1, ENOUGH).is_err());
}

#[test]
fn a_long_range_comes_in_chunks_and_ends_if_its_files_do() {
    let mut disk = Disk::with(Zxid::ZERO, (1..=2000).map(|n| ONE + n));
    assert_eq!(disk.range(ONE + 1, ONE + 2000, ENOUGH).unwrap().len(), 1999);
    let mut range = JournalRange::new(disk.order(ONE + 1, ONE + 2000, ENOUGH));
    assert!(matches!(step(&mut range, &disk), RangeNews::Proven { .. }));
    range.read_on();
    assert!(matches!(step(&mut range, &disk), RangeNews::Chunk { is_last: false, .. }));
    disk.0.files.clear();
    range.read_on();
    let mut news = step(&mut range, &disk);
    while let RangeNews::Chunk { is_last, .. } = news {
        assert!(!is_last);
        range.read_on();
        news = step(&mut range, &disk);
    }
    assert!(matches!(news, RangeNews::Broken { .. }) && range.is_over());
}
