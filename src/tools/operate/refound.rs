//! Applies a plan of `ringkeeper recover` to this member's disk. No data is deleted: the old files move to a directory
//! `before-recovery.EPOCH`.
//!
//! The founder's steps are ordered so that a crash between any two is harmless, and `recover` can be run again:
//!
//! 1. Write acceptedEpoch, so that this member can never follow an old leader again.
//! 2. Write a snapshot in the new epoch. Its header makes the server ignore the old journal.
//! 3. Move the old files away.
//! 4. Rewrite zoo.cfg. Only now can the member lead alone.

use std::fs;
use std::path::{Path, PathBuf};

use ringkeeper_config::{Config, rewrite};
use ringkeeper_convert::files;
use ringkeeper_convert::files::NewFile;
use ringkeeper_machines::replica::{EpochFile, Inventory, NewEnsemble, State};
use ringkeeper_server::Lock;
use ringkeeper_sys::{durable, layout};

use super::disk::{Disk, Format};
use super::with_path;
use crate::service::{ServerFiles, start_advice};

/// Locks the data directory, so that no ringkeeper server can start on it.
pub(crate) fn lock(disk: &Disk) -> Result<Lock, String> {
    let server_dirs = ServerFiles::of_data(&disk.data_dir, &disk.log_dir);
    let lock = disk.dirs().lock().map_err(|error| error.to_string())?;
    server_dirs.give_to_server()?;
    Ok(lock)
}

/// Makes this member the founder. Returns the instructions for the operator.
pub(crate) fn become_founder(
    plan: &NewEnsemble,
    mut state: State,
    disk: &Disk,
    config: &Config,
    cfg: &Path,
) -> Result<String, String> {
    // Write the new configuration under temporary names first. If that fails, the data has not been touched yet.
    let configuration = prepare_configuration(plan, config, cfg)?;
    let mut old = disk.files()?;
    // The new epoch files go into ringkeeper's subdirectory and do not overwrite Apache's, so move those aside too.
    if disk.format == Format::Apache {
        old.extend(epoch_files(disk));
    }
    let dirs = disk.dirs();
    let snapshot_dir = dirs.snapshot_folder();
    let inventory = Inventory::take(&dirs).map_err(with_path(snapshot_dir))?;
    // Moves `state` into the new epoch, ends its sessions, and returns the header of the new snapshot.
    let head = plan.found(&mut state, &inventory, ringkeeper_sys::clock::now().wall);
    ringkeeper_server::write_epoch(snapshot_dir, EpochFile::Accepted, plan.epoch).map_err(with_path(snapshot_dir))?;
    ringkeeper_convert::write_snapshot(snapshot_dir, &head, &mut state, &mut |_| {})
        .map_err(|error| error.to_string())?;
    ringkeeper_server::write_epoch(snapshot_dir, EpochFile::Current, plan.epoch).map_err(with_path(snapshot_dir))?;
    chown_to_server(disk)?;
    let aside = set_aside(plan, disk, &old)?;
    // Remove `zoo.cfg.dynamic.next`, which holds an unfinished reconfig of the old ensemble.
    let proposed = rewrite::next_file(cfg);
    if proposed.exists() {
        fs::remove_file(&proposed).map_err(with_path(&proposed))?;
    }
    configuration.into_iter().try_for_each(|file| file.finish().map(drop)).map_err(|error| error.to_string())?;
    Ok(format!(
        "Server {} is the new ensemble. It keeps the old one's identity, and its old files are in {}.\n\
         {} Then add members: until then one more failure loses everything.",
        plan.founder,
        aside.display(),
        start_advice(cfg, &disk.data_dir, &disk.log_dir)
    ))
}

/// Sets aside the data of a survivor that is not the founder. A member without data cannot vote, so it cannot form a
/// quorum with old members.
pub(crate) fn retire(plan: &NewEnsemble, disk: &Disk) -> Result<String, String> {
    let aside = set_aside(plan, disk, &[disk.files()?, epoch_files(disk)].concat())?;
    // Remove the file with the ensemble identity, so that the directory counts as empty.
    disk.dirs().forget_label().map_err(with_path(&disk.data_dir))?;
    Ok(format!(
        "This server's data is now in {}.\nOnce server {} is serving, add this server to its ensemble as a new member.",
        aside.display(),
        plan.founder
    ))
}

fn epoch_files(disk: &Disk) -> Vec<PathBuf> {
    let files = ["currentEpoch", "acceptedEpoch"].map(|name| disk.files_dir(&disk.data_dir).join(name));
    files.into_iter().filter(|file| file.exists()).collect()
}

/// Moves the `old` files aside, each within its file system. Returns their new directory in dataDir, which `inspect`
/// can read as a data directory.
fn set_aside(plan: &NewEnsemble, disk: &Disk, old: &[PathBuf]) -> Result<PathBuf, String> {
    let files_dir = |dir: &Path, name: &str| {
        dir.join(name).join(if disk.format == Format::Apache { files::APACHE } else { files::OURS })
    };
    // An interrupted run continues in its directory. But if a file of the same name is there, it must stay.
    let overwrites = |name: &String| {
        let is_taken = |dir, file: &PathBuf| files_dir(dir, name).join(file.file_name().unwrap_or_default()).exists();
        old.iter().any(|file| is_taken(&disk.data_dir, file) || is_taken(&disk.log_dir, file))
    };
    let numbered = (2..u64::MAX).map(|number| format!("{}.{number}", aside_name(plan)));
    let name = [aside_name(plan)].into_iter().chain(numbered).find(|it| !overwrites(it)).expect("a name is free");
    // Remove the record of how far the journal reached, or the server would report the moved journal as lost.
    disk.dirs().forget_journal().map_err(with_path(&disk.data_dir))?;
    for dir in [&disk.data_dir, &disk.log_dir] {
        let from = disk.files_dir(dir);
        let to = files_dir(dir, &name);
        ringkeeper_server::create_durably(&to).map_err(with_path(&to))?;
        for file in old.iter().filter(|file| file.parent() == Some(&from) && file.exists()) {
            durable::rename(file, &to.join(file.file_name().unwrap_or_default())).map_err(with_path(file))?;
        }
    }
    ServerFiles::at([disk.data_dir.join(&name), disk.log_dir.join(&name)]).give_to_server()?;
    Ok(disk.data_dir.join(name))
}

/// If the command runs as root, makes the server's user the owner of the new files.
pub(crate) fn chown_to_server(disk: &Disk) -> Result<(), String> {
    ServerFiles::of_data(&disk.data_dir, &disk.log_dir).give_to_server()
}

/// Writes the new configuration files under temporary names, with the permissions of zoo.cfg. Returns them in the order
/// in which they must be renamed:
/// 1. A copy of the old zoo.cfg.
/// 2. A dynamic configuration file that lists only the founder, if reconfig is enabled.
/// 3. The new zoo.cfg.
fn prepare_configuration(plan: &NewEnsemble, config: &Config, cfg: &Path) -> Result<Vec<NewFile>, String> {
    let cfg = &fs::canonicalize(cfg).map_err(with_path(cfg))?;
    let cfg_metadata = cfg.metadata().map_err(with_path(cfg))?;
    let prepare = |path: &Path, bytes: &[u8]| {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        let mut file = NewFile::create(path.parent().unwrap_or(path), &name)?;
        file.write(bytes).and_then(|()| file.share_like(&cfg_metadata)).map(|()| file)
    };
    let old_cfg = fs::read(cfg).map_err(with_path(cfg))?;
    let (dynamic, line) = rewrite::dynamic_file(cfg, &plan.view);
    let mut new = vec![prepare(&rewrite::beside(cfg, &aside_name(plan)), &old_cfg)];
    let dynamic_name = dynamic.to_string_lossy();
    // The name of a dynamic file contains the version of the member list. From that version, old members can see that
    // their own list is out of date. Without reconfig, the founder's `server.N` line goes into zoo.cfg.
    let members = if config.quorum.reconfig_enabled {
        new.push(prepare(&dynamic, line.as_bytes()));
        ("dynamicConfigFile", &*dynamic_name)
    } else {
        line.split_once('=').expect("the founder's line is a setting")
    };
    let is_replaced = |key: &str| rewrite::names_members(key) || ["standaloneEnabled", "oraclePath"].contains(&key);
    new.push(prepare(
        cfg,
        &ringkeeper_config::replace_settings(&old_cfg, is_replaced, &[("standaloneEnabled", "false"), members]),
    ));
    new.into_iter().collect::<Result<_, _>>().map_err(|error| error.to_string())
}

fn aside_name(plan: &NewEnsemble) -> String {
    format!("{}{}", layout::BEFORE_RECOVERY, plan.epoch)
}
