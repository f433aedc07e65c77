//! Handles a client's auth packet (`addAuthInfo`). The `digest` scheme adds an identity. The other schemes confirm an
//! existing identity, check the ensemble's name, or turn on linearizable reads.

use ringkeeper_state::access::Port;
use ringkeeper_state::mail::metrics::{Counter, Limit};
use ringkeeper_state::tree::auth;
use ringkeeper_wire::base::{ConnId, ErrorCode, Now, Xid};
use ringkeeper_wire::codec::Reader;
use ringkeeper_wire::codec::extension::announced;
use ringkeeper_wire::codec::opcode::OpCode;
use ringkeeper_wire::codec::request::Request;

use crate::shard::Effects;
use crate::shard::access::requester;
use crate::shard::handlers::LoginHandler;
use crate::shard::reads::barrier::ReadMode;

impl LoginHandler<'_> {
    /// Answers an auth packet immediately, ahead of queued requests (parity W-15). Later requests have the new
    /// identities.
    pub(crate) fn on_auth(&mut self, conn: ConnId, xid: Xid, reader: Reader<'_>, now: Now, out: &mut Effects) {
        let Ok(Request::Auth { scheme, auth: credentials }) = Request::decode(OpCode::Auth, reader) else {
            return self.clients.close_for_fault(conn, "undecodable auth packet", now, out);
        };
        let ids = match (scheme.as_deref(), credentials) {
            (Some("digest"), Some(credentials)) => auth::digest_ids(&self.settings.auth, credentials),
            // Every connection already has its address as an identity, so this adds nothing (parity A-21).
            (Some("ip"), _) => Some(Vec::new()),
            // The name in the client's certificate is already an identity too.
            (Some("x509"), _) if self.clients.has_certificate(conn) => Some(Vec::new()),
            (Some(announced::LINEARIZABLE), _) => {
                self.make_linearizable(conn);
                Some(Vec::new())
            }
            (Some("ensemble"), name) if self.settings.ensemble_names.is_some() => {
                if !self.accepts_ensemble_name(name.unwrap_or_default()) {
                    return self.clients.close_for_fault(
                        conn,
                        "the client asks for another ensemble (ensembleAuthName)",
                        now,
                        out,
                    );
                }
                Some(Vec::new())
            }
            _ => None,
        };
        let Some(c) = self.clients.conns.get_mut(conn) else { return };
        let enforcer = self.clients.access.enforcer.as_ref();
        let fault = match ids {
            Some(ids) if enforcer.is_some_and(|it| !it.allows_login(Port::Client, &requester(&ids, &c.peer))) => {
                "wrong password for a user of ringkeeper.accessFile"
            }
            Some(ids) if self.clients.allowance.permits_identities(c, &ids) => {
                ids.into_iter().for_each(|id| c.add_id(id));
                return self.replies().answer_now(conn, xid, None, out);
            }
            Some(_) => {
                self.counters.metrics.meet(Limit::Identities);
                "the client has too many identities, or they are too long (ringkeeper.maxClientIdentities)"
            }
            None => "authentication failed",
        };
        self.replies().answer_now(conn, xid, Some(ErrorCode::AuthFailed), out);
        self.clients.close_for_fault(conn, fault, now, out);
    }

    /// Whether `name` is one of this ensemble's names. An empty name or list passes (parity A-46).
    fn accepts_ensemble_name(&mut self, name: &[u8]) -> bool {
        let names = self.settings.ensemble_names.as_deref().unwrap_or_default();
        if name.is_empty() || names.is_empty() {
            self.counters.metrics.count(Counter::EnsembleAuthSkip);
            return true;
        }
        let is_match = names.iter().any(|own_name| own_name.as_bytes() == name);
        self.counters.metrics.count(if is_match { Counter::EnsembleAuthSuccess } else { Counter::EnsembleAuthFail });
        is_match
    }

    /// Turns on linearizable reads for this connection. Each read then waits for a barrier. The remaining input is
    /// deferred, so that this also applies to reads that have already arrived.
    pub(crate) fn make_linearizable(&mut self, conn: ConnId) {
        let Some(c) = self.clients.conns.get_mut(conn) else { return };
        // A standalone server (`serves_from_start`) always has the latest data, and needs no barrier. `synced_bytes:
        // 0` means that no received request has passed a barrier yet.
        if c.extras.reads() == ReadMode::Local && !self.settings.serves_from_start {
            c.extras.get_or_create().reads = ReadMode::Linearizable { synced_bytes: 0 };
            self.clients.defer(self.counters, conn);
        }
    }
}
