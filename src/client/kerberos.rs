//! Finds the principal of a server, and gets a ticket for it.

use std::net::IpAddr;

use ringkeeper_auth::sasl::Keytab;
use ringkeeper_sys::gssapi::{KerberosCall, canonical_name};

use super::Error;

/// Starts a Kerberos login to the server `host` at `address`. Returns the login's state and the first token to send.
///
/// `service` determines the server's principal:
/// - `NAME/_HOST` tries the canonical name of `address`, then `host`.
/// - `NAME/HOST` is used as it is.
/// - `NAME` tries `host`, then the canonical name.
pub fn begin(
    keytab: Option<&Keytab>,
    service: &str,
    host: &str,
    address: Option<IpAddr>,
) -> Result<(KerberosCall, Vec<u8>), Error> {
    let canonical = || address.and_then(canonical_name);
    let begun = if service.contains("/_HOST") {
        let at = |host: &str| service.replace("/_HOST", &format!("/{host}"));
        KerberosCall::begin_or(keytab, &at(canonical().as_deref().unwrap_or(host)), || Some(at(host)))
    } else if service.contains('/') {
        KerberosCall::begin(keytab, service)
    } else {
        KerberosCall::begin_or(keytab, &format!("{service}/{host}"), || Some(format!("{service}/{}", canonical()?)))
    };
    begun.map_err(Error::Login)
}
