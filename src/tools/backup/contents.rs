//! A backup in memory: the tree and the sessions at one zxid. It is loaded from a snapshot file, can be advanced by
//! transactions, and can be written as a snapshot again.

use std::collections::BTreeMap;
use std::fmt;
use std::fs::File;
use std::io::{self, BufRead, BufReader, IsTerminal, Read};
use std::path::Path;

use ringkeeper_convert::backup::{Backup, load};
use ringkeeper_history::answers::Znode;
use ringkeeper_state::mail::Changes;
use ringkeeper_state::session::HighestIds;
use ringkeeper_state::snapshot::{Frozen, Provenance};
use ringkeeper_state::tree::Tree;
use ringkeeper_wire::base::{SessionId, WallMs, Zxid};
use ringkeeper_wire::codec::txn::{DIGEST_VERSION, Entry, Txn};

use super::progress::{Meter, Metered};
use super::{is_stdio, with_path};
use crate::error::{CommandError, Explain, Outcome};
use crate::operate::records::utc;
use crate::text::plural;

pub(crate) struct Contents {
    pub tree: Tree,
    /// Each session's timeout in milliseconds.
    sessions: BTreeMap<SessionId, i32>,
    /// Also of the sessions that have ended since the snapshot.
    pub highest_ids: HighestIds,
    pub zxid: Zxid,
    /// The last time at which the server is known to have had this state. `None` for a file outside a backup's directory.
    pub time: Option<WallMs>,
    /// The server's digest for the snapshot that was loaded, if it has one.
    pub recorded_digest: Option<i64>,
    /// The unique id and the display name of the ensemble that the data comes from.
    pub ensemble: Provenance,
}

impl Contents {
    /// Loads one snapshot; `-` is standard input. Errors: it is truncated or damaged.
    pub(crate) fn load(path: &Path) -> Outcome<Contents> {
        Contents::read(path).or_code("RK7011")
    }

    fn read(path: &Path) -> Result<Contents, String> {
        let (source, name, total): (Box<dyn Read>, _, _) = if is_stdio(path) {
            if io::stdin().is_terminal() {
                return Err("standard input is a terminal; name a file, or pipe a backup in".to_owned());
            }
            (Box::new(io::stdin()), Path::new("standard input"), None)
        } else {
            let file = File::open(path).map_err(with_path(path))?;
            let total = file.metadata().ok().filter(|it| it.is_file()).map(|it| it.len());
            (Box::new(file), path, total)
        };
        let mut source = BufReader::new(Metered(source, Meter::new(format!("reading {}", name.display()), total)));
        if source.fill_buf().map_err(with_path(name))?.is_empty() {
            return Err(format!("{} is empty", name.display()));
        }
        let Backup { tree, sessions, zxid, digest, provenance } = load(source, name).map_err(|why| why.to_string())?;
        let mut highest_ids = HighestIds::default();
        sessions.keys().for_each(|session| highest_ids.note(*session));
        Ok(Contents { tree, sessions, highest_ids, zxid, time: None, recorded_digest: digest, ensemble: provenance })
    }

    /// Fails if the digest of the loaded tree differs from the digest that the server recorded.
    pub(crate) fn compare_digests(&self) -> Outcome {
        match self.recorded_digest {
            Some(recorded_digest) if recorded_digest != self.tree.digest() => Err(CommandError::new(
                "RK7012",
                format!(
                    "the backup is inconsistent: the digest of its znodes is {:x}, but the server's was \
                 {recorded_digest:x}. This happens if Apache ZooKeeper took the snapshot during writes. Save again \
                 without writes, or from a ringkeeper member",
                    self.tree.digest()
                ),
            )),
            _ => Ok(()),
        }
    }

    /// Applies the next transaction. After an error the tree may be inconsistent, and must be discarded.
    pub(crate) fn apply(&mut self, entry: &Entry<'_>) -> Result<(), String> {
        let (zxid, session) = (entry.header.zxid, entry.header.session);
        if !self.zxid.is_logged_before(zxid) {
            return Err(format!("transaction {zxid} cannot follow {}", self.zxid));
        }
        let applied = self.tree.apply(&entry.header, &entry.txn, &mut Changes::new());
        applied.map_err(|code| format!("transaction {zxid} cannot be applied to the tree ({code:?})"))?;
        if entry.digest.is_some_and(|it| it.version == DIGEST_VERSION && it.tree != self.tree.digest()) {
            return Err(format!("after transaction {zxid}, the tree's digest differs from the server's"));
        }
        if matches!(entry.txn, Txn::CreateSession { .. }) {
            self.highest_ids.note(session);
        }
        match entry.txn {
            Txn::CreateSession { timeout_ms } => self.sessions.insert(session, timeout_ms),
            Txn::CloseSession { .. } => self.sessions.remove(&session),
            _ => None,
        };
        (self.zxid, self.time) = (zxid, Some(entry.header.time));
        Ok(())
    }

    /// Encodes the state as a snapshot. Errors: those of `write`.
    pub(crate) fn write(&self, mut write: impl FnMut(&[u8]) -> io::Result<()>) -> io::Result<()> {
        let mut state = Frozen::new(&self.tree, self.sessions.iter().map(|(id, timeout)| (*id, *timeout)), self.zxid);
        // Stores the ensemble's identity and name in the snapshot.
        self.ensemble.add_to(&mut state, &self.tree);
        let mut write_chunk = |bytes: &[u8]| {
            write(bytes).map_err(|error| ringkeeper_convert::ConvertError::Io { path: Default::default(), error })
        };
        ringkeeper_convert::write_backup(state, &mut write_chunk).map_err(|why| match why {
            ringkeeper_convert::ConvertError::Io { error, .. } => error,
            other => io::Error::other(other),
        })
    }

    /// The length of the snapshot.
    pub(crate) fn bytes(&self) -> u64 {
        let mut bytes = 0;
        let counted = self.write(|piece| {
            bytes += piece.len() as u64;
            Ok(())
        });
        counted.expect("counting does not fail");
        bytes
    }

    /// Returns `top` and `depth` levels of descendants, parents first. Empty if `top` does not exist.
    pub(crate) fn subtree(&self, top: &str, depth: Option<u32>) -> Vec<Znode> {
        let (mut to_visit, mut znodes) = (vec![(top.to_owned(), 0)], Vec::new());
        while let Some((path, level)) = to_visit.pop()
            && let Some(node) = self.tree.get(&path)
        {
            if Some(level) != depth {
                to_visit.extend(
                    self.tree.children(&node).map(|name| (format!("{}/{name}", path.trim_end_matches('/')), level + 1)),
                );
            }
            let (value, acl) = (node.data().map(|data| data.to_vec().into()), node.acl().to_vec());
            znodes.push(Znode { path, value, acl, stat: node.stat(), stored_owner: node.znode().owner() });
        }
        znodes
    }

    /// Describes this state for messages, as in `zxid 0x1f (2026-12-25T03:47:58.123Z)`.
    pub(crate) fn zxid_and_time(&self) -> String {
        format!("zxid {}{}", self.zxid, self.time.map(|time| format!(" ({})", utc(time))).unwrap_or_default())
    }

    /// The newest modification time of any znode.
    pub(crate) fn last_write(&self) -> Option<WallMs> {
        let (mut znodes, mut last) = (self.tree.image(), WallMs(0));
        while let Some(node) = znodes.next_znode() {
            last = last.max(node.znode.mtime());
        }
        Some(last).filter(|last| last.0 > 0)
    }
}

impl fmt::Display for Contents {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} at {}", plural(self.tree.znode_count(), "znode"), self.zxid_and_time())
    }
}
