//! Interprets the commands of a shell script such as java.env, to find the variables that it sets. Starts no program.
//!
//! An uncertainty is passed around as an index into `Interpretation::uncertainties`. Each execution takes one path, by
//! guessing the unknown conditions.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use ringkeeper_wire::base::saved;

use super::syntax::{self, Command, Piece, Script, Word};
use super::{
    Assigned, ExecutionPath, Interpretation, Mark, UNCERTAINTIES_MAX, Uncertainty, unknown, without_marks, words,
};
use crate::{Outside, Place};

/// The maximum number of commands executed in all executions together.
const STEPS_MAX: usize = 200_000;
/// The maximum nesting of commands, functions and sourced files.
const DEPTH_MAX: usize = 100;
/// A loop whose end is unknown is followed this many times, enough to show what it appends.
const GUESSED_ITERATIONS: usize = 2;

/// Whether a command succeeds. `Err` means unknown, and holds the index of the uncertainty.
pub(super) type Status = Result<bool, usize>;

/// A pending jump, which skips the following commands.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Jump {
    Break,
    Continue,
    Return,
    Exit,
}

pub(super) struct Run<'a> {
    pub outside: &'a dyn Outside,
    /// Predefined variables, which override the environment.
    predefined: &'a [(&'a str, String)],
    /// The uncertainties, warnings and file contents of all executions so far.
    pub interpretation: Interpretation,
    /// The execution that is being run.
    pub execution: ExecutionPath,
    /// The guesses to use for the first unknown conditions of this execution. Later conditions are guessed false.
    planned_guesses: Vec<bool>,
    /// The cached results of [`Run::load`].
    scripts: BTreeMap<PathBuf, Result<Rc<Script>, Status>>,
    functions: BTreeMap<String, (PathBuf, Rc<Script>)>,
    /// The arguments of the running function.
    pub arguments: Option<Vec<String>>,
    shadowed_variables: Vec<(String, Option<Assigned>)>,
    /// The output so far, for `$(...)`.
    pub output: String,
    pub file: PathBuf,
    line: usize,
    /// The status of the last command, like `$?`.
    status: Status,
    jump: Option<Jump>,
    steps: usize,
    depth: usize,
}

fn is_assignment(word: &Word) -> bool {
    matches!(word.first(), Some((Piece::Text(text), false)) if syntax::assignment(text).is_some())
}

impl<'a> Run<'a> {
    pub(super) fn new(predefined: &'a [(&'a str, String)], outside: &'a dyn Outside) -> Run<'a> {
        Run {
            outside,
            predefined,
            interpretation: Interpretation::default(),
            execution: ExecutionPath::default(),
            planned_guesses: Vec::new(),
            scripts: BTreeMap::new(),
            functions: BTreeMap::new(),
            arguments: None,
            shadowed_variables: Vec::new(),
            output: String::new(),
            file: PathBuf::new(),
            line: 0,
            status: Ok(true),
            jump: None,
            steps: 0,
            depth: 0,
        }
    }

    /// Runs all files once with `planned_guesses`, and returns that execution.
    pub(super) fn once(&mut self, files: &[PathBuf], planned_guesses: Vec<bool>) -> ExecutionPath {
        (self.planned_guesses, self.jump) = (planned_guesses, None);
        self.functions.clear();
        for file in files {
            (self.file, self.line) = (file.clone(), 0);
            _ = self.source(file);
        }
        ExecutionPath { has_exited: self.jump.is_some(), ..std::mem::take(&mut self.execution) }
    }

    fn at_current_line(&self, what: &str) -> Uncertainty {
        let file = self.file.clone();
        Uncertainty {
            place: if self.line == 0 { Place::File(file) } else { Place::Line { file, line: self.line } },
            what: what.into(),
        }
    }

    /// Records an uncertainty at the current line, unless it is already known, and returns its index.
    pub(super) fn uncertainty(&mut self, what: &str) -> usize {
        let (uncertainty, uncertainties) = (self.at_current_line(what), &mut self.interpretation.uncertainties);
        uncertainties.iter().position(|known| *known == uncertainty).unwrap_or_else(|| {
            uncertainties.truncate(UNCERTAINTIES_MAX);
            uncertainties.push(uncertainty);
            uncertainties.len() - 1
        })
    }

    /// Records that any variable may have changed.
    pub(super) fn mark_variables_unknown(&mut self, uncertainty: usize) -> Status {
        if !self.execution.untracked_commands.contains(&uncertainty) {
            self.execution.untracked_commands.push(uncertainty);
        }
        Err(uncertainty)
    }

    pub(super) fn give_up(&mut self, what: &str) -> Status {
        let uncertainty = self.uncertainty(what);
        self.mark_variables_unknown(uncertainty)
    }

    fn warn(&mut self, what: &str) {
        let warning = self.at_current_line(what);
        if !self.interpretation.warnings.contains(&warning) {
            self.interpretation.warnings.push(warning);
        }
    }

    /// Returns the status if it is known. Otherwise takes the next planned guess, and records it in the execution.
    pub(super) fn known_or_guess(&mut self, status: Status) -> bool {
        status.unwrap_or_else(|uncertainty| {
            let outcome = self.planned_guesses.get(self.execution.guesses.len()) == Some(&true);
            self.execution.guesses.push((uncertainty, outcome));
            outcome
        })
    }

    pub(super) fn get(&self, name: &str) -> Option<String> {
        let predefined = || self.predefined.iter().find(|it| it.0 == name).map(|it| it.1.clone());
        match self.execution.variables.get(name) {
            Some((value, _)) => value.clone(),
            None => predefined().or_else(|| self.outside.variable(name)).map(|value| without_marks(&value)),
        }
    }

    pub(super) fn set(&mut self, name: &str, value: Option<String>) {
        self.execution.variables.insert(name.to_owned(), (value, self.at_current_line("").place));
    }

    /// Reads and parses a file. If there is no script to run, the result is:
    ///
    /// - `Err(Ok(false))`: the file does not exist.
    /// - `Err(Ok(true))`: the file cannot be parsed, but sets no flags and can be skipped.
    /// - `Err(Err(uncertainty))`: the file cannot be read or parsed, and may set flags.
    fn load(&mut self, file: &Path) -> Result<Rc<Script>, Status> {
        let bytes = match self.outside.read(file) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Err(Ok(false)),
            read => read.map_err(|error| Err(self.uncertainty(&format!("the file cannot be read ({error})"))))?,
        };
        let mark = saved::byte_order_mark(&bytes).map(|mark| mark.to_string());
        if let Some(odd_encoding) = mark.or(bytes.contains(&b'\r').then(|| "has carriage returns".to_owned())) {
            self.warn(&format!(
                "the file {odd_encoding}, which a shell would misread; ringkeeper reads it as intended"
            ));
        }
        let text = without_marks(&saved::text(&bytes));
        self.interpretation.texts.insert(file.into(), text.clone());
        // A NUL byte counts as a syntax error in its line.
        let nul_line = text.find('\0').map(|at| text[..at].matches('\n').count() + 1);
        nul_line.map_or_else(|| syntax::parse(&text), Err).map(Rc::new).map_err(|line| {
            self.line = line;
            const WHAT: &str = "this shell syntax is invalid or not supported";
            // A file that cannot be parsed matters only if it might set flags or run other code.
            if ["FLAGS", "-D", "source", ". ", "eval", "\0"].iter().any(|it| text.contains(it)) {
                return Err(self.uncertainty(WHAT));
            }
            self.warn(&format!("{WHAT}; the file has no flags, and is ignored"));
            Ok(true)
        })
    }

    /// Runs a file, like the shell's `source`. Returns `None` if the file does not exist.
    fn source(&mut self, file: &Path) -> Option<Status> {
        let before = (std::mem::replace(&mut self.file, file.into()), std::mem::take(&mut self.line));
        let script = self.scripts.get(file).cloned().unwrap_or_else(|| self.load(file));
        self.scripts.insert(file.into(), script.clone());
        let status = match script {
            Ok(script) => Some(self.script(&script)),
            Err(Err(uncertainty)) => Some(self.mark_variables_unknown(uncertainty)),
            Err(Ok(exists)) => exists.then_some(Ok(false)),
        };
        // A `return` ends only this file. An `exit` stays pending.
        self.jump.take_if(|jump| *jump != Jump::Exit);
        (self.file, self.line) = before;
        status
    }

    pub(super) fn script(&mut self, script: &Script) -> Status {
        let mut status = Ok(true);
        for (line, command) in script {
            if self.jump.is_some() {
                break;
            }
            (self.line, self.steps, self.depth) = (*line, self.steps + 1, self.depth + 1);
            status = if self.steps > STEPS_MAX || self.depth > DEPTH_MAX {
                self.jump = Some(Jump::Exit);
                self.give_up("the script does not terminate")
            } else {
                self.command(command)
            };
            (self.status, self.depth) = (status, self.depth - 1);
            if self.output.len() > words::VALUE_BYTES_MAX {
                self.output = Mark::Unknown(self.uncertainty("the output is too long")).text();
            }
        }
        status
    }

    /// Runs `script` in a subshell.
    pub(super) fn subshell(&mut self, script: &Script) -> Status {
        let before = (
            self.execution.variables.clone(),
            self.functions.clone(),
            self.execution.untracked_commands.len(),
            self.line,
        );
        let status = self.script(script);
        // `untracked_commands` lists the commands, such as `eval`, that may have set any variable. A subshell cannot
        // change its parent's variables, so remove its entries. They only make its output and status unknown.
        let untracked = self.execution.untracked_commands.split_off(before.2).first().copied();
        self.output.extend(untracked.map(|uncertainty| Mark::Unknown(uncertainty).text()));
        (self.execution.variables, self.functions, self.line, self.jump) = (before.0, before.1, before.3, None);
        self.status = untracked.map_or(status, Err);
        self.status
    }

    fn condition_holds(&mut self, condition: &Script) -> bool {
        let status = self.script(condition);
        self.known_or_guess(status)
    }

    /// One round of a loop. Returns whether the loop goes on.
    fn run_iteration(&mut self, body: &Script) -> bool {
        _ = self.script(body);
        let jump = self.jump.take_if(|jump| matches!(jump, Jump::Break | Jump::Continue));
        jump != Some(Jump::Break) && self.jump.is_none()
    }

    fn command(&mut self, command: &Command) -> Status {
        match command {
            Command::Simple { words, input } => return self.simple(words, input.as_ref()),
            Command::Test(words) => return self.extended_test(words),
            Command::If(arms) => {
                return arms
                    .iter()
                    .find(|(condition, _)| self.condition_holds(condition))
                    .map_or(Ok(true), |arm| self.script(&arm.1));
            }
            Command::Case(word, arms) => {
                let value = self.expand(word);
                let mut fits = |pattern: &Word| {
                    let status = words::matches(&self.pattern(pattern), &value);
                    self.known_or_guess(status)
                };
                return arms.iter().find(|arm| arm.0.iter().any(&mut fits)).map_or(Ok(true), |arm| self.script(&arm.1));
            }
            Command::For(name, words, body) => {
                for value in self.fields(words) {
                    // An unknown word may expand to nothing, so whether its iteration runs is a guess.
                    let exists =
                        self.known_or_guess(unknown(&value).map_or(Ok(true), |(_, uncertainty)| Err(uncertainty)));
                    self.set(name, Some(value));
                    if exists && !self.run_iteration(body) {
                        break;
                    }
                }
            }
            Command::Loop(is_while, condition, body) => {
                let mut guessed = 0;
                while guessed < GUESSED_ITERATIONS && self.jump.is_none() {
                    let before = self.execution.guesses.len();
                    if self.condition_holds(condition) != *is_while || !self.run_iteration(body) {
                        break;
                    }
                    guessed += usize::from(self.execution.guesses.len() > before);
                }
            }
            Command::Group(script) => return self.script(script),
            Command::Subshell(script) => return self.subshell(script),
            Command::Pipe => return self.external_program("a pipeline"),
            Command::Function(name, body) => _ = self.functions.insert(name.clone(), (self.file.clone(), body.clone())),
            Command::Not(script) => return self.script(script).map(|outcome| !outcome),
            Command::Chain(first, wanted, second) => {
                return if self.condition_holds(first) == *wanted { self.script(second) } else { Ok(!wanted) };
            }
        }
        Ok(true)
    }

    /// Stands in for an external program, whose status and output are unknown.
    fn external_program(&mut self, name: &str) -> Status {
        let uncertainty = self.uncertainty(&format!("{name} is not run"));
        self.output += &Mark::Unknown(uncertainty).text();
        Err(uncertainty)
    }

    /// A local assignment is undone when its function returns.
    fn assign(&mut self, word: &Word, is_local: bool) {
        let whole = self.expand(word);
        self.assign_text(&whole, is_local);
    }

    /// Applies `NAME=value` or `NAME+=value`. A bare `NAME` declares an empty variable if it is local, and otherwise
    /// changes nothing, as in `export NAME`.
    fn assign_text(&mut self, text: &str, is_local: bool) {
        let (name, appends, value) = syntax::assignment(text).unwrap_or((text, !is_local, ""));
        if let Some((_, uncertainty)) = unknown(name) {
            _ = self.mark_variables_unknown(uncertainty);
        } else if is_local || name != text {
            self.shadowed_variables
                .extend(is_local.then(|| (name.to_owned(), self.execution.variables.get(name).cloned())));
            let before = self.get(name).filter(|_| appends).unwrap_or_default();
            let whole = self.bounded(before + value);
            self.set(name, Some(whole));
        }
    }

    /// Restores the variables that have been shadowed since `shadowed_variables` had the length `from`.
    fn restore_shadowed(&mut self, from: usize) {
        for (name, before) in self.shadowed_variables.split_off(from).into_iter().rev() {
            self.execution.variables.remove(&name);
            self.execution.variables.extend(before.map(|before| (name, before)));
        }
    }

    fn simple(&mut self, words: &[Word], input: Option<&Word>) -> Status {
        let (assignments, words) = words.split_at(words.iter().take_while(|word| is_assignment(word)).count());
        let shadowed_variables = self.shadowed_variables.len();
        let has_output = assignments.iter().flatten().any(|(piece, _)| matches!(piece, Piece::Output(_)));
        // Assignments in front of a command apply only to that command.
        assignments.iter().for_each(|word| self.assign(word, !words.is_empty()));
        let Some((first, arguments)) = words.split_first() else {
            // There is no command. `$(< file)` reads the file, and `A=$(command)` has the status of that command.
            let file = input.map(|file| self.expand(file));
            return file.map_or(if has_output { self.status } else { Ok(true) }, |file| self.cat(&[file]));
        };
        let mut fields = self.fields(std::slice::from_ref(first));
        if let Some(name @ ("export" | "readonly" | "declare" | "typeset" | "local")) = fields.first().map(|it| &**it) {
            let is_local = self.arguments.is_some() && !["export", "readonly"].contains(&name);
            for word in arguments {
                if is_assignment(word) {
                    self.assign(word, is_local);
                } else {
                    let texts = self.fields(std::slice::from_ref(word));
                    texts.iter().filter(|it| !it.starts_with('-')).for_each(|it| self.assign_text(it, is_local));
                }
            }
            return Ok(true);
        }
        fields.extend(self.fields(arguments));
        let status = fields.split_first().map_or(Ok(true), |(name, arguments)| self.call(name, arguments));
        self.restore_shadowed(shadowed_variables);
        status
    }

    /// Runs a function or an emulated command. Anything else is an external program with an unknown result.
    fn call(&mut self, name: &str, arguments: &[String]) -> Status {
        let first = arguments.first().map_or("", String::as_str);
        if let Some((file, body)) = self.functions.get(name).cloned() {
            let before = (self.arguments.replace(arguments.to_vec()), std::mem::replace(&mut self.file, file));
            let status = self.script(&body);
            self.jump.take_if(|jump| *jump != Jump::Exit);
            (self.arguments, self.file) = before;
            return status;
        }
        match (name, unknown(first)) {
            ("true" | ":" | "umask" | "ulimit" | "shopt", _) => {}
            ("false", _) => return Ok(false),
            ("test", _) => return self.test(arguments),
            ("[", _) => return self.test(&arguments[..arguments.len().saturating_sub(1)]),
            ("break", _) => self.jump = Some(Jump::Break),
            ("continue", _) => self.jump = Some(Jump::Continue),
            ("exit" | "return", _) => {
                self.jump = Some(if name == "exit" { Jump::Exit } else { Jump::Return });
                return if first.is_empty() {
                    self.status
                } else {
                    words::matches(&words::literal_pattern("0"), first)
                };
            }
            ("unset" | "." | "source", Some((_, uncertainty))) => return self.mark_variables_unknown(uncertainty),
            ("unset", _) if first != "-f" => arguments.iter().for_each(|name| self.set(name, None)),
            ("." | "source", _) => {
                return self.source(Path::new(&without_marks(first))).unwrap_or_else(|| {
                    self.warn(&format!("there is no file {}", without_marks(first)));
                    Ok(false)
                });
            }
            ("eval" | "builtin" | "mapfile" | "readarray", _) => {
                return self.give_up(&format!("`{name}` is not supported"));
            }
            // For `$(cd FOLDER && pwd)`.
            ("cd", None) if first.starts_with('/') && arguments.len() == 1 => self.set("PWD", Some(first.to_owned())),
            ("cd", _) => {
                let uncertainty = self.uncertainty("`cd` is not supported");
                self.set("PWD", Some(Mark::Unknown(uncertainty).text()));
            }
            ("pwd", _) if self.execution.variables.contains_key("PWD") => {
                self.output += &self.get("PWD").unwrap_or_default()
            }
            ("set", _) if self.arguments.is_none() => {}
            ("shift", _) => {
                self.arguments.iter_mut().for_each(|all| _ = all.drain(..all.len().min(first.parse().unwrap_or(1))))
            }
            ("read" | "printf" | "let", _) if name != "printf" || first == "-v" => {
                let uncertainty = self.uncertainty(&format!("`{name}` is not supported"));
                arguments
                    .iter()
                    .for_each(|it| self.set(&it[..syntax::name_bytes(it)], Some(Mark::Unknown(uncertainty).text())));
                return Err(uncertainty);
            }
            ("echo", _) if !["-n", "-e"].contains(&first) => self.output += &(arguments.join(" ") + "\n"),
            ("cat", _) if !arguments.is_empty() && !first.starts_with('-') => return self.cat(arguments),
            ("dirname", None) if first.len() > 1 && first.contains('/') => {
                self.output += &Path::new(&without_marks(first)).parent().unwrap_or(Path::new("/")).to_string_lossy();
            }
            // Show only a plain name in messages. Anything else could be a part of a secret.
            _ if name.chars().all(|c| c.is_ascii_lowercase()) => return self.external_program(&format!("`{name}`")),
            _ => return self.external_program("a program"),
        }
        Ok(true)
    }

    fn cat(&mut self, files: &[String]) -> Status {
        for file in files {
            let read = Some(file)
                .filter(|it| unknown(it).is_none())
                .map(|it| self.outside.read(Path::new(&without_marks(it))));
            let Some(Ok(bytes)) = read else {
                let uncertainty = self.uncertainty("a file that this line reads cannot be read");
                self.output += &Mark::Unknown(uncertainty).text();
                return Err(uncertainty);
            };
            self.output += &without_marks(&saved::text(&bytes));
        }
        Ok(true)
    }
}
