//! Gives each simulated member random access rules, and changes and reloads them at random times.
//!
//! The checkers are notified of each reload. They verify that forbidden requests are refused, and allowed requests are
//! not (invariants 76 to 79).

use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

use ringkeeper_state::access::{AccessMode, AccessRules};
use ringkeeper_wire::base::{Acl, Id, Perms};

use super::machine::Machine;
use super::world::{Cluster, WorldEvent};
use crate::access_model::{RuleMode, RuleSet};
use crate::client_checker::KNOWN_DIGESTS;
use crate::model::CONFIG;
use crate::rng::Rng;

/// The paths that may get a rule. `/lock` is a string prefix of other znode names, and must not apply to them.
const SUBTREES: [&str; 13] =
    ["/", "/a", "/a/x", "/a/x/1", "/b", "/b/x/1", "/c", "/c/q", "/e/f", "/lock", "/long", "/zookeeper", CONFIG];

const GRANTEES: [(&str, &str); 5] = [
    ("world", "anyone"),
    ("ip", "127.0.0.1"),
    ("ip", "127.0.0.2"),
    ("digest", KNOWN_DIGESTS[0].1),
    ("digest", KNOWN_DIGESTS[1].1),
];

pub(super) struct AccessFiles {
    rng: Rng,
    /// The access file that each member reads at its next start or reload.
    files: BTreeMap<usize, Rc<RuleSet>>,
    /// The rules that are loaded, by (member, shard).
    in_force: BTreeMap<(usize, usize), Rc<RuleSet>>,
}

impl AccessFiles {
    pub(super) fn new(rng: Rng) -> AccessFiles {
        AccessFiles { rng, files: BTreeMap::new(), in_force: BTreeMap::new() }
    }

    pub(super) fn in_force(&self, member: usize, shard: usize) -> Rc<RuleSet> {
        self.in_force.get(&(member, shard)).cloned().unwrap_or_default()
    }
}

fn draw_entry(rng: &mut Rng) -> Acl {
    let (scheme, id) = *rng.pick(&GRANTEES);
    let perms = if rng.chance(500) { Perms::ALL } else { rng.between(1, Perms::ALL as u64) as i32 };
    Acl { perms, id: Id::new(scheme, id) }
}

/// Draws a random mode. The subtrees are either new, or the same as in `previous`.
fn draw_rules(rng: &mut Rng, previous: Option<&Rc<RuleSet>>) -> RuleSet {
    let mode = [RuleMode::NoFile, RuleMode::Report, RuleMode::Enforce][rng.weighted(&[1, 2, 7])];
    if let Some(previous) = previous.filter(|_| rng.chance(300)) {
        return RuleSet { mode, subtrees: previous.subtrees.clone() };
    }
    let mut subtrees = BTreeMap::new();
    for path in SUBTREES {
        if rng.chance(400) {
            subtrees.insert(path, (0..rng.below(5)).map(|_| draw_entry(rng)).collect());
        }
    }
    RuleSet { mode, subtrees }
}

impl<M: Machine> Cluster<M> {
    /// Gives each member its first access file, in one run of seven.
    pub(super) fn draw_access_files(&mut self) {
        if self.options.seed % 7 == 3 && self.options.sabotage.is_none() && M::IS_REAL_REPLICA {
            for member in 0..self.members.len() {
                let rules = draw_rules(&mut self.access.rng, None);
                self.set_access_file(member, rules);
            }
            self.schedule_in(0, WorldEvent::AccessFileChanges);
        }
    }

    /// Changes one member's file. Each of its shards gets the new rules at its own time.
    pub(super) fn change_access_file(&mut self) {
        if self.liveness.faults_ended() {
            return;
        }
        let AccessFiles { rng, files, .. } = &mut self.access;
        let member = rng.index(self.members.len());
        let rules = draw_rules(rng, files.get(&member));
        files.insert(member, Rc::new(rules));
        let longest_us = *rng.pick(&[2_000, 50_000, 500_000]) / self.members.len() as u64;
        let pause = rng.below(longest_us);
        self.schedule_in(pause, WorldEvent::AccessFileChanges);
        for shard in 0..usize::from(self.plan.shard_count) {
            let lag = self.access.rng.latency(self.plan.mail_lag_us);
            self.schedule_in(lag, WorldEvent::ShardLoadsRules { member, shard });
        }
    }

    /// Switches all members to report mode, because the checks of liveness need every client to write.
    pub(super) fn stop_enforcing_rules(&mut self) {
        for (member, rules) in self.access.files.clone() {
            self.set_access_file(member, RuleSet { mode: RuleMode::Report, subtrees: rules.subtrees.clone() });
        }
    }

    /// Changes a member's file, and reloads it on all shards at once.
    pub(super) fn set_access_file(&mut self, member: usize, rules: RuleSet) {
        self.access.files.insert(member, Rc::new(rules));
        (0..usize::from(self.plan.shard_count)).for_each(|shard| self.load_rules(member, shard));
    }

    /// Loads the member's access file into this shard, and notifies the checkers.
    pub(super) fn load_rules(&mut self, member: usize, shard: usize) {
        let Some(rules) = self.access.files.get(&member).cloned() else { return };
        let Some(applied) = self.members[member].server.as_ref().map(|server| server.applied[shard]) else { return };
        self.trace(|| format!("shard {shard} of member {member} loads {rules:?}"));
        self.give_rules_to_shard(member, shard, &rules);
        for (id, connection) in self.connections.iter_mut().filter(|(_, it)| it.is_at(member, shard)) {
            let checker = &mut connection.link.checker;
            checker.on_reload(applied, &rules);
            // The shard may check an unanswered write against the old rules or the new rules, so record both.
            for ((_, xid), sent) in self.ground_truth.commits.sent.iter_mut().filter(|(_, sent)| sent.link == *id) {
                if checker.pending.iter().any(|asked| asked.xid == *xid) {
                    sent.rules.0.push(rules.clone());
                }
            }
        }
        self.access.in_force.insert((member, shard), rules);
    }

    /// Changes the rules of the real shard only. The checkers are not notified.
    pub(super) fn give_rules_to_shard(&mut self, member: usize, shard: usize, rules: &RuleSet) {
        let now = self.members[member].clock.now(self.now_us);
        let Some(server) = &mut self.members[member].server else { return };
        let subtrees = rules.subtrees.iter().map(|(path, entries)| (path.to_string(), entries.clone())).collect();
        let file = (rules.mode != RuleMode::NoFile).then(|| Arc::new(AccessRules::new(None, subtrees)));
        let mode = if rules.mode == RuleMode::Report { AccessMode::Report } else { AccessMode::Enforce };
        server.shards[shard].load_access_rules([file, None], mode, now);
    }
}
