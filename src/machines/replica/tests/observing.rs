//! Tests observers: their delays before voting and connecting, and running without a journal (`syncEnabled=false`).

use ringkeeper_wire::base::ServerId;
use ringkeeper_wire::codec::peer::{AckEpoch, Packet, PacketKind};
use ringkeeper_zab::View;

use super::member_rig::{Rig, ack_epoch, kinds};
use super::*;

const VIEW: &str = "server.1=a:1:2:participant;0.0.0.0:3\nserver.2=b:1:2:participant\nserver.3=c:1:2:participant\n\
                    server.9=d:1:2:observer\nversion=0";

fn observer() -> EnsembleSettings {
    EnsembleSettings { me: ServerId(9), view: View::parse(VIEW).unwrap().into(), observer: true, ..member() }
}

fn is_looking(rig: &Rig) -> bool {
    rig.replica.member().is_looking()
}

#[test]
fn an_observer_waits_before_it_looks_for_a_leader_again_and_before_it_dials() {
    let settings =
        EnsembleSettings { observer_election_delay_ms: 400, observer_reconnect_delay_ms: 2_000, ..observer() };
    let (mut looked_after, mut dialled_after) = (Vec::new(), Vec::new());
    for me in [9, 11, 13, 15] {
        let view = VIEW.replace("server.9", &format!("server.{me}"));
        let view = View::parse(&view).unwrap().into();
        let mut rig = Rig::new(EnsembleSettings { me: ServerId(me), view, ..settings.clone() });
        rig.elect(1);
        while rig.dials.is_empty() {
            rig.wait(10);
        }
        dialled_after.push(rig.ms);
        let (link, _) = rig.handshake(1);
        rig.receive(link, &Packet::bare(PacketKind::Diff, Zxid::ZERO));
        rig.finish(link, 1);
        rig.lost(link);
        let lost_at = rig.ms;
        while !is_looking(&rig) {
            rig.wait(10);
        }
        looked_after.push(rig.ms - lost_at);
    }
    let differ = |waits: &[u64]| waits.iter().any(|ms| ms.abs_diff(waits[0]) > 20);
    assert!(looked_after.iter().all(|ms| *ms <= 410) && differ(&looked_after), "{looked_after:?}");
    assert!(dialled_after.iter().all(|ms| *ms <= 2_010) && differ(&dialled_after), "{dialled_after:?}");
}

#[test]
fn a_voter_does_not_wait() {
    let settings =
        EnsembleSettings { observer_election_delay_ms: 60_000, observer_reconnect_delay_ms: 60_000, ..member() };
    let mut rig = Rig::new(settings);
    let link = rig.follow(2, 1, 3);
    rig.lost(link);
    assert!(is_looking(&rig));
}

#[test]
fn a_leader_that_does_not_listen_yet_is_dialled_a_few_times() {
    let mut rig = Rig::new(EnsembleSettings {
        timeouts: Timeouts { leader_connect_delay_ms: 200, ..member().timeouts },
        ..member()
    });
    rig.elect(2);
    for attempt in 1..=5 {
        assert_eq!(rig.dials.len(), attempt);
        rig.lost(rig.dials[attempt - 1].0);
        assert_eq!(is_looking(&rig), attempt == 5);
        rig.wait(150);
        assert!(attempt == 5 || rig.dials.len() == attempt);
        rig.wait(50);
    }
}

#[test]
fn an_observer_that_does_not_log_goes_on_from_memory() {
    let mut rig = Rig::new(EnsembleSettings { observers_sync: false, ..observer() });
    let link = rig.follow(1, 1, 5);
    assert_eq!((rig.logged, rig.replica.last_committed()), (0, Zxid(ONE + 5)));
    assert_eq!(rig.current_epoch(), 0, "the disk has no history that the epoch could vouch for");
    // The observer reports the last zxid in memory to the next leader, not the last zxid on disk.
    let (link, reported) = rig.reconnect(link, 2, 2);
    assert_eq!(reported, ack_epoch(ONE + 5, 0));
    rig.receive(link, &Packet::bare(PacketKind::Diff, Zxid(ONE + 6)));
    rig.propose(link, ONE + 6);
    rig.receive(link, &Packet::bare(PacketKind::Commit, Zxid(ONE + 6)));
    rig.finish(link, 2);
    rig.commit(link, 2 * ONE + 1);
    assert_eq!((rig.logged, rig.replica.last_committed()), (0, Zxid(2 * ONE + 1)));
    assert_eq!(rig.replica.core.session_table().iter().count(), 7);
}

#[test]
fn what_an_observer_that_does_not_log_is_sent_as_a_whole_is_on_disk() {
    let mut rig = Rig::new(EnsembleSettings { observers_sync: false, ..observer() });
    let mut leader = Rig::new(EnsembleSettings { view: View::parse(VIEW).unwrap().into(), ..member() });
    let from = leader.follow(2, 1, 4);
    leader.sent(from);
    rig.elect(1);
    let (link, _) = rig.handshake(1);
    // The state of another member at its fourth transaction.
    let state = ringkeeper_state::snapshot::StreamChunks::new(
        leader.replica.core.tree(),
        leader.replica.core.session_table().iter(),
    );
    rig.receive(link, &Packet::bare(PacketKind::Snap, Zxid(ONE + 4)));
    for bytes in state {
        rig.receive_bytes(link, &bytes);
    }
    rig.finish(link, 1);
    assert_eq!(rig.disk.snapshots.keys().last(), Some(&Zxid(ONE + 4)));
    assert_eq!(rig.current_epoch(), 1, "now it can");
    rig.commit(link, ONE + 5);
    assert_eq!((rig.logged, rig.replica.last_durable()), (0, Zxid(ONE + 4)));
    // The disk has no state at the zxid of this TRUNC, so the observer asks for another snapshot.
    let (link, reported) = rig.reconnect(link, 1, 2);
    assert_eq!(reported, ack_epoch(ONE + 5, 1));
    rig.receive(link, &Packet::bare(PacketKind::Trunc, Zxid(ONE + 7)));
    let (_, reported) = rig.handshake(2);
    assert_eq!(kinds(&[reported]), [(PacketKind::AckEpoch, -1)]);
}

#[test]
fn an_observer_that_logs_has_on_disk_what_it_has_in_memory() {
    let mut rig = Rig::new(observer());
    let link = rig.follow(1, 1, 5);
    assert_eq!((rig.logged, rig.replica.last_durable(), rig.current_epoch()), (5, Zxid(ONE + 5), 1));
    assert_eq!(rig.reconnect(link, 2, 2).1, ack_epoch(ONE + 5, 1));
}

/// The observer has accepted a higher epoch than the voters have, from a failed leader or a hostile peer.
#[test]
fn an_observer_follows_whoever_leads_whatever_it_has_promised() {
    let mut rig = Rig::new(observer());
    rig.elect(1);
    let (link, _) = rig.handshake(9);
    let (link, reported) = rig.reconnect(link, 2, 3);
    assert_eq!(reported, ack_epoch(0, AckEpoch::PROMISED_BEFORE));
    rig.receive(link, &Packet::bare(PacketKind::Diff, Zxid::ZERO));
    rig.finish(link, 3);
    assert_eq!((rig.epochs.last(), rig.current_epoch()), (Some(&(EpochFile::Current, 3)), 3));
}

#[test]
fn an_observer_takes_every_transaction_once_and_leaves_when_one_is_missing() {
    let mut rig = Rig::new(observer());
    let link = rig.follow(1, 1, 5);
    rig.commit(link, ONE + 5); // A master may repeat the last synchronized transaction.
    assert_eq!((rig.logged, rig.replica.last_committed()), (5, Zxid(ONE + 5)));
    rig.commit(link, ONE + 7);
    assert_eq!(rig.closed, [link]);
    assert_eq!(rig.replica.last_committed(), Zxid(ONE + 5));
}
