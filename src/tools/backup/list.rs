//! `backup list` and `backup cat` give access to backups in a container that has no shell.

use std::fs::File;
use std::io::{self, Write};
use std::path::Path;

use ringkeeper_sys::output;

use super::contents::Contents;
use super::directory::list_parts;
use super::open::Backup;
use super::save::Output;
use super::{is_stdio, print_stderr, print_stdout, rotation, with_path};
use crate::error::Outcome;
use crate::text::size;

/// Prints one line for each snapshot, oldest first. A line begins with the file and its size.
pub(super) fn list(path: &Path) -> Outcome {
    let size_of = |file: &Path| file.metadata().map(|it| size(it.len() as i64)).map_err(with_path(file));
    let print = |file: &Path, rest: &str| -> Outcome {
        print_stdout(&format!("{}  {}{rest}", file.display(), size_of(file)?));
        Ok(())
    };
    match Backup::open(path) {
        Backup::File(file) => {
            let contents = Contents::load(&file)?;
            let bytes = if file.is_file() { size_of(&file)? } else { size(contents.bytes() as i64) };
            print_stdout(&format!("{}  {bytes}", file.display()));
            Ok(())
        }
        Backup::Rotated(dir) | Backup::Continuous(dir) => {
            let (files, parts) = (rotation::files(&dir)?, list_parts(&dir, "log").map_err(with_path(&dir))?);
            if files.is_empty() {
                print_stderr(&format!("{} has no backups.", dir.display()));
            }
            files.iter().try_for_each(|file| {
                let Some(part) = parts.iter().find(|it| it.snapshot() == *file) else { return print(file, "") };
                let start = part.header().map_or("a damaged start".to_owned(), |it| it.zxid_and_time());
                print(file, &format!("  and a log of {} from {start}", size_of(&part.log())?))
            })
        }
    }
}

/// Copies a file as it is. For a directory, writes the state that `backup restore` would use.
pub(super) fn cat(path: &Path) -> Outcome {
    // Called only for its check: it fails if standard output is a terminal.
    Output::open(Path::new("-"))?;
    let copied = match Backup::open(path) {
        Backup::File(file) if !is_stdio(&file) => {
            File::open(file).and_then(|mut file| io::copy(&mut file, &mut output::file()?)).map(drop)
        }
        backup => {
            let contents = backup.state_to_restore(None, false)?;
            output::file().and_then(|mut out| contents.write(|bytes| out.write_all(bytes)))
        }
    };
    Ok(copied.map_err(with_path(path))?)
}
