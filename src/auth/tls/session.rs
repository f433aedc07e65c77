//! The TLS session of one connection. It encrypts and decrypts byte buffers, and the caller does the socket I/O.

use std::io::{Read, Write};
use std::net::IpAddr;
use std::sync::Arc;

use ringkeeper_wire::base::WallMs;
use rustls::pki_types::ServerName;
use rustls::{ClientConnection, Connection, HandshakeKind, ServerConfig, ServerConnection};

use super::client::Client;
use super::context::Context;
use super::diagnosis::OwnStores;
use super::names::Facts;
use super::{diagnosis, groups};

/// The first byte of every TLS connection: the record type of a handshake.
pub const HANDSHAKE: u8 = 0x16;

pub struct Session {
    tls: Connection,
    /// The setting that requires host name verification. `None` if verification is off.
    hostname_setting: Option<&'static str>,
    /// On an incoming connection: an alternative configuration without the slow curve P-384. `take` looks at the
    /// client's first bytes, switches to this configuration if it suits the client, and clears the field.
    config_without_p384: Option<Arc<ServerConfig>>,
    stores: Arc<OwnStores>,
}

/// The state of the stream after some records.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Took {
    /// The stream is still open.
    More,
    /// The peer has sent close_notify.
    End,
}

impl Session {
    /// A session with a peer that has connected.
    ///
    /// Errors: rustls rejects the configuration, which `Context::open` would have noticed.
    pub fn new(context: &Context) -> Result<Session, String> {
        let tls = ServerConnection::new(context.incoming_config.clone()).map_err(|error| error.to_string())?;
        Ok(Session {
            config_without_p384: Some(context.incoming_without_p384.clone()),
            ..Session::of(tls.into(), context.incoming_hostname_setting, context.serving.stores.clone())
        })
    }

    /// A session for an outgoing connection to the member at `address`. Fails like [`Session::new`].
    pub fn dial(context: &Context, address: IpAddr) -> Result<Session, String> {
        Session::connect(context.client.as_ref().expect("only members are dialled, and their context has it"), address)
    }

    /// A client's session with the server at `address`. Errors: as [`Session::new`].
    pub fn connect(client: &Client, address: IpAddr) -> Result<Session, String> {
        let name = ServerName::IpAddress(address.into());
        let tls = ClientConnection::new(client.config.clone(), name).map_err(|error| error.to_string())?;
        Ok(Session::of(tls.into(), client.hostname_setting, client.stores.clone()))
    }

    fn of(mut tls: Connection, hostname_setting: Option<&'static str>, stores: Arc<OwnStores>) -> Session {
        // The caller bounds how many bytes are encrypted at a time.
        tls.set_buffer_limit(None);
        Session { tls, hostname_setting, config_without_p384: None, stores }
    }

    /// Whether the handshake is over.
    pub fn is_open(&self) -> bool {
        !self.tls.is_handshaking()
    }

    /// Whether the handshake resumed an earlier session.
    pub fn is_resumed(&self) -> bool {
        self.tls.handshake_kind() == Some(HandshakeKind::Resumed)
    }

    /// Decrypts the other side's records and appends their content to `plain`.
    ///
    /// Errors: the peer violated the protocol. [`Session::flush`] then has the alert for it.
    pub fn take(&mut self, mut records: &[u8], plain: &mut Vec<u8>) -> Result<Took, String> {
        // Switch to the configuration without P-384 if the ClientHello prefers a faster group (see `groups.rs`).
        if let Some(config) = self.config_without_p384.take_if(|_| !records.is_empty())
            && groups::prefers_fast_group(records)
        {
            let tls = ServerConnection::new(config).map_err(|error| error.to_string())?;
            *self = Session::of(tls.into(), self.hostname_setting, self.stores.clone());
        }
        while !records.is_empty() {
            self.tls.read_tls(&mut records).map_err(|error| error.to_string())?;
            let state = self.tls.process_new_packets().map_err(|error| diagnosis::explain(&error, &self.stores))?;
            let (from, count) = (plain.len(), state.plaintext_bytes_to_read());
            if count > 0 {
                plain.resize(from + count, 0);
                self.tls.reader().read_exact(&mut plain[from..]).map_err(|error| error.to_string())?;
            }
            if state.peer_has_closed() {
                return Ok(Took::End);
            }
        }
        Ok(Took::More)
    }

    /// Whether handshake messages or alerts wait to be sent.
    pub fn has_records(&self) -> bool {
        self.tls.wants_write()
    }

    /// Encrypts `plain`, once the session is open. `false`: nothing more can be sent, because the peer violated the
    /// protocol or the keys are used up.
    pub fn put(&mut self, plain: &[u8], records: &mut Vec<u8>) -> bool {
        let is_taken = self.tls.writer().write_all(plain).is_ok();
        self.flush(records);
        is_taken
    }

    /// Appends the records that wait to be sent.
    pub fn flush(&mut self, records: &mut Vec<u8>) {
        while self.tls.wants_write() {
            self.tls.write_tls(records).expect("a Vec takes everything");
        }
    }

    /// Appends the last record. It tells the other side that the stream was not truncated.
    pub fn close(&mut self, records: &mut Vec<u8>) {
        self.tls.send_close_notify();
        self.flush(records);
    }

    /// Verifies the peer's host name, and returns its [`Facts::identity`]. `None` if it presented no
    /// certificate, or one that identifies nobody.
    ///
    /// If host name verification is on, the certificate must name the peer's `address`, or one of the host names in
    /// `hosts`. The validity dates are always checked, because a resumed session skips certificate verification, and
    /// the certificate may have expired since the first handshake.
    pub fn other(&self, address: IpAddr, hosts: &[String], now: WallMs) -> Result<Option<String>, String> {
        let Some(certificate) = self.tls.peer_certificates().and_then(|chain| chain.first()) else { return Ok(None) };
        let facts = Facts::of(certificate).ok_or_else(|| "its certificate cannot be read".to_owned())?;
        if !(facts.valid.0..=facts.valid.1).contains(&(now.0 / 1000)) {
            return Err(format!("its certificate ({}) is not valid now", facts.subject));
        }
        if let Some(setting) = self.hostname_setting
            && !facts.names(address)
            && !hosts.iter().any(|host| facts.names_host(host))
        {
            let peer_address = address.to_canonical().to_string();
            let other_hosts: String =
                hosts.iter().filter(|host| **host != peer_address).map(|host| format!(" or {host}")).collect();
            return Err(format!(
                "its certificate ({}) does not name {peer_address}{other_hosts} ({setting})",
                facts.subject
            ));
        }
        Ok(facts.identity)
    }

    /// Turns host name verification on for [`Session::other`]. Error messages name `setting` as the cause.
    pub fn verify_host_name(&mut self, setting: &'static str) {
        self.hostname_setting.get_or_insert(setting);
    }

    pub fn has_certificate(&self) -> bool {
        self.tls.peer_certificates().is_some_and(|chain| !chain.is_empty())
    }

    /// The hosts in the other side's certificate.
    pub fn hosts(&self) -> Vec<String> {
        let facts = self.tls.peer_certificates().and_then(|chain| Facts::of(chain.first()?));
        facts.map(|facts| facts.hosts).unwrap_or_default()
    }
}
