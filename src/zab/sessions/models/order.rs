//! A model of promises 1 to 3: writes take effect at most once and in order, reads show the session's earlier writes,
//! and no write of a closed connection is resubmitted.
//!
//! One session moves between three members. A member without a leader holds its clients' requests. The leader is
//! modelled as just a log with a committed prefix, and its own clients as those of a member without delays. A member
//! matches a transaction to a write by the xid alone, without comparing their content.

use stateright::{Model, Property};

use super::{is_large, must_break, must_hold};

const ONCE: &str = "a write takes effect at most once";
const ORDERED: &str = "writes take effect in order, without a gap on one connection";
const OWN_WRITES: &str = "reads show the session's earlier writes";
const CLOSED: &str = "no write of a closed connection is resubmitted";
const OWN_REPLY: &str = "the reply to a write tells the outcome of that write";
const NOT_CONFUSED: &str = "a write with an xid of its own is never taken for another";

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Rule {
    /// O1: the leader accepts writes only from the member to which the session has last moved.
    LeaderChecksOwner,
    /// O2: a member closes its connection when it logs the session's move to another member.
    MoveEndsConnection,
    /// O3: a member forwards no write of an old connection after the handshake of a newer one.
    HandshakeSupersedes,
    /// O4: a connection reads only when its move is committed.
    ReadsWaitForMove,
    /// O5: a member resubmits writes only when it has the leader's log.
    SynchronizesFirst,
    /// O6: truncated writes count as unanswered again.
    TruncationResetsWrites,
    /// O6: a truncated move closes its connection.
    TruncatedMoveEndsConnection,
    /// O7: the requests of a closed connection are dropped before anything is resubmitted.
    DropsClosed,
    /// `take_write`: a transaction answers the session's oldest write only if it has that write's xid.
    ComparesXids,
    /// `apply_own_write`: a refusal under O1 closes the connection without a reply.
    RefusalHangsUp,
    /// O8: after such a refusal, nothing of that connection is resubmitted.
    RefusalDisowns,
    /// O9: a `closeSession` transaction answers only a `closeSession` request.
    CloseAnswersOnlyClose,
}

/// How the client numbers its writes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Xids {
    PerSession,
    PerConnection,
}

#[derive(Clone, Copy, Debug)]
struct Order {
    without: Option<Rule>,
    xids: Xids,
    /// The first write is a `closeSession`, which the leader takes from any member, and so in any order.
    closes_first: bool,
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

/// A transaction that a member has matched, rightly or wrongly, to one of its writes.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
struct Match {
    write: Request,
    /// The transaction's place in the log.
    place: usize,
    answer: Answer,
}

/// What leaves for the client when the transaction commits.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
enum Answer {
    Reply,
    Hangup,
    /// An earlier hang-up has ended the connection.
    Nothing,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
struct Member {
    is_holding: bool,
    /// The requests that this member has sent, and not found in the log.
    unanswered: Vec<Request>,
    /// The requests on their way to the leader.
    link: Vec<Request>,
    /// The requests that have come during the grace period. No transaction can match them.
    held: Vec<Request>,
    /// In the order of the log.
    matches: Vec<Match>,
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
    /// The logged requests, and whether each takes effect.
    log: Vec<(Request, bool)>,
    committed: usize,
    /// The member that has the session's connection, as far as the leader knows.
    location: Option<usize>,
    elections: u8,
    members: [Member; 3],
    conns: Vec<Conn>,
    /// The connection of each write.
    writes: Vec<u8>,
    /// A bit for each write that a later read has not shown.
    missed: u8,
    /// A write of a closed connection has been resubmitted.
    has_revived: bool,
}

#[derive(Clone, Copy, PartialEq, Debug)]
enum Step {
    /// The client opens a new connection to this member.
    Connect(usize),
    Write,
    Read,
    /// A member reads the next request of this connection.
    Receive(usize),
    NoticeClose(usize),
    /// The leader logs the next request from this member.
    Order(usize),
    /// This member receives the next entry of the log.
    Learn(usize),
    Commit,
    LoseLink(usize),
    /// A new leader keeps the first `keeps` entries of the log.
    Elect {
        keeps: usize,
    },
    Rejoin(usize),
}

impl State {
    /// The writes that have taken effect in a prefix of the log.
    fn effects(&self, length: usize) -> Vec<u8> {
        let effect = |entry: &_| if let (Request::Write { number, .. }, true) = entry { Some(*number) } else { None };
        self.log[..length].iter().filter_map(effect).collect()
    }

    /// The matches of a write with the committed transaction of another one.
    fn mismatches(&self) -> impl Iterator<Item = &Match> {
        let matches = self.members.iter().flat_map(|member| &member.matches);
        matches.filter(|it| it.place < self.committed && self.log[it.place].0 != it.write)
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

    fn is_close(&self, request: Request) -> bool {
        self.closes_first && matches!(request, Request::Write { number: 0, .. })
    }

    /// Holds or forwards a request. A write of a connection that no longer has the session is dropped.
    fn submit(&self, member: &mut Member, request: Request) {
        if member.is_holding {
            member.held.push(request);
            return;
        }
        let is_superseded = member.unanswered.iter().any(|it| matches!(it, Request::Move { .. }));
        if let Request::Write { conn, .. } = request
            && (member.owner != Some(conn) || is_superseded && self.has(Rule::HandshakeSupersedes))
        {
            member.owner.take_if(|owner| *owner == conn);
            return;
        }
        member.link.push(request);
        member.unanswered.push(request);
    }

    fn learn(&self, s: &mut State, at: usize) -> Option<()> {
        let member = &mut s.members[at];
        let place = member.seen;
        let (request, _) = *s.log.get(place)?;
        member.seen += 1;
        match request {
            Request::Move { conn } if member.unanswered.contains(&request) => {
                member.owner = Some(conn);
                member.unanswered.retain(|it| *it != request);
            }
            Request::Move { .. } if self.has(Rule::MoveEndsConnection) => member.owner = None,
            Request::Move { .. } => {}
            Request::Write { .. } => self.match_write(s, at, place),
        }
        Some(())
    }

    fn xid(&self, s: &State, request: Request) -> Option<usize> {
        let Request::Write { conn, number } = request else { return None };
        let earlier = &s.writes[..usize::from(number)];
        match self.xids {
            Xids::PerSession => Some(earlier.len()),
            Xids::PerConnection => Some(earlier.iter().filter(|by| **by == conn).count()),
        }
    }

    /// As `apply_and_answer`, for the transaction at `place` in the log.
    fn match_write(&self, s: &mut State, at: usize, place: usize) {
        let (logged, takes_effect) = s.log[place];
        let unanswered = &s.members[at].unanswered;
        let Some(oldest) = unanswered.iter().position(|it| matches!(it, Request::Write { .. })) else { return };
        if self.xid(s, unanswered[oldest]) != self.xid(s, logged) && self.has(Rule::ComparesXids) {
            return;
        }
        let member = &mut s.members[at];
        let write = member.unanswered.remove(oldest);
        let conn = write.conn();
        let is_hung_up = member.matches.iter().any(|it| it.write.conn() == conn && it.answer == Answer::Hangup);
        let is_foreign = self.is_close(logged) && !self.is_close(write) && self.has(Rule::CloseAnswersOnlyClose);
        let answer = if is_foreign || !takes_effect && self.has(Rule::RefusalHangsUp) {
            Answer::Hangup
        } else if member.owner == Some(conn) && !is_hung_up {
            Answer::Reply
        } else {
            Answer::Nothing
        };
        if answer == Answer::Hangup && self.has(Rule::RefusalDisowns) {
            member.owner.take_if(|owner| *owner == conn);
        }
        member.matches.push(Match { write, place, answer });
    }

    /// The client reads. Records which earlier writes the read misses. `None` if the read would have to wait.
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
            while let Some(truncated) = member.matches.pop_if(|it| it.place >= keeps) {
                if truncated.answer == Answer::Hangup {
                    // The write is not resubmitted and will get no answer, so close its connection
                    // (`truncate_sessions`).
                    member.owner.take_if(|owner| *owner == truncated.write.conn());
                } else if self.has(Rule::TruncationResetsWrites) {
                    member.unanswered.insert(0, truncated.write);
                }
            }
            for (request, _) in &s.log[keeps.min(member.seen)..member.seen] {
                if let Request::Move { conn } = *request
                    && s.conns[usize::from(conn)].member == at
                    && self.has(Rule::TruncatedMoveEndsConnection)
                {
                    member.owner = None;
                }
            }
            (member.is_holding, member.link, member.seen) = (true, Vec::new(), member.seen.min(keeps));
        }
        s.log.truncate(keeps);
        (s.committed, s.location, s.elections) = (keeps, None, s.elections + 1);
    }

    fn rejoin(&self, s: &mut State, at: usize) {
        while self.has(Rule::SynchronizesFirst) && self.learn(s, at).is_some() {}
        let member = &mut s.members[at];
        let is_closed = |request: &Request| s.conns[usize::from(request.conn())].is_known_closed;
        member.is_holding = false;
        member.unanswered.append(&mut member.held);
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
        let mut state = State { conns: vec![Conn::default()], location: Some(0), ..State::default() };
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
                let is_located_there =
                    s.location.is_none_or(|location| location == at) || !self.has(Rule::LeaderChecksOwner);
                let takes_effect = is_located_there || matches!(request, Request::Move { .. });
                s.location = if takes_effect { Some(at) } else { s.location };
                s.log.push((request, takes_effect || self.is_close(request)));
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
        let mut properties = vec![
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
            Property::always(OWN_REPLY, |_, s: &State| s.mismatches().all(|it| it.answer != Answer::Reply)),
            Property::sometimes("all writes take effect, the last one after a move", |model: &Order, s: &State| {
                s.effects(s.committed).len() == usize::from(model.writes) && s.writes.last() > Some(&0)
            }),
        ];
        if self.xids == Xids::PerConnection {
            properties.push(Property::sometimes("a write is matched with another connection's", |_, s: &State| {
                s.mismatches().next().is_some()
            }));
        } else {
            properties.push(Property::always(NOT_CONFUSED, |_, s: &State| s.mismatches().next().is_none()));
        }
        if self.closes_first {
            properties.retain(|property| ![ORDERED, OWN_WRITES].contains(&property.name));
        }
        properties
    }
}

const SMALL: Order =
    Order { without: None, xids: Xids::PerSession, closes_first: false, connections: 2, writes: 2, elections: 2 };
const REUSED_XIDS: Order = Order { xids: Xids::PerConnection, ..SMALL };

#[test]
#[ignore = "exhaustive"]
fn writes_take_effect_once_and_in_order() {
    for (connections, writes, elections) in if is_large() { [(3, 2, 2), (2, 4, 3)] } else { [(3, 1, 2), (2, 3, 2)] } {
        must_hold(Order { connections, writes, elections, ..SMALL });
    }
}

#[test]
#[ignore = "exhaustive"]
fn a_reused_xid_leaves_no_gap_and_gets_no_reply_of_another_write() {
    must_hold(Order { writes: if is_large() { 4 } else { 3 }, ..REUSED_XIDS });
}

#[test]
fn an_old_connections_close_is_no_reply_to_a_write() {
    let model = Order { closes_first: true, ..REUSED_XIDS };
    must_hold(model);
    must_break(Order { without: Some(Rule::CloseAnswersOnlyClose), ..model }, OWN_REPLY);
}

#[test]
#[ignore = "exhaustive"]
fn each_rule_of_matching_is_needed() {
    must_break(Order { without: Some(Rule::ComparesXids), writes: 3, ..SMALL }, NOT_CONFUSED);
    must_break(Order { without: Some(Rule::RefusalDisowns), writes: 3, ..REUSED_XIDS }, ORDERED);
    for rule in [Rule::RefusalHangsUp, Rule::LeaderChecksOwner, Rule::MoveEndsConnection] {
        must_break(Order { without: Some(rule), ..REUSED_XIDS }, OWN_REPLY);
    }
}

#[test]
#[ignore = "exhaustive"]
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
