//! Adds SASL authentication to the links between members. A state machine, the [`Guard`], sits between the sockets and
//! the replica. It runs the login, and filters the events and effects that pass between them.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use ringkeeper_auth::sasl::TicketOrder;
use ringkeeper_machines::replica::{Effects, Guard, GuardSettings, GuardedNews, PeerEffect, PeerNews};
use ringkeeper_sys::gssapi::Acceptor;
use ringkeeper_sys::random;
use ringkeeper_wire::base::{LinkId, Now};

use super::{MemberTickets, Peers};
use crate::executor::engine::Poller;
use crate::executor::kerberos::{self, Logins, Side};
use crate::executor::wake::Wake;
use crate::peers::PeerReceiver;

/// The guard and its Kerberos threads: one for incoming logins, and one for each host that this member connects to. A
/// login that waits for the KDC thus delays no login with another host.
pub(crate) struct SaslGuard {
    guard: Guard,
    acceptor_thread: Option<Logins<LinkId>>,
    initiator_threads: BTreeMap<String, Logins<LinkId>>,
    pub(super) tickets: Option<Arc<MemberTickets>>,
}

impl SaslGuard {
    /// Fails if the keytab cannot be opened or a thread cannot be started.
    pub(crate) fn start(
        settings: &GuardSettings,
        tickets: Option<Arc<MemberTickets>>,
        executor: &Arc<Wake>,
    ) -> io::Result<SaslGuard> {
        let acceptor = settings.callers.keytab().map(Acceptor::open).transpose().map_err(io::Error::other)?;
        let start = |side| kerberos::start(side, executor.clone());
        let acceptor_thread = acceptor.map(|acceptor| start(Side::Accepts(Arc::new(acceptor)))).transpose()?;
        let mut initiator_threads = BTreeMap::new();
        // `tickets` is `None` if a library user built the `Setup`.
        let tickets = tickets.or_else(|| MemberTickets::new(settings, [].into()));
        if let Some(tickets) = &tickets {
            tickets.keep_for(&settings.hosts);
            for host in &settings.hosts {
                initiator_threads.insert(host.clone(), start(Side::Initiates(tickets.clone()))?);
            }
        }
        Ok(SaslGuard {
            guard: Guard::new(settings.clone(), random::nonces()),
            acceptor_thread,
            initiator_threads,
            tickets,
        })
    }

    /// Calls the guard, and hands its orders to the threads.
    ///
    /// `Judge` checks an incoming token. `Call` and `Answer` are the two steps of an outgoing login. `Forget` ends a
    /// login.
    pub(crate) fn ask<T>(&mut self, call: impl FnOnce(&mut Guard) -> T) -> T {
        let answer = call(&mut self.guard);
        for (link, order) in self.guard.take_orders() {
            let submit = |thread: &Logins<LinkId>| thread.submit((link, order.clone()));
            match order {
                TicketOrder::Judge { .. } => self.acceptor_thread.iter().for_each(submit),
                TicketOrder::Call { .. } | TicketOrder::Answer { .. } => {
                    // Use the thread for the link's host. When this member connects back to a peer, it uses the name
                    // that the peer gave, which may be unlisted. Such a login uses the first thread.
                    let host_thread = self.guard.host_of(link).and_then(|host| self.initiator_threads.get(host));
                    host_thread.or(self.initiator_threads.values().next()).into_iter().for_each(submit);
                }
                TicketOrder::Forget => self.threads().for_each(submit),
            }
        }
        answer
    }

    pub(crate) fn has_news(&self) -> bool {
        self.threads().any(Logins::has_news)
    }

    fn threads(&self) -> impl Iterator<Item = &Logins<LinkId>> {
        self.acceptor_thread.iter().chain(self.initiator_threads.values())
    }
}

impl Peers {
    pub(crate) fn with_sasl(self, guard: Option<SaslGuard>) -> Peers {
        Peers { guard, ..self }
    }

    /// Passes a link's event through the guard to the replica. The guard leaves the event unchanged (`Same`), consumes
    /// it (`Nothing`), or replaces it.
    pub(super) fn report_through_sasl(
        &mut self,
        replica: &mut impl PeerReceiver,
        news: PeerNews<'_>,
        poller: &Poller,
        now: Now,
        out: &mut Effects,
    ) {
        match self.with_sasl_guard(poller, now, |guard, guard_effects| guard.on_news(&news, now.mono, guard_effects)) {
            None | Some(GuardedNews::Same) => self.deliver(replica, news, now, out),
            Some(filtered) => self.report_filtered(replica, filtered, now, out),
        }
    }

    fn report_filtered(&mut self, replica: &mut impl PeerReceiver, filtered: GuardedNews, now: Now, out: &mut Effects) {
        // If an incoming link has just authenticated, the replica must learn of the link before it gets its bytes.
        if let Some(link) = self.guard.as_mut().and_then(|guarded| guarded.guard.take_proven()) {
            self.on_authenticated(link, replica, now, out);
        }
        match filtered {
            GuardedNews::Bytes(link, bytes) => self.deliver(replica, PeerNews::Bytes { link, bytes: &bytes }, now, out),
            GuardedNews::Closed(link) => self.deliver(replica, PeerNews::Closed { link }, now, out),
            GuardedNews::Same | GuardedNews::Nothing => {}
        }
    }

    /// Gives the guard the answers of Kerberos, and closes the dialled links whose login has failed.
    pub(super) fn poll_sasl(&mut self, replica: &mut impl PeerReceiver, poller: &Poller, now: Now, out: &mut Effects) {
        let Some(guarded) = &self.guard else { return };
        let tickets: Vec<_> = guarded.threads().flat_map(Logins::take_news).collect();
        for (link, news) in tickets {
            if let Some(filtered) = self.with_sasl_guard(poller, now, |guard, guard_effects| {
                guard.on_ticket(link, news, now.mono, guard_effects)
            }) {
                self.report_filtered(replica, filtered, now, out);
                self.carry_out(&mut out.peer, poller, now);
            }
        }
        // Take the outgoing links whose login is over without success: refused or timed out.
        let failed_logins =
            self.with_sasl_guard(poller, now, |guard, guard_effects| guard.take_over(now.mono, guard_effects));
        for (link, must_report) in failed_logins.unwrap_or_default() {
            self.close(link, now);
            if must_report {
                replica.on_dial_failed(link, "the SASL login was refused or not answered");
                self.report(replica, PeerNews::Closed { link }, poller, now, out);
            }
        }
    }

    /// Calls the guard, if there is one, and carries out its own effects.
    fn with_sasl_guard<T>(
        &mut self,
        poller: &Poller,
        now: Now,
        call: impl FnOnce(&mut Guard, &mut Vec<PeerEffect>) -> T,
    ) -> Option<T> {
        let mut guard_effects = Vec::new();
        let answer = self.guard.as_mut()?.ask(|guard| call(guard, &mut guard_effects));
        guard_effects.into_iter().for_each(|effect| self.perform(effect, poller, now));
        Some(answer)
    }
}
