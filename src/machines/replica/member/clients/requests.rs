//! Tracks each request from when this member passes it to the leader until its answer is sent to the shards. A leader
//! tracks its own clients' requests too. The table matches the leader's answers to requests, and shows which requests
//! to resubmit after an election.
//!
//! ```text
//!   learner:  Sent --its transaction comes--> Proposed --committed--> Done
//!               ^--------- truncation -----------'  ^
//!   leader:   Ordered ---------- deposed -----------'   (a sync becomes Sent)
//! ```
//!
//! A handshake may be `Held` before it is sent, and a sent sync may be `Overtaken`.
//! A request that is still `Sent` after the member has synchronized with a leader is not in that leader's log, so it is
//! resubmitted (`grace_period.rs`).
//!
//! Answers wait for their commit in the `ReleaseQueue`, and then go to the shards.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::num::NonZeroU64;

use hashbrown::hash_map::Entry as MapEntry;
use ringkeeper_state::mail::{Answer, AnswerKind, Body, Submit};
use ringkeeper_state::session::SessionMap;
use ringkeeper_wire::base::{ErrorCode, LinkId, Origin, SessionId, Xid, Zxid};
use ringkeeper_wire::codec::opcode::OpCode;
use ringkeeper_wire::marks::mark;

use crate::replica::core::{Core, sync_echo};

/// The sequence number of a request, starting at 1. Requests are renumbered when the table is rebuilt between epochs.
pub(crate) type RequestId = u64;

/// The origin of the createSession that makes a local session global. No connection waits for its answer.
pub(in super::super) const UPGRADE_ORIGIN: Origin = Origin::ELSEWHERE;

#[derive(Debug)]
pub(crate) enum Request {
    /// A write, and the error to return if the leader refuses it, where this member knows a more precise reason. The
    /// upgrade of a local session is a createSession from [`UPGRADE_ORIGIN`].
    Write(Submit, Option<ErrorCode>),
    /// A `sync`. Closing a local session is also sent as a `sync`, so that its answer stays in order.
    Sync(Submit),
    /// A `sync` that this observer master relays for an observer.
    ObserverSync(LinkId),
    Handshake(Handshake),
    /// Records that a connection has closed, so that its earlier requests are not resubmitted. Always `Done`.
    Closed(Origin),
}

impl Request {
    fn is_of_observer(&self) -> bool {
        matches!(
            self,
            Request::ObserverSync(_) | Request::Handshake(Handshake { requester: Requester::Observer(_), .. })
        )
    }
}

/// A client's reconnection to an existing session, which the leader must revalidate.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Handshake {
    pub session: SessionId,
    pub requester: Requester,
    /// The session timeout negotiated on the new connection.
    pub timeout_ms: i32,
    /// How many moves of the session the leader has logged since the handshake arrived.
    pub move_count: u32,
    /// The zxid of the last such move. Zero while `move_count` is 0.
    pub last_move: Zxid,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Requester {
    Client(Origin),
    /// An observer that learns from this server, for a client of its own.
    Observer(LinkId),
}

impl Requester {
    pub(crate) fn handshake(self, session: SessionId, timeout_ms: i32) -> Request {
        Request::Handshake(Handshake { session, requester: self, timeout_ms, move_count: 0, last_move: Zxid::ZERO })
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum State {
    /// A handshake that waits until the upgrade of its session is in the log.
    Held,
    /// Sent to the leader, and not answered yet.
    Sent,
    /// A sync that is still unanswered, although a later write of this member has come back with this zxid. The leader
    /// reads requests in order, so it has seen the sync. If the leader is lost, this member answers the sync itself,
    /// just before that write.
    Overtaken(Zxid),
    /// Ordered by this server as leader. Has the zxid, and the position of the answer in the `ReleaseQueue`.
    Ordered(Zxid, u64),
    /// Logged with this zxid, or a sync that the leader has placed behind it. The answer waits for the commit.
    Proposed(Zxid),
    /// Needs no more tracking, and can be removed.
    Done,
}

#[derive(Debug)]
pub(crate) struct Entry {
    pub id: RequestId,
    pub state: State,
    pub request: Request,
    /// The id of the session's next unanswered write, which is above `id`. Only set on an unanswered write.
    next_write: Option<NonZeroU64>,
}

/// The ends of the list of a session's unanswered writes, which [`Entry::next_write`] links.
#[derive(Clone, Copy)]
struct WriteList {
    oldest: RequestId,
    newest: RequestId,
}

/// Finished entries are normally removed from the front, so one slow request keeps all later entries in the table. A
/// *sweep* removes them too. It runs when the table exceeds this length, and has doubled since the last sweep.
const SWEEP_AT_MIN: usize = 1024;

#[derive(Default)]
pub(crate) struct Requests {
    /// The requests in ascending order of id. Finished entries are removed lazily.
    entries: VecDeque<Entry>,
    /// The last id assigned. No entry has a higher id.
    last_id: RequestId,
    /// The length of `entries` after the last sweep, lowered when the table shrinks. At most `entries.len()`.
    swept_len: usize,
    // The indexes below contain exactly the entries that are `Held`, `Sent` or `Overtaken`. Zab's packets carry no
    // request id, so an answer belongs to the oldest entry of its queue.
    /// Each session's unanswered writes. A session without such writes has no key.
    writes: SessionMap<WriteList>,
    /// The total length of the lists in `writes`.
    write_count: usize,
    /// Each session's unanswered handshakes, oldest first. No queue is empty.
    handshakes: BTreeMap<SessionId, VecDeque<RequestId>>,
    /// The unanswered syncs of clients and observers, oldest first.
    syncs: VecDeque<RequestId>,
}

/// Whether a request is a shard's internal barrier for linearizable reads (`barriers.rs`).
pub(crate) fn is_barrier(origin: Origin) -> bool {
    origin == Origin::barrier(origin.shard)
}

pub(crate) fn sync_answer(sync: &Submit) -> Answer {
    let body = if sync.op == OpCode::Sync && !is_barrier(sync.origin) { sync_echo(&sync.body) } else { Body::None };
    Answer { to: sync.origin, kind: AnswerKind::Reply { xid: sync.xid, error: None, body } }
}

/// The index of an entry. Ids are consecutive, so it is found by counting back from the last entry. Only where a sweep
/// has left gaps does it take a search.
#[inline(always)]
fn index_of(entries: &VecDeque<Entry>, id: RequestId) -> usize {
    let guess = entries.back().map_or(0, |last| (entries.len() - 1).saturating_sub((last.id - id) as usize));
    if entries[guess].id == id { guess } else { entries.binary_search_by_key(&id, |it| it.id).expect("it is indexed") }
}

impl Entry {
    /// Whether the request is finished: its answer has been sent to the shards, or it needs none.
    #[inline]
    fn is_finished(&self, core: &Core) -> bool {
        match self.state {
            State::Ordered(_, position) => core.release_queue().is_released(position),
            State::Proposed(zxid) => zxid <= core.released(),
            state => state == State::Done,
        }
    }
}

// Within an epoch.
impl Requests {
    #[inline]
    pub(crate) fn push(&mut self, request: Request, state: State) {
        self.last_id += 1;
        let id = self.last_id;
        match (&request, state) {
            (_, State::Ordered(..) | State::Proposed(_) | State::Done) => {}
            (Request::Write(write, _), _) => self.link_write(write.session, id),
            (Request::Handshake(it), _) => self.handshakes.entry(it.session).or_default().push_back(id),
            _ => self.syncs.push_back(id), // A client's or an observer's sync: `Closed` is always `Done`.
        }
        self.entries.push_back(Entry { id, state, request, next_write: None });
    }

    /// Appends `id` to the session's list of unanswered writes.
    #[inline]
    fn link_write(&mut self, session: SessionId, id: RequestId) {
        self.write_count += 1;
        let writes = self.writes.entry(session).or_insert(WriteList { oldest: id, newest: id });
        let previous_id = std::mem::replace(&mut writes.newest, id);
        if previous_id != id {
            self.get_mut(previous_id).next_write = NonZeroU64::new(id);
        }
    }

    fn get(&self, id: RequestId) -> &Entry {
        &self.entries[index_of(&self.entries, id)]
    }

    #[inline]
    pub(crate) fn get_mut(&mut self, id: RequestId) -> &mut Entry {
        let position = index_of(&self.entries, id);
        &mut self.entries[position]
    }

    /// The session's oldest unanswered write, if it has this xid. The caller sets the entry's next state.
    #[inline]
    pub(crate) fn take_write(&mut self, session: SessionId, xid: Xid) -> Option<&mut Entry> {
        if self.write_count == 0 {
            return None;
        }
        let MapEntry::Occupied(mut writes) = self.writes.entry(session) else { return None };
        let position = index_of(&self.entries, writes.get().oldest);
        let entry = &mut self.entries[position];
        if !matches!(&entry.request, Request::Write(write, _) if write.xid == xid) {
            return None;
        }
        match entry.next_write.take() {
            Some(next) => writes.get_mut().oldest = next.get(),
            None => _ = writes.remove(),
        }
        self.write_count -= 1;
        Some(entry)
    }

    /// Returns the oldest unanswered sync, which gets the state `next`.
    pub(crate) fn take_sync(&mut self, next: State) -> Option<&Request> {
        let id = self.syncs.pop_front()?;
        let entry = self.get_mut(id);
        entry.state = next;
        Some(&entry.request)
    }

    /// The session's oldest handshake in this state.
    pub(crate) fn take_handshake(&mut self, session: SessionId, state: State) -> Option<Handshake> {
        let queue = self.handshakes.get_mut(&session)?;
        let position = queue.iter().position(|id| self.entries[index_of(&self.entries, *id)].state == state)?;
        let id = queue.remove(position)?;
        if queue.is_empty() {
            self.handshakes.remove(&session);
        }
        let entry = self.get_mut(id);
        entry.state = State::Done;
        if let Request::Handshake(handshake) = entry.request { Some(handshake) } else { None }
    }

    pub(crate) fn for_handshakes(&mut self, session: SessionId, mut change: impl FnMut(&mut Handshake)) {
        for id in self.handshakes.get(&session).cloned().unwrap_or_default() {
            if let Request::Handshake(handshake) = &mut self.get_mut(id).request {
                change(handshake);
            }
        }
    }

    /// Marks the syncs before `write` as overtaken. The leader has ordered that write, so it has read those syncs.
    pub(crate) fn overtake_syncs(&mut self, write: RequestId, zxid: Zxid) {
        let earlier_count = self.syncs.partition_point(|sync| *sync < write);
        for at in (0..earlier_count).rev() {
            let sync = self.get_mut(self.syncs[at]);
            if sync.state != State::Sent {
                return; // An earlier write has overtaken this sync, and all before it.
            }
            sync.state = State::Overtaken(zxid);
        }
    }

    /// Finishes the unanswered writes of a closed session, because no more of its transactions will arrive.
    pub(crate) fn forget_writes(&mut self, session: SessionId) {
        let mut next = self.writes.remove(&session).map(|writes| writes.oldest);
        while let Some(id) = next {
            self.write_count -= 1;
            let entry = self.get_mut(id);
            entry.state = State::Done;
            next = entry.next_write.take().map(NonZeroU64::get);
        }
    }

    /// Removes finished entries. Called at the end of each turn.
    #[inline]
    pub(crate) fn forget_answered(&mut self, core: &Core) {
        debug_assert!(self.entries.back().is_none_or(|entry| entry.id <= self.last_id), "`last_id` is the highest id");
        debug_assert!(self.swept_len <= self.entries.len(), "`swept_len` shrinks with the table");
        debug_assert_eq!(self.writes.is_empty(), self.write_count == 0, "only unanswered writes are indexed");
        while self.entries.front().is_some_and(|entry| entry.is_finished(core)) {
            self.entries.pop_front();
        }
        self.swept_len = self.swept_len.min(self.entries.len());
        if self.entries.len() > SWEEP_AT_MIN.max(2 * self.swept_len) {
            self.sweep(core);
        }
        debug_assert_eq!(
            self.entries
                .iter()
                .filter(|it| matches!(it.state, State::Held | State::Sent | State::Overtaken(_)))
                .count(),
            self.write_count + self.syncs.len() + self.handshakes.values().map(VecDeque::len).sum::<usize>(),
            "the indexes have exactly what the leader has yet to answer"
        );
    }

    /// Drops the finished entries from the whole table.
    #[cold]
    fn sweep(&mut self, core: &Core) {
        // A closed connection's requests are not resubmitted (rule O7). So keep a `Closed` entry for as long as its
        // connection has an unfinished write or handshake.
        let mut unfinished = BTreeSet::new();
        self.entries.retain(|entry| match entry.request {
            Request::Closed(origin) => unfinished.contains(&origin),
            _ if entry.is_finished(core) => false,
            Request::Write(Submit { origin, .. }, _)
            | Request::Handshake(Handshake { requester: Requester::Client(origin), .. }) => {
                unfinished.insert(origin);
                true
            }
            _ => true,
        });
        self.swept_len = self.entries.len();
    }
}

// Between epochs.
impl Requests {
    /// Converts a deposed leader's own requests to the states of a learner. Drops the requests of observers, which
    /// resend them.
    pub(crate) fn on_role_ended(&mut self, core: &mut Core) {
        for Entry { state, request, .. } in std::mem::take(self).entries {
            if request.is_of_observer() {
                continue;
            }
            let next = match (&request, state) {
                (_, State::Ordered(_, position)) if core.release_queue().is_released(position) => continue,
                (Request::Sync(_), State::Ordered(_, position)) if mark("a deposed leader asks its syncs again") => {
                    // No quorum will confirm this answer any more, so the next leader must answer the sync.
                    core.release_queue_mut().drop_answer(position);
                    State::Sent
                }
                (_, State::Ordered(zxid, _)) => {
                    // This loop pushes the entries back in order. So `push` below gives this write the next id, and all
                    // syncs pushed so far are older than the write.
                    let write_id = self.last_id + 1;
                    self.overtake_syncs(write_id, zxid);
                    State::Proposed(zxid)
                }
                _ => state,
            };
            self.push(request, next);
        }
    }

    /// Handles a truncation of the log after `to`. The truncated writes become `Sent` again, so that they are
    /// resubmitted (rule O6).
    ///
    /// `answers` were waiting for the truncated transactions to commit, and have been dropped. A resubmitted write gets
    /// a new answer, but a handshake, for example, does not. Returns the connections that would wait forever for such
    /// an answer. The caller closes them.
    pub(crate) fn on_truncated(&mut self, to: Zxid, answers: Vec<(Zxid, Answer)>) -> BTreeSet<Origin> {
        let mut to_resubmit = BTreeMap::<_, usize>::new();
        for Entry { state, request, .. } in std::mem::take(self).entries {
            let is_truncated = matches!(state, State::Proposed(zxid) | State::Overtaken(zxid) if zxid > to);
            if is_truncated
                && let (Request::Write(it, _) | Request::Sync(it), State::Proposed(zxid)) = (&request, state)
            {
                *to_resubmit.entry((zxid, it.origin)).or_default() += 1;
            }
            self.push(request, if is_truncated { State::Sent } else { state });
        }
        let mut to_disconnect = BTreeSet::new();
        for (zxid, answer) in answers {
            let is_resubmitted = match answer.kind {
                // Barriers are repeated in each epoch.
                AnswerKind::Reply { .. } if is_barrier(answer.to) => true,
                // Each resubmitted request replaces one dropped reply.
                AnswerKind::Reply { .. } => {
                    to_resubmit.get_mut(&(zxid, answer.to)).filter(|it| **it > 0).map(|count| *count -= 1).is_some()
                }
                _ => false,
            };
            if !is_resubmitted {
                to_disconnect.insert(answer.to);
            }
        }
        to_disconnect
    }

    /// Takes the answers to the syncs that writes up to `through` have overtaken, each with that write's zxid.
    pub(crate) fn take_overtaken_syncs(&mut self, through: Zxid) -> Vec<(Zxid, Answer)> {
        let mut answers = Vec::new();
        while let Some(State::Overtaken(zxid)) = self.syncs.front().map(|id| self.get(*id).state)
            && zxid <= through
            && let Some(Request::Sync(sync)) = self.take_sync(State::Done)
        {
            answers.push((zxid, sync_answer(sync)));
        }
        answers
    }

    /// Removes and returns the requests to resubmit, in order. Also returns the connections that have closed.
    pub(crate) fn take_unanswered(&mut self) -> (Vec<Request>, BTreeSet<Origin>) {
        let mut unanswered = Vec::new();
        let mut closed = BTreeSet::new();
        for Entry { state, request, .. } in std::mem::take(self).entries {
            assert!(!matches!(state, State::Ordered(..) | State::Overtaken(_)), "{state:?} outlives its epoch");
            if let Request::Closed(origin) = request {
                closed.insert(origin);
            }
            if matches!(state, State::Held | State::Sent) {
                unanswered.push(request)
            } else {
                self.push(request, state)
            }
        }
        (unanswered, closed)
    }
}

// Queries.
impl Requests {
    pub(crate) fn client_syncs(&self) -> impl Iterator<Item = &Submit> {
        self.syncs
            .iter()
            .filter_map(|id| if let Request::Sync(sync) = &self.get(*id).request { Some(sync) } else { None })
    }

    #[inline]
    pub(crate) fn has_syncs(&self) -> bool {
        !self.syncs.is_empty()
    }

    /// Whether the leader still owes this session an answer.
    pub(crate) fn is_waiting(&self, session: SessionId) -> bool {
        self.writes.contains_key(&session) || self.client_syncs().any(|sync| sync.session == session)
    }

    /// Whether a write that `matches_write` selects is unfinished: the shards may yet get its changes or its answer.
    pub(crate) fn has_write(&self, core: &Core, matches_write: impl Fn(&Submit, State) -> bool) -> bool {
        self.entries.iter().any(|entry| match &entry.request {
            Request::Write(write, _) => matches_write(write, entry.state) && !entry.is_finished(core),
            _ => false,
        })
    }

    /// Whether a newer connection than `sender` has a pending handshake for the session. If so, no more writes from
    /// `sender` may be forwarded (rule O3).
    #[inline]
    pub(crate) fn is_superseded(&self, session: SessionId, sender: Requester) -> bool {
        let latest = self.handshakes.get(&session).and_then(VecDeque::back);
        latest.is_some_and(|id| matches!(&self.get(*id).request, Request::Handshake(new) if new.requester != sender))
    }
}
