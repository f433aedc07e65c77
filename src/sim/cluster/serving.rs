//! Checks when a simulated member may serve clients.
//!
//! - Before it starts serving, it must have all transactions that were committed when it joined (invariants 7, 8).
//! - It must stop serving soon after it loses contact with its leader or its quorum (invariants 37, 38).

use ringkeeper_machines::replica::PeerPort;
use ringkeeper_state::mail::{Service, ToShard};

use super::abandoned::Submissions;
use super::machine::Machine;
use super::member::Server;
use super::world::Cluster;
use crate::failure::{Failure, violation};

/// The most silence that one tick can add, in microseconds. After its own pause, a member still has unread messages, so
/// the pause does not show that its peers were silent.
const STEP_MAX_US: u64 = 150_000;

/// What a member's replica has sent to its shards, and how long the member has received nothing from each peer.
pub(super) struct Serving {
    /// The last zxid that was sent to each shard.
    pub(super) sent_zxid: Vec<i64>,
    /// Whether the member accepts all clients, and not only read-only clients.
    pub accepts_all_clients: bool,
    pub submissions: Submissions,
    /// For each peer, the microseconds since its last bytes arrived. Election ports do not count.
    silent_us: Vec<u64>,
    last_tick: u64,
    /// Whether the member was the leader at `last_tick`.
    was_leader: bool,
}

impl Serving {
    pub(super) fn new(shard_count: usize, member_count: usize, zxid: i64, now: u64) -> Serving {
        let silent_us = vec![0; member_count];
        Serving {
            sent_zxid: vec![zxid; shard_count],
            accepts_all_clients: false,
            submissions: Submissions::default(),
            silent_us,
            last_tick: now,
            was_leader: false,
        }
    }

    pub(super) fn on_received(&mut self, from: usize) {
        self.silent_us[from] = 0;
    }
}

impl<M: Machine> Cluster<M> {
    /// Checks a message from a member's replica to one of its shards.
    pub(super) fn check_mail(&mut self, member: usize, shard: usize, mail: &ToShard) -> Result<(), Failure> {
        let required_zxid = self.zxid_required_to_serve(member);
        let Some(Server { serving, .. }) = &mut self.members[member].server else { return Ok(()) };
        match mail {
            ToShard::Batch(entries) => {
                serving.sent_zxid[shard] = entries.last().map_or(serving.sent_zxid[shard], |entry| entry.zxid.0);
            }
            ToShard::Reset(past) => serving.sent_zxid[shard] = past.zxid.0,
            ToShard::Serve(service) => {
                serving.accepts_all_clients = *service == Service::Everybody;
                // Restart the count of silence. Until now, a follower may have had nothing to send, because it was
                // waiting for the other followers to synchronize.
                serving.silent_us.fill(0);
                let sent_zxid = serving.sent_zxid[shard];
                if serving.accepts_all_clients
                    && M::IS_REAL_REPLICA
                    && !self.ground_truth.lineage_contains(sent_zxid, required_zxid)
                {
                    return Err(violation!(
                        [7, 8],
                        "member {member} accepts clients, but shard {shard} knows only {sent_zxid:#x} of \
                         {required_zxid:#x}, which was committed when its leader sent UPTODATE"
                    ));
                }
            }
            _ => {}
        }
        Ok(())
    }

    /// The last committed zxid at the moment when the member joined the ensemble. It must have all transactions up to
    /// it before it serves clients.
    fn zxid_required_to_serve(&self, member: usize) -> i64 {
        // A learner needs what was committed at UPTODATE on its open link. A leader needs its epoch's initial data.
        let leads =
            self.ground_truth.leaders_by_epoch.values().next_back().filter(|leadership| leadership.member == member);
        let learns = self.network.wires.values().filter(|wire| wire.port == PeerPort::Quorum);
        let learns = learns.filter(|wire| wire.ends[0].member == member && wire.ends[0].open);
        let learned = learns.filter_map(|wire| wire.checker.committed_when_live()).max();
        learned.or(leads.map(|leadership| leadership.initial_zxid)).unwrap_or(0)
    }

    /// Fails if the member still serves clients after syncLimit + 2 ticks without contact. Called after each tick.
    pub(super) fn check_quorum_contact(&mut self, member: usize) -> Result<(), Failure> {
        let plan = &self.plan;
        // The clocks run at different speeds, and a member reads its own only at ticks.
        let limit_ms = u64::from(plan.sync_limit + 2) * plan.tick_ms as u64;
        // In microseconds, plus 2 %.
        let limit_us = limit_ms * 1_020 + 2 * STEP_MAX_US;
        let Some(Server { serving, machine, lists, .. }) = &mut self.members[member].server else { return Ok(()) };
        let step = (self.now_us - std::mem::replace(&mut serving.last_tick, self.now_us)).min(STEP_MAX_US);
        serving.silent_us.iter_mut().for_each(|silent| *silent += step);
        if !std::mem::replace(&mut serving.was_leader, machine.leads()) && serving.was_leader {
            // A new leader keeps its clients, but the other followers had no reason to send it anything so far.
            serving.silent_us.fill(0);
        }
        if !serving.accepts_all_clients || !M::IS_REAL_REPLICA || plan.is_standalone() {
            return Ok(());
        }
        let reachable = |other: &usize| *other == member || serving.silent_us[*other] <= limit_us;
        let reachable: Vec<usize> = (0..plan.votes.len()).filter(reachable).collect();
        if machine.leads() {
            let version = lists.as_ref().map_or(0, |lists| lists.views.active.version);
            let members = reachable.iter().fold(0, |all, other| all | 1 << *other);
            // Only the leader's active list of servers counts.
            if !self.ground_truth.quorum_rules_since(version).take(1).all(|quorum_rule| quorum_rule.is_quorum(members))
            {
                return Err(violation!([37], "member {member} leads, but is in contact only with {reachable:?}"));
            }
        // The member reaches only itself.
        } else if reachable.len() == 1 {
            return Err(violation!([38], "member {member} serves clients, but has no contact with any member"));
        }
        Ok(())
    }
}
