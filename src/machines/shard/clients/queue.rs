//! The queue of one connection's unanswered requests. It keeps the replies in the order of the requests.
//!
//! Most connections have no unanswered requests most of the time. So a queue is allocated on first use, and freed when
//! the connection is idle.

use std::collections::VecDeque;

use ringkeeper_wire::base::{Instant, Xid, limits};
use ringkeeper_wire::codec::opcode::OpCode;
use smallvec::SmallVec;

use crate::shard::limits::budget::Cost;
use crate::shard::writes::rejection::Rejection;

/// An empty queue keeps up to this capacity, so that a busy client does not cause an allocation for each batch.
const IDLE_CAPACITY_MAX: usize = 32;

/// A frame up to this length is stored inline. That covers a read with a path of up to 51 bytes.
const INLINE_BYTES: usize = 64;

/// The encoded size of one error result in the reply to a multi.
const ERROR_RESULT_BYTES: usize = 13;

/// A request in a connection's queue. The shard answers a `Local` or `Refused` request at the front as soon as the
/// connection has space in its output and CPU time.
#[derive(Debug)]
pub(crate) enum Pending {
    /// The replica has the request.
    Submitted(Submitted),
    /// A request that this shard answers itself when it reaches the front. `payload` is the whole frame. `slot` is a
    /// hint for finding the znode in the tree.
    Local { payload: SmallVec<[u8; INLINE_BYTES]>, cost: Cost, slot: u32, arrived: Instant },
    /// An error that waits for the replies before it.
    Refused { xid: Xid, rejection: Rejection },
}

/// The placeholder for a request that was sent to the replica.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Submitted {
    /// The replica's answer must have this xid, or the connection is closed.
    pub xid: Xid,
    pub op: OpCode,
    pub form: WriteForm,
    /// The size with which the request counts as outstanding.
    pub bytes: u32,
    pub arrived: Instant,
}

/// The form in which a client expects the reply to a submitted request; see `keeper_writes.rs`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum WriteForm {
    /// An operation of ZooKeeper.
    Plain,
    /// A multi that contains ClickHouse Keeper's operations.
    KeeperMulti,
    /// A single Keeper operation, which the shard has wrapped in a multi.
    SingleKeeperOp,
}

impl Pending {
    #[inline]
    pub(crate) fn local(payload: &[u8], cost: Cost, slot: u32, arrived: Instant) -> Pending {
        Pending::Local { payload: SmallVec::from_slice(payload), cost, slot, arrived }
    }

    #[inline]
    pub(crate) fn bytes(&self) -> usize {
        match self {
            Pending::Submitted(submitted) => submitted.bytes as usize,
            Pending::Local { payload, .. } => payload.len(),
            Pending::Refused { rejection, .. } => rejection.result_count() as usize * ERROR_RESULT_BYTES,
        }
    }

    fn cost(&self) -> Cost {
        if let Pending::Local { cost, .. } = self { *cost } else { 0 }
    }
}

#[derive(Debug, Default)]
pub(crate) struct RequestQueue(Option<Box<Requests>>);

#[derive(Debug, Default)]
struct Requests {
    /// Oldest first.
    queue: VecDeque<Pending>,
    /// The sum of [`Pending::bytes`] over `queue`.
    bytes: usize,
    /// The sum of the estimated CPU costs over `queue`.
    cost: Cost,
    /// Since when the next request, which is still in the input buffer, has been throttled.
    throttled_since: Option<Instant>,
}

impl Requests {
    #[inline(always)]
    fn shrink_if_empty(&mut self) {
        debug_assert!(!self.queue.is_empty() || (self.bytes, self.cost) == (0, 0), "an empty queue has zero totals");
        if self.queue.is_empty() && self.queue.capacity() > IDLE_CAPACITY_MAX {
            self.queue = VecDeque::new();
        }
    }
}

impl RequestQueue {
    #[inline(always)]
    pub(crate) fn push(&mut self, pending: Pending) {
        let requests = self.0.get_or_insert_default();
        requests.bytes += pending.bytes();
        requests.cost += pending.cost();
        requests.queue.push_back(pending);
    }

    #[inline(always)]
    pub(crate) fn pop(&mut self) -> Option<Pending> {
        let requests = self.0.as_mut()?;
        let front = requests.queue.pop_front()?;
        requests.bytes -= front.bytes();
        requests.cost -= front.cost();
        requests.shrink_if_empty();
        Some(front)
    }

    /// Takes the first request, if the replica has it and it has this xid.
    #[inline(always)]
    pub(crate) fn pop_submitted(&mut self, xid: Xid) -> Option<Submitted> {
        let &Pending::Submitted(submitted) = self.front()? else { return None };
        if submitted.xid != xid {
            return None;
        }
        let requests = self.0.as_mut()?;
        // A `Submitted` owns no memory, so `forget` leaks nothing. It only skips the enum's drop code on this hot path.
        std::mem::forget(requests.queue.pop_front());
        requests.bytes -= submitted.bytes as usize;
        requests.shrink_if_empty();
        Some(submitted)
    }

    /// Whether another request may join those that wait.
    #[inline]
    pub(crate) fn has_capacity(&self, cost_max: Cost) -> bool {
        self.len() < limits::CONN_PENDING_MAX && self.bytes() < limits::CONN_PENDING_BYTES_MAX && self.cost() < cost_max
    }

    #[inline]
    pub(crate) fn front(&self) -> Option<&Pending> {
        self.0.as_ref()?.queue.front()
    }

    #[inline]
    pub(crate) fn len(&self) -> usize {
        self.0.as_ref().map_or(0, |requests| requests.queue.len())
    }

    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The length of all its requests.
    #[inline]
    pub(crate) fn bytes(&self) -> usize {
        self.0.as_ref().map_or(0, |requests| requests.bytes)
    }

    /// The cost of the requests that this shard will serve itself.
    #[inline]
    pub(crate) fn cost(&self) -> Cost {
        self.0.as_ref().map_or(0, |requests| requests.cost)
    }

    /// Since when the request throttle keeps the next request out.
    #[inline]
    pub(crate) fn throttled_since(&self) -> Option<Instant> {
        self.0.as_ref()?.throttled_since
    }

    pub(crate) fn start_throttling(&mut self, since: Instant) {
        self.0.get_or_insert_default().throttled_since = Some(since);
    }

    #[inline]
    pub(crate) fn stop_throttling(&mut self) {
        if let Some(requests) = &mut self.0 {
            requests.throttled_since = None;
        }
    }

    /// Frees its memory if no request waits.
    pub(crate) fn trim(&mut self) {
        self.0.take_if(|requests| requests.queue.is_empty() && requests.throttled_since.is_none());
    }
}
