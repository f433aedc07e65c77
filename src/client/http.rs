//! One blocking request to an AdminServer. An HTTP/1.0 response has no chunks: it ends with the connection.

mod transfer;

use std::net::IpAddr;

use ringkeeper_wire::base::PeerAddress;
use serde_json::Value;
#[doc(hidden)]
pub use transfer::{Head, Transfer};

use super::diagnosis::Protocol;
use super::{Error, Login, Options, dial, parse_address};

pub const ADMIN_PORT: u16 = 8080;

/// Asks `[http[s]://]HOST[:PORT]`, within `connect_timeout`. Without a scheme it speaks TLS if `options` and the port
/// do. The caller is the digest user of `options`; or else its certificate, or its address.
///
/// Errors: [`Error::Login`] for 401 and 403, [`Error::Protocol`] with the server's words for other refusals.
pub fn request(options: &Options, server: &str, method: &str, target: &str) -> Result<Value, Error> {
    request_as(digest_login(options).as_deref(), options, server, method, target)
}

fn digest_login(options: &Options) -> Option<String> {
    match &options.login {
        Some(Login::Digest(user)) => Some(format!("digest {}:{}", user.pair().0, user.pair().1)),
        _ => None,
    }
}

/// As [`request`], with `SCHEME USER:PASSWORD` in place of the login of `options`.
pub fn request_as(
    login: Option<&str>,
    options: &Options,
    server: &str,
    method: &str,
    target: &str,
) -> Result<Value, Error> {
    with_scheme(login, options, server, |options, address| exchange(login, options, address, method, target))
}

/// Runs `attempt` with the address in `server`, and with TLS or without.
fn with_scheme<T>(
    login: Option<&str>,
    options: &Options,
    server: &str,
    attempt: impl Fn(&Options, &PeerAddress) -> Result<T, Error>,
) -> Result<T, Error> {
    if server.contains(',') {
        return Err(Error::Unreachable(format!("{server}: this command asks one admin port; name it with --admin")));
    }
    let (tls, address) = match (server.split_once("://"), &options.tls) {
        (None, tls) => (tls.clone(), server),
        (Some(("http", address)), _) => (None, address),
        (Some(("https", address)), Some(tls)) => (Some(tls.clone()), address),
        _ => return Err(Error::Unreachable(format!("{server}: write http://, or https:// with --trust-store"))),
    };
    let address = parse_address(address.trim_end_matches('/'), ADMIN_PORT).map_err(Error::Unreachable)?;
    let is_guess = tls.is_some() && !server.contains("://");
    match attempt(&Options { tls, ..options.clone() }, &address) {
        Err(Error::Unreachable(_)) if is_guess && Protocol::at(options, &address) == Protocol::Http => {
            // An attacker on the network could fake a plain port to see the password.
            if login.is_some() && !is_on_this_host(&address) {
                let why =
                    format!("{address} speaks plain HTTP; to send the password without TLS, write http://{address}");
                return Err(Error::Unreachable(why));
            }
            attempt(&Options { tls: None, ..options.clone() }, &address)
        }
        answer => answer,
    }
}

#[doc(hidden)]
pub fn is_on_this_host(address: &PeerAddress) -> bool {
    address.host == "localhost" || address.host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
}

/// The value of the header `Authorization`.
fn claim<'a>(login: Option<&'a str>, options: &Options) -> Result<&'a str, Error> {
    let claim = login.unwrap_or(if options.tls.as_ref().is_some_and(|tls| tls.has_key()) { "x509" } else { "ip" });
    if claim.contains(char::is_control) {
        return Err(Error::Login("HTTP cannot carry a password with a control character".to_owned()));
    }
    Ok(claim)
}

fn exchange(
    login: Option<&str>,
    options: &Options,
    address: &PeerAddress,
    method: &str,
    target: &str,
) -> Result<Value, Error> {
    let (tls, claim) = (&options.tls, claim(login, options)?);
    let request =
        format!("{method} {target} HTTP/1.0\r\nHost: {address}\r\nAuthorization: {claim}\r\nContent-Length: 0\r\n\r\n");
    let answer = dial::exchange(options, address, &request)?;
    let (status, body) = parse_response(&answer).ok_or_else(|| {
        Error::Protocol(match tls.is_none() && Protocol::at(options, address) == Protocol::Tls {
            true => format!("{address} wants TLS: give --trust-store"),
            false => format!("{address} is not an admin port"),
        })
    })?;
    let body: Value = serde_json::from_str(body).unwrap_or_default();
    let why = match body["error"].as_str() {
        _ if (200..300).contains(&status) && !body.is_null() => return Ok(body),
        Some(why) => format!("{address}: {why}"),
        None => format!("{address} does not serve {target} (status {status:03}); this needs a ringkeeper server"),
    };
    Err(if matches!(status, 401 | 403) { Error::Login(why) } else { Error::Protocol(why) })
}

/// The status and the body. `None` if `response` does not begin with a complete HTTP head.
fn parse_response(response: &str) -> Option<(u16, &str)> {
    // No header is used, so a proxy may add invalid ones, and far more than hyper's 100.
    let mut headers = vec![httparse::EMPTY_HEADER; 1024];
    let mut head = httparse::Response::new(&mut headers);
    let mut parser = httparse::ParserConfig::default();
    match parser.ignore_invalid_headers_in_responses(true).parse_response(&mut head, response.as_bytes()) {
        Ok(httparse::Status::Complete(head_bytes)) => Some((head.code?, &response[head_bytes..])),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_response_is_split_into_status_and_body() {
        assert_eq!(parse_response("HTTP/1.0 200 OK\r\nA: é\r\n\r\n{}\r\n\r\n"), Some((200, "{}\r\n\r\n")));
        assert_eq!(parse_response("HTTP/1.1 403\r\n\r\n"), Some((403, "")));
        assert_eq!(parse_response("HTTP/1.1 200 OK\r\nno header\r\nA : b\r\n folded\r\n\r\nx"), Some((200, "x")));
        assert_eq!(parse_response(&format!("HTTP/1.1 200 OK\r\n{}\r\nx", "A: b\r\n".repeat(500))), Some((200, "x")));
    }

    #[test]
    fn another_protocol_or_half_a_head_is_no_response() {
        for text in ["", "imok", "\x15\x03\x03\0\x02", "HTTP/1.1 200 OK\r\nA: b\r\n", "HTTP/2 200\r\n\r\n"] {
            assert_eq!(parse_response(text), None, "{text:?}");
        }
    }
}
