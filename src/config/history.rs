//! Parses the settings `ringkeeper.history*`. They limit the past changes that `ringkeeper history` and `undo` can
//! read.

use crate::history_files::HistoryFiles;
use ringkeeper_wire::base::path;

use super::access::advice::path_warning;
use super::draft::{Draft, Setting};
use super::error::ConfigResult;
use super::{Config, value};

fn age_ms(text: &str) -> Option<u64> {
    value::interval_ms(text, 3_600_000)?.try_into().ok()
}

pub(super) fn hours(draft: &mut Draft, setting: &Setting) -> ConfigResult {
    let remedy = "write hours, or a number with s, m, h or d; 0 switches the history off";
    draft.config.history.age_ms =
        age_ms(&setting.value).ok_or_else(|| setting.wrong("is not a length of time", remedy))?;
    Ok(())
}

/// Parses `ringkeeper.historyForget`: the subtrees whose past changes the server never shows.
pub(super) fn forget(draft: &mut Draft, setting: &Setting) -> ConfigResult {
    let paths = setting.value.split(',').map(str::trim).filter(|path| !path.is_empty());
    if !paths.clone().all(path::is_valid) {
        let remedy = "write paths like /secrets,/app/keys, without a slash at the end";
        return Err(setting.wrong("is not a list of paths", remedy));
    }
    for (path, why) in paths.clone().filter_map(|path| Some((path, path_warning(path)?))) {
        draft.warn(&setting.place, format!("{} has {path:?}: {why}", setting.key));
    }
    draft.config.history.forgotten = paths.map(str::to_owned).collect();
    Ok(())
}

impl Config {
    pub fn history_files(&self) -> HistoryFiles {
        HistoryFiles::new(&self.journal.data_dir, &self.journal.data_log_dir)
    }
}
