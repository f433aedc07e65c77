//! A stranger in the network: it can reach every port of every member, and sends any bytes, again and again.
//!
//! These ports have no authentication. So there is no defence against one attack: to accept an epoch or to acknowledge
//! in a voter's name. The stranger does all but this. It must have no lasting effect: no transaction, no epoch that is
//! far too high, no member that stops, or dials the stranger's addresses, or is separated from the others for longer
//! than a failed election takes.

use std::collections::BTreeMap;

use ringkeeper_machines::replica::{PeerNews, PeerPort};
use ringkeeper_wire::base::{LinkId, PeerAddress, ServerId, SessionId, Xid, Zxid};
use ringkeeper_wire::codec::opcode::OpCode;
use ringkeeper_wire::codec::peer::{
    AckEpoch, Forwarded, LearnerInfo, PROTOCOL_VERSION, Packet, PacketKind, Revalidate,
};
use ringkeeper_wire::codec::vote::{Notification, PeerState, Preamble, PreambleVersion};

use super::machine::Machine;
use super::packets::{self, Cutter};
use super::world::{Cluster, Happening};

/// A server that is in no member's list.
const NOBODY: ServerId = ServerId(77);

#[derive(Default)]
pub struct Stranger {
    talks: BTreeMap<(usize, LinkId), Talk>,
}

/// One connection of the stranger.
struct Talk {
    port: PeerPort,
    heard: Cutter,
    /// It uses a voter's id, so it sends only packets that promise nothing.
    as_voter: bool,
    /// The rest of a message that it has begun to send.
    rest: Vec<u8>,
}

impl<M: Machine> Cluster<M> {
    pub(super) fn stranger_acts(&mut self) -> Result<(), String> {
        let next = self.stranger_dice.between(1_000, 120_000);
        self.plan_in(next, Happening::Stranger);
        let member = self.stranger_dice.index(self.members.len());
        match self.stranger_dice.below(8) {
            0 => {
                // A flood of connections that send nothing.
                for _ in 0..self.stranger_dice.between(1, 50) {
                    self.stranger_calls(member, Vec::new(), false)?;
                }
                Ok(())
            }
            1 => self.stranger_goes_on(member),
            2 => self.stranger_hangs_up(member),
            _ => {
                let port = self.stranger_port();
                let (bytes, as_voter) = match port {
                    PeerPort::Election => (self.preamble_of_a_stranger(), false),
                    PeerPort::Quorum | PeerPort::Observers => self.greeting_of_a_stranger(),
                };
                self.stranger_calls_for(member, port, bytes, as_voter)
            }
        }
    }

    fn stranger_port(&mut self) -> PeerPort {
        *self.stranger_dice.pick(&[PeerPort::Election, PeerPort::Quorum, PeerPort::Quorum, PeerPort::Observers])
    }

    fn stranger_calls(&mut self, member: usize, bytes: Vec<u8>, as_voter: bool) -> Result<(), String> {
        let port = self.stranger_port();
        self.stranger_calls_for(member, port, bytes, as_voter)
    }

    /// Connects, and sends all bytes or half of them.
    fn stranger_calls_for(
        &mut self,
        member: usize,
        port: PeerPort,
        mut bytes: Vec<u8>,
        as_voter: bool,
    ) -> Result<(), String> {
        if port == PeerPort::Observers && !self.plan.observer_masters || !self.hears_strangers(member) {
            return Ok(());
        }
        let link = self.network.take_call();
        let from = match self.plan.stranger_is_near {
            true => [127, 0, 1, self.stranger_dice.index(self.members.len()) as u8 + 1],
            false => [10, 9, 9, 9], // The stranger's own address.
        };
        let rest = match bytes.len() {
            length if length > 1 && self.stranger_dice.chance(200) => bytes.split_off(self.stranger_dice.index(length)),
            _ => Vec::new(),
        };
        self.note(|| format!("a stranger calls member {member} for {port}: {link:?}, {} bytes", bytes.len()));
        self.stranger.talks.insert((member, link), Talk { port, heard: Cutter::default(), as_voter, rest });
        self.peer_turn(member, PeerNews::Accepted { link, port, from: (from, 999).into() })?;
        self.stranger_says(member, link, &bytes)
    }

    fn hears_strangers(&self, member: usize) -> bool {
        self.members[member].server.as_ref().is_some_and(|server| server.replica_stopped_until() <= self.now)
    }

    pub(super) fn stranger_says(&mut self, member: usize, link: LinkId, bytes: &[u8]) -> Result<(), String> {
        if bytes.is_empty() || !self.stranger.talks.contains_key(&(member, link)) || !self.hears_strangers(member) {
            return Ok(());
        }
        self.peer_turn(member, PeerNews::Bytes { link, bytes })
    }

    /// Sends one more byte of a message that it has begun.
    fn stranger_goes_on(&mut self, member: usize) -> Result<(), String> {
        let begun = self.stranger.talks.iter_mut().find(|((of, _), talk)| *of == member && !talk.rest.is_empty());
        let Some(((_, link), talk)) = begun else { return Ok(()) };
        let (link, byte) = (*link, talk.rest.remove(0));
        self.stranger_says(member, link, &[byte])
    }

    fn stranger_hangs_up(&mut self, member: usize) -> Result<(), String> {
        let links: Vec<LinkId> =
            self.stranger.talks.keys().filter(|(of, _)| *of == member).map(|(_, it)| *it).collect();
        if links.is_empty() || !self.hears_strangers(member) {
            return Ok(());
        }
        let link = *self.stranger_dice.pick(&links);
        self.stranger.talks.remove(&(member, link));
        self.peer_turn(member, PeerNews::Closed { link })
    }

    /// A member sends bytes on a link. Returns whether the link is a stranger's, which may answer.
    pub(super) fn stranger_hears(&mut self, member: usize, link: LinkId, bytes: &[u8]) -> bool {
        let Some(talk) = self.stranger.talks.get_mut(&(member, link)) else { return false };
        if talk.port == PeerPort::Election {
            return true;
        }
        talk.heard.push(bytes);
        let mut answers = Vec::new();
        while let Some(packet) = talk.heard.next() {
            let is_begun = matches!(packet.kind, packets::LEADER_INFO | packets::NEW_LEADER);
            if is_begun && (talk.as_voter || self.stranger_dice.chance(400)) {
                answers.push(too_early(self.stranger_dice.below(3)));
            } else if packet.kind == packets::LEADER_INFO {
                let last = Zxid(*self.stranger_dice.pick(&[-1, 0, 1 << 32, i64::MAX]));
                answers.push(Packet::with(PacketKind::AckEpoch, last, AckEpoch { current_epoch: -1 }.encode()));
            } else if packet.kind == packets::NEW_LEADER {
                answers.push(Packet::bare(PacketKind::Ack, Zxid(packet.zxid)));
            }
        }
        for answer in answers {
            let late = self.peer_dice.latency(self.plan.peer_delay_us);
            let bytes = answer.to_bytes().to_vec();
            self.plan_in(late, Happening::StrangerSays { member, link, bytes });
        }
        true
    }

    /// A member closes a link, or all links (`None`) because it stops.
    pub(super) fn leave_stranger(&mut self, member: usize, link: Option<LinkId>) {
        self.stranger.talks.retain(|(of, it), _| *of != member || link.is_some_and(|link| link != *it));
    }

    fn preamble_of_a_stranger(&mut self) -> Vec<u8> {
        let rng = &mut self.stranger_dice;
        let smaller = ServerId(1);
        let server = *rng.pick(&[smaller, smaller, NOBODY, ServerId(i64::MAX), ServerId(-3), ServerId(0)]);
        let version = *rng.pick(&[PreambleVersion::V1, PreambleVersion::V2]);
        let addresses = vec![PeerAddress { host: "victim.example".to_owned(), port: 25 }];
        let mut bytes = Preamble { version, server, addresses }.encode().to_vec();
        for _ in 0..if server == smaller { 0 } else { rng.below(4) } {
            let (leader, zxid) = (ServerId(rng.below(9) as i64), Zxid(rng.next() as i64));
            let (election_epoch, peer_epoch) = (rng.next() as i64, rng.next() as i64);
            let state = *rng.pick(&[PeerState::Looking, PeerState::Leading, PeerState::Following]);
            let config = rng.chance(500).then(|| "server.1=elsewhere:1:2:participant\nversion=f".to_owned());
            let said = Notification { state, leader, zxid, election_epoch, peer_epoch, version: 2, config };
            bytes.extend_from_slice(&said.encode());
        }
        bytes
    }

    fn greeting_of_a_stranger(&mut self) -> (Vec<u8>, bool) {
        let rng = &mut self.stranger_dice;
        let server = match rng.chance(600) {
            true => ServerId(rng.index(self.members.len()) as i64 + 1),
            false => *rng.pick(&[NOBODY, ServerId(-5), ServerId(i64::MAX)]),
        };
        let info = LearnerInfo { server, protocol_version: PROTOCOL_VERSION, config_version: 0 };
        let kind = *rng.pick(&[PacketKind::FollowerInfo, PacketKind::ObserverInfo]);
        let epoch = *rng.pick(&[0, 3, 1 << 19, i64::from(i32::MAX) - 1, i64::from(i32::MAX)]);
        let as_voter = usize::try_from(server.0 - 1)
            .is_ok_and(|index| self.plan.votes.get(index).is_some_and(|votes| *votes || self.plan.reconfigs));
        if let Some(member) = usize::try_from(server.0 - 1).ok().and_then(|index| self.members.get_mut(index)) {
            member.fate.impersonated_at = Some(self.now);
        }
        (Packet::with(kind, Zxid::begin_of(epoch), info.encode()).to_bytes().to_vec(), as_voter)
    }
}

/// Packets that only a learner may send that serves clients.
fn too_early(which: u64) -> Packet {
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
