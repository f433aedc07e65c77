//! Stands in for `zkCli.sh`, with the arguments, the output and the exit codes of ZooKeeper 3.9.5's shell.
//! Scripts read that output, so its oddities are kept. `exit` is from 3.10.
//!
//! ```text
//!   syntax.rs    words and options        znodes.rs   reads, writes, ACLs, watches
//!   commands.rs  the table of commands    quotas.rs   setquota, listquota, delquota
//!   errors.rs    the texts of errors      members.rs  config, reconfig
//!   print.rs     stats, dumps, events
//! ```

mod commands;
mod errors;
mod members;
mod print;
mod quotas;
mod syntax;
mod znodes;

use std::io::{self, IsTerminal};
use std::path::PathBuf;
use std::process::ExitCode;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use commands::{Action, COMMANDS};
use errors::{CliError, Outcome, number};
use print::{err, out};
use ringkeeper_client::{Client, Error, Event, Options, State};
use rustyline::error::ReadlineError;
use syntax::Call;

use super::complete::{self, Completion};
use super::installation::Installation;

/// How long a command waits for a server before it fails with ConnectionLoss.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

struct ZkCli {
    installation: Installation,
    start: StartOptions,
    client: Option<Rc<Client>>,
    history: Vec<String>,
    prints_watches: Arc<AtomicBool>,
    /// The mode of the last `addWatch`. As in Apache's shell, it applies to the next `addWatch` without `-m`.
    watches_recursively: bool,
    exit_code: u8,
    /// No further command is read, after `quit` or a fatal error.
    should_exit: bool,
}

/// The options before the command.
#[derive(Default)]
struct StartOptions {
    server: String,
    timeout_ms: String,
    properties: Option<PathBuf>,
    is_read_only: bool,
    waits_for_connection: bool,
}

impl StartOptions {
    fn take(words: &mut &[String]) -> StartOptions {
        let mut start =
            StartOptions { server: "localhost:2181".into(), timeout_ms: "30000".into(), ..StartOptions::default() };
        while let Some((option, rest)) = words.split_first().filter(|(word, _)| word.starts_with('-')) {
            *words = rest;
            let has_value = ["-server", "-timeout", "-client-configuration"].contains(&option.as_str());
            // `Some(None)` means that the option needs a value, but none follows.
            match (option.as_str(), has_value.then(|| words.split_off_first().cloned())) {
                (_, Some(None)) => err(format!("Error: no argument found for option {option}")),
                ("-server", Some(Some(value))) => start.server = value,
                ("-timeout", Some(Some(value))) => start.timeout_ms = value,
                (_, Some(Some(value))) => start.properties = Some(value.into()),
                ("-r", None) => start.is_read_only = true,
                ("-waitforconnection", None) => start.waits_for_connection = true,
                _ => {}
            }
        }
        start
    }
}

pub(super) fn run(installation: Installation, mut words: &[String]) -> ExitCode {
    let mut cli = ZkCli {
        installation,
        start: StartOptions::take(&mut words),
        client: None,
        history: Vec::new(),
        prints_watches: Arc::new(AtomicBool::new(true)),
        watches_recursively: true,
        exit_code: 0,
        should_exit: false,
    };
    let is_terminal = io::stdin().is_terminal();
    out(format!("Connecting to {}", cli.start.server));
    let connected = cli.connect();
    if words.is_empty() && connected.is_ok() {
        out(format!("Welcome to ZooKeeper!\nJLine support is {}", if is_terminal { "enabled" } else { "disabled" }));
    }
    match connected {
        Err(error) => cli.record_outcome(Err(error)),
        Ok(()) if !words.is_empty() => cli.execute(words),
        Ok(()) if is_terminal => {
            cli.run_interactive().unwrap_or_else(|error| cli.record_outcome(Err(error.to_string().into())))
        }
        Ok(()) => {
            let mut lines = ringkeeper_wire::base::saved::lines(io::stdin().lock());
            while !cli.should_exit
                && let Some(line) = lines.next()
            {
                match line {
                    Ok(line) => cli.take_line(&line),
                    Err(error) => {
                        // A line that cannot be decoded is skipped. Any other read error ends the shell.
                        cli.should_exit = error.kind() != io::ErrorKind::InvalidData;
                        cli.record_outcome(Err(error.to_string().into()));
                    }
                }
            }
        }
    }
    cli.finish_events();
    // Dropping the client would close the session. Apache's shell does that only for `quit` and `close`. Otherwise its
    // ephemeral znodes stay until the session expires.
    std::mem::forget(cli.client);
    ExitCode::from(cli.exit_code)
}

impl ZkCli {
    fn connect(&mut self) -> Outcome {
        self.close();
        let timeout = Duration::from_millis(number::<i32>(&self.start.timeout_ms)?.max(0) as u64);
        let options = self.installation.client_options(&self.start.server, self.start.properties.as_deref(), |why| {
            print::err(format!("Warning: there is no Kerberos ticket, so this session is anonymous: {why}"));
            self.print_event("AuthFailed", "None", "null");
        });
        let options = Options {
            session_timeout: timeout,
            connect_timeout: CONNECT_TIMEOUT,
            accepts_read_only: self.start.is_read_only,
            ..options.map_err(|text| CliError { text, exit_code: 2, is_fatal: true })?
        };
        let client = Client::start(&options, self.event_printer(&options)).map_err(|error| error.to_string())?;
        if self.start.waits_for_connection && !self.wait_for_connection(&client, timeout) {
            let cause =
                "org.apache.zookeeper.KeeperException$ConnectionLossException: KeeperErrorCode = ConnectionLoss";
            return Err(CliError::uncaught_exception("io.IOException", cause));
        }
        self.client = Some(Rc::new(client));
        Ok(())
    }

    fn event_printer(&self, options: &Options) -> impl FnMut(Event) + Send + use<> {
        let prints = self.prints_watches.clone();
        let has_sasl = options.login.is_some();
        move |event| {
            if prints.load(Relaxed) {
                print::event(&event, has_sasl);
            }
        }
    }

    /// Waits until the client has left the state `Connecting`, and that event is printed. Returns false on timeout.
    fn wait_for_connection(&self, client: &Client, timeout: Duration) -> bool {
        let began = Instant::now();
        while client.status().state == State::Connecting {
            if began.elapsed() >= timeout {
                return false;
            }
            std::thread::sleep(Duration::from_millis(2));
        }
        client.listen(self.event_printer(client.options())); // It waits for the earlier events.
        true
    }

    /// Waits until the events so far are printed. Later ones are not printed.
    fn finish_events(&self) {
        if let Some(client) = &self.client {
            client.listen(drop);
        }
    }

    fn close(&mut self) {
        self.finish_events();
        if self.live_client().is_some() {
            self.print_event("Closed", "None", "null");
        }
        self.client = None;
    }

    /// Prints an event that does not come from the server.
    fn print_event(&self, state: &str, kind: &str, path: &str) {
        if self.prints_watches.load(Relaxed) {
            print::watched(state, kind, path, -1);
        }
    }

    fn live_client(&self) -> Option<Rc<Client>> {
        self.client.clone().filter(|client| !matches!(client.status().state, State::Ended(_)))
    }

    fn run_interactive(&mut self) -> rustyline::Result<()> {
        let mut editor = complete::editor()?;
        let grammar = Rc::new(commands::grammar());
        while !self.should_exit {
            let state = self.client.as_ref().map(|client| {
                self.wait_for_connection(client, Duration::from_millis(500));
                client.status().state
            });
            let state = match state {
                Some(State::Connecting) => "CONNECTING",
                Some(State::Connected) => "CONNECTED",
                Some(State::ReadOnly) => "CONNECTEDREADONLY",
                Some(State::Ended(Error::Expired)) | None => "CLOSED",
                Some(State::Ended(_)) => "AUTH_FAILED",
            };
            editor.set_helper(Some(Completion::new(grammar.clone(), self.client.as_ref(), None)));
            match editor.readline(&format!("[zk: {}({state}) {}] ", self.start.server, self.history.len())) {
                Ok(line) => {
                    editor.add_history_entry(&line)?;
                    self.take_line(&line);
                }
                Err(ReadlineError::Eof | ReadlineError::Interrupted) => break,
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    fn take_line(&mut self, line: &str) {
        if !line.is_empty() {
            self.history.push(line.to_owned());
            self.execute(&syntax::split(line));
        }
    }

    fn execute(&mut self, words: &[String]) {
        let outcome = self.dispatch(words);
        self.record_outcome(outcome);
    }

    fn record_outcome(&mut self, outcome: Outcome) {
        match outcome {
            // `quit` keeps the exit code of the previous command.
            Ok(()) if self.should_exit => {}
            Ok(()) => self.exit_code = 0,
            Err(error) => {
                err(error.text);
                (self.exit_code, self.should_exit) = (error.exit_code, error.is_fatal);
            }
        }
    }

    fn dispatch(&mut self, words: &[String]) -> Outcome {
        let name = words.first().map_or("", String::as_str);
        let Some(command) = COMMANDS.iter().find(|command| command.name == name) else {
            err("ZooKeeper -server host:port -client-configuration properties-file cmd args");
            COMMANDS.iter().for_each(|command| err(format!("\t{} {}", command.name, command.synopsis)));
            return Err(CliError { exit_code: 127, ..format!("Command not found: Command not found {name}").into() });
        };
        if let Action::Local(action) = command.action {
            action(self, words.get(1).map(String::as_str))?;
        }
        match (self.live_client(), &command.action) {
            (None, _) if !self.should_exit => out("Not connected"),
            (Some(client), Action::Remote(action)) => action(&client, &Call::parse(command, words)?)?,
            (Some(client), Action::Both(action)) => action(self, &client, &Call::parse(command, words)?)?,
            _ => {}
        }
        Ok(())
    }
}
