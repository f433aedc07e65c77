//! Each transaction carries the digest of the leader's tree, and a learner compares its own tree with that.
//!
//! What a mismatch does depends on the leader:
//!
//! - Under a ringkeeper leader, the learner leaves, and an election decides whose tree is right (`election/voting.rs`).
//! - An Apache leader's digests are sometimes briefly wrong, so the learner keeps serving. If they differ for 10 s, the
//!   learner leaves to fetch a snapshot. It first asks the voters whom they follow, to check that the leader keeps a
//!   quorum without it.
//!
//! After a snapshot from either kind of leader, mismatches are ignored until one digest has matched.

use std::collections::BTreeSet;

use ringkeeper_state::mail::metrics::Counter;
use ringkeeper_wire::base::{Instant, ServerId, Zxid};
use ringkeeper_wire::codec::txn::{DIGEST_VERSION, TxnDigest};
use ringkeeper_wire::marks::mark;

use super::following::Following;
use crate::replica::core::Core;
use crate::replica::member::ensemble::Ensemble;
use crate::replica::member::events::Context;
use crate::replica::member::role::RoleExit;

/// Apache's digest is wrong only while writes are outstanding. A mismatch that lasts this long is real.
const PERSISTENT_MISMATCH_MS: u64 = 10_000;
/// How often the voters are asked whom they follow, once a mismatch has lasted for [`PERSISTENT_MISMATCH_MS`].
const POLL_MS: u64 = 500;

/// What the caller does with the transaction.
pub enum DigestCheck {
    /// The digests match, or the transaction has no comparable digest. Also returned for an ignored mismatch after a
    /// snapshot, if the leader is not known to run Apache.
    LogUnchanged,
    /// The digests differ under an Apache leader. If the digest were logged, the same mismatch would fail the replay of
    /// the journal at the next start.
    LogWithoutDigest,
    /// The transaction is not logged.
    LeaveLeader,
}

/// All digests of Apache's leader from `since` to `last` have differed.
struct Mismatch {
    since: Instant,
    last: Instant,
    /// When the voters were last asked whom they follow.
    polled_at: Instant,
    /// The voters that have answered since then that they follow the same leader.
    voters_with_leader: BTreeSet<ServerId>,
}

#[derive(Default)]
pub struct Digests {
    /// A snapshot was received, and no digest has matched since. Apache's snapshots are *fuzzy*: they may already
    /// contain some of the transactions that follow. The digests then differ until those have all arrived.
    is_fuzzy: bool,
    /// The current run of mismatches. Only set under an Apache leader, and cleared by any matching digest.
    mismatch: Option<Mismatch>,
}

impl Digests {
    pub fn on_snapshot(&mut self) {
        self.is_fuzzy = true;
    }

    /// Whether a snapshot was received, and no digest has matched since.
    pub fn is_fuzzy(&self) -> bool {
        self.is_fuzzy
    }

    /// Compares this tree's digest with the leader's, after the transaction `zxid` was applied.
    /// `is_apache` returns whether the leader runs Apache ZooKeeper.
    pub fn check(
        &mut self,
        zxid: Zxid,
        leader_digest: Option<TxnDigest>,
        is_apache: impl FnOnce() -> bool,
        core: &mut Core,
        now: Instant,
    ) -> DigestCheck {
        let digest = core.tree.digest();
        let Some(leader_digest) = leader_digest.filter(|leader_digest| leader_digest.version == DIGEST_VERSION) else {
            return DigestCheck::LogUnchanged;
        };
        if leader_digest.tree == digest {
            self.is_fuzzy = false;
            self.mismatch = None;
            return DigestCheck::LogUnchanged;
        }
        if self.is_fuzzy {
            // Neither result reports the mismatch. After Apache's fuzzy snapshot it is expected, so the digest is left
            // out of the log. A ringkeeper leader's snapshot is exact, and its record is logged as it is.
            return if is_apache() { DigestCheck::LogWithoutDigest } else { DigestCheck::LogUnchanged };
        }
        core.telemetry.metrics.count(Counter::DigestMismatchesCount);
        let is_tolerated = is_apache() && mark("Apache's digest is advice");
        if !is_tolerated {
            tracing::error!(
                code = "RK3201", %zxid, leader = leader_digest.tree, here = digest,
                "the tree differs from the leader's"
            );
            return DigestCheck::LeaveLeader;
        }
        if self.mismatch.is_none()
            && let Some(left_out) = core.telemetry.log_throttle.allow(now)
        {
            tracing::warn!(
                code = "RK3201", %zxid, left_out,
                "the tree's digest differs from the Apache leader's; still serving"
            );
        }
        let mismatch = self.mismatch.get_or_insert(Mismatch {
            since: now,
            last: now,
            polled_at: now,
            voters_with_leader: BTreeSet::new(),
        });
        mismatch.last = now;
        DigestCheck::LogWithoutDigest
    }

    /// Records that `server` follows the same leader, or is that leader.
    pub fn on_voter_with_same_leader(&mut self, server: ServerId) {
        if let Some(mismatch) = &mut self.mismatch {
            mismatch.voters_with_leader.insert(server);
        }
    }

    /// During a lasting mismatch, returns the voters that have named the same leader since the last poll, every
    /// `POLL_MS`. The caller then polls the voters again.
    fn take_poll_result(&mut self, now: Instant) -> Option<BTreeSet<ServerId>> {
        let mismatch = self.mismatch.as_mut()?;
        let since_poll_ms = now.millis_since(mismatch.polled_at);
        if mismatch.last.millis_since(mismatch.since) < PERSISTENT_MISMATCH_MS || since_poll_ms < POLL_MS {
            return None;
        }
        mismatch.polled_at = now;
        let voters_with_leader = std::mem::take(&mut mismatch.voters_with_leader);
        // Before the first poll, or after a pause, the answers may be old.
        let are_fresh = since_poll_ms < 2 * POLL_MS;
        Some(if are_fresh { voters_with_leader } else { BTreeSet::new() })
    }
}

/// After a lasting mismatch, leaves the leader to fetch a snapshot, but only if the leader keeps a quorum without this
/// member. Returning `Err` ends the role.
///
/// Other ringkeeper voters may have the same mismatch, and must not all leave at once. So a member relies only on
/// Apache voters and on voters with a lower id. For example, with Apache leader 3, server 2 may leave because 1 and 3
/// are a quorum. Server 1 stays, because it cannot rely on 2.
pub fn resync_if_quorum_remains(
    following: &mut Following,
    ensemble: &mut Ensemble,
    cx: &mut Context<'_>,
) -> Result<(), RoleExit> {
    let Some(voters_with_leader) = following.digests.take_poll_result(cx.now.mono) else { return Ok(()) };
    let is_apache = |voter| ensemble.voting.mesh().is_unstamped(voter);
    let stays = |voter| voters_with_leader.contains(&voter) && (voter < ensemble.settings.me || is_apache(voter));
    if ensemble.settings.observer || ensemble.settings.view.has_quorum_of(stays) {
        ensemble.connector.ask_for_snapshot();
        return Err(RoleExit::dropping_clients(
            "the tree keeps differing from the leader's, so this server requests a snapshot",
        ));
    }
    ensemble.ask_voters_for_leader(cx);
    Ok(())
}
