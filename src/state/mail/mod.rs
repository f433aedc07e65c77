//! The messages between the shards and the replica.
//!
//! Every message is `Send`, and a shard receives its messages in order. So a shard always applies a commit before it
//! sees an answer that the replica sent after that commit.
//!
//! This module only defines the messages. The server or the simulator transports them. The server has separate channels
//! for calls into a state machine, new connections, connection limits and the audit log.

mod audit;
mod latency;
mod lease;
pub mod metrics;
mod slow;
mod spread;
mod survey;
mod to_replica;
mod to_shard;

pub use audit::{Audited, AuditedWrite, Outcome};
pub use latency::{Histogram, Latencies, RequestKind, TimedRequest};
pub use lease::Lease;
pub use slow::{STAGES, Slow, SlowRequestFacts};
pub use spread::Spread;
pub use survey::{
    ConnReport, Elected, ElectionKind, ElectionReport, HostFacts, LeadingReport, LearnerState, MemberReport,
    MissingWrites, ObserverLink, QuotaReport, ReplicaReport, Report, SIGHTINGS_KEPT, Seen, SetAsideData, ShardReport,
    Sighting, Sizes, SurveyKind, TreeReport,
};
pub use to_replica::{Connect, Submit, ToReplica};
pub use to_shard::{Answer, AnswerKind, Body, Changes, Entry, Past, Service, ToShard, written};
