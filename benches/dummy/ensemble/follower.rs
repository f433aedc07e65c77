//! A follower among three dummies. It acknowledges each proposal that is on its disk. It forwards its clients' writes,
//! and answers them when the leader commits them.

use std::collections::VecDeque;
use std::io;

use super::link::{Link, Message};
use super::{Broadcast, Member};

#[derive(Default)]
pub(super) struct Follower {
    /// The number of the last batch that was forwarded.
    forwarded: u64,
    acknowledged: u64,
    /// The uncommitted proposals that contain writes of this member's clients.
    awaited: VecDeque<Awaited>,
}

struct Awaited {
    zxid: u64,
    /// The number of the last forwarded batch in the proposal.
    forwarded: u64,
}

impl Broadcast for Follower {
    fn receive(&mut self, _from: usize, message: Message<'_>, member: &mut Member) -> io::Result<()> {
        match message {
            Message::Proposal { zxid, forwarded, writes } => {
                member.log.append(zxid, writes);
                self.awaited.extend(forwarded.map(|forwarded| Awaited { zxid, forwarded }));
            }
            Message::Commit { zxid } => {
                while let Some(awaited) = self.awaited.pop_front_if(|awaited| awaited.zxid <= zxid) {
                    member.waiters.land(awaited.forwarded, &mut member.clients, &mut member.dirty);
                }
            }
            _ => return Err(io::Error::other("the leader sent a follower's message")),
        }
        Ok(())
    }

    fn advance(&mut self, member: &mut Member, links: &mut [Link]) -> io::Result<()> {
        let leader = &mut links[0];
        if leader.socket().is_none() {
            return Err(io::Error::other("the leader is gone, and dummies hold no election"));
        }
        if self.acknowledged < member.log.durable() {
            self.acknowledged = member.log.durable();
            leader.queue(Message::Ack { zxid: self.acknowledged });
            leader.hurry();
        }
        if !member.writes.is_empty() {
            self.forwarded += 1;
            leader.queue(Message::Forward { number: self.forwarded, writes: member.writes.bytes() });
            leader.hurry();
            member.writes.clear();
            member.waiters.depart(self.forwarded, &mut member.clients);
        }
        Ok(())
    }

    fn needs_only_the_disk(&self, member: &Member) -> bool {
        match self.awaited.front() {
            Some(first) => {
                first.zxid > member.log.durable() && member.waiters.are_all_in(first.forwarded, &member.clients)
            }
            None => member.clients.open() == 0,
        }
    }
}
