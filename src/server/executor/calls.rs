//! Errands of the control thread, on their way to the executor of a machine.

use std::sync::Arc;

use ringkeeper_console::control::{CallSender, MachineCall};
use ringkeeper_wire::base::Now;

use super::news::News;
use super::wake::Wake;

/// The executor's end. A turn without errands pays one load of a flag.
pub struct Errands<M, E>(Arc<News<MachineCall<M, E>>>);

impl<M: 'static, E: 'static> Errands<M, E> {
    pub fn new(executor: &Arc<Wake>) -> Errands<M, E> {
        Errands(Arc::new(News::new(executor.clone())))
    }

    /// The other end.
    pub fn courier(&self) -> CallSender<M, E> {
        let news = self.0.clone();
        Box::new(move |errand| news.tell([errand]))
    }

    pub fn are_there(&self) -> bool {
        self.0.are_there()
    }

    #[inline]
    pub fn run(&self, machine: &mut M, now: Now, out: &mut E) {
        if self.are_there() {
            let mut errands = Vec::new();
            self.0.take(&mut errands);
            errands.into_iter().for_each(|errand| errand(machine, now, out));
        }
    }
}
