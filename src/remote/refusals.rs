//! The tables in which members count the requests that their access rules refuse.
//!
//! Each member serves its table on its admin port. This module defines the format, and merges the tables of an
//! ensemble.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use ringkeeper_wire::base::path;
use serde::{Deserialize, Serialize};

use crate::codes::{Code, Coded};

const SIBLINGS_SHOWN_MAX: usize = 8;

const NO_ROUTE: &str = "serves no table of refusals. If it runs Apache ZooKeeper, it enforces nothing";

/// The answer of `GET /access/refusals`.
#[derive(Default, Serialize, Deserialize)]
pub struct MemberTable {
    /// `enforce`, or `report` if the member only counts what it would refuse. `None`: the member has no access rules.
    pub mode: Option<String>,
    /// A hash of the rules, to compare them between members.
    pub fingerprint: Option<String>,
    pub refusals: Vec<Row>,
    /// The number of refusals that are not listed because the table was full.
    pub unlisted: u64,
    /// Container and TTL znodes at or above a subtree that has an access rule. The server deletes such a znode when it
    /// becomes empty. The rules may then forbid an application to create it again, so the operator is warned.
    pub transient_parents: Vec<String>,
    /// The fingerprint of the candidate rules, if there are any.
    pub candidate: Option<String>,
    pub candidate_refusals: Vec<Row>,
    pub candidate_unlisted: u64,
    /// When the member got its present rules, in milliseconds since 1970.
    pub since: Option<i64>,
}

#[derive(Clone, Serialize, Deserialize)]
pub struct Row {
    pub identity: String,
    pub address: String,
    /// The subtree whose rule refused the request. `None` if a login was refused.
    pub subtree: Option<String>,
    pub permission: String,
    pub count: u64,
    pub paths: Vec<PathRow>,
    /// The times of the first and the last refusal, in milliseconds since 1970.
    pub first: Option<i64>,
    pub last: Option<i64>,
}

#[derive(Clone, Serialize, Deserialize)]
pub struct PathRow {
    pub path: String,
    /// There were too many paths at and below `path` to list each.
    pub is_subtree: bool,
    pub operations: Vec<String>,
    pub count: u64,
}

/// Combines the rows of the same client, subtree and permission. The highest count is first.
pub fn merge(rows: impl IntoIterator<Item = Row>) -> Vec<Row> {
    let mut merged = BTreeMap::<_, Row>::new();
    for mut row in rows {
        let key = (row.identity.clone(), row.address.clone(), row.subtree.clone(), row.permission.clone());
        if let Some(earlier) = merged.remove(&key) {
            row.count = row.count.saturating_add(earlier.count);
            row.first = row.first.into_iter().chain(earlier.first).min();
            row.last = row.last.max(earlier.last);
            row.paths = merge_paths(row.paths.into_iter().chain(earlier.paths));
        }
        merged.insert(key, row);
    }
    let mut rows = Vec::from_iter(merged.into_values().map(|row| Row { paths: fold_siblings(row.paths), ..row }));
    rows.sort_by_key(|row| Reverse(row.count));
    rows
}

/// Shows many children of one znode, such as the znodes of a lock, as their parent's subtree.
fn fold_siblings(paths: Vec<PathRow>) -> Vec<PathRow> {
    let mut children = BTreeMap::<&str, usize>::new();
    for parent in paths.iter().filter_map(|it| path::parent(&it.path)).filter(|it| *it != "/") {
        *children.entry(parent).or_default() += 1;
    }
    let crowded = children.into_iter().filter(|(_, count)| *count > SIBLINGS_SHOWN_MAX);
    let subtree =
        |(parent, _): (&str, _)| PathRow { path: parent.into(), is_subtree: true, operations: Vec::new(), count: 0 };
    let subtrees = Vec::from_iter(crowded.map(subtree));
    merge_paths(paths.into_iter().chain(subtrees))
}

fn merge_paths(paths: impl Iterator<Item = PathRow>) -> Vec<PathRow> {
    let mut paths = Vec::from_iter(paths);
    // A subtree comes directly before the paths in it.
    paths.sort_by(|one, other| path::depth_first(&one.path, &other.path).then(other.is_subtree.cmp(&one.is_subtree)));
    paths.dedup_by(|next, kept| {
        let is_covered = next
            .path
            .strip_prefix(&kept.path)
            .is_some_and(|it| it.is_empty() || kept.is_subtree && it.starts_with('/'));
        if is_covered {
            kept.count = kept.count.saturating_add(next.count);
            next.operations.retain(|it| !kept.operations.contains(it));
            kept.operations.append(&mut next.operations);
        }
        is_covered
    });
    paths
}

/// The tables of all members together.
#[derive(Clone, Default, Serialize)]
pub struct EnsembleTable {
    pub members: Vec<MemberState>,
    pub refusals: Vec<Row>,
    pub unlisted: u64,
    pub candidate_refusals: Vec<Row>,
    pub candidate_unlisted: u64,
    pub transient_parents: BTreeSet<String>,
    /// Every member has answered, and has access rules or candidate rules.
    pub is_complete: bool,
    /// The members do not all have the same rules and mode.
    pub rules_differ: bool,
}

#[derive(Clone, Serialize)]
pub struct MemberState {
    /// `None` on a standalone server.
    pub member: Option<String>,
    pub mode: Option<String>,
    pub fingerprint: Option<String>,
    pub candidate: Option<String>,
    pub since: Option<i64>,
    /// Why the member's refusals are missing. The text continues a sentence that starts with "member N".
    pub problem: Option<String>,
}

impl EnsembleTable {
    /// Takes each member's id, and its table or the reason why it could not be asked.
    pub fn of(
        answers: impl IntoIterator<Item = (Option<String>, Result<MemberTable, Coded<String>>)>,
    ) -> EnsembleTable {
        let mut all = EnsembleTable::default();
        for (member, answer) in answers {
            let problem = match &answer {
                Ok(table) => table
                    .mode
                    .as_ref()
                    .or(table.candidate.as_ref())
                    .is_none()
                    .then(|| "has no access rules, so it enforces nothing".to_owned()),
                Err(Coded { code: Code::NoSuchRoute, .. }) => Some(NO_ROUTE.to_owned()),
                Err(Coded { error, .. }) => Some(format!("could not be asked: {error}")),
            };
            let table = answer.unwrap_or_default();
            let MemberTable { mode, fingerprint, candidate, since, .. } = table;
            all.transient_parents.extend(table.transient_parents);
            all.members.push(MemberState { member, mode, fingerprint, candidate, since, problem });
            all.refusals.extend(table.refusals);
            all.unlisted = all.unlisted.saturating_add(table.unlisted);
            all.candidate_refusals.extend(table.candidate_refusals);
            all.candidate_unlisted = all.candidate_unlisted.saturating_add(table.candidate_unlisted);
        }
        let versions =
            all.members.iter().filter(|it| it.problem.is_none()).map(|it| (&it.mode, &it.fingerprint, &it.candidate));
        all.rules_differ = BTreeSet::from_iter(versions).len() > 1;
        all.is_complete = all.members.iter().all(|it| it.problem.is_none());
        EnsembleTable { refusals: merge(all.refusals), candidate_refusals: merge(all.candidate_refusals), ..all }
    }
}
