//! Parses the command line, and applies a profile to it.
//!
//! The profile's values become the defaults of the flags, so flags and environment variables override them. As a
//! safeguard, a command that writes can be refused if such an override names none of the profile's servers.
//!
//! The command line is parsed twice: first to find the command and the profile, then with the profile's defaults.

use std::env;
use std::net::ToSocketAddrs;

use clap::builder::Resettable;
use clap::parser::ValueSource;
use clap::{Arg, ArgMatches, Command, CommandFactory, FromArgMatches};
use ringkeeper_client::parse_address;
use ringkeeper_remote::http;
use ringkeeper_sys::errln;

use super::file::{Entry, KEYS, Key, Profile, REQUIRED_KEYS};
use super::store;
use ringkeeper_tools::container;

use crate::cli::{Cli, groups};

const PROFILE_VARIABLE: &str = "RINGKEEPER_PROFILE";
/// `bench` ignores `RINGKEEPER_PROFILE` and the default profile, so that it never loads a server by accident.
const BENCH: &str = "bench";
/// `tune` works without servers. So it uses servers and profiles only if one of [`MEASURE_FLAGS`] is on its command line.
const TUNE: &str = "tune";
const MEASURE_FLAGS: [&str; 6] = ["measure", "search", "duration", "server", "admin", "profile"];
/// The login options. `bench` takes them only from its command line, so that a login in a profile or variable does not
/// change a measurement.
const LOGIN_KEYS: [&str; 5] = ["user", "password-file", "login", "keytab", "server-principal"];

/// The read-only subcommands. The interactive shell is not one of them.
const READ_ONLY_COMMANDS: &str = "status history slow ok-to-stop bench tune list ls tree find grep du cat stat diff watch tail who owner watchers \
                       whoami top word refusals help";
/// These subcommands can overwrite much data, so even an explicit `--server` must agree with the profile.
const OVERWRITING_COMMANDS: [&str; 3] = ["save", "restore", "undo"];

/// The command line, with `--profile` on every command that connects.
pub(crate) fn command() -> Command {
    map_commands(groups::with_grouped_help(Cli::command()), &|command| {
        if !connects(&command) {
            return command;
        }
        let flag = Arg::new("profile").long("profile").global(true).value_name("NAME").help_heading("Connection");
        let flag =
            flag.help("Take servers, stores, login and admin port from this profile; see `ringkeeper help profiles`");
        if command.get_name() != BENCH {
            return command.arg(flag.env(PROFILE_VARIABLE));
        }
        let is_login = |arg: &Arg| arg.get_long().is_some_and(|name| LOGIN_KEYS.contains(&name));
        command.arg(flag).mut_args(|arg| if is_login(&arg) { arg.env(None) } else { arg })
    })
}

/// Applies `change` to a command and all its subcommands.
fn map_commands(command: Command, change: &impl Fn(Command) -> Command) -> Command {
    change(command).mut_subcommands(|it| map_commands(it, change))
}

/// Whether the command connects to a server. The flag `--trust-store` identifies such commands.
fn connects(command: &Command) -> bool {
    command.get_arguments().any(|arg| arg.get_env().is_some_and(|it| it == "RINGKEEPER_TRUST_STORE"))
}

/// The profile key for this flag. A command that does not connect may use the same flag name for something else.
fn key_of(arg: &Arg, connects: bool) -> Option<&'static Key> {
    KEYS.iter().find(|key| match arg.get_env() {
        Some(variable) => key.variable.is_some_and(|it| variable == it),
        None => connects && arg.get_long() == Some(key.name),
    })
}

/// In a server's container, the commands that work on a stopped server need no path.
fn with_own_zoo_cfg(command: Command) -> Command {
    let Some(file) = container::own_zoo_cfg() else { return command };
    let file: &'static str = file.display().to_string().leak();
    let default = |arg: Arg| match arg.get_id().as_str() {
        "zoo_cfg" | "path" => arg.required(false).default_value(file),
        _ => arg,
    };
    let is_offline = |it: &Command| matches!(it.get_name(), "recover" | "detach" | "purge" | "inspect" | "tune");
    command.mut_subcommands(|it| if is_offline(&it) { it.mut_args(default) } else { it })
}

/// The command line, with `change` applied to every flag that a profile can set.
fn map_profile_flags(change: impl Fn(Arg, &'static Key) -> Arg) -> Command {
    map_commands(with_own_zoo_cfg(command()), &|command| {
        let connects = connects(&command);
        command.mut_args(|arg| match key_of(&arg, connects) {
            Some(key) => change(arg, key),
            None => arg,
        })
    })
}

/// The options that the user has set through flags and environment variables.
#[derive(Default)]
struct ExplicitOptions {
    connects: bool,
    is_bench: bool,
    /// The name of the innermost subcommand.
    subcommand: String,
    /// The command reads a data directory in place of a server.
    is_offline: bool,
    profile: Option<String>,
    values: Vec<(&'static Key, String, ValueSource)>,
}

impl ExplicitOptions {
    /// Collects the options given to `command` and its subcommands.
    fn collect_from(&mut self, command: &Command, matches: &ArgMatches) {
        let is_given = |id: &&str| matches.value_source(id) == Some(ValueSource::CommandLine);
        self.connects |= connects(command) && (command.get_name() != TUNE || MEASURE_FLAGS.iter().any(is_given));
        for arg in command.get_arguments() {
            let id = arg.get_id().as_str();
            let Some(source) = matches.value_source(id).filter(|it| *it != ValueSource::DefaultValue) else { continue };
            let value = matches.get_raw(id).and_then(|mut it| it.next()).unwrap_or_default().to_string_lossy();
            match key_of(arg, connects(command)) {
                // A global flag is seen again in each subcommand.
                Some(key) if self.value(key.name).is_none() => self.values.push((key, value.into_owned(), source)),
                None if id == "profile" && !value.is_empty() => self.profile = Some(value.into_owned()),
                _ => self.is_offline |= id == "data_dir",
            }
        }
        if let Some((name, matches)) = matches.subcommand() {
            self.is_bench |= name == BENCH;
            name.clone_into(&mut self.subcommand);
            self.collect_from(command.find_subcommand(name).expect("the parser has found it"), matches);
        }
    }

    fn value(&self, name: &str) -> Option<&str> {
        self.values.iter().find(|(key, ..)| key.name == name).map(|(_, value, _)| &**value)
    }

    /// Selects the profile. The default profile applies only if no server is given, so its login never goes to other
    /// servers.
    fn profile(&self) -> Result<Option<(String, Profile)>, String> {
        if self.is_offline {
            return Ok(None);
        }
        if let Some(name) = &self.profile {
            return Ok(Some((name.clone(), store::load(name)?)));
        }
        if self.is_bench || self.value("server").or(self.value("admin")).is_some() {
            return Ok(None);
        }
        let load =
            |name: String| Ok((name.clone(), store::load(&name).map_err(|why| format!("the default profile: {why}"))?));
        store::default()?.map_or_else(|| Ok(self.container_profile()), load).map(Some)
    }

    /// The implicit profile inside a server's container. Its login is dropped if the user gives any login option, and
    /// its TLS options are dropped if the user gives a trust store.
    fn container_profile(&self) -> (String, Profile) {
        let has_login = LOGIN_KEYS.iter().any(|name| self.value(name).is_some());
        let is_given = |name| {
            has_login && LOGIN_KEYS.contains(&name)
                || self.value("trust-store").is_some() && REQUIRED_KEYS.iter().any(|it| it.0 == name)
        };
        let entry = |(name, value)| {
            Some(Entry { key: KEYS.iter().find(|it| it.name == name && !is_given(name))?, value, line: 0 })
        };
        (
            "of this container".to_owned(),
            Profile { entries: container::connection().into_iter().filter_map(entry).collect(), ..Profile::default() },
        )
    }

    /// Guards against changing the wrong ensemble. Fails if the given servers and the profile's have none in common:
    ///
    /// - Servers from a variable are checked for every command that writes, because the user may have forgotten that
    ///   the variable is set.
    /// - Servers from a flag are checked only for [`OVERWRITING_COMMANDS`].
    fn check_same_ensemble(&self, name: &str, profile: &Profile) -> Result<(), String> {
        let only_reads = READ_ONLY_COMMANDS.split(' ').any(|it| it == self.subcommand);
        for (key, value, source) in self.values.iter().filter(|(key, ..)| matches!(key.name, "server" | "admin")) {
            let Some(in_profile) =
                profile.entry(key.name).map(|it| &it.value).filter(|in_profile| *in_profile != value)
            else {
                continue;
            };
            let variable = key.variable.filter(|_| *source == ValueSource::EnvVariable);
            // `--admin` needs no check here if the profile has `server`. The commands in `OVERWRITING_COMMANDS` then
            // verify for themselves that the admin port belongs to those servers.
            let is_unchecked = key.name == "server" || profile.entry("server").is_none();
            let must_agree =
                variable.is_some() && !only_reads || OVERWRITING_COMMANDS.contains(&&*self.subcommand) && is_unchecked;
            if must_agree
                && !share_an_address([in_profile, value], if key.name == "admin" { http::ADMIN_PORT } else { 2181 })
            {
                let given = variable.map_or_else(|| format!("--{}", key.name), str::to_owned);
                return Err(format!(
                    "the profile {name} names {in_profile}, but {given} names {value}, which may be another ensemble; leave one of them out. \
                     Nothing was changed"
                ));
            }
            variable.inspect(|variable| errln!("note: {variable}={value} overrides the profile {name}"));
        }
        Ok(())
    }

    /// Whether a profile entry applies. It does not if a flag or variable overrides it, or changes the key that it
    /// belongs to. For example, another `--user` also drops the profile's `password-file`.
    fn entry_applies(&self, entry: &Entry, profile: &Profile) -> bool {
        if self.is_bench && LOGIN_KEYS.contains(&entry.key.name) {
            return false;
        }
        let is_replaced = |name| {
            self.value(name).is_some_and(|it| profile.entry(name).is_some_and(|in_profile| in_profile.value != it))
        };
        let has_password = entry.key.name == "password-file" && env::var_os("RINGKEEPER_PASSWORD").is_some();
        self.value(entry.key.name).is_none() && !entry.key.belongs_to.is_some_and(is_replaced) && !has_password
    }
}

/// Whether two values of `--server` or `--admin` share an address, by name or after DNS resolution.
fn share_an_address(lists: [&str; 2], default_port: u16) -> bool {
    let [one, other] = lists.map(|list| {
        let hosts = list.split(',').filter_map(|it| it.trim().rsplit("://").next()?.split('/').next());
        Vec::from_iter(hosts.flat_map(|it| parse_address(it, default_port)))
    });
    if one.iter().any(|it| other.contains(it)) {
        return true;
    }
    let [one, other] = [one, other]
        .map(|all| Vec::from_iter(all.iter().flat_map(|it| (&*it.host, it.port).to_socket_addrs()).flatten()));
    one.iter().any(|it| other.contains(it))
}

/// A `tune` that uses no server must work even if the variables of a connection are invalid.
fn parse_plain_tune() -> Option<Cli> {
    let command = with_own_zoo_cfg(command()).mut_subcommand(TUNE, |tune| tune.mut_args(|arg| arg.env(None)));
    let matches = command.try_get_matches().ok()?;
    let tune = matches.subcommand_matches(TUNE)?;
    let measures = MEASURE_FLAGS.iter().any(|id| tune.value_source(id) == Some(ValueSource::CommandLine));
    Cli::from_arg_matches(&matches).ok().filter(|_| !measures)
}

/// Parses this process's arguments. The outer error reports an unusable profile, and the inner error invalid arguments.
pub(crate) fn parse() -> Result<Result<Cli, clap::Error>, String> {
    // Ignore dependencies between flags in the first pass, because the profile may supply the required flag.
    let mut lenient = map_profile_flags(|arg, _| arg.requires(Resettable::<clap::Id>::Reset));
    let matches = match lenient.try_get_matches_from_mut(env::args_os()) {
        Ok(matches) => matches,
        Err(error) => return Ok(parse_plain_tune().ok_or(error)),
    };
    let mut given = ExplicitOptions::default();
    given.collect_from(&lenient, &matches);
    if !given.connects {
        return Ok(Cli::from_arg_matches(&matches));
    }
    let (name, profile) = given.profile()?.unwrap_or_default();
    let entries: Vec<&Entry> = profile.entries.iter().filter(|it| given.entry_applies(it, &profile)).collect();
    if let Some(it) = entries.iter().find(|it| it.is_missing_password_file()) {
        let (file, key) = (profile.file.display(), it.key.name);
        return Err(format!("{file}:{}: {key} must name a file with the password, and there is no such file", it.line));
    }
    given.check_same_ensemble(&name, &profile)?;
    let value = |name: &str| entries.iter().find(|it| it.key.name == name).map(|it| it.value.clone());
    let command = map_profile_flags(|arg, key| {
        // clap does not count a default as a given flag, so drop each requirement that the profile meets.
        let is_met = REQUIRED_KEYS.iter().any(|(name, needed)| *name == key.name && value(needed).is_some());
        let arg = if is_met { arg.requires(Resettable::<clap::Id>::Reset) } else { arg };
        // A default must live as long as the program.
        value(key.name).into_iter().fold(arg, |arg, value| arg.default_value(&*value.leak()))
    });
    // The hidden flag `server_is_named` lets commands distinguish a chosen server from the built-in default.
    let is_named = given.value("server").is_some() || value("server").is_some();
    let mark_named =
        |arg: Arg| if is_named && arg.get_id() == "server_is_named" { arg.default_value("true") } else { arg };
    let command = map_commands(command, &|command| command.mut_args(mark_named));
    let command = command.mut_subcommand(TUNE, |tune| tune.mut_arg("measure", |arg| arg.default_value("true")));
    Ok(command.try_get_matches().and_then(|matches| Cli::from_arg_matches(&matches)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_key_is_a_flag_and_every_variable_of_a_connection_has_a_key() {
        let root = command();
        let slow = root.find_subcommand("slow").unwrap();
        for key in &KEYS {
            assert!(slow.get_arguments().any(|arg| key_of(arg, true) == Some(key) && arg.get_long() == Some(key.name)));
        }
        let variables = slow.get_arguments().filter(|arg| arg.get_env().is_some_and(|it| it != PROFILE_VARIABLE));
        assert_eq!(variables.filter(|arg| key_of(arg, true).is_none()).count(), 0);
    }
}
