//! Detects slow requests (`ringkeeper.slowRequestMs`): slow writes, and large reads whose client receives the reply
//! slowly. Detection costs a write two comparisons, and costs a short read nothing.
//!
//! A reply that is late, or is queued after much unsent output, is tracked until the socket accepts it. The next tick
//! sends the slow requests to the replica, which works out where the time was spent.

use std::collections::BTreeMap;

use ringkeeper_state::mail::{Answer, AnswerKind, Body, Entry, SlowRequestFacts, ToReplica};
use ringkeeper_state::tree::Change;
use ringkeeper_wire::base::{ConnId, Instant, Now, Zxid, limits};
use ringkeeper_wire::codec::opcode::OpCode;
use ringkeeper_wire::codec::request::first_path;

use crate::shard::clients::Clients;
use crate::shard::clients::conn::Phase;
use crate::shard::reads::serve::RequestMeta;
use crate::shard::{Effects, Settings};

/// A reply is tracked if at least this much unsent output precedes it.
pub(crate) const BACKLOG_BYTES: usize = 256 << 10;

#[derive(Debug, Default)]
pub(crate) struct SlowReplies {
    /// For each connection, the tracked replies that are still in its output buffer.
    unsent: BTreeMap<ConnId, TrackedReplies>,
    /// The number of replies in all of `unsent`. At most `limits::SLOW_REQUESTS`.
    unsent_count: usize,
    /// The slow requests to report at the next tick.
    slow: Vec<SlowRequestFacts>,
}

#[derive(Debug, Default)]
struct TrackedReplies {
    /// The length of the connection's output at the last check.
    output_bytes: usize,
    /// The tracked replies. Each has the number of output bytes that must still be sent before the reply has left. The
    /// number may be too high, because new output hides some of the progress.
    replies: Vec<(usize, SlowRequestFacts)>,
}

/// The request that a long reply answers.
#[derive(Clone, Copy, Debug)]
pub(crate) struct AnsweredRead {
    pub meta: RequestMeta,
    pub zxid: Zxid,
    pub at: Now,
}

impl SlowReplies {
    /// Called when a large, zero-copy reply has been sent. Records the read if sending was slow. Nothing else would
    /// reveal that delay, because the client's later requests are not timed until the reply is out.
    pub(crate) fn on_zero_copy_reply_sent(
        &mut self,
        clients: &Clients,
        settings: &Settings,
        conn: ConnId,
        read: &AnsweredRead,
        path: Option<&str>,
        now: Instant,
    ) {
        let was_slow = now.millis_since(read.at.mono) >= settings.slow_ms.max(1);
        let Some(c) = clients.conns.get(conn).filter(|_| was_slow) else { return };
        let request = SlowRequestFacts {
            op: read.meta.op,
            path: path.map(|path| truncated_path(path.as_bytes())),
            error: None,
            session: c.session,
            peer: c.peer,
            zxid: read.zxid,
            wall: read.at.wall,
            arrived: read.meta.arrived,
            answered: read.at.mono,
            sent: now,
        };
        self.record_if_slow(request, settings.slow_ms);
    }

    /// Begins to track the answer in `entry`, which has just been written to the connection's output.
    #[cold]
    pub(crate) fn track_reply(
        &mut self,
        clients: &mut Clients,
        settings: &Settings,
        conn: ConnId,
        meta: &RequestMeta,
        entry: &Entry,
        now: Now,
    ) {
        let Some(Answer { kind: AnswerKind::Reply { error, body, .. }, .. }) = &entry.answer else { return };
        let Some(c) = clients.conns.get(conn) else { return };
        let is_late = now.mono.millis_since(meta.arrived) >= settings.slow_ms;
        // Track every late reply. Track a timely reply only if the connection has no tracked reply yet, because one is
        // enough to show that the client reads slowly. A `slow_ms` of `u64::MAX` turns detection off.
        let should_track = is_late || settings.slow_ms != u64::MAX && !self.unsent.contains_key(&conn);
        if !should_track {
            return;
        }
        let request = SlowRequestFacts {
            op: meta.op,
            path: path_of(meta.op, body, entry),
            error: *error,
            session: c.session,
            peer: c.peer,
            zxid: entry.zxid,
            wall: now.wall,
            arrived: meta.arrived,
            answered: now.mono,
            sent: now.mono,
        };
        if self.unsent_count >= limits::SLOW_REQUESTS {
            return self.record_if_slow(request, settings.slow_ms);
        }
        let unsent = self.unsent.entry(conn).or_default();
        unsent.output_bytes = c.output.len();
        unsent.replies.push((c.output.len(), request));
        self.unsent_count += 1;
        // Makes the shard call `check_unsent` when this connection's output is flushed.
        clients.awaiting_flush.insert(conn);
    }

    /// Checks which of a connection's tracked replies have been sent.
    #[cold]
    pub(crate) fn check_unsent(&mut self, clients: &mut Clients, settings: &Settings, conn: ConnId, now: Instant) {
        let Some(mut unsent) = self.unsent.remove(&conn) else { return };
        let output = clients.conns.get(conn).map(|c| c.output.len());
        let sent_bytes = unsent.output_bytes.saturating_sub(output.unwrap_or(0));
        unsent.output_bytes = output.unwrap_or(0);
        for (bytes_until_sent, request) in &mut unsent.replies {
            *bytes_until_sent = bytes_until_sent.saturating_sub(sent_bytes);
            // If the connection has closed, keep the time of the previous check, when the reply was last known to wait.
            request.sent = if output.is_some() { now } else { request.sent };
        }
        for (_, request) in unsent.replies.extract_if(.., |(bytes_until_sent, _)| *bytes_until_sent == 0) {
            self.unsent_count -= 1;
            self.record_if_slow(request, settings.slow_ms);
        }
        if !unsent.replies.is_empty() {
            self.unsent.insert(conn, unsent);
            if clients.conns.get(conn).is_some_and(|c| c.phase == Phase::Live) {
                clients.awaiting_flush.insert(conn);
            }
        }
    }

    pub(crate) fn report_slow(&mut self, clients: &mut Clients, settings: &Settings, now: Instant, out: &mut Effects) {
        for conn in self.unsent.keys().copied().collect::<Vec<_>>() {
            self.check_unsent(clients, settings, conn, now);
        }
        if !self.slow.is_empty() {
            out.mail.push(ToReplica::Slow(std::mem::take(&mut self.slow)));
        }
    }

    /// Adds the request to the next report, if it was slow and the report is not full.
    fn record_if_slow(&mut self, request: SlowRequestFacts, slow_ms: u64) {
        if request.sent.millis_since(request.arrived) >= slow_ms && self.slow.len() < limits::SLOW_REQUESTS {
            self.slow.push(request);
        }
    }
}

/// The shard has not kept the request, so its path is taken from the reply or the changes.
fn path_of(op: OpCode, body: &Body, entry: &Entry) -> Option<Box<str>> {
    let path = match (op, body) {
        // `Body::Refused` has the body of the failed request. These operations do not start with a path.
        (OpCode::Multi | OpCode::Reconfig | OpCode::CloseSession, Body::Refused(_)) => None,
        (_, Body::Refused(record)) | (OpCode::Sync, Body::Encoded(record)) => first_path(record),
        _ => entry.changes.iter().find_map(|change| match change {
            Change::Insert { node, .. }
            | Change::Remove { node, .. }
            | Change::SetData { node, .. }
            | Change::SetAcl { node, .. } => Some(node.path().as_bytes()),
            _ => None,
        }),
    };
    path.map(truncated_path)
}

fn truncated_path(path: &[u8]) -> Box<str> {
    String::from_utf8_lossy(&path[..path.len().min(limits::SLOW_PATH_BYTES)]).into()
}
