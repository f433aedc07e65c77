//! The simulator's reference model of the access rules.
//!
//! It is independent of the server's `AccessRules`, and simply searches all subtrees for every decision.

use std::collections::BTreeMap;

use ringkeeper_wire::base::{Acl, Id, Perms};

use super::model::CONFIG;
use super::protocol::Op;
use super::write_model::{permits, valid};

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) enum RuleMode {
    #[default]
    NoFile,
    /// Violations are reported, but every request is allowed.
    Report,
    Enforce,
}

/// One version of a member's access file, with its mode.
#[derive(Clone, Debug, Default)]
pub(crate) struct RuleSet {
    pub mode: RuleMode,
    /// The permissions that are granted on each subtree, by the path of its top znode.
    pub subtrees: BTreeMap<&'static str, Vec<Acl>>,
}

fn contains(top: &str, path: &str) -> bool {
    top == "/" || path.strip_prefix(top).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

/// The create modes persistent sequential (2), ephemeral sequential (3) and sequential with a TTL (6).
fn is_sequential(flags: i32) -> bool {
    matches!(flags, 2 | 3 | 6)
}

impl RuleSet {
    fn enforced(&self) -> impl Iterator<Item = (&str, &[Acl])> {
        self.subtrees.iter().filter(|_| self.mode == RuleMode::Enforce).map(|(top, entries)| (*top, &entries[..]))
    }

    /// The entries of each listed subtree strictly below `path`.
    fn below(&self, path: &str) -> impl Iterator<Item = &[Acl]> {
        self.enforced().filter(move |(top, _)| valid(path) && *top != path && contains(path, top)).map(|it| it.1)
    }

    /// Whether the nearest listed subtree, if there is one, grants one of `perms`.
    pub(crate) fn grants(&self, ids: &[Id], perms: i32, path: &str) -> bool {
        let nearest = self.enforced().filter(|(top, _)| contains(top, path)).max_by_key(|(top, _)| top.len());
        nearest.is_none_or(|(_, entries)| permits(entries, ids, perms))
    }

    /// Whether the client has any permission in a listed subtree strictly below `path`.
    pub(crate) fn is_on_the_way(&self, ids: &[Id], path: &str) -> bool {
        self.below(if path.is_empty() { "/" } else { path }).any(|entries| permits(entries, ids, Perms::ALL))
    }

    /// Whether the client may learn that the znode exists.
    fn shows(&self, ids: &[Id], path: &str) -> bool {
        let path = if path.is_empty() { "/" } else { path };
        // The client may read the znode, or has any permission in a subtree below it. Or the znode is the top of a
        // listed subtree, and the client may create it.
        self.grants(ids, Perms::READ, path)
            || self.is_on_the_way(ids, path)
            || self.subtrees.contains_key(path) && self.grants(ids, Perms::CREATE, path)
    }

    /// Whether the request as a whole is allowed.
    pub(crate) fn allows(&self, ids: &[Id], op: &Op) -> bool {
        match op {
            // The final name is not known yet, so the parent's rule applies.
            Op::Create { path, flags, .. } if is_sequential(*flags) => {
                self.grants(ids, Perms::CREATE, path.rsplit_once('/').map_or("/", |(parent, _)| parent))
            }
            Op::Create { path, .. } => self.grants(ids, Perms::CREATE, path),
            Op::Delete { path, .. } => self.grants(ids, Perms::DELETE, path),
            Op::SetData { path, .. } => self.grants(ids, Perms::WRITE, path),
            Op::SetAcl { path, .. } => self.grants(ids, Perms::ADMIN, path),
            Op::Reconfig { .. } => self.grants(ids, Perms::WRITE, CONFIG),
            Op::Exists { path, .. } | Op::Check { path, .. } => self.shows(ids, path),
            Op::GetAcl { path } => self.grants(ids, Perms::READ | Perms::ADMIN, path) || self.is_on_the_way(ids, path),
            Op::GetData { path, .. }
            | Op::GetChildren { path, .. }
            | Op::Page { path, .. }
            | Op::GetAllChildrenNumber { path } => self.grants(ids, Perms::READ, path),
            Op::Multi(ops) => ops.iter().all(|op| self.allows(ids, op)),
            // An operation of ClickHouse Keeper needs the same permission as the standard operation that it wraps.
            Op::Keeper(code, op) => match (code, &**op) {
                // removeRecursive also needs permission for every listed subtree below the path.
                (503, Op::Delete { path, .. }) => {
                    self.allows(ids, op) && self.below(path).all(|entries| permits(entries, ids, Perms::DELETE))
                }
                _ => self.allows(ids, op),
            },
            // A malformed multi cannot be checked, so it must not reach the leader.
            Op::Broken { .. } => !op.is_write() || self.mode != RuleMode::Enforce,
            // Each of its operations has its own result.
            Op::MultiRead(_) => true,
            Op::Sync { .. }
            | Op::CloseSession
            | Op::GetEphemerals { .. }
            | Op::WhoAmI
            | Op::Ping
            | Op::Auth { .. }
            | Op::AddWatch { .. }
            | Op::CheckWatches { .. }
            | Op::RemoveWatches { .. }
            | Op::SetWatches { .. }
            | Op::Unknown { .. } => true,
        }
    }

    /// If `op` creates a znode that the client may see, but neither create nor delete, returns that znode's path.
    ///
    /// For example, a client with rights only on `/apps/mine` tries to create the parent `/apps` first. Its library
    /// expects NodeExists, so the server answers that instead of NoAuth if the znode exists.
    pub(crate) fn visible_parent<'a>(&self, ids: &[Id], op: &'a Op) -> Option<&'a str> {
        let Op::Create { path, flags, .. } = op else { return None };
        let may_change = self.grants(ids, Perms::CREATE | Perms::DELETE, path);
        (!is_sequential(*flags) && !may_change && self.shows(ids, path)).then_some(path)
    }
}
