//! The load `--application tables`: ClickHouse's replicated tables.
//!
//! Each table is a parent znode, and each of its data parts is a child. The mix of requests follows the production
//! cluster described in JDRaftKeeper/RaftKeeper #408.

use std::collections::VecDeque;
use std::hash::{BuildHasher, RandomState};

use ringkeeper_wire::base::SplitMix64;

use super::{Behaviour, Clients, Reply, create_in_random_order, scrambled};
use crate::session::Session;
use crate::wire::{Ask, op};

const INITIAL_PARTS_PER_TABLE: usize = 1000;
const VALUE: [u8; 97] = [b'v'; 97];
/// Each client keeps this many of the parts that it has created, and deletes its older parts.
const CREATED_PARTS_KEPT: usize = 8;

pub(super) struct Tables {
    parents: Vec<String>,
    /// The number of requests that each client keeps in flight.
    max_in_flight: usize,
    /// For each client, the parts that it has created and not yet deleted, oldest first.
    created_parts: Vec<VecDeque<String>>,
    rng: SplitMix64,
}

impl Tables {
    pub(super) fn new(root: &str, scale: usize, clients: usize, max_in_flight: usize) -> Tables {
        Tables {
            parents: (0..200 * scale).map(|table| format!("{root}/{table:036}-shard-01-replica-01-parts")).collect(),
            max_in_flight,
            created_parts: vec![VecDeque::new(); clients],
            // A random seed avoids name collisions with parts that an earlier benchmark run with `--keep` has left.
            rng: SplitMix64(RandomState::new().hash_one(0)),
        }
    }

    /// The path of a part. Its last component has 41 bytes.
    fn part(&self, number: usize) -> String {
        format!("{}/202601_{:016x}_00000000_00000_00", self.parents[number % self.parents.len()], scrambled(number))
    }

    /// Sends one random request: a read, or a multi that updates one part, creates two and deletes up to two.
    fn send_next_request(&mut self, clients: &mut Clients, client: usize) {
        let number = self.rng.below((self.parents.len() * INITIAL_PARTS_PER_TABLE) as u64) as usize;
        // 43 % getData, 22 % getChildren2, 1 % exists and 33 % multi.
        match self.rng.below(150) {
            0..65 => clients.read(client, op::GET_DATA, &self.part(number), false),
            65..98 => clients.read(client, op::GET_CHILDREN2, &self.parents[number % self.parents.len()], false),
            98..100 => clients.read(client, op::EXISTS, &self.part(number), false),
            _ => {
                let set = self.part(number);
                let mut multi =
                    clients.request(client, op::MULTI).part(&Ask::SetData { path: set.as_bytes(), data: &VALUE });
                for _ in 0..2 {
                    // The top bit keeps new parts apart from the initial parts.
                    let new_number = self.rng.below(1 << 63) as usize | 1 << 63;
                    let (path, created_parts) = (self.part(new_number), &mut self.created_parts[client]);
                    multi = multi.part(&Ask::Create { path: path.as_bytes(), data: &VALUE });
                    created_parts.push_back(path);
                    for old in created_parts.drain(..created_parts.len().saturating_sub(CREATED_PARTS_KEPT)) {
                        multi = multi.part(&Ask::Delete { path: old.as_bytes() });
                    }
                }
                multi.end_of_parts().finish();
            }
        }
    }
}

impl Behaviour for Tables {
    fn prepare(&self, session: &mut Session) -> Result<(), String> {
        create_in_random_order(session, self.parents.len(), |table| self.parents[table].clone(), b"")?;
        create_in_random_order(
            session,
            self.parents.len() * INITIAL_PARTS_PER_TABLE,
            |number| self.part(number),
            &VALUE,
        )
    }

    fn send_first_requests(&mut self, clients: &mut Clients) {
        (0..clients.count() * self.max_in_flight)
            .for_each(|number| self.send_next_request(clients, number % clients.count()));
    }

    fn on_reply(&mut self, clients: &mut Clients, client: usize, reply: &Reply<'_>) -> Result<Option<u64>, String> {
        reply.must_succeed()?;
        if reply.op == op::GET_CHILDREN2 && reply.count()? < INITIAL_PARTS_PER_TABLE {
            return Err(format!("a table has {} parts instead of at least {INITIAL_PARTS_PER_TABLE}", reply.count()?));
        }
        self.send_next_request(clients, client);
        Ok(Some(reply.start_ns))
    }
}
