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
    /// `multiRead.maxOps`: the reads in one multiRead; 0 = unlimited.
    pub multi_read_ops: usize,
    /// `multiRead.maxResponseBytes`: the values and names in the reply to one multiRead; 0 = unlimited.
    pub multi_read_bytes: usize,
}

impl Default for Allowance {
    fn default() -> Allowance {
        Allowance {
            memory_bytes: limits::CLIENT_MEMORY_BYTES,
            watches: 0,
            client_watches: 0,
            identities: limits::IDENTITIES_MAX,
            multi_read_ops: 0,
            multi_read_bytes: 0,
        }
    }
}
