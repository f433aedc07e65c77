//! Connections without a socket. The console writes through one, with the address and the identities of its visitor. So its
//! writes are judged, limited and audited by the same code as any client's.
//!
//! The driver ignores effects for a connection that it has no socket for. The console feeds it with [`Shard::on_bytes`]. If the
//! console forgets it, it is closed like any silent connection.

use std::net::SocketAddr;

use ringkeeper_wire::base::{ConnId, Id, Now};

use super::Shard;

impl Shard {
    /// Opens a connection for somebody who has proven these identities.
    pub fn on_guest(&mut self, peer: SocketAddr, ids: &[Id], now: Now) -> ConnId {
        let conn = self.conns.open(peer, now);
        let c = self.conns.get_mut(conn).expect("just opened");
        ids.iter().for_each(|id| c.add_id(id.clone()));
        conn
    }

    /// Takes the replies that a guest has got so far. `None` if its connection is gone.
    pub fn take_guest_output(&mut self, conn: ConnId) -> Option<Vec<u8>> {
        self.conns.get_mut(conn).map(|c| std::mem::take(&mut c.output))
    }
}
