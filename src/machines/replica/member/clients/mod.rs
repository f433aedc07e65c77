//! The state that a member keeps for its clients across role changes, including whether it serves them at all.
//! `routing.rs` dispatches the shards' messages, and `write_path.rs` follows a request from start to end.

pub(super) mod barriers;
pub(super) mod expiry;
mod grace_period;
pub(super) mod grants;
pub(super) mod leases;
pub(super) mod moves;
pub(super) mod queue;
mod read_only;
pub(super) mod requests;
mod routing;
pub(super) mod sessions;
mod shutdown;

use std::collections::BTreeSet;

use ringkeeper_state::mail::{Service, ToShard};
use ringkeeper_state::session::LocalSessions;
use ringkeeper_wire::base::{Instant, Origin, ServerId, SessionId, ShardId};
use ringkeeper_zab::sessions::GracePeriod;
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

pub(crate) struct Clients {
    /// The requests passed to the leader whose answers have not reached the shards.
    pub requests: Requests,
    /// How long the shards may keep answering clients.
    pub leases: Leases,
    /// The state for expiring sessions. Reset each time this server becomes leader.
    pub expiry: Expiry,
    /// The sessions whose clients may have reconnected elsewhere.
    pub moves: Moves,
    /// The reconnections that wait for their handshake reply.
    pub grants: Grants,
    /// The shards' requests for linearizable reads.
    pub barriers: Barriers,
    /// Set while this member keeps its clients connected between two epochs. Always `None` within an epoch.
    pub grace_period: Option<GracePeriod>,
    /// The requests that wait for a leader, oldest first. No new request may pass them.
    pub queued: Vec<Queued>,
    /// The connection and xid of each write that was resubmitted when the last leader was lost.
    resubmitted: BTreeSet<(Origin, i32)>,
    me: ServerId,
    /// Which clients the shards serve. `Everybody` implies that this member is in an epoch, or that `grace_period`
    /// is set.
    service: Service,
    /// Whether the shards advertise ClickHouse Keeper's write operations. Equals the value last sent to them.
    has_keeper_writes: bool,
    /// Sessions that only this member knows.
    local: LocalSessions,
    /// Set once the server is about to stop, and never cleared.
    shutdown: Option<Shutdown>,
}

impl Clients {
    pub(crate) fn new(settings: &EnsembleSettings, shard_count: u16, now: Instant) -> Clients {
        Clients {
            requests: Requests::default(),
            leases: Leases::new(settings.me, shard_count, now),
            expiry: Expiry::default(),
            moves: Moves::default(),
            grants: Grants::default(),
            barriers: Barriers::default(),
            grace_period: None,
            queued: Vec::new(),
            resubmitted: BTreeSet::new(),
            me: settings.me,
            service: Service::Nobody,
            has_keeper_writes: false,
            local: LocalSessions::new(settings.tick_ms),
            shutdown: None,
        }
    }

    pub(crate) fn service(&self) -> Service {
        self.service
    }

    pub(crate) fn is_shutting_down(&self) -> bool {
        self.shutdown.is_some()
    }

    /// Changes which clients are served. The shards close their connections, and local sessions end.
    pub(crate) fn serve(&mut self, service: Service, cx: &mut Context<'_>) {
        if self.service == service {
            return;
        }
        self.service = service;
        self.local.clear();
        if service == Service::Everybody {
            // Bring the shards up to date before they accept clients.
            cx.core.send_commits_to_shards(cx.out);
        }
        for shard in 0..cx.core.settings().shard_count {
            cx.out.mail.push((ShardId(shard), ToShard::Serve(service)));
        }
        self.leases.begin(self.me, service, cx);
    }

    /// Closes all client connections, and abandons any planned epoch change. A logged request may still be committed.
    pub(crate) fn disconnect_all(&mut self, epoch_change: &mut EpochChange, cx: &mut Context<'_>) {
        epoch_change.abandon();
        self.grace_period = None;
        self.queued = Vec::new();
        self.requests = Requests::default();
        self.moves.abandon(cx.core);
        self.barriers.clear();
        cx.core.release_queue_mut().forget_answers();
        // Detach the sessions from this server's connections. A stalled shard may still submit an old request of such a
        // connection, which must then be refused.
        cx.core.session_table_mut().disown(self.me);
        self.serve(Service::Nobody, cx);
    }

    /// Tells the shards whether every voter supports ClickHouse Keeper's write operations, as determined by the leader.
    pub(crate) fn set_keeper_writes(&mut self, are_on: bool, cx: &mut Context<'_>) {
        if self.has_keeper_writes == are_on {
            return;
        }
        self.has_keeper_writes = are_on;
        for shard in 0..cx.core.settings().shard_count {
            cx.out.mail.push((ShardId(shard), ToShard::KeeperWrites(are_on)));
        }
    }

    pub(crate) fn renew_lease_as_leader(&mut self, leader: &Leader, cx: &mut Context<'_>) {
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
        cx.core.on_touches(shard, &sessions, through);
        for (session, at) in sessions {
            let Some(timeout_ms) = cx.core.session_table().live_timeout_ms(session) else { continue };
            self.leases.touches.touch(session, timeout_ms, at);
            if let Role::Following(following) = role {
                following.touch([(session, timeout_ms)]);
            }
        }
        self.leases.on_shard_report(shard, through);
    }

    /// A learner of this server reports that these sessions are alive, each with its timeout.
    pub(crate) fn on_learner_touches(
        &mut self,
        mut sessions: Vec<(SessionId, i32)>,
        role: &mut Role,
        cx: &mut Context<'_>,
    ) {
        // An Apache member keeps serving an evicted session. Its reports would keep that session alive forever.
        if let Role::Leading(leader) = role
            && !cx.core.sessions().evicted.is_empty()
            && self.expiry.reporter.is_some_and(|link| leader.learners().is_mixed(link))
        {
            sessions.retain(|(session, _)| !cx.core.sessions().is_evicted(*session));
        }
        for &(session, timeout_ms) in &sessions {
            if cx.core.has_session(session) {
                self.leases.touches.touch(session, timeout_ms, cx.now.mono);
            }
        }
        match role {
            Role::Leading(leader) => self.expiry.on_reported(sessions, leader, cx.core),
            Role::Following(following) => following.touch(sessions),
            Role::AwaitingDisk | Role::Looking => {}
        }
    }

    /// Records that this member has a link to its leader and to each of its learners at `now`.
    ///
    /// After an election, members send the new leader their touches and these times. If a member sends nothing, the
    /// leader assumes that it served clients until its last recorded link, and delays expiry to match (rule E4).
    ///
    /// A learner that is not in the list of servers is recorded under this member's own id. The leader reads such an
    /// entry as "some unknown server", and always allows for it.
    pub(crate) fn record_connected_members(&mut self, role: &Role, view: &View, now: Instant) {
        let (leader, learners) = match role {
            Role::Leading(leader) => (None, Some(leader.learners())),
            Role::Following(following) => (following.knows_epoch().then(|| following.source()), following.observers()),
            Role::AwaitingDisk | Role::Looking => return,
        };
        let links = learners.into_iter().flat_map(|learners| learners.servers().chain(learners.lingering_links()));
        for server in links.map(|(_, server)| server).chain(leader) {
            let is_listed = view.members.contains_key(&server);
            self.leases.touches.note_contact(if is_listed { server } else { self.me }, now);
        }
    }
}
