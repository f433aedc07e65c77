//! Message fragments that ringkeeper's commands match as text. The code that writes a message and the code that matches
//! it use the same constant.

/// Begins the message of a failed restore that has left the data as it was.
pub const NOT_RESTORED: &str = "Nothing was changed";
/// Begins with [`NOT_RESTORED`].
pub const NOT_RESTORED_WITHOUT_LEADER: &str = "Nothing was changed: this server has stopped leading";
/// These three begin with [`NOT_RESTORED`] too. They end a restore that has been waiting for sessions to expire.
pub const NOT_RESTORED_WHILE_EVICTING: &str = "Nothing was changed, except that sessions with ephemeral znodes may have \
                                               expired: this server has stopped leading. Repeat the restore";
pub const NOT_RESTORED_WITH_HOLDERS: &str = "Nothing was changed, except that sessions with ephemeral znodes may have \
                                             expired: not all of them have expired in time. Repeat the restore";
pub const NOT_RESTORED_WITHOUT_CALLER: &str = "Nothing was changed, except that sessions with ephemeral znodes may have \
                                               expired: the caller has closed its side of the connection. Repeat the \
                                               restore, and keep the connection open";

// The public types `Malformed` and `SnapshotError` give a cause only as a string.
pub const FIELD_TOO_LONG: &str = "a field is longer than jute.maxbuffer can allow on this link";

/// Begins a line in a leader's `srvr` about a voter that the leader cannot connect to. `ID at ADDRESS` follows.
pub const CANNOT_DIAL: &str = "Cannot dial: server ";

/// Begins a line in `srvr` about a member whose certificate keeps host name verification from beginning.
pub const NAMES_UNVERIFIED: &str = "Host names are not verified: ";

// The public type `ElectionReport` gives a cause only as a string.
pub const PLANNED_HANDOVER: &str = "a planned hand-over";

/// Begins a line of `srvr` about failing SASL logins or Kerberos tickets.
pub const LOGIN_PROBLEM: &str = "Login problem: ";

/// A line of `srvr`. Anybody may see it, so it has no details.
pub const NOT_IN_FORCE: &str = "Configuration problem: the files on disk are not in force";

/// Begins a line of `srvr` with the names of the data that is set aside. Anybody may see it, so it has no paths.
pub const SET_ASIDE: &str = "Set aside: ";

/// What the health page and `ringkeeper status` advise about data that is set aside.
pub const SET_ASIDE_ADVICE: &str = "It may hold the only copy of a write, so the server never deletes it. If you no longer need it, \
    run `ringkeeper purge --set-aside ZOO_CFG` on that host.";

/// Begins the line of `srvr` with the mode and the fingerprint of the access rules.
pub const ACCESS_RULES: &str = "Access rules: ";
