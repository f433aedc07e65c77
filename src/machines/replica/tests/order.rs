//! The order of the packets between members, in whatever pieces they are read.

use ringkeeper_wire::codec::opcode::OpCode;
use ringkeeper_wire::codec::peer::PacketKind;

use super::members::*;
use super::*;

/// An acknowledgement that completes a quorum and a sync beside it, read at once: the commit goes first. A client here
/// would get its answers in the wrong order, and Apache's learner, which pairs commits with its queue by
/// position, would never answer anybody again.
#[test]
fn a_sync_is_answered_behind_the_commit_that_came_with_it() {
    let mut members = Members::serving(|_| {});
    let client = members.client(FOLLOWER, 1, 10_000);
    for is_behind in [true, false] {
        let (first, second) = if is_behind { (1, 2) } else { (3, 4) };
        let sync = |members: &mut Members| {
            members.submit(FOLLOWER, client, second, OpCode::Sync, encoded(|w| w.string("/")));
        };
        members.submit(FOLLOWER, client, first, OpCode::Create, create(&format!("/{first}"), 0));
        members.hold(FOLLOWER);
        if !is_behind {
            sync(&mut members);
        }
        members.run_until_idle();
        if is_behind {
            sync(&mut members);
        }
        members.release(FOLLOWER);
        let told = members.texts(FOLLOWER, client.0);
        assert!(told.len() == 2 && told[0] == format!("{first} ok"), "{told:?}");
    }
}

/// A commit that is read together with the UPTODATE behind it came before it.
#[test]
fn a_commit_in_front_of_uptodate_belongs_to_the_synchronization() {
    // The leader needs nobody's word to commit.
    let mut members = Members::serving(|settings| {
        settings.observer = settings.me == ServerId(1);
        settings.view = View::parse("server.1=a:1:2:observer\nserver.2=b:1:2:participant\nversion=0").unwrap().into();
    });
    let client = members.client(LEADER, 1, 60_000);
    members.part();
    let write = |members: &mut Members, xid: i32| {
        members.submit(LEADER, client, xid, OpCode::Create, create(&format!("/{xid}"), 0));
        members.run_until_idle();
    };
    write(&mut members, 1);
    members.join();
    members.run_until(|members| members.packets().iter().any(|packet| packet.kind == PacketKind::AckEpoch));
    members.hold(FOLLOWER); // Its ACK of NEWLEADER.
    members.run_until_idle();
    members.hold(LEADER);
    write(&mut members, 2);
    members.release(FOLLOWER);
    members.served(FOLLOWER);
    members.release(LEADER);
    assert_eq!(members.served(FOLLOWER), [], "it returns to its epoch with its clients");
    write(&mut members, 3);
    let follower = &members.replicas[FOLLOWER];
    assert_eq!(follower.last_committed(), members.replicas[LEADER].last_committed());
    assert!(follower.tree().get("/3").is_some());
}
