//! A member's clients: whether they are served, and what the member keeps for them from one role to the next.
//! `routing.rs` takes the shards' mail, and `write_path.rs` has the way of a request.

pub mod barriers;
pub mod expiry;
pub mod grants;
mod hold;
pub mod leases;
pub mod moves;
pub mod queue;
mod read_only;
pub mod requests;
mod routing;
pub mod sessions;
mod shutdown;

use std::collections::BTreeSet;

use ringkeeper_state::mail::{Service, ToShard};
use ringkeeper_state::session::LocalSessions;
use ringkeeper_wire::base::{Instant, Origin, ServerId, SessionId, ShardId};
use ringkeeper_zab::sessions::Hold;
use ringkeeper_zab::{Leader, View};

use self::barriers::Barriers;
use self::expiry::Expiry;
use self::grants::Grants;
use self::leases::Leases;
use self::moves::Moves;
use self::queue::Queued;
use self::requests::Requests;
use self::shutdown::Shutdown;
use super::epoch_change::plan::EpochChange;
use super::events::Context;
use super::role::Role;
use crate::replica::EnsembleSettings;

pub struct Clients {
    pub requests: Requests,
    pub leases: Leases,
    pub expiry: Expiry,
    pub moves: Moves,
    pub grants: Grants,
    pub barriers: Barriers,
    /// `Some` while this member is in no epoch, and keeps its clients connected.
    pub hold: Option<Hold>,
    /// The requests that wait for a leader, oldest first. No new request may pass them.
    pub queued: Vec<Queued>,
    me: ServerId,
    /// Whom the shards serve, as they were last told.
    service: Service,
    /// Whether the shards announce ClickHouse Keeper's writes, as they were last told.
    has_keeper_writes: bool,
    /// The open connections with a longer timeout than their sessions were opened with.
    raised_timeouts: BTreeSet<Origin>,
    /// Sessions that only this member knows.
    local: LocalSessions,
    /// `Some` once the server is about to stop.
    shutdown: Option<Shutdown>,
}

impl Clients {
    pub fn new(settings: &EnsembleSettings, shard_count: u16, now: Instant) -> Clients {
        Clients {
            requests: Requests::default(),
            leases: Leases::new(settings.me, shard_count, now),
            expiry: Expiry::default(),
            moves: Moves::default(),
            grants: Grants::default(),
            barriers: Barriers::default(),
            hold: None,
            queued: Vec::new(),
            me: settings.me,
            service: Service::Nobody,
            has_keeper_writes: false,
            raised_timeouts: BTreeSet::new(),
            local: LocalSessions::new(settings.tick_ms),
            shutdown: None,
        }
    }

    pub fn service(&self) -> Service {
        self.service
    }

    pub fn is_shutting_down(&self) -> bool {
        self.shutdown.is_some()
    }

    /// Changes which clients are served. The shards close their connections, and local sessions end.
    pub fn serve(&mut self, service: Service, cx: &mut Context<'_>) {
        if self.service == service {
            return;
        }
        self.service = service;
        self.local.clear();
        self.raised_timeouts.clear();
        if service == Service::Everybody {
            cx.core.release(cx.out);
        }
        for shard in 0..cx.core.settings.shard_count {
            cx.out.mail.push((ShardId(shard), ToShard::Serve(service)));
        }
        self.leases.begin(self.me, service, cx);
    }

    /// Closes every client's connection, and gives a planned epoch up. A request that is logged may still be committed.
    pub fn disconnect_all(&mut self, epoch_change: &mut EpochChange, cx: &mut Context<'_>) {
        epoch_change.abandon();
        self.hold = None;
        self.queued = Vec::new();
        self.requests = Requests::default();
        self.moves.abandon(cx.core);
        self.barriers.clear();
        cx.core.waiting.forget_answers();
        // A stalled shard may not know of this yet, and submit an old request of such a connection later.
        cx.core.sessions.table.disown(self.me);
        self.serve(Service::Nobody, cx);
    }

    /// The leader has found whether every voter could order Keeper's writes.
    pub fn set_keeper_writes(&mut self, are_on: bool, cx: &mut Context<'_>) {
        if self.has_keeper_writes == are_on {
            return;
        }
        self.has_keeper_writes = are_on;
        for shard in 0..cx.core.settings.shard_count {
            cx.out.mail.push((ShardId(shard), ToShard::KeeperWrites(are_on)));
        }
    }

    pub fn renew_lease_as_leader(&mut self, leader: &Leader, cx: &mut Context<'_>) {
        self.leases.renew_as_leader(leader, self.service, cx);
    }

    /// A shard reports when it has last seen these sessions' clients. Its reports are complete up to `through`.
    fn on_shard_touches(
        &mut self,
        shard: ShardId,
        mut sessions: Vec<(SessionId, Instant)>,
        through: Instant,
        role: &mut Role,
        cx: &mut Context<'_>,
    ) {
        self.take_local_touches(&mut sessions, cx.core);
        cx.core.sessions.on_touches(shard, &sessions, through);
        for (session, at) in sessions {
            let Some(timeout_ms) = cx.core.sessions.table.live_timeout_ms(session) else { continue };
            self.leases.touches.touch(session, timeout_ms, at);
            if let Role::Following(following) = role {
                following.touch([(session, timeout_ms)]);
            }
        }
        self.leases.on_shard_report(shard, through);
    }

    /// A learner of this server reports that these sessions are alive, each with its timeout.
    pub fn on_learner_touches(&mut self, sessions: Vec<(SessionId, i32)>, role: &mut Role, cx: &mut Context<'_>) {
        for &(session, timeout_ms) in &sessions {
            if cx.core.sessions.table.contains(session) {
                self.leases.touches.touch(session, timeout_ms, cx.now.mono);
            }
        }
        match role {
            Role::Leading(leader) => self.expiry.on_reported(sessions, leader, cx.core),
            Role::Following(following) => following.touch(sessions),
            Role::Resting | Role::Looking => {}
        }
    }

    /// Records the members with which this one has a quorum link (rule E4). An unlisted learner sends no summary,
    /// so it is recorded under this member's own id, which always counts as unreported.
    pub fn note_contacts(&mut self, role: &Role, view: &View, now: Instant) {
        let (leader, learners) = match role {
            Role::Leading(leader) => (None, Some(leader.learners())),
            Role::Following(following) => (following.knows_epoch().then(|| following.source()), following.observers()),
            Role::Resting | Role::Looking => return,
        };
        let links = learners.into_iter().flat_map(|learners| learners.servers().chain(learners.lingering_links()));
        for server in links.map(|(_, server)| server).chain(leader) {
            let is_listed = view.members.contains_key(&server);
            self.leases.touches.note_contact(if is_listed { server } else { self.me }, now);
        }
    }
}
