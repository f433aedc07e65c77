//! A trial import for `adopt`. Reads Apache's data while Apache still serves, and checks that the data fits this host's
//! memory and disks.

use std::fs;

use crate::error::CommandError;
use ringkeeper_config::Config;
use ringkeeper_config::thread_plan::ThreadPlan;
use ringkeeper_convert::{ImportOptions, rehearse_import};
use ringkeeper_state::tree::Tree;
use ringkeeper_sys::{errln, outln};

use super::host::Host;
use super::{Outcome, at};

const MIB: u64 = 1 << 20;
const LIMIT_KEY: &str = "ringkeeper.treeMemoryMb";

pub(super) fn import_options(host: &Host) -> ImportOptions {
    let trust_empty = host.apache.config.journal.trust_empty;
    ImportOptions { trust_empty, ignore_digest: host.args.ignore_digest, ..ImportOptions::default() }
}

/// Imports Apache's data into memory, and checks the memory and disk space that it needs.
/// `check_config_output` comes from ringkeeper's unit, which has its own memory limit.
pub(super) fn run_trial_import(host: &Host, config: &Config, check_config_output: &str) -> Outcome {
    // If memory runs out, the kernel must kill this process and not Apache.
    const OOM_SCORE: &str = "/proc/self/oom_score_adj";
    let old_oom_score = fs::read(OOM_SCORE).unwrap_or_default();
    let _ = fs::write(OOM_SCORE, "1000");
    let tree = read(host);
    let _ = fs::write(OOM_SCORE, old_oom_score);
    let tree = tree?;
    let threads = ThreadPlan::new(&crate::check::topology()?, config);
    let shards = threads.map_or(1, |it| it.executors.cores.iter().filter(|core| core.shard.is_some()).count());
    // `weight(n)` estimates the bytes of all znodes plus n indexes of them. A server has one index for replication, and
    // one for each shard.
    let tree_bytes = tree.weight(1 + shards as u64);
    let limit =
        check_config_output.lines().find_map(|it| it.strip_prefix(LIMIT_KEY)?.strip_prefix('=')?.split(' ').next());
    let limit = limit.and_then(|it| it.parse::<u64>().ok()?.checked_mul(MIB));
    check_memory(host, tree_bytes, limit.unwrap_or(config.znode.tree_memory_bytes))?;
    // With a single index, the same figure serves as an estimate of a snapshot's size.
    check_space(host, tree.weight(1))?;
    let (znodes, mib) = (tree.znode_count(), tree_bytes.div_ceil(MIB));
    outln!("Apache's data can be imported: {znodes} znodes, which need {mib} MiB of memory.");
    Ok(())
}

fn read(host: &Host) -> Outcome<Tree> {
    let (apache, options) = (&host.apache, import_options(host));
    let read = |options| rehearse_import(&apache.data_dir, &apache.log_dir, &options, &mut |line| errln!("{line}"));
    // Try three times, because Apache may append to a file or purge it during the read.
    read(options).or_else(|_| read(options)).or_else(|_| read(options)).map_err(|error| {
        let error = CommandError::from(error).about("the import would fail");
        match !options.ignore_digest && read(ImportOptions { ignore_digest: true, ..options }).is_ok() {
            true => {
                error.next_step("To accept the data as it is, make a new plan with `ringkeeper adopt --ignore-digest`")
            }
            false => error,
        }
    })
}

/// Fails if the tree takes 95% of the limit, and warns from 80%. Both are in bytes, and a limit of 0 means none.
fn check_memory(host: &Host, tree_bytes: u64, limit_bytes: u64) -> Result<(), String> {
    let text = format!(
        "the tree needs {} MiB, and ringkeeper refuses writes above {} MiB. Give the server more memory, delete znodes, \
         or set {LIMIT_KEY} in {}. See `ringkeeper help memory`",
        tree_bytes.div_ceil(MIB),
        limit_bytes / MIB,
        host.zoo_cfg().display()
    );
    match (tree_bytes * 100).checked_div(limit_bytes) {
        Some(95..) => return Err(text),
        Some(80..) => errln!("Warning: {text}."),
        _ => {}
    }
    Ok(())
}

/// Fails unless one snapshot of `snapshot_bytes` fits, and warns unless three fit, the fewest that a purge keeps.
/// The journal needs little, because its files shrink to fit the disk.
fn check_space(host: &Host, snapshot_bytes: u64) -> Result<(), String> {
    for (dir, snapshot_bytes) in [(&*host.args.data_dir, snapshot_bytes), (host.args.journal_dir(), 0)] {
        let volume = rustix::fs::statvfs(dir).map_err(at(dir))?;
        // Some file systems report no size at all.
        let free_bytes = if volume.f_blocks == 0 { u64::MAX } else { volume.f_bavail.saturating_mul(volume.f_frsize) };
        let advised_bytes = 3 * snapshot_bytes + MIB;
        let (name, free_mib, advised_mib) = (dir.display(), free_bytes / MIB, advised_bytes.div_ceil(MIB));
        let text =
            format!("{name} has {free_mib} MiB free, and should have {advised_mib} MiB. See `ringkeeper help space`");
        if free_bytes < snapshot_bytes + MIB {
            return Err(text);
        }
        if free_bytes < advised_bytes {
            errln!("Warning: {text}.");
        }
    }
    Ok(())
}
