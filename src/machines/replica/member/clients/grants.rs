//! A reconnection is answered when its logged move is committed, so that its first read shows the writes of the old
//! connection. If the disks are slow it is answered earlier, as in ZooKeeper. Its writes and syncs wait for the move anyway.

use std::collections::{BTreeSet, VecDeque};

use ringkeeper_state::mail::AnswerKind;
use ringkeeper_wire::base::{Instant, Origin, Zxid};
use ringkeeper_wire::marks::mark;

use crate::replica::member::events::Context;

const WAIT_MS: u64 = 100;

/// The reconnections whose moves are not committed, oldest first.
#[derive(Default)]
pub struct Grants(VecDeque<Grant>);

struct Grant {
    to: Origin,
    zxid: Zxid,
    /// The client may have seen this commit elsewhere. Here it may still wait behind a sync.
    committed: Zxid,
    /// `None` once it is answered.
    since: Option<Instant>,
}

impl Grants {
    /// The answer to this connection waits behind the last proposal.
    pub fn on_queued(&mut self, to: Origin, cx: &Context<'_>) {
        self.0.push_back(Grant {
            to,
            zxid: cx.core.zxids.proposed,
            committed: cx.core.zxids.committed,
            since: Some(cx.now.mono),
        });
    }

    pub fn tick(&mut self, cx: &mut Context<'_>) {
        self.0.retain(|grant| grant.zxid > cx.core.zxids.committed);
        let is_due = |since: &mut Instant| {
            cx.now.mono.millis_since(*since) >= WAIT_MS && mark("a reconnection waits for no disk")
        };
        let shown = self
            .0
            .iter_mut()
            .filter(|grant| !(grant.committed > cx.core.zxids.released && mark("an early grant waits for the shards")));
        let due = BTreeSet::from_iter(shown.filter_map(|grant| grant.since.take_if(is_due).map(|_| grant.to)));
        if due.is_empty() {
            return;
        }
        for answer in
            cx.core.waiting.take_answers(|_, it| matches!(it.kind, AnswerKind::Granted { .. }) && due.contains(&it.to))
        {
            cx.core.answer_now(answer.to, answer.kind, cx.out);
        }
    }

    /// Takes the connections whose moves lie behind `zxid`. If a move is cut, another member may keep the old connection.
    pub fn take_behind(&mut self, zxid: Zxid) -> impl Iterator<Item = Origin> {
        self.0.drain(..).filter(move |grant| grant.zxid > zxid).map(|grant| grant.to)
    }
}
