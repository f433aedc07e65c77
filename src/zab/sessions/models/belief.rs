//! A model of promise 4: no session expires while its client may believe that it is connected.
//!
//! It runs the real [`Lease`] and [`earliest_expiry`]. The actors are a client, the member that serves it, the leader,
//! and the rest of a quorum, which elects the next leader. The member reports touches to the leader, which relays them
//! to the voters.
//!
//! The state holds ages instead of times, so any number of elections and moves is covered. The serving member's clock
//! is 3 % slow. Any message may be lost. Late lease answers are not modelled: a lease counts from its request, so a
//! late answer allows no more than a prompt one.

use ringkeeper_state::mail::Lease;
use ringkeeper_wire::base::{Instant, limits};
use stateright::{Model, Property};

use super::{is_large, must_break, must_hold};
use crate::sessions::{KnownTo, UNSHARED_MS_MAX, earliest_expiry};

const NO_EARLY_EXPIRY: &str = "no session expires while its client believes that it is connected";

const STEP_MS: i64 = 1_000;
const SLOW_STEP_MS: u64 = 970;
const NOW: Instant = Instant(1 << 40);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Rule {
    /// L1: a member answers only until one timeout after the last touch that the leader has acknowledged.
    LeaseNeedsReport,
    /// L2: a member answers only for a third of the timeout after a quorum last confirmed the leader.
    LeaseNeedsQuorum,
    /// L3: such confirmations count only up to 1 s after the first touch that no quorum has.
    LeaseNeedsSharing,
    /// L4: a handshake is answered only when a quorum has its touch.
    GrantNeedsQuorum,
    /// L5: a client that has been silent for a third of its timeout gets no watch event.
    NoEventWhenQuiet,
    /// L7: a lease lists the sessions whose expiry the member has not received yet.
    NamesExpiries,
    /// L7: a lease that cannot list them all acknowledges no touch.
    UnnamedAcknowledgesNothing,
    /// L8: a voter whose relays are paused no longer has a complete record of touches.
    PauseEndsCompleteness,
    /// E1: the leader assumes that a silent member has kept serving for a while.
    WaitsForSilentMember,
    /// E2: a new leader counts its own start as a touch.
    RestartsTimeout,
    /// E3: the leader relays touches to the voters before it pings them.
    RelaysTouches,
    /// E4: a new leader assumes that an absent member has served until its last link ended.
    WaitsForAbsentMember,
    /// L2: a lease has the age 0 only if its member and the leader are a quorum.
    AgeZeroNeedsQuorum,
    /// L2: a member that has helped to elect another leader neither grants nor takes a lease of the old epoch.
    ElectorLeavesEpoch,
    /// L3: under a lease of age 0, a touch needs no relay to reach a quorum, because follower and leader both record
    /// it.
    BothRecordTouch,
    /// The leader waits for its own shards' reports before it expires a session. This replaces L1 on the leader, whose
    /// lease also acknowledges unreported touches.
    ExpiryWaitsForShards,
}

/// The serving member's position in the ensemble.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
enum Position {
    /// It does not form a quorum with the leader: an observer, or a follower among five voters.
    #[default]
    Outside,
    /// A follower among three voters: `makes_quorum` in `grant_lease`.
    MakesQuorum,
    /// The leader itself: `renew_as_leader`. Its reports are those of its shards.
    Leading,
}

const OUTSIDE: &[Position] = &[Position::Outside];
const THREE_VOTERS: &[Position] = &[Position::MakesQuorum, Position::Leading];

#[derive(Clone, Copy, Debug)]
struct Belief {
    without: Option<Rule>,
    /// In steps.
    timeout: u8,
    /// The positions between which moves and elections take the session.
    positions: &'static [Position],
}

/// Whom the member reports to.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
enum Link {
    #[default]
    Leader,
    /// To a leader that has been replaced. It still answers a member that is [`Position::Outside`].
    Deposed,
}

/// Each number is the age of something, in steps.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
struct State {
    /// The client's last reply or event.
    answered: u8,
    // The member: the last touch, the last acknowledged touch, and the quorum confirmation in its lease.
    touched: u8,
    reported: u8,
    lease_confirmed: u8,
    link: Link,
    position: Position,
    /// A touch is not reported yet.
    has_unreported_touch: bool,
    /// The first touch that no quorum has.
    unshared: Option<u8>,
    // The leader: the member's last report, a quorum's last confirmation, and the last touch.
    heard: u8,
    confirmed: u8,
    known: u8,
    /// When the new leader took over. `None` once it has received a touch of the session.
    began: Option<u8>,
    /// The last touch that a quorum has.
    shared: u8,
    /// The quorum gets no relays.
    is_paused: bool,
    is_expired: bool,
}

#[derive(Clone, Copy, PartialEq, Debug)]
enum Step {
    Wait,
    /// A request that waits for the lease.
    Touch,
    Request,
    Event,
    Move(Position),
    Report {
        is_answered: bool,
    },
    /// A report, answered by a lease that has no space for the expiries.
    UnnamedLease,
    PauseRelays,
    PingRound,
    Elect,
    Join(Position),
    Expire,
}

impl Belief {
    fn has(&self, rule: Rule) -> bool {
        self.without != Some(rule)
    }

    fn timeout_ms(&self) -> i32 {
        i32::from(self.timeout) * STEP_MS as i32
    }

    fn is_reported(&self, s: &State) -> bool {
        NOW < Lease::life(slow(s.reported), self.timeout_ms()) || !self.has(Rule::LeaseNeedsReport)
    }

    fn may_serve(&self, s: &State) -> bool {
        self.is_reported(s)
            && (NOW < Lease::window(slow(s.lease_confirmed), self.timeout_ms()) || !self.has(Rule::LeaseNeedsQuorum))
    }

    /// Whether the leader may expire the session now. Now is time 0, so past times are negative.
    fn may_expire(&self, s: &State) -> bool {
        let at = |age: u8| -i64::from(age) * STEP_MS;
        // The leader assumes that a member keeps serving for this long after its last contact.
        let served = |age: u8| at(age) + limits::LEASE_FLOOR_MS as i64;
        let is_silent = s.link == Link::Leader && s.heard > 0 && self.has(Rule::WaitsForSilentMember);
        let stopped = is_silent.then(|| served(s.heard));
        let is_over = |touched, known_to, until| earliest_expiry(at(touched), known_to, until, self.timeout_ms()) <= 0;
        let leader = KnownTo::Leader { unleased_ms: 0 };
        if s.link == Link::Leader && s.position == Position::Leading {
            let has_all_touches = s.heard == 0 && !s.has_unreported_touch;
            // E1 and the extra second of E2 do not apply to the leader's own connections.
            let is_due = if let Some(began) = s.began {
                is_over(began, leader, None) || is_over(s.known, KnownTo::Quorum, None)
            } else {
                is_over(s.known, leader, None)
            };
            return is_due && (has_all_touches || !self.has(Rule::ExpiryWaitsForShards));
        }
        // Expiry counts only the time that the member's reports cover, so it must wait for the report of this touch.
        if s.link == Link::Leader && s.heard == 0 && s.has_unreported_touch {
            return false;
        }
        let Some(began) = s.began.filter(|_| self.has(Rule::RestartsTimeout)) else {
            return is_over(s.known, leader, stopped);
        };
        let absent = (s.link == Link::Deposed && self.has(Rule::WaitsForAbsentMember)).then(|| served(began));
        is_over(began, leader, stopped.max(Some(served(began))))
            || is_over(s.known, KnownTo::Quorum, stopped.max(absent))
    }

    /// Lets one step of time pass. Each age is capped where a higher value would change nothing.
    fn wait(&self, s: &mut State) {
        let (third, whole, longest) = (self.timeout / 3 + 1, self.timeout + 1, self.timeout * 9 / 4 + 2);
        let grow = |age: &mut u8, most: u8| *age = most.min(*age + 1);
        [&mut s.touched, &mut s.reported, &mut s.heard].into_iter().chain(&mut s.began).for_each(|it| grow(it, whole));
        [&mut s.lease_confirmed, &mut s.confirmed].into_iter().for_each(|it| grow(it, third));
        [&mut s.known, &mut s.shared].into_iter().for_each(|it| grow(it, longest));
        s.unshared.iter_mut().for_each(|it| grow(it, third + 1));
        grow(&mut s.answered, self.timeout * 2 / 3);
    }

    fn report(&self, s: &mut State, is_answered: bool) {
        if s.link == Link::Leader {
            s.heard = 0;
            if std::mem::take(&mut s.has_unreported_touch) {
                // A shard reports the time of a touch. A learner does not, so its touch counts as happening now.
                s.known = if s.position == Position::Leading { s.touched } else { 0 };
                s.began = None;
            }
        }
        if !is_answered {
            return;
        }
        match s.position {
            Position::Outside if self.has(Rule::AgeZeroNeedsQuorum) => self.renew_from_pings(s),
            Position::Outside => self.renew_at_age_zero(s),
            // Among three voters, a new leader needs this follower or the old leader, so the old epoch has no lease.
            Position::MakesQuorum if s.link == Link::Deposed && self.has(Rule::ElectorLeavesEpoch) => {}
            Position::MakesQuorum => {
                self.renew_at_age_zero(s);
                if self.has(Rule::BothRecordTouch) {
                    s.shared = s.shared.min(s.touched.max(s.known));
                }
            }
            Position::Leading => {} // Only a round of pings renews its lease.
        }
    }

    /// Renews the lease from the leader's last confirmed round of pings, capped as in [`Rule::LeaseNeedsSharing`].
    fn renew_from_pings(&self, s: &mut State) {
        let unshared = s.unshared.filter(|_| self.has(Rule::LeaseNeedsSharing)).unwrap_or(0);
        let least = unshared.saturating_sub((UNSHARED_MS_MAX / SLOW_STEP_MS) as u8);
        // A deposed leader's last confirmation is no later than its successor's beginning.
        let confirmed = if s.link == Link::Leader { s.confirmed } else { s.heard };
        s.reported = s.touched;
        s.lease_confirmed = s.lease_confirmed.min(confirmed.max(least));
    }

    /// Renews the lease as if a quorum had confirmed the leader just now.
    fn renew_at_age_zero(&self, s: &mut State) {
        s.reported = s.touched;
        s.lease_confirmed = 0;
        s.unshared = None;
    }

    fn ping_round(&self, s: &mut State) {
        s.confirmed = 0;
        s.shared = if self.has(Rule::RelaysTouches) && !s.is_paused { s.known } else { s.shared };
        if s.link == Link::Leader {
            s.unshared = s.unshared.filter(|_| s.has_unreported_touch).map(|age| age.min(s.heard));
            if s.position == Position::Leading {
                self.renew_from_pings(s);
            }
        }
    }
}

/// The time `age` steps ago, on the member's slow clock.
fn slow(age: u8) -> Instant {
    NOW.minus_ms(u64::from(age) * SLOW_STEP_MS)
}

impl Model for Belief {
    type State = State;
    type Action = Step;

    fn init_states(&self) -> Vec<State> {
        self.positions.iter().map(|&position| State { position, ..State::default() }).collect()
    }

    fn actions(&self, s: &State, steps: &mut Vec<Step>) {
        // One timeout after the last acknowledged touch, the connection is closed (L1).
        steps.extend(self.is_reported(s).then_some(Step::Touch));
        steps.push(Step::UnnamedLease);
        // The expiry's commit may be queued for any time. A lease that overtakes it closes the connection (L7).
        if s.is_expired {
            let is_renewed = s.link == Link::Deposed || !self.has(Rule::NamesExpiries);
            steps.extend([Step::Wait, Step::PingRound]);
            steps.extend(is_renewed.then_some(Step::Report { is_answered: true }));
            steps.extend(self.may_serve(s).then_some(Step::Request));
            return;
        }
        let is_quiet = Lease::is_quiet(NOW.micros_since(slow(s.touched)) as i64, self.timeout_ms())
            && self.has(Rule::NoEventWhenQuiet);
        steps.extend([Step::Wait, Step::PingRound, Step::PauseRelays, Step::Elect]);
        steps.extend([true, false].map(|is_answered| Step::Report { is_answered }));
        steps.extend(self.may_serve(s).then_some(Step::Request));
        steps.extend((self.may_serve(s) && !is_quiet).then_some(Step::Event));
        for &position in self.positions {
            steps.push(Step::Move(position));
            // The member can become the new leader only at the moment of the election.
            if s.link == Link::Deposed && (position != Position::Leading || s.began == Some(0)) {
                steps.push(Step::Join(position));
            }
        }
        steps.extend(self.may_expire(s).then_some(Step::Expire));
    }

    fn next_state(&self, &(mut s): &State, step: Step) -> Option<State> {
        match step {
            Step::Wait => self.wait(&mut s),
            Step::Touch => (s.touched, s.has_unreported_touch, s.unshared) = (0, true, s.unshared.or(Some(0))),
            Step::Request => {
                (s.answered, s.touched, s.has_unreported_touch, s.unshared) = (0, 0, true, s.unshared.or(Some(0)))
            }
            Step::Event => s.answered = 0,
            Step::Move(position) => {
                s = State {
                    position,
                    shared: s.shared,
                    is_paused: s.is_paused,
                    confirmed: s.confirmed,
                    lease_confirmed: s.confirmed,
                    ..State::default()
                };
                if self.has(Rule::GrantNeedsQuorum) {
                    self.ping_round(&mut s);
                    s.lease_confirmed = 0;
                }
            }
            Step::Report { is_answered } => self.report(&mut s, is_answered),
            Step::UnnamedLease => {
                let reported = s.reported;
                self.report(&mut s, true);
                if self.has(Rule::UnnamedAcknowledgesNothing) {
                    s.reported = reported;
                }
            }
            Step::PauseRelays => s.is_paused = true,
            Step::PingRound => self.ping_round(&mut s),
            Step::Elect => {
                // Rule E6: without complete records, the new leader treats every session as just touched.
                if std::mem::take(&mut s.is_paused) && self.has(Rule::PauseEndsCompleteness) {
                    s.shared = 0;
                }
                s.heard = if s.link == Link::Leader { s.confirmed } else { s.heard };
                (s.link, s.known, s.began, s.confirmed) = (Link::Deposed, s.shared, Some(0), 0);
            }
            // The member repeats the touches that no quorum has.
            Step::Join(position) => {
                s.position = position;
                s.link = Link::Leader;
                s.has_unreported_touch = s.unshared.is_some();
                self.report(&mut s, false);
            }
            Step::Expire => s.is_expired = true,
        }
        Some(s)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        let mut properties = vec![
            Property::always(NO_EARLY_EXPIRY, |it: &Belief, s: &State| {
                !s.is_expired || s.answered >= it.timeout * 2 / 3
            }),
            Property::sometimes("a new leader ends the session at once", |_, s: &State| {
                s.is_expired && s.began == Some(0)
            }),
        ];
        if self.positions == THREE_VOTERS {
            properties.extend([
                Property::sometimes("a follower serves though no ping is answered", |it: &Belief, s: &State| {
                    s.position == Position::MakesQuorum && s.answered == 0 && s.confirmed > it.timeout / 3
                }),
                Property::sometimes("a deposed leader serves", |it: &Belief, s: &State| {
                    s.position == Position::Leading && s.link == Link::Deposed && s.began == Some(1) && it.may_serve(s)
                }),
                Property::sometimes("a leader ends the session of its own client", |_, s: &State| {
                    s.position == Position::Leading && s.link == Link::Leader && s.is_expired
                }),
            ]);
        }
        properties
    }
}

#[test]
#[ignore = "exhaustive"]
fn no_client_believes_in_an_expired_session() {
    for timeout in if is_large() { [9, 12] } else { [3, 6] } {
        must_hold(Belief { without: None, timeout, positions: OUTSIDE });
    }
}

#[test]
#[ignore = "exhaustive"]
fn no_client_of_three_voters_believes_in_an_expired_session() {
    let timeouts: &[u8] = if is_large() { &[9] } else { &[3, 6] };
    for &timeout in timeouts {
        must_hold(Belief { without: None, timeout, positions: THREE_VOTERS });
    }
}

#[test]
fn each_rule_of_three_voters_is_needed() {
    for (rule, positions) in [
        (Rule::AgeZeroNeedsQuorum, OUTSIDE),
        (Rule::ElectorLeavesEpoch, &[Position::MakesQuorum]),
        (Rule::BothRecordTouch, &[Position::MakesQuorum]),
        (Rule::ExpiryWaitsForShards, &[Position::Leading]),
        (Rule::LeaseNeedsSharing, &[Position::Leading]),
    ] {
        must_break(Belief { without: Some(rule), timeout: 3, positions }, NO_EARLY_EXPIRY);
    }
}

#[test]
#[ignore = "exhaustive"]
fn each_rule_is_needed() {
    use Rule::*;
    let leases =
        [LeaseNeedsReport, LeaseNeedsQuorum, LeaseNeedsSharing, GrantNeedsQuorum, NoEventWhenQuiet, NamesExpiries];
    let shares = [UnnamedAcknowledgesNothing, PauseEndsCompleteness];
    for rule in leases.into_iter().chain(shares).chain([
        WaitsForSilentMember,
        RestartsTimeout,
        RelaysTouches,
        WaitsForAbsentMember,
    ]) {
        must_break(Belief { without: Some(rule), timeout: 6, positions: OUTSIDE }, NO_EARLY_EXPIRY);
    }
}
