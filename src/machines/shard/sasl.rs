//! Clients that log in by SASL: each of their tokens is answered before their next request is taken.

use ringkeeper_auth::sasl::{Nonces, Principals, Progress, Service, Ticket, TicketNews, TicketOrder, Users, answer};
use ringkeeper_state::mail::metrics::Limit;
use ringkeeper_state::tree::auth;
use ringkeeper_wire::base::{ConnId, ErrorCode, Now, Xid, Zxid, limits};
use ringkeeper_wire::codec::opcode::OpCode;
use ringkeeper_wire::codec::request::Request;
use ringkeeper_wire::codec::{Reader, reply};

use super::{Effects, Shard, mark_dirty};

/// What a shard needs to let clients log in.
#[derive(Clone, Debug)]
pub struct Login {
    pub judge: Judge,
    /// `allowSaslFailedClients`: whoever is not believed stays, as nobody (parity A-53).
    pub keeps_failed: bool,
}

/// Who looks at the tokens.
#[derive(Clone, Debug)]
pub enum Judge {
    /// The shard itself.
    DigestMd5 { users: Users, nonces: Nonces },
    /// The driver, by [`TicketOrder`]s. The client waits, and nobody else.
    Kerberos(Principals),
}

impl Shard {
    /// Without a login file a token is answered with a null one, and nobody gains an id (parity A-33).
    pub(super) fn on_sasl(&mut self, conn: ConnId, xid: Xid, reader: Reader<'_>, now: Now, out: &mut Effects) {
        let Ok(Request::Sasl { token: Some(token) }) = Request::decode(OpCode::Sasl, reader) else {
            return self.fault(conn, "undecodable sasl packet", false, now, out);
        };
        let Some(login) = &self.settings.login else { return self.answer_sasl(conn, xid, None, None, out) };
        let Some(c) = self.conns.get_mut(conn) else { return };
        match &login.judge {
            Judge::DigestMd5 { users, nonces } => {
                let exchange = [u32::from(self.settings.shard.0), conn.generation, conn.slot];
                let nonce = nonces.of(exchange.into_iter().fold(0, |number, part| number << 32 | u128::from(part)));
                match answer(&mut c.sasl, Service::CLIENTS, users, &nonce, token) {
                    Ok(reply) => self.believe(conn, xid, Some(&reply.token), reply.user.as_deref(), now, out),
                    Err(why) => self.disbelieve(conn, xid, why, now, out),
                }
            }
            Judge::Kerberos(_) if c.sasl == Progress::Over => {
                self.disbelieve(conn, xid, "it sends SASL tokens after the last one", now, out);
            }
            Judge::Kerberos(_) if token.len() > limits::KERBEROS_TOKEN_BYTES_MAX => {
                self.disbelieve(conn, xid, "its SASL token is too long", now, out);
            }
            Judge::Kerberos(_) => {
                c.sasl = Progress::Challenged;
                c.is_stalled = true;
                self.judged.insert(conn, xid);
                out.logins.push((conn, TicketOrder::Judge { token: token.into() }));
            }
        }
    }

    /// A client's token has been judged elsewhere, and its next requests may be taken.
    pub fn on_login(&mut self, conn: ConnId, judged: TicketNews, now: Now, out: &mut Effects) {
        let Some(xid) = self.judged.remove(&conn) else { return };
        let Some(c) = self.conns.get_mut(conn).filter(|c| c.is_stalled) else { return };
        let Some(Login { judge: Judge::Kerberos(principals), .. }) = &self.settings.login else { return };
        c.is_stalled = false;
        match judged {
            Ok(Ticket { token, client: None }) => self.believe(conn, xid, token.as_deref(), None, now, out),
            Ok(Ticket { token, client: Some((principal, wanted)) }) => {
                c.sasl = Progress::Over;
                match principals.name(&principal, &wanted) {
                    Some(name) => self.believe(conn, xid, token.as_deref(), Some(&name), now, out),
                    None => self.disbelieve(conn, xid, "it wants to act as somebody else", now, out),
                }
            }
            Err(why) => {
                c.sasl = Progress::Over;
                self.disbelieve(conn, xid, &why, now, out);
            }
        }
        self.effort.begin_visit();
        self.resume_input(conn, now, out);
        self.end_visit(conn);
    }

    /// Whoever judges a client's tokens need not remember it.
    pub(super) fn forget_login(&mut self, conn: ConnId, out: &mut Effects) {
        let is_under_way = self.conns.get(conn).is_some_and(|c| c.sasl == Progress::Challenged);
        if is_under_way && matches!(self.settings.login, Some(Login { judge: Judge::Kerberos(_), .. })) {
            self.judged.remove(&conn);
            out.logins.push((conn, TicketOrder::Forget));
        }
    }

    /// A token was good; after the last one it is known who the client is.
    fn believe(
        &mut self,
        conn: ConnId,
        xid: Xid,
        token: Option<&[u8]>,
        user: Option<&str>,
        now: Now,
        out: &mut Effects,
    ) {
        let Some(c) = self.conns.get_mut(conn) else { return };
        let ids = user.map(|user| auth::sasl_ids(&self.settings.auth, user)).unwrap_or_default();
        if self.allowance.permits_identities(c, &ids) {
            ids.into_iter().for_each(|id| c.add_id(id));
            return self.answer_sasl(conn, xid, None, token, out);
        }
        self.metrics.meet(Limit::Identities);
        let why = "more or longer identities than one connection may have (ringkeeper.maxClientIdentities)";
        self.disbelieve(conn, xid, why, now, out);
    }

    fn disbelieve(&mut self, conn: ConnId, xid: Xid, why: &str, now: Now, out: &mut Effects) {
        let Some(c) = self.conns.get(conn) else { return };
        let is_required = self.settings.enforced_schemes.iter().any(|scheme| scheme == "sasl");
        let keeps_failed = self.settings.login.as_ref().is_some_and(|login| login.keeps_failed);
        if keeps_failed && !is_required {
            if let Some(left_out) = self.faults.allow(now.mono) {
                let (peer, session) = (c.peer, c.session);
                tracing::warn!(code = "RK4004", %peer, %session, reason = why, left_out, "a client cannot log in, and stays without rights");
            }
            return self.answer_sasl(conn, xid, None, None, out);
        }
        let error = if is_required { ErrorCode::SessionClosedRequireAuth } else { ErrorCode::AuthFailed };
        self.answer_sasl(conn, xid, Some(error), None, out);
        self.fault(conn, why, false, now, out);
    }

    /// It has a record even where it tells of an error (parity A-32).
    fn answer_sasl(
        &mut self,
        conn: ConnId,
        xid: Xid,
        error: Option<ErrorCode>,
        token: Option<&[u8]>,
        out: &mut Effects,
    ) {
        let Some(c) = self.conns.get_mut(conn) else { return };
        reply::framed(&mut c.output, |w| {
            w.i32(xid.0);
            w.i64(Zxid::ZERO.0);
            w.i32(error.map_or(0, ErrorCode::code));
            w.buffer(token);
        });
        c.stats.sent += 1;
        self.stats.sent += 1;
        mark_dirty(c, out);
    }
}
