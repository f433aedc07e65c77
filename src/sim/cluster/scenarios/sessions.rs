//! Scripted simulations of sessions that move between members, end, or wait for a new epoch.

use ringkeeper_wire::base::Zxid;
use ringkeeper_wire::codec::peer::{Packet, PacketKind};

use super::script::{CLIENT, read, set};
use super::*;
use crate::cluster::member::Stop;
use crate::protocol::Op;

/// A client sends only an auth request. The reply must restart the session's timeout.
/// Without the marked branch, invariant 49 fails (no session expires while its client feels connected).
#[test]
fn a_client_sends_nothing_but_a_login() {
    scenario(&fault_free_plan(), "a login touches the session", Invariant(49), |s| {
        let [_, follower] = s.roles();
        s.connect_with_timeout(follower, 20_000)?;
        s.wait_ms(12_000)?;
        // After this reply, the client considers itself connected for another two thirds of the timeout.
        s.request(Op::Auth { scheme: "ip", credential: b"" })?;
        s.wait_ms(25_000)
    });
}

/// A follower is disconnected from the leader but keeps its client, while `change` starts the next epoch.
fn a_follower_misses_the_announcement(plan: &Plan, change: impl Fn(&mut Script) -> Step) {
    scenario(plan, "an ended link is still a location", Invariant(15), |s| {
        let ([leader, _, follower], epoch) = (s.roles(), s.epoch());
        s.connect_to(follower)?;
        s.wait_ms(200)?;
        s.reset_link(leader, follower)?;
        s.reset_link(follower, leader)?;
        s.pause_ms(follower, 500);
        change(s)?;
        s.until("the next epoch begins", |s| s.epoch() > epoch)?;
        s.write(b"the session has not moved")
    });
}

/// A follower misses a handover. The next leader must still accept its client's write.
/// Without the marked branch, invariant 15 fails (a write's reply is its true outcome).
#[test]
fn a_follower_without_a_link_holds_its_clients_through_a_hand_over() {
    a_follower_misses_the_announcement(&fault_free_plan(), |s| {
        let [_, successor] = s.roles();
        s.hand_over_to(successor)
    });
}

/// A follower misses a zxid rollover, which comes after 20 writes here. The leader must still accept its client's
/// write.
/// Without the marked branch, invariant 15 fails (a write's reply is its true outcome).
#[test]
fn a_follower_without_a_link_holds_its_clients_through_a_planned_epoch() {
    a_follower_misses_the_announcement(&Plan { epoch_txns_max: 20, ..fault_free_plan() }, |s| {
        let [leader] = s.roles();
        s.send_handshake(0, leader, 40_000)?;
        s.wait_ms(50)?;
        s.send_requests(0, vec![set(b"uses the epoch up"); 20]);
        Ok(())
    });
}

/// An operator's `end-session` is delayed until the client has closed the session itself. The leader then logs an
/// error. Tests the checker, which must accept that transaction.
/// Without the marked branch, invariant 20 fails (only valid proposals are logged).
#[test]
fn the_operator_ends_a_session_that_has_just_ended() {
    scenario(&fault_free_plan(), "the operator comes too late", Invariant(20), |s| {
        let [leader, follower] = s.connect_to_leader()?;
        s.wait_ms(100)?;
        s.block_one_way(follower, leader);
        s.end_session_of(CLIENT, follower)?;
        s.send_request(Op::CloseSession);
        s.wait_ms(100)?;
        s.heal();
        s.must_converge()?;
        s.until_mark("the operator comes too late")
    });
}

/// Opens a session with a timeout of 0.8 s, and partitions the leader. The client then reconnects to the other side
/// with a timeout of 4 s. Returns the old leader.
fn renew_behind_the_leaders_back(s: &mut Script) -> Step<usize> {
    let ([leader, first, second], epoch) = (s.roles(), s.epoch());
    s.connect_with_timeout(leader, 800)?;
    s.request(Op::Ping)?;
    s.block_one_way(first, leader);
    s.block_one_way(second, leader);
    s.reset_link(first, leader)?;
    s.reset_link(second, leader)?;
    s.isolate(leader);
    s.until("the others have a leader", |s| s.epoch() > epoch && s.serves(first))?;
    s.wait_ms(50)?;
    s.connect_with_timeout(first, 4_000)?;
    Ok(leader)
}

/// A partitioned leader expires a session after 0.8 s, although the new leader has granted 4 s. Tests the checker,
/// which must accept that, because the old leader cannot know the new timeout.
/// Without the marked branch, invariant 19 fails (sessions expire neither early nor late).
#[test]
fn the_next_leader_grants_a_longer_timeout_than_one_that_is_cut_off_knows() {
    let plan = Plan { tick_ms: 200, sync_limit: 20, ..fault_free_plan() };
    scenario(&plan, "a leader knows only the shorter timeout", Invariant(19), |s| {
        renew_behind_the_leaders_back(s)?;
        s.wait_ms(3_000)
    });
    scenario(&plan, "a handshake without a grant sets no timeout", Invariant(19), |s| {
        let former = renew_behind_the_leaders_back(s)?;
        // Ask the old leader for 4 s too, but with a wrong password. That must not count as a new timeout.
        s.clients[CLIENT].password[0] ^= 1;
        s.start_handshake(former, 4_000)?;
        s.wait_ms(3_000)
    });
}

/// A client gives up a handshake at a paused member, and connects elsewhere. The member wakes up and grants the old
/// handshake, which takes the session. Tests the checker, which must accept that the newest connection is then closed.
/// Without the marked branch, invariant 57 fails (a follower's connections survive an election).
#[test]
fn a_handshake_is_granted_after_two_later_ones() {
    scenario(&fault_free_plan(), "an abandoned handshake is granted", Invariant(57), |s| {
        let [_, attached, slow] = s.roles();
        s.connect_to(attached)?;
        s.wait_ms(50)?;
        s.pause_ms(slow, 300);
        s.start_handshake(slow, 40_000)?;
        s.wait_ms(50)?;
        s.connect_to(attached)?;
        s.connect_to(attached)?;
        s.wait_ms(100)?;
        // The client's current member learns of the late handshake only during the election.
        s.pause_ms(attached, 250);
        s.until_mark("an abandoned handshake is granted")?;
        s.lose_leader_now(Stop::Kill)
    });
}

/// The client gives up on a write that waits for the disks, and asks the member `next` whether it has happened.
fn look_for_a_slow_write(s: &mut Script, attached: usize, next: usize) -> Step {
    let members: [usize; 3] = s.roles();
    s.connect_to(members[attached])?;
    s.slow_down_all_disks_ms(1_000);
    s.send_request(set(b"unanswered"));
    s.wait_ms(50)?;
    s.connect_to(members[next])?;
    s.request(read())?;
    s.wait_ms(3_000)
}

/// A read after a reconnection must show the session's earlier, unanswered write. The pairs are indexes into `roles`.
/// Without the marked branch, invariant 6 fails (a session's requests take effect in order).
#[test]
fn a_client_reconnects_while_its_write_waits_for_the_disks() {
    for (attached, next) in [(2, 0), (2, 1), (2, 2), (0, 0), (0, 1)] {
        scenario(&fault_free_plan(), "reads wait for the move", Invariant(6), |s| {
            look_for_a_slow_write(s, attached, next)
        });
    }
}

/// Like the previous test, for a local session, which can reconnect only to the same member.
/// Without the marked branch, invariant 6 fails (a session's requests take effect in order).
#[test]
fn a_local_session_reconnects_while_its_write_waits_for_the_disks() {
    let plan = Plan { local_sessions: true, ..fault_free_plan() };
    for attached in 0..2 {
        scenario(&plan, "a local session waits for its writes", Invariant(6), |s| {
            look_for_a_slow_write(s, attached, attached)
        });
    }
}

/// A handshake is pending when a restore begins. Its reply must not expose the uncommitted restore.
/// Without the marked branch, invariant 33 fails (acknowledged data is on disk).
#[test]
fn a_restore_begins_while_a_local_session_reconnects() {
    let plan = Plan { local_sessions: true, ..fault_free_plan() };
    scenario(&plan, "no grant leaves during a restore", Invariant(33), |s| {
        let [leader] = s.connect_to_leader()?;
        s.write(b"in the backup")?;
        s.snapshot(leader)?;
        let backup = s.take_backup(leader).ok_or("the leader's state is not committed")?;
        s.isolate(leader);
        s.send_request(set(b"unanswered"));
        s.wait_ms(10)?;
        s.start_handshake(leader, 40_000)?;
        s.wait_ms(10)?;
        s.send_backup(leader, backup)?;
        s.slow_down_disk_ms(leader, 60);
        s.until_tick(leader)?;
        s.wait_ms(5)?;
        s.heal_at_once();
        s.wait_ms(1_000)
    });
}

/// A client writes under a new leader, misses the reply, and returns to the deposed leader. It must not read a state
/// without that write.
/// Without the marked branch, invariant 6 fails (a session's requests take effect in order).
#[test]
fn a_client_returns_to_a_leader_that_does_not_know_of_its_successor() {
    scenario(&fault_free_plan(), "a leader logs every reconnection", Invariant(6), |s| {
        let ([leader, follower], epoch) = (s.roles(), s.epoch());
        s.connect_to(leader)?;
        s.wait_ms(200)?;
        s.isolate(leader);
        s.until("the others have a leader", |s| s.epoch() > epoch && s.serves(follower))?;
        s.wait_ms(50)?;
        s.connect_to(follower)?;
        s.clients[CLIENT].reads_nothing = true;
        s.send_request(set(b"its reply is lost"));
        s.wait_ms(20)?;
        s.start_handshake(leader, 40_000)?;
        s.send_request(read());
        s.wait_ms(1_000)
    });
}

/// A client leaves 3 MB of replies unread, but keeps pinging. Its session must live, and all replies must arrive later.
/// Without the marked branch, invariant 19 fails (sessions expire neither early nor late).
#[test]
fn a_client_pings_and_leaves_its_replies_unread() {
    scenario(
        &Plan { segment_bytes: 1 << 20, ..fault_free_plan() },
        "input is read while replies wait",
        Invariant(19),
        |s| {
            let [_, follower] = s.roles();
            s.connect_with_timeout(follower, 4_000)?;
            s.write(&[7; 100_000])?;
            let session = s.clients[CLIENT].session;
            s.clients[CLIENT].reads_nothing = true;
            s.send_requests(CLIENT, vec![read(); 30]);
            for _ in 0..10 {
                s.wait_ms(1_000)?;
                s.send_request(Op::Ping);
            }
            s.until_or_violate(&[19], "the session lives", |s| s.has_session(session))?;
            // A whole window at a time: otherwise the simulated network splits these megabytes into ever smaller
            // pieces.
            s.within_ms_or_violate(3_000, 19, |s| {
                while let Some(link) = s.clients[CLIENT].link.filter(|_| !s.clients[CLIENT].pending.is_empty()) {
                    s.clients[CLIENT].reads_nothing = false;
                    s.at_client(link, &[])?;
                    s.clients[CLIENT].reads_nothing = true;
                    s.wait_ms(5)?;
                }
                s.clients[CLIENT].reads_nothing = false;
                s.request(Op::Ping)
            })
        },
    );
}

/// The client sends `late` through a member with high latency, and moves to another member before the leader gets it.
/// Traffic from the new member to the leader is then blocked. The client's next request will reuse the xid of `late`.
/// Returns the leader and the new member.
fn move_and_reuse_xid(s: &mut Script, late: Op) -> Step<[usize; 2]> {
    let [leader, new_member, old_member] = s.roles();
    s.connect_to(old_member)?;
    s.wait_ms(500)?;
    s.set_link_speed(old_member, 100, None);
    let xid = s.clients[CLIENT].next_xid;
    s.send_request(late);
    s.wait_ms(5)?;
    s.connect_to(new_member)?;
    s.block_one_way(new_member, leader);
    s.clients[CLIENT].next_xid = xid;
    Ok([leader, new_member])
}

/// The leader refuses a write from the client's old connection. The new connection has sent two writes, and the first
/// has the same xid. So its member takes the refusal for the answer to that first write.
///
/// The leader then dies without having received either write. The member must not resubmit the second write, which
/// would commit without the first.
/// Without the marked branch, invariant 6 fails (a session's requests take effect in order).
#[test]
fn the_refusal_of_an_old_connections_write_has_the_xid_of_a_new_write() {
    const MARK: &str = "no write is resubmitted behind a refusal";
    scenario(&fault_free_plan(), MARK, Invariant(6), |s| {
        let [leader, new_member] = move_and_reuse_xid(s, set(b"refused"))?;
        s.send_request(set(b"lost with the leader"));
        s.send_request(set(b"must not follow it"));
        s.until_mark(MARK)?;
        s.stop(leader);
        s.wait_ms(3_000)?;
        s.await_all_serving()?;
        s.until_or_violate(&[6], "no write has taken effect", |s| {
            let tree = s.members[new_member].server.as_ref().unwrap().machine.tree();
            tree.get("/").unwrap().stat().version == 0
        })
    });
}

/// A closeSession from the old connection has the xid of a new, failing delete. The delete must not be reported as
/// successful.
/// Without the marked branch, invariant 1 fails (each acknowledged write takes effect exactly once).
#[test]
fn an_old_connections_close_has_the_xid_of_a_new_write() {
    scenario(&fault_free_plan(), "any connection may close its session", Invariant(1), |s| {
        move_and_reuse_xid(s, Op::CloseSession)?;
        // The ledger keeps one request for each xid, and only the close reaches the leader.
        let sent = s.ground_truth.commits.sent.clone();
        s.send_request(Op::Delete { path: "/absent".into(), version: -1 });
        s.ground_truth.commits.sent = sent;
        s.wait_ms(500)
    });
}

/// A session sends `op` on its old and on its new connection. In between, another client sends a sync. The leader dies
/// when the branch `mark` is reached.
fn reuse_xid_behind_a_sync(s: &mut Script, op: Op, mark: &str) -> Step {
    let [_, new_member] = s.roles();
    s.send_handshake(0, new_member, 40_000)?;
    let [leader, _] = move_and_reuse_xid(s, op.clone())?;
    let bystander = s.clients[0].link;
    s.send_requests(0, vec![set(b"before the sync"), Op::Sync { path: "/".into() }]);
    s.wait_ms(5)?;
    s.send_request(op);
    s.until_mark(mark)?;
    s.stop(leader);
    s.wait_ms(3_000)?;
    s.until_or_violate(&[62], "the bystander has its answers", |s| {
        s.clients[0].link == bystander && s.clients[0].pending.is_empty()
    })
}

/// An old connection's write is refused while the new connection reuses its xid. Another client's `sync` must survive
/// that and the election.
/// Without the marked branch, invariant 62 fails (a short fault closes no connection).
#[test]
fn such_a_refusal_comes_while_another_client_waits_for_a_sync() {
    scenario(&fault_free_plan(), "a refused session's write answers no sync", Invariant(62), |s| {
        reuse_xid_behind_a_sync(s, set(b"refused or lost"), "no write is resubmitted behind a refusal")
    });
}

/// Like the previous test, with a closeSession from both connections.
/// Without the marked branch, invariant 62 fails (a short fault closes no connection).
#[test]
fn such_a_close_comes_while_another_client_waits_for_a_sync() {
    const MARK: &str = "a close answers no sync of another client";
    scenario(&fault_free_plan(), MARK, Invariant(62), |s| reuse_xid_behind_a_sync(s, Op::CloseSession, MARK));
}

/// The client's handshake waits in the queue of a leader that has paused, until the handshake's member dies.
fn lose_a_queued_handshake(s: &mut Script) -> Step {
    let [leader, follower, other] = s.roles();
    s.pause_ms(other, 900);
    s.pause_ms(leader, 500);
    s.start_handshake(follower, 10_000)?;
    s.wait_ms(10)?;
    s.stop(follower);
    s.wait_ms(15_000)
}

/// A handshake reaches a paused leader, and its follower then dies. It must still restart the session's timeout.
/// Without the marked branch, invariant 19 fails (sessions expire neither early nor late).
#[test]
fn a_handshake_waits_at_a_paused_leader_and_its_learner_dies() {
    scenario(&fault_free_plan(), "a queued request is a touch", Invariant(19), |s| {
        let [leader] = s.roles();
        s.outwait_absent_members()?;
        s.connect_with_timeout(leader, 10_000)?;
        s.abandon_connection();
        s.wait_ms(5_000)?;
        lose_a_queued_handshake(s)
    });
}

/// Like the previous test, but the session's last request was under an earlier leader.
/// Without the marked branch, invariant 19 fails (sessions expire neither early nor late).
#[test]
fn the_session_of_such_a_handshake_has_been_silent_since_the_last_epoch() {
    scenario(&fault_free_plan(), "a queued handshake is recorded", Invariant(19), |s| {
        let [first, successor] = s.roles();
        s.wait_ms(3_000)?;
        s.connect_with_timeout(successor, 10_000)?;
        s.request(Op::Ping)?;
        s.abandon_connection();
        s.wait_ms(9_000)?;
        s.make_leader(successor)?;
        // The leader must assume that the stopped member has served the client, so the session outlives its timeout.
        s.restart(first)?;
        s.wait_ms(8_500)?;
        lose_a_queued_handshake(s)
    });
}

/// After a handover, the new leader reads a learner's forwarded write and a malformed packet together. The packet makes
/// it close the link before it handles the write. It can then no longer tell that the write came from the session's
/// location. It must drop the write, which the learner will send again, instead of refusing it with SessionMoved.
/// Without the marked branch, invariant 15 fails (a write's reply is its true outcome).
#[test]
fn one_read_brings_a_request_and_a_packet_that_ends_the_link() {
    let plan = observer_plan();
    for role in [2, 3] {
        scenario(&plan, "a request of a dropped learner is lost", Invariant(15), |s| {
            let (successor, attached) = (s.roles::<2>()[1], s.roles::<4>()[role]);
            s.connect_to(attached)?;
            s.make_leader(successor)?;
            s.block_one_way(attached, successor);
            s.send_request(set(b"before the bad packet"));
            s.wait_ms(20)?;
            s.append_to_held(attached, &Packet::bare(PacketKind::Request, Zxid(-1)).to_bytes());
            s.heal_at_once();
            s.wait_ms(2_000)
        });
    }
}

/// Tests the simulator's settings. A client opens 100 sessions and abandons them, so they all expire together. The
/// simulator shrinks the server's steps of work, but a server that ends only one session per tick would need 5 s.
/// Without the marked branch, invariant 19 fails (sessions expire neither early nor late).
#[test]
fn many_sessions_of_a_standalone_server_expire_together() {
    let plan = Plan { votes: vec![true], tick_ms: 100, ..fault_free_plan() };
    scenario(&plan, "expiry keeps up with the clients", Invariant(19), |s| {
        for _ in 0..100 {
            s.connect_with_timeout(0, 700)?;
            s.disconnect_client(CLIENT);
            s.clients[CLIENT].forget_session();
        }
        assert_eq!(s.session_count(), 100);
        s.wait_ms(6_000)?;
        assert_eq!(s.session_count(), 0);
        Ok(())
    });
}
