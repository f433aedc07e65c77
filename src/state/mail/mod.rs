//! The messages between the shards and the replica. (Machine calls, new connections, the audit log and admission cross
//! cores too, by the driver's own channels.)
//!
//! Every message is `Send`. The way to a shard is a FIFO: whatever the replica answers after a commit is
//! read by the shard after that commit, so "applied before answered" needs no further protocol.
//!
//! Does not know: how messages travel (rings, queues, the simulator), or what either side does with them.

mod audit;
mod lease;
pub mod metrics;
mod slow;
mod spread;
mod survey;
mod to_replica;
mod to_shard;

pub use audit::{Audited, AuditedWrite, Outcome};
pub use lease::Lease;
pub use slow::{STAGES, Slow, SlowRequestFacts};
pub use spread::Spread;
pub use survey::{
    ConnReport, Elected, ElectionReport, HostFacts, LeadingReport, LearnerState, MemberReport, ObserverLink,
    QuotaReport, ReplicaReport, Report, ShardReport, Sizes, SurveyKind, TreeReport,
};
pub use to_replica::{Connect, Submit, ToReplica};
pub use to_shard::{Answer, AnswerKind, Body, Changes, Entry, Past, Service, ToShard, written};
