//! One request to an AdminServer. In HTTP/1.0 the answer has no chunks: it ends with the connection.

use serde_json::Value;

use super::{Error, Login, Options, dial, parse_address};

pub const ADMIN_PORT: u16 = 8080;

/// Asks `[http[s]://]HOST[:PORT]`, within `connect_timeout`. Without a scheme it speaks TLS if `options` do. The caller is
/// the digest user of `options`; or else its certificate, or its address.
///
/// Errors: [`Error::Login`] for 401 and 403, [`Error::Protocol`] with the server's words for other refusals.
pub fn request(options: &Options, server: &str, method: &str, target: &str) -> Result<Value, Error> {
    let login = match &options.login {
        Some(Login::Digest(user)) => Some(format!("digest {}:{}", user.pair().0, user.pair().1)),
        _ => None,
    };
    request_as(login.as_deref(), options, server, method, target)
}

/// As [`request`], with `SCHEME USER:PASSWORD` in place of the login of `options`.
pub fn request_as(
    login: Option<&str>,
    options: &Options,
    server: &str,
    method: &str,
    target: &str,
) -> Result<Value, Error> {
    let (tls, address) = match (server.split_once("://"), &options.tls) {
        (None, tls) => (tls.clone(), server),
        (Some(("http", address)), _) => (None, address),
        (Some(("https", address)), Some(tls)) => (Some(tls.clone()), address),
        _ => return Err(Error::Unreachable(format!("{server}: write http://, or https:// with --trust-store"))),
    };
    let address = parse_address(address.trim_end_matches('/'), ADMIN_PORT).map_err(Error::Unreachable)?;
    let claim = login.unwrap_or(if tls.as_ref().is_some_and(|tls| tls.has_key()) { "x509" } else { "ip" });
    if claim.contains(char::is_control) {
        return Err(Error::Login("HTTP cannot carry a password with a control character".to_owned()));
    }
    let request =
        format!("{method} {target} HTTP/1.0\r\nHost: {address}\r\nAuthorization: {claim}\r\nContent-Length: 0\r\n\r\n");
    let answer = dial::exchange(&Options { tls, ..options.clone() }, &address, &request)?;
    let parts = answer.strip_prefix("HTTP/1.").and_then(|rest| Some((rest.get(2..5)?, rest.split_once("\r\n\r\n")?.1)));
    let (status, body) =
        parts.ok_or_else(|| Error::Protocol(format!("{address} is not an admin port, or it wants TLS")))?;
    let body: Value = serde_json::from_str(body).unwrap_or_default();
    let why = match body["error"].as_str() {
        _ if status.starts_with('2') && !body.is_null() => return Ok(body),
        Some(why) => format!("{address}: {why}"),
        None => format!("{address} does not serve {target} (status {status}); this needs a ringkeeper server"),
    };
    Err(if matches!(status, "401" | "403") { Error::Login(why) } else { Error::Protocol(why) })
}
