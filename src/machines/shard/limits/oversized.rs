//! Handles requests that are longer than `jute.maxbuffer`. ZooKeeper closes the connection (parity W-02). We make three
//! exceptions:
//!
//! - A multiRead is accepted if it fits into the client memory. For this reason `/keeper/max_request_size` announces no
//!   limit.
//! - A client that has read ClickHouse Keeper's feature flags gets an error for any other oversized request, and stays
//!   connected.
//! - With `ringkeeper.refuseOversizedWrites`, so does any client for a single create or setData. A multi is left out,
//!   because some clients repeat its operations one by one after a lost connection, but not after an error.

use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;

use ringkeeper_state::mail::metrics::Counter;
use ringkeeper_wire::base::{ConnId, ErrorCode, Instant, Now, Throttle};
use ringkeeper_wire::codec::frame::LENGTH_BYTES;
use ringkeeper_wire::codec::opcode::OpCode;
use ringkeeper_wire::codec::request::{RequestHeader, multi_header};
use ringkeeper_wire::codec::{Malformed, Reader};

use crate::shard::clients::conn::Phase;
use crate::shard::reads::announced::KeeperFlagsRead;
use crate::shard::writes::rejection::Rejection;
use crate::shard::{Effects, Shard, limits::budget};

const HEAD_BYTES: usize = LENGTH_BYTES + RequestHeader::BYTES;

/// How much of an oversized frame is read to *name* the request, that is, to log its operation and path. A longer path
/// is cut off.
const NAMING_BYTES: usize = 512;

/// How long a connection that is going to be closed may take to send those bytes. The C client sends a frame's length
/// by itself.
const NAMING_WAIT_MS: u64 = 250;

const RECENT_COUNT_MAX: usize = 4;

/// A request that was refused for its length, for `ringkeeper status`.
#[derive(Clone, Debug)]
pub struct OversizedRequest {
    pub at: Instant,
    pub peer: SocketAddr,
    /// The length that `jute.maxbuffer` is compared with.
    pub bytes: usize,
    /// The request's path, or that of a multi's first operation. It is the client's text, and may be invalid.
    pub path: Option<String>,
}

/// The length, the operation and the path of a request, as far as they are known.
type Named = (usize, Option<OpCode>, Option<String>);

pub(crate) struct OversizedLog {
    /// Separate from the log of other faults, which could otherwise crowd these lines out.
    log: Throttle,
    /// Newest first, and one for each address and path.
    recent: VecDeque<OversizedRequest>,
    /// The connections that are closed once their request can be named: since when, and the request's length.
    unnamed: BTreeMap<ConnId, (Instant, usize)>,
}

impl Default for OversizedLog {
    fn default() -> OversizedLog {
        OversizedLog { log: Throttle::new(10, 10_000), recent: VecDeque::new(), unnamed: BTreeMap::new() }
    }
}

/// A request that is arriving, or a whole multiRead whose header waits in the connection's queue.
#[derive(Debug)]
pub(crate) struct Oversized {
    header: RequestHeader,
    /// The part of the body that has arrived. Empty if the request is refused.
    pub record: Vec<u8>,
    /// The bytes of the body that have not arrived yet.
    missing_bytes: usize,
    /// If set, the body is discarded, and the client gets this error after the last byte.
    refusal: Option<ErrorCode>,
}

impl Oversized {
    pub(crate) fn is_arriving(&self) -> bool {
        self.missing_bytes > 0
    }
}

/// The header and body length of the first frame. `None` if the header is incomplete or the frame has no body.
pub(crate) fn parse_frame_head(bytes: &[u8]) -> Option<(RequestHeader, usize)> {
    let reader = &mut Reader::new(bytes);
    let length = usize::try_from(reader.i32().ok()?).ok().filter(|length| *length > RequestHeader::BYTES)?;
    Some((RequestHeader::decode(reader).ok()?, length - RequestHeader::BYTES))
}

fn is_single_write(op: OpCode) -> bool {
    matches!(op, OpCode::Create | OpCode::Create2 | OpCode::CreateContainer | OpCode::CreateTtl | OpCode::SetData)
}

/// The path at the start of a request. `None` for operations that start with another field, such as a login's secret.
fn path_of(op: OpCode, record: &[u8]) -> Option<String> {
    let reader = &mut Reader::new(record);
    if op == OpCode::Multi {
        multi_header(reader).ok()??;
    } else if !is_single_write(op) && !matches!(op, OpCode::SetAcl | OpCode::Delete) && !OpCode::is_path_read(op.code())
    {
        return None;
    }
    let length = usize::try_from(reader.i32().ok()?).ok()?;
    let path = reader.rest();
    Some(String::from_utf8_lossy(&path[..length.min(path.len())]).into_owned())
}

impl Shard {
    /// Handles a frame whose length is negative or above the limit. Returns the number of bytes consumed.
    #[cold]
    #[inline(never)]
    pub(crate) fn begin_oversized(
        &mut self,
        conn: ConnId,
        bytes: &[u8],
        fault: Malformed,
        now: Now,
        out: &mut Effects,
    ) -> usize {
        let Some(c) = self.clients.conns.get(conn) else { return 0 };
        let Some(frame_bytes) = Reader::new(bytes).i32().ok().and_then(|length| usize::try_from(length).ok()) else {
            self.clients.close_for_fault(conn, fault.0, now, out);
            return 0;
        };
        // The exceptions apply only to a client that has any required login.
        let is_admitted = self.clients.access.would_accept_login(&self.settings, c);
        let is_keeper_client = c.extras.flags_read() != KeeperFlagsRead::Never;
        let first_bytes = &bytes[..bytes.len().min(NAMING_BYTES).min(LENGTH_BYTES + frame_bytes)];
        let head = parse_frame_head(first_bytes);
        let op = head.and_then(|(header, _)| OpCode::from_i32(header.op));
        let is_multi_read = is_admitted && op == Some(OpCode::MultiRead);
        let gets_error = self.settings.refuses_oversized_writes && op.is_some_and(is_single_write) || is_keeper_client;
        let stays_connected = is_multi_read || is_admitted && gets_error;
        if !is_multi_read && first_bytes.len() < NAMING_BYTES.min(LENGTH_BYTES + frame_bytes) {
            let may_stay = stays_connected || head.is_none() && is_admitted && self.settings.refuses_oversized_writes;
            if !may_stay {
                self.oversized.unnamed.entry(conn).or_insert((now.mono, frame_bytes));
            }
            return 0;
        }
        self.oversized.unnamed.remove(&conn);
        let path = || path_of(op?, &first_bytes[HEAD_BYTES..]);
        let Some((header, length)) = head.filter(|_| stays_connected) else {
            self.close_for_oversized(conn, (frame_bytes, op, path()), now, out);
            return 0;
        };
        let refusal = if is_multi_read {
            (length > self.reads().read_bytes_max()).then(|| self.reads().on_read_refused(conn, length, now))
        } else {
            self.report_oversized(conn, (frame_bytes, op, path()), "it is refused", now.mono);
            Some(ErrorCode::BadArguments)
        };
        let request = Oversized { header, record: Vec::new(), missing_bytes: length, refusal };
        HEAD_BYTES + self.receive_oversized(conn, request, &bytes[HEAD_BYTES..], now, out)
    }

    fn close_for_oversized(&mut self, conn: ConnId, request: Named, now: Now, out: &mut Effects) {
        let outcome = if self.settings.refuses_oversized_writes {
            "closing the connection, because ringkeeper.refuseOversizedWrites covers only a single create or setData"
        } else {
            "closing the connection. With ringkeeper.refuseOversizedWrites=true, a single create or setData gets an \
             error instead"
        };
        self.report_oversized(conn, request, outcome, now.mono);
        self.clients.close_after_fault(conn, out);
    }

    /// Counts and logs the request, and keeps it for `ringkeeper status`.
    fn report_oversized(&mut self, conn: ConnId, (bytes, op, path): Named, outcome: &str, now: Instant) {
        let Some(c) = self.clients.conns.get(conn).filter(|c| c.phase != Phase::Closing) else { return };
        self.counters.metrics.count(Counter::LargeRequestsRejected);
        if let Some(left_out) = self.oversized.log.allow(now) {
            let (bytes_max, op) = (self.settings.frame_bytes_max, op.map(tracing::field::debug));
            tracing::warn!(
                code = "RK4006", peer = %c.peer, session = %c.session, op, path, bytes, bytes_max, left_out,
                "a client's request is longer than jute.maxbuffer: {outcome}"
            );
        }
        let recent = &mut self.oversized.recent;
        recent.retain(|it| (it.peer.ip(), &it.path) != (c.peer.ip(), &path));
        recent.push_front(OversizedRequest { at: now, peer: c.peer, bytes, path });
        recent.truncate(RECENT_COUNT_MAX);
    }

    /// At each tick: closes the connections that have sent too little of an oversized request to name it.
    pub(crate) fn close_unnamed_oversized(&mut self, now: Now, out: &mut Effects) {
        let is_overdue =
            |_: &ConnId, (since, _): &mut (Instant, usize)| now.mono.millis_since(*since) >= NAMING_WAIT_MS;
        for (conn, (_, bytes)) in Vec::from_iter(self.oversized.unnamed.extract_if(.., is_overdue)) {
            self.close_for_oversized(conn, (bytes, None, None), now, out);
        }
    }

    /// Reports the oversized request of a client that has left before it could be named.
    pub(crate) fn report_unnamed_oversized(&mut self, conn: ConnId) {
        if let Some((since, bytes)) = self.oversized.unnamed.remove(&conn) {
            self.report_oversized(conn, (bytes, None, None), "the client has closed the connection", since);
        }
    }

    /// The last few oversized requests of the past `ms` milliseconds, newest first.
    pub fn oversized_within(&self, ms: u64, now: Now) -> Vec<OversizedRequest> {
        self.oversized.recent.iter().filter(|it| now.mono.millis_since(it.at) <= ms).cloned().collect()
    }

    /// Takes the next bytes of a request that is arriving, and returns how many. `None` if there is no such request.
    #[inline(never)]
    pub(crate) fn continue_oversized(
        &mut self,
        conn: ConnId,
        bytes: &[u8],
        now: Now,
        out: &mut Effects,
    ) -> Option<usize> {
        let request =
            self.clients.conns.get_mut(conn)?.extras.get_or_create().oversized.take_if(|it| it.is_arriving())?;
        let used = self.receive_oversized(conn, request, bytes, now, out);
        // Keeps the input offset for linearizable reads up to date.
        self.on_input_consumed(conn, (used, bytes.len()), None, out);
        Some(used)
    }

    /// Stores or discards the next bytes of the body, and returns how many. After the last byte, queues the multiRead
    /// or refuses the request.
    fn receive_oversized(
        &mut self,
        conn: ConnId,
        mut request: Oversized,
        bytes: &[u8],
        now: Now,
        out: &mut Effects,
    ) -> usize {
        let used = bytes.len().min(request.missing_bytes);
        let length = request.record.len() + used;
        request.missing_bytes -= used;
        self.clients.budget.charge(budget::cost_of_bytes(used));
        match request.refusal {
            Some(_) => {}
            None if self.reads().free_memory_for_read(conn, length, now, out) => {
                request.record.extend_from_slice(&bytes[..used])
            }
            None => {
                (request.record, request.refusal) = (Vec::new(), Some(self.reads().on_read_refused(conn, length, now)))
            }
        }
        let Oversized { header, refusal, missing_bytes, .. } = request;
        let Some(c) = self.clients.conns.get_mut(conn) else { return used };
        // The client's pings are stuck behind this long request, so its bytes keep the session alive instead.
        self.liveness.touch(c, now.mono);
        // Keep the request while it is incomplete, or until it is served.
        c.extras.get_or_create().oversized = (missing_bytes > 0 || refusal.is_none()).then_some(request);
        if missing_bytes > 0 {
            return used;
        }
        c.stats.received += 1;
        self.counters.stats.received += 1;
        match refusal {
            Some(error) => self.replies().refuse(conn, header.xid, Rejection::of_request(header.op, &[], error), out),
            None => {
                // Only the header is queued. The body stays in `extras` until the request is served.
                let payload = [header.xid.0, header.op].map(i32::to_be_bytes);
                self.enqueue_local(conn, Some(OpCode::MultiRead), payload.as_flattened(), now);
            }
        }
        // The queued request and any further input are served when the shard next gives this connection CPU time.
        self.clients.defer(&mut self.counters, conn);
        used
    }
}
