//! Simulates a misbehaving client that uses one session on several connections at once, and reuses the same few xids.
//!
//! No server may crash. Each connection must get its replies in order. A write may report success only if that same
//! write is committed (invariant 60).

use std::collections::{BTreeMap, VecDeque};

use super::machine::Machine;
use super::world::{Cluster, WorldEvent};
use crate::client_checker::ConnPhase;
use crate::failure::Failure;
use crate::protocol::{ConnectRequest, ConnectResponse, Op, Reply, password};
use crate::rng::Rng;

const CONNECTIONS_MAX: usize = 4;

pub(super) struct SharedSession {
    rng: Rng,
    /// The id of the shared session. While it is 0, new connections request a new session.
    session: i64,
    links: BTreeMap<u64, SharedLink>,
    /// A counter that gives each write a unique value.
    write_count: u64,
    /// The session that each connection has requested or received. Entries stay after the connection has closed.
    pub granted: BTreeMap<u64, i64>,
}

#[derive(Default)]
struct SharedLink {
    /// Whether the reply to the handshake has arrived.
    is_granted: bool,
    /// The unanswered requests: (xid, value if it is a write). Each write has a unique value that identifies it.
    pending: VecDeque<(i32, Option<Vec<u8>>)>,
}

impl SharedSession {
    pub(super) fn new(seed: u64) -> SharedSession {
        SharedSession {
            rng: Rng::new(seed.rotate_left(32)),
            session: 0,
            links: BTreeMap::new(),
            write_count: 0,
            granted: BTreeMap::new(),
        }
    }

    fn next_request(&mut self) -> (Op, Option<Vec<u8>>) {
        self.write_count += 1;
        let value = self.write_count.to_be_bytes().to_vec();
        let write = |path: &str| Op::SetData { path: path.into(), data: Some(value.clone()), version: -1 };
        match self.rng.below(7) {
            0 | 1 => (Op::Sync { path: "/".into() }, None),
            2 => (Op::Exists { path: "/".into(), watch: false }, None),
            3 => (write("/missing"), Some(value)),
            4 => (Op::Multi(vec![write("/")]), Some(value)),
            _ => (write("/"), Some(value)),
        }
    }
}

impl<M: Machine> Cluster<M> {
    /// Whether this run has the misbehaving client: one run in ten.
    pub(super) fn shares_a_session(&self) -> bool {
        self.options.seed % 10 == 6 && self.options.sabotage.is_none() && M::IS_REAL_REPLICA
    }

    /// Checks the replies so far, closes the oldest connections, opens new ones, and sends more requests.
    pub(super) fn use_shared_session(&mut self) -> Result<(), Failure> {
        for id in Vec::from_iter(self.shared.links.keys().copied()) {
            self.check_shared_link(id)
                .map_err(|why| why.context(format!("link {id} of a shared session")).breaks(&[60]))?;
        }
        let kept = if self.liveness.faults_ended() { 0 } else { CONNECTIONS_MAX };
        while self.shared.links.len() > kept
            && let Some((link, _)) = self.shared.links.pop_first()
        {
            self.connections.get_mut(&link).into_iter().for_each(|it| it.link.is_open_at_client = false);
            self.schedule_in(0, WorldEvent::EndAtServer { link });
        }
        if self.liveness.faults_ended() {
            return Ok(());
        }
        for _ in 0..self.shared.rng.below(3) {
            self.connect_shared()?;
        }
        for id in Vec::from_iter(self.shared.links.keys().copied()) {
            self.ask_shared(id);
        }
        let pause = self.shared.rng.below(200_000);
        self.schedule_in(pause, WorldEvent::SharedSession);
        Ok(())
    }

    fn connect_shared(&mut self) -> Result<(), Failure> {
        let (member, session) = (self.shared.rng.index(self.members.len()), self.shared.session);
        if self.is_open(member) {
            let timeout_ms = 20 * self.plan.tick_ms;
            let hello =
                ConnectRequest { last_zxid_seen: 0, timeout_ms, session, password: password(session), old: false };
            let id = self.open_connection(None, "127.0.0.8", member, hello.clone())?;
            self.shared.links.insert(id, SharedLink::default());
            self.shared.granted.insert(id, session);
            self.send(id, hello.frame());
        }
        Ok(())
    }

    /// Sends up to three requests. A connection that requests a new session first waits for the session's id.
    fn ask_shared(&mut self, id: u64) {
        let Some(mut link) = self.shared.links.remove(&id) else { return };
        let knows_session = self.connections.get(&id).is_some_and(|it| {
            link.is_granted || !matches!(it.link.checker.phase, ConnPhase::Handshake(ConnectRequest { session: 0, .. }))
        });
        for _ in 0..if knows_session { self.shared.rng.below(4) } else { 0 } {
            let (xid, (op, value)) = (*self.shared.rng.pick(&[1, 1, 1, 2, 2, 0]), self.shared.next_request());
            self.trace(|| format!("link {id} of a shared session asks {xid}: {op:?}"));
            link.pending.push_back((xid, value));
            self.send(id, op.frame(xid));
        }
        self.shared.links.insert(id, link);
    }

    /// Checks the received frames. The first is the reply to the handshake.
    fn check_shared_link(&mut self, id: u64) -> Result<(), Failure> {
        let (Some(mut link), Some(connection)) = (self.shared.links.remove(&id), self.connections.get_mut(&id)) else {
            return Ok(());
        };
        let (bytes, commits) = (&mut connection.link.collected, &mut self.ground_truth.commits);
        while let Some((word, rest)) = bytes.split_first_chunk()
            && let Some(payload) = rest.get(..u32::from_be_bytes(*word) as usize)
        {
            if std::mem::replace(&mut link.is_granted, true) {
                let reply = Reply::decode(payload).map_err(|error| error.to_string())?;
                let (_, value) =
                    link.pending.pop_front().filter(|it| it.0 == reply.xid).ok_or("a reply out of order")?;
                // A failed multi has error 0 in its header, and a first result of type -1.
                let has_failed = reply.error != 0 || reply.body.rest().starts_with(&[0xff; 4]);
                if let Some(value) = value.filter(|value| !has_failed && !commits.shared_values.contains(value)) {
                    return Err(format!(
                        "{value:?} is not committed, but is acknowledged by {payload:?}; last commit: {:?}",
                        commits.shared_values.last()
                    )
                    .into());
                }
            } else {
                self.shared.session =
                    ConnectResponse::decode(payload, false).map_err(|error| error.to_string())?.session;
                self.shared.granted.insert(id, self.shared.session);
                commits.shared_sessions.insert(self.shared.session);
            }
            bytes.drain(..4 + payload.len());
        }
        self.shared.links.extend(connection.link.is_open_at_client.then_some((id, link)));
        Ok(())
    }
}
