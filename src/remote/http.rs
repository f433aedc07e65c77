//! A blocking HTTP client for a server's admin port. Each request uses a new connection.

mod link;
mod login;
mod transfer;

use std::io::{self, ErrorKind, Read};
use std::net::IpAddr;
use std::sync::OnceLock;
use std::time::Instant;

use login::Credentials;
pub use login::{Otherwise, Sender};
use ringkeeper_auth::tls;
use ringkeeper_wire::base::PeerAddress;
use serde::de::DeserializeOwned;
use serde_json::Value;
pub use transfer::{Head, Transfer};

use super::codes::{Code, Coded};
use ringkeeper_client::{Error, Options, Outage, Protocol, dial, parse_address};

pub const ADMIN_PORT: u16 = 8080;

/// By this header, a server tells ringkeeper's commands from other programs. It grants nothing.
pub const USER_AGENT: &str = "ringkeeper";

/// If set, this process uses it for admin ports in place of the TLS in [`Options`]. A command in a server's container
/// needs that, because the admin port can have other stores than the client port, or TLS while the client port has none.
pub static ADMIN_TLS: OnceLock<tls::Client> = OnceLock::new();

type Answer = Result<Value, Coded<Error>>;

/// Sends an anonymous request to `[http[s]://]HOST[:PORT]`, and returns the JSON reply. Waits at most `connect_timeout`.
/// Without a scheme, TLS is used if both `options` and the port have it.
///
/// Fails with [`Error::Login`] for 401 and 403, and with [`Error::Protocol`] and the server's message for other
/// refusals.
pub fn request(options: &Options, server: &str, method: &str, target: &str) -> Result<Value, Error> {
    request_as(Sender::Anonymous, options, server, method, target).map_err(|it| it.error)
}

/// Like [`request`], with the user's credentials. If the port does not get the login, a GET is sent without it, and
/// other methods fail.
pub fn request_logged_in(options: &Options, server: &str, method: &str, target: &str) -> Result<Value, Error> {
    request_with_code(options, server, method, target).map_err(|it| it.error)
}

/// Like [`request_logged_in`], but an error also carries the server's error code.
pub fn request_with_code(options: &Options, server: &str, method: &str, target: &str) -> Answer {
    let otherwise = if method == "GET" { Otherwise::Warn } else { Otherwise::Fail };
    request_as(Sender::User(otherwise), options, server, method, target)
}

pub fn request_as(sender: Sender<'_>, options: &Options, server: &str, method: &str, target: &str) -> Answer {
    with_port(options, server, |port| exchange(port, port.credentials(sender)?, method, target))?
}

/// Converts the JSON that `server` has sent into the type of that answer.
pub fn parse<T: DeserializeOwned>(server: &str, answer: Value) -> Result<T, Error> {
    serde_json::from_value(answer)
        .map_err(|error| Error::Protocol(format!("the answer of {server} is not understood: {error}")))
}

/// An admin port, and how one attempt reaches it.
struct Port {
    address: PeerAddress,
    /// `tls` is `None` if the attempt is plain.
    options: Options,
    /// The user has written `http://`.
    is_plain_by_request: bool,
    /// The user has asked for TLS, but the port has none.
    is_fallback: bool,
}

/// Parses the address in `server`, decides whether to use TLS, and runs `attempt`.
/// Without a scheme in `server`, a failed TLS attempt is repeated without TLS if the port speaks plain HTTP.
fn with_port<T>(options: &Options, server: &str, attempt: impl Fn(&Port) -> Result<T, Error>) -> Result<T, Error> {
    if server.contains(',') {
        return Err(Error::unreachable(format!(
            "{server}: this command takes only one admin port; name it with --admin"
        )));
    }
    let (tls, address) = match (server.split_once("://"), ADMIN_TLS.get().or(options.tls.as_ref())) {
        (None, tls) => (tls.cloned(), server),
        (Some(("http", address)), _) => (None, address),
        (Some(("https", address)), Some(tls)) => (Some(tls.clone()), address),
        _ => return Err(Error::unreachable(format!("{server}: write http://, or https:// with --trust-store"))),
    };
    let may_fall_back = tls.is_some() && !server.contains("://");
    let port = Port {
        address: parse_address(address.trim_end_matches('/'), ADMIN_PORT).map_err(Error::unreachable)?,
        options: Options { tls, ..options.clone() },
        is_plain_by_request: server.starts_with("http://"),
        is_fallback: false,
    };
    match attempt(&port) {
        Err(Error::Unreachable(_)) if may_fall_back && Protocol::at(options, &port.address) == Protocol::Http => {
            attempt(&Port { options: Options { tls: None, ..options.clone() }, is_fallback: true, ..port })
        }
        answer => answer,
    }
}

pub fn is_on_this_host(address: &PeerAddress) -> bool {
    address.host == "localhost" || address.host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
}

/// The value of the header `Authorization`. Without a login it is `x509` or `ip`, which asks the server to identify the
/// caller by its certificate or its address.
fn authorization_value<'a>(login: Option<&'a str>, options: &Options) -> Result<&'a str, Error> {
    let claim = login.unwrap_or(if options.tls.as_ref().is_some_and(|tls| tls.has_key()) { "x509" } else { "ip" });
    if claim.contains(char::is_control) {
        return Err(Error::Login("HTTP cannot carry a password with a control character".to_owned()));
    }
    Ok(claim)
}

fn no_answer(address: &PeerAddress, error: &io::Error) -> Error {
    Error::Unreachable(Outage::of_io(format_args!("{address} does not answer"), error))
}

/// Sends one request. The outer error means that no HTTP response arrived. The server's refusal is inside the
/// [`Answer`].
fn exchange(port: &Port, credentials: Credentials, method: &str, target: &str) -> Result<Answer, Error> {
    let Port { options, address, .. } = port;
    let failed = |error: io::Error| match error.kind() {
        // The reply is not valid HTTP. Probe what the port speaks, to give a useful error.
        ErrorKind::InvalidData => match options.tls.is_none().then(|| Protocol::at(options, address)) {
            Some(Protocol::Http) => Error::Protocol(format!("{address}: {error}")),
            Some(Protocol::Tls) => Error::WantsTls(address.clone()),
            Some(Protocol::Unknown) | None => Error::Protocol(format!("{address} is not an admin port")),
        },
        _ => no_answer(address, &error),
    };
    let mut transfer = Transfer::begin(credentials, options, address, (method, target), 0, options.connect_timeout)?;
    transfer.link.deadline = Some(Instant::now() + options.connect_timeout);
    let head = transfer.head().map_err(failed)?;
    let is_json = head.header("content-type").is_some_and(|kind| kind.starts_with("application/json"));
    let (status, mut body) = (head.status, Vec::new());
    transfer.take(dial::ANSWER_BYTES_MAX as u64).read_to_end(&mut body).map_err(failed)?;
    let body: Value = serde_json::from_str(&String::from_utf8_lossy(&body)).unwrap_or_default();
    let (code, why) = match body["error"].as_str().or(body["reason"].as_str()) {
        _ if (200..300).contains(&status) && !body.is_null() => return Ok(Ok(body)),
        Some(why) => (head.code(why), format!("{address}: {why}")),
        // The response has no error message. A timeout, an overload, a server error or truncated JSON does not show
        // that the path is missing. Anything else, such as an HTML page with status 404, is taken to mean that.
        None if matches!(status, 408 | 429 | 500..) => {
            (Code::Other, format!("{address} answers {target} with status {status}"))
        }
        None if status == 200 && is_json => (Code::Other, format!("the answer of {address} to {target} is incomplete")),
        None => (
            Code::NoSuchRoute,
            format!("{address} does not serve {target} (status {status:03}); this needs a ringkeeper server"),
        ),
    };
    let error = if matches!(status, 401 | 403) { Error::Login(why) } else { Error::Protocol(why) };
    Ok(Err(Coded { code, error }))
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead, BufReader, Write};
    use std::net::TcpListener;

    use super::*;

    fn answered_with(response: &str) -> Result<Value, Error> {
        coded_answer(response).map_err(|it| it.error)
    }

    fn coded_answer(response: &str) -> Answer {
        let (listener, response) = (TcpListener::bind("127.0.0.1:0").unwrap(), response.to_owned());
        let address = listener.local_addr().unwrap().to_string();
        std::thread::spawn(move || {
            let (mut socket, _) = listener.accept().unwrap();
            BufReader::new(&socket).lines().find(|line| line.as_ref().unwrap().is_empty());
            socket.write_all(response.as_bytes())
        });
        request_as(Sender::Anonymous, &Options::new(&address).unwrap(), &address, "GET", "/")
    }

    #[test]
    fn a_response_is_split_into_status_and_body() {
        for response in [
            "HTTP/1.0 200 OK\r\nA: é\r\n\r\n7\r\n\r\n",
            "HTTP/1.1 200 OK\r\nno header\r\nA : b\r\n folded\r\n\r\n7",
            "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n1\r\n7\r\n0\r\n\r\n",
            &format!("HTTP/1.1 200 OK\r\n{}\r\n7", "A: b\r\n".repeat(500)),
        ] {
            assert_eq!(answered_with(response), Ok(7.into()), "{response:?}");
        }
        assert!(matches!(answered_with("HTTP/1.1 403\r\n\r\n"), Err(Error::Login(_))));
    }

    #[test]
    fn a_broken_answer_does_not_say_that_the_route_is_missing() {
        let is_missing = |response: &str| coded_answer(response).unwrap_err().code == Code::NoSuchRoute;
        assert!(is_missing("HTTP/1.1 404\r\n\r\n<html>"));
        for status in [408, 429, 502, 503] {
            assert!(!is_missing(&format!("HTTP/1.1 {status}\r\n\r\n")), "{status}");
        }
        let whole = "HTTP/1.1 200\r\nContent-Type: application/json\r\nContent-Length: 8\r\n\r\n{\"id\":1}";
        for length in 0..whole.len() {
            assert!(!is_missing(&whole[..length]), "{:?}", &whole[..length]);
        }
    }

    #[test]
    fn a_failed_probe_gives_its_reason() {
        let error = answered_with("HTTP/1.1 503\r\n\r\n{\"ready\":false,\"reason\":\"no leader\"}").unwrap_err();
        assert!(error.to_string().ends_with(": no leader"), "{error}");
    }

    #[test]
    fn another_protocol_or_half_a_head_is_no_response() {
        for text in ["", "imok", "\x15\x03\x03\0\x02", "HTTP/1.1 200 OK\r\nA: b\r\n", "HTTP/2 200\r\n\r\n"] {
            assert!(answered_with(text).unwrap_err().to_string().ends_with("is not an admin port"), "{text:?}");
        }
    }
}
