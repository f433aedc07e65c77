//! The exit codes and error codes of the commands that work on znodes.

use std::io;

use ringkeeper_client::Error;
use ringkeeper_wire::base::ErrorCode;

use crate::error::CommandError;

/// The numbers are the exit codes.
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
