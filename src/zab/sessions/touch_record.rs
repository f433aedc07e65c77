//! Records each session's last touch on a quorum, so that the times survive the leader. A new leader then need not
//! restart all timeouts, and elections cannot keep a dead client's session alive (`sessions.md`, rules E3 to E6).
//!
//! A new leader with complete records from a quorum continues from their times. Otherwise it restarts all timeouts.
//!
//! Two messages keep the records up to date:
//!
//! - A learner sends its summary once, after it joins a leader.
//! - The first relay to a voter has the leader's whole record, and later relays have the new touches. Relays precede
//!   pings, so a voter that answers a ping has all earlier relays.
//!
//! Messages carry ages instead of times, because the members' clocks differ.
//!
//! Times here are signed milliseconds of the driver's clock, because a touch may be older than this process.

use std::collections::BTreeMap;

use ringkeeper_state::session::SessionTable;
use ringkeeper_wire::base::{Instant, LinkId, ServerId, SessionId, limits};
use ringkeeper_wire::codec::touches::{ListEnd, Touches};
use ringkeeper_wire::marks::mark;

use super::{KnownTo, earliest_expiry};

/// Touches closer together than this are recorded once. Also the interval of empty relays and of expiry checks.
const RESOLUTION_MS: i64 = 250;

/// A quorum outage longer than this does not count towards session timeouts.
const COUNTED_OUTAGE_MS_MAX: i64 = 500;

/// How long a new leader waits for complete records from a quorum before it restarts all timeouts.
const SUMMARY_WAIT_MS: i64 = 2_000;

/// How long relays to a voter pause after they have overloaded its link. The pause grows fourfold each time that
/// happens again within [`REPEAT_WINDOW_MS`].
const PAUSE_MS_MIN: i64 = 5_000;
const PAUSE_MS_MAX: i64 = 600_000;
const REPEAT_WINDOW_MS: i64 = 60_000;

/// After a pause, the record is resent in pieces of this many sessions, at most one piece every `PIECE_INTERVAL_MS`.
const SESSIONS_PER_PIECE: usize = 128;
const PIECE_INTERVAL_MS: i64 = 40;

const FIRST_SESSION: SessionId = SessionId(i64::MIN);

/// A pause of the relays to one voter, and the progress of resending the record afterwards.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
struct RelayPause {
    /// Between `PAUSE_MS_MIN` and `PAUSE_MS_MAX`.
    length_ms: i64,
    /// No relay is sent before this time.
    resumes_at: i64,
    /// The voter has the touches of all sessions below this one.
    next_session: SessionId,
    /// The earliest time for the next piece of the record. Never before `resumes_at`.
    next_piece_at: i64,
    /// The voter has got the whole record again.
    is_record_resent: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
struct Touch {
    /// The last recorded activity, which can be up to `RESOLUTION_MS` before the real one. Never decreases.
    at: i64,
    /// The longest timeout that any connection of the session has had.
    timeout_ms: i32,
}

/// How complete a member's record is.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
struct Coverage {
    /// When the record last had all touches known to a leader with a quorum. Cleared on joining a leader.
    complete_at: Option<i64>,
    /// When each other member was last connected to this member. That bounds how long it can have served clients. The
    /// entry with this member's own id stands for all unknown contacts, such as those before this process started.
    contacts: BTreeMap<ServerId, i64>,
}

/// The state of one term as leader.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
struct Term {
    /// When this server began to lead.
    began_at: i64,
    /// How long there was no quorum before `began_at`.
    outage_ms: i64,
    /// The coverage that each member has reported in its summary. Always includes this server.
    summaries: BTreeMap<ServerId, Coverage>,
    /// The links that get relays, and whether each has got the whole record.
    voters: BTreeMap<LinkId, bool>,
    /// The current or recent pause of each link. Every key is also in `voters`.
    paused: BTreeMap<LinkId, RelayPause>,
    /// The sessions touched since the last relay. May contain duplicates.
    unsent: Vec<SessionId>,
    /// When the last regular relay was sent.
    relayed_at: i64,
    /// The sessions that have been silent since before this term, as of the last check. Only these can expire through
    /// this record. Empty unless a quorum had complete records.
    inherited: Vec<SessionId>,
    /// The time up to which `inherited` has been checked for expiry. Only increases.
    checked_at: i64,
}

type Voters<'a> = &'a dyn Fn(ServerId) -> bool;

/// What a leader knows at a tick.
pub struct Ensemble<'a> {
    /// The last time at which a quorum followed.
    pub quorum_confirmed_at: Instant,
    /// Whether the voters that satisfy a predicate form a quorum.
    pub is_quorum: &'a dyn Fn(Voters<'_>) -> bool,
    /// No learner is known to lack leases.
    pub all_share_touches: bool,
    /// Every member that may be serving clients, also an absent one, is known to have leases.
    pub are_all_leased: bool,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct TouchRecord {
    me: ServerId,
    /// The last known touch of each session. Ended sessions stay until [`TouchRecord::sweep`].
    touches: BTreeMap<SessionId, Touch>,
    /// How complete `touches` is.
    coverage: Coverage,
    /// `complete_at` from before the current leader, for the summary.
    was_complete_at: Option<i64>,
    /// Set only while this server leads.
    term: Option<Term>,
}

fn ms(at: Instant) -> i64 {
    at.millis() as i64
}

fn age_ms_of(at: i64, now: Instant) -> i32 {
    (ms(now) - at).clamp(0, i32::MAX.into()) as i32
}

fn time_from_age(age_ms: i32, now: Instant) -> i64 {
    ms(now) - i64::from(age_ms.max(0))
}

// On every member.
impl TouchRecord {
    pub fn new(me: ServerId, now: Instant) -> TouchRecord {
        let coverage = Coverage { complete_at: None, contacts: BTreeMap::from([(me, ms(now))]) };
        TouchRecord { me, touches: BTreeMap::new(), coverage, was_complete_at: None, term: None }
    }

    pub fn touch(&mut self, session: SessionId, timeout_ms: i32, at: Instant) {
        self.merge(session, Touch { at: ms(at), timeout_ms }, RESOLUTION_MS);
    }

    /// Records a touch if it is over `resolution_ms` newer than the known touch, or has a longer timeout. A leader then
    /// relays it.
    fn merge(&mut self, session: SessionId, new: Touch, resolution_ms: i64) {
        let known = self.touches.entry(session).or_insert(Touch { at: i64::MIN, timeout_ms: 0 });
        if new.at > known.at + resolution_ms || new.timeout_ms > known.timeout_ms {
            *known = Touch { at: known.at.max(new.at), timeout_ms: known.timeout_ms.max(new.timeout_ms) };
            self.term.iter_mut().for_each(|term| term.unsent.push(session));
        }
    }

    fn merge_all(&mut self, list: &Touches, now: Instant) {
        for &(session, age_ms, timeout_ms) in &list.sessions {
            self.merge(session, Touch { at: time_from_age(age_ms, now), timeout_ms }, 0);
        }
    }

    pub fn longest_timeout_ms(&self, session: SessionId) -> Option<i32> {
        self.touches.get(&session).map(|touch| touch.timeout_ms)
    }

    pub fn may_be_touched_since(&self, session: SessionId, since: Instant) -> bool {
        self.touches.get(&session).is_some_and(|touch| touch.at + RESOLUTION_MS >= ms(since))
    }

    /// Records that `server` is connected now. It may therefore have a fresh lease, and be serving clients.
    pub fn note_contact(&mut self, server: ServerId, now: Instant) {
        self.coverage.contacts.insert(server, ms(now));
    }

    /// Marks the record incomplete: this member is joining a leader's quorum, and lacks that leader's touches.
    pub fn on_joining(&mut self) {
        self.was_complete_at = self.coverage.complete_at.take();
    }

    /// Removes the sessions that are not in `table`, once the record is about a quarter larger than the table.
    ///
    /// A new session's touch can arrive before the transaction that creates it. So touches from the last 2 s stay, and
    /// a voter must call this only while it is up to date.
    pub fn sweep(&mut self, table: &SessionTable, now: Instant) {
        if self.touches.len() > table.len() * 5 / 4 + 64 {
            self.touches.retain(|session, touch| table.contains(*session) || touch.at + SUMMARY_WAIT_MS > ms(now));
        }
    }

    /// Builds a message with the ages of these sessions' touches. `end` marks the last part of a list, and says when
    /// the sender's record was complete.
    fn build_message<'a>(&self, sessions: impl Iterator<Item = &'a SessionId>, end: ListEnd, now: Instant) -> Touches {
        let entry =
            |session: &SessionId| self.touches.get(session).map(|it| (*session, age_ms_of(it.at, now), it.timeout_ms));
        Touches { sessions: sessions.filter_map(entry).collect(), end: Some(end) }
    }

    pub fn summary(&self, now: Instant) -> Touches {
        let contacts = self.coverage.contacts.iter().map(|(server, at)| (*server, age_ms_of(*at, now))).collect();
        let complete_age_ms = self.was_complete_at.map(|at| age_ms_of(at, now));
        self.build_message(self.touches.keys(), ListEnd { complete_age_ms, contacts }, now)
    }

    /// Merges a relay from the leader. A relay that was delayed in the network looks newer than it is. So the record
    /// counts as complete only up to `quorum_confirmed_at`, when the leader is last known to have had a quorum.
    pub fn on_relay(&mut self, relay: &Touches, quorum_confirmed_at: Instant, now: Instant) {
        self.merge_all(relay, now);
        if let Some(end) = &relay.end {
            self.coverage.complete_at =
                end.complete_age_ms.map(|age_ms| time_from_age(age_ms, now).min(ms(quorum_confirmed_at)));
        }
    }
}

// On the leader.
impl TouchRecord {
    pub fn begin_term(&mut self, now: Instant) {
        assert!(self.term.is_none(), "a term begins before the last one has ended");
        let summaries = BTreeMap::from([(self.me, self.coverage.clone())]);
        self.term = Some(Term { began_at: ms(now), summaries, ..Term::default() });
        self.on_joining();
    }

    pub fn end_term(&mut self) {
        self.term = None;
    }

    /// Merges a part of a learner's summary.
    pub fn on_summary(&mut self, from: ServerId, summary: &Touches, now: Instant) {
        self.merge_all(summary, now);
        let (Some(term), Some(end)) = (&mut self.term, &summary.end) else { return };
        let contacts = end.contacts.iter().map(|(server, age_ms)| (*server, time_from_age(*age_ms, now))).collect();
        let complete_at = end.complete_age_ms.map(|age_ms| time_from_age(age_ms, now));
        term.summaries.insert(from, Coverage { complete_at, contacts });
    }

    /// This link gets relays until it closes. They do not end with its vote, because its record would still look
    /// complete if it got the vote back.
    pub fn relay_to(&mut self, link: LinkId) {
        self.term.iter_mut().for_each(|term| _ = term.voters.entry(link).or_default());
    }

    /// Call at each tick of the leader. Makes the record complete as soon as possible, and then keeps it complete.
    pub fn advance(&mut self, ensemble: &Ensemble<'_>, table: &SessionTable, now: Instant) {
        let Some(term) = &mut self.term else { return };
        let quorum_confirmed_at = ms(ensemble.quorum_confirmed_at);
        let complete_at = |id| term.summaries.get(&id).and_then(|it| it.complete_at);
        if !ensemble.all_share_touches {
            // Some learner does not share its touches, so no record can be complete.
            term.summaries.values_mut().for_each(|it| it.complete_at = None);
            (self.coverage.complete_at, term.inherited) = (None, Vec::new());
        } else if let Some(last_complete_at) = self.coverage.complete_at {
            // The record is complete, and stays so up to the quorum's latest confirmation.
            self.mark_complete_skipping_outage(last_complete_at, quorum_confirmed_at.max(last_complete_at));
        } else if ms(now) <= term.began_at + SUMMARY_WAIT_MS
            && (ensemble.is_quorum)(&|id| complete_at(id).is_some())
            && mark("silence carries across epochs")
        {
            // A quorum had complete records, so all sessions keep their times from earlier epochs.
            let began_at = term.began_at;
            let last_complete_at = term.summaries.values().filter_map(|it| it.complete_at).max().unwrap_or(began_at);
            term.outage_ms = began_at - last_complete_at;
            for (session, timeout_ms) in table.iter() {
                self.touches.entry(session).or_insert(Touch { at: began_at, timeout_ms });
                term.inherited.push(session);
            }
            self.mark_complete_skipping_outage(last_complete_at, began_at);
        } else if ensemble.are_all_leased
            && (ms(now) > term.began_at + SUMMARY_WAIT_MS
                || !(ensemble.is_quorum)(&|id| complete_at(id).is_some() || !term.summaries.contains_key(&id)))
            && mark("a record begins with a touch of every session")
        {
            // Rule E6: no quorum of complete records came in time, or too many are already known to be incomplete. So
            // restart every session's timeout, which makes the record complete. This needs leases on all members,
            // because a member without them could be serving clients unnoticed.
            for (session, original_timeout_ms) in table.iter() {
                self.touch(session, table.longest_timeout_ms(session).unwrap_or(0).max(original_timeout_ms), now);
            }
            self.coverage.complete_at = Some(quorum_confirmed_at);
        }
    }

    /// Marks the record complete at `to`. A long gap since `from` means that there was no quorum, so clients could not
    /// renew their sessions. That time must not count (rule E5). For example, a gap of 3 s moves each touch 3 s later,
    /// but not beyond `to`.
    fn mark_complete_skipping_outage(&mut self, from: i64, to: i64) {
        self.coverage.complete_at = Some(to);
        if to - from > COUNTED_OUTAGE_MS_MAX && mark("an outage is nobody's silence") {
            self.touches.values_mut().for_each(|it| it.at = it.at.max(to.min(it.at + to - from)));
            // The times have changed, so every voter needs the whole record again.
            self.term.iter_mut().flat_map(|term| term.voters.values_mut()).for_each(|has_all| *has_all = false);
            self.term
                .iter_mut()
                .flat_map(|term| term.paused.values_mut())
                .for_each(|pause| pause.next_session = FIRST_SESSION);
        }
    }

    /// The relays that are due, for the links that are still open.
    pub fn take_relays(&mut self, is_open: impl Fn(LinkId) -> bool, now: Instant) -> Vec<(LinkId, Touches)> {
        let Some(mut term) = self.term.take() else { return Vec::new() };
        debug_assert!(term.summaries.contains_key(&self.me));
        debug_assert!(term.paused.keys().all(|link| term.voters.contains_key(link)));
        let end =
            ListEnd { complete_age_ms: self.coverage.complete_at.map(|at| age_ms_of(at, now)), contacts: Vec::new() };
        let is_due = !term.unsent.is_empty() || ms(now) >= term.relayed_at + RESOLUTION_MS;
        let is_complete = end.complete_age_ms.is_some();
        term.voters.retain(|link, _| is_open(*link));
        term.unsent.sort_unstable();
        term.unsent.dedup();
        // A voter gets the whole record once that is complete, and then only new touches. If the record becomes
        // incomplete, one last relay reports that.
        let relay = |(link, has_all): (&LinkId, &mut bool)| match (std::mem::replace(has_all, is_complete), is_complete)
        {
            (false, true) => Some((*link, self.build_message(self.touches.keys(), end.clone(), now))),
            (true, _) if is_due || !is_complete => {
                Some((*link, self.build_message(term.unsent.iter(), end.clone(), now)))
            }
            _ => None,
        };
        let mut relays: Vec<_> = term
            .voters
            .iter_mut()
            .filter(|(link, _)| term.paused.get(link).is_none_or(|it| it.is_record_resent))
            .filter_map(relay)
            .collect();
        // Resend the record on links whose pause has ended. Keep a finished pause for `REPEAT_WINDOW_MS`, to detect a
        // repeat.
        term.paused.retain(|link, pause| {
            let Some(has_all) = term.voters.get_mut(link) else { return false };
            if pause.is_record_resent {
                return ms(now) < pause.next_piece_at + REPEAT_WINDOW_MS;
            }
            if !is_complete {
                pause.next_session = FIRST_SESSION;
            } else if is_due && ms(now) >= pause.resumes_at {
                let relay = self.next_relay_after_pause(pause, &term.unsent, end.clone(), now);
                pause.is_record_resent = relay.end.is_some();
                *has_all = pause.is_record_resent;
                relays.push((*link, relay));
            }
            true
        });
        if is_due {
            (term.relayed_at, term.unsent) = (ms(now), Vec::new());
        }
        self.term = Some(term);
        relays
    }

    /// The new touches, and the next piece of the record. Only the last piece has the list's end.
    fn next_relay_after_pause(
        &self,
        pause: &mut RelayPause,
        unsent: &[SessionId],
        end: ListEnd,
        now: Instant,
    ) -> Touches {
        if ms(now) < pause.next_piece_at {
            return Touches { end: None, ..self.build_message(unsent.iter(), end, now) };
        }
        pause.next_piece_at = ms(now) + PIECE_INTERVAL_MS;
        let mut rest = self.touches.range(pause.next_session..).map(|(session, _)| session);
        let mut relay = self.build_message(unsent.iter().chain(rest.by_ref().take(SESSIONS_PER_PIECE)), end, now);
        if let Some(next_session) = rest.next() {
            pause.next_session = *next_session;
            relay.end = None;
        }
        relay
    }

    /// Pauses the relays on `link`, because they overload it (rule L8). Returns a notice for the voter, which marks its
    /// record as incomplete.
    pub(crate) fn pause_relays(&mut self, link: LinkId, now: Instant) -> Touches {
        if let Some(term) = &mut self.term {
            term.voters.insert(link, false);
            let length_ms = term.paused.get(&link).map_or(PAUSE_MS_MIN, |last| PAUSE_MS_MAX.min(4 * last.length_ms));
            let resumes_at = ms(now) + length_ms;
            let pause = RelayPause {
                length_ms,
                resumes_at,
                next_session: FIRST_SESSION,
                next_piece_at: resumes_at,
                is_record_resent: false,
            };
            term.paused.insert(link, pause);
        }
        Touches { sessions: Vec::new(), end: Some(ListEnd::default()) }
    }

    /// Removes and returns the `inherited` sessions whose timeout has passed. The connected members have reported all
    /// touches before `through`. `stopped` is the last time at which a silent member may have served a client.
    pub fn take_expired(&mut self, through: Instant, stopped: Option<Instant>) -> Vec<SessionId> {
        let (Some(term), Some(complete_at)) = (&mut self.term, self.coverage.complete_at) else { return Vec::new() };
        let through = ms(through).min(complete_at);
        if term.inherited.is_empty() || through < term.checked_at + RESOLUTION_MS {
            return Vec::new();
        }
        term.checked_at = through;
        let summaries = &term.summaries;
        // Find the last time at which a client may have been served without our knowledge. Each summary says when its
        // sender last had contact with each member. Count the contacts with members that have sent no summary, and the
        // entry with the sender's own id, which stands for unknown contacts. A lease may have outlasted a contact by
        // `LEASE_FLOOR_MS`.
        let is_unreported = |reporter: &ServerId, contact: &ServerId| {
            reporter == contact || !summaries.contains_key(contact) && mark("an absent member may have served")
        };
        let contacts = summaries
            .iter()
            .flat_map(|(reporter, it)| it.contacts.iter().filter(|(contact, _)| is_unreported(reporter, contact)));
        let unreported_until = contacts.map(|(_, at)| at + limits::LEASE_FLOOR_MS as i64).max().max(stopped.map(ms));
        let mut expired = Vec::new();
        term.inherited.retain(|session| {
            // A session that was touched in this term is left to the leader's normal expiry.
            let Some(touch) = self.touches.get(session).filter(|touch| touch.at < term.began_at) else { return false };
            // A lease lasts a third of the timeout. A longer outage may have disconnected the client, so count its
            // timeout from the start of this term.
            let disconnected_until = (term.outage_ms > i64::from(touch.timeout_ms) / 3).then_some(term.began_at);
            // Allow for a later touch that was not recorded, and for an outage too short to be skipped.
            let touched = touch.at + RESOLUTION_MS + COUNTED_OUTAGE_MS_MAX;
            let is_alive = through
                < earliest_expiry(touched, KnownTo::Quorum, unreported_until.max(disconnected_until), touch.timeout_ms);
            expired.extend((!is_alive).then_some(*session));
            is_alive
        });
        expired
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn after_a_pause_a_record_comes_in_pieces_and_is_complete_only_with_every_touch() {
        let (link, at) = (LinkId(1), |ms| Instant(0).plus_ms(ms));
        let [mut leader, mut voter] = [1, 2].map(|id| TouchRecord::new(ServerId(id), at(0)));
        leader.begin_term(at(0));
        leader.on_summary(ServerId(2), &voter.summary(at(0)), at(0));
        leader.relay_to(link);
        leader.coverage.complete_at = Some(0);
        (-500..500).for_each(|session| leader.touch(SessionId(session), 4_000, at(0)));
        (0..2).for_each(|_| voter.on_relay(&leader.pause_relays(link, at(0)), at(0), at(0)));
        let mut relayed_at = Vec::new();
        for second in 1..40 {
            let now = at(second * 1000);
            leader.touch(SessionId(second as i64 - 500), 4_000, now);
            for (_, relay) in leader.take_relays(|_| true, now) {
                assert!(relay.sessions.len() <= SESSIONS_PER_PIECE + 1);
                voter.on_relay(&relay, now, now);
                relayed_at.push(second);
            }
            assert_eq!(voter.coverage.complete_at.is_some(), voter.touches == leader.touches, "after {second} s");
        }
        assert_eq!((relayed_at, &voter.touches), (Vec::from_iter(20..40), &leader.touches));
        leader.pause_relays(link, at(40_000));
        assert_eq!([119_000, 120_000].map(|ms| leader.take_relays(|_| true, at(ms)).len()), [0, 1]);
    }
}
