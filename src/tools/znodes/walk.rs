//! Reads a subtree depth-first, with children sorted by name. It sets no watch, and needs no protocol extension.
//!
//! The walk reads ahead in *rounds*. A round sends requests for the earliest znodes that are known but not yet read, and
//! then takes all replies. So the number of round trips follows the subtree's depth and size, not its number of parents.

use std::collections::BTreeSet;
use std::{mem, vec};

use ringkeeper_client::{Client, Error, Node, Pending};
use ringkeeper_convert::progress::Progress;
use ringkeeper_wire::base::{Acl, Stat, path};
use slab::Slab;

use super::paths;
use crate::error::{Explain, Form, Kind, Outcome};
use crate::output::{Output, start_progress};
use crate::{signals, text};

/// The fewest and the most requests that a round may have. Apache stops reading at 1,000 outstanding requests.
const ROUND_REQUESTS: (usize, usize) = (48, 996);
/// The values that one round asks for have at most this size, unless it asks for only one.
const ROUND_BYTES: usize = 3 << 20;
/// Reading ahead slows down as the znodes that wait for their turn approach this size.
const HELD_BYTES: usize = 12 << 20;
/// A round may fill this part of the room that is left, so that deep branches can finish before the room is gone.
const ROOM_SHARE: usize = 16;
/// A round may always read this much ahead.
const AHEAD_BYTES_MIN: usize = 32 << 10;
/// The memory for a name in a list, besides its text.
const NAME_BYTES: usize = 48;
/// A znode with more siblings than this is probably a leaf. Its children are listed only if its stat shows some.
const FEW_SIBLINGS: usize = 4;

/// The data to read besides names and stats.
#[derive(Clone, Copy, Default)]
pub(crate) struct WalkOptions {
    pub depth: Option<usize>,
    pub data: bool,
    pub acl: bool,
    /// Leave out `/zookeeper`, unless the walk starts there.
    pub skips_system: bool,
    /// Sort by whole paths: `/a-b` then comes between `/a` and `/a/x`.
    pub by_path: bool,
}

#[derive(Default)]
pub(crate) struct Visit {
    pub path: String,
    pub depth: usize,
    /// Whether this znode is the last of its siblings.
    pub is_last: bool,
    /// Whether the walk must wait for the server before the next znode.
    pub precedes_wait: bool,
    pub stat: Stat,
    pub data: Option<Vec<u8>>,
    pub acl: Vec<Acl>,
}

/// With [`WalkOptions::by_path`], a sibling may sort between a znode and its descendants. They are then two entries.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Scope {
    #[default]
    Subtree,
    Znode,
    Descendants,
}

/// A znode that has not been visited yet.
#[derive(Default)]
struct Entry {
    visit: Visit,
    scope: Scope,
    /// Its later siblings, until its first request is sent. The next of them then gets an entry of its own.
    siblings: vec::IntoIter<(String, Scope)>,
    /// The entry that is visited after this one.
    next: Option<usize>,
    expects_leaf: bool,
    has_stat: bool,
    lacks_children: bool,
    lacks_data: bool,
    error: Option<Box<Error>>,
    /// Its share of `Walk::held_bytes`.
    bytes: usize,
}

impl Entry {
    fn is_read(&self) -> bool {
        self.error.is_some() || self.has_stat && !self.lacks_children && !self.lacks_data
    }

    /// What its next requests add to the memory. A value is requested only when its size is known.
    fn next_bytes(&self) -> usize {
        if !self.has_stat {
            return size_of::<Entry>() + self.visit.path.len();
        }
        let count = |is_lacking, count: i32| if is_lacking { count.unsigned_abs() as usize } else { 0 };
        count(self.lacks_data, self.visit.stat.data_length)
            + count(self.lacks_children, self.visit.stat.num_children) * NAME_BYTES
    }
}

/// The requests of a round for one entry.
struct Reads {
    entry: usize,
    children: Option<Pending<(Vec<String>, Stat)>>,
    acl: Option<Pending<(Vec<Acl>, Stat)>>,
    data: Option<Pending<Node>>,
}

pub(crate) struct Walk<'a> {
    client: &'a Client,
    options: WalkOptions,
    entries: Slab<Entry>,
    /// The entry that is visited next.
    head: Option<usize>,
    /// The entries that need requests, with the earliest last.
    unread: Vec<usize>,
    round: Vec<Reads>,
    /// How many requests the next round may have. It starts small, because a list of children may have any size.
    window: usize,
    held_bytes: usize,
    /// The znodes that could not be read. Their descendants are left out, even if those could be read.
    failed: BTreeSet<String>,
    count: usize,
    progress: Progress,
    /// The znodes so far that could not be read for lack of a permission.
    pub denied: Vec<String>,
}

/// Calls `each` for every readable znode. Reports the znodes that may not be read, and fails at the end if there were
/// any. What `each` prints to `out` is written in batches.
pub(crate) fn each_readable(
    visits: impl Iterator<Item = Outcome<Visit>>,
    out: Output,
    mut each: impl FnMut(Visit) -> Outcome,
) -> Outcome {
    let mut denied = 0;
    out.batched(|| {
        visits.into_iter().try_for_each(|visit| match visit {
            Err(failure) if failure.is(Kind::Denied) => {
                out.flush()?;
                failure.report(Form::Text);
                denied += 1;
                Ok(())
            }
            Ok(visit) if visit.precedes_wait => each(visit).and_then(|()| out.flush()),
            visit => each(visit?),
        })
    })?;
    match denied {
        0 => Ok(()),
        _ => Err(Kind::Denied.because(format!("the result lacks {}", text::plural(denied, "subtree")))),
    }
}

impl Walk<'_> {
    pub(crate) fn new<'a>(client: &'a Client, root: &str, options: WalkOptions) -> Walk<'a> {
        let mut walk = Walk {
            client,
            options,
            entries: Slab::new(),
            head: None,
            unread: Vec::new(),
            round: Vec::new(),
            window: ROUND_REQUESTS.0,
            held_bytes: 0,
            failed: BTreeSet::new(),
            count: 0,
            progress: start_progress(),
            denied: Vec::new(),
        };
        walk.head =
            Some(walk.add(Entry { visit: Visit { path: root.to_owned(), ..Visit::default() }, ..Entry::default() }));
        walk.unread.extend(walk.head);
        walk.send_round();
        walk
    }

    pub(crate) fn each_readable(self, out: Output, each: impl FnMut(Visit) -> Outcome) -> Outcome {
        each_readable(self, out, each)
    }

    fn add(&mut self, entry: Entry) -> usize {
        let lacks_data = self.options.data && entry.scope != Scope::Descendants;
        self.entries.insert(Entry { lacks_children: true, lacks_data, ..entry })
    }

    /// Makes an entry for the first of `names`, directly after the entry `after`. That is its parent or its sibling.
    fn link(&mut self, after: usize, is_parent: bool, mut names: vec::IntoIter<(String, Scope)>) -> Option<usize> {
        let (name, scope) = names.next()?;
        let Entry { visit: before, next, expects_leaf, .. } = &self.entries[after];
        let parent = if is_parent { &before.path } else { path::parent(&before.path)? };
        let (path, depth) = (paths::join(parent, &name), before.depth + usize::from(is_parent));
        let visit = Visit { path, depth, is_last: names.len() == 0, ..Visit::default() };
        let expects_leaf = if is_parent { names.len() > FEW_SIBLINGS } else { *expects_leaf };
        let id = self.add(Entry { visit, scope, siblings: names, next: *next, expects_leaf, ..Entry::default() });
        self.entries[after].next = Some(id);
        Some(id)
    }

    fn send_round(&mut self) {
        let mut ahead_bytes = (HELD_BYTES.saturating_sub(self.held_bytes) / ROOM_SHARE).max(AHEAD_BYTES_MIN);
        // The first entries of a round need no room, as long as each can be visited directly after the round.
        let (mut round_bytes, mut requests, mut is_due) = (0, 0, true);
        while let Some(&id) = self.unread.last().filter(|_| requests < self.window) {
            let entry = &mut self.entries[id];
            let bytes = entry.next_bytes();
            let fits = round_bytes + bytes <= ROUND_BYTES && (is_due || bytes <= ahead_bytes);
            if !fits && requests > 0 {
                break;
            }
            ahead_bytes -= if is_due { 0 } else { bytes };
            is_due &= entry.has_stat && !entry.lacks_children;
            (round_bytes, entry.bytes) = (round_bytes + bytes, entry.bytes + bytes);
            let siblings = mem::take(&mut entry.siblings);
            self.unread.pop();
            requests += self.send(id);
            let sibling = self.link(id, false, siblings);
            self.unread.extend(sibling);
        }
        self.held_bytes += round_bytes;
        self.window = (4 * requests).clamp(ROUND_REQUESTS.0, ROUND_REQUESTS.1);
    }

    /// Returns the number of requests.
    fn send(&mut self, id: usize) -> usize {
        let (entry, client) = (&self.entries[id], self.client);
        let (path, asks_for_acl) = (&entry.visit.path, self.options.acl && !entry.has_stat);
        // The ACL comes with a stat, and reading the value checks the same permission as listing would.
        let postpones_list = asks_for_acl && entry.lacks_data && entry.expects_leaf;
        let reads = Reads {
            entry: id,
            children: (entry.lacks_children && !postpones_list).then(|| client.children(path, false)),
            acl: asks_for_acl.then(|| client.acl(path)),
            data: (entry.lacks_data && entry.has_stat).then(|| client.get(path, false)),
        };
        let count = [reads.children.is_some(), reads.acl.is_some(), reads.data.is_some()];
        self.round.push(reads);
        count.into_iter().map(usize::from).sum()
    }

    fn receive_round(&mut self) {
        let (mut unread, held_before) = (Vec::new(), self.held_bytes);
        for reads in mem::take(&mut self.round) {
            let id = reads.entry;
            let mut names = self.receive(reads).unwrap_or_else(|error| {
                self.entries[id].error = Some(Box::new(error));
                Vec::new()
            });
            // The size of a first list is unknown. One that finds no room is read again when its turn is nearer.
            if !names.is_empty() && self.held_bytes > HELD_BYTES.max(held_before + ROUND_BYTES) {
                (names, self.entries[id].lacks_children) = (Vec::new(), true);
            }
            let bytes = names.iter().map(|(name, _)| NAME_BYTES + name.len()).sum::<usize>();
            self.entries[id].bytes += bytes;
            self.held_bytes += bytes;
            unread.extend((!self.entries[id].is_read()).then_some(id));
            unread.extend(self.link(id, true, names.into_iter()));
        }
        // All of them precede the entries that the round has left out.
        self.unread.extend(unread.into_iter().rev());
        if self.held_bytes - held_before > ROUND_BYTES {
            self.window = ROUND_REQUESTS.0;
        }
    }

    /// Stores the replies in their entry. Returns the children to visit, in order.
    fn receive(&mut self, reads: Reads) -> Result<Vec<(String, Scope)>, Error> {
        let (entry, mut names) = (&mut self.entries[reads.entry], Vec::new());
        let visit = &mut entry.visit;
        if let Some(listed) = reads.children {
            ((names, visit.stat), entry.lacks_children) = (listed.wait()?, false);
        }
        if let Some(acl) = reads.acl {
            let stat;
            (visit.acl, stat) = acl.wait()?;
            if entry.lacks_children {
                (visit.stat, entry.lacks_children) = (stat, stat.num_children > 0);
            }
        }
        if let Some(node) = reads.data.map(Pending::wait).transpose()? {
            (visit.data, visit.stat, entry.lacks_data) = (node.data, node.stat, false);
        }
        entry.has_stat = true;
        if names.is_empty() || self.options.depth == Some(visit.depth) || entry.scope == Scope::Znode {
            return Ok(Vec::new());
        }
        // `cp` uses these names as file names, so they must not lead out of the target directory.
        if let Some(name) = names.iter().find(|name| matches!(name.as_str(), "" | "." | "..") || name.contains('/')) {
            return Err(Error::Protocol(format!("the server lists the impossible child {name:?}")));
        }
        if self.options.skips_system && self.client.options().server_path(&visit.path) == "/" {
            names.retain(|name| name != path::name(path::ZOOKEEPER));
        }
        Ok(in_order(names, self.options.by_path))
    }

    /// Whether the entry is left out, because its parent was.
    fn is_orphan(&self, entry: &Entry) -> bool {
        let path = &entry.visit.path;
        let parent = if entry.scope == Scope::Descendants { Some(&**path) } else { path::parent(path) };
        !self.failed.is_empty() && parent.is_some_and(|parent| self.failed.contains(parent))
    }
}

fn in_order(mut names: Vec<String>, by_path: bool) -> Vec<(String, Scope)> {
    names.sort_unstable();
    let mut sorted = Vec::<(String, Scope)>::with_capacity(names.len());
    // The znodes whose descendants come later, with the earliest last.
    let mut postponed = Vec::<String>::new();
    let precedes_descendants = |name: &str, of: &str| name.strip_prefix(of).is_some_and(|rest| rest < "/");
    for name in names {
        if let Some((last, scope)) = sorted.last_mut().filter(|(last, _)| by_path && precedes_descendants(&name, last))
        {
            *scope = Scope::Znode;
            postponed.push(last.clone());
        }
        while let Some(parent) = postponed.pop_if(|parent| !precedes_descendants(&name, parent)) {
            sorted.push((parent, Scope::Descendants));
        }
        sorted.push((name, Scope::Subtree));
    }
    sorted.extend(postponed.into_iter().rev().map(|parent| (parent, Scope::Descendants)));
    sorted
}

impl Iterator for Walk<'_> {
    type Item = Outcome<Visit>;

    fn next(&mut self) -> Option<Outcome<Visit>> {
        loop {
            let head = self.head?;
            if !self.entries[head].is_read() {
                self.receive_round();
                self.client.batch(|| self.send_round());
                let at = &self.entries[head].visit.path;
                self.progress.report_if_due(|| format!("{} znodes read, now at {at}", self.count));
                continue;
            }
            let entry = self.entries.remove(head);
            (self.head, self.held_bytes) = (entry.next, self.held_bytes - entry.bytes);
            let (is_orphan, mut visit) = (self.is_orphan(&entry), entry.visit);
            if is_orphan || entry.error.is_some() {
                self.failed.insert(visit.path.clone());
            }
            match entry.error.map_or(Ok(()), |error| Err(*error)).about(&visit.path) {
                _ if is_orphan => {}
                Ok(()) if entry.scope == Scope::Descendants => {}
                // The znode was deleted after its parent was read.
                Err(failure) if failure.is(Kind::NoNode) && visit.depth > 0 => {}
                outcome => {
                    if outcome.as_ref().is_err_and(|failure| failure.is(Kind::Denied)) {
                        self.denied.push(visit.path.clone());
                    }
                    self.count += 1;
                    visit.precedes_wait = self.head.is_some_and(|next| !self.entries[next].is_read());
                    return Some(signals::check().and(outcome).map(|()| visit));
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn descendants_come_where_their_paths_sort() {
        let names = ["b", "a-b", "a", "a0", "a-b.c", "a.", "a-b.c d", "ab", "b!"];
        let paths = in_order(names.map(String::from).into(), true).into_iter().flat_map(|(name, scope)| {
            let child = (scope != Scope::Znode).then(|| format!("{name}/x"));
            (scope != Scope::Descendants).then_some(name).into_iter().chain(child)
        });
        let expected = BTreeSet::from_iter(names.iter().flat_map(|name| [name.to_string(), format!("{name}/x")]));
        assert_eq!(Vec::from_iter(paths), Vec::from_iter(expected));
    }
}
