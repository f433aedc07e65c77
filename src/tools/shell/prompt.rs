//! Many commands in one session: typed at the prompt, or read from standard input.

use std::io::{self, BufRead, Write};
use std::ops::ControlFlow;
use std::path::PathBuf;
use std::rc::Rc;
use std::{env, fs};

use clap::{CommandFactory, Parser, Subcommand};
use ringkeeper_auth::sasl::User;
use ringkeeper_client::{Client, Login, Options, State};
use ringkeeper_wire::base::saved;
use rustix::termios::{self, LocalModes, OptionalActions};
use rustyline::error::ReadlineError;
use rustyline::history::{FileHistory, History};

use super::args::Command;
use super::complete::{self, Completion, escape};
use crate::error::{CommandError, Explain, Form, Kind, Outcome};
use crate::output::{Cell, Output, Style, has_lost_reader, note};
use crate::signals::{self, SignalGuard};
use crate::text::sanitize;
use crate::znodes::context::{CommonFlags, Context};

#[derive(Parser)]
#[command(name = "", no_binary_name = true, about = None, override_usage = "COMMAND [OPTIONS] [ARGUMENTS]")]
#[command(
    after_help = "`help COMMAND` shows details. Tab completes, the right arrow accepts a hint, Ctrl-R searches earlier commands."
)]
struct PromptLine {
    #[command(subcommand)]
    action: PromptCommand,
    #[command(flatten)]
    flags: CommonFlags,
}

#[derive(Subcommand)]
enum PromptCommand {
    #[command(flatten)]
    Command(Box<Command>),
    /// Go to another znode; - is the previous one
    Cd {
        #[arg(default_value = "/")]
        path: String,
    },
    /// Print the current znode
    Pwd,
    /// Open a session with other servers
    Connect { servers: String },
    /// Open a session as this user; prompts for the password
    Login {
        user: String,
        /// Use SASL DIGEST-MD5 instead of the digest scheme
        #[arg(long)]
        sasl: bool,
    },
    /// Leave the shell
    #[command(visible_alias = "quit")]
    Exit,
}

/// Quotes, escapes and comments are those of sh.
pub(super) fn split(line: &str) -> Outcome<Vec<String>> {
    shlex::split(line).ok_or_else(|| Kind::Usage.because("a quote is not closed"))
}

/// `None` if there is nothing more to do: the line is empty, or has asked for help.
fn parse(text: &str, form: Form) -> Outcome<Option<PromptLine>> {
    let words = split(text)?;
    if words.is_empty() {
        return Ok(None);
    }
    // Reject shell operators. Otherwise `set /a > file` could store ">" as a value.
    if words
        .iter()
        .any(|word| ["|", ">", ">>", "<", "&&", ";"].contains(&word.as_str()) && text.contains(&format!(" {word} ")))
    {
        return Err(Kind::Usage.because(
            "pipes and redirections do not work here; use them in your own shell: ringkeeper shell COMMAND | ...",
        ));
    }
    PromptLine::try_parse_from(words).map(Some).or_else(|error| {
        let error = super::zkcli_hints::with_zkcli_hint(error);
        if error.use_stderr() && form != Form::Text {
            return Err(Kind::Usage.because(error.to_string().trim_start_matches("error: ").trim_end()));
        }
        ringkeeper_sys::output::ignore_closed_pipe(error.print())?;
        if error.use_stderr() { Err(CommandError::silent(Kind::Usage as u8)) } else { Ok(None) }
    })
}

/// Executes one line. `shell_flags` has the flags of the whole shell, to which the line can add. Returns `Break` for
/// `exit`.
fn perform(shell: &mut Context, line: Option<PromptLine>, shell_flags: CommonFlags) -> Outcome<ControlFlow<()>> {
    let Some(PromptLine { action, flags }) = line else { return Ok(ControlFlow::Continue(())) };
    shell.flags = flags.over(shell_flags);
    match action {
        PromptCommand::Command(command) => super::execute(shell, *command)?,
        PromptCommand::Cd { path } => {
            let path = shell.path(if path == "-" { &shell.previous_cwd } else { &path })?;
            shell.client()?.stat(&path, false).wait().about(&path)?;
            shell.previous_cwd = std::mem::replace(&mut shell.cwd, path);
        }
        PromptCommand::Pwd => shell.out().row(&["path"], &[Cell::text(&shell.cwd)])?,
        PromptCommand::Connect { servers } => {
            let new = Options::new(&servers).map_err(|why| Kind::Usage.because(why))?;
            replace_session(shell, Options { servers: new.servers, chroot: new.chroot, ..shell.options.clone() })?;
            shell.given.set_servers(&servers);
            (shell.cwd, shell.admin) = ("/".to_owned(), None);
        }
        PromptCommand::Login { user, sasl } => {
            let user = User::new(&user, &ask_password()?);
            let login = Some(if sasl { Login::Sasl(user) } else { Login::Digest(user) });
            replace_session(shell, Options { login, ..shell.options.clone() })?;
        }
        PromptCommand::Exit => return Ok(ControlFlow::Break(())),
    }
    Ok(ControlFlow::Continue(()))
}

/// Replaces the session. Keeps the old session if connecting fails.
fn replace_session(shell: &mut Context, options: Options) -> Outcome {
    shell.session.replace(Some(Rc::new(Client::connect_in_order(&options)?)));
    shell.options = options;
    Ok(())
}

fn ask_password() -> Outcome<String> {
    let before = termios::tcgetattr(io::stdin())
        .map_err(|_| Kind::Usage.because("login needs a terminal; a script takes --user"))?;
    let (mut no_echo, mut password) = (before.clone(), String::new());
    no_echo.local_modes = (no_echo.local_modes - LocalModes::ECHO) | LocalModes::ECHONL;
    let set = |modes| termios::tcsetattr(io::stdin(), OptionalActions::Now, modes).map_err(io::Error::from);
    set(&no_echo)?;
    let read = write!(io::stderr(), "Password: ").and_then(|()| io::stdin().read_line(&mut password));
    set(&before).and(read)?;
    signals::check()?;
    Ok(password.trim_end_matches('\n').to_owned())
}

/// Reads a script from standard input without reading ahead, and without keeping it locked. A command such as `txn` can
/// then read the following lines itself.
#[derive(Default)]
struct SharedInput(io::Cursor<Vec<u8>>);

impl io::Read for SharedInput {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.fill_buf()?;
        self.0.read(buffer)
    }
}

impl BufRead for SharedInput {
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        if self.0.fill_buf()?.is_empty() {
            self.0 = io::Cursor::default();
            io::stdin().lock().read_until(b'\n', self.0.get_mut())?;
        }
        self.0.fill_buf()
    }

    fn consume(&mut self, count: usize) {
        self.0.consume(count);
    }
}

/// A script continues after its output pipe has closed, because it may still have writes to make. But an endless
/// script, as in `yes ls | ringkeeper shell | head`, must stop. So with a closed pipe, a script may run only this many
/// commands in a row that write nothing.
const UNREAD_RESULTS_MAX: usize = 100;

/// Stops at the first command that fails.
pub(super) fn read_script(shell: &mut Context) -> Outcome {
    shell.is_script = true;
    let (shell_flags, mut unread) = (shell.flags, 0);
    let is_file = fs::metadata("/dev/stdin").is_ok_and(|it| it.is_file());
    for (number, text) in (1u64..).zip(saved::lines(SharedInput::default())) {
        let location = format!("line {number}");
        shell.flags = shell_flags;
        let line = parse(&text?, shell_flags.error_form()).about(&location)?;
        // A script in a regular file is finite, so it needs no limit.
        if let Some(line) = line.as_ref().filter(|_| !is_file && has_lost_reader()) {
            unread = if matches!(&line.action, PromptCommand::Command(it) if it.writes()) { 0 } else { unread + 1 };
        }
        if unread > UNREAD_RESULTS_MAX {
            note(&format!("The script stops at {location}, because nobody reads its output."));
            return Err(io::Error::from(io::ErrorKind::BrokenPipe).into());
        }
        if perform(shell, line, shell_flags).about(location)?.is_break() {
            break;
        }
    }
    Ok(())
}

pub(super) fn run_interactive(shell: &mut Context) -> Outcome {
    shell.is_interactive = true;
    print_banner(&*shell.client()?);
    let (shell_flags, mut grammar, mut editor) = (shell.flags, PromptLine::command(), complete::editor()?);
    grammar.build();
    let (grammar, file) = (Rc::new(grammar), history_file());
    // The in-memory history has whole lines. The optional history file gets them with secrets removed.
    let mut redacted_history = FileHistory::with_config(&complete::config()?);
    let _ = file.as_ref().map(|file| editor.load_history(file));
    loop {
        editor.set_helper(Some(Completion::new(
            grammar.clone(),
            shell.session.borrow().as_ref(),
            Some(shell.cwd.clone()),
        )));
        let typed = match editor.readline(&prompt(shell)) {
            Err(ReadlineError::Interrupted) => continue,
            Err(ReadlineError::Eof) => return Ok(()),
            typed => typed?,
        };
        // Several lines can be pasted at once.
        for text in typed.lines() {
            editor.add_history_entry(text)?;
            let line = parse(text, Form::Text);
            if let (Some(file), Ok(Some(line))) = (&file, &line)
                && !text.starts_with(' ')
            {
                let _ = redacted_history
                    .add(&without_secrets(&line.action, text))
                    .and_then(|_| redacted_history.append(file));
            }
            let _signal_guard = SignalGuard::interrupt();
            match line.and_then(|line| perform(shell, line, shell_flags)) {
                Ok(ControlFlow::Break(())) => return Ok(()),
                Ok(ControlFlow::Continue(())) => {}
                Err(failure) => {
                    if failure.report(Form::Text) > 128 {
                        // A code above 128 means a signal. Start a new line after the ^C that the terminal has printed.
                        note("");
                    }
                    break;
                }
            }
        }
    }
}

/// Returns the line to save in the history file. Values, patterns, ACLs and program arguments may be secrets, so they
/// are removed. An empty result means that nothing is saved.
fn without_secrets(action: &PromptCommand, text: &str) -> String {
    let PromptCommand::Command(command) = action else { return text.to_owned() };
    match &**command {
        Command::Create(args) => format!("create {} ", escape(&args.node.path)),
        Command::Set(args) => format!("set {} ", escape(&args.path)),
        Command::Put(args) => format!("put {} ", escape(&args.path)),
        Command::Acl(args) if !args.entries.is_empty() => format!("acl {} ", escape(&args.path)),
        Command::Watch(args) if !args.program.is_empty() => String::new(),
        Command::Txn { .. } | Command::Grep(_) | Command::Lock(_) | Command::Elect(_) => String::new(),
        _ => text.to_owned(),
    }
}

fn history_file() -> Option<PathBuf> {
    let state = env::var_os("XDG_STATE_HOME").filter(|dir| !dir.is_empty()).map(PathBuf::from);
    let dir = state.or_else(|| Some(env::home_dir()?.join(".local/state")))?.join("ringkeeper");
    fs::create_dir_all(&dir).ok().map(|()| dir.join("history"))
}

fn print_banner(client: &Client) {
    let Some(server) = client.status().server else { return };
    let answer = ringkeeper_client::ask(client.options(), &server, "srvr").unwrap_or_default();
    let about = match (ringkeeper_client::field(&answer, "Mode"), ringkeeper_client::field(&answer, "Node count")) {
        (Some(mode), Some(count)) => format!(": {}, {mode}, {count} znodes", super::top::product(&answer)),
        _ => String::new(),
    };
    note(&format!("Connected to {server}{about}.\nTab completes, `help` lists the commands, Ctrl-D leaves."));
}

/// Returns the prompt twice, as rustyline needs it: as plain text, and with colours.
fn prompt(shell: &Context) -> (String, String) {
    let status = shell.session.borrow().as_ref().map(|client| client.status()).unwrap_or_default();
    let (style, state) = match status.state {
        State::Connected if shell.options.accepts_read_only => (Style::Yellow, " (read-only)"),
        State::Connected => (Style::Green, ""),
        State::ReadOnly => (Style::Yellow, " (no quorum)"),
        State::Connecting | State::Ended(_) => (Style::Red, " (not connected)"),
    };
    let user = match &shell.options.login {
        Some(Login::Digest(user) | Login::Sasl(user)) => format!("{}@", user.pair().0),
        _ => String::new(),
    };
    let server = status.server.as_ref().unwrap_or(&shell.options.servers[0]);
    let (location, out) = (format!("{user}{server}{}{state}", shell.options.chroot), Output::new(None));
    (
        sanitize(&format!("{location} {}> ", shell.cwd), ""),
        format!("{} {}> ", out.paint(style, &location), out.paint(Style::Cyan, &shell.cwd)),
    )
}
