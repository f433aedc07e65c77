//! How this server brings its learners up to date: DIFF, TRUNC or SNAP, then the live stream.
//!
//! Source: ZK: LearnerHandler.syncFollower.

use bytes::Bytes;
use ringkeeper_state::mail::metrics::{Basic, Counter};
use ringkeeper_state::snapshot::{StreamChunks, stream};
use ringkeeper_wire::base::{LinkId, SessionId, Zxid};
use ringkeeper_wire::codec::peer::{Packet, PacketKind};
use ringkeeper_zab::{MasterEffect, Plan, SyncKind};

use super::{Member, Role, Turn};
use crate::replica::core::Core;
use crate::replica::recovery::put_committed;
use crate::replica::{PeerEffect, StretchEffect, StretchNews, StretchOrder};

impl Member {
    /// Carries out what the machine that has the learners asks for.
    pub fn on_master(&mut self, effect: MasterEffect, turn: &mut Turn<'_>) {
        match effect {
            MasterEffect::Send { link, bytes } => turn.out.peer.push(PeerEffect::Send { link, bytes }),
            MasterEffect::TellDrained { link } => turn.out.peer.push(PeerEffect::TellDrained { link }),
            MasterEffect::Close { link } => self.close_link(link, turn.out),
            MasterEffect::Sync { link, .. } if turn.core.restore.is_writing() => {
                let learners = self.role.learners();
                self.steps.hear::<MasterEffect, _>(|out| learners.drop_link(link, "a backup is being restored", out));
            }
            MasterEffect::Sync { link, server, peer } => {
                tracing::info!(%server, zxid = %peer, "learner synchronizes");
                self.synchronize(link, peer, turn);
            }
            MasterEffect::ReadOn { link } => {
                self.stalls.reading_ms.get_or_insert(0);
                turn.out.stretches.push(StretchEffect::ReadOn { link });
            }
            MasterEffect::Revalidate { link, session: SessionId::NONE, .. } if !self.leads() => {
                self.ask_for_lease(Some(link), turn.now.mono);
            }
            // The learner asks again in the next epoch.
            MasterEffect::Request { .. } | MasterEffect::Revalidate { .. } if self.is_epoch_ending() => {}
            // This leader has just resigned.
            MasterEffect::Request { .. } | MasterEffect::Revalidate { .. } if self.leads() && !self.orders() => {}
            MasterEffect::Request { link, request, ids } => match self.role {
                Role::Leading(_) => self.on_forwarded(link, request, ids, turn),
                _ => self.relay_request(link, request, ids, turn.core),
            },
            MasterEffect::Revalidate { link, session, timeout_ms } => match self.role {
                Role::Leading(_) => {
                    self.end_wait_of(session, turn);
                    self.on_revalidate(link, session, timeout_ms, turn.core);
                }
                _ => self.relay_renewal(link, session, timeout_ms),
            },
            MasterEffect::Heard { sessions } => match &mut self.role {
                Role::Leading(_) => {
                    let heard = turn.core.hearing.now();
                    for (session, timeout_ms) in sessions {
                        turn.core.sessions.vouch(session, heard, Some(timeout_ms));
                    }
                }
                role => role.following().heard.extend(sessions), // The leader hears of them with this server's own pings.
            },
        }
    }

    /// Sends a learner everything behind `last`, its last transaction.
    fn synchronize(&mut self, link: LinkId, last: Zxid, turn: &mut Turn<'_>) {
        assert!(!self.steps.has_commits(), "what is committed by now must be in the history that is sent");
        self.send_proposals(turn.core);
        match self.history.plan(last, self.settings.catch_up.force_snapshot) {
            Plan::Diff { zxid, after } => {
                self.send_history(link, Packet::bare(PacketKind::Diff, zxid), after, turn.core)
            }
            Plan::Trunc { to } => self.send_history(link, Packet::bare(PacketKind::Trunc, to), to, turn.core),
            Plan::Older if self.await_stretch(link, last, turn) => {}
            Plan::Older | Plan::Snap => self.send_snapshot(link, turn.core),
        }
    }

    /// Its last transaction is older than those kept in memory: perhaps the journal on disk leads from there to them, with
    /// less than a snapshot would be worth. False if that is out of the question.
    ///
    /// Until it is known nothing is sent, but from here on all that is committed waits for the learner, so what is read
    /// can never be too old for what follows it.
    fn await_stretch(&mut self, link: LinkId, after: Zxid, turn: &mut Turn<'_>) -> bool {
        let core = &mut turn.core;
        let Some(factor) = self.settings.catch_up.snapshot_size_factor else { return false };
        let through = self.history.oldest().unwrap_or(self.history.last());
        let segments = core.journal.segments_from(after);
        if self.stalls.avoids_reading
            || self.stalls.stands_still()
            || segments.is_empty()
            || through > core.journal.last_durable()
        {
            return false;
        }
        if !self.begin_sync(link, SyncKind::Diff, core) {
            return true;
        }
        self.stretches.insert(link);
        self.stalls.unread.insert(link);
        self.stalls.reading_ms.get_or_insert(0);
        // ZK: ZKDatabase.calculateTxnLogSizeLimit, where 0 is no limit.
        let snapshot_bytes = stream::bytes(&core.tree, core.sessions.iter().count());
        let bytes_max = if factor == 0.0 { u64::MAX } else { (snapshot_bytes as f64 * factor) as u64 };
        tracing::info!(mode = "Diff", %after, %through, bytes_max, "looking for what a learner lacks on disk");
        let order = StretchOrder { link, journal: core.journal.identity(), segments, after, through, bytes_max };
        turn.out.stretches.push(StretchEffect::Read(order));
        let (history, learners) = (&self.history, self.role.learners());
        self.steps.hear::<MasterEffect, _>(|out| {
            learners.await_stretch(link, Packet::bare(PacketKind::Diff, history.last()).to_bytes());
            for (zxid, record) in history.above(through) {
                let mut bytes = Vec::new();
                put_committed(&mut bytes, *zxid, record.clone());
                learners.feed(link, bytes.into(), out);
            }
        });
        self.let_follow(link, self.history.last());
        true
    }

    /// News of a stretch of the journal that is read for a learner.
    pub fn pass_stretch_on(&mut self, news: StretchNews, turn: &mut Turn<'_>) {
        let now = turn.now.mono;
        let (StretchNews::Proven { link }
        | StretchNews::Refused { link, .. }
        | StretchNews::Chunk { link, .. }
        | StretchNews::Broken { link, .. }) = news;
        if !self.stretches.contains(&link) {
            return; // The learner has gone meanwhile.
        }
        self.stalls.reading_ms = None;
        self.stalls.unread.remove(&link);
        if !matches!(news, StretchNews::Proven { .. } | StretchNews::Chunk { is_last: false, .. }) {
            self.stretches.remove(&link);
        }
        let learners = self.role.learners();
        match news {
            StretchNews::Proven { .. } => {
                turn.core.watch.metrics.count(Counter::DiffCount);
                tracing::info!(mode = "Diff", "synchronizing a learner from the journal on disk");
                self.steps.hear::<MasterEffect, _>(|out| learners.on_stretch_proven(link, now, out));
            }
            StretchNews::Refused { why, .. } => {
                tracing::info!(why, "a learner gets a snapshot");
                learners.on_stretch_refused(link, now);
                self.send_proposals(turn.core);
                self.send_snapshot(link, turn.core);
            }
            StretchNews::Chunk { bytes, is_last, .. } => {
                self.steps.hear::<MasterEffect, _>(|out| learners.feed_stretch(link, bytes, is_last, now, out));
            }
            StretchNews::Broken { why, .. } => {
                let why = format!("the journal on disk cannot be read on: {why}");
                self.steps.hear::<MasterEffect, _>(|out| learners.drop_link(link, &why, out));
            }
        }
    }

    /// The learner gets a snapshot instead. If it has been sent a part already, it has to come again for that.
    pub fn give_up_stretch(&mut self, link: LinkId, turn: &mut Turn<'_>) {
        if self.stalls.unread.contains(&link) {
            turn.out.stretches.push(StretchEffect::Forget { link });
            return self
                .pass_stretch_on(StretchNews::Refused { link, why: "the journal is slow to read".into() }, turn);
        }
        let learners = self.role.learners();
        self.steps.hear::<MasterEffect, _>(|out| learners.drop_link(link, "this server's disk does not answer", out));
    }

    /// Whether there is room for one more synchronization of this kind; if not, the link is closed.
    fn begin_sync(&mut self, link: LinkId, kind: SyncKind, core: &mut Core) -> bool {
        let metric = match kind {
            SyncKind::Diff => Basic::InflightDiffCount,
            SyncKind::Snap => Basic::InflightSnapCount,
        };
        let learners = self.role.learners();
        let under_way = self.steps.hear::<MasterEffect, _>(|out| learners.begin_sync(link, kind, out));
        under_way.inspect(|count| core.watch.metrics.add(metric, *count as u64)).is_some()
    }

    fn send_history(&mut self, link: LinkId, first: Packet, after: Zxid, core: &mut Core) {
        if !self.begin_sync(link, SyncKind::Diff, core) {
            return;
        }
        core.watch.metrics.count(Counter::DiffCount);
        tracing::info!(mode = ?first.kind, zxid = %first.zxid, after = %after, "synchronizing a learner");
        let mut bytes = Vec::new();
        first.encode(&mut bytes);
        for (zxid, record) in self.history.above(after) {
            put_committed(&mut bytes, *zxid, record.clone());
        }
        let learners = self.role.learners();
        self.steps.hear::<MasterEffect, _>(|out| learners.feed(link, Bytes::from(bytes), out));
        self.let_follow(link, self.history.last());
    }

    /// The state as it is in memory, proposals without a quorum included: so nothing of it leaves before they have one.
    fn send_snapshot(&mut self, link: LinkId, core: &mut Core) {
        if !self.begin_sync(link, SyncKind::Snap, core) {
            return;
        }
        let zxid = core.last_proposed;
        core.watch.metrics.count(Counter::SnapCount);
        tracing::info!(mode = "Snap", %zxid, znodes = core.tree.znode_count(), "synchronizing a learner");
        // Only a picture is taken now; it becomes bytes as fast as the learner takes them.
        let state = StreamChunks::new(&core.tree, core.sessions.iter());
        let snap = Packet::bare(PacketKind::Snap, zxid).to_bytes();
        let committed = self.role.last_committed();
        let learners = self.role.learners();
        self.steps.hear::<MasterEffect, _>(|out| learners.feed_snapshot(link, (zxid, committed), snap, state, out));
        self.let_follow(link, zxid);
    }

    /// Everything up to `through` is queued for the learner. From here on it gets the live stream.
    fn let_follow(&mut self, link: LinkId, through: Zxid) {
        // An observer master passes on only what is committed.
        let views = self.views();
        let is_sent = self.leads() || views.newest().version <= through.0;
        let config = self.with_key(if is_sent { views.newest() } else { &views.active });
        match &mut self.role {
            Role::Leading(leader) => self.steps.leader(|out| leader.follow(link, through, through, &config, out)),
            role => {
                let master = role.following().master();
                self.steps.hear(|out| master.follow(link, through, &config, out));
            }
        }
    }
}
