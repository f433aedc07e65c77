//! Which changes were the accident, if the operator names none. deploy/manual/deleted.md states the rules.
//!
//! A *run* is one session's changes of one kind, without a pause. The guess is the newest run that is no ordinary work.

use std::collections::{BTreeMap, BTreeSet};

use ringkeeper_wire::base::{SessionId, WallMs, Zxid, path};

use super::walk::Met;
use super::{AccidentQuery, CHANGES_BEFORE_MAX, NEARBY_MS, PAUSE_MS, widen};
use crate::answers::{Group, Op, Selection};
use crate::bounds::is_within;
use crate::undo::sequence;

/// A znode that is written so often within `PAUSE_MS` is busy.
const BUSY_WRITES: usize = 10;
/// Applications write values all the time, so a shorter pause ends a run of those.
const VALUE_PAUSE_MS: i64 = 2000;
/// Bounds on memory.
const PATHS_MAX: usize = 100_000;
const RUNS_MAX: usize = 10_000;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Likelihood {
    Ordinary,
    /// New values of a busy znode, or of several below the path.
    Values,
    Queue,
    Accident,
}

struct Run {
    group: Group,
    op: Op,
    began: WallMs,
    ended: WallMs,
    top: String,
    oldest_path: String,
    /// It changes a znode and one below it.
    is_recursive: bool,
    /// It has the newest change of this kind to the path in question.
    has_path: bool,
    is_sequential: bool,
    is_early: bool,
    /// When the oldest znode that it deleted was created, and whether its session created them all.
    born: Zxid,
    deletes_own: bool,
    /// How many of its deletions were followed by a new child of the same parent, and then by another deletion.
    refills: usize,
    /// How many of the znodes that it deleted were not created again, and who created the others.
    missing: usize,
    recreators: BTreeSet<SessionId>,
}

impl Run {
    fn ending_with(Met { change, op, .. }: &Met) -> Run {
        Run {
            group: Group::ending_with(change, *op),
            op: *op,
            began: change.time,
            ended: change.time,
            top: change.path.clone(),
            oldest_path: change.path.clone(),
            is_recursive: false,
            has_path: false,
            is_sequential: true,
            is_early: true,
            born: change.zxid,
            deletes_own: true,
            refills: 0,
            missing: 0,
            recreators: BTreeSet::new(),
        }
    }

    fn add(&mut self, Met { change, is_early, born, .. }: Met) {
        let (path, next) = (&change.path, &self.oldest_path);
        self.is_recursive |= path != next && (is_within(path, next) || is_within(next, path));
        self.is_sequential &= sequence(path).is_some();
        self.is_early &= is_early;
        self.born = self.born.min(born.map_or(Zxid::ZERO, |(zxid, _)| zxid));
        self.deletes_own &= born.is_some_and(|(_, session)| session == change.session);
        widen(&mut self.top, path);
        self.group.add(change.zxid);
        (self.began, self.oldest_path) = (change.time, change.path);
    }

    /// Whether a run that ends later is only the application's work during this one or in its ruins, or an undo of it.
    fn explains(&self, later: &Run) -> bool {
        let (is_inside, theirs) = (is_within(&later.top, &self.top), later.group.selection);
        let is_by_another = theirs.session != self.group.selection.session;
        let is_repair = later.is_early && is_by_another && self.recreators.contains(&theirs.session);
        let is_during = theirs.after < self.group.selection.through && is_by_another;
        let (is_missing, is_larger) =
            (2 * self.missing >= self.group.changes, later.group.changes < self.group.changes);
        let is_job = !later.is_recursive
            && (later.is_sequential || later.deletes_own || later.born > self.group.selection.after);
        is_repair
            || self.is_recursive && (is_inside && is_missing || is_during && is_larger)
            || is_missing && is_larger && is_by_another && is_job
    }

    /// Whether the session turned from consuming a queue to other deletions, or back, after it deleted `path`.
    fn is_turn(&self, path: &str) -> bool {
        let is_elsewhere = !is_within(path, &self.top) && path::parent(path) != path::parent(&self.oldest_path);
        self.op == Op::Delete && is_elsewhere && self.is_sequential != sequence(path).is_some()
    }
}

pub(super) struct Guess<'a> {
    query: &'a AccidentQuery,
    open: BTreeMap<(SessionId, Op), Run>,
    closed: Vec<Run>,
    /// Who created a path next, and whether with a value.
    created: BTreeMap<u64, (SessionId, bool)>,
    /// The zxid of a parent's next new child, and of a session's next write to a path.
    refilled: BTreeMap<String, Zxid>,
    written: BTreeMap<(SessionId, Op, u64), Zxid>,
    /// The newest writes of the path in question.
    path_writes: Vec<WallMs>,
    /// The newest run that may be chosen: its last zxid, and the time down to which its rivals are looked for.
    newest: Option<(Zxid, i64)>,
    met_since: usize,
    swept_at: WallMs,
}

impl<'a> Guess<'a> {
    pub fn new(query: &'a AccidentQuery) -> Guess<'a> {
        let (open, closed, created, refilled, written, path_writes) = Default::default();
        let swept_at = WallMs(i64::MAX);
        Guess { query, open, closed, created, refilled, written, path_writes, newest: None, met_since: 0, swept_at }
    }

    /// Takes the next older change. Returns whether still older ones matter.
    pub fn take(&mut self, met: Met) -> bool {
        let time = met.change.time;
        if self.swept_at.0.saturating_sub(time.0) > 1000 {
            self.swept_at = time;
            let is_over = |run: &Run| run.began.0.saturating_sub(time.0) > PAUSE_MS;
            let over = Vec::from_iter(self.open.iter().filter(|(_, run)| is_over(run)).map(|(key, _)| *key));
            over.into_iter().for_each(|key| self.close(key));
        }
        self.met_since += 1;
        let is_far = self.newest.is_some_and(|(_, floor)| time.0 < floor || self.met_since > CHANGES_BEFORE_MAX);
        if is_far && self.open.values().all(|run| self.likelihood(run) < Likelihood::Accident) {
            return false;
        }
        if met.op == Op::Create {
            self.note_creation(&met);
        } else if self.query.admits(met.change.session, met.op) {
            self.extend_run(met);
        }
        true
    }

    fn note_creation(&mut self, Met { change, hash, .. }: &Met) {
        if self.created.len() < PATHS_MAX {
            self.created.insert(*hash, (change.session, change.bytes > Some(0)));
        }
        if self.refilled.len() >= RUNS_MAX {
            self.refilled.clear();
        }
        self.refilled.extend(path::parent(&change.path).map(|parent| (parent.to_owned(), change.zxid)));
    }

    fn extend_run(&mut self, met: Met) {
        let (change, key) = (&met.change, (met.change.session, met.op));
        let recreated = self.created.get(&met.hash).copied().filter(|_| met.op == Op::Delete);
        if self.written.len() >= PATHS_MAX {
            self.written.clear();
        }
        // A session that writes a znode again, or deletes what it has filled anew, does something else by then.
        let is_noted = met.op != Op::Delete || self.open.get(&key).is_none_or(|run| run.group.changes < RUNS_MAX);
        let again = is_noted.then(|| self.written.insert((key.0, key.1, met.hash), change.zxid)).flatten();
        let again = again.filter(|_| met.op != Op::Delete || recreated == Some((change.session, true)));
        let ends = |run: &Run| {
            let Selection { after, through, .. } = run.group.selection;
            let is_repeated = again.is_some_and(|zxid| zxid <= through) && change.zxid <= after;
            is_repeated
                || run.is_turn(&change.path)
                || run.began.0.saturating_sub(change.time.0)
                    > if met.op == Op::SetData { VALUE_PAUSE_MS } else { PAUSE_MS }
        };
        if self.open.get(&key).is_some_and(ends) {
            self.close(key);
        }
        let run = self.open.entry(key).or_insert_with(|| Run::ending_with(&met));
        if change.path == self.query.path {
            run.has_path |= met.op != Op::SetData || self.path_writes.is_empty();
            if met.op == Op::SetData && self.path_writes.len() < BUSY_WRITES {
                self.path_writes.push(change.time);
            }
        }
        if met.op == Op::Delete {
            let refill = path::parent(&change.path).and_then(|parent| self.refilled.get(parent));
            run.refills += usize::from(refill.is_some_and(|zxid| *zxid <= run.group.selection.after));
            run.missing += usize::from(recreated.is_none() && self.created.len() < PATHS_MAX);
            run.recreators.extend(recreated.map(|(session, _)| session));
        }
        run.add(met);
    }

    fn likelihood(&self, run: &Run) -> Likelihood {
        let (selection, writes) = (run.group.selection, &self.path_writes);
        if let Some(zxid) = self.query.around {
            return if selection.span().contains(zxid) { Likelihood::Accident } else { Likelihood::Ordinary };
        }
        let is_busy = writes.get(BUSY_WRITES - 1).is_some_and(|it| writes[0].0.saturating_sub(it.0) <= PAUSE_MS);
        match run.op {
            Op::Delete if run.is_recursive || run.has_path => Likelihood::Accident,
            Op::Delete if run.is_sequential || run.refills > run.group.changes / 10 => Likelihood::Queue,
            Op::Delete => Likelihood::Accident,
            Op::SetAcl if run.has_path || run.group.changes > 1 => Likelihood::Accident,
            Op::SetData if run.has_path && !is_busy => Likelihood::Accident,
            _ if run.has_path || run.is_recursive || run.group.changes > 2 || self.query.session.is_some() => {
                Likelihood::Values
            }
            _ => Likelihood::Ordinary,
        }
    }

    fn close(&mut self, key: (SessionId, Op)) {
        let Some(run) = self.open.remove(&key) else { return };
        let (likelihood, last) = (self.likelihood(&run), run.group.selection.through);
        // Whether the path is busy shows later, and what looks like an undo may be long after its accident.
        let is_settled = run.op != Op::SetData || self.swept_at.0.saturating_add(PAUSE_MS) < run.ended.0;
        if likelihood >= Likelihood::Queue && is_settled && !run.is_early && self.newest.is_none_or(|it| it.0 < last) {
            (self.newest, self.met_since) = (Some((last, run.began.0.saturating_sub(NEARBY_MS))), 0);
        }
        if self.closed.len() < RUNS_MAX * likelihood as usize {
            self.closed.push(run);
        }
    }

    /// The guess, and the runs of other sessions that could have been meant: later ones, and those just before it.
    pub fn finish(mut self) -> Option<(Selection, Vec<Group>)> {
        Vec::from_iter(self.open.keys().copied()).into_iter().for_each(|key| self.close(key));
        self.closed.sort_by_key(|run| std::cmp::Reverse(run.group.selection.through));
        let highest = self.closed.iter().map(|run| self.likelihood(run)).max()?;
        let likely = self.closed.iter().filter(|run| self.likelihood(run) == highest);
        let chosen = likely.reduce(|later, run| if run.explains(later) { run } else { later })?;
        let is_rival = |run: &&Run| {
            let reach_ms = if run.is_recursive { NEARBY_MS } else { PAUSE_MS };
            run.group.selection.session != chosen.group.selection.session
                && chosen.began.0.saturating_sub(run.ended.0) <= reach_ms
        };
        Some((chosen.group.selection, self.closed.iter().filter(is_rival).map(|run| run.group).collect()))
    }
}
