//! The loop of an executor. Each turn takes in all news, lets the state machines react, and carries out their effects.
//!
//! An executor hosts the replica, a shard, or both. If it hosts both, they exchange mail within the turn through plain
//! vectors, without a lock, a wake or a system call.
//!
//! A shard's tick means "every byte that had arrived by `now` has been read". This must be true also after a pause of
//! the process or of the whole machine. Otherwise sessions would expire because the *server* was paused. So `now` is
//! read first, then the poller is emptied, then every ready connection is read. If a turn cannot do all this (too many
//! events, a full mailbox), the tick waits for the next turn.
//!
//! All shards of a server agree: after a client got the answer to its write, every later read sees this write, on any
//! shard. So a committed transaction gets into the mailboxes of all shards at once, before any answer about it is sent.
//! And a shard reads its mailbox after it has received a request and before it serves it.
//!
//! The driver is the only work of its thread. It sleeps in the poller, with one system call. A sleep in glommio's
//! reactor takes a dozen, and a member is woken four times for a write.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use ringkeeper_machines::{replica, shard};
use ringkeeper_state::journal::DiskNews;
use ringkeeper_state::mail::{ToReplica, ToShard};
use ringkeeper_state::tree::PREFETCHED;
use ringkeeper_sys::clock;
use ringkeeper_wire::base::{ConnId, Instant, Now, ShardId, Zxid, limits};

use super::engine::{Engine, Interest, Ready, Timer};
use super::kerberos::Logins;
use super::machines::{Errands, ReplicaMachine, ShardMachine};
use super::mailbox::{Inbox, Post, send_together};
use super::stop::{Phase, Stop};
use super::wake::Wake;
use crate::clients::accept::{Acceptor, Arrival};
use crate::clients::sockets::Net;
use crate::disk::audit_log::Trail;
use crate::disk::effects::DiskPort;
use crate::disk::files::DataDirs;
use crate::disk::stretches::Stretches;
use crate::peers::{self, Peers};
use crate::start::host::Board;

/// A shard, with its sockets and its mail.
pub struct ShardSide<S> {
    pub machine: S,
    pub errands: Errands<S, shard::Effects>,
    pub net: Net,
    /// New connections from an acceptor on another executor.
    pub arrivals: Option<Inbox<Arrival>>,
    pub acceptor: Option<Acceptor>,
    pub to_replica: Post<ToReplica>,
    /// `None` when the replica is here.
    pub from_replica: Option<Inbox<ToShard>>,
    /// Without room in it no client may write. `None`: nothing depends on that.
    pub trail: Option<Arc<Trail>>,
    /// Judges clients that come with Kerberos; `None` when there are none.
    pub logins: Option<Logins<ConnId>>,
}

/// The replica, with its mail, its disk and its connections to other members.
pub struct ReplicaSide<R> {
    pub machine: R,
    pub errands: Errands<R, replica::Effects>,
    /// One mailbox for each shard on another executor.
    pub from_shards: Vec<Inbox<ToReplica>>,
    pub to_shards: Shards,
    pub disk: DiskPort,
    /// The data directories, for a machine that has no [`ReplicaMachine::rereading`].
    pub dirs: DataDirs,
    pub host: Arc<Board>,
    /// Connections to the other members; `None` on a standalone server.
    pub peers: Option<Peers>,
    /// Reads the journal for learners; `None` on a standalone server.
    pub stretches: Option<Stretches>,
    /// `None`: there is no audit log.
    pub trail: Option<Arc<Trail>>,
}

pub struct Driver<S, R> {
    shard: Option<ShardSide<S>>,
    replica: Option<ReplicaSide<R>>,
    wake: Arc<Wake>,
    stop: Arc<Stop>,
    engine: Engine,
    ticker: Timer,
    tick_due: bool,
    spin_micros: u64,
    events: Vec<Ready>,
    arrived: Vec<Arrival>,
    shard_says: shard::Effects,
    replica_says: replica::Effects,
    /// Mail from shards that the replica has not had time for. While there is any, the shard here takes in no new
    /// requests.
    unheard: VecDeque<ToReplica>,
    /// Mail for the shard of this executor.
    down: Vec<ToShard>,
    news: Vec<DiskNews>,
    shard_tick_due: bool,
    /// The last turn left work for the next one.
    work_left: bool,
    said_serving: bool,
    said_quiet: bool,
    /// When this turn began, every shard had sent its last mail.
    saw_all_quiet: bool,
    /// The last zxid that was logged when all shards had sent their last mail. It covers the last requests of clients.
    last_taken_in: Option<Zxid>,
    closing_since: Option<Instant>,
}

/// How much of the poller's news this turn has taken in.
#[derive(PartialEq)]
enum Heard {
    All,
    /// The events that ended the last wait. The next wait returns at once if there are later ones.
    Enough,
    /// A part: there were more events than one call returns.
    Part,
}

/// Polling fails only for a bad descriptor or buffer. That would be a bug.
const OUR_OWN: &str = "epoll_wait on our own descriptor";

const WAKE: u64 = u64::MAX;
const TICK: u64 = u64::MAX - 1;
const ACCEPT: u64 = u64::MAX - 2;
const ALARM: u64 = u64::MAX - 3;

/// How long the replica handles mail from shards before it hears other members and the disk again.
const ORDERING_MAX: Duration = Duration::from_millis(2);

/// The clock is read once for so many small writes.
const UNTIMED_WRITES: usize = 16;

/// How long a stopping server waits for clients to read their last replies, in milliseconds.
const LAST_REPLIES_MS: u64 = 1_000;

const TICK_MS: u64 =
    if shard::Shard::TICK_MS < replica::Replica::TICK_MS { shard::Shard::TICK_MS } else { replica::Replica::TICK_MS };

impl<S: ShardMachine, R: ReplicaMachine> Driver<S, R> {
    /// `spin_micros`: how long the driver polls for news before it sleeps; 0 if it shares its CPU.
    pub fn new(
        shard: Option<ShardSide<S>>,
        mut replica: Option<ReplicaSide<R>>,
        wake: Arc<Wake>,
        stop: Arc<Stop>,
        spin_micros: u64,
        engine: Engine,
    ) -> io::Result<Self> {
        let poller = &engine.poller;
        let ticker = Timer::new()?;
        ticker.ring_every(Duration::from_millis(TICK_MS));
        poller.register(wake.bell(), WAKE, Interest::Read)?;
        poller.register(&ticker, TICK, Interest::Read)?;
        shard.iter().try_for_each(|shard| poller.register(shard.net.alarm(), ALARM, Interest::Read))?;
        if let Some(acceptor) = shard.as_ref().and_then(|shard| shard.acceptor.as_ref()) {
            acceptor.watch(poller, ACCEPT)?;
        }
        if let Some(peers) = replica.as_mut().and_then(|replica| replica.peers.as_mut()) {
            peers.watch(poller)?;
        }
        Ok(Driver {
            shard,
            replica,
            wake,
            stop,
            engine,
            ticker,
            tick_due: false,
            spin_micros,
            events: Vec::new(),
            arrived: Vec::new(),
            shard_says: shard::Effects::default(),
            replica_says: replica::Effects::default(),
            unheard: VecDeque::new(),
            down: Vec::new(),
            news: Vec::new(),
            shard_tick_due: false,
            work_left: false,
            said_serving: false,
            said_quiet: false,
            saw_all_quiet: false,
            last_taken_in: None,
            closing_since: None,
        })
    }

    /// Runs turns until the server stops. `boot`: the replica's first effects.
    pub fn run(mut self, boot: replica::Effects) {
        self.replica_says = boot;
        self.carry_out_replica(clock::now());
        let mut busy_at = clock::now().mono;
        loop {
            let now = clock::now();
            let phase = self.stop.phase();
            let busy = self.turn(now, phase);
            self.replica.iter_mut().for_each(|replica| replica.disk.scribe.keep(replica.machine.ledger()));
            if self.has_ended(now, phase) {
                return;
            }
            if busy {
                busy_at = now.mono;
            }
            if let Some(replica) = &self.replica {
                replica.disk.end_turn();
            }
            let may_spin = now.mono.micros_since(busy_at) < self.spin_micros;
            if !(self.work_left || may_spin) {
                self.wait(phase);
            }
        }
    }

    /// Does all work that is there now. Returns whether there was any.
    fn turn(&mut self, now: Now, phase: Phase) -> bool {
        let heard = self.look();
        let quieting = phase >= Phase::Quieting;
        self.saw_all_quiet = quieting && self.stop.all_quiet();
        let mut busy = false;
        let mut read_all = true;

        if let Some(shard) = &mut self.shard {
            let says = &mut self.shard_says;
            if quieting {
                shard.acceptor = None;
            }
            if phase > Phase::Starting
                && let Some(acceptor) = &mut shard.acceptor
            {
                busy |= acceptor.turn(now, &mut self.arrived);
            }
            if let Some(arrivals) = &mut shard.arrivals {
                self.arrived.extend(arrivals.drain());
            }
            for arrival in self.arrived.drain(..) {
                busy = true;
                shard.net.open(arrival, &mut self.engine, &mut shard.machine, now, says);
            }
            for (conn, judged) in shard.logins.iter().flat_map(Logins::take_news) {
                busy = true;
                shard.machine.on_login(conn, judged, now, says);
            }
            let ShardSide { machine, errands, net, from_replica, to_replica, trail, .. } = shard;
            if let Some(trail) = trail {
                machine.refuse_writes(trail.is_full());
            }
            let mut hear = |machine: &mut S, says: &mut shard::Effects| {
                let away = from_replica.iter_mut().flat_map(Inbox::drain);
                self.down.drain(..).chain(away).map(|mail| machine.on_mail(mail, now, says)).count() > 0
            };
            busy |= hear(machine, says);
            errands.run(machine, now, says);
            read_all = !quieting && to_replica.has_room() && self.unheard.is_empty();
            if read_all {
                busy |= net.read(machine, &mut self.engine, now, says, hear);
                net.greet(machine, &mut self.engine, now, says);
                machine.on_turn_end(now, says);
            }
        }
        self.tick(now, heard == Heard::All && read_all);
        if phase == Phase::Leaving
            && self.replica.as_mut().is_some_and(|it| it.machine.leave(now, &mut self.replica_says))
        {
            self.stop.enter(Phase::Quieting);
        }
        busy |= self.exchange(now);
        if let Some(shard) = &mut self.shard {
            if let Some(logins) = &shard.logins {
                self.shard_says.logins.drain(..).for_each(|order| logins.submit(order));
            }
            shard.net.settle(&mut shard.machine, &mut self.engine, now, &mut self.shard_says);
            shard.net.show_out();
        }
        self.post();
        self.keep_stopping(phase);
        // The poller does not report this work again: mail for the replica here, sockets that are not read to the end,
        // events that did not fit.
        self.work_left = heard == Heard::Part
            || !self.shard_says.mail.is_empty()
            || !self.down.is_empty()
            || !self.unheard.is_empty()
            || self.shard.as_ref().is_some_and(|shard| shard.net.has_work(&shard.machine, read_all))
            || self.peers().is_some_and(Peers::has_work);
        busy || self.work_left
    }

    /// Asks the poller which descriptors are ready.
    fn look(&mut self) -> Heard {
        if self.engine.has_waited() {
            self.engine.tell_waited(&mut self.events).expect(OUR_OWN);
            self.note_events();
            if !self.tick_due && !self.shard_tick_due {
                return Heard::Enough;
            }
        }
        let all = self.engine.poll(&mut self.events).expect(OUR_OWN);
        self.note_events();
        if all { Heard::All } else { Heard::Part }
    }

    fn note_events(&mut self) {
        for ready in self.events.drain(..) {
            match ready.token {
                WAKE => {}
                ALARM => self.shard.iter_mut().for_each(|shard| shard.net.hear_alarm()),
                TICK => {
                    self.ticker.hear();
                    self.tick_due = true;
                }
                ACCEPT => {
                    if let Some(acceptor) = self.shard.as_mut().and_then(|shard| shard.acceptor.as_mut()) {
                        acceptor.note();
                    }
                }
                token if peers::is_ours(token) => {
                    if let Some(peers) = self.replica.as_mut().and_then(|replica| replica.peers.as_mut()) {
                        peers.note(ready);
                    }
                }
                _ => {
                    if let Some(shard) = &mut self.shard {
                        shard.net.note(ready, &mut self.shard_says);
                    }
                }
            }
        }
    }

    fn tick(&mut self, now: Now, heard_all: bool) {
        let due = std::mem::take(&mut self.tick_due);
        if due && let Some(replica) = &mut self.replica {
            if let Some(facts) = replica.host.take() {
                replica.machine.on_host(facts);
            }
            if let Some(peers) = &mut replica.peers {
                peers.tick(&self.engine.poller, now);
            }
            replica.machine.on_tick(now, &mut self.replica_says);
        }
        self.shard_tick_due |= due;
        if self.shard_tick_due
            && heard_all
            && let Some(shard) = &mut self.shard
        {
            self.shard_tick_due = false;
            self.engine.tick();
            shard.net.tick(now);
            shard.acceptor.iter_mut().for_each(|acceptor| acceptor.take_moved(&self.engine.poller, ACCEPT));
            shard.machine.on_tick(now, &mut self.shard_says);
        }
    }

    /// Lets the replica hear the shards and the disk, and a shard here hear the replica.
    fn exchange(&mut self, now: Now) -> bool {
        let Some(replica) = &mut self.replica else { return false };
        let says = &mut self.replica_says;
        let mut busy = false;
        if let Some(peers) = &mut replica.peers {
            busy |= peers.hear(&mut replica.machine, &self.engine.poller, now, says);
        }
        if self.unheard.is_empty() {
            self.unheard.extend(replica.from_shards.iter_mut().flat_map(Inbox::drain));
        }
        if let Some(ShardSide { to_replica: Post::Here, .. }) = &self.shard {
            self.unheard.extend(self.shard_says.mail.drain(..));
        }
        if !self.unheard.is_empty() {
            busy = true;
            order(&mut replica.machine, &mut self.unheard, now, says);
            replica.machine.on_ordered(clock::now().mono);
        }
        replica.disk.take_news(&mut self.news);
        for news in self.news.drain(..) {
            busy = true;
            replica.machine.on_disk(news, now, says);
        }
        for news in replica.disk.take_room_news() {
            busy = true;
            replica.machine.on_room(news, now, says);
        }
        for news in replica.stretches.iter().flat_map(Stretches::take_news) {
            busy = true;
            replica.machine.on_stretch(news, now, says);
        }
        if replica.disk.rereads.has_news() {
            busy = true;
            replica.disk.rereads.take_news().into_iter().for_each(|state| replica.machine.on_reread(state, now, says));
        }
        replica.errands.run(&mut replica.machine, now, says);
        if !self.said_serving && replica.machine.may_serve() {
            self.said_serving = true;
            self.stop.serve();
        }
        replica.machine.on_turn_end(now, says);
        self.carry_out_replica(now);
        self.tell_shards();
        if let Some(shard) = &mut self.shard {
            for mail in self.down.drain(..) {
                busy = true;
                shard.machine.on_mail(mail, now, &mut self.shard_says);
            }
        }
        busy
    }

    fn carry_out_replica(&mut self, now: Now) {
        let Some(replica) = &mut self.replica else { return };
        if let Some(peers) = &mut replica.peers {
            peers.carry_out(&mut self.replica_says.peer, &self.engine.poller, now);
            peers.settle();
        }
        for effect in self.replica_says.disk.drain(..) {
            replica.disk.submit(effect);
        }
        if let Some(order) = replica.machine.take_room_order() {
            replica.disk.measure(order);
        }
        for effect in self.replica_says.stretches.drain(..) {
            replica.stretches.as_ref().expect("only members of an ensemble have learners").submit(effect);
        }
        for (to, mail) in self.replica_says.mail.drain(..) {
            replica.to_shards.push(to, mail);
        }
        if !self.replica_says.audit.is_empty()
            && let Some(trail) = &replica.trail
        {
            trail.take(&mut self.replica_says.audit, now);
        }
        if let Some(halt) = self.replica_says.halt.take() {
            self.stop.halt(halt.0);
        }
        if let Some(what) = self.replica_says.reload.take() {
            if let Some(order) = replica.machine.rereading(what) {
                return replica.disk.rereads.submit(order);
            }
            replica.machine.on_reload(what, &replica.dirs, now, &mut self.replica_says);
            self.carry_out_replica(now);
        }
    }

    /// Sends the replica's mail to all shards. Returns how many messages went to other executors.
    fn tell_shards(&mut self) -> usize {
        let Some(replica) = &mut self.replica else { return 0 };
        let sent = replica.to_shards.tell(&mut self.down);
        if replica.to_shards.backlog() > limits::SHARD_BACKLOG_MAX {
            let why = "a core that serves clients has not worked for too long: is its processor shared or stopped?";
            self.stop.halt(why.to_owned());
        }
        sent
    }

    /// Sends the turn's mail to other executors: one batch and at most one wake for each. Returns whether any was sent.
    /// It is called again before the executor sleeps: a full mailbox may have got room before the executor was marked
    /// as asleep, and then it is not woken.
    fn post(&mut self) -> bool {
        let mut sent = 0;
        if let Some(ShardSide { to_replica: Post::There(outbox), .. }) = &mut self.shard {
            self.shard_says.mail.drain(..).for_each(|mail| outbox.push(mail));
            sent += outbox.send();
        }
        sent += self.tell_shards();
        if let Some(acceptor) = self.shard.as_mut().and_then(|shard| shard.acceptor.as_mut()) {
            sent += acceptor.pass_on();
        }
        sent > 0
    }

    fn keep_stopping(&mut self, phase: Phase) {
        if phase != Phase::Quieting {
            return;
        }
        if let Some(shard) = &mut self.shard
            && !self.said_quiet
            && self.shard_says.mail.is_empty()
            && shard.to_replica.has_room()
        {
            self.said_quiet = true;
            self.stop.shard_is_quiet();
        }
        // All shards were quiet before this turn took in their mail, so no mail can follow.
        if let Some(replica) = &self.replica
            && self.saw_all_quiet
            && self.unheard.is_empty()
            && !replica.from_shards.iter().any(Inbox::has_mail)
            && replica.to_shards.backlog() == 0
        {
            // Leader and learners send more transactions all the time. The stop does not wait for those.
            let last = *self.last_taken_in.get_or_insert(replica.machine.last_logged());
            if replica.machine.last_durable() >= last || replica.disk.journal_is_idle() {
                self.stop.enter(Phase::Flushed);
            }
        }
    }

    fn has_ended(&mut self, now: Now, phase: Phase) -> bool {
        match phase {
            Phase::Starting | Phase::Running | Phase::Leaving | Phase::Quieting => false,
            Phase::Halted => true,
            Phase::Flushed => {
                if let Some(peers) = self.replica.as_mut().and_then(|replica| replica.peers.as_mut()) {
                    peers.close_all();
                }
                let Some(shard) = &mut self.shard else { return true };
                let since = *self.closing_since.get_or_insert(now.mono);
                let done = shard.net.close_all(&mut self.engine, &mut shard.machine, now);
                done || now.mono.millis_since(since) >= LAST_REPLIES_MS
            }
        }
    }

    /// Blocks the thread until a descriptor or another executor has news.
    fn wait(&mut self, phase: Phase) {
        self.wake.prepare_to_sleep();
        // This check comes after the executor was marked as asleep, so any later news wakes it.
        if !(self.has_news(phase) || self.post()) {
            self.shard.iter_mut().for_each(|shard| shard.net.set_alarm(|| clock::now().mono));
            self.engine.wait().expect(OUR_OWN);
        }
        self.wake.awake();
    }

    fn peers(&self) -> Option<&Peers> {
        self.replica.as_ref().and_then(|replica| replica.peers.as_ref())
    }

    fn has_news(&self, phase: Phase) -> bool {
        let shard_has = self.shard.as_ref().is_some_and(|shard| {
            shard.from_replica.as_ref().is_some_and(Inbox::has_mail)
                || shard.arrivals.as_ref().is_some_and(Inbox::has_mail)
                || shard.errands.are_there()
                || shard.logins.as_ref().is_some_and(Logins::has_news)
                || (phase > Phase::Starting && shard.acceptor.as_ref().is_some_and(Acceptor::has_pending))
        });
        let replica_has = self.replica.as_ref().is_some_and(|replica| {
            replica.disk.has_news()
                || replica.errands.are_there()
                || replica.from_shards.iter().any(Inbox::has_mail)
                || replica.stretches.as_ref().is_some_and(Stretches::has_news)
        });
        // A new phase is news, too, even if this executor has caused it.
        shard_has
            || replica_has
            || self.peers().is_some_and(Peers::has_news)
            || self.stop.phase() != phase
            || (phase == Phase::Quieting && self.stop.all_quiet() && !self.saw_all_quiet)
    }
}

/// The mail from the replica to all shards. It reaches all of them at the same moment.
pub struct Shards {
    /// By the number of the shard.
    posts: Vec<Post<ToShard>>,
    /// Mail for the shard on this executor. It waits until the others can get theirs.
    here: Vec<ToShard>,
}

impl Shards {
    pub fn new(posts: Vec<Post<ToShard>>) -> Shards {
        Shards { posts, here: Vec::new() }
    }

    /// Adds mail that [`Shards::tell`] will deliver.
    pub fn push(&mut self, to: ShardId, mail: ToShard) {
        match &mut self.posts[usize::from(to.0)] {
            Post::Here => self.here.push(mail),
            Post::There(outbox) => outbox.push(mail),
        }
    }

    /// Delivers all mail, or none while the mailbox of one shard has no room. Mail for the shard on this executor goes
    /// to `here`. Returns the number of messages to the others.
    pub fn tell(&mut self, here: &mut Vec<ToShard>) -> usize {
        let sent = send_together(self.posts.iter_mut().filter_map(|post| match post {
            Post::Here => None,
            Post::There(outbox) => Some(outbox),
        }));
        if self.backlog() == 0 {
            here.append(&mut self.here);
        }
        sent
    }

    /// The highest number of messages that wait for room in a shard's mailbox. While it is not 0, no shard gets mail.
    pub fn backlog(&self) -> usize {
        let waiting = |post: &Post<ToShard>| if let Post::There(outbox) = post { outbox.backlog() } else { 0 };
        self.posts.iter().map(waiting).max().unwrap_or(0)
    }
}

/// Lets the replica hear the mail of shards, for [`ORDERING_MAX`] at most.
fn order(machine: &mut impl ReplicaMachine, unheard: &mut VecDeque<ToReplica>, now: Now, says: &mut replica::Effects) {
    let mut since = None;
    for count in 0.. {
        if count % PREFETCHED == 0 && unheard.len() > 1 {
            let (next, _) = unheard.as_slices();
            machine.prefetch(&next[..next.len().min(PREFETCHED)]);
            since.get_or_insert_with(std::time::Instant::now);
        }
        // Once empty, the queue begins at its front again, which is in the cache.
        let Some(mail) = unheard.pop_front() else { return unheard.clear() };
        let looks_at_clock = !mail.is_small_write() || count % UNTIMED_WRITES == 0;
        machine.on_mail(mail, now, says);
        if looks_at_clock && since.is_some_and(|since| since.elapsed() >= ORDERING_MAX) {
            return;
        }
    }
}
