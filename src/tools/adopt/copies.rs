//! Part of the last step of `adopt`. Copies the key stores, keytabs and other files that the configuration names into
//! ringkeeper's configuration directory, and updates their paths. Apache's files can then be deleted.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::{fs, io};

use ringkeeper_auth::sasl::{Keytab, jaas};
use ringkeeper_config::{Config, Machine, Outside, Place, Request, assemble, jvm, keys, replace_settings};
use ringkeeper_sys::gssapi::is_included;
use ringkeeper_sys::outln;
use ringkeeper_wire::base::saved;

use super::account::Account;
use super::disks::resolved;
use super::host::write_as;
use super::process::Launch;
use super::units::RINGKEEPER_USER;
use super::{at, quoted};

const JAAS: &str = "java.security.auth.login.config";
const KRB5: &str = "java.security.krb5.conf";

/// The endings of the settings that name a file which the server reads.
const FILE_KEY_SUFFIXES: [&str; 9] = [
    ".location",
    ".passwordPath",
    "CrlFile",
    "SecretFile",
    "accessFile",
    "accessCandidateFile",
    "dynamicConfigFile",
    JAAS,
    KRB5,
];

/// Other programs renew the files whose paths begin like this, so a copy would become outdated.
const SYSTEM_PATHS: [&str; 11] = [
    "/etc/ssl/",
    "/etc/pki/",
    "/etc/letsencrypt/",
    "/etc/krb5",
    "/etc/security/",
    "/etc/ipa/",
    "/var/lib/sss/",
    "/usr/share/ca-certificates/",
    "/usr/local/share/ca-certificates/",
    "/run/",
    "/var/run/",
];

/// Lets the configuration loader read files as this user, and hides the operator's environment variables from it.
impl Outside for Account {
    fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        fs::metadata(path)?;
        read_as_service(self, path).map_err(io::Error::other)
    }

    fn resolve(&self, host: &str) -> Option<IpAddr> {
        Machine.resolve(host)
    }

    fn variable(&self, name: &str) -> Option<String> {
        match name {
            "HOME" => Some(self.home.display().to_string()),
            "USER" => Some(self.name.clone()),
            _ => None,
        }
    }
}

/// Reads a file as the server's user, never as root. That user can edit zoo.cfg, and could otherwise name any file
/// there to get a copy of it.
///
/// If that fails, tries the user `ringkeeper`, because an interrupted attempt may already have changed the file's
/// owner.
fn read_as_service(current_user: &Account, file: &Path) -> Result<Vec<u8>, String> {
    current_user.read(file).or_else(|why| Account::find(RINGKEEPER_USER).and_then(|it| it.read(file).ok()).ok_or(why))
}

pub(super) fn read_config(zoo_cfg: &Path, current_user: &Account) -> Result<Config, String> {
    assemble(&Request::file(zoo_cfg), current_user).map_err(|error| error.to_string())
}

pub(super) struct Copies<'a> {
    /// ringkeeper's configuration directory, which receives the copies.
    config_dir: &'a Path,
    /// The server's user now. Files are read with its rights, because it can edit zoo.cfg.
    current_user: &'a Account,
    final_user: &'a Account,
    /// The user and group of Apache's process, among other things. `None` if Apache was never seen running.
    apache: Option<&'a Launch>,
    /// The files outside `config_dir` that the server goes on reading.
    pub still_used_in_place: BTreeSet<PathBuf>,
    pub copy_by_original: BTreeMap<PathBuf, PathBuf>,
}

impl<'a> Copies<'a> {
    pub(super) fn new(
        config_dir: &'a Path,
        current_user: &'a Account,
        final_user: &'a Account,
        apache: Option<&'a Launch>,
    ) -> Self {
        Copies {
            config_dir,
            current_user,
            final_user,
            apache,
            still_used_in_place: BTreeSet::new(),
            copy_by_original: BTreeMap::new(),
        }
    }

    /// Makes the copies. Returns the new contents of zoo.cfg and the flag scripts, for those that must change.
    /// zoo.cfg comes first. A setting that moves there from a script is then not lost if the writing is interrupted.
    pub(super) fn make(&mut self, config: &Config) -> Result<Vec<(PathBuf, Vec<u8>)>, String> {
        let zoo_cfg = self.config_dir.join("zoo.cfg");
        let flags = jvm::flags(Some(self.config_dir), self.current_user);
        let old_flags = BTreeMap::from_iter(flags.definitions.into_iter().map(|it| (it.key, it.value)));
        let (mut new_flags, mut zoo_cfg_changes) = (old_flags.clone(), BTreeMap::new());
        for setting in
            config.effective.iter().filter(|it| FILE_KEY_SUFFIXES.iter().any(|ending| it.key.ends_with(ending)))
        {
            let file = Path::new("/").join(jaas::path_of(&setting.value));
            // Skip a missing or unreadable file. Either the setting is unused, or `check-config` reports it.
            if !file.is_file() || !self.is_in_config_dir(&file) && !self.current_user.has_permission("-r", &file) {
                continue;
            }
            let edited = match &*setting.key {
                JAAS => self.edit_jaas(&file, config, &old_flags)?,
                KRB5 => self.edit_krb5(&file, 0)?,
                _ => None,
            };
            let Some(copy) = self.copy(&file, edited)? else { continue };
            let is_its_flag = |name: &String| keys::in_flags(name).is_some_and(|it| it.1 == setting.key);
            let is_set_in_zoo_cfg = matches!(&setting.place, Some(Place::Line { file, .. }) if *file == zoo_cfg);
            // Update the path where it was set. A path with spaces cannot be a JVM flag, so it moves to zoo.cfg.
            if is_set_in_zoo_cfg || copy.contains(char::is_whitespace) {
                new_flags.retain(|name, _| !is_its_flag(name));
                zoo_cfg_changes.insert(&*setting.key, copy);
            } else {
                new_flags.iter_mut().filter(|it| is_its_flag(it.0)).for_each(|it| it.1.clone_from(&copy));
            }
        }
        let mut changed_files = Vec::new();
        if !zoo_cfg_changes.is_empty() || !self.is_in_config_dir(&zoo_cfg) {
            let new = Vec::from_iter(zoo_cfg_changes.iter().map(|(key, value)| (*key, &**value)));
            changed_files.push((
                zoo_cfg.clone(),
                replace_settings(&self.read(&zoo_cfg)?, |it| zoo_cfg_changes.contains_key(it), &new),
            ));
        }
        // Rewrite the scripts if a flag has changed, or if they source a script outside our directory.
        if new_flags != old_flags || flags.scripts.keys().any(|it| !self.is_in_config_dir(it)) {
            let line = Vec::from_iter(new_flags.iter().map(|(name, value)| format!("-D{name}={value}"))).join(" ");
            changed_files
                .push((self.config_dir.join("java.env"), format!("SERVER_JVMFLAGS={}\n", quoted(&line)).into()));
            changed_files.push((self.config_dir.join("zookeeper-env.sh"), Vec::new()));
        }
        Ok(changed_files)
    }

    /// Whether the file is in ringkeeper's configuration directory, and is not a link to somewhere else.
    fn is_in_config_dir(&self, file: &Path) -> bool {
        file.starts_with(self.config_dir) && resolved(file).starts_with(resolved(self.config_dir))
    }

    fn read(&self, file: &Path) -> Result<Vec<u8>, String> {
        if self.is_in_config_dir(file) {
            read_as_service(self.current_user, file)
        } else {
            self.current_user.read(file)
        }
    }

    /// Whether the server can read the file only through Apache's group, which it is about to lose.
    fn needs_apaches_group(&self, file: &Path) -> bool {
        let group = file.metadata().ok().filter(|it| it.uid() != self.current_user.user).map(|it| it.gid());
        self.apache.is_some_and(|it| Some(it.group) == group)
            && self.current_user.has_permission("-r", file)
            && !self.final_user.has_permission("-r", file)
    }

    /// Whether the file is under [`SYSTEM_PATHS`] and stays readable without Apache. Such a file is not copied.
    fn belongs_to_system(&self, file: &Path) -> bool {
        // Java's trust store is removed with Java.
        let is_system_path = |path: &Path| {
            SYSTEM_PATHS.iter().any(|it| path.to_string_lossy().starts_with(it))
                && !path.starts_with("/etc/ssl/certs/java")
        };
        let is_apache_user = |user| user != 0 && self.apache.is_some_and(|it| it.user == user);
        is_system_path(file)
            && is_system_path(&resolved(file))
            && file.metadata().is_ok_and(|it| !is_apache_user(it.uid()))
            && self.final_user.has_permission("-r", file)
    }

    /// Returns the path of the copy, or `None` if the file can stay. `edited` replaces the file's contents.
    fn copy(&mut self, file: &Path, edited: Option<String>) -> Result<Option<String>, String> {
        let bytes = match edited {
            Some(text) => text.into_bytes(),
            None if self.is_in_config_dir(file) && !self.needs_apaches_group(file) => return Ok(None),
            None if self.belongs_to_system(file) => {
                self.still_used_in_place.insert(file.into());
                return Ok(None);
            }
            None => self.read(file)?,
        };
        let name = file.file_name().unwrap_or_default().to_string_lossy();
        let (mut copy, mut number) = (self.config_dir.join(&*name), 1);
        // Find a free name. A file with the same contents was left by an interrupted attempt, and is reused.
        while copy.is_symlink() || copy.exists() && fs::read(&copy).ok().as_ref() != Some(&bytes) {
            number += 1;
            copy = self.config_dir.join(format!("{number}-{name}"));
        }
        write_as(self.current_user, &copy, &bytes, 0o600)?;
        if copy != file && self.copy_by_original.insert(file.into(), copy.clone()).is_none() {
            outln!("Copied {} to {}. From now on, renew or edit the copy.", file.display(), copy.display());
        }
        Ok(Some(copy.display().to_string()))
    }

    /// Copies the keytabs that the server uses. Returns the text of the JAAS file if it has to change.
    fn edit_jaas(
        &mut self,
        file: &Path,
        config: &Config,
        flags: &BTreeMap<String, String>,
    ) -> Result<Option<String>, String> {
        let used_keytabs = config.keytabs();
        let current_user = self.current_user;
        let property =
            |name: &str| flags.get(name).cloned().or_else(|| jaas::of_java(name, |it| current_user.variable(it)));
        let original = saved::text(&self.read(file)?);
        let mut text = original.clone();
        for rest in original.split("keyTab").skip(1) {
            let Some(value) = rest.split('"').nth(1).map(|it| format!("\"{it}\"")) else { continue };
            // Wrap the value in a dummy section, so that the JAAS parser expands its escapes and `${property}`
            // references.
            let parsed = jaas::parse_sections(&format!("S {{ M required keyTab={value}; }};"), &["S"], &property);
            let keytab = parsed.ok().map(|it| Keytab::path_of(&it["S"][0].options["keyTab"]));
            if let Some(keytab) = keytab.filter(|path| used_keytabs.iter().any(|it| it.file == *path))
                && let Some(copy) = self.copy(&Path::new("/").join(keytab), None)?
            {
                text = text.replace(&value, &format!("{copy:?}"));
            }
        }
        Ok((text != original).then_some(text))
    }

    /// Copies the files that a krb5.conf includes. Returns its text if it has to change.
    fn edit_krb5(&mut self, file: &Path, depth: usize) -> Result<Option<String>, String> {
        if depth > 16 {
            return Err(at(file)("its include lines form a loop"));
        }
        let (mut text, mut has_changed) = (String::new(), false);
        for line in saved::text(&self.read(file)?).lines() {
            let included = match line.split_once([' ', '\t']).map(|(word, path)| (word, Path::new(path.trim()))) {
                Some(("include", file)) => BTreeSet::from([file.to_owned()]),
                Some(("includedir", dir)) if !self.is_in_config_dir(dir) && !self.belongs_to_system(dir) => {
                    has_changed = true;
                    let entries = dir.read_dir().map_err(at(dir))?.flatten();
                    entries.filter(|it| is_included(&it.file_name().to_string_lossy())).map(|it| it.path()).collect()
                }
                _ => {
                    text.extend([line, "\n"]);
                    continue;
                }
            };
            for file in included {
                let edited = self.edit_krb5(&file, depth + 1)?;
                let copy = self.copy(&file, edited)?;
                has_changed |= copy.is_some();
                text += &format!("include {}\n", copy.unwrap_or_else(|| file.display().to_string()));
            }
        }
        Ok(has_changed.then_some(text))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_setting_that_names_a_file_is_copied_or_checked_by_finish() {
        let names = keys::KEYS.iter().map(|it| it.name);
        let files = names.filter(|name| ["File", "Path", "Dir", "location"].iter().any(|it| name.ends_with(it)));
        let not_copied =
            BTreeSet::from_iter(files.filter(|name| !FILE_KEY_SUFFIXES.iter().any(|it| name.ends_with(it))));
        assert_eq!(not_copied, BTreeSet::from(super::super::finish::RUNTIME_PATH_KEYS));
    }
}
