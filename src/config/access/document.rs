//! Parses the TOML of an access file into its tables `[users]` and `[subtrees]`, and tracks line numbers for errors.

use std::path::Path;

use toml::Spanned;
use toml::de::{DeString, DeTable, DeValue};

use super::FILE_BYTES_MAX;
use super::entry::is_all_visible;
use crate::{ConfigError, ConfigErrorKind, Place};

pub(super) type Pair<'a> = (&'a Spanned<DeString<'a>>, &'a Spanned<DeValue<'a>>);

/// A problem and its remedy.
pub(super) struct Fault(pub String, pub &'static str);

impl Fault {
    pub(super) fn new(problem: impl Into<String>, remedy: &'static str) -> Fault {
        Fault(problem.into(), remedy)
    }
}

pub(super) struct Document<'a> {
    file: &'a Path,
    line_ends: Vec<usize>,
    pub root: DeTable<'a>,
}

impl<'a> Document<'a> {
    /// Fails if the text is not TOML, or contains anything but the two tables.
    pub(super) fn parse(file: &'a Path, text: &'a str) -> Result<Document<'a>, ConfigError> {
        let line_ends = text.match_indices('\n').map(|(at, _)| at).collect();
        let mut document = Document { file, line_ends, root: DeTable::new() };
        // Avoid the error's `Display`, which would quote a line that may hold a secret.
        let root = DeTable::parse(text).map_err(|error| {
            let end = text.trim_end().len();
            let place = error.span().map_or_else(|| Place::File(file.into()), |at| document.place(at.start.min(end)));
            let line = error.span().and_then(|at| text.lines().nth(document.line(at.start) - 1)).unwrap_or_default();
            let remedy = match line.split('\t').all(is_all_visible) {
                true if line.contains('\\') => "put a text with a backslash in single quotes",
                true => r#"write each user once as NAME = "HASH", and each rule once as "/PATH" = ["ENTRY", "ENTRY"]"#,
                false => "the line has an invisible character, such as a no-break space; type it again",
            };
            ConfigError::new(ConfigErrorKind::Syntax, place, format!("invalid TOML: {}", error.message()), remedy)
        })?;
        document.root = root.into_inner();
        for (key, value) in in_file_order(&document.root) {
            let problem = match (&**key.get_ref(), value.get_ref().is_table()) {
                ("users" | "subtrees", true) => continue,
                (name @ ("users" | "subtrees"), false) => format!("{name} is not a table"),
                (name, true) => format!("the table {} is unknown", redacted_name(name)),
                (_, false) => "this line is outside of the tables".to_owned(),
            };
            return Err(document.error(key, Fault(problem, "put users below [users], and rules below [subtrees]")));
        }
        Ok(document)
    }

    /// The keys and values of a table. `None`: the file does not have it.
    pub(super) fn table(&self, name: &str) -> Option<Vec<Pair<'_>>> {
        self.root.get(name)?.get_ref().as_table().map(in_file_order)
    }

    pub(super) fn line(&self, offset: usize) -> usize {
        self.line_ends.partition_point(|end| *end < offset) + 1
    }

    fn place(&self, offset: usize) -> Place {
        Place::Line { file: self.file.into(), line: self.line(offset) }
    }

    pub(super) fn error<T>(&self, part: &Spanned<T>, Fault(problem, remedy): Fault) -> ConfigError {
        ConfigError::new(ConfigErrorKind::Value, self.place(part.span().start), problem, remedy)
    }
}

fn in_file_order<'a>(table: &'a DeTable<'a>) -> Vec<Pair<'a>> {
    let mut pairs = Vec::from_iter(table.iter());
    pairs.sort_by_key(|(key, _)| key.span().start);
    pairs
}

pub(super) fn check_size(file: &Path, bytes: &[u8]) -> Result<(), ConfigError> {
    if bytes.len() <= FILE_BYTES_MAX {
        return Ok(());
    }
    let problem = format!("the access file is larger than {} MiB", FILE_BYTES_MAX >> 20);
    let remedy = "check that this is the right file, or list fewer and larger subtrees";
    Err(ConfigError::new(ConfigErrorKind::Value, Place::File(file.into()), problem, remedy))
}

/// Refuses a file whose loading could take over a quarter of the `available` memory. A reload needs that memory beside
/// the tree and the running rules.
pub(super) fn check_memory(file: &Path, bytes: &[u8], available: Option<u64>) -> Result<(), ConfigError> {
    let line_cost = |line: &[u8]| {
        let count = |wanted: u8| line.iter().filter(|byte| **byte == wanted).count();
        let (rules, entries, ancestors) = (count(b'='), count(b':').div_ceil(2), count(b'/'));
        // Measured. Each ancestor of a rule's path has its own copy of its path, and of the rule's entries.
        8 * line.len()
            + 1_000 * rules
            + (200 + 64 * ancestors.min(16)) * entries
            + ancestors * (line.len() / 2).min(4 * ancestors + 64)
    };
    let needed: usize = bytes.split(|byte| *byte == b'\n').map(line_cost).sum();
    let Some(available) = available.filter(|available| needed as u64 > available / 4) else { return Ok(()) };
    let problem = format!(
        "loading the access file takes about {} MiB, which is over a quarter of this server's {} MiB of memory",
        needed.div_ceil(1 << 20),
        available >> 20
    );
    let remedy = "give the server more memory, or list fewer and larger subtrees";
    Err(ConfigError::new(ConfigErrorKind::Value, Place::File(file.into()), problem, remedy))
}

/// The name of a table or a user for a message, unless it could be a hash or contain a password.
pub(super) fn redacted_name(name: &str) -> &str {
    const SHORTEST_HASH: usize = 27;
    let is_plain = name.chars().all(|it| it.is_alphanumeric() || "-_.@".contains(it));
    if is_plain && name.len() < SHORTEST_HASH { name } else { "(not shown)" }
}
