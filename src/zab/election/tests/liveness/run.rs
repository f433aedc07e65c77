//! Runs the real election in one world of the liveness model.
//!
//! Votes travel as messages. A term is abstract: at each tick, its leader and followers look at each other's state, and
//! apply the timeouts of the real ones. It is established once the leader and a quorum have stored its epoch.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use ringkeeper_state::journal::Durable;
use ringkeeper_wire::base::Instant;
use ringkeeper_wire::codec::vote::{self, Notification};

use super::world::{Network, World, id_of, number_of};
use crate::detector::timers::{ASK_AGAIN_MS, PING_MS, PROBE_INTERVAL_MS, SYN_RETRY_MS, probing_ms};
use crate::{Election, ElectionEffect, ElectionSettings, Views};

const INIT_LIMIT_MS: u64 = 20_000;
const LEADER_TIMEOUT_MS: u64 = 350;
/// When a dial without an answer fails.
const DIAL_TIMEOUT_MS: u64 = 5_000;
/// An elected server gives up if its disk takes longer, and others are faster.
const STALL_MS: u64 = 1_000;

enum Role {
    /// Between two roles, until the disk is idle.
    AwaitingDisk,
    Looking,
    Following {
        leader: usize,
        leader_seen_at: u64,
    },
    Leading(Term),
}

#[derive(Default)]
struct Term {
    gather_ms: u64,
    /// When a quorum had connected.
    fixed_at: Option<u64>,
    /// When the answer of each voter that was sent the epoch arrives.
    promises: BTreeMap<usize, u64>,
    /// The voters that have a longer log, or vote for a better candidate.
    lost: BTreeSet<usize>,
}

struct Server {
    election: Election,
    views: Views,
    role: Role,
    role_since: u64,
    disk_busy_until: u64,
    follow_count: u64,
}

pub(super) struct Run {
    world: World,
    servers: Vec<Server>,
    now: u64,
    /// The votes in flight, by their arrival and the order of sending: (sender, receiver, bytes).
    messages: BTreeMap<(u64, u64), (usize, usize, Bytes)>,
    sent_count: u64,
}

impl Run {
    pub(super) fn new(world: World) -> Run {
        let server = |number| {
            let views = world.views(number);
            let mut election =
                Election::new(id_of(number), views.active.clone(), ElectionSettings::default(), Instant(0));
            election.set_views(&views);
            Server { election, views, role: Role::AwaitingDisk, role_since: 0, disk_busy_until: 0, follow_count: 0 }
        };
        let servers = (0..world.logs.len()).map(server).collect();
        Run { world, servers, now: 0, messages: BTreeMap::new(), sent_count: 0 }
    }

    /// Runs for `ms` on another network, on which no term is ever established.
    pub(super) fn endure(&mut self, network: Network, ms: u64) {
        let stable = std::mem::replace(&mut self.world.network, network);
        while self.now < ms {
            self.step().into_iter().for_each(|leader| self.end_role(leader));
        }
        self.world.network = stable;
    }

    pub(super) fn until_established(&mut self, within_ms: u64) -> Option<u64> {
        let began = self.now;
        while self.now < began + within_ms {
            if self.step().is_some() {
                return Some(self.now - began);
            }
        }
        None
    }

    /// Delivers the votes of one tick, and ticks. Returns a leader that is now established.
    fn step(&mut self) -> Option<usize> {
        let tick_at = self.now + PING_MS;
        while let Some(next) = self.messages.first_entry().filter(|next| next.key().0 < tick_at) {
            let ((at, _), (from, to, bytes)) = next.remove_entry();
            self.now = at;
            let notification = Notification::decode(vote::cut(&bytes).unwrap().unwrap().0).unwrap();
            self.with_election(to, |election, now, out| election.on_notification(id_of(from), notification, now, out));
        }
        self.now = tick_at;
        (0..self.servers.len()).find(|server| !self.world.down.contains(server) && self.tick(*server))
    }

    fn with_election(&mut self, me: usize, call: impl FnOnce(&mut Election, Instant, &mut Vec<ElectionEffect>)) {
        let mut effects = Vec::new();
        call(&mut self.servers[me].election, Instant(self.now * 1000), &mut effects);
        for effect in effects {
            match effect {
                ElectionEffect::Send { to, bytes } => self.send(me, number_of(to), bytes),
                ElectionEffect::Decided { leader, .. } => self.take_role(me, number_of(leader)),
                ElectionEffect::VoterLooks { voter, has_better: true } => self.on_better_vote(me, number_of(voter)),
                _ => {}
            }
        }
    }

    fn send(&mut self, from: usize, to: usize, bytes: Bytes) {
        if self.world.are_linked(from, to) {
            self.sent_count += 1;
            let at = self.now + self.world.round_trip_ms(from, to) / 2;
            self.messages.insert((at, self.sent_count), (from, to, bytes));
        }
    }

    fn take_role(&mut self, me: usize, leader: usize) {
        let server = &mut self.servers[me];
        server.role_since = self.now;
        server.follow_count += u64::from(leader != me);
        server.role = match leader == me {
            true => Role::Leading(Term { gather_ms: server.election.gather_ms(), ..Term::default() }),
            false => Role::Following { leader, leader_seen_at: self.now },
        };
    }

    fn end_role(&mut self, me: usize) {
        if matches!(self.servers[me].role, Role::Leading(_)) {
            self.followers_of(me).into_iter().for_each(|follower| self.end_role(follower));
        }
        self.servers[me].election.resign();
        self.servers[me].role = Role::AwaitingDisk;
    }

    fn on_better_vote(&mut self, me: usize, voter: usize) {
        let Server { role, views, .. } = &mut self.servers[me];
        let is_over = match role {
            Role::Following { leader, .. } => *leader == voter,
            Role::Leading(term) if term.fixed_at.is_none() => {
                term.lost.insert(voter);
                !views.has_quorum_of(|id| !term.lost.contains(&number_of(id)))
            }
            _ => false,
        };
        if is_over {
            self.end_role(me);
        }
    }

    /// The servers that are connected to this server's quorum port. That takes one and a half round trips.
    fn followers_of(&self, me: usize) -> BTreeSet<usize> {
        let is_connected = |(it, server): &(usize, &Server)| {
            matches!(server.role, Role::Following { leader, .. } if leader == me)
                && self.world.can_dial(*it, me)
                && self.now >= server.role_since + self.world.round_trip_ms(*it, me) * 3 / 2
        };
        self.servers.iter().enumerate().filter(is_connected).map(|(it, _)| it).collect()
    }

    fn others(&self, me: usize) -> impl Iterator<Item = usize> + use<> {
        (0..self.servers.len()).filter(move |other| *other != me)
    }

    /// Returns whether this server is now an established leader.
    fn tick(&mut self, me: usize) -> bool {
        // A dial of a second or more is taken for a lost SYN, and gives no distance.
        let measured = self.others(me).filter(|it| self.world.are_linked(me, *it));
        let farthest_ms = measured.map(|it| self.world.round_trip_ms(me, it)).filter(|ms| *ms < SYN_RETRY_MS).max();
        self.servers[me].election.distance_ms = 2 * farthest_ms.unwrap_or(0);
        match self.servers[me].role {
            Role::AwaitingDisk if self.now >= self.servers[me].disk_busy_until => {
                (self.servers[me].role, self.servers[me].role_since) = (Role::Looking, self.now);
                let last = Durable::of(self.world.zxid(me));
                self.with_election(me, |election, now, out| election.look(Some(&last), 1, now, out));
            }
            Role::AwaitingDisk => {}
            Role::Looking => self.tick_looking(me),
            Role::Following { leader, leader_seen_at } => self.tick_following(me, leader, leader_seen_at),
            Role::Leading(_) => return self.tick_leading(me),
        }
        false
    }

    fn tick_looking(&mut self, me: usize) {
        let looking_ms = self.now - self.servers[me].role_since;
        if looking_ms % ASK_AGAIN_MS == 5 * PING_MS {
            let election = &self.servers[me].election;
            let (question, voters) = (election.question(), Vec::from_iter(election.candidates().voters()));
            voters.into_iter().for_each(|voter| self.send(me, number_of(voter), question.clone()));
        }
        let is_gone = |it: &usize| {
            self.world.down.contains(it) || !self.world.are_linked(me, *it) && looking_ms >= DIAL_TIMEOUT_MS
        };
        let gone = self.others(me).filter(is_gone).map(id_of).collect();
        self.with_election(me, |election, now, out| {
            election.on_unreachable(gone, now, out);
            election.on_tick(now, out);
        });
    }

    /// A follower waits for as long as its leader answers probes as LEADING.
    fn tick_following(&mut self, me: usize, leader: usize, seen_at: u64) {
        let answers = matches!(self.servers[leader].role, Role::Leading(_)) && self.world.are_linked(me, leader);
        let server = &mut self.servers[me];
        let leader_seen_at = if answers { self.now } else { seen_at };
        server.role = Role::Following { leader, leader_seen_at };
        let patience_ms =
            probing_ms(LEADER_TIMEOUT_MS, server.election.distance_ms) + server.follow_count * PROBE_INTERVAL_MS;
        if self.now > (leader_seen_at + patience_ms).min(server.role_since + INIT_LIMIT_MS) {
            self.end_role(me);
        }
    }

    fn tick_leading(&mut self, me: usize) -> bool {
        let (now, followers, views) = (self.now, self.followers_of(me), self.servers[me].views.clone());
        let is_quorum = |counts: &dyn Fn(usize) -> bool| views.has_quorum_of(|id| counts(number_of(id)));
        let Role::Leading(mut term) = std::mem::replace(&mut self.servers[me].role, Role::Looking) else {
            unreachable!("it leads")
        };
        if term.fixed_at.is_none() && is_quorum(&|it| it == me || followers.contains(&it)) {
            term.fixed_at = Some(now);
            self.servers[me].disk_busy_until = now + self.world.disks_ms[me];
        }
        let mut refused = Vec::new();
        for &it in followers.iter().filter(|_| term.fixed_at.is_some()) {
            let answer_at = *term.promises.entry(it).or_insert_with(|| {
                self.servers[it].disk_busy_until = now + self.world.disks_ms[it];
                now + self.world.disks_ms[it] + self.world.round_trip_ms(it, me)
            });
            if answer_at <= now && self.world.logs[it] > self.world.logs[me] {
                term.lost.insert(it);
                refused.push(it);
            }
        }
        let is_ahead = |it: usize| self.world.logs[it] > self.world.logs[me];
        let has_answered = |it| term.promises.get(&it).is_some_and(|at| *at <= now) && followers.contains(&it);
        let server = &self.servers[me];
        let is_established = term.fixed_at.is_some()
            && now >= server.disk_busy_until
            && is_quorum(&|it| it == me || has_answered(it) && !is_ahead(it));
        let stage_ms = now - term.fixed_at.unwrap_or(server.role_since);
        let may_promise = |it| it == me || followers.contains(&it) && !(has_answered(it) && is_ahead(it));
        let is_faster = |it| has_answered(it) && !is_ahead(it) && self.world.disks_ms[it] < stage_ms / 2;
        let gives_up = stage_ms > INIT_LIMIT_MS
            || stage_ms > term.gather_ms && !is_quorum(&may_promise)
            || !refused.is_empty() && !is_quorum(&|it| !term.lost.contains(&it))
            || now < server.disk_busy_until
                && stage_ms > server.election.backed_off_ms(STALL_MS)
                && views.active.has_quorum_of(|id| is_faster(number_of(id)));
        self.servers[me].role = Role::Leading(term);
        refused.into_iter().for_each(|it| self.end_role(it));
        if gives_up && !is_established {
            self.end_role(me);
        }
        is_established
    }
}
