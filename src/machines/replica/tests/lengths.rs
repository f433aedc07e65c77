//! Tests requests whose transactions exceed the members' size limit, which is 1 MiB here.

use ringkeeper_wire::base::{Acl, AuthIds, Id, limits};
use ringkeeper_wire::codec::opcode::OpCode;
use ringkeeper_wire::codec::reply;

use super::members::*;
use super::*;

/// The type code of the leader's last transaction.
fn last_type(members: &Members) -> i32 {
    members.logged().last().expect("something was logged").0
}

fn create_with(path: &str, acl: &[Acl]) -> Bytes {
    encoded(|w| {
        w.string(path);
        w.buffer(None);
        w.acl(acl);
        w.i32(0);
    })
}

/// Asserts that both members still serve, and have the same state.
fn assert_in_sync(members: &mut Members) {
    members.run_until_idle();
    assert_eq!(members.services(), [ringkeeper_state::mail::Service::Everybody; 2]);
    let [follower, leader] = [FOLLOWER, LEADER].map(|at| &members.replicas[at]);
    assert_eq!((follower.tree().digest(), follower.last_proposed()), (leader.tree().digest(), leader.last_proposed()));
}

#[test]
fn what_grows_beyond_the_limit_is_refused_in_its_place() {
    let mut members = Members::serving(|_| {});
    let ids: AuthIds = [Id::new("digest", &format!("{}:x", "u".repeat(300_000)))].into();
    let entry = |perms, scheme: &str, id: &str| Acl { perms, id: Id::new(scheme, id) };
    let identities: Vec<Acl> = [1, 2, 4, 8].iter().map(|perms| entry(*perms, "auth", "")).collect();
    let mut not_utf8 = create_with("/x", &[entry(31, "digest", &format!("a:{}", "b".repeat(400_000)))]).to_vec();
    not_utf8.iter_mut().filter(|byte| **byte == b'b').for_each(|byte| *byte = 0xff);
    for at in [LEADER, FOLLOWER] {
        let client = members.client(at, 1, 10_000);
        for (xid, body) in [(1, create_with("/x", &identities)), (2, not_utf8.clone().into())] {
            members.submit_as(at, client, xid, OpCode::Create, body, ids.clone());
            assert_eq!(members.await_texts(at, client.0), [format!("{xid} MarshallingError")]);
            assert_eq!(last_type(&members), -1);
        }
        // A write that fits is still ordered.
        members.submit_as(at, client, 3, OpCode::Create, create_with(&format!("/{at}"), &identities[..3]), ids.clone());
        assert_eq!(members.await_texts(at, client.0), ["3 ok"]);
    }
    assert_in_sync(&mut members);
    assert!(members.replicas[FOLLOWER].tree().get("/x").is_none());
}

#[test]
fn a_multi_that_is_too_long_leaves_nothing_behind() {
    let mut members = Members::serving(|_| {});
    let client = members.client(LEADER, 1, 10_000);
    let digest = members.replicas[LEADER].tree().digest();
    let names: Vec<String> = (0..4).map(|n| format!("/{n}{}", "x".repeat(300_000))).collect();
    let with_flags = |flags| names.iter().map(|name| (name.as_str(), flags)).collect::<Vec<_>>();
    members.submit(LEADER, client, 1, OpCode::Multi, creates(&with_flags(0)));
    assert_eq!(members.await_texts(LEADER, client.0), ["1 MarshallingError"]);
    assert_eq!((last_type(&members), members.replicas[LEADER].tree().digest()), (-1, digest));
    assert_in_sync(&mut members);
}

/// A session can be closed or expire even if the list of its ephemerals exceeds the limit.
#[test]
fn a_session_ends_however_much_it_owns() {
    let mut members = Members::serving(|_| {});
    let nodes = members.replicas[LEADER].tree().znode_count();
    let own = |members: &mut Members, client: Client| {
        for xid in 1..=4 {
            let name = format!("/{xid}{}", "x".repeat(300_000));
            members.submit(FOLLOWER, client, xid, OpCode::Create, create(&name, 1));
            members.run_until_idle();
        }
        assert_eq!(members.texts(FOLLOWER, client.0).len(), 4);
    };
    let client = members.client(FOLLOWER, 1, 10_000);
    own(&mut members, client);
    members.submit(FOLLOWER, client, 5, OpCode::CloseSession, Bytes::new());
    assert_eq!(members.await_texts(FOLLOWER, client.0), ["5 ok"]);
    assert_eq!((last_type(&members), members.replicas[FOLLOWER].tree().znode_count()), (-11, nodes));
    let client = members.client(FOLLOWER, 2, 1000);
    own(&mut members, client);
    members.gone(FOLLOWER, client);
    members.run(3000);
    assert_eq!((last_type(&members), members.replicas[FOLLOWER].tree().znode_count()), (-11, nodes));
    assert_in_sync(&mut members);
}

/// If the follower forwarded such long identities, the leader would close the follower's link.
#[test]
fn identities_that_no_leader_takes_cost_their_client_its_connection() {
    let mut members = Members::serving(|_| {});
    let client = members.client(FOLLOWER, 1, 10_000);
    let ids: AuthIds = [Id::new("digest", &"x".repeat(600_000)), Id::new("digest", &"y".repeat(600_000))].into();
    members.submit_as(FOLLOWER, client, 1, OpCode::Create, create("/x", 0), ids);
    assert_eq!(members.await_texts(FOLLOWER, client.0), ["hangup"]);
    assert_in_sync(&mut members);
}

#[test]
fn a_multi_with_too_many_operations_is_refused_at_every_member() {
    let mut members = Members::serving(|_| {});
    let checks = |count| {
        encoded(|w| {
            for _ in 0..count {
                reply::multi_header(w, OpCode::Check.code(), -1);
                w.string("/");
                w.i32(-1);
            }
            reply::multi_end(w);
        })
    };
    for at in [LEADER, FOLLOWER] {
        let client = members.client(at, 1, 10_000);
        members.submit(at, client, 1, OpCode::Multi, checks(limits::MULTI_OPS_MAX + 1));
        members.submit(at, client, 2, OpCode::Multi, checks(limits::MULTI_OPS_MAX));
        assert_eq!(members.await_texts(at, client.0)[0], "1 MarshallingError");
        assert_eq!(last_type(&members), OpCode::Multi.code());
    }
    assert_in_sync(&mut members);
}

#[test]
fn a_member_with_a_lower_limit_takes_what_the_leader_has_admitted() {
    let mut members = Members::serving(|settings| settings.field_bytes_max = 2000);
    let client = members.client(FOLLOWER, 1, 10_000);
    for (xid, length) in [(1, 100_000), (2, 3_000_000)] {
        members.submit(FOLLOWER, client, xid, OpCode::Create, create(&format!("/{}", "x".repeat(length)), 0));
    }
    assert_in_sync(&mut members);
    assert_eq!(members.texts(FOLLOWER, client.0), ["1 ok", "2 MarshallingError"]);
}
