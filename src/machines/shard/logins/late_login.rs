//! Applies a digest login ahead of earlier requests. After a reconnection, npm's `node-zookeeper-client` sends its
//! queued requests first, and then its login. That works on znodes with an open ACL, and access rules must not break
//! it.
//!
//! This gives a connection nothing that it could not have had by sending the same packets in another order. The login
//! is still answered in request order.

use ringkeeper_state::access::{Action, Enforcer, Requester};
use ringkeeper_state::tree::auth;
use ringkeeper_wire::base::{ConnId, Instant, Now};
use ringkeeper_wire::codec::extension::Write;
use ringkeeper_wire::codec::opcode::OpCode;
use ringkeeper_wire::codec::request::{Request, RequestHeader};
use ringkeeper_wire::codec::{Reader, frame};

use crate::shard::access::requester;
use crate::shard::{Effects, Shard};

/// How long a resumed session's first forbidden request waits for a login in a later packet. The wait is also at most
/// an eighth of the session's timeout.
const WAIT_MS: u64 = 250;

/// The login must begin within this many bytes.
const LOOKAHEAD_BYTES: usize = 256 << 10;

/// The login must be among this many first requests of the connection.
const LOOKAHEAD_REQUESTS: u64 = 1000;

/// The most logins that are taken early.
const LOGINS_MAX: usize = 8;

/// The state of a resumed session that has not logged in.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) enum LateLogin {
    #[default]
    NotExpected,
    Possible,
    /// A request waits for the login, and the connection is in `Access::awaiting_login`.
    Awaited,
}

/// The complete frames at the front of `bytes`, each with its offset and operation.
fn requests(bytes: &[u8], bytes_max: usize) -> impl Iterator<Item = (usize, Option<OpCode>, Reader<'_>)> {
    let mut offset = 0;
    std::iter::from_fn(move || {
        let (payload, used) = frame::cut(&bytes[offset..], bytes_max).ok()?.filter(|_| offset < LOOKAHEAD_BYTES)?;
        let mut record = Reader::new(payload);
        let op = RequestHeader::decode(&mut record).ok().and_then(|header| OpCode::from_i32(header.op));
        offset += used;
        Some((offset - used, op, record))
    })
}

/// Whether the present or the candidate rules forbid the request.
fn is_forbidden(enforcer: &Enforcer, who: &Requester<'_>, op: OpCode, record: Reader<'_>) -> bool {
    let forbids = |(action, path): (Action, &str)| {
        enforcer.files().any(|file| file.rules.decide(who, action, path.as_bytes()).is_err())
    };
    match op {
        OpCode::Multi => Write::decode_multi(record).is_ok_and(|ops| ops.iter().map(Action::of_write).any(forbids)),
        OpCode::SetWatches | OpCode::SetWatches2 => false,
        _ => Request::decode(op, record).is_ok_and(|request| Action::of_request(&request).is_some_and(forbids)),
    }
}

impl Shard {
    /// Returns how many of a resumed session's `bytes` may be served now.
    #[cold]
    pub(crate) fn bytes_before_late_login(&mut self, conn: ConnId, bytes: &[u8], now: Instant) -> usize {
        let Some(c) = self.clients.conns.get(conn) else { return bytes.len() };
        if c.stats.received > LOOKAHEAD_REQUESTS {
            self.set_late_login(conn, LateLogin::NotExpected);
            return bytes.len();
        }
        let (who, bytes_max) = (requester(&c.ids, &c.peer), self.settings.frame_bytes_max);
        let enforcer = self.clients.access.enforcer.clone();
        // The first forbidden request, unless a login comes before it.
        let first = enforcer.as_ref().and_then(|enforcer| {
            requests(bytes, bytes_max).find(|(_, op, record)| match op {
                Some(OpCode::Auth | OpCode::Sasl) => true,
                _ => op.is_some_and(|op| is_forbidden(enforcer, &who, op, record.clone())),
            })
        });
        let (Some(enforcer), Some((offset, op, _))) = (enforcer, first) else { return bytes.len() };
        let logins = requests(&bytes[offset..], bytes_max).filter(|(_, op, _)| *op == Some(OpCode::Auth));
        let logins = logins.take(LOGINS_MAX).filter_map(|(_, _, record)| match Request::decode(OpCode::Auth, record) {
            Ok(Request::Auth { scheme, auth: Some(secret) }) if scheme.as_deref() == Some("digest") => {
                auth::digest_ids(&self.settings.auth, secret)
            }
            _ => None,
        });
        let has_login_first = matches!(op, Some(OpCode::Auth | OpCode::Sasl));
        let ids = if has_login_first { Vec::new() } else { logins.flatten().collect() };
        let names_digest_user = enforcer.files().any(|file| file.rules.names_digest_user());
        let deadline = self.clients.access.awaiting_login.get(&conn).copied();
        let deadline = deadline.unwrap_or(now.plus_ms(WAIT_MS.min(c.timeout_ms as u64 / 8)));
        if !has_login_first && ids.is_empty() && names_digest_user && now < deadline && bytes.len() < LOOKAHEAD_BYTES {
            self.clients.access.awaiting_login.insert(conn, deadline);
            self.set_late_login(conn, LateLogin::Awaited);
            return offset;
        }
        // With a wrong password or too many identities, add nothing now. The login closes the connection when it is
        // served.
        let is_valid =
            enforcer.would_allow_login(&requester(&ids, &c.peer)) && self.clients.allowance.permits_identities(c, &ids);
        if let Some(c) = self.clients.conns.get_mut(conn).filter(|_| is_valid) {
            ids.into_iter().for_each(|id| c.add_id(id));
        }
        self.set_late_login(conn, LateLogin::NotExpected);
        bytes.len()
    }

    fn set_late_login(&mut self, conn: ConnId, state: LateLogin) {
        if let Some(c) = self.clients.conns.get_mut(conn) {
            c.extras.get_or_create().late_login = state;
            c.extras.trim();
        }
    }

    /// Serves the requests that have waited long enough for a login.
    pub(crate) fn end_waits_for_logins(&mut self, now: Now, out: &mut Effects) {
        let awaiting = &mut self.clients.access.awaiting_login;
        for (conn, _) in Vec::from_iter(awaiting.extract_if(.., |_, deadline| *deadline <= now.mono)) {
            if self.clients.conns.get(conn).is_some_and(|c| c.extras.late_login() == LateLogin::Awaited) {
                self.set_late_login(conn, LateLogin::NotExpected);
                self.clients.budget.begin_visit();
                self.resume_input(conn, now, out);
                self.clients.end_visit(conn);
            }
        }
    }
}
