//! The table of what each other member runs, and which of ringkeeper's protocol extensions it supports (`sessions.md`,
//! "What a peer runs").

use std::collections::BTreeMap;

use ringkeeper_wire::base::ServerId;
use ringkeeper_wire::codec::lease::AnswerTerms;

use crate::View;

/// Any server may vote, also one that is not listed. Beyond this many rows, such servers are forgotten.
const ROWS_MAX: usize = 1024;

/// The protocol extensions that a peer is known to support. Each ability includes those before it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub enum Ability {
    #[default]
    Unknown,
    /// Nothing beyond Zab: Apache.
    PlainZab,
    /// Runs ringkeeper, but has not named its extensions yet.
    Ringkeeper,
    /// Serves clients only within a lease. An observer master whose leader is Apache offers no more than that.
    Leases,
    /// Also logs each reconnection of a session, has a quorum confirm each `sync`, supports ClickHouse Keeper's writes,
    /// lets a learner rejoin its epoch with its clients, and shares a [`TouchRecord`](super::TouchRecord).
    Full,
}

impl Ability {
    /// A leader's ability, from the flags in its answer. Apache answers without terms.
    pub(crate) fn of_leader(terms: Option<AnswerTerms>) -> Ability {
        match terms {
            None => Ability::PlainZab,
            Some(AnswerTerms { logs_moves: true, takes_back: true, .. }) => Ability::Full,
            Some(_) => Ability::Leases,
        }
    }
}

/// Something that a member learns about the others.
#[derive(Clone, Copy)]
pub enum Evidence<'a> {
    /// A notification. Apache never appends an identity trailer.
    Vote { from: ServerId, has_trailer: bool, is_listed: bool },
    /// What a quorum link has shown so far.
    Link { server: ServerId, ability: Ability, keeps_tls_ports: Option<bool> },
    /// The answer to a lease request, which speaks of all voters in `view`. Apache's has no terms.
    Lease { terms: Option<AnswerTerms>, view: &'a View },
    /// Whether this leader knows that every member that may be serving clients has leases.
    AllLeased(bool),
}

#[derive(Clone, Copy, Debug, Default)]
struct Row {
    /// What the last vote has shown.
    voted: Ability,
    /// What a link has last shown, to this member or to its leader.
    linked: Ability,
    /// Its last lease request to this process did not set `keeps_tls_ports`. Release 0.10.0 deletes it.
    drops_tls_ports: bool,
    is_unlisted: bool,
}

impl Row {
    /// A link that newly shows ringkeeper is later than Apache's vote. One that is only still open may be earlier.
    fn note_link(&mut self, ability: Ability) {
        if self.voted == Ability::PlainZab && ability > Ability::PlainZab && ability != self.linked {
            self.voted = Ability::Unknown;
        }
        self.linked = ability;
    }
}

/// The members as they were last seen. In each question, `link` is what the open quorum link to that member has shown,
/// and [`Ability::Unknown`] if there is none.
#[derive(Clone, Debug, Default)]
pub struct Peers {
    rows: BTreeMap<ServerId, Row>,
    are_all_leased: bool,
}

impl Peers {
    /// The only function that changes the table.
    pub fn note(&mut self, evidence: Evidence<'_>) {
        match evidence {
            Evidence::Vote { from, has_trailer, is_listed } => {
                if self.rows.len() > ROWS_MAX {
                    self.rows.retain(|_, row| !row.is_unlisted);
                }
                let row = self.rows.entry(from).or_default();
                row.voted = if has_trailer { Ability::Ringkeeper } else { Ability::PlainZab };
                row.is_unlisted = !is_listed;
            }
            Evidence::Link { ability: Ability::Unknown, .. } => {}
            Evidence::Link { server, ability, keeps_tls_ports } => {
                let row = self.rows.entry(server).or_default();
                row.note_link(ability);
                row.is_unlisted = false;
                row.drops_tls_ports = keeps_tls_ports.map_or(row.drops_tls_ports, |keeps| !keeps);
            }
            Evidence::Lease { terms, view } => {
                self.are_all_leased = terms.is_some_and(|terms| !terms.is_mixed);
                // The leader sets this flag only if every voter is `Full`. Otherwise it is unknown which are not.
                match terms.is_some_and(|terms| terms.has_keeper_writes) {
                    true => view.voters().for_each(|id| self.rows.entry(id).or_default().note_link(Ability::Full)),
                    false => self.rows.values_mut().for_each(|row| row.linked = Ability::Unknown),
                }
            }
            Evidence::AllLeased(are_all_leased) => self.are_all_leased = are_all_leased,
        }
    }

    fn row(&self, id: ServerId) -> Row {
        self.rows.get(&id).copied().unwrap_or_default()
    }

    /// What the member's latest process has shown. Earlier links do not count: it may have restarted since.
    fn shown(&self, id: ServerId, link: Ability) -> Ability {
        if link == Ability::Unknown { self.row(id).voted } else { link }
    }

    pub fn runs_apache(&self, id: ServerId, link: Ability) -> bool {
        self.shown(id, link) == Ability::PlainZab
    }

    pub fn may_run_apache(&self, id: ServerId, link: Ability) -> bool {
        self.shown(id, link) <= Ability::PlainZab
    }

    /// The member's extensions. Earlier links count, unless it has shown another program since.
    pub fn ability(&self, id: ServerId, link: Ability) -> Ability {
        match self.shown(id, link) {
            vague @ (Ability::Unknown | Ability::Ringkeeper) => vague.max(self.row(id).linked),
            shown => shown,
        }
    }

    /// Every member that may be serving clients, also an absent one, is known to have leases.
    pub(crate) fn are_all_leased(&self) -> bool {
        self.are_all_leased
    }

    pub(crate) fn dropping_tls_ports(&self) -> impl Iterator<Item = ServerId> {
        self.rows.iter().filter(|(_, row)| row.drops_tls_ports).map(|(id, _)| *id)
    }
}

#[cfg(test)]
mod tests {
    use super::Ability::{Full, PlainZab, Ringkeeper, Unknown};
    use super::*;

    const PEER: ServerId = ServerId(2);

    fn vote(has_trailer: bool) -> Evidence<'static> {
        Evidence::Vote { from: PEER, has_trailer, is_listed: true }
    }

    fn linked(ability: Ability) -> Evidence<'static> {
        Evidence::Link { server: PEER, ability, keeps_tls_ports: None }
    }

    /// Returns "runs Apache", "may run Apache" and the ability.
    fn answers(evidence: &[Evidence<'_>], link: Ability) -> (bool, bool, Ability) {
        let mut peers = Peers::default();
        evidence.iter().for_each(|it| peers.note(*it));
        (peers.runs_apache(PEER, link), peers.may_run_apache(PEER, link), peers.ability(PEER, link))
    }

    #[test]
    fn apaches_vote_outweighs_earlier_links() {
        assert_eq!(answers(&[vote(false)], Unknown), (true, true, PlainZab));
        assert_eq!(answers(&[linked(Full), vote(false)], Unknown), (true, true, PlainZab));
        assert_eq!(answers(&[linked(Full), vote(false), linked(Full)], Unknown), (true, true, PlainZab));
    }

    #[test]
    fn a_migration_is_noticed_without_a_new_vote() {
        assert_eq!(answers(&[vote(false), linked(Full)], Unknown), (false, true, Full));
        let view = &View::parse("server.2=host:2888:3888:participant").unwrap();
        let lease = |has_keeper_writes| Evidence::Lease {
            terms: Some(AnswerTerms { has_keeper_writes, ..AnswerTerms::default() }),
            view,
        };
        assert_eq!(answers(&[vote(false), lease(false), lease(true)], Unknown), (false, true, Full));
        assert_eq!(answers(&[lease(true), vote(false), lease(true)], Unknown), (true, true, PlainZab));
    }

    #[test]
    fn a_migrated_member_has_no_extension_until_it_names_it() {
        assert_eq!(answers(&[vote(false), linked(PlainZab), vote(true)], Unknown), (false, false, Ringkeeper));
    }

    #[test]
    fn the_open_link_outweighs_the_vote() {
        assert_eq!(answers(&[vote(false)], Ringkeeper), (false, false, Ringkeeper));
        assert_eq!(answers(&[vote(true), linked(Full)], PlainZab), (true, true, PlainZab));
    }

    #[test]
    fn a_member_keeps_its_extensions_while_it_reconnects() {
        for link in [Unknown, Ringkeeper] {
            assert_eq!(answers(&[linked(Full), vote(true), linked(Unknown)], link), (false, false, Full));
        }
    }

    #[test]
    fn without_a_vote_an_earlier_link_proves_no_program() {
        for earlier in [Unknown, PlainZab, Full] {
            assert_eq!(answers(&[linked(earlier)], Unknown), (false, true, earlier));
        }
    }

    #[test]
    fn unlisted_servers_neither_fill_the_table_nor_displace_a_member() {
        let mut peers = Peers::default();
        peers.note(vote(false));
        (10..5000)
            .for_each(|id| peers.note(Evidence::Vote { from: ServerId(id), has_trailer: true, is_listed: false }));
        assert!(peers.rows.len() <= ROWS_MAX + 1 && peers.runs_apache(PEER, Unknown));
    }
}
