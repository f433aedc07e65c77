//! Promises 1 to 3: one session moves between three members, over an abstract log with a committed prefix.
//!
//! The leader is the log itself. Its own clients are those of a member whose messages take no time.

use stateright::{Model, Property};

use super::{is_large, must_break, must_hold};

const ONCE: &str = "a write takes effect at most once";
const ORDERED: &str = "writes take effect in order, without a gap on one connection";
const OWN_WRITES: &str = "reads show the session's earlier writes";
const CLOSED: &str = "no write of a closed connection is resubmitted";

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Rule {
    /// O1.
    LeaderChecksOwner,
    /// O2.
    MoveEndsConnection,
    /// O3.
    HandshakeSupersedes,
    /// O4.
    ReadsWaitForMove,
    /// O5.
    SynchronizesFirst,
    /// O6.
    TruncationResetsWrites,
    TruncatedMoveEndsConnection,
    /// O7.
    DropsClosed,
}

#[derive(Clone, Copy, Debug)]
struct Order {
    without: Option<Rule>,
    connections: usize,
    writes: u8,
    elections: u8,
}

/// Connections and writes are numbered in the order in which the client makes them.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
enum Request {
    Move { conn: u8 },
    Write { conn: u8, number: u8 },
}

impl Request {
    fn conn(self) -> u8 {
        let (Request::Move { conn } | Request::Write { conn, .. }) = self;
        conn
    }
}

#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
struct Member {
    is_holding: bool,
    /// The requests that this member has not found in the log.
    unanswered: Vec<Request>,
    /// Those on their way to the leader.
    link: Vec<Request>,
    /// The length of this member's copy of the log.
    seen: usize,
    /// The connection that has the session.
    owner: Option<u8>,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
struct Conn {
    member: usize,
    /// Sent by the client, and not read yet.
    socket: Vec<Request>,
    is_known_closed: bool,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
struct State {
    /// Each with whether it takes effect.
    log: Vec<(Request, bool)>,
    committed: usize,
    /// The member that speaks for the session, as far as the leader knows.
    home: Option<usize>,
    elections: u8,
    members: [Member; 3],
    conns: Vec<Conn>,
    /// The connection of each write.
    writes: Vec<u8>,
    /// A bit for each write that a later read has not shown.
    missed: u8,
    has_revived: bool,
}

#[derive(Clone, Copy, PartialEq, Debug)]
enum Step {
    Connect(usize),
    Write,
    Read,
    Receive(usize),
    NoticeClose(usize),
    Order(usize),
    Learn(usize),
    Commit,
    LoseLink(usize),
    Elect { keeps: usize },
    Rejoin(usize),
}

impl State {
    /// The writes that have taken effect in a prefix of the log.
    fn effects(&self, length: usize) -> Vec<u8> {
        let effect = |entry: &_| if let (Request::Write { number, .. }, true) = entry { Some(*number) } else { None };
        self.log[..length].iter().filter_map(effect).collect()
    }

    /// The client's connection and its member, if the handshake is answered.
    fn granted(&self) -> Option<(u8, &Member)> {
        let (conn, member) = (self.conns.len() as u8 - 1, &self.members[self.conns.last()?.member]);
        (member.owner == Some(conn)).then_some((conn, member))
    }
}

impl Order {
    fn has(&self, rule: Rule) -> bool {
        self.without != Some(rule)
    }

    fn submit(&self, member: &mut Member, request: Request) {
        if !member.is_holding {
            let is_superseded = member.unanswered.iter().any(|it| matches!(it, Request::Move { .. }));
            if let Request::Write { conn, .. } = request
                && (member.owner != Some(conn) || is_superseded && self.has(Rule::HandshakeSupersedes))
            {
                member.owner.take_if(|owner| *owner == conn);
                return;
            }
            member.link.push(request);
        }
        member.unanswered.push(request);
    }

    fn learn(&self, s: &mut State, at: usize) -> Option<()> {
        let member = &mut s.members[at];
        let (request, takes_effect) = *s.log.get(member.seen)?;
        member.seen += 1;
        match request {
            Request::Move { conn } if member.unanswered.contains(&request) => member.owner = Some(conn),
            Request::Move { .. } if self.has(Rule::MoveEndsConnection) => member.owner = None,
            _ => _ = member.owner.take_if(|owner| !takes_effect && *owner == request.conn()),
        }
        member.unanswered.retain(|it| *it != request);
        Some(())
    }

    fn read(&self, s: &mut State) -> Option<()> {
        let (conn, member) = s.granted()?;
        let shown = member.seen.min(s.committed);
        let is_shown = |request| s.log[..shown].contains(&(request, true));
        let has_moved = conn == 0 || is_shown(Request::Move { conn }) || !self.has(Rule::ReadsWaitForMove);
        let mut missed = 0;
        for (number, by) in (0..).zip(&s.writes) {
            if !is_shown(Request::Write { conn: *by, number }) {
                missed |= (*by != conn).then_some(1 << number)?; // A connection is answered in order.
            }
        }
        has_moved.then(|| s.missed |= missed)
    }

    fn elect(&self, s: &mut State, keeps: usize) {
        for (at, member) in s.members.iter_mut().enumerate() {
            let truncated = s.log[keeps.min(member.seen)..member.seen].iter().rev();
            for (request, _) in truncated.filter(|(it, _)| s.conns[usize::from(it.conn())].member == at) {
                match request {
                    Request::Write { .. } if self.has(Rule::TruncationResetsWrites) => {
                        member.unanswered.insert(0, *request)
                    }
                    Request::Move { .. } if self.has(Rule::TruncatedMoveEndsConnection) => member.owner = None,
                    _ => {}
                }
            }
            (member.is_holding, member.link, member.seen) = (true, Vec::new(), member.seen.min(keeps));
        }
        s.log.truncate(keeps);
        (s.committed, s.home, s.elections) = (keeps, None, s.elections + 1);
    }

    fn rejoin(&self, s: &mut State, at: usize) {
        while self.has(Rule::SynchronizesFirst) && self.learn(s, at).is_some() {}
        let member = &mut s.members[at];
        let is_closed = |request: &Request| s.conns[usize::from(request.conn())].is_known_closed;
        member.is_holding = false;
        for request in std::mem::take(&mut member.unanswered) {
            if !(is_closed(&request) && self.has(Rule::DropsClosed)) {
                self.submit(member, request);
            }
        }
        s.has_revived |= member.link.iter().any(|it| matches!(it, Request::Write { .. }) && is_closed(it));
    }
}

impl Model for Order {
    type State = State;
    type Action = Step;

    fn init_states(&self) -> Vec<State> {
        let mut state = State { conns: vec![Conn::default()], home: Some(0), ..State::default() };
        state.members[0].owner = Some(0);
        vec![state]
    }

    fn actions(&self, s: &State, steps: &mut Vec<Step>) {
        // Members that have never had the session are alike.
        let used = s.conns.iter().map(|conn| conn.member + 1).max().unwrap_or(0);
        steps.extend((0..=used.min(2)).filter(|_| s.conns.len() < self.connections).map(Step::Connect));
        steps.extend((s.writes.len() < usize::from(self.writes)).then_some(Step::Write));
        steps.extend([Step::Read, Step::Commit]);
        for (at, conn) in s.conns.iter().enumerate() {
            if !conn.socket.is_empty() {
                steps.push(Step::Receive(at));
            } else if at + 1 < s.conns.len() && s.members[conn.member].is_holding {
                steps.push(Step::NoticeClose(at));
            }
        }
        for (at, member) in s.members[..used].iter().enumerate() {
            match member.is_holding {
                true => steps.push(Step::Rejoin(at)),
                false => steps.extend([Step::Order(at), Step::Learn(at), Step::LoseLink(at)]),
            }
        }
        steps.extend(
            (s.committed..=s.log.len()).filter(|_| s.elections < self.elections).map(|keeps| Step::Elect { keeps }),
        );
    }

    fn next_state(&self, before: &State, step: Step) -> Option<State> {
        let mut s = before.clone();
        match step {
            Step::Connect(member) => {
                let socket = vec![Request::Move { conn: s.conns.len() as u8 }];
                s.conns.push(Conn { member, socket, is_known_closed: false });
            }
            Step::Write => {
                let (conn, _) = s.granted()?;
                s.conns.last_mut()?.socket.push(Request::Write { conn, number: s.writes.len() as u8 });
                s.writes.push(conn);
            }
            Step::Read => self.read(&mut s)?,
            Step::Receive(conn) => self.submit(&mut s.members[s.conns[conn].member], s.conns[conn].socket.remove(0)),
            Step::NoticeClose(conn) => s.conns[conn].is_known_closed = true,
            Step::Order(at) => {
                let request = *s.members[at].link.first()?;
                s.members[at].link.remove(0);
                let is_home = s.home.is_none_or(|home| home == at) || !self.has(Rule::LeaderChecksOwner);
                let takes_effect = is_home || matches!(request, Request::Move { .. });
                s.home = if takes_effect { Some(at) } else { s.home };
                s.log.push((request, takes_effect));
            }
            Step::Learn(at) => self.learn(&mut s, at)?,
            Step::Commit => s.committed = s.log.len().min(s.committed + 1),
            Step::LoseLink(at) => (s.members[at].is_holding, s.members[at].link) = (true, Vec::new()),
            Step::Elect { keeps } => self.elect(&mut s, keeps),
            Step::Rejoin(at) => self.rejoin(&mut s, at),
        }
        (s != *before).then_some(s)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(ONCE, |_, s: &State| {
                let effects = s.effects(s.committed);
                (0..effects.len()).all(|at| !effects[..at].contains(&effects[at]))
            }),
            Property::always(ORDERED, |_, s: &State| {
                let (effects, conn) = (s.effects(s.committed), |number: u8| s.writes[usize::from(number)]);
                effects.is_sorted()
                    && effects.iter().all(|&n| n == 0 || conn(n - 1) != conn(n) || effects.contains(&(n - 1)))
            }),
            Property::always(OWN_WRITES, |_, s: &State| s.effects(s.committed).iter().all(|n| s.missed & 1 << n == 0)),
            Property::always(CLOSED, |_, s: &State| !s.has_revived),
            Property::sometimes("all writes take effect, the last one after a move", |model: &Order, s: &State| {
                s.effects(s.committed).len() == usize::from(model.writes) && s.writes.last() > Some(&0)
            }),
        ]
    }
}

const SMALL: Order = Order { without: None, connections: 2, writes: 2, elections: 2 };

#[test]
fn writes_take_effect_once_and_in_order() {
    for (connections, writes, elections) in if is_large() { [(3, 2, 2), (2, 4, 3)] } else { [(3, 1, 2), (2, 3, 2)] } {
        must_hold(Order { without: None, connections, writes, elections });
    }
}

#[test]
fn each_rule_is_needed() {
    for (rule, promise) in [
        (Rule::LeaderChecksOwner, ORDERED),
        (Rule::MoveEndsConnection, ORDERED),
        (Rule::HandshakeSupersedes, OWN_WRITES),
        (Rule::ReadsWaitForMove, OWN_WRITES),
        (Rule::SynchronizesFirst, ONCE),
        (Rule::TruncationResetsWrites, ORDERED),
        (Rule::TruncatedMoveEndsConnection, ORDERED),
        (Rule::DropsClosed, CLOSED),
    ] {
        must_break(Order { without: Some(rule), ..SMALL }, promise);
    }
}
