//! The client side of SASL between members: authenticates this member on a connection that it has opened. On an
//! election port, the proof follows the preamble. All other output of the replica waits until the proof has succeeded.
//!
//! ```text
//!   DIGEST-MD5   Idle -> AwaitingChallenge -challenge-> Responded -success, with the other's proof-> admitted
//!   Kerberos     Idle -> FetchingTicket -ticket-> SentTicket -offer-> CheckingOffer
//!                     -acceptance-> AcceptedOffer -success-> admitted
//! ```

use bytes::Bytes;
use ringkeeper_auth::sasl::{Account, Response, Service, TicketNews, TicketOrder};
use ringkeeper_wire::base::{Instant, PeerAddress};
use ringkeeper_wire::codec::proof::{self, Status};
use ringkeeper_wire::codec::vote::{Preamble, PreambleVersion};

use super::{AuthError, AuthResult, AuthState, LinkContext, WAIT, settings};
use crate::replica::PeerEffect;

/// How long a whole proof may take.
pub(super) const AUTH_TIMEOUT_MS: u64 = 10_000;

/// How long the guard waits before it reports a refusal, because the replica then reconnects at once.
pub(super) const RETRY_DELAY_MS: u64 = 1_000;

pub(super) struct Outbound {
    /// The host of the other member.
    pub host: String,
    stage: OutboundStage,
    /// When the proof began, or was refused.
    since: Instant,
    /// Received bytes that have not been parsed yet.
    received: Vec<u8>,
    /// The replica's effects for this link, which wait for the end of the proof.
    pub held_effects: Vec<PeerEffect>,
    /// The replica wants no more events of this link.
    pub is_closed_by_replica: bool,
}

enum OutboundStage {
    /// The replica has sent nothing on this link yet.
    Idle,
    AwaitingChallenge,
    Responded(Response),
    /// The preamble is held until the ticket arrives. After a pause behind the preamble, the peer would assume that
    /// this member does not use SASL.
    FetchingTicket {
        preamble_bytes: Bytes,
    },
    SentTicket,
    /// The Kerberos library is checking the peer's *offer*, its signed list of SASL security layers.
    CheckingOffer,
    AcceptedOffer,
    Refused,
}

impl Outbound {
    /// If the peer has several addresses, the last address gives the host name, as in ZooKeeper.
    pub(super) fn new(to: &[PeerAddress], now: Instant) -> Outbound {
        let host = to.last().map(|address| address.host.clone()).unwrap_or_default();
        Outbound {
            host,
            stage: OutboundStage::Idle,
            since: now,
            received: Vec::new(),
            held_effects: Vec::new(),
            is_closed_by_replica: false,
        }
    }

    pub(super) fn is_idle(&self) -> bool {
        matches!(self.stage, OutboundStage::Idle)
    }

    pub(super) fn is_authenticating(&self) -> bool {
        !matches!(self.stage, OutboundStage::Idle | OutboundStage::Refused)
    }

    /// Whether the proof has timed out, or the delay after a refusal has passed.
    pub(super) fn is_timer_expired(&self, now: Instant) -> bool {
        !self.is_idle()
            && now.millis_since(self.since) >= if self.is_authenticating() { AUTH_TIMEOUT_MS } else { RETRY_DELAY_MS }
    }

    pub(super) fn hold(&mut self, effect: PeerEffect) {
        self.is_closed_by_replica |= matches!(effect, PeerEffect::Close { .. });
        self.held_effects.push(effect);
    }

    pub(super) fn on_refused(&mut self, now: Instant) {
        (self.stage, self.since) = (OutboundStage::Refused, now);
    }

    /// Takes the replica's first bytes. The preamble, if they begin with one, goes before the proof; the rest waits.
    pub(super) fn begin(&mut self, mut bytes: Bytes, now: Instant, context: &mut LinkContext<'_>) {
        // A connection to a quorum port has no preamble. But its first bytes can look like the legacy preamble, which
        // is only a server id. So the legacy form does not count.
        let preamble_bytes = match Preamble::cut(&bytes) {
            Ok(Some((preamble, length))) if preamble.version != PreambleVersion::Legacy => bytes.split_to(length),
            _ => Bytes::new(),
        };
        if !bytes.is_empty() {
            self.held_effects.push(PeerEffect::Send { link: context.link, bytes });
        }
        self.since = now;
        if let Some(Account::Kerberos(keytab)) = &context.settings.account {
            // Ask the Kerberos library for a ticket. The result comes to `on_ticket`.
            context.request_kerberos(TicketOrder::Call { service: context.settings.service_at(&self.host, keytab) });
            self.stage = OutboundStage::FetchingTicket { preamble_bytes };
        } else {
            send_first_token(preamble_bytes, b"", context);
            self.stage = OutboundStage::AwaitingChallenge;
        }
    }

    pub(super) fn on_bytes(&mut self, bytes: &[u8], context: &mut LinkContext<'_>) -> AuthResult {
        self.received.extend_from_slice(bytes);
        let record =
            proof::cut(&self.received, settings::token_bytes_max(context.settings)).map_err(AuthError::Malformed)?;
        let Some((status, token, length)) = record else { return WAIT };
        self.stage = match (&self.stage, status, &context.settings.account) {
            (OutboundStage::AwaitingChallenge, Status::InProgress, Some(Account::DigestMd5(user))) => {
                let response =
                    Response::new(Service::MEMBERS, user.pair(), &context.nonce(), token).map_err(AuthError::Digest)?;
                context.send(Status::InProgress, &response.token);
                OutboundStage::Responded(response)
            }
            (OutboundStage::SentTicket, Status::InProgress, _) => {
                context.request_kerberos(TicketOrder::Answer { offer: token.into() });
                OutboundStage::CheckingOffer
            }
            (OutboundStage::Responded(response), Status::Success, _) if response.is_answered_by(token) => {
                return Ok(AuthState::Admitted(self.received.split_off(length)));
            }
            // The offer was signed with the ticket's key: that was the other member's proof.
            (OutboundStage::AcceptedOffer, Status::Success, _) => {
                return Ok(AuthState::Admitted(self.received.split_off(length)));
            }
            (_, Status::Success, _) => return Err(AuthError::NoMutualAuthentication),
            (_, Status::Error, _) => {
                return Err(AuthError::Refused);
            }
            (_, Status::InProgress, _) => return Err(AuthError::UnexpectedToken),
        };
        self.received.drain(..length);
        WAIT
    }

    pub(super) fn on_ticket(&mut self, news: TicketNews, context: &mut LinkContext<'_>) -> AuthResult {
        let token = news.map(|ticket| ticket.token.unwrap_or_default()).map_err(AuthError::Kerberos);
        match &self.stage {
            OutboundStage::FetchingTicket { preamble_bytes } => {
                send_first_token(preamble_bytes.clone(), &token?, context);
                self.stage = OutboundStage::SentTicket;
            }
            OutboundStage::CheckingOffer => {
                context.send(Status::InProgress, &token?);
                self.stage = OutboundStage::AcceptedOffer;
            }
            _ => {} // The connection has ended meanwhile.
        }
        WAIT
    }
}

/// Sends the preamble, where the port wants one, and the first token.
fn send_first_token(preamble_bytes: Bytes, token: &[u8], context: &mut LinkContext<'_>) {
    if !preamble_bytes.is_empty() {
        context.out.push(PeerEffect::Send { link: context.link, bytes: preamble_bytes });
    }
    context.send(Status::InProgress, token);
}
