//! The thread that looks after the history: it answers the purge, notes what is committed, and indexes closed segments
//! while the server is calm. If it hangs, the purge goes on without it, and nothing else waits.

use std::io;
use std::time::{Duration, Instant};

use ringkeeper_config::Config;
use ringkeeper_config::history_files::HistoryFiles;
use ringkeeper_console::HistoryBounds;
use ringkeeper_console::control::Machines;
use ringkeeper_history::{Bounds, Files, Folder, Source, committed, earlier, upkeep};
use ringkeeper_state::journal::{Reach, SegmentId, Standing};
use ringkeeper_sys::clock;
use ringkeeper_wire::base::WallMs;

use super::host::Board;

const TICK: Duration = Duration::from_millis(200);
/// The pause while nothing is written or left to index. The next write ends it.
const IDLE: Duration = Duration::from_secs(1);

/// A server is calm after so many ticks with few transactions each. A busy one leaves the indexing to the first query.
const CALM_TICKS: u32 = 10;
const CALM_TRANSACTIONS: u64 = 2_000;

/// A query reads a smaller segment in no time.
const INDEXED_BYTES_MIN: u64 = 4 << 20;

/// How often old files are looked for, and the history's reach is measured.
const SWEEP: Duration = Duration::from_secs(60);

/// The times of the last saved and followed backup, in milliseconds, so that a restart does not end their alert.
const BACKUPS: &str = "backups";

struct Keeper {
    machines: Machines,
    bounds: HistoryBounds,
    files: HistoryFiles,
    is_member: bool,
    noted: Option<Reach>,
    last: Option<Standing>,
    calm_ticks: u32,
    /// The open segment when the indexing began, and the oldest that it has done. `None`: it is finished.
    indexing: (SegmentId, Option<SegmentId>),
    /// When, and with which floor and bounds.
    swept: Option<(Instant, SegmentId, Bounds)>,
    backups: [Option<WallMs>; 2],
}

/// The thread lives as long as the process.
pub fn start(config: &Config, machines: &Machines, bounds: &HistoryBounds, board: &Board) -> io::Result<()> {
    let mut keeper = Keeper {
        machines: machines.clone(),
        bounds: bounds.clone(),
        files: config.history_files(),
        is_member: config.ensemble.is_some(),
        noted: None,
        last: None,
        calm_ticks: 0,
        indexing: (SegmentId(0), None),
        swept: None,
        backups: [None; 2],
    };
    keeper.files.may_write = true;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build()?;
    let run = move || {
        ringkeeper_sys::priority::lower();
        keeper.read_backups();
        loop {
            let before = keeper.last;
            runtime.block_on(keeper.tick());
            match before.is_some() && before == keeper.last && keeper.indexing.1.is_none() {
                true => std::thread::park_timeout(IDLE),
                false => std::thread::sleep(TICK),
            }
        }
    };
    let started = std::thread::Builder::new().name("history".to_owned()).spawn(run)?;
    board.history.get_or_init(|| started.thread().clone());
    Ok(())
}

impl Keeper {
    async fn tick(&mut self) {
        let [saved, followed] = self.backups;
        let asked = self.machines.replica(move |replica, _, _| {
            let points = replica.recovery_points();
            (points.saved, points.followed) = (points.saved.or(saved), points.followed.or(followed));
            ([points.saved, points.followed], replica.standing())
        });
        let Ok((backups, Some(standing))) = asked.await else { return };
        let bounds = self.bounds.lock().expect("no holder panics").clone();
        let last = self.last.replace(standing);
        if let Some(retained) = standing.purge_retains
            && let Ok(spared) = Source::new(&self.files, standing.durable, &bounds, clock::now().wall).spared(retained)
        {
            let _ = self.machines.replica(move |replica, _, _| replica.on_spared(spared)).await;
        }
        if standing.is_short || !bounds.is_on() {
            if last.is_none_or(|last| !last.is_short && standing.is_short) || self.indexing.0 != SegmentId(0) {
                upkeep::drop_indexes(&self.files);
            }
            self.indexing = (SegmentId(0), None);
        }
        if !standing.is_short {
            // Also for a history that is off: the directory can still be read.
            self.note_committed(standing);
            self.note_backups(backups);
        }
        if bounds.is_on() && !standing.is_short {
            let written = last.map_or(0, |last| standing.durable.through.0.abs_diff(last.durable.through.0));
            self.calm_ticks = if written < CALM_TRANSACTIONS { self.calm_ticks.saturating_add(1) } else { 0 };
            self.look_after_indexes(standing, &bounds);
        }
        let floor = standing.durable.floor;
        if self.swept.as_ref().is_none_or(|it| it.0.elapsed() >= SWEEP || (it.1, &it.2) != (floor, &bounds)) {
            self.sweep(bounds).await;
        }
    }

    /// An error here is one that the next query reports.
    async fn sweep(&mut self, bounds: Bounds) {
        let listed = earlier::list(&self.files);
        let Ok(Some(standing)) = self.machines.replica(|replica, _, _| replica.standing()).await else { return };
        let now = clock::now().wall;
        let source = Source::new(&self.files, standing.durable, &bounds, now);
        let _ = (source.drop_unneeded(&listed), source.drop_old_indexes());
        let from = source.start_time().or(bounds.is_on().then_some(now));
        let _ = self.machines.replica(move |replica, _, _| replica.recovery_points().history_from = from).await;
        self.swept = Some((Instant::now(), standing.durable.floor, bounds));
    }

    fn read_backups(&mut self) {
        let text = std::fs::read_to_string(self.files.folder(Folder::History).join(BACKUPS)).unwrap_or_default();
        for (time, line) in self.backups.iter_mut().zip(text.lines()) {
            *time = line.parse().ok().filter(|ms| *ms > 0).map(WallMs);
        }
    }

    fn note_backups(&mut self, backups: [Option<WallMs>; 2]) {
        if std::mem::replace(&mut self.backups, backups) != backups {
            let lines = backups.map(|time| format!("{:020}\n", time.map_or(0, |time| time.0)));
            self.files.put(BACKUPS, lines.concat().as_bytes());
        }
    }

    fn note_committed(&mut self, Standing { durable, committed, .. }: Standing) {
        let sure = committed.map(|committed| Reach { through: durable.through.min(committed), ..durable });
        if let Some(sure) = sure.filter(|sure| self.is_member && self.noted != Some(*sure)) {
            committed::write(&self.files, sure);
            self.noted = Some(sure);
        }
    }

    /// An error here is one that the next query reports.
    fn look_after_indexes(&mut self, standing: Standing, bounds: &Bounds) {
        let source = Source::new(&self.files, standing.durable, bounds, clock::now().wall);
        if self.indexing.0 != standing.segment {
            self.indexing = (standing.segment, Some(standing.segment));
        }
        if let Some(below) = self.indexing.1.filter(|_| self.calm_ticks >= CALM_TICKS) {
            self.indexing.1 = source.index_one(INDEXED_BYTES_MIN, below).ok().flatten();
        }
    }
}
