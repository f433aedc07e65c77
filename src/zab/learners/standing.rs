//! What can be said of each learner: whether it is in step, and whether it may be serving clients that this server does not hear of.

use ringkeeper_wire::base::{Instant, LinkId, ServerId, Zxid, limits};
use ringkeeper_wire::codec::lease::Terms;

use super::{Learners, Link, LinkStage, MasterEffect};

/// A learner that is silent for longer, or owes an acknowledgement, is not in step.
const STEP_MS: u64 = 1_000;

/// Reports come several times as often.
const REPORT_MS: u64 = 200;

/// How many ended links are remembered, the oldest not.
const GONE_MAX: usize = 256;

#[derive(Debug, Default)]
pub(crate) struct Reports {
    /// The learner has reported all signs of life that its clients had sent by then.
    through: Instant,
    /// What it has said with its last question for a lease.
    pub(super) terms: Option<Terms>,
    has_answered: bool,
}

impl Reports {
    /// Whether it knows no leases: a member of ours asks for one before it answers a ping.
    pub fn is_foreign(&self) -> bool {
        self.has_answered && self.terms.is_none()
    }

    /// Whether it, or an observer behind it, serves clients until syncLimit has passed without a word.
    fn is_mixed(&self) -> bool {
        self.is_foreign() || self.terms.is_some_and(|terms| terms.is_mixed)
    }
}

/// A link that has ended. The learner may not know.
#[derive(Debug)]
pub(super) struct Gone {
    link: LinkId,
    server: ServerId,
    is_foreign: bool,
    is_mixed: bool,
    since: Instant,
    serves_until: Instant,
}

impl Learners {
    /// The one meaning of "in step": synchronized, heard, and with all on its disk that was proposed a moment ago.
    pub(crate) fn is_in_step(&self, link: &Link) -> bool {
        let is_recent = |at: Instant| self.now().millis_since(at) <= STEP_MS;
        link.stage == LinkStage::Live && is_recent(link.heard) && link.owes.is_none_or(|(_, since)| is_recent(since))
    }

    /// What each synchronized voter has acknowledged.
    #[doc(hidden)]
    pub fn acknowledged(&self) -> impl Iterator<Item = (ServerId, Zxid)> {
        self.links.values().filter(|it| it.votes && it.stage == LinkStage::Live).map(|it| (it.server, it.acked))
    }

    /// A learner is synchronized. If it has had a link before, it has hung up on the clients of that.
    pub(super) fn begin_reports(&mut self, link: LinkId) {
        let Some(state) = self.links.get_mut(&link) else { return };
        state.reports.through = self.clock.now();
        for gone in
            self.gone.iter_mut().filter(|gone| gone.is_foreign && gone.server == state.server && !state.is_unlisted)
        {
            gone.serves_until = gone.serves_until.min(self.clock.now());
        }
    }

    pub(super) fn on_pong(&mut self, link: LinkId, zxid: Zxid) {
        let Some(state) = self.links.get_mut(&link).filter(|state| state.stage == LinkStage::Live) else { return };
        // A PING without a zxid answers nothing.
        if state.reports.terms.is_none() && zxid != Zxid::NONE {
            (state.reports.through, state.reports.has_answered) = (self.clock.now(), true);
        }
    }

    pub(crate) fn on_question(&mut self, link: LinkId, terms: Terms) {
        let Some(Link { reports, .. }) = self.links.get_mut(&link) else { return };
        reports.through = reports.through.max(self.clock.now().minus_ms(terms.age_ms));
        reports.terms = Some(terms);
    }

    /// Answers a question for a lease. An observer master passes on its leader's answer to a later one.
    #[doc(hidden)]
    pub fn grant<E: From<MasterEffect>>(&mut self, link: LinkId, terms: Terms, out: &mut Vec<E>) {
        self.send(link, &terms.answer(), out);
    }

    pub(super) fn note_gone(&mut self, link: LinkId, state: &Link) {
        if state.stage != LinkStage::Live {
            return;
        }
        let (now, is_mixed) = (self.now(), state.reports.is_mixed());
        if self.gone.len() == GONE_MAX {
            self.gone.remove(0);
        }
        self.gone.push(Gone {
            link,
            server: state.server,
            is_foreign: state.reports.is_foreign(),
            is_mixed,
            since: now,
            serves_until: self.serves_until(&state.reports),
        });
    }

    /// Until when a learner may answer its clients if it is sent nothing more, as far as a session's own timeout does not cover it.
    fn serves_until(&self, reports: &Reports) -> Instant {
        let timing = self.limits.timing;
        match reports.is_mixed() {
            true => self.now().plus_ms(timing.sync_ms + timing.sync_ms / 32),
            false => reports.through.plus_ms(limits::LEASE_FLOOR_MS + REPORT_MS),
        }
    }

    fn live(&self) -> impl Iterator<Item = (LinkId, &Link)> {
        self.iter().filter(|(_, link)| link.stage == LinkStage::Live)
    }

    fn lingering(&self) -> impl Iterator<Item = &Gone> {
        self.gone.iter().filter(|gone| self.now() < gone.serves_until.max(gone.since.plus_ms(REPORT_MS)))
    }

    /// The links that have just ended, or whose learners may still be serving.
    #[doc(hidden)]
    pub fn lingering_links(&self) -> Vec<(LinkId, ServerId)> {
        self.lingering().map(|gone| (gone.link, gone.server)).collect()
    }

    /// For how long such a learner cannot have answered a client without saying so; `None` if it reports all that it does.
    #[doc(hidden)]
    pub fn stopped_ms(&self, is_it: impl Fn(LinkId, ServerId) -> bool) -> Option<u64> {
        let silent = self.live().filter(|(id, link)| is_it(*id, link.server) && self.age_ms(link) > REPORT_MS);
        let gone = self.gone.iter().filter(|gone| is_it(gone.link, gone.server)).map(|gone| gone.serves_until);
        let until = silent.map(|(_, link)| self.serves_until(&link.reports)).chain(gone).max()?;
        Some(self.now().millis_since(until))
    }

    fn age_ms(&self, link: &Link) -> u64 {
        self.now().millis_since(link.reports.through)
    }

    /// All learners that are not silent have reported what their clients had sent so long ago.
    #[doc(hidden)]
    pub fn report_age_ms(&self) -> u64 {
        self.live().map(|(_, link)| self.age_ms(link)).filter(|age_ms| *age_ms <= REPORT_MS).max().unwrap_or(0)
    }

    /// The same for all learners.
    #[doc(hidden)]
    pub fn oldest_report_ms(&self) -> u64 {
        self.live().map(|(_, link)| self.age_ms(link)).max().unwrap_or(0)
    }

    /// Whether a member that knows no leases may be serving clients on this server's word.
    #[doc(hidden)]
    pub fn are_mixed(&self) -> bool {
        self.live().any(|(_, link)| link.reports.is_mixed()) || self.lingering().any(|gone| gone.is_mixed)
    }

    /// Whether this server is synchronized.
    #[doc(hidden)]
    pub fn has_live(&self, server: ServerId) -> bool {
        self.links.values().any(|link| link.server == server && link.stage == LinkStage::Live)
    }
}
