//! The progress of `adopt`. It is saved beside ringkeeper's zoo.cfg. The file contains Apache's flags, which may hold
//! secrets, so only root may read it.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{BufReader, ErrorKind};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use crate::error::CommandError;
use serde::{Deserialize, Serialize};

use super::at;
use super::host::write;
use super::process::Launch;
use super::units::ApacheUnit;

pub(super) const NAME: &str = "adopted.json";
const FORMAT: u32 = 1;

/// A migration goes through `Apache`, `Stopping`, `Stopped`, `Moved` and `Finished`.
/// A return to Apache goes from `Moved` or `Finished` through `Exported` and `Stopping` to `Apache`.
#[derive(Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(super) enum Phase {
    /// Apache's service is untouched.
    #[default]
    Apache,
    /// Apache is being stopped, or is about to be started again. Apache's data is the newest, but its systemd unit may
    /// be overridden to run nothing.
    Stopping,
    /// Apache has ended. ringkeeper has not run, so its directories hold at most an unfinished import.
    Stopped,
    /// ringkeeper's data is the newest.
    Moved,
    /// ringkeeper's data has been exported for Apache. The number is a timestamp, with which the old data directories
    /// are renamed.
    Exported(i64),
    /// ringkeeper needs nothing of Apache's, which may have been removed.
    Finished,
}

#[derive(Default, Serialize, Deserialize)]
pub(super) struct Record {
    format: u32,
    pub phase: Phase,
    /// Apache's command line, user and environment. `None` if no step has seen Apache running.
    pub launch: Option<Launch>,
    pub unit: Option<ApacheUnit>,
    /// ringkeeper's configuration files as the step `prepare` generated them. The operator may have edited them since.
    pub copy: BTreeMap<PathBuf, Vec<u8>>,
    /// The last zxid that Apache has shown.
    pub zxid: Option<i64>,
    /// Whether Apache refused anonymous clients.
    pub requires_login: bool,
    /// `finish` has changed something that a running server does not pick up.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub needs_restart: bool,
}

impl Record {
    pub(super) fn load(dir: &Path) -> Result<Record, String> {
        let path = dir.join(NAME);
        let file = match File::open(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => {
                return Ok(Record { format: FORMAT, ..Record::default() });
            }
            opened => opened.map_err(at(&path))?,
        };
        // The server's user owns the directory, and must not be able to choose what the step `back` runs as root.
        if file.metadata().map_err(at(&path))?.uid() != rustix::process::geteuid().as_raw() {
            return Err(at(&path)("it must belong to root"));
        }
        let record = serde_json::from_reader(BufReader::new(file)).ok().filter(|it: &Record| it.format == FORMAT);
        record.ok_or_else(|| at(&path)("the file is damaged, or was written by a later release"))
    }

    /// `why` is the reason why Apache's installation cannot be used.
    pub(super) fn explain_missing_apache(&self, why: CommandError) -> CommandError {
        if self.phase != Phase::Finished {
            return why;
        }
        why.about("the migration of this host is finished, and Apache has been removed")
            .hint("to return to Apache, install it again first")
    }

    pub(super) fn save(&self, dir: &Path) -> Result<(), String> {
        let path = dir.join(NAME);
        write(&path, &serde_json::to_vec(self).map_err(at(&path))?, 0o600)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_of_format_1_opens() {
        let text = r#"{"format":1,"phase":{"Exported":7},"copy":{"/c":[65]},"zxid":9,"requires_login":true,
            "unit":{"name":"zk.service","ran_apache":true,"limits":["MemoryMax=1024"]},
            "launch":{"zoo_cfg":"/z","flags":["-Da=b"],"directory":"/","user":1,"group":2,"groups":["3"],"descriptors":4,
            "cpus":"0","program":"/java","words":[{"Unix":[106]}],"environment":[],"output":"/dev/null"}}"#;
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join(NAME), text).unwrap();
        let read = serde_json::to_value(Record::load(dir.path()).unwrap()).unwrap();
        assert_eq!(read, text.parse::<serde_json::Value>().unwrap());
    }
}
