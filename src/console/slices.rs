//! Splits the console's long scans into slices, each of which copies a little data from a shard. All browsers together
//! get at most one slice per millisecond, so that the shards keep serving their clients.

use std::time::Duration;

use ringkeeper_machines::shard::Shard;

use super::Console;
use ringkeeper_http::Failure;

/// The pause after each slice. The timer rounds it up to the next millisecond.
const PAUSE: Duration = Duration::from_micros(100);

impl Console {
    /// Takes a slice from the shard of this number. Every shard has the whole tree.
    pub(super) async fn read_shard<T: Send + 'static>(
        &self,
        shard: usize,
        take: impl FnOnce(&Shard) -> T + Send + 'static,
    ) -> Result<T, Failure> {
        let _guard = self.state.slicing.lock().await;
        let slice = self.control.machines.shard_at(shard, move |shard, _, _| take(shard)).await?;
        tokio::time::sleep(PAUSE).await;
        Ok(slice)
    }

    /// Passes every item of every shard to `sink`. `take` gets a cursor, and returns one slice and the next cursor.
    pub(super) async fn scan_shards<T: Send + 'static>(
        &self,
        take: impl Fn(&Shard, u32) -> (Vec<T>, Option<u32>) + Clone + Send + 'static,
        mut sink: impl FnMut(T),
    ) -> Result<(), Failure> {
        for shard in 0..self.control.machines.shard_count()? {
            let mut next = Some(0);
            while let Some(from) = next {
                let take = take.clone();
                let (found, after) = self.read_shard(shard, move |shard| take(shard, from)).await?;
                found.into_iter().for_each(&mut sink);
                next = after;
            }
        }
        Ok(())
    }
}
