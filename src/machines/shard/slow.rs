//! Finds the slow writes. A write pays two comparisons for it, and a read runs none of this code.
//!
//! A reply that is late, or stands behind much unsent output, is followed until the socket has taken it. The slow ones go to the
//! replica at the next tick, which knows where their time went.

use std::collections::BTreeMap;

use ringkeeper_state::mail::{Answer, AnswerKind, Body, Entry, Late, ToReplica};
use ringkeeper_state::tree::Change;
use ringkeeper_wire::base::{ConnId, Instant, Now, limits};
use ringkeeper_wire::codec::opcode::OpCode;
use ringkeeper_wire::codec::request::first_path;

use super::conn::Phase;
use super::serve::Asked;
use super::{Effects, Shard};

/// A reply behind so much output may have to wait for its client.
pub(super) const BACKLOG_BYTES: usize = 256 << 10;

#[derive(Debug, Default)]
pub(super) struct Stragglers {
    unsent: BTreeMap<ConnId, Unsent>,
    unsent_count: usize,
    /// For the next tick.
    slow: Vec<Late>,
}

#[derive(Debug, Default)]
struct Unsent {
    /// The length of the connection's output at the last look.
    output_bytes: usize,
    /// Each with the bytes that must leave before it has left, at most.
    replies: Vec<(usize, Late)>,
}

impl Shard {
    /// The answer in `entry` has just been written to the connection's output.
    #[cold]
    pub(super) fn follow_reply(&mut self, conn: ConnId, asked: &Asked, entry: &Entry, now: Now) {
        let Some(Answer { kind: AnswerKind::Reply { error, body, .. }, .. }) = &entry.answer else { return };
        let Some(c) = self.conns.get(conn) else { return };
        let stragglers = &mut self.stats.stragglers;
        let is_late = now.mono.millis_since(asked.arrived) >= self.settings.slow_ms;
        // Of the replies that only wait for their client, one at a time tells the story.
        let is_wanted = is_late || self.settings.slow_ms != u64::MAX && !stragglers.unsent.contains_key(&conn);
        if !is_wanted {
            return;
        }
        let late = Late {
            op: asked.op,
            path: path_of(asked.op, body, entry),
            error: *error,
            session: c.session,
            peer: c.peer,
            zxid: entry.zxid,
            wall: now.wall,
            arrived: asked.arrived,
            answered: now.mono,
            sent: now.mono,
        };
        if stragglers.unsent_count >= limits::SLOW_REQUESTS {
            return stragglers.keep(late, self.settings.slow_ms);
        }
        let unsent = stragglers.unsent.entry(conn).or_default();
        unsent.output_bytes = c.output.len();
        unsent.replies.push((c.output.len(), late));
        stragglers.unsent_count += 1;
        self.blocked.insert(conn);
    }

    /// Looks at which of a connection's followed replies have left.
    #[cold]
    pub(super) fn look_at_unsent(&mut self, conn: ConnId, now: Instant) {
        let stragglers = &mut self.stats.stragglers;
        let Some(mut unsent) = stragglers.unsent.remove(&conn) else { return };
        let output = self.conns.get(conn).map(|c| c.output.len());
        let left = unsent.output_bytes.saturating_sub(output.unwrap_or(0));
        unsent.output_bytes = output.unwrap_or(0);
        for (ahead, late) in &mut unsent.replies {
            *ahead = ahead.saturating_sub(left);
            // A connection that is gone was last seen waiting at the look before.
            late.sent = if output.is_some() { now } else { late.sent };
        }
        for (_, late) in unsent.replies.extract_if(.., |(ahead, _)| *ahead == 0) {
            stragglers.unsent_count -= 1;
            stragglers.keep(late, self.settings.slow_ms);
        }
        if !unsent.replies.is_empty() {
            stragglers.unsent.insert(conn, unsent);
            if self.conns.get(conn).is_some_and(|c| c.phase == Phase::Live) {
                self.blocked.insert(conn);
            }
        }
    }

    pub(super) fn report_slow(&mut self, now: Instant, out: &mut Effects) {
        for conn in self.stats.stragglers.unsent.keys().copied().collect::<Vec<_>>() {
            self.look_at_unsent(conn, now);
        }
        if !self.stats.stragglers.slow.is_empty() {
            out.mail.push(ToReplica::Slow(std::mem::take(&mut self.stats.stragglers.slow)));
        }
    }
}

impl Stragglers {
    fn keep(&mut self, late: Late, slow_ms: u64) {
        if late.sent.millis_since(late.arrived) >= slow_ms && self.slow.len() < limits::SLOW_REQUESTS {
            self.slow.push(late);
        }
    }
}

/// The shard has not kept the request, so its path is taken from what came of it.
fn path_of(op: OpCode, body: &Body, entry: &Entry) -> Option<Box<str>> {
    let path = match (op, body) {
        (OpCode::Multi | OpCode::Reconfig | OpCode::CloseSession, Body::Refused(_)) => None,
        (_, Body::Refused(record)) | (OpCode::Sync, Body::Encoded(record)) => first_path(record),
        _ => entry.changes.iter().find_map(|change| match change {
            Change::Insert { node, .. }
            | Change::Remove { node, .. }
            | Change::SetData { node, .. }
            | Change::SetAcl { node, .. } => Some(node.path().as_bytes()),
            _ => None,
        }),
    }?;
    Some(String::from_utf8_lossy(&path[..path.len().min(limits::SLOW_PATH_BYTES)]).into())
}
