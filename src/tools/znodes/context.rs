//! The state of a command that works on znodes: the session, the current znode, and the confirmation of changes.

use std::cell::RefCell;
use std::fmt::Display;
use std::io::{self, IsTerminal};
use std::rc::Rc;

use clap::Args;
use ringkeeper_client::{Client, Options, State};
use ringkeeper_history::undo::quoted;

use super::given::GivenConnection;
use super::paths;
use crate::ensemble::Ensemble;
use crate::error::{Form, Kind, Outcome};
use crate::output::{Cell, Format, Output, ask, note};

#[derive(Clone, Copy, Debug, Args)]
pub(crate) struct CommonFlags {
    /// Output format [default: table on a terminal, plain in a pipe]
    #[arg(short, long, global = true, value_enum, value_name = "FORM", help_heading = "General")]
    pub output: Option<Format>,
    /// Print JSON, one object per line; the same as --output json
    #[arg(long, global = true, conflicts_with = "output", help_heading = "General")]
    pub json: bool,
    /// Do not ask for confirmation
    #[arg(short, long, global = true, help_heading = "General")]
    pub yes: bool,
    /// Show what would change, and change nothing
    #[arg(long, global = true, help_heading = "General")]
    pub dry_run: bool,
}

impl CommonFlags {
    pub(crate) fn format(self) -> Option<Format> {
        self.json.then_some(Format::Json).or(self.output)
    }

    pub(crate) fn error_form(self) -> Form {
        if self.format() == Some(Format::Json) { Form::Json } else { Form::Text }
    }

    /// The options of one line, on top of those of the whole shell.
    pub(crate) fn over(self, base: CommonFlags) -> CommonFlags {
        CommonFlags {
            output: self.format().or(base.format()),
            json: false,
            yes: self.yes || base.yes,
            dry_run: self.dry_run || base.dry_run,
        }
    }
}

pub(crate) struct Context {
    pub options: Options,
    pub admin: Option<String>,
    pub given: GivenConnection,
    pub flags: CommonFlags,
    pub cwd: String,
    pub previous_cwd: String,
    pub is_interactive: bool,
    /// The commands come from a pipe or a file. They continue if standard output closes, because a later command may
    /// write.
    pub is_script: bool,
    /// Made by the first command that needs it.
    pub session: RefCell<Option<Rc<Client>>>,
}

impl Context {
    pub(crate) fn with(options: Options, admin: Option<String>, flags: CommonFlags) -> Context {
        Context {
            options,
            admin,
            given: GivenConnection::default(),
            flags,
            cwd: "/".to_owned(),
            previous_cwd: "/".to_owned(),
            is_interactive: false,
            is_script: false,
            session: RefCell::default(),
        }
    }

    /// Returns the session, and opens it on first use. At the prompt, an expired session is replaced. A script keeps
    /// the expired session and fails, because it may rely on its ephemeral znodes.
    pub(crate) fn client(&self) -> Outcome<Rc<Client>> {
        let mut session = self.session.borrow_mut();
        if session.take_if(|client| self.is_interactive && matches!(client.status().state, State::Ended(_))).is_some() {
            note("The session has ended, and its ephemeral znodes with it. Opening a new session.");
        }
        match &*session {
            Some(client) => Ok(client.clone()),
            None => Ok(session.insert(Rc::new(Client::connect_in_order(&self.options)?)).clone()),
        }
    }

    pub(crate) fn ensemble(&self) -> Result<Ensemble, String> {
        Ensemble::new(self.options.clone(), self.admin.as_deref())
    }

    pub(crate) fn path(&self, typed: &str) -> Outcome<String> {
        paths::resolve(&self.cwd, typed)
    }

    pub(crate) fn out(&self) -> Output {
        Output::new(self.flags.format()).fails_on_closed_pipe(!self.is_script)
    }

    /// A command of the shell, as the user can run it from where this one was typed.
    pub(crate) fn command(&self, words: impl IntoIterator<Item = impl AsRef<str>>) -> String {
        let words = words.into_iter().map(|word| quoted(word.as_ref()));
        let line = Vec::from_iter(words.chain(self.flags.yes.then(|| "--yes".to_owned()))).join(" ");
        if self.is_interactive { line } else { format!("ringkeeper shell {line}{}", self.given) }
    }

    /// Every write must be checked here first. Fails under `--read-only`, and returns false in a dry run.
    pub(crate) fn may_write<'a>(&self, changes: impl IntoIterator<Item = (&'a str, impl Display)>) -> Outcome<bool> {
        if self.options.accepts_read_only && !self.flags.dry_run {
            return Err(Kind::Denied.because("this shell was started with --read-only"));
        }
        self.proceed_unless_dry_run(changes)
    }

    /// Returns true, except in a dry run. A dry run prints the changes, each a verb and a path, and returns false.
    pub(crate) fn proceed_unless_dry_run<'a>(
        &self,
        changes: impl IntoIterator<Item = (&'a str, impl Display)>,
    ) -> Outcome<bool> {
        if self.flags.dry_run {
            let rows = changes.into_iter().map(|(verb, path)| vec![Cell::text(verb), Cell::text(path)]);
            self.out().table(&["would", "path"], &rows.collect::<Vec<_>>())?;
        }
        Ok(!self.flags.dry_run)
    }

    /// Shows the effect of a dangerous change, and asks.
    pub(crate) fn confirm(&self, effect: impl FnOnce() -> String) -> Outcome {
        if self.flags.yes {
            return Ok(());
        }
        note(&effect());
        if !io::stdin().is_terminal() {
            return Err(Kind::Usage.because("nothing was changed; add --yes to go on, or --dry-run to see each change"));
        }
        let answer = ask("Go on? [y/N] ")?;
        if matches!(answer.trim().to_lowercase().as_str(), "y" | "yes") {
            return Ok(());
        }
        Err(Kind::Usage.because("nothing was changed"))
    }
}
