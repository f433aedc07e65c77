//! The server side of SASL between members: authenticates a caller.
//!
//! On the election port, the caller first sends its preamble. The replica gets the caller's bytes without the SASL
//! tokens.

use std::net::IpAddr;

use ringkeeper_auth::sasl::{Mechanism, Progress, Service, Ticket, TicketNews, TicketOrder, answer};
use ringkeeper_wire::base::Instant;
use ringkeeper_wire::codec::proof::{self, Status};
use ringkeeper_wire::codec::vote::Preamble;

use super::{AuthError, AuthResult, AuthState, LinkContext, WAIT, settings};
use crate::replica::{PeerEffect, PeerPort};

/// How long a caller may take from its preamble to its first token. It normally sends both together.
pub(super) const FIRST_TOKEN_TIMEOUT_MS: u64 = 250;

pub(super) struct Inbound {
    pub from: IpAddr,
    /// The caller still has to send its preamble, which comes before the proof.
    awaits_preamble: bool,
    /// The step of the SASL exchange. Has its default value until the first token arrives.
    progress: Progress,
    /// The proof has succeeded. Stays false for a caller that is admitted only because SASL is optional.
    pub is_authenticated: bool,
    /// The Kerberos library is checking a token. The caller must send nothing meanwhile.
    awaits_kerberos: bool,
    /// Received bytes that have not been parsed yet.
    received: Vec<u8>,
    /// The election preamble, until it is passed to the replica.
    preamble: Vec<u8>,
    /// The replica's output for this link, held back during the proof. If SASL is optional, the replica gets the
    /// preamble at once and may answer it. That answer must wait, because a caller that does use SASL expects the
    /// replies to its tokens first.
    pub held_effects: Vec<PeerEffect>,
    /// When the caller last sent bytes.
    last_received: Instant,
}

/// The reply to a good token.
struct TokenReply {
    token: Vec<u8>,
    /// The peer has authenticated.
    is_last: bool,
}

impl Inbound {
    pub(super) fn new(from: IpAddr, port: PeerPort, now: Instant) -> Inbound {
        Inbound {
            from: from.to_canonical(),
            awaits_preamble: port == PeerPort::Election,
            progress: Progress::default(),
            is_authenticated: false,
            awaits_kerberos: false,
            received: Vec::new(),
            preamble: Vec::new(),
            held_effects: Vec::new(),
            last_received: now,
        }
    }

    /// Whether to assume that the caller does not use SASL: it has sent no token in time, and output is waiting.
    pub(super) fn is_silent_too_long(&self, now: Instant) -> bool {
        self.progress == Progress::default()
            && !self.held_effects.is_empty()
            && now.millis_since(self.last_received) >= FIRST_TOKEN_TIMEOUT_MS
    }

    /// Parses the preamble, if one is expected, and then the SASL tokens. Each `cut` returns the first complete message
    /// and its length, or `None` if more bytes are needed.
    pub(super) fn on_bytes(&mut self, bytes: &[u8], now: Instant, context: &mut LinkContext<'_>) -> AuthResult {
        self.received.extend_from_slice(bytes);
        self.last_received = now;
        if self.awaits_preamble {
            let Some((_, length)) = Preamble::cut(&self.received).map_err(AuthError::Malformed)? else { return WAIT };
            self.preamble = self.received.drain(..length).collect();
            self.awaits_preamble = false;
        }
        while !self.received.is_empty() {
            if self.awaits_kerberos {
                return Err(AuthError::TokenTooEarly);
            }
            if !proof::may_begin(&self.received) {
                // The bytes are not a SASL message.
                return self.reject_unless_optional(AuthError::NotAuthenticated, context);
            }
            let record = proof::cut(&self.received, settings::token_bytes_max(context.settings))
                .map_err(AuthError::Malformed)?;
            let Some((_, token, length)) = record else { break };
            let token: Box<[u8]> = token.into();
            self.received.drain(..length);
            if let admitted @ AuthState::Admitted(_) = self.on_token(token, context)? {
                return Ok(admitted);
            }
        }
        // If SASL is optional, pass the preamble to the replica now. The caller may never send a token.
        if context.settings.is_required { WAIT } else { Ok(AuthState::Wait(std::mem::take(&mut self.preamble))) }
    }

    fn on_token(&mut self, token: Box<[u8]>, context: &mut LinkContext<'_>) -> AuthResult {
        let Mechanism::DigestMd5(users) = &context.settings.callers else {
            // Kerberos: the driver has the library check the token, and the result comes to `on_ticket`.
            (self.progress, self.awaits_kerberos) = (Progress::Challenged, true);
            context.request_kerberos(TicketOrder::Judge { token });
            return WAIT;
        };
        let reply = answer(&mut self.progress, Service::MEMBERS, users, &context.nonce(), &token);
        self.reply(
            reply
                .map(|reply| TokenReply { token: reply.token, is_last: reply.user.is_some() })
                .map_err(AuthError::Digest),
            context,
        )
    }

    /// Handles the Kerberos library's result. After the last token, `client` has the caller's principal and the
    /// authorization id that it asks for.
    pub(super) fn on_ticket(&mut self, news: TicketNews, context: &mut LinkContext<'_>) -> AuthResult {
        self.awaits_kerberos = false;
        let answer = news.map_err(AuthError::Kerberos).and_then(|Ticket { token, client }| {
            client.iter().try_for_each(|(principal, authorization_id)| {
                settings::check_principal(context.settings, principal, authorization_id)
            })?;
            Ok(TokenReply { token: token.unwrap_or_default(), is_last: client.is_some() })
        });
        self.reply(answer, context)
    }

    fn reply(&mut self, answer: Result<TokenReply, AuthError>, context: &mut LinkContext<'_>) -> AuthResult {
        match answer {
            Ok(TokenReply { token, is_last: false }) => {
                context.send(Status::InProgress, &token);
                WAIT
            }
            Ok(TokenReply { token, is_last: true }) => {
                context.send(Status::Success, &token);
                self.is_authenticated = true;
                Ok(self.admit_peer())
            }
            Err(error) => {
                context.send(Status::Error, b"");
                self.reject_unless_optional(error, context)
            }
        }
    }

    /// Handles a failed or missing proof. The caller is still admitted if SASL is optional.
    fn reject_unless_optional(&mut self, error: AuthError, context: &LinkContext<'_>) -> AuthResult {
        if context.settings.is_required { Err(error) } else { Ok(self.admit_peer()) }
    }

    /// Passes all bytes of the caller but its tokens on to the replica.
    fn admit_peer(&mut self) -> AuthState {
        AuthState::Admitted([std::mem::take(&mut self.preamble), std::mem::take(&mut self.received)].concat())
    }
}
