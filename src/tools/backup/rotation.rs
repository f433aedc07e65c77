//! The directory in which `backup save --rotate` keeps the newest few backup files.

use std::fs;
use std::path::{Path, PathBuf};

use ringkeeper_history::moment::Moment;
use ringkeeper_sys::durable;
use ringkeeper_wire::base::WallMs;

use super::contents::Contents;
use super::directory::{NOT_COVERED, choice_of_times};
use super::save::{Saved, warn_of_kept};
use super::succession::Succession;
use super::{print_stderr, with_path};
use crate::error::{CommandError, Explain, Outcome};
use crate::operate::records::utc;

/// A backup has this name until it is verified.
pub(super) const UNVERIFIED: &str = "unverified";
const EXTENSION: &str = ".snapshot";

/// Verifies the new backup in `dir`, and renames it to `TIME-IDENTITY.snapshot`. IDENTITY is the ensemble's unique id.
///
/// Then deletes all but the newest `count` backups with that id. Backups of other ensembles are never deleted. After a
/// disaster, the backups of a new, empty ensemble must not displace the good ones. For the same reason, a
/// backup that the new one does not continue leaves the rotation, as `TIME-IDENTITY.kept.snapshot`.
pub(super) fn rotate(dir: &Path, saved: &Saved, count: usize) -> Outcome<PathBuf> {
    let new = dir.join(UNVERIFIED);
    let contents = Contents::load(&new)?;
    contents.compare_digests().about(new.display())?;
    let identity = contents.ensemble.identity.as_deref().filter(|it| it.bytes().all(|byte| byte.is_ascii_hexdigit()));
    let ending = format!("Z-{}{EXTENSION}", identity.unwrap_or("unknown"));
    let name = utc(saved.time).replace([':', 'Z'], "") + &ending;
    drop(contents);
    let is_earlier = |it: &String| it.len() == name.len() && it.ends_with(&ending) && *it != name;
    let mut earlier = Vec::from_iter(names(dir)?.into_iter().filter(is_earlier).map(|name| dir.join(name)));
    // After a restore, a recovery or a deletion of all znodes, only the newest earlier backup is kept, because it
    // continues the others. This step comes before the new backup gets its name, so that a run that is killed here is
    // repeated by the next one.
    while let Some(previous) = earlier.last() {
        let succession = Succession::of_files(previous, &new)?;
        if succession == Succession::Continues {
            break;
        }
        let kept = previous.with_extension(format!("kept{EXTENSION}"));
        durable::rename(previous, &kept).map_err(with_path(previous))?;
        warn_of_kept(&succession, &kept);
        earlier.pop();
        if matches!(succession, Succession::Branches | Succession::Emptied) {
            break;
        }
    }
    durable::rename(&new, &dir.join(&name)).map_err(with_path(&new))?;
    for old in earlier.into_iter().rev().skip(count - 1) {
        fs::remove_file(&old).map_err(with_path(&old))?;
    }
    Ok(dir.join(name))
}

/// Oldest first.
fn names(dir: &Path) -> Result<Vec<String>, String> {
    let all =
        fs::read_dir(dir).map_err(with_path(dir))?.flatten().filter_map(|entry| entry.file_name().into_string().ok());
    let mut names = Vec::from_iter(all.filter(|name| name.ends_with(EXTENSION)));
    names.sort();
    Ok(names)
}

/// All backup files. Those that [`rotate`] has named come last, oldest first.
pub(super) fn files(dir: &Path) -> Result<Vec<PathBuf>, String> {
    let dated = Vec::from_iter(dated(dir)?.into_iter().map(|it| it.file));
    let others = Vec::from_iter(names(dir)?.iter().map(|name| dir.join(name)).filter(|file| !dated.contains(file)));
    Ok([others, dated].concat())
}

/// A file that [`rotate`] has named.
pub(super) struct Dated {
    pub file: PathBuf,
    time: WallMs,
    /// What follows the time. The files of one rotation have the same ending.
    ending: String,
}

/// Oldest first.
pub(super) fn dated(dir: &Path) -> Result<Vec<Dated>, String> {
    let of = |name: &String| {
        let (time, ending) = name.split_at(name.find("Z-")? + 1);
        let Ok(Moment::Time(time)) = Moment::parse(time, WallMs(0)) else { return None };
        Some(Dated { file: dir.join(name), time, ending: ending.to_owned() })
    };
    Ok(names(dir)?.iter().filter_map(of).collect())
}

pub(super) fn no_backup(dir: &Path) -> CommandError {
    CommandError::new("RK7011", "this directory contains no backup from `backup save --rotate` or `--follow`")
        .about(dir.display())
}

/// Returns the newest file at or before `moment`, with its time. A zxid must match exactly, because the files may come
/// from several ensembles, whose zxids cannot be compared.
pub(super) fn choose(dir: &Path, moment: Option<Moment>) -> Outcome<(PathBuf, WallMs)> {
    let all = dated(dir)?;
    let Some(oldest) = all.first() else {
        let others = files(dir)?.pop().map(|it| format!("name one of its files, such as {}", it.display()));
        return Err(others.iter().fold(no_backup(dir), |error, hint| error.hint(hint)));
    };
    let mut matches = all.iter().rev().filter(|it| match moment {
        None => true,
        Some(Moment::Time(time)) => it.time <= time,
        Some(Moment::Zxid(zxid)) => Contents::load(&it.file).is_ok_and(|it| it.zxid == zxid),
    });
    let chosen = matches.next().ok_or_else(|| match moment {
        Some(Moment::Zxid(zxid)) => CommandError::new(NOT_COVERED, format!("no readable file has the zxid {zxid}"))
            .hint("give a time, or name a file that `backup list` shows"),
        _ => CommandError::new(NOT_COVERED, format!("the backup begins only at {}", utc(oldest.time))),
    })?;
    print_stderr(&format!("Using {}, which was saved at {}.", chosen.file.display(), utc(chosen.time)));
    Ok((chosen.file.clone(), chosen.time))
}

/// Guards against restoring the newest file if the servers had lost their data when its rotation began. Only the
/// operator knows whether that loss was intended.
pub(super) fn check_no_loss(dir: &Path) -> Outcome {
    let all = dated(dir)?;
    let Some(newest) = all.last() else { return Ok(()) };
    let Some(earlier) = all.iter().rfind(|it| it.ending != newest.ending) else { return Ok(()) };
    if !Succession::of_files(&earlier.file, &newest.file)?.is_loss() {
        return Ok(());
    }
    let why = format!("the servers lost their data after {}, and may have been repaired since", earlier.file.display());
    Err(choice_of_times(&why, [earlier.time, newest.time]))
}
