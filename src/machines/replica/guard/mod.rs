//! SASL on the links between members: a caller proves who it is before the replica hears it (quorum 17).
//!
//! ```text
//!   replica --effects--> Guard --effects--> sockets      a caller's bytes wait until the other member believes it
//!   replica <---news---- Guard <---news---- sockets      a stranger's bytes reach the replica only after its proof
//!                         | ^
//!            TicketOrder  v |  TicketNews                 Kerberos may block, so the driver asks its library
//! ```
//!
//! On the election port a caller first says its name, and then proves it. After the proof the guard forgets the link.
//!
//! Does not know: sockets, or the protocols that members speak after the proof.

mod inbound;
mod outbound;
mod settings;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use inbound::Called;
use outbound::Calling;
use ringkeeper_auth::sasl::{Nonces, TicketNews, TicketOrder};
use ringkeeper_wire::base::{Instant, LinkId, Throttle};
use ringkeeper_wire::codec::proof::{self, Status};
pub use settings::GuardSettings;

use super::{PeerEffect, PeerNews};

/// Lives on: the replication core.
pub struct Guard {
    settings: GuardSettings,
    nonces: Nonces,
    /// The links whose proof is not complete.
    links: BTreeMap<LinkId, Gate>,
    orders: Vec<(LinkId, TicketOrder)>,
    /// The caller whose proof was completed last.
    proven: Option<LinkId>,
    complaints: Throttle,
}

enum Gate {
    Calling(Calling),
    Called(Called),
}

/// The news that the replica gets in place of the guard's.
#[derive(PartialEq, Eq, Debug)]
pub enum Heard {
    /// The news itself.
    Same,
    Nothing,
    /// These bytes have come.
    Bytes(LinkId, Vec<u8>),
    Closed(LinkId),
}

/// How far a proof has come, with bytes for the replica.
enum Verdict {
    Wait(Vec<u8>),
    Believed(Vec<u8>),
}

/// Errors: the reason why the link ends.
type Judged = Result<Verdict, String>;

const WAIT: Judged = Ok(Verdict::Wait(Vec::new()));

/// The surroundings of one link while the guard handles one piece of news.
struct Turn<'a> {
    link: LinkId,
    settings: &'a GuardSettings,
    nonces: &'a Nonces,
    orders: &'a mut Vec<(LinkId, TicketOrder)>,
    out: &'a mut Vec<PeerEffect>,
}

impl Turn<'_> {
    fn say(&mut self, status: Status, token: &[u8]) {
        self.out.push(PeerEffect::Send { link: self.link, bytes: proof::encode(status, token) });
    }

    fn order(&mut self, order: TicketOrder) {
        self.orders.push((self.link, order));
    }

    /// No link has the number of an earlier one, so no nonce comes twice.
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
            orders: Vec::new(),
            proven: None,
            complaints: Throttle::new(5, 10_000),
        }
    }

    /// Keeps back the effects that must wait for a proof, and adds the proof's own.
    pub fn on_effects(&mut self, effects: &mut Vec<PeerEffect>, now: Instant) {
        let is_call = |effect: &PeerEffect| matches!(effect, PeerEffect::Dial { .. });
        if self.links.is_empty() && !effects.iter().any(is_call) {
            return;
        }
        for effect in std::mem::take(effects) {
            self.on_effect(effect, now, effects);
        }
    }

    fn on_effect(&mut self, effect: PeerEffect, now: Instant, out: &mut Vec<PeerEffect>) {
        let link = match &effect {
            PeerEffect::Dial { link, to, .. } => {
                if self.settings.account.is_some() {
                    self.links.insert(*link, Gate::Calling(Calling::new(to, now)));
                }
                return out.push(effect);
            }
            PeerEffect::Send { link, .. } | PeerEffect::TellDrained { link } | PeerEffect::Close { link } => *link,
            PeerEffect::AskOracle | PeerEffect::WriteEpoch { .. } | PeerEffect::WriteLists(_) => {
                return out.push(effect);
            }
            PeerEffect::Admit { hosts } => {
                let listed = &mut self.settings.hosts;
                listed.retain(|host| !hosts.contains(host));
                listed.extend_from_slice(hosts);
                return out.push(effect);
            }
        };
        let Some((gate, mut turn)) = self.gate(link, out) else { return out.push(effect) };
        match (gate, effect) {
            (Gate::Calling(calling), effect) if calling.is_proving() => calling.hold(effect),
            (_, effect @ PeerEffect::Close { .. }) => {
                if let Some(Gate::Called(called)) = self.forget(link) {
                    out.extend(called.held);
                }
                out.push(effect);
            }
            (Gate::Called(called), effect) => called.held.push(effect),
            (Gate::Calling(calling), PeerEffect::Send { bytes, .. }) if calling.is_silent() => {
                calling.begin(bytes, now, &mut turn);
            }
            (Gate::Calling(_), effect) => out.push(effect),
        }
    }

    /// Returns the news for the replica. The driver carries out `out` first, and does not show it to the guard.
    pub fn on_news(&mut self, news: &PeerNews<'_>, now: Instant, out: &mut Vec<PeerEffect>) -> Heard {
        match *news {
            PeerNews::Accepted { link, port, from } => {
                self.links.insert(link, Gate::Called(Called::new(from.ip(), port, now)));
                Heard::Same
            }
            PeerNews::Closed { link } => match self.links.get(&link) {
                Some(Gate::Calling(calling)) if !calling.is_silent() => {
                    if calling.is_proving() && !calling.is_left {
                        self.complain(link, "the member hangs up during the proof", now);
                    }
                    self.refuse(link, now)
                }
                _ => {
                    self.forget(link);
                    Heard::Same
                }
            },
            PeerNews::Bytes { link, bytes } => {
                let judged = match self.gate(link, out) {
                    None => return Heard::Same,
                    Some((Gate::Calling(calling), mut turn)) => calling.on_bytes(bytes, &mut turn),
                    Some((Gate::Called(called), mut turn)) => called.on_bytes(bytes, now, &mut turn),
                };
                self.conclude(link, judged, now, out)
            }
            _ => Heard::Same,
        }
    }

    /// The work for the Kerberos library that the last calls have caused.
    pub fn take_orders(&mut self) -> Vec<(LinkId, TicketOrder)> {
        std::mem::take(&mut self.orders)
    }

    /// The caller whose proof the last call has completed. Where none is required, others are believed, too.
    #[doc(hidden)]
    pub fn take_proven(&mut self) -> Option<LinkId> {
        self.proven.take()
    }

    /// The host that this member calls on a link whose proof is not complete.
    pub fn host_of(&self, link: LinkId) -> Option<&str> {
        match self.links.get(&link)? {
            Gate::Calling(calling) => Some(&calling.host),
            Gate::Called(_) => None,
        }
    }

    /// As [`Guard::on_news`], for the answer to an order.
    pub fn on_ticket(&mut self, link: LinkId, news: TicketNews, now: Instant, out: &mut Vec<PeerEffect>) -> Heard {
        let judged = match self.gate(link, out) {
            None => return Heard::Nothing,
            Some((Gate::Calling(calling), mut turn)) => calling.on_ticket(news, &mut turn),
            Some((Gate::Called(called), mut turn)) => called.on_ticket(news, &mut turn),
        };
        self.conclude(link, judged, now, out)
    }

    fn gate<'a>(&'a mut self, link: LinkId, out: &'a mut Vec<PeerEffect>) -> Option<(&'a mut Gate, Turn<'a>)> {
        let Guard { settings, nonces, links, orders, .. } = self;
        Some((links.get_mut(&link)?, Turn { link, settings, nonces, orders, out }))
    }

    fn conclude(&mut self, link: LinkId, judged: Judged, now: Instant, out: &mut Vec<PeerEffect>) -> Heard {
        let said = match judged {
            Ok(Verdict::Wait(said)) => said,
            Ok(Verdict::Believed(said)) => {
                if !self.open(link, out) {
                    return Heard::Nothing;
                }
                said
            }
            Err(why) => {
                self.complain(link, &why, now);
                out.push(PeerEffect::Close { link });
                return self.refuse(link, now);
            }
        };
        if said.is_empty() { Heard::Nothing } else { Heard::Bytes(link, said) }
    }

    fn complain(&mut self, link: LinkId, why: &str, now: Instant) {
        let (Some(gate), Some(left_out)) = (self.links.get(&link), self.complaints.allow(now)) else { return };
        let peer = match gate {
            Gate::Calling(calling) => calling.host.clone(),
            Gate::Called(called) => called.from.to_string(),
        };
        tracing::warn!(code = "RK3007", left_out, "no SASL with {peer}, so the connection between members ends: {why}");
    }

    /// Lets the effects go that have waited for the proof. Returns whether the replica still wants news of the link.
    fn open(&mut self, link: LinkId, out: &mut Vec<PeerEffect>) -> bool {
        let (held, is_wanted) = match self.forget(link) {
            Some(Gate::Calling(calling)) => (calling.held, !calling.is_left),
            Some(Gate::Called(called)) => {
                self.proven = called.is_proven.then_some(link);
                (called.held, true)
            }
            None => return false,
        };
        out.extend(held);
        is_wanted
    }

    /// The proof has failed, and the connection is gone.
    fn refuse(&mut self, link: LinkId, now: Instant) -> Heard {
        if let Some(Gate::Calling(calling)) = self.links.get_mut(&link)
            && !calling.is_left
        {
            calling.on_refused(now);
            return Heard::Nothing;
        }
        match self.forget(link) {
            Some(Gate::Called(_)) => Heard::Closed(link),
            _ => Heard::Nothing,
        }
    }

    fn forget(&mut self, link: LinkId) -> Option<Gate> {
        let gate = self.links.remove(&link)?;
        if self.settings.keytabs().next().is_some() {
            self.orders.push((link, TicketOrder::Forget));
        }
        Some(gate)
    }

    /// Returns the calls that are over: refused a while ago, or never answered. The driver closes each, and tells the replica where
    /// the flag says so. Before that it carries out `out`: the effects that waited for callers which prove nothing.
    pub fn take_over(&mut self, now: Instant, out: &mut Vec<PeerEffect>) -> Vec<(LinkId, bool)> {
        let is_due = |gate: &Gate| match gate {
            Gate::Called(called) => !self.settings.is_required && called.proves_nothing(now),
            Gate::Calling(calling) => calling.is_over(now),
        };
        let due: Vec<LinkId> = self.links.iter().filter(|(_, gate)| is_due(gate)).map(|(link, _)| *link).collect();
        let mut over = Vec::new();
        for link in due {
            if matches!(&self.links[&link], Gate::Calling(calling) if calling.is_proving()) {
                self.complain(link, "the member, or the KDC, does not answer", now);
            }
            match self.forget(link) {
                Some(Gate::Calling(calling)) => over.push((link, !calling.is_left)),
                Some(Gate::Called(called)) => out.extend(called.held),
                None => {}
            }
        }
        over
    }
}
