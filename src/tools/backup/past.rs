//! Lets `history`, `--at` and `inspect` read from a backup.

use ringkeeper_history::answers::{Changes, Known, Past};
use ringkeeper_history::caveats::Caveat;
use ringkeeper_history::moment::Moment;
use ringkeeper_history::{Query, UnlistedEnds};
use ringkeeper_wire::codec::txn::Entry;

use super::directory::{Part, parts};
use super::log::{Frame, LogError, entries};
use super::open::Backup;
use super::with_path;
use crate::error::{CommandError, Outcome};

impl Backup {
    /// Returns the subtree at `top` as it was at the moment `at`, or in the newest state.
    pub(crate) fn past(&self, top: &str, at: Option<Moment>, depth: Option<u32>) -> Outcome<Past> {
        let contents = self.state_to_read(at)?;
        let (znodes, time) = (contents.subtree(top, depth), contents.time.or_else(|| contents.last_write()));
        let time = time.unwrap_or_default();
        Ok(Past { zxid: contents.zxid, time, znodes, hidden: Vec::new(), known: Known::default() })
    }

    /// Visits all readable transactions, oldest first. Afterwards fails if any log was damaged.
    pub(crate) fn each_transaction(&self, visit: &mut dyn FnMut(&Entry<'_>)) -> Outcome {
        let parts = parts(self.with_transactions()?)?;
        let errors = Vec::from_iter(parts.iter().filter_map(|part| each_of(part, visit).err()));
        CommandError::join(errors, "; ").map_or(Ok(()), Err)
    }

    /// Returns the changes that match `query`, newest first. It reads parts from the newest back, until it has more than
    /// `wanted` changes. The caller cuts off the excess.
    ///
    /// `known` in the result says how far back the search went, and has caveats about missing changes.
    pub(crate) fn changes(&self, query: &Query, wanted: usize) -> Outcome<Changes> {
        let (mut changes, mut known, mut unlisted) = (Vec::new(), Known::default(), None);
        let parts = parts(self.with_transactions()?)?;
        for (at, part) in parts.iter().enumerate().rev() {
            let (mut found, mut ends) = (Vec::new(), UnlistedEnds::default());
            let read = each_of(part, &mut |entry| {
                let is_after = |moment: Moment| moment.is_before(entry.header.zxid, entry.header.time);
                // A closeSession may delete ephemeral znodes without listing their paths. `check` detects that from a
                // change of the tree's digest. Such deletions cannot be shown, so the answer gets one warning.
                let is_unlisted = ends.check(entry) == Some(true);
                if query.is_of_session(&entry.header)
                    && query.since.is_none_or(is_after)
                    && !query.until.is_some_and(is_after)
                {
                    query.select(entry, &mut found);
                    unlisted = unlisted.take().or(is_unlisted.then(|| UnlistedEnds::caveat(&entry.header)));
                }
                // Limit memory by dropping the oldest changes from time to time.
                if found.len() / 2 > wanted {
                    found.drain(..found.len() - wanted - 1);
                }
            });
            changes.extend(found.into_iter().rev());
            known
                .caveats
                .extend(read.err().map(|why| Caveat::other(format!("Changes may be missing: {}.", why.line()))));
            let Ok(start) = part.header() else { continue };
            known.from = Some((start.zxid, start.time));
            if changes.len() > wanted {
                break;
            }
            // Transactions are missing before the oldest part, and before a part that follows a gap. Warn about that,
            // unless the query's `since` excludes that time anyway.
            let is_continued = at > 0 && start.continues_previous && parts[at - 1].number + 1 == part.number;
            if !is_continued && !query.since.is_some_and(|since| start.is_at_or_before(since)) {
                let lack = if at == 0 { "nothing" } else { "a gap" };
                known.caveats.push(Caveat::other(format!("The backup has {lack} before {}.", start.zxid_and_time())));
            }
        }
        known.caveats.extend(unlisted.map(Caveat::other));
        Ok(Changes { has_more: changes.len() > wanted, changes, next: None, known })
    }
}

fn each_of(part: &Part<'_>, visit: &mut dyn FnMut(&Entry<'_>)) -> Outcome {
    let mut log = part.open()?;
    loop {
        match log.next() {
            Ok(Some(Frame::Records(records))) => entries(&records).try_for_each(|it| it.map(|entry| visit(&entry))),
            Ok(Some(Frame::Time(_))) => Ok(()),
            Ok(None) | Err(LogError::Unfinished) => return Ok(()),
            Err(LogError::Damaged(why)) => Err(why),
        }
        .map_err(with_path(&part.log()))?;
    }
}
