//! Uses io_uring (the "ring") to receive from busy clients, and to send all replies of a turn with one system call.
//!
//! A client starts on epoll. When it sends several times in quick succession, it gets a multishot receive into buffers
//! that the kernel chooses. That costs the kernel 1.5 kB, so only busy clients get it. A client returns to epoll when:
//!
//! - it is silent for a second;
//! - it sends much at once, because large reads are cheaper then;
//! - the shard has stopped reading from it, so that it would tie up buffers;
//! - no buffers are left;
//! - only a few clients are busy, because there is little to batch and sleeping in epoll is cheaper.
//!
//! The kernel does its part of the work only when it is asked for events (DEFER_TASKRUN). After a sleep it reports one
//! event, and then about twenty with each call (since Linux 6.13). So it is asked again until nothing is left.
//! Otherwise a server with many busy clients would never have read all of them, and no session would ever expire.
//!
//! A client's *token* has its slot in the upper 32 bits. The lower 32 are a generation, which tells it from earlier
//! clients in that slot.

use std::io;
use std::net::TcpStream;
use std::os::fd::{AsRawFd, BorrowedFd, RawFd};
use std::os::unix::net::UnixStream;

use io_uring::types::Fd;
use io_uring::{IoUring, Submitter, cqueue, opcode, squeue};

use super::buffers::Buffers;
use super::poller::{Poller, Ready};
use super::sends::{check_entered, finish, send_entry};
use super::{Outgoing, Received};

pub(super) struct Ring {
    ring: IoUring,
    pub(super) enter: Enter,
    /// The flags of each call of io_uring_enter(2).
    flags: u32,
    buffers: Buffers,
    free_buffers: u16,
    /// The length and the successor of each filled buffer.
    chunks: Box<[Chunk]>,
    /// The buffer whose bytes [`Ring::take`] has returned last.
    borrowed_buffer: Option<u16>,
    /// The clients, by the slot in their token.
    clients: Vec<Client>,
    /// Slots of clients that the ring receives for. Some may have stopped since.
    receiving: Vec<u32>,
    /// How many receives are in the kernel. It reports the end of each.
    receives_in_flight: usize,
    /// Events that have not been taken yet.
    ready: Vec<Ready>,
    /// Epoll may have events.
    poller_is_ready: bool,
    /// The ring has a poll request for epoll's descriptor.
    polls_epoll: bool,
    ticks: u32,
    /// How many busy clients have sent bytes by epoll since the last tick.
    busy_epoll_clients: usize,
}

/// io_uring_enter(2): how many entries to submit, how many completions to wait for, and flags. Tests replace it by one
/// that behaves worse.
pub(super) type Enter = fn(&Submitter<'_>, u32, u32, u32) -> io::Result<usize>;

/// The length of a filled buffer, and the client's next buffer.
#[derive(Clone, Copy)]
struct Chunk {
    length: u16,
    next: u16,
}

/// The ring's data about a client.
#[derive(Clone, Copy)]
struct Client {
    generation: u32,
    socket: RawFd,
    /// The tick at which the client was last read through epoll. After a large read it is set to a future tick, and the
    /// client stays on epoll until then.
    last_read_tick: u32,
    state: ReceiveState,
    /// The number of consecutive reads through epoll that were at most one tick apart.
    consecutive_reads: u8,
    /// The client has sent bytes since the last sweep.
    is_active: bool,
    /// The filled buffers that have not been taken yet: their number, the oldest and the newest.
    filled_count: u16,
    first_buffer: u16,
    last_buffer: u16,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum ReceiveState {
    /// Epoll reports the client's bytes.
    OnEpoll,
    Receiving,
    /// The receive has been cancelled. It may bring more bytes until it ends.
    Stopping,
    /// The client has closed its side.
    Ended,
    Failed,
}

const VACANT: Client = Client {
    generation: 0,
    socket: -1,
    last_read_tick: 0,
    state: ReceiveState::OnEpoll,
    consecutive_reads: 0,
    is_active: false,
    filled_count: 0,
    first_buffer: 0,
    last_buffer: 0,
};

// Ten thousand idle sessions must stay cheap.
const _: () = assert!(size_of::<Client>() <= 24);

const SUBMISSIONS: u32 = 1024;
const COMPLETIONS: u32 = 4096;

/// A client is busy when `consecutive_reads` reaches this. A client that only opens a session stays below it.
const BUSY_AFTER_READS: u8 = 4;
/// The ring receives only if there are at least this many busy clients.
const BUSY_CLIENTS_MIN: usize = 4;
/// The ticks between two sweeps for idle clients. A client that has sent much at once stays with epoll for the same
/// time.
const SWEEP_TICKS: u32 = 20;
/// How many filled buffers one client may have while the shard does not read it.
const FILLED_PER_CLIENT_MAX: u16 = 8;
/// With fewer free buffers, the ring receives for no further client.
const FREE_BUFFERS_MIN: u16 = Buffers::COUNT / 4;
/// How often a poll takes completions and submits new entries, at most.
const POLL_ROUNDS_MAX: usize = 8;

/// A receive has its client's token as user data. All other requests have `INTERNAL` in the upper half, which is a slot
/// that no client has. The lower half tells them apart: the poll of epoll (`POLLER`), a cancellation (`CANCEL`), or the
/// index of a send.
const INTERNAL: u64 = (u32::MAX as u64) << 32;
const POLLER: u64 = INTERNAL | u32::MAX as u64;
const CANCEL: u64 = POLLER - 1;

/// IORING_ENTER_GETEVENTS: the kernel does its part of the work in this call.
const GETEVENTS: u32 = 1;
/// IORING_ENTER_NO_IOWAIT (Linux 6.15): a sleeping thread counts as idle, not as waiting for a disk.
const NO_IOWAIT: u32 = 1 << 7;

impl Ring {
    /// Makes a ring for the calling thread, which alone may use it, and tests it.
    ///
    /// Errors: io_uring is refused, is too old (before Linux 6.1), or fails the test.
    pub(super) fn open(poller: &Poller) -> io::Result<Ring> {
        let mut builder = IoUring::builder();
        builder.setup_single_issuer().setup_defer_taskrun().setup_taskrun_flag().setup_submit_all();
        builder.setup_cqsize(COMPLETIONS);
        // Kernels before 6.6 reject NO_SQARRAY, so retry without it.
        let recent = builder.clone().setup_no_sqarray().build(SUBMISSIONS);
        let ring = recent.or_else(|_| builder.build(SUBMISSIONS))?;
        let enter: Enter = |submitter, submit, wait, flags| {
            // SAFETY: the call itself takes no pointer. For the pointers in submitted entries see `push`.
            unsafe { submitter.enter::<()>(submit, wait, flags, None) }
        };
        // A seccomp profile may refuse this call alone.
        enter(&ring.submitter(), 0, 0, GETEVENTS)?;
        let knows_no_iowait = enter(&ring.submitter(), 0, 0, GETEVENTS | NO_IOWAIT).is_ok();
        let mut ring = Ring {
            buffers: Buffers::register(&ring.submitter())?,
            ring,
            enter,
            flags: if knows_no_iowait { GETEVENTS | NO_IOWAIT } else { GETEVENTS },
            free_buffers: Buffers::COUNT,
            chunks: vec![Chunk { length: 0, next: 0 }; usize::from(Buffers::COUNT)].into_boxed_slice(),
            borrowed_buffer: None,
            clients: Vec::new(),
            receiving: Vec::new(),
            receives_in_flight: 0,
            ready: Vec::new(),
            poller_is_ready: false,
            polls_epoll: false,
            ticks: 0,
            busy_epoll_clients: 0,
        };
        match ring.probe(poller)? {
            true => Ok(ring),
            false => Err(io::Error::other("io_uring failed a test of receiving data")),
        }
    }

    /// The test: receives some bytes and the end of a stream, before clients depend on the ring.
    fn probe(&mut self, poller: &Poller) -> io::Result<bool> {
        const TOKEN: u64 = 1;
        let (ours, theirs) = UnixStream::pair()?;
        self.clients.push(Client { generation: TOKEN as u32, socket: ours.as_raw_fd(), ..VACANT });
        self.start_receive(0);
        rustix::io::write(&theirs, b"ring")?;
        drop(theirs);
        let works = self.poll_ring(poller)
            && self.take(TOKEN) == (Received::Bytes { bytes: b"ring", more: true })
            && self.take(TOKEN) == Received::End;
        self.remove_client(TOKEN, poller);
        self.clients.clear();
        self.receiving.clear();
        self.ready.clear();
        Ok(works && self.receives_in_flight == 0)
    }

    /// Whether the ring has requests in the kernel, or events.
    pub(super) fn is_used(&self) -> bool {
        self.receives_in_flight > 0 || self.has_events()
    }

    /// Whether the client's next bytes come from the ring.
    pub(super) fn receives_for(&mut self, token: u64) -> bool {
        client(&mut self.clients, token)
            .is_some_and(|client| client.state != ReceiveState::OnEpoll || client.filled_count > 0)
    }

    /// The next bytes of a client that the ring [`receives_for`](Ring::receives_for).
    pub(super) fn take(&mut self, token: u64) -> Received<'_> {
        self.reclaim();
        let Some(client) = client(&mut self.clients, token) else { return Received::Nothing };
        if client.filled_count == 0 {
            return match client.state {
                ReceiveState::Ended => Received::End,
                ReceiveState::Failed => Received::Failed,
                ReceiveState::OnEpoll | ReceiveState::Receiving | ReceiveState::Stopping => Received::Nothing,
            };
        }
        let number = client.first_buffer;
        let chunk = self.chunks[usize::from(number)];
        (client.first_buffer, client.filled_count) = (chunk.next, client.filled_count - 1);
        // Once the multishot receive has ended, no event announces further bytes, so the caller must read again.
        let more = client.filled_count > 0 || !matches!(client.state, ReceiveState::Receiving | ReceiveState::Stopping);
        self.borrowed_buffer = Some(number);
        Received::Bytes { bytes: self.buffers.filled(number, usize::from(chunk.length)), more }
    }

    /// A client has sent `count` bytes by epoll, and its socket is empty. If the client is busy, the ring receives for
    /// it from now on.
    pub(super) fn on_epoll_read(&mut self, stream: &TcpStream, token: u64, count: usize, poller: &Poller) {
        let slot = (token >> 32) as usize;
        if self.clients.len() <= slot {
            self.clients.resize(slot + 1, VACANT);
        }
        let now = self.ticks;
        let client = &mut self.clients[slot];
        if client.generation != token as u32 {
            *client = Client { generation: token as u32, socket: stream.as_raw_fd(), last_read_tick: now, ..VACANT };
        }
        // A large read moves `last_read_tick` into the future. Until then `silent_ticks` is negative, and the client
        // stays on epoll.
        if count >= Buffers::BYTES {
            client.last_read_tick = now.wrapping_add(SWEEP_TICKS);
        }
        let silent_ticks = now.wrapping_sub(client.last_read_tick) as i32;
        if silent_ticks < 0 {
            return;
        }
        client.consecutive_reads = if silent_ticks <= 1 { client.consecutive_reads.saturating_add(1) } else { 1 };
        client.last_read_tick = now;
        let is_busy = client.consecutive_reads >= BUSY_AFTER_READS;
        // Count a client when it becomes busy, and then once in each tick.
        self.busy_epoll_clients +=
            usize::from(client.consecutive_reads == BUSY_AFTER_READS || is_busy && silent_ticks > 0);
        let has_enough_clients = self.busy_epoll_clients + self.receiving.len() >= BUSY_CLIENTS_MIN;
        if is_busy
            && has_enough_clients
            && self.free_buffers >= FREE_BUFFERS_MIN
            && poller.pause_reads(stream, token).is_ok()
        {
            self.start_receive(slot);
        }
    }

    /// Sends to all clients in `outgoing` with one call. On return each entry has its result.
    pub(super) fn send(&mut self, outgoing: &mut [Outgoing], poller: &Poller) {
        let mut pending_sends = 0;
        for (number, job) in outgoing.iter_mut().enumerate() {
            if let Some(entry) = send_entry(job) {
                self.push(&entry.user_data(INTERNAL | number as u64));
                pending_sends += 1;
            }
        }
        // A send that may not block is usually complete after the submission. If it is not, the next call waits for it.
        let mut wait = 0;
        while pending_sends > 0 {
            self.submit(wait);
            wait = 1;
            while let Some(completion) = self.next_completion() {
                match completion.user_data() {
                    // A send: the lower half is its index in `outgoing`.
                    user_data if user_data & INTERNAL == INTERNAL && user_data < CANCEL => {
                        pending_sends -= 1;
                        finish(&mut outgoing[user_data as u32 as usize], completion.result());
                    }
                    _ => self.complete(&completion, poller),
                }
            }
        }
    }

    /// Forgets a client. Must be called before its socket is closed, because requests in the kernel refer to the
    /// descriptor.
    pub(super) fn remove_client(&mut self, token: u64, poller: &Poller) {
        self.reclaim();
        let Some(client) = client(&mut self.clients, token) else { return };
        let client = std::mem::replace(client, VACANT);
        let mut number = client.first_buffer;
        for _ in 0..client.filled_count {
            self.give(number);
            number = self.chunks[usize::from(number)].next;
        }
        if client.state == ReceiveState::Receiving {
            self.cancel(token);
        }
        while !self.ring.submission().is_empty() {
            self.poll_ring(poller);
        }
    }

    /// Every `SWEEP_TICKS`, returns idle clients to epoll. Returns all clients if fewer than `BUSY_CLIENTS_MIN` are
    /// left.
    pub(super) fn on_tick(&mut self) {
        self.ticks = self.ticks.wrapping_add(1);
        self.busy_epoll_clients = 0;
        if !self.ticks.is_multiple_of(SWEEP_TICKS) {
            return;
        }
        let mut slots = std::mem::take(&mut self.receiving);
        slots.sort_unstable();
        slots.dedup();
        let has_enough_clients = slots.len() >= BUSY_CLIENTS_MIN;
        slots.retain(|&slot| {
            let client = &mut self.clients[slot as usize];
            let stays =
                client.state == ReceiveState::Receiving && std::mem::take(&mut client.is_active) && has_enough_clients;
            if !stays {
                self.stop_receive(slot as usize);
            }
            stays
        });
        self.receiving = slots;
    }

    /// Appends the ready descriptors, without waiting. Returns whether these were all.
    pub(super) fn poll(&mut self, poller: &mut Poller, out: &mut Vec<Ready>) -> io::Result<bool> {
        let all = self.poll_ring(poller);
        // While the ring polls epoll, it reports when epoll has events. Otherwise epoll must be asked.
        self.poller_is_ready |= !self.polls_epoll;
        self.take_events(poller, out)?;
        Ok(all && !self.poller_is_ready)
    }

    /// Blocks the thread until there are events.
    pub(super) fn wait(&mut self, poller: &Poller) {
        if self.has_events() {
            return;
        }
        if !std::mem::replace(&mut self.polls_epoll, true) {
            let entry = opcode::PollAdd::new(Fd(poller.descriptor()), libc::POLLIN as u32).build();
            self.push(&entry.user_data(POLLER));
        }
        self.reclaim();
        self.submit(1);
        self.poll_ring(poller);
    }

    /// Whether there are events that have not been taken yet.
    pub(super) fn has_events(&self) -> bool {
        self.poller_is_ready || !self.ready.is_empty()
    }

    /// Appends all events that have not been taken yet, epoll's included.
    pub(super) fn take_events(&mut self, poller: &mut Poller, out: &mut Vec<Ready>) -> io::Result<()> {
        // Only `wait` makes the ring watch epoll. Under load the ring always has events, so `wait` never gets that far.
        // Ask epoll directly then, or members, timers and quiet clients would starve.
        self.poller_is_ready |= !(self.polls_epoll || self.ready.is_empty());
        out.append(&mut self.ready);
        if self.poller_is_ready {
            self.poller_is_ready = !poller.poll(out)?;
        }
        Ok(())
    }

    /// Takes the completions from the kernel, without waiting. Returns whether these were all.
    fn poll_ring(&mut self, poller: &Poller) -> bool {
        self.reclaim();
        for _ in 0..POLL_ROUNDS_MAX {
            while let Some(completion) = self.next_completion() {
                self.complete(&completion, poller);
            }
            if !self.needs_enter() {
                return true;
            }
            // One call posts about twenty completions, or as many as it is asked to wait for if that is more. So ask
            // for the number that is already in the queue. That never blocks, and the queue doubles with each call: 20,
            // 40, 80. Stop before it could overflow.
            loop {
                let completed = self.ring.completion().len() as u32;
                self.submit(completed);
                let more = self.ring.completion().len() as u32 > completed;
                if !(more && self.needs_enter() && completed < COMPLETIONS / 2) {
                    break;
                }
            }
        }
        false
    }

    /// Whether the kernel must be called: it has completions, or there are entries to submit.
    fn needs_enter(&mut self) -> bool {
        let queue = self.ring.submission();
        !queue.is_empty() || queue.taskrun() || queue.cq_overflow()
    }

    fn next_completion(&mut self) -> Option<cqueue::Entry> {
        self.ring.completion().next()
    }

    fn complete(&mut self, completion: &cqueue::Entry, poller: &Poller) {
        match completion.user_data() {
            POLLER => {
                self.polls_epoll = false;
                self.poller_is_ready = true;
            }
            // Nothing to do: the cancelled receive gets its own final completion.
            CANCEL => {}
            token => self.on_received(token, completion, poller),
        }
    }

    /// Handles a completion of a multishot receive: appends the filled buffer to the client's list, and returns the
    /// client to epoll if the receive has ended.
    fn on_received(&mut self, token: u64, completion: &cqueue::Entry, poller: &Poller) {
        let (result, is_still_armed) = (completion.result(), cqueue::more(completion.flags()));
        self.receives_in_flight -= usize::from(!is_still_armed);
        let filled = cqueue::buffer_select(completion.flags());
        self.free_buffers -= u16::from(filled.is_some());
        let Some(client) = client(&mut self.clients, token) else {
            // The client has left.
            return filled.into_iter().for_each(|number| self.give(number));
        };
        if let Some(number) = filled {
            match client.filled_count {
                0 => client.first_buffer = number,
                _ => self.chunks[usize::from(client.last_buffer)].next = number,
            }
            self.chunks[usize::from(number)] = Chunk { length: result.max(0) as u16, next: 0 };
            (client.last_buffer, client.filled_count, client.is_active) = (number, client.filled_count + 1, true);
        }
        self.ready.push(Ready { token, readable: true, writable: false, ended: false, broken: false });
        let fills_buffer = result == Buffers::BYTES as i32;
        if fills_buffer {
            client.last_read_tick = self.ticks.wrapping_add(SWEEP_TICKS);
        }
        if is_still_armed {
            if fills_buffer || client.filled_count >= FILLED_PER_CLIENT_MAX {
                self.stop_receive((token >> 32) as usize);
            }
            return;
        }
        // A receive also ends by itself from time to time, and when no buffer is left.
        client.state = match result {
            0 => ReceiveState::Ended,
            1.. => ReceiveState::OnEpoll,
            _ if [libc::ECANCELED, libc::ENOBUFS].contains(&-result) => ReceiveState::OnEpoll,
            _ => ReceiveState::Failed,
        };
        client.consecutive_reads = 0;
        if client.state == ReceiveState::OnEpoll {
            // SAFETY: `remove_client` is called before the socket is closed.
            let socket = unsafe { BorrowedFd::borrow_raw(client.socket) };
            if poller.resume_reads(socket, token).is_err() {
                client.state = ReceiveState::Failed;
            }
        }
    }

    fn start_receive(&mut self, slot: usize) {
        let client = &mut self.clients[slot];
        client.state = ReceiveState::Receiving;
        client.is_active = true;
        let token = (slot as u64) << 32 | u64::from(client.generation);
        let entry = opcode::RecvMulti::new(Fd(client.socket), Buffers::GROUP).build();
        self.push(&entry.user_data(token));
        self.receiving.push(slot as u32);
        self.receives_in_flight += 1;
    }

    /// Cancels a client's receive, if there is one.
    fn stop_receive(&mut self, slot: usize) {
        let client = &mut self.clients[slot];
        if client.state == ReceiveState::Receiving {
            client.state = ReceiveState::Stopping;
            let token = (slot as u64) << 32 | u64::from(client.generation);
            self.cancel(token);
        }
    }

    fn cancel(&mut self, token: u64) {
        self.push(&opcode::AsyncCancel::new(token).build().user_data(CANCEL));
    }

    /// Takes back the buffer whose bytes [`Ring::take`] has returned last.
    fn reclaim(&mut self) {
        if let Some(number) = self.borrowed_buffer.take() {
            self.give(number);
        }
    }

    fn give(&mut self, number: u16) {
        self.buffers.give(number);
        self.free_buffers += 1;
    }

    fn push(&mut self, entry: &squeue::Entry) {
        // SAFETY: all memory that an entry points to outlives its request. The bytes of an `Outgoing` do not move until
        // `send` returns, and then the kernel has completed each of them. Receives fill buffers that are never freed.
        // The kernel looks up a descriptor when its entry is submitted, and `remove_client` submits all entries before
        // the socket is closed.
        while unsafe { self.ring.submission().push(entry) }.is_err() {
            self.submit(0);
        }
    }

    /// Submits the pushed entries, and waits for this many completions. It may return earlier, so the caller must
    /// check.
    fn submit(&mut self, wait: u32) {
        self.buffers.publish();
        let count = self.ring.submission().len() as u32;
        check_entered((self.enter)(&self.ring.submitter(), count, wait, self.flags));
    }
}

fn client(clients: &mut [Client], token: u64) -> Option<&mut Client> {
    clients.get_mut((token >> 32) as usize).filter(|client| client.generation == token as u32 && client.socket >= 0)
}
