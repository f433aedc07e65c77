//! Compares a learner's digest with the leader's, which each transaction carries. After a mismatch, decides whether the
//! transaction is logged, and when the learner leaves its leader.
//!
//! `zab/quorum.md`, section 8.3, has the rules for a mismatch.

use std::collections::{BTreeMap, BTreeSet};

use ringkeeper_state::mail::metrics::Counter;
use ringkeeper_wire::base::{Instant, ServerId, Zxid};
use ringkeeper_wire::codec::trust::Trust;
use ringkeeper_wire::codec::txn::{DIGEST_VERSION, TxnDigest};
use ringkeeper_wire::marks::mark;
use ringkeeper_zab::Learner;
use ringkeeper_zab::sessions::Ability;

use super::following::Following;
use crate::replica::core::Core;
use crate::replica::member::ensemble::Ensemble;
use crate::replica::member::events::Context;
use crate::replica::member::role::RoleExit;

/// Apache's digest is wrong only while writes are outstanding. A mismatch that lasts this long is real.
const PERSISTENT_MISMATCH_MS: u64 = 10_000;
/// A mismatch is suspect too if no digest has matched since a DIFF, and no write has come for this long. The DIFF may
/// have continued another lineage, whose writes have the same zxids.
const IDLE_MISMATCH_MS: u64 = 1_000;
/// How often the voters are asked whom they follow during a lasting mismatch.
const POLL_MS: u64 = 500;

/// What the caller does with the transaction.
pub(crate) enum DigestCheck {
    /// The digests match, or the transaction has no comparable digest.
    LogUnchanged,
    /// The digests differ, and the member stays. If the digest were logged, the same mismatch would fail the replay of
    /// the journal at the next start.
    LogWithoutDigest,
    /// Two confirmed trees differ, so the majority decides. The transaction is not logged.
    Dispute,
    /// This member's tree is not confirmed, so the leader's replaces it. The transaction is not logged.
    GiveUpTree,
}

/// All digests of the leader from `since` to `last` have differed.
struct Mismatch {
    since: Instant,
    last: Instant,
    /// Since when this member has wanted to fetch a snapshot.
    due_since: Option<Instant>,
    /// When the voters were last asked whom they follow.
    polled_at: Instant,
    /// The voters that have answered since then that they follow the same leader.
    voters_with_leader: BTreeSet<ServerId>,
}

#[derive(Default)]
pub(crate) struct Digests {
    /// Set from a snapshot until a digest matches, or until UPTODATE. Apache's snapshots are fuzzy: they may already
    /// contain some of the transactions that follow. All of those precede UPTODATE.
    is_fuzzy: bool,
    /// The current series of mismatches. Any matching digest clears it.
    mismatch: Option<Mismatch>,
    /// On this link, a digest has matched or the tree came as a snapshot.
    has_common_state: bool,
    /// When each voter last showed that it is outside the leader's quorum, or wants to leave it.
    unsettled_at: BTreeMap<ServerId, Instant>,
}

impl Digests {
    pub(crate) fn on_snapshot(&mut self) {
        (self.is_fuzzy, self.has_common_state) = (true, true);
    }

    pub(crate) fn on_up_to_date(&mut self) {
        if self.is_fuzzy && mark("a snapshot is exact at UPTODATE") {
            self.is_fuzzy = false;
        }
    }

    pub(crate) fn is_fuzzy(&self) -> bool {
        self.is_fuzzy
    }

    /// Compares this tree's digest with the leader's, after the transaction `zxid` was applied.
    pub(crate) fn check(
        &mut self,
        (zxid, leader_digest): (Zxid, Option<TxnDigest>),
        learner: &Learner,
        ensemble: &mut Ensemble,
        core: &mut Core,
        now: Instant,
    ) -> DigestCheck {
        let digest = core.tree().digest();
        let Some(leader_digest) = leader_digest.filter(|leader_digest| leader_digest.version == DIGEST_VERSION) else {
            return DigestCheck::LogUnchanged;
        };
        let is_confirmed = ensemble.trust.level == Trust::Confirmed;
        if leader_digest.tree == digest {
            (self.is_fuzzy, self.mismatch, self.has_common_state) = (false, None, true);
            if !is_confirmed {
                ensemble.trust.confirm();
            }
            return DigestCheck::LogUnchanged;
        }
        // The leader's software may be unknown before UPTODATE, so any snapshot is treated as fuzzy.
        if self.is_fuzzy {
            return DigestCheck::LogWithoutDigest;
        }
        core.count(Counter::DigestMismatchesCount);
        if !is_confirmed {
            ensemble.trust.level = Trust::Differing;
        }
        if ensemble.follows_apache(learner) && mark("Apache's digest is advice") {
            if self.mismatch.is_none()
                && let Some(left_out) = core.may_log(now)
            {
                tracing::warn!(
                    code = "RK3201", %zxid, left_out,
                    "the tree's digest differs from the Apache leader's; still serving"
                );
            }
            self.extend_mismatch(now);
            return DigestCheck::LogWithoutDigest;
        }
        tracing::error!(
            code = "RK3201", %zxid, leader = leader_digest.tree, here = digest,
            "the tree differs from the leader's"
        );
        if is_confirmed { DigestCheck::Dispute } else { DigestCheck::GiveUpTree }
    }

    fn extend_mismatch(&mut self, now: Instant) {
        let mismatch = self.mismatch.get_or_insert(Mismatch {
            since: now,
            last: now,
            due_since: None,
            polled_at: now,
            voters_with_leader: BTreeSet::new(),
        });
        mismatch.last = now;
    }

    /// Records that `server` follows the same leader, or is that leader.
    pub(crate) fn on_voter_with_same_leader(&mut self, server: ServerId) {
        if let Some(mismatch) = &mut self.mismatch {
            mismatch.voters_with_leader.insert(server);
        }
    }

    pub(crate) fn on_voter_unsettled(&mut self, voter: ServerId, now: Instant) {
        self.unsettled_at.insert(voter, now);
    }

    /// Returns the voters that have named the same leader since the last poll. The caller then polls the voters again.
    /// Returns `None` until `is_due` accepts the mismatch, and within `POLL_MS` of the last poll.
    fn take_poll_result(&mut self, is_due: impl Fn(&Mismatch) -> bool, now: Instant) -> Option<BTreeSet<ServerId>> {
        let mismatch = self.mismatch.as_mut()?;
        let since_poll_ms = now.millis_since(mismatch.polled_at);
        if since_poll_ms < POLL_MS || !is_due(mismatch) {
            return None;
        }
        mismatch.polled_at = now;
        mismatch.due_since.get_or_insert(now);
        let voters_with_leader = std::mem::take(&mut mismatch.voters_with_leader);
        // Before the first poll, or after a pause, the answers may be old.
        let are_fresh = since_poll_ms < 2 * POLL_MS;
        Some(if are_fresh { voters_with_leader } else { BTreeSet::new() })
    }

    /// The last time at which this voter may have left for a snapshot. One that `goes_first` may have done so unseen.
    fn may_have_left_at(&self, voter: ServerId, goes_first: bool) -> Option<Instant> {
        let due_since = self.mismatch.as_ref().and_then(|it| it.due_since).filter(|_| goes_first);
        self.unsettled_at
            .get(&voter)
            .copied()
            .filter(|_| mark("a voter that may be away is not relied on"))
            .max(due_since)
    }
}

/// After a lasting mismatch, leaves an Apache leader to fetch a snapshot, but only if the leader keeps a quorum without this
/// member. Returning `Err` ends the role.
///
/// Other ringkeeper voters may have the same mismatch, and must not all leave at once. So higher ids go first. For
/// example, with Apache leader 3, server 2 may leave because 1 and 3 are a quorum. Server 1 relies on 2 only once that
/// has been settled for `initLimit`, the longest time that a synchronization can take.
pub(crate) fn resync_if_quorum_remains(
    following: &mut Following,
    ensemble: &mut Ensemble,
    cx: &mut Context<'_>,
) -> Result<(), RoleExit> {
    let leader = ensemble.voting.leader();
    if !following.is_up_to_date() || !ensemble.trust.may_improve_under(leader) {
        return Ok(());
    }
    let has_common_state = following.digests.has_common_state;
    let is_due = |mismatch: &Mismatch| {
        mismatch.last.millis_since(mismatch.since) >= PERSISTENT_MISMATCH_MS
            || !has_common_state && cx.now.mono.millis_since(mismatch.last) >= IDLE_MISMATCH_MS
    };
    let Some(voters_with_leader) = following.digests.take_poll_result(is_due, cx.now.mono) else { return Ok(()) };
    let is_settled = |voter| {
        // Apache never leaves to fetch a snapshot, but it may still be synchronizing.
        let goes_first = voter > ensemble.settings.me && !ensemble.peers.runs_apache(voter, Ability::Unknown);
        following.digests.may_have_left_at(voter, goes_first).is_none_or(|left_at| {
            cx.now.mono.millis_since(left_at) > ensemble.settings.init_ms()
                && mark("the lowest voter also gets its turn for a snapshot")
        })
    };
    let stays = |voter| voters_with_leader.contains(&voter) && (voter == following.source() || is_settled(voter));
    if ensemble.settings.observer || ensemble.settings.view.has_quorum_of(stays) {
        ensemble.connector.ask_for_snapshot();
        ensemble.trust.asked_leader = Some(leader);
        return Err(RoleExit::dropping_clients(
            "the tree keeps differing from the leader's, so this server requests a snapshot",
        ));
    }
    ensemble.ask_voters_for_leader(cx);
    Ok(())
}
