//! The summary of a data directory that `ringkeeper inspect` prints.
//!
//! `ringkeeper recover` reads the JSON form, to compare the disks of the surviving members on different machines.

use std::collections::VecDeque;
use std::fmt;
use std::path::PathBuf;

use ringkeeper_config::Config;
use ringkeeper_machines::replica::Survivor;
use ringkeeper_server::ensemble_settings;
use ringkeeper_wire::base::{Zxid, path};
use ringkeeper_zab::{Member, View};
use serde::{Deserialize, Serialize};

use super::disk::{Contents, Disk, Format, each_transaction};
use super::records::{Hex, Transaction};
use crate::error::Outcome;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Summary {
    data_dir: PathBuf,
    format: Format,
    server_id: Option<i64>,
    /// The unique id of the ensemble that the data belongs to.
    pub identity: Option<String>,
    /// A ringkeeper server was using the directory while it was read.
    pub running: bool,
    accepted_epoch: Option<i64>,
    current_epoch: Option<i64>,
    last_zxid: Hex,
    digest: Hex,
    znodes: usize,
    pub ephemerals: usize,
    pub sessions: usize,
    /// The member list in the configuration. `None` without a configuration, and for a standalone server.
    configured_members: Option<String>,
    /// This server's own `server.N` line.
    own_line: Option<String>,
    /// The member list in `zoo.cfg.dynamic.next`.
    offered_members: Option<String>,
    /// The member list in `/zookeeper/config`.
    logged_members: Option<String>,
    /// Why the data cannot be read to its end, or cannot be trusted.
    pub damage: Option<String>,
    notes: Vec<String>,
    files: Vec<DataFile>,
    pub last_transactions: Vec<Transaction>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct DataFile {
    path: PathBuf,
    bytes: u64,
}

/// Which transactions a summary lists.
#[derive(Clone, Copy)]
pub(super) struct TransactionLimit {
    pub count: usize,
    pub with_values: bool,
}

impl Summary {
    pub(super) fn of(
        disk: &Disk,
        contents: &Contents,
        config: Option<&Config>,
        last: TransactionLimit,
    ) -> Outcome<Summary> {
        let Contents { state, epochs, damage, remarks } = contents;
        let logged = state.tree.get(path::CONFIG).and_then(|node| node.data()).filter(|text| !text.is_empty());
        let my_id = std::fs::read(disk.data_dir.join("myid"))
            .ok()
            .and_then(|id| ringkeeper_wire::base::saved::text(&id).trim().parse().ok());
        // A running server deletes files at any time.
        let sized = |path: PathBuf| Some(DataFile { bytes: path.metadata().ok()?.len(), path });
        let (mut notes, member) = (remarks.clone(), config.and_then(ensemble_settings));
        Ok(Summary {
            data_dir: disk.data_dir.clone(),
            format: disk.format,
            server_id: config.and_then(|config| config.server_id).or(my_id),
            identity: disk.dirs().label()?.and_then(|label| label.agreed()).map(|id| id.to_string()),
            running: false,
            accepted_epoch: epochs.accepted,
            current_epoch: epochs.current,
            last_zxid: Hex(state.zxid.0),
            digest: Hex(state.tree.digest()),
            znodes: state.tree.znode_count(),
            ephemerals: state.tree.ephemeral_count(),
            sessions: state.sessions.len(),
            configured_members: member.as_ref().map(|member| member.view.to_text()),
            own_line: member.as_ref().map(|member| member.own().to_text()),
            offered_members: member.and_then(|member| member.reconfig?.offered).map(|view| view.to_text()),
            logged_members: logged.map(|text| String::from_utf8_lossy(text).into_owned()),
            damage: damage.clone(),
            files: disk.files()?.into_iter().filter_map(sized).collect(),
            last_transactions: last_transactions(disk, state.zxid, last, &mut notes)?,
            notes,
        })
    }

    /// Extracts the facts that `recover` needs. Fails unless this is the summary of a stopped member.
    pub(super) fn survivor(&self) -> Result<Survivor, String> {
        if self.running {
            return Err("its server was running; stop it and inspect it again".into());
        }
        let (Some(own), Some(members)) = (&self.own_line, &self.configured_members) else {
            return Err("it names no ensemble; use the zoo.cfg of a member".into());
        };
        let (own, view) = (Member::parse(own)?, View::parse(members)?);
        let others = self.logged_members.iter().chain(&self.offered_members).filter_map(|text| View::parse(text).ok());
        let last_zxid = Zxid(self.last_zxid.0);
        let digests = self.last_transactions.iter().filter_map(|txn| Some((Zxid(txn.zxid.0), txn.digest?.0)));
        Ok(Survivor {
            id: own.id,
            own,
            accepted_epoch: self.accepted_epoch.unwrap_or(last_zxid.epoch()),
            current_epoch: self.current_epoch.unwrap_or(last_zxid.epoch()),
            last_zxid,
            digests: digests.chain([(last_zxid, self.digest.0)]).collect(),
            proposed: others.collect(),
            view,
            is_damaged: self.damage.is_some(),
        })
    }

    /// Everything but the files, with at most `count` transactions.
    pub(super) fn brief(&self, count: usize) -> Summary {
        let from = self.last_transactions.len().saturating_sub(count);
        Summary { files: Vec::new(), last_transactions: self.last_transactions[from..].to_vec(), ..self.clone() }
    }
}

/// Reads the last transactions up to `through`, including those that a snapshot covers. A damaged log adds to `notes`.
fn last_transactions(
    disk: &Disk,
    through: Zxid,
    last: TransactionLimit,
    notes: &mut Vec<String>,
) -> Result<Vec<Transaction>, String> {
    let mut found = VecDeque::new();
    let mut logs = disk.logs()?;
    while found.len() < last.count
        && let Some(log) = logs.pop()
    {
        let mut earlier = VecDeque::new();
        let read = each_transaction(&log, |entry| {
            if entry.header.zxid <= through {
                earlier.push_back(Transaction::of(entry, last.with_values));
            }
            if earlier.len() + found.len() > last.count {
                earlier.pop_front();
            }
        });
        notes.extend(read.err());
        earlier.append(&mut found);
        found = earlier;
    }
    Ok(found.into())
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let known = |number: Option<i64>| number.map_or("none".to_owned(), |number| number.to_string());
        let owner = self.server_id.map_or("a server without an id".to_owned(), |id| format!("server {id}"));
        let format = if self.format == Format::Apache { "Apache ZooKeeper" } else { "ringkeeper" };
        writeln!(f, "{}: data of {owner}, written by {format}", self.data_dir.display())?;
        let mut rows = |name: &str, lines: Vec<String>| {
            let names = std::iter::once(name).chain(std::iter::repeat(""));
            names.zip(lines).try_for_each(|(name, line)| writeln!(f, "  {name:<13}{line}"))
        };
        let lines = |text: &Option<String>| {
            text.iter().flat_map(|text| text.lines()).map(|line| line.escape_debug().to_string()).collect()
        };
        if self.running {
            rows("running", vec!["a server is using this directory, so this summary is already out of date".into()])?;
        }
        rows(
            "DAMAGED",
            self.damage.iter().map(|damage| format!("{damage}; everything after the damage is left out")).collect(),
        )?;
        rows("note", self.notes.clone())?;
        rows("epoch", vec![format!("current {}, accepted {}", known(self.current_epoch), known(self.accepted_epoch))])?;
        rows("identity", self.identity.iter().cloned().collect())?;
        rows("last zxid", vec![self.last_zxid.to_string()])?;
        let Summary { znodes, ephemerals, sessions, digest, .. } = self;
        rows("tree", vec![format!("{znodes} znodes, {ephemerals} ephemerals, {sessions} sessions, digest {digest}")])?;
        rows("members", lines(&self.configured_members))?;
        rows("next members", lines(&self.offered_members))?;
        if self.logged_members != self.configured_members {
            rows("config znode", lines(&self.logged_members))?;
        }
        rows(
            "files",
            self.files.iter().map(|file| format!("{} ({} bytes)", file.path.display(), file.bytes)).collect(),
        )?;
        rows("last written", self.last_transactions.iter().map(Transaction::to_string).collect())
    }
}
