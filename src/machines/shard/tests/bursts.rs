//! Tests that a burst gives the same replies and metrics as the general path.
//!
//! A trailing byte in a request is ignored (parity W-08), but forces the general path. So each scenario runs with and
//! without that byte.

use std::borrow::Cow;

use ringkeeper_state::mail::ToReplica;
use ringkeeper_state::mail::metrics::{Advanced, Basic, Counter};
use ringkeeper_wire::base::{Acl, Id, Perms, SessionId, SplitMix64};
use ringkeeper_wire::codec::opcode::OpCode;
use ringkeeper_wire::codec::txn::Txn;

use super::rig::*;

const PATHS: [&[u8]; 11] = [
    b"/a",
    b"/null",
    b"/secret",
    b"/missing",
    b"/comes-and-goes",
    b"/takes-its-slot",
    b"/a/with-a-name-that-is-too-long-to-wait-in-the-queue-without-an-allocation",
    b"/\xff",
    b"/",
    b"",
    b"/zookeeper/config",
];

fn rig(seed: u64) -> Rig {
    let mut rig = Rig::with(|settings| match seed % 4 {
        0 => (settings.visit_nanos, settings.turn_nanos) = (5_000, 8_000),
        1 => settings.request_throttle_max = 7,
        _ => {}
    });
    rig.commit(&create("/a", &vec![1; if seed % 8 == 2 { 300_000 } else { 40 }]));
    rig.commit(&create(str::from_utf8(PATHS[6]).unwrap(), b"long"));
    rig.commit(&create("/\u{fffd}", b"repaired"));
    rig.commit(&create("/null", b""));
    rig.commit(&Txn::SetData { path: Cow::Borrowed("/null"), data: None, version: 1 });
    rig.commit(&create_with("/secret", b"s", &[Acl { perms: Perms::ALL, id: Id::new("digest", "u:p") }], false));
    rig.commit(&create("/comes-and-goes", b"first"));
    rig
}

/// Runs a random scenario, and returns the client's received bytes and the shard's statistics.
fn run(seed: u64, trailer: &[u8]) -> (Vec<u8>, String) {
    let (mut rig, mut rng) = (rig(seed), SplitMix64(seed));
    let conn = rig.connect();
    let (mut received, mut xid, mut names) = (Vec::new(), 0, ["/comes-and-goes", "/takes-its-slot"]);
    for _ in 0..20 {
        let mut bytes = Vec::new();
        for _ in 0..rng.below(24) {
            xid += 1;
            let op = if rng.chance(800) { OpCode::GetData } else { OpCode::Exists };
            let path = if rng.chance(500) { PATHS[0] } else { *rng.pick(&PATHS) };
            bytes.extend(match rng.chance(100) {
                true => delete_request(xid, "/x"),
                false => request(xid, op, |w| {
                    w.buffer(Some(path));
                    w.bool(false);
                    w.0.extend(trailer);
                }),
            });
        }
        rig.send(conn, &bytes);
        loop {
            let (mail, output) = (rig.mail(), rig.output(conn));
            if mail.is_empty() && output.is_empty() {
                break;
            }
            received.push(output);
            rig.shard.on_flushed(conn, rig.now, &mut rig.out);
            rig.end_turn();
            for mail in mail {
                let ToReplica::Submit(submit) = mail else { continue };
                rig.commit(&delete(names[0]));
                names.reverse();
                rig.commit_as(SessionId(1), &create(names[0], b"next"), Some((conn, ok(submit.xid.0))));
            }
        }
    }
    let received = received.concat();
    assert!(heads(&received).iter().map(|(xid, _)| *xid).eq(1..=xid), "every request is answered, in its order");
    // The trailers make the requests of the two runs differ in length.
    rig.shard.clients.conns.get_mut(conn).unwrap().stats.bytes -=
        rig.shard.counters.metrics.counter(Counter::BytesReceivedCount);
    let (metrics, stats) = (&rig.shard.counters.metrics, &rig.shard.counters.stats);
    let counters = [Counter::OpCountTotal, Counter::OpCountGetData, Counter::OpCountExists, Counter::ResponseBytes];
    let counted = (
        counters.map(|counter| metrics.counter(counter)),
        metrics.advanced(Advanced::Readlatency).summary,
        metrics.read_per_namespace.iter().collect::<Vec<_>>(),
        (stats.received, stats.sent, stats.latency_ms, stats.response_sizes),
        rig.shard.clients.conns.get(conn).map(|c| (c.stats, c.last_latency_ms)),
        (rig.shard.clients.outstanding.requests, rig.shard.clients.outstanding.bytes),
    );
    let waited = metrics.advanced(Advanced::ReadCommitprocTimeMs).summary.count;
    assert!(waited > 0 && waited == metrics.basic(Basic::ReadsAfterWriteInSessionQueue).count);
    (received, format!("{counted:?}"))
}

#[test]
fn a_burst_is_answered_and_counted_like_its_requests() {
    // Skip the seeds with small budgets. There the extra byte changes when a read is served, and so its result.
    for seed in (0..64).filter(|seed| seed % 4 != 0) {
        let ((burst, burst_counts), (single, single_counts)) = (run(seed, &[]), run(seed, &[0]));
        assert!(burst == single, "seed {seed}");
        assert_eq!(burst_counts, single_counts, "seed {seed}");
    }
}

#[test]
fn a_burst_ends_with_its_visit() {
    let mut rig = rig(0);
    let conn = rig.connect();
    let reads: Vec<u8> = (1..=100).flat_map(|xid| get_data(xid, "/a", false)).collect();
    rig.shard.on_bytes(conn, &reads, rig.now, &mut rig.out);
    let first = heads(&rig.output(conn)).len();
    assert!((1..=10).contains(&first), "{first}");
    rig.end_turn();
    assert_eq!(first + heads(&rig.output(conn)).len(), 100);
    (0..64).step_by(4).for_each(|seed| drop(run(seed, &[])));
}
