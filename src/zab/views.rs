//! The view that decide: the active one, and the next one while a reconfiguration is under way.
//!
//! From the proposal of a new list until its commit, every decision needs a quorum in both. So the old members cannot go on
//! without the new ones, and the new ones have the whole history before they go on alone.
//!
//! Source: Shraer et al., "Dynamic Reconfiguration of Primary/Backup Clusters" (ATC 2012); spec: quorum 14.

use std::sync::Arc;

use ringkeeper_wire::base::ServerId;

use crate::view::View;

/// The views that decide: the active one, and the next one while a reconfiguration is under way.
///
/// From the proposal of a new view until its commit, every decision needs a quorum in both. So the old members cannot
/// go on without the new ones, and the new ones have the whole history before they go on alone.
///
/// Source: Shraer et al., "Dynamic Reconfiguration of Primary/Backup Clusters" (ATC 2012); spec: quorum 14.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Views {
    /// The newest view that is known to be committed.
    pub active: Arc<View>,
    /// A newer one that was proposed.
    pub next: Option<Arc<View>>,
}

impl From<View> for Views {
    fn from(view: View) -> Views {
        Views { active: Arc::new(view), next: None }
    }
}

impl Views {
    pub fn iter(&self) -> impl Iterator<Item = &Arc<View>> {
        std::iter::once(&self.active).chain(&self.next)
    }

    /// The view that goes with NEWLEADER.
    pub fn newest(&self) -> &Arc<View> {
        self.next.as_ref().unwrap_or(&self.active)
    }

    pub fn is_voter(&self, id: ServerId) -> bool {
        self.iter().any(|view| view.is_voter(id))
    }

    pub fn lists(&self, id: ServerId) -> bool {
        self.iter().any(|view| view.members.contains_key(&id))
    }

    /// Whether the servers that count are a quorum in each view.
    pub fn has_quorum_of(&self, counts: impl Fn(ServerId) -> bool) -> bool {
        self.active.has_quorum_of(&counts) && self.next.as_ref().is_none_or(|next| next.has_quorum_of(&counts))
    }
}
