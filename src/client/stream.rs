//! A connection to a server, plain or with TLS. Both kinds are read and written like a socket.

use std::cell::RefCell;
use std::io::{self, ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::os::fd::AsRawFd;
use std::time::{SystemTime, UNIX_EPOCH};

use mio::unix::SourceFd;
use mio::{Interest, Registry, Token};
use ringkeeper_auth::tls::Session;
use ringkeeper_wire::base::WallMs;

use super::{Cause, Outage};

/// Bytes of records that one read of a socket asks for.
const INCOMING_BYTES: usize = 64 << 10;

thread_local! {
    /// All connections of a thread read their records into this buffer, so it stays in the processor's cache.
    static INCOMING: RefCell<Vec<u8>> = RefCell::new(vec![0; INCOMING_BYTES]);
}

/// A stream is blocking until [`Stream::register`] is called. After that:
/// - A read that does not fill the buffer means that no more data is waiting.
/// - After a write fails with `WouldBlock`, the next write must start with the same bytes. With TLS, those bytes are
///   already encrypted and partly sent.
pub struct Stream {
    socket: TcpStream,
    tls: Option<Box<TlsLayer>>,
}

/// The TLS layer of a stream.
struct TlsLayer {
    session: Session,
    is_blocking: bool,
    plaintext: Vec<u8>,
    plaintext_consumed: usize,
    /// Encrypted records that are not yet written to the socket. `unsent_plaintext_len` is the number of plain bytes in
    /// them.
    unsent: Vec<u8>,
    unsent_plaintext_len: usize,
}

impl Stream {
    /// Wraps a connected socket. With TLS, the caller may write before [`Stream::finish_handshake`]. Such a write
    /// starts the handshake, but its data is held back until the handshake is finished.
    pub fn new(socket: TcpStream, session: Option<Session>) -> Stream {
        let records = |session| TlsLayer {
            session,
            is_blocking: true,
            plaintext: Vec::new(),
            plaintext_consumed: 0,
            unsent: Vec::new(),
            unsent_plaintext_len: 0,
        };
        Stream { socket, tls: session.map(records).map(Box::new) }
    }

    pub fn peer_ip(&self) -> Option<std::net::IpAddr> {
        self.socket.peer_addr().ok().map(|address| address.ip())
    }

    /// The address of the other end, if that end is on this host.
    pub fn local_peer(&self) -> Option<SocketAddr> {
        let (own, peer) = (self.socket.local_addr().ok()?, self.socket.peer_addr().ok()?);
        ringkeeper_sys::admin_key::is_local(own, peer).then_some(peer)
    }

    /// Completes the TLS handshake, if there is one, and checks that the certificate names `server` or `host`.
    pub fn finish_handshake(&mut self, server: SocketAddr, host: &str) -> Result<(), Outage> {
        let Some(tls) = &mut self.tls else { return Ok(()) };
        tls.finish_handshake(&self.socket, server, host).map_err(|error| match error.kind() {
            ErrorKind::WouldBlock | ErrorKind::TimedOut => {
                Outage::of_io(format_args!("{server} does not answer"), &error)
            }
            _ => {
                let cause =
                    if Cause::of(&error) == Cause::TlsRejected { Cause::TlsRejected } else { Cause::TlsUnanswered };
                Outage::new(cause, format_args!("TLS with {server}: {error}"))
            }
        })
    }

    pub fn is_resumed(&self) -> bool {
        self.tls.as_ref().is_some_and(|tls| tls.session.is_resumed())
    }

    /// Makes the stream non-blocking. The poller reports when bytes arrive.
    pub fn register(&mut self, registry: &Registry, token: Token) -> io::Result<()> {
        self.socket.set_nonblocking(true)?;
        if let Some(tls) = &mut self.tls {
            tls.is_blocking = false;
        }
        registry.register(&mut SourceFd(&self.socket.as_raw_fd()), token, Interest::READABLE)
    }

    pub fn reregister(&self, registry: &Registry, token: Token, interest: Interest) -> io::Result<()> {
        registry.reregister(&mut SourceFd(&self.socket.as_raw_fd()), token, interest)
    }
}

impl Read for Stream {
    #[inline]
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        match &mut self.tls {
            None => self.socket.read(into),
            Some(tls) => tls.read(&self.socket, into),
        }
    }
}

impl Write for Stream {
    #[inline]
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match &mut self.tls {
            None => self.socket.write(bytes),
            Some(tls) => tls.write(&self.socket, bytes),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// An error of the TLS layer. [`Cause::of`] recognizes it by its kind.
fn rejected(why: impl ToString) -> io::Error {
    io::Error::new(ErrorKind::PermissionDenied, why.to_string())
}

impl TlsLayer {
    fn finish_handshake(&mut self, socket: &TcpStream, server: SocketAddr, host: &str) -> io::Result<()> {
        while !self.session.is_open() {
            self.send(socket)?;
            if self.receive(socket)? == 0 {
                return Err(io::Error::other("the server closed the connection; is this its port for TLS?"));
            }
        }
        let now = WallMs(SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis() as i64);
        // Verifies the identity in the server's certificate.
        self.session.other(server.ip(), &[host.to_owned()], now).map_err(rejected)?;
        self.send(socket)
    }

    fn read(&mut self, socket: &TcpStream, into: &mut [u8]) -> io::Result<usize> {
        if self.plaintext_consumed == self.plaintext.len() {
            self.refill(socket)?;
        }
        let count = (&self.plaintext[self.plaintext_consumed..]).read(into)?;
        self.plaintext_consumed += count;
        Ok(count)
    }

    /// Receives until there are plain bytes or the stream ends. A non-blocking socket is emptied.
    fn refill(&mut self, socket: &TcpStream) -> io::Result<()> {
        self.plaintext.clear();
        self.plaintext_consumed = 0;
        loop {
            match self.receive(socket) {
                Ok(0) => return Ok(()),
                Ok(count) if !self.plaintext.is_empty() && (self.is_blocking || count < INCOMING_BYTES) => {
                    return Ok(());
                }
                Ok(_) => {}
                Err(e) if e.kind() == ErrorKind::WouldBlock && !self.plaintext.is_empty() => return Ok(()),
                Err(e) => return Err(e),
            }
        }
    }

    /// Reads the socket once and decrypts. Returns the number of bytes read.
    fn receive(&mut self, mut socket: &TcpStream) -> io::Result<usize> {
        INCOMING.with_borrow_mut(|incoming| {
            let count = socket.read(incoming)?;
            self.session.take(&incoming[..count], &mut self.plaintext).map_err(rejected)?;
            Ok(count)
        })
    }

    /// Encrypts and sends `bytes`. Reports success only once the socket has taken all encrypted data. If
    /// `unsent_plaintext_len` is not 0, this is a retry after `WouldBlock`, so the bytes must not be encrypted a second
    /// time.
    fn write(&mut self, socket: &TcpStream, bytes: &[u8]) -> io::Result<usize> {
        if self.unsent_plaintext_len == 0 {
            if !self.session.put(bytes, &mut self.unsent) {
                return Err(io::Error::other("the TLS session has ended"));
            }
            self.unsent_plaintext_len = bytes.len();
        }
        self.send(socket)?;
        Ok(std::mem::take(&mut self.unsent_plaintext_len))
    }

    fn send(&mut self, mut socket: &TcpStream) -> io::Result<()> {
        self.session.flush(&mut self.unsent);
        while !self.unsent.is_empty() {
            let count = socket.write(&self.unsent)?;
            self.unsent.drain(..count);
        }
        Ok(())
    }
}
