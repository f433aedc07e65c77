//! The output of `tune`, which can be appended to zoo.cfg. Everything except a setting is a comment.

use std::fmt::{self, Display};

use crate::status::sample::printable;

#[derive(Default)]
pub(super) struct Fragment(String);

impl Fragment {
    /// Text from a server or a file name may contain a line break, which would end the comment.
    fn comment(&mut self, indent: &str, text: impl Display) {
        self.0.extend(["#", indent, &printable(&text.to_string()), "\n"]);
    }

    /// Begins with an empty line. At the start of the output, that also ends an unterminated last line of zoo.cfg.
    pub(super) fn paragraph(&mut self, text: impl Display) {
        self.0.push('\n');
        self.sentence(text);
    }

    pub(super) fn sentence(&mut self, text: impl Display) {
        self.comment(" ", text);
    }

    pub(super) fn item(&mut self, text: impl Display) {
        self.comment("   ", text);
    }

    /// A command that belongs to a procedure, which the operator follows step by step.
    pub(super) fn step(&mut self, command: impl Display) {
        self.comment("   $ ", command);
    }

    /// Only these lines have five spaces, so that `sed` can extract them as a script.
    pub(super) fn script_line(&mut self, line: &str) {
        self.comment("     ", line);
    }

    /// `value` must not come from a server.
    pub(super) fn setting(&mut self, key: &'static str, value: &str) {
        self.0.extend([key, "=", value, "\n"]);
    }
}

impl Display for Fragment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}
