//! The load `--application watches`: mass watches as in Pinot and Helix.
//!
//! Every client watches every znode. In each round, one multi changes some znodes, and every client reads all znodes
//! again.

use super::{Behaviour, Clients, Reply, create_in_random_order, scrambled};
use crate::session::Session;
use crate::wire::{Ask, op};

const VALUE: [u8; 200] = [b'v'; 200];
const CHANGES_PER_ROUND: usize = 100;

pub(super) struct Watches {
    paths: Vec<String>,
    /// The number of reads that each client keeps in flight.
    max_in_flight: usize,
    /// For each client: (index of the next znode to read, events received in this round).
    progress: Vec<(usize, usize)>,
    /// The reads answered so far, over all clients and rounds.
    replies: usize,
}

impl Watches {
    pub(super) fn new(root: &str, scale: usize, clients: usize, max_in_flight: usize) -> Watches {
        let paths = (0..400 * scale).map(|number| format!("{root}/Server_{:016x}_8098", scrambled(number))).collect();
        Watches { paths, max_in_flight, progress: vec![(0, 0); clients], replies: 0 }
    }

    fn read_and_watch_next(&mut self, clients: &mut Clients, client: usize, count: usize) {
        let (next, _) = &mut self.progress[client];
        for path in self.paths[*next..].iter().take(count) {
            clients.read(client, op::GET_DATA, path, true);
            *next += 1;
        }
    }
}

impl Behaviour for Watches {
    fn prepare(&self, session: &mut Session) -> Result<(), String> {
        create_in_random_order(session, self.paths.len(), |number| self.paths[number].clone(), &VALUE)
    }

    fn send_first_requests(&mut self, clients: &mut Clients) {
        (0..clients.count()).for_each(|client| self.read_and_watch_next(clients, client, self.max_in_flight));
    }

    fn on_reply(&mut self, clients: &mut Clients, client: usize, reply: &Reply<'_>) -> Result<Option<u64>, String> {
        reply.must_succeed()?;
        if reply.op == op::MULTI {
            return Ok(None);
        }
        self.read_and_watch_next(clients, client, 1);
        self.replies += 1;
        let watch_count = clients.count() * self.paths.len();
        let round = self.replies / watch_count;
        // All clients have read all znodes. Start the next round by changing the next group of znodes.
        if self.replies.is_multiple_of(watch_count) {
            let changed = self.paths[round * CHANGES_PER_ROUND % self.paths.len()..][..CHANGES_PER_ROUND].iter();
            let sets = changed.map(|path| Ask::SetData { path: path.as_bytes(), data: &VALUE });
            sets.fold(clients.request(0, op::MULTI), |multi, set| multi.part(&set)).end_of_parts().finish();
        }
        // The first round only sets the watches.
        Ok((round > 0).then_some(reply.start_ns))
    }

    /// Counts a watch event. Once the client has all events of this round, it starts to read all znodes again.
    fn on_event(&mut self, clients: &mut Clients, client: usize) {
        self.progress[client].1 += 1;
        if self.progress[client].1 == CHANGES_PER_ROUND {
            self.progress[client] = (0, 0);
            self.read_and_watch_next(clients, client, self.max_in_flight);
        }
    }
}
