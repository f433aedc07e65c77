//! The history: the keys `ringkeeper.history*`. They are read from the effective settings, which SIGHUP changes.

use crate::history_files::HistoryFiles;
use ringkeeper_history::Bounds;
use ringkeeper_wire::base::path;

use super::draft::{Draft, Setting};
use super::error::ConfigResult;
use super::{Config, EffectiveSetting, value};

fn age_ms(text: &str) -> Option<u64> {
    value::interval_ms(text, 3_600_000)?.try_into().ok()
}

fn paths(list: &str) -> impl Iterator<Item = &str> {
    list.split(',').map(str::trim).filter(|path| !path.is_empty())
}

pub(super) fn hours(_: &mut Draft, setting: &Setting) -> ConfigResult {
    let remedy = "write hours, or a number with s, m, h or d; 0 switches the history off";
    age_ms(&setting.value).map(drop).ok_or_else(|| setting.wrong("is not a length of time", remedy))
}

pub(super) fn forget(_: &mut Draft, setting: &Setting) -> ConfigResult {
    match paths(&setting.value).all(path::is_valid) {
        true => Ok(()),
        false => {
            Err(setting
                .wrong("is not a list of paths", "write paths like /secrets,/app/keys, without a slash at the end"))
        }
    }
}

/// The bounds that these settings give the history.
pub fn history_bounds(effective: &[EffectiveSetting]) -> Bounds {
    let text = |key| effective.iter().find(|setting| setting.key == key).map_or("", |setting| &setting.value);
    let mib = value::parse_long(text("ringkeeper.historyMb")).and_then(|mib| u64::try_from(mib).ok());
    Bounds {
        age_ms: age_ms(text("ringkeeper.historyHours")).unwrap_or(0),
        bytes: mib.unwrap_or(0).saturating_mul(1 << 20),
        forgotten: paths(text("ringkeeper.historyForget")).map(str::to_owned).collect(),
    }
}

impl Config {
    pub fn history_bounds(&self) -> Bounds {
        history_bounds(&self.effective)
    }

    pub fn history_files(&self) -> HistoryFiles {
        HistoryFiles::new(&self.journal.data_dir, &self.journal.data_log_dir)
    }
}
