//! Why a command has failed, and the one place that prints it.
//!
//! A function that knows only a sentence returns a `String`. The command that calls it adds the code, with
//! [`CommandError::or_code`].

use std::fmt::Display;
use std::io;

use ringkeeper_client::Error;
use ringkeeper_config::ConfigError;
use ringkeeper_convert::ConvertError;
use ringkeeper_server::{DataError, IdentityError, Log, ServeError};
use ringkeeper_sys::layout::LayoutError;
use ringkeeper_sys::outln;
use ringkeeper_wire::base::ErrorCode;
use serde_json::{Value, json};

use crate::output::json_text;
use crate::text::sanitize;

pub type Outcome<T = ()> = Result<T, CommandError>;

/// It does not implement `Display`, so that its code cannot vanish into the text of another error by accident.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CommandError {
    /// Such as `RK6001`; `deploy/manual/codes` explains each.
    code: Option<Box<str>>,
    /// `None` if the exit code says everything.
    message: Option<String>,
    /// Clauses that say what state remains, or what to do.
    hints: Vec<String>,
    /// Lines after the code. They end with a command, which the user must be able to copy.
    next_steps: Vec<String>,
    exit_code: u8,
    /// A retry can succeed only after a change of the login, a certificate or the TLS settings.
    is_about_credentials: bool,
}

/// How an error is printed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Form {
    /// `ringkeeper: TEXT [CODE]` on standard error.
    Text,
    /// An object with `error`, `code` and perhaps `hint` on standard error.
    Json,
    /// That object on standard output, and the text on standard error. For commands whose result is yes or no.
    JsonAnswer,
}

impl CommandError {
    /// An error with exit code 1.
    pub fn new(code: &str, message: impl Display) -> CommandError {
        CommandError::from(message.to_string()).with_code(code)
    }

    /// An exit code without a message: from a child program, from a signal, or for a negative result such as no match.
    pub const fn silent(exit_code: u8) -> CommandError {
        CommandError {
            code: None,
            message: None,
            hints: Vec::new(),
            next_steps: Vec::new(),
            exit_code,
            is_about_credentials: false,
        }
    }

    /// An error in the words of another process: the body of an HTTP answer, or the output of `check-config`.
    ///
    /// Such a text ends with its code, if it has one. No other text may be searched for a code.
    pub(crate) fn from_server(text: impl Display) -> CommandError {
        let text = text.to_string();
        let is_code = |it: &str| it.strip_prefix("RK").is_some_and(|it| it.len() == 4 && it.parse::<u16>().is_ok());
        match text.strip_suffix(']').and_then(|it| it.rsplit_once(" [")) {
            Some((message, code)) if is_code(code) => CommandError::new(code, message),
            _ => text.into(),
        }
    }

    /// Several errors as one, which has the code of the last. `None` if there is no error.
    pub fn join(mut errors: Vec<CommandError>, separator: &str) -> Option<CommandError> {
        let is_about_credentials = errors.iter().any(|it| it.is_about_credentials);
        let last = errors.pop()?.about_credentials(is_about_credentials);
        Some(last.after(String::from_iter(errors.iter().map(|it| it.line() + separator))))
    }

    pub(crate) fn with_code(self, code: &str) -> CommandError {
        CommandError { code: Some(code.into()), ..self }
    }

    /// Sets the code, unless the error has a more exact one.
    pub fn or_code(self, code: &str) -> CommandError {
        if self.code.is_some() { self } else { self.with_code(code) }
    }

    pub fn with_exit_code(self, exit_code: u8) -> CommandError {
        CommandError { exit_code, ..self }
    }

    pub(crate) fn about_credentials(self, is_about_credentials: bool) -> CommandError {
        CommandError { is_about_credentials, ..self }
    }

    pub(crate) fn is_about_credentials(&self) -> bool {
        self.is_about_credentials
    }

    /// Puts `text` in front of the message.
    pub(crate) fn after(self, text: impl Display) -> CommandError {
        CommandError { message: self.message.map(|message| format!("{text}{message}")), ..self }
    }

    pub(crate) fn with_message(self, message: &str) -> CommandError {
        CommandError { message: Some(message.to_owned()), ..self }
    }

    /// Gives the silent error of a signal a message, so that its hints are printed.
    pub(crate) fn or_interrupted(self) -> CommandError {
        if self.is_silent() { self.with_message("interrupted") } else { self }
    }

    /// Names the znode or the file that the error is about.
    pub(crate) fn about(self, subject: impl Display) -> CommandError {
        self.after(format_args!("{subject}: "))
    }

    pub fn hint(mut self, clause: &str) -> CommandError {
        self.hints.push(clause.to_owned());
        self
    }

    pub(crate) fn next_step(mut self, line: impl Into<String>) -> CommandError {
        self.next_steps.push(line.into());
        self
    }

    pub fn code(&self) -> Option<&str> {
        self.code.as_deref()
    }

    pub fn exit_code(&self) -> u8 {
        self.exit_code
    }

    pub(crate) fn is_silent(&self) -> bool {
        self.message.is_none()
    }

    /// The message and its hints, without the code.
    pub(crate) fn sentence(&self) -> String {
        let message = self.message.clone().unwrap_or_else(|| format!("exit code {}", self.exit_code));
        self.hints.iter().fold(message, |text, hint| format!("{text}; {hint}"))
    }

    /// The sentence, the code and the next steps.
    pub fn line(&self) -> String {
        let code = self.code.iter().map(|code| format!(" [{code}]"));
        self.sentence() + &String::from_iter(code.chain(self.next_steps.iter().map(|line| format!("\n{line}"))))
    }

    fn json(&self) -> Value {
        let mut object = json!({ "ok": false, "error": self.sentence(), "code": self.code });
        let hints = (!self.hints.is_empty()).then(|| self.hints.join("; "));
        let advice = Vec::from_iter(hints.into_iter().chain(self.next_steps.iter().cloned()));
        if !advice.is_empty() {
            object["hint"] = advice.join("\n").into();
        }
        object
    }

    /// Prints the error after all waiting lines of the log, and returns the exit code.
    pub fn report(&self, form: Form) -> u8 {
        if self.is_silent() {
            return self.exit_code;
        }
        if form == Form::JsonAnswer {
            outln!("{}", json_text(&self.json()));
        }
        Log::finish(&match form {
            Form::Text | Form::JsonAnswer => format!("ringkeeper: {}\n", sanitize(&self.line(), "\n\t")),
            Form::Json => json_text(&self.json()) + "\n",
        });
        self.exit_code
    }
}

/// An error with exit code 1, which has no code yet.
impl From<String> for CommandError {
    fn from(message: String) -> CommandError {
        CommandError { message: Some(message), ..CommandError::silent(1) }
    }
}

impl From<&str> for CommandError {
    fn from(message: &str) -> CommandError {
        message.to_owned().into()
    }
}

impl From<ConfigError> for CommandError {
    fn from(error: ConfigError) -> CommandError {
        CommandError::new(error.code(), &error).with_exit_code(error.exit_code())
    }
}

impl From<ConvertError> for CommandError {
    fn from(error: ConvertError) -> CommandError {
        CommandError::new(error.code(), &error).with_exit_code(3)
    }
}

impl From<ServeError> for CommandError {
    fn from(error: ServeError) -> CommandError {
        CommandError::new(error.code(), &error).with_exit_code(error.exit_code())
    }
}

impl From<ringkeeper_history::Error> for CommandError {
    fn from(error: ringkeeper_history::Error) -> CommandError {
        CommandError::new(error.code(), &error)
    }
}

impl From<LayoutError> for CommandError {
    fn from(error: LayoutError) -> CommandError {
        CommandError::new(error.code(), &error)
    }
}

impl From<IdentityError> for CommandError {
    fn from(error: IdentityError) -> CommandError {
        DataError::from(error).into()
    }
}

impl From<DataError> for CommandError {
    fn from(DataError { message, code }: DataError) -> CommandError {
        CommandError { code: code.map(Into::into), ..message.into() }
    }
}

/// The methods of [`CommandError`] for the error in a `Result`.
pub trait Explain<T> {
    fn about(self, subject: impl Display) -> Outcome<T>;
    fn or_code(self, code: &str) -> Outcome<T>;
}

impl<T, E: Into<CommandError>> Explain<T> for Result<T, E> {
    fn about(self, subject: impl Display) -> Outcome<T> {
        self.map_err(|error| error.into().about(subject))
    }

    fn or_code(self, code: &str) -> Outcome<T> {
        self.map_err(|error| error.into().or_code(code))
    }
}

/// Why a command that works on znodes has failed. The numbers are the exit codes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Kind {
    Usage = 2,
    NoNode = 3,
    Exists = 4,
    Conflict = 5,
    Denied = 6,
    Connection = 7,
    Lock = 8,
    Other = 9,
}

/// Nothing matches, or the two sides differ.
pub(crate) const NEGATIVE_RESULT: CommandError = CommandError::silent(1);

impl Kind {
    /// An error with this kind's exit code. It also gets this kind's code, unless it has one.
    pub(crate) fn because(self, why: impl Into<CommandError>) -> CommandError {
        why.into().or_code(self.code()).with_exit_code(self as u8)
    }

    pub(crate) fn of(error: &Error) -> Kind {
        use ErrorCode::*;
        match error {
            Error::Refused(NoNode) => Kind::NoNode,
            Error::Refused(NodeExists | NotEmpty) => Kind::Exists,
            Error::Refused(BadVersion) => Kind::Conflict,
            Error::Refused(NoAuth | AuthFailed | SessionClosedRequireAuth) | Error::Login(_) => Kind::Denied,
            Error::Unreachable(_) | Error::ConnectionLoss | Error::Expired => Kind::Connection,
            Error::Refused(_) | Error::Protocol(_) | Error::WantsTls(_) => Kind::Other,
        }
    }

    fn code(self) -> &'static str {
        match self {
            Kind::Usage => "RK8002",
            Kind::NoNode => "RK8003",
            Kind::Exists => "RK8004",
            Kind::Conflict => "RK8005",
            Kind::Denied => "RK8006",
            Kind::Connection => "RK8007",
            Kind::Lock => "RK8008",
            Kind::Other => "RK8009",
        }
    }
}

impl CommandError {
    pub(crate) fn is(&self, kind: Kind) -> bool {
        !self.is_silent() && self.exit_code() == kind as u8
    }
}

impl From<Error> for CommandError {
    fn from(error: Error) -> CommandError {
        Kind::of(&error).because(match error {
            // These two may quote the body of an HTTP answer.
            Error::Login(_) | Error::Protocol(_) => CommandError::from_server(error),
            _ => error.to_string().into(),
        })
    }
}

impl From<io::Error> for CommandError {
    fn from(error: io::Error) -> CommandError {
        match error.kind() {
            io::ErrorKind::BrokenPipe => CommandError::silent(128 + libc::SIGPIPE as u8),
            _ => Kind::Other.because(error.to_string()),
        }
    }
}

impl From<rustyline::error::ReadlineError> for CommandError {
    fn from(error: rustyline::error::ReadlineError) -> CommandError {
        Kind::Other.because(format!("cannot read the terminal: {error}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_most_exact_code_stays_at_the_end() {
        let error = CommandError::new("RK2010", "gone").about("/a").hint("nothing was changed").or_code("RK6001");
        assert_eq!(error.line(), "/a: gone; nothing was changed [RK2010]");
        assert_eq!(error.next_step("Run: x").line(), "/a: gone; nothing was changed [RK2010]\nRun: x");
        let both = vec![CommandError::new("RK7011", "one"), CommandError::new("RK7012", "two")];
        assert_eq!(CommandError::join(both, "; ").unwrap().line(), "one [RK7011]; two [RK7012]");
    }

    #[test]
    fn only_the_text_of_a_server_supplies_a_code() {
        assert_eq!(CommandError::from("no znode /a [RK2010]").or_code("RK8003").code(), Some("RK8003"));
        assert_eq!(CommandError::from_server("gone [RK2010]"), CommandError::new("RK2010", "gone"));
        for text in ["gone", "/a [RK]", "/a [RKabcd]", "/a [RK2010]: gone"] {
            assert_eq!(CommandError::from_server(text), CommandError::from(text));
        }
    }

    #[test]
    fn json_has_the_code_once_and_all_advice_in_the_hint() {
        let error = CommandError::new("RK8003", "gone");
        assert_eq!(error.json().to_string(), r#"{"ok":false,"error":"gone","code":"RK8003"}"#);
        assert_eq!(error.clone().hint("add -f").json()["hint"], "add -f");
        assert_eq!(error.hint("add -f").next_step("Run: x").json()["hint"], "add -f\nRun: x");
    }
}
