//! Tests the tree's memory limit in an ensemble: which writes are refused, and that only the leader's limit applies.

use ringkeeper_wire::base::ErrorCode;
use ringkeeper_wire::codec::opcode::OpCode;
use ringkeeper_wire::codec::reply::{multi_end, multi_header};

use super::members::*;
use super::*;

const FULL: ErrorCode = ErrorCode::BadArguments;

fn weight(members: &Members, at: usize) -> u64 {
    members.replicas[at].tree().weight(1 + u64::from(members.replicas[at].core.settings().shard_count))
}

fn limit(members: &mut Members, at: usize, bytes: u64) {
    members.replicas[at].core.settings_mut().tree_limit = TreeLimit { bytes, error: FULL };
    members.replicas[at].take_live_settings();
}

fn set_data(path: &str, data: &[u8]) -> (OpCode, Bytes) {
    (OpCode::SetData, set_data_body(path, data))
}

fn delete(path: &str) -> (OpCode, Bytes) {
    let body = encoded(|w| {
        w.string(path);
        w.i32(-1);
    });
    (OpCode::Delete, body)
}

fn new(path: &str) -> (OpCode, Bytes) {
    (OpCode::Create, create(path, 0))
}

fn multi(ops: &[(OpCode, Bytes)]) -> (OpCode, Bytes) {
    let body = encoded(|w| {
        for (op, body) in ops {
            multi_header(w, op.code(), 0);
            w.0.extend_from_slice(body);
        }
        multi_end(w);
    });
    (OpCode::Multi, body)
}

/// The answer that a client of the follower gets.
fn ask(members: &mut Members, client: Client, (op, body): (OpCode, Bytes)) -> String {
    members.submit(FOLLOWER, client, 1, op, body);
    members.run_until_idle();
    assert_eq!(members.replicas[FOLLOWER].tree().digest(), members.replicas[LEADER].tree().digest());
    members.texts(FOLLOWER, client.0).remove(0)
}

#[test]
fn the_leaders_limit_counts_to_the_byte_and_a_followers_does_not() {
    let mut members = Members::serving(|_| {});
    let client = members.client(FOLLOWER, 1, 10_000);
    limit(&mut members, FOLLOWER, 1);
    assert_eq!(ask(&mut members, client, new("/a")), "1 ok");
    let bytes = weight(&members, LEADER) + 2;
    limit(&mut members, LEADER, bytes);
    assert_eq!(ask(&mut members, client, new("/b")), "1 BadArguments");
    assert_eq!(ask(&mut members, client, set_data("/a", b"1234")), "1 BadArguments");
    assert_eq!(ask(&mut members, client, set_data("/a", b"123")), "1 ok");
    assert_eq!([weight(&members, LEADER), weight(&members, FOLLOWER)], [bytes, bytes]);
    assert_eq!(ask(&mut members, client, new("/a")), "1 NodeExists", "other errors come first");
}

#[test]
fn above_the_limit_a_multi_counts_as_a_whole_and_sessions_go_on() {
    let mut members = Members::serving(|_| {});
    let client = members.client(FOLLOWER, 1, 10_000);
    ask(&mut members, client, multi(&[new("/a"), new("/b"), new("/c")]));
    limit(&mut members, LEADER, 1);
    let client = members.client(FOLLOWER, 2, 10_000);
    let before = weight(&members, LEADER);
    let grows = multi(&[delete("/a"), new("/d"), new("/b/e"), set_data("/c", b"")]);
    assert_eq!(ask(&mut members, client, grows), failed_multi(1, 2, FULL, 4));
    let is_wrong = multi(&[new("/d"), delete("/none")]);
    assert_eq!(ask(&mut members, client, is_wrong), failed_multi(1, 1, ErrorCode::NoNode, 2));
    assert_eq!(weight(&members, LEADER), before);
    ask(&mut members, client, multi(&[new("/d"), delete("/a"), delete("/b")]));
    assert!(members.replicas[FOLLOWER].tree().get("/d").is_some() && weight(&members, LEADER) < before);
    assert_eq!(ask(&mut members, client, set_data("/c", b"y")), "1 ok");
    assert_eq!(ask(&mut members, client, delete("/c")), "1 ok");
}
