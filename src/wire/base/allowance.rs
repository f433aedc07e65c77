//! The operator's limits for clients.

use super::limits;

/// Limits of the whole server.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Allowance {
    /// `ringkeeper.clientMemoryMb`: buffers, waiting requests, watches and identities of all clients.
    pub memory_bytes: usize,
    /// `ringkeeper.maxWatches`: of all clients; 0 = unlimited.
    pub watches: usize,
    /// `ringkeeper.maxClientWatches`: paths that one connection watches; 0 = unlimited.
    pub client_watches: usize,
    /// `ringkeeper.maxClientIdentities` of one connection, its address included.
    pub identities: usize,
}

impl Default for Allowance {
    fn default() -> Allowance {
        Allowance {
            memory_bytes: limits::CLIENT_MEMORY_BYTES,
            watches: 0,
            client_watches: 0,
            identities: limits::IDENTITIES_MAX,
        }
    }
}
