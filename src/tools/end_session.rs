use std::process::ExitCode;

#[derive(Clone, Debug, clap::Args)]
pub struct EndSessionArgs {}

pub fn run(_: &EndSessionArgs) -> ExitCode {
    ExitCode::FAILURE
}
