//! Produces the output for operators: replies to four-letter words, AdminServer JSON, metrics and audit lines.
//!
//! A survey collects statistics from the replica and all shards into one report:
//!
//! ```text
//!   shard (word) --Survey--> replica: Survey::on_ask --Survey to every shard--> shards: their parts
//!   shard (text) <--Report-- replica: Survey::on_surveyed <--------Surveyed---------+
//! ```
//!
//! The control thread runs the surveys for HTTP requests, and for four-letter words that return long lists
//! (`shard/reports/lists.rs`).
//!
//! The shard and the replica both use this module, but it depends on neither. It does no I/O and counts nothing.
//! Replies, JSON (`fields.rs`) and the Prometheus page (`prometheus.rs`) are formatted from a
//! [`ringkeeper_state::mail::Report`].

mod audit;
mod executors;
pub mod fields;
mod gauges;
mod lists;
pub mod logins;
mod monitor;
mod prometheus;
pub mod recipes;
mod render;
mod survey;

pub use audit::{AuditLine, audit_lines};
pub use executors::{CpuLimits, ExecutorLoad, Work};
pub use prometheus::{Exporter, Metric, Process, ZnodeRatios, catalogue, scrape_executors, scrape_znode_limits};
pub(crate) use render::NOT_SERVING;
pub(crate) use render::not_whitelisted;
pub use render::render;
pub(crate) use ringkeeper_state::words::{KeeperFlags, KeeperWord};
pub use ringkeeper_state::words::{Whitelist, Word};
pub use survey::{Gathered, Survey};
