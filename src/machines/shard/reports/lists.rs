//! Collects a shard's connections, watches and ephemerals for reports such as `cons`, `wchc` and `dump`. There may be
//! millions of each.
//!
//! The shard only copies the entries, one [`ListSlice`] at a time. [`Lists`] borrows nothing from the shard, so another
//! thread can merge and sort them.
//!
//! A watch or connection that exists throughout is listed once. It may be missing if it is added or removed meanwhile.
//! The ephemerals are a consistent snapshot.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use ringkeeper_state::mail::{ConnReport, ShardReport, SurveyKind};
use ringkeeper_state::tree::Listing;
use ringkeeper_wire::base::{ConnId, SessionId, ShardId};

use crate::shard::Shard;
use crate::shard::clients::conn::Phase;
use crate::shard::limits::budget::{self, Cost, ENTRY_COST};

const PATH_OVERHEAD_BYTES: usize = 56;
/// A listed path counts this many times, because it is copied again when the report is formatted as text or JSON.
const COPIES_PER_PATH: usize = 3;
/// The costs of copying a connection and a watch.
const CONNECTION_COST: Cost = 10 * ENTRY_COST;
const WATCH_COST: Cost = 3 * ENTRY_COST;

type Paths = BTreeSet<Box<str>>;

/// Where the next slice begins.
#[derive(Clone, Copy, Debug)]
pub struct ListCursor {
    kind: SurveyKind,
    /// The next index in the connection table or the watch table.
    at: u32,
}

/// One batch of copied entries.
#[derive(Debug, Default)]
pub struct ListSlice {
    connections: Vec<ConnReport>,
    /// The watches, each with the range of its path in `paths`.
    watches: Vec<(ConnId, SessionId, Range<usize>)>,
    paths: String,
    /// The shard's part of the free memory for clients.
    free_bytes: usize,
    next: Option<ListCursor>,
}

/// Accumulates one shard's slices for a survey.
#[derive(Debug)]
pub struct Lists {
    kind: SurveyKind,
    report: ShardReport,
    next: Option<ListCursor>,
    /// Each session with its number of ephemerals, and an iterator over all their paths, session by session.
    ephemerals: Option<(Vec<(SessionId, usize)>, Listing)>,
    watched: Watched,
}

#[derive(Debug, Default)]
struct Watched {
    /// The connections with watches. Their paths are collected only for `SurveyKind::Watches`.
    by_conn: BTreeMap<ConnId, (SessionId, Paths)>,
    /// All watched paths. Collected only for `SurveyKind::WatchSummary`.
    paths: Paths,
    /// The estimated memory of the collected paths, including later copies.
    bytes: usize,
}

/// Whether a survey of this kind grows with the clients or their data.
pub(crate) fn has_lists(kind: SurveyKind) -> bool {
    use SurveyKind::{AllConnections, Connections, Dump, WatchSummary, Watches};
    matches!(kind, Connections { .. } | AllConnections | Dump | WatchSummary | Watches)
}

impl Lists {
    pub fn begin(shard: &mut Shard, kind: SurveyKind) -> Lists {
        // All shards have the same tree, so only the first lists the ephemerals.
        let has_ephemerals = kind == SurveyKind::Dump && shard.settings.shard == ShardId(0);
        Lists {
            kind,
            report: shard.report_without_lists(kind),
            next: has_lists(kind).then_some(ListCursor { kind, at: 0 }),
            ephemerals: has_ephemerals.then(|| shard.tree().list_all_ephemerals()),
            watched: Watched::default(),
        }
    }

    /// `None` when all slices are added.
    pub fn cursor(&self) -> Option<ListCursor> {
        self.next
    }

    /// Merges a slice. If the watched paths exceed the free client memory, discards them all and stops. The report then
    /// has a watch count but no paths, which marks the list as too long.
    pub fn add(&mut self, slice: ListSlice) {
        self.next = slice.next;
        self.report.connections.extend(slice.connections);
        self.report.watch_pairs += slice.watches.len() as u64;
        let watched = &mut self.watched;
        for (conn, session, range) in slice.watches {
            let (_, conn_paths) = watched.by_conn.entry(conn).or_insert_with(|| (session, Paths::new()));
            // `wchc` and `wchp` print each connection's paths. `wchs` only counts the distinct paths.
            let (paths, copies) =
                if self.kind == SurveyKind::Watches { (conn_paths, COPIES_PER_PATH) } else { (&mut watched.paths, 1) };
            let path = &slice.paths[range];
            if paths.insert(path.into()) {
                watched.bytes += copies * (PATH_OVERHEAD_BYTES + path.len());
            }
        }
        if watched.bytes > slice.free_bytes {
            *watched = Watched::default();
            self.next = None;
        }
    }

    /// How many connections, watches and ephemerals have been found.
    pub fn line_count(&self) -> u64 {
        let ephemerals: usize = self.ephemerals.iter().flat_map(|(owners, _)| owners).map(|(_, count)| count).sum();
        self.report.watch_pairs + (self.report.connections.len() + ephemerals) as u64
    }

    pub fn finish(self) -> ShardReport {
        let Lists { kind, mut report, ephemerals, watched, .. } = self;
        report.watching_connections = watched.by_conn.len() as u64;
        report.watched_paths = Vec::from_iter(watched.paths);
        if kind == SurveyKind::Watches {
            report.watches =
                watched.by_conn.into_values().map(|(owner, paths)| (owner, Vec::from_iter(paths))).collect();
        }
        if let Some((owners, mut listing)) = ephemerals {
            for (owner, count) in owners {
                let mut paths = Vec::with_capacity(count);
                for _ in 0..count {
                    listing.next(1, |path| paths.push(path.into()));
                }
                paths.sort_unstable();
                report.tree.get_or_insert_default().ephemerals.push((owner, paths));
            }
        }
        report
    }
}

impl ListCursor {
    /// Copies as much as the turn's budget allows.
    pub fn copy_slice(self, shard: &mut Shard) -> ListSlice {
        let free_bytes = shard.clients.allowance.watch_list_bytes_limit(shard.clients.memory());
        let mut slice = ListSlice { free_bytes, next: Some(self), ..ListSlice::default() };
        let mut budget_left = shard.slice_nanos();
        while let Some(cursor) = slice.next
            && budget_left > 0
        {
            let cost = match self.kind {
                SurveyKind::Watches | SurveyKind::WatchSummary => slice.copy_watch(shard, cursor),
                _ => slice.copy_connection(shard, cursor),
            };
            shard.charge(cost);
            budget_left = budget_left.saturating_sub(cost);
        }
        slice
    }
}

impl ListSlice {
    fn copy_watch(&mut self, Shard { clients, .. }: &Shard, ListCursor { kind, at }: ListCursor) -> Cost {
        let start = self.paths.len();
        let next = clients.watches.scan_data(at, 1, |watcher, path| {
            if let Some(c) = clients.conns.by_slot(watcher).filter(|c| c.phase == Phase::Live) {
                self.paths.push_str(path);
                self.watches.push((c.id, c.session, start..self.paths.len()));
            }
        });
        self.next = next.map(|at| ListCursor { kind, at });
        WATCH_COST + budget::cost_of_bytes(self.paths.len() - start)
    }

    fn copy_connection(
        &mut self,
        Shard { clients, settings, .. }: &Shard,
        ListCursor { kind, at }: ListCursor,
    ) -> Cost {
        let listed = clients.conns.by_slot(at).filter(|c| match kind {
            SurveyKind::Connections { secure } => c.tls.on_secure_port() == secure,
            _ => true,
        });
        self.connections.extend(listed.map(|c| clients.conn_report(settings, c)));
        self.next = (at as usize + 1 < clients.conns.slot_count()).then_some(ListCursor { kind, at: at + 1 });
        CONNECTION_COST
    }
}
