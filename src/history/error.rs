//! The errors of history queries, and their messages.

use std::{fmt, io};

use ringkeeper_wire::base::{WallMs, Zxid};

use crate::answers::ZxidSpan;
use crate::moment::{Moment, as_read, utc};

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Error {
    Off,
    /// No state on this disk is known to be committed.
    Empty,
    TooOld {
        asked: Moment,
        from: (Zxid, WallMs),
        why: Start,
    },
    /// The requested zxid is newer than the last zxid that is known to be committed.
    TooNew {
        newest: Zxid,
    },
    Damaged(Gap),
    /// No snapshot before the moment can be read.
    NoSnapshot(String),
    /// `ringkeeper.historyForget` covers this path.
    Forgotten(String),
    /// The client may not read this path's history.
    Hidden(String),
    TooLarge {
        bytes_max: usize,
    },
    /// The query reached its time limit.
    Stopped,
    /// The data directory or the current tree cannot be read.
    Unreadable(String),
}

/// Why the history begins where it does.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Start {
    Created,
    Replaced,
    Purged,
    Age,
    Bytes,
}

/// Transactions that cannot be read: those after `after`, up to `through`. They are damaged, or the member skipped them
/// by loading its leader's snapshot.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Gap {
    pub after: Zxid,
    pub through: Zxid,
    /// The damaged file. `None` if this member received a snapshot from its leader instead of these transactions.
    pub file: Option<String>,
}

impl Error {
    /// See deploy/manual/codes/disk.md.
    pub fn code(&self) -> &'static str {
        match self {
            Error::Off | Error::Forgotten(_) | Error::Hidden(_) => "RK2130",
            Error::Empty | Error::TooOld { .. } | Error::TooNew { .. } => "RK2131",
            Error::Damaged(_) | Error::NoSnapshot(_) | Error::Unreadable(_) => "RK2132",
            Error::TooLarge { .. } | Error::Stopped => "RK2133",
        }
    }
}

impl From<io::Error> for Error {
    fn from(error: io::Error) -> Error {
        Error::Unreadable(format!("the data directory cannot be read: {error}"))
    }
}

impl fmt::Display for Start {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Start::Created => "this server's journal begins there",
            Start::Replaced => {
                "this server's data was replaced then, by a restore, a recovery or its leader's snapshot. Older history \
                 may be on another member, or in the data directory: under before-recovery.* after `ringkeeper \
                 recover`, and otherwise under replaced.*"
            }
            Start::Purged => "older files were purged. Another member may have older history",
            Start::Age => "ringkeeper.historyHours limits the history",
            Start::Bytes => "ringkeeper.historyMb limits the history",
        })
    }
}

impl fmt::Display for Gap {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: ", ZxidSpan { after: self.after, through: self.through }.unknown_changes())?;
        match &self.file {
            Some(file) => write!(f, "the journal is damaged or missing at {file}"),
            None => f.write_str("this member skipped them when it caught up with its leader"),
        }
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Error::Off => {
                f.write_str("this server shows no history: ringkeeper.historyHours or ringkeeper.historyMb is 0")
            }
            Error::Empty => {
                f.write_str("this server has no state on its disk that it knows to be committed. Ask another member")
            }
            Error::TooOld { asked, from: (zxid, time), why } => {
                if let Moment::Time(asked) = asked {
                    write!(f, "{} is too early; ", as_read(*asked))?;
                }
                write!(f, "the oldest state that is known is from {} (zxid {zxid}): {why}", utc(*time))
            }
            Error::TooNew { newest } => write!(f, "the newest zxid that this server knows to be committed is {newest}"),
            Error::Damaged(gap) => {
                write!(f, "{gap}. Give a time before this gap or after the next snapshot, or ask another member")
            }
            Error::NoSnapshot(why) => {
                write!(f, "no snapshot before that moment can be read ({why}). Ask another member")
            }
            Error::Forgotten(path) => write!(f, "the past of {path} is forgotten, by ringkeeper.historyForget"),
            Error::Hidden(path) => {
                write!(
                    f,
                    "you may not read the history of {path}: an ACL of then or of now denies it. Log in as a user \
                     who could read the znode at that time, and still can"
                )
            }
            Error::TooLarge { bytes_max } => write!(
                f,
                "that subtree exceeds the limit of {} MiB for one answer. Read it with `ringkeeper shell --at` or `ringkeeper undo`",
                bytes_max >> 20
            ),
            Error::Stopped => f.write_str(
                "the history query timed out. Try again: the indexes built so far make the next query faster",
            ),
            Error::Unreadable(why) => f.write_str(why),
        }
    }
}

impl std::error::Error for Error {}
