//! Turns the members' evidence into the paths that each identity has used. It chooses which of a client's identities the
//! rules will name.

use std::collections::{BTreeMap, BTreeSet};
use std::iter::successors;
use std::net::IpAddr;

use ringkeeper_config::access::write;
use ringkeeper_remote::evidence::{Evidence, Identity, Row};
use ringkeeper_state::access::Action;
use ringkeeper_wire::base::{Acl, Id, Perms, path};

use super::warning::{Risk, Warning};

/// Stands for the number that the server appends to the name of a sequential znode.
const SEQUENCE_NUMBER: &str = "0000000000";

#[derive(Clone, Debug)]
pub(super) struct Use {
    pub path: String,
    /// The client has also used unknown paths below `path`.
    pub is_subtree: bool,
    pub action: Action,
    /// It is a sequential create, or some of those that were merged into `path` are.
    pub is_sequential: bool,
    /// It only serves to contend for a lock or in an election.
    pub is_contending: bool,
    /// When the row of this use was first recorded, in milliseconds since 1970.
    pub first: i64,
    pub was_enforced: bool,
}

impl Use {
    fn new(path: String, action: Action, first: i64, was_enforced: bool) -> Use {
        Use { path, is_subtree: false, action, is_sequential: false, is_contending: false, first, was_enforced }
    }

    /// Equal for uses that need the same permission.
    pub(super) fn key(&self) -> (&str, bool, &'static str) {
        (&self.path, self.is_subtree, self.action.name())
    }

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
    /// The ephemeral znodes that exist now, with their owners. They are uses too, unless the rules allow them already.
    pub ephemerals: BTreeMap<String, Id>,
    /// The connected clients whose start the members have not seen.
    pub unseen_starts: BTreeSet<Id>,
    pub warnings: BTreeSet<Warning>,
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

fn logins(identities: &[Identity]) -> impl Iterator<Item = Id> {
    identities.iter().filter(|(scheme, _)| scheme != "ip").map(|(scheme, id)| Id::new(scheme, id))
}

/// Whether the login has the right password. `None` unless it is that of a listed digest user.
fn check_password(id: &Id, users: Option<&BTreeMap<String, String>>) -> Option<bool> {
    let (user, hash) = id.id.split_once(':').filter(|_| id.scheme == "digest")?;
    Some(users?.get(user)? == hash)
}

/// The login that a rule should name. One that the server has verified comes before an unlisted digest login, which
/// some applications make up at each start.
fn best_login(identities: &[Identity], users: Option<&BTreeMap<String, String>>) -> Option<Id> {
    let nameable =
        logins(identities).filter(|id| write::entry(&Acl { perms: Perms::READ, id: id.clone() }, users).is_some());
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
        evidence.all_rows().for_each(|row| uses.add(row, users));
        uses.add_clients(evidence, users);
        uses.warn_of_shared_identities(evidence, users);
        if evidence.unlisted > 0 {
            uses.warnings.insert(Warning::narrow(format!(
                "{} requests did not fit into the members' tables, and may not be allowed. Try this file as the \
                 candidate, and then run the command again.",
                evidence.unlisted
            )));
        }
        if evidence.live.is_incomplete {
            let text = "Some sessions, ephemeral znodes or watches are left out, because there are too many or you may not \
                        see them. Check that the instances of each application have the same entries.";
            uses.warnings.insert(Warning::narrow(text.to_owned()));
        }
        uses
    }

    fn add_clients(&mut self, evidence: &Evidence, users: Option<&BTreeMap<String, String>>) {
        let is_transient = |path: &&str| matches!(evidence.znodes.get(*path), Some(Some(it)) if it.is_transient);
        for client in evidence.clients() {
            if logins(&client.identities).any(|it| check_password(&it, users) == Some(false)) {
                continue;
            }
            let id = best_login(&client.identities, users).unwrap_or_else(|| address_id(client.address));
            self.ephemerals.extend(client.ephemerals.iter().map(|path| (path.clone(), id.clone())));
            // A container goes with its last child. So the owner of an ephemeral must be able to create that again too.
            if let Some(all) = self.by_identity.get_mut(&id) {
                let ancestors =
                    client.ephemerals.iter().flat_map(|it| successors(path::parent(it), |it| path::parent(it)));
                for container in BTreeSet::from_iter(ancestors.filter(is_transient)) {
                    let inside = |it: &&Use| it.is_write() && path::is_below(it.path.as_bytes(), container.as_bytes());
                    let Some(&Use { first, was_enforced, .. }) = all.iter().find(inside) else { continue };
                    all.push(Use::new(container.to_owned(), Action::Create, first, was_enforced));
                }
            }
            self.unseen_starts.extend((!client.is_start_seen).then_some(id));
        }
    }

    fn add(&mut self, row: &Row, users: Option<&BTreeMap<String, String>>) {
        let (address, login) = (row.address, best_login(&row.identities, users));
        let id = login.clone().unwrap_or_else(|| address_id(address));
        let mut warn = |text: String| _ = self.warnings.insert(Warning::narrow(text));
        if let Some(wrong) = logins(&row.identities).find(|it| check_password(it, users) == Some(false)) {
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
                "Some paths of {} are left out: they were invalid, had too many top-level znodes, were a recursive watch on /, \
                 or are hidden from you.",
                display(&id)
            ));
        }
        if row.paths.is_empty() {
            return;
        }
        if login.is_none() {
            let lack = if logins(&row.identities).count() == 0 { "no login" } else { "no login that a rule can name" };
            let text = format!(
                "A client at {address} has {lack}, so its entries name its address. Every program at that address gets \
                 these permissions, and the client loses them if it moves."
            );
            self.warnings.insert(Warning(Risk::Both, text));
        }
        for recorded in &row.paths {
            for action in Action::ALL.into_iter().filter(|it| recorded.operations.iter().any(|name| name == it.name()))
            {
                let is_sequential = action == Action::CreateSequential;
                let (action, suffix) = match action {
                    Action::CreateSequential if recorded.is_subtree => (Action::Create, ""),
                    Action::CreateSequential => (action, SEQUENCE_NUMBER),
                    _ => (action, ""),
                };
                let (path, is_subtree) = (format!("{}{suffix}", recorded.path), recorded.is_subtree);
                if path::is_valid(&path) {
                    let it = Use { is_subtree, is_sequential, ..Use::new(path, action, row.first, row.was_enforced) };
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
            self.warnings.insert(Warning::wide(format!(
                "{name} has logged in with {count} different passwords, and each has its own entries. Anybody can choose \
                 this name. Remove the entries whose hash is not that of the application's password."
            )));
        }
        let mut logins_by_address = BTreeMap::<IpAddr, BTreeSet<String>>::new();
        for row in evidence.all_rows().filter(|row| self.by_identity.contains_key(&address_id(row.address))) {
            if let Some(login) = best_login(&row.identities, users).filter(|_| !row.is_admin_port) {
                logins_by_address.entry(row.address).or_default().insert(display(&login));
            }
        }
        for (address, names) in logins_by_address {
            let names = list_some(Vec::from_iter(names));
            self.warnings.insert(Warning::wide(format!(
                "These logins at {address} get the permissions of that address too: {names}."
            )));
        }
    }
}
