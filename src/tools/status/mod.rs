use std::process::ExitCode;

#[derive(Clone, Debug, clap::Args)]
pub struct StatusArgs {}

pub fn run(_: &StatusArgs) -> ExitCode {
    ExitCode::FAILURE
}
