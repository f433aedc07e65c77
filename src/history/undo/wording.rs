//! What the command and the console both say about an undo.

use super::{Reason, Reversal};
use crate::answers::{Accident, Group, Op, Selection};

impl Selection {
    /// The command line that undoes exactly this set at or below `path`.
    pub fn command(&self, path: &str) -> String {
        let Selection { session, op, after, through } = self;
        let op = op.map(|op| format!(" --op {}", op.name())).unwrap_or_default();
        format!("ringkeeper undo {} --session {session}{op} --since {after} --until {through}", quoted(path))
    }

    /// The command line that overwrites a znode which is left out, if one does. `path`: as the user names it.
    pub fn overwrite(&self, it: &Reversal, why: Reason, path: &str) -> Option<String> {
        let own = Selection { after: it.span.after, through: it.span.through, ..*self };
        why.can_be_overwritten().then(|| format!("{} --overwrite={}", own.command(path), quoted(path)))
    }
}

fn quoted(path: &str) -> String {
    shlex::try_quote(path).map_or_else(|_| format!("{path:?}"), Into::into)
}

impl Group {
    /// `deleted 2 znodes`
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

impl Accident {
    /// A sentence for each group of nearby changes at or below `path` that the undo leaves out.
    pub fn notes_on_nearby(&self, path: &str) -> Vec<String> {
        let note = |group: &Group| {
            let Selection { session, after, through, .. } = group.selection;
            let who = if session == self.last.session { "the same session" } else { "another session" };
            let when = match (through < self.first, after >= self.last.zxid) {
                (true, _) => "before that",
                (_, true) => "after that",
                _ => "meanwhile",
            };
            format!("Left out: {who} {} {when}. To undo that: {}", group.deed(), group.selection.command(path))
        };
        self.nearby.iter().map(note).collect()
    }
}
