//! A member's handlers. Each borrows the state of the current role, and the parts of `Member` that it needs.
//!
//! The constructors return `None` if the member has a different role. The caller can then drop the event, because a
//! role's links and pending work end with the role.

use ringkeeper_zab::Leader;
use ringkeeper_zab::detector::FalseAlarms;

use super::Member;
use super::clients::Clients;
use super::ensemble::Ensemble;
use super::leader::learner_sync::LearnerSync;
use super::learner::following::Following;
use super::passwords::SharedSecret;
use super::role::Master;

/// Orders requests on an established leader: `write_path.rs`, `leader/sessions.rs`, `reconfig/request.rs`.
pub(super) struct LeadHandler<'a> {
    pub leader: &'a mut Leader,
    pub ensemble: &'a mut Ensemble,
    pub clients: &'a mut Clients,
    pub shared_secret: Option<&'a SharedSecret>,
}

/// Forwards a learner's requests, and applies what its leader sends: `write_path.rs`, and most of `learner/`.
pub(super) struct FollowHandler<'a> {
    pub following: &'a mut Following,
    pub ensemble: &'a mut Ensemble,
    pub clients: &'a mut Clients,
    pub learner_sync: &'a mut LearnerSync,
}

/// Watches a learner's link to its leader: `learner/liveness.rs`.
pub(super) struct LivenessHandler<'a> {
    pub following: &'a mut Following,
    pub ensemble: &'a mut Ensemble,
    pub false_alarms: &'a mut FalseAlarms,
}

/// Brings the learners of a leader or observer master up to date: `leader/feeding.rs`.
pub(super) struct SyncHandler<'a> {
    pub master: Master<'a>,
    pub learner_sync: &'a mut LearnerSync,
    pub ensemble: &'a Ensemble,
}

impl Member {
    #[inline]
    pub(super) fn lead_handler(&mut self) -> Option<LeadHandler<'_>> {
        let Member { role, ensemble, clients, shared_secret, .. } = self;
        Some(LeadHandler {
            leader: role.established_leader()?,
            ensemble,
            clients,
            shared_secret: shared_secret.as_ref(),
        })
    }

    #[inline]
    pub(super) fn follow_handler(&mut self) -> Option<FollowHandler<'_>> {
        let Member { role, ensemble, clients, learner_sync, .. } = self;
        Some(FollowHandler { following: role.following()?, ensemble, clients, learner_sync })
    }

    pub(super) fn liveness_handler(&mut self) -> Option<LivenessHandler<'_>> {
        let Member { role, ensemble, false_alarms, .. } = self;
        Some(LivenessHandler { following: role.following()?, ensemble, false_alarms })
    }

    pub(super) fn sync_handler(&mut self) -> Option<SyncHandler<'_>> {
        let Member { role, ensemble, learner_sync, .. } = self;
        Some(SyncHandler { master: role.master()?, learner_sync, ensemble })
    }
}
