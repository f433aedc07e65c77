//! `ringkeeper access suggest` prints an access file that keeps the current rules, and also allows the refused requests
//! that the members have recorded, and the ephemerals and watches that their clients hold.
//!
//! - `uses.rs` turns the members' records into the paths that each identity has used.
//! - `contests.rs` finds their locks and elections.
//! - `teams.rs` lets the instances of one application share their uses.
//! - `subtrees.rs` chooses the subtrees that get a rule.
//! - `grants.rs` builds the rules, with warnings about what a person must decide.
//! - `gaps.rs` warns where the finished rules may be too narrow.
//! - `file.rs` formats them as an access file.

mod contests;
mod file;
mod gaps;
mod grants;
mod subtrees;
mod teams;
#[cfg(test)]
mod tests;
mod uses;
mod warning;

use ringkeeper_config::access::FILE_BYTES_MAX;
use ringkeeper_remote::codes::{Code, Coded};
use ringkeeper_remote::evidence::Evidence;

use self::warning::{Risk, Warning};
use super::{ask_members, fail, member_name, unwritten};
use crate::ensemble::EnsembleArgs;
use crate::ensemble::requests::Answers;
use crate::error::Outcome;
use crate::output::{Format, Output, note};
use crate::text::{plural, sanitize};

#[derive(Clone, Debug, clap::Args)]
#[command(after_help = "The output contains password hashes, so save it where only you can read it.\n\n\
    Exit codes: 0 all members are included, 1 a member is missing or nothing can be suggested, 2 wrong usage.")]
pub(super) struct SuggestArgs {
    #[command(flatten)]
    ensemble: EnsembleArgs,
}

pub(super) fn suggest(args: &SuggestArgs) -> Outcome {
    let answers = ask_members(&args.ensemble, "/access/evidence")?;
    let (evidence, missing) = combine(answers).map_err(|why| fail(1, &sanitize(&why, "")))?;
    let mut suggestion = grants::suggest(&evidence);
    let of_missing = missing.iter().map(|it| format!("{} Its clients may not be allowed.", sanitize(it, "")));
    suggestion.warnings.extend(of_missing.map(Warning::narrow));
    let text = file::text(&suggestion, &evidence);
    if text.len() > FILE_BYTES_MAX {
        let why = "the suggested rules are too large for an access file. Write rules for larger subtrees by hand";
        return Err(fail(1, why));
    }
    Output::new(Some(Format::Table)).line(text.trim_end()).map_err(unwritten)?;
    if let count @ 1.. = suggestion.all_warnings().count() {
        let [narrow, wide] =
            [Risk::TooNarrow, Risk::TooWide].map(|risk| suggestion.all_warnings().filter(|it| it.0 == risk).count());
        note(&format!(
            "The file has {}: {narrow} that it may be too narrow, and {wide} that it may be too wide. Read each before you \
             enforce it.",
            plural(count, "warning")
        ));
    }
    match missing.is_empty() {
        true => Ok(()),
        false => Err(fail(1, &format!("the suggestion is incomplete. {}", sanitize(&missing.join(" "), "")))),
    }
}

/// The evidence of all members together, and a sentence about each member that has none.
fn combine(answers: Answers<Evidence>) -> Result<(Evidence, Vec<String>), String> {
    let (mut all, mut missing) = (None::<Evidence>, Vec::new());
    for (id, answer) in answers {
        let why = match (answer, &mut all) {
            (Err(Coded { code: Code::NoSuchRoute, .. }), _) => {
                "serves no records, so it probably runs Apache ZooKeeper".to_owned()
            }
            (Err(Coded { error, .. }), _) => format!("could not be asked: {error}"),
            (Ok(Evidence { present: None, candidate: None, .. }), _) => {
                "records nothing, because it has no ringkeeper.accessCandidateFile. See `ringkeeper help access`"
                    .to_owned()
            }
            (Ok(first), None) => {
                all = Some(first);
                continue;
            }
            (Ok(next), Some(all)) if (&next.present, &next.candidate) == (&all.present, &all.candidate) => {
                all.rows.extend(next.rows);
                all.znodes.extend(next.znodes);
                all.live.clients.extend(next.live.clients);
                all.live.ephemerals.extend(next.live.ephemerals);
                all.live.watches.extend(next.live.watches);
                all.live.is_incomplete |= next.live.is_incomplete;
                all.unlisted = all.unlisted.saturating_add(next.unlisted);
                all.observed_ms = all.observed_ms.min(next.observed_ms);
                all.unchanged_ms = all.unchanged_ms.min(next.unchanged_ms);
                continue;
            }
            (Ok(_), Some(_)) => {
                return Err(
                    "the members have different rules, so it is not clear which rules to keep. Give them the same \
                            files, and send them SIGHUP"
                        .to_owned(),
                );
            }
        };
        missing.push(format!("{} {why}.", member_name(id.as_deref())));
    }
    match all {
        Some(all) => Ok((all, missing)),
        None => Err(format!("nothing can be suggested. {}", missing.join(" "))),
    }
}
