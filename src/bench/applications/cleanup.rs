//! The load `--application cleanup`. One client deletes a large subtree with multis, as Apache's `deleteall` does.

use super::{Behaviour, Clients, Reply, create_in_random_order, scrambled};
use crate::session::Session;
use crate::wire::{Ask, op};

const OPS_PER_MULTI: usize = 100;
const CHILDREN_PER_PARENT: usize = 1000;

pub(super) struct Cleanup {
    parents: Vec<String>,
    /// The number of multis that each client keeps in flight.
    max_in_flight: usize,
    deletes_sent: usize,
}

impl Cleanup {
    pub(super) fn new(root: &str, scale: usize, max_in_flight: usize) -> Cleanup {
        let parents = (0..200 * scale).map(|job| format!("{root}/job-{job:06}")).collect();
        Cleanup { parents, max_in_flight, deletes_sent: 0 }
    }

    fn znode_count(&self) -> usize {
        self.parents.len() * CHILDREN_PER_PARENT
    }

    fn path(&self, number: usize) -> String {
        format!("{}/task-{:016x}", self.parents[number / CHILDREN_PER_PARENT], scrambled(number))
    }

    /// Sends the next multi of deletions, if any znodes are left.
    fn send_next_request(&mut self, clients: &mut Clients, client: usize) {
        if self.deletes_sent < self.znode_count() {
            let mut multi = clients.request(client, op::MULTI);
            for number in self.deletes_sent..self.deletes_sent + OPS_PER_MULTI {
                multi = multi.part(&Ask::Delete { path: self.path(number).as_bytes() });
            }
            multi.end_of_parts().finish();
            self.deletes_sent += OPS_PER_MULTI;
        }
    }
}

impl Behaviour for Cleanup {
    fn total_operations(&self) -> Option<u64> {
        Some((self.znode_count() / OPS_PER_MULTI) as u64)
    }

    fn prepare(&self, session: &mut Session) -> Result<(), String> {
        create_in_random_order(session, self.parents.len(), |job| self.parents[job].clone(), b"")?;
        create_in_random_order(session, self.znode_count(), |number| self.path(number), &[b'v'; 100])
    }

    fn send_first_requests(&mut self, clients: &mut Clients) {
        (0..clients.count() * self.max_in_flight)
            .for_each(|number| self.send_next_request(clients, number % clients.count()));
    }

    fn on_reply(&mut self, clients: &mut Clients, client: usize, reply: &Reply<'_>) -> Result<Option<u64>, String> {
        reply.must_succeed()?;
        self.send_next_request(clients, client);
        Ok(Some(reply.start_ns))
    }
}
