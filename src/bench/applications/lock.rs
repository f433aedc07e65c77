//! The load `--application lock`: clients contend for one lock with Curator's recipe.
//!
//! A client creates a sequential ephemeral, lists the contenders, and watches its predecessor. Once it has no
//! predecessor, it holds the lock. It then deletes its znode and starts again.

use super::{Behaviour, Clients, Reply, scrambled};
use crate::wire::{self, NO_NODE, op};

/// The digits at the end of a name.
type Sequence = [u8; 10];

pub(super) struct Lock {
    root: String,
    /// By client: the path of its znode, and when it has asked for the lock.
    contenders: Vec<(String, u64)>,
    /// The number of contender znodes requested so far. It gives each name a different prefix.
    contenders_created: usize,
    /// The sequence number of the latest holder. Each new holder must have a higher number.
    last_holder: Sequence,
    acquisitions: usize,
}

impl Lock {
    pub(super) fn new(root: &str, clients: usize) -> Lock {
        let contenders = vec![(String::new(), 0); clients];
        Lock { root: root.into(), contenders, contenders_created: 0, last_holder: [0; 10], acquisitions: 0 }
    }

    /// Creates the client's sequential ephemeral, with a name shaped like Curator's.
    fn contend(&mut self, clients: &mut Clients, client: usize) {
        self.contenders_created += 1;
        let path = format!("{}/_c_{:016x}-0000-00000000000000-lock-", self.root, scrambled(self.contenders_created));
        clients.create_ephemeral(client, &path, true);
    }

    /// Watches the client's predecessor. If there is none, the client has the lock, and releases it at once.
    fn on_listed(&mut self, clients: &mut Clients, client: usize, names: &[u8]) -> Result<Option<u64>, String> {
        let (path, sent_at) = &self.contenders[client];
        let own_sequence: &Sequence = path.as_bytes().last_chunk().ok_or("a created path has no sequence number")?;
        let earlier =
            wire::strings(names).filter_map(|name| Some((name.last_chunk().filter(|it| *it < own_sequence)?, name)));
        if let Some((_, name)) = earlier.max() {
            clients.read(client, op::GET_DATA, &format!("{}/{}", self.root, String::from_utf8_lossy(name)), true);
            return Ok(None);
        }
        if std::mem::replace(&mut self.last_holder, *own_sequence) >= *own_sequence {
            return Err(format!("the lock was granted out of order: {path} got it after a later contender"));
        }
        clients.delete(client, path);
        self.acquisitions += 1;
        // Skip the first holders: they get the lock before all contenders have queued up.
        Ok((self.acquisitions > 10).then_some(*sent_at))
    }
}

impl Behaviour for Lock {
    fn kept_body_bytes(&self) -> usize {
        wire::FRAME_BYTES_MAX
    }

    fn send_first_requests(&mut self, clients: &mut Clients) {
        (0..clients.count()).for_each(|client| self.contend(clients, client));
    }

    fn on_reply(&mut self, clients: &mut Clients, client: usize, reply: &Reply<'_>) -> Result<Option<u64>, String> {
        // The predecessor was deleted before the watch was set, so list the contenders again.
        if (reply.op, reply.error) == (op::GET_DATA, NO_NODE) {
            self.on_event(clients, client);
            return Ok(None);
        }
        reply.must_succeed()?;
        // Skip the length of the created path, or the count of the listed names.
        let payload = reply.body.get(4..).unwrap_or_default();
        match reply.op {
            op::CREATE => {
                self.contenders[client] = (String::from_utf8_lossy(payload).into_owned(), reply.start_ns);
                self.on_event(clients, client);
            }
            op::GET_CHILDREN => return self.on_listed(clients, client, payload),
            op::DELETE => self.contend(clients, client),
            _ => {}
        }
        Ok(None)
    }

    fn on_event(&mut self, clients: &mut Clients, client: usize) {
        clients.read(client, op::GET_CHILDREN, &self.root, false);
    }
}
