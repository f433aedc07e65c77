//! Tests each stage of a learner (rows) against each packet from the leader and each answer from the disk (columns).
//!
//! A cell names the next stage. `=` means that nothing happens, `+` means the same stage with some effect, and `x`
//! means that the learner leaves the leader.

use ringkeeper_state::journal::Durable;
use ringkeeper_wire::base::{Instant, ServerId, Zxid, assert_stages};
use ringkeeper_wire::codec::peer::{LeaderInfo, PROTOCOL_VERSION, Packet, PacketKind};

use super::{Learner, LearnerEffect, Summary};

const GRID: &str = "             LEADERINFO   DIFF         TRUNC        SNAP         PROPOSAL     COMMIT       NEWLEADER    UPTODATE     PING         promised     truncated    settled      adopted
Dialling     =            =            =            =            x            +            =            =            =            =            =            =            =
Registering  Promising    x            x            x            x            x            x            x            x            =            =            =            =
Promising    =            =            =            =            x            +            =            =            =            Summarized   =            =            =
Summarized   x            Syncing      Truncating   Streaming    x            x            x            x            x            =            =            =            =
Truncating   =            =            =            =            =            =            =            =            =            =            Syncing      =            =
Streaming    +            +            +            +            +            +            +            +            +            =            =            =            =
Syncing      =            =            =            =            +            +            Settling     =            =            =            =            =            =
Settling     =            =            =            =            +            +            =            =            =            =            =            Adopting     =
Adopting     =            =            =            =            +            +            =            =            =            =            =            =            Ready
Ready        =            =            =            =            +            +            =            Live         +            =            =            =            =
Live         =            =            =            =            +            +            =            =            +            =            =            =            =
Over         =            =            =            =            =            =            =            =            =            =            =            =            =
";

const EPOCH: Zxid = Zxid(1 << 32);
const NOW: Instant = Instant(0);

#[test]
fn the_grid_is_as_printed() {
    assert_stages(GRID, reach, name, handle);
}

#[test]
fn only_consecutive_commits_share_an_effect() {
    let zxids = [1, 2, 3, 5, 5, (1 << 32) + 1, (1 << 32) + 2, i64::MAX, i64::MIN];
    let bytes = zxids.map(|zxid| Packet::bare_record(PacketKind::Commit, Zxid(zxid))).concat();
    let mut out = Vec::new();
    reach("Live").on_bytes(&bytes, NOW, &mut out);
    let runs = out.iter().map(|effect| match effect {
        LearnerEffect::Commit { first, last } => Vec::from_iter(first.0..=last.0),
        other => panic!("{other:?}"),
    });
    assert_eq!(Vec::from_iter(runs), [&zxids[..3], &[5], &[5], &zxids[5..7], &[i64::MAX], &[i64::MIN]]);
}

/// Builds a learner in this stage.
fn reach(stage: &str) -> Learner {
    let summary = Summary { accepted: 0, current: 0, last: Zxid::ZERO, cannot_cut: false, config_version: 0 };
    let mut learner = Learner::new(ServerId(1), ServerId(2), false, summary, (1000, 500), NOW);
    let path: &[&str] = match stage {
        "Dialling" => &[],
        "Registering" => &["connected"],
        "Promising" => &["connected", "LEADERINFO"],
        "Summarized" => &["connected", "LEADERINFO", "promised"],
        "Truncating" => &["connected", "LEADERINFO", "promised", "TRUNC"],
        "Streaming" => &["connected", "LEADERINFO", "promised", "SNAP"],
        "Over" => &["connected", "DIFF"],
        _ => &["connected", "LEADERINFO", "promised", "DIFF", "NEWLEADER", "settled", "adopted", "UPTODATE"],
    };
    for event in path {
        if name(&learner) == stage {
            break;
        }
        handle(&mut learner, event);
    }
    learner
}

fn name(learner: &Learner) -> String {
    format!("{:?}", learner.stage)
}

/// Applies the event, and returns whether it produced any effect.
fn handle(learner: &mut Learner, event: &str) -> bool {
    let mut out = Vec::new();
    let mut receive = |packet: Packet| learner.on_bytes(&packet.to_bytes(), NOW, &mut out);
    match event {
        "LEADERINFO" => {
            let info = LeaderInfo { protocol_version: PROTOCOL_VERSION };
            receive(Packet::with(PacketKind::LeaderInfo, EPOCH, info.encode()));
        }
        "DIFF" => receive(Packet::bare(PacketKind::Diff, EPOCH)),
        "TRUNC" => receive(Packet::bare(PacketKind::Trunc, EPOCH)),
        "SNAP" => receive(Packet::bare(PacketKind::Snap, EPOCH)),
        "PROPOSAL" => receive(Packet::with(PacketKind::Proposal, EPOCH.next(), "txn".into())),
        "COMMIT" => receive(Packet::bare(PacketKind::Commit, EPOCH)),
        "NEWLEADER" => receive(Packet::bare(PacketKind::NewLeader, EPOCH)),
        "UPTODATE" => receive(Packet::bare(PacketKind::UpToDate, EPOCH)),
        "PING" => receive(Packet::bare(PacketKind::Ping, EPOCH)),
        "connected" => learner.on_connected(NOW, &mut out),
        "promised" => learner.on_promised(NOW, &mut out),
        "truncated" => learner.on_truncated(NOW, &mut out),
        "settled" => learner.on_settled(&Durable::of(Zxid::ZERO), &mut out),
        "adopted" => learner.on_adopted(NOW, &mut out),
        other => panic!("no such event: {other}"),
    }
    !out.is_empty()
}
