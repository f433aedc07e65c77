//! The member as follower or observer: the leader's stream is logged and applied here, clients' writes go to it.
//!
//! A proposal is applied to the tree when it comes, as on the leader, and waits for its COMMIT before any shard sees
//! it. Until UPTODATE nothing at all is shown: what a leader says is committed is so only once a quorum follows it.
//!
//! Source: ZK: Learner.syncWithLeader, Follower, Observer, FollowerZooKeeperServer.

use std::collections::BTreeMap;

use bytes::Bytes;
use ringkeeper_state::mail::metrics::{Basic, Counter};
use ringkeeper_state::mail::{Answer, AnswerKind, Changes, Entry, Service, ToReplica};
use ringkeeper_state::session::Owner;
use ringkeeper_state::snapshot::StreamReader;
use ringkeeper_wire::base::{Instant, LinkId, ServerId, SessionId, Zxid};
use ringkeeper_wire::codec::peer::TOUCH_BYTES;
use ringkeeper_wire::codec::txn::{self, DIGEST_VERSION, Txn, TxnDigest};
use ringkeeper_zab::{Learner, LearnerEffect, ObserverMaster};

use super::dialling::{Dialling, Vigil};
use super::leases::Questions;
use super::{Member, Role, Turn};
use crate::replica::core::{Core, Past};
use crate::replica::{EpochFile, PeerEffect};

/// Lives on: the replication core of a learner.
pub struct Following {
    pub learner: Learner,
    pub link: LinkId,
    pub dialling: Dialling,
    /// Nobody has voted: the last leader has named this one, or is this one.
    pub is_return: bool,
    /// Observers learn from this server; `None` while it has not caught up, or if nobody asked for it.
    pub master: Option<Box<ObserverMaster>>,
    /// Reads the leader's snapshot, which comes as a stream; with the zxid of its SNAP.
    pub snapshot: Option<(Zxid, Box<StreamReader>)>,
    /// The state at the end of the synchronization is on disk as a snapshot.
    pub is_published: bool,
    /// The leader's snapshot does not continue the history on disk.
    pub sets_aside: bool,
    /// The last zxid that the leader has said is committed.
    pub committed: Zxid,
    /// The last zxid before NEWLEADER, which is acknowledged when everything up to here is on disk.
    pub settles_at: Zxid,
    /// UPTODATE has been read and carried out.
    is_live: bool,
    /// The snapshot may show transactions that follow it: digests mean nothing until the first that fits.
    pub is_fuzzy: bool,
    /// Sessions heard since the last ping, with their timeouts.
    pub heard: BTreeMap<SessionId, i32>,
    /// Who leads in the list of servers whose commit comes next.
    designated: Option<ServerId>,
    /// Pings that are not answered yet. An answer tells the leader that its list of servers is on this disk.
    pings: Vec<Zxid>,
    began: Instant,
    /// Sessions that observers have asked this server to open, until their transactions come.
    pub opening: BTreeMap<SessionId, LinkId>,
    pub questions: Questions,
    pub vigil: Vigil,
}

impl Following {
    pub fn new(learner: Learner, dialling: Dialling, is_return: bool, now: Instant) -> Following {
        Following {
            learner,
            link: LinkId(0), // Until the first attempt.
            dialling,
            is_return,
            master: None,
            snapshot: None,
            is_published: false,
            sets_aside: false,
            committed: Zxid::ZERO,
            settles_at: Zxid::ZERO,
            is_live: false,
            is_fuzzy: false,
            heard: BTreeMap::new(),
            designated: None,
            pings: Vec::new(),
            began: now,
            opening: BTreeMap::new(),
            questions: Questions::default(),
            vigil: Vigil::default(),
        }
    }

    pub fn epoch(&self) -> i64 {
        self.learner.epoch()
    }

    /// Takes out at most `max` of the sessions heard. The others go with the next ping.
    pub fn take_heard(&mut self, count_max: usize) -> Vec<(SessionId, i32)> {
        let next = self.heard.keys().nth(count_max).copied();
        let later = next.map(|next| self.heard.split_off(&next)).unwrap_or_default();
        std::mem::replace(&mut self.heard, later).into_iter().collect()
    }

    /// The leader, or an observer's master.
    pub fn leader(&self) -> ServerId {
        self.learner.leader()
    }

    /// # Panics
    /// If this server is no observer master: links of observers end together with that role.
    pub fn master(&mut self) -> &mut ObserverMaster {
        self.master.as_mut().expect("this server serves observers")
    }

    /// The links of observers that learn from this server and are up to date.
    pub fn observer_count(&self) -> Option<u64> {
        let master = self.master.as_ref()?;
        Some(master.learners().reports().filter(|learner| learner.synced).count() as u64)
    }

    /// UPTODATE came.
    pub fn is_live(&self) -> bool {
        self.is_live
    }
}

impl Member {
    /// Carries out what the learner's machine asks for.
    pub fn on_learner_effect(&mut self, effect: LearnerEffect, turn: &mut Turn<'_>) {
        match effect {
            LearnerEffect::Send { bytes } => {
                let link = self.role.following().link;
                turn.out.peer.push(PeerEffect::Send { link, bytes });
            }
            LearnerEffect::Promise { epoch } => self.epochs.write(EpochFile::Accepted, epoch, turn.out),
            LearnerEffect::Adopt { epoch } => self.adopt_epoch(epoch, turn),
            LearnerEffect::Diff => {
                tracing::info!(mode = "Diff", after = %turn.core.last_proposed, "synchronizing");
                self.keep_all(turn.core);
            }
            LearnerEffect::Truncate { to } => self.truncate(to, turn),
            LearnerEffect::Snapshot { zxid } => self.await_snapshot(zxid, turn.core),
            LearnerEffect::Stream { bytes } => self.on_stream(&bytes, turn),
            LearnerEffect::Proposal { zxid, record } => {
                turn.core.watch.metrics.count(Counter::LearnerProposalReceivedCount);
                self.on_proposal(zxid, record, turn);
            }
            LearnerEffect::Inform { zxid, record } => {
                self.on_proposal(zxid, record, turn);
                if let Role::Following(_) = self.role {
                    self.on_commit(zxid, turn);
                }
            }
            LearnerEffect::Commit { zxid } => {
                turn.core.watch.metrics.count(Counter::LearnerCommitReceivedCount);
                self.on_commit(zxid, turn);
            }
            LearnerEffect::Designated { leader } => self.role.following().designated = Some(leader),
            LearnerEffect::Prepare => self.prepare_to_lead(turn),
            LearnerEffect::Homes(homes) => self.inherit(&homes, turn.core),
            LearnerEffect::Settle { config } => {
                self.take_list(&String::from_utf8_lossy(&config), turn);
                self.role.following().settles_at = turn.core.journal.last_appended();
                self.settle(turn);
            }
            LearnerEffect::Live { epoch } => self.on_live(epoch, turn),
            LearnerEffect::Ping { zxid } => {
                self.role.following().pings.push(zxid);
                self.answer_pings(turn.core);
            }
            LearnerEffect::Announced { epoch, successor } => self.on_announced(epoch, successor, turn),
            LearnerEffect::Revalidated { session: SessionId::NONE, .. } => self.on_lease_granted(turn),
            LearnerEffect::Revalidated { session, valid } => self.on_revalidated(session, valid, turn),
            LearnerEffect::Synced => self.on_synced(turn),
            LearnerEffect::Leave { why, is_silent } => {
                if is_silent {
                    self.miss_leader(turn.now.mono);
                }
                self.leave_role(&why, turn);
            }
        }
    }

    pub fn answer_pings(&mut self, core: &Core) {
        let (Role::Following(following), 0) = (&mut self.role, core.files_first) else { return };
        for zxid in std::mem::take(&mut following.pings) {
            let heard = following.take_heard(self.settings.field_bytes_max / TOUCH_BYTES);
            self.steps.learner(|out| following.learner.pong(zxid, &heard, out));
        }
    }

    pub fn tick_following(&mut self, turn: &mut Turn<'_>) {
        self.dial_when_due(turn);
        let following = self.role.following();
        self.steps.learner(|out| following.learner.on_tick(turn.now.mono, out));
        if let Some(master) = &mut following.master {
            self.steps.hear(|out| master.on_tick(turn.now.mono, out));
        }
        self.ask_for_lease_when_due(turn.now.mono);
        self.keep_vigil(turn);
    }

    /// A transaction of the leader: applied to the tree that runs ahead, logged, kept until it is committed.
    fn on_proposal(&mut self, zxid: Zxid, record: Bytes, turn: &mut Turn<'_>) {
        let upgraded = match self.absorb(zxid, &record, turn) {
            Ok(upgraded) => upgraded,
            Err(what) => return self.leave_role(&format!("transaction {zxid}: {what}"), turn),
        };
        let core = &mut turn.core;
        core.last_proposed = zxid;
        if self.settings.logs() && !matches!(core.past, Past::Apart) {
            core.log_record(zxid, &record, turn.now);
        }
        self.uncommitted.push_back((zxid, record));
        for connect in upgraded.map(|session| self.forwarding.take_held(session)).unwrap_or_default() {
            self.take_mail(ToReplica::Connect(connect), turn);
        }
    }

    /// Applies a transaction of the leader. Returns a local session of this server, if the transaction makes it a global one.
    fn absorb(&mut self, zxid: Zxid, record: &[u8], turn: &mut Turn<'_>) -> Result<Option<SessionId>, String> {
        let core = &mut turn.core;
        let txn::Entry { header, txn, digest } = txn::decode(record).map_err(|malformed| malformed.0.to_owned())?;
        if header.zxid != zxid {
            return Err(format!("it carries zxid {}", header.zxid));
        }
        let mut changes = Changes::new();
        let mut answer = self.apply(&header, &txn, &mut changes, core);
        self.check_digest(zxid, digest, core)?;
        core.watch.note_digest(zxid, core.tree.digest());
        let mut upgraded = None;
        match txn {
            Txn::CreateSession { timeout_ms } => {
                // The id may also be one that this server gave before its disk was lost.
                match self.is_in_epoch() {
                    true => core.session_ids.note_new(header.session),
                    false => core.session_ids.note(header.session),
                }
                core.sessions.open(header.session, timeout_ms, core.hearing.at(turn.now.mono));
                if let Some(Answer { to, .. }) = &answer {
                    core.sessions.set_owner(header.session, Some(Owner::Conn(*to)));
                }
                if let Some(link) = self.role.following().opening.remove(&header.session) {
                    core.sessions.set_owner(header.session, Some(Owner::Learner(link)));
                }
                upgraded = self.finish_upgrade(header.session, core).then_some(header.session);
            }
            Txn::CloseSession { .. } => {
                let owner = core.sessions.close(header.session).and_then(Owner::conn);
                self.forwarding.forget(header.session);
                core.ended.iter_mut().for_each(|ended| ended.note(header.session));
                // Closed by its client, which is answered, or expired by the leader, then it is hung up on.
                answer = answer.or(owner.map(|to| Answer { to, kind: AnswerKind::Hangup }));
            }
            Txn::Reconfig { .. } => self.on_view_logged(turn),
            Txn::Error { .. } if header.cxid.0 == 0 => _ = self.role.following().opening.remove(&header.session),
            _ => {}
        }
        turn.core.waiting.push(Entry { zxid, changes, answer });
        Ok(upgraded)
    }

    fn check_digest(&mut self, zxid: Zxid, promised: Option<TxnDigest>, core: &mut Core) -> Result<(), String> {
        let digest = core.tree.digest();
        let Some(promised) = promised.filter(|promised| promised.version == DIGEST_VERSION) else { return Ok(()) };
        let following = self.role.following();
        if promised.tree == digest {
            following.is_fuzzy = false;
        } else if !following.is_fuzzy {
            tracing::error!(code = "RK3201", %zxid, leader = promised.tree, here = digest, "the tree differs from the leader's");
            core.watch.metrics.count(Counter::DigestMismatchesCount);
            self.dispute(zxid);
            return Err("the tree's digest is not the one the leader has".into());
        }
        Ok(())
    }

    fn on_commit(&mut self, zxid: Zxid, turn: &mut Turn<'_>) {
        let following = self.role.following();
        let designated = following.designated.take();
        if zxid <= following.committed {
            return; // It was committed when this server was synchronized.
        }
        following.committed = zxid;
        if !following.is_live {
            return; // UPTODATE commits it.
        }
        let Some((_, record)) = self.uncommitted.pop_front_if(|(first, _)| *first == zxid) else {
            return self.leave_role("the leader commits out of order", turn);
        };
        turn.core.last_committed = zxid;
        if let Some(master) = &mut following.master {
            self.steps.hear(|out| master.on_commit(zxid, &record, designated, out));
        }
        self.history.push(zxid, record);
        if self.settings.reconfig.is_some() {
            self.activate_through(zxid, designated, turn);
        }
    }

    /// What was synchronized is durable, so the epoch may be. An observer that does not log leaves the file as it is: the
    /// epoch would vouch for a history that is in its memory only, should it be made a voter one day.
    fn adopt_epoch(&mut self, epoch: i64, turn: &mut Turn<'_>) {
        let following = self.role.following();
        if self.settings.logs() || following.is_published {
            self.epochs.write(EpochFile::Current, epoch, turn.out);
        } else {
            self.steps.learner(|out| following.learner.on_adopted(turn.now.mono, out));
        }
    }

    /// UPTODATE: a quorum follows this leader, so the leader's whole history is committed.
    fn on_live(&mut self, epoch: i64, turn: &mut Turn<'_>) {
        let following = self.role.following();
        following.is_live = true;
        let committed = following.committed;
        let took_ms = turn.now.mono.millis_since(following.began);
        tracing::info!(leader = %following.leader(), epoch, took_ms, "following");
        self.note_available(epoch, turn);
        let metric = if self.settings.observer { Basic::ObserverSyncTime } else { Basic::FollowerSyncTime };
        turn.core.watch.metrics.add(metric, took_ms);
        self.voting.election.on_established(epoch);
        while let Some((zxid, record)) =
            self.uncommitted.pop_front_if(|(zxid, _)| zxid.epoch() < epoch || *zxid <= committed)
        {
            self.history.push(zxid, record);
        }
        turn.core.last_committed = turn.core.last_committed.max(committed);
        self.release_epoch(epoch, turn);
        self.check_announced(epoch, turn);
        self.serve_clients(Service::Everybody, turn);
        self.serve_observers(turn);
        self.ask_for_lease(None, turn.now.mono);
    }
}
