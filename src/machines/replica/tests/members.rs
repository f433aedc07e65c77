//! A test harness with two members. Their disks complete writes at once, and their wires can be cut or delayed. Member
//! 1 leads, and member 0 follows. The test acts as the only shard of each member.

use std::collections::{BTreeSet, VecDeque};

use bytes::Bytes;
use ringkeeper_state::journal::DiskEffect;
use ringkeeper_state::mail::{Audited, Body, ReplicaReport, Service, Submit, SurveyKind};
use ringkeeper_wire::base::{AuthIds, ErrorCode, Id, LinkId, PeerAddress, SessionId, Xid};
use ringkeeper_wire::codec::opcode::OpCode;
use ringkeeper_wire::codec::peer::{self, Packet};
use ringkeeper_wire::codec::{Writer, txn};

use super::*;

/// The next event for a member.
enum News {
    Disk(DiskNews),
    Peer(PeerNews<'static>),
    /// As [`PeerNews::Bytes`], which only borrows them.
    Bytes(LinkId, Bytes),
}

/// A connection and its session.
pub(super) type Client = (Origin, SessionId);

/// Delayed bytes, with the receiving member and its link.
type Held = (usize, LinkId, Vec<u8>);

struct Wire {
    port: PeerPort,
    ends: [(usize, LinkId); 2],
    /// The bytes that either end has sent.
    sent: [Vec<u8>; 2],
}

pub(super) struct Members {
    pub replicas: Vec<Replica>,
    pub now_ms: u64,
    /// The mail for each member's shard.
    shard_mail: Vec<Vec<ToShard>>,
    /// The entries for each member's audit log.
    pub audited: [Vec<Audited>; 2],
    /// The sessions that each member's shard reports as active at every tick.
    pub alive: Vec<BTreeSet<SessionId>>,
    news: VecDeque<(usize, News)>,
    wires: Vec<Wire>,
    accepted: u64,
    is_partitioned: bool,
    /// The most bytes that one turn has encoded for a link or a snapshot.
    pub turn_bytes_max: usize,
    /// For each member that is held: the bytes that it has sent over the quorum port.
    held: [Option<Vec<Held>>; 2],
}

pub(super) const FOLLOWER: usize = 0;
pub(super) const LEADER: usize = 1;
const NAMES: [&str; 2] = ["a", "b"];

impl Members {
    pub(super) fn new(change: impl Fn(&mut EnsembleSettings)) -> Members {
        let mut members = Members {
            replicas: Vec::new(),
            now_ms: 1000,
            shard_mail: vec![Vec::new(), Vec::new()],
            audited: [Vec::new(), Vec::new()],
            alive: vec![BTreeSet::new(), BTreeSet::new()],
            news: VecDeque::new(),
            wires: Vec::new(),
            accepted: 0,
            is_partitioned: false,
            turn_bytes_max: 0,
            held: [None, None],
        };
        for number in 1..=2 {
            let mut settings = member();
            settings.me = ServerId(number);
            settings.view =
                View::parse("server.1=a:1:2:participant\nserver.2=b:1:2:participant\nversion=0").unwrap().into();
            change(&mut settings);
            let settings = Settings { server_id: settings.me.0 as u8, ..settings_of(Some(settings)) };
            let mut booted = boot(&NoMedia, settings, 1, members.now()).unwrap_or_else(|error| panic!("{error}"));
            let effects = std::mem::take(&mut booted.effects);
            members.replicas.push(booted.replica);
            members.carry_out(number as usize - 1, effects);
        }
        members
    }

    /// Two members that serve everybody.
    pub(super) fn serving(change: impl Fn(&mut EnsembleSettings)) -> Members {
        let mut members = Members::new(change);
        members.run(3000);
        assert_eq!(members.services(), [Service::Everybody; 2]);
        assert!(members.replicas[LEADER].orders_writes() && !members.replicas[FOLLOWER].orders_writes());
        members
    }

    pub(super) fn services(&self) -> [Service; 2] {
        [self.replicas[0].service(), self.replicas[1].service()]
    }

    pub(super) fn now(&self) -> Now {
        at(self.now_ms)
    }

    /// Advances the time by `ms`, and delivers all events.
    pub(super) fn run(&mut self, ms: u64) {
        let end = self.now_ms + ms;
        while self.now_ms < end {
            self.tick();
            self.run_until_idle();
        }
    }

    /// Runs until the condition holds. Events that are pending at that moment stay pending.
    pub(super) fn run_until(&mut self, condition: impl Fn(&Members) -> bool) {
        let end = self.now_ms + 60_000;
        while !condition(self) {
            assert!(self.now_ms < end, "the condition did not hold within 60 s");
            if !self.step() {
                self.tick();
            }
        }
    }

    fn tick(&mut self) {
        self.now_ms += Replica::TICK_MS;
        for at in 0..self.replicas.len() {
            let through = self.now().mono;
            let sessions = self.alive[at].iter().map(|session| (*session, through)).collect();
            self.mail(at, ToReplica::Heard { shard: SHARD, sessions, through });
            self.turn(at, |replica, now, out| replica.on_tick(now, out));
        }
    }

    pub(super) fn hand_over(&mut self) {
        self.turn(LEADER, |replica, now, out| _ = replica.hand_over(None, now, out).unwrap());
    }

    /// Delivers all pending events without advancing the time.
    pub(super) fn run_until_idle(&mut self) {
        while self.step() {}
    }

    /// Delivers one event. Returns false if none is pending.
    fn step(&mut self) -> bool {
        let Some((at, news)) = self.news.pop_front() else { return false };
        self.turn(at, |replica, now, out| match news {
            News::Disk(news) => replica.on_disk(news, now, out),
            News::Peer(news) => replica.on_peer(news, now, out),
            News::Bytes(link, bytes) => replica.on_peer(PeerNews::Bytes { link, bytes: &bytes }, now, out),
        });
        true
    }

    pub(super) fn turn(&mut self, at: usize, call: impl FnOnce(&mut Replica, Now, &mut Effects)) {
        let (now, mut out) = (self.now(), Effects::default());
        call(&mut self.replicas[at], now, &mut out);
        self.replicas[at].on_turn_end(now, &mut out);
        self.carry_out(at, out);
    }

    fn mail(&mut self, at: usize, mail: ToReplica) {
        self.turn(at, |replica, now, out| replica.on_mail(mail, now, out));
    }

    fn tell(&mut self, at: usize, news: PeerNews<'static>) {
        self.news.push_back((at, News::Peer(news)));
    }

    fn carry_out(&mut self, at: usize, out: Effects) {
        let reloads = out.reads.iter().any(|it| matches!(it, ReadEffect::Reload(_)));
        assert!(out.halt.is_none() && !reloads, "{:?} {:?}", out.halt, out.reads);
        self.news.extend(out.disk.iter().filter_map(DiskEffect::done).map(|news| (at, News::Disk(news))));
        let sent = out.peer.iter().map(|it| if let PeerEffect::Send { bytes, .. } = it { bytes.len() } else { 0 });
        let stored =
            out.disk.iter().map(|it| if let DiskEffect::SnapshotChunk { bytes } = it { bytes.len() } else { 0 });
        self.turn_bytes_max = self.turn_bytes_max.max(sent.chain(stored).sum());
        for effect in out.peer {
            match effect {
                PeerEffect::Dial { link, to, .. } => self.dial(at, link, &to[0]),
                PeerEffect::Send { link, bytes } => self.send(at, link, &bytes),
                PeerEffect::TellDrained { link } => self.tell(at, PeerNews::Drained { link }),
                PeerEffect::Close { link } => self.close(at, link),
                PeerEffect::WriteEpoch { file, epoch } => self.tell(at, PeerNews::EpochWritten { file, epoch }),
                PeerEffect::AskOracle => panic!("there is no oracle"),
                PeerEffect::WriteLists(_) | PeerEffect::Admit { .. } => panic!("the list of servers never changes"),
            }
        }
        self.shard_mail[at].extend(out.mail.into_iter().map(|(_, mail)| mail));
        self.audited[at].extend(out.audit);
    }

    fn dial(&mut self, at: usize, link: LinkId, to: &PeerAddress) {
        if self.is_partitioned {
            return self.tell(at, PeerNews::Closed { link });
        }
        let other = NAMES.iter().position(|name| *name == to.host).unwrap();
        let port = if to.port == 2 { PeerPort::Election } else { PeerPort::Quorum };
        self.accepted += 1;
        let accepted = LinkId(2 * self.accepted + 1);
        self.wires.push(Wire { port, ends: [(at, link), (other, accepted)], sent: Default::default() });
        self.tell(other, PeerNews::Accepted { link: accepted, port, from: "127.0.0.1:9".parse().unwrap() });
        self.tell(at, PeerNews::Connected { link });
    }

    fn send(&mut self, at: usize, link: LinkId, bytes: &Bytes) {
        for wire in &mut self.wires {
            let Some(end) = wire.ends.iter().position(|end| *end == (at, link)) else { continue };
            wire.sent[end].extend_from_slice(bytes);
            let (other, peer_link) = wire.ends[1 - end];
            match &mut self.held[at] {
                Some(held) if wire.port == PeerPort::Quorum => match held.last_mut() {
                    Some((_, link, chunk)) if *link == peer_link => chunk.extend_from_slice(bytes),
                    _ => held.push((other, peer_link, bytes.to_vec())),
                },
                _ => self.news.push_back((other, News::Bytes(peer_link, bytes.clone()))),
            }
        }
    }

    fn close(&mut self, at: usize, link: LinkId) {
        let news = &mut self.news;
        self.wires.retain(|wire| {
            let Some(end) = wire.ends.iter().position(|end| *end == (at, link)) else { return true };
            let (other, peer_link) = wire.ends[1 - end];
            news.push_back((other, News::Peer(PeerNews::Closed { link: peer_link })));
            false
        });
    }

    /// Partitions the two members, and closes their connections.
    pub(super) fn part(&mut self) {
        self.is_partitioned = true;
        self.held = [None, None];
        self.news.retain(|(_, news)| !matches!(news, News::Bytes(..)));
        for wire in std::mem::take(&mut self.wires) {
            wire.ends.into_iter().for_each(|(at, link)| self.tell(at, PeerNews::Closed { link }));
        }
        self.run_until_idle();
    }

    pub(super) fn join(&mut self) {
        self.is_partitioned = false;
    }

    /// From now on this member's bytes on the quorum port are held back.
    pub(super) fn hold(&mut self, at: usize) {
        self.held[at] = Some(Vec::new());
    }

    /// The bytes that were held back arrive, in one piece.
    pub(super) fn release(&mut self, at: usize) {
        let held = self.held[at].take().unwrap_or_default();
        self.news.extend(held.into_iter().map(|(other, link, chunk)| (other, News::Bytes(link, chunk.into()))));
        self.run_until_idle();
    }

    /// Everything the follower has sent its leader over the present link.
    pub(super) fn packets(&self) -> Vec<Packet> {
        let wire = self.wires.iter().rfind(|wire| wire.port == PeerPort::Quorum);
        let (mut rest, mut packets) = (wire.map_or(&[][..], |wire| &wire.sent[0]), Vec::new());
        while let Some((packet, used)) = ringkeeper_wire::codec::peer_stream::cut(rest, 1 << 20).unwrap() {
            packets.push(packet);
            rest = &rest[used..];
        }
        packets
    }

    /// The operation and session of each request that the follower has forwarded.
    pub(super) fn forwarded(&self) -> Vec<(OpCode, SessionId)> {
        let requests = self.packets().into_iter().filter(|packet| packet.kind == peer::PacketKind::Request);
        requests
            .map(|packet| peer::Forwarded::decode(packet.require_data().unwrap()).unwrap())
            .map(|request| (OpCode::from_i32(request.op).unwrap(), request.session))
            .collect()
    }

    /// The leader's proposals, as type code and session.
    pub(super) fn logged(&self) -> Vec<(i32, SessionId)> {
        let ensemble = self.replicas[LEADER].member();
        let all = ensemble.learner_sync.committed_log().above(Zxid::ZERO);
        all.map(|(_, record)| txn::decode(record).unwrap()).map(|it| (it.txn.type_code(), it.header.session)).collect()
    }

    // ---- clients

    /// A handshake; see [`Members::answers`].
    pub(super) fn connect(&mut self, at: usize, slot: u32, session: SessionId, timeout_ms: i32) -> Origin {
        let origin = Origin { shard: SHARD, conn: ConnId { slot, generation: 1 } };
        let last_zxid_seen = Zxid::ZERO;
        self.mail(at, ToReplica::Connect(Connect { origin, session, timeout_ms, last_zxid_seen }));
        origin
    }

    /// A client with a new session, which it keeps alive.
    pub(super) fn client(&mut self, at: usize, slot: u32, timeout_ms: i32) -> Client {
        let origin = self.connect(at, slot, SessionId::NONE, timeout_ms);
        self.run_until_idle();
        match self.answers(at, origin)[..] {
            [AnswerKind::Granted { session, .. }] => {
                self.alive[at].insert(session);
                (origin, session)
            }
            ref other => panic!("{other:?}"),
        }
    }

    pub(super) fn submit(&mut self, at: usize, client: Client, xid: i32, op: OpCode, body: Bytes) {
        self.submit_as(at, client, xid, op, body, [Id::new("ip", "127.0.0.1")].into());
    }

    pub(super) fn submit_as(&mut self, at: usize, client: Client, xid: i32, op: OpCode, body: Bytes, ids: AuthIds) {
        let (origin, session) = client;
        self.mail(at, ToReplica::Submit(Submit { origin, session, xid: Xid(xid), op, body, ids }));
    }

    pub(super) fn gone(&mut self, at: usize, (origin, session): Client) {
        self.alive[at].remove(&session);
        self.mail(at, ToReplica::Gone { origin, session });
    }

    /// The answers for a connection since the last call.
    pub(super) fn answers(&mut self, at: usize, to: Origin) -> Vec<AnswerKind> {
        let mut found = Vec::new();
        for mail in &mut self.shard_mail[at] {
            let ToShard::Batch(entries) = mail else { continue };
            let mine = |entry: &Entry| entry.answer.as_ref().is_some_and(|answer| answer.to == to);
            found.extend(entries.iter().filter(|entry| mine(entry)).map(|it| it.answer.clone().unwrap().kind));
            let rest: Vec<Entry> = entries.iter().filter(|entry| !mine(entry)).cloned().collect();
            *entries = rest.into();
        }
        found
    }

    /// [`Members::answers`] as texts: `3 ok`, `4 EphemeralOnLocalSession`, `granted`, `hangup`.
    pub(super) fn texts(&mut self, at: usize, to: Origin) -> Vec<String> {
        let text = |kind: AnswerKind| match kind {
            AnswerKind::Reply { xid, error: None, body: Body::Encoded(bytes) } => format!("{} {bytes:?}", xid.0),
            AnswerKind::Reply { xid, error: None, .. } => format!("{} ok", xid.0),
            AnswerKind::Reply { xid, error: Some(error), .. } => format!("{} {error:?}", xid.0),
            AnswerKind::Granted { .. } => "granted".to_owned(),
            other => format!("{other:?}").to_lowercase(),
        };
        self.answers(at, to).into_iter().map(text).collect()
    }

    /// Delivers all pending events, and then returns [`Members::texts`].
    pub(super) fn await_texts(&mut self, at: usize, to: Origin) -> Vec<String> {
        self.run_until_idle();
        self.texts(at, to)
    }

    /// The changes of service that the shard was told since the last call.
    pub(super) fn served(&mut self, at: usize) -> Vec<Service> {
        let mut found = Vec::new();
        self.shard_mail[at].retain(|mail| match mail {
            ToShard::Serve(service) => {
                found.push(*service);
                false
            }
            _ => true,
        });
        found
    }

    /// Requests a monitoring report as the member's shard would, and returns the replica's part.
    pub(super) fn survey(&mut self, at: usize, kind: SurveyKind) -> ReplicaReport {
        let origin = Origin { shard: SHARD, conn: ConnId { slot: 99, generation: 1 } };
        self.mail(at, ToReplica::Survey { origin, kind });
        let ticket = self.shard_mail[at].iter().rev().find_map(|mail| match mail {
            ToShard::Survey { ticket, .. } => Some(*ticket),
            _ => None,
        });
        let report = Box::default();
        self.mail(at, ToReplica::Surveyed { ticket: ticket.expect("a survey"), shard: SHARD, report });
        match self.shard_mail[at].pop() {
            Some(ToShard::Report { report, .. }) => report.replica.clone(),
            other => panic!("{other:?}"),
        }
    }
}

/// The body of a create.
pub(super) fn create(path: &str, flags: i32) -> Bytes {
    encoded(|w| put_create(w, path, flags))
}

fn put_create(w: &mut Writer<'_>, path: &str, flags: i32) {
    w.string(path);
    w.buffer(Some(b"x"));
    w.acl(&ringkeeper_wire::base::open_acl());
    w.i32(flags);
}

/// The body of a multi of creates, with the flags of each.
pub(super) fn creates(paths: &[(&str, i32)]) -> Bytes {
    encoded(|w| {
        for (path, flags) in paths {
            ringkeeper_wire::codec::reply::multi_header(w, OpCode::Create.code(), 0);
            put_create(w, path, *flags);
        }
        ringkeeper_wire::codec::reply::multi_end(w);
    })
}

pub(super) fn encoded(put: impl FnOnce(&mut Writer<'_>)) -> Bytes {
    let mut bytes = Vec::new();
    put(&mut Writer(&mut bytes));
    bytes.into()
}

/// A reply of a multi in which operation `failed` was refused.
pub(super) fn failed_multi(xid: i32, failed: usize, code: ErrorCode, count: usize) -> String {
    let mut slots = Vec::new();
    let w = &mut Writer(&mut slots);
    for slot in 0..count {
        let code = match slot.cmp(&failed) {
            std::cmp::Ordering::Less => 0,
            std::cmp::Ordering::Equal => code.code(),
            std::cmp::Ordering::Greater => ErrorCode::RuntimeInconsistency.code(),
        };
        ringkeeper_wire::codec::reply::multi_header(w, -1, code);
        w.i32(code);
    }
    ringkeeper_wire::codec::reply::multi_end(w);
    format!("{xid} {:?}", Bytes::from(slots))
}
