//! Reads and writes connection profiles in `~/.config/ringkeeper/profiles/NAME.conf`.
//! The file `~/.config/ringkeeper/default-profile` holds the name of the default profile.

use std::io::{self, ErrorKind, Read};
use std::path::{Path, PathBuf};
use std::{env, fs};

use ringkeeper_sys::durable;
use ringkeeper_wire::base::saved;

use super::file::Profile;

const EXTENSION: &str = ".conf";
const FILE_BYTES_MAX: u64 = 64 << 10;

fn path_from_variable(variable: &str) -> Option<PathBuf> {
    env::var_os(variable).map(PathBuf::from).filter(|it| it.is_absolute())
}

fn root() -> Result<PathBuf, String> {
    let config = path_from_variable("XDG_CONFIG_HOME").or_else(|| Some(path_from_variable("HOME")?.join(".config")));
    Ok(config
        .ok_or("cannot locate the profile directory, because neither XDG_CONFIG_HOME nor HOME is set")?
        .join("ringkeeper"))
}

fn profiles_dir() -> Result<PathBuf, String> {
    Ok(root()?.join("profiles"))
}

fn default_profile_file() -> Result<PathBuf, String> {
    Ok(root()?.join("default-profile"))
}

pub(super) fn is_name(text: &str) -> bool {
    text.starts_with(char::is_alphanumeric) && text.chars().all(|c| c.is_alphanumeric() || ".-_".contains(c))
}

/// A name with a slash is the path of a file.
pub(super) fn file_of(name: &str) -> Result<PathBuf, String> {
    match name {
        _ if name.contains('/') && Path::new(name).file_name().is_some() => Ok(name.into()),
        _ if is_name(name) => Ok(profiles_dir()?.join(format!("{name}{EXTENSION}"))),
        _ => Err(format!(
            "{name:?} is not the name of a profile: start with a letter or digit, and use only letters, digits, `.`, `-` and `_`"
        )),
    }
}

pub(super) fn names() -> Result<Vec<String>, String> {
    let profiles_dir = profiles_dir()?;
    let entries = match fs::read_dir(&profiles_dir) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries.map_err(path_error(&profiles_dir))?,
    };
    let names = entries.filter_map(|it| Some(it.ok()?.file_name().to_str()?.strip_suffix(EXTENSION)?.to_owned()));
    let mut names: Vec<String> = names.filter(|name| is_name(name)).collect();
    names.sort();
    Ok(names)
}

/// `None` if there is no such file.
pub(super) fn find(name: &str) -> Result<Option<Profile>, String> {
    let file = file_of(name)?;
    match read(&file) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        bytes => parse(&file, &bytes.map_err(path_error(&file))?).map(Some),
    }
}

pub(super) fn parse(file: &Path, bytes: &[u8]) -> Result<Profile, String> {
    Profile::parse(file, bytes, path_from_variable("HOME").as_deref())
}

/// Loads a profile. An empty profile is an error, so that a truncated file cannot send a command to the default server.
pub(super) fn load(name: &str) -> Result<Profile, String> {
    let profile = find(name)?.ok_or_else(|| not_found_message(name))?;
    if profile.entries.is_empty() { Err(format!("{} sets nothing", profile.file.display())) } else { Ok(profile) }
}

pub(super) fn not_found_message(name: &str) -> String {
    match names().unwrap_or_default().join(", ") {
        _ if name.contains('/') => format!("there is no file {name}"),
        names if names.is_empty() => format!("there is no profile {name}; `ringkeeper profile set {name}` creates it"),
        names => format!("there is no profile {name}; the profiles are {names}"),
    }
}

/// The name of the default profile. There is none if the home directory is unset or inaccessible.
pub(super) fn default() -> Result<Option<String>, String> {
    let Some(file) = default_profile_file().ok().filter(|it| it.symlink_metadata().is_ok()) else { return Ok(None) };
    match saved::text(&read(&file).map_err(path_error(&file))?).trim() {
        "" => Ok(None),
        name if is_name(name) => Ok(Some(name.to_owned())),
        _ => Err(format!("{} must hold the name of one profile; `ringkeeper profile use` writes it", file.display())),
    }
}

pub(super) fn set_default(name: Option<&str>) -> Result<(), String> {
    let file = default_profile_file()?;
    match name {
        Some(name) => write(&file, &format!("{name}\n")),
        None => durable::remove(&file).map_err(path_error(&file)),
    }
}

/// Replaces a file atomically. For a symbolic link, replaces the target.
pub(super) fn write(file: &Path, text: &str) -> Result<(), String> {
    let target = file.canonicalize().unwrap_or_else(|_| file.to_owned());
    let made = target.parent().map_or(Ok(()), fs::create_dir_all);
    made.and_then(|()| durable::replace(&target, text.as_bytes())).map_err(path_error(file))
}

fn read(file: &Path) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    fs::File::open(file)?.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > FILE_BYTES_MAX { Err(io::Error::other("it is too long for a profile")) } else { Ok(bytes) }
}

pub(super) fn path_error(file: &Path) -> impl Fn(io::Error) -> String + '_ {
    move |error| format!("{}: {error}", file.display())
}
