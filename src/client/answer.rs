//! Hands the answer to a request from the session's thread to the caller. It costs one allocation, and no system call
//! unless the caller is asleep.

use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use super::Error;

/// The body of a reply, or why there is none.
pub(crate) type Answer = Result<Vec<u8>, Error>;

#[derive(Default)]
pub(crate) struct Slot {
    content: Mutex<Content>,
    filled: Condvar,
}

#[derive(Default)]
struct Content {
    answer: Option<Answer>,
    is_filled: bool,
    is_awaited: bool,
}

impl Slot {
    fn content(&self) -> MutexGuard<'_, Content> {
        self.content.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns whether a caller waits for it.
    fn fill(&self, answer: Answer) -> bool {
        let mut content = self.content();
        (content.answer, content.is_filled) = (Some(answer), true);
        content.is_awaited
    }

    /// `None` after the timeout, or if the answer has been taken already.
    pub(crate) fn take(&self, timeout: Duration) -> Option<Answer> {
        let mut content = self.content();
        if !content.is_filled {
            content.is_awaited = true;
            let waited = self.filled.wait_timeout_while(content, timeout, |content| !content.is_filled);
            content = waited.unwrap_or_else(PoisonError::into_inner).0;
        }
        content.answer.take()
    }
}

/// Fills all slots before it wakes anybody, so that a caller wakes once for a whole batch.
pub(crate) fn deliver(answers: impl IntoIterator<Item = (Arc<Slot>, Answer)>) {
    let awaited = answers.into_iter().filter_map(|(slot, answer)| slot.fill(answer).then_some(slot));
    for slot in Vec::from_iter(awaited) {
        slot.filled.notify_all();
    }
}
