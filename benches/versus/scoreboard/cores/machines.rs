//! Runs the server's state machines without sockets or a disk, to measure the CPU cost of a write. Every shard applies
//! the writes, and the first shard also serves simulated clients.
//!
//! The fields named `says` collect a machine's output.

use std::collections::VecDeque;

use ringkeeper_bench::wire;
use ringkeeper_machines::replica::{self, NoMedia, Replica, SnapshotSettings};
use ringkeeper_machines::shard::{self, Shard};
use ringkeeper_server::{Inbox, Outbox, Wake, mailbox};
use ringkeeper_state::mail::{ToReplica, ToShard};
use ringkeeper_state::tree::PREFETCHED;
use ringkeeper_wire::base::limits::MAILBOX_MESSAGES;
use ringkeeper_wire::base::{ConnId, Instant, Now, ShardId, WallMs};

/// The number of znodes, their paths and the writes per turn match `tests/components/instructions`.
const ZNODES: usize = 8192;
const TURN: usize = 256;
const DATA: [u8; 100] = [7; 100];
/// The clock never advances, so no session expires.
const NOW: Now = Now { mono: Instant(1_000_000_000), wall: WallMs(1_700_000_000_000) };

#[derive(Clone, Copy)]
pub(super) struct Clients {
    pub connections: usize,
    pub outstanding: usize,
}

pub(super) trait Machine: Send {
    fn has_work(&self) -> bool;
    /// Returns how many requests of clients were answered.
    fn turn(&mut self) -> Result<usize, String>;
}

struct ReplicaSide {
    replica: Replica,
    says: replica::Effects,
    inbox: Inbox<ToReplica>,
    outboxes: Vec<Outbox<ToShard>>,
}

impl Machine for ReplicaSide {
    fn has_work(&self) -> bool {
        self.inbox.has_mail() || self.outboxes.iter().any(Outbox::is_blocked)
    }

    fn turn(&mut self) -> Result<usize, String> {
        let mut mail = self.inbox.drain();
        while mail.len() > 0 {
            self.replica.prefetch(&mail.as_slice()[..mail.len().min(PREFETCHED)]);
            mail.by_ref().take(PREFETCHED).for_each(|mail| self.replica.on_mail(mail, NOW, &mut self.says));
        }
        self.replica.on_turn_end(NOW, &mut self.says);
        while !self.says.disk.is_empty() {
            for news in std::mem::take(&mut self.says.disk).iter().filter_map(|effect| effect.done()) {
                self.replica.on_disk(news, NOW, &mut self.says);
            }
            self.replica.on_turn_end(NOW, &mut self.says);
        }
        for (to, mail) in self.says.mail.drain(..) {
            self.outboxes[usize::from(to.0)].push(mail);
        }
        for outbox in &mut self.outboxes {
            outbox.send();
        }
        Ok(0)
    }
}

struct ShardSide {
    shard: Shard,
    says: shard::Effects,
    inbox: Inbox<ToShard>,
    /// The channel to the replica. `None` on shards without clients.
    outbox: Option<Outbox<ToReplica>>,
    /// The connections that may send more requests, and how many each may send.
    ready: VecDeque<(ConnId, usize)>,
    /// One encoded setData for each znode, all of the same length. `next` is the index of the next request to send.
    requests: Vec<u8>,
    next: usize,
}

impl ShardSide {
    fn ask(&mut self) {
        let (length, mut asked) = (self.requests.len() / ZNODES, 0);
        while asked < TURN
            && let Some((conn, count)) = self.ready.pop_front()
        {
            let first = if self.next + count > ZNODES { 0 } else { self.next };
            self.next = first + count;
            self.shard.on_bytes(conn, &self.requests[first * length..self.next * length], NOW, &mut self.says);
            asked += count;
        }
    }

    /// Checks and discards a connection's replies. Returns their number.
    fn take_replies(&mut self, conn: ConnId) -> Result<usize, String> {
        let output = self.shard.output(conn);
        let (mut at, mut count) = (0, 0);
        while at < output.len() {
            // While `requests` is empty, each reply is a connect response, which has no error code.
            let error = if self.requests.is_empty() { 0 } else { wire::int_at(output, at + wire::HEADER_BYTES) };
            if error != 0 {
                return Err(format!("a write was answered with {}", wire::error_name(error)));
            }
            at += 4 + wire::int_at(output, at) as usize;
            count += 1;
        }
        output.clear();
        self.shard.on_flushed(conn, NOW, &mut self.says);
        Ok(count)
    }
}

impl Machine for ShardSide {
    fn has_work(&self) -> bool {
        self.inbox.has_mail() || !self.ready.is_empty() || !self.says.dirty.is_empty()
    }

    fn turn(&mut self) -> Result<usize, String> {
        for mail in self.inbox.drain() {
            self.shard.on_mail(mail, NOW, &mut self.says);
        }
        self.ask();
        self.shard.on_turn_end(NOW, &mut self.says);
        if let Some(outbox) = &mut self.outbox {
            self.says.mail.drain(..).for_each(|mail| outbox.push(mail));
            outbox.send();
        }
        let mut answered = 0;
        while let Some(conn) = self.says.dirty.pop() {
            let count = self.take_replies(conn)?;
            self.ready.extend((count > 0).then_some((conn, count)));
            answered += count;
        }
        Ok(answered)
    }
}

fn path(number: usize) -> String {
    format!("/services/orders/instance-{:010}", number * 2_654_435_761 % (1 << 32))
}

fn boot(shards: u16) -> Result<(ReplicaSide, Vec<ShardSide>), String> {
    let defaults = replica::Settings::defaults(2000, shards);
    let snapshots = SnapshotSettings { snap_count: 1 << 40, snap_bytes: None, ..defaults.snapshots };
    let booted = replica::boot(&NoMedia, replica::Settings { snapshots, ..defaults }, 1, NOW);
    let booted = booted.map_err(|e| e.to_string())?;
    let wake = || Wake::new().map_err(|e| format!("eventfd: {e}"));
    let here = wake()?;
    let wakes = (0..shards).map(|_| wake()).collect::<Result<Vec<_>, _>>()?;
    let (up, inbox) = mailbox(MAILBOX_MESSAGES, &wakes[0], &here);
    let mut replica = ReplicaSide { replica: booted.replica, says: booted.effects, inbox, outboxes: Vec::new() };
    let (mut up, mut sides) = (Some(up), Vec::new());
    for (number, there) in (0..shards).zip(&wakes) {
        let (down, inbox) = mailbox(MAILBOX_MESSAGES, &here, there);
        replica.outboxes.push(down);
        let settings = shard::Settings::defaults(ShardId(number), shards, 2000);
        let shard =
            Shard::new(settings, replica.replica.tree().replicate(), replica.replica.last_committed(), NOW.mono);
        let (says, ready) = (shard::Effects::default(), VecDeque::new());
        sides.push(ShardSide { shard, says, inbox, outbox: up.take(), ready, requests: Vec::new(), next: 0 });
    }
    Ok((replica, sides))
}

/// Creates the sessions and znodes. Returns the replica, then the shard with the clients, then the other shards.
pub(super) fn server(shards: usize, clients: Clients) -> Result<Vec<Box<dyn Machine>>, String> {
    let (mut replica, mut sides) = boot(shards as u16)?;
    let mut call = |sides: &mut [ShardSide], conn: ConnId, encode: &dyn Fn(&mut Vec<u8>)| {
        let mut bytes = Vec::new();
        encode(&mut bytes);
        sides[0].shard.on_bytes(conn, &bytes, NOW, &mut sides[0].says);
        sides[0].turn()?;
        replica.turn()?;
        sides.iter_mut().try_for_each(|side| side.turn().map(drop))?;
        sides[0].ready.pop_front().map(drop).ok_or("a request was not answered".to_owned())
    };
    let mut conns = Vec::new();
    for _ in 0..clients.connections {
        let ShardSide { shard, .. } = &mut sides[0];
        let conn = shard.on_accept(([127, 0, 0, 1], 4000).into(), NOW);
        call(&mut sides, conn, &|out| wire::connect_request(out, 30_000))?;
        conns.push(conn);
    }
    (0..ZNODES).for_each(|number| wire::set_data(&mut sides[0].requests, 2, &path(number * 5 % ZNODES), &DATA));
    for path in ["/services".into(), "/services/orders".into()].into_iter().chain((0..ZNODES).map(path)) {
        call(&mut sides, conns[0], &|out| wire::create(out, 1, &path, &DATA))?;
    }
    sides[0].ready.extend(conns.into_iter().map(|conn| (conn, clients.outstanding)));
    let mut machines: Vec<Box<dyn Machine>> = vec![Box::new(replica)];
    machines.extend(sides.into_iter().map(|side| Box::new(side) as Box<dyn Machine>));
    Ok(machines)
}
