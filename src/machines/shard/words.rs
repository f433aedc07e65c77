//! Four-letter words that need a survey of all shards. A few surveys a second start at once; in a flood, callers with
//! the same question share one.
//!
//! Only one survey for a list runs at a time, followed by a cooldown in proportion to the list's length. Watches are
//! copied and rendered in slices. Ephemerals are copied in slices.

use std::collections::VecDeque;
use std::sync::Arc;

use ringkeeper_state::mail::metrics::Limit;
use ringkeeper_state::mail::{Report, ShardReport, SurveyKind, ToReplica};
use ringkeeper_wire::base::{ConnId, Instant, Now, Origin, Throttle, limits};

use super::conn::Phase;
use super::handlers::WordHandler;
use super::watch_list::{PATH_BYTES, WatchList};
use super::word_replies::WordReplies;
use super::{Effects, EphemeralList, Shard, mark_dirty};
use crate::admin::{self, KeeperWord, WatchText, Word};

/// A line takes about a microsecond to make, so a flood of callers gets a tenth of a core.
const LINES_PER_COOLDOWN_MS: u64 = 100;
/// The longest cooldown: well below the time for which a caller usually may stay without a session.
const COOLDOWN_MS_MAX: u64 = 3_000;
/// How long callers wait for a list of watches. One that has not come by then may be asked for again.
pub(super) const LIST_MS_MAX: u64 = 60_000;

#[derive(Debug)]
pub(super) struct WordRequests {
    rate_limit: Throttle,
    /// The connections that wait for the next tick, with their questions.
    waiting: Vec<(ConnId, SurveyKind)>,
    /// For each shared survey: the connection that asked, and the others that get its report.
    coalesced: Vec<(ConnId, SurveyKind, Vec<ConnId>)>,
    /// The lists that have been asked for, and when each may be asked for again.
    cooldowns: Vec<(SurveyKind, Instant)>,
    /// This shard's parts in surveys of long lists, with their tickets. Only the first is being made.
    parts: VecDeque<(u64, SurveyKind, List)>,
    rendering: VecDeque<RenderJob>,
    /// Paths of rendered reports. They are freed in slices, because millions of them take seconds.
    garbage: Vec<Vec<Box<str>>>,
    pub replies: WordReplies,
    /// The memory of `rendering` and `replies` at the last recount. A list of watches limits itself to the memory that
    /// is left.
    pub bytes: usize,
}

#[derive(Debug)]
enum List {
    Watches(WatchList),
    Ephemerals(EphemeralList),
}

#[derive(Debug)]
struct RenderJob {
    kind: SurveyKind,
    report: Arc<Report>,
    text: WatchText,
    callers: Vec<ConnId>,
}

impl Default for WordRequests {
    fn default() -> WordRequests {
        WordRequests {
            rate_limit: Throttle::new(limits::SURVEYS_PER_SECOND, 1000),
            waiting: Vec::new(),
            coalesced: Vec::new(),
            cooldowns: Vec::new(),
            parts: VecDeque::new(),
            rendering: VecDeque::new(),
            garbage: Vec::new(),
            replies: WordReplies::default(),
            bytes: 0,
        }
    }
}

impl WordRequests {
    /// Whether a slice waits for the end of a turn.
    #[inline]
    pub fn has_work(&self) -> bool {
        !(self.parts.is_empty() && self.rendering.is_empty() && self.garbage.is_empty())
    }

    fn discard(&mut self, report: Arc<Report>) {
        for shard in Arc::into_inner(report).into_iter().flat_map(|report| report.shards) {
            let ephemerals = shard.tree.into_iter().flat_map(|tree| tree.ephemerals);
            let lists =
                shard.watches.into_iter().chain(ephemerals).map(|(_, paths)| paths).chain([shard.watched_paths]);
            self.garbage.extend(lists.filter(|paths| !paths.is_empty()));
        }
    }

    fn free_slice(&mut self) {
        for _ in 0..4 * limits::WATCHES_AT_ONCE {
            let Some(paths) = self.garbage.last_mut() else { return };
            if paths.pop().is_none() {
                self.garbage.pop();
            }
        }
    }

    pub fn recount(&mut self) {
        let rendering = self.rendering.iter().map(|it| lines(&it.report) as usize * PATH_BYTES + it.text.memory());
        self.bytes = self.replies.memory() + rendering.sum::<usize>();
    }

    fn is_cooling_down(&self, kind: SurveyKind, now: Now) -> bool {
        self.cooldowns.iter().any(|(other, until)| *other == kind && now.mono < *until)
            || self.rendering.iter().any(|it| it.kind == kind)
    }

    fn cool_down(&mut self, kind: SurveyKind, ms: u64, now: Now) {
        use SurveyKind::{Connections, Dump, WatchSummary, Watches};
        if matches!(kind, Connections { .. } | Dump | WatchSummary | Watches) {
            self.cooldowns.retain(|(other, _)| *other != kind);
            self.cooldowns.push((kind, now.mono.plus_ms(ms)));
        }
    }

    fn cool_down_after(&mut self, kind: SurveyKind, report: &Report, now: Now) {
        self.cool_down(kind, (lines(report) / LINES_PER_COOLDOWN_MS).min(COOLDOWN_MS_MAX), now);
    }
}

/// How many connections, watches and ephemerals were looked at for a report.
fn lines(report: &Report) -> u64 {
    let ephemerals = |shard: &ShardReport| -> usize {
        shard.tree.iter().flat_map(|tree| &tree.ephemerals).map(|(_, paths)| paths.len()).sum()
    };
    report.shards.iter().map(|shard| shard.watch_pairs + (shard.connections.len() + ephemerals(shard)) as u64).sum()
}

impl WordHandler<'_> {
    pub(super) fn ask_for_survey(&mut self, conn: ConnId, kind: SurveyKind, now: Now, out: &mut Effects) {
        let word_requests = &mut self.clients.word_requests;
        if kind.needs_shards()
            && (word_requests.is_cooling_down(kind, now) || word_requests.rate_limit.allow(now.mono).is_none())
        {
            self.counters.metrics.meet(Limit::Surveys);
            return word_requests.waiting.push((conn, kind));
        }
        word_requests.cool_down(kind, LIST_MS_MAX, now);
        out.mail.push(ToReplica::Survey { origin: self.clients.origin(conn), kind });
    }

    /// Starts one survey for each question, for all connections that wait with it.
    pub(super) fn ask_for_waiting_surveys(&mut self, now: Now, out: &mut Effects) {
        let (shard, word_requests) = (self.settings.shard, &mut self.clients.word_requests);
        let mut asked: Vec<(ConnId, SurveyKind, Vec<ConnId>)> = Vec::new();
        let waiting = std::mem::take(&mut word_requests.waiting);
        for (conn, kind) in waiting.into_iter().filter(|(conn, _)| self.clients.conns.get(*conn).is_some()) {
            match asked.iter_mut().find(|(_, other, _)| *other == kind) {
                Some((_, _, others)) => others.push(conn),
                None if word_requests.is_cooling_down(kind, now) => word_requests.waiting.push((conn, kind)),
                None => {
                    word_requests.cool_down(kind, LIST_MS_MAX, now);
                    out.mail.push(ToReplica::Survey { origin: Origin { shard, conn }, kind });
                    asked.push((conn, kind, Vec::new()));
                }
            }
        }
        word_requests.coalesced.append(&mut asked);
    }

    /// Takes the report for a connection, and for all that asked the same. Each word is rendered once.
    pub(super) fn on_report(
        &mut self,
        conn: ConnId,
        kind: SurveyKind,
        report: Arc<Report>,
        now: Now,
        out: &mut Effects,
    ) {
        let mut askers = vec![conn];
        let coalesced = &mut self.clients.word_requests.coalesced;
        if let Some(at) = coalesced.iter().position(|(first, of, _)| (*first, *of) == (conn, kind)) {
            askers.append(&mut coalesced.swap_remove(at).2);
        }
        self.clients.word_requests.cool_down_after(kind, &report, now);
        let mut words: Vec<(Word, Vec<ConnId>)> = Vec::new();
        for conn in askers {
            let Some(Phase::Asking(word)) = self.clients.conns.get(conn).map(|c| c.phase) else { continue };
            match words.iter_mut().find(|(other, _)| *other == word) {
                Some((_, callers)) => callers.push(conn),
                None => words.push((word, vec![conn])),
            }
        }
        for (word, callers) in words {
            match WatchText::begin(word, &report).filter(|_| lines(&report) > limits::WATCHES_AT_ONCE as u64) {
                Some(text) => self.clients.word_requests.rendering.push_back(RenderJob {
                    kind,
                    report: report.clone(),
                    text,
                    callers,
                }),
                None => self.reply_to_words(&callers, admin::render(word, &report), now, out),
            }
        }
        self.clients.word_requests.discard(report);
    }

    /// Frees memory by resetting some callers of words. False if they take none.
    pub(super) fn drop_word_request(&mut self, now: Now, out: &mut Effects) -> bool {
        let Some(RenderJob { report, callers, .. }) = self.clients.word_requests.rendering.pop_front() else {
            return self.drop_longest_word_reply(now, out);
        };
        self.clients.word_requests.discard(report);
        self.reset_callers(&callers, now, out);
        true
    }
}

impl Shard {
    /// The replica wants this shard's part in a survey.
    pub(super) fn on_survey(&mut self, ticket: u64, kind: SurveyKind, out: &mut Effects) {
        match WatchList::of(kind).map(List::Watches).or_else(|| EphemeralList::of(self, kind).map(List::Ephemerals)) {
            Some(list) => {
                self.clients.word_requests.parts.push_back((ticket, kind, list));
                self.copy_slice(out);
            }
            None => self.send_part(ticket, kind, None, out),
        }
    }

    fn send_part(&mut self, ticket: u64, kind: SurveyKind, list: Option<List>, out: &mut Effects) {
        let mut report = Box::new(self.report_without_lists(kind));
        match list {
            Some(List::Watches(list)) => list.fill(&mut report),
            Some(List::Ephemerals(list)) => list.fill(&mut report),
            None => {}
        }
        out.mail.push(ToReplica::Surveyed { ticket, shard: self.settings.shard, report });
    }

    fn copy_slice(&mut self, out: &mut Effects) {
        let Some((ticket, kind, mut list)) = self.clients.word_requests.parts.pop_front() else { return };
        let has_more = match &mut list {
            List::Watches(list) => self.list_watches(list),
            List::Ephemerals(list) => list.copy_slice(),
        };
        match has_more {
            true => self.clients.word_requests.parts.push_front((ticket, kind, list)),
            false => self.send_part(ticket, kind, Some(list), out),
        }
    }

    /// Does one slice each of copying a list, rendering a text, and freeing paths.
    #[cold]
    pub(super) fn work_on_lists(&mut self, now: Now, out: &mut Effects) {
        self.copy_slice(out);
        let is_done = |it: &mut RenderJob| !it.text.print(&it.report, limits::WATCHES_AT_ONCE);
        if let Some(RenderJob { kind, report, text, callers }) =
            self.clients.word_requests.rendering.pop_front_if(is_done)
        {
            self.clients.word_requests.cool_down_after(kind, &report, now);
            self.words().reply_to_words(&callers, text.finish(&report), now, out);
            self.clients.word_requests.discard(report);
        }
        self.clients.word_requests.free_slice();
        self.clients.word_requests.recount();
    }
}

impl WordHandler<'_> {
    /// Answers a four-letter word, and returns how many bytes were used. `None` if the bytes do not begin with a word.
    pub fn maybe_word(&mut self, conn: ConnId, rest: &[u8], now: Now, out: &mut Effects) -> Option<usize> {
        let head = rest.first_chunk::<4>()?;
        if let Some(word) = KeeperWord::from_bytes(*head) {
            self.on_keeper_word(conn, *head, word, now, out);
            return Some(rest.len());
        }
        let word = Word::from_bytes(*head)?;
        let is_allowed = self.settings.words.allows(word);
        let argument = rest[4..].first_chunk::<8>().map(|bytes| i64::from_be_bytes(*bytes));
        if is_allowed && (word == Word::TelnetClose || word == Word::Stmk && argument.is_none()) {
            return None; // As the length of a frame it ends the connection.
        }
        self.counters.stats.received += 1;
        let c = self.clients.conns.get_mut(conn)?;
        c.stats.received += 1;
        c.last_active = now.mono;
        if is_allowed && word != Word::Ruok {
            c.phase = Phase::Asking(word);
            let kind = word.survey(argument.unwrap_or(0), c.tls.on_secure_port);
            self.ask_for_survey(conn, kind, now, out);
        } else {
            let text = if is_allowed { "imok".to_owned() } else { admin::not_whitelisted(word) };
            c.output.extend_from_slice(text.as_bytes());
            self.counters.stats.sent += 1;
            mark_dirty(c, out);
            self.clients.close(conn, out);
        }
        Some(rest.len())
    }
}
