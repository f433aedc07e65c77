//! A test harness for one member. The test plays its leader and learners by exchanging packets with it. The disk is in
//! memory, and completes writes at once by default.

use std::collections::BTreeMap;

use bytes::Bytes;
use ringkeeper_state::journal::{DiskEffect, Rewound};
use ringkeeper_wire::base::{ConnId, LinkId, PeerAddress, ServerId, SessionId, WallMs, Xid};
use ringkeeper_wire::codec::lease::RequestTerms;
use ringkeeper_wire::codec::peer::{AckEpoch, LeaderInfo, LearnerInfo, PROTOCOL_VERSION, Packet, PacketKind};
use ringkeeper_wire::codec::peer_stream::cut;
use ringkeeper_wire::codec::txn::{self, DIGEST_VERSION, Txn, TxnDigest, TxnHeader};
use ringkeeper_wire::codec::vote::{Preamble, PreambleVersion};

use super::*;
use crate::replica::testing::MemoryDisk;

pub(super) struct Rig {
    pub replica: Replica,
    pub ms: u64,
    /// The bytes that were sent on each link and not looked at yet.
    sent: BTreeMap<LinkId, Vec<u8>>,
    pub dials: Vec<(LinkId, Vec<PeerAddress>)>,
    pub closed: Vec<LinkId>,
    pub epochs: Vec<(EpochFile, i64)>,
    /// Records that were written to the journal.
    pub logged: u32,
    pub disk: MemoryDisk,
    pub ranges: Vec<RangeEffect>,
    pub mail: Vec<ToShard>,
    /// If set, the disk is slow: journal batches collect here until [`Rig::land`].
    pub landing: Option<Vec<BatchId>>,
    /// Peers read all sent bytes at once.
    pub drains: bool,
    /// How many requests for a lease were seen among the member's packets.
    pub lease_requests: usize,
    accepted: u64,
}

/// The election port of every member in these tests.
const ELECTION_PORT: u16 = 2;

/// A sample transaction: a createSession whose session id equals the zxid.
pub(super) fn record(zxid: Zxid) -> Bytes {
    opening(zxid, SessionId(zxid.0))
}

/// A transaction that opens this session.
pub(super) fn opening(zxid: Zxid, session: SessionId) -> Bytes {
    let header = TxnHeader { session, cxid: Xid(0), zxid, time: WallMs(0) };
    let mut bytes = Vec::new();
    txn::encode(&mut bytes, &header, &Txn::CreateSession { timeout_ms: 10_000 }, None);
    bytes.into()
}

/// The proposal of a [`record`], with `tree` as the leader's digest.
pub(super) fn proposal_with_digest(zxid: Zxid, tree: i64) -> Packet {
    let (plain, mut bytes) = (record(zxid), Vec::new());
    let entry = txn::decode(&plain).unwrap();
    txn::encode(&mut bytes, &entry.header, &entry.txn, Some(TxnDigest { version: DIGEST_VERSION, tree }));
    Packet::with(PacketKind::Proposal, zxid, bytes.into())
}

pub(super) fn is_lease_request(packet: &Packet) -> bool {
    packet.data.as_deref().and_then(RequestTerms::decode).is_some_and(|terms| terms.packet() == *packet)
}

pub(super) fn kinds(packets: &[Packet]) -> Vec<(PacketKind, i64)> {
    packets.iter().map(|packet| (packet.kind, packet.zxid.0)).collect()
}

impl Rig {
    pub(super) fn new(settings: EnsembleSettings) -> Rig {
        let Booted { replica, effects, .. } = booted(Some(settings), 0);
        let mut rig = Rig {
            replica,
            ms: 0,
            sent: BTreeMap::new(),
            dials: Vec::new(),
            closed: Vec::new(),
            epochs: Vec::new(),
            logged: 0,
            disk: MemoryDisk::default(),
            ranges: Vec::new(),
            mail: Vec::new(),
            landing: None,
            drains: true,
            lease_requests: 0,
            accepted: 1001,
        };
        rig.turn(|_, _, out| *out = effects);
        rig
    }

    /// Delivers one event, and carries out all resulting effects.
    pub(super) fn turn(&mut self, news: impl FnOnce(&mut Replica, Now, &mut Effects)) {
        let mut news = Some(news);
        self.take(&mut |replica, now, out| news.take().expect("told once")(replica, now, out));
    }

    pub(super) fn take(&mut self, news: &mut dyn FnMut(&mut Replica, Now, &mut Effects)) {
        let now = at(self.ms);
        let mut out = Effects::default();
        news(&mut self.replica, now, &mut out);
        self.replica.on_turn_end(now, &mut out);
        for effect in out.disk {
            self.disk_effect(effect);
        }
        for effect in out.peer {
            match effect {
                // Elections have their own tests.
                PeerEffect::Dial { to, .. } if to.iter().all(|at| at.port == ELECTION_PORT) => {}
                PeerEffect::Dial { link, to, .. } => self.dials.push((link, to)),
                PeerEffect::Send { link, bytes } => self.sent.entry(link).or_default().extend_from_slice(&bytes),
                PeerEffect::TellDrained { .. } if !self.drains => {}
                PeerEffect::TellDrained { link } => {
                    self.take(&mut |replica, now, out| replica.on_peer(PeerNews::Drained { link }, now, out));
                }
                PeerEffect::Close { link } => self.closed.push(link),
                PeerEffect::AskOracle => panic!("there is no oracle"),
                PeerEffect::WriteLists(_) | PeerEffect::Admit { .. } => panic!("the list of servers never changes"),
                PeerEffect::WriteEpoch { file, epoch } => {
                    self.epochs.push((file, epoch));
                    let news = PeerNews::EpochWritten { file, epoch };
                    self.take(&mut |replica, now, out| replica.on_peer(news, now, out));
                }
            }
        }
        self.mail.extend(out.mail.into_iter().map(|(_, mail)| mail));
        for effect in out.reads {
            match effect {
                ReadEffect::JournalRange(effect) => self.ranges.push(effect),
                ReadEffect::Reload(order) => {
                    let disk = self.disk.clone();
                    self.take(&mut |replica, now, out| {
                        replica.on_read(ReadNews::Reloaded(Box::new(order.read(&disk))), now, out)
                    });
                }
            }
        }
        assert_eq!(out.halt, None);
    }

    fn disk_effect(&mut self, effect: DiskEffect) {
        if let DiskEffect::Rewind(_) = effect {
            return self.take(&mut |replica, now, out| {
                replica.on_disk(DiskNews::Rewound(Rewound::Refused("this disk cannot rewind".to_owned())), now, out)
            });
        }
        self.disk.carry_out(&effect);
        if let DiskEffect::WriteBatch(batch) = &effect {
            self.logged += batch.record_count;
            if let Some(landing) = &mut self.landing {
                return landing.push(batch.id);
            }
        }
        if let Some(news) = effect.done() {
            self.turn(|replica, now, out| replica.on_disk(news, now, out));
        }
    }

    /// Completes the pending batches, and makes the disk fast again.
    pub(super) fn land(&mut self) {
        for batch in self.landing.take().unwrap_or_default() {
            self.turn(|replica, now, out| replica.on_disk(DiskNews::Landed(batch), now, out));
        }
    }

    pub(super) fn wait(&mut self, ms: u64) {
        self.ms += ms;
        self.turn(|replica, now, out| replica.on_tick(now, out));
    }

    /// The election is decided as soon as the member takes part in it.
    pub(super) fn elect(&mut self, leader: i64) {
        self.turn(|replica, now, out| replica.on_tick(now, out));
        self.turn(|replica, now, out| replica.on_decided(ServerId(leader), now, out));
    }

    pub(super) fn receive(&mut self, link: LinkId, packet: &Packet) {
        self.receive_bytes(link, &packet.to_bytes());
    }

    pub(super) fn receive_bytes(&mut self, link: LinkId, bytes: &[u8]) {
        self.turn(|replica, now, out| replica.on_peer(PeerNews::Bytes { link, bytes }, now, out));
    }

    /// Like [`Rig::sent`], but returns the raw bytes.
    pub(super) fn sent_raw(&mut self, link: LinkId) -> Vec<u8> {
        self.sent.remove(&link).unwrap_or_default()
    }

    /// The packets that were sent on a link since the last call. Requests for a lease are only counted.
    pub(super) fn sent(&mut self, link: LinkId) -> Vec<Packet> {
        let bytes = self.sent.remove(&link).unwrap_or_default();
        let (mut packets, mut rest) = (Vec::new(), &bytes[..]);
        while !rest.is_empty() {
            let (packet, length) = cut(rest, 1 << 20).unwrap().expect("a whole packet");
            if is_lease_request(&packet) {
                self.lease_requests += 1;
            } else {
                packets.push(packet);
            }
            rest = &rest[length..];
        }
        packets
    }

    /// Connects the link that was dialled last.
    pub(super) fn connected(&mut self) -> LinkId {
        let link = self.dials.last().expect("a dial").0;
        self.turn(|replica, now, out| replica.on_peer(PeerNews::Connected { link }, now, out));
        link
    }

    pub(super) fn lost(&mut self, link: LinkId) {
        self.turn(|replica, now, out| replica.on_peer(PeerNews::Closed { link }, now, out));
    }

    /// Simulates an inbound connection to `port`.
    pub(super) fn accepted(&mut self, port: PeerPort) -> LinkId {
        let link = LinkId(self.accepted);
        self.accepted += 2;
        let from = "127.0.0.1:9".parse().unwrap();
        self.turn(|replica, now, out| replica.on_peer(PeerNews::Accepted { link, port, from }, now, out));
        link
    }

    /// `server` connects to the member's election port.
    pub(super) fn election_link(&mut self, server: ServerId) -> LinkId {
        let link = self.accepted(PeerPort::Election);
        let preamble = Preamble { version: PreambleVersion::Legacy, server, addresses: Vec::new() };
        self.receive_bytes(link, &preamble.encode());
        link
    }

    /// Plays the leader from the member's connection up to ACKEPOCH. Returns the link and the ACKEPOCH packet.
    pub(super) fn handshake(&mut self, epoch: i64) -> (LinkId, Packet) {
        let link = self.connected();
        let info = self.sent(link);
        assert!(matches!(info[0].kind, PacketKind::FollowerInfo | PacketKind::ObserverInfo), "{info:?}");
        let learner_info = LeaderInfo { protocol_version: PROTOCOL_VERSION }.encode();
        self.receive(link, &Packet::with(PacketKind::LeaderInfo, Zxid::begin_of(epoch), learner_info));
        let mut ack_epoch = self.sent(link);
        assert_eq!((ack_epoch.len(), ack_epoch[0].kind), (1, PacketKind::AckEpoch), "{ack_epoch:?}");
        (link, ack_epoch.remove(0))
    }

    /// The member loses `link` and elects `leader`. Then continues as [`Rig::handshake`].
    pub(super) fn reconnect(&mut self, link: LinkId, leader: i64, epoch: i64) -> (LinkId, Packet) {
        self.lost(link);
        self.elect(leader);
        self.handshake(epoch)
    }

    /// Sends NEWLEADER and UPTODATE, after which the member serves.
    pub(super) fn finish(&mut self, link: LinkId, epoch: i64) {
        let begin = Zxid::begin_of(epoch);
        self.receive(link, &Packet::with(PacketKind::NewLeader, begin, Bytes::from_static(b"version=0")));
        assert_eq!(kinds(&self.sent(link)), [(PacketKind::Ack, begin.0)]);
        self.receive(link, &Packet::bare(PacketKind::UpToDate, Zxid::NONE));
        assert_eq!(kinds(&self.sent(link)), [(PacketKind::Ack, begin.0)]);
        assert!(self.replica.service() == ringkeeper_state::mail::Service::Everybody);
    }

    /// Makes the member follow `leader` in `epoch` with transactions up to `through` of it, all by DIFF.
    pub(super) fn follow(&mut self, leader: i64, epoch: i64, through: i64) -> LinkId {
        self.elect(leader);
        let (link, _) = self.handshake(epoch);
        self.receive(link, &Packet::bare(PacketKind::Diff, Zxid::ZERO));
        self.finish(link, epoch);
        for counter in 1..=through {
            self.commit(link, Zxid::begin_of(epoch).0 + counter);
        }
        self.sent(link);
        link
    }

    pub(super) fn propose(&mut self, link: LinkId, zxid: i64) {
        self.receive(link, &Packet::with(PacketKind::Proposal, Zxid(zxid), record(Zxid(zxid))));
    }

    /// A transaction of the leader, proposed and committed at once, or an observer's INFORM.
    pub(super) fn commit(&mut self, link: LinkId, zxid: i64) {
        let zxid = Zxid(zxid);
        if self.replica.member().ensemble.settings.observer {
            return self.receive(link, &Packet::with(PacketKind::Inform, zxid, record(zxid)));
        }
        self.propose(link, zxid.0);
        self.receive(link, &Packet::bare(PacketKind::Commit, zxid));
    }

    /// The answers for clients since the last call.
    pub(super) fn answers(&mut self) -> Vec<AnswerKind> {
        let batches =
            self.mail.drain(..).filter_map(|mail| if let ToShard::Batch(batch) = mail { Some(batch) } else { None });
        batches.flat_map(|batch| batch.to_vec()).filter_map(|entry| Some(entry.answer?.kind)).collect()
    }

    pub(super) fn current_epoch(&self) -> i64 {
        self.replica.member().data.epochs.current().0
    }
}

/// A learner's first packet, with the epoch it has promised.
pub(super) fn learner_info(kind: PacketKind, server: i64, accepted: i64) -> Packet {
    let info = LearnerInfo { server: ServerId(server), protocol_version: PROTOCOL_VERSION, config_version: 0 };
    Packet::with(kind, Zxid::begin_of(accepted), info.encode())
}

/// A learner's second packet.
pub(super) fn ack_epoch(last: i64, current: i32) -> Packet {
    Packet::with(PacketKind::AckEpoch, Zxid(last), AckEpoch { current_epoch: current }.encode())
}

pub(super) fn origin(slot: u32) -> Origin {
    Origin { shard: ShardId(0), conn: ConnId { slot, generation: 1 } }
}
