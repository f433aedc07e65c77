//! The io_uring event loop of the dummy. Accept and receive are multishot. One system call submits all sends of a turn,
//! and waits for new events.
//!
//! A send never blocks (MSG_DONTWAIT), and posts no completion if it succeeds in full. So the call wakes up only for
//! new events, and all sends have finished when it returns. Replies can therefore be sent without a copy.

#![allow(unsafe_code)]

use std::io;
use std::net::TcpListener;
use std::os::fd::{AsRawFd, BorrowedFd};

use io_uring::types::Fd;
use io_uring::{IoUring, cqueue, opcode, squeue};
use ringkeeper_bench::answers::Answers;
use ringkeeper_server::Buffers;
use rustix::io::Errno;
use rustix::net::{SendFlags, send};

use super::clients::{Clients, Id};
use super::commit::Commit;

const ENTRIES: u32 = 1024;
const COMPLETIONS: u32 = 8192;
/// The maximum number of calls that collect completions in one turn.
const ROUNDS: usize = 8;
/// The mask for a completion's kind: the top byte of its user data, above the client's slot and generation.
const ABOUT: u64 = 0xff << 56;
const ACCEPT: u64 = 1 << 56;
const BELL: u64 = 2 << 56;
const RECEIVE: u64 = 3 << 56;
const SEND: u64 = 4 << 56;
/// A poll for free space in a socket's send buffer.
const ROOM: u64 = 5 << 56;
/// A shutdown or close, whose result is ignored.
const FAREWELL: u64 = 6 << 56;

/// The event loop's state for one connection.
#[derive(Default)]
struct Link {
    /// The number of bytes sent, if the last send was partial.
    took: Option<usize>,
    /// The send buffer is full. A pending poll reports when it has space again.
    full: bool,
}

struct Engine<'a> {
    ring: IoUring,
    buffers: Buffers,
    listener: TcpListener,
    commit: Commit,
    answers: &'a Answers,
    clients: Clients<Link>,
    /// Clients that may have something to send.
    dirty: Vec<Id>,
    /// The sends of this turn, with their lengths.
    sends: Vec<(Id, usize)>,
    /// The buffer for reading the eventfd.
    bell_word: Box<[u8; 8]>,
}

/// Runs the event loop until an error occurs.
pub(super) fn serve(listener: TcpListener, commit: Commit, answers: &Answers) -> io::Result<()> {
    let ring = ring()?;
    let mut engine = Engine {
        buffers: Buffers::register(&ring.submitter())?,
        ring,
        listener,
        commit,
        answers,
        clients: Clients::new(),
        dirty: Vec::new(),
        sends: Vec::new(),
        bell_word: Box::default(),
    };
    engine.accept()?;
    engine.await_bell()?;
    let mut completions = Vec::with_capacity(COMPLETIONS as usize);
    loop {
        engine.wait()?;
        completions.extend(engine.ring.completion());
        engine.settle_sends(&completions)?;
        for completion in completions.drain(..) {
            engine.complete(&completion)?;
        }
        engine.buffers.publish();
        engine.commit.depart(&mut engine.clients, &mut engine.dirty)?;
        Commit::hold(&mut engine.clients, &mut engine.dirty);
        engine.flush()?;
    }
}

/// Creates a single-issuer ring with deferred task work. Falls back to a plain ring before Linux 6.1.
fn ring() -> io::Result<IoUring> {
    let mut builder = IoUring::builder();
    builder.setup_cqsize(COMPLETIONS).setup_submit_all();
    let mut one_thread = builder.clone();
    one_thread.setup_single_issuer().setup_defer_taskrun().setup_taskrun_flag();
    one_thread.build(ENTRIES).or_else(|_| builder.build(ENTRIES))
}

fn user_data(about: u64, id: Id) -> u64 {
    about | u64::from(id.slot) << 32 | u64::from(id.generation)
}

/// A client's slot number is its file descriptor.
fn fd(id: Id) -> Fd {
    Fd(id.slot as i32)
}

fn id(user_data: u64) -> Id {
    Id { slot: (user_data >> 32) as u32 & 0xff_ffff, generation: user_data as u32 }
}

impl Engine<'_> {
    fn push(&mut self, entry: squeue::Entry) -> io::Result<()> {
        // SAFETY: each buffer outlives its request. `bell_word` lives as long as the ring. A send finishes during its
        // submission, and no reply buffer changes between `flush` and `wait`.
        while unsafe { self.ring.submission().push(&entry) }.is_err() {
            self.ring.submit()?;
        }
        Ok(())
    }

    fn accept(&mut self) -> io::Result<()> {
        let entry = opcode::AcceptMulti::new(Fd(self.listener.as_raw_fd())).build();
        self.push(entry.user_data(ACCEPT))
    }

    fn await_bell(&mut self) -> io::Result<()> {
        let bell = Fd(self.commit.bell().as_raw_fd());
        let entry = opcode::Read::new(bell, self.bell_word.as_mut_ptr(), 8).build();
        self.push(entry.user_data(BELL))
    }

    fn receive(&mut self, id: Id) -> io::Result<()> {
        let entry = opcode::RecvMulti::new(fd(id), Buffers::GROUP).build();
        self.push(entry.user_data(user_data(RECEIVE, id)))
    }

    /// Submits the queued entries and waits for a completion.
    fn wait(&mut self) -> io::Result<()> {
        // Since Linux 6.13, a call that slept delivers one completion, and each further call about twenty.
        let mut wanted = 1;
        for _ in 0..ROUNDS {
            match self.ring.submit_and_wait(wanted) {
                Err(e) if e.kind() != io::ErrorKind::Interrupted => return Err(e),
                _ => {}
            }
            if !self.ring.submission().taskrun() {
                break;
            }
            // This many completions are already queued, so the next call does not block.
            wanted = self.ring.completion().len();
        }
        Ok(())
    }

    /// Records the results of this turn's sends. Only partial and failed sends have a completion.
    fn settle_sends(&mut self, completions: &[cqueue::Entry]) -> io::Result<()> {
        for completion in completions.iter().filter(|completion| completion.user_data() & ABOUT == SEND) {
            if let Some(client) = self.clients.get(id(completion.user_data())) {
                client.link.took = Some(completion.result().max(0) as usize);
            }
        }
        let mut sends = std::mem::take(&mut self.sends);
        for (id, length) in sends.drain(..) {
            let Some(client) = self.clients.get(id) else { continue };
            let took = client.link.took.take();
            client.link.full = took.is_some();
            client.note_sent(took.unwrap_or(length));
            if client.link.full {
                let entry = opcode::PollAdd::new(fd(id), libc::POLLOUT as u32).build();
                self.push(entry.user_data(user_data(ROOM, id)))?;
            }
        }
        self.sends = sends;
        Ok(())
    }

    fn complete(&mut self, completion: &cqueue::Entry) -> io::Result<()> {
        let (data, result) = (completion.user_data(), completion.result());
        match data & ABOUT {
            ACCEPT => self.accepted(result, cqueue::more(completion.flags())),
            BELL => {
                self.commit.land(&mut self.clients, &mut self.dirty)?;
                self.await_bell()
            }
            RECEIVE => self.received(id(data), completion),
            ROOM => {
                if let Some(client) = self.clients.get(id(data)) {
                    client.link.full = false;
                    self.dirty.push(id(data));
                }
                Ok(())
            }
            _ => Ok(()),
        }
    }

    fn accepted(&mut self, result: i32, more: bool) -> io::Result<()> {
        if result >= 0 {
            let id = self.clients.insert(result as u32, Link::default());
            self.receive(id)?;
        } else {
            eprintln!("dummy: a connection was not accepted: {}", io::Error::from_raw_os_error(-result));
        }
        if more { Ok(()) } else { self.accept() }
    }

    fn received(&mut self, id: Id, completion: &cqueue::Entry) -> io::Result<()> {
        let (result, more) = (completion.result(), cqueue::more(completion.flags()));
        if let Some(number) = cqueue::buffer_select(completion.flags()) {
            let bytes = self.buffers.filled(number, result.max(0) as usize);
            let is_request =
                self.clients.get(id).is_none_or(|client| self.commit.take(id, client, bytes, self.answers));
            self.buffers.give(number);
            self.dirty.push(id);
            if !is_request {
                let entry = opcode::Shutdown::new(fd(id), libc::SHUT_RDWR).build();
                self.push(entry.user_data(user_data(FAREWELL, id)))?;
            }
        }
        match result > 0 || result == -libc::ENOBUFS {
            true if more => Ok(()),
            // The multishot receive hit the kernel's limit or ran out of buffers. Return the buffers and restart it.
            true => {
                self.buffers.publish();
                self.receive(id)
            }
            false => self.end(id),
        }
    }

    /// Removes a client and closes its socket.
    fn end(&mut self, id: Id) -> io::Result<()> {
        if self.clients.remove(id).is_some() {
            let entry = opcode::Close::new(fd(id)).build();
            self.push(entry.user_data(user_data(FAREWELL, id)))?;
        }
        Ok(())
    }

    /// Queues the sends of a turn. If only one client has replies, sends them directly.
    fn flush(&mut self) -> io::Result<()> {
        let mut dirty = std::mem::take(&mut self.dirty);
        dirty.sort_unstable();
        dirty.dedup();
        if let [id] = dirty[..]
            && let Some(client) = self.clients.get(id).filter(|client| !client.link.full)
            && !client.sendable().is_empty()
        {
            // SAFETY: a client's descriptor is open until `end` has it closed.
            let socket = unsafe { BorrowedFd::borrow_raw(id.slot as i32) };
            match send(socket, client.sendable(), SendFlags::DONTWAIT | SendFlags::NOSIGNAL) {
                Ok(count) => client.note_sent(count),
                Err(Errno::AGAIN | Errno::INTR) => {}
                // The pending receive will report the broken connection.
                Err(_) => dirty.clear(),
            }
        }
        for id in dirty.drain(..) {
            let Some(client) = self.clients.get(id).filter(|client| !client.link.full) else { continue };
            let bytes = client.sendable();
            if bytes.is_empty() {
                continue;
            }
            // With MSG_WAITALL a partial send counts as a failure, so it posts a completion despite SKIP_SUCCESS.
            let flags = libc::MSG_DONTWAIT | libc::MSG_WAITALL | libc::MSG_NOSIGNAL;
            let entry = opcode::Send::new(fd(id), bytes.as_ptr(), bytes.len() as u32).flags(flags).build();
            self.sends.push((id, bytes.len()));
            let entry = entry.flags(squeue::Flags::SKIP_SUCCESS);
            self.push(entry.user_data(user_data(SEND, id)))?;
        }
        self.dirty = dirty;
        Ok(())
    }
}
