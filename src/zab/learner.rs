//! The learner: a follower or observer on its one link to the leader.
//!
//! ```text
//!   Dialling -> Registering -LEADERINFO-> Promising -acceptedEpoch durable-> Summarized
//!     -DIFF-> Syncing    -TRUNC-> Truncating -> Syncing    -SNAP-> Streaming -> Syncing
//!     -NEWLEADER-> Settling -all durable-> Adopting -currentEpoch durable, ACK-> Ready -UPTODATE-> Live
//! ```
//!
//! Nothing but REQUESTs of a live learner is sent before the acknowledgement of NEWLEADER, and that leaves only
//! after the synchronized history and then the epoch are on disk (ZOOKEEPER-3911, 4643, 4646, 4685).
//!
//! Source: Zab (DSN 2011), phases 1 to 3; ZK: Learner, Follower, Observer (spec: quorum 6 to 10, 25 D).

#[cfg(test)]
mod grid;

use std::collections::VecDeque;

use bytes::Bytes;
use ringkeeper_state::journal::Durable;
use ringkeeper_wire::base::{Id, Instant, ServerId, SessionId, Zxid};
use ringkeeper_wire::codec::Chunks;
use ringkeeper_wire::codec::lease::Terms;
use ringkeeper_wire::codec::peer::{
    AckEpoch, Activate, Forwarded, LeaderInfo, LearnerInfo, PROTOCOL_VERSION, Packet, PacketKind, Revalidate,
    Revalidated, encode_touches,
};
use ringkeeper_wire::codec::peer_stream::PacketStream;
use ringkeeper_wire::codec::stamp::Stamp;
use ringkeeper_wire::codec::succession::{self, Home};

use super::cadence::Cadence;

/// What the learner asks of its owner.
#[derive(Debug)]
pub enum LearnerEffect {
    Send {
        bytes: Bytes,
    },
    /// Make `acceptedEpoch` durable, then [`Learner::on_promised`].
    Promise {
        epoch: i64,
    },
    /// DIFF: keep the whole history. The transactions that follow continue it.
    Diff,
    /// TRUNC: cut everything above `to`, then call [`Learner::on_truncated`].
    Truncate {
        to: Zxid,
    },
    /// SNAP: forget everything. The leader's state at `zxid` follows as [`LearnerEffect::Stream`].
    Snapshot {
        zxid: Zxid,
    },
    /// Raw bytes of the snapshot's stream. When it is complete, give what was left to [`Learner::on_streamed`].
    Stream {
        bytes: Bytes,
    },
    /// A proposal: log it, and remember it until it is committed.
    Proposal {
        zxid: Zxid,
        record: Bytes,
    },
    /// The oldest uncommitted proposal is committed.
    Commit {
        zxid: Zxid,
    },
    /// INFORM: a proposal that is committed already.
    Inform {
        zxid: Zxid,
        record: Bytes,
    },
    /// Make everything so far durable (a snapshot under its final name, the log synced), then [`Learner::on_settled`].
    Settle {
        /// The leader's newest list of servers.
        config: Bytes,
    },
    /// The commit that follows is that of a list of servers, in which this one leads.
    Designated {
        leader: ServerId,
    },
    /// This server is to lead next. Forward nothing new; when all is answered, call [`Learner::say_prepared`].
    Prepare,
    /// Where the clients of these sessions are.
    Homes(Vec<Home>),
    /// Make `currentEpoch` durable, then [`Learner::on_adopted`].
    Adopt {
        epoch: i64,
    },
    /// Serve clients.
    Live {
        epoch: i64,
    },
    /// Answer with [`Learner::pong`], the same zxid in it.
    Ping {
        zxid: Zxid,
    },
    /// The leader ends its epoch, in which all it has ordered is committed, and begins this one: follow it there.
    Announced {
        epoch: i64,
        /// Who leads it, if that is another server.
        successor: Option<ServerId>,
    },
    Revalidated {
        session: SessionId,
        valid: bool,
    },
    /// The oldest forwarded `sync` is answered.
    Synced,
    /// Close the link and look for a leader again.
    Leave {
        why: String,
        /// The reason is the leader's silence.
        is_silent: bool,
    },
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Stage {
    Dialling,
    Registering,
    Promising,
    Summarized,
    Truncating,
    Streaming,
    Syncing,
    Settling,
    Adopting,
    Ready,
    Live,
    Over,
}

/// The state with which a learner comes to its leader.
#[derive(Clone, Copy, Debug)]
pub struct Summary {
    pub accepted: i64,
    pub current: i64,
    /// The last logged transaction; -1 without usable data.
    pub last: Zxid,
    /// It could not cut its history where the leader said. It asks for a snapshot, if that does not cost the leader a promise.
    pub cannot_cut: bool,
    /// Version of its list of servers.
    pub config_version: i64,
}

/// One link to one leader. Lives on: the replication core.
#[derive(Debug)]
pub struct Learner {
    me: ServerId,
    /// The server at the other end: the leader, or an observer master.
    leader: ServerId,
    observes: bool,
    summary: Summary,
    stage: Stage,
    /// The leader's epoch, once LEADERINFO has told it.
    epoch: i64,
    init_ms: u64,
    cadence: Cadence,
    stage_since: Instant,
    input: PacketStream,
    requests: Chunks,
    /// The last transaction received, in order.
    last: Zxid,
    /// Proposals that are logged or being logged, and not acknowledged yet.
    unacked: VecDeque<Zxid>,
    durable: Zxid,
    field_bytes_max: usize,
    /// The last answer to a question for a lease, with its terms if the leader knows leases.
    granted: Option<Option<Terms>>,
    #[doc(hidden)]
    pub stamp: Stamp,
}

impl Learner {
    /// A link that is being dialled. `init_ms`, `sync_ms`: the limits before and after synchronization.
    #[allow(clippy::too_many_arguments, reason = "what a server knows when it has found its leader")]
    pub fn new(
        me: ServerId,
        leader: ServerId,
        observes: bool,
        summary: Summary,
        (init_ms, sync_ms): (u64, u64),
        field_bytes_max: usize,
        now: Instant,
    ) -> Learner {
        Learner {
            me,
            leader,
            observes,
            summary,
            stage: Stage::Dialling,
            epoch: -1,
            init_ms,
            cadence: Cadence::new(sync_ms, now),
            stage_since: now,
            input: PacketStream::default(),
            requests: Chunks::default(),
            last: summary.last,
            unacked: VecDeque::new(),
            durable: summary.last,
            granted: None,
            stamp: Stamp::default(),
            field_bytes_max,
        }
    }

    pub fn leader(&self) -> ServerId {
        self.leader
    }

    pub fn epoch(&self) -> i64 {
        self.epoch
    }

    /// Whether there is no connection yet.
    pub fn is_dialling(&self) -> bool {
        self.stage == Stage::Dialling
    }

    /// Whether [`LearnerEffect::Settle`] was asked for and not answered.
    pub fn is_settling(&self) -> bool {
        self.stage == Stage::Settling
    }

    #[doc(hidden)]
    pub fn awaits_up_to_date(&self) -> bool {
        self.stage == Stage::Ready
    }

    fn enter(&mut self, stage: Stage, now: Instant) {
        self.stage = stage;
        self.stage_since = now;
    }

    fn send(&self, packet: &Packet, out: &mut Vec<LearnerEffect>) {
        out.push(LearnerEffect::Send { bytes: packet.to_bytes() });
    }

    fn leave(&mut self, why: impl Into<String>, out: &mut Vec<LearnerEffect>) {
        if self.stage != Stage::Over {
            self.stage = Stage::Over;
            out.push(LearnerEffect::Leave { why: why.into(), is_silent: false });
        }
    }

    fn leave_silent(&mut self, why: String, out: &mut Vec<LearnerEffect>) {
        self.stage = Stage::Over;
        out.push(LearnerEffect::Leave { why, is_silent: true });
    }

    /// The link stands: say who we are and what we have promised.
    pub fn on_connected(&mut self, now: Instant, out: &mut Vec<LearnerEffect>) {
        self.enter(Stage::Registering, now);
        self.cadence.heard(now);
        let info = LearnerInfo {
            server: self.me,
            protocol_version: PROTOCOL_VERSION,
            config_version: self.summary.config_version,
        };
        let kind = if self.observes { PacketKind::ObserverInfo } else { PacketKind::FollowerInfo };
        let mut data = info.encode().to_vec();
        self.stamp.put(&mut data);
        self.send(&Packet::with(kind, Zxid::begin_of(self.summary.accepted), data.into()), out);
    }

    /// Bytes from the leader.
    pub fn on_bytes(&mut self, bytes: &[u8], now: Instant, out: &mut Vec<LearnerEffect>) {
        self.cadence.heard(now);
        if self.stage == Stage::Streaming {
            return out.push(LearnerEffect::Stream { bytes: Bytes::copy_from_slice(bytes) });
        }
        self.input.push(bytes);
        self.read_on(now, out);
    }

    fn read_on(&mut self, now: Instant, out: &mut Vec<LearnerEffect>) {
        while !matches!(self.stage, Stage::Truncating | Stage::Streaming | Stage::Over) {
            match self.input.next(self.field_bytes_max) {
                Ok(Some(packet)) => {
                    if let Err(fault) = self.on_packet(packet, now, out) {
                        self.leave(fault, out);
                    }
                }
                Ok(None) => break,
                Err(malformed) => self.leave(malformed.0, out),
            }
        }
        if self.stage == Stage::Streaming && !self.input.is_empty() {
            out.push(LearnerEffect::Stream { bytes: self.input.take_rest() });
        }
    }

    fn on_packet(&mut self, packet: Packet, now: Instant, out: &mut Vec<LearnerEffect>) -> Result<(), String> {
        match (self.stage, packet.kind) {
            (Stage::Registering, PacketKind::LeaderInfo) => self.on_leader_info(&packet, now, out),
            (Stage::Registering, PacketKind::NewLeader) => Err("the leader is older than ZooKeeper 3.4".into()),
            (Stage::Registering, other) => Err(format!("the leader greeted with {other:?}")),
            (Stage::Summarized, PacketKind::Diff) => {
                if self.summary.last.0 < 0 {
                    return Err("the leader sent DIFF, but there is nothing here it could continue".into());
                }
                self.enter(Stage::Syncing, now);
                out.push(LearnerEffect::Diff);
                Ok(())
            }
            (Stage::Summarized, PacketKind::Trunc) => {
                self.enter(Stage::Truncating, now);
                self.rewind(packet.zxid);
                out.push(LearnerEffect::Truncate { to: packet.zxid });
                Ok(())
            }
            (Stage::Summarized, PacketKind::Snap) => {
                self.enter(Stage::Streaming, now);
                self.rewind(packet.zxid);
                out.push(LearnerEffect::Snapshot { zxid: packet.zxid });
                Ok(())
            }
            (Stage::Summarized, other) => Err(format!("the leader sent {other:?} before DIFF, TRUNC or SNAP")),
            (Stage::Syncing, PacketKind::NewLeader) => {
                self.enter(Stage::Settling, now);
                out.push(LearnerEffect::Settle { config: packet.data.unwrap_or_default() });
                Ok(())
            }
            (Stage::Ready, PacketKind::UpToDate) => {
                self.enter(Stage::Live, now);
                self.cadence.begin(now);
                self.send(&Packet::with(PacketKind::Ack, Zxid::begin_of(self.epoch), succession::MARK.into()), out);
                out.push(LearnerEffect::Live { epoch: self.epoch });
                Ok(())
            }
            (_, PacketKind::Proposal) => self.on_record(packet, false, now, out),
            (_, PacketKind::Inform) => self.on_record(packet, true, now, out),
            (_, PacketKind::Commit) => {
                out.push(LearnerEffect::Commit { zxid: packet.zxid });
                Ok(())
            }
            (_, PacketKind::CommitAndActivate | PacketKind::InformAndActivate) => self.on_activate(&packet, now, out),
            _ => self.on_service_packet(&packet, now, out),
        }
    }

    /// The commit of a list of servers.
    fn on_activate(&mut self, packet: &Packet, now: Instant, out: &mut Vec<LearnerEffect>) -> Result<(), String> {
        let Activate { designated, payload } =
            packet.require_data().and_then(Activate::decode).map_err(|malformed| malformed.0)?;
        out.push(LearnerEffect::Designated { leader: designated });
        let plain = match packet.kind {
            PacketKind::InformAndActivate => Packet::with(PacketKind::Inform, packet.zxid, payload),
            _ => Packet::bare(PacketKind::Commit, packet.zxid),
        };
        self.on_packet(plain, now, out)
    }

    /// A packet that is no part of the history.
    fn on_service_packet(&mut self, packet: &Packet, now: Instant, out: &mut Vec<LearnerEffect>) -> Result<(), String> {
        let data = packet.data.as_deref().unwrap_or_default();
        match (self.stage, packet.kind) {
            (Stage::Live, succession::PREPARE) => {
                out.push(LearnerEffect::Prepare);
                Ok(())
            }
            (Stage::Live, succession::HOMES) => {
                out.push(LearnerEffect::Homes(Home::decode_all(data).map_err(|malformed| malformed.0)?));
                Ok(())
            }
            // A leader of the reference never names another epoch than its own.
            (Stage::Ready | Stage::Live, PacketKind::Ping) if packet.zxid.epoch() > self.epoch => {
                self.enter(Stage::Over, now);
                let successor = data.first_chunk().map(|id| ServerId(i64::from_be_bytes(*id)));
                out.push(LearnerEffect::Announced { epoch: packet.zxid.epoch(), successor });
                Ok(())
            }
            (Stage::Live, PacketKind::Ping) => {
                self.cadence.spoke(now);
                out.push(LearnerEffect::Ping { zxid: packet.zxid });
                Ok(())
            }
            // ZK: a learner that synchronizes ignores pings; one that acknowledged NEWLEADER answers them.
            (Stage::Ready, PacketKind::Ping) => {
                out.push(LearnerEffect::Ping { zxid: packet.zxid });
                Ok(())
            }
            (Stage::Live, PacketKind::Revalidate) => {
                let Revalidated { session, valid } = Revalidated::decode(data).map_err(|malformed| malformed.0)?;
                if session == SessionId::NONE {
                    self.granted = Some(Terms::of_answer(data));
                }
                out.push(LearnerEffect::Revalidated { session, valid });
                Ok(())
            }
            (Stage::Live, PacketKind::Sync) => {
                out.push(LearnerEffect::Synced);
                Ok(())
            }
            _ => Ok(()), // As the reference: what means nothing here is ignored.
        }
    }

    fn rewind(&mut self, to: Zxid) {
        self.last = to;
        self.durable = to;
        self.unacked.clear();
    }

    fn on_leader_info(&mut self, packet: &Packet, now: Instant, out: &mut Vec<LearnerEffect>) -> Result<(), String> {
        let data = packet.data.as_deref().unwrap_or_default();
        let version = LeaderInfo::decode(data).map_err(|malformed| malformed.0)?.protocol_version;
        if version != PROTOCOL_VERSION {
            return Err(format!("the leader speaks protocol {version:#x}, this server {PROTOCOL_VERSION:#x}"));
        }
        self.epoch = packet.zxid.epoch();
        // An observer's promise counts for nobody: the leader that got a higher one may never have led. But no learner goes back
        // behind an epoch whose history it has.
        let Summary { accepted, current, last, .. } = self.summary;
        let least = if self.observes { current.max(last.epoch()) } else { accepted };
        if self.epoch < least {
            return Err(format!(
                "the leader's epoch {} is older than {least}, which this server has promised",
                self.epoch
            ));
        }
        if self.epoch <= self.summary.accepted {
            // Promised before, perhaps to another leader: the answer is not to be counted. So it may hide the history.
            if self.summary.cannot_cut {
                self.summary.last = Zxid::NONE;
            }
            self.summarize(AckEpoch::PROMISED_BEFORE, now, out);
        } else {
            self.enter(Stage::Promising, now);
            out.push(LearnerEffect::Promise { epoch: self.epoch });
        }
        Ok(())
    }

    /// The promise is durable.
    pub fn on_promised(&mut self, now: Instant, out: &mut Vec<LearnerEffect>) {
        if self.stage == Stage::Promising {
            self.summarize(self.summary.current as i32, now, out);
            self.read_on(now, out);
        }
    }

    fn summarize(&mut self, current_epoch: i32, now: Instant, out: &mut Vec<LearnerEffect>) {
        self.enter(Stage::Summarized, now);
        self.send(&Packet::with(PacketKind::AckEpoch, self.summary.last, AckEpoch { current_epoch }.encode()), out);
    }

    /// Everything above the TRUNC point is gone, here and on disk.
    pub fn on_truncated(&mut self, now: Instant, out: &mut Vec<LearnerEffect>) {
        if self.stage == Stage::Truncating {
            self.enter(Stage::Syncing, now);
            self.read_on(now, out);
        }
    }

    /// The snapshot is complete; `rest` came behind it.
    pub fn on_streamed(&mut self, rest: &[u8], now: Instant, out: &mut Vec<LearnerEffect>) {
        if self.stage == Stage::Streaming {
            self.enter(Stage::Syncing, now);
            self.input.push(rest);
            self.read_on(now, out);
        }
    }

    fn on_record(
        &mut self,
        packet: Packet,
        committed: bool,
        _now: Instant,
        out: &mut Vec<LearnerEffect>,
    ) -> Result<(), String> {
        if self.stage < Stage::Syncing {
            return Err(format!("{:?} before the leader said how to synchronize", packet.kind));
        }
        let zxid = packet.zxid;
        if zxid <= self.last && (committed || self.stage < Stage::Live) {
            return Ok(()); // A leader of the reference may repeat what its snapshot shows, an observer master what it sent.
        }
        if !self.last.is_proposed_before(zxid) {
            return Err(format!("the leader proposed {zxid}, which does not follow {}", self.last));
        }
        let record = packet.data.ok_or("a proposal without a transaction")?;
        self.last = zxid;
        out.push(if committed {
            LearnerEffect::Inform { zxid, record }
        } else {
            if !self.observes {
                self.unacked.push_back(zxid);
            }
            LearnerEffect::Proposal { zxid, record }
        });
        Ok(())
    }

    /// Everything received before NEWLEADER is on disk.
    pub fn on_settled(&mut self, durable: &Durable, now: Instant, out: &mut Vec<LearnerEffect>) {
        self.durable = self.durable.max(durable.through());
        if self.stage == Stage::Settling {
            self.enter(Stage::Adopting, now);
            out.push(LearnerEffect::Adopt { epoch: self.epoch });
        }
    }

    /// `currentEpoch` is on disk: NEWLEADER is acknowledged.
    pub fn on_adopted(&mut self, now: Instant, out: &mut Vec<LearnerEffect>) {
        if self.stage == Stage::Adopting {
            self.enter(Stage::Ready, now);
            self.send(&Packet::bare(PacketKind::Ack, Zxid::begin_of(self.epoch)), out);
            self.acknowledge(out);
            self.read_on(now, out);
        }
    }

    /// More is on disk. One ACK for each proposal, because a leader of the reference waits for
    /// each (spec: quorum 26, 5).
    pub fn on_durable(&mut self, durable: &Durable, out: &mut Vec<LearnerEffect>) {
        self.durable = self.durable.max(durable.through());
        self.acknowledge(out);
    }

    fn acknowledge(&mut self, out: &mut Vec<LearnerEffect>) {
        if self.stage < Stage::Ready {
            return;
        }
        let mut bytes = Vec::new();
        while self.unacked.front().is_some_and(|zxid| *zxid <= self.durable) {
            let zxid = self.unacked.pop_front().expect("seen above");
            // Proposals of an earlier epoch came with the synchronization. The leader expects no ACK for them.
            if zxid.epoch() == self.epoch {
                Packet::bare(PacketKind::Ack, zxid).encode(&mut bytes);
            }
        }
        if !bytes.is_empty() {
            out.push(LearnerEffect::Send { bytes: bytes.into() });
        }
    }

    /// The answer to a ping: which sessions were heard since the last one.
    pub fn pong(&self, zxid: Zxid, sessions: &[(SessionId, i32)], out: &mut Vec<LearnerEffect>) {
        self.send(&Packet::with(PacketKind::Ping, zxid, encode_touches(sessions)), out);
    }

    /// The answer to [`LearnerEffect::Prepare`].
    pub fn say_prepared(&self, out: &mut Vec<LearnerEffect>) {
        self.send(&Packet::bare(succession::PREPARE, Zxid::NONE), out);
    }

    /// A client's request that only the leader can order.
    pub fn forward(&mut self, request: &Forwarded, ids: &[Id], out: &mut Vec<LearnerEffect>) {
        out.push(LearnerEffect::Send { bytes: self.requests.bytes(|out| request.write_packet(out, ids)) });
    }

    /// A client claims this session: is it alive?
    pub fn revalidate(&self, session: SessionId, timeout_ms: i32, out: &mut Vec<LearnerEffect>) {
        let question = Revalidate { session, timeout_ms };
        self.send(&Packet::with(PacketKind::Revalidate, Zxid(-1), question.encode()), out);
    }

    /// Answered by [`LearnerEffect::Revalidated`] for [`SessionId::NONE`].
    #[doc(hidden)]
    pub fn ask_for_lease(&self, terms: Terms, out: &mut Vec<LearnerEffect>) {
        self.send(&terms.question(), out);
    }

    /// Of the last answer.
    #[doc(hidden)]
    pub fn terms(&self) -> Option<Terms> {
        self.granted.flatten()
    }

    /// Whether the other end has shown that it knows no leases.
    #[doc(hidden)]
    pub fn is_led_by_foreigner(&self) -> bool {
        self.granted == Some(None)
    }

    /// For how long the leader has said nothing, as far as this server was awake.
    #[doc(hidden)]
    pub fn silent_ms(&mut self, now: Instant) -> u64 {
        self.cadence.silent_ms(now)
    }

    /// Time passes: a leader that is silent is left.
    pub fn on_tick(&mut self, now: Instant, out: &mut Vec<LearnerEffect>) {
        let silent_ms = self.cadence.silent_ms(now);
        if self.stage == Stage::Over {
        } else if self.stage == Stage::Live {
            let limit_ms = self.cadence.limit_ms(self.is_led_by_foreigner());
            if silent_ms > limit_ms {
                self.leave_silent(format!("the leader was silent for {silent_ms} ms (limit {limit_ms} ms)"), out);
            }
        } else if self.waits_for_leader() && silent_ms > self.init_ms {
            let why = format!("the leader said nothing for {silent_ms} ms while {:?} (initLimit)", self.stage);
            self.leave(why, out);
        }
    }

    /// Whether this learner waits for the leader, and not for its own disk.
    fn waits_for_leader(&self) -> bool {
        // Before there is a connection, the owner decides how long to wait.
        !matches!(
            self.stage,
            Stage::Dialling | Stage::Promising | Stage::Truncating | Stage::Settling | Stage::Adopting
        )
    }
}
