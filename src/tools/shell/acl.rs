//! The shell command `acl`, and the text form of an ACL entry: `SCHEME:ID:PERMS`.

use clap::Args;
use ringkeeper_client::{Client, pipelined_small};
use ringkeeper_history::undo::Rights;
use ringkeeper_state::tree::acl::{permits, redact};
use ringkeeper_state::tree::auth::AuthRules;
use ringkeeper_wire::base::{Acl, Id, Perms};

use super::context::Shell;
use super::output::{Cell, start_progress};
use super::signals;
use super::text::plural;
use super::walk::{Visit, Walk, WalkOptions};
use crate::error::{Explain, Outcome};

#[derive(Debug, Args)]
pub(crate) struct AclArgs {
    #[arg(default_value = ".")]
    pub path: String,
    /// The new ACL. PERMS are letters from cdrwa: create, delete, read, write, admin
    #[arg(value_parser = parse, value_name = "SCHEME:ID:PERMS")]
    pub entries: Vec<Acl>,
    /// Include all descendants
    #[arg(short, long)]
    recursive: bool,
}

pub(crate) fn acl(shell: &Shell, args: &AclArgs) -> Outcome {
    let (path, client) = (shell.path(&args.path)?, shell.client()?);
    let visits: Vec<Visit> = if args.recursive {
        Walk::new(&client, &path, WalkOptions { acl: true, skips_system: true, ..WalkOptions::default() })
            .collect::<Outcome<_>>()?
    } else {
        let (acl, stat) = client.acl(&path).wait().about(&path)?;
        vec![Visit { path: path.clone(), acl, stat, ..Visit::default() }]
    };
    if args.entries.is_empty() {
        let row = |path: &str, acl: &Acl| {
            [path, &acl.id.scheme, &acl.id.id, &Perms::letters(acl.perms)].map(Cell::text).into()
        };
        let rows: Vec<_> = visits.iter().flat_map(|visit| visit.acl.iter().map(|acl| row(&visit.path, acl))).collect();
        return shell.out().table(&["path", "scheme", "id", "perms"], &rows);
    }
    if !shell.may_write(visits.iter().map(|visit| ("set-acl", visit.path.as_str())))? {
        return Ok(());
    }
    shell.confirm(|| {
        let has_admin = args.entries.iter().any(|acl| acl.perms & Perms::ADMIN != 0);
        let warning = if has_admin { "" } else { "\nNo entry has `a`: only the super user could change it again." };
        let (count, old, new) = (plural(visits.len(), "znode"), list(&visits[0].acl), list(&args.entries));
        format!("This replaces the ACL of {count} at {path}:\n- {old}\n+ {new}{warning}")
    })?;
    set_all(&client, visits.iter().map(|visit| (visit.path.clone(), args.entries.as_slice(), visit.stat.aversion)))
}

/// Sets ACLs one by one, because a multi cannot contain a setACL. Each change has a path, an ACL and the expected
/// version.
pub(crate) fn set_all<'a>(client: &Client, changes: impl Iterator<Item = (String, &'a [Acl], i32)>) -> Outcome {
    let mut progress = start_progress();
    for (done, (set, path)) in
        pipelined_small(changes.map(|(path, acl, version)| (client.set_acl(&path, acl, version), path))).enumerate()
    {
        set.found().about(path)?;
        signals::check()?;
        progress.report_if_due(|| format!("{done} ACLs are changed"));
    }
    Ok(())
}

/// Calls `plan` with the rights of the client's session.
///
/// `whoAmI` returns digest users without their password hashes. So hashes are replaced with `x` on both sides, and only
/// the names are compared. If the password is in fact another one, the server refuses a write later.
pub(crate) fn with_rights<T>(client: &Client, plan: impl FnOnce(&Rights<'_>) -> T) -> Outcome<T> {
    let redacted = |id: Id| if id.scheme == "digest" { Id::new("digest", &format!("{}:x", id.id)) } else { id };
    let ids: Vec<Id> = client.who_am_i().wait()?.into_iter().map(redacted).collect();
    let rules = AuthRules { x509_enabled: true, sasl_enabled: true, ..AuthRules::default() };
    let may = |list: &[Acl], permission| permits(&redact(list), &ids, permission, &rules);
    Ok(plan(&Rights { ids: &ids, may: &may }))
}

pub(crate) fn list(entries: &[Acl]) -> String {
    entries.iter().map(Acl::to_string).collect::<Vec<_>>().join(" ")
}

/// The scheme, the id and the letters. Only the id may contain colons.
pub(crate) fn parts(entry: &str) -> Option<(&str, &str, &str)> {
    let (scheme, rest) = entry.split_once(':')?;
    rest.rsplit_once(':').map(|(id, letters)| (scheme, id, letters))
}

pub(crate) fn parse(entry: &str) -> Result<Acl, &'static str> {
    let (scheme, id, letters) = parts(entry).ok_or("write SCHEME:ID:PERMS, such as world:anyone:r")?;
    // zkCli.sh separates entries with commas, but this shell does not. Only an X.509 name may contain commas.
    if id.contains(',') && scheme != "x509" {
        return Err("write each entry as an argument of its own");
    }
    let perms = letters.chars().try_fold(0, |all, letter| Some(all | Perms::of_letter(letter)?));
    Ok(Acl { perms: perms.ok_or("the permissions are letters of cdrwa")?, id: Id::new(scheme, id) })
}
