//! A model of TLS on a client connection. Each side must receive the other's hello first. After that, records arrive
//! whole or not at all. Nothing is encrypted: the state machines only notice when bytes arrive, and how many at once.

use super::net::{Link, WINDOW_BYTES};

/// The longest payload of a record.
const RECORD_BYTES_MAX: usize = 16 * 1024;
const HELLO_BYTES: usize = 300;
/// Kinds of records, by their first bytes.
const HELLO: u8 = 0x16;
const DATA: u8 = 0x17;

/// Both ends of a connection.
#[derive(Default)]
pub(crate) struct TlsModel {
    server: TlsEnd,
    client: TlsEnd,
    /// The bytes that the client will send after the server's hello. `None`: it has not sent its own hello yet.
    waiting: Option<Vec<u8>>,
    /// The records that the server has yet to send. `unsent_plain_bytes` is the number of plaintext bytes in them.
    unsent_records: Vec<u8>,
    unsent_plain_bytes: usize,
}

#[derive(Default)]
struct TlsEnd {
    /// The start of an incomplete record.
    partial: Vec<u8>,
    /// Whether this end has received the other end's hello.
    is_open: bool,
}

impl TlsEnd {
    /// The payload of the records that these bytes complete.
    fn open(&mut self, bytes: &[u8]) -> Vec<u8> {
        self.partial.extend_from_slice(bytes);
        let (mut plain, mut at) = (Vec::new(), 0);
        while let Some(&[kind, high, low]) = self.partial.get(at..at + 3) {
            let length = usize::from(u16::from_be_bytes([high, low]));
            let Some(body) = self.partial.get(at + 3..at + 3 + length) else { break };
            match kind {
                HELLO => self.is_open = true,
                _ => plain.extend_from_slice(body),
            }
            at += 3 + length;
        }
        self.partial.drain(..at);
        plain
    }
}

/// A record: its kind, a two-byte length, and the body.
fn record(kind: u8, body: &[u8]) -> Vec<u8> {
    let [high, low] = (body.len() as u16).to_be_bytes();
    [&[kind, high, low], body].concat()
}

fn seal(plain: &[u8]) -> Vec<u8> {
    plain.chunks(RECORD_BYTES_MAX).flat_map(|body| record(DATA, body)).collect()
}

impl TlsModel {
    /// The bytes that the client sends for this plain text.
    pub(crate) fn client_sends(&mut self, plain: &[u8]) -> Vec<u8> {
        match &mut self.waiting {
            _ if self.client.is_open => seal(plain),
            Some(waiting) => {
                waiting.extend_from_slice(plain);
                Vec::new()
            }
            None => {
                self.waiting = Some(plain.to_vec());
                record(HELLO, &[0; HELLO_BYTES])
            }
        }
    }

    /// Returns the plain text that the client receives, and the waiting plain text that it can send now.
    pub(crate) fn client_receives(&mut self, bytes: &[u8]) -> (Vec<u8>, Vec<u8>) {
        let was_open = self.client.is_open;
        let plain = self.client.open(bytes);
        let waited = if self.client.is_open && !was_open { self.waiting.take() } else { None };
        (plain, waited.unwrap_or_default())
    }

    /// Whether the server has received the client's hello.
    pub(crate) fn is_open(&self) -> bool {
        self.server.is_open
    }

    /// Returns the plain text that the server receives. A hello is answered with the server's own.
    pub(crate) fn server_receives(&mut self, bytes: &[u8]) -> Vec<u8> {
        let was_open = self.server.is_open;
        let plain = self.server.open(bytes);
        if self.server.is_open && !was_open {
            self.unsent_records = record(HELLO, &[0; HELLO_BYTES]);
        }
        plain
    }

    /// The bytes that the server may send now. Plaintext stays in `output` until all its records have been sent.
    pub(crate) fn server_sends(&mut self, link: &mut Link, output: &mut Vec<u8>) -> Vec<u8> {
        if self.unsent_records.is_empty() {
            self.unsent_plain_bytes = link.checker.checked_bytes.min(output.len());
            self.unsent_records = seal(&output[..self.unsent_plain_bytes]);
        }
        let sendable_bytes = WINDOW_BYTES.saturating_sub(link.unread).min(self.unsent_records.len());
        link.unread += sendable_bytes;
        let sent = self.unsent_records.drain(..sendable_bytes).collect();
        if self.unsent_records.is_empty() {
            output.drain(..self.unsent_plain_bytes);
            link.checker.checked_bytes -= self.unsent_plain_bytes;
            self.unsent_plain_bytes = 0;
        }
        sent
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nothing_is_received_before_both_hellos_or_before_a_record_is_whole() {
        let mut records = TlsModel::default();
        let hello = records.client_sends(b"one");
        assert!(records.client_sends(b"two").is_empty());
        assert!(records.server_receives(&hello[..200]).is_empty() && !records.is_open());
        assert!(records.server_receives(&hello[200..]).is_empty() && records.is_open());
        let answer = std::mem::take(&mut records.unsent_records);
        assert_eq!(records.client_receives(&answer), (Vec::new(), b"onetwo".to_vec()));
        let long = vec![7; RECORD_BYTES_MAX + 1];
        let sent = records.client_sends(&long);
        assert!(records.server_receives(&sent[..RECORD_BYTES_MAX]).is_empty());
        assert_eq!(records.server_receives(&sent[RECORD_BYTES_MAX..]), long);
    }
}
