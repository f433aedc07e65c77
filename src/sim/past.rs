//! Sends random queries to a simulated member's history, and compares the answers with the model of the tree.
//!
//! This file checks lists of changes, subtrees at a past time, and the plans that undo changes to a subtree. It also
//! checks that an unauthenticated client sees nothing that ACLs hide.
//!
//! In a nested `Result`, the outer error comes from the history and may be acceptable. The inner error is a failed
//! check.

use std::collections::BTreeMap;

use ringkeeper_history::answers::{Past, Znode};
use ringkeeper_history::moment::Moment;
use ringkeeper_history::undo::{self, Step};
use ringkeeper_history::{Asker, Error, Present, Query, Source};
use ringkeeper_state::tree::auth::AuthRules;
use ringkeeper_state::tree::{Tree, acl};
use ringkeeper_wire::base::{Acl, Perms, WallMs, Zxid};
use ringkeeper_wire::codec::txn::Txn;

use crate::Summary;
use crate::failure::Failure;
use crate::model::{CommittedTxn, Model, Node};
use crate::rng::Rng;

pub(crate) struct HistoryChecker<'a> {
    /// The history under test.
    pub source: Source<'a>,
    /// The last zxid that the server considers committed.
    pub through: i64,
    pub model: &'a Model,
    /// The server's current tree.
    pub tree: &'a Tree,
    /// Whether an injected fault may have damaged the member's files. Only then may an answer report damage.
    pub may_be_damaged: bool,
    /// Whether the state of the member's disk justifies this error.
    pub tolerates: &'a dyn Fn(&Error) -> bool,
}

/// The examiner also acts as an unauthenticated client.
impl Asker for HistoryChecker<'_> {
    fn may(&self, list: &[Acl], permission: i32) -> bool {
        acl::permits(list, &[], permission, &AuthRules::default())
    }

    fn present(&self, paths: &[&str]) -> Result<Vec<Present>, Error> {
        Ok(paths.iter().map(|path| Present::of(self.tree, path)).collect())
    }
}

/// One change: (zxid, time, session, operation, path).
type Row = (i64, i64, i64, String, String);

fn is_within(path: &str, top: &str) -> bool {
    top == "/" || path.strip_prefix(top).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

fn depth_of(path: &str) -> u32 {
    path.trim_end_matches('/').matches('/').count() as u32
}

fn rows_of(step: &CommittedTxn) -> Vec<Row> {
    let CommittedTxn { header, txn, .. } = step;
    let row = |op: &str, path: &str| (header.zxid.0, header.time.0, header.session.0, op.into(), path.into());
    let single = |txn: &Txn<'_>| match txn {
        Txn::Create { path, .. } => vec![row("create", path)],
        Txn::Delete { path, .. } => vec![row("delete", path)],
        Txn::SetData { path, .. } | Txn::Reconfig { path, .. } => vec![row("setData", path)],
        Txn::SetAcl { path, .. } => vec![row("setACL", path)],
        Txn::CloseSession { ephemerals } => ephemerals.iter().flatten().map(|path| row("expire", path)).collect(),
        _ => Vec::new(),
    };
    match txn {
        Txn::Multi(ops) if !txn.is_failed_multi() => ops.iter().flat_map(single).collect(),
        txn => single(txn),
    }
}

fn is_before(moment: Moment, (first_zxid, first_time): (Zxid, WallMs)) -> bool {
    match moment {
        Moment::Zxid(zxid) => zxid < first_zxid,
        Moment::Time(time) => time < first_time,
    }
}

fn znode(path: &str, node: &Node) -> Znode {
    let value = node.data.as_ref().map(|data| data.to_vec().into());
    Znode { path: path.into(), value, acl: node.acl.to_vec(), stat: node.stat(), stored_owner: node.owner }
}

impl HistoryChecker<'_> {
    /// Checks one random list of changes and one random past subtree.
    pub(crate) fn check_random_queries(&self, rng: &mut Rng, summary: &mut Summary) -> Result<(), Failure> {
        let all = std::iter::successors(self.model.step_after(0), |step| self.model.step_after(step.header.zxid.0));
        let committed_txns = Vec::from_iter(all.take_while(|step| step.header.zxid.0 <= self.through));
        let rows = Vec::from_iter(committed_txns.iter().flat_map(|step| rows_of(step)));
        if rows.is_empty() {
            return Ok(());
        }
        // Old moments are often purged, so most questions are about recent ones.
        let mut recent = |count: usize| count - 1 - (rng.below(count as u64).min(rng.below(count as u64))) as usize;
        let (row, header) = (&rows[recent(rows.len())], committed_txns[recent(committed_txns.len())].header);
        // Take the path of a change, or one of its ancestors.
        let mut top = row.4.as_str();
        while top != "/" && rng.chance(500) {
            top = &top[..top.rfind('/').unwrap_or(0).max(1)];
        }
        let at = match rng.chance(500) {
            true => Moment::Zxid(header.zxid),
            false => Moment::Time(WallMs(header.time.0 + rng.below(5) as i64 - 2)),
        };
        let mut query = Query {
            path: top.to_owned(),
            is_subtree: rng.chance(600),
            session: rng.chance(200).then_some(header.session),
            since: rng.chance(300).then_some(at),
            until: None,
            before: None,
            limit: 1 + rng.below(200) as usize,
        };
        let depth = rng.chance(400).then(|| rng.below(3) as u32);
        query.until = rng.chance(300).then(|| *rng.pick(&[Moment::Zxid(Zxid(row.0)), Moment::Time(WallMs(row.1))]));
        let excused = |result: Result<Result<(), Failure>, Error>| {
            result.unwrap_or_else(|error| if (self.tolerates)(&error) { Ok(()) } else { Err(error.to_string().into()) })
        };
        excused(self.check_changes(&committed_txns, &rows, query.clone()))
            .map_err(|why| why.context(format!("{query:?}")))?;
        excused(self.check_past(&committed_txns, top, at, depth, summary))
            .map_err(|why| why.context(format!("{top} at {at:?}, depth {depth:?}")))
    }

    /// Checks the list of changes twice: as an unauthenticated client for leaks, then without ACL checks for
    /// completeness.
    fn check_changes(
        &self,
        committed_txns: &[&CommittedTxn],
        rows: &[Row],
        mut query: Query,
    ) -> Result<Result<(), Failure>, Error> {
        let seen = match (self.source.changes(&query, Some(self)), query.until) {
            (Err(Error::TooOld { from, .. }), Some(until)) if is_before(until, from) => return Ok(Ok(())),
            (answer, _) => answer?,
        };
        for change in seen.changes {
            // The client needs READ both in the znode's current ACL and in its ACL at the time of the change. The
            // latter is the ACL from before the transaction, unless the transaction has created the znode.
            let then = [change.zxid.0, change.zxid.0 - 1].map(|zxid| self.model.node_at(&change.path, zxid));
            let then = then[usize::from(change.op != "create" && then[1].is_some())].map(|node| &node.acl[..]);
            if then
                .into_iter()
                .chain(self.tree.get(&change.path).map(|it| it.acl()))
                .any(|it| !self.may(it, Perms::READ))
            {
                return Ok(Err(format!("an unauthenticated client sees {change:?}").into()));
            }
        }
        let (mut listed, mut has_gap, mut gaps) = (Vec::new(), false, Vec::new());
        let from = loop {
            let page = self.source.changes(&query, None)?;
            has_gap |= page.known.caveats.iter().any(|caveat| caveat.text.contains("damaged"));
            gaps.extend(page.known.gaps);
            listed.extend(page.changes.into_iter().map(|it| (it.zxid.0, it.time.0, it.session.0, it.op, it.path)));
            match page.next {
                Some(next) if query.before.is_some_and(|before| next >= before) => {
                    return Ok(Err("pages repeat".into()));
                }
                // Each page reads the open segment again, so increase the page size to keep the test fast.
                Some(next) => (query.before, query.limit) = (Some(next), query.limit.max(listed.len())),
                None => break page.known.from.expect("an answer has its beginning"),
            }
        };
        // `from` is the (zxid, time) at which the history begins. No earlier change can be listed.
        let after = match query.since {
            Some(Moment::Time(time)) if time < from.1 => from.0.0,
            since => since.map_or(0, |since| resolve(committed_txns, since)).max(from.0.0),
        };
        let through = query.until.map_or(i64::MAX, |until| resolve(committed_txns, until));
        let matches_query = |(zxid, _, session, _, path): &&Row| {
            let is_there = if query.is_subtree { is_within(path, &query.path) } else { *path == query.path };
            is_there && (after + 1..=through).contains(zxid) && query.session.is_none_or(|asked| asked.0 == *session)
        };
        let is_known = |row: &&Row| !gaps.iter().any(|gap| gap.contains(Zxid(row.0)));
        let expected = Vec::from_iter(rows.iter().rev().filter(matches_query).filter(is_known).cloned());
        // With damaged files or an ambiguous time, the list may be incomplete, but every entry must be a real change.
        let all_are_real = || listed.iter().all(|it| rows.contains(it));
        let is_right = match has_gap {
            true => self.may_be_damaged && all_are_real(),
            false => {
                listed == expected
                    || [query.since, query.until]
                        .into_iter()
                        .flatten()
                        .any(|at| self.is_ambiguous_time(committed_txns, at))
                        && all_are_real()
            }
        };
        Ok(if is_right {
            Ok(())
        } else {
            Err(format!("after {after:#x}, gap {has_gap}: {listed:x?}, expected {expected:x?}").into())
        })
    }

    /// Whether `at` is a time that the member cannot map to an exact zxid, because it lies in a gap or at a gap's end.
    fn is_ambiguous_time(&self, committed_txns: &[&CommittedTxn], at: Moment) -> bool {
        matches!(at, Moment::Time(_))
            && match self.source.past("/", at, Some(0), None) {
                Ok(past) => is_at_gap(&past, resolve(committed_txns, at)),
                Err(error) => matches!(error, Error::Damaged(_)),
            }
    }

    fn subtree(&self, top: &str, zxid: i64, depth: Option<u32>) -> Vec<Znode> {
        let matches_query =
            |path: &str| is_within(path, top) && depth.is_none_or(|depth| depth_of(path) <= depth_of(top) + depth);
        let nodes = self.model.tree_at(zxid).filter(|(path, _)| matches_query(path) && !undo::is_system(path));
        nodes.map(|(path, node)| znode(path, node)).collect()
    }

    /// The past subtree of `count` znodes as an unauthenticated client gets it, fetched in about three pages.
    fn in_pages(&self, top: &str, at: Moment, depth: Option<u32>, count: usize) -> Result<Vec<Znode>, Error> {
        let (mut source, mut all) = (self.source, Vec::new());
        source.answer_bytes_max = 1000 + 200 * count;
        source.past_in_pages(top, at, depth, Some(self), &mut |page, _| all.extend(page))?;
        Ok(all)
    }

    /// Checks the subtree at a past moment, the view of an unauthenticated client, and the undo plan.
    fn check_past(
        &self,
        committed_txns: &[&CommittedTxn],
        top: &str,
        at: Moment,
        depth: Option<u32>,
        summary: &mut Summary,
    ) -> Result<Result<(), Failure>, Error> {
        let mut past = match self.source.past(top, at, depth, None) {
            Err(Error::TooOld { from, .. }) if is_before(at, from) => return Ok(Ok(())),
            past => past?,
        };
        // Ignore the system znodes, which servers change without a transaction.
        past.znodes.retain(|znode| !undo::is_system(&znode.path));
        // Compute the zxid that the answer must have. Normally that is the last transaction at or before `at`, but not
        // before the start of the history. There are two exceptions:
        // - Clocks can go back, so the time may occur again in a damaged range. If the answer warns of that, search
        //   only up to the transaction that follows the answer's zxid.
        // - If the time falls into a gap, the member cannot know the exact zxid. Accept the zxid that it has chosen.
        let has_gap =
            self.may_be_damaged && past.known.caveats.iter().any(|it| it.text.contains("may have occurred again"));
        let next = committed_txns.iter().position(|step| step.header.zxid > past.zxid).filter(|_| has_gap);
        let zxid = resolve(next.map_or(committed_txns, |next| &committed_txns[..=next]), at)
            .max(past.known.from.map_or(0, |from| from.0.0));
        let zxid = if matches!(at, Moment::Time(_)) && is_at_gap(&past, zxid) { past.zxid.0 } else { zxid };
        let expected = self.subtree(top, zxid, depth);
        if past.zxid != Zxid(zxid) || past.znodes != expected {
            return Ok(Err(format!("{past:?}, expected at {zxid:#x}: {expected:?}").into()));
        }
        let shown = match self.source.past(top, at, depth, Some(self)) {
            Err(Error::Hidden(_)) => Vec::new(),
            shown => shown?.znodes,
        };
        // Check paging in about a quarter of the queries.
        if shown.len() > 2 && zxid % 4 == 0 && self.in_pages(top, at, depth, shown.len())? != shown {
            return Ok(Err("the pages are not the whole answer".into()));
        }
        let is_unreadable = |it: &&Znode| {
            !self.may(&it.acl, Perms::READ)
                || self.tree.get(&it.path).is_some_and(|now| !self.may(now.acl(), Perms::READ))
        };
        if let Some(znode) = shown.iter().find(is_unreadable) {
            return Ok(Err(format!("an unauthenticated client sees {znode:?}").into()));
        }
        summary.past_reads += 1;
        // Check the undo only for a complete subtree whose parent still exists.
        let has_parent =
            ringkeeper_wire::base::path::parent(top).is_none_or(|parent| self.model.node(parent).is_some());
        Ok(if depth.is_none() && has_parent {
            summary.undos += 1;
            check_undo(top, &past, &self.subtree(top, i64::MAX, None))
        } else {
            Ok(())
        })
    }
}

/// Whether the answer reports a gap that explains why its zxid may differ from the `expected` zxid.
fn is_at_gap(past: &Past, expected: i64) -> bool {
    past.known
        .gaps
        .iter()
        .any(|gap| gap.contains(Zxid(expected)) || gap.through == past.zxid && expected <= past.zxid.0)
}

/// The last transaction at or before a moment.
fn resolve(committed_txns: &[&CommittedTxn], at: Moment) -> i64 {
    let is_before = |step: &&&CommittedTxn| match at {
        Moment::Time(time) => step.header.time <= time,
        Moment::Zxid(zxid) => step.header.zxid <= zxid,
    };
    committed_txns.iter().rev().find(is_before).map_or(0, |step| step.header.zxid.0)
}

/// Applies an undo plan to the current subtree, as a server would. The result must equal the past subtree, except for
/// ephemerals and the znodes that the plan reports as left out.
fn check_undo(top: &str, then: &Past, now: &[Znode]) -> Result<(), Failure> {
    let plan = undo::plan(then, now);
    let mut tree = BTreeMap::from_iter(now.iter().map(|znode| (znode.path.clone(), znode.clone())));
    let is_persistent = |znode: &Znode| znode.stat.ephemeral_owner.0 == 0;
    for step in plan.steps() {
        let path = step.path().to_owned();
        let parent = ringkeeper_wire::base::path::parent(&path).unwrap_or("/");
        let has_parent = path == top || tree.get(parent).is_some_and(is_persistent);
        let is_empty = !tree.keys().any(|other| *other != path && is_within(other, &path));
        // The boolean tells whether the existing znode is persistent. A plan must not change an ephemeral.
        match (step.clone(), tree.get_mut(&path).map(|it| (is_persistent(it), it))) {
            (Step::Create { value, acl, .. }, None) if has_parent => {
                tree.insert(path.clone(), Znode { path, value, acl, stat: Default::default(), stored_owner: 0 });
            }
            (Step::Set { value, version, .. }, Some((true, it))) if it.stat.version == version => {
                (it.value, it.stat.version) = (value, version.wrapping_add(1));
            }
            (Step::SetAcl { acl, version, .. }, Some((true, it))) if it.stat.aversion == version => {
                (it.acl, it.stat.aversion) = (acl, version.wrapping_add(1));
            }
            (Step::Delete { version, .. }, Some((true, it))) if it.stat.version == version && is_empty => {
                drop(tree.remove(&path))
            }
            _ => return Err(format!("a server would refuse the undo's {step:?}").into()),
        }
    }
    // The parts of a znode to compare, or `None` to ignore it. `NotEmpty` excuses only the znode itself. `leaves_a_gap`
    // means that the undo could not restore a persistent znode, which excuses its subtree too.
    let content = |znode: &Znode| {
        let is_left = |(path, why): (&String, &undo::Reason)| match why {
            undo::Reason::NotEmpty => znode.path == *path,
            why => why.leaves_a_gap() && is_within(&znode.path, path),
        };
        let acl = std::collections::BTreeSet::from_iter(znode.acl.clone());
        (is_persistent(znode) && !plan.left_out.iter().any(is_left))
            .then(|| (znode.path.clone(), znode.value.clone(), acl))
    };
    let (undone, expected) =
        (Vec::from_iter(tree.values().filter_map(content)), Vec::from_iter(then.znodes.iter().filter_map(content)));
    if undone == expected { Ok(()) } else { Err(format!("the undo leaves {undone:?}, expected {expected:?}").into()) }
}
