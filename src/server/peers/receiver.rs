//! What the links between members need of the replica. It is a trait so that their tests can run without an ensemble.

use std::net::IpAddr;

use ringkeeper_machines::replica::{Effects, PeerNews, Replica};
use ringkeeper_state::journal::DiskNews;
use ringkeeper_state::session::Secret;
use ringkeeper_wire::base::{LinkId, Now};
use ringkeeper_wire::codec::comments::Key;

/// Each method is that of [`Replica`]. None has a default, so none can be forgotten.
pub(crate) trait PeerReceiver {
    fn on_peer(&mut self, news: PeerNews<'_>, now: Now, out: &mut Effects);
    fn on_disk(&mut self, news: DiskNews, now: Now, out: &mut Effects);
    fn on_dial_failed(&mut self, link: LinkId, why: &str);
    fn on_keys(&mut self, kept: Option<Key>, fresh: Key);
    fn on_own_address(&mut self, address: IpAddr);
    fn members_key(&self) -> Option<&Key>;
    fn session_secret(&self) -> Option<&Secret>;
}

impl PeerReceiver for Replica {
    fn on_peer(&mut self, news: PeerNews<'_>, now: Now, out: &mut Effects) {
        self.on_peer(news, now, out);
    }
    fn on_disk(&mut self, news: DiskNews, now: Now, out: &mut Effects) {
        self.on_disk(news, now, out);
    }
    fn on_dial_failed(&mut self, link: LinkId, why: &str) {
        self.on_dial_failed(link, why);
    }
    fn on_keys(&mut self, kept: Option<Key>, fresh: Key) {
        self.on_keys(kept, fresh);
    }
    fn on_own_address(&mut self, address: IpAddr) {
        self.on_own_address(address);
    }
    fn members_key(&self) -> Option<&Key> {
        self.members_key()
    }
    fn session_secret(&self) -> Option<&Secret> {
        self.session_secret()
    }
}
