//! Applies a reloaded access file to a running server.
//!
//! A file that is truncated between two lines is still valid TOML. So a reload that drops a rule always warns or fails.

use std::collections::BTreeSet;

use crate::Config;

/// Gives `running` the rules of `new`. Returns a line for the log if they differ.
pub(crate) fn take(running: &mut Config, new: &Config) -> Result<Option<String>, String> {
    let (old_count, new_count) = (paths(running).len(), paths(new).len());
    let has_changed = running.access.rules != new.access.rules;
    if let Some(file) = new.access.file.as_ref().map(|it| it.display()) {
        if new.access.rules.is_none() {
            return Err(new.startable().err().map_or_else(|| format!("{file} was not read"), |it| it.to_string()));
        }
        if old_count > 0 && !new.access.has_subtrees_table {
            return Err(format!(
                "{file}: the table [subtrees] is gone, so the file may be incomplete; to remove all rules, keep the line [subtrees]"
            ));
        }
        // The new file's hashes are for the new algorithm, but the server keeps the old algorithm until it restarts.
        if has_changed && running.auth.rules.digest_alg != new.auth.rules.digest_alg {
            return Err(format!("{file}: DigestAuthenticationProvider.digestAlg has changed too; restart the server"));
        }
    }
    running.access.file.clone_from(&new.access.file);
    running.access.has_subtrees_table = new.access.has_subtrees_table;
    // Keep the old `Arc` if the rules are equal. The threads that serve clients detect a change by comparing pointers.
    if !has_changed {
        return Ok(None);
    }
    let users = [new, running].map(|it| users(it).len());
    running.access.rules.clone_from(&new.access.rules);
    Ok(Some(format!("access rules: subtrees={new_count} (was {old_count}), users={} (was {})", users[0], users[1])))
}

/// Gives `running` the candidate rules of `new`. They protect nothing, so any valid file is taken.
pub(crate) fn take_candidate(running: &mut Config, new: &Config) -> Option<String> {
    let count = |it: &Config| it.access.candidate_rules.as_ref().map_or(0, |rules| rules.subtrees().len());
    let line = format!("candidate rules: subtrees={} (was {})", count(new), count(running));
    running.access.candidate_file.clone_from(&new.access.candidate_file);
    (running.access.candidate_rules != new.access.candidate_rules).then(|| {
        running.access.candidate_rules.clone_from(&new.access.candidate_rules);
        line
    })
}

/// A warning that names the subtrees and users that `new` no longer lists.
pub fn lost_protection(running: &Config, new: &Config) -> Option<String> {
    const LISTED_MAX: usize = 10;
    let (paths, users) = (&paths(running) - &paths(new), &users(running) - &users(new));
    let all = paths.iter().map(|path| format!("subtree {path}")).chain(users.iter().map(|name| format!("user {name}")));
    let mut lost = Vec::from_iter(all.take(LISTED_MAX));
    let unlisted_count = paths.len() + users.len() - lost.len();
    lost.extend((unlisted_count > 0).then(|| format!("and {unlisted_count} more")));
    (!lost.is_empty()).then(|| format!("the access rules no longer list {}", lost.join(", ")))
}

fn paths(config: &Config) -> BTreeSet<&str> {
    config.access.rules.iter().flat_map(|rules| rules.subtrees()).map(|(path, _)| path).collect()
}

fn users(config: &Config) -> BTreeSet<&str> {
    config.access.rules.iter().filter_map(|rules| rules.users()).flatten().map(|(name, _)| &**name).collect()
}
