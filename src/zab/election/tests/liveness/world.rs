//! The faults of one run of the liveness model. Servers are numbered from 0 here, and have the ids from 1.

use std::collections::BTreeSet;
use std::sync::Arc;

use ringkeeper_wire::base::{Epoch, ServerId, SplitMix64, Zxid};

use crate::view::tests::view_of;
use crate::{View, Views};

pub(super) const SLOW_DISK_MS: u64 = 3_000;
const HUNG_DISK_MS: u64 = 1 << 32;

/// A pending reconfiguration. It is the first transaction of every log.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Change {
    Remove(usize),
    /// The last server becomes a voter.
    Add,
}

#[derive(Clone, Debug)]
pub(super) struct Network {
    /// The round trip between two servers is the greater of their entries.
    pub round_trips_ms: Vec<u64>,
    /// The pairs without any connection, the lower number first.
    pub cuts: BTreeSet<(usize, usize)>,
    /// The pairs of which the first cannot connect to the quorum port of the second.
    pub firewalls: BTreeSet<(usize, usize)>,
}

#[derive(Clone, Debug)]
pub(super) struct World {
    /// How many transactions each server has logged.
    pub logs: Vec<i64>,
    pub change: Option<Change>,
    pub network: Network,
    /// How long each server takes to write an epoch.
    pub disks_ms: Vec<u64>,
    pub down: BTreeSet<usize>,
}

pub(super) fn id_of(server: usize) -> ServerId {
    ServerId(server as i64 + 1)
}

pub(super) fn number_of(id: ServerId) -> usize {
    id.0 as usize - 1
}

fn pairs(count: usize) -> impl Iterator<Item = (usize, usize)> {
    (0..count).flat_map(move |from| (0..count).map(move |to| (from, to))).filter(|(from, to)| from != to)
}

impl Network {
    pub(super) fn draw(count: usize, rng: &mut SplitMix64) -> Network {
        let far_ms = [0, 100, 400, 900, 1_800][rng.below(5) as usize];
        let [cut_chance, firewall_chance, port_chance] = [(); 3].map(|()| [0, 150, 400][rng.below(3) as usize]);
        let closed_ports = Vec::from_iter((0..count).map(|_| rng.chance(port_chance)));
        Network {
            round_trips_ms: (0..count).map(|_| if rng.chance(400) { far_ms } else { 2 }).collect(),
            cuts: pairs(count).filter(|(from, to)| from < to && rng.chance(cut_chance)).collect(),
            firewalls: pairs(count).filter(|(_, to)| closed_ports[*to] || rng.chance(firewall_chance)).collect(),
        }
    }
}

impl World {
    pub(super) fn healthy(count: usize) -> World {
        let network = Network { round_trips_ms: vec![2; count], cuts: BTreeSet::new(), firewalls: BTreeSet::new() };
        World { logs: vec![1; count], change: None, network, disks_ms: vec![0; count], down: BTreeSet::new() }
    }

    pub(super) fn draw(rng: &mut SplitMix64) -> World {
        let count = 3 + rng.below(3) as usize;
        let changes = [None, Some(Change::Remove(rng.below(count as u64) as usize)), Some(Change::Add)];
        let disks_ms = [0, 0, 0, 0, 0, 0, 0, SLOW_DISK_MS, SLOW_DISK_MS, HUNG_DISK_MS];
        World {
            logs: (0..count).map(|_| rng.below(3) as i64).collect(),
            change: changes[rng.below(3) as usize],
            network: Network::draw(count, rng),
            disks_ms: (0..count).map(|_| disks_ms[rng.below(10) as usize]).collect(),
            down: (0..count).filter(|_| rng.chance(100)).collect(),
        }
    }

    pub(super) fn pairs(&self) -> impl Iterator<Item = (usize, usize)> + use<> {
        pairs(self.logs.len())
    }

    pub(super) fn zxid(&self, server: usize) -> Zxid {
        Zxid(Epoch(1).begin().0 + self.logs[server])
    }

    /// The lists of servers that this server knows.
    pub(super) fn views(&self, server: usize) -> Views {
        let all = Vec::from_iter((0..self.logs.len()).map(|it| id_of(it).0));
        let without = |server| Vec::from_iter(all.iter().copied().filter(|id| *id != id_of(server).0));
        let (active, next) = match self.change {
            None => (all.clone(), None),
            Some(Change::Remove(leaving)) => (all.clone(), Some(without(leaving))),
            Some(Change::Add) => (without(all.len() - 1), Some(all.clone())),
        };
        let view = |ids: Vec<i64>, version| Arc::new(View { version, ..view_of(&ids, &[]) });
        let next = next.filter(|_| self.logs[server] > 0).map(|ids| view(ids, Epoch(1).begin().next().0));
        Views { active: view(active, 1), next }
    }

    pub(super) fn round_trip_ms(&self, a: usize, b: usize) -> u64 {
        self.network.round_trips_ms[a].max(self.network.round_trips_ms[b])
    }

    /// Whether the two servers can exchange votes.
    pub(super) fn are_linked(&self, a: usize, b: usize) -> bool {
        !self.network.cuts.contains(&(a.min(b), a.max(b))) && !self.down.contains(&a) && !self.down.contains(&b)
    }

    pub(super) fn can_dial(&self, follower: usize, leader: usize) -> bool {
        self.are_linked(follower, leader) && !self.network.firewalls.contains(&(follower, leader))
    }

    /// Whether some voter *can lead*, as `elections.md` defines that.
    pub(super) fn can_be_led(&self) -> bool {
        let works = |server: usize| !self.down.contains(&server) && self.disks_ms[server] < HUNG_DISK_MS;
        (0..self.logs.len()).any(|leader| {
            let can_follow = |it: usize| works(it) && self.can_dial(it, leader) && self.logs[it] <= self.logs[leader];
            let views = self.views(leader);
            works(leader)
                && views.active.is_voter(id_of(leader))
                && views.has_quorum_of(|id| number_of(id) == leader || can_follow(number_of(id)))
        })
    }
}
