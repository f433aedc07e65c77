//! Tracks the sessions' owners and deadlines. As in ZooKeeper, deadlines are rounded up into buckets that are one tick
//! wide (parity SE-10..SE-17).
//!
//! Times are in awake time (`clock.rs`). A parameter `read_through` is the time up to which all input from clients has
//! been read.
//!
//! A touch renews its session's deadline. Four methods record a touch:
//!
//! | method | occasion | sets the connection's timeout | can shorten the deadline |
//! |---|---|---|---|
//! | `hear` | activity on an existing connection of this server | no | no |
//! | `touch` | a new connection | yes | yes |
//! | `renew` | a new connection, while another member may still serve the old one | yes | no |
//! | `vouch` | a report from another member | no | no |

use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroU64;

use foldhash::fast::FixedState;
use hashbrown::HashMap;
use ringkeeper_wire::base::{Instant, LinkId, Origin, ServerId, SessionId};

/// The connection that a session's client is on.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Owner {
    /// On a connection of this server.
    Conn(Origin),
    /// A connection of another member, which follows this leader over that link.
    Learner(LinkId),
    /// A connection of that member, which currently has no link to this server, as during a handover.
    Member(ServerId),
}

impl Owner {
    /// The connection, if it is one of this server.
    pub fn conn(self) -> Option<Origin> {
        match self {
            Owner::Conn(origin) => Some(origin),
            Owner::Learner(_) | Owner::Member(_) => None,
        }
    }
}

/// A hash map, because every write looks up its session. For determinism, nothing may depend on its iteration order.
pub type SessionMap<V> = HashMap<SessionId, V, FixedState>;

/// The end of a bucket, in milliseconds of awake time.
type Deadline = NonZeroU64;

#[derive(Clone, Copy, Debug)]
struct TrackedSession {
    /// The timeout in the session's last createSession transaction, which snapshots keep (parity SE-17).
    timeout_ms: i32,
    /// The timeout that the latest connection negotiated, which determines the deadline.
    live_timeout_ms: i32,
    /// The timeout that another member last reported with a touch. Each new connection resets it to 0.
    reported_timeout_ms: i32,
    /// The key of the only bucket that holds this session. `None` once the session is closing.
    deadline: Option<Deadline>,
    /// The latest touch or handshake that this server has handled.
    last_seen: Instant,
    /// When another member has last reported a touch.
    reported_at: Instant,
    owner: Option<Owner>,
}

/// Every session of the server. ZK: SessionTrackerImpl with its ExpiryQueue.
#[derive(Debug)]
pub struct SessionTable {
    tick_ms: NonZeroU64,
    sessions: SessionMap<TrackedSession>,
    /// The sessions that are not closing, by deadline. No bucket is empty.
    buckets: BTreeMap<Deadline, BTreeSet<SessionId>>,
}

impl SessionTable {
    /// # Panics
    /// If `tick_ms` is 0.
    pub fn new(tick_ms: u64) -> SessionTable {
        let tick_ms = NonZeroU64::new(tick_ms).expect("a tick takes time");
        SessionTable { tick_ms, sessions: HashMap::default(), buckets: BTreeMap::new() }
    }

    /// The end of the bucket in which a session touched at `touched_at` expires.
    fn deadline(&self, touched_at: Instant, timeout_ms: i32) -> Deadline {
        let timeout_ms = u64::try_from(timeout_ms).unwrap_or(0);
        let last_ms = touched_at.millis().saturating_add(timeout_ms);
        self.tick_ms.saturating_add(last_ms - last_ms % self.tick_ms)
    }

    /// Opens a session with a full timeout from `now` (awake time). An existing session, closing or not, starts anew
    /// and keeps its owner.
    pub fn open(&mut self, id: SessionId, timeout_ms: i32, now: Instant) {
        let owner = self.close(id);
        let deadline = self.deadline(now, timeout_ms);
        self.buckets.entry(deadline).or_default().insert(id);
        self.sessions.insert(
            id,
            TrackedSession {
                timeout_ms,
                live_timeout_ms: timeout_ms,
                reported_timeout_ms: 0,
                deadline: Some(deadline),
                last_seen: now,
                reported_at: now,
                owner,
            },
        );
    }

    /// Forgets a session; returns its owner.
    pub fn close(&mut self, id: SessionId) -> Option<Owner> {
        let session = self.sessions.remove(&id)?;
        self.leave_bucket(id, session.deadline);
        session.owner
    }

    fn leave_bucket(&mut self, id: SessionId, deadline: Option<Deadline>) {
        let Some(deadline) = deadline else { return };
        if let Some(bucket) = self.buckets.get_mut(&deadline) {
            bucket.remove(&id);
            if bucket.is_empty() {
                self.buckets.remove(&deadline);
            }
        }
    }

    /// The stored timeout, in milliseconds.
    pub fn timeout_ms(&self, id: SessionId) -> Option<i32> {
        self.sessions.get(&id).map(|session| session.timeout_ms)
    }

    /// Changes the stored timeout, but not the deadline.
    pub fn store_timeout(&mut self, id: SessionId, timeout_ms: i32) {
        if let Some(session) = self.sessions.get_mut(&id) {
            session.timeout_ms = timeout_ms;
        }
    }

    /// The timeout that its latest connection negotiated, in milliseconds.
    pub fn live_timeout_ms(&self, id: SessionId) -> Option<i32> {
        self.sessions.get(&id).map(|session| session.live_timeout_ms)
    }

    /// The longer of [`SessionTable::live_timeout_ms`] and the timeout that another member has reported since.
    pub fn longest_timeout_ms(&self, id: SessionId) -> Option<i32> {
        self.sessions.get(&id).map(|session| session.live_timeout_ms.max(session.reported_timeout_ms))
    }

    pub fn contains(&self, id: SessionId) -> bool {
        self.sessions.contains_key(&id)
    }

    /// Whether its closeSession is under way: it can be neither used nor renewed (parity SE-13).
    pub fn is_closing(&self, id: SessionId) -> bool {
        self.sessions.get(&id).is_some_and(|session| session.deadline.is_none())
    }

    /// Whether it exists and is not closing.
    #[inline]
    pub fn is_open(&self, id: SessionId) -> bool {
        self.sessions.get(&id).is_some_and(|session| session.deadline.is_some())
    }

    /// Touches the session at `touched_at` (awake time), with the timeout of its last renewal. The deadline never moves
    /// earlier, because the report of a stalled shard may be older than another member's. `false` if there is no such
    /// session or it is closing.
    pub fn hear(&mut self, id: SessionId, touched_at: Instant) -> bool {
        let Some(session) = self.sessions.get_mut(&id).filter(|session| session.deadline.is_some()) else {
            return false;
        };
        session.last_seen = session.last_seen.max(touched_at);
        let timeout_ms = session.live_timeout_ms;
        self.extend_deadline(id, self.deadline(touched_at, timeout_ms));
        true
    }

    /// Touches the session at `touched_at` (awake time), for a connection with that timeout. `false` if there is no
    /// such session or it is closing. A touch that is older than the last one does not move the deadline.
    pub fn touch(&mut self, id: SessionId, touched_at: Instant, timeout_ms: i32) -> bool {
        let deadline = self.deadline(touched_at, timeout_ms);
        let Some(session) = self.sessions.get_mut(&id) else { return false };
        let Some(old) = session.deadline else { return false };
        (session.live_timeout_ms, session.reported_timeout_ms) = (timeout_ms, 0);
        if touched_at < session.last_seen {
            return true;
        }
        session.last_seen = touched_at;
        if old != deadline {
            session.deadline = Some(deadline);
            self.leave_bucket(id, Some(old));
            self.buckets.entry(deadline).or_default().insert(id);
        }
        true
    }

    /// As [`SessionTable::touch`], but the deadline never moves earlier. Another member may still be answering the
    /// client, and relies on the session lasting until the old deadline.
    pub fn renew(&mut self, id: SessionId, touched_at: Instant, timeout_ms: i32) -> bool {
        let old_deadline = self.sessions.get(&id).and_then(|session| session.deadline);
        let is_open = self.touch(id, touched_at, timeout_ms);
        old_deadline.into_iter().for_each(|deadline| self.extend_deadline(id, deadline));
        is_open
    }

    /// Records a touch that another member has reported, with its connection's timeout if that is known. The client may
    /// have left that connection since, so the deadline never moves earlier. In ZooKeeper, such a stale ping can expire
    /// the session early.
    pub fn vouch(&mut self, id: SessionId, touched_at: Instant, timeout_ms: Option<i32>) {
        let Some(session) = self.sessions.get_mut(&id) else { return };
        session.reported_at = session.reported_at.max(touched_at);
        session.reported_timeout_ms = timeout_ms.unwrap_or(session.reported_timeout_ms);
        let timeout_ms = timeout_ms.unwrap_or(session.live_timeout_ms.max(session.reported_timeout_ms));
        let (old, new) = (session.deadline, self.deadline(touched_at, timeout_ms));
        // Most touches leave the session in the same bucket.
        if old != Some(new) {
            self.extend_deadline(id, new);
        }
    }

    /// Moves the session's deadline to `deadline`, unless it is later already or the session is closing.
    fn extend_deadline(&mut self, id: SessionId, deadline: Deadline) {
        let Some(session) = self.sessions.get(&id) else { return };
        let Some(old) = session.deadline.filter(|old| *old < deadline) else { return };
        self.leave_bucket(id, Some(old));
        self.buckets.entry(deadline).or_default().insert(id);
        if let Some(session) = self.sessions.get_mut(&id) {
            session.deadline = Some(deadline);
        }
    }

    /// Sets the connection of the session's client; `None` releases the session.
    pub fn set_owner(&mut self, id: SessionId, owner: Option<Owner>) {
        if let Some(session) = self.sessions.get_mut(&id) {
            session.owner = owner;
        }
    }

    #[inline]
    pub fn owner(&self, id: SessionId) -> Option<Owner> {
        self.sessions.get(&id)?.owner
    }

    /// Updates the owners after all client connections and learner links have closed. Requests from those connections
    /// may still be queued, and must be refused.
    ///
    /// - A session that was on this server gets the owner `Member(me)` until its client reconnects. That matches
    ///   neither the closed connection nor another member, through which the client may have sent requests earlier.
    /// - A session that was on a learner's link loses its owner.
    /// - An existing `Owner::Member` stays.
    pub fn disown(&mut self, me: ServerId) {
        for session in self.sessions.values_mut() {
            session.owner = match session.owner {
                Some(Owner::Conn(_)) => Some(Owner::Member(me)),
                Some(Owner::Learner(_)) => None,
                other => other,
            };
        }
    }

    /// Forgets which other members own sessions, after the leader is lost.
    pub fn forget_remote_owners(&mut self) {
        for session in self.sessions.values_mut() {
            session.owner.take_if(|owner| owner.conn().is_none());
        }
    }

    /// Called when links to learners close while those learners keep their clients, as in a change of leader. Each
    /// session on such a link is then owned by the learner's server id. `member` maps a closing link to that id.
    pub fn unlink(&mut self, member: impl Fn(LinkId) -> Option<ServerId>) {
        for session in self.sessions.values_mut() {
            if let Some(Owner::Learner(link)) = session.owner
                && let Some(member) = member(link)
            {
                session.owner = Some(Owner::Member(member));
            }
        }
    }

    /// Gives every session its whole timeout from `now` (awake time), as a new leader does. No deadline moves earlier:
    /// the leader may have received touches before its epoch began.
    pub fn restart(&mut self, now: Instant) {
        let before: Vec<(SessionId, TrackedSession)> =
            self.sessions.iter().map(|(id, session)| (*id, *session)).collect();
        for (id, TrackedSession { timeout_ms, live_timeout_ms, reported_timeout_ms, deadline, owner, .. }) in before {
            self.open(id, timeout_ms, now);
            self.extend_deadline(id, deadline.unwrap_or(Deadline::MIN));
            let Some(session) = self.sessions.get_mut(&id) else { continue };
            session.reported_timeout_ms = reported_timeout_ms;
            if owner.is_some() {
                // The client has stayed connected through the election, so its connection's timeout still applies.
                session.live_timeout_ms = live_timeout_ms;
                self.extend_deadline(id, self.deadline(now, live_timeout_ms));
            }
        }
    }

    /// Makes a live session the next one to expire.
    pub fn expire_next(&mut self, id: SessionId) {
        if let Some(deadline) = self.sessions.get_mut(&id).and_then(|session| session.deadline.as_mut()) {
            let old = std::mem::replace(deadline, Deadline::MIN);
            self.leave_bucket(id, Some(old));
            self.buckets.entry(Deadline::MIN).or_default().insert(id);
        }
    }

    pub fn clear(&mut self) {
        self.sessions.clear();
        self.buckets.clear();
    }

    /// The session's last touch, here or at another member (awake time).
    pub fn last_touch(&self, id: SessionId) -> Option<Instant> {
        self.sessions.get(&id).map(|session| session.last_seen.max(session.reported_at))
    }

    /// Postpones the expiry of each session that is due by `read_through` and for which `should_postpone` returns true.
    /// The session moves to the bucket of `now`.
    pub fn postpone_each(
        &mut self,
        read_through: Instant,
        now: Instant,
        should_postpone: impl Fn(&SessionTable, SessionId) -> bool,
    ) {
        let due =
            self.buckets.iter().take_while(|(end, _)| end.get() <= read_through.millis()).flat_map(|(_, ids)| ids);
        for id in due.copied().filter(|id| should_postpone(self, *id)).collect::<Vec<_>>() {
            self.extend_deadline(id, self.deadline(now, 0));
        }
    }

    /// Takes the next session whose bucket ended by `read_through` (awake time), in order of their deadlines, and marks
    /// it closing. It stays in the table until [`SessionTable::close`].
    pub fn next_expired(&mut self, read_through: Instant) -> Option<SessionId> {
        let mut bucket = self.buckets.first_entry().filter(|bucket| bucket.key().get() <= read_through.millis())?;
        let id = bucket.get_mut().pop_first()?;
        if bucket.get().is_empty() {
            bucket.remove();
        }
        if let Some(session) = self.sessions.get_mut(&id) {
            session.deadline = None;
        }
        Some(id)
    }

    /// Calls [`SessionTable::next_expired`] until no session is due, and returns the sessions.
    pub fn expired(&mut self, read_through: Instant) -> Vec<SessionId> {
        std::iter::from_fn(|| self.next_expired(read_through)).collect()
    }

    /// Deadlines (milliseconds of awake time) with their sessions, in order: for the `dump` word.
    pub fn buckets(&self) -> impl Iterator<Item = (u64, &BTreeSet<SessionId>)> {
        self.buckets.iter().map(|(deadline, ids)| (deadline.get(), ids))
    }

    pub fn len(&self) -> usize {
        self.sessions.len()
    }

    pub fn is_empty(&self) -> bool {
        self.sessions.is_empty()
    }

    /// Sessions by id with their stored timeouts in milliseconds, closing ones included: what a snapshot keeps.
    pub fn iter(&self) -> impl Iterator<Item = (SessionId, i32)> {
        let mut all: Vec<_> = self.sessions.iter().map(|(id, session)| (*id, session.timeout_ms)).collect();
        all.sort_unstable();
        all.into_iter()
    }
}

#[cfg(test)]
mod tests {
    use ringkeeper_wire::base::{ConnId, ShardId};

    use super::*;

    const A: SessionId = SessionId(10);
    const B: SessionId = SessionId(20);

    fn ms(ms: u64) -> Instant {
        Instant(ms * 1000)
    }

    /// A client moved from a member with a short timeout to one with a long one; the first one's ping comes late.
    #[test]
    fn a_touch_by_another_member_never_shortens_a_session() {
        let mut table = SessionTable::new(100);
        table.open(A, 200, ms(0));
        assert!(table.touch(A, ms(10), 1000));
        table.vouch(A, ms(20), Some(200));
        table.vouch(A, ms(20), None);
        assert_eq!(table.live_timeout_ms(A), Some(1000));
        assert!(table.expired(ms(1000)).is_empty(), "its own connection gave it until 1100");
        table.vouch(A, ms(500), Some(2000));
        // A touch from a shard that was stalled since before that.
        assert!(table.hear(A, ms(400)));
        assert!(table.expired(ms(2500)).is_empty());
        assert_eq!(table.expired(ms(2600)), [A]);
        table.vouch(A, ms(2600), None);
        assert!(table.is_closing(A));
        // A report without a timeout uses the last reported timeout, until a new connection negotiates its own.
        table.open(B, 200, ms(0));
        table.vouch(B, ms(0), Some(500));
        table.vouch(B, ms(400), None);
        assert!(table.expired(ms(900)).is_empty());
        assert!(table.touch(B, ms(900), 200));
        table.vouch(B, ms(1000), None);
        assert_eq!(table.expired(ms(1300)), [B]);
    }

    /// Before the new leader's epoch starts, a learner reports a longer timeout than the session was created with.
    #[test]
    fn a_leader_that_begins_takes_nothing_from_a_session() {
        let mut table = SessionTable::new(100);
        table.open(A, 200, ms(0));
        table.open(B, 200, ms(0));
        table.vouch(A, ms(50), Some(700));
        assert_eq!(table.expired(ms(300)), [B]);
        table.restart(ms(100));
        assert!(table.expired(ms(300)).is_empty() && !table.is_closing(B));
        assert_eq!(table.expired(ms(400)), [B]);
        table.vouch(A, ms(200), None);
        assert!(table.expired(ms(900)).is_empty(), "the reported timeout of 700 ms still applies");
        assert_eq!(table.expired(ms(1000)), [A]);
    }

    #[test]
    fn a_client_that_stays_through_a_new_epoch_keeps_what_it_negotiated() {
        let mut table = SessionTable::new(100);
        table.open(A, 200, ms(0));
        table.set_owner(A, Some(Owner::Learner(LinkId(2))));
        table.touch(A, ms(0), 900);
        table.open(B, 2000, ms(0));
        table.set_owner(B, Some(Owner::Conn(Origin::ELSEWHERE)));
        table.unlink(|link| (link == LinkId(2)).then_some(ServerId(7)));
        table.disown(ServerId(1)); // Only the leader's own connections have closed.
        assert_eq!(table.owner(A), Some(Owner::Member(ServerId(7))));
        assert_eq!(table.owner(B), Some(Owner::Member(ServerId(1))), "where it was last");
        table.restart(ms(100));
        assert!(table.expired(ms(1000)).is_empty());
        table.hear(A, ms(500));
        assert!(table.expired(ms(1400)).is_empty());
        assert_eq!(table.expired(ms(1500)), [A]);
    }

    #[test]
    fn deadlines_are_the_end_of_the_bucket_after_the_timeout() {
        let table = SessionTable::new(2000);
        for (now, timeout, deadline) in [(0, 4000, 6000), (1999, 4000, 6000), (2000, 4000, 8000), (100, 1, 2000)] {
            assert_eq!(table.deadline(ms(now), timeout).get(), deadline, "{now} {timeout}");
        }
    }

    #[test]
    fn silence_expires_a_session_once_and_closing_is_for_good() {
        let mut table = SessionTable::new(100);
        table.open(A, 250, ms(0));
        table.open(B, 250, ms(0));
        assert!(table.touch(B, ms(90), 250));
        assert_eq!(table.buckets().map(|(at, ids)| (at, ids.len())).collect::<Vec<_>>(), [(300, 1), (400, 1)]);
        assert_eq!(table.expired(ms(299)), []);
        assert_eq!(table.expired(ms(300)), [A]);
        assert_eq!(table.expired(ms(300)), []);
        assert!(table.is_closing(A) && table.contains(A) && !table.is_closing(B));
        assert!(!table.touch(A, ms(310), 250));
        assert_eq!(table.expired(ms(10_000)), [B]);
        assert_eq!(table.iter().collect::<Vec<_>>(), [(A, 250), (B, 250)]);
        table.close(A);
        assert!(!table.contains(A) && !table.is_closing(A) && !table.touch(A, ms(0), 1));
    }

    #[test]
    fn a_touch_uses_the_connections_timeout_and_late_news_changes_nothing() {
        let mut table = SessionTable::new(100);
        table.open(A, 1000, ms(0));
        assert!(table.touch(A, ms(50), 200));
        assert_eq!(table.timeout_ms(A), Some(1000));
        assert!(table.touch(A, ms(10), 5000));
        assert_eq!(table.expired(ms(300)), [A]);
    }

    #[test]
    fn an_owner_stays_through_renewal_and_goes_with_the_session() {
        let origin = Owner::Conn(Origin { shard: ShardId(1), conn: ConnId { slot: 2, generation: 3 } });
        let mut table = SessionTable::new(100);
        table.open(A, 100, ms(0));
        assert_eq!(table.owner(A), None);
        table.set_owner(A, Some(origin));
        table.open(A, 100, ms(5));
        assert_eq!(table.owner(A), Some(origin));
        assert_eq!(table.buckets().count(), 1);
        assert_eq!(table.close(A), Some(origin));
        assert_eq!(table.owner(A), None);
        assert!(table.is_empty() && table.buckets().next().is_none());
    }
}
