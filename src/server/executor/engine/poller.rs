//! An epoll instance, which reports the descriptors that are ready, and a timer that it can report.

use std::io;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd, RawFd};
use std::time::Duration;

use rustix::buffer::spare_capacity;
use rustix::event::{Timespec, epoll};
use rustix::io::Errno;
use rustix::time::{Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, timerfd_create, timerfd_settime};

/// Reports the ready descriptors of one executor. It is edge triggered: it reports a descriptor once, and again only
/// after something new.
pub struct Poller {
    epoll: OwnedFd,
    /// Events of the last wait that have not been taken yet. The empty vector is kept for its capacity.
    events: Vec<epoll::Event>,
}

/// The events for which a descriptor is registered.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Interest {
    Read,
    ReadWrite,
}

/// One ready descriptor.
#[derive(Clone, Copy, Debug)]
pub struct Ready {
    pub token: u64,
    /// There is something to read: bytes, a connection, the end of the stream, or an error.
    pub readable: bool,
    pub writable: bool,
    /// The other side will send no more.
    pub ended: bool,
    /// Both directions are closed: no answer can be sent.
    pub broken: bool,
}

/// The flags for reading.
const READS: epoll::EventFlags = epoll::EventFlags::IN.union(epoll::EventFlags::RDHUP).union(epoll::EventFlags::ET);
/// The flags for writing. A socket is reported as writable once at the start, and then only after a send has filled it.
const WRITES: epoll::EventFlags = epoll::EventFlags::OUT.union(epoll::EventFlags::ET);

/// How many events one call takes from the kernel.
const EVENTS_MAX: usize = 1024;

impl Poller {
    pub fn new() -> io::Result<Poller> {
        let epoll = epoll::create(epoll::CreateFlags::CLOEXEC)?;
        Ok(Poller { epoll, events: Vec::with_capacity(EVENTS_MAX) })
    }

    /// Registers `source` until it is closed. Its events have this `token`.
    pub fn register(&self, source: impl AsFd, token: u64, interest: Interest) -> io::Result<()> {
        let flags = if interest == Interest::ReadWrite { READS | WRITES } else { READS };
        Ok(epoll::add(&self.epoll, source, epoll::EventData::new_u64(token), flags)?)
    }

    /// Stops reporting that a socket is readable. It is still reported when it has space, and when it is gone.
    pub(crate) fn pause_reads(&self, socket: impl AsFd, token: u64) -> io::Result<()> {
        Ok(epoll::modify(&self.epoll, socket, epoll::EventData::new_u64(token), WRITES)?)
    }

    /// Reports all events of a socket again, also if they are there already.
    pub(crate) fn resume_reads(&self, socket: impl AsFd, token: u64) -> io::Result<()> {
        Ok(epoll::modify(&self.epoll, socket, epoll::EventData::new_u64(token), READS | WRITES)?)
    }

    /// The epoll descriptor. It is readable while there are events.
    pub(crate) fn descriptor(&self) -> RawFd {
        self.epoll.as_raw_fd()
    }

    /// Appends the ready descriptors, without waiting. Returns whether these were all.
    pub fn poll(&mut self, out: &mut Vec<Ready>) -> io::Result<bool> {
        let zero = Timespec { tv_sec: 0, tv_nsec: 0 };
        self.fetch(Some(&zero))?;
        let all = self.events.len() < self.events.capacity();
        self.take_events(out);
        Ok(all)
    }

    /// Blocks the thread until a registered descriptor is ready, and keeps the events.
    pub fn wait(&mut self) -> io::Result<()> {
        self.fetch(None)
    }

    /// Whether the last wait has found events that have not been taken yet.
    pub(crate) fn has_events(&self) -> bool {
        !self.events.is_empty()
    }

    /// Appends the events that the last wait has found.
    pub(crate) fn take_events(&mut self, out: &mut Vec<Ready>) {
        out.extend(self.events.drain(..).map(ready));
    }

    fn fetch(&mut self, timeout: Option<&Timespec>) -> io::Result<()> {
        debug_assert!(self.events.is_empty(), "events must be taken before the next wait");
        match epoll::wait(&self.epoll, spare_capacity(&mut self.events), timeout) {
            Ok(_) | Err(Errno::INTR) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }
}

fn ready(event: epoll::Event) -> Ready {
    let flags = event.flags;
    let broken = flags.intersects(epoll::EventFlags::ERR | epoll::EventFlags::HUP);
    let ended = broken || flags.contains(epoll::EventFlags::RDHUP);
    Ready {
        token: event.data.u64(),
        readable: ended || flags.contains(epoll::EventFlags::IN),
        writable: flags.contains(epoll::EventFlags::OUT),
        ended,
        broken,
    }
}

/// Becomes readable when its time has come.
pub(crate) struct Timer(OwnedFd);

impl Timer {
    pub(crate) fn new() -> io::Result<Timer> {
        Ok(Timer(timerfd_create(TimerfdClockId::Monotonic, TimerfdFlags::CLOEXEC | TimerfdFlags::NONBLOCK)?))
    }

    /// Fires once, after `delay`, which must not be zero.
    pub(crate) fn fire_after(&self, delay: Duration) {
        self.set(delay, Duration::ZERO);
    }

    /// Fires periodically, as long as [`Timer::clear`] follows each time.
    pub(crate) fn fire_every(&self, period: Duration) {
        self.set(period, period);
    }

    pub(crate) fn clear(&self) {
        let _ = rustix::io::read(&self.0, &mut [0; 8]);
    }

    fn set(&self, first: Duration, period: Duration) {
        let [it_value, it_interval] = [first, period].map(|time| time.try_into().expect("not centuries"));
        let times = Itimerspec { it_interval, it_value };
        timerfd_settime(&self.0, TimerfdTimerFlags::empty(), &times).expect("a valid timer can be set");
    }
}

impl AsFd for Timer {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.as_fd()
    }
}
