//! How much work one client may cause in a turn, so that none keeps the core from the others.
//!
//! Work is priced, not measured: a shard has no clock. A visit to a connection serves its requests until its allowance is used
//! up. The others wait for the next turn, behind connections that were left before. A visit serves at least one request,
//! however expensive. If that costs several allowances, the connection sits out as many turns. When a turn's time is used up,
//! only cheap requests are served for the rest of it.

use std::collections::VecDeque;

use ringkeeper_state::mail::metrics::Limit;
use ringkeeper_wire::base::{ConnId, Now, limits};
use ringkeeper_wire::codec::Reader;
use ringkeeper_wire::codec::opcode::OpCode;
use ringkeeper_wire::codec::request::RequestHeader;

use super::{Effects, Shard};

/// About a nanosecond of a core. Guessed generously, and never measured.
pub type Price = u64;

/// The basic price of a request.
pub const REQUEST: Price = 500;

/// The price of reading a znode or listing a name: a place in memory that is probably not in a cache.
pub const ENTRY: Price = 100;

/// The price of setting a watch again: a lookup of a znode, and a few such places.
pub const WATCH: Price = 500;

/// The price of `count` bytes that a client sends or is sent.
pub fn bytes(count: usize) -> Price {
    count as Price
}

/// The cost of the present turn and visit, and the connections that were left with requests.
#[derive(Debug)]
pub struct Effort {
    visit_max: Price,
    /// The least allowance of a visit, however much the others have had.
    visit_min: Price,
    turn_max: Price,
    spent: Price,
    /// The visit is over when `spent` gets here.
    visit_end: Price,
    dearest: Price,
    /// Connections with requests that no visit had time for, first come first served.
    left: VecDeque<ConnId>,
}

impl Effort {
    pub fn new(visit_max: Price, turn_max: Price) -> Effort {
        Effort {
            visit_max,
            visit_min: visit_max / 10,
            turn_max,
            spent: 0,
            visit_end: visit_max,
            dearest: 0,
            left: VecDeque::new(),
        }
    }

    /// A connection's turn to be served. The more the others have used of this turn, the smaller its allowance. It is always
    /// enough for the requests of an ordinary client.
    #[inline]
    pub fn begin_visit(&mut self) {
        let rest = self.turn_max.saturating_sub(self.spent);
        self.visit_end = self.spent + rest.clamp(self.visit_min, self.visit_max);
    }

    /// How many further allowances the present visit has cost.
    fn overdrawn(&self) -> u32 {
        u32::try_from(self.spent.saturating_sub(self.visit_end) / self.visit_max).unwrap_or(u32::MAX)
    }

    #[inline]
    pub fn pay(&mut self, price: Price) {
        self.spent += price;
    }

    #[inline]
    pub fn is_visit_over(&self) -> bool {
        self.spent >= self.visit_end
    }

    /// The highest price of all requests in one connection's line: they may have to be served at once, when the client's next
    /// write is committed.
    pub fn line_max(&self) -> Price {
        self.visit_max
    }

    fn is_turn_over(&self) -> bool {
        self.spent >= self.turn_max
    }

    fn begin_turn(&mut self) {
        self.dearest = self.dearest.max(self.spent);
        self.spent = 0;
    }

    /// The longest time that clients have kept this shard busy without a break, in nanoseconds as priced.
    pub fn dearest(&self) -> Price {
        self.dearest
    }
}

impl Shard {
    /// The driver's turn ends: connections that were left go on, as far as the turn's time allows.
    ///
    /// Not to be called while the mailbox to the replica is full, or the server stops.
    pub fn on_turn_end(&mut self, now: Now, out: &mut Effects) {
        self.effort.begin_turn();
        self.watches.sweep(limits::WATCHES_AT_ONCE);
        if self.has_left() {
            self.serve_those_left(now, out);
            if self.inquiries.has_work() {
                self.work_on_lists(now, out);
            }
            self.effort.begin_turn();
        }
        self.relieve(now, out);
    }

    fn serve_those_left(&mut self, now: Now, out: &mut Effects) {
        for _ in 0..self.effort.left.len() {
            let Some(conn) = self.effort.left.pop_front() else { break };
            let Some(c) = self.conns.get_mut(conn).filter(|c| c.is_left) else { continue };
            if c.sits_out > 0 {
                c.sits_out -= 1;
                self.effort.left.push_back(conn);
                continue;
            }
            c.is_left = false;
            self.effort.begin_visit();
            self.serve_line(conn, now, out);
            self.resume_input(conn, now, out);
            self.end_visit(conn);
            if self.effort.is_turn_over() {
                break;
            }
        }
    }

    /// Makes a connection whose visit was much too expensive sit out some turns.
    #[inline]
    pub(super) fn end_visit(&mut self, conn: ConnId) {
        if !self.effort.is_visit_over() {
            return;
        }
        if let Some(c) = self.conns.get_mut(conn) {
            c.sits_out = self.effort.overdrawn();
        }
    }

    /// Whether this request has to wait for the next turn, because there is no time left in this one.
    pub(super) fn is_too_dear(&self, payload: &[u8]) -> bool {
        self.effort.is_turn_over()
            && RequestHeader::decode(&mut Reader::new(payload))
                .is_ok_and(|header| self.price(OpCode::from_i32(header.op), payload) > self.effort.visit_min)
    }

    /// Whether work is left: requests that have come already, or many watches of closed connections. The driver gets no other
    /// notice of it, so its next turn must follow at once.
    pub fn has_left(&self) -> bool {
        !self.effort.left.is_empty()
            || self.watches.forgotten_count() > limits::WATCHES_AT_ONCE
            || self.inquiries.has_work()
    }

    /// The visit is over, and this connection has more requests.
    pub(super) fn leave(&mut self, conn: ConnId) {
        if let Some(c) = self.conns.get_mut(conn).filter(|c| !c.is_left) {
            c.is_left = true;
            self.metrics.meet(Limit::Turn);
            self.effort.left.push_back(conn);
        }
    }

    /// The price of a request that has to wait, as the tree is now.
    pub(super) fn price(&self, op: Option<OpCode>, payload: &[u8]) -> Price {
        let node = |reader: &mut Reader<'_>| reader.string().ok().and_then(|path| self.tree.get(&path));
        let reader = &mut Reader::new(payload.get(RequestHeader::BYTES..).unwrap_or_default());
        let answer = match op {
            Some(OpCode::GetData) => node(reader).map_or(0, |node| bytes(node.data().map_or(0, <[u8]>::len))),
            Some(OpCode::GetChildren | OpCode::GetChildren2) => {
                node(reader).map_or(0, |node| node.num_children() as Price * ENTRY)
            }
            // The real price is not known, so no other request may wait with this one.
            Some(OpCode::GetEphemerals | OpCode::MultiRead | OpCode::SetWatches | OpCode::SetWatches2) => {
                self.effort.line_max()
            }
            _ => 0,
        };
        REQUEST + bytes(payload.len()) + answer
    }
}
