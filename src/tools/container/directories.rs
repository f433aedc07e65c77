//! Chooses a container's `dataDir` and `dataLogDir`.
//!
//! ringkeeper's image replaces the official, Bitnami and Confluent images, which use different paths for snapshots and
//! for the journal. Paths that already hold data are chosen. For a new server, the mounted volumes decide.

use std::path::{Path, PathBuf};

use ringkeeper_convert::{ConvertError, needs_logs};
use ringkeeper_state::journal::PROGRESS_FILE;
use ringkeeper_sys::layout::{APACHE, Contents, OURS, is_same_directory};

use super::volumes::Volumes;

/// A data directory, and the directories in which its journal may be, the usual one first.
type ImageDirs = (&'static str, &'static [&'static str]);

const BITNAMI: ImageDirs = ("/bitnami/zookeeper/data", &["/bitnami/zookeeper/data", "/bitnami/zookeeper/dataLog"]);
const OFFICIAL: ImageDirs = ("/data", &["/datalog"]);
const CONFLUENT: ImageDirs = ("/var/lib/zookeeper/data", &["/var/lib/zookeeper/log", "/var/lib/zookeeper/datalog"]);
const PACKAGE: ImageDirs = ("/var/lib/zookeeper", &["/var/lib/zookeeper"]);

/// If several of these hold ringkeeper's data, the first is used. The order must stay the same across releases.
const IMAGES: [ImageDirs; 4] = [BITNAMI, OFFICIAL, CONFLUENT, PACKAGE];

/// Guesses the image from the mount points. Our image always declares the official image's volumes, so that is the
/// fallback.
fn guess_image(volumes: &Volumes) -> ImageDirs {
    if volumes.points().any(|point| Path::new(BITNAMI.0).starts_with(point)) {
        BITNAMI
    } else if volumes.points().any(|point| point.starts_with(PACKAGE.0)) && !Path::new(OFFICIAL.0).join(OURS).exists() {
        CONFLUENT
    } else {
        OFFICIAL
    }
}

/// `subdir` is `OURS` or `APACHE`, the subdirectory in which that server keeps its files.
fn has_data(dir: impl AsRef<Path>, subdir: &str) -> bool {
    let contents = Contents::of(&dir.as_ref().join(subdir));
    contents.snapshots || contents.epochs
}

fn has_journal(dir: impl AsRef<Path>, subdir: &str) -> bool {
    Contents::of(&dir.as_ref().join(subdir)).journal
}

/// Returns the first directory. Fails if two different directories hold Apache's files.
fn pick_unambiguous<'a>(
    mut found: impl Iterator<Item = &'a Path>,
    subdir: &str,
    variable: &str,
) -> Result<Option<PathBuf>, ConvertError> {
    let Some(first) = found.next() else { return Ok(None) };
    match found.find(|other| subdir == APACHE && !is_same_directory(first, other)) {
        None => Ok(Some(first.into())),
        Some(second) => Err(ConvertError::Refused(format!(
            "both {} and {} have Apache ZooKeeper's files: name the right one in {variable}",
            first.display(),
            second.display()
        ))),
    }
}

/// Chooses `dataDir`. Looks for snapshots first, and prefers ringkeeper's files to Apache's.
///
/// If only a journal is found, returns the data directory of the same image. The server then notices that the snapshots
/// are missing, instead of starting empty somewhere else.
pub(super) fn data_dir(volumes: &Volumes) -> Result<PathBuf, ConvertError> {
    let by_data = |image: &ImageDirs, subdir: &str| has_data(image.0, subdir);
    let by_journal = |image: &ImageDirs, subdir: &str| image.1.iter().any(|dir| has_journal(dir, subdir));
    for is_used in [by_data, by_journal] {
        for subdir in [OURS, APACHE] {
            let used = IMAGES.iter().filter(|image| is_used(image, subdir)).map(|image| Path::new(image.0));
            if let Some(dir) = pick_unambiguous(used, subdir, "ZOO_DATA_DIR")? {
                return Ok(dir);
            }
        }
    }
    Ok(guess_image(volumes).0.into())
}

/// Chooses ringkeeper's `dataLogDir`, and finds Apache's.
///
/// An existing journal stays where it is. A new journal goes to Apache's logs, or else to the image's usual directory,
/// but only if that is known to last. Otherwise it goes to `data`.
///
/// `previous_log_dir` is the choice of the last start, and counts only if ringkeeper's data is still there.
/// `is_data_dir_explicit` means that `ZOO_DATA_DIR` set `data`. The image is then guessed from the mount points instead
/// of the path.
pub(super) fn log_dirs(
    data: &Path,
    is_data_dir_explicit: bool,
    previous_log_dir: Option<PathBuf>,
    volumes: &Volumes,
) -> Result<[PathBuf; 2], ConvertError> {
    let image = IMAGES
        .into_iter()
        .find(|it| !is_data_dir_explicit && Path::new(it.0) == data)
        .unwrap_or_else(|| guess_image(volumes));
    // Some images, such as Bitnami's, keep the journal in the data directory. Their usual place is then `data`.
    let mut usual = vec![if image.0 == image.1[0] { data } else { Path::new(image.1[0]) }];
    usual.extend(is_data_dir_explicit.then_some(Path::new(OFFICIAL.1[0])));
    let previous_log_dir = previous_log_dir.filter(|dir| has_data(data, OURS) || has_journal(dir, OURS));
    let find = |subdir| {
        // If another image's data directory has snapshots too, its journal belongs to those snapshots. Skip it.
        let has_other_snapshots = |it: &&ImageDirs| has_data(it.0, subdir) && !is_same_directory(Path::new(it.0), data);
        let known = IMAGES.iter().filter(|it| !has_other_snapshots(it)).flat_map(|it| it.1).map(Path::new);
        let candidates = previous_log_dir.as_deref().into_iter().chain([usual[0]]).chain(known).chain([data]);
        pick_unambiguous(candidates.filter(|dir| has_journal(dir, subdir)), subdir, "ZOO_DATA_LOG_DIR")
    };
    if let Some(journal) = find(OURS)?.or_else(|| previous_log_dir.clone()) {
        // Apache's logs may lie elsewhere: until the conversion is complete, or after a restore.
        let logs = find(APACHE).ok().flatten().filter(|_| journal == data);
        return Ok([journal.clone(), logs.unwrap_or(journal)]);
    }
    let lasts = |dir: &&Path| volumes.may_hold_new_journal(data, dir);
    if let Some(logs) = find(APACHE)? {
        return Ok([Some(&*logs).filter(lasts).unwrap_or(data).into(), logs]);
    }
    // No journal exists. If one is missing, do not fall back to `data`, so that the error names the usual path.
    let is_missing = data.join(OURS).join(PROGRESS_FILE).exists() || has_data(data, APACHE) && needs_logs(data)?;
    let lasting = usual.iter().copied().chain((!is_missing).then_some(data)).find(lasts);
    Ok([lasting.unwrap_or(usual[0]); 2].map(PathBuf::from))
}

/// The images' directories for logs.
pub(super) fn known_log_dirs<'a>() -> impl Iterator<Item = &'a Path> {
    IMAGES.into_iter().flat_map(|it| it.1).map(Path::new)
}

/// The other images' data directories that have data.
pub(super) fn unused(data: &Path) -> impl Iterator<Item = &'static str> {
    let others = IMAGES.into_iter().map(|it| it.0).filter(|dir| !is_same_directory(Path::new(dir), data));
    others.filter(|dir| has_data(dir, OURS) || has_data(dir, APACHE))
}
