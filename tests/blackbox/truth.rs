//! Black box: one server shows one truth. What one client has had acknowledged, every other client of that server finds when it
//! asks afterwards, whichever shard it reaches: people tell each other "it is there" by other ways than ZooKeeper.

use std::sync::atomic::{AtomicI64, AtomicU64, Ordering::SeqCst};
use std::thread;

use ringkeeper_wire::codec::opcode::OpCode;

use crate::support::Server;
use crate::wire::{self, Raw, create, error_of};
use ringkeeper_wire::tier::cases;

/// Reads by other connections, of which none may be old.
const READS: u64 = 1_000_000;
const READERS: usize = 24;

const NO_NODE: i32 = -101;

/// What has been acknowledged to its writers.
#[derive(Default)]
struct Acknowledged {
    /// The version of `/value`.
    version: AtomicI64,
    /// `/list/N` exists for the last N, and none before it.
    listed: AtomicI64,
    /// The session that made `/session-N` has ended.
    ended: AtomicI64,
}

fn write(xid: i32, op: OpCode, path: &str, data: Option<&[u8]>) -> Vec<u8> {
    wire::request(xid, op, |w| {
        w.string(path);
        if let Some(data) = data {
            w.buffer(Some(data));
        }
        w.i32(-1);
    })
}

/// The error code of a reply, and what follows it.
fn opened(reply: &[u8]) -> (i32, &[u8]) {
    (error_of(reply), &reply[16..])
}

fn ask(raw: &mut Raw, frame: &[u8]) {
    raw.send(frame);
    let reply = raw.reply();
    assert_eq!(opened(&reply).0, 0);
}

/// Writes until all readers have had enough.
fn write_on(server: &Server, told: &Acknowledged, left: &AtomicI64) {
    let mut writer = Raw::connect(server.address());
    for round in 1.. {
        if left.load(SeqCst) <= 0 {
            return;
        }
        ask(&mut writer, &write(1, OpCode::SetData, "/value", Some(b"")));
        told.version.store(round, SeqCst);
        ask(&mut writer, &create(2, &format!("/list/{round}"), 0));
        told.listed.store(round, SeqCst);
        ask(&mut writer, &write(3, OpCode::Delete, &format!("/list/{}", round - 1), None));
        if round % 8 == 0 {
            let mut visitor = Raw::connect(server.address());
            ask(&mut visitor, &create(1, &format!("/session-{}", round / 8), 1));
            visitor.send(&wire::request(2, OpCode::CloseSession, |_| ()));
            visitor.reply();
            told.ended.store(round / 8, SeqCst);
        }
    }
}

/// Asks four things at once, after it has heard what is acknowledged; counts the old answers.
fn read_on(server: &Server, told: &Acknowledged, left: &AtomicI64) -> u64 {
    let mut reader = Raw::connect(server.address());
    let mut old = 0;
    while left.fetch_sub(4, SeqCst) > 0 {
        let (version, listed, ended) = (told.version.load(SeqCst), told.listed.load(SeqCst), told.ended.load(SeqCst));
        let gone = format!("/session-{ended}");
        reader.send(
            &[
                wire::read(1, OpCode::Exists, "/value"),
                wire::read(2, OpCode::GetData, "/value"),
                wire::read(3, OpCode::GetChildren, "/list"),
                wire::read(4, OpCode::Exists, &gone),
            ]
            .concat(),
        );
        let replies = [(); 4].map(|()| reader.reply());
        let [exists, data, list, session] = replies.each_ref().map(|reply| opened(reply));
        let version_in = |stat: &[u8]| i64::from(i32::from_be_bytes(stat[32..36].try_into().unwrap()));
        old += u64::from(version_in(exists.1) < version);
        old += u64::from(version_in(&data.1[4..]) < version);
        // At most two names are there at a time, the newest of which is at least the one told of.
        let newest = names(list.1).filter_map(|name| name.parse::<i64>().ok()).max().unwrap_or(0);
        old += u64::from(newest < listed);
        old += u64::from(session.0 != NO_NODE);
    }
    old
}

fn names(mut body: &[u8]) -> impl Iterator<Item = &str> {
    let mut take = move |count: usize| {
        let (front, rest) = body.split_at(count);
        body = rest;
        front
    };
    let count = u32::from_be_bytes(take(4).try_into().unwrap());
    (0..count).map(move |_| {
        let length = u32::from_be_bytes(take(4).try_into().unwrap()) as usize;
        std::str::from_utf8(take(length)).unwrap()
    })
}

fn old_answers(shards: usize) -> u64 {
    let server = Server::start("truth", &format!("ringkeeper.shards={shards}\nringkeeper.pin=false\nmaxClientCnxns=0"));
    let mut first = Raw::connect(server.address());
    for path in ["/value", "/list", "/list/0"] {
        ask(&mut first, &create(1, path, 0));
    }
    let (told, left, old) = (Acknowledged::default(), AtomicI64::new(cases(READS) as i64), AtomicU64::new(0));
    thread::scope(|scope| {
        scope.spawn(|| write_on(&server, &told, &left));
        for _ in 0..READERS {
            scope.spawn(|| old.fetch_add(read_on(&server, &told, &left), SeqCst));
        }
    });
    println!("{shards} shards: {} writes acknowledged meanwhile", told.version.into_inner() * 2);
    old.into_inner()
}

#[test]
fn no_read_after_an_acknowledgement_is_old() {
    for shards in [2, 8] {
        assert_eq!(old_answers(shards), 0, "old answers in {} reads with {shards} shards", cases(READS));
    }
}
