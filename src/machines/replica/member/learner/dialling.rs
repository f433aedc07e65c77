//! Dials a learner's leader or observer master, with retries.
//!
//! A follower connects to the leader. With `observerMasterPort`, an observer tries the followers in turn instead, to
//! take load off the leader. A newly elected leader may not be listening yet. So the learner retries a few times, or
//! for as long as the leader's election port shows that it is running.
//!
//! Source: ZK: Learner.connectToLeader, QuorumPeer.findLearnerMaster, Observer.

use bytes::Bytes;
use ringkeeper_wire::base::{Instant, LinkId, PeerAddress, ServerId, SplitMix64};
use ringkeeper_wire::codec::peer::PacketKind;
use ringkeeper_wire::marks::mark;
use ringkeeper_zab::detector::timers::MASTER_DIAL_MS;
use ringkeeper_zab::sessions::{SendQueue, ToDriver};
use ringkeeper_zab::{Election, LinkIds, View};

use crate::replica::member::election::LeaderChoice;
use crate::replica::member::events::Context;
use crate::replica::member::links::{LinkKind, Links};
use crate::replica::{Effects, EnsembleSettings, PeerEffect};

/// How often one attempt to follow may dial, before the server looks for a leader anew.
const TRIES_MAX: u32 = 5;

/// The connection state that a learner keeps from one link to the next.
pub(crate) struct Connector {
    rng: SplitMix64,
    /// The observer masters to try. Shuffled, so that not all observers begin with the same one.
    voters: Vec<ServerId>,
    /// The index in `voters` of the next master to try. Wraps around when it reaches the end.
    next_master_index: usize,
    /// The observer master of the last attempt. `None` if that attempt went to the leader.
    last_master: Option<ServerId>,
    /// How often this member has tried to follow a leader, including the current attempt. One attempt may dial several
    /// times. Reset when an epoch starts or the voters change.
    failed_attempts: usize,
    /// The next link requests a snapshot: TRUNC failed, a DIFF did not fit on the disk, or the digests keep differing.
    wants_snapshot: bool,
}

/// The server that a learner connects to next.
pub(crate) struct Route {
    /// The leader, or an observer master.
    pub server: ServerId,
    pub attempts: ConnectAttempts,
    /// The observer master differs from that of the last link. A direct link to the leader counts as no master.
    pub is_new_master: bool,
}

#[derive(Clone, Copy)]
struct PickedMaster {
    id: ServerId,
    /// All masters have been tried before this one.
    begins_new_round: bool,
}

impl Connector {
    pub(crate) fn new(settings: &EnsembleSettings, seed: u64) -> Connector {
        let rng = SplitMix64(seed.wrapping_add(settings.me.0 as u64)); // Members may begin in the same millisecond.
        let mut connector = Connector {
            rng,
            voters: Vec::new(),
            next_master_index: 0,
            last_master: None,
            failed_attempts: 0,
            wants_snapshot: false,
        };
        connector.set_voters(&settings.view);
        connector
    }

    pub(crate) fn set_voters(&mut self, view: &View) {
        self.voters = view.voters().collect();
        self.rng.shuffle(&mut self.voters);
        self.next_master_index = 0;
        self.failed_attempts = 0;
    }

    /// Chooses whom to dial, and when.
    pub(crate) fn route(
        &mut self,
        leader: ServerId,
        election: &Election,
        settings: &EnsembleSettings,
        now: Instant,
    ) -> Route {
        self.failed_attempts += 1;
        let master = if self.tries_master(leader, election, settings) { self.pick_master(leader) } else { None };
        let master_id = master.map(|master| master.id);
        let is_new_master = self.last_master != master_id;
        self.last_master = master_id;

        let server = master_id.unwrap_or(leader);
        let mut to =
            election.candidates().members.get(&server).map(|member| member.quorum_addresses()).unwrap_or_default();
        let mut budget_ms = settings.connect_timeout_ms();
        if master.is_some()
            && let Some(port) = settings.observer_master_port
        {
            to.iter_mut().for_each(|address| address.port = port);
            budget_ms = budget_ms.min(MASTER_DIAL_MS);
        }
        // Observers wait a random time, so that they do not all come at once (`observer.reconnectDelayMs`).
        let waits = settings.observer && master.is_none_or(|master| master.begins_new_round);
        let delay_ms = self.random_delay_ms(if waits { settings.observer_reconnect_delay_ms } else { 0 });
        Route { server, attempts: ConnectAttempts::new(to, now.plus_ms(delay_ms), budget_ms), is_new_master }
    }

    /// Whether this attempt goes to an observer master.
    fn tries_master(&self, leader: ServerId, election: &Election, settings: &EnsembleSettings) -> bool {
        // The leader is not an observer master.
        let master_count = self.voters.iter().filter(|voter| **voter != leader).count();
        // A pending reconfiguration may make this observer a voter that a new leader needs for its quorum. No follower
        // serves observers until that quorum exists. Apache does not say whom it awaits, so also connect to the leader
        // once every master has failed.
        let may_be_needed_as_voter = settings.reconfig.is_some() && self.failed_attempts > master_count
            || election.is_awaited() && mark("an awaited observer dials the leader");
        settings.observer && settings.observer_master_port.is_some() && !may_be_needed_as_voter
    }

    /// Picks the next voter as observer master, skipping the leader. `None` if the leader is the only voter.
    fn pick_master(&mut self, leader: ServerId) -> Option<PickedMaster> {
        let mut begins_new_round = false;
        for _ in 0..=self.voters.len() {
            if self.next_master_index >= self.voters.len() {
                self.next_master_index = 0;
                begins_new_round = true;
            }
            let voter = self.voters.get(self.next_master_index).copied();
            self.next_master_index += 1;
            if voter != Some(leader) {
                return voter.map(|id| PickedMaster { id, begins_new_round });
            }
        }
        None
    }

    /// Makes the next attempt use the same observer master.
    pub(crate) fn keep_master(&mut self) {
        self.next_master_index = self.voters.iter().position(|voter| Some(*voter) == self.last_master).unwrap_or(0);
    }

    pub(crate) fn failed_attempts(&self) -> usize {
        self.failed_attempts
    }

    pub(crate) fn on_epoch_begun(&mut self) {
        self.failed_attempts = 0;
    }

    /// The next link to the leader asks for a snapshot.
    pub(crate) fn ask_for_snapshot(&mut self) {
        self.wants_snapshot = true;
    }

    pub(crate) fn take_snapshot_request(&mut self) -> bool {
        std::mem::take(&mut self.wants_snapshot)
    }

    pub(crate) fn random_delay_ms(&mut self, below_ms: u64) -> u64 {
        self.rng.below(below_ms)
    }

    /// Returns a random number without advancing the generator.
    pub(crate) fn peek_random(&self) -> u64 {
        self.rng.clone().next_u64()
    }
}

/// A learner's link to its leader or observer master.
pub(crate) struct LeaderConnection {
    /// The link of the latest attempt. A placeholder until the first attempt.
    link: LinkId,
    attempts: ConnectAttempts,
    /// Whether the leader was elected or appointed. Never changes.
    choice: LeaderChoice,
    /// Queues client requests so that acknowledgements can overtake them. Set once the leader is known to run
    /// ringkeeper.
    requests: Option<SendQueue>,
}

impl LeaderConnection {
    pub(crate) fn new(attempts: ConnectAttempts, choice: LeaderChoice) -> LeaderConnection {
        // The link gets its number with the first attempt.
        LeaderConnection { link: LinkId(0), attempts, choice, requests: None }
    }

    pub(crate) fn is_appointed(&self) -> bool {
        self.choice == LeaderChoice::Appointed
    }

    pub(crate) fn addresses(&self) -> &[PeerAddress] {
        &self.attempts.to
    }

    pub(crate) fn connect_when_due(&mut self, links: &mut Links, ids: &mut LinkIds, cx: &mut Context<'_>) {
        if let Some((to, timeout_ms)) = self.attempts.take_due(cx.now.mono) {
            self.link = ids.next();
            links.set(self.link, LinkKind::Leader);
            cx.out.peer.push(PeerEffect::Dial { link: self.link, to, timeout_ms });
        }
    }

    /// Returns whether there will be another attempt.
    pub(crate) fn on_dial_failed(&mut self, now: Instant, delay_ms: u64) -> bool {
        self.attempts.on_failed(now, delay_ms)
    }

    /// The attempts so far no longer count towards [`TRIES_MAX`]. The deadline stays.
    pub(crate) fn forget_attempts(&mut self) {
        self.attempts.tries = 0;
    }

    /// From now on acknowledgements and reports overtake the requests of clients.
    pub(crate) fn queue_requests(&mut self, backlog_bytes_max: usize) {
        self.requests.get_or_insert_with(|| SendQueue::new(backlog_bytes_max));
    }

    /// Sends a packet. Client requests go through the queue, if there is one, and all other packets bypass it.
    pub(crate) fn send(&mut self, bytes: Bytes, out: &mut Effects) {
        match &mut self.requests {
            Some(queue) if is_client_request(&bytes) => {
                let fits = queue.push(bytes, Instant::default(), effects_of(self.link, out));
                if !fits {
                    // The queue is full. Give everything to the driver, which then closes the link for its backlog.
                    queue.flush(effects_of(self.link, out));
                }
            }
            _ => out.peer.push(PeerEffect::Send { link: self.link, bytes }),
        }
    }

    pub(crate) fn on_drained(&mut self, out: &mut Effects) {
        if let Some(queue) = &mut self.requests {
            queue.on_drained(effects_of(self.link, out));
        }
    }
}

/// Whether the packet is a client's write, `sync` or handshake. A REVALIDATE of session 0 is a lease request instead.
fn is_client_request(packet: &[u8]) -> bool {
    // After the packet's type, its zxid and the length of its data.
    const SESSION_AT: usize = 4 + 8 + 4;
    let is = |kind: PacketKind| packet.starts_with(&kind.code().to_be_bytes());
    let is_handshake = || is(PacketKind::Revalidate) && !packet[SESSION_AT..].starts_with(&[0; 8]);
    is(PacketKind::Request) || is_handshake()
}

fn effects_of(link: LinkId, out: &mut Effects) -> impl FnMut(ToDriver) {
    move |order| match order {
        ToDriver::Send(bytes) => out.peer.push(PeerEffect::Send { link, bytes }),
        ToDriver::TellDrained => out.peer.push(PeerEffect::TellDrained { link }),
    }
}

/// Attempts to connect to one server.
#[derive(Debug)]
pub(crate) struct ConnectAttempts {
    to: Vec<PeerAddress>,
    /// The attempts that count towards `TRIES_MAX`.
    tries: u32,
    /// When the next attempt is due; `None` while one is under way.
    next_attempt_at: Option<Instant>,
    /// When the last attempt must be over.
    deadline: Instant,
}

impl ConnectAttempts {
    /// The first attempt is due at `first`. All attempts must end within `budget_ms` after that
    /// (`connectToLearnerMasterLimit`).
    fn new(to: Vec<PeerAddress>, first: Instant, budget_ms: u64) -> ConnectAttempts {
        ConnectAttempts { to, tries: 0, next_attempt_at: Some(first), deadline: first.plus_ms(budget_ms) }
    }

    /// The server to dial now, and the attempt's timeout in milliseconds.
    fn take_due(&mut self, now: Instant) -> Option<(Vec<PeerAddress>, u64)> {
        self.next_attempt_at.take_if(|at| *at <= now)?;
        self.tries += 1;
        // Allow at least 1 ms, even after the deadline.
        Some((self.to.clone(), self.deadline.max(now).millis_since(now).max(1)))
    }

    /// An attempt failed. Returns whether there will be another, `delay_ms` later (`leaderConnectDelayDuringRetryMs`).
    fn on_failed(&mut self, now: Instant, delay_ms: u64) -> bool {
        let next_attempt_at = now.plus_ms(delay_ms);
        if self.tries >= TRIES_MAX || next_attempt_at >= self.deadline {
            return false;
        }
        self.next_attempt_at = Some(next_attempt_at);
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(ms: u64) -> Instant {
        Instant(ms * 1000)
    }

    fn leader() -> Vec<PeerAddress> {
        vec![PeerAddress { host: "a".into(), port: 1 }]
    }

    #[test]
    fn a_leader_is_dialled_five_times_with_pauses() {
        let mut attempts = ConnectAttempts::new(leader(), at(0), 10_000);
        for attempt in 0..5 {
            let (to, timeout_ms) = attempts.take_due(at(attempt * 100)).unwrap();
            assert_eq!((to, timeout_ms), (leader(), 10_000 - attempt * 100));
            assert!(attempts.take_due(at(attempt * 100)).is_none(), "one at a time");
            assert_eq!(attempts.on_failed(at(attempt * 100), 100), attempt < 4);
            assert!(attempts.take_due(at(attempt * 100 + 99)).is_none());
        }
    }

    #[test]
    fn the_budget_ends_them_too() {
        let mut attempts = ConnectAttempts::new(leader(), at(500), 1_000);
        assert!(attempts.take_due(at(499)).is_none());
        assert_eq!(attempts.take_due(at(500)).unwrap().1, 1_000);
        assert!(attempts.on_failed(at(1_200), 100));
        assert_eq!(attempts.take_due(at(1_300)).unwrap().1, 200);
        assert!(!attempts.on_failed(at(1_400), 100), "nothing is left for another");
    }
}
