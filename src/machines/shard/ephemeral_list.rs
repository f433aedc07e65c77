//! The ephemerals of one moment for `dump`, copied and sorted in slices: there may be millions.

use std::collections::BTreeSet;

use bytes::{Bytes, BytesMut};
use ringkeeper_state::mail::{ShardReport, SurveyKind};
use ringkeeper_state::tree::Listing;
use ringkeeper_wire::base::{SessionId, ShardId, limits};

use super::Shard;

const ARENA_BYTES: usize = 32 << 10;

/// It borrows nothing from its shard, so any thread can finish it.
#[derive(Debug)]
pub struct EphemeralList {
    owners: std::vec::IntoIter<(SessionId, usize)>,
    listing: Listing,
    /// Of the last session in `lists`: how many paths are still in the listing, and the others.
    uncopied: usize,
    sorted: BTreeSet<Bytes>,
    /// For `sorted`. So the final paths are allocated in their order, in which they are quick to print and to free.
    arena: BytesMut,
    lists: Vec<(SessionId, Vec<Box<str>>)>,
}

impl EphemeralList {
    /// `None` if this shard's part in the survey lists no ephemerals.
    pub fn of(shard: &Shard, kind: SurveyKind) -> Option<EphemeralList> {
        (kind == SurveyKind::Dump && shard.settings.shard == ShardId(0)).then(|| {
            let (owners, listing) = shard.tree().list_all_ephemerals();
            let lists = Vec::with_capacity(owners.len());
            EphemeralList {
                owners: owners.into_iter(),
                listing,
                uncopied: 0,
                sorted: BTreeSet::new(),
                arena: BytesMut::with_capacity(ARENA_BYTES),
                lists,
            }
        })
    }

    /// Copies the next slice, and returns whether there may be more.
    pub fn copy_slice(&mut self) -> bool {
        for _ in 0..limits::WATCHES_AT_ONCE {
            if self.uncopied > 0 {
                self.uncopied -= 1;
                self.listing.next(1, |path| {
                    self.arena.extend_from_slice(path.as_bytes());
                    self.sorted.insert(self.arena.split().freeze());
                });
            } else if let (Some(path), Some((_, paths))) = (self.sorted.pop_first(), self.lists.last_mut()) {
                paths.push(String::from_utf8_lossy(&path).into());
            } else if let Some((session, count)) = self.owners.next() {
                self.lists.push((session, Vec::with_capacity(count)));
                self.uncopied = count;
            } else {
                return false;
            }
        }
        true
    }

    /// Copies the rest, and puts the list into its shard's part of a survey.
    pub fn fill(mut self, report: &mut ShardReport) {
        while self.copy_slice() {}
        report.tree.get_or_insert_default().ephemerals = self.lists;
    }
}
