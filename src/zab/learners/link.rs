//! One learner's link: its id, how far its synchronization is, and the bytes of packets that are not complete.

#[cfg(test)]
mod grid;

use std::net::IpAddr;

use bytes::Bytes;
use ringkeeper_wire::base::{Instant, LinkId, ServerId, Zxid};
use ringkeeper_wire::codec::peer_stream::PacketStream;

use super::backlog::Backlog;
use super::claims::Claim;
use super::standing::Reports;
use super::sync_line::SyncLine;
use super::traffic::Traffic;
use super::{MasterEffect, SyncKind};

/// How far a learner is.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum LinkStage {
    /// Connected, its FOLLOWERINFO has not come.
    Greeting,
    /// Waits for the epoch: its own acceptedEpoch is counted.
    Waiting,
    /// LEADERINFO sent.
    Informed,
    /// ACKEPOCH came; waits for a quorum of them.
    Promised,
    /// The transactions or the snapshot that it lacks are being sent; NEWLEADER is queued behind them.
    Syncing,
    /// It acknowledged NEWLEADER.
    Acked,
    /// UPTODATE sent: it serves.
    Live,
}

#[derive(Debug)]
pub(crate) struct Link {
    pub server: ServerId,
    /// The learner is not in the list of servers.
    pub(super) is_unlisted: bool,
    /// A voter of the view; others are observers to every count.
    pub votes: bool,
    /// Came with OBSERVERINFO: gets INFORM instead of PROPOSAL and COMMIT.
    pub observes: bool,
    /// It knows how leadership moves without an election (`codec::succession`).
    pub is_ours: bool,
    pub stage: LinkStage,
    /// Its address.
    pub(super) from: IpAddr,
    /// When it connected.
    pub(super) since: Instant,
    /// Its last sign of life (a whole packet, or enough bytes of a long one), or the time at which it was sent something that
    /// it has to answer.
    pub heard: Instant,
    /// When its last bytes came, and how many have come since the last sign of life.
    pub(super) received: Instant,
    pub(super) drops: usize,
    /// Another link has the same name: which of them stays is not decided yet.
    pub(super) claim: Option<Claim>,
    /// Its synchronization may not begin before this.
    pub(super) rests_until: Option<Instant>,
    /// Its last transaction, as ACKEPOCH said.
    pub peer: Zxid,
    /// A synchronization that is not sent yet, and the packets that wait behind it.
    pub(super) held: Option<Backlog>,
    /// How it is synchronized, once that is decided.
    pub(super) sync: Option<SyncKind>,
    /// It is told of commits above this.
    pub after: Zxid,
    pub acked: Zxid,
    /// The round of pings in which it began to serve. Before that, a learner may leave pings unanswered.
    pub(super) first_round: u64,
    /// The last round of pings that this learner has answered.
    pub rounds_answered: u64,
    /// Its clients' syncs, and what waits behind them.
    pub syncs: SyncLine,
    /// A proposal that it had not acknowledged at the last check, and since when it owes this ACK.
    pub owes: Option<(Zxid, Instant)>,
    pub reports: Reports,
    pub(super) input: PacketStream,
    pub(super) traffic: Traffic,
}

impl Link {
    pub(super) fn new(from: IpAddr, now: Instant) -> Link {
        Link {
            server: ServerId(-1),
            is_unlisted: false,
            votes: false,
            observes: false,
            is_ours: false,
            stage: LinkStage::Greeting,
            from,
            since: now,
            heard: now,
            received: now,
            drops: 0,
            claim: None,
            rests_until: None,
            peer: Zxid::ZERO,
            held: None,
            sync: None,
            after: Zxid::ZERO,
            acked: Zxid::ZERO,
            first_round: 0,
            rounds_answered: 0,
            syncs: SyncLine::default(),
            owes: None,
            reports: Reports::default(),
            input: PacketStream::default(),
            traffic: Traffic::default(),
        }
    }

    /// Whether it is sent the live stream: its synchronization has at least been decided.
    pub(super) fn is_fed(&self) -> bool {
        self.stage >= LinkStage::Syncing
    }

    pub(super) fn is_syncing(&self, kind: SyncKind) -> bool {
        self.sync == Some(kind) && self.stage <= LinkStage::Syncing
    }

    /// Whether a part of its synchronization, or NEWLEADER, still has to leave.
    pub fn is_held(&self) -> bool {
        self.held.is_some()
    }

    /// Whether it has said that it follows, when it was asked in `round` or later: one that began to serve after that round,
    /// with its first answer.
    pub fn has_followed_in(&self, round: u64) -> bool {
        self.stage == LinkStage::Live && self.rounds_answered >= round.max(self.first_round + 1)
    }

    /// Whether the commits from `first` on may come to it in one piece: it needs all of them, and no answer belongs between them.
    /// An observer's packets are counted one by one.
    pub fn takes_commits_together(&self, first: Zxid) -> bool {
        !self.is_fed() || (!self.observes && self.after < first && self.syncs.is_empty())
    }

    /// Behind everything queued so far. Returns whether there is room for it.
    pub(super) fn queue<E: From<MasterEffect>>(&mut self, link: LinkId, bytes: Bytes, out: &mut Vec<E>) -> bool {
        self.traffic.sent += 1;
        match &mut self.held {
            Some(held) => held.push(bytes),
            None => {
                out.push(MasterEffect::Send { link, bytes }.into());
                true
            }
        }
    }
}
