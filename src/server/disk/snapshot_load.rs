//! Loads a snapshot on several cores. The calling thread reads the file and builds the index. Worker threads decode the
//! znodes, which mostly costs page faults for new memory.

use std::io::Read;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread::{self, Scope};

use ringkeeper_state::snapshot::{self, Decoded, Decoder, Loaded, NodeChunk, SnapshotError};
use ringkeeper_state::tree::TreeRules;

/// The calling thread cannot keep more workers busy.
const THREADS_MAX: usize = 3;
const CHUNKS_PER_THREAD_MAX: usize = 4;

/// Allocates space for `extra_znodes` beyond those in the file.
pub(super) fn on_all_cores(file: impl Read, rules: TreeRules, extra_znodes: usize) -> Result<Loaded, SnapshotError> {
    let cores = thread::available_parallelism().map_or(1, usize::from);
    on_threads(file, rules, extra_znodes, if cores > 1 { cores.min(THREADS_MAX) } else { 0 })
}

fn on_threads(file: impl Read, rules: TreeRules, extra_znodes: usize, threads: usize) -> Result<Loaded, SnapshotError> {
    thread::scope(|scope| {
        // If no thread can be started, load on this thread.
        let workers: Vec<Worker> = (0..threads).map_while(|_| Worker::start(scope)).collect();
        match workers.is_empty() {
            true => snapshot::load(file, rules, extra_znodes),
            false => snapshot::load_with(
                file,
                rules,
                extra_znodes,
                &mut Workers { workers, sent_count: 0, received_count: 0 },
            ),
        }
    })
}

/// Dropping a worker ends its thread.
struct Worker {
    chunks: Sender<NodeChunk>,
    results: Receiver<Decoded>,
}

impl Worker {
    fn start<'scope>(scope: &'scope Scope<'scope, '_>) -> Option<Worker> {
        let ((chunks, chunk_receiver), (done, results)) = (channel::<NodeChunk>(), channel());
        let work = move || _ = chunk_receiver.into_iter().try_for_each(|chunk| done.send(chunk.decode()));
        thread::Builder::new().name("snapshot-load".into()).spawn_scoped(scope, work).ok()?;
        Some(Worker { chunks, results })
    }
}

/// Distributes the chunks round-robin, and collects the results in the same order.
struct Workers {
    workers: Vec<Worker>,
    sent_count: usize,
    received_count: usize,
}

const WORKER_ALIVE: &str = "the thread lives as long as its worker";

impl Decoder for Workers {
    /// Hands out a chunk. Once all workers have their maximum, waits for the oldest result and returns it.
    fn exchange(&mut self, chunk: NodeChunk) -> Option<Decoded> {
        self.workers[self.sent_count % self.workers.len()].chunks.send(chunk).expect(WORKER_ALIVE);
        self.sent_count += 1;
        if self.sent_count - self.received_count < CHUNKS_PER_THREAD_MAX * self.workers.len() {
            None
        } else {
            self.take()
        }
    }

    fn take(&mut self) -> Option<Decoded> {
        let worker =
            (self.received_count < self.sent_count).then(|| &self.workers[self.received_count % self.workers.len()])?;
        self.received_count += 1;
        Some(worker.results.recv().expect(WORKER_ALIVE))
    }
}

#[cfg(test)]
mod tests {
    use std::borrow::Cow;

    use ringkeeper_state::journal::SegmentId;
    use ringkeeper_state::snapshot::{SnapshotHead, SnapshotWriter};
    use ringkeeper_state::tree::Tree;
    use ringkeeper_wire::base::{OPEN_ACL, SessionId, WallMs, Xid, Zxid};
    use ringkeeper_wire::codec::txn::{CreateKind, Txn, TxnHeader};

    use super::*;

    /// Of about forty chunks.
    fn snapshot() -> Vec<u8> {
        let mut tree = Tree::new(TreeRules::default());
        for number in 1..=1_000 {
            let header = TxnHeader { session: SessionId(1), cxid: Xid(0), zxid: Zxid(number), time: WallMs(0) };
            let txn = Txn::Create {
                kind: CreateKind::Plain { two: false, ephemeral: number % 7 == 0 },
                path: format!("/{number}").into(),
                data: Some(vec![number as u8; 10_000].into()),
                acl: Cow::Borrowed(&OPEN_ACL),
                parent_cversion: -1,
            };
            tree.apply(&header, &txn, &mut Default::default()).unwrap();
        }
        let head = SnapshotHead {
            zxid: Zxid(1_000),
            wall: WallMs(0),
            digest: tree.digest(),
            max_session: SessionId(1),
            floor: SegmentId(0),
            journal: 0,
            epoch: 0,
        };
        let mut writer = SnapshotWriter::begin(&head, [(SessionId(1), 4_000)].into_iter(), tree.acls());
        let mut bytes = Vec::new();
        tree.snapshot_begin();
        while tree.snapshot_next(10, &mut |node| writer.node(node)) {
            bytes.extend(writer.take());
        }
        bytes.extend(writer.finish());
        bytes
    }

    #[test]
    fn any_number_of_threads_makes_the_same_tree() {
        let bytes = snapshot();
        let load = |threads| {
            let Loaded { tree, digest, .. } = on_threads(&bytes[..], TreeRules::default(), 0, threads).unwrap();
            assert_eq!((tree.digest(), tree.digest_from_scratch(), tree.ephemeral_count()), (digest, digest, 142));
            tree.children(&tree.get("/").unwrap()).map(str::to_owned).collect::<Vec<_>>()
        };
        let alone = load(0);
        assert_eq!(alone.len(), 1_001);
        (1..=THREADS_MAX).for_each(|threads| assert_eq!(load(threads), alone, "{threads}"));
    }

    #[test]
    fn damage_is_reported_while_the_threads_have_chunks() {
        let mut bytes = snapshot();
        let middle = bytes.len() / 2;
        let refusal =
            |bytes: &[u8], threads| on_threads(bytes, TreeRules::default(), 0, threads).err().unwrap().to_string();
        assert_eq!(refusal(&bytes[..middle], 2), refusal(&bytes[..middle], 0));
        bytes[middle] ^= 1;
        assert_eq!(refusal(&bytes, 2), refusal(&bytes, 0));
    }
}
