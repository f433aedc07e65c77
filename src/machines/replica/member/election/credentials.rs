//! Keeps the credentials that show that a member belongs to this ensemble:
//!
//! - the ensemble identity, a random id which is appended to each vote;
//! - with reconfiguration, the member's signed hosts (`zab/signed_hosts.rs`).
//!
//! Members with different identities refuse each other, so one ensemble must never agree on two. The leader therefore
//! introduces an identity in steps, and sends the current state to its learners with each lease:
//!
//! 1. It waits until every voter has reported its identity, if any. If one is already agreed, the leader adopts it.
//! 2. Otherwise it proposes an identity, provided that a quorum can store (*carry*) one. Apache voters cannot.
//! 3. When all voters that can carry the identity have reported it back, the leader marks it as agreed.

use bytes::Bytes;
use ringkeeper_wire::base::ServerId;
use ringkeeper_wire::codec::comments::Key;
use ringkeeper_wire::codec::identity::{EnsembleId, Identity, IdentityTrailer};
use ringkeeper_zab::{Leader, LearnerIdentity, Views, signed_hosts};

use crate::replica::EnsembleSettings;

#[derive(Default)]
pub(crate) struct Credentials {
    /// The proposed or agreed ensemble identity. An agreed identity is never replaced.
    identity: Option<Identity>,
    /// The id to propose if no voter has one yet. `None` if the driver does not store identities.
    fresh_id: Option<EnsembleId>,
    /// The membership key, with which hosts are signed. A leader sends it with NEWLEADER.
    key: Option<Key>,
    /// Random bytes to use if this server has to create the key.
    fresh_key: Option<Key>,
    /// This server's IP address. It is signed too if the list of servers has a host name for this server.
    pub own_address: Option<std::net::IpAddr>,
}

impl Credentials {
    pub(crate) fn identity(&self) -> Option<Identity> {
        self.identity
    }

    pub(super) fn set_identity(&mut self, identity: Identity) {
        self.identity = Some(identity);
    }

    pub(crate) fn set_fresh_id(&mut self, fresh: EnsembleId) {
        self.fresh_id = Some(fresh);
    }

    /// Whether the driver stores an identity on disk.
    pub(crate) fn stores_identity(&self) -> bool {
        self.fresh_id.is_some()
    }

    pub(crate) fn is_agreed(&self) -> bool {
        self.identity.is_some_and(|own| own.is_agreed)
    }

    /// The identity that the leader should adopt next. `None` if reports are missing, or an identity is already agreed.
    pub(crate) fn next_identity(
        &self,
        leader: &Leader,
        me: ServerId,
        views: impl FnOnce() -> Views,
    ) -> Option<Identity> {
        let fresh = self.fresh_id?;
        if !leader.is_established() || self.is_agreed() {
            return None;
        }
        let report_of = |voter: ServerId| {
            if voter == me {
                Some(LearnerIdentity::Reported(self.identity))
            } else {
                leader.learners().reported_identity(voter)
            }
        };
        let views = views();
        let mut reports = Vec::new();
        for voter in views.iter().flat_map(|view| view.voters()) {
            reports.push(report_of(voter)?); // Every voter is waited for.
        }
        let has_quorum = views.has_quorum_of(|voter| matches!(report_of(voter), Some(LearnerIdentity::Reported(_))));
        choose_identity(self.identity, &reports, has_quorum, fresh)
    }

    pub(crate) fn key(&self) -> Option<&Key> {
        self.key.as_ref()
    }

    pub(crate) fn set_keys(&mut self, stored: Option<Key>, fresh: Key) {
        self.key = stored;
        self.fresh_key = Some(fresh);
    }

    /// Creates the membership key if needed, before this server leads. `is_list_handwritten` means that the operator
    /// wrote the list of servers by hand. The data may then be a copy from another ensemble, so its key is replaced.
    pub(crate) fn ensure_shared_key(&mut self, is_list_handwritten: bool) {
        if is_list_handwritten || self.key.is_none() {
            self.key = self.fresh_key;
        }
    }

    /// Takes the leader's key, if NEWLEADER has one.
    pub(crate) fn adopt_key(&mut self, key: Option<Key>) {
        self.key = key.or(self.key);
    }

    /// Appends the identity to a vote.
    pub(crate) fn identify(&self, notification: &[u8]) -> Bytes {
        IdentityTrailer::of(self.identity).on_notification(notification).into()
    }

    /// Appends the identity to a vote, and also the signed hosts if this server has the key.
    pub(crate) fn identify_and_sign(&self, notification: &[u8], settings: &EnsembleSettings) -> Bytes {
        let with_trailer = self.identify(notification);
        self.key
            .map(|key| signed_hosts::attach(&with_trailer, settings.own(), self.own_address, &key))
            .unwrap_or(with_trailer)
    }
}

/// The leader's next identity, given the reports of all voters. `has_quorum`: the voters that support identities are a
/// quorum.
fn choose_identity(
    own: Option<Identity>,
    reports: &[LearnerIdentity],
    has_quorum: bool,
    fresh: EnsembleId,
) -> Option<Identity> {
    // One item for each voter that can carry an identity: `None` if it has none yet.
    let storable_identities = || {
        reports.iter().filter_map(|report| match report {
            LearnerIdentity::Reported(identity) => Some(*identity),
            _ => None,
        })
    };
    let holder_count = |identity: Identity| storable_identities().flatten().filter(|other| *other == identity).count();
    // An agreed identity beats a proposed one. Among equals, the commonest wins.
    let best = storable_identities().flatten().max_by_key(|identity| (identity.is_agreed, holder_count(*identity)));
    if best.is_some_and(|best| best.is_agreed) {
        return best;
    }
    if !has_quorum {
        return None;
    }
    let id = own.or(best).map_or(fresh, |proposed| proposed.id);
    let is_agreed = storable_identities().all(|identity| identity.is_some_and(|identity| identity.id == id));
    Some(Identity { id, is_agreed })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn proposed(id: u64) -> Option<Identity> {
        Some(Identity { id: EnsembleId::from_random(id), is_agreed: false })
    }

    fn agreed(id: u64) -> Option<Identity> {
        Some(Identity { id: EnsembleId::from_random(id), is_agreed: true })
    }

    fn after(own: Option<Identity>, others: &[LearnerIdentity]) -> Option<Identity> {
        let all = [&[LearnerIdentity::Reported(own)], others].concat();
        let has_quorum = all.iter().filter(|it| matches!(it, LearnerIdentity::Reported(_))).count() * 2 > all.len();
        choose_identity(own, &all, has_quorum, EnsembleId::from_random(99))
    }

    #[test]
    fn an_identity_is_agreed_when_all_that_can_carry_it_have_it() {
        let none = LearnerIdentity::Reported(None);
        let carries = LearnerIdentity::Reported(proposed(99));
        assert_eq!(after(None, &[none, none]), proposed(99));
        assert_eq!(after(proposed(99), &[carries, none]), proposed(99));
        assert_eq!(after(proposed(99), &[carries, LearnerIdentity::Unsupported]), agreed(99));
        assert_eq!(after(None, &[LearnerIdentity::Unsupported, LearnerIdentity::Unsupported]), None);
    }

    #[test]
    fn a_leader_without_one_takes_what_the_others_have() {
        let [three, five] = [3, 5].map(|id| LearnerIdentity::Reported(agreed(id)));
        assert_eq!(
            after(None, &[LearnerIdentity::Reported(proposed(3)), LearnerIdentity::Reported(None)]),
            proposed(3)
        );
        assert_eq!(after(proposed(7), &[LearnerIdentity::Reported(proposed(7)), three]), agreed(3));
        assert_eq!(after(None, &[five, three, three, LearnerIdentity::Unsupported]), agreed(3));
    }
}
