//! Local sessions, which only their own server knows (`localSessionsEnabled`), and how they become global ones.
//!
//! ```text
//!               open            upgrade               its createSession is in the log
//!   (nowhere) --------> local ----------> upgrading ----------------------------------> global: forgotten here
//!                        | close, silence
//!                        v
//!                    (nowhere), without a trace in any log
//! ```
//!
//! A session is never in two of these states, so it is always clear how to close it. A local session is closed here. An
//! upgrading session is closed by a transaction, which is ordered after its createSession (ZOOKEEPER-2926, 3471; spec:
//! quorum 11, 25 P-1).
//!
//! Times are in awake time (`clock.rs`).
//!
//! ZK: UpgradeableSessionTracker, LocalSessionTracker.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use ringkeeper_wire::base::{Instant, Origin, SessionId, limits};

use super::table::{Owner, SessionTable};

/// A session whose createSession is on its way into the log.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Upgrading {
    /// The client's connection, if it is connected.
    pub owner: Option<Origin>,
    /// The timeout that this connection negotiated, in milliseconds.
    pub live_timeout_ms: i32,
}

/// The local sessions of one member, held by its replica. Always empty if local sessions are disabled.
#[derive(Debug)]
pub struct LocalSessions {
    table: SessionTable,
    upgrading: BTreeMap<SessionId, Upgrading>,
}

impl LocalSessions {
    pub fn new(tick_ms: u64) -> LocalSessions {
        LocalSessions { table: SessionTable::new(tick_ms), upgrading: BTreeMap::new() }
    }

    /// A new session of that connection, with a full timeout from `now` (awake time).
    pub fn open(&mut self, id: SessionId, timeout_ms: i32, owner: Origin, now: Instant) {
        self.table.open(id, timeout_ms, now);
        self.table.set_owner(id, Some(Owner::Conn(owner)));
    }

    pub fn is_local(&self, id: SessionId) -> bool {
        self.table.contains(id)
    }

    /// Whether the session is to become a global one, and is not in the log yet.
    pub fn is_upgrading(&self, id: SessionId) -> bool {
        self.upgrading.contains_key(&id)
    }

    /// The connection of the client of a local or upgrading session.
    pub fn owner(&self, id: SessionId) -> Option<Origin> {
        match self.upgrading.get(&id) {
            Some(upgrading) => upgrading.owner,
            None => self.table.owner(id).and_then(Owner::conn),
        }
    }

    /// Renews a local session's deadline, because its client was active at `seen` (awake time). `false` if there is no
    /// such session.
    pub fn hear(&mut self, id: SessionId, seen: Instant) -> bool {
        self.table.hear(id, seen)
    }

    /// Moves a local session to the connection `owner`. Returns its previous connection, if that is another one.
    pub fn renew(&mut self, id: SessionId, timeout_ms: i32, owner: Origin, now: Instant) -> Option<Origin> {
        let before = self.owner(id);
        if self.table.touch(id, now, timeout_ms) {
            self.table.set_owner(id, Some(Owner::Conn(owner)));
        }
        before.filter(|before| *before != owner)
    }

    /// Detaches the closed connection `owner` from the session, unless the session has already moved on.
    pub fn release(&mut self, id: SessionId, owner: Origin) {
        if self.owner(id) != Some(owner) {
            return;
        }
        match self.upgrading.get_mut(&id) {
            Some(upgrading) => upgrading.owner = None,
            None => self.table.set_owner(id, None),
        }
    }

    pub fn close(&mut self, id: SessionId) {
        self.table.close(id);
    }

    /// Starts a local session's upgrade; from now on it is validated and closed as a global session. Returns the
    /// timeout to log, in milliseconds (rule T3). `None` if there is no such local session.
    pub fn upgrade(&mut self, id: SessionId) -> Option<i32> {
        let timeout_ms = self.table.timeout_ms(id)?;
        let live_timeout_ms = self.table.live_timeout_ms(id)?;
        let owner = self.table.close(id).and_then(Owner::conn);
        self.upgrading.insert(id, Upgrading { owner, live_timeout_ms });
        Some(timeout_ms.max(live_timeout_ms))
    }

    /// The session is in the log, so it is forgotten here. Returns what the table of global sessions needs.
    pub fn upgraded(&mut self, id: SessionId) -> Option<Upgrading> {
        // If the session is still local, take it out of the table first.
        self.upgrade(id);
        self.upgrading.remove(&id)
    }

    /// Removes the expired local sessions. Returns them in the order of their deadlines, with the connections to close.
    /// `read_through` is the time up to which all input from clients has been read. Only deadlines up to that time
    /// count, because a later ping may still be unread.
    pub fn expired(&mut self, read_through: Instant) -> Vec<(SessionId, Option<Origin>)> {
        let ids = self.table.expired(read_through);
        ids.into_iter().map(|id| (id, self.table.close(id).and_then(Owner::conn))).collect()
    }

    /// Ends all local sessions when the server stops leading or following (ZK: every role has its own tracker).
    pub fn clear(&mut self) {
        self.upgrading.clear();
        self.table.clear();
    }

    pub fn len(&self) -> usize {
        self.table.len()
    }

    /// All local sessions, including those that are upgrading.
    pub fn ids(&self) -> impl Iterator<Item = SessionId> {
        self.table.iter().map(|(id, _)| id).chain(self.upgrading.keys().copied())
    }

    pub fn is_empty(&self) -> bool {
        self.table.is_empty() && self.upgrading.is_empty()
    }

    /// Deadlines (milliseconds of awake time) with their sessions, in order: for the `dump` word.
    pub fn buckets(&self) -> impl Iterator<Item = (u64, &BTreeSet<SessionId>)> {
        self.table.buckets()
    }
}

/// The most recently ended sessions.
///
/// With local sessions, a leader assumes that an unknown session is local to the learner that forwarded the request.
/// But a session that has just ended is unknown too, and its last requests may still be in flight. ZooKeeper executes
/// them, so a client can write after losing its locks. Our leader remembers ended sessions, so that no write follows a
/// session's end (invariant 18).
#[derive(Default, Debug)]
pub struct Ended {
    ids: BTreeSet<SessionId>,
    /// The same ids, oldest first.
    order: VecDeque<SessionId>,
}

impl Ended {
    pub fn note(&mut self, id: SessionId) {
        if self.ids.insert(id) {
            self.order.push_back(id);
        }
        if self.order.len() > limits::ENDED_SESSIONS_MAX
            && let Some(oldest) = self.order.pop_front()
        {
            self.ids.remove(&oldest);
        }
    }

    pub fn contains(&self, id: SessionId) -> bool {
        self.ids.contains(&id)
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

    fn conn(slot: u32) -> Origin {
        Origin { shard: ShardId(0), conn: ConnId { slot, generation: 1 } }
    }

    fn opened() -> LocalSessions {
        let mut local = LocalSessions::new(100);
        local.open(A, 250, conn(1), ms(0));
        local
    }

    /// Checks the resulting state for every combination of state and event.
    #[test]
    fn a_session_is_always_at_one_place() {
        type Event = fn(&mut LocalSessions);
        let events: [(&str, Event); 5] = [
            ("open", |local| local.open(A, 250, conn(1), ms(0))),
            ("close", |local| local.close(A)),
            ("silence", |local| _ = local.expired(ms(1000))),
            ("upgrade", |local| _ = local.upgrade(A)),
            ("in the log", |local| _ = local.upgraded(A)),
        ];
        let place = |local: &LocalSessions| match (local.is_local(A), local.is_upgrading(A)) {
            (false, false) => "nowhere",
            (true, false) => "local",
            (false, true) => "upgrading",
            (true, true) => "at two places",
        };
        let places: [(&str, &[Event]); 3] =
            [("nowhere", &[]), ("local", &[events[0].1]), ("upgrading", &[events[0].1, events[3].1])];
        let mut grid = format!("{:12}", "");
        events.iter().for_each(|(name, _)| grid += &format!("{name:12}"));
        for (name, way) in places {
            grid += &format!("\n{name:12}");
            for (event, happens) in events {
                if event == "open" && name != "nowhere" {
                    grid += &format!("{:12}", "-"); // Ids are given once.
                    continue;
                }
                let mut local = LocalSessions::new(100);
                way.iter().for_each(|step| step(&mut local));
                assert_eq!(place(&local), name);
                happens(&mut local);
                grid += &format!("{:12}", place(&local));
            }
        }
        let printed: Vec<&str> = grid.lines().map(str::trim_end).collect();
        assert_eq!(
            printed,
            [
                "            open        close       silence     upgrade     in the log",
                "nowhere     local       nowhere     nowhere     nowhere     nowhere",
                "local       -           nowhere     nowhere     upgrading   nowhere",
                "upgrading   -           upgrading   upgrading   upgrading   nowhere",
            ]
        );
    }

    #[test]
    fn a_local_session_expires_and_names_its_connection() {
        let mut local = opened();
        local.open(B, 250, conn(2), ms(0));
        assert!(local.hear(B, ms(90)));
        local.release(B, conn(9));
        local.release(B, conn(2));
        assert_eq!(local.buckets().map(|(at, ids)| (at, ids.len())).collect::<Vec<_>>(), [(300, 1), (400, 1)]);
        assert_eq!(local.expired(ms(300)), [(A, Some(conn(1)))]);
        assert_eq!(local.expired(ms(400)), [(B, None)]);
        assert!(local.is_empty() && !local.hear(A, ms(500)));
    }

    #[test]
    fn a_renewal_is_to_another_connection_and_hands_out_the_one_before() {
        let mut local = opened();
        assert_eq!(local.renew(A, 500, conn(2), ms(10)), Some(conn(1)));
        assert_eq!(local.renew(A, 500, conn(2), ms(10)), None);
        assert_eq!(local.owner(A), Some(conn(2)));
        local.release(A, conn(1));
        assert_eq!(local.owner(A), Some(conn(2)), "closing the old connection changes nothing");
        local.release(A, conn(2));
        assert_eq!(local.renew(A, 500, conn(3), ms(10)), None);
    }

    /// The longer timeout goes into the log. The connection's timeout decides when the session expires.
    #[test]
    fn an_upgrade_carries_the_connection_and_both_timeouts_over() {
        let mut local = opened();
        local.renew(A, 900, conn(2), ms(10));
        assert_eq!(local.upgrade(A), Some(900));
        assert_eq!(local.upgrade(A), None, "once");
        assert_eq!(local.owner(A), Some(conn(2)), "the connection still owns the session");
        assert_eq!((local.len(), local.is_empty()), (0, false));
        assert_eq!(local.upgraded(A), Some(Upgrading { owner: Some(conn(2)), live_timeout_ms: 900 }));
        assert_eq!(local.upgraded(A), None);
        local.open(B, 250, conn(3), ms(0));
        local.upgrade(B);
        local.release(B, conn(3));
        assert_eq!(local.upgraded(B), Some(Upgrading { owner: None, live_timeout_ms: 250 }));
    }
}
