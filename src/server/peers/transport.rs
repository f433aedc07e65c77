//! The socket of a connection between members, with optional TLS.
//!
//! Outgoing bytes are encrypted only when the previous records have been sent. Until then they stay in the link's
//! [`Output`], where they count towards its limit.

use std::net::TcpStream;

use ringkeeper_auth::tls::{Session, Took};
use rustix::io::Errno;
use rustix::net::{SendFlags, send};

use super::link::{Output, Sent};

pub(super) struct Transport {
    pub stream: TcpStream,
    /// `None` for a plaintext connection.
    records: Option<Box<TlsLayer>>,
}

/// The records on their way to the other member.
struct TlsLayer {
    session: Session,
    /// The other member has sent data since the handshake.
    has_received: bool,
    ciphertext: Vec<u8>,
    /// How many bytes of `ciphertext` have been sent.
    sent: usize,
    has_close_notify: bool,
}

/// Bytes put into records at a time: encrypting them takes a tenth of a millisecond.
const ENCRYPT_CHUNK_BYTES: usize = 256 << 10;

/// The capacity that a buffer keeps for the next records.
const KEPT_BYTES: usize = 16 << 10;

impl Transport {
    pub(super) fn plain(stream: TcpStream) -> Transport {
        Transport { stream, records: None }
    }

    /// `session` must have finished its handshake.
    pub(super) fn secure(stream: TcpStream, session: Session) -> Transport {
        let records =
            TlsLayer { session, has_received: false, ciphertext: Vec::new(), sent: 0, has_close_notify: false };
        Transport { stream, records: Some(Box::new(records)) }
    }

    pub(super) fn is_secure(&self) -> bool {
        self.records.is_some()
    }

    /// Sends from the front of `output` with one system call.
    pub(super) fn send(&mut self, output: &mut Output) -> Sent {
        match &mut self.records {
            None => output.send(&self.stream),
            Some(records) => records.send(output, &self.stream),
        }
    }

    /// Appends the plaintext of `bytes` to `plain`.
    ///
    /// Errors: the other member broke a rule of TLS, or sent an alert.
    pub(super) fn decrypt(&mut self, bytes: &[u8], plain: &mut Vec<u8>) -> Result<Took, String> {
        match &mut self.records {
            None => {
                plain.extend_from_slice(bytes);
                Ok(Took::More)
            }
            Some(records) => {
                let decrypted = records.session.take(bytes, plain);
                records.has_received |= !plain.is_empty();
                decrypted
            }
        }
    }

    /// Whether the other member has sent no data since the handshake. With TLS 1.3 the dialling side learns only after
    /// the handshake that its certificate is refused.
    pub(super) fn may_be_refused(&self) -> bool {
        self.records.as_ref().is_some_and(|records| !records.has_received)
    }

    /// Whether TLS has records of its own to send.
    pub(super) fn has_records(&self) -> bool {
        self.records.as_ref().is_some_and(|records| records.session.has_records())
    }

    /// Queues close_notify, after the last byte of the output. `false`: there is none to send.
    pub(super) fn end(&mut self) -> bool {
        let Some(records) = &mut self.records else { return false };
        if std::mem::replace(&mut records.has_close_notify, true) {
            return false;
        }
        records.session.close(&mut records.ciphertext);
        true
    }
}

impl TlsLayer {
    fn send(&mut self, output: &mut Output, stream: &TcpStream) -> Sent {
        if self.sent == self.ciphertext.len() {
            self.ciphertext.clear();
            self.ciphertext.shrink_to(KEPT_BYTES);
            self.sent = 0;
            self.session.flush(&mut self.ciphertext);
            let mut remaining = ENCRYPT_CHUNK_BYTES;
            while let Some(piece) = output.split_front(remaining) {
                remaining -= piece.len();
                if !self.session.put(&piece, &mut self.ciphertext) {
                    return Sent::Failed;
                }
            }
        }
        if self.ciphertext.is_empty() {
            return Sent::All;
        }
        match send(stream, &self.ciphertext[self.sent..], SendFlags::DONTWAIT | SendFlags::NOSIGNAL) {
            Ok(sent) => {
                self.sent += sent;
                match self.sent == self.ciphertext.len() {
                    true if output.queued_bytes() == 0 => Sent::All,
                    true => Sent::Some,
                    // The kernel took less than it was offered only because its buffer is full.
                    false => Sent::Full,
                }
            }
            Err(Errno::AGAIN) => Sent::Full,
            Err(Errno::INTR) => Sent::Some,
            Err(_) => Sent::Failed,
        }
    }
}
