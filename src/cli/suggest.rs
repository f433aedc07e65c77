//! "Did you mean": tips for a command line that the parser has rejected.

use clap::error::{ContextKind, ContextValue, Error, ErrorKind};
use clap::{Command, CommandFactory};

use super::{Cli, manual};

/// A command of ringkeeper, and the names that other tools use for it.
const SYNONYMS: [(&str, &[&str]); 11] = [
    ("--version", &["version"]),
    ("serve", &["start", "run", "server", "start-foreground"]),
    ("shell", &["cli", "client", "connect"]),
    ("shell set", &["put", "write"]),
    ("shell rm", &["del", "deleteall", "rmr"]),
    ("shell create", &["mkdir"]),
    ("backup save", &["snapshot", "dump"]),
    ("check-config", &["config", "validate"]),
    ("member", &["reconfig"]),
    ("handover", &["move-leader", "transfer-leader", "step-down"]),
    ("undo", &["undelete", "revert", "rollback"]),
];

/// `words`: the command line without the program's name.
pub(crate) fn with_tips(mut error: Error, words: &[String]) -> Error {
    let root = Cli::command();
    let context = |kind| error.get(kind).map(ToString::to_string).unwrap_or_default();
    let (unknown, argument) = (context(ContextKind::InvalidSubcommand), context(ContextKind::InvalidArg));
    let before = words.iter().take_while(|word| **word != unknown);
    let command = before.fold(&root, |command, word| command.find_subcommand(word).unwrap_or(command));
    let has_json = command.get_arguments().any(|arg| arg.get_long() == Some("json"));
    let tips = match (error.kind(), command.get_name(), argument.as_str()) {
        (ErrorKind::InvalidSubcommand, "ringkeeper", _) => for_unknown_command(&root, &unknown.to_lowercase()),
        (ErrorKind::UnknownArgument, _, "-o" | "--output" | "--format") if has_json => {
            vec!["for JSON output, use --json".to_owned()]
        }
        (_, "ok-to-stop", "--wait" | "[ID]...") if words.iter().any(|word| word.starts_with("--wait")) => {
            vec!["--wait takes no value: to limit the wait, use --wait --timeout TIME".to_owned()]
        }
        _ => return error,
    };
    error.remove(ContextKind::SuggestedSubcommand);
    error.remove(ContextKind::SuggestedArg);
    error.insert(ContextKind::Suggested, ContextValue::StyledStrs(tips.into_iter().map(Into::into).collect()));
    error
}

fn for_unknown_command(root: &Command, word: &str) -> Vec<String> {
    let synonyms = SYNONYMS.iter().filter(|(_, words)| words.contains(&word)).map(|(name, _)| (*name).to_owned());
    let mut suggestions: Vec<String> = synonyms.chain(nested(root, |name| name == word)).collect();
    if suggestions.is_empty() {
        let is_close = |name: &&str| is_typo(word, name) || word.len() > 2 && name.starts_with(word);
        suggestions.extend(root.get_subcommands().map(Command::get_name).filter(is_close).map(str::to_owned));
        suggestions.extend(nested(root, |name| name.len() > 3 && is_typo(word, name)));
    }
    if suggestions.is_empty() {
        let topic =
            manual::closest_topic(word).map(|topic| format!("the manual may cover it: `ringkeeper help {topic}`"));
        return vec![topic.unwrap_or_else(|| "`ringkeeper --help` lists the commands".to_owned())];
    }
    suggestions.iter().map(|command| format!("did you mean `ringkeeper {command}`?")).collect()
}

/// The second-level commands, such as `backup restore`, with a name or alias that matches.
pub(crate) fn nested(root: &Command, matches: impl Fn(&str) -> bool) -> Vec<String> {
    let mut found = Vec::new();
    for parent in root.get_subcommands() {
        let names = parent.get_subcommands().flat_map(Command::get_name_and_visible_aliases);
        found.extend(names.filter(|name| matches(name)).map(|name| format!("{} {name}", parent.get_name())));
    }
    found
}

/// One wrong, missing or swapped letter; two in a long name.
pub(crate) fn is_typo(word: &str, name: &str) -> bool {
    let max_distance = if name.len() > 8 { 2 } else { 1 };
    word.len().abs_diff(name.len()) <= max_distance && strsim::osa_distance(word, &name.to_lowercase()) <= max_distance
}
