//! The regular expressions of `grep` and `find`.

use std::ops::Range;

/// In a pattern, `.` matches a character, but `\w`, `\b` and `-i` know only ASCII. Only the slow engine has that
/// meaning. The fast one is used where it gives the same result: for ASCII text, and for most patterns.
#[derive(Clone, Debug)]
pub(super) struct Pattern {
    slow: regex_lite::Regex,
    fast: Option<regex::bytes::Regex>,
    is_literal: bool,
    /// The fast engine is right for every text.
    is_exact: bool,
}

impl Pattern {
    pub(super) fn new(pattern: &str, is_fixed: bool, ignores_case: bool) -> Result<Pattern, regex_lite::Error> {
        let escaped = regex_lite::escape(pattern);
        let is_plain = is_fixed || !pattern.contains(|c| r"\.+*?()|[]{}^$".contains(c));
        let pattern = if is_fixed { &escaped } else { pattern };
        let has_ascii_class = pattern.split('\\').skip(1).any(|rest| rest.starts_with(|c| "wWdDsSbB<>".contains(c)));
        let is_unicode = !(ignores_case || has_ascii_class || pattern.contains("(?"));
        // Bytes that are not UTF-8 are searched as replacement characters.
        let is_literal = is_plain && !pattern.contains(char::REPLACEMENT_CHARACTER);
        let slow = regex_lite::RegexBuilder::new(pattern).case_insensitive(ignores_case).build();
        let fast = regex::bytes::RegexBuilder::new(pattern).unicode(is_unicode).case_insensitive(ignores_case).build();
        Ok(Pattern { slow: slow?, fast: fast.ok(), is_literal, is_exact: is_literal || is_unicode })
    }

    /// False only if no line of the value matches.
    pub(super) fn may_be_in(&self, value: &[u8]) -> bool {
        !self.is_literal || self.fast.as_ref().is_none_or(|fast| fast.is_match(value))
    }

    fn fast_for(&self, text: &str) -> Option<&regex::bytes::Regex> {
        self.fast.as_ref().filter(|_| self.is_exact || text.is_ascii())
    }

    pub(super) fn is_in(&self, text: &str) -> bool {
        self.fast_for(text).map_or_else(|| self.slow.is_match(text), |fast| fast.is_match(text.as_bytes()))
    }

    pub(super) fn find(&self, line: &str) -> Option<Range<usize>> {
        match self.fast_for(line) {
            Some(fast) => fast.find(line.as_bytes()).map(|found| found.range()),
            None => self.slow.find(line).map(|found| found.range()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Pattern;

    #[test]
    fn both_engines_give_one_result() {
        let lines = ["", "Äpfel äpfel", "port=5432", "é", "a\u{a0}b", "K k \u{212a}", "x\u{fffd}"];
        for text in [
            "", "äpfel", "PORT", r"\w+", r"^.$", r"\bb", r"[é]", r"a\sb", "k", r"\d{2}$", "\u{fffd}", r"\W", "[^a-z]+",
            ".pfel", "(?i)k", "$",
        ] {
            for (is_fixed, ignores_case) in [(false, false), (false, true), (true, true)] {
                let pattern = Pattern::new(text, is_fixed, ignores_case).unwrap();
                for line in lines {
                    let expected = pattern.slow.find(line).map(|found| found.range());
                    assert!(pattern.may_be_in(line.as_bytes()) || expected.is_none(), "{text} in {line}");
                    assert_eq!(pattern.find(line), expected, "{text} in {line}");
                }
            }
        }
    }
}
