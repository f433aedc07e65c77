//! ClickHouse Keeper compatibility in an ensemble. Tells the shards whether to advertise Keeper's additional write
//! operations, and handles Keeper's four-letter words `ydld` and `rqld`, which move the leadership.

use ringkeeper_wire::base::Origin;
use ringkeeper_zab::Leader;
use ringkeeper_zab::sessions::Ability;

use super::Member;
use super::clients::Clients;
use super::epoch_change::plan::EpochChange;
use super::events::Context;
use super::role::Role;
use crate::admin::KeeperWord;

/// On the leader: finds whether every voter could order Keeper's writes, and hands over to a voter that has sent
/// `rqld`.
pub(super) fn tick(leader: &mut Leader, clients: &mut Clients, epoch_change: &mut EpochChange, cx: &mut Context<'_>) {
    if !leader.is_established() {
        return;
    }
    clients.set_keeper_writes(leader.review_keeper_writes(), cx);
    if let Some(candidate) = leader.take_candidate()
        && let Err(why) = epoch_change.ask_successor(Some(candidate), Some(leader), cx)
    {
        tracing::info!(why = why.to_string(), "leadership is not handed over to the member that has asked for it");
    }
}

impl Member {
    /// `ydld` yields the leadership, and `rqld` requests it.
    pub(super) fn on_keeper_word(&mut self, origin: Origin, word: [u8; 4], cx: &mut Context<'_>) {
        let outcome = match (KeeperWord::from_bytes(word), &mut self.role) {
            (Some(KeeperWord::Ydld), role) => {
                match self.epoch_change.ask_successor(None, role.established_leader(), cx) {
                    Ok(_) => "Sent yield leadership request to leader.".to_owned(),
                    Err(why) => format!("Failed to yield leadership: {why}."),
                }
            }
            (Some(KeeperWord::Rqld), role) if role.orders_writes() => "This server leads already.".to_owned(),
            (Some(KeeperWord::Rqld), Role::Following(following))
                if !self.ensemble.settings.observer && following.learner.leader_ability() == Ability::Full =>
            {
                following.lease_requests.asks_to_lead = true;
                "Sent leadership request to leader.".to_owned()
            }
            (Some(KeeperWord::Rqld), _) => {
                "Failed to send leadership request: this server is not a voting follower of a ringkeeper leader."
                    .to_owned()
            }
            _ => return cx.core.on_keeper_word(origin, word, cx.out),
        };
        cx.core.answer_four_letter_word(origin, outcome + "\n", cx.out);
    }
}
