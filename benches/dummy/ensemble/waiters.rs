//! The clients that wait for a commit on one of three dummies.
//!
//! Here a batch departs when it is proposed or forwarded, and lands when it is committed. Batches have rising numbers,
//! and several may be under way.

use std::collections::VecDeque;

use super::super::clients::{Clients, Id};

#[derive(Default)]
pub(super) struct Waiters {
    /// The clients with a write in the batch being collected.
    gathered: Vec<Id>,
    /// The clients with a write in a departed batch, each with that batch's number, oldest first.
    departed: VecDeque<(u64, Id)>,
}

impl Waiters {
    /// Call once for each client with a write in the batch being collected.
    pub(super) fn add(&mut self, id: Id) {
        self.gathered.push(id);
    }

    /// Call when the collected batch departs as `number`.
    pub(super) fn depart<L>(&mut self, number: u64, clients: &mut Clients<L>) {
        for id in self.gathered.drain(..) {
            if let Some(client) = clients.get(id) {
                client.depart();
                self.departed.push_back((number, id));
            }
        }
    }

    /// Releases the replies to the batches up to `number`, and adds their clients to `dirty`.
    pub(super) fn land<L>(&mut self, number: u64, clients: &mut Clients<L>, dirty: &mut Vec<Id>) {
        while let Some((_, id)) = self.departed.pop_front_if(|(batch, _)| *batch <= number) {
            if let Some(client) = clients.get(id) {
                client.land();
                dirty.push(id);
            }
        }
    }

    /// Whether every client waits for the batch `number`, and for no other that has departed.
    pub(super) fn are_all_in<L>(&self, number: u64, clients: &Clients<L>) -> bool {
        self.departed.len() == clients.open() && self.departed.iter().all(|(batch, _)| *batch == number)
    }
}
