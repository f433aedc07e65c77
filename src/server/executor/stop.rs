//! Coordinates the start and the stop of all executors: a phase that only moves forward, and a wake for each executor.
//!
//! The phase becomes:
//!
//! 1. `Running` when clients may connect, which on a standalone server is after its first durable journal write;
//! 2. `Leaving` on a stop signal;
//! 3. `Quiescing` when the member has handed over its leadership and clients;
//! 4. `Flushed` when every shard has stopped reading and the last writes are durable.
//!
//! A fatal error, such as a failed disk, leads to `Halted` from any phase.

use std::io;
use std::sync::PoisonError;

use super::sync::atomic::Ordering::SeqCst;
use super::sync::atomic::{AtomicU8, AtomicUsize};
use super::sync::{Arc, Bell, Mutex};
use super::wake::Wake;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
#[repr(u8)]
pub enum Phase {
    /// No client is served yet.
    Starting,
    Running,
    /// A member hands its leadership over, and sends its clients to the others.
    Leaving,
    /// Shards take in no new requests. Those that they have are ordered and logged.
    Quiescing,
    /// All requests are on disk and answered. The answers are sent, and the connections are closed.
    Flushed,
    /// The server cannot go on.
    Halted,
}

/// Why the server cannot go on.
#[derive(Clone, Debug)]
pub(crate) enum HaltReason {
    Failure(String),
    DataLost(String),
}

/// Shared by all executors and the thread that waits for signals.
pub struct Stop {
    phase: AtomicU8,
    /// The shards that may still send requests to the replica.
    active_shards: AtomicUsize,
    running_executors: AtomicUsize,
    wakes: Vec<Arc<Wake>>,
    halt_reason: Mutex<Option<HaltReason>>,
    /// Rung when clients are served, when the server halts, and when its last executor ends.
    pub bell: Bell,
}

impl Stop {
    pub fn new(wakes: Vec<Arc<Wake>>, shards: usize) -> io::Result<Arc<Stop>> {
        Ok(Arc::new(Stop {
            phase: AtomicU8::new(Phase::Starting as u8),
            active_shards: AtomicUsize::new(shards),
            running_executors: AtomicUsize::new(wakes.len()),
            wakes,
            halt_reason: Mutex::new(None),
            bell: Bell::new()?,
        }))
    }

    pub fn phase(&self) -> Phase {
        match self.phase.load(SeqCst) {
            0 => Phase::Starting,
            1 => Phase::Running,
            2 => Phase::Leaving,
            3 => Phase::Quiescing,
            4 => Phase::Flushed,
            _ => Phase::Halted,
        }
    }

    /// Moves forward to `phase`, never back, and wakes all executors.
    pub fn enter(&self, phase: Phase) {
        self.phase.fetch_max(phase as u8, SeqCst);
        self.wakes.iter().for_each(|wake| wake.wake());
    }

    /// Clients are served from now on, unless the server is already stopping.
    pub fn serve(&self) {
        self.enter(Phase::Running);
        self.bell.ring();
    }

    /// The server cannot go on. If there are several reasons, the first one is reported.
    pub fn halt(&self, halt_reason: String) {
        self.halt_reason.lock().unwrap_or_else(PoisonError::into_inner).get_or_insert(HaltReason::Failure(halt_reason));
        self.enter(Phase::Halted);
        self.bell.ring();
    }

    /// Like [`Stop::halt`], when files have vanished. That is a root cause, so it replaces any earlier reason.
    pub(crate) fn halt_for_lost_data(&self, halt_reason: String) {
        *self.halt_reason.lock().unwrap_or_else(PoisonError::into_inner) =
            Some(HaltReason::DataLost(halt_reason.clone()));
        self.halt(halt_reason);
    }

    pub fn why(&self) -> Option<String> {
        self.halt_reason().map(|(HaltReason::Failure(why) | HaltReason::DataLost(why))| why)
    }

    pub(crate) fn halt_reason(&self) -> Option<HaltReason> {
        self.halt_reason.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// A shard has read its last byte and sent its last mail.
    pub fn shard_is_drained(&self) {
        self.active_shards.fetch_sub(1, SeqCst);
        self.wakes.iter().for_each(|wake| wake.wake());
    }

    pub fn all_drained(&self) -> bool {
        self.active_shards.load(SeqCst) == 0
    }

    /// An executor's loop has ended.
    pub fn executor_ended(&self) {
        if self.running_executors.fetch_sub(1, SeqCst) == 1 {
            self.bell.ring();
        }
    }

    /// Whether the server has ended.
    pub fn has_ended(&self) -> bool {
        self.phase() == Phase::Halted || self.running_executors.load(SeqCst) == 0
    }

    /// Silences the bell until the next ring.
    pub(crate) fn clear_bell(&self) {
        self.bell.clear();
    }
}
