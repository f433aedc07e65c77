//! Prints the preview of an undo or a subtree restore: a row for each znode that will change, and remarks on skipped
//! znodes.

use std::collections::BTreeMap;

use ringkeeper_history::answers::Znode;
use ringkeeper_history::undo::{Difference, Plan, Reason, kind};
use ringkeeper_state::tree::ZnodeKind;
use ringkeeper_state::tree::acl::redact;
use ringkeeper_wire::base::OPEN_ACL;

use crate::error::Outcome;
use crate::output::{Cell, Format, Style, difference, note, print_difference};
use crate::text::acl_list;
use crate::znodes::context::Context;

/// Skipped znodes are grouped by the reason. If a reason is harmless, only this many of its paths are printed.
const HARMLESS_SKIPS_SHOWN_MAX: usize = 5;

/// The most differences that the preview prints. A dry run and JSON output print all of them.
const SHOWN_MAX: usize = 1000;

/// Prints the plan. `now` is a znode's current state, and `then` the state that will be restored.
pub(super) fn show(context: &Context, plan: &Plan, is_dry_run: bool) -> Outcome {
    // A closed pipe ends a dry run, but must not prevent a real undo.
    let out = context.out().fails_on_closed_pipe(is_dry_run);
    let shown = if is_dry_run || out.format == Format::Json { usize::MAX } else { SHOWN_MAX };
    for it in plan.differences.iter().take(shown) {
        let (word, style, lines) = match it {
            Difference::Create(then) => ("create", Style::Green, describe_znode('+', then)),
            Difference::Delete(now) => ("delete", Style::Red, describe_znode('-', now)),
            Difference::Change { now, then, sets_value, sets_acl } => {
                let hint = if acl_text(now) == acl_text(then) { " (with another password)" } else { "" };
                let lists = sets_acl.then(|| format!("-ACL {}\n+ACL {}{hint}", acl_text(now), acl_text(then)));
                ("change", Style::Yellow, sets_value.then(|| value_diff(now, then)).into_iter().chain(lists).collect())
            }
        };
        print_difference(out, (word, style), context.options.client_path(it.path()), &lines.join("\n"))?;
    }
    if let more @ 1.. = plan.differences.len().saturating_sub(shown) {
        note(&format!("And {more} more; --dry-run shows all."));
    }
    print_skipped(context, plan.left_out.iter());
    plan.warnings.iter().for_each(|warning| note(warning));
    if plan.differences.is_empty() {
        note("There is nothing to change.");
    }
    Ok(())
}

/// Prints the skipped znodes. Omits those that `--overwrite` can restore, which the caller prints with that command.
pub(super) fn print_skipped<'a>(context: &Context, left_out: impl Iterator<Item = (&'a String, &'a Reason)>) {
    let mut by_reason = BTreeMap::<Reason, Vec<&str>>::new();
    left_out
        .filter(|(_, why)| !why.can_be_overwritten())
        .for_each(|(path, why)| by_reason.entry(*why).or_default().push(path));
    for (why, paths) in by_reason {
        // Name every path if this reason means that a persistent znode is not restored.
        let named = if why.leaves_a_gap() { paths.len() } else { HARMLESS_SKIPS_SHOWN_MAX };
        for path in paths.iter().take(named) {
            note(&format!("Left out: {}: {}.", context.options.client_path(path), why.text()));
        }
        if paths.len() > named {
            note(&format!("Left out for the same reason: {} more.", paths.len() - named));
        }
    }
}

/// Formats the znode's ACL, without password hashes.
fn acl_text(znode: &Znode) -> String {
    acl_list(&redact(&znode.acl))
}

/// Describes a created or deleted znode: the start of its value, and its ACL and type unless they are the default.
fn describe_znode(sign: char, znode: &Znode) -> Vec<String> {
    let value = znode.value.as_ref().filter(|it| !it.is_empty()).map(|it| Cell::Data(it.to_vec()).human_readable());
    let list = (znode.acl != OPEN_ACL).then(|| format!("ACL {}", acl_text(znode)));
    let kind = match kind(znode) {
        ZnodeKind::Container => Some("(a container)".to_owned()),
        ZnodeKind::Ttl(ms) => Some(format!("(a TTL of {ms} ms)")),
        _ => None,
    };
    [value, list, kind].into_iter().flatten().map(|line| format!("{sign}{line}")).collect()
}

fn value_diff(now: &Znode, then: &Znode) -> String {
    match (now.value.as_deref(), then.value.as_deref()) {
        (Some([]), None) => "-(empty)\n+(null)".to_owned(),
        (None, Some([])) => "-(null)\n+(empty)".to_owned(),
        (now, then) => difference(now.unwrap_or_default(), then.unwrap_or_default()),
    }
}
