//! The background thread that maintains the history. It works from the replica's `Standing`, which it fetches
//! periodically. It:
//!
//! - tells the purge which old snapshots and segments the history still needs;
//! - records on disk how far the journal is committed;
//! - indexes closed segments while the server has few writes, and no low-space purge needs the disk.
//!
//! If the thread hangs, the periodic purge continues without its answer after a timeout. Nothing else waits for it.

use std::fs::File;
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ringkeeper_config::Config;
use ringkeeper_config::history_files::HistoryFiles;
use ringkeeper_history::{Bounds, Files, Folder, Source, Stored, committed, earlier, upkeep};
use ringkeeper_http::HistoryBounds;
use ringkeeper_http::Machines;
use ringkeeper_state::journal::{Reach, SegmentId, Standing};
use ringkeeper_sys::clock;
use ringkeeper_wire::base::WallMs;

use super::host::Board;
use crate::disk::files::DataDirs;
use crate::disk::packer::is_to_be_packed;
use crate::disk::read_throttle::{ReadThrottle, ThrottledFile};

const TICK: Duration = Duration::from_millis(200);
/// The pause while nothing is written or left to index. The next write ends it.
const IDLE_PAUSE: Duration = Duration::from_secs(1);

/// Indexing starts after this many ticks with few transactions each. A busy server leaves it to the first query.
const LOW_WRITE_TICKS_MIN: u32 = 10;
const LOW_WRITE_TXNS_PER_TICK: u64 = 2_000;

/// Smaller segments get no index, because a query scans them quickly.
const INDEXED_BYTES_MIN: u64 = 4 << 20;

/// The indexing of a segment is throttled for at most this long, because the purge may wait for this thread's answer.
const THROTTLED_MAX: Duration = Duration::from_secs(10);

/// How often old files are deleted and the start time of the history is updated.
const CLEANUP_INTERVAL: Duration = Duration::from_secs(60);

/// The file with the times of the last saved backup and the last continuous backup, so that their alerts survive a
/// restart.
const BACKUP_TIMES_FILE: &str = "backups";

struct HistoryThread {
    machines: Machines,
    bounds: HistoryBounds,
    files: HistoryFiles,
    read_throttle: Arc<ReadThrottle>,
    /// `None`: no segment is packed.
    packed_dirs: Option<DataDirs>,
    is_member: bool,
    /// The committed position that was last written to disk. Commands that read the directory need it to leave out
    /// uncommitted transactions.
    saved_commit_point: Option<Reach>,
    last_standing: Option<Standing>,
    low_write_ticks: u32,
    /// The progress of a round of indexing, which goes from the newest segment to the oldest:
    ///
    /// - `.0` is the segment that was open when the round began, or 0 if none has begun. A new open segment starts a
    ///   new round.
    /// - `.1` is the position: the next segment to index is below it. `None` when the round is finished.
    indexing: (SegmentId, Option<SegmentId>),
    /// This round has skipped a segment that is about to be packed. The round is repeated after the next cleanup.
    awaits_packer: bool,
    /// When the last cleanup ran, with the journal's first valid segment and the history's limits at that time.
    last_cleanup: Option<(Instant, SegmentId, Bounds)>,
    /// The times in the file [`BACKUP_TIMES_FILE`].
    backup_times: [Option<WallMs>; 2],
}

/// The thread lives as long as the process.
pub(super) fn start(config: &Config, machines: &Machines, bounds: &HistoryBounds, board: &Board) -> io::Result<()> {
    let journal = &config.journal;
    let mut history_thread = HistoryThread {
        machines: machines.clone(),
        bounds: bounds.clone(),
        files: config.history_files(),
        read_throttle: board.read_throttle.clone(),
        packed_dirs: journal.pack_journal.then(|| DataDirs::new(&journal.data_dir, &journal.data_log_dir)),
        is_member: config.ensemble.is_some(),
        saved_commit_point: None,
        last_standing: None,
        low_write_ticks: 0,
        indexing: (SegmentId(0), None),
        awaits_packer: false,
        last_cleanup: None,
        backup_times: [None; 2],
    };
    history_thread.files.may_write = true;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build()?;
    let run = move || {
        ringkeeper_sys::priority::lower();
        history_thread.load_backup_times();
        loop {
            let before = history_thread.last_standing;
            runtime.block_on(history_thread.tick());
            // Pause longer if the replica's state is unchanged and nothing is left to index.
            match before.is_some() && before == history_thread.last_standing && history_thread.indexing.1.is_none() {
                true => std::thread::park_timeout(IDLE_PAUSE),
                false => std::thread::sleep(TICK),
            }
        }
    };
    let started = std::thread::Builder::new().name("history".to_owned()).spawn(run)?;
    board.history.get_or_init(|| started.thread().clone());
    Ok(())
}

impl HistoryThread {
    async fn tick(&mut self) {
        // Give the replica the stored backup times where it has none, and fetch its current times.
        let [saved, followed] = self.backup_times;
        let asked = self.machines.replica(move |replica, _, _| {
            let points = replica.recovery_points();
            (points.saved, points.followed) = (points.saved.or(saved), points.followed.or(followed));
            ([points.saved, points.followed], replica.standing(), replica.is_purge_urgent())
        });
        let Ok((backup_times, Some(standing), is_purge_urgent)) = asked.await else { return };
        let bounds = self.bounds.lock().expect("no holder panics").clone();
        let last_standing = self.last_standing.replace(standing);
        // A purge is waiting. Reply with the snapshots to keep, besides the newest `retain_count`.
        if let Some(retain_count) = standing.purge_retains
            && let Ok(snapshots_to_keep) =
                Source::new(&self.files, standing.durable, &bounds, clock::now().wall).spared(retain_count)
        {
            let _ = self.machines.replica(move |replica, _, _| replica.on_spared(snapshots_to_keep)).await;
        }
        // Drop the indexes if disk space is short or the history is off.
        if standing.is_short || !bounds.is_on() {
            // Do it only once: at the first tick, when space has just become short, or if indexing had started.
            if last_standing.is_none_or(|last_standing| !last_standing.is_short && standing.is_short)
                || self.indexing.0 != SegmentId(0)
            {
                upkeep::drop_indexes(&self.files);
            }
            self.indexing = (SegmentId(0), None);
        }
        if !standing.is_short {
            // Do this even if the history is off, because commands can still read the directory.
            self.save_commit_point(standing);
            self.save_backup_times(backup_times);
        }
        if bounds.is_on() && !standing.is_short {
            let written_txns = last_standing
                .map_or(0, |last_standing| standing.durable.through.0.abs_diff(last_standing.durable.through.0));
            self.low_write_ticks =
                if written_txns < LOW_WRITE_TXNS_PER_TICK { self.low_write_ticks.saturating_add(1) } else { 0 };
            // Indexing is not interrupted, so an urgent purge shares the disk with it for at most one segment.
            if !is_purge_urgent {
                self.index_next_segment(standing, &bounds);
            }
        }
        let floor = standing.durable.floor;
        // Clean up periodically, and at once if the journal's first segment or the history's limits have changed.
        if self
            .last_cleanup
            .as_ref()
            .is_none_or(|it| it.0.elapsed() >= CLEANUP_INTERVAL || (it.1, &it.2) != (floor, &bounds))
        {
            self.clean_up(bounds).await;
            if std::mem::take(&mut self.awaits_packer) {
                self.indexing.1 = Some(self.indexing.0);
            }
        }
    }

    /// Deletes files that the history no longer needs. Errors are ignored, because the next query reports them.
    async fn clean_up(&mut self, bounds: Bounds) {
        // List the preserved files before asking for the replica's state. Otherwise a synchronization in between could
        // add files that would look unneeded.
        let listed = earlier::list(&self.files);
        let Ok(Some(standing)) = self.machines.replica(|replica, _, _| replica.standing()).await else { return };
        let now = clock::now().wall;
        let source = Source::new(&self.files, standing.durable, &bounds, now);
        let _ = (source.drop_unneeded(&listed), source.drop_old_indexes());
        let from = source.start_time().or(bounds.is_on().then_some(now));
        let _ = self.machines.replica(move |replica, _, _| replica.recovery_points().history_from = from).await;
        self.last_cleanup = Some((Instant::now(), standing.durable.floor, bounds));
    }

    fn load_backup_times(&mut self) {
        let text =
            std::fs::read_to_string(self.files.folder(Folder::History).join(BACKUP_TIMES_FILE)).unwrap_or_default();
        for (time, line) in self.backup_times.iter_mut().zip(text.lines()) {
            *time = line.parse().ok().filter(|ms| *ms > 0).map(WallMs);
        }
    }

    fn save_backup_times(&mut self, backup_times: [Option<WallMs>; 2]) {
        if std::mem::replace(&mut self.backup_times, backup_times) != backup_times {
            let lines = backup_times.map(|time| format!("{:020}\n", time.map_or(0, |time| time.0)));
            self.files.put(BACKUP_TIMES_FILE, lines.concat().as_bytes());
        }
    }

    /// Records how far the journal is both durable and committed. Only a member can have uncommitted transactions.
    fn save_commit_point(&mut self, Standing { durable, committed, .. }: Standing) {
        let confirmed = committed.map(|committed| Reach { through: durable.through.min(committed), ..durable });
        if let Some(confirmed) =
            confirmed.filter(|confirmed| self.is_member && self.saved_commit_point != Some(*confirmed))
        {
            committed::write(&self.files, confirmed);
            self.saved_commit_point = Some(confirmed);
        }
    }

    /// Indexes one segment if there are few writes. Errors are ignored, because the next query reports them.
    fn index_next_segment(&mut self, standing: Standing, bounds: &Bounds) {
        if self.indexing.0 != standing.segment {
            self.indexing = (standing.segment, Some(standing.segment));
        }
        let Some(below) = self.indexing.1.filter(|_| self.low_write_ticks >= LOW_WRITE_TICKS_MIN) else { return };
        let deadline = Instant::now() + THROTTLED_MAX;
        let files = ThrottledFiles { files: &self.files, throttle: &self.read_throttle, deadline };
        // Skip a segment that is about to be packed. It is mostly padding, so it is cheaper to read afterwards.
        let mut awaits_packer = |segment| {
            let is_due = self.packed_dirs.as_ref().is_some_and(|dirs| is_to_be_packed(dirs, segment));
            self.awaits_packer |= is_due;
            is_due
        };
        let source = Source::new(&files, standing.durable, bounds, clock::now().wall);
        self.indexing.1 = source.index_one(INDEXED_BYTES_MIN, |it| it < below && !awaits_packer(it)).ok().flatten();
    }
}

/// The history's files, for reads that no client waits for.
struct ThrottledFiles<'a> {
    files: &'a HistoryFiles,
    throttle: &'a ReadThrottle,
    deadline: Instant,
}

impl Files for ThrottledFiles<'_> {
    fn names(&self, folder: Folder) -> io::Result<Vec<String>> {
        self.files.names(folder)
    }

    fn open(&self, folder: Folder, name: &str) -> io::Result<Box<dyn Stored + '_>> {
        let file = File::open(self.files.folder(folder).join(name))?;
        Ok(Box::new(ThrottledFile::new(file, self.throttle, Some(self.deadline))))
    }

    fn put(&self, name: &str, bytes: &[u8]) -> bool {
        self.files.put(name, bytes)
    }

    fn remove(&self, folder: Folder, name: &str) {
        self.files.remove(folder, name);
    }
}
