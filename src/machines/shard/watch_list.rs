//! A shard's watches for wchs, wchc and wchp, copied in slices: there may be millions.
//!
//! A watch that is there all the time is listed once; one that comes or goes meanwhile may be or not.

use std::collections::{BTreeMap, BTreeSet};

use ringkeeper_state::mail::{ShardReport, SurveyKind};
use ringkeeper_wire::base::{ConnId, SessionId, limits};

use super::Shard;
use super::conn::Phase;

/// The memory of a copied path beside its bytes.
pub(super) const PATH_BYTES: usize = 56;
/// So many copies of a list exist before it is sent: the report, and the text or JSON in the making.
const COPIES: usize = 3;

type Paths = BTreeSet<Box<str>>;

#[derive(Debug)]
pub struct WatchList {
    kind: SurveyKind,
    /// The edge that the next slice begins with; `None` when all are copied.
    next: Option<u32>,
    pairs: u64,
    /// The paths are filled for `Watches`.
    by_conn: BTreeMap<ConnId, (SessionId, Paths)>,
    /// Filled for `WatchSummary`. At the end, the paths of each connection pass through here.
    paths: Paths,
    /// The finished lists, in the form of a report.
    watches: Vec<(SessionId, Vec<Box<str>>)>,
    watched_paths: Vec<Box<str>>,
    bytes: usize,
    /// The list was too long, and stays empty: see
    /// [`Report::is_too_long`](ringkeeper_state::mail::Report::is_too_long).
    is_given_up: bool,
}

impl WatchList {
    /// `None` for a survey that lists no watches.
    pub fn of(kind: SurveyKind) -> Option<WatchList> {
        matches!(kind, SurveyKind::WatchSummary | SurveyKind::Watches).then(|| WatchList {
            kind,
            next: Some(0),
            pairs: 0,
            by_conn: BTreeMap::new(),
            paths: Paths::new(),
            watches: Vec::new(),
            watched_paths: Vec::new(),
            bytes: 0,
            is_given_up: false,
        })
    }

    /// The memory in bytes, including the copies that rendering will make.
    pub(super) fn memory(&self) -> usize {
        if self.kind == SurveyKind::Watches { self.bytes * COPIES } else { self.bytes }
    }

    fn give_up(&mut self) {
        (self.by_conn, self.paths, self.bytes) = Default::default();
        self.is_given_up = true;
    }

    fn add(&mut self, conn: ConnId, session: SessionId, path: &str) {
        self.pairs += 1;
        let (_, own) = self.by_conn.entry(conn).or_insert_with(|| (session, Paths::new()));
        let paths = if self.kind == SurveyKind::Watches { own } else { &mut self.paths };
        if paths.insert(path.into()) {
            self.bytes += PATH_BYTES + path.len();
        }
    }

    /// Moves a slice from the sets to the lists, and returns whether there is more.
    fn move_to_lists(&mut self) -> bool {
        for _ in 0..4 * limits::WATCHES_AT_ONCE {
            if let Some(path) = self.paths.pop_first() {
                self.watches.last_mut().map_or(&mut self.watched_paths, |(_, own)| own).push(path);
            } else if let Some((_, (session, own))) = self.by_conn.pop_first() {
                self.watches.push((session, Vec::with_capacity(own.len())));
                self.paths = own;
            } else {
                return false;
            }
        }
        true
    }

    /// Puts a complete list into its shard's part of a survey.
    pub fn fill(self, report: &mut ShardReport) {
        (report.watching_connections, report.watch_pairs) = (self.watches.len() as u64, self.pairs);
        report.watched_paths = self.watched_paths;
        if self.kind == SurveyKind::Watches {
            report.watches = self.watches;
        }
    }
}

impl Shard {
    /// Copies the next slice, and returns whether there is more. A list that outgrows what is left of the memory for
    /// clients is given up.
    pub fn list_watches(&self, list: &mut WatchList) -> bool {
        let Some(from) = list.next else { return list.move_to_lists() };
        let room = self.clients.allowance.memory_bytes.saturating_sub(self.clients.memory());
        let next = self.clients.watches.scan_data(from, limits::WATCHES_AT_ONCE as u32, |watcher, path| {
            if let Some(c) = self.clients.conns.at(watcher).filter(|c| c.phase == Phase::Live && !list.is_given_up) {
                list.add(c.id, c.session, path);
                if list.memory() > room {
                    list.give_up();
                }
            }
        });
        list.next = next;
        !list.is_given_up && (next.is_some() || list.move_to_lists())
    }
}
