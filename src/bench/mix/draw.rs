//! Draws a connection's next request from a weighted mix, and encodes it.
//!
//! All connections share the znodes of the setup, which are never deleted. Apart from those, a connection uses only
//! znodes that it has created itself. The server executes a connection's requests in order, so the connection can use a
//! new znode without waiting for the reply to the create.

use ringkeeper_wire::base::SplitMix64;

use super::compile::{Data, Mix, Op, Paths, WeightedOps};
use super::setup::LETTERS;
use super::spec::Size;
use crate::plan::RequestInfo;
use crate::wire::{Ask, FrameWriter};

/// The state of one connection.
pub(crate) struct ConnState {
    /// Number among all connections of the benchmark run; part of the names of the znodes it creates.
    pub conn: u32,
    /// Requests it has issued.
    pub step: u64,
    names_generated: u64,
    /// The znodes that the connection has created and not deleted. A request chooses from a stock, such as the children
    /// of one parent.
    stocks: Vec<Vec<ZnodeRef>>,
    /// The path of the request that is being written.
    path: Vec<u8>,
}

impl ConnState {
    pub(crate) fn new(conn: u32) -> ConnState {
        ConnState { conn, step: 0, names_generated: 0, stocks: Vec::new(), path: Vec::new() }
    }
}

/// A compact reference to a znode: its index in the setup, or the values from which its name was generated.
#[derive(Clone, Copy)]
enum ZnodeRef {
    Setup(u32),
    Created { under: u32, name_length: u16, number: u64 },
}

impl Mix {
    /// The first state of connection `conn`: no znode is created yet.
    pub(crate) fn new_conn_state(&self, conn: u32) -> ConnState {
        ConnState { stocks: vec![Vec::new(); self.stocks], ..ConnState::new(conn) }
    }

    /// Appends the connection's next request to `out`, and returns its kind.
    // Not inlined, so that `Plan::next` stays small for the template workloads.
    #[inline(never)]
    pub(crate) fn next(&self, rng: &mut SplitMix64, state: &mut ConnState, xid: i32, out: &mut Vec<u8>) -> RequestInfo {
        // A request is unavailable only while its stocks are empty. But every stock is filled by some create in the
        // mix, and a create is always available. So `draw` always finds a request.
        let chosen = self.requests.draw(rng, state).expect("a request that can be asked");
        let multi = match chosen {
            Op::Multi { op, size, parts } => {
                let frame = self.parts(rng, state, *size, parts, FrameWriter::request(out, xid, *op));
                frame.end_of_parts().finish();
                true
            }
            single => {
                self.draw_operation(single, rng, state, |ask| ask.request(out, xid));
                false
            }
        };
        RequestInfo { kind: chosen.kind(), multi, op: 0 }
    }

    /// Appends the operations of a multi: `size` random operations, or without a size one of each.
    fn parts<'a>(
        &self,
        rng: &mut SplitMix64,
        state: &mut ConnState,
        size: Option<Size>,
        parts: &WeightedOps,
        mut frame: FrameWriter<'a>,
    ) -> FrameWriter<'a> {
        match size {
            Some(size) => {
                for _ in 0..size.draw(rng) {
                    let Some(part) = parts.draw(rng, state) else { break };
                    frame = self.draw_operation(part, rng, state, |ask| frame.part(&ask));
                }
            }
            None => {
                for part in &parts.ops {
                    if part.is_available(state) {
                        frame = self.draw_operation(part, rng, state, |ask| frame.part(&ask));
                    }
                }
            }
        }
        frame
    }

    /// Draws path and value of one operation and hands it to `write`.
    fn draw_operation<T>(
        &self,
        op: &Op,
        rng: &mut SplitMix64,
        state: &mut ConnState,
        write: impl FnOnce(Ask<'_>) -> T,
    ) -> T {
        match op {
            Op::Create { under, name_length, data, delete_threshold, stock } => {
                // A configured share of the creates (`delete_threshold` out of 2^32) deletes an earlier znode instead.
                if let Some(stock) = stock.map(|stock| &mut state.stocks[stock])
                    && !stock.is_empty()
                    && rng.below(1 << 32) < *delete_threshold
                {
                    let znode = stock.swap_remove(rng.below(stock.len() as u64) as usize);
                    self.write_path(znode, &mut state.path);
                    return write(Ask::Delete { path: &state.path });
                }
                // Unique across all connections.
                let number = state.names_generated * self.connections as u64 + u64::from(state.conn);
                state.names_generated += 1;
                let name_length = name_length.draw(rng) as u16;
                let under = under[rng.below(under.len() as u64) as usize];
                let znode = ZnodeRef::Created { under, name_length, number };
                if let Some(stock) = stock {
                    state.stocks[*stock].push(znode);
                }
                self.write_path(znode, &mut state.path);
                write(Ask::Create { path: &state.path, data: self.value(data, rng) })
            }
            Op::Set { at, data } => {
                self.write_path(at.draw(rng, state), &mut state.path);
                write(Ask::SetData { path: &state.path, data: self.value(data, rng) })
            }
            Op::Read { op, at, watch_threshold } => {
                self.write_path(at.draw(rng, state), &mut state.path);
                let watch = *watch_threshold > 0 && rng.below(1 << 32) < *watch_threshold;
                write(Ask::Read { op: *op, path: &state.path, watch })
            }
            Op::Multi { .. } => unreachable!("a multi is written part by part"),
        }
    }

    fn value<'a>(&'a self, data: &'a Data, rng: &mut SplitMix64) -> &'a [u8] {
        match data {
            Data::Fixed(text) => text,
            Data::Random(size) => {
                let bytes = size.draw(rng) as usize;
                let at = rng.below((self.random_bytes.len() - bytes) as u64) as usize;
                &self.random_bytes[at..at + bytes]
            }
        }
    }

    fn write_path(&self, znode: ZnodeRef, path: &mut Vec<u8>) {
        path.clear();
        match znode {
            ZnodeRef::Setup(number) => path.extend_from_slice(self.znodes[number as usize].path.as_bytes()),
            ZnodeRef::Created { under, name_length, number } => {
                path.extend_from_slice(self.znodes[under as usize].path.as_bytes());
                path.push(b'/');
                write_name(number, name_length, path);
            }
        }
    }
}

/// Appends a random-looking name of `length` characters. Different numbers give different names, until the names of
/// this length run out.
pub(super) fn write_name(number: u64, length: u16, out: &mut Vec<u8>) {
    // The first ten characters encode `number` in base 62, and any further characters are random. The factor makes
    // consecutive numbers look unrelated. It is coprime to 62, so it never maps two numbers below `names` to one name.
    const DIGITS: u16 = 10;
    const FACTOR: u128 = 0x9e37_79b9_7f4a_7c15;
    let names = 62u128.pow(u32::from(length.min(DIGITS)));
    let mut digits = u128::from(number) * FACTOR % names;
    for _ in 0..length.min(DIGITS) {
        out.push(LETTERS[(digits % 62) as usize]);
        digits /= 62;
    }
    let mut rng = SplitMix64(number);
    out.extend((DIGITS..length).map(|_| LETTERS[rng.below(62) as usize]));
}

impl WeightedOps {
    /// Chooses an operation by weight. If it has no znode to work on, takes the next operation that has one.
    fn draw(&self, rng: &mut SplitMix64, state: &ConnState) -> Option<&Op> {
        let number = rng.below(*self.cumulative_weights.last()?);
        let first = self.cumulative_weights.partition_point(|limit| *limit <= number);
        self.ops[first..].iter().chain(&self.ops[..first]).find(|op| op.is_available(state))
    }
}

impl Op {
    fn is_available(&self, state: &ConnState) -> bool {
        match self {
            Op::Create { .. } => true,
            Op::Set { at, .. } | Op::Read { at, .. } => at.count(state) > 0,
            Op::Multi { parts, .. } => parts.ops.iter().any(|part| part.is_available(state)),
        }
    }
}

impl Paths {
    fn count(&self, state: &ConnState) -> usize {
        self.setup_indexes.len() + self.stocks.iter().map(|stock| state.stocks[*stock].len()).sum::<usize>()
    }

    /// Chooses a random znode. There must be at least one.
    fn draw(&self, rng: &mut SplitMix64, state: &ConnState) -> ZnodeRef {
        let mut at = rng.below(self.count(state) as u64) as usize;
        if let Some(number) = self.setup_indexes.get(at) {
            return ZnodeRef::Setup(*number);
        }
        at -= self.setup_indexes.len();
        for stock in &self.stocks {
            match state.stocks[*stock].get(at) {
                Some(znode) => return *znode,
                None => at -= state.stocks[*stock].len(),
            }
        }
        unreachable!("a number below the count")
    }
}
