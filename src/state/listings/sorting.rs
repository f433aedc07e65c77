//! An incremental merge sort of a znode's child names, so that a large parent does not block its shard.
//!
//! Each call does one slice of the work, on a frozen copy of the children. The first slices each read some of the
//! names, and turn them into a sorted list, which is stored in pieces (`sorted.rs`). The later slices merge these
//! lists.

use std::cmp::Ordering;
use std::collections::binary_heap::PeekMut;
use std::collections::{BinaryHeap, VecDeque};
use std::sync::Arc;

use super::Slice;
use super::sorted::{Appender, NamePiece, SortedNames};
use crate::tree::{Listing, Node, Tree};

pub(super) struct Sorting {
    /// The children that are in no sorted list yet.
    unread: Option<Listing>,
    /// The sorted lists, until merging starts.
    sorted_lists: Vec<SortedNames>,
    /// The sorted lists that are being merged.
    merging: BinaryHeap<SortedList>,
    /// The length of the prefix that all names share.
    prefix_len: usize,
    /// The result so far.
    merged: Appender,
    /// The memory of all sorted lists, in bytes.
    pub memory: usize,
}

impl Sorting {
    pub(super) fn begin(tree: &Tree, parent: &Node<'_>, slice: &mut Slice) -> Sorting {
        let mut sorting = Sorting {
            unread: None,
            sorted_lists: Vec::new(),
            prefix_len: 0,
            merging: BinaryHeap::new(),
            merged: Appender::new(slice.piece_bytes()),
            memory: 0,
        };
        // If all names fit into one slice, sort them at once and make no frozen copy.
        let names = (parent.num_children() <= slice.budget).then(|| tree.child_names(parent));
        match names.filter(|names| names.iter().map(|name| name.len()).sum::<usize>() <= Slice::BYTES) {
            Some(names) => sorting.add_sorted_list(&names, slice),
            None => {
                // The frozen copy is copy-on-write, but making it takes time in proportion to the size of the whole
                // tree. Charge for that.
                slice.spent += tree.znode_count() / 1024;
                sorting.unread = Some(tree.list_children(parent));
            }
        }
        sorting
    }

    /// Does one slice of work. Returns the names when they are completely sorted.
    pub(super) fn advance(&mut self, slice: &mut Slice) -> Option<SortedNames> {
        if let Some(mut listing) = self.unread.take()
            && let names @ [_, ..] = &listing.next_names(slice.budget, Slice::BYTES)[..]
        {
            self.add_sorted_list(names, slice);
            self.unread = Some(listing);
            return None;
        }
        if !self.sorted_lists.is_empty() {
            self.begin_merge();
        }
        let end = slice.spent.saturating_add(slice.budget);
        while slice.spent < end {
            let can_move_piece = self.has_piece_in_order();
            let Some(mut list) = self.merging.peek_mut() else { break };
            let taken = if can_move_piece {
                self.merged.push_piece(list.pieces[0].clone());
                slice.spent += 1;
                list.pieces[0].count()
            } else {
                self.merged.push(list.head());
                slice.spent += Slice::cost_of(list.head());
                1
            };
            if !list.skip(taken, self.prefix_len) {
                PeekMut::pop(list);
            }
        }
        self.merging.is_empty().then(|| self.merged.finish())
    }

    fn begin_merge(&mut self) {
        let sorted_lists = std::mem::take(&mut self.sorted_lists);
        let ends = sorted_lists
            .iter()
            .map(SortedNames::pieces)
            .flat_map(|list| [list[0].name(0), list[list.len() - 1].last()]);
        self.prefix_len = common_prefix_len(ends);
        self.merging.extend(sorted_lists.iter().map(SortedNames::pieces).map(|pieces| SortedList {
            key: key(pieces[0].name(0), self.prefix_len),
            pieces: pieces.iter().cloned().collect(),
            index: 0,
        }));
    }

    /// Whether the next piece sorts before all other names, so that it can be moved whole. That is common for
    /// sequential znodes, whose sorted lists do not overlap.
    fn has_piece_in_order(&mut self) -> bool {
        let Some(list) = self.merging.peek_mut().filter(|list| list.index == 0).map(PeekMut::pop) else { return false };
        let is_first = self.merging.peek().is_none_or(|next| list.pieces[0].last() < next.head());
        self.merging.push(list);
        is_first
    }

    fn add_sorted_list(&mut self, names: &[&[u8]], slice: &mut Slice) {
        let prefix_len = common_prefix_len(names.iter().copied());
        let mut keyed = Vec::from_iter(names.iter().map(|name| (key(name, prefix_len), *name)));
        keyed.sort_unstable();
        let mut list = Appender::new(slice.piece_bytes());
        for (_, name) in keyed {
            list.push(name);
            slice.spent += Slice::cost_of(name);
        }
        let list = list.finish();
        self.memory += list.memory();
        self.sorted_lists.extend((list.count() > 0).then_some(list));
    }
}

fn common_prefix_len<'a>(names: impl Iterator<Item = &'a [u8]>) -> usize {
    let prefix = names.reduce(|prefix, name| match name.starts_with(prefix) {
        true => prefix,
        false => &prefix[..prefix.iter().zip(name).take_while(|(one, other)| one == other).count()],
    });
    prefix.map_or(0, <[u8]>::len)
}

/// The first eight bytes after the common prefix. They decide most comparisons.
fn key(name: &[u8], prefix_len: usize) -> u64 {
    let rest = &name[prefix_len..];
    let padded = || std::array::from_fn(|at| rest.get(at).copied().unwrap_or(0));
    u64::from_be_bytes(rest.first_chunk().copied().unwrap_or_else(padded))
}

/// Sorted names that are not merged yet. `Ord` is reversed, so that the max-heap yields the smallest name first.
struct SortedList {
    /// The sort key of the list's next name.
    key: u64,
    pieces: VecDeque<Arc<NamePiece>>,
    /// The position of the next name in the first piece.
    index: usize,
}

impl SortedList {
    fn head(&self) -> &[u8] {
        self.pieces[0].name(self.index)
    }

    /// Skips `names` names of the first piece. Returns whether the list has names left.
    fn skip(&mut self, names: usize, prefix_len: usize) -> bool {
        self.index += names;
        if self.pieces.pop_front_if(|piece| self.index == piece.count()).is_some() {
            self.index = 0;
        }
        let Some(piece) = self.pieces.front() else { return false };
        self.key = key(piece.name(self.index), prefix_len);
        true
    }
}

impl Ord for SortedList {
    fn cmp(&self, other: &SortedList) -> Ordering {
        other.key.cmp(&self.key).then_with(|| other.head().cmp(self.head()))
    }
}

impl PartialOrd for SortedList {
    fn partial_cmp(&self, other: &SortedList) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for SortedList {
    fn eq(&self, other: &SortedList) -> bool {
        self.head() == other.head()
    }
}

impl Eq for SortedList {}
