//! Mailboxes between executors. Each has one sender and one receiver, and keeps the order of the messages. The sender
//! delivers one batch in each turn, and wakes the receiver only if it sleeps.
//!
//! ```text
//!   Outbox --(lock, append the turn's batch, unlock)--> [ queue ] --(lock, swap, unlock)--> Inbox
//!      |                                                                                     |
//!      +-- if the receiver sleeps: one eventfd write       space again: one write back  <----+
//! ```
//!
//! A lock that is taken twice in a turn costs less than an atomic for each message. A mailbox has a limit: messages
//! that do not fit stay with the sender ([`Outbox::is_blocked`]). Then the sender takes in no new work until there is
//! space.
//!
//! [`send_together`] delivers to several receivers atomically. Once one shard has shown a commit to a client, the
//! commit is in every other shard's mailbox too.
//!
//! A lazy message ([`push_lazy`]) is delivered like any other, but its receiver may sleep on. The receiver is woken
//! only if it is [attentive](set_attentive), or when the lazy messages in its mailbox amount to [`LAZY_WORK_MAX`].
//! This is used for commits that answer none of a shard's clients. A shard with watches is attentive, because any
//! commit may trigger a watch.

use std::collections::VecDeque;
use std::sync::PoisonError;
use std::time::{Duration, Instant};

use super::sync::atomic::AtomicUsize;
use super::sync::atomic::Ordering::{Acquire, Release};
use super::sync::{Arc, Mutex, MutexGuard};
use super::wake::Wake;

/// The number of queued znode changes that wakes a shard. It applies them before its next read, at about half a
/// microsecond each.
pub const LAZY_WORK_MAX: usize = 32;

struct Shared<T> {
    state: Mutex<Mail<T>>,
    /// The length of `state.queue`. With it the receiver can see an empty mailbox without the lock.
    queue_length: AtomicUsize,
    capacity: usize,
    receiver: Arc<Wake>,
    sender: Arc<Wake>,
}

struct Mail<T> {
    queue: Vec<T>,
    /// The sender has more messages, and must be woken when there is space.
    sender_needs_space: bool,
    /// When the receiver was first woken for this queue.
    first_wake_at: Option<Instant>,
    /// The number of znode changes in the queue's lazy messages.
    lazy_changes: usize,
    /// Whether lazy messages wake the receiver too.
    wakes_on_lazy: bool,
}

impl<T> Shared<T> {
    fn lock(&self) -> MutexGuard<'_, Mail<T>> {
        // A poisoned lock means a thread died while appending; the process is aborting anyway.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The sending end.
pub struct Outbox<T> {
    shared: Arc<Shared<T>>,
    batch: VecDeque<T>,
    blocked: bool,
    /// The lazy messages of the batch.
    lazy: Lazy,
}

#[derive(Default)]
struct Lazy {
    message_count: usize,
    change_count: usize,
}

/// The receiving end.
pub struct Inbox<T> {
    shared: Arc<Shared<T>>,
    /// An empty vector that is swapped with the queue, so that draining allocates nothing.
    drain_buffer: Vec<T>,
    /// For the metrics: the number of batches that woke the receiver, and their total wait.
    waits: (u64, Duration),
    /// As in [`Mail`], to be read without the lock.
    wakes_on_lazy: bool,
}

/// A mailbox for at most `capacity` undelivered messages, from the executor of `sender` to that of `receiver`.
pub fn mailbox<T>(capacity: usize, sender: &Arc<Wake>, receiver: &Arc<Wake>) -> (Outbox<T>, Inbox<T>) {
    assert!(capacity > 0);
    let shared = Arc::new(Shared {
        state: Mutex::new(Mail {
            queue: Vec::new(),
            sender_needs_space: false,
            first_wake_at: None,
            lazy_changes: 0,
            wakes_on_lazy: true,
        }),
        queue_length: AtomicUsize::new(0),
        capacity,
        receiver: receiver.clone(),
        sender: sender.clone(),
    });
    let outbox = Outbox { shared: shared.clone(), batch: VecDeque::new(), blocked: false, lazy: Lazy::default() };
    (outbox, Inbox { shared, drain_buffer: Vec::new(), waits: Default::default(), wakes_on_lazy: true })
}

impl<T> Outbox<T> {
    /// Adds a message to the batch that [`Outbox::send`] delivers.
    pub fn push(&mut self, message: T) {
        self.batch.push_back(message);
    }

    /// Delivers as many messages of the batch as fit, with at most one wake. Returns their number.
    pub fn send(&mut self) -> usize {
        if self.batch.is_empty() {
            self.blocked = false;
            return 0;
        }
        self.lazy = Lazy::default();
        let mut state = self.shared.lock();
        let free_slots = self.shared.capacity.saturating_sub(state.queue.len());
        let count = free_slots.min(self.batch.len());
        state.queue.extend(self.batch.drain(..count));
        state.first_wake_at.get_or_insert_with(Instant::now);
        self.blocked = !self.batch.is_empty();
        state.sender_needs_space = self.blocked;
        self.shared.queue_length.store(state.queue.len(), Release);
        drop(state);
        if count > 0 {
            self.shared.receiver.wake();
        }
        count
    }

    /// How many messages wait at the sender for space.
    pub(crate) fn backlog(&self) -> usize {
        self.batch.len()
    }

    /// Whether some messages of the last batch did not fit. The sender should take in no new work. It is woken when
    /// there is space.
    pub fn is_blocked(&self) -> bool {
        self.blocked
    }
}

/// As [`Outbox::push`], for a message for which [`send_together`] need not wake the receiver.
pub fn push_lazy<T>(outbox: &mut Outbox<T>, message: T, change_count: usize) {
    outbox.push(message);
    outbox.lazy.message_count += 1;
    outbox.lazy.change_count += change_count;
}

/// Sets whether lazy messages wake this receiver. The receiver must look for mail once more before it sleeps.
pub fn set_attentive<T>(inbox: &mut Inbox<T>, wakes_on_lazy: bool) {
    if std::mem::replace(&mut inbox.wakes_on_lazy, wakes_on_lazy) != wakes_on_lazy {
        inbox.shared.lock().wakes_on_lazy = wakes_on_lazy;
    }
}

/// Delivers the batches of all outboxes at the same moment. If one of them does not fit, none is delivered, and these
/// outboxes are blocked. Receivers that got only lazy messages are woken last. Returns the number of messages.
///
/// All mailboxes are locked meanwhile. So when one receiver has its message, the mailboxes of the others show theirs
/// ([`Inbox::has_mail`]). `tests/components/loom` checks this in every order of threads.
pub fn send_together<'a, T: 'a>(outboxes: impl Iterator<Item = &'a mut Outbox<T>>) -> usize {
    let mut locked: Vec<_> = outboxes
        .filter(|outbox| !outbox.batch.is_empty())
        .map(|Outbox { shared, batch, blocked, lazy }| (&**shared, shared.lock(), batch, blocked, lazy))
        .collect();
    let mut fits = true;
    for (shared, state, batch, ..) in &mut locked {
        // A batch that is larger than the mailbox fits if the mailbox is empty. Otherwise it could never be delivered.
        state.sender_needs_space = !state.queue.is_empty() && state.queue.len() + batch.len() > shared.capacity;
        fits &= !state.sender_needs_space;
    }
    let mut sent = 0;
    let mut to_wake = VecDeque::new();
    for (shared, state, batch, blocked, lazy) in &mut locked {
        **blocked = !fits;
        if !fits {
            // Wake the full receiver, which may be asleep on a queue of lazy messages.
            to_wake.extend(state.sender_needs_space.then_some(*shared));
            continue;
        }
        let lazy = std::mem::take(*lazy);
        let is_urgent = lazy.message_count < batch.len();
        sent += batch.len();
        state.queue.extend(batch.drain(..));
        state.lazy_changes += lazy.change_count;
        shared.queue_length.store(state.queue.len(), Release);
        if is_urgent {
            to_wake.push_front(*shared);
        } else if state.wakes_on_lazy || state.lazy_changes >= LAZY_WORK_MAX {
            to_wake.push_back(*shared);
        } else {
            continue;
        }
        state.first_wake_at.get_or_insert_with(Instant::now);
    }
    drop(locked); // Nothing is locked any more.
    to_wake.iter().for_each(|shared| shared.receiver.wake());
    sent
}

impl<T> Inbox<T> {
    /// Whether a message waits.
    pub fn has_mail(&self) -> bool {
        self.shared.queue_length.load(Acquire) > 0
    }

    /// Takes all waiting messages, oldest first.
    pub fn drain(&mut self) -> std::vec::Drain<'_, T> {
        debug_assert!(self.drain_buffer.is_empty());
        if self.has_mail() {
            let mut state = self.shared.lock();
            std::mem::swap(&mut state.queue, &mut self.drain_buffer);
            self.shared.queue_length.store(0, Release);
            let (sender_needs_space, first_wake_at) =
                (std::mem::take(&mut state.sender_needs_space), state.first_wake_at.take());
            state.lazy_changes = 0;
            drop(state);
            self.waits.0 += u64::from(first_wake_at.is_some());
            self.waits.1 += first_wake_at.map_or(Duration::ZERO, |first_wake_at| first_wake_at.elapsed());
            if sender_needs_space {
                self.shared.sender.wake();
            }
        }
        self.drain_buffer.drain(..)
    }
}

/// For how many batches the receiver was woken since the last call, and the sum of their waits.
pub(crate) fn take_waits<T>(inbox: &mut Inbox<T>) -> (u64, Duration) {
    std::mem::take(&mut inbox.waits)
}

/// How messages reach another state machine.
pub(crate) enum Route<T> {
    /// The receiver is on this executor.
    Local,
    Remote(Outbox<T>),
}

impl<T> Route<T> {
    /// Whether all mail has been delivered. If not, tries once more.
    pub(crate) fn has_room(&mut self) -> bool {
        match self {
            Route::Local => true,
            Route::Remote(outbox) => {
                if outbox.is_blocked() {
                    outbox.send();
                }
                !outbox.is_blocked()
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_does_not_fit_stays_with_the_sender_in_order() {
        let (here, there) = (Wake::new().unwrap(), Wake::new().unwrap());
        let (mut outbox, mut inbox) = mailbox(3, &here, &there);
        (0..5).for_each(|n| outbox.push(n));
        assert_eq!(outbox.send(), 3);
        assert!(outbox.is_blocked());
        assert_eq!(inbox.drain().collect::<Vec<_>>(), [0, 1, 2]);
        outbox.push(5);
        assert_eq!(outbox.send(), 3);
        assert!(!outbox.is_blocked());
        assert_eq!(inbox.drain().collect::<Vec<_>>(), [3, 4, 5]);
        assert!(!inbox.has_mail());
    }

    #[test]
    fn together_means_all_or_nobody() {
        let (here, there) = (Wake::new().unwrap(), Wake::new().unwrap());
        let (mut first, mut first_end) = mailbox(2, &here, &there);
        let (mut second, mut second_end) = mailbox(2, &here, &there);
        let (mut idle, idle_end) = mailbox(2, &here, &there);
        (0..2).for_each(|n| first.push(n));
        second.push(0);
        assert_eq!(send_together([&mut first, &mut second, &mut idle].into_iter()), 3);
        first.push(2);
        second.push(1);
        assert_eq!(send_together([&mut first, &mut second, &mut idle].into_iter()), 0);
        assert!(first.is_blocked() && second.is_blocked() && !idle.is_blocked());
        assert_eq!(
            second_end.drain().collect::<Vec<_>>(),
            [0],
            "the first has no room, so the second is not told either"
        );
        assert_eq!(first_end.drain().collect::<Vec<_>>(), [0, 1]);
        (3..6).for_each(|n| first.push(n));
        assert_eq!(
            send_together([&mut first, &mut second, &mut idle].into_iter()),
            5,
            "an empty mailbox takes any batch"
        );
        assert!(!first.is_blocked() && !idle_end.has_mail());
        assert_eq!((first_end.drain().count(), second_end.drain().count()), (4, 1));
    }

    #[test]
    fn lazy_messages_are_visible_at_once_and_wake_only_when_they_add_up_or_block_the_sender() {
        use rustix::event::{PollFd, PollFlags, Timespec, poll};
        for (capacity, without_wake) in [(1000, LAZY_WORK_MAX - 1), (3, 3)] {
            let (here, there) = (Wake::new().unwrap(), Wake::new().unwrap());
            let (mut outbox, mut inbox) = mailbox(capacity, &here, &there);
            set_attentive(&mut inbox, false);
            there.prepare_to_sleep();
            for n in 0..=without_wake {
                push_lazy(&mut outbox, n, 1);
                send_together([&mut outbox].into_iter());
                let rings = poll(&mut [PollFd::new(there.bell(), PollFlags::IN)], Some(&Timespec::default())).unwrap();
                assert_eq!((inbox.has_mail(), rings == 1), (true, n == without_wake), "message {n}");
            }
        }
    }

    /// One thread sends, the other receives and sleeps when its mailbox is empty. If a wake were lost, the test would
    /// fail.
    #[test]
    fn no_wake_is_lost_between_two_threads() {
        const COUNT: u64 = 200_000;
        let (here, there) = (Wake::new().unwrap(), Wake::new().unwrap());
        let (mut outbox, mut inbox) = mailbox::<u64>(64, &here, &there);
        let receiver_wake = there.clone();
        let receiver = std::thread::spawn(move || {
            let mut expected = 0;
            while expected < COUNT {
                for n in inbox.drain() {
                    assert_eq!(n, expected);
                    expected += 1;
                }
                sleep(&receiver_wake, || !inbox.has_mail() && expected < COUNT);
            }
        });
        for n in 0..COUNT {
            outbox.push(n);
            outbox.send();
            while outbox.is_blocked() {
                here.prepare_to_sleep();
                outbox.send();
                if outbox.is_blocked() {
                    wait(&here);
                }
                here.awake();
                outbox.send();
            }
        }
        receiver.join().unwrap();
    }

    fn sleep(wake: &Wake, still_nothing: impl Fn() -> bool) {
        wake.prepare_to_sleep();
        if still_nothing() {
            wait(wake);
        }
        wake.awake();
    }

    fn wait(wake: &Wake) {
        use rustix::event::{PollFd, PollFlags, Timespec, poll};
        let timeout = Timespec { tv_sec: 20, tv_nsec: 0 };
        let mut fds = [PollFd::new(wake.bell(), PollFlags::IN)];
        assert_eq!(poll(&mut fds, Some(&timeout)).unwrap(), 1, "a wake was lost");
        wake.bell().clear();
    }
}
