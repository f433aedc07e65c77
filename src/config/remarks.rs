//! Handles a *remark*: a comment behind a value, as in `superUser=admin # ops`.
//!
//! A properties file has no such comments. The remark is a part of the value, so the setting does not do what it says.
//! The value stays as Apache reads it, but the operator is warned. Like a comment, a remark may hold an old password, so
//! no message repeats it.

use std::borrow::Cow;

use super::draft::Draft;
use super::error::{ConfigError, Place};
use super::gather::{Gathered, Rank};
use super::keys::Key;

const REMEDY: &str = "move the comment to a line of its own";

/// The offset of the `#` that starts the value's remark.
fn start(value: &str) -> Option<usize> {
    let starts_remark = |at: &usize| match value[..*at].chars().next_back() {
        // The comma is for a list whose continuation line was commented out.
        Some(before) => before.is_whitespace() || before == ',',
        // A colour or a number, such as `#d9480f`, is a value.
        None => value.len() == 1 || !value[1..].bytes().all(|it| it.is_ascii_hexdigit()),
    };
    value.match_indices('#').map(|(at, _)| at).find(starts_remark)
}

/// The value with its remark hidden. It is borrowed if it has none.
pub(super) fn hidden(value: &str) -> Cow<'_, str> {
    start(value).map_or(value.into(), |at| format!("{}# (hidden)", &value[..at]).into())
}

/// Warns of each remark. For a line of zoo.cfg, this replaces what the parsers have said: they quote the value, and
/// report only a consequence.
pub(super) fn report(draft: &mut Draft, gathered: &Gathered, errors: &mut [ConfigError]) {
    for (rank, _, setting) in gathered.values() {
        if Key::is_secret(&setting.key) || start(&setting.value).is_none() {
            continue;
        }
        let problem =
            format!("{} has a # in its value, where it starts no comment and is a part of the value", setting.key);
        let mut is_error = false;
        // A line of java.env can hold several settings.
        if *rank >= Rank::File && matches!(setting.place, Place::Line { .. }) {
            let is_here = |place: &Option<Place>| place.as_ref() == Some(&setting.place);
            draft.config.warnings.retain(|notice| !is_here(&notice.place));
            for error in errors.iter_mut().chain(&mut draft.config.refusals).filter(|error| is_here(&error.place)) {
                (error.problem, error.remedy, is_error) = (problem.clone(), REMEDY.to_owned(), true);
            }
        }
        if !is_error {
            draft.warn(&setting.place, format!("{problem}; {REMEDY}"));
        }
    }
}
