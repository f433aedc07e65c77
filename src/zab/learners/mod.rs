//! The links to this server's learners: what each is sent, in which order, and how long it may be silent.
//!
//! A leader has followers and observers, and an observer master has observers; their links work alike. This module
//! splits bytes into packets, sends a synchronization as fast as the learner reads with the broadcast queued behind it
//! (`backlog.rs`), and drops silent links. It does not know who may follow, or what is proposed and committed.
//!
//! Source: ZK: LearnerMaster, LearnerHandler (spec: quorum 8 to 10).

pub(crate) mod ack_timer;
mod backlog;
mod claims;
mod fault;
mod identity;
mod link;
mod liveness;
mod notices;
mod ping_timer;
mod sync_queue;
#[cfg(test)]
mod tests;
mod writers;

use std::collections::BTreeMap;
use std::net::IpAddr;

use bytes::Bytes;
pub(super) use fault::LearnerFault;
pub use identity::LearnerIdentity;
use link::Traffic;
pub(super) use link::{LearnerLink, LearnerRole, LinkStage, PromiseTimer};
use ringkeeper_state::mail::LearnerState;
use ringkeeper_state::session::AwakeClock;
use ringkeeper_wire::base::{AuthIds, Epoch, Instant, LinkId, ServerId, SessionId, Throttle, Zxid, limits};
use ringkeeper_wire::codec::identity::Identity;
use ringkeeper_wire::codec::lease::SECRET_NOTICE;
use ringkeeper_wire::codec::peer::{
    Forwarded, LeaderInfo, PROTOCOL_VERSION, Packet, PacketKind, Revalidate, Revalidated, decode_touches,
};
use ringkeeper_wire::codec::writers::ASK;
use writers::WriterNotes;

use super::unidentified::link_to_evict;
use super::view::Views;

/// A running server reads its learners' links at least this often.
const READ_INTERVAL_MS_MAX: u64 = 75;

/// The timeouts of replication, in milliseconds (spec: quorum 16).
#[derive(Clone, Copy, Debug)]
pub struct Timing {
    pub tick_ms: u64,
    /// `initLimit`: to agree on an epoch and to synchronize.
    pub init_ms: u64,
    /// `syncLimit`: to be silent, or to leave a proposal unacknowledged.
    pub sync_ms: u64,
    /// The interval of pings; at most half a tick.
    pub ping_ms: u64,
}

/// Limits for learners, as the operator has set them.
#[derive(Clone, Copy, Debug)]
pub struct LearnerLimits {
    pub timing: Timing,
    /// The longest field of a packet from a learner that is in no view, in bytes (`jute.maxbuffer` and its extra size).
    pub field_bytes_max: usize,
    /// The most concurrent snapshot transfers. Further non-voters are refused (`leader.maxConcurrentSnapSyncs`).
    pub snap_syncs_max: usize,
    /// The same for DIFF and TRUNC (`leader.maxConcurrentDiffSyncs`).
    pub diff_syncs_max: usize,
    /// How much may wait behind one learner's synchronization, in bytes of memory.
    pub backlog_bytes_max: usize,
}

/// The kinds of synchronization that are limited separately.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum SyncKind {
    /// DIFF, or TRUNC.
    Diff,
    Snap,
}

/// What a leader or observer master asks of its caller for its learners.
#[derive(Debug)]
pub enum MasterEffect {
    Send {
        link: LinkId,
        bytes: Bytes,
    },
    /// Call [`Learners::on_drained`] when the socket has accepted everything sent so far.
    TellDrained {
        link: LinkId,
    },
    Close {
        link: LinkId,
    },
    /// Synchronize this learner, whose last zxid is `peer` (-1: it has no data). Queue what it lacks with
    /// [`Learners::feed`], [`Learners::feed_snapshot`] or [`Learners::await_range`], then call `follow`.
    Sync {
        link: LinkId,
        server: ServerId,
        peer: Zxid,
    },
    /// Read the next piece of this learner's range of the journal, for [`Learners::feed_range`].
    ReadOn {
        link: LinkId,
    },
    /// A request of a learner's client that has to be ordered.
    Request {
        link: LinkId,
        request: Forwarded,
        ids: AuthIds,
    },
    Revalidate {
        link: LinkId,
        session: SessionId,
        timeout_ms: i32,
    },
    /// These sessions' clients were active on a learner, so restart their timeouts. Each entry has the timeout in
    /// milliseconds.
    Heard {
        sessions: Vec<(SessionId, i32)>,
    },
}

/// The longest field of a packet before a learner serves clients.
const HANDSHAKE_BYTES_MAX: usize = 4096;

/// The learners of one leader or observer master.
#[derive(Debug)]
pub struct Learners {
    /// All open links, including those whose learner has not sent its id yet.
    links: BTreeMap<LinkId, LearnerLink>,
    limits: LearnerLimits,
    /// The number of the latest round of pings. A quorum's answers prove that this server still led when the round
    /// began. Only increases.
    round: u64,
    /// The clock for the timeouts here. It skips this server's own pauses, which must not count as a learner's silence.
    clock: AwakeClock,
    /// When each recent synchronization began, by server, address, and whether the learner asked for a snapshot.
    recent_syncs: BTreeMap<(ServerId, IpAddr, bool), Instant>,
    /// The learners whose link ended before they had caught up, and when it ended. An entry lasts for initLimit. See
    /// [`Learners::resumes`].
    resuming: BTreeMap<ServerId, Instant>,
    /// The latest ended links of learners that were serving clients, oldest first. At most `ENDED_LINKS_MAX`.
    ended: Vec<liveness::EndedLink>,
    /// Limits log lines about links that end.
    log_throttle: Throttle,
    /// This server's ensemble identity. Learners with data of another ensemble are refused.
    identity: Option<Identity>,
    /// This server's notice about the session secret, as an encoded packet.
    notice_packet: Option<Bytes>,
    are_notices_new: bool,
}

/// This many bytes of an incomplete packet count as a sign of life. A long packet takes its time, but a trickle of
/// bytes must not keep a link alive.
const PROGRESS_BYTES_MIN: usize = 16 << 10;

impl Learners {
    pub(super) fn new(limits: LearnerLimits, now: Instant) -> Learners {
        Learners {
            links: BTreeMap::new(),
            limits,
            round: 0,
            clock: AwakeClock::new(READ_INTERVAL_MS_MAX, now),
            recent_syncs: BTreeMap::new(),
            resuming: BTreeMap::new(),
            ended: Vec::new(),
            log_throttle: Throttle::new(20, 10_000),
            identity: None,
            notice_packet: None,
            are_notices_new: false,
        }
    }

    pub(super) fn timing(&self) -> Timing {
        self.limits.timing
    }

    /// The time without this server's own pauses. Silence and overdue ACKs are measured by it.
    pub(super) fn now(&self) -> Instant {
        self.clock.now()
    }

    /// The number of the latest round of pings. When the oracle (`oraclePath`) is asked in place of an absent voter,
    /// that question takes a number too.
    pub(super) fn round(&self) -> u64 {
        self.round
    }

    /// Begins the next round without sending anything. [`Learners::ping`] also sends the pings.
    pub(super) fn next_round(&mut self) -> u64 {
        self.round += 1;
        self.round
    }

    /// A learner connected.
    pub(super) fn add<E: From<MasterEffect>>(&mut self, link: LinkId, from: IpAddr, now: Instant, out: &mut Vec<E>) {
        let now = self.clock.advance(now);
        let unidentified = self.iter().filter(|(_, learner)| learner.stage == LinkStage::Unidentified);
        if let Some(evicted) = link_to_evict(unidentified.map(|(link, learner)| (link, learner.from)), from) {
            self.drop_for_fault(evicted, LearnerFault::TooManyUnidentified, out);
        }
        self.links.insert(link, LearnerLink::new(from, now));
    }

    #[inline]
    pub fn has(&self, link: LinkId) -> bool {
        self.links.contains_key(&link)
    }

    pub(super) fn get(&self, link: LinkId) -> Option<&LearnerLink> {
        self.links.get(&link)
    }

    #[inline]
    pub(super) fn get_mut(&mut self, link: LinkId) -> Option<&mut LearnerLink> {
        self.links.get_mut(&link)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (LinkId, &LearnerLink)> {
        self.links.iter().map(|(link, learner)| (*link, learner))
    }

    pub(super) fn iter_mut(&mut self) -> impl Iterator<Item = (LinkId, &mut LearnerLink)> {
        self.links.iter_mut().map(|(link, learner)| (*link, learner))
    }

    pub(super) fn links_where(&self, is_selected: impl Fn(&LearnerLink) -> bool) -> Vec<LinkId> {
        self.iter().filter(|(_, learner)| is_selected(learner)).map(|(link, _)| link).collect()
    }

    /// Forgets a link. Records that its learner may still be serving clients, or may come back to finish catching up.
    fn remove(&mut self, link: LinkId) -> Option<LearnerLink> {
        let learner = self.links.remove(&link)?;
        self.record_ended_link(link, &learner);
        if learner.is_catching_up && learner.stage >= LinkStage::Acked && !learner.role.is_unlisted() {
            self.resuming.insert(learner.server, self.now());
        }
        Some(learner)
    }

    /// The connection ended on the learner's side.
    pub fn on_gone(&mut self, link: LinkId) {
        if let Some(ended) = self.remove(link)
            && ended.stage >= LinkStage::Waiting
            && let Some(left_out) = self.log_throttle.allow(self.clock.now())
        {
            tracing::info!(server = %ended.server, left_out, "learner disconnected");
        }
    }

    /// Closes a learner's link, and logs `why`.
    pub fn drop_link<E: From<MasterEffect>>(&mut self, link: LinkId, why: &str, out: &mut Vec<E>) {
        if let Some(dropped) = self.remove(link) {
            if let Some(left_out) = self.log_throttle.allow(self.clock.now()) {
                tracing::warn!(
                    code = "RK3102",
                    server = %dropped.server,
                    from = %dropped.from,
                    why,
                    left_out,
                    "learner dropped"
                );
            }
            out.push(MasterEffect::Close { link }.into());
        }
    }

    pub(super) fn drop_for_fault<E: From<MasterEffect>>(
        &mut self,
        link: LinkId,
        fault: LearnerFault,
        out: &mut Vec<E>,
    ) {
        self.drop_link(link, &fault.to_string(), out);
    }

    /// Buffers bytes from a learner, for [`Learners::next_packet`].
    pub(super) fn receive(&mut self, link: LinkId, bytes: &[u8], now: Instant) {
        let now = self.clock.advance(now);
        if let Some(learner) = self.links.get_mut(&link) {
            learner.last_bytes_at = now;
            learner.partial_bytes += bytes.len();
            if learner.partial_bytes >= PROGRESS_BYTES_MIN && learner.stage >= LinkStage::Syncing {
                (learner.last_seen, learner.partial_bytes) = (now, 0);
            }
            learner.input.push(bytes);
        }
    }

    /// The next complete packet. A malformed one closes the link.
    #[inline(always)]
    pub(super) fn next_packet<E: From<MasterEffect>>(&mut self, link: LinkId, out: &mut Vec<E>) -> Option<Packet> {
        let learner = self.links.get_mut(&link)?;
        // Until a learner has acknowledged NEWLEADER, it needs only short fields.
        let field_bytes_max = match learner.stage {
            // A member with a higher jute.maxbuffer may forward a write that is too long for us. Read it anyway, so
            // that only that write fails, and not the whole link.
            LinkStage::Live if !learner.role.is_unlisted() => self.limits.field_bytes_max.max(limits::FRAME_BYTES_MAX),
            LinkStage::Acked | LinkStage::Live => self.limits.field_bytes_max,
            _ => HANDSHAKE_BYTES_MAX,
        };
        match learner.input.next(field_bytes_max) {
            Ok(Some(packet)) => {
                (learner.last_seen, learner.partial_bytes) = (learner.last_bytes_at, 0);
                learner.traffic.received += 1;
                learner.traffic.requests += u64::from(packet.kind == PacketKind::Request);
                Some(packet)
            }
            Ok(None) => None,
            Err(malformed) => {
                self.drop_for_fault(link, malformed.into(), out);
                None
            }
        }
    }

    /// Handles the packets that a leader and an observer master treat alike. An error closes the link.
    #[inline(always)]
    pub(super) fn on_packet<E: From<MasterEffect>>(
        &mut self,
        link: LinkId,
        packet: Packet,
        out: &mut Vec<E>,
    ) -> Result<(), LearnerFault> {
        let data = packet.data.as_deref().unwrap_or_default();
        match packet.kind {
            PacketKind::Ping => {
                self.on_pong(link, packet.zxid);
                let sessions = decode_touches(data)?;
                if !sessions.is_empty() {
                    out.push(MasterEffect::Heard { sessions }.into());
                }
            }
            PacketKind::Revalidate => {
                let Revalidate { session, timeout_ms } = Revalidate::decode(data)?;
                out.push(MasterEffect::Revalidate { link, session, timeout_ms }.into());
            }
            PacketKind::Request => {
                let data = packet.data.ok_or(LearnerFault::EmptyRequest)?;
                let request = Forwarded::from_data(data)?;
                out.push(MasterEffect::Request { link, request, ids: packet.auth.unwrap_or_default() }.into());
            }
            // The learner subscribes to the records of which client made each transaction.
            ASK => {
                if let Some(learner) = self.links.get_mut(&link).filter(|learner| learner.stage == LinkStage::Live) {
                    learner.writer_notes = learner.writer_notes.max(WriterNotes::Asked);
                }
            }
            SECRET_NOTICE => self.on_notice(link, data, out),
            _ => {} // Unknown packets are ignored, as by ZooKeeper.
        }
        Ok(())
    }

    /// Records the id and the role from a learner's first packet.
    pub(super) fn identify(&mut self, link: LinkId, server: ServerId, role: LearnerRole) -> Result<(), LearnerFault> {
        if role.is_unlisted()
            && self.iter().filter(|(_, learner)| learner.role.is_unlisted()).count() >= limits::UNLISTED_LEARNERS_MAX
        {
            return Err(LearnerFault::TooManyUnlisted);
        }
        if let Some(learner) = self.links.get_mut(&link) {
            (learner.server, learner.role) = (server, role);
            learner.stage = LinkStage::Waiting;
        }
        Ok(())
    }

    /// Recomputes which learners vote after a reconfiguration. A learner whose role has changed must reconnect, so this
    /// also resets the rate limit on synchronizations (`recent_syncs`).
    pub(super) fn update_roles(&mut self, views: &Views) {
        self.recent_syncs.clear();
        for learner in self.links.values_mut().filter(|learner| learner.stage > LinkStage::Unidentified) {
            let is_listed = views.lists(learner.server);
            learner.role = match learner.role {
                role if role.observes() => LearnerRole::Observer { is_listed },
                _ if views.is_voter(learner.server) => LearnerRole::Voter,
                _ => LearnerRole::NonVoter { is_listed },
            };
        }
    }

    pub(super) fn send_leader_info<E: From<MasterEffect>>(&mut self, link: LinkId, epoch: Epoch, out: &mut Vec<E>) {
        let info = LeaderInfo { protocol_version: PROTOCOL_VERSION };
        self.send(link, &Packet::with(PacketKind::LeaderInfo, epoch.begin(), info.encode()), out);
        if let Some(learner) = self.links.get_mut(&link) {
            (learner.stage, learner.last_seen) = (LinkStage::Informed, self.clock.now());
        }
    }

    /// Sends UPTODATE: the learner has our log, and so has a quorum.
    pub(super) fn send_up_to_date<E: From<MasterEffect>>(&mut self, link: LinkId, out: &mut Vec<E>) {
        self.send(link, &Packet::bare(PacketKind::UpToDate, Zxid(-1)), out);
        if let Some(learner) = self.links.get_mut(&link) {
            (learner.stage, learner.last_seen) = (LinkStage::Live, self.clock.now());
            (learner.round_at_up_to_date, learner.rounds_answered) = (self.round, self.round);
            tracing::info!(server = %learner.server, votes = learner.role.votes(), "learner is up to date");
        }
        self.begin_reports(link);
    }

    /// Begins a learner's synchronization, which lasts until it acknowledges NEWLEADER. Returns how many of this kind
    /// are under way. Returns `None` for a non-voter beyond the limit: its link is closed, and it may try again.
    ///
    /// Voters count towards the limit, but are never refused (ZK: LearnerSyncThrottler, which also exempts non-voting
    /// followers).
    pub fn begin_sync<E: From<MasterEffect>>(
        &mut self,
        link: LinkId,
        kind: SyncKind,
        out: &mut Vec<E>,
    ) -> Option<usize> {
        let active_count = 1 + self.iter().filter(|(id, learner)| *id != link && learner.is_syncing(kind)).count();
        let max = match kind {
            SyncKind::Diff => self.limits.diff_syncs_max,
            SyncKind::Snap => self.limits.snap_syncs_max,
        };
        let learner = self.links.get_mut(&link)?;
        if !learner.role.votes() && active_count > max {
            self.drop_for_fault(link, LearnerFault::TooManySynchronizing, out);
            return None;
        }
        learner.sync = Some(kind);
        Some(active_count)
    }

    /// Answers a learner's request about a session.
    pub fn revalidated<E: From<MasterEffect>>(&mut self, link: LinkId, answer: &Revalidated, out: &mut Vec<E>) {
        self.send(link, &answer.packet(), out);
    }

    pub(super) fn send<E: From<MasterEffect>>(&mut self, link: LinkId, packet: &Packet, out: &mut Vec<E>) {
        self.feed(link, packet.to_bytes(), out);
    }

    /// Queues whole packets for a learner, behind everything queued so far.
    pub fn feed<E: From<MasterEffect>>(&mut self, link: LinkId, bytes: Bytes, out: &mut Vec<E>) {
        let Some(learner) = self.links.get_mut(&link) else { return };
        if !learner.queue(link, bytes, out) {
            self.drop_for_fault(link, LearnerFault::BacklogFull, out);
        }
    }

    /// As [`Learners::feed`], for every learner that gets the broadcast. `packet` returns the bytes for each, if any.
    pub(super) fn broadcast_with<E: From<MasterEffect>>(
        &mut self,
        out: &mut Vec<E>,
        mut packet: impl FnMut(&mut LearnerLink) -> Option<Bytes>,
    ) {
        let mut overflowing = Vec::new();
        for (link, learner) in self.links.iter_mut().filter(|(_, learner)| learner.gets_broadcast()) {
            let Some(bytes) = packet(learner) else { continue };
            if !learner.queue(*link, bytes, out) {
                overflowing.push(*link);
            }
        }
        for link in overflowing {
            self.drop_for_fault(link, LearnerFault::BacklogFull, out);
        }
    }

    /// Starts a round of pings to all synchronized learners. A ping tells them that this server is alive, and their
    /// answers tell this server who followed it in this round.
    pub(super) fn ping<E: From<MasterEffect>>(&mut self, last: Zxid, out: &mut Vec<E>) {
        self.ping_with(&Packet::bare(PacketKind::Ping, last), out);
    }

    fn ping_with<E: From<MasterEffect>>(&mut self, packet: &Packet, out: &mut Vec<E>) {
        self.next_round();
        let bytes = packet.to_bytes();
        for (link, learner) in &mut self.links {
            if learner.stage >= LinkStage::Acked {
                // A ping bypasses the link's queue, so that a backlog of writes cannot delay it.
                learner.traffic.sent += 1;
                out.push(MasterEffect::Send { link: *link, bytes: bytes.clone() }.into());
            }
        }
    }

    /// Whether the learner is synchronized, and has shown a sign of life within the last tickTime.
    pub(super) fn is_responsive(&self, link: &LearnerLink) -> bool {
        link.stage == LinkStage::Live && self.clock.now().millis_since(link.last_seen) <= self.limits.timing.tick_ms
    }

    /// The server id of each identified link.
    pub fn servers(&self) -> impl Iterator<Item = (LinkId, ServerId)> {
        self.iter()
            .filter(|(_, learner)| learner.stage > LinkStage::Unidentified)
            .map(|(link, learner)| (link, learner.server))
    }

    /// Announces that the current epoch is over and `epoch` begins. The packet is a ping, which every learner
    /// understands. `successor` leads the new epoch, if that is another server.
    pub fn announce<E: From<MasterEffect>>(&mut self, epoch: i64, successor: Option<ServerId>, out: &mut Vec<E>) {
        let data = successor.map(|id| Bytes::copy_from_slice(&id.0.to_be_bytes()));
        self.flush(out);
        self.ping_with(&Packet { data, ..Packet::bare(PacketKind::Ping, Zxid::begin_of(epoch)) }, out);
    }

    /// Closes the links of learners that have been silent for too long, or whose syncs take too much memory.
    pub(super) fn drop_silent<E: From<MasterEffect>>(&mut self, now: Instant, out: &mut Vec<E>) {
        let now = self.clock.advance(now);
        let timing = self.limits.timing;
        debug_assert!(self.links.values().all(|it| !it.role.votes() || it.stage > LinkStage::Unidentified));
        debug_assert!(self.links.values().all(|it| it.round_at_up_to_date <= it.rounds_answered.min(self.round)));
        self.resuming.retain(|_, since| now.millis_since(*since) <= timing.init_ms);
        let is_silent = |learner: &LearnerLink| match learner.stage {
            // The link waits for an older link with the same server id to time out, which can take syncLimit.
            LinkStage::Unidentified if learner.id_claim.is_some() => {
                now.millis_since(learner.connected_at) > 2 * timing.sync_ms
            }
            LinkStage::Unidentified => now.millis_since(learner.connected_at) > timing.sync_ms,
            LinkStage::Live => now.millis_since(learner.last_seen) > timing.sync_ms,
            _ => now.millis_since(learner.last_seen) > timing.init_ms + timing.sync_ms,
        };
        for link in self.links_where(is_silent) {
            self.drop_for_fault(link, LearnerFault::Silent, out);
        }
        for link in self.links_where(|learner| learner.syncs.memory_bytes() > self.limits.backlog_bytes_max) {
            self.drop_for_fault(link, LearnerFault::SyncQueueFull, out);
        }
    }

    /// Each observer that gets the broadcast, with the packets and bytes that wait behind its synchronization.
    pub fn observers(&self) -> impl Iterator<Item = (LinkId, ServerId, Traffic, (usize, usize))> {
        let observers = self.iter().filter(|(_, learner)| learner.role.observes() && learner.gets_broadcast());
        observers.map(|(link, learner)| {
            (link, learner.server, learner.traffic, learner.backlog.as_ref().map_or((0, 0), |backlog| backlog.size()))
        })
    }

    pub fn reset_traffic(&mut self) {
        self.iter_mut().for_each(|(_, learner)| learner.traffic = Traffic::default());
    }

    /// The round trip of each link that has been measured, in microseconds.
    pub fn round_trips(&self) -> impl Iterator<Item = (ServerId, u64)> {
        self.links
            .values()
            .filter(|it| !it.role.is_unlisted())
            .filter_map(|it| Some((it.server, it.ping_timer.round_trip_us()?)))
    }

    /// The learners, for the operator.
    pub fn reports(&self) -> impl Iterator<Item = LearnerState> {
        self.links.values().filter(|link| link.stage >= LinkStage::Syncing).map(|link| LearnerState {
            server: link.server,
            votes: link.role.votes(),
            observes: link.role.observes(),
            synced: self.is_in_sync(link),
        })
    }
}
