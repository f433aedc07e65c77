//! The liveness model of `elections.md`: if the network is stable and some voter can lead, a leader is established.
//!
//! `world.rs` describes the faults, and `run.rs` runs the real [`Election`](crate::Election) under them.

mod run;
mod world;

use ringkeeper_wire::base::SplitMix64;
use ringkeeper_wire::{marks, tier};

use self::run::Run;
use self::world::{Change, Network, SLOW_DISK_MS, World};

/// Enough for every voter to fail once with the longest waits.
const WITHIN_MS: u64 = 180_000;

/// The time until a leader is established. `before` is another network, and how long it lasts.
fn election_ms(world: &World, before: Option<(Network, u64)>) -> Option<u64> {
    let mut run = Run::new(world.clone());
    if let Some((network, ms)) = before {
        run.endure(network, ms);
    }
    run.until_established(WITHIN_MS)
}

/// Every world of three voters with logs of two lengths, a pending removal, one distant voter, one broken election
/// connection, any closed quorum ports, and one slow disk.
fn worlds_of_three() -> impl Iterator<Item = World> {
    (0..8 * 4 * 4 * 4 * 64 * 4).map(|mut number: usize| {
        let mut digit = |base| (number % base, number /= base).0;
        let mut world = World::healthy(3);
        world.logs = (0..3).map(|_| digit(2) as i64 + 1).collect();
        world.change = digit(4).checked_sub(1).map(Change::Remove);
        digit(4).checked_sub(1).into_iter().for_each(|far| world.network.round_trips_ms[far] = 400);
        world.network.cuts.extend(digit(4).checked_sub(1).map(|it| [(0, 1), (0, 2), (1, 2)][it]));
        world.network.firewalls = world.pairs().filter(|_| digit(2) == 1).collect();
        digit(4).checked_sub(1).into_iter().for_each(|slow| world.disks_ms[slow] = SLOW_DISK_MS);
        world
    })
}

/// A world of three to five voters, and a period of other network faults before it.
fn drawn_world(seed: u64) -> (World, Option<(Network, u64)>) {
    let mut rng = SplitMix64(seed);
    let world = World::draw(&mut rng);
    let before = (Network::draw(world.logs.len(), &mut rng), rng.below(90_000));
    (world, Some(before).filter(|_| rng.chance(700)))
}

/// The first of `seeds` in whose world a voter can lead, and none is established.
fn stuck_seed(seeds: u64) -> Option<u64> {
    (0..seeds).find(|seed| {
        let (world, before) = drawn_world(*seed);
        world.can_be_led() && election_ms(&world, before).is_none()
    })
}

#[test]
fn three_voters_elect_a_leader_in_every_world() {
    // The step is odd, so that it varies every fault.
    let worlds = worlds_of_three().step_by(if tier::is_second() { 1 } else { 211 });
    for world in worlds.filter(World::can_be_led) {
        assert!(election_ms(&world, None).is_some(), "{world:?}");
    }
}

#[test]
#[ignore = "long"]
fn up_to_five_voters_elect_a_leader_after_other_faults() {
    assert_eq!(stuck_seed(tier::seeds(3_000)).map(|seed| (seed, format!("{:?}", drawn_world(seed)))), None);
}

/// The removal of a near voter is pending, and the distant voter has the longest log. Without the marked rules, the
/// near voters elect each other for ever.
#[test]
fn an_election_by_one_view_with_a_fixed_wait_never_ends() {
    let mut world = World { logs: vec![1, 1, 2], change: Some(Change::Remove(1)), ..World::healthy(3) };
    world.network.round_trips_ms[2] = 600;
    assert!(election_ms(&world, None).is_some_and(|ms| ms < 3_000));
    let (took_ms, _) = marks::record(Some("an election needs both views"), || {
        marks::switch_off("the wait for a better vote backs off");
        marks::switch_off("a server yields after its failed term");
        election_ms(&world, None)
    });
    assert_eq!(took_ms, None);
}

#[test]
#[ignore = "long"]
fn each_rule_is_needed_in_some_world() {
    for rule in [
        "a candidate without a quorum withdraws",
        "a server yields after its failed term",
        "a stalled election ends a yield",
        "the wait for a better vote backs off",
        "a leader is followed on its word",
    ] {
        assert!(marks::record(Some(rule), || stuck_seed(20_000)).0.is_some(), "every world does without: {rule}");
    }
}
