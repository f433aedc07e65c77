//! `import` and `export`: convert a data directory from and to Apache's format.

use std::path::{Path, PathBuf};

use clap::Args;
use ringkeeper_sys::{errln, outln};

use crate::error::{CommandError, Outcome};
use crate::service::ServerFiles;
use crate::signals::with_interrupt_message;

#[derive(Clone, Debug, Args)]
pub struct ImportArgs {
    /// Apache's data directory: the one that holds version-2.
    pub apache_dir: PathBuf,

    /// Directory of Apache's transaction logs, if separate (dataLogDir).
    #[arg(long, value_name = "DIR")]
    pub apache_log_dir: Option<PathBuf>,

    /// Directory for the converted data; must not contain data yet.
    #[arg(long, value_name = "DIR")]
    pub data_dir: PathBuf,

    /// Directory for the journal, if separate (dataLogDir).
    #[arg(long, value_name = "DIR")]
    pub data_log_dir: Option<PathBuf>,

    /// Without a snapshot, replay the logs on an empty tree (snapshot.trust.empty).
    #[arg(long)]
    pub trust_empty: bool,

    /// Continue even if the tree does not match Apache's digests.
    #[arg(long)]
    pub ignore_digest: bool,
}

#[derive(Clone, Debug, Args)]
pub struct ExportArgs {
    /// The data directory to convert; its server must be stopped.
    #[arg(long, value_name = "DIR")]
    pub data_dir: PathBuf,

    /// Directory of the journal, if separate (dataLogDir).
    #[arg(long, value_name = "DIR")]
    pub data_log_dir: Option<PathBuf>,

    /// Confirm that Apache runs with extendedTypesEnabled=true; needed if the data has TTL znodes.
    #[arg(long)]
    pub extended_types_enabled: bool,

    /// Directory in which to create Apache's version-2; must not contain data yet, unless it is the data directory.
    pub apache_dir: PathBuf,
}

pub fn import(args: &ImportArgs) -> Outcome {
    let log_dir = args.apache_log_dir.as_deref();
    let (trust_empty, ignore_digest) = (args.trust_empty, args.ignore_digest);
    let options = ringkeeper_convert::ImportOptions { trust_empty, ignore_digest, ..Default::default() };
    let server_files = ServerFiles::of_data(&args.data_dir, args.data_log_dir.as_ref().unwrap_or(&args.data_dir));
    convert(&args.data_dir, |progress| {
        let report = ringkeeper_convert::import(
            &args.apache_dir,
            log_dir,
            &args.data_dir,
            args.data_log_dir.as_deref(),
            &options,
            progress,
        )?;
        server_files.give_to_server().map_err(ringkeeper_convert::ConvertError::Refused)?;
        Ok(report)
    })
}

pub fn export(args: &ExportArgs) -> Outcome {
    let log_dir = args.data_log_dir.as_ref().unwrap_or(&args.data_dir);
    convert(&args.apache_dir, |progress| {
        let dirs = ringkeeper_server::DataDirs::new(&args.data_dir, log_dir);
        let options = ringkeeper_convert::ExportOptions { apache_keeps_ttl_znodes: args.extended_types_enabled };
        ringkeeper_convert::Volume::of(&args.data_dir, log_dir).export_to(&args.apache_dir, &dirs, options, progress)
    })
    .map_err(with_ttl_hint)
}

/// Runs a conversion, with its progress on standard error and what it did on standard output.
fn convert(
    target: &Path,
    job: impl FnOnce(&mut dyn FnMut(&str)) -> Result<ringkeeper_convert::Report, ringkeeper_convert::ConvertError>,
) -> Outcome {
    let interrupt_message = format!(
        "the source is unchanged, and {} may have an unfinished file `.tmp-*`: run this again",
        target.display()
    );
    let report = with_interrupt_message(&interrupt_message, || job(&mut |line| errln!("{line}")))?;
    outln!("{report}");
    Ok(())
}

/// Adds to a refused export the flag with which the operator confirms that Apache keeps TTL znodes.
pub(crate) fn with_ttl_hint(error: CommandError) -> CommandError {
    match error.code() {
        Some("RK2320") => error.hint("then repeat this command with --extended-types-enabled"),
        _ => error,
    }
}
