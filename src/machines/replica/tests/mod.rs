//! Tests of the whole replica, started on an empty disk, and the helpers that the submodules share.

mod audit;
mod capacity;
mod following;
mod fuzzy_snapshots;
mod leases;
mod lengths;
mod local_sessions;
mod mastering;
mod member_rig;
mod members;
mod moves;
mod observing;
mod order;
mod read_only;
mod removals;
mod session_ids;
mod small_disk;
mod turns;
mod wrong_snapshots;

use bytes::Bytes;
use ringkeeper_state::journal::{BatchId, DiskEffect};
use ringkeeper_state::mail::{Answer, AnswerKind, Connect, Entry, Service, Submit, ToShard};
use ringkeeper_wire::base::{ConnId, Instant, Origin, ServerId, SessionId, ShardId, WallMs, Xid, limits, path};
use ringkeeper_wire::codec::opcode::OpCode;
use ringkeeper_zab::View;

use super::*;

const TICK_MS: u64 = 100;
const SHARD: ShardId = ShardId(0);
/// The first zxid of epoch 1.
const ONE: i64 = 1 << 32;

pub(super) fn at(ms: u64) -> Now {
    Now { mono: Instant(ms * 1000), wall: WallMs(1_700_000_000_000 + ms as i64) }
}

fn replica() -> Replica {
    start(None, 0)
}

fn start(ensemble: Option<EnsembleSettings>, ms: u64) -> Replica {
    booted(ensemble, ms).replica
}

pub(super) fn booted(ensemble: Option<EnsembleSettings>, ms: u64) -> Booted {
    boot(&NoMedia, settings_of(ensemble), 1, at(ms)).unwrap_or_else(|error| panic!("{error}"))
}

fn settings_of(ensemble: Option<EnsembleSettings>) -> Settings {
    let defaults = Settings::defaults(TICK_MS, 1);
    Settings {
        ensemble,
        segment_bytes: 16 << 20,
        record_bytes_max: 1 << 20,
        audits: true,
        snapshots: SnapshotSettings { snap_count: 1000, ..defaults.snapshots },
        ..defaults
    }
}

fn connect(replica: &mut Replica, slot: u32, session: SessionId, timeout_ms: i32, now: Now) -> Origin {
    let origin = Origin { shard: SHARD, conn: ConnId { slot, generation: 1 } };
    let connect = Connect { origin, session, timeout_ms, last_zxid_seen: Zxid::ZERO };
    replica.on_mail(ToReplica::Connect(connect), now, &mut Effects::default());
    origin
}

/// Ticks the replica after the shard has reported that no client was active up to `now`.
fn tick_without_touches(replica: &mut Replica, now: Now) {
    replica.on_mail(
        ToReplica::Heard { shard: SHARD, sessions: Vec::new(), through: now.mono },
        now,
        &mut Effects::default(),
    );
    replica.on_tick(now, &mut Effects::default());
}

fn set_data_body(path: &str, data: &[u8]) -> Bytes {
    members::encoded(|w| {
        w.string(path);
        w.buffer(Some(data));
        w.i32(-1);
    })
}

fn only_session(replica: &Replica) -> SessionId {
    let mut sessions = replica.core.session_table().iter();
    let (session, _) = sessions.next().expect("a session");
    assert!(sessions.next().is_none());
    session
}

/// After a stall, the replica reads its messages before its next tick. A session that those messages open or renew must
/// not lose any of its timeout to the stall.
#[test]
fn a_session_has_its_whole_timeout_from_the_mail_that_brought_it() {
    let mut replica = replica();
    replica.on_tick(at(50), &mut Effects::default());
    connect(&mut replica, 0, SessionId::NONE, 200, at(5099));
    let session = only_session(&replica);
    for ms in (5099..5299).step_by(25) {
        tick_without_touches(&mut replica, at(ms));
        assert!(
            !replica.core.session_table().is_closing(session) && replica.core.has_session(session),
            "expired at {ms}"
        );
    }
    // The same for a renewal, and for a shard's touches.
    connect(&mut replica, 1, session, 200, at(9299));
    for ms in (9299..9499).step_by(25) {
        tick_without_touches(&mut replica, at(ms));
        assert!(replica.core.has_session(session), "expired at {ms}");
    }
    let touches =
        ToReplica::Heard { shard: SHARD, sessions: vec![(session, at(14_499).mono)], through: at(14_499).mono };
    replica.on_mail(touches, at(14_499), &mut Effects::default());
    for ms in (14_499..14_699).step_by(25) {
        tick_without_touches(&mut replica, at(ms));
        assert!(replica.core.has_session(session), "expired at {ms}");
    }
    for ms in (14_699..15_000).step_by(25) {
        tick_without_touches(&mut replica, at(ms));
    }
    assert!(!replica.core.has_session(session), "and no more than that");
}

/// Writes 5,000 small values beside one of a megabyte. Returns the journal's bytes at the beginning of each snapshot.
fn snapshots_of_a_large_tree(by_bytes: bool) -> Vec<u64> {
    let settings = settings_of(None);
    let snapshots = SnapshotSettings { snap_count: 100, ..settings.snapshots.clone() };
    let Booted { mut replica, effects: mut out, .. } =
        boot(&NoMedia, Settings { snapshots, ..settings }, 1, at(0)).unwrap();
    replica.core.snapshots_mut().waits_for_bytes = by_bytes;
    let origin = connect(&mut replica, 0, SessionId::NONE, 40_000, at(1));
    let (session, mut begun) = (only_session(&replica), Vec::new());
    for xid in 0..5_000 {
        let (path, length) = if xid == 0 { ("/", 1_000_000) } else { ("/zookeeper", 1_000) };
        let body = set_data_body(path, &vec![0; length]);
        let submit = Submit { origin, session, xid: Xid(xid), op: OpCode::SetData, body, ids: Vec::new().into() };
        replica.on_mail(ToReplica::Submit(submit), at(1), &mut out);
        if xid % 20 == 0 {
            replica.on_turn_end(at(1), &mut out);
            replica.on_tick(at(1), &mut out);
        }
        while !out.disk.is_empty() {
            for effect in std::mem::take(&mut out.disk) {
                if matches!(effect, DiskEffect::SnapshotOpen { .. }) && xid > 0 {
                    begun.push(replica.core.journal().stats().bytes);
                }
                effect.done().into_iter().for_each(|news| replica.on_disk(news, at(1), &mut out));
            }
        }
    }
    begun
}

#[test]
fn by_bytes_a_large_tree_is_not_written_out_for_every_few_records() {
    assert!(snapshots_of_a_large_tree(false).len() >= 40);
    let begun = snapshots_of_a_large_tree(true);
    let is_apart = |pair: &[u64]| (500_000..1_100_000).contains(&(pair[1] - pair[0]));
    assert!(begun.len() >= 5 && begun.windows(2).all(is_apart), "{begun:?}");
}

#[derive(PartialEq)]
enum DiskMode {
    Answers,
    Stalls,
}

/// The queue for a disk that does not answer is bounded, and the server goes on when it does.
#[test]
fn a_standalone_server_turns_clients_away_when_too_much_waits_for_its_disk() {
    let settings = Settings { segment_bytes: 16 << 10, ..settings_of(None) };
    let Booted { mut replica, effects: mut out, .. } = boot(&NoMedia, settings, 1, at(0)).unwrap();
    let turn = |replica: &mut Replica, out: &mut Effects, disk: DiskMode| {
        replica.on_turn_end(at(1), out);
        while disk == DiskMode::Answers && !out.disk.is_empty() {
            for effect in std::mem::take(&mut out.disk) {
                if let Some(news) = effect.done() {
                    replica.on_disk(news, at(1), out);
                }
            }
        }
        let entries = std::mem::take(&mut out.mail).into_iter().flat_map(|(_, mail)| match mail {
            ToShard::Batch(entries) => entries.to_vec(),
            _ => Vec::new(),
        });
        entries.filter_map(|entry| entry.answer).map(|answer| answer.kind).collect::<Vec<_>>()
    };
    let origin = connect(&mut replica, 0, SessionId::NONE, 40_000, at(1));
    assert!(matches!(turn(&mut replica, &mut out, DiskMode::Answers)[..], [AnswerKind::Granted { .. }]));
    let session = only_session(&replica);
    let write = |replica: &mut Replica, out: &mut Effects, xid: i32| {
        let body = set_data_body("/", &[0; 10_000]);
        let submit = Submit { origin, session, xid: Xid(xid), op: OpCode::SetData, body, ids: Vec::new().into() };
        replica.on_mail(ToReplica::Submit(submit), at(1), out);
    };
    let mut turned_away = 0;
    for xid in 0..200 {
        write(&mut replica, &mut out, xid);
        let replies = turn(&mut replica, &mut out, DiskMode::Stalls);
        turned_away += replies.iter().filter(|kind| matches!(kind, AnswerKind::Hangup)).count();
    }
    assert!(turned_away > 100 && replica.core.journal().queued_batches() <= limits::JOURNAL_BATCHES_MAX + 1);
    let answered = turn(&mut replica, &mut out, DiskMode::Answers).len();
    assert_eq!(answered + turned_away, 200);
    write(&mut replica, &mut out, 200);
    assert!(matches!(turn(&mut replica, &mut out, DiskMode::Answers)[..], [AnswerKind::Reply { error: None, .. }]));
}

const VIEW: &str = "server.1=a:1:2:participant;0.0.0.0:3\nserver.2=b:1:2:participant\nversion=0";

pub(super) fn member() -> EnsembleSettings {
    let defaults = EnsembleSettings::defaults(ServerId(1), View::parse(VIEW).unwrap().into(), TICK_MS);
    EnsembleSettings {
        catch_up: CatchUp { snapshot_size_factor: None, ..defaults.catch_up },
        observer_election_delay_ms: 0,
        field_bytes_max: 1 << 20,
        ..defaults
    }
}

/// Each server writes its own list of servers to `/zookeeper/config`, so the digest must exclude that znode.
#[test]
fn a_member_shows_the_members_outside_the_digest() {
    let (alone, member) = (replica(), start(Some(member()), 7));
    let node = member.tree().get(path::CONFIG).unwrap();
    let stat = node.stat();
    assert_eq!(node.data(), Some(VIEW.as_bytes()));
    assert_eq!((stat.version, stat.aversion, stat.mzxid, stat.czxid), (-1, -1, Zxid::ZERO, Zxid::ZERO));
    assert_eq!((stat.mtime, stat.ctime), (at(7).wall, WallMs(0)));
    assert_eq!(member.tree().digest(), alone.tree().digest());
    assert_eq!(alone.tree().get(path::CONFIG).unwrap().data(), Some(&b""[..]));
}

/// Shortcuts to a replica's internals.
impl Replica {
    fn member(&self) -> &Member {
        self.member.as_ref().expect("a member")
    }

    fn orders_writes(&self) -> bool {
        self.member().role.orders_writes()
    }

    fn service(&self) -> Service {
        self.member().clients.service()
    }

    /// The election is over.
    fn on_decided(&mut self, leader: ServerId, now: Now, out: &mut Effects) {
        let member = self.member.as_mut().expect("a member");
        member.elect(leader, &mut Turn { core: &mut self.core, now, out });
    }
}
