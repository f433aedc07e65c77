//! The filter of callers, where the list of servers changes: a member hears the hosts that it has admitted in this life, and
//! those that show a card. And the rightful members that must get past it, however old a list is (invariant 39).
//!
//! Strangers are not filtered: what they may do is judged as if the operator had let in everybody.

use std::collections::{BTreeMap, BTreeSet};

use ringkeeper_machines::replica::{Lists, PeerNews, PeerPort};
use ringkeeper_wire::base::{LinkId, ServerId};
use ringkeeper_zab::card::{self, Shown};

use super::super::client::State;
use super::super::model::CONFIG;
use super::super::protocol::Op;
use super::super::reconfig;
use super::machine::Machine;
use super::peers::{ELECTION_PORT, QUORUM_PORT, host};
use super::world::{Cluster, Happening};

/// Of one life of a member.
#[derive(Default)]
pub struct Filter {
    hosts: BTreeSet<String>,
    /// What unknown callers have said.
    hearings: BTreeMap<LinkId, Vec<u8>>,
}

impl<M: Machine> Cluster<M> {
    fn filter(&mut self, member: usize) -> Option<&mut Filter> {
        self.members[member].server.as_mut().map(|server| &mut server.filter)
    }

    pub(super) fn admit(&mut self, member: usize, hosts: Vec<String>) {
        self.filter(member).into_iter().for_each(|filter| filter.hosts.extend(hosts.clone()));
    }

    /// A member has started.
    pub(super) fn give_keys(&mut self, member: usize) {
        let this = &mut self.members[member];
        let mut fresh = [member as u8; 32];
        fresh[..4].copy_from_slice(&this.life.to_be_bytes());
        if let Some(server) = this.server.as_mut().filter(|_| self.plan.reconfigs) {
            server.machine.on_keys(this.epochs.key, fresh);
        }
    }

    pub(super) fn keep_key(&mut self, member: usize) {
        let this = &mut self.members[member];
        this.epochs.key = this.server.as_ref().and_then(|server| server.machine.members_key()).or(this.epochs.key);
    }

    /// `goal` has accepted a link. Returns whether its replica is told.
    pub(super) fn lets_in(&mut self, goal: usize, caller: usize, link: LinkId, port: PeerPort) -> bool {
        self.recall_if_list_changes();
        let (key, theirs) = (self.members[goal].epochs.key, self.members[caller].epochs.key);
        // Between servers that have never had the same leader there is no proof. In the end the operator does what the log says.
        if self.calm.is_on() && (key.is_none() || key != theirs) {
            self.admit(goal, vec![host(caller)]);
        }
        let is_open = !M::SPEAKS_ZAB || !self.plan.reconfigs;
        let Some(filter) = self.filter(goal).filter(|it| !is_open && !it.hosts.contains(&host(caller))) else {
            return true;
        };
        if port == PeerPort::Election && key.is_some() {
            filter.hearings.insert(link, Vec::new());
        } else {
            self.close_peer(goal, link);
        }
        self.note(|| format!("member {goal} does not know {caller}"));
        false
    }

    /// Whether the news is of a hearing, and so not for the replica.
    pub(super) fn is_of_hearing(&mut self, member: usize, news: PeerNews<'_>) -> bool {
        let (PeerNews::Bytes { link, .. } | PeerNews::Closed { link }) = news else { return false };
        let key = self.members[member].epochs.key;
        let (Some(key), Some(filter)) = (key, self.filter(member)) else { return false };
        let Some(mut said) = filter.hearings.remove(&link) else { return false };
        let PeerNews::Bytes { bytes, .. } = news else { return true };
        said.extend_from_slice(bytes);
        match card::shown(&said, &key) {
            Shown::NotYet => {
                filter.hearings.insert(link, said);
                return true;
            }
            Shown::Hosts(hosts) => filter.hosts.extend(hosts),
            Shown::Nothing => {}
        }
        self.close_peer(member, link);
        true
    }

    /// At times nobody comes back but a quorum of the last list, though some of them have missed it. Returns whether it is so.
    pub(super) fn leave_a_bare_quorum(&mut self) -> bool {
        let with_lists = self.members.iter().filter_map(|member| Some((member.id, member.epochs.lists.as_ref()?)));
        let last = with_lists.max_by_key(|(_, lists)| lists.views.active.version);
        let Some((witness, list)) = last.map(|(member, lists)| (member, lists.views.active.clone())) else {
            return false;
        };
        let is_stale = |member: usize| self.members[member].epochs.list_version < list.version;
        let stale: Vec<bool> = (0..self.members.len()).map(is_stale).collect();
        let id = |member: usize| ServerId(member as i64 + 1);
        let later: Vec<_> = self.history.lists_from(list.version).cloned().collect();
        let mut missed = self.without_history();
        let [electorate] = &later[..] else { return false };
        if !stale.contains(&true) || !list.is_voter(id(witness)) || missed & 1 << witness != 0 || !self.rng.chance(600)
        {
            return false;
        }
        for member in (0..self.members.len()).filter(|member| *member != witness) {
            // Those that could tell the others of the list go. So do those that were removed and do not know it.
            let is_listed = list.members.contains_key(&id(member));
            if stale[member] != is_listed && electorate.can_spare(missed | 1 << member) {
                missed |= 1 << member;
                self.send_away(member);
            }
        }
        self.calm.counts_on = Some(list.version);
        true
    }

    /// A `reconfig` that was on its way has come through after all, and may need those who stay away.
    fn recall_if_list_changes(&mut self) {
        if self.calm.counts_on.take_if(|version| self.history.lists_from(*version).count() > 1).is_some() {
            self.recall();
        }
    }

    /// A voter is down while another is replaced by a server that it does not know. Then only these two are left, and must serve.
    pub(super) fn must_outlive_an_old_list(&mut self) -> Result<(), String> {
        let is_whole = self.calm.away.is_empty() && self.members.iter().all(|member| !member.lost);
        let is_fit = M::SPEAKS_ZAB && self.plan.reconfigs && !self.plan.strangers && self.members.len() > 3;
        if !is_whole || !is_fit || !self.rng.chance(500) {
            return Ok(());
        }
        self.must_follow(0, self.plan.election_us())?;
        let voters = self.listed_voters();
        let mut order: Vec<usize> = (0..self.members.len()).collect();
        order.rotate_left(self.rng.index(self.members.len()));
        order.sort_by_key(|member| voters & 1 << member == 0);
        let (stays, leaves, stale, joins) = (order[0], order[1], order[2], order[3]);
        self.calm.counts_on = None;
        self.must_list([stays, leaves, stale])?;
        self.must_follow(0, self.plan.election_us())?;
        self.send_away(stale);
        self.must_list([stays, stale, joins])?;
        order.iter().filter(|member| ![stale, joins].contains(member)).for_each(|member| self.send_away(*member));
        self.calm.away.retain(|member| *member != stale);
        self.boot(stale)?;
        self.must_serve().map_err(|why| format!("member {stale} has missed that {joins} joined: {why}"))?;
        self.recall();
        self.must_serve()
    }

    fn listed_voters(&self) -> u64 {
        let text = self.history.commits.model.node(CONFIG).and_then(|node| node.data.as_deref()).unwrap_or_default();
        Some(reconfig::voters(&String::from_utf8_lossy(text)))
            .filter(|it| *it != 0)
            .unwrap_or(self.plan.electorate().voters())
    }

    /// The operator makes these the members, and waits until all that run have written it down.
    fn must_list(&mut self, voters: [usize; 3]) -> Result<(), String> {
        let line = |member: usize| {
            format!("server.{}={}:{QUORUM_PORT}:{ELECTION_PORT}:participant;0.0.0.0:2181", member + 1, host(member))
        };
        let members = Some(voters.map(line).join(","));
        let wanted: BTreeSet<ServerId> = voters.iter().map(|member| ServerId(*member as i64 + 1)).collect();
        let is_wanted =
            |lists: &Lists| lists.views.active.members.keys().eq(&wanted) && lists.views.active.voters().count() == 3;
        let (end, bits) = (self.now + 2 * self.plan.election_us(), voters.iter().fold(0, |all, it| all | 1 << it));
        self.calm.reconfigures = true;
        while self.members.iter().any(|it| it.server.is_some() && !it.epochs.lists.as_ref().is_some_and(is_wanted)) {
            if self.now > end {
                return Err(format!("in the calm {voters:?} do not become the members (invariant 39)"));
            }
            let client = self.clients.iter().position(|client| client.state == State::Up && !client.closing);
            let is_late = self.now + self.plan.election_us() > end;
            if let Some(client) = client.filter(|_| self.listed_voters() != bits || self.rng.chance(200) || is_late) {
                let (joining, leaving, members) = (String::new(), String::new(), members.clone());
                self.ask(client, vec![Op::Reconfig { joining, leaving, members, version: -1 }]);
            }
            self.run_until(self.now + 1_000_000)?;
        }
        self.calm.reconfigures = false;
        Ok(())
    }

    fn send_away(&mut self, member: usize) {
        self.calm.away.push(member);
        if self.members[member].server.is_some() {
            self.end_life(member, true);
        }
        self.note(|| format!("member {member} stays away, and leaves a bare quorum"));
    }

    fn recall(&mut self) {
        for member in std::mem::take(&mut self.calm.away) {
            self.plan_in(0, Happening::Boot { member });
        }
    }

    /// All that follow one leader have its key.
    pub(super) fn must_share_a_key(&self) -> Result<(), String> {
        let present = self.members.iter().filter(|member| !self.calm.away.contains(&member.id));
        let keys: BTreeSet<_> = present.map(|member| member.epochs.key).collect();
        let is_shared = keys.len() == 1 && !keys.contains(&None);
        if M::SPEAKS_ZAB && self.plan.reconfigs && !is_shared {
            return Err("in the calm the members do not share one key (invariant 39)".into());
        }
        Ok(())
    }
}
