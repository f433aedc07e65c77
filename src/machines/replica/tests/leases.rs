//! Tests leases and session expiry next to an Apache server, which has no leases and which the simulator cannot run.
//! Also tests a member whose disk stalls.

use ringkeeper_state::mail::{Connect, Lease, Service, SurveyKind, ToShard};
use ringkeeper_wire::base::{Instant, LinkId, PeerAddress, SessionId};
use ringkeeper_wire::codec::lease::{AnswerTerms, RequestTerms};
use ringkeeper_wire::codec::peer::{Forwarded, Packet, PacketKind, Revalidate, Revalidated};
use ringkeeper_wire::codec::txn;
use ringkeeper_wire::codec::vote::{Notification, PeerState, Preamble, PreambleVersion};

use super::member_rig::{Rig, ack_epoch, kinds, learner_info, origin, proposal_with_digest};
use super::*;

const SYNC_TICKS: u64 = 50;

fn pass(rig: &mut Rig, ms: u64) {
    for _ in 0..ms / 50 {
        rig.wait(50);
        let through = at(rig.ms).mono;
        let touches = ToReplica::Heard { shard: SHARD, sessions: Vec::new(), through };
        rig.turn(|replica, now, out| replica.on_mail(touches, now, out));
    }
}

fn last_lease(rig: &Rig) -> Lease {
    rig.mail.iter().rev().find_map(|mail| if let ToShard::Lease(lease) = mail { Some(*lease) } else { None }).unwrap()
}

fn apaches_answer(session: SessionId) -> Packet {
    Revalidated { session, valid: false }.packet()
}

#[test]
fn a_lease_counts_from_the_request_whoever_answers() {
    let ours = AnswerTerms { age_ms: 30, ..AnswerTerms::default() }.packet([]);
    for (answer, age_ms) in [(apaches_answer(SessionId::NONE), 0), (ours, 30)] {
        let mut rig = Rig::new(member());
        rig.ms = 1_000;
        let link = rig.follow(2, 1, 0);
        assert_eq!((rig.lease_requests, last_lease(&rig).led), (1, Instant(0)), "nothing is known yet");
        rig.ms += 200;
        rig.receive(link, &answer);
        assert_eq!(last_lease(&rig).led, at(1_000 - age_ms).mono);
    }
}

#[test]
fn expired_is_not_passed_on_before_the_commit() {
    let mut rig = Rig::new(member());
    let link = rig.follow(2, 1, 1);
    let ask = |rig: &mut Rig, session| {
        let connect = Connect { origin: origin(1), session, timeout_ms: 1_000, last_zxid_seen: Zxid::ZERO };
        rig.turn(|replica, now, out| replica.on_mail(ToReplica::Connect(connect), now, out));
        rig.receive(link, &apaches_answer(session));
        rig.answers()
    };
    assert!(matches!(ask(&mut rig, SessionId(ONE + 1))[..], [AnswerKind::Hangup]), "its end is not even proposed");
    rig.propose(link, ONE + 2);
    assert!(ask(&mut rig, SessionId(77)).is_empty(), "that proposal may be its end");
    rig.receive(link, &Packet::bare(PacketKind::Commit, Zxid(ONE + 2)));
    assert!(matches!(rig.answers()[..], [AnswerKind::Refused]));
}

/// A single voter that leads one observer. The observer has opened a session with a timeout of 200 ms, and then sent
/// `last_packet`.
fn lead_an_observer(last_packet: &Packet) -> (Rig, LinkId) {
    let view = View::parse("server.1=a:1:2:participant\nserver.2=b:1:2:observer\nversion=0").unwrap().into();
    let mut rig = Rig::new(EnsembleSettings {
        view,
        timeouts: Timeouts { sync_ticks: SYNC_TICKS, ..member().timeouts },
        ..member()
    });
    pass(&mut rig, 500);
    let link = rig.accepted(PeerPort::Quorum);
    let marked = Packet::with(PacketKind::Ack, Zxid(ONE), ringkeeper_wire::codec::succession::MARK.into());
    for packet in [
        learner_info(PacketKind::ObserverInfo, 2, 0),
        ack_epoch(0, 0),
        Packet::bare(PacketKind::Ack, Zxid(ONE)),
        marked,
    ] {
        rig.receive(link, &packet);
    }
    let open = Forwarded { session: SessionId(77), cxid: Xid(0), op: -10, body: vec![0, 0, 0, 200].into() };
    rig.receive(link, &Packet::with(PacketKind::Request, Zxid::NONE, open.encode()));
    rig.receive(link, last_packet);
    assert_eq!(rig.replica.live_sessions(), [(SessionId(77), 200)]);
    (rig, link)
}

#[test]
fn a_session_outlives_the_time_for_which_its_silent_member_may_serve_it() {
    let pong = Packet::with(PacketKind::Ping, Zxid(ONE), Bytes::new());
    let request = RequestTerms::default().packet();
    // The leader drops a silent observer after syncLimit. An Apache observer needs another syncLimit to notice.
    for (last_packet, serves_ms) in [(request, 1_000), (pong, 2 * SYNC_TICKS * TICK_MS)] {
        let (mut rig, _) = lead_an_observer(&last_packet);
        pass(&mut rig, serves_ms + 200);
        assert_eq!(rig.replica.live_sessions().len(), 1, "after {serves_ms} ms");
        pass(&mut rig, 1_000);
        assert_eq!(rig.replica.live_sessions(), []);
    }
}

#[test]
fn a_leader_says_not_valid_behind_the_commit() {
    let (mut rig, link) = lead_an_observer(&RequestTerms::default().packet());
    rig.landing = Some(Vec::new());
    let close = Forwarded { session: SessionId(77), cxid: Xid(1), op: -11, body: Bytes::new() };
    rig.receive(link, &Packet::with(PacketKind::Request, Zxid::NONE, close.encode()));
    rig.sent_raw(link);
    let request = Revalidate { session: SessionId(77), timeout_ms: 200 };
    rig.receive(link, &Packet::with(PacketKind::Revalidate, Zxid::NONE, request.encode()));
    let sent_kinds = |rig: &mut Rig| {
        kinds(&rig.sent(link)).into_iter().map(|it| it.0).filter(|it| *it != PacketKind::Ping).collect::<Vec<_>>()
    };
    assert_eq!(sent_kinds(&mut rig), []);
    rig.land();
    assert_eq!(sent_kinds(&mut rig), [PacketKind::Inform, PacketKind::Revalidate]);
}

#[test]
fn a_follower_shows_only_what_is_on_its_disk_and_says_when_that_stalls() {
    let mut rig = Rig::new(member());
    let link = rig.follow(2, 1, 1);
    rig.landing = Some(Vec::new());
    rig.commit(link, ONE + 2);
    let shown = |rig: &mut Rig| {
        let member = rig.replica.report(SurveyKind::Totals, at(rig.ms)).member.unwrap();
        (member.disk_lags_at, member.trouble)
    };
    assert_eq!(shown(&mut rig), (Some(Zxid(ONE + 1)), None));
    for _ in 0..25 {
        pass(&mut rig, 50);
        rig.receive(link, &AnswerTerms::default().packet([]));
    }
    assert_eq!(
        (rig.replica.service(), shown(&mut rig).1),
        (Service::Everybody, Some("the server's disk does not answer"))
    );
    rig.land();
    assert_eq!(shown(&mut rig), (None, None));
}

#[test]
fn a_member_that_is_silent_now_and_then_does_not_keep_a_dead_session_alive() {
    let (mut rig, link) = lead_an_observer(&RequestTerms::default().packet());
    pass(&mut rig, 1_500);
    let open =
        Forwarded { session: SessionId(78), cxid: Xid(0), op: -10, body: 2_000i32.to_be_bytes().to_vec().into() };
    rig.receive(link, &Packet::with(PacketKind::Request, Zxid::NONE, open.encode()));
    for _ in 0..5 {
        pass(&mut rig, 500);
        rig.receive(link, &RequestTerms::default().packet());
    }
    pass(&mut rig, 100);
    assert_eq!(rig.replica.live_sessions(), []);
}

#[test]
fn a_lease_is_renewed_while_a_sync_waits_for_the_disk() {
    let (mut rig, link) = lead_an_observer(&RequestTerms::default().packet());
    pass(&mut rig, 50);
    rig.landing = Some(Vec::new());
    for (op, body) in [(-11, Vec::new()), (9, b"\0\0\0\x01/".to_vec())] {
        let request = Forwarded { session: SessionId(77), cxid: Xid(1), op, body: body.into() };
        rig.receive(link, &Packet::with(PacketKind::Request, Zxid::NONE, request.encode()));
    }
    rig.sent_raw(link);
    rig.receive(link, &RequestTerms::default().packet());
    assert_eq!(
        rig.sent(link),
        [AnswerTerms {
            logs_moves: true,
            has_keeper_writes: true,
            takes_back: true,
            evicts: true,
            ..AnswerTerms::default()
        }
        .packet([])]
    );
}

#[test]
fn a_tree_that_keeps_differing_from_apaches_is_healed_only_beside_a_quorum() {
    let view = View::parse("server.1=a:1:2\nserver.2=b:1:2\nserver.3=c:1:2\nversion=0").unwrap().into();
    let mut rig = Rig::new(EnsembleSettings { view, ..member() });
    let (link, mut zxid) = (rig.follow(2, 1, 0), Zxid(ONE));
    rig.receive(link, &apaches_answer(SessionId::NONE));
    let deliver = |rig: &mut Rig, news: PeerNews<'_>| rig.turn(|replica, now, out| replica.on_peer(news, now, out));
    let voters = [(2, LinkId(901), PeerState::Leading), (3, LinkId(903), PeerState::Following)];
    for (id, link, _) in voters {
        let addresses = vec![PeerAddress { host: "b".into(), port: 2 }];
        let bytes = &Preamble { version: PreambleVersion::V1, server: ServerId(id), addresses }.encode();
        deliver(&mut rig, PeerNews::Accepted { link, port: PeerPort::Election, from: ([127, 0, 0, 1], 9).into() });
        deliver(&mut rig, PeerNews::Bytes { link, bytes });
    }
    for (answering, ms, stays) in [(2, 9_000, true), (1, 9_000, true), (2, 1_200, false)] {
        let end = rig.ms + ms;
        while rig.ms < end && rig.replica.leader().is_some() {
            zxid = zxid.next();
            rig.receive(link, &proposal_with_digest(zxid, 1));
            for &(_, link, state) in &voters[..answering] {
                let vote = Notification {
                    state,
                    leader: ServerId(2),
                    zxid,
                    election_epoch: 1,
                    peer_epoch: 1,
                    version: 2,
                    config: None,
                };
                deliver(&mut rig, PeerNews::Bytes { link, bytes: &vote.encode() });
            }
            pass(&mut rig, 50);
        }
        assert_eq!(rig.replica.leader().is_some(), stays, "{answering} voters answer for {ms} ms");
    }
}

#[test]
fn the_failure_of_another_connections_write_overtakes_no_sync_with_its_xid() {
    let mut rig = Rig::new(member());
    let (link, session, zxid) = (rig.follow(2, 1, 1), SessionId(ONE + 1), Zxid(ONE + 2));
    let connect = Connect { origin: origin(1), session, timeout_ms: 1_000, last_zxid_seen: Zxid::ZERO };
    rig.turn(|replica, now, out| replica.on_mail(ToReplica::Connect(connect), now, out));
    rig.receive(link, &Revalidated { session, valid: true }.packet());
    for op in [OpCode::Sync, OpCode::Delete] {
        let body = Bytes::from_static(b"\0\0\0\x02/a\0\0\0\0");
        let submit = Submit { origin: origin(1), session, xid: Xid(1), op, body, ids: Default::default() };
        rig.turn(|replica, now, out| replica.on_mail(ToReplica::Submit(submit), now, out));
    }
    let (header, mut failure) = (txn::TxnHeader { session, cxid: Xid(1), zxid, time: at(0).wall }, Vec::new());
    txn::encode(&mut failure, &header, &txn::Txn::Error { code: -101 }, None);
    rig.receive(link, &Packet::with(PacketKind::Proposal, zxid, failure.into()));
    rig.receive(link, &Packet::bare(PacketKind::Commit, zxid));
    assert!(matches!(rig.answers()[..], [AnswerKind::Granted { .. }, AnswerKind::Hangup]));
}
