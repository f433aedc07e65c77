//! The settings in effect, and what the configuration files say now, for the Settings and Health pages.

use std::sync::{Arc, Mutex};

use ringkeeper_config::ensemble::size_warning;
use ringkeeper_config::{Config, ConfigNotice, EffectiveSetting, NoticeLevel, Role};
use ringkeeper_remote::console::Setting;

use super::locked;

/// Shared with the thread that watches the files and handles SIGHUP.
#[derive(Clone)]
pub struct Effective(Arc<Mutex<Settings>>);

struct Settings {
    in_force: Vec<EffectiveSetting>,
    /// The keys with another value on disk, each with the step that would apply it.
    waiting: Vec<(String, &'static str)>,
    notices: Vec<ConfigNotice>,
}

/// The number of voters can change without the files, so Health judges it by itself.
fn notices_of(config: &Config) -> Vec<ConfigNotice> {
    let voters = config.ensemble.iter().flat_map(|it| it.members.values()).filter(|it| it.role != Role::Observer);
    let about_size = size_warning(voters.count());
    config.warnings.iter().filter(|it| Some(&*it.text) != about_size).cloned().collect()
}

impl Effective {
    pub fn of(config: &Config) -> Effective {
        let settings =
            Settings { in_force: config.effective.clone(), waiting: Vec::new(), notices: notices_of(config) };
        Effective(Arc::new(Mutex::new(settings)))
    }

    pub fn apply_reload(&self, config: &Config) {
        locked(&self.0).in_force.clone_from(&config.effective);
    }

    /// Takes the warnings and the line numbers of the files as they are now. The two lists have the changed keys.
    pub fn compare_with(&self, on_disk: &Config, for_reload: &[String], for_restart: &[String]) {
        let mut settings = locked(&self.0);
        settings.notices = notices_of(on_disk);
        let steps = [(for_reload, "reload"), (for_restart, "restart")];
        settings.waiting = steps.iter().flat_map(|(keys, step)| keys.iter().map(|key| (key.clone(), *step))).collect();
        for setting in &mut settings.in_force {
            if let Some(same) = on_disk.effective.iter().find(|it| it.is_same(setting)) {
                setting.place.clone_from(&same.place);
            }
        }
    }

    pub(super) fn notices(&self, level: NoticeLevel) -> Vec<String> {
        locked(&self.0).notices.iter().filter(|it| it.level == level).map(ToString::to_string).collect()
    }

    pub(super) fn rows(&self) -> Vec<Setting> {
        let Settings { in_force, waiting, .. } = &*locked(&self.0);
        let row = |it: &EffectiveSetting| Setting {
            key: it.key.clone(),
            value: it.served_value().into_owned(),
            origin: it.place.as_ref().map(ToString::to_string),
            doc: it.doc,
            waits_for: waiting.iter().find(|(key, _)| *key == it.key).map(|(_, step)| *step),
        };
        in_force.iter().map(row).collect()
    }
}
