//! Simulation of an ensemble: a fixed set of seeds in every test run, and the proof that the checks can fail.
//!
//! `RINGKEEPER_SEEDS` sets how many, `RINGKEEPER_FIRST` where they begin. `RINGKEEPER_SEED=n cargo test
//! --test simulated cluster_simulation::replay -- --nocapture` repeats one simulation run.

use ringkeeper_sim::{Sabotage, run};

use crate::seeds;

#[test]
fn no_seed_breaks_a_promise() {
    let (count, total) = seeds::all(run);
    println!(
        "cluster simulation: {count} seeds, {} ops, {} transactions, {} epochs, {} reconfigurations, {} hand-overs, {} recoveries, \
         {} imports, {} restores, {} crashes, {} partitions, {} lost \
         and {} damaged disks, {} lasting faults, {} connections kept through an election, {} moved sessions, {} expired, \
         {} ended by the operator, {} linearizable reads, {} reads of the past, {} undos, no violation; {} ms from healing to service on average",
        total.replies,
        total.transactions,
        total.epochs,
        total.reconfigs,
        total.hand_overs,
        total.recoveries,
        total.imports,
        total.restores,
        total.crashes,
        total.partitions,
        total.lost_disks,
        total.damaged_disks,
        total.lasting_faults,
        total.kept_connections,
        total.moves,
        total.expired,
        total.ended_sessions,
        total.linearizable_reads,
        total.past_reads,
        total.undos,
        total.elections_ms / count
    );
    // A world in which nothing happens keeps every promise.
    assert!(total.replies > count * 50 && total.transactions > count * 30 && total.epochs > count);
    assert!(count < 50 || (total.crashes > count && total.partitions > count / 2 && total.moves > count));
    assert!(count < 50 || (total.undos > count && total.ended_sessions > count / 25));
    assert!(count < 50 || total.kept_connections > count / 25);
    assert!(count < 50 || (total.lasting_faults > count / 8 && total.restores > count / 50));
    assert!(
        count < 50 || (total.reconfigs > count / 4 && total.hand_overs > count / 4 && total.recoveries > count / 4)
    );
    assert!(
        count < 50 || (total.mastered > count / 4 && total.damaged_disks > count / 50 && total.imports > count / 10)
    );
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
fn an_acknowledgement_before_the_disk_is_noticed() {
    seeds::notice(run, Sabotage::AckBeforeDisk, &[33]);
}

#[test]
#[ignore = "long"]
fn a_new_leader_acknowledged_early_is_noticed() {
    seeds::notice(run, Sabotage::EpochBeforeDisk, &[23, 24, 33]);
}

#[test]
#[ignore = "long"]
fn commits_out_of_order_are_noticed() {
    seeds::notice(run, Sabotage::CommitsOutOfOrder, &[32]);
}

#[test]
#[ignore = "long"]
fn an_epoch_on_the_disk_before_its_history_is_noticed() {
    seeds::notice(run, Sabotage::EpochBeforeHistory, &[24, 27, 33]);
}

#[test]
#[ignore = "long"]
fn a_history_that_was_truncated_and_stays_is_noticed() {
    seeds::notice(run, Sabotage::KeepsTruncated, &[24, 27, 31, 33]);
}

#[test]
#[ignore = "long"]
fn a_session_expired_after_a_leader_change_is_noticed() {
    seeds::notice(run, Sabotage::ForgetsTouches, &[19, 46, 49]);
}

#[test]
#[ignore = "long"]
fn a_vote_with_a_damaged_log_is_noticed() {
    seeds::notice(run, Sabotage::HidesDamage, &[33]);
}

#[test]
#[ignore = "long"]
fn a_vote_with_a_file_that_is_empty_missing_or_old_is_noticed() {
    seeds::notice(run, Sabotage::NoNotes, &[33, 35]);
}

#[test]
#[ignore = "long"]
fn a_vote_with_the_disk_of_another_ensemble_is_noticed() {
    seeds::notice(run, Sabotage::NoIdentities, &[51, 26]);
}

#[test]
#[ignore = "long"]
fn a_vote_with_a_new_disk_in_place_of_a_full_one_is_noticed() {
    // What is lost may be a session, or a promise.
    seeds::notice(run, Sabotage::TrustsEmptyDisks, &[23, 26, 6]);
}

#[test]
#[ignore = "long"]
fn a_history_that_shows_proposals_is_noticed() {
    seeds::notice(run, Sabotage::PastShowsProposals, &[55]);
}

#[test]
#[ignore = "long"]
fn a_disk_that_stays_full_of_old_files_is_noticed() {
    seeds::notice(run, Sabotage::NeverPurges, &[39]);
}

#[test]
#[ignore = "long"]
fn a_server_that_runs_out_of_inodes_unawares_is_noticed() {
    seeds::notice(run, Sabotage::CountsNoFiles, &[39]);
}

#[test]
#[ignore = "long"]
fn a_restore_that_brings_sessions_back_is_noticed() {
    seeds::notice(run, Sabotage::RestoresSessions, &[54]);
}

#[test]
#[ignore = "long"]
fn a_member_that_forgets_its_list_of_servers_is_noticed() {
    seeds::notice(run, Sabotage::ForgetsLists, &[36]);
}

#[test]
#[ignore = "long"]
fn a_shard_that_serves_without_a_lease_is_noticed() {
    seeds::notice(run, Sabotage::NoLeases, &[49]);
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
fn a_lost_note_that_blames_the_wrong_client_is_noticed() {
    seeds::notice(run, Sabotage::HidesLostNotes, &[56]);
}

#[test]
#[ignore = "long"]
fn ignored_access_rules_are_noticed() {
    seeds::notice_ignored_access_rules(run);
}
