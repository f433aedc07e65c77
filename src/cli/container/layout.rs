//! Where a container has its data and its zoo.cfg: at the official image's paths, at Bitnami's, or at Confluent's.

use std::path::{Path, PathBuf};

use ringkeeper_config::ConfigError;
use ringkeeper_config::environment::{Environment, Places};

const BITNAMI_DATA: &str = "/bitnami/zookeeper/data";
const CONFLUENT: &str = "/var/lib/zookeeper";

pub struct Layout {
    pub places: Places,
    /// The operator's own zoo.cfg.
    pub mounted: Option<PathBuf>,
}

impl Layout {
    pub fn find(variables: &mut Environment<'_>) -> Result<Layout, ConfigError> {
        // The volume decides, and no variable of any image: adding a variable must not move the data.
        let mounts = mount_points();
        let (data, journal) = if mounts.iter().any(|point| Path::new(BITNAMI_DATA).starts_with(point)) {
            (BITNAMI_DATA, None)
        } else if mounts.iter().any(|point| point.starts_with(CONFLUENT)) && !Path::new("/data/ringkeeper").exists() {
            ("/var/lib/zookeeper/data", Some("/var/lib/zookeeper/log"))
        } else {
            ("/data", Some("/datalog"))
        };
        let data = PathBuf::from(variables.take("ZOO_DATA_DIR")?.as_deref().unwrap_or(data));
        let journal = variables.take("ZOO_DATA_LOG_DIR")?.as_deref().or(journal).map_or(data.clone(), PathBuf::from);
        let secrets = PathBuf::from(format!("/dev/shm/ringkeeper-{}", host_name()));
        let named = variables.take("ZOO_CONF_DIR")?;
        let folders = [named.as_deref().unwrap_or("/conf"), "/opt/bitnami/zookeeper/conf"];
        // A file that may be there and cannot be read is an error later, not a reason to do without it.
        let mounted = folders.iter().map(|it| Path::new(it).join("zoo.cfg")).find(|it| it.try_exists().unwrap_or(true));
        Ok(Layout { places: Places { data, journal, secrets }, mounted })
    }

    /// A written one is beside the data: the root is read-only, and reconfig keeps the list of members next to it.
    pub fn zoo_cfg(&self) -> PathBuf {
        self.mounted.clone().unwrap_or_else(|| self.places.data.join("conf/zoo.cfg"))
    }
}

pub fn host_name() -> String {
    rustix::system::uname().nodename().to_string_lossy().into_owned()
}

/// Without the root.
fn mount_points() -> Vec<PathBuf> {
    let mounts = std::fs::read("/proc/self/mounts").unwrap_or_default();
    let text = String::from_utf8_lossy(&mounts);
    text.lines().filter_map(|mount| mount.split(' ').nth(1)).filter(|point| *point != "/").map(PathBuf::from).collect()
}
