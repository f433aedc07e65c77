//! Groups changes into runs, and finds those that the operator may mean. deploy/manual/deleted.md states the rule.

use std::collections::BTreeMap;

use ringkeeper_wire::base::{SessionId, WallMs, Zxid};

use super::walk::Met;
use super::{AccidentQuery, CHANGES_BEFORE_MAX, PAUSE_MS, widen};
use crate::answers::{Accident, Op, Selection};
use crate::undo::sequence;

/// A session that writes a znode so often without a pause keeps it busy.
const BUSY_WRITES: usize = 10;
/// Applications write values all the time, so a shorter pause ends a run of those.
const VALUE_PAUSE_MS: i64 = 2000;
/// Bounds on memory.
const PATHS_MAX: usize = 200_000;
const RUNS_MAX: usize = 10_000;

struct Run {
    accident: Accident,
    key: (SessionId, Op),
    began: WallMs,
    /// The oldest change of each znode, as far as the bounds allow.
    paths: BTreeMap<u64, Zxid>,
    /// When its session next created a znode with a value.
    filled: Option<Zxid>,
    is_queue: bool,
    deletes_path: bool,
}

/// A session's deletions of sequential znodes, or its writes to one znode.
struct Habit {
    first: Zxid,
    last: Zxid,
    began: WallMs,
    /// The creation of the youngest znode that it deleted.
    born: Zxid,
    /// Its newest changes without a pause, and whether a pause came before them.
    streak: usize,
    has_paused: bool,
}

#[derive(Default)]
pub(super) struct Runs {
    /// The newest first.
    all: Vec<Run>,
    open: BTreeMap<(SessionId, Op), usize>,
    habits: BTreeMap<(SessionId, Option<u64>), Habit>,
    /// The last creation of a path: when, by whom, and whether with a value.
    created: BTreeMap<u64, (Zxid, SessionId, bool)>,
    paths: usize,
    is_partial: bool,
    /// The newest run that is certainly no routine, and the number of changes before it.
    anchor: Option<(usize, usize)>,
}

impl Runs {
    /// Takes the next older change. Returns whether still older ones matter.
    pub fn take(&mut self, met: Met, query: &AccidentQuery) -> bool {
        let (change, has_value) = (&met.change, met.change.bytes > Some(0));
        if let Some((at, before)) = &mut self.anchor {
            *before += 1;
            let is_over = self.all[*at].began.0.saturating_sub(change.time.0) > PAUSE_MS;
            if is_over && (self.all[*at].deletes_path || query.around.is_some() || *before > CHANGES_BEFORE_MAX) {
                return false;
            }
        }
        if met.op == Op::Create && query.op != Some(Op::Create) {
            if self.created.len() < PATHS_MAX {
                self.created.entry(met.hash).or_insert((change.zxid, change.session, has_value));
            }
            if let Some(at) = self.open.get(&(change.session, Op::Delete)).filter(|_| has_value) {
                self.all[*at].filled = Some(change.zxid);
            }
        } else if query.admits(change.session, met.op) && (query.around.is_some() || !self.note_habit(&met)) {
            self.extend(met, query);
        }
        true
    }

    /// Returns whether the change is one more write to a busy znode.
    fn note_habit(&mut self, Met { change, op, hash, born, .. }: &Met) -> bool {
        let (key, zxid) = ((change.session, Some(*hash).filter(|_| *op == Op::SetData)), change.zxid);
        let has_room = self.habits.len() < PATHS_MAX || self.habits.contains_key(&key);
        if !has_room || !(*op == Op::SetData || *op == Op::Delete && sequence(&change.path).is_some()) {
            return false;
        }
        let new = Habit { first: zxid, last: zxid, began: change.time, born: *born, streak: 0, has_paused: false };
        let habit = self.habits.entry(key).or_insert(new);
        habit.has_paused |= habit.began.0.saturating_sub(change.time.0) > PAUSE_MS;
        habit.streak += usize::from(!habit.has_paused);
        (habit.first, habit.began, habit.born) = (zxid, change.time, habit.born.max(*born));
        *op == Op::SetData && habit.streak > BUSY_WRITES
    }

    fn extend(&mut self, Met { change, op, hash, .. }: Met, query: &AccidentQuery) {
        let (key, is_queue) = ((change.session, op), op == Op::Delete && sequence(&change.path).is_some());
        let may_be_routine = is_queue || op == Op::SetData;
        let goes_on = |run: &Run| {
            // Lock recipes recreate parents, so a second deletion counts only after the session has stored something.
            let is_repeat = |later: &Zxid| op != Op::Delete || run.filled.is_some_and(|it| it < *later);
            run.began.0.saturating_sub(change.time.0) <= if op == Op::SetData { VALUE_PAUSE_MS } else { PAUSE_MS }
                && (change.zxid == run.accident.first || !run.paths.get(&hash).is_some_and(is_repeat))
        };
        if !self.open.get(&key).is_some_and(|at| goes_on(&self.all[*at])) {
            if query.around.is_some_and(|zxid| zxid <= change.zxid) && query.op.is_some() {
                *self = Runs::default();
            } else if self.all.len() >= if may_be_routine { RUNS_MAX } else { 2 * RUNS_MAX } {
                self.is_partial = true;
                return;
            }
            self.open.insert(key, self.all.len());
            let (accident, paths) = (Accident::ending_with(change.clone()), BTreeMap::new());
            self.all.push(Run {
                accident,
                key,
                began: change.time,
                paths,
                filled: None,
                is_queue,
                deletes_path: false,
            });
        }
        let at = self.open[&key];
        if query.around.map_or(!may_be_routine, |it| it == change.zxid) && self.anchor.is_none_or(|it| it.0 >= at) {
            self.anchor = Some((at, 0));
        }
        let run = &mut self.all[at];
        if self.paths < PATHS_MAX {
            self.paths += usize::from(run.paths.insert(hash, change.zxid).is_none());
        }
        run.deletes_path |= op == Op::Delete && change.path == query.path;
        run.is_queue &= is_queue && !run.deletes_path;
        widen(&mut run.accident.top, &change.path);
        (run.began, run.accident.first) = (change.time, change.zxid);
        run.accident.changes += 1;
    }

    /// Since when the run's session takes jobs as they arrive, or keeps all of the run's znodes busy.
    fn routine_since(&self, run: &Run) -> Option<WallMs> {
        let habit = |path| self.habits.get(&(run.key.0, path));
        let busy = |path: &u64| habit(Some(*path)).filter(|it| it.streak >= BUSY_WRITES).map(|it| it.began);
        match run.key.1 {
            Op::SetData if run.paths.len() == run.accident.changes => run.paths.keys().map(busy).min().flatten(),
            _ => habit(None).filter(|it| run.is_queue && it.born > it.first).map(|it| it.began),
        }
    }

    fn competes(&self, run: &Run, newest: &Run) -> bool {
        let (end, is_older) = (&newest.accident.last, run.accident.last.zxid < newest.accident.last.zxid);
        let queue = self.habits.get(&(run.key.0, None)).filter(|_| run.is_queue && !newest.is_queue);
        let is_routine = self.routine_since(run).is_some_and(|it| it.0 <= end.time.0.saturating_add(PAUSE_MS))
            || queue.is_some_and(|it| it.first < end.zxid && (end.zxid < it.last || newest.key.1 == Op::Delete));
        if !is_older {
            return !is_routine || newest.key.1 == Op::SetAcl;
        }
        let is_replaced = run.key.1 == newest.key.1 && run.paths.keys().all(|it| newest.paths.contains_key(it));
        let back =
            run.paths.iter().map(|(path, at)| self.created.get(path).filter(|it| it.0 > *at && it.1 != end.session));
        let is_undone = run.key.1 == Op::Delete && back.clone().all(|it| it.is_some()) && back.flatten().any(|it| it.2);
        !(is_routine || newest.deletes_path || run.paths.len() == run.accident.changes && (is_replaced || is_undone))
    }

    /// The runs that may be meant, the newest first, and whether the operator has to choose.
    pub fn finish(self, query: &AccidentQuery) -> (Vec<Accident>, bool) {
        let told = |&Run { ref accident, key: (session, op), .. }: &Run| {
            let (after, through) = (Zxid(accident.first.0 - 1), accident.last.zxid);
            Accident { selection: Some(Selection { session, op: Some(op), after, through }), ..accident.clone() }
        };
        if query.around.is_some() {
            return (Vec::from_iter(self.anchor.map(|(at, _)| told(&self.all[at]))), false);
        }
        let Some(newest) = self.all.iter().min_by_key(|it| (self.routine_since(it).is_some(), it.is_queue)) else {
            return (Vec::new(), false);
        };
        let found = self.all.iter().filter(|it| std::ptr::eq(*it, newest) || self.competes(it, newest));
        let found = Vec::from_iter(found.map(told));
        let is_named = query.session.is_some() || !newest.is_queue && newest.accident.top == query.path;
        let is_doubtful = self.is_partial && !newest.deletes_path || self.routine_since(newest).is_some() && !is_named;
        let asks = found.len() > 1 || is_doubtful;
        (found, asks)
    }
}
