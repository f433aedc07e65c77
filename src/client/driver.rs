//! The background thread of a client session. It connects and reconnects, does the socket I/O, sends pings, and queues
//! events for the listener.

use std::io::{self, ErrorKind, Read, Write};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::Duration;

use mio::{Events, Interest, Poll, Token, Waker};
use ringkeeper_wire::base::{PeerAddress, SplitMix64};
use ringkeeper_wire::codec::frame;

use super::clock::Instant;
use super::dial::{self, Handshake};
use super::listener::{EventQueue, Listener, Task};
use super::session::Session;
use super::{Cause, Error, Options, Outage, Stream, answer, at_once, diagnosis};

/// The first and the longest pause after all servers were tried. The pause doubles each time.
const BACKOFF: (Duration, Duration) = (Duration::from_millis(50), Duration::from_secs(1));

/// The state that the thread shares with the callers.
pub(crate) struct Shared {
    pub options: Options,
    session: Mutex<Session>,
    pub events: EventQueue,
    waker: Waker,
}

impl Shared {
    pub(crate) fn session(&self) -> MutexGuard<'_, Session> {
        self.session.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn wake(&self) {
        // If this fails, the thread still wakes for its next ping.
        let _ = self.waker.wake();
    }

    /// Changes the session, and passes on the resulting events and answers. The session's lock keeps them in order.
    pub(crate) fn update<T>(&self, change: impl FnOnce(&mut Session) -> T) -> T {
        let mut session = self.session();
        let result = change(&mut session);
        for event in session.events.drain(..) {
            self.events.push(Task::Deliver(event));
        }
        answer::deliver(session.answers.drain(..));
        result
    }
}

pub(crate) struct Driver {
    shared: Arc<Shared>,
    poll: Poll,
    /// In the order in which they are tried.
    servers: Vec<PeerAddress>,
    /// The seed for shuffling the IP addresses of a host name. With `None` they are not shuffled.
    seed: Option<u64>,
    /// Counts the attempts to connect, and so picks the next server.
    connect_attempts: usize,
    backoff: Duration,
    /// Whether a server has ever accepted a TCP connection. If it then granted no session, an election may be in
    /// progress, so `connect` retries. If no server was reachable, `connect` fails at once.
    was_reachable: bool,
}

impl Driver {
    /// With a `seed`, the servers and the addresses of each name are tried in random order.
    pub(crate) fn new(options: &Options, seed: Option<u64>, listener: Listener) -> Result<Driver, Error> {
        let (mut servers, mut random) = (options.servers.clone(), seed.map(SplitMix64));
        random.iter_mut().for_each(|it| it.shuffle(&mut servers));
        // The addresses get a different seed. Otherwise their order would be correlated with the order of the names.
        let seed = random.map(|it| it.0);
        let poll = Poll::new().map_err(cannot_start)?;
        let waker = Waker::new(poll.registry(), Token(0)).map_err(cannot_start)?;
        let shared =
            Shared { options: options.clone(), session: Mutex::default(), events: EventQueue::default(), waker };
        shared.events.push(Task::Replace(listener));
        Ok(Driver {
            shared: Arc::new(shared),
            poll,
            servers,
            seed,
            connect_attempts: 0,
            backoff: BACKOFF.0,
            was_reachable: false,
        })
    }

    /// Makes the first connection, on the caller's thread.
    pub(crate) fn connect(&mut self) -> Result<Connection, Error> {
        let deadline = Instant::now() + self.shared.options.connect_timeout;
        loop {
            match self.try_each_server() {
                Ok(connection) => return Ok(connection),
                Err(NoSession::Final(error)) => return Err(error),
                Err(NoSession::Failures(_)) if self.was_reachable && Instant::now() < deadline => self.back_off(),
                Err(NoSession::Failures(failures)) => {
                    let options = &self.shared.options;
                    let causes: Vec<_> =
                        at_once(&failures, |(server, error)| diagnosis::with_cause(options, server, error));
                    return Err(combined(&causes));
                }
            }
        }
    }

    /// Starts the session's thread and the listener's thread. `first` is the connection that `connect` has made, if
    /// any.
    pub(crate) fn spawn(self, first: Option<Connection>) -> Result<Arc<Shared>, Error> {
        let shared = self.shared.clone();
        let for_listener = shared.clone();
        thread::Builder::new()
            .name("listener".to_owned())
            .spawn(move || for_listener.events.run())
            .map_err(cannot_start)?;
        if let Err(error) = thread::Builder::new().name("client".to_owned()).spawn(move || self.run(first)) {
            shared.events.close();
            return Err(cannot_start(error));
        }
        Ok(shared)
    }

    fn run(mut self, mut first: Option<Connection>) {
        while !self.shared.session().is_ended() {
            match first.take().map_or_else(|| self.try_each_server(), Ok) {
                Ok(connection) => {
                    let began = Instant::now();
                    if let Err(error) = self.serve(connection) {
                        tracing::debug!("the client has lost its connection: {error}");
                        self.shared.update(|session| session.on_connection_lost(Instant::now()));
                    }
                    // Only a connection that lasted resets the backoff, so that a flapping server is not flooded.
                    if began.elapsed() > BACKOFF.1 {
                        self.backoff = BACKOFF.0;
                    }
                }
                Err(NoSession::Failures(failures)) => {
                    let why = combined(failures.iter().map(|(_, error)| error));
                    let timeout = self.shared.options.connect_timeout;
                    self.shared.update(|session| session.fail_overdue(Instant::now(), timeout, &why))
                }
                Err(NoSession::Final(why)) => self.shared.update(|session| session.end(why)),
            }
            self.back_off();
        }
    }

    fn back_off(&mut self) {
        thread::sleep(self.backoff);
        self.backoff = (self.backoff * 2).min(BACKOFF.1);
    }

    /// Tries each server once.
    fn try_each_server(&mut self) -> Result<Connection, NoSession> {
        let servers = self.servers.clone();
        let mut failures = Vec::new();
        for _ in &servers {
            let server = &servers[self.connect_attempts % servers.len()];
            match self.try_server(server) {
                Err(error @ (Error::Unreachable(_) | Error::Protocol(_))) => failures.push((server.clone(), error)),
                result => return result.map_err(NoSession::Final),
            }
        }
        Err(NoSession::Failures(failures))
    }

    fn try_server(&mut self, server: &PeerAddress) -> Result<Connection, Error> {
        let options = &self.shared.options;
        // Each server gets an equal share of the timeout, so that one hung server does not use it all up.
        let server_timeout = options.connect_timeout.min(options.session_timeout) / options.servers.len() as u32;
        let order = dial::AddressOrder { seed: self.seed, round: self.connect_attempts / options.servers.len() };
        self.connect_attempts += 1;
        let stream = dial::open(options, server, order, server_timeout.max(Duration::from_secs(1)))
            .map_err(Error::Unreachable)?;
        let mut handshake = Handshake { stream, server };
        let request = self.shared.session().handshake(options);
        let handshake_sent_at = Instant::now();
        let response = handshake.request_session(&request);
        // A server that refuses the session counts as reachable. A port with another protocol does not.
        self.was_reachable |= !response.as_ref().is_err_and(|error| {
            matches!(error, Error::Protocol(_)) || error.outage_cause() == Some(Cause::OtherProtocol)
        });
        let is_new = self.shared.session().status.server.is_none();
        self.shared.session().on_connect_response(server, response?)?;
        if let Some(login) = &options.login
            && let Err(error) = handshake.log_in(login)
        {
            if is_new {
                self.shared.session().forget_session();
            }
            return Err(error);
        }
        let mut connection = Connection {
            stream: handshake.stream,
            handshake_sent_at,
            piece: vec![0; 64 << 10],
            input: Vec::new(),
            output: Vec::new(),
        };
        self.shared.update(|session| session.on_connected(handshake_sent_at, Instant::now(), &mut connection.output));
        Ok(connection)
    }

    /// Serves one connection until the session ends. Fails if the connection is lost first.
    fn serve(&mut self, mut connection: Connection) -> io::Result<()> {
        connection.stream.register(self.poll.registry(), Token(1))?;
        connection.stream.reregister(self.poll.registry(), Token(1), Interest::READABLE | Interest::WRITABLE)?;
        let timeout = self.shared.session().status.timeout;
        let mut last_received = Instant::now();
        let mut last_ping = connection.handshake_sent_at;
        let mut events = Events::with_capacity(2);
        while !self.shared.session().is_ended() {
            if last_ping.elapsed() >= timeout / 4 {
                last_ping = Instant::now();
                self.shared.session().ping(last_ping, &mut connection.output);
            }
            self.shared.session().send(&mut connection.output);
            connection.write()?;
            let has_read = connection.read(&self.shared)?;
            // The state falls back to `Connecting` if replies stop. `refresh_state` applies that rule, and returns the
            // time left until it would. The thread must wake up by then.
            let connected_for = self.shared.update(|session| session.refresh_state(Instant::now()));
            if has_read {
                last_received = Instant::now();
                continue;
            }
            // Give up on a server that is silent for two thirds of the session timeout. That leaves one third to find
            // another server.
            let silence_left = (timeout * 2 / 3).checked_sub(last_received.elapsed()).ok_or(ErrorKind::TimedOut)?;
            let until_ping = (timeout / 4).saturating_sub(last_ping.elapsed());
            let pause = silence_left.min(until_ping).min(connected_for.unwrap_or(Duration::MAX));
            match self.poll.poll(&mut events, Some(pause)) {
                Err(error) if error.kind() != ErrorKind::Interrupted => return Err(error),
                _ => {}
            }
        }
        Ok(())
    }
}

/// Why a pass over the servers gave no session.
enum NoSession {
    /// Each server failed in its own way. A later pass may succeed.
    Failures(Vec<(PeerAddress, Error)>),
    /// No other server would decide differently.
    Final(Error),
}

/// The errors of several servers as one. It has a cause only if they all have the same.
fn combined<'a>(errors: impl IntoIterator<Item = &'a Error>) -> Error {
    let (causes, messages): (Vec<_>, Vec<_>) = errors.into_iter().map(|it| (it.outage_cause(), it.to_string())).unzip();
    let common = causes.into_iter().reduce(|one, other| one.filter(|_| one == other)).flatten();
    Error::Unreachable(Outage::new(common.unwrap_or(Cause::Other), messages.join("; ")))
}

fn cannot_start(error: io::Error) -> Error {
    Error::unreachable(format!("cannot start a client: {error}"))
}

/// An established connection, with its input and output buffers.
pub(crate) struct Connection {
    stream: Stream,
    /// When the handshake began. It counts as the first ping.
    handshake_sent_at: Instant,
    /// The buffer of one read.
    piece: Vec<u8>,
    input: Vec<u8>,
    output: Vec<u8>,
}

impl Connection {
    fn write(&mut self) -> io::Result<()> {
        while !self.output.is_empty() {
            match self.stream.write(&self.output) {
                Ok(count) => drop(self.output.drain(..count)),
                Err(error) if error.kind() == ErrorKind::WouldBlock => break,
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Reads once, and gives the complete frames to the session. Returns whether there were bytes.
    fn read(&mut self, shared: &Shared) -> io::Result<bool> {
        match self.stream.read(&mut self.piece) {
            Ok(0) => return Err(ErrorKind::UnexpectedEof.into()),
            Ok(count) => self.input.extend_from_slice(&self.piece[..count]),
            Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(false),
            Err(error) => return Err(error),
        }
        let mut at = 0;
        shared.update(|session| {
            while let Some((payload, size)) =
                frame::cut(&self.input[at..], dial::ANSWER_BYTES_MAX).map_err(io::Error::other)?
            {
                session.on_frame(payload, &shared.options).map_err(io::Error::other)?;
                at += size;
            }
            io::Result::Ok(())
        })?;
        self.input.drain(..at);
        Ok(true)
    }
}
