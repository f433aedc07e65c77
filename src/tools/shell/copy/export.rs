//! Writes a subtree as JSON lines, for `cp` and `sync`. The memory does not grow with the subtree.
//!
//! The lines go to a spool first. The first line counts the others, and a failed read must leave the target as it was.

use std::fs::{self, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use ringkeeper_state::tree::acl_input::restricts_reading;
use ringkeeper_sys::durable::{self, Draft};

use super::files::create_private;
use super::spool::Spool;
use super::{Location, Nodes, lines, note_ephemerals, znodes};
use crate::error::{Explain, Outcome};
use crate::output::note;
use crate::text::unique_name;
use crate::znodes::context::Context;

/// Writes `file`, or standard output if it is `None`. A regular file is replaced atomically.
pub(super) fn export(shell: &Context, source: Nodes<'_>, target: &Location, file: Option<&Path>) -> Outcome {
    // Write through a link, a pipe or a device, instead of replacing it.
    let replaced = file.filter(|file| !file.symlink_metadata().is_ok_and(|found| !found.is_file()));
    let mut spool = Spool::new(replaced.and_then(Path::parent));
    let (mut root, mut count, mut ephemerals, mut is_restricted, mut names) = (None, 0, 0, false, Vec::new());
    for read in source {
        let (path, node) = read?;
        if node.is_ephemeral() {
            ephemerals += 1;
            continue;
        }
        znodes::check_acl(&path, &node)?;
        (count, is_restricted) = (count + 1, is_restricted || restricts_reading(&node.acl));
        if shell.flags.dry_run {
            names.push(target.name(&path));
        } else if root.is_none() {
            root = Some(node);
        } else {
            spool.push(&lines::line_of(&path, &node, None))?;
        }
    }
    note_ephemerals(ephemerals, count)?;
    let may_proceed = shell.proceed_unless_dry_run(names.iter().map(|name| ("create", name.as_str())))?;
    let Some(root) = root.filter(|_| may_proceed) else { return Ok(()) };
    if let Some(file) = file.filter(|file| file.is_file()) {
        shell.confirm(|| format!("This replaces the file {}.", file.display()))?;
    }
    let mut rest = spool.into_reader()?;
    let mut print = |target: &mut dyn Write| {
        let first = serde_json::to_string(&lines::line_of("/", &root, Some(count)))? + "\n";
        target.write_all(first.as_bytes()).and_then(|()| io::copy(&mut rest, target).map(drop))
    };
    match (file, replaced) {
        (_, Some(file)) => Draft::open(file, file.with_extension(unique_name()), &durable::private())
            .and_then(|draft| print(&mut draft.file()).and_then(|()| draft.finish()))
            .about(file.display())?,
        (Some(file), None) => {
            // A file behind a link keeps its mode when it is opened.
            if is_restricted && file.metadata().is_ok_and(|it| it.is_file() && it.permissions().mode() & 0o077 != 0) {
                fs::set_permissions(file, Permissions::from_mode(0o600)).about(file.display())?;
            }
            create_private(file).and_then(|mut opened| print(&mut opened)).about(file.display())?;
        }
        (None, None) => print(&mut ringkeeper_sys::output::Stream)?,
    }
    note(&format!("Done: {count} new, 0 changed, 0 deleted."));
    Ok(())
}
