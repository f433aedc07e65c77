//! The learner: a follower or observer on its one link to the leader.
//!
//! ```text
//!   Dialling -> Registering -LEADERINFO-> Promising -acceptedEpoch durable-> Summarized
//!     -DIFF-> Syncing    -TRUNC-> Truncating -> Syncing    -SNAP-> Streaming -> Syncing
//!     -NEWLEADER-> Settling -all durable-> Adopting -currentEpoch durable, ACK-> Ready -UPTODATE-> Live
//! ```
//!
//! Between ACKEPOCH and the ACK of NEWLEADER, the learner sends only a notice that NEWLEADER asks for. Before that ACK,
//! it makes the synchronized transactions durable, and then currentEpoch (ZOOKEEPER-3911, 4643, 4646, 4685).
//!
//! A lease is requested and granted with a REVALIDATE for `SessionId::NONE`, with `RequestTerms` or `AnswerTerms`.
//! The learner sends the leader one summary of its touches. The leader then relays touches to a learner that votes,
//! so that session timeouts survive an election (`sessions/touch_record.rs`).
//!
//! In a handover, the leader asks its successor to get ready (PREPARE), sends it each session's location (LOCATIONS),
//! and announces the next epoch.
//!
//! Source: Zab (DSN 2011), phases 1 to 3; ZK: Learner, Follower, Observer (spec: quorum 6 to 10, 25 D).

mod fault;
#[cfg(test)]
mod tests;

use std::collections::VecDeque;

use bytes::Bytes;
use ringkeeper_state::journal::Durable;
use ringkeeper_wire::base::{Epoch, Id, Instant, ServerId, SessionId, Zxid, limits};
use ringkeeper_wire::codec::Reader;
use ringkeeper_wire::codec::identity::{HOLDS_CLIENTS, IdentityTrailer};
use ringkeeper_wire::codec::lease::{AnswerTerms, DURABLE, RequestTerms, SECRET_NOTICE, TREE_COMPARED};
use ringkeeper_wire::codec::peer::{
    AckEpoch, Activate, Forwarded, LeaderInfo, LearnerInfo, PROTOCOL_VERSION, Packet, PacketKind, Revalidate,
    Revalidated, encode_touches,
};
use ringkeeper_wire::codec::peer_stream::PacketStream;
use ringkeeper_wire::codec::succession::{self, SessionLocation};
use ringkeeper_wire::codec::touches::{TOUCHES, Touches};
use ringkeeper_wire::codec::writers;

use self::fault::LeaderFault;
use crate::detector::LeaderTimeout;
use crate::sessions::Ability;

/// What the learner asks of its caller.
#[derive(Debug)]
pub enum LearnerEffect {
    Send {
        bytes: Bytes,
    },
    /// Make `acceptedEpoch` durable, then [`Learner::on_promised`].
    Promise {
        epoch: i64,
    },
    /// DIFF: keep the whole log. The transactions that follow continue it.
    Diff {
        /// What a ringkeeper leader says about its lineage (`quorum.md`, section 8.4).
        text: Bytes,
    },
    /// TRUNC: truncate everything above `to`, then call [`Learner::on_truncated`].
    Truncate {
        to: Zxid,
        text: Bytes,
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
    /// The oldest uncommitted proposals are committed. Their zxids are consecutive.
    Commit {
        first: Zxid,
        last: Zxid,
    },
    /// INFORM: a proposal that is committed already.
    Inform {
        zxid: Zxid,
        record: Bytes,
    },
    /// Make everything so far durable (a snapshot under its final name, the log synced), then [`Learner::on_settled`].
    Settle {
        /// The text of the leader's newest view.
        config: Bytes,
    },
    /// The next commit is a reconfiguration, and `leader` leads in the new view.
    Designated {
        leader: ServerId,
    },
    /// The leader wants to hand over to this server. If it can lead, call [`Learner::say_prepared`].
    Prepare,
    /// The member that each session's client is connected to, for this server as the successor.
    SessionLocations(Vec<SessionLocation>),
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
    /// The leader has committed all its proposals and ends its epoch. Follow into this one without an election.
    Announced {
        epoch: i64,
        /// The leader of the new epoch, if that is another server.
        successor: Option<ServerId>,
    },
    /// The leader's answer to [`Learner::revalidate`], or to a lease request if `session` is `NONE`.
    Revalidated {
        session: SessionId,
        valid: bool,
    },
    /// The leader's notice about the session secret.
    Notice(Bytes),
    /// The oldest forwarded `sync` is answered, once the proposals up to `after` are committed here.
    Synced {
        after: Zxid,
    },
    /// Close the link and look for a leader again.
    Leave {
        why: String,
        /// The reason is the leader's silence.
        is_silent: bool,
    },
}

/// How far the learner is. The names appear in the log, through [`LeaderFault::InitTimeout`].
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum LearnerStage {
    /// The connection to the leader is being opened.
    Dialling,
    /// FOLLOWERINFO or OBSERVERINFO is sent; waits for LEADERINFO.
    Registering,
    /// Waits for `acceptedEpoch` to be durable.
    Promising,
    /// ACKEPOCH is sent; waits for DIFF, TRUNC or SNAP.
    Summarized,
    /// Waits for the caller to truncate the log.
    Truncating,
    /// The link carries a snapshot, not packets.
    Streaming,
    /// Receives transactions until NEWLEADER.
    Syncing,
    /// Waits for everything before NEWLEADER to be durable.
    Settling,
    /// Waits for `currentEpoch` to be durable.
    Adopting,
    /// NEWLEADER is acknowledged; waits for UPTODATE.
    Ready,
    /// Serves clients.
    Live,
    /// The link has ended.
    Over,
}

/// The state of a learner's disk when it connects to its leader. Not related to the summary of touches.
#[derive(Clone, Copy, Debug)]
pub struct Summary {
    /// `acceptedEpoch` on its disk.
    pub accepted: i64,
    /// `currentEpoch` on its disk.
    pub current: i64,
    /// The last logged transaction; -1 without usable data.
    pub last: Zxid,
    /// The last TRUNC failed, so the learner needs a snapshot. It gets one by reporting in ACKEPOCH that it has no
    /// data. See `on_leader_info` for when that is safe.
    pub cannot_cut: bool,
    /// The version of its view.
    pub config_version: i64,
}

/// The most lease answers that are queued. Far more than the caller ever has requests in flight.
const LEASE_ANSWERS_MAX: usize = 1024;

/// One link to one leader. It runs on the replication core.
#[derive(Debug)]
pub struct Learner {
    me: ServerId,
    /// The server at the other end: the leader, or an observer master.
    leader: ServerId,
    /// This server is an observer, so it acknowledges no proposals.
    observes: bool,
    /// This server's state before the link began, as reported to the leader.
    disk_state: Summary,
    /// Only moves forward, in the order in which the stages are declared.
    stage: LearnerStage,
    /// The leader's epoch from LEADERINFO; -1 before that.
    epoch: Epoch,
    /// `initLimit`: how long the leader may be silent before UPTODATE.
    init_ms: u64,
    /// Measures the leader's silence, and sets its limit after UPTODATE.
    timeout: LeaderTimeout,
    /// Received bytes that are not processed yet. They wait here while the log is being truncated.
    input: PacketStream,
    /// The zxid of the last transaction received. The next one must follow without a gap. TRUNC and SNAP reset it.
    last_received_zxid: Zxid,
    /// Proposals that are logged or being logged, and not acknowledged yet. Ascending, and ends at or before
    /// `last_received_zxid`. Always empty on an observer.
    unacked: VecDeque<Zxid>,
    /// The last zxid on this server's disk, up to which proposals may be acknowledged. TRUNC and SNAP set it before the
    /// disk has changed. That is safe because no ACK is sent until the whole synchronization is durable.
    durable_zxid: Zxid,
    /// The last zxid that the leader has reported as durable, for early commits. 0 if it has reported none.
    leader_durable_zxid: Zxid,
    /// The delay that the leader has sent with that zxid.
    reply_delay_us: u64,
    /// The leader's last answer to a lease request:
    ///
    /// - `None`: no answer has come yet.
    /// - `Some(None)`: the answer had no terms, so the leader does not support leases.
    /// - `Some(Some(terms))`: a lease was granted.
    last_lease_terms: Option<Option<AnswerTerms>>,
    /// Received records of which client made each transaction, until the caller takes them. `None` until requested.
    writer_notes: Option<Vec<u8>>,
    /// Touches that the leader has relayed, until the caller takes them. `None` until this server has sent its own.
    relayed_touches: Option<Vec<Touches>>,
    /// The zxids of moves to this server, from the REVALIDATE answers in the last [`Learner::on_bytes`]. The leader
    /// sends them in ascending order.
    own_move_zxids: Vec<Zxid>,
    /// The ensemble identity to send with FOLLOWERINFO or OBSERVERINFO.
    pub trailer: IdentityTrailer,
    /// This server has kept its clients from its previous link to a leader.
    pub holds_clients: bool,
    /// The encoded lease answers that wait for [`Learner::take_expiring`], oldest first. At most `LEASE_ANSWERS_MAX`.
    lease_answers: VecDeque<Bytes>,
}

impl Learner {
    /// Creates a learner whose connection is being opened. `init_ms` and `sync_ms` are `initLimit` and `syncLimit`.
    pub fn new(
        me: ServerId,
        leader: ServerId,
        observes: bool,
        disk_state: Summary,
        (init_ms, sync_ms): (u64, u64),
        now: Instant,
    ) -> Learner {
        Learner {
            me,
            leader,
            observes,
            disk_state,
            stage: LearnerStage::Dialling,
            epoch: Epoch(-1),
            init_ms,
            timeout: LeaderTimeout::new(sync_ms, now),
            input: PacketStream::default(),
            last_received_zxid: disk_state.last,
            unacked: VecDeque::new(),
            durable_zxid: disk_state.last,
            leader_durable_zxid: Zxid::ZERO,
            reply_delay_us: 0,
            last_lease_terms: None,
            writer_notes: None,
            relayed_touches: None,
            own_move_zxids: Vec::new(),
            trailer: IdentityTrailer::default(),
            holds_clients: false,
            lease_answers: VecDeque::new(),
        }
    }

    pub fn leader(&self) -> ServerId {
        self.leader
    }

    pub fn epoch(&self) -> i64 {
        self.epoch.0
    }

    /// Whether there is no connection yet.
    pub fn is_dialling(&self) -> bool {
        self.stage == LearnerStage::Dialling
    }

    /// Whether [`LearnerEffect::Settle`] was asked for and not answered.
    pub fn is_settling(&self) -> bool {
        self.stage == LearnerStage::Settling
    }

    /// Whether a DIFF, TRUNC or SNAP is being received or stored.
    pub fn is_transferring(&self) -> bool {
        (LearnerStage::Truncating..=LearnerStage::Settling).contains(&self.stage)
    }

    pub fn awaits_up_to_date(&self) -> bool {
        self.stage == LearnerStage::Ready
    }

    fn send(&self, packet: &Packet, out: &mut Vec<LearnerEffect>) {
        out.push(LearnerEffect::Send { bytes: packet.to_bytes() });
    }

    fn leave(&mut self, fault: LeaderFault, out: &mut Vec<LearnerEffect>) {
        if self.stage != LearnerStage::Over {
            self.stage = LearnerStage::Over;
            let is_silent = matches!(fault, LeaderFault::Silent { .. });
            out.push(LearnerEffect::Leave { why: fault.to_string(), is_silent });
        }
    }

    /// The link is connected: sends FOLLOWERINFO or OBSERVERINFO with our id and `acceptedEpoch`.
    pub fn on_connected(&mut self, now: Instant, out: &mut Vec<LearnerEffect>) {
        self.stage = LearnerStage::Registering;
        self.timeout.on_received(now);
        let info = LearnerInfo {
            server: self.me,
            protocol_version: PROTOCOL_VERSION,
            config_version: self.disk_state.config_version,
        };
        let kind = if self.observes { PacketKind::ObserverInfo } else { PacketKind::FollowerInfo };
        let mut data = info.encode().to_vec();
        self.trailer.put(&mut data);
        if self.holds_clients {
            data.extend_from_slice(HOLDS_CLIENTS);
        }
        self.send(&Packet::with(kind, Zxid::begin_of(self.disk_state.accepted), data.into()), out);
    }

    /// Bytes from the leader.
    pub fn on_bytes(&mut self, bytes: &[u8], now: Instant, out: &mut Vec<LearnerEffect>) {
        self.own_move_zxids.clear();
        self.timeout.on_received(now);
        if self.stage == LearnerStage::Streaming {
            return out.push(LearnerEffect::Stream { bytes: Bytes::copy_from_slice(bytes) });
        }
        self.input.push(bytes);
        self.read_packets(now, out);
    }

    fn read_packets(&mut self, now: Instant, out: &mut Vec<LearnerEffect>) {
        while !matches!(self.stage, LearnerStage::Truncating | LearnerStage::Streaming | LearnerStage::Over) {
            match self.input.next(limits::RECORD_BYTES_MAX) {
                Ok(Some(packet)) => {
                    if let Err(fault) = self.on_packet(packet, now, out) {
                        self.leave(fault, out);
                    }
                }
                Ok(None) => break,
                Err(malformed) => self.leave(malformed.into(), out),
            }
        }
        if self.stage == LearnerStage::Streaming && !self.input.is_empty() {
            out.push(LearnerEffect::Stream { bytes: self.input.take_rest() });
        }
    }

    #[inline(always)]
    fn on_packet(&mut self, packet: Packet, now: Instant, out: &mut Vec<LearnerEffect>) -> Result<(), LeaderFault> {
        match (self.stage, packet.kind) {
            (LearnerStage::Registering, PacketKind::LeaderInfo) => return self.on_leader_info(&packet, out),
            (LearnerStage::Registering, PacketKind::NewLeader) => return Err(LeaderFault::TooOld),
            (LearnerStage::Registering, other) => return Err(LeaderFault::NoLeaderInfo(other)),
            (LearnerStage::Summarized, PacketKind::Diff) => {
                if self.disk_state.last.0 < 0 {
                    return Err(LeaderFault::DiffWithoutData);
                }
                self.stage = LearnerStage::Syncing;
                out.push(LearnerEffect::Diff { text: packet.data.unwrap_or_default() });
            }
            (LearnerStage::Summarized, PacketKind::Trunc) => {
                self.stage = LearnerStage::Truncating;
                self.reset_log_end(packet.zxid);
                out.push(LearnerEffect::Truncate { to: packet.zxid, text: packet.data.unwrap_or_default() });
            }
            (LearnerStage::Summarized, PacketKind::Snap) => {
                self.stage = LearnerStage::Streaming;
                self.reset_log_end(packet.zxid);
                out.push(LearnerEffect::Snapshot { zxid: packet.zxid });
            }
            (LearnerStage::Summarized, other) => return Err(LeaderFault::NoSyncMode(other)),
            (LearnerStage::Syncing, PacketKind::NewLeader) => {
                self.stage = LearnerStage::Settling;
                out.push(LearnerEffect::Settle { config: packet.data.unwrap_or_default() });
            }
            (LearnerStage::Ready, PacketKind::UpToDate) => {
                self.stage = LearnerStage::Live;
                self.timeout.begin(now);
                // `MARK` tells the leader that this learner runs ringkeeper, and so can take part in a handover.
                self.send(&Packet::with(PacketKind::Ack, self.epoch.begin(), succession::MARK.into()), out);
                out.push(LearnerEffect::Live { epoch: self.epoch.0 });
            }
            (_, PacketKind::Proposal | PacketKind::Inform) => return self.on_record(packet, out),
            (_, PacketKind::Commit) => {
                // The COMMITs that directly follow share one effect.
                let (mut first, mut last) = (packet.zxid, packet.zxid);
                self.input.take_run(PacketKind::Commit, |zxid| {
                    if last.0.checked_add(1) != Some(zxid.0) {
                        out.push(LearnerEffect::Commit { first, last });
                        first = zxid;
                    }
                    last = zxid;
                });
                out.push(LearnerEffect::Commit { first, last });
            }
            (_, PacketKind::CommitAndActivate | PacketKind::InformAndActivate) => {
                return self.on_activate(&packet, now, out);
            }
            _ => return self.on_control_packet(&packet, now, out),
        }
        Ok(())
    }

    /// COMMITANDACTIVATE or INFORMANDACTIVATE: the commit of a reconfiguration.
    #[inline(never)]
    fn on_activate(&mut self, packet: &Packet, now: Instant, out: &mut Vec<LearnerEffect>) -> Result<(), LeaderFault> {
        let Activate { designated, payload } = packet.require_data().and_then(Activate::decode)?;
        out.push(LearnerEffect::Designated { leader: designated });
        let plain = match packet.kind {
            PacketKind::InformAndActivate => Packet::with(PacketKind::Inform, packet.zxid, payload),
            _ => Packet::bare(PacketKind::Commit, packet.zxid),
        };
        self.on_packet(plain, now, out)
    }

    /// Handles a packet that neither changes the log nor belongs to the synchronization.
    #[inline(never)]
    fn on_control_packet(
        &mut self,
        packet: &Packet,
        now: Instant,
        out: &mut Vec<LearnerEffect>,
    ) -> Result<(), LeaderFault> {
        let data = packet.data.as_deref().unwrap_or_default();
        match (self.stage, packet.kind) {
            (LearnerStage::Live, succession::PREPARE) => out.push(LearnerEffect::Prepare),
            (LearnerStage::Live, succession::LOCATIONS) => {
                out.push(LearnerEffect::SessionLocations(SessionLocation::decode_all(data)?));
            }
            (_, SECRET_NOTICE) if self.stage >= LearnerStage::Settling => {
                out.push(LearnerEffect::Notice(Bytes::copy_from_slice(data)));
            }
            (LearnerStage::Live, DURABLE) => {
                (self.leader_durable_zxid, self.reply_delay_us) = (packet.zxid, Reader::new(data).i64()? as u64);
            }
            (LearnerStage::Live, TOUCHES) => {
                let relay = Touches::decode(data)?;
                self.relayed_touches.iter_mut().for_each(|relayed_touches| relayed_touches.push(relay.clone()));
            }
            (LearnerStage::Live, writers::NOTES) => {
                self.writer_notes.iter_mut().for_each(|records| records.extend_from_slice(data));
            }
            // A ping with a later epoch announces that epoch. An Apache leader never sends one.
            (LearnerStage::Ready | LearnerStage::Live, PacketKind::Ping) if Epoch::of(packet.zxid) > self.epoch => {
                self.stage = LearnerStage::Over;
                let successor = data.first_chunk().map(|id| ServerId(i64::from_be_bytes(*id)));
                out.push(LearnerEffect::Announced { epoch: packet.zxid.epoch(), successor });
            }
            (LearnerStage::Live, PacketKind::Ping) => {
                self.timeout.on_ping(now);
                out.push(LearnerEffect::Ping { zxid: packet.zxid });
            }
            // ZK: a learner that synchronizes ignores pings; one that acknowledged NEWLEADER answers them.
            (LearnerStage::Ready, PacketKind::Ping) => out.push(LearnerEffect::Ping { zxid: packet.zxid }),
            (LearnerStage::Live, PacketKind::Revalidate) => {
                let Revalidated { session, valid } = Revalidated::decode(data)?;
                if session == SessionId::NONE {
                    // The answer to a lease request.
                    self.last_lease_terms = Some(AnswerTerms::decode(data));
                    self.lease_answers.truncate(LEASE_ANSWERS_MAX - 1);
                    self.lease_answers.push_back(packet.data.clone().unwrap_or_default());
                } else if packet.zxid > Zxid::ZERO {
                    // A ringkeeper leader answers a reconnection with the zxid of the move that it has logged.
                    self.own_move_zxids.push(packet.zxid);
                }
                out.push(LearnerEffect::Revalidated { session, valid });
            }
            (LearnerStage::Live, PacketKind::Sync) => out.push(LearnerEffect::Synced { after: packet.zxid }),
            _ => {} // Apache ignores unexpected packets too.
        }
        Ok(())
    }

    /// Makes `to` the end of the log, after TRUNC or SNAP.
    fn reset_log_end(&mut self, to: Zxid) {
        self.last_received_zxid = to;
        self.durable_zxid = to;
        self.unacked.clear();
    }

    /// Handles LEADERINFO: checks the leader's epoch, and promises it if it is new.
    #[inline(never)]
    fn on_leader_info(&mut self, packet: &Packet, out: &mut Vec<LearnerEffect>) -> Result<(), LeaderFault> {
        let data = packet.data.as_deref().unwrap_or_default();
        let version = LeaderInfo::decode(data)?.protocol_version;
        if version != PROTOCOL_VERSION {
            return Err(LeaderFault::ProtocolVersion(version));
        }
        self.epoch = Epoch::of(packet.zxid);
        let (accepted, current) = (Epoch(self.disk_state.accepted), Epoch(self.disk_state.current));
        // A follower must refuse an epoch below its promise. An observer's promise counts in no quorum, and may have
        // gone to a leader that failed at once. Keeping it would only lock the observer out. So an observer refuses
        // only an epoch that is older than its data.
        let oldest_allowed = if self.observes { current.max(Epoch::of(self.disk_state.last)) } else { accepted };
        if self.epoch < oldest_allowed {
            return Err(LeaderFault::EpochTooOld { epoch: self.epoch, oldest_allowed });
        }
        if self.epoch <= accepted {
            // This epoch was promised before, perhaps to another leader. The leader does not count such an ACKEPOCH, so
            // it is safe to report no data in it. The leader then sends a snapshot.
            if self.disk_state.cannot_cut {
                self.disk_state.last = Zxid::NONE;
            }
            self.send_ack_epoch(AckEpoch::PROMISED_BEFORE, out);
        } else {
            self.stage = LearnerStage::Promising;
            out.push(LearnerEffect::Promise { epoch: self.epoch.0 });
        }
        Ok(())
    }

    /// The promise is durable.
    pub fn on_promised(&mut self, now: Instant, out: &mut Vec<LearnerEffect>) {
        if self.stage == LearnerStage::Promising {
            self.send_ack_epoch(self.disk_state.current as i32, out);
            self.read_packets(now, out);
        }
    }

    fn send_ack_epoch(&mut self, current_epoch: i32, out: &mut Vec<LearnerEffect>) {
        self.stage = LearnerStage::Summarized;
        self.send(&Packet::with(PacketKind::AckEpoch, self.disk_state.last, AckEpoch { current_epoch }.encode()), out);
    }

    /// Everything above the TRUNC point is gone, here and on disk.
    pub fn on_truncated(&mut self, now: Instant, out: &mut Vec<LearnerEffect>) {
        if self.stage == LearnerStage::Truncating {
            self.stage = LearnerStage::Syncing;
            self.read_packets(now, out);
        }
    }

    /// The snapshot is complete; `rest` came behind it.
    pub fn on_streamed(&mut self, rest: &[u8], now: Instant, out: &mut Vec<LearnerEffect>) {
        if self.stage == LearnerStage::Streaming {
            self.stage = LearnerStage::Syncing;
            self.input.push(rest);
            self.read_packets(now, out);
        }
    }

    /// PROPOSAL or INFORM.
    #[inline(always)]
    fn on_record(&mut self, packet: Packet, out: &mut Vec<LearnerEffect>) -> Result<(), LeaderFault> {
        if self.stage < LearnerStage::Syncing {
            return Err(LeaderFault::EarlyRecord(packet.kind));
        }
        let (zxid, committed) = (packet.zxid, packet.kind == PacketKind::Inform);
        if zxid <= self.last_received_zxid && (committed || self.stage < LearnerStage::Live) {
            // An Apache leader may repeat what its snapshot contains, and an observer master what it has sent.
            return Ok(());
        }
        if !self.last_received_zxid.is_proposed_before(zxid) {
            return Err(LeaderFault::OutOfOrder { zxid, last: self.last_received_zxid });
        }
        let record = packet.data.ok_or(LeaderFault::EmptyProposal)?;
        self.last_received_zxid = zxid;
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
    pub fn on_settled(&mut self, durable: &Durable, out: &mut Vec<LearnerEffect>) {
        self.durable_zxid = self.durable_zxid.max(durable.through());
        if self.stage == LearnerStage::Settling {
            self.stage = LearnerStage::Adopting;
            out.push(LearnerEffect::Adopt { epoch: self.epoch.0 });
        }
    }

    /// `currentEpoch` is on disk: NEWLEADER is acknowledged.
    pub fn on_adopted(&mut self, now: Instant, out: &mut Vec<LearnerEffect>) {
        if self.stage == LearnerStage::Adopting {
            self.stage = LearnerStage::Ready;
            self.send(&Packet::bare(PacketKind::Ack, self.epoch.begin()), out);
            self.acknowledge(out);
            self.read_packets(now, out);
        }
    }

    /// More of the log is durable. Sends one ACK for each proposal, because an Apache leader waits for each (spec:
    /// quorum 26, 5).
    pub fn on_durable(&mut self, durable: &Durable, out: &mut Vec<LearnerEffect>) {
        self.durable_zxid = self.durable_zxid.max(durable.through());
        self.acknowledge(out);
    }

    fn acknowledge(&mut self, out: &mut Vec<LearnerEffect>) {
        debug_assert!(self.unacked.back().is_none_or(|newest| *newest <= self.last_received_zxid));
        debug_assert!(!self.observes || self.unacked.is_empty());
        if self.stage < LearnerStage::Ready {
            return;
        }
        let count = self.unacked.partition_point(|zxid| *zxid <= self.durable_zxid);
        let mut bytes = Vec::with_capacity(count * Packet::BARE_BYTES);
        // Proposals of an earlier epoch came with the synchronization. The leader expects no ACK for them.
        for zxid in self.unacked.drain(..count) {
            if Epoch::of(zxid) == self.epoch {
                bytes.extend_from_slice(&Packet::bare_record(PacketKind::Ack, zxid));
            }
        }
        if !bytes.is_empty() {
            out.push(LearnerEffect::Send { bytes: bytes.into() });
        }
    }

    /// The zxid up to which an early commit is allowed, because both the leader's disk and this server's disk have it.
    #[inline]
    pub fn quorum_point(&self) -> Zxid {
        self.leader_durable_zxid.min(self.durable_zxid)
    }

    /// How long the early commit of a write from this server's own clients must wait (rule C7).
    pub fn reply_delay_us(&self) -> u64 {
        self.reply_delay_us
    }

    /// Answers a ping, with the sessions that were touched since the last one.
    pub fn pong(&self, zxid: Zxid, sessions: &[(SessionId, i32)], out: &mut Vec<LearnerEffect>) {
        self.send(&Packet::with(PacketKind::Ping, zxid, encode_touches(sessions)), out);
    }

    /// The answer to [`LearnerEffect::Prepare`].
    pub fn say_prepared(&self, out: &mut Vec<LearnerEffect>) {
        self.send(&Packet::bare(succession::PREPARE, Zxid::NONE), out);
    }

    /// Forwards a client's request that only the leader can order.
    pub fn forward(&mut self, request: &Forwarded, ids: &[Id], out: &mut Vec<LearnerEffect>) {
        let mut packet = Vec::new();
        request.write_packet(&mut packet, ids);
        out.push(LearnerEffect::Send { bytes: packet.into() });
    }

    /// Asks the leader whether the session that a client wants to resume is alive.
    pub fn revalidate(&self, session: SessionId, timeout_ms: i32, out: &mut Vec<LearnerEffect>) {
        let request = Revalidate { session, timeout_ms };
        self.send(&Packet::with(PacketKind::Revalidate, Zxid(-1), request.encode()), out);
    }

    /// Requests a lease. [`LearnerEffect::Revalidated`] for [`SessionId::NONE`] reports the answer.
    pub fn ask_for_lease(&self, terms: RequestTerms, out: &mut Vec<LearnerEffect>) {
        self.send(&terms.packet(), out);
    }

    /// Sends a notice about the session secret. Only a leader that has asked for notices understands it.
    pub fn send_notice(&self, notice: Bytes, out: &mut Vec<LearnerEffect>) {
        self.send(&Packet::with(SECRET_NOTICE, Zxid::NONE, notice), out);
    }

    /// Tells the leader how this server's tree compares with the digest in NEWLEADER.
    pub fn send_comparison(&self, answer: &[u8], out: &mut Vec<LearnerEffect>) {
        self.send(&Packet::with(TREE_COMPARED, Zxid::NONE, Bytes::copy_from_slice(answer)), out);
    }

    /// Asks for the notes on who made each transaction, unless that has been done.
    pub fn ask_for_writer_notes(&mut self, out: &mut Vec<LearnerEffect>) {
        if self.writer_notes.is_none() {
            self.writer_notes = Some(Vec::new());
            self.send(&Packet::bare(writers::ASK, Zxid::NONE), out);
        }
    }

    #[inline]
    pub fn take_writer_notes(&mut self) -> Option<Vec<u8>> {
        self.writer_notes.as_mut().filter(|records| !records.is_empty()).map(std::mem::take)
    }

    /// Sends the summary of the caller's touches, unless that has been done.
    pub fn summarize_touches(&mut self, summary: impl FnOnce() -> Touches, out: &mut Vec<LearnerEffect>) {
        if self.relayed_touches.is_none() {
            self.relayed_touches = Some(Vec::new());
            out.push(LearnerEffect::Send { bytes: summary().to_packets().into() });
        }
    }

    #[inline]
    pub fn take_relays(&mut self) -> Vec<Touches> {
        self.relayed_touches.as_mut().map(std::mem::take).unwrap_or_default()
    }

    /// Whether the leader's last bytes identified `zxid` as the move of a session to this server.
    pub fn is_own_move(&self, zxid: Zxid) -> bool {
        self.own_move_zxids.binary_search(&zxid).is_ok()
    }

    /// Takes the oldest lease answer, and returns the sessions that it does not cover because they are ending. A lease
    /// can arrive before the commits that end them, and then has `is_behind_expiry` set.
    ///
    /// `None` means that some sessions are ending, but the leader could not list them.
    pub fn take_expiring(&mut self) -> Option<Vec<SessionId>> {
        let answer = self.lease_answers.pop_front().unwrap_or_default();
        match AnswerTerms::decode(&answer) {
            Some(terms) if terms.is_behind_expiry => {
                Some(AnswerTerms::expiring_in(&answer)).filter(|all| !all.is_empty())
            }
            _ => Some(Vec::new()),
        }
    }

    /// The terms of the last lease that was granted.
    pub fn terms(&self) -> Option<AnswerTerms> {
        self.last_lease_terms.flatten()
    }

    /// Which protocol extensions the leader has shown on this link.
    #[inline]
    pub fn leader_ability(&self) -> Ability {
        self.last_lease_terms.map_or(Ability::Unknown, Ability::of_leader)
    }

    /// How long the leader has been silent while this server was running.
    pub fn silent_ms(&mut self, now: Instant) -> u64 {
        self.timeout.silent_ms(now)
    }

    /// For diagnostics: the leader's silence at the last tick, or zero while its pings are not clearly late.
    pub fn unusual_silence_ms(&self) -> u64 {
        self.timeout.unusual_silence_ms(self.leader_ability())
    }

    /// Whether the leader has been silent for longer than its adaptive limit, which is at least `timeout_min_ms`.
    pub fn is_overdue(&mut self, timeout_min_ms: u64, now: Instant) -> bool {
        self.timeout.silent_ms(now) > self.timeout.limit_ms(timeout_min_ms, self.leader_ability())
    }

    /// Leaves a leader that has been silent for `initLimit`, or for `syncLimit` after UPTODATE. The caller handles
    /// shorter silences, with [`Learner::is_overdue`].
    pub fn on_tick(&mut self, now: Instant, out: &mut Vec<LearnerEffect>) {
        let silent_ms = self.timeout.silent_ms(now);
        if self.stage == LearnerStage::Over {
            // The link has already ended.
        } else if self.stage == LearnerStage::Live {
            let limit_ms = self.timeout.sync_ms;
            if silent_ms > limit_ms {
                self.leave(LeaderFault::Silent { silent_ms, limit_ms }, out);
            }
        } else if self.waits_for_leader() && silent_ms > self.init_ms {
            self.leave(LeaderFault::InitTimeout { silent_ms, stage: self.stage }, out);
        }
    }

    /// Whether this learner waits for the leader, and not for its own disk.
    fn waits_for_leader(&self) -> bool {
        // Before there is a connection, the caller decides how long to wait.
        !matches!(
            self.stage,
            LearnerStage::Dialling
                | LearnerStage::Promising
                | LearnerStage::Truncating
                | LearnerStage::Settling
                | LearnerStage::Adopting
        )
    }
}
