//! The thread that calls the user's listener, so that no listener can delay a ping.

use std::collections::VecDeque;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};
use std::thread::{self, ThreadId};
use std::time::{Duration, Instant};

use super::Event;

/// A thread that receives a reply first waits for the listener to handle earlier events. But the listener may itself be
/// waiting for that thread. To avoid a deadlock, the wait ends once the oldest unfinished task is this old.
const LAG_MAX: Duration = Duration::from_millis(500);

pub(crate) type Listener = Box<dyn FnMut(Event) + Send>;

pub(crate) enum Task {
    Deliver(Event),
    /// This listener gets the events that follow.
    Replace(Listener),
}

#[derive(Default)]
pub(crate) struct EventQueue {
    state: Mutex<QueueState>,
    changed: Condvar,
}

#[derive(Default)]
struct QueueState {
    /// Each task with the time at which it was queued.
    tasks: VecDeque<(Instant, Task)>,
    running_task_queued_at: Option<Instant>,
    /// The thread that runs the listener.
    thread: Option<ThreadId>,
    is_closed: bool,
}

impl EventQueue {
    fn state(&self) -> MutexGuard<'_, QueueState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn push(&self, task: Task) {
        self.state().tasks.push_back((Instant::now(), task));
        self.changed.notify_all();
    }

    /// The thread ends when the queued tasks are done.
    pub(crate) fn close(&self) {
        self.state().is_closed = true;
        self.changed.notify_all();
    }

    /// Waits until the tasks that are queued now are done, but no longer than `timeout`. The listener does not wait for
    /// itself.
    pub(crate) fn wait_for_listener(&self, timeout: Duration) {
        let mut state = self.state();
        if state.running_task_queued_at.is_none() && state.tasks.is_empty() {
            return;
        }
        let began = Instant::now();
        while let Some(oldest) = state.running_task_queued_at.or(state.tasks.front().map(|(queued, _)| *queued)) {
            let time_left = LAG_MAX.saturating_sub(oldest.elapsed()).min(timeout.saturating_sub(began.elapsed()));
            let is_listener = state.thread == Some(thread::current().id());
            if oldest > began || time_left.is_zero() || is_listener || state.is_closed {
                return;
            }
            state = self.changed.wait_timeout(state, time_left).unwrap_or_else(PoisonError::into_inner).0;
        }
    }

    /// The body of the thread.
    pub(crate) fn run(&self) {
        self.state().thread = Some(thread::current().id());
        let mut listener: Listener = Box::new(drop);
        while let Some(task) = self.next_task() {
            match task {
                Task::Replace(new) => listener = new,
                // Keep going after a panic, which the panic hook reports. A later event may announce a lost session.
                Task::Deliver(event) => drop(catch_unwind(AssertUnwindSafe(|| listener(event)))),
            }
        }
    }

    fn next_task(&self) -> Option<Task> {
        let mut state = self.state();
        state.running_task_queued_at = None;
        self.changed.notify_all();
        loop {
            if let Some((queued, task)) = state.tasks.pop_front() {
                state.running_task_queued_at = Some(queued);
                return Some(task);
            }
            if state.is_closed {
                return None;
            }
            state = self.changed.wait(state).unwrap_or_else(PoisonError::into_inner);
        }
    }
}
