//! How zkCli splits a line into words, and words into options and arguments.

use ringkeeper_client::ANY_VERSION;

use super::commands::Command;
use super::errors::{CliError, Outcome, check_path, number};
use super::print::err;

/// Splits a line exactly as zkCli does. Quotes count only at the start of a word, and there are no escapes.
///
/// An opening quote without a closing one is dropped: `get "a` gives `get` and `a`. The exception is a quote after
/// spaces that no earlier word has consumed, as at the start of a line. The last space and the quote then stay in the
/// word.
pub(super) fn split(line: &str) -> Vec<String> {
    let (mut words, mut rest) = (Vec::new(), line);
    while !rest.is_empty() {
        let spaces = rest.len() - rest.trim_ascii_start().len();
        let text = &rest[spaces..];
        let quote = text.chars().next().filter(|first| ['"', '\''].contains(first));
        let end = spaces + text.find(|c: char| c.is_ascii_whitespace()).unwrap_or(text.len());
        let (word, behind) = match quote.and_then(|quote| text[1..].split_once(quote)) {
            Some(quoted) => quoted,
            None if quote.is_none() && !text.is_empty() => (&rest[spaces..end], &rest[end..]),
            None if spaces > 0 => (&rest[spaces - 1..end], &rest[end..]),
            None => {
                rest = &rest[1..];
                continue;
            }
        };
        words.push(word.to_owned());
        rest = behind.trim_ascii_start();
    }
    words
}

/// A command with its options and arguments.
pub(super) struct Call {
    command: &'static Command,
    options: Vec<(String, String)>,
    pub arguments: Vec<String>,
}

impl Call {
    /// `words` begin with the command's name.
    pub(super) fn parse(command: &'static Command, words: &[String]) -> Outcome<Call> {
        let name = command.name;
        // `close` and `whoami` ignore all options and arguments.
        let call = Call::read(command, if matches!(name, "close" | "whoami") { &words[..0] } else { &words[1..] })?;
        let options = match name {
            "get" if call.arguments.len() > 1 => "[-s] [-w]",
            "ls" | "stat" if call.arguments.len() > 1 => "[-w]",
            _ => return Ok(call),
        };
        err(format!("'{name} path [watch]' has been deprecated. Please use '{name} {options} path' instead."));
        // Parse again, with the deprecated second argument replaced by `-w`.
        Call::read(command, &[&words[1..2], &["-w".to_owned()], &words[3..]].concat())
    }

    fn read(command: &'static Command, mut words: &[String]) -> Outcome<Call> {
        let mut call = Call { command, options: Vec::new(), arguments: Vec::new() };
        while let Some(word) = words.split_off_first() {
            match word.strip_prefix('-') {
                Some("-") => call.arguments.extend_from_slice(std::mem::take(&mut words)),
                None | Some("") => call.arguments.push(word.clone()),
                Some(letters) => call.read_options(letters, &mut words)?,
            }
        }
        Ok(call)
    }

    /// Reads the options of one word. The last one may take the next word as its value.
    fn read_options(&mut self, word: &str, words: &mut &[String]) -> Outcome {
        let mut rest = word;
        while !rest.is_empty() {
            let unknown = || CliError::of_options("UnrecognizedOption", &format!("Unrecognized option: -{word}"));
            let (name, has_value) = self.option_at(rest).ok_or_else(unknown)?;
            self.check_choice(name)?;
            rest = &rest[name.len()..];
            let value = match (has_value, rest) {
                (false, _) => "",
                (true, "") => words
                    .split_off_first()
                    .filter(|next| next.strip_prefix('-').and_then(|next| self.option_at(next)).is_none())
                    .ok_or_else(|| {
                        CliError::of_options("MissingArgument", &format!("Missing argument for option: {name}"))
                    })?,
                (true, _) => std::mem::take(&mut rest).trim_start_matches('='),
            };
            self.options.push((name.to_owned(), value.to_owned()));
        }
        Ok(())
    }

    /// The option with which `text` begins, and whether it takes a value.
    fn option_at(&self, text: &str) -> Option<(&'static str, bool)> {
        let mut all =
            self.command.options.split_whitespace().map(|name| (name.trim_end_matches(':'), name.ends_with(':')));
        all.find(|(name, _)| text == *name || name.len() == 1 && text.starts_with(name))
    }

    pub(super) fn value(&self, option: &str) -> Option<&str> {
        self.options.iter().find(|(name, _)| name == option).map(|(_, value)| value.as_str())
    }

    pub(super) fn has_option(&self, option: &str) -> bool {
        self.value(option).is_some()
    }

    /// The first option and its value. This is for `setquota` and `delquota`, which accept only one of their options.
    pub(super) fn choice(&self) -> Option<(&str, &str)> {
        self.options.first().map(|(name, value)| (name.as_str(), value.as_str()))
    }

    fn check_choice(&self, next: &str) -> Outcome {
        let excludes = |(first, _): &(&str, &str)| *first != next && self.command.name.ends_with("quota");
        let Some((first, _)) = self.choice().filter(excludes) else { return Ok(()) };
        let text = format!(
            "The option '{next}' was specified but an option from this group has already been selected: '{first}'"
        );
        Err(CliError::of_options("AlreadySelected", &text))
    }

    pub(super) fn argument(&self, at: usize) -> Outcome<&str> {
        self.arguments.get(at).map(String::as_str).ok_or_else(|| self.usage())
    }

    /// The first argument, which must be a valid path.
    pub(super) fn path(&self) -> Outcome<&str> {
        check_path(self.argument(0)?)
    }

    pub(super) fn version(&self) -> Outcome<i32> {
        self.value("v").map_or(Ok(ANY_VERSION), number)
    }

    pub(super) fn usage(&self) -> CliError {
        self.command.usage().into()
    }
}
