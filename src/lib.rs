//! ringkeeper: a coordination service that Apache ZooKeeper's clients cannot tell from the original.
//!
//! Two pure state machines and a mailbox. A server is one [`replica::Replica`] (the ordering core: a request
//! becomes a transaction, is logged, is committed) and N [`shard::Shard`]s (each owns client connections,
//! watches and a read-only replica of the tree). Neither has a socket, file, clock, thread or `async`: they
//! are told news and answer with effects. Two drivers carry the effects out: `runtime` (an io_uring of its own, or
//! epoll, on executors that glommio hosts) and `sim` (an invented network, disk, clock and mailbox, from one seed).
//!
//! ```text
//!   client bytes                                                   disk
//!       |  ^                                                       | ^
//!   ====v==|============ runtime/ or sim/ =========================v=|====
//!     every shard core                              replication core
//!   +------------------+     ToReplica (mail/)      +-------------------+
//!   |  shard::Shard    | -------------------------> |  replica::Replica |
//!   |  FIFO, reads,    |                            |  prep, journal,   |
//!   |  watches, tree   | <------------------------- |  sessions, tree   |
//!   +------------------+   ToShard: committed batch +-------------------+
//! ```
//!
//! Layers, lowest first; a folder may use only folders of lower layers (`tests/tidy.rs` enforces it):
//!
//! | layer | folders | what they know |
//! |---|---|---|
//! | 0 words | [`base`] | ids, time, error codes, paths, limits |
//! | 1 bytes | [`codec`], [`tls`], [`sasl`] | jute, frames, requests, replies, transactions; certificates and records; logging in |
//! | 2 state | [`tree`], [`watch`], [`session`], [`journal`] | znodes; who waits; who lives; what is durable |
//! | 3 protocol | [`mail`], [`prep`], [`snapshot`], [`zab`] | what crosses cores; request to txn; state as bytes; agreement |
//! | 4 machines | [`shard`], [`replica`], [`admin`] | the two machines, and their read-only views |
//! | 5 files | `storage` | durable files; what a data directory holds |
//! | 5 drivers | `runtime`, `sim`, [`control`], [`console`] | sockets, files, time; HTTP; pages for a browser |
//! | 5 tools | [`config`], `bench`, `convert` | zoo.cfg; load on any server; Apache's directories |
//! | 5 clients | [`client`] | a session with any server |
//! | 6 shell | [`shell`] | commands on znodes, for people and scripts; `zkCli.sh` and `zkServer.sh` |
//! | 6 commands | [`operate`] | what a disk holds; a lost quorum; changing the members |
//!
//! Comments cite facts by number. "parity W-07": `tests/parity/zookeeper.md`, what ZooKeeper's clients and operators see;
//! "quorum 8": `zab/quorum.md`, what its servers say to each other; "disk formats 3": `convert/disk.md`, its files; "invariant 33":
//! `sim/invariants.md`, what must always hold.
//!
//! In front of all of them, and not in this library, stands the binary: `main.rs`, with the command line in `cli`.

pub mod admin;
pub mod base;
pub mod bench;
pub mod client;
pub mod codec;
pub mod config;
pub mod console;
pub mod control;
pub mod convert;
pub mod journal;
pub mod mail;
pub mod operate;
pub mod prep;
pub mod replica;
pub mod runtime;
pub mod sasl;
pub mod session;
pub mod shard;
pub mod shell;
pub mod sim;
pub mod snapshot;
// Public only for the binary.
#[doc(hidden)]
pub mod storage;
pub mod tls;
pub mod tree;
pub mod watch;
pub mod zab;
