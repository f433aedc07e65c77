//! How a connection gets its session and its identities.

pub(super) mod auth;
pub(super) mod failed_logins;
pub(super) mod handshake;
pub(super) mod late_login;
pub(super) mod sasl;
pub(super) mod tls;
