//! Warns of `-D` flags that are written in a script or variable but do not reach the server.
//! It searches the raw text, because a mistake such as a wrong quote or dash also hides the flag from a shell parser.

use std::collections::BTreeMap;
use std::path::PathBuf;

use super::error::{ConfigNotice, NoticeLevel, Place};
use super::keys::{self, Class, Origin};
use super::{Outside, Setting, jvm};

/// Variables that Apache's scripts ignore, but in which people often put server flags.
const MISTAKEN_VARIABLES: [&str; 5] = ["JAVA_OPTS", "JVM_OPTS", "JVM_FLAGS", "SERVER_JVM_FLAGS", "ZOO_JVMFLAGS"];

/// The hyphen, and the similar characters that editors and web pages substitute for it.
const DASHES: [char; 6] = ['-', '\u{2010}', '\u{2011}', '\u{2013}', '\u{2014}', '\u{2212}'];

/// Returns a warning for each flag in `scripts` or the environment that is missing from `passed`.
/// `passed` holds the definitions that do reach the server, with or without the prefix `zookeeper.`.
pub(crate) fn find(
    scripts: &BTreeMap<PathBuf, String>,
    passed: &[&Setting],
    outside: &dyn Outside,
) -> Vec<ConfigNotice> {
    let names = jvm::FLAG_VARIABLES.into_iter().chain(jvm::KAFKA_FLAG_VARIABLES).chain(MISTAKEN_VARIABLES);
    let mut texts = Vec::from_iter(names.filter_map(|name| Some((Place::Environment(name), outside.variable(name)?))));
    for (file, script) in scripts {
        texts.extend(
            server_lines(script).map(|(line, text)| (Place::Line { file: file.clone(), line }, text.to_owned())),
        );
    }
    let mut notices = Vec::new();
    for (place, text) in texts {
        for text in mentioned_flags(&text).filter_map(|(name, value)| lost_flag_warning(name, value, passed)) {
            notices.push(ConfigNotice { level: NoticeLevel::Warning, place: Some(place.clone()), text });
        }
    }
    notices
}

/// The numbered lines of a script, without comments and without the flags for clients.
fn server_lines(script: &str) -> impl Iterator<Item = (usize, &str)> {
    // An assignment to CLIENT_JVMFLAGS continues on the next line inside an open quote or after a backslash.
    let (mut in_client_flags, mut is_quoted) = (false, false);
    (1..).zip(script.lines()).filter_map(move |(number, line)| {
        let is_comment = |at: &usize| line[..*at].chars().next_back().is_none_or(char::is_whitespace);
        let line = &line[..line.match_indices('#').map(|it| it.0).find(is_comment).unwrap_or(line.len())];
        let is_left_out = in_client_flags || line.split_once('=').is_some_and(|it| it.0.contains("CLIENT_JVMFLAGS"));
        is_quoted ^= is_left_out && line.matches(['"', '\'']).count() % 2 == 1;
        in_client_flags = is_left_out && (is_quoted || line.ends_with('\\'));
        (!is_left_out).then_some((number, line))
    })
}

/// Each name after a `-D`, with the start of its value up to the first character that a shell could interpret.
fn mentioned_flags(text: &str) -> impl Iterator<Item = (&str, &str)> {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "._-/".contains(c);
    let split = move |text| {
        let text = str::trim_start_matches(text, |c: char| c.is_whitespace() || !c.is_ascii() || "\"'".contains(c));
        text.split_at(text.find(|c| !is_plain(c)).unwrap_or(text.len()))
    };
    text.match_indices('D').filter(|(at, _)| text[..*at].ends_with(DASHES)).map(move |(at, _)| {
        let (name, rest) = split(&text[at + 1..]);
        // If the value is empty, do not mistake the next flag for it.
        let value = rest.trim_start().strip_prefix('=').map(|rest| split(rest).0).filter(|it| !it.starts_with('-'));
        (name, value.unwrap_or_default())
    })
}

/// The warning for a flag that is lost. Never shows the value, which may be a secret.
fn lost_flag_warning(name: &str, value: &str, passed: &[&Setting]) -> Option<String> {
    let short = name.strip_prefix("zookeeper.").unwrap_or(name);
    let as_flag = keys::in_flags(name).map(|it| it.0);
    let key = as_flag.or_else(|| keys::in_file(short).filter(|key| !key.name.ends_with('*')))?;
    let is_passed = passed.iter().any(|it| (it.key == name || it.key == short) && it.value.starts_with(value));
    let why = match key.origin {
        _ if matches!(key.class, Class::Pointless(..)) => return None,
        Origin::Native if name == short => format!("{name} is read from zoo.cfg only"),
        _ if name == short && as_flag.is_none() => format!("write -Dzookeeper.{name}"),
        _ if is_passed => return None,
        _ => {
            "it does not end up in JVMFLAGS or SERVER_JVMFLAGS as one argument. Check its quotes, spaces and dash, the \
              variable's name, conditions and later assignments"
                .to_owned()
        }
    };
    Some(format!("-D{name} has no effect: {why}"))
}
