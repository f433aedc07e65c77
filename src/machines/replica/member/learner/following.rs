//! The state of a follower or observer for one link to its leader.
//!
//! A follower that is up to date may also be an observer master. It forwards its observers' requests to the leader in
//! arrival order, and sends the committed transactions back as INFORM. It reports the observers' touched sessions
//! together with its own.
//!
//! Source: ZK: Follower, Observer, ObserverMaster, FollowerZooKeeperServer.processObserverRequest (quorum 13).

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use ringkeeper_state::mail::metrics::Basic;
use ringkeeper_wire::base::{Epoch, Instant, LinkId, ServerId, SessionId, Zxid};
use ringkeeper_wire::codec::peer::TOUCH_BYTES;
use ringkeeper_wire::codec::vote::{Notification, PeerState};
use ringkeeper_wire::marks::mark;
use ringkeeper_zab::detector::{Probes, Suspicion};
use ringkeeper_zab::{Election, Learner, Learners, ObserverMaster, View};

use super::dialling::LeaderConnection;
use super::digests::Digests;
use super::early_commit::ReplyDelays;
use super::rejoin::Rejoin;
use super::sync::Synchronization;
use crate::replica::EnsembleSettings;
use crate::replica::member::clients::leases::LeaseRequests;
use crate::replica::member::ensemble::Ensemble;
use crate::replica::member::events::Context;

/// Created for each attempt to follow a leader, and dropped when the role ends.
pub(crate) struct Following {
    /// The Zab state machine for the link.
    pub learner: Learner,
    /// The link and the attempts to connect it.
    pub connection: LeaderConnection,
    /// The progress of the synchronization with the leader.
    pub sync: Synchronization,
    /// Compares this tree's digest with the leader's.
    pub digests: Digests,
    /// The evidence gathered while the leader is silent.
    pub suspicion: Suspicion,
    /// Checks on the election port that a silent leader is alive. Only used before UPTODATE.
    pub probes: Probes,
    /// Set after a reconnection to the same leader, while it resends proposals that this follower has already logged.
    pub rejoin: Option<Rejoin>,
    /// The lease requests sent on this link.
    pub lease_requests: LeaseRequests,
    /// A lease request has been answered, so the leader's protocol extensions are known. Never reset.
    pub has_lease: bool,
    pub(super) reply_delays: ReplyDelays,
    /// Set if this server is an observer master. Implies `is_up_to_date`.
    master: Option<Box<ObserverMaster>>,
    /// The last zxid that the leader has reported as committed. Clients see those commits only after UPTODATE.
    committed: Zxid,
    /// As `committed`, but without early commits.
    committed_by_leader: Zxid,
    /// UPTODATE has been handled. Never reset.
    is_up_to_date: bool,
    /// Sessions that were touched since the last report, with their timeouts.
    unreported_sessions: BTreeMap<SessionId, i32>,
    /// The leader under a new list of servers, as named by COMMITANDACTIVATE. Kept until that commit is handled.
    designated: Option<ServerId>,
    /// The unanswered pings, oldest first. They wait only while a list of servers is being written, because an answer
    /// tells the leader that the list is durable.
    unanswered_pings: Vec<Zxid>,
    /// When this attempt to follow started.
    started_at: Instant,
    /// Sessions that observers have asked this server to open, until their transactions come.
    session_requesters: BTreeMap<SessionId, LinkId>,
}

impl Following {
    pub(crate) fn new(learner: Learner, connection: LeaderConnection, now: Instant) -> Following {
        Following {
            learner,
            connection,
            sync: Synchronization::default(),
            digests: Digests::default(),
            suspicion: Suspicion::default(),
            probes: Probes::default(),
            rejoin: None,
            lease_requests: LeaseRequests::default(),
            has_lease: false,
            reply_delays: ReplyDelays::default(),
            master: None,
            committed: Zxid::ZERO,
            committed_by_leader: Zxid::ZERO,
            is_up_to_date: false,
            unreported_sessions: BTreeMap::new(),
            designated: None,
            unanswered_pings: Vec::new(),
            started_at: now,
            session_requesters: BTreeMap::new(),
        }
    }

    /// The leader's epoch; negative until [`Following::knows_epoch`].
    pub(crate) fn epoch(&self) -> Epoch {
        Epoch(self.learner.epoch())
    }

    pub(crate) fn knows_epoch(&self) -> bool {
        self.epoch() >= Epoch::ZERO
    }

    /// The server at the other end of the link: the leader, or this observer's master.
    pub(crate) fn source(&self) -> ServerId {
        self.learner.leader()
    }

    pub(crate) fn is_up_to_date(&self) -> bool {
        self.is_up_to_date
    }

    pub(crate) fn tick(&mut self, cx: &mut Context<'_>) {
        cx.steps.learner(|out| self.learner.on_tick(cx.now.mono, out));
        let Some(master) = &mut self.master else { return };
        // Rule S3: a master that reaches neither leader nor voters stops pinging, so that its observers look for
        // another master.
        let stays_silent = self.suspicion.is_isolated() && mark("an isolated observer master is silent");
        if !stays_silent {
            cx.steps.master(|out| master.on_tick(cx.now.mono, out));
        }
    }

    /// Handles a notification in which `from` says whom it follows.
    pub(crate) fn on_notification(
        &mut self,
        from: ServerId,
        notification: &Notification,
        ensemble: &Ensemble,
        now: Instant,
    ) {
        let (leader, settings) = (ensemble.voting.leader(), &ensemble.settings);
        if notification.leader == self.source() && notification.state != PeerState::Looking {
            // After a digest mismatch, this member leaves to fetch a snapshot only if enough others stay with the
            // leader. Count the sender as staying.
            self.digests.on_voter_with_same_leader(from);
        } else if settings.view.is_voter(from) && (from > settings.me || Election::suspect_in(notification).is_none()) {
            // A voter asks before it leaves for a snapshot. One with a lower id waits for this member.
            self.digests.on_voter_unsettled(from, now);
        }
        let expected = if from == leader { PeerState::Leading } else { PeerState::Following };
        if from == self.source() && notification.state == expected {
            self.probes.on_leader_alive();
        }
    }

    /// After DIFF or TRUNC, treats everything up to `last` as committed, because the leader's log continues from there.
    /// The leader does not repeat a COMMIT that was lost with the previous link.
    pub(crate) fn continue_from(&mut self, last: Zxid) {
        self.committed = last;
    }

    /// Handles UPTODATE. Returns the last zxid that the leader has reported as committed.
    pub(crate) fn on_up_to_date(&mut self, epoch: Epoch, settings: &EnsembleSettings, cx: &mut Context<'_>) -> Zxid {
        self.is_up_to_date = true;
        let took_ms = cx.now.mono.millis_since(self.started_at);
        tracing::info!(leader = %self.source(), epoch = epoch.0, took_ms, "following");
        let metric = if settings.observer { Basic::ObserverSyncTime } else { Basic::FollowerSyncTime };
        cx.core.metrics().add(metric, took_ms);
        self.committed
    }

    /// Whether this learner is up to date, and `zxid` is not known to be committed.
    pub(crate) fn awaits_commit(&self, zxid: Zxid) -> bool {
        self.is_up_to_date && zxid > self.committed
    }

    /// Records that `zxid` is committed. Returns false if that was known already.
    pub(crate) fn advance_committed(&mut self, zxid: Zxid) -> bool {
        let is_new = zxid > self.committed;
        self.committed = self.committed.max(zxid);
        is_new
    }

    /// Records that the leader itself counts `zxid` as committed, once it has a quorum.
    #[inline]
    pub(crate) fn on_committed_by_leader(&mut self, zxid: Zxid) {
        self.committed_by_leader = self.committed_by_leader.max(zxid);
    }

    /// Valid after UPTODATE, which commits all earlier epochs.
    #[inline]
    pub(crate) fn committed_by_leader(&self) -> Zxid {
        self.committed_by_leader.max(self.epoch().begin())
    }

    /// Records that the next commit activates a list of servers under which `leader` leads.
    pub(crate) fn set_designated_leader(&mut self, leader: ServerId) {
        self.designated = Some(leader);
    }

    pub(crate) fn take_designated(&mut self) -> Option<ServerId> {
        self.designated.take()
    }

    /// Records live sessions, each with its timeout. The leader is told with the next pong or request for a lease.
    pub(crate) fn touch(&mut self, sessions: impl IntoIterator<Item = (SessionId, i32)>) {
        self.unreported_sessions.extend(sessions);
    }

    pub(crate) fn on_ping(&mut self, zxid: Zxid, settings: &EnsembleSettings, cx: &mut Context<'_>) {
        self.unanswered_pings.push(zxid);
        self.answer_pings(settings, cx);
    }

    /// Answers the waiting pings. Does nothing while a list of servers is being written.
    pub(crate) fn answer_pings(&mut self, settings: &EnsembleSettings, cx: &mut Context<'_>) {
        if !cx.core.storage().awaits_server_list_write() {
            for zxid in std::mem::take(&mut self.unanswered_pings) {
                self.pong(zxid, settings, cx);
            }
        }
    }

    /// Reports all touched sessions without waiting for a ping.
    pub(crate) fn flush_touches(&mut self, settings: &EnsembleSettings, cx: &mut Context<'_>) {
        while !self.unreported_sessions.is_empty() {
            // `Zxid::NONE` shows that the packet answers no ping.
            self.pong(Zxid::NONE, settings, cx);
        }
    }

    /// Sends as many touched sessions as fit a packet. The others go with the next one.
    fn pong(&mut self, zxid: Zxid, settings: &EnsembleSettings, cx: &mut Context<'_>) {
        let touches_per_packet = settings.field_bytes_max / TOUCH_BYTES;
        let first_left_out = self.unreported_sessions.keys().nth(touches_per_packet).copied();
        let later = first_left_out.map(|session| self.unreported_sessions.split_off(&session)).unwrap_or_default();
        let unreported_sessions: Vec<_> = std::mem::replace(&mut self.unreported_sessions, later).into_iter().collect();
        cx.steps.learner(|out| self.learner.pong(zxid, &unreported_sessions, out));
    }
}

// As observer master.
impl Following {
    /// This server is up to date. From now on observers may learn from it, if `observerMasterPort` is set.
    pub(crate) fn serve_observers(&mut self, ensemble: &Ensemble, cx: &Context<'_>) {
        let settings = &ensemble.settings;
        if settings.observer_master_port.is_some() && !settings.observer {
            let view = settings.view.clone();
            let mut limits = settings.observer_limits();
            limits.backlog_bytes_max = limits.backlog_bytes_max.min(ensemble.tuning.backlog_bytes_max);
            let mut master = ObserverMaster::new(view, limits, self.epoch().0, cx.core.committed(), cx.now.mono);
            master.learners_mut().set_identity(ensemble.identity());
            self.master = Some(Box::new(master));
        }
    }

    /// `None` if this server is not an observer master.
    pub(crate) fn master(&mut self) -> Option<&mut ObserverMaster> {
        self.master.as_deref_mut()
    }

    /// `None` if this server is not an observer master.
    pub(crate) fn observers(&self) -> Option<&Learners> {
        self.master.as_ref().map(|master| master.learners())
    }

    /// How many observers learn from this server and are up to date.
    pub(crate) fn observer_count(&self) -> Option<u64> {
        Some(self.observers()?.reports().filter(|learner| learner.synced).count() as u64)
    }

    pub(crate) fn set_view(&mut self, view: &Arc<View>) {
        if let Some(master) = &mut self.master {
            master.set_view(view.clone());
        }
    }

    pub(crate) fn inform_observers(
        &mut self,
        zxid: Zxid,
        record: &Bytes,
        designated: Option<ServerId>,
        cx: &mut Context<'_>,
    ) {
        if let Some(master) = &mut self.master {
            cx.steps.master(|out| master.on_commit(zxid, record, designated, out));
        }
    }

    pub(crate) fn record_session_requester(&mut self, session: SessionId, observer: LinkId) {
        self.session_requesters.insert(session, observer);
    }

    /// Returns the observer that asked to create this session. Call when the leader has created or refused the session.
    pub(crate) fn take_session_requester(&mut self, session: SessionId) -> Option<LinkId> {
        self.session_requesters.remove(&session)
    }
}
