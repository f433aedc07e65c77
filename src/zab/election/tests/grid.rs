//! Tests each election stage (rows) against each event (columns), for server 2 of three voters.
//!
//! A cell names the next stage. `=` means that nothing happens, and `+` means the same stage with some effect. In
//! `Finalizing` a quorum agrees, and the server waits for a better vote.

use std::collections::BTreeSet;
use std::sync::Arc;

use ringkeeper_state::journal::Durable;
use ringkeeper_wire::base::{Instant, ServerId, Zxid, assert_stages};
use ringkeeper_wire::codec::vote::PeerState;

use super::{Election, ElectionSettings, notification_of};
use crate::view::tests::view_of;

const GRID: &str = "            worse      agrees      better      earlier  later      follows    leads  no_data  refuses  time     look
Proposing   +          Finalizing  Finalizing  +        +          =          =      =        =        +        +
Finalizing  Proposing  =           Following   +        Proposing  Proposing  =      Leading  Leading  Leading  Proposing
Following   +          +           +           +        +          =          =      +        =        =        Proposing
Leading     +          +           +           +        +          =          =      +        =        =        Proposing
";

const NOW: Instant = Instant(0);

#[test]
fn the_grid_is_as_printed() {
    assert_stages(GRID, reach, name, handle);
}

fn reach(stage: &str) -> Election {
    let view = Arc::new(view_of(&[1, 2, 3], &[]));
    let mut election = Election::new(ServerId(2), view, ElectionSettings::default(), NOW);
    let path: &[&str] = match stage {
        "Proposing" => &["look"],
        "Finalizing" => &["look", "agrees"],
        "Following" => &["look", "follows", "leads"],
        "Leading" => &["look", "agrees", "time"],
        other => panic!("no such stage: {other}"),
    };
    path.iter().for_each(|event| _ = handle(&mut election, event));
    election
}

fn name(election: &Election) -> String {
    match election.state {
        PeerState::Looking if election.decide_at.is_some() => "Finalizing".to_owned(),
        PeerState::Looking => "Proposing".to_owned(),
        role => format!("{role:?}"),
    }
}

/// Applies the event, and returns whether it produced any effect.
fn handle(election: &mut Election, event: &str) -> bool {
    let mut out = Vec::new();
    let round = election.round;
    let (from, state, leader, zxid, round) = match event {
        "worse" => (1, PeerState::Looking, 1, 0, round),
        "agrees" => (1, PeerState::Looking, 2, 0, round),
        "better" => (3, PeerState::Looking, 3, 0, round),
        "earlier" => (3, PeerState::Looking, 3, 0, round - 1),
        "later" => (1, PeerState::Looking, 1, 0, round + 1),
        "follows" => (1, PeerState::Following, 3, 0, round),
        "leads" => (3, PeerState::Leading, 3, 0, round),
        "no_data" => (3, PeerState::Looking, 3, -1, round),
        "refuses" => {
            election.on_unreachable(BTreeSet::from([ServerId(3)]), NOW, &mut out);
            return !out.is_empty();
        }
        "time" => {
            election.on_tick(NOW.plus_ms(1_000), &mut out);
            return !out.is_empty();
        }
        "look" => {
            election.look(Some(&Durable::of(Zxid::ZERO)), 0, NOW, &mut out);
            return !out.is_empty();
        }
        other => panic!("no such event: {other}"),
    };
    election.on_notification(ServerId(from), notification_of(state, leader, zxid, round, 0), NOW, &mut out);
    !out.is_empty()
}
