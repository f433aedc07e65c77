//! The load `--application discovery`: service discovery as in Dubbo.
//!
//! Each provider is an ephemeral znode whose name is a URL. Every consumer lists all providers at each watch event.

use super::{Behaviour, Clients, Reply, scrambled};
use crate::wire::op;

/// The client whose session owns the providers' znodes. It is also a consumer.
const PROVIDER_CLIENT: usize = 0;

pub(super) struct Discovery {
    root: String,
    /// The initial number of providers. The count alternates between this and one more.
    initial_count: usize,
    /// The numbers of the present providers.
    providers: std::ops::Range<usize>,
    /// How many of the initial providers have not been created yet.
    pending_creates: usize,
    /// How many consumers have seen the latest change.
    updated_consumers: usize,
    change_sent_at: u64,
}

impl Discovery {
    pub(super) fn new(root: &str, scale: usize) -> Discovery {
        let initial_count = 300 * scale;
        Discovery {
            root: root.into(),
            initial_count,
            providers: 0..initial_count,
            pending_creates: initial_count,
            updated_consumers: 0,
            change_sent_at: 0,
        }
    }

    /// The path of a provider. Its name is padded with `p` to 300 bytes.
    fn provider_path(&self, number: usize) -> String {
        format!("{}/{:p<300}", self.root, format!("dubbo%3A%2F%2F{:016x}%3A20880%2F", scrambled(number)))
    }

    /// Alternately adds a provider and removes the oldest provider.
    fn add_or_remove_provider(&mut self, clients: &mut Clients) {
        (self.updated_consumers, self.change_sent_at) = (0, clients.now);
        if self.providers.len() == self.initial_count {
            clients.create_ephemeral(PROVIDER_CLIENT, &self.provider_path(self.providers.end), false);
            self.providers.end += 1;
        } else {
            clients.delete(PROVIDER_CLIENT, &self.provider_path(self.providers.start));
            self.providers.start += 1;
        }
    }
}

impl Behaviour for Discovery {
    fn send_first_requests(&mut self, clients: &mut Clients) {
        self.providers
            .clone()
            .for_each(|number| clients.create_ephemeral(PROVIDER_CLIENT, &self.provider_path(number), false));
    }

    fn on_reply(&mut self, clients: &mut Clients, _client: usize, reply: &Reply<'_>) -> Result<Option<u64>, String> {
        reply.must_succeed()?;
        // The first replies are for the creates of `send_first_requests`. After the last of them, all consumers start
        // listing.
        if self.pending_creates > 0 {
            self.pending_creates -= 1;
            if self.pending_creates == 0 {
                (0..clients.count()).for_each(|client| self.on_event(clients, client));
            }
        } else if reply.op == op::GET_CHILDREN2 && reply.count()? == self.providers.len() {
            // The count shows that this listing includes the latest change.
            self.updated_consumers += 1;
            if self.updated_consumers == clients.count() {
                let began = self.change_sent_at;
                self.add_or_remove_provider(clients);
                return Ok(Some(began));
            }
        }
        Ok(None)
    }

    /// Lists the providers, and sets a new watch.
    fn on_event(&mut self, clients: &mut Clients, client: usize) {
        clients.read(client, op::GET_CHILDREN2, &self.root, true);
    }
}
