//! The rule that a write never has more readers than its user could expect.
//!
//! ACLs are not inherited, so the usual default ACL opens a new znode to all, whatever its parent allows. Commands
//! therefore leave the ACL of a new znode empty unless the user or a source has chosen one, and [`admit`] fills it in.
//! Every server refuses an empty ACL, so no command can skip the check.

use std::collections::{BTreeMap, BTreeSet};

use ringkeeper_client::{Client, Error, Login, Options, pipelined};
use ringkeeper_history::undo::{Step, upwards};
use ringkeeper_state::tree::acl::redact;
use ringkeeper_state::tree::acl_input::{is_incomplete, restricts_reading};
use ringkeeper_wire::base::{Acl, ErrorCode, OPEN_ACL, path};

use crate::error::{Explain, Kind, Outcome};
use crate::znodes::batch;
use crate::znodes::rights::identities;

/// Which znodes are protected, so that no open znode may be put below them by default.
#[derive(Clone, Copy)]
pub(super) enum Protection {
    /// Those that not everyone may read.
    Reading,
    /// Those that restrict anything. A copy uses this, because its files have probably had an ACL once.
    Anything,
}

impl Protection {
    /// `None` is an ACL that this user may not read.
    fn covers(self, acl: Option<&[Acl]>) -> bool {
        acl.is_none_or(|acl| match self {
            Protection::Reading => restricts_reading(acl),
            Protection::Anything => !acl.is_empty() && acl != OPEN_ACL,
        })
    }
}

/// Gives the open ACL to each new znode without an ACL. Fails if such a znode would lie below a protected one, or
/// replace one.
///
/// `planned` has each znode that the command creates or gives an ACL. `deleted` has those that it deletes first.
pub(super) fn admit<'a>(
    client: &Client,
    protection: Protection,
    planned: impl Iterator<Item = (&'a str, &'a mut Vec<Acl>)>,
    deleted: &BTreeSet<String>,
) -> Outcome {
    let (mut is_protected, mut unchosen) = (BTreeMap::<&str, bool>::new(), Vec::new());
    for (path, acl) in planned {
        check_own_password(client, acl)?;
        *is_protected.entry(path).or_default() |= protection.covers(Some(acl));
        if acl.is_empty() {
            *acl = OPEN_ACL.to_vec();
            unchosen.push(path);
        }
    }
    let refuse = |path: &str, protected: &str| {
        let why = format!("{path} would be open to all, unlike {protected}");
        Err(Kind::Usage.because(why).hint("create it with `create --acl`, or add --no-acl"))
    };
    // The present znodes that decide, each with one new znode that it decides about.
    let mut deciding = BTreeMap::new();
    for path in unchosen {
        match path::parent(path) {
            Some(parent) if is_protected.get(parent) == Some(&true) => return refuse(path, parent),
            Some(parent) if is_protected.contains_key(parent) => {}
            parent => _ = deciding.entry(parent.unwrap_or(path)).or_insert(path),
        }
        deciding.extend(deleted.contains(path).then_some((path, path)));
    }
    for (read, (present, path)) in pipelined(deciding.into_iter().map(|it| (client.acl(it.0), it))) {
        let present = match Present::of(present, read.found())? {
            None => nearest_ancestor(client, present)?,
            found => found,
        };
        if let Some(present) = present.filter(|it| protection.covers(it.acl.as_deref())) {
            return refuse(path, if present.path == path { "the znode that it replaces" } else { &present.path });
        }
    }
    Ok(())
}

/// A generated password can look like a hash, so `acl_input::check` cannot refuse it. This check knows one password.
pub(super) fn check_own_password(client: &Client, acl: &[Acl]) -> Outcome {
    let Some(Login::Digest(user)) = &client.options().login else { return Ok(()) };
    match acl.iter().any(|it| it.id.scheme == "digest" && it.id.id.split_once(':') == Some(user.pair())) {
        true => {
            Err(Kind::Usage.because("a digest entry has your password in the place of its hash; write auth::PERMS"))
        }
        false => Ok(()),
    }
}

/// The steps that create the missing znodes above `path`, which are empty. They are open to all, unless the nearest
/// ancestor is protected. With [`Protection::Reading`] they then get its ACL. `None` turns the protection off.
pub(super) fn missing_parents(client: &Client, path: &str, protection: Option<Protection>) -> Outcome<Vec<Step>> {
    let mut steps = batch::missing_parents(client, path);
    let (Some(protection), Some(first)) = (protection, steps.first()) else { return Ok(steps) };
    let Some(top) = nearest_ancestor(client, first.path())?.filter(|it| protection.covers(it.acl.as_deref())) else {
        return Ok(steps);
    };
    let parent = path::parent(path).unwrap_or(path);
    let failure = match (protection, top.acl.filter(|acl| !is_incomplete(acl))) {
        (Protection::Reading, Some(inherited)) => {
            steps.iter_mut().filter_map(batch::acl_of).for_each(|(_, acl)| acl.clone_from(&inherited));
            return Ok(steps);
        }
        (Protection::Reading, None) => {
            Kind::Denied.because(format!("the ACL of {} is hidden, so {parent} cannot get it", top.path))
        }
        (Protection::Anything, _) => Kind::Usage.because(format!("{parent} would be open to all, unlike {}", top.path)),
    };
    Err(failure.hint("create it first"))
}

/// An ACL that the user has asked for, to be compared with those of existing znodes.
pub(super) struct Wanted {
    named: Vec<Acl>,
    /// What the entries with the scheme `auth` stand for, without hashes.
    own: Vec<Acl>,
}

impl Wanted {
    pub(super) fn new(client: &Client, acl: &[Acl]) -> Outcome<Wanted> {
        let (mut own, named): (Vec<_>, Vec<_>) = acl.iter().cloned().partition(|it| it.id.scheme == "auth");
        // Not every server has `whoAmI`, so ask only if necessary.
        let mut logins = if own.is_empty() { Vec::new() } else { identities(client)? };
        logins.retain(|id| !matches!(&*id.scheme, "ip" | "super"));
        if !logins.is_empty() {
            own = own.iter().flat_map(|it| logins.iter().map(|id| Acl { perms: it.perms, id: id.clone() })).collect();
        }
        Ok(Wanted { named, own })
    }

    /// Whether a znode has this ACL. Hashes that the server does not tell are not compared.
    pub(super) fn is(&self, present: &[Acl]) -> bool {
        let mut stored = if is_incomplete(present) { redact(&self.named) } else { self.named.clone() };
        let without_hashes = redact(present);
        let find = |own: &Acl| without_hashes.iter().position(|it| it == own).map_or(own, |at| &present[at]).clone();
        stored.extend(self.own.iter().map(find));
        BTreeSet::from_iter(&stored) == BTreeSet::from_iter(present)
    }
}

/// An existing znode.
struct Present {
    path: String,
    /// `None` if this user may not read it.
    acl: Option<Vec<Acl>>,
}

impl Present {
    fn of<T>(path: &str, read: Result<Option<(Vec<Acl>, T)>, Error>) -> Outcome<Option<Present>> {
        let acl = match read {
            Err(Error::Refused(ErrorCode::NoAuth)) => Some(None),
            read => read.about(path)?.map(|(acl, _)| Some(acl)),
        };
        Ok(acl.map(|acl| Present { path: path.to_owned(), acl }))
    }
}

/// The nearest existing znode above `path`, which may lie above the chroot.
fn nearest_ancestor(client: &Client, path: &str) -> Outcome<Option<Present>> {
    for path in upwards(path).skip(1) {
        if let Some(present) = Present::of(path, client.acl(path).found())? {
            return Ok(Some(present));
        }
    }
    let options = client.options();
    if options.chroot.is_empty() {
        return Ok(None);
    }
    nearest_ancestor(&Client::connect_in_order(&Options { chroot: String::new(), ..options.clone() })?, &options.chroot)
}
