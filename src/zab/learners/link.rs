//! One learner's link: its id, the stage of its synchronization, and the packets that it may send in each stage.

use std::net::IpAddr;

use bytes::Bytes;
use ringkeeper_wire::base::{Instant, LinkId, ServerId, Zxid};
use ringkeeper_wire::codec::peer::PacketKind;
use ringkeeper_wire::codec::peer_stream::PacketStream;
use ringkeeper_wire::marks::mark;

use super::ack_timer::AckTimer;
use super::backlog::Backlog;
use super::claims::IdClaim;
use super::liveness::Reports;
use super::ping_timer::PingTimer;
use super::sync_queue::SyncQueue;
use super::writers::WriterNotes;
use super::{LearnerFault, MasterEffect, SyncKind};
use crate::sessions::{SendQueue, ToDriver};

/// How far a learner is.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum LinkStage {
    /// Connected, its FOLLOWERINFO has not come.
    Unidentified,
    /// Identified; waits for the leader to fix the epoch.
    Waiting,
    /// LEADERINFO sent.
    Informed,
    /// ACKEPOCH came; waits for a quorum of them.
    Promised,
    /// The transactions or the snapshot that it lacks are being sent; NEWLEADER is queued behind them.
    Syncing,
    /// NEWLEADER is acknowledged.
    Acked,
    /// UPTODATE sent: it serves.
    Live,
}

impl LinkStage {
    /// Checks that a learner may send this kind of packet now. Leader and observer master both ask here.
    ///
    /// | stage | may send |
    /// |---|---|
    /// | `Unidentified` | FOLLOWERINFO or OBSERVERINFO, once |
    /// | `Waiting` | nothing |
    /// | `Informed` | ACKEPOCH |
    /// | `Promised` | nothing |
    /// | `Syncing` | ACK |
    /// | `Acked` | ACK, PING |
    /// | `Live` | ACK, PING, REQUEST, REVALIDATE |
    ///
    /// From `Syncing` on, unknown kinds are ignored, as Apache does. Anything else closes the link.
    pub(crate) fn check_packet_allowed(self, kind: PacketKind) -> Result<(), LearnerFault> {
        match (self, kind) {
            (LinkStage::Unidentified, PacketKind::FollowerInfo | PacketKind::ObserverInfo)
            | (LinkStage::Informed, PacketKind::AckEpoch)
            | (LinkStage::Syncing | LinkStage::Acked | LinkStage::Live, PacketKind::Ack | PacketKind::Unknown(_))
            | (LinkStage::Acked | LinkStage::Live, PacketKind::Ping)
            | (LinkStage::Live, PacketKind::Request | PacketKind::Revalidate) => Ok(()),
            (LinkStage::Unidentified, _) => Err(LearnerFault::NoLearnerInfo),
            _ => Err(LearnerFault::UnexpectedPacket),
        }
    }
}

/// What a learner counts for, and which packets it gets. A learner is *listed* if it is in the active or the proposed
/// list of servers.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum LearnerRole {
    Voter,
    /// It follows without a vote, or is not identified yet.
    NonVoter {
        is_listed: bool,
    },
    Observer {
        is_listed: bool,
    },
    /// It has connected as an observer, but one of the lists makes it a voter.
    VotingObserver,
}

impl LearnerRole {
    /// No other learner counts in any quorum.
    pub(crate) fn votes(self) -> bool {
        matches!(self, LearnerRole::Voter | LearnerRole::VotingObserver)
    }

    /// The learner sent OBSERVERINFO, so it gets INFORM instead of PROPOSAL and COMMIT.
    pub(crate) fn observes(self) -> bool {
        matches!(self, LearnerRole::Observer { .. } | LearnerRole::VotingObserver)
    }

    pub(super) fn is_unlisted(self) -> bool {
        matches!(self, LearnerRole::NonVoter { is_listed: false } | LearnerRole::Observer { is_listed: false })
    }
}

/// Measures the time from a leader's LEADERINFO to the learner's ACKEPOCH, which shows how fast the learner's disk is.
#[derive(Clone, Copy, Debug)]
pub(crate) enum PromiseTimer {
    Unasked,
    AskedAt(Instant),
    TookMs(u64),
}

/// Packet counts of one link, for the operator. A whole synchronization counts as one packet, and so does a buffer that
/// holds several packets for a follower.
#[derive(Clone, Copy, Debug, Default)]
pub struct Traffic {
    pub received: u64,
    pub sent: u64,
    /// How many of the received packets were REQUESTs.
    pub requests: u64,
}

/// The state of one learner's connection (ZK: LearnerHandler).
#[derive(Debug)]
pub(crate) struct LearnerLink {
    /// The id from the learner's first packet. -1 while the stage is `Unidentified`.
    pub server: ServerId,
    pub role: LearnerRole,
    /// The learner's ACK of UPTODATE asked for ringkeeper's own packets on this link (`codec::succession`).
    pub takes_extensions: bool,
    /// It has sent its summary of touches. A learner ignores the relays that come earlier.
    pub takes_relays: bool,
    /// Its FOLLOWERINFO had ringkeeper's extra fields. This is known before synchronization.
    pub sent_identity: bool,
    /// Set if the learner kept its clients while it reconnected. Proposals up to this zxid may be requests of those
    /// clients, so the learner must see them before it resends unanswered requests.
    pub held_requests_zxid: Option<Zxid>,
    pub promise: PromiseTimer,
    /// Moves forward, except that it returns to `Promised` if a synchronization from the journal is cancelled.
    pub stage: LinkStage,
    pub(super) from: IpAddr,
    pub(super) connected_at: Instant,
    /// The start of the learner's silence: its last sign of life (a whole packet, or enough bytes of a long one), or
    /// the time at which it was sent something that it must answer.
    pub last_seen: Instant,
    /// When any bytes last arrived. This becomes `last_seen` if they complete a packet.
    pub(super) last_bytes_at: Instant,
    /// Bytes received since the last sign of life.
    pub(super) partial_bytes: usize,
    /// Set while another link has the same server id, and it is not decided which of them stays.
    pub(super) id_claim: Option<IdClaim>,
    /// The end of the pause before its synchronization.
    pub(super) sync_not_before: Option<Instant>,
    /// Its last logged zxid, from ACKEPOCH.
    pub last_zxid: Zxid,
    /// A synchronization that is not sent yet, and the packets that wait behind it.
    pub(super) backlog: Option<Backlog>,
    /// Too many writes queued up during the synchronization, and were dropped. The learner gets nothing after
    /// NEWLEADER, and must reconnect for the rest.
    pub has_backlog_overflowed: bool,
    /// The link has had a backlog, and the learner has not answered a ping since UPTODATE.
    pub(super) is_catching_up: bool,
    /// Holds data back so that pings and leases can overtake it. Set from the learner's first lease on.
    pub send_queue: Option<SendQueue>,
    /// Measures the round trip of this link.
    pub ping_timer: PingTimer,
    /// Measures the time from a proposal to its ACK.
    pub ack_timer: AckTimer,
    /// When the learner was last found out of sync, or else when it connected.
    pub last_out_of_sync_at: Instant,
    /// The kind of its synchronization, once that is decided.
    pub(super) sync: Option<SyncKind>,
    /// Its synchronization contains the commits up to this one. The broadcast sends it only later ones.
    pub synced_through: Zxid,
    /// The highest zxid that the learner has acknowledged, which covers all earlier proposals. Never decreases. An ACK
    /// beyond the last proposal closes the link instead.
    pub acked: Zxid,
    /// The last round of pings before this learner was sent UPTODATE. Only its answers to later rounds are counted.
    pub(super) round_at_up_to_date: u64,
    /// The last round of pings that this learner has answered. Starts at `round_at_up_to_date`, and grows by one per
    /// answer.
    pub rounds_answered: u64,
    /// Its clients' syncs, and what waits behind them.
    pub syncs: SyncQueue,
    /// A proposal that it had not acknowledged at the last check, and since when.
    pub awaited_ack: Option<(Zxid, Instant)>,
    /// How recently the learner has reported its clients' activity, and its last lease request.
    pub reports: Reports,
    /// Received bytes that are not processed yet.
    pub(super) input: PacketStream,
    pub(super) traffic: Traffic,
    /// Whether the learner gets the records of which client made each transaction.
    pub(super) writer_notes: WriterNotes,
    /// Its last notice about the session secret.
    pub(super) notice: Option<Bytes>,
}

impl LearnerLink {
    /// Takes the plain ACKs that come next, and returns the highest zxid of them. An ACK covers all earlier proposals,
    /// so the others add nothing.
    pub(crate) fn take_acks(&mut self) -> Zxid {
        let (mut highest, mut count) = (Zxid::NONE, 0);
        self.input.take_run(PacketKind::Ack, |zxid| (highest, count) = (highest.max(zxid), count + 1));
        self.traffic.received += count;
        highest
    }

    pub(super) fn new(from: IpAddr, now: Instant) -> LearnerLink {
        LearnerLink {
            server: ServerId(-1),
            role: LearnerRole::NonVoter { is_listed: true },
            takes_extensions: false,
            takes_relays: false,
            sent_identity: false,
            held_requests_zxid: None,
            promise: PromiseTimer::Unasked,
            stage: LinkStage::Unidentified,
            from,
            connected_at: now,
            last_seen: now,
            last_bytes_at: now,
            partial_bytes: 0,
            id_claim: None,
            sync_not_before: None,
            last_zxid: Zxid::ZERO,
            backlog: None,
            has_backlog_overflowed: false,
            is_catching_up: false,
            send_queue: None,
            ping_timer: PingTimer::default(),
            ack_timer: AckTimer::default(),
            last_out_of_sync_at: now,
            sync: None,
            synced_through: Zxid::ZERO,
            acked: Zxid::ZERO,
            round_at_up_to_date: 0,
            rounds_answered: 0,
            syncs: SyncQueue::default(),
            awaited_ack: None,
            reports: Reports::default(),
            input: PacketStream::default(),
            traffic: Traffic::default(),
            writer_notes: WriterNotes::Unwanted,
            notice: None,
        }
    }

    /// How long the follower is expected to need from the arrival of a proposal to its ACK.
    pub(crate) fn disk_us(&self, now: Instant) -> u64 {
        self.ack_timer.expected_us(now).saturating_sub(self.ping_timer.round_trip_us().unwrap_or(0))
    }

    /// Whether the learner gets the broadcast, which it does once its synchronization is queued.
    pub(super) fn gets_broadcast(&self) -> bool {
        self.stage >= LinkStage::Syncing && !self.has_backlog_overflowed
    }

    pub(super) fn is_syncing(&self, kind: SyncKind) -> bool {
        self.sync == Some(kind) && self.stage <= LinkStage::Syncing
    }

    /// Whether a part of its synchronization, or NEWLEADER, still has to leave.
    pub(crate) fn has_backlog(&self) -> bool {
        self.backlog.is_some()
    }

    /// Whether the learner has answered a ping of `round` or later. If it began to serve after that round, its first
    /// answer counts.
    pub(crate) fn has_answered_round(&self, round: u64) -> bool {
        self.stage == LinkStage::Live && self.rounds_answered >= round.max(self.round_at_up_to_date + 1)
    }

    /// Whether the commits from `first` on may be sent to this learner in one buffer: it needs all of them, and no sync
    /// answer belongs between them. An observer's packets are counted one by one, so they are never joined.
    pub(crate) fn accepts_commit_batch(&self, first: Zxid) -> bool {
        !self.gets_broadcast() || (!self.role.observes() && self.synced_through < first && self.syncs.is_empty())
    }

    /// Sends `bytes`, or queues them behind earlier data. Returns false if the queue is full and the link must be
    /// closed.
    pub(super) fn queue<E: From<MasterEffect>>(&mut self, link: LinkId, bytes: Bytes, out: &mut Vec<E>) -> bool {
        self.traffic.sent += 1;
        match (&mut self.send_queue, &mut self.backlog) {
            (Some(queue), _) => queue.push(bytes, self.last_bytes_at, effects_of(link, out)),
            (None, Some(backlog)) => {
                // An overflowing backlog does not close the link yet: the learner first completes its synchronization.
                self.has_backlog_overflowed |= !backlog.push(bytes);
                !self.has_backlog_overflowed || mark("a synchronization is shortened")
            }
            (None, None) => {
                out.push(MasterEffect::Send { link, bytes }.into());
                true
            }
        }
    }
}

/// Converts the orders of a [`SendQueue`] into effects for `link`.
pub(super) fn effects_of<E: From<MasterEffect>>(link: LinkId, out: &mut Vec<E>) -> impl FnMut(ToDriver) {
    move |order| match order {
        ToDriver::Send(bytes) => out.push(MasterEffect::Send { link, bytes }.into()),
        ToDriver::TellDrained => out.push(MasterEffect::TellDrained { link }.into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The table of [`LinkStage::check_packet_allowed`] row by row, for all known kinds.
    #[test]
    fn each_packet_has_its_turn() {
        use PacketKind::{Ack, AckEpoch, FollowerInfo, ObserverInfo, Ping, Request, Revalidate};
        let table: [(LinkStage, &[PacketKind]); 7] = [
            (LinkStage::Unidentified, &[FollowerInfo, ObserverInfo]),
            (LinkStage::Waiting, &[]),
            (LinkStage::Informed, &[AckEpoch]),
            (LinkStage::Promised, &[]),
            (LinkStage::Syncing, &[Ack]),
            (LinkStage::Acked, &[Ack, Ping]),
            (LinkStage::Live, &[Ack, Ping, Request, Revalidate]),
        ];
        for (stage, allowed_kinds) in table {
            for kind in (1..=19).map(PacketKind::from_code) {
                assert_eq!(
                    stage.check_packet_allowed(kind).is_ok(),
                    allowed_kinds.contains(&kind),
                    "{kind:?} while {stage:?}"
                );
            }
            assert_eq!(stage.check_packet_allowed(PacketKind::Unknown(99)).is_ok(), stage >= LinkStage::Syncing);
        }
    }
}
