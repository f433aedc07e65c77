//! Measures how long the most expensive requests block the replica. By default the tree has a million znodes. There is
//! no real disk or network.
//!
//! `cargo bench --bench turns [-- ZNODES]`

use std::time::{Duration, Instant as Clock};

use bytes::Bytes;
use ringkeeper_machines::replica::{self, Effects, NoMedia, Replica, SnapshotSettings};
use ringkeeper_state::mail::{AnswerKind, Connect, Submit, ToReplica, ToShard};
use ringkeeper_state::snapshot::StreamChunks;
use ringkeeper_wire::base::limits::MULTI_OPS_MAX;
use ringkeeper_wire::base::{ConnId, Id, Instant, Now, Origin, SessionId, ShardId, WallMs, Xid, Zxid, open_acl};
use ringkeeper_wire::codec::Writer;
use ringkeeper_wire::codec::opcode::OpCode;

const SESSION: Origin = Origin { shard: ShardId(0), conn: ConnId { slot: 1, generation: 1 } };

fn settings() -> replica::Settings {
    let defaults = replica::Settings::defaults(2000, 1);
    replica::Settings { snapshots: SnapshotSettings { snap_count: 1 << 40, ..defaults.snapshots }, ..defaults }
}

struct Rig {
    replica: Replica,
    says: Effects,
    now: Now,
    session: SessionId,
    /// The duration of the longest call and of all calls since the last report, in microseconds.
    longest: (u128, u128),
}

impl Rig {
    fn new() -> Rig {
        let now = Now { mono: Instant(1_000_000_000), wall: WallMs(1_700_000_000_000) };
        let booted = replica::boot(&NoMedia, settings(), 1, now).unwrap_or_else(|error| panic!("{error}"));
        let session = SessionId::NONE;
        let mut rig = Rig { replica: booted.replica, says: booted.effects, now, session, longest: (0, 0) };
        rig.settle();
        rig.connect();
        rig
    }

    fn timed(&mut self, call: impl FnOnce(&mut Replica, Now, &mut Effects)) {
        let start = Clock::now();
        call(&mut self.replica, self.now, &mut self.says);
        let micros = start.elapsed().as_micros();
        self.longest = (self.longest.0.max(micros), self.longest.1 + micros);
    }

    fn connect(&mut self) {
        let connect =
            Connect { origin: SESSION, session: SessionId::NONE, timeout_ms: 40_000, last_zxid_seen: Zxid::ZERO };
        self.timed(|replica, now, says| replica.on_mail(ToReplica::Connect(connect), now, says));
        self.settle();
    }

    fn submit(&mut self, op: OpCode, body: Vec<u8>) {
        let ids = [Id::new("ip", "127.0.0.1")].into();
        let submit = Submit { origin: SESSION, session: self.session, xid: Xid(1), op, body: Bytes::from(body), ids };
        self.timed(|replica, now, says| replica.on_mail(ToReplica::Submit(submit), now, says));
    }

    /// Runs the event loop until the replica is idle. Disk operations complete immediately.
    fn settle(&mut self) {
        loop {
            self.timed(|replica, now, says| replica.on_turn_end(now, says));
            for (_, mail) in std::mem::take(&mut self.says.mail) {
                let ToShard::Batch(entries) = mail else { continue };
                for answer in entries.iter().filter_map(|entry| entry.answer.as_ref()) {
                    if let AnswerKind::Granted { session, .. } = &answer.kind {
                        self.session = *session;
                    }
                }
            }
            let disk = std::mem::take(&mut self.says.disk);
            if disk.is_empty() {
                return;
            }
            for effect in disk {
                if let Some(news) = effect.done() {
                    self.timed(|replica, now, says| replica.on_disk(news, now, says));
                }
            }
        }
    }

    /// Prints the timings under the title `what`, and resets them.
    fn tell(&mut self, what: &str) {
        self.settle();
        let (longest, all) = std::mem::take(&mut self.longest);
        println!("{what:<60} longest call {:>9.1} ms, all {:>9.1} ms", longest as f64 / 1e3, all as f64 / 1e3);
    }

    fn create(&mut self, path: &str, flags: i32) {
        let mut body = Vec::new();
        put_create(&mut Writer(&mut body), path, flags);
        let op = if flags == 5 { OpCode::CreateTtl } else { OpCode::Create };
        self.submit(op, body);
    }
}

fn put_create(w: &mut Writer<'_>, path: &str, flags: i32) {
    w.string(path);
    w.buffer(Some(&[7; 10]));
    w.acl(&open_acl());
    w.i32(flags);
    if flags == 5 {
        w.i64(1000);
    }
}

fn multi(ops: impl Iterator<Item = (OpCode, String)>) -> Vec<u8> {
    let mut body = Vec::new();
    let w = &mut Writer(&mut body);
    for (op, path) in ops {
        w.i32(op.code());
        w.bool(false);
        w.i32(-1);
        match op {
            OpCode::Create => put_create(w, &path, 0),
            OpCode::Delete | OpCode::Check => {
                w.string(&path);
                w.i32(-1);
            }
            other => unreachable!("{other:?}"),
        }
    }
    w.i32(-1);
    w.bool(true);
    w.i32(-1);
    body
}

fn main() {
    let znodes = std::env::args().filter_map(|arg| arg.parse().ok()).next().unwrap_or(1_000_000);
    let mut rig = Rig::new();
    rig.create("/t", 0);
    for number in 0..znodes {
        rig.create(
            &format!("/t/{:010}", number as u64 * 2_654_435_761 % (1 << 32)),
            if number % 2 == 0 { 0 } else { 5 },
        );
        if number % 1000 == 0 {
            rig.settle();
        }
    }
    rig.tell(&format!("{znodes} creates, half of them TTL nodes"));

    rig.submit(OpCode::Multi, multi((0..MULTI_OPS_MAX).map(|n| (OpCode::Create, format!("/{n}")))));
    rig.tell("the longest multi of creates");
    rig.submit(OpCode::Multi, multi((0..MULTI_OPS_MAX).map(|n| (OpCode::Delete, format!("/{n}")))));
    rig.tell("the longest multi of deletes");
    rig.submit(OpCode::Multi, multi((0..MULTI_OPS_MAX).map(|_| (OpCode::Check, "/t".into()))));
    rig.tell("the longest multi of checks");

    for number in 0..200_000 {
        rig.create(&format!("/t/e{number}"), 1);
        if number % 1000 == 0 {
            rig.settle();
        }
    }
    rig.tell("200,000 ephemerals");
    rig.submit(OpCode::CloseSession, Vec::new());
    rig.tell("the end of their session");
    rig.connect();

    rig.now = Now { mono: rig.now.mono.plus_ms(61_000), wall: WallMs(rig.now.wall.0 + 61_000) };
    rig.timed(|replica, now, says| replica.on_tick(now, says));
    rig.tell("the reaper looks for what to delete");

    let start = Clock::now();
    let mut state = StreamChunks::new(rig.replica.tree(), std::iter::empty());
    println!("a learner's snapshot: begun in {:?}", start.elapsed());
    let mut longest = Duration::ZERO;
    loop {
        let start = Clock::now();
        let chunk = state.next();
        longest = longest.max(start.elapsed());
        if chunk.is_none() {
            break;
        }
    }
    println!("the longest of its chunks took {longest:?}, all of it {:?}", start.elapsed());
}
