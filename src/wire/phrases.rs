//! The lines of `srvr` that the commands look for. Members of another release write and read them too, so their words
//! must not change.

/// Begins a line in a leader's `srvr` about a voter that the leader cannot connect to. `ID at ADDRESS` follows.
pub const CANNOT_DIAL: &str = "Cannot dial: server ";

/// Begins a line in `srvr` about a member whose certificate keeps host name verification from beginning.
pub const NAMES_UNVERIFIED: &str = "Host names are not verified: ";

/// Begins a line of `srvr` about failing SASL logins or Kerberos tickets.
pub const LOGIN_PROBLEM: &str = "Login problem: ";

/// A line of `srvr`. Anybody may see it, so it has no details.
pub const NOT_IN_FORCE: &str = "Configuration problem: the files on disk are not in force";

/// A line of `srvr` that follows [`NOT_IN_FORCE`] if those files have an error.
pub const WOULD_NOT_START: &str = "Start problem: the server would not start again";

/// A line of `srvr` while the enforced access rules keep refusing clients.
pub const REFUSING: &str = "Access problem: the rules keep refusing clients";

/// A line of `srvr` after a request for a snapshot was refused.
pub const SNAPSHOT_REFUSED: &str = "Backup problem: the last request for a snapshot was refused";

/// Begins a line of `srvr` with the names of the data that is set aside. Anybody may see it, so it has no paths.
pub const SET_ASIDE: &str = "Set aside: ";

/// What the health page and `ringkeeper status` advise about data that is set aside.
pub const SET_ASIDE_ADVICE: &str = "It may hold the only copy of a write, so the server never deletes it. If you no longer need it, \
    run `ringkeeper purge --set-aside ZOO_CFG` on that host.";

/// Begins the line of `srvr` with the mode and the fingerprint of the access rules.
pub const ACCESS_RULES: &str = "Access rules: ";

/// A line of `srvr` if the server has `enforceQuota=true`.
pub const QUOTAS_ENFORCED: &str = "Hard quotas: enforced";
