//! Stands in for `src/server/executor/sync.rs`: loom's types, and a model of the eventfd. A thread that waits for a
//! signal that never comes waits for ever, which loom reports as a deadlock.

use std::io;

pub use loom::sync::{Arc, Condvar, Mutex, MutexGuard, atomic};

pub struct Bell {
    rung: Mutex<bool>,
    changed: Condvar,
}

impl Bell {
    pub fn new() -> io::Result<Bell> {
        Ok(Bell { rung: Mutex::new(false), changed: Condvar::new() })
    }

    pub fn ring(&self) {
        *self.rung.lock().unwrap() = true;
        self.changed.notify_all();
    }

    /// Clears the signal.
    pub fn clear(&self) {
        *self.rung.lock().unwrap() = false;
    }

    /// Blocks until the bell is rung, as `epoll_wait` and `poll` do.
    pub fn wait(&self) {
        let mut rung = self.rung.lock().unwrap();
        while !*rung {
            rung = self.changed.wait(rung).unwrap();
        }
        *rung = false;
    }
}
