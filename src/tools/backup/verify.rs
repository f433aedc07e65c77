//! `ringkeeper backup verify`: loads a backup as a restore would, and reports what it contains.
//!
//! Every file of a rotated directory is loaded, and every part of a continuous backup is replayed.

use std::path::{Path, PathBuf};

use ringkeeper_wire::base::Zxid;
use serde_json::{Value, json};

use super::contents::Contents;
use super::directory::{self, Part, Replayed};
use super::log::LogError;
use super::open::Backup;
use super::{print_stderr, print_stdout, rotation, with_path};
use crate::error::{CommandError, Explain, Outcome};
use crate::operate::records::utc;
use crate::text::plural;

#[derive(Clone, Debug, clap::Args)]
pub(super) struct VerifyArgs {
    /// A file or directory from `backup save`, or - for standard input
    backup: PathBuf,

    /// Print the result as JSON, and the report on standard error. The fields are ok, zxid, znodes, identity and
    /// (for a continuous backup) gaps; after a failure, ok, error and code
    #[arg(long)]
    json: bool,
}

pub(super) fn run(VerifyArgs { backup, json }: &VerifyArgs) -> Outcome {
    let report: fn(&str) = if *json { print_stderr } else { print_stdout };
    let summary = Backup::open(backup).check(report)?;
    if *json {
        print_stdout(&summary.to_string());
    }
    Ok(())
}

impl Backup {
    /// Prints what can be restored. Errors: the backup is damaged.
    pub(crate) fn describe(&self) -> Outcome {
        self.check(print_stdout).map(drop)
    }

    fn check(&self, report: fn(&str)) -> Outcome<Value> {
        match self {
            Backup::File(path) => file(path, report),
            Backup::Rotated(dir) => rotated(dir, report),
            Backup::Continuous(dir) => continuous(dir, report),
        }
    }
}

fn summary(Contents { zxid, tree, ensemble, .. }: &Contents) -> Value {
    json!({ "ok": true, "zxid": zxid.to_string(), "znodes": tree.znode_count(), "identity": ensemble.identity })
}

fn file(path: &Path, report: fn(&str)) -> Outcome<Value> {
    let contents = Contents::load(path)?;
    contents.compare_digests().about(path.display())?;
    report(&format!("The backup is intact: {contents}."));
    report(&format!("The backup is from {}.", contents.ensemble));
    if let Some(time) = contents.last_write() {
        report(&format!("Its newest value was written at {}.", utc(time)));
    }
    report(&match contents.recorded_digest {
        Some(digest) => format!("Its digest is the one that the server had, {digest:x}."),
        None => "Its checksums are right. It has no digest to compare.".to_owned(),
    });
    Ok(summary(&contents))
}

/// Returns the summary of the newest file.
fn rotated(dir: &Path, report: fn(&str)) -> Outcome<Value> {
    let (mut errors, mut newest) = (Vec::new(), None);
    for path in rotation::files(dir)? {
        match Contents::load(&path).and_then(|it| it.compare_digests().about(path.display()).map(|()| it)) {
            Ok(contents) => {
                report(&format!("{} is intact: {contents}, from {}.", path.display(), contents.ensemble));
                newest = Some(summary(&contents));
            }
            // A running `backup save --rotate` has just deleted this old file.
            Err(_) if path.symlink_metadata().is_err() => {}
            Err(why) => errors.push(why),
        }
    }
    check_none_damaged(errors)?;
    if let Err(why) = rotation::check_no_loss(dir) {
        report(&format!("warning: {}", why.sentence()));
    }
    newest.ok_or_else(|| rotation::no_backup(dir))
}

fn check_none_damaged(errors: Vec<CommandError>) -> Outcome {
    CommandError::join(errors, "\n  ").map_or(Ok(()), |errors| Err(errors.after("the backup is damaged:\n  ")))
}

/// A period in which every state can be restored.
struct Range {
    from: String,
    to: String,
    last: Zxid,
    transactions: u64,
}

fn continuous(path: &Path, report: fn(&str)) -> Outcome<Value> {
    let parts = directory::parts(path)?;
    let (mut ranges, mut errors, mut newest) = (Vec::<Range>::new(), Vec::new(), None);
    for (index, part) in parts.iter().enumerate() {
        let replayed = match part.replay(None) {
            Ok(replayed) => replayed,
            // A running `backup save --follow` has just deleted this old part.
            Err(_) if !part.log().exists() => continue,
            Err(why) => {
                errors.push(why);
                continue;
            }
        };
        // The parts that followed a kept part may have been pruned.
        let next = parts.get(index + 1).filter(|next| !part.is_kept() || next.number == part.number + 1);
        errors.extend(check_end(part, &replayed, next, report).err().map(CommandError::from));
        replayed.clock_warning().inspect(|warning| report(&format!("warning: {warning}")));
        let Replayed { start, contents, mut transactions, .. } = replayed;
        // Merge this part with the previous range if no transaction is missing between them.
        let previous_range = ranges.pop_if(|range| start.continues_previous && range.last == start.zxid);
        transactions += previous_range.as_ref().map_or(0, |range| range.transactions);
        let from = previous_range.map_or_else(|| start.zxid_and_time(), |range| range.from);
        ranges.push(Range { from, to: contents.zxid_and_time(), last: contents.zxid, transactions });
        newest = Some((contents.to_string(), summary(&contents), contents.ensemble));
    }
    for (index, Range { from, to, transactions, .. }) in ranges.iter().enumerate() {
        let lead = if index == 0 { "Every moment" } else { "After a gap, every moment" };
        report(&format!(
            "{lead} from {from} to {to} can be restored: {}.",
            plural(*transactions as usize, "transaction")
        ));
    }
    directory::lone_snapshot_warning(path)?.inspect(|warning| report(warning));
    check_none_damaged(errors)?;
    let (newest, mut summary, ensemble) = newest.ok_or("the backup was deleted while it was read")?;
    report(&format!("The backup is intact: {newest}. Every digest is the one that the server had."));
    report(&format!("The backup is from {ensemble}."));
    summary["gaps"] = json!(ranges.len() - 1);
    Ok(summary)
}

/// Fails if transactions were lost from the end of this part's log. The header of the `next` part shows that, because
/// its field `previous_end_zxid` records the zxid that this log had reached.
fn check_end(part: &Part<'_>, replayed: &Replayed, next: Option<&Part<'_>>, report: fn(&str)) -> Result<(), String> {
    let (end, log) = (replayed.contents.zxid, part.log());
    let next = next.and_then(|next| next.header().ok());
    match (&replayed.log_error, next) {
        // The next part starts exactly where this log's readable data ends. So nothing is missing, even if the rest of
        // this file is damaged.
        (_, Some(next)) if next.continues_previous && next.zxid == end => Ok(()),
        (Some(LogError::Damaged(why)), _) => Err(with_path(&log)(why)),
        (_, Some(next)) if next.previous_end_zxid != end && next.previous_end_zxid != Zxid::NONE => {
            Err(with_path(&log)(format!("it ends at zxid {end}, but it originally reached {}", next.previous_end_zxid)))
        }
        (Some(LogError::Unfinished), None) => {
            report(&format!("warning: {} ends in an unfinished write, which is left out", log.display()));
            Ok(())
        }
        _ => Ok(()),
    }
}
