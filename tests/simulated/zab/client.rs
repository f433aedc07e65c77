//! The clients of a member, as its only shard sees them: one that asks for things, and what all of them can see.

use std::collections::VecDeque;
use std::fmt::Write;

use ringkeeper_machines::replica::Replica;
use ringkeeper_state::mail::{AnswerKind, Connect, Entry, Past, Service, Submit, ToReplica};
use ringkeeper_state::tree::Tree;
use ringkeeper_wire::base::{ConnId, Id, Instant, Origin, SessionId, ShardId, Xid, Zxid, open_acl};
use ringkeeper_wire::codec::Writer;
use ringkeeper_wire::codec::opcode::OpCode;

const SHARD: ShardId = ShardId(0);
const SESSION_MS: i32 = 4_000;
const EPHEMERAL: i32 = 1;
const WITH_TTL: i32 = 5;
const TTL_MS: i64 = 3_600_000;

fn create_body(path: &str, flags: i32) -> Vec<u8> {
    let mut body = Vec::new();
    let w = &mut Writer(&mut body);
    w.string(path);
    w.buffer(Some(b"x"));
    w.acl(&open_acl());
    w.i32(flags);
    body
}

pub(crate) struct Client {
    member: usize,
    /// What is committed, as this member's clients see it.
    tree: Option<Tree>,
    /// Ends it.
    pub applied: Zxid,
    service: Service,
    session: SessionId,
    /// `None` while it is not connected.
    conn: Option<ConnId>,
    conns: u32,
    /// What it has asked for and not been told yet.
    asked: VecDeque<String>,
    xid: i32,
}

impl Client {
    pub(crate) fn new(member: usize) -> Client {
        Client {
            member,
            tree: None,
            applied: Zxid::ZERO,
            service: Service::Nobody,
            session: SessionId::NONE,
            conn: None,
            conns: 0,
            asked: VecDeque::new(),
            xid: 0,
        }
    }

    /// Its member has started.
    pub(crate) fn begin(&mut self, replica: &Replica) {
        (self.tree, self.applied) = (Some(replica.tree().replicate()), replica.last_committed());
        self.on_service(Service::Nobody);
    }

    pub(crate) fn on_service(&mut self, service: Service) {
        self.service = service;
        if service == Service::Nobody {
            self.hang_up();
        }
    }

    pub(crate) fn is_served(&self) -> bool {
        self.service == Service::Everybody
    }

    pub(crate) fn is_connected(&self) -> bool {
        self.conn.is_some()
    }

    fn hang_up(&mut self) {
        self.conn = None;
        self.asked.clear();
    }

    pub(crate) fn reset(&mut self, past: Past) {
        (self.tree, self.applied) = (Some(past.tree), past.zxid);
    }

    /// Committed transactions. Returns what the client is told of them.
    pub(crate) fn on_batch(&mut self, entries: &[Entry]) -> Vec<(&'static str, String)> {
        let mut told = Vec::new();
        for entry in entries {
            let tree = self.tree.as_mut().expect("its member has started");
            entry.changes.iter().for_each(|change| tree.absorb(change));
            self.applied = entry.zxid;
            let Some(answer) = entry.answer.as_ref().filter(|answer| Some(answer.to.conn) == self.conn) else {
                continue;
            };
            told.push(match &answer.kind {
                AnswerKind::Reply { error, .. } => {
                    let asked = self.asked.pop_front().expect("it has asked");
                    match error {
                        None => ("is told: done:", asked),
                        Some(error) => ("is told: refused:", format!("{asked} ({error:?})")),
                    }
                }
                AnswerKind::Granted { session, .. } => {
                    let is_known = std::mem::replace(&mut self.session, *session) == *session;
                    (if is_known { "keeps its session" } else { "has a new session" }, String::new())
                }
                other => {
                    if matches!(other, AnswerKind::Refused) {
                        self.session = SessionId::NONE;
                    }
                    self.hang_up();
                    ("is hung up on:", format!("{other:?}").to_lowercase())
                }
            });
        }
        told
    }

    /// Who was heard since the last time: a client that is connected always is.
    pub(crate) fn heard(&self, now: Instant) -> ToReplica {
        let sessions = self.conn.filter(|_| self.session != SessionId::NONE).map(|_| (self.session, now));
        ToReplica::Heard { shard: SHARD, sessions: sessions.into_iter().collect(), through: now }
    }

    fn origin(&self) -> Origin {
        Origin { shard: SHARD, conn: self.conn.expect("it is connected") }
    }

    /// It connects, with the session it has.
    pub(crate) fn connect(&mut self) -> ToReplica {
        self.conns += 1;
        self.conn = Some(ConnId { slot: self.member as u32, generation: self.conns });
        let (session, last_zxid_seen) = (self.session, Zxid::ZERO);
        ToReplica::Connect(Connect { origin: self.origin(), session, timeout_ms: SESSION_MS, last_zxid_seen })
    }

    /// It goes without a word.
    pub(crate) fn leave(&mut self) -> ToReplica {
        let gone = ToReplica::Gone { origin: self.origin(), session: self.session };
        self.hang_up();
        gone
    }

    /// Its session, for another member's client to go on with.
    pub(crate) fn give_session(&mut self) -> SessionId {
        std::mem::replace(&mut self.session, SessionId::NONE)
    }

    pub(crate) fn take_session(&mut self, session: SessionId) {
        self.session = session;
    }

    pub(crate) fn create(&mut self, path: &str, is_ephemeral: bool) -> ToReplica {
        let body = create_body(path, if is_ephemeral { EPHEMERAL } else { 0 });
        self.submit(OpCode::Create, body, format!("create {path}"))
    }

    pub(crate) fn create_with_ttl(&mut self, path: &str) -> ToReplica {
        let mut body = create_body(path, WITH_TTL);
        Writer(&mut body).i64(TTL_MS);
        self.submit(OpCode::CreateTtl, body, format!("create {path}"))
    }

    /// `sync`: what it reads afterwards is what the leader had committed by now.
    pub(crate) fn sync(&mut self) -> ToReplica {
        let mut body = Vec::new();
        Writer(&mut body).string("/");
        self.submit(OpCode::Sync, body, "sync".to_owned())
    }

    fn submit(&mut self, op: OpCode, body: Vec<u8>, text: String) -> ToReplica {
        self.asked.push_back(text);
        self.xid += 1;
        let ids = [Id::new("ip", "127.0.0.1")].into();
        let (origin, session, xid) = (self.origin(), self.session, Xid(self.xid));
        ToReplica::Submit(Submit { origin, session, xid, op, body: body.into(), ids })
    }

    /// The znodes that clients of this member see.
    pub(crate) fn view(&self) -> String {
        let tree = self.tree.as_ref().expect("its member has started");
        let root = tree.get("/").expect("there is always a root");
        let mut names: Vec<&str> = tree.children(&root).filter(|name| *name != "zookeeper").collect();
        names.sort_unstable_by_key(|name| (name.len(), *name));
        let mut text = String::new();
        match &names[..] {
            [] => text.push_str("nothing"),
            [first, .., last] if names.len() > 6 => _ = write!(text, "/{first} ... /{last} ({})", names.len()),
            few => few.iter().for_each(|name| text += &format!("/{name} ")),
        }
        text.trim_end().to_owned()
    }
}
