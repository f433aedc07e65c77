//! Long scans in short machine calls. All browsers together get one slice a millisecond, so clients keep their
//! executors.

use std::time::Duration;

use ringkeeper_machines::shard::Shard;

use super::Console;
use crate::control::Failure;

/// The timer rounds it up to the next millisecond.
const REST: Duration = Duration::from_micros(100);

impl Console {
    /// Takes a slice from the shard of this number. Every shard has the whole tree.
    pub(super) async fn slice<T: Send + 'static>(
        &self,
        shard: usize,
        take: impl FnOnce(&Shard) -> T + Send + 'static,
    ) -> Result<T, Failure> {
        let _turn = self.state.slicing.lock().await;
        let slice = self.control.machines.shard_at(shard, move |shard, _, _| take(shard)).await?;
        tokio::time::sleep(REST).await;
        Ok(slice)
    }

    /// Gives `sink` all that `take` shows, slice by slice and shard by shard.
    pub(super) async fn scan_shards<T: Send + 'static>(
        &self,
        take: impl Fn(&Shard, u32) -> (Vec<T>, Option<u32>) + Clone + Send + 'static,
        mut sink: impl FnMut(T),
    ) -> Result<(), Failure> {
        for shard in 0..self.control.machines.shard_count()? {
            let mut next = Some(0);
            while let Some(from) = next {
                let take = take.clone();
                let (found, after) = self.slice(shard, move |shard| take(shard, from)).await?;
                found.into_iter().for_each(&mut sink);
                next = after;
            }
        }
        Ok(())
    }
}
