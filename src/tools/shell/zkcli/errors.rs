//! Reproduces the error messages of Apache's `zkCli.sh` exactly, because scripts match them.

use std::str::FromStr;

use ringkeeper_client::Error;
use ringkeeper_wire::base::{ErrorCode, path};

pub(super) type Outcome<T = ()> = Result<T, CliError>;

pub(super) struct CliError {
    pub text: String,
    pub exit_code: u8,
    /// No further command is read.
    pub is_fatal: bool,
}

impl<T: Into<String>> From<T> for CliError {
    fn from(text: T) -> CliError {
        CliError { text: text.into(), exit_code: 1, is_fatal: false }
    }
}

impl CliError {
    /// Imitates an exception that Apache's shell does not catch. It terminates the shell.
    pub(super) fn uncaught_exception(class: &str, text: &str) -> CliError {
        CliError { is_fatal: true, ..format!("Exception in thread \"main\" java.{class}: {text}").into() }
    }

    pub(super) fn of_options(class: &str, text: &str) -> CliError {
        format!("org.apache.commons.cli.{class}Exception: {text}").into()
    }
}

pub(super) fn number<T: FromStr>(text: &str) -> Outcome<T> {
    text.parse().map_err(|_| {
        CliError::uncaught_exception("lang.NumberFormatException", &format!("For input string: \"{text}\""))
    })
}

/// Parses like Java's `Integer.decode`: hexadecimal after `0x` or `#`, and octal after `0`.
pub(super) fn number_in_any_radix(text: &str) -> Outcome<i32> {
    let wrong = |why: &str| CliError::uncaught_exception("lang.NumberFormatException", why);
    let (sign, rest) = text.split_at(usize::from(text.starts_with(['-', '+'])));
    let (digits, radix) = match ["0x", "0X", "#"].into_iter().find_map(|mark| rest.strip_prefix(mark)) {
        Some(digits) => (digits, 16),
        None if rest.len() > 1 && rest.starts_with('0') => (&rest[1..], 8),
        None if text.is_empty() => return Err(wrong("Zero length string")),
        None => return number(text),
    };
    if digits.starts_with(['-', '+']) {
        return Err(wrong("Sign character in wrong position"));
    }
    let text = format!("{sign}{digits}");
    i32::from_str_radix(&text, radix).map_err(|_| wrong(&format!("For input string: \"{text}\" under radix {radix}")))
}

pub(super) trait OrCliError<T> {
    /// Converts an error to zkCli's message. `path` is empty if the request has no path.
    fn or_cli_error(self, path: &str) -> Outcome<T>;
}

impl<T> OrCliError<T> for Result<T, Error> {
    fn or_cli_error(self, path: &str) -> Outcome<T> {
        self.map_err(|error| {
            let cause = match &error {
                Error::Unreachable(outage) => Some(outage.to_string()),
                Error::Login(why) | Error::Protocol(why) => Some(why.clone()),
                _ => None,
            };
            if let Some(why) = cause {
                // zkCli's message does not give the cause, which Apache's shell writes to its log. Print it on an extra
                // line.
                super::print::err(format!("ringkeeper: {why}"));
            }
            handled_message(&error, path).unwrap_or_else(|| exception(&error, path)).into()
        })
    }
}

/// zkCli's own message for the errors that it handles. `None` for the others. The odd spaces and spelling are Apache's.
pub(super) fn handled_message(error: &Error, path: &str) -> Option<String> {
    use ErrorCode::*;
    const BUSY: &str = "Another reconfiguration is in progress -- concurrent reconfigs not supported (yet)";
    const NO_QUORUM: &str = "No quorum of new config is connected and up-to-date with the leader of last commmitted config - \
                             try invoking reconfiguration after new servers are connected and synced";
    let Error::Refused(code) = error else { return None };
    let text = match code {
        NoNode => "Node does not exist",
        NoChildrenForEphemerals => "Ephemerals cannot have children",
        NodeExists => "Node already exists",
        NotEmpty => "Node not empty",
        NotReadOnly => "Not a read-only call",
        InvalidAcl => "Acl is not valid ",
        NoAuth => "Insufficient permission ",
        BadArguments => "Arguments are not valid ",
        BadVersion => "version No is not valid ",
        QuotaExceeded => "Quota has exceeded ",
        ReconfigInProgress => return Some(BUSY.to_owned()),
        NewConfigNoQuorum => return Some(NO_QUORUM.to_owned()),
        _ => return None,
    };
    Some(format!("{text}: {path}"))
}

/// The message of Java's KeeperException.
pub(super) fn exception(error: &Error, path: &str) -> String {
    use ErrorCode::*;
    let name = match error {
        Error::Unreachable(_) | Error::ConnectionLoss | Error::Protocol(_) | Error::WantsTls(_) => "ConnectionLoss",
        Error::Expired => "Session expired",
        Error::Login(_) => "AuthFailed",
        Error::Refused(InvalidAcl) => "InvalidACL",
        Error::Refused(SessionMoved) => "Session moved",
        Error::Refused(NotReadOnly) => "Not a read-only call",
        Error::Refused(EphemeralOnLocalSession) => "Ephemeral node on local session",
        Error::Refused(NoWatcher) => "No such watcher",
        Error::Refused(ReconfigDisabled) => "Reconfig is disabled",
        Error::Refused(SessionClosedRequireAuth) => "Session closed because client failed to authenticate",
        Error::Refused(ThrottledOp) => "Op throttled due to high load",
        Error::Refused(code) => &format!("{code:?}"),
    };
    format!("KeeperErrorCode = {name}{}{path}", if path.is_empty() { "" } else { " for " })
}

/// Java's client checks a path before it sends it.
pub(super) fn check_path(text: &str) -> Outcome<&str> {
    let names = match text.strip_prefix('/') {
        None if text.is_empty() => return Err("Path length must be > 0".into()),
        None => return Err("Path must start with / character".into()),
        Some(names) if names.ends_with('/') => return Err("Path must not end with / character".into()),
        Some(names) => names.split_terminator('/'),
    };
    let mut at = 1;
    for name in names {
        let (reason, offset) = match (name, name.chars().enumerate().find(|(_, c)| !path::is_legal_char(*c))) {
            ("", _) => ("empty node name specified", 0),
            ("." | "..", _) => ("relative paths not allowed", name.len() - 1),
            (_, Some((offset, '\0'))) => ("null character not allowed", offset),
            (_, Some((offset, _))) => ("invalid character", offset),
            (_, None) => {
                at += name.chars().count() + 1;
                continue;
            }
        };
        return Err(format!("Invalid path string \"{text}\" caused by {reason} @{}", at + offset).into());
    }
    Ok(text)
}
