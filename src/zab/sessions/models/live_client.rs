//! A model of promise 4: no session expires while its client may believe that it is connected. It runs the real
//! [`TouchRecord`] and [`Lease`] on three voters, with a client that keeps pinging.
//!
//! Each explored path has a few changes, such as elections and broken links, with normal operation in between. Messages
//! take no time, and all members share one clock. The session can expire here only from touches recorded in earlier
//! epochs (rule E4). `belief.rs` covers expiry within an epoch.
//!
//! A lease ends one timeout after the last acknowledged touch (`Lease::life`), or about a third of a timeout after a
//! quorum last confirmed the leader (`Lease::window`).

use ringkeeper_state::mail::Lease;
use ringkeeper_state::session::SessionTable;
use ringkeeper_wire::base::{Instant, LinkId, ServerId, SessionId, limits};
use ringkeeper_wire::marks;
use stateright::{Model, Property};

use super::{is_large, must_break, must_hold};
use crate::sessions::{Ensemble, TouchRecord};

const NO_EARLY_EXPIRY: &str = "no session expires while its client believes that it is connected";

const VOTERS: usize = 3;
const SESSION: SessionId = SessionId(1);
const TIMEOUT_MS: i32 = 4_000;
const BELIEF_MS: u64 = TIMEOUT_MS as u64 * 2 / 3;

/// The longest tick that the record does not take for an outage.
const TICK_MS: u64 = 500;
const SHORT_RUNS_MS: [u64; 2] = [500, 1_500];
/// Longer than the upper bound on expiry (promise 5), so a record that misses touches has time to end the session.
const LONG_RUN_MS: u64 = 12_000;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Rule {
    /// E1: the leader assumes that a silent member has kept serving for a while.
    WaitsForSilentMember,
    /// E3: the leader relays touches to the voters.
    RelaysTouches,
    /// E4: a new leader counts from the last touch in a quorum's summaries.
    SummaryHasTouches,
    /// A marked branch of the record.
    Mark(&'static str),
}

#[derive(Clone, Copy, Debug)]
struct LiveClient {
    without: Option<Rule>,
    ping_every_ms: u64,
    changes: u8,
}

/// A member's link to the leader. The leader's own is `Down`.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
enum Link {
    Down,
    Up,
    /// Reports arrive. Relays are lost, and so are the pings and leases behind them.
    Deaf,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
struct Member {
    record: TouchRecord,
    link: Link,
    /// The member has sent its summary on its current link.
    has_sent_summary: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
struct Leader {
    member: usize,
    quorum_confirmed_at: Instant,
    /// Until when the followers that this leader has lost may serve.
    lost_serve_until: Option<Instant>,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
struct Connection {
    member: usize,
    last_touch: Instant,
    has_unreported_touch: bool,
    /// The last touch that a lease has acknowledged.
    acknowledged_touch: Instant,
    /// As [`Lease::led`].
    quorum_confirmed_at: Instant,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
struct State {
    now: Instant,
    members: [Member; VOTERS],
    leader: Option<Leader>,
    connection: Option<Connection>,
    client_believes_until: Instant,
    expired_at: Option<Instant>,
    was_served_without_link: bool,
    changes_left: u8,
    /// Time has passed since the last change.
    has_run: bool,
}

#[derive(Clone, Copy, PartialEq, Debug)]
enum Step {
    Run { ms: u64 },
    Elect { leader: usize, absent: Option<usize> },
    Join(usize),
    Cut(usize),
    Deafen(usize),
    PauseRelays(usize),
    Restart(usize),
    Move(usize),
}

fn id(member: usize) -> ServerId {
    ServerId(member as i64)
}

impl Member {
    fn start(member: usize, now: Instant) -> Member {
        Member { record: TouchRecord::new(id(member), now), link: Link::Down, has_sent_summary: false }
    }
}

impl State {
    fn leads(&self, member: usize) -> bool {
        self.leader.is_some_and(|leader| leader.member == member)
    }

    /// A follower makes a quorum with the leader, so its lease has the age 0. The leader needs an answer to its ping.
    fn gets_leases(&self, member: usize) -> bool {
        if self.leads(member) {
            self.members.iter().any(|follower| follower.link == Link::Up)
        } else {
            self.members[member].link == Link::Up
        }
    }

    fn end_epoch(&mut self) {
        self.leader = None;
        for member in &mut self.members {
            member.record.end_term();
            member.link = Link::Down;
            member.has_sent_summary = false;
        }
    }

    fn elect(&mut self, leader: usize, absent: Option<usize>) {
        self.end_epoch();
        self.leader = Some(Leader { member: leader, quorum_confirmed_at: self.now, lost_serve_until: None });
        self.members[leader].record.begin_term(self.now);
        for follower in (0..VOTERS).filter(|member| *member != leader && Some(*member) != absent) {
            self.join(follower);
        }
    }

    fn join(&mut self, follower: usize) {
        self.members[follower].record.on_joining();
        self.members[follower].link = Link::Up;
        // Like a real member (`resend_touches`), the follower reports again a touch that no lease has acknowledged.
        if let Some(connection) = &mut self.connection
            && connection.member == follower
        {
            connection.has_unreported_touch = connection.last_touch > connection.acknowledged_touch;
        }
    }

    fn cut(&mut self, follower: usize) {
        self.members[follower].link = Link::Down;
        self.members[follower].has_sent_summary = false;
        if let Some(leader) = &mut self.leader {
            leader.lost_serve_until = Some(self.now.plus_ms(limits::LEASE_FLOOR_MS));
        }
    }

    fn restart(&mut self, member: usize) {
        if self.leads(member) {
            self.end_epoch();
        } else if self.members[member].link != Link::Down {
            self.cut(member);
        }
        self.members[member] = Member::start(member, self.now);
        self.connection.take_if(|connection| connection.member == member);
    }
}

impl LiveClient {
    fn has(&self, rule: Rule) -> bool {
        self.without != Some(rule)
    }

    fn run(&self, s: &mut State, ms: u64) {
        let mut table = SessionTable::new(TICK_MS);
        table.open(SESSION, TIMEOUT_MS, s.now);
        self.tick(s, &table);
        for _ in 0..ms / TICK_MS {
            s.now = s.now.plus_ms(TICK_MS);
            self.serve(s);
            self.tick(s, &table);
        }
    }

    /// The client gets all that the lease allows (L1, L2, L5): a reply to each ping, and a watch event at each tick.
    fn serve(&self, s: &mut State) {
        let Some(connection) = &mut s.connection else { return };
        if s.now >= Lease::life(connection.acknowledged_touch, TIMEOUT_MS) {
            s.connection = None;
            return;
        }
        if s.now >= Lease::window(connection.quorum_confirmed_at, TIMEOUT_MS) {
            return;
        }
        let member = connection.member;
        if s.now.millis_since(connection.last_touch) >= self.ping_every_ms {
            connection.last_touch = s.now;
            connection.has_unreported_touch = true;
            s.members[member].record.touch(SESSION, TIMEOUT_MS, s.now);
        }
        if !Lease::is_quiet(s.now.micros_since(connection.last_touch) as i64, TIMEOUT_MS) {
            s.client_believes_until = s.now.plus_ms(BELIEF_MS);
            s.was_served_without_link |= !s.gets_leases(member);
        }
    }

    /// One tick of the leader: it receives reports, relays touches, renews the lease, and checks for expiry.
    fn tick(&self, s: &mut State, table: &SessionTable) {
        let Some(mut leader) = s.leader else { return };
        if s.gets_leases(leader.member) {
            leader.quorum_confirmed_at = s.now;
            s.leader = Some(leader);
        }
        self.hear_followers(s, leader.member);
        let ensemble = Ensemble {
            quorum_confirmed_at: leader.quorum_confirmed_at,
            is_quorum: &|counts| (0..VOTERS).filter(|member| counts(id(*member))).count() > VOTERS / 2,
            all_share_touches: true,
            are_all_leased: true,
        };
        s.members[leader.member].record.advance(&ensemble, table, s.now);
        self.relay(s, leader.member);
        if let Some(connection) = s.connection
            && s.gets_leases(connection.member)
        {
            s.connection = Some(Connection {
                acknowledged_touch: connection.last_touch,
                quorum_confirmed_at: s.now,
                ..connection
            });
        }
        let stopped = leader.lost_serve_until.filter(|_| self.has(Rule::WaitsForSilentMember));
        let expired = s.members[leader.member].record.take_expired(s.now, stopped.map(|until| until.min(s.now)));
        if !expired.is_empty() {
            s.expired_at = Some(s.now);
        }
    }

    fn hear_followers(&self, s: &mut State, leader: usize) {
        for follower in 0..VOTERS {
            let link = s.members[follower].link;
            if link == Link::Down {
                continue;
            }
            s.members[leader].record.note_contact(id(follower), s.now);
            s.members[follower].record.note_contact(id(leader), s.now);
            if let Some(connection) = &mut s.connection
                && connection.member == follower
                && connection.has_unreported_touch
            {
                connection.has_unreported_touch = false;
                s.members[leader].record.touch(SESSION, TIMEOUT_MS, s.now);
            }
            // The summary follows a lease, so a deaf follower sends none.
            if link == Link::Up && !s.members[follower].has_sent_summary {
                let mut summary = s.members[follower].record.summary(s.now);
                if !self.has(Rule::SummaryHasTouches) {
                    summary.sessions.clear();
                }
                s.members[leader].record.on_summary(id(follower), &summary, s.now);
                s.members[leader].record.relay_to(LinkId(follower as u64));
                s.members[follower].has_sent_summary = true;
            }
        }
    }

    fn relay(&self, s: &mut State, leader: usize) {
        let is_open = s.members.each_ref().map(|member| member.link != Link::Down);
        for (link, mut relay) in s.members[leader].record.take_relays(|link| is_open[link.0 as usize], s.now) {
            if !self.has(Rule::RelaysTouches) {
                relay.sessions.clear();
            }
            let follower = &mut s.members[link.0 as usize];
            if follower.link == Link::Up {
                follower.record.on_relay(&relay, s.now, s.now);
            }
        }
    }

    /// The handshake's touch is relayed before its answer leaves (L4).
    fn connect(&self, s: &mut State, member: usize, leader: usize) {
        let now = s.now;
        s.members[leader].record.touch(SESSION, TIMEOUT_MS, now);
        self.run(s, 0);
        s.connection = Some(Connection {
            member,
            last_touch: now,
            has_unreported_touch: false,
            acknowledged_touch: now,
            quorum_confirmed_at: now,
        });
        s.client_believes_until = now.plus_ms(BELIEF_MS);
    }

    fn take_step(&self, mut s: State, step: Step) -> Option<State> {
        let leader = s.leader.map(|leader| leader.member);
        match step {
            Step::Run { ms } => self.run(&mut s, ms),
            Step::Elect { leader, absent } => s.elect(leader, absent),
            Step::Join(follower) => {
                // The new link has the id of the old one, which the record must first see closed.
                self.relay(&mut s, leader?);
                s.join(follower);
            }
            Step::Cut(follower) => s.cut(follower),
            Step::Deafen(follower) => s.members[follower].link = Link::Deaf,
            Step::PauseRelays(follower) => {
                let notice = s.members[leader?].record.pause_relays(LinkId(follower as u64), s.now);
                s.members[follower].record.on_relay(&notice, s.now, s.now);
            }
            Step::Restart(member) => s.restart(member),
            Step::Move(member) => self.connect(&mut s, member, leader?),
        }
        s.has_run = matches!(step, Step::Run { .. });
        if !s.has_run {
            s.changes_left -= 1;
        }
        Some(s)
    }
}

impl Model for LiveClient {
    type State = State;
    type Action = Step;

    /// All members have run for long. The client has just connected to the leader, or to a follower.
    fn init_states(&self) -> Vec<State> {
        let connected_to = |member| {
            let mut s = State {
                now: Instant(0).plus_ms(100_000),
                members: std::array::from_fn(|member| Member::start(member, Instant(0))),
                leader: None,
                connection: None,
                client_believes_until: Instant(0),
                expired_at: None,
                was_served_without_link: false,
                changes_left: self.changes,
                has_run: false,
            };
            s.elect(0, None);
            // Each record begins with the session, whichever rule is taken out.
            LiveClient { without: None, ..*self }.connect(&mut s, member, 0);
            s
        };
        vec![connected_to(0), connected_to(1)]
    }

    fn actions(&self, s: &State, steps: &mut Vec<Step>) {
        if !s.has_run {
            steps.push(Step::Run { ms: LONG_RUN_MS });
        }
        if s.changes_left == 0 || s.expired_at.is_some() {
            return;
        }
        if !s.has_run {
            steps.extend(SHORT_RUNS_MS.map(|ms| Step::Run { ms }));
        }
        for (at, member) in s.members.iter().enumerate() {
            steps.push(Step::Elect { leader: at, absent: None });
            for other in (0..VOTERS).filter(|other| *other != at) {
                steps.push(Step::Elect { leader: at, absent: Some(other) });
            }
            steps.push(Step::Restart(at));
            if s.gets_leases(at) {
                steps.push(Step::Move(at));
            }
            match member.link {
                Link::Down if s.leads(at) => {}
                Link::Down => steps.push(Step::Join(at)),
                Link::Deaf => steps.push(Step::Cut(at)),
                Link::Up => steps.extend([Step::Cut(at), Step::Deafen(at)]),
            }
            if member.link == Link::Up && member.has_sent_summary {
                steps.push(Step::PauseRelays(at));
            }
        }
    }

    fn next_state(&self, before: &State, step: Step) -> Option<State> {
        let switched_off = if let Some(Rule::Mark(name)) = self.without { Some(name) } else { None };
        let (after, _) = marks::record(switched_off, || self.take_step(before.clone(), step));
        after
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(NO_EARLY_EXPIRY, |_, s: &State| {
                s.expired_at.is_none_or(|at| at >= s.client_believes_until)
            }),
            Property::sometimes("the record ends a session that a cut-off member has served", |_, s: &State| {
                s.expired_at.is_some() && s.was_served_without_link
            }),
            Property::sometimes("a client that was cut off is served under another leader", |_, s: &State| {
                let has_fresh_lease = s.connection.is_some_and(|connection| connection.quorum_confirmed_at == s.now);
                s.was_served_without_link && s.leads(2) && s.has_run && has_fresh_lease
            }),
        ]
    }
}

/// The slowest client that always considers itself connected. Its last known touch is the oldest.
const SLOW: LiveClient = LiveClient { without: None, ping_every_ms: 2_500, changes: 2 };

#[test]
#[ignore = "long"]
fn no_record_ends_the_session_of_a_client_that_believes() {
    let changes = if is_large() { 3 } else { 2 };
    for ping_every_ms in [1_000, SLOW.ping_every_ms] {
        must_hold(LiveClient { without: None, ping_every_ms, changes });
    }
}

#[test]
#[ignore = "exhaustive"]
fn each_rule_is_needed() {
    for rule in [
        Rule::WaitsForSilentMember,
        Rule::RelaysTouches,
        Rule::SummaryHasTouches,
        Rule::Mark("an absent member may have served"),
    ] {
        must_break(LiveClient { without: Some(rule), ..SLOW }, NO_EARLY_EXPIRY);
    }
}
