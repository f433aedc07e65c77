//! `access`: the commands for the access file.

mod add_user;
mod password;

use clap::{Args, Subcommand};
use ringkeeper_config::Config;
use ringkeeper_tools::access::{RefusalsArgs, SuggestArgs};
use ringkeeper_wire::base::{Acl, Perms};

pub(crate) use add_user::run as add_user;

#[derive(Debug, Args)]
pub(crate) struct AccessArgs {
    #[command(subcommand)]
    pub task: Task,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Task {
    /// Add a digest user to an access file, or change a user's password.
    AddUser(add_user::AddUserArgs),
    /// Show who was refused by the access rules, or would be in report mode or by the candidate rules, on all members.
    Refusals(Box<RefusalsArgs>),
    /// Print an access file that keeps the present rules, and allows the requests that the members have recorded.
    Suggest(Box<SuggestArgs>),
}

/// The rules for `check-config`, without hashes.
pub(crate) fn rule_lines(config: &Config) -> Vec<String> {
    let entry = |Acl { perms, id }: &Acl| {
        let name = id.id.split_once(':').filter(|_| id.scheme == "digest").map_or(&*id.id, |(user, _)| user);
        format!("{}:{name}:{}", id.scheme, Perms::letters(*perms))
    };
    let server = &config.server;
    let mut lines =
        Vec::from_iter(server.access_rules.as_ref().map(|_| format!("access mode: {}", server.access_mode.name())));
    for (file, rules) in [("access", &server.access_rules), ("candidate", &server.candidate_rules)] {
        let Some(rules) = rules else { continue };
        lines.extend(rules.users().map(|users| format!("{file} users: {:?}", Vec::from_iter(users.keys()))));
        for (path, entries) in rules.subtrees() {
            lines.push(format!("{file} rule: {path:?} = {:?}", Vec::from_iter(entries.iter().map(entry))));
        }
    }
    lines
}
