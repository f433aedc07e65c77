//! Writes a suggestion as an access file.

use std::time::Duration;

use ringkeeper_config::access::{rule_hiding_config, write};
use ringkeeper_remote::evidence::Evidence;
use ringkeeper_wire::base::Acl;

use super::grants::Suggestion;
use super::uses::display;
use super::warning::Warning;
use crate::text::span;

pub(super) fn text(suggestion: &Suggestion, evidence: &Evidence) -> String {
    let [observed, unchanged] = [evidence.observed_ms, evidence.unchanged_ms].map(|it| span(Duration::from_millis(it)));
    let mut lines = vec![
        "# Suggested by `ringkeeper access suggest`. It contains password hashes, so let only the server's user read it.".to_owned(),
        format!("# All members have observed for {observed}, and for {unchanged} since their rules last changed."),
        "# Work that did not run in that time, such as a nightly job, may not be allowed.".to_owned(),
    ];
    lines.extend(suggestion.warnings.iter().map(Warning::to_string));
    if let Some(users) = &suggestion.users {
        lines.push("\n[users]".to_owned());
        lines.extend(users.iter().map(|(name, hash)| format!("{} = {}", write::quoted(name), write::quoted(hash))));
    }
    lines.push("\n[subtrees]".to_owned());
    for (path, rule) in &suggestion.rules {
        let mut entries = Vec::new();
        lines.extend(rule.remarks.iter().map(|it| format!("# {it}")));
        lines.extend(rule.warnings.iter().map(Warning::to_string));
        for (id, perms) in &rule.entries {
            match write::entry(&Acl { perms: *perms, id: id.clone() }, suggestion.users.as_ref()) {
                Some(entry) => entries.push(write::quoted(&entry)),
                None => lines.push(format!("# WARNING: {} is left out, because an entry cannot name it.", display(id))),
            }
        }
        lines.push(format!("{} = [{}]", write::quoted(path), entries.join(", ")));
    }
    if rule_hiding_config(&suggestion.access_rules()).is_some() && !suggestion.rules.contains_key("/zookeeper/config") {
        lines.push(
            "# Curator and ringkeeper's commands read the list of members. To let every client do that, add:"
                .to_owned(),
        );
        lines.push(r#"# "/zookeeper/config" = ["world:anyone:r"]"#.to_owned());
    }
    lines.join("\n") + "\n"
}
