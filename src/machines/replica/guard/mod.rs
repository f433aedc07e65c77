//! SASL on the links between members: a peer authenticates before its bytes reach the replica (quorum 17).
//!
//! ```text
//!   replica --effects--> Guard --effects--> sockets    outbound bytes wait until the other member accepts us
//!   replica <---news---- Guard <---news---- sockets    inbound bytes wait until the peer has authenticated
//!                         | ^
//!            TicketOrder  v |  TicketNews               Kerberos may block, so the driver asks its library
//! ```
//!
//! On the election port, the caller first sends its preamble, and then authenticates. After the SASL exchange (the
//! *proof*), the guard passes all traffic of the link through. The guard does no I/O itself.

mod inbound;
mod outbound;
mod settings;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use inbound::Inbound;
use outbound::Outbound;
use ringkeeper_auth::sasl::{Nonces, TicketNews, TicketOrder};
use ringkeeper_wire::base::{Instant, LinkId, Throttle};
use ringkeeper_wire::codec::Malformed;
use ringkeeper_wire::codec::proof::{self, Status};
pub use settings::GuardSettings;

use super::{PeerEffect, PeerNews};

/// Sits between the replica and its peer sockets, and authenticates each new link.
pub struct Guard {
    settings: GuardSettings,
    nonces: Nonces,
    /// The links whose proof is not complete.
    links: BTreeMap<LinkId, Handshake>,
    /// Requests for the Kerberos library that the driver has not taken yet.
    kerberos_requests: Vec<(LinkId, TicketOrder)>,
    /// The inbound link that authenticated last, until the driver takes it.
    last_authenticated: Option<LinkId>,
    failure_log: Throttle,
}

enum Handshake {
    Outbound(Outbound),
    Inbound(Inbound),
}

/// The event that the driver passes on to the replica, after the guard has seen the original event.
#[derive(PartialEq, Eq, Debug)]
pub enum GuardedNews {
    /// The original event, unchanged.
    Same,
    Nothing,
    /// These received bytes, without the SASL tokens.
    Bytes(LinkId, Vec<u8>),
    Closed(LinkId),
}

/// The state of a link's SASL exchange after an event. Each variant holds received bytes that the replica may now read.
enum AuthState {
    /// The exchange is not complete. The bytes are empty, or the caller's preamble if SASL is optional.
    Wait(Vec<u8>),
    /// The peer has been accepted. The bytes are all that the guard had held back, without the SASL tokens.
    Admitted(Vec<u8>),
}

/// Why the authentication of a link has failed.
#[derive(Debug, thiserror::Error)]
enum AuthError {
    #[error("{0}")]
    Malformed(Malformed),
    /// DIGEST-MD5 has rejected a token.
    #[error("{0}")]
    Digest(&'static str),
    /// With the message of the Kerberos library.
    #[error("{0}")]
    Kerberos(String),
    // Errors on inbound links.
    #[error("the peer sent more data before its token was answered")]
    TokenTooEarly,
    #[error("the peer did not authenticate, but quorum.auth.serverRequireSasl is set")]
    NotAuthenticated,
    #[error("{principal} asked to be authorized under another name")]
    Impersonation { principal: String },
    #[error("the principal {principal} names no host in the list of servers")]
    UnlistedHost { principal: String },
    // Errors on outbound links.
    #[error("the member reported success without authenticating itself")]
    NoMutualAuthentication,
    #[error(
        "the member rejected this server's credentials; compare its JAAS section QuorumServer with this server's \
         QuorumLearner"
    )]
    Refused,
    #[error("the member sent an unexpected token")]
    UnexpectedToken,
    #[error("the member closed the connection during authentication")]
    ClosedByPeer,
    #[error("the member, or the KDC, does not answer")]
    TimedOut,
}

type AuthResult = Result<AuthState, AuthError>;

const WAIT: AuthResult = Ok(AuthState::Wait(Vec::new()));

/// The parts of the guard that one link needs while it handles one event.
struct LinkContext<'a> {
    link: LinkId,
    settings: &'a GuardSettings,
    nonces: &'a Nonces,
    kerberos_requests: &'a mut Vec<(LinkId, TicketOrder)>,
    out: &'a mut Vec<PeerEffect>,
}

impl LinkContext<'_> {
    fn send(&mut self, status: Status, token: &[u8]) {
        self.out.push(PeerEffect::Send { link: self.link, bytes: proof::encode(status, token) });
    }

    fn request_kerberos(&mut self, order: TicketOrder) {
        self.kerberos_requests.push((self.link, order));
    }

    /// Link ids are never reused, so each nonce is unique.
    fn nonce(&self) -> String {
        self.nonces.of(u128::from(self.link.0))
    }
}

impl Guard {
    pub fn new(settings: GuardSettings, nonces: Nonces) -> Guard {
        Guard {
            settings,
            nonces,
            links: BTreeMap::new(),
            kerberos_requests: Vec::new(),
            last_authenticated: None,
            failure_log: Throttle::new(5, 10_000),
        }
    }

    /// Removes and holds the effects that must wait for authentication, and adds the SASL messages.
    pub fn on_effects(&mut self, effects: &mut Vec<PeerEffect>, now: Instant) {
        let is_outbound_connect = |effect: &PeerEffect| matches!(effect, PeerEffect::Dial { .. });
        if self.links.is_empty() && !effects.iter().any(is_outbound_connect) {
            return;
        }
        for effect in std::mem::take(effects) {
            self.on_effect(effect, now, effects);
        }
    }

    fn on_effect(&mut self, effect: PeerEffect, now: Instant, out: &mut Vec<PeerEffect>) {
        let link = match &effect {
            PeerEffect::Dial { link, to, .. } => {
                // Without credentials of its own, this member does not authenticate on outbound links.
                if self.settings.account.is_some() {
                    self.links.insert(*link, Handshake::Outbound(Outbound::new(to, now)));
                }
                return out.push(effect);
            }
            PeerEffect::Send { link, .. } | PeerEffect::TellDrained { link } | PeerEffect::Close { link } => *link,
            PeerEffect::AskOracle | PeerEffect::WriteEpoch { .. } | PeerEffect::WriteLists(_) => {
                return out.push(effect);
            }
            PeerEffect::Admit { servers } => {
                let hosts = ringkeeper_zab::Member::hosts_of(servers);
                // Kerberos principals of these hosts now count as members.
                let listed = &mut self.settings.hosts;
                listed.retain(|host| !hosts.contains(host));
                listed.extend(hosts);
                return out.push(effect);
            }
        };
        let Some((handshake, mut context)) = self.handshake(link, out) else { return out.push(effect) };
        match (handshake, effect) {
            // Even a close waits for the proof, so that the bytes before it are still delivered.
            (Handshake::Outbound(outbound), effect) if outbound.is_authenticating() => outbound.hold(effect),
            (_, effect @ PeerEffect::Close { .. }) => {
                if let Some(Handshake::Inbound(inbound)) = self.remove_handshake(link) {
                    out.extend(inbound.held_effects);
                }
                out.push(effect);
            }
            (Handshake::Inbound(inbound), effect) => inbound.held_effects.push(effect),
            // The replica's first bytes on an outbound link start the proof.
            (Handshake::Outbound(outbound), PeerEffect::Send { bytes, .. }) if outbound.is_idle() => {
                outbound.begin(bytes, now, &mut context);
            }
            (Handshake::Outbound(_), effect) => out.push(effect),
        }
    }

    /// Returns the news for the replica. The driver first carries out `out`, without passing it to `on_effects`.
    pub fn on_news(&mut self, news: &PeerNews<'_>, now: Instant, out: &mut Vec<PeerEffect>) -> GuardedNews {
        match *news {
            PeerNews::Accepted { link, port, from } => {
                self.links.insert(link, Handshake::Inbound(Inbound::new(from.ip(), port, now)));
                GuardedNews::Same
            }
            PeerNews::Closed { link } => match self.links.get(&link) {
                Some(Handshake::Outbound(outbound)) if !outbound.is_idle() => {
                    if outbound.is_authenticating() && !outbound.is_closed_by_replica {
                        self.log_failure(link, &AuthError::ClosedByPeer, now);
                    }
                    self.on_auth_failed(link, now)
                }
                _ => {
                    self.remove_handshake(link);
                    GuardedNews::Same
                }
            },
            PeerNews::Bytes { link, bytes } => {
                let result = match self.handshake(link, out) {
                    None => return GuardedNews::Same,
                    Some((Handshake::Outbound(outbound), mut context)) => outbound.on_bytes(bytes, &mut context),
                    Some((Handshake::Inbound(inbound), mut context)) => inbound.on_bytes(bytes, now, &mut context),
                };
                self.on_auth_result(link, result, now, out)
            }
            _ => GuardedNews::Same,
        }
    }

    /// The work for the Kerberos library that the last calls have caused.
    pub fn take_orders(&mut self) -> Vec<(LinkId, TicketOrder)> {
        std::mem::take(&mut self.kerberos_requests)
    }

    /// Returns the inbound link that has just authenticated. If SASL is optional, other links are admitted too.
    pub fn take_proven(&mut self) -> Option<LinkId> {
        self.last_authenticated.take()
    }

    /// The remote host of an outbound link that has not authenticated yet.
    pub fn host_of(&self, link: LinkId) -> Option<&str> {
        match self.links.get(&link)? {
            Handshake::Outbound(outbound) => Some(&outbound.host),
            Handshake::Inbound(_) => None,
        }
    }

    /// Like [`Guard::on_news`], for a result from the Kerberos library.
    pub fn on_ticket(
        &mut self,
        link: LinkId,
        news: TicketNews,
        now: Instant,
        out: &mut Vec<PeerEffect>,
    ) -> GuardedNews {
        let result = match self.handshake(link, out) {
            None => return GuardedNews::Nothing,
            Some((Handshake::Outbound(outbound), mut context)) => outbound.on_ticket(news, &mut context),
            Some((Handshake::Inbound(inbound), mut context)) => inbound.on_ticket(news, &mut context),
        };
        self.on_auth_result(link, result, now, out)
    }

    fn handshake<'a>(
        &'a mut self,
        link: LinkId,
        out: &'a mut Vec<PeerEffect>,
    ) -> Option<(&'a mut Handshake, LinkContext<'a>)> {
        let Guard { settings, nonces, links, kerberos_requests, .. } = self;
        Some((links.get_mut(&link)?, LinkContext { link, settings, nonces, kerberos_requests, out }))
    }

    /// Acts on the result of one step of a proof, and returns the event for the replica.
    fn on_auth_result(
        &mut self,
        link: LinkId,
        result: AuthResult,
        now: Instant,
        out: &mut Vec<PeerEffect>,
    ) -> GuardedNews {
        let bytes = match result {
            Ok(AuthState::Wait(bytes)) => bytes,
            Ok(AuthState::Admitted(bytes)) => {
                if !self.flush_held_effects(link, out) {
                    return GuardedNews::Nothing;
                }
                bytes
            }
            Err(error) => {
                self.log_failure(link, &error, now);
                out.push(PeerEffect::Close { link });
                return self.on_auth_failed(link, now);
            }
        };
        if bytes.is_empty() { GuardedNews::Nothing } else { GuardedNews::Bytes(link, bytes) }
    }

    fn log_failure(&mut self, link: LinkId, error: &AuthError, now: Instant) {
        let (Some(handshake), Some(left_out)) = (self.links.get(&link), self.failure_log.allow(now)) else { return };
        let peer = match handshake {
            Handshake::Outbound(outbound) => outbound.host.clone(),
            Handshake::Inbound(inbound) => inbound.from.to_string(),
        };
        tracing::warn!(code = "RK3007", left_out, "SASL authentication with member {peer} failed: {error}");
    }

    /// Releases the effects that have waited for the proof. Returns whether the replica still wants news of the link.
    fn flush_held_effects(&mut self, link: LinkId, out: &mut Vec<PeerEffect>) -> bool {
        let (held_effects, is_wanted) = match self.remove_handshake(link) {
            Some(Handshake::Outbound(outbound)) => (outbound.held_effects, !outbound.is_closed_by_replica),
            Some(Handshake::Inbound(inbound)) => {
                self.last_authenticated = inbound.is_authenticated.then_some(link);
                (inbound.held_effects, true)
            }
            None => return false,
        };
        out.extend(held_effects);
        is_wanted
    }

    /// Handles a failed proof, after the connection has closed. For an outbound link, `take_over` reports the failure
    /// later, because the replica would reconnect at once.
    fn on_auth_failed(&mut self, link: LinkId, now: Instant) -> GuardedNews {
        if let Some(Handshake::Outbound(outbound)) = self.links.get_mut(&link)
            && !outbound.is_closed_by_replica
        {
            outbound.on_refused(now);
            return GuardedNews::Nothing;
        }
        match self.remove_handshake(link) {
            Some(Handshake::Inbound(_)) => GuardedNews::Closed(link),
            _ => GuardedNews::Nothing,
        }
    }

    /// Removes the link's handshake. With Kerberos, also has the library drop its state for the link.
    fn remove_handshake(&mut self, link: LinkId) -> Option<Handshake> {
        let handshake = self.links.remove(&link)?;
        if self.settings.keytabs().next().is_some() {
            self.kerberos_requests.push((link, TicketOrder::Forget));
        }
        Some(handshake)
    }

    /// Handles the timers. Returns the outbound links that are *over*: their proof has timed out, or was refused
    /// `RETRY_DELAY_MS` ago. The driver closes each link, and notifies the replica if the link's flag is true.
    ///
    /// If SASL is optional, this also admits the callers that have sent no token in time. Their held output goes to
    /// `out`, which the driver carries out first.
    pub fn take_over(&mut self, now: Instant, out: &mut Vec<PeerEffect>) -> Vec<(LinkId, bool)> {
        let is_due = |handshake: &Handshake| match handshake {
            Handshake::Inbound(inbound) => !self.settings.is_required && inbound.is_silent_too_long(now),
            Handshake::Outbound(outbound) => outbound.is_timer_expired(now),
        };
        let due: Vec<LinkId> =
            self.links.iter().filter(|(_, handshake)| is_due(handshake)).map(|(link, _)| *link).collect();
        let mut expired = Vec::new();
        for link in due {
            if matches!(&self.links[&link], Handshake::Outbound(outbound) if outbound.is_authenticating()) {
                self.log_failure(link, &AuthError::TimedOut, now);
            }
            match self.remove_handshake(link) {
                Some(Handshake::Outbound(outbound)) => expired.push((link, !outbound.is_closed_by_replica)),
                Some(Handshake::Inbound(inbound)) => out.extend(inbound.held_effects),
                None => {}
            }
        }
        expired
    }
}
