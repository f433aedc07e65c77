//! Decides what a learner does about a leader that has been silent for too long: wait, reconnect, or start an election.
//! The evidence is the other voters' answers, collected in a [`Suspicion`]. S1 to S4 are the rules in `links.md`.

use ringkeeper_wire::base::{Epoch, Instant, ServerId};
use ringkeeper_wire::marks::mark;

use super::suspicion::{Evidence, Suspicion};
use super::timers::{LONG_CUT_MS, QUESTION_INTERVAL_MS, SUSPICION_VALID_MS};
use crate::View;

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Verdict {
    /// Keep the link, any synchronization in progress, and the clients.
    Wait,
    /// Only the link is dead: connect to the same leader again, or to another observer master.
    DialAgain,
    Elect(Cause),
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Cause {
    /// A voter has shown that the suspected server no longer leads.
    EpochOver,
    /// The leader is only known to be silent, so this may be a false alarm.
    Silence,
}

/// What the learner knows beside the voters' answers.
#[derive(Clone, Copy, Debug)]
pub struct Situation<'a> {
    pub me: ServerId,
    /// The current list of servers.
    pub view: &'a View,
    /// `oraclePath` is configured.
    pub has_oracle: bool,
    pub leader: ServerId,
    /// The server at the other end of the link: the leader, or an observer master.
    pub source: ServerId,
    /// The epoch of the suspected leader.
    pub epoch: Epoch,
    /// UPTODATE has arrived. Before that, a new link would restart the synchronization.
    pub is_up_to_date: bool,
    /// An election may need this member's vote.
    pub is_elector: bool,
    /// The leader lets this member come back on a new link with its clients.
    pub can_rejoin: bool,
    /// How long TCP gets to deliver delayed bytes once the network works again. About 200 ms for nearby servers.
    pub recovery_ms: u64,
    /// How long the leader was silent before it became overdue.
    pub leader_timeout_ms: u64,
    /// How long clients may be kept waiting without a leader (`ringkeeper.electionHoldMs`).
    pub hold_ms: u64,
}

impl Situation<'_> {
    pub fn has_observer_master(&self) -> bool {
        self.source != self.leader
    }
}

/// Decides the learner's next step. `suspicion.evidence` exists only while the leader is overdue. It records when that
/// began (`since`), when any voter first answered (`voter_answered_at`), and when the leader did
/// (`source_answered_at`).
pub fn verdict(suspicion: &Suspicion, situation: &Situation<'_>, now: Instant) -> Verdict {
    let Some(evidence) = &suspicion.evidence else { return Verdict::Wait };
    debug_assert!(evidence.source_answered_at.is_none() || evidence.voter_answered_at.is_some());

    // S2: the leader has been replaced, or has given up.
    if evidence.is_epoch_over {
        return Verdict::Elect(Cause::EpochOver);
    }

    // S3: the leader answers on its election port, so no election is needed. Reconnect if the link stays silent.
    if let Some(answered_at) = evidence.source_answered_at
        && situation.is_up_to_date
    {
        let outage_ms = answered_at.millis_since(evidence.since);
        let is_link_dead = now.millis_since(answered_at) >= tcp_grace_ms(outage_ms, situation)
            && mark("a dead link to a live leader is replaced");
        return if is_link_dead { Verdict::DialAgain } else { Verdict::Wait };
    }

    // S1: leave if a voter with data is in an election, or a quorum suspects the leader.
    let is_confirmed = evidence.has_election_begun
        || is_suspected_by_quorum(suspicion, situation, now) && !is_network_recovering(evidence, situation, now);
    // S4: of two voters, the other is the silent leader, so no voter can confirm the suspicion. With an oracle, the
    // follower leaves at once. Any learner leaves once its clients have waited for `hold_ms`.
    let oracle_decides = situation.has_oracle && situation.view.voters().count() == 2;
    let is_grace_period_over = situation.is_up_to_date && now.millis_since(evidence.since) >= situation.hold_ms;

    let must_leave = situation.is_elector && (is_confirmed || oracle_decides) || is_grace_period_over;
    if !must_leave && mark("a suspicion destroys nothing") { Verdict::Wait } else { Verdict::Elect(Cause::Silence) }
}

/// How long the link may stay silent once the network works again, after an outage of `outage_ms`.
fn tcp_grace_ms(outage_ms: u64, situation: &Situation<'_>) -> u64 {
    if situation.has_observer_master() {
        // An observer that leaves its master loses its clients, so it waits. TCP's backoff can last as long as the
        // outage did.
        if outage_ms >= situation.recovery_ms && mark("an observer waits for TCP") {
            return situation.leader_timeout_ms + outage_ms + situation.recovery_ms;
        }
    } else if outage_ms >= LONG_CUT_MS && situation.can_rejoin && mark("a long cut needs no recovery time") {
        // Reconnecting to the leader keeps all clients, and is quicker than TCP's backoff.
        return QUESTION_INTERVAL_MS;
    }
    situation.recovery_ms
}

fn is_suspected_by_quorum(suspicion: &Suspicion, situation: &Situation<'_>, now: Instant) -> bool {
    let is_stale =
        |reported_at| now.millis_since(reported_at) > SUSPICION_VALID_MS && mark("a voter's suspicion expires");
    let agrees = |voter| voter == situation.me || suspicion.suspected_by.get(&voter).is_some_and(|at| !is_stale(*at));
    situation.view.has_quorum_of(agrees) && mark("a quorum's suspicion ends the wait")
}

/// Whether the network has only just recovered. If the voters were unreachable too, the leader may be healthy, and its
/// delayed bytes may still arrive.
fn is_network_recovering(evidence: &Evidence, situation: &Situation<'_>, now: Instant) -> bool {
    let Some(answered_at) = evidence.voter_answered_at else { return false };
    let were_voters_cut_off = answered_at.millis_since(evidence.since) >= situation.recovery_ms;
    were_voters_cut_off && now.millis_since(answered_at) < situation.recovery_ms
}

#[cfg(test)]
pub(super) mod tests {
    use ringkeeper_wire::base::{Zxid, limits};
    use ringkeeper_wire::codec::vote::{Notification, PeerState};

    use super::*;
    use crate::detector::timers::recovery_ms;
    use crate::view::tests::view_of;

    pub(crate) const LEADER: ServerId = ServerId(3);
    const OTHER: ServerId = ServerId(2);
    const EPOCH: i64 = 5;
    const SILENCE: Verdict = Verdict::Elect(Cause::Silence);

    /// Server 1, with the default settings.
    pub(crate) fn follower(view: &View) -> Situation<'_> {
        Situation {
            me: ServerId(1),
            view,
            has_oracle: false,
            leader: LEADER,
            source: LEADER,
            epoch: Epoch(EPOCH),
            is_up_to_date: true,
            is_elector: true,
            can_rejoin: true,
            recovery_ms: recovery_ms(0, 0),
            leader_timeout_ms: limits::LEADER_TIMEOUT_MS,
            hold_ms: limits::ELECTION_HOLD_MS,
        }
    }

    pub(crate) fn answer(state: PeerState) -> Notification {
        let zxid = Zxid::begin_of(EPOCH);
        Notification { state, leader: LEADER, zxid, election_epoch: 1, peer_epoch: EPOCH, version: 2, config: None }
    }

    pub(crate) fn question() -> Notification {
        Notification { zxid: Zxid::NONE, election_epoch: 0, peer_epoch: 1, ..answer(PeerState::Looking) }
    }

    /// When and how the wait ends, if the leader is overdue from time 0 and `voter` repeats this notification from
    /// `from_ms` on.
    fn outcome(
        situation: Situation<'_>,
        voter: ServerId,
        notification: Notification,
        from_ms: u64,
    ) -> Option<(u64, Verdict)> {
        let mut suspicion = Suspicion::default();
        (0..20_000).step_by(50).find_map(|ms| {
            let now = Instant(0).plus_ms(ms);
            suspicion.on_overdue(now);
            if ms >= from_ms {
                suspicion.on_notification(voter, &notification, &situation, now);
            }
            Some((ms, verdict(&suspicion, &situation, now))).filter(|(_, verdict)| *verdict != Verdict::Wait)
        })
    }

    #[test]
    fn s1_a_quorum_or_an_election_moves_an_elector() {
        let three = view_of(&[1, 2, 3], &[]);
        assert_eq!(outcome(follower(&three), OTHER, question(), 50), Some((50, SILENCE)));
        assert_eq!(outcome(follower(&three), OTHER, question(), 900), Some((1_100, SILENCE)), "after a cut");
        let observer = Situation { is_elector: false, ..follower(&three) };
        assert_eq!(outcome(observer, OTHER, question(), 50), Some((10_000, SILENCE)));
        let five = view_of(&[1, 2, 3, 4, 5], &[]);
        assert_eq!(outcome(follower(&five), OTHER, question(), 50), Some((10_000, SILENCE)));
        assert_eq!(outcome(follower(&five), OTHER, answer(PeerState::Looking), 50), Some((50, SILENCE)));
    }

    #[test]
    fn s2_a_later_epoch_a_rival_or_the_leaders_vote_ends_the_epoch() {
        let view = view_of(&[1, 2, 3], &[]);
        for (voter, notification) in [
            (OTHER, Notification { peer_epoch: EPOCH + 1, ..answer(PeerState::Following) }),
            (OTHER, Notification { leader: OTHER, ..answer(PeerState::Leading) }),
            (LEADER, answer(PeerState::Looking)),
        ] {
            assert_eq!(outcome(follower(&view), voter, notification, 50), Some((50, Verdict::Elect(Cause::EpochOver))));
        }
    }

    #[test]
    fn s3_a_dead_link_is_replaced_when_tcp_has_had_its_time() {
        let view = view_of(&[1, 2, 3], &[]);
        let after_cut = |situation, outage_ms| outcome(situation, LEADER, answer(PeerState::Leading), outage_ms);
        for (situation, outage_ms, due_ms) in [
            (follower(&view), 0, 200),
            (follower(&view), 3_000, 3_100),
            (Situation { can_rejoin: false, ..follower(&view) }, 3_000, 3_200),
            (Situation { source: OTHER, ..follower(&view) }, 1_000, 2_550),
        ] {
            assert_eq!(after_cut(situation, outage_ms), Some((due_ms, Verdict::DialAgain)));
        }
        assert_eq!(after_cut(Situation { is_up_to_date: false, ..follower(&view) }, 0), None, "a transfer is kept");
    }

    #[test]
    fn s4_a_lone_suspicion_lasts_for_the_grace_period_unless_an_oracle_decides() {
        let three = view_of(&[1, 2, 3], &[]);
        assert_eq!(outcome(follower(&three), OTHER, answer(PeerState::Following), 0), Some((10_000, SILENCE)));
        let two = view_of(&[1, 3], &[]);
        let with_oracle = Situation { has_oracle: true, ..follower(&two) };
        assert_eq!(outcome(with_oracle, LEADER, question(), u64::MAX), Some((0, SILENCE)));
    }
}
