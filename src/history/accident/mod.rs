//! Finds the changes that `ringkeeper undo` can revert.
//!
//! The search walks back through the history of a subtree, and groups the changes into runs. It never judges which run
//! was a mistake. Every run is a *candidate*, with two exceptions:
//!
//! - All znodes that the run wrote were deleted since, so an undo of the run alone would change nothing.
//! - The run only created znodes, and is older than all other runs. Such a run has built the subtree.
//!
//! The answer names a run as the accident only if that run is the only candidate.
//!
//! The code calls any selected set of changes an `Accident`. An *idle time* is more than 10 s without a change by a
//! session, or more than 2 s in a run of setData. A *streak* is the changes of every kind that one session made between
//! two idle times.

mod runs;
mod walk;

use std::cmp::Reverse;

use ringkeeper_wire::base::{SessionId, WallMs, Zxid};
use runs::{Run, Runs};
use walk::{Visited, Walk};

use crate::Source;
use crate::access::{AccessFilter, Asker};
use crate::answers::{Accident, Change, Known, LastAccident, Op, Selection};
use crate::bounds::is_within;
use crate::error::{Error, Start};
use crate::moment::Moment;
use crate::undo::{Force, reverse, upwards};

/// Changes of one session that are closer than this belong together.
const IDLE_MS: i64 = 10_000;
/// The search for the idle time before an accident visits at most this many changes.
const CHANGES_BEFORE_MAX: usize = 1_000_000;
/// At most this many runs are compared with the current state. Each comparison reads a snapshot twice.
const COMPARED_MAX: usize = 3;

/// The arguments of `ringkeeper undo`. `session` and `op` restrict the search to one session and one kind of change.
#[derive(Clone, Debug, Default)]
pub struct AccidentQuery {
    pub path: String,
    pub session: Option<SessionId>,
    pub op: Option<Op>,
    /// Together with `session`, selects that session's changes after this moment and up to `until`, instead of a run.
    pub since: Option<Moment>,
    pub until: Option<Moment>,
    /// Together with `session`, selects the run that contains this transaction.
    pub around: Option<Zxid>,
}

impl AccidentQuery {
    /// Whether a run of this kind is a candidate even if it is older than all other runs.
    fn is_always_candidate(&self, op: Op) -> bool {
        op != Op::Create || self.op == Some(Op::Create)
    }
}

impl Accident {
    /// An empty set of changes, to which [`Accident::add_older`] must first add `last`.
    fn ending_with(last: Change, op: Option<Op>) -> Accident {
        Accident {
            first: last.zxid,
            top: last.path.clone(),
            changes: 0,
            deleted_before: 0,
            follows_gap: false,
            selection: Selection { session: last.session, op, after: last.zxid, through: last.zxid },
            whole_session: None,
            is_undone: false,
            last,
        }
    }

    /// Adds a change, and shortens `top` to the common ancestor of all changed paths.
    fn add_older(&mut self, change: &Change) {
        let length = upwards(&self.top).find(|it| is_within(&change.path, it)).map_or(1, str::len);
        self.top.truncate(length);
        (self.first, self.selection.after, self.changes) = (change.zxid, Zxid(change.zxid.0 - 1), self.changes + 1);
    }
}

impl LastAccident {
    /// Sorts `runs` into candidates and earlier creations. This is the only place that makes a run the accident.
    fn listing(mut runs: Vec<Accident>, query: &AccidentQuery, is_partial: bool, known: Known) -> LastAccident {
        runs.sort_by_key(|it| Reverse(it.last.zxid));
        let always = runs.iter().filter(|it| it.op().is_some_and(|op| query.is_always_candidate(op)));
        let oldest = always.map(|it| it.first).min();
        let (mut choices, creations): (Vec<_>, _) =
            runs.into_iter().partition(|it| oldest.is_some_and(|oldest| it.last.zxid >= oldest));
        let accident = if choices.len() == 1 && !is_partial { choices.pop() } else { None };
        LastAccident { accident, choices, creations, is_partial, before: None, known }
    }

    /// The candidates, and then the earlier creations.
    pub(crate) fn runs(&self) -> impl Iterator<Item = &Accident> {
        self.accident.iter().chain(&self.choices).chain(&self.creations)
    }

    /// Records that there may be further candidates, so that the user must choose.
    pub fn into_partial(mut self) -> LastAccident {
        self.choices.extend(self.accident.take());
        LastAccident { is_partial: true, ..self }
    }

    /// Combines two lists for the same query. The result has the runs of both, each in its longest form.
    pub fn merge(self, other: LastAccident, query: &AccidentQuery) -> LastAccident {
        let key = |it: &Accident| (it.last.session, it.op(), it.last.zxid);
        let mut runs = Vec::from_iter(self.runs().chain(other.runs()).cloned());
        runs.sort_by_key(|it| (key(it), it.first, Reverse(it.changes), it.follows_gap));
        runs.dedup_by_key(|it| key(it));
        let is_partial = self.is_partial || other.is_partial;
        LastAccident { before: self.before.max(other.before), ..Self::listing(runs, query, is_partial, self.known) }
    }
}

impl Walk<'_> {
    /// Summarizes the selected changes, and checks whether the accident may have begun in a missing part of the
    /// history.
    fn describe(&mut self, selection: Selection, reaches_tree_creation: bool) -> Result<Option<Accident>, Error> {
        let (mut found, mut start_time, mut changes_before_selection) = (None::<Accident>, WallMs(0), 0);
        // An earlier change that proves where the accident begins: it precedes an idle time, or it created the subtree.
        let mut boundary_zxid = None;
        self.visit_newest_first(&mut |Visited { change, op, .. }| {
            if selection.has(change.session, change.zxid, op) {
                found.get_or_insert_with(|| Accident::ending_with(change.clone(), selection.op)).add_older(&change);
                start_time = change.time;
                return true;
            }
            if change.zxid <= selection.after {
                let (Some(accident), earlier_ms) = (&found, start_time.0.saturating_sub(change.time.0)) else {
                    return false;
                };
                let creates_subtree = op == Op::Create && change.path == accident.top;
                boundary_zxid = (earlier_ms > IDLE_MS || creates_subtree).then_some(change.zxid);
                changes_before_selection += 1;
                return boundary_zxid.is_none() && changes_before_selection <= CHANGES_BEFORE_MAX;
            }
            true
        })?;
        let Some(mut accident) = found else { return Ok(None) };
        // Could the accident have begun in a part of the history that is missing?
        // - The nearest missing part ends after a gap, or at the start of an incomplete history. It does not matter if
        //   `boundary_zxid` lies between that point and the accident.
        // - The answer is yes unless that point is known to lie at least `IDLE_MS` before the accident.
        // - A single write is exempt. A single deletion is not, because it may be the end of a recursive delete.
        let last_gap_end = self.gaps.iter().map(|gap| gap.through).filter(|end| *end < accident.last.zxid).max();
        let missing_through_zxid = last_gap_end
            .or(Some(self.oldest_zxid).filter(|_| !reaches_tree_creation))
            .filter(|end| boundary_zxid <= Some(*end));
        let is_one_write = accident.changes == 1 && selection.op != Some(Op::Delete);
        accident.follows_gap = !is_one_write
            && missing_through_zxid
                .is_some_and(|end| !self.timeline.was_reached_by(end, WallMs(start_time.0.saturating_sub(IDLE_MS))));
        Ok(Some(accident))
    }

    /// Selects the run of `session` that contains the transaction `zxid`, or else only that transaction.
    fn run_around(&mut self, session: SessionId, op: Option<Op>, zxid: Zxid) -> Result<Selection, Error> {
        let mut found = None::<Run>;
        // A creation is undone alone. The undo would otherwise also delete the other znodes that the session created.
        if let Some(op) = op.filter(|op| *op != Op::Create) {
            self.visit_newest_first(&mut |visited| {
                let is_own = visited.change.session == session;
                let is_of_kind = is_own && visited.op == op;
                let is_over =
                    |run: &Run| run.was_idle_since(visited.change.time) || is_of_kind && !run.continues_with(&visited);
                if found.as_ref().is_none_or(is_over) {
                    if visited.change.zxid < zxid {
                        return false;
                    }
                    found = is_of_kind.then(|| Run::ending_with(&visited));
                }
                found.iter_mut().filter(|_| is_own).for_each(|run| run.add_older(&visited, run.may_grow()));
                true
            })?;
        }
        let transaction = Selection { session, op, after: Zxid(zxid.0.saturating_sub(1)), through: zxid };
        Ok(found.map(|run| run.summary.selection).filter(|it| it.span().contains(zxid)).unwrap_or(transaction))
    }

    /// Summarizes the changes of `session` in the range that the user gave. Fails if the history lacks part of that
    /// range.
    fn describe_range(
        &mut self,
        session: SessionId,
        since: Moment,
        query: &AccidentQuery,
    ) -> Result<Option<Accident>, Error> {
        let timeline = self.timeline;
        let through = query.until.map_or(Ok(timeline.source.through), |until| timeline.zxid_of(until))?;
        let selection = Selection { session, op: query.op, after: timeline.zxid_of(since)?, through };
        if selection.after < through {
            // This scan only checks that the range is readable.
            timeline.scan((selection.after, through), crate::index::Key::subtree(self.path).as_deref(), &mut |_| ())?;
        }
        Ok(self.describe(selection, true)?.map(|it| Accident { follows_gap: false, ..it }))
    }
}

impl Source<'_> {
    /// Describes the selected changes, or lists the candidates. `asker` is the client. If it is `None`, no ACLs are
    /// checked.
    pub fn last_accident(&self, query: &AccidentQuery, asker: Option<&dyn Asker>) -> Result<LastAccident, Error> {
        let (path, timeline) = (&*query.path, self.timeline_for(&query.path)?);
        let (oldest_state, start_reason) = timeline.start()?;
        let reaches_tree_creation = start_reason == Start::Created;
        let mut walk = Walk { timeline: &timeline, path, oldest_zxid: oldest_state.0, gaps: Vec::new() };
        let selected = |accident| LastAccident { accident, ..LastAccident::default() };
        let mut found = match (query.session, query.since, query.around) {
            (Some(session), Some(since), _) => selected(walk.describe_range(session, since, query)?),
            (Some(session), None, Some(zxid)) => {
                let selection = walk.run_around(session, query.op, zxid)?;
                selected(walk.describe(selection, reaches_tree_creation)?)
            }
            _ => {
                let mut runs = Runs::new(query);
                walk.visit_newest_first(&mut |visited| runs.add_older(&visited))?;
                let mut found = runs.finish(Known::default());
                if let Some(only) = &mut found.accident {
                    let described = walk.describe(only.selection, reaches_tree_creation)?;
                    only.follows_gap = described.is_some_and(|it| it.follows_gap);
                }
                found
            }
        };
        let filter = asker.map(|asker| AccessFilter { timeline: &timeline, asker });
        let (mut only, choice_count) = (Vec::from_iter(found.accident.take()), found.choices.len());
        let has_candidates = only.len() + choice_count > 0;
        for runs in [&mut only, &mut found.choices, &mut found.creations] {
            self.keep_visible(runs, filter.as_ref(), path)?;
        }
        if has_candidates && only.is_empty() && found.choices.is_empty() {
            return Err(Error::Hidden(path.to_owned()));
        }
        self.mark_undone(&mut found.choices, asker);
        let has_forgotten_subtree = self.bounds.forgotten.iter().any(|it| is_within(it, path));
        let caveats = Vec::from_iter(
            has_forgotten_subtree.then(|| format!("ringkeeper.historyForget hides some of the changes below {path}.")),
        );
        let found = LastAccident { accident: only.pop(), known: Known::new(oldest_state, caveats, walk.gaps), ..found };
        Ok(if found.choices.len() < choice_count { found.into_partial() } else { found })
    }

    /// Removes the runs whose last change the asker may not see, and names the writers. The newest run must be first.
    fn keep_visible(
        &self,
        runs: &mut Vec<Accident>,
        filter: Option<&AccessFilter<'_>>,
        path: &str,
    ) -> Result<(), Error> {
        let mut shown = Vec::from_iter(runs.iter().map(|it| it.last.clone()));
        filter.map_or(Ok(()), |it| it.hide_changes(&mut shown, path))?;
        runs.retain(|it| shown.contains(&it.last));
        self.name_writers(&mut shown);
        runs.iter_mut().zip(shown).for_each(|(it, last)| it.last = last);
        Ok(())
    }

    /// Marks the runs that are already undone. Only a run whose last znode a newer run may have changed is compared
    /// with the current state.
    fn mark_undone(&self, runs: &mut [Accident], asker: Option<&dyn Asker>) {
        let may_be_undone = |at: &usize| runs[..*at].iter().any(|newer| is_within(&runs[*at].last.path, &newer.top));
        for at in Vec::from_iter((0..runs.len()).filter(may_be_undone).take(COMPARED_MAX)) {
            // A run that is too large to compare stays unmarked.
            runs[at].is_undone = self.is_undone(&runs[at].top, runs[at].selection, asker) == Ok(true);
        }
    }

    /// Whether an undo of `selection` would find nothing to restore. Fails if the changes need more than one page.
    fn is_undone(&self, top: &str, selection: Selection, asker: Option<&dyn Asker>) -> Result<bool, Error> {
        let (now, mut page) = (self.past(top, Moment::Zxid(self.through), None, asker)?, None);
        let rest = self.reversals(top, selection, asker, &mut |next| match page.replace(next) {
            None => Ok(()),
            Some(_) => Err(Error::TooLarge { bytes_max: self.answer_bytes_max }),
        })?;
        let plan = reverse(&page.unwrap_or_default(), &rest.hidden, (&now).into(), &Force::Normal);
        // `leaves_a_gap` means that the undo would skip a persistent znode that may still differ.
        Ok(plan.differences.is_empty() && !plan.left_out.values().any(|it| it.leaves_a_gap()))
    }
}
