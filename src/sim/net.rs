//! The simulated TCP connections between clients and servers.
//!
//! Each direction is an ordered byte stream. Bytes arrive with random delays, in random pieces, and sometimes not at
//! all.

use super::client_checker::ClientChecker;
use super::rng::Rng;

/// How many unread bytes a receiver's socket can have before the sender must wait.
pub(crate) const WINDOW_BYTES: usize = 16 * 1024;

/// A connection with both its ends.
pub(crate) struct Link {
    /// The client; `None` if the bytes come from no client (garbage, four-letter words).
    pub client: Option<usize>,
    /// Checks the server's output before it is sent.
    pub checker: ClientChecker,
    /// Bytes that have arrived at the server, and that the shard has not read yet.
    pub inbox: Vec<u8>,
    /// The end of the client's stream has arrived, too.
    pub inbox_ended: bool,
    /// How many bytes are on their way to the client, or not read by it.
    pub unread: usize,
    /// Bytes that have arrived at the client, and that it has not read yet.
    pub held: Vec<u8>,
    /// The shard still has the connection.
    pub is_open_at_server: bool,
    /// The client's end is still open.
    pub is_open_at_client: bool,
    /// The shard has closed the connection. Its output is sent first.
    pub closing: bool,
    /// No more bytes arrive in either direction, and neither end knows.
    pub is_black_holed: bool,
    /// Like `is_black_holed`, but only the bytes from the client are lost.
    pub drops_client_bytes: bool,
    /// The server's output, if `client` is `None`.
    pub collected: Vec<u8>,
    /// The four-letter word that was sent, if any.
    pub word: Option<&'static str>,
    /// The arrival time of the last bytes in each direction. Later bytes cannot overtake them.
    arrives_at_server: u64,
    arrives_at_client: u64,
}

impl Link {
    pub(crate) fn new(client: Option<usize>, checker: ClientChecker) -> Link {
        Link {
            client,
            checker,
            inbox: Vec::new(),
            inbox_ended: false,
            unread: 0,
            held: Vec::new(),
            is_open_at_server: true,
            is_open_at_client: true,
            closing: false,
            is_black_holed: false,
            drops_client_bytes: false,
            collected: Vec::new(),
            word: None,
            arrives_at_server: 0,
            arrives_at_client: 0,
        }
    }

    /// Removes and returns the output that can be sent now: bytes that have been checked and fit the client's window.
    pub(crate) fn take(&mut self, output: &mut Vec<u8>) -> Vec<u8> {
        let sendable_bytes = WINDOW_BYTES.saturating_sub(self.unread).min(self.checker.checked_bytes).min(output.len());
        self.checker.checked_bytes -= sendable_bytes;
        self.unread += sendable_bytes;
        output.drain(..sendable_bytes).collect()
    }

    /// When bytes that are sent now arrive, in microseconds.
    pub(crate) fn arrive_at_server(&mut self, now: u64, rng: &mut Rng, typical: u64) -> u64 {
        self.arrives_at_server = (now + rng.latency(typical)).max(self.arrives_at_server);
        self.arrives_at_server
    }

    pub(crate) fn arrive_at_client(&mut self, now: u64, rng: &mut Rng, typical: u64) -> u64 {
        self.arrives_at_client = (now + rng.latency(typical)).max(self.arrives_at_client);
        self.arrives_at_client
    }
}

/// Splits a stream of bytes at random places: mostly not at all, sometimes into many pieces.
pub(crate) fn pieces(bytes: &[u8], rng: &mut Rng) -> Vec<Vec<u8>> {
    if bytes.len() < 2 || rng.chance(800) {
        return vec![bytes.to_vec()];
    }
    let mut rest = bytes;
    let mut pieces = Vec::new();
    while !rest.is_empty() && pieces.len() < 5 {
        let (head, tail) = rest.split_at(rng.between(1, rest.len() as u64) as usize);
        pieces.push(head.to_vec());
        rest = tail;
    }
    if !rest.is_empty() {
        pieces.push(rest.to_vec());
    }
    pieces
}
