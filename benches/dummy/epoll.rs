//! The epoll event loop of the dummy. The loop is edge-triggered, and normally makes one receive and one send per
//! client in each iteration.

use std::io;
use std::net::TcpListener;
use std::os::fd::{AsRawFd, BorrowedFd, OwnedFd};

use ringkeeper_bench::answers::Answers;
use rustix::buffer::spare_capacity;
use rustix::event::epoll;
use rustix::io::Errno;
use rustix::net::{RecvFlags, SendFlags, recv, send};

use super::clients::{Client, Clients, Id};
use super::commit::Commit;

pub(super) const LISTENER: u64 = u64::MAX;
pub(super) const BELL: u64 = u64::MAX - 1;
/// The flags that show that the peer has closed the connection, or that it has failed.
pub(super) const ENDS: epoll::EventFlags =
    epoll::EventFlags::RDHUP.union(epoll::EventFlags::HUP).union(epoll::EventFlags::ERR);
/// The events for which a connection is registered.
pub(super) const SOCKET_EVENTS: epoll::EventFlags =
    epoll::EventFlags::IN.union(epoll::EventFlags::OUT).union(epoll::EventFlags::RDHUP).union(epoll::EventFlags::ET);
/// Events taken from the kernel with one call.
pub(super) const EVENTS_MAX: usize = 1024;
/// The size of the receive buffer. All clients share one buffer, so that it stays in the CPU cache.
pub(super) const SCRATCH_BYTES: usize = 64 << 10;

/// Runs the event loop until an error occurs.
pub(super) fn serve(listener: TcpListener, mut commit: Commit, answers: &Answers) -> io::Result<()> {
    let epoll = create(&listener, commit.bell())?;
    let mut clients: Clients<OwnedFd> = Clients::new();
    let mut events = Vec::with_capacity(EVENTS_MAX);
    let mut scratch = vec![0; SCRATCH_BYTES];
    let mut dirty = Vec::new();
    loop {
        wait(&epoll, &mut events)?;
        for event in events.drain(..) {
            match event.data.u64() {
                LISTENER => accept(&listener, &epoll, &mut clients)?,
                BELL => commit.land(&mut clients, &mut dirty)?,
                token => {
                    let (id, flags) = (id(token), event.flags);
                    let ended = flags.intersects(ENDS);
                    let take = |client: &mut Client<OwnedFd>, bytes: &[u8]| commit.take(id, client, bytes, answers);
                    if !receive(id, ended, &mut clients, &mut scratch, take) {
                        clients.remove(id);
                    }
                    dirty.push(id);
                }
            }
        }
        // Submit the batch first, so that the disk works while the replies to reads are sent.
        commit.depart(&mut clients, &mut dirty)?;
        Commit::hold(&mut clients, &mut dirty);
        for id in dirty.drain(..) {
            flush(id, &mut clients);
        }
    }
}

/// Creates an epoll instance that watches the listener and the bell.
pub(super) fn create(listener: &TcpListener, bell: BorrowedFd<'_>) -> io::Result<OwnedFd> {
    listener.set_nonblocking(true)?;
    let epoll = epoll::create(epoll::CreateFlags::CLOEXEC)?;
    let edge = epoll::EventFlags::IN | epoll::EventFlags::ET;
    epoll::add(&epoll, listener, epoll::EventData::new_u64(LISTENER), edge)?;
    // Each write to the eventfd triggers a new edge, so the eventfd never needs to be read.
    epoll::add(&epoll, bell, epoll::EventData::new_u64(BELL), edge)?;
    Ok(epoll)
}

fn token(id: Id) -> u64 {
    u64::from(id.slot) << 32 | u64::from(id.generation)
}

pub(super) fn id(token: u64) -> Id {
    Id { slot: (token >> 32) as u32, generation: token as u32 }
}

pub(super) fn wait(epoll: &OwnedFd, events: &mut Vec<epoll::Event>) -> io::Result<()> {
    match epoll::wait(epoll, spare_capacity(events), None) {
        Ok(_) | Err(Errno::INTR) => Ok(()),
        Err(error) => Err(error.into()),
    }
}

pub(super) fn accept(listener: &TcpListener, epoll: &OwnedFd, clients: &mut Clients<OwnedFd>) -> io::Result<()> {
    loop {
        match listener.accept() {
            Ok((stream, _)) => {
                // File descriptors are small and are reused, so they can serve as slot numbers.
                let slot = stream.as_raw_fd() as u32;
                let id = clients.insert(slot, stream.into());
                let client = clients.get(id).expect("inserted above");
                epoll::add(epoll, &client.link, epoll::EventData::new_u64(token(id)), SOCKET_EVENTS)?;
            }
            Err(e) if e.kind() == io::ErrorKind::WouldBlock => return Ok(()),
            Err(e) if e.kind() == io::ErrorKind::Interrupted => {}
            Err(e) => return Err(e),
        }
    }
}

/// Passes all available bytes to `take`, which says whether they are valid. Returns false if the connection must be
/// closed.
pub(super) fn receive(
    id: Id,
    ended: bool,
    clients: &mut Clients<OwnedFd>,
    scratch: &mut [u8],
    mut take: impl FnMut(&mut Client<OwnedFd>, &[u8]) -> bool,
) -> bool {
    let Some(client) = clients.get(id) else { return true };
    loop {
        match recv(&client.link, &mut scratch[..], RecvFlags::DONTWAIT) {
            Ok((0, _)) => return false,
            Ok((count, _)) => {
                if !take(client, &scratch[..count]) {
                    return false;
                }
                // A short read has emptied the socket. If the peer has closed, read on to the end of the stream,
                // because no further event will report it.
                if count < scratch.len() && !ended {
                    return true;
                }
            }
            Err(Errno::AGAIN) => return true,
            Err(Errno::INTR) => {}
            Err(_) => return false,
        }
    }
}

/// Sends the replies that are ready. Errors are ignored, because a later event reports that the socket is writable
/// again or closed.
pub(super) fn flush(id: Id, clients: &mut Clients<OwnedFd>) {
    let Some(client) = clients.get(id) else { return };
    while !client.sendable().is_empty() {
        match send(&client.link, client.sendable(), SendFlags::DONTWAIT | SendFlags::NOSIGNAL) {
            Ok(count) => client.note_sent(count),
            Err(Errno::INTR) => {}
            Err(_) => return,
        }
    }
}
