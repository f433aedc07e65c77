//! The world itself on trial: with a machine so simple that every promise of the network and the disk can be counted.

use super::super::run::{Options, Violation};
use super::Summary;
use super::flood::Flood;
use super::plan::Plan;
use super::world::Cluster;

/// Three to seven members that only talk to each other.
fn flooded(seed: u64) -> Result<Summary, Violation> {
    let options = Options { seed, sabotage: None, trace: false };
    let world = Cluster::<Flood>::new(options, |rng| {
        let plan = Plan::draw(rng);
        Plan {
            client_count: 0,
            night_ms: plan.night_ms.min(4_000),
            lost_disks: false,
            bad_network: false,
            imports: false,
            ..plan
        }
    });
    world.run("none")
}

#[test]
fn streams_keep_their_order_and_disks_what_they_have() {
    let mut total = Summary::default();
    for seed in 1..=60 {
        match flooded(seed) {
            Ok(summary) => total += summary,
            Err(violation) => panic!("\n{violation}"),
        }
    }
    assert!(total.crashes > 60 && total.partitions > 30 && total.steps > 100_000, "{total:?}");
}

#[test]
fn the_same_seed_is_the_same_night() {
    for seed in 1..6 {
        let nights = [(); 2].map(|()| flooded(seed).map_err(|violation| violation.what));
        assert_eq!(nights[0], nights[1]);
    }
}
