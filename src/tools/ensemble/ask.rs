//! Single requests to a server. Each has a hard timeout, which holds even if the server or DNS hangs.

use std::any::Any;
use std::net::ToSocketAddrs;
use std::sync::mpsc::channel;
use std::time::Duration;

use ringkeeper_client::{Answer, Cause, Client, Error, Options, field, why_no_answer};
use ringkeeper_remote::http;
use ringkeeper_remote::http::Sender;
use ringkeeper_wire::base::{ErrorCode, PeerAddress};
use ringkeeper_zab::View;
use serde_json::Value;

use super::AdminAddress;
use super::roll::read_member_list;

/// Added to `connect_timeout`. The client needs this time to diagnose why a server closed the connection.
const GRACE: Duration = Duration::from_millis(2500);

/// Runs `ask` on a new thread, and abandons that thread if it does not finish in time.
pub(crate) fn with_hard_timeout<T: Send + 'static>(
    options: &Options,
    server: &PeerAddress,
    ask: impl FnOnce(&Options, &PeerAddress) -> Result<T, Error> + Send + 'static,
) -> Result<T, Error> {
    let answer = on_new_thread(options, server, Box::new(|options, server| Ok(Box::new(ask(options, server)?))))?;
    Ok(*answer.downcast().expect("`ask` has returned this type"))
}

type AnyAnswer = Result<Box<dyn Any + Send>, Error>;
type AnyRequest = Box<dyn FnOnce(&Options, &PeerAddress) -> AnyAnswer + Send>;

/// This is not generic, so that the code for a thread and a channel is compiled once, and not for each caller.
fn on_new_thread(options: &Options, server: &PeerAddress, ask: AnyRequest) -> AnyAnswer {
    let ((sender, receiver), own) = (channel(), options.at(server));
    std::thread::Builder::new()
        .spawn(move || drop(sender.send(ask(&own, &own.servers[0]))))
        .map_err(|error| Error::Protocol(format!("cannot start a thread to query {server}: {error}")))?;
    let late = |_| Err(Error::unreachable(format!("{server} does not answer: timed out")));
    receiver.recv_timeout(options.connect_timeout + GRACE).unwrap_or_else(late)
}

pub(crate) fn word(options: &Options, server: &PeerAddress, word: &'static str) -> Result<String, Error> {
    with_hard_timeout(options, server, move |options, server| ringkeeper_client::ask(options, server, word))
}

/// An answer to `srvr`.
#[derive(Clone, Debug)]
pub(crate) struct Srvr {
    pub answer: Answer,
    /// Empty if no server has answered.
    pub text: String,
    /// The server runs, but one side has rejected the other's certificate or TLS settings.
    pub is_tls_rejected: bool,
}

impl Srvr {
    pub(crate) fn ask(options: &Options, server: &PeerAddress) -> Srvr {
        let response = with_hard_timeout(options, server, |options, server| {
            let response = ringkeeper_client::ask(options, server, "srvr");
            why_no_answer(options, server, &response).map_or(response, |why| Err(Error::unreachable(why)))
        });
        Srvr::of(server, response)
    }

    pub(crate) fn of(server: &PeerAddress, response: Result<String, Error>) -> Srvr {
        let answer = Answer::of(server, response.clone());
        let is_tls_rejected = response.as_ref().is_err_and(|it| it.outage_cause() == Some(Cause::TlsRejected));
        let text = response.ok().filter(|text| answer == Answer::NotServing || field(text, "Mode").is_some());
        Srvr { answer, text: text.unwrap_or_default(), is_tls_rejected }
    }

    pub(crate) fn silent(why: String) -> Srvr {
        Srvr { answer: Answer::Silent(why), text: String::new(), is_tls_rejected: false }
    }

    pub(crate) fn field(&self, name: &str) -> Option<&str> {
        field(&self.text, name)
    }

    pub(crate) fn is_serving(&self) -> bool {
        matches!(self.answer, Answer::Serving { .. })
    }
}

/// What a short session has revealed about a server.
pub(crate) struct Session {
    /// The low byte of the server's id.
    pub server: u8,
    /// The member list. `None` on a standalone server, or if this user may not read it (`is_list_refused`).
    pub list: Option<View>,
    pub is_list_refused: bool,
}

/// Opens a session, reads the list of members, and closes the session.
pub(crate) fn session(options: &Options, server: &PeerAddress) -> Result<Session, Error> {
    with_hard_timeout(options, server, |options, _| {
        let session = Client::connect_in_order(options)?;
        let (server, list) = (session.status().session.server(), read_member_list(&session));
        let is_list_refused = matches!(list, Err(Error::Refused(ErrorCode::NoAuth)));
        Ok(Session { server, list: if is_list_refused { None } else { list? }, is_list_refused })
    })
}

pub(crate) fn get(
    sender: Sender<'static>,
    options: &Options,
    admin: &AdminAddress,
    target: &'static str,
) -> Result<Value, Error> {
    let name = admin.to_string();
    let body = with_hard_timeout(options, &admin.at, move |options, _| {
        http::request_as(sender, options, &name, "GET", target).map_err(|it| it.error)
    })?;
    // Apache's AdminServer can report a failure with status 200, so check the body.
    match body["error"].as_str() {
        Some(why) => Err(Error::Protocol(format!("{admin}: {why}"))),
        None => Ok(body),
    }
}

/// Whether the two addresses resolve to the same socket address.
pub(crate) fn is_same(options: &Options, one: &PeerAddress, other: &PeerAddress) -> bool {
    let resolved = |at| {
        let resolve = |_: &Options, at: &PeerAddress| Ok((&*at.host, at.port).to_socket_addrs().ok());
        Vec::from_iter(with_hard_timeout(options, at, resolve).ok().flatten().into_iter().flatten())
    };
    one == other
        || one.port == other.port && {
            let others = resolved(other);
            resolved(one).iter().any(|it| others.contains(it))
        }
}

/// Runs two closures in parallel.
pub(crate) fn in_parallel<A: Send, B>(one: impl FnOnce() -> A + Send, other: impl FnOnce() -> B) -> (A, B) {
    std::thread::scope(|scope| {
        let (thread, other) = (scope.spawn(one), other());
        (thread.join().expect("asking does not panic"), other)
    })
}
