//! Where a container has its data and its zoo.cfg: at the official image's paths, at Bitnami's, or at Confluent's.

use std::path::{Path, PathBuf};

use ringkeeper_config::ConfigError;
use ringkeeper_config::environment::{Environment, Places};
use ringkeeper_convert::ConvertError;

use super::directories::{self, Volumes};

/// A written zoo.cfg is beside the data: the root is read-only, and reconfig keeps the list of members next to it.
const WRITTEN: &str = "conf/zoo.cfg";

pub enum Layout {
    /// The operator's own zoo.cfg, which names the directories.
    Mounted(PathBuf),
    Written(Places),
}

impl Layout {
    /// The inner error: it is not clear where the data is.
    pub fn find(variables: &mut Environment<'_>) -> Result<Result<Layout, ConvertError>, ConfigError> {
        let (data, journal) = (variables.take("ZOO_DATA_DIR")?, variables.take("ZOO_DATA_LOG_DIR")?);
        let named = variables.take("ZOO_CONF_DIR")?;
        let folders = [named.as_deref().unwrap_or("/conf"), "/opt/bitnami/zookeeper/conf"];
        // A file that may be there and cannot be read is an error later, not a reason to do without it.
        let mounted = folders.iter().map(|it| Path::new(it).join("zoo.cfg")).find(|it| it.try_exists().unwrap_or(true));
        Ok(mounted.map_or_else(|| Layout::written(data, journal), |file| Ok(Layout::Mounted(file))))
    }

    fn written(data: Option<String>, journal: Option<String>) -> Result<Layout, ConvertError> {
        let (volumes, is_named) = (Volumes::find(), data.is_some());
        let data = data.map_or_else(|| directories::data_dir(&volumes), |dir| Ok(dir.into()))?;
        let earlier = ringkeeper_config::value_in(&std::fs::read(data.join(WRITTEN)).unwrap_or_default(), "dataLogDir");
        let journal = match journal {
            Some(dir) => dir.into(),
            None => directories::log_dir(&data, is_named, earlier.map(PathBuf::from), &volumes)?,
        };
        let secrets = PathBuf::from(format!("/dev/shm/ringkeeper-{}", host_name()));
        Ok(Layout::Written(Places { data, journal, secrets }))
    }

    pub fn zoo_cfg(&self) -> PathBuf {
        match self {
            Layout::Mounted(file) => file.clone(),
            Layout::Written(places) => places.data.join(WRITTEN),
        }
    }
}

pub fn host_name() -> String {
    rustix::system::uname().nodename().to_string_lossy().into_owned()
}
