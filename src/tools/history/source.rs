//! Chooses where `history` and `undo` read the history from: the running members, a data directory, or a
//! backup. Paths in this file include the chroot.

use std::path::{Path, PathBuf};

use clap::Args;
use ringkeeper_history::Query;
use ringkeeper_history::answers::{Changes, Known, Past};
use ringkeeper_history::moment::Moment;
use ringkeeper_wire::base::WallMs;

use super::members::Members;
use super::offline;
use crate::backup::Backup;
use crate::ensemble::EnsembleArgs;
use crate::error::{CommandError, Kind, Outcome};
use crate::operate::records::utc;
use crate::operate::with_progress;
use crate::output::note;
use crate::znodes::context::{CommonFlags, Context};

pub(super) const READING: &str = "reading the history";
/// A time may lie this far in the future, because this host's clock may be behind the leader's.
const CLOCK_SLACK_MS: i64 = 5000;

/// The options that `history` and `undo` share.
#[derive(Clone, Debug, Args)]
#[command(mut_arg("admin", |arg| arg.help_heading("Connection")))]
pub(super) struct Place {
    /// Print JSON, one object per line.
    #[arg(long)]
    json: bool,

    /// Read offline from a data directory, a zoo.cfg's data directory, or a backup.
    #[arg(long, value_name = "DIR")]
    pub data_dir: Option<PathBuf>,

    #[command(flatten)]
    ensemble: EnsembleArgs,
}

impl Place {
    pub(super) fn run(&self, yes: bool, dry_run: bool, command: impl FnOnce(&Context) -> Outcome) -> Outcome {
        let flags = CommonFlags { output: None, json: self.json, yes, dry_run };
        let options = self.ensemble.connect.options().map_err(|why| Kind::Usage.because(why))?;
        command(&Context::with(options, self.ensemble.admin.list.clone(), flags))
    }
}

/// Parses a time or zxid. Rejects a time in the future, which usually means a wrong day or time zone.
pub(crate) fn moment(text: &str) -> Outcome<Moment> {
    let now = ringkeeper_sys::clock::now().wall;
    match Moment::parse(text, now).map_err(|why| Kind::Usage.because(why))? {
        Moment::Time(WallMs(ms)) if ms > now.0 + CLOCK_SLACK_MS => {
            Err(Kind::Usage.because(format!("{text} is in the future: it is {} now", utc(now))))
        }
        moment => Ok(moment),
    }
}

pub(crate) enum Source {
    Members(Box<Members>),
    Directory(PathBuf),
    Backup(Backup),
}

impl Source {
    pub(crate) fn open(context: &Context, data_dir: Option<&Path>) -> Outcome<Source> {
        Ok(match data_dir {
            Some(path) => Backup::recognize(path).map_or_else(|| Source::Directory(path.to_owned()), Source::Backup),
            None => Source::Members(Box::new(Members::find(context)?)),
        })
    }

    /// Returns a subtree as it was at the moment `at`, or in the source's newest state.
    pub(crate) fn past(&self, path: &str, at: Option<Moment>, depth: Option<usize>) -> Outcome<Past> {
        let moment = at.unwrap_or(Moment::Time(WallMs(i64::MAX)));
        let depth = depth.map(|depth| u32::try_from(depth).unwrap_or(u32::MAX));
        with_progress(READING, || match self {
            Source::Members(members) => members.past(path, moment, depth),
            Source::Directory(directory) => offline::past(directory, path, moment, depth).map_err(unreadable),
            Source::Backup(backup) => backup.past(path, at, depth).map_err(unreadable),
        })
    }

    /// Returns the matching changes, newest first. It stops once it has `wanted` changes, but may return more.
    pub(super) fn changes(&self, filter: &Query, wanted: usize) -> Outcome<Changes> {
        with_progress(READING, || match self {
            Source::Members(members) => members.changes(filter, wanted),
            Source::Directory(directory) => {
                all_pages(filter, wanted, |it| offline::changes(directory, it).map_err(unreadable))
            }
            Source::Backup(backup) => backup.changes(filter, wanted).map_err(unreadable),
        })
    }
}

/// Fetches pages until there are `wanted` changes, no more exist, or the paging stops advancing.
pub(super) fn all_pages<E>(
    filter: &Query,
    wanted: usize,
    ask: impl Fn(&Query) -> Result<Changes, E>,
) -> Result<Changes, E> {
    let (mut all, mut filter) = (ask(filter)?, filter.clone());
    while all.changes.len() < wanted && all.has_more && all.next.is_some() && all.next != filter.before {
        filter.before = all.next;
        let mut page = ask(&filter)?;
        page.known.caveats.retain(|caveat| !all.known.caveats.contains(caveat));
        all.known.caveats.extend(page.known.caveats);
        all.known.gaps.extend(page.known.gaps);
        all.changes.extend(page.changes);
        (all.has_more, all.next) = (page.has_more, page.next);
    }
    Ok(all)
}

/// Prints the warnings about missing parts of the history.
pub(crate) fn print_caveats(known: &Known) {
    known.caveats.iter().for_each(|caveat| note(&caveat.text));
}

/// Formats the zxid and time of a past state, as in `0x1a2b (2026-03-01T03:00:00.000Z)`.
pub(crate) fn point(past: &Past) -> String {
    format!("{} ({})", past.zxid, utc(past.time))
}

pub(super) fn unreadable(why: impl Into<CommandError>) -> CommandError {
    Kind::Other.because(why.into().or_code("RK8020"))
}

/// The error of an undo or restore that has stopped before its first write.
pub(super) fn unchanged(code: &str, why: impl Into<CommandError>) -> CommandError {
    Kind::Other.because(why).with_code(code).hint("nothing was changed")
}
