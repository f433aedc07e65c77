//! Encrypts and decrypts the traffic of TLS clients, between the socket and the shard. The shard learns of TLS events
//! through [`SecureNews`].
//!
//! A shard's output stays in its buffer, where it is counted, until the records that carry it are sent. A handshake
//! costs as much as thousands of reads, so it waits for its turn (`handshakes.rs`). A client that never ends its
//! handshake has no session, and is closed like any other connection without one.

use std::os::fd::RawFd;
use std::sync::Arc;

use ringkeeper_auth::tls::{HANDSHAKE, Session, Took};
use ringkeeper_machines::shard::{Effects, SecureNews, Shard};
use ringkeeper_wire::base::{ConnId, Now, limits};
use ringkeeper_wire::codec::frame::FrameEnds;

use super::{ClientSockets, get};
use crate::clients::accept::TlsMode;
use crate::executor::engine::{Outgoing, Sent};

/// The TLS state of one client connection.
#[derive(Default)]
pub(super) struct TlsState {
    tls_mode: TlsMode,
    /// `None` until the client has sent its first bytes.
    session: Option<Box<Session>>,
    /// Handshake bytes that no turn has had time for yet.
    handshake_input: Vec<u8>,
    /// The client is in one of the queues of `Handshakes`.
    is_waiting: bool,
    has_answered_hello: bool,
    /// Held while the handshake counts for the operator's limit.
    pub permit: Option<Arc<()>>,
    /// Encrypted records to send. The first `sent` bytes have been sent.
    records: Vec<u8>,
    sent: usize,
    /// How many bytes of the shard's output are encrypted in `records`.
    encrypted_output_bytes: usize,
    /// Splits the output at the ends of ZooKeeper messages (frames), so that no TLS record holds parts of two.
    /// ZooKeeper's C client reads one frame and then polls its socket. It would miss a second frame that is already in
    /// OpenSSL's buffer.
    frames: FrameEnds,
    /// Encryption has failed. The connection ends once the existing `records` are sent.
    has_encryption_failed: bool,
    /// The client has sent close_notify.
    has_ended: bool,
    /// The bytes of incomplete records or messages that rustls is buffering.
    rustls_buffered_bytes: usize,
    reported_memory_bytes: usize,
}

/// Whether a client is still there.
#[derive(PartialEq, Eq)]
pub(super) enum StreamState {
    Open,
    Ended,
}

/// The capacity that a buffer keeps for the next reply.
const KEPT_BYTES: usize = 1024;

const REPORTED_CHANGE_BYTES_MIN: usize = 4096;

impl TlsState {
    pub(super) fn of(tls_mode: TlsMode) -> Option<Box<TlsState>> {
        (tls_mode != TlsMode::Plain).then(|| Box::new(TlsState { tls_mode, ..TlsState::default() }))
    }

    /// The next bytes to send: records left from the last send, or new ones with all of `plain`.
    pub(super) fn prepare_send(&mut self, conn: ConnId, socket: RawFd, plain: &[u8]) -> Outgoing {
        if self.records.is_empty()
            && let Some(session) = &mut self.session
        {
            match plain {
                [] => session.flush(&mut self.records),
                _ => {
                    self.has_encryption_failed |=
                        !self.frames.split(plain).all(|frame| session.put(frame, &mut self.records))
                }
            }
            self.encrypted_output_bytes = plain.len();
        }
        let (from, bytes) = (self.sent, std::mem::take(&mut self.records));
        Outgoing { conn, socket, from, to: bytes.len(), bytes, sent: Sent::Bytes(0) }
    }

    /// Takes `records` back after a send, of which the first `sent` bytes are now sent. Returns how many plaintext
    /// bytes the shard may drop from its output. That is 0 until all the records are sent.
    pub(super) fn finish_send(&mut self, records: &mut Vec<u8>, sent: usize) -> usize {
        self.records = std::mem::take(records);
        if sent < self.records.len() {
            self.sent = sent;
            return 0;
        }
        self.records.clear();
        self.records.shrink_to(KEPT_BYTES);
        self.sent = 0;
        std::mem::take(&mut self.encrypted_output_bytes)
    }

    /// Bytes of the shard's output that are in records which are not sent.
    pub(super) fn encrypted_output_bytes(&self) -> usize {
        self.encrypted_output_bytes
    }

    /// Whether the client is queued for a handshake. Its socket is not read meanwhile.
    pub(super) fn is_waiting(&self) -> bool {
        self.is_waiting
    }

    /// Whether the client is queued and its ClientHello has not been answered yet.
    pub(super) fn awaits_hello(&self) -> bool {
        self.is_waiting && !self.has_answered_hello
    }

    pub(super) fn has_ended(&self) -> bool {
        self.has_ended
    }

    /// Whether all records are sent and no more can be made. The client has to reconnect.
    pub(super) fn is_send_closed(&self) -> bool {
        self.has_encryption_failed && self.records.is_empty()
    }

    /// The remaining records, and close_notify. `plain` is the shard's output.
    pub(super) fn last_records(mut self, plain: &[u8]) -> Vec<u8> {
        let mut records = self.records.split_off(self.sent);
        if let Some(session) = &mut self.session {
            let rest = &plain[self.encrypted_output_bytes..];
            if session.is_open() {
                self.frames.split(rest).for_each(|frame| _ = session.put(frame, &mut records));
            }
            session.close(&mut records);
        }
        records
    }

    /// The change in memory since the last report to the shard, if it is large enough to report.
    pub(super) fn take_memory_change(&mut self) -> Option<isize> {
        let session = if self.session.is_some() { limits::TLS_SESSION_BYTES } else { 0 };
        let memory_bytes =
            session + self.handshake_input.capacity() + self.rustls_buffered_bytes + self.records.capacity();
        let change = memory_bytes as isize - self.reported_memory_bytes as isize;
        (change.unsigned_abs() >= REPORTED_CHANGE_BYTES_MIN).then(|| {
            self.reported_memory_bytes = memory_bytes;
            change
        })
    }
}

impl ClientSockets {
    /// Handles bytes from a client on a port that allows TLS.
    pub(super) fn on_tls_port_bytes(
        &mut self,
        id: ConnId,
        bytes: &[u8],
        shard: &mut Shard,
        now: Now,
        out: &mut Effects,
    ) -> StreamState {
        let Some(conn) = get(&mut self.conns, id) else { return StreamState::Open };
        let Some(tls_state) = &mut conn.tls_state else { return StreamState::Open };
        if tls_state.session.as_ref().is_some_and(|session| session.is_open()) {
            return self.decrypt(id, bytes, shard, now, out);
        }
        if tls_state.session.is_none() && tls_state.handshake_input.is_empty() {
            if bytes[0] != HANDSHAKE && tls_state.tls_mode == TlsMode::Either {
                // A plaintext client on a port for both. Its long replies can be lent.
                conn.tls_state = None;
                shard.allow_lending(id);
                if conn.must_wait(bytes) {
                    return self.handshakes.queue_plaintext(id, conn, bytes, now.mono);
                }
                return conn.deliver(id, bytes, shard, now, out);
            }
            if bytes[0] != HANDSHAKE {
                let reason = "it does not speak TLS, which secureClientPort requires";
                shard.on_secure(id, SecureNews::Failed(reason), now, out);
                return StreamState::Open;
            }
            // Apply the limit on concurrent handshakes. A client of a TLS-only port got its permit when it was
            // accepted. A client that has already closed its side is not counted.
            if tls_state.permit.is_none() && !conn.ended && !self.handshakes.admit(tls_state, shard) {
                return StreamState::Ended;
            }
            shard.on_secure(id, SecureNews::Greeted, now, out);
        }
        tls_state.handshake_input.extend_from_slice(bytes);
        if tls_state.handshake_input.len() > limits::TLS_HANDSHAKE_BYTES_MAX {
            shard.on_secure(id, SecureNews::Failed("its TLS handshake exceeds the size limit"), now, out);
            return StreamState::Open;
        }
        if !std::mem::replace(&mut tls_state.is_waiting, true) {
            self.handshakes.enter(id, conn.peer, tls_state.has_answered_hello, now.mono);
        }
        if let Some(change) = tls_state.take_memory_change() {
            shard.on_secure(id, SecureNews::Weighs(change), now, out);
        }
        StreamState::Open
    }

    /// Works on the handshake bytes of a client that has waited for its turn.
    pub(super) fn continue_handshake(
        &mut self,
        id: ConnId,
        shard: &mut Shard,
        now: Now,
        out: &mut Effects,
    ) -> StreamState {
        let Some(tls_state) = get(&mut self.conns, id).and_then(|conn| conn.tls_state.as_mut()) else {
            return StreamState::Open;
        };
        tls_state.is_waiting = false;
        let handshake_input = std::mem::take(&mut tls_state.handshake_input);
        if tls_state.session.is_none() {
            let keyring = self.handshakes.keyring.as_ref().expect("a port for TLS has its keys");
            match Session::new(&keyring.context()) {
                Ok(session) => tls_state.session = Some(Box::new(session)),
                Err(why) => {
                    shard.on_secure(id, SecureNews::Failed(&why), now, out);
                    return StreamState::Open;
                }
            }
        }
        self.decrypt(id, &handshake_input, shard, now, out)
    }

    /// Decrypts a client's records, and gives the plaintext to the shard.
    fn decrypt(&mut self, id: ConnId, records: &[u8], shard: &mut Shard, now: Now, out: &mut Effects) -> StreamState {
        let Some(conn) = get(&mut self.conns, id) else { return StreamState::Open };
        let Some(tls_state) = &mut conn.tls_state else { return StreamState::Open };
        let Some(session) = &mut tls_state.session else { return StreamState::Open };
        let mut plain = std::mem::take(&mut self.handshakes.plain);
        plain.clear();
        let was_open = session.is_open();
        let decrypted = session.take(records, &mut plain);
        if decrypted == Ok(Took::End) {
            // The client has sent close_notify. Force one more read, which closes the connection.
            (tls_state.has_ended, conn.readable) = (true, true);
        }
        if session.has_records() {
            tls_state.has_answered_hello = true;
            out.dirty.push(id);
        }
        tls_state.permit.take_if(|_| session.is_open());
        // When the handshake completes, `other` checks the client's certificate and returns its identity, if any.
        let peer_subject = (session.is_open() && !was_open).then(|| session.other(conn.peer, &[], now.wall));
        // Estimate what rustls buffers: all bytes since it last produced plaintext or finished the handshake.
        tls_state.rustls_buffered_bytes = if plain.is_empty() && peer_subject.is_none() {
            tls_state.rustls_buffered_bytes + records.len()
        } else {
            0
        };
        let change = tls_state.take_memory_change();
        let failed = match (&decrypted, &peer_subject) {
            (Err(why), _) | (_, Some(Err(why))) => Some(format!("TLS: {why}")),
            _ => None,
        };
        // Requests that came before close_notify are served first.
        let mut state =
            if decrypted == Ok(Took::End) && plain.is_empty() { StreamState::Ended } else { StreamState::Open };
        if let Some(why) = failed {
            shard.on_secure(id, SecureNews::Failed(&why), now, out);
        } else {
            if let Some(Ok(client)) = &peer_subject {
                shard.on_secure(id, SecureNews::Open { client: client.as_deref() }, now, out);
            }
            if let Some(change) = change {
                shard.on_secure(id, SecureNews::Weighs(change), now, out);
            }
            if !plain.is_empty() {
                state = conn.deliver(id, &plain, shard, now, out);
            }
        }
        self.handshakes.plain = plain;
        state
    }
}
