//! The connection options that the user has given, for printed commands that must reach the same ensemble.

use std::fmt;

use clap::parser::ValueSource;
use clap::{ArgMatches, Args, Command, FromArgMatches};
use ringkeeper_history::undo::quoted;
use ringkeeper_remote::ConnectArgs;

/// Each option's name and value. No option takes a secret as its value.
///
/// It adds no argument to a command. It must precede the options in their struct, because parsing them removes them
/// from clap's matches.
#[derive(Clone, Debug, Default)]
pub(crate) struct GivenConnection(Vec<(String, String)>);

impl GivenConnection {
    /// For a session with other servers.
    pub(crate) fn set_servers(&mut self, servers: &str) {
        self.0.retain(|(name, _)| name != "server" && name != "admin");
        self.0.push(("server".to_owned(), servers.to_owned()));
    }
}

/// Each option has a space before it.
impl fmt::Display for GivenConnection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|(name, value)| write!(f, " --{name} {}", quoted(value)))
    }
}

impl FromArgMatches for GivenConnection {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let connect = ConnectArgs::augment_args(Command::new(""));
        let with_value = connect.get_arguments().filter(|it| it.get_action().takes_values());
        let options = with_value.filter_map(|it| Some((it.get_id().as_str(), it.get_long()?)));
        let options = [("data_dir", "data-dir"), ("admin", "admin")].into_iter().chain(options);
        let given = options.chain([("profile", "profile")]).filter_map(|(id, name)| {
            let value = matches.try_get_raw(id).ok()??.next_back()?.to_string_lossy();
            // A variable may have been set for this one command. Without it, the printed command could reach another
            // ensemble, or run as another user.
            let is_kept = match matches.value_source(id)? {
                ValueSource::CommandLine => true,
                ValueSource::EnvVariable => id != "admin" && !value.is_empty(),
                _ => false,
            };
            is_kept.then(|| (name.to_owned(), value.into_owned()))
        });
        Ok(GivenConnection(given.collect()))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        Self::from_arg_matches(matches).map(|new| *self = new)
    }
}

impl Args for GivenConnection {
    fn augment_args(command: Command) -> Command {
        command
    }

    fn augment_args_for_update(command: Command) -> Command {
        command
    }
}
