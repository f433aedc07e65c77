//! Turns the plan of an undo into an ordered list of writes.
//!
//! An undo cannot be atomic, because a multi cannot contain a setACL. Clients can also read every intermediate state
//! later, from the history. So no step may expose data, and the order is:
//! 1. Narrow the ACLs. Restored data is then never readable under a wider current ACL, nor current data under a wider
//!    restored ACL.
//! 2. Create znodes and set values.
//! 3. Delete znodes. This comes late so that an interrupted undo loses as little as possible. Deletions move ahead of
//!    step 2 only if the server is at its memory limit or a quota.
//! 4. Widen the ACLs.
//!
//! An old ACL may forbid the undo itself, as `world:anyone:r` on a parent does. The undo then adds a temporary ACL
//! entry for the user, called a *loan*, and removes it in step 4.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use ringkeeper_state::tree::ZnodeKind;
use ringkeeper_wire::base::{Acl, Id, Perms, path};

use super::{Difference, Plan, acl_of, kind, upwards};
use crate::answers::Znode;

#[derive(Clone, PartialEq, Debug)]
pub enum Step {
    /// Never ephemeral, never sequential.
    Create {
        path: String,
        value: Option<Bytes>,
        acl: Vec<Acl>,
        kind: ZnodeKind,
    },
    Set {
        path: String,
        value: Option<Bytes>,
        version: i32,
    },
    Delete {
        path: String,
        version: i32,
    },
    SetAcl {
        path: String,
        acl: Vec<Acl>,
        version: i32,
        ends_loan: bool,
    },
}

impl Step {
    pub fn path(&self) -> &str {
        match self {
            Step::Create { path, .. }
            | Step::Set { path, .. }
            | Step::Delete { path, .. }
            | Step::SetAcl { path, .. } => path,
        }
    }

    /// As the history names it.
    pub fn op(&self) -> &'static str {
        match self {
            Step::Create { .. } => "create",
            Step::Set { .. } => "setData",
            Step::Delete { .. } => "delete",
            Step::SetAcl { .. } => "setACL",
        }
    }

    /// An upper bound on the step's size in a request, and in the reply.
    fn bytes(&self) -> usize {
        let (value, acl) = match self {
            Step::Create { value, acl, .. } => (value.as_ref(), acl.as_slice()),
            Step::Set { value, .. } => (value.as_ref(), &[][..]),
            _ => (None, &[][..]),
        };
        // An ACL entry has 12 bytes of integers. The 96 bytes cover an operation's header and a stat.
        let entries: usize = acl.iter().map(|it| 12 + it.id.scheme.len() + it.id.id.len()).sum();
        96 + self.path().len() + value.map_or(0, Bytes::len) + entries
    }
}

/// The user who makes the writes.
pub struct Rights<'a> {
    /// The identities of the session.
    pub ids: &'a [Id],
    /// Whether a list grants the user this one permission.
    pub may: &'a dyn Fn(&[Acl], i32) -> bool,
}

impl Rights<'_> {
    /// Returns `acl` plus a loan of the permissions `needed`, or `None` if the user already has them. The loan
    /// includes ADMIN, so that the user can remove it again. `wanted` is the ACL that the znode has in the end.
    fn with_temporary_grant(&self, acl: &[Acl], needed: i32, wanted: &[Acl]) -> Option<Vec<Acl>> {
        let each = [Perms::CREATE, Perms::WRITE, Perms::DELETE, Perms::READ, Perms::ADMIN];
        each.into_iter().find(|it| needed & it != 0 && !(self.may)(acl, *it))?;
        // The scheme `auth` stands for all of the session's logins. Without a login, use the IP address.
        let has_login = self.ids.iter().any(|it| it.scheme != "ip");
        let id = if has_login { Id::new("auth", "") } else { self.ids.first()?.clone() };
        // With READ the user can plan again after a failure. But other users share an address, so it gets READ only if
        // it keeps that permission.
        let read = if has_login || (self.may)(wanted, Perms::READ) { Perms::READ } else { 0 };
        Some([acl, &[Acl { perms: needed & !Perms::READ | read | Perms::ADMIN, id }]].concat())
    }

    /// The ACL for a znode while its content is replaced: it grants what both `now` and `wanted` do, and lends the user
    /// the permissions `needed`. Also returns whether it has such a loan.
    pub fn acl_between(&self, now: &[Acl], wanted: &[Acl], needed: i32) -> (Vec<Acl>, bool) {
        let narrow = intersect_acls(wanted, now);
        let with_loan = self.with_temporary_grant(&narrow, needed | Perms::READ | Perms::ADMIN, wanted);
        with_loan.map_or((narrow, false), |acl| (acl, true))
    }
}

/// Whether `now` looks like the work of an interrupted undo: it was recreated with the ACL of `then`, followed by
/// nothing but loans, and its ACL has not been set since.
pub(super) fn has_temporary_grant(now: &Znode, then: &Znode) -> bool {
    let temporary_perms = Perms::READ | Perms::ADMIN | Perms::CREATE;
    let extra =
        now.acl.strip_prefix(&then.acl[..]).filter(|_| now.stat.aversion == 0 && now.stat.czxid != then.stat.czxid);
    extra.is_some_and(|extra| extra.iter().all(|it| it.perms | Perms::READ == temporary_perms))
}

/// What `acl` is sure to grant `id`.
fn granted_perms(acl: &[Acl], id: &Id) -> i32 {
    acl.iter().filter(|it| it.id == *id || it.id.scheme == "world").fold(0, |all, it| all | it.perms)
}

/// Whether `acl` may let somebody read whom `other` does not.
pub fn has_other_readers(acl: &[Acl], other: &[Acl]) -> bool {
    acl.iter().any(|it| it.perms & !granted_perms(other, &it.id) & Perms::READ != 0)
}

/// Whether `acl` may allow somebody anything that `other` does not.
pub(super) fn grants_more(acl: &[Acl], other: &[Acl]) -> bool {
    acl.iter().any(|it| it.perms & !granted_perms(other, &it.id) != 0)
}

/// A list that grants only what both do.
fn intersect_acls(one: &[Acl], other: &[Acl]) -> Vec<Acl> {
    let ids = BTreeSet::from_iter(one.iter().chain(other).map(|it| &it.id));
    let entries =
        ids.into_iter().map(|id| Acl { perms: granted_perms(one, id) & granted_perms(other, id), id: id.clone() });
    let acl = Vec::from_iter(entries.filter(|it| it.perms != 0));
    // No server takes an empty list.
    if acl.is_empty() { vec![Acl { perms: 0, id: Id::new("world", "anyone") }] } else { acl }
}

impl Plan {
    /// For a server that is at its memory limit or a quota: moves deletions and shorter values to the front of the steps that
    /// are left. Returns whether the order has changed.
    pub fn free_room_first(&self, remaining: &mut [Step]) -> bool {
        let frees_space = |step: &Step| {
            let at = self.differences.binary_search_by(|it| it.path().cmp(step.path()));
            match (step, at.map(|at| &self.differences[at])) {
                (Step::Set { .. }, Ok(Difference::Change { now, then, .. })) => {
                    then.stat.data_length < now.stat.data_length
                }
                (step, _) => matches!(step, Step::Delete { .. }),
            }
        };
        // No write may overtake the narrowing of an ACL.
        let writes = remaining.iter().take_while(|step| !matches!(step, Step::SetAcl { .. })).count();
        let is_sorted = remaining[..writes].is_sorted_by_key(|step| !frees_space(step));
        remaining[..writes].sort_by_cached_key(|step| !frees_space(step));
        !is_sorted
    }

    /// For a user who may do everything.
    pub fn steps(&self) -> Vec<Step> {
        self.steps_for(&Rights { ids: &[], may: &|_, _| true })
    }

    /// Orders the writes as the module's comment describes, with the loans that this user needs.
    pub fn steps_for(&self, rights: &Rights<'_>) -> Vec<Step> {
        let mut needed_perms = BTreeMap::<&str, i32>::new();
        for difference in &self.differences {
            let (path, permission) = match difference {
                Difference::Create(it) => (path::parent(&it.path), Perms::CREATE),
                Difference::Delete(it) => (path::parent(&it.path), Perms::DELETE),
                Difference::Change { then, sets_value, .. } => (sets_value.then_some(&*then.path), Perms::WRITE),
            };
            // The undo needs no permission on higher ancestors. They still get an entry, which delays any widening of
            // their ACLs to step 4, because reading them reveals the names of children. Where an ancestor has an entry,
            // all above it have one.
            for ancestor in upwards(difference.path()).skip(1) {
                let Entry::Vacant(entry) = needed_perms.entry(ancestor) else { break };
                entry.insert(0);
            }
            path.into_iter().for_each(|path| *needed_perms.entry(path).or_default() |= permission);
        }
        // One list for each of the four steps.
        let [mut narrowing, mut writes, mut deletions, mut final_acls] = [const { Vec::new() }; 4];
        for difference in &self.differences {
            let path = || difference.path().to_owned();
            // Returns the ACL to use during the undo. If that has a loan, also queues the step that ends the loan.
            let mut acl_during_undo = |acl: Vec<Acl>, version: i32| {
                let temporary_acl = needed_perms
                    .get(difference.path())
                    .and_then(|needed| rights.with_temporary_grant(&acl, *needed, &acl));
                let Some(wider) = temporary_acl else { return acl };
                final_acls.push(Step::SetAcl { path: path(), acl, version, ends_loan: true });
                wider
            };
            match difference {
                Difference::Create(then) => {
                    let (value, acl) = (then.value.clone(), acl_during_undo(acl_of(then), 0));
                    writes.push(Step::Create { path: path(), value, acl, kind: kind(then) });
                }
                Difference::Change { now, then, sets_value, sets_acl } => {
                    // If the old ACL admits more readers, grant only what both ACLs do until the writes are done.
                    let admits_more_readers = *sets_acl && has_other_readers(&acl_of(then), &acl_of(now));
                    if let Some(needed) = needed_perms.get(difference.path()).filter(|_| admits_more_readers) {
                        let (acl, ends_loan) = rights.acl_between(&acl_of(now), &acl_of(then), *needed);
                        let mut version = now.stat.aversion;
                        if acl != now.acl {
                            narrowing.push(Step::SetAcl { path: path(), acl, version, ends_loan: false });
                            version = version.wrapping_add(1);
                        }
                        final_acls.push(Step::SetAcl { path: path(), acl: acl_of(then), version, ends_loan });
                    } else if *sets_acl {
                        let acl = acl_during_undo(acl_of(then), now.stat.aversion.wrapping_add(1));
                        narrowing.push(Step::SetAcl {
                            path: path(),
                            acl,
                            version: now.stat.aversion,
                            ends_loan: false,
                        });
                    }
                    if *sets_value {
                        writes.push(Step::Set { path: path(), value: then.value.clone(), version: now.stat.version });
                    }
                }
                Difference::Delete(now) => deletions.push(Step::Delete { path: path(), version: now.stat.version }),
            }
        }
        narrowing.into_iter().chain(writes).chain(deletions.into_iter().rev()).chain(final_acls).collect()
    }
}

/// Splits the steps into requests. Several steps are sent as a multi. A single step is sent as a plain operation, which
/// leaves more space for its value. A setACL is always sent alone.
pub fn requests(mut steps: &[Step], steps_max: usize, bytes_max: usize) -> Vec<&[Step]> {
    let mut batches = Vec::new();
    while !steps.is_empty() {
        let mut bytes = 0;
        let fits = |step: &&Step| {
            bytes += step.bytes();
            bytes <= bytes_max && !matches!(step, Step::SetAcl { .. })
        };
        let (request, rest) = steps.split_at(steps.iter().take(steps_max).take_while(fits).count().max(1));
        batches.push(request);
        steps = rest;
    }
    batches
}

/// Describes the state of an interrupted undo: `done` steps succeeded, and the next `unanswered` steps got no reply.
pub fn progress(steps: &[Step], done: usize, unanswered: usize) -> String {
    let mut text = match steps[..done].last() {
        None if unanswered == 0 => return "nothing was changed".to_owned(),
        None => format!("none of {} writes is known to be made", steps.len()),
        Some(last) => format!("{done} of {} writes are made, the last is {} {}", steps.len(), last.op(), last.path()),
    };
    if unanswered > 0 {
        text += &format!("; the next {unanswered} may be made too (either all of them or none)");
    }
    let touched: BTreeSet<&str> = steps[..done + unanswered].iter().map(Step::path).collect();
    let removes_temporary_grant =
        |step: &&Step| matches!(step, Step::SetAcl { ends_loan: true, .. }) && touched.contains(step.path());
    let pending_removals: Vec<&Step> = steps[done..].iter().filter(removes_temporary_grant).collect();
    if let [first, others @ ..] = &pending_removals[..] {
        let more = if others.is_empty() { String::new() } else { format!(" and of {} more", others.len()) };
        text += &format!("; the ACL of {}{more} still has an extra entry for you", first.path());
        text += " (if that znode is above the undone path, remove the entry with `ringkeeper shell acl`)";
    }
    let is_acl = |step: &&Step| matches!(step, Step::SetAcl { .. });
    let narrowed: BTreeSet<&str> = steps[..done + unanswered].iter().filter(is_acl).map(Step::path).collect();
    if let Some(step) = steps[done + unanswered..].iter().filter(is_acl).find(|step| narrowed.contains(step.path())) {
        text += &format!("; clients may be shut out until {} has its old ACL", step.path());
    }
    text
}
