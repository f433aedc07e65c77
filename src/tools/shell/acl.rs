//! The shell command `acl`, and ACL entries as arguments.

use std::ffi::OsStr;

use clap::Args;
use clap::builder::TypedValueParser;
use clap::error::ErrorKind;
use ringkeeper_client::{Client, Error};
use ringkeeper_history::undo::Step;
use ringkeeper_state::tree::acl_input::{self, is_incomplete};
use ringkeeper_wire::base::{Acl, ErrorCode, Perms};

use super::exposure;
use crate::error::{CommandError, Explain, Kind, Outcome};
use crate::output::{Cell, note};
use crate::text::{acl_list, plural};
use crate::znodes::context::Context;
use crate::znodes::rights::with_rights;
use crate::znodes::walk::{Visit, Walk, WalkOptions};
use crate::znodes::{batch, preflight};

/// Parses an entry that is to be written. Unlike clap's own errors, its errors do not quote the argument, which may
/// contain a password.
#[derive(Clone)]
pub(super) struct Entry;

impl TypedValueParser for Entry {
    type Value = Acl;

    fn parse_ref(&self, _: &clap::Command, _: Option<&clap::Arg>, value: &OsStr) -> Result<Acl, clap::Error> {
        let entry = value.to_str().ok_or("it is not UTF-8").and_then(acl_input::parse);
        let entry = entry.and_then(|entry| acl_input::check(&entry).map(|()| entry));
        entry.map_err(|why| clap::Error::raw(ErrorKind::ValueValidation, format!("invalid ACL entry: {why}\n")))
    }
}

#[derive(Debug, Args)]
pub(crate) struct AclArgs {
    #[arg(default_value = ".")]
    pub path: String,
    /// The new ACL. PERMS are letters from cdrwa: create, delete, read, write, admin
    #[arg(value_parser = Entry, value_name = "SCHEME:ID:PERMS")]
    pub entries: Vec<Acl>,
    /// Include all descendants
    #[arg(short, long)]
    recursive: bool,
    /// Finish an interrupted change: pass over the znodes that have the new ACL, or that you may no longer read
    #[arg(long, requires_all = ["recursive", "entries"])]
    resume: bool,
}

pub(crate) fn acl(shell: &Context, args: &AclArgs) -> Outcome {
    let (path, client) = (shell.path(&args.path)?, shell.client()?);
    let visits: Vec<Visit> = if args.recursive {
        let mut walk =
            Walk::new(&client, &path, WalkOptions { acl: true, skips_system: true, ..WalkOptions::default() });
        let is_locked = |visit: &Outcome<Visit>| args.resume && visit.as_ref().is_err_and(|it| it.is(Kind::Denied));
        let visits: Vec<Visit> = walk.by_ref().filter(|visit| !is_locked(visit)).collect::<Outcome<_>>()?;
        if let Some(first) = walk.denied.first() {
            // The root is changed last, so an interrupted command has left it readable.
            if visits.is_empty() || is_sure_to_read(&client, &args.entries)? {
                return Err(CommandError::from(Error::Refused(ErrorCode::NoAuth)).about(first));
            }
            note(&format!(
                "Left out: {} that you may not read, such as {first}. Their ACLs could not be checked.",
                plural(walk.denied.len(), "subtree")
            ));
        }
        visits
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
    change(shell, &client, &path, args, visits)
}

/// Whether this session could read a znode with the ACL. A digest entry with the user's name proves nothing, because it
/// may have a new password.
fn is_sure_to_read(client: &Client, acl: &[Acl]) -> Outcome<bool> {
    let others = Vec::from_iter(acl.iter().filter(|it| it.id.scheme != "digest").cloned());
    Ok(others.iter().any(|it| it.id.scheme == "auth" && it.perms & Perms::READ != 0)
        || !others.is_empty() && with_rights(client, |rights| (rights.may)(&others, Perms::READ))?)
}

fn change(shell: &Context, client: &Client, path: &str, args: &AclArgs, mut visits: Vec<Visit>) -> Outcome {
    exposure::check_own_password(client, &args.entries)?;
    if args.resume {
        let wanted = exposure::Wanted::new(client, &args.entries)?;
        // Whoever sees the hashes may change the ACL again, and thereby gets the exact one.
        visits.retain(|visit| !(wanted.is(&visit.acl) && (visit.acl == args.entries || is_incomplete(&visit.acl))));
    }
    let Some(old) = visits.first().map(|visit| acl_list(&visit.acl)) else { return Ok(()) };
    // Children come first. The new ACL may shut this user out, who must still reach the rest after an interruption.
    let step = |Visit { path, stat, .. }| Step::SetAcl {
        path,
        acl: args.entries.clone(),
        version: stat.aversion,
        ends_loan: false,
    };
    let mut steps = Vec::from_iter(visits.into_iter().rev().map(step));
    if !shell.may_write(steps.iter().rev().map(batch::describe))? {
        return Ok(());
    }
    preflight::check(client, &[], &steps)?;
    shell.confirm(|| describe_change(&format!("{} at {path}", plural(steps.len(), "znode")), &old, &args.entries))?;
    if !args.recursive {
        return batch::apply(client, &mut steps);
    }
    let entries = args.entries.iter().map(Acl::to_string);
    let finish = shell.command(["acl", "-r", "--resume", path].map(String::from).into_iter().chain(entries));
    batch::finishing(&finish, || batch::apply(client, &mut steps))
}

/// The text that the user confirms.
pub(super) fn describe_change(subject: &str, old: &str, new: &[Acl]) -> String {
    let has_admin = new.iter().any(|acl| acl.perms & Perms::ADMIN != 0);
    let warning = if has_admin { "" } else { "\nNo entry has `a`: only the super user could change it again." };
    format!("This replaces the ACL of {subject}:\n- {old}\n+ {}{warning}", acl_list(new))
}
