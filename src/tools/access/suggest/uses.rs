//! Turns the members' rows into the paths that each identity has used. It chooses which of a client's identities the
//! rules will name.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use ringkeeper_config::access::write;
use ringkeeper_remote::evidence::{Evidence, Row};
use ringkeeper_state::access::Action;
use ringkeeper_wire::base::{Acl, Id, Perms, path};

/// Stands for the number that the server appends to the name of a sequential znode.
const SEQUENCE_NUMBER: &str = "0000000000";

#[derive(Clone, Debug)]
pub(super) struct Use {
    pub path: String,
    /// The client has also used unknown paths below `path`.
    pub is_subtree: bool,
    pub action: Action,
    /// When the row of this use was first recorded, in milliseconds since 1970.
    pub first: i64,
    pub was_enforced: bool,
}

impl Use {
    pub(super) fn is_below(&self, other: &Use) -> bool {
        path::is_below(self.path.as_bytes(), other.path.as_bytes())
    }

    pub(super) fn is_write(&self) -> bool {
        !matches!(self.action, Action::Read | Action::Exists | Action::ReadAcl)
    }
}

#[derive(Default)]
pub(super) struct Uses {
    pub by_identity: BTreeMap<Id, Vec<Use>>,
    pub warnings: BTreeSet<String>,
}

/// An identity for a comment: quoted, and without a hash.
pub(super) fn display(id: &Id) -> String {
    let name = id.id.split_once(':').filter(|_| id.scheme == "digest").map_or(&*id.id, |(user, _)| user);
    write::quoted(&format!("{}:{name}", id.scheme))
}

/// The first few names, for a comment.
pub(super) fn list_some(names: Vec<String>) -> String {
    const LISTED_MAX: usize = 5;
    match names.split_at_checked(LISTED_MAX) {
        Some((first, rest @ [_, ..])) => format!("{} and {} more", first.join(", "), rest.len()),
        _ => names.join(", "),
    }
}

fn address_id(address: IpAddr) -> Id {
    let text = match address {
        IpAddr::V4(address) => address.to_string(),
        // In full, because an access file accepts no dots in an IPv6 address.
        IpAddr::V6(address) => address.segments().map(|it| format!("{it:x}")).join(":"),
    };
    Id::new("ip", &text)
}

fn logins(row: &Row) -> impl Iterator<Item = Id> {
    row.identities.iter().filter(|(scheme, _)| scheme != "ip").map(|(scheme, id)| Id::new(scheme, id))
}

/// Whether the login has the right password. `None` unless it is that of a listed digest user.
fn check_password(id: &Id, users: Option<&BTreeMap<String, String>>) -> Option<bool> {
    let (user, hash) = id.id.split_once(':').filter(|_| id.scheme == "digest")?;
    Some(users?.get(user)? == hash)
}

/// The login that a rule should name. One that the server has verified comes before an unlisted digest login, which
/// some applications make up at each start.
fn best_login(row: &Row, users: Option<&BTreeMap<String, String>>) -> Option<Id> {
    let nameable = logins(row).filter(|id| write::entry(&Acl { perms: Perms::READ, id: id.clone() }, users).is_some());
    nameable.min_by_key(|id| match &*id.scheme {
        _ if check_password(id, users) == Some(true) => 0,
        "sasl" => 1,
        "x509" => 2,
        _ => 3,
    })
}

impl Uses {
    pub(super) fn of(evidence: &Evidence, users: Option<&BTreeMap<String, String>>) -> Uses {
        let mut uses = Uses::default();
        evidence.rows.iter().for_each(|row| uses.add(row, users));
        uses.warn_of_shared_identities(evidence, users);
        if evidence.unlisted > 0 {
            uses.warnings.insert(format!(
                "{} requests did not fit into the members' tables, and may not be allowed. Try this file as the \
                 candidate, and then run the command again.",
                evidence.unlisted
            ));
        }
        uses
    }

    fn add(&mut self, row: &Row, users: Option<&BTreeMap<String, String>>) {
        let (address, login) = (row.address, best_login(row, users));
        let id = login.clone().unwrap_or_else(|| address_id(address));
        let mut warn = |text: String| _ = self.warnings.insert(text);
        if let Some(wrong) = logins(row).find(|it| check_password(it, users) == Some(false)) {
            let name = display(&wrong);
            return warn(format!("A client at {address} logs in as {name} with a wrong password. It gets nothing."));
        }
        if row.is_admin_port {
            return warn(format!(
                "A caller at {address} uses the admin port or the console. It gets nothing for that. Let it log in as the super user."
            ));
        }
        if row.is_login {
            return warn(format!(
                "{} at {address} is not in [users], which enforce.auth.schemes requires. Run `ringkeeper access add-user`.",
                display(&id)
            ));
        }
        if row.count_without_path > 0 {
            warn(format!(
                "Some paths of {} were not recorded, because they were invalid or had too many top-level znodes.",
                display(&id)
            ));
        }
        if row.paths.is_empty() {
            return;
        }
        if login.is_none() {
            let lack = if logins(row).count() == 0 { "no login" } else { "no login that a rule can name" };
            warn(format!(
                "A client at {address} has {lack}, so its entries name its address. Every program at that address gets \
                 these permissions, and the client loses them if it moves."
            ));
        }
        for recorded in &row.paths {
            for action in Action::ALL.into_iter().filter(|it| recorded.operations.iter().any(|name| name == it.name()))
            {
                let (action, suffix) = match action {
                    Action::CreateSequential if recorded.is_subtree => (Action::Create, ""),
                    Action::CreateSequential => (action, SEQUENCE_NUMBER),
                    _ => (action, ""),
                };
                let (path, is_subtree) = (format!("{}{suffix}", recorded.path), recorded.is_subtree);
                if path::is_valid(&path) {
                    let it = Use { path, is_subtree, action, first: row.first, was_enforced: row.was_enforced };
                    self.by_identity.entry(id.clone()).or_default().push(it);
                }
            }
        }
    }

    fn warn_of_shared_identities(&mut self, evidence: &Evidence, users: Option<&BTreeMap<String, String>>) {
        let mut passwords = BTreeMap::<String, usize>::new();
        for id in self.by_identity.keys().filter(|id| id.scheme == "digest" && check_password(id, users).is_none()) {
            *passwords.entry(display(id)).or_default() += 1;
        }
        for (name, count) in passwords.into_iter().filter(|(_, count)| *count > 1) {
            self.warnings.insert(format!(
                "{name} has logged in with {count} different passwords, and each has its own entries. Anybody can choose \
                 this name. Remove the entries whose hash is not that of the application's password."
            ));
        }
        let mut logins_by_address = BTreeMap::<IpAddr, BTreeSet<String>>::new();
        for row in evidence.rows.iter().filter(|row| self.by_identity.contains_key(&address_id(row.address))) {
            if let Some(login) = best_login(row, users).filter(|_| !row.is_admin_port) {
                logins_by_address.entry(row.address).or_default().insert(display(&login));
            }
        }
        for (address, names) in logins_by_address {
            let names = list_some(Vec::from_iter(names));
            self.warnings
                .insert(format!("These logins at {address} get the permissions of that address too: {names}."));
        }
    }
}
