//! Groups changes into runs, and lists the runs that `ringkeeper undo` can revert.
//!
//! Changes arrive from newest to oldest. Every `u64` in this file is the hash of a path.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use ringkeeper_wire::base::{SessionId, WallMs, Zxid};

use super::walk::Visited;
use super::{AccidentQuery, IDLE_MS};
use crate::answers::{Accident, Known, LastAccident, Op};
use crate::undo::is_system;

/// Applications write values all the time, so a shorter idle time ends a run of those.
const VALUE_IDLE_MS: i64 = 2000;
/// A search that has found several candidates ends after this many changes. Deletions do not count, so that a recursive
/// delete of any size is listed whole.
const CHANGES_MAX: usize = 1_000_000;
/// Bounds on memory.
const PATHS_MAX: usize = 200_000;
const SESSIONS_MAX: usize = 10_000;
/// How many of the newest runs of one kind are listed, and how many of the largest older runs. The limit for each
/// session keeps one busy client from filling the list.
const LISTED: (usize, usize) = (10, 3);
const LISTED_PER_SESSION: (usize, usize) = (5, 1);

/// A run that older changes may still extend.
pub(super) struct Run {
    pub summary: Accident,
    op: Op,
    start_time: WallMs,
    /// The znodes at which the run ends. For deletions, these are the znodes that the session has created again. For
    /// values and ACLs, they are the znodes that the run has written.
    repeated: BTreeSet<u64>,
    /// A run of creations ends at any other change of its session.
    is_interrupted: bool,
    /// An undo of the run could change something: it is a deletion, or one of its znodes was not deleted since.
    has_effect: bool,
}

impl Run {
    pub(super) fn ending_with(Visited { change, op, .. }: &Visited) -> Run {
        Run {
            summary: Accident::ending_with(change.clone(), Some(*op)),
            op: *op,
            start_time: change.time,
            repeated: BTreeSet::new(),
            is_interrupted: false,
            has_effect: false,
        }
    }

    pub(super) fn was_idle_since(&self, time: WallMs) -> bool {
        self.start_time.0.saturating_sub(time.0) > if self.op == Op::SetData { VALUE_IDLE_MS } else { IDLE_MS }
    }

    /// Whether this older change, of the run's session and kind, belongs to the run. A transaction is never split.
    pub(super) fn continues_with(&self, Visited { change, path_hash, .. }: &Visited) -> bool {
        change.zxid == self.summary.first
            || !(self.was_idle_since(change.time) || self.is_interrupted || self.repeated.contains(path_hash))
    }

    /// Takes the next older change of the run's session. Only a change of the run's kind joins the run.
    pub(super) fn add_older(&mut self, Visited { change, op, path_hash, .. }: &Visited, may_grow: bool) {
        if *op == self.op {
            self.summary.add_older(change);
            self.start_time = change.time;
        }
        match (self.op, *op) {
            (Op::Create, op) => self.is_interrupted |= op != Op::Create,
            (Op::Delete, Op::Create) | (Op::SetData, Op::SetData) | (Op::SetAcl, Op::SetAcl) if may_grow => {
                self.repeated.insert(*path_hash);
            }
            _ => {}
        }
    }

    pub(super) fn may_grow(&self) -> bool {
        self.repeated.len() < PATHS_MAX
    }
}

struct Session {
    open: BTreeMap<Op, Run>,
    /// For each kind, the newest first.
    closed: BTreeMap<Op, Vec<Accident>>,
    /// The session's newest streak, and the time at which it began.
    streak: (Accident, WallMs),
}

pub(super) struct Runs<'a> {
    query: &'a AccidentQuery,
    sessions: BTreeMap<SessionId, Session>,
    /// The znodes that were deleted after the visited change.
    deleted: BTreeSet<u64>,
    /// The size of `Run::repeated` in all open runs.
    path_count: usize,
    /// The number of runs that are certainly candidates.
    candidate_count: usize,
    /// The changes that count towards `CHANGES_MAX`.
    change_count: usize,
    /// The newest change that the list leaves out.
    newest_omitted: Option<Zxid>,
    /// The oldest change that makes its run a candidate. Only creations since then are candidates too.
    oldest_candidate: Option<Zxid>,
    /// See [`LastAccident::before`].
    before: Option<(Zxid, WallMs)>,
}

impl<'a> Runs<'a> {
    pub(super) fn new(query: &'a AccidentQuery) -> Runs<'a> {
        Runs {
            query,
            sessions: BTreeMap::new(),
            deleted: BTreeSet::new(),
            path_count: 0,
            candidate_count: 0,
            change_count: 0,
            newest_omitted: None,
            oldest_candidate: None,
            before: None,
        }
    }

    /// Takes the next older change. Returns whether the search goes on.
    pub(super) fn add_older(&mut self, visited: &Visited) -> bool {
        let Visited { change, op, path_hash, .. } = visited;
        if self.query.session.is_some_and(|it| it != change.session) || is_system(&change.path) {
            return true;
        }
        self.change_count += usize::from(self.candidate_count > 1 && *op != Op::Delete);
        if self.change_count > CHANGES_MAX {
            self.newest_omitted = self.newest_omitted.max(Some(change.zxid));
            self.oldest_candidate = Some(change.zxid);
            return false;
        }
        let is_wanted = self.query.op.is_none_or(|it| it == *op);
        let has_effect = is_wanted && (*op == Op::Delete || !self.deleted.contains(path_hash));
        let makes_candidate = has_effect && self.query.is_always_candidate(*op);
        if is_wanted && *op == Op::Delete && self.deleted.len() < PATHS_MAX {
            self.deleted.insert(*path_hash);
        }
        if makes_candidate {
            self.oldest_candidate = Some(change.zxid);
            if self.before.is_none_or(|(_, time)| time.0.saturating_sub(change.time.0) <= IDLE_MS) {
                self.before = Some((Zxid(change.zxid.0 - 1), change.time));
            }
        }
        if self.sessions.len() >= SESSIONS_MAX && !self.sessions.contains_key(&change.session) {
            self.newest_omitted = self.newest_omitted.max(has_effect.then_some(change.zxid));
            return true;
        }
        let session = self.sessions.entry(change.session).or_insert_with(|| Session {
            open: BTreeMap::new(),
            closed: BTreeMap::new(),
            streak: (Accident::ending_with(change.clone(), None), change.time),
        });
        let (streak, start_time) = &mut session.streak;
        if start_time.0.saturating_sub(change.time.0) <= IDLE_MS {
            streak.add_older(change);
            *start_time = change.time;
        }
        if is_wanted && !session.open.get(op).is_some_and(|run| run.continues_with(visited)) {
            let ended = session.open.insert(*op, Run::ending_with(visited));
            self.path_count -= ended.as_ref().map_or(0, |run| run.repeated.len());
            let closed = session.closed.entry(*op).or_default();
            closed.extend(ended.filter(|run| run.has_effect).map(|run| run.summary));
            self.newest_omitted = self.newest_omitted.max(shorten(closed, LISTED_PER_SESSION));
        }
        for run in session.open.values_mut() {
            self.path_count -= run.repeated.len();
            run.add_older(visited, self.path_count + run.repeated.len() < PATHS_MAX);
            self.path_count += run.repeated.len();
            if run.op == *op && has_effect && !std::mem::replace(&mut run.has_effect, true) {
                self.candidate_count += usize::from(makes_candidate);
            }
        }
        true
    }

    pub(super) fn finish(self, known: Known) -> LastAccident {
        let (mut by_kind, mut newest_omitted) = (BTreeMap::<Op, Vec<Accident>>::new(), self.newest_omitted);
        for Session { open, mut closed, streak: (streak, _) } in self.sessions.into_values() {
            for (op, run) in open.into_iter().filter(|(_, run)| run.has_effect) {
                closed.entry(op).or_default().push(run.summary);
            }
            for (op, runs) in closed {
                by_kind.entry(op).or_default().extend(runs.into_iter().map(|run| Accident {
                    whole_session: (self.query.op.is_none() && run.first >= streak.first).then(|| streak.group()),
                    ..run
                }));
            }
        }
        for runs in by_kind.values_mut() {
            runs.sort_by_key(|it| Reverse(it.last.zxid));
            newest_omitted = newest_omitted.max(shorten(runs, LISTED));
        }
        let is_partial = newest_omitted.zip(self.oldest_candidate).is_some_and(|(omitted, oldest)| omitted >= oldest);
        let runs = by_kind.into_values().flatten().collect();
        LastAccident { before: self.before, ..LastAccident::listing(runs, self.query, is_partial, known) }
    }
}

/// Keeps the `newest` runs, and the `largest` of the others. Returns the newest zxid among those that it removes.
fn shorten(runs: &mut Vec<Accident>, (newest, largest): (usize, usize)) -> Option<Zxid> {
    runs.get_mut(newest..)?.sort_by_key(|it| Reverse(it.changes));
    runs.drain(runs.len().min(newest + largest)..).map(|it| it.last.zxid).max()
}
