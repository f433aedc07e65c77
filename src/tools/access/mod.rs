//! `access`: the commands for the access file.
//!
//! Those that read what the rules have recorded ask the admin ports of all members, and open no session.
//! So they work without a quorum, and cause no refusals of their own.

mod add_user;
mod password;
mod refusals;
mod suggest;

use refusals::{RefusalsArgs, refusals};
use serde::de::DeserializeOwned;
use suggest::{SuggestArgs, suggest};

use crate::ensemble::EnsembleArgs;
use crate::ensemble::requests::Answers;
use crate::error::{CommandError, Explain, Outcome};
use crate::operate::with_progress;

#[derive(Debug, clap::Args)]
pub struct AccessArgs {
    #[command(subcommand)]
    task: Task,
}

#[derive(Debug, clap::Subcommand)]
enum Task {
    /// Add a digest user to an access file, or change a user's password.
    AddUser(add_user::AddUserArgs),
    /// Show who was refused by the access rules, or would be in report mode or by the candidate rules, on all members.
    Refusals(Box<RefusalsArgs>),
    /// Print an access file that keeps the present rules, and allows the requests that the members have recorded.
    Suggest(Box<SuggestArgs>),
}

pub fn run(args: &AccessArgs) -> Outcome {
    match &args.task {
        Task::AddUser(args) => add_user::run(args).or_code("RK1207"),
        Task::Refusals(args) => refusals(args),
        Task::Suggest(args) => suggest(args),
    }
}

fn ask_members<T: DeserializeOwned + Send>(args: &EnsembleArgs, route: &str) -> Outcome<Answers<T>> {
    let ensemble = args.open().map_err(|why| fail(2, &why))?;
    Ok(with_progress("asking the members", || ensemble.ask_all(route)))
}

fn member_name(id: Option<&str>) -> String {
    id.map_or("The server".to_owned(), |id| format!("Member {id}"))
}

fn fail(exit_code: u8, why: &str) -> CommandError {
    CommandError::new("RK6060", why).with_exit_code(exit_code)
}

/// Converts a failed write to standard output. The error for a closed pipe has no message, and stays unchanged.
fn unwritten(error: CommandError) -> CommandError {
    if error.is_silent() { error } else { fail(1, &error.about("standard output").sentence()) }
}
