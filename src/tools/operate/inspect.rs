//! `ringkeeper inspect`: prints a summary, the transactions or the znodes of a data directory, a backup or a single
//! file.

use std::fmt::Display;
use std::io::{self, BufWriter, Write};
use std::path::{Path, PathBuf};

use clap::Args;
use ringkeeper_config::{Config, Request};
use ringkeeper_convert::Volume;
use ringkeeper_state::tree::Tree;
use ringkeeper_sys::{errln, output};
use serde::Serialize;

use super::disk::{Disk, FileKind, each_transaction, read_snapshot};
use super::records::{Transaction, Znode};
use super::summary::{Summary, TransactionLimit};
use super::{with_path, with_progress};
use crate::backup::Backup;
use crate::error::{Explain, Outcome};

#[derive(Clone, Debug, Args)]
pub struct InspectArgs {
    /// A zoo.cfg, a data directory, a directory from `backup save`, or one snapshot, backup, journal or log file.
    pub path: PathBuf,

    /// Directory of the journal, if separate (dataLogDir).
    #[arg(long, value_name = "DIR")]
    pub data_log_dir: Option<PathBuf>,

    /// How many of the last transactions the summary lists [default: 10, as JSON 1000].
    #[arg(long, value_name = "COUNT", conflicts_with_all = ["transactions", "znodes"])]
    pub last: Option<usize>,

    /// List every transaction that is still on disk, one per line.
    #[arg(long, conflicts_with = "znodes")]
    pub transactions: bool,

    /// List this znode and its descendants, one per line.
    #[arg(long, value_name = "ZNODE")]
    pub znodes: Option<String>,

    /// Also show values and ACLs, which may contain secrets.
    #[arg(long)]
    pub values: bool,

    /// Print JSON; lists have one object per line.
    #[arg(long)]
    pub json: bool,
}

/// The number of transactions in a JSON summary. `ringkeeper recover` compares these between surviving members.
pub(super) const COMPARED_TRANSACTIONS: usize = 1000;

/// Prints to standard output, and changes nothing.
///
/// Errors: the data cannot be read, or is damaged. All that could be read has been printed.
pub fn inspect(args: &InspectArgs) -> Outcome {
    let mut out = LineWriter { to: BufWriter::new(output::Stream), json: args.json, written: Ok(()) };
    let read = print(args, &mut out);
    output::record(out.written.and_then(|()| out.to.flush()));
    read.or_code("RK6001")
}

fn print(args: &InspectArgs, out: &mut LineWriter) -> Outcome {
    let path = args.path.as_path();
    let reading = format!("reading {}", path.display());
    // A single file is read below, because it may also be a snapshot in ringkeeper's own format.
    if let Some(backup) = path.is_dir().then(|| Backup::recognize(path)).flatten() {
        return match args {
            InspectArgs { transactions: true, .. } => {
                backup.each_transaction(&mut |entry| out.put(&Transaction::of(entry, args.values)))
            }
            InspectArgs { znodes: Some(_), .. } => znodes(&backup.state_to_read(None)?.tree, args, out),
            InspectArgs { json: true, .. } => {
                Err(with_path(path)("for a backup's directory, --json needs --transactions or --znodes").into())
            }
            _ => backup.describe(),
        };
    }
    let is_directory = path.metadata().map_err(with_path(path))?.is_dir();
    let config = match (!is_directory).then(|| FileKind::of(path)).transpose()? {
        None => None,
        Some(FileKind::Log) if args.znodes.is_some() => return Err(with_path(path)("a log has no znodes").into()),
        Some(FileKind::Log) => return transactions(&[path.into()], args, out),
        Some(FileKind::Snapshot) if args.transactions => {
            return Err(with_path(path)("a snapshot has no transactions").into());
        }
        Some(FileKind::Snapshot) => return znodes(&with_progress(&reading, || read_snapshot(path))?, args, out),
        Some(FileKind::Text) => Some(Config::inspect(&Request::file(path)).map_err(|error| error.to_string())?),
    };
    let (data_dir, log_dir): (&Path, &Path) =
        config.as_ref().map_or((path, path), |config| (&config.journal.data_dir, &config.journal.data_log_dir));
    let disk = Disk::find(data_dir, args.data_log_dir.as_deref().unwrap_or(log_dir))?;
    if is_directory && disk.files()?.is_empty() {
        return Err(
            with_path(path)("no snapshot and no journal; name the directory that zoo.cfg has as dataDir").into()
        );
    }
    if args.transactions {
        return transactions(&disk.logs()?, args, out);
    }
    let running = disk.is_locked();
    let mut contents = with_progress(&reading, || disk.read())?;
    if is_directory && disk.logs()?.is_empty() {
        contents.remarks.push("there is no journal here; if the server has a dataLogDir, give --data-log-dir".into());
    }
    // The directory may hold both products' files. Warn if Apache's are no leftovers.
    if let Err(error) = Volume::of(&disk.data_dir, &disk.log_dir).judge(&disk.dirs()) {
        contents.remarks.push(format!("{error} [{}]", error.code()));
    }
    if args.znodes.is_some() {
        contents.remarks.iter().for_each(|remark| errln!("note: {remark}"));
        znodes(&contents.state.tree, args, out)?;
    } else {
        let last = TransactionLimit {
            count: args.last.unwrap_or(if args.json { COMPARED_TRANSACTIONS } else { 10 }),
            with_values: args.values,
        };
        let mut summary = with_progress(&reading, || Summary::of(&disk, &contents, config.as_ref(), last))?;
        summary.running = running;
        out.put(&summary);
    }
    match contents.damage {
        Some(damage) if running => {
            Err(format!("{damage}; the server may just have written there, so try again").into())
        }
        Some(damage) => Err(format!("the journal is damaged: {damage}").into()),
        None => Ok(()),
    }
}

fn transactions(logs: &[PathBuf], args: &InspectArgs, out: &mut LineWriter) -> Outcome {
    // Continue after a damaged log, because the later logs may still be readable.
    let mut faults = Vec::new();
    for log in logs {
        if out.written.is_ok() {
            faults.extend(each_transaction(log, |entry| out.put(&Transaction::of(entry, args.values))).err());
        }
    }
    if faults.is_empty() { Ok(()) } else { Err(faults.join("; ").into()) }
}

/// Parents come before their children, and these in the order of their names.
fn znodes(tree: &Tree, args: &InspectArgs, out: &mut LineWriter) -> Outcome {
    let mut to_visit = vec![args.znodes.clone().unwrap_or_else(|| "/".into())];
    while out.written.is_ok()
        && let Some(path) = to_visit.pop()
    {
        let node = tree.get(&path).ok_or_else(|| format!("there is no znode {path}"))?;
        out.put(&Znode::of(&path, &node, args.values));
        let from = to_visit.len();
        to_visit.extend(tree.children(&node).map(|name| format!("{}/{name}", path.trim_end_matches('/'))));
        to_visit[from..].sort_unstable_by(|one, other| other.cmp(one));
    }
    Ok(())
}

/// Standard output, which takes nothing more after its first error.
struct LineWriter {
    to: BufWriter<output::Stream>,
    json: bool,
    written: io::Result<()>,
}

impl LineWriter {
    fn put(&mut self, item: &(impl Display + Serialize)) {
        if self.written.is_ok() {
            let line =
                if self.json { serde_json::to_string(item).map_err(io::Error::from) } else { Ok(item.to_string()) };
            self.written = line.and_then(|line| writeln!(self.to, "{}", line.trim_end()));
        }
    }
}
