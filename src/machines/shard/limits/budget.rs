//! Limits the work in one turn of the event loop, so that no client can delay the others for long. All work that grows
//! with the data or the number of clients is charged to this budget, including the I/O driver's work.
//!
//! A shard has no clock, so costs are estimates.
//!
//! - When a visit has used up its budget, the connection goes to the back of a queue of deferred connections.
//! - A visit serves at least one request, however expensive. If the request costs several budgets, the connection skips
//!   that many turns.
//! - When the budget of the whole turn is used up, only cheap requests are served until the turn ends.
//! - Each kind of background work gets one slice of each turn: see [`TurnBudget::background_budget`].

use std::collections::VecDeque;

use ringkeeper_state::mail::metrics::Limit;
use ringkeeper_wire::base::{ConnId, Now};
use ringkeeper_wire::codec::Reader;
use ringkeeper_wire::codec::extension::Extension;
use ringkeeper_wire::codec::opcode::OpCode;
use ringkeeper_wire::codec::request::RequestHeader;

use crate::shard::clients::Clients;
use crate::shard::reports::counters::Counters;
use crate::shard::{Effects, Shard};

/// An estimate of work, in nanoseconds of a core, on the generous side. The gauge `max_client_turn_us` exports the
/// costliest turn, so it shows this estimate and not a measured time.
pub(crate) type Cost = u64;

/// The base cost of a request.
pub(crate) const REQUEST_COST: Cost = 500;

/// The cost of reading a znode or listing a name: probably one cache miss.
pub(crate) const ENTRY_COST: Cost = 100;

/// The cost of reading a name and inserting it into a sorted list.
pub(crate) const SORT_COST: Cost = 2 * ENTRY_COST;

/// The cost of setting a watch again, or of removing it: a few cache misses.
pub(crate) const WATCH_COST: Cost = 500;

/// The cost of copying a watch event for one watcher.
pub(crate) const EVENT_COST: Cost = 100;

/// The cost of `count` bytes that a client sends or is sent.
pub(crate) fn cost_of_bytes(count: usize) -> Cost {
    count as Cost
}

/// The cost of the present turn and visit, and the connections whose requests are deferred.
#[derive(Debug)]
pub(crate) struct TurnBudget {
    /// The largest budget of a visit.
    visit_max: Cost,
    /// The smallest budget of a visit, even if the turn's budget is used up. Never above `visit_max`.
    visit_min: Cost,
    /// The budget of a turn.
    turn_max: Cost,
    /// The cost charged in this turn. It may exceed the budget.
    spent: Cost,
    /// Once `spent` reaches this value, only cheap requests are served.
    turn_cost_limit: Cost,
    /// Once `spent` reaches this value, the current visit is over.
    visit_cost_limit: Cost,
    /// The highest cost of any finished turn.
    turn_cost_max: Cost,
    /// The cost of delivering the watch events that have arisen in this turn.
    new_events_cost: Cost,
    /// Connections with requests that no visit had budget for, oldest first.
    deferred: VecDeque<ConnId>,
}

impl TurnBudget {
    pub(crate) fn new(visit_max: Cost, turn_max: Cost) -> TurnBudget {
        TurnBudget {
            visit_max,
            visit_min: visit_max / 5,
            turn_max,
            spent: 0,
            turn_cost_limit: turn_max,
            visit_cost_limit: visit_max,
            turn_cost_max: 0,
            new_events_cost: 0,
            deferred: VecDeque::new(),
        }
    }

    /// Starts a visit. Its budget shrinks as the turn's budget is used up, but is always enough for an ordinary client.
    #[inline]
    pub(crate) fn begin_visit(&mut self) {
        let rest = self.turn_cost_limit.saturating_sub(self.spent);
        self.visit_cost_limit = self.spent + rest.clamp(self.visit_min, self.visit_max);
    }

    /// By how many whole budgets the current visit has exceeded its own.
    fn turns_overdrawn(&self) -> u16 {
        u16::try_from(self.spent.saturating_sub(self.visit_cost_limit) / self.visit_max).unwrap_or(u16::MAX)
    }

    #[inline]
    pub(crate) fn charge(&mut self, cost: Cost) {
        self.spent += cost;
    }

    /// The budget for one kind of background work: the rest of the turn's budget, but at least a quarter of the turn's
    /// cost so far. The minimum prevents starvation when cheap requests keep the shard busy.
    #[inline]
    pub(crate) fn background_budget(&self) -> Cost {
        self.turn_max.saturating_sub(self.spent).max(self.spent / 4).max(1)
    }

    /// Counts a watch event. `cost` is the cost of copying it to all its watchers. Returns true if the copying should
    /// wait, because it exceeds the turn's budget. An event with few watchers (up to 0.1 % of a budget) never waits,
    /// because storing it would save nothing.
    pub(crate) fn add_event_cost(&mut self, cost: Cost) -> bool {
        self.new_events_cost += cost;
        self.spent + cost >= self.turn_cost_limit && cost > self.turn_max / 1000
    }

    /// The cost of this turn's new watch events. If events from earlier turns are still waiting, this is added to the
    /// budget for sending them. Otherwise events could arise faster than they are sent.
    pub(crate) fn new_events_cost(&self) -> Cost {
        self.new_events_cost
    }

    #[inline]
    pub(crate) fn is_visit_over(&self) -> bool {
        self.spent >= self.visit_cost_limit
    }

    /// The limit on the total cost of one connection's queued requests. When a client's write commits, all its earlier
    /// reads must be served first, whatever the budget. This limit bounds that work.
    pub(crate) fn queue_cost_max(&self) -> Cost {
        self.visit_max.saturating_mul(2)
    }

    fn is_turn_over(&self) -> bool {
        self.spent >= self.turn_cost_limit
    }

    /// Whether a request of this cost has to wait for the next turn, because the budget of this one is used up.
    #[inline]
    pub(crate) fn must_defer(&self, cost: impl FnOnce() -> Cost) -> bool {
        self.is_turn_over() && cost() > self.visit_min
    }

    #[inline]
    fn begin_turn(&mut self) {
        self.turn_cost_max = self.turn_cost_max.max(self.spent);
        self.spent = 0;
        self.turn_cost_limit = self.turn_max;
        self.new_events_cost = 0;
    }

    /// The estimated cost of the most expensive turn so far.
    pub(crate) fn turn_cost_max(&self) -> Cost {
        self.turn_cost_max
    }
}

impl Shard {
    /// Ends the driver's turn, and serves deferred connections as far as the budget allows.
    ///
    /// The driver must not call this while the replica's mailbox is full or while the server is shutting down, because
    /// it takes new requests.
    pub fn on_turn_end(&mut self, now: Now, out: &mut Effects) {
        self.withhold_after_pause(now);
        self.continue_work(true, now, out);
        self.begin_turn();
    }

    /// The first step of [`Shard::on_turn_end`]. A driver calls it before it sends what it queued in an earlier turn.
    /// If this thread was paused, it holds back the output of clients whose sessions may have expired meanwhile.
    #[inline]
    pub fn withhold_after_pause(&mut self, now: Now) {
        self.liveness.withhold_after_pause(&mut self.clients, now.mono);
    }

    /// The last step of [`Shard::on_turn_end`], for a driver that charges its own work between the steps.
    #[inline]
    pub fn begin_turn(&mut self) {
        self.clients.budget.begin_turn();
        self.clients.outstanding.on_turn_end();
        self.clients.allowance.report_watches(&self.clients.watches);
    }

    /// As [`TurnBudget::background_budget`].
    #[inline]
    pub fn slice_nanos(&self) -> Cost {
        self.clients.budget.background_budget()
    }

    /// As [`TurnBudget::new_events_cost`].
    pub fn new_event_nanos(&self) -> Cost {
        self.clients.budget.new_events_cost()
    }

    #[inline]
    pub fn charge(&mut self, cost: Cost) {
        self.clients.budget.charge(cost);
    }

    /// The second step of [`Shard::on_turn_end`]: does one slice of each kind of deferred work. Deferred requests are
    /// served only if `takes_requests` is set. Returns whether watch events are still waiting.
    #[inline]
    pub fn continue_work(&mut self, takes_requests: bool, now: Now, out: &mut Effects) -> bool {
        (self.has_deferred_work() || self.reads().exceeds_memory_limit())
            && self.run_deferred_work(takes_requests, now, out)
    }

    #[inline(never)]
    fn run_deferred_work(&mut self, takes_requests: bool, now: Now, out: &mut Effects) -> bool {
        if takes_requests {
            self.serve_deferred(now, out);
            if self.barriers.is_due() {
                self.barriers.send_barrier(&mut self.counters, &self.settings, out);
            }
        }
        if !self.clients.deferred_events.is_empty() {
            self.changes().send_deferred_events(now, out);
        }
        // Free some of the watches that closed connections have left behind (the "forgotten" watches).
        let Clients { budget, watches, .. } = &mut self.clients;
        let count = budget.background_budget().div_ceil(WATCH_COST).min(watches.forgotten_count() as Cost);
        budget.charge(count * WATCH_COST);
        watches.sweep(count as usize);
        self.reads().enforce_memory_limit(now, out);
        !self.clients.deferred_events.is_empty()
    }

    /// Visits each deferred connection at most once, within one slice.
    fn serve_deferred(&mut self, now: Now, out: &mut Effects) {
        self.clients.budget.turn_cost_limit = self.clients.budget.spent + self.clients.budget.background_budget();
        for _ in 0..self.clients.budget.deferred.len() {
            let Some(conn) = self.clients.budget.deferred.pop_front() else { break };
            let Some(c) = self.clients.conns.get_mut(conn).filter(|c| c.is_deferred) else { continue };
            if c.turns_to_skip > 0 {
                c.turns_to_skip -= 1;
                self.clients.budget.deferred.push_back(conn);
                continue;
            }
            c.is_deferred = false;
            self.clients.budget.begin_visit();
            self.reads().serve_queue(conn, now, out);
            self.resume_input(conn, now, out);
            self.clients.end_visit(conn);
            if self.clients.budget.is_turn_over() {
                break;
            }
        }
    }

    /// As [`TurnBudget::must_defer`], for the payload of a frame.
    pub(crate) fn exceeds_turn_budget(&self, payload: &[u8]) -> bool {
        let op = || RequestHeader::decode(&mut Reader::new(payload)).map(|header| OpCode::from_i32(header.op));
        self.clients.budget.must_defer(|| op().map_or(0, |op| self.cost(op, payload)))
    }

    /// Whether there is deferred work: received requests, watch events, watches of closed connections, or a read
    /// barrier to send. If so, the driver must start its next turn at once, because no I/O event will wake it.
    #[inline]
    pub fn has_left(&self) -> bool {
        self.has_deferred_work()
    }

    /// As [`Shard::has_left`], which is the name in the library's interface.
    #[inline]
    pub(crate) fn has_deferred_work(&self) -> bool {
        !self.clients.budget.deferred.is_empty()
            || !self.clients.deferred_events.is_empty()
            || self.clients.watches.forgotten_count() > 0
            || self.barriers.is_due()
    }

    /// Estimates the cost of a request from the current tree.
    pub(crate) fn cost(&self, op: Option<OpCode>, payload: &[u8]) -> Cost {
        let node = |reader: &mut Reader<'_>| reader.string().ok().and_then(|path| self.committed.tree.get(&path));
        let reader = &mut Reader::new(payload.get(RequestHeader::BYTES..).unwrap_or_default());
        let reply_cost = match op {
            Some(OpCode::GetData) => node(reader).map_or(0, |node| cost_of_bytes(node.data().map_or(0, <[u8]>::len))),
            Some(OpCode::GetChildren | OpCode::GetChildren2) => {
                node(reader).map_or(0, |node| self.committed.listing_cost(&node))
            }
            // The cost is not known in advance. Assume the maximum, so that no further request is queued behind this
            // one.
            Some(OpCode::GetEphemerals | OpCode::MultiRead | OpCode::SetWatches | OpCode::SetWatches2) => {
                self.clients.budget.queue_cost_max()
            }
            None if is_extension_read(payload) => self.clients.budget.queue_cost_max(),
            _ => 0,
        };
        REQUEST_COST + cost_of_bytes(payload.len()) + reply_cost
    }
}

impl Clients {
    /// Makes a connection skip some turns if its visit has cost several budgets.
    #[inline]
    pub(crate) fn end_visit(&mut self, conn: ConnId) {
        if !self.budget.is_visit_over() {
            return;
        }
        if let Some(c) = self.conns.get_mut(conn) {
            c.turns_to_skip = self.budget.turns_overdrawn();
        }
    }

    /// Defers the connection's remaining requests to a later turn, or until its zero-copy reply has been sent.
    pub(crate) fn defer(&mut self, counters: &mut Counters, conn: ConnId) {
        if let Some(c) = self.conns.get_mut(conn).filter(|c| !c.is_deferred) {
            if c.has_zero_copy_reply() {
                self.awaiting_flush.insert(conn);
                return;
            }
            c.is_deferred = true;
            counters.metrics.meet(Limit::Turn);
            self.budget.deferred.push_back(conn);
        }
    }
}

fn is_extension_read(payload: &[u8]) -> bool {
    let extension = RequestHeader::decode(&mut Reader::new(payload)).ok().and_then(|it| Extension::from_i32(it.op));
    extension.is_some_and(|extension| !extension.is_write())
}
