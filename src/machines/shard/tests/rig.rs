//! The test fixture: one shard, a tree that stands in for the replica, and helpers to encode requests and decode
//! replies.

use std::borrow::Cow;
use std::sync::Arc;

use ringkeeper_state::mail::{Answer, AnswerKind, Body, Changes, Entry, Service, ToReplica, ToShard};
use ringkeeper_state::session;
use ringkeeper_state::tree::{Tree, TreeRules};
use ringkeeper_wire::base::{
    Acl, ConnId, ErrorCode, Instant, Now, Origin, SessionId, ShardId, WallMs, Xid, Zxid, open_acl,
};
use ringkeeper_wire::codec::Writer;
use ringkeeper_wire::codec::opcode::OpCode;
use ringkeeper_wire::codec::reply::framed;
use ringkeeper_wire::codec::txn::{CreateKind, Txn, TxnHeader};

use crate::admin::Whitelist;
use crate::shard::{Effects, Settings, Shard};

pub(crate) const SHARD: ShardId = ShardId(0);

pub(crate) struct Rig {
    pub shard: Shard,
    pub out: Effects,
    pub now: Now,
    pub zxid: Zxid,
    master: Tree,
    next_session: i64,
}

impl Rig {
    pub(crate) fn new() -> Rig {
        Rig::with(|_| {})
    }

    /// A new rig, and a connection with a session.
    pub(crate) fn connected() -> (Rig, ConnId) {
        Rig::connected_with(|_| {})
    }

    pub(crate) fn connected_with(change: impl FnOnce(&mut Settings)) -> (Rig, ConnId) {
        let mut rig = Rig::with(change);
        let conn = rig.connect();
        (rig, conn)
    }

    pub(crate) fn with(change: impl FnOnce(&mut Settings)) -> Rig {
        let master = Tree::new(TreeRules { extended_types: true, ..TreeRules::default() });
        let mut settings = Settings::defaults(SHARD, 1, 2000);
        settings.words = Whitelist::parse(Some("*"), false);
        change(&mut settings);
        let now = Now { mono: Instant(1_000_000_000), wall: WallMs(1_700_000_000_000) };
        Rig {
            shard: Shard::new(settings, master.replicate(), Zxid::ZERO, now.mono),
            out: Effects::default(),
            now,
            zxid: Zxid::ZERO,
            master,
            next_session: 0x0100_0000_0000_0001,
        }
    }

    pub(crate) fn accept(&mut self) -> ConnId {
        self.shard.on_accept("127.0.0.1:4000".parse().unwrap(), self.now)
    }

    pub(crate) fn send(&mut self, conn: ConnId, bytes: &[u8]) {
        self.shard.on_bytes(conn, bytes, self.now, &mut self.out);
        self.end_turn();
    }

    /// A new connection that has sent `bytes`.
    pub(crate) fn accept_with(&mut self, bytes: &[u8]) -> ConnId {
        let conn = self.accept();
        self.send(conn, bytes);
        conn
    }

    /// Sends `bytes`, and takes the connection's output.
    pub(crate) fn exchange(&mut self, conn: ConnId, bytes: &[u8]) -> Vec<u8> {
        self.send(conn, bytes);
        self.output(conn)
    }

    /// Ends the turn, and further turns while work is deferred, as the driver does.
    pub(crate) fn end_turn(&mut self) {
        self.shard.on_turn_end(self.now, &mut self.out);
        while self.shard.has_deferred_work() {
            self.shard.on_turn_end(self.now, &mut self.out);
        }
    }

    pub(crate) fn output(&mut self, conn: ConnId) -> Vec<u8> {
        std::mem::take(self.shard.output(conn))
    }

    pub(crate) fn mail(&mut self) -> Vec<ToReplica> {
        std::mem::take(&mut self.out.mail)
    }

    pub(crate) fn pass_ms(&mut self, ms: u64) {
        self.now.mono = self.now.mono.plus_ms(ms);
        self.now.wall.0 += ms as i64;
    }

    pub(crate) fn tick(&mut self) {
        self.shard.on_tick(self.now, &mut self.out);
    }

    /// Passes the time for which the shard waits for the path of an oversized request.
    pub(crate) fn await_rest_of_oversized(&mut self) {
        self.pass_ms(250);
        self.shard.close_unnamed_oversized(self.now, &mut self.out);
    }

    pub(crate) fn is_closed(&self, conn: ConnId) -> bool {
        self.out.close.iter().any(|close| close.conn == conn)
    }

    /// A connection with a session, its handshake answered and read.
    pub(crate) fn connect(&mut self) -> ConnId {
        let conn = self.accept();
        self.mail();
        self.send(conn, &handshake(SessionId::NONE, &[0; 16], 10_000));
        assert!(matches!(self.mail()[..], [ToReplica::Connect(_)]));
        self.grant(conn);
        assert_eq!(self.output(conn).len(), 41);
        conn
    }

    pub(crate) fn grant(&mut self, conn: ConnId) -> SessionId {
        let session = SessionId(self.next_session);
        self.next_session += 1;
        self.answer(conn, AnswerKind::Granted { session, timeout_ms: 10_000 });
        session
    }

    /// Delivers an entry without changes, with an answer.
    pub(crate) fn answer(&mut self, conn: ConnId, kind: AnswerKind) {
        let answer = Some(Answer { to: Origin { shard: SHARD, conn }, kind });
        let entry = Entry { zxid: self.zxid, changes: Changes::new(), answer };
        self.deliver(vec![entry]);
    }

    /// The entry for one transaction, with the answer for the client that sent it.
    pub(crate) fn entry(&mut self, session: SessionId, txn: &Txn<'_>, answer: Option<(ConnId, AnswerKind)>) -> Entry {
        self.zxid = self.zxid.next();
        let header = TxnHeader { session, cxid: Xid(0), zxid: self.zxid, time: self.now.wall };
        let mut changes = Changes::new();
        self.master.apply(&header, txn, &mut changes).unwrap();
        let answer = answer.map(|(conn, kind)| Answer { to: Origin { shard: SHARD, conn }, kind });
        Entry { zxid: self.zxid, changes, answer }
    }

    /// From now on the shard accepts the clients of `service`.
    pub(crate) fn serve(&mut self, service: Service) {
        self.shard.on_mail(ToShard::Serve(service), self.now, &mut self.out);
    }

    pub(crate) fn deliver(&mut self, entries: Vec<Entry>) {
        self.shard.on_mail(ToShard::Batch(Arc::from(entries)), self.now, &mut self.out);
        self.end_turn();
    }

    /// Delivers a transaction of another client.
    pub(crate) fn commit(&mut self, txn: &Txn<'_>) {
        self.commit_as(SessionId(0x77), txn, None);
    }

    pub(crate) fn commit_as(&mut self, session: SessionId, txn: &Txn<'_>, answer: Option<(ConnId, AnswerKind)>) {
        let entry = self.entry(session, txn, answer);
        self.deliver(vec![entry]);
    }
}

pub(crate) fn create(path: &str, data: &[u8]) -> Txn<'static> {
    create_with(path, data, &open_acl(), false)
}

pub(crate) fn create_with(path: &str, data: &[u8], acl: &[Acl], ephemeral: bool) -> Txn<'static> {
    Txn::Create {
        kind: CreateKind::Plain { two: false, ephemeral },
        path: Cow::Owned(path.to_owned()),
        data: Some(Cow::Owned(data.to_vec())),
        acl: Cow::Owned(acl.to_vec()),
        parent_cversion: -1,
    }
}

pub(crate) fn delete(path: &str) -> Txn<'static> {
    Txn::Delete { path: Cow::Owned(path.to_owned()), container: false }
}

pub(crate) fn set_data(path: &str, data: &[u8], version: i32) -> Txn<'static> {
    Txn::SetData { path: Cow::Owned(path.to_owned()), data: Some(Cow::Owned(data.to_vec())), version }
}

pub(crate) fn ok(xid: i32) -> AnswerKind {
    AnswerKind::Reply { xid: Xid(xid), error: None, body: Body::None }
}

pub(crate) fn failed(xid: i32, error: ErrorCode) -> AnswerKind {
    AnswerKind::Reply { xid: Xid(xid), error: Some(error), body: Body::None }
}

pub(crate) fn handshake(session: SessionId, password: &[u8], timeout_ms: i32) -> Vec<u8> {
    handshake_of(session, password, timeout_ms, Some(false))
}

/// `read_only`: whether the client accepts a read-only server; `None` for old clients, which do not know the field.
pub(crate) fn handshake_of(session: SessionId, password: &[u8], timeout_ms: i32, read_only: Option<bool>) -> Vec<u8> {
    let mut bytes = Vec::new();
    framed(&mut bytes, |w| {
        w.i32(0);
        w.i64(0);
        w.i32(timeout_ms);
        w.i64(session.0);
        w.buffer(Some(password));
        read_only.into_iter().for_each(|flag| w.bool(flag));
    });
    bytes
}

pub(crate) fn renewal(session: SessionId) -> Vec<u8> {
    handshake(session, &session::Passwords::default().of(session), 10_000)
}

pub(crate) fn request(xid: i32, op: OpCode, body: impl FnOnce(&mut Writer<'_>)) -> Vec<u8> {
    raw_request(xid, op.code(), body)
}

pub(crate) fn raw_request(xid: i32, op: i32, body: impl FnOnce(&mut Writer<'_>)) -> Vec<u8> {
    let mut bytes = Vec::new();
    framed(&mut bytes, |w| {
        w.i32(xid);
        w.i32(op);
        body(w);
    });
    bytes
}

pub(crate) fn get_data(xid: i32, path: &str, watch: bool) -> Vec<u8> {
    request(xid, OpCode::GetData, |w| {
        w.string(path);
        w.bool(watch);
    })
}

pub(crate) fn exists(xid: i32, path: &str, watch: bool) -> Vec<u8> {
    request(xid, OpCode::Exists, |w| {
        w.string(path);
        w.bool(watch);
    })
}

pub(crate) fn children(xid: i32, path: &str, watch: bool) -> Vec<u8> {
    request(xid, OpCode::GetChildren, |w| {
        w.string(path);
        w.bool(watch);
    })
}

pub(crate) fn delete_request(xid: i32, path: &str) -> Vec<u8> {
    request(xid, OpCode::Delete, |w| {
        w.string(path);
        w.i32(-1);
    })
}

pub(crate) fn set_data_request(xid: i32, path: &str, value_bytes: usize) -> Vec<u8> {
    request(xid, OpCode::SetData, |w| {
        w.string(path);
        w.buffer(Some(&vec![0; value_bytes]));
        w.i32(-1);
    })
}

pub(crate) fn add_watch(xid: i32, path: &str, mode: i32) -> Vec<u8> {
    request(xid, OpCode::AddWatch, |w| {
        w.string(path);
        w.i32(mode);
    })
}

/// Restores watches on znodes that did not exist at the zxid `seen`.
pub(crate) fn set_watches(seen: i64, paths: impl ExactSizeIterator<Item = String>) -> Vec<u8> {
    request(-8, OpCode::SetWatches, |w| {
        w.i64(seen);
        w.i32(0);
        w.i32(paths.len() as i32);
        paths.for_each(|path| w.string(&path));
        w.i32(0);
    })
}

pub(crate) fn ping() -> Vec<u8> {
    request(-2, OpCode::Ping, |_| {})
}

pub(crate) fn auth(scheme: &str, proof: &str) -> Vec<u8> {
    request(-4, OpCode::Auth, |w| {
        w.i32(0);
        w.string(scheme);
        w.buffer(Some(proof.as_bytes()));
    })
}

/// A decoded reply or event.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Frame {
    pub xid: i32,
    pub zxid: i64,
    pub error: i32,
    pub body: Vec<u8>,
}

impl Frame {
    /// (type, path) of an event.
    pub(crate) fn event(&self) -> (i32, String) {
        assert_eq!(self.xid, -1);
        let mut reader = ringkeeper_wire::codec::Reader::new(&self.body);
        let kind = reader.i32().unwrap();
        assert_eq!(reader.i32(), Ok(3));
        (kind, reader.string().unwrap().into_owned())
    }
}

pub(crate) fn frames(bytes: &[u8]) -> Vec<Frame> {
    let mut rest = bytes;
    let mut frames = Vec::new();
    while !rest.is_empty() {
        let (payload, used) = ringkeeper_wire::codec::frame::cut(rest, usize::MAX).unwrap().expect("whole frames only");
        let mut reader = ringkeeper_wire::codec::Reader::new(payload);
        let (xid, zxid, error) = (reader.i32().unwrap(), reader.i64().unwrap(), reader.i32().unwrap());
        frames.push(Frame { xid, zxid, error, body: reader.rest().to_vec() });
        rest = &rest[used..];
    }
    frames
}

/// (xid, error) of each reply or event.
pub(crate) fn heads(bytes: &[u8]) -> Vec<(i32, i32)> {
    frames(bytes).iter().map(|frame| (frame.xid, frame.error)).collect()
}
