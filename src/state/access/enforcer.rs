//! Applies the access rules in enforce mode or report mode, tries the candidate rules, and records the refusals.

use std::sync::{Arc, Mutex, MutexGuard};

use ringkeeper_wire::base::{ErrorCode, Id, WallMs};

use super::refusals::{Port, Refusals, Refused};
use super::{AccessRules, Action, RecentRefusals, Refusal, RefusalTable, Requester};
use crate::tree::auth::AuthRules;

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum AccessMode {
    #[default]
    Enforce,
    /// Allows every request, and records the requests that `Enforce` would refuse.
    Report,
}

impl AccessMode {
    pub fn name(self) -> &'static str {
        match self {
            AccessMode::Enforce => "enforce",
            AccessMode::Report => "report",
        }
    }
}

/// The rules of one file, with what they have refused.
pub struct Recorded {
    pub rules: Arc<AccessRules>,
    refusals: Mutex<Refusals>,
}

/// A reader of the table holds its lock for this many rows at a time, because the shard waits for that lock.
const ROWS_PER_LOCK: usize = 16;

impl Recorded {
    fn refusals(&self) -> MutexGuard<'_, Refusals> {
        self.refusals.lock().expect("no holder panics")
    }

    pub fn table(&self) -> RefusalTable {
        let mut rows = Vec::new();
        loop {
            // Rows are only appended.
            let table = &self.refusals().table;
            rows.extend(table.rows[rows.len()..].iter().take(ROWS_PER_LOCK).cloned());
            if rows.len() == table.rows.len() {
                return RefusalTable { rows, ..*table };
            }
        }
    }

    /// The number of refusals since the last call, and the first of them.
    pub fn take_recent(&self) -> Option<(u64, Refusal)> {
        self.refusals().take_recent()
    }
}

/// Each shard has its own enforcer, so that shards do not contend for one table of refusals. The console uses a shard's
/// enforcer.
pub struct Enforcer {
    /// `ringkeeper.accessFile`.
    pub present: Option<Arc<Recorded>>,
    /// The mode of `present`.
    pub mode: AccessMode,
    /// `ringkeeper.accessCandidateFile`, which is only reported on.
    pub candidate: Option<Arc<Recorded>>,
    auth: AuthRules,
}

impl Enforcer {
    /// `rules` are the present and the candidate rules. The result is `None` if there are neither.
    ///
    /// Each file keeps those of its refusals in `old` that its new rules would refuse too. If a file is gone, the other
    /// file inherits them: a candidate is usually removed when its rules become the present ones.
    pub fn new(
        rules: [Option<Arc<AccessRules>>; 2],
        mode: AccessMode,
        old: Option<&Enforcer>,
        auth: &AuthRules,
        enforced_schemes: &[String],
        exists: &dyn Fn(&str) -> bool,
    ) -> Option<Enforcer> {
        let old = old.map_or([None; 2], |it| [it.present.as_ref(), it.candidate.as_ref()]);
        let [present, candidate] = [(0, 1), (1, 0)].map(|(own, other)| {
            let (new, orphan) = (rules[own].as_ref()?, old[other].filter(|_| rules[other].is_none()));
            if let Some(same) = old[own].filter(|it| it.rules == *new && orphan.is_none()) {
                return Some(same.clone());
            }
            let refuses_login =
                |who: &Requester<'_>| has_wrong_password(new, who) || !is_admitted(new, who, enforced_schemes);
            let mut refusals = Refusals::default();
            old[own].iter().chain(&orphan).for_each(|it| refusals.inherit(&it.refusals(), new, refuses_login, exists));
            Some(Arc::new(Recorded { rules: new.clone(), refusals: Mutex::new(refusals) }))
        });
        (present.is_some() || candidate.is_some()).then(|| Enforcer { present, mode, candidate, auth: auth.clone() })
    }

    /// The same rules and mode with empty tables, to judge requests that no client has sent.
    pub fn without_records(&self) -> Enforcer {
        let empty = |it: &Arc<Recorded>| Arc::new(Recorded { rules: it.rules.clone(), refusals: Mutex::default() });
        let (present, candidate) = (self.present.as_ref().map(empty), self.candidate.as_ref().map(empty));
        Enforcer { present, mode: self.mode, candidate, auth: self.auth.clone() }
    }

    /// The rules that really refuse requests.
    #[inline]
    pub fn enforced(&self) -> Option<&AccessRules> {
        self.present.as_ref().filter(|_| self.mode == AccessMode::Enforce).map(|it| &*it.rules)
    }

    /// The present rules, and then the candidate rules.
    #[inline]
    pub fn files(&self) -> impl Iterator<Item = &Recorded> {
        [&self.present, &self.candidate].into_iter().flatten().map(|it| &**it)
    }

    /// Runs `judge` on the candidate rules and the present rules. Returns the verdict of the enforced rules, if there
    /// are any.
    #[inline(always)]
    fn ask_all(&self, judge: impl Fn(&Recorded) -> Result<(), ErrorCode>) -> Result<(), ErrorCode> {
        if let Some(candidate) = &self.candidate {
            _ = judge(candidate);
        }
        self.present.as_deref().map_or(Ok(()), judge).or_else(|it| self.enforced().map_or(Ok(()), |_| Err(it)))
    }

    #[inline(never)]
    fn record(&self, file: &Recorded, requester: &Requester<'_>, port: Port, what: Refused<'_>) -> ErrorCode {
        let is_present = self.present.as_deref().is_some_and(|it| std::ptr::eq(it, file));
        let is_enforced = is_present && self.mode == AccessMode::Enforce;
        file.refusals().add(requester, port, what, &file.rules, is_enforced, &self.auth);
        ErrorCode::NoAuth
    }

    /// Returns the error for a forbidden request. A violation is recorded unless it has a
    /// [`AccessRules::harmless_answer`], for which `exists` tells whether the znode exists.
    #[inline(never)]
    pub fn check(
        &self,
        requester: &Requester<'_>,
        action: Action,
        path: &str,
        exists: &dyn Fn() -> bool,
    ) -> Result<(), ErrorCode> {
        let path = path.as_bytes();
        self.ask_all(|file| {
            file.rules.decide(requester, action, path).map_err(|denial| {
                let refuse =
                    || self.record(file, requester, Port::Client, Refused::Request(denial, action, Some(path)));
                file.rules.harmless_answer(requester, action, path, exists).unwrap_or_else(refuse)
            })
        })
    }

    /// Whether the rules allow an action that needs no error reply, such as sending a watch event. A violation is
    /// recorded.
    #[inline(never)]
    pub fn allows(&self, requester: &Requester<'_>, action: Action, path: &[u8]) -> bool {
        self.allows_at(Port::Client, requester, action, Some(path))
    }

    /// As [`Enforcer::allows`]. `path` is `None` for a request that reaches all znodes.
    #[inline]
    pub fn allows_at(&self, port: Port, requester: &Requester<'_>, action: Action, path: Option<&[u8]>) -> bool {
        let verdict = self.ask_all(|file| {
            let decision = match path {
                Some(path) => file.rules.decide(requester, action, path),
                None => file.rules.decide_everywhere(requester, action),
            };
            decision.map_err(|denial| self.record(file, requester, port, Refused::Request(denial, action, path)))
        });
        verdict.is_ok()
    }

    /// As [`Enforcer::allows`], but records nothing if it returns false. The caller must then repeat the check with a
    /// method that records the refusal.
    #[inline]
    pub fn allows_unless_refused(&self, requester: &Requester<'_>, action: Action, path: &[u8]) -> bool {
        match self.enforced() {
            Some(rules) if rules.decide(requester, action, path).is_err() => false,
            Some(_) if self.candidate.is_none() => true,
            _ => self.allows(requester, action, path),
        }
    }

    /// As [`Enforcer::allows`], but records nothing. Use it to repeat a check, or for a path that the client did not
    /// request.
    #[inline(never)]
    pub fn would_allow(&self, requester: &Requester<'_>, action: Action, path: &[u8]) -> bool {
        self.enforced().is_none_or(|rules| rules.decide(requester, action, path).is_ok())
    }

    /// Whether a login may proceed. `login` holds the identities that the login would add to the connection. It is
    /// refused if it names a user of the access file with a wrong password, unless it is the super user's login.
    pub fn allows_login(&self, port: Port, login: &Requester<'_>) -> bool {
        self.check_login(port, login, |rules| !has_wrong_password(rules, login))
    }

    /// As [`Enforcer::allows_login`], but records nothing.
    pub fn would_allow_login(&self, login: &Requester<'_>) -> bool {
        self.enforced().is_none_or(|rules| !has_wrong_password(rules, login))
    }

    /// Tightens ZooKeeper's requirement that clients log in with one of the `enforced` schemes.
    ///
    /// A digest login succeeds with any name and password. So if the access file lists users, a digest login counts
    /// only for a listed user with the right password. If the file has no table of users, or no scheme is enforced,
    /// this check adds nothing and returns true.
    #[inline(never)]
    pub fn admits(&self, port: Port, requester: &Requester<'_>, enforced: &[String]) -> bool {
        self.check_login(port, requester, |rules| is_admitted(rules, requester, enforced))
    }

    /// As [`Enforcer::admits`], but records nothing.
    pub fn would_admit(&self, requester: &Requester<'_>, enforced: &[String]) -> bool {
        self.enforced().is_none_or(|rules| is_admitted(rules, requester, enforced))
    }

    /// Whether [`Enforcer::admits`] would record nothing.
    #[inline(never)]
    pub fn has_checked_login(&self, requester: &Requester<'_>, enforced: &[String]) -> bool {
        self.files().all(|file| is_admitted(&file.rules, requester, enforced))
    }

    fn check_login(&self, port: Port, requester: &Requester<'_>, is_right: impl Fn(&AccessRules) -> bool) -> bool {
        let refuse = |file: &Recorded| Err(self.record(file, requester, port, Refused::Login));
        self.ask_all(|file| if is_right(&file.rules) { Ok(()) } else { refuse(file) }).is_ok()
    }

    /// When the rules in force last refused clients. New rules start afresh.
    pub fn recent_refusals(&self) -> Option<RecentRefusals> {
        self.enforced().and(self.present.as_ref()).map(|it| it.refusals().enforced)
    }

    pub fn on_tick(&self, now: WallMs) {
        self.files().for_each(|file| file.refusals().on_tick(now));
    }
}

fn has_wrong_password(rules: &AccessRules, login: &Requester<'_>) -> bool {
    !login.is_super() && login.ids.iter().any(|id| rules.check_password(id) == Some(false))
}

fn is_admitted(rules: &AccessRules, requester: &Requester<'_>, enforced: &[String]) -> bool {
    let is_checked = |id: &Id| id.scheme != "digest" || rules.check_password(id) == Some(true);
    enforced.is_empty()
        || rules.users().is_none()
        || requester.is_super()
        || requester.ids.iter().any(|id| enforced.iter().any(|scheme| *scheme == id.scheme) && is_checked(id))
}
