//! Simulation of an ensemble: a fixed set of seeds on every run, and the proof that the checks can fail.
//!
//! `RINGKEEPER_SEEDS` sets how many, `RINGKEEPER_FIRST` where they begin. `RINGKEEPER_SEED=n cargo test --profile
//! checked --test cluster_simulation replay -- --nocapture` repeats one run.

#[path = "support/seeds.rs"]
mod seeds;

use ringkeeper::sim::{Sabotage, Summary, run};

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
fn rare_seeds_keep_every_promise() {
    let cases = [
        (401_724, "a journal waits at the reserve of a disk that has room beside it"),
        (402_542, "a client sends nothing but a login"),
        (405_319, "a candidate sends and receives nothing"),
        (406_009, "a snapshot lies under the name of a later one"),
        (412_139, "the disk of a successor is slower than a short initLimit"),
        (412_595, "a snapshot comes due on a damaged member"),
        (414_365, "a leader's disk hangs while an observer is promoted"),
        (415_082, "a leader stops receiving before UPTODATE"),
        (612_835, "a silent hostile peer has the id of a member that comes back"),
        (613_895, "power fails again before a start has noted what it found"),
        (700_493, "a multi replaces a closed znode by an open one"),
        (701_069, "snapshots of transactions without a quorum take the last inodes"),
        (900_482, "the operator ends a session that has just ended"),
        (901_898, "a follower without a link holds its clients through a hand-over"),
        (902_220, "the same through a planned epoch"),
        (903_692, "a clock goes back within a gap of the history"),
        (905_547, "the next leader grants a longer timeout than one that is cut off knows"),
    ];
    for (seed, what) in cases {
        if let Err(violation) = run(seed, None) {
            panic!("{what}:\n{violation}");
        }
    }
}

#[test]
fn the_same_seed_gives_the_same_run() {
    seeds::are_repeatable(run);
}

#[test]
fn an_acknowledgement_before_the_disk_is_noticed() {
    seeds::notice(run, Sabotage::AckBeforeDisk, &["33"]);
}

#[test]
fn a_new_leader_acknowledged_early_is_noticed() {
    seeds::notice(run, Sabotage::EpochBeforeDisk, &["23", "24", "33"]);
}

#[test]
fn commits_out_of_order_are_noticed() {
    seeds::notice(run, Sabotage::CommitsOutOfOrder, &["32", "replies come in the order of the requests"]);
}

#[test]
fn an_epoch_on_the_disk_before_its_history_is_noticed() {
    // Some runs end earlier, because a member cannot read its disk at all. They do not show that these invariants are
    // checked.
    let simulate = |seed, sabotage| match run(seed, sabotage) {
        Err(violation) if violation.what.contains("nothing to show for itself") => Ok(Summary::default()),
        ended => ended,
    };
    seeds::notice(simulate, Sabotage::EpochBeforeHistory, &["24", "27", "33"]);
}

#[test]
fn a_history_that_was_cut_off_and_stays_is_noticed() {
    seeds::notice(run, Sabotage::KeepsTruncated, &["24", "27", "31", "33"]);
}

#[test]
fn a_session_expired_after_a_leader_change_is_noticed() {
    seeds::notice(run, Sabotage::ForgetsTouches, &["19", "46", "invariant 49"]);
}

#[test]
fn a_vote_with_a_damaged_log_is_noticed() {
    // Its journal may also go on in the middle of what it does not read.
    seeds::notice(run, Sabotage::HidesDamage, &["33", "although it has been written"]);
}

#[test]
fn a_vote_with_a_file_that_is_empty_missing_or_old_is_noticed() {
    seeds::notice(run, Sabotage::NoNotes, &["invariant 33", "invariant 35"]);
}

#[test]
fn a_vote_with_the_disk_of_another_ensemble_is_noticed() {
    seeds::notice(run, Sabotage::NoIdentities, &["51", "invariant 26"]);
}

#[test]
fn a_vote_with_a_new_disk_in_place_of_a_full_one_is_noticed() {
    // What is lost may be a session, or a promise.
    seeds::notice(run, Sabotage::TrustsEmptyDisks, &["invariant 23", "invariant 26", "invariant 6"]);
}

#[test]
fn a_history_that_shows_proposals_is_noticed() {
    seeds::notice(run, Sabotage::PastShowsProposals, &["invariant 55"]);
}

#[test]
fn a_disk_that_stays_full_of_old_files_is_noticed() {
    seeds::notice(run, Sabotage::NeverPurges, &["invariant 39"]);
}

#[test]
fn a_server_that_runs_out_of_inodes_unawares_is_noticed() {
    seeds::notice(run, Sabotage::CountsNoFiles, &["invariant 39"]);
}

#[test]
fn a_restore_that_brings_sessions_back_is_noticed() {
    seeds::notice(run, Sabotage::RestoresSessions, &["invariant 54"]);
}

#[test]
fn a_member_that_forgets_its_list_of_servers_is_noticed() {
    seeds::notice(run, Sabotage::ForgetsLists, &["invariant 36"]);
}

#[test]
fn a_shard_that_serves_without_a_lease_is_noticed() {
    seeds::notice(run, Sabotage::NoLeases, &["invariant 49"]);
}

#[test]
fn a_write_of_a_connection_that_its_client_has_left_is_noticed() {
    seeds::notice(run, Sabotage::IgnoresMoves, &["invariant 6"]);
}

#[test]
fn a_linearizable_read_without_a_quorum_is_noticed() {
    seeds::notice(run, Sabotage::ReadsWithoutQuorum, &["invariant 58"]);
}

#[test]
fn a_lost_note_that_blames_the_wrong_client_is_noticed() {
    seeds::notice(run, Sabotage::HidesLostNotes, &["invariant 56"]);
}
