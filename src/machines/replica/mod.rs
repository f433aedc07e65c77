//! The replica validates, orders, logs and commits a server's writes. It is a state machine without I/O or clocks. Its
//! driver passes in news, and carries out the returned [`Effects`].
//!
//! ```text
//!   driver --news--> Replica --> core/     every server: orders, logs, applies, answers
//!                       |          ^
//!                       +----> member/     one of an ensemble: who leads, and whose transactions are logged
//!                              recovery/   what a disk holds, for both
//! ```
//!
//! A standalone server has only a [`Core`], whose write path is in `core/order.rs`. In an ensemble, a [`Member`]
//! receives each event first, and calls the core. The core does not depend on the member.

mod backup;
mod boot;
mod core;
mod effects;
mod end_session;
mod ensemble_settings;
mod guard;
mod member;
mod peer_io;
mod recovery;
mod restored_epoch;
mod settings;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
#[cfg(test)]
mod tests;
mod writers;

use core::Core;
pub use core::{EndAt, RecoveryPoints, StartTimes, TreeLimit};
pub use restored_epoch::{prepared_zxid, restored_epoch};

pub use backup::{RestoreFailure, RestoreLimits, SnapshotTicket};
pub use boot::{Booted, boot};
pub use effects::{Effects, Halt, ReadEffect, ReadNews, Reload};
pub use end_session::{Ending, HolderWait};
pub use ensemble_settings::{CatchUp, EmptyDisk, EnsembleSettings, ReconfigSettings, Timeouts};
pub use guard::{Guard, GuardSettings, GuardedNews};
pub use member::Stance;
use member::{Member, Turn};
pub use peer_io::{EpochFile, Lists, PeerEffect, PeerNews, PeerPort};
pub use recovery::{
    BackupFacts, BootError, BootMedia, CheckedEpochs, EpochError, Epochs, Inventory, JournalRange, NewEnsemble,
    NoMedia, NoRecovery, OldPurge, REPAIR, RangeEffect, RangeNews, RangeOrder, Rebuilt, ReloadOrder, ReloadResult,
    State, Survivor, check_old_purge, plan_recovery, rebuild, reload, tree_rules, verify_epochs, verify_journal,
};
use ringkeeper_state::journal::{DiskEffect, DiskNews, JournalProgress};
use ringkeeper_state::mail::metrics::Metrics;
use ringkeeper_state::mail::{HostFacts, MissingWrites, ReplicaReport, Service, Slow, SurveyKind, ToReplica};
use ringkeeper_state::room::{Room, RoomNews};
use ringkeeper_state::session::{Secret, SecretBytes};
use ringkeeper_state::tree::Tree;
use ringkeeper_wire::base::{Instant, LinkId, Now, ServerId, SessionId, Zxid};
use ringkeeper_wire::codec::comments::Key;
use ringkeeper_wire::codec::identity::{EnsembleId, Identity};
use ringkeeper_wire::codec::request;
pub use settings::{ApacheLimits, ReaperSettings, Settings, SnapshotSettings};

/// The error when a standalone server is asked for something that only members do.
const STANDALONE: &str = "this server is standalone, and has no peers";

/// The replica of one server.
pub struct Replica {
    core: Core,
    /// `None` on a standalone server.
    member: Option<Box<Member>>,
}

impl Replica {
    /// How often the driver should call [`Replica::on_tick`], in milliseconds.
    pub const TICK_MS: u64 = core::TICK_MS;

    /// Prefetches the znodes that these upcoming messages will access. Optional.
    pub fn prefetch(&self, mail: &[ToReplica]) {
        // Only a standalone server or a leader validates requests against its tree.
        if self.member.as_ref().is_none_or(|member| member.role.orders_writes()) {
            self.core.tree().prefetch(mail.iter().filter_map(|mail| match mail {
                ToReplica::Submit(submit) => request::first_path(&submit.body),
                _ => None,
            }));
        }
    }

    /// Handles a message from a shard. Batches are formed in [`Replica::on_turn_end`].
    pub fn on_mail(&mut self, mail: ToReplica, now: Now, out: &mut Effects) {
        match &mut self.member {
            None => self.core.on_mail(mail, now, out),
            Some(member) => member.on_mail(mail, &mut Turn { core: &mut self.core, now, out }),
        }
    }

    /// Records when the replica's part of this turn begins, to time the stages of writes. Optional.
    pub fn on_clock(&mut self, now: Instant) {
        self.core.telemetry_mut().stages.on_clock(now);
    }

    /// Records that this turn's requests were ordered by `now`, to time the stages of writes. The replica cannot
    /// measure that itself, because it gets one timestamp per turn. Optional.
    pub fn on_ordered(&mut self, now: Instant) {
        let proposed = self.core.proposed();
        self.core.telemetry_mut().stages.on_validated(proposed, now);
    }

    /// The last slow requests of this server's clients, oldest first.
    pub fn slow_requests(&self) -> Vec<Slow> {
        self.core.telemetry().slow.last.iter().cloned().collect()
    }

    /// Applies the settings that can change while the server runs.
    pub fn apply_settings(&mut self, settings: Settings, now: Now) {
        self.core.retune(settings, now);
        self.take_live_settings();
    }

    /// Passes the settings that can change to the parts that use them.
    fn take_live_settings(&mut self) {
        self.core.take_live_settings();
        if let Some(member) = &mut self.member {
            // The transactions cached for learners may use a quarter as much memory as the tree.
            member.limit_committed_log(self.core.settings().tree_limit.bytes / 4);
        }
        self.spare_history(self.core.settings().spares_history);
    }

    /// Call after the last event of a turn. Writes the queued records as one batch.
    pub fn on_turn_end(&mut self, now: Now, out: &mut Effects) {
        match &mut self.member {
            None => self.core.on_turn_end(now, out),
            Some(member) => member.on_turn_end(&mut Turn { core: &mut self.core, now, out }),
        }
        self.add_disk_requests(out);
    }

    /// Passes any pending journal truncation and disk space measurement to the driver. This runs after each disk result
    /// too, not only on ticks. Otherwise the journal could fill the space reserved for a snapshot between two
    /// measurements.
    #[inline]
    fn add_disk_requests(&mut self, out: &mut Effects) {
        if let Some(order) = self.core.take_measurement_request() {
            out.disk.push(DiskEffect::Measure(order));
        }
        if let Some(order) = self.take_rewind() {
            out.disk.push(DiskEffect::Rewind(Box::new(order)));
        }
    }

    /// Runs the periodic work. Call about every [`Replica::TICK_MS`] milliseconds.
    pub fn on_tick(&mut self, now: Now, out: &mut Effects) {
        self.core.begin_tick(now);
        match &mut self.member {
            None => self.core.on_tick(now, out),
            Some(member) => member.on_tick(&mut Turn { core: &mut self.core, now, out }),
        }
        self.add_disk_requests(out);
    }

    /// Handles the result of a [`DiskEffect`].
    pub fn on_disk(&mut self, news: DiskNews, now: Now, out: &mut Effects) {
        match (news, &mut self.member) {
            (DiskNews::Landed(batch), Some(member)) => {
                member.on_batch_durable(batch, &mut Turn { core: &mut self.core, now, out });
            }
            // What these two make necessary is requested at the end of the turn.
            (DiskNews::Room(news), _) => return self.on_room(news, now, out),
            (DiskNews::Rewound(outcome), Some(member)) => {
                return member.on_rewound(outcome, &mut Turn { core: &mut self.core, now, out });
            }
            (news, _) => self.core.on_disk(news, now, out),
        }
        self.add_disk_requests(out);
    }

    /// Sets the free disk space at startup. `boot` has the startup effects, which must not have been carried out yet.
    /// Without this call, the replica does not manage disk space.
    pub fn begin_with_room(&mut self, room: Room, now: Now, boot: &mut Effects) {
        self.core.disk().begin_with_room(room, now, boot);
        self.core.disk().write_next_batch(now, boot);
    }

    /// Whether free disk space is below the warning threshold. The driver should then verify snapshots at full speed,
    /// because old files can only be deleted after a newer snapshot is verified.
    pub fn is_low_on_space(&self) -> bool {
        !self.core.space().is_ample()
    }

    /// Whether disk space is low, and the server is verifying a snapshot or deleting files. The journal may run out of
    /// space if that takes long, so indexing stops and listings of the history are slowed meanwhile.
    pub fn is_purge_urgent(&self) -> bool {
        self.is_low_on_space() && self.core.snapshots().is_freeing_space()
    }

    /// Handles a measurement of the free disk space, or a write that failed for lack of space.
    fn on_room(&mut self, news: RoomNews, now: Now, out: &mut Effects) {
        match &mut self.member {
            None => {
                self.core.disk().on_room(news, now);
                self.core.disk().manage_standalone_space(now, out);
            }
            Some(member) => member.on_room(news, &mut Turn { core: &mut self.core, now, out }),
        }
    }

    /// Sets the stored membership key (`kept`), and a random key to use if a new key is needed (`fresh`).
    pub fn on_keys(&mut self, kept: Option<Key>, fresh: Key) {
        if let Some(member) = &mut self.member {
            member.ensemble.voting.credentials.set_keys(kept, fresh);
        }
    }

    /// Lets a member take part in the generated session secret. Call once, before any event. `fresh` is used if a new
    /// secret is needed. `is_declined` stands for `ringkeeper.sessionSecret=none`.
    pub fn share_secret(&mut self, stored: Secret, fresh: SecretBytes, is_declined: bool, is_migrating: bool) {
        if let Some(member) = &mut self.member {
            member.shared_secret = Some(member::SharedSecret::new(stored, fresh, is_declined, is_migrating));
        }
    }

    /// The generated session secret of a member, for the driver to store.
    pub fn session_secret(&self) -> Option<&Secret> {
        Some(&self.member.as_ref()?.shared_secret.as_ref()?.secret)
    }

    /// The members because of which the generated session secret is not in force.
    pub fn obstacles_to_secret(&self) -> &[(ServerId, Stance)] {
        let shared = self.member.as_ref().and_then(|member| member.shared_secret.as_ref());
        shared.map_or(&[], |shared| &shared.obstacles)
    }

    /// Sets the local address of this member's latest outbound peer connection.
    pub fn on_own_address(&mut self, address: std::net::IpAddr) {
        if let Some(member) = &mut self.member {
            member.ensemble.voting.credentials.own_address = Some(address);
        }
    }

    /// The membership key. The driver stores it, and authenticates peers with it.
    pub fn members_key(&self) -> Option<&Key> {
        self.member.as_ref()?.ensemble.voting.credentials.key()
    }

    /// Sets the stored ensemble identity, and a random id to propose if no voter has one. Call once, before any event.
    pub fn on_identity(&mut self, kept: Option<Identity>, fresh: EnsembleId) {
        match &mut self.member {
            Some(member) => member.on_identity(kept, fresh),
            None => self.core.telemetry_mut().standalone_identity = kept,
        }
    }

    /// The agreed identity of the data, also on a standalone server.
    pub fn ensemble_id(&self) -> Option<EnsembleId> {
        self.identity().or(self.core.telemetry().standalone_identity)?.agreed()
    }

    /// A member's ensemble identity, for the driver to store.
    pub fn identity(&self) -> Option<Identity> {
        self.member.as_ref()?.ensemble.identity()
    }

    /// The durable progress, which the driver stores so that the next start can detect lost data. `None` means no
    /// change.
    pub fn progress(&self) -> Option<JournalProgress> {
        let progress = self.core.storage().journal_progress()?;
        // A standalone server has no epochs. A damaged member keeps the progress that it had at startup.
        let Some(member) = self.member.as_ref().filter(|_| !self.core.storage().is_damaged()) else {
            return Some(progress);
        };
        let (accepted, current) = member.data.epochs.on_disk()?;
        let (committed, missing_after) = member.ensemble.commits.to_record();
        let epoch_ends = member.ensemble.commits.epoch_ends;
        Some(JournalProgress {
            accepted: accepted.0,
            current: current.0,
            committed,
            missing_after,
            epoch_ends,
            trust: member.ensemble.trust.to_record(),
            ..progress
        })
    }

    /// The committed writes for which this member refuses its leader.
    pub fn missing_writes(&self) -> Option<MissingWrites> {
        self.member.as_ref()?.ensemble.commits.missing()
    }

    /// Lets the member set its files aside and follow a leader that lacks its [`Replica::missing_writes`]. Returns
    /// those writes. If there are none, nothing changes.
    pub fn rejoin(&mut self, now: Now, out: &mut Effects) -> Option<MissingWrites> {
        self.member.as_mut()?.on_rejoin(&mut Turn { core: &mut self.core, now, out })
    }

    /// A member's accepted and current epoch.
    pub fn epochs(&self) -> Option<(i64, i64)> {
        self.member.as_ref().map(|member| (member.data.epochs.accepted().0, member.data.epochs.current().0))
    }

    /// The version of a list of servers in the data that was ignored, because it shares no server with the
    /// configuration.
    pub fn disowned_list(&self) -> Option<i64> {
        self.member.as_ref()?.ensemble.membership.foreign_list_version()
    }

    /// Handles an event on the connections to other members.
    ///
    /// # Panics
    /// On a standalone server. The same applies to [`Replica::on_read`].
    pub fn on_peer(&mut self, news: PeerNews<'_>, now: Now, out: &mut Effects) {
        self.member.as_mut().expect(STANDALONE).on_peer(news, &mut Turn { core: &mut self.core, now, out });
    }

    /// Records why a connection attempt failed, for the log.
    pub fn on_dial_failed(&mut self, link: LinkId, why: &str) {
        if let Some(member) = &mut self.member {
            member.on_dial_failed(link, why);
        }
    }

    /// Handles the result of a [`ReadEffect`].
    pub fn on_read(&mut self, news: ReadNews, now: Now, out: &mut Effects) {
        let (member, turn) = (self.member.as_mut().expect(STANDALONE), &mut Turn { core: &mut self.core, now, out });
        match news {
            ReadNews::JournalRange(news) => member.on_range(news, turn),
            ReadNews::Reloaded(reloaded) => member.on_reloaded(*reloaded, turn),
        }
    }

    /// Begins to move leadership to `wanted`, or to the best follower. Returns the successor.
    ///
    /// Errors: why leadership cannot move now, for the operator.
    pub fn hand_over(&mut self, wanted: Option<ServerId>, now: Now, out: &mut Effects) -> Result<ServerId, String> {
        let member = self.member.as_mut().ok_or(STANDALONE)?;
        member.on_hand_over(wanted, &mut Turn { core: &mut self.core, now, out }).map_err(|why| why.to_string())
    }

    /// The server is about to stop: a member hands its leadership over, and sends its clients to the others. Call this
    /// until it returns true, which takes some seconds at most.
    pub fn leave(&mut self, now: Now, out: &mut Effects) -> bool {
        self.member.as_mut().is_none_or(|member| member.on_shutdown(&mut Turn { core: &mut self.core, now, out }))
    }

    /// The driver's facts about the host; every later report shows them.
    pub fn on_host(&mut self, facts: HostFacts) {
        if let Some(shared) = self.member.as_mut().and_then(|member| member.shared_secret.as_mut()) {
            shared.is_migrating = facts.is_migrating;
        }
        self.core.telemetry_mut().on_host(facts);
    }

    /// The replica's part of a monitoring report, for a driver that collects the shards' parts itself.
    pub fn report(&mut self, kind: SurveyKind, now: Now) -> ReplicaReport {
        self.core.telemetry_mut().apply_survey(kind);
        if let Some(member) = &mut self.member {
            member.apply_survey(kind);
        }
        match &self.member {
            None => self.core.report(kind, now),
            Some(member) => member.report(kind, &self.core, now),
        }
    }

    /// The metrics, so that the driver can add its own counts.
    pub fn metrics(&mut self) -> &mut Metrics {
        self.core.metrics()
    }

    /// Whether this server serves clients, or is an established leader. False while clients wait for an election.
    pub fn is_serving(&self) -> bool {
        match &self.member {
            None => self.core.service() != Service::Nobody,
            Some(member) => member.reported_service() != Service::Nobody || member.role.orders_writes(),
        }
    }

    /// How long the start took; its driver measured it.
    pub fn on_started(&mut self, times: &StartTimes) {
        self.core.telemetry_mut().on_started(times);
    }

    /// Whether the driver may accept clients. A standalone server waits until its first journal write is durable.
    /// Before that, the recovered data may exist only in the page cache, and the disk may not be writable. A member
    /// need not wait here, because it tells its shards when to serve.
    pub fn may_serve(&self) -> bool {
        (self.core.storage().has_durable_batch || self.member.is_some()) && !self.core.has_disk_failed()
    }

    /// Whether this server leads, or is becoming the leader. If so, its followers' acknowledgements can commit a write
    /// before this server's own disk has it.
    pub fn leads(&self) -> bool {
        self.member.as_ref().is_some_and(|member| member.role.leads())
    }

    /// The leader of the epoch that this server is in.
    pub fn leader(&self) -> Option<ServerId> {
        let member = self.member.as_ref()?;
        member.role.is_in_epoch().then(|| member.ensemble.voting.leader())
    }

    /// The tree, including uncommitted proposals. The shards copy it at startup.
    pub fn tree(&self) -> &Tree {
        self.core.tree()
    }

    /// The version of the active list of servers; `None` for a standalone server.
    pub fn list_version(&self) -> Option<i64> {
        self.member.as_ref().map(|member| member.ensemble.views().active.version)
    }

    pub fn last_committed(&self) -> Zxid {
        self.core.committed()
    }

    /// The tree holds everything up to here, durable or not.
    pub fn last_proposed(&self) -> Zxid {
        self.core.proposed()
    }

    /// The last zxid that was handed to the journal.
    pub fn last_logged(&self) -> Zxid {
        self.core.journal().last_appended()
    }

    /// Everything up to here is durable. After an empty or damaged start, [`Zxid::ZERO`].
    pub fn last_durable(&self) -> Zxid {
        self.core.journal().last_durable()
    }

    /// Every live session with its timeout in milliseconds, by id.
    pub fn live_sessions(&self) -> Vec<(SessionId, i32)> {
        let mut sessions: Vec<_> = self.core.session_table().iter().collect();
        sessions.sort_unstable();
        sessions
    }
}
