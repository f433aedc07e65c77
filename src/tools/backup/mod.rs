use std::process::ExitCode;

#[derive(Clone, Debug, clap::Args)]
pub struct BackupArgs {}

pub fn run(_: &BackupArgs) -> ExitCode {
    ExitCode::FAILURE
}
