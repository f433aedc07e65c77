//! The event loop of an executor. Each turn gives the state machines their news, and carries out their effects.
//!
//! An executor hosts the replica, a shard, or both. If it hosts both, they exchange mail within the turn through plain
//! vectors, without a lock, a wake or a system call.
//!
//! A shard's tick means "every byte that had arrived by `now` has been read". This must be true also after a pause of
//! the process or of the whole machine. Otherwise sessions would expire because the *server* was paused. So `now` is
//! read first, then the poller is emptied, then every ready connection is read. If a turn cannot do all this (too many
//! events, a full mailbox), the tick waits for the next turn.
//!
//! After a client has got the answer to its write, every later read on this server must see the write, on any shard.
//! Two rules ensure this. A commit enters the mailboxes of all shards at once, before it is answered. And a shard
//! empties its mailbox between receiving a request and serving it. A shard without watches can therefore sleep through
//! the writes of other shards' clients.
//!
//! The driver is the only work of its thread. It sleeps in the poller, with one system call. A sleep in glommio's
//! reactor would take a dozen. That matters, because each write wakes a member four times.
//!
//! A stop has three phases. In `Leaving`, a member hands over its leadership and clients. In `Quiescing`, shards stop
//! reading, and each reports itself drained after its last mail. In `Flushed`, the last replies are sent.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use ringkeeper_http::ListWords;
use ringkeeper_machines::replica::{self, ReadEffect, ReadNews, Replica};
use ringkeeper_machines::shard::{self, Shard};
use ringkeeper_state::journal::DiskNews;
use ringkeeper_state::mail::{Audited, ToReplica, ToShard};
use ringkeeper_state::tree::PREFETCHED;
use ringkeeper_sys::clock;
use ringkeeper_wire::base::{ConnId, Instant, Now, ShardId, Zxid, limits};

use super::calls::MachineCalls;
use super::engine::{Engine, Interest, Ready, Timer};
use super::kerberos::Logins;
use super::mailbox::{Inbox, LAZY_WORK_MAX, Route, push_lazy, send_together, set_attentive, take_waits};
use super::meter::Meter;
use super::stalls::{self, Stalls};
use super::stop::{Phase, Stop};
use super::wake::Wake;
use crate::clients::accept::{Acceptor, Arrival};
use crate::clients::sockets::ClientSockets;
use crate::disk::audit_log::AuditLog;
use crate::disk::effects::DiskPort;
use crate::disk::progress::Ledger;
use crate::disk::ranges::JournalReader;
use crate::disk::writer_log::WriterLog;
use crate::peers::{self, Peers};
use crate::start::host::Board;

/// A shard, with its sockets and its mail.
pub(crate) struct ShardSide {
    pub machine: Shard,
    /// Closures that the control (HTTP) thread wants to run on the shard.
    pub calls: MachineCalls<Shard, shard::Effects>,
    pub sockets: ClientSockets,
    /// New connections from an acceptor on another executor.
    pub arrivals: Option<Inbox<Arrival>>,
    pub acceptor: Option<Acceptor>,
    pub to_replica: Route<ToReplica>,
    /// `None` when the replica is here.
    pub from_replica: Option<Inbox<ToShard>>,
    /// Records the writes that the access rules refuse. Depending on its settings, it blocks all writes while it is
    /// full.
    pub audit_log: Option<Arc<AuditLog>>,
    /// Authenticates clients that come with Kerberos; `None` when there are none.
    pub logins: Option<Logins<ConnId>>,
    /// Passes four-letter words with long listings to the control thread.
    pub list_words: ListWords,
}

impl ShardSide {
    /// As [`ClientSockets::end_turn`], and hands the shard's orders to other threads.
    fn end_turn(&mut self, takes_requests: bool, engine: &mut Engine, now: Now, out: &mut shard::Effects) -> bool {
        let has_work = self.sockets.end_turn(takes_requests, &mut self.machine, engine, now, out);
        if let Some(logins) = &self.logins {
            out.logins.drain(..).for_each(|order| logins.submit(order));
        }
        if !out.lists.is_empty() {
            out.lists.drain(..).for_each(|order| self.list_words.submit(order));
        }
        if !out.audit.is_empty() {
            write_audit(self.audit_log.as_deref(), &mut out.audit, now);
        }
        has_work
    }
}

/// An embedded server has no audit log, whatever its settings say.
fn write_audit(audit_log: Option<&AuditLog>, records: &mut Vec<Audited>, now: Now) {
    match audit_log {
        Some(audit_log) => audit_log.take(records, now),
        None => records.clear(),
    }
}

/// The replica, with its mail, its disk and its connections to other members.
pub(crate) struct ReplicaSide {
    pub machine: Replica,
    pub calls: MachineCalls<Replica, replica::Effects>,
    /// One mailbox for each shard on another executor.
    pub from_shards: Vec<Inbox<ToReplica>>,
    pub to_shards: ShardMail,
    pub disk: DiskPort,
    /// Exchanges data with background threads: facts about the host come in, and the journal's progress goes out.
    pub host: Arc<Board>,
    /// Connections to the other members; `None` on a standalone server.
    pub peers: Option<Peers>,
    /// For learners; `None` on a standalone server.
    pub journal_reader: Option<JournalReader>,
    /// `None`: there is no audit log.
    pub audit_log: Option<Arc<AuditLog>>,
    /// Records which client made each transaction. `None` if that is not recorded.
    pub writer_log: Option<Arc<WriterLog>>,
}

impl ReplicaSide {
    /// Whether another thread has news for the replica.
    fn has_news(&self) -> bool {
        self.disk.has_news()
            || self.calls.has_pending()
            || self.from_shards.iter().any(Inbox::has_mail)
            || self.journal_reader.as_ref().is_some_and(JournalReader::has_news)
            || self.peers.as_ref().is_some_and(Peers::has_news)
    }
}

/// The event loop, with the state machines that this thread hosts.
pub(crate) struct Driver {
    shard: Option<ShardSide>,
    replica: Option<ReplicaSide>,
    wake: Arc<Wake>,
    stop: Arc<Stop>,
    engine: Engine,
    ticker: Timer,
    tick_due: bool,
    /// Gives the replica the turn that it has asked for. `alarm_at` is the time for which it is set.
    alarm: Timer,
    alarm_at: Option<Instant>,
    /// The poller has reported something for the replica. A turn that only serves reads leaves the replica alone.
    replica_due: bool,
    spin_micros: Arc<AtomicU64>,
    events: Vec<Ready>,
    arrived: Vec<Arrival>,
    /// Effects that the shard has requested and that are not carried out yet. `replica_out` is the same for the
    /// replica.
    shard_out: shard::Effects,
    replica_out: replica::Effects,
    /// Mail from shards that the replica has not had time for. Further mail waits with the shards meanwhile.
    replica_backlog: VecDeque<ToReplica>,
    /// Mail for the shard of this executor.
    shard_mail: Vec<ToShard>,
    disk_results: Vec<DiskNews>,
    /// The shard's tick waits for a turn that has read all input.
    shard_tick_due: bool,
    /// Since when too much mail waits for the shards.
    backlog_since: Option<Instant>,
    /// The last turn left work for the next one.
    work_left: bool,
    /// Whether `stop` already knows that clients may be served.
    announced_serving: bool,
    stop_stage: StopStage,
    /// Times the stages of each turn, to log turns that take too long.
    stalls: Stalls,
}

/// How far this executor has come in a stop. It may skip stages, but never goes back.
#[derive(Clone, Copy, PartialEq)]
enum StopStage {
    /// No stop has begun, or more mail may come for the replica.
    Undrained,
    /// `stop` knows that this executor's shard has sent its last mail.
    ShardDrained,
    /// When this turn began, every shard had sent its last mail.
    AllDrained,
    /// The last requests of clients are logged, up to this zxid.
    Flushing(Zxid),
    /// Client connections are being closed, since this time.
    Closing(Instant),
}

impl StopStage {
    fn awaits_shards(self) -> bool {
        matches!(self, StopStage::Undrained | StopStage::ShardDrained)
    }
}

/// How much of the poller's news this turn has taken in.
#[derive(PartialEq)]
enum Polled {
    All,
    /// The events that ended the last wait. The next wait returns at once if there are later ones.
    FromLastWait,
    /// A part: there were more events than one call returns.
    Incomplete,
}

/// Polling fails only for a bad descriptor or buffer. That would be a bug.
const POLL_FAILED: &str = "epoll_wait on our own descriptor";

const WAKE_TOKEN: u64 = u64::MAX;
const TICK_TOKEN: u64 = u64::MAX - 1;
const ACCEPT_TOKEN: u64 = u64::MAX - 2;
const DELAY_TIMER_TOKEN: u64 = u64::MAX - 3;
const ALARM_TOKEN: u64 = u64::MAX - 4;

/// The clock is read once for this many small writes.
const WRITES_PER_CLOCK_READ: usize = 16;

/// How long a stopping server waits for clients to read their last replies, in milliseconds.
const LAST_REPLIES_MS: u64 = 1_000;

const TICK_MS: u64 = if Shard::TICK_MS < Replica::TICK_MS { Shard::TICK_MS } else { Replica::TICK_MS };

impl Driver {
    /// `spin_micros`: how long the driver polls for news before it sleeps; 0 if it shares its CPU.
    pub(crate) fn new(
        shard: Option<ShardSide>,
        mut replica: Option<ReplicaSide>,
        wake: Arc<Wake>,
        stop: Arc<Stop>,
        spin_micros: Arc<AtomicU64>,
        engine: Engine,
    ) -> io::Result<Self> {
        let poller = &engine.poller;
        let (ticker, alarm) = (Timer::new()?, Timer::new()?);
        ticker.fire_every(Duration::from_millis(TICK_MS));
        poller.register(wake.bell(), WAKE_TOKEN, Interest::Read)?;
        poller.register(&ticker, TICK_TOKEN, Interest::Read)?;
        poller.register(&alarm, ALARM_TOKEN, Interest::Read)?;
        shard
            .iter()
            .try_for_each(|shard| poller.register(shard.sockets.delay_timer(), DELAY_TIMER_TOKEN, Interest::Read))?;
        if let Some(acceptor) = shard.as_ref().and_then(|shard| shard.acceptor.as_ref()) {
            acceptor.register(poller, ACCEPT_TOKEN)?;
        }
        if let Some(peers) = replica.as_mut().and_then(|replica| replica.peers.as_mut()) {
            peers.register(poller)?;
        }
        Ok(Driver {
            shard,
            replica,
            wake,
            stop,
            engine,
            ticker,
            tick_due: false,
            alarm,
            alarm_at: None,
            replica_due: true,
            spin_micros,
            events: Vec::new(),
            arrived: Vec::new(),
            shard_out: shard::Effects::default(),
            replica_out: replica::Effects::default(),
            replica_backlog: VecDeque::new(),
            shard_mail: Vec::new(),
            disk_results: Vec::new(),
            shard_tick_due: false,
            backlog_since: None,
            work_left: false,
            announced_serving: false,
            stop_stage: StopStage::Undrained,
            stalls: Stalls::default(),
        })
    }

    /// Runs turns until the server stops. The `initial_effects` are the replica's.
    pub(crate) fn run(mut self, initial_effects: replica::Effects, mut meter: Meter) {
        self.replica_out = initial_effects;
        self.carry_out_replica(clock::now());
        let mut last_work_at = clock::now().mono;
        loop {
            let now = clock::now();
            let phase = self.stop.phase();
            if meter.is_due(now.mono) {
                self.publish_load(&mut meter, now.mono);
            }
            self.stalls.begin_turn(now.mono);
            let did_work = self.turn(now, phase);
            if self.has_ended(now, phase) {
                return;
            }
            if did_work {
                last_work_at = now.mono;
            }
            let may_spin = now.mono.micros_since(last_work_at) < self.spin_micros.load(Ordering::Relaxed);
            // Measure every turn, except the empty turns of busy-polling.
            if did_work || !may_spin {
                let end = clock::mono();
                meter.on_busy(now.mono, end);
                self.shard.iter_mut().for_each(|shard| shard.machine.time_samples(self.stalls.stage_began(), end));
                if let Some(stall) = self.stalls.end_turn(now.mono, end) {
                    stall.log();
                }
            }
            if !(self.work_left || may_spin) {
                self.wait(phase);
            } else if let Some(replica) = &self.replica {
                // This thread will not sleep, so yield the CPU if the journal's thread may be waiting for it.
                replica.disk.end_turn();
            }
        }
    }

    #[cold]
    fn publish_load(&mut self, meter: &mut Meter, now: Instant) {
        self.shard.iter_mut().flat_map(|it| &mut it.from_replica).for_each(|inbox| meter.on_mail(take_waits(inbox)));
        self.replica.iter_mut().flat_map(|it| &mut it.from_shards).for_each(|inbox| meter.on_mail(take_waits(inbox)));
        meter.publish(self.shard.as_ref().map_or(0, |shard| shard.sockets.count()), now);
    }

    /// Does all work that is there now. Returns whether there was any.
    ///
    /// The order is: new connections, the shard's mail, clients' requests, timers, the replica, replies, outgoing mail.
    /// Requests are not read (`read_all` is false) during a stop, or while the mail for the replica is backed up. They
    /// then wait in their sockets.
    fn turn(&mut self, now: Now, phase: Phase) -> bool {
        let polled = self.poll();
        let quiescing = phase >= Phase::Quiescing;
        if quiescing && self.stop_stage.awaits_shards() && self.stop.all_drained() {
            self.stop_stage = StopStage::AllDrained;
        }
        let mut did_work = self.open_connections(now, phase);
        let mut read_all = true;
        let is_outgoing_mail_full = self.shard_out.mail.len() >= limits::MAILBOX_MESSAGES;

        if let Some(shard) = &mut self.shard {
            let out = &mut self.shard_out;
            for (conn, ticket) in shard.logins.iter().flat_map(Logins::take_news) {
                did_work = true;
                shard.machine.on_login(conn, ticket, now, out);
            }
            let ShardSide { machine, calls, sockets, from_replica, to_replica, audit_log, .. } = shard;
            if let Some(audit_log) = audit_log {
                machine.refuse_writes(audit_log.refuses_writes() && audit_log.is_full());
            }
            let mut take_mail = |machine: &mut Shard, out: &mut shard::Effects| {
                if self.shard_mail.is_empty() && !from_replica.as_ref().is_some_and(Inbox::has_mail) {
                    return false;
                }
                let remote = from_replica.iter_mut().flat_map(Inbox::drain);
                self.shard_mail.drain(..).chain(remote).map(|mail| machine.on_mail(mail, now, out)).count() > 0
            };
            did_work |= take_mail(machine, out);
            if did_work {
                self.stalls.end_stage(stalls::COMMITS, clock::mono());
            }
            calls.run(machine, now, out);
            read_all = !quiescing && to_replica.has_room() && !is_outgoing_mail_full;
            if read_all {
                did_work |= sockets.read(machine, &mut self.engine, now, out, take_mail);
            }
            self.stalls.end_stage(stalls::REQUESTS, clock::mono());
        }
        if self.tick_due || self.shard_tick_due {
            self.on_tick(now, polled == Polled::All && read_all);
            self.stalls.end_stage(stalls::TIMERS, clock::mono());
        }
        // `leave` returns true when the handover is over.
        if phase == Phase::Leaving
            && self.replica.as_mut().is_some_and(|it| it.machine.leave(now, &mut self.replica_out))
        {
            self.stop.enter(Phase::Quiescing);
        }
        if std::mem::take(&mut self.replica_due)
            || self.work_left
            || phase != Phase::Running
            || !self.shard_out.mail.is_empty()
            || self.replica.as_ref().is_some_and(ReplicaSide::has_news)
        {
            did_work |= self.run_replica(now);
        }
        let shard_has_work =
            self.shard.as_mut().is_some_and(|it| it.end_turn(read_all, &mut self.engine, now, &mut self.shard_out));
        self.send_mail();
        self.advance_stop(phase);
        // The poller does not report this work again: mail for the replica here, sockets that are not read to the end,
        // events that did not fit.
        self.work_left = polled == Polled::Incomplete
            || shard_has_work
            || is_outgoing_mail_full
            || !self.shard_out.mail.is_empty()
            || !self.shard_mail.is_empty()
            || !self.replica_backlog.is_empty()
            || self.peers().is_some_and(Peers::has_work);
        did_work || self.work_left
    }

    /// Accepts connections, and opens those that are assigned to this executor's shard. Returns whether there were any.
    fn open_connections(&mut self, now: Now, phase: Phase) -> bool {
        let Some(shard) = &mut self.shard else { return false };
        let mut did_work = false;
        if phase >= Phase::Quiescing {
            shard.acceptor = None;
        }
        if phase > Phase::Starting
            && let Some(acceptor) = &mut shard.acceptor
        {
            did_work |= acceptor.turn(&mut shard.machine, now, &mut self.arrived);
        }
        if let Some(arrivals) = &mut shard.arrivals {
            self.arrived.extend(arrivals.drain());
        }
        for arrival in self.arrived.drain(..) {
            did_work = true;
            shard.sockets.open(arrival, &mut self.engine, &mut shard.machine, now, &mut self.shard_out);
        }
        did_work
    }

    /// Asks the poller which descriptors are ready.
    fn poll(&mut self) -> Polled {
        if self.engine.has_events() {
            self.engine.take_events(&mut self.events).expect(POLL_FAILED);
            self.dispatch_events();
            // A tick needs a fresh poll, made after `now` was read.
            if !self.tick_due && !self.shard_tick_due {
                return Polled::FromLastWait;
            }
        }
        let all = self.engine.poll(&mut self.events).expect(POLL_FAILED);
        self.dispatch_events();
        if all { Polled::All } else { Polled::Incomplete }
    }

    fn dispatch_events(&mut self) {
        for ready in self.events.drain(..) {
            match ready.token {
                WAKE_TOKEN => self.replica_due = true,
                DELAY_TIMER_TOKEN => self.shard.iter_mut().for_each(|shard| shard.sockets.on_delay_timer()),
                TICK_TOKEN => {
                    self.ticker.clear();
                    (self.tick_due, self.replica_due) = (true, true);
                }
                ALARM_TOKEN => {
                    self.alarm.clear();
                    (self.alarm_at, self.replica_due) = (None, true);
                }
                ACCEPT_TOKEN => {
                    if let Some(acceptor) = self.shard.as_mut().and_then(|shard| shard.acceptor.as_mut()) {
                        acceptor.on_ready();
                    }
                }
                token if peers::is_peer_token(token) => {
                    if let Some(peers) = self.replica.as_mut().and_then(|replica| replica.peers.as_mut()) {
                        peers.on_ready(ready);
                        self.replica_due = true;
                    }
                }
                _ => {
                    if let Some(shard) = &mut self.shard {
                        shard.sockets.on_ready(ready, &mut self.shard_out);
                    }
                }
            }
        }
    }

    /// Runs the periodic work. The replica's tick runs at once, and the shard's only if this turn has `read_all` input.
    fn on_tick(&mut self, now: Now, read_all: bool) {
        let due = std::mem::take(&mut self.tick_due);
        if due && let Some(replica) = &mut self.replica {
            // Halt only if the backlog persists, because a burst of writes can fill a mailbox briefly.
            let is_full = replica.to_shards.backlog() > limits::SHARD_BACKLOG_MAX;
            self.backlog_since = is_full.then(|| self.backlog_since.unwrap_or(now.mono));
            if self.backlog_since.is_some_and(|since| now.mono.millis_since(since) > limits::SHARD_BACKLOG_MS) {
                let why = "a core that serves clients has not worked for too long: is its processor shared or stopped?";
                self.stop.halt(why.to_owned());
            }
            replica.host.on_durable(replica.machine.last_durable());
            if let Some(facts) = replica.host.take() {
                replica.machine.on_host(facts);
            }
            if let Some(peers) = &mut replica.peers {
                peers.on_tick(&self.engine.poller, now);
            }
            replica.machine.on_tick(now, &mut self.replica_out);
            replica.host.read_throttle.set_space_low(replica.machine.is_low_on_space());
            if let Some(log) = &replica.writer_log {
                let is_short_of_room = replica.machine.standing().is_some_and(|standing| standing.is_short);
                log.on_tick(is_short_of_room, |needs_whole_chain| replica.machine.take_writer_notes(needs_whole_chain));
            }
        }
        self.shard_tick_due |= due && self.shard.is_some();
        if self.shard_tick_due
            && read_all
            && let Some(shard) = &mut self.shard
        {
            self.shard_tick_due = false;
            self.engine.on_tick();
            shard.sockets.on_tick(now);
            shard.sockets.check_new_connections(&mut self.engine, &mut shard.machine, now, &mut self.shard_out);
            shard.sockets.check_backlogs(&mut shard.machine, now, &mut self.shard_out);
            shard
                .acceptor
                .iter_mut()
                .for_each(|acceptor| acceptor.take_new_listeners(&self.engine.poller, ACCEPT_TOKEN));
            shard.machine.on_tick(now, &mut self.shard_out);
        }
    }

    /// Gives the replica the news from shards, members and the disk. Then gives a shard on this executor the replica's
    /// mail.
    fn run_replica(&mut self, now: Now) -> bool {
        let Some(replica) = &mut self.replica else { return false };
        let out = &mut self.replica_out;
        let mut did_work = false;
        replica.machine.on_clock(self.stalls.stage_began());
        if let Some(peers) = &mut replica.peers {
            did_work |= peers.receive(&mut replica.machine, &self.engine.poller, now, out);
        }
        if self.replica_backlog.is_empty() {
            if !replica.from_shards.is_empty() {
                self.replica_backlog.extend(replica.from_shards.iter_mut().flat_map(Inbox::drain));
            }
            self.replica_backlog.extend(self.shard_out.mail.drain(..));
        }
        if !self.replica_backlog.is_empty() {
            did_work = true;
            feed_replica(&mut replica.machine, &mut self.replica_backlog, now, out);
            replica.machine.on_ordered(clock::mono());
            if !self.replica_backlog.is_empty() {
                // The writes have used up this turn, so a shard on this thread gets only its minimum for deferred work.
                self.shard.iter_mut().for_each(|shard| shard.machine.charge(limits::TURN_NANOS));
            }
        }
        replica.disk.take_news(&mut self.disk_results);
        for news in self.disk_results.drain(..) {
            did_work = true;
            replica.machine.on_disk(news, now, out);
        }
        for news in replica.journal_reader.iter().flat_map(JournalReader::take_news) {
            did_work = true;
            replica.machine.on_read(ReadNews::JournalRange(news), now, out);
        }
        if replica.disk.reloads.has_news() {
            did_work = true;
            for state in replica.disk.reloads.take_news() {
                replica.machine.on_read(ReadNews::Reloaded(Box::new(state)), now, out);
            }
        }
        replica.calls.run(&mut replica.machine, now, out);
        if !self.announced_serving && replica.machine.may_serve() {
            self.announced_serving = true;
            self.stop.serve();
        }
        replica.machine.on_turn_end(now, out);
        self.carry_out_replica(now);
        if let Some(ReplicaSide { machine, disk, .. }) = &mut self.replica {
            disk.progress_writer.update(Ledger { progress: machine.progress(), identity: machine.identity() });
        }
        self.deliver_to_shards();
        if let Some(shard) = &mut self.shard {
            for mail in self.shard_mail.drain(..) {
                did_work = true;
                shard.machine.on_mail(mail, now, &mut self.shard_out);
            }
        }
        self.stalls.end_stage(stalls::REPLICATION, clock::mono());
        did_work
    }

    /// Hands each of the replica's effects to the sockets, the disk or the shards.
    fn carry_out_replica(&mut self, now: Now) {
        let Some(replica) = &mut self.replica else { return };
        if let Some(peers) = &mut replica.peers {
            peers.carry_out(&mut self.replica_out.peer, &self.engine.poller, now);
            peers.flush();
        }
        for effect in self.replica_out.disk.drain(..) {
            replica.disk.submit(effect);
        }
        for effect in self.replica_out.reads.drain(..) {
            match effect {
                ReadEffect::JournalRange(effect) => {
                    replica.journal_reader.as_ref().expect("only members of an ensemble have learners").submit(effect)
                }
                ReadEffect::Reload(order) => replica.disk.reloads.submit(*order),
            }
        }
        for (to, mail) in self.replica_out.mail.drain(..) {
            replica.to_shards.push(to, mail);
        }
        if !self.replica_out.audit.is_empty() {
            write_audit(replica.audit_log.as_deref(), &mut self.replica_out.audit, now);
        }
        if let Some(at) = self.replica_out.wake_at.take()
            && self.alarm_at.replace(at) != Some(at)
        {
            self.alarm.fire_after(Duration::from_micros(at.micros_since(clock::mono()).max(1)));
        }
        if let Some(halt) = self.replica_out.halt.take() {
            self.stop.halt(halt.0);
        }
    }

    /// Sends the replica's mail to all shards. Returns how many messages went to other executors.
    fn deliver_to_shards(&mut self) -> usize {
        let Some(replica) = &mut self.replica else { return 0 };
        replica.to_shards.deliver(&mut self.shard_mail)
    }

    /// Sends the turn's mail to other executors: one batch and at most one wake for each. Returns whether any was sent.
    ///
    /// `wait` calls this again just before sleeping. A receiver that empties a full mailbox wakes the sender only if
    /// the sender is already marked as asleep. The second call covers the time before that mark.
    fn send_mail(&mut self) -> bool {
        let mut sent = 0;
        if let Some(ShardSide { to_replica: Route::Remote(outbox), .. }) = &mut self.shard {
            self.shard_out.mail.drain(..).for_each(|mail| outbox.push(mail));
            sent += outbox.send();
        }
        sent += self.deliver_to_shards();
        if let Some(acceptor) = self.shard.as_mut().and_then(|shard| shard.acceptor.as_mut()) {
            sent += acceptor.send_to_shards();
        }
        sent > 0
    }

    /// Moves a stop from `Quiescing` to `Flushed`, once all shards are drained and their last writes are durable.
    fn advance_stop(&mut self, phase: Phase) {
        if phase != Phase::Quiescing {
            return;
        }
        if let Some(shard) = &mut self.shard
            && self.stop_stage == StopStage::Undrained
            && self.shard_out.mail.is_empty()
            && shard.to_replica.has_room()
        {
            self.stop_stage = StopStage::ShardDrained;
            self.stop.shard_is_drained();
        }
        // All shards were drained before this turn took in their mail, so no mail can follow.
        if let Some(replica) = &self.replica
            && !self.stop_stage.awaits_shards()
            && self.replica_backlog.is_empty()
            && !replica.from_shards.iter().any(Inbox::has_mail)
            && replica.to_shards.backlog() == 0
        {
            // Wait only for the writes that were logged by now, because other members keep sending more. An idle
            // journal also ends the wait, since no further write is about to become durable.
            let last = match self.stop_stage {
                StopStage::Flushing(last) => last,
                _ => replica.machine.last_logged(),
            };
            self.stop_stage = StopStage::Flushing(last);
            if replica.machine.last_durable() >= last || replica.disk.journal_is_idle() {
                self.stop.enter(Phase::Flushed);
            }
        }
    }

    /// Whether the loop may exit. In `Flushed`, this also sends the last output and closes all connections.
    fn has_ended(&mut self, now: Now, phase: Phase) -> bool {
        match phase {
            Phase::Starting | Phase::Running | Phase::Leaving | Phase::Quiescing => false,
            Phase::Halted => true,
            Phase::Flushed => {
                if let Some(ReplicaSide { machine, writer_log: Some(log), .. }) = &mut self.replica {
                    log.on_stop(|needs_whole_chain| machine.take_writer_notes(needs_whole_chain));
                }
                if let Some(peers) = self.replica.as_mut().and_then(|replica| replica.peers.as_mut()) {
                    peers.close_all();
                }
                let Some(shard) = &mut self.shard else { return true };
                let since = match self.stop_stage {
                    StopStage::Closing(since) => since,
                    _ => now.mono,
                };
                self.stop_stage = StopStage::Closing(since);
                // Hold back output that a pause of the process has made stale. Then queue all remaining watch events.
                shard.machine.withhold_after_pause(now);
                while shard.machine.continue_work(false, now, &mut self.shard_out) {}
                let done = shard.sockets.close_all(&mut self.engine, &mut shard.machine, now);
                done || now.mono.millis_since(since) >= LAST_REPLIES_MS
            }
        }
    }

    /// Blocks the thread until a descriptor or another executor has news.
    fn wait(&mut self, phase: Phase) {
        if let Some(ShardSide { machine, from_replica: Some(inbox), .. }) = &mut self.shard {
            // Only a shard with watches asks to be woken for every commit.
            set_attentive(inbox, machine.has_watches());
        }
        self.wake.prepare_to_sleep();
        // This check comes after the executor was marked as asleep, so any later news wakes it.
        if !(self.has_news(phase) || self.send_mail()) {
            self.shard.iter_mut().for_each(|shard| shard.sockets.set_delay_timer(|| clock::now().mono));
            self.engine.wait().expect(POLL_FAILED);
        }
        self.wake.awake();
    }

    fn peers(&self) -> Option<&Peers> {
        self.replica.as_ref().and_then(|replica| replica.peers.as_ref())
    }

    fn has_news(&self, phase: Phase) -> bool {
        let shard_has_input = self.shard.as_ref().is_some_and(|shard| {
            shard.from_replica.as_ref().is_some_and(Inbox::has_mail)
                || shard.arrivals.as_ref().is_some_and(Inbox::has_mail)
                || shard.calls.has_pending()
                || shard.logins.as_ref().is_some_and(Logins::has_news)
                || (phase > Phase::Starting && shard.acceptor.as_ref().is_some_and(Acceptor::has_pending))
        });
        // A new phase is news, too, even if this executor has caused it.
        shard_has_input
            || self.replica.as_ref().is_some_and(ReplicaSide::has_news)
            || self.stop.phase() != phase
            || (phase == Phase::Quiescing && self.stop.all_drained() && self.stop_stage.awaits_shards())
    }
}

/// The mail from the replica to all shards. It reaches all of them at the same moment.
pub(crate) struct ShardMail {
    /// By the number of the shard.
    routes: Vec<Route<ToShard>>,
    /// Mail for the shard on this executor. It waits until the others can get theirs.
    local: Vec<ToShard>,
}

impl ShardMail {
    pub(crate) fn new(routes: Vec<Route<ToShard>>) -> ShardMail {
        ShardMail { routes, local: Vec::new() }
    }

    /// Adds mail that [`ShardMail::deliver`] will deliver.
    pub(crate) fn push(&mut self, to: ShardId, mail: ToShard) {
        match &mut self.routes[usize::from(to.0)] {
            Route::Local => self.local.push(mail),
            Route::Remote(outbox) => match deferrable_change_count(&mail, to) {
                Some(work) => push_lazy(outbox, mail, work),
                None => outbox.push(mail),
            },
        }
    }

    /// Delivers all mail, or none while the mailbox of one shard has no space. Mail for the shard on this executor goes
    /// to `local`. Returns the number of messages to the others.
    pub(crate) fn deliver(&mut self, local: &mut Vec<ToShard>) -> usize {
        if self.backlog() == 0 {
            local.append(&mut self.local);
            return 0;
        }
        let sent = send_together(self.routes.iter_mut().filter_map(|route| match route {
            Route::Local => None,
            Route::Remote(outbox) => Some(outbox),
        }));
        if self.backlog() == 0 {
            local.append(&mut self.local);
        }
        sent
    }

    /// The highest number of messages that wait for space in a shard's mailbox. While it is not 0, no shard gets mail.
    pub(crate) fn backlog(&self) -> usize {
        let waiting = |route: &Route<ToShard>| if let Route::Remote(outbox) = route { outbox.backlog() } else { 0 };
        self.routes.iter().map(waiting).max().unwrap_or(0)
    }
}

/// The number of changes in a short batch that answers none of the shard's clients. Such a batch need not wake the
/// shard. `None` for all other mail.
fn deferrable_change_count(mail: &ToShard, shard: ShardId) -> Option<usize> {
    let ToShard::Batch(entries) = mail else { return None };
    let is_lazy = entries.len() < LAZY_WORK_MAX
        && entries.iter().filter_map(|entry| entry.answer.as_ref()).all(|answer| answer.to.shard != shard);
    is_lazy.then(|| entries.iter().map(|entry| entry.changes.len().max(1)).sum())
}

/// Passes the shards' mail to the replica for at most one turn's time budget. A shorter time would shrink the batches
/// and make writes more expensive.
fn feed_replica(
    machine: &mut Replica,
    replica_backlog: &mut VecDeque<ToReplica>,
    now: Now,
    out: &mut replica::Effects,
) {
    let mut since = None;
    for count in 0.. {
        // Load what the next few writes need into the CPU cache. A lone message is neither prefetched nor timed.
        if count % PREFETCHED == 0 && replica_backlog.len() > 1 {
            let (next, _) = replica_backlog.as_slices();
            machine.prefetch(&next[..next.len().min(PREFETCHED)]);
            since.get_or_insert_with(std::time::Instant::now);
        }
        // `clear` resets the empty ring buffer to its first slot, which is in the CPU cache.
        let Some(mail) = replica_backlog.pop_front() else { return replica_backlog.clear() };
        let reads_clock = !mail.is_small_write() || count % WRITES_PER_CLOCK_READ == 0;
        machine.on_mail(mail, now, out);
        if reads_clock && since.is_some_and(|since| since.elapsed() >= Duration::from_nanos(limits::TURN_NANOS)) {
            return;
        }
    }
}
