//! Those who learn from this server, each on a link of its own: what they are sent, in which order, and how long they
//! may be silent.
//!
//! A leader has followers and observers, a follower may have observers; what their links need is the same. Bytes become
//! packets; a synchronization leaves as fast as it is taken, and the live stream waits behind it (`backlog.rs`); silence
//! ends a link. Who may follow, what is proposed and what is committed is the affair of whoever masters them.
//!
//! Source: ZK: LearnerMaster, LearnerHandler (spec: quorum 8 to 10).

mod backlog;
mod claims;
mod link;
mod standing;
mod sync_line;
mod traffic;
mod turns;
mod vetting;

use std::collections::BTreeMap;
use std::net::IpAddr;

use bytes::Bytes;
pub(super) use link::{Link, LinkStage};
use ringkeeper_state::session::HearingClock;
use ringkeeper_wire::base::{AuthIds, Instant, LinkId, ServerId, SessionId, Throttle, Zxid, limits};
use ringkeeper_wire::codec::peer::{
    Forwarded, LeaderInfo, PROTOCOL_VERSION, Packet, PacketKind, Revalidate, Revalidated, decode_touches,
};
use ringkeeper_wire::codec::stamp::Identity;
pub use vetting::Carries;

use super::unidentified::superfluous;
use super::views::Views;

/// How often this server hears its learners, at the slowest.
const HEARING_MS: u64 = 75;

/// Limits of time, in milliseconds (spec: quorum 16).
#[derive(Clone, Copy, Debug)]
pub struct Timing {
    pub tick_ms: u64,
    /// `initLimit`: to agree on an epoch and to synchronize.
    pub init_ms: u64,
    /// `syncLimit`: to be silent, or to leave a proposal unacknowledged.
    pub sync_ms: u64,
    /// How often learners are spoken to; at most half a tick.
    pub ping_ms: u64,
}

/// Limits for learners, as the operator has set them.
#[derive(Clone, Copy, Debug)]
pub struct LearnerLimits {
    pub timing: Timing,
    /// The longest field of a packet, in bytes (`jute.maxbuffer` and its extra size).
    pub field_bytes_max: usize,
    /// Snapshots under way beyond which no observer is sent one (`leader.maxConcurrentSnapSyncs`).
    pub snap_syncs_max: usize,
    /// The same for what a learner lacks without a snapshot (`leader.maxConcurrentDiffSyncs`).
    pub diff_syncs_max: usize,
    /// How much may wait behind one learner's synchronization, in bytes of memory.
    pub backlog_bytes_max: usize,
}

/// How a learner is synchronized, as far as it is counted.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum SyncKind {
    /// DIFF, or TRUNC.
    Diff,
    Snap,
}

/// What a leader or observer master asks of its owner for its learners.
#[derive(Debug)]
pub enum MasterEffect {
    Send {
        link: LinkId,
        bytes: Bytes,
    },
    /// Say when everything sent so far has left, with [`Learners::on_drained`].
    TellDrained {
        link: LinkId,
    },
    Close {
        link: LinkId,
    },
    /// This learner's last transaction is `peer` (-1: it has nothing): send it what it lacks with [`Learners::feed`],
    /// [`Learners::feed_snapshot`] or [`Learners::await_stretch`], then let it follow.
    Sync {
        link: LinkId,
        server: ServerId,
        peer: Zxid,
    },
    /// Read on in this learner's stretch of the journal, for [`Learners::feed_stretch`].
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
    /// A learner has heard these sessions since its last report.
    Heard {
        sessions: Vec<(SessionId, i32)>,
    },
}

/// The longest field of a packet before a learner serves clients.
const HANDSHAKE_BYTES_MAX: usize = 4096;

/// Why a learner is dropped that is too slow for its synchronization.
const OVERFLOWS: &str = "more was written than may wait behind its synchronization";

/// The learners of one leader or observer master.
#[derive(Debug)]
pub struct Learners {
    links: BTreeMap<LinkId, Link>,
    limits: LearnerLimits,
    /// Rounds of pings so far.
    round: u64,
    /// All times here are this clock's: a pause of this server is no learner's silence.
    clock: HearingClock,
    /// Servers whose synchronization began a short time ago.
    begun: BTreeMap<(ServerId, IpAddr, bool), Instant>,
    gone: Vec<standing::Gone>,
    /// Limits log lines about links that end.
    complaints: Throttle,
    identity: Option<Identity>,
}

/// Bytes of a packet that are a sign of life, though it is not whole: long ones take their time, but a drop now and then is
/// nobody who has something to say.
const SIGN_OF_LIFE_BYTES: usize = 16 << 10;

impl Learners {
    pub(super) fn new(limits: LearnerLimits, now: Instant) -> Learners {
        Learners {
            links: BTreeMap::new(),
            limits,
            round: 0,
            clock: HearingClock::new(HEARING_MS, now),
            begun: BTreeMap::new(),
            gone: Vec::new(),
            complaints: Throttle::new(20, 10_000),
            identity: None,
        }
    }

    pub(super) fn timing(&self) -> Timing {
        self.limits.timing
    }

    /// The time in which this server could hear its learners: what their silence and their debts are judged by.
    pub(super) fn now(&self) -> Instant {
        self.clock.now()
    }

    /// How many rounds there were in which learners, or others in their place, were asked whom they follow; see
    /// [`Link::has_followed_in`].
    pub(super) fn round(&self) -> u64 {
        self.round
    }

    /// Begins the next round. [`Learners::ping`] asks the learners.
    pub(super) fn next_round(&mut self) -> u64 {
        self.round += 1;
        self.round
    }

    /// A learner connected.
    pub(super) fn add<E: From<MasterEffect>>(&mut self, link: LinkId, from: IpAddr, now: Instant, out: &mut Vec<E>) {
        let now = self.clock.advance(now);
        let unidentified = self.iter().filter(|(_, state)| state.stage == LinkStage::Greeting);
        if let Some(gone) = superfluous(unidentified.map(|(link, state)| (link, state.from)), from) {
            self.drop_link(gone, "too many connect and do not say who they are", out);
        }
        self.links.insert(link, Link::new(from, now));
    }

    pub fn has(&self, link: LinkId) -> bool {
        self.links.contains_key(&link)
    }

    pub(super) fn get(&self, link: LinkId) -> Option<&Link> {
        self.links.get(&link)
    }

    pub(super) fn get_mut(&mut self, link: LinkId) -> Option<&mut Link> {
        self.links.get_mut(&link)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (LinkId, &Link)> {
        self.links.iter().map(|(link, state)| (*link, state))
    }

    pub(super) fn iter_mut(&mut self) -> impl Iterator<Item = (LinkId, &mut Link)> {
        self.links.iter_mut().map(|(link, state)| (*link, state))
    }

    pub(super) fn at(&self, stage: LinkStage) -> Vec<LinkId> {
        self.iter().filter(|(_, state)| state.stage == stage).map(|(link, _)| link).collect()
    }

    fn remove(&mut self, link: LinkId) -> Option<Link> {
        self.links.remove(&link).inspect(|state| self.note_gone(link, state))
    }

    /// The connection ended on the learner's side.
    pub fn on_gone(&mut self, link: LinkId) {
        if let Some(gone) = self.remove(link)
            && gone.stage >= LinkStage::Waiting
            && let Some(left_out) = self.complaints.allow(self.clock.now())
        {
            tracing::info!(server = %gone.server, left_out, "learner gone");
        }
    }

    pub fn drop_link<E: From<MasterEffect>>(&mut self, link: LinkId, why: &str, out: &mut Vec<E>) {
        if let Some(dropped) = self.remove(link) {
            if let Some(left_out) = self.complaints.allow(self.clock.now()) {
                tracing::warn!(code = "RK3102", server = %dropped.server, from = %dropped.from, why, left_out, "learner dropped");
            }
            out.push(MasterEffect::Close { link }.into());
        }
    }

    /// Bytes of a learner: its packets can be taken with [`Learners::next_packet`].
    pub(super) fn receive(&mut self, link: LinkId, bytes: &[u8], now: Instant) {
        let now = self.clock.advance(now);
        if let Some(state) = self.links.get_mut(&link) {
            state.received = now;
            state.drops += bytes.len();
            if state.drops >= SIGN_OF_LIFE_BYTES && state.stage >= LinkStage::Syncing {
                (state.heard, state.drops) = (now, 0);
            }
            state.input.push(bytes);
        }
    }

    /// The next packet that is there as a whole. An error costs the link.
    pub(super) fn next_packet<E: From<MasterEffect>>(&mut self, link: LinkId, out: &mut Vec<E>) -> Option<Packet> {
        let state = self.links.get_mut(&link)?;
        // A learner that has only told its id needs no longer fields.
        let field_bytes_max = match state.stage {
            LinkStage::Acked | LinkStage::Live => self.limits.field_bytes_max,
            _ => HANDSHAKE_BYTES_MAX,
        };
        match state.input.next(field_bytes_max) {
            Ok(Some(packet)) => {
                (state.heard, state.drops) = (state.received, 0);
                state.traffic.received += 1;
                state.traffic.requests += u64::from(packet.kind == PacketKind::Request);
                Some(packet)
            }
            Ok(None) => None,
            Err(malformed) => {
                self.drop_link(link, malformed.0, out);
                None
            }
        }
    }

    /// A packet that means the same to every master. An error costs the link.
    pub(super) fn on_packet<E: From<MasterEffect>>(
        &mut self,
        link: LinkId,
        packet: Packet,
        out: &mut Vec<E>,
    ) -> Result<(), &'static str> {
        let data = packet.data.as_deref().unwrap_or_default();
        match packet.kind {
            PacketKind::Ping => {
                self.on_pong(link, packet.zxid);
                let sessions = decode_touches(data).map_err(|malformed| malformed.0)?;
                if !sessions.is_empty() {
                    out.push(MasterEffect::Heard { sessions }.into());
                }
            }
            PacketKind::Revalidate => {
                let Revalidate { session, timeout_ms } = Revalidate::decode(data).map_err(|malformed| malformed.0)?;
                out.push(MasterEffect::Revalidate { link, session, timeout_ms }.into());
            }
            PacketKind::Request => {
                let data = packet.data.ok_or("a request without data")?;
                let request = Forwarded::decode(&data).map_err(|malformed| malformed.0)?;
                out.push(MasterEffect::Request { link, request, ids: packet.auth.unwrap_or_default() }.into());
            }
            _ => {} // Unknown packets are ignored, as by ZooKeeper.
        }
        Ok(())
    }

    /// A link has said who it is. `is_listed`: a member of the list of servers.
    pub(super) fn identify(
        &mut self,
        link: LinkId,
        server: ServerId,
        is_listed: bool,
        votes: bool,
        observes: bool,
    ) -> Result<(), &'static str> {
        if !is_listed && self.iter().filter(|(_, state)| state.is_unlisted).count() >= limits::UNLISTED_LEARNERS_MAX {
            return Err("too many learners that are not in the list of servers");
        }
        if let Some(state) = self.links.get_mut(&link) {
            (state.server, state.is_unlisted) = (server, !is_listed);
            (state.votes, state.observes) = (votes, observes);
            state.stage = LinkStage::Waiting;
        }
        Ok(())
    }

    /// The lists of servers have changed. A learner whose role is another one now comes again, and need not rest before that.
    pub(super) fn regroup(&mut self, views: &Views) {
        self.begun.clear();
        for state in self.links.values_mut().filter(|state| state.stage > LinkStage::Greeting) {
            state.votes = views.is_voter(state.server) && !state.observes;
            state.is_unlisted = !views.lists(state.server);
        }
    }

    /// The epoch is known: LEADERINFO.
    pub(super) fn inform<E: From<MasterEffect>>(&mut self, link: LinkId, epoch: i64, out: &mut Vec<E>) {
        let info = LeaderInfo { protocol_version: PROTOCOL_VERSION };
        self.send(link, &Packet::with(PacketKind::LeaderInfo, Zxid::begin_of(epoch), info.encode()), out);
        if let Some(state) = self.links.get_mut(&link) {
            (state.stage, state.heard) = (LinkStage::Informed, self.clock.now());
        }
    }

    /// UPTODATE: the learner has our history, and a quorum has it too.
    pub(super) fn say_up_to_date<E: From<MasterEffect>>(&mut self, link: LinkId, out: &mut Vec<E>) {
        self.send(link, &Packet::bare(PacketKind::UpToDate, Zxid(-1)), out);
        if let Some(state) = self.links.get_mut(&link) {
            (state.stage, state.heard) = (LinkStage::Live, self.clock.now());
            (state.first_round, state.rounds_answered) = (self.round, self.round);
            tracing::info!(server = %state.server, votes = state.votes, "learner is up to date");
        }
        self.begin_reports(link);
    }

    /// A learner's synchronization begins; it lasts until NEWLEADER is acknowledged. Returns how many of its kind are under
    /// way, or `None` if it has no vote and is one too many: then its link is closed, and it may try again.
    ///
    /// Voters are never kept waiting, but counted (ZK: LearnerSyncThrottler, which spares followers that are no voters too).
    pub fn begin_sync<E: From<MasterEffect>>(
        &mut self,
        link: LinkId,
        kind: SyncKind,
        out: &mut Vec<E>,
    ) -> Option<usize> {
        let under_way = 1 + self.iter().filter(|(id, state)| *id != link && state.is_syncing(kind)).count();
        let max = match kind {
            SyncKind::Diff => self.limits.diff_syncs_max,
            SyncKind::Snap => self.limits.snap_syncs_max,
        };
        let state = self.links.get_mut(&link)?;
        if !state.votes && under_way > max {
            self.drop_link(link, "too many learners are being synchronized", out);
            return None;
        }
        state.sync = Some(kind);
        Some(under_way)
    }

    /// Answers a learner's question about a session.
    pub fn revalidated<E: From<MasterEffect>>(&mut self, link: LinkId, answer: &Revalidated, out: &mut Vec<E>) {
        self.send(link, &answer.packet(), out);
    }

    pub(super) fn send<E: From<MasterEffect>>(&mut self, link: LinkId, packet: &Packet, out: &mut Vec<E>) {
        self.feed(link, packet.to_bytes(), out);
    }

    /// Queues whole packets for a learner, behind everything queued so far.
    pub fn feed<E: From<MasterEffect>>(&mut self, link: LinkId, bytes: Bytes, out: &mut Vec<E>) {
        let Some(state) = self.links.get_mut(&link) else { return };
        if !state.queue(link, bytes, out) {
            self.drop_link(link, OVERFLOWS, out);
        }
    }

    /// As [`Learners::feed`], for every learner that gets the live stream: what `packet` says is its part of it.
    pub(super) fn feed_all<E: From<MasterEffect>>(
        &mut self,
        out: &mut Vec<E>,
        mut packet: impl FnMut(&mut Link) -> Option<Bytes>,
    ) {
        let mut overflowing = Vec::new();
        for (link, state) in self.links.iter_mut().filter(|(_, state)| state.is_fed()) {
            let Some(bytes) = packet(state) else { continue };
            if !state.queue(*link, bytes, out) {
                overflowing.push(*link);
            }
        }
        for link in overflowing {
            self.drop_link(link, OVERFLOWS, out);
        }
    }

    /// Speaks to everybody who is synchronized: it is how they know that this server lives, and by their answers this
    /// server knows who learnt from it in this round.
    pub(super) fn ping<E: From<MasterEffect>>(&mut self, last: Zxid, out: &mut Vec<E>) {
        self.ping_with(&Packet::bare(PacketKind::Ping, last), out);
    }

    fn ping_with<E: From<MasterEffect>>(&mut self, packet: &Packet, out: &mut Vec<E>) {
        self.next_round();
        let bytes = packet.to_bytes();
        for (link, state) in &mut self.links {
            if state.stage >= LinkStage::Acked {
                state.traffic.sent += 1;
                out.push(MasterEffect::Send { link: *link, bytes: bytes.clone() }.into());
            }
        }
    }

    /// Whether the learner is synchronized, and was heard within the last tick.
    pub(super) fn answers(&self, link: &Link) -> bool {
        link.stage == LinkStage::Live && self.clock.now().millis_since(link.heard) <= self.limits.timing.tick_ms
    }

    /// The server at each link that has told its id.
    pub fn servers(&self) -> impl Iterator<Item = (LinkId, ServerId)> {
        self.iter().filter(|(_, state)| state.stage > LinkStage::Greeting).map(|(link, state)| (link, state.server))
    }

    /// Says that `epoch` begins, and that nothing more comes in this one: as a ping, which every learner understands.
    /// `successor`: who leads it, if that is another server.
    pub fn announce<E: From<MasterEffect>>(&mut self, epoch: i64, successor: Option<ServerId>, out: &mut Vec<E>) {
        let data = successor.map(|id| Bytes::copy_from_slice(&id.0.to_be_bytes()));
        self.ping_with(&Packet { data, ..Packet::bare(PacketKind::Ping, Zxid::begin_of(epoch)) }, out);
    }

    /// Closes the links of learners that have been silent for too long, or whose syncs take too much memory.
    pub(super) fn drop_silent<E: From<MasterEffect>>(&mut self, now: Instant, out: &mut Vec<E>) {
        let now = self.clock.advance(now);
        let timing = self.limits.timing;
        let is_silent = |state: &Link| match state.stage {
            LinkStage::Greeting if state.claim.is_some() => now.millis_since(state.since) > 2 * timing.sync_ms,
            LinkStage::Greeting => now.millis_since(state.since) > timing.sync_ms,
            LinkStage::Live => now.millis_since(state.heard) > timing.sync_ms,
            _ => now.millis_since(state.heard) > timing.init_ms + timing.sync_ms,
        };
        let silent: Vec<LinkId> = self.iter().filter(|(_, state)| is_silent(state)).map(|(link, _)| link).collect();
        for link in silent {
            self.drop_link(link, "nothing was heard of it for syncLimit", out);
        }
        let bytes_max = self.limits.backlog_bytes_max;
        let greedy: Vec<LinkId> =
            self.iter().filter(|(_, state)| state.syncs.cost() > bytes_max).map(|(link, _)| link).collect();
        for link in greedy {
            self.drop_link(link, "more waits behind its clients' syncs than may", out);
        }
    }

    /// The learners, for the operator.
    pub fn reports(&self) -> impl Iterator<Item = LearnerReport> {
        self.links.values().filter(|link| link.stage >= LinkStage::Syncing).map(|link| LearnerReport {
            server: link.server,
            votes: link.votes,
            observes: link.observes,
            synced: self.is_in_step(link),
            acked: link.acked,
        })
    }
}

/// One learner, as an operator sees it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LearnerReport {
    pub server: ServerId,
    pub votes: bool,
    pub observes: bool,
    pub synced: bool,
    pub acked: Zxid,
}
