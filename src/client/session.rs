//! The state of a client session that outlives each connection: queued requests, requests in flight, and watches.
//!
//! This file does no I/O and reads no clock. `driver.rs` passes in the frames and the time.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use ringkeeper_wire::base::{ErrorCode, PeerAddress, SessionId, Xid, Zxid};
use ringkeeper_wire::codec::opcode::OpCode;
use ringkeeper_wire::codec::reply::{EventKind, framed};
use ringkeeper_wire::codec::{Malformed, Reader, Writer};

use super::answer::{Answer, Slot};
use super::clock::Instant;
use super::watches::{Watch, Watches};
use super::{Error, Options};

pub(crate) const XID_AUTH: i32 = -4;
const XID_SET_WATCHES: i32 = -8;

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub enum State {
    /// There is no connection, or its server has not answered in time. The session may have ended.
    #[default]
    Connecting,
    /// A server has answered a request that was sent within the last two thirds of the session timeout.
    ///
    /// This does not prove that the session is alive, so a lock still needs a fencing token. An Apache follower keeps
    /// answering until it notices that its leader is gone. This process can also stall right after it has checked the
    /// state.
    Connected,
    /// Connected to a server that has no quorum.
    ReadOnly,
    /// The session is over. Every request gets this error.
    Ended(Error),
}

#[derive(Clone, Debug, Default)]
pub struct Status {
    pub state: State,
    /// The server of the last connection.
    pub server: Option<PeerAddress>,
    pub session: SessionId,
    /// The session timeout that the server has granted.
    pub timeout: Duration,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Event {
    /// A watch has fired. Servers before 3.9 give [`Zxid::NONE`].
    Node {
        kind: EventKind,
        path: String,
        zxid: Zxid,
    },
    State(State),
}

/// A server's answer to the handshake.
pub(crate) struct ConnectResponse {
    timeout_ms: i32,
    session: SessionId,
    password: Vec<u8>,
    is_read_only: bool,
}

impl ConnectResponse {
    pub(crate) fn decode(payload: &[u8]) -> Result<ConnectResponse, Malformed> {
        let mut r = Reader::new(payload);
        // Skip the protocol version.
        r.i32()?;
        Ok(ConnectResponse {
            timeout_ms: r.i32()?,
            session: SessionId(r.i64()?),
            password: r.buffer()?.unwrap_or_default().to_vec(),
            is_read_only: r.bool().unwrap_or(false),
        })
    }
}

pub(crate) struct Request {
    pub op: OpCode,
    /// The opcode that is sent. It differs from `op` only for a protocol extension. `op` is then the most similar
    /// standard operation.
    pub code: i32,
    /// The encoded request, without its header.
    pub record: Vec<u8>,
    /// The watch that it sets, if it succeeds.
    pub watch: Option<(String, Watch)>,
    pub slot: Arc<Slot>,
    pub queued_at: Instant,
    /// The request has already been retried after a lost connection.
    pub is_retry: bool,
}

#[derive(Default)]
pub(crate) struct Session {
    pub status: Status,
    pub watches: Watches,
    /// The events that the listener has not received yet.
    pub events: Vec<Event>,
    /// The answers that their callers have not received yet.
    pub answers: Vec<(Arc<Slot>, Answer)>,
    /// How many calls of `Client::batch` are running. Each wakes the thread when it ends.
    pub open_batches: usize,
    /// The id and password that resume the session on a new connection. A read-only server's session cannot be resumed.
    credentials: Option<(SessionId, Vec<u8>)>,
    is_read_only: bool,
    /// The last time at which the session is known to have been alive. `None` without a connection.
    ///
    /// This is when the newest answered request was made, not when its reply was read. A reply may lie in the socket
    /// for a long time while this process is paused.
    known_alive_at: Option<Instant>,
    ping_send_times: VecDeque<Instant>,
    last_zxid: Zxid,
    xid: i32,
    /// The encoded auth requests that have succeeded. They are sent again on each new connection.
    accepted_auths: Vec<Vec<u8>>,
    unsent: VecDeque<Request>,
    /// The requests in flight, each with its xid. `None` is an internal request that restores an identity or watches.
    in_flight: VecDeque<(i32, Option<Request>)>,
}

impl Session {
    /// Returns whether the session's thread must be woken. It sends all queued requests together, so only the first does.
    pub(crate) fn submit(&mut self, request: Request) -> bool {
        match &self.status.state {
            State::Ended(error) => self.answers.push((request.slot, Err(error.clone()))),
            _ => self.unsent.push_back(request),
        }
        self.unsent.len() == 1 && self.open_batches == 0
    }

    pub(crate) fn is_ended(&self) -> bool {
        matches!(self.status.state, State::Ended(_))
    }

    /// The first frame of a connection.
    pub(crate) fn handshake(&self, options: &Options) -> Vec<u8> {
        let (session, password) = self.credentials.clone().unwrap_or((SessionId::NONE, vec![0; 16]));
        let mut frame = Vec::new();
        framed(&mut frame, |w| {
            // The protocol version.
            w.i32(0);
            w.i64(self.last_zxid.0);
            w.i32(i32::try_from(options.session_timeout.as_millis()).unwrap_or(i32::MAX));
            w.i64(session.0);
            w.buffer(Some(&password));
            w.bool(options.accepts_read_only);
        });
        frame
    }

    /// Adopts the session from a handshake response. A server reports an expired session with a timeout of zero.
    pub(crate) fn on_connect_response(&mut self, server: &PeerAddress, response: ConnectResponse) -> Result<(), Error> {
        // ClickHouse Keeper does not resume sessions. It grants a new one, so the old one counts as expired.
        let is_different_session = self.credentials.as_ref().is_some_and(|(session, _)| *session != response.session);
        if response.timeout_ms <= 0 || is_different_session {
            return Err(Error::Expired);
        }
        self.status.server = Some(server.clone());
        self.status.session = response.session;
        self.status.timeout = Duration::from_millis(response.timeout_ms as u64);
        self.is_read_only = response.is_read_only;
        if !response.is_read_only {
            self.credentials = Some((response.session, response.password));
        }
        Ok(())
    }

    /// Forgets a new session whose first login has failed, so that the next attempt asks for another session. An
    /// attempt to resume this one might report an expiry, which would hide the login error.
    pub(crate) fn forget_session(&mut self) {
        (self.credentials, self.status.server) = (None, None);
    }

    /// Restores identities and watches on a new connection, before any request. `sent_at` is when the handshake began.
    pub(crate) fn on_connected(&mut self, sent_at: Instant, now: Instant, out: &mut Vec<u8>) {
        let accepted_auths = self.accepted_auths.iter().map(|record| (XID_AUTH, OpCode::Auth, record.clone()));
        let watches =
            self.watches.requests(self.last_zxid).into_iter().map(|(op, record)| (XID_SET_WATCHES, op, record));
        for (xid, op, record) in accepted_auths.chain(watches) {
            request_frame(out, xid, op.code(), &record);
            self.in_flight.push_back((xid, None));
        }
        self.known_alive_at = Some(sent_at);
        self.refresh_state(now);
    }

    pub(crate) fn has_connection(&self) -> bool {
        self.known_alive_at.is_some()
    }

    /// Updates the state from the clock. The session counts as connected for two thirds of its timeout after
    /// `known_alive_at`. Returns how much of that time is left, or `None` if it is over or there is no connection.
    pub(crate) fn refresh_state(&mut self, now: Instant) -> Option<Duration> {
        let time_left = (self.known_alive_at? + self.status.timeout * 2 / 3).checked_duration_since(now);
        self.set_state(match time_left {
            None => State::Connecting,
            Some(_) if self.is_read_only => State::ReadOnly,
            Some(_) => State::Connected,
        });
        time_left
    }

    pub(crate) fn ping(&mut self, now: Instant, out: &mut Vec<u8>) {
        request_frame(out, Xid::PING.0, OpCode::Ping.code(), &[]);
        self.ping_send_times.push_back(now);
    }

    /// Encodes the queued requests into `out`.
    pub(crate) fn send(&mut self, out: &mut Vec<u8>) {
        while let Some(request) = self.unsent.pop_front() {
            self.xid = self.xid.checked_add(1).unwrap_or(1);
            let xid = if request.op == OpCode::Auth { XID_AUTH } else { self.xid };
            request_frame(out, xid, request.code, &request.record);
            self.in_flight.push_back((xid, Some(request)));
        }
    }

    pub(crate) fn on_frame(&mut self, payload: &[u8], options: &Options) -> Result<(), Malformed> {
        let mut r = Reader::new(payload);
        let (xid, zxid, code) = (r.i32()?, r.zxid()?, r.i32()?);
        match Xid(xid) {
            Xid::PING => {
                let sent_at = self.ping_send_times.pop_front().filter(|_| code == 0);
                self.known_alive_at = self.known_alive_at.max(sent_at);
                return Ok(());
            }
            Xid::NOTIFICATION => return self.on_event(r, zxid, options),
            _ => {}
        }
        // Search by xid, because the reply to an auth request can arrive before the replies to earlier requests.
        let at = self.in_flight.iter().position(|(sent, _)| *sent == xid);
        let (_, request) = at.and_then(|at| self.in_flight.remove(at)).ok_or(Malformed("a reply to no request"))?;
        let result = if code == 0 { Ok(r.rest().to_vec()) } else { Err(Error::of_code(code)) };
        if let Err(error @ (Error::Expired | Error::Refused(ErrorCode::AuthFailed))) = &result {
            self.end(error.clone());
        }
        let Some(mut request) = request else { return Ok(()) };
        self.last_zxid = self.last_zxid.max(zxid);
        // A successful reply shows that the session was alive when the request was made. An auth reply does not count,
        // because the server answers it outside the session's queue of requests.
        if result.is_ok() && request.op != OpCode::Auth {
            self.known_alive_at = self.known_alive_at.max(Some(request.queued_at));
        }
        match (request.op, request.watch.take(), &result) {
            (OpCode::Auth, _, Ok(_)) => self.accepted_auths.push(request.record.clone()),
            (OpCode::Exists, Some((path, _)), Err(Error::Refused(ErrorCode::NoNode))) => {
                self.watches.add(path, Watch::Exist)
            }
            (OpCode::CloseSession, ..) => self.end(Error::Expired),
            (_, Some((path, watch)), Ok(_)) => self.watches.add(path, watch),
            _ => {}
        }
        self.answers.push((request.slot, result));
        Ok(())
    }

    fn on_event(&mut self, mut r: Reader<'_>, zxid: Zxid, options: &Options) -> Result<(), Malformed> {
        use EventKind::*;
        let (code, _state, path) = (r.i32()?, r.i32()?, r.string()?);
        let kinds = [NodeCreated, NodeDeleted, NodeDataChanged, NodeChildrenChanged];
        if let Some(kind) = kinds.into_iter().find(|kind| *kind as i32 == code) {
            self.watches.fired(&path, kind);
            self.events.push(Event::Node { kind, path: options.client_path(&path).to_owned(), zxid });
        }
        Ok(())
    }

    /// Handles a lost connection. A write in flight fails, because it may have been applied. A read is retried once.
    pub(crate) fn on_connection_lost(&mut self, now: Instant) {
        self.known_alive_at = None;
        self.ping_send_times.clear();
        self.set_state(State::Connecting);
        for request in self.in_flight.drain(..).rev().filter_map(|(_, request)| request) {
            // `goes_to_replica` holds for writes and for sync. Only sync is safe to repeat.
            if request.is_retry || request.op.goes_to_replica() && request.op != OpCode::Sync {
                self.answers.push((request.slot, Err(Error::ConnectionLoss)));
            } else {
                self.unsent.push_front(Request { queued_at: now, is_retry: true, ..request });
            }
        }
    }

    /// Called while no server is available: fails the requests that have waited for `timeout`.
    pub(crate) fn fail_overdue(&mut self, now: Instant, timeout: Duration, why: &Error) {
        while let Some(request) = self.unsent.pop_front_if(|request| request.queued_at + timeout <= now) {
            self.answers.push((request.slot, Err(why.clone())));
        }
    }

    pub(crate) fn end(&mut self, why: Error) {
        self.set_state(State::Ended(why.clone()));
        let sent = self.in_flight.drain(..).filter_map(|(_, request)| request);
        self.answers.extend(sent.chain(self.unsent.drain(..)).map(|request| (request.slot, Err(why.clone()))));
    }

    fn set_state(&mut self, state: State) {
        if !self.is_ended() && self.status.state != state {
            self.status.state = state.clone();
            self.events.push(Event::State(state));
        }
    }
}

pub(crate) fn request_frame(out: &mut Vec<u8>, xid: i32, code: i32, record: &[u8]) {
    framed(out, |w| {
        w.i32(xid);
        w.i32(code);
        w.0.extend_from_slice(record);
    });
}

pub(crate) fn auth_record(scheme: &str, auth: &[u8]) -> Vec<u8> {
    let mut record = Vec::new();
    let mut w = Writer(&mut record);
    // The packet's type field, which is unused.
    w.i32(0);
    w.text(scheme);
    w.buffer(Some(auth));
    record
}

#[cfg(test)]
mod tests {
    use super::*;

    fn submit(session: &mut Session, op: OpCode) -> Arc<Slot> {
        let slot = Arc::<Slot>::default();
        session.submit(Request {
            code: op.code(),
            op,
            record: Vec::new(),
            watch: None,
            slot: slot.clone(),
            queued_at: Instant::now(),
            is_retry: false,
        });
        slot
    }

    fn answer(session: &mut Session, slot: &Slot) -> Option<Answer> {
        crate::answer::deliver(session.answers.drain(..));
        slot.take(Duration::ZERO)
    }

    #[test]
    fn a_lost_write_is_never_repeated_and_a_lost_read_once() {
        let mut session = Session::default();
        let (write, read) = (submit(&mut session, OpCode::Create), submit(&mut session, OpCode::GetData));
        session.send(&mut Vec::new());
        session.on_connection_lost(Instant::now());
        assert_eq!(answer(&mut session, &write), Some(Err(Error::ConnectionLoss)));
        assert_eq!(answer(&mut session, &read), None);
        let mut out = Vec::new();
        session.send(&mut out);
        assert_eq!(out, [0, 0, 0, 8, 0, 0, 0, 3, 0, 0, 0, 4]);
        session.on_connection_lost(Instant::now());
        assert_eq!(answer(&mut session, &read), Some(Err(Error::ConnectionLoss)));
    }

    #[test]
    fn an_answer_confirms_the_session_only_as_of_its_request() {
        let began = Instant::now();
        let at = |seconds| began + Duration::from_secs(seconds);
        let options = Options::new("a").unwrap();
        let pong = [&Xid::PING.0.to_be_bytes()[..], &[0; 12]].concat();
        let mut session = Session::default();
        session.status.timeout = Duration::from_secs(9);
        session.on_connected(at(0), at(0), &mut Vec::new());
        session.ping(at(2), &mut Vec::new());
        assert_eq!(session.refresh_state(at(5)), Some(Duration::from_secs(1)));
        // The process was paused, and finds the old answer in its socket.
        session.on_frame(&pong, &options).unwrap();
        assert_eq!(session.refresh_state(at(9)), None);
        session.ping(at(9), &mut Vec::new());
        session.on_frame(&pong, &options).unwrap();
        assert_eq!(session.refresh_state(at(10)), Some(Duration::from_secs(5)));
        assert_eq!(session.events, [State::Connected, State::Connecting, State::Connected].map(Event::State));
    }

    #[test]
    fn another_session_in_place_of_ours_is_an_expiry() {
        let (mut session, server) = (Session::default(), PeerAddress { host: "a".to_owned(), port: 1 });
        let response = |id| ConnectResponse {
            timeout_ms: 4000,
            session: SessionId(id),
            password: Vec::new(),
            is_read_only: false,
        };
        assert_eq!(
            [7, 7, 8].map(|id| session.on_connect_response(&server, response(id))),
            [Ok(()), Ok(()), Err(Error::Expired)]
        );
    }
}
