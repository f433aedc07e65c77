//! A queue of clients that wait for expensive work, such as a TLS handshake or a Kerberos login.
//!
//! First in, first out is fair while the wait is short. When the wait nears the clients' timeout, all work would go to
//! clients that are about to give up. Under overload the newest client therefore goes first (adaptive LIFO), and older
//! clients wait until they are served or leave. Source addresses are served round-robin, so that one address cannot
//! starve the others.

use std::collections::{BTreeMap, VecDeque};

use ringkeeper_wire::base::Instant;

/// The queue is overloaded when it has not been empty for this long.
const OVERLOAD_MS: u64 = 100;
const LASTING_OVERLOAD_MS: u64 = 2_000;
/// How long a source is remembered after its last arrival. Under overload, a new source is served first.
const SOURCE_KEPT_MS: u64 = 500;

pub(crate) struct FairQueue<Source, Client> {
    /// The clients of each source, oldest first. `retain` keeps an empty queue for `SOURCE_KEPT_MS`. Otherwise a source
    /// whose clients keep leaving would count as new each time, and be served first.
    queues: BTreeMap<Source, Queue<Client>>,
    /// Each source in `queues`, the next one first.
    round_robin: VecDeque<Source>,
    count: usize,
    nonempty_since: Instant,
}

struct Queue<Client> {
    clients: VecDeque<Client>,
    last_arrival: Instant,
}

impl<Source: Ord + Copy, Client> FairQueue<Source, Client> {
    pub(crate) fn new() -> Self {
        FairQueue {
            queues: BTreeMap::new(),
            round_robin: VecDeque::new(),
            count: 0,
            nonempty_since: Instant::default(),
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.count == 0
    }

    pub(crate) fn len(&self) -> usize {
        self.count
    }

    pub(crate) fn is_overloaded(&self, now: Instant) -> bool {
        !self.is_empty() && now.millis_since(self.nonempty_since) > OVERLOAD_MS
    }

    pub(crate) fn has_lasting_overload(&self, now: Instant) -> bool {
        !self.is_empty() && now.millis_since(self.nonempty_since) > LASTING_OVERLOAD_MS
    }

    pub(crate) fn enter(&mut self, source: Source, client: Client, now: Instant) {
        if self.is_empty() {
            self.nonempty_since = now;
        }
        let queue = self.queues.entry(source).or_insert_with(|| {
            self.round_robin.insert(
                if now.millis_since(self.nonempty_since) > OVERLOAD_MS { 0 } else { self.round_robin.len() },
                source,
            );
            Queue { clients: VecDeque::new(), last_arrival: now }
        });
        queue.clients.push_back(client);
        queue.last_arrival = now;
        self.count += 1;
    }

    /// The client whose work begins now.
    pub(crate) fn next(&mut self, now: Instant) -> Option<Client> {
        let is_overloaded = self.is_overloaded(now);
        loop {
            let source = self.round_robin.pop_front()?;
            let clients = &mut self.queues.get_mut(&source).expect("it has a turn").clients;
            if let Some(client) = if is_overloaded { clients.pop_back() } else { clients.pop_front() } {
                self.round_robin.push_back(source);
                self.count -= 1;
                return Some(client);
            }
            self.queues.remove(&source);
        }
    }

    /// Forgets the clients that have left. Under overload their turn might never come.
    pub(crate) fn retain(&mut self, now: Instant, mut is_connected: impl FnMut(&Client) -> bool) {
        self.count = 0;
        self.queues.retain(|_, Queue { clients, last_arrival }| {
            clients.retain(&mut is_connected);
            self.count += clients.len();
            !clients.is_empty() || now.millis_since(*last_arrival) <= SOURCE_KEPT_MS
        });
        self.round_robin.retain(|source| self.queues.contains_key(source));
    }
}

#[cfg(test)]
mod tests {
    use ringkeeper_wire::base::SplitMix64;

    use super::*;

    const WORK_MS: u64 = 4;

    /// Simulates clients whose total work takes ten times their timeout. Returns the share of the time spent on clients
    /// that were still waiting. The `FairQueue` drops departed clients at each tick; the FIFO queue does not.
    fn useful_share(seed: u64, is_oldest_first: bool) -> f64 {
        let mut rng = SplitMix64(seed);
        let (timeout_ms, sources) = (800 + rng.below(3_000), 1 << rng.below(15));
        let (fleet, at) = (10 * timeout_ms / WORK_MS, |ms| Instant(0).plus_ms(ms));
        let mut attempts = std::collections::BTreeSet::from_iter((0..fleet).map(|client| (rng.below(1_000), client)));
        let (mut fair_queue, mut fifo, mut served) = (FairQueue::new(), VecDeque::new(), 0);
        for now in (0..fleet).map(|step| step * WORK_MS) {
            while let Some((began, client)) = attempts.first().copied().filter(|(began, _)| *began <= now) {
                let again = (began + timeout_ms + rng.below(1_000), client);
                attempts.pop_first();
                attempts.insert(again);
                if is_oldest_first {
                    fifo.push_back((began, again))
                } else {
                    fair_queue.enter(client % sources, (began, again), at(now))
                }
            }
            if now % 48 == 0 {
                fair_queue.retain(at(now), |(began, _)| now < began + timeout_ms);
                assert!(fair_queue.len() as u64 <= fleet, "seed {seed}");
            }
            let next = fair_queue.next(at(now)).or(fifo.pop_front());
            served +=
                u64::from(next.is_some_and(|(began, again)| now + 100 < began + timeout_ms && attempts.remove(&again)));
        }
        served as f64 / fleet as f64
    }

    #[test]
    #[ignore = "long"]
    fn work_stays_useful_where_one_queue_collapses() {
        for seed in 0..20 {
            let (fair_queue, fifo) = (useful_share(seed, false), useful_share(seed, true));
            assert!(fair_queue > 0.8 && fifo < 0.2, "seed {seed}: {fair_queue} and {fifo}");
        }
    }

    #[test]
    fn a_flood_from_one_source_delays_another_by_one_client() {
        for burst in [1, 1_000] {
            let (mut fair_queue, late) = (FairQueue::new(), Instant(0).plus_ms(1_000));
            fair_queue.enter("other", true, Instant(0));
            let mut step = || {
                (0..burst).for_each(|_| fair_queue.enter("flood", false, late));
                fair_queue.next(late)
            };
            assert_eq!([step(), step()], [Some(false), Some(true)]);
        }
    }

    #[test]
    fn a_burst_is_served_whole_however_long_it_takes() {
        let mut fair_queue = FairQueue::new();
        (0..3).for_each(|client| fair_queue.enter((), client, Instant(0)));
        assert_eq!(fair_queue.next(Instant(0).plus_ms(OVERLOAD_MS)), Some(0));
        let late = Instant(0).plus_ms(3_600_000);
        fair_queue.retain(late, |_| true);
        assert_eq!([(); 3].map(|()| fair_queue.next(late)), [Some(2), Some(1), None]);
    }
}
