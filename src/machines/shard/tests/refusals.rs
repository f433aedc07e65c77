//! Tests the replies to refused multis, and to requests above `jute.maxbuffer`.

use ringkeeper_state::mail::metrics::Counter;
use ringkeeper_state::mail::{AnswerKind, Body, Service, ToReplica};
use ringkeeper_wire::base::{ConnId, ErrorCode, Xid};
use ringkeeper_wire::codec::opcode::OpCode;
use ringkeeper_wire::codec::reply;

use super::rig::*;

fn three_deletes() -> Vec<u8> {
    request(1, OpCode::Multi, |w| {
        for path in ["/a", "/b", "/c"] {
            reply::multi_header(w, OpCode::Delete.code(), -1);
            w.string(path);
            w.i32(-1);
        }
        reply::multi_end(w);
    })
}

/// The error in the header of the only reply, and the errors of its results.
fn errors(rig: &mut Rig, conn: ConnId) -> (i32, Vec<i32>) {
    let output = rig.output(conn);
    let results = output[reply::HEAD_BYTES..].chunks_exact(13);
    (heads(&output)[0].1, results.map(|it| i32::from_be_bytes(it[9..].try_into().unwrap())).collect())
}

fn refuse_on_the_replica(rig: &mut Rig, conn: ConnId) {
    let Some(ToReplica::Submit(submit)) = rig.mail().pop() else { panic!("the multi was not submitted") };
    let error = Some(ErrorCode::MarshallingError);
    rig.answer(conn, AnswerKind::Reply { xid: Xid(1), error, body: Body::Refused(submit.body) });
}

#[test]
fn a_refused_multi_has_a_result_for_each_operation() {
    let (mut rig, conn) = Rig::connected();
    rig.send(conn, &three_deletes());
    refuse_on_the_replica(&mut rig, conn);
    assert_eq!(errors(&mut rig, conn), (-5, vec![-5, -2, -2]));
    rig.shard.refuse_writes(true);
    rig.send(conn, &three_deletes());
    assert_eq!(errors(&mut rig, conn), (-127, vec![-127, -2, -2]));
    rig.shard.gate.service = Service::ReadOnly;
    rig.send(conn, &three_deletes());
    assert_eq!(errors(&mut rig, conn), (-119, vec![-119, -2, -2]));
    rig.shard.settings.enforced_schemes = vec!["sasl".into()];
    rig.send(conn, &three_deletes());
    assert_eq!(errors(&mut rig, conn), (-124, vec![-124, -2, -2]));
}

#[test]
fn clickhouse_gets_no_results_after_an_error_in_the_header() {
    let (mut rig, conn) = Rig::connected();
    rig.exchange(conn, &get_data(1, "/keeper/feature_flags", false));
    rig.send(conn, &three_deletes());
    refuse_on_the_replica(&mut rig, conn);
    assert_eq!(errors(&mut rig, conn), (0, vec![-5, -2, -2]));
}

#[test]
fn a_client_that_has_only_browsed_keepers_flags_gets_results() {
    let (mut rig, conn) = Rig::connected();
    rig.exchange(conn, &[get_data(1, "/", false), get_data(2, "/keeper/feature_flags", false)].concat());
    rig.send(conn, &three_deletes());
    refuse_on_the_replica(&mut rig, conn);
    assert_eq!(errors(&mut rig, conn), (-5, vec![-5, -2, -2]));
}

fn long_set_data() -> Vec<u8> {
    set_data_request(1, "/long", 2_000)
}

fn with_limit(refuses: bool) -> (Rig, ConnId) {
    Rig::connected_with(|it| (it.frame_bytes_max, it.refuses_oversized_writes) = (1_000, refuses))
}

/// The lengths and paths that `status` would show. Each request must also have been counted.
fn named(rig: &Rig) -> Vec<(usize, Option<String>)> {
    let recent = rig.shard.oversized_within(1_000, rig.now);
    assert_eq!(rig.shard.counters.metrics.counter(Counter::LargeRequestsRejected), recent.len() as u64);
    recent.into_iter().map(|it| (it.bytes, it.path)).collect()
}

#[test]
fn an_oversized_write_is_named_however_it_is_split() {
    for (refuses, piece_bytes) in [(false, 1), (false, 4_000), (true, 1), (true, 4_000)] {
        let (mut rig, conn) = with_limit(refuses);
        [long_set_data(), ping()].concat().chunks(piece_bytes).for_each(|piece| rig.send(conn, piece));
        assert_eq!(named(&rig), [(2_025, Some("/long".into()))]);
        assert_eq!(rig.is_closed(conn), !refuses);
        assert_eq!(heads(&rig.output(conn)), if refuses { vec![(1, -8), (-2, 0)] } else { vec![] });
    }
}

#[test]
fn a_client_that_sends_only_the_length_is_closed_soon() {
    let (mut rig, conn) = with_limit(false);
    rig.send(conn, &long_set_data()[..4]);
    rig.pass_ms(250);
    rig.tick();
    assert!(rig.is_closed(conn));
    assert_eq!(named(&rig), [(2_025, None)]);
}

#[test]
fn an_oversized_request_is_named_if_its_client_leaves_at_once() {
    let (mut rig, conn) = with_limit(false);
    rig.send(conn, &long_set_data()[..100]);
    rig.shard.on_hangup(conn, &mut Default::default());
    assert_eq!(named(&rig), [(2_025, None)]);
}

#[test]
fn other_oversized_requests_close_the_connection_despite_the_setting() {
    let multi = request(1, OpCode::Multi, |w| {
        reply::multi_header(w, OpCode::SetData.code(), -1);
        w.0.extend_from_slice(&long_set_data()[12..]);
        reply::multi_end(w);
    });
    for (request, path) in [(multi, Some("/long".into())), (auth("digest", &"secret".repeat(200)), None)] {
        let (mut rig, conn) = with_limit(true);
        rig.send(conn, &request);
        assert!(rig.is_closed(conn));
        assert_eq!(named(&rig), [(request.len() - 4, path)]);
    }
}
