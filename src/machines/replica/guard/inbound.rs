//! A stranger calls this member, and proves that it is a member too.

use std::net::IpAddr;

use ringkeeper_auth::sasl::{Mechanism, Progress, Service, Ticket, TicketNews, TicketOrder, answer};
use ringkeeper_wire::base::Instant;
use ringkeeper_wire::codec::proof::{self, Status};
use ringkeeper_wire::codec::vote::Preamble;

use super::{Judged, Turn, Verdict, WAIT};
use crate::replica::{PeerEffect, PeerPort};

/// How long a caller that has said its name may take to begin its proof. Both come together.
pub const PROOF_MS: u64 = 250;

pub struct Called {
    pub from: IpAddr,
    /// The caller still has to say its name, which comes before the proof.
    is_nameless: bool,
    progress: Progress,
    pub is_proven: bool,
    /// The Kerberos library has a token of the caller.
    is_being_judged: bool,
    heard: Vec<u8>,
    /// The caller's bytes before its proof.
    name: Vec<u8>,
    /// The replica's effects for this link. Where no proof is required, the replica hears the name at once and may answer; a caller
    /// that proves who it is wants the answers to its proof first.
    pub held: Vec<PeerEffect>,
    /// When the caller last spoke.
    since: Instant,
}

/// The answer to a good token, and whether the proof is complete. Errors: why the caller is not believed.
type Answer = Result<(Vec<u8>, bool), String>;

impl Called {
    pub fn new(from: IpAddr, port: PeerPort, now: Instant) -> Called {
        Called {
            from: from.to_canonical(),
            is_nameless: port == PeerPort::Election,
            progress: Progress::default(),
            is_proven: false,
            is_being_judged: false,
            heard: Vec::new(),
            name: Vec::new(),
            held: Vec::new(),
            since: now,
        }
    }

    /// Whether the replica has waited long enough for a proof that has not begun.
    pub fn proves_nothing(&self, now: Instant) -> bool {
        self.progress == Progress::default() && !self.held.is_empty() && now.millis_since(self.since) >= PROOF_MS
    }

    pub fn on_bytes(&mut self, bytes: &[u8], now: Instant, turn: &mut Turn<'_>) -> Judged {
        self.heard.extend_from_slice(bytes);
        self.since = now;
        if self.is_nameless {
            let Some((_, length)) = Preamble::cut(&self.heard).map_err(|fault| fault.0)? else { return WAIT };
            self.name = self.heard.drain(..length).collect();
            self.is_nameless = false;
        }
        while !self.heard.is_empty() {
            if self.is_being_judged {
                return Err("the caller does not wait for the answer to its token".into());
            }
            if !proof::may_begin(&self.heard) {
                return self.fail("the caller does not prove who it is (quorum.auth.serverRequireSasl)".into(), turn);
            }
            let record = proof::cut(&self.heard, turn.settings.token_bytes_max()).map_err(|fault| fault.0)?;
            let Some((_, token, length)) = record else { break };
            let token: Box<[u8]> = token.into();
            self.heard.drain(..length);
            if let believed @ Verdict::Believed(_) = self.on_token(token, turn)? {
                return Ok(believed);
            }
        }
        // Where no proof is required, a name may be all that comes for a while.
        if turn.settings.is_required { WAIT } else { Ok(Verdict::Wait(std::mem::take(&mut self.name))) }
    }

    fn on_token(&mut self, token: Box<[u8]>, turn: &mut Turn<'_>) -> Judged {
        let Mechanism::DigestMd5(users) = &turn.settings.callers else {
            (self.progress, self.is_being_judged) = (Progress::Challenged, true);
            turn.order(TicketOrder::Judge { token });
            return WAIT;
        };
        let reply = answer(&mut self.progress, Service::MEMBERS, users, &turn.nonce(), &token);
        self.reply(reply.map(|reply| (reply.token, reply.user.is_some())).map_err(String::from), turn)
    }

    pub fn on_ticket(&mut self, news: TicketNews, turn: &mut Turn<'_>) -> Judged {
        self.is_being_judged = false;
        let answer = news.and_then(|Ticket { token, client }| {
            client.iter().try_for_each(|(principal, wanted)| turn.settings.admit(principal, wanted))?;
            Ok((token.unwrap_or_default(), client.is_some()))
        });
        self.reply(answer, turn)
    }

    fn reply(&mut self, answer: Answer, turn: &mut Turn<'_>) -> Judged {
        match answer {
            Ok((token, false)) => {
                turn.say(Status::InProgress, &token);
                WAIT
            }
            Ok((token, true)) => {
                turn.say(Status::Success, &token);
                self.is_proven = true;
                Ok(self.let_in())
            }
            Err(why) => {
                turn.say(Status::Error, b"");
                self.fail(why, turn)
            }
        }
    }

    /// The caller has no good proof. It is let in unless a proof is required.
    fn fail(&mut self, why: String, turn: &Turn<'_>) -> Judged {
        if turn.settings.is_required { Err(why) } else { Ok(self.let_in()) }
    }

    /// The replica hears all bytes of the caller but its proof.
    fn let_in(&mut self) -> Verdict {
        Verdict::Believed([std::mem::take(&mut self.name), std::mem::take(&mut self.heard)].concat())
    }
}
