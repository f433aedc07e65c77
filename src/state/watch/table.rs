//! The watch table: a graph between paths and watchers, with one edge for each pair.
//!
//! ```text
//!   path "/a" --- edges [0, 2] ---+        edge 0: ("/a", watcher 7), modes: data, recursive
//!   path "/b" --- edges [1]    --+|        edge 1: ("/b", watcher 7), modes: child
//!   watcher 7 --- edges [0, 1] --++        edge 2: ("/a", watcher 9), modes: data
//! ```
//!
//! Each edge stores its index in both lists, so removing a watch takes constant time. ZooKeeper has a data table and a
//! child table of watches (ZK: WatchManager, DataTree). Here they are bits in the edge's modes.
//!
//! A closed connection may have millions of edges. They lose their effect at once, and are removed a few at a time.

use hashbrown::HashTable;
use ringkeeper_wire::base::{HashSecret, KeyedHash, path};
use ringkeeper_wire::codec::reply::EventKind;
use smallvec::SmallVec;

use crate::names::{Names, PathHash};

/// A connection that watches paths: its slot in the shard.
pub type Watcher = u32;

/// The modes of a watch (parity WA-11, WA-13). The data and the child table are ZooKeeper's two tables of watches.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Mode {
    /// Set by getData and exists: triggers once, in the data table.
    Data,
    /// Set by getChildren: triggers once, in the child table.
    Child,
    /// Set by addWatch with mode 0: stays, in both tables.
    Persistent,
    /// Set by addWatch with mode 1: stays, in the data table, for the whole subtree.
    Recursive,
}

/// The kinds of watches in checkWatches and removeWatches (parity WA-04).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum WatcherKind {
    Children,
    Data,
    Any,
    Persistent,
    Recursive,
}

impl WatcherKind {
    /// The kind with this number on the wire. `None` if there is none: the client gets error -5.
    pub fn from_i32(kind: i32) -> Option<WatcherKind> {
        Some(match kind {
            1 => WatcherKind::Children,
            2 => WatcherKind::Data,
            3 => WatcherKind::Any,
            4 => WatcherKind::Persistent,
            5 => WatcherKind::Recursive,
            _ => return None,
        })
    }
}

const DATA: u8 = 1;
const DATA_PERSISTENT: u8 = 2;
const DATA_RECURSIVE: u8 = 4;
const CHILD: u8 = 8;
const CHILD_PERSISTENT: u8 = 16;
const DATA_TABLE: u8 = DATA | DATA_PERSISTENT | DATA_RECURSIVE;
const CHILD_TABLE: u8 = CHILD | CHILD_PERSISTENT;

#[derive(Clone, Copy, Debug)]
struct Edge {
    /// An index into `WatchTable::paths`.
    path: u32,
    watcher: Watcher,
    index_in_path: u32,
    index_in_watcher: u32,
    /// The watches that are set, as bits such as `DATA` and `CHILD`. An edge without any is removed.
    modes: u8,
}

#[derive(Debug, Default)]
struct PathEntry {
    path: Box<str>,
    /// Indexes into `WatchTable::edges`. Most paths have only one edge, so a lookup checks the first edge directly, and
    /// only the others are in `WatchTable::edge_index`.
    edges: SmallVec<[u32; 2]>,
    /// A superset of the edges' modes, so that a change that matches none can skip the edges. Recomputed whenever all
    /// edges are visited.
    modes: u8,
}

#[derive(Debug, Default)]
struct WatcherEntry {
    edges: Vec<u32>,
    /// The value of `WatchTable::fire_count` when this watcher last matched. It ensures one event per change, even if
    /// the watcher watches several ancestors (parity WA-29).
    last_matched_fire: u64,
    /// The memory of its watches, in bytes, as if it were the only watcher of their paths.
    bytes: usize,
    counts: Counts,
}

/// The numbers of edges with a recursive watch, with a watch in the data table, and with a watch in the child table.
#[derive(Debug, Default)]
struct Counts {
    recursive: u32,
    data: u32,
    child: u32,
}

impl Counts {
    /// Updates the counts when one edge's modes change.
    fn change(&mut self, before: u8, after: u8) {
        let moved = |count: u32, table: u8| count + u32::from(after & table != 0) - u32::from(before & table != 0);
        self.recursive = moved(self.recursive, DATA_RECURSIVE);
        self.data = moved(self.data, DATA_TABLE);
        self.child = moved(self.child, CHILD_TABLE);
    }

    fn subtract(&mut self, other: &Counts) {
        self.recursive -= other.recursive;
        self.data -= other.data;
        self.child -= other.child;
    }
}

/// The memory of an edge, including its entries in the lists and the index.
const EDGE_BYTES: usize = 64;

/// The memory of a watched path, including its index entry.
fn path_bytes(path: &str) -> usize {
    64 + path.len()
}

/// The watches of one shard.
#[derive(Debug)]
pub struct WatchTable {
    hash: KeyedHash,
    /// Maps a path to its index in `paths`.
    path_index: Names,
    paths: Vec<PathEntry>,
    /// The unused positions in `paths`. `free_edges` is the same for `edges`.
    free_paths: Vec<u32>,
    /// Maps a (path, watcher) pair to its index in `edges`.
    edge_index: SplitIndex,
    edges: Vec<Edge>,
    free_edges: Vec<u32>,
    /// Indexed by [`Watcher`].
    watchers: Vec<WatcherEntry>,
    /// Edges of closed connections that are not removed yet, and their memory as [`WatchTable::bytes_of`] counts it.
    dead_edges: Vec<u32>,
    dead_bytes: usize,
    /// The totals of all open connections.
    counts: Counts,
    /// One bit for each length that the path of a recursive watch may have. A change looks up only the ancestors with
    /// such a length, because hashing every prefix of a deep path takes quadratic time.
    recursive_lengths: Vec<u64>,
    fire_count: u64,
    /// The estimated memory of all paths and edges, including the dead edges.
    bytes: usize,
}

impl WatchTable {
    pub fn new(secret: HashSecret) -> WatchTable {
        WatchTable {
            hash: KeyedHash::new(secret),
            path_index: Names::new(secret),
            paths: Vec::new(),
            free_paths: Vec::new(),
            edge_index: SplitIndex::new(),
            edges: Vec::new(),
            free_edges: Vec::new(),
            watchers: Vec::new(),
            dead_edges: Vec::new(),
            dead_bytes: 0,
            counts: Counts::default(),
            recursive_lengths: Vec::new(),
            fire_count: 0,
            bytes: 0,
        }
    }

    /// Sets a watch. Setting the same one again changes nothing (parity WA-14).
    pub fn arm(&mut self, watcher: Watcher, path: &str, mode: Mode) {
        let modes = match mode {
            Mode::Data => DATA,
            Mode::Child => CHILD,
            Mode::Persistent => DATA_PERSISTENT | CHILD_PERSISTENT,
            Mode::Recursive => DATA_RECURSIVE,
        };
        if modes == DATA_RECURSIVE {
            self.note_recursive_length(path.len());
        }
        // Remove one dead edge per new watch, so that reconnecting clients cannot pile up dead edges.
        self.sweep(1);
        let path = self.find_or_add_path(path);
        self.paths[path as usize].modes |= modes;
        let edge = self.find_or_add_edge(path, watcher);
        self.set_modes(edge, self.edges[edge as usize].modes | modes);
    }

    fn note_recursive_length(&mut self, length: usize) {
        if self.counts.recursive == 0 {
            self.recursive_lengths.clear();
        }
        self.recursive_lengths.resize(self.recursive_lengths.len().max(length / 64 + 1), 0);
        self.recursive_lengths[length / 64] |= 1 << (length % 64);
    }

    fn may_be_watched_recursively(&self, path: &str) -> bool {
        self.recursive_lengths.get(path.len() / 64).is_some_and(|bits| bits >> (path.len() % 64) & 1 == 1)
    }

    /// Triggers the watches for a committed change of `path`: those in the data table, and for a deletion also those in
    /// the child table. Appends each watcher to `triggered_watchers` once, and removes the watches that trigger once
    /// (parity WA-20..WA-35). Returns the number of matches in the data and in the child table (parity ME-64).
    ///
    /// For `NodeChildrenChanged`, `path` is the parent, and only the child table counts.
    pub fn fire(&mut self, kind: EventKind, path: &str, triggered_watchers: &mut Vec<Watcher>) -> (usize, usize) {
        let start = triggered_watchers.len();
        self.fire_count += 1;
        if kind == EventKind::NodeChildrenChanged {
            self.trigger_path(path, CHILD_TABLE, triggered_watchers);
            return (0, triggered_watchers.len() - start);
        }
        self.trigger_path(path, DATA_TABLE, triggered_watchers);
        let mut up = if self.counts.recursive > 0 { path::parent(path) } else { None };
        while let Some(ancestor) = up {
            if self.may_be_watched_recursively(ancestor) {
                self.trigger_path(ancestor, DATA_RECURSIVE, triggered_watchers);
            }
            up = path::parent(ancestor);
        }
        let data_matches = triggered_watchers.len() - start;
        if kind != EventKind::NodeDeleted {
            return (data_matches, 0);
        }
        // A deletion triggers both tables, but a connection gets one event for it.
        let child_matches = self.count_matches(path, CHILD_TABLE);
        self.trigger_path(path, CHILD_TABLE, triggered_watchers);
        (data_matches, child_matches)
    }

    /// Whether a watch of that kind is set (parity WA-60).
    pub fn is_armed(&self, watcher: Watcher, path: &str, kind: WatcherKind) -> bool {
        let wanted = match kind {
            WatcherKind::Children => CHILD,
            WatcherKind::Data => DATA,
            WatcherKind::Persistent => DATA_PERSISTENT,
            WatcherKind::Recursive => DATA_RECURSIVE,
            WatcherKind::Any => DATA_TABLE | CHILD_TABLE,
        };
        self.find(watcher, path).is_some_and(|edge| self.edges[edge as usize].modes & wanted != 0)
    }

    /// Removes the watches of that kind; false if there were none (parity WA-61).
    pub fn disarm(&mut self, watcher: Watcher, path: &str, kind: WatcherKind) -> bool {
        let Some(edge) = self.find(watcher, path) else { return false };
        let removed = match kind {
            WatcherKind::Children => CHILD,
            WatcherKind::Data => DATA,
            WatcherKind::Persistent => DATA_PERSISTENT | CHILD_PERSISTENT,
            WatcherKind::Recursive => DATA_RECURSIVE,
            WatcherKind::Any => DATA_TABLE | CHILD_TABLE,
        };
        let modes = self.edges[edge as usize].modes;
        self.set_modes(edge, modes & !removed);
        modes & removed != 0
    }

    /// Ends all watches of a closed connection (parity WA-15). [`WatchTable::sweep`] frees their memory.
    pub fn forget(&mut self, watcher: Watcher) {
        let Some(entry) = self.watchers.get_mut(watcher as usize).map(std::mem::take) else { return };
        self.counts.subtract(&entry.counts);
        self.dead_bytes += entry.bytes;
        self.dead_edges.extend(entry.edges);
    }

    /// Removes up to `count` edges of closed connections.
    #[inline]
    pub fn sweep(&mut self, count: usize) {
        if !self.dead_edges.is_empty() {
            self.remove_dead_edges(count.min(self.dead_edges.len()));
        }
    }

    fn remove_dead_edges(&mut self, count: usize) {
        const PREFETCHED: usize = 64;
        let mut unwatched = Vec::with_capacity(count);
        for _ in 0..count {
            let edge = self.dead_edges.pop().expect("counted by the caller");
            let Edge { path, watcher, index_in_path, .. } = self.edges[edge as usize];
            self.dead_bytes -= EDGE_BYTES + path_bytes(&self.paths[path as usize].path);
            unwatched.extend(self.detach_from_path(edge, path, watcher, index_in_path).map(|hash| (hash, path)));
        }
        // Prefetch in a separate loop, so that the cache misses overlap.
        for group in unwatched.chunks(PREFETCHED) {
            group.iter().for_each(|(hash, _)| self.path_index.prefetch(*hash));
            group.iter().for_each(|(hash, path)| self.path_index.remove(*hash, *path));
        }
    }

    /// How many edges wait for [`WatchTable::sweep`].
    pub fn forgotten_count(&self) -> usize {
        self.dead_edges.len()
    }

    /// Whether the edge belongs to an open connection. Its watcher number does not show that, because a new connection
    /// may have reused the number. So this checks that the watcher's list still contains the edge.
    fn is_live(&self, edge: u32) -> bool {
        let Edge { watcher, index_in_watcher, .. } = self.edges[edge as usize];
        self.dead_edges.is_empty()
            || self.watchers[watcher as usize].edges.get(index_in_watcher as usize) == Some(&edge)
    }

    /// Whether the edge is a watch with one of these modes.
    fn has_live_watch(&self, edge: u32, modes: u8) -> bool {
        self.edges[edge as usize].modes & modes != 0 && self.is_live(edge)
    }

    /// The memory of the watches of all open connections, in bytes.
    pub fn bytes(&self) -> usize {
        self.bytes.saturating_sub(self.dead_bytes)
    }

    /// The memory of `watcher`'s watches, in bytes, as if it were the only watcher of their paths.
    pub fn bytes_of(&self, watcher: Watcher) -> usize {
        self.watchers.get(watcher as usize).map_or(0, |entry| entry.bytes)
    }

    /// How many paths `watcher` watches in any mode.
    pub fn path_count_of(&self, watcher: Watcher) -> usize {
        self.watchers.get(watcher as usize).map_or(0, |entry| entry.edges.len())
    }

    /// Whether `watcher` watches this path in any mode.
    pub fn is_watching(&self, watcher: Watcher, path: &str) -> bool {
        self.find(watcher, path).is_some()
    }

    /// Watches in both tables (gauge watch_count, parity WA-66).
    pub fn watch_count(&self) -> usize {
        self.counts.data as usize + self.counts.child as usize
    }

    /// The number of pairs (connection, path) in the data table (`wchs`).
    #[cfg(test)]
    pub(crate) fn data_watch_count(&self) -> usize {
        self.counts.data as usize
    }

    pub fn is_empty(&self) -> bool {
        self.watch_count() == 0
    }

    /// Paths with a watch in the data table, in no particular (but repeatable) order.
    #[cfg(test)]
    pub(crate) fn data_paths(&self) -> impl Iterator<Item = &str> {
        self.paths
            .iter()
            .filter(|entry| entry.edges.iter().any(|edge| self.has_live_watch(*edge, DATA_TABLE)))
            .map(|entry| &*entry.path)
    }

    /// Passes the watches of up to `max` edges to `sink`, starting at edge `from`. Returns the next `from`, if any.
    pub fn scan(&self, from: u32, max: u32, mut sink: impl FnMut(Watcher, &str, Mode)) -> Option<u32> {
        const MODES: [(u8, Mode); 4] = [
            (DATA, Mode::Data),
            (CHILD, Mode::Child),
            (DATA_PERSISTENT, Mode::Persistent),
            (DATA_RECURSIVE, Mode::Recursive),
        ];
        let end = from.saturating_add(max).min(self.edges.len() as u32);
        for at in from..end {
            let Edge { path, watcher, index_in_watcher, modes, .. } = self.edges[at as usize];
            // Free and dead edges are in no watcher's list.
            if self.watchers[watcher as usize].edges.get(index_in_watcher as usize) == Some(&at) {
                let set = MODES.iter().filter(|(bit, _)| modes & bit != 0);
                set.for_each(|(_, mode)| sink(watcher, &self.paths[path as usize].path, *mode));
            }
        }
        ((end as usize) < self.edges.len()).then_some(end)
    }

    /// As [`WatchTable::scan`], for the data table, and once for each pair of watcher and path.
    pub fn scan_data(&self, from: u32, max: u32, mut sink: impl FnMut(Watcher, &str)) -> Option<u32> {
        let mut last = None;
        self.scan(from, max, |watcher, path, mode| {
            // `scan` reports the modes of one edge consecutively, so comparing with the last pair removes duplicates.
            let pair = Some((watcher, path.as_ptr()));
            if mode != Mode::Child && std::mem::replace(&mut last, pair) != pair {
                sink(watcher, path);
            }
        })
    }

    fn find(&self, watcher: Watcher, path: &str) -> Option<u32> {
        self.find_edge(self.find_path(path)?, watcher)
    }

    fn find_path(&self, path: &str) -> Option<u32> {
        let hash = self.path_index.hash(path.as_bytes());
        self.path_index.candidates(hash).find(|at| *self.paths[*at as usize].path == *path)
    }

    fn find_edge(&self, path: u32, watcher: Watcher) -> Option<u32> {
        let is_match = |at: &u32| (self.edges[*at as usize].path, self.edges[*at as usize].watcher) == (path, watcher);
        match self.paths[path as usize].edges[..] {
            [first, ..] if is_match(&first) && self.is_live(first) => Some(first),
            [] | [_] => None,
            _ => self.edge_index.find(self.hash.of(&(path, watcher)), |at| is_match(at) && self.is_live(*at)),
        }
    }

    fn find_or_add_path(&mut self, path: &str) -> u32 {
        if let Some(at) = self.find_path(path) {
            return at;
        }
        let entry = PathEntry { path: path.into(), edges: SmallVec::new(), modes: 0 };
        let at = match self.free_paths.pop() {
            Some(at) => {
                self.paths[at as usize] = entry;
                at
            }
            None => {
                self.paths.push(entry);
                (self.paths.len() - 1) as u32
            }
        };
        self.path_index.insert(self.path_index.hash(path.as_bytes()), at);
        self.bytes += path_bytes(path);
        at
    }

    fn find_or_add_edge(&mut self, path: u32, watcher: Watcher) -> u32 {
        if let Some(edge) = self.find_edge(path, watcher) {
            return edge;
        }
        if self.watchers.len() <= watcher as usize {
            self.watchers.resize_with(watcher as usize + 1, WatcherEntry::default);
        }
        let index_in_path = self.paths[path as usize].edges.len() as u32;
        let index_in_watcher = self.watchers[watcher as usize].edges.len() as u32;
        let edge = Edge { path, watcher, index_in_path, index_in_watcher, modes: 0 };
        let at = match self.free_edges.pop() {
            Some(at) => {
                self.edges[at as usize] = edge;
                at
            }
            None => {
                self.edges.push(edge);
                (self.edges.len() - 1) as u32
            }
        };
        self.paths[path as usize].edges.push(at);
        self.watchers[watcher as usize].edges.push(at);
        let hash = |at: &u32| self.hash.of(&(self.edges[*at as usize].path, self.edges[*at as usize].watcher));
        // A path's first edge is not indexed.
        if index_in_path > 0 {
            self.edge_index.insert(at, hash);
        }
        self.watchers[watcher as usize].bytes += EDGE_BYTES + path_bytes(&self.paths[path as usize].path);
        self.bytes += EDGE_BYTES;
        at
    }

    /// The index of `path`, unless it is known to have no watch with one of these modes.
    fn find_watched(&self, path: &str, modes: u8) -> Option<u32> {
        self.find_path(path).filter(|at| self.paths[*at as usize].modes & modes != 0)
    }

    /// Triggers the watches on exactly this path that have one of the `triggered` modes. Removes those that trigger once.
    fn trigger_path(&mut self, path: &str, triggered: u8, triggered_watchers: &mut Vec<Watcher>) {
        const ONE_SHOT: u8 = DATA | CHILD;
        let Some(path) = self.find_watched(path, triggered) else { return };
        let mut modes_left = 0;
        // From the last to the first, because the last edge takes the place of a removed one.
        for i in (0..self.paths[path as usize].edges.len()).rev() {
            let at = self.paths[path as usize].edges[i];
            let Edge { watcher, modes, .. } = self.edges[at as usize];
            let kept = modes & !(triggered & ONE_SHOT);
            modes_left |= kept;
            if !self.has_live_watch(at, triggered) {
                continue;
            }
            let entry = &mut self.watchers[watcher as usize];
            if entry.last_matched_fire != self.fire_count {
                entry.last_matched_fire = self.fire_count;
                triggered_watchers.push(watcher);
            }
            if kept != modes {
                self.set_modes(at, kept);
            }
        }
        self.paths[path as usize].modes = modes_left;
    }

    fn count_matches(&self, path: &str, table: u8) -> usize {
        let Some(path) = self.find_watched(path, table) else { return 0 };
        self.paths[path as usize].edges.iter().filter(|edge| self.has_live_watch(**edge, table)).count()
    }

    fn set_modes(&mut self, edge: u32, modes: u8) {
        let before = std::mem::replace(&mut self.edges[edge as usize].modes, modes);
        self.counts.change(before, modes);
        self.watchers[self.edges[edge as usize].watcher as usize].counts.change(before, modes);
        if modes == 0 {
            self.remove_edge(edge);
        }
    }

    fn remove_edge(&mut self, edge: u32) {
        let Edge { path, watcher, index_in_path, index_in_watcher, .. } = self.edges[edge as usize];
        let entry = &mut self.watchers[watcher as usize];
        entry.bytes -= EDGE_BYTES + path_bytes(&self.paths[path as usize].path);
        let of_watcher = &mut entry.edges;
        of_watcher.swap_remove(index_in_watcher as usize);
        if let Some(moved) = of_watcher.get(index_in_watcher as usize) {
            self.edges[*moved as usize].index_in_watcher = index_in_watcher;
        }
        if of_watcher.is_empty() {
            *of_watcher = Vec::new();
        }
        if let Some(hash) = self.detach_from_path(edge, path, watcher, index_in_path) {
            self.path_index.remove(hash, path);
        }
    }

    /// Frees the edge, and moves the last edge of the path's list into its position. If the path has no edge left,
    /// frees the path too, and returns its hash. The caller must then remove that hash from `path_index`.
    #[inline(always)]
    fn detach_from_path(&mut self, edge: u32, path: u32, watcher: Watcher, index_in_path: u32) -> Option<PathHash> {
        self.free_edges.push(edge);
        self.bytes -= EDGE_BYTES;
        let entry = &mut self.paths[path as usize];
        let moved = entry.edges.pop().expect("the edge is in its path's list");
        if index_in_path > 0 {
            self.edge_index.remove(self.hash.of(&(path, watcher)), edge);
        }
        if moved != edge {
            entry.edges[index_in_path as usize] = moved;
            self.edges[moved as usize].index_in_path = index_in_path;
            if index_in_path == 0 {
                // The moved edge is now the path's first, which is not indexed.
                self.edge_index.remove(self.hash.of(&(path, self.edges[moved as usize].watcher)), moved);
            }
        }
        if index_in_path > 0 || moved != edge {
            return None;
        }
        let gone = std::mem::take(entry);
        self.bytes -= path_bytes(&gone.path);
        self.free_paths.push(path);
        Some(self.path_index.hash(gone.path.as_bytes()))
    }
}

const PARTS: usize = 256;

/// A hash table of vector indexes, split into many small tables. Resizing rehashes every entry, so a single table with
/// two million watches would block its core for half a second.
///
/// It is never iterated, so its order cannot affect determinism.
#[derive(Debug)]
struct SplitIndex(Box<[HashTable<u32>; PARTS]>);

/// Selects the small table, using hash bits that the table itself does not depend on.
fn part(hash: u64) -> usize {
    (hash >> 40) as usize % PARTS
}

impl SplitIndex {
    fn new() -> SplitIndex {
        SplitIndex(Box::new([const { HashTable::new() }; PARTS]))
    }

    fn find(&self, hash: u64, is_match: impl Fn(&u32) -> bool) -> Option<u32> {
        self.0[part(hash)].find(hash, is_match).copied()
    }

    fn insert(&mut self, place: u32, hash_of: impl Fn(&u32) -> u64) {
        let hash = hash_of(&place);
        self.0[part(hash)].insert_unique(hash, place, hash_of);
    }

    fn remove(&mut self, hash: u64, place: u32) {
        if let Ok(entry) = self.0[part(hash)].find_entry(hash, |other| *other == place) {
            entry.remove();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_visits_no_path_whose_watches_it_cannot_trigger() {
        let (mut table, mut triggered_watchers) = (WatchTable::new(HashSecret::default()), Vec::new());
        let visits = |table: &WatchTable| {
            [DATA_TABLE, DATA_RECURSIVE, CHILD_TABLE].map(|it| table.find_watched("/a", it).is_some())
        };
        (0..100).for_each(|watcher| table.arm(watcher, "/a", Mode::Child));
        assert_eq!(visits(&table), [false, false, true]);

        table.arm(0, "/a", Mode::Data);
        assert_eq!(visits(&table), [true, false, true]);
        table.fire(EventKind::NodeDataChanged, "/a", &mut triggered_watchers);
        assert_eq!((visits(&table), &triggered_watchers[..]), ([false, false, true], &[0][..]));

        // The path's `modes` keep the bit of a removed watch until the next change visits its edges.
        table.arm(100, "/elsewhere", Mode::Recursive);
        table.arm(1, "/a", Mode::Recursive);
        table.disarm(1, "/a", WatcherKind::Recursive);
        table.fire(EventKind::NodeDataChanged, "/a/b", &mut triggered_watchers);
        assert_eq!((visits(&table), triggered_watchers.len()), ([false, false, true], 1));

        table.arm(0, "/a", Mode::Data);
        table.fire(EventKind::NodeChildrenChanged, "/a", &mut triggered_watchers);
        assert_eq!((visits(&table), triggered_watchers.len()), ([true, false, false], 101));
    }
}
