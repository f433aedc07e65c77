//! This member calls another one, and proves who it is.
//!
//! ```text
//!   DIGEST-MD5   Silent -> Asked -challenge-> Answered -success, with the other's proof-> believed
//!   Kerberos     Silent -> Fetching -ticket-> Shown -offer-> Reading -acceptance-> Accepted -success-> believed
//! ```

use bytes::Bytes;
use ringkeeper_auth::sasl::{Account, Response, Service, TicketNews, TicketOrder};
use ringkeeper_wire::base::{Instant, PeerAddress};
use ringkeeper_wire::codec::proof::{self, Status};
use ringkeeper_wire::codec::vote::{Preamble, PreambleVersion};

use super::{Judged, Turn, Verdict, WAIT};
use crate::replica::PeerEffect;

/// How long a whole proof may take.
pub const PATIENCE_MS: u64 = 10_000;

/// How long after a refusal the replica hears of it. It would call again at once.
pub const PAUSE_MS: u64 = 1_000;

pub struct Calling {
    /// The host of the other member.
    pub host: String,
    step: Step,
    /// When the proof began, or was refused.
    since: Instant,
    heard: Vec<u8>,
    /// The replica's effects for this link, which wait for the end of the proof.
    pub held: Vec<PeerEffect>,
    /// The replica has closed the link, and wants no news.
    pub is_left: bool,
}

enum Step {
    /// There is no connection, or nothing to say.
    Silent,
    Asked,
    Answered(Response),
    /// This member's name waits with the ticket: a caller that is silent after its name is taken for one without a proof.
    Fetching {
        name: Bytes,
    },
    Shown,
    Reading,
    Accepted,
    Refused,
}

impl Calling {
    /// Of several addresses the last one names the host, as in ZooKeeper.
    pub fn new(to: &[PeerAddress], now: Instant) -> Calling {
        let host = to.last().map(|address| address.host.clone()).unwrap_or_default();
        Calling { host, step: Step::Silent, since: now, heard: Vec::new(), held: Vec::new(), is_left: false }
    }

    pub fn is_silent(&self) -> bool {
        matches!(self.step, Step::Silent)
    }

    pub fn is_proving(&self) -> bool {
        !matches!(self.step, Step::Silent | Step::Refused)
    }

    pub fn is_over(&self, now: Instant) -> bool {
        !self.is_silent() && now.millis_since(self.since) >= if self.is_proving() { PATIENCE_MS } else { PAUSE_MS }
    }

    pub fn hold(&mut self, effect: PeerEffect) {
        self.is_left |= matches!(effect, PeerEffect::Close { .. });
        self.held.push(effect);
    }

    pub fn on_refused(&mut self, now: Instant) {
        (self.step, self.since) = (Step::Refused, now);
    }

    /// The replica's first bytes. This member's name, if they begin with it, goes before the proof; the rest waits.
    pub fn begin(&mut self, mut bytes: Bytes, now: Instant, turn: &mut Turn<'_>) {
        let name = match Preamble::cut(&bytes) {
            Ok(Some((preamble, length))) if preamble.version != PreambleVersion::Legacy => bytes.split_to(length),
            _ => Bytes::new(),
        };
        if !bytes.is_empty() {
            self.held.push(PeerEffect::Send { link: turn.link, bytes });
        }
        self.since = now;
        if let Some(Account::Kerberos(keytab)) = &turn.settings.account {
            turn.order(TicketOrder::Call { service: turn.settings.service_at(&self.host, keytab) });
            self.step = Step::Fetching { name };
        } else {
            greet(name, b"", turn);
            self.step = Step::Asked;
        }
    }

    pub fn on_bytes(&mut self, bytes: &[u8], turn: &mut Turn<'_>) -> Judged {
        self.heard.extend_from_slice(bytes);
        let record = proof::cut(&self.heard, turn.settings.token_bytes_max()).map_err(|fault| fault.0)?;
        let Some((status, token, length)) = record else { return WAIT };
        self.step = match (&self.step, status, &turn.settings.account) {
            (Step::Asked, Status::InProgress, Some(Account::DigestMd5(user))) => {
                let response = Response::new(Service::MEMBERS, user.pair(), &turn.nonce(), token)?;
                turn.say(Status::InProgress, &response.token);
                Step::Answered(response)
            }
            (Step::Shown, Status::InProgress, _) => {
                turn.order(TicketOrder::Answer { offer: token.into() });
                Step::Reading
            }
            (Step::Answered(response), Status::Success, _) if response.is_answered_by(token) => {
                return Ok(Verdict::Believed(self.heard.split_off(length)));
            }
            // The offer was signed with the ticket's key: that was the other member's proof.
            (Step::Accepted, Status::Success, _) => return Ok(Verdict::Believed(self.heard.split_off(length))),
            (_, Status::Success, _) => return Err("the member does not prove who it is itself".into()),
            (_, Status::Error, _) => {
                return Err(
                    "the member refuses this one: compare its section QuorumServer with QuorumLearner here".into()
                );
            }
            (_, Status::InProgress, _) => return Err("the member sends a token where none is due".into()),
        };
        self.heard.drain(..length);
        WAIT
    }

    pub fn on_ticket(&mut self, news: TicketNews, turn: &mut Turn<'_>) -> Judged {
        let token = news.map(|ticket| ticket.token.unwrap_or_default());
        match &self.step {
            Step::Fetching { name } => {
                greet(name.clone(), &token?, turn);
                self.step = Step::Shown;
            }
            Step::Reading => {
                turn.say(Status::InProgress, &token?);
                self.step = Step::Accepted;
            }
            _ => {} // The connection has ended meanwhile.
        }
        WAIT
    }
}

/// Sends this member's name, where the port wants one, and the first token.
fn greet(name: Bytes, token: &[u8], turn: &mut Turn<'_>) {
    if !name.is_empty() {
        turn.out.push(PeerEffect::Send { link: turn.link, bytes: name });
    }
    turn.say(Status::InProgress, token);
}
