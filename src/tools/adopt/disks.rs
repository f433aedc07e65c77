//! Chooses ringkeeper's data directories for `adopt`. The snapshots and the journal should stay on the file systems
//! that Apache uses for them.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use ringkeeper_config::value_in;

use super::installation::Installation;
use super::record::{Phase, Record};
use super::{AdoptArgs, finish};

pub(super) const DATA_DIR: &str = "/var/lib/ringkeeper";

/// The unit's sandbox hides these directories, or a reboot empties them.
const TEMPORARY_DIRS: [&str; 4] = ["/tmp", "/var/tmp", "/run", "/dev"];

/// The path without symbolic links. Its last components need not exist.
pub(super) fn resolved(path: &Path) -> PathBuf {
    let resolve_from = |base: &Path| Some(base.canonicalize().ok()?.join(path.strip_prefix(base).ok()?));
    path.ancestors().find_map(resolve_from).unwrap_or_else(|| path.into()).components().collect()
}

/// Whether deleting `dir` would remove `path`, or a symbolic link that leads to it.
pub(super) fn is_inside(path: &Path, dir: &Path) -> bool {
    path.ancestors().any(|it| resolved(it).starts_with(resolved(dir)))
}

fn device(path: &Path) -> Option<u64> {
    path.ancestors().find_map(|it| it.metadata().ok()).map(|it| it.dev())
}

/// The `dataDir` and `dataLogDir` of a zoo.cfg.
pub(crate) fn configured(zoo_cfg: &Path) -> Option<[PathBuf; 2]> {
    let text = std::fs::read(zoo_cfg).ok()?;
    let directory = |key| value_in(&text, key).map(|it| PathBuf::from(it.trim()));
    Some([directory("dataDir")?, directory("dataLogDir").or_else(|| directory("dataDir"))?])
}

/// Picks a new directory on the same file system as `dir`, Apache's `version-2`. Prefers a path outside Apache's
/// directories.
fn new_dir_on_same_disk(dir: &Path, apache: &Installation) -> Option<PathBuf> {
    let dir = resolved(dir);
    let mount = dir.ancestors().skip(1).take_while(|it| device(it) == device(&dir)).last()?;
    // The last resort is a directory directly below the mount point. If the mount point is itself Apache's data
    // directory, avoid the name `ringkeeper`, which in a data directory is reserved for a server's own files.
    let is_apache_dir = [&apache.data_dir, &apache.log_dir].iter().any(|it| resolved(it) == mount);
    let below_mount = mount.join(if is_apache_dir { "ringkeeper-data" } else { "ringkeeper" });
    let is_usable = |it: &PathBuf| device(it) == device(&dir) && !TEMPORARY_DIRS.iter().any(|top| it.starts_with(top));
    [DATA_DIR.into(), "/srv/ringkeeper".into(), below_mount].into_iter().find(is_usable)
}

/// Fills in the directories that the operator has not given.
pub(super) fn choose(args: &AdoptArgs, apache: &Installation, record: &Record) -> AdoptArgs {
    // If an earlier attempt has begun the migration, reuse the directories in the zoo.cfg that it wrote.
    // If the operator gives `--data-dir`, reuse them only if dataDir and dataLogDir both equal that option.
    let in_use = configured(&args.zoo_cfg())
        .filter(|[data, _]| record.phase != Phase::Apache || data.join("imported").exists())
        .filter(|[data, journal]| args.given_data_dir.as_ref().is_none_or(|it| it == data && it == journal));
    let [data_dir, journal_dir] = in_use.unwrap_or_else(|| {
        let [snapshots, logs] = apache.dirs();
        // A volume that is mounted at the default path was evidently meant for ringkeeper.
        let has_own_volume = device(DATA_DIR.as_ref()) != device("/var/lib".as_ref());
        let chosen =
            || new_dir_on_same_disk(&snapshots, apache).filter(|_| !has_own_volume).unwrap_or_else(|| DATA_DIR.into());
        let data = args.given_data_dir.clone().unwrap_or_else(chosen);
        // If Apache's logs have a file system of their own, the journal goes there too.
        let has_log_disk = ![device(&snapshots), device(&data)].contains(&device(&logs));
        [data.clone(), new_dir_on_same_disk(&logs, apache).filter(|_| has_log_disk).unwrap_or(data)]
    });
    AdoptArgs { data_dir, data_log_dir: args.data_log_dir.clone().or(Some(journal_dir)), ..args.clone() }
}

/// Warns of each directory that is on another file system than Apache's data, or that would be removed with Apache.
pub(super) fn warnings(args: &AdoptArgs, apache: &Installation) -> Vec<String> {
    let ours = [("snapshots", "--data-dir", &*args.data_dir), ("journal", "--data-log-dir", args.journal_dir())];
    let removed_dirs = finish::removed_with_apache(&apache.zoo_cfg, apache.launch.as_ref());
    let mut found = Vec::new();
    for ((what, flag, ours), apache_dir) in ours.into_iter().zip(apache.dirs()) {
        if device(ours) != device(&apache_dir) {
            found.push(format!(
                "The {what} will be in {}, on another file system than {}. To change that, give {flag}.",
                ours.display(),
                apache_dir.display()
            ));
        }
        found.extend(removed_dirs.iter().find(|it| is_inside(ours, it)).map(|dir| {
            format!(
                "{} is inside {}, which is deleted when Apache is removed.\n\
                 The step finish will ask you to move it, or to mount its volume elsewhere.",
                ours.display(),
                dir.display()
            )
        }));
    }
    found.dedup();
    found
}
