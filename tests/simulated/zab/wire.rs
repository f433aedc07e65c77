//! Connections between members, and what passes them, as a reader of a story is told.

use ringkeeper_machines::replica::PeerPort;
use ringkeeper_state::snapshot::StreamReader;
use ringkeeper_state::tree::TreeRules;
use ringkeeper_wire::base::{LinkId, Zxid};
use ringkeeper_wire::codec::opcode::OpCode;
use ringkeeper_wire::codec::peer::{AckEpoch, Forwarded, Packet, PacketKind};
use ringkeeper_wire::codec::peer_stream::cut;
use ringkeeper_wire::codec::txn::{self, Txn};
use ringkeeper_wire::codec::vote::{self, Notification, Preamble};

const FIELD_BYTES_MAX: usize = 4 << 20;

/// One connection. Its first end dialled.
pub(crate) struct Wire {
    pub port: PeerPort,
    pub ends: [(usize, LinkId); 2],
    heard: [Heard; 2],
}

/// What one end has said, as far as it is not a whole packet.
#[derive(Default)]
struct Heard {
    bytes: Vec<u8>,
    /// The state behind SNAP, which is passed over.
    snapshot: Option<StreamReader>,
    /// Of the epoch in which it leads.
    epoch: i64,
}

/// Something that a member has said.
pub(crate) enum Saying {
    Vote(Notification),
    /// A packet between leader and learner.
    Packet {
        kind: &'static str,
        item: String,
        packet: Packet,
    },
}

impl Wire {
    pub(crate) fn new(port: PeerPort, ends: [(usize, LinkId); 2]) -> Wire {
        Wire { port, ends, heard: Default::default() }
    }

    /// Everything whole in what this end says, but for pings that say nothing new.
    pub(crate) fn hear(&mut self, end: usize, bytes: &[u8], rules: TreeRules) -> Vec<Saying> {
        let (is_election, is_caller) = (self.port == PeerPort::Election, end == 0);
        let heard = &mut self.heard[end];
        heard.bytes.extend_from_slice(bytes);
        let mut said = Vec::new();
        if is_election {
            if is_caller && heard.epoch == 0 {
                let Ok(Some((_, length))) = Preamble::cut(&heard.bytes) else { return said };
                heard.bytes.drain(..length);
                heard.epoch = 1;
            }
            while let Some((payload, length)) = vote::cut(&heard.bytes).expect("members speak properly") {
                said.push(Saying::Vote(Notification::decode(payload).expect("members speak properly")));
                heard.bytes.drain(..length);
            }
            return said;
        }
        while let Some(packet) = heard.next(rules) {
            if packet.kind == PacketKind::LeaderInfo {
                heard.epoch = packet.zxid.epoch();
            }
            let is_ping = packet.kind == PacketKind::Ping && (heard.epoch <= 0 || packet.zxid.epoch() <= heard.epoch);
            let is_news = !is_about_leases(&packet) && !is_ping;
            if is_news {
                let (kind, item) = text(&packet);
                said.push(Saying::Packet { kind, item, packet });
            }
        }
        said
    }
}

impl Heard {
    fn next(&mut self, rules: TreeRules) -> Option<Packet> {
        if let Some(snapshot) = &mut self.snapshot {
            let Some(length) = snapshot.push(&self.bytes).expect("members send whole snapshots") else {
                self.bytes.clear();
                return None;
            };
            self.bytes.drain(..length);
            self.snapshot = None;
        }
        let (packet, length) = cut(&self.bytes, FIELD_BYTES_MAX).expect("members speak properly")?;
        self.bytes.drain(..length);
        if packet.kind == PacketKind::Snap {
            self.snapshot = Some(StreamReader::new(rules, FIELD_BYTES_MAX));
        }
        Some(packet)
    }
}

/// Leases are renewed as often as pings come, by a request about the session 0.
fn is_about_leases(packet: &Packet) -> bool {
    packet.kind == PacketKind::Revalidate && packet.data.as_ref().is_some_and(|it| it.starts_with(&[0; 8]))
        || packet.kind == ringkeeper_wire::codec::touches::TOUCHES
}

/// What an Apache follower sends in place of `bytes`: no trailers, no votes of round 0, and nothing about leases.
pub(crate) fn as_apache(port: PeerPort, mut bytes: &[u8]) -> Vec<u8> {
    let mut plain = Vec::new();
    if port == PeerPort::Election {
        // A preamble starts with a negative version, which is not the length of a vote.
        while let Ok(Some((payload, length))) = vote::cut(bytes) {
            let vote = Notification::decode(payload).expect("members speak properly");
            if vote.election_epoch > 0 {
                plain.extend(vote.encode());
            }
            bytes = &bytes[length..];
        }
    } else {
        while let Some((packet, length)) = cut(bytes, FIELD_BYTES_MAX).expect("members speak properly") {
            if !is_about_leases(&packet) {
                packet.encode(&mut plain);
            }
            bytes = &bytes[length..];
        }
    }
    [&plain, bytes].concat()
}

/// ZooKeeper's name for it, and what it is about.
fn text(packet: &Packet) -> (&'static str, String) {
    let zxid = packet.zxid.to_string();
    let epoch = format!("epoch {}", packet.zxid.epoch());
    match packet.kind {
        PacketKind::FollowerInfo => ("FOLLOWERINFO", format!("has promised {epoch}")),
        PacketKind::ObserverInfo => ("OBSERVERINFO", format!("has promised {epoch}")),
        PacketKind::LeaderInfo => ("LEADERINFO", epoch),
        PacketKind::AckEpoch => {
            let promise = AckEpoch::decode(packet.data.as_deref().unwrap_or_default()).expect("members speak properly");
            let follows = match promise.current_epoch {
                AckEpoch::PROMISED_BEFORE => "promised before".to_owned(),
                current => format!("history of epoch {current}"),
            };
            ("ACKEPOCH", format!("{follows}, ends with {}", end(packet.zxid)))
        }
        PacketKind::Proposal => ("PROPOSAL", format!("{zxid} {}", record(packet))),
        PacketKind::Inform => ("INFORM", format!("{zxid} {}", record(packet))),
        PacketKind::Request => {
            let request = packet.data.as_ref().map(|data| Forwarded::decode(data).expect("members speak properly"));
            let op = request.and_then(|request| OpCode::from_i32(request.op)).expect("an operation");
            ("REQUEST", format!("{op:?}").to_lowercase())
        }
        PacketKind::Ping => ("PING", format!("{epoch} begins")),
        PacketKind::Revalidate => ("REVALIDATE", "a session".to_owned()),
        PacketKind::UpToDate => ("UPTODATE", String::new()),
        PacketKind::Sync => ("SYNC", String::new()),
        PacketKind::NewLeader => ("NEWLEADER", zxid),
        PacketKind::Diff => ("DIFF", zxid),
        PacketKind::Trunc => ("TRUNC", zxid),
        PacketKind::Snap => ("SNAP", zxid),
        PacketKind::Ack => ("ACK", zxid),
        PacketKind::Commit => ("COMMIT", zxid),
        other => panic!("{other:?} is never said"),
    }
}

/// A zxid, or that there is no history.
pub(crate) fn end(zxid: Zxid) -> String {
    if zxid == Zxid::NONE { "nothing".to_owned() } else { zxid.to_string() }
}

fn record(packet: &Packet) -> String {
    let entry = txn::decode(packet.data.as_ref().expect("a transaction")).expect("members speak properly");
    match entry.txn {
        Txn::Create { path, .. } => format!("create {path}"),
        Txn::Delete { path, .. } => format!("delete {path}"),
        Txn::SetData { path, .. } => format!("set {path}"),
        Txn::CreateSession { .. } => "opens a session".to_owned(),
        Txn::CloseSession { .. } => "closes a session".to_owned(),
        Txn::Error { .. } => "a refused request".to_owned(),
        other => format!("{other:?}"),
    }
}
