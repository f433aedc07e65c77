//! A member beside one that knows no leases, which the simulator does not have; and one whose own disk stalls.

use ringkeeper_state::mail::{Connect, Lease, Service, SurveyKind, ToShard};
use ringkeeper_wire::base::{Instant, LinkId, SessionId};
use ringkeeper_wire::codec::lease::Terms;
use ringkeeper_wire::codec::peer::{Forwarded, Packet, PacketKind, Revalidate, Revalidated};

use super::member_rig::{Rig, ack_epoch, kinds, learner_info, origin, record};
use super::*;

const ONE: i64 = 1 << 32;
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

fn answers(rig: &mut Rig) -> Vec<AnswerKind> {
    let batches =
        rig.mail.drain(..).filter_map(|mail| if let ToShard::Batch(batch) = mail { Some(batch) } else { None });
    batches.flat_map(|batch| batch.to_vec()).filter_map(|entry| Some(entry.answer?.kind)).collect()
}

fn apaches_answer(session: SessionId) -> Packet {
    Revalidated { session, valid: false }.packet()
}

#[test]
fn a_lease_counts_from_the_request_whoever_answers() {
    let ours = Terms { age_ms: 30, ..Terms::default() }.answer();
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
        answers(rig)
    };
    assert!(matches!(ask(&mut rig, SessionId(ONE + 1))[..], [AnswerKind::Hangup]), "its end is not even proposed");
    rig.receive(link, &Packet::with(PacketKind::Proposal, Zxid(ONE + 2), record(Zxid(ONE + 2))));
    assert!(ask(&mut rig, SessionId(77)).is_empty(), "that proposal may be its end");
    rig.receive(link, &Packet::bare(PacketKind::Commit, Zxid(ONE + 2)));
    assert!(matches!(answers(&mut rig)[..], [AnswerKind::Refused]));
}

/// The only voter, with an observer that has a client of 200 ms, and has sent `word` once.
fn lead_an_observer(word: &Packet) -> (Rig, LinkId) {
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
    rig.receive(link, word);
    assert_eq!(rig.replica.live_sessions(), [(SessionId(77), 200)]);
    (rig, link)
}

#[test]
fn a_session_outlives_the_time_for_which_its_silent_member_may_serve_it() {
    let pong = Packet::with(PacketKind::Ping, Zxid(ONE), Bytes::new());
    let question = Terms::default().question();
    // It is dropped after syncLimit, and Apache's notices that after as long again.
    for (word, serves_ms) in [(question, 1_000), (pong, 2 * SYNC_TICKS * TICK_MS)] {
        let (mut rig, _) = lead_an_observer(&word);
        pass(&mut rig, serves_ms + 200);
        assert_eq!(rig.replica.live_sessions().len(), 1, "after {serves_ms} ms");
        pass(&mut rig, 1_000);
        assert_eq!(rig.replica.live_sessions(), []);
    }
}

#[test]
fn a_leader_says_not_valid_behind_the_commit() {
    let (mut rig, link) = lead_an_observer(&Terms::default().question());
    rig.landing = Some(Vec::new());
    let close = Forwarded { session: SessionId(77), cxid: Xid(1), op: -11, body: Bytes::new() };
    rig.receive(link, &Packet::with(PacketKind::Request, Zxid::NONE, close.encode()));
    rig.sent_raw(link);
    let question = Revalidate { session: SessionId(77), timeout_ms: 200 };
    rig.receive(link, &Packet::with(PacketKind::Revalidate, Zxid::NONE, question.encode()));
    let told = |rig: &mut Rig| {
        kinds(&rig.sent(link)).into_iter().map(|it| it.0).filter(|it| *it != PacketKind::Ping).collect::<Vec<_>>()
    };
    assert_eq!(told(&mut rig), []);
    rig.land();
    assert_eq!(told(&mut rig), [PacketKind::Inform, PacketKind::Revalidate]);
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
        rig.receive(link, &Terms::default().answer());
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
    let (mut rig, link) = lead_an_observer(&Terms::default().question());
    pass(&mut rig, 1_500);
    let open =
        Forwarded { session: SessionId(78), cxid: Xid(0), op: -10, body: 2_000i32.to_be_bytes().to_vec().into() };
    rig.receive(link, &Packet::with(PacketKind::Request, Zxid::NONE, open.encode()));
    for _ in 0..5 {
        pass(&mut rig, 500);
        rig.receive(link, &Terms::default().question());
    }
    pass(&mut rig, 100);
    assert_eq!(rig.replica.live_sessions(), []);
}

#[test]
fn a_lease_is_renewed_while_a_sync_waits_for_the_disk() {
    let (mut rig, link) = lead_an_observer(&Terms::default().question());
    pass(&mut rig, 50);
    rig.landing = Some(Vec::new());
    for (op, body) in [(-11, Vec::new()), (9, b"\0\0\0\x01/".to_vec())] {
        let request = Forwarded { session: SessionId(77), cxid: Xid(1), op, body: body.into() };
        rig.receive(link, &Packet::with(PacketKind::Request, Zxid::NONE, request.encode()));
    }
    rig.sent_raw(link);
    rig.receive(link, &Terms::default().question());
    assert_eq!(rig.sent(link), [Terms { logs_moves: true, has_keeper_writes: true, ..Terms::default() }.answer()]);
}
