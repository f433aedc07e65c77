//! Starts, reloads and stops a server. This code runs outside the executors, and may block.
//!
//! | file | job |
//! |---|---|
//! | `configure.rs` | the entry point: derives the settings, reads the data, makes the machines |
//! | `ensemble.rs` | the same translation for what only a member has |
//! | `directories.rs` | decides whether the server may start on its directories |
//! | `serve.rs` | takes the lock, binds the ports, starts the executors, waits for the end |
//! | `signals.rs`, `reload.rs` | SIGINT and SIGTERM; SIGHUP and the settings that it changes |
//! | `test_server.rs` | a server inside the process of a user's tests |
//! | `drift.rs` | notices files that differ from the configuration in force |
//! | `session_secret.rs` | the generated secret behind the session passwords |
//! | `affinity.rs`, `cpu_use.rs` | the CPUs of the threads, and moves between them; the CPUs that other programs use |
//! | `certificates.rs` | trial handshakes with the other members, and the earliest expiry |
//! | `http.rs` | the ports of the control thread |
//! | `history.rs` | the thread that looks after the history |
//! | `host.rs` | facts about the host, for `envi`, `conf` and `dirs` |
//! | `log.rs`, `heap.rs`, `descriptors.rs` | the process' standard error, free memory and descriptor table |
//!
//! zoo.cfg is parsed in `ringkeeper-config`, and the event loop is in `executor/`.

mod affinity;
mod certificates;
pub(crate) mod configure;
mod cpu_use;
pub(crate) mod descriptors;
pub(crate) mod directories;
mod drift;
pub(crate) mod ensemble;
#[allow(unsafe_code)]
mod heap;
mod history;
pub(crate) mod host;
mod http;
mod kerberos_files;
pub(crate) mod log;
mod logins;
pub(crate) mod reload;
pub(crate) mod serve;
pub(crate) mod session_secret;
mod settings;
#[allow(unsafe_code)]
pub(crate) mod signals;
pub(crate) mod test_server;
