//! The graceful shutdown of a member. The member refuses new clients, and hands over leadership if it leads. Then it
//! disconnects its clients in small groups, so that they do not all reconnect to the other members at once. The last
//! group stays until the server stops.

use ringkeeper_wire::base::{Instant, Origin};

use super::sessions::disconnect;
use crate::replica::member::epoch_change::plan::{PLAN_MS_MAX, PREPARE_MS_MAX};
use crate::replica::member::events::Context;
use crate::replica::member::role::Role;
use crate::replica::{EnsembleSettings, Replica};

/// Draining takes at most this long, even if that exceeds `ringkeeper.drainPerSecond`.
/// Containers are killed after 10 s.
const DRAIN_MS_MAX: u64 = 5_000;

/// How long a leader waits for its successor.
const TRANSFER_MS_MAX: u64 = PREPARE_MS_MAX + PLAN_MS_MAX;

pub(super) enum Shutdown {
    /// Waiting for the handover of leadership, if there is one.
    Transferring { since: Instant },
    /// Disconnecting the remaining `clients`, one group per tick.
    Draining { clients: Vec<Origin>, group_size: usize, next_group_at: Instant },
}

impl Shutdown {
    /// Takes the next step. Returns whether the server may stop now.
    pub(super) fn advance(
        &mut self,
        is_transferring: bool,
        role: &Role,
        settings: &EnsembleSettings,
        cx: &mut Context<'_>,
    ) -> bool {
        let now = cx.now.mono;
        match self {
            Shutdown::Transferring { since } if is_transferring && now.millis_since(*since) <= TRANSFER_MS_MAX => false,
            Shutdown::Transferring { .. } => {
                *self = Shutdown::draining(role, settings, cx);
                self.advance(is_transferring, role, settings, cx)
            }
            Shutdown::Draining { next_group_at, .. } if now < *next_group_at => false,
            Shutdown::Draining { clients, group_size, .. } if clients.len() <= *group_size => true,
            Shutdown::Draining { clients, group_size, next_group_at } => {
                *next_group_at = next_group_at.plus_ms(Replica::TICK_MS);
                for client in clients.split_off(clients.len() - *group_size) {
                    disconnect(client, role, cx);
                }
                false
            }
        }
    }

    /// Plans the draining. A member that still leads drains no clients, because its stop will interrupt the other
    /// members too.
    fn draining(role: &Role, settings: &EnsembleSettings, cx: &Context<'_>) -> Shutdown {
        let connections =
            cx.core.session_table().iter().filter_map(|(session, _)| cx.core.sessions().connection_of(session));
        let clients: Vec<Origin> = if role.leads() { Vec::new() } else { connections.collect() };
        let per_second = settings.drain_per_second.max(clients.len() as u64 * 1000 / DRAIN_MS_MAX);
        let group_size = (per_second * Replica::TICK_MS).div_ceil(1000).max(1) as usize;
        if clients.len() > group_size {
            tracing::info!(clients = clients.len(), per_second, "sending clients to the other members");
        }
        Shutdown::Draining { clients, group_size, next_group_at: cx.now.mono }
    }
}
