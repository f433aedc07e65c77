//! Errors in a configuration, and notices that are only logged.
//!
//! An operator reads these texts when a server does not start. Each names the file and line, the problem, and the
//! remedy.

use std::fmt;
use std::path::{Path, PathBuf};

/// Where a setting was written.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Place {
    /// A line of a file, counted from 1.
    Line { file: PathBuf, line: usize },
    /// A file as a whole.
    File(PathBuf),
    /// An environment variable.
    Environment(&'static str),
    /// A flag or positional argument of the command line.
    CommandLine(String),
    /// A default that ringkeeper supplies.
    BuiltIn,
}

impl Place {
    /// A sort key: variables and flags first, then the lines of each file in order, then everything else.
    pub fn order(place: Option<&Place>) -> (bool, Option<(PathBuf, usize)>) {
        match place {
            Some(Place::Line { file, line }) => (false, Some((file.clone(), *line))),
            Some(Place::Environment(_) | Place::CommandLine(_)) => (false, None),
            _ => (true, None),
        }
    }
}

impl fmt::Display for Place {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Place::Line { file, line } => write!(out, "{}:{line}", file.display()),
            Place::File(file) => write!(out, "{}", file.display()),
            Place::Environment(name) => write!(out, "environment variable {name}"),
            Place::CommandLine(name) => write!(out, "command line {name}"),
            Place::BuiltIn => write!(out, "built-in"),
        }
    }
}

/// The families of configuration errors.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConfigErrorKind {
    /// A file cannot be read.
    Unreadable,
    /// The text is not in the syntax of a properties file.
    Syntax,
    /// A value has the wrong type or is out of range.
    Value,
    /// Something required is absent.
    Missing,
    /// Two settings contradict each other, or the machine.
    Contradiction,
    /// The feature does not exist here yet, and starting without it would break a promise of safety or security.
    Unsupported,
    /// The command line makes no sense.
    CommandLine,
}

pub(crate) type ConfigResult = Result<(), ConfigError>;

/// A reason not to start.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfigError {
    pub kind: ConfigErrorKind,
    pub place: Option<Place>,
    /// The fault.
    pub problem: String,
    /// The remedy.
    pub remedy: String,
    /// The setting whose value is wrong, if it is one setting.
    pub key: Option<Box<str>>,
    /// The file that a setting names, if it cannot be read.
    pub unreadable_file: Option<Box<Path>>,
}

impl ConfigError {
    pub fn new(
        kind: ConfigErrorKind,
        place: impl Into<Option<Place>>,
        problem: impl Into<String>,
        remedy: impl Into<String>,
    ) -> Self {
        ConfigError {
            kind,
            place: place.into(),
            problem: problem.into(),
            remedy: remedy.into(),
            key: None,
            unreadable_file: None,
        }
    }

    pub(crate) fn about_unreadable(self, file: &Path) -> ConfigError {
        ConfigError { unreadable_file: Some(file.into()), ..self }
    }

    /// The code that the manual explains.
    pub fn code(&self) -> &'static str {
        match self.kind {
            ConfigErrorKind::Unreadable => "RK1001",
            ConfigErrorKind::Syntax => "RK1002",
            ConfigErrorKind::Value => "RK1003",
            ConfigErrorKind::Missing => "RK1004",
            ConfigErrorKind::Contradiction => "RK1005",
            ConfigErrorKind::Unsupported => "RK1006",
            ConfigErrorKind::CommandLine => "RK1007",
        }
    }

    /// The exit code of a process that could not start for this reason (PX-01).
    pub fn exit_code(&self) -> u8 {
        2
    }
}

impl fmt::Display for ConfigError {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(place) = &self.place {
            write!(out, "{place}: ")?;
        }
        write!(out, "{}; {}", self.problem, self.remedy)
    }
}

impl std::error::Error for ConfigError {}

/// How much a notice matters.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum NoticeLevel {
    /// Nothing to do.
    Info,
    /// Probably not what was meant.
    Warning,
}

/// A line for the log: the event, its subject, and the remedy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfigNotice {
    pub level: NoticeLevel,
    pub place: Option<Place>,
    pub text: String,
}

impl fmt::Display for ConfigNotice {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(place) = &self.place {
            write!(out, "{place}: ")?;
        }
        out.write_str(&self.text)
    }
}
