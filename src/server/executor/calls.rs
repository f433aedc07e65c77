//! The queue through which the control thread runs calls on an executor's state machines.

use std::sync::Arc;

use ringkeeper_http::{CallSender, MachineCall};
use ringkeeper_wire::base::Now;

use super::queues::News;
use super::wake::Wake;

/// The executor's end of the control thread's calls. A turn without calls pays one load of a flag.
pub(crate) struct MachineCalls<M, E>(Arc<News<MachineCall<M, E>>>);

impl<M: 'static, E: 'static> MachineCalls<M, E> {
    pub(crate) fn new(executor: &Arc<Wake>) -> MachineCalls<M, E> {
        MachineCalls(Arc::new(News::new(executor.clone())))
    }

    /// The other end.
    pub(crate) fn sender(&self) -> CallSender<M, E> {
        let news = self.0.clone();
        Box::new(move |call| news.send([call]))
    }

    pub(crate) fn has_pending(&self) -> bool {
        self.0.has_pending()
    }

    #[inline]
    pub(crate) fn run(&self, machine: &mut M, now: Now, out: &mut E) {
        if self.has_pending() {
            let mut calls = Vec::new();
            self.0.take(&mut calls);
            calls.into_iter().for_each(|call| call(machine, now, out));
        }
    }
}
