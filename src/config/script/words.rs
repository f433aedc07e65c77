//! Evaluates shell words for the interpreter of java.env: expansions, patterns, and the conditions of `test`.
//!
//! The interpreter starts no program, so it cannot know some results, such as the output of `$(hostname)`. It records
//! each such place as an [`Uncertainty`](super::Uncertainty). In an expanded value, a sentinel character ([`Mark`])
//! stands for the unknown text. A condition that depends on unknown text returns `Err` with the uncertainty's index.

use std::io::ErrorKind;
use std::path::Path;

use ringkeeper_wire::base::saved;

use super::run::{Run, Status};
use super::syntax::{Piece, Word};
use super::{Mark, unknown, without_marks};

pub(super) const VALUE_BYTES_MAX: usize = 64 << 10;

/// Variables that bash sets by itself.
const SHELL_VARIABLES: [&str; 12] = [
    "BASH",
    "BASH_VERSION",
    "EUID",
    "HOSTNAME",
    "HOSTTYPE",
    "MACHTYPE",
    "OSTYPE",
    "PPID",
    "PWD",
    "RANDOM",
    "SECONDS",
    "UID",
];

/// The characters of a glob pattern. The boolean is true for a literal character.
pub(super) type Pattern = Vec<(char, bool)>;

pub(super) fn literal_pattern(text: &str) -> Pattern {
    text.chars().map(|c| (c, true)).collect()
}

/// Matches `value` against a pattern with `*` and `?`. Returns `Err` if a part of either is unknown.
pub(super) fn matches(pattern: &Pattern, value: &str) -> Status {
    let written: String = pattern.iter().map(|(c, _)| c).collect();
    // A lone `*` matches even an unknown value.
    if let Some((_, uncertainty)) = unknown(&written).or(unknown(value).filter(|_| pattern[..] != [('*', false)])) {
        return Err(uncertainty);
    }
    let value: Vec<char> = without_marks(value).chars().collect();
    // `fits[n]` is true if the first n characters of the value match the part of the pattern read so far.
    let mut fits: Vec<bool> = (0..=value.len()).map(|length| length == 0).collect();
    for &part in pattern.iter().filter(|(c, _)| Mark::of(*c).is_none()) {
        if part == ('*', false) {
            (1..fits.len()).for_each(|length| fits[length] |= fits[length - 1]);
        } else {
            let longer = value.iter().zip(&fits).map(|(c, fits)| *fits && (part.0 == *c || part == ('?', false)));
            fits = [false].into_iter().chain(longer).collect();
        }
    }
    Ok(fits[value.len()])
}

fn is_empty(value: &str) -> Status {
    if without_marks(value).is_empty() {
        unknown(value).map_or(Ok(true), |(_, uncertainty)| Err(uncertainty))
    } else {
        Ok(false)
    }
}

impl Run<'_> {
    fn unknown(&mut self, what: &str) -> String {
        Mark::Unknown(self.uncertainty(what)).text()
    }

    pub(super) fn bounded(&mut self, value: String) -> String {
        if value.len() > VALUE_BYTES_MAX { self.unknown("the value is too long") } else { value }
    }

    /// As in an assignment: the result is not split.
    pub(super) fn expand(&mut self, word: &Word) -> String {
        let whole = word.iter().map(|(piece, is_quoted)| self.piece(piece, *is_quoted)).collect();
        self.bounded(whole)
    }

    pub(super) fn pattern(&mut self, word: &Word) -> Pattern {
        let mut pattern = Pattern::new();
        for (piece, is_quoted) in word {
            let text = self.piece(piece, *is_quoted);
            let text =
                if !is_quoted && text.contains('[') { self.unknown("[ in a pattern is not supported") } else { text };
            pattern.extend(text.chars().map(|c| (c, *is_quoted)));
        }
        pattern
    }

    /// Expands words as the arguments of a command: unquoted text is split at whitespace.
    pub(super) fn fields(&mut self, words: &[Word]) -> Vec<String> {
        let mut fields = Vec::new();
        for word in words {
            let mut field: Option<String> = None;
            for (piece, is_quoted) in word {
                let text = self.piece(piece, *is_quoted);
                // Quoted text stays in one field, except for `"$@"`.
                if *is_quoted && !matches!(piece, Piece::Variable(name, _) if name == "@") {
                    field.get_or_insert_default().push_str(&text);
                    continue;
                }
                for c in text.chars().filter(|c| !matches!(Mark::of(*c), Some(Mark::Unset(_)))) {
                    match c {
                        ' ' | '\t' | '\n' => fields.extend(field.take()),
                        '*' | '?' => {
                            field.get_or_insert_default().push_str(&self.unknown("file name patterns are not expanded"))
                        }
                        _ => field.get_or_insert_default().push(c),
                    }
                }
            }
            fields.extend(field);
        }
        fields
    }

    fn piece(&mut self, piece: &Piece, is_quoted: bool) -> String {
        match piece {
            Piece::Text(text) => {
                // Expand `~/` at the start of a word or of an assigned value.
                let home = self.get("HOME").filter(|_| !is_quoted && text.contains("~/"));
                let (before, path) = text.split_once("~/").unwrap_or_default();
                let is_first = before.is_empty() || super::syntax::assignment(before).is_some_and(|it| it.2.is_empty());
                let text =
                    home.filter(|_| is_first).map_or_else(|| text.clone(), |home| format!("{before}{home}/{path}"));
                match text.contains(saved::NO_TEXT) {
                    true => text.replace(saved::NO_TEXT, &self.unknown("the line is not text in UTF-8")),
                    false => text,
                }
            }
            Piece::Variable(name, None) => {
                self.variable(name).unwrap_or_else(|| Mark::Unset(self.uncertainty(name)).text())
            }
            Piece::Variable(name, Some((operator, word))) => self.expand_with_operator(name, operator, word),
            Piece::Output(script) => {
                let before = std::mem::take(&mut self.output);
                _ = self.subshell(script);
                std::mem::replace(&mut self.output, before).trim_end_matches('\n').to_owned()
            }
            Piece::Arithmetic => self.unknown("arithmetic is not supported"),
            Piece::Other => self.unknown("this kind of expansion is not supported"),
        }
    }

    fn variable(&mut self, name: &str) -> Option<String> {
        match (name, name.parse::<usize>(), &self.arguments) {
            ("BASH_SOURCE", ..) => Some(self.file.to_string_lossy().into_owned()),
            ("@" | "*", _, Some(all)) => Some(all.join(" ")),
            ("#", _, Some(all)) => Some(all.len().to_string()),
            (_, Ok(number @ 1..), Some(all)) => Some(all.get(number - 1).cloned().unwrap_or_default()),
            _ => self.get(name).or_else(|| {
                let is_set_by_shell = super::syntax::name_bytes(name) == 0 || SHELL_VARIABLES.contains(&name);
                is_set_by_shell.then(|| self.unknown(&format!("only the shell knows ${name}")))
            }),
        }
    }

    /// Evaluates `${name OPERATOR word}`, such as `${name:-word}`.
    fn expand_with_operator(&mut self, name: &str, operator: &str, word: &Word) -> String {
        let value = self.variable(name);
        if operator.starts_with(['%', '#']) {
            return self.trim(&value.unwrap_or_default(), operator, word);
        }
        let is_absent =
            value.as_ref().map_or(Ok(true), |it| if operator.starts_with(':') { is_empty(it) } else { Ok(false) });
        match (operator.trim_start_matches(':'), self.known_or_guess(is_absent)) {
            ("+", true) => String::new(),
            ("+", false) | ("-", true) => self.expand(word),
            ("=", true) => {
                let value = self.expand(word);
                self.set(name, Some(value.clone()));
                value
            }
            _ => value.unwrap_or_else(|| self.unknown(&format!("{name} is not set"))),
        }
    }

    /// Takes the shortest or the longest match off the front (`#`) or the end (`%`).
    fn trim(&mut self, value: &str, operator: &str, word: &Word) -> String {
        const TRIMMED_BYTES_MAX: usize = 1024;
        let (pattern, is_front) = (self.pattern(word), operator.starts_with('#'));
        if let Err(uncertainty) = matches(&pattern, value) {
            return Mark::Unknown(uncertainty).text();
        } else if value.len().max(pattern.len()) > TRIMMED_BYTES_MAX {
            return self.unknown("the value is too long");
        }
        let halves = (0..=value.len()).filter_map(|at| value.split_at_checked(at));
        let mut rests = halves.filter_map(|(front, end)| {
            let (removed, rest) = if is_front { (front, end) } else { (end, front) };
            (matches(&pattern, removed) == Ok(true)).then_some(rest)
        });
        // The split point moves from left to right. `#` and `%%` want the first match, and `##` and `%` the last.
        if is_front == (operator.len() == 1) { rests.next() } else { rests.next_back() }.unwrap_or(value).to_owned()
    }

    /// `test` and `[`
    pub(super) fn test(&mut self, arguments: &[String]) -> Status {
        let patterns: Vec<Pattern> = arguments.iter().map(|it| literal_pattern(it)).collect();
        self.condition(&patterns, ["-o", "-a"])
    }

    /// `[[ ]]`
    pub(super) fn extended_test(&mut self, words: &[Word]) -> Status {
        let patterns: Vec<Pattern> = words.iter().map(|word| self.pattern(word)).collect();
        self.condition(&patterns, ["||", "&&"])
    }

    /// Evaluates the arguments of a test. `connectives` holds its operators for "or" and "and", such as `-o` and `-a`.
    fn condition(&mut self, parts: &[Pattern], connectives: [&str; 2]) -> Status {
        let texts: Vec<String> = parts.iter().map(|part| part.iter().map(|(c, _)| c).collect()).collect();
        let texts: Vec<&str> = texts.iter().map(String::as_str).collect();
        // Split at "or" first, because it binds weakest. `short_circuit` is the result of the left side that
        // short-circuits the operator. Parentheses are not supported.
        for (join, short_circuit) in
            connectives.into_iter().zip([true, false]).filter(|_| !texts.iter().any(|it| it.starts_with('(')))
        {
            if let Some(at) = texts.iter().rposition(|text| *text == join).filter(|at| *at > 0) {
                let first = self.condition(&parts[..at], connectives);
                return if self.known_or_guess(first) == short_circuit {
                    Ok(short_circuit)
                } else {
                    self.condition(&parts[at + 1..], connectives)
                };
            }
        }
        let number = |text: &str| without_marks(text).trim().parse::<i64>().ok().filter(|_| unknown(text).is_none());
        let compared = |left, operator, right| {
            let order = number(left)?.cmp(&number(right)?);
            let all = [("-eq", order.is_eq()), ("-ne", order.is_ne()), ("-lt", order.is_lt()), ("-le", order.is_le())];
            all.into_iter().chain([("-gt", order.is_gt()), ("-ge", order.is_ge())]).find(|it| it.0 == operator)
        };
        match texts[..] {
            [] => Ok(false),
            [_, "=" | "==" | "!=", _] => matches(&parts[2], texts[0]).map(|fits| fits != (texts[1] == "!=")),
            [value] | ["-n", value] => is_empty(value).map(|is_empty| !is_empty),
            ["!", ..] => self.condition(&parts[1..], connectives).map(|outcome| !outcome),
            ["-z", value] => is_empty(value),
            [kind @ ("-e" | "-f" | "-r" | "-s" | "-d" | "-x"), file] if unknown(file).is_none() => {
                self.test_file(kind, &without_marks(file))
            }
            [left, operator, right] if let Some((_, outcome)) = compared(left, operator, right) => Ok(outcome),
            _ => Err(self.uncertainty("the condition cannot be evaluated")),
        }
    }

    fn test_file(&mut self, kind: &str, file: &str) -> Status {
        // Never read a device, which may be endless.
        let read =
            if file.starts_with("/dev/") { Err(ErrorKind::Other.into()) } else { self.outside.read(Path::new(file)) };
        match (kind, read.map_err(|error| error.kind())) {
            (_, Err(ErrorKind::NotFound | ErrorKind::NotADirectory)) | ("-d", Ok(_)) => Ok(false),
            (_, Err(ErrorKind::IsADirectory)) => Ok(kind != "-f"),
            ("-e" | "-f" | "-r" | "-s", Ok(bytes)) => Ok(kind != "-s" || !bytes.is_empty()),
            _ => Err(self.uncertainty("the condition cannot be evaluated")),
        }
    }
}
