//! Tests each stage of a learner's link (rows) against each event (columns), on the leader of five voters. A second
//! learner goes through the same steps, to complete the quorum.
//!
//! A cell names the next stage. `=` means that nothing happens, `+` means the same stage with some effect, and `x`
//! means that the link is closed.

use ringkeeper_wire::base::{Instant, LinkId, SessionId, Xid, Zxid, assert_stages};
use ringkeeper_wire::codec::peer::{Forwarded, Packet, PacketKind};

use crate::Leader;
use crate::leader::tests::{FROM, TIMING, ack_epoch, elected, leader_of, learner_info};

const GRID: &str = "              FOLLOWERINFO  ACKEPOCH  ACK    PING  REQUEST  unknown  silence
Unidentified  Waiting       x         x      x     x        x        x
Waiting       x             x         x      x     x        x        +
Informed      x             Promised  x      x     x        x        +
Promised      x             x         x      x     x        x        +
Syncing       x             x         Acked  x     x        =        +
Acked         x             x         =      =     x        =        +
Live          x             x         =      =     +        =        x
";

const NOW: Instant = Instant(0);
const LINK: LinkId = LinkId(2);
const BESIDE: LinkId = LinkId(3);

#[test]
fn the_grid_is_as_printed() {
    assert_stages(GRID, reach, name, |leader, event| handle(leader, LINK, event));
}

fn reach(stage: &str) -> Leader {
    let mut leader = leader_of(elected(1, &[2, 3]), &[1, 2, 3, 4, 5]);
    for link in [LINK, BESIDE] {
        leader.on_link(link, FROM, NOW, &mut Vec::new());
    }
    let path = [
        (LINK, "FOLLOWERINFO"),
        (BESIDE, "FOLLOWERINFO"),
        (LINK, "promised"),
        (LINK, "ACKEPOCH"),
        (BESIDE, "ACKEPOCH"),
        (LINK, "adopted"),
        (LINK, "ACK"),
        (BESIDE, "ACK"),
    ];
    for (link, event) in path {
        if name(&leader) == stage {
            break;
        }
        handle(&mut leader, link, event);
    }
    leader
}

fn name(leader: &Leader) -> String {
    leader.learners().get(LINK).map_or("x".to_owned(), |link| format!("{:?}", link.stage))
}

/// Applies the event, and returns whether it produced any effect.
fn handle(leader: &mut Leader, link: LinkId, event: &str) -> bool {
    let (mut out, epoch) = (Vec::new(), Zxid::begin_of(1));
    let packet = match event {
        "FOLLOWERINFO" => learner_info(PacketKind::FollowerInfo, link.0 as i64, 0),
        "ACKEPOCH" => ack_epoch(Zxid::ZERO),
        "ACK" => Packet::bare(PacketKind::Ack, epoch),
        "PING" => Packet::bare(PacketKind::Ping, epoch),
        "REQUEST" => {
            let request = Forwarded { session: SessionId(1), cxid: Xid(1), op: 1, body: Default::default() };
            Packet::with(PacketKind::Request, Zxid::NONE, request.encode())
        }
        "unknown" => Packet::bare(PacketKind::Unknown(99), epoch),
        "promised" => {
            leader.on_promised(NOW, &mut out);
            return true;
        }
        "adopted" => {
            leader.on_adopted(NOW, &mut out);
            for link in [LINK, BESIDE] {
                leader.follow(link, Zxid::ZERO, Zxid::ZERO, "version=0", &mut Vec::new());
            }
            return true;
        }
        "silence" => {
            let ticks = (TIMING.init_ms + TIMING.sync_ms) / 100 + 2;
            (0..ticks).for_each(|tick| leader.on_tick(NOW.plus_ms(100 * tick), &mut out));
            return !out.is_empty();
        }
        other => panic!("no such event: {other}"),
    };
    leader.on_bytes(link, &packet.to_bytes(), NOW, &mut out);
    !out.is_empty()
}
