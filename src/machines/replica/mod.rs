//! The replica: prep, propose, persist, ack, commit, in that order. Lives on: the replication core.
//!
//! ```text
//!   driver --news--> Replica --> core/     every server: orders, logs, applies, answers
//!                       |          ^
//!                       +----> member/     one of an ensemble: who leads, and whose transactions are logged
//!                              recovery/   what a disk holds, for both
//! ```
//!
//! A standalone server is a [`Core`] and nothing else: `core/order.rs` shows the way of its writes. A [`Member`]
//! receives every event first and uses the core that it is given; the core knows nothing of it.
//!
//! Does not know: sockets, files, the time of day (it is told), or how shards are scheduled.

mod backup;
mod boot;
mod core;
mod effects;
mod end_session;
mod ensemble_settings;
mod former;
mod guard;
mod member;
mod peer_io;
mod recovery;
mod restored_epoch;
pub mod room;
mod settings;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
#[cfg(test)]
mod tests;
mod writers;

pub use self::core::truncation::{RewindOrder, Rewound};
use core::Core;
pub use core::{RecoveryPoints, StartTimes, TreeLimit};
pub use restored_epoch::{prepared_zxid, restored_epoch};

pub use backup::{RestoreLimits, SnapshotTicket};
pub use boot::{Booted, boot, boot_with};
pub use effects::{Effects, Halt, Reload};
pub use end_session::Ending;
pub use ensemble_settings::{CatchUp, EmptyDisk, EnsembleSettings, ReconfigSettings, Timeouts};
pub use guard::{Guard, GuardSettings, GuardedNews};
use member::{Member, Turn};
pub use peer_io::{EpochFile, Lists, PeerEffect, PeerNews, PeerPort};
pub use recovery::{
    BootError, BootMedia, CheckedEpochs, EpochError, Epochs, Inventory, NewEnsemble, NoMedia, NoRecovery, ProgressNote,
    REPAIR, Rebuilt, ReloadOrder, ReloadResult, State, Stretch, StretchEffect, StretchNews, StretchOrder, Survivor,
    check_epochs, check_old_purge, plan_recovery, rebuild, reload, tree_rules, verify_epochs, verify_journal,
};
use ringkeeper_state::journal::DiskNews;
use ringkeeper_state::mail::metrics::Metrics;
use ringkeeper_state::mail::{HostFacts, ReplicaReport, Service, Slow, SurveyKind, ToReplica};
use ringkeeper_state::tree::Tree;
use ringkeeper_wire::base::{Instant, LinkId, Now, ServerId, SessionId, Zxid};
use ringkeeper_wire::codec::request;
use ringkeeper_wire::codec::stamp::{EnsembleId, Identity};
use ringkeeper_zab::card::Key;
use room::{Room, RoomNews};
pub use settings::{ApacheLimits, ReaperSettings, ReplicaSettings, Settings, SnapshotSettings};

/// The error when a standalone server is asked for something that only members do.
const STANDALONE: &str = "a lone server has no peers";

/// The ordering core of one server.
pub struct Replica {
    core: Core,
    /// `None` on a standalone server.
    member: Option<Box<Member>>,
}

impl Replica {
    /// How often the driver should call [`Replica::on_tick`], in milliseconds.
    pub const TICK_MS: u64 = core::TICK_MS;

    /// Prefetches the znodes that this mail names, which comes next. A driver need not call it.
    pub fn prefetch(&self, mail: &[ToReplica]) {
        if self.member.as_ref().is_none_or(|member| member.role.orders()) {
            self.core.tree.prefetch(mail.iter().filter_map(|mail| match mail {
                ToReplica::Submit(submit) => request::first_path(&submit.body),
                _ => None,
            }));
        }
    }

    /// News from a shard. Batches are formed in [`Replica::on_turn_end`].
    pub fn on_mail(&mut self, mail: ToReplica, now: Now, out: &mut Effects) {
        match &mut self.member {
            None => self.core.on_mail(mail, now, out),
            Some(member) => member.on_mail(mail, &mut Turn { core: &mut self.core, now, out }),
        }
    }

    /// The mail of this turn has been ordered by `now`. A turn has only one time, so the replica cannot measure that
    /// itself. A driver need not call it.
    pub fn on_ordered(&mut self, now: Instant) {
        self.core.telemetry.slow.validated.reach(self.core.zxids.proposed, now);
    }

    /// The last slow requests of this server's clients, oldest first.
    pub fn slow_requests(&self) -> Vec<Slow> {
        self.core.telemetry.slow.last.iter().cloned().collect()
    }

    /// Takes those settings that can change while the server runs.
    pub fn apply_settings(&mut self, settings: ReplicaSettings, now: Now) {
        self.take_live_settings(&settings);
        self.core.retune(settings.base, now);
    }

    fn take_live_settings(&mut self, settings: &ReplicaSettings) {
        self.set_tree_limit(settings.tree_limit);
        self.core.storage.snapshots.space.keeps_files = !settings.purges_when_full;
        self.core.storage.snapshots.waits_for_bytes = settings.snapshots_by_bytes;
        self.spare_history(settings.spares_history);
    }

    fn set_tree_limit(&mut self, limit: TreeLimit) {
        self.core.capacity.set_limit(&self.core.settings, limit);
        if let Some(member) = &mut self.member {
            member.limit_committed_log(limit.bytes / 4);
        }
    }

    /// The driver has delivered all the news it had: whatever queued becomes the next write.
    pub fn on_turn_end(&mut self, now: Now, out: &mut Effects) {
        match &mut self.member {
            None => self.core.on_turn_end(now, out),
            Some(member) => member.on_turn_end(&mut Turn { core: &mut self.core, now, out }),
        }
        self.add_disk_orders(out);
    }

    /// Adds the orders that follow the disk effects so far. A measurement must not fall behind new segments, or they
    /// use up the reserve.
    #[inline]
    fn add_disk_orders(&mut self, out: &mut Effects) {
        if let Some(order) = self.take_rewind() {
            out.rewind = Some(order);
        }
        if let Some(order) = self.core.storage.snapshots.space.take_order() {
            out.room = Some(order);
        }
    }

    /// Time passes; called every [`Replica::TICK_MS`] or so.
    pub fn on_tick(&mut self, now: Now, out: &mut Effects) {
        self.core.capacity.warn_of_tree_size(&self.core.tree, now);
        self.core.writers.renew_when_due(self.core.zxids.proposed, self.core.sessions.table.len(), now.mono);
        match &mut self.member {
            None => self.core.on_tick(now, out),
            Some(member) => member.on_tick(&mut Turn { core: &mut self.core, now, out }),
        }
        self.add_disk_orders(out);
    }

    /// News of the disk: what became of a [`DiskEffect`](ringkeeper_state::journal::DiskEffect).
    pub fn on_disk(&mut self, news: DiskNews, now: Now, out: &mut Effects) {
        match (news, &mut self.member) {
            (DiskNews::Landed(batch), Some(member)) => {
                member.on_batch_landed(batch, &mut Turn { core: &mut self.core, now, out });
            }
            (news, _) => self.core.on_disk(news, now, out),
        }
        self.add_disk_orders(out);
    }

    /// The free space on the disk at the start. `boot`: the first effects, before they are carried out. Without this
    /// call the server knows nothing of free space.
    pub fn begin_with_room(&mut self, room: Room, now: Now, boot: &mut Effects) {
        self.core.disk().begin_with_room(room, now, boot);
        self.core.disk().write_next(now, boot);
    }

    /// Whether free disk space is below the warning threshold. The driver should then read snapshots back quickly.
    #[doc(hidden)]
    pub fn is_low_on_space(&self) -> bool {
        !self.core.storage.snapshots.space.is_ample()
    }

    pub fn on_room(&mut self, news: RoomNews, now: Now, out: &mut Effects) {
        match &mut self.member {
            None => {
                self.core.disk().on_room(news, now);
                self.core.disk().manage_standalone_space(now, out);
            }
            Some(member) => member.on_room(news, &mut Turn { core: &mut self.core, now, out }),
        }
    }

    /// Where the list of servers may change: the members' key as it was kept, and random bytes for a new one.
    pub fn on_keys(&mut self, kept: Option<Key>, fresh: Key) {
        if let Some(member) = &mut self.member {
            member.ensemble.voting.credentials.set_keys(kept, fresh);
        }
    }

    /// The address from which this member has last dialled another one.
    pub fn on_own_address(&mut self, address: std::net::IpAddr) {
        if let Some(member) = &mut self.member {
            member.ensemble.voting.credentials.own_address = Some(address);
        }
    }

    /// The members' key, for the driver to keep, and to authenticate callers with.
    pub fn members_key(&self) -> Option<&Key> {
        self.member.as_ref()?.ensemble.voting.credentials.key()
    }

    /// Once, before any news: the identity on a member's disk, and one for the case that it founds the ensemble.
    pub fn on_identity(&mut self, kept: Option<Identity>, fresh: EnsembleId) {
        match &mut self.member {
            Some(member) => member.on_identity(kept, fresh),
            None => self.core.telemetry.standalone_identity = kept,
        }
    }

    /// The agreed identity of the data, also on a standalone server.
    pub fn ensemble_id(&self) -> Option<EnsembleId> {
        self.identity().or(self.core.telemetry.standalone_identity)?.agreed()
    }

    /// A member's identity, for the driver to keep.
    pub fn identity(&self) -> Option<Identity> {
        self.member.as_ref()?.ensemble.identity()
    }

    /// The progress that is on disk now, for the driver to note beside the data. `None`: the last note stands.
    pub fn note(&self) -> Option<ProgressNote> {
        let note = self.core.storage.journal_note()?;
        let Some(member) = self.member.as_ref().filter(|_| !self.core.storage.is_damaged()) else { return Some(note) };
        let (accepted, current) = member.data.epochs.on_disk()?;
        Some(ProgressNote { accepted: accepted.0, current: current.0, ..note })
    }

    /// A member's accepted and current epoch.
    pub fn epochs(&self) -> Option<(i64, i64)> {
        self.member.as_ref().map(|member| (member.data.epochs.accepted().0, member.data.epochs.current().0))
    }

    /// The version of a list of servers in the data that the configuration has nothing in common with.
    pub fn disowned_list(&self) -> Option<i64> {
        self.member.as_ref()?.ensemble.membership.disowned()
    }

    /// News of the connections to other members.
    ///
    /// # Panics
    /// On a standalone server, which has none; so do [`Replica::on_stretch`] and [`Replica::on_reloaded`].
    pub fn on_peer(&mut self, news: PeerNews<'_>, now: Now, out: &mut Effects) {
        self.member.as_mut().expect(STANDALONE).on_peer(news, &mut Turn { core: &mut self.core, now, out });
    }

    /// Why a dial has come to nothing, for the log.
    pub fn on_dial_failed(&mut self, link: LinkId, why: &str) {
        if let Some(member) = &mut self.member {
            member.on_dial_failed(link, why);
        }
    }

    /// News of a stretch of the journal that is read for a learner.
    pub fn on_stretch(&mut self, news: StretchNews, now: Now, out: &mut Effects) {
        self.member.as_mut().expect(STANDALONE).on_stretch(news, &mut Turn { core: &mut self.core, now, out });
    }

    /// What to read for [`Effects::reload`]. The driver may read on another thread, and deliver any news before it
    /// calls [`Replica::on_reloaded`].
    pub fn reload_order(&self, what: Reload) -> ReloadOrder {
        self.core.storage.reload_order(&self.core.settings, what)
    }

    pub fn on_reloaded(&mut self, reloaded: ReloadResult, now: Now, out: &mut Effects) {
        self.member.as_mut().expect(STANDALONE).on_reloaded(reloaded, &mut Turn { core: &mut self.core, now, out });
    }

    pub fn on_rewound(&mut self, outcome: Rewound, now: Now, out: &mut Effects) {
        self.member.as_mut().expect(STANDALONE).on_rewound(outcome, &mut Turn { core: &mut self.core, now, out });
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
        self.member.as_mut().is_none_or(|member| member.on_leave(&mut Turn { core: &mut self.core, now, out }))
    }

    /// The driver's facts about the host; every later report shows them.
    pub fn on_host(&mut self, facts: HostFacts) {
        self.core.telemetry.on_host(facts);
    }

    /// The replica's part of a survey that the driver gathers itself.
    pub fn report(&mut self, kind: SurveyKind, now: Now) -> ReplicaReport {
        self.core.telemetry.apply_survey(kind);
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
        &mut self.core.telemetry.metrics
    }

    /// Whether clients are served here, or others serve them with this leader. Not while they wait for an election.
    pub fn is_serving(&self) -> bool {
        match &self.member {
            None => self.core.service() != Service::Nobody,
            Some(member) => member.reported_service() != Service::Nobody || member.role.orders(),
        }
    }

    /// How long the start took; its driver measured it.
    pub fn on_started(&mut self, times: &StartTimes) {
        self.core.telemetry.on_started(times);
    }

    /// May clients be let in? Not before the first batch of this start has landed: what recovery read may come from a
    /// page cache that was never synced, and a server whose disk cannot be written must not answer at all. A member
    /// decides itself whom it serves.
    pub fn may_serve(&self) -> bool {
        (self.core.storage.has_first_batch || self.member.is_some()) && !self.core.storage.failed
    }

    /// Whether others follow this server, or are about to: their acknowledgements may commit before its own disk has
    /// written.
    pub fn leads(&self) -> bool {
        self.member.as_ref().is_some_and(|member| member.role.leads())
    }

    /// The leader of the epoch that this server is in.
    pub fn leader(&self) -> Option<ServerId> {
        let member = self.member.as_ref()?;
        member.role.is_in_epoch().then(|| member.ensemble.voting.leader())
    }

    /// The tree with every proposal in it: what shards replicate at the start, when all of it is committed.
    pub fn tree(&self) -> &Tree {
        &self.core.tree
    }

    /// The version of the active list of servers; `None` for a standalone server.
    pub fn list_version(&self) -> Option<i64> {
        self.member.as_ref().map(|member| member.ensemble.views().active.version)
    }

    pub fn last_committed(&self) -> Zxid {
        self.core.zxids.committed
    }

    /// The tree holds everything up to here, durable or not.
    pub fn last_proposed(&self) -> Zxid {
        self.core.zxids.proposed
    }

    /// The last zxid that was handed to the journal.
    pub fn last_logged(&self) -> Zxid {
        self.core.storage.journal.last_appended()
    }

    /// Everything up to here is durable. After an empty or damaged start, [`Zxid::ZERO`].
    pub fn last_durable(&self) -> Zxid {
        self.core.storage.journal.last_durable()
    }

    /// Every live session with its timeout in milliseconds, by id.
    pub fn live_sessions(&self) -> Vec<(SessionId, i32)> {
        let mut sessions: Vec<_> = self.core.sessions.table.iter().collect();
        sessions.sort_unstable();
        sessions
    }
}
