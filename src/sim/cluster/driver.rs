//! Connects a member's replica to the simulated disk, network and shards.
//!
//! This driver passes news to the replica, and carries out its effects. The power may fail after any effect. Tests
//! inject sabotages here.

use ringkeeper_machines::replica;
use ringkeeper_machines::replica::{
    EpochFile, JournalRange, PeerEffect, PeerNews, RangeEffect, RangeNews, ReadEffect, ReadNews, ReloadOrder,
};
use ringkeeper_state::journal::{Batch, DiskEffect, DiskNews};
use ringkeeper_state::mail::{ToReplica, ToShard};
use ringkeeper_wire::base::{LinkId, Now, ShardId};
use ringkeeper_wire::codec::txn;

use super::Sabotage;
use super::machine::{Machine, MemberMedia};
use super::member::Member;
use super::world::{Cluster, MemberEvent, WorldEvent};
use crate::disk::{Preparing, records};
use crate::failure::{Failure, violation};

impl<M: Machine> Cluster<M> {
    /// Delivers an event, unless the member has restarted since it was scheduled. Postpones it if its target is paused.
    pub(super) fn dispatch_to_member(
        &mut self,
        member: usize,
        incarnation: u32,
        news: MemberEvent,
    ) -> Result<(), Failure> {
        let this = &self.members[member];
        let Some(server) = this.server.as_ref().filter(|_| this.incarnation == incarnation) else { return Ok(()) };
        let resumes_at_us = match &news {
            MemberEvent::MailAtShard { shard }
            | MemberEvent::ShardTick { shard }
            | MemberEvent::ShardContinues { shard } => server.paused_until[*shard],
            // The disk keeps working while the process is paused.
            MemberEvent::BatchBecomesDurable => 0,
            _ => server.replica_paused_until(),
        };
        if resumes_at_us > self.now_us {
            self.schedule_at(resumes_at_us, WorldEvent::Member { member, incarnation, news });
            return Ok(());
        }
        match news {
            MemberEvent::MailAtShard { shard } => self.mail_at_shard(member, shard),
            MemberEvent::ShardTick { shard } => self.shard_tick(member, shard),
            MemberEvent::ShardContinues { shard } => {
                self.members[member].server.as_mut().map(|server| server.shards_with_work.remove(&shard));
                self.shard_turn(member, shard, |machine, now, out| machine.on_turn_end(now, out))
            }
            MemberEvent::MailAtReplica { shard } => self.mail_at_replica(member, shard),
            MemberEvent::ReplicaTick => {
                let late = self.rng.below(2_000);
                self.schedule_for_member(member, replica::Replica::TICK_MS * 1000 + late, MemberEvent::ReplicaTick);
                self.replica_turn(member, |machine, now, out| machine.on_tick(now, out))?;
                self.save_writer_notes(member);
                self.check_stalled_leader(member)?;
                if self.plan.is_standalone() && self.is_open(member) {
                    self.standalone_expiry.check_overdue(self.plan.tick_ms, self.now_us)?;
                }
                self.check_quorum_contact(member)?;
                self.run_history_thread(member)?;
                self.continue_shutdown(member)
            }
            MemberEvent::ReplicaAlarm => {
                self.members[member].server.iter_mut().for_each(|server| server.alarm_at = None);
                self.replica_turn(member, |machine, now, out| machine.on_turn_end(now, out))
            }
            MemberEvent::Disk(news) => self.on_disk_news(member, news),
            MemberEvent::BatchBecomesDurable => self.complete_journal_write(member),
            MemberEvent::ReloadFromDisk(order) => self.read_for_reload(member, &order),
            MemberEvent::Rewinds(rewind) => self.continue_rewind(member, rewind),
            MemberEvent::ReadJournalRange(link) => self.read_journal_range(member, link),
            MemberEvent::MeasureFreeSpace => self.measure_free_space(member),
            MemberEvent::Room(news) => self.report_disk_space(member, news),
            MemberEvent::EpochBecomesDurable if self.is_too_full_for_epoch_file(member) => self.try_epoch_again(member),
            MemberEvent::EpochBecomesDurable => match self.members[member].epochs.complete_write()? {
                Some(news) => {
                    self.check_disk(member)?;
                    match news {
                        // With this bug, the replica was notified before the write.
                        PeerNews::EpochWritten { .. } if self.is_sabotaged(Sabotage::EpochBeforeDisk) => Ok(()),
                        news => self.peer_turn(member, news),
                    }
                }
                None => Ok(()),
            },
            MemberEvent::EpochReportedEarly => match self.members[member].early_reported_epochs.pop_front() {
                Some((file, epoch)) => self.epoch_written(member, file, epoch),
                None => Ok(()),
            },
        }
    }

    /// The disk has completed a request of the replica, or has failed.
    fn on_disk_news(&mut self, member: usize, mut news: DiskNews) -> Result<(), Failure> {
        let (must_stop, may_stop) = (matches!(news, DiskNews::Failed(_)), matches!(news, DiskNews::SnapshotFailed(..)));
        let this = &mut self.members[member];
        // `carry_out` accepts a halt only while `must_halt` is set. After `Failed`, the replica has to halt. After a
        // failed snapshot it may halt, because that snapshot may have been meant to replace its data.
        this.faults.must_halt |= must_stop || may_stop;
        match &mut news {
            // An injected bug has reported this batch early. A later `BatchBecomesDurable` makes it durable.
            DiskNews::Landed(batch) if this.early_reported_batches.remove(batch) => {}
            DiskNews::Landed(_) => self.complete_journal_write(member)?,
            DiskNews::Failed(_) | DiskNews::SnapshotReady | DiskNews::Room(_) | DiskNews::Rewound(_) => {}
            DiskNews::SegmentReady(segment) => {
                this.disk.prepared(*segment);
                // The real server packs closed segments in the background. Here that happens with each new segment.
                this.disk.pack_closed(self.options.sabotage == Some(Sabotage::PacksTooEarly));
            }
            DiskNews::SnapshotWritten(zxid) => self.snapshot_done(member, zxid.0)?,
            DiskNews::SnapshotFailed(..) => this.disk.snapshot_abort(),
            DiskNews::SnapshotChecked(zxid, is_whole) => *is_whole = Some(this.disk.is_intact(*zxid)),
        }
        self.trace(|| format!("member {member}: the disk says {news:?}"));
        self.replica_turn(member, |machine, now, out| machine.on_disk(news, now, out))?;
        let this = &mut self.members[member];
        if must_stop && this.server.is_some() && !this.has_lost_power() {
            return Err(format!("member {member}: the disk failed and the replica did not halt").into());
        }
        // If the replica has carried on after the failed snapshot, a later halt is an error again.
        if may_stop {
            this.faults.must_halt = this.has_lost_power();
        }
        Ok(())
    }

    pub(super) fn is_sabotaged(&self, how: Sabotage) -> bool {
        self.options.sabotage == Some(how)
    }

    fn epoch_written(&mut self, member: usize, file: EpochFile, epoch: i64) -> Result<(), Failure> {
        self.peer_turn(member, PeerNews::EpochWritten { file, epoch })
    }

    /// Passes an event to the replica, unless it comes from a peer that has not been admitted yet.
    pub(super) fn peer_turn(&mut self, member: usize, news: PeerNews<'_>) -> Result<(), Failure> {
        if self.handle_unidentified(member, news) {
            return Ok(());
        }
        self.replica_turn(member, |machine, now, out| {
            machine.on_peer(news, now, out);
            machine.on_turn_end(now, out);
        })
    }

    /// Calls the replica, carries out its effects, and checks its new state. Does nothing if the member is down.
    pub(super) fn replica_turn(
        &mut self,
        member: usize,
        call: impl FnOnce(&mut M, Now, &mut replica::Effects),
    ) -> Result<(), Failure> {
        if self.members[member].has_lost_power() {
            return Ok(());
        }
        let now = self.members[member].clock.now(self.now_us);
        let Some(server) = &mut self.members[member].server else { return Ok(()) };
        let mut out = replica::Effects::default();
        call(&mut server.machine, now, &mut out);
        self.store_members_key(member);
        // A real server writes the ensemble identity and `has-journal`, its record of the journal's end, in the
        // background. Store them only at every third event, so that they lag here too.
        self.store_progress_and_identity(member, self.summary.steps.is_multiple_of(3))?;
        self.notice_restore(member, &out)?;
        self.carry_out(member, out)?;
        self.check_restore_outcome(member)?;
        self.check_session_end(member)?;
        self.check_known_commits(member)?;
        self.check_state(member)
    }

    /// Carries out the effects in order. `count_effect` returns false if the power fails, which drops the rest.
    pub(super) fn carry_out(&mut self, member: usize, out: replica::Effects) -> Result<(), Failure> {
        self.digest.add_effects(self.now_us, member, &out);
        let is_continued = !out.disk.iter().any(|it| matches!(it, DiskEffect::SetAsideHistory { .. }));
        for effect in out.disk {
            match effect {
                DiskEffect::Preserve(succession) => self.save_history_files(member, succession, is_continued),
                DiskEffect::Measure(_) => self.schedule_measurement(member),
                DiskEffect::Rewind(order) => {
                    self.check_rewind_loses_nothing(member)?;
                    self.begin_rewind(member, *order);
                }
                effect => {
                    self.disk_effect(member, effect).map_err(|why| why.context(format!("member {member}")))?;
                    if !self.members[member].count_effect() {
                        return Ok(());
                    }
                }
            }
        }
        for effect in out.peer {
            self.peer_effect(member, effect).map_err(|why| why.context(format!("member {member}")))?;
            if !self.members[member].count_effect() {
                return Ok(());
            }
        }
        let mut reload = None;
        for effect in out.reads {
            match effect {
                ReadEffect::JournalRange(effect) => self.range_effect(member, effect),
                ReadEffect::Reload(order) => reload = Some(order),
            }
        }
        for (ShardId(shard), mail) in out.mail {
            self.check_mail(member, usize::from(shard), &mail)?;
            self.mail_shard(member, usize::from(shard), mail);
            if !self.members[member].count_effect() {
                return Ok(());
            }
        }
        if let Some(order) = reload {
            self.reload(member, order);
        }
        if let Some(at) = out.wake_at
            && let Member { server: Some(server), clock, .. } = &mut self.members[member]
            && server.alarm_at.replace(at) != Some(at)
        {
            let delay_us = at.micros_since(clock.now(self.now_us).mono).max(1);
            self.schedule_for_member(member, delay_us, MemberEvent::ReplicaAlarm);
        }
        if let Some(halt) = out.halt {
            if !self.members[member].faults.must_halt {
                return Err(format!("member {member} stops without a reason: {}", halt.0).into());
            }
            // An expected halt is simulated as an immediate power failure.
            self.members[member].faults.effects_until_power_fails = Some(0);
        }
        Ok(())
    }

    /// Schedules a reload of the replica's state from disk. Other events continue while the disk is read.
    fn reload(&mut self, member: usize, order: Box<ReloadOrder>) {
        self.trace(|| format!("member {member}: reload {:?}", order.what));
        let latency = self.disk_latency(member)
            + self.plan.reload_us.unwrap_or_else(|| self.disk_rng.below(self.plan.tick_ms as u64 * 1000));
        self.liveness.reloads.push((self.now_us, self.now_us + latency));
        self.schedule_for_member(member, latency, MemberEvent::ReloadFromDisk(order));
    }

    fn read_for_reload(&mut self, member: usize, order: &ReloadOrder) -> Result<(), Failure> {
        self.trace(|| format!("member {member}: has read its disk again"));
        let Member { disk, epochs, .. } = &self.members[member];
        let reloaded = order.read(&MemberMedia { disk, epochs });
        self.replica_turn(member, |machine, now, out| {
            machine.on_read(ReadNews::Reloaded(Box::new(reloaded)), now, out);
            machine.on_turn_end(now, out);
        })
    }

    fn peer_effect(&mut self, member: usize, effect: PeerEffect) -> Result<(), Failure> {
        match effect {
            PeerEffect::Dial { link, to, timeout_ms } => self.connect_peer(member, link, &to, timeout_ms)?,
            PeerEffect::Send { link, bytes } => self.send_peer(member, link, &bytes)?,
            PeerEffect::TellDrained { link } => self.request_drained_event(member, link),
            PeerEffect::Close { link } => self.close_peer(member, link),
            PeerEffect::WriteLists(lists) => self.write_lists(member, *lists)?,
            PeerEffect::Admit { servers } => self.admit(member, ringkeeper_zab::Member::hosts_of(&servers)),
            PeerEffect::AskOracle => return Err("the simulator has no quorum oracle".into()),
            PeerEffect::WriteEpoch { file, epoch } => {
                self.trace(|| format!("member {member}: writes {file:?} epoch {epoch}"));
                let latency = self.disk_latency(member) + self.plan.epoch_file_us;
                self.members[member].epochs.write(file, epoch);
                if self.disk_refuses(member, 5) {
                    self.schedule_for_member(member, latency, MemberEvent::Disk(failure()));
                    return Ok(());
                }
                self.schedule_for_member(member, latency, MemberEvent::EpochBecomesDurable);
                if self.is_sabotaged(Sabotage::EpochBeforeDisk) {
                    // The news comes in a separate turn, as it would without the sabotage.
                    self.members[member].early_reported_epochs.push_back((file, epoch));
                    self.schedule_for_member(member, 1, MemberEvent::EpochReportedEarly);
                }
            }
        }
        Ok(())
    }

    pub(super) fn disk_latency(&mut self, member: usize) -> u64 {
        self.disk_rng.latency(self.plan.disk_delay_us).max(1) + self.extra_disk_delay_us(member)
    }

    /// The microseconds that stalls and slowdowns add to a disk request that starts now.
    pub(super) fn extra_disk_delay_us(&self, member: usize) -> u64 {
        let faults = &self.members[member].faults;
        let slowdown_us =
            faults.temporary_slowdown.filter(|(_, until)| self.now_us < *until).map_or(0, |(micros, _)| micros);
        faults.stalled_until.saturating_sub(self.now_us) + faults.slow_us + slowdown_us
    }

    /// Starts a disk operation, and schedules its completion or a random failure.
    fn disk_effect(&mut self, member: usize, effect: DiskEffect) -> Result<(), Failure> {
        let latency = self.disk_latency(member);
        if self.fail_if_disk_full(member, &effect, latency) {
            return Ok(());
        }
        // Scales the latency for longer operations. The remaining stall time is not scaled.
        let stall = self.extra_disk_delay_us(member);
        let scaled_latency = |times| stall + (latency - stall) * times;
        let done = effect.done();
        self.check_disk_is_kept(member, &effect)?;
        self.check_set_aside(member, &effect)?;
        self.notice_set_aside(member, &effect);
        match effect {
            DiskEffect::WriteBatch(batch) => return self.write_batch(member, batch, latency),
            DiskEffect::PrepareSegment { segment, bytes, recycle } => {
                self.members[member].disk.prepare(Preparing { segment, bytes, recycle })?;
                let is_full = self.plan.full_disk;
                let refuses = self.disk_refuses(member, 5) || self.disk_fails(is_full, 100);
                let news = if refuses { Some(failure()) } else { done };
                self.schedule_disk_news(member, scaled_latency(3), news);
            }
            DiskEffect::CheckSnapshot(_) => {
                self.schedule_disk_news(member, scaled_latency(9) + self.plan.read_back_us, done)
            }
            DiskEffect::DeleteSegment(segment) => self.members[member].disk.delete_segment(segment),
            DiskEffect::SnapshotOpen { zxid } => {
                self.trace(|| format!("member {member}: snapshot of {zxid} begins"));
                self.members[member].disk.snapshot_open(zxid)?;
                self.schedule_snapshot_news(member, latency, done);
            }
            DiskEffect::SnapshotChunk { bytes } => {
                self.members[member].disk.snapshot_chunk(&bytes)?;
                self.schedule_snapshot_news(member, latency, done);
            }
            DiskEffect::SnapshotClose { zxid } => {
                let durable = self.members[member].durable;
                if self.plan.is_standalone() && zxid.0 > durable {
                    return Err(violation!(
                        [33],
                        "a snapshot of {zxid} is published, but only {durable:#x} is on disk"
                    ));
                }
                self.members[member].disk.snapshot_close(zxid)?;
                self.schedule_snapshot_news(member, latency, done);
            }
            DiskEffect::SnapshotAbort { .. } => self.members[member].disk.snapshot_abort(),
            DiskEffect::DeleteSnapshot(zxid) | DiskEffect::SetAsideSnapshot(zxid) => {
                self.members[member].disk.delete_snapshot(zxid);
            }
            DiskEffect::SetAsideHistory { .. } => self.trace(|| format!("member {member} sets its history aside")),
            DiskEffect::LinkDamaged { .. } | DiskEffect::CancelReplacement => {}
            DiskEffect::Preserve(_) | DiskEffect::Rewind(_) | DiskEffect::Measure(_) => {
                unreachable!("`carry_out` does these")
            }
            // Setting a file aside renames it. For the server, that is the same as a deletion.
            DiskEffect::SetAsideSegment(segment) => self.members[member].disk.delete_segment(segment),
        }
        Ok(())
    }

    /// Whether a request to the disk fails: with a probability of `per_mille` / 1000, or because of a planned fault.
    fn disk_refuses(&mut self, member: usize, per_mille: u64) -> bool {
        let by_chance = self.disk_fails(self.plan.failing_writes, per_mille);
        std::mem::take(&mut self.members[member].faults.disk_fails) || by_chance
    }

    /// Draws a random disk failure, if this run has such failures and still injects faults.
    fn disk_fails(&mut self, may_fail: bool, per_mille: u64) -> bool {
        may_fail && !self.liveness.faults_ended() && self.disk_rng.chance(per_mille)
    }

    /// Schedules the disk's completion event, if there is one.
    fn schedule_disk_news(&mut self, member: usize, wait: u64, news: Option<DiskNews>) {
        news.into_iter().for_each(|news| self.schedule_for_member(member, wait, MemberEvent::Disk(news)));
    }

    /// Schedules the completion or the failure of one step of a snapshot.
    fn schedule_snapshot_news(&mut self, member: usize, latency: u64, done: Option<DiskNews>) {
        let zxid = self.members[member].disk.open_snapshot_zxid();
        let (may_fail, must_fail) = (self.plan.failing_snapshots, self.members[member].faults.snapshots_fail);
        let failed = zxid.filter(|_| must_fail || self.disk_refuses(member, 30) || self.disk_fails(may_fail, 100));
        if failed.is_some() {
            self.on_snapshot_failed(member, latency);
        }
        let failed = failed.map(|zxid| DiskNews::SnapshotFailed(zxid, "invented failure".into()));
        self.schedule_disk_news(member, latency, failed.or(done));
    }

    /// Checks each record of a journal batch, and starts writing the batch.
    fn write_batch(&mut self, member: usize, batch: Batch, latency: u64) -> Result<(), Failure> {
        let id = batch.id;
        self.trace(|| {
            format!(
                "member {member}: batch {} of {} records through {} at {:?}+{}",
                id.0, batch.record_count, batch.through, batch.segment, batch.offset
            )
        });
        let bodies = records(&batch.bytes)?;
        if bodies.len() != batch.record_count as usize {
            return Err(format!("a batch of {} records claims {}", bodies.len(), batch.record_count).into());
        }
        for body in bodies {
            // The sabotage `IgnoresMoves` falsifies some transactions on their way to a member. `show_moves` restores
            // their bytes for the check. In other runs it does nothing.
            self.on_record(member, &self.show_moves(body))?;
        }
        let this = &mut self.members[member];
        let is_synchronizing = this.epochs.current < this.epochs.accepted;
        let early = match self.options.sabotage {
            Some(Sabotage::AckBeforeDisk) => true,
            Some(Sabotage::EpochBeforeHistory) => is_synchronizing,
            _ => false,
        };
        // `write` allows one batch at a time. Injected bugs can cause several.
        match self.options.sabotage {
            Some(_) => this.disk.enqueue(batch)?,
            None => this.disk.write(batch)?,
        }
        this.batch_started_us = self.now_us;
        if self.disk_refuses(member, 1) {
            self.schedule_disk_news(member, latency, Some(failure()));
        } else if early {
            self.members[member].early_reported_batches.insert(id);
            self.schedule_disk_news(member, 0, Some(DiskNews::Landed(id)));
            // The batch becomes durable so late that the epoch file is written first.
            self.schedule_for_member(member, 20 * latency, MemberEvent::BatchBecomesDurable);
        } else {
            self.schedule_disk_news(member, latency, Some(DiskNews::Landed(id)));
        }
        Ok(())
    }

    /// Checks a record that the replica writes to its journal. It must be a known proposal in the right position, or a
    /// new proposal of this leader (invariants 20, 21, 27).
    fn on_record(&mut self, member: usize, body: &[u8]) -> Result<(), Failure> {
        if !M::IS_REAL_REPLICA {
            return Ok(());
        }
        let zxid = txn::decode(body).map_err(|error| error.to_string())?.header.zxid.0;
        if self.plan.is_standalone() && zxid >> 32 != 0 {
            return Err(format!("{zxid:#x} is proposed, but a standalone server has no epochs").into());
        }
        let last = self.members[member].logged_zxid;
        if self.ground_truth.on_proposal(member, last, zxid, body)? {
            self.check_proposal(member, body)?;
        }
        self.members[member].logged_zxid = zxid;
        Ok(())
    }

    /// Queues a message from the replica to a shard, with a random delay that keeps the order.
    pub(super) fn mail_shard(&mut self, member: usize, shard: usize, mail: ToShard) {
        if matches!(mail, ToShard::Lease(_)) && self.is_sabotaged(Sabotage::NoLeases) {
            return;
        }
        let lag = self.rng.latency(self.plan.mail_lag_us);
        let now = self.now_us;
        let swap = self.is_sabotaged(Sabotage::CommitsOutOfOrder) && self.is_learner(member);
        let Some(server) = &mut self.members[member].server else { return };
        let mailbox = &mut server.to_shard[shard];
        mailbox.arrives = (now + lag).max(mailbox.arrives);
        let wait = mailbox.arrives - now;
        mailbox.queue.push_back(mail);
        if swap && mailbox.queue.len() > 1 {
            let last = mailbox.queue.len() - 1;
            mailbox.queue.swap(last - 1, last);
        }
        self.schedule_for_member(member, wait, MemberEvent::MailAtShard { shard });
    }

    /// Whether another member leads.
    fn is_learner(&self, member: usize) -> bool {
        self.ground_truth.leaders_by_epoch.values().next_back().is_some_and(|leadership| leadership.member != member)
    }

    fn mail_at_replica(&mut self, member: usize, shard: usize) -> Result<(), Failure> {
        // Deliver either one message or all queued messages, to vary the batching.
        let delivers_all = self.rng.chance(500);
        let Some(server) = &mut self.members[member].server else { return Ok(()) };
        let queue = &mut server.to_replica[shard].queue;
        let take = if delivers_all { queue.len() } else { queue.len().min(1) };
        let mut mail: Vec<_> = queue.drain(..take).collect();
        mail.iter().for_each(|mail| server.serving.submissions.on_mail(mail, self.now_us));
        // With the bug `ReadsWithoutQuorum`, the simulator answers some requests in the replica's place.
        mail.retain(|mail| !self.answer_barrier_at_once(member, mail));
        if mail.is_empty() {
            return Ok(());
        }
        for mail in &mut mail {
            self.make_reconfig_super_user(mail);
            // The server refuses a client that has seen a later zxid, so the expiry check skips that handshake.
            if let ToReplica::Connect(connect) = mail
                && self.plan.is_standalone()
                && connect.last_zxid_seen.0 <= self.ground_truth.committed()
            {
                self.standalone_expiry.on_connect(connect, self.now_us);
            }
        }
        self.replica_turn(member, |machine, now, out| {
            for mail in mail {
                machine.on_mail(mail, now, out);
            }
            machine.on_turn_end(now, out);
        })
    }
}

fn failure() -> DiskNews {
    DiskNews::Failed("invented failure".into())
}

/// Simulates the thread that reads a range of the journal for a learner.
impl<M: Machine> Cluster<M> {
    fn range_effect(&mut self, member: usize, effect: RangeEffect) {
        self.trace(|| format!("member {member}: {effect:?}"));
        let prefers_snapshots = self.is_sabotaged(Sabotage::PrefersSnapshots);
        let ranges = &mut self.members[member].ranges;
        let link = match effect {
            RangeEffect::Read(mut order) => {
                if prefers_snapshots {
                    order.bytes_max = order.bytes_max.min(1000);
                }
                let link = order.link;
                ranges.insert(link, JournalRange::new(order));
                link
            }
            RangeEffect::ReadOn { link } => {
                if let Some(range) = ranges.get_mut(&link) {
                    range.read_on();
                }
                link
            }
            RangeEffect::Forget { link } => {
                ranges.remove(&link);
                return;
            }
        };
        let latency = self.disk_latency(member);
        self.schedule_for_member(member, latency, MemberEvent::ReadJournalRange(link));
    }

    /// Reads the next part of a range, and passes the result to the replica.
    fn read_journal_range(&mut self, member: usize, link: LinkId) -> Result<(), Failure> {
        let Member { disk, epochs, ranges, .. } = &mut self.members[member];
        let Some(range) = ranges.get_mut(&link) else { return Ok(()) };
        let news = range.step(&MemberMedia { disk, epochs });
        if range.is_busy() {
            let latency = self.disk_latency(member);
            self.schedule_for_member(member, latency, MemberEvent::ReadJournalRange(link));
        } else if range.is_over() {
            ranges.remove(&link);
        }
        if let Some(RangeNews::Refused { why, .. }) = &news {
            self.check_refused_range(member, link, why)?;
        }
        match news {
            Some(news) => self.replica_turn(member, |machine, now, out| {
                machine.on_read(ReadNews::JournalRange(news), now, out);
                machine.on_turn_end(now, out);
            }),
            None => Ok(()),
        }
    }
}
