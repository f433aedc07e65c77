//! Finds out why a server refuses a session, to give the user a useful error.
//!
//! A server refuses a session by closing the connection, without a reason. So this module sends it `srvr`, and checks
//! whether the port speaks TLS or HTTP.

use std::io::{Read, Write};
use std::time::Duration;

use ringkeeper_wire::base::PeerAddress;

use super::{Answer, Cause, Error, Options, ask, dial};

const PROBE_TIMEOUT: Duration = Duration::from_secs(1);

/// The protocol that a port speaks.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Protocol {
    Tls,
    Http,
    Unknown,
}

impl Protocol {
    /// Sends an empty ClientHello. TLS answers with an alert, and HTTP with a status.
    pub fn at(options: &Options, server: &PeerAddress) -> Protocol {
        let mut start = [0; 2];
        let plain = Options { tls: None, ..options.clone() };
        let Ok(mut stream) = dial::open(&plain, server, Default::default(), PROBE_TIMEOUT) else {
            return Protocol::Unknown;
        };
        let _ = stream.write_all(b"\x16\x03\x01\0\x04\x01\0\0\0").and_then(|()| stream.read_exact(&mut start));
        match &start {
            // The start of a TLS alert record.
            [0x15, 3] => Protocol::Tls,
            b"HT" => Protocol::Http,
            _ => Protocol::Unknown,
        }
    }
}

/// Replaces the error of a failed attempt to connect with its cause, if the error shows only a symptom.
pub(crate) fn with_cause(options: &Options, server: &PeerAddress, error: &Error) -> Error {
    let is_symptom = matches!(error.outage_cause(), Some(Cause::Closed | Cause::OtherProtocol));
    match is_symptom.then(|| cause(options, server)).flatten() {
        Some(cause) => Error::unreachable(format_args!("{server} gives no session: {cause}")),
        None => error.clone(),
    }
}

/// Explains why `server` closed the connection on `srvr`, or sent something other than a `srvr` reply.
/// Returns `None` for any other `response`.
pub fn why_no_answer(options: &Options, server: &PeerAddress, response: &Result<String, Error>) -> Option<String> {
    let has_hung_up = match response {
        Ok(text) => super::field(text, "Mode").is_none() && Answer::of(server, response.clone()) != Answer::NotServing,
        Err(error) => error.outage_cause() == Some(Cause::Closed),
    };
    has_hung_up.then(|| cause(options, server))?
}

/// Sends `srvr` to the server, and infers from the result why it grants no session. `Answer::Silent` means that there
/// was no usable answer, or that the answer has a `Trouble` line, in which the server reports its own fault.
fn cause(options: &Options, server: &PeerAddress) -> Option<String> {
    let response = ask(&Options { connect_timeout: PROBE_TIMEOUT, ..options.clone() }, server, "srvr");
    let text = response.clone().unwrap_or_default();
    let cause = match Answer::of(server, response) {
        Answer::NotServing => "it has no leader, so there is no quorum or it is still catching up",
        Answer::Silent(trouble) if super::field(&text, "Trouble").is_some() => return Some(trouble),
        Answer::Serving { .. } => "it serves existing clients, but rejects new sessions; its log says why",
        Answer::Silent(_) => match Protocol::at(options, server) {
            Protocol::Tls if options.tls.is_none() => "this port wants TLS; give --trust-store",
            Protocol::Tls => "it closes the connection after the TLS handshake; give a --key-store that it trusts",
            Protocol::Http => "this port speaks HTTP; name the client port",
            Protocol::Unknown if text.is_empty() => {
                "it closes every connection from this host, which may have reached maxClientCnxns"
            }
            Protocol::Unknown => return None,
        },
    };
    Some(cause.to_owned())
}
