//! Parks the thread of the background disk tasks while none of them has work. The kernel counts a thread that sleeps in
//! glommio's io_uring as waiting for a disk, so an idle server would otherwise show a whole CPU of iowait.
//!
//! Each disk task has an [`IdleWaker`], and so has the main task, which parks the thread. A second thread wakes the
//! main task periodically, to work around lost wakeups in glommio. It does so less often while the thread is parked.

use std::future;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::SeqCst;
use std::task::{Context, Poll, Wake, Waker};
use std::thread::{self, Thread};

/// A task's waker that also ends the sleep of its thread.
pub(super) struct IdleWaker {
    is_idle: AtomicBool,
    /// The thread is parked, and [`IdleWaker::take_newly_parked`] has not reported that yet.
    is_newly_parked: AtomicBool,
    task: Waker,
    /// The task that runs [`IdleWaker::park_while_idle`].
    main: Waker,
    thread: Thread,
}

impl Wake for IdleWaker {
    fn wake(self: Arc<Self>) {
        self.is_idle.store(false, SeqCst);
        self.task.wake_by_ref();
        self.thread.unpark();
    }
}

impl IdleWaker {
    /// Call this on the executor.
    pub(super) fn new(task: Waker, main: Waker) -> Arc<IdleWaker> {
        Arc::new(IdleWaker {
            is_idle: AtomicBool::new(false),
            is_newly_parked: AtomicBool::new(false),
            task,
            main,
            thread: thread::current(),
        })
    }

    /// Awaits `next_request`, and marks the task as idle meanwhile.
    pub(super) async fn idle<T>(self: &Arc<Self>, next_request: impl Future<Output = T>) -> T {
        let (mut next_request, waker) = (pin!(next_request), Waker::from(self.clone()));
        future::poll_fn(|_| {
            self.is_idle.store(true, SeqCst);
            let polled = next_request.as_mut().poll(&mut Context::from_waker(&waker));
            match polled {
                Poll::Ready(_) => self.is_idle.store(false, SeqCst),
                // Let the main task check whether all tasks are idle now.
                Poll::Pending => self.main.wake_by_ref(),
            }
            polled
        })
        .await
    }

    /// For the periodic thread: whether to skip this wakeup and take a long pause. True once each time the disk thread
    /// parks.
    pub(super) fn take_newly_parked(&self) -> bool {
        self.is_newly_parked.swap(false, SeqCst)
    }

    /// For the main task: blocks the thread while all `tasks` are idle, until one of them or `self` is woken.
    /// Returns true if the periodic thread began its long pause meanwhile. The caller must then interrupt that pause.
    pub(super) fn park_while_idle<'a>(&'a self, tasks: impl Iterator<Item = &'a IdleWaker> + Clone) -> bool {
        self.is_newly_parked.store(true, SeqCst);
        self.is_idle.store(true, SeqCst);
        while tasks.clone().chain([self]).all(|idle_waker| idle_waker.is_idle.load(SeqCst)) {
            thread::park();
        }
        !self.take_newly_parked()
    }
}
