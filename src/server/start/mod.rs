//! From a configuration to a running server, and to its end.

pub mod configure;
pub mod descriptors;
pub mod directories;
pub mod ensemble;

pub mod heap;
pub mod host;
pub mod http;

pub mod log;
pub mod reload;
pub mod serve;
pub mod session_secret;
pub mod signals;
