//! Tracks which of ringkeeper's protocol extensions each other member supports. An ensemble may mix Apache ZooKeeper
//! and ringkeeper. Members learn each other's ability from the terms of lease requests and their
//! answers.

use std::collections::BTreeMap;

use ringkeeper_wire::base::ServerId;
use ringkeeper_wire::codec::lease::{AnswerTerms, RequestTerms};

/// The protocol extensions that a peer is known to support. Each ability includes those before it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub enum Ability {
    #[default]
    Unknown,
    /// Nothing beyond Zab: Apache.
    PlainZab,
    /// Serves clients only within a lease. An observer master whose leader is Apache offers no more than that.
    Leases,
    /// Also logs each reconnection of a session, has a quorum confirm each `sync`, supports ClickHouse Keeper's writes,
    /// lets a learner rejoin its epoch with its clients, and shares a [`TouchRecord`](super::TouchRecord).
    Full,
}

impl Ability {
    /// A learner's ability, from the flags in its lease request.
    pub(crate) fn of_learner(terms: RequestTerms) -> Ability {
        if terms.has_keeper_writes && terms.shares_touches { Ability::Full } else { Ability::Leases }
    }

    /// A leader's ability, from the flags in its answer. Apache answers without terms.
    pub(crate) fn of_leader(terms: Option<AnswerTerms>) -> Ability {
        match terms {
            None => Ability::PlainZab,
            Some(AnswerTerms { logs_moves: true, takes_back: true, .. }) => Ability::Full,
            Some(_) => Ability::Leases,
        }
    }
}

/// The members as they were last seen, by this member or by its leader.
#[derive(Clone, Debug, Default)]
pub struct Peers {
    /// The last known ability of each member. [`Ability::Unknown`] is never stored.
    abilities: BTreeMap<ServerId, Ability>,
    /// What each member's last lease request to this process has said. Release 0.10.0 deletes it.
    pub(crate) keeps_tls_ports: BTreeMap<ServerId, bool>,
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
    pub fn on_lease(&mut self, terms: Option<AnswerTerms>, voters: impl Iterator<Item = ServerId>) {
        // `is_mixed`: a member without leases may be serving clients.
        self.are_all_leased = terms.is_some_and(|terms| !terms.is_mixed);
        // The leader sets this flag only if every voter is `Full`. Otherwise it is unknown which voters are not.
        match terms.is_some_and(|terms| terms.has_keeper_writes) {
            true => voters.for_each(|id| self.note(id, Ability::Full)),
            false => self.abilities.clear(),
        }
    }
}
