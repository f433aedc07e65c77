//! Finds the configuration that Apache ZooKeeper runs with, and derives ringkeeper's configuration files from it.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::{fs, io};

use crate::error::{CommandError, Outcome};
use ringkeeper_config::keys::{self, Origin};
use ringkeeper_config::{
    Config, Machine, Outside, Place, Request, Role, Setting, assemble, properties, replace_settings, value_in,
};

use super::client_port::ClientPort;
use super::flags::{Flags, absolute_file};
use super::process::{Launch, Process};
use super::version::{HOST_VERIFICATION_KEY, KeptDefault, Version};
use super::{AdoptArgs, absolute, at, quoted};

const SCRIPTS: [&str; 2] = ["java.env", "zookeeper-env.sh"];

pub(super) struct Installation {
    pub zoo_cfg: PathBuf,
    /// Includes `kept_defaults`.
    pub config: Config,
    pub kept_defaults: Vec<KeptDefault>,
    /// `None` unless Apache is running.
    pub process: Option<Process>,
    /// How Apache was started. If Apache is not running, this is what an earlier step recorded.
    pub launch: Option<Launch>,
    pub flags: Flags,
    pub data_dir: PathBuf,
    pub log_dir: PathBuf,
}

/// Makes the configuration loader see the flags of Apache's running process. It hides the flag scripts and the real
/// environment, and presents those flags as `SERVER_JVMFLAGS`.
struct WithFlags<'a>(&'a Flags);

impl Outside for WithFlags<'_> {
    fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        if SCRIPTS.iter().any(|name| path.ends_with(name)) {
            Err(io::ErrorKind::NotFound.into())
        } else {
            fs::read(path)
        }
    }

    fn resolve(&self, host: &str) -> Option<IpAddr> {
        Machine.resolve(host)
    }

    fn variable(&self, name: &str) -> Option<String> {
        (name == "SERVER_JVMFLAGS").then(|| self.0.line())
    }
}

pub(super) fn client_port(config: &Config) -> Option<SocketAddr> {
    config.client.client_addr.or(config.client.secure.addr)
}

pub(super) fn has_three_or_more_voters(config: &Config) -> bool {
    let member_list = config.ensemble.iter().flat_map(|it| it.members.values());
    member_list.filter(|it| it.role == Role::Participant).count() > 2
}

/// Whether Apache reads this key only as a `-D` flag, as with `jute.maxbuffer`. ringkeeper also reads such a key from
/// zoo.cfg, and prefers that value.
fn is_flag_only_in_apache(key: &str) -> bool {
    keys::in_file(key).is_some_and(|it| it.origin == Origin::Bare)
}

impl Installation {
    /// Finds Apache's process and configuration. Also changes to its working directory, so that relative paths resolve.
    pub(super) fn find(zoo_cfg: &Path, last_seen: Option<Launch>) -> Outcome<Installation> {
        let find_by_client_port = || {
            let process = Process::listening_on(client_port(&Config::inspect(&Request::file(zoo_cfg)).ok()?)?)?;
            Some((process, process.launch()?))
        };
        let (process, launch) = Process::apache_with(zoo_cfg).or_else(find_by_client_port).unzip();
        let last_version = last_seen.as_ref().and_then(|it| it.version);
        let mut launch = launch.or(last_seen);
        let flags = launch.as_ref().map(Flags::of).unwrap_or_default();
        let zoo_cfg = launch.as_ref().map_or(zoo_cfg, |it| &it.zoo_cfg).to_owned();
        let mut request = Request::file(&zoo_cfg);
        if let Some(launch) = &launch {
            // If the directory no longer exists, Apache cannot depend on a file in it.
            let _ = std::env::set_current_dir(&launch.directory);
            // Two kinds of flags are passed separately: values with spaces, which SERVER_JVMFLAGS cannot hold, and
            // flags that must override zoo.cfg.
            let of_apache = |(key, value)| Setting::new(key, value, Place::CommandLine("of Apache".into()));
            request.defaults.extend(flags.settings_with_spaces().map(of_apache));
            request.overrides.extend(
                flags.definitions.clone().into_iter().filter(|it| is_flag_only_in_apache(&it.0)).map(of_apache),
            );
        }
        let has_flags = launch.is_some();
        let load = |request: &Request| {
            let config = if has_flags { assemble(request, &WithFlags(&flags)) } else { Config::inspect(request) };
            config.map_err(|error| CommandError::from(error).with_exit_code(1))
        };
        let mut config = load(&request)?;
        if let Some((process, launch)) = process.zip(launch.as_mut()) {
            launch.version =
                process.jar_version().or_else(|| ClientPort::new(&config, "").ok()?.version()).or(last_version);
        }
        let version = launch.as_ref().and_then(|it| it.version);
        let kept_defaults = version.map(|it| it.kept_defaults(&config)).unwrap_or_default();
        if !kept_defaults.is_empty() {
            let place = Place::CommandLine("of Apache's defaults".into());
            request.overrides.extend(kept_defaults.iter().map(|it| Setting::new(it.key, it.value, place.clone())));
            config = load(&request)?;
        }
        let data_dir = absolute(&config.journal.data_dir);
        let log_dir = absolute(&config.journal.data_log_dir);
        Ok(Installation { zoo_cfg, config, kept_defaults, process, launch, flags, data_dir, log_dir })
    }

    pub(super) fn has_three_or_more_voters(&self) -> bool {
        has_three_or_more_voters(&self.config)
    }

    pub(super) fn version(&self) -> Option<Version> {
        self.launch.as_ref()?.version
    }

    /// Whether the new zoo.cfg must turn on host name verification between members, which this Apache does by default.
    pub(super) fn needs_host_verification(&self) -> bool {
        self.kept_defaults.iter().any(|it| it.key == HOST_VERIFICATION_KEY)
    }

    /// The directories of Apache's snapshots and of its transaction logs. They may be the same.
    pub(super) fn dirs(&self) -> [PathBuf; 2] {
        [&self.data_dir, &self.log_dir].map(|it| it.join("version-2"))
    }

    /// Returns the path and contents of each configuration file to write for ringkeeper.
    pub(super) fn generate_config_files(&self, args: &AdoptArgs) -> Result<BTreeMap<PathBuf, Vec<u8>>, String> {
        let read = |file: &Path| fs::read(file).map_err(at(file));
        let original = read(&self.zoo_cfg)?;
        let mut files = self.scripts(&args.config_dir);
        files.extend(read(&self.data_dir.join("myid")).map(|id| (args.data_dir.join("myid"), id)));
        // The lines to replace in zoo.cfg. First, relative paths become absolute. The last line for a key wins.
        let mut settings = BTreeMap::new();
        for entry in properties::parse(&original).unwrap_or_default() {
            let file = absolute_file(&entry.key, entry.value.trim(), &absolute(".".as_ref()));
            settings.remove(&entry.key);
            settings.extend(file.map(|file| (entry.key, file)));
        }
        // Drop a line that Apache ignores in favour of a flag. In ringkeeper, that line would override the flag.
        let is_overridden = |key: &str| is_flag_only_in_apache(key) && self.flags.definitions.contains_key(key);
        settings.retain(|key, _| !is_overridden(key));
        // A flag whose value has spaces cannot go into java.env. It becomes a line, unless an existing line overrides
        // it.
        settings.extend(
            self.flags
                .settings_with_spaces()
                .filter(|(key, _)| is_overridden(key) || value_in(&original, key).is_none()),
        );
        settings.extend(self.kept_defaults.iter().map(|it| (it.key.into(), it.value.into())));
        settings.insert("dataDir".into(), args.data_dir.display().to_string());
        settings.insert("dataLogDir".into(), args.journal_dir().display().to_string());
        if let Some(member_list) = value_in(&original, "dynamicConfigFile").filter(|it| !it.trim().is_empty()) {
            let member_list = Path::new(member_list.trim());
            let copy = args.config_dir.join(member_list.file_name().unwrap_or_default());
            settings.insert("dynamicConfigFile".into(), copy.display().to_string());
            files.insert(copy, read(member_list)?);
        }
        let lines = Vec::from_iter(settings.iter().map(|(key, value)| (&**key, &**value)));
        let mut text = replace_settings(&original, |key| settings.contains_key(key) || is_overridden(key), &[]);
        text.extend(format!("\n# Adopted from {}\n", self.zoo_cfg.to_string_lossy().escape_debug()).bytes());
        files.insert(args.config_dir.join("zoo.cfg"), replace_settings(&text, |_| false, &lines));
        Ok(files)
    }

    /// Returns java.env and zookeeper-env.sh. Both are always written, so that no script from an earlier attempt stays
    /// in effect.
    fn scripts(&self, dir: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
        // If Apache's process was seen, write its real flags. Otherwise copy Apache's scripts.
        let texts = if self.launch.is_some() {
            [
                format!("# The flags of Apache's process.\nSERVER_JVMFLAGS={}\n", quoted(&self.flags.line())).into(),
                Vec::new(),
            ]
        } else {
            let [flags, variables] =
                SCRIPTS.map(|name| fs::read(self.zoo_cfg.with_file_name(name)).unwrap_or_default());
            // The script may set ZOOCFG to another file name, but the copy is always called zoo.cfg.
            let names_file = String::from_utf8_lossy(&variables).contains("ZOOCFG");
            [flags, [variables, if names_file { "\nZOOCFG=zoo.cfg\n" } else { "" }.into()].concat()]
        };
        SCRIPTS.iter().map(|name| dir.join(name)).zip(texts).collect()
    }
}
