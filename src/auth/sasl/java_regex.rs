//! Translates Java's regular expressions for `regex-lite`. They occur in Kerberos `auth_to_local` rules, which must
//! give a principal the same user name as under Apache ZooKeeper.
//!
//! The translator accepts only the constructs that both engines match identically.

use regex_lite::{Captures, Regex};

/// Java's `.` matches none of these.
const LINE_ENDS: [char; 5] = ['\n', '\r', '\u{85}', '\u{2028}', '\u{2029}'];
/// Bounds the translator's recursion.
const DEPTH_MAX: usize = 12;

/// Java throws an exception for this text, or its result cannot be reproduced.
#[derive(PartialEq, Eq, Debug)]
pub(super) struct NoResult;

#[derive(Clone, Debug)]
pub(super) struct JavaRegex {
    regex: Regex,
    /// Whether the pattern contains `$` or `\Z`. In Java these also match before a final line break, so `a$` matches
    /// "a\n". `regex-lite` cannot express that. For such a pattern, a text that ends in a line break gives `NoResult`.
    may_end_before_newline: bool,
}

impl PartialEq for JavaRegex {
    fn eq(&self, other: &Self) -> bool {
        self.regex.as_str() == other.regex.as_str() && self.may_end_before_newline == other.may_end_before_newline
    }
}

impl Eq for JavaRegex {}

impl JavaRegex {
    /// An expression that may match any part of a text.
    pub(super) fn anywhere(pattern: &str) -> Result<Self, String> {
        Self::between("", pattern, "")
    }

    /// An expression that must match the whole text.
    pub(super) fn whole(pattern: &str) -> Result<Self, String> {
        Self::between("^", pattern, "$")
    }

    fn between(start: &str, pattern: &str, end: &str) -> Result<Self, String> {
        let (ignores_case, pattern) = pattern.strip_prefix("(?i)").map_or((false, pattern), |rest| (true, rest));
        let tokens = tokens(pattern)?;
        let mut translator =
            Translator { rest: &tokens, out: String::new(), captures: 0, ignores_case, may_end_before_newline: false };
        translator.alternatives(0)?;
        if !translator.rest.is_empty() {
            return Err("a `)` closes no group".to_owned());
        }
        let regex = Regex::new(&format!("{start}(?:{}){end}", translator.out)).map_err(|it| it.to_string())?;
        Ok(Self { regex, may_end_before_newline: translator.may_end_before_newline })
    }

    pub(super) fn is_match(&self, text: &str) -> Result<bool, NoResult> {
        self.check_end(text)?;
        Ok(self.regex.is_match(text))
    }

    /// Java's `replaceAll` or `replaceFirst`. An empty match may directly follow another match.
    pub(super) fn replace(&self, text: &str, replacement: &str, all: bool) -> Result<String, NoResult> {
        self.check_end(text)?;
        let (mut out, mut copied, mut from) = (String::new(), 0, 0);
        while let Some(groups) = self.regex.captures_at(text, from) {
            let found = groups.get(0).ok_or(NoResult)?;
            out.push_str(&text[copied..found.start()]);
            expand(replacement, &groups, &mut out)?;
            copied = found.end();
            // After an empty match, skip one character. Otherwise the search would find the same match forever.
            from = match text[copied..].chars().next() {
                _ if !all => break,
                _ if !found.is_empty() => copied,
                None => break,
                // Java would skip only half of this character (one UTF-16 unit), which is impossible in a Rust string.
                Some(next) if next.len_utf16() > 1 => return Err(NoResult),
                Some(next) => copied + next.len_utf8(),
            };
        }
        Ok(out + &text[copied..])
    }

    fn check_end(&self, text: &str) -> Result<(), NoResult> {
        if self.may_end_before_newline && text.ends_with(LINE_ENDS) { Err(NoResult) } else { Ok(()) }
    }
}

/// Appends the replacement for one match, with each `$N` replaced by group N. As in Java, `$10` means group 10 if the
/// pattern has that many groups, and otherwise group 1 followed by `0`.
fn expand(replacement: &str, groups: &Captures, out: &mut String) -> Result<(), NoResult> {
    let append_digit =
        |number: usize, digit: char| Some(number * 10 + digit.to_digit(10)? as usize).filter(|it| *it < groups.len());
    let mut chars = replacement.chars().peekable();
    while let Some(c) = chars.next() {
        match c {
            '\\' => out.push(chars.next().ok_or(NoResult)?),
            '$' => {
                let mut number = chars.next().and_then(|digit| append_digit(0, digit)).ok_or(NoResult)?;
                while let Some(next) = chars.peek().and_then(|digit| append_digit(number, *digit)) {
                    number = next;
                    chars.next();
                }
                out.push_str(groups.get(number).map_or("", |group| group.as_str()));
            }
            _ => out.push(c),
        }
    }
    Ok(())
}

#[derive(Clone, Copy, PartialEq)]
enum Token {
    /// A character that may be an operator.
    Bare(char),
    /// A character that stands for itself.
    Quoted(char),
    /// The letter of a predefined class, such as `\d`.
    Class(char),
    /// The letter of an anchor, such as `\A`.
    Anchor(char),
}

use Token::{Anchor, Bare, Class, Quoted};

/// Resolves backslashes. A `\Q` without `\E` quotes the rest of the pattern.
fn tokens(pattern: &str) -> Result<Vec<Token>, String> {
    if pattern.chars().any(|c| c.len_utf16() > 1 || c == '\0') {
        return Err(unsupported("a null character or a character above U+FFFF"));
    }
    let (mut tokens, mut chars) = (Vec::new(), pattern.chars());
    while let Some(c) = chars.next() {
        if c != '\\' {
            tokens.push(Bare(c));
            continue;
        }
        match chars.next().ok_or("a backslash escapes nothing")? {
            'Q' => {
                let (quoted, rest) = chars.as_str().split_once(r"\E").unwrap_or((chars.as_str(), ""));
                tokens.extend(quoted.chars().map(Quoted));
                chars = rest.chars();
            }
            't' => tokens.push(Quoted('\t')),
            'n' => tokens.push(Quoted('\n')),
            'r' => tokens.push(Quoted('\r')),
            'f' => tokens.push(Quoted('\x0c')),
            c @ ('d' | 'D' | 's' | 'S' | 'w' | 'W') => tokens.push(Class(c)),
            c @ ('A' | 'z' | 'Z') => tokens.push(Anchor(c)),
            c if c.is_ascii_alphanumeric() => return Err(unsupported(&format!("`\\{c}`"))),
            c => tokens.push(Quoted(c)),
        }
    }
    Ok(tokens)
}

fn unsupported(construct: &str) -> String {
    format!("{construct} is not supported")
}

fn literal(c: char) -> String {
    format!("\\x{{{:x}}}", u32::from(c))
}

/// A recursive descent parser. It consumes the tokens in `rest`, and writes the `regex-lite` pattern to `out`.
struct Translator<'a> {
    rest: &'a [Token],
    out: String,
    /// The number of capturing groups so far.
    captures: usize,
    ignores_case: bool,
    may_end_before_newline: bool,
}

impl Translator<'_> {
    fn next_if(&mut self, is_wanted: impl Fn(Token) -> bool) -> Option<Token> {
        let (first, rest) = self.rest.split_first().filter(|(first, _)| is_wanted(**first))?;
        self.rest = rest;
        Some(*first)
    }

    /// Copies the next token to the output if it is this operator.
    fn copy_operator(&mut self, operator: char) -> bool {
        self.next_if(|token| token == Bare(operator)).inspect(|_| self.out.push(operator)).is_some()
    }

    /// Translates up to the end of the current group. Returns whether that part can match empty text.
    fn alternatives(&mut self, depth: usize) -> Result<bool, String> {
        let mut any_is_empty = false;
        loop {
            let mut all_are_empty = true;
            while let Some(token) = self.next_if(|token| !matches!(token, Bare('|' | ')'))) {
                all_are_empty &= self.term(token, depth)?;
            }
            any_is_empty |= all_are_empty;
            if !self.copy_operator('|') {
                return Ok(any_is_empty);
            }
        }
    }

    /// Translates one item and its quantifier. Returns whether they can match empty text.
    fn term(&mut self, token: Token, depth: usize) -> Result<bool, String> {
        match token {
            Bare('^' | '$') | Anchor(_) => {
                self.may_end_before_newline |= matches!(token, Bare('$') | Anchor('Z'));
                self.out.push(if matches!(token, Bare('^') | Anchor('A')) { '^' } else { '$' });
                return Ok(true);
            }
            Bare('(') => return self.group(depth + 1),
            Bare('[') => self.class()?,
            Bare('.') => self.out += &format!("[^{}]", LINE_ENDS.map(literal).concat()),
            Bare(c @ ('*' | '+' | '?' | '{')) => return Err(format!("a `{c}` follows no character, class or group")),
            Bare(c) | Quoted(c) => self.out += &format!("[{}]", self.class_range(c, c)),
            Class(letter) => self.out.extend(['\\', letter]),
        }
        self.quantifier()
    }

    fn group(&mut self, depth: usize) -> Result<bool, String> {
        if depth > DEPTH_MAX {
            return Err(format!("groups are nested more than {DEPTH_MAX} deep"));
        }
        self.out.push('(');
        if !self.copy_operator('?') {
            self.captures += 1;
        } else if !self.copy_operator(':') {
            return Err("`(?` is supported only in `(?:` and in a leading `(?i)`".to_owned());
        }
        let captures = self.captures;
        let may_be_empty = self.alternatives(depth)?;
        if !self.copy_operator(')') {
            return Err("a `(` is not closed".to_owned());
        }
        if let [Bare('*' | '+' | '{'), ..] = self.rest {
            // The engines leave a loop at different points after an empty iteration.
            if may_be_empty {
                return Err(unsupported("repeating a group that can match empty text"));
            }
            // Java can keep an inner capture from an iteration that it has abandoned.
            if self.captures > captures {
                return Err(unsupported("a capturing group inside a repeated group"));
            }
        }
        Ok(self.quantifier()? || may_be_empty)
    }

    /// Translates a quantifier if there is one. Returns whether it makes its item optional.
    fn quantifier(&mut self) -> Result<bool, String> {
        let is_optional = if self.copy_operator('?') || self.copy_operator('*') {
            true
        } else if self.copy_operator('+') {
            false
        } else if self.copy_operator('{') {
            let min_count = self.count();
            let max_count = if self.copy_operator(',') { self.count() } else { min_count };
            if min_count.is_none() || (max_count.is_some() && max_count < min_count) || !self.copy_operator('}') {
                return Err("a `{` starts no valid repetition count".to_owned());
            }
            // `regex-lite` forgets a group that is repeated zero times.
            if max_count == Some(0) {
                return Err(unsupported("a repetition count of zero"));
            }
            min_count == Some(0)
        } else {
            return Ok(false);
        };
        if self.copy_operator('+') {
            return Err(unsupported("a possessive quantifier"));
        }
        // A further `?` makes the quantifier lazy, in both engines.
        self.copy_operator('?');
        Ok(is_optional)
    }

    /// Copies a number. A huge count fails later, at the size limit of `regex-lite`.
    fn count(&mut self) -> Option<u32> {
        let mut count = None::<u32>;
        while let Some(Bare(digit)) = self.next_if(|token| matches!(token, Bare('0'..='9'))) {
            self.out.push(digit);
            count = Some(count.unwrap_or(0).saturating_mul(10).saturating_add(digit.to_digit(10)?));
        }
        count
    }

    /// Translates what follows a `[`. A `]` in the first place stands for itself.
    fn class(&mut self) -> Result<(), String> {
        self.out.push('[');
        self.copy_operator('^');
        loop {
            let (item, length) = match *self.rest {
                [] => return Err("a `[` is not closed".to_owned()),
                [Bare('['), ..] | [_, Bare('-'), Bare('['), ..] => return Err(unsupported("a nested class")),
                [Bare('&'), Bare('&'), ..] => return Err(unsupported("`&&` in a class")),
                [Anchor(letter), ..] => return Err(unsupported(&format!("`\\{letter}` in a class"))),
                [Class(letter), ..] => (format!("\\{letter}"), 1),
                [Bare(low) | Quoted(low), Bare('-'), high, ..] if high != Bare(']') => {
                    (self.class_range(low, range_end(low, high)?), 3)
                }
                [Bare(c) | Quoted(c), ..] => (self.class_range(c, c), 1),
            };
            self.out += &item;
            self.rest = &self.rest[length..];
            if self.copy_operator(']') {
                return Ok(());
            }
        }
    }

    /// The class items for a range. Case is folded here, because `regex-lite` misses letters in a range with both cases.
    fn class_range(&self, low: char, high: char) -> String {
        let mut items = format!("{}-{}", literal(low), literal(high));
        if self.ignores_case {
            let letters = (low..=high.min('z')).filter(char::is_ascii_alphabetic);
            items.extend(letters.flat_map(|c| [c.to_ascii_lowercase(), c.to_ascii_uppercase()]));
        }
        items
    }
}

fn range_end(low: char, high: Token) -> Result<char, String> {
    match high {
        // In Java such a range can match half of a surrogate pair.
        Bare(high) | Quoted(high) if high > '\u{d7ff}' => Err(unsupported("a range that ends above U+D7FF")),
        Bare(high) | Quoted(high) if low <= high => Ok(high),
        _ => Err(format!("the range from `{low}` has no valid end")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn replace_all(pattern: &str, replacement: &str, text: &str) -> Result<String, NoResult> {
        JavaRegex::anywhere(pattern).unwrap().replace(text, replacement, true)
    }

    #[test]
    fn replacements_give_javas_results() {
        for (pattern, replacement, text, expected) in [
            (".*", "x", "ab", "xx"),
            ("", "-", "aé", "-a-é-"),
            ("^a", "", "aa", "a"),
            ("(a)(b)?", r"$10$2\$", "a", "a0$"),
            (r"\Qa.\E+", "x", "a..ab", "xab"),
            (".", "x", "a\r\u{85}\u{2028}", "x\r\u{85}\u{2028}"),
            (r"\s", "", "\x0b\u{a0}", "\u{a0}"),
            (r"[]\d-]|\<", "", "]1-<a", "a"),
            ("(?i)[a-cé]", "", "AÉ", "É"),
            ("(?i)[A-a]", "", "n_1", "1"),
            ("b", "$", "a", "a"),
        ] {
            assert_eq!(replace_all(pattern, replacement, text).as_deref(), Ok(expected), "{pattern}");
        }
    }

    #[test]
    fn a_result_that_could_differ_from_javas_is_withheld() {
        assert_eq!(replace_all("a$", "", "a\n"), Err(NoResult));
        assert_eq!(replace_all("", "-", "\u{1f600}"), Err(NoResult));
        assert_eq!(JavaRegex::whole(r"a$\s").unwrap().is_match("a\n"), Err(NoResult));
    }

    #[test]
    fn other_constructs_are_refused() {
        let patterns = r"\b (a)\1 \p{L} (?=a) a(?i) a*+ a{1}{2} (a*)* ((a)b)+ [a[b]] [a&&b] [b-a] ^* a{2,1} a{ ( ) [ \";
        for pattern in patterns.split(' ').chain(["(a){0}", "a{2000000000}", &"(".repeat(100_000)]) {
            assert!(JavaRegex::anywhere(pattern).is_err(), "{pattern}");
        }
    }
}
