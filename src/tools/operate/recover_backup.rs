//! The backup that `ringkeeper recover --backup` compares with the survivors.

use std::path::Path;

use ringkeeper_history::moment::Moment;
use ringkeeper_history::undo::is_system;
use ringkeeper_machines::replica::{BackupFacts, State};
use ringkeeper_state::tree::Tree;
use ringkeeper_wire::base::{Zxid, path};
use ringkeeper_zab::View;

use crate::backup::{self, Contents};
use crate::error::{CommandError, Explain, Outcome};

pub(super) struct Backup {
    pub facts: BackupFacts,
    /// The zxid, with its time if the backup has one.
    pub end: String,
    /// The backup's data, without sessions and ephemeral znodes.
    pub state: State,
}

impl Backup {
    /// Loads the backup, and fails unless it is from the survivors' ensemble. `identity` is that ensemble's identity,
    /// and `own` is this survivor's tree.
    pub(super) fn load(place: &Path, at: Option<Moment>, identity: Option<&String>, own: &Tree) -> Outcome<Backup> {
        let contents = backup::Backup::open(place).state_to_restore(at, false).or_code("RK7011")?;
        let is_foreign = match identity.zip(contents.ensemble.identity.as_ref()) {
            Some((own, other)) => own != other,
            None => !may_be_related(own, &contents.tree),
        };
        if is_foreign {
            let why = match identity.filter(|_| contents.ensemble.identity.is_some()) {
                Some(own) => {
                    format!("the backup is from {}, but the survivors are from ensemble {own}", contents.ensemble)
                }
                None => {
                    "the backup has no znode in common with this survivor, so it is from another ensemble".to_owned()
                }
            };
            return Err(CommandError::new("RK6070", why).about(place.display()).hint("nothing was changed"));
        }
        let (zxid, digest, end) = match newest_change(&contents.tree).filter(|_| contents.zxid == Zxid::ZERO) {
            // The snapshots of `export`, and some of Apache's, record no zxid.
            Some(zxid) => (zxid, None, format!("zxid {zxid} (the newest in its znodes)")),
            None => (contents.zxid, Some(contents.tree.digest()), contents.zxid_and_time()),
        };
        let Contents { tree, highest_ids, .. } = contents;
        let view = tree.get(path::CONFIG).and_then(|node| View::parse(str::from_utf8(node.data()?).ok()?).ok());
        let facts = BackupFacts { zxid, digest, view };
        Ok(Backup { facts, end, state: State { highest_ids, ..State::of_backup(tree, zxid)? } })
    }
}

/// The highest zxid in the stats. `/zookeeper/config` does not count, because it can be newer than the data.
fn newest_change(tree: &Tree) -> Option<Zxid> {
    let (mut znodes, mut newest) = (tree.image(), Zxid::ZERO);
    while let Some(node) = znodes.next_znode() {
        if node.znode.path() != path::CONFIG {
            newest = newest.max(node.znode.meta().mzxid).max(node.pzxid);
        }
    }
    (newest > Zxid::ZERO).then_some(newest)
}

/// Apache's data has no ensemble identity. Two trees are then from one ensemble if one creation has put a znode into
/// both. A survivor without znodes of clients contradicts no backup.
fn may_be_related(survivor: &Tree, backup: &Tree) -> bool {
    let (mut znodes, mut is_empty) = (survivor.image(), true);
    while let Some(node) = znodes.next_znode() {
        let (path, meta) = (node.znode.path(), node.znode.meta());
        if path != "/" && !is_system(path) {
            if backup.get(path).map(|it| it.stat()).is_some_and(|it| (it.czxid, it.ctime) == (meta.czxid, meta.ctime)) {
                return true;
            }
            is_empty = false;
        }
    }
    is_empty
}
