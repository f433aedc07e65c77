//! Recognises four-letter words, and starts a survey for them. A few surveys per second start immediately. Further
//! callers wait for the next tick, and share one survey of each kind.
//!
//! Surveys that list connections, watches or ephemerals are expensive. Only one of each kind runs at a time, followed
//! by a cooldown in proportion to the list's length. A server passes them to its control thread as a [`ListOrder`].
//! Without that thread, the shard builds the whole list at once.

use bytes::Bytes;
use ringkeeper_state::mail::metrics::Limit;
use ringkeeper_state::mail::{Report, ShardReport, SurveyKind, ToReplica};
use ringkeeper_wire::base::{ConnId, Instant, Now, ShardId, Throttle, limits};
use ringkeeper_wire::phrases::ACCESS_RULES;

use super::lists::has_lists;
use super::word_replies::WordReplies;
use crate::admin::{self, KeeperWord, Word};
use crate::shard::clients::conn::Phase;
use crate::shard::handlers::WordHandler;
use crate::shard::{Effects, Shard, schedule_send};

/// Each 100 lines of a list add 1 ms of cooldown. They take about 0.1 ms to produce, so lists use about a tenth of a
/// core.
const LINES_PER_COOLDOWN_MS: u64 = 100;
/// The longest cooldown. It is well below the default timeout for connections without a session.
const COOLDOWN_MS_MAX: u64 = 3_000;
/// How long callers wait for a list. After this time, another survey of the same kind may start.
pub(crate) const LIST_MS_MAX: u64 = 60_000;

#[derive(Debug)]
pub(crate) struct WordRequests {
    rate_limit: Throttle,
    /// The connections that wait for the next tick, each with the survey that it needs.
    waiting: Vec<(ConnId, SurveyKind)>,
    /// The running surveys that have two or more callers. The replica addresses the report to the first caller.
    shared_surveys: Vec<(SurveyKind, Vec<ConnId>)>,
    /// The earliest start of the next survey, with at most one entry for each kind of list.
    cooldowns: Vec<(SurveyKind, Instant)>,
    pub replies: WordReplies,
    /// The memory of `replies` at the last recount. It counts as client memory.
    pub bytes: usize,
}

/// A job to run one survey and format its replies. Several words can share a survey, such as `wchc` and `wchp`.
#[derive(Debug)]
pub struct ListOrder {
    pub shard: ShardId,
    pub kind: SurveyKind,
    /// Each requested word, with the connections that wait for it.
    callers: Vec<(Word, Vec<ConnId>)>,
    /// One for each word of `callers`, once they are rendered.
    texts: Vec<Bytes>,
    line_count: u64,
}

impl ListOrder {
    /// Formats the replies. `share` wraps each text in `Bytes`, and so controls how its memory is freed.
    pub fn render(&mut self, report: &Report, share: impl Fn(String) -> Bytes) {
        self.line_count = ListOrder::line_count(report);
        self.texts = self.callers.iter().map(|(word, _)| share(admin::render(*word, report))).collect();
    }

    /// How many connections, watches and ephemerals were looked at for a report.
    pub fn line_count(report: &Report) -> u64 {
        let ephemerals = |shard: &ShardReport| -> usize {
            shard.tree.iter().flat_map(|tree| &tree.ephemerals).map(|(_, paths)| paths.len()).sum()
        };
        report.shards.iter().map(|shard| shard.watch_pairs + (shard.connections.len() + ephemerals(shard)) as u64).sum()
    }

    /// In place of [`ListOrder::render`], if there is no report.
    pub fn fail(&mut self, why: &str) {
        let text = |word: Word| format!("{} is not executed because {why}.\n", word.name()).into();
        self.texts = self.callers.iter().map(|(word, _)| text(*word)).collect();
    }

    /// Sends the texts.
    pub fn answer(self, shard: &mut Shard, now: Now, out: &mut Effects) {
        shard.words().answer(self, now, out);
    }
}

impl Default for WordRequests {
    fn default() -> WordRequests {
        WordRequests {
            rate_limit: Throttle::new(limits::SURVEYS_PER_SECOND, 1000),
            waiting: Vec::new(),
            shared_surveys: Vec::new(),
            cooldowns: Vec::new(),
            replies: WordReplies::default(),
            bytes: 0,
        }
    }
}

impl WordRequests {
    pub(crate) fn recount_memory(&mut self) {
        self.bytes = self.replies.memory();
    }

    fn is_cooling_down(&self, kind: SurveyKind, now: Now) -> bool {
        self.cooldowns.iter().any(|(other, until)| *other == kind && now.mono < *until)
    }

    fn set_cooldown(&mut self, kind: SurveyKind, ms: u64, now: Now) {
        if has_lists(kind) {
            self.cooldowns.retain(|(other, _)| *other != kind);
            self.cooldowns.push((kind, now.mono.plus_ms(ms)));
        }
    }
}

/// Groups the connections that have equal values of `T`.
fn grouped<T: PartialEq>(callers: impl Iterator<Item = (ConnId, T)>) -> Vec<(T, Vec<ConnId>)> {
    let mut groups: Vec<(T, Vec<ConnId>)> = Vec::new();
    for (conn, group_key) in callers {
        match groups.iter_mut().find(|(other, _)| *other == group_key) {
            Some((_, group)) => group.push(conn),
            None => groups.push((group_key, vec![conn])),
        }
    }
    groups
}

impl WordHandler<'_> {
    pub(crate) fn ask_for_survey(&mut self, conn: ConnId, kind: SurveyKind, now: Now, out: &mut Effects) {
        let word_requests = &mut self.clients.word_requests;
        if kind.needs_shards()
            && (word_requests.is_cooling_down(kind, now) || word_requests.rate_limit.allow(now.mono).is_none())
        {
            self.counters.metrics.meet(Limit::Surveys);
            return word_requests.waiting.push((conn, kind));
        }
        self.start_survey(kind, vec![conn], now, out);
    }

    /// Starts one survey of each kind that has waiting callers and whose cooldown is over.
    pub(crate) fn ask_for_waiting_surveys(&mut self, now: Now, out: &mut Effects) {
        let mut waiting = std::mem::take(&mut self.clients.word_requests.waiting);
        waiting.retain(|(conn, _)| self.clients.conns.get(*conn).is_some());
        let due = grouped(waiting.extract_if(.., |(_, kind)| !self.clients.word_requests.is_cooling_down(*kind, now)));
        self.clients.word_requests.waiting = waiting;
        for (kind, callers) in due {
            self.start_survey(kind, callers, now, out);
        }
    }

    fn start_survey(&mut self, kind: SurveyKind, callers: Vec<ConnId>, now: Now, out: &mut Effects) {
        // Blocks further surveys of this kind. `answer` replaces this with the real cooldown.
        self.clients.word_requests.set_cooldown(kind, LIST_MS_MAX, now);
        if self.settings.delegates_lists && has_lists(kind) {
            let order = self.new_list_order(kind, &callers);
            return out.lists.push(order);
        }
        out.mail.push(ToReplica::Survey { origin: self.clients.origin(callers[0]), kind });
        if callers.len() > 1 {
            self.clients.word_requests.shared_surveys.push((kind, callers));
        }
    }

    fn new_list_order(&self, kind: SurveyKind, callers: &[ConnId]) -> ListOrder {
        let callers = grouped(callers.iter().filter_map(|conn| Some((*conn, self.pending_word(*conn)?))));
        ListOrder { shard: self.settings.shard, kind, callers, texts: Vec::new(), line_count: 0 }
    }

    /// The word whose answer the connection waits for.
    fn pending_word(&self, conn: ConnId) -> Option<Word> {
        match self.clients.conns.get(conn)?.phase {
            Phase::Asking(word) => Some(word),
            _ => None,
        }
    }

    /// Answers `conn`, and all callers that share its survey, from the replica's report.
    pub(crate) fn on_report(&mut self, conn: ConnId, kind: SurveyKind, report: &Report, now: Now, out: &mut Effects) {
        let shared_surveys = &mut self.clients.word_requests.shared_surveys;
        let shared = shared_surveys.iter().position(|(of, callers)| (callers[0], *of) == (conn, kind));
        let callers = shared.map_or_else(|| vec![conn], |at| shared_surveys.swap_remove(at).1);
        let mut order = self.new_list_order(kind, &callers);
        order.render(report, Bytes::from);
        // Append the mode and fingerprint of the access rules to `srvr`. The replica does not know them, so its report
        // lacks them.
        if let Some(enforcer) = &self.clients.access.enforcer
            && let Some(present) = &enforcer.present
            && let Some(at) = order.callers.iter().position(|(word, _)| *word == Word::Srvr)
            && !order.texts[at].starts_with(admin::NOT_SERVING.as_bytes())
        {
            let line = format!("{ACCESS_RULES}{} {}\n", enforcer.mode.name(), present.rules.fingerprint());
            order.texts[at] = [&order.texts[at], line.as_bytes()].concat().into();
        }
        self.answer(order, now, out);
    }

    fn answer(&mut self, order: ListOrder, now: Now, out: &mut Effects) {
        let cooldown_ms = (order.line_count / LINES_PER_COOLDOWN_MS).min(COOLDOWN_MS_MAX);
        self.clients.word_requests.set_cooldown(order.kind, cooldown_ms, now);
        for ((_, mut callers), text) in order.callers.into_iter().zip(order.texts) {
            callers.retain(|conn| self.pending_word(*conn).is_some());
            if !callers.is_empty() {
                self.reply_to_words(&callers, text, now, out);
            }
        }
    }
}

impl Shard {
    /// Sends this shard's part of a survey to the replica.
    pub(crate) fn on_survey(&mut self, ticket: u64, kind: SurveyKind, out: &mut Effects) {
        let report = Box::new(self.survey_part(kind));
        out.mail.push(ToReplica::Surveyed { ticket, shard: self.settings.shard, report });
    }
}

impl WordHandler<'_> {
    /// Answers a four-letter word, and returns how many bytes were used. `None` if the bytes do not begin with a word.
    pub(crate) fn try_four_letter_word(
        &mut self,
        conn: ConnId,
        rest: &[u8],
        now: Now,
        out: &mut Effects,
    ) -> Option<usize> {
        let head = rest.first_chunk::<4>()?;
        if let Some(word) = KeeperWord::from_bytes(*head) {
            self.on_keeper_word(conn, *head, word, now, out);
            return Some(rest.len());
        }
        let word = Word::from_bytes(*head)?;
        let is_allowed = self.settings.words.allows(word);
        // Only `stmk` has an argument: the new trace mask.
        let argument = rest[4..].first_chunk::<8>().map(|bytes| i64::from_be_bytes(*bytes));
        // Telnet's interrupt sequence and `stmk` without a mask get no reply. The caller then reads the four bytes as a
        // frame length, which is invalid.
        if is_allowed && (word == Word::TelnetClose || word == Word::Stmk && argument.is_none()) {
            return None;
        }
        self.counters.stats.received += 1;
        let c = self.clients.conns.get_mut(conn)?;
        c.stats.received += 1;
        c.last_active = now.mono;
        if is_allowed && word != Word::Ruok {
            c.phase = Phase::Asking(word);
            let kind = word.survey(argument.unwrap_or(0), c.tls.on_secure_port());
            self.ask_for_survey(conn, kind, now, out);
        } else {
            let text = if is_allowed { "imok".to_owned() } else { admin::not_whitelisted(word) };
            c.output.extend_from_slice(text.as_bytes());
            self.counters.stats.sent += 1;
            schedule_send(c, out);
            self.clients.close(conn, out);
        }
        Some(rest.len())
    }
}
