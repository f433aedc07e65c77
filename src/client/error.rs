//! The errors of the client, and their messages.

use std::fmt::Display;
use std::io::{self, ErrorKind};

use ringkeeper_wire::base::{ErrorCode, PeerAddress};
use ringkeeper_wire::codec::Malformed;

#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Error {
    /// The server has refused the request.
    #[error("{}", meaning(*.0))]
    Refused(ErrorCode),
    /// No server took the request, so it had no effect.
    #[error("{0}")]
    Unreachable(Outage),
    /// The connection ended before the answer came. A write may have been done.
    #[error("the connection closed before the reply arrived; a change may have been made")]
    ConnectionLoss,
    /// The session is over, with its ephemeral znodes and its watches.
    #[error("the session has expired")]
    Expired,
    #[error("access denied: {0}")]
    Login(String),
    /// The server's answer cannot be used.
    #[error("{0}")]
    Protocol(String),
    /// A request without TLS has reached a port with TLS.
    #[error("{0} wants TLS: give --trust-store")]
    WantsTls(PeerAddress),
}

/// Why no server took a request.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{message}")]
pub struct Outage {
    pub cause: Cause,
    message: String,
}

/// The kinds of [`Outage`] that call for different remedies.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Cause {
    /// The server has closed the connection without a reason.
    Closed,
    /// The port does not speak the ZooKeeper protocol.
    OtherProtocol,
    /// One side has rejected the other's certificate, or its TLS settings.
    TlsRejected,
    /// The connection has ended during the TLS handshake. The port may have no TLS.
    TlsUnanswered,
    Other,
}

impl Cause {
    /// The cause of an error from a [`Stream`](crate::Stream).
    pub fn of(error: &io::Error) -> Cause {
        match error.kind() {
            ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset | ErrorKind::BrokenPipe => Cause::Closed,
            // With a number, the error comes from a firewall, not from the TLS layer.
            ErrorKind::PermissionDenied if error.raw_os_error().is_none() => Cause::TlsRejected,
            _ => Cause::Other,
        }
    }
}

impl Outage {
    pub fn new(cause: Cause, message: impl Display) -> Outage {
        Outage { cause, message: message.to_string() }
    }

    /// Explains a socket's error to the user, after the words `context`.
    pub fn of_io(context: impl Display, error: &io::Error) -> Outage {
        let cause = Cause::of(error);
        let why: &dyn Display = match error.kind() {
            ErrorKind::WouldBlock | ErrorKind::TimedOut => &"timed out",
            ErrorKind::ConnectionRefused => &"nothing listens there",
            _ if cause == Cause::Closed => &"it closes the connection",
            _ => error,
        };
        Outage::new(cause, format_args!("{context}: {why}"))
    }
}

impl Error {
    /// An [`Error::Unreachable`] with [`Cause::Other`].
    pub fn unreachable(message: impl Display) -> Error {
        Error::Unreachable(Outage::new(Cause::Other, message))
    }

    /// The cause of an [`Error::Unreachable`].
    pub fn outage_cause(&self) -> Option<Cause> {
        if let Error::Unreachable(outage) = self { Some(outage.cause) } else { None }
    }

    /// Whether a retry can succeed only after a change of the login, a certificate or the TLS settings.
    pub fn is_about_credentials(&self) -> bool {
        matches!(self, Error::Login(_) | Error::WantsTls(_))
            || matches!(self.outage_cause(), Some(Cause::TlsRejected | Cause::TlsUnanswered))
    }

    /// The error that a reply's number stands for.
    pub fn of_code(code: i32) -> Error {
        match ErrorCode::from_code(code) {
            Some(ErrorCode::SessionExpired) => Error::Expired,
            Some(code) => Error::Refused(code),
            // ClickHouse Keeper sends ConnectionLoss and OperationTimeout when it has no leader.
            None if matches!(code, -4 | -7) => Error::ConnectionLoss,
            None => Error::Protocol(format!("the server answers with the unknown error {code}")),
        }
    }
}

impl From<Malformed> for Error {
    fn from(fault: Malformed) -> Error {
        Error::Protocol(format!("the server's answer cannot be read: {fault}"))
    }
}

fn meaning(code: ErrorCode) -> &'static str {
    use ErrorCode::*;
    match code {
        RuntimeInconsistency => "an earlier operation of the transaction has failed",
        MarshallingError => "the server cannot read the request",
        Unimplemented => "the server does not have this operation, or it is switched off",
        BadArguments => "a path or another argument is not valid, or the server's tree is full (RK2402 in its log)",
        UnknownSession | SessionExpired | SessionMoved => "the server does not have this session",
        NewConfigNoQuorum => "too few of the new members are connected and up to date",
        ReconfigInProgress => "another change of the members is under way",
        NoNode => "no such znode",
        NoAuth => "an access rule or the ACL does not allow it",
        BadVersion => "the version is not the expected one",
        NoChildrenForEphemerals => "an ephemeral znode cannot have children",
        NodeExists => "the znode exists already",
        NotEmpty => "the znode has children",
        InvalidAcl => "the ACL is not valid",
        AuthFailed => "the server refuses the credentials",
        NotReadOnly => "the server has no quorum and serves only reads",
        EphemeralOnLocalSession => "a local session cannot own ephemeral znodes",
        NoWatcher => "no such watch",
        ReconfigDisabled => "the members cannot be changed without reconfigEnabled=true",
        SessionClosedRequireAuth => "the server serves only clients that log in",
        QuotaExceeded => "a hard quota would be exceeded",
        ThrottledOp => "the server is overloaded; try again",
    }
}
