//! Applies any number of changes for shell commands, split into multis that are small enough for every server.

use std::borrow::Cow;

use ringkeeper_client::{Change, Client, Error, NewNode, Refusal};
use ringkeeper_wire::base::{Acl, ErrorCode};

use super::output::{finish_progress, note, start_progress};
use super::{paths, signals};
use crate::error::{Explain, Outcome};

const CHANGES_MAX: usize = 1000;
/// Half of the default of `jute.maxbuffer`.
const BYTES_MAX: usize = 512 << 10;

/// The verb and the path, as a dry run prints them.
pub(super) fn describe(change: &Change) -> (&str, &str) {
    let verb = match change {
        Change::Create(_) => "create",
        Change::Set { .. } => "set",
        Change::Delete { .. } => "delete",
        Change::Check { .. } => "check",
    };
    (verb, change.path())
}

/// How many of the first changes go into one transaction; at least one.
pub(super) fn batch_len(changes: &[Change]) -> usize {
    let mut bytes = 0;
    let fits = |change: &&Change| {
        let (data, acl) = match change {
            Change::Create(node) => (node.data.as_ref(), node.acl.as_slice()),
            Change::Set { data, .. } => (data.as_ref(), &[][..]),
            _ => (None, &[][..]),
        };
        // 32 bytes is an estimate for the fixed fields of an operation, and of an ACL entry.
        bytes += 32
            + change.path().len()
            + data.map_or(0, Vec::len)
            + acl.iter().map(|acl| 32 + acl.id.id.len()).sum::<usize>();
        bytes <= BYTES_MAX
    };
    changes.iter().take(CHANGES_MAX).take_while(fits).count().max(1)
}

/// Stops at the first failure, and reports how many changes were made.
pub(super) fn apply(client: &Client, changes: &[Change]) -> Outcome {
    let (mut done, mut progress) = (0, start_progress());
    while done < changes.len() {
        let so_far = format!("{done} of {} changes are made", changes.len());
        let batch = &changes[done..][..batch_len(&changes[done..])];
        signals::check().inspect_err(|_| note(&so_far))?;
        commit(client, batch.into()).map_err(|failure| failure.hint(&so_far))?;
        progress.report_if_due(|| so_far);
        done += batch.len();
    }
    finish_progress(progress, done);
    Ok(())
}

/// Commits one multi. If a znode to delete is already gone, retries without that deletion.
fn commit(client: &Client, mut batch: Cow<'_, [Change]>) -> Outcome {
    while !batch.is_empty()
        && let Err(Refusal { index, error }) = client.multi(&batch).wait()?
    {
        match batch.get(index) {
            Some(Change::Delete { version: ringkeeper_client::ANY_VERSION, .. })
                if error == Error::Refused(ErrorCode::NoNode) =>
            {
                batch.to_mut().remove(index)
            }
            change => return Err(error).about(change.map_or("the transaction", Change::path)),
        };
    }
    Ok(())
}

/// Creates the missing znodes above `path`, empty and with this ACL.
pub(super) fn make_parents(client: &Client, path: &str, acl: &[Acl]) -> Outcome {
    for parent in paths::ancestors(path) {
        if client.stat(parent, false).found() == Ok(None) {
            match client.create(NewNode { acl: acl.to_vec(), ..NewNode::new(parent, b"") }).wait() {
                Ok(_) | Err(Error::Refused(ErrorCode::NodeExists)) => {}
                Err(error) => return Err(error).about(parent),
            }
        }
    }
    Ok(())
}
