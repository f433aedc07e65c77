//! A member never discards a write that it knows to be committed (`zab/quorum.md`, section 8.4).
//!
//! A quorum of outdated disks can elect a leader that lacks such writes. That leader's TRUNC or SNAP would destroy what
//! may be the only copy. So a learner checks both before it changes its memory or its disk. If writes are missing, it
//! refuses the leader, and stays out of the ensemble until the operator runs `ringkeeper rejoin`.
//!
//! Transactions that changed no znode are no writes. If only those are missing, the learner yields.

use ringkeeper_state::mail::MissingWrites;
use ringkeeper_state::snapshot::Loaded;
use ringkeeper_wire::base::{Epoch, Instant, WallMs, Zxid};
use ringkeeper_wire::codec::comments::SyncText;
use ringkeeper_wire::codec::epoch_ends::EpochEnds;
use ringkeeper_wire::codec::trust::Trust;
use ringkeeper_wire::marks::mark;

use super::Member;
use super::events::Context;
use super::handlers::FollowHandler;
use super::role::{Master, Role, RoleExit};
use crate::replica::core::Core;
use crate::replica::recovery::CommitsOnDisk;

pub(super) const WRITES_MISSING: &str =
    "the server has acknowledged writes that the ensemble lacks, and stays out of it";

/// The pause before a member asks a leader again that may only be slow to apply its commits.
const LAGGING_LEADER_PAUSE_MS: u64 = 1_000;

pub(crate) struct KnownCommits {
    /// Everything up to here in this member's lineage is committed. With counter 0 it names no transaction, and another
    /// member may know the same state by a lower zxid.
    through: Zxid,
    /// `through` has followed the commits. Otherwise it is only what the data proves, and may be far behind.
    is_tracked: bool,
    standing: Standing,
    /// Since when the leaders have had an earlier epoch than `through`.
    old_epoch_since: Option<Instant>,
    /// Only of epochs that a quorum has begun, so no later leader can add to them.
    pub(crate) epoch_ends: EpochEnds,
    /// What the last NEWLEADER has said. It counts from UPTODATE on.
    leaders_epoch_ends: EpochEnds,
    /// The tag of the epoch that this member leads.
    tag: u16,
    /// While a leader's snapshot is in memory: the last change of the tree that is on the disk.
    last_change_on_disk: Option<Zxid>,
    /// A znode of that snapshot shows that change.
    snapshot_has_last_change: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Standing {
    Agreed,
    /// Since this time, an Apache leader has been behind within its own epoch. It may not have applied its commits yet.
    LeaderLags(Instant),
    /// A leader lacks commits, but none that changed a znode. Only a snapshot may replace them, because it can be
    /// compared with the tree, and changes no file before it has passed.
    Yields,
    /// A leader without a quorum lacks writes. This member votes for any other server, so that the majority decides.
    Contested(MissingWrites),
    /// A quorum follows a leader that lacks writes, and may acknowledge newer ones. This member's election could erase
    /// those, so it takes no part in anything. This survives a restart.
    StaysOut(MissingWrites),
    /// The operator has allowed a leader's snapshot to replace the data. The old files are set aside.
    Released {
        /// What the member stayed out for. A restart before the data is replaced returns to that standing.
        stayed_out_for: Option<MissingWrites>,
        /// The snapshot is in memory.
        has_snapshot: bool,
    },
}

impl KnownCommits {
    pub(crate) fn at_start(
        CommitsOnDisk { recorded, proven, missing_after, epoch_ends, .. }: CommitsOnDisk,
    ) -> KnownCommits {
        let through = recorded.map_or(proven, |recorded| recorded.max(proven));
        let missing = missing_after.filter(|after| *after < through && mark("a member stays out after a restart"));
        let standing = missing.map_or(Standing::Agreed, |after| {
            let missing = MissingWrites { after, through };
            log_missing(missing);
            Standing::StaysOut(missing)
        });
        KnownCommits {
            through,
            is_tracked: recorded.is_some(),
            standing,
            old_epoch_since: None,
            epoch_ends,
            leaders_epoch_ends: EpochEnds::default(),
            tag: 0,
            last_change_on_disk: None,
            snapshot_has_last_change: false,
        }
    }

    /// The values of `committed` and `missing_after` for the progress files.
    pub(crate) fn to_record(&self) -> (Option<Zxid>, Option<Zxid>) {
        let missing = match self.standing {
            Standing::StaysOut(missing) => Some(missing),
            Standing::Released { stayed_out_for, .. } => stayed_out_for,
            Standing::Agreed | Standing::LeaderLags(_) | Standing::Yields | Standing::Contested(_) => None,
        };
        (self.is_tracked.then_some(self.through), missing.map(|missing| missing.after))
    }

    pub(crate) fn through(&self) -> Zxid {
        self.through
    }

    /// The writes that wait for the operator's decision.
    pub(crate) fn missing(&self) -> Option<MissingWrites> {
        match self.standing {
            Standing::Contested(missing) | Standing::StaysOut(missing) => Some(missing),
            Standing::Agreed | Standing::LeaderLags(_) | Standing::Yields | Standing::Released { .. } => None,
        }
    }

    pub(crate) fn stays_out(&self) -> bool {
        matches!(self.standing, Standing::StaysOut(_))
    }

    pub(crate) fn is_released(&self) -> bool {
        matches!(self.standing, Standing::Released { .. })
    }

    pub(crate) fn yields(&self) -> bool {
        self.standing == Standing::Yields
    }

    /// A zxid after which nothing in this member's lineage has changed a znode. May visit every znode.
    fn last_change(&self, core: &Core) -> Zxid {
        self.last_change_on_disk.unwrap_or_else(|| {
            // The oldest snapshot may be a restore, which changes znodes without leaving its zxid in them. But a
            // restore is the last zxid of its epoch.
            let (oldest, last) = (core.snapshots().oldest().unwrap_or_default(), core.proposed());
            let restore =
                if oldest < last && oldest.epoch() == last.epoch() { Epoch::of(last).begin() } else { oldest };
            let in_tree = core.tree().last_change();
            if restore > in_tree && mark("a restore is a change") { restore } else { in_tree }
        })
    }

    /// The zxid up to which a snapshot is compared with this member's tree. Dropping later proposals is normal, and no
    /// reason to keep the old files.
    pub(crate) fn compared_through(&self, core: &Core) -> Zxid {
        if self.is_tracked { self.through.min(core.proposed()) } else { core.proposed() }
    }

    /// Two leaders of one epoch begin at different times.
    pub(crate) fn on_leading(&mut self, now: WallMs) {
        self.tag = now.0 as u16;
    }

    pub(crate) fn on_epoch_begun(&mut self, epoch: Epoch, is_leader: bool, cx: &Context<'_>) {
        (self.standing, self.old_epoch_since) = (Standing::Agreed, None);
        let leaders = std::mem::take(&mut self.leaders_epoch_ends);
        self.epoch_ends = if is_leader { self.ends_before(epoch, cx) } else { leaders };
    }

    /// The ends as the leader of `epoch` knows them.
    fn ends_before(&self, epoch: Epoch, cx: &Context<'_>) -> EpochEnds {
        // `proposed` may already be the start of this epoch.
        let proposed = Some(cx.core.proposed()).filter(|it| *it != epoch.begin()).unwrap_or_default();
        self.epoch_ends.with(proposed.max(cx.core.journal().last_appended()), epoch, self.tag)
    }

    /// The ends for the text of DIFF, TRUNC and NEWLEADER.
    pub(crate) fn ends_for_learner(&self, master: &Master<'_>, cx: &Context<'_>) -> EpochEnds {
        match master {
            Master::Leader(leader) => self.ends_before(Epoch(leader.epoch()), cx),
            Master::OfObservers(_) => self.epoch_ends,
        }
    }

    /// A leader's snapshot is about to replace the state in memory, whose last change is `last_change`.
    fn on_snapshot(&mut self, last_change: Zxid) {
        self.last_change_on_disk = Some(last_change);
        if let Standing::Released { has_snapshot, .. } = &mut self.standing {
            *has_snapshot = true;
        }
    }

    /// The state in memory is again the state on the disk.
    pub(crate) fn on_reloaded_from_disk(&mut self) {
        self.last_change_on_disk = None;
        if let Standing::Released { has_snapshot, .. } = &mut self.standing {
            *has_snapshot = false;
        }
    }

    /// The state in memory has replaced the data on the disk.
    pub(crate) fn on_replacement_durable(&mut self) {
        let recorded = match (self.standing, self.last_change_on_disk.take()) {
            (Standing::Released { has_snapshot: true, .. }, _) => None,
            (Standing::Yields, Some(last_change)) if mark("a member forgets the commits that it has yielded") => {
                Some(last_change.min(self.through))
            }
            _ => return,
        };
        let known = KnownCommits::at_start(CommitsOnDisk { recorded, ..CommitsOnDisk::default() });
        *self = KnownCommits { leaders_epoch_ends: self.leaders_epoch_ends, ..known };
    }
}

fn log_missing(MissingWrites { after, through }: MissingWrites) {
    tracing::error!(
        code = "RK3120", %after, %through,
        "acknowledged writes are missing from the ensemble: this member has them, keeps its files and does not follow \
         the leader. Do not empty its disk; see `ringkeeper help RingkeeperWritesMissing`"
    );
}

impl Member {
    /// Takes note of this turn's commits.
    #[inline]
    pub(super) fn note_commits(&mut self, core: &Core) {
        let committed = match &self.role {
            // During a restore, the core counts the backup as committed before any other member has it.
            Role::Leading(leader) if leader.is_established() && !core.restore_stage().is_under_way() => {
                core.committed()
            }
            // An early commit does not count. Its leader may still send a TRUNC below it, and then repeat the proposal.
            Role::Following(following) if following.is_up_to_date() => following.committed_by_leader(),
            _ => return,
        };
        // `committed` may be the start of an epoch. The end of the log is then the last transaction before it.
        let has_journal = self.ensemble.settings.writes_journal();
        let last = if has_journal { core.journal().last_appended() } else { core.proposed() };
        let commits = &mut self.ensemble.commits;
        commits.is_tracked = true;
        // While the epoch's first proposals wait for their commit, that transaction must stay the known one.
        if committed.counter() > 0 || last <= committed {
            commits.through = commits.through.max(committed.min(last));
        }
    }

    /// Lets the leader's data replace this member's. Returns the writes that the operator thereby gives up, if any.
    pub(super) fn release_missing_writes(&mut self, cx: &mut Context<'_>) -> Option<MissingWrites> {
        let commits = &mut self.ensemble.commits;
        let missing = commits.missing()?;
        let stayed_out_for = commits.stays_out().then_some(missing);
        commits.standing = Standing::Released { stayed_out_for, has_snapshot: false };
        commits.old_epoch_since = None;
        // A member that has only contested a leader keeps its vote, because that leader needs it for a quorum.
        if stayed_out_for.is_some() && mark("a released member has no vote") {
            self.data.may_vote = false;
        }
        self.ensemble.voting.forget_outdated_leaders();
        tracing::warn!(
            code = "RK3121", after = %missing.after, through = %missing.through,
            "the operator lets this member rejoin: it sets its files aside, and copies the leader's data"
        );
        self.seek_leader_when_disk_idle(cx);
        Some(missing)
    }
}

impl FollowHandler<'_> {
    /// Call when the learner has left its leader. A leader whose epoch is below that of a commit never gets as far as
    /// TRUNC or SNAP. ringkeeper's leader soon moves to a higher epoch for a voter, and a deposed leader gives up within
    /// `syncLimit`. Any other such leader lacks the commit.
    pub(super) fn check_leaders_epoch(&mut self, cx: &mut Context<'_>) -> Result<(), RoleExit> {
        let (commits, epoch, now) = (&mut self.ensemble.commits, self.following.epoch(), cx.now.mono);
        // The epoch is negative until LEADERINFO.
        if !(Epoch::ZERO..Epoch::of(commits.through)).contains(&epoch) || commits.through.counter() == 0 {
            return Ok(());
        }
        let waited_ms = now.millis_since(*commits.old_epoch_since.get_or_insert(now));
        if waited_ms <= self.ensemble.settings.sync_ms() {
            return Ok(());
        }
        if commits.is_released() {
            tracing::error!(
                code = "RK3123",
                leaders_epoch = epoch.0,
                "this member cannot rejoin, because its epoch is above the leader's. Move its files aside by hand; see \
                 `ringkeeper help RingkeeperWritesMissing`"
            );
        }
        Err(self.refuse_leader(epoch.begin(), cx))
    }

    /// Checks the zxid and the text of a TRUNC, before anything is truncated.
    pub(super) fn check_truncation(&mut self, to: Zxid, text: &[u8], cx: &mut Context<'_>) -> Result<(), RoleExit> {
        if self.ensemble.commits.is_released() && mark("a released member does not truncate") {
            // A truncation would change the files in place. Only a snapshot leaves them whole.
            return Err(self.ask_for_snapshot("this server requests a snapshot, to set its own files aside"));
        }
        self.check_leaders_zxid(to, cx)?;
        // A TRUNC below the known commit has been judged by its zxid.
        match to >= self.ensemble.commits.through {
            true => self.check_diff(text, cx),
            false => self.check_keeps_files(),
        }
    }

    /// Checks the zxid at which the leader's data is to take over, by TRUNC or SNAP. A restore and `recover` pass,
    /// because they continue above every zxid of the data that they discard.
    pub(super) fn check_leaders_zxid(&mut self, zxid: Zxid, cx: &mut Context<'_>) -> Result<(), RoleExit> {
        // Apache sends COMMIT before it applies a transaction, and synchronizes a learner from what it has applied. An
        // observer may not know what its master runs.
        let may_lag = self.ensemble.settings.observer || self.ensemble.follows_apache(&self.following.learner);
        let (commits, now) = (&mut self.ensemble.commits, cx.now.mono);
        let through = commits.through;
        let is_behind = zxid < through && through.counter() > 0 && !commits.is_released();
        if !is_behind || !mark("a member refuses a leader that is behind its commits") {
            return Ok(());
        }
        if self.following.epoch() > Epoch::of(through) {
            return self.yield_or_refuse(zxid, cx);
        }
        if may_lag && !commits.yields() {
            let since = if let Standing::LeaderLags(since) = commits.standing { since } else { now };
            if now.millis_since(since) < self.ensemble.settings.sync_ms() {
                commits.standing = Standing::LeaderLags(since);
                // A DIFF would not show whether the leader has meanwhile given the same zxids to other writes.
                self.ensemble.connector.ask_for_snapshot();
                self.ensemble.voting.pause_until(now.plus_ms(LAGGING_LEADER_PAUSE_MS));
                return Err(RoleExit::holding_clients("the leader is behind this server's last commit"));
            }
        }
        // Two leaders have had this epoch, so none of its zxids means the same write to both.
        self.yield_or_refuse(zxid.min(Epoch::of(through).begin()), cx)
    }

    /// Compares a snapshot with the tree that it is to replace. Returns whether the snapshot contradicts that tree for
    /// a reason that may be harmless, such as a restore. `current` is this member's currentEpoch.
    pub(super) fn check_snapshot(
        &mut self,
        loaded: &Loaded,
        current: Epoch,
        cx: &mut Context<'_>,
    ) -> Result<bool, RoleExit> {
        let last_change = self.ensemble.commits.last_change(cx.core);
        let is_contradicted = self.compare_snapshot(loaded, current, last_change, cx)?;
        let commits = &mut self.ensemble.commits;
        commits.snapshot_has_last_change = commits.yields()
            && commits.last_change_on_disk.is_none()
            && loaded.tree.shows_write_of(cx.core.tree(), last_change);
        commits.on_snapshot(last_change);
        Ok(is_contradicted)
    }

    fn compare_snapshot(
        &mut self,
        loaded: &Loaded,
        current: Epoch,
        last_change: Zxid,
        cx: &mut Context<'_>,
    ) -> Result<bool, RoleExit> {
        let (core, commits, voting) = (&*cx.core, &self.ensemble.commits, &self.ensemble.voting);
        let through = commits.compared_through(core);
        let has_later_changes = through < core.proposed().min(last_change);
        let Some(differing) = loaded.tree.contradicts(core.tree(), through, has_later_changes) else {
            return Ok(false);
        };
        // A restore and `recover` begin a new epoch, end all sessions, and leave no journal from which a DIFF could
        // have led to a digest mismatch.
        let is_accident = self.following.epoch() <= current
            || loaded.sessions.iter().any(|(session, _)| core.has_session(*session))
            || voting.digest_mismatch_with(voting.leader()).is_some();
        // A tree that came as a snapshot or by an import may have been wrong from the start, and the majority repairs
        // it. Only the writes that this member has logged since are beyond doubt.
        let has_logged_it = core.snapshots().oldest().is_none_or(|oldest| oldest < *differing.end())
            && self.ensemble.trust.level != Trust::Differing;
        let lacks_commits = commits.is_tracked && (loaded.zxid < commits.through || is_accident && has_logged_it);
        if !(lacks_commits || commits.yields())
            || commits.is_released()
            || !mark("a member refuses a snapshot that contradicts its commits")
        {
            return Ok(true);
        }
        // The leader may only have given the zxids after the last change to other transactions. Their epoch has then
        // had two leaders, so none of its zxids means the same to both.
        let epoch_start = Epoch::of(*differing.start()).begin();
        match last_change <= epoch_start && loaded.tree.contradicts(core.tree(), last_change, false).is_none() {
            true => self.yield_or_refuse(epoch_start, cx).map(|()| false),
            false => Err(self.refuse_leader(Zxid(differing.start().0 - 1).max(Zxid::ZERO), cx)),
        }
    }

    /// Checks the text of a DIFF. Otherwise its transactions could be logged on top of the missing writes, and hide them
    /// from the operator.
    pub(super) fn check_diff(&mut self, text: &[u8], cx: &mut Context<'_>) -> Result<(), RoleExit> {
        if mark("a member checks the ends of the epochs before it logs a DIFF") {
            self.check_epoch_ends(&SyncText::decode(text), cx)?;
        }
        self.check_keeps_files()
    }

    /// Call before a DIFF or TRUNC changes the files in place.
    fn check_keeps_files(&mut self) -> Result<(), RoleExit> {
        match self.ensemble.commits.yields() && mark("a member yields only to a snapshot") {
            true => {
                Err(self.ask_for_snapshot("the leader lacks transactions that changed no znode; requesting a snapshot"))
            }
            false => Ok(()),
        }
    }

    /// Returns to the same leader without an election, because it may need this member for a quorum.
    fn ask_for_snapshot(&mut self, why: &'static str) -> RoleExit {
        self.ensemble.connector.ask_for_snapshot();
        self.ensemble.voting.reappoint_leader();
        RoleExit::dropping_clients(why)
    }

    /// Checks the text of NEWLEADER, before a snapshot is written. Later writes can hide a loss from
    /// [`Self::check_snapshot`], but not from this check. Apache sends no ends.
    pub(super) fn check_epoch_ends(&mut self, text: &SyncText, cx: &mut Context<'_>) -> Result<(), RoleExit> {
        let commits = &mut self.ensemble.commits;
        commits.leaders_epoch_ends = text.epoch_ends.unwrap_or_default();
        if commits.leaders_epoch_ends.has_forgotten(commits.through)
            && mark("a member keeps its files if the leader has forgotten its epoch")
        {
            self.following.sync.keep_old_files();
        }
        let lacked = commits.leaders_epoch_ends.lacks(commits.through, &commits.epoch_ends).filter(|_| {
            commits.is_tracked
                && !commits.is_released()
                && mark("a member refuses a leader that has skipped its commits")
        });
        if lacked.is_none() && !commits.yields() {
            return Ok(());
        }
        // The lineages may have parted earlier than the last commit shows. An epoch's start is no transaction, so the
        // zxid after it stands in.
        let last_change = commits.last_change(cx.core).min(commits.through);
        let txn = last_change.max(Epoch::of(last_change).begin().next());
        let lacked_change = commits.leaders_epoch_ends.lacks(txn, &commits.epoch_ends);
        let lacked_change = lacked_change.filter(|_| mark("a member yields only if the ends have its last change"));
        // Later writes can hide a lost change, so it is not enough that nothing contradicts it. A DIFF needs no proof,
        // because the member asks for a snapshot instead.
        let is_proven = last_change == Zxid::ZERO
            || commits.last_change_on_disk.is_none()
            || commits.snapshot_has_last_change
            || commits.leaders_epoch_ends.share_leader_since(Epoch::of(last_change), &commits.epoch_ends)
            || !mark("a member yields only with proof of its last change");
        self.following.sync.end_history_at(last_change);
        if let Some(after) = lacked.into_iter().chain(lacked_change).min() {
            self.yield_or_refuse(after, cx)?;
        }
        if is_proven { Ok(()) } else { Err(self.refuse_leader(Zxid(last_change.0 - 1), cx)) }
    }

    /// The leader lacks the commits after `after`. That matters only if one of them has changed a znode.
    #[cold]
    fn yield_or_refuse(&mut self, after: Zxid, cx: &mut Context<'_>) -> Result<(), RoleExit> {
        let commits = &mut self.ensemble.commits;
        let lacks_change = after < commits.last_change(cx.core) && mark("a member yields no change of a znode");
        if lacks_change || !mark("a member yields transactions that changed no znode") {
            return Err(self.refuse_leader(after, cx));
        }
        if std::mem::replace(&mut commits.standing, Standing::Yields) != Standing::Yields {
            tracing::info!(%after, through = %commits.through, "the leader lacks transactions that changed no znode");
        }
        Ok(())
    }

    /// The leader lacks the commits after `after`.
    #[cold]
    fn refuse_leader(&mut self, after: Zxid, cx: &mut Context<'_>) -> RoleExit {
        let (commits, voting) = (&mut self.ensemble.commits, &mut self.ensemble.voting);
        let missing = MissingWrites { after, through: commits.through };
        if commits.missing() != Some(missing) {
            log_missing(missing);
        }
        // Voters report a leader's own epoch once a quorum has synchronized with it, and its previous epoch until then.
        let has_quorum = Epoch(voting.election().vote().peer_epoch) >= self.following.epoch();
        if has_quorum {
            // What the data proves is now recorded too, so that a restart finds the same writes missing.
            (commits.standing, commits.is_tracked) = (Standing::StaysOut(missing), true);
        } else {
            commits.standing = Standing::Contested(missing);
            voting.reject_outdated_leader(cx.now.mono);
        }
        RoleExit::dropping_clients("the leader lacks writes that this server knows to be committed")
    }
}
