//! The thread that looks after the history: it answers the purge, notes what is committed, and indexes closed segments
//! while the server is calm. If it hangs, the purge goes on without it, and nothing else waits.

use std::io;
use std::time::{Duration, Instant};

use ringkeeper_config::history_files::HistoryFiles;
use ringkeeper_config::{Config, history_bounds};
use ringkeeper_console::Effective;
use ringkeeper_console::control::Machines;
use ringkeeper_history::{Bounds, Source, committed, upkeep};
use ringkeeper_state::journal::{Reach, SegmentId, Standing};
use ringkeeper_sys::clock;

const TICK: Duration = Duration::from_millis(200);

/// A server is calm after so many ticks with few transactions each. A busy one leaves the indexing to the first query.
const CALM_TICKS: u32 = 10;
const CALM_TRANSACTIONS: u64 = 2_000;

/// A query reads a smaller segment in no time.
const INDEXED_BYTES_MIN: u64 = 4 << 20;

/// How often old indexes are looked for.
const SWEEP: Duration = Duration::from_secs(60);

struct Keeper {
    machines: Machines,
    effective: Effective,
    files: HistoryFiles,
    is_member: bool,
    noted: Option<Reach>,
    last: Option<Standing>,
    calm_ticks: u32,
    /// The open segment when the indexing began, and the oldest that it has done. `None`: it is finished.
    indexing: (SegmentId, Option<SegmentId>),
    swept: Instant,
}

/// The thread lives as long as the process.
pub fn start(config: &Config, machines: &Machines, effective: &Effective) -> io::Result<()> {
    let mut keeper = Keeper {
        machines: machines.clone(),
        effective: effective.clone(),
        files: config.history_files(),
        is_member: config.ensemble.is_some(),
        noted: None,
        last: None,
        calm_ticks: 0,
        indexing: (SegmentId(0), None),
        swept: Instant::now(),
    };
    keeper.files.may_write = true;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build()?;
    let run = move || {
        ringkeeper_sys::priority::lower();
        loop {
            runtime.block_on(keeper.tick());
            std::thread::sleep(TICK);
        }
    };
    std::thread::Builder::new().name("history".to_owned()).spawn(run).map(drop)
}

impl Keeper {
    async fn tick(&mut self) {
        let Ok(Some(standing)) = self.machines.replica(|replica, _, _| replica.standing()).await else { return };
        let bounds = history_bounds(&self.effective.lock().expect("no holder panics"));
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
        }
        if bounds.is_on() && !standing.is_short {
            let written = last.map_or(0, |last| standing.durable.through.0.abs_diff(last.durable.through.0));
            self.calm_ticks = if written < CALM_TRANSACTIONS { self.calm_ticks.saturating_add(1) } else { 0 };
            self.look_after_indexes(standing, &bounds);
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
        if self.swept.elapsed() >= SWEEP {
            self.swept = Instant::now();
            let _ = source.drop_old_indexes();
        }
    }
}
