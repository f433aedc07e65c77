//! A warning in the suggested file: something that a person must decide.

use std::fmt;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Risk {
    /// An application may be refused.
    TooNarrow,
    /// A client may reach another application's data.
    TooWide,
    Both,
}

/// Sorted by risk. The names in the text are already quoted.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Warning(pub Risk, pub String);

impl Warning {
    pub(super) fn narrow(text: String) -> Warning {
        Warning(Risk::TooNarrow, text)
    }

    pub(super) fn wide(text: String) -> Warning {
        Warning(Risk::TooWide, text)
    }
}

impl fmt::Display for Warning {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let risk = match self.0 {
            Risk::TooNarrow => "May be too narrow. ",
            Risk::TooWide => "May be too wide. ",
            Risk::Both => "",
        };
        write!(f, "# WARNING: {risk}{}", self.1)
    }
}
