//! Which clients a member serves. When that changes, every client's connection ends.

use ringkeeper_state::mail::{AnswerKind, Service, ToShard};
use ringkeeper_wire::base::{Origin, ShardId};

use super::{Member, Turn};

impl Member {
    /// Which clients this server serves.
    pub fn service(&self) -> Service {
        self.service
    }

    /// Changes which clients are served. Connections of before are closed, and local sessions end.
    pub fn serve_clients(&mut self, service: Service, turn: &mut Turn<'_>) {
        if std::mem::replace(&mut self.service, service) == service {
            return;
        }
        self.local.clear();
        if service == Service::Everybody {
            turn.core.release(turn.out);
        }
        for shard in 0..turn.core.settings.shard_count {
            turn.out.mail.push((ShardId(shard), ToShard::Serve(service)));
        }
        self.begin_leases(turn);
    }

    /// Closes a client's connection without an answer: behind its earlier answers, or at once if there is no leader.
    pub fn hang_up(&mut self, origin: Origin, turn: &mut Turn<'_>) {
        if self.orders() {
            turn.core.answer(origin, AnswerKind::Hangup);
        } else {
            turn.core.answer_now(origin, AnswerKind::Hangup, turn.out);
        }
    }

    /// Closes every client's connection. A request that is logged may still be committed.
    pub fn hang_up_on_all(&mut self, turn: &mut Turn<'_>) {
        self.hand_over = None;
        self.rollover.told.clear();
        self.forwarding.clear();
        turn.core.waiting.forget_answers();
        // A shard that stands still may not know of this yet, and submit an old request of such a connection later.
        turn.core.sessions.disown(self.settings.me);
        self.serve_clients(Service::Nobody, turn);
    }
}
