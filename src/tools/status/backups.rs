//! How old the newest backup is, and how far the history reaches, by all members that were asked.

use std::time::Duration;

use ringkeeper_state::snapshot::Provenance;

use super::observe::{Observed, Server};
use crate::shell::text::span;

/// A following backup asks twice a second. After a week it counts as given up, as in the alert.
const STOPPED_SECONDS: std::ops::Range<i64> = 60..7 * 86_400;
const OLD_SECONDS: i64 = 2 * 86_400;

/// In seconds.
pub struct Ages<'a> {
    pub ensemble: &'a Provenance,
    pub backup: Option<i64>,
    pub followed: Option<i64>,
    pub history: Option<i64>,
    /// No other member can have sent a newer backup.
    pub is_of_all: bool,
}

fn length(seconds: i64) -> String {
    span(Duration::from_secs(seconds.unsigned_abs()))
}

impl Ages<'_> {
    /// `None`: no member tells them.
    pub fn of(observed: &Observed) -> Option<Ages<'_>> {
        let told = || observed.servers.iter().filter_map(Server::identity).filter(|it| !it.ages.is_empty());
        let all = |name: &'static str| told().filter_map(move |it| it.ages.get(name).copied()).filter(|it| *it >= 0);
        Some(Ages {
            ensemble: &told().next()?.ensemble,
            backup: all("backup_age_seconds").min(),
            followed: all("followed_backup_age_seconds").min(),
            history: all("history_reach_seconds").max(),
            is_of_all: told().count() == observed.servers.len(),
        })
    }

    pub fn line(&self) -> String {
        let history = self.history.map_or("is off".to_owned(), |it| format!("reaches back {}", length(it)));
        let backup = self
            .backup
            .map_or("No backup is known".to_owned(), |it| format!("The newest backup is {} old", length(it)));
        let doubt = if self.is_of_all { "" } else { " (not all admin ports answered)" };
        format!("This is {}. The history {history}. {backup}{doubt}.", self.ensemble)
    }

    pub fn trouble(&self) -> Option<String> {
        match (self.followed, self.backup) {
            (Some(age), _) if STOPPED_SECONDS.contains(&age) => {
                Some(format!("`backup save --follow` has fetched nothing for {}", length(age)))
            }
            (_, Some(age)) if age > OLD_SECONDS => Some(format!("no backup was taken for {}", length(age))),
            _ => None,
        }
    }
}
