//! Hints for users who type commands of zkCli.sh, or commands of `ringkeeper` that the shell does not have.

use clap::error::{ContextKind, ContextValue, Error};

/// Each command or option that this shell lacks, with advice on what to use instead.
const HINTS: [(&str, &str); 20] = [
    ("deleteall", "`rm -r PATH` deletes a subtree"),
    ("rmr", "`rm -r PATH` deletes a subtree"),
    ("getAcl", "`acl PATH` prints an ACL"),
    ("setAcl", "`acl PATH ENTRY...` changes an ACL"),
    ("setquota", "`quota set PATH --znodes COUNT --bytes SIZE` limits a subtree"),
    ("listquota", "`quota list` shows the usage and the limits"),
    ("delquota", "`quota rm PATH` removes a quota"),
    ("addauth", "give --user and --password-file; at the prompt, `login USER`"),
    ("getAllChildrenNumber", "`du PATH` counts a subtree"),
    ("getEphemerals", "`find` lists znodes by their owner"),
    ("addWatch", "`watch PATH` prints each change"),
    ("config", "`ringkeeper member list` shows the members"),
    ("reconfig", "`ringkeeper member` changes the members"),
    ("undo", "run `ringkeeper undo PATH` outside this shell; it takes back a change"),
    ("history", "run `ringkeeper history PATH` outside this shell; it lists the changes of a znode"),
    ("backup", "run `ringkeeper backup` outside this shell"),
    ("member", "run `ringkeeper member` outside this shell"),
    ("status", "`stat PATH` describes a znode; for the ensemble, run `ringkeeper status` outside this shell"),
    ("-R", "`tree PATH` and `find PATH` list a subtree"),
    ("-w", "`watch PATH` prints each change"),
];

/// Replaces clap's "did you mean" suggestion with the matching hint, if there is one.
pub fn with_zkcli_hint(mut error: Error) -> Error {
    let unknown = error.get(ContextKind::InvalidSubcommand).or(error.get(ContextKind::InvalidArg));
    let unknown = unknown.map(ToString::to_string).unwrap_or_default();
    if let Some((_, advice)) = HINTS.iter().find(|(word, _)| *word == unknown) {
        error.remove(ContextKind::SuggestedSubcommand);
        error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![(*advice).into()]));
    }
    error
}
