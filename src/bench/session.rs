//! A blocking session: prepares and removes the nodes a measurement needs, and opens sessions in bulk.

use std::io::{self, Read, Write};
use std::thread;
use std::time::{Duration, Instant};

use ringkeeper_client::{Handshake, Stream};
use ringkeeper_wire::base::PeerAddress;

use super::abandoned::{Resumption, Servers, Ticket};
use super::endpoint::Endpoint;
use super::wire::{NO_NODE, NOT_EMPTY};
use super::{Run, interrupt, wire};

/// The cause that an error names when the stream ends before a reply.
const CLOSED_BY_SERVER: &str = "the server closed the connection";

/// The timeout for a single reply.
pub(crate) const ANSWER_TIMEOUT: Duration = Duration::from_secs(60);
/// How long an attempt to reach a starting server may take.
const ATTEMPT_TIMEOUT: Duration = Duration::from_millis(250);
/// The maximum number of requests in flight during setup. It is below Apache's `globalOutstandingLimit` of 1000.
const PIPELINE_REQUESTS: u64 = 800;
/// The maximum request bytes in flight. With more, both sides could block on full socket buffers.
const PIPELINE_BYTES: usize = 128 << 10;
/// The maximum number of concurrent handshakes. Beyond Apache's default listen backlog of 50, the kernel drops
/// connection attempts and retries them a second later.
const CONCURRENT_HANDSHAKES_MAX: usize = 32;

/// A connection whose handshake is done.
pub(crate) struct Opened {
    pub stream: Stream,
    /// The session timeout the server granted, in milliseconds.
    pub timeout_ms: u32,
    pub ticket: Ticket,
}

/// Opens `count` sessions, spread over `servers`, many handshakes at a time. Open sessions are kept
/// alive meanwhile.
pub(crate) fn open_many(
    servers: &Servers,
    count: usize,
    timeout_ms: u32,
    mut progress: impl FnMut(usize),
) -> Result<Vec<Opened>, String> {
    let mut all: Vec<Opened> = Vec::with_capacity(count);
    let mut pinged_at = Instant::now();
    while all.len() < count {
        interrupt::check()?;
        all.extend(open_batch(servers, all.len(), CONCURRENT_HANDSHAKES_MAX.min(count - all.len()), timeout_ms)?);
        if pinged_at.elapsed() >= Duration::from_millis(u64::from(all[0].timeout_ms) / 4) {
            pinged_at = Instant::now();
            ping_all(&mut all)?;
        }
        progress(all.len());
    }
    Ok(all)
}

/// Opens `count` sessions concurrently. `first` is the index of the first of them in the benchmark run. Yields the CPU
/// after each step, so that `--beside connect-storm` does not delay the load threads.
pub(crate) fn open_batch(
    servers: &Servers,
    first: usize,
    count: usize,
    timeout_ms: u32,
) -> Result<Vec<Opened>, String> {
    let server = |number: usize| &servers[number % servers.len()];
    let mut batch = Batch { failure: None, start: Instant::now() };
    let mut sent = Vec::with_capacity(count);
    for number in first..first + count {
        let send = || send_handshake(server(number), number, timeout_ms, ANSWER_TIMEOUT);
        let Some(stream) = batch.step(number, send) else { break };
        sent.push((number, stream));
    }
    if servers[0].tls.is_some() {
        sent.retain_mut(|(number, stream)| batch.step(*number, || server(*number).finish_tls(stream)).is_some());
    }
    let take = |(number, stream)| batch.step(number, || receive_handshake(servers, server(number), stream));
    let opened = sent.into_iter().filter_map(take).collect();
    batch.failure.map_or(Ok(opened), Err)
}

/// The handshakes of [`open_batch`]. A session cannot be closed before its handshake has been read. So the failure of
/// one handshake does not end the others, unless the server is silent.
struct Batch {
    /// The first failure.
    failure: Option<String>,
    start: Instant,
}

impl Batch {
    fn step<T>(&mut self, number: usize, step: impl FnOnce() -> Result<T, String>) -> Option<T> {
        if self.failure.is_some() && self.start.elapsed() >= ANSWER_TIMEOUT {
            return None;
        }
        thread::yield_now();
        step().map_err(|why| _ = self.failure.get_or_insert(format!("connection {}: {why}", number + 1))).ok()
    }
}

/// Opens the `--connections` sessions of a load.
pub(crate) fn open_for_load(args: &Run, servers: &Servers) -> Result<Vec<Opened>, String> {
    let opened = open_many(servers, args.connections(), args.session_timeout_ms(), |_| {})?;
    if args.requests.linearizable { opened.into_iter().map(linearize).collect() } else { Ok(opened) }
}

/// Asks for linearizable reads on this connection.
fn linearize(opened: Opened) -> Result<Opened, String> {
    let mut session = Session::from_opened(opened);
    let scheme = ringkeeper_wire::codec::extension::announced::LINEARIZABLE.as_bytes();
    // ringkeeper turns this option on when it receives an auth request with a special scheme.
    let auth = ringkeeper_wire::codec::opcode::OpCode::Auth.code();
    match session
        .call(|xid, out| wire::FrameWriter::request(out, xid, auth).int(0).buffer(scheme).buffer(b"").finish())?
    {
        (0, _) => Ok(session.opened),
        _ => Err("the server does not support linearizable reads; run without --linearizable".into()),
    }
}

fn ping_all(sessions: &mut [Opened]) -> Result<(), String> {
    let mut ping = Vec::new();
    wire::header_only(&mut ping, wire::XID_PING, wire::op::PING);
    for session in sessions {
        session.stream.write_all(&ping).map_err(|e| format!("lost a connection: {e}"))?;
    }
    Ok(())
}

/// Closes sessions concurrently. None may have an unanswered request. Yields the CPU after each step.
pub(crate) fn close_all(mut sessions: Vec<Opened>) -> Result<(), String> {
    for session in &mut sessions {
        send_close(&mut session.stream)?;
        thread::yield_now();
    }
    for session in &mut sessions {
        thread::yield_now();
        await_close(&mut session.stream, ANSWER_TIMEOUT)?;
        session.ticket.mark_closed();
    }
    Ok(())
}

/// Ends a session on a new connection, unless it has ended already.
pub(crate) fn resume_and_close(server: &Endpoint, session: &Resumption, timeout: Duration) -> Result<(), String> {
    let mut stream = server.connect_and_send(0, timeout, &session.handshake)?;
    server.finish_tls(&mut stream)?;
    if read_grant(server, &mut stream)?.is_some() {
        let mut stream = if session.logs_in { log_in(server, stream)? } else { stream };
        send_close(&mut stream)?;
        await_close(&mut stream, timeout)?;
    }
    Ok(())
}

fn send_close(stream: &mut Stream) -> Result<(), String> {
    let mut close = Vec::new();
    wire::header_only(&mut close, 1, wire::op::CLOSE_SESSION);
    stream.write_all(&close).map_err(|e| format!("lost a connection: {e}"))
}

/// Waits for the reply to closeSession, which may follow pings and events. The stream need not be blocking.
fn await_close(stream: &mut Stream, timeout: Duration) -> Result<(), String> {
    let (mut bytes, mut buffer, start) = (Vec::new(), [0; 1024], Instant::now());
    loop {
        match stream.read(&mut buffer) {
            Ok(0) => return Err(format!("closeSession: {CLOSED_BY_SERVER}")),
            Ok(count) => bytes.extend_from_slice(&buffer[..count]),
            Err(e) if e.kind() == io::ErrorKind::Interrupted => {}
            Err(e) if e.kind() == io::ErrorKind::WouldBlock && start.elapsed() < timeout => {
                thread::sleep(Duration::from_millis(1));
            }
            Err(e) => return Err(format!("closeSession: {e}")),
        }
        while let Some(frame) = wire::take_frame(&mut &bytes[..])? {
            if ![wire::XID_PING, wire::XID_EVENT].contains(&wire::int_at(frame, 0)) {
                return Ok(());
            }
            bytes.drain(..wire::LENGTH_BYTES + frame.len());
        }
    }
}

/// Opens a session on the first server.
fn open_one(servers: &Servers, timeout_ms: u32, timeout: Duration) -> Result<Opened, String> {
    let mut stream = send_handshake(&servers[0], 0, timeout_ms, timeout)?;
    servers[0].finish_tls(&mut stream)?;
    receive_handshake(servers, &servers[0], stream)
}

/// Connects and sends the handshake. `timeout` applies to connecting and to every later read. `number` is the index of
/// the connection in the benchmark run.
fn send_handshake(server: &Endpoint, number: usize, timeout_ms: u32, timeout: Duration) -> Result<Stream, String> {
    let mut request = Vec::new();
    wire::connect_request(&mut request, timeout_ms as i32);
    server.connect_and_send(number, timeout, &request)
}

/// Reads the server's `ConnectResponse`. Returns the session timeout in milliseconds, and the handshake that resumes the
/// session. `None` if the server refuses the session, which it does with a timeout of zero.
fn read_grant(server: &Endpoint, stream: &mut Stream) -> Result<Option<(u32, Vec<u8>)>, String> {
    let answer = read_frame(stream).map_err(|e| server.handshake_error(&e))?;
    // Protocol version, timeout, session id, password.
    let Some((id, rest)) = answer.get(8..).and_then(<[u8]>::split_first_chunk) else { return Ok(None) };
    let (timeout_ms, mut resume) = (wire::int_at(&answer, 4), Vec::new());
    let password = wire::strings(rest).next().unwrap_or_default();
    wire::resume_request(&mut resume, timeout_ms, i64::from_be_bytes(*id), password);
    Ok((timeout_ms > 0).then_some((timeout_ms as u32, resume)))
}

/// Takes the session that `server`, which is one of `servers`, grants, and logs in.
fn receive_handshake(servers: &Servers, server: &Endpoint, mut stream: Stream) -> Result<Opened, String> {
    let (timeout_ms, handshake) =
        read_grant(server, &mut stream)?.ok_or_else(|| format!("{server} refused a session"))?;
    let logged_in = log_in(server, stream);
    let ticket = servers.ticket(Resumption { handshake, logs_in: logged_in.is_ok() });
    Ok(Opened { stream: logged_in?, timeout_ms, ticket })
}

/// Logs in, if the benchmark run has a login.
fn log_in(server: &Endpoint, stream: Stream) -> Result<Stream, String> {
    let Some(login) = &server.login else { return Ok(stream) };
    let address = PeerAddress { host: server.host.as_str().into(), port: server.address.port() };
    let mut handshake = Handshake { stream, server: &address };
    handshake.log_in(login).map_err(|error| error.to_string())?;
    Ok(handshake.stream)
}

/// Reads exactly one frame, without its length.
fn read_frame(stream: &mut Stream) -> io::Result<Vec<u8>> {
    let cause = |error: io::Error| match error.kind() {
        io::ErrorKind::UnexpectedEof => io::Error::new(error.kind(), CLOSED_BY_SERVER),
        _ => error,
    };
    let mut length = [0; 4];
    stream.read_exact(&mut length).map_err(cause)?;
    let length = usize::try_from(i32::from_be_bytes(length)).unwrap_or(usize::MAX);
    if length > wire::FRAME_BYTES_MAX {
        return Err(io::Error::other(format!("the server sent a frame with the invalid length {length}")));
    }
    let mut frame = vec![0; length];
    stream.read_exact(&mut frame).map_err(cause)?;
    Ok(frame)
}

/// A blocking session for setup and cleanup.
pub(crate) struct Session {
    pub opened: Opened,
    /// The xid of the latest request.
    xid: i32,
    inbuf: Vec<u8>,
}

impl Session {
    pub(crate) fn open(servers: &Servers, timeout_ms: u32) -> Result<Session, String> {
        open_one(servers, timeout_ms, ANSWER_TIMEOUT).map(Session::from_opened)
    }

    /// Wraps a connection whose handshake is done.
    pub(crate) fn from_opened(opened: Opened) -> Session {
        Session { opened, xid: 0, inbuf: Vec::new() }
    }

    /// Sends `count` pipelined requests. `encode` gets each request's index and xid, and writes the request. `check`
    /// gets the index, error code and body of each reply, in order. If it fails, the requests in flight are still
    /// awaited, so that none of them can race with a clean-up.
    pub(crate) fn pipeline(
        &mut self,
        mut count: u64,
        mut encode: impl FnMut(u64, i32, &mut Vec<u8>),
        mut check: impl FnMut(u64, i32, &[u8]) -> Result<(), String>,
    ) -> Result<(), String> {
        let first = self.xid;
        // The xids continue from the last one, and wrap around so that they stay positive.
        let xid_of = |number: u64| (((first as u64) + number) % (i32::MAX as u64 - 1)) as i32 + 1;
        let (mut sent, mut done, mut out) = (0, 0, Vec::new());
        // The size of the last request, as an estimate for the next.
        let (mut last_request_bytes, mut outcome) = (1, Ok(()));
        while done < count {
            out.clear();
            let in_flight_max = PIPELINE_REQUESTS.min((PIPELINE_BYTES / last_request_bytes) as u64).max(1);
            while sent < count && sent - done < in_flight_max && out.len() < PIPELINE_BYTES {
                let before = out.len();
                encode(sent, xid_of(sent), &mut out);
                last_request_bytes = out.len() - before;
                sent += 1;
            }
            self.opened.stream.write_all(&out).map_err(|e| format!("lost the connection: {e}"))?;
            self.receive()?;
            let mut rest = &self.inbuf[..];
            while let Some(frame) = wire::take_frame(&mut rest)? {
                let xid = wire::int_at(frame, 0);
                if xid == wire::XID_PING || xid == wire::XID_EVENT {
                    continue;
                }
                if done >= sent || xid != xid_of(done) {
                    return Err(format!("the server replied out of order: unexpected xid {xid}"));
                }
                let (err, body) = (wire::int_at(frame, wire::REPLY_ERROR_AT), &frame[wire::HEADER_BYTES..]);
                outcome = outcome.and_then(|()| check(done, err, body).inspect_err(|_| count = sent));
                done += 1;
            }
            self.inbuf.drain(..self.inbuf.len() - rest.len());
        }
        self.xid = xid_of(count) - 1;
        outcome
    }

    fn receive(&mut self) -> Result<(), String> {
        let buffered_bytes = self.inbuf.len();
        self.inbuf.resize(buffered_bytes + (256 << 10), 0);
        let read_bytes = self
            .opened
            .stream
            .read(&mut self.inbuf[buffered_bytes..])
            .map_err(|e| format!("no reply from the server: {e}"))?;
        self.inbuf.truncate(buffered_bytes + read_bytes);
        if read_bytes == 0 { Err(CLOSED_BY_SERVER.into()) } else { Ok(()) }
    }

    /// Sends one request and returns its error code and the body of its reply.
    pub(crate) fn call(&mut self, encode: impl Fn(i32, &mut Vec<u8>)) -> Result<(i32, Vec<u8>), String> {
        let mut answer = (0, Vec::new());
        self.pipeline(
            1,
            |_, xid, out| encode(xid, out),
            |_, err, body| {
                answer = (err, body.to_vec());
                Ok(())
            },
        )?;
        Ok(answer)
    }

    /// Sends one request and does not wait. `finish` must follow.
    pub(crate) fn send(&mut self, encode: impl Fn(i32, &mut Vec<u8>)) -> Result<(), String> {
        self.xid = self.xid.checked_add(1).unwrap_or(1);
        let mut out = Vec::new();
        encode(self.xid, &mut out);
        self.opened.stream.write_all(&out).map_err(|e| format!("lost the connection: {e}"))
    }

    /// Reads the reply to the request of `send`, and returns its error code. The two are cheaper than `call`.
    pub(crate) fn finish(&mut self) -> Result<i32, String> {
        let answer = read_frame(&mut self.opened.stream).map_err(|e| format!("no reply from the server: {e}"))?;
        match answer.len() {
            0..wire::HEADER_BYTES => Err(format!("the server sent a truncated reply of {} bytes", answer.len())),
            _ if wire::int_at(&answer, 0) != self.xid => Err("the server replied out of order".into()),
            _ => Ok(wire::int_at(&answer, wire::REPLY_ERROR_AT)),
        }
    }

    /// The names of the children of `path`; none if it does not exist.
    pub(crate) fn children(&mut self, path: &str) -> Result<Vec<String>, String> {
        let (err, body) = self.call(|xid, out| wire::read(out, xid, wire::op::GET_CHILDREN, path, false))?;
        match err {
            0 => parse_strings(&body).ok_or(format!("getChildren {path}: a malformed list")),
            NO_NODE => Ok(Vec::new()),
            _ => Err(format!("getChildren {path}: {}", wire::error_name(err))),
        }
    }

    /// Deletes `root` and all znodes below it. Ignores znodes that are already gone.
    pub(crate) fn delete_tree(&mut self, root: &str, mut progress: impl FnMut(u64)) -> Result<(), String> {
        let mut removed = 0;
        self.delete_below(root, &mut |count| {
            removed += count;
            progress(removed);
        })?;
        self.delete_all(1, |_| root.to_string()).map(drop)
    }

    /// Tries to delete every child first, because most are leaves. Recurses only into the children that are not empty.
    fn delete_below(&mut self, parent: &str, progress: &mut impl FnMut(u64)) -> Result<(), String> {
        let names = self.children(parent)?;
        let non_empty = self.delete_all(names.len() as u64, |number| format!("{parent}/{}", names[number as usize]))?;
        progress((names.len() - non_empty.len()) as u64);
        for path in &non_empty {
            self.delete_below(path, progress)?;
        }
        self.delete_all(non_empty.len() as u64, |number| non_empty[number as usize].clone()).map(drop)
    }

    /// Deletes znodes. Returns the paths that failed with NotEmpty.
    fn delete_all(&mut self, count: u64, path: impl Fn(u64) -> String) -> Result<Vec<String>, String> {
        let mut non_empty = Vec::new();
        self.pipeline(
            count,
            |number, xid, out| wire::delete(out, xid, &path(number)),
            |number, err, _| match err {
                0 | NO_NODE => Ok(()),
                NOT_EMPTY => {
                    non_empty.push(path(number));
                    Ok(())
                }
                _ => Err(format!("delete {}: {}", path(number), wire::error_name(err))),
            },
        )?;
        Ok(non_empty)
    }

    /// Ends the session as a client does, so that the server need not wait for its timeout.
    pub(crate) fn close(self) -> Result<(), String> {
        close_all(vec![self.opened])
    }
}

/// A jute vector of strings.
fn parse_strings(body: &[u8]) -> Option<Vec<String>> {
    let count = usize::try_from(i32::from_be_bytes(body.get(..4)?.try_into().ok()?)).ok()?;
    let mut strings = wire::strings(&body[4..]);
    (0..count).map(|_| String::from_utf8(strings.next()?.to_vec()).ok()).collect()
}

/// Retries for up to `timeout` until the first server grants a session and answers a read of `/`. Returns the elapsed time.
///
/// A starting server may accept a connection and never answer on it. Apache does so while it loads its data. Each
/// attempt therefore uses a new connection and a short timeout, as real clients do.
pub(crate) fn wait_until_served(servers: &Servers, timeout: Duration) -> Result<Duration, String> {
    let start = Instant::now();
    loop {
        let attempt = open_one(servers, 10_000, ATTEMPT_TIMEOUT).and_then(|opened| {
            let mut session = Session::from_opened(opened);
            let (err, _) = session.call(|xid, out| wire::read(out, xid, wire::op::GET_DATA, "/", false))?;
            let took = start.elapsed();
            session.close()?;
            wire::success(err).map(|()| took)
        });
        match attempt {
            Ok(took) => return Ok(took),
            Err(e) if start.elapsed() > timeout => return Err(format!("{} does not serve: {e}", servers[0])),
            Err(_) => std::thread::sleep(Duration::from_millis(5)),
        }
        interrupt::check()?;
    }
}
