//! `ringkeeper profile`: lists, shows and writes profiles.

use std::path::Path;

use clap::builder::PossibleValuesParser;
use clap::{Arg, ArgAction, ArgMatches, Args, Command, FromArgMatches, Subcommand};
use ringkeeper_sys::errln;
use ringkeeper_sys::{durable, out};

use super::file::{KEYS, Key, Kind, Profile};
use super::store;

#[derive(Clone, Debug, Args)]
pub(crate) struct ProfileArgs {
    #[command(subcommand)]
    action: Action,
}

#[derive(Clone, Debug, Subcommand)]
enum Action {
    /// List the profiles; a star marks the default.
    List,
    /// Print the effective values of a profile.
    Show {
        /// The profile [default: RINGKEEPER_PROFILE, or the default profile].
        name: Option<String>,
    },
    /// Create a profile, or change some of its keys.
    Set {
        name: String,
        #[command(flatten)]
        changes: Changes,
    },
    /// Make a profile the default of all commands that name no server.
    Use {
        #[arg(required_unless_present = "none")]
        name: Option<String>,
        /// Clear the default profile.
        #[arg(long, conflicts_with = "name")]
        none: bool,
    },
    /// Delete a profile, but not the files it refers to.
    Remove { name: String },
}

/// New values; `None` removes a key.
#[derive(Clone, Debug)]
struct Changes(Vec<(&'static Key, Option<String>)>);

impl Args for Changes {
    fn augment_args(command: Command) -> Command {
        let flag = |key: &Key| {
            let flag = Arg::new(key.name).long(key.name).help(key.help);
            match key.kind {
                Kind::Servers => flag.short('s').value_name("HOST:PORT"),
                Kind::Admin => flag.value_name("HOST:PORT"),
                Kind::Name => flag.value_name("NAME"),
                Kind::Login => flag.value_name("HOW"),
                Kind::File | Kind::PasswordFile => flag.value_name("FILE"),
                Kind::Switch => {
                    flag.value_name("BOOL").num_args(0..=1).require_equals(true).default_missing_value("true")
                }
            }
        };
        let unset = Arg::new("unset").long("unset").value_name("KEY").action(ArgAction::Append);
        let unset = unset.value_parser(PossibleValuesParser::new(KEYS.iter().map(|key| key.name)));
        command.args(KEYS.iter().map(flag)).arg(unset.hide_possible_values(true).help("Remove this key"))
    }

    fn augment_args_for_update(command: Command) -> Command {
        Changes::augment_args(command)
    }
}

impl FromArgMatches for Changes {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Changes, clap::Error> {
        let is_unset = |key: &Key| matches.get_many::<String>("unset").into_iter().flatten().any(|it| it == key.name);
        let changes = KEYS.iter().map(|key| (key, matches.get_one::<String>(key.name).cloned()));
        Ok(Changes(changes.filter(|(key, value)| value.is_some() || is_unset(key)).collect()))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        Changes::from_arg_matches(matches).map(|changes| *self = changes)
    }
}

pub(crate) fn run(args: &ProfileArgs) -> Result<(), String> {
    let text = match &args.action {
        Action::List => list(),
        Action::Show { name } => show(name.clone()),
        Action::Set { name, changes } => set(name, changes),
        Action::Use { name, .. } => make_default(name.as_deref()),
        Action::Remove { name } => remove(name),
    };
    text.map(|text| out!("{text}"))
}

fn list() -> Result<String, String> {
    let (names, default) = (store::names()?, store::default()?);
    if names.is_empty() {
        errln!("There is no profile yet; `ringkeeper profile set NAME --server HOST:PORT` creates one.");
    }
    let width = names.iter().map(|name| name.chars().count()).max().unwrap_or(0);
    let line = |name: &String| {
        let summary = match store::load(name) {
            Ok(profile) => profile.entry("server").map_or_else(|| "-".to_owned(), |it| it.value.clone()),
            Err(why) => format!("(cannot be used: {why})"),
        };
        format!("{} {name:width$}  {summary}\n", if default.as_ref() == Some(name) { '*' } else { ' ' })
    };
    Ok(names.iter().map(line).collect())
}

fn show(name: Option<String>) -> Result<String, String> {
    let name = match name.or_else(|| std::env::var("RINGKEEPER_PROFILE").ok().filter(|it| !it.is_empty())) {
        Some(name) => name,
        None => store::default()?.ok_or("there is no default profile; name one")?,
    };
    let profile = store::load(&name)?;
    let lines = profile.entries.iter().map(|it| match it.is_missing_password_file() {
        true => format!("# {} refers to a file that does not exist\n", it.key.name),
        false => it.key.line(&it.value) + "\n",
    });
    Ok(format!("# {}\n{}", profile.file.display(), lines.collect::<String>()))
}

fn set(name: &str, Changes(changes): &Changes) -> Result<String, String> {
    let (file, old) = (store::file_of(name)?, store::find(name)?);
    if changes.is_empty() {
        return Err("there is nothing to set; give --server, or another flag of `ringkeeper profile set --help`".into());
    }
    let checked = |(key, value): &(&'static Key, Option<String>)| {
        let value = value.as_deref().map(|value| value_to_save(key, value)).transpose();
        Ok((*key, value.map_err(|why| format!("--{} {why}", key.name))?))
    };
    let changes = changes.iter().map(checked).collect::<Result<Vec<_>, String>>()?;
    let text = old.unwrap_or_else(Profile::default).text_with_changes(&changes);
    store::parse(&file, text.as_bytes()).map_err(|why| format!("the profile was not saved: {why}"))?;
    store::write(&file, &text)?;
    Ok(format!("Profile {name} is in {}.\n", file.display()))
}

/// Validates a value for saving. A path is made absolute, so that it works from any directory.
fn value_to_save(key: &Key, value: &str) -> Result<String, &'static str> {
    key.check(value)?;
    if !key.is_path() {
        return Ok(value.to_owned());
    }
    let path = std::path::absolute(value).ok().filter(|_| Path::new(value).is_file());
    path.ok_or("must name a file, and there is no such file")?.into_os_string().into_string().or(Err("is not in UTF-8"))
}

fn make_default(name: Option<&str>) -> Result<String, String> {
    if let Some(name) = name {
        store::load(require_name(name)?)?;
    }
    store::set_default(name)?;
    Ok(name.map_or("There is no default profile.\n".to_owned(), |name| format!("Profile {name} is the default.\n")))
}

fn remove(name: &str) -> Result<String, String> {
    let file = store::file_of(require_name(name)?)?;
    file.symlink_metadata().map_err(|_| store::not_found_message(name))?;
    if store::default().is_ok_and(|default| default.as_deref() == Some(name)) {
        store::set_default(None)?;
    }
    durable::remove(&file).map_err(store::path_error(&file))?;
    Ok(format!("Profile {name} is deleted.\n"))
}

fn require_name(name: &str) -> Result<&str, String> {
    if name.contains('/') { Err("this command takes the name of a profile, not a path".to_owned()) } else { Ok(name) }
}
