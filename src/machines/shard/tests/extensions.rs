//! Tests the barriers of linearizable reads, and the cache of sorted names for paginated listings.
//! `tests/ensemble/test_extensions.py` tests the results of each operation.

use ringkeeper_state::mail::{Answer, Changes, Entry, Service, ToReplica};
use ringkeeper_wire::base::{ConnId, ErrorCode, Origin, ShardId, Xid};
use ringkeeper_wire::codec::Reader;
use ringkeeper_wire::codec::extension::{Details, Extension, Page};

use super::rig::*;

fn member() -> Rig {
    let mut rig = Rig::with(|settings| settings.serves_from_start = false);
    rig.serve(Service::Everybody);
    rig
}

fn barriers(rig: &mut Rig) -> Vec<Xid> {
    rig.end_turn();
    let barrier = |mail| match mail {
        ToReplica::Barrier { xid, .. } => Some(xid),
        _ => None,
    };
    rig.mail().into_iter().filter_map(barrier).collect()
}

fn confirm(rig: &mut Rig, xid: Xid) {
    let answer = Some(Answer { to: Origin::barrier(ShardId(0)), kind: ok(xid.0) });
    rig.deliver(vec![Entry { zxid: rig.shard.committed.applied, changes: Changes::new(), answer }]);
}

#[test]
fn a_read_is_served_by_no_barrier_that_was_asked_for_before_it_came() {
    let mut rig = member();
    let (first, second, plain) = (rig.connect(), rig.connect(), rig.connect());
    let start = [auth("linearizable", ""), ping(), get_data(1, "/", false), exists(2, "/", false)].concat();
    [first, second].into_iter().for_each(|conn| rig.shard.on_bytes(conn, &start, rig.now, &mut rig.out));
    assert_eq!(barriers(&mut rig), [Xid(1)], "one for both");
    rig.send(first, &get_data(3, "/", false));
    rig.send(plain, &get_data(1, "/", false));
    assert_eq!([first, plain].map(|conn| heads(&rig.output(conn))), [vec![(-4, 0), (-2, 0)], vec![(1, 0)]]);
    confirm(&mut rig, Xid(1));
    assert_eq!((heads(&rig.output(first)), heads(&rig.output(second)).len()), (vec![(1, 0), (2, 0)], 4));
    assert_eq!(barriers(&mut rig), [Xid(2)]);
    confirm(&mut rig, Xid(1));
    assert!(rig.output(first).is_empty(), "an old answer again");
    confirm(&mut rig, Xid(2));
    assert_eq!(heads(&rig.output(first)), [(3, 0)]);
}

#[test]
fn a_barrier_waits_for_no_earlier_one_and_its_answer_covers_them() {
    let mut rig = member();
    rig.shard.settings.linearizes_reads = true;
    let conns = [1, 2, 3].map(|number| {
        let conn = rig.connect();
        rig.send(conn, &get_data(1, "/", false));
        assert_eq!(barriers(&mut rig), [Xid(number)]);
        conn
    });
    confirm(&mut rig, Xid(2));
    assert_eq!(conns.map(|conn| heads(&rig.output(conn)).len()), [1, 1, 0]);
    confirm(&mut rig, Xid(3));
    assert_eq!(conns.map(|conn| heads(&rig.output(conn)).len()), [0, 0, 1]);
}

#[test]
fn beside_many_readers_a_barrier_waits_for_more_reads_or_for_the_earlier_answers() {
    let mut rig = member();
    rig.shard.settings.linearizes_reads = true;
    let conns = [(); 11].map(|()| rig.connect());
    let read = |rig: &mut Rig, conns: &[_]| {
        conns.iter().for_each(|conn| rig.shard.on_bytes(*conn, &get_data(1, "/", false), rig.now, &mut rig.out));
        barriers(rig)
    };
    assert_eq!(read(&mut rig, &conns[..8]), [Xid(1)]);
    assert_eq!(read(&mut rig, &conns[8..9]), []);
    assert_eq!(read(&mut rig, &conns[9..10]), [Xid(2)]);
    assert_eq!(read(&mut rig, &conns[10..]), []);
    confirm(&mut rig, Xid(2));
    assert_eq!(conns.map(|conn| heads(&rig.output(conn)).len()), [1, 1, 1, 1, 1, 1, 1, 1, 1, 1, 0]);
    assert_eq!(barriers(&mut rig), [Xid(3)]);
    confirm(&mut rig, Xid(3));
    assert_eq!(heads(&rig.output(conns[10])), [(1, 0)]);
}

#[test]
fn a_barrier_that_the_replica_has_dropped_holds_up_no_later_one() {
    let mut rig = member();
    rig.shard.settings.linearizes_reads = true;
    for number in 1..3 {
        let conn = rig.connect();
        rig.send(conn, &get_data(1, "/", false));
        assert_eq!(barriers(&mut rig), [Xid(number)]);
        rig.serve(Service::Nobody);
        rig.serve(Service::Everybody);
    }
}

#[test]
fn an_oversized_multi_read_waits_for_a_barrier() {
    let mut rig = member();
    rig.shard.settings.linearizes_reads = true;
    let conn = rig.connect();
    let read = super::long_reads::repeated("/none", 60_000);
    rig.send(conn, &read[..100]);
    assert_eq!(barriers(&mut rig), [Xid(1)]);
    confirm(&mut rig, Xid(1));
    rig.send(conn, &[&read[100..], &exists(2, "/", false)].concat());
    assert_eq!((heads(&rig.output(conn)), barriers(&mut rig)), (vec![(1, 0)], vec![Xid(2)]));
}

fn ask_for_page(rig: &mut Rig, conn: ConnId, after: &str) {
    let page = Page { path: "/p".into(), after: after.into(), limit: 3, details: Details { stat: true, data: false } };
    let request = raw_request(1, Extension::ChildrenPage.code(), |w| page.encode(w));
    rig.shard.on_bytes(conn, &request, rig.now, &mut rig.out);
}

fn page(rig: &mut Rig, conn: ConnId) -> Result<Vec<String>, i32> {
    rig.end_turn();
    match &frames(&rig.output(conn))[..] {
        [frame] if frame.error != 0 => Err(frame.error),
        [frame] => Ok(Reader::new(&frame.body).strings().unwrap().into_iter().map(String::from).collect()),
        frames => panic!("{} replies", frames.len()),
    }
}

fn with_children(count: usize, memory_bytes: usize) -> (Rig, ConnId) {
    let mut rig = Rig::with(|it| (it.entries_at_once, it.allowance.memory_bytes) = (8, memory_bytes));
    rig.commit(&create("/p", b""));
    (0..count).for_each(|number| rig.commit(&create(&format!("/p/{number:03}"), b"")));
    let conn = rig.connect();
    (rig, conn)
}

#[test]
fn an_index_follows_the_changes_that_come_while_it_is_built_and_goes_when_it_is_idle() {
    let (mut rig, conn) = with_children(100, 1 << 20);
    ask_for_page(&mut rig, conn, "");
    assert!(rig.output(conn).is_empty(), "it takes many turns");
    let changes = [delete("/p/000"), delete("/p/001"), create("/p/001", b""), create("/p/0011", b""), delete("/p/099")];
    let entries = changes.map(|txn| rig.entry(Default::default(), &txn, None));
    rig.deliver(entries.into());
    assert_eq!(page(&mut rig, conn).unwrap(), ["001", "0011", "002"]);
    ask_for_page(&mut rig, conn, "097");
    assert_eq!(page(&mut rig, conn).unwrap(), ["098"]);
    let (parent, names, pieces) = (512 + 2, (99 * 11 + 1) / 4 * 5, 50 * 128);
    assert_eq!(rig.shard.committed.listings.memory(), parent + names + pieces);
    rig.pass_ms(601_000);
    rig.tick();
    rig.end_turn();
    assert_eq!(rig.shard.committed.listings.memory(), 0);
}

#[test]
fn an_index_that_does_not_fit_is_refused_before_or_while_it_is_built() {
    for memory_bytes in [10_000, 40_000, 49_000] {
        let (mut rig, conn) = with_children(500, memory_bytes);
        ask_for_page(&mut rig, conn, "");
        assert_eq!(page(&mut rig, conn), Err(ErrorCode::QuotaExceeded.code()));
        assert_eq!(rig.shard.committed.listings.memory(), 0);
    }
}

#[test]
#[ignore = "long"]
fn indexes_that_find_no_room_do_not_pile_up() {
    let (mut rig, _) = with_children(5000, 490_000);
    let (conns, mut refusals) = (Vec::from_iter((0..10).map(|_| rig.connect())), 0);
    conns.iter().for_each(|conn| ask_for_page(&mut rig, *conn, ""));
    for _ in 0..2000 {
        rig.end_turn();
        for conn in &conns {
            if !rig.output(*conn).is_empty() {
                refusals += 1;
                ask_for_page(&mut rig, *conn, "");
            }
        }
        assert!(rig.shard.committed.listings.memory() <= 490_000 / 2);
    }
    assert!(refusals >= 30, "{refusals}");
}
