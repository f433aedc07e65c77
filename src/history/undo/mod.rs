//! Plans the writes of an undo. [`reverse`] reverts selected changes, and [`plan`] resets a subtree to an earlier
//! state. `steps.rs` puts the writes in order.
//!
//! In all files of this module, `then` is the state to restore and `now` is the current state.
//!
//! Paths are the server's, without a chroot.

mod compare;
mod reversal;
mod steps;
#[cfg(test)]
mod tests;
mod wording;

use std::collections::{BTreeMap, BTreeSet};
use std::iter::successors;

pub use compare::{Comparison, Edit, Node, compare};
pub use reversal::{Fate, Force, Reversal, Versions, reverse};
use ringkeeper_state::tree::{TreeRules, ZnodeKind, acl, looks_like_ttl};
use ringkeeper_wire::base::{Acl, OPEN_ACL, Zxid, path};
pub use steps::{Rights, Step, has_other_readers, progress, requests};
pub use wording::{quoted, reset_command};

use crate::answers::{Past, Znode};

/// One state of a subtree.
#[derive(Clone, Copy, Default)]
pub struct Subtree<'a> {
    /// In any order.
    pub znodes: &'a [Znode],
    /// The roots of subtrees that could not be read. It is not even known whether they exist.
    pub hidden: &'a [String],
}

impl<'a> From<&'a Past> for Subtree<'a> {
    fn from(past: &'a Past) -> Subtree<'a> {
        Subtree { znodes: &past.znodes, hidden: &past.hidden }
    }
}

impl<'a> From<&'a [Znode]> for Subtree<'a> {
    fn from(znodes: &'a [Znode]) -> Subtree<'a> {
        Subtree { znodes, hidden: &[] }
    }
}

#[derive(Clone, PartialEq, Debug)]
pub enum Difference {
    Create(Znode),
    /// The value, the ACL, or both.
    Change {
        now: Box<Znode>,
        then: Znode,
        sets_value: bool,
        sets_acl: bool,
    },
    Delete(Znode),
}

impl Difference {
    pub fn path(&self) -> &str {
        match self {
            Difference::Create(znode) | Difference::Change { then: znode, .. } | Difference::Delete(znode) => {
                &znode.path
            }
        }
    }
}

/// Why an undo skips a znode. [`Reason::text`] explains each case.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Reason {
    WasEphemeral,
    IsEphemeral,
    /// The znode's former descendants are skipped too.
    Taken,
    /// The znode's descendants are skipped too.
    Hidden,
    /// If the znode is deleted, its former descendants are skipped too.
    HiddenAcl,
    NotEmpty,
    WrittenSince,
    DeletedSince,
    DeletedTwice,
    Recreated,
    OtherType,
}

impl Reason {
    pub fn text(self) -> &'static str {
        match self {
            Reason::WasEphemeral => "it was ephemeral, and only its client can create it again",
            Reason::IsEphemeral => "it is ephemeral, and belongs to an active session",
            Reason::Taken => "an ephemeral znode of an active session has this path now",
            Reason::Hidden => "an ACL hides it from you, or the history does not have it",
            Reason::HiddenAcl => "restoring it needs the ADMIN permission, to read its whole ACL",
            Reason::NotEmpty => "it is new, but a znode below it stays",
            Reason::WrittenSince => "it was written since, and still differs",
            Reason::DeletedSince => "it was deleted since",
            Reason::DeletedTwice => "it was deleted twice, and only its later value comes back",
            Reason::Recreated => {
                "it was created again, empty or with a wider ACL, and --only-missing does not change existing znodes"
            }
            Reason::OtherType => {
                "it was created again with another type, and still differs; only deleting it changes a type"
            }
        }
    }

    /// Whether a persistent znode may still differ afterwards.
    pub fn leaves_a_gap(self) -> bool {
        matches!(self, Reason::Taken | Reason::Hidden | Reason::HiddenAcl | Reason::Recreated | Reason::OtherType)
            || self.can_be_overwritten()
    }

    /// Whether `undo --overwrite` would restore the znode.
    pub fn can_be_overwritten(self) -> bool {
        matches!(self, Reason::WrittenSince | Reason::DeletedSince | Reason::DeletedTwice)
    }
}

#[derive(Clone, PartialEq, Debug, Default)]
pub struct Plan {
    /// By path, so parents come before their children.
    pub differences: Vec<Difference>,
    pub left_out: BTreeMap<String, Reason>,
    /// Warnings about sequence counters and TTLs, which an undo cannot restore.
    pub warnings: Vec<String>,
}

/// The most warnings about parents whose sequence counter ends up lower than before.
const COUNTER_WARNINGS_MAX: usize = 5;

type ByPath<'a> = BTreeMap<&'a str, &'a Znode>;

/// Plans the writes that turn `now` into `then`. Ephemeral znodes, hidden subtrees and `/zookeeper` are never touched.
///
/// If ancestors of the subtree are gone, the caller adds them to `then`.
pub fn plan<'a>(then: impl Into<Subtree<'a>>, now: impl Into<Subtree<'a>>) -> Plan {
    let (then, now, mut plan) = (then.into(), now.into(), Plan::default());
    let by_path = |side: Subtree<'a>| -> ByPath<'a> {
        side.znodes.iter().filter(|it| !is_system(&it.path)).map(|it| (it.path.as_str(), it)).collect()
    };
    let (wanted_by_path, current_by_path) = (by_path(then), by_path(now));
    let [wanted, current] = [&wanted_by_path, &current_by_path].map(|side| side.iter().map(|(path, it)| (*path, *it)));
    let Comparison { edits, mut left_out } = compare(wanted, current, [then.hidden, now.hidden]);
    let is_unchanged = |path| {
        wanted_by_path.get(path).zip(current_by_path.get(path)).is_some_and(|(a, b)| a.stat.mzxid == b.stat.mzxid)
    };
    // An ephemeral znode that is the same in both states is not worth reporting.
    left_out.retain(|path, why| !(is_system(path) || *why == Reason::IsEphemeral && is_unchanged(*path)));
    plan.left_out = left_out.into_iter().map(|(path, why)| (path.to_owned(), why)).collect();
    plan.differences.extend(edits.into_iter().filter_map(|(path, edit)| match edit {
        Edit::Create(then) => Some(Difference::Create(then.clone())),
        Edit::Change { present, wanted, sets_value, sets_acl } => {
            Some(Difference::Change { now: Box::new(present.clone()), then: wanted.clone(), sets_value, sets_acl })
        }
        Edit::Delete(now) => (path != "/").then(|| Difference::Delete(now.clone())),
    }));
    plan.differences.sort_by(|a, b| a.path().cmp(b.path()));
    plan.warnings = warnings(&plan, &wanted_by_path, &current_by_path);
    plan
}

impl Node for Znode {
    fn is_ephemeral(&self) -> bool {
        is_ephemeral(self)
    }

    fn has_value_of(&self, other: &Znode) -> bool {
        self.value == other.value
    }

    fn has_acl_of(&self, other: &Znode) -> bool {
        is_same_acl(self, other)
    }

    fn is_redacted(&self) -> bool {
        is_redacted(&self.acl)
    }
}

impl Plan {
    /// Keeps only the creations, and the removal of temporary ACL entries that an interrupted undo has left.
    pub fn only_missing(mut self) -> Plan {
        self.differences.retain(|difference| match difference {
            Difference::Create(_) => true,
            Difference::Change { now, then, sets_value, .. } => !sets_value && steps::has_temporary_grant(now, then),
            Difference::Delete(_) => false,
        });
        self.left_out.retain(|_, why| !matches!(why, Reason::IsEphemeral | Reason::NotEmpty));
        self
    }

    /// Reports the znodes that were recreated empty or with a wider ACL. [`Plan::only_missing`] does not repair these.
    pub fn name_recreated(&mut self) {
        for difference in &self.differences {
            if let Difference::Change { now, then, sets_value, .. } = difference
                && reversal::is_recreated_blank_or_more_open(now, then)
                && (*sets_value || !steps::has_temporary_grant(now, then))
            {
                self.left_out.insert(now.path.clone(), Reason::Recreated);
            }
        }
    }

    /// Reports the znodes that were recreated as another type, such as a container.
    pub fn name_retyped(&mut self, paths: &[String]) {
        for path in paths {
            self.left_out.entry(path.clone()).or_insert(Reason::OtherType);
        }
    }

    /// A checksum of what the plan writes and overwrites. It uses zxids, because the version of a recreated znode
    /// starts at 0 again.
    pub fn fingerprint(&self) -> u32 {
        let mut bytes = Vec::new();
        self.differences.iter().fold(0, |sum, difference| {
            let (tag, sides) = match difference {
                Difference::Create(then) => (0, [then, then]),
                Difference::Change { now, then, .. } => (1, [&**now, then]),
                Difference::Delete(now) => (2, [now, now]),
            };
            bytes.clear();
            bytes.push(tag);
            for Znode { stat, .. } in sides {
                bytes.extend([stat.czxid.0, stat.mzxid.0, stat.aversion.into()].map(i64::to_le_bytes).as_flattened());
            }
            bytes.extend(difference.path().as_bytes());
            crc32c::crc32c_append(sum, &bytes)
        })
    }

    /// `2 created, 1 changed, 0 deleted`
    pub fn summary(&self) -> String {
        let created_count = self.differences.iter().filter(|it| matches!(it, Difference::Create(_))).count();
        let deleted_count = self.differences.iter().filter(|it| matches!(it, Difference::Delete(_))).count();
        format!(
            "{created_count} created, {} changed, {deleted_count} deleted",
            self.differences.len() - created_count - deleted_count
        )
    }
}

/// Finds a current znode that was created by the zxid `at`, but is missing from the state at that zxid.
/// Such a znode proves that `then` belongs to a different tree.
pub fn contradiction<'a>(then: Subtree<'_>, at: Zxid, now: Subtree<'a>) -> Option<&'a str> {
    let creations_then: BTreeMap<&str, _> =
        then.znodes.iter().map(|it| (&*it.path, (it.stat.czxid, it.stat.ctime))).collect();
    let hidden: BTreeSet<&str> = then.hidden.iter().map(String::as_str).collect();
    let mut older = now.znodes.iter().filter(|it| it.stat.czxid <= at && it.path != "/" && !is_system(&it.path));
    let is_unknown = |it: &&Znode| creations_then.get(&*it.path) != Some(&(it.stat.czxid, it.stat.ctime));
    older.find(|it| is_unknown(it) && !upwards(&it.path).any(|path| hidden.contains(path))).map(|it| &*it.path)
}

/// The path and its ancestors.
pub fn upwards(path: &str) -> impl Iterator<Item = &str> {
    successors(Some(path), |it| path::parent(it))
}

/// The servers keep `/zookeeper` themselves.
pub fn is_system(path: &str) -> bool {
    path == path::ZOOKEEPER || path::is_below(path.as_bytes(), path::ZOOKEEPER.as_bytes())
}

/// The type of a znode. A container or TTL znode that a client has read counts as persistent, because its stat does not
/// reveal the type.
pub fn kind(znode: &Znode) -> ZnodeKind {
    match znode.stat.ephemeral_owner {
        owner if owner.0 != 0 && !looks_like_ttl(znode.stored_owner) => ZnodeKind::Ephemeral(owner),
        // Accept every encoding of a TTL in the owner field, including that of ZooKeeper 3.5.3.
        _ => TreeRules { extended_types: true, emulate_353: true, ..TreeRules::default() }.kind(znode.stored_owner),
    }
}

fn is_ephemeral(znode: &Znode) -> bool {
    matches!(kind(znode), ZnodeKind::Ephemeral(_))
}

/// Whether the server replaced password hashes with `x`, as it does for a user without ADMIN. No password would match
/// such an entry if it were written back.
fn is_redacted(list: &[Acl]) -> bool {
    list.iter().any(|it| it.id.scheme == "digest" && it.id.id.ends_with(":x"))
}

/// An empty list allows everything, but no client may set one.
fn acl_of(znode: &Znode) -> Vec<Acl> {
    if znode.acl.is_empty() { OPEN_ACL.to_vec() } else { znode.acl.clone() }
}

/// Compares two ACLs in any order. Ignores password hashes if the server has hidden them on either side.
pub(crate) fn is_same_acl(a: &Znode, b: &Znode) -> bool {
    let lacks_hashes = is_redacted(&a.acl) || is_redacted(&b.acl);
    let entries = |it| BTreeSet::from_iter(if lacks_hashes { acl::redact(&acl_of(it)) } else { acl_of(it) });
    a.acl == b.acl || entries(a) == entries(b)
}

/// Warns about sequence counters and TTLs.
///
/// A recreated parent numbers its children from 0 again. Suppose that a queue had reached number 100, and the undo
/// restores the queue with its last two items. The next item then gets number 2, and sorts before the restored items.
fn warnings(plan: &Plan, wanted_by_path: &ByPath<'_>, current_by_path: &ByPath<'_>) -> Vec<String> {
    // The next sequential number is the count of children ever created (parity ZN-08). `cversion` is creations plus
    // deletions, and `num_children` is creations minus deletions. So their sum is twice the creations.
    let counter = |it: &&Znode| (i64::from(it.stat.cversion) + i64::from(it.stat.num_children)) / 2;
    // By parent: how many children come back, and the highest number among them.
    let (mut restored_by_parent, mut ttl_count) = (BTreeMap::<&str, (i64, Option<i64>)>::new(), 0);
    for difference in &plan.differences {
        let (Difference::Create(znode), Some(parent)) = (difference, path::parent(difference.path())) else { continue };
        ttl_count += usize::from(matches!(kind(znode), ZnodeKind::Ttl(_)));
        // Digits at or above the parent's old counter were chosen by a client, and are not a sequence number.
        let number =
            sequence(&znode.path).filter(|number| wanted_by_path.get(parent).is_some_and(|it| *number < counter(it)));
        let count_and_highest = restored_by_parent.entry(parent).or_default();
        *count_and_highest = (count_and_highest.0 + 1, count_and_highest.1.max(number));
    }
    // A parent's counter after the undo.
    let next_number = |parent: &str| {
        current_by_path.get(parent).map_or(0, counter) + restored_by_parent.get(parent).map_or(0, |it| it.0)
    };
    let collision_warnings = restored_by_parent.iter().filter_map(|(parent, (_, highest))| {
        let (highest, next_number) = ((*highest)?, next_number(parent));
        (highest >= next_number).then(|| {
            format!(
                "{parent} will number its next sequential child {next_number}, but the child with number {highest} comes back. \
                 No client can set this counter: new children sort before old ones, and a create fails if its name is taken."
            )
        })
    });
    let will_exist = |path: &str| {
        current_by_path.contains_key(path) || plan.differences.binary_search_by(|it| it.path().cmp(path)).is_ok()
    };
    let reuse_warnings = wanted_by_path.iter().filter(|(_, then)| counter(then) > 0).filter_map(|(parent, then)| {
        let (next_number, old_counter) = (next_number(parent), counter(then));
        let is_already_warned = || restored_by_parent.get(parent).is_some_and(|it| it.1 >= Some(next_number));
        (next_number < old_counter && !is_already_warned() && will_exist(parent)).then(|| {
            format!("{parent} will number its next sequential child {next_number}, and its counter was at {old_counter}: sequential names can be given twice.")
        })
    });
    let mut counter_warnings = collision_warnings.chain(reuse_warnings);
    let mut messages = Vec::from_iter(counter_warnings.by_ref().take(COUNTER_WARNINGS_MAX));
    if let more @ 1.. = counter_warnings.count() {
        messages.push(format!("The sequence counters of {more} more parents will also be lower than before."));
    }
    if ttl_count > 0 {
        messages.push(format!("TTL znodes to restore: {ttl_count}. Their time to live starts anew."));
    }
    messages
}

/// The ten digits at the end of a sequential znode's name.
fn sequence(path: &str) -> Option<i64> {
    path.get(path.len().checked_sub(10)?..).filter(|it| it.bytes().all(|byte| byte.is_ascii_digit()))?.parse().ok()
}
