//! What a member does for ClickHouse Keeper's clients beside their requests: it tells the shards whether Keeper's writes
//! may be announced, and carries out the words that move the leadership.

use ringkeeper_state::mail::ToShard;
use ringkeeper_wire::base::{Origin, ShardId};
use ringkeeper_zab::sessions::Ability;

use super::Member;
use super::events::Context;
use super::role::Role;
use crate::admin::KeeperWord;

impl Member {
    /// The leader has found whether every voter could order Keeper's writes.
    pub(super) fn set_keeper_writes(&mut self, are_on: bool, cx: &mut Context<'_>) {
        let were_on = std::mem::replace(&mut self.has_keeper_writes, are_on);
        for shard in (0..cx.core.settings.shard_count).filter(|_| are_on != were_on) {
            cx.out.mail.push((ShardId(shard), ToShard::KeeperWrites(are_on)));
        }
    }

    pub(super) fn tick_keeper(&mut self, cx: &mut Context<'_>) {
        if !self.orders() {
            return;
        }
        let leader = self.role.leader();
        let (are_on, candidate) = (leader.review_keeper_writes(), leader.take_candidate());
        self.set_keeper_writes(are_on, cx);
        if candidate.is_some()
            && let Err(why) = self.epoch_change.ask_successor(candidate, &mut self.role, cx)
        {
            tracing::info!(why = why.to_string(), "leadership is not handed over to the member that has asked for it");
        }
    }

    pub(super) fn on_keeper_word(&mut self, origin: Origin, word: [u8; 4], cx: &mut Context<'_>) {
        let outcome = match (KeeperWord::from_bytes(word), &mut self.role) {
            (Some(KeeperWord::Ydld), role) => match self.epoch_change.ask_successor(None, role, cx) {
                Ok(_) => "Sent yield leadership request to leader.".to_owned(),
                Err(why) => format!("Failed to yield leadership: {why}."),
            },
            (Some(KeeperWord::Rqld), role) if role.orders() => "This server leads already.".to_owned(),
            (Some(KeeperWord::Rqld), Role::Following(following))
                if !self.settings.observer && following.learner.leader_ability() >= Ability::LogsMoves =>
            {
                following.lease_requests.asks_to_lead = true;
                "Sent leadership request to leader.".to_owned()
            }
            (Some(KeeperWord::Rqld), _) => {
                "Failed to send leadership request: this server is no voter that follows ringkeeper.".to_owned()
            }
            _ => return cx.core.on_keeper_word(origin, word, cx.out),
        };
        cx.core.answer_word(origin, outcome + "\n", cx.out);
    }
}
