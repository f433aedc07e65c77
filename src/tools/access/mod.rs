//! `access`: the commands for the access file.
//!
//! Those that read what the rules have recorded ask the admin ports of all members, and open no session.
//! So they work without a quorum, and cause no refusals of their own.

mod add_user;
mod password;
mod refusals;
mod suggest;

use refusals::{RefusalsArgs, refusals};
use ringkeeper_client::Options;
use ringkeeper_client::at_once;
use ringkeeper_remote::codes::Coded;
use ringkeeper_remote::{ConnectArgs, http};
use serde::de::DeserializeOwned;
use suggest::{SuggestArgs, suggest};

use crate::ensemble::{AdminAddress, AdminPorts};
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

const NOT_FOUND: &str =
    "its admin port does not answer from here. Add that port to --admin, or run this command on its host";

#[derive(Clone, Debug, clap::Args)]
struct Members {
    /// Admin addresses of members, separated by commas [default: found from --server, usually port 8080].
    #[arg(long, env = "RINGKEEPER_ADMIN", value_name = "HOST:PORT")]
    admin: Option<String>,

    #[command(flatten)]
    connect: ConnectArgs,
}

/// Each member's id, and its answer or the reason why it could not be asked. A standalone server has no id.
type Answers<T> = Vec<(Option<String>, Result<T, Coded<String>>)>;

impl Members {
    /// Fails only if the options are wrong.
    fn ask<T: DeserializeOwned + Send>(&self, route: &str) -> Result<Answers<T>, String> {
        let options = self.connect.options()?;
        let ports = AdminPorts::new(&options, self.admin.as_deref())?;
        Ok(with_progress("asking the members", || ask_all(&options, &ports, route)))
    }
}

/// Finds one admin port, and learns the other members from it. An `identity` here is what a server reports about itself,
/// such as its id and its member list.
fn ask_all<T: DeserializeOwned + Send>(options: &Options, ports: &AdminPorts, route: &str) -> Answers<T> {
    let (first, identity) = match ports.identify_best(options) {
        Ok(found) => found,
        Err(why) => return vec![(None, Err(format!("{why}. {}", crate::OPEN_ADMIN_PORT).into()))],
    };
    // A standalone server has no member list, and its id is `None`.
    let mut ids = Vec::from_iter(identity.list.iter().flat_map(|list| list.members.keys().copied().map(Some)));
    if !ids.contains(&identity.id) {
        ids.push(identity.id);
    }
    let mut found = ports.identify_others(options, &first, identity.clone());
    found.push((first, identity));
    at_once(&ids, |id| {
        let admin =
            found.iter().find(|(_, identity)| identity.id == *id).ok_or_else(|| Coded::from(NOT_FOUND.to_owned()));
        (id.map(|id| id.to_string()), admin.and_then(|(admin, _)| ask_one(options, admin, route)))
    })
}

fn ask_one<T: DeserializeOwned>(options: &Options, admin: &AdminAddress, route: &str) -> Result<T, Coded<String>> {
    let answer = http::request_with_code(options, &admin.to_string(), "GET", route);
    serde_json::from_value(answer.map_err(|it| it.map(|error| error.to_string()))?)
        .map_err(|error| format!("the answer of {admin} is not understood: {error}").into())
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
