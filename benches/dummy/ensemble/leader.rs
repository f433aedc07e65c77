//! The leader of three dummies. It proposes each batch of writes to both followers, and commits the batch when any two
//! members have it on disk.

use std::collections::VecDeque;
use std::io;

use super::link::{Link, Message};
use super::{Broadcast, Member};

pub(super) const FOLLOWERS: usize = 2;

#[derive(Default)]
pub(super) struct Leader {
    proposed: u64,
    committed: u64,
    followers: [Progress; FOLLOWERS],
}

/// What the leader knows about a follower.
#[derive(Default)]
struct Progress {
    /// The last zxid on its disk.
    acknowledged: u64,
    /// The number of its last forwarded batch, until that batch is proposed.
    forwarded: Option<u64>,
    /// The uncommitted zxids that contain writes of its clients.
    awaited: VecDeque<u64>,
}

impl Leader {
    fn commit(&mut self, member: &mut Member, links: &mut [Link]) {
        let mut durable = [member.log.durable(), self.followers[0].acknowledged, self.followers[1].acknowledged];
        durable.sort_unstable();
        // Two of the three members have reached the median.
        let zxid = durable[1];
        if zxid == self.committed {
            return;
        }
        self.committed = zxid;
        member.waiters.land(zxid, &mut member.clients, &mut member.dirty);
        // A follower serves reads, so it gets every commit in this turn, even if none of its clients waits for it.
        for (follower, link) in self.followers.iter_mut().zip(links) {
            link.queue(Message::Commit { zxid });
            while follower.awaited.pop_front_if(|awaited| *awaited <= zxid).is_some() {
                link.hurry();
            }
        }
    }

    fn propose(&mut self, member: &mut Member, links: &mut [Link]) {
        // While the last proposal occupies the disks, a further one would only cost messages.
        let disks_are_busy = member.log.is_writing() && self.committed < self.proposed;
        if member.writes.is_empty() || disks_are_busy {
            return;
        }
        self.proposed += 1;
        let (zxid, writes) = (self.proposed, member.writes.bytes());
        for (follower, link) in self.followers.iter_mut().zip(links) {
            let forwarded = follower.forwarded.take();
            follower.awaited.extend(forwarded.map(|_| zxid));
            link.queue(Message::Proposal { zxid, forwarded, writes });
            link.hurry();
        }
        member.log.append(zxid, writes);
        member.writes.clear();
        member.waiters.depart(zxid, &mut member.clients);
    }
}

impl Broadcast for Leader {
    fn receive(&mut self, from: usize, message: Message<'_>, member: &mut Member) -> io::Result<()> {
        let follower = &mut self.followers[from];
        match message {
            Message::Forward { number, writes } => {
                follower.forwarded = Some(number);
                member.writes.push(writes);
            }
            Message::Ack { zxid } => follower.acknowledged = zxid,
            _ => return Err(io::Error::other("a follower sent a leader's message")),
        }
        Ok(())
    }

    fn advance(&mut self, member: &mut Member, links: &mut [Link]) -> io::Result<()> {
        self.commit(member, links);
        self.propose(member, links);
        Ok(())
    }

    fn needs_only_the_disk(&self, member: &Member) -> bool {
        self.committed + 1 == self.proposed && member.waiters.are_all_in(self.proposed, &member.clients)
    }
}
