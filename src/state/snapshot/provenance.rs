//! Records in a backup which ensemble it was taken from.
//!
//! Apache's snapshot format has no field for this. So it is stored as an extra ACL list that no znode uses, which a
//! server discards on loading.

use std::fmt;

use ringkeeper_wire::base::Acl;
use ringkeeper_wire::codec::{Reader, Writer};

use super::Frozen;
use crate::tree::Tree;

const SCHEME: &str = "ringkeeper-backup";

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Provenance {
    /// The random id that distinguishes this ensemble from all others. `None` until all voters have agreed on it, and
    /// in a backup of Apache ZooKeeper.
    pub identity: Option<String>,
    /// `ringkeeper.consoleName`; it may be empty.
    pub name: String,
}

impl Provenance {
    /// Whether the two are known to be different ensembles. False if either identity is unknown.
    pub fn differs_from(&self, other: &Provenance) -> bool {
        self.identity.as_ref().zip(other.identity.as_ref()).is_some_and(|(one, other)| one != other)
    }

    /// Appends the extra ACL list to `state`, which must just have been captured from `tree`.
    pub fn add_to(&self, state: &mut Frozen, tree: &Tree) {
        let Some(unused) = tree.acls().map(|(id, _)| id.0).max().unwrap_or(0).checked_add(1) else { return };
        let count = |at: usize| Reader::new(&state.tables[at..]).i32().expect("each table begins with its count");
        // The ACL table follows the session table, which has a count and 12 bytes per session.
        let lists_at = 4 + 12 * count(0) as usize;
        let lists = count(lists_at) + 1;
        state.tables[lists_at..][..4].copy_from_slice(&lists.to_be_bytes());
        let w = &mut Writer(&mut state.tables);
        w.i64(unused.into());
        // One entry, without permissions.
        w.i32(1);
        w.i32(0);
        w.text(SCHEME);
        w.text(&format!("{} {}", self.identity.as_deref().unwrap_or_default(), self.name));
    }

    /// Reads the extra ACL list. Returns `None` for any other list.
    pub fn of_list(list: &[Acl]) -> Option<Provenance> {
        let (identity, name) = list.first().filter(|it| it.id.scheme == SCHEME)?.id.id.split_once(' ')?;
        Some(Provenance { identity: (!identity.is_empty()).then(|| identity.to_owned()), name: name.to_owned() })
    }
}

impl fmt::Display for Provenance {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (&self.identity, &*self.name) {
            (None, "") => f.write_str("an unidentified ensemble"),
            (None, name) => write!(f, "ensemble {name:?}"),
            (Some(identity), "") => write!(f, "ensemble {identity}"),
            (Some(identity), name) => write!(f, "ensemble {name:?} ({identity})"),
        }
    }
}
