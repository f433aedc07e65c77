//! Reads and writes the file `identity` in each data directory. Its content, a [`Label`], records which ensemble the
//! data belongs to, and whether a member or a standalone server last used it. A server refuses to start on data that
//! does not fit its configuration.
//!
//! ```text
//!   ensemble=5c1f00e2a9b7d433 agreed=true member=true disowned=0 crc=0b6d2f41
//! ```
//!
//! The ensemble identity is a random id. A standalone server's identity is agreed from the start.

use std::num::NonZeroU64;
use std::path::PathBuf;
use std::{fs, io};

use ringkeeper_machines::replica::{Booted, Replica};
use ringkeeper_state::journal::JournalProgress;
use ringkeeper_sys::{durable, random};
use ringkeeper_wire::codec::identity::{EnsembleId, Identity};

use super::advice::error_with_advice;
use super::files::DataDirs;

pub(crate) const FILE: &str = "identity";

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Label {
    pub identity: Option<Identity>,
    pub is_member: bool,
    /// Normally 0. The data contains a list of servers. If that list shares no server with the configuration, as when
    /// data is copied to new hosts, it is ignored ("disowned"). This field then holds the list's version.
    pub disowned: i64,
}

/// Why a server must not start on this data. Some messages end with their RK code.
#[derive(Debug, thiserror::Error)]
pub enum IdentityError {
    #[error("{path}: {}", error_with_advice(.path, .error))]
    Unreadable { path: PathBuf, error: io::Error },
    /// The error names the file.
    #[error("{0}")]
    NotesUnreadable(io::Error),
    /// The two directories have different identities.
    #[error(
        "{snapshots} has the identity {one}, but {journal} has {other}: one of them belongs to another server. Mount \
         the right volume; nothing was changed"
    )]
    TwoEnsembles { snapshots: PathBuf, one: EnsembleId, journal: PathBuf, other: EnsembleId },
    /// A standalone server has found a member's data.
    #[error(
        "{folder} has the data of a member of an ensemble, but the configuration lists no other servers. A \
         standalone server would accept writes that the ensemble never sees. Put the server.N lines back, or run \
         `ringkeeper detach` \
         to make this server standalone permanently"
    )]
    MembersData { folder: PathBuf },
    /// The data's list of servers, of this version, has no server in common with the configuration.
    #[error(
        "the data has a list of servers (version {disowned:x}) that shares no server with the configuration, so two \
         ensembles might accept writes. Start with the ensemble's present list (`ringkeeper inspect` shows it), or \
         run `ringkeeper detach` to make these servers a separate ensemble"
    )]
    DisownedList { disowned: i64 },
}

impl IdentityError {
    /// The code that the manual explains. A file that cannot be read has none of its own.
    pub fn code(&self) -> Option<&'static str> {
        match self {
            IdentityError::Unreadable { .. } | IdentityError::NotesUnreadable(_) => None,
            IdentityError::TwoEnsembles { .. } => Some("RK2005"),
            IdentityError::MembersData { .. } => Some("RK2006"),
            IdentityError::DisownedList { .. } => Some("RK2007"),
        }
    }
}

impl Label {
    pub fn standalone() -> Label {
        let identity = Identity { id: EnsembleId::from_random(random::seed()), is_agreed: true };
        Label { identity: Some(identity), ..Label::default() }
    }

    pub fn agreed(&self) -> Option<EnsembleId> {
        self.identity?.agreed()
    }

    fn text(&self) -> String {
        let (id, is_agreed) = self.identity.map_or((0, false), |it| (it.id.0.get(), it.is_agreed));
        let fields =
            format!("ensemble={id:016x} agreed={is_agreed} member={} disowned={:x}", self.is_member, self.disowned);
        format!("{fields} crc={:08x}\n", crc32c::crc32c(fields.as_bytes()))
    }

    fn parse(text: &str) -> Option<Label> {
        let mut values = text.split(' ').filter_map(|field| Some(field.split_once('=')?.1));
        let id = NonZeroU64::new(u64::from_str_radix(values.next()?, 16).ok()?);
        let (is_agreed, is_member) = (values.next()?.parse().ok()?, values.next()?.parse().ok()?);
        let identity = id.map(|id| Identity { id: EnsembleId(id), is_agreed });
        let label = Label { identity, is_member, disowned: i64::from_str_radix(values.next()?, 16).ok()? };
        // Formatting the label again checks the field names and the checksum.
        (label.text() == text).then_some(label)
    }
}

impl DataDirs {
    /// Reads the label from either data directory. Fails if a label is unreadable, or if the two name different
    /// ensembles.
    pub fn label(&self) -> Result<Option<Label>, IdentityError> {
        let labels =
            self.read_each(FILE, Label::parse).map_err(|(path, error)| IdentityError::Unreadable { path, error })?;
        if let [Some(one), Some(other)] = labels.iter().map(Label::agreed).collect::<Vec<_>>()[..]
            && one != other
        {
            let (snapshots, journal) = (self.snapshot_folder().into(), self.journal_folder().into());
            return Err(IdentityError::TwoEnsembles { snapshots, one, journal, other });
        }
        // A crash between the two writes leaves different labels. Prefer an agreed identity, then a member's label,
        // then the label in the snapshot directory.
        Ok(labels.into_iter().rev().max_by_key(|label| (label.agreed().is_some(), label.is_member)))
    }

    pub fn write_label(&self, label: &Label) -> io::Result<()> {
        let text = label.text();
        let path_if_outdated = |folder: &std::path::Path| {
            Some(folder.join(FILE)).filter(|it| !fs::read(it).is_ok_and(|old| old == text.as_bytes()))
        };
        self.folders().filter_map(path_if_outdated).try_for_each(|path| durable::replace(&path, text.as_bytes()))
    }

    pub fn forget_label(&self) -> io::Result<()> {
        self.folders().try_for_each(|folder| durable::remove(&folder.join(FILE)))
    }
}

/// Reads the label before a standalone server reads its data. Errors: the data is not for such a server.
pub(crate) fn read_for_standalone(dirs: &DataDirs) -> Result<Option<Label>, IdentityError> {
    let label = dirs.label()?;
    refuse_a_members_data(dirs, label.as_ref())?;
    Ok(label)
}

/// Writes the label after the server has loaded its data, and gives the replica its identity. Fails if the data's list
/// of servers shares no server with the configuration.
pub(crate) fn adopt(dirs: &DataDirs, previous_label: Option<Label>, booted: &mut Booted) -> Result<(), IdentityError> {
    let mut label = label_for(&booted.replica, previous_label)?;
    let mut written = Ok(());
    if let Some(why) = &booted.damaged {
        tracing::error!(
            code = "RK2004",
            why,
            "this member's disk is damaged: it has no vote until it has copied the leader's data"
        );
        // `label_for` can drop the identity of data without znodes. This tree is empty only because it could not be
        // loaded, so keep the old identity.
        label.identity = previous_label.and_then(|previous_label| previous_label.identity);
        // Write the progress file, which shows that there was data. This must happen before the member accepts a new
        // epoch, or the next start could not detect the loss.
        written = booted.replica.progress().map_or(Ok(()), |progress| dirs.write_progress(&progress));
    }
    if let Err(error) = written.and_then(|()| dirs.write_label(&label)) {
        let error = error_with_advice(dirs.snapshot_folder(), &error);
        tracing::warn!(
            code = "RK2106",
            error,
            "cannot write the file has-journal or identity: disk damage may go undetected"
        );
    }
    if let Some(identity) = label.agreed() {
        tracing::info!(%identity, "the data directory is labelled with an ensemble identity");
    }
    // The random id is proposed to the ensemble if no voter has an identity yet.
    booted.replica.on_identity(label.identity, EnsembleId::from_random(random::seed()));
    Ok(())
}

/// Keeps a standalone server off a member's data. Only members have a current epoch, so:
///
/// - If the progress file has one, the start fails.
/// - If only the file `currentEpoch` has one, the label decides. A member's label fails the start. A missing label
///   causes a warning.
fn refuse_a_members_data(dirs: &DataDirs, label: Option<&Label>) -> Result<(), IdentityError> {
    let recorded_epoch =
        JournalProgress::of_all(&dirs.progress_files().map_err(IdentityError::NotesUnreadable)?).current;
    let has_epoch = super::epochs::read_leniently(dirs.snapshot_folder()).is_ok_and(|it| it.current > Some(0));
    if recorded_epoch > 0 || has_epoch && label.is_some_and(|label| label.is_member) {
        return Err(IdentityError::MembersData { folder: dirs.snapshot_folder().into() });
    }
    if has_epoch && label.is_none() {
        tracing::warn!(code = "RK2006", "a member's data is now served standalone");
    }
    Ok(())
}

/// The label for this start.
fn label_for(replica: &Replica, previous_label: Option<Label>) -> Result<Label, IdentityError> {
    let previous_label = previous_label.unwrap_or_default();
    // Only a standalone server has no list of servers.
    if replica.list_version().is_none() {
        return Ok(if previous_label.agreed().is_some() {
            Label { is_member: false, ..previous_label }
        } else {
            Label::standalone()
        });
    }
    let disowned = replica.disowned_list().unwrap_or(previous_label.disowned);
    // The data belongs to a member of an established ensemble, but the configuration names only other servers. Refuse,
    // because the old ensemble may still run. A list that an earlier start has disowned is accepted.
    if disowned != previous_label.disowned && previous_label.is_member && previous_label.agreed().is_some() {
        return Err(IdentityError::DisownedList { disowned });
    }
    // A server that was started alone by mistake, and never used, may join any ensemble.
    let is_unused = !previous_label.is_member && !replica.tree().has_users_znodes();
    Ok(Label { identity: previous_label.identity.filter(|_| !is_unused), is_member: true, disowned })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_label_is_read_as_it_was_written_or_not_at_all() {
        for label in
            [Label::default(), Label::standalone(), Label { is_member: true, disowned: 1 << 32, ..Label::standalone() }]
        {
            let text = label.text();
            assert_eq!(Label::parse(&text), Some(label));
            for at in 0..text.len() {
                let changed = format!("{}5{}", &text[..at], &text[at + 1..]);
                assert!(changed == text || Label::parse(&changed).is_none(), "{changed}");
                assert_eq!(Label::parse(&text[..at]), None);
            }
        }
    }
}
