//! Where a container has its data and its zoo.cfg: at the official image's paths, or at Bitnami's.

use std::path::{Path, PathBuf};

use ringkeeper::config::ConfigError;
use ringkeeper::config::environment::{Environment, Places};

const BITNAMI_DATA: &str = "/bitnami/zookeeper/data";

pub struct Layout {
    pub places: Places,
    /// The operator's own zoo.cfg.
    pub mounted: Option<PathBuf>,
}

impl Layout {
    pub fn find(variables: &mut Environment<'_>) -> Result<Layout, ConfigError> {
        // The volume decides, and no variable of either image: adding a variable must not move the data.
        let (data, journal) =
            if is_on_a_volume(BITNAMI_DATA) { (BITNAMI_DATA, None) } else { ("/data", Some("/datalog")) };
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

fn is_on_a_volume(path: &str) -> bool {
    let mounts = std::fs::read("/proc/self/mounts").unwrap_or_default();
    let holds = |point: &str| point != "/" && Path::new(path).starts_with(point);
    String::from_utf8_lossy(&mounts).lines().filter_map(|mount| mount.split(' ').nth(1)).any(holds)
}
