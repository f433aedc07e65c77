//! Holds a shard's copy of the access rules (`ringkeeper.accessFile`), and checks watch events and logins against them.
//! Also counts and logs the refusals.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

use ringkeeper_state::access::{AccessMode, AccessRules, Action, Enforcer, Port, Refusal, Requester};
use ringkeeper_state::mail::metrics::{Extra, Metrics};
use ringkeeper_wire::base::{ConnId, Id, Instant, Now, Throttle};

use super::clients::conn::Conn;
use super::{Settings, Shard};

pub(crate) struct Access {
    /// Checks requests against the rules, and records the refusals. `None` if there is no access or candidate file.
    pub enforcer: Option<Arc<Enforcer>>,
    /// The connections whose requests wait for a late login, each with the end of its wait.
    pub awaiting_login: BTreeMap<ConnId, Instant>,
    /// By slot: whether the connection has opened its session since the recording of refusals began.
    seen_starts: Vec<bool>,
    log_throttle: Throttle,
    /// Refusals since the last log line.
    unlogged_refusals: u64,
}

impl Default for Access {
    fn default() -> Access {
        // Report mode may run for days, so a shard logs only six lines a minute.
        Access {
            enforcer: None,
            awaiting_login: BTreeMap::new(),
            seen_starts: Vec::new(),
            log_throttle: Throttle::new(6, 60_000),
            unlogged_refusals: 0,
        }
    }
}

#[inline]
pub(crate) fn requester<'a>(ids: &'a [Id], peer: &SocketAddr) -> Requester<'a> {
    Requester { ids, address: peer.ip() }
}

impl Access {
    /// Notes that a connection has got a new session, or has resumed one.
    pub(crate) fn on_session(&mut self, conn: ConnId, is_new: bool) {
        if self.enforcer.is_some() {
            let slot = conn.slot as usize;
            self.seen_starts.resize(self.seen_starts.len().max(slot + 1), false);
            self.seen_starts[slot] = is_new;
        }
    }

    pub(crate) fn is_start_seen(&self, conn: ConnId) -> bool {
        self.seen_starts.get(conn.slot as usize) == Some(&true)
    }

    /// Whether the client may get an event of `path`.
    #[inline]
    pub(crate) fn allows_event(&self, c: &Conn, path: &str) -> bool {
        self.enforcer.as_ref().is_none_or(|it| it.allows(&requester(&c.ids, &c.peer), Action::Read, path.as_bytes()))
    }

    /// As [`Access::allows_event`], without recording a refusal.
    pub(crate) fn would_allow_event(&self, c: &Conn, path: &str) -> bool {
        self.enforcer
            .as_ref()
            .is_none_or(|it| it.would_allow(&requester(&c.ids, &c.peer), Action::Read, path.as_bytes()))
    }

    /// Whether the client has the login that `enforce.auth.schemes` demands for a request.
    #[inline(always)]
    pub(crate) fn check_required_login(&self, settings: &Settings, c: &Conn) -> bool {
        settings.enforced_schemes.is_empty()
            || self.has_login(settings, c, |it, who, enforced| it.admits(Port::Client, who, enforced))
    }

    /// As [`Access::check_required_login`], without recording a refusal.
    #[inline(always)]
    pub(crate) fn would_accept_login(&self, settings: &Settings, c: &Conn) -> bool {
        settings.enforced_schemes.is_empty() || self.has_login(settings, c, Enforcer::would_admit)
    }

    /// Whether the client really has the required login. Unlike [`Access::check_required_login`], this makes no
    /// exception for report mode and records nothing.
    #[inline(always)]
    pub(crate) fn has_checked_login(&self, settings: &Settings, c: &Conn) -> bool {
        settings.enforced_schemes.is_empty() || self.has_login(settings, c, Enforcer::has_checked_login)
    }

    /// Whether the client has an identity of a required scheme. Any password yields a digest identity, so with access
    /// rules `check` also verifies it against the users in the access file.
    #[inline(never)]
    fn has_login(
        &self,
        settings: &Settings,
        c: &Conn,
        check: fn(&Enforcer, &Requester<'_>, &[String]) -> bool,
    ) -> bool {
        settings.admits(&c.ids)
            && self
                .enforcer
                .as_ref()
                .is_none_or(|it| check(it, &requester(&c.ids, &c.peer), &settings.enforced_schemes))
    }

    /// Counts and logs the refusals of the present rules since the last call. The log does not name their paths,
    /// because its readers may not be allowed to see them.
    pub(crate) fn log_refusals(&mut self, metrics: &mut Metrics, now: Instant) {
        let Some(enforcer) = &self.enforcer else { return };
        let Some((count, Refusal { identity, address, subtree, permission, .. })) =
            enforcer.present.as_ref().and_then(|it| it.take_recent())
        else {
            return;
        };
        metrics.count_extra_by(Extra::AccessRefusals, count);
        self.unlogged_refusals += count;
        if self.log_throttle.allow(now).is_some() {
            let left_out = std::mem::take(&mut self.unlogged_refusals) - 1;
            let verb = if enforcer.mode == AccessMode::Report { "would refuse" } else { "refused" };
            tracing::warn!(code = "RK4010", identity, %address, subtree, permission, left_out, "the access rules {verb} a client");
        }
    }
}

impl Shard {
    /// Applies the present and the candidate rules to all later requests and events, also on open connections.
    pub fn load_access_rules(&mut self, rules: [Option<Arc<AccessRules>>; 2], mode: AccessMode, now: Now) {
        let (access, Settings { auth, enforced_schemes, .. }) = (&mut self.clients.access, &self.settings);
        access.log_refusals(&mut self.counters.metrics, now.mono);
        // An additional file begins with no records.
        if rules.iter().flatten().count() > access.enforcer.as_ref().map_or(0, |it| it.files().count()) {
            access.seen_starts.clear();
        }
        let exists = |path: &str| self.committed.tree.get(path).is_some();
        access.enforcer =
            Enforcer::new(rules, mode, access.enforcer.as_deref(), auth, enforced_schemes, &exists).map(Arc::new);
        // A client may be refused before the next tick.
        access.enforcer.iter().for_each(|it| it.on_tick(now.wall));
    }

    pub fn enforcer(&self) -> Option<Arc<Enforcer>> {
        self.clients.access.enforcer.clone()
    }
}
