//! Simulates an ensemble of three to seven members, or a standalone server, with its network, disks, clocks and
//! clients.
//! One seed determines all settings, requests and faults.
//!
//! ```text
//!   faults: power, kills, partitions, bad disks         liveness: healing, and what must follow
//!     |                                                   |
//!   world --- driver: effects of a member's replica --- peers: dials, bytes, ends of wires --- network
//!     |          |                                        |
//!   clients,   shards: the output of every connection   link_checker: every packet between leader
//!   workload   (client_checker)                         and learner, as it leaves
//!                \                                       /
//!                 ledger: every proposal, the committed path, which disk has what (model, write_model)
//! ```
//!
//! A run has up to three phases:
//!
//! 1. Anything may fail, as long as a majority of voters keeps its disks. No acknowledged write may be lost, and no
//!    client may see a wrong state.
//! 2. In the *liveness phase*, the faults end for a majority. It must soon serve clients and agree on one state.
//! 3. In half of the runs, a minority then fails permanently (`lasting_faults`).
//!
//! A standalone server has no leader, and everything on its disk is committed. Some of its runs corrupt the disk
//! (`corruption`), and its session expiry is checked more exactly (`standalone_expiry`).
//!
//! The checks are independent of the server's Zab code, and have their own packet decoder.

mod abandoned;
mod access;
mod admission;
mod boot;
mod checks;
mod clients;
mod corruption;
mod digest;
mod driver;
mod ended_sessions;
mod epochs;
mod expiry;
mod fail_over;
mod faults;
mod file_faults;
#[cfg(test)]
mod flood;
mod full_disks;
mod hiccups;
mod hostile_clients;
mod hostile_peer;
mod imports;
mod lasting_faults;
mod leases;
mod ledger;
mod libraries;
mod link_checker;
mod liveness;
mod machine;
mod member;
mod network;
mod operator;
mod packets;
mod past;
mod peers;
mod plan;
mod quorum;
mod recovery;
mod restores;
mod rewinds;
mod rollbacks;
mod routes;
mod sabotages;
#[cfg(test)]
mod scenarios;
mod serving;
mod set_aside;
mod shards;
mod shared_session;
mod standalone_expiry;
mod targeted_faults;
#[cfg(test)]
mod tests;
mod world;
mod writers;

use plan::Plan;
use ringkeeper_machines::replica::Replica;
pub(crate) use world::Cluster;

pub use super::run::Options;
use super::run::{Violation, run_traced};

/// A bug that a test injects through the simulated driver, to prove that the checks find it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Sabotage {
    /// A batch is reported as written while it is only queued.
    AckBeforeDisk,
    /// An epoch file is reported as written while it is only queued. So NEWLEADER is acknowledged too early.
    EpochBeforeDisk,
    /// During a synchronization, batches are reported as written at once. So currentEpoch becomes durable before the
    /// transactions do.
    EpochBeforeHistory,
    /// The snapshot that replaces a lineage is reported as published, but the old lineage stays valid.
    KeepsTruncated,
    /// A learner's shards get committed batches in a wrong order.
    CommitsOutOfOrder,
    /// The second and later leaders do not learn which sessions their learners have touched.
    ForgetsTouches,
    /// A damaged log is truncated at the damage, as if it had ended there, and the member votes with the rest.
    HidesDamage,
    /// A member whose disk was replaced by an empty one votes like a new member (ZOOKEEPER-2325).
    TrustsEmptyDisks,
    /// The disk says that a write is synced and keeps it in its cache: only a power failure shows it.
    LyingDisk,
    /// A watch event leaves after the reply that it should precede.
    EventAfterReply,
    /// Hard quotas are not enforced.
    QuotaIgnored,
    /// A shard serves requests without first applying the commits in its mailbox.
    LooksTooLate,
    /// A new list of servers is reported as written, but the member starts with its first one again.
    ForgetsLists,
    /// Shards receive no leases, and serve until their replica stops them.
    NoLeases,
    /// The progress files are missing.
    NoNotes,
    /// Members have no ensemble identity.
    NoIdentities,
    /// A segment is packed before it is complete.
    PacksTooEarly,
    /// The tree grows beyond its limit.
    TreeWithoutLimit,
    /// A server deletes nothing when its own files have filled its disk.
    NeverPurges,
    /// A server is not told that its disk runs out of inodes.
    CountsNoFiles,
    /// A restore brings back the sessions of the backup, and their ephemerals.
    RestoresSessions,
    /// The history treats everything on a member's disk as committed.
    PastShowsProposals,
    /// Some records of which client made each transaction are lost, and their file does not mark the gap.
    HidesLostNotes,
    /// A member keeps a connection through an election although its session has moved.
    IgnoresMoves,
    /// A member serves linearizable reads without asking its leader or a quorum.
    ReadsWithoutQuorum,
    /// The operator is told that a session has ended when that is only proposed.
    EndsBeforeCommit,
    /// A learner with waiting clients gets a snapshot, because its missing transactions are larger than the snapshot.
    PrefersSnapshots,
}

/// The counters of a run.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Summary {
    pub steps: u64,
    pub replies: u64,
    pub events: u64,
    pub transactions: u64,
    /// How many epochs were established.
    pub epochs: u64,
    /// Committed changes of the list of servers.
    pub reconfigs: u64,
    /// How often a leader began to hand its leadership over.
    pub hand_overs: u64,
    /// Lost quorums that were recovered, on copies of the disks.
    pub recoveries: u64,
    /// Disks that were exported and imported again.
    pub imports: u64,
    /// Backups that have replaced all data.
    pub restores: u64,
    pub crashes: u64,
    pub lost_disks: u64,
    pub damaged_disks: u64,
    /// How often a standalone server refused to start from a corrupted disk.
    pub refused_boots: u64,
    pub partitions: u64,
    /// How often an observer has connected to a follower.
    pub mastered: u64,
    pub snapshots: u64,
    pub expired: u64,
    /// How often a session has moved to another member.
    pub moves: u64,
    /// The time from the end of the faults until every client had completed a write, in milliseconds.
    pub elections_ms: u64,
    /// Members that failed for good.
    pub lasting_faults: u64,
    /// Connections that had requests in flight when their leader was killed, and got all answers.
    pub kept_connections: u64,
    /// Reads that were checked for linearizability.
    pub linearizable_reads: u64,
    /// States of the past, and undos to them, that were compared with the model.
    pub past_reads: u64,
    pub undos: u64,
    /// Sessions whose end was confirmed to the operator.
    pub ended_sessions: u64,
}

impl std::ops::AddAssign for Summary {
    fn add_assign(&mut self, other: Summary) {
        self.steps += other.steps;
        self.replies += other.replies;
        self.events += other.events;
        self.transactions += other.transactions;
        self.epochs += other.epochs;
        self.reconfigs += other.reconfigs;
        self.hand_overs += other.hand_overs;
        self.recoveries += other.recoveries;
        self.imports += other.imports;
        self.restores += other.restores;
        self.crashes += other.crashes;
        self.lost_disks += other.lost_disks;
        self.damaged_disks += other.damaged_disks;
        self.refused_boots += other.refused_boots;
        self.partitions += other.partitions;
        self.mastered += other.mastered;
        self.snapshots += other.snapshots;
        self.expired += other.expired;
        self.moves += other.moves;
        self.elections_ms += other.elections_ms;
        self.lasting_faults += other.lasting_faults;
        self.kept_connections += other.kept_connections;
        self.linearizable_reads += other.linearizable_reads;
        self.past_reads += other.past_reads;
        self.undos += other.undos;
        self.ended_sessions += other.ended_sessions;
    }
}

/// Simulates an ensemble with `seed`. After a violation the run is repeated, to return it with a trace.
pub fn run(seed: u64, sabotage: Option<Sabotage>) -> Result<Summary, Box<Violation>> {
    // These bugs show only on full or lost disks, which few ordinary runs have.
    let draw = match sabotage {
        Some(Sabotage::NeverPurges) => Plan::draw_small_disks,
        Some(Sabotage::CountsNoFiles) => Plan::draw_few_files,
        Some(Sabotage::HidesDamage | Sabotage::TrustsEmptyDisks | Sabotage::NoIdentities) => Plan::draw_lost_disks,
        // These are not the seeds of the shared session, whose client computes its password.
        None if seed % 10 % 4 == 3 => Plan::draw_session_secret,
        _ => Plan::draw,
    };
    run_traced(Options { seed, sabotage, trace: false }, |options| {
        Cluster::<Replica>::new(options, draw).run("cluster_simulation")
    })
}

/// As [`run`], but the only fault is that one leader after the other dies. In each run connections must survive that.
pub fn run_elections(seed: u64, sabotage: Option<Sabotage>) -> Result<Summary, Box<Violation>> {
    // This bug shows only if a late learner needs the leader's journal, which is rare in ordinary runs.
    let draw =
        if sabotage == Some(Sabotage::PrefersSnapshots) { Plan::draw_late_learners } else { Plan::draw_elections };
    run_traced(Options { seed, sabotage, trace: false }, |options| {
        Cluster::<Replica>::new(options, draw).run("election_simulation")
    })
}

/// As [`run`], for a standalone server.
pub fn run_alone(seed: u64, sabotage: Option<Sabotage>) -> Result<Summary, Box<Violation>> {
    run_traced(Options { seed, sabotage, trace: false }, |options| {
        Cluster::<Replica>::new(options, Plan::draw_standalone).run("simulation")
    })
}
