//! The state of a simulated ZooKeeper client: its session, its unanswered requests and its watches.
//!
//! `cluster/clients.rs` decides when the client connects, sends and reads. `client_checker.rs` checks the replies.

use std::collections::{BTreeSet, VecDeque};

use ringkeeper_wire::base::Id;

use super::client_checker::KNOWN_DIGESTS;
use super::protocol::{ConnectRequest, ConnectResponse, Event, NODE_CHILDREN_CHANGED, Op, Reply};
use super::rng::Rng;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum ClientState {
    Down,
    Handshake,
    Up,
}

pub(crate) struct Client {
    pub rng: Rng,
    pub address: String,
    pub state: ClientState,
    /// The id of the client's connection in the simulated network.
    pub link: Option<u64>,
    /// The session id, or 0 if the client has no session.
    pub session: i64,
    pub password: [u8; 16],
    pub timeout_ms: i32,
    pub last_zxid: i64,
    pub next_xid: i32,
    /// The (xid, request) pairs on this connection that are not answered yet.
    pub pending: VecDeque<(i32, Op)>,
    /// The identities of this connection, including those whose auth request is still in flight.
    pub ids: Vec<Id>,
    /// Whether this connection uses the old handshake, which has no `readOnly` flag.
    old: bool,
    /// Received bytes that do not form a complete frame yet.
    inbox: Vec<u8>,
    /// The watches that it believes to be set: data, exist, child, persistent, recursive.
    pub watches: [BTreeSet<String>; 5],
    /// The client reads nothing.
    pub reads_nothing: bool,
    /// The client has sent closeSession.
    pub closing: bool,
    /// Whether the ensemble may have processed this client's handshakes out of order. That is possible if the previous
    /// handshake got no reply, or if an abandoned handshake was granted later.
    pub(crate) handshakes_overlap: bool,
    /// The last handshake has not been answered.
    awaits_connect_response: bool,
    /// The number of frames received.
    pub received: u64,
    /// When the client last sent and last read anything, in microseconds.
    pub sent_at: u64,
    pub read_at: u64,
    /// The first write that its last connection has left unanswered. Some clients retry it after reconnecting.
    pub unanswered_write: Option<Op>,
}

/// The result of the bytes that a client has read.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum ReadOutcome {
    /// The session is unchanged.
    Nothing,
    /// The server has accepted the handshake.
    Granted,
    /// The server has answered the handshake with "session expired".
    Refused,
    /// The server has confirmed closeSession.
    Closed,
}

impl Client {
    pub(crate) fn new(rng: Rng, address: String) -> Client {
        Client {
            rng,
            address,
            state: ClientState::Down,
            link: None,
            session: 0,
            password: [0; 16],
            timeout_ms: 0,
            last_zxid: 0,
            next_xid: 1,
            pending: VecDeque::new(),
            ids: Vec::new(),
            old: false,
            inbox: Vec::new(),
            watches: Default::default(),
            reads_nothing: false,
            closing: false,
            handshakes_overlap: false,
            awaits_connect_response: false,
            received: 0,
            sent_at: 0,
            read_at: 0,
            unanswered_write: None,
        }
    }

    /// A new connection's first frame.
    pub(crate) fn hello(&mut self, timeout_ms: i32) -> ConnectRequest {
        self.state = ClientState::Handshake;
        self.handshakes_overlap = std::mem::replace(&mut self.awaits_connect_response, true);
        self.old = self.rng.chance(100);
        self.inbox.clear();
        self.pending.clear();
        self.reads_nothing = false;
        self.closing = false;
        self.ids = vec![Id::new("ip", &self.address)];
        let mut password = self.password;
        // Occasionally send a wrong password, which the server must refuse.
        if self.session != 0 && self.rng.chance(15) {
            password[3] ^= 1;
        }
        ConnectRequest { last_zxid_seen: self.last_zxid, timeout_ms, session: self.session, password, old: self.old }
    }

    /// The connection has ended.
    pub(crate) fn on_disconnected(&mut self) {
        self.state = ClientState::Down;
        self.link = None;
        let is_retried = |op: &Op| matches!(op, Op::Create { .. } | Op::Delete { .. } | Op::SetData { .. });
        self.unanswered_write =
            self.pending.drain(..).map(|(_, op)| op).find(is_retried).or(self.unanswered_write.take());
        self.inbox.clear();
    }

    /// Starts over without a session.
    pub(crate) fn forget_session(&mut self) {
        self.session = 0;
        self.password = [0; 16];
        self.last_zxid = 0;
        self.next_xid = 1;
        self.watches = Default::default();
    }

    /// Assigns an xid to a request, and records the request as unanswered.
    pub(crate) fn register_request(&mut self, op: Op) -> (i32, Op) {
        // The protocol reserves these xids.
        let xid = match &op {
            Op::Ping => -2,
            Op::Auth { .. } => -4,
            Op::SetWatches { .. } => -8,
            _ => {
                self.next_xid += 1;
                self.next_xid
            }
        };
        if let Op::Auth { scheme: "digest", credential } = &op
            && let Some((_, id)) = KNOWN_DIGESTS.iter().find(|(bytes, _)| bytes.as_bytes() == *credential)
        {
            let id = Id::new("digest", id);
            if !self.ids.contains(&id) {
                self.ids.push(id);
            }
        }
        self.closing |= op == Op::CloseSession;
        self.pending.push_back((xid, op.clone()));
        (xid, op)
    }

    /// The setWatches that a real client library sends after a reconnect; `None` if there are no watches.
    pub(crate) fn set_watches(&mut self) -> Option<Op> {
        if self.watches.iter().all(BTreeSet::is_empty) {
            return None;
        }
        // Either setWatches2, or the older setWatches, which has no persistent watches.
        let two = self.rng.chance(700);
        let mut lists: [Vec<String>; 5] = std::array::from_fn(|at| self.watches[at].iter().cloned().collect());
        if !two {
            lists[3].clear();
            lists[4].clear();
        }
        Some(Op::SetWatches { two, relative: self.last_zxid, lists })
    }

    /// Processes bytes from the server. Ignores malformed frames, because the checker reports them.
    pub(crate) fn read(&mut self, bytes: &[u8]) -> ReadOutcome {
        self.inbox.extend_from_slice(bytes);
        let buffer = std::mem::take(&mut self.inbox);
        let mut rest = &buffer[..];
        let mut outcome = ReadOutcome::Nothing;
        while let Some((word, tail)) = rest.split_first_chunk::<4>() {
            let Some(payload) = tail.get(..u32::from_be_bytes(*word) as usize) else { break };
            rest = &tail[payload.len()..];
            self.received += 1;
            if self.state == ClientState::Handshake {
                outcome = self.on_handshake_reply(payload);
            } else if let Ok(reply) = Reply::decode(payload) {
                if reply.zxid > 0 {
                    self.last_zxid = self.last_zxid.max(reply.zxid);
                }
                // A watch event.
                if reply.xid == -1 {
                    if let Ok(event) = reply.event() {
                        self.on_event(&event);
                    }
                } else if let Some((_, op)) = self.pending.pop_front() {
                    self.on_reply(&op, reply.error);
                    if op == Op::CloseSession && reply.error == 0 {
                        outcome = ReadOutcome::Closed;
                    }
                }
            }
            if outcome == ReadOutcome::Refused || outcome == ReadOutcome::Closed {
                break;
            }
        }
        self.inbox = rest.to_vec();
        outcome
    }

    fn on_handshake_reply(&mut self, payload: &[u8]) -> ReadOutcome {
        (self.state, self.awaits_connect_response) = (ClientState::Up, false);
        match ConnectResponse::decode(payload, self.old) {
            Ok(welcome) if welcome.session != 0 => {
                self.session = welcome.session;
                self.password = welcome.password;
                self.timeout_ms = welcome.timeout_ms;
                ReadOutcome::Granted
            }
            _ => ReadOutcome::Refused,
        }
    }

    /// Forgets the one-shot watches that the event has used up: data (0), exist (1) or child (2).
    fn on_event(&mut self, event: &Event) {
        if event.kind == NODE_CHILDREN_CHANGED {
            self.watches[2].remove(&event.path);
        } else {
            self.watches[0].remove(&event.path);
            self.watches[1].remove(&event.path);
            if event.kind == super::protocol::NODE_DELETED {
                self.watches[2].remove(&event.path);
            }
        }
    }

    /// Remembers the watch that a request has set. `list` is an index into `watches`.
    fn on_reply(&mut self, op: &Op, error: i32) {
        let (list, path) = match op {
            Op::GetData { path, watch: true } if error == 0 => (0, path),
            Op::Exists { path, watch: true } if error == 0 => (0, path),
            Op::Exists { path, watch: true } if error == super::write_model::NO_NODE => (1, path),
            Op::GetChildren { path, watch: true, .. } if error == 0 => (2, path),
            Op::AddWatch { path, mode: 0 } if error == 0 => (3, path),
            Op::AddWatch { path, mode: 1 } if error == 0 => (4, path),
            _ => return,
        };
        self.watches[list].insert(path.clone());
    }
}
