//! Tests local sessions on the leader and on a follower, and their upgrade to global sessions.

use ringkeeper_state::mail::SurveyKind;
use ringkeeper_wire::base::{ErrorCode, SessionId};
use ringkeeper_wire::codec::opcode::OpCode;

use super::members::*;
use super::*;
use crate::replica::core::Admitted;

const CREATE_SESSION: i32 = -10;
const CREATE: i32 = 1;

fn locals(settings: &mut EnsembleSettings) {
    settings.local_sessions = true;
    settings.local_sessions_upgrading = true;
}

fn locals_that_stay(settings: &mut EnsembleSettings) {
    settings.local_sessions = true;
}

/// The global sessions, on which both members must agree.
fn global(members: &Members) -> Vec<SessionId> {
    let of = |at: usize| members.replicas[at].live_sessions().into_iter().map(|(session, _)| session).collect();
    let [follower, leader]: [Vec<SessionId>; 2] = [of(FOLLOWER), of(LEADER)];
    assert_eq!(follower, leader);
    leader
}

fn ephemerals(members: &Members, at: usize, session: SessionId) -> Vec<String> {
    members.replicas[at].tree().ephemerals_of(session).map(str::to_owned).collect()
}

#[test]
fn a_local_session_begins_works_and_ends_without_a_trace_in_the_log() {
    for at in [FOLLOWER, LEADER] {
        let mut members = Members::serving(locals);
        let before = members.replicas[LEADER].last_proposed();
        let client = members.client(at, 1, 1000);
        assert_eq!(members.replicas[LEADER].last_proposed(), before, "no zxid is taken");
        assert_eq!(client.1.server(), at as u8 + 1);
        members.submit(at, client, 1, OpCode::Create, create("/a", 0));
        members.submit(at, client, 2, OpCode::CreateContainer, create("/c", 4));
        members.submit(at, client, 3, OpCode::Sync, encoded(|w| w.string("/a")));
        let replies = members.await_texts(at, client.0);
        assert_eq!((&replies[..2], replies.len()), (&["1 ok".to_owned(), "2 ok".to_owned()][..], 3));
        members.run(2000);
        members.submit(at, client, 4, OpCode::CloseSession, Bytes::new());
        assert_eq!(members.await_texts(at, client.0), ["4 ok"]);
        assert_eq!(global(&members), []);
        // Writes carry the session, but nothing opens or closes it.
        assert_eq!(members.logged(), [(CREATE, client.1), (19, client.1)]);
        members.submit(at, client, 5, OpCode::Create, create("/b", 0));
        assert_eq!(members.texts(at, client.0), ["hangup"], "and it is over");
        let reports_sessions = |packet: ringkeeper_wire::codec::peer::Packet| {
            packet.kind == ringkeeper_wire::codec::peer::PacketKind::Ping
                && packet.data.is_some_and(|data| !data.is_empty())
        };
        assert!(!members.packets().into_iter().any(reports_sessions), "the leader hears of it in no ping");
    }
}

#[test]
fn without_the_setting_and_on_a_standalone_server_every_session_is_global() {
    let mut members = Members::serving(|_| {});
    let (_, session) = members.client(FOLLOWER, 1, 1000);
    assert_eq!(global(&members), [session]);
    let mut standalone = replica();
    connect(&mut standalone, 0, SessionId::NONE, 200, at(100));
    only_session(&standalone);
}

#[test]
fn silence_ends_a_local_session_and_closes_its_connection() {
    for at in [FOLLOWER, LEADER] {
        let mut members = Members::serving(locals);
        let client = members.client(at, 1, 300);
        members.run(1000);
        assert_eq!(members.texts(at, client.0), [] as [&str; 0]);
        members.alive[at].clear();
        members.run(200);
        assert!(members.replicas[at].member().clients.local().is_local(client.1), "not before its time");
        members.run(400);
        assert_eq!(members.texts(at, client.0), ["hangup"]);
        assert!(members.replicas[at].member().clients.local().is_empty());
        let again = members.connect(at, 2, client.1, 300);
        assert_eq!(members.await_texts(at, again), ["refused"]);
    }
}

#[test]
fn a_local_session_is_renewed_where_it_lives_and_nowhere_else() {
    for at in [FOLLOWER, LEADER] {
        let mut members = Members::serving(locals);
        let client = members.client(at, 1, 1000);
        let elsewhere = members.connect(1 - at, 1, client.1, 1000);
        assert_eq!(members.await_texts(1 - at, elsewhere), ["refused"], "its end there is no end here");
        let again = members.connect(at, 2, client.1, 2000);
        assert_eq!(members.await_texts(at, again), ["granted"]);
        assert_eq!(members.texts(at, client.0), ["hangup"], "the client is on the new connection now");
        members.submit(at, client, 1, OpCode::Create, create("/old", 0));
        assert_eq!(members.texts(at, client.0), ["hangup"]);
        members.submit(at, (again, client.1), 1, OpCode::Create, create("/new", 0));
        assert_eq!(members.await_texts(at, again), ["1 ok"]);
        // The session survives the loss of its connection.
        members.gone(at, (again, client.1));
        let third = members.connect(at, 3, client.1, 2000);
        assert_eq!(members.await_texts(at, third), ["granted"]);
    }
}

#[test]
fn an_ephemeral_makes_its_session_global_right_before_it() {
    let bodies = [
        (OpCode::Create, create("/e", 1), CREATE),
        (OpCode::Create, create("/e", 3), CREATE),
        (OpCode::Create2, create("/e", 1), 15),
        (OpCode::Multi, creates(&[("/p", 0), ("/e", 1)]), 14),
    ];
    for (op, body, logged) in bodies {
        for at in [FOLLOWER, LEADER] {
            let mut members = Members::serving(locals);
            let client = members.client(at, 1, 1000);
            members.submit(at, client, 1, OpCode::Create, create("/before", 0));
            members.submit(at, client, 2, op, body.clone());
            members.submit(at, client, 3, OpCode::Create, create("/after", 0));
            members.submit(at, client, 4, OpCode::Create, create("/e2", 1));
            let replies = members.await_texts(at, client.0);
            assert_eq!(replies.len(), 4, "{replies:?}");
            assert!(
                replies.iter().enumerate().all(|(at, text)| text.starts_with(&format!("{} ", at + 1))),
                "{replies:?}"
            );
            assert_eq!((&*replies[0], &*replies[2], &*replies[3]), ("1 ok", "3 ok", "4 ok"));
            let session = client.1;
            let expected = [CREATE, CREATE_SESSION, logged, CREATE, CREATE].map(|kind| (kind, session));
            assert_eq!(members.logged(), expected, "one createSession, right before what needs it");
            members.run(100); // The follower learns of the last commit with what comes next.
            assert_eq!(global(&members), [session]);
            assert_eq!(ephemerals(&members, at, session).len(), 2);
            assert!(members.replicas[at].member().clients.local().is_empty(), "at one place only");
        }
    }
}

#[test]
fn an_upgraded_session_lives_as_long_as_its_client_moves_and_ends_with_its_ephemerals() {
    for at in [FOLLOWER, LEADER] {
        let mut members = Members::serving(locals);
        let client = members.client(at, 1, 300);
        members.submit(at, client, 1, OpCode::Create, create("/e", 1));
        members.run(2000);
        assert_eq!(global(&members), [client.1], "its signs of life reach the leader");
        let moved = members.connect(1 - at, 1, client.1, 300);
        assert_eq!(members.await_texts(1 - at, moved), ["granted"]);
        members.alive[at].clear();
        members.alive[1 - at].insert(client.1);
        members.run(2000);
        assert_eq!(ephemerals(&members, at, client.1), ["/e"]);
        members.submit(1 - at, (moved, client.1), 2, OpCode::CloseSession, Bytes::new());
        members.run(100);
        assert_eq!(members.texts(1 - at, moved), ["2 ok"]);
        assert_eq!((global(&members), ephemerals(&members, FOLLOWER, client.1).len()), (Vec::new(), 0));
        // Expiry also deletes the ephemerals.
        let client = members.client(at, 2, 300);
        members.submit(at, client, 1, OpCode::Create, create("/e", 1));
        members.run(200);
        assert_eq!(ephemerals(&members, 1 - at, client.1), ["/e"]);
        members.alive[at].clear();
        members.run(1000);
        assert_eq!((global(&members), ephemerals(&members, 1 - at, client.1).len()), (Vec::new(), 0));
    }
}

/// Rule T3: the log and expiry both use the timeout that the client has raised before the upgrade.
#[test]
fn an_upgrade_logs_a_raised_timeout() {
    for at in [FOLLOWER, LEADER] {
        let mut members = Members::serving(locals);
        let first = members.client(at, 1, 400);
        let again = members.connect(at, 2, first.1, 1500);
        members.submit(at, (again, first.1), 1, OpCode::Create, create("/e", 1));
        members.run(300);
        assert_eq!(members.replicas[LEADER].core.session_table().timeout_ms(first.1), Some(1500));
        assert_eq!(members.replicas[at].core.session_table().live_timeout_ms(first.1), Some(1500));
        members.alive[at].clear();
        members.run(1000);
        assert_eq!(global(&members), [first.1]);
    }
}

#[test]
fn a_hand_over_keeps_the_timeout_of_an_upgraded_session() {
    let mut members = Members::serving(locals);
    let first = members.client(FOLLOWER, 1, 400);
    let again = members.connect(FOLLOWER, 2, first.1, 1500);
    members.submit(FOLLOWER, (again, first.1), 1, OpCode::Create, create("/e", 1));
    members.run(300);
    members.hand_over();
    members.run(300);
    members.alive[FOLLOWER].clear();
    members.run(1000);
    assert_eq!(global(&members), [first.1]);
}

#[test]
fn where_upgrading_is_off_an_ephemeral_is_refused_in_its_place_in_line() {
    for at in [FOLLOWER, LEADER] {
        let mut members = Members::serving(locals_that_stay);
        let client = members.client(at, 1, 1000);
        members.submit(at, client, 1, OpCode::Create, create("/a", 0));
        members.submit(at, client, 2, OpCode::Create, create("/e", 1));
        members.submit(at, client, 3, OpCode::Create2, create("/e", 3));
        members.submit(at, client, 4, OpCode::Multi, creates(&[("/p", 0), ("/e", 1), ("/q", 0)]));
        members.submit(at, client, 5, OpCode::Multi, creates(&[("/a", 0), ("/e", 1)]));
        members.submit(at, client, 6, OpCode::Create, create("/b", 0));
        members.run_until_idle();
        let expected = [
            "1 ok".to_owned(),
            "2 EphemeralOnLocalSession".to_owned(),
            "3 EphemeralOnLocalSession".to_owned(),
            failed_multi(4, 1, ErrorCode::EphemeralOnLocalSession, 3),
            failed_multi(5, 0, ErrorCode::NodeExists, 2),
            "6 ok".to_owned(),
        ];
        assert_eq!(members.texts(at, client.0), expected);
        assert_eq!(global(&members), []);
        assert!(members.replicas[at].member().clients.local().is_local(client.1), "it lives on as it was");
    }
}

/// A leader without local sessions treats the write like any write of an unknown session, which closes the connection.
#[test]
fn a_leader_without_local_sessions_refuses_those_of_a_learner() {
    let mut members = Members::serving(|settings| settings.local_sessions = settings.me == ServerId(1));
    let client = members.client(FOLLOWER, 1, 1000);
    members.submit(FOLLOWER, client, 1, OpCode::Create, create("/a", 0));
    assert_eq!(members.await_texts(FOLLOWER, client.0), ["hangup"]);
}

#[test]
fn a_leader_lets_no_learner_write_under_a_session_of_its_own_making() {
    let mut members = Members::serving(locals);
    let mine = members.client(LEADER, 1, 1000);
    let leader = &mut members.replicas[LEADER];
    let (member, core, theirs) = (leader.member(), &leader.core, SessionId(1 << 56 | 9));
    assert!(
        !member.clients.may_be_local_elsewhere(mine.1, core) && member.clients.may_be_local_elsewhere(theirs, core)
    );
    assert_eq!(
        member.clients.may_own_ephemerals(mine.1, &member.ensemble.settings, core),
        Err(ErrorCode::EphemeralOnLocalSession)
    );
    assert_eq!(
        member.clients.may_own_ephemerals(theirs, &member.ensemble.settings, core),
        Err(ErrorCode::SessionExpired)
    );
}

/// The upgrade is already on its way to the leader, so the close must be global too. Otherwise the ephemeral would stay
/// (ZOOKEEPER-2926, 3471).
#[test]
fn a_session_closed_in_the_middle_of_its_upgrade_leaves_nothing_behind() {
    for at in [FOLLOWER, LEADER] {
        let mut members = Members::serving(locals);
        let client = members.client(at, 1, 1000);
        members.hold(LEADER);
        members.submit(at, client, 1, OpCode::Create, create("/e", 1));
        members.submit(at, client, 2, OpCode::CloseSession, Bytes::new());
        members.run_until_idle();
        members.release(LEADER);
        members.run(100);
        assert_eq!(members.texts(at, client.0), ["1 ok", "2 ok"]);
        assert_eq!(members.logged(), [CREATE_SESSION, CREATE, -11].map(|kind| (kind, client.1)));
        assert_eq!((global(&members), ephemerals(&members, LEADER, client.1).len()), (Vec::new(), 0));
        assert!(members.replicas[at].member().clients.local().is_empty());
    }
}

/// The answer to a close must not overtake the answers to earlier requests.
#[test]
fn a_local_close_is_answered_behind_what_the_leader_has_not_answered_yet() {
    let mut members = Members::serving(locals);
    let client = members.client(FOLLOWER, 1, 1000);
    members.hold(LEADER);
    members.submit(FOLLOWER, client, 1, OpCode::Create, create("/a", 0));
    members.submit(FOLLOWER, client, 2, OpCode::Sync, encoded(|w| w.string("/a")));
    members.submit(FOLLOWER, client, 3, OpCode::CloseSession, Bytes::new());
    members.run_until_idle();
    assert!(!members.replicas[FOLLOWER].member().clients.local().is_local(client.1), "it is over at once");
    assert_eq!(members.texts(FOLLOWER, client.0), [] as [&str; 0]);
    members.release(LEADER);
    let replies = members.texts(FOLLOWER, client.0);
    assert_eq!((replies.len(), &*replies[0], &*replies[2]), (3, "1 ok", "3 ok"), "{replies:?}");
    assert_eq!(members.logged(), [(CREATE, client.1)]);
    // A proposal that is here and not committed counts as well.
    let client = members.client(FOLLOWER, 2, 1000);
    members.submit(FOLLOWER, client, 1, OpCode::Create, create("/b", 0));
    members.submit(FOLLOWER, client, 2, OpCode::CloseSession, Bytes::new());
    assert_eq!(members.await_texts(FOLLOWER, client.0), ["1 ok", "2 ok"]);
}

/// The leader may not have ordered the createSession yet, and would report the session as expired.
#[test]
fn a_client_that_reconnects_in_the_middle_of_its_upgrade_waits_for_it() {
    let mut members = Members::serving(locals);
    let client = members.client(FOLLOWER, 1, 1000);
    members.hold(LEADER);
    members.submit(FOLLOWER, client, 1, OpCode::Create, create("/e", 1));
    members.run_until_idle();
    members.gone(FOLLOWER, client);
    let again = members.connect(FOLLOWER, 2, client.1, 1000);
    assert_eq!(members.await_texts(FOLLOWER, again), [] as [&str; 0]);
    let revalidates =
        members.packets().into_iter().filter(|it| it.kind == ringkeeper_wire::codec::peer::PacketKind::Revalidate);
    let asked = revalidates.filter(|it| !super::member_rig::is_lease_request(it)).count() > 0;
    assert!(!asked, "the leader is not asked yet");
    members.release(LEADER);
    assert_eq!(members.texts(FOLLOWER, again), ["granted"]);
    members.submit(FOLLOWER, (again, client.1), 2, OpCode::Create, create("/e2", 1));
    assert_eq!(members.await_texts(FOLLOWER, again), ["2 ok"]);
    assert_eq!(ephemerals(&members, FOLLOWER, client.1), ["/e", "/e2"]);
}

/// A client whose own xid is 0 must not get the answer to the createSession, nor lose its own.
#[test]
fn an_upgrade_is_told_from_a_request_with_xid_0() {
    let mut members = Members::serving(locals);
    let client = members.client(FOLLOWER, 1, 1000);
    members.submit(FOLLOWER, client, 0, OpCode::Create, create("/a", 0));
    members.submit(FOLLOWER, client, 0, OpCode::Create, create("/e", 1));
    members.submit(FOLLOWER, client, 0, OpCode::Create, create("/b", 0));
    assert_eq!(members.await_texts(FOLLOWER, client.0), ["0 ok", "0 ok", "0 ok"]);
    assert_eq!(
        members.forwarded(),
        [OpCode::Create, OpCode::CreateSession, OpCode::Create, OpCode::Create].map(|op| (op, client.1))
    );
}

#[test]
fn local_sessions_end_with_the_role_and_upgraded_ones_do_not() {
    let mut members = Members::serving(locals);
    let local = members.client(FOLLOWER, 1, 10_000);
    let upgraded = members.client(FOLLOWER, 2, 10_000);
    members.submit(FOLLOWER, upgraded, 1, OpCode::Create, create("/e", 1));
    members.run(100);
    members.part();
    assert!(!members.replicas[FOLLOWER].member().clients.local().is_empty(), "while an election may come");
    members.run(ringkeeper_wire::base::limits::ELECTION_HOLD_MS + 100);
    assert!(members.replicas[FOLLOWER].member().clients.local().is_empty());
    members.join();
    members.run(5000);
    assert_eq!(members.services(), [ringkeeper_state::mail::Service::Everybody; 2]);
    let [one, other] = [(3, local.1), (4, upgraded.1)].map(|(slot, session)| {
        let again = members.connect(FOLLOWER, slot, session, 10_000);
        members.await_texts(FOLLOWER, again)
    });
    assert_eq!((one, other), (vec!["refused".to_owned()], vec!["granted".to_owned()]));
}

#[test]
fn words_tell_local_and_global_sessions_apart() {
    for at in [FOLLOWER, LEADER] {
        let mut members = Members::serving(locals);
        let local = members.client(at, 1, 1000);
        let upgraded = members.client(at, 2, 1000);
        members.submit(at, upgraded, 1, OpCode::Create, create("/e", 1));
        members.run(100);
        let report = members.survey(at, SurveyKind::Dump);
        assert_eq!((report.session_count, report.local_session_count), (1, 1));
        let listed: Vec<SessionId> = report.local_session_buckets.unwrap().into_iter().flat_map(|it| it.1).collect();
        assert_eq!(listed, [local.1]);
        let listed: Vec<SessionId> = report.session_buckets.into_iter().flat_map(|it| it.1).collect();
        assert_eq!(listed, [upgraded.1]);
    }
    let mut members = Members::serving(|_| {});
    assert!(members.survey(LEADER, SurveyKind::Dump).local_session_buckets.is_none());
}

/// A createSession in the log counts also for a session that this member takes for local, wherever it came from.
#[test]
fn a_create_session_in_the_log_ends_the_local_life_of_its_session() {
    let mut members = Members::serving(locals);
    let client = members.client(FOLLOWER, 1, 1000);
    let now = members.now();
    let leader = &mut members.replicas[LEADER];
    let opened_at = leader.core.expiry_clock().now();
    leader.core.session_table_mut().open(client.1, 1000, opened_at);
    let (zxid, changes) = leader.core.propose(client.1, Default::default(), &Admitted::create_session(1000), now);
    leader.core.release_queue_mut().push(Entry { zxid, changes, answer: None });
    members.run(100);
    assert!(members.replicas[FOLLOWER].member().clients.local().is_empty());
    members.submit(FOLLOWER, client, 1, OpCode::Create, create("/e", 1));
    assert_eq!(members.await_texts(FOLLOWER, client.0), ["1 ok"]);
}
