//! Combines the members' reports on the age of the newest backup and the length of the history, for `ringkeeper
//! status`.

use std::time::Duration;

use ringkeeper_state::snapshot::Provenance;

use crate::ensemble::observe::{Observed, Server};
use crate::text::span;

/// A continuous backup polls twice a second, so it counts as stopped after a minute of silence.
/// After a week it counts as abandoned, and causes no warning. The Prometheus alert does the same.
const STOPPED_SECONDS: std::ops::Range<i64> = 60..7 * 86_400;
/// A warning is shown if the newest backup is older than this.
const OLD_SECONDS: i64 = 2 * 86_400;

/// In seconds: the age of the newest backup, of the last poll of `backup save --follow`, and of the oldest history.
pub(super) struct Ages<'a> {
    pub ensemble: &'a Provenance,
    pub backup: Option<i64>,
    pub followed: Option<i64>,
    pub history: Option<i64>,
    /// Every member has reported, so no newer backup can have been missed.
    pub all_members_reported: bool,
}

fn format_seconds(seconds: i64) -> String {
    span(Duration::from_secs(seconds.unsigned_abs()))
}

impl Ages<'_> {
    /// Returns `None` if no member reports these ages.
    pub(super) fn of(observed: &Observed) -> Option<Ages<'_>> {
        let reports = || observed.servers.iter().filter_map(Server::identity).filter(|it| !it.ages.is_empty());
        // A member reports -1 if it has no such age. It knows only of the backups that were taken from it.
        let all = |name: &'static str| reports().filter_map(move |it| it.ages.get(name).copied()).filter(|it| *it >= 0);
        Some(Ages {
            ensemble: &reports().next()?.ensemble,
            backup: all("backup_age_seconds").min(),
            followed: all("followed_backup_age_seconds").min(),
            history: all("history_reach_seconds").max(),
            all_members_reported: reports().count() == observed.servers.len(),
        })
    }

    pub(super) fn line(&self) -> String {
        let history = self.history.map_or("is off".to_owned(), |it| format!("reaches back {}", format_seconds(it)));
        let backup = self
            .backup
            .map_or("No backup is known".to_owned(), |it| format!("The newest backup is {} old", format_seconds(it)));
        let doubt = if self.all_members_reported { "" } else { " (not all admin ports answered)" };
        format!("This is {}. The history {history}. {backup}{doubt}.", self.ensemble)
    }

    pub(super) fn warning(&self) -> Option<String> {
        match (self.followed, self.backup) {
            (Some(age), _) if STOPPED_SECONDS.contains(&age) => {
                Some(format!("`backup save --follow` has fetched nothing for {}", format_seconds(age)))
            }
            (_, Some(age)) if age > OLD_SECONDS => Some(format!("no backup was taken for {}", format_seconds(age))),
            _ => None,
        }
    }
}
