//! A write through three members, by the member that does the work.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use ringkeeper_machines::replica::{EnsembleSettings, PeerEffect, PeerNews, PeerPort};
use ringkeeper_wire::base::{LinkId, ServerId};
use ringkeeper_zab::View;

use super::meter;
use super::rig::{CLIENTS, DATA, Rig, ZNODES, create, path, set_data};
use super::wire;

enum Arrival {
    News(PeerNews<'static>),
    Bytes(LinkId, Bytes),
    Request(usize, Vec<u8>),
}

struct Ensemble {
    members: [Rig; 3],
    inboxes: [VecDeque<Arrival>; 3],
    /// From each end of a connection to the other.
    links: BTreeMap<(usize, LinkId), (usize, LinkId)>,
    accepted: u64,
}

impl Ensemble {
    fn elected() -> Ensemble {
        let lines = (0..3).map(|at| format!("server.{}=127.0.0.1:200{at}:300{at}:participant\n", at + 1));
        let view: Arc<View> = View::parse(&(lines.collect::<String>() + "version=0")).unwrap().into();
        let members =
            [1, 2, 3].map(|id| Rig::empty(Some(EnsembleSettings::defaults(ServerId(id), view.clone(), 2000))));
        let mut ensemble = Ensemble { members, inboxes: Default::default(), links: BTreeMap::new(), accepted: 0 };
        for _ in 0..100 {
            for rig in &mut ensemble.members {
                rig.now.mono = rig.now.mono.plus_ms(50);
                rig.shard.on_tick(rig.now, &mut rig.shard_says);
                rig.bystander.on_tick(rig.now, &mut rig.shard_says);
                rig.replica.on_tick(rig.now, &mut rig.replica_says);
            }
            ensemble.settle(|_, turn| turn());
        }
        ensemble
    }

    /// Gives the members turns until nothing is on its way. Each turn is taken inside `take`.
    fn settle(&mut self, mut take: impl FnMut(usize, &mut dyn FnMut())) {
        loop {
            for at in 0..3 {
                let (rig, inbox) = (&mut self.members[at], &mut self.inboxes[at]);
                take(at, &mut || {
                    inbox.drain(..).for_each(|arrival| match arrival {
                        Arrival::News(news) => rig.replica.on_peer(news, rig.now, &mut rig.replica_says),
                        Arrival::Bytes(link, bytes) => {
                            rig.replica.on_peer(PeerNews::Bytes { link, bytes: &bytes }, rig.now, &mut rig.replica_says)
                        }
                        Arrival::Request(client, bytes) => rig.ask(rig.conns[client], &bytes),
                    });
                    rig.carry_out();
                });
                std::mem::take(&mut rig.replica_says.peer).into_iter().for_each(|effect| self.route(at, effect));
            }
            if self.inboxes.iter().all(VecDeque::is_empty) {
                return;
            }
        }
    }

    fn route(&mut self, from: usize, effect: PeerEffect) {
        let mut tell = |to: usize, news| self.inboxes[to].push_back(Arrival::News(news));
        match effect {
            PeerEffect::Dial { link, to, .. } => {
                self.accepted += 1;
                let (other, theirs) = (usize::from(to[0].port % 10), LinkId(2 * self.accepted + 1));
                let port = if to[0].port < 3000 { PeerPort::Quorum } else { PeerPort::Election };
                self.links.extend([((from, link), (other, theirs)), ((other, theirs), (from, link))]);
                tell(other, PeerNews::Accepted { link: theirs, port, from: ([127, 0, 0, 1], 999).into() });
                tell(from, PeerNews::Connected { link });
            }
            PeerEffect::Send { link, bytes } => {
                let Some(&(to, link)) = self.links.get(&(from, link)) else { return };
                // A socket joins what is sent in one turn.
                match self.inboxes[to].back_mut() {
                    Some(Arrival::Bytes(last, earlier)) if *last == link => {
                        *earlier = [&earlier[..], &bytes].concat().into()
                    }
                    _ => self.inboxes[to].push_back(Arrival::Bytes(link, bytes)),
                }
            }
            PeerEffect::Close { link } => {
                self.links.remove(&(from, link)).into_iter().for_each(|(to, link)| tell(to, PeerNews::Closed { link }));
            }
            PeerEffect::TellDrained { link } => tell(from, PeerNews::Drained { link }),
            PeerEffect::WriteEpoch { file, epoch } => tell(from, PeerNews::EpochWritten { file, epoch }),
            other => panic!("a fixed ensemble without an oracle asks for {other:?}"),
        }
    }

    fn ask(&mut self, member: usize, requests: impl IntoIterator<Item = Vec<u8>>) {
        self.inboxes[member].extend(requests.into_iter().enumerate().map(|(at, bytes)| Arrival::Request(at, bytes)));
    }
}

pub(crate) fn count() {
    let mut ensemble = Ensemble::elected();
    let leader = ensemble.members.iter().position(|rig| rig.replica.leads()).expect("a leader is elected");
    let follower = (leader + 1) % 3;
    let rig = &mut ensemble.members[follower];
    rig.conns = (0..CLIENTS).map(|_| rig.accept()).collect();
    let creates = Vec::from_iter((0..ZNODES).map(|number| create(2, &path(number), &DATA)));
    let first =
        [vec![wire::handshake(); CLIENTS], ["/services", "/services/orders"].map(|it| create(1, it, &[])).into()];
    for turn in first.into_iter().chain(creates.chunks(CLIENTS).map(<[_]>::to_vec)) {
        ensemble.ask(follower, turn);
        ensemble.settle(|_, turn| turn());
    }
    for round in 0..8 {
        ensemble.ask(follower, (0..CLIENTS).map(|at| set_data(3, &path((round * CLIENTS + at) * 997 % ZNODES), &DATA)));
        let mut uncounted = [CLIENTS; 3];
        ensemble.settle(|at, turn| {
            let role = ["the leader", "the client's follower", "another follower"][(at + 3 - leader) % 3];
            meter::count(&format!("setData, {CLIENTS} in a turn: {role}"), std::mem::take(&mut uncounted[at]), turn);
        });
    }
    for rig in &ensemble.members {
        assert_eq!(rig.replica.tree().get(&path(997)).unwrap().stat().version, 1);
        assert_eq!(rig.replica.last_committed(), rig.replica.last_proposed());
    }
}
