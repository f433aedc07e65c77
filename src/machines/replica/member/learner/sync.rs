//! A learner's synchronization: the leader's snapshot as it arrives, and when NEWLEADER may be acknowledged.

use std::fmt;

use ringkeeper_state::mail::metrics::Counter;
use ringkeeper_state::snapshot::{Loaded, StreamReader};
use ringkeeper_wire::base::limits::RECORD_BYTES_MAX;
use ringkeeper_wire::base::{WallMs, Zxid};
use ringkeeper_wire::codec::txn::{DIGEST_VERSION, TxnDigest};
use ringkeeper_zab::Learner;

use crate::replica::core::{Core, HistoryState};
use crate::replica::member::events::Context;

#[derive(Default)]
pub struct Synchronization {
    /// Reads the leader's snapshot, which comes as a stream; with the zxid of its SNAP.
    snapshot: Option<(Zxid, Box<StreamReader>)>,
    /// The snapshot may show transactions that follow it: digests mean nothing until the first one matches.
    is_fuzzy: bool,
    /// The leader's snapshot does not continue the history on disk, which is therefore set aside.
    sets_aside: bool,
    /// The last zxid before NEWLEADER, which is acknowledged when everything up to here is on disk.
    ends_at: Zxid,
    /// The state at the end of the synchronization is on disk as a snapshot.
    is_published: bool,
}

impl Synchronization {
    /// SNAP: the leader's state at `zxid` follows as a stream.
    pub fn await_snapshot(&mut self, zxid: Zxid, core: &Core) {
        tracing::info!(mode = "Snap", %zxid, "synchronizing");
        let reader = StreamReader::new(core.tree.rules(), RECORD_BYTES_MAX);
        self.snapshot = Some((zxid, Box::new(reader)));
    }

    /// Once the snapshot is whole, returns it, and how many of these bytes belong to it.
    pub fn read_snapshot(
        &mut self,
        bytes: &[u8],
        now: WallMs,
    ) -> Result<Option<(Loaded, usize)>, impl fmt::Display + use<>> {
        let (zxid, mut reader) = self.snapshot.take().expect("a stream follows its announcement");
        match reader.push(bytes) {
            Ok(Some(used)) => {
                self.is_fuzzy = true;
                reader.into_loaded(zxid, now).map(|loaded| Some((loaded, used)))
            }
            Ok(None) => {
                self.snapshot = Some((zxid, reader));
                Ok(None)
            }
            Err(what) => Err(what),
        }
    }

    /// Notes whether the leader's snapshot takes away something that this server has. `disputed`: a transaction of this
    /// leader that gave another digest here.
    pub fn compare(&mut self, theirs: &Loaded, disputed: Option<Zxid>, core: &Core) {
        let last = core.last_proposed;
        // The beginning of an epoch is no transaction: a snapshot may lie before it.
        let is_shorter = theirs.zxid < last && last.counter() > 0;
        self.sets_aside =
            last > Zxid::ZERO && (disputed.is_some() || is_shorter || !theirs.tree.may_continue(&core.tree, last));
    }

    /// A transaction has been applied. Returns false if the tree now differs from the leader's.
    pub fn check_digest(&mut self, zxid: Zxid, promised: Option<TxnDigest>, core: &mut Core) -> bool {
        let digest = core.tree.digest();
        let Some(promised) = promised.filter(|promised| promised.version == DIGEST_VERSION) else { return true };
        if promised.tree == digest {
            self.is_fuzzy = false;
        } else if !self.is_fuzzy {
            tracing::error!(code = "RK3201", %zxid, leader = promised.tree, here = digest, "the tree differs from the leader's");
            core.telemetry.metrics.count(Counter::DigestMismatchesCount);
            return false;
        }
        true
    }

    pub fn on_new_leader(&mut self, learner: &mut Learner, cx: &mut Context<'_>) {
        self.ends_at = cx.core.journal.last_appended();
        self.ack_when_durable(learner, cx);
    }

    /// Acknowledges NEWLEADER when the history before it is on disk. Later proposals are not waited for: under load the
    /// journal is never idle.
    pub fn ack_when_durable(&self, learner: &mut Learner, cx: &mut Context<'_>) {
        let Context { core, now, out, steps } = cx;
        if !learner.is_settling() || core.files_before_next_batch > 0 {
            return;
        }
        match core.durable() {
            Some(durable) if core.has_landed && durable.through() >= self.ends_at => {
                steps.learner(|out| learner.on_settled(&durable, now.mono, out));
            }
            // A marker of the old journal may still be on its way, and must not land in the new one.
            None if matches!(core.past, HistoryState::Apart) && core.journal.is_idle() => {
                if self.sets_aside {
                    core.set_history_aside(out);
                }
                core.publish(learner.epoch(), *now, out);
            }
            _ => {}
        }
    }

    pub fn on_published(&mut self) {
        self.is_published = true;
    }

    pub fn is_published(&self) -> bool {
        self.is_published
    }
}
