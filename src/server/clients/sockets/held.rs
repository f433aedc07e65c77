//! Replies that wait a moment for the rest of their burst.
//!
//! A client may send reads and writes together. The reads before its first write are answered at once, and the other
//! requests after the commit. That takes two sends, and a send costs as much as twenty reads. So in a turn with many
//! such clients, the first replies wait for the others, and so does an event that joins them. This gains nothing where
//! a commit takes longer than the wait.

use std::io;
use std::time::Duration;

use ringkeeper_wire::base::{ConnId, Instant, limits};

use super::{ClientSockets, Conn, SMALL_BYTES, get};
use crate::executor::engine::Timer;
use crate::executor::machines::ShardMachine;

/// The connections whose replies wait.
pub struct Held {
    /// Each connection with the end of its wait, the earliest first. Some may have been sent since.
    conns: Vec<(ConnId, Instant)>,
    /// Wakes the executor, if the commit does not.
    alarm: Timer,
    is_alarm_set: bool,
}

impl Held {
    pub fn new() -> io::Result<Held> {
        Ok(Held { conns: Vec::new(), alarm: Timer::new()?, is_alarm_set: false })
    }
}

impl ClientSockets {
    /// Takes those connections out of `dirty` whose replies shall wait. One that is dirty again while it waits is sent.
    pub(super) fn hold(&mut self, dirty: &mut Vec<ConnId>, machine: &mut impl ShardMachine, now: Instant) {
        let is_crowded = dirty.len() >= limits::HELD_CLIENTS_MIN
            && dirty.iter().filter(|id| machine.is_half_answered(**id)).count() >= limits::HELD_CLIENTS_MIN;
        if !is_crowded {
            return;
        }
        dirty.retain(|&id| {
            let Some(conn) = get(&mut self.conns, id).filter(|conn| !conn.held) else { return true };
            conn.held =
                machine.is_half_answered(id) && !machine.is_lending(id) && machine.output(id).len() <= SMALL_BYTES;
            self.held.conns.extend(conn.held.then(|| (id, now.plus_ms(limits::HELD_MS_MAX))));
            !conn.held
        });
    }

    /// Adds the connections that have waited long enough to `dirty`.
    pub(super) fn release_held(&mut self, dirty: &mut Vec<ConnId>, now: Instant) {
        self.held.conns.retain(|&(id, until)| {
            let is_held = is_held(&mut self.conns, id);
            dirty.extend((is_held && until <= now).then_some(id));
            is_held && until > now
        });
    }

    /// Becomes readable when a wait is over. Then call [`ClientSockets::on_alarm`].
    pub fn alarm(&self) -> &Timer {
        &self.held.alarm
    }

    pub fn on_alarm(&mut self) {
        self.held.alarm.clear();
        self.held.is_alarm_set = false;
    }

    /// The executor is about to sleep. The `clock` is read only if a reply waits.
    pub fn set_alarm(&mut self, clock: impl FnOnce() -> Instant) {
        let Held { conns, alarm, is_alarm_set } = &mut self.held;
        if !*is_alarm_set && let Some((_, until)) = conns.iter().find(|(id, _)| is_held(&mut self.conns, *id)) {
            *is_alarm_set = true;
            alarm.fire_after(Duration::from_micros(until.micros_since(clock()).max(1)));
        }
    }
}

fn is_held(conns: &mut [Option<Conn>], id: ConnId) -> bool {
    get(conns, id).is_some_and(|conn| conn.held)
}

#[cfg(test)]
mod tests {
    use std::io::{Read, Write};
    use std::net::{TcpListener, TcpStream};
    use std::sync::Arc;

    use ringkeeper_config::EnginePreference;
    use ringkeeper_machines::shard::{Effects, Settings, Shard};
    use ringkeeper_state::mail::{Answer, AnswerKind, Body, Changes, Entry, ToShard};
    use ringkeeper_state::tree::{Tree, TreeRules};
    use ringkeeper_wire::base::{Now, Origin, SessionId, ShardId, Xid, Zxid};
    use ringkeeper_wire::codec::opcode::OpCode;
    use ringkeeper_wire::codec::reply::framed;
    use rustix::event::{PollFd, PollFlags, Timespec, poll};

    use super::*;
    use crate::clients::accept::{Arrival, NoLimits, TlsMode};
    use crate::executor::engine::Engine;

    /// The bytes of a reply without a record.
    const REPLY: usize = 20;

    /// For a znode that does not exist, without a watch. A request that has no such field ignores it.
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
        /// Each of `count` clients has sent a ping and a sync, and the turn has ended.
        fn with_half_answered(count: usize) -> Rig {
            let now = Now::default();
            let settings = Settings::defaults(ShardId(0), 1, 2000);
            let mut rig = Rig {
                sockets: ClientSockets::new(Arc::new(NoLimits), Arc::default(), None).unwrap(),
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
                let arrival = Arrival { stream, peer, tls_mode: TlsMode::Plain, is_spare: false };
                rig.sockets.open(arrival, &mut rig.engine, &mut rig.shard, now, &mut rig.out);
                rig.clients.push((ConnId { slot, generation: 1 }, client));
            }
            // A handshake of zeros asks for a new session.
            rig.all_send(|bytes| framed(bytes, |w| w.0.extend([0; 28])));
            rig.all_are_answered(&AnswerKind::Granted { session: SessionId(1), timeout_ms: 10_000 });
            rig.received();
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
            self.sockets.flush(&mut self.shard, &mut self.engine, self.now, &mut self.out);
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
        // A turn that has read its clock before the alarm may still receive it.
        for _ in 0..2 {
            rig.sockets.set_alarm(|| rig.now.mono);
            let timeout = Timespec { tv_sec: 60, tv_nsec: 0 };
            assert_eq!(poll(&mut [PollFd::new(rig.sockets.alarm(), PollFlags::IN)], Some(&timeout)), Ok(1));
            rig.sockets.on_alarm();
            rig.end_turn();
            assert_eq!(rig.received(), 0);
        }
        rig.now.mono = rig.now.mono.plus_ms(limits::HELD_MS_MAX);
        rig.end_turn();
        assert_eq!(rig.received(), REPLY);
    }
}
