//! Imports Apache ZooKeeper's data. It reads the newest good snapshot, replays the transaction logs on top of it, and
//! writes one ringkeeper snapshot. Apache's snapshots are fuzzy; the result is the exact state at one zxid.

use std::path::{Path, PathBuf};

use ringkeeper_machines::replica;
use ringkeeper_state::journal::{self, SegmentId};
use ringkeeper_state::session::HighestIds;
use ringkeeper_state::snapshot::{self, SnapshotHead, SnapshotWriter};
use ringkeeper_state::tree::{Change, Tree, TreeRules};
use ringkeeper_sys::layout::{self, is_same_directory};
use ringkeeper_wire::base::{Epoch, SessionId, WallMs, Zxid};
use ringkeeper_wire::codec::txn::{DIGEST_VERSION, Entry, Txn};

use super::apache_snapshot::{self, ApacheSnapshot};
use super::beside::{Beside, Note};
use super::{
    BACKUP_ADVICE, ConvertError, Progress, Report, Volume, Warning, apache_log, blocker, files, io_error, refused,
    running, tree_rules,
};

/// For a session whose timeout is lost: the longest that ZooKeeper grants by default.
const UNKNOWN_TIMEOUT_MS: i32 = 40_000;

/// The operator's options for an import.
#[derive(Clone, Copy, Debug)]
pub struct ImportOptions {
    /// How the owner field of znodes is read.
    pub rules: TreeRules,
    /// Go on even if the tree's digest is not the one that Apache computed. Such a tree differs from Apache's.
    pub ignore_digest: bool,
    /// If there is no snapshot, replay the logs on top of an empty tree (`snapshot.trust.empty`).
    pub trust_empty: bool,
}

impl Default for ImportOptions {
    fn default() -> ImportOptions {
        ImportOptions { rules: tree_rules(), ignore_digest: false, trust_empty: false }
    }
}

/// Imports `apache_dir` (a dataDir or its `version-2`) into `data_dir`, which must not contain data yet.
/// Apache must be stopped. It is blocked afterwards if the import is in place, or if `adopt` has left its directories.
///
/// `apache_log_dir` is Apache's dataLogDir, and `data_log_dir` is ringkeeper's. `None` means that there is no separate
/// directory for logs. `report_progress` gets a line of progress every two seconds.
///
/// Errors: [`ConvertError`]. Then nothing was written.
pub fn import(
    apache_dir: &Path,
    apache_log_dir: Option<&Path>,
    data_dir: &Path,
    data_log_dir: Option<&Path>,
    options: &ImportOptions,
    report_progress: &mut dyn FnMut(&str),
) -> Result<Report, ConvertError> {
    let ringkeeper_dir = data_dir.join(files::OURS);
    let data_log_dir = data_log_dir.unwrap_or(data_dir);
    // Catch wrong arguments: dataDir and dataLogDir swapped, or an inner directory such as `version-2` as the target.
    layout::check_roles(data_dir, data_log_dir)?;
    if !is_same_directory(apache_dir, data_dir) {
        layout::refuse_inner_folder(data_dir, "--data-dir")?;
    }
    refuse_if_used(&ringkeeper_dir, &data_log_dir.join(files::OURS))?;
    let (state, mut report) = running::while_stopped(apache_dir, apache_log_dir.unwrap_or(apache_dir), || {
        check_logs(apache_dir, apache_log_dir)?;
        load_and_replay(apache_dir, apache_log_dir, options, &mut Progress::new(report_progress))
    })?;
    let head = SnapshotHead {
        zxid: report.last_zxid,
        // If no transaction was replayed, the time of the import is the only known bound on the state's time.
        wall: Some(state.last_time).filter(|time| time.0 > 0).unwrap_or_else(|| ringkeeper_sys::clock::now().wall),
        digest: report.digest,
        max_session: state.max_session,
        // No journal belongs to this snapshot yet, so the fields that refer to one are zero.
        floor: SegmentId(0),
        journal: 0,
        epoch: 0,
    };
    let source = files::apache_dir(apache_dir);
    let logs = files::apache_dir(apache_log_dir.unwrap_or(apache_dir));
    let is_in_place = [&data_dir.join(files::APACHE), data_dir].iter().any(|it| is_same_directory(&source, it));
    if is_in_place || !files::numbered(&logs, "log")?.is_empty() {
        report.notes.push(BACKUP_ADVICE.to_owned());
    }
    files::in_new_dir(&ringkeeper_dir, || {
        let _lock = files::lock(&ringkeeper_dir)?;
        // A server may have run while the source was read.
        refuse_if_used(&ringkeeper_dir, &data_log_dir.join(files::OURS))?;
        if is_in_place {
            // The note comes first, so that a start can complete an interrupted import. It also covers a newer snapshot
            // that was skipped as unreadable.
            let newest_zxid = files::numbered(&source, "snapshot")?.last().map_or(Zxid::ZERO, |(zxid, _)| Zxid(*zxid));
            Note::Leftovers(head.zxid.max(newest_zxid)).write(data_dir)?;
        }
        report.written = write_snapshot(&ringkeeper_dir, &head, &mut state.into_state_at(head.zxid), report_progress)
            .inspect_err(|_| drop(std::fs::remove_file(Note::path(data_dir))))?;
        if is_in_place && let Some(Note::Leftovers(zxid)) = Note::read(data_dir) {
            let apache_log_dir = logs.parent().filter(|_| logs.ends_with(files::APACHE)).unwrap_or(data_dir);
            let volume = Volume { data_dir, journal_dir: data_log_dir, apache_log_dir };
            let blocked = volume.block_apache(Beside::Imported(zxid), true, &mut |line| report.notes.push(line.into()));
            report.notes.extend(blocked.err().map(Warning::unblocked).map(|it| format!("{} [{}]", it.text, it.code)));
        }
        Ok(())
    })?;
    Ok(report)
}

fn check_logs(apache_dir: &Path, apache_log_dir: Option<&Path>) -> Result<(), ConvertError> {
    if let Some(named) = apache_log_dir {
        named.read_dir().map_err(io_error(named))?;
    }
    for dir in apache_log_dir.into_iter().chain([apache_dir]) {
        blocker::refuse_outdated(&files::apache_dir(dir))?;
    }
    // An operator who passes the snapshot directory as the log directory confirms that no logs exist elsewhere.
    if !apache_log_dir.is_some_and(|named| is_same_directory(&files::apache_dir(named), &files::apache_dir(apache_dir)))
    {
        let remedy = "name Apache's dataLogDir with --apache-log-dir. If there are no logs anywhere, name the snapshots' directory";
        refuse_without_logs(apache_dir, apache_log_dir, remedy)?;
    }
    Ok(())
}

/// Reads and checks Apache's data as [`import()`] does, and writes nothing. Apache may be running.
pub fn rehearse_import(
    dir: &Path,
    log_dir: &Path,
    options: &ImportOptions,
    report_progress: &mut dyn FnMut(&str),
) -> Result<Tree, ConvertError> {
    check_logs(dir, Some(log_dir))?;
    Ok(load_and_replay(dir, Some(log_dir), options, &mut Progress::new(report_progress))?.0.tree)
}

/// The last state in Apache's directories, and remarks for the operator.
pub fn read_apache(dir: &Path, log_dir: &Path) -> Result<(replica::State, Vec<String>), ConvertError> {
    let first = files::numbered(&files::apache_dir(log_dir), "log")?.first().map(|(zxid, _)| Zxid(*zxid));
    let options = ImportOptions { trust_empty: first.is_some_and(is_first_ever), ..ImportOptions::default() };
    let (state, report) = load_and_replay(dir, Some(log_dir), &options, &mut Progress::new(&mut |_| {}))?;
    Ok((state.into_state_at(report.last_zxid), report.notes))
}

/// Whether this is the first zxid of a standalone server, or of an ensemble.
fn is_first_ever(zxid: Zxid) -> bool {
    zxid.counter() == 1 && Epoch::of(zxid) <= Epoch(1)
}

/// The tree in one of Apache's snapshots. It may be fuzzy.
pub fn read_apache_snapshot(file: &Path) -> Result<Tree, ConvertError> {
    Ok(apache_snapshot::read(file, tree_rules(), &mut Progress::new(&mut |_| {}))?.tree)
}

/// Loads the newest readable snapshot, and replays the logs on top of it. `Report::written` is left empty.
///
/// A fuzzy snapshot may contain changes that the logs lack, if the end of the logs is lost. Such data is accepted in
/// three cases, and refused otherwise:
///
/// - No log file is missing, and a crash only cut off the end of the last log (`has_all_files`).
/// - There are logs, and the tree matches the snapshot's digest despite the lost records (`is_exact`).
/// - The operator has passed `--ignore-digest`.
///
/// The state normally gets the last zxid of the logs. But suppose that the logs end at zxid 7, the snapshot's digest is
/// for zxid 8, and the tree matches that digest. If the digest differs from the digest at 7, then transaction 8 changed
/// the tree, and the tree already has that change. So the state gets zxid 8. With several lost records this is not
/// safe: one of them may have opened a session, which no digest shows.
fn load_and_replay(
    apache_dir: &Path,
    apache_log_dir: Option<&Path>,
    options: &ImportOptions,
    progress: &mut Progress,
) -> Result<(Replay, Report), ConvertError> {
    let mut snapshots = files::numbered(&files::apache_dir(apache_dir), "snapshot")?;
    // The list is tried from its end. This order tries `snapshot.1` before a copy such as `snapshot.1.bak`.
    snapshots.sort_by(|one, other| one.0.cmp(&other.0).then(other.1.cmp(&one.1)));
    let log_dir = files::apache_dir(apache_log_dir.unwrap_or(apache_dir));
    let [logs, copies] = files::without_copies(&log_dir, "log")?;
    let mut remarks = Vec::new();
    let found = newest_readable_snapshot(&snapshots, options, progress, &mut remarks);
    let begins_empty = found.is_none();
    let (snapshot_zxid, source, snapshot) = match found {
        Some(found) => found,
        None => {
            check_replay_from_empty(apache_dir, &snapshots, &logs, options, &remarks)?;
            remarks.push("no snapshot is read: the logs are replayed on an empty tree".to_owned());
            (Zxid::ZERO, log_dir, ApacheSnapshot::empty(options.rules))
        }
    };
    let mut state = Replay::new(snapshot_zxid, snapshot, options.ignore_digest);
    // An empty tree is exact, so compare digests from the start. Zxids alone would not reveal a lost end of an epoch.
    state.compares_digests |= begins_empty;
    state.compare_with_snapshot(snapshot_zxid);
    let replayed = apache_log::replay(&logs, snapshot_zxid, |entry| {
        progress.step(|| format!("replayed up to zxid {}", entry.header.zxid));
        state.apply(entry)
    })?;
    state.finish_comparing().map_err(|mismatch| refused(format!("{}: {mismatch}", source.display())))?;
    remarks.extend(replayed.remarks);
    remarks.append(&mut state.remarks);
    for (_, copy) in &copies {
        remarks.push(check_log_copy(copy, replayed.last_zxid)?);
    }
    let mut last_zxid = replayed.last_zxid;
    if let Some((_, unreadable)) = snapshots.last().filter(|(zxid, _)| begins_empty && *zxid > last_zxid.0) {
        let why = format!("{} cannot be read, and the logs end before it, at zxid {last_zxid}", unreadable.display());
        return Err(ConvertError::Refused(why));
    }
    // A digest that is still pending means that the logs end before the last change in the fuzzy snapshot.
    if let Some((zxid, digest)) = state.pending_digest {
        // An ephemeral's session may have been created in the lost records. Add it, so that it can expire.
        for owner in state.tree.sessions_with_ephemerals() {
            state.sessions.entry(owner).or_insert(UNKNOWN_TIMEOUT_MS);
        }
        remarks.push(format!(
            "the logs end at zxid {last_zxid}, but the snapshot has changes up to {zxid}; they are kept"
        ));
        // Apache starts a new log with each snapshot. If that log exists, no file is missing, and a crash only cut off
        // its end.
        let has_all_files = replayed.has_torn_tail || logs.last().is_some_and(|(first, _)| *first > snapshot_zxid.0);
        let is_exact = state.tree.digest() == digest;
        if !(has_all_files || is_exact && !logs.is_empty() || options.ignore_digest) {
            return Err(ConvertError::Refused(format!(
                "{}: it may contain changes up to zxid {zxid}, but the logs end at {last_zxid}, so its state is inconsistent; \
                 copy the missing logs too, or take it as it is with `ringkeeper import --ignore-digest`",
                source.display(),
            )));
        }
        // Exactly one record is lost, and the tree has its effect. See the example above.
        if is_exact && last_zxid.is_right_before(zxid) && state.logged_digest.is_some_and(|logged| logged != digest) {
            last_zxid = zxid;
        }
    }
    let report = Report {
        source_snapshot: source,
        snapshot_zxid,
        replayed: replayed.count,
        last_zxid,
        znodes: state.tree.znode_count(),
        sessions: state.sessions.len(),
        digest: state.tree.digest(),
        written: PathBuf::new(),
        notes: remarks,
    };
    Ok((state, report))
}

/// Checks that the logs may be replayed on an empty tree. No snapshot could be read, for the reasons in `remarks`.
fn check_replay_from_empty(
    dir: &Path,
    snapshots: &[(i64, PathBuf)],
    logs: &[(i64, PathBuf)],
    options: &ImportOptions,
    remarks: &[String],
) -> Result<(), ConvertError> {
    const TRUST_EMPTY_ADVICE: &str = "If the logs start at the very first write, as with ZooKeeper 3.4, import with \
    --trust-empty. In a container, set snapshot.trust.empty=true";
    let logs_may_be_complete =
        snapshots.is_empty() || logs.first().is_some_and(|(first, _)| is_first_ever(Zxid(*first)));
    let is_empty = |file: &Path| file.metadata().is_ok_and(|it| it.len() == 0);
    Err(ConvertError::Refused(match (snapshots, logs) {
        ([], []) => format!("{}: found neither snapshots nor logs", dir.display()),
        // Only an empty `snapshot.0` exists: Apache crashed during its very first start, and has no data.
        ([(0, file)], []) if is_empty(file) => return Ok(()),
        _ if logs_may_be_complete && options.trust_empty => return Ok(()),
        ([], _) => format!("{}: there are logs but no snapshot to replay them on. {TRUST_EMPTY_ADVICE}", dir.display()),
        _ if logs_may_be_complete => {
            format!("no snapshot is readable:\n  {}\nThere are logs. {TRUST_EMPTY_ADVICE}", remarks.join("\n  "))
        }
        _ => format!("no snapshot is readable:\n  {}", remarks.join("\n  ")),
    }))
}

/// Returns the remark that a copy of a log was skipped. Fails if the copy has transactions after `last`, which would be
/// lost.
fn check_log_copy(copy: &Path, last: Zxid) -> Result<String, ConvertError> {
    let mut newest_zxid = Zxid::ZERO;
    // The copy need not be whole, nor a log at all.
    let _ = apache_log::each_apache_transaction(copy, |entry| newest_zxid = newest_zxid.max(entry.header.zxid));
    if newest_zxid > last {
        return Err(ConvertError::Refused(format!(
            "{} goes up to zxid {newest_zxid}, and the logs only to {last}: give it the name of its original, or move it away",
            copy.display()
        )));
    }
    Ok(format!("{} is a copy with nothing new in it, and is left out", copy.display()))
}

/// Whether a server has used the snapshots in `apache_dir`, so that its logs may have later writes.
///
/// An export or a backup consists of one snapshot and needs no logs. A server's directory is recognized by having
/// several snapshots, or only the empty snapshot of its first start. In a directory that a container has given back,
/// any later file shows that Apache has run.
pub fn needs_logs(apache_dir: &Path) -> Result<bool, ConvertError> {
    let folder = files::apache_dir(apache_dir);
    if let Some(given_back) = files::modified(&folder.join(files::GIVEN_BACK)) {
        let is_later = |file: PathBuf| file.is_file() && files::modified(&file) > Some(given_back);
        return Ok(files::names(&folder)?.iter().any(|name| is_later(folder.join(name))));
    }
    let [snapshots, _] = files::without_copies(&folder, "snapshot")?;
    Ok(matches!(snapshots[..], [(0, _)] | [_, _, ..]))
}

/// Refuses a server's snapshots without its logs, because the import would lose the latest writes.
pub(super) fn refuse_without_logs(apache_dir: &Path, log_dir: Option<&Path>, remedy: &str) -> Result<(), ConvertError> {
    let (folder, log_folder) = (files::apache_dir(apache_dir), files::apache_dir(log_dir.unwrap_or(apache_dir)));
    let [snapshots, _] = files::without_copies(&folder, "snapshot")?;
    // A server that never had a write has no logs, and that is fine. Such a server has created `version-2` in its
    // dataLogDir, and each of its snapshots is at the start of an epoch (counter 0), except one that it was given.
    let given = usize::from(folder.join(files::GIVEN_BACK).exists());
    let is_unused = log_dir.is_some()
        && log_folder.ends_with(files::APACHE)
        && snapshots.iter().skip(given).all(|(zxid, _)| Zxid(*zxid).counter() == 0);
    if needs_logs(apache_dir)? && !is_unused && files::numbered(&log_folder, "log")?.is_empty() {
        return Err(ConvertError::Refused(format!(
            "{} has no logs, and the snapshots in {} lack the newest writes: {remedy}",
            log_folder.display(),
            folder.display()
        )));
    }
    Ok(())
}

/// Fails if the directories hold a ringkeeper snapshot, a segment, or the progress file, which shows that a journal
/// existed.
pub(super) fn refuse_if_used(snapshots: &Path, journal: &Path) -> Result<(), ConvertError> {
    let has_snapshots = files::names(snapshots)?
        .iter()
        .any(|name| snapshot::zxid_of_file_name(name).is_some() || name == journal::PROGRESS_FILE);
    let has_journal = files::names(journal)?.iter().any(|name| SegmentId::from_file_name(name).is_some());
    for (used, dir) in [(has_snapshots, snapshots), (has_journal, journal)] {
        if used {
            return Err(ConvertError::Refused(format!(
                "{} holds data already: import into an empty data directory",
                dir.display()
            )));
        }
    }
    Ok(())
}

/// The zxid in a snapshot's file name, its path, and its content.
type FoundSnapshot = (Zxid, PathBuf, ApacheSnapshot);

/// The newest readable snapshot. A crash may leave an incomplete one, so older ones are tried, too. Replaying the logs
/// checks that they continue it.
fn newest_readable_snapshot(
    snapshots: &[(i64, PathBuf)],
    options: &ImportOptions,
    progress: &mut Progress,
    remarks: &mut Vec<String>,
) -> Option<FoundSnapshot> {
    for (zxid, path) in snapshots.iter().rev() {
        match apache_snapshot::read(path, options.rules, progress) {
            Ok(snapshot) => return Some((Zxid(*zxid), path.clone(), snapshot)),
            Err(error) => remarks.push(format!("{error}; trying an older snapshot")),
        }
    }
    None
}

/// The replayed tree is not the one that Apache had.
struct DigestMismatch {
    digest: i64,
    expected: i64,
}

impl DigestMismatch {
    fn digests(&self) -> String {
        format!("the tree's digest is {:x}, Apache's was {:x}", self.digest, self.expected)
    }
}

impl std::fmt::Display for DigestMismatch {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}; `ringkeeper import --ignore-digest` takes the tree as it is", self.digests())
    }
}

/// A snapshot with the transactions that have been replayed on it so far.
struct Replay {
    tree: Tree,
    /// The open sessions, with their timeouts in milliseconds.
    sessions: std::collections::BTreeMap<SessionId, i32>,
    /// The highest session id seen, including closed sessions.
    max_session: SessionId,
    /// The latest timestamp of a replayed transaction. 0 if none was replayed.
    last_time: WallMs,
    /// The last zxid whose changes the fuzzy snapshot may contain, and the tree's digest at that zxid. Before it is
    /// reached, digests cannot be compared.
    pending_digest: Option<(Zxid, i64)>,
    /// Whether to compare the tree with each record's digest, once `pending_digest` is `None`. False if the snapshot
    /// has no usable digest, because it is then unknown when the tree stops being fuzzy. Also false after an ignored
    /// mismatch.
    compares_digests: bool,
    /// The tree has differed from Apache's at the zxid of the snapshot's digest, and at every record since. That need
    /// not be damage: Apache updates that digest only after it has applied a transaction, so the snapshot can hold all
    /// or part of the next one. The first record whose digest matches proves the tree right.
    provisional_mismatch: Option<DigestMismatch>,
    /// The digest in the last record.
    logged_digest: Option<i64>,
    ignore_digest: bool,
    remarks: Vec<String>,
}

impl Replay {
    fn new(zxid: Zxid, snapshot: ApacheSnapshot, ignore_digest: bool) -> Replay {
        // A digest is useless if its zxid is before the one in the file's name. ZooKeeper ignores it, too.
        let pending_digest = snapshot.digest.filter(|(at, _)| at.0 > 0 && *at >= zxid);
        Replay {
            max_session: snapshot.sessions.keys().copied().max().unwrap_or(SessionId::NONE),
            tree: snapshot.tree,
            sessions: snapshot.sessions,
            last_time: WallMs(0),
            pending_digest,
            compares_digests: pending_digest.is_some(),
            provisional_mismatch: None,
            logged_digest: None,
            ignore_digest,
            remarks: Vec::new(),
        }
    }

    fn apply(&mut self, entry: &Entry<'_>) -> Result<(), DigestMismatch> {
        let mut changes = Default::default();
        // Errors are expected here: a fuzzy snapshot already contains some changes of its logs (NoNode, NodeExists).
        let _ = self.tree.apply(&entry.header, &entry.txn, &mut changes);
        for change in changes {
            match change {
                Change::SessionOpened { session, timeout_ms } => {
                    self.sessions.insert(session, timeout_ms);
                }
                Change::SessionClosed { session } => {
                    self.sessions.remove(&session);
                }
                _ => {}
            }
        }
        if matches!(entry.txn, Txn::CreateSession { .. }) {
            self.max_session = self.max_session.max(entry.header.session);
        }
        self.last_time = self.last_time.max(entry.header.time);
        self.logged_digest = entry.digest.map(|digest| digest.tree);
        let was_exact = self.compares_digests && self.pending_digest.is_none();
        self.compare_with_snapshot(entry.header.zxid);
        match entry.digest {
            Some(digest) if was_exact && digest.version == DIGEST_VERSION => self.compare_digest(digest.tree),
            _ => Ok(()),
        }
    }

    /// If `zxid` is that of the snapshot's digest, compares the tree with this digest.
    fn compare_with_snapshot(&mut self, zxid: Zxid) {
        if let Some((_, digest)) = self.pending_digest.take_if(|(at, _)| *at == zxid) {
            self.provisional_mismatch = self.mismatch(digest);
        }
    }

    fn mismatch(&self, expected: i64) -> Option<DigestMismatch> {
        let digest = self.tree.digest();
        (digest != expected).then_some(DigestMismatch { digest, expected })
    }

    fn compare_digest(&mut self, expected: i64) -> Result<(), DigestMismatch> {
        match self.mismatch(expected) {
            Some(mismatch) if self.provisional_mismatch.is_none() => return self.refuse_or_ignore(mismatch),
            mismatch => self.provisional_mismatch = mismatch,
        }
        Ok(())
    }

    /// Fails if the logs have ended before the tree matched Apache's.
    fn finish_comparing(&mut self) -> Result<(), DigestMismatch> {
        self.provisional_mismatch.take().map_or(Ok(()), |mismatch| self.refuse_or_ignore(mismatch))
    }

    fn refuse_or_ignore(&mut self, mismatch: DigestMismatch) -> Result<(), DigestMismatch> {
        if !self.ignore_digest {
            return Err(mismatch);
        }
        if self.compares_digests {
            self.remarks.push(format!("{}; digests are not compared any further", mismatch.digests()));
            self.compares_digests = false;
        }
        Ok(())
    }

    /// Converts the result into a server's state at `zxid`.
    fn into_state_at(self, zxid: Zxid) -> replica::State {
        let mut highest_ids = HighestIds::default();
        self.sessions.keys().chain([&self.max_session]).for_each(|session| highest_ids.note(*session));
        replica::State { tree: self.tree, sessions: self.sessions, highest_ids, zxid }
    }
}

/// Writes a snapshot of ours into `dir`. It is complete, or not there.
pub fn write_snapshot(
    dir: &Path,
    head: &SnapshotHead,
    state: &mut replica::State,
    report_progress: &mut dyn FnMut(&str),
) -> Result<PathBuf, ConvertError> {
    let mut progress = Progress::new(report_progress);
    let sessions = state.sessions.iter().map(|(id, timeout_ms)| (*id, *timeout_ms));
    let mut writer = SnapshotWriter::begin(head, sessions, state.tree.acls());
    let mut file = files::NewFile::create(dir, &snapshot::file_name(head.zxid))?;
    state.tree.snapshot_begin();
    while state.tree.snapshot_next(1024, &mut |node| writer.node(node)) {
        if writer.is_chunk_full() {
            file.write(&writer.take())?;
        }
        progress.step(|| format!("wrote {} znodes", writer.node_count()));
    }
    file.write(&writer.finish())?;
    file.finish()
}
