//! Which paths a caller may see in a list. A path is visible if a client with the caller's identities could find it: the
//! ACLs of all its ancestors let the client list their children, and the access rules let it read the path.

use std::collections::BTreeSet;

use ringkeeper_state::access::Action;
use ringkeeper_state::tree::acl::permits;
use ringkeeper_state::tree::{AncestorAcls, Tree};
use ringkeeper_wire::base::{Perms, limits};

use super::access::CallerAccess;
use super::{Control, Unanswered, aside};

/// Knows only the paths for which [`Control::visibility`] has made it.
pub struct Visibility {
    access: CallerAccess,
    /// The prefixes of the paths that an ACL hides.
    hidden: BTreeSet<String>,
}

/// A path up to its last slash. Siblings have the same ancestors, so only their prefix is looked up.
pub fn prefix(path: &str) -> &str {
    path.rfind('/').map_or("", |at| &path[..=at])
}

/// The ACLs of the existing ancestors of the paths with this prefix. A watched or refused path need not exist.
fn ancestor_acls(tree: &Tree, prefix: &str) -> AncestorAcls {
    let of_children = |prefix: &str| tree.guards(&format!("{prefix}x"));
    of_children(prefix).unwrap_or_else(|| {
        // A binary search, because a client can watch a path with thousands of missing ancestors.
        let ends = Vec::from_iter(prefix.match_indices('/').map(|(at, _)| at));
        let existing = ends.partition_point(|end| tree.get(&prefix[..(*end).max(1)]).is_some());
        ends[..existing].last().and_then(|end| of_children(&prefix[..=*end])).unwrap_or_default()
    })
}

impl Visibility {
    pub fn shows(&self, path: &str) -> bool {
        (path == "/" || !self.hidden.contains(prefix(path))) && self.access.allows(Action::Read, path)
    }
}

impl Control {
    /// `prefixes` has the [`prefix`] of each path that the caller will ask about.
    pub async fn visibility(
        &self,
        access: &CallerAccess,
        prefixes: BTreeSet<String>,
    ) -> Result<Visibility, Unanswered> {
        let (mut prefixes, mut guarded) = (prefixes.into_iter().peekable(), Vec::new());
        while prefixes.peek().is_some() {
            let slice = Vec::from_iter(prefixes.by_ref().take(limits::CONSOLE_SLICE as usize));
            let found = self.machines.shard(move |shard, _, _| {
                let with_acls = slice.into_iter().map(|it| (ancestor_acls(shard.tree(), &it), it));
                Vec::from_iter(with_acls.filter(|(acls, _)| acls.below("/").next().is_some()))
            });
            guarded.extend(found.await?);
        }
        let (access, auth) = (access.clone(), self.auth.clone());
        Ok(aside(move || {
            let may_list = |list: &_| permits(list, &access.ids, Perms::READ, &auth);
            let hidden = guarded.into_iter().filter(|(acls, _)| !acls.below("/").all(|list| may_list(list)));
            Visibility { hidden: hidden.map(|(_, prefix)| prefix).collect(), access }
        })
        .await)
    }
}
