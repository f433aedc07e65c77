//! Where a container has its data and its zoo.cfg: at the official image's paths, at Bitnami's, or at Confluent's.

use std::path::{Path, PathBuf};

use ringkeeper_config::ConfigError;
use ringkeeper_config::environment::{Environment, Places};
use ringkeeper_convert::ConvertError;

use super::directories;
use super::volumes::Volumes;
use crate::text::host_name;

/// The generated zoo.cfg, relative to `dataDir`. It must be on the volume, because the root file system is read-only
/// and a reconfig stores the member list beside zoo.cfg.
const GENERATED_ZOO_CFG: &str = "conf/zoo.cfg";

pub(super) enum Layout {
    /// The operator's own zoo.cfg, which names the directories.
    Mounted(PathBuf),
    /// zoo.cfg is generated from environment variables. The path is Apache's `dataLogDir`.
    Written(Places, PathBuf),
}

impl Layout {
    /// The outer error is an invalid variable. The inner error means that the location of the data is ambiguous.
    pub(super) fn find(variables: &mut Environment<'_>) -> Result<Result<Layout, ConvertError>, ConfigError> {
        let (data, journal) = (variables.take("ZOO_DATA_DIR")?, variables.take("ZOO_DATA_LOG_DIR")?);
        let conf_dir = variables.take("ZOO_CONF_DIR")?;
        let folders = [conf_dir.as_deref().unwrap_or("/conf"), "/opt/bitnami/zookeeper/conf"];
        // Treat an inaccessible file as present, so that it causes an error later and is not silently ignored.
        let mounted = folders.iter().map(|it| Path::new(it).join("zoo.cfg")).find(|it| it.try_exists().unwrap_or(true));
        Ok(mounted.map_or_else(|| Layout::generated(data, journal), |file| Ok(Layout::Mounted(file))))
    }

    fn generated(data: Option<String>, journal: Option<String>) -> Result<Layout, ConvertError> {
        let (volumes, is_data_dir_explicit) = (Volumes::find(), data.is_some());
        let data = data.map_or_else(|| directories::data_dir(&volumes), |dir| Ok(dir.into()))?;
        // The zoo.cfg of the last start shows where the transaction log was then.
        let previous_log_dir =
            ringkeeper_config::value_in(&std::fs::read(data.join(GENERATED_ZOO_CFG)).unwrap_or_default(), "dataLogDir");
        let [journal, apache_logs] = match journal {
            Some(dir) => [&dir; 2].map(PathBuf::from),
            None => directories::log_dirs(&data, is_data_dir_explicit, previous_log_dir.map(PathBuf::from), &volumes)?,
        };
        let secrets = PathBuf::from(format!("/dev/shm/ringkeeper-{}", host_name()));
        Ok(Layout::Written(Places { data, journal, secrets }, apache_logs))
    }

    pub(super) fn zoo_cfg(&self) -> PathBuf {
        match self {
            Layout::Mounted(file) => file.clone(),
            Layout::Written(places, _) => places.data.join(GENERATED_ZOO_CFG),
        }
    }

    /// The directory of Apache's logs, if the journal is not to be kept there.
    pub(super) fn apache_log_dir(&self) -> Option<&Path> {
        match self {
            Layout::Written(places, logs) if *logs != places.journal => Some(logs),
            _ => None,
        }
    }
}
