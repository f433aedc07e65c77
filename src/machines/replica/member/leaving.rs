//! A member is about to stop. It takes no new clients, hands its leadership over, and sends its clients to the other members a
//! few at a time, so that they do not all come there at once. The last few stay for the orderly stop.

use ringkeeper_wire::base::{Instant, Origin};

use super::handing_over::WAIT_MS_MAX;
use super::succession::PREPARE_MS_MAX;
use super::{Member, Turn};
use crate::replica::Replica;

/// Clients leave faster than the operator has said if they would take longer. Containers are killed after ten seconds.
const DRAIN_MS_MAX: u64 = 5_000;

/// How long a leader waits for its successor.
const HAND_OVER_MS_MAX: u64 = PREPARE_MS_MAX + WAIT_MS_MAX;

pub enum Leaving {
    HandingOver { since: Instant },
    Draining { clients: Vec<Origin>, per_tick: usize, next: Instant },
}

impl Member {
    /// Takes the next step. Returns whether the server may stop now.
    pub fn keep_leaving(&mut self, turn: &mut Turn<'_>) -> bool {
        let now = turn.now.mono;
        match &mut self.leaving {
            None => {
                self.leaving = Some(Leaving::HandingOver { since: now });
                if self.orders()
                    && let Err(why) = self.ask_successor(None, turn)
                {
                    tracing::info!(why, "leadership is not handed over");
                }
            }
            Some(Leaving::HandingOver { since }) => {
                let is_asking = self.voting.asked.is_some_and(|(_, at)| now.millis_since(at) <= PREPARE_MS_MAX);
                if (is_asking || self.hand_over.is_some()) && now.millis_since(*since) <= HAND_OVER_MS_MAX {
                    return false;
                }
                self.leaving = Some(self.begin_draining(turn));
            }
            Some(Leaving::Draining { next, .. }) if now < *next => return false,
            Some(Leaving::Draining { clients, per_tick, .. }) if clients.len() <= *per_tick => return true,
            Some(Leaving::Draining { clients, per_tick, next }) => {
                *next = next.plus_ms(Replica::TICK_MS);
                for client in clients.split_off(clients.len() - *per_tick) {
                    self.hang_up(client, turn);
                }
                return false;
            }
        }
        self.keep_leaving(turn)
    }

    /// A member that still leads keeps its clients: the others will hang up on theirs when it stops.
    fn begin_draining(&self, turn: &Turn<'_>) -> Leaving {
        let sessions = turn.core.sessions.iter().filter(|_| !self.leads());
        let clients: Vec<Origin> = sessions.filter_map(|(session, _)| turn.core.client_of(session)).collect();
        let per_second = self.settings.drain_per_second.max(clients.len() as u64 * 1000 / DRAIN_MS_MAX);
        let per_tick = (per_second * Replica::TICK_MS).div_ceil(1000).max(1) as usize;
        if clients.len() > per_tick {
            tracing::info!(clients = clients.len(), per_second, "sending clients to the other members");
        }
        Leaving::Draining { clients, per_tick, next: turn.now.mono }
    }
}
