//! The view: the ensemble's members, roles, groups and weights, as the configuration has them. Messages for the
//! operator call it the "list of servers".
//!
//! A view is also a text (`text.rs`): it travels in every notification of an election and is the data of
//! `/zookeeper/config`. ZK: QuorumVerifier, QuorumPeer.QuorumServer.

mod change;
pub(crate) mod client_ports;
pub(crate) mod line;
mod quorum;
mod text;
mod wildcards;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use ringkeeper_wire::base::{PeerAddress, ServerId};

/// One address of a member, with its quorum port and its election port.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct MemberAddress {
    /// Name, IPv4, or IPv6 without its brackets.
    pub host: String,
    pub quorum_port: u16,
    pub election_port: u16,
}

/// The lists of servers that a member keeps in its configuration.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Lists {
    pub views: Views,
    /// This server's `server.N` line. If a reconfiguration has removed the server, this is its last line before that.
    pub own: Member,
}

/// One `server.N` line.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Member {
    pub id: ServerId,
    /// At least one; several only with `multiAddress.enabled`.
    pub addresses: Vec<MemberAddress>,
    pub observer: bool,
    /// The listener for plaintext clients, behind the first `;`.
    pub client: Option<PeerAddress>,
    /// The listener for TLS clients, behind the second `;`.
    pub secure_client: Option<PeerAddress>,
}

impl Member {
    /// Where the member's election port is, one or several.
    pub fn election_addresses(&self) -> Vec<PeerAddress> {
        self.addresses.iter().map(|at| PeerAddress { host: at.host.clone(), port: at.election_port }).collect()
    }

    /// Where the member's quorum port is, one or several.
    pub fn quorum_addresses(&self) -> Vec<PeerAddress> {
        self.addresses.iter().map(|at| PeerAddress { host: at.host.clone(), port: at.quorum_port }).collect()
    }

    /// The line's listener for clients with or without TLS.
    pub fn client_for(&self, is_tls: bool) -> Option<&PeerAddress> {
        if is_tls { self.secure_client.as_ref() } else { self.client.as_ref() }
    }

    /// Compares id, role and addresses, whatever their order and however an IP address is written. The client ports
    /// are left out: two Apache servers print them differently for one member, depending on where they were configured.
    fn same_as(&self, other: &Member) -> bool {
        self.id == other.id
            && self.observer == other.observer
            && self.comparable_addresses() == other.comparable_addresses()
    }

    fn comparable_addresses(&self) -> BTreeSet<(String, u16, u16)> {
        self.addresses.iter().map(|at| (comparable_host(&at.host), at.quorum_port, at.election_port)).collect()
    }
}

/// One spelling for each host: Java writes IPv6 literals out in full, and names have no case.
fn comparable_host(host: &str) -> String {
    match host.parse::<IpAddr>() {
        Ok(address) => address.to_string(),
        Err(_) => host.to_ascii_lowercase(),
    }
}

/// The ensemble as one configuration describes it.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct View {
    /// Voters and observers. Each key equals its member's `id`.
    pub members: BTreeMap<ServerId, Member>,
    /// Group of each server; empty = plain majority.
    pub groups: BTreeMap<ServerId, i64>,
    /// The explicitly configured weights, which count only with groups. Other voters weigh 1, and observers 0.
    pub weights: BTreeMap<ServerId, i64>,
    /// The zxid of the reconfiguration that created this view, or 0 for the initial configuration.
    pub version: i64,
}

impl View {
    pub fn is_voter(&self, id: ServerId) -> bool {
        self.members.get(&id).is_some_and(|member| !member.observer)
    }

    pub fn is_observer(&self, id: ServerId) -> bool {
        self.members.get(&id).is_some_and(|member| member.observer)
    }

    pub fn is_hierarchical(&self) -> bool {
        !self.groups.is_empty()
    }

    pub fn has_tls_ports(&self) -> bool {
        self.members.values().any(|member| member.secure_client.is_some())
    }

    /// In ascending order of id.
    pub fn voters(&self) -> impl Iterator<Item = ServerId> + '_ {
        self.members.values().filter(|member| !member.observer).map(|member| member.id)
    }

    /// In ascending order of id.
    pub fn observers(&self) -> impl Iterator<Item = ServerId> + '_ {
        self.members.values().filter(|member| member.observer).map(|member| member.id)
    }

    /// The weight of a server's vote: 1 in a majority system, the configured weight or 1 in a hierarchical one, and 0
    /// for a non-voter. A server of weight 0 is never elected.
    pub fn weight(&self, id: ServerId) -> i64 {
        match self.weights.get(&id) {
            Some(weight) if self.is_hierarchical() => *weight,
            _ => i64::from(self.is_voter(id)),
        }
    }

    /// Whether both describe the same ensemble, whatever their versions. ZK: QuorumMaj.equals, QuorumHierarchical.equals.
    pub fn same_members(&self, other: &View) -> bool {
        self.members.len() == other.members.len()
            && self.members.values().zip(other.members.values()).all(|(a, b)| a.same_as(b))
            && self.groups == other.groups
            && self.voters().all(|id| self.weight(id) == other.weight(id))
    }
}

/// The views that decide: the active one, and the next one while a reconfiguration is under way.
///
/// From the proposal of a new view until its commit, every decision needs a quorum in both. So the old members cannot
/// go on without the new ones, and the new ones have the whole log before they go on alone.
///
/// Source: Shraer et al., "Dynamic Reconfiguration of Primary/Backup Clusters" (ATC 2012); spec: quorum 14.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Views {
    /// The newest view that is known to be committed.
    pub active: Arc<View>,
    /// A newer view that is proposed, but not known to be committed. There is at most one at a time.
    pub next: Option<Arc<View>>,
}

impl From<View> for Views {
    fn from(view: View) -> Views {
        Views { active: Arc::new(view), next: None }
    }
}

impl Views {
    pub fn iter(&self) -> impl Iterator<Item = &Arc<View>> {
        std::iter::once(&self.active).chain(&self.next)
    }

    /// The view that goes with NEWLEADER.
    pub fn newest(&self) -> &Arc<View> {
        self.next.as_ref().unwrap_or(&self.active)
    }

    pub fn is_voter(&self, id: ServerId) -> bool {
        self.iter().any(|view| view.is_voter(id))
    }

    pub fn lists(&self, id: ServerId) -> bool {
        self.iter().any(|view| view.members.contains_key(&id))
    }

    /// Whether the servers that count are a quorum in each view.
    pub fn has_quorum_of(&self, counts: impl Fn(ServerId) -> bool) -> bool {
        self.active.has_quorum_of(&counts) && self.next.as_ref().is_none_or(|next| next.has_quorum_of(&counts))
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    /// A view from `server.N` roles alone: `voters` and `observers` at invented addresses.
    pub(crate) fn view_of(voters: &[i64], observers: &[i64]) -> View {
        let member = |id: &i64, observer| {
            let port = 2000 + *id as u16;
            let address =
                MemberAddress { host: format!("zk{id}"), quorum_port: port, election_port: port.wrapping_add(1000) };
            (
                ServerId(*id),
                Member { id: ServerId(*id), addresses: vec![address], observer, client: None, secure_client: None },
            )
        };
        let members =
            voters.iter().map(|id| member(id, false)).chain(observers.iter().map(|id| member(id, true))).collect();
        View { members, ..View::default() }
    }

    #[test]
    fn observers_are_members_without_a_vote_or_a_weight() {
        let view = view_of(&[1, 2], &[7]);
        assert_eq!(view.voters().collect::<Vec<_>>(), [ServerId(1), ServerId(2)]);
        assert_eq!(view.observers().collect::<Vec<_>>(), [ServerId(7)]);
        assert!(view.is_voter(ServerId(1)) && !view.is_voter(ServerId(7)) && !view.is_voter(ServerId(9)));
        assert_eq!([1, 7, 9].map(|id| view.weight(ServerId(id))), [1, 0, 0]);
    }

    #[test]
    fn a_weight_without_groups_changes_nothing() {
        let mut view = view_of(&[1, 2], &[]);
        view.weights.insert(ServerId(1), 0);
        assert_eq!(view.weight(ServerId(1)), 1);
        view.groups = [(ServerId(1), 1), (ServerId(2), 1)].into();
        assert_eq!((view.weight(ServerId(1)), view.weight(ServerId(2))), (0, 1));
    }

    #[test]
    fn views_are_the_same_by_their_members() {
        let view = view_of(&[1, 2, 3], &[4]);
        assert!(!view.same_members(&view_of(&[1, 2], &[])));

        let mut spelled = View { version: 5, ..view.clone() };
        spelled.members.get_mut(&ServerId(1)).unwrap().addresses[0].host = "ZK1".into();
        assert!(view.same_members(&spelled), "host names have no case");
        spelled.members.get_mut(&ServerId(1)).unwrap().addresses[0].election_port = 1;
        assert!(!view.same_members(&spelled));
        let promoted = View { version: 5, ..view_of(&[1, 2, 3, 4], &[]) };
        assert!(!view.same_members(&promoted), "a role is part of a member");
    }

    #[test]
    fn an_ip_address_is_the_same_however_it_is_written() {
        assert_eq!(comparable_host("0:0:0:0:0:0:0:1"), comparable_host("::1"));
        assert_ne!(comparable_host("10.0.0.1"), comparable_host("10.0.0.2"));
    }
}
