use std::process::ExitCode;

#[derive(Clone, Debug, clap::Args)]
pub struct HistoryArgs {}

pub fn history(_: &HistoryArgs) -> ExitCode {
    ExitCode::FAILURE
}

#[derive(Clone, Debug, clap::Args)]
pub struct UndoArgs {}

pub fn undo(_: &UndoArgs) -> ExitCode {
    ExitCode::FAILURE
}
