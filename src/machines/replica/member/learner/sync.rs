//! A learner's synchronization: the leader's snapshot as it arrives, and when NEWLEADER may be acknowledged.

use std::collections::BTreeSet;
use std::fmt;

use ringkeeper_state::mail::metrics::Counter;
use ringkeeper_state::snapshot::{Loaded, StreamReader};
use ringkeeper_wire::base::limits::RECORD_BYTES_MAX;
use ringkeeper_wire::base::{Instant, ServerId, WallMs, Zxid};
use ringkeeper_wire::codec::txn::{DIGEST_VERSION, TxnDigest};
use ringkeeper_wire::marks::mark;
use ringkeeper_zab::Learner;

use crate::replica::core::{Core, LineageState};
use crate::replica::member::events::Context;

/// A wrong digest of Apache's lasts only while it has writes outstanding. After so long the trees do differ.
const LASTING_MS: u64 = 10_000;
const POLL_MS: u64 = 500;

pub enum DigestCheck {
    Agrees,
    /// The transaction is logged without its digest, which would stop the next start.
    Tolerated,
    Disputed,
}

/// All digests of Apache's leader from `since` to `last` have differed.
struct Difference {
    since: Instant,
    last: Instant,
    /// When the voters were last asked whom they follow.
    polled: Instant,
    /// The voters that have answered since then that they follow the same leader.
    supporters: BTreeSet<ServerId>,
}

#[derive(Default)]
pub struct Synchronization {
    /// Reads the leader's snapshot, which comes as a stream; with the zxid of its SNAP.
    snapshot: Option<(Zxid, Box<StreamReader>)>,
    /// The snapshot may show transactions that follow it: digests mean nothing until the first one matches.
    is_fuzzy: bool,
    difference: Option<Difference>,
    /// The leader's snapshot does not continue the lineage on disk, which is therefore set aside.
    sets_aside: bool,
    /// What is committed on disk may not be the past of the leader's snapshot.
    disowns_past: bool,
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
    /// leader that gave another digest here. `is_identified`: the ensemble has an identity, so the leader is of the same one.
    pub fn compare(&mut self, theirs: &Loaded, disputed: Option<Zxid>, is_identified: bool, core: &Core) {
        let last = core.zxids.proposed;
        // The beginning of an epoch is no transaction: a snapshot may lie before it.
        let is_shorter = theirs.zxid < last && last.counter() > 0;
        self.sets_aside =
            last > Zxid::ZERO && (disputed.is_some() || is_shorter || !theirs.tree.may_continue(&core.tree, last));
        self.disowns_past = disputed.is_some() || self.sets_aside && !is_identified;
    }

    /// A transaction has been applied. `is_apache`: the leader is Apache's, whose digests are sometimes wrong.
    pub fn check_digest(
        &mut self,
        zxid: Zxid,
        promised: Option<TxnDigest>,
        is_apache: impl FnOnce() -> bool,
        core: &mut Core,
        now: Instant,
    ) -> DigestCheck {
        let digest = core.tree.digest();
        let Some(promised) = promised.filter(|promised| promised.version == DIGEST_VERSION) else {
            return DigestCheck::Agrees;
        };
        if promised.tree == digest {
            self.is_fuzzy = false;
            self.difference = None;
            return DigestCheck::Agrees;
        }
        if self.is_fuzzy {
            return if is_apache() { DigestCheck::Tolerated } else { DigestCheck::Agrees };
        }
        core.telemetry.metrics.count(Counter::DigestMismatchesCount);
        if !(is_apache() && mark("Apache's digest is advice")) {
            tracing::error!(code = "RK3201", %zxid, leader = promised.tree, here = digest, "the tree differs from the leader's");
            return DigestCheck::Disputed;
        }
        if self.difference.is_none()
            && let Some(left_out) = core.telemetry.session_log.allow(now)
        {
            tracing::warn!(code = "RK3201", %zxid, left_out, "the digest of Apache's leader differs from this tree's; still serving");
        }
        let difference = self.difference.get_or_insert(Difference {
            since: now,
            last: now,
            polled: now,
            supporters: BTreeSet::new(),
        });
        difference.last = now;
        DigestCheck::Tolerated
    }

    /// This server says that it follows the same leader, or is that leader.
    pub fn on_supporter(&mut self, server: ServerId) {
        if let Some(difference) = &mut self.difference {
            difference.supporters.insert(server);
        }
    }

    /// Now and then, while a difference lasts: the supporters since the last time. The caller asks the voters anew.
    pub fn poll_for_healing(&mut self, now: Instant) -> Option<BTreeSet<ServerId>> {
        let difference = self.difference.as_mut()?;
        let since_poll_ms = now.millis_since(difference.polled);
        if difference.last.millis_since(difference.since) < LASTING_MS || since_poll_ms < POLL_MS {
            return None;
        }
        difference.polled = now;
        let supporters = std::mem::take(&mut difference.supporters);
        let are_fresh = since_poll_ms < 2 * POLL_MS;
        Some(if are_fresh { supporters } else { BTreeSet::new() })
    }

    pub fn on_new_leader(&mut self, learner: &mut Learner, cx: &mut Context<'_>) {
        self.ends_at = cx.core.storage.journal.last_appended();
        self.ack_when_durable(learner, cx);
    }

    /// Acknowledges NEWLEADER when the lineage before it is on disk. Later proposals are not waited for: under load the
    /// journal is never idle.
    pub fn ack_when_durable(&self, learner: &mut Learner, cx: &mut Context<'_>) {
        let Context { core, now, out, steps } = cx;
        if !learner.is_settling() || core.storage.files_before_next_batch > 0 {
            return;
        }
        match core.storage.durable() {
            Some(durable) if core.storage.has_landed && durable.through() >= self.ends_at => {
                steps.learner(|out| learner.on_settled(&durable, now.mono, out));
            }
            // A marker of the old journal may still be on its way, and must not land in the new one.
            None if matches!(core.storage.lineage, LineageState::Apart) && core.storage.journal.is_idle() => {
                if self.sets_aside {
                    core.storage.set_lineage_aside(out);
                }
                match self.disowns_past {
                    true => core.disk().publish(learner.epoch(), *now, out),
                    false => core.disk().publish_continuation(learner.epoch(), *now, out),
                }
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
