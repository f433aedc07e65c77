//! Decides whether a new backup file may replace an earlier one: only if its data continues the earlier data.
//!
//! An ensemble identity alone cannot show that. Apache has none, a restore can change it, and an ensemble keeps it when
//! it loses writes. So the znodes are compared too. To need little memory, the comparison uses a sample:
//!
//! - The znodes that were changed last, because a loss of writes takes the newest ones.
//! - The oldest znodes, because they are the most likely to exist in both backups.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use ringkeeper_convert::ConvertError;
use ringkeeper_convert::backup::{Stamps, scan};
use ringkeeper_history::undo::is_system;
use ringkeeper_state::snapshot::Provenance;
use ringkeeper_wire::base::Zxid;

/// The size of each of the two samples.
const SAMPLED: usize = 1000;
/// `recover` and a restore into a new ensemble skip at least this many epochs. An election skips none.
const SKIPPED_EPOCHS_MIN: i64 = 2048;

/// How a new backup relates to an earlier file.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Succession {
    /// The new backup has the same data at a later time.
    Continues,
    /// The data was restored or recovered since, or has lost writes and got new ones. The earlier backup may have the
    /// only copy of some writes.
    Branches,
    /// The earlier file is damaged, or is no backup. Holds the cause.
    Unreadable(String),
    /// The earlier backup has the data of another ensemble.
    Foreign(Provenance),
    /// The servers have gone back to a state before the earlier backup, which has this zxid.
    Precedes(Zxid),
}

impl Succession {
    /// Compares the file `earlier` with the backup `new`. Fails if `new` cannot be read.
    pub fn of(earlier: &Path, new: impl Read) -> Result<Succession, ConvertError> {
        let (mut changed_last, mut oldest, mut has_data) = (Sample::default(), Sample::default(), false);
        let scanned = match File::open(earlier) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Succession::Continues),
            Ok(file) if file.metadata().is_ok_and(|it| it.len() == 0) => return Ok(Succession::Continues),
            Err(error) => Err(ConvertError::Io { path: earlier.into(), error }),
            Ok(file) => scan(file, earlier, &mut |path, stamps| {
                if !is_system(path) {
                    has_data |= path != "/";
                    changed_last.offer(stamps.mzxid.max(stamps.pzxid).0, path, stamps);
                    oldest.offer(!stamps.czxid.0, path, stamps);
                }
            }),
        };
        let (earlier_zxid, earlier_ensemble) = match scanned {
            Ok(found) => found,
            Err(why) => return Ok(Succession::Unreadable(why.to_string())),
        };
        let sample = changed_last.0.into_iter().chain(oldest.0).map(|(_, path, stamps)| (path, stamps));
        let (sample, mut shares_znode, mut lacks_write) = (BTreeMap::from_iter(sample), false, false);
        let (zxid, ensemble) = scan(new, Path::new("the new backup"), &mut |path, now| {
            if let Some(then) = sample.get(path) {
                shares_znode |= path != "/" && now.is_same_znode(then);
                lacks_write |= !continues(then, &now);
            }
        })?;
        let is_other = earlier_ensemble.differs_from(&ensemble);
        let is_same = ensemble.identity.is_some() && ensemble.identity == earlier_ensemble.identity;
        Ok(if !has_data && !is_same && !is_other {
            Succession::Continues
        } else if !is_same && !shares_znode {
            Succession::Foreign(earlier_ensemble)
        } else if zxid < earlier_zxid {
            if is_other { Succession::Foreign(earlier_ensemble) } else { Succession::Precedes(earlier_zxid) }
        } else if is_other || lacks_write || zxid.epoch() - earlier_zxid.epoch() >= SKIPPED_EPOCHS_MIN {
            Succession::Branches
        } else {
            Succession::Continues
        })
    }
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

/// The znodes with the highest ranks.
#[derive(Default)]
struct Sample(BTreeSet<(i64, String, Stamps)>);

impl Sample {
    fn offer(&mut self, rank: i64, path: &str, stamps: Stamps) {
        if self.0.len() == SAMPLED {
            if self.0.first().is_some_and(|lowest| lowest.0 >= rank) {
                return;
            }
            self.0.pop_first();
        }
        self.0.insert((rank, path.to_owned(), stamps));
    }
}
