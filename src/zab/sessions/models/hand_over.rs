//! A model of promise 6: a handover disconnects no client that would stay connected through the leader's crash.
//!
//! Two members keep their clients with the real [`GracePeriod`], and go through the same events. One has lost its
//! leader in a crash, and the other has received the announcement of a handover.

use ringkeeper_wire::base::{Epoch, Instant};
use ringkeeper_wire::marks;
use stateright::{Model, Property};

use super::{must_break, must_hold};
use crate::sessions::GracePeriod;

const NO_WORSE: &str = "clients that a crash keeps stay through a planned change";

/// The marked branch that is switched off.
#[derive(Debug)]
struct HandOver(Option<&'static str>);

/// `None`: the member has disconnected its clients.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
struct State {
    crashed: Option<GracePeriod>,
    planned: Option<GracePeriod>,
    now: Instant,
    has_resumed: bool,
}

#[derive(Clone, Copy, PartialEq, Debug)]
enum Step {
    Wait,
    /// The announced successor fails.
    LoseCandidate,
    /// This epoch begins.
    Begin(i64),
}

impl Model for HandOver {
    type State = State;
    type Action = Step;

    fn init_states(&self) -> Vec<State> {
        let (now, mut states) = (Instant(0), Vec::new());
        // Try each range of epochs in which clients can be kept, each length of the grace period, and each announced
        // epoch.
        for epochs in [None, Some((2, 2)), Some((1, 2)), Some((2, i64::MAX)), Some((1, i64::MAX))] {
            for (hold_ms, next) in [0, 500, 10_000].into_iter().flat_map(|ms| [(ms, 2), (ms, 3)]) {
                let epochs = epochs.map(|(first, last)| Epoch(first)..=Epoch(last));
                let crashed =
                    GracePeriod { lost: Epoch(1), began: now, until: now.plus_ms(hold_ms), epochs, announced: None };
                let mut planned = crashed.clone();
                marks::record(self.0, || planned.announce(Epoch(next), now.plus_ms(1_000)));
                states.push(State { crashed: Some(crashed), planned: Some(planned), now, has_resumed: false });
            }
        }
        states
    }

    fn actions(&self, s: &State, steps: &mut Vec<Step>) {
        if !s.has_resumed && s.planned.is_some() {
            steps.extend((1..=4).map(Step::Begin).chain([Step::Wait, Step::LoseCandidate]));
        }
    }

    fn next_state(&self, before: &State, step: Step) -> Option<State> {
        let mut s = before.clone();
        s.now = s.now.plus_ms(if step == Step::Wait { 250 } else { 0 });
        s.has_resumed = matches!(step, Step::Begin(_));
        for member in [&mut s.crashed, &mut s.planned] {
            member.take_if(|grace| {
                if step == Step::LoseCandidate {
                    marks::record(self.0, || grace.on_plan_failed());
                }
                grace.is_over(s.now) || matches!(step, Step::Begin(epoch) if !grace.leads_to(Epoch(epoch)))
            });
        }
        Some(s)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(NO_WORSE, |_, s: &State| s.planned.is_some() || s.crashed.is_none()),
            Property::sometimes("clients stay through a crash", |_, s: &State| s.has_resumed && s.crashed.is_some()),
        ]
    }
}

#[test]
fn a_planned_change_costs_no_more_than_a_crash() {
    must_hold(HandOver(None));
}

#[test]
fn each_rule_is_needed() {
    for mark in ["a planned epoch holds as long as an election", "a failed plan becomes an election"] {
        must_break(HandOver(Some(mark)), NO_WORSE);
    }
}
