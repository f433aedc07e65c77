//! The history query that returns a znode or a subtree as it was at an earlier time or zxid.
//!
//! Znodes are left out if ACLs hide them from the asker, or if they are *forgotten*, which means listed in
//! `ringkeeper.historyForget`. The answer names the roots of those subtrees as `hidden`.

use std::collections::BTreeSet;

use ringkeeper_wire::base::path;

use crate::Source;
use crate::access::{AccessFilter, Asker};
use crate::answers::{Known, Past, Znode, ZxidSpan};
use crate::bounds::is_within;
use crate::error::Error;
use crate::moment::Moment;
use crate::replay::Scope;

const GAP_CAVEAT: &str = "Only the super user sees the znodes that were deleted during a later gap \
    in the history, because their last ACL is not known.";
const SYSTEM_ZNODES_CAVEAT: &str = "Quota usage and the initial member list may be out of date, because \
    servers write them without a transaction.";

/// Takes the znodes of a page, and its hidden paths.
type PageSink<'a> = dyn FnMut(Vec<Znode>, Vec<String>) + 'a;

impl Source<'_> {
    /// Returns the subtree at `top` as it was. A `depth` of 0 means the znode alone, and `None` means no limit.
    /// If `asker` is `None`, no ACLs are checked.
    ///
    /// The answer is never truncated, because an undo would delete the znodes that are missing from it.
    pub fn past(&self, top: &str, at: Moment, depth: Option<u32>, asker: Option<&dyn Asker>) -> Result<Past, Error> {
        let scope = Scope { top, depth: depth.unwrap_or(u32::MAX), bytes_max: self.answer_bytes_max, page_start: None };
        let mut page = (Vec::new(), Vec::new());
        let rest = self.read_past(scope, at, asker, &mut |znodes, hidden| page = (znodes, hidden))?;
        Ok(Past { znodes: page.0, hidden: [page.1, rest.hidden].concat(), ..rest })
    }

    /// Like [`Source::past`], for a subtree of any size. Passes the znodes to `on_page` in pages, and returns the rest
    /// of the answer. After an error, the caller must discard the pages.
    pub fn past_in_pages(
        &self,
        top: &str,
        at: Moment,
        depth: Option<u32>,
        asker: Option<&dyn Asker>,
        on_page: &mut PageSink<'_>,
    ) -> Result<Past, Error> {
        let scope =
            Scope { top, depth: depth.unwrap_or(u32::MAX), bytes_max: self.answer_bytes_max, page_start: Some(top) };
        self.read_past(scope, at, asker, on_page)
    }

    /// Converts `at` into a zxid, and then rebuilds and filters the subtree page by page.
    /// The returned `hidden` list has only the forgotten subtrees. The paths that ACLs hide go to `on_page`.
    fn read_past(
        &self,
        scope: Scope<'_>,
        at: Moment,
        asker: Option<&dyn Asker>,
        on_page: &mut PageSink<'_>,
    ) -> Result<Past, Error> {
        let (top, timeline) = (scope.top, self.timeline_for(scope.top)?);
        let (oldest, why) = timeline.start()?;
        let (last_txn, clock_warning) = match at {
            Moment::Time(time) if time < oldest.1 => return Err(Error::TooOld { asked: at, from: oldest, why }),
            Moment::Zxid(zxid) if zxid < oldest.0 => return Err(Error::TooOld { asked: at, from: oldest, why }),
            // Clients can see a zxid with counter 0 at the start of an epoch, although no transaction has that zxid.
            Moment::Zxid(zxid) if zxid > self.through && zxid.counter() != 0 => {
                return Err(Error::TooNew { newest: self.through });
            }
            Moment::Time(time) => timeline.last_txn_at_time(time, oldest.0)?,
            Moment::Zxid(zxid) => (timeline.last_txn_at_zxid(zxid.min(self.through), oldest.0)?, None),
        };
        let (zxid, time) = last_txn.unwrap_or(oldest);
        // Across pages, remember only the paths at or above a forgotten path.
        let (mut shown_ancestors, mut hidden_roots, mut acls_hide_some) = (BTreeSet::new(), Vec::new(), false);
        let contains_forgotten = |path: &&String| self.bounds.forgotten.iter().any(|it| is_within(it, path));
        let (mut next_page_start, mut hidden_parents) = (Some(top.to_owned()), BTreeSet::new());
        while let Some(page_start) = next_page_start {
            let mut znodes;
            (znodes, next_page_start) =
                timeline.replay(Scope { page_start: scope.page_start.and(Some(&page_start)), ..scope }, zxid)?;
            znodes.retain(|znode| !self.bounds.forgets(&znode.path));
            let hidden_in_page = match asker {
                Some(asker) => AccessFilter { timeline: &timeline, asker }.hide_znodes(
                    &mut znodes,
                    top,
                    zxid,
                    &mut hidden_parents,
                )?,
                None => Vec::new(),
            };
            if hidden_in_page.iter().any(|path| path == top) {
                return Err(Error::Hidden(top.to_owned()));
            }
            acls_hide_some |= !hidden_in_page.is_empty();
            shown_ancestors.extend(znodes.iter().map(|it| &it.path).filter(contains_forgotten).cloned());
            hidden_roots.extend(hidden_in_page.iter().filter(contains_forgotten).cloned());
            on_page(znodes, hidden_in_page);
        }
        let mut caveats = Vec::from_iter(clock_warning);
        if matches!(at, Moment::Zxid(asked) if asked > self.through) {
            caveats.push(format!(
                "Nothing after zxid {zxid} is known here. Another member may know of changes up to {at}."
            ));
        }
        let gaps =
            Vec::from_iter(timeline.sync_gaps().filter(|gap| gap.through >= zxid).map(|gap| ZxidSpan::from(&gap)));
        if acls_hide_some && gaps.iter().any(|gap| gap.through > zxid) {
            caveats.push(GAP_CAVEAT.into());
        }
        // Report each forgotten subtree, unless it lies in a subtree that is already reported as hidden.
        let (is_shown, already_sent_count) = (|path: &str| shown_ancestors.contains(path), hidden_roots.len());
        for forgotten in self.bounds.forgotten.iter().filter(|it| scope.contains(it)) {
            let visible = match asker.filter(|_| !path::parent(forgotten).is_some_and(is_shown)) {
                // The parent is not in the answer, perhaps because it was created later. An undo must still learn of
                // the forgotten subtree, or it would delete it with the parent.
                Some(asker) => AccessFilter { timeline: &timeline, asker }.visible_path_or_ancestor(forgotten, top)?,
                None => Some(forgotten.as_str()),
            };
            if let Some(visible) = visible.filter(|it| !hidden_roots.iter().any(|root| is_within(it, root))) {
                let caveat = format!("The past of {visible} is forgotten, by ringkeeper.historyForget.");
                caveats.extend((visible == forgotten).then_some(caveat));
                hidden_roots.push(visible.to_owned());
            }
        }
        if is_within(top, path::ZOOKEEPER) {
            caveats.push(SYSTEM_ZNODES_CAVEAT.into());
        }
        let hidden = hidden_roots.split_off(already_sent_count);
        Ok(Past { zxid, time, znodes: Vec::new(), hidden, known: Known::new(oldest, caveats, gaps) })
    }
}
