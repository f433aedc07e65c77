//! A znode or a subtree as it was.

use ringkeeper_wire::base::path;

use crate::Source;
use crate::answers::{Known, Past};
use crate::bounds::is_within;
use crate::error::Error;
use crate::moment::Moment;
use crate::replay::Scope;
use crate::sight::{Asker, Sight};

impl Source<'_> {
    /// `depth`: 0 is the znode alone, `None` its whole subtree. `asker`: `None` sees all.
    ///
    /// The answer is whole, or it is an error: an undo would delete what is missing in it.
    pub fn past(&self, top: &str, at: Moment, depth: Option<u32>, asker: Option<&dyn Asker>) -> Result<Past, Error> {
        let timeline = self.timeline_for(top)?;
        let (from, why) = timeline.start()?;
        let (found, jump) = match at {
            Moment::Time(time) if time < from.1 => return Err(Error::TooOld { asked: at, from, why }),
            Moment::Zxid(zxid) if zxid < from.0 => return Err(Error::TooOld { asked: at, from, why }),
            // The beginning of an epoch is a zxid that clients see, but no transaction.
            Moment::Zxid(zxid) if zxid > self.through && zxid.counter() != 0 => {
                return Err(Error::TooNew { newest: self.through });
            }
            Moment::Time(time) => timeline.at_time(time, from.0)?,
            Moment::Zxid(zxid) => (timeline.at_zxid(zxid.min(self.through), from.0)?, None),
        };
        let (zxid, time) = found.unwrap_or(from);
        let scope = Scope { top, depth: depth.unwrap_or(u32::MAX), bytes_max: self.answer_bytes_max };
        let mut znodes = timeline.replay(scope, zxid)?;
        znodes.retain(|znode| !self.bounds.forgets(&znode.path));
        let mut hidden = match asker {
            Some(asker) => Sight { timeline: &timeline, asker }.hide_znodes(&mut znodes, zxid)?,
            None => Vec::new(),
        };
        if hidden.iter().any(|path| path == top) {
            return Err(Error::Hidden(top.to_owned()));
        }
        let mut caveats = Vec::from_iter(jump);
        if matches!(at, Moment::Zxid(asked) if asked > self.through) {
            caveats.push(format!(
                "Nothing after zxid {zxid} is known here. Another member may know of changes up to {at}."
            ));
        }
        let is_shown = |path: &str| znodes.binary_search_by(|znode| znode.path.as_str().cmp(path)).is_ok();
        for forgotten in self.bounds.forgotten.iter().filter(|it| scope.has(it)) {
            let named = match asker.filter(|_| !path::parent(forgotten).is_some_and(is_shown)) {
                // Its parent may be newer. An undo must not delete it with that.
                Some(asker) => Sight { timeline: &timeline, asker }.name_today(forgotten, top)?,
                None => Some(forgotten.as_str()),
            };
            if let Some(named) = named.filter(|named| !hidden.iter().any(|above| is_within(named, above))) {
                let caveat = format!("The past of {named} is forgotten, by ringkeeper.historyForget.");
                caveats.extend((named == forgotten).then_some(caveat));
                hidden.push(named.to_owned());
            }
        }
        if is_within(top, path::ZOOKEEPER) {
            caveats.push("Servers write the usage of quotas and the first list of members without a transaction, so these may be older.".into());
        }
        Ok(Past { zxid, time, znodes, hidden, known: Known { from: Some(from), caveats } })
    }
}
