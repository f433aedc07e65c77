//! Zab, ZooKeeper's replication protocol: who leads, how a learner catches up, and when a proposal is committed. The
//! packets are Apache's, byte for byte, so both kinds of server can form one ensemble. `quorum.md` has the protocol.
//!
//! **Invariant:** an epoch has at most one established leader, and a committed transaction is in the log of every later
//! leader. This holds because any two quorums share a server, and because a server acknowledges an epoch or a proposal
//! only once it is on disk.
//!
//! | machine | job | ZooKeeper's class |
//! |---|---|---|
//! | [`Mesh`] | one election connection for each pair of members | QuorumCnxManager |
//! | [`Election`] | votes, until a quorum agrees on a leader | FastLeaderElection |
//! | [`Leader`] | discovery, synchronization and broadcast | Leader |
//! | [`Learner`] | the same from the side of a follower or observer | Learner |
//! | [`ObserverMaster`] | feeds observers in the leader's place | ObserverMaster |
//! | [`Learners`] | the links of a leader or observer master | LearnerHandler |
//!
//! [`sessions`] has ringkeeper's additions that keep sessions alive through elections (`sessions.md`). [`detector`]
//! decides what to do about silent peers (`links.md`).
//!
//! The state machines do no I/O and read no clock. Their caller, the replica, passes each event to an `on_*` method and
//! carries out the resulting effects.
//!
//! This crate does not interpret transactions, and has no access to the tree, files or sockets.
//!
//! Words that only this crate uses:
//!
//! - *appointed*: a leader that a member accepts without an election.
//! - *complete*: a member's record of touches is complete if it has every touch that the leader knows.
//! - *settling*: a learner that has received NEWLEADER, and waits until all earlier transactions are on its disk.
//! - *summary*: a learner's whole record of touches, which it sends to a new leader.

#![forbid(unsafe_code, clippy::disallowed_methods, clippy::disallowed_types)]

mod committed_log;
pub mod detector;
mod election;
mod leader;
mod learner;
mod learners;
mod mesh;
mod observer_master;
pub mod sessions;
pub mod signed_hosts;
mod unidentified;
mod view;

pub use committed_log::{CommittedLog, Plan};
pub use election::{Election, ElectionEffect, ElectionSettings, Vote};
pub use leader::{EPOCH_JUMP_MAX, Elected, Leader, LeaderEffect};
pub use learner::{Learner, LearnerEffect, Summary};
pub use learners::{LearnerIdentity, LearnerLimits, Learners, MasterEffect, SyncKind, Timing};
pub use mesh::{LinkIds, Mesh, MeshEffect, MeshSettings};
pub use observer_master::ObserverMaster;
pub use unidentified::link_to_evict;
pub use view::client_ports::ClientPorts;
pub use view::line::{LineError, LineOrigin, ServerLine};
pub use view::{Lists, Member, MemberAddress, View, Views};
