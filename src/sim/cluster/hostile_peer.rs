//! Simulates a hostile peer that keeps sending invalid or forged messages to the members' election and quorum ports.
//!
//! These ports have no authentication here. No server could defend itself against a peer that accepts an epoch or
//! acknowledges a proposal in a voter's name, so the hostile peer never does that. It must not be able to:
//!
//! - cause a transaction, or an epoch that is far too high;
//! - make a member stop, or connect to an address that the peer has chosen;
//! - separate a member from the others for longer than a failed election takes.

use std::collections::BTreeMap;

use ringkeeper_machines::replica::{PeerNews, PeerPort};
use ringkeeper_wire::base::{LinkId, PeerAddress, ServerId, SessionId, Xid, Zxid};
use ringkeeper_wire::codec::opcode::OpCode;
use ringkeeper_wire::codec::peer::{
    AckEpoch, Forwarded, LearnerInfo, PROTOCOL_VERSION, Packet, PacketKind, Revalidate,
};
use ringkeeper_wire::codec::vote::{Notification, PeerState, Preamble, PreambleVersion};

use super::machine::Machine;
use super::packets::{self, PacketReader};
use super::world::{Cluster, WorldEvent};
use crate::failure::Failure;

/// A server that is in no member's list.
const UNKNOWN_SERVER: ServerId = ServerId(77);

/// The kind of id that a hostile connection claims.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ClaimedRole {
    /// With a voter's id, the peer never accepts an epoch and never acknowledges.
    Voter,
    /// With any other id, the peer may go through a whole synchronization.
    NonVoter,
    /// In a scenario: the peer answers LEADERINFO and nothing else.
    #[cfg(test)]
    Scripted,
}

#[derive(Default)]
pub(super) struct HostilePeer {
    /// The open connections, by (member, that member's link id).
    links: BTreeMap<(usize, LinkId), HostileLink>,
}

/// One connection of the hostile peer.
struct HostileLink {
    port: PeerPort,
    received: PacketReader,
    claimed_role: ClaimedRole,
    /// The rest of a message that it has begun to send.
    rest: Vec<u8>,
}

impl<M: Machine> Cluster<M> {
    /// Performs one random hostile action against a random member, and schedules the next.
    pub(super) fn hostile_acts(&mut self) -> Result<(), Failure> {
        let next = self.hostile_rng.between(1_000, 120_000);
        self.schedule_in(next, WorldEvent::HostilePeer);
        let member = self.hostile_rng.index(self.members.len());
        match self.hostile_rng.below(8) {
            0 => {
                // A flood of connections that send nothing.
                for _ in 0..self.hostile_rng.between(1, 50) {
                    self.hostile_connects_silently(member)?;
                }
                Ok(())
            }
            1 => self.hostile_sends_more(member),
            2 => self.hostile_closes(member),
            _ => {
                let port = self.hostile_port();
                let (bytes, claimed_role) = match port {
                    PeerPort::Election => (self.hostile_preamble(), ClaimedRole::NonVoter),
                    PeerPort::Quorum | PeerPort::Observers => self.hostile_learner_info(),
                };
                self.hostile_connects(member, port, bytes, claimed_role)
            }
        }
    }

    fn hostile_port(&mut self) -> PeerPort {
        *self.hostile_rng.pick(&[PeerPort::Election, PeerPort::Quorum, PeerPort::Quorum, PeerPort::Observers])
    }

    fn hostile_connects_silently(&mut self, member: usize) -> Result<(), Failure> {
        let port = self.hostile_port();
        self.hostile_connects(member, port, Vec::new(), ClaimedRole::NonVoter)
    }

    /// Connects and sends `bytes`. Sometimes holds back their end, to send it later byte by byte.
    fn hostile_connects(
        &mut self,
        member: usize,
        port: PeerPort,
        mut bytes: Vec<u8>,
        claimed_role: ClaimedRole,
    ) -> Result<(), Failure> {
        if port == PeerPort::Observers && !self.plan.observer_masters || !self.is_responsive(member) {
            return Ok(());
        }
        let link = self.network.next_accepted_link();
        // A near peer connects from the address of a member.
        let from = match self.plan.hostile_peer_is_near {
            true => [127, 0, 1, self.hostile_rng.index(self.members.len()) as u8 + 1],
            false => [10, 9, 9, 9], // The hostile peer's own address.
        };
        let rest = match bytes.len() {
            length if length > 1 && self.hostile_rng.chance(200) => bytes.split_off(self.hostile_rng.index(length)),
            _ => Vec::new(),
        };
        self.trace(|| {
            format!("a hostile peer connects to member {member} for {port}: {link:?}, {} bytes", bytes.len())
        });
        self.hostile_peer
            .links
            .insert((member, link), HostileLink { port, received: PacketReader::default(), claimed_role, rest });
        self.peer_turn(member, PeerNews::Accepted { link, port, from: (from, 999).into() })?;
        self.hostile_sends(member, link, &bytes)
    }

    fn is_responsive(&self, member: usize) -> bool {
        self.members[member].server.as_ref().is_some_and(|server| server.replica_paused_until() <= self.now_us)
    }

    pub(super) fn hostile_sends(&mut self, member: usize, link: LinkId, bytes: &[u8]) -> Result<(), Failure> {
        if bytes.is_empty() || !self.hostile_peer.links.contains_key(&(member, link)) || !self.is_responsive(member) {
            return Ok(());
        }
        self.peer_turn(member, PeerNews::Bytes { link, bytes })
    }

    /// Sends one more byte of a message that it has begun.
    fn hostile_sends_more(&mut self, member: usize) -> Result<(), Failure> {
        let begun =
            self.hostile_peer.links.iter_mut().find(|((of, _), hostile)| *of == member && !hostile.rest.is_empty());
        let Some(((_, link), hostile)) = begun else { return Ok(()) };
        let (link, byte) = (*link, hostile.rest.remove(0));
        self.hostile_sends(member, link, &[byte])
    }

    fn hostile_closes(&mut self, member: usize) -> Result<(), Failure> {
        let links: Vec<LinkId> =
            self.hostile_peer.links.keys().filter(|(of, _)| *of == member).map(|(_, it)| *it).collect();
        if links.is_empty() || !self.is_responsive(member) {
            return Ok(());
        }
        let link = *self.hostile_rng.pick(&links);
        self.hostile_peer.links.remove(&(member, link));
        self.peer_turn(member, PeerNews::Closed { link })
    }

    /// A member sends bytes on a link. Returns whether the link is a hostile peer's, which may answer.
    pub(super) fn hostile_receives(&mut self, member: usize, link: LinkId, bytes: &[u8]) -> bool {
        let Some(hostile) = self.hostile_peer.links.get_mut(&(member, link)) else { return false };
        if hostile.port == PeerPort::Election {
            return true;
        }
        hostile.received.push(bytes);
        // A currentEpoch of -1 means that the epoch was accepted before, so this answer counts towards no quorum.
        let ack_epoch = |last| Packet::with(PacketKind::AckEpoch, last, AckEpoch { current_epoch: -1 }.encode());
        let mut answers = Vec::new();
        while let Some(packet) = hostile.received.next() {
            #[cfg(test)]
            if hostile.claimed_role == ClaimedRole::Scripted {
                answers.extend((packet.kind == packets::LEADER_INFO).then(|| ack_epoch(Zxid::ZERO)));
                continue;
            }
            // At these two steps of a synchronization, the peer either breaks the protocol or plays along.
            let is_begun = matches!(packet.kind, packets::LEADER_INFO | packets::NEW_LEADER);
            if is_begun && (hostile.claimed_role == ClaimedRole::Voter || self.hostile_rng.chance(400)) {
                answers.push(premature_packet(self.hostile_rng.below(3)));
            } else if packet.kind == packets::LEADER_INFO {
                let last = Zxid(*self.hostile_rng.pick(&[-1, 0, 1 << 32, i64::MAX]));
                answers.push(ack_epoch(last));
            } else if packet.kind == packets::NEW_LEADER {
                answers.push(Packet::bare(PacketKind::Ack, Zxid(packet.zxid)));
            }
        }
        for answer in answers {
            let late = self.peer_rng.latency(self.plan.peer_delay_us);
            let bytes = answer.to_bytes().to_vec();
            self.schedule_in(late, WorldEvent::HostileSends { member, link, bytes });
        }
        true
    }

    /// A member closes a link, or all links (`None`) because it stops.
    pub(super) fn drop_hostile_links(&mut self, member: usize, link: Option<LinkId>) {
        self.hostile_peer.links.retain(|(of, it), _| *of != member || link.is_some_and(|link| link != *it));
    }

    /// The first message on an election connection, with a forged address, followed by random votes.
    fn hostile_preamble(&mut self) -> Vec<u8> {
        let rng = &mut self.hostile_rng;
        // A member closes a connection from a lower id and connects back. It must not use the forged address.
        let smaller = ServerId(1);
        let server = *rng.pick(&[smaller, smaller, UNKNOWN_SERVER, ServerId(i64::MAX), ServerId(-3), ServerId(0)]);
        let version = *rng.pick(&[PreambleVersion::V1, PreambleVersion::V2]);
        let addresses = vec![PeerAddress { host: "victim.example".to_owned(), port: 25 }];
        let mut bytes = Preamble { version, server, addresses }.encode().to_vec();
        // Id 1 belongs to a real member, so send no votes in its name.
        for _ in 0..if server == smaller { 0 } else { rng.below(4) } {
            let (leader, zxid) = (ServerId(rng.below(9) as i64), Zxid(rng.next() as i64));
            let (election_epoch, peer_epoch) = (rng.next() as i64, rng.next() as i64);
            let state = *rng.pick(&[PeerState::Looking, PeerState::Leading, PeerState::Following]);
            let config = rng.chance(500).then(|| "server.1=elsewhere:1:2:participant\nversion=f".into());
            let notification = Notification { state, leader, zxid, election_epoch, peer_epoch, version: 2, config };
            bytes.extend_from_slice(&notification.encode());
        }
        bytes
    }

    /// Records that the member's id was claimed. The liveness check then allows the member more time to rejoin.
    fn note_impersonation(&mut self, member: usize) {
        let times = &mut self.members[member].faults.impersonated_at;
        *times = [Some(self.now_us), times[0]];
    }

    /// Connects to the leader with the address and id of `member`, requests a synchronization, and then stays silent.
    /// `accepted_epoch` is the acceptedEpoch that the peer claims.
    #[cfg(test)]
    pub(super) fn impersonate(&mut self, leader: usize, member: usize, accepted_epoch: i64) -> Result<(), Failure> {
        let (link, port) = (self.network.next_accepted_link(), PeerPort::Quorum);
        let info =
            LearnerInfo { server: ServerId(member as i64 + 1), protocol_version: PROTOCOL_VERSION, config_version: 0 };
        let info = Packet::with(PacketKind::ObserverInfo, Zxid::begin_of(accepted_epoch), info.encode());
        let hostile = HostileLink {
            port,
            received: PacketReader::default(),
            claimed_role: ClaimedRole::Scripted,
            rest: Vec::new(),
        };
        self.hostile_peer.links.insert((leader, link), hostile);
        self.note_impersonation(member);
        self.peer_turn(leader, PeerNews::Accepted { link, port, from: ([127, 0, 1, member as u8 + 1], 999).into() })?;
        self.hostile_sends(leader, link, &info.to_bytes())
    }

    /// A FOLLOWERINFO or OBSERVERINFO with a real or invented server id, and often an absurd epoch.
    fn hostile_learner_info(&mut self) -> (Vec<u8>, ClaimedRole) {
        let rng = &mut self.hostile_rng;
        let server = match rng.chance(600) {
            true => ServerId(rng.index(self.members.len()) as i64 + 1),
            false => *rng.pick(&[UNKNOWN_SERVER, ServerId(-5), ServerId(i64::MAX)]),
        };
        let info = LearnerInfo { server, protocol_version: PROTOCOL_VERSION, config_version: 0 };
        let kind = *rng.pick(&[PacketKind::FollowerInfo, PacketKind::ObserverInfo]);
        let epoch = *rng.pick(&[0, 3, 1 << 19, i64::from(i32::MAX) - 1, i64::from(i32::MAX)]);
        // With reconfiguration, any member may become a voter.
        let is_voter = usize::try_from(server.0 - 1)
            .is_ok_and(|index| self.plan.votes.get(index).is_some_and(|votes| *votes || self.plan.reconfigs));
        if let Some(member) = usize::try_from(server.0 - 1).ok().filter(|index| *index < self.members.len()) {
            self.note_impersonation(member);
        }
        (
            Packet::with(kind, Zxid::begin_of(epoch), info.encode()).to_bytes().to_vec(),
            if is_voter { ClaimedRole::Voter } else { ClaimedRole::NonVoter },
        )
    }
}

/// A packet that a learner may send only after it has been synchronized.
fn premature_packet(which: u64) -> Packet {
    let session = SessionId(0x77);
    match which {
        0 => Packet::with(PacketKind::Revalidate, Zxid::NONE, Revalidate { session, timeout_ms: 9 }.encode()),
        which => {
            // An unknown operation and a createSession would both cause a transaction.
            let op = if which == 1 { 99 } else { OpCode::CreateSession.code() };
            let request = Forwarded { session, cxid: Xid(7), op, body: vec![0, 0, 0, 9].into() };
            Packet::with(PacketKind::Request, Zxid::NONE, request.encode())
        }
    }
}
