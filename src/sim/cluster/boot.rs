//! Starts and stops simulated members, and checks that a restarted member has lost no durable data.
//!
//! A member that finds its disk damaged starts with zxid -1.

use ringkeeper_machines::replica::{EmptyDisk, TreeLimit, prepared_zxid};
use ringkeeper_machines::shard::{Pool, Shard};
use ringkeeper_state::tree::Tree;
use ringkeeper_wire::base::{Zxid, limits};
use ringkeeper_wire::marks::mark;

use super::Sabotage;
use super::file_faults::FileFaultState;
use super::machine::{Machine, Start};
use super::member::{PendingFaults, Server, Stop};
use super::serving::Serving;
use super::world::{Cluster, MemberEvent, WorldEvent};
use crate::disk::Disk;
use crate::failure::{Failure, violation};

impl<M: Machine> Cluster<M> {
    /// Starts the member from its disk, unless it is running or must stay down. Checks the recovered state, creates the
    /// shards and starts their timers.
    pub(super) fn boot(&mut self, member: usize) -> Result<(), Failure> {
        if self.members[member].server.is_some() || self.liveness.kept_down.contains(&member) {
            return Ok(());
        }
        let seed = self.rng.next();
        // An operator may have moved the files before any start.
        if M::IS_REAL_REPLICA {
            self.members[member].disk.copy_without_sync();
        }
        let this = &self.members[member];
        let now = this.clock.now(self.now_us);
        let booted = M::boot(&self.boot_inputs(member, &this.disk, seed), now);
        let mut booted = match booted {
            Ok(booted) => booted,
            Err(error) => return self.on_boot_refused(member, &error.what),
        };
        self.report_initial_free_space(member, &mut booted);
        let zxid = booted.zxid;
        self.trace(|| format!("member {member} boots at {zxid:#x}, {}", booted.report));
        let written_version = self.members[member].epochs.list_version;
        if let Some(version) = booted.machine.list_version().filter(|version| *version < written_version) {
            return Err(violation!(
                [36],
                "member {member} restarts with config {version:#x}, but had written {written_version:#x}"
            ));
        }
        self.members[member].file_faults.is_damaged = zxid < 0 && M::IS_REAL_REPLICA;
        // After an injected file fault, a member that accepts its disk must still have its old epochs.
        match zxid {
            0.. => self.check_trusted_epochs(member, booted.machine.epochs())?,
            _ => self.members[member].file_faults.epochs_before_damage = None,
        }
        self.check_boot(member, zxid, booted.machine.tree())?;
        let pool = Pool::default();
        let shards: Vec<Shard> = (0..self.plan.shard_count)
            .map(|shard| {
                let tree = booted.machine.tree().replicate();
                let mut settings = self.plan.shard_settings(shard);
                settings.passwords =
                    ringkeeper_state::session::Passwords::of_member(&self.members[member].epochs.secret);
                // Cache listings from three children on, because the trees are small.
                (settings.cached_children_min, settings.pool) = (3, Some(pool.clone()));
                Shard::new(settings, tree, Zxid(zxid.max(0)), now.mono)
            })
            .collect();
        let boot_us = self.now_us;
        let this = &mut self.members[member];
        let serving = Serving::new(shards.len(), self.plan.votes.len(), zxid.max(0), boot_us);
        let server = Server::new(booted.machine, shards, zxid.max(0), serving);
        let lists = this.epochs.lists.clone();
        this.votes = lists.as_ref().map_or(self.plan.votes[member], |it| !it.views.active.is_observer(it.own.id));
        this.server = Some(Server { lists, ..server });
        (this.has_started, this.is_powered_off, this.started_at_us) = (true, false, boot_us);
        self.expiry.allow_lost_touches_until(self.now_us);
        self.schedule_for_member(member, 0, MemberEvent::ReplicaTick);
        for shard in 0..usize::from(self.plan.shard_count) {
            self.load_rules(member, shard);
            self.schedule_for_member(member, 0, MemberEvent::ShardTick { shard });
        }
        // Do what a real server does at its start: begin recording which client makes each write, pass in the members'
        // shared key and the ensemble identity, and record any damage in the file `has-journal`.
        self.begin_writer_notes(member);
        self.load_members_key(member);
        self.load_ensemble_identity(member);
        self.record_damage_on_disk(member);
        self.carry_out(member, booted.effects)
    }

    /// The settings and files with which a member starts. `disk` is its own disk, or a changed copy.
    pub(super) fn boot_inputs<'a>(&'a self, member: usize, disk: &'a Disk, seed: u64) -> Start<'a> {
        let this = &self.members[member];
        let mut settings = self.plan.replica_settings(member);
        settings.rules.enforce_quota &= !self.is_sabotaged(Sabotage::QuotaIgnored);
        Start {
            // Whether the member votes if its disk is empty. `IsNew` votes, and `MayBeNew` votes only if all voters are
            // empty. `IsNotNew` waits for a leader's data. It is for a disk that was replaced rather than damaged.
            empty_disk: if self.is_sabotaged(Sabotage::TrustsEmptyDisks) {
                EmptyDisk::IsNew
            } else if self.plan.doubts_empty_disks {
                EmptyDisk::MayBeNew
            } else if this.has_lost_data && this.flip.is_none() && this.file_faults.epochs_before_damage.is_none() {
                EmptyDisk::IsNotNew
            } else {
                EmptyDisk::IsNew
            },
            settings: ringkeeper_machines::replica::Settings {
                apache_keeps_ttl_znodes: true,
                tree_limit: match self.is_sabotaged(Sabotage::TreeWithoutLimit) {
                    true => TreeLimit::NONE,
                    false => self.plan.tree_limit(member),
                },
                purges_when_full: !self.is_sabotaged(Sabotage::NeverPurges),
                snapshots_by_bytes: self.plan.snapshots_by_bytes,
                // `run_history_thread` turns this on later. Before that, a purge would wait in vain for the list of
                // files to keep.
                spares_history: false,
                // The round trip time from which a follower may commit without waiting for COMMIT. Random runs do that
                // always or never.
                early_commit_from_us: if self.plan.is_scripted {
                    Some(2_000)
                } else {
                    (self.options.seed % 2 == 1).then_some(0)
                },
                leader_priority: u8::from(self.plan.priority_member == Some(member)),
                backlog_bytes_max: self.plan.backlog_bytes_max.unwrap_or(limits::BACKLOG_BYTES_MAX),
                leader_timeout_ms: self
                    .plan
                    .leader_timeout_ms
                    .filter(|_| member == 0)
                    .unwrap_or(limits::LEADER_TIMEOUT_MS),
                ..settings
            },
            seed,
            disk,
            epochs: &this.epochs,
        }
    }

    /// Checks that the state after a boot has all that was on the disk, and nothing that was never written
    /// (invariants 31, 33).
    fn check_boot(&mut self, member: usize, zxid: i64, tree: &Tree) -> Result<(), Failure> {
        let this = &mut self.members[member];
        let old_first_segment = this.first_segment;
        this.read_snapshot_heads();
        if this.file_faults.lost_writes.is_some() && zxid == this.durable {
            return Ok(());
        }
        if this.first_segment > old_first_segment {
            // A snapshot that replaces the lineage was renamed into place just as the power failed. The old data no
            // longer counts, so the member needs only that snapshot's zxid.
            let snapshot_zxid = this
                .disk
                .snapshot_headers()
                .filter(|head| head.floor.0 == this.first_segment)
                .map(|head| head.zxid.0)
                .min();
            this.durable = snapshot_zxid.unwrap_or(this.durable);
        }
        if let Some(flip) = this.flip.take() {
            if zxid < 0 {
                // The member has noticed the damage. The rest of its data does not count.
                (this.durable, this.logged_zxid, this.first_segment) = (0, 0, 0);
                return Ok(());
            }
            // The member has not noticed the flipped bit, so the checks below require all its data. Flip the bit back,
            // so that no later read finds it.
            this.disk.toggle_bit(flip);
            this.has_lost_data = false;
        }
        if !M::IS_REAL_REPLICA {
            if zxid < this.durable {
                return Err(format!("member {member} restarts at {zxid}, {} was on its disk", this.durable).into());
            }
            (this.durable, this.logged_zxid) = (zxid, zxid);
            return Ok(());
        }
        // A damaged disk, or one from `backup restore --data-dir`. Either is legitimate only after an injected fault.
        if zxid < 0 || Zxid(zxid) == prepared_zxid(Zxid::ZERO) {
            if !this.has_lost_data {
                return Err(violation!([35], "member {member} starts without usable data, but its disk is intact"));
            }
            // At the next start the disk is still without a lineage, unless a leader has sent one.
            (this.durable, this.logged_zxid, this.first_segment) = (0, 0, 0);
            return Ok(());
        }
        if !this.has_lost_data && !self.ground_truth.lineage_contains(zxid, this.durable) {
            return Err(violation!([33], "member {member} restarts at {zxid:#x}, {:#x} was on its disk", this.durable));
        }
        let digest = tree.digest();
        match self.ground_truth.digest(zxid) {
            None if self.ground_truth.lacks_digest(zxid) => {}
            None => {
                return Err(violation!([20], "member {member} restarts at {zxid:#x}, which nobody proposed"));
            }
            Some(expected) if expected != digest => {
                return Err(violation!(
                    [2, 34],
                    "member {member} restarts at {zxid:#x} with digest {digest}, expected {expected}"
                ));
            }
            Some(_) => {}
        }
        // A write in flight has survived the crash. The file `has-journal`, which records the journal's end, does not
        // cover it yet. The member could not notice its loss, so damage no files until that file is updated.
        if zxid > this.durable && mark("a start finds records that no note names") {
            this.file_faults.suspend_until_next_progress();
        }
        (this.durable, this.logged_zxid) = (zxid, zxid);
        if self.plan.is_standalone() {
            self.ground_truth.forget_after(zxid);
            self.ground_truth.on_durable(member, zxid);
            return self.check_standalone_boot(member, zxid, tree);
        }
        self.ground_truth.on_durable(member, zxid);
        Ok(())
    }

    /// Simulates a power failure of a member. Chance decides which unsynced writes survive. The other members get no
    /// notice.
    pub(super) fn fail_power(&mut self, member: usize) -> Result<(), Failure> {
        self.stop_member(member, Stop::PowerFailure);
        let downtime_us = self.rng.between(1_000, 2 * self.plan.fault_interval_us);
        self.schedule_in(downtime_us, WorldEvent::Boot { member });
        Ok(())
    }

    /// The process is killed: its sockets are reset at once.
    pub(super) fn kill(&mut self, member: usize) {
        if self.members[member].server.is_none() {
            return;
        }
        self.stop_member(member, Stop::Kill);
        let downtime_us = self.rng.between(1_000, self.plan.fault_interval_us);
        self.schedule_in(downtime_us, WorldEvent::Boot { member });
    }

    /// Stops the process without scheduling a restart. Unsynced writes may be lost, even after a kill.
    pub(super) fn stop_member(&mut self, member: usize, stop: Stop) {
        self.expiry.allow_lost_touches_until(self.now_us);
        self.summary.crashes += 1;
        let this = &mut self.members[member];
        // A stalled disk and hostile connections outlast the process. Other pending faults are dropped.
        this.faults = PendingFaults {
            stalled_until: this.faults.stalled_until,
            impersonated_at: this.faults.impersonated_at,
            ..PendingFaults::default()
        };
        this.server = None;
        this.incarnation += 1;
        this.is_powered_off = stop == Stop::PowerFailure;
        this.early_reported_epochs.clear();
        this.ranges.clear();
        this.early_reported_batches.clear();
        this.snapshot_was_dropped = false;
        this.file_faults.kept = Default::default();
        let report = this.disk.fail_power(&mut self.disk_rng);
        this.epochs.fail_power(&mut self.disk_rng);
        self.trace(|| {
            format!("member {member} {}: {report}", if stop == Stop::Kill { "is killed" } else { "loses power" })
        });
        self.corrupt_disk(member);
        self.fail_wires(member, stop);
        self.fail_connections(member, stop);
    }

    /// Damages a byte of the log or of a snapshot. Returns whether there was one.
    pub(super) fn damage_disk(&mut self, member: usize) -> bool {
        let hides_damage = self.is_sabotaged(Sabotage::HidesDamage);
        let this = &mut self.members[member];
        let Some(flip) = this.disk.flip(&mut self.disk_rng) else { return false };
        if hides_damage {
            this.disk.forget_from(flip);
            this.epochs.progress_files = [None; 2];
        }
        (this.has_lost_data, this.flip) = (true, Some(flip));
        self.summary.damaged_disks += 1;
        self.trace(|| format!("a bit is flipped on the disk of member {member}: {flip:?}"));
        true
    }

    /// Replaces the disk by an empty one.
    pub(super) fn lose_disk(&mut self, member: usize) {
        self.trace(|| format!("member {member} gets an empty disk"));
        self.summary.lost_disks += 1;
        let this = &mut self.members[member];
        (this.disk, this.flip) = (Disk::default(), None);
        this.epochs.lose();
        this.file_faults = FileFaultState::default();
        (this.has_lost_data, this.durable, this.logged_zxid, this.first_segment) = (true, 0, 0, 0);
    }
}
