//! What each other member can do.

use std::collections::BTreeMap;

use ringkeeper_wire::base::ServerId;
use ringkeeper_wire::codec::lease::Terms;

/// The highest protocol level that a peer has shown. Each ability includes those before it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub enum Ability {
    #[default]
    Unknown,
    /// Nothing beyond Zab: Apache, and ringkeeper 0.1.
    PlainZab,
    Leases,
    /// It logs the moves of sessions, has a quorum confirm each `sync`, and orders Keeper's writes (0.2).
    LogsMoves,
    /// It lets a learner return to its epoch with clients (0.3).
    TakesBack,
    /// It keeps a [`TouchRecord`](super::TouchRecord) (0.4).
    SharesTouches,
}

impl Ability {
    /// From a learner's request for a lease.
    pub(crate) fn of_learner(terms: Terms) -> Ability {
        match terms {
            Terms { has_keeper_writes: false, .. } => Ability::Leases,
            Terms { shares_touches: false, .. } => Ability::LogsMoves,
            _ => Ability::SharesTouches,
        }
    }

    /// From the answer to that request.
    pub(crate) fn of_leader(terms: Option<Terms>) -> Ability {
        match terms {
            None => Ability::PlainZab,
            Some(Terms { logs_moves: false, .. }) => Ability::Leases,
            Some(Terms { takes_back: false, .. }) => Ability::LogsMoves,
            Some(_) => Ability::TakesBack,
        }
    }
}

/// The members as they were last seen, by this member or by its leader.
#[derive(Clone, Debug, Default)]
pub struct Peers {
    abilities: BTreeMap<ServerId, Ability>,
    /// This process has had a quorum link to a peer with [`Ability::PlainZab`].
    pub has_met_plain_zab: bool,
    /// Every member that may be serving clients, also an absent one, is known to have leases.
    pub are_all_leased: bool,
}

impl Peers {
    pub fn of(&self, id: ServerId) -> Ability {
        self.abilities.get(&id).copied().unwrap_or_default()
    }

    pub fn note(&mut self, id: ServerId, ability: Ability) {
        if ability != Ability::Unknown {
            self.abilities.insert(id, ability);
        }
        self.has_met_plain_zab |= ability == Ability::PlainZab;
    }

    /// Updates the whole ensemble's abilities from the terms of a leader's lease.
    pub fn on_lease(&mut self, terms: Option<Terms>, voters: impl Iterator<Item = ServerId>) {
        self.are_all_leased = terms.is_some_and(|terms| !terms.is_mixed);
        match terms.is_some_and(|terms| terms.has_keeper_writes) {
            true => voters.for_each(|id| self.note(id, Ability::LogsMoves)),
            false => self.abilities.clear(),
        }
    }
}
