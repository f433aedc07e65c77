//! A separate type for each kind of id in ZooKeeper, so that ids cannot be mixed up.

use std::fmt;

/// The number of a leader's term: the high 32 bits of the zxids that it proposes. 0 on a standalone server. It is not
/// the round of an election, which ZooKeeper calls `electionEpoch`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Epoch(pub i64);

impl Epoch {
    pub const ZERO: Epoch = Epoch(0);

    #[inline]
    pub fn of(zxid: Zxid) -> Epoch {
        Epoch(zxid.epoch())
    }

    #[must_use]
    pub fn next(self) -> Epoch {
        Epoch(self.0 + 1)
    }

    /// See [`Zxid::begin_of`].
    #[inline]
    pub fn begin(self) -> Zxid {
        Zxid::begin_of(self.0)
    }
}

impl fmt::Display for Epoch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl fmt::Debug for Epoch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// A transaction id: high 32 bits the leader's epoch, low 32 bits a counter within it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Zxid(pub i64);

impl Zxid {
    pub const ZERO: Zxid = Zxid(0);
    /// The zxid in the header of a watch event that no transaction has triggered (parity X-07).
    pub const NONE: Zxid = Zxid(-1);

    /// The leader's epoch; 0 on a standalone server.
    pub fn epoch(self) -> i64 {
        self.0 >> 32
    }

    /// The counter within the epoch.
    pub fn counter(self) -> u32 {
        self.0 as u32
    }

    /// The next zxid. On a standalone server the counter may overflow into the epoch, as in ZooKeeper.
    #[must_use]
    pub fn next(self) -> Zxid {
        Zxid(self.0 + 1)
    }

    /// The first zxid of an epoch. It belongs to no transaction (ZK: ZxidUtils.makeZxid).
    pub fn begin_of(epoch: i64) -> Zxid {
        Zxid(epoch << 32)
    }

    /// Whether a leader may propose `next` directly after this: `next` is the following zxid, or the first of a later
    /// epoch.
    pub fn is_proposed_before(self, next: Zxid) -> bool {
        self.is_right_before(next) || next.epoch() > self.epoch() && next.counter() == 1
    }

    /// Whether `next` may follow this in a log: `next` is the following zxid, or belongs to a later epoch.
    pub fn is_logged_before(self, next: Zxid) -> bool {
        self.is_right_before(next) || next.epoch() > self.epoch() && next.counter() >= 1
    }

    /// Whether `next` is this zxid plus one. Safe for any zxid that is read from a file.
    pub fn is_right_before(self, next: Zxid) -> bool {
        self.0.checked_add(1) == Some(next.0)
    }
}

impl fmt::Debug for Zxid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "0x{:x}", self.0)
    }
}

impl fmt::Display for Zxid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "0x{:x}", self.0)
    }
}

/// A session id; the high byte is the id of the server that issued it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct SessionId(pub i64);

impl SessionId {
    /// No session. In a handshake it asks for a new one.
    pub const NONE: SessionId = SessionId(0);

    /// The low byte of the [`ServerId`] that issued the session. Several servers may have the same.
    pub fn server(self) -> u8 {
        (self.0 as u64 >> 56) as u8
    }
}

impl fmt::Debug for SessionId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "0x{:x}", self.0)
    }
}

impl fmt::Display for SessionId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "0x{:x}", self.0)
    }
}

/// The number that a client gives to a request. The reply repeats it. Negative numbers have fixed meanings.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub struct Xid(pub i32);

impl Xid {
    /// The xid of a watch event.
    pub const NOTIFICATION: Xid = Xid(-1);
    /// The xid of every reply to a ping, whatever the xid of the request (parity X-08).
    pub const PING: Xid = Xid(-2);
}

/// The id of a member of an ensemble: the number in its `myid` file and in `server.N`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct ServerId(pub i64);

impl fmt::Display for ServerId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// A connection to another member. Outgoing connections have even numbers, and accepted ones have odd numbers.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct LinkId(pub u64);

/// A host (name, IPv4, or IPv6 without brackets) and a port. A name is resolved again for each connection attempt.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct PeerAddress {
    pub host: String,
    pub port: u16,
}

impl fmt::Display for PeerAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.host.contains(':') {
            write!(f, "[{}]:{}", self.host, self.port)
        } else {
            write!(f, "{}:{}", self.host, self.port)
        }
    }
}

/// A core of this server that serves clients, counted from 0.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct ShardId(pub u16);

/// A client's connection within its shard. Slots are used again; the generation distinguishes the connections of one
/// slot.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct ConnId {
    pub slot: u32,
    pub generation: u32,
}

/// The connection that a request came from, and that gets the answer.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Origin {
    pub shard: ShardId,
    pub conn: ConnId,
}

impl Origin {
    /// The origin of a `sync` that a shard sends itself, for all its connections that wait to do a linearizable read.
    pub fn barrier(shard: ShardId) -> Origin {
        Origin { shard, ..Origin::ELSEWHERE }
    }

    /// A client of another member, which has no connection here.
    pub const ELSEWHERE: Origin =
        Origin { shard: ShardId(u16::MAX), conn: ConnId { slot: u32::MAX, generation: u32::MAX } };
}
