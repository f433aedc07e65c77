//! Lists the past changes of a path, a subtree or a session, newest first. This is the query of `ringkeeper history`.

use std::collections::BTreeSet;

use ringkeeper_state::journal::SegmentId;
use ringkeeper_state::writers::{FILE_PREFIX, Writers};
use ringkeeper_wire::base::{SessionId, Zxid, path};
use ringkeeper_wire::codec::txn::{Entry, TxnHeader};

use crate::Source;
use crate::access::{AccessFilter, Asker};
use crate::answers::{Change, Changes, Known, User, Writer};
use crate::bounds::is_within;
use crate::caveats::{Caveat, CaveatCode};
use crate::error::{Error, Gap, Start};
use crate::files::Folder;
use crate::index::{Block, Key};
use crate::moment::{Moment, utc};
use crate::timeline::{BlockOrGap, CLOCK_JUMP_MS, Timeline};
use crate::writes::{UnlistedEnds, each_write};

/// The most changes in one answer. The same limit applies to a single transaction.
const LIMIT_MAX: usize = 10_000;
/// A page ends once its paths exceed this size.
const PATH_BYTES_MAX: usize = 8 << 20;

/// The most pages that are read for one answer. Another page is needed when ACLs hide some changes.
const PAGES_MAX: usize = 4;

#[derive(Clone, Debug)]
pub struct Query {
    pub path: String,
    pub is_subtree: bool,
    pub session: Option<SessionId>,
    /// Only changes after this moment.
    pub since: Option<Moment>,
    /// Only changes up to and including this moment.
    pub until: Option<Moment>,
    /// Only transactions with lower zxids.
    pub before: Option<Zxid>,
    /// A transaction is never split, so the list may be longer.
    pub limit: usize,
}

impl Query {
    /// The index keys of the journal blocks to read, or `None` for all blocks.
    fn keys(&self) -> Option<Vec<Key>> {
        let keys = match (self.is_subtree, self.session) {
            (false, _) => vec![Key::path(&self.path)],
            (true, Some(session)) => vec![Key::session(session)],
            (true, None) => Key::subtree(&self.path)?,
        };
        Some([keys, vec![Key::UNLISTED_CLOSES]].concat())
    }

    pub fn is_of_session(&self, header: &TxnHeader) -> bool {
        self.session.is_none_or(|session| session == header.session)
    }

    /// Adds the changes of a transaction whose paths are asked for.
    pub fn select(&self, Entry { header, txn, .. }: &Entry<'_>, changes: &mut Vec<Change>) {
        each_write(txn, &mut |write| {
            let matches_path =
                if self.is_subtree { is_within(write.path, &self.path) } else { write.path == self.path };
            changes.extend(matches_path.then(|| write.change(header)));
        });
    }
}

/// The state of a query while it reads the journal backwards.
struct Listing<'a> {
    timeline: &'a Timeline<'a>,
    query: &'a Query,
    /// The listing goes back to this zxid, exclusive.
    after: Zxid,
    /// The newest zxid that has not been read yet.
    through: Zxid,
    gaps: Vec<Gap>,
    caveats: Vec<String>,
    /// A caveat about a closeSession that deleted ephemeral znodes without listing them.
    unlisted_close_caveat: Option<String>,
}

impl Listing<'_> {
    /// Adds the matching changes in one block of the journal to `changes`, oldest first.
    fn read(&mut self, segment: SegmentId, block: &Block, changes: &mut Vec<Change>) -> Result<(), Error> {
        let (timeline, mut close_detector) = (self.timeline, UnlistedEnds::default());
        timeline.read(segment, block, &mut |entry @ Entry { header, .. }| {
            // Did this closeSession delete ephemeral znodes without listing them? Only a change of the tree's digest
            // shows that. `check` returns `None` if it lacks the previous digest, which `digest_changed` then looks up.
            let is_unlisted = close_detector.check(entry);
            if self.after < header.zxid && header.zxid <= self.through && self.query.is_of_session(header) {
                self.query.select(entry, changes);
                let digest_changed = || {
                    timeline
                        .digest_before(header.zxid)
                        .zip(entry.digest)
                        .is_some_and(|(before, after)| before != after.tree)
                };
                if self.unlisted_close_caveat.is_none() && is_unlisted.unwrap_or_else(digest_changed) {
                    self.unlisted_close_caveat = Some(UnlistedEnds::caveat(header));
                }
            }
        })
    }

    /// Adds about `limit` changes to `page`, and returns whether more may follow.
    /// A page ends at a gap, because ACLs cannot be tracked across a gap.
    fn fill_page(&mut self, page: &mut Vec<Change>, limit: usize) -> Result<bool, Error> {
        let (timeline, keys, mut path_bytes) = (self.timeline, self.query.keys(), 0);
        for segment_index in timeline.segments_covering(self.after, self.through).rev() {
            for piece in
                timeline.blocks_and_gaps(segment_index, self.after, self.through, keys.as_deref())?.into_iter().rev()
            {
                let mut found = Vec::new();
                let read = match piece {
                    BlockOrGap::Block(segment, block) => self.read(segment, block, &mut found),
                    BlockOrGap::Gap(gap) => Err(Error::Damaged(gap)),
                };
                match read {
                    Err(Error::Damaged(gap)) if gap.after < self.through => {
                        self.through = gap.after;
                        self.gaps.push(gap);
                        if !page.is_empty() {
                            return Ok(true);
                        }
                    }
                    // An earlier page has already passed this gap.
                    Err(Error::Damaged(_)) => {}
                    read => read?,
                }
                found.retain(|change| !timeline.source.bounds.forgets(&change.path));
                found.reverse();
                for txn_changes in found.chunk_by(|a, b| a.zxid == b.zxid) {
                    if page.len() >= limit
                        || path_bytes > PATH_BYTES_MAX.min(timeline.source.answer_bytes_max / PAGES_MAX)
                    {
                        return Ok(true);
                    }
                    if txn_changes.len() > LIMIT_MAX {
                        self.caveats.push(format!(
                            "Of the changes at zxid {} only {LIMIT_MAX} are listed.",
                            txn_changes[0].zxid
                        ));
                    }
                    page.extend(
                        txn_changes.iter().take(LIMIT_MAX).inspect(|change| path_bytes += change.path.len()).cloned(),
                    );
                    self.through = Zxid(txn_changes[0].zxid.0 - 1);
                }
            }
            self.through = self.through.min(timeline.segments[segment_index].start.after);
        }
        Ok(false)
    }

    /// The visible changes, and whether more may follow.
    fn list(&mut self, asker: Option<&dyn Asker>) -> Result<(Vec<Change>, bool), Error> {
        let (limit, mut changes, mut acls_hide_some) = (self.query.limit.clamp(1, LIMIT_MAX), Vec::new(), false);
        let (mut has_more, mut page_count, initial_zxid) = (true, 0, self.through);
        while has_more && changes.len() < limit && page_count < PAGES_MAX {
            let (mut page, page_start_zxid) = (Vec::new(), self.through);
            let filled = self.fill_page(&mut page, limit - changes.len());
            let unfiltered_count = page.len();
            let access = asker.map(|asker| AccessFilter { timeline: self.timeline, asker });
            match access.map_or(Ok(()), |access| access.hide_changes(&mut page, &self.query.path)) {
                // The time ran out before the ACLs were checked, so leave this page to the next query.
                Err(Error::Stopped) => (page, self.through) = (Vec::new(), page_start_zxid),
                Err(Error::Damaged(_) | Error::NoSnapshot(_)) => {
                    page.clear();
                    self.caveats.push(
                        "Some past ACLs are unknown because of damaged files, so only the super user sees all changes."
                            .into(),
                    );
                }
                filtered => filtered.map(|()| acls_hide_some |= page.len() < unfiltered_count)?,
            }
            changes.append(&mut page);
            match filled.and_then(|has_more| self.timeline.source.check_time_limit().map(|()| has_more)) {
                // If the query made progress before its time ran out, return a partial list instead of an error.
                Err(Error::Stopped) if self.through < initial_zxid => {
                    self.caveats.push("The query reached its time limit. Older changes need another query.".into());
                    break;
                }
                filled => (has_more, page_count) = (filled?, page_count + 1),
            }
        }
        if acls_hide_some {
            self.caveats.push("ACLs hide some changes from you.".into());
        }
        Ok((changes, has_more))
    }
}

impl Source<'_> {
    /// Lists the changes that match `query`. If `asker` is `None`, no ACLs are checked.
    pub fn changes(&self, query: &Query, asker: Option<&dyn Asker>) -> Result<Changes, Error> {
        let timeline = self.timeline_for(&query.path)?;
        let (oldest_state, start_reason) = timeline.start()?;
        // Convert `since` and `until` into zxids. `since` becomes `None` if it precedes the oldest state. If a time
        // falls inside a gap, the range is widened to include the gap.
        let (since, mut clock_warnings) = match query.since {
            None => (None, Vec::new()),
            Some(Moment::Zxid(zxid)) => (Some(zxid).filter(|zxid| *zxid >= oldest_state.0), Vec::new()),
            Some(Moment::Time(time)) if time < oldest_state.1 => (None, Vec::new()),
            Some(Moment::Time(time)) => match timeline.last_txn_at_time(time, oldest_state.0) {
                Err(Error::Damaged(gap)) => (Some(gap.after), Vec::new()),
                found => found.map(|(last_txn, clock_warning)| {
                    (Some(last_txn.map_or(oldest_state.0, |it| it.0)), Vec::from_iter(clock_warning))
                })?,
            },
        };
        let until = match query.until {
            None => self.through,
            Some(Moment::Zxid(zxid)) if zxid >= oldest_state.0 => zxid.min(self.through),
            Some(Moment::Time(time)) if time >= oldest_state.1 => match timeline.last_txn_at_time(time, oldest_state.0)
            {
                Err(Error::Damaged(gap)) => gap.through,
                found => {
                    let (last_txn, clock_warning) = found?;
                    clock_warnings.extend(clock_warning);
                    last_txn.map_or(oldest_state.0, |it| it.0)
                }
            },
            Some(asked) => return Err(Error::TooOld { asked, from: oldest_state, why: start_reason }),
        };
        let through = query.before.map_or(until, |before| Zxid(before.0.saturating_sub(1)).min(until));
        let after = since.map_or(oldest_state.0, |since| since.max(oldest_state.0));
        let mut listing = Listing {
            timeline: &timeline,
            query,
            after,
            through,
            gaps: Vec::new(),
            caveats: Vec::new(),
            unlisted_close_caveat: None,
        };
        let (mut changes, has_more) = listing.list(asker)?;
        let mut caveats = Vec::from_iter(clock_warnings.into_iter().map(Caveat::other));
        caveats.extend(
            listing.gaps.iter().map(|gap| Caveat { code: CaveatCode::Gap(gap.into()), text: format!("The {gap}.") }),
        );
        caveats.extend(listing.caveats.into_iter().chain(listing.unlisted_close_caveat).map(Caveat::other));
        // The list has reached the start of the history, so explain why there are no older changes.
        if !has_more && since.is_none() && (start_reason != Start::Created || query.since.is_some()) {
            let code = if start_reason == Start::Age { CaveatCode::AgeLimit } else { CaveatCode::Beginning };
            caveats.push(Caveat {
                code,
                text: format!(
                    "Nothing is known before {} (zxid {}): {start_reason}.",
                    utc(oldest_state.1),
                    oldest_state.0
                ),
            });
        }
        caveats.extend(clock_jump(&changes));
        if query.is_subtree
            && self.bounds.forgotten.iter().any(|it| path::is_below(it.as_bytes(), query.path.as_bytes()))
        {
            caveats.push(Caveat::other("ringkeeper.historyForget hides the history of parts of this subtree.".into()));
        }
        self.name_writers(&mut changes);
        let next = has_more.then(|| listing.through.next());
        Ok(Changes {
            changes,
            has_more,
            next,
            known: Known { from: Some(oldest_state), caveats, gaps: listing.gaps.iter().map(Into::into).collect() },
        })
    }

    /// Fills in the address and users of the client that made each change. The server records these in files of their
    /// own, shortly after each transaction. So a caller may retry if the newest changes have no writer yet.
    pub fn name_writers(&self, changes: &mut [Change]) {
        let mut names = self.files.names(Folder::History).unwrap_or_default();
        names.retain(|name| name.starts_with(FILE_PREFIX) && !changes.is_empty());
        names.sort_unstable();
        let (mut writers, sessions) = (Writers::default(), BTreeSet::from_iter(changes.iter().map(|it| it.session)));
        // A file that is gone or damaged leaves writers unknown.
        names
            .iter()
            .filter_map(|name| self.files.read_history_file(name).ok())
            .for_each(|file| _ = writers.add_some(&file, |it| sessions.contains(&it)));
        writers.add(self.newest_writers);
        for change in changes {
            change.writer = writers.of(change.session, change.zxid).map(|writer| {
                let users = writer.users.into_iter().map(|it| User {
                    scheme: it.scheme,
                    name: it.name,
                    is_proven: it.is_proven,
                });
                Writer { address: writer.address, users: users.collect() }
            });
        }
    }
}

/// A warning if the times of these changes, newest first, contradict their order.
fn clock_jump(changes: &[Change]) -> Option<Caveat> {
    let pair = changes.windows(2).find(|pair| pair[1].time.0.saturating_sub(pair[0].time.0) > CLOCK_JUMP_MS)?;
    let (later, earlier) = (pair[0].zxid, pair[1].zxid);
    Some(Caveat::other(format!(
        "A clock went back between zxids {earlier} and {later}. The order is right, the times are not."
    )))
}
