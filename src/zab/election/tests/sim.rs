//! A small simulator of elections: meshes and elections over a simulated network, from a seed. Connections come and go,
//! bytes arrive late and in pieces, servers crash and restart, and the network partitions. In the end there must be one
//! leader.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap};
use std::net::SocketAddr;
use std::sync::Arc;

use ringkeeper_state::journal::Durable;
use ringkeeper_wire::base::{Epoch, Instant, LinkId, ServerId, SplitMix64, Zxid};
use ringkeeper_wire::codec::vote::PeerState;

use crate::election::{Election, ElectionEffect, ElectionSettings};
use crate::mesh::{LinkIds, Mesh, MeshEffect, MeshSettings};
use crate::view::View;
use crate::view::tests::view_of;

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Event {
    Start(ServerId),
    Kill(ServerId),
    /// The server starts an election, if it still has the role that it took at this time.
    Look(ServerId, Instant),
    DialArrives {
        from: ServerId,
        link: LinkId,
        to: ServerId,
    },
    Connected {
        at: ServerId,
        link: LinkId,
    },
    Bytes {
        at: ServerId,
        link: LinkId,
        bytes: Vec<u8>,
    },
    Closed {
        at: ServerId,
        link: LinkId,
    },
    CutSomeLink,
    /// Partitions two servers from each other.
    Partition(ServerId, ServerId),
    Heal,
    /// Checks whether leader and followers find each other.
    CheckRole(ServerId),
}

struct Node {
    machines: Option<(Mesh, Election)>,
    /// Kept while the server is down, because news of its old links may still arrive.
    ids: LinkIds,
    accepted: u64,
    /// Where each link's other end is, and when its last bytes arrive there.
    links: BTreeMap<LinkId, (ServerId, LinkId, Instant)>,
    dialled: BTreeSet<LinkId>,
    zxid: Zxid,
    epoch: Epoch,
    role_since: Instant,
    established: bool,
}

struct World {
    seed: u64,
    rng: SplitMix64,
    now: Instant,
    view: Arc<View>,
    nodes: BTreeMap<ServerId, Node>,
    events: BinaryHeap<Reverse<(Instant, u64, Event)>>,
    event_count: u64,
    partitioned: BTreeSet<(ServerId, ServerId)>,
    latency_us: u64,
    elected: Vec<(Instant, ServerId)>,
}

impl World {
    fn new(seed: u64, view: View, latency_us: u64) -> World {
        let mut rng = SplitMix64(seed);
        let node = |id: &ServerId| {
            let (epoch, zxid) = (rng.below(3) as i64, rng.below(4) as i64);
            let node = Node {
                machines: None,
                ids: LinkIds::default(),
                accepted: 1,
                links: BTreeMap::new(),
                dialled: BTreeSet::new(),
                zxid: Zxid(epoch << 32 | zxid),
                epoch: Epoch(epoch),
                role_since: Instant(0),
                established: false,
            };
            (*id, node)
        };
        let nodes = view.members.keys().map(node).collect();
        World {
            seed,
            rng: SplitMix64(seed ^ 0x5eed),
            now: Instant(0),
            view: Arc::new(view),
            nodes,
            events: BinaryHeap::new(),
            event_count: 0,
            partitioned: BTreeSet::new(),
            latency_us,
            elected: Vec::new(),
        }
    }

    fn at(&mut self, time: Instant, event: Event) {
        self.event_count += 1;
        self.events.push(Reverse((time, self.event_count, event)));
    }

    fn in_ms(&mut self, ms: u64, event: Event) {
        self.at(self.now.plus_ms(ms), event);
    }

    fn soon(&mut self) -> Instant {
        Instant(self.now.0 + 50 + self.rng.below(self.latency_us))
    }

    fn node(&mut self, id: ServerId) -> &mut Node {
        self.nodes.get_mut(&id).expect("a node of this world")
    }

    fn election(&self, id: ServerId) -> Option<&Election> {
        self.nodes[&id].machines.as_ref().map(|(_, election)| election)
    }

    fn is_partitioned(&self, a: ServerId, b: ServerId) -> bool {
        self.partitioned.contains(&(a.min(b), a.max(b)))
    }

    /// Runs until `end`; deadlines of the machines count as events.
    fn run_until(&mut self, end: Instant) {
        loop {
            let deadlines = self.nodes.values().filter_map(|node| {
                let (mesh, election) = node.machines.as_ref()?;
                [mesh.next_deadline(), election.next_deadline()].into_iter().flatten().min()
            });
            let tick = deadlines.min().map(|at| at.max(self.now));
            let event = self.events.peek().map(|Reverse((at, ..))| *at);
            let Some(next) = [tick, event].into_iter().flatten().min().filter(|next| *next <= end) else { break };
            self.now = next;
            if event == Some(next) {
                let Reverse((_, _, event)) = self.events.pop().expect("just peeked");
                self.handle(event);
            } else {
                let ids: Vec<ServerId> = self.nodes.keys().copied().collect();
                ids.into_iter().for_each(|id| self.tick(id));
            }
        }
        self.now = end;
    }

    /// Calls the mesh of a server, if that runs, and carries out the effects.
    fn with_mesh(&mut self, id: ServerId, call: impl FnOnce(&mut Mesh, &mut Vec<MeshEffect>)) {
        let Some((mesh, _)) = &mut self.node(id).machines else { return };
        let mut effects = Vec::new();
        call(mesh, &mut effects);
        self.carry_out(id, effects, Vec::new());
    }

    fn with_election(&mut self, id: ServerId, call: impl FnOnce(&mut Election, &mut Vec<ElectionEffect>)) {
        let Some((_, election)) = &mut self.node(id).machines else { return };
        let mut effects = Vec::new();
        call(election, &mut effects);
        self.carry_out(id, Vec::new(), effects);
    }

    fn tick(&mut self, id: ServerId) {
        let now = self.now;
        let Some((mesh, election)) = &mut self.node(id).machines else { return };
        let (mut by_mesh, mut by_election) = (Vec::new(), Vec::new());
        mesh.on_tick(now, &mut by_mesh);
        election.on_tick(now, &mut by_election);
        self.carry_out(id, by_mesh, by_election);
    }

    fn handle(&mut self, event: Event) {
        let now = self.now;
        match event {
            Event::Start(id) if self.nodes[&id].machines.is_some() => {}
            Event::Start(id) => {
                let settings = MeshSettings {
                    connect_timeout_ms: 5_000,
                    identify_timeout_ms: 4_000,
                    multi_address: false,
                    dials_unlisted: true,
                };
                let mut mesh = Mesh::new(id, self.view.clone(), settings);
                mesh.link_ids = std::mem::take(&mut self.node(id).ids);
                let election = Election::new(id, self.view.clone(), ElectionSettings::default(), now);
                self.node(id).machines = Some((mesh, election));
                self.look(id);
            }
            Event::Look(id, role_since) => {
                let looks = self.election(id).is_none_or(|election| election.state() == PeerState::Looking);
                if !looks && self.nodes[&id].role_since == role_since {
                    self.look(id);
                }
            }
            Event::Kill(id) => {
                if let Some((mesh, _)) = self.node(id).machines.take() {
                    self.node(id).ids = mesh.link_ids;
                }
                self.node(id).dialled.clear();
                let links: Vec<LinkId> = self.node(id).links.keys().copied().collect();
                links.into_iter().for_each(|link| self.close(id, link));
            }
            Event::DialArrives { from, link, to } => {
                if self.is_partitioned(from, to) {
                    return self.in_ms(5_000, Event::Closed { at: from, link });
                }
                let at = self.soon();
                if self.nodes[&to].machines.is_none() || self.nodes[&from].machines.is_none() {
                    return self.at(at, Event::Closed { at: from, link });
                }
                let node = self.node(to);
                node.accepted += 2;
                let accepted = LinkId(node.accepted);
                node.links.insert(accepted, (from, link, now));
                if self.node(from).dialled.remove(&link) {
                    self.node(from).links.insert(link, (to, accepted, now));
                    self.at(at, Event::Connected { at: from, link });
                } else {
                    self.at(at, Event::Closed { at: to, link: accepted });
                }
                let address = SocketAddr::from(([127, 0, 0, 1], 1));
                self.with_mesh(to, |mesh, out| mesh.on_accepted(accepted, address, now, out));
            }
            Event::Connected { at, link } | Event::Bytes { at, link, .. }
                if !self.nodes[&at].links.contains_key(&link) => {}
            Event::Connected { at, link } => self.with_mesh(at, |mesh, out| mesh.on_connected(link, now, out)),
            Event::Bytes { at, link, bytes } => self.with_mesh(at, |mesh, out| mesh.on_bytes(link, &bytes, now, out)),
            Event::Closed { at, link } => {
                self.node(at).links.remove(&link);
                self.node(at).dialled.remove(&link);
                self.with_mesh(at, |mesh, out| mesh.on_closed(link, now, out));
            }
            Event::CutSomeLink => {
                let all: Vec<(ServerId, LinkId)> =
                    self.nodes.iter().flat_map(|(id, node)| node.links.keys().map(|link| (*id, *link))).collect();
                if !all.is_empty() {
                    let (id, link) = all[self.rng.below(all.len() as u64) as usize];
                    self.cut(id, link);
                }
            }
            Event::Partition(a, b) => {
                self.partitioned.insert((a.min(b), a.max(b)));
                let between = self.nodes[&a].links.iter().filter(|(_, (other, ..))| *other == b);
                let between: Vec<LinkId> = between.map(|(link, _)| *link).collect();
                between.into_iter().for_each(|link| self.cut(a, link));
            }
            Event::Heal => self.partitioned.clear(),
            Event::CheckRole(id) => self.check_role(id),
        }
    }

    fn look(&mut self, id: ServerId) {
        let now = self.now;
        let node = self.node(id);
        node.established = false;
        let (zxid, epoch) = (node.zxid, node.epoch);
        let last = (zxid != Zxid::NONE).then(|| Durable::of(zxid));
        self.with_mesh(id, |mesh, _| mesh.set_looking(true));
        self.with_election(id, |election, out| election.look(last.as_ref(), epoch.0, now, out));
    }

    /// Both ends learn that a link is dead, each in its time; what was on its way is lost.
    fn cut(&mut self, id: ServerId, link: LinkId) {
        let Some((other, their_link, _)) = self.node(id).links.remove(&link) else { return };
        self.node(other).links.remove(&their_link);
        for (at, link) in [(id, link), (other, their_link)] {
            let time = self.soon();
            self.at(time, Event::Closed { at, link });
        }
    }

    fn close(&mut self, id: ServerId, link: LinkId) {
        self.node(id).dialled.remove(&link);
        let Some((other, their_link, last)) = self.node(id).links.remove(&link) else { return };
        let time = self.soon().max(last);
        self.at(time, Event::Closed { at: other, link: their_link });
    }

    fn carry_out(&mut self, id: ServerId, by_mesh: Vec<MeshEffect>, by_election: Vec<ElectionEffect>) {
        let now = self.now;
        for effect in by_mesh {
            match effect {
                MeshEffect::Dial { link, to, .. } => {
                    let to = ServerId(i64::from(to[0].port) - 3000);
                    self.node(id).dialled.insert(link);
                    let time = self.soon();
                    self.at(time, Event::DialArrives { from: id, link, to });
                }
                MeshEffect::Send { link, bytes } => self.send(id, link, &bytes),
                MeshEffect::Close { link } => self.close(id, link),
                MeshEffect::Notification { from, notification, .. } => {
                    self.with_election(id, |election, out| election.on_notification(from, *notification, now, out));
                }
                MeshEffect::Gone { voters } => {
                    self.with_election(id, |election, out| election.on_unreachable(voters, now, out));
                }
            }
        }
        for effect in by_election {
            match effect {
                ElectionEffect::Send { to, bytes } => self.with_mesh(id, |mesh, out| mesh.send(to, bytes, now, out)),
                ElectionEffect::ConnectAll => self.with_mesh(id, |mesh, out| mesh.connect_all(now, out)),
                ElectionEffect::VoterLooks { .. } | ElectionEffect::AskOracle => {}
                ElectionEffect::Decided { leader, .. } => {
                    self.with_mesh(id, |mesh, _| mesh.set_looking(false));
                    assert_eq!(self.election(id).map(|election| election.vote().leader), Some(leader));
                    self.node(id).role_since = now;
                    self.elected.push((now, leader));
                    self.in_ms(20, Event::CheckRole(id));
                }
            }
        }
    }

    fn send(&mut self, id: ServerId, link: LinkId, bytes: &[u8]) {
        let Some((other, their_link, last)) = self.nodes[&id].links.get(&link).copied() else { return };
        if self.is_partitioned(id, other) {
            return;
        }
        let middle = self.rng.below(bytes.len() as u64) as usize;
        let mut last = last;
        for piece in [&bytes[..middle], &bytes[middle..]].into_iter().filter(|piece| !piece.is_empty()) {
            last = self.soon().max(last);
            self.at(last, Event::Bytes { at: other, link: their_link, bytes: piece.to_vec() });
        }
        self.node(id).links.insert(link, (other, their_link, last));
    }

    fn followers(&self, leader: ServerId) -> BTreeSet<ServerId> {
        let follows = |id: &ServerId| {
            *id == leader
                || (!self.is_partitioned(*id, leader)
                    && self.election(*id).is_some_and(|election| {
                        election.state() == PeerState::Following && election.vote().leader == leader
                    }))
        };
        self.nodes.keys().copied().filter(follows).collect()
    }

    /// Stands in for discovery and synchronization: ends the role of a leader without a quorum, or of a learner without
    /// a leader.
    fn check_role(&mut self, id: ServerId) {
        let Some(election) = self.election(id) else { return };
        let (state, leader) = (election.state(), election.vote().leader);
        let since_ms = self.now.millis_since(self.nodes[&id].role_since);
        let established = self.nodes[&id].established;
        let holds = match state {
            PeerState::Looking => return,
            PeerState::Leading => {
                let holds = self.view.has_quorum(&self.followers(id));
                if holds && !established {
                    let epoch = self.nodes.values().map(|node| node.epoch).max().unwrap_or_default().next();
                    self.establish(id, epoch, None);
                }
                holds || (since_ms < 1_000 && !established)
            }
            PeerState::Following | PeerState::Observing => {
                let leads = !self.is_partitioned(id, leader)
                    && self.election(leader).is_some_and(|election| election.state() == PeerState::Leading);
                let of_leader = &self.nodes[&leader];
                if leads && of_leader.established && !established && self.rng.chance(500) {
                    let of_leader = &self.nodes[&leader];
                    self.establish(id, of_leader.epoch, Some(of_leader.zxid));
                }
                leads || (since_ms < 300 && self.election(leader).is_some())
            }
        };
        if holds {
            self.in_ms(20, Event::CheckRole(id));
        } else {
            let ms = self.rng.below(30);
            self.in_ms(ms, Event::Look(id, self.nodes[&id].role_since));
        }
    }

    fn establish(&mut self, id: ServerId, epoch: Epoch, zxid: Option<Zxid>) {
        let node = self.node(id);
        node.established = true;
        node.epoch = epoch;
        node.zxid = zxid.unwrap_or(node.zxid);
        if let Some((_, election)) = &mut node.machines {
            election.on_established(epoch.0);
        }
    }

    /// The leader of all running servers, if they agree and it leads.
    fn common_leader(&self) -> Option<ServerId> {
        let mut living = self.nodes.values().filter_map(|node| node.machines.as_ref());
        let leader = living.next()?.1.vote().leader;
        let agrees = |(id, node): (&ServerId, &Node)| match &node.machines {
            None => true,
            Some((_, election)) => {
                let expected = match election.state() {
                    PeerState::Leading => *id == leader,
                    PeerState::Following => *id != leader && self.view.is_voter(*id),
                    PeerState::Observing => !self.view.is_voter(*id),
                    PeerState::Looking => false,
                };
                expected && election.vote().leader == leader
            }
        };
        self.nodes.iter().all(agrees).then_some(leader)
    }

    /// Every link that one side holds, the other holds too, and the larger id has dialled it (its number is even).
    fn assert_mesh(&self) {
        let mut pairs = BTreeSet::new();
        for (id, node) in &self.nodes {
            let Some((mesh, _)) = &node.machines else { continue };
            for peer in mesh.connected() {
                let (other, _) = self.nodes[&peer].machines.as_ref().expect("nobody holds a link to the dead");
                assert!(other.connected().any(|back| back == *id), "seed {}: {id} -> {peer}", self.seed);
                pairs.insert((*id.min(&peer), *id.max(&peer)));
            }
            for (link, (other, ..)) in &node.links {
                assert_eq!(link.0 % 2 == 0, id > other, "seed {}: {id} keeps {link:?} to {other}", self.seed);
            }
        }
        let links: usize = self.nodes.values().map(|node| node.links.len()).sum();
        assert_eq!(links, 2 * pairs.len(), "seed {}: one link a pair", self.seed);
    }

    fn best(&self, among: impl Iterator<Item = ServerId>) -> ServerId {
        let eligible = among.filter(|id| self.view.weight(*id) > 0 && self.nodes[id].zxid != Zxid::NONE);
        eligible.max_by_key(|id| (self.nodes[id].epoch, self.nodes[id].zxid, *id)).expect("somebody can lead")
    }
}

fn some_view(seed: u64) -> View {
    let voters: Vec<i64> = (1..=[3, 5, 4, 7, 2][seed as usize % 5]).collect();
    let observers: &[i64] = if seed.is_multiple_of(3) { &[8] } else { &[] };
    view_of(&voters, observers)
}

/// Three groups of two, the last server without weight.
fn grouped_view() -> View {
    let mut view = view_of(&[1, 2, 3, 4, 5, 6], &[]);
    view.groups = (1..=6).map(|id| (ServerId(id), (id + 1) / 2)).collect();
    view.weights.insert(ServerId(6), 0);
    view
}

#[test]
fn servers_that_start_together_elect_the_best_without_waiting() {
    for seed in 0..ringkeeper_wire::tier::cases(300) {
        let view = if seed % 7 == 6 { grouped_view() } else { some_view(seed) };
        let mut world = World::new(seed, view, 3_000);
        let all: Vec<ServerId> = world.nodes.keys().copied().collect();
        let voters: Vec<ServerId> = world.view.voters().collect();
        // In some worlds a minority is dead and its ports refuse, or has nothing to vote with.
        let mut dead = BTreeSet::new();
        if voters.len() % 2 == 1 && seed % 2 == 0 {
            let one = voters[world.rng.below(voters.len() as u64) as usize];
            if seed % 4 == 0 {
                dead.insert(one);
            } else {
                world.node(one).zxid = Zxid::NONE;
            }
        }
        let best = world.best(voters.iter().copied().filter(|id| !dead.contains(id)));
        for id in all.into_iter().filter(|id| !dead.contains(id)) {
            world.at(Instant(0), Event::Start(id));
        }
        world.run_until(Instant(1_000_000));
        let (first, _) = world.elected[0];
        assert!(first.millis() < 100, "seed {seed}: {} ms to elect", first.millis());
        assert!(world.elected.iter().all(|(_, leader)| *leader == best), "seed {seed}: {best} in {:?}", world.elected);
        // Observers and members without data ask until enough followers are in sync.
        world.run_until(Instant(30_000_000));
        assert_eq!(world.common_leader(), Some(best), "seed {seed}");
        world.assert_mesh();
    }
}

#[test]
fn a_dead_leaders_followers_have_a_new_one_at_once() {
    let mut slowest = 0;
    for seed in 0..ringkeeper_wire::tier::cases(200) {
        let mut world = World::new(seed, view_of(&[1, 2, 3, 4, 5][..3 + 2 * (seed as usize % 2)], &[]), 1_000);
        let ids: Vec<ServerId> = world.nodes.keys().copied().collect();
        ids.iter().for_each(|id| world.at(Instant(0), Event::Start(*id)));
        world.run_until(Instant(20_000_000));
        let leader = world.common_leader().unwrap_or_else(|| panic!("seed {seed}: no leader to kill"));
        assert!(ids.iter().all(|id| world.nodes[id].established), "seed {seed}");
        let died = world.now;
        world.handle(Event::Kill(leader));
        world.elected.clear();
        for id in ids.into_iter().filter(|id| *id != leader) {
            // Each notices by itself that its leader's connection is closed.
            let noticed = died.0 + world.rng.below(5_000);
            world.at(Instant(noticed), Event::Look(id, world.nodes[&id].role_since));
        }
        world.run_until(died.plus_ms(5_000));
        let (last, _) = *world.elected.last().expect("somebody elected");
        slowest = slowest.max(last.millis_since(died));
        assert!(world.common_leader().is_some_and(|new| new != leader), "seed {seed}");
        world.assert_mesh();
    }
    assert!(slowest < 60, "an election took {slowest} ms although nobody could still vote");
}

#[test]
fn after_any_storm_there_is_one_leader_and_one_link_a_pair() {
    for seed in 0..ringkeeper_wire::tier::cases(250) {
        let mut world = World::new(seed, if seed % 7 == 6 { grouped_view() } else { some_view(seed) }, 30_000);
        let ids: Vec<ServerId> = world.nodes.keys().copied().collect();
        for id in &ids {
            let ms = world.rng.below(500);
            world.in_ms(ms, Event::Start(*id));
        }
        if seed % 3 == 0 && world.view.voters().count() > 2 {
            world.node(ids[0]).zxid = Zxid::NONE;
        }
        for _ in 0..world.rng.below(12) {
            let ms = 500 + world.rng.below(5_000);
            match world.rng.below(4) {
                0 => {
                    let id = *world.rng.pick(&ids);
                    world.in_ms(ms, Event::Kill(id));
                    let back = ms + world.rng.below(1_500);
                    world.in_ms(back, Event::Start(id));
                }
                1 => {
                    let (a, b) = (*world.rng.pick(&ids), *world.rng.pick(&ids));
                    if a != b {
                        world.in_ms(ms, Event::Partition(a, b));
                        world.in_ms(ms + 2_000, Event::Heal);
                    }
                }
                _ => world.in_ms(ms, Event::CutSomeLink),
            }
        }
        // One stays dead, where the others are a quorum without it.
        if seed % 2 == 0 && world.view.voters().count() % 2 == 1 && seed % 3 != 0 {
            let id = *world.rng.pick(&ids);
            world.in_ms(9_000, Event::Kill(id));
        }
        world.run_until(Instant(12_000_000));
        // A pause between two attempts may have grown to a minute by now.
        let mut waited = 0;
        while world.common_leader().is_none() {
            waited += 1;
            assert!(waited < 200, "seed {seed}: no leader at {:?}", world.now);
            world.run_until(world.now.plus_ms(1_000));
        }
        world.run_until(world.now.plus_ms(20_000));
        assert!(world.common_leader().is_some(), "seed {seed}: the leader was not one to stay");
        world.assert_mesh();
    }
}

#[test]
fn the_same_seed_gives_the_same_run() {
    let run = |seed| {
        let mut world = World::new(seed, some_view(seed), 20_000);
        let ids: Vec<ServerId> = world.nodes.keys().copied().collect();
        ids.into_iter().for_each(|id| world.at(Instant(0), Event::Start(id)));
        world.in_ms(300, Event::CutSomeLink);
        world.run_until(Instant(5_000_000));
        (world.event_count, world.elected)
    };
    assert_eq!(run(5), run(5));
}
