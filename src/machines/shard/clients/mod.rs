//! The connections of a shard, and everything that the shard holds for them.
//!
//! This state counts towards `ringkeeper.clientMemoryMb`. `closing.rs` frees it when a connection ends.

mod closing;
pub(super) mod conn;
mod flow;
pub(super) mod liveness;
pub(super) mod queue;
pub(super) mod read_ahead;
pub(super) mod undelivered;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

pub(crate) use closing::idle_deadline_ms;
use ringkeeper_state::watch::WatchTable;
use ringkeeper_wire::base::{ConnId, HashSecret, Instant, Origin, ShardId, Throttle, Xid};

use crate::shard::Settings;
use crate::shard::access::Access;
use crate::shard::clients::conn::{Conn, Phase, Slots};
use crate::shard::limits::allowance::AllowanceShare;
use crate::shard::limits::budget::TurnBudget;
use crate::shard::limits::outstanding::Outstanding;
use crate::shard::logins::sasl::{Authenticator, Login};
use crate::shard::reads::shared_bodies::SharedBodies;
use crate::shard::reports::words::WordRequests;
use crate::shard::writes::deferred_events::DeferredEvents;
use crate::shard::writes::keeper_writes::KeeperRequests;

pub(crate) struct Clients {
    pub conns: Slots,
    /// The watches, by connection slot. A connection's watches are removed before its slot is reused.
    pub watches: WatchTable,
    /// Watch events that have fired but are not yet copied to their connections' output.
    pub deferred_events: DeferredEvents,
    /// The totals over all connections' request queues.
    pub outstanding: Outstanding,
    /// This shard's share of the limits for clients.
    pub allowance: AllowanceShare,
    /// Limits the work in one turn of the event loop.
    pub budget: TurnBudget,
    /// The four-letter words that wait for a reply.
    pub word_requests: WordRequests,
    /// Accounts for large values and listings that several unsent replies share.
    pub shared_bodies: SharedBodies,
    /// The unanswered writes that use ClickHouse Keeper's operations.
    pub keeper_requests: KeeperRequests,
    /// The connections with a read that spans several turns. Each such read is notified of every change to the tree, so
    /// that it can still return the state at its start (`wider_reads.rs`).
    pub pending_reads: BTreeSet<ConnId>,
    /// The xids of the SASL requests whose tokens the Kerberos library is checking.
    pub pending_logins: BTreeMap<ConnId, Xid>,
    /// Connections to revisit when their output is flushed. Either their requests wait for space in the output buffer,
    /// or `slow.rs` tracks one of their replies.
    pub awaiting_flush: BTreeSet<ConnId>,
    /// Connections that wait until the shard has fewer outstanding requests, oldest first. Some may have been closed.
    pub stalled: VecDeque<ConnId>,
    /// The slots of all connections that are not read at the moment.
    pub paused: BTreeSet<u32>,
    /// For each closed connection's slot, the time after which its remaining replies must not be delivered. `None`
    /// means no deadline. The driver removes the entry when it closes the socket (`undelivered.rs`).
    pub delivery_deadlines: BTreeMap<u32, Option<Instant>>,
    /// Limits the log lines about connections that are closed because of a fault.
    pub fault_log: Throttle,
    pub access: Access,
    /// The slot at which the next part of the idle check starts.
    next_idle_check_slot: u32,
    /// The empty output that [`Clients::output`] returns if the connection is gone.
    no_output: Vec<u8>,
    shard: ShardId,
    uses_kerberos: bool,
}

impl Clients {
    pub(crate) fn new(settings: &Settings, secret: HashSecret) -> Clients {
        Clients {
            conns: Slots::default(),
            watches: WatchTable::new(secret),
            deferred_events: DeferredEvents::default(),
            outstanding: Outstanding::new(settings),
            allowance: AllowanceShare::new(settings),
            budget: TurnBudget::new(settings.visit_nanos, settings.turn_nanos),
            word_requests: WordRequests::default(),
            shared_bodies: SharedBodies::default(),
            keeper_requests: KeeperRequests::new(),
            pending_reads: BTreeSet::new(),
            pending_logins: BTreeMap::new(),
            awaiting_flush: BTreeSet::new(),
            stalled: VecDeque::new(),
            paused: BTreeSet::new(),
            delivery_deadlines: BTreeMap::new(),
            fault_log: Throttle::default(),
            access: Access::default(),
            next_idle_check_slot: 0,
            no_output: Vec::new(),
            shard: settings.shard,
            uses_kerberos: matches!(settings.login, Some(Login { judge: Authenticator::Kerberos(_), .. })),
        }
    }

    pub(crate) fn has_certificate(&self, conn: ConnId) -> bool {
        self.conns.get(conn).is_some_and(|c| c.ids.iter().any(|id| &*id.scheme == "x509"))
    }

    /// The memory that this shard's clients take, in bytes.
    pub(crate) fn memory(&self) -> usize {
        self.conns.memory()
            + self.outstanding.bytes
            + self.watches.bytes()
            + self.word_requests.bytes
            + self.shared_bodies.bytes()
    }

    /// The connection in this slot, if it has a session.
    pub(crate) fn live_conn_in_slot(&self, slot: u32) -> Option<&Conn> {
        self.conns.by_slot(slot).filter(|c| c.phase == Phase::Live)
    }

    /// The bytes for the driver to send, with 64-bit xids if the client uses them. Empty while the output is withheld
    /// because the session may have expired.
    #[inline]
    pub(crate) fn output(&mut self, conn: ConnId) -> &mut Vec<u8> {
        match self.conns.get_mut(conn) {
            Some(c) if !c.is_withheld => {
                c.is_send_scheduled = false;
                if c.extras.is_allocated() { c.widened_output() } else { &mut c.output }
            }
            _ => {
                self.no_output.clear();
                &mut self.no_output
            }
        }
    }

    pub(crate) fn origin(&self, conn: ConnId) -> Origin {
        Origin { shard: self.shard, conn }
    }
}
