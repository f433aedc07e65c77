//! How an ensemble comes to its identity. Members with different ones refuse each other, so one ensemble must never agree on two.
//!
//! ```text
//!   none --all voters follow, a quorum can carry one--> proposed --all that can carry it have it--> agreed
//! ```
//!
//! The leader decides, and tells its learners with each lease. It hears every voter first, so it learns of any that was agreed before.

use ringkeeper_wire::base::ServerId;
use ringkeeper_wire::codec::stamp::{EnsembleId, Identity, Stamp};
use ringkeeper_zab::Carries;

use super::{Member, Role, Turn};

#[derive(Default)]
pub struct Identities {
    pub own: Option<Identity>,
    /// For the case that this server founds the ensemble. `None`: its driver keeps no identity.
    fresh: Option<EnsembleId>,
}

impl Member {
    pub fn on_identity(&mut self, kept: Option<Identity>, fresh: EnsembleId) {
        self.voting.identities.fresh = Some(fresh);
        kept.into_iter().for_each(|kept| self.take_identity(kept));
    }

    pub fn identity(&self) -> Option<Identity> {
        self.voting.identities.own
    }

    fn take_identity(&mut self, identity: Identity) {
        self.voting.identities.own = Some(identity);
        let word = Stamp::of(Some(identity)).on_notification(&self.voting.election.question());
        self.voting.mesh.set_identity(identity, word.into());
        if self.leads() || self.is_observer_master() {
            self.role.learners().set_identity(Some(identity));
        }
    }

    fn change_identity(&mut self, identity: Identity) {
        if self.voting.identities.fresh.is_none() || self.identity() == Some(identity) {
            return;
        }
        if identity.is_agreed {
            tracing::info!(identity = %identity.id, "the data has the ensemble's identity from now on");
        }
        self.take_identity(identity);
    }

    /// The leader has named its identity. Returns whether this server goes on following.
    pub fn hear_identity(&mut self, theirs: Option<Identity>, turn: &mut Turn<'_>) -> bool {
        if Stamp::of(theirs).foreign_to(self.identity()).is_some() {
            self.leave_role("the leader has the data of another ensemble", turn);
            return false;
        }
        if let Some(theirs) = theirs.filter(|_| self.identity().is_none_or(|own| !own.is_agreed)) {
            self.change_identity(theirs);
        }
        true
    }

    /// Time passes on a leader.
    pub fn agree_on_identity(&mut self) {
        let (Role::Leading(leader), Identities { own, fresh: Some(fresh) }) = (&self.role, &self.voting.identities)
        else {
            return;
        };
        if !leader.is_established() || own.is_some_and(|own| own.is_agreed) {
            return;
        }
        let carried = |id: ServerId| match id == self.settings.me {
            true => Some(Carries::Now(*own)),
            false => leader.learners().carried_by(id),
        };
        let views = self.views();
        let Some(all) = views.iter().flat_map(|view| view.voters()).map(carried).collect::<Option<Vec<_>>>() else {
            return;
        };
        let has_quorum = views.has_quorum_of(|id| matches!(carried(id), Some(Carries::Now(_))));
        next(*own, &all, has_quorum, *fresh).into_iter().for_each(|next| self.change_identity(next));
    }
}

/// The leader's next identity, when `all` voters are heard. `has_quorum`: those that can carry one are a quorum.
fn next(own: Option<Identity>, all: &[Carries], has_quorum: bool, fresh: EnsembleId) -> Option<Identity> {
    let carried = || all.iter().filter_map(|it| if let Carries::Now(identity) = it { Some(*identity) } else { None });
    let commonest = |identity: &Identity| (identity.is_agreed, carried().filter(|it| *it == Some(*identity)).count());
    let best = carried().flatten().max_by_key(commonest);
    if best.is_some_and(|best| best.is_agreed) {
        return best;
    }
    let id = own.or(best).map_or(fresh, |it| it.id);
    has_quorum.then(|| Identity { id, is_agreed: carried().all(|it| it.is_some_and(|it| it.id == id)) })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn has(id: u64, is_agreed: bool) -> Option<Identity> {
        Some(Identity { id: EnsembleId::of_chance(id), is_agreed })
    }

    fn after(own: Option<Identity>, others: &[Carries], has_quorum: bool) -> Option<Identity> {
        next(own, &[&[Carries::Now(own)], others].concat(), has_quorum, EnsembleId::of_chance(99))
    }

    #[test]
    fn an_identity_is_agreed_when_all_that_can_carry_it_have_it() {
        let (none, proposed) = (Carries::Now(None), Carries::Now(has(99, false)));
        assert_eq!(after(None, &[none, none], true), has(99, false));
        assert_eq!(after(has(99, false), &[proposed, none], true), has(99, false));
        assert_eq!(after(has(99, false), &[proposed, Carries::Never], true), has(99, true));
        assert_eq!(after(None, &[Carries::Never, Carries::Never], false), None);
    }

    #[test]
    fn a_leader_without_one_takes_what_the_others_have() {
        let [three, five] = [3, 5].map(|id| Carries::Now(has(id, true)));
        assert_eq!(after(None, &[Carries::Now(has(3, false)), Carries::Now(None)], true), has(3, false));
        assert_eq!(after(has(7, false), &[Carries::Now(has(7, false)), three], true), has(3, true));
        assert_eq!(after(None, &[five, three, three, Carries::Never], true), has(3, true));
    }
}
