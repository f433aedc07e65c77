//! How close znodes are to the protocol's limits: `jute.maxbuffer`, and 2^31 for counters.
//!
//! A slow background scan finds the znodes closest to a limit. Each request measures those znodes again, so a warning
//! disappears as soon as its cause is fixed. An unchanged tree is not scanned again.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use ringkeeper_machines::shard::Shard;
use ringkeeper_state::tree::{Extreme, ExtremesScan, Quantity, REPLY_OVERHEAD_BYTES, ZnodeInfo};
use ringkeeper_wire::base::{AclList, Zxid};
use tokio::time::{Instant, sleep, timeout};

use super::{Control, Machines, Unanswered};
use crate::locked;

/// A znode is near a limit from this fraction on. The Prometheus alerts use the same threshold.
const WARNING_RATIO: f64 = 0.8;
const PATH_CHARS_MAX: usize = 256;

/// A scan runs on a shard's thread, which also serves clients. It therefore works in slices of this many znodes.
const SLICE_ZNODES: usize = 1024;
const BETWEEN_SLICES: Duration = Duration::from_millis(1);
/// Each slice adds this much to the minimum pause before the next scan. A million znodes give a pause of about 30 s.
const PAUSE_PER_SLICE: Duration = Duration::from_millis(30);
const PAUSE_MAX: Duration = Duration::from_secs(600);
/// How often the tree is checked for changes while nobody asks.
const CHECK_EVERY: Duration = Duration::from_secs(60);
/// A caller waits this long for the scan that it has started. That is enough for a small tree.
const CALLER_WAIT: Duration = Duration::from_millis(250);

#[derive(Default)]
pub(crate) struct Scanner {
    /// Locked during a scan.
    last: tokio::sync::Mutex<Option<LastScan>>,
    /// The znodes that were closest to each limit in the last scan. `None` until the first scan has finished.
    extremes: Mutex<Option<Arc<[Extreme]>>>,
}

struct LastScan {
    /// The zxid and the data size at the scan. The size is needed because a restore may bring another tree with the
    /// same zxid.
    state: (Zxid, u64),
    pause_until: Instant,
}

/// How close one znode is to one limit. The quantity is the size of its value, the size of its child listing, or one of
/// its counters.
pub struct LimitUsage {
    pub quantity: Quantity,
    pub amount: u64,
    /// 1 at the limit.
    pub ratio: f64,
    info: ZnodeInfo,
}

impl LimitUsage {
    pub fn is_near(&self) -> bool {
        self.ratio >= WARNING_RATIO
    }

    /// The znode's path, shortened for display. `None` unless the caller may read the znode and all its ancestors.
    /// `may_read` is called for each ancestor's ACL (`guards`) and for the znode's own, always with the znode's path.
    pub fn path_for(&self, may_read: impl Fn(&str, &AclList) -> bool) -> Option<String> {
        let ZnodeInfo { guards, acl, znode, .. } = &self.info;
        guards
            .below("/")
            .chain([acl])
            .all(|list| may_read(znode.path(), list))
            .then(|| format!("{:.PATH_CHARS_MAX$}", znode.path()))
    }
}

pub struct LimitUsages {
    /// The closest to its limit is first.
    pub usages: Vec<LimitUsage>,
    /// False until the first scan has ended.
    pub is_complete: bool,
}

impl Scanner {
    /// Runs as long as the server.
    pub(crate) async fn run(self: Arc<Self>, machines: Machines) {
        loop {
            let is_first = locked(&self.extremes).is_none();
            sleep(if is_first { Duration::from_secs(1) } else { CHECK_EVERY }).await;
            let _ = self.clone().scan_if_due(machines.clone()).await;
        }
    }

    async fn scan_if_due(self: Arc<Self>, machines: Machines) -> Result<(), Unanswered> {
        // If the lock is taken, another scan is running.
        let Ok(mut last) = self.last.try_lock() else { return Ok(()) };
        let state = machines.shard(|shard, _, _| (shard.applied(), shard.tree().approximate_data_size())).await?;
        if last.as_ref().is_some_and(|last| last.state == state || Instant::now() < last.pause_until) {
            return Ok(());
        }
        let (mut scan, mut pause) = (ExtremesScan::default(), Duration::ZERO);
        loop {
            let found;
            (found, scan) = machines.shard(move |shard, _, _| (scan.advance(shard.tree(), SLICE_ZNODES), scan)).await?;
            if let Some(found) = found {
                *locked(&self.extremes) = Some(found.into());
                *last = Some(LastScan { state, pause_until: Instant::now() + pause.min(PAUSE_MAX) });
                return Ok(());
            }
            pause += PAUSE_PER_SLICE;
            sleep(BETWEEN_SLICES).await;
        }
    }
}

impl Control {
    /// Starts a scan if one is due, and measures the znodes that the last finished scan has found. A scan that takes
    /// longer than `CALLER_WAIT` continues in the background.
    pub async fn limit_usages(&self) -> Result<LimitUsages, Unanswered> {
        let _ = timeout(CALLER_WAIT, tokio::spawn(self.scanner.clone().scan_if_due(self.machines.clone()))).await;
        let extremes = locked(&self.scanner.extremes).clone();
        let is_complete = extremes.is_some();
        let mut usages = self.machines.shard(move |shard, _, _| measure(shard, &extremes.unwrap_or_default())).await?;
        // Break ties by path, so that all members report the same znodes.
        usages.sort_by(|one, other| {
            other.ratio.total_cmp(&one.ratio).then_with(|| one.info.znode.path().cmp(other.info.znode.path()))
        });
        Ok(LimitUsages { usages, is_complete })
    }
}

fn measure(shard: &Shard, extremes: &[Extreme]) -> Vec<LimitUsage> {
    let tree = shard.tree();
    let usage = |quantity, path: &str, amount: u64| {
        let ratio = match quantity {
            Quantity::Value | Quantity::Listing => {
                (amount + REPLY_OVERHEAD_BYTES) as f64 / shard.settings().frame_bytes_max as f64
            }
            Quantity::Sequence | Quantity::Version | Quantity::AclVersion => amount as f64 / (1_u64 << 31) as f64,
        };
        Some(LimitUsage { quantity, amount, ratio, info: tree.info(path)? })
    };
    // The tree always tracks its longest value. Add that znode, in case it was written after the last scan.
    let is_ranked = |path: &str| extremes.iter().any(|it| it.quantity == Quantity::Value && *it.path == *path);
    let longest = tree.longest_value_above(0).filter(|node| !is_ranked(node.path()));
    let longest = longest.and_then(|node| usage(Quantity::Value, node.path(), node.znode().data_len() as u64));
    extremes.iter().filter_map(|it| usage(it.quantity, &it.path, it.measure(tree)?)).chain(longest).collect()
}
