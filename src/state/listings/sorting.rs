//! Sorts the children that a parent has at one moment, in slices: each slice becomes a run, and then the runs are merged.

use std::cmp::Ordering;
use std::collections::{BinaryHeap, VecDeque};
use std::sync::Arc;

use super::Slice;
use super::sorted::{Appender, NamePiece, SortedNames};
use crate::tree::{Listing, Node, Tree};

pub(super) struct Sorting {
    /// The children that are in no run yet.
    unread: Option<Listing>,
    runs: BinaryHeap<Run>,
    merged: Appender,
    pub memory: usize,
}

impl Sorting {
    pub fn begin(tree: &Tree, parent: &Node<'_>, slice: &mut Slice) -> Sorting {
        let mut sorting =
            Sorting { unread: None, runs: BinaryHeap::new(), merged: Appender::new(slice.piece_bytes()), memory: 0 };
        let names = (parent.num_children() <= slice.names).then(|| tree.child_names(parent));
        match names.filter(|names| names.iter().map(|name| name.len()).sum::<usize>() <= Slice::BYTES) {
            Some(names) => sorting.add_run(&names, slice),
            None => {
                // The listing shares every chunk of the tree's slots.
                slice.spent += tree.znode_count() / 1024;
                sorting.unread = Some(tree.list_children(parent));
            }
        }
        sorting
    }

    /// Works for one slice. Returns the names once they are whole.
    pub fn advance(&mut self, slice: &mut Slice) -> Option<SortedNames> {
        if let Some(mut listing) = self.unread.take()
            && let names @ [_, ..] = &listing.next_names(slice.names, Slice::BYTES)[..]
        {
            self.add_run(names, slice);
            self.unread = Some(listing);
            return None;
        }
        let end = slice.spent.saturating_add(slice.names);
        while slice.spent < end
            && let Some(mut run) = self.runs.pop()
        {
            let piece = &run.pieces[0];
            // Runs of sequential names do not overlap.
            if run.index == 0 && self.runs.peek().is_none_or(|next| piece.name(piece.count() - 1) < next.head()) {
                self.merged.push_piece(piece.clone());
                run.index = piece.count();
                slice.spent += 1;
            } else {
                self.merged.push(run.head());
                slice.spent += Slice::cost_of(run.head());
                run.index += 1;
            }
            if run.pieces.pop_front_if(|piece| run.index == piece.count()).is_some() {
                run.index = 0;
            }
            if !run.pieces.is_empty() {
                self.runs.push(run);
            }
        }
        self.runs.is_empty().then(|| self.merged.finish())
    }

    fn add_run(&mut self, names: &[&[u8]], slice: &mut Slice) {
        let Some(mut prefix) = names.first().copied() else { return };
        for name in names {
            if !name.starts_with(prefix) {
                prefix = &prefix[..prefix.iter().zip(*name).take_while(|(one, other)| one == other).count()];
            }
        }
        // Most comparisons end at the first bytes in which the names differ.
        let key = |name: &[u8]| {
            let bytes = name[prefix.len()..].iter().zip((0..8).rev());
            bytes.fold(0, |key, (byte, place)| key | u64::from(*byte) << (8 * place))
        };
        let mut keyed = Vec::from_iter(names.iter().map(|name| (key(name), *name)));
        keyed.sort_unstable();
        let mut run = Appender::new(slice.piece_bytes());
        for (_, name) in keyed {
            run.push(name);
            slice.spent += Slice::cost_of(name);
        }
        let run = run.finish();
        self.memory += run.memory();
        self.runs.push(Run { pieces: run.pieces().iter().cloned().collect(), index: 0 });
    }
}

/// Sorted names that are not merged yet. The run with the least head is the greatest, and so comes first in a heap.
struct Run {
    pieces: VecDeque<Arc<NamePiece>>,
    index: usize,
}

impl Run {
    fn head(&self) -> &[u8] {
        self.pieces[0].name(self.index)
    }
}

impl Ord for Run {
    fn cmp(&self, other: &Run) -> Ordering {
        other.head().cmp(self.head())
    }
}

impl PartialOrd for Run {
    fn partial_cmp(&self, other: &Run) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Run {
    fn eq(&self, other: &Run) -> bool {
        self.head() == other.head()
    }
}

impl Eq for Run {}
