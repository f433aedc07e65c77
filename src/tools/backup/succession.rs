//! Decides whether a new backup file may replace an earlier one: only if its data continues the earlier data.
//!
//! An ensemble identity alone cannot show that. Apache has none, a restore can change it, and an ensemble keeps it when
//! it loses writes. So every znode is compared too. A sample would miss a lost write among the many that are newer.

use std::collections::BTreeMap;
use std::fs::File;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::io::{self, Seek};
use std::path::Path;

use ringkeeper_convert::ConvertError;
use ringkeeper_convert::backup::{Stamps, scan};
use ringkeeper_history::undo::is_system;
use ringkeeper_state::snapshot::Provenance;
use ringkeeper_wire::base::{Zxid, path};

use super::with_path;

/// Bounds the memory to about 64 MB, apart from the parents with new children. Larger backups are read several times, each time for a part of the paths.
const ZNODES_PER_PASS: u64 = 1_000_000;
/// `recover` and a restore into a new ensemble skip at least this many epochs. An election skips none.
const SKIPPED_EPOCHS_MIN: i64 = 2048;

/// How a new backup relates to an earlier file.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Succession {
    /// The new backup has the same data at a later time.
    Continues,
    /// The data was restored or recovered since, or has lost writes and got new ones, or has no znode left that shows
    /// its origin. The earlier backup may have the only copy of some writes.
    Branches,
    /// None of the earlier backup's persistent znodes is left.
    Emptied,
    /// The earlier file is damaged, or is no backup. Holds the cause.
    Unreadable(String),
    /// The earlier backup has the data of another ensemble.
    Foreign(Provenance),
    /// The servers have gone back to a state before the earlier backup, which has this zxid.
    Precedes(Zxid),
}

impl Succession {
    /// Whether the earlier backup has data that the servers have certainly lost.
    pub(super) fn is_loss(&self) -> bool {
        matches!(self, Succession::Emptied | Succession::Foreign(_) | Succession::Precedes(_))
    }

    /// As [`Succession::of`], for a new backup that has a name.
    pub(super) fn of_files(earlier: &Path, new: &Path) -> Result<Succession, String> {
        Succession::of(earlier, &File::open(new).map_err(with_path(new))?).map_err(|why| why.to_string())
    }

    /// Compares the file `earlier` with the backup `new`. Fails if `new` cannot be read.
    pub(super) fn of(earlier: &Path, new: &File) -> Result<Succession, ConvertError> {
        let file = match File::open(earlier) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Succession::Continues),
            Ok(file) if file.metadata().is_ok_and(|it| it.len() == 0) => return Ok(Succession::Continues),
            file => file.map_err(|error| ConvertError::Io { path: earlier.into(), error }),
        };
        let (mut count, mut has_data) = (0_u64, false);
        let scanned = file.and_then(|file| {
            let head = scan_from_start(&file, earlier, &mut |path, stamps| {
                count += 1;
                has_data |= path != "/" && !stamps.is_transient;
            })?;
            Ok((file, head))
        });
        let (file, (earlier_zxid, earlier_ensemble)) = match scanned {
            Ok(found) => found,
            Err(why) => return Ok(Succession::Unreadable(why.to_string())),
        };
        let (mut shares_znode, mut lacks_write, mut reuses_zxid) = (false, false, false);
        let mut keeps_data = false;
        let (passes, mut head) = (count.div_ceil(ZNODES_PER_PASS).max(1), None);
        for pass in 0..passes {
            let (mut znodes, mut parents) = (Vec::new(), BTreeMap::<u64, Creations>::new());
            let key = |path: &str| {
                Some(BuildHasherDefault::<DefaultHasher>::default().hash_one(path)).filter(|it| it % passes == pass)
            };
            scan_from_start(&file, earlier, &mut |path, stamps| znodes.extend(key(path).map(|key| (key, stamps))))?;
            znodes.sort_unstable_by_key(|it| it.0);
            head = Some(scan_from_start(new, Path::new("the new backup"), &mut |path, now| {
                // A snapshot has each parent before its children.
                if let Some(creations) = path::parent(path).and_then(key).and_then(|key| parents.get_mut(&key)) {
                    lacks_write |= !creations.account_for(now.czxid);
                }
                let Some(key) = key(path) else { return };
                let then = znodes.binary_search_by_key(&key, |it| it.0).ok().map(|at| &znodes[at].1);
                lacks_write |= then.is_some_and(|then| !continues(then, &now));
                parents.extend(then.and_then(|then| Creations::between(then, earlier_zxid, &now)).map(|it| (key, it)));
                if path != "/" {
                    let is_shared = then.is_some_and(|then| now.is_same_znode(then));
                    shares_znode |= is_shared;
                    keeps_data |= is_shared && !now.is_transient;
                    reuses_zxid |= !is_shared && now.czxid <= earlier_zxid;
                }
            })?);
        }
        let (zxid, ensemble) = head.expect("there is at least one pass");
        let is_other = earlier_ensemble.differs_from(&ensemble);
        let is_same = ensemble.identity.is_some() && ensemble.identity == earlier_ensemble.identity;
        let is_related = is_same || shares_znode;
        // Only ringkeeper records an identity. Its snapshots are not fuzzy, so they have every znode up to their zxid.
        lacks_write |= is_same && reuses_zxid;
        Ok(if !has_data && !is_same && !is_other {
            Succession::Continues
        } else if !is_related && (is_other || lacks_write || reuses_zxid) || is_other && zxid < earlier_zxid {
            Succession::Foreign(earlier_ensemble)
        } else if zxid < earlier_zxid && lacks_write {
            // A lower zxid alone proves no loss: the member may only lag behind in opening and closing sessions.
            Succession::Precedes(earlier_zxid)
        } else if has_data && !keeps_data {
            Succession::Emptied
        } else if !is_related || is_other || lacks_write || zxid.epoch() - earlier_zxid.epoch() >= SKIPPED_EPOCHS_MIN {
            Succession::Branches
        } else {
            Succession::Continues
        })
    }
}

/// The children that a parent has got between the two backups. If it has more new children than its counter has grown
/// by, then the counter has gone back, and earlier children were lost and not deleted.
struct Creations {
    after: Zxid,
    through: Zxid,
    /// The counter's growth, less the new children that were seen.
    unseen: i32,
}

impl Creations {
    /// `None` if the children are unchanged, or the counter has reached its end and proves nothing.
    fn between(then: &Stamps, earlier_zxid: Zxid, now: &Stamps) -> Option<Creations> {
        let after = earlier_zxid.max(then.pzxid);
        let is_counting = [then, now].iter().all(|it| (0..i32::MAX).contains(&it.cversion));
        let is_comparable = now.is_same_znode(then) && now.pzxid > after && is_counting;
        is_comparable.then(|| Creations { after, through: now.pzxid, unseen: now.cversion - then.cversion })
    }

    /// Whether the counter explains this child too. A fuzzy snapshot can have children that are newer than their parent.
    fn account_for(&mut self, czxid: Zxid) -> bool {
        self.unseen = self.unseen.saturating_sub(i32::from(self.after < czxid && czxid <= self.through));
        self.unseen >= 0
    }
}

/// Visits the root and the clients' znodes.
fn scan_from_start(
    mut file: &File,
    name: &Path,
    visit: &mut dyn FnMut(&str, Stamps),
) -> Result<(Zxid, Provenance), ConvertError> {
    file.rewind().map_err(|error| ConvertError::Io { path: name.into(), error })?;
    scan(file, name, &mut |path, stamps| {
        if !is_system(path) {
            visit(path, stamps);
        }
    })
}

/// Whether further writes can have turned the znode `then` into the znode `now`, which has the same path.
fn continues(then: &Stamps, now: &Stamps) -> bool {
    if !now.is_same_znode(then) {
        return now.czxid > then.mzxid.max(then.pzxid);
    }
    // The versions wrap around.
    let growth = |version: fn(&Stamps) -> i32| version(now).wrapping_sub(version(then));
    let is_same_value = (now.mzxid, now.mtime) == (then.mzxid, then.mtime);
    (is_same_value || now.mzxid > then.mzxid && growth(|it| it.version) > 0)
        && now.pzxid >= then.pzxid
        && growth(|it| it.cversion) >= 0
        && growth(|it| it.aversion) >= 0
}
