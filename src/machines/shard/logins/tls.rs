//! Tracks the TLS state of client connections. The I/O driver does the encryption. It reports to the shard the progress
//! of the handshake, the name in the client's certificate, and the memory that TLS uses.

use ringkeeper_state::mail::metrics::{Counter, Limit};
use ringkeeper_state::tree::auth;
use ringkeeper_wire::base::{ConnId, Now};

use crate::shard::clients::conn::Tls;
use crate::shard::{Effects, Shard};

/// A TLS event that the driver reports for a connection.
#[derive(Clone, Copy, Debug)]
pub enum SecureNews<'a> {
    /// The connection came to the port for TLS.
    Arrived,
    /// The handshake has begun.
    Greeted,
    /// The handshake is complete. `client` is the name in the client's certificate, if it has sent one; the certificate
    /// is valid.
    Open { client: Option<&'a str> },
    /// The memory of keys and records has changed by this number of bytes.
    Weighs(isize),
    /// The client broke a rule of TLS, or is not trusted. The connection is closed for this reason.
    Failed(&'a str),
}

impl Shard {
    pub fn on_secure(&mut self, conn: ConnId, event: SecureNews<'_>, now: Now, out: &mut Effects) {
        let Some(c) = self.clients.conns.get_mut(conn) else { return };
        match event {
            SecureNews::Arrived => c.tls = Tls::ARRIVED_AT_SECURE_PORT,
            SecureNews::Greeted => c.tls.set_in_handshake(true),
            SecureNews::Open { client } => {
                c.tls.set_in_handshake(false);
                let ids = client.map(|name| auth::x509_ids(&self.settings.auth, name)).unwrap_or_default();
                if self.clients.allowance.permits_identities(c, &ids) {
                    ids.into_iter().for_each(|id| c.add_id(id));
                } else {
                    self.counters.metrics.meet(Limit::Identities);
                    self.clients.close_for_fault(conn, "the name in the client's certificate is too long", now, out);
                }
            }
            SecureNews::Weighs(change) => {
                c.add_tls_bytes(change);
                self.clients.conns.recount_memory(conn);
                self.reads().enforce_memory_limit(now, out);
            }
            SecureNews::Failed(reason) => {
                self.counters.stats.auth_failed += 1;
                if c.tls.in_handshake() {
                    self.counters.metrics.count(Counter::UnsuccessfulHandshake);
                }
                self.clients.close_for_fault(conn, reason, now, out);
            }
        }
    }
}
