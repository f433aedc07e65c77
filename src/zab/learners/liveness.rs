//! Tracks whether each learner is in sync, and how long it may keep serving clients after it falls silent or its link
//! ends. The leader needs the latter before it expires a session.
//!
//! A learner regularly reports its clients' touches, and the leader relays them to the voters.

use std::collections::BTreeMap;

use ringkeeper_wire::base::{Instant, LinkId, ServerId, Zxid, limits};
use ringkeeper_wire::codec::lease::RequestTerms;
use ringkeeper_wire::marks::mark;

use super::link::effects_of;
use super::{LearnerLink, Learners, LinkStage, MasterEffect};
use crate::detector::timers::IN_STEP_MS;
use crate::sessions::{Ability, SendQueue, TouchRecord};

/// A learner whose last report is older counts as silent. Reports come several times as often.
const REPORT_AGE_MS_MAX: u64 = 200;

/// How many ended links are remembered. Beyond it the oldest is forgotten.
const ENDED_LINKS_MAX: usize = 256;

/// What a learner has reported about its clients.
#[derive(Debug, Default)]
pub(crate) struct Reports {
    /// The learner has reported all activity of its clients up to this time.
    reported_until: Instant,
    /// The fields of its last lease request. `None` if it has never sent one.
    pub(super) terms: Option<RequestTerms>,
    has_ponged_without_lease: bool,
}

impl Reports {
    /// The learner's ability. A learner with lease support asks for a lease before it answers its first ping. So an
    /// answer without such a request shows that the learner has no lease support.
    pub(crate) fn ability(&self) -> Ability {
        let without_terms = if self.has_ponged_without_lease { Ability::PlainZab } else { Ability::Unknown };
        if self.terms.is_some() { Ability::Full } else { without_terms }
    }

    /// The learner's `ringkeeper.leaderPriority`, or 0 if it reaches fewer `voters` than this leader does.
    pub(crate) fn priority(&self, voters: usize) -> u8 {
        let reaches_enough_voters =
            |terms: &RequestTerms| usize::from(terms.reached_voters) >= voters || !mark("a priority needs reach");
        self.terms.filter(|terms| terms.priority > 0).filter(reaches_enough_voters).map_or(0, |terms| terms.priority)
    }

    /// Whether the learner itself waits for the commit of a session's reconnection, so that the leader can answer at
    /// once.
    pub(crate) fn awaits_moves(&self) -> bool {
        self.terms.is_some_and(|terms| terms.awaits_moves)
    }

    /// `None` until the learner asks for a lease.
    pub(crate) fn keeps_tls_ports(&self) -> Option<bool> {
        self.terms.map(|terms| terms.keeps_tls_ports)
    }

    pub(crate) fn commits_early(&self) -> bool {
        self.terms.is_some_and(|terms| terms.commits_early)
    }

    /// Whether the learner, or an observer that it feeds, has no lease support. Such a member keeps serving clients for
    /// syncLimit after it loses contact.
    fn is_mixed(&self) -> bool {
        self.ability() == Ability::PlainZab || self.terms.is_some_and(|terms| terms.is_mixed)
    }
}

impl LearnerLink {
    fn shown(&self) -> Ability {
        match self.reports.ability() {
            Ability::Unknown if self.sent_identity => Ability::Ringkeeper,
            ability => ability,
        }
    }
}

/// A link that has ended. The learner may not know that yet, and may still be serving clients.
#[derive(Debug)]
pub(super) struct EndedLink {
    link: LinkId,
    server: ServerId,
    /// The learner itself has no lease support. Implies `is_mixed`.
    is_plain_zab: bool,
    /// The learner, or one of its observers, has no lease support.
    is_mixed: bool,
    /// When the link ended.
    since: Instant,
    /// The result of `Learners::serves_until` when the link ended. Never moves later.
    serves_until: Instant,
}

impl Learners {
    /// The one definition of "in sync": synchronized, not silent, and with no ACK overdue.
    pub(crate) fn is_in_sync(&self, link: &LearnerLink) -> bool {
        let is_recent = |at: Instant| self.now().millis_since(at) <= IN_STEP_MS;
        link.stage == LinkStage::Live
            && is_recent(link.last_seen)
            && link.awaited_ack.is_none_or(|(_, since)| is_recent(since))
    }

    /// What each synchronized voter has acknowledged.
    pub fn acknowledged(&self) -> impl Iterator<Item = (ServerId, Zxid)> {
        self.links.values().filter(|it| it.role.votes() && it.stage == LinkStage::Live).map(|it| (it.server, it.acked))
    }

    /// Starts tracking a newly synchronized learner. A learner without leases closes all its clients before it
    /// reconnects, so its earlier links can no longer be serving. Unlisted learners are excluded, because their ids
    /// need not be unique.
    pub(super) fn begin_reports(&mut self, link: LinkId) {
        let Some(learner) = self.links.get_mut(&link) else { return };
        learner.reports.reported_until = self.clock.now();
        for ended in self
            .ended
            .iter_mut()
            .filter(|ended| ended.is_plain_zab && ended.server == learner.server && !learner.role.is_unlisted())
        {
            ended.serves_until = ended.serves_until.min(self.clock.now());
        }
    }

    /// Handles the answer to a ping. For a learner without leases, this answer is its report.
    pub(super) fn on_pong(&mut self, link: LinkId, zxid: Zxid) {
        let Some(learner) = self.links.get_mut(&link).filter(|learner| learner.stage == LinkStage::Live) else {
            return;
        };
        learner.is_catching_up = false;
        // A real answer echoes the zxid of this server's ping. A PING with `Zxid::NONE` only carries touches.
        if learner.reports.terms.is_none() && zxid != Zxid::NONE {
            (learner.reports.reported_until, learner.reports.has_ponged_without_lease) = (self.clock.now(), true);
        }
    }

    pub(crate) fn on_lease_request(&mut self, link: LinkId, terms: RequestTerms) {
        let Some(LearnerLink { reports, .. }) = self.links.get_mut(&link) else { return };
        reports.reported_until = reports.reported_until.max(self.clock.now().minus_ms(terms.age_ms));
        reports.terms = Some(terms);
    }

    /// Called before a lease is sent ahead of the data in the link's queue. All commits up to `queued_zxid` have been
    /// put into that queue. Returns:
    ///
    /// - The last commit that has left the queue, and so arrives before the lease.
    /// - The queue's delay in milliseconds if it exceeds syncLimit, otherwise 0. The lease is backdated by at least
    ///   this much, so that a learner that is far behind stops serving.
    pub(crate) fn prepare_lease_bypass(&mut self, link: LinkId, queued_zxid: Zxid) -> (Zxid, u64) {
        let Some(learner) = self.links.get_mut(&link) else { return (queued_zxid, 0) };
        learner.traffic.sent += 1;
        let queue = learner.send_queue.get_or_insert_with(|| SendQueue::new(self.limits.backlog_bytes_max));
        let is_stale =
            |ms: &u64| *ms > self.limits.timing.sync_ms && mark("a learner that is far behind gets no lease");
        (queue.sent_through(queued_zxid), Some(queue.lag_ms(self.clock.now())).filter(is_stale).unwrap_or(0))
    }

    /// Whether the next lease on `link` may list `count` expiring sessions. Such lists get only a limited share of the
    /// link (rule L8).
    pub(crate) fn may_list_expiries<E: From<MasterEffect>>(
        &mut self,
        link: LinkId,
        count: usize,
        out: &mut Vec<E>,
    ) -> bool {
        let queue = self.links.get_mut(&link).and_then(|learner| learner.send_queue.as_mut());
        queue.is_none_or(|queue| queue.admits_names(count, effects_of(link, out)))
    }

    /// Sends the relays that are due, and returns whether there were any. If relays are delaying a voter's pings, that
    /// voter instead gets a notice that its relays are paused.
    pub fn relay_touches(&mut self, record: &mut TouchRecord, now: Instant, out: &mut Vec<MasterEffect>) -> bool {
        self.iter()
            .filter(|(_, link)| link.role.votes() && link.takes_relays)
            .for_each(|(link, _)| record.relay_to(link));
        let relays = record.take_relays(|link| self.has(link), now);
        for (link, relay) in &relays {
            let mut packets = relay.to_packets();
            if let Some(LearnerLink { server, ping_timer, last_seen, .. }) = self.links.get_mut(link)
                && !ping_timer.may_send_relay(packets.len(), now)
                // A voter whose process is paused also answers late. Blame the link only if the voter is still sending.
                && self.clock.now().millis_since(*last_seen) <= REPORT_AGE_MS_MAX
                && mark("relays have a share of the link")
            {
                tracing::info!(%server, "a voter answers pings late: pausing session activity updates to it");
                packets = record.pause_relays(*link, now).to_packets();
            }
            out.push(MasterEffect::Send { link: *link, bytes: packets.into() });
        }
        !relays.is_empty()
    }

    /// Remembers an ended link, if its learner was serving clients.
    pub(super) fn record_ended_link(&mut self, link: LinkId, learner: &LearnerLink) {
        if learner.stage != LinkStage::Live {
            return;
        }
        let (now, is_mixed) = (self.now(), learner.reports.is_mixed());
        if self.ended.len() == ENDED_LINKS_MAX {
            self.ended.remove(0);
        }
        self.ended.push(EndedLink {
            link,
            server: learner.server,
            is_plain_zab: learner.reports.ability() == Ability::PlainZab,
            is_mixed,
            since: now,
            serves_until: self.serves_until(&learner.reports),
        });
    }

    /// The time from which to count the session timeouts of a learner's clients, if contact with the learner ends now.
    /// The delay allows for answers that the learner may still give without reporting them (rule E1).
    fn serves_until(&self, reports: &Reports) -> Instant {
        let timing = self.limits.timing;
        match reports.is_mixed() {
            // The extra 1/32 allows for clock drift.
            true => self.now().plus_ms(timing.sync_ms + timing.sync_ms / 32),
            // A lease normally lasts a third of the session timeout (rule L2), and a client trusts an answer for two
            // thirds. Together they fit into the timeout, and need no delay. But a short timeout's lease is extended up
            // to `LEASE_FLOOR_MS`, so add that.
            false => reports.reported_until.plus_ms(limits::LEASE_FLOOR_MS + REPORT_AGE_MS_MAX),
        }
    }

    fn live(&self) -> impl Iterator<Item = (LinkId, &LearnerLink)> {
        self.iter().filter(|(_, link)| link.stage == LinkStage::Live)
    }

    fn lingering(&self) -> impl Iterator<Item = &EndedLink> {
        self.ended.iter().filter(|ended| self.now() < ended.serves_until.max(ended.since.plus_ms(REPORT_AGE_MS_MAX)))
    }

    /// Maps each open or ended link to its learner. Ended links are included, because a learner may keep its clients
    /// connected into the next epoch.
    pub fn server_by_link(&self) -> BTreeMap<LinkId, ServerId> {
        let ended = self.ended.iter().filter(|_| mark("an ended link is still a location"));
        ended.map(|ended| (ended.link, ended.server)).chain(self.servers()).collect()
    }

    /// The links that have just ended, or whose learners may still be serving.
    pub fn lingering_links(&self) -> Vec<(LinkId, ServerId)> {
        self.lingering().map(|ended| (ended.link, ended.server)).collect()
    }

    /// The milliseconds since the last of the selected learners stopped serving, according to `serves_until`. Only
    /// silent learners and ended links count. `None` if there are none, and 0 if that time is still to come.
    pub fn stopped_ms(&self, is_selected: impl Fn(LinkId, ServerId) -> bool) -> Option<u64> {
        let silent = self
            .live()
            .filter(|(id, link)| is_selected(*id, link.server) && self.report_age_ms_of(link) > REPORT_AGE_MS_MAX);
        let ended =
            self.ended.iter().filter(|ended| is_selected(ended.link, ended.server)).map(|ended| ended.serves_until);
        let until = silent.map(|(_, link)| self.serves_until(&link.reports)).chain(ended).max()?;
        Some(self.now().millis_since(until))
    }

    fn report_age_ms_of(&self, link: &LearnerLink) -> u64 {
        self.now().millis_since(link.reports.reported_until)
    }

    /// The age of the oldest report among the learners that are not silent.
    pub fn report_age_ms(&self) -> u64 {
        self.live()
            .map(|(_, link)| self.report_age_ms_of(link))
            .filter(|age_ms| *age_ms <= REPORT_AGE_MS_MAX)
            .max()
            .unwrap_or(0)
    }

    /// The age of the oldest report among all learners.
    pub fn oldest_report_ms(&self) -> u64 {
        self.live().map(|(_, link)| self.report_age_ms_of(link)).max().unwrap_or(0)
    }

    /// Whether a member without lease support may be serving clients through one of these links.
    pub fn are_mixed(&self) -> bool {
        self.live().any(|(_, link)| link.reports.is_mixed()) || self.lingering().any(|ended| ended.is_mixed)
    }

    /// Whether a member without lease support has served clients through any of these links, also an ended one.
    pub fn were_mixed(&self) -> bool {
        self.are_mixed() || self.ended.iter().any(|ended| ended.is_mixed)
    }

    /// A learner that has not announced that it, and its observers, keep the TLS ports of a list of servers.
    pub fn dropping_tls_ports(&self) -> Option<ServerId> {
        let drops = |(link, _): &(LinkId, ServerId)| self.links[link].reports.keeps_tls_ports() != Some(true);
        self.servers().find(drops).map(|(_, server)| server)
    }

    pub(crate) fn has_no_voter_link(&self) -> bool {
        !self.links.values().any(|link| link.role.votes())
    }

    /// Whether this learner kept its clients connected while it reconnected.
    pub fn holds_clients(&self, link: LinkId) -> bool {
        self.links.get(&link).is_some_and(|link| link.held_requests_zxid.is_some())
    }

    /// What this link has shown of its learner. [`Peers`](crate::sessions::Peers) weighs it against other evidence.
    pub fn shown_on(&self, link: LinkId) -> Ability {
        self.links.get(&link).map_or(Ability::Unknown, LearnerLink::shown)
    }

    /// Like [`Learners::shown_on`], for the link of `server`.
    pub fn shown_by(&self, server: ServerId) -> Ability {
        self.links.values().find(|link| link.server == server).map_or(Ability::Unknown, LearnerLink::shown)
    }

    /// Whether this learner, or an observer that it feeds, is known to have no lease support.
    pub fn is_mixed(&self, link: LinkId) -> bool {
        self.links.get(&link).is_some_and(|link| link.reports.is_mixed())
    }

    /// Whether `server` is a synchronized learner.
    pub fn has_live(&self, server: ServerId) -> bool {
        self.links.values().any(|link| link.server == server && link.stage == LinkStage::Live)
    }
}
