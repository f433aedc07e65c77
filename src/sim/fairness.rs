//! A randomized test that greedy clients cannot starve modest clients on the same shard.
//!
//! A modest client sends one small read at a time. It must be answered in the same turn of the event loop, and must
//! never be disconnected. Each turn must also be short, as measured by the shard's own cost estimates. In this test no
//! time passes, and no faults are injected.

use std::borrow::Cow;
use std::sync::Arc;

use ringkeeper_machines::shard::{Effects, Settings, Shard};
use ringkeeper_state::mail::{Answer, AnswerKind, Changes, Entry, ShardReport, SurveyKind, ToReplica, ToShard};
use ringkeeper_state::tree::{Tree, TreeRules};
use ringkeeper_wire::base::{ConnId, Instant, Now, Origin, SessionId, ShardId, WallMs, Xid, Zxid, limits, open_acl};
use ringkeeper_wire::codec::Writer;
use ringkeeper_wire::codec::opcode::OpCode;
use ringkeeper_wire::codec::reply::{framed, multi_end, multi_header};
use ringkeeper_wire::codec::txn::{CreateKind, Txn, TxnHeader};

use super::rng::Rng;

/// Safeguards that a test can switch off, to see whether the checks notice.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Bug {
    /// A connection is served until it has no more requests.
    EndlessVisits,
    /// Clients may take any amount of memory.
    EndlessMemory,
    /// The limit for memory is so low that also modest clients are closed.
    TinyMemory,
}

/// The requests of a greedy client. It repeats them without end.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Abuse {
    /// Listings of a znode with many children.
    Lists,
    /// multiReads with 500 such listings each.
    MultiReads,
    /// Reads whose answers the client does not take.
    Unread,
    /// One large request that is never completed.
    HalfFrames,
    /// Watches on ever new, very long paths.
    Watches,
    /// Requests that set 20,000 new watches each.
    SetWatches,
}

const ABUSES: [Abuse; 6] =
    [Abuse::Lists, Abuse::MultiReads, Abuse::Unread, Abuse::HalfFrames, Abuse::Watches, Abuse::SetWatches];

/// The number of children of /wide. Listing them costs less than half the budget of a visit.
const CHILDREN: usize = 2_000;

/// The cost of the most expensive request here: a setWatches, whose bytes are all charged in its first step.
const COSTLIEST_NANOS: u64 = 2_000_000;

const NOW: Now = Now { mono: Instant(1_000_000_000), wall: WallMs(1_700_000_000_000) };

struct RigClient {
    conn: ConnId,
    /// `None` for a modest client.
    abuse: Option<Abuse>,
    /// Sent bytes that the shard has not read yet.
    socket: Vec<u8>,
    /// The client is modest, and waits for an answer.
    waits: bool,
    request_count: i32,
}

/// One shard with its clients. The first five clients are modest.
struct Rig {
    shard: Shard,
    out: Effects,
    rng: Rng,
    clients: Vec<RigClient>,
    /// The budget of a turn that the checks expect. A `Bug` changes only the shard's own setting.
    turn_nanos: u64,
    /// The limit for the memory of all clients that the checks expect.
    memory_bytes: u64,
    /// Answers to modest clients.
    answered: u64,
}

fn request(xid: i32, op: OpCode, body: impl FnOnce(&mut Writer<'_>)) -> Vec<u8> {
    let mut bytes = Vec::new();
    framed(&mut bytes, |w| {
        w.i32(xid);
        w.i32(op.code());
        body(w);
    });
    bytes
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Watch {
    None,
    Set,
}

fn read_request(xid: i32, op: OpCode, path: &str, watch: Watch) -> Vec<u8> {
    request(xid, op, |w| {
        w.string(path);
        w.bool(watch == Watch::Set);
    })
}

fn tree() -> (Tree, Zxid) {
    let mut tree = Tree::new(TreeRules { extended_types: true, ..TreeRules::default() });
    let mut zxid = Zxid::ZERO;
    let mut create = |path: String, data: usize| {
        zxid = zxid.next();
        let header = TxnHeader { session: SessionId(1), cxid: Xid(0), zxid, time: WallMs(0) };
        let txn = Txn::Create {
            kind: CreateKind::Plain { two: false, ephemeral: false },
            path: path.into(),
            data: Some(Cow::Owned(vec![7; data])),
            acl: Cow::Owned(open_acl().to_vec()),
            parent_cversion: -1,
        };
        tree.apply(&header, &txn, &mut Changes::new()).expect("a new znode");
    };
    create("/small".into(), 100);
    create("/big".into(), 500_000);
    create("/wide".into(), 0);
    (0..CHILDREN).for_each(|number| create(format!("/wide/{number}"), 0));
    (tree, zxid)
}

impl Rig {
    fn new(seed: u64, bug: Option<Bug>) -> Rig {
        let mut rng = Rng::new(seed);
        let mut settings = Settings::defaults(ShardId(0), 1, 2000);
        settings.visit_nanos = *rng.pick(&[100_000, limits::VISIT_NANOS]);
        settings.turn_nanos = 2 * settings.visit_nanos;
        settings.allowance.memory_bytes = rng.between(4 << 20, 32 << 20) as usize;
        let (turn_nanos, memory_bytes) = (settings.turn_nanos, settings.allowance.memory_bytes as u64);
        match bug {
            Some(Bug::EndlessVisits) => (settings.visit_nanos, settings.turn_nanos) = (1 << 40, 1 << 42),
            Some(Bug::EndlessMemory) => settings.allowance.memory_bytes = usize::MAX,
            Some(Bug::TinyMemory) => settings.allowance.memory_bytes = 1_000,
            None => {}
        }
        let (tree, zxid) = tree();
        let mut rig = Rig {
            shard: Shard::new(settings, tree.replicate(), zxid, NOW.mono),
            out: Effects::default(),
            clients: Vec::new(),
            turn_nanos,
            memory_bytes,
            answered: 0,
            rng,
        };
        for number in 0..rig.rng.between(10, 60) {
            let abuse = (number >= 5).then(|| *rig.rng.pick(&ABUSES));
            rig.connect(abuse, zxid);
        }
        rig
    }

    /// Sends a ConnectRequest, and grants the session in place of a replica.
    fn connect(&mut self, abuse: Option<Abuse>, zxid: Zxid) {
        let conn = self.shard.on_accept("127.0.0.1:4000".parse().expect("an address"), NOW);
        let mut hello = Vec::new();
        framed(&mut hello, |w| {
            w.i32(0);
            w.i64(0);
            w.i32(10_000);
            w.i64(0);
            w.buffer(Some(&[0; 16]));
        });
        self.shard.on_bytes(conn, &hello, NOW, &mut self.out);
        let session = SessionId(0x100 + self.clients.len() as i64);
        let kind = AnswerKind::Granted { session, timeout_ms: 10_000 };
        let answer = Some(Answer { to: Origin { shard: ShardId(0), conn }, kind });
        let entries = Arc::from([Entry { zxid, changes: Changes::new(), answer }]);
        self.shard.on_mail(ToShard::Batch(entries), NOW, &mut self.out);
        self.shard.output(conn).clear();
        self.shard.on_flushed(conn, NOW, &mut self.out);
        self.clients.push(RigClient { conn, abuse, socket: Vec::new(), waits: false, request_count: 0 });
    }

    /// One turn of a driver: reads a chunk from each socket, serves connections that were left with requests, and sends
    /// the answers.
    fn turn(&mut self) -> Result<(), String> {
        let first = self.rng.index(self.clients.len());
        self.clients.rotate_left(first);
        for client in &mut self.clients {
            client.ask(&mut self.rng);
            let chunk = client.socket.len().min(limits::READ_CHUNK_BYTES);
            if chunk > 0 && self.shard.wants_input(client.conn) {
                let bytes: Vec<u8> = client.socket.drain(..chunk).collect();
                self.shard.on_bytes(client.conn, &bytes, NOW, &mut self.out);
            }
        }
        self.shard.on_turn_end(NOW, &mut self.out);
        self.check_turn()?;
        for client in &mut self.clients {
            if client.abuse == Some(Abuse::Unread) {
                continue;
            }
            let output = self.shard.output(client.conn);
            let is_answered = !output.is_empty();
            output.clear();
            self.shard.on_flushed(client.conn, NOW, &mut self.out);
            if is_answered && std::mem::take(&mut client.waits) {
                self.answered += 1;
            }
        }
        Ok(())
    }

    fn check_turn(&mut self) -> Result<(), String> {
        let report = self.shard_report();
        // A turn may exceed its budget by a small allowance per client, and by two expensive requests: the last new
        // request and the last deferred request.
        // The allowance is a fifth of a visit, and a visit is half of a turn.
        let allowances = self.clients.len() as u64 * self.turn_nanos / 2 / 5;
        let bound = self.turn_nanos + allowances + 2 * COSTLIEST_NANOS;
        if report.client_turn_nanos_max > bound {
            return Err(format!("a turn took {} ns, the limit is {bound} ns", report.client_turn_nanos_max));
        }
        if report.client_memory_bytes > self.memory_bytes {
            return Err(format!("clients take {} bytes of {}", report.client_memory_bytes, self.memory_bytes));
        }
        for close in std::mem::take(&mut self.out.close) {
            let Some(at) = self.clients.iter().position(|client| client.conn == close.conn) else { continue };
            let client = self.clients.remove(at);
            self.shard.on_hangup(close.conn, &mut self.out);
            if client.abuse.is_none() {
                return Err("a modest client was closed".into());
            }
        }
        for client in self.clients.iter().filter(|client| client.waits) {
            if self.shard.output(client.conn).is_empty() {
                return Err("a modest client was not answered in the turn in which it asked".into());
            }
        }
        Ok(())
    }

    fn shard_report(&mut self) -> Box<ShardReport> {
        self.shard.on_mail(ToShard::Survey { ticket: 1, kind: SurveyKind::Totals }, NOW, &mut self.out);
        let reports = self.out.mail.drain(..).filter_map(|mail| match mail {
            ToReplica::Surveyed { report, .. } => Some(report),
            _ => None,
        });
        reports.last().expect("a survey is answered at once")
    }
}

impl RigClient {
    /// Puts requests into the socket, unless it has enough.
    fn ask(&mut self, rng: &mut Rng) {
        if self.abuse.is_none() {
            if !self.waits && rng.chance(500) {
                self.request_count += 1;
                self.waits = true;
                let watch = if rng.chance(100) { Watch::Set } else { Watch::None };
                self.socket = read_request(self.request_count, OpCode::GetData, "/small", watch);
            }
            return;
        }
        let has_sent_half = self.abuse == Some(Abuse::HalfFrames) && self.request_count > 0;
        while self.socket.len() < limits::READ_CHUNK_BYTES && !has_sent_half {
            self.request_count += 1;
            let bytes = self.greedy_request();
            self.socket.extend(bytes);
        }
    }

    fn greedy_request(&self) -> Vec<u8> {
        let xid = self.request_count;
        match self.abuse {
            None | Some(Abuse::Lists) => read_request(xid, OpCode::GetChildren, "/wide", Watch::None),
            Some(Abuse::Unread) => read_request(xid, OpCode::GetData, "/big", Watch::None),
            Some(Abuse::MultiReads) => request(xid, OpCode::MultiRead, |w| {
                for _ in 0..500 {
                    multi_header(w, OpCode::GetChildren.code(), -1);
                    w.string("/wide");
                    w.bool(false);
                }
                multi_end(w);
            }),
            Some(Abuse::HalfFrames) => [&1_000_000_u32.to_be_bytes()[..], &[0; 999_000]].concat(),
            Some(Abuse::Watches) => {
                read_request(xid, OpCode::Exists, &format!("/{xid}{}", "x".repeat(100_000)), Watch::Set)
            }
            // The fields are: last zxid, no data watches, 20,000 exist watches, no child watches.
            Some(Abuse::SetWatches) => request(-8, OpCode::SetWatches, |w| {
                w.i64(0);
                w.i32(0);
                w.i32(20_000);
                (0..20_000).for_each(|number| w.string(&format!("/{xid}-{number}")));
                w.i32(0);
            }),
        }
    }
}

fn run(seed: u64, bug: Option<Bug>) -> Result<u64, String> {
    let mut rig = Rig::new(seed, bug);
    for turn in 0..100 {
        rig.turn().map_err(|why| format!("seed {seed}, turn {turn}: {why}"))?;
    }
    Ok(rig.answered)
}

#[test]
#[ignore = "long"]
fn greedy_clients_do_not_delay_modest_ones() {
    for seed in 1..=10 {
        match run(seed, None) {
            Ok(answered) => assert!(answered > 100, "seed {seed}: {answered} answers"),
            Err(why) => panic!("{why}"),
        }
    }
}

#[test]
fn a_shard_without_its_limits_is_noticed() {
    for (bug, expected) in [
        (Bug::EndlessVisits, "a turn took"),
        (Bug::EndlessMemory, "clients take"),
        (Bug::TinyMemory, "a modest client was closed"),
    ] {
        let found = (1..=50).find_map(|seed| run(seed, Some(bug)).err());
        assert!(found.as_ref().is_some_and(|why| why.contains(expected)), "{bug:?}: {found:?}");
    }
}
