//! Simulation of an ensemble whose leaders die under load. `cluster_simulation.rs` tells how to choose the seeds.

use ringkeeper_sim::Sabotage;
use ringkeeper_sim::cluster::run_elections as run;

use crate::seeds;

#[test]
fn no_seed_breaks_a_promise() {
    let (count, total) = seeds::all(run);
    println!(
        "election simulation: {count} seeds, {} dead leaders, {} connections kept with requests in flight, {} ops, \
         {} transactions, {} watch events, {} linearizable reads, {} reads of the past, {} undos, no violation",
        total.crashes,
        total.kept_connections,
        total.replies,
        total.transactions,
        total.events,
        total.linearizable_reads,
        total.past_reads,
        total.undos
    );
    assert!(count < 50 || (total.kept_connections > 2 * count && total.events > 5 * count));
    assert!(count < 50 || total.linearizable_reads > 10 * count);
}

#[test]
fn replay() {
    seeds::replay(run);
}

#[test]
#[ignore = "long"]
fn the_same_seed_gives_the_same_run() {
    seeds::are_repeatable(run);
}

#[test]
#[ignore = "long"]
fn a_write_of_a_connection_that_its_client_has_left_is_noticed() {
    seeds::notice(run, Sabotage::IgnoresMoves, &[6]);
}

#[test]
#[ignore = "long"]
fn a_linearizable_read_without_a_quorum_is_noticed() {
    seeds::notice(run, Sabotage::ReadsWithoutQuorum, &[58]);
}

#[test]
#[ignore = "long"]
fn an_end_of_a_session_that_is_told_before_its_commit_is_noticed() {
    seeds::notice(run, Sabotage::EndsBeforeCommit, &[59]);
}

#[test]
#[ignore = "long"]
fn a_needless_snapshot_for_a_member_that_holds_clients_is_noticed() {
    seeds::notice(run, Sabotage::PrefersSnapshots, &[57]);
}

#[test]
#[ignore = "long"]
fn ignored_access_rules_are_noticed() {
    seeds::notice_ignored_access_rules(run);
}
