//! `ringkeeper detach`: removes the ensemble identity from a stopped member's data, so that the data can be used
//! standalone or in a different ensemble.

use std::path::PathBuf;

use clap::Args;
use ringkeeper_config::{Config, Request};
use ringkeeper_server::Label;
use ringkeeper_state::journal::JournalProgress;
use ringkeeper_sys::outln;

use super::disk::{Disk, Format};
use super::{refound, with_path};
use crate::error::{CommandError, Explain, Outcome};

#[derive(Clone, Debug, Args)]
pub struct DetachArgs {
    /// The new zoo.cfg, standalone or with other members. The server must be stopped.
    pub zoo_cfg: PathBuf,
}

pub fn detach(args: &DetachArgs) -> Outcome {
    run(args).or_code("RK6001")
}

fn run(args: &DetachArgs) -> Outcome {
    let config = Config::inspect(&Request::file(&args.zoo_cfg)).map_err(|error| error.to_string())?;
    let disk = Disk::find(&config.journal.data_dir, &config.journal.data_log_dir)?;
    disk.check_stopped()?;
    if disk.format != Format::Ringkeeper || disk.files()?.is_empty() {
        return Err(CommandError::from("this directory contains no ringkeeper data").about(disk.data_dir.display()));
    }
    let _lock = refound::lock(&disk)?;
    let dirs = disk.dirs();
    let old_identity = dirs.label()?.and_then(|label| label.agreed());
    // A standalone server gets a new identity at once. Members get none, and agree on one after they start.
    let label =
        if config.ensemble.is_some() { Label { is_member: true, ..Label::default() } } else { Label::standalone() };
    let write = || {
        // dataDir and dataLogDir each hold a label. Remove both first, so that a crash cannot leave them different.
        dirs.forget_label()?;
        dirs.write_label(&label)?;
        // This leaves out any missing writes, which would keep the member out of its new ensemble too.
        let progress = JournalProgress::of_all(&dirs.progress_files()?);
        match label.is_member {
            true => dirs.write_progress(&progress),
            // A server keeps a copy of acceptedEpoch and currentEpoch in its progress files. Clear that copy, because a
            // standalone server has no epochs.
            false => dirs.write_progress(&JournalProgress { accepted: 0, current: 0, ..progress }),
        }
    };
    write().map_err(with_path(&disk.data_dir))?;
    refound::chown_to_server(&disk)?;
    if let Some(old_identity) = old_identity {
        outln!("The data had the identity {old_identity}.");
    }
    match label.agreed() {
        Some(id) => outln!(
            "The data now belongs to a standalone server, with the identity {id}. The old ensemble will refuse it."
        ),
        None => outln!(
            "The data has no identity now. Run `ringkeeper detach` on every server in the new member list. They \
             agree on a new identity once all have started."
        ),
    }
    Ok(())
}
