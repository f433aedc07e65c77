//! A small bash interpreter that finds the variables which java.env and zookeeper-env.sh set. It starts no program.
//!
//! `syntax.rs` parses a script, `run.rs` executes its commands, and `words.rs` evaluates expansions and conditions.
//!
//! A result that cannot be known without running a program is an [`Uncertainty`]. In a value, an uncertainty leaves a
//! sentinel character, so that the caller can decide whether it matters. In a condition, both outcomes are tried. Each
//! resulting path through the scripts is an *execution* ([`ExecutionPath`]).

mod run;
mod syntax;
#[cfg(test)]
mod tests;
mod words;

use std::collections::BTreeMap;
use std::path::PathBuf;

use run::Run;

use super::{Outside, Place};

/// The maximum number of paths to explore.
const EXECUTIONS_MAX: usize = 512;

/// A sentinel is a Unicode private-use character: one of these bases plus an index into
/// [`Interpretation::uncertainties`].
const UNKNOWN: u32 = 0xf_0000;
const UNSET: u32 = 0x10_0000;
const UNCERTAINTIES_MAX: usize = 0xfff0;

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Uncertainty {
    pub place: Place,
    /// The construct whose result is unknown, or the name of an unset variable. It never contains a value, which may be
    /// a secret.
    pub what: String,
}

/// The meaning of a sentinel character in a value.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Mark {
    /// Stands for unknown text.
    Unknown(usize),
    /// Stands for an unset variable, which expands to nothing.
    Unset(usize),
}

impl Mark {
    pub(crate) fn of(c: char) -> Option<Mark> {
        let unset = u32::from(c).checked_sub(UNSET).map(|index| Mark::Unset(index as usize));
        unset.or(u32::from(c).checked_sub(UNKNOWN).map(|index| Mark::Unknown(index as usize)))
    }

    fn text(self) -> String {
        let number = match self {
            Mark::Unknown(index) => UNKNOWN + index as u32,
            Mark::Unset(index) => UNSET + index as u32,
        };
        char::from_u32(number).into_iter().collect()
    }
}

/// A value without its marks.
pub(crate) fn without_marks(value: &str) -> String {
    value.chars().filter(|c| Mark::of(*c).is_none()).collect()
}

/// The first part of a value that is not known: its offset and its uncertainty.
pub(crate) fn unknown(value: &str) -> Option<(usize, usize)> {
    value
        .char_indices()
        .find_map(|(at, c)| if let Mark::Unknown(uncertainty) = Mark::of(c)? { Some((at, uncertainty)) } else { None })
}

/// The value of a variable (`None` after `unset`), and the location of the last assignment.
pub(crate) type Assigned = (Option<String>, Place);

/// One way through the scripts.
#[derive(Clone, Default, Debug)]
pub(crate) struct ExecutionPath {
    pub variables: BTreeMap<String, Assigned>,
    /// For each condition with an unknown result: the index of its uncertainty, and the result that was assumed.
    pub guesses: Vec<(usize, bool)>,
    /// The uncertainties of the commands that may have set any variable, such as `eval`.
    pub untracked_commands: Vec<usize>,
    has_exited: bool,
}

/// The result of interpreting the scripts.
#[derive(Default, Debug)]
pub(crate) struct Interpretation {
    /// Never empty.
    pub executions: Vec<ExecutionPath>,
    pub uncertainties: Vec<Uncertainty>,
    /// Constructs that bash would complain of, or read differently.
    pub warnings: Vec<Uncertainty>,
    /// The text of each file that was read.
    pub texts: BTreeMap<PathBuf, String>,
}

/// Sources those of `files` that exist. `predefined` are variables beside those of the environment, and win over them.
pub(crate) fn interpret_scripts(
    files: &[PathBuf],
    predefined: &[(&str, String)],
    outside: &dyn Outside,
) -> Interpretation {
    let mut run = Run::new(predefined, outside);
    let (mut executions, mut guesses) = (Vec::new(), Vec::new());
    loop {
        let mut execution = run.once(files, guesses);
        // Choose the guesses for the next path, like counting in binary: drop the trailing `true`s, and turn the last
        // `false` into `true`. If no `false` is left, all paths have been explored.
        guesses = execution.guesses.iter().map(|(_, outcome)| *outcome).collect();
        while guesses.pop_if(|outcome| *outcome).is_some() {}
        let is_last = guesses.last_mut().map(|outcome| *outcome = true).is_none();
        let is_too_many = !is_last && executions.len() + 1 == EXECUTIONS_MAX;
        // The unexplored paths could set any variable. Blame the first unknown condition for that.
        execution
            .untracked_commands
            .extend(execution.guesses.first().filter(|_| is_too_many).map(|(uncertainty, _)| *uncertainty));
        executions.push(execution);
        if is_last || is_too_many {
            break;
        }
    }
    // Drop the paths that end in `exit`, because no server would have started on them. Keep those on which the
    // interpreter lost track, so that their uncertainties are reported.
    if executions.iter().any(|execution| !execution.has_exited) {
        executions.retain(|execution| !execution.has_exited || !execution.untracked_commands.is_empty());
    }
    Interpretation { executions, ..run.interpretation }
}
