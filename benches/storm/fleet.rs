//! The clients of the connection storm benchmark. They retry like the Java client: an attempt times out after a third
//! of a 4 s session timeout, and the client then pauses for up to a second.

use std::collections::BTreeSet;
use std::io::{ErrorKind, Read, Write};
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use mio::net::TcpStream;
use mio::{Events, Interest, Poll, Token};
use ringkeeper_auth::tls::{self, Session};
use ringkeeper_wire::base::SplitMix64;

const PATIENCE: Duration = Duration::from_millis(1_333);
const RUN_MAX: Duration = Duration::from_secs(60);
/// Locates the session id and password: their offset in a connect request, their offset in the response, and their
/// combined length.
const SESSION: (usize, usize, usize) = (20, 12, 28);

/// The work that each client does. A client disconnects once it has all replies.
pub(crate) struct Errand {
    pub server: SocketAddr,
    pub tls: Option<tls::Client>,
    pub is_http: bool,
    /// The requests to send after the session handshake.
    pub requests: Vec<Vec<u8>>,
}

/// How clients arrive. `Closed` keeps a fixed number of clients busy. `Open` starts new clients at a fixed rate.
#[derive(Clone, Copy)]
pub(crate) enum Arrivals {
    Closed { at_once: usize, seconds: f64 },
    Open { clients: usize, per_second: f64 },
}

pub(crate) struct Outcome {
    pub done: usize,
    pub seconds: f64,
    /// Clients finished per second, until 90 % were done. The rest are left out, because they pause while the server is
    /// idle.
    pub rate: f64,
    pub attempts: usize,
}

struct Attempt {
    socket: TcpStream,
    tls: Option<Session>,
    output: Vec<u8>,
    /// The first bytes of the answer.
    head: Vec<u8>,
    /// The bytes of the next frame's length prefix that have arrived.
    length: Vec<u8>,
    /// How many bytes of the current frame have not arrived yet.
    missing: usize,
    frames: usize,
    until: Duration,
}

impl Attempt {
    fn begin(errand: &Errand, handshake: &[u8], until: Duration) -> Attempt {
        let mut output = match errand.is_http {
            true => b"GET /commands/monitor HTTP/1.0\r\n\r\n".to_vec(),
            false => [handshake, &errand.requests.concat()].concat(),
        };
        let mut tls = errand.tls.as_ref().map(|client| Session::connect(client, errand.server.ip()).unwrap());
        tls.as_mut().map(|tls| tls.put(&std::mem::take(&mut output), &mut output));
        let socket = TcpStream::connect(errand.server).expect("a free descriptor and port");
        Attempt { socket, tls, output, head: Vec::new(), length: Vec::new(), missing: 0, frames: 0, until }
    }

    /// Returns whether the attempt has succeeded, or `None` while it is in progress.
    fn advance(&mut self, errand: &Errand, buffer: &mut [u8]) -> Option<bool> {
        while self.frames <= errand.requests.len() {
            if let Some(Ok(count)) = (!self.output.is_empty()).then(|| self.socket.write(&self.output)) {
                self.output.drain(..count);
            }
            match (self.socket.read(buffer), &mut self.tls) {
                (Err(error), _) if error.kind() == ErrorKind::WouldBlock => return None,
                (Ok(0) | Err(_), _) => return Some(self.head.starts_with(b"HTTP/1.0 200")),
                (Ok(count), None) => self.take(&buffer[..count]),
                (Ok(count), Some(tls)) => {
                    let mut plain = Vec::new();
                    tls.take(&buffer[..count], &mut plain).unwrap();
                    tls.flush(&mut self.output);
                    self.take(&plain);
                }
            }
        }
        Some(true)
    }

    fn take(&mut self, mut bytes: &[u8]) {
        self.head.extend(bytes.iter().take(SESSION.1 + SESSION.2 - self.head.len()));
        while let Some((first, rest)) = bytes.split_first() {
            if self.missing > 0 {
                let count = self.missing.min(bytes.len());
                (self.missing, bytes) = (self.missing - count, &bytes[count..]);
                self.frames += usize::from(self.missing == 0);
                continue;
            }
            self.length.push(*first);
            bytes = rest;
            if let Ok(length) = self.length[..].try_into() {
                (self.missing, self.length) = (u32::from_be_bytes(length) as usize, Vec::new());
            }
        }
    }
}

pub(crate) fn run(errand: &Errand, arrivals: Arrivals) -> Outcome {
    let (count, per_second, end) = match arrivals {
        Arrivals::Closed { at_once, seconds } => (at_once, f64::MAX, Duration::from_secs_f64(seconds)),
        Arrivals::Open { clients, per_second } => (clients, per_second, RUN_MAX),
    };
    // Each timer is (time, client index). It starts the client's next attempt, or times out the current attempt.
    let mut timers = BTreeSet::from_iter((0..count).map(|it| (Duration::from_secs_f64(it as f64 / per_second), it)));
    let mut clients = Vec::from_iter((0..count).map(|_| (crate::wire::handshake(), None::<Attempt>)));
    let (mut poll, mut events, mut buffer) = (Poll::new().unwrap(), Events::with_capacity(1024), vec![0; 1 << 18]);
    let (began, mut rng, mut done, mut attempts) = (Instant::now(), SplitMix64(1), Vec::new(), 0);
    while let Some((next, _)) = timers.first().filter(|_| began.elapsed() < end) {
        poll.poll(&mut events, Some(next.saturating_sub(began.elapsed()))).unwrap();
        let advance = |Token(at)| Some((at, clients[at].1.as_mut()?.advance(errand, &mut buffer)?));
        let mut ended = Vec::from_iter(events.iter().map(|event| event.token()).filter_map(advance));
        let now = began.elapsed();
        for (_, at) in Vec::from_iter(timers.extract_if(..(now, 0), |_| true).take(64)) {
            let (handshake, attempt @ None) = &mut clients[at] else {
                ended.push((at, false));
                continue;
            };
            let attempt = attempt.insert(Attempt::begin(errand, handshake, now + PATIENCE));
            poll.registry().register(&mut attempt.socket, Token(at), Interest::READABLE | Interest::WRITABLE).unwrap();
            timers.insert((attempt.until, at));
            attempts += 1;
        }
        for (at, is_done) in ended {
            let Some(attempt) = clients[at].1.take() else { continue };
            timers.remove(&(attempt.until, at));
            if is_done {
                done.push(now);
                timers.extend(matches!(arrivals, Arrivals::Closed { .. }).then_some((now, at)));
                continue;
            }
            timers.insert((now + Duration::from_millis(rng.below(1_000)), at));
            // The next attempt resumes the session.
            if attempt.frames > 0 {
                clients[at].0[SESSION.0..][..SESSION.2].copy_from_slice(&attempt.head[SESSION.1..]);
            }
        }
    }
    let (seconds, most) = (began.elapsed().as_secs_f64(), done.len().max(count) * 9 / 10);
    let rate = done.get(most).map_or(done.len() as f64 / seconds, |at| (most + 1) as f64 / at.as_secs_f64());
    Outcome { done: done.len(), seconds, rate, attempts }
}
