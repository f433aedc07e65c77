//! An Apache member ends its link at a packet beyond its limit, and can never get past such a transaction. So while one
//! is known, its limits hold here too.

use ringkeeper_wire::base::{ServerId, limits};

use super::Member;
use super::role::Role;
use crate::replica::core::Core;

impl Member {
    /// Called at each tick, and before a long write is ordered.
    pub(super) fn limit_records(&mut self, core: &mut Core) {
        let Some(apache) = self.apache_limits else { return };
        self.has_ever_met_apache |= self.leases.has_met_apache();
        let Role::Leading(leader) = &self.role else { return };
        // An absent member is judged by its last vote. Ours look like Apache's until they have the ensemble's identity.
        let view = &self.settings.view;
        let vote_tells = |id: ServerId| self.has_ever_met_apache || self.identity().is_some() && view.is_voter(id);
        let was_apache = |id: ServerId| self.voting.seems_foreign(id) && !leader.knows_as_ringkeeper(id);
        let has_apache =
            leader.learners().are_mixed() || view.members.keys().any(|id| vote_tells(*id) && was_apache(*id));
        let own = self.settings.field_bytes_max.min(limits::RECORD_BYTES_MAX);
        let bytes_max = if has_apache { own.min(apache.record_bytes) } else { own };
        if std::mem::replace(&mut core.settings.record_bytes_max, bytes_max) > bytes_max {
            tracing::warn!(
                code = "RK4006",
                bytes_max,
                "longer writes are refused while a member runs Apache, which ignores jute.maxbuffer in zoo.cfg; to allow \
                 them, give -Djute.maxbuffer to every member"
            );
        }
    }

    #[inline]
    pub(super) fn exceeds_apache_limit(&self, request: &[u8]) -> bool {
        self.apache_limits.is_some_and(|apache| request.len() > apache.request_bytes)
    }
}
