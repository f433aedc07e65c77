//! Records the requests that the access rules have refused, or would refuse, by client and rule. The table is bounded,
//! because unauthenticated clients can cause refusals.

use std::collections::BTreeMap;
use std::hash::BuildHasher;
use std::net::IpAddr;

use foldhash::fast::FixedState;
use ringkeeper_wire::base::limits::{ACCESS_REFUSAL_ROWS_MAX, ACCESS_REFUSAL_ROWS_PER_ADDRESS_MAX};
use ringkeeper_wire::base::{Id, WallMs, path};

use super::paths::{RefusedPath, RefusedPaths};
use super::{AccessRules, Action, Denial, RecentRefusals, Requester};
use crate::tree::auth::AuthRules;
use crate::writers::name_of;

const IDENTITY_BYTES_MAX: usize = 300;
/// A row keeps a client's first identities, up to this size.
const IDS_BYTES_MAX: usize = 1024;

const LOGIN: &str = "login";

/// The port at which a request came in.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Port {
    Client,
    Admin,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Refusal {
    /// The client's logins without their hashes, such as `digest:billing`, or `anonymous`. The client chooses this text.
    pub identity: String,
    /// With the hashes of digest logins. A digest login without a user name is left out, because it is all secret.
    pub ids: Vec<Id>,
    pub address: IpAddr,
    pub port: Port,
    /// The path of the rule that refused the request. `None` if a login was refused.
    pub subtree: Option<String>,
    /// `create`, `delete`, `read`, `write`, `admin`, or `login`.
    pub permission: &'static str,
    /// Includes the requests whose path was not kept.
    pub count: u64,
    pub paths: RefusedPaths,
    /// Some of the requests were really refused, and not only reported.
    pub was_enforced: bool,
    pub first: WallMs,
    pub last: WallMs,
    /// A hash of all the client's identities.
    ids_hash: u64,
}

impl Refusal {
    pub fn count_without_path(&self) -> u64 {
        self.count.saturating_sub(self.paths.as_slice().iter().map(|it| it.count).sum())
    }

    fn requester(&self) -> Requester<'_> {
        Requester { ids: &self.ids, address: self.address }
    }
}

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct RefusalTable {
    /// The same user can appear in two rows, if clients used different passwords.
    pub rows: Vec<Refusal>,
    /// The number of refusals that did not fit into the table.
    pub unlisted: u64,
    /// When the recording began.
    pub since: WallMs,
    /// When the rules last changed.
    pub rules_since: WallMs,
}

/// What the rules have refused.
#[derive(Clone, Copy)]
pub(super) enum Refused<'a> {
    Login,
    /// The path is `None` for a request that reaches all znodes.
    Request(Denial, Action, Option<&'a [u8]>),
}

/// A hash of the client's identities, the port, the rule, and the permission.
type RowKey = (u64, Port, Option<Denial>, &'static str);

#[derive(Default)]
pub(super) struct Refusals {
    pub table: RefusalTable,
    /// The indexes in `table.rows`. A client can choose identities whose hashes collide, so a key may have several.
    row_indexes: BTreeMap<IpAddr, BTreeMap<RowKey, Vec<usize>>>,
    /// The number of refusals since [`Refusals::take_recent`], and the first of them.
    recent: Option<(u64, Refusal)>,
    /// The refusals that may keep an application from working. Both the warning and the alert follow from them. They
    /// are those that were enforced at the client port, except reads of the list of members: `status` and Curator try
    /// such a read with every session, and go on with their own addresses if it fails.
    pub enforced: RecentRefusals,
    /// The time of the last tick. Zero before the first one.
    now: WallMs,
}

impl Refusals {
    pub(super) fn add(
        &mut self,
        requester: &Requester<'_>,
        port: Port,
        what: Refused,
        rules: &AccessRules,
        is_enforced: bool,
        auth: &AuthRules,
    ) {
        let (denial, permission) = match what {
            Refused::Login => (None, LOGIN),
            Refused::Request(denial, action, _) => (Some(denial), action.permission_name()),
        };
        let (address, ids_hash) = (requester.address.to_canonical(), FixedState::default().hash_one(requester.ids));
        let now = self.now;
        let reads_list = matches!(what, Refused::Request(_, Action::Read, Some(it)) if it == path::CONFIG.as_bytes());
        if is_enforced && port == Port::Client && !reads_list {
            self.enforced.add(now);
        }
        let new_row = || Refusal {
            identity: identity(requester, auth),
            ids: kept_ids(requester, auth),
            address,
            port,
            subtree: denial.map(|it| rules.subtree_of(it).to_owned()),
            permission,
            count: 0,
            paths: RefusedPaths::default(),
            was_enforced: false,
            first: now,
            last: now,
            ids_hash,
        };
        self.recent.get_or_insert_with(|| (0, new_row())).0 += 1;
        let Some(row) = self.row(address, (ids_hash, port, denial, permission), requester.ids, new_row) else {
            self.table.unlisted += 1;
            return;
        };
        (row.count, row.last) = (row.count + 1, now);
        row.was_enforced |= is_enforced;
        if let Refused::Request(_, action, Some(path)) = what {
            row.paths.add(action, path);
        }
    }

    /// Finds or adds a row. Each address gets a limited number of rows, so that one client cannot fill the table.
    #[inline]
    fn row(&mut self, address: IpAddr, key: RowKey, ids: &[Id], new: impl FnOnce() -> Refusal) -> Option<&mut Refusal> {
        let (rows, of_address) = (&mut self.table.rows, self.row_indexes.get(&address));
        let mut candidates = of_address.and_then(|it| it.get(&key)).into_iter().flatten();
        if let Some(at) = candidates.find(|at| rows[**at].ids.iter().all(|id| ids.contains(id))) {
            return Some(&mut rows[*at]);
        }
        let address_count: usize = of_address.iter().flat_map(|it| it.values()).map(Vec::len).sum();
        if rows.len() >= ACCESS_REFUSAL_ROWS_MAX || address_count >= ACCESS_REFUSAL_ROWS_PER_ADDRESS_MAX {
            return None;
        }
        self.row_indexes.entry(address).or_default().entry(key).or_default().push(rows.len());
        rows.push(new());
        rows.last_mut()
    }

    /// Copies those refusals from `old` that `rules` would refuse too. The tables of the present and the candidate
    /// rules can hold the same request, so a second call skips what the first has copied.
    pub(super) fn inherit(
        &mut self,
        old: &Refusals,
        rules: &AccessRules,
        refuses_login: impl Fn(&Requester<'_>) -> bool,
        exists: &dyn Fn(&str) -> bool,
    ) {
        let is_first = self.table.since == WallMs::default();
        // The refusals that had no row cannot be judged again, so the recording is complete only from now on.
        let since = if old.table.unlisted > 0 { old.now } else { old.table.since };
        self.table.since = if is_first { since } else { self.table.since.min(since) };
        let client = |row: &Refusal| (row.address, row.ids_hash, row.port, row.permission);
        let mut inherited = BTreeMap::<_, Vec<RefusedPath>>::new();
        for row in &self.table.rows {
            inherited.entry(client(row)).or_default().extend_from_slice(row.paths.as_slice());
        }
        (self.table.rules_since, self.now) = (old.now, old.now);
        for row in &old.table.rows {
            let (who, known) = (row.requester(), inherited.get(&client(row)));
            let Some(subtree) = &row.subtree else {
                if known.is_none() && refuses_login(&who) {
                    self.inherit_row(row, None, rules, row.count);
                }
                continue;
            };
            for path in row.paths.as_slice() {
                let top = path.path.as_bytes();
                // Of merged paths, only the common ancestor is known. Its verdict stands for all of them.
                let denial = |action| match (path.is_subtree, action) {
                    (true, Action::CreateSequential) => rules.decide(&who, Action::Create, top).err(),
                    (true, Action::Exists | Action::ReadAcl) => rules.decide(&who, Action::Read, top).err(),
                    (false, _)
                        if rules.decide(&who, action, top).is_err()
                            && rules.harmless_answer(&who, action, top, &|| exists(&path.path)).is_some() =>
                    {
                        None
                    }
                    _ => rules.decide(&who, action, top).err(),
                };
                let refused = path.with_actions(path.actions().filter(|it| denial(*it).is_some()));
                if let Some(first) = path.actions().find_map(denial)
                    && !known.into_iter().flatten().any(|it| it.includes(&refused))
                    && let Some(new_row) = self.inherit_row(row, Some(first), rules, path.count)
                {
                    new_row.paths.insert(refused);
                }
            }
            let action = Action::ALL.into_iter().find(|it| it.permission_name() == row.permission);
            if row.count_without_path() > 0
                && known.is_none()
                && let Some(denial) = action.and_then(|action| rules.decide(&who, action, subtree.as_bytes()).err())
            {
                self.inherit_row(row, Some(denial), rules, row.count_without_path());
            }
        }
    }

    /// Counts some of an earlier row's refusals under another rule.
    fn inherit_row(
        &mut self,
        old: &Refusal,
        denial: Option<Denial>,
        rules: &AccessRules,
        count: u64,
    ) -> Option<&mut Refusal> {
        let new = || Refusal {
            identity: old.identity.clone(),
            ids: old.ids.clone(),
            subtree: denial.map(|it| rules.subtree_of(it).to_owned()),
            count: 0,
            paths: RefusedPaths::default(),
            ..*old
        };
        let key = (old.ids_hash, old.port, denial, old.permission);
        if self.row(old.address, key, &old.ids, new).is_none() {
            self.table.unlisted += count;
        }
        let row = self.row(old.address, key, &old.ids, new)?;
        (row.count, row.first, row.last) = (row.count + count, row.first.min(old.first), row.last.max(old.last));
        row.was_enforced |= old.was_enforced;
        Some(row)
    }

    /// Refusals get the time of the last tick, because reading the clock for each would slow the requests down.
    pub(super) fn on_tick(&mut self, now: WallMs) {
        if std::mem::replace(&mut self.now, now) == WallMs::default() {
            (self.table.since, self.table.rules_since) = (now, now);
        }
    }

    pub(super) fn take_recent(&mut self) -> Option<(u64, Refusal)> {
        self.recent.take()
    }
}

fn identity(requester: &Requester<'_>, auth: &AuthRules) -> String {
    let logins = requester.ids.iter().filter(|id| id.scheme != "ip");
    let text = Vec::from_iter(logins.map(|id| format!("{}:{}", id.scheme, name_of(id, auth)))).join(" ");
    match text.floor_char_boundary(IDENTITY_BYTES_MAX) {
        0 => "anonymous".to_owned(),
        end if end < text.len() => format!("{}...", &text[..end]),
        _ => text,
    }
}

/// The identities that a row keeps of this client. See [`Refusal::ids`].
pub fn kept_ids(requester: &Requester<'_>, auth: &AuthRules) -> Vec<Id> {
    let mut bytes = 0;
    let fits = |id: &&Id| {
        bytes += size_of::<Id>() + id.id.len();
        bytes <= IDS_BYTES_MAX
    };
    requester.ids.iter().filter(|id| !name_of(id, auth).is_empty()).take_while(fits).cloned().collect()
}
