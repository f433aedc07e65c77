//! Closes the sessions that their own connections did not close, as after an error. They would otherwise expire, which
//! a server reports as a problem of its clients.
//!
//! Every session has a [`Ticket`] from the [`Servers`] that granted it. When those `Servers` and all their tickets have
//! been dropped, each session that is still open is resumed on a new connection, and closed there. The old connection
//! cannot do that, because it may be lost, or full of unanswered requests.

use std::ops::Deref;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use super::endpoint::Endpoint;
use super::{CLOSE_DELAY, session};

/// These connections fit the default `maxClientCnxns` beside those of a default load.
const CONNECTIONS: usize = 8;
/// How long a silent server may delay one attempt.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(5);

/// The servers of one side, for a group of sessions that end at about the same time.
#[derive(Clone)]
pub(crate) struct Servers(Arc<Group>);

struct Group {
    endpoints: Vec<Endpoint>,
    abandoned: Mutex<Vec<Resumption>>,
}

/// What a new connection needs to take over a session.
pub(crate) struct Resumption {
    pub handshake: Vec<u8>,
    /// A server may demand a login even for closeSession. A login that has failed is not repeated.
    pub logs_in: bool,
}

/// Stands for a session until its end is confirmed. Drop it after the session's connection, which holds one of the
/// server's slots.
#[derive(Default)]
pub(crate) struct Ticket(Option<(Servers, Resumption)>);

impl Servers {
    pub(crate) fn new(endpoints: Vec<Endpoint>) -> Servers {
        Servers(Arc::new(Group { endpoints, abandoned: Mutex::default() }))
    }

    pub(crate) fn ticket(&self, resumption: Resumption) -> Ticket {
        Ticket(Some((self.clone(), resumption)))
    }
}

impl Deref for Servers {
    type Target = [Endpoint];

    fn deref(&self) -> &[Endpoint] {
        &self.0.endpoints
    }
}

impl Ticket {
    /// The server has answered closeSession.
    pub(crate) fn mark_closed(&mut self) {
        self.0 = None;
    }
}

impl Drop for Ticket {
    fn drop(&mut self) {
        if let Some((servers, resumption)) = self.0.take() {
            servers.0.abandoned.lock().unwrap_or_else(PoisonError::into_inner).push(resumption);
        }
    }
}

impl Drop for Group {
    fn drop(&mut self) {
        let abandoned = self.abandoned.get_mut().unwrap_or_else(PoisonError::into_inner);
        if !abandoned.is_empty() {
            std::thread::sleep(CLOSE_DELAY);
            let shares = Vec::from_iter(abandoned.chunks(abandoned.len().div_ceil(CONNECTIONS)));
            ringkeeper_client::at_once(&shares, |share| close_each(&self.endpoints, share))
        }
    }
}

/// Any member can close a session. A server is given up after two failures in a row.
fn close_each(servers: &[Endpoint], mut sessions: &[Resumption]) {
    for server in servers {
        let close = |resumption| session::resume_and_close(server, resumption, ATTEMPT_TIMEOUT);
        let close_later = |resumption| {
            std::thread::sleep(CLOSE_DELAY);
            close(resumption)
        };
        while let [first, rest @ ..] = sessions
            && close(first).or_else(|_| close_later(first)).is_ok()
        {
            sessions = rest;
        }
    }
}
