//! The error codes in replies to clients. They are answers to requests: the connection stays open.

use zerocopy::TryFromBytes;

/// ZooKeeper's `KeeperException.Code`, without the codes that no server sends (parity section 2).
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, TryFromBytes)]
#[repr(i32)]
pub enum ErrorCode {
    /// Only for the operations of a failed multi that come after the failed one.
    RuntimeInconsistency = -2,
    MarshallingError = -5,
    Unimplemented = -6,
    BadArguments = -8,
    UnknownSession = -12,
    NewConfigNoQuorum = -13,
    ReconfigInProgress = -14,
    NoNode = -101,
    NoAuth = -102,
    BadVersion = -103,
    NoChildrenForEphemerals = -108,
    NodeExists = -110,
    NotEmpty = -111,
    SessionExpired = -112,
    InvalidAcl = -114,
    AuthFailed = -115,
    /// Never sent to a client: its connection is closed instead.
    SessionMoved = -118,
    NotReadOnly = -119,
    EphemeralOnLocalSession = -120,
    NoWatcher = -121,
    ReconfigDisabled = -123,
    SessionClosedRequireAuth = -124,
    QuotaExceeded = -125,
    ThrottledOp = -127,
}

impl ErrorCode {
    /// The error with this number; `None` for 0 and for numbers that ZooKeeper does not have.
    pub fn from_code(code: i32) -> Option<ErrorCode> {
        ErrorCode::try_read_from_bytes(&code.to_ne_bytes()).ok()
    }

    /// The number on the wire.
    pub fn code(self) -> i32 {
        self as i32
    }
}
