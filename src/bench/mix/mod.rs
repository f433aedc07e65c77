//! Mixes: workloads that are a weighted choice of operations on znodes and values of many sizes.
//!
//! A mix is a workload of ClickHouse's keeper-bench, either built in or read from a keeper-bench file. Its requests
//! differ in length, so each is encoded when it is sent. Encoding does not allocate: values are slices of one block of
//! random bytes, and created znodes are remembered as numbers.
//!
//! ```text
//! spec          the description of a mix
//! clickhouse    the published mixes by name
//! yaml          parses YAML into a tree with line numbers
//! keeper_bench  keeper-bench's configuration: from YAML to a spec
//! setup         the znodes a mix starts from
//! compile       turns a spec into tables for drawing requests
//! draw          the next request of a connection
//! ```

pub(crate) mod clickhouse;
mod compile;
mod draw;
pub(crate) mod keeper_bench;
mod setup;
pub(crate) mod spec;
mod yaml;

pub(crate) use compile::Mix;
pub(crate) use draw::ConnState;

#[cfg(test)]
mod tests;
