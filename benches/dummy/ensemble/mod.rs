//! The event loop of a member of an ensemble of three dummies. The members do only what Zab's broadcast needs, so they
//! show the least cost of a replicated write.
//!
//! The roles are fixed, and there is no election or recovery. A zxid here numbers a whole batch of writes.
//!
//!     leader     proposes batches, and commits those that a quorum has
//!     follower   forwards its clients' writes, and acknowledges proposals
//!     link       the connection between the leader and a follower, and its messages
//!     log        group commit of proposals
//!     waiters    the clients that wait for a commit

mod follower;
mod leader;
mod link;
mod log;
mod waiters;

use std::io;
use std::net::TcpListener;
use std::os::fd::OwnedFd;

use ringkeeper_bench::answers::Answers;
use rustix::event::epoll::{self, EventData, EventFlags};

use super::clients::{Client, Clients, Id};
use super::commit::Commit;
use super::disk::{Batch, Disk};
use super::epoll::{self as engine, BELL, LISTENER};
use link::{Link, Message};
use log::Log;
use waiters::Waiters;

/// The epoll token of the first link. A member has at most two.
const LINKS: u64 = BELL - 2;

#[derive(Clone, Copy, PartialEq, Eq, Debug, clap::ValueEnum)]
pub(super) enum Role {
    Leader,
    Follower,
}

/// The state that the leader and a follower have in common.
struct Member {
    clients: Clients<OwnedFd>,
    /// Clients that may have something to send.
    dirty: Vec<Id>,
    /// The writes that have not been proposed or forwarded yet.
    writes: Batch,
    waiters: Waiters,
    log: Log,
}

/// What a role does in Zab's broadcast.
trait Broadcast {
    /// Records a message that arrived on the link with the index `from`.
    fn receive(&mut self, from: usize, message: Message<'_>, member: &mut Member) -> io::Result<()>;

    /// Queues the messages that are due, and releases the replies to committed writes.
    fn advance(&mut self, member: &mut Member, links: &mut [Link]) -> io::Result<()>;

    /// Whether every client waits for the log's next batch, and nothing older waits for this member.
    fn needs_only_the_disk(&self, member: &Member) -> bool;
}

/// A member that is connected to the other members, but does not serve yet.
pub(super) struct Joined {
    role: Role,
    links: Vec<Link>,
}

/// Waits until the leader has both followers, or until a follower has reached the leader at `port`.
pub(super) fn join(role: Role, port: u16) -> io::Result<Joined> {
    let links = match role {
        Role::Leader => Link::accept(port, leader::FOLLOWERS)?,
        Role::Follower => vec![Link::connect(port)?],
    };
    Ok(Joined { role, links })
}

impl Joined {
    /// Runs the event loop until an error occurs.
    pub(super) fn serve(self, listener: TcpListener, disk: Disk, answers: &Answers) -> io::Result<()> {
        // The real server's threads do the same. Otherwise it would beat the dummy on a CPU with busy neighbours.
        ringkeeper_server::ask_for_short_slices();
        let member = Member {
            clients: Clients::new(),
            dirty: Vec::new(),
            writes: Batch::new(),
            waiters: Waiters::default(),
            log: Log::new(disk),
        };
        match self.role {
            Role::Leader => member.serve(leader::Leader::default(), self.links, listener, answers),
            Role::Follower => member.serve(follower::Follower::default(), self.links, listener, answers),
        }
    }
}

impl Member {
    fn serve(
        mut self,
        mut role: impl Broadcast,
        mut links: Vec<Link>,
        listener: TcpListener,
        answers: &Answers,
    ) -> io::Result<()> {
        let epoll = engine::create(&listener, self.log.bell())?;
        for (token, socket) in (LINKS..).zip(links.iter().filter_map(Link::socket)) {
            epoll::add(&epoll, socket, EventData::new_u64(token), engine::SOCKET_EVENTS)?;
        }
        let mut events = Vec::with_capacity(engine::EVENTS_MAX);
        let mut scratch = vec![0; engine::SCRATCH_BYTES];
        loop {
            engine::wait(&epoll, &mut events)?;
            for event in events.drain(..) {
                let flags = event.flags;
                let ended = flags.intersects(engine::ENDS);
                match event.data.u64() {
                    LISTENER => engine::accept(&listener, &epoll, &mut self.clients)?,
                    BELL => self.log.land()?,
                    token @ LINKS..BELL => {
                        let from = (token - LINKS) as usize;
                        if flags.contains(EventFlags::OUT) {
                            links[from].note_room();
                        }
                        links[from].receive(ended, |message| role.receive(from, message, &mut self))?;
                    }
                    token => self.receive(engine::id(token), ended, answers, &mut scratch),
                }
            }
            self.finish_turn(&mut role, &mut links)?;
        }
    }

    /// Reads a client's requests, and collects its writes.
    fn receive(&mut self, id: Id, ended: bool, answers: &Answers, scratch: &mut [u8]) {
        let take = |client: &mut Client<OwnedFd>, bytes: &[u8]| {
            let starts_to_wait = client.take(bytes, answers, &mut self.writes);
            if starts_to_wait == Some(true) {
                self.waiters.add(id);
            }
            starts_to_wait.is_some()
        };
        if !engine::receive(id, ended, &mut self.clients, scratch, take) {
            self.clients.remove(id);
        }
        self.dirty.push(id);
    }

    /// Starts the turn's output, with the work that takes longest first: other members, the disk, and then replies.
    ///
    /// Like a single dummy, this thread writes the batch itself if no client needs serving meanwhile, which saves two
    /// context switches. Its own disk is then part of that batch's quorum.
    fn finish_turn(&mut self, role: &mut impl Broadcast, links: &mut [Link]) -> io::Result<()> {
        loop {
            role.advance(self, links)?;
            links.iter_mut().filter(|link| link.is_awaited()).for_each(Link::flush);
            let writes_itself = self.log.can_depart() && role.needs_only_the_disk(self);
            if !writes_itself {
                self.log.hand_over()?;
            }
            Commit::hold(&mut self.clients, &mut self.dirty);
            for id in self.dirty.drain(..) {
                engine::flush(id, &mut self.clients);
            }
            links.iter_mut().for_each(Link::flush);
            if !writes_itself {
                return Ok(());
            }
            self.log.write()?;
        }
    }
}
