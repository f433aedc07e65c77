//! Simulates the disk writes of a rewind.
//!
//! Each block is written in a separate event, so the member can crash between any two writes.

use ringkeeper_machines::replica::BootMedia;
use ringkeeper_state::journal::{DiskNews, Rewind, RewindOrder, Rewound};

use super::Sabotage;
use super::machine::{Machine, MemberMedia};
use super::world::{Cluster, MemberEvent};
use crate::failure::Failure;

#[derive(Clone, Debug)]
pub(super) struct RewindUnderWay {
    /// The replica's request. `to` is the last zxid to keep, and `progress` describes the journal's new end.
    order: RewindOrder,
    /// The blocks to overwrite, or the reason why a rewind is impossible.
    plan: Result<Rewind, String>,
    /// How many of those blocks have been written.
    written: usize,
}

impl<M: Machine> Cluster<M> {
    /// Plans the rewind and schedules its first write.
    ///
    /// If a rewind is refused, the replica replaces its data with a snapshot instead. The sabotage `KeepsTruncated`
    /// works by dropping that snapshot, so it refuses every rewind.
    pub(super) fn begin_rewind(&mut self, member: usize, order: RewindOrder) {
        let (latency, keeps) =
            (self.plan.disk_delay_us + self.extra_disk_delay_us(member), self.is_sabotaged(Sabotage::KeepsTruncated));
        let this = &mut self.members[member];
        let plan = if keeps {
            Err("sabotage".into())
        } else {
            MemberMedia { disk: &this.disk, epochs: &this.epochs }.plan_rewind(&order)
        };
        if plan.is_ok() {
            // Each data directory has a file `has-journal` that records the journal's end. Lower both first. Otherwise
            // a start would take the shorter journal for a damaged one.
            (this.file_faults.progress, this.epochs.progress_files) = (Some(order.progress), [Some(order.progress); 2]);
            this.durable = order.to.0;
        }
        self.trace(|| format!("member {member}: rewinds its journal to {}", order.to));
        self.schedule_for_member(
            member,
            latency,
            MemberEvent::Rewinds(Box::new(RewindUnderWay { order, plan, written: 0 })),
        );
    }

    /// Writes the next block. After the last block, reports the outcome to the replica.
    pub(super) fn continue_rewind(&mut self, member: usize, mut it: Box<RewindUnderWay>) -> Result<(), Failure> {
        let this = &mut self.members[member];
        if let Some((offset, block)) = it.plan.as_ref().ok().and_then(|plan| plan.writes().nth(it.written)) {
            this.disk.overwrite(it.order.progress.segment, offset, block);
            // Counts down to a planned power failure.
            this.count_effect();
            it.written += 1;
            let latency = self.disk_latency(member);
            self.schedule_for_member(member, latency, MemberEvent::Rewinds(it));
            return Ok(());
        }
        if it.plan.is_ok() {
            this.logged_zxid = it.order.to.0;
        }
        let outcome = it.plan.map_or_else(Rewound::Refused, |plan| Rewound::Done(plan.end));
        self.replica_turn(member, |machine, now, out| {
            machine.on_disk(DiskNews::Rewound(outcome), now, out);
            machine.on_turn_end(now, out);
        })
    }
}
