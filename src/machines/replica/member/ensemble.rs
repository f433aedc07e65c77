//! `Ensemble` holds a member's settings and its knowledge of the other members. It outlives role changes.
//! `reconfig/mod.rs` has the methods that change the list of servers, and `peers.rs` has the methods that detect which
//! software the other members run.

use crate::replica::{ApacheLimits, EnsembleSettings, Settings};
use ringkeeper_wire::base::{Instant, ServerId};
use ringkeeper_wire::codec::identity::Identity;
use ringkeeper_zab::sessions::Peers;
use ringkeeper_zab::{Leader, Views};

use super::election::voting::Voting;
use super::events::Context;
use super::known_commits::KnownCommits;
use super::learner::dialling::Connector;
use super::reconfig::membership::Membership;
use super::wrong_trees::TreeTrust;
use crate::replica::recovery::CommitsOnDisk;

pub(crate) struct Ensemble {
    /// The settings include the active list of servers, which only [`Membership`] changes.
    pub settings: EnsembleSettings,
    /// Set once at startup.
    pub tuning: Tuning,
    /// The pending changes to the list of servers.
    pub membership: Membership,
    /// The election and its connections.
    pub voting: Voting,
    /// Chooses the leader or observer master to connect to.
    pub connector: Connector,
    /// What each member runs and supports. A leader works on a copy, which replaces this at each tick.
    pub peers: Peers,
    /// How sure this member is that its tree is right.
    pub trust: TreeTrust,
    /// How far this member's data is committed, and whether the leader lacks any of that.
    pub commits: KnownCommits,
}

/// A copy of those [`Settings`] that the member's parts need without the core.
pub(crate) struct Tuning {
    /// How long clients wait at most for an election. With 0 they are disconnected at once.
    pub hold_ms: u64,
    /// The packet size limits of Apache members, if they are below this server's limits.
    pub apache_limits: Option<ApacheLimits>,
    /// An Apache member with this configuration keeps TTL znodes (`extendedTypesEnabled=true`).
    pub apache_keeps_ttl_znodes: bool,
    /// Followers with at least this round-trip time commit without waiting for COMMIT (rule C5). `None` disables that.
    pub early_commit_from_us: Option<u64>,
    /// The most bytes that may be queued for one link.
    pub backlog_bytes_max: usize,
}

impl Tuning {
    #[inline]
    pub(crate) fn exceeds_apache_limit(&self, request: &[u8]) -> bool {
        self.apache_limits.is_some_and(|apache| request.len() > apache.request_bytes)
    }
}

impl Ensemble {
    pub(crate) fn new(
        settings: EnsembleSettings,
        all: &Settings,
        commits: CommitsOnDisk,
        seed: u64,
        now: Instant,
    ) -> Ensemble {
        Ensemble {
            tuning: Tuning {
                hold_ms: all.election_hold_ms,
                apache_limits: all.apache_limits,
                apache_keeps_ttl_znodes: all.apache_keeps_ttl_znodes,
                early_commit_from_us: all.early_commit_from_us,
                backlog_bytes_max: all.backlog_bytes_max,
            },
            membership: Membership::default(),
            voting: Voting::new(&settings, now),
            connector: Connector::new(&settings, seed),
            peers: Peers::default(),
            trust: TreeTrust::at_start(commits.trust),
            commits: KnownCommits::at_start(commits),
            settings,
        }
    }

    /// The active list of servers, and the pending next list, if any.
    pub(crate) fn views(&self) -> Views {
        self.membership.views(&self.settings)
    }

    pub(crate) fn identity(&self) -> Option<Identity> {
        self.voting.credentials.identity()
    }

    /// At each tick of a leader: the next step towards an agreed identity (`election/credentials.rs`).
    pub(crate) fn agree_on_identity(&mut self, leader: &mut Leader) {
        if let Some(next) = self.voting.credentials.next_identity(leader, self.settings.me, || self.views()) {
            self.voting.change_identity(next, Some(leader.learners_mut()));
        }
    }

    pub(crate) fn other_voters(&self) -> impl Iterator<Item = ServerId> {
        self.settings.view.voters().filter(|voter| *voter != self.settings.me)
    }

    /// Asks the other voters whom they follow.
    pub(crate) fn ask_voters_for_leader(&mut self, cx: &mut Context<'_>) {
        self.notify_voters(&self.voting.election().question(), cx);
    }

    pub(crate) fn notify_voters(&mut self, notification: &[u8], cx: &mut Context<'_>) {
        for voter in self.settings.view.voters() {
            self.voting.notify(voter, notification, &self.settings, cx);
        }
    }
}
