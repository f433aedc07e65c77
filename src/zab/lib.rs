//! Zab, ZooKeeper's replication protocol: who leads, how a learner catches up, and when a proposal is committed. The
//! packets are Apache's, byte for byte, so both kinds of server can form one ensemble. `quorum.md` has the protocol.
//!
//! **Invariant:** an epoch has at most one established leader, and a committed transaction is in the lineage of every
//! later one. It holds because any two quorums share a server, and because no machine here promises an epoch or
//! acknowledges a proposal before it has been told that the disk has it.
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
//! [`sessions`] has the pure parts of what ringkeeper adds to Zab, and `sessions.md` specifies that. [`detector`] judges
//! silent peers, by the rules of `links.md`.
//!
//! The machines do no I/O and read no clock. Their *owner*, the replica, calls `on_*` with each event and carries out
//! the effects that they push. A [`View`] is the ensemble's configuration (ZK: QuorumVerifier).
//!
//! Does not know: what a transaction means, the tree, the journal's files, or sockets.

#![forbid(unsafe_code, clippy::disallowed_methods, clippy::disallowed_types)]

pub mod card;
mod committed_log;
pub mod detector;
mod election;
mod former;
mod leader;
mod learner;
mod learners;
mod mesh;
mod observer_master;
pub mod sessions;
mod unidentified;
mod view;

pub use committed_log::{CommittedLog, Plan};
pub use election::{Election, ElectionEffect, ElectionSettings, Vote};
pub use leader::{EPOCH_JUMP_MAX, Elected, Leader, LeaderEffect};
pub use learner::{Learner, LearnerEffect, Summary};
pub use learners::{LearnerIdentity, LearnerLimits, LearnerReport, Learners, MasterEffect, SyncKind, Timing};
pub use mesh::{LinkIds, Mesh, MeshEffect, MeshSettings};
pub use observer_master::ObserverMaster;
pub use unidentified::link_to_evict;
pub use view::line::{LineError, LineOrigin, ServerLine};
pub use view::{Lists, Member, MemberAddress, View, Views};
