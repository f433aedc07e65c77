//! Converts Apache's `version-2` directory to ringkeeper's format and back: `ringkeeper import` and `ringkeeper
//! export`.
//!
//! Both read and check all data, and write a single snapshot of the latest state. [`import()`] reads Apache's snapshot
//! and logs, and writes a ringkeeper snapshot. [`export()`] does the reverse. A destination that already
//! contains data is refused. The source is changed only by a conversion in place.
//!
//! Once ringkeeper has the data, nothing may take Apache's old files for the present data. `beside.rs` judges those
//! files, and `take_over.rs` acts on that, for the server, the container, `import` and `export`.

#![cfg_attr(not(test), deny(clippy::print_stdout, clippy::print_stderr))]

pub mod adopted;
mod apache_log;
mod apache_snapshot;
pub mod backup;
mod beside;
pub mod blocker;
mod compression;
mod export;
pub mod files;
mod import;
pub mod progress;
pub mod running;
mod take_over;

use std::hash::RandomState;
use std::path::{Path, PathBuf};

pub use apache_log::each_apache_transaction;
pub use apache_snapshot::{backup_bytes, read_backup, write_backup};
pub use beside::{Beside, Unimported};
pub use compression::is_packed;
pub use export::{ExportOptions, check_export, export, secret_in_force};
pub use import::{
    ImportOptions, import, needs_logs, read_apache, read_apache_snapshot, rehearse_import, write_snapshot,
};
use ringkeeper_state::tree::TreeRules;
use ringkeeper_wire::base::{HashSecret, Zxid};
pub use take_over::{
    Holdings, Volume, Warning, copy_epochs, finish_migration, give_back, mark_as_migrating, take_over,
};

/// What the operator is told at every take-over.
pub const BACKUP_ADVICE: &str = "Change your backup jobs: one that copies version-2 still succeeds, but saves none of \
                                 the later writes. See `ringkeeper help backup`";

/// The rules for reading znodes. Extended types are on by default, because TTL znodes are refused without them.
pub fn tree_rules() -> TreeRules {
    TreeRules { extended_types: true, emulate_353: false, secret: HashSecret::of(&RandomState::new()) }
}

/// Why a conversion failed. The destination is unchanged.
#[derive(Debug, thiserror::Error)]
pub enum ConvertError {
    #[error("{path}: {error}")]
    Io { path: PathBuf, error: std::io::Error },
    /// An import would miss the writes that Apache accepts later.
    #[error("{dir}: {sign}. Stop it first, or its later writes are lost")]
    ApacheRuns { dir: PathBuf, sign: running::Running },
    /// The source has the blocker.
    #[error("{blocker} shows that ringkeeper has replaced this server, so Apache's files lack the later writes")]
    Outdated { blocker: PathBuf },
    /// A file is damaged. `offset` is in (uncompressed) bytes from its start.
    #[error("{path} at offset {offset}: {what}")]
    Bad { path: PathBuf, offset: u64, what: String },
    #[error(transparent)]
    Layout(#[from] ringkeeper_sys::layout::LayoutError),
    #[error("{0}")]
    Unimported(Box<Unimported>),
    /// The command cannot convert these directories.
    #[error("{0}")]
    Refused(String),
    /// Apache would delete the TTL znodes of an export. `example` is the path of one of them.
    #[error(
        "the data has TTL znodes ({count}, such as {example}), which Apache deletes unless it runs with \
         extendedTypesEnabled=true; add that line to Apache's zoo.cfg"
    )]
    TtlZnodes { count: usize, example: String },
}

impl ConvertError {
    /// The code that the manual explains.
    pub fn code(&self) -> &'static str {
        match self {
            ConvertError::Io { .. } => "RK2301",
            ConvertError::ApacheRuns { .. } => "RK2310",
            ConvertError::Outdated { .. } => "RK2311",
            ConvertError::Bad { .. } => "RK2302",
            ConvertError::Layout(error) => error.code(),
            ConvertError::Unimported(_) => "RK1604",
            ConvertError::Refused(_) => "RK2303",
            ConvertError::TtlZnodes { .. } => "RK2320",
        }
    }
}

/// The result of a conversion.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Report {
    pub source_snapshot: PathBuf,
    pub snapshot_zxid: Zxid,
    /// How many transactions were replayed on top of the snapshot.
    pub replayed: u64,
    pub last_zxid: Zxid,
    pub znodes: usize,
    pub sessions: usize,
    pub digest: i64,
    pub written: PathBuf,
    /// Remarks for the operator: skipped snapshots, torn tails, digests that could not be compared.
    pub notes: Vec<String>,
}

impl std::fmt::Display for Report {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        for remark in &self.notes {
            writeln!(f, "note: {remark}")?;
        }
        writeln!(f, "read {} (zxid {})", self.source_snapshot.display(), self.snapshot_zxid)?;
        writeln!(f, "replayed {} transactions, up to zxid {}", self.replayed, self.last_zxid)?;
        write!(
            f,
            "wrote {}: {} znodes, {} sessions, digest {:x}",
            self.written.display(),
            self.znodes,
            self.sessions,
            self.digest
        )
    }
}

type Progress<'a> = progress::Progress<&'a mut dyn FnMut(&str)>;

fn refused(why: impl std::fmt::Display) -> ConvertError {
    ConvertError::Refused(why.to_string())
}

fn io_error(path: &Path) -> impl FnOnce(std::io::Error) -> ConvertError + '_ {
    |error| ConvertError::Io { path: path.into(), error }
}
