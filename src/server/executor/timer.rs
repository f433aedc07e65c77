//! A timer that a poller can watch.

use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::time::Duration;

use rustix::time::{Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, timerfd_create, timerfd_settime};

/// Becomes readable when its time has come.
pub struct Timer(OwnedFd);

impl Timer {
    pub fn new() -> io::Result<Timer> {
        Ok(Timer(timerfd_create(TimerfdClockId::Monotonic, TimerfdFlags::CLOEXEC | TimerfdFlags::NONBLOCK)?))
    }

    /// It rings once, after `delay`, which must not be zero.
    pub fn ring_after(&self, delay: Duration) {
        self.set(delay, Duration::ZERO);
    }

    /// It rings again and again, as long as [`Timer::hear`] follows each time.
    pub fn ring_every(&self, period: Duration) {
        self.set(period, period);
    }

    pub fn hear(&self) {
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
