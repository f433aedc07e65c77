//! Sends history queries to a running ensemble, through the members' admin ports.
//!
//! A member's history can have gaps, where its files are damaged or it skipped transactions while catching up. So a
//! query goes to one member after another, and the answers are merged, until the result is complete.
//!
//! Every answer has a field `known`. It holds the oldest state in that member's history (`from`), the `gaps`, and
//! warnings for the user (`caveats`).
//!
//! If an undo has several candidates, a member returns them as `choices`.

use std::cell::OnceCell;
use std::rc::Rc;

use ringkeeper_client::Client;
use ringkeeper_history::answers::{Changes, Known, LastAccident, Op, Past, Reversals, Selection, ZxidSpan};
use ringkeeper_history::caveats::{Caveat, CaveatCode};
use ringkeeper_history::moment::Moment;
use ringkeeper_history::records::Record;
use ringkeeper_history::{AccidentQuery, Query};
use ringkeeper_remote::codes::{Code, Coded};
use ringkeeper_state::snapshot::Provenance;
use ringkeeper_wire::base::Zxid;
use serde::de::DeserializeOwned;

use super::request::{self, Answer, no_admin_port};
use super::source::{all_pages, unchanged, unreadable};
use crate::ensemble::{AdminAddress, Ensemble, Identity, check_same_ensemble};
use crate::error::{CommandError, Kind, Outcome};
use crate::znodes::context::Context;

pub(crate) struct Members {
    ensemble: Ensemble,
    /// The admin port that is asked first.
    first: AdminAddress,
    /// What `first` reported at the start, including the other members' addresses. With it, they can be found even if
    /// `first` fails later.
    first_identity: Option<Identity>,
    /// The other members' admin ports. They are looked up when first needed.
    others: OnceCell<Vec<(AdminAddress, Identity)>>,
    /// The session of a command that will write. If set, an answer is accepted only from a member that knows this
    /// session, which proves that the member is in the same ensemble and up to date.
    pub(super) writer: Option<Rc<Client>>,
    /// The ensemble's unique id and name. It is set once a member has confirmed that it knows the session of `writer`.
    pub(super) provenance: OnceCell<Provenance>,
}

fn text(value: Option<impl ToString>) -> Option<String> {
    value.map(|value| value.to_string())
}

/// Whether every other member would refuse too, as after a wrong login, or for a path in `ringkeeper.historyForget`.
///
/// A refusal because of an ACL is not final. A member also hides a znode if the znode's ACL was lost in a gap, and
/// another member may not have that gap.
fn is_refused_everywhere(refusal: &Coded<CommandError>) -> bool {
    match refusal.code {
        Code::Forgotten => true,
        Code::HiddenByAcl => false,
        _ => refusal.error.is(Kind::Denied),
    }
}

/// The zxid ranges that an answer does not cover: its gaps, and everything before the history begins.
fn uncovered_ranges(known: &Known) -> Vec<ZxidSpan> {
    let before = known.from.map(|(through, _)| ZxidSpan { after: Zxid::ZERO, through });
    known.gaps.iter().copied().chain(before.filter(|it| it.after < it.through)).collect()
}

impl Members {
    pub(crate) fn find(context: &Context) -> Outcome<Members> {
        let ensemble = context.ensemble().map_err(|why| no_admin_port(&why))?;
        let (first, first_identity) = match (ensemble.identify_best(), &ensemble.named[..]) {
            (Ok((first, identity)), _) => (first, Some(identity)),
            (Err(_), [only]) => (only.clone(), None),
            (Err(why), _) => return Err(no_admin_port(&why)),
        };
        Ok(Members {
            ensemble,
            first,
            first_identity,
            others: OnceCell::new(),
            writer: None,
            provenance: OnceCell::new(),
        })
    }

    /// Sends one query to one member, and passes streamed records to `on_record`. If the command will write, this also
    /// rejects an answer that may lack the newest changes (`staleness`).
    fn get<T: DeserializeOwned + AsMut<Known>>(
        &self,
        admin: &AdminAddress,
        route: &str,
        query: &[(&str, Option<String>)],
        on_record: &mut dyn FnMut(Record),
    ) -> Answer<T> {
        let unproven = |why: String| unchanged("RK8020", why);
        if let Some(client) = &self.writer {
            Identity::ask(&self.ensemble.options, admin).map_err(|why| no_admin_port(&why.to_string()))?;
            let _ = self.provenance.set(check_same_ensemble(client, admin).map_err(unproven)?);
        }
        let mut answer: T = request::get(&self.ensemble.options, admin, route, query, on_record)?;
        match answer.as_mut().staleness().filter(|_| self.writer.is_some()) {
            Some(why) => Err(unproven(format!("{admin}: {}", why.trim_end_matches('.'))).into()),
            None => Ok(answer),
        }
    }

    /// Asks members and merges their answers until the result `is_complete`. If all fail, returns the first member's
    /// error.
    fn ask_until_complete<T>(
        &self,
        ask: impl Fn(&AdminAddress) -> Answer<T>,
        is_complete: impl Fn(&T) -> bool,
        merge: impl Fn(T, T) -> T,
    ) -> Outcome<T> {
        let find_others = || self.ensemble.others(&self.first, self.first_identity.clone());
        let (mut result, mut at) = (ask(&self.first), 0);
        while !result.as_ref().map_or_else(is_refused_everywhere, &is_complete)
            && let Some((other, _)) = self.others.get_or_init(find_others).get(at)
        {
            result = match (result, ask(other)) {
                (Ok(so_far), Ok(more)) => Ok(merge(so_far, more)),
                (Err(_), Ok(answer)) => Ok(answer),
                (result, Err(_)) => result,
            };
            at += 1;
        }
        result.map_err(|it| it.error)
    }

    /// Returns the subtree at `path` as it was at the moment `at`. Answers are not combined: the most complete one
    /// wins.
    pub(crate) fn past(&self, path: &str, at: Moment, depth: Option<u32>) -> Outcome<Past> {
        let query = [
            ("path", text(Some(path))),
            ("at", text(Some(at))),
            ("depth", text(depth)),
            ("format", text(Some("records"))),
        ];
        let ask = |admin: &AdminAddress| {
            let (mut znodes, mut hidden) = (Vec::new(), Vec::new());
            let mut rest: Past = self.get(admin, "/api/past", &query, &mut |record| match record {
                Record::Znode(znode) => znodes.push(znode),
                Record::Hidden(path) => hidden.push(path),
                Record::Reversal(_) | Record::End(..) => {}
            })?;
            znodes.append(&mut rest.znodes);
            hidden.append(&mut rest.hidden);
            Ok(Past { znodes, hidden, ..rest })
        };
        // After a gap, a member hides the znodes whose last ACL it does not know. Another member may show them.
        let is_complete =
            |it: &Past| it.known.staleness().is_none() && (it.hidden.is_empty() || it.known.gaps.is_empty());
        self.ask_until_complete(ask, is_complete, |one, other| {
            std::cmp::max_by_key(other, one, |it| (is_complete(it), it.zxid, it.znodes.len()))
        })
    }

    /// Returns the newest changes that match `filter`. It stops once it has `wanted` changes, but may return more.
    pub(crate) fn changes(&self, filter: &Query, wanted: usize) -> Outcome<Changes> {
        let ask = |admin: &AdminAddress| self.changes_at(admin, filter, wanted);
        // The caveat `Beginning` means that this member's history starts too late. Another may reach further back.
        let is_complete = |it: &Changes| {
            it.known.gaps.is_empty() && it.known.caveats.iter().all(|caveat| caveat.code != CaveatCode::Beginning)
        };
        self.ask_until_complete(ask, is_complete, merge_changes)
    }

    fn changes_at(&self, admin: &AdminAddress, filter: &Query, wanted: usize) -> Answer<Changes> {
        all_pages(filter, wanted, |filter| {
            let query = [
                ("path", Some(filter.path.clone())),
                ("subtree", text(filter.is_subtree.then_some(true))),
                ("session", text(filter.session)),
                ("since", text(filter.since)),
                ("until", text(filter.until)),
                ("before", text(filter.before)),
                ("limit", text(Some(filter.limit))),
            ];
            self.get(admin, "/api/history", &query, &mut drop)
        })
    }

    /// Fetches the values and ACLs that the selected changes have overwritten or deleted.
    pub(super) fn reversals(
        &self,
        path: &str,
        Selection { session, op, after, through }: Selection,
    ) -> Outcome<Reversals> {
        let query = [
            ("path", text(Some(path))),
            ("session", text(Some(session))),
            ("op", text(op.map(Op::name))),
            ("since", text(Some(after))),
            ("until", text(Some(through))),
        ];
        let ask = |admin: &AdminAddress| {
            let mut reversals = Vec::new();
            let rest = self.get(admin, "/api/reversals", &query, &mut |record| {
                if let Record::Reversal(it) = record {
                    reversals.push(it);
                }
            })?;
            Ok(Reversals { reversals, ..rest })
        };
        let is_complete = |it: &Reversals| it.hidden.is_empty() || it.known.gaps.is_empty();
        self.ask_until_complete(ask, is_complete, |one, other| {
            std::cmp::max_by_key(other, one, |it| (is_complete(it), it.reversals.len()))
        })
    }

    /// Asks one member for the selected changes, or for the candidates.
    fn accident_at(&self, admin: &AdminAddress, asked: &AccidentQuery) -> Answer<LastAccident> {
        let query = [
            ("path", text(Some(&asked.path))),
            ("session", text(asked.session)),
            ("op", text(asked.op.map(Op::name))),
            ("since", text(asked.since)),
            ("until", text(asked.until)),
        ];
        self.get(admin, "/api/accident", &query, &mut drop)
    }

    /// Finds the accident, or a list of choices. If the result has neither, there certainly is no candidate.
    /// A single candidate becomes a choice if a range that no member knows may hide another one, or a part of this one.
    pub(super) fn last_accident(&self, asked: &AccidentQuery) -> Outcome<LastAccident> {
        if asked.since.is_some() {
            // A member answers only if it knows the whole range.
            return self.ask_until_complete(|admin| self.accident_at(admin, asked), |_| true, |one, _| one);
        }
        // `uncovered` has the zxid ranges that none of the members asked so far knows.
        let (found, uncovered) = self.ask_until_complete(
            |admin| self.accident_at(admin, asked).map(|found| (found.clone(), uncovered_ranges(&found.known))),
            // A member whose history begins later than another's may know only one of several candidates.
            |(found, uncovered)| uncovered.is_empty() || found.choices.len() > 1 && found.known.gaps.is_empty(),
            |(one, one_lacks), (other, other_lacks)| {
                (one.merge(other, asked), ZxidSpan::common(&one_lacks, &other_lacks))
            },
        )?;
        let has_gap = uncovered.iter().any(|it| it.after > Zxid::ZERO);
        if found.accident.is_some() || !found.choices.is_empty() {
            let is_partial = has_gap || found.accident.as_ref().is_some_and(|it| it.follows_gap);
            return Ok(if is_partial { found.into_partial() } else { found });
        }
        let gaps = uncovered.iter().map(|ZxidSpan { after, through }| match *after {
            Zxid::ZERO => format!("the changes up to zxid {through} are not known, since the history begins there; "),
            _ => format!("the changes after zxid {after} up to {through} are not known, since the history has a gap; "),
        });
        let caveats = found.known.caveats.iter().map(|it| format!("{}; ", it.text.trim_end_matches('.')));
        match String::from_iter(gaps.chain(caveats)) {
            unknown if unknown.is_empty() => Ok(found),
            unknown => Err(unreadable(format!(
                "no accident at {} was found, but {unknown}another member (--admin) or a backup may know more; \
                 nothing was changed",
                self.ensemble.options.client_path(&asked.path)
            ))),
        }
    }
}

/// Merges two members' lists. Takes from `other` the changes in the gaps of `list`, and those before `list` begins.
fn merge_changes(mut list: Changes, other: Changes) -> Changes {
    // If `list` stopped at the requested length (`has_more`), the time before its history begins is not needed.
    let holes = if list.has_more { list.known.gaps.clone() } else { uncovered_ranges(&list.known) };
    // `remaining_gaps` has the ranges that neither member knows. The warnings are rewritten below to match it.
    let remaining_gaps = ZxidSpan::common(&holes, &uncovered_ranges(&other.known));
    list.changes.extend(other.changes.into_iter().filter(|it| holes.iter().any(|hole| hole.contains(it.zxid))));
    list.changes.sort_by_key(|change| std::cmp::Reverse(change.zxid));
    let Known { from, caveats, gaps } = &mut list.known;
    // The other member's history reaches further back. Take over its beginning, and its warnings about that beginning.
    if !list.has_more && other.known.from < *from {
        *from = other.known.from;
        let is_beginning = |it: &Caveat| matches!(it.code, CaveatCode::Beginning | CaveatCode::AgeLimit);
        caveats.retain(|it| !is_beginning(it));
        caveats.extend(other.known.caveats.into_iter().filter(is_beginning));
    }
    // Drop the warnings about gaps that are now filled, fully or partly. Then add one for each remaining piece.
    caveats.retain(|it| !matches!(it.code, CaveatCode::Gap(gap) if !remaining_gaps.contains(&gap)));
    let remaining_gaps =
        Vec::from_iter(remaining_gaps.into_iter().filter(|gap| from.is_none_or(|from| gap.through > from.0)));
    caveats.extend(remaining_gaps.iter().filter(|gap| !gaps.contains(gap)).map(|gap| Caveat {
        code: CaveatCode::Gap(*gap),
        text: format!("The {} to any member that was asked.", gap.unknown_changes()),
    }));
    *gaps = remaining_gaps;
    Changes { has_more: list.has_more || other.has_more, ..list }
}
