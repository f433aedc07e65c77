//! Tests a shard with real sockets: when replies are held back, and that the work per turn does not grow with the
//! number of clients.

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::Arc;

use ringkeeper_config::{Config, EnginePreference};
use ringkeeper_machines::shard::{Effects, Settings, Shard};
use ringkeeper_state::mail::{Answer, AnswerKind, Body, Changes, Entry, ToShard};
use ringkeeper_state::tree::{Tree, TreeRules};
use ringkeeper_wire::base::{Now, Origin, SessionId, ShardId, Xid, Zxid};
use ringkeeper_wire::codec::opcode::OpCode;
use ringkeeper_wire::codec::reply::framed;
use rustix::event::{PollFd, PollFlags, Timespec, poll};

use super::*;
use crate::clients::accept::{Arrival, ConnectionLimits, TlsMode};
use crate::executor::engine::Engine;

/// The bytes of a reply without a record.
const REPLY: usize = 20;

/// Appends a request for a missing znode, without a watch. An operation without a path or watch flag ignores them.
fn request(bytes: &mut Vec<u8>, xid: i32, op: OpCode) {
    framed(bytes, |w| {
        w.i32(xid);
        w.i32(op.code());
        w.string("/none");
        w.bool(false);
    });
}

/// A shard with real sockets and no replica.
struct Rig {
    sockets: ClientSockets,
    engine: Engine,
    shard: Shard,
    now: Now,
    out: Effects,
    clients: Vec<(ConnId, TcpStream)>,
}

impl Rig {
    fn with_sessions(count: usize) -> Rig {
        let now = Now::default();
        let settings = Settings::defaults(ShardId(0), 1, 2000);
        let connection_limits = Arc::new(ConnectionLimits::new(&Config::default_for_dev()));
        let mut rig = Rig {
            sockets: ClientSockets::new(connection_limits, Arc::default(), None).unwrap(),
            engine: Engine::open(EnginePreference::Epoll).unwrap().0,
            shard: Shard::new(settings, Tree::new(TreeRules::default()), Zxid::ZERO, now.mono),
            now,
            out: Effects::default(),
            clients: Vec::new(),
        };
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        for slot in 0..count as u32 {
            let client = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
            let (stream, peer) = listener.accept().unwrap();
            stream.set_nodelay(true).unwrap();
            let arrival = Arrival { stream, peer, tls_mode: TlsMode::Plain, uses_reserved_descriptor: false };
            rig.sockets.open(arrival, &mut rig.engine, &mut rig.shard, now, &mut rig.out);
            rig.clients.push((ConnId { slot, generation: 1 }, client));
        }
        // A handshake of zeros asks for a new session.
        rig.all_send(|bytes| framed(bytes, |w| w.0.extend([0; 28])));
        rig.all_are_answered(&AnswerKind::Granted { session: SessionId(1), timeout_ms: 10_000 });
        while with_output(&mut rig) > 0 {
            rig.end_turn();
        }
        rig.received();
        rig
    }

    /// Each of `count` clients has sent a ping and a sync, and the turn has ended.
    fn with_half_answered(count: usize) -> Rig {
        let mut rig = Rig::with_sessions(count);
        rig.all_send(|bytes| {
            request(bytes, -2, OpCode::Ping);
            request(bytes, 1, OpCode::Sync);
        });
        rig
    }

    fn all_send(&mut self, write: impl Fn(&mut Vec<u8>)) {
        let mut bytes = Vec::new();
        write(&mut bytes);
        self.clients.iter().for_each(|(conn, _)| self.shard.on_bytes(*conn, &bytes, self.now, &mut self.out));
        self.end_turn();
    }

    fn all_are_answered(&mut self, kind: &AnswerKind) {
        let entries = self.clients.iter().map(|&(conn, _)| {
            let answer = Answer { to: Origin { shard: ShardId(0), conn }, kind: kind.clone() };
            Entry { zxid: Zxid::ZERO, changes: Changes::new(), answer: Some(answer) }
        });
        self.shard.on_mail(ToShard::Batch(entries.collect()), self.now, &mut self.out);
        self.end_turn();
    }

    fn end_turn(&mut self) {
        self.sockets.read(&mut self.shard, &mut self.engine, self.now, &mut self.out, |_, _| false);
        self.sockets.end_turn(true, &mut self.shard, &mut self.engine, self.now, &mut self.out);
    }

    /// How many bytes the last client has been sent since the last call. A mark is sent behind them.
    fn received(&mut self) -> usize {
        let (conn, client) = self.clients.last().unwrap();
        get(&mut self.sockets.conns, *conn).unwrap().stream.write_all(b"MARK").unwrap();
        let mut bytes = Vec::new();
        while !bytes.ends_with(b"MARK") {
            assert_eq!(client.take(1).read_to_end(&mut bytes).unwrap(), 1);
        }
        bytes.len() - b"MARK".len()
    }
}

#[test]
fn among_few_clients_no_reply_waits() {
    assert_eq!(Rig::with_half_answered(limits::HELD_CLIENTS_MIN - 1).received(), REPLY);
}

#[test]
fn among_many_the_first_reply_leaves_with_the_commit() {
    let mut rig = Rig::with_half_answered(limits::HELD_CLIENTS_MIN);
    rig.end_turn();
    assert_eq!(rig.received(), 0);
    rig.all_are_answered(&AnswerKind::Reply { xid: Xid(1), error: None, body: Body::None });
    assert_eq!(rig.received(), 2 * REPLY);
}

#[test]
fn the_reply_to_a_write_does_not_wait_for_the_next_write() {
    let mut rig = Rig::with_half_answered(limits::HELD_CLIENTS_MIN);
    let more = [(2, OpCode::Sync), (3, OpCode::Sync), (4, OpCode::Exists), (5, OpCode::Sync)];
    rig.all_send(|bytes| more.into_iter().for_each(|(xid, op)| request(bytes, xid, op)));
    for (xid, replies) in [(1, 2), (2, 1), (3, 2)] {
        rig.all_are_answered(&AnswerKind::Reply { xid: Xid(xid), error: None, body: Body::None });
        assert_eq!(rig.received(), replies * REPLY);
    }
}

#[test]
fn without_a_commit_the_alarm_ends_the_wait() {
    let mut rig = Rig::with_half_answered(limits::HELD_CLIENTS_MIN);
    // A turn may get the timer's event although it read the clock before the wait ended. The timer must then be set
    // again.
    for _ in 0..2 {
        rig.sockets.set_delay_timer(|| rig.now.mono);
        let timeout = Timespec { tv_sec: 60, tv_nsec: 0 };
        assert_eq!(poll(&mut [PollFd::new(rig.sockets.delay_timer(), PollFlags::IN)], Some(&timeout)), Ok(1));
        rig.sockets.on_delay_timer();
        rig.end_turn();
        assert_eq!(rig.received(), 0);
    }
    rig.now.mono = rig.now.mono.plus_ms(limits::HELD_MS_MAX);
    rig.end_turn();
    assert_eq!(rig.received(), REPLY);
}

/// `event` starts work for each client. `left` counts the clients whose work is not done.
#[track_caller]
fn assert_bounded(size: usize, event: impl Fn(&mut Rig), left: impl Fn(&mut Rig) -> usize) {
    crate::start::descriptors::make_room();
    let [small, large] = [size, 3 * size].map(|count| {
        let mut rig = Rig::with_sessions(count);
        event(&mut rig);
        let mut before = count;
        let mut most = 0;
        while before > 0 {
            rig.end_turn();
            let after = left(&mut rig);
            most = most.max(before - after);
            before = after;
        }
        most
    });
    assert!(large <= small + small / 10, "the longest turn grows from {small} to {large}");
}

fn with_output(rig: &mut Rig) -> usize {
    rig.clients.iter().filter(|(conn, _)| !rig.shard.output(*conn).is_empty()).count()
}

fn give_output(rig: &mut Rig, bytes: usize) {
    for (conn, _) in &rig.clients {
        rig.shard.output(*conn).resize(bytes, 0);
        rig.out.dirty.push(*conn);
    }
}

#[test]
fn the_longest_turn_does_not_grow_with_the_watchers_of_a_change() {
    assert_bounded(200, |rig| give_output(rig, 40), with_output);
}

#[test]
fn the_longest_turn_does_not_grow_with_the_long_replies() {
    let reply = |rig: &mut Rig| {
        let mut ping = Vec::new();
        request(&mut ping, -2, OpCode::Ping);
        rig.clients.iter().for_each(|(conn, _)| rig.shard.on_bytes(*conn, &ping, rig.now, &mut rig.out));
        give_output(rig, 2 * SMALL_BYTES);
    };
    assert_bounded(100, reply, with_output);
}

#[test]
fn the_longest_turn_does_not_grow_with_the_connections_that_the_server_closes() {
    assert_bounded(100, |rig| _ = rig.shard.shed(100, rig.now, &mut rig.out), |rig| rig.sockets.closing.len());
}

#[test]
fn the_longest_turn_does_not_grow_with_the_clients_that_hang_up() {
    let hang_up = |rig: &mut Rig| {
        let count = std::mem::take(&mut rig.clients).len();
        while rig.sockets.closed_by_client.len() < count {
            let mut events = Vec::new();
            rig.engine.poll(&mut events).unwrap();
            events.into_iter().for_each(|ready| rig.sockets.on_ready(ready, &mut rig.out));
        }
    };
    assert_bounded(100, hang_up, |rig| rig.sockets.conns.iter().flatten().count());
}

#[test]
fn an_event_does_not_wait_behind_bulk_output() {
    let mut rig = Rig::with_sessions(100);
    let watcher = rig.clients.split_off(99);
    give_output(&mut rig, 100_000);
    rig.end_turn();
    let _readers = std::mem::replace(&mut rig.clients, watcher);
    give_output(&mut rig, 40);
    rig.end_turn();
    assert!(with_output(&mut rig) == 0 && !rig.sockets.send_queues.is_empty());
}
