//! Simulates the allowlist of peer hosts, in runs with dynamic reconfiguration.
//!
//! A member accepts connections from the hosts that it has admitted since its start. An unknown peer must first present
//! signed hosts. A legitimate member must get in even if the accepting member has an outdated list of servers
//! (invariant 39).
//!
//! The simulated hostile peers bypass this filter, as if the operator had admitted all hosts.

use std::collections::{BTreeMap, BTreeSet};

use ringkeeper_machines::replica::{Lists, PeerNews, PeerPort};
use ringkeeper_wire::base::{Epoch, LinkId, ServerId};
use ringkeeper_zab::signed_hosts::{self, Shown};

use super::machine::Machine;
use super::member::Stop;
use super::peers::{ELECTION_PORT, QUORUM_PORT, host};
use super::world::{Cluster, WorldEvent};
use crate::client::ClientState;
use crate::failure::{Failure, violation};
use crate::model::CONFIG;
use crate::protocol::Op;
use crate::reconfig;

/// The admitted hosts of a member, since its last start.
#[derive(Default)]
pub(super) struct PeerAdmission {
    hosts: BTreeSet<String>,
    /// The bytes received so far from unknown peers, which must show signed hosts.
    unidentified: BTreeMap<LinkId, Vec<u8>>,
}

impl<M: Machine> Cluster<M> {
    fn admission(&mut self, member: usize) -> Option<&mut PeerAdmission> {
        self.members[member].server.as_mut().map(|server| &mut server.admission)
    }

    pub(super) fn admit(&mut self, member: usize, hosts: Vec<String>) {
        self.admission(member).into_iter().for_each(|admission| admission.hosts.extend(hosts.clone()));
    }

    /// Passes a starting member its stored key, and a new key in case it needs to create one.
    pub(super) fn load_members_key(&mut self, member: usize) {
        let this = &mut self.members[member];
        // The member's index and incarnation make the new key unique.
        let mut fresh = [member as u8; 32];
        fresh[..4].copy_from_slice(&this.incarnation.to_be_bytes());
        if let Some(server) = this.server.as_mut().filter(|_| self.plan.reconfigs) {
            server.machine.on_keys(this.epochs.key, fresh);
        }
        let replica = this.server.as_mut().and_then(|server| server.machine.replica());
        if let Some(replica) = replica.filter(|_| self.plan.shares_secret && !this.epochs.is_old_release) {
            replica.share_secret(
                this.epochs.secret.clone(),
                std::array::from_fn(|at| fresh[at]),
                false,
                this.epochs.is_migrating,
            );
        }
    }

    /// Copies the running member's key to its simulated files, so that the key survives a restart.
    pub(super) fn store_members_key(&mut self, member: usize) {
        let this = &mut self.members[member];
        this.epochs.key = this.server.as_ref().and_then(|server| server.machine.members_key()).or(this.epochs.key);
        if let Some(secret) = this.server.as_mut().and_then(|server| server.machine.replica()?.session_secret()) {
            this.epochs.secret.clone_from(secret);
        }
    }

    /// Filters a connection from member `initiator` to member `acceptor`. Returns whether the replica of `acceptor`
    /// gets it.
    pub(super) fn admits_connection(
        &mut self,
        acceptor: usize,
        initiator: usize,
        link: LinkId,
        port: PeerPort,
    ) -> bool {
        self.restart_absent_if_list_changes();
        let (key, initiator_key) = (self.members[acceptor].epochs.key, self.members[initiator].epochs.key);
        // Servers that have never had the same leader share no key, so signed hosts cannot work. Once the faults have
        // ended, the operator admits the host manually, as the log advises.
        if self.liveness.faults_ended() && (key.is_none() || key != initiator_key) {
            self.admit(acceptor, vec![host(initiator)]);
        }
        // Runs without reconfiguration have no allowlist.
        let is_open = !M::IS_REAL_REPLICA || !self.plan.reconfigs;
        let Some(admission) = self.admission(acceptor).filter(|it| !is_open && !it.hosts.contains(&host(initiator)))
        else {
            return true;
        };
        // Signed hosts can be shown only on the election port, and only to a member with a key to verify it.
        if port == PeerPort::Election && key.is_some() {
            admission.unidentified.insert(link, Vec::new());
        } else {
            self.close_peer(acceptor, link);
        }
        self.trace(|| format!("member {acceptor} does not know {initiator}"));
        false
    }

    /// Handles an event on a connection whose peer must still show signed hosts. Returns false for any other
    /// connection.
    pub(super) fn handle_unidentified(&mut self, member: usize, news: PeerNews<'_>) -> bool {
        let (PeerNews::Bytes { link, .. } | PeerNews::Closed { link }) = news else { return false };
        let key = self.members[member].epochs.key;
        let (Some(key), Some(admission)) = (key, self.admission(member)) else { return false };
        let Some(mut received) = admission.unidentified.remove(&link) else { return false };
        let PeerNews::Bytes { bytes, .. } = news else { return true };
        received.extend_from_slice(bytes);
        match signed_hosts::shown(&received, &key) {
            Shown::NotYet => {
                admission.unidentified.insert(link, received);
                return true;
            }
            Shown::Hosts(hosts) => admission.hosts.extend(hosts),
            Shown::Nothing => {}
        }
        // Close in either case. If the signature was valid, the peer's next connection is admitted.
        self.close_peer(member, link);
        true
    }

    /// Sometimes stops members, so that the quorum depends on members that have missed the newest list of servers.
    /// These *stale* members must then admit peers that they may not know. Returns whether this run does that.
    ///
    /// One voter with the newest list keeps running. Others are stopped only if that list still has a quorum.
    pub(super) fn leave_a_bare_quorum(&mut self) -> bool {
        let with_lists = self.members.iter().filter_map(|member| Some((member.id, member.epochs.lists.as_ref()?)));
        let last = with_lists.max_by_key(|(_, lists)| lists.views.active.version);
        let Some((newest, list)) = last.map(|(member, lists)| (member, lists.views.active.clone())) else {
            return false;
        };
        let is_stale = |member: usize| self.members[member].epochs.list_version < list.version;
        let stale: Vec<bool> = (0..self.members.len()).map(is_stale).collect();
        let id = |member: usize| ServerId(member as i64 + 1);
        let later: Vec<_> = self.ground_truth.quorum_rules_since(list.version).cloned().collect();
        // The bit set of members that cannot vote.
        let mut unavailable_mask = self.members_without_data();
        // Give up if an even newer list has been proposed, because its quorum may need other members.
        let [quorum_rule] = &later[..] else { return false };
        if !stale.contains(&true)
            || !list.is_voter(id(newest))
            || unavailable_mask & 1 << newest != 0
            || !self.rng.chance(600)
        {
            return false;
        }
        for member in (0..self.members.len()).filter(|member| *member != newest) {
            // Stop the listed members that know the new list, because they could spread it. Also stop removed members
            // that do not know of their removal.
            let is_listed = list.members.contains_key(&id(member));
            if stale[member] != is_listed && quorum_rule.can_spare(unavailable_mask | 1 << member) {
                unavailable_mask |= 1 << member;
                self.keep_down(member);
            }
        }
        // Remember the list for `restart_absent_if_list_changes`.
        self.liveness.quorum_config_version = Some(list.version);
        true
    }

    /// Restarts the stopped members if a late `reconfig` was proposed, because the new list may need them for a quorum.
    fn restart_absent_if_list_changes(&mut self) {
        if self
            .liveness
            .quorum_config_version
            .take_if(|version| self.ground_truth.quorum_rules_since(*version).count() > 1)
            .is_some()
        {
            self.restart_absent();
        }
    }

    /// Stops one voter, and meanwhile replaces another voter with a new server. Then only the outdated voter and the
    /// new server run. They must form a quorum and serve clients.
    pub(super) fn must_serve_with_outdated_config(&mut self) -> Result<(), Failure> {
        // This test needs four intact, running members. It runs in half of the suitable runs.
        let all_are_intact =
            self.liveness.kept_down.is_empty() && self.members.iter().all(|member| !member.has_lost_data);
        let is_suitable_run =
            M::IS_REAL_REPLICA && self.plan.reconfigs && !self.plan.hostile_peers && self.members.len() > 3;
        if !all_are_intact || !is_suitable_run || !self.rng.chance(500) {
            return Ok(());
        }
        self.await_leader_after(Epoch::ZERO, self.plan.election_us())?;
        let voters = self.listed_voters();
        let mut order: Vec<usize> = (0..self.members.len()).collect();
        order.rotate_left(self.rng.index(self.members.len()));
        // Voters first, from a random starting point.
        order.sort_by_key(|member| voters & 1 << member == 0);
        let (stays, leaves, stale, joins) = (order[0], order[1], order[2], order[3]);
        self.liveness.quorum_config_version = None;
        self.reconfigure_to([stays, leaves, stale])?;
        self.await_leader_after(Epoch::ZERO, self.plan.election_us())?;
        self.keep_down(stale);
        self.reconfigure_to([stays, stale, joins])?;
        order.iter().filter(|member| ![stale, joins].contains(member)).for_each(|member| self.keep_down(*member));
        self.liveness.kept_down.retain(|member| *member != stale);
        self.boot(stale)?;
        self.must_serve().map_err(|why| why.context(format!("member {stale} has missed that {joins} joined")))?;
        self.restart_absent();
        self.must_serve()
    }

    /// The bit set of voters in the committed list of servers, or in the initial list if that has none.
    fn listed_voters(&self) -> u64 {
        let text =
            self.ground_truth.commits.model.node(CONFIG).and_then(|node| node.data.as_deref()).unwrap_or_default();
        Some(reconfig::voters(&String::from_utf8_lossy(text)))
            .filter(|it| *it != 0)
            .unwrap_or(self.plan.quorum_rule().voters())
    }

    /// Reconfigures the ensemble to these voters, and waits until all running members have stored the new list.
    fn reconfigure_to(&mut self, voters: [usize; 3]) -> Result<(), Failure> {
        let line = |member: usize| {
            format!("server.{}={}:{QUORUM_PORT}:{ELECTION_PORT}:participant;0.0.0.0:2181", member + 1, host(member))
        };
        let members = Some(voters.map(line).join(","));
        let wanted: BTreeSet<ServerId> = voters.iter().map(|member| ServerId(*member as i64 + 1)).collect();
        let is_wanted =
            |lists: &Lists| lists.views.active.members.keys().eq(&wanted) && lists.views.active.voters().count() == 3;
        let (end, bits) = (self.now_us + 2 * self.plan.election_us(), voters.iter().fold(0, |all, it| all | 1 << it));
        self.liveness.allows_reconfig = true;
        while self.members.iter().any(|it| it.server.is_some() && !it.epochs.lists.as_ref().is_some_and(is_wanted)) {
            if self.now_us > end {
                return Err(violation!([39], "after the faults ended, {voters:?} do not become the members"));
            }
            let client = self.clients.iter().position(|client| client.state == ClientState::Up && !client.closing);
            // Send the request every second until the list is committed. After that, mostly just wait for the members
            // to store it. Once half of the allowed time has passed, send it every second again.
            let is_late = self.now_us + self.plan.election_us() > end;
            if let Some(client) = client.filter(|_| self.listed_voters() != bits || self.rng.chance(200) || is_late) {
                let (joining, leaving, members) = (String::new(), String::new(), members.clone());
                self.send_requests(client, vec![Op::Reconfig { joining, leaving, members, version: -1 }]);
            }
            self.run_until(self.now_us + 1_000_000)?;
        }
        self.liveness.allows_reconfig = false;
        Ok(())
    }

    fn keep_down(&mut self, member: usize) {
        self.liveness.kept_down.push(member);
        if self.members[member].server.is_some() {
            self.stop_member(member, Stop::Kill);
        }
        self.trace(|| format!("member {member} is kept down, and leaves a bare quorum"));
    }

    fn restart_absent(&mut self) {
        for member in std::mem::take(&mut self.liveness.kept_down) {
            self.schedule_in(0, WorldEvent::Boot { member });
        }
    }

    /// Checks that all members have the same membership key, except those that are kept down.
    pub(super) fn must_share_a_key(&self) -> Result<(), Failure> {
        let present = self.members.iter().filter(|member| !self.liveness.kept_down.contains(&member.id));
        let keys: BTreeSet<_> = present.map(|member| member.epochs.key).collect();
        let is_shared = keys.len() == 1 && !keys.contains(&None);
        if M::IS_REAL_REPLICA && self.plan.reconfigs && !is_shared {
            return Err(violation!([39], "after the faults ended, the members do not share one key"));
        }
        Ok(())
    }
}
