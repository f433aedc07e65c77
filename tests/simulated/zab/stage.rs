//! The stage: members of an ensemble, each a [`Replica`] with a disk and one client, and the network between them.
//!
//! Everything that happens at one instant happens in the order in which it was caused, so the same script always makes
//! the same story. Time passes in steps of [`Replica::TICK_MS`].

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use ringkeeper_machines::replica::{
    self, Effects, EmptyDisk, EnsembleSettings, EpochFile, JournalRange, PeerEffect, PeerNews, PeerPort, RangeEffect,
    RangeNews, ReadEffect, ReadNews, Replica, Settings, SnapshotSettings,
};
use ringkeeper_state::journal::{self, DiskEffect, DiskNews, Rewound};
use ringkeeper_state::mail::{Service, ToReplica, ToShard};
use ringkeeper_wire::base::{Instant, LinkId, Now, PeerAddress, ServerId, WallMs};
use ringkeeper_wire::codec::peer::Packet;
use ringkeeper_wire::codec::vote::PeerState;
use ringkeeper_zab::View;

use crate::client::Client;
use crate::deeds::{Deed, Deeds};
use crate::disk::Disk;
use crate::telling::{Telling, logged};
use crate::wire::{Saying, Wire, as_apache, end};

const QUORUM_PORT: u16 = 2888;
const ELECTION_PORT: u16 = 3888;
const OBSERVERS_PORT: u16 = 2191;
const TICK_MS: u64 = 1000;

/// What a member hears next.
enum News {
    Disk(DiskNews),
    Peer(PeerNews<'static>),
    /// With the packets that end in them, and who sends them.
    Bytes(LinkId, Bytes, usize, Vec<Packet>),
    JournalRange(RangeNews),
}

/// What a disk is asked for.
enum DiskRequest {
    Disk(DiskEffect),
    Epoch(EpochFile, i64),
}

pub(crate) struct Actor {
    settings: Settings,
    pub disk: Disk,
    /// `None` while its process is down.
    pub replica: Option<Replica>,
    /// How often it has been started.
    pub life: u32,
    /// Its process stands still; what arrives waits here.
    asleep: Option<Vec<News>>,
    /// Its disk does not answer; what it is asked for waits here.
    stalled: Option<Vec<DiskRequest>>,
    ranges: BTreeMap<LinkId, JournalRange>,
    /// Links that it has closed: what is still under way on them reaches nobody.
    closed: BTreeSet<LinkId>,
    pub client: Client,
    /// The last vote it has told anybody.
    vote: String,
    leads: bool,
    /// The others take it for Apache, because it sends nothing that only ringkeeper sends.
    pub is_apache: bool,
}

/// What differs from the defaults.
#[derive(Clone, Copy, Default)]
pub(crate) struct Options {
    pub voters: usize,
    pub observers: usize,
    /// Transactions after which an epoch ends.
    pub epoch: Option<u32>,
    /// The journal is not read for learners: who lags by more than 500 transactions gets a snapshot.
    pub no_journal: bool,
    /// Observers learn from followers.
    pub masters: bool,
}

pub(crate) struct Stage {
    pub actors: Vec<Actor>,
    pub now_ms: u64,
    /// With the life of the member that it is for.
    news: VecDeque<(usize, u32, News)>,
    /// Dials that nobody answers, with the time at which they are given up.
    unanswered: Vec<(u64, usize, u32, LinkId)>,
    wires: Vec<Wire>,
    /// Pairs of members between which nothing passes.
    cuts: BTreeSet<(usize, usize)>,
    /// What was sent between them meanwhile: it arrives when the network is whole again.
    under_way: Vec<(usize, u32, News)>,
    accepted: u64,
    pub telling: Telling,
    pub deeds: Deeds,
}

impl Stage {
    /// Members on empty disks, all started.
    pub(crate) fn new(options: Options) -> Stage {
        let count = options.voters + options.observers;
        let role = |member| if member <= options.voters { "participant" } else { "observer" };
        let lines = (1..=count).map(|id| format!("server.{id}=s{id}:{QUORUM_PORT}:{ELECTION_PORT}:{}\n", role(id)));
        let view: Arc<View> = View::parse(&(lines.collect::<String>() + "version=0")).expect("a view").into();
        let actor = |member| Actor {
            settings: settings(member, &view, &options),
            disk: Disk::default(),
            replica: None,
            life: 0,
            asleep: None,
            stalled: None,
            ranges: BTreeMap::new(),
            closed: BTreeSet::new(),
            client: Client::new(member),
            vote: String::new(),
            leads: false,
            is_apache: false,
        };
        let mut stage = Stage {
            actors: (1..=count).map(actor).collect(),
            now_ms: 1000,
            news: VecDeque::new(),
            unanswered: Vec::new(),
            wires: Vec::new(),
            cuts: BTreeSet::new(),
            under_way: Vec::new(),
            accepted: 0,
            telling: Telling::default(),
            deeds: Deeds::new(options.voters),
        };
        (1..=count).for_each(|member| stage.start(member));
        stage
    }

    pub(crate) fn count(&self) -> usize {
        self.actors.len()
    }

    fn actor(&mut self, member: usize) -> &mut Actor {
        &mut self.actors[member - 1]
    }

    fn now(&self) -> Now {
        Now { mono: Instant(self.now_ms * 1000), wall: WallMs(1_700_000_000_000 + self.now_ms as i64) }
    }

    // ---- time

    /// Time passes until nobody has said anything new for a second, or for a minute.
    pub(crate) fn run_until_quiet(&mut self) {
        let (mut since, end) = (self.now_ms, self.now_ms + 60_000);
        let mut told = self.telling.len();
        while self.now_ms < end.min(since + 1000) {
            self.run(Replica::TICK_MS);
            if self.telling.len() != told {
                (since, told) = (self.now_ms, self.telling.len());
            }
        }
    }

    pub(crate) fn run(&mut self, ms: u64) {
        let until = self.now_ms + ms;
        while self.now_ms < until {
            self.settle();
            self.pass_time();
        }
        self.settle();
    }

    fn pass_time(&mut self) {
        self.now_ms += Replica::TICK_MS;
        let now = self.now_ms;
        for (_, member, life, link) in self.unanswered.extract_if(.., |(end, ..)| *end <= now) {
            self.news.push_back((member, life, News::Peer(PeerNews::Closed { link })));
        }
        (1..=self.actors.len()).for_each(|member| self.tick(member));
    }

    fn tick(&mut self, member: usize) {
        if self.actor(member).asleep.is_some() {
            return;
        }
        let heard = self.actors[member - 1].client.heard(self.now().mono);
        self.turn(member, |replica, now, out| {
            replica.on_mail(heard, now, out);
            replica.on_tick(now, out);
        });
    }

    /// Time passes until a reader is told this word, and stands still in the middle of what follows from it.
    pub(crate) fn run_until_told(&mut self, word: &str) {
        let end = self.now_ms + 60_000;
        while !self.telling.has(word) {
            assert!(self.now_ms < end, "nobody says {word}");
            if !self.step() {
                self.pass_time();
            }
        }
    }

    /// Everything under way arrives; no time passes.
    pub(crate) fn settle(&mut self) {
        while self.step() {}
    }

    /// One thing arrives, if anything is under way.
    fn step(&mut self) -> bool {
        let Some((member, life, news)) = self.news.pop_front() else { return false };
        let actor = self.actor(member);
        if actor.life == life && actor.replica.is_some() {
            match &mut actor.asleep {
                Some(waiting) => waiting.push(news),
                None => self.hear(member, news),
            }
        }
        true
    }

    fn hear(&mut self, member: usize, news: News) {
        if let News::Bytes(link, _, from, packets) = &news {
            if self.actor(member).closed.contains(link) {
                return;
            }
            packets.iter().for_each(|packet| self.deeds.on_heard(member, *from, packet));
        }
        self.turn(member, |replica, now, out| match news {
            News::Disk(news) => replica.on_disk(news, now, out),
            News::JournalRange(news) => replica.on_read(ReadNews::JournalRange(news), now, out),
            News::Peer(news) => replica.on_peer(news, now, out),
            News::Bytes(link, bytes, ..) => replica.on_peer(PeerNews::Bytes { link, bytes: &bytes }, now, out),
        });
    }

    fn turn(&mut self, member: usize, call: impl FnOnce(&mut Replica, Now, &mut Effects)) {
        let (now, mut out) = (self.now(), Effects::default());
        let Some(replica) = &mut self.actor(member).replica else { return };
        call(replica, now, &mut out);
        replica.on_turn_end(now, &mut out);
        self.carry_out(member, out);
    }

    // ---- what a member wants

    fn carry_out(&mut self, member: usize, out: Effects) {
        for line in logged() {
            self.telling.tell(member, format!("warns: {line}"));
        }
        let leads = self.actors[member - 1].replica.as_ref().is_some_and(Replica::leads);
        if std::mem::replace(&mut self.actor(member).leads, leads) != leads {
            self.telling.tell(member, if leads { "leads" } else { "leads no more" });
        }
        let mut rewinds = false;
        for effect in out.disk {
            match effect {
                DiskEffect::Preserve(_) | DiskEffect::Measure(_) => {}
                DiskEffect::Rewind(_) => rewinds = true,
                effect => self.ask_disk(member, DiskRequest::Disk(effect)),
            }
        }
        for effect in out.peer {
            match effect {
                PeerEffect::Dial { link, to, timeout_ms } => self.dial(member, link, &to[0], timeout_ms),
                PeerEffect::Send { link, bytes } => self.send(member, link, bytes),
                PeerEffect::TellDrained { link } => self.tell(member, News::Peer(PeerNews::Drained { link })),
                PeerEffect::Close { link } => self.close(member, link),
                PeerEffect::WriteEpoch { file, epoch } => self.ask_disk(member, DiskRequest::Epoch(file, epoch)),
                PeerEffect::AskOracle => panic!("there is no oracle"),
                PeerEffect::WriteLists(_) | PeerEffect::Admit { .. } => panic!("the list of servers never changes"),
            }
        }
        let mut reload = None;
        for effect in out.reads {
            match effect {
                ReadEffect::JournalRange(effect) => self.read_range(member, effect),
                ReadEffect::Reload(order) => reload = Some(order),
            }
        }
        for (_, mail) in out.mail {
            self.tell_client(member, mail);
        }
        if rewinds {
            let refusal = DiskNews::Rewound(Rewound::Refused("this disk cannot rewind".to_owned()));
            self.turn(member, |replica, now, out| replica.on_disk(refusal, now, out));
        }
        if let Some(order) = reload {
            let (now, mut out) = (self.now(), Effects::default());
            let Actor { replica, disk, .. } = self.actor(member);
            let replica = replica.as_mut().expect("it has asked for it");
            replica.on_read(ReadNews::Reloaded(Box::new(order.read(&disk.files))), now, &mut out);
            self.carry_out(member, out);
        }
        if let Some(halt) = out.halt {
            self.telling.tell(member, format!("stops: {}", halt.0));
            self.end_process(member);
        }
    }

    fn tell(&mut self, member: usize, news: News) {
        let life = self.actor(member).life;
        self.news.push_back((member, life, news));
    }

    fn ask_disk(&mut self, member: usize, request: DiskRequest) {
        if let DiskRequest::Disk(DiskEffect::WriteBatch(batch)) = &request {
            let Actor { life, leads, .. } = self.actors[member - 1];
            for record in journal::peek_records(batch.segment, &batch.bytes) {
                self.deeds.on_logged((member, life), leads, record);
            }
        }
        if let Some(waiting) = &mut self.actor(member).stalled {
            return waiting.push(request);
        }
        let disk = &mut self.actors[member - 1].disk;
        match request {
            DiskRequest::Disk(effect) => {
                let done = effect.done();
                if let Some((what, zxid)) = disk.carry_out(effect) {
                    self.telling.count(member, what, zxid);
                    self.deeds.push(Deed::Disk { member, last: disk.last() });
                }
                if let Some(news) = done {
                    self.tell(member, News::Disk(news));
                }
            }
            DiskRequest::Epoch(file, epoch) => {
                disk.write_epoch(file, epoch);
                let name = if file == EpochFile::Accepted { "acceptedEpoch" } else { "currentEpoch" };
                self.telling.tell(member, format!("writes {name} {epoch}"));
                if file == EpochFile::Accepted {
                    self.deeds.push(Deed::Promise { member, epoch });
                }
                self.tell(member, News::Peer(PeerNews::EpochWritten { file, epoch }));
            }
        }
    }

    /// The thread that reads the journal for learners has all the time it needs.
    fn read_range(&mut self, member: usize, effect: RangeEffect) {
        let Actor { ranges, disk, .. } = self.actor(member);
        match effect {
            RangeEffect::Read(order) => _ = ranges.insert(order.link, JournalRange::new(order)),
            RangeEffect::ReadOn { link } => ranges.get_mut(&link).into_iter().for_each(JournalRange::read_on),
            RangeEffect::Forget { link } => _ = ranges.remove(&link),
        }
        let mut found = Vec::new();
        while ranges.values().any(JournalRange::is_busy) {
            found.extend(ranges.values_mut().filter_map(|range| range.step(&disk.files)));
        }
        ranges.retain(|_, range| !range.is_over());
        found.into_iter().for_each(|news| self.tell(member, News::JournalRange(news)));
    }

    fn tell_client(&mut self, member: usize, mail: ToShard) {
        let actor = &mut self.actors[member - 1];
        match mail {
            ToShard::Serve(service) => {
                let whom = match service {
                    Service::Everybody => "serves clients",
                    Service::ReadOnly => "serves readers",
                    Service::Nobody => "serves nobody",
                };
                self.telling.tell(member, whom);
                actor.client.on_service(service);
                if service == Service::Everybody {
                    self.deeds.on_serving((member, actor.life), actor.client.applied);
                }
            }
            ToShard::Lease(_) | ToShard::MovePending(_) | ToShard::KeeperWrites(_) | ToShard::Passwords { .. } => {}
            ToShard::Reset(past) => actor.client.reset(*past),
            ToShard::Batch(entries) => {
                for answer in actor.client.on_batch(&entries) {
                    self.telling.count(format!("client of {member}"), answer.0, answer.1);
                }
                if actor.client.is_served() {
                    self.deeds.on_serving((member, actor.life), actor.client.applied);
                }
            }
            ToShard::Survey { .. } | ToShard::Report { .. } => {}
        }
    }

    // ---- the network

    fn is_cut(&self, one: usize, other: usize) -> bool {
        self.cuts.contains(&(one.min(other), one.max(other)))
    }

    fn dial(&mut self, member: usize, link: LinkId, to: &PeerAddress, timeout_ms: u64) {
        let other: usize = to.host[1..].parse().expect("a host of this view");
        if self.is_cut(member, other) {
            let life = self.actor(member).life;
            return self.unanswered.push((self.now_ms + timeout_ms, member, life, link));
        }
        if self.actor(other).replica.is_none() {
            return self.tell(member, News::Peer(PeerNews::Closed { link }));
        }
        let port = match to.port {
            ELECTION_PORT => PeerPort::Election,
            QUORUM_PORT => PeerPort::Quorum,
            _ => PeerPort::Observers,
        };
        self.accepted += 1;
        let accepted = LinkId(2 * self.accepted + 1);
        self.wires.push(Wire::new(port, [(member, link), (other, accepted)]));
        let from = "10.0.0.1:9".parse().expect("an address");
        self.tell(other, News::Peer(PeerNews::Accepted { link: accepted, port, from }));
        self.tell(member, News::Peer(PeerNews::Connected { link }));
    }

    fn send(&mut self, member: usize, link: LinkId, bytes: Bytes) {
        let rules = self.actors[member - 1].replica.as_ref().expect("it speaks").tree().rules();
        let Some(wire) = self.wires.iter_mut().find(|wire| wire.ends.contains(&(member, link))) else { return };
        let end = usize::from(wire.ends[1] == (member, link));
        let (other, its) = wire.ends[1 - end];
        let bytes = if self.actors[member - 1].is_apache { as_apache(wire.port, &bytes).into() } else { bytes };
        let said = wire.hear(end, &bytes, rules);
        let packets = said.into_iter().filter_map(|saying| self.note(member, other, saying)).collect();
        self.pass(member, other, News::Bytes(its, bytes, member, packets));
    }

    /// To another member, now or when the network lets it through.
    fn pass(&mut self, member: usize, other: usize, news: News) {
        match self.is_cut(member, other) {
            false => self.tell(other, news),
            true => {
                let life = self.actor(other).life;
                self.under_way.push((other, life, news));
            }
        }
    }

    fn note(&mut self, member: usize, other: usize, saying: Saying) -> Option<Packet> {
        match saying {
            Saying::Vote(vote) => {
                let is_voter =
                    self.actors[member - 1].settings.ensemble.as_ref().is_some_and(|member| !member.observer);
                let text = format!(
                    "votes for {} whose history ends with {} in epoch {}",
                    vote.leader,
                    end(vote.zxid),
                    vote.peer_epoch
                );
                let is_question = vote.election_epoch == 0 && vote.peer_epoch == 1;
                if vote.state == PeerState::Looking && is_voter && !is_question && self.actors[member - 1].vote != text
                {
                    self.telling.tell(member, &text);
                    self.actor(member).vote = text;
                }
                None
            }
            Saying::Packet { kind, item, packet } => {
                self.telling.count(format!("{member} -> {other}"), kind, item);
                let Actor { life, leads, .. } = self.actors[member - 1];
                self.deeds.on_packet((member, life), leads, &packet);
                Some(packet)
            }
        }
    }

    fn close(&mut self, member: usize, link: LinkId) {
        self.actor(member).closed.insert(link);
        let Some(at) = self.wires.iter().position(|wire| wire.ends.contains(&(member, link))) else { return };
        let ends = self.wires.remove(at).ends;
        let (other, its) = ends[usize::from(ends[0] == (member, link))];
        self.pass(member, other, News::Peer(PeerNews::Closed { link: its }));
    }

    /// Nothing passes between the two from now on; nobody is told.
    pub(crate) fn cut(&mut self, one: usize, other: usize) {
        self.cuts.insert((one.min(other), one.max(other)));
    }

    /// The network is whole again. What was sent meanwhile arrives.
    pub(crate) fn heal(&mut self) {
        self.cuts.clear();
        self.news.extend(self.under_way.drain(..));
    }

    // ---- processes and disks

    /// Starts a member on what its disk holds.
    pub(crate) fn start(&mut self, member: usize) {
        let now = self.now();
        let actor = &mut self.actors[member - 1];
        if actor.replica.is_some() {
            return;
        }
        let booted = replica::boot(&actor.disk.files, actor.settings.clone(), member as u64, now);
        let booted = booted.unwrap_or_else(|error| panic!("{member} does not start: {error}"));
        actor.life += 1;
        if let Some(why) = booted.damaged {
            self.telling.tell(member, format!("cannot use what is on its disk: {why}"));
        }
        actor.client.begin(&booted.replica);
        self.deeds.on_start(member, booted.replica.last_proposed());
        actor.replica = Some(booted.replica);
        self.carry_out(member, booted.effects);
    }

    /// Its process is killed. What it has not written is lost.
    pub(crate) fn kill(&mut self, member: usize) {
        if self.actor(member).replica.is_some() {
            self.end_process(member);
        }
    }

    fn end_process(&mut self, member: usize) {
        let actor = self.actor(member);
        (actor.replica, actor.asleep, actor.leads) = (None, None, false);
        actor.stalled = actor.stalled.take().map(|_| Vec::new());
        actor.ranges.clear();
        actor.vote.clear();
        actor.closed.clear(); // The next process numbers its links anew.
        let is_its = |wire: &mut Wire| wire.ends.iter().any(|(at, _)| *at == member);
        for wire in self.wires.extract_if(.., is_its).collect::<Vec<_>>() {
            let (other, link) = wire.ends[usize::from(wire.ends[0].0 == member)];
            self.pass(member, other, News::Peer(PeerNews::Closed { link }));
        }
    }

    /// Its process stands still.
    pub(crate) fn pause(&mut self, member: usize) {
        self.actor(member).asleep.get_or_insert_default();
    }

    /// It goes on, and looks at the clock before it reads what has come meanwhile.
    pub(crate) fn wake(&mut self, member: usize) {
        let waiting = self.actor(member).asleep.take().unwrap_or_default();
        self.tick(member);
        waiting.into_iter().for_each(|news| self.tell(member, news));
    }

    /// Its disk answers nothing from now on.
    pub(crate) fn stall(&mut self, member: usize) {
        self.actor(member).stalled.get_or_insert_default();
    }

    /// It answers again, everything it was asked for first.
    pub(crate) fn land(&mut self, member: usize) {
        for request in self.actor(member).stalled.take().unwrap_or_default() {
            self.ask_disk(member, request);
        }
    }

    /// A bit changes on the disk of a member that is down.
    pub(crate) fn damage(&mut self, member: usize) {
        self.kill(member);
        self.actor(member).disk.damage();
    }

    pub(crate) fn drift(&mut self, member: usize) {
        self.kill(member);
        let Actor { disk, settings, .. } = self.actor(member);
        disk.drift(settings);
    }

    /// The member's disk is replaced by an empty one.
    pub(crate) fn wipe(&mut self, member: usize) {
        self.kill(member);
        self.actor(member).disk = Disk::default();
        self.deeds.push(Deed::Lose { member });
        if let Some(ensemble) = &mut self.actor(member).settings.ensemble {
            // Its operator says so: `zookeeper.db.autocreate=false`.
            ensemble.empty_disk = EmptyDisk::IsNotNew;
        }
    }

    // ---- clients

    fn answers(&self, member: usize) -> bool {
        let actor = &self.actors[member - 1];
        actor.replica.is_some() && actor.asleep.is_none()
    }

    /// The client of this member connects, with the session it has.
    pub(crate) fn connect(&mut self, member: usize) {
        if self.answers(member) {
            let connect = self.actor(member).client.connect();
            self.turn(member, |replica, now, out| replica.on_mail(connect, now, out));
        }
    }

    /// The client of this member asks for something, if it is connected.
    pub(crate) fn ask(&mut self, member: usize, requests: impl FnOnce(&mut Client) -> Vec<ToReplica>) {
        if !(self.answers(member) && self.actor(member).client.is_connected()) {
            return self.telling.tell(format!("client of {member}"), "is not connected");
        }
        for request in requests(&mut self.actor(member).client) {
            self.turn(member, |replica, now, out| replica.on_mail(request, now, out));
        }
    }

    /// The client of a member goes to another one, with its session.
    pub(crate) fn move_client(&mut self, member: usize, to: usize) {
        let session = self.actor(member).client.give_session();
        self.actor(to).client.take_session(session);
        self.connect(to);
    }

    /// How each member stands.
    pub(crate) fn show(&mut self) {
        for (at, actor) in self.actors.iter().enumerate() {
            let client = &actor.client;
            let text = match &actor.replica {
                None => format!("is down, on disk {}", actor.disk.last()),
                Some(replica) => {
                    let role = match (replica.leads(), client.is_served()) {
                        (true, _) => "leader, ",
                        (false, true) => "follower,",
                        (false, false) => "looking, ",
                    };
                    format!("{role} on disk {}, clients see {} at {}", actor.disk.last(), client.view(), client.applied)
                }
            };
            self.telling.tell(at + 1, text);
        }
    }
}

fn settings(member: usize, view: &Arc<View>, options: &Options) -> Settings {
    let mut ensemble = EnsembleSettings::defaults(ServerId(member as i64), view.clone(), TICK_MS);
    if options.no_journal {
        ensemble.catch_up.snapshot_size_factor = None;
    }
    ensemble.epoch_txns_max = options.epoch.unwrap_or(ensemble.epoch_txns_max);
    ensemble.observer_master_port = options.masters.then_some(OBSERVERS_PORT);
    let lone = Settings::defaults(TICK_MS, 1);
    Settings {
        segment_bytes: 64 << 10,
        snapshots: SnapshotSettings { snap_count: 1_000_000, ..lone.snapshots.clone() },
        ..lone.in_ensemble(ensemble)
    }
}
