//! Handles the SASL logins of clients, with DIGEST-MD5 or Kerberos. Each token is answered before the client's next
//! request is processed.

use ringkeeper_auth::sasl::{Nonces, Principals, Progress, Service, Ticket, TicketNews, TicketOrder, Users, answer};
use ringkeeper_state::mail::metrics::Limit;
use ringkeeper_state::tree::auth;
use ringkeeper_wire::base::{ConnId, ErrorCode, Now, Xid, Zxid, limits};
use ringkeeper_wire::codec::opcode::OpCode;
use ringkeeper_wire::codec::request::Request;
use ringkeeper_wire::codec::{Reader, reply};

use crate::shard::handlers::LoginHandler;
use crate::shard::{Effects, Shard, schedule_send};

const NO_USER_NAME: &str = "the client asked to act as another user, or its Kerberos principal maps to no user name";

/// The SASL settings of a shard.
#[derive(Clone, Debug)]
pub struct Login {
    pub judge: Authenticator,
    /// `allowSaslFailedClients`: a client whose login fails stays connected, without an identity (parity A-53).
    pub keeps_failed: bool,
}

/// The mechanism, and with it the place where tokens are checked.
#[derive(Clone, Debug)]
pub enum Authenticator {
    /// The shard checks the tokens itself.
    DigestMd5 { users: Users, nonces: Nonces },
    /// The driver checks the tokens, as requested by [`TicketOrder`]s. Other clients are served meanwhile.
    Kerberos(Principals),
}

impl LoginHandler<'_> {
    /// Handles a SASL token. If SASL is not configured, the client gets a null token and no identity (parity A-33).
    pub(crate) fn on_sasl(&mut self, conn: ConnId, xid: Xid, reader: Reader<'_>, now: Now, out: &mut Effects) {
        let Ok(Request::Sasl { token: Some(token) }) = Request::decode(OpCode::Sasl, reader) else {
            return self.clients.close_for_fault(conn, "undecodable sasl packet", now, out);
        };
        let Some(login) = &self.settings.login else { return self.answer_sasl(conn, xid, None, None, out) };
        let Some(c) = self.clients.conns.get_mut(conn) else { return };
        match &login.judge {
            Authenticator::DigestMd5 { users, nonces } => {
                // The nonce is derived from a number that is unique to this connection, so it need not be stored.
                let exchange = [u32::from(self.settings.shard.0), conn.generation, conn.slot];
                let nonce = nonces.of(exchange.into_iter().fold(0, |number, part| number << 32 | u128::from(part)));
                match answer(&mut c.sasl, Service::CLIENTS, users, &nonce, token) {
                    Ok(reply) => self.accept_token(conn, xid, Some(&reply.token), reply.user.as_deref(), now, out),
                    Err(reason) => self.reject_token(conn, xid, reason, now, out),
                }
            }
            Authenticator::Kerberos(_) if c.sasl == Progress::Over => {
                self.reject_token(conn, xid, "the client sent a SASL token after its login had ended", now, out);
            }
            Authenticator::Kerberos(_) if token.len() > limits::KERBEROS_TOKEN_BYTES_MAX => {
                self.reject_token(conn, xid, "the client's SASL token is too long", now, out);
            }
            Authenticator::Kerberos(_) => {
                // Pause the connection's requests until the driver reports the result to `on_login`.
                c.sasl = Progress::Challenged;
                c.is_stalled = true;
                self.clients.pending_logins.insert(conn, xid);
                out.logins.push((conn, TicketOrder::Judge { token: token.into() }));
            }
        }
    }

    /// Answers a valid token. `user` is set if this token completes the login.
    fn accept_token(
        &mut self,
        conn: ConnId,
        xid: Xid,
        token: Option<&[u8]>,
        user: Option<&str>,
        now: Now,
        out: &mut Effects,
    ) {
        let Some(c) = self.clients.conns.get_mut(conn) else { return };
        let ids = user.map(|user| auth::sasl_ids(&self.settings.auth, user)).unwrap_or_default();
        if self.clients.allowance.permits_identities(c, &ids) {
            ids.into_iter().for_each(|id| c.add_id(id));
            if user.is_some() {
                self.counters.failed_logins.on_success(now.mono);
            }
            return self.answer_sasl(conn, xid, None, token, out);
        }
        self.counters.metrics.meet(Limit::Identities);
        let reason = "the client has too many identities, or they are too long (ringkeeper.maxClientIdentities)";
        self.reject_token(conn, xid, reason, now, out);
    }

    /// Handles a failed login. Closes the connection, unless failed clients may stay and SASL is not required.
    fn reject_token(&mut self, conn: ConnId, xid: Xid, reason: &str, now: Now, out: &mut Effects) {
        let Some(c) = self.clients.conns.get(conn) else { return };
        self.counters.failed_logins.on_failure(c.peer.ip(), now.mono);
        let is_required = self.settings.enforced_schemes.iter().any(|scheme| scheme == "sasl");
        let keeps_failed = self.settings.login.as_ref().is_some_and(|login| login.keeps_failed);
        if keeps_failed && !is_required {
            if let Some(left_out) = self.clients.fault_log.allow(now.mono) {
                let (peer, session) = (c.peer, c.session);
                tracing::warn!(code = "RK4004", %peer, %session, reason, left_out, "a client's login failed; it stays connected without that identity");
            }
            return self.answer_sasl(conn, xid, None, None, out);
        }
        let error = if is_required { ErrorCode::SessionClosedRequireAuth } else { ErrorCode::AuthFailed };
        self.answer_sasl(conn, xid, Some(error), None, out);
        self.clients.close_for_fault(conn, reason, now, out);
    }

    /// The reply has a body even if it carries an error (parity A-32).
    fn answer_sasl(
        &mut self,
        conn: ConnId,
        xid: Xid,
        error: Option<ErrorCode>,
        token: Option<&[u8]>,
        out: &mut Effects,
    ) {
        let Some(c) = self.clients.conns.get_mut(conn) else { return };
        reply::framed(c.output_behind_reply(), |w| {
            w.i32(xid.0);
            w.i64(Zxid::ZERO.0);
            w.i32(error.map_or(0, ErrorCode::code));
            w.buffer(token);
        });
        c.stats.sent += 1;
        self.counters.stats.sent += 1;
        schedule_send(c, out);
    }
}

impl Shard {
    /// Handles the Kerberos library's result for a client's token, and resumes the client's requests.
    pub fn on_login(&mut self, conn: ConnId, result: TicketNews, now: Now, out: &mut Effects) {
        let Some(xid) = self.clients.pending_logins.remove(&conn) else { return };
        let Some(c) = self.clients.conns.get_mut(conn).filter(|c| c.is_stalled) else { return };
        let Some(Login { judge: Authenticator::Kerberos(principals), .. }) = &self.settings.login else { return };
        c.is_stalled = false;
        match result {
            // The token is valid, but the exchange needs more rounds.
            Ok(Ticket { token, client: None }) => {
                self.logins().accept_token(conn, xid, token.as_deref(), None, now, out)
            }
            // The login is complete. `requested_user` is the user that the client asks to act as.
            Ok(Ticket { token, client: Some((principal, requested_user)) }) => {
                c.sasl = Progress::Over;
                match principals.name_by(&self.settings.name_rules, &principal, &requested_user) {
                    Some(name) => self.logins().accept_token(conn, xid, token.as_deref(), Some(&name), now, out),
                    None => self.logins().reject_token(conn, xid, NO_USER_NAME, now, out),
                }
            }
            Err(reason) => {
                c.sasl = Progress::Over;
                self.logins().reject_token(conn, xid, &reason, now, out);
            }
        }
        self.clients.budget.begin_visit();
        self.resume_input(conn, now, out);
        self.clients.end_visit(conn);
    }
}
