//! Checks which members accept clients: none that lacks transactions committed before (invariants 7, 8), and none for
//! long after it has lost its leader or its quorum (37, 38).

use ringkeeper_machines::replica::PeerPort;
use ringkeeper_state::mail::{Service, ToShard};

use super::abandoned::Submissions;
use super::machine::Machine;
use super::member::Server;
use super::world::Cluster;
use crate::failure::{Failure, broken};

/// A member's own pause counts as silence for no more than this, in microseconds: messages of that time are still
/// unread.
const STEP_MAX_US: u64 = 150_000;

/// The last news from a member to its shards, and how long other members were silent towards it.
pub struct Serving {
    /// The last zxid that each shard has got.
    pub(super) told: Vec<i64>,
    /// All clients are accepted.
    pub everybody: bool,
    pub submissions: Submissions,
    /// How long each member was silent, in microseconds, on any wire between leader and learner.
    silent_us: Vec<u64>,
    last_tick: u64,
    /// The member led at that tick.
    led: bool,
}

impl Serving {
    pub fn new(shard_count: usize, member_count: usize, zxid: i64, now: u64) -> Serving {
        let silent_us = vec![0; member_count];
        Serving {
            told: vec![zxid; shard_count],
            everybody: false,
            submissions: Submissions::default(),
            silent_us,
            last_tick: now,
            led: false,
        }
    }

    pub fn on_received(&mut self, from: usize) {
        self.silent_us[from] = 0;
    }
}

impl<M: Machine> Cluster<M> {
    /// A member's replica sends mail to one of its shards.
    pub(super) fn check_mail(&mut self, member: usize, shard: usize, mail: &ToShard) -> Result<(), Failure> {
        let due = self.due_at(member);
        let Some(Server { serving, .. }) = &mut self.members[member].server else { return Ok(()) };
        match mail {
            ToShard::Batch(entries) => {
                serving.told[shard] = entries.last().map_or(serving.told[shard], |entry| entry.zxid.0);
            }
            ToShard::Reset(past) => serving.told[shard] = past.zxid.0,
            ToShard::Serve(service) => {
                serving.everybody = *service == Service::Everybody;
                // A follower that waits for the others' synchronization need not send anything. Silence counts from
                // here on.
                serving.silent_us.fill(0);
                let told = serving.told[shard];
                if serving.everybody && M::SPEAKS_ZAB && !self.ledger.holds(told, due) {
                    return Err(broken!(
                        [7, 8],
                        "member {member} lets clients in, but shard {shard} knows only {told:#x} of {due:#x}, which was \
                         committed when its leader called it up to date"
                    ));
                }
            }
            _ => {}
        }
        Ok(())
    }

    /// The last committed zxid at the moment when the member joined the ensemble. It must have all transactions up to
    /// it before it serves clients.
    fn due_at(&self, member: usize) -> i64 {
        let leads = self.ledger.reigns.values().next_back().filter(|reign| reign.member == member);
        let learns = self.network.wires.values().filter(|wire| wire.port == PeerPort::Quorum);
        let learns = learns.filter(|wire| wire.ends[0].member == member && wire.ends[0].open);
        let learned = learns.filter_map(|wire| wire.checker.committed_when_live()).max();
        learned.or(leads.map(|reign| reign.initial)).unwrap_or(0)
    }

    /// Checks a member directly after its tick.
    pub(super) fn check_quorum_contact(&mut self, member: usize) -> Result<(), Failure> {
        let plan = &self.plan;
        // The clocks run at different speeds, and a member reads its own only at ticks.
        let limit_ms = u64::from(plan.sync_limit + 2) * plan.tick_ms as u64;
        let limit_us = limit_ms * 1_020 + 2 * STEP_MAX_US;
        let Some(Server { serving, machine, lists, .. }) = &mut self.members[member].server else { return Ok(()) };
        let step = (self.now - std::mem::replace(&mut serving.last_tick, self.now)).min(STEP_MAX_US);
        serving.silent_us.iter_mut().for_each(|silent| *silent += step);
        if !std::mem::replace(&mut serving.led, machine.leads()) && serving.led {
            serving.silent_us.fill(0); // A successor keeps its clients. Until now only its leader had to send it anything.
        }
        if !serving.everybody || !M::SPEAKS_ZAB || plan.is_standalone() {
            return Ok(());
        }
        let reachable = |other: &usize| *other == member || serving.silent_us[*other] <= limit_us;
        let reachable: Vec<usize> = (0..plan.votes.len()).filter(reachable).collect();
        if machine.leads() {
            let version = lists.as_ref().map_or(0, |lists| lists.views.active.version);
            let members = reachable.iter().fold(0, |all, other| all | 1 << *other);
            if !self.ledger.lists_from(version).take(1).all(|quorum_rule| quorum_rule.is_quorum(members)) {
                return Err(broken!([37], "member {member} leads, but hears only {reachable:?}"));
            }
        } else if reachable.len() == 1 {
            return Err(broken!([38], "member {member} serves clients, but hears nobody"));
        }
        Ok(())
    }
}
