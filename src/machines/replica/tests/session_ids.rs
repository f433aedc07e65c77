//! Tests that session ids stay unique if two server ids share their lowest byte, or a learner requests an id in use.

use std::collections::BTreeSet;

use super::members::*;
use super::*;

/// The follower's id and the leader's.
const PAIRS: [[i64; 2]; 5] = [[10, 266], [266, 522], [0, 1 << 32], [128, 384], [255, 511]];

fn serving(ids: [i64; 2], has_locals: bool) -> Members {
    let [follower, leader] = ids;
    let view = format!("server.{follower}=a:1:2:participant\nserver.{leader}=b:1:2:participant\nversion=0");
    Members::serving(|settings| {
        settings.me = ServerId(ids[settings.me.0 as usize - 1]);
        settings.view = View::parse(&view).unwrap().into();
        (settings.local_sessions, settings.local_sessions_upgrading) = (has_locals, has_locals);
    })
}

#[test]
fn clients_that_come_to_both_at_once_get_sessions_of_their_own() {
    for (ids, has_locals) in PAIRS.into_iter().flat_map(|ids| [(ids, false), (ids, true)]) {
        let mut members = serving(ids, has_locals);
        let mut given = BTreeSet::new();
        for slot in 0..20 {
            let origins = [FOLLOWER, LEADER].map(|at| (at, members.connect(at, slot, SessionId::NONE, 1000)));
            members.run_until_idle();
            for (at, origin) in origins {
                let [AnswerKind::Granted { session, .. }] = members.answers(at, origin)[..] else { panic!("{ids:?}") };
                assert!(given.insert(session) && session.server() == ids[at] as u8, "{session} of {ids:?}");
                // If `has_locals`, the session is local for the first create, and the second create upgrades it.
                members.submit(at, (origin, session), 1, OpCode::Create, create(&format!("/p{session}"), 0));
                members.submit(at, (origin, session), 2, OpCode::Create, create(&format!("/e{session}"), 1));
                assert_eq!(members.await_texts(at, origin), ["1 ok", "2 ok"], "{ids:?}");
                assert_eq!(members.replicas[LEADER].tree().ephemeral_count_of(session), 1);
            }
        }
    }
}

#[test]
fn the_leader_makes_no_session_whose_id_is_alive() {
    for (has_locals, at) in [(false, LEADER), (false, FOLLOWER), (true, LEADER)] {
        let mut members = serving([1, 2], has_locals);
        let holder = members.client(at, 1, 1000);
        let before = members.replicas[LEADER].live_sessions();
        let twin = member_rig::origin(2);
        members.turn(FOLLOWER, |Replica { core, member }, now, out| {
            member.as_mut().unwrap().request_session(holder.1, 400, twin, &mut Turn { core, now, out });
        });
        members.run(100);
        assert_eq!(members.texts(FOLLOWER, twin), ["hangup"]);
        assert!(members.replicas.iter().all(|replica| replica.live_sessions() == before));
        members.submit(at, holder, 1, OpCode::Create, create("/lock", 1));
        assert_eq!(members.await_texts(at, holder.0), ["1 ok"]);
    }
}
