//! `backup save --rotate` keeps the newest few backup files in a directory.
//! `backup list` and `backup cat` give access to those files in a container that has no shell.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use ringkeeper_sys::{durable, output};

use super::contents::Contents;
use super::save::{Output, Saved, warn_of_kept};
use super::succession::Succession;
use super::{print_stdout, with_path};
use crate::error::{Explain, Outcome};
use crate::operate::records::utc;
use crate::shell::text::size;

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
    // After a restore or a recovery, only the newest earlier backup is kept, because it continues the others. This step
    // comes before the new backup gets its name, so that a run that is killed here is repeated by the next one.
    while let Some(previous) = earlier.last() {
        let file = File::open(&new).map_err(with_path(&new))?;
        let succession = Succession::of(previous, &file).map_err(|why| why.to_string())?;
        if succession == Succession::Continues {
            break;
        }
        let kept = previous.with_extension(format!("kept{EXTENSION}"));
        durable::rename(previous, &kept).map_err(with_path(previous))?;
        warn_of_kept(&succession, &kept);
        earlier.pop();
        if succession == Succession::Branches {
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

pub(super) fn list(dir: &Path) -> Result<(), String> {
    for path in names(dir)?.iter().map(|name| dir.join(name)) {
        print_stdout(&format!("{}  {}", path.display(), size(path.metadata().map_err(with_path(&path))?.len() as i64)));
    }
    Ok(())
}

pub(super) fn cat(path: &Path) -> Result<(), String> {
    // Called only for its check: it fails if standard output is a terminal.
    Output::open(Path::new("-"))?;
    File::open(path).and_then(|mut file| io::copy(&mut file, &mut output::file()?)).map(drop).map_err(with_path(path))
}
