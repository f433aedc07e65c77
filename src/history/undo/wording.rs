//! The texts about an undo that `ringkeeper undo` and the web console share: descriptions and suggested commands.

use ringkeeper_wire::base::Zxid;

use super::{Reason, Reversal};
use crate::answers::{Group, LastAccident, Op, Selection};

/// The command line that resets the subtree at `path` to the state after `zxid`.
pub fn reset_command(path: &str, zxid: Zxid) -> String {
    format!("ringkeeper undo {} --to {zxid}", quoted(path))
}

impl Selection {
    /// The command line that undoes exactly the selected changes at or below `path`.
    pub fn command(&self, path: &str) -> String {
        let Selection { session, op, after, through } = self;
        let op = op.map(|op| format!(" --op {}", op.name())).unwrap_or_default();
        format!("ringkeeper undo {} --session {session}{op} --since {after} --until {through}", quoted(path))
    }

    /// The command line that overwrites a skipped znode, if `--overwrite` can help. `path` is relative to the chroot.
    pub fn overwrite(&self, it: &Reversal, why: Reason, path: &str) -> Option<String> {
        let own = Selection { after: it.span.after, through: it.span.through, ..*self };
        why.can_be_overwritten().then(|| format!("{} --overwrite={}", own.command(path), quoted(path)))
    }
}

/// Quotes a word for a shell, if it needs quotes.
pub fn quoted(path: &str) -> String {
    shlex::try_quote(path).map_or_else(|_| format!("{path:?}"), Into::into)
}

impl Group {
    /// Describes the group, as in `deleted 2 znodes`.
    pub fn deed(&self) -> String {
        let (verb, noun) = match self.selection.op {
            Some(Op::Create) => ("created", "znode"),
            Some(Op::Delete) => ("deleted", "znode"),
            Some(Op::SetData) => ("changed", "value"),
            Some(Op::SetAcl) => ("changed", "ACL"),
            None => ("made", "change"),
        };
        format!("{verb} {} {noun}{}", self.changes, if self.changes == 1 { "" } else { "s" })
    }
}

impl LastAccident {
    /// The choices of the form "everything that one session did". A candidate gets one if its session made further
    /// changes in the same streak.
    pub fn session_choices(&self) -> Vec<Group> {
        let mut groups = Vec::new();
        for run in self.accident.iter().chain(&self.choices) {
            groups.extend(run.whole_session.filter(|it| it.changes > run.changes && !groups.contains(it)));
        }
        groups
    }
}
