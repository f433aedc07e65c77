//! Lets `history`, `--at` and `inspect` read from the directory of a continuous backup (`backup save --follow`).

use std::path::Path;

use ringkeeper_history::answers::{Changes, Known, Past};
use ringkeeper_history::caveats::Caveat;
use ringkeeper_history::moment::Moment;
use ringkeeper_history::{Query, UnlistedEnds};
use ringkeeper_state::tree::Tree;
use ringkeeper_wire::codec::txn::{Entry, TxnHeader};

use super::contents::Contents;
use super::directory::{Part, check_no_loss, list_parts, parts, state_at};
use super::log::{Frame, LogError, entries};
pub(crate) use super::verify::directory as describe;
use super::{print_stderr, with_path};
use crate::error::{CommandError, Outcome};

/// Whether `path` is the directory of a continuous backup.
pub(crate) fn is_continuous_backup(path: &Path) -> bool {
    list_parts(path, "log").is_ok_and(|parts| parts.iter().any(|part| part.snapshot().exists()))
}

fn state_to_read(directory: &Path, at: Option<Moment>) -> Outcome<Contents> {
    let contents = state_at(directory, at)?;
    if at.is_none()
        && let Err(why) = check_no_loss(directory, &contents)
    {
        print_stderr(&format!("warning: {}", why.sentence()));
    }
    Ok(contents)
}

pub(crate) fn newest_tree(directory: &Path) -> Outcome<Tree> {
    Ok(state_to_read(directory, None)?.tree)
}

/// Returns the subtree at `top` as it was at the moment `at`, or in the newest state.
pub(crate) fn past(directory: &Path, top: &str, at: Option<Moment>, depth: Option<u32>) -> Outcome<Past> {
    let contents = state_to_read(directory, at)?;
    let (znodes, time) = (contents.subtree(top, depth), contents.time.unwrap_or_default());
    Ok(Past { zxid: contents.zxid, time, znodes, hidden: Vec::new(), known: Known::default() })
}

/// Visits all readable transactions, oldest first. Afterwards fails if any log was damaged.
pub(crate) fn each_transaction(directory: &Path, visit: &mut dyn FnMut(&Entry<'_>)) -> Outcome {
    let errors = Vec::from_iter(parts(directory)?.iter().filter_map(|part| each_of(part, visit).err()));
    CommandError::join(errors, "; ").map_or(Ok(()), Err)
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

fn is_after(header: &TxnHeader, moment: Moment) -> bool {
    match moment {
        Moment::Time(time) => header.time > time,
        Moment::Zxid(zxid) => header.zxid > zxid,
    }
}

/// Returns the changes that match `query`, newest first. It reads parts from the newest back, until it has more than
/// `wanted` changes. The caller cuts off the excess.
///
/// `known` in the result says how far back the search went, and has caveats about missing changes.
pub(crate) fn changes(directory: &Path, query: &Query, wanted: usize) -> Outcome<Changes> {
    let (mut changes, mut known, mut unlisted) = (Vec::new(), Known::default(), None);
    for (at, part) in parts(directory)?.iter().enumerate().rev() {
        let (mut found, mut ends) = (Vec::new(), UnlistedEnds::default());
        let read = each_of(part, &mut |entry| {
            let is_after = |moment| is_after(&entry.header, moment);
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
        known.caveats.extend(read.err().map(|why| Caveat::other(format!("Changes may be missing: {}.", why.line()))));
        let Ok(start) = part.header() else { continue };
        known.from = Some((start.zxid, start.time));
        if changes.len() > wanted {
            break;
        }
        // Transactions are missing before the oldest part, and before a part that follows a gap. Warn about that,
        // unless the query's `since` excludes that time anyway.
        if (at == 0 || !start.continues_previous) && !query.since.is_some_and(|since| start.is_at_or_before(since)) {
            let lack = if at == 0 { "nothing" } else { "a gap" };
            known.caveats.push(Caveat::other(format!("The backup has {lack} before {}.", start.zxid_and_time())));
        }
    }
    known.caveats.extend(unlisted.map(Caveat::other));
    Ok(Changes { has_more: changes.len() > wanted, changes, next: None, known })
}
