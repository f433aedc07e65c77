//! Four-letter words whose answer takes every shard: a few a second are asked at once, and those of a flood together.
//!
//! A list is asked for once at a time, and then rests in proportion to its length. Watches are copied and printed in slices.

use std::collections::VecDeque;
use std::sync::Arc;

use ringkeeper_state::mail::metrics::Limit;
use ringkeeper_state::mail::{Report, ShardReport, SurveyKind, ToReplica};
use ringkeeper_wire::base::{ConnId, Instant, Now, Origin, Throttle, limits};

use super::conn::Phase;
use super::watch_list::{PATH_BYTES, WatchList};
use super::word_replies::Answers;
use super::{Effects, Shard};
use crate::admin::{self, WatchText, Word};

/// A line takes about a microsecond to make, so a flood of callers gets a tenth of a core.
const LINES_PER_REST_MS: u64 = 100;
/// Well below the time for which a caller usually may stay without a session.
const REST_MS_MAX: u64 = 3_000;
/// How long callers wait for a list of watches. One that has not come by then may be asked for again.
pub(super) const LIST_MS_MAX: u64 = 60_000;

#[derive(Debug)]
pub(super) struct Inquiries {
    gate: Throttle,
    /// The connections that wait for the next tick, with their questions.
    waiting: Vec<(ConnId, SurveyKind)>,
    /// Further connections that get the answer to the first one's question.
    together: Vec<(ConnId, SurveyKind, Vec<ConnId>)>,
    /// The lists that have been asked for, and when each may be again.
    rests: Vec<(SurveyKind, Instant)>,
    /// This shard's parts in surveys of watches, with their tickets. Only the first is being made.
    parts: VecDeque<(u64, SurveyKind, WatchList)>,
    printing: VecDeque<Printing>,
    /// Paths of reports that have been printed. Millions of them take seconds to free.
    litter: Vec<Vec<Box<str>>>,
    pub answers: Answers,
    /// Of `printing` and `answers`, as last weighed. A part fits itself into what is left.
    pub bytes: usize,
}

#[derive(Debug)]
struct Printing {
    kind: SurveyKind,
    report: Arc<Report>,
    text: WatchText,
    callers: Vec<ConnId>,
}

impl Default for Inquiries {
    fn default() -> Inquiries {
        Inquiries {
            gate: Throttle::new(limits::SURVEYS_PER_SECOND, 1000),
            waiting: Vec::new(),
            together: Vec::new(),
            rests: Vec::new(),
            parts: VecDeque::new(),
            printing: VecDeque::new(),
            litter: Vec::new(),
            answers: Answers::default(),
            bytes: 0,
        }
    }
}

impl Inquiries {
    /// Whether a slice waits for the end of a turn.
    #[inline]
    pub fn has_work(&self) -> bool {
        !(self.parts.is_empty() && self.printing.is_empty() && self.litter.is_empty())
    }

    fn discard(&mut self, report: Arc<Report>) {
        for shard in Arc::into_inner(report).into_iter().flat_map(|report| report.shards) {
            let lists = shard.watches.into_iter().map(|(_, paths)| paths).chain([shard.watched_paths]);
            self.litter.extend(lists.filter(|paths| !paths.is_empty()));
        }
    }

    fn free_slice(&mut self) {
        for _ in 0..4 * limits::WATCHES_AT_ONCE {
            let Some(paths) = self.litter.last_mut() else { return };
            if paths.pop().is_none() {
                self.litter.pop();
            }
        }
    }

    pub fn weigh(&mut self) {
        let printing = self.printing.iter().map(|it| lines(&it.report) as usize * PATH_BYTES + it.text.memory());
        self.bytes = self.answers.memory() + printing.sum::<usize>();
    }

    fn is_resting(&self, kind: SurveyKind, now: Now) -> bool {
        self.rests.iter().any(|(other, until)| *other == kind && now.mono < *until)
            || self.printing.iter().any(|it| it.kind == kind)
    }

    fn rest(&mut self, kind: SurveyKind, ms: u64, now: Now) {
        use SurveyKind::{Connections, Dump, WatchSummary, Watches};
        if matches!(kind, Connections { .. } | Dump | WatchSummary | Watches) {
            self.rests.retain(|(other, _)| *other != kind);
            self.rests.push((kind, now.mono.plus_ms(ms)));
        }
    }

    fn rest_after(&mut self, kind: SurveyKind, report: &Report, now: Now) {
        self.rest(kind, (lines(report) / LINES_PER_REST_MS).min(REST_MS_MAX), now);
    }
}

/// How many connections, watches and ephemerals were looked at for a report.
fn lines(report: &Report) -> u64 {
    let ephemerals = |shard: &ShardReport| -> usize {
        shard.tree.iter().flat_map(|tree| &tree.ephemerals).map(|(_, paths)| paths.len()).sum()
    };
    report.shards.iter().map(|shard| shard.watch_pairs + (shard.connections.len() + ephemerals(shard)) as u64).sum()
}

impl Shard {
    pub(super) fn inquire(&mut self, conn: ConnId, kind: SurveyKind, now: Now, out: &mut Effects) {
        let inquiries = &mut self.inquiries;
        if kind.needs_shards() && (inquiries.is_resting(kind, now) || inquiries.gate.allow(now.mono).is_none()) {
            self.metrics.meet(Limit::Surveys);
            return inquiries.waiting.push((conn, kind));
        }
        inquiries.rest(kind, LIST_MS_MAX, now);
        out.mail.push(ToReplica::Survey { origin: self.origin(conn), kind });
    }

    /// Asks each question once, for all connections that wait with it.
    pub(super) fn inquire_for_all(&mut self, now: Now, out: &mut Effects) {
        let (shard, inquiries) = (self.settings.shard, &mut self.inquiries);
        let mut asked: Vec<(ConnId, SurveyKind, Vec<ConnId>)> = Vec::new();
        let waiting = std::mem::take(&mut inquiries.waiting);
        for (conn, kind) in waiting.into_iter().filter(|(conn, _)| self.conns.get(*conn).is_some()) {
            match asked.iter_mut().find(|(_, other, _)| *other == kind) {
                Some((_, _, others)) => others.push(conn),
                None if inquiries.is_resting(kind, now) => inquiries.waiting.push((conn, kind)),
                None => {
                    inquiries.rest(kind, LIST_MS_MAX, now);
                    out.mail.push(ToReplica::Survey { origin: Origin { shard, conn }, kind });
                    asked.push((conn, kind, Vec::new()));
                }
            }
        }
        inquiries.together.append(&mut asked);
    }

    /// The replica wants this shard's part in a survey.
    pub(super) fn on_survey(&mut self, ticket: u64, kind: SurveyKind, out: &mut Effects) {
        match WatchList::of(kind) {
            Some(list) => {
                self.inquiries.parts.push_back((ticket, kind, list));
                self.copy_slice(out);
            }
            None => self.send_part(ticket, kind, None, out),
        }
    }

    fn send_part(&mut self, ticket: u64, kind: SurveyKind, list: Option<WatchList>, out: &mut Effects) {
        let mut report = Box::new(self.report_without_watches(kind));
        list.into_iter().for_each(|list| list.fill(&mut report));
        out.mail.push(ToReplica::Surveyed { ticket, shard: self.settings.shard, report });
    }

    fn copy_slice(&mut self, out: &mut Effects) {
        let Some((ticket, kind, mut list)) = self.inquiries.parts.pop_front() else { return };
        match self.list_watches(&mut list) {
            true => self.inquiries.parts.push_front((ticket, kind, list)),
            false => self.send_part(ticket, kind, Some(list), out),
        }
    }

    /// The answer for a connection, and for all that asked the same. Each word is printed once.
    pub(super) fn on_report(
        &mut self,
        conn: ConnId,
        kind: SurveyKind,
        report: Arc<Report>,
        now: Now,
        out: &mut Effects,
    ) {
        let mut askers = vec![conn];
        let together = &mut self.inquiries.together;
        if let Some(at) = together.iter().position(|(first, of, _)| (*first, *of) == (conn, kind)) {
            askers.append(&mut together.swap_remove(at).2);
        }
        self.inquiries.rest_after(kind, &report, now);
        let mut words: Vec<(Word, Vec<ConnId>)> = Vec::new();
        for conn in askers {
            let Some(Phase::Asking(word)) = self.conns.get(conn).map(|c| c.phase) else { continue };
            match words.iter_mut().find(|(other, _)| *other == word) {
                Some((_, callers)) => callers.push(conn),
                None => words.push((word, vec![conn])),
            }
        }
        for (word, callers) in words {
            match WatchText::begin(word, &report).filter(|_| lines(&report) > limits::WATCHES_AT_ONCE as u64) {
                Some(text) => {
                    self.inquiries.printing.push_back(Printing { kind, report: report.clone(), text, callers })
                }
                None => self.answer_words(&callers, admin::render(word, &report), now, out),
            }
        }
        self.inquiries.discard(report);
    }

    /// One slice of a part, of a text, and of what is left of both.
    #[cold]
    pub(super) fn work_on_lists(&mut self, now: Now, out: &mut Effects) {
        self.copy_slice(out);
        let is_done = |it: &mut Printing| !it.text.print(&it.report, limits::WATCHES_AT_ONCE);
        if let Some(Printing { kind, report, text, callers }) = self.inquiries.printing.pop_front_if(is_done) {
            self.inquiries.rest_after(kind, &report, now);
            self.answer_words(&callers, text.finish(&report), now, out);
            self.inquiries.discard(report);
        }
        self.inquiries.free_slice();
        self.inquiries.weigh();
    }

    /// Frees memory at the cost of some callers of words. False if they take none.
    pub(super) fn drop_inquiry(&mut self, now: Now, out: &mut Effects) -> bool {
        let Some(Printing { report, callers, .. }) = self.inquiries.printing.pop_front() else {
            return self.drop_answer(now, out);
        };
        self.inquiries.discard(report);
        self.reset_callers(&callers, now, out);
        true
    }
}
