//! The two ends of a migration. `container give-back` converts the volumes back to Apache's format, and
//! `container finish` keeps them.
//!
//! Each needs only the volumes. It loads no configuration, because a bad one may be the reason for the rollback.

use std::path::PathBuf;

use crate::error::{CommandError, Outcome};
use ringkeeper_convert::{ConvertError, ExportOptions, Holdings, Volume};
use ringkeeper_server::DataDirs;
use ringkeeper_sys::{errln, outln};

use super::layout::Layout;
use super::volumes::{Lifetime, Volumes};
use crate::adopt::configured_dirs;

/// `dataDir` and `dataLogDir`.
fn data_dirs(layout: &Layout) -> Outcome<[PathBuf; 2]> {
    match layout {
        Layout::Written(places, _) => Ok([places.data.clone(), places.journal.clone()]),
        Layout::Mounted(file) => configured_dirs(file).ok_or_else(|| {
            CommandError::new("RK1503", format!("cannot read dataDir from {}", file.display())).with_exit_code(3)
        }),
    }
}

pub(super) fn finish() -> Outcome {
    let [data_dir, _] = data_dirs(&Layout::find(&mut super::environment())??)?;
    ringkeeper_convert::finish_migration(&data_dir)?;
    outln!("The migration of this member is finished.");
    Ok(())
}

pub(super) fn run(options: ExportOptions) -> Outcome {
    let layout = Layout::find(&mut super::environment())??;
    let [data_dir, journal_dir] = &data_dirs(&layout)?;
    let (apache_log_dir, media) =
        (layout.apache_log_dir().unwrap_or(journal_dir), &DataDirs::new(data_dir, journal_dir));
    let volume = Volume { data_dir, journal_dir, apache_log_dir };
    let report = ringkeeper_convert::give_back(&volume, media, options, &mut |line| errln!("{line}"))
        .map_err(|error| crate::convert::with_ttl_hint(error.into()))?;
    if let Some(report) = report {
        outln!("{report}");
    }
    // As an init container, the command also runs on the empty volume of a new pod, which must be able to start.
    let is_pods_volume =
        std::env::var_os("KUBERNETES_SERVICE_HOST").is_some() && Volumes::find().lifetime(data_dir) >= Lifetime::Pod;
    if !Holdings::of(data_dir, apache_log_dir)?.apache && !is_pods_volume {
        let why = format!("there is no data to give back in {}. Is the volume mounted?", data_dir.display());
        return Err(ConvertError::Refused(why).into());
    }
    outln!("Apache can start on {}.", data_dir.display());
    Ok(())
}
