//! `ringkeeper backup`: save, verify and restore, through the admin ports.
//!
//! | module | job |
//! |---|---|
//! | `save`, `rotation` | save one snapshot to a file or a pipe, and keep the newest few |
//! | `succession` | decide whether a new backup may replace an earlier one |
//! | `follow` | the continuous backup, `save --follow` |
//! | `open` | open a file, a rotated directory or a continuous backup, and load a state from it |
//! | `directory`, `log` | read the files of a continuous backup |
//! | `list`, `past` | show a backup's files, and its past states and changes |
//! | `verify` | load a whole backup, and check it |
//! | `restore`, `prepare` | restore into a running ensemble, or into an empty data directory |
//! | `members`, `contents`, `progress` | choose a member, hold a backup in memory, and report progress |

mod contents;
mod directory;
mod follow;
mod list;
mod log;
mod members;
mod open;
mod past;
mod prepare;
mod progress;
mod restore;
mod rotation;
mod save;
mod succession;
mod verify;

use std::path::{Path, PathBuf};

pub(crate) use contents::Contents;
pub(crate) use open::Backup;
use ringkeeper_sys::{errln, outln};

use crate::error::{Explain, Outcome};
use crate::operate::with_path;
use crate::text::sanitize;

#[derive(Clone, Debug, clap::Args)]
pub struct BackupArgs {
    #[command(subcommand)]
    command: Command,
}

#[derive(Clone, Debug, clap::Subcommand)]
enum Command {
    /// Save all data to a file, or back up continuously to a directory.
    Save(save::SaveArgs),
    /// Load a backup and check its digests; needs no server.
    Verify(verify::VerifyArgs),
    /// Restore all data or one subtree from a backup, or prepare a new member's data directory.
    Restore(restore::RestoreArgs),
    /// List the snapshots of a backup, oldest first.
    List {
        /// A file or directory from `backup save`
        dir: PathBuf,
    },
    /// Write a backup to standard output, to copy it out of a container.
    Cat {
        /// A file from `backup save`, or a directory for its newest state
        file: PathBuf,
    },
}

pub fn run(args: &BackupArgs) -> Outcome {
    match &args.command {
        Command::Save(args) => save::run(args).or_code("RK7010"),
        Command::Verify(args) => verify::run(args).or_code("RK7011"),
        Command::Restore(args) => restore::run(args).or_code("RK7014"),
        Command::List { dir } => list::list(dir).or_code("RK7011"),
        Command::Cat { file } => list::cat(file).or_code("RK7011"),
    }
}

fn is_stdio(path: &Path) -> bool {
    path.as_os_str() == "-"
}

/// Prints a line on standard error. A failed write is ignored, because the stream may go to a full disk.
fn print_stderr(text: &str) {
    errln!("{}", sanitize(text, "\n"));
}

fn print_stdout(text: &str) {
    outln!("{}", sanitize(text, "\n"));
}
