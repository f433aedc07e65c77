//! The locks and atomics of the standard library. `tests/loom` builds the files that use them a second time, with
//! loom's types of the same names. Loom then tries every order in which threads may run.

pub use std::sync::{Arc, Condvar, Mutex, MutexGuard, atomic};
