//! The plan of a simulation run: the server settings and the kinds of faults that its seed selects.
//!
//! Names that end in `_us` are in microseconds.
//!
//! `rng.clone().fork()` draws a value without advancing `rng`, so that the seed's other choices stay the same.

use std::collections::BTreeMap;
use std::sync::Arc;

use ringkeeper_machines::replica::{
    self, CatchUp, EnsembleSettings, ReaperSettings, ReconfigSettings, SnapshotSettings, Timeouts, TreeLimit,
};
use ringkeeper_machines::shard;
use ringkeeper_state::prep::Rules;
use ringkeeper_wire::base::{HashSecret, ServerId, ShardId};
use ringkeeper_wire::marks::mark;
use ringkeeper_zab::{ElectionSettings, Member, MemberAddress, View};

use super::peers::{ELECTION_PORT, OBSERVERS_PORT, QUORUM_PORT, host};
use super::quorum::QuorumRule;
use crate::capacity::Capacity;
use crate::rng::Rng;

const DISK_BYTES_MIN: u64 = 1 << 20;

#[derive(Clone, Debug, Default)]
pub(crate) struct Plan {
    /// Whether each member votes, by index.
    pub votes: Vec<bool>,
    pub shard_count: u16,
    pub client_count: usize,
    pub tick_ms: i32,
    pub init_limit: u32,
    pub sync_limit: u32,
    /// How long faults are injected.
    pub duration_ms: u64,
    /// Whether TTL znodes are enabled.
    pub extended_types: bool,
    /// The age at which a container that never had a child is deleted.
    pub never_used_ms: Option<i64>,
    /// The interval of the search for expired containers and TTL znodes.
    pub reap_interval_ms: u64,
    pub snap_count: u64,
    pub retain_count: usize,
    /// The typical delay of messages between a replica and its shards.
    pub mail_lag_us: u64,
    /// How long output with only watch events waits before it is sent, as on a real server under load.
    pub send_lag_us: Option<u64>,
    /// The time that it takes to read a snapshot back, beside the disk's usual latency.
    pub read_back_us: u64,
    /// Typical latencies: between client and server, between members, and of a disk request.
    pub net_delay_us: u64,
    pub peer_delay_us: u64,
    pub disk_delay_us: u64,
    /// Mean time between requests of a client.
    pub think_us: u64,
    /// The maximum number of bytes queued on a connection between members. Beyond it, the connection is reset.
    pub wire_bytes_max: usize,
    pub leader_serves: bool,
    /// How many committed transactions are kept in memory for learners. The number is low, so that the disk and
    /// snapshots are used, too.
    pub commit_log_count: usize,
    /// Whether a leader may synchronize learners from its journal on disk.
    pub log_sync: bool,
    // Faults. Each occurs only in some runs, so that it also occurs without the others.
    pub kills: bool,
    pub power_failures: bool,
    pub partitions: bool,
    /// Partitions may block only one direction.
    pub one_way: bool,
    /// Connections between members break.
    pub bad_wires: bool,
    /// Connections of clients break, and clients stop reading.
    pub bad_network: bool,
    pub pauses: bool,
    pub clock_skew: bool,
    pub clock_jumps: bool,
    /// Disks of a minority are damaged or replaced by empty ones.
    pub lost_disks: bool,
    /// Disks stop working for a while.
    pub stalls: bool,
    pub failing_writes: bool,
    /// All members lose their power at once.
    pub blackouts: bool,
    /// Observers learn from followers.
    pub observer_masters: bool,
    /// A hostile peer connects to the members' ports, sometimes from a member's machine.
    pub hostile_peers: bool,
    pub hostile_peer_is_near: bool,
    /// The ensemble uses hierarchical quorums.
    pub has_groups: bool,
    /// Learners are always sent the whole state.
    pub snapshots_only: bool,
    /// Members without a leader serve read-only clients.
    pub read_only_mode: bool,
    /// Observers have a log.
    pub observers_log: bool,
    /// Faults are aimed at members that are synchronizing or changing their role.
    pub targeted_faults: bool,
    /// After the faults, a member comes back under load.
    pub busy: bool,
    /// The number of transactions after which the zxid rolls over into a new epoch. `u32::MAX` means never.
    pub epoch_txns_max: u32,
    /// How many members always wait for better votes at the end of an election, as Apache ZooKeeper does.
    pub apache_like_count: usize,
    /// The additional time for writing an epoch file, compared with a journal batch.
    pub epoch_file_us: u64,
    /// The size of a journal segment. It is mostly so small that a run fills several segments.
    pub segment_bytes: u64,
    /// A member with an empty disk may have lost its data, so it votes only if all voters are empty.
    pub doubts_empty_disks: bool,
    /// Hostile connections reach the client port.
    pub hostile_clients: bool,
    /// Half of the clients use TLS.
    pub secure: bool,
    /// Clients set quotas, and the servers enforce them.
    pub quotas: bool,
    /// The lowest memory limit for a member's tree. Some members have a limit that is 50 % higher.
    pub tree_bytes_max: Option<u64>,
    /// Snapshots are triggered by journal size, as when `snapCount` is not set.
    pub(crate) snapshots_by_bytes: bool,
    /// Creating a journal segment often fails with a fatal error.
    pub full_disk: bool,
    /// The size of every disk, if it is limited. No periodic purge runs in that case.
    pub disk_bytes: Option<u64>,
    /// The maximum number of segments and snapshots on a disk.
    pub disk_files: Option<u64>,
    /// Other programs fill disks for a while.
    pub filled_disks: bool,
    pub failing_snapshots: bool,
    /// Bytes change on the disk of a standalone server.
    pub corrupt_bytes: bool,
    /// The longest time from one fault to the next.
    pub fault_interval_us: u64,
    /// The index into [`SLICES`] for the first member and shard. The others take the following entries.
    pub first_slice: usize,
    /// The longest transaction, in bytes. In some runs clients ask for longer ones.
    pub record_bytes_max: usize,
    /// A session is known only to its member until its client creates an ephemeral.
    pub local_sessions: bool,
    /// The list of servers changes.
    pub reconfigs: bool,
    /// The initial list of servers has a version. Otherwise, with `reconfigs`, the first leader assigns one.
    pub is_numbered: bool,
    /// Leadership is handed over, and members are stopped in an orderly way.
    pub hand_overs: bool,
    /// Members come back with imported data.
    pub imports: bool,
    /// At the end a minority fails for good.
    pub lasting_faults: bool,
    /// TCP never gives up, and the longer a path was blocked, the later it tries again.
    pub backs_off: bool,
    /// The longest pause before a vote is sent again.
    pub vote_again_ms: u64,
    /// The session ids of all members have the same top byte, as with the server ids 1, 257 and 513.
    pub shares_byte: bool,
    /// The only fault is the death of leaders.
    pub(crate) only_elections: bool,
    /// Crash loops, and pauses, cuts and slow disks that come again and again.
    pub(crate) recurring_faults: bool,
    /// `ringkeeper.leaderTimeoutMs` of the first member. The others have the default.
    pub(crate) leader_timeout_ms: Option<u64>,
    /// The member with a `ringkeeper.leaderPriority`.
    pub(crate) priority_member: Option<usize>,
    /// Overrides the server's limit for bytes queued for a learner. It also sets the send window between members.
    pub(crate) backlog_bytes_max: Option<usize>,
    /// How long a member takes to rebuild its tree from disk. `None` means a random time of up to a tick.
    pub(crate) reload_us: Option<u64>,
    /// The members generate a session secret. Otherwise they use ZooKeeper's passwords.
    pub(crate) shares_secret: bool,
    /// A scripted scenario controls the clients, instead of the random workload.
    pub(crate) is_scripted: bool,
}

/// The sizes of journal segments, one of which a run selects.
const SEGMENT_BYTES: [u64; 4] = [32 << 10, 128 << 10, 512 << 10, 4 << 20];

/// How many items a server processes per step of incremental work. The small values force several steps.
const SLICES: [usize; 3] = [1, 5, 4096];

/// A number of znodes that hardly any run exceeds.
const ZNODES: u64 = 300;

/// This is 100 expiries a second. The simulated clients can abandon about 40 sessions a second while a disk stalls.
const EXPIRIES_PER_TICK_MIN: usize = 5;

/// The number of groups of voters, in the runs that have groups.
const GROUPS: usize = 3;

/// Draws a memory limit for the tree. It ranges from less than an empty tree to more than most runs need.
fn draw_tree_limit(mut rng: Rng) -> Option<u64> {
    rng.chance(150).then(|| rng.between(1_000, 30_000))
}

const DISK_FILES_MIN: u64 = 10;

/// For each member, whether it votes.
fn draw_votes(rng: &mut Rng) -> Vec<bool> {
    let voters = *rng.pick(&[3, 3, 3, 4, 5, 5]);
    let observers = rng.below(3).min(7 - voters) as usize;
    let mut votes = vec![true; voters as usize];
    votes.resize(voters as usize + observers, false);
    votes
}

impl Plan {
    pub(crate) fn draw(rng: &mut Rng) -> Plan {
        let plan = Plan::draw_short_ticks(rng);
        // Some runs use ZooKeeper's usual timeouts. These are so long that ringkeeper's own failure detection acts
        // first.
        let usual = Plan { tick_ms: 2_000, init_limit: 10, sync_limit: 5, lasting_faults: true, ..plan.clone() };
        let plan = if rng.chance(80) { usual } else { plan };
        let disk_bytes = rng.chance(150).then(|| rng.between(DISK_BYTES_MIN, 3 * DISK_BYTES_MIN));
        let mut files_rng = rng.clone().fork();
        let disk_files = (disk_bytes.is_some() && files_rng.chance(400)).then(|| files_rng.between(DISK_FILES_MIN, 24));
        Plan { disk_bytes, disk_files, filled_disks: rng.chance(150), ..plan }
    }

    pub(super) fn draw_lost_disks(rng: &mut Rng) -> Plan {
        Plan { lost_disks: true, ..Plan::draw(rng) }
    }

    pub(super) fn draw_session_secret(rng: &mut Rng) -> Plan {
        Plan { shares_secret: true, ..Plan::draw(rng) }
    }

    /// A run with the smallest disks that [`Plan::draw`] gives.
    pub(super) fn draw_small_disks(rng: &mut Rng) -> Plan {
        Plan { disk_bytes: Some(DISK_BYTES_MIN), ..Plan::draw(rng) }
    }

    /// A run whose disks run out of files before they run out of bytes.
    pub(super) fn draw_few_files(rng: &mut Rng) -> Plan {
        Plan { disk_bytes: Some(100 * DISK_BYTES_MIN), disk_files: Some(DISK_FILES_MIN), ..Plan::draw(rng) }
    }

    /// A short run with settings under which members keep their clients through an election.
    pub(super) fn draw_elections(rng: &mut Rng) -> Plan {
        Plan {
            only_elections: true,
            reload_us: Some(rng.below(100_000)),
            client_count: rng.between(3, 6) as usize,
            tick_ms: *rng.pick(&[400, 2_000]),
            sync_limit: 5,
            think_us: *rng.pick(&[60_000, 150_000]),
            segment_bytes: *rng.pick(&SEGMENT_BYTES[..2]),
            commit_log_count: *rng.pick(&[5, 50, 500]),
            epoch_txns_max: u32::MAX,
            leader_serves: true,
            snapshots_only: false,
            hostile_peers: false,
            targeted_faults: false,
            failing_writes: false,
            failing_snapshots: false,
            full_disk: false,
            ..Plan::draw_short_ticks(rng)
        }
    }

    /// A run of elections with observers, in which a leader keeps few transactions in memory.
    pub(super) fn draw_late_learners(rng: &mut Rng) -> Plan {
        let votes = vec![true, true, true, false, false];
        Plan { votes, commit_log_count: 5, log_sync: true, observer_masters: false, ..Plan::draw_elections(rng) }
    }

    /// Whether this client gives its member no reason to end its connection.
    pub(super) fn is_steady(&self, client: usize) -> bool {
        self.only_elections && !client.is_multiple_of(3)
    }

    /// Whether this client behaves as a real library does; see `libraries.rs`.
    pub(super) fn is_library(&self, client: usize) -> bool {
        !self.only_elections && client % 3 == 2
    }

    /// Whether disks and connections can take values that are long enough for the server's zero-copy replies.
    pub(super) fn has_long_values(&self) -> bool {
        self.disk_bytes.is_none() && self.segment_bytes >= 512 << 10 && self.wire_bytes_max > 1 << 20
    }

    /// A run with short ticks and large disks.
    fn draw_short_ticks(rng: &mut Rng) -> Plan {
        Plan {
            votes: draw_votes(rng),
            shard_count: rng.between(1, 3) as u16,
            client_count: rng.between(2, 6) as usize,
            tick_ms: *rng.pick(&[100, 200, 400]),
            // Sometimes far longer than an election may take.
            init_limit: *rng.pick(&[5, 7, 10, 50]),
            sync_limit: rng.between(2, 5) as u32,
            duration_ms: rng.between(3_000, 12_000),
            extended_types: rng.chance(700),
            never_used_ms: rng.chance(500).then(|| rng.between(100, 3_000) as i64),
            reap_interval_ms: rng.between(200, 2_000),
            snap_count: rng.between(10, 300),
            retain_count: rng.between(1, 4) as usize,
            mail_lag_us: *rng.pick(&[1, 20, 500]),
            net_delay_us: *rng.pick(&[20, 200, 2_000]),
            peer_delay_us: *rng.pick(&[20, 200, 2_000]),
            disk_delay_us: *rng.pick(&[20, 300, 3_000]),
            think_us: *rng.pick(&[5_000, 15_000, 40_000]),
            // Never less than one synchronization needs. Otherwise a learner could never be synchronized.
            wire_bytes_max: *rng.pick(&[1 << 20, 4 << 20, 16 << 20]),
            leader_serves: rng.chance(800),
            commit_log_count: *rng.pick(&[5, 50, 500]),
            log_sync: rng.chance(700),
            kills: rng.chance(600),
            power_failures: rng.chance(600),
            partitions: rng.chance(600),
            one_way: rng.chance(400),
            bad_wires: rng.chance(500),
            bad_network: rng.chance(400),
            pauses: rng.chance(400),
            clock_skew: rng.chance(400),
            clock_jumps: rng.chance(300),
            lost_disks: rng.chance(300),
            stalls: rng.chance(300),
            failing_writes: rng.chance(150),
            blackouts: rng.chance(150),
            observer_masters: rng.chance(500),
            hostile_peers: rng.chance(300),
            hostile_peer_is_near: rng.chance(500),
            has_groups: rng.chance(150),
            snapshots_only: rng.chance(100),
            read_only_mode: rng.chance(200),
            observers_log: rng.chance(700),
            targeted_faults: rng.chance(400),
            busy: rng.chance(300),
            epoch_txns_max: if rng.chance(300) { rng.between(20, 150) as u32 } else { u32::MAX },
            apache_like_count: if rng.chance(300) { 1 } else { 0 },
            epoch_file_us: *rng.pick(&[0, 0, 60_000]),
            segment_bytes: *rng.pick(&SEGMENT_BYTES),
            doubts_empty_disks: rng.chance(500),
            hostile_clients: rng.chance(300),
            secure: rng.chance(300),
            quotas: rng.chance(300),
            tree_bytes_max: draw_tree_limit(rng.clone().fork()),
            snapshots_by_bytes: rng.clone().fork().fork().chance(300),
            full_disk: rng.chance(100),
            failing_snapshots: rng.chance(150),
            fault_interval_us: 800_000,
            record_bytes_max: if rng.chance(150) { rng.between(4_000, 8_000) as usize } else { 2 << 20 },
            local_sessions: rng.chance(150),
            reconfigs: rng.chance(400),
            is_numbered: rng.chance(700),
            hand_overs: rng.chance(400),
            imports: rng.chance(200),
            lasting_faults: rng.chance(500),
            backs_off: rng.chance(500),
            vote_again_ms: *rng.pick(&[2_000, 60_000]),
            shares_byte: rng.chance(200),
            recurring_faults: rng.chance(400),
            leader_timeout_ms: rng.chance(200).then(|| rng.between(200, 450)),
            backlog_bytes_max: rng.clone().fork().chance(400).then_some(2 << 20),
            send_lag_us: rng.clone().fork().fork().chance(300).then_some(2_000),
            read_back_us: if rng.clone().fork().fork().fork().chance(250) { 300_000 } else { 0 },
            ..Plan::default()
        }
    }

    /// A plan for a standalone server, with more faults in less time.
    pub(crate) fn draw_standalone(rng: &mut Rng) -> Plan {
        let plan = Plan::draw(rng);
        Plan {
            votes: vec![true],
            shard_count: rng.between(1, 4) as u16,
            client_count: rng.between(2, 5) as usize,
            duration_ms: rng.between(2_000, 6_000),
            think_us: *rng.pick(&[3_000, 10_000, 30_000]),
            power_failures: rng.chance(800),
            // Expiry is checked to the microsecond.
            clock_skew: false,
            lost_disks: false,
            has_groups: false,
            local_sessions: false,
            reconfigs: false,
            hand_overs: false,
            imports: false,
            tick_ms: plan.tick_ms.min(400),
            hostile_clients: rng.chance(500),
            failing_snapshots: rng.chance(300),
            corrupt_bytes: rng.chance(300),
            fault_interval_us: 150_000,
            first_slice: rng.index(SLICES.len()),
            ..plan
        }
    }

    pub(crate) fn is_standalone(&self) -> bool {
        self.votes.len() == 1
    }

    /// The items per step for the member or shard with this index.
    fn slice(&self, number: usize) -> usize {
        SLICES[(self.first_slice + number) % SLICES.len()]
    }

    /// The smallest step of background work with which a server can still keep its promises. A real server always has
    /// steps of 4,096 znodes.
    fn znodes_at_once_min(&self) -> usize {
        if self.is_standalone() {
            // The step also limits the expiries per tick, and the lateness of each expiry is checked.
            return if mark("expiry keeps up with the clients") { EXPIRIES_PER_TICK_MIN } else { 1 };
        }
        // Each step of a snapshot waits for the disk, and a learner must get the whole snapshot within initLimit.
        let init_us = u64::from(self.init_limit) * self.tick_ms as u64 * 1000;
        (ZNODES * self.disk_delay_us).div_ceil(init_us) as usize
    }

    fn voters(&self) -> impl Iterator<Item = usize> {
        self.votes.iter().enumerate().filter(|(_, votes)| **votes).map(|(member, _)| member)
    }

    /// Whether observers learn from followers.
    pub(crate) fn has_observer_masters(&self) -> bool {
        self.observer_masters && (self.votes.contains(&false) || self.reconfigs)
    }

    pub(crate) fn quorum_rule(&self) -> QuorumRule {
        if !self.has_groups {
            return QuorumRule::from(self.voters().fold(0u64, |all, member| all | 1 << member));
        }
        let mut groups = vec![0; GROUPS];
        self.voters().for_each(|member| groups[member % GROUPS] |= 1 << member);
        QuorumRule::of_groups(groups)
    }

    /// How long a connected member takes to report its active sessions to the leader, in microseconds. An observer's
    /// report may pass through a follower.
    pub(crate) fn touch_delay_us(&self) -> u64 {
        let ways = if self.observer_masters { 2 } else { 1 };
        ways * (self.tick_ms as u64 * 1000 + 100_000)
    }

    /// The time allowed for a connected majority to elect a leader and synchronize (invariant 39), in microseconds. It
    /// covers detecting the failure, one failed attempt, and one successful attempt.
    pub(crate) fn election_us(&self) -> u64 {
        let ticks = u64::from(2 * self.init_limit + 2 * self.sync_limit);
        ticks * self.tick_ms as u64 * 1000 + 10_000_000
    }

    /// Like [`Plan::election_us`], if the leader is known to be gone. It covers several waits of 200 ms for votes, half
    /// a second of failed connection attempts, and writing the epoch files.
    pub(crate) fn fail_over_us(&self) -> u64 {
        3_000_000 + 20 * (self.epoch_file_us + 10 * self.disk_delay_us + 10 * self.peer_delay_us)
    }

    /// Whether a client with this session timeout must stay connected through a handover or zxid rollover. No lease is
    /// renewed during such a change, so the lease must outlast it. A timeout of 0 means that the handshake has not been
    /// answered yet.
    pub(crate) fn outlasts_a_new_epoch(&self, timeout_ms: i32) -> bool {
        // The lease may be 150 ms old at the start. The change then writes four epoch files, and waits for disks and
        // messages.
        let takes_us = 150_000 + 4 * self.epoch_file_us + 50 * (self.disk_delay_us + self.peer_delay_us);
        // The client's last request may already be a quarter of the timeout old.
        // So count on only 70 % of the timeout, converted to microseconds.
        timeout_ms == 0 || timeout_ms as u64 * 700 > takes_us
    }

    /// The members' memory limits for the tree. `None` in runs with a low `record_bytes_max`, because the model could
    /// not predict which of the two limits rejects a write first.
    pub(crate) fn capacity(&self) -> Option<Capacity> {
        let lowest = self.tree_bytes_max.filter(|_| self.record_bytes_max > 1 << 20)?;
        let highest = if self.is_standalone() { lowest } else { lowest + lowest / 2 };
        // The replica and each shard have their own index of the tree.
        Some(Capacity { lowest, highest, indexes: 1 + u64::from(self.shard_count) })
    }

    pub(crate) fn tree_limit(&self, member: usize) -> TreeLimit {
        let Some(Capacity { lowest, highest, .. }) = self.capacity() else { return TreeLimit::NONE };
        TreeLimit { bytes: if member.is_multiple_of(2) { lowest } else { highest }, ..TreeLimit::NONE }
    }

    /// The top byte of the session ids that the member issues.
    pub(crate) fn session_byte(&self, member: usize) -> u8 {
        if self.shares_byte { 1 } else { member as u8 + 1 }
    }

    pub(crate) fn replica_settings(&self, member: usize) -> replica::Settings {
        let standalone = replica::Settings::defaults(self.tick_ms as u64, self.shard_count);
        let settings = match self.ensemble_settings(member) {
            Some(ensemble) => standalone.in_ensemble(ensemble),
            None => standalone,
        };
        replica::Settings {
            rules: Rules { extended_types: self.extended_types, enforce_quota: self.quotas, ..settings.rules },
            server_id: self.session_byte(member),
            // Each member has its own secret, so the checks notice a result that depends on the secret.
            hash_secret: HashSecret(member as u64 + 1),
            znodes_at_once: self.slice(member).max(self.znodes_at_once_min()),
            segment_bytes: self.segment_bytes,
            record_bytes_max: self.record_bytes_max,
            snapshots: SnapshotSettings {
                snap_count: self.snap_count,
                snap_bytes: None,
                retain_count: self.retain_count,
                purge_interval_ms: self.disk_bytes.is_none().then_some(700),
            },
            reaper: ReaperSettings {
                check_interval_ms: self.reap_interval_ms,
                max_never_used_ms: self.never_used_ms.map(|ms| ms as u64),
                ..settings.reaper
            },
            ..settings
        }
    }

    /// The members of the ensemble; `None` for a standalone server.
    pub(crate) fn view(&self) -> Option<View> {
        if self.is_standalone() {
            return None;
        }
        let members = self.votes.iter().enumerate().map(|(index, votes)| {
            let id = ServerId(index as i64 + 1);
            let address = MemberAddress { host: host(index), quorum_port: QUORUM_PORT, election_port: ELECTION_PORT };
            (id, Member { id, addresses: vec![address], observer: !votes, client: None, secure_client: None })
        });
        let group = |member: usize| (ServerId(member as i64 + 1), (member % GROUPS) as i64 + 1);
        let groups = if self.has_groups { self.voters().map(group).collect() } else { BTreeMap::new() };
        Some(View {
            members: members.collect(),
            groups,
            weights: BTreeMap::new(),
            version: i64::from(self.reconfigs && self.is_numbered),
        })
    }

    fn ensemble_settings(&self, member: usize) -> Option<EnsembleSettings> {
        let defaults =
            EnsembleSettings::defaults(ServerId(member as i64 + 1), Arc::new(self.view()?), self.tick_ms as u64);
        let (init_ticks, sync_ticks) = (u64::from(self.init_limit), u64::from(self.sync_limit));
        Some(EnsembleSettings {
            timeouts: Timeouts {
                init_ticks,
                sync_ticks,
                connect_ticks: init_ticks,
                preamble_ms: sync_ticks * defaults.tick_ms,
                ..defaults.timeouts
            },
            election: ElectionSettings {
                notification_interval_max_ms: self.vote_again_ms,
                waits_always: member < self.apache_like_count,
                ..ElectionSettings::default()
            },
            reconfig: self.reconfigs.then(|| ReconfigSettings {
                voters_min: 2,
                own: defaults.own().clone(),
                client_ports: Default::default(),
                can_serve_tls: true,
                offered: None,
            }),
            drain_per_second: 1,
            // Member 1 has a low `jute.maxbuffer`. It must still accept the longer transactions of the other members.
            field_bytes_max: if member == 1 { 1024 } else { defaults.field_bytes_max },
            epoch_txns_max: self.epoch_txns_max,
            leader_serves: self.leader_serves,
            local_sessions: self.local_sessions,
            local_sessions_upgrading: self.local_sessions,
            read_only_mode: self.read_only_mode,
            catch_up: CatchUp {
                commit_log_count: self.commit_log_count,
                snapshot_size_factor: self.log_sync.then_some(0.33),
                force_snapshot: self.snapshots_only,
                ..defaults.catch_up
            },
            observers_sync: self.observers_log,
            observer_master_port: self.observer_masters.then_some(OBSERVERS_PORT),
            ..defaults
        })
    }

    pub(crate) fn shard_settings(&self, shard: u16) -> shard::Settings {
        let mut settings = shard::Settings::defaults(ShardId(shard), self.shard_count, self.tick_ms);
        settings.serves_from_start = self.is_standalone();
        settings.words = ringkeeper_machines::admin::Whitelist::parse(Some("*"), false);
        settings.entries_at_once = self.slice(usize::from(shard));
        if settings.entries_at_once < ringkeeper_wire::base::limits::ENTRIES_AT_ONCE {
            // Shrink the time budgets too: a turn fits `entries_at_once` events, and a few requests per connection.
            settings.turn_nanos = 100 * settings.entries_at_once as u64;
            settings.visit_nanos = 10_000;
        }
        settings
    }
}
