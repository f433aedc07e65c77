//! A model of promise 5: a dead client's session ends once a quorum has worked for 2.1 timeouts plus 3 s, across any
//! number of elections.
//!
//! It runs the real [`TouchRecord`] on three members. No epoch lasts as long as the session's timeout. Any member may
//! lead, miss an epoch, or restart, and one outage is longer than the bound.

use ringkeeper_state::session::SessionTable;
use ringkeeper_wire::base::{Instant, LinkId, ServerId, SessionId};
use ringkeeper_wire::marks;
use stateright::{Model, Property};

use super::{is_large, must_break, must_hold};
use crate::sessions::{Ensemble, TouchRecord};

const BOUNDED: &str = "a dead client's session ends within the bound";
const NOT_EARLY: &str = "a session lives until a quorum has worked for its timeout";

const SESSION: SessionId = SessionId(1);
const TIMEOUT_MS: u64 = 4_000;
const TICK_MS: u64 = 500;

#[derive(Debug)]
struct Bound {
    /// The marked branch that is switched off.
    without: Option<&'static str>,
    epoch_ms: u64,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
struct State {
    records: [TouchRecord; 3],
    now: Instant,
    /// For how long a quorum has worked since the client's death.
    worked_ms: u64,
    /// The member that has restarted, and has been in no epoch since.
    blank: Option<usize>,
    has_had_outage: bool,
    is_expired: bool,
}

#[derive(Clone, Copy, PartialEq, Debug)]
enum Step {
    Epoch { leader: usize, absent: Option<usize> },
    Restart(usize),
    Outage,
}

fn id(member: usize) -> ServerId {
    ServerId(member as i64)
}

impl Bound {
    /// Runs one epoch, until it ends or the session expires. The followers send their records to the leader, which
    /// relays its merged record.
    fn epoch(&self, s: &mut State, leader: usize, absent: Option<usize>) {
        let mut table = SessionTable::new(TICK_MS);
        table.open(SESSION, TIMEOUT_MS as i32, s.now);
        let followers = Vec::from_iter((0..3).filter(|it| *it != leader && Some(*it) != absent));
        s.records[leader].begin_term(s.now);
        for &follower in &followers {
            s.records[follower].on_joining();
            let summary = s.records[follower].summary(s.now);
            s.records[leader].on_summary(id(follower), &summary, s.now);
            s.records[leader].relay_to(LinkId(follower as u64));
        }
        let end = s.now.plus_ms(self.epoch_ms);
        loop {
            let is_quorum = |has: &dyn Fn(ServerId) -> bool| (0..3).filter(|it| has(id(*it))).count() >= 2;
            let ensemble = Ensemble {
                quorum_confirmed_at: s.now,
                is_quorum: &is_quorum,
                all_share_touches: true,
                are_all_leased: true,
            };
            s.records[leader].advance(&ensemble, &table, s.now);
            for (link, relay) in s.records[leader].take_relays(|_| true, s.now) {
                s.records[link.0 as usize].on_relay(&relay, s.now, s.now);
            }
            s.is_expired = !s.records[leader].take_expired(s.now, None).is_empty();
            if s.is_expired || s.now >= end {
                break;
            }
            (s.now, s.worked_ms) = (s.now.plus_ms(TICK_MS), s.worked_ms + TICK_MS);
        }
        for follower in followers {
            s.records[follower].note_contact(id(leader), s.now);
            s.records[leader].note_contact(id(follower), s.now);
        }
        s.records[leader].end_term();
        s.blank.take_if(|blank| Some(*blank) != absent);
    }
}

impl Model for Bound {
    type State = State;
    type Action = Step;

    fn init_states(&self) -> Vec<State> {
        let records = std::array::from_fn(|member| TouchRecord::new(id(member), Instant(0)));
        let now = Instant(0).plus_ms(100_000);
        let mut state = State { records, now, worked_ms: 0, blank: None, has_had_outage: false, is_expired: false };
        marks::record(self.without, || Bound { epoch_ms: 0, ..*self }.epoch(&mut state, 0, None));
        vec![state]
    }

    fn actions(&self, s: &State, steps: &mut Vec<Step>) {
        for leader in (0..3).filter(|_| !s.is_expired) {
            // Only a minority is faulty: while one member is blank, no other is absent.
            let absent = (0..3).filter(|it| *it != leader && s.blank.is_none_or(|blank| blank == *it));
            steps.extend(absent.map(Some).chain([None]).map(|absent| Step::Epoch { leader, absent }));
            steps.extend(s.blank.is_none().then_some(Step::Restart(leader)));
        }
        steps.extend((!s.is_expired && !s.has_had_outage).then_some(Step::Outage));
    }

    fn next_state(&self, before: &State, step: Step) -> Option<State> {
        let mut s = before.clone();
        match step {
            Step::Epoch { leader, absent } => _ = marks::record(self.without, || self.epoch(&mut s, leader, absent)),
            Step::Restart(member) => (s.records[member], s.blank) = (TouchRecord::new(id(member), s.now), Some(member)),
            Step::Outage => (s.now, s.has_had_outage) = (s.now.plus_ms(10 * TIMEOUT_MS), true),
        }
        Some(s)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(BOUNDED, |_, s: &State| s.worked_ms <= TIMEOUT_MS * 21 / 10 + 3_000),
            Property::always(NOT_EARLY, |_, s: &State| !s.is_expired || s.worked_ms >= TIMEOUT_MS),
            Property::sometimes("it ends on time", |_, s: &State| s.is_expired && s.worked_ms <= TIMEOUT_MS + 1_000),
        ]
    }
}

#[test]
#[ignore = "exhaustive"]
fn elections_keep_no_dead_session_alive() {
    must_hold(Bound { without: None, epoch_ms: if is_large() { 1_500 } else { 3_000 } });
}

#[test]
#[ignore = "long"]
fn each_rule_is_needed() {
    for (mark, promise) in [
        ("silence carries across epochs", BOUNDED),
        ("a record begins with a touch of every session", BOUNDED),
        ("expiry has an upper bound", BOUNDED),
        ("an outage is nobody's silence", NOT_EARLY),
    ] {
        must_break(Bound { without: Some(mark), epoch_ms: 3_000 }, promise);
    }
}
