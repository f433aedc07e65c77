//! Checks that ringkeeper's directories and systemd unit do not already belong to another program or server. The plan
//! of `adopt` changes the owner of those directories, and reconfigures that unit.

use std::os::unix::fs::MetadataExt;
use std::path::Path;

use ringkeeper_sys::durable::TEMPORARY_PREFIX;
use ringkeeper_sys::layout::HOST_NAMES_VERIFIED;

use super::AdoptArgs;
use super::account::Account;
use super::disks::{self, resolved};
use super::installation::Installation;
use super::process::is_same_file;
use super::record::{self, Phase, Record};
use super::units::{self, RINGKEEPER_UNIT, RINGKEEPER_USER};

/// Whether a migration, a server or mkfs creates this entry in a data directory.
pub(super) fn is_ringkeeper_entry(name: &str) -> bool {
    ["ringkeeper", "myid", "imported", "initialize", "lost+found", HOST_NAMES_VERIFIED].contains(&name)
        || name.strip_prefix("ringkeeper.").is_some_and(|suffix| suffix.parse::<u64>().is_ok())
        || [TEMPORARY_PREFIX, "zookeeper_audit.log"].iter().any(|it| name.starts_with(it))
}

/// The reasons why `prepare` must not change the owner and mode of the plan's directories.
pub(super) fn directory_conflicts(args: &AdoptArgs, apache: &Installation) -> Vec<String> {
    let apache_dirs = [&apache.data_dir, &apache.log_dir, &apache.zoo_cfg.with_file_name("")].map(|it| resolved(it));
    let service_user = Account::find(RINGKEEPER_USER).map(|it| it.user);
    let conflict_in = |dir: &Path| {
        let name = dir.display();
        if apache_dirs.iter().any(|it| it.starts_with(resolved(dir)))
            || apache.dirs().iter().any(|it| disks::is_inside(dir, it))
        {
            return Some(format!("{name} holds Apache's files, which must stay unchanged; choose another directory"));
        }
        let owner = dir.metadata().ok()?.uid();
        // These directories are already ringkeeper's: the package's own, or one that an earlier step has used.
        if dir == Path::new(units::CONFIG_DIR)
            || dir.join(record::NAME).exists()
            || args.data_dir.join("imported").exists()
        {
            return None;
        }
        // Look for a foreign entry. An entry is accepted in three cases:
        // - Its name is one that ringkeeper uses.
        // - It leads to another of the plan's directories.
        // - The user `ringkeeper` owns the directory, and that user or root owns the entry.
        let foreign_entry = dir.read_dir().ok()?.flatten().find(|entry| {
            let belongs_to_service = |user| Some(owner) == service_user && [0, owner].contains(&user);
            !(is_ringkeeper_entry(&entry.file_name().to_string_lossy())
                || args.dirs().iter().any(|it| it.starts_with(entry.path()))
                || entry.metadata().is_ok_and(|it| belongs_to_service(it.uid())))
        })?;
        Some(format!(
            "{name} has other contents, such as {:?}; name a new or empty directory",
            foreign_entry.file_name()
        ))
    };
    let mut conflicts = Vec::from_iter(args.dirs().into_iter().filter_map(conflict_in));
    conflicts.dedup();
    conflicts
}

/// The reason why this plan must not touch ringkeeper's unit or its zoo.cfg.
pub(super) fn service_conflict(args: &AdoptArgs, record: &Record) -> Option<String> {
    let planned_zoo_cfg = args.zoo_cfg();
    // A migration of another Apache server is already using this configuration directory.
    if record.phase != Phase::Apache
        && let Some(other) = record.launch.as_ref().map(|it| &it.zoo_cfg)
        && *other != args.apache
        && !is_same_file(other, &args.apache)
    {
        return Some(format!("{} is in use for {}", args.config_dir.display(), other.display()));
    }
    // The dataDir of `zoo_cfg`, if it holds ringkeeper's data and is not the one in this plan.
    let foreign_data_dir = |zoo_cfg: &Path| {
        let [data, _] = disks::configured(zoo_cfg)?;
        (data.join("ringkeeper").exists() && !is_same_file(&data, &args.data_dir)).then_some(data)
    };
    if let Some(data) = foreign_data_dir(&planned_zoo_cfg).filter(|_| record.phase == Phase::Apache) {
        return Some(format!(
            "{} belongs to another server, whose data is in {}",
            planned_zoo_cfg.display(),
            data.display()
        ));
    }
    // If the unit runs with a different zoo.cfg, refuse if that server is being migrated, has data, or is running.
    let unit_zoo_cfg = units::served_config().filter(|it| !is_same_file(it, &planned_zoo_cfg))?;
    let is_migrating = Record::load(unit_zoo_cfg.parent()?).is_ok_and(|it| it.phase != Phase::Apache);
    (is_migrating || foreign_data_dir(&unit_zoo_cfg).is_some() || units::property(RINGKEEPER_UNIT, "MainPID") != "0").then(|| {
        format!(
            "{RINGKEEPER_UNIT}.service already serves {}. A second server needs its own unit and `ringkeeper import`",
            unit_zoo_cfg.display()
        )
    })
}
