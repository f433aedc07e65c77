//! Fetches and renews the Kerberos tickets for other members in the background, so that an election needs no KDC.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, Weak};
use std::thread;
use std::time::{Duration, Instant};

use ringkeeper_auth::sasl::{GuardSettings, Keytab};
use ringkeeper_sys::gssapi::{KerberosCall, ServiceTicket};

/// A ticket is renewed after this fraction of its lifetime. The remainder covers an outage of the KDC.
const RENEWAL_LIFETIME_FRACTION: f64 = 0.25;
/// The bounds of the pause after a failed attempt. It grows with the length of the outage.
const PAUSE_MIN: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(30);
/// A renewal that has not succeeded after this long is reported.
const REPORTED_AFTER: Duration = Duration::from_secs(10);
/// How long a dial waits for a member's very first ticket, as at the start.
const FIRST_TICKET_WAIT: Duration = Duration::from_secs(5);
/// Limits the tickets for hosts outside the list of servers. A peer can ask this member to connect back to any host
/// name.
const UNLISTED_MAX: usize = 16;

pub(crate) struct MemberTickets {
    settings: GuardSettings,
    keytab: Keytab,
    /// The hosts that only this member's own line names. It needs no ticket for them.
    own_hosts: BTreeSet<String>,
    /// By principal. Each has a thread, so that the KDC's answer for one does not delay the others.
    services: Mutex<BTreeMap<String, Service>>,
    attempt_ended: Condvar,
}

#[derive(Default)]
struct Service {
    ticket: Option<Arc<ServiceTicket>>,
    /// Whether the list of servers names its host. Other tickets are not renewed.
    is_listed: bool,
    /// When the next attempt is due. `None` until the first one has ended.
    next_attempt: Option<Instant>,
    /// When the first attempt since the last success began.
    renewing_since: Option<Instant>,
    /// Why the last attempt failed.
    error: Option<String>,
}

impl Service {
    fn remaining(&self) -> Duration {
        self.ticket.as_ref().map_or(Duration::ZERO, |ticket| ticket.remaining())
    }
}

impl MemberTickets {
    /// `None` if this member does not log in by Kerberos. No thread starts yet.
    pub(crate) fn new(settings: &GuardSettings, own_hosts: BTreeSet<String>) -> Option<Arc<MemberTickets>> {
        Some(Arc::new(MemberTickets {
            keytab: settings.account.as_ref()?.keytab()?.clone(),
            settings: settings.clone(),
            own_hosts,
            services: Mutex::default(),
            attempt_ended: Condvar::new(),
        }))
    }

    fn services(&self) -> MutexGuard<'_, BTreeMap<String, Service>> {
        self.services.lock().expect("no holder panics")
    }

    /// From now on, tickets are kept for the members on these hosts.
    pub(crate) fn keep_for(self: &Arc<Self>, hosts: &[String]) {
        let is_wildcard = |host: &str| host.parse().is_ok_and(|ip: IpAddr| ip.is_unspecified());
        let others = hosts.iter().filter(|host| !self.own_hosts.contains(*host) && !is_wildcard(host));
        let listed = BTreeSet::from_iter(others.map(|host| self.settings.service_at(host, &self.keytab)));
        let mut services = self.services();
        listed.iter().for_each(|name| self.add(name, &mut services));
        services.iter_mut().for_each(|(name, service)| service.is_listed = listed.contains(name));
    }

    fn add(self: &Arc<Self>, name: &str, services: &mut BTreeMap<String, Service>) {
        if services.contains_key(name) {
            return;
        }
        let (tickets, owned) = (Arc::downgrade(self), name.to_owned());
        match thread::Builder::new().name("tickets".to_owned()).spawn(move || renew_while_needed(&tickets, &owned)) {
            Ok(_) => drop(services.insert(name.to_owned(), Service::default())),
            Err(error) => {
                tracing::warn!(code = "RK1302", %error, "cannot start the thread that renews a Kerberos ticket")
            }
        }
    }

    /// Starts a login to the principal `name` with the cached ticket. Also returns the first token.
    pub(crate) fn call(self: &Arc<Self>, name: &str) -> Result<(KerberosCall, Vec<u8>), String> {
        let mut services = self.services();
        if services.values().filter(|it| !it.is_listed).count() < UNLISTED_MAX {
            self.add(name, &mut services);
        }
        let is_new = |all: &mut BTreeMap<String, Service>| all.get(name).is_some_and(|it| it.next_attempt.is_none());
        let (services, _) =
            self.attempt_ended.wait_timeout_while(services, FIRST_TICKET_WAIT, is_new).expect("no holder panics");
        let (ticket, error) = services.get(name).map(|it| (it.ticket.clone(), it.error.clone())).unwrap_or_default();
        drop(services);
        let why = error.as_deref().unwrap_or("the KDC has not answered yet");
        let login = ticket.ok_or_else(|| format!("there is no ticket for {name}: {why}")).and_then(|it| it.call());
        login.inspect_err(|_| self.renew_soon(name))
    }

    /// A login has failed. The other member may have a new key, or the KDC may be back.
    pub(crate) fn renew_soon(&self, name: &str) {
        if let Some(next_attempt) = self.services().get_mut(name).and_then(|it| it.next_attempt.as_mut()) {
            *next_attempt = Instant::now();
        }
    }

    /// How many members' tickets cannot be renewed.
    pub(crate) fn failing_count(&self) -> i64 {
        let is_failing =
            |it: &&Service| it.is_listed && it.renewing_since.is_some_and(|at| at.elapsed() >= REPORTED_AFTER);
        self.services().values().filter(is_failing).count() as i64
    }

    /// The seconds until the first ticket expires. 0 if a ticket is missing, and -1 if none is needed.
    pub(crate) fn remaining_seconds(&self) -> i64 {
        self.services().values().filter(|it| it.is_listed).map(|it| it.remaining().as_secs() as i64).min().unwrap_or(-1)
    }

    /// Renews the ticket if that is due. Returns `None` after dropping a ticket that is no longer needed.
    fn renew_if_due(&self, name: &str) -> Option<()> {
        let mut services = self.services();
        let service = services.get_mut(name)?;
        // `next_attempt` uses the monotonic clock, which stops while the host is suspended. So a ticket can expire
        // before it is due, and is then renewed at once.
        let has_expired_unnoticed = service.error.is_none() && service.remaining().is_zero();
        if service.next_attempt.is_some_and(|next_attempt| Instant::now() < next_attempt) && !has_expired_unnoticed {
            return Some(());
        }
        if service.next_attempt.is_some() && !service.is_listed {
            // Drop the ticket only after unlocking. Its destructor reads files, and an event loop may be waiting
            // for the lock. The clone below has the same purpose.
            let _forgotten = services.remove(name);
            drop(services);
            return None;
        }
        let since = *service.renewing_since.get_or_insert_with(Instant::now);
        let _dropped_without_the_lock = service.ticket.clone();
        drop(services);

        let fetched = ServiceTicket::fetch(&self.keytab, name);

        let mut services = self.services();
        let service = services.get_mut(name)?;
        match fetched {
            Ok(ticket) => {
                if service.error.take().is_some() {
                    tracing::info!(service = name, "the Kerberos ticket for another member has been renewed");
                }
                service.next_attempt = Some(Instant::now() + ticket.remaining().mul_f64(RENEWAL_LIFETIME_FRACTION));
                (service.ticket, service.renewing_since) = (Some(Arc::new(ticket)), None);
            }
            Err(error) => {
                if service.is_listed && service.error.as_ref() != Some(&error) {
                    let valid_for_s = service.remaining().as_secs();
                    tracing::warn!(
                        code = "RK3011",
                        service = name,
                        valid_for_s,
                        error,
                        "cannot get a new Kerberos ticket for another member"
                    );
                }
                service.next_attempt = Some(Instant::now() + (since.elapsed() / 4).min(PAUSE_MAX));
                service.error = Some(error);
            }
        }
        self.attempt_ended.notify_all();
        Some(())
    }
}

fn renew_while_needed(tickets: &Weak<MemberTickets>, name: &str) {
    while tickets.upgrade().and_then(|tickets| tickets.renew_if_due(name)).is_some() {
        thread::sleep(PAUSE_MIN);
    }
}
