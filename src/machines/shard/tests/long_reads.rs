//! Reads that take many turns, or much memory.

use ringkeeper_state::mail::ToShard;
use ringkeeper_wire::base::{Acl, ConnId, ErrorCode, Id, Perms, SessionId, SplitMix64, open_acl};
use ringkeeper_wire::codec::opcode::OpCode;
use ringkeeper_wire::codec::reply::{multi_end, multi_header};
use ringkeeper_wire::codec::txn::Txn;

use super::rig::*;
use crate::shard::Pool;

/// Encodes a multiRead. Each read is an opcode, a path, and the rest of its body.
pub(super) fn multi_read<'a>(reads: impl IntoIterator<Item = (i32, &'a str, &'a [u8])>) -> Vec<u8> {
    request(1, OpCode::MultiRead, |w| {
        for (code, path, rest) in reads {
            multi_header(w, code, -1);
            w.string(path);
            w.0.extend_from_slice(rest);
        }
        multi_end(w);
    })
}

pub(super) fn repeated(path: &str, count: usize) -> Vec<u8> {
    multi_read(std::iter::repeat_n((4, path, &[0][..]), count))
}

fn clickhouse(rig: &mut Rig) -> ConnId {
    let conn = rig.connect();
    rig.exchange(conn, &get_data(0, "/keeper/feature_flags", false));
    conn
}

fn read_all(rig: &mut Rig, conn: ConnId) -> Vec<u8> {
    let mut all = Vec::new();
    loop {
        rig.end_turn();
        let piece = rig.output(conn);
        if piece.is_empty() {
            return all;
        }
        all.extend(piece);
        rig.shard.on_flushed(conn, rig.now, &mut rig.out);
    }
}

const PATHS: [&str; 9] = ["/a", "/b", "/a/1", "/a/2", "/a/3", "/a/4", "/a/1/x", "/b/1", "/b/2"];

/// Commits a change without ending the turn.
fn change(rig: &mut Rig, rng: &mut SplitMix64) {
    let (path, data) = (*rng.pick(&PATHS), vec![rng.below(256) as u8; *rng.pick(&[1, 2000])]);
    let closed = vec![Acl { perms: Perms::ADMIN, id: Id::new("world", "anyone") }];
    let acl = if rng.below(8) == 0 { closed } else { open_acl().to_vec() };
    let txn = match (rig.shard.committed.tree.get(path), rng.below(4)) {
        (None, _) if rig.shard.committed.tree.get(path.rsplit_once('/').unwrap().0).is_none() => return,
        (None, _) => create_with(path, &data, &acl, path.ends_with('2')),
        (Some(node), 0 | 1) if node.num_children() == 0 => delete(path),
        (_, 2) => Txn::SetAcl { path: path.into(), acl: acl.into(), version: 1 },
        _ => set_data(path, &data, 1),
    };
    let entry = rig.entry(SessionId(7), &txn, None);
    rig.shard.on_mail(ToShard::Batch([entry].into()), rig.now, &mut rig.out);
}

#[test]
fn amid_changes_a_read_in_slices_gives_the_reply_and_events_of_one_that_is_answered_at_once() {
    let kinds: [(i32, &[u8]); 8] = [
        (3, &[1]),
        (4, &[1]),
        (4, &[0]),
        (8, &[1]),
        (12, &[0]),
        (500, &[1, 2]),
        (506, &[1, 0, 1, 1]),
        (507, &[0, 0, 0, 4]),
    ];
    for seed in 0..ringkeeper_wire::tier::cases(3000) {
        let has_sorted_names = seed >= 2000;
        let [at_once, long_request] = [4096, 1].map(|entries| {
            let mut rig = Rig::with(|it| (it.entries_at_once, it.visit_nanos) = (entries, 200 * entries as u64));
            let (conn, rng) = (rig.connect(), &mut SplitMix64(seed));
            has_sorted_names.then(|| rig.shard.committed.listings.children_min = 2);
            (0..30).for_each(|_| change(&mut rig, rng));
            rig.exchange(conn, &[exists(1, PATHS[2], true), children(2, PATHS[0], true)].concat());
            rig.shard.clients.conns.get_mut(conn).unwrap().turns_to_skip = 0;
            let reads = (0..12).map(|_| (*rng.pick(&kinds), *rng.pick(&PATHS)));
            let request = multi_read(reads.map(|((code, rest), path)| (code, path, rest)));
            rig.shard.on_bytes(conn, &request, rig.now, &mut rig.out);
            assert_eq!(rig.shard.clients.pending_reads.len(), usize::from(entries == 1));
            for turn in 0..60 {
                if turn == seed % 100 {
                    let past = ringkeeper_state::mail::Past {
                        tree: rig.shard.committed.tree.replicate(),
                        zxid: rig.shard.committed.applied,
                    };
                    rig.shard.on_mail(ToShard::Reset(Box::new(past)), rig.now, &mut rig.out);
                }
                change(&mut rig, rng);
                (0..=seed % 4).for_each(|_| rig.shard.on_turn_end(rig.now, &mut rig.out));
            }
            let mut frames = frames(&read_all(&mut rig, conn));
            // The names of a parent that has changed meanwhile come in another order.
            has_sorted_names.then(|| frames[0].body.sort_unstable());
            (frames, rig.shard.clients.watches.watch_count())
        });
        assert!(at_once == long_request, "seed {seed}");
    }
}

#[test]
fn many_paths_and_long_replies_are_served_in_short_turns_with_the_memory_of_other_shards() {
    let mut rig = Rig::with(|it| (it.shard_count, it.allowance.memory_bytes) = (16, 320 << 20));
    rig.shard.join_pool(&Pool::default());
    let (conn, path) = (clickhouse(&mut rig), "/p".to_owned() + &"x".repeat(100));
    rig.commit(&create(&path, &[7; 1280]));
    let requests = [delete_request(9, "/none"), repeated(&path, 200_000), ping()].concat();
    requests.chunks(16_000).for_each(|piece| rig.send(conn, piece));
    rig.answer(conn, ok(9));
    let replies = frames(&read_all(&mut rig, conn));
    let heads = Vec::from_iter(replies.iter().map(|it| (it.xid, it.error, it.body.len())));
    assert_eq!(heads, [(9, 0, 0), (1, 0, 200_000 * 1361 + 9), (-2, 0, 0)]);
    assert!(replies[1].body.chunks_exact(1361).all(|result| result[13..1293] == [7; 1280]));
    assert!(rig.shard.clients.budget.turn_cost_max() < 2_000_000 && rig.shard.clients.memory() < 1 << 20);
}

#[test]
fn the_limits_of_a_multi_read_count_reads_values_and_names() {
    let mixed = multi_read([(4, "/a", &[0][..]), (8, "/a", &[0]), (4, "/missing", &[0]), (4, "/a", &[0])]);
    let bytes = 1000 + (4 + "child".len()) + 1000;
    let refused = ErrorCode::BadArguments.code();
    for entries_at_once in [1, 1000] {
        for (ops, bytes, due) in [(0, 0, 0), (4, bytes, 0), (3, 0, refused), (0, bytes - 1, refused)] {
            let mut rig = Rig::with(|it| {
                (it.allowance.multi_read_ops, it.allowance.multi_read_bytes) = (ops, bytes);
                it.entries_at_once = entries_at_once;
            });
            rig.commit(&create("/a", &[b'x'; 1000]));
            rig.commit(&create("/a/child", &[b'x'; 5000]));
            let conn = rig.connect();
            rig.send(conn, &[mixed.clone(), get_data(2, "/a/child", false)].concat());
            (0..20).for_each(|_| rig.end_turn());
            assert_eq!(heads(&read_all(&mut rig, conn)), [(1, due), (2, 0)], "{ops} {bytes}");
        }
    }
}

#[test]
fn what_does_not_fit_is_refused_and_the_connection_stays() {
    let mut rig = Rig::with(|it| it.allowance.memory_bytes = 20 << 20);
    rig.commit(&create("/big", &vec![b'x'; 1_000_000]));
    for (conn, error) in [(rig.connect(), ErrorCode::MarshallingError), (clickhouse(&mut rig), ErrorCode::BadArguments)]
    {
        for (request, due) in [
            (repeated("/big", 1900), error.code()),
            (repeated(&"/x".repeat(500), 30_000), error.code()),
            (repeated("/big", 15), 0),
        ] {
            [request, ping()].concat().chunks(16_000).for_each(|piece| rig.send(conn, piece));
            assert_eq!(heads(&read_all(&mut rig, conn)), [(1, due), (-2, 0)]);
        }
    }
}

#[test]
fn a_reply_that_is_left_unread_gives_way() {
    let mut rig = Rig::with(|it| it.allowance.memory_bytes = 20 << 20);
    rig.commit(&create("/big", &vec![b'x'; 1_000_000]));
    let (idle, conn) = (rig.connect(), clickhouse(&mut rig));
    rig.send(idle, &repeated("/big", 15));
    for due in [ErrorCode::MarshallingError.code(), 0] {
        rig.send(conn, &repeated("/big", 10));
        assert_eq!((heads(&read_all(&mut rig, conn)), rig.is_closed(idle)), (vec![(1, due)], due == 0));
        rig.pass_ms(5000);
    }
}

#[test]
fn an_oversized_write_costs_only_zookeepers_clients_their_connections() {
    for size in 1..20 {
        let mut rig = Rig::with(|it| it.frame_bytes_max = 100);
        let (plain, conn) = (rig.connect(), clickhouse(&mut rig));
        for piece in [delete_request(1, &"/x".repeat(60)), repeated("/", 20), ping()].concat().chunks(size) {
            [plain, conn].into_iter().for_each(|conn| rig.send(conn, piece));
        }
        assert_eq!(heads(&rig.output(conn)), [(1, ErrorCode::BadArguments.code()), (1, 0), (-2, 0)]);
        assert!(rig.is_closed(plain) && !rig.is_closed(conn));
    }
}

#[test]
fn a_list_may_be_longer_than_the_output_of_a_client_that_never_reads() {
    let mut rig = Rig::new();
    (0..7000).for_each(|number| rig.commit(&create(&format!("/{number:010000}"), b"")));
    let conn = rig.connect();
    rig.send(conn, &children(1, "/", false));
    let output = read_all(&mut rig, conn);
    assert!(output.len() > 70_000_000 && heads(&output) == [(1, 0)]);
}
