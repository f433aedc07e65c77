//! Completion and hints while the user types: commands and options from the grammar, paths from the server.

use std::borrow::Cow;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::{Rc, Weak};
use std::time::Duration;

use ringkeeper_client::{Client, State};
use rustyline::completion::{Completer, FilenameCompleter, Pair};
use rustyline::highlight::Highlighter;
use rustyline::hint::{Hint, Hinter, HistoryHinter};
use rustyline::history::FileHistory;
use rustyline::validate::Validator;
use rustyline::{CompletionType, Config, Context, Editor, Helper};

use crate::output::{Output, Style};
use crate::znodes::paths;

/// The limits for the lookups that one key press may cause.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct LookupLimits {
    /// The children of a znode that has more than this many are not fetched.
    children_max: i32,
    timeout: Duration,
}

/// For the hint that appears after every key, which must not delay typing.
const HINT_LIMITS: LookupLimits = LookupLimits { children_max: 1000, timeout: Duration::from_millis(80) };
const TAB_LIMITS: LookupLimits = LookupLimits { children_max: 100_000, timeout: Duration::from_secs(3) };

pub(super) fn config() -> rustyline::Result<Config> {
    let builder = Config::builder().completion_type(CompletionType::List).completion_show_all_if_ambiguous(true);
    Ok(builder.history_ignore_space(true).max_history_size(2000)?.build())
}

pub(super) fn editor() -> rustyline::Result<Editor<Completion, FileHistory>> {
    Editor::with_config(config()?)
}

/// The completer for one line. It reads each list of children once.
pub(super) struct Completion {
    grammar: Rc<clap::Command>,
    client: Weak<Client>,
    /// The current znode. `None` in zkCli, which allows neither relative paths nor a trailing slash.
    cwd: Option<String>,
    /// The children fetched so far. The key includes the limits, so that Tab retries a lookup that a hint gave up on.
    children_cache: RefCell<BTreeMap<(String, LookupLimits), Vec<String>>>,
}

/// The end of an unfinished line: where its last word begins, and that word without quotes and escapes.
fn last_word(line: &str) -> (usize, String) {
    let (mut start, mut word, mut quote, mut chars) = (0, String::new(), None, line.char_indices());
    while let Some((at, c)) = chars.next() {
        match (c, quote) {
            (' ', None) => (start, word) = (at + 1, String::new()),
            ('\\', None | Some('"')) => word.extend(chars.next().map(|(_, c)| c)),
            ('"' | '\'', None) => quote = Some(c),
            _ if quote == Some(c) => quote = None,
            _ => word.push(c),
        }
    }
    (start, word)
}

pub(super) fn escape(word: &str) -> String {
    word.chars().flat_map(|c| " \\'\"#".contains(c).then_some('\\').into_iter().chain([c])).collect()
}

impl Completion {
    pub(super) fn new(grammar: Rc<clap::Command>, client: Option<&Rc<Client>>, cwd: Option<String>) -> Completion {
        Completion {
            grammar,
            client: client.map(Rc::downgrade).unwrap_or_default(),
            cwd,
            children_cache: RefCell::default(),
        }
    }

    /// Returns the offset at which the completion starts, and the candidates.
    fn candidates(&self, line: &str, limits: LookupLimits) -> (usize, Vec<Pair>) {
        let (start, word) = last_word(line);
        let before: Vec<&str> = line[..start].split_whitespace().collect();
        let command = before.first().filter(|name| **name != "help").map(|name| self.grammar.find_subcommand(name));
        // `None`: a command's name is being typed. `Some(None)`: the line starts with an unknown command.
        let mut words: Vec<String> = match command {
            None => self
                .grammar
                .get_subcommands()
                .flat_map(|command| command.get_name_and_visible_aliases())
                .map(str::to_owned)
                .collect(),
            Some(None) => Vec::new(),
            Some(Some(command)) if word.starts_with('-') => {
                command.get_arguments().filter_map(|arg| Some(format!("--{}", arg.get_long()?))).collect()
            }
            Some(Some(command)) => {
                let arg = argument_being_typed(command, &before[1..]);
                let scheme = ["dir:", "json:"].into_iter().find(|scheme| line[start..].starts_with(scheme));
                if scheme.is_some() || arg.is_some_and(|arg| arg.get_id() == "file") {
                    let from = start + scheme.map_or(0, str::len);
                    let (at, files) =
                        FilenameCompleter::new().complete_path(&line[from..], line.len() - from).unwrap_or_default();
                    return (from + at, files);
                }
                let is_path =
                    arg.is_some_and(|arg| ["path", "paths", "source", "target"].contains(&arg.get_id().as_str()));
                if is_path || self.cwd.is_none() && word.starts_with('/') {
                    return (start, self.znodes(&word, limits).unwrap_or_default());
                }
                arg.iter().flat_map(|arg| arg.get_possible_values()).map(|value| value.get_name().to_owned()).collect()
            }
        };
        words.retain(|candidate| candidate.starts_with(&word));
        words.sort();
        (start, words.into_iter().map(|word| Pair { replacement: format!("{word} "), display: word }).collect())
    }

    fn znodes(&self, word: &str, limits: LookupLimits) -> Option<Vec<Pair>> {
        let client = self.client.upgrade().filter(|client| client.status().state != State::Connecting)?;
        let (typed_parent, prefix) = word.split_at(word.rfind('/').map_or(0, |at| at + 1));
        let parent = paths::resolve(self.cwd.as_deref().unwrap_or("/"), &format!("{typed_parent}.")).ok()?;
        let count = |path: &str| Some(client.stat(path, false).wait_for(limits.timeout)?.ok()?.num_children);
        let fetch = || {
            count(&parent).filter(|count| (1..=limits.children_max).contains(count))?;
            Some(client.children(&parent, false).wait_for(limits.timeout)?.ok()?.0)
        };
        let mut children_cache = self.children_cache.borrow_mut();
        let all = children_cache.entry((parent.clone(), limits)).or_insert_with(|| fetch().unwrap_or_default());
        let mut names: Vec<_> =
            all.iter().filter(|name| name.starts_with(prefix) && !name.contains(char::is_control)).collect();
        names.sort();
        // After a unique match, Tab adds a space if the znode has no children, and otherwise a slash.
        let end = match names[..] {
            [only] if limits == TAB_LIMITS && count(&paths::join(&parent, only)) == Some(0) => " ",
            [_] if limits == TAB_LIMITS => "/",
            _ => "",
        };
        let pair = |name: &String| {
            let path = format!("{typed_parent}{name}");
            Pair { display: name.clone(), replacement: if self.cwd.is_some() { escape(&path) + end } else { path } }
        };
        Some(names.into_iter().map(pair).collect())
    }
}

/// Finds the argument that the user is typing after `words`. It is the value of an option if the last word is an option
/// that takes a value. Otherwise it is the next positional argument.
fn argument_being_typed<'a>(command: &'a clap::Command, words: &[&str]) -> Option<&'a clap::Arg> {
    let (mut position, mut option) = (0, None);
    for word in words {
        let is_named = |arg: &&clap::Arg| {
            arg.get_long().is_some_and(|long| *word == format!("--{long}"))
                || arg.get_short().is_some_and(|short| *word == format!("-{short}"))
        };
        position += usize::from(option.is_none() && !word.starts_with('-'));
        option = command.get_arguments().find(is_named).filter(|arg| arg.get_action().takes_values());
    }
    let repeated = command.get_positionals().find(|arg| matches!(arg.get_action(), clap::ArgAction::Append));
    option.or(command.get_positionals().nth(position)).or(repeated)
}

impl Completer for Completion {
    type Candidate = Pair;

    fn complete(&self, line: &str, at: usize, _: &Context<'_>) -> rustyline::Result<(usize, Vec<Pair>)> {
        Ok(self.candidates(&line[..at], TAB_LIMITS))
    }
}

/// A hint that is shown in grey after the cursor.
pub(super) enum Suggestion {
    /// The rest of the line. The right arrow key accepts it.
    Rest(String),
    Usage(String),
}

impl Hint for Suggestion {
    fn display(&self) -> &str {
        let (Suggestion::Rest(text) | Suggestion::Usage(text)) = self;
        text
    }

    fn completion(&self) -> Option<&str> {
        matches!(self, Suggestion::Rest(_)).then(|| self.display())
    }
}

impl Hinter for Completion {
    type Hint = Suggestion;

    fn hint(&self, line: &str, at: usize, context: &Context<'_>) -> Option<Suggestion> {
        if line.is_empty() || at < line.len() {
            return None;
        }
        if let Some(command) = line.strip_suffix(' ').and_then(|name| self.grammar.find_subcommand(name)) {
            let mut parts: Vec<String> = command.get_positionals().map(ToString::to_string).collect();
            parts.extend(command.get_about().map(|about| format!(" {about}")));
            return Some(Suggestion::Usage(parts.join(" ")));
        }
        let only = || {
            let (start, candidates) = self.candidates(line, HINT_LIMITS);
            let [only] = &candidates[..] else { return None };
            only.replacement.strip_prefix(&line[start..]).filter(|_| start < line.len()).map(str::to_owned)
        };
        HistoryHinter::new().hint(line, at, context).or_else(only).map(Suggestion::Rest)
    }
}

impl Highlighter for Completion {
    fn highlight_hint<'h>(&self, hint: &'h str) -> Cow<'h, str> {
        Output::new(None).paint(Style::Dim, hint).into()
    }
}

impl Validator for Completion {}

impl Helper for Completion {}
