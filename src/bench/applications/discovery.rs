//! Service discovery as in Dubbo: the name of each ephemeral is a provider's URL, and every consumer lists all of them
//! again at each event.

use std::time::Instant;

use super::{Behaviour, Clients, Reply, scrambled};
use crate::wire::op;

/// This consumer also owns the providers.
const OWNER: usize = 0;

pub struct Discovery {
    root: String,
    usual_count: usize,
    /// The numbers of the present providers.
    providers: std::ops::Range<usize>,
    unborn: usize,
    /// So many consumers have seen the present providers.
    agreeing: usize,
    changed: Instant,
}

impl Discovery {
    pub fn new(root: &str, scale: usize) -> Discovery {
        let (usual_count, changed) = (300 * scale, Instant::now());
        Discovery {
            root: root.into(),
            usual_count,
            providers: 0..usual_count,
            unborn: usual_count,
            agreeing: 0,
            changed,
        }
    }

    fn provider(&self, number: usize) -> String {
        format!("{}/{:p<300}", self.root, format!("dubbo%3A%2F%2F{:016x}%3A20880%2F", scrambled(number)))
    }

    /// A provider joins, or the oldest one leaves, in turn.
    fn change(&mut self, clients: &mut Clients) {
        (self.agreeing, self.changed) = (0, clients.now);
        if self.providers.len() == self.usual_count {
            clients.create_ephemeral(OWNER, &self.provider(self.providers.end), false);
            self.providers.end += 1;
        } else {
            clients.delete(OWNER, &self.provider(self.providers.start));
            self.providers.start += 1;
        }
    }
}

impl Behaviour for Discovery {
    fn begin(&mut self, clients: &mut Clients) {
        self.providers.clone().for_each(|number| clients.create_ephemeral(OWNER, &self.provider(number), false));
    }

    fn on_reply(&mut self, clients: &mut Clients, _client: usize, reply: &Reply<'_>) -> Result<(), String> {
        reply.must_succeed()?;
        if self.unborn > 0 {
            self.unborn -= 1;
            if self.unborn == 0 {
                (0..clients.count()).for_each(|client| self.on_event(clients, client));
            }
        } else if reply.op == op::GET_CHILDREN2 && reply.count()? == self.providers.len() {
            self.agreeing += 1;
            if self.agreeing == clients.count() {
                clients.count_operation(self.changed)?;
                self.change(clients);
            }
        }
        Ok(())
    }

    fn on_event(&mut self, clients: &mut Clients, client: usize) {
        clients.read(client, op::GET_CHILDREN2, &self.root, true);
    }
}
