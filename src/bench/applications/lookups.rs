//! The load `--application lookups`: multiRead requests for random znodes of a large tree.

use ringkeeper_wire::base::SplitMix64;

use super::{Behaviour, Clients, Reply, create_in_random_order, scrambled};
use crate::session::Session;
use crate::wire::op;

const OPS_PER_MULTI: usize = 100;
const CHILDREN_PER_PARENT: usize = 1000;
const VALUE: [u8; 100] = [b'v'; 100];
/// The size of one result of a multiRead: its header, the value with its length, and the stat.
const PART_BYTES: usize = 9 + 4 + VALUE.len() + 68;

pub(super) struct Lookups {
    parents: Vec<String>,
    /// The number of multiReads that each client keeps in flight.
    max_in_flight: usize,
    rng: SplitMix64,
}

impl Lookups {
    pub(super) fn new(root: &str, scale: usize, max_in_flight: usize) -> Lookups {
        let parents = (0..500 * scale).map(|topic| format!("{root}/topic-{topic:06}")).collect();
        Lookups { parents, max_in_flight, rng: SplitMix64(2) }
    }

    fn path(&self, number: usize) -> String {
        format!("{}/state-{:016x}", self.parents[number / CHILDREN_PER_PARENT], scrambled(number))
    }

    fn send_next_request(&mut self, clients: &mut Clients, client: usize) {
        let mut multi = clients.request(client, op::MULTI_READ);
        for _ in 0..OPS_PER_MULTI {
            let number = self.rng.below((self.parents.len() * CHILDREN_PER_PARENT) as u64) as usize;
            // The operation's header (type, done, error), its path, and no watch.
            multi = multi.int(op::GET_DATA).flag(false).int(-1).buffer(self.path(number).as_bytes()).flag(false);
        }
        multi.end_of_parts().finish();
    }
}

impl Behaviour for Lookups {
    fn kept_body_bytes(&self) -> usize {
        OPS_PER_MULTI * PART_BYTES
    }

    fn prepare(&self, session: &mut Session) -> Result<(), String> {
        create_in_random_order(session, self.parents.len(), |topic| self.parents[topic].clone(), b"")?;
        create_in_random_order(session, self.parents.len() * CHILDREN_PER_PARENT, |number| self.path(number), &VALUE)
    }

    fn send_first_requests(&mut self, clients: &mut Clients) {
        (0..clients.count() * self.max_in_flight)
            .for_each(|number| self.send_next_request(clients, number % clients.count()));
    }

    fn on_reply(&mut self, clients: &mut Clients, client: usize, reply: &Reply<'_>) -> Result<Option<u64>, String> {
        reply.must_succeed()?;
        if reply.body.len() < self.kept_body_bytes() {
            return Err(format!("a multiRead has returned fewer than {OPS_PER_MULTI} values"));
        }
        self.send_next_request(clients, client);
        Ok(Some(reply.start_ns))
    }
}
