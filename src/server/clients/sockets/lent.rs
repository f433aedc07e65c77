//! Sends a large reply without copying it. The shard lends the reply's bytes from where they are stored, and one
//! vectored send writes them after the connection's buffered output.

use std::io::{ErrorKind, IoSlice};
use std::net::TcpStream;

use ringkeeper_machines::shard::{Effects, Shard};
use ringkeeper_wire::base::{ConnId, Now};
use socket2::SockRef;

use super::{ClientSockets, get};
use crate::executor::engine::Sent;

impl ClientSockets {
    /// Sends the connection's buffered output and the next part of its lent reply. Reports the progress to the shard,
    /// which owns both.
    pub(super) fn send_zero_copy(&mut self, id: ConnId, shard: &mut Shard, now: Now, out: &mut Effects) -> Sent {
        let Some(conn) = get(&mut self.conns, id) else { return Sent::Bytes(0) };
        conn.in_flight = false;
        // The shard may have closed the connection since the send was prepared.
        if !shard.is_lending(id) {
            return Sent::Bytes(0);
        }
        let Some((count, is_full)) = send_all(&conn.stream, &mut shard.lent(id, conn.sent)) else {
            return Sent::Failed;
        };
        (conn.is_socket_full, conn.sent) = (is_full, conn.sent + count);
        conn.backlog.on_sent(id, count, &mut self.backlogs);
        let output = shard.output(id);
        // Whatever was sent beyond the buffered output came from the lent reply.
        let zero_copy_bytes = conn.sent.checked_sub(output.len());
        conn.drop_sent(output);
        if let Some(zero_copy_bytes) = zero_copy_bytes {
            shard.on_lent_sent(id, zero_copy_bytes, now);
        }
        shard.on_flushed(id, now, out);
        Sent::Bytes(count)
    }
}

/// Returns how many bytes were sent, and whether the socket is full. `None`: it has failed.
fn send_all(stream: &TcpStream, mut slices: &mut [IoSlice<'_>]) -> Option<(usize, bool)> {
    let mut sent = 0;
    // Edge-triggered epoll reports a socket as writable only after a send has filled it.
    while !slices.is_empty() {
        match SockRef::from(stream).send_vectored_with_flags(slices, libc::MSG_DONTWAIT | libc::MSG_NOSIGNAL) {
            Ok(count) => {
                sent += count;
                IoSlice::advance_slices(&mut slices, count);
            }
            Err(error) if error.kind() == ErrorKind::WouldBlock => break,
            Err(error) if error.kind() == ErrorKind::Interrupted => {}
            Err(_) => return None,
        }
    }
    Some((sent, !slices.is_empty()))
}
