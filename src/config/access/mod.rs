//! The access file (`ringkeeper.accessFile`): digest users, and rules for whole subtrees.
//!
//! ```text
//! document.rs  the TOML text and its lines     entry.rs    one entry of a rule
//! parse.rs     users and subtrees              subject.rs  x509 names, as the server spells them
//! advice.rs    warnings about valid rules      reload.rs   compares new rules with the running ones
//! edit.rs      puts a user into the text        write.rs    entries and paths as text
//! ```
//!
//! No message repeats a value of the file, because any value may be a hash or a misplaced password.

pub(crate) mod advice;
mod document;
mod edit;
mod entry;
mod parse;
pub(crate) mod reload;
mod subject;
#[cfg(test)]
mod tests;
pub mod write;

use std::path::PathBuf;
use std::sync::Arc;

pub use advice::rule_hiding_config;
pub use edit::{Edited, with_user};
pub use parse::{Parsed, check_user_name, parse};
pub use reload::lost_protection;

use crate::draft::Draft;
use crate::{ConfigError, ConfigErrorKind, ConfigNotice, NoticeLevel, Outside};

pub const FILE_KEY: &str = "ringkeeper.accessFile";
pub const CANDIDATE_KEY: &str = "ringkeeper.accessCandidateFile";
pub const FILE_BYTES_MAX: usize = 4 << 20;

const NO_SESSION_SECRET: &str = "the access rules need a session secret: without one, anybody can resume another \
    client's session and delete its ephemeral znodes; remove ringkeeper.sessionSecret=none";

/// Reads the access file and the candidate file, if they are configured. An error goes into `Config::refusals`, so it
/// stops a server but not a command that only needs the ports or directories.
pub(crate) fn resolve(draft: &mut Draft, outside: &dyn Outside) {
    if let Some(parsed) = load(draft, FILE_KEY, draft.config.access.file.clone(), outside) {
        let place = crate::assemble::place_of(draft, FILE_KEY);
        let config = &mut draft.config;
        config.access.has_subtrees_table = parsed.has_subtrees_table;
        config.access.rules = Some(Arc::new(parsed.rules));
        // Without the setting, the servers generate a secret.
        if config.ensemble.is_some() && config.auth.passwords.is_chosen() && !config.auth.passwords.has_secret() {
            let (level, text) = (NoticeLevel::Warning, NO_SESSION_SECRET.to_owned());
            config.warnings.push(ConfigNotice { level, place: Some(place), text });
        }
    }
    let candidate = load(draft, CANDIDATE_KEY, draft.config.access.candidate_file.clone(), outside);
    draft.config.access.candidate_rules = candidate.map(|parsed| Arc::new(parsed.rules));
}

fn load(draft: &mut Draft, key: &'static str, file: Option<PathBuf>, outside: &dyn Outside) -> Option<Parsed> {
    let (file, place) = (file?, crate::assemble::place_of(draft, key));
    let config = &mut draft.config;
    let bytes = outside.read_start(&file, FILE_BYTES_MAX + 1).map_err(|error| {
        let problem = format!("{key}={} cannot be read ({error})", file.display());
        ConfigError::new(ConfigErrorKind::Unreadable, place, problem, "name a file that the server's user may read")
            .about_unreadable(&file)
    });
    let parsed = bytes.and_then(|bytes| {
        document::check_size(&file, &bytes)?;
        document::check_memory(&file, &bytes, crate::memory::available(outside))?;
        parse(&file, &bytes, config.auth.rules.digest_alg)
    });
    let parsed = parsed.map_err(|error| config.refusals.push(error)).ok()?;
    config.warnings.extend(advice::warnings(&file, &parsed, config));
    Some(parsed)
}
