//! The figures that ringkeeper is meant to reach.

use crate::options::Load;

/// Resident bytes of a znode with 100 bytes of data, and its bytes in each further shard.
pub const ZNODE_BYTES: f64 = 200.0;
pub const FURTHER_SHARD_BYTES: f64 = 30.0;
/// Resident bytes of an idle session. The kernel's memory is not counted.
pub const SESSION_BYTES: f64 = 750.0;
pub const TLS_SESSION_BYTES: f64 = 20_000.0;
pub const HANDSHAKES: &str = "10x Apache";

/// The throughput of a plain load row; empty if the row has no goal.
pub fn plain(load: &Load, ensemble: bool) -> &'static str {
    match (ensemble, load.workload, load.connections, load.outstanding) {
        _ if load.spin || load.at_follower => "",
        (false, "read", 1, 1) => "0.98x floor",
        (false, "read", 128, 1) => "1.00x floor",
        (false, "read", 128, 16) => "0.90x floor",
        (false, "mixed", 128, 1) => "0.97x floor",
        (false, "mixed", 128, 16) => "0.85x floor",
        (false, "write", 1, 1) => "0.96x floor",
        (false, "write", 16 | 128, 1) => "0.92x floor",
        (false, "write", 128, 16) => "0.65x floor",
        (true, "mixed", 128, 16) => "32x Apache",
        (true, "write", 128, 16) => "14x Apache",
        _ => "",
    }
}

/// The throughput of a load row over TLS.
pub fn tls(load: &Load) -> &'static str {
    if load.outstanding == 1 { "0.75x plain" } else { "5x Apache" }
}
