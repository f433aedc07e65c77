//! The mail between the state machines of a server: within an executor, or by a mailbox to another one.

use ringkeeper_state::mail::ToShard;
use ringkeeper_wire::base::ShardId;

use super::mailbox::{Outbox, send_together};

/// The way of mail to another state machine.
pub enum Post<T> {
    /// The receiver is on this executor.
    Here,
    There(Outbox<T>),
}

impl<T> Post<T> {
    /// Whether all mail has been delivered. If not, tries once more.
    pub fn has_room(&mut self) -> bool {
        match self {
            Post::Here => true,
            Post::There(outbox) => {
                if outbox.is_blocked() {
                    outbox.send();
                }
                !outbox.is_blocked()
            }
        }
    }
}

/// The mail from the replica to all shards. It reaches all of them at the same moment.
pub struct Shards {
    /// By the number of the shard.
    posts: Vec<Post<ToShard>>,
    /// Mail for the shard on this executor. It waits until the others can get theirs.
    here: Vec<ToShard>,
}

impl Shards {
    pub fn new(posts: Vec<Post<ToShard>>) -> Shards {
        Shards { posts, here: Vec::new() }
    }

    /// Adds mail that [`Shards::tell`] will deliver.
    pub fn push(&mut self, to: ShardId, mail: ToShard) {
        match &mut self.posts[usize::from(to.0)] {
            Post::Here => self.here.push(mail),
            Post::There(outbox) => outbox.push(mail),
        }
    }

    /// Delivers all mail, or none while the mailbox of one shard has no room. Mail for the shard on this executor goes
    /// to `here`. Returns the number of messages to the others.
    pub fn tell(&mut self, here: &mut Vec<ToShard>) -> usize {
        let sent = send_together(self.posts.iter_mut().filter_map(|post| match post {
            Post::Here => None,
            Post::There(outbox) => Some(outbox),
        }));
        if self.backlog() == 0 {
            here.append(&mut self.here);
        }
        sent
    }

    /// The highest number of messages that wait for room in a shard's mailbox. While it is not 0, no shard gets mail.
    pub fn backlog(&self) -> usize {
        let waiting = |post: &Post<ToShard>| if let Post::There(outbox) = post { outbox.backlog() } else { 0 };
        self.posts.iter().map(waiting).max().unwrap_or(0)
    }
}
