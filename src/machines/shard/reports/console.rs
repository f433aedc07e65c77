//! Lets the web console inspect a shard's clients and watches, sample its requests, and send writes.
//!
//! Each listing call does a bounded amount of work, and returns a cursor for the next call. Sampling costs nothing
//! while it is off: see [`Namespaces::add`](ringkeeper_state::mail::metrics::Namespaces::add).
//!
//! The console writes through a console connection, so that its writes are validated, limited and audited like any client's. The
//! console passes requests to [`Shard::on_bytes`], and the driver ignores the console connection's effects. An abandoned console connection times
//! out like any idle connection.

use std::net::SocketAddr;

use ringkeeper_state::mail::ConnReport;
use ringkeeper_state::tree::{AncestorAcls, Change};
use ringkeeper_state::watch::Mode;
use ringkeeper_wire::base::{AuthIds, ConnId, Id, Now, SessionId, Zxid, limits};

use crate::shard::handlers::ChangeHandler;
use crate::shard::{Settings, Shard};

/// A connection with a session.
#[derive(Clone, Debug)]
pub struct ClientInfo {
    pub conn: ConnReport,
    pub ids: AuthIds,
    pub watched_paths: usize,
    pub ephemerals: usize,
    /// The bytes of the client's requests and replies.
    pub bytes: u64,
}

/// One watch, and the client that has set it.
#[derive(Clone, Copy, Debug)]
pub struct WatchInfo {
    pub session: SessionId,
    pub peer: SocketAddr,
    pub mode: Mode,
}

/// A committed creation, deletion or change of a value.
#[derive(Clone, Debug)]
pub struct ChangeInfo {
    pub operation: &'static str,
    pub path: Box<str>,
    pub zxid: Zxid,
    /// The ACLs that decide which console users may see the path.
    pub guards: AncestorAcls,
    /// The length of the path plus the length of the new value.
    pub bytes: u64,
}

/// A sample of the traffic: the first reads and changes after the previous [`Shard::take_samples`]. All shards apply
/// the same changes, so only the first shard samples them.
#[derive(Debug)]
pub struct Samples {
    /// Each path that was read, with the ACLs that decide which console users may see it.
    pub reads: Vec<(Box<str>, AncestorAcls)>,
    /// For each of `reads`: the bytes of its path and its result.
    pub read_bytes: Vec<u64>,
    pub changes: Vec<ChangeInfo>,
    /// All reads and changes that this shard has counted since the last `srst`.
    pub read_count: u64,
    pub change_count: u64,
}

impl Shard {
    /// The last transaction that [`Shard::tree`] contains.
    pub fn applied(&self) -> Zxid {
        self.committed.applied
    }

    pub fn settings(&self) -> &Settings {
        &self.settings
    }

    /// Lists one batch of clients, starting at index `from` of the connection table. Also returns the next `from`, or
    /// `None` at the end.
    pub fn show_clients(&self, from: u32) -> (Vec<ClientInfo>, Option<u32>) {
        let end = from.saturating_add(limits::CONSOLE_SLICE);
        let clients = (from..end).filter_map(|slot| self.clients.live_conn_in_slot(slot)).map(|c| ClientInfo {
            conn: self.clients.conn_report(&self.settings, c),
            ids: c.ids.clone(),
            watched_paths: self.clients.watches.path_count_of(c.id.slot),
            ephemerals: self.committed.tree.ephemeral_count_of(c.session),
            bytes: c.stats.bytes,
        });
        (clients.collect(), ((end as usize) < self.clients.conns.slot_count()).then_some(end))
    }

    /// The wanted watches in a slice of the table, and where the next slice begins.
    pub fn show_watches(&self, from: u32, is_wanted: impl Fn(&str, Mode) -> bool) -> (Vec<WatchInfo>, Option<u32>) {
        let mut found = Vec::new();
        let next = self.clients.watches.scan(from, limits::CONSOLE_SLICE, |watcher, path, mode| {
            if is_wanted(path, mode) {
                found.extend(self.clients.live_conn_in_slot(watcher).map(|c| WatchInfo {
                    session: c.session,
                    peer: c.peer,
                    mode,
                }));
            }
        });
        (found, next)
    }

    /// The paths that one session watches in a slice of the table, and where the next slice begins.
    pub fn show_watches_of(&self, session: SessionId, from: u32) -> (Vec<(String, Mode)>, Option<u32>) {
        let mut found = Vec::new();
        let next = self.clients.watches.scan(from, limits::CONSOLE_SLICE, |watcher, path, mode| {
            let is_short = path.len() <= limits::CONSOLE_PATH_BYTES_MAX;
            if is_short && self.clients.live_conn_in_slot(watcher).is_some_and(|c| c.session == session) {
                found.push((path.to_owned(), mode));
            }
        });
        (found, next)
    }

    /// Returns the collected samples and starts collecting again. Sampling stops by itself when there are enough.
    pub fn take_samples(&mut self) -> Samples {
        let guarded =
            |(path, bytes): (Box<str>, u64)| self.committed.tree.guards(&path).map(|guards| ((path, guards), bytes));
        let (reads, read_bytes) = self.counters.metrics.take_read_samples().filter_map(guarded).unzip();
        Samples {
            reads,
            read_bytes,
            changes: std::mem::take(&mut self.counters.stats.changes),
            // `sample(n)` requests the next `n` samples, and returns the total count so far.
            read_count: self.counters.metrics.read_per_namespace.sample(limits::CONSOLE_SAMPLES),
            change_count: self.counters.metrics.write_per_namespace.sample(limits::CONSOLE_SAMPLES),
        }
    }

    /// Opens a connection for a user who has authenticated with these identities.
    pub fn on_console_user(&mut self, peer: SocketAddr, ids: &[Id], now: Now) -> ConnId {
        let conn = self.clients.conns.open(peer, now);
        let c = self.clients.conns.get_mut(conn).expect("just opened");
        ids.iter().for_each(|id| c.add_id(id.clone()));
        conn
    }

    /// Takes the replies that a console connection has got so far. `None` if its connection is gone.
    pub fn take_console_output(&mut self, conn: ConnId) -> Option<Vec<u8>> {
        self.clients.conns.get_mut(conn).map(|c| std::mem::take(&mut c.output))
    }
}

impl ChangeHandler<'_> {
    /// Records a change that was just applied as a sample.
    #[cold]
    pub(crate) fn sample_change(&mut self, change: &Change) {
        let (operation, node, zxid) = match change {
            Change::Insert { node, .. } => ("create", node, node.czxid()),
            Change::Remove { node, parent_pzxid } => ("delete", node, *parent_pzxid),
            Change::SetData { node, .. } => ("set", node, node.mzxid()),
            _ => return,
        };
        if let Some(guards) = self.committed.tree.guards(node.path()) {
            let bytes = self.counters.metrics.write_per_namespace.sampled_value();
            self.counters.stats.changes.push(ChangeInfo { operation, path: node.path().into(), zxid, guards, bytes });
        }
    }
}
