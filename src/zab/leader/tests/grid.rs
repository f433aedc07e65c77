//! Tests each stage of a leader (rows) against each event (columns), with three voters.
//!
//! A cell names the next stage. `=` means that nothing happens, `+` means the same stage with some effect, and `x`
//! means that the leader gives up.

use ringkeeper_state::journal::Durable;
use ringkeeper_wire::base::{Instant, LinkId, ServerId, Zxid, assert_stages};
use ringkeeper_wire::codec::peer::{Packet, PacketKind};

use super::{FROM, TIMING, ack_epoch, elected, leader_of, learner_info};
use crate::Leader;

const GRID: &str = "              joins         promised      ACKEPOCH      adopted       ACK           own_disk      voter_gone    disloyal      initLimit
Gathering     Promising     =             =             =             =             =             =             =             x
Promising     =             Acking        +             =             +             =             =             =             x
Acking        +             =             Adopting      =             +             =             =             =             x
Adopting      +             =             +             Synchronizing +             =             =             =             x
Synchronizing +             =             +             =             Established   =             =             =             x
Established   +             =             +             =             =             =             x             =             x
Over          +             =             =             =             =             =             =             =             =
";

const EPOCH: Zxid = Zxid(1 << 32);
const NOW: Instant = Instant(0);
const LINK: LinkId = LinkId(2);

#[test]
fn the_grid_is_as_printed() {
    assert_stages(GRID, reach, name, handle);
}

/// Builds a leader in this stage, with server 2 as the only follower.
fn reach(stage: &str) -> Leader {
    let mut leader = leader_of(elected(1, &[2]), &[1, 2, 3]);
    let path: &[&str] = match stage {
        "Over" => &["initLimit"],
        _ => &["joins", "promised", "ACKEPOCH", "adopted", "ACK"],
    };
    for event in path {
        if name(&leader) == stage {
            break;
        }
        handle(&mut leader, event);
    }
    leader
}

fn name(leader: &Leader) -> String {
    format!("{:?}", leader.stage)
}

/// Applies the event, and returns whether it produced any effect.
fn handle(leader: &mut Leader, event: &str) -> bool {
    let mut out = Vec::new();
    match event {
        "joins" => {
            // Server 3, if server 2 is there already.
            let server = if leader.learners().has(LINK) { 3 } else { 2 };
            let packet = learner_info(PacketKind::FollowerInfo, server, 0);
            leader.on_link(LinkId(server as u64), FROM, NOW, &mut out);
            leader.on_bytes(LinkId(server as u64), &packet.to_bytes(), NOW, &mut out);
        }
        "promised" => leader.on_promised(NOW, &mut out),
        "ACKEPOCH" => leader.on_bytes(LINK, &ack_epoch(Zxid::ZERO).to_bytes(), NOW, &mut out),
        "adopted" => {
            leader.on_adopted(NOW, &mut out);
            leader.follow(LINK, Zxid::ZERO, Zxid::ZERO, "version=0", &mut Vec::new());
        }
        "ACK" => leader.on_bytes(LINK, &Packet::bare(PacketKind::Ack, EPOCH).to_bytes(), NOW, &mut out),
        "own_disk" => leader.on_own_durable(&Durable::of(Zxid::ZERO), &mut out),
        "voter_gone" => {
            leader.learners_mut().on_gone(LINK);
            leader.on_tick(NOW.plus_ms(TIMING.tick_ms), &mut out);
        }
        "disloyal" => leader.on_voter_looks(ServerId(2), true, NOW, &mut out),
        "initLimit" => {
            (0..=TIMING.init_ms / 100 + 1).for_each(|tick| leader.on_tick(NOW.plus_ms(100 * tick), &mut out))
        }
        other => panic!("no such event: {other}"),
    }
    !out.is_empty()
}
