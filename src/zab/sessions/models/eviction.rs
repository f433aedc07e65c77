//! A model of the two facts about a session that the leader logs: a raised timeout, and an eviction by the operator.
//!
//! It checks promises 4 and 7. Expiry is reduced to what the belief model proves: the leader ends a session one timeout
//! after its client was last answered. The client never sees that its connection closes, and reconnects at will.

use stateright::{Model, Property};

use super::{must_break, must_hold};

const ONE_HOLDER: &str = "no session ends while its client believes that it is connected";
const BOUNDED: &str = "an evicted session ends within its timeout";

/// The two session timeouts, in steps.
const SHORT: u8 = 3;
const LONG: u8 = 9;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Rule {
    /// T1: the leader logs a raised timeout.
    RaiseIsLogged,
    /// T2: a client is granted no timeout above the committed one.
    GrantWaitsForRaise,
    /// X1: the operator's request does not end the session. Only expiry does.
    EndsByExpiry,
    /// X2: the client's member closes the connection.
    ClosesConnection,
    /// X3: the leader grants no handshake of an evicted session.
    RefusesHandshakes,
    /// X4: the next leader finds the eviction in its log.
    EvictionIsLogged,
}

#[derive(Clone, Copy, Debug)]
struct Eviction {
    without: Option<Rule>,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
struct Facts {
    timeout: u8,
    is_evicted: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
struct State {
    /// What the leader has in memory, including its proposals.
    leader: Facts,
    /// What a quorum has in its log.
    committed: Facts,
    /// The timeout that the client was granted.
    granted: u8,
    /// The timeout in a handshake that the leader has accepted, and that is not answered yet.
    handshake: Option<u8>,
    is_connected: bool,
    /// The steps since the client's last answer.
    answered: u8,
    /// The steps since the leader's last touch.
    silence: u8,
    /// The steps since the eviction was committed.
    waited: Option<u8>,
    has_ended: bool,
}

#[derive(Clone, Copy, PartialEq, Debug)]
enum Step {
    Wait,
    Ping,
    Reconnect(u8),
    Grant,
    Evict,
    Commit,
    /// Loses the proposals.
    Elect,
    /// Also loses the records of touches and the evictions.
    RestartMajority,
    Expire,
}

impl Eviction {
    fn has(&self, rule: Rule) -> bool {
        self.without != Some(rule)
    }
}

impl Model for Eviction {
    type State = State;
    type Action = Step;

    fn init_states(&self) -> Vec<State> {
        let facts = Facts { timeout: SHORT, is_evicted: false };
        vec![State {
            leader: facts,
            committed: facts,
            granted: SHORT,
            handshake: None,
            is_connected: true,
            answered: 0,
            silence: 0,
            waited: None,
            has_ended: false,
        }]
    }

    fn actions(&self, s: &State, steps: &mut Vec<Step>) {
        if s.has_ended {
            return;
        }
        steps.push(if s.silence < s.leader.timeout { Step::Wait } else { Step::Expire });
        steps.extend([Step::Evict, Step::Commit, Step::Elect, Step::RestartMajority]);
        steps.extend(s.is_connected.then_some(Step::Ping));
        if !s.leader.is_evicted || !self.has(Rule::RefusesHandshakes) {
            steps.extend([SHORT, LONG].map(Step::Reconnect));
        }
        // Without T1 nothing is logged, so the grant has only the leader's memory to go by.
        let waits = self.has(Rule::GrantWaitsForRaise) && self.has(Rule::RaiseIsLogged);
        steps.extend(s.handshake.filter(|timeout| !waits || *timeout <= s.committed.timeout).map(|_| Step::Grant));
    }

    fn next_state(&self, &(mut s): &State, step: Step) -> Option<State> {
        match step {
            Step::Wait => {
                (s.answered, s.silence) = (LONG.min(s.answered + 1), s.silence + 1);
                s.waited = s.waited.map(|waited| (LONG + 1).min(waited + 1));
            }
            Step::Ping => (s.answered, s.silence) = (0, 0),
            Step::Reconnect(timeout) => {
                s.leader.timeout = s.leader.timeout.max(timeout);
                (s.handshake, s.is_connected, s.silence) = (Some(timeout), false, 0);
            }
            Step::Grant => (s.granted, s.is_connected, s.answered, s.silence) = (s.handshake.take()?, true, 0, 0),
            Step::Evict => (s.leader.is_evicted, s.has_ended) = (true, !self.has(Rule::EndsByExpiry)),
            Step::Commit => {
                if self.has(Rule::RaiseIsLogged) {
                    s.committed.timeout = s.leader.timeout;
                }
                if s.leader.is_evicted {
                    s.committed.is_evicted = self.has(Rule::EvictionIsLogged);
                    s.waited.get_or_insert(0);
                    if self.has(Rule::ClosesConnection) {
                        (s.is_connected, s.handshake) = (false, None);
                    }
                }
            }
            Step::Elect => (s.leader, s.handshake) = (s.committed, None),
            Step::RestartMajority => {
                s.committed.is_evicted = false;
                (s.leader, s.handshake, s.silence, s.waited) = (s.committed, None, 0, None);
            }
            Step::Expire => s.has_ended = true,
        }
        Some(s)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(ONE_HOLDER, |_, s: &State| !s.has_ended || s.answered >= s.granted * 2 / 3),
            Property::always(BOUNDED, |_, s: &State| s.waited.is_none_or(|waited| waited <= s.leader.timeout)),
            Property::sometimes("an evicted session with a raised timeout ends", |_, s: &State| {
                s.has_ended && s.waited.is_some() && s.granted == LONG
            }),
        ]
    }
}

#[test]
fn an_evicted_session_ends_neither_early_nor_late() {
    must_hold(Eviction { without: None });
}

#[test]
fn each_rule_is_needed() {
    use Rule::*;
    for rule in [RaiseIsLogged, GrantWaitsForRaise, EndsByExpiry] {
        must_break(Eviction { without: Some(rule) }, ONE_HOLDER);
    }
    for rule in [ClosesConnection, RefusesHandshakes, EvictionIsLogged] {
        must_break(Eviction { without: Some(rule) }, BOUNDED);
    }
}
