//! A request whose body, or whose answer, is too long to keep in memory.

use std::io::{self, BufRead, BufReader, ErrorKind, Read, Write};
use std::time::{Duration, Instant};

use ringkeeper_wire::base::PeerAddress;
use serde_json::Value;

use super::{claim, digest_login, with_scheme};
use crate::{Error, Options, Stream, dial};

const HEAD_BYTES_MAX: u64 = 64 << 10;
const JSON_BYTES_MAX: u64 = 1 << 20;

/// Writing sends the body of the request. After [`Transfer::head`], reading gives that of the answer.
pub struct Transfer {
    stream: BufReader<Patient>,
}

/// The status and the headers of an answer.
pub struct Head {
    pub status: u16,
    headers: Vec<(String, String)>,
}

impl Head {
    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers.iter().find(|(other, _)| other.eq_ignore_ascii_case(name)).map(|(_, value)| value.trim())
    }
}

impl Transfer {
    /// Connects as [`request`](super::request) does. Afterwards the server may be silent for `patience` at a time.
    pub fn get(options: &Options, server: &str, target: &str, patience: Duration) -> Result<Transfer, Error> {
        Transfer::begin(options, server, &format!("GET {target} HTTP/1.0"), patience)
    }

    /// The first head has status 100 if the server wants the body. So a refusal is not lost behind a long one.
    pub fn post(
        options: &Options,
        server: &str,
        target: &str,
        bytes: u64,
        patience: Duration,
    ) -> Result<Transfer, Error> {
        let start = format!(
            "POST {target} HTTP/1.1\r\nConnection: close\r\nExpect: 100-continue\r\n\
             Content-Type: application/octet-stream\r\nContent-Length: {bytes}"
        );
        Transfer::begin(options, server, &start, patience)
    }

    fn begin(options: &Options, server: &str, start: &str, patience: Duration) -> Result<Transfer, Error> {
        let login = digest_login(options);
        with_scheme(login.as_deref(), options, server, |options: &Options, address: &PeerAddress| {
            let head =
                format!("{start}\r\nHost: {address}\r\nAuthorization: {}\r\n\r\n", claim(login.as_deref(), options)?);
            let stream = dial::open(options, address, 0, options.connect_timeout).map_err(Error::Unreachable)?;
            let mut transfer = Transfer { stream: BufReader::with_capacity(1 << 16, Patient { stream, patience }) };
            transfer.write_all(head.as_bytes()).map_err(|why| Error::Unreachable(format!("{address}: {why}")))?;
            Ok(transfer)
        })
    }

    /// Waits for the next head.
    pub fn head(&mut self) -> io::Result<Head> {
        let mut lines = (&mut self.stream).take(HEAD_BYTES_MAX).split(b'\n');
        let mut next = || {
            let line = lines.next().ok_or_else(|| io::Error::other("the connection ended without an answer"))??;
            io::Result::Ok(String::from_utf8_lossy(&line).trim_end().to_owned())
        };
        let status = next()?.strip_prefix("HTTP/1.").and_then(|rest| rest.split(' ').nth(1)?.parse().ok());
        let status = status.ok_or_else(|| io::Error::other("the answer is not HTTP"))?;
        let mut headers = Vec::new();
        loop {
            match next()? {
                line if line.is_empty() => return Ok(Head { status, headers }),
                line => headers.extend(line.split_once(':').map(|(name, value)| (name.to_owned(), value.to_owned()))),
            }
        }
    }

    /// The body of the answer; null if it is no JSON.
    pub fn json(self) -> Value {
        let mut values = serde_json::Deserializer::from_reader(self.stream.take(JSON_BYTES_MAX)).into_iter();
        values.next().and_then(Result::ok).unwrap_or_default()
    }

    /// The server's words for an answer that is not the one wanted.
    pub fn refusal(self, head: &Head) -> String {
        self.json()["error"].as_str().map_or_else(|| format!("it answers with status {}", head.status), str::to_owned)
    }
}

impl Read for Transfer {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        self.stream.read(into)
    }
}

impl Write for Transfer {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.stream.get_mut().persist(|stream| stream.write(bytes))
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// A stream that waits longer than its socket's timeout, which is that for connecting.
struct Patient {
    stream: Stream,
    patience: Duration,
}

impl Patient {
    fn persist(&mut self, mut call: impl FnMut(&mut Stream) -> io::Result<usize>) -> io::Result<usize> {
        let began = Instant::now();
        loop {
            match call(&mut self.stream) {
                Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted) => {}
                done => return done,
            }
            if began.elapsed() >= self.patience {
                let why = format!("the server has been silent for {} s", began.elapsed().as_secs());
                return Err(io::Error::new(ErrorKind::TimedOut, why));
            }
        }
    }
}

impl Read for Patient {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        self.persist(|stream| stream.read(into))
    }
}
