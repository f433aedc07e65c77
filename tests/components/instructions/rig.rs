//! A server's machines without a driver: a replica, a shard with clients, and one beside it that only follows.

use ringkeeper_machines::replica::{self, EnsembleSettings, NoMedia, ReaperSettings, Replica, SnapshotSettings};
use ringkeeper_machines::shard::{self, Shard};
use ringkeeper_state::journal::{BatchId, DiskEffect, DiskNews};
use ringkeeper_state::mail::ToShard;
use ringkeeper_wire::base::{ConnId, Instant, Now, ShardId, WallMs};
use ringkeeper_wire::codec::opcode::OpCode;
use ringkeeper_wire::codec::reply;

use super::wire;

/// Each asks one thing in a full turn.
pub(crate) const CLIENTS: usize = 256;
/// Enough that a tree does not fit the first caches, as a real one does not.
pub(crate) const ZNODES: usize = 8192;
pub(crate) const DATA: [u8; 100] = [7; 100];

const WORKING: ShardId = ShardId(0);
const SHARDS: u16 = 2;

pub(crate) struct Rig {
    pub replica: Replica,
    /// It has the clients.
    pub shard: Shard,
    /// It has none.
    pub bystander: Shard,
    pub conns: Vec<ConnId>,
    pub now: Now,
    pub shard_says: shard::Effects,
    pub replica_says: replica::Effects,
}

/// The name of a znode; no two neighbours in the order of numbers are neighbours in memory.
pub(crate) fn path(number: usize) -> String {
    format!("/services/orders/instance-{:010}", number * 2_654_435_761 % (1 << 32))
}

pub(crate) fn create(xid: i32, path: &str, data: &[u8]) -> Vec<u8> {
    wire::frame(|w| {
        w.i32(xid);
        w.i32(OpCode::Create.code());
        w.string(path);
        w.buffer(Some(data));
        w.acl(&ringkeeper_wire::base::open_acl());
        w.i32(0); // persistent
    })
}

pub(crate) fn set_data(xid: i32, path: &str, data: &[u8]) -> Vec<u8> {
    wire::frame(|w| {
        w.i32(xid);
        w.i32(OpCode::SetData.code());
        w.string(path);
        w.buffer(Some(data));
        w.i32(-1); // any version
    })
}

pub(crate) fn delete(xid: i32, path: &str) -> Vec<u8> {
    wire::frame(|w| {
        w.i32(xid);
        w.i32(OpCode::Delete.code());
        w.string(path);
        w.i32(-1); // any version
    })
}

/// These requests as one.
pub(crate) fn multi(requests: &[Vec<u8>]) -> Vec<u8> {
    wire::frame(|w| {
        w.i32(1);
        w.i32(OpCode::Multi.code());
        for request in requests {
            let (op, record) = request[8..].split_first_chunk().unwrap();
            reply::multi_header(w, i32::from_be_bytes(*op), -1);
            w.0.extend_from_slice(record);
        }
        reply::multi_end(w);
    })
}

fn settings() -> replica::Settings {
    let defaults = replica::Settings::defaults(2000, SHARDS);
    replica::Settings {
        snapshots: SnapshotSettings { snap_count: 10_000_000, ..defaults.snapshots },
        reaper: ReaperSettings { max_per_minute: 1, ..defaults.reaper },
        ..defaults
    }
}

impl Rig {
    pub(crate) fn empty(ensemble: Option<EnsembleSettings>) -> Rig {
        let now = Now { mono: Instant(1_000_000_000), wall: WallMs(1_700_000_000_000) };
        let booted = replica::boot(&NoMedia, replica::Settings { ensemble, ..settings() }, 1, now)
            .unwrap_or_else(|error| panic!("{error}"));
        let mut replica = booted.replica;
        replica.note_writers(now);
        let shard = |number| {
            let settings = shard::Settings {
                samples_requests: number == 0,
                ..shard::Settings::defaults(ShardId(number), SHARDS, 2000)
            };
            Shard::new(settings, replica.tree().replicate(), replica.last_committed(), now.mono)
        };
        let (shard, bystander) = (shard(0), shard(1));
        let (shard_says, conns) = (shard::Effects::default(), Vec::new());
        Rig { replica, shard, bystander, conns, now, shard_says, replica_says: booted.effects }
    }

    /// A standalone server with [`CLIENTS`] clients and [`ZNODES`] znodes.
    pub(crate) fn new() -> Rig {
        let mut rig = Rig::empty(None);
        rig.carry_out();
        for _ in 0..CLIENTS {
            let conn = rig.connect();
            rig.conns.push(conn);
        }
        for path in ["/services", "/services/orders"] {
            rig.ask(rig.conns[0], &create(1, path, &[]));
            rig.carry_out();
        }
        for number in 0..ZNODES {
            rig.ask(rig.conns[number % CLIENTS], &create(2, &path(number), &DATA));
            if number % CLIENTS == CLIENTS - 1 {
                rig.carry_out();
            }
        }
        assert!(rig.replica.tree().get(&path(ZNODES - 1)).is_some());
        rig
    }

    pub(crate) fn accept(&mut self) -> ConnId {
        self.shard.on_accept("127.0.0.1:4000".parse().unwrap(), self.now)
    }

    /// A client with a session of its own.
    pub(crate) fn connect(&mut self) -> ConnId {
        let conn = self.accept();
        self.ask(conn, &wire::handshake());
        self.carry_out();
        conn
    }

    pub(crate) fn ask(&mut self, conn: ConnId, bytes: &[u8]) {
        self.shard.on_bytes(conn, bytes, self.now, &mut self.shard_says);
    }

    /// What the driver does with everything that was said, until nobody says more.
    pub(crate) fn carry_out(&mut self) {
        self.order();
        self.replica.on_turn_end(self.now, &mut self.replica_says);
        while let Some(batch) = self.written() {
            self.replica.on_disk(DiskNews::Landed(batch), self.now, &mut self.replica_says);
        }
        for (to, mail) in std::mem::take(&mut self.replica_says.mail) {
            let shard = if to == WORKING { &mut self.shard } else { &mut self.bystander };
            shard.on_mail(mail, self.now, &mut self.shard_says);
        }
        self.send();
    }

    /// The turn's writes become a batch, and the disk has it.
    pub(crate) fn land(&mut self) {
        self.replica.on_turn_end(self.now, &mut self.replica_says);
        let batch = self.written().expect("a batch");
        self.replica.on_disk(DiskNews::Landed(batch), self.now, &mut self.replica_says);
    }

    /// The replica takes in its mail.
    pub(crate) fn order(&mut self) {
        for mail in self.shard_says.mail.drain(..) {
            self.replica.on_mail(mail, self.now, &mut self.replica_says);
        }
    }

    /// Does what is asked of the disk, the snapshot of a new server included; of a batch it only says which.
    pub(crate) fn written(&mut self) -> Option<BatchId> {
        let mut written = None;
        while !self.replica_says.disk.is_empty() {
            let says = &mut self.replica_says;
            for effect in std::mem::take(&mut says.disk) {
                match effect.done() {
                    Some(DiskNews::Landed(batch)) => written = Some(batch),
                    Some(news) => self.replica.on_disk(news, self.now, says),
                    None if matches!(effect, DiskEffect::Measure(_)) => {}
                    None => panic!("nothing is asked of a new disk that it does not answer: {effect:?}"),
                }
            }
        }
        written
    }

    /// The mail of the replica to the shard with the clients, and to the other one.
    pub(crate) fn mail(&mut self) -> (Vec<ToShard>, Vec<ToShard>) {
        let (here, there): (Vec<_>, Vec<_>) = self.replica_says.mail.drain(..).partition(|(to, _)| *to == WORKING);
        let only_mail = |list: Vec<(ShardId, ToShard)>| list.into_iter().map(|(_, mail)| mail).collect();
        (only_mail(here), only_mail(there))
    }

    /// What the driver does around a system call that takes all a connection has to say. Returns the bytes.
    pub(crate) fn send(&mut self) -> usize {
        self.shard.on_turn_end(self.now, &mut self.shard_says);
        let mut bytes = 0;
        for conn in self.shard_says.dirty.drain(..).collect::<Vec<_>>() {
            bytes += self.take_output(conn);
        }
        self.shard.time_samples(self.now.mono, self.now.mono);
        bytes
    }

    fn take_output(&mut self, conn: ConnId) -> usize {
        let output = self.shard.output(conn);
        let bytes = output.len();
        output.clear();
        self.shard.on_flushed(conn, self.now, &mut self.shard_says);
        bytes
    }
}
